//! Judges whether a pipeline's data flows. `/readyz`, the exit code, the status line, the metrics, the dashboard and
//! `mcpp_blind` all show this one answer.
//!
//! * Every record is stored, waiting, dropped as configured, or lost.
//! * A source or sink that shows neither progress nor idleness has a [`Fault`], whether or not it has seen an error.
//! * A [`Loss`] is in the past, and does not affect readiness.

use std::fmt;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use super::Progress;
pub use super::health::{Component, Impact};
use super::health::{Failing, SinkHealth, SourceHealth, UNREADY_AFTER};
use super::read_counters::GapCause;

/// A reason why data does not flow at present.
#[derive(Clone, Debug)]
pub struct Fault {
    /// Where the data stops.
    pub component: Component,
    /// How much of it stops.
    pub impact: Impact,
    /// How long the fault has lasted.
    pub lasted: Duration,
    /// The latest error, or what was observed without one.
    pub reason: String,
}

impl Fault {
    fn new(component: Component, impact: Impact, failing: Failing, now: Instant) -> Fault {
        Fault {
            component,
            impact,
            lasted: now.saturating_duration_since(failing.since),
            reason: failing.reason,
        }
    }

    /// Whether it makes the pipeline unready. A sink gets time to retry, because its events wait.
    pub fn blocks_readiness(&self) -> bool {
        match self.component {
            Component::Sink(_) => self.impact == Impact::Whole && self.lasted >= UNREADY_AFTER,
            Component::Pipeline | Component::Source { .. } => self.impact != Impact::Partial,
        }
    }
}

/// Why records have not reached a destination, and never will by themselves.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(tag = "cause", content = "sink", rename_all = "snake_case")]
pub enum LossCause {
    /// Gaps in which records were deleted before they were read.
    Gaps,
    /// Gaps that may have had no records.
    SuspectedGaps,
    /// Messages that the kernel has dropped. Each second with any is also a gap.
    DroppedDatagrams,
    /// Records whose ends are beyond the size limit.
    CutRecords,
    /// Files and container logs that could not be read completely.
    UnreadableLogs,
    /// Containers whose log driver keeps no readable log. mcpp has lost nothing of them.
    ContainersWithoutLog,
    /// Events that the named sink has made dead letters.
    DeadLetters(String),
    /// Events in corrupt or removed files of the named sink's spool.
    CorruptSpool(String),
}

/// The losses of one cause since the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The cause, which also gives the unit of `count`.
    pub cause: LossCause,
    /// At least 1.
    pub count: u64,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.count;
        match &self.cause {
            LossCause::Gaps => write!(f, "gaps with records that were deleted unread: {count}"),
            LossCause::SuspectedGaps => write!(f, "gaps in which records may be missing: {count}"),
            LossCause::DroppedDatagrams => write!(f, "datagrams that the kernel dropped: {count}"),
            LossCause::CutRecords => write!(f, "records that were too long and were truncated: {count}"),
            LossCause::UnreadableLogs => write!(f, "logs that could not be read completely: {count}"),
            LossCause::ContainersWithoutLog => write!(f, "containers without a readable log: {count}"),
            LossCause::DeadLetters(sink) => write!(f, "dead letters of sink {sink}: {count}"),
            LossCause::CorruptSpool(sink) => {
                write!(f, "events lost in the damaged spool of sink {sink}: {count}")
            }
        }
    }
}

/// The state of a pipeline's data at one time.
#[derive(Clone, Debug, Default)]
pub struct Account {
    /// At most one for each component.
    pub faults: Vec<Fault>,
    /// At most one for each cause.
    pub losses: Vec<Loss>,
    /// Events that are neither stored nor lost yet, summed over the sinks.
    pub waiting: u64,
    /// Events that full spools have dropped, as they are configured to.
    pub dropped: u64,
    /// Whether a suspected gap is a [`GapCause::LostPosition`], which is rarely empty.
    has_lost_position: bool,
}

impl Account {
    /// Whether every component shows progress or idleness.
    pub fn is_ready(&self) -> bool {
        !self.faults.iter().any(Fault::blocks_readiness)
    }

    /// Whether records are known or very likely to be lost.
    pub fn has_losses(&self) -> bool {
        let is_mention =
            |loss: &Loss| matches!(loss.cause, LossCause::SuspectedGaps | LossCause::ContainersWithoutLog);
        self.has_lost_position || !self.losses.iter().all(is_mention)
    }

    /// The losses of one cause.
    pub fn loss_of(&self, cause: &LossCause) -> Option<&Loss> {
        self.losses.iter().find(|loss| loss.cause == *cause)
    }

    /// The fault of a component.
    pub fn fault_of(&self, component: &Component) -> Option<&Fault> {
        self.faults.iter().find(|fault| fault.component == *component)
    }

    fn add_source(&mut self, source: &SourceHealth, now: Instant) {
        let Some((impact, failing)) = source.fault() else { return };
        let fault = Fault::new(source.component(), impact, failing, now);

        match self.faults.iter_mut().find(|known| known.component == fault.component) {
            Some(known) if fault.blocks_readiness() && !known.blocks_readiness() => *known = fault,
            Some(_) => {}
            None => self.faults.push(fault),
        }
    }

    fn add_sink(&mut self, name: &str, health: &SinkHealth, now: Instant) {
        let component = Component::Sink(name.to_owned());
        self.faults
            .extend(health.fault(now).map(|(impact, failing)| Fault::new(component, impact, failing, now)));
        self.add_loss(LossCause::CorruptSpool(name.to_owned()), health.spool_lost.get());
        self.dropped += health.spool_dropped.get();
    }

    fn add_loss(&mut self, cause: LossCause, count: u64) {
        self.losses.extend((count > 0).then_some(Loss { cause, count }));
    }
}

impl Progress {
    /// Samples the counters of the sinks. The run calls it every second, so that a stall is noticed in time.
    pub fn observe_sinks(&self, now: Instant) {
        let branches = self.branches.get().into_iter().flatten();
        for ((_, counters), (_, health)) in branches.zip(self.sinks.get().into_iter().flatten()) {
            health.observe(counters, now);
        }
    }

    /// Judges the pipeline.
    pub fn to_account(&self) -> Account {
        self.to_account_at(Instant::now())
    }

    fn to_account_at(&self, now: Instant) -> Account {
        self.observe_sinks(now);
        let mut account = Account::default();

        if self.branches.get().is_none() {
            let failing = Failing { since: now, reason: "not started yet".to_owned() };
            account.faults.push(Fault::new(Component::Pipeline, Impact::Starting, failing, now));
        } else if self.checkpoints.failing.get() > 0
            && let Some(failing) =
                self.checkpoints.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
        {
            // Events still flow, and are sent again after a restart.
            account.faults.push(Fault::new(Component::Pipeline, Impact::Partial, failing, now));
        }
        for source in self.sources.all() {
            account.add_source(&source, now);
        }
        for (name, health) in self.sinks.get().into_iter().flatten() {
            account.add_sink(name, health, now);
        }

        for (name, counters) in self.branches.get().into_iter().flatten() {
            let counters = counters.snapshot();
            account.waiting += counters.in_flight + counters.spooled;
            account.add_loss(LossCause::DeadLetters(name.clone()), counters.dead_lettered);
        }
        account.has_lost_position = self.read.has_gap(GapCause::LostPosition);
        let (confirmed, suspected) = self.read.count_gaps();
        account.add_loss(LossCause::Gaps, confirmed);
        account.add_loss(LossCause::DroppedDatagrams, self.read.dropped_datagrams.get());
        account.add_loss(LossCause::SuspectedGaps, suspected);
        account.add_loss(LossCause::CutRecords, self.truncated.get());
        let without_log = self.read.without_log.get();
        let unreadable = self.read.failed.get().saturating_sub(self.read.recovered.get() + without_log);
        account.add_loss(LossCause::UnreadableLogs, unreadable);
        account.add_loss(LossCause::ContainersWithoutLog, without_log);
        account
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::telemetry::BranchCounters;

    /// A started pipeline with one sink, in simulated time.
    struct Run {
        progress: Progress,
        counters: Arc<BranchCounters>,
        health: Arc<SinkHealth>,
        now: Instant,
    }

    impl Run {
        fn new() -> Run {
            let run = Run {
                progress: Progress::default(),
                counters: Arc::default(),
                health: Arc::default(),
                now: Instant::now(),
            };
            run.progress.branches.get_or_init(|| vec![("out".to_owned(), run.counters.clone())]);
            run.progress.sinks.get_or_init(|| vec![("out".to_owned(), run.health.clone())]);
            run
        }

        /// Calls `step` once a second, and returns whether the pipeline is ready afterwards.
        fn is_ready_after(&mut self, seconds: u64, step: impl Fn(&BranchCounters)) -> bool {
            for _ in 0..seconds {
                step(&self.counters);
                self.now += Duration::from_secs(1);
                self.progress.observe_sinks(self.now);
            }
            self.progress.to_account_at(self.now).is_ready()
        }
    }

    #[test]
    fn a_sink_is_ready_while_it_is_idle_or_makes_progress() {
        let mut run = Run::new();
        assert!(run.is_ready_after(100, |_| {}));

        run.counters.spooled.add(5);
        assert!(run.is_ready_after(100, |counters| counters.delivered.add(1)));
        assert!(run.is_ready_after(29, |_| {}));
        assert!(!run.is_ready_after(2, |counters| counters.dropped.add(1)));
        assert!(run.is_ready_after(1, |counters| counters.delivered.add(1)));
    }

    #[test]
    fn a_request_may_take_its_time_to_fill() {
        let mut run = Run::new();
        run.health.set_linger(Duration::from_secs(300));
        run.counters.in_flight.add(1);

        assert!(run.is_ready_after(320, |_| {}));
        assert!(!run.is_ready_after(20, |_| {}));
    }

    #[test]
    fn a_sink_that_stores_nothing_is_unready_but_a_past_loss_is_only_reported() {
        let mut run = Run::new();
        let reject = |counters: &BranchCounters| counters.dead_lettered.add(1);
        assert!(run.is_ready_after(1, reject) && run.is_ready_after(400, |_| {}));

        assert!(run.is_ready_after(20, reject));
        assert!(!run.is_ready_after(20, reject));
        assert!(run.is_ready_after(400, |_| {}));

        assert!(!run.is_ready_after(40, reject));
        assert!(run.is_ready_after(1, |counters| counters.delivered.add(1)));
        assert_eq!(run.progress.to_account().losses[0].to_string(), "dead letters of sink out: 81");

        assert!(run.is_ready_after(5, reject) && run.is_ready_after(60, |_| {}));
    }

    #[test]
    fn a_failing_group_is_reported_while_the_others_keep_the_sink_ready() {
        let mut run = Run::new();
        run.health.record_group_failure(7, "tenant red: answered 429".to_owned());
        run.counters.spooled.add(1);

        assert!(run.is_ready_after(100, |counters| counters.delivered.add(1)));
        assert_eq!(run.progress.to_account_at(run.now).faults[0].impact, Impact::Partial);
        assert!(!run.is_ready_after(40, |_| {}));
        assert_eq!(run.progress.to_account_at(run.now).faults[0].reason, "tenant red: answered 429");
    }

    #[test]
    fn a_source_is_unready_until_it_shows_that_it_reads() {
        let run = Run::new();
        let source = run.progress.sources.add("in", "file");
        assert!(!run.progress.to_account().is_ready());

        source.record_start();
        assert!(run.progress.to_account().is_ready());

        source.set_failure(Some("no response".to_owned()));
        source.record_start();
        assert!(!run.progress.to_account().is_ready());
    }

    #[test]
    fn a_partial_fault_of_a_source_hides_no_whole_one() {
        let run = Run::new();
        let source = run.progress.sources.add("in", "docker");
        source.set_fault(Impact::Partial, Some("one log is unreadable".to_owned()));
        assert!(run.progress.to_account().is_ready());

        run.progress.sources.add_reader(&source).set_failure(Some("the engine hangs".to_owned()));
        assert!(!run.progress.to_account().is_ready());
    }

    #[test]
    fn a_suspected_gap_is_no_known_loss() {
        let run = Run::new();
        run.progress.read.record_gap(GapCause::Removal, "web");
        assert!(!run.progress.to_account().has_losses());

        run.progress.read.record_gap(GapCause::Rotation, "web");
        let account = run.progress.to_account();
        assert!(account.has_losses() && account.is_ready());
    }
}
