//! Runs stages over single records, outside a pipeline run.

use std::panic::catch_unwind;

use tracing::subscriber::{NoSubscriber, with_default};

use crate::base::event::stage_state::FlushReason;
use crate::base::event::{
    Batch, Buffer, Identity, MINUTE, NO_TIME, Nanos, PartitionId, Row, Span, Text, unix_now,
};
use crate::pipeline::plan::{Plan, PlannedStage};
use crate::pipeline::sources::shared::decode::Framing;
use crate::pipeline::stages::Scan as _;
use crate::pipeline::stages::parse::Parse;

use super::stage_runner;
use super::stage_runner::BatchInput;

/// Stages used as a predicate on records.
pub struct RecordFilter {
    stages: Vec<PlannedStage>,
}

impl RecordFilter {
    /// Uses the plan's shared stages, those before the branches.
    pub fn new(plan: Plan) -> RecordFilter {
        RecordFilter { stages: plan.stages }
    }

    /// Whether the stages output an event for this record.
    pub fn passes(&self, record: &[u8]) -> bool {
        let mut batch = to_batch(record);
        let all = Span::in_buf(0, record.len());
        batch.rows.push(Row { raw: all, message: all, records: 1, ..Row::default() });
        let mut states = stage_runner::new_states(&self.stages);
        let input = BatchInput::standalone(NO_TIME, FlushReason::EndOfInput);
        stage_runner::run(&self.stages, &mut states, &mut batch, input, None, None);
        batch.alive().next().is_some()
    }
}

/// Whether the line's framing or `parse: auto` finds a date and a time of the line itself. A build's date in a banner is none.
pub(super) fn has_own_date(framing: Framing, line: &[u8]) -> bool {
    const DAY: Nanos = 24 * 60 * MINUTE;

    let is_dated = || {
        let now = unix_now();
        // A time of day without a date moves with the day on which it is read.
        parse_time(framing, line, now)
            .is_some_and(|time| parse_time(framing, line, now + DAY) != time.checked_add(DAY))
    };
    // The lane reports the line's warnings, and a panic.
    with_default(NoSubscriber::new(), || catch_unwind(is_dated).unwrap_or(false))
}

fn parse_time(framing: Framing, line: &[u8], read_at: Nanos) -> Option<Nanos> {
    let mut batch = to_batch(line);
    batch.read_at = read_at;
    let decoder = framing.decoder(line.len());
    decoder.decode(decoder.start().as_mut(), &mut batch, 0);

    let parse = Parse::default();
    let mut state = parse.new_state();
    parse.apply(&mut state, &mut batch, read_at);
    parse.flush(&mut state, &mut batch, read_at, FlushReason::EndOfInput);
    batch.rows.iter().map(Row::written_time).find(|time| *time != NO_TIME)
}

/// A batch with this text and no rows.
fn to_batch(text: &[u8]) -> Batch {
    Batch::new(
        PartitionId::unnamed(Identity::Stream),
        Text::new(Buffer { bytes: text.to_vec(), lease: None }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::sources::shared::decode::sniff;

    #[test]
    fn only_a_lines_own_date_and_time_count() {
        for (line, is_dated) in [
            ("2026-03-10 02:00:00,000 - shop - INFO - ready", true),
            ("\u{feff}2026-03-10T02:00:00Z ready\r", true),
            ("[03/10/26 02:00:00] INFO     Starting MCP server", true),
            ("Mar 10 02:00:00 node shop[7]: ready", true),
            (r#"{"level":30,"time":1773108000000,"msg":"ready"}"#, true),
            (r#"10.0.0.1 - - [10/Mar/2026:02:00:00 +0000] "GET / HTTP/1.1" 200 5"#, true),
            ("Starting shop 1.4", false),
            ("shop 1.4, built 2026-01-05 12:00:00", false),
            (r#"{"msg":"starting","build_date":"2026-01-05T12:00:00Z"}"#, false),
            ("[02:00:00 INF] Starting the nightly job", false),
            ("INFO:     Started server process [1]", false),
            ("", false),
        ] {
            let line = format!("{line}\n");
            assert_eq!(has_own_date(sniff(line.as_bytes()), line.as_bytes()), is_dated, "{line}");
        }
    }
}
