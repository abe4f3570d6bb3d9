//! Divides `shutdown` among the steps of a stop, and decides when the sources have delivered their rest.
//!
//! 1. The sources follow their logs until those are quiet.
//! 2. They get the shutdown signal. Files and standard input are [read to their end](crate::pipeline::sources::shared::last_read).
//! 3. The sinks deliver, and then spool what they have not delivered.
//!
//! Each step ends as soon as it is done. This module has no clock and performs no I/O.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::base::event::{Nanos, PartitionId};
use crate::base::telemetry::Counter;
use crate::pipeline::plan::RunSettings;
use crate::pipeline::sources::shared::last_read::{LastRead, is_stream};

/// How long a line may take through a container engine's API. Podman polls a log every 250 ms.
const STREAM_DELAY: Duration = Duration::from_millis(400);

/// How long reading continues after Ctrl-C.
const INTERRUPTED_READ: Duration = Duration::from_secs(1);

/// The signal that ends the process, as opposed to a reload or a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGTERM.
    Terminate,
    /// SIGINT: a user waits.
    Interrupt,
}

/// The facts of a run that shape its stop.
#[derive(Clone, Debug)]
pub(super) struct StopFacts {
    pub(super) settings: RunSettings,
    pub(super) once: bool,
    /// Whether a source may read logs through an API.
    pub(super) has_streams: bool,
}

/// The latest end of each step, from the request to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StopSchedule {
    /// The silence that ends the first step.
    pub(super) quiet: Duration,
    pub(super) follow: Duration,
    pub(super) read: Duration,
    pub(super) deliver: Duration,
    pub(super) is_final: bool,
}

impl StopSchedule {
    pub(super) fn new(signal: Option<StopSignal>, facts: &StopFacts) -> StopSchedule {
        let tenth = facts.settings.shutdown / 10;
        if let (Some(_), Some(quiet)) = (signal, facts.settings.final_stop) {
            return StopSchedule {
                quiet,
                follow: tenth * 7,
                read: tenth * 8,
                deliver: tenth * 9,
                is_final: true,
            };
        }

        // With the default, reading ends before `docker stop` kills the process.
        let read = match signal {
            Some(StopSignal::Terminate) => tenth * 4,
            Some(StopSignal::Interrupt) => (tenth * 4).min(INTERRUPTED_READ),
            None => Duration::ZERO,
        };
        let follow = read / 4 * 3;
        // With `once`, the sources end by themselves when they have read everything.
        let quiet = match facts {
            StopFacts { has_streams: false, .. } => Duration::ZERO,
            StopFacts { once: true, .. } => Duration::MAX,
            StopFacts { once: false, .. } => STREAM_DELAY.min(follow),
        };
        StopSchedule { quiet, follow, read, deliver: facts.settings.shutdown / 4 * 3, is_final: false }
    }
}

/// Counts the batches for which the first step waits.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The wall-clock time of the request to stop; 0 before it.
    stopped_at: AtomicI64,
    all: Counter,
    /// Batches from an API whose lines were all written before the request.
    overdue: Counter,
}

impl Arrivals {
    /// Starts counting.
    pub(super) fn start(&self, stopped_at: Nanos) {
        self.stopped_at.store(stopped_at, Ordering::Relaxed);
    }

    /// Records a batch whose newest line has the time `latest`.
    pub(super) fn record(&self, partition: &PartitionId, latest: Nanos) {
        let stopped_at = self.stopped_at.load(Ordering::Relaxed);
        if stopped_at != 0 {
            self.all.add(1);
            self.overdue.add(u64::from(is_stream(partition) && latest < stopped_at));
        }
    }

    /// A number that stays the same while the sources are quiet. Only a final stop waits for new lines.
    pub(super) fn count(&self, schedule: &StopSchedule, last_read: &LastRead) -> u64 {
        if schedule.is_final { self.all.get() + last_read.growth.get() } else { self.overdue.get() }
    }
}

#[cfg(test)]
mod tests {
    use super::StopSignal::{Interrupt, Terminate};
    use super::*;

    #[test]
    fn steps_share_the_default_shutdown_time() {
        let final_stop = Some(Duration::from_secs(3));
        for (signal, final_stop, has_streams, millis) in [
            (None, final_stop, true, [0, 0, 0, 15_000]),
            (Some(Terminate), None, false, [0, 6000, 8000, 15_000]),
            (Some(Terminate), None, true, [400, 6000, 8000, 15_000]),
            (Some(Interrupt), None, true, [400, 750, 1000, 15_000]),
            (Some(Terminate), final_stop, false, [3000, 14_000, 16_000, 18_000]),
        ] {
            let settings = RunSettings { final_stop, ..RunSettings::default() };
            let steps = StopSchedule::new(signal, &StopFacts { settings, once: false, has_streams });
            assert_eq!(
                [steps.quiet, steps.follow, steps.read, steps.deliver].map(|end| end.as_millis()),
                millis
            );
        }
    }
}
