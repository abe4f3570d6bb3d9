//! Encodes Kafka records for the lane and decodes them into rows there.
//!
//! * A record is one row, even if its value contains newlines. Its sequence number is its offset + 1; offsets without a
//!   record (compaction, transaction markers) are excluded from all counts.
//! * An id in a record's headers becomes the event id unchanged.
//! * A record whose fingerprint has been [seen](super::seen_records) is dropped.

use std::num::NonZeroU64;

use super::seen_records::SeenRecords;
use crate::base::event::{Batch, EventKey, NO_TIME, Nanos, OutputStream, Row, RowFlags, Span};
use crate::pipeline::sources::shared::Decoder;
use crate::pipeline::sources::shared::decode::truncated_len;

/// Bytes before a record's value.
const HEADER_BYTES: usize = 4 + 8 + 8 + 16 + 8;

/// A record in transit from the consumer to the lane.
#[derive(Clone, Copy, Debug)]
pub struct KafkaRecord<'a> {
    /// Its offset.
    pub offset: u64,
    /// Record timestamp in ns, or [`NO_TIME`] if unknown.
    pub time: Nanos,
    /// The event's id.
    pub id: u128,
    /// Identifies it among the records of a producer that numbers them.
    pub fingerprint: Option<NonZeroU64>,
    /// Its value.
    pub value: &'a [u8],
}

impl KafkaRecord<'_> {
    /// Appends the encoded record to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&((HEADER_BYTES + self.value.len()) as u32).to_le_bytes());
        out.extend_from_slice(&self.offset.to_le_bytes());
        out.extend_from_slice(&self.time.to_le_bytes());
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&self.fingerprint.map_or(0, NonZeroU64::get).to_le_bytes());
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
    let fingerprint = NonZeroU64::new(u64::from_le_bytes(take(&mut rest)?));
    Some((length, KafkaRecord { offset, time, id, fingerprint, value: rest }))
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

impl Decoder for RecordDecoder {
    type State = SeenRecords;

    fn decode(&self, state: &mut SeenRecords, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = std::mem::take(&mut batch.text);
        let buf = text.buf();
        let mut at = 0;
        batch.seeds.clear();
        while let Some((length, record)) = read(&buf[at..]) {
            let end = at + length;
            batch.counts.unused += record.offset.saturating_sub(seq);
            seq = record.offset + 1;
            if record.fingerprint.is_some_and(|fingerprint| !state.insert(fingerprint.get())) {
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

    fn first_record_len(&self, bytes: &[u8]) -> usize {
        read(bytes).map_or(bytes.len(), |(length, _)| length)
    }
}

/// Converts a Kafka timestamp to ns.
pub fn timestamp_nanos(milliseconds: Option<i64>) -> Nanos {
    milliseconds.filter(|ms| *ms > 0).and_then(|ms| ms.checked_mul(1_000_000)).unwrap_or(NO_TIME)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::event::{Buffer, EventId, Identity, PartitionId, Text};

    fn decode(state: &mut SeenRecords, records: &[KafkaRecord<'_>], seq: u64) -> (Batch, u64) {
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

    fn record(offset: u64, value: &[u8]) -> KafkaRecord<'_> {
        KafkaRecord { offset, time: 7, id: u128::from(offset) + 100, fingerprint: None, value }
    }

    #[test]
    fn a_record_is_a_row_with_its_id_and_offset() {
        let mut memory = SeenRecords::default();
        let records = [record(3, b"a\nb\r\n"), record(4, b""), record(9, b"c")];
        let (batch, seq) = decode(&mut memory, &records, 2);
        assert_eq!((seq, batch.counts.unused), (10, 1 + 4));
        let texts: Vec<&[u8]> = batch.rows.iter().map(|row| batch.text.stored(row.raw)).collect();
        assert_eq!(texts, [&b"a\nb"[..], b"", b"c"]);
        let ids: Vec<u128> = batch.rows.iter().map(|row| EventId::from_row(&batch, row).0).collect();
        assert_eq!(ids, [103, 104, 109]);
        assert_eq!(batch.rows.iter().map(|row| row.key.seq).collect::<Vec<_>>(), [4, 5, 10]);
    }
}
