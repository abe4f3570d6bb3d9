//! `--follow --until`: stops the run once that time has passed and all earlier records are shown.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use mcpp::base::event::{Nanos, unix_now};
use mcpp::base::telemetry::Progress;
use mcpp::base::telemetry::account::{Component, Fault};

/// Idle time after which all records in the period are assumed to have arrived. Without notifications, files are polled
/// once a second.
const GRACE_PERIOD: Duration = Duration::from_millis(1200);

/// The faults that the sources had when the period ended. A source forgets its fault when it stops.
pub(super) type LastFaults = Arc<OnceLock<Vec<Fault>>>;

/// Stops the run after `end`, once no more records pass the `period` stage and none are in flight.
pub(super) fn stop_after(
    end: Nanos,
    progress: Arc<Progress>,
    stop: watch::Sender<bool>,
    last_faults: LastFaults,
) {
    crate::cli::in_background(move || {
        loop {
            let left = end.saturating_sub(unix_now());
            if left <= 0 {
                break;
            }
            // Sleep in steps, because the system clock may change.
            std::thread::sleep(Duration::from_nanos(left.unsigned_abs()).min(GRACE_PERIOD));
        }
        loop {
            let before = progress.in_period.get();
            std::thread::sleep(GRACE_PERIOD);
            let branches = progress.branches.get().map_or(&[][..], |branches| branches);
            let is_sent = branches.iter().all(|(_, counters)| counters.in_flight.get() == 0);
            if is_sent && progress.in_period.get() == before {
                break;
            }
        }

        let mut faults = progress.to_account().faults;
        faults.retain(|fault| matches!(fault.component, Component::Source { .. }));
        last_faults.get_or_init(|| faults);
        stop.send_replace(true);
    });
}
