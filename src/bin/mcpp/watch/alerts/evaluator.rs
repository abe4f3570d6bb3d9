//! The state machine that turns observations into alerts and restarts. It has no clock and performs no I/O.
//!
//! * Rules about containers and mcpp are evaluated once per call, on the wall clock.
//! * Rules about logs are evaluated at every multiple of the evaluation interval, on the *log clock*, which follows the
//!   reading. A live run and a backtest therefore evaluate the same windows at the same times.
//! * While the log clock catches up, no alert starts to fire, so a problem that is over stays unreported.
//! * Missing data resolves nothing. That includes lost state: an alert that only the receivers remember is *recovered*,
//!   and fires until its rule finds it again or has had the time to.
//!
//! Every evaluation rewrites the saved state, about 3 kB for a template with five tools that are called once a minute. If
//! the data directory is full, the rules keep working, but after a kill events may count twice or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::alert::{Alert, Labels};
use super::config::AlertsConfig;
use super::defaults::{DefaultRule, GAP_DURATION, RuleFacts};
use super::deselected::Deselected;
use super::event_groups::EventGroups;
use super::handoff::Parcel;
use super::instances::{Instance, Instances, Round, Transition, Violation};
use super::known_metrics::{is_polled, uses_log_clock};
use super::notify::ReceiverFailure;
use super::promql::Query;
use super::rule::Rule;
use super::scale_query;
use super::series_store::{Retention, SeriesStore};
use super::settings::FailureAction;
use super::tool_series;
use super::user_rules::RuleInput;
use crate::watch::health::containers::EndedRun;
use crate::watch::health::forwarders::{ForwarderLosses, ForwarderPoll, UncoveredNodes};
use crate::watch::health::{EnginePoll, Facts, HealthSettings, HealthState, container_metrics};
use mcpp::base::event::{MINUTE, Nanos, SECOND, ServerId, is_container_id, nanos};
use mcpp::base::metrics::catalog::lookup;
use mcpp::base::metrics::{MetricValue, MetricsSnapshot, Series};
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::telemetry::account::Fault;
use mcpp::base::telemetry::read_counters::GapCause;
use mcpp::containers::group::{GroupStatus, ScaleTrigger, managed_groups};
use mcpp::containers::select::Selection;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::calls::counter::MAX_LIVE_ENTRIES;
use mcpp::mcp::calls::counts::{LogState, Pairs, labelled_server};
use mcpp::mcp::calls::log_counts::LogCounts;

/// How long a window waits for records that are still being joined or read.
pub const LATENESS: Nanos = 4 * SECOND;
/// Reading lags if it is further behind the wall clock.
const MAX_LAG: Nanos = MINUTE;
/// How long the log clock waits for a lagging log before it continues for the sake of the others.
const MAX_WAIT: Nanos = 2 * MINUTE;
/// Later events stay out of the PromQL counters, in which they would look like a burst.
const MAX_COUNTER_DELAY: Nanos = 5 * MINUTE;
/// A longer time between two evaluations is an absence.
const MAX_PAUSE: Nanos = 2 * MINUTE;
/// A longer absence is evaluated at wider intervals, so that it delays neither alerts nor a stop. A day has fewer steps of the
/// default length.
const MAX_REPLAYED_STEPS: i64 = 6_000;
/// The end of an absence, which is evaluated at every step.
const EXACT_REPLAY: Nanos = 10 * MINUTE;
/// After a start, the time that a sink gets to fail again before its alert resolves.
const SINK_WARM_UP: Nanos = MINUTE;
/// How long a resolved alert is repeated to the notifier, so that a kill does not lose its text.
const RESOLVED_RETENTION: Nanos = 5 * MINUTE;
/// Keys of problems. The other keys are rule names, which have no control characters.
const LIMIT_PROBLEM: &str = "\0limit";
const LATE_PROBLEM: &str = "\0late";
/// The key of the recovered alerts among those of the rules.
const RECOVERED: &str = "\0recovered";

/// The input of one evaluation.
#[derive(Debug, Default)]
pub struct Observations {
    /// The wall-clock time.
    pub now: Nanos,
    /// The latest poll of each container engine.
    pub engines: Vec<EnginePoll>,
    /// mcpp's internal metrics.
    pub internal: MetricsSnapshot,
    /// The receivers with undelivered alerts.
    pub receivers: Vec<ReceiverFailure>,
    /// The metrics of the pipeline's own stages.
    pub derived: Vec<Arc<MetricsSnapshot>>,
    /// Why the pipeline's data does not flow.
    pub faults: Vec<Fault>,
    /// Logs in which a gap was found since the last evaluation.
    pub gaps: Vec<(GapCause, String)>,
    /// The latest poll of the cluster's agents and aggregators.
    pub forwarders: ForwarderPoll,
}

/// A container to restart.
#[derive(Clone, Debug)]
pub struct Restart {
    /// Index in [`Observations::engines`].
    pub engine: usize,
    /// The container as it was polled.
    pub status: DeploymentStatus,
    /// The attempt and its reason.
    pub summary: String,
}

/// The output of one evaluation.
#[derive(Debug, Default)]
pub struct Decisions {
    /// Alerts that started to fire or resolved.
    pub transitions: Vec<Transition>,
    /// Containers to restart once the state is saved.
    pub restarts: Vec<Restart>,
    /// Whether each scale trigger in PromQL holds, by the index of its engine and the name of its group.
    pub scale_queries: BTreeMap<(usize, String), bool>,
}

/// The state that survives a restart of mcpp. Times are 0 before their first event.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct EvaluatorState {
    wall_clock: Nanos,
    log_clock: Nanos,
    /// Since when the wall-clock series and the log counts, respectively, have no holes.
    polled_since: Nanos,
    counted_since: Nanos,
    /// The time and the log of the latest gap of each cause.
    gaps: BTreeMap<GapCause, (Nanos, String)>,
    deselected: Deselected,
    forwarder_losses: ForwarderLosses,
    uncovered_nodes: UncoveredNodes,
    parcel_id: i64,
    /// Windows that the log clock has not reached.
    upcoming: LogCounts,
    #[serde(flatten, skip_deserializing)]
    health: HealthState,
    events: BTreeMap<u64, EventGroups>,
    store: SeriesStore,
    /// How far the clock was set back in total. The store's times include it, so they never decrease.
    store_offset: Nanos,
    /// By rule name.
    alerts: BTreeMap<String, Instances>,
    #[serde(with = "Pairs")]
    resolved: BTreeMap<Labels, Alert>,
}

impl Serialize for EvaluatorState {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        EvaluatorState::serialize(self, to)
    }
}

/// Reads the text twice, because `flatten` cannot read maps with numbers as keys.
impl<'de> Deserialize<'de> for EvaluatorState {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(from)?;
        let health = HealthState::deserialize(&*text).map_err(D::Error::custom)?;
        Ok(EvaluatorState { health, ..EvaluatorState::deserialize(&*text).map_err(D::Error::custom)? })
    }
}

/// The deployments and templates whose state is unknown.
#[derive(Debug, Default)]
struct Unobserved {
    names: BTreeSet<ServerId>,
    /// The number of container engines without a successful poll.
    engines: usize,
    every_engine: bool,
    /// Whether a poll has failed, as opposed to the first one not having finished.
    is_outage: bool,
}

impl Unobserved {
    /// Whether an alert with these labels may depend on an unobserved container.
    fn affects(&self, labels: &Labels) -> bool {
        let name = labels.get("deployment").or_else(|| labels.get("template"));
        name.map_or(self.engines > 0, |name| {
            candidates(name, labels).iter().any(|id| self.names.contains(id))
        })
    }
}

/// The servers that labels may name, because a rule may add its own label `namespace` or `engine`.
fn candidates(name: &str, labels: &Labels) -> [ServerId; 3] {
    let labelled = labelled_server(name, labels);
    [labelled.clone(), ServerId { namespace: String::new(), ..labelled }, name.into()]
}

/// The rules to evaluate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Wall,
    Log,
    /// The log rules, at a time that is too long ago to report.
    Replay,
}

/// Evaluates the rules of one configuration.
pub struct Evaluator {
    config: Arc<AlertsConfig>,
    defaults: Vec<DefaultRule>,
    settings: HealthSettings,
    host: Option<String>,
    state: EvaluatorState,
    started: Option<Nanos>,
    read_until: Option<Nanos>,
    lagging_since: Option<Nanos>,
    unobserved: Unobserved,
    /// The gaps of servers that may be deselected.
    doubtful_gaps: Vec<(GapCause, String)>,
    /// When an engine last began to answer. Earlier samples, which the log clock has yet to read, lack its containers.
    observed_since: Nanos,
    /// The latest time and the text of each problem.
    problems: BTreeMap<String, (Nanos, String)>,
    /// The scale triggers of the polled groups, by their text.
    scale_queries: BTreeMap<String, Query>,
}

/// How long each series is needed for these queries.
fn retention<'a>(queries: impl Iterator<Item = &'a Query>) -> Retention {
    let mut retention = Retention::new();
    queries.for_each(|query| query.extend_retention(&mut retention));
    // A rule on the log clock reads wall-clock series in the past.
    let margin = Duration::from_nanos((MAX_LAG + MAX_WAIT).unsigned_abs());
    retention.values_mut().for_each(|time| *time += margin);
    retention
}

/// The groups with a scale trigger in PromQL, each with the index of its engine and the trigger's text.
fn scaled_groups(seen: &Observations) -> impl Iterator<Item = (usize, &GroupStatus, &String)> {
    let statuses =
        seen.engines.iter().enumerate().flat_map(|(at, poll)| poll.statuses.iter().map(move |one| (at, one)));
    statuses.filter(|(_, one)| one.deployment.is_balancer()).filter_map(|(at, one)| {
        let group = one.group.as_deref()?;
        let ScaleTrigger::Query(text) = group.state.policy.as_ref()?.scale_trigger.as_ref()? else {
            return None;
        };
        Some((at, group, text))
    })
}

impl Evaluator {
    /// Continues from `state`, without the alerts of rules that were removed. `host` becomes a label.
    pub fn new(config: Arc<AlertsConfig>, mut state: EvaluatorState, host: Option<String>) -> Evaluator {
        state.store.set_retention(retention(config.rules.iter().filter_map(Rule::query)));
        let (mut names, mut defaults) = (config.rule_names(), config.default_rules());
        if config.defaults.get().is_none() && names.insert(DefaultRule::ReceiverFailing.name()) {
            defaults.push(DefaultRule::ReceiverFailing);
        }
        state.alerts.retain(|name, _| {
            name == RECOVERED
                || names.contains(name.as_str())
                || config.rules.iter().any(|rule| rule.key == *name)
        });
        let keys = config.rules.iter().filter_map(Rule::event_condition).map(|one| one.fingerprint);
        state.events = keys.map(|key| (key, state.events.remove(&key).unwrap_or_default())).into_map();
        let mut settings = config.health_settings();
        // Rules take the template and team of a removed deployment's series from its activity.
        settings.shown.removed = config.rules.iter().map(Rule::window).max().unwrap_or(0);
        Evaluator {
            defaults,
            settings,
            host: config.host.clone().or(host),
            config,
            state,
            started: None,
            read_until: None,
            lagging_since: None,
            unobserved: Unobserved::default(),
            doubtful_gaps: Vec::new(),
            observed_since: 0,
            problems: BTreeMap::new(),
            scale_queries: BTreeMap::new(),
        }
    }

    /// The state to save.
    pub fn state(&self) -> &EvaluatorState {
        &self.state
    }

    /// The id of the last parcel that the state includes.
    pub fn parcel_id(&self) -> i64 {
        self.state.parcel_id
    }

    /// The firing alerts, or else the pending ones.
    pub fn alerts(&self, firing: bool) -> impl Iterator<Item = &Alert> {
        let all = self.state.alerts.values().flat_map(Instances::iter);
        all.filter(move |instance| instance.is_firing == firing).map(|instance| &instance.alert)
    }

    /// See [`MonitorStatus::containers`](super::status::MonitorStatus::containers).
    pub fn containers(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, record) in self.state.health.containers.iter().filter(|(id, _)| is_container_id(id)) {
            all.entry(record.service.id.host.clone()).or_default().insert(id.clone());
        }
        all
    }

    /// See [`HealthState::ended_runs`].
    pub fn ended_runs(&self) -> BTreeMap<String, EndedRun> {
        self.state.health.ended_runs()
    }

    /// See [`HealthState::serving_containers`].
    pub fn serving_containers(&self, seen: &Observations) -> BTreeSet<String> {
        self.state.health.serving_containers(&seen.engines, self.state.log_clock.max(seen.now - MAX_LAG))
    }

    /// The firing and the recently resolved alerts.
    pub fn to_notify(&self) -> Vec<Alert> {
        self.alerts(true).chain(self.state.resolved.values()).cloned().collect()
    }

    /// Describes the rules that cannot be evaluated, and the limits that cost data.
    pub fn problems(&self) -> impl Iterator<Item = &String> {
        self.problems.values().map(|(_, text)| text)
    }

    /// Evaluates all rules, with the new log counts if there are any.
    pub fn step(&mut self, seen: &Observations, parcel: Option<Parcel>) -> Decisions {
        self.advance_wall_clock(seen.now);
        if let Some(parcel) = parcel {
            self.accept(parcel, seen.now);
        }
        let transitions = self.resolve_deselected(seen);
        self.record_gaps(seen);
        self.state.forwarder_losses.observe(&seen.forwarders, seen.now, GAP_DURATION);
        self.state.uncovered_nodes.observe(&seen.forwarders, &seen.engines, seen.now, GAP_DURATION);
        self.observe_containers(seen);
        let mut decisions =
            Decisions { transitions, restarts: self.decide_restarts(seen), ..Decisions::default() };
        self.load_scale_queries(seen);
        self.sample_gauges(seen);
        self.advance_log_clock(seen, &mut decisions.transitions);
        decisions.transitions.extend(self.evaluate(Pass::Wall, seen.now, seen));
        let holds = |(at, group, text): (usize, &GroupStatus, &String)| {
            Some((
                (at, group.name.clone()),
                self.scale_query_holds(group, self.scale_queries.get(text)?, seen.now)?,
            ))
        };
        decisions.scale_queries = scaled_groups(seen).filter_map(holds).into_map();
        decisions
    }

    /// Ends the alerts of the servers that the polls show to be deselected.
    fn resolve_deselected(&mut self, seen: &Observations) -> Vec<Transition> {
        let EvaluatorState { deselected, alerts, gaps, resolved, .. } = &mut self.state;
        let mut ended = Vec::new();
        if !deselected.observe(&seen.engines) {
            return ended;
        }

        gaps.retain(|_, (_, log)| !deselected.contains(log));
        for instances in alerts.values_mut() {
            instances.resolve_unless(
                |one| !one.is_firing || !deselected.covers(&one.alert.labels),
                seen.now,
                &mut ended,
            );
        }
        for Transition { alert, .. } in &mut ended {
            let text =
                format!("no longer monitored: {}", alert.annotation("summary").unwrap_or(alert.name()));
            alert.annotations.insert("resolved".to_owned(), text);
            resolved.insert(alert.labels.clone(), alert.clone());
        }
        ended
    }

    fn record_gaps(&mut self, seen: &Observations) {
        for (cause, log) in std::mem::take(&mut self.doubtful_gaps).into_iter().chain(seen.gaps.clone()) {
            if self.state.deselected.doubts(&log) {
                self.doubtful_gaps.push((cause, log));
            } else if !self.state.deselected.contains(&log) {
                self.state.gaps.insert(cause, (seen.now, log));
            }
        }
    }

    fn without_deselected(&self, mut found: Vec<Violation>) -> Vec<Violation> {
        found.retain(|violation| !self.state.deselected.covers(&violation.labels));
        found
    }

    /// Compiles the groups' triggers, and keeps their series. A poll may miss a group, so its series stay for a while.
    fn load_scale_queries(&mut self, seen: &Observations) {
        let texts: BTreeSet<&String> = scaled_groups(seen).map(|(.., text)| text).collect();
        if texts.iter().any(|text| !self.scale_queries.contains_key(*text)) {
            self.scale_queries = texts
                .into_iter()
                .filter_map(|text| Some((text.clone(), scale_query::compile(text).ok()?)))
                .into_map();
            let queries = self.config.rules.iter().filter_map(Rule::query).chain(self.scale_queries.values());
            self.state.store.set_retention(retention(queries));
        }
    }

    /// Whether a trigger has a result that is not about another template; `None` if it cannot be evaluated.
    fn scale_query_holds(&self, group: &GroupStatus, query: &Query, wall_clock: Nanos) -> Option<bool> {
        let on_log_clock = query.selectors().iter().any(|one| uses_log_clock(&one.metric));
        let now = if on_log_clock { self.state.log_clock } else { wall_clock };
        let (store, enrich) = (&self.state.store, &|labels: &Labels| self.enrich(labels));
        let input = RuleInput {
            now,
            store,
            store_time: now + self.state.store_offset,
            events: &self.state.events,
            enrich,
        };
        let is_own =
            |labels: Labels| labels.get("template").is_none_or(|template| *template == group.state.template);
        Some(input.samples(query).ok()?.iter().any(|sample| is_own(self.enrich(&sample.labels))))
    }

    /// The series that rules and scale triggers read.
    fn metrics(&self) -> impl Iterator<Item = &str> {
        let of_triggers =
            self.scale_queries.values().flat_map(Query::selectors).map(|one| one.metric.as_str());
        self.config.rules.iter().flat_map(Rule::metrics).chain(of_triggers)
    }

    /// Takes a recording for a backtest. Of the state at its end, only the evidence for causes holds at earlier times.
    pub(super) fn load_recording(&mut self, mut recording: LogCounts, end: Nanos) {
        for log in recording.states.values_mut() {
            *log = LogState { evidence: std::mem::take(&mut log.evidence), ..LogState::default() };
        }
        self.state.health.add_log_states(&mut recording, end);
        self.state.upcoming = recording;
    }

    /// The windows that the log clock has not reached.
    pub(super) fn upcoming(&mut self) -> &mut LogCounts {
        &mut self.state.upcoming
    }

    /// Moves the log clock to `time` and evaluates its rules, for a backtest.
    pub(super) fn step_recording(&mut self, time: Nanos) -> Vec<Transition> {
        self.close_windows(time);
        self.evaluate(Pass::Log, time, &Observations::default())
    }

    fn advance_wall_clock(&mut self, now: Nanos) {
        let elapsed = now - std::mem::replace(&mut self.state.wall_clock, now);
        if elapsed < 0 {
            self.state.rewind(-elapsed, nanos(self.config.step));
            (self.started, self.read_until, self.lagging_since) = (None, None, None);
        } else if elapsed > MAX_PAUSE {
            self.state.polled_since = now;
            self.drop_pending(false);
        }
        self.started.get_or_insert(now);
    }

    fn drop_pending(&mut self, on_log_clock: bool) {
        let own = self.config.rules.iter().map(|rule| (rule.key.as_str(), rule.uses_log_clock()));
        let all = own.chain(self.defaults.iter().map(|rule| (rule.name(), rule.uses_log_clock())));
        for (name, _) in all.filter(|(_, clock)| *clock == on_log_clock) {
            self.state.alerts.get_mut(name).into_iter().for_each(Instances::drop_pending);
        }
    }

    fn accept(&mut self, mut parcel: Parcel, now: Nanos) {
        (self.state.parcel_id, self.read_until) = (parcel.id, parcel.read_until);
        self.state.health.add_log_states(&mut parcel.counts, now);
        self.state.upcoming.merge(parcel.counts, MAX_LIVE_ENTRIES);
    }

    fn facts<'a>(&'a self, now: Nanos, seen: &'a Observations) -> Facts<'a> {
        Facts { now, settings: &self.settings, state: &self.state.health, engines: &seen.engines }
    }

    fn observe_containers(&mut self, seen: &Observations) {
        let failed: Vec<_> = seen.engines.iter().filter(|poll| !poll.has_succeeded()).collect();
        if failed.len() < self.unobserved.engines || seen.now < self.observed_since {
            self.observed_since = seen.now;
        }
        self.unobserved = Unobserved {
            names: self.state.health.observe(&seen.engines, seen.now, &self.settings),
            engines: failed.len(),
            every_engine: failed.len() == seen.engines.len(),
            is_outage: failed.iter().any(|poll| poll.error.is_some()),
        };
    }

    /// Updates the restart budgets, and returns the restarts that are due.
    fn decide_restarts(&mut self, seen: &Observations) -> Vec<Restart> {
        let Some(actions) = self.config.actions.filter(|all| all.on_failure == FailureAction::Restart) else {
            self.state.health.containers.values_mut().for_each(|record| record.budget = Default::default());
            return Vec::new();
        };
        let (mut budgets, mut restarts) = (Vec::new(), Vec::new());
        // A group's keeper replaces its containers.
        let all = self.facts(seen.now, seen).health().into_iter();
        for (one, health) in all.filter(|(one, _)| managed_groups([&one.status.deployment]).is_empty()) {
            let (mut budget, is_failing) = (one.record.budget, one.needs_restart());
            // A slow health check must not count as a recovery.
            let is_known = one.status.deployment.details.is_some() && (is_failing || !one.is_unconfirmed());
            let Some(polled_at) = one.poll.began.filter(|_| is_known) else { continue };
            if budget.update(is_failing, polled_at, seen.now, actions.restart_delay.0, actions.max_restarts) {
                let (name, reasons) = (one.record.id(), health.reasons().join("; "));
                restarts.push(Restart {
                    engine: seen.engines.iter().position(|poll| std::ptr::eq(poll, one.poll)).unwrap_or(0),
                    status: one.status.clone(),
                    summary: format!("{name}: {reasons} ({} of {})", budget.used, actions.max_restarts),
                });
            }
            budgets.push((one.status.deployment.id.clone(), budget));
        }
        for (id, budget) in budgets {
            self.state.health.containers.entry(id).and_modify(|record| record.budget = budget);
        }
        restarts
    }

    fn sample_gauges(&mut self, seen: &Observations) {
        if self.metrics().all(uses_log_clock) {
            return;
        }
        let mut all = tool_series::gauges(&self.state.health.activity);
        all.merge(seen.internal.clone());
        all.merge(container_metrics::snapshot(&self.facts(seen.now, seen).deployments()));
        if !seen.engines.is_empty() && seen.engines.iter().all(|poll| poll.began.is_some()) {
            let value = MetricValue::Number(f64::from(self.unobserved.engines == 0));
            let series = vec![Series { labels: Vec::new(), value, exemplar: None }];
            all.families.push(const { lookup("mcpp_engine_up") }.with_series(series));
        }
        let time = seen.now + self.state.store_offset;
        self.state.store.append(time, &all);
        // A backlog of old events would look like a burst.
        if self.read_until.is_some_and(|time| seen.now - time <= MAX_LAG) {
            // Of two families with one name, the store keeps the one that it gets last.
            let all = seen.derived.iter().rev().flat_map(|snapshot| &snapshot.families);
            let families =
                all.filter(|family| self.config.derived.contains(&*family.name)).cloned().collect();
            self.state.store.append_from_zero(time, &MetricsSnapshot { families });
        }
    }

    /// The time up to which windows can close; `None` while the clock waits for a lagging log.
    fn log_target(&mut self, now: Nanos) -> Option<Nanos> {
        if let Some(time) = self.read_until.filter(|time| now - time <= MAX_LAG) {
            self.lagging_since = None;
            return Some(time.min(now - LATENESS));
        }
        if now - *self.lagging_since.get_or_insert(now) < MAX_WAIT {
            return None;
        }
        self.state.counted_since = now;
        Some(now - MAX_LAG)
    }

    fn advance_log_clock(&mut self, seen: &Observations, out: &mut Vec<Transition>) {
        let Some(target) = self.log_target(seen.now) else { return };
        let step = nanos(self.config.step);
        let oldest = target - self.config.replay_horizon();
        if self.state.log_clock < oldest {
            self.drop_pending(true);
        }
        let first = self.state.log_clock.max(oldest).div_euclid(step) + 1;
        let last = target.div_euclid(step);
        let stride = (last - first) / MAX_REPLAYED_STEPS + 1;
        let is_due = |number: &i64| number % stride == 0 || (last - number) * step <= EXACT_REPLAY;
        for time in (first..=last).filter(is_due).map(|number| number * step) {
            self.close_windows(time);
            let pass = if target - time < step.max(MAX_LAG / 2) { Pass::Log } else { Pass::Replay };
            out.extend(self.evaluate(pass, time, seen));
        }
    }

    /// Moves the log clock to `time`, and applies the windows up to it. A late event counts in its own window.
    pub(super) fn close_windows(&mut self, time: Nanos) {
        let needs_counters = self.metrics().any(uses_log_clock);
        let state = &mut self.state;
        let late = std::mem::replace(&mut state.log_clock, time) - MAX_COUNTER_DELAY;
        if let Some((_, emitter)) = state.upcoming.traffic.first().filter(|(end, _)| *end <= late) {
            let text = format!(
                "records of '{}' arrive over 5 minutes after their own time, too late for most rules; \
                 check its time zone and output buffering",
                emitter.deployment
            );
            self.problems.entry(LATE_PROBLEM.to_owned()).or_insert((time, text)).0 = time;
        }
        let is_complete = state.health.add_windows(&mut state.upcoming, time, late);
        while let Some(((end, (rule, labels)), events)) = state.upcoming.matches.pop_until(time) {
            if let Some(groups) = state.events.get_mut(&rule) {
                groups.add(end, labels, events);
            }
        }
        for condition in self.config.rules.iter().filter_map(Rule::event_condition) {
            state.events.entry(condition.fingerprint).or_default().expire(time - condition.within);
        }
        state.health.advance(time, &self.settings);
        if needs_counters {
            state
                .store
                .append_from_zero(time + state.store_offset, &tool_series::counters(&state.health.activity));
        }
        if !is_complete || state.store.is_truncated() {
            let text = "too many deployments, tools or groups: rules miss some of them; monitor fewer \
                        deployments, or group by fields with fewer values";
            self.problems.insert(LIMIT_PROBLEM.to_owned(), (time, text.to_owned()));
        }
    }

    fn evaluate(&mut self, pass: Pass, time: Nanos, seen: &Observations) -> Vec<Transition> {
        let (mut alerts, mut out) = (std::mem::take(&mut self.state.alerts), Vec::new());
        self.evaluate_defaults(pass, time, seen, &mut alerts, &mut out);
        let config = self.config.clone();
        for rule in config.rules.iter().filter(|rule| rule.uses_log_clock() == (pass != Pass::Wall)) {
            let instances = alerts.entry(rule.key.clone()).or_default();
            if let Err(text) = self.evaluate_rule(rule, pass, time, instances, &mut out) {
                self.problems.insert(rule.key.clone(), (time, text));
            }
        }
        if let Some(mut recovered) = alerts.remove(RECOVERED).filter(|all| all.iter().next().is_some()) {
            alerts.values_mut().for_each(|instances| instances.take_over(&mut recovered, &mut out));
            recovered.resolve_unless(
                |one| pass != Pass::Wall || self.may_find_again(one, seen),
                time,
                &mut out,
            );
            alerts.insert(RECOVERED.to_owned(), recovered);
        }
        self.state.alerts = alerts;
        self.problems.retain(|_, (at, _)| time - *at < RESOLVED_RETENTION);
        let resolved = &mut self.state.resolved;
        resolved.retain(|_, alert| alert.ends_at > Some(time - RESOLVED_RETENTION) || pass == Pass::Replay);
        for Transition { alert, .. } in &out {
            match alert.ends_at {
                Some(_) => resolved.insert(alert.labels.clone(), alert.clone()),
                None => resolved.remove(&alert.labels),
            };
        }
        out
    }

    /// Whether a rule needs more time to tell if a recovered alert still holds.
    fn may_find_again(&self, instance: &Instance, seen: &Observations) -> bool {
        let (state, name) = (&self.state, instance.alert.name());
        // A rate needs two samples.
        let observed = |on_log_clock: bool| {
            let (now, since) = match on_log_clock {
                true => (state.log_clock, state.counted_since),
                false => (seen.now, state.polled_since),
            };
            now - since.max(self.observed_since).max(instance.active_since) - 2 * nanos(self.config.step)
        };
        let mut own = self.config.rules.iter().filter(|rule| rule.name == name);
        let mut defaults = self.defaults.iter().filter(|rule| rule.name() == name);
        let facts = self.facts(seen.now, seen);
        self.unobserved.engines > 0
            || own.any(|rule| observed(rule.uses_log_clock()) < rule.window() + nanos(rule.keep_firing_for))
            || defaults
                .any(|rule| rule.may_still_hold(&instance.alert, observed(rule.uses_log_clock()), &facts))
    }

    fn evaluate_defaults(
        &self,
        pass: Pass,
        time: Nanos,
        seen: &Observations,
        alerts: &mut BTreeMap<String, Instances>,
        out: &mut Vec<Transition>,
    ) {
        let health = self.facts(time, seen);
        let mut containers = if pass == Pass::Wall { health.health() } else { Vec::new() };
        let uninspected =
            Vec::from_iter(containers.extract_if(.., |(one, _)| one.status.deployment.details.is_none()));
        let facts = RuleFacts {
            health,
            rules: &self.defaults,
            containers: &containers,
            uninspected: &uninspected,
            faults: &seen.faults,
            receivers: &seen.receivers,
            gaps: &self.state.gaps,
            forwarders: &seen.forwarders,
            forwarder_losses: &self.state.forwarder_losses,
            is_lagging: self.lagging_since.is_some(),
        };
        let is_warming_up = self.started.is_some_and(|started| time - started < SINK_WARM_UP);
        for rule in self.defaults.iter().filter(|rule| rule.uses_log_clock() == (pass != Pass::Wall)) {
            let round = Round {
                rule: rule.name(),
                time,
                keep_firing_for: 0,
                may_fire: pass != Pass::Replay,
                may_resolve: self.is_window_full(pass, time, rule.window()),
                is_unknown: &|labels| match rule {
                    DefaultRule::Blind(_)
                        if labels.get("cause").is_some_and(|cause| cause == "forwarder") =>
                    {
                        self.unobserved.engines > 0
                            || match seen.forwarders {
                                ForwarderPoll::Disabled => false,
                                ForwarderPoll::Pending => true,
                                ForwarderPoll::Failed(_) => {
                                    labels.contains_key("node") || labels.contains_key("pod")
                                }
                                ForwarderPoll::Listed { .. } => labels
                                    .get("node")
                                    .is_some_and(|node| self.state.uncovered_nodes.is_idle(node, time)),
                            }
                    }
                    DefaultRule::Blind(_) => {
                        is_warming_up && (labels.contains_key("sink") || labels.contains_key("source"))
                    }
                    _ => self.is_unobserved(pass, labels),
                },
                enrich: &|labels| self.enrich(labels),
                resolution: &|instance| rule.resolution(instance, &facts),
            };
            alerts.entry(rule.name().to_owned()).or_default().update(
                self.without_deselected(rule.evaluate(&facts)),
                &round,
                out,
            );
        }
    }

    /// A rule that cannot be evaluated keeps its alerts.
    fn evaluate_rule(
        &mut self,
        rule: &Rule,
        pass: Pass,
        time: Nanos,
        instances: &mut Instances,
        out: &mut Vec<Transition>,
    ) -> Result<(), String> {
        let needs_polls = rule.metrics().any(is_polled);
        let since = self.state.polled_since.max(self.observed_since);
        if needs_polls && (self.unobserved.every_engine || time < since) {
            return Ok(());
        }
        let store_time = time + self.state.store_offset;
        let enrich = &|labels: &Labels| self.enrich(labels);
        let input =
            RuleInput { now: time, store: &self.state.store, store_time, events: &self.state.events, enrich };
        let failed = |error| format!("cannot evaluate rule {}: {error}", rule.name);
        if rule.is_recording {
            let samples = input.record(rule).map_err(failed)?;
            self.state.store.record(store_time, &rule.name, samples);
            return Ok(());
        }
        let found = input.evaluate(rule).map_err(failed)?;
        let has_polled_window = !needs_polls || self.is_window_full(Pass::Wall, time, rule.window());
        let is_absence_unproven =
            rule.tests_absence() && (!has_polled_window || needs_polls && self.unobserved.engines > 0);
        let round = Round {
            rule: &rule.name,
            time,
            keep_firing_for: nanos(rule.keep_firing_for),
            may_fire: pass != Pass::Replay && !is_absence_unproven,
            may_resolve: self.is_window_full(pass, time, rule.window()) && has_polled_window,
            is_unknown: &|labels| match needs_polls {
                true => self.unobserved.affects(labels),
                false => pass != Pass::Wall && self.is_unobserved(pass, labels),
            },
            enrich,
            resolution: &|_| None,
        };
        instances.update(self.without_deselected(found), &round, out);
        Ok(())
    }

    /// Logs do not wait for the first poll, but an unreachable engine withholds them.
    fn is_unobserved(&self, pass: Pass, labels: &Labels) -> bool {
        (pass == Pass::Wall || self.unobserved.is_outage) && self.unobserved.affects(labels)
    }

    fn is_window_full(&self, pass: Pass, time: Nanos, window: Nanos) -> bool {
        time - window >= if pass == Pass::Wall { self.state.polled_since } else { self.state.counted_since }
    }

    /// Adds the template and team of the deployment, and the host.
    fn enrich(&self, labels: &Labels) -> Labels {
        let series = labels.get("deployment").and_then(|name| {
            candidates(name, labels).iter().find_map(|id| self.state.health.activity.deployments.get(id))
        });
        let mut all = series.map(|series| series.service.to_labels()).unwrap_or_default();
        all.extend(self.host.clone().map(|host| ("host".to_owned(), host)));
        all.extend(labels.clone());
        all
    }
}

impl EvaluatorState {
    /// Applies the selections of a starting monitor; `None` if a source may have the lines of any server.
    pub fn select(&mut self, selections: Option<&[&Selection]>) {
        match selections {
            Some(selections) => self.deselected.select(selections, &self.health),
            None => self.deselected = Deselected::default(),
        }
    }

    /// Recovers those of the receivers' firing alerts that the state lacks, because it was damaged, deleted or not saved.
    pub fn recover(&mut self, announced: Vec<Alert>, now: Nanos) {
        let firing = self.alerts.values().flat_map(Instances::iter).filter(|one| one.is_firing);
        let firing: BTreeSet<Labels> = firing.map(|one| one.alert.labels.clone()).collect();
        for alert in announced.into_iter().filter(|alert| !firing.contains(&alert.labels)) {
            if self.resolved.get(&alert.labels).is_none_or(|ended| ended.ends_at < Some(alert.starts_at)) {
                self.alerts.entry(RECOVERED.to_owned()).or_default().insert_recovered(alert, now);
            }
        }
    }

    /// Follows a clock that was set back, so that timers and windows keep their remaining time.
    fn rewind(&mut self, by: Nanos, step: Nanos) {
        self.alerts.values_mut().for_each(|instances| instances.rewind(by));
        self.health.containers.values_mut().for_each(|record| record.budget.rewind(by));
        self.gaps.values_mut().for_each(|(time, _)| *time -= by);
        self.resolved.clear();
        self.store_offset += by;
        self.polled_since -= by;
        self.counted_since -= by;
        let by = by / step * step;
        self.log_clock -= by;
        self.upcoming.rewind(by);
        self.health.history.rewind(by);
        self.health.activity.rewind(by);
        self.events.values_mut().for_each(|groups| groups.rewind(by));
    }
}

#[cfg(test)]
mod tests;
