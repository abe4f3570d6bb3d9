//! Detects thread limits.
//!
//! * A run checks at startup that it can spawn its threads. Otherwise the runtime would panic or a source would hang
//!   silently.
//! * Later, the run ends if blocking tasks cannot start because spawning fails.

use std::any::Any;
use std::sync::Mutex;
use std::thread::Builder;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::StartError;

/// Interval between probe tasks. Short enough to keep one blocking thread alive, which DNS lookups also use.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a probe task may wait for a thread.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that `count` threads can run at the same time.
pub(super) fn check_available(count: usize) -> Result<(), StartError> {
    let gate = &Mutex::new(());
    std::thread::scope(|scope| {
        let closed = gate.lock();
        for _ in 0..count {
            // Each thread blocks until all are spawned. The mutex is never poisoned.
            let wait = move || drop(gate.lock());
            Builder::new().spawn_scoped(scope, wait).map_err(StartError::Thread)?;
        }
        drop(closed);
        Ok(())
    })
}

/// Detects that the runtime cannot spawn threads.
pub(super) struct ThreadLimitWatch<'a> {
    runtime: &'a Handle,
    probed_at: Instant,
    probe: JoinHandle<()>,
}

impl ThreadLimitWatch<'_> {
    pub(super) fn new(runtime: &Handle) -> ThreadLimitWatch<'_> {
        ThreadLimitWatch { runtime, probed_at: Instant::now(), probe: runtime.spawn_blocking(|| ()) }
    }

    /// Whether the probe has timed out and no thread can be spawned.
    pub(super) fn poll_exhausted(&mut self) -> bool {
        self.poll_exhausted_with(|| check_available(1).is_err())
    }

    fn poll_exhausted_with(&mut self, spawn_fails: impl FnOnce() -> bool) -> bool {
        let waited = self.probed_at.elapsed();
        if self.probe.is_finished() {
            if waited >= PROBE_INTERVAL {
                *self = ThreadLimitWatch::new(self.runtime);
            }
            return false;
        }
        // A timeout alone may only mean that all threads are busy.
        waited >= PROBE_TIMEOUT && spawn_fails()
    }
}

/// The message of a panic payload.
pub(super) fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown cause")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_threads_pass_the_check() {
        check_available(20).unwrap();
    }

    #[test]
    fn detects_a_task_starved_of_threads() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(1)
            .build()
            .unwrap();
        let (go_on, is_told) = std::sync::mpsc::channel::<()>();
        let busy = runtime.spawn_blocking(move || is_told.recv());
        let mut refusals = ThreadLimitWatch::new(runtime.handle());
        assert!(!refusals.poll_exhausted_with(|| true), "not yet");
        refusals.probed_at = Instant::now().checked_sub(PROBE_TIMEOUT).unwrap();
        assert!(!refusals.poll_exhausted_with(|| false), "all of its threads are at work");
        assert!(refusals.poll_exhausted_with(|| true));
        go_on.send(()).unwrap();
        runtime.block_on(async { busy.await.unwrap().unwrap() });
        runtime.block_on(&mut refusals.probe).unwrap();
        assert!(!refusals.poll_exhausted_with(|| true));
        assert!(refusals.probed_at.elapsed() < PROBE_TIMEOUT, "it is asked again");
    }

    #[test]
    fn extracts_the_panic_message() {
        let output = |body: fn()| panic_text(&*std::panic::catch_unwind(body).unwrap_err()).to_owned();
        assert_eq!(output(|| panic!("one")), "one");
        assert_eq!(output(|| panic!("{}", 2)), "2");
        assert_eq!(output(|| std::panic::panic_any(3)), "unknown cause");
    }
}
