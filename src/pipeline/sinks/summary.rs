//! `summary`: prints tables of tools and levels when the run ends.
//!
//! * A value that a deployment's logs cannot show is printed as a dash, never 0; see [`SignalEvidence`].
//! * Cardinality is bounded: deployments beyond [`MAX_ROWS`] are summed in one row.

use std::io;

use rustc_hash::FxHashMap;

use crate::base::config::{Diags, Settings};
use crate::base::event::pod::scoped_name;
use crate::base::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use crate::base::event::{Batch, Field, RowFlags, Schema};
use crate::base::lexer::controls::escape_painted;
use crate::base::metrics::Percentiles;
use crate::mcp::calls::counts::ToolCounts;
use crate::mcp::calls::signal_evidence::SignalEvidence;
use crate::mcp::calls::tally::{CallTally, TallyRow};

use super::console::{ColorChoice, ConsoleStream};
use crate::pipeline::sinks::shared::{AnySink, EventInterest, SendError, SinkKind, SummarySink};

mod table;

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "summary",
    summary: "prints a table of tools and levels at the end",
    schema: || schemars::schema_for!(SummarySettings),
    build: |given, diags| Some(AnySink::Summary(Box::new(Summary::new(given.read(diags)?)))),
};

/// When the run ends, prints calls, errors and durations per tool, and event counts per level. Requires
/// `extract: tools` for the tools and `parse` for the levels.
#[derive(Clone, Copy, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SummarySettings {
    /// Print the tools table: calls, errors and duration percentiles. A dash marks a value that the deployment's logs
    /// do not show.
    pub tools: bool,
    /// Print the levels table.
    pub levels: bool,
    /// Output format: `text` or `json`. `table` is another name for `text`.
    pub format: SummaryFormat,
    /// Stream to print to.
    pub output: ConsoleStream,
}

impl Default for SummarySettings {
    fn default() -> Self {
        SummarySettings {
            tools: true,
            levels: true,
            format: SummaryFormat::Text,
            output: ConsoleStream::Stdout,
        }
    }
}

/// How a summary is printed.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum SummaryFormat {
    /// Human-readable columns.
    #[default]
    Text,
    /// The same as `text`.
    Table,
    /// One JSON object; unknown values are omitted.
    Json,
}

/// Maximum deployments that get their own row.
pub const MAX_ROWS: usize = 1_000;

/// Name of the overflow row.
const OTHERS: &str = "(others)";

/// The `summary` sink.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    settings: SummarySettings,
}

/// Counts by deployment, then by tool.
#[derive(Debug, Default)]
pub struct SummaryCounts {
    deployments: Deployments,
    /// The groups are the indexes of the deployments.
    tools: CallTally<ToolCounts<Percentiles>>,
}

/// One tool of a deployment.
type ToolRow = TallyRow<ToolCounts<Percentiles>>;

#[derive(Debug, Default)]
struct Deployments {
    list: Vec<DeploymentCounts>,
    index: FxHashMap<Box<str>, usize>,
}

/// Counts for one deployment, or for a file without a deployment name.
#[derive(Debug, Default)]
struct DeploymentCounts {
    /// In Kubernetes, `NAMESPACE/NAME`.
    name: Box<str>,
    /// The length of the namespace in `name`.
    namespace_len: usize,
    template: Box<str>,
    is_file: bool,
    /// Has had input since it was last drained.
    seen: bool,
    /// Its index in the counts into which it was drained.
    merged_into: usize,
    /// By [`Level`](crate::base::event::Level); 0: no level.
    levels: [u64; 7],
    evidence: SignalEvidence,
}

impl DeploymentCounts {
    fn set_namespace(&mut self, length: usize) {
        self.namespace_len = if &*self.name == OTHERS { 0 } else { length };
    }

    /// The namespace and the name within it.
    fn split_name(&self) -> (Option<&str>, &str) {
        match self.name.split_at_checked(self.namespace_len).filter(|_| self.namespace_len > 0) {
            Some((namespace, rest)) => (Some(namespace), rest.strip_prefix('/').unwrap_or(rest)),
            None => (None, &self.name),
        }
    }
}

impl Deployments {
    /// Returns a deployment's index, inserting it if necessary.
    fn deployment_index(&mut self, name: &str, template: &str, is_file: bool) -> usize {
        let full = self.list.len() >= MAX_ROWS;
        let at = match self.index.get(name) {
            Some(at) => *at,
            None if full && let Some(at) = self.index.get(OTHERS) => *at,
            None => {
                let (name, template) = if full { (OTHERS, "") } else { (name, template) };
                self.list.push(DeploymentCounts {
                    name: name.into(),
                    template: template.into(),
                    is_file: is_file && !full,
                    ..DeploymentCounts::default()
                });
                self.index.insert(name.into(), self.list.len() - 1);
                self.list.len() - 1
            }
        };
        self.list[at].seen = true;
        at
    }

    /// Returns the deployment index for one of a batch's origins.
    fn deployment_for_origin(&mut self, batch: &Batch, origin: usize) -> usize {
        let origin = &batch.origins[origin].origin;
        let template = origin.template.as_deref().unwrap_or("");
        match origin.counted_as() {
            Some(name) if let Some([namespace, ..]) = origin.pod() => {
                let at = self.deployment_index(&scoped_name(Some(namespace), name), template, false);
                self.list[at].set_namespace(namespace.len());
                at
            }
            Some(name) => self.deployment_index(name, template, false),
            None => self.deployment_index(batch.partition.server_name(), template, true),
        }
    }
}

impl SummaryCounts {
    /// Adds the counts of `from` and resets them. Its keys stay unless they are many, so that the next batch does not allocate.
    fn drain_from(&mut self, from: &mut SummaryCounts) {
        for theirs in from.deployments.list.iter_mut().filter(|theirs| theirs.seen) {
            theirs.seen = false;
            let index = self.deployments.deployment_index(&theirs.name, &theirs.template, theirs.is_file);
            let mine = &mut self.deployments.list[index];
            mine.set_namespace(theirs.namespace_len);
            mine.evidence.merge(std::mem::take(&mut theirs.evidence));
            for (mine, theirs) in mine.levels.iter_mut().zip(&mut theirs.levels) {
                *mine += std::mem::take(theirs);
            }
            theirs.merged_into = index;
        }

        for TallyRow { group, tool, value } in from.tools.rows_mut() {
            if value.calls + value.errors() + value.durations.count() > 0 {
                let mine = self.tools.entry(from.deployments.list[*group].merged_into, tool);
                mine.append(value);
                mine.durations.merge(&mut value.durations);
                *value =
                    ToolCounts { durations: std::mem::take(&mut value.durations), ..ToolCounts::default() };
            }
        }
        if from.tools.rows().len() > MAX_ROWS {
            from.tools = CallTally::default();
        }
    }
}

impl Summary {
    /// Creates the sink from its settings.
    pub fn new(settings: SummarySettings) -> Summary {
        Summary { settings }
    }

    /// Renders the summary in the configured format.
    pub fn render(&self, total: &SummaryCounts, colour: bool) -> String {
        match self.settings.format {
            SummaryFormat::Text | SummaryFormat::Table => table::as_table(total, &self.settings, colour),
            SummaryFormat::Json => table::as_json(total, &self.settings),
        }
    }

    fn absorb_levels(&self, counts: &mut Deployments, batch: &Batch) {
        let mut indices = vec![None; batch.origins.len()];
        for row in batch.rows.iter().filter(|row| row.alive() && !row.flags.has(RowFlags::EMITTED)) {
            let origin = usize::from(row.origin);
            let index = *indices[origin].get_or_insert_with(|| counts.deployment_for_origin(batch, origin));
            counts.list[index].levels[row.level.map_or(0, |level| level as usize)] += 1;
        }
    }
}

impl Reducer for Summary {
    type Delta = SummaryCounts;

    fn absorb(&self, SummaryCounts { deployments, tools }: &mut SummaryCounts, batch: &Batch) {
        if self.settings.levels {
            self.absorb_levels(deployments, batch);
        } else if !batch.rows.is_empty() || batch.counts.read > 0 {
            // List deployments without tool calls too.
            for origin in 0..batch.origins.len() {
                deployments.deployment_for_origin(batch, origin);
            }
        }
        if !self.settings.tools {
            return;
        }
        for calls in &batch.calls {
            let index = deployments.deployment_for_origin(batch, usize::from(calls.origin));
            deployments.list[index].evidence.report(calls.shows);
        }
        let mut indices = vec![None; batch.origins.len()];
        tools.count(
            batch,
            |event| {
                let origin = usize::from(batch.rows[event.index].origin);
                let index =
                    *indices[origin].get_or_insert_with(|| deployments.deployment_for_origin(batch, origin));
                deployments.list[index].evidence.observe(event);
                Some(index)
            },
            |row, event| row.value.add(event),
        );
    }

    fn merge(&self, into: &mut SummaryCounts, from: &mut SummaryCounts) {
        into.drain_from(from);
    }
}

impl SummarySink for Summary {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        let has = |field| input.get(field).is_some();
        if self.settings.tools && !has(Field::TOOL_CALL) && !has(Field::TOOL_ERROR) && !input.open {
            let help = Some("add the stage 'extract: tools', or set 'tools: false'".to_owned());
            diags.warning(given.range(), "no event here has tool call fields", "the table stays empty", help);
        }
        if self.settings.levels && !has(Field::LEVEL) {
            let help = Some("add the stage 'parse: auto', or set 'levels: false'".to_owned());
            diags.warning(given.range(), "no event here has a level", "the table stays empty", help);
        }
    }

    fn wants(&self) -> EventInterest {
        if self.settings.levels { EventInterest::Everything } else { EventInterest::ToolEvents }
    }

    fn finish(&self, total: &AnyAggregate) -> Result<(), SendError> {
        let total: &SummaryCounts = total.downcast_ref().expect(OWN_STATE);
        let output = self.settings.output;
        let colour = ColorChoice::Auto.is_on(output.is_terminal(), |name| std::env::var(name).ok());
        let text = self.render(total, colour);
        let _terminal_guard = output.reader().clear_progress();
        let written = io::Write::write_all(&mut output.writer(), escape_painted(&text).as_bytes());
        written.map_err(|cause| SendError::from_write(output.name(), cause))
    }
}

#[cfg(test)]
mod tests;
