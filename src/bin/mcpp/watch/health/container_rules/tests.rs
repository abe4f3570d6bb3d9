use crate::watch::health::testing::{NOW, event, running};
use crate::watch::health::{EnginePoll, Facts, HealthSettings, HealthState};
use mcpp::base::event::{DAY, MINUTE, Nanos, SECOND};
use mcpp::containers::deployment::{ContainerState, Details, HealthCheck, StdioSign};
use mcpp::containers::liveness::ProbeFault;
use mcpp::containers::probe::{FailedAddress, Probe, ProbeError};
use mcpp::containers::resource_usage::UsageSample;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::answer_check::Violation;
use mcpp::mcp::calls::counter::ActivityCounter;
use mcpp::mcp::calls::counts::{Emitter, ErrorLine, Service, ToolCounts};
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::mcp::client::McpError;
use mcpp::pipeline::stages::Scan as _;
use mcpp::pipeline::stages::extract::Extract;

/// Builds a container that was created a day ago from events such as `90 kill:15`, where 90 is the age in seconds.
fn container(events: &str) -> DeploymentStatus {
    let mut status = running("web", "github:1", NOW - DAY);
    status.at = NOW;
    for (age, action) in events.split(", ").filter_map(|text| text.split_once(' ')) {
        event(&mut status, NOW - age.parse::<Nanos>().unwrap() * SECOND, action);
    }
    status
}

fn details(status: &mut DeploymentStatus) -> &mut Details {
    status.deployment.details.as_mut().unwrap()
}

/// The words of status and the dashboard, and the reasons.
fn judge(poll: EnginePoll, counts: LogCounts) -> String {
    let (mut state, settings, engines) = (HealthState::default(), HealthSettings::default(), [poll]);
    state.add_counts(counts, NOW);
    state.update(&engines, NOW, &settings);
    let (_, health) =
        Facts { now: NOW, settings: &settings, state: &state, engines: &engines }.health().remove(0);
    let label = health.0.first().map_or("ok", |worst| worst.severity.label());
    format!("{} {label} {}", health.level().as_str(), health.reasons().join("; ")).trim_end().to_owned()
}

fn judged(status: DeploymentStatus) -> String {
    judge(EnginePoll { statuses: vec![status], ..EnginePoll::default() }, LogCounts::default())
}

#[test]
fn the_state_determines_the_level() {
    for (state, expected) in [
        ("running", "healthy ok"),
        ("dead", "critical DOWN dead: the engine can neither start nor remove it"),
        ("paused", "unknown stop paused"),
        ("created", "unknown stop never started"),
        ("restarting", "warning WARN is restarting"),
        ("quantum", "unknown stop the container engine reports 'quantum'"),
        ("", "unknown stop the container engine reports no state"),
    ] {
        let mut status = container("");
        status.deployment.state = ContainerState::parse(state);
        assert_eq!(judged(status), expected);
    }
}

#[test]
fn a_health_check_counts_while_the_container_runs_and_hides_lesser_reasons() {
    for (events, check, expected) in [
        ("", "healthy", "warning WARN uses 99 % of its CPU limit"),
        ("", "odd", "warning WARN uses 99 % of its CPU limit"),
        ("", "starting", "warning WARN its health check is still starting; uses 99 % of its CPU limit"),
        ("", "unhealthy", "critical DOWN its health check fails: password=**************"),
        ("9 die:0", "unhealthy", "unknown stop finished without an error"),
    ] {
        let mut status = container(events);
        status.deployment.health = HealthCheck::parse(check);
        details(&mut status).checks = vec!["ok".into(), "\n password=hunter2hunter2 \n".into()];
        status.samples = vec![UsageSample { time: NOW, cpu: Some(99.0), memory: None }];
        assert_eq!(judged(status), expected);
    }
}

#[test]
fn a_health_checks_traceback_is_quoted_by_its_exception() {
    let traceback = "Traceback (most recent call last):\n  File \"x\", line 1\nOSError: refused\n";
    for output in [traceback.to_owned(), format!("{traceback}\nDuring handling:\n\n{}...", &traceback[..45])]
    {
        let mut status = container("");
        status.deployment.health = Some(HealthCheck::Unhealthy);
        details(&mut status).checks = vec![output];
        assert_eq!(judged(status), "critical DOWN its health check fails: OSError: refused");
    }
}

#[test]
fn an_exit_is_judged_by_its_events_restart_policy_and_ports() {
    for (events, setup, expected) in [
        ("9 die:0", "", "unknown stop finished without an error"),
        ("9 die:0", "port", "critical DOWN ended with exit code 0, and no stop request is known"),
        ("9 die:0", "port forgotten", "critical DOWN ended with exit code 0, and no stop request is known"),
        ("30 kill, 9 die:1", "podman", "critical DOWN ended with exit code 1"),
        ("9 kill, 9 die:137", "podman", "critical stop stopped by request"),
        ("9 kill:15, 9 die:0, 9 stop", "unstartable", "critical DOWN could not be started: no mount"),
        ("9 die:0", "port podman", "unknown stop finished without an error"),
        ("9 kill:1, 9 die:129", "always", "critical DOWN ended with exit code 129 (SIGHUP)"),
        ("9 die:139", "", "critical DOWN ended with exit code 139 (SIGSEGV)"),
        ("9 oom, 9 die:137", "", "critical DOWN ran out of memory and ended with exit code 137 (SIGKILL)"),
        (
            "9 die:0",
            "always podman forgotten",
            "critical DOWN ended with exit code 0, but its restart policy expects it to run",
        ),
        ("9 die:143", "always forgotten", "critical stop stopped by request"),
        (
            "9 die:0",
            "port forgotten busy",
            "unknown stop ended with exit code 0; the engine has forgotten whether by request",
        ),
        (
            "9 die:137",
            "forgotten busy",
            "critical stop ended with exit code 137 (SIGKILL); the engine has forgotten whether by request",
        ),
        ("9 die:1", "always forgotten busy", "critical stop stopped by request"),
        ("9 oom, 9 die:0", "", "critical DOWN ran out of memory and ended with exit code 0"),
        ("90 oom, 9 die:0", "", "unknown stop finished without an error"),
        ("9 die:1", "forgotten busy", "critical DOWN ended with exit code 1"),
        (
            "9 oom, 9 die:137",
            "forgotten busy",
            "critical DOWN ran out of memory and ended with exit code 137 (SIGKILL)",
        ),
        ("9 die:137", "busy", "critical DOWN ended with exit code 137 (SIGKILL)"),
        ("9 kill:15, 9 die:0, 9 stop", "always", "critical stop stopped by request"),
        ("9 kill:9, 9 die:137", "", "critical stop stopped by request"),
        ("9 die:0, 9 stop", "port", "unknown stop stopped by request"),
        ("9 kill:1, 9 die:2", "", "critical DOWN ended with exit code 2"),
        ("30 die:0, 30 stop, 20 start, 9 die:2", "", "critical DOWN ended with exit code 2"),
    ] {
        let mut status = container(events);
        status.deployment.should_run = setup.contains("always");
        details(&mut status).publishes_ports = setup.contains("port");
        details(&mut status).error = setup.contains("unstartable").then(|| "no mount".into());
        if setup.contains("forgotten") {
            status.events = Default::default();
        }
        status.events.forgotten_before = setup.contains("busy").then_some(NOW - SECOND);
        let poll = EnginePoll {
            statuses: vec![status],
            omits_stops: setup.contains("podman"),
            ..EnginePoll::default()
        };
        assert_eq!(judge(poll, LogCounts::default()), expected, "{events} {setup}");
    }
}

#[test]
fn only_crashes_make_a_loop_and_only_until_the_server_serves_again() {
    let restarts = |actions: &[&str], ages: &[i64]| {
        let events = ages.iter().flat_map(|age| actions.iter().map(move |action| format!("{age} {action}")));
        judged(container(&events.collect::<Vec<_>>().join(", ")))
    };
    let (crash, by_hand) = (&["die:1", "start"][..], &["kill:15", "die:143", "stop", "start", "restart"][..]);
    let (looping, over) = ("critical DOWN crash loop, restarted 3 times", "warning WARN restarted 3 times");
    for (actions, ages, expected) in [
        (crash, &[2_400, 1_800, 1_200][..], "healthy ok"),
        (crash, &[60], "warning WARN restarted in the last 10 minutes"),
        (crash, &[1_200, 5, 4], "warning WARN restarted 2 times"),
        (crash, &[11, 10, 9], looping),
        (crash, &[12, 11, 10], over),
        (crash, &[400, 280, 160], looping),
        (by_hand, &[3, 2, 1], over),
        (
            &["oom", "die:137", "start"],
            &[5],
            "warning WARN restarted in the last 10 minutes; ran out of memory",
        ),
    ] {
        let found = restarts(actions, ages);
        assert!(found.starts_with(expected), "{actions:?} {ages:?}: {found}");
    }
}

#[test]
fn the_restart_count_stands_in_for_expired_events() {
    for (created, events, expected) in [
        (
            5 * MINUTE,
            "3 die:1, 2 start",
            "critical DOWN crash loop, restarted 7 times in the last 10 minutes",
        ),
        (
            DAY,
            "3 die:1, 2 start",
            "warning WARN restarted 7 times, at least 1 of them in the last 10 minutes",
        ),
        (DAY, "61 die:1, 1 start", "critical DOWN crash loop, restarted 7 times"),
        (DAY, "", "healthy ok"),
        (DAY, "31 start, 30 die:1", "critical DOWN crash loop, restarted 7 times"),
    ] {
        let mut status = container(events);
        (status.events, status.deployment.created) = (Default::default(), Some(NOW - created));
        details(&mut status).restarts = Some(7);
        if status.deployment.state == ContainerState::Exited {
            status.deployment.state = ContainerState::Restarting;
        }
        assert_eq!(judged(status), expected);
    }
}

#[test]
fn a_crash_loop_is_one_however_many_of_its_events_are_forgotten() {
    // Docker pauses for a minute after short runs, and hardly at all after longer ones.
    for (run, pause) in [(1, 60), (2, 13), (30, 0), (120, 0)] {
        let starts = Vec::from_iter((0..41).rev().map(|earlier| 1 + earlier * (run + pause)));
        let events = Vec::from_iter(
            starts.iter().flat_map(|age| [format!("{} die:1", age + pause), format!("{age} start")]),
        );

        for forgotten in 0..=events.len() {
            let mut status = container(&events.join(", "));
            status.events = container(&events[forgotten..].join(", ")).events;
            details(&mut status).restarts = Some(41);

            let found = judge_with_errors(status, starts.iter().map(|age| age + pause));
            assert!(found.starts_with("critical DOWN crash loop"), "{run} s, {forgotten} forgotten: {found}");
        }
    }
}

#[test]
fn an_error_that_the_server_survives_counts_no_crashes() {
    for ages in [&[90, 60, 30, 10][..], &[90, 80, 70, 60, 50, 40, 30]] {
        let mut status = container("30 die:1, 30 start");
        details(&mut status).restarts = Some(4);
        let found = judge_with_errors(status, ages.iter().copied());
        assert!(found.starts_with("warning WARN restarted 4 times, at least 1"), "{found}");
    }
}

#[test]
fn a_count_of_several_deployments_says_so() {
    for (names, is_shared) in [(&["web"][..], false), (&["web", "other"], true)] {
        let mut counts = LogCounts::default();
        for name in names {
            let emitter = Emitter { deployment: (*name).into(), service: Service::new("", "github", "") };
            let own = ToolCounts {
                calls: 7,
                failures: 7,
                first_failure: Some(NOW - SECOND),
                ..ToolCounts::default()
            };
            counts.tools.add(NOW, (emitter, "pay".to_owned()), own);
        }

        let statuses = names.iter().map(|name| running(name, "github:1", NOW - DAY)).collect();
        let found = judge(EnginePoll { statuses, ..EnginePoll::default() }, counts);
        assert_eq!(
            [found.contains("14 of 14"), found.contains("(2 deployments together)")],
            [is_shared; 2],
            "{found}"
        );
    }
}

#[test]
fn failures_before_a_containers_start_are_its_own_unless_it_has_a_predecessor() {
    for has_predecessor in [false, true] {
        let (mut counts, failed_at) = (LogCounts::default(), NOW - MINUTE);
        let emitter = Emitter { deployment: "web".into(), service: Service::new("", "github", "") };
        let own =
            ToolCounts { calls: 7, failures: 7, first_failure: Some(failed_at), ..ToolCounts::default() };
        counts.tools.add(failed_at, (emitter, "pay".to_owned()), own);

        let mut poll =
            EnginePoll { statuses: vec![running("web", "github:1", NOW - SECOND)], ..EnginePoll::default() };
        if has_predecessor {
            poll.removed.entry("old".into()).or_default().name = Some("web".into());
        }
        let found = judge(poll, counts);
        assert_eq!(found.contains("7 of 7"), !has_predecessor, "{found}");
    }
}

fn judge_with_errors(status: DeploymentStatus, ages: impl Iterator<Item = i64>) -> String {
    let line = |age| ErrorLine::new(true, NOW - age * SECOND, "no token".into());
    let mut counts = LogCounts::default();
    counts.states.entry("web".into()).or_default().error_lines = ages.map(line).collect();
    judge(EnginePoll { statuses: vec![status], ..EnginePoll::default() }, counts)
}

#[test]
fn last_words_about_the_heap_limit_count_like_a_kill_by_the_kernel() {
    let restarted = "warning WARN restarted in the last 10 minutes";
    for (age, text, is_out_of_memory) in [
        (61, "Reached heap limit Allocation failed - JavaScript heap out of memory", true),
        (60, "java.lang.OutOfMemoryError: Java heap space", true),
        (60, "MemoryError", true),
        (60, "fatal error: runtime: out of memory", true),
        (60, "redis is out of memory", false),
        (200, "MemoryError", false),
    ] {
        let line = ErrorLine::new(true, NOW - age * SECOND, text.into());
        let mut counts = LogCounts::default();
        counts.states.entry("web".into()).or_default().error_lines = vec![line];
        let poll = EnginePoll { statuses: vec![container("60 die:1, 59 start")], ..EnginePoll::default() };

        let more = if is_out_of_memory { "; ran out of memory" } else { "" };
        assert_eq!(judge(poll, counts), format!("{restarted}{more}"), "{text}");
    }
}

#[test]
fn only_a_server_that_names_stdio_is_down_after_a_short_run() {
    let finished = "unknown stop finished without an error";
    for (events, sign, expected) in [
        (
            "9 start, 8 die:0",
            StdioSign::Stated,
            "critical DOWN ended at once with exit code 0, without serving a client",
        ),
        ("9 start, 8 die:0", StdioSign::Plausible, finished),
        ("90 start, 8 die:0", StdioSign::Stated, finished),
    ] {
        let mut status = container(events);
        details(&mut status).stdio_sign = sign;
        assert_eq!(judged(status), expected);
    }
}

#[test]
fn only_sustained_usage_counts() {
    for (samples, expected) in [
        (&[(60.0, 80.0)][..], "healthy ok"),
        (&[(61.0, 80.0)], "warning WARN uses 61 % of its CPU limit"),
        (&[(10.0, 10.0), (99.0, 99.0)], "healthy ok"),
        (&[(1.0, 81.0)], "warning WARN uses 81 % of its memory limit"),
    ] {
        let mut status = container("");
        let sample = |&(cpu, memory)| UsageSample { time: NOW, cpu: Some(cpu), memory: Some(memory) };
        status.samples = samples.iter().map(sample).collect();
        assert_eq!(judged(status), expected);
    }
}

#[test]
fn failing_calls_cause_a_warning_only_where_they_occur() {
    for (deployment, [calls, failures, rejected], others, expected) in [
        ("web", [10, 1, 0], 0, "healthy ok"),
        ("web", [30, 0, 12], 0, "warning WARN 12 of 30 tool calls failed in the last 5 minutes"),
        ("web", [0, 0, 12], 12, "warning WARN 12 tool calls failed in the last 5 minutes"),
        ("web", [8, 8, 0], 200, "warning WARN push fails, 8 of 8 since "),
        ("web", [0, 5, 0], 0, "warning WARN push fails, 5 times since "),
        ("replica", [8, 8, 0], 0, "healthy ok"),
    ] {
        let (mut counts, service) = (LogCounts::default(), Service::new("", "github", ""));
        let key =
            |tool: &str| (Emitter { deployment: deployment.into(), service: service.clone() }, tool.into());
        counts.tools.add(NOW, key("push"), ToolCounts { calls, failures, rejected, ..Default::default() });
        counts.tools.add(NOW, key("list"), ToolCounts { calls: others, ..Default::default() });
        let found = judge(EnginePoll { statuses: vec![container("")], ..EnginePoll::default() }, counts);
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn a_view_learns_a_forgotten_crash_from_a_monitor() {
    let settings = &HealthSettings::default();
    let mut status = container("90 start, 60 die:137");
    let mut monitor = HealthState::default();
    monitor.update(&[EnginePoll { statuses: vec![status.clone()], ..EnginePoll::default() }], NOW, settings);

    status.events = Default::default();
    status.events.forgotten_before = Some(NOW);
    let (engines, mut view) =
        (&[EnginePoll { statuses: vec![status], ..EnginePoll::default() }], HealthState::default());
    view.adopt_ended_runs(&monitor.ended_runs(), &engines[0]);
    view.update(engines, NOW, settings);
    let all = Facts { now: NOW, settings, state: &view, engines }.deployments();
    assert_eq!(all[0].health.0[0].why, "ended with exit code 137 (SIGKILL)");
}

#[test]
fn a_view_learns_a_forgotten_stop_from_a_monitor() {
    let settings = &HealthSettings::default();
    let poll = |status| [EnginePoll { statuses: vec![status], ..EnginePoll::default() }];
    let mut monitor = HealthState::default();
    monitor.update(&poll(container("90 start, 61 kill:15, 60 die:143")), NOW, settings);

    // In the second, a later run has ended.
    for (events, is_known) in [("90 start, 60 die:143", true), ("30 start, 20 die:143", false)] {
        let engines = &poll(DeploymentStatus { events: Default::default(), ..container(events) });
        let mut view = HealthState::default();
        view.adopt_ended_runs(&monitor.ended_runs(), &engines[0]);
        view.update(engines, NOW, settings);
        let all = Facts { now: NOW, settings, state: &view, engines }.deployments();
        assert_eq!(all[0].health.0[0].why == "stopped by request", is_known, "{events}");
    }
}

#[test]
fn a_start_with_the_engine_is_no_restart() {
    // Docker then resets the restart count.
    for (omits_stops, restarts) in [(false, 0), (true, 2)] {
        let mut status = container("60 start");
        details(&mut status).finished = Some(NOW - 2 * MINUTE);
        details(&mut status).restarts = Some(restarts);
        let poll = EnginePoll { statuses: vec![status], omits_stops, ..EnginePoll::default() };
        assert_eq!(judge(poll, LogCounts::default()), "healthy ok");
    }
}

#[test]
fn a_failed_probe_is_an_outage_unless_clients_succeed() {
    let error = McpError::Status { status: 500.try_into().unwrap(), said: String::new() };
    let failed = Err(ProbeError::AllFailed(vec![FailedAddress { url: "/mcp".into(), error }]));
    let (empty, returned) =
        (Ok(Probe::default()), "fails its probe: /mcp returned 500 Internal Server Error");
    for (probe, fault, calls, expected) in [
        (&failed, ProbeFault::Doubtful, 0, format!("critical DOWN {returned}")),
        (&failed, ProbeFault::Broken, 1, format!("warning WARN {returned}")),
        (&failed, ProbeFault::Limited, 0, format!("warning WARN {returned}")),
        (&empty, ProbeFault::Broken, 0, "critical DOWN lists no tools".into()),
        (&empty, ProbeFault::Doubtful, 0, "warning WARN lists no tools".into()),
    ] {
        let (probe, probe_fault) = (Some(probe.clone()), Some(fault));
        let status = DeploymentStatus { probe, probe_fault, unresponsive_since: Some(NOW), ..container("") };
        let (mut counts, service) = (LogCounts::default(), Service::new("", "github", ""));
        let key = (Emitter { deployment: "web".into(), service }, "push".into());
        counts.tools.add(NOW, key, ToolCounts { calls, ..Default::default() });
        assert_eq!(judge(EnginePoll { statuses: vec![status], ..EnginePoll::default() }, counts), expected);
    }
}

#[test]
fn an_answer_that_clients_reject_is_a_finding_but_no_reason_to_restart() {
    let rejection = Some(Violation { text: "clients reject it".into(), is_tolerated: false });
    let status = DeploymentStatus {
        probe: Some(Ok(Probe { tools: Some(1), rejection, ..Probe::default() })),
        ..container("")
    };
    let poll = EnginePoll { statuses: vec![status], ..EnginePoll::default() };
    assert_eq!(judge(poll, LogCounts::default()), "warning WARN clients reject it");
}

#[test]
fn only_a_listing_or_a_request_for_credentials_ends_a_probe_s_failure() {
    let refusal = |status: u16| {
        let error = McpError::Status { status: status.try_into().unwrap(), said: String::new() };
        Some(Err(ProbeError::AllFailed(vec![FailedAddress { url: "/mcp".into(), error }])))
    };
    let (mut state, settings) = (HealthState::default(), &HealthSettings::default());
    let broken = Some(ProbeFault::Broken);
    // Without a fault, the probe is that of a new run or process, which has seen no tools.
    for (probe, probe_fault, expected) in [
        (refusal(404), broken, "critical"),
        (None, None, "healthy"),
        (refusal(404), None, "critical"),
        (Some(Ok(Probe { tools: Some(0), ..Probe::default() })), None, "critical"),
        (Some(Ok(Probe { tools: Some(1), ..Probe::default() })), None, "healthy"),
        (refusal(404), None, "healthy"),
        (refusal(401), broken, "critical"),
        (refusal(401), None, "healthy"),
    ] {
        let unresponsive_since = probe_fault.map(|_| NOW);
        let status =
            DeploymentStatus { probe: probe.clone(), probe_fault, unresponsive_since, ..container("") };
        let engines = &[EnginePoll { statuses: vec![status], ..EnginePoll::default() }];
        state.update(engines, NOW, settings);
        let (_, health) = Facts { now: NOW, settings, state: &state, engines }.health().remove(0);
        assert_eq!(health.level().as_str(), expected, "{probe:?}");
    }
    // A restart does not end the failure, although its first poll has no probe.
    let (probe, unresponsive_since) = (refusal(404), Some(NOW));
    let failing = DeploymentStatus { probe, probe_fault: broken, unresponsive_since, ..container("") };
    let mut restarted = container("");
    restarted.deployment.details.as_mut().unwrap().started = Some(NOW - 1);
    let mut rules = Vec::new();
    for status in [failing, restarted] {
        let engines = &[EnginePoll { statuses: vec![status], ..EnginePoll::default() }];
        state.update(engines, NOW, settings);
        let (_, health) = Facts { now: NOW, settings, state: &state, engines }.health().remove(0);
        rules.push(health.0.iter().any(|finding| finding.rule == crate::watch::health::Rule::NotAnswering));
    }
    assert_eq!(rules, [true, true]);
}

#[test]
fn only_the_open_calls_of_a_relay_show_a_hang() {
    let own = "tool call started tool=push request_id=ID";
    let relayed = r#"{"time":"t","level":"info","logger":"mcpp.wrap","message":"tool call running","mcpp.call":"p-ID","gen_ai.tool.name":"push","mcpp.elapsed_ms":10000}"#;
    for (start, hangs) in [(own, false), (relayed, true)] {
        // The first line shows that the server logs the ends of its calls.
        let mut lines = vec!["tool call finished tool=list duration_ms=5".to_owned()];
        lines.extend((1..=5).map(|id| start.replace("ID", &id.to_string())));
        let (mut batch, extract) = (crate::stage_testing::batch(&lines), Extract::tools());
        for row in &mut batch.rows {
            (row.engine_time, row.timestamp) = (NOW - 5 * MINUTE, NOW - 5 * MINUTE);
        }
        extract.apply(&mut extract.new_state(), &mut batch, 0);
        let mut counts = LogCounts::default();
        ActivityCounter::new(15 * SECOND, None, "team").count(&mut counts, &batch);
        let (id, log) = counts.states.first_key_value().unwrap();
        assert_eq!(log.in_flight.as_ref().unwrap()["push"].count, 5, "{start}");
        let status = DeploymentStatus { at: NOW, ..running(&id.name, "github:1", NOW - DAY) };
        let verdict = judge(EnginePoll { statuses: vec![status], ..EnginePoll::default() }, counts);
        assert_eq!(verdict.contains("push does not answer"), hangs, "{verdict}");
    }
}
