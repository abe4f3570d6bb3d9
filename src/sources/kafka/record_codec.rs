//! Encodes Kafka records for the lane and decodes them into rows there.
//!
//! * A record is one row, even if its value contains newlines. Its sequence number is its offset + 1; offsets without a
//!   record (compaction, transaction markers) are excluded from all counts.
//! * An id in a record's headers becomes the event id unchanged.
//! * Duplicates from a restarted producer are dropped: records whose producer sequence is not above their origin's last
//!   one in the same epoch. Records without a producer sequence are never dropped.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde_json::{Value, json};

use crate::event::{
    Batch, EventKey, FlushReason, NO_TIME, Nanos, OutputStream, Row, RowFlags, Span, StageState,
};
use crate::input::Decoder;
use crate::input::decode::truncated_len;

/// Beyond this many origins, the least recently seen is evicted and its duplicates pass.
const MAX_ORIGINS: usize = 1024;

/// Bytes before a record's value.
const HEADER_BYTES: usize = 4 + 8 + 8 + 16 + 1 + 16 + 8 + 8 + 4;

/// The sequence number that the producer assigned to an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerSequence {
    /// Hash of the producer and its log.
    pub origin: u128,
    /// Numbering epoch.
    pub epoch: u64,
    /// Sequence number within the epoch.
    pub key: EventKey,
}

impl ProducerSequence {
    /// Parses the three headers; `None` unless they are in the format of mcpp's Kafka sink.
    pub fn parse(origin: &[u8], epoch: &[u8], seq: &[u8]) -> Option<ProducerSequence> {
        let text = |bytes| std::str::from_utf8(bytes).ok();
        let (seq, index) = text(seq)?.split_once('.')?;
        Some(ProducerSequence {
            origin: u128::from_str_radix(text(origin)?, 16).ok()?,
            epoch: u64::from_str_radix(text(epoch)?, 16).ok()?,
            key: EventKey { seq: seq.parse().ok()?, index: index.parse().ok()? },
        })
    }
}

/// A record in transit from the consumer to the lane.
#[derive(Clone, Copy, Debug)]
pub struct KafkaRecord<'a> {
    /// Its offset.
    pub offset: u64,
    /// Record timestamp in ns, or [`NO_TIME`] if unknown.
    pub time: Nanos,
    /// The event's id.
    pub id: u128,
    /// The producer's sequence number.
    pub number: Option<ProducerSequence>,
    /// Its value.
    pub value: &'a [u8],
}

impl KafkaRecord<'_> {
    /// Appends the encoded record to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let number =
            self.number.unwrap_or(ProducerSequence { origin: 0, epoch: 0, key: EventKey::default() });
        out.extend_from_slice(&((HEADER_BYTES + self.value.len()) as u32).to_le_bytes());
        out.extend_from_slice(&self.offset.to_le_bytes());
        out.extend_from_slice(&self.time.to_le_bytes());
        out.extend_from_slice(&self.id.to_le_bytes());
        out.push(u8::from(self.number.is_some()));
        out.extend_from_slice(&number.origin.to_le_bytes());
        out.extend_from_slice(&number.epoch.to_le_bytes());
        out.extend_from_slice(&number.key.seq.to_le_bytes());
        out.extend_from_slice(&number.key.index.to_le_bytes());
        out.extend_from_slice(self.value);
    }
}

/// Decodes the first record of `bytes` and returns its encoded length. The value is the last part of the encoding.
fn read(bytes: &[u8]) -> Option<(usize, KafkaRecord<'_>)> {
    let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    let own = bytes.get(..length)?;
    let mut rest = &own[4..];
    fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
        let (first, tail) = rest.split_first_chunk::<N>()?;
        *rest = tail;
        Some(*first)
    }
    let offset = u64::from_le_bytes(take(&mut rest)?);
    let time = Nanos::from_le_bytes(take(&mut rest)?);
    let id = u128::from_le_bytes(take(&mut rest)?);
    let numbered = take::<1>(&mut rest)? != [0];
    let origin = u128::from_le_bytes(take(&mut rest)?);
    let epoch = u64::from_le_bytes(take(&mut rest)?);
    let key =
        EventKey { seq: u64::from_le_bytes(take(&mut rest)?), index: u32::from_le_bytes(take(&mut rest)?) };
    let number = numbered.then_some(ProducerSequence { origin, epoch, key });
    Some((length, KafkaRecord { offset, time, id, number, value: rest }))
}

/// Decodes records.
#[derive(Debug)]
pub struct RecordDecoder {
    max_record_bytes: usize,
}

impl RecordDecoder {
    /// Creates a decoder that truncates values at `max_record_bytes`.
    pub fn new(max_record_bytes: usize) -> RecordDecoder {
        RecordDecoder { max_record_bytes }
    }
}

/// The last sequence number of each origin, for deduplication.
#[derive(Clone, Debug, Default)]
pub struct RecordState {
    last: Arc<FxHashMap<u128, LastSequence>>,
    records: u64,
}

#[derive(Clone, Copy, Debug)]
struct LastSequence {
    epoch: u64,
    key: EventKey,
    /// The record count when this origin was last seen.
    seen_at: u64,
}

impl RecordState {
    /// Records a sequence number and returns whether it is a duplicate.
    fn is_repeated(&mut self, number: ProducerSequence) -> bool {
        self.records += 1;
        let last = Arc::make_mut(&mut self.last);
        let now = LastSequence { epoch: number.epoch, key: number.key, seen_at: self.records };
        if let Some(known) = last.get_mut(&number.origin) {
            let repeated = known.epoch == number.epoch && number.key <= known.key;
            *known = LastSequence { key: if repeated { known.key } else { number.key }, ..now };
            return repeated;
        }
        if last.len() >= MAX_ORIGINS {
            let oldest = last.iter().min_by_key(|(_, last)| last.seen_at).map(|(origin, _)| *origin);
            oldest.map(|origin| last.remove(&origin));
        }
        last.insert(number.origin, now);
        false
    }
}

impl Decoder for RecordDecoder {
    type State = RecordState;

    fn start(&self) -> RecordState {
        RecordState::default()
    }

    fn decode(&self, state: &mut RecordState, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = std::mem::take(&mut batch.text);
        let buf = text.buf();
        let mut at = 0;
        batch.seeds.clear();
        while let Some((length, record)) = read(&buf[at..]) {
            let end = at + length;
            batch.counts.unused += record.offset.saturating_sub(seq);
            seq = record.offset + 1;
            if record.number.is_some_and(|number| state.is_repeated(number)) {
                batch.counts.replayed += 1;
                at = end;
                continue;
            }
            let value = record.value;
            let value = value.strip_suffix(b"\n").unwrap_or(value);
            let value = value.strip_suffix(b"\r").unwrap_or(value);
            let mut length = value.len();
            let mut flags = RowFlags::default();
            if length > self.max_record_bytes {
                length = truncated_len(value, self.max_record_bytes);
                flags.set(RowFlags::TRUNCATED);
                batch.counts.truncated += 1;
            }
            let start = end - record.value.len();
            let span = Span::in_buf(start, start + length);
            batch.seeds.push(record.id);
            batch.rows.push(Row {
                raw: span,
                message: span,
                engine_time: record.time,
                timestamp: record.time,
                key: EventKey { seq, index: 0 },
                position: record.offset,
                records: 1,
                seed: (batch.seeds.len() - 1) as u16,
                stream: OutputStream::None,
                flags,
                ..Row::default()
            });
            at = end;
        }
        debug_assert_eq!(at, buf.len(), "the reader writes whole records");
        if batch.seeds.is_empty() {
            batch.seeds.push(0);
        }
        batch.text = text;
        seq
    }

    fn flush(&self, _state: &mut RecordState, _batch: &mut Batch, _now: Nanos, _end: FlushReason) {}

    fn first_record_len(&self, bytes: &[u8]) -> usize {
        read(bytes).map_or(bytes.len(), |(length, _)| length)
    }
}

impl StageState for RecordState {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> Value {
        let mut last: Vec<_> = self.last.iter().collect();
        last.sort_unstable_by_key(|(_, last)| last.seen_at);
        let entry = |(origin, last): (&u128, &LastSequence)| {
            json!([format!("{origin:x}"), last.epoch, last.key.seq, last.key.index])
        };
        json!({ "version": 1, "last": last.into_iter().map(entry).collect::<Vec<_>>() })
    }

    fn restore(saved: &Value) -> Result<RecordState, String> {
        if saved["version"] != 1 {
            return Err(format!("unknown version {} of the decoder state", saved["version"]));
        }
        let mut state = RecordState::default();
        let entries = saved["last"].as_array().ok_or("invalid decoder state")?;
        for entry in entries {
            let number = || {
                let origin = u128::from_str_radix(entry[0].as_str()?, 16).ok()?;
                let key =
                    EventKey { seq: entry[2].as_u64()?, index: u32::try_from(entry[3].as_u64()?).ok()? };
                Some(ProducerSequence { origin, epoch: entry[1].as_u64()?, key })
            };
            state.is_repeated(number().ok_or("invalid decoder state")?);
        }
        Ok(state)
    }
}

/// Converts a Kafka timestamp to ns.
pub fn timestamp_nanos(milliseconds: Option<i64>) -> Nanos {
    milliseconds.filter(|ms| *ms > 0).and_then(|ms| ms.checked_mul(1_000_000)).unwrap_or(NO_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{Buffer, EventId, Identity, PartitionId, Text};

    fn number(epoch: u64, seq: u64, index: u32) -> Option<ProducerSequence> {
        Some(ProducerSequence { origin: 5, epoch, key: EventKey { seq, index } })
    }

    fn decode(state: &mut RecordState, records: &[KafkaRecord<'_>], seq: u64) -> (Batch, u64) {
        let mut bytes = Vec::new();
        records.iter().for_each(|record| record.write(&mut bytes));
        let partition = PartitionId {
            key: "k".into(),
            name: "k".into(),
            path: None,
            identity: Identity::Record,
            origin: Arc::default(),
        };
        let text = Text::new(Buffer { bytes, lease: None });
        let mut batch = Batch::new(Arc::new(partition), text);
        let seq = RecordDecoder::new(1 << 20).decode(state, &mut batch, seq);
        (batch, seq)
    }

    fn record(offset: u64, number: Option<ProducerSequence>, value: &[u8]) -> KafkaRecord<'_> {
        KafkaRecord { offset, time: 7, id: u128::from(offset) + 100, number, value }
    }

    #[test]
    fn a_record_is_a_row_with_its_id_and_offset() {
        let mut memory = RecordState::default();
        let records = [record(3, None, b"a\nb\r\n"), record(4, None, b""), record(9, None, b"c")];
        let (batch, seq) = decode(&mut memory, &records, 2);
        assert_eq!((seq, batch.counts.unused), (10, 1 + 4));
        let texts: Vec<&[u8]> = batch.rows.iter().map(|row| batch.text.stored(row.raw)).collect();
        assert_eq!(texts, [&b"a\nb"[..], b"", b"c"]);
        let ids: Vec<u128> = batch.rows.iter().map(|row| EventId::from_row(&batch, row).0).collect();
        assert_eq!(ids, [103, 104, 109]);
        assert_eq!(batch.rows.iter().map(|row| row.key.seq).collect::<Vec<_>>(), [4, 5, 10]);
    }

    #[test]
    fn producer_duplicates_are_dropped() {
        let mut memory = RecordState::default();
        let kept = |memory: &mut RecordState, numbers: &[Option<ProducerSequence>]| -> Vec<bool> {
            let of = |number: &Option<ProducerSequence>| {
                let (batch, _) = decode(memory, &[record(1, *number, b"x")], 0);
                !batch.rows.is_empty()
            };
            numbers.iter().map(of).collect()
        };
        let first =
            [number(1, 5, 0), number(1, 5, 1), number(1, 5, 1), number(1, 4, 0), None, number(1, 6, 0)];
        assert_eq!(kept(&mut memory, &first), [true, true, false, false, true, true]);
        // The state survives a restart.
        let mut memory = RecordState::restore(&memory.save()).unwrap();
        assert_eq!(kept(&mut memory, &[number(1, 6, 0), number(1, 7, 0)]), [false, true]);
        // A new epoch restarts the numbering.
        assert_eq!(kept(&mut memory, &[number(2, 1, 0), number(2, 1, 0)]), [true, false]);
    }

    #[test]
    fn least_recently_seen_origin_is_evicted() {
        let mut memory = RecordState::default();
        let of = |origin: usize| ProducerSequence {
            origin: origin as u128,
            epoch: 1,
            key: EventKey { seq: 1, index: 0 },
        };
        for origin in 0..=MAX_ORIGINS {
            assert!(!memory.is_repeated(of(origin)));
        }
        assert_eq!(memory.last.len(), MAX_ORIGINS);
        assert!(memory.is_repeated(of(1)) && !memory.is_repeated(of(0)));
    }

    #[test]
    fn parses_sequence_headers_written_by_the_sink() {
        let read = |origin: &str, epoch: &str, seq: &str| {
            ProducerSequence::parse(origin.as_bytes(), epoch.as_bytes(), seq.as_bytes())
        };
        assert_eq!(read("5", "0000000000000001", "7.2"), number(1, 7, 2));
        for (origin, epoch, seq) in [("", "1", "7.2"), ("5", "x", "7.2"), ("5", "1", "7"), ("5", "1", "-7.2")]
        {
            assert_eq!(read(origin, epoch, seq), None);
        }
    }
}
