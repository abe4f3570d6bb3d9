//! Takes a run through the steps of its [`StopSchedule`], and collects what the sources leave behind.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::base::event::unix_now;
use crate::base::telemetry::account::Impact;
use crate::base::telemetry::health::Component;
use crate::pipeline::engine::stop_schedule::{StopFacts, StopSchedule, StopSignal};
use crate::pipeline::engine::{EngineState, Leftover};
use crate::pipeline::sinks::shared::delivery::LastRetries;
use crate::pipeline::sources::shared::last_read::{LastRead, LastReadTerms};

/// Extra time after `shutdown` for sources to disconnect.
const DISCONNECT_GRACE: Duration = Duration::from_secs(5);

/// The stop of one run.
pub(super) struct StopSteps {
    facts: StopFacts,
    signal: Arc<OnceLock<StopSignal>>,
    /// The sources' shutdown signal.
    shutdown: watch::Sender<bool>,
    last_read: Arc<LastRead>,
    request: Option<StopRequest>,
    /// The number of arrivals at the last tick.
    arrivals: u64,
    /// When a source last had input.
    busy_at: Instant,
    leftovers: Vec<Leftover>,
}

#[derive(Clone, Copy)]
struct StopRequest {
    at: Instant,
    schedule: StopSchedule,
}

impl StopSteps {
    pub(super) fn new(
        facts: StopFacts,
        signal: Arc<OnceLock<StopSignal>>,
        shutdown: watch::Sender<bool>,
        last_read: Arc<LastRead>,
    ) -> StopSteps {
        let busy_at = Instant::now();
        StopSteps {
            facts,
            signal,
            shutdown,
            last_read,
            request: None,
            arrivals: 0,
            busy_at,
            leftovers: Vec::new(),
        }
    }

    /// Takes the steps that are due. The supervisor calls it several times a second, from the request to stop on.
    pub(super) fn advance(&mut self, shared: &EngineState, has_sources: bool) {
        let request = self.request.unwrap_or_else(|| self.begin(shared));
        if has_sources && self.signal.get().is_some() && !shared.is_downstream && !*self.shutdown.borrow() {
            self.end_sources_if_quiet(request, shared);
        }

        if request.at.elapsed() >= request.schedule.deliver {
            shared.stopping.giving_up.store(true, Ordering::Relaxed);
            // A downstream run takes the events of its upstream run until now.
            self.shutdown.send_replace(true);
        }
    }

    fn begin(&mut self, shared: &EngineState) -> StopRequest {
        let signal = self.signal.get().copied();
        let request = StopRequest { at: Instant::now(), schedule: StopSchedule::new(signal, &self.facts) };
        self.request = Some(request);
        self.busy_at = request.at;
        shared.stopping.arrivals.start(unix_now());
        shared.stopping.is_requested.store(true, Ordering::Relaxed);

        if signal.is_some() {
            let retries =
                if request.schedule.is_final { LastRetries::UntilDeadline } else { LastRetries::One };
            shared.stopping.last_retries.get_or_init(|| retries);
            // The process may be killed before the last step.
            shared.save();
        }
        request
    }

    /// Ends the first step if the sources are quiet, or its time is up.
    fn end_sources_if_quiet(&mut self, StopRequest { at, schedule }: StopRequest, shared: &EngineState) {
        let arrivals = shared.stopping.arrivals.count(&schedule, &self.last_read);
        let is_starting = shared.options.progress.sources.all().iter().any(|source| source.is_starting());
        if arrivals != self.arrivals || is_starting || self.last_read.has_blocked_readers() {
            self.arrivals = arrivals;
            self.busy_at = Instant::now();
        }
        let is_quiet = self.busy_at.elapsed() >= schedule.quiet;
        if !is_quiet && at.elapsed() < schedule.follow {
            return;
        }

        // Even if the last read reaches every end, a writer that was never seen to be quiet may continue.
        if !is_quiet {
            self.leftovers.push(Leftover::BusySources);
        }
        for fault in shared.options.progress.to_account().faults {
            if let Component::Source { name, .. } = fault.component
                && matches!(fault.impact, Impact::Whole | Impact::Partial)
            {
                self.last_read.confirm(&name);
                self.leftovers.push(Leftover::FailingSource { source: name, reason: fault.reason });
            }
        }

        let until = at + schedule.read;
        self.last_read.begin(LastReadTerms {
            until,
            is_final: schedule.is_final,
            streams_are_read: is_quiet,
        });
        self.shutdown.send_replace(true);
    }

    /// Gives the sinks of a final run the time of a stop, if its input has ended without a signal.
    pub(super) fn end_input(&self, shared: &EngineState) {
        if self.is_final() {
            shared
                .stopping
                .last_retries
                .get_or_init(|| LastRetries::AtLeastUntil(Instant::now() + self.facts.settings.shutdown));
        }
    }

    /// Whether the sources have run out of time to stop.
    pub(super) fn is_overdue(&self) -> bool {
        self.request
            .is_some_and(|request| request.at.elapsed() >= self.facts.settings.shutdown + DISCONNECT_GRACE)
    }

    /// Whether no run follows this one. A reload or a failure is followed by one.
    pub(super) fn is_final(&self) -> bool {
        self.request.map_or(self.facts.settings.final_stop.is_some(), |request| request.schedule.is_final)
    }

    /// The input that has not become events. Call it once the lanes have ended.
    pub(super) fn take_leftovers(&mut self, shared: &EngineState) -> Vec<Leftover> {
        let mut leftovers = Vec::from_iter(Leftover::from_logs(self.last_read.take_unread()));
        leftovers.append(&mut self.leftovers);

        // Without unread input, stages hold only the context of future matches.
        let records = shared.counters.iter().map(|counters| counters.held.get()).max().unwrap_or(0);
        if records > 0 && !leftovers.is_empty() {
            leftovers.insert(0, Leftover::Held { records });
        }
        leftovers
    }
}
