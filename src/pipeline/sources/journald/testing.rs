//! Reads an export without `journalctl`, for tests and fuzzing.

use super::decoder::JournalDecoder;
use super::entries::EntryReader;
use crate::pipeline::sources::shared::decode::testing::to_events;

/// The limit on a line.
pub const MAX_LEN: usize = 200;

/// The events of an export that is read and decoded `step` bytes at a time, up to the first damage.
pub fn read(export: &[u8], step: usize) -> Vec<serde_json::Value> {
    let (mut reader, mut records) = (EntryReader::new(MAX_LEN), Vec::new());
    _ = export
        .chunks(step)
        .try_for_each(|piece| reader.push(piece, |record| records.extend_from_slice(record)));
    to_events(&JournalDecoder::new(Vec::new(), MAX_LEN), &records, step)
}

/// An entry with a message of any bytes, and `fields` that are separated by spaces.
pub fn entry(fields: &str, message: &[u8]) -> Vec<u8> {
    let head = format!("__REALTIME_TIMESTAMP=1769532420000000\n{}\nMESSAGE\n", fields.replace(' ', "\n"));
    [head.as_bytes(), &(message.len() as u64).to_le_bytes(), message, b"\n\n"].concat()
}
