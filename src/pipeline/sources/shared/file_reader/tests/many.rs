//! Work that must not grow with the number of files.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::follow::follow;
use super::*;

/// Requests shutdown when the first partition opens.
struct StoppingObserver {
    stop: watch::Sender<bool>,
    opened: AtomicUsize,
}

impl PartitionObserver for StoppingObserver {
    fn opened(&self, _: usize, _: &str, _: &serde_json::Value) {
        self.opened.fetch_add(1, Ordering::Relaxed);
        self.stop.send_replace(true);
    }
    fn ready(&self) {}
}

#[tokio::test]
async fn shutdown_interrupts_the_startup() {
    let dir = tempfile::tempdir().unwrap();
    (0..10).for_each(|number| append(dir.path().join(format!("{number}.log")), "one\n"));
    let ((stop, shutdown), (lane, _batches)) = (watch::channel(false), channel());
    let observer = Arc::new(StoppingObserver { stop, opened: AtomicUsize::new(0) });
    let sender = SourceSender::new(vec![lane], None, 1 << 20, HashMap::new(), observer.clone());
    let source = build("file", dir.path(), paths(&["*.log"])).unwrap();
    source.run(sender, RunMode { once: true, ..RunMode::default() }, shutdown).await.unwrap();
    assert_eq!(observer.opened.load(Ordering::Relaxed), 1);
}

#[test]
fn idle_markers_end_once_the_stages_are_drained() {
    let dir = tempfile::tempdir().unwrap();
    let markers =
        |seen: &Observed, name: &str| seen.ends.iter().filter(|(key, ..)| key.ends_with(name)).count();
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.seen.lock().unwrap().reports_drained = true;
    append(dir.path().join("drained.log"), "one\n");
    run.skip_millis(2500);
    run.wait("a marker", |seen| markers(seen, "drained.log") > 0);
    // A container's log keeps its markers, and serves as the clock.
    append(dir.path().join("clock.log"), "2026-01-05T10:00:00.000000000Z stdout F one\n");
    run.skip_millis(2500);
    run.wait("the clock", |seen| markers(seen, "clock.log") >= 1);
    let before = markers(&run.seen.lock().unwrap(), "drained.log");
    run.skip_millis(3000);
    run.wait("the clock", |seen| markers(seen, "clock.log") >= 3);
    assert_eq!(markers(&run.seen.lock().unwrap(), "drained.log"), before);
    append(dir.path().join("drained.log"), "two\n");
    run.skip_millis(2500);
    run.wait("a marker for the new line", |seen| markers(seen, "drained.log") > before);
    run.stop();
}
