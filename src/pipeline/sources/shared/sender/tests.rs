use std::sync::mpsc::{Receiver, channel};

use super::*;
use crate::base::event::{Identity, Origin};
use crate::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, JsonFile};

struct Observer {
    is_merged: bool,
}

impl PartitionObserver for Observer {
    fn is_merged(&self) -> bool {
        self.is_merged
    }
    fn opened(&self, _: usize, _: &str, _: &Value) {}
    fn ready(&self) {}
}

fn sender(budget: usize, is_merged: bool) -> (SourceSender, Receiver<SourceBatch>) {
    let (lane, batches) = channel();
    (SourceSender::new(vec![lane], None, budget, HashMap::new(), Arc::new(Observer { is_merged })), batches)
}

/// Reads a batch, if the budget allows it, and charges `expansion` times its size like a lane.
fn read(partition: &PartitionSender, expansion: usize) -> Option<(Buffer, usize)> {
    let size = partition.batch_size();
    let buffer = partition.try_acquire(size)?.into_buffer();
    buffer.lease.as_ref().unwrap().charge(size, size * expansion);
    Some((buffer, size * expansion))
}

fn open(sender: &SourceSender, name: &str) -> PartitionSender {
    let partition = PartitionId {
        key: name.into(),
        name: name.into(),
        path: None,
        identity: Identity::Container,
        origin: SharedOrigin::new(Origin::default()),
    };
    let decoder = Arc::new(JsonFile::new(DEFAULT_LINE_LIMIT));
    sender.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
}

#[test]
fn window_holds_the_same_bytes_in_small_and_large_batches() {
    let (sender, _batches) = sender(64 << 20, false);
    let partition_sender = open(&sender, "busy");
    read(&partition_sender, 1);
    for (size, most) in
        [(MAX_BATCH_BYTES, IN_FLIGHT), (8 * MAX_BATCH_BYTES, IN_FLIGHT), (MAX_BATCH_BYTES / 4, 12), (100, 48)]
    {
        let rooms: Vec<BufferPermit> = std::iter::from_fn(|| partition_sender.try_acquire(size)).collect();
        assert_eq!(rooms.len(), most, "{size}");
    }
}

#[test]
fn encoded_batches_stay_within_the_budget() {
    let budget = 48 << 20;
    for (count, expansion) in [(1, 1), (1, 100), (100, 4), (100, 100), (5000, 4), (5000, 100)] {
        let (sender, _batches) = sender(budget, false);
        let partitions: Vec<_> = (0..count).map(|n| open(&sender, &n.to_string())).collect();
        let held: Vec<_> =
            (0..100).flat_map(|_| partitions.iter().filter_map(|one| read(one, expansion))).collect();
        let memory: usize = held.iter().map(|(_, memory)| memory).sum();
        assert!((1 << 20..=budget).contains(&memory), "{count} partitions, {expansion} times: {memory}");
    }
}

#[test]
fn with_a_multiplying_stage_the_budget_holds_lines_that_suddenly_expand() {
    let budget = 48 << 20;
    let (sender, _batches) = sender(budget, false);
    let partition = open(&sender.with_multiplier(true), "a");
    read(&partition, 1);

    let size = partition.batch_size();
    let read_ahead = Vec::from_iter(std::iter::from_fn(|| partition.try_acquire(size)));
    assert!((1 << 20..=budget).contains(&(read_ahead.len() * size * 100)));
}

#[test]
fn a_batch_has_a_limited_number_of_lines() {
    assert_eq!([&b"a"[..], b"a\nb\nc"].map(batch_lines_len), [None, Some(4)]);
    assert_eq!(batch_lines_len(&b"a\n".repeat(MAX_BATCH_BYTES / 2)), Some(2 * MAX_BATCH_LINES));
}

#[test]
fn preview_sizes_only_the_first_batch() {
    let (sender, _batches) = sender(48 << 20, false);
    let [long, short] = ["long", "short"].map(|name| open(&sender, name));
    long.preview(format!("{}\n", "x".repeat(200)).as_bytes());
    short.preview(b"abcd\nefgh\n");
    assert!(long.batch_size() == MAX_BATCH_BYTES && short.batch_size() < 64 << 10);
    read(&long, 64);
    long.preview(&[b'x'; 4096]);
    assert_eq!(long.batch_size(), 64 << 10);
}

#[test]
fn batches_are_as_large_as_their_expansion_allows() {
    let (sender, _batches) = sender(48 << 20, false);
    let partition = open(&sender, "a");
    for (expansion, size) in [(4, MAX_BATCH_BYTES), (64, 64 << 10), (1, MAX_BATCH_BYTES)] {
        read(&partition, expansion);
        assert_eq!(partition.batch_size(), size, "{expansion}");
    }
}

#[test]
fn merge_gets_a_batch_of_every_partition() {
    let (sender, _batches) = sender(64 << 10, true);
    let partitions: Vec<_> = (0..1000).map(|n| open(&sender, &n.to_string())).collect();
    let held: Vec<_> = partitions.iter().filter_map(|one| read(one, 4)).collect();
    assert_eq!(held.len(), 1000);
}

#[tokio::test]
async fn partition_with_nothing_in_flight_is_not_stopped_by_stalled_ones() {
    for is_merged in [false, true] {
        let (sender, _batches) = sender(48 << 20, is_merged);
        let stalled: Vec<_> = (0..100).map(|n| open(&sender, &n.to_string())).collect();
        let waited_for = open(&sender, "a");
        let first = waited_for.acquire(MAX_BATCH_BYTES).await;
        let _all: Vec<_> = (0..100).flat_map(|_| stalled.iter().filter_map(|one| read(one, 4))).collect();
        let second = waited_for.acquire(MAX_BATCH_BYTES);
        tokio::pin!(second);
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut second).await.is_err());
        // A sink has acknowledged the first batch, or a merge has emitted it and waits for the next.
        drop(first);
        assert!(tokio::time::timeout(Duration::from_secs(10), second).await.is_ok());
    }
}
