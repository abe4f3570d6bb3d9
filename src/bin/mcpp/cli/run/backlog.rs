//! Reports the backlog at the start of a run in follow mode: size, estimated time and progress.
//!
//! * A backlog that is read within moments is not reported.
//! * A terminal gets a progress bar; otherwise progress is printed at doubling intervals.
//! * Logs read through a container engine's API are not counted, because their size is unknown.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::cli::status_thread::StatusThread;
use crate::cli::{print_notice, progress};
use mcpp::base::event::{SECOND, nanos};
use mcpp::base::telemetry::Progress;
use mcpp::base::text::human::{bytes, time_span};
use mcpp::pipeline::plan::Plan;

/// Delay from the first bytes to the report, long enough to estimate throughput.
const WARM_UP: Duration = Duration::from_millis(1500);

/// Delay before the first progress message.
const FIRST_INTERVAL: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The inputs of the backlog report.
pub(super) struct BacklogReport {
    all: Vec<Arc<Progress>>,
    /// The noun used for an input: "container" or "log".
    input_noun: &'static str,
    /// Whether there is no saved position and reading starts at the beginning.
    is_first: bool,
}

impl BacklogReport {
    /// Reports the backlog until the result is dropped.
    pub(super) fn start(plans: &[&Plan], all: Vec<Arc<Progress>>, is_first: bool) -> StatusThread {
        let mut sources = plans.iter().flat_map(|plan| &plan.sources);
        let only_containers =
            sources.all(|source| matches!(source.kind, "docker" | "container_files" | "kubernetes"));
        let is_first = is_first && plans.iter().all(|plan| !plan.run.from_now);
        let input_noun = if only_containers { "container" } else { "log" };
        let report = BacklogReport { all, input_noun, is_first };
        StatusThread::spawn("backlog", move |done| report.watch(done))
    }

    fn bytes_read(&self) -> u64 {
        self.all.iter().map(|progress| progress.bytes.get()).sum()
    }

    fn watch(&self, done: &AtomicBool) {
        let started = Instant::now();
        let wait = || {
            // A run without input looks ever more rarely.
            let idle = if self.bytes_read() == 0 { started.elapsed() } else { Duration::ZERO };
            std::thread::park_timeout(POLL_INTERVAL.max(idle / 4));
            !done.load(Ordering::Relaxed)
        };
        let mut begun = None;
        while self.bytes_read() == 0 || begun.get_or_insert_with(Instant::now).elapsed() < WARM_UP {
            if !wait() {
                return;
            }
        }
        let begun = begun.unwrap_or_else(Instant::now);
        let (mut total, mut unknown, mut logs) = (0, 0, 0);
        for read in self.all.iter().map(|progress| &progress.read) {
            total += read.backlog.get();
            unknown += read.backlog_unknown.get();
            logs += read.backlog_logs.get();
        }
        let left = |read: u64| {
            let time = begun.elapsed().mul_f64(total.saturating_sub(read) as f64 / read.max(1) as f64);
            time_span(nanos(time).max(SECOND))
        };
        let read = self.bytes_read();
        let unfinished: u64 = self.all.iter().map(|progress| progress.read.unfinished_lines.get()).sum();
        if read == total && unfinished > 0 {
            let lines = mcpp::base::wording::count(unfinished, "unfinished last line");
            print_notice(&format!("waiting for the line feed of {lines}"));
        }
        if read >= total && unknown == 0 {
            return;
        }
        let size = bytes(total);
        let inputs = mcpp::base::wording::count(logs, self.input_noun);
        let hint = if self.is_first { "; start: now skips it" } else { "" };
        if unknown > 0 {
            // The uncompressed size of a file is unknown until it is read.
            return print_notice(&format!("backlog {size} and {unknown} compressed files in {inputs}{hint}"));
        }
        print_notice(&format!("backlog {size} in {inputs}, about {}{hint}", left(read)));
        let line = if std::io::stderr().is_terminal() { progress::show(self.all.clone()) } else { None };
        let (mut reported_at, mut pause) = (Instant::now(), FIRST_INTERVAL);
        let mut reported = read;
        while self.bytes_read() < total {
            if !wait() {
                return;
            }
            if line.is_none() && reported_at.elapsed() >= pause {
                let read = self.bytes_read();
                let outlook = if read > reported {
                    format!("about {} left", left(read))
                } else {
                    "reading is paused".to_owned()
                };
                print_notice(&format!("{} of {size} read, {outlook}", bytes(read)));
                reported = read;
                (reported_at, pause) = (Instant::now(), 2 * pause);
            }
        }
        drop(line);
        print_notice(&format!("backlog read in {}", time_span(nanos(begun.elapsed()))));
    }
}
