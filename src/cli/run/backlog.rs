//! Reports the backlog at the start of a following run: size, estimated time and progress.
//!
//! * A backlog that is read within moments is not reported.
//! * A terminal gets a progress bar; otherwise progress is printed at doubling intervals.
//! * Logs read through a container engine's API are not counted, because their size is unknown.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use indicatif::DecimalBytes;

use crate::cli::{progress, tell};
use crate::plan::Plan;
use crate::telemetry::Progress;
use crate::telemetry::read_counters::READ;

/// Delay from the first bytes to the report, long enough to estimate throughput.
const PATIENCE: Duration = Duration::from_millis(1500);

/// Delay before the first progress message.
const FIRST: Duration = Duration::from_secs(15);

const LOOK: Duration = Duration::from_millis(200);

/// The inputs of the backlog report.
pub(super) struct BacklogReport {
    all: Vec<Arc<Progress>>,
    /// Counter values at the start, since the counters are process-wide.
    before: (u64, u64, u64),
    /// The noun used for an input: "container" or "log".
    holder: &'static str,
    /// Whether there is no saved position and reading starts at the beginning.
    is_first: bool,
}

/// Reports the backlog from a background thread until dropped.
pub(super) struct BacklogReporter {
    done: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

fn counted() -> (u64, u64, u64) {
    (READ.backlog.get(), READ.backlog_unknown.get(), READ.backlog_logs.get())
}

impl BacklogReport {
    /// Creates the report. Call this before the plans start.
    pub(super) fn new(plans: &[Plan], all: Vec<Arc<Progress>>, is_first: bool) -> BacklogReport {
        let mut sources = plans.iter().flat_map(|plan| &plan.sources);
        let boxed = sources.all(|source| matches!(source.kind, "docker" | "container_files"));
        let is_first = is_first && plans.iter().all(|plan| !plan.run.from_now);
        BacklogReport { all, before: counted(), holder: if boxed { "container" } else { "log" }, is_first }
    }

    /// Starts the reporting thread.
    pub(super) fn tell(self) -> BacklogReporter {
        let done = Arc::new(AtomicBool::new(false));
        let ends = done.clone();
        let watch = move || self.watch(&ends);
        let thread = std::thread::Builder::new().name("backlog".to_owned()).spawn(watch);
        BacklogReporter { done, thread: thread.ok() }
    }

    fn read(&self) -> u64 {
        self.all.iter().map(|progress| progress.bytes.get()).sum()
    }

    fn watch(&self, done: &AtomicBool) {
        let wait = || {
            std::thread::park_timeout(LOOK);
            !done.load(Ordering::Relaxed)
        };
        let mut begun = None;
        while self.read() == 0 || begun.get_or_insert_with(Instant::now).elapsed() < PATIENCE {
            if !wait() {
                return;
            }
        }
        let begun = begun.unwrap_or_else(Instant::now);
        let (known, unknown, logs) = counted();
        let (total, unknown) = (known - self.before.0, unknown - self.before.1);
        let logs = logs - self.before.2;
        let left =
            |read: u64| begun.elapsed().mul_f64(total.saturating_sub(read) as f64 / read.max(1) as f64);
        let read = self.read();
        if read >= total && unknown == 0 {
            return;
        }
        let size = DecimalBytes(total);
        let holders = format!("{logs} {}{}", self.holder, if logs == 1 { "" } else { "s" });
        let hint = if self.is_first { "; start: now skips it" } else { "" };
        if unknown > 0 {
            // The uncompressed size of a file is unknown until it is read.
            return tell(&format!("backlog {size} and {unknown} compressed files in {holders}{hint}"));
        }
        tell(&format!("backlog {size} in {holders}, about {}{hint}", about(left(read))));
        let line = if std::io::stderr().is_terminal() { progress::show(self.all.clone()) } else { None };
        let (mut told, mut pause) = (Instant::now(), FIRST);
        while self.read() < total {
            if !wait() {
                return;
            }
            if line.is_none() && told.elapsed() >= pause {
                let read = self.read();
                tell(&format!("{} of {size} read, about {} left", DecimalBytes(read), about(left(read))));
                (told, pause) = (Instant::now(), 2 * pause);
            }
        }
        drop(line);
        tell(&format!("backlog read in {}", about(begun.elapsed())));
    }
}

impl Drop for BacklogReporter {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            drop(thread.join());
        }
    }
}

/// Formats a duration rounded to a single unit.
fn about(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..100 => format!("{} s", seconds.max(1)),
        seconds @ 100..6000 => format!("{} min", (seconds + 30) / 60),
        seconds => format!("{} h", (seconds + 1800) / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_to_one_unit() {
        for (seconds, text) in [(0, "1 s"), (99, "99 s"), (100, "2 min"), (5999, "100 min"), (7300, "2 h")] {
            assert_eq!(about(Duration::from_secs(seconds)), text);
        }
    }
}
