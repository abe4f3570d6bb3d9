//! Shared test utilities: run a decoder with arbitrary batch boundaries.

use super::*;
use crate::base::event::{Buffer, DynStageState, FlushReason, Origin, PartitionId, SharedOrigin};
use crate::pipeline::sources::shared::DynDecoder;
use std::sync::Arc;

fn partition(identity: Identity) -> Arc<PartitionId> {
    Arc::new(PartitionId {
        key: "test/one".to_owned(),
        name: "one".to_owned(),
        path: None,
        identity,
        origin: SharedOrigin::new(Origin::default()),
    })
}

/// The comparable fields of a row, with the text unescaped.
#[cfg(test)]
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

#[cfg(test)]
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

/// Decodes `bytes` in batches of whole records and about `step` bytes, saving and restoring the state between batches.
/// The last batch is the flush, and comes with its reason.
pub fn for_each_batch(
    decoder: &dyn DynDecoder,
    identity: Identity,
    bytes: &[u8],
    step: usize,
    mut visit: impl FnMut(Batch, Option<FlushReason>),
) {
    let mut state = decoder.start();
    let (mut at, mut seq) = (0, 0);
    while at < bytes.len() {
        let mut end = at + decoder.first_record_len(&bytes[at..]);
        while end < bytes.len() && end - at < step {
            end += decoder.first_record_len(&bytes[end..]);
        }
        let mut batch = batch(identity, &bytes[at..end], at as u64);
        seq = decoder.decode(state.as_mut(), &mut batch, seq);
        visit(batch, None);
        at = end;
        state = decoder.restore(&saved(state.as_ref())).expect("what was saved is restored");
    }
    let mut rest = batch(identity, b"", at as u64);
    decoder.flush(state.as_mut(), &mut rest, i64::MAX, FlushReason::EndOfInput);
    visit(rest, Some(FlushReason::EndOfInput));
}

/// A state as it is read back from the text of a checkpoint.
pub fn saved(state: &dyn DynStageState) -> serde_json::Value {
    serde_json::from_str(&state.save().to_string()).expect("a state is JSON")
}

/// The rows and the counts of [`for_each_batch`].
#[cfg(test)]
pub(super) fn decode(
    decoder: &dyn DynDecoder,
    identity: Identity,
    bytes: &[u8],
    step: usize,
) -> (Vec<DecodedRow>, Vec<crate::base::event::BatchCounts>) {
    let (mut out, mut tallies) = (Vec::new(), Vec::new());
    for_each_batch(decoder, identity, bytes, step, |batch, _| {
        out.extend(decoded_rows(&batch));
        tallies.push(batch.counts);
    });
    (out, tallies)
}

/// The events of [`for_each_batch`] as JSON, without their ids.
pub fn to_events(decoder: &dyn DynDecoder, bytes: &[u8], step: usize) -> Vec<serde_json::Value> {
    let mut events = Vec::new();
    for_each_batch(decoder, Identity::Stream, bytes, step, |batch, _| {
        for index in (0..batch.rows.len()).filter(|index| batch.rows[*index].alive()) {
            let mut line = Vec::new();
            crate::base::text::ndjson::encode(
                &crate::base::event::Event { batch: &batch, index },
                None,
                &mut line,
            );
            events.push(serde_json::from_slice(&line).expect("an event is JSON"));
        }
    });
    events
}
