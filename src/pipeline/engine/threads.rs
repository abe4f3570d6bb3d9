//! Detects thread limits.
//!
//! * A run checks at startup that it can spawn its threads. Otherwise the runtime would panic or a source would hang
//!   silently.
//! * Later, the run ends if blocking tasks cannot start because spawning fails.

use std::any::Any;
use std::io;
use std::sync::{Mutex, mpsc};
use std::thread::Builder;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;

use super::StartError;

/// Interval between probe tasks. Short enough to keep one blocking thread alive, which DNS lookups also use.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a probe task may wait for a thread.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a runtime may take to start its workers.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks that `count` threads can run at the same time.
pub(super) fn check_available(count: usize) -> Result<(), StartError> {
    let gate = &Mutex::new(());
    std::thread::scope(|scope| {
        let closed = gate.lock();
        // Each thread blocks until all are spawned. The mutex is never poisoned.
        let spawn = |_| Builder::new().spawn_scoped(scope, move || drop(gate.lock()));
        let threads = (0..count).map(spawn).collect::<Result<Vec<_>, _>>().map_err(StartError::Thread)?;
        drop(closed);
        // The scope waits only for the closures, but a thread counts against the limits until it has exited.
        threads.into_iter().for_each(|thread| drop(thread.join()));
        Ok(())
    })
}

/// Starts a runtime with `workers` threads.
pub(super) fn start_runtime(workers: usize) -> Result<Runtime, StartError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(workers).enable_all();
    build_within(builder, START_TIMEOUT).map_err(StartError::Thread)
}

/// Builds a runtime on a thread that can be abandoned. If tokio cannot spawn a worker, it panics and then waits forever
/// for the earlier workers.
fn build_within(mut builder: tokio::runtime::Builder, timeout: Duration) -> io::Result<Runtime> {
    let (sender, built) = mpsc::channel();
    let thread = Builder::new().spawn(move || drop(sender.send(builder.build())))?;
    let runtime = built.recv_timeout(timeout).map_err(|_| io::Error::other("a worker did not start"))?;
    drop(thread.join());
    runtime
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
    fn failure_to_spawn_the_second_worker_is_an_error() {
        let names = Mutex::new(vec!["first".to_owned()]);
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder
            .worker_threads(2)
            .thread_name_fn(move || names.lock().unwrap().pop().expect("no second thread"));
        assert!(build_within(builder, Duration::from_millis(200)).is_err());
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
