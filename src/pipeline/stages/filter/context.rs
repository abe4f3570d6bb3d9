//! `filter` with `before` and `after`: also keeps the events around each match, like `grep -B -A`.
//!
//! * Context events come from the same partition (one container's log, one file), in order. In a log of several servers, they
//!   also come from the same server. A line that names none belongs to the one that was named last.
//! * Events that may precede a match are buffered in the stage state, up to `before` events and [`MAX_BUFFERED_BYTES`].
//! * Buffered events are pending, so a restart does not change the output.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::{Value, json};

use super::owned_event::{self, BufferedEvents, OwnedEvent};
use super::{Filter, FilterScratch};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, EventKey, FlushReason, Nanos, Schema, StageState};
use crate::pipeline::skipping::PushdownHint;
use crate::pipeline::stages::watch::StepList;
use crate::pipeline::stages::{Map, Scan};

/// Maximum buffered bytes per partition. The oldest events are dropped first.
pub const MAX_BUFFERED_BYTES: usize = 1 << 20;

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

/// Further servers of one log share their context with the last of these.
const MAX_SERVERS: usize = 1000;

/// The context of each server of a log.
#[derive(Clone, Debug, Default)]
pub struct ContextState {
    servers: Vec<ServerContext>,
    /// The index of the server that was named last.
    current: usize,
}

/// The buffered events, and how many events still pass after the last match.
#[derive(Clone, Debug, Default)]
struct ServerContext {
    /// `None` until the log names its first server.
    name: Option<String>,
    buffered: BufferedEvents,
    after_remaining: usize,
    /// The rows of the current batch that may precede a match.
    pending: VecDeque<usize>,
}

impl ServerContext {
    fn save(&self) -> Value {
        let waiting: Vec<&OwnedEvent> = self.buffered.iter().map(|event| &**event).collect();
        json!({ "name": self.name, "left": self.after_remaining, "waiting": waiting })
    }

    fn restore(saved: &Value) -> Result<ServerContext, String> {
        Ok(ServerContext {
            name: saved["name"].as_str().map(str::to_owned),
            buffered: owned_event::restore_buffered("filter", saved)?,
            after_remaining: saved["left"].as_u64().and_then(|left| usize::try_from(left).ok()).unwrap_or(0),
            pending: VecDeque::new(),
        })
    }
}

impl ContextState {
    /// The context of the server that a row belongs to.
    fn server_of(&mut self, batch: &Batch, row: usize) -> &mut ServerContext {
        if self.servers.is_empty() {
            self.servers.push(ServerContext::default());
        }
        let name = &batch.origin(&batch.rows[row]).origin.deployment;
        let is_named = name.is_some() && *name != batch.partition.origin.origin.deployment;
        if is_named && self.servers[self.current].name != *name {
            let known = self.servers.iter().position(|server| server.name.is_none() || server.name == *name);
            if known.is_none() && self.servers.len() < MAX_SERVERS {
                self.servers.push(ServerContext::default());
            }
            self.current = known.unwrap_or(self.servers.len() - 1);
            self.servers[self.current].name.clone_from(name);
        }
        &mut self.servers[self.current]
    }

    fn buffered(&self) -> impl Iterator<Item = &Arc<OwnedEvent>> {
        self.servers.iter().flat_map(|server| &server.buffered)
    }

    /// Moves the rows that are still pending at the end of a batch into the state.
    fn buffer(&mut self, batch: &mut Batch) {
        let mut rows = Vec::new();
        for (at, server) in self.servers.iter_mut().enumerate() {
            rows.extend(server.pending.drain(..).map(|row| (row, at)));
        }
        if rows.is_empty() {
            return;
        }
        rows.sort_unstable();
        let events = owned_event::remove_rows(batch, &rows.iter().map(|(row, _)| *row).collect());
        rows.iter().zip(events).for_each(|((_, at), event)| self.servers[*at].buffered.push_back(event));

        let mut bytes: usize = self.buffered().map(|event| event.size()).sum();
        while bytes > MAX_BUFFERED_BYTES
            && let Some(longest) = self.servers.iter_mut().max_by_key(|server| server.buffered.len())
            && let Some(oldest) = longest.buffered.pop_front()
        {
            bytes -= oldest.size();
            batch.counts.dropped += 1;
            batch.counts.evicted += 1;
        }
    }
}

impl StageState for ContextState {
    fn pending_keys(&self) -> Vec<EventKey> {
        let mut keys = Vec::from_iter(self.buffered().map(|event| event.key));
        keys.sort_unstable();
        keys
    }

    /// The first server's members are those of the state itself.
    fn save(&self) -> Value {
        let mut saved = self.servers.first().unwrap_or(&ServerContext::default()).save();
        saved["version"] = VERSION.into();
        saved["current"] = self.current.into();
        saved["others"] = self.servers.iter().skip(1).map(ServerContext::save).collect();
        saved
    }

    fn restore(saved: &Value) -> Result<ContextState, String> {
        let version = saved.get("version").and_then(Value::as_u64);
        if version != Some(VERSION) {
            return Err(format!("filter: saved state has version {version:?}, expected {VERSION}"));
        }
        let all = [saved].into_iter().chain(saved["others"].as_array().into_iter().flatten());
        let servers = all.map(ServerContext::restore).collect::<Result<Vec<_>, _>>()?;
        let current = saved["current"].as_u64().map_or(0, |at| at as usize).min(servers.len() - 1);
        Ok(ContextState { servers, current })
    }
}

impl Scan for ContextFilter {
    type State = ContextState;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        Map::check(&self.filter, input, settings, diags)
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        self.filter.watch(list);
    }

    fn apply(&self, state: &mut ContextState, batch: &mut Batch, _now: Nanos) {
        self.filter.steps.observe(batch);
        let mut scratch = FilterScratch::default();
        // Events buffered from earlier batches precede all rows of this one.
        let mut flushed: Vec<Arc<OwnedEvent>> = Vec::new();
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            let server = state.server_of(batch, row);
            if self.filter.keeps(batch, row, &mut scratch) {
                flushed.extend(server.buffered.drain(..));
                server.pending.clear();
                server.after_remaining = self.after;
            } else if server.after_remaining > 0 {
                server.after_remaining -= 1;
            } else {
                server.pending.push_back(row);
                if server.buffered.len() + server.pending.len() > self.before {
                    drop_oldest(server, batch);
                }
            }
        }
        state.buffer(batch);
        flushed.sort_unstable_by_key(|event| event.key);
        owned_event::prepend(&flushed, batch);
    }

    fn flush(&self, state: &mut ContextState, batch: &mut Batch, _now: Nanos, reason: FlushReason) {
        if matches!(reason, FlushReason::EndOfInput | FlushReason::EndOfText) {
            batch.counts.dropped += state.buffered().count() as u64;
            state.servers.iter_mut().for_each(|server| server.buffered.clear());
        }
    }

    fn pushdown_hint(&self, _input: &Schema) -> PushdownHint {
        PushdownHint::Opaque("any record may be context for a match")
    }
}

fn drop_oldest(server: &mut ServerContext, batch: &mut Batch) {
    if server.buffered.pop_front().is_some() {
        batch.counts.dropped += 1;
    } else if let Some(row) = server.pending.pop_front() {
        batch.drop_row(row);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::base::event::{Cell, DynStageState, Field};
    use crate::pipeline::stages::Stage;
    use crate::pipeline::stages::testing;

    fn stage(before: usize, after: usize) -> Stage {
        testing::stage("filter", json!({"match": "hit", "before": before, "after": after})).unwrap()
    }

    /// Runs lines through a stage, cut into batches; after each the state is saved and restored.
    fn run(stage: &Stage, lines: &[String], cuts: &[usize]) -> (Vec<String>, u64) {
        let Stage::Scan(scan) = stage else { panic!("not a Scan") };
        let mut state: Box<dyn DynStageState> = scan.new_state();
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
            scan.apply(&mut *state, &mut batch, 0);
            show(&batch, &mut shown);
            dropped += batch.counts.dropped;
            state = scan.restore(&state.save()).unwrap();
        }
        let mut batch = testing::batch::<&str>(&[]);
        scan.flush(&mut *state, &mut batch, 0, FlushReason::EndOfInput);
        show(&batch, &mut shown);
        assert_eq!(state.pending_keys(), []);
        (shown, dropped + batch.counts.dropped)
    }

    fn show(batch: &Batch, shown: &mut Vec<String>) {
        let rows: Vec<usize> = batch.alive().collect();
        assert!(rows.windows(2).all(|w| batch.rows[w[0]].key < batch.rows[w[1]].key));
        for row in rows {
            let text = |field| match batch.value(row, field) {
                crate::base::event::Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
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
        let mut state = scan.new_state();
        let mut batch = testing::batch(&lines);
        scan.apply(&mut *state, &mut batch, 0);
        assert!(state.pending_keys().len() <= 10);
        assert_eq!(batch.counts.dropped as usize + state.pending_keys().len(), lines.len());
    }
}
