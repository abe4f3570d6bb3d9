//! Gives each counted call of a batch its [outcome](decide), and writes that to the call's fields.
//!
//! An exported record keeps the fault that it has, unless a rules file assigns another. One without a fault is judged without
//! the tool's past, because the parts of an export are read in any order.

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::fault_rules;
use crate::base::event::error_class::{is_about_input, may_miss_an_item};
use crate::base::event::tool_calls::{ABOUT_INPUT, ERROR_MARK, TIMED_OUT};
use crate::base::event::{Batch, Cell, ErrorClass, Event, Field, RowFlags, Span, Value};
use crate::base::text::human::failure_reason;
use crate::mcp::calls::outcome::{AssignedFault, CallFacts, Outcome, ToolPast, decide};
use crate::mcp::calls::tool_events::{ToolEvent, for_each_tool_event};

/// Beyond this many tools in a partition, their pasts begin again.
const MAX_PASTS: usize = 1024;

/// The words in the name of a tool whose results may be other programs' errors.
const QUOTING_WORDS: [&str; 8] =
    ["log", "error", "exception", "failure", "crash", "trace", "traceback", "stacktrace"];

type StoreWord<'a> = dyn FnMut(&mut Batch, &'static str) -> Span + 'a;

/// The pasts of a partition's tools, by the hash of the deployment and the name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ToolPasts(FxHashMap<u64, ToolPast>);

impl ToolPasts {
    /// Decides the outcomes of the rows from `first` on. `store` adds a word to the batch's text.
    pub(super) fn judge(&mut self, batch: &mut Batch, first: usize, store: &mut StoreWord<'_>) {
        let (mut changes, mut scratch) = (Vec::new(), Vec::new());
        let mut deployment = None;
        for_each_tool_event(batch, |event| {
            let row = &batch.rows[event.index];
            let is_exported = row.flags.has(RowFlags::EXTRACTED);
            if event.index < first || is_exported && event.error.is_none() && !event.is_relayed {
                return;
            }

            let tool = event.tool(batch, &mut scratch);
            let facts = read_facts(batch, &event, tool);
            if is_exported
                && facts.assigned.is_none()
                && batch.assigned_value(event.index, Field::TOOL_FAULT) != Value::Missing
            {
                return;
            }

            // Callers can invent any number of names.
            let outcome = if is_exported || event.error == Some(ErrorClass::UnknownTool) {
                decide(&facts, &mut ToolPast::default())
            } else {
                deployment.take_if(|(origin, _)| *origin != row.origin);
                let name = || batch.origin(row).origin.counted_as().unwrap_or_default();
                let (_, seed) = *deployment.get_or_insert_with(|| (row.origin, xxh3_64(name().as_bytes())));
                decide(&facts, self.of(xxh3_64_with_seed(tool, seed)))
            };
            if matches!(outcome, Outcome::Failed(..)) || event.error.is_some() || event.is_unknown() {
                changes.push((event, outcome));
            }
        });

        for (event, outcome) in changes {
            write(batch, store, &event, outcome);
        }
    }

    #[inline]
    fn of(&mut self, key: u64) -> &mut ToolPast {
        if self.0.len() >= MAX_PASTS && !self.0.contains_key(&key) {
            self.0.clear();
        }
        self.0.entry(key).or_default()
    }
}

#[inline]
fn read_facts(batch: &Batch, event: &ToolEvent, tool: &[u8]) -> CallFacts {
    let row = &batch.rows[event.index];
    let has = |key: &str| event.is_relayed && batch.own_value(row, key.as_bytes()) != Value::Missing;
    let is_error_text = has(ERROR_MARK);
    let mut facts = CallFacts {
        is_call: event.is_call,
        error: event.error,
        duration: event.duration,
        ..CallFacts::default()
    };
    if facts.error.is_none() && !is_error_text {
        return facts;
    }

    let words = || failure_reason::of_tool_error(&Event { batch, index: event.index }, tool);
    if is_error_text {
        // An export has the failure that this mark has become.
        (facts.error, facts.is_error_text) = (None, true);
        facts.may_quote_errors = may_quote_errors(&String::from_utf8_lossy(tool));
    }
    facts.has_timed_out = has(TIMED_OUT);
    facts.is_about_input = has(ABOUT_INPUT)
        || may_miss_an_item(batch.text.stored(row.raw)) && is_about_input(words().as_bytes(), false);

    let rules = fault_rules::installed();
    if !rules.is_empty() {
        let origin = &batch.origin(row).origin;
        let deployment = origin.deployment.as_deref().unwrap_or_else(|| batch.partition.server_name());
        let servers = [deployment, origin.template.as_deref().unwrap_or(deployment)];
        let (tool, words) = (String::from_utf8_lossy(tool), words());
        let texts = [&words, facts.error.unwrap_or(ErrorClass::Tool).as_str()];
        let fitting = rules.iter().filter(|rule| rule.matches(&servers, &tool, &texts));
        facts.assigned =
            fitting.map(|rule| rule.fault).find(|fault| is_error_text || *fault != AssignedFault::None);
    }
    facts
}

/// Whether a name is like `get_logs` or `listErrors`.
fn may_quote_errors(tool: &str) -> bool {
    let mut spaced = String::new();
    for letter in tool.chars() {
        spaced.extend((letter.is_uppercase() && spaced.ends_with(char::is_lowercase)).then_some(' '));
        spaced.push(letter);
    }
    let is_quoting = |word: &str| {
        let singular = [Some(word), word.strip_suffix('s'), word.strip_suffix("es")];
        singular.into_iter().flatten().any(|word| QUOTING_WORDS.contains(&word))
    };
    spaced.to_lowercase().split(|sign: char| !sign.is_alphabetic()).any(is_quoting)
}

fn write(batch: &mut Batch, store: &mut StoreWord<'_>, event: &ToolEvent, outcome: Outcome) {
    let (error, fault, end) = match outcome {
        Outcome::Failed(class, fault) => (Some(class), Some(fault.as_str()), class.as_str()),
        Outcome::Served => (None, None, "ok"),
        Outcome::Unknown => (None, None, "unknown"),
    };
    let has_end = batch.assigned_value(event.index, Field::TOOL_END) != Value::Missing;
    let mut set = |field, word: Option<&'static str>| {
        let cell = word.map_or(Cell::Missing, |word| Cell::Text(store(batch, word)));
        batch.set(event.index, field, cell);
    };

    if error != event.error {
        set(Field::TOOL_ERROR, error.map(ErrorClass::as_str));
    }
    if error.or(event.error).is_some() {
        set(Field::TOOL_FAULT, fault);
    }
    if has_end && (error != event.error || outcome == Outcome::Unknown) {
        set(Field::TOOL_END, Some(end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_make_a_tool_one_for_errors() {
        for name in ["get_logs", "listErrors", "recent-crashes", "LOG"] {
            assert!(may_quote_errors(name), "{name}");
        }
        for name in ["login", "search_catalog", "terraform_plan", "run_sql"] {
            assert!(!may_quote_errors(name), "{name}");
        }
    }
}
