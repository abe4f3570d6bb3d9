//! `filter` with `before` and `after`: also keeps the events around each match, like `grep -B -A`.
//!
//! * Context events come from the same partition (one container's log, one file), in order.
//! * Events that may precede a match are buffered in the stage state, up to `before` events and [`MAX_BUFFERED_BYTES`].
//! * Buffered events are pending, so a restart does not change the output.

use std::sync::Arc;

use serde_json::{Value, json};

use super::owned_event::{self, OwnedEvent, WaitingEvents};
use super::{Filter, FilterScratch};
use crate::config::{Diags, Settings};
use crate::event::{Batch, DropReason, EventKey, FlushReason, Nanos, Schema, StageState};
use crate::stages::prefilter::PushdownHint;
use crate::stages::{Map, Scan};

/// Maximum buffered bytes per partition. The oldest events are dropped first.
pub const BYTES: usize = 1 << 20;

/// Format version of the saved state.
const VERSION: u64 = 1;

/// A filter that also keeps context events.
#[derive(Debug)]
pub struct ContextFilter {
    /// Selects the matches.
    pub filter: Filter,
    /// Number of events kept before each match.
    pub before: usize,
    /// Number of events kept after each match.
    pub after: usize,
}

/// The buffered events, and how many events still pass after the last match.
#[derive(Clone, Debug, Default)]
pub struct ContextState {
    waiting: WaitingEvents,
    left: usize,
}

impl StageState for ContextState {
    fn owed(&self) -> Vec<EventKey> {
        self.waiting.iter().map(|kept| kept.key).collect()
    }

    fn save(&self) -> Value {
        let waiting: Vec<&OwnedEvent> = self.waiting.iter().map(|kept| &**kept).collect();
        json!({ "version": VERSION, "left": self.left, "waiting": waiting })
    }

    fn restore(saved: &Value) -> Result<ContextState, String> {
        let version = saved.get("version").and_then(Value::as_u64);
        if version != Some(VERSION) {
            return Err(format!("filter: saved state has version {version:?}, expected {VERSION}"));
        }
        let waiting: Vec<OwnedEvent> =
            serde_json::from_value(saved["waiting"].clone()).map_err(|e| format!("filter: {e}"))?;
        if !waiting.iter().all(OwnedEvent::is_sound) {
            return Err("filter: saved state is corrupt".to_owned());
        }
        let left = saved["left"].as_u64().and_then(|left| usize::try_from(left).ok()).unwrap_or(0);
        Ok(ContextState { waiting: waiting.into_iter().map(Arc::new).collect(), left })
    }
}

impl Scan for ContextFilter {
    type State = ContextState;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        Map::check(&self.filter, input, settings, diags);
        // Context events may lack the fields that the condition requires.
        input.to_sifted()
    }

    fn start(&self) -> ContextState {
        ContextState::default()
    }

    fn apply(&self, memory: &mut ContextState, batch: &mut Batch, _now: Nanos) {
        let mut scratch = FilterScratch::default();
        // Events buffered from earlier batches precede all rows of this one.
        let mut back: Vec<Arc<OwnedEvent>> = Vec::new();
        let mut pending: std::collections::VecDeque<usize> = std::collections::VecDeque::new();
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            if self.filter.keeps(batch, row, &mut scratch) {
                back.extend(memory.waiting.drain(..));
                pending.clear();
                memory.left = self.after;
            } else if memory.left > 0 {
                memory.left -= 1;
            } else {
                pending.push_back(row);
                if memory.waiting.len() + pending.len() > self.before {
                    self.let_oldest_go(memory, &mut pending, batch);
                }
            }
        }
        self.hold(memory, pending, batch);
        owned_event::put_in_front(&back, batch);
    }

    fn release(&self, memory: &mut ContextState, batch: &mut Batch, _now: Nanos, end: FlushReason) {
        if matches!(end, FlushReason::Input | FlushReason::Text) {
            batch.tally.dropped[DropReason::Filtered as usize] += memory.waiting.len() as u64;
            memory.waiting.clear();
        }
    }

    fn pushdown_hint(&self, _input: &Schema) -> PushdownHint {
        PushdownHint::Opaque("any record may be context for a match")
    }
}

impl ContextFilter {
    fn let_oldest_go(
        &self,
        memory: &mut ContextState,
        pending: &mut std::collections::VecDeque<usize>,
        batch: &mut Batch,
    ) {
        if memory.waiting.pop_front().is_some() {
            batch.tally.dropped[DropReason::Filtered as usize] += 1;
        } else if let Some(row) = pending.pop_front() {
            batch.drop_row(row, DropReason::Filtered);
        }
    }

    /// Moves the rows that are still pending at the end of a batch into the state.
    fn hold(&self, memory: &mut ContextState, pending: std::collections::VecDeque<usize>, batch: &mut Batch) {
        if pending.is_empty() {
            return;
        }
        memory.waiting.extend(owned_event::take_out(batch, &pending));
        let mut bytes: usize = memory.waiting.iter().map(|kept| kept.size()).sum();
        while bytes > BYTES
            && let Some(oldest) = memory.waiting.pop_front()
        {
            bytes -= oldest.size();
            batch.tally.dropped[DropReason::Filtered as usize] += 1;
            batch.tally.evicted += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::event::{Cell, DynStageState, Field};
    use crate::stages::Stage;
    use crate::stages::testing;

    fn stage(before: usize, after: usize) -> Stage {
        testing::stage("filter", json!({"match": "hit", "before": before, "after": after})).unwrap()
    }

    /// Runs lines through a stage, cut into batches; after each the state is saved and restored.
    fn run(stage: &Stage, lines: &[String], cuts: &[usize]) -> (Vec<String>, u64) {
        let Stage::Scan(scan) = stage else { panic!("not a Scan") };
        let mut memory: Box<dyn DynStageState> = scan.start();
        let (mut shown, mut dropped, mut at) = (Vec::new(), 0, 0);
        let mut cuts: Vec<usize> =
            cuts.iter().map(|cut| cut % (lines.len() + 1)).chain([lines.len()]).collect();
        cuts.sort_unstable();
        for cut in cuts {
            let mut batch = testing::batch(&lines[at..cut]);
            for (row, line) in lines[at..cut].iter().enumerate() {
                batch.rows[row].key.seq = (at + row) as u64 + 1;
                let text = batch.text.push(format!("of {line}").as_bytes());
                batch.set(row, Field::LOGGER, Cell::Text(text));
            }
            at = cut;
            scan.apply(&mut *memory, &mut batch, 0);
            show(&batch, &mut shown);
            dropped += batch.tally.dropped[0];
            memory = scan.restore(&memory.save()).unwrap();
        }
        let mut batch = testing::batch::<&str>(&[]);
        scan.release(&mut *memory, &mut batch, 0, FlushReason::Input);
        show(&batch, &mut shown);
        assert_eq!(memory.owed(), []);
        (shown, dropped + batch.tally.dropped[0])
    }

    fn show(batch: &Batch, shown: &mut Vec<String>) {
        let rows: Vec<usize> = batch.alive().collect();
        assert!(rows.windows(2).all(|w| batch.rows[w[0]].key < batch.rows[w[1]].key));
        for row in rows {
            let text = |field| match batch.value(row, field) {
                crate::event::Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
                other => panic!("{other:?}"),
            };
            assert_eq!(text(Field::LOGGER), format!("of {}", text(Field::MESSAGE)));
            shown.push(text(Field::MESSAGE));
        }
    }

    /// A naive reference implementation.
    fn expected(lines: &[String], before: usize, after: usize) -> Vec<String> {
        let hits: Vec<usize> = (0..lines.len()).filter(|at| lines[*at].contains("hit")).collect();
        let near = |at: usize| hits.iter().any(|hit| at + before >= *hit && at <= hit + after);
        (0..lines.len()).filter(|at| near(*at)).map(|at| lines[at].clone()).collect()
    }

    #[test]
    fn context_events_are_kept() {
        let lines: Vec<String> =
            ["a", "b", "c", "hit 1", "d", "e", "f", "hit 2", "hit 3", "g"].map(str::to_owned).to_vec();
        let (shown, dropped) = run(&stage(1, 1), &lines, &[]);
        assert_eq!(shown, ["c", "hit 1", "d", "f", "hit 2", "hit 3", "g"]);
        assert_eq!(dropped, 3);
    }

    proptest! {
        #[test]
        fn batch_boundaries_and_restarts_do_not_matter(
            kinds in proptest::collection::vec(0u8..6, 0..40),
            cuts in proptest::collection::vec(0usize..40, 0..6),
            before in 0usize..4, after in 0usize..4,
        ) {
            let name = |(at, kind): (usize, &u8)| format!("{} {at}", if *kind == 0 { "hit" } else { "no" });
            let lines: Vec<String> = kinds.iter().enumerate().map(name).collect();
            let (shown, dropped) = run(&stage(before, after.max(1)), &lines, &cuts);
            prop_assert_eq!(&shown, &expected(&lines, before, after.max(1)));
            prop_assert_eq!(shown.len() as u64 + dropped, lines.len() as u64);
        }
    }

    #[test]
    fn context_buffer_is_bounded() {
        let lines: Vec<String> = (0..50).map(|n| format!("{n} {}", "x".repeat(100_000))).collect();
        let Stage::Scan(scan) = stage(1000, 0) else { panic!() };
        let mut memory = scan.start();
        let mut batch = testing::batch(&lines);
        scan.apply(&mut *memory, &mut batch, 0);
        assert!(memory.owed().len() < 10);
        assert_eq!(batch.tally.dropped[0] as usize + memory.owed().len(), lines.len());
    }
}
