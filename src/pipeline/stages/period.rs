//! `period`: keeps the events within a time range.
//!
//! * It uses the time that events are ordered by: the container engine's, else the event's timestamp.
//! * An event without a time inherits that of the previous event in its partition. Events before the first timestamp
//!   inherit that timestamp, and are buffered until it arrives, the source is idle, or they exceed [`MAX_BUFFERED`].
//! * If no event has a time, all pass.

use std::collections::VecDeque;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::base::config::{Diags, Settings, units};
use crate::base::event::{
    Batch, EventKey, Field, FlushReason, NO_TIME, Nanos, Presence, Row, RowFlags, Schema, StageState,
};

use super::filter::owned_event::{BufferedEvents, OwnedEvent, prepend, remove_rows, restore_buffered};
use super::{Scan, Stage, StageKind};
use crate::pipeline::skipping::PushdownHint;

/// `period`
pub const KIND: StageKind = StageKind {
    name: "period",
    summary: "keeps the events within a time range",
    schema: || schemars::schema_for!(PeriodSettings),
    build,
};

/// Keeps the events within a time range. An event without a time inherits that of the previous event in the same container or
/// file.
///
/// Example: `period: { since: 2026-01-27T16:00Z, until: 2026-01-27T17:30Z }`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PeriodSettings {
    /// Keep events at or after this time. The default time zone is UTC.
    since: Option<String>,
    /// Keep events at or before this time.
    until: Option<String>,
}

/// Maximum number of events buffered before the first timestamp.
const MAX_BUFFERED: usize = 200;

/// Format version of the saved state.
const VERSION: u64 = 1;

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: PeriodSettings = settings.read(diags)?;
    if config.since.is_none() && config.until.is_none() {
        let help = Some("write since: or until:".to_owned());
        diags.error(
            settings.range(),
            "this period has neither a start nor an end",
            "keeps every event",
            help,
        );
        return None;
    }
    let mut time = |key: &str, text: Option<String>, default| {
        let Some(text) = text else { return Some(default) };
        let time = units::parse_time(&text, true);
        if time.is_none() {
            let help = Some("write 2026-01-27 or 2026-01-27T16:47Z".to_owned());
            diags.error(settings.range_at(&[key]), format!("`{text}` is not a time"), "invalid time", help);
        }
        time
    };
    let (since, until) = (time("since", config.since, Nanos::MIN), time("until", config.until, Nanos::MAX));
    let (since, until) = (since?, until?);
    if since > until {
        let message = "this period ends before it begins";
        diags.error(settings.range_at(&["until"]), message, "earlier than `since`", None);
        return None;
    }
    Some(Stage::Scan(Box::new(Period { since, until })))
}

struct Period {
    since: Nanos,
    until: Nanos,
}

/// The state of one partition.
#[derive(Clone, Debug, Default)]
struct PartitionClock {
    /// The last event time seen.
    last: Option<Nanos>,
    /// Events that precede the first timestamp.
    buffered: BufferedEvents,
    /// No timestamp arrived before the buffer was flushed, so events without one pass.
    timeless: bool,
}

impl StageState for PartitionClock {
    fn pending_keys(&self) -> Vec<EventKey> {
        self.buffered.iter().map(|event| event.key).collect()
    }

    fn save(&self) -> Value {
        let waiting: Vec<&OwnedEvent> = self.buffered.iter().map(|event| &**event).collect();
        json!({ "version": VERSION, "last": self.last, "timeless": self.timeless, "waiting": waiting })
    }

    fn restore(saved: &Value) -> Result<PartitionClock, String> {
        if saved["version"] != VERSION {
            return Err(format!("period: saved state has version {}, expected {VERSION}", saved["version"]));
        }
        let buffered = restore_buffered(KIND.name, saved)?;
        Ok(PartitionClock { last: saved["last"].as_i64(), buffered, timeless: saved["timeless"] == true })
    }
}

/// The container engine's time, falling back to the event's timestamp.
fn time_of(row: &Row) -> Option<Nanos> {
    [row.engine_time, row.timestamp].into_iter().find(|time| *time != NO_TIME)
}

impl Scan for Period {
    type State = PartitionClock;

    fn check(&self, input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        input.to_filtered()
    }

    fn apply(&self, state: &mut PartitionClock, batch: &mut Batch, _now: Nanos) {
        // Events buffered from earlier batches precede all rows of this one.
        let mut flushed: Vec<Arc<OwnedEvent>> = Vec::new();
        let mut pending: VecDeque<usize> = VecDeque::new();
        for row in 0..batch.rows.len() {
            let time = time_of(&batch.rows[row]);
            if state.last.is_none() && time.is_some_and(|time| !self.contains(time)) {
                batch.counts.dropped += state.buffered.len() as u64;
                state.buffered.clear();
                pending.drain(..).for_each(|row| batch.drop_row(row));
            }
            match time {
                Some(time) if self.contains(time) => batch.counts.in_period += 1,
                Some(time) => batch.counts.outside_period.add(time),
                None => {}
            }
            state.last = time.or(state.last);
            match state.last {
                Some(time) if !self.contains(time) => batch.drop_row(row),
                None if !state.timeless && batch.rows[row].alive() => {
                    pending.push_back(row);
                    state.timeless = state.buffered.len() + pending.len() > MAX_BUFFERED;
                }
                // A line of text follows the lines before it, while JSON records may come in any order.
                last if last.is_none() || time.is_none() && batch.rows[row].flags.has(RowFlags::JSON) => {
                    batch.counts.untimed += u64::from(batch.rows[row].alive());
                }
                _ => {}
            }
            if state.last.is_some() || state.timeless {
                if state.last.is_none() {
                    batch.counts.untimed += (state.buffered.len() + pending.len()) as u64;
                }
                flushed.extend(state.buffered.drain(..));
                pending.clear();
            }
        }
        if !pending.is_empty() {
            state.buffered.extend(remove_rows(batch, &pending));
        }
        prepend(&flushed, batch);
    }

    fn flush(&self, state: &mut PartitionClock, batch: &mut Batch, _now: Nanos, _reason: FlushReason) {
        if !state.buffered.is_empty() {
            state.timeless = true;
            batch.counts.untimed += state.buffered.len() as u64;
            let flushed: Vec<Arc<OwnedEvent>> = state.buffered.drain(..).collect();
            prepend(&flushed, batch);
        }
    }

    fn pushdown_hint(&self, input: &Schema) -> PushdownHint {
        let dated = input.get(Field::ENGINE_TIME).is_some_and(|field| field.presence == Presence::Always);
        match dated {
            true => PushdownHint::Drops(Err("a time range has no literal to search for".to_owned())),
            false => PushdownHint::Opaque("an event without a time inherits the previous event's time"),
        }
    }
}

impl Period {
    fn contains(&self, time: Nanos) -> bool {
        (self.since..=self.until).contains(&time)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{self, alive};
    use super::*;
    use crate::base::event::DynStageState;

    /// Runs lines through `period` in batches, saving and restoring the state after each. A line is a time in seconds,
    /// or `-` for none.
    fn run(settings: Value, lines: &[&str], cuts: &[usize]) -> Vec<String> {
        let stage = testing::stage("period", settings).unwrap();
        let Stage::Scan(scan) = &stage else { panic!("not a Scan") };
        let mut state: Box<dyn DynStageState> = scan.new_state();
        let (mut shown, mut dropped, mut at) = (Vec::new(), 0, 0);
        let mut cuts: Vec<usize> =
            cuts.iter().map(|cut| cut % (lines.len() + 1)).chain([lines.len()]).collect();
        cuts.sort_unstable();
        for cut in cuts {
            let mut batch = testing::batch(&lines[at..cut]);
            for (row, line) in lines[at..cut].iter().enumerate() {
                batch.rows[row].key.seq = (at + row) as u64 + 1;
                let seconds = line.split(' ').next().and_then(|word| word.parse::<i64>().ok());
                batch.rows[row].timestamp = seconds.map_or(NO_TIME, |s| s * crate::base::event::SECOND);
            }
            at = cut;
            scan.apply(&mut *state, &mut batch, 0);
            assert!(batch.rows.windows(2).all(|pair| pair[0].key < pair[1].key));
            shown.extend(alive(&batch));
            dropped += batch.counts.dropped;
            state = scan.restore(&state.save()).unwrap();
        }
        let mut batch = testing::batch::<&str>(&[]);
        scan.flush(&mut *state, &mut batch, 0, FlushReason::EndOfInput);
        shown.extend(alive(&batch));
        assert_eq!(state.pending_keys(), []);
        assert_eq!(shown.len() as u64 + dropped, lines.len() as u64);
        shown
    }

    #[test]
    fn event_without_a_time_inherits_the_previous_time() {
        let lines = ["- a", "- b", "1", "- c", "5", "- d", "9", "- e"];
        for (settings, kept) in [
            (json!({"since": "1970-01-01T00:00:05Z"}), &["5", "- d", "9", "- e"] as &[&str]),
            (json!({"until": "1970-01-01T00:00:05"}), &["- a", "- b", "1", "- c", "5", "- d"]),
            (json!({"since": "1970-01-01T00:00:02", "until": "1970-01-01T00:00:08Z"}), &["5", "- d"]),
            (json!({"since": "1970-01-02"}), &[]),
        ] {
            assert_eq!(run(settings.clone(), &lines, &[]), kept, "{settings}");
        }
        assert_eq!(run(json!({"since": "1970-01-02"}), &["- a", "- b"], &[1]), ["- a", "- b"]);
        let many = ["-"; MAX_BUFFERED + 5];
        assert_eq!(run(json!({"since": "1970-01-02"}), &many, &[]).len(), many.len());
    }

    proptest! {
        #[test]
        fn batch_boundaries_and_restarts_do_not_matter(
            kinds in proptest::collection::vec(0usize..5, 0..30), cuts in proptest::collection::vec(0usize..30, 0..5),
        ) {
            let lines: Vec<&str> = kinds.iter().map(|kind| ["- a", "- b", "1", "5", "9"][*kind]).collect();
            let settings = json!({"since": "1970-01-01T00:00:02Z", "until": "1970-01-01T00:00:06Z"});
            prop_assert_eq!(run(settings.clone(), &lines, &cuts), run(settings, &lines, &[]));
        }
    }

    #[test]
    fn period_without_a_time_is_rejected() {
        for (settings, message) in [
            (json!({}), "this period has neither a start nor an end"),
            (json!({"since": "soon"}), "`soon` is not a time"),
            (json!({"since": "2026-02-01", "until": "2026-01-01"}), "this period ends before it begins"),
        ] {
            let Err(findings) = testing::stage("period", settings) else { panic!("{message}") };
            assert_eq!(findings, [message]);
        }
    }
}
