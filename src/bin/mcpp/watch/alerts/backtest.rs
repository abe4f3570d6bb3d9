//! Runs the rules over a recording, on the log's clock.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::config::AlertsConfig;
use super::evaluator::{Evaluator, EvaluatorState};
use super::instances::Transition;
use super::known_metrics::uses_log_clock;
use super::notify::{Notification, Simulation};
use super::rule::Rule;
use mcpp::base::event::{DAY, MINUTE, Nanos, nanos};
use mcpp::mcp::calls::log_counts::LogCounts;

/// A pause in the recording is skipped after this time, so that one wrong date does not cost years of evaluations.
const MAX_PAUSE: Nanos = 2 * DAY + MINUTE;
/// Time after the recording in which delayed messages are still sent.
const FINAL_WAIT: Nanos = 5 * MINUTE;

/// An entry of a backtest's timeline.
pub enum BacktestEntry {
    /// An alert fires or resolves.
    Transition(Transition),
    /// A message would be sent.
    Message(Box<Notification>),
}

/// The result of a backtest, apart from its timeline.
#[derive(Debug)]
pub struct BacktestSummary {
    /// The first and the last evaluation time.
    pub span: (Nanos, Nanos),
    /// The number of incidents and other alerts that fire at the end.
    pub still_firing: usize,
    /// Rules that need more than logs.
    pub skipped: Vec<String>,
    /// See [`Evaluator::problems`].
    pub problems: BTreeSet<String>,
}

/// Passes the timeline to `report`. Returns `None` if the recording has no events with a time.
pub fn run(
    mut config: AlertsConfig,
    recording: LogCounts,
    mut report: impl FnMut(BacktestEntry),
) -> Option<BacktestSummary> {
    let (span, step) = (recording.span()?, nanos(config.step));
    let needs_more = |rule: &mut Rule| !rule.uses_log_clock() || !rule.metrics().all(uses_log_clock);
    let mut skipped: Vec<String> = config.rules.extract_if(.., needs_more).map(|rule| rule.name).collect();
    skipped.dedup();
    let defaults = config.default_rules().into_iter().filter(|rule| !rule.uses_log_clock());
    skipped.extend(defaults.map(|rule| rule.name().to_owned()));

    let mut notifier = Simulation::new(&config.notify);
    let mut evaluator = Evaluator::new(Arc::new(config), EvaluatorState::default(), None);
    evaluator.load_recording(recording, span.1);
    let message = |notification| BacktestEntry::Message(Box::new(notification));
    let (mut time, mut last_event, mut problems) = (span.0 - step, span.0, BTreeSet::new());
    // Counters need a sample before their first increment.
    evaluator.close_windows(time);
    while let Some((next, _)) = evaluator.upcoming().span() {
        time = if time - last_event > MAX_PAUSE { (time + step).max(next - step) } else { time + step };
        if next <= time {
            last_event = time;
        }
        let transitions = evaluator.step_recording(time).into_iter().map(BacktestEntry::Transition);
        let mut earlier = notifier.step(time, &evaluator.to_notify(), &[]);
        let current: Vec<_> = earlier.extract_if(.., |sent| sent.at >= time).map(message).collect();
        earlier.into_iter().map(message).chain(transitions).chain(current).for_each(&mut report);
        problems.extend(evaluator.problems().cloned());
    }
    notifier.step(time + FINAL_WAIT, &evaluator.to_notify(), &[]).into_iter().map(message).for_each(report);
    let mut firing = Vec::from_iter(evaluator.alerts(true));
    super::alert::fold_incidents(&mut firing, |alert| alert);
    Some(BacktestSummary { span, still_firing: firing.len(), skipped, problems })
}
