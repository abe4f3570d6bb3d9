//! Passes the lines of a server's clients to the lanes.
//!
//! Clients are hashed over a fixed number of partitions, so their number costs no state and each keeps its order.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::refusal::Refusal;
use super::relayed_lines::Lines;
use crate::base::event::{FlushReason, PartitionId, unix_now};
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::pipeline::checkpoint::AckNotifier;
use crate::pipeline::sources::shared::sender::MAX_BATCH_BYTES;
use crate::pipeline::sources::shared::{DynDecoder, PartitionSender, PartitionStart, SourceSender};

/// Interval between idle markers.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Describes the partition with an index, and creates the decoder of its lines.
type PartitionFactory = Box<dyn Fn(usize) -> (PartitionId, Arc<dyn DynDecoder>) + Send + Sync>;

/// The partitions of a server, which open on first use.
pub struct Intake {
    sender: SourceSender,
    describe: PartitionFactory,
    partitions: Vec<Mutex<Option<PartitionSender>>>,
    random: RandomState,
}

impl Intake {
    /// Prepares `count` partitions.
    pub fn new(sender: SourceSender, count: usize, describe: PartitionFactory) -> Intake {
        let partitions = (0..count).map(|_| Mutex::default()).collect();
        Intake { sender, describe, partitions, random: RandomState::new() }
    }

    /// See [`SourceSender::confirm_last_read`].
    pub fn confirm_last_read(&self) {
        self.sender.confirm_last_read();
    }

    /// Sends idle markers while the server runs and a final flush after it, so that stages can hold events in between.
    pub async fn flush_during(&self, serving: impl Future<Output = ()>) {
        let mut serving = std::pin::pin!(serving);
        while tokio::time::timeout(IDLE_INTERVAL, &mut serving).await.is_err() {
            self.for_each_free_partition(|partition| {
                if !partition.is_drained() {
                    partition.send_idle(unix_now(), Value::Null.into());
                }
            });
        }
        self.for_each_free_partition(|partition| {
            partition.send_marker(unix_now(), Value::Null, FlushReason::EndOfInput);
        });
    }

    /// Calls `f` with each open partition that no client is sending to.
    fn for_each_free_partition(&self, f: impl Fn(&mut PartitionSender)) {
        for mut partition in self.partitions.iter().filter_map(|partition| partition.try_lock().ok()) {
            partition.iter_mut().for_each(&f);
        }
    }

    /// Sends lines in batch-sized pieces. Returns `false` if the pipeline has closed.
    ///
    /// Lines with the same `key` get the same event ids. With a `notifier`, the last record is flushed, also if the call
    /// is cancelled, and the notifier fires once every branch has acknowledged the lines.
    pub async fn send(
        &self,
        client: &[u8],
        key: Option<&[u8]>,
        lines: &[u8],
        notifier: Option<AckNotifier>,
    ) -> bool {
        let slot = (xxh3_64(client) as usize) % self.partitions.len();
        let mut guard = self.partitions[slot].lock().await;
        let sender = guard.get_or_insert_with(|| self.open(slot));
        let seed = self.seed(key, lines);
        let read_at = unix_now();
        let mut pending = PendingRequest { sender, flush_on_drop: false };
        let (mut at, mut index) = (0, 0u64);
        while at < lines.len() {
            let piece = &lines
                [at..at + next_piece_len(&lines[at..], pending.sender.batch_size().max(MAX_BATCH_BYTES / 8))];
            let mut permit = pending.sender.acquire(piece.len()).await;
            permit.buffer.clear();
            permit.buffer.extend_from_slice(piece);
            at += piece.len();
            let end = (at == lines.len()).then_some(FlushReason::EndOfText);
            pending.flush_on_drop = end.is_none() && notifier.is_some();
            let is_sent = match &notifier {
                Some(notifier) => {
                    pending.sender.send_with_ack(permit, seed, index, read_at, end, notifier.fork())
                }
                None => pending.sender.send(permit, seed, index, read_at, Value::Null, None),
            };
            if !is_sent {
                return false;
            }
            index += memchr::memchr_iter(b'\n', piece).count() as u64;
        }
        notifier.into_iter().for_each(AckNotifier::ack);
        true
    }

    /// Like [`Intake::send`], and counts the events.
    pub(crate) async fn send_relayed(
        &self,
        client: &[u8],
        key: Option<&[u8]>,
        lines: Lines,
        notifier: Option<AckNotifier>,
    ) -> Result<(), Refusal> {
        if !self.send(client, key, &lines.bytes, notifier).await {
            return Err(Refusal::unavailable("the pipeline has ended"));
        }
        RECEIVE.events.add(lines.events);
        Ok(())
    }

    /// A client may use a key again for other lines, as one does that counts its requests from 1 after each start.
    fn seed(&self, key: Option<&[u8]>, lines: &[u8]) -> u128 {
        match key {
            Some(key) => xxh3_128(&[b"request2\0", key, &xxh3_128(lines).to_le_bytes()].concat()),
            None => {
                let half = |n: u64| u128::from(self.random.hash_one((n, unix_now(), Instant::now())));
                half(1) << 64 | half(2)
            }
        }
    }

    fn open(&self, slot: usize) -> PartitionSender {
        let (partition, decoder) = (self.describe)(slot);
        self.sender.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
    }
}

/// Flushes a partly sent request when it is cancelled.
struct PendingRequest<'a> {
    sender: &'a mut PartitionSender,
    flush_on_drop: bool,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if self.flush_on_drop {
            self.sender.send_marker(unix_now(), Value::Null, FlushReason::EndOfText);
        }
    }
}

/// Length of the leading complete lines that fit in `limit` bytes, or of the first line if that is longer.
fn next_piece_len(lines: &[u8], limit: usize) -> usize {
    if lines.len() <= limit {
        return lines.len();
    }
    match memchr::memrchr(b'\n', &lines[..limit]) {
        Some(end) => end + 1,
        None => memchr::memchr(b'\n', &lines[limit..]).map_or(lines.len(), |end| limit + end + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_whole_lines() {
        for (text, most, piece) in [
            ("a\nbb\ncc\n", 100, "a\nbb\ncc\n"),
            ("a\nbb\ncc\n", 5, "a\nbb\n"),
            ("a\nbb\ncc\n", 4, "a\n"),
            ("aaaaaa\nb\n", 3, "aaaaaa\n"),
            ("aaaaaa", 3, "aaaaaa"),
        ] {
            assert_eq!(&text[..next_piece_len(text.as_bytes(), most)], piece, "{text:?} {most}");
        }
    }
}
