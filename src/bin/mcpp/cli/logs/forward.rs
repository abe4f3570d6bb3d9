//! `mcpp logs … --to URL`: sends the records to an HTTP server instead of printing them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;

use crate::cli::print_notice;
use crate::cli::signals::CaughtSignal;
use mcpp::base::config::units::Interval;
use mcpp::base::telemetry::Progress;

/// Default of `--retry-for`.
pub(super) const RETRY_FOR: &str = "30s";

/// The `shutdown` timeout that applies after retries are exhausted.
pub(super) const SHUTDOWN_TIMEOUT: &str = "2s";

/// Delay between Ctrl-C and the notice that events are still being delivered.
const NOTICE_DELAY: Duration = Duration::from_millis(300);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Stops the run once a sink has been failing for `retry_for`.
pub(super) fn stop_after_retry_timeout(retry_for: &str, progress: Arc<Progress>, stop: watch::Sender<bool>) {
    let Ok(Interval(limit)) = Interval::parse(retry_for) else { return };
    crate::cli::in_background(move || {
        loop {
            std::thread::sleep(Duration::from_millis(100));
            let sinks = progress.sinks.get().map_or(&[][..], |sinks| sinks);
            let failing = sinks.iter().filter_map(|(_, health)| health.failing());
            if failing.into_iter().any(|failing| failing.since.elapsed() >= limit) {
                stop.send_replace(true);
                return;
            }
        }
    });
}

/// Prints a notice if the run is still delivering shortly after Ctrl-C. Drop the returned guard when the run ends.
#[must_use]
pub(super) fn announce_drain(caught: CaughtSignal) -> Arc<()> {
    let guard = Arc::new(());
    let running: Weak<()> = Arc::downgrade(&guard);
    // The thread exits when the guard is dropped.
    crate::cli::in_background(move || {
        while !caught.interrupted() {
            if running.strong_count() == 0 {
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        std::thread::sleep(NOTICE_DELAY);
        if running.strong_count() > 0 {
            print_notice("delivering remaining events; press Ctrl-C again to exit immediately");
        }
    });
    guard
}
