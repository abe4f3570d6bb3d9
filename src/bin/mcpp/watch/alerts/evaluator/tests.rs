//! Incidents on a simulated clock.

use std::path::Path;

use super::*;
use crate::watch::alerts::config::AlertsReader;
use crate::watch::health::testing::{event, running};
use mcpp::base::config::Diags;
use mcpp::base::event::{DAY, Field, Presence, Schema};
use mcpp::base::telemetry::account::{Component, Impact};
use mcpp::containers::deployment::{ContainerState, Details, HealthCheck};
use mcpp::containers::probe::{FailedAddress, ProbeError};
use mcpp::containers::recent_events::RecentEvents;
use mcpp::containers::resource_usage::Usage;
use mcpp::mcp::calls::counts::{
    DurationSummary as _, Emitter, ErrorLine, Occurrences, Service, ToolCounts, Traffic, add_cause,
};
use mcpp::mcp::calls::periods::window_end;
use mcpp::mcp::client::McpError;

mod forwarders;
mod histories;
mod unserved;

const STEP: Nanos = 15 * SECOND;
const START: Nanos = 20_000 * DAY + LATENESS;
const DOCUMENTED: &str = include_str!("../../../../../../fixtures/alerts/alerts.yaml");
const QUOTA: &str = "alerts: [{ name: quota, logs: level >= ERROR, more_than: 3, within: 5m }]";

/// A host with one container, of the template `github`.
struct Host {
    evaluator: Evaluator,
    seen: Observations,
    counts: LogCounts,
    lag: Nanos,
    transitions: Vec<Transition>,
    restarts: Vec<Nanos>,
    scale_queries: Vec<bool>,
}

impl Host {
    fn new(text: &str) -> Host {
        let (mut diags, mut schema) = (Diags::default(), Schema::default());
        schema.set_known(Field::LEVEL, Presence::Maybe, "parse");
        let (files, secrets) = (&mut Default::default(), &mut Default::default());
        let mut reader = AlertsReader { files, secrets, diags: &mut diags, variables: &|_| None };
        let document = reader.parse("alerts.yaml", Path::new(""), text).unwrap();
        let config = reader.build(vec![document], &schema);
        assert_eq!(diags.findings, []);
        let poll =
            EnginePoll { statuses: vec![running("web", "github:1.8", START)], ..EnginePoll::default() };
        let mut host = Host {
            evaluator: Evaluator::new(Arc::new(config), EvaluatorState::default(), None),
            seen: Observations { now: START, engines: vec![poll], ..Observations::default() },
            counts: LogCounts::default(),
            lag: 0,
            transitions: Vec::new(),
            restarts: Vec::new(),
            scale_queries: Vec::new(),
        };
        host.wait(1);
        host
    }

    fn container(&mut self) -> &mut DeploymentStatus {
        &mut self.seen.engines[0].statuses[0]
    }

    fn exit(&mut self, is_seen: bool, is_requested: bool) {
        let status = self.container();
        (status.deployment.state, status.deployment.exit_code) = (ContainerState::Exited, Some(137));
        (status.events.ended, status.events.stop_requested) = (is_seen, is_requested);
    }

    fn details(&mut self) -> &mut Details {
        self.container().deployment.details.as_mut().unwrap()
    }

    fn events(&mut self, actions: &str) {
        let now = self.seen.now;
        actions.split(' ').for_each(|action| event(self.container(), now, action));
    }

    fn emitter(&mut self) -> Emitter {
        Emitter {
            deployment: self.container().deployment.name.as_str().into(),
            service: Service::new("", "github", ""),
        }
    }

    fn log(&mut self, tool: &str, counts: ToolCounts) {
        let key = (self.emitter(), tool.to_owned());
        self.counts.tools.add(window_end(self.seen.now, STEP), key, counts);
    }

    fn calls(&mut self, calls: u64, failures: u64) {
        let first_failure = (failures > 0).then_some(self.seen.now);
        self.log("search", ToolCounts { calls, failures, first_failure, ..ToolCounts::default() });
    }

    fn matches(&mut self, age: Nanos, count: u64) {
        let key = (self.evaluator.config.rules[0].event_condition().unwrap().fingerprint, Labels::new());
        let events = Occurrences { count, ..Occurrences::default() };
        self.counts.matches.add(window_end(self.seen.now - age, STEP), key, events);
    }

    fn step(&mut self) {
        self.seen.now += STEP;
        let now = self.seen.now;
        self.seen.engines[0].began = Some(now);
        self.seen.engines[0].statuses.iter_mut().for_each(|status| status.at = now);
        let parcel =
            Parcel { id: now, counts: std::mem::take(&mut self.counts), read_until: Some(now - self.lag) };
        let decisions = self.evaluator.step(&self.seen, Some(parcel));
        self.transitions.extend(decisions.transitions);
        self.scale_queries = decisions.scale_queries.into_values().collect();
        self.restarts.extend(decisions.restarts.iter().map(|_| now));
    }

    /// Evaluates for some minutes, and returns the rules that fire afterwards.
    fn run(&mut self, minutes: i64, mut before_step: impl FnMut(&mut Host)) -> String {
        for _ in 0..minutes * MINUTE / STEP {
            before_step(self);
            self.step();
        }
        self.evaluator.alerts(true).map(Alert::name).collect::<Vec<_>>().join(" ")
    }

    fn wait(&mut self, minutes: i64) -> String {
        self.run(minutes, |_| {})
    }

    /// Stops mcpp for some minutes, and starts it from its saved state.
    fn absence(&mut self, minutes: i64, mut each_step: impl FnMut(&mut Host)) {
        let state = serde_json::from_str(&serde_json::to_string(self.evaluator.state()).unwrap()).unwrap();
        self.evaluator = Evaluator::new(self.evaluator.config.clone(), state, None);
        for _ in 0..minutes * MINUTE / STEP {
            each_step(self);
            self.seen.now += STEP;
        }
    }

    fn last(&self, annotation: &str) -> &str {
        &self.transitions.last().unwrap().alert.annotations[annotation]
    }
}

#[test]
fn tool_failing_needs_five_failures_and_over_a_fifth_of_the_valid_calls() {
    let cases = [
        (4, 0, 4, ""),
        (25, 0, 5, ""),
        (9, 9, 0, ""),
        (24, 0, 5, "5 of 24"),
        (99, 90, 5, "5 of 9"),
        (0, 0, 5, "5 times"),
    ];
    for (calls, rejected, failures, share) in cases {
        let mut host = Host::new("{}");
        host.log("search", ToolCounts { calls, rejected, failures, ..ToolCounts::default() });
        assert_eq!(host.wait(1).is_empty(), share.is_empty(), "{calls} {rejected} {failures}");
        assert!(share.is_empty() || host.last("summary").contains(share));
        assert!(calls > 0 || host.last("description").contains("failures but not calls"));
    }
}

#[test]
fn only_a_narrower_selection_ends_the_alerts_of_a_missing_server() {
    let select = |host: &mut Host, projects: &str| {
        let projects = projects.split(' ').map(str::to_owned).collect();
        host.absence(0, |_| {});
        host.evaluator.state.select(Some(&[&Selection { projects, ..Selection::default() }]));
    };

    for (projects, stays) in [("old", true), ("new old", true), ("new", false)] {
        let mut host = Host::new("{}");
        select(&mut host, "old");
        assert_eq!(host.run(1, |host| host.calls(9, 9)), "tool_failing");

        let server = host.seen.engines[0].statuses.remove(0);
        select(&mut host, projects);
        host.seen.gaps = vec![(GapCause::Removal, "web".into())];
        assert_eq!(host.wait(1), if stays { "mcpp_blind tool_failing" } else { "" }, "{projects}");
        assert!(stays || host.last("resolved").starts_with("no longer monitored: github"));

        host.seen.engines[0].statuses.push(server);
        select(&mut host, "old");
        assert!(host.run(1, |host| host.calls(9, 9)).contains("tool_failing"));
    }
}

#[test]
fn an_incident_names_the_redeployment_and_ends_with_its_totals() {
    let mut host = Host::new("{}");
    *host.container() = running("web-2", "github:1.9", host.seen.now);
    host.log("list", ToolCounts { calls: 1, ..ToolCounts::default() });
    assert_eq!(host.run(32, |host| host.calls(2, 2)), "tool_failing");
    assert!(host.last("before").ends_with(", 1.8 → 1.9. Other tools work."), "{}", host.last("before"));
    assert_eq!(host.run(15, |host| host.calls(2, 0)), "");
    assert_eq!(host.last("resolved"), "github: search works again. Failed for 31 min, 256 calls.");
}

#[test]
fn harmless_errors_and_finished_incidents_during_an_absence_fire_nothing() {
    let mut host = Host::new(&DOCUMENTED.replace("for: 5m", "for: 0s"));
    host.run(10, |host| host.calls(10, 1));
    host.absence(10, |host| host.calls(10, 1));
    host.run(10, |host| host.calls(10, 1));
    host.absence(60, |host| host.calls(10, 10));
    host.absence(16, |host| host.calls(10, 0));
    host.wait(10);
    assert_eq!(host.transitions, []);
    host.absence(60, |host| host.calls(10, 10));
    assert_eq!(host.wait(1), "high_error_rate tool_failing");
}

#[test]
fn restoring_the_state_before_every_step_changes_no_transition() {
    let [steady, killed] = [false, true].map(|kills| {
        let mut host = Host::new(DOCUMENTED);
        for (failures, check) in [(4, HealthCheck::Unhealthy), (0, HealthCheck::Healthy)] {
            host.container().deployment.health = Some(check);
            host.run(16, |host| {
                host.calls(4, failures);
                kills.then(|| host.absence(0, |_| {}));
            });
        }
        host.transitions
    });
    assert_eq!(steady.len(), 8);
    assert_eq!(steady, killed);
}

#[test]
fn late_events_count_in_their_own_window() {
    let mut host = Host::new(QUOTA);
    host.matches(0, 3);
    host.matches(6 * MINUTE, 100);
    assert_eq!(host.wait(1), "");
    host.matches(3 * MINUTE, 1);
    assert_eq!(host.wait(1), "quota");
    assert_eq!(host.last("summary"), "quota, 4 events in 5 min");
    assert_eq!(host.wait(2), "");
}

#[test]
fn a_long_absence_at_a_short_interval_counts_every_event() {
    let rule = "{ name: quota, logs: level >= ERROR, within: 1d, annotations: { n: '{{ $value }}' } }";
    let mut host = Host::new(&format!("evaluation_interval: 1s\nalerts: [{rule}]"));
    host.absence(20 * 60, |host| host.matches(0, 1));
    assert_eq!(host.wait(1), "quota");
    assert_eq!(host.evaluator.alerts(true).next().unwrap().annotations["n"], "4800");
}

#[test]
fn keep_firing_for_bridges_a_pause() {
    let mut host = Host::new(&QUOTA.replace("within: 5m", "within: 1m, keep_firing_for: 3m"));
    for _ in 0..3 {
        host.matches(0, 4);
        assert_eq!(host.wait(4), "quota");
    }
    assert_eq!((host.wait(1).as_str(), host.transitions.len()), ("", 2));
}

#[test]
fn a_lagging_log_delays_other_alerts_briefly_and_resolves_none() {
    let mut host = Host::new(QUOTA);
    host.lag = DAY;
    host.matches(0, 4);
    assert_eq!([host.wait(1), host.wait(2), host.wait(13)], ["", "quota", "mcpp_blind quota"]);
    host.lag = 0;
    assert_eq!([host.wait(4), host.wait(2)], ["quota", ""]);
}

#[test]
fn a_clock_that_is_set_back_keeps_windows_and_timers() {
    let mut host = Host::new(DOCUMENTED);
    host.exit(true, false);
    assert_eq!(host.run(1, |host| host.calls(40, 40)), "tool_failing");
    host.seen.now -= 60 * MINUTE + 7 * SECOND;
    assert_eq!(host.run(2, |host| host.calls(4, 4)), "down tool_failing");
    assert_eq!(host.run(3, |host| host.calls(4, 4)), "deployment_down down high_error_rate tool_failing");
    assert_eq!((host.wait(16).as_str(), host.transitions.len()), ("deployment_down down", 6));
}

#[test]
fn a_gauge_rule_waits_for_a_full_window_after_an_absence() {
    let mut host =
        Host::new("alerts: [{ name: busy, condition: 'max_over_time(mcp_deployment_cpu_percent[5m]) > 9' }]");
    host.container().usage = Some(Usage { cpu_percent: Some(50.0), ..Usage::default() });
    assert_eq!(host.wait(1), "busy");
    host.absence(10, |_| {});
    host.container().usage = Some(Usage { cpu_percent: Some(1.0), ..Usage::default() });
    assert_eq!([host.wait(5), host.wait(1)], ["busy", ""]);
}

#[test]
fn only_a_witnessed_crash_is_restarted_even_after_the_engine_forgets_it() {
    let cases = [
        (true, false, 3, "restarts_exhausted"),
        (true, true, 0, "health_critical"),
        (false, false, 0, "down"),
    ];
    for (is_seen, is_requested, restarts, rule) in cases {
        let mut host = Host::new("actions: { on_failure: restart }\ndefaults: { down: { for: 5m } }");
        host.exit(is_seen, is_requested);
        host.wait(1);
        host.container().events = Default::default();
        assert_eq!(host.run(20, |host| host.absence(0, |_| {})), rule);
        assert_eq!((host.restarts.len(), host.transitions.len()), (restarts, 1));
        assert!(host.restarts.windows(3).all(|at| at[2] - at[1] > at[1] - at[0]));
    }
}

#[test]
fn ten_healthy_minutes_renew_the_restarts() {
    let mut host = Host::new("actions: { on_failure: restart, max_restarts: 1 }");
    for (healthy_minutes, restarts) in [(0, 1), (9, 1), (10, 2)] {
        host.container().deployment.health = None;
        assert_eq!(host.wait(healthy_minutes), "");
        host.container().deployment.health = Some(HealthCheck::Unhealthy);
        assert_eq!((host.wait(2).ends_with("restarts_exhausted"), host.restarts.len()), (true, restarts));
    }
}

#[test]
fn a_server_that_was_never_reachable_alerts_after_its_start_period_and_is_not_restarted() {
    let mut host =
        Host::new("actions: { on_failure: restart }\ndefaults: { not_answering: { start_period: 3m } }");
    host.container().unresponsive_since = Some(START);
    assert_eq!([host.wait(1), host.wait(5)], ["", "not_answering"]);
    assert!(host.restarts.is_empty());
}

#[test]
fn an_unreachable_engine_is_one_alert_and_resolves_none() {
    let mut host = Host::new("{}");
    host.calls(5, 5);
    host.exit(true, false);
    assert_eq!([host.wait(2), host.wait(1)], ["tool_failing", "down tool_failing"]);
    host.seen.engines[0] = EnginePoll { error: Some("refused".into()), ..EnginePoll::default() };
    assert_eq!([host.wait(2), host.wait(20)], ["down tool_failing", "down mcpp_blind tool_failing"]);
    host.seen.engines[0] = EnginePoll::default();
    assert_eq!(host.wait(1), "");
}

#[test]
fn slower_compares_with_the_previous_container() {
    for (usual, current, calls, rule) in
        [(400, 1_500, 20, "slower"), (400, 1_500, 19, ""), (900, 1_500, 20, ""), (100, 900, 20, "")]
    {
        let mut host = Host::new("{}");
        for (name, millis, calls) in [("old", usual, 100), ("new", current, calls)] {
            host.absence(3 * 24 * 60, |_| {});
            *host.container() = running(name, "github:2", host.seen.now);
            let mut counts: ToolCounts = ToolCounts { calls, ..ToolCounts::default() };
            (0..calls).for_each(|_| counts.durations.add(millis * 1_000_000));
            host.log("search", counts);
            host.wait(1);
        }
        assert_eq!(host.wait(1), rule, "{usual} {current} {calls}");
    }
}

#[test]
fn silent_fires_in_an_hour_that_had_calls_the_day_before() {
    for (calls, rule) in [(20, "silent"), (19, "")] {
        let mut host = Host::new("{}");
        host.calls(calls, 0);
        host.absence(23 * 60, |_| {});
        host.calls(1, 0);
        assert_eq!([host.wait(59), host.wait(10), host.wait(90)], ["", rule, rule]);
        host.calls(1, 0);
        assert_eq!(host.wait(1), "");
    }
}

#[test]
fn coverage_is_lost_only_with_traffic_beyond_probes() {
    for (requests, rule) in [(1, "coverage_lost"), (0, "")] {
        let mut host = Host::new("{}");
        host.run(1, |host| host.calls(1, 0));
        *host.container() = running("web-2", "github:1.9", host.seen.now);
        host.container().deployment.health = Some(HealthCheck::Healthy);
        let traffic = |host: &mut Host| {
            let emitter = host.emitter();
            host.counts.traffic.add(
                host.seen.now,
                emitter,
                Traffic { records: 5, requests, ..Traffic::default() },
            );
        };
        assert_eq!([host.run(29, traffic), host.run(2, traffic)], ["", rule]);
        assert_eq!(host.run(1, |host| host.calls(1, 0)), "");
    }
}

#[test]
fn a_filling_disk_warns_then_pages_without_resolving_the_warning() {
    let mut host = Host::new("{}");
    for (used, firing) in [(85.0, 0), (86.0, 1), (95.0, 2), (84.5, 1), (80.0, 0)] {
        host.seen.engines[0].disks.insert("/var".into(), used);
        assert_eq!(host.wait(1).matches("log_disk").count(), firing, "{used}");
        assert_eq!(host.evaluator.alerts(true).any(Alert::is_critical), firing == 2);
    }
}

fn fault(component: Component, reason: &str) -> Fault {
    Fault { component, impact: Impact::Whole, lasted: std::time::Duration::ZERO, reason: reason.to_owned() }
}

#[test]
fn a_failing_source_makes_mcpp_blind() {
    let mut host = Host::new("{}");
    host.seen.faults.push(fault(Component::Source { name: "agents".into(), kind: "kafka" }, "no response"));
    assert_eq!([host.wait(2), host.wait(1)], ["", "mcpp_blind"]);
    assert_eq!(host.last("summary"), "mcpp: source agents cannot read, so rules miss its events");
}

#[test]
fn a_failing_sink_and_a_gap_make_mcpp_blind() {
    let mut host = Host::new("{}");
    host.seen.faults.push(fault(Component::Sink("loki".into()), "answered 503"));
    assert_eq!([host.wait(15), host.wait(1)], ["", "mcpp_blind"]);
    host.absence(0, |_| {});
    assert_eq!(host.last("description"), "answered 503");
    host.seen.faults.clear();
    assert_eq!([host.wait(1), host.wait(1)], ["mcpp_blind", ""]);
    for (cause, pages) in [
        (GapCause::Rotation, true),
        (GapCause::Removal, false),
        (GapCause::Retention, true),
        (GapCause::SuspectedRotation, false),
    ] {
        assert_eq!(host.run(1, |host| host.seen.gaps = vec![(cause, "web".into())]), "mcpp_blind");
        assert!(host.last("summary").contains("the log of web"));
        host.absence(0, |_| {});
        assert_eq!(host.evaluator.alerts(true).any(Alert::is_critical), pages);
        assert_eq!(host.run(15, |host| host.seen.gaps.clear()), "");
    }
}

#[test]
fn the_history_of_a_removed_template_expires() {
    let mut host = Host::new("{}");
    host.run(1, |host| host.calls(1, 1));
    host.seen.engines[0].statuses.clear();
    for (days, is_kept) in [(6, true), (2, false)] {
        host.absence(days * 24 * 60, |_| {});
        host.wait(1);
        assert_eq!(serde_json::to_string(host.evaluator.state()).unwrap().contains("github"), is_kept);
    }
}

#[test]
fn a_long_blocking_call_neither_pages_nor_restarts() {
    let mut host = Host::new("actions: { on_failure: restart }");
    let tried = vec![FailedAddress { url: Default::default(), error: McpError::Timeout }];
    host.container().probe = Some(Err(ProbeError::AllFailed(tried)));
    for unresponsive in [true, false, true] {
        host.container().unresponsive_since = unresponsive.then_some(START);
        assert_eq!((host.wait(1).as_str(), host.restarts.len()), ("", 0));
    }
    assert_eq!((host.wait(1).as_str(), host.restarts.len()), ("not_answering", 1));
}

#[test]
fn an_old_stop_that_the_restart_policy_proves_does_not_page() {
    for (omits_stops, error, rule) in
        [(false, None, ""), (false, Some("port in use"), "down"), (true, None, "down")]
    {
        let mut host = Host::new("{}");
        host.seen.engines[0].omits_stops = omits_stops;
        host.exit(false, false);
        host.container().deployment.should_run = true;
        host.container().deployment.details.as_mut().unwrap().error = error.map(Into::into);
        assert_eq!(host.wait(3), rule);
    }
}

#[test]
fn old_output_on_stderr_is_not_the_cause_of_an_exit() {
    for (has_level, age, is_cause) in [(false, 30, false), (false, 1, true), (true, 30, true)] {
        let mut host = Host::new("{}");
        let line = ErrorLine::new(has_level, host.seen.now - age * SECOND, "text".into());
        host.counts.states.entry("web".into()).or_default().error_lines.push(line);
        host.exit(true, false);
        host.container().events.exits = vec![host.seen.now];
        assert_eq!(host.wait(3), "down");
        assert_eq!(host.transitions[0].alert.annotation("description").is_some(), is_cause);
    }
}

#[test]
fn a_server_that_stops_serving_without_a_request_pages() {
    let cases = [
        ("{}", "die:0", "down"),
        ("{}", "kill:15 die:0 stop", ""),
        ("{}", "oom die:137 start", "out_of_memory"),
        ("{}", "kill:15 die:0 start kill:15 die:0 start kill:15 die:0 start", ""),
        ("{}", "unhealthy", "health_critical"),
        ("actions: { on_failure: ignore }", "unhealthy", ""),
        ("defaults: { down: false }", "unhealthy", ""),
        ("defaults: { crash_loop: false }", "oom die:137 start", "out_of_memory"),
        ("defaults: { out_of_memory: false }", "oom die:137 start", ""),
        ("{}", "paused", ""),
        ("deployments: [github]", "paused", "down"),
    ];
    for (settings, events, rule) in cases {
        let mut host = Host::new(settings);
        host.run(1, |host| host.calls(1, 0));
        match events {
            "unhealthy" => host.container().deployment.health = Some(HealthCheck::Unhealthy),
            "paused" => host.container().deployment.state = ContainerState::Paused,
            _ => host.events(events),
        }
        assert_eq!(host.wait(3), rule, "{settings} {events}");
        assert_eq!(host.transitions.len(), usize::from(!rule.is_empty()), "{settings} {events}");
    }
}

#[test]
fn a_stop_by_an_engine_that_shuts_down_is_no_request() {
    for (minutes_before, rule) in [(0, "down"), (1, "")] {
        let mut host = Host::new("{}");
        host.details().publishes_ports = true;
        host.events("kill:15 die:0 stop");
        host.step();
        host.wait(minutes_before);
        let failed = EnginePoll { error: Some("refused".into()), ..EnginePoll::default() };
        let poll = std::mem::replace(&mut host.seen.engines[0], failed);
        host.step();
        host.seen.engines[0] = poll;
        host.container().events = Default::default();
        assert_eq!(host.wait(3), rule);
    }
}

#[test]
fn a_crashed_server_that_the_engine_removes_is_down_until_it_has_a_successor() {
    for (events, is_stdio, rule) in
        [("die:1", false, "down"), ("die:1", true, ""), ("kill:9 die:137", false, "")]
    {
        let mut host = Host::new("{}");
        (host.details().auto_remove, host.details().open_stdin) = (true, is_stdio);
        host.wait(1);
        host.events(events);
        let removed = host.seen.engines[0].statuses.remove(0);
        host.seen.engines[0].removed.insert("web".into(), removed.events);
        host.wait(1);
        host.seen.engines[0].removed.clear();
        assert_eq!(host.run(30, |host| host.absence(0, |_| {})), rule);
        assert!(rule.is_empty() || host.last("summary").ends_with("ended with exit code 1 and was removed"));
        host.seen.engines[0].statuses.push(running("web-2", "github:1.8", host.seen.now));
        assert_eq!(host.wait(1), "");
    }
}

#[test]
fn an_alert_that_ends_during_a_removal_says_so() {
    let mut host = Host::new("deployments: [web]\nactions: { on_failure: restart, max_restarts: 0 }");
    host.events("die:1");
    assert_eq!(host.wait(1), "restarts_exhausted");
    host.container().deployment.state = ContainerState::Removing;
    host.wait(1);
    let texts = host.transitions.iter().filter_map(|one| one.alert.annotation("resolved"));
    let texts: Vec<_> = texts.collect();
    assert!(texts.iter().any(|text| text.starts_with("web: was removed after")), "{texts:?}");
}

#[test]
fn giving_up_restarts_does_not_mute_a_later_problem() {
    let mut host = Host::new("deployments: [web]\nactions: { on_failure: restart, max_restarts: 0 }");
    host.events("die:1");
    assert_eq!(host.wait(1), "restarts_exhausted");
    host.events("start");
    assert_eq!(host.wait(1), "");
    host.container().deployment.state = ContainerState::Paused;
    assert_eq!(host.wait(3), "down");
    host.events("start");
    host.container().deployment.health = Some(HealthCheck::Unhealthy);
    host.wait(1);
    host.events("die:3");
    assert!(host.wait(3).starts_with("down"));
}

#[test]
fn a_named_server_that_is_removed_or_cannot_start_pages_without_actions() {
    for (settings, rule) in [("deployments: [web]", "health_critical"), ("deployments: [github]", "")] {
        let mut host = Host::new(settings);
        host.seen.engines[0].statuses.clear();
        assert_eq!(host.wait(3), rule);
    }
    let mut host = Host::new("{}");
    *host.container() = running("new", "github:2", host.seen.now);
    (host.container().deployment.state, host.details().error) =
        (ContainerState::Created, Some("no such file".into()));
    assert_eq!(host.wait(3), "down");
}

#[test]
fn a_tool_that_fails_during_an_upgrade_keeps_its_alert() {
    let mut host = Host::new("{}");
    assert_eq!(host.run(20, |host| host.calls(4, 4)), "tool_failing");
    let mut saved = serde_json::to_value(host.evaluator.state()).unwrap();
    let tool = saved["history"]["services"][0][1]["tools"]["search"].as_object_mut().unwrap();
    for added_later in ["earliest", "total_accepted", "outage", "streak", "tracked_until"] {
        tool.remove(added_later).unwrap();
    }
    saved["series"]["deployments"]["web"]["recent"] =
        serde_json::json!({ host.seen.now.to_string(): [9, 3] });
    let state: EvaluatorState = serde_json::from_str(&saved.to_string()).unwrap();
    assert_eq!(state.health.activity.deployments[&"web".into()].calls_after(0).errors(), Some(3));
    host.evaluator = Evaluator::new(host.evaluator.config.clone(), state, None);
    assert_eq!((host.wait(1).as_str(), host.transitions.len()), ("tool_failing", 1));
    assert_eq!(host.run(2, |host| host.calls(4, 0)), "");
}

#[test]
fn a_crash_loop_that_began_during_an_absence_dates_from_its_first_crash() {
    let mut host = Host::new("{}");
    let first = host.seen.now;
    host.absence(40, |host| {
        if (host.seen.now - first) % MINUTE == 0 {
            host.events("die:1 start");
        }
    });
    host.events("die:1 start");
    host.step();

    let alert = host.evaluator.alerts(true).next().unwrap();
    assert_eq!((alert.name(), alert.starts_at), ("crash_loop", first));
}

#[test]
fn a_server_that_crashes_at_uneven_intervals_pages_once() {
    let mut host = Host::new("{}");
    for minutes in [0, 1, 0, 3, 0, 0, 5, 1, 0, 2] {
        host.wait(minutes);
        host.events("die:1 start");
        host.step();
    }
    assert_eq!((host.wait(1).as_str(), host.transitions.len()), ("crash_loop", 1));
    assert_eq!(host.wait(10), "");
    let soon = host.seen.now + 10 * SECOND;
    ["die:1", "start"].repeat(3).into_iter().for_each(|action| event(host.container(), soon, action));
    assert_eq!((host.wait(1).as_str(), host.transitions.len()), ("", 4));
}

#[test]
fn template_and_team_join_all_series_without_a_burst_or_a_new_identity() {
    let mut host = Host::new(
        "{ defaults: false, alerts: [
          { name: big, condition: mcp_deployment_memory_bytes > 1 },
          { name: burst, condition: 'increase(mcp_tool_calls_total[2m]) > 50 or resets(mcp_tool_calls_total[2m]) > 0' },
          { name: ratio, condition: 'sum by (deployment) (mcp_tool_calls_total) / mcp_deployment_memory_bytes' },
          { name: team, condition: 'sum by (team) (mcp_deployment_memory_bytes{template=\"github\", team=\"red\"})' }] }",
    );
    host.container().usage = Some(Usage { memory: Some(2), ..Usage::default() });
    host.calls(100, 0);
    assert_eq!(host.wait(5), "big ratio");
    // The key that the released versions have saved.
    let saved = serde_json::to_value(&host.evaluator.state.alerts["big"]).unwrap();
    assert_eq!(saved[0][0], serde_json::json!({ "deployment": "web" }));
    host.transitions.clear();
    host.container().deployment.labels.push(("team".into(), "red".into()));
    assert_eq!(host.wait(1), "big ratio team");
    assert!(matches!(&host.transitions[..], [one] if one.alert.label("team") == Some("red")));
}

#[test]
fn a_rule_with_its_own_namespace_label_keeps_the_team_of_its_deployment() {
    let mut host = Host::new(
        "alerts: [{ name: big, condition: mcp_deployment_memory_bytes > 1, labels: { namespace: prod } }]",
    );
    host.container().deployment.labels.push(("team".into(), "red".into()));
    host.container().usage = Some(Usage { memory: Some(2), ..Usage::default() });
    assert_eq!(host.wait(1), "big");
    let alert = &host.transitions[0].alert;
    assert_eq!((alert.label("namespace"), alert.label("team")), (Some("prod"), Some("red")));
}

#[test]
fn a_rule_on_both_clocks_keeps_firing_while_the_first_poll_is_missing() {
    let mut host = Host::new(
        "alerts: [{ name: mix, condition: 'sum by (deployment) (mcp_tool_calls_total) / mcp_deployment_memory_bytes' }]",
    );
    host.container().usage = Some(Usage { memory: Some(2), ..Usage::default() });
    host.calls(1, 0);
    assert_eq!(host.wait(1), "mix");
    host.absence(0, |_| {});
    let unpolled = Observations {
        now: host.seen.now + SECOND,
        engines: vec![EnginePoll::default()],
        ..Observations::default()
    };
    host.evaluator.step(&unpolled, None);
    assert_eq!((host.wait(1).as_str(), host.transitions.len()), ("mix", 1));
}

#[test]
fn dropping_the_deployment_drops_the_labels_that_describe_it() {
    let mut host = Host::new(
        "alerts: [
          { name: all, condition: 'sum without (deployment) (mcp_deployment_memory_bytes) / sum(mcp_deployment_memory_bytes)' },
          { name: share, condition: 'mcp_deployment_memory_bytes / ignoring (deployment) group_left sum(mcp_deployment_memory_bytes)' },
          { name: tool, condition: 'sum without (deployment) (mcp_tool_calls_total)' }]",
    );
    host.container().usage = Some(Usage { memory: Some(2), ..Usage::default() });
    host.container().deployment.labels.push(("team".into(), "red".into()));
    host.calls(1, 0);
    assert_eq!(host.wait(1), "all share tool");
    let tool = host.evaluator.alerts(true).last().unwrap();
    assert_eq!((tool.label("template"), tool.label("team")), (Some("github"), None));
}

#[test]
fn invented_tool_names_keep_the_totals_and_hide_no_outage() {
    let mut host = Host::new("{}");
    for step in 0..3 {
        for name in 0..30_000 {
            host.log(&format!("a{step}_{name}"), ToolCounts { calls: 1, ..ToolCounts::default() });
        }
        host.calls(5, if step == 0 { 0 } else { 5 });
        host.step();
        assert!(host.evaluator.state.upcoming.tools.keys().count() <= MAX_LIVE_ENTRIES);
    }
    assert_eq!(host.wait(1), "tool_failing");
    assert!(host.last("summary").contains("search fails"));
    assert!(host.evaluator.problems().any(|text| text.starts_with("too many")));
    let totals = &host.evaluator.state.health.activity.deployments[&"web".into()].totals;
    assert_eq!((totals.values().map(|tool| tool.calls).sum::<u64>(), totals.len()), (90_015, 10_001));
    host.evaluator.close_windows(host.seen.now + 16 * MINUTE);
    assert!(serde_json::to_vec(host.evaluator.state()).unwrap().len() < 5_000, "idle names make room");
}

#[test]
fn many_busy_tools_get_coarse_windows_with_one_cause() {
    let mut host = Host::new("defaults: false");
    for step in 0..12 {
        for name in 0..2_000 {
            let mut counts = ToolCounts { calls: 10, failures: 1, ..ToolCounts::default() };
            add_cause(
                &mut counts.causes,
                format!("cause {step}"),
                Occurrences { count: 1, ..Occurrences::default() },
            );
            host.log(&name.to_string(), counts);
        }
        host.step();
    }
    host.step();
    let tools = &host.evaluator.state.health.history.services.values().next().unwrap().tools;
    let windows = || tools.values().flat_map(|tool| tool.windows.values());
    assert_eq!(windows().map(|counts| counts.calls).sum::<u64>(), 240_000);
    assert!(windows().map(|counts| 1 + 3 * counts.causes.len()).sum::<usize>() < 50_000);
}

#[test]
fn removed_containers_leave_the_state_and_a_quiet_one_stays() {
    let mut host = Host::new("{}");
    host.calls(1, 0);
    for name in (0..500).map(|number| format!("job-{number}")) {
        let emitter = Emitter { deployment: name.as_str().into(), ..host.emitter() };
        let counts = ToolCounts { calls: 1, ..ToolCounts::default() };
        host.counts.tools.add(window_end(host.seen.now, STEP), (emitter, "search".into()), counts);
        let events = RecentEvents { name: Some(name.clone()), ended: true, ..RecentEvents::default() };
        host.seen.engines[0].removed.insert(name, events);
    }
    host.wait(9);
    assert_eq!(host.evaluator.state.health.activity.deployments.len(), 501);
    host.wait(2);
    assert_eq!(host.evaluator.state.health.activity.deployments[&"web".into()].totals["search"].calls, 1);
    let saved = serde_json::to_string(host.evaluator.state()).unwrap();
    assert!(saved.len() < 3_500, "{saved}");
}

impl Host {
    /// Restarts mcpp without its state and without the engine's events, but with the receivers' state.
    fn lose_state(&mut self) -> Vec<Alert> {
        let (announced, mut state) =
            (Vec::from_iter(self.evaluator.alerts(true).cloned()), EvaluatorState::default());
        state.recover(announced.clone(), self.seen.now);
        self.evaluator = Evaluator::new(self.evaluator.config.clone(), state, None);
        self.seen.engines[0].statuses.iter_mut().for_each(|status| status.events = Default::default());
        self.seen.engines[0].removed.clear();
        self.transitions.clear();
        announced
    }
}

#[test]
fn lost_state_neither_resolves_nor_repeats_an_alert_that_still_holds() {
    let fail = |host: &mut Host| {
        host.calls(1, 1);
        host.matches(0, 1);
    };
    let mut host = Host::new(QUOTA);
    assert_eq!(host.run(5, fail), "quota tool_failing");
    let announced = host.lose_state();
    host.step();
    host.absence(0, |_| {});
    assert_eq!(host.run(30, fail), "quota tool_failing");
    assert_eq!(host.transitions, []);
    assert!(
        host.evaluator.alerts(true).map(|one| one.starts_at).eq(announced.iter().map(|one| one.starts_at))
    );

    host.lose_state();
    assert_eq!(
        [5, 1, 9, 1].map(|minutes| host.wait(minutes)),
        ["quota tool_failing", "tool_failing", "tool_failing", ""]
    );
    assert_eq!(host.transitions.iter().filter(|one| one.alert.ends_at.is_some()).count(), 2);
}

#[test]
fn after_lost_state_a_server_is_down_until_it_runs() {
    for is_removed in [false, true] {
        let mut host = Host::new("{}");
        host.details().auto_remove = is_removed;
        host.wait(1);
        host.events("die:1");
        if is_removed {
            let removed = host.seen.engines[0].statuses.remove(0);
            host.seen.engines[0].removed.insert("web".into(), removed.events);
        }
        assert_eq!(host.wait(30), "down");
        host.lose_state();
        assert_eq!((host.wait(60).as_str(), host.transitions.len()), ("down", 0));
        host.seen.engines[0].statuses = vec![running("web", "github:1.8", host.seen.now)];
        assert_eq!(host.wait(1), "");
    }
}

#[test]
fn a_group_scales_by_promql_and_reports_missing_replicas() {
    use mcpp::base::event::partition::BALANCER;
    use mcpp::containers::group::{GROUP, GroupState, Policy};
    let (mut host, query) = (Host::new("{}"), "sum by (template) (rate(mcp_tool_calls_total[1m])) > 1");
    let policy = Policy { scale_trigger: Some(ScaleTrigger::Query(query.into())), ..Policy::fixed(1) };
    let join = |template: &str, host: &mut Host| {
        let state = GroupState {
            template: template.into(),
            instances: 1,
            policy: Some(policy.clone()),
            ..GroupState::default()
        };
        host.container().group = Some(Arc::new(GroupStatus { state, ..GroupStatus::default() }));
    };
    host.container().deployment.labels.extend([(GROUP.into(), "g".into()), (BALANCER.into(), "true".into())]);
    for (template, calls, holds) in [("github", 5, false), ("github", 30, true), ("other", 30, false)] {
        join(template, &mut host);
        assert_eq!(host.run(2, |host| host.calls(calls, 0)), "replicas_missing");
        assert_eq!(host.scale_queries, [holds], "{template} {calls}");
    }
}

#[test]
fn slower_lasts_while_calls_are_slow_even_if_they_are_few() {
    let mut host = Host::new("evaluation_interval: 15s");
    let timed = |calls: u64, millis: Nanos| {
        move |host: &mut Host| {
            let mut counts: ToolCounts = ToolCounts { calls, ..ToolCounts::default() };
            (0..calls).for_each(|_| counts.durations.add(millis * 1_000_000));
            host.log("search", counts);
        }
    };
    host.run(1, timed(10, 100));
    host.wait(15);
    assert_eq!(host.run(60, timed(2, 5_000)), "slower");
    for _ in 0..2 * 24 * 6 {
        timed(1, 5_000)(&mut host);
        host.wait(10);
    }
    assert_eq!((host.wait(1), host.transitions.len()), ("slower".into(), 1));
    assert_eq!(host.run(15, timed(2, 100)), "");
}

#[test]
fn a_server_that_ended_with_its_engine_before_the_first_poll_is_down() {
    for (age, expected) in [(MINUTE, "down"), (DAY, "")] {
        let mut host = Host::new("{}");
        *host.container() = running("other", "github:1.8", START - 2 * DAY);
        host.exit(false, false);
        host.details().finished = Some(host.seen.now - age);
        assert_eq!(host.wait(3), expected);
    }
}

#[test]
fn namesakes_on_two_engines_have_their_own_alerts() {
    let mut host = Host::new("alerts: [{ name: status, condition: mcp_deployment_status < 1 }]");
    let mut twin = running("web", "github:1.8", START);
    twin.deployment.id = "twin".into();
    let (engine, name) = ("tcp://web-2".to_owned(), "web-2".to_owned());
    let poll =
        EnginePoll { engine, host: name, began: Some(START), statuses: vec![twin], ..EnginePoll::default() };
    host.seen.engines.push(poll);
    let deployment = host.seen.engines[1].id_of(&host.seen.engines[1].statuses[0].deployment);
    let key =
        (Emitter { service: Service::new(deployment.clone(), "github", ""), deployment }, "search".into());
    host.counts.tools.add(host.seen.now, key, ToolCounts { calls: 9, failures: 9, ..ToolCounts::default() });
    host.calls(900, 0);
    assert_eq!(host.wait(1), "status tool_failing");
    assert!(host.evaluator.alerts(true).all(|alert| alert.label("engine") == Some("web-2")));
    assert!(
        host.evaluator
            .alerts(true)
            .any(|one| one.summary().starts_with("github@web-2: search fails, 9 of 9"))
    );
}

#[test]
fn a_container_that_its_engine_does_not_answer_for_is_reported() {
    let mut host = Host::new("{}");
    host.container().deployment.details = None;
    assert_eq!([host.wait(1), host.wait(2)], ["", "mcpp_blind"]);
    assert!(host.last("summary").contains("does not answer for web"));
}
