use std::sync::mpsc::channel;

use super::*;
use crate::event::Identity;
use crate::input::decode::{JsonFile, LONGEST};

struct Nobody;

impl PartitionObserver for Nobody {
    fn opened(&self, _: usize, _: &str, _: &Value) {}
    fn ready(&self) {}
}

fn open(emit: &SourceSender, name: &str) -> PartitionSender {
    let partition = PartitionId {
        key: name.into(),
        name: name.into(),
        identity: Identity::Container,
        origin: SharedOrigin::new(Origin::default()),
    };
    let decoder = Arc::new(JsonFile::new(LONGEST));
    emit.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
}

#[test]
fn window_holds_the_same_bytes_in_small_and_large_batches() {
    let (lane, _deliveries) = channel();
    let emit = SourceSender::new(vec![lane], None, 64 << 20, HashMap::new(), Arc::new(Nobody));
    let outlet = open(&emit, "busy");
    for (size, most) in [(BATCH, IN_FLIGHT), (8 * BATCH, IN_FLIGHT), (BATCH / 4, 12), (100, 48)] {
        let rooms: Vec<BufferPermit> = std::iter::from_fn(|| outlet.try_room(size)).collect();
        assert_eq!(rooms.len(), most, "{size}");
    }
}

#[tokio::test]
async fn partition_with_nothing_in_flight_may_overdraw_the_budget() {
    let (lane, _deliveries) = channel();
    let emit = SourceSender::new(vec![lane], None, BATCH, HashMap::new(), Arc::new(Nobody));
    let (waited_for, other) = (open(&emit, "a"), open(&emit, "b"));
    let first = waited_for.room(1024).await;
    let _all: Vec<BufferPermit> = std::iter::from_fn(|| other.try_room(BATCH)).collect();
    let second = waited_for.room(1024);
    tokio::pin!(second);
    let soon = Duration::from_millis(200);
    assert!(tokio::time::timeout(soon, &mut second).await.is_err());
    // A time-ordered merge has emitted the first batch and waits for the next.
    drop(first);
    assert!(tokio::time::timeout(Duration::from_secs(10), second).await.is_ok());
}
