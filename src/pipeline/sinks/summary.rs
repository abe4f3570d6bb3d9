//! `summary`: prints tables of tools and levels when the run ends.
//!
//! * A value that a deployment's logs cannot show is printed as a dash, never 0; see [`SignalEvidence`].
//! * Cardinality is bounded: keys beyond [`MAX_ROWS`] are summed in one row.

use std::io;

use rustc_hash::FxHashMap;

use crate::base::config::{Diags, Settings};
use crate::base::event::pod::scoped_name;
use crate::base::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use crate::base::event::{Batch, Cell, Field, RowFlags, Schema, Span};
use crate::base::lexer::controls::escape_painted;
use crate::base::metrics::Percentiles;
use crate::mcp::calls::counts::ToolCounts;
use crate::mcp::calls::signal_evidence::SignalEvidence;
use crate::mcp::calls::tool_events::for_each_tool_event;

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

/// Maximum deployments, and maximum tools across all deployments, that get their own row.
pub const MAX_ROWS: usize = 1_000;

/// Name of the overflow row.
const OTHERS: &str = "(others)";

/// Log2 of the number of slots in the per-batch tool name cache.
const NAME_CACHE_BITS: u32 = 6;

/// Tool names are truncated to this length.
const MAX_TOOL_NAME_BYTES: usize = 256;

/// The `summary` sink.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    settings: SummarySettings,
}

/// Counts by deployment, then by tool.
#[derive(Debug, Default)]
pub struct SummaryCounts {
    deployments: Vec<DeploymentCounts>,
    index: FxHashMap<Box<str>, usize>,
    /// Number of tools across all deployments.
    tools: usize,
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
    /// By [`Level`](crate::base::event::Level); 0: no level.
    levels: [u64; 7],
    tools: Vec<ToolRow>,
    index: FxHashMap<Box<[u8]>, usize>,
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

/// One tool of a deployment.
#[derive(Debug, Default)]
struct ToolRow {
    /// Empty for calls whose lines do not name the tool.
    name: Box<[u8]>,
    counts: ToolCounts<Percentiles>,
}

impl SummaryCounts {
    /// Returns a deployment's index, inserting it if necessary.
    fn deployment_index(&mut self, name: &str, template: &str, is_file: bool) -> usize {
        let full = self.deployments.len() >= MAX_ROWS;
        let at = match self.index.get(name) {
            Some(at) => *at,
            None if full && let Some(at) = self.index.get(OTHERS) => *at,
            None => {
                let (name, template) = if full { (OTHERS, "") } else { (name, template) };
                self.deployments.push(DeploymentCounts {
                    name: name.into(),
                    template: template.into(),
                    is_file: is_file && !full,
                    ..DeploymentCounts::default()
                });
                self.index.insert(name.into(), self.deployments.len() - 1);
                self.deployments.len() - 1
            }
        };
        self.deployments[at].seen = true;
        at
    }

    /// Returns the deployment index for one of a batch's origins.
    fn deployment_for_origin(&mut self, batch: &Batch, origin: usize) -> usize {
        let origin = &batch.origins[origin].origin;
        let template = origin.template.as_deref().unwrap_or("");
        match origin.counted_as() {
            Some(name) if let Some([namespace, ..]) = origin.pod() => {
                let at = self.deployment_index(&scoped_name(Some(namespace), name), template, false);
                self.deployments[at].set_namespace(namespace.len());
                at
            }
            Some(name) => self.deployment_index(name, template, false),
            None => self.deployment_index(batch.partition.server_name(), template, true),
        }
    }

    /// Returns a tool's index within a deployment, inserting it if necessary.
    fn tool_index(&mut self, deployment: usize, name: &[u8]) -> usize {
        let full = self.tools >= MAX_ROWS;
        let deployment = &mut self.deployments[deployment];
        match deployment.index.get(name) {
            Some(at) => *at,
            None if full && let Some(at) = deployment.index.get(OTHERS.as_bytes()) => *at,
            None => {
                self.tools += 1;
                let name = if full { OTHERS.as_bytes() } else { name };
                deployment.tools.push(ToolRow { name: name.into(), ..ToolRow::default() });
                deployment.index.insert(name.into(), deployment.tools.len() - 1);
                deployment.tools.len() - 1
            }
        }
    }

    /// Adds the counts of `from` and resets them. Its keys stay, so that the next batch does not allocate.
    fn drain_from(&mut self, from: &mut SummaryCounts) {
        for theirs in from.deployments.iter_mut().filter(|theirs| theirs.seen) {
            theirs.seen = false;
            let index = self.deployment_index(&theirs.name, &theirs.template, theirs.is_file);
            let mine = &mut self.deployments[index];
            mine.set_namespace(theirs.namespace_len);
            mine.evidence.merge(std::mem::take(&mut theirs.evidence));
            for (mine, theirs) in mine.levels.iter_mut().zip(&mut theirs.levels) {
                *mine += std::mem::take(theirs);
            }
            for ToolRow { name, counts } in &mut theirs.tools {
                if counts.calls + counts.errors() + counts.durations.count() == 0 {
                    continue;
                }
                let at = self.tool_index(index, name);
                let mine = &mut self.deployments[index].tools[at].counts;
                mine.calls += std::mem::take(&mut counts.calls);
                mine.failures += std::mem::take(&mut counts.failures);
                mine.rejected += std::mem::take(&mut counts.rejected);
                mine.durations.merge(&mut counts.durations);
            }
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

    fn absorb_levels(&self, counts: &mut SummaryCounts, batch: &Batch) {
        let mut indices = vec![None; batch.origins.len()];
        for row in batch.rows.iter().filter(|row| row.alive() && !row.flags.has(RowFlags::EMITTED)) {
            let origin = usize::from(row.origin);
            let index = *indices[origin].get_or_insert_with(|| counts.deployment_for_origin(batch, origin));
            counts.deployments[index].levels[row.level.map_or(0, |level| level as usize)] += 1;
        }
    }
}

impl Reducer for Summary {
    type Delta = SummaryCounts;

    fn absorb(&self, scratch: &mut SummaryCounts, batch: &Batch) {
        if self.settings.levels {
            self.absorb_levels(scratch, batch);
        } else if !batch.rows.is_empty() || batch.counts.read > 0 {
            // List deployments without tool calls too.
            for origin in 0..batch.origins.len() {
                scratch.deployment_for_origin(batch, origin);
            }
        }
        if !self.settings.tools {
            return;
        }
        for calls in &batch.calls {
            let index = scratch.deployment_for_origin(batch, usize::from(calls.origin));
            scratch.deployments[index].evidence.report(calls.shows);
        }
        let mut plain = Vec::new();
        let mut indices = vec![None; batch.origins.len()];
        // Stages write each name once per batch, so its span serves as the cache key.
        let mut cache = [(0, Span::EMPTY, (0, 0)); 1 << NAME_CACHE_BITS];
        for_each_tool_event(batch, |event| {
            let origin = batch.rows[event.index].origin;
            let span = if let Cell::Text(span) = event.name { span } else { Span::EMPTY };
            let slot = &mut cache[span.cache_slot(NAME_CACHE_BITS)];
            if (slot.0, slot.1) != (origin, span) || span.is_empty() {
                let at = usize::from(origin);
                let index = *indices[at].get_or_insert_with(|| scratch.deployment_for_origin(batch, at));
                let name = event.tool(batch, &mut plain);
                let tool = scratch.tool_index(index, &name[..name.len().min(MAX_TOOL_NAME_BYTES)]);
                *slot = (origin, span, (index, tool));
            }
            let (index, tool) = slot.2;
            let deployment = &mut scratch.deployments[index];
            deployment.tools[tool].counts.add(&event);
            deployment.evidence.observe(&event);
        });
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
