//! Per-key state, key hashing and time keeping for `throttle` and `dedupe`.
//!
//! * A key is the hash of the configured fields' values and the row's origin. Text is unescaped before hashing.
//! * Time is the container engine's, else the event's, never the read time, so re-reading gives the same result as the
//!   live run. Without either time, records are counted.
//! * The number of entries is bounded. Expired entries are removed first, then the least recently used, which count as
//!   evictions.

use rustc_hash::FxHashMap;
use serde_json::{Value as Json, json};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::base::event::escape::unescape_into;
use crate::base::event::{Batch, Event, EventKey, Field, NO_TIME, Nanos, Row, StageState, Value};

/// Format version of the saved state.
const VERSION: u64 = 1;

/// An event's time and sequence number, for measuring intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventInstant {
    /// The container engine's time, else the event's timestamp, else [`NO_TIME`].
    pub time: Nanos,
    /// Sequence number of the record in its partition.
    pub seq: u64,
}

impl EventInstant {
    /// Returns the instant of a row.
    pub fn from_row(batch: &Batch, row: &Row) -> EventInstant {
        let known = |time: Nanos| time != NO_TIME && time != batch.read_at;
        let time = [row.engine_time, row.timestamp].into_iter().find(|time| known(*time));
        EventInstant { time: time.unwrap_or(NO_TIME), seq: row.key.seq }
    }
}

/// The lifetime of an entry: a duration, or a number of records if there are no times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Nanoseconds, more than 0.
    pub time: Nanos,
    /// Records, more than 0.
    pub records: u64,
}

impl Retention {
    /// Whether `now` is within the lifetime of `then`, in either direction, since lines may be out of order.
    pub fn covers(&self, then: EventInstant, now: EventInstant) -> bool {
        if then.time != NO_TIME && now.time != NO_TIME {
            return now.time.saturating_sub(then.time).saturating_abs() < self.time;
        }
        now.seq.abs_diff(then.seq) < self.records
    }
}

/// Hashes the rows of one batch.
pub struct KeyHasher<'a> {
    fields: &'a [Field],
    origins: Vec<Option<u64>>,
    scratch: Vec<u8>,
}

impl<'a> KeyHasher<'a> {
    /// Creates a hasher for the given fields.
    pub fn new(fields: &'a [Field]) -> KeyHasher<'a> {
        KeyHasher { fields, origins: Vec::new(), scratch: Vec::new() }
    }

    /// The key of a row; `None` if it has none of the fields.
    pub fn hash(&mut self, batch: &Batch, row: usize) -> Option<u128> {
        let mut hasher = Xxh3::new();
        let mut any = self.fields.is_empty();
        for field in self.fields {
            self.scratch.clear();
            match *field {
                Field::ID => self.scratch.extend(Event { batch, index: row }.id().0.to_le_bytes()),
                field => write_value(batch.value(row, field), &mut self.scratch),
            }
            any |= !self.scratch.is_empty();
            hasher.update(&(self.scratch.len() as u64).to_le_bytes());
            hasher.update(&self.scratch);
        }
        let origin = usize::from(batch.rows[row].origin);
        self.origins.resize(batch.origins.len().max(self.origins.len()), None);
        let origin = self.origins[origin].get_or_insert_with(|| xxh3_64(&batch.origins[origin].json));
        hasher.update(&origin.to_le_bytes());
        any.then(|| hasher.digest128())
    }
}

/// Writes a canonical encoding, so that equal values give equal bytes.
pub fn write_value(value: Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Missing => {}
        Value::Text(text) => {
            out.push(b't');
            out.extend_from_slice(text);
        }
        Value::Escaped(text) => {
            out.push(b't');
            unescape_into(text, out);
        }
        Value::Json(json) => {
            out.push(b'j');
            out.extend_from_slice(json);
        }
        Value::Level(level) => out.extend_from_slice(&[b'l', level as u8]),
        Value::Bool(b) => out.extend_from_slice(&[b'b', u8::from(b)]),
        Value::Float(n) => write_number(b'f', n.to_bits(), out),
        Value::Int(n) => write_number(b'i', n as u64, out),
        Value::Time(n) => write_number(b'a', n as u64, out),
        Value::Duration(n) => write_number(b'd', n as u64, out),
        Value::Bytes(n) => write_number(b's', n, out),
    }
}

fn write_number(kind: u8, bits: u64, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(&bits.to_le_bytes());
}

/// The state of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyState {
    /// Start of the current interval.
    pub since: EventInstant,
    /// Number of events in the interval.
    pub count: u64,
    /// Sequence number of the last record with this key.
    last_used: u64,
}

/// The state of all keys of one partition.
#[derive(Clone, Debug, Default)]
pub struct KeyedState(FxHashMap<u128, KeyState>);

impl KeyedState {
    /// Returns a key's entry, starting a new one at `now` if it is missing or expired.
    ///
    /// Removes entries to stay within `limit`, and adds the number of live ones removed to `evicted`.
    pub fn touch(
        &mut self,
        key: u128,
        now: EventInstant,
        is_live: impl Fn(EventInstant, EventInstant) -> bool,
        limit: usize,
        evicted: &mut u64,
    ) -> &mut KeyState {
        if self.0.len() >= limit && !self.0.contains_key(&key) {
            self.evict(now, &is_live, limit, evicted);
        }
        let fresh = KeyState { since: now, count: 0, last_used: now.seq };
        let entry = self.0.entry(key).or_insert(fresh);
        if !is_live(entry.since, now) {
            *entry = fresh;
        }
        entry.last_used = now.seq;
        entry
    }

    /// Removes expired entries. If that is not enough, evicts the least recently used eighth, which amortizes the cost
    /// of a flood of new keys.
    fn evict(
        &mut self,
        now: EventInstant,
        is_live: &impl Fn(EventInstant, EventInstant) -> bool,
        limit: usize,
        evicted: &mut u64,
    ) {
        self.0.retain(|_, entry| is_live(entry.since, now));
        if self.0.len() < limit {
            return;
        }
        let mut by_use: Vec<(u64, u128)> =
            self.0.iter().map(|(key, entry)| (entry.last_used, *key)).collect();
        by_use.sort_unstable();
        let surplus = self.0.len() - limit + 1;
        for (_, key) in by_use.into_iter().take(surplus.max(limit / 8)) {
            self.0.remove(&key);
            *evicted += 1;
        }
    }
}

impl StageState for KeyedState {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> Json {
        let entries: Vec<Json> = self
            .0
            .iter()
            .map(|(key, e)| json!([format!("{key:032x}"), e.since.time, e.since.seq, e.count, e.last_used]))
            .collect();
        json!({"version": VERSION, "entries": entries})
    }

    fn restore(saved: &Json) -> Result<KeyedState, String> {
        if saved["version"] != VERSION {
            return Err(format!("unknown version {}", saved["version"]));
        }
        let entries = saved["entries"].as_array().ok_or("no entries")?;
        entries
            .iter()
            .map(|entry| {
                let key = u128::from_str_radix(entry[0].as_str()?, 16).ok()?;
                let since = EventInstant { time: entry[1].as_i64()?, seq: entry[2].as_u64()? };
                Some((key, KeyState { since, count: entry[3].as_u64()?, last_used: entry[4].as_u64()? }))
            })
            .collect::<Option<_>>()
            .map(KeyedState)
            .ok_or_else(|| "an entry is not complete".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::stages::testing::*;

    #[test]
    fn equal_values_have_equal_keys() {
        let batch = json_batch(&[
            r#"{"a":"x\ny","b":1}"#,
            r#"{"a":"x\u000ay","b":1}"#,
            r#"{"a":"x\ny","b":"1"}"#,
            r#"{"a":"x\ny1"}"#,
            "{}",
        ]);
        let fields = [Field::named("a"), Field::named("b")];
        let mut hasher = KeyHasher::new(&fields);
        let keys: Vec<Option<u128>> = (0..5).map(|row| hasher.hash(&batch, row)).collect();
        assert_eq!(keys[0], keys[1]);
        assert!(keys[0] != keys[2] && keys[0] != keys[3] && keys[4].is_none());
    }

    #[test]
    fn least_recently_used_entry_is_evicted_and_counted() {
        let mut entries = KeyedState::default();
        let mut evicted = 0;
        for seq in 1..=9u64 {
            let key = if seq == 8 { 1 } else { u128::from(seq) };
            entries.touch(key, EventInstant { time: NO_TIME, seq }, |_, _| true, 7, &mut evicted);
        }
        let mut left: Vec<u128> = entries.0.keys().copied().collect();
        left.sort_unstable();
        assert_eq!((left, evicted), (vec![1, 3, 4, 5, 6, 7, 9], 1));
    }

    #[test]
    fn expired_entries_are_removed_first() {
        let reach = Retention { time: 1, records: 3 };
        let mut entries = KeyedState::default();
        let mut evicted = 0;
        for seq in 1..=100u64 {
            let now = EventInstant { time: NO_TIME, seq };
            entries.touch(u128::from(seq), now, |a, b| reach.covers(a, b), 4, &mut evicted);
            assert!(entries.0.len() <= 4);
        }
        assert_eq!(evicted, 0);
    }

    #[test]
    fn saved_state_is_restored() {
        let mut entries = KeyedState::default();
        for seq in 1..4 {
            entries
                .touch(u128::MAX - u128::from(seq), EventInstant { time: 7, seq }, |_, _| true, 9, &mut 0)
                .count += seq;
        }
        assert_eq!(KeyedState::restore(&entries.save()).unwrap().0, entries.0);
        for bad in
            [json!({}), json!({"version": 2, "entries": []}), json!({"version": 1, "entries": [["x"]]})]
        {
            assert!(KeyedState::restore(&bad).is_err(), "{bad}");
        }
    }
}
