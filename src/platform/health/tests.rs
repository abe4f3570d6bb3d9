use super::*;
use crate::platform::deployment::Details;
use crate::platform::events::{ContainerAction, ContainerEvent};
use crate::platform::resource_usage::{Machine, Usage, memory_limit};

const NOW: Nanos = 1_700_000_000 * SECOND;

fn minutes_ago(minutes: i64) -> Nanos {
    NOW - minutes * 60 * SECOND
}

fn running() -> Deployment {
    Deployment {
        id: "ab".into(),
        state: ContainerState::Running,
        created: Some(minutes_ago(600)),
        details: Some(Box::new(Details { started: Some(minutes_ago(600)), ..Details::default() })),
        ..Deployment::default()
    }
}

fn ended(code: i64) -> Deployment {
    Deployment { state: ContainerState::Exited, exit_code: Some(code), ..running() }
}

fn inputs_for(deployment: &Deployment) -> HealthInputs<'_> {
    HealthInputs { deployment, samples: &[], recent: None, tools: None, unresponsive: false, now: NOW }
}

fn evaluated(inputs: &HealthInputs<'_>) -> (&'static str, String) {
    let health = evaluate(inputs, &Thresholds::default());
    (health.level.as_str(), health.reasons.join("; "))
}

fn with_details(change: impl FnOnce(&mut Details)) -> Deployment {
    let mut deployment = running();
    change(deployment.details.as_mut().unwrap());
    deployment
}

#[test]
fn state_and_health_check_determine_the_level() {
    let check = |check| Deployment { health: Some(check), ..running() };
    let state = |state| Deployment { state, ..running() };
    let table = [
        (running(), "healthy", ""),
        (check(HealthCheck::Healthy), "healthy", ""),
        (check(HealthCheck::Other("odd".into())), "healthy", ""),
        (check(HealthCheck::Starting), "warning", "its health check is still starting"),
        (check(HealthCheck::Unhealthy), "critical", "its health check fails"),
        (ended(0), "unknown", "finished without an error"),
        (ended(1), "critical", "ended with exit code 1"),
        (ended(139), "critical", "ended with exit code 139 (SIGSEGV)"),
        (state(ContainerState::Dead), "critical", "dead: the engine can neither start nor remove it"),
        (state(ContainerState::Paused), "unknown", "paused"),
        (state(ContainerState::Created), "unknown", "never started"),
        (state(ContainerState::Restarting), "warning", "is restarting"),
        (state(ContainerState::Other("quantum".into())), "unknown", "the container engine reports 'quantum'"),
        (state(ContainerState::Unknown), "unknown", "the container engine reports no state"),
        (with_details(|details| details.out_of_memory = true), "critical", "ran out of memory"),
    ];
    for (deployment, level, reasons) in table {
        assert_eq!(evaluated(&inputs_for(&deployment)), (level, reasons.to_owned()), "{deployment:?}");
    }
    // The last health check result does not apply after an exit.
    let gone = Deployment { health: Some(HealthCheck::Unhealthy), ..ended(0) };
    assert_eq!(evaluated(&inputs_for(&gone)).0, "unknown");
}

#[test]
fn worst_finding_sets_level_and_reasons() {
    let mut deployment =
        with_details(|details| details.checks = vec!["ok".into(), "\n connection refused \n".into()]);
    deployment.health = Some(HealthCheck::Unhealthy);
    let samples = [UsageSample { time: NOW, cpu: Some(99.0), memory: None }];
    let signs = HealthInputs { samples: &samples, ..inputs_for(&deployment) };
    let expected = "its health check fails: connection refused";
    assert_eq!(evaluated(&signs), ("critical", expected.to_owned()));
}

#[test]
fn only_sustained_usage_counts() {
    let deployment = running();
    let sample = |seconds: i64, cpu: f64, memory: f64| UsageSample {
        time: NOW - seconds * SECOND,
        cpu: Some(cpu),
        memory: Some(memory),
    };
    let table: [(&[UsageSample], &str); 6] = [
        (&[sample(0, 60.0, 80.0)], ""),
        (&[sample(0, 61.0, 80.0)], "uses 61 % of its CPU limit"),
        (&[sample(0, 1.0, 81.0)], "uses 81 % of its memory limit"),
        (&[sample(30, 10.0, 10.0), sample(0, 99.0, 99.0)], ""),
        // Samples older than a minute are ignored.
        (&[sample(90, 10.0, 10.0), sample(0, 99.0, 10.0)], "uses 99 % of its CPU limit"),
        (&[sample(90, 99.0, 99.0)], ""),
    ];
    for (samples, reason) in table {
        let level = if reason.is_empty() { "healthy" } else { "warning" };
        let signs = HealthInputs { samples, ..inputs_for(&deployment) };
        assert_eq!(evaluated(&signs), (level, reason.to_owned()), "{samples:?}");
    }
}

fn recent_restarts(minutes: &[i64]) -> RecentEvents {
    RecentEvents { restarts: minutes.iter().map(|m| minutes_ago(*m)).collect(), ..RecentEvents::default() }
}

#[test]
fn restarts_count_in_their_window() {
    let old = running();
    let young =
        Deployment { created: Some(minutes_ago(5)), ..with_details(|details| details.restarts = Some(4)) };
    let again = with_details(|details| (details.restarts, details.started) = (Some(7), Some(minutes_ago(2))));
    let calm = with_details(|details| details.restarts = Some(7));
    let table = [
        (&old, recent_restarts(&[]), "healthy", ""),
        (&old, recent_restarts(&[1]), "warning", "restarted in the last 10 minutes"),
        (&old, recent_restarts(&[40, 30, 20]), "healthy", ""),
        (&old, recent_restarts(&[9, 5]), "warning", "restarted 2 times in the last 10 minutes"),
        (&old, recent_restarts(&[20, 9, 5, 1]), "critical", "restarted 3 times in the last 10 minutes"),
        // With events expired, all restarts of a young container count, but only the last of an old one.
        (&young, recent_restarts(&[1]), "critical", "restarted 4 times in the last 10 minutes"),
        (&again, recent_restarts(&[]), "warning", "restarted in the last 10 minutes"),
        (&calm, recent_restarts(&[]), "healthy", ""),
    ];
    for (deployment, lately, level, reason) in table {
        let signs = HealthInputs { recent: Some(&lately), ..inputs_for(deployment) };
        assert_eq!(evaluated(&signs), (level, reason.to_owned()), "{lately:?}");
    }
}

#[test]
fn only_a_start_after_an_exit_is_a_restart() {
    let event = |action: ContainerAction, minutes: i64| ContainerEvent {
        id: "ab".into(),
        name: None,
        action,
        time: Some(minutes_ago(minutes)),
        attributes: Vec::new(),
    };
    let mut lately = RecentEvents::default();
    for (action, minutes) in [
        (ContainerAction::Create, 9),
        (ContainerAction::Start, 9),
        (ContainerAction::OutOfMemory, 8),
        (ContainerAction::Die, 8),
        (ContainerAction::Start, 7),
        (ContainerAction::Die, 6),
        (ContainerAction::Die, 5),
        (ContainerAction::Start, 4),
        (ContainerAction::Start, 3),
    ] {
        lately.add(&event(action, minutes));
    }
    assert_eq!(lately.restarts, [minutes_ago(7), minutes_ago(4)]);
    let deployment = running();
    let signs = HealthInputs { recent: Some(&lately), ..inputs_for(&deployment) };
    assert_eq!(evaluated(&signs), ("critical", "ran out of memory".to_owned()));
}

#[test]
fn failing_tool_calls_cause_a_warning() {
    let deployment = running();
    for (calls, errors, level) in
        [(0, 0, "healthy"), (10, 1, "healthy"), (100, 11, "warning"), (1, 1, "warning")]
    {
        let signs = HealthInputs { tools: Some(ToolCalls::new(calls, errors)), ..inputs_for(&deployment) };
        assert_eq!(evaluated(&signs).0, level, "{errors} of {calls}");
    }
}

#[test]
fn usage_is_relative_to_container_limits() {
    let machine = Machine { cpus: Some(4), memory: Some(1000) };
    let usage = Usage { cpu_percent: Some(50.0), cpus: Some(2), memory: Some(100), ..Usage::default() };
    let free = running();
    let sample = UsageSample::new(&free, &usage, machine, NOW);
    assert_eq!((sample.cpu, sample.memory), (Some(25.0), Some(10.0)));
    let bound =
        with_details(|details| (details.nano_cpus, details.memory_limit) = (Some(500_000_000), Some(200)));
    let sample = UsageSample::new(&bound, &usage, machine, NOW);
    assert_eq!((sample.cpu, sample.memory), (Some(100.0), Some(50.0)));
    let endless = Usage { memory_limit: Some(u64::MAX / 2), ..usage };
    assert_eq!(memory_limit(&free, Some(&endless), machine), Some(1000));
    assert_eq!(memory_limit(&free, None, Machine::default()), None);
}

#[test]
fn exit_is_judged_by_restart_policy_and_explained_by_events() {
    for (should_run, code, actions, level, reason) in [
        (true, 0, "", "critical", "ended with exit code 0, but its restart policy expects it to run"),
        (true, 0, "kill:15 die stop", "critical", "stopped by request"),
        (true, 137, "kill:9 die", "critical", "stopped by request"),
        (true, 143, "stop died", "critical", "stopped by request"),
        (false, 0, "die stop", "unknown", "stopped by request"),
        (false, 2, "kill:1 die", "critical", "ended with exit code 2"),
        (false, 2, "die stop start die", "critical", "ended with exit code 2"),
    ] {
        let mut events = RecentEvents::default();
        for action in actions.split_whitespace() {
            let (action, signal) = action.split_once(':').unwrap_or((action, ""));
            events.add(&ContainerEvent {
                id: "ab".into(),
                name: None,
                action: ContainerAction::parse(action),
                time: Some(NOW),
                attributes: vec![("signal".into(), signal.into())],
            });
        }
        let deployment = Deployment { should_run, ..ended(code) };
        let inputs = HealthInputs { recent: Some(&events), ..inputs_for(&deployment) };
        assert_eq!(evaluated(&inputs), (level, reason.to_owned()), "{actions}");
    }
}
