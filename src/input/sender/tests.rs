use std::sync::mpsc::channel;

use super::*;
use crate::event::{Identity, Origin};
use crate::input::decode::{DEFAULT_LINE_LIMIT, JsonFile};

struct NoopObserver;

impl PartitionObserver for NoopObserver {
    fn opened(&self, _: usize, _: &str, _: &Value) {}
    fn ready(&self) {}
}

fn open(sender: &SourceSender, name: &str) -> PartitionSender {
    let partition = PartitionId {
        key: name.into(),
        name: name.into(),
        identity: Identity::Container,
        origin: SharedOrigin::new(Origin::default()),
    };
    let decoder = Arc::new(JsonFile::new(DEFAULT_LINE_LIMIT));
    sender.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
}

#[test]
fn window_holds_the_same_bytes_in_small_and_large_batches() {
    let (lane, _deliveries) = channel();
    let sender = SourceSender::new(vec![lane], None, 64 << 20, HashMap::new(), Arc::new(NoopObserver));
    let partition_sender = open(&sender, "busy");
    for (size, most) in
        [(MAX_BATCH_BYTES, IN_FLIGHT), (8 * MAX_BATCH_BYTES, IN_FLIGHT), (MAX_BATCH_BYTES / 4, 12), (100, 48)]
    {
        let rooms: Vec<BufferPermit> = std::iter::from_fn(|| partition_sender.try_acquire(size)).collect();
        assert_eq!(rooms.len(), most, "{size}");
    }
}

#[tokio::test]
async fn partition_with_nothing_in_flight_may_overdraw_the_budget() {
    let (lane, _deliveries) = channel();
    let sender = SourceSender::new(vec![lane], None, MAX_BATCH_BYTES, HashMap::new(), Arc::new(NoopObserver));
    let (waited_for, other) = (open(&sender, "a"), open(&sender, "b"));
    let first = waited_for.acquire(1024).await;
    let _all: Vec<BufferPermit> = std::iter::from_fn(|| other.try_acquire(MAX_BATCH_BYTES)).collect();
    let second = waited_for.acquire(1024);
    tokio::pin!(second);
    let soon = Duration::from_millis(200);
    assert!(tokio::time::timeout(soon, &mut second).await.is_err());
    // A time-ordered merge has emitted the first batch and waits for the next.
    drop(first);
    assert!(tokio::time::timeout(Duration::from_secs(10), second).await.is_ok());
}
