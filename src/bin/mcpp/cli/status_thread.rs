//! A thread that reports on a command while it works.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// Reports until dropped. Dropping wakes the thread and waits for it, so that it can clear its line.
pub(super) struct StatusThread {
    done: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl StatusThread {
    /// Runs `report`, which must wait by parking and end once its flag is set. A failure to spawn is ignored.
    pub(super) fn spawn(name: &str, report: impl FnOnce(&AtomicBool) + Send + 'static) -> StatusThread {
        let done = Arc::new(AtomicBool::new(false));
        let seen = done.clone();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || report(&seen));
        StatusThread { done, thread: thread.ok() }
    }
}

impl Drop for StatusThread {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic in the thread has already been reported.
            drop(thread.join());
        }
    }
}
