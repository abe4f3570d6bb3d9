//! Shared test utilities: run a decoder with arbitrary batch boundaries.

use super::*;
use crate::event::{Buffer, Origin, PartitionId, SharedOrigin};
use crate::input::Decoder;
use std::sync::Arc;

pub(super) fn partition(identity: Identity) -> Arc<PartitionId> {
    Arc::new(PartitionId {
        key: "test/one".to_owned(),
        name: "one".to_owned(),
        identity,
        origin: SharedOrigin::new(Origin::default()),
    })
}

/// The comparable fields of a row, with the text unescaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DecodedRow {
    pub(super) text: Vec<u8>,
    pub(super) time: Nanos,
    pub(super) stream: OutputStream,
    pub(super) seq: u64,
    pub(super) place: u64,
    pub(super) records: u32,
    pub(super) cut: bool,
    pub(super) deployment: Option<String>,
}

pub(super) fn batch(identity: Identity, bytes: &[u8], offset: u64) -> Batch {
    let mut batch = Batch::new(partition(identity), Text::new(Buffer { bytes: bytes.to_vec(), lease: None }));
    batch.offset = offset;
    batch
}

pub(super) fn decoded_rows(batch: &Batch) -> Vec<DecodedRow> {
    let mut scratch = Vec::new();
    let see = |row: &Row| DecodedRow {
        text: batch.text.plain(row.message, &mut scratch).to_vec(),
        time: row.engine_time,
        stream: row.stream,
        seq: row.key.seq,
        place: row.position,
        records: row.records,
        cut: row.flags.has(RowFlags::TRUNCATED),
        deployment: batch.origin(row).origin.deployment.clone(),
    };
    batch.rows.iter().map(see).collect()
}

/// Decodes `bytes` in line-aligned batches of about `step` bytes, saving and restoring the state between batches.
/// Flushes at the end.
pub(super) fn decode<D: Decoder>(
    decoder: &D,
    identity: Identity,
    bytes: &[u8],
    step: usize,
) -> (Vec<DecodedRow>, Vec<crate::event::BatchCounts>) {
    let mut state = decoder.start();
    let (mut out, mut tallies) = (Vec::new(), Vec::new());
    let (mut at, mut seq) = (0, 0);
    while at < bytes.len() {
        let from = (at + step).min(bytes.len());
        let end = memchr::memchr(b'\n', &bytes[from - 1..]).map_or(bytes.len(), |n| from + n);
        let mut batch = batch(identity, &bytes[at..end], at as u64);
        seq = decoder.decode(&mut state, &mut batch, seq);
        out.extend(decoded_rows(&batch));
        tallies.push(batch.counts);
        at = end;
        let saved = serde_json::to_string(&crate::event::StageState::save(&state)).unwrap();
        state = crate::event::StageState::restore(&serde_json::from_str(&saved).unwrap()).unwrap();
    }
    let mut rest = batch(identity, b"", at as u64);
    decoder.flush(&mut state, &mut rest, i64::MAX, crate::event::FlushReason::EndOfInput);
    out.extend(decoded_rows(&rest));
    tallies.push(rest.counts);
    (out, tallies)
}

#[test]
fn truncation_never_splits_a_character() {
    for (text, max_len, end) in [
        ("abcdef", 3, 3),
        ("aéb", 2, 1),
        ("aéb", 3, 3),
        ("a€b", 2, 1),
        ("a€b", 3, 1),
        ("a€b", 4, 4),
        ("a🚀b", 4, 1),
        ("a🚀b", 5, 5),
    ] {
        assert_eq!(truncated_len(text.as_bytes(), max_len), end, "{text} {max_len}");
    }
    assert_eq!(truncated_len(&[0x80; 9], 5), 5);
}

#[test]
fn ordinals_count_equal_times_of_a_stream() {
    let mut ordinals = Ordinals::default();
    assert_eq!(ordinals.next(OutputStream::Stdout, 7), 0);
    assert_eq!(ordinals.next(OutputStream::Stdout, 7), 1);
    assert_eq!(ordinals.next(OutputStream::Stderr, 7), 0);
    let mut ordinals = Ordinals::restore(&ordinals.save()).unwrap();
    assert_eq!(ordinals.next(OutputStream::Stdout, 7), 2);
    assert_eq!(ordinals.next(OutputStream::Stdout, 8), 0);
    assert_eq!(ordinals.next(OutputStream::None, NO_TIME), 0);
}
