use serde_json::json;

use super::BottleneckKind::{CpuBusy, CpuThrottled, MemoryNearLimit, OutOfMemory, SlowTool, SlowerTool};
use super::*;
use crate::watch::health::testing::{NOW, event, running};
use crate::watch::health::{EnginePoll, Facts, HealthLevel, HealthSettings};
use crate::watch::trends::sample::format_time;
use mcpp::base::event::{DAY, HOUR, MINUTE};
use mcpp::containers::resource_usage::{Machine, Usage, UsageSample};
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::calls::counts::{DurationSummary as _, Emitter};
use mcpp::mcp::calls::log_counts::LogCounts;

const MIB: u64 = 1 << 20;
const MACHINE: Machine = Machine { cpus: Some(4), memory: Some(4096 * MIB) };

/// A container with half a CPU and 100 MiB. `periods` are the throttled ones of the last 10, and of all 1,000.
fn limited(cpu_percent: f64, memory: u64, periods: [u64; 2]) -> DeploymentStatus {
    let mut one = DeploymentStatus { at: NOW, ..running("a", "img:1", NOW - DAY) };
    let details = one.deployment.details.as_mut().unwrap();
    (details.nano_cpus, details.memory_limit) = (Some(500_000_000), Some(100 * MIB));
    let usage = Usage {
        cpu_percent: Some(cpu_percent),
        memory: Some(memory * MIB),
        recent_throttling: Throttling { periods: 10, throttled: periods[0] },
        throttling: Throttling { periods: 1000, throttled: periods[1] },
        ..Usage::default()
    };
    let sample = UsageSample::new(&one.deployment, &usage, MACHINE, NOW);
    DeploymentStatus { usage: Some(usage), sample: Some(sample), samples: vec![sample], ..one }
}

fn idle() -> DeploymentStatus {
    limited(1.0, 10, [0, 0])
}

/// The calls of `search`, 5 a minute. Each phase has its minutes and milliseconds, and the last ends now.
fn calls(phases: &[(i64, i64)], since: Nanos) -> HealthState {
    let emitter = Emitter { deployment: "a".into(), service: Service::new("a", "github", "") };
    let minutes = phases.iter().rev().flat_map(|(minutes, millis)| (0..*minutes).map(move |_| millis));
    let (mut counts, mut state) = (LogCounts::default(), HealthState::default());
    for (end, millis) in (0..).map(|age| NOW - age * MINUTE).take_while(|end| *end > since).zip(minutes) {
        let mut window: ToolCounts = ToolCounts { calls: 5, ..ToolCounts::default() };
        (0..5).for_each(|_| window.durations.add(millis * 1_000_000));
        counts.tools.add(end, (emitter.clone(), "search".into()), window);
    }
    state.add_counts(counts, NOW);
    state
}

/// Observes containers whose health comes from the real rules, with the half hour of calls that `status` reads.
fn observe(statuses: Vec<DeploymentStatus>, phases: &[(i64, i64)]) -> Observations {
    let (settings, mut recent) = (&HealthSettings::default(), calls(phases, NOW - 30 * MINUTE));
    let engines = &[EnginePoll { began: Some(NOW), machine: MACHINE, statuses, ..EnginePoll::default() }];
    recent.update(engines, NOW, settings);
    Observations {
        cluster_flags: Vec::new(),
        since: NOW - DAY,
        now: NOW,
        step: MINUTE,
        limits: settings.limits,
        product: EngineProduct::Docker,
        deployments: Facts { now: NOW, settings, state: &recent, engines }.deployments(),
        calls: calls(phases, NOW - DAY),
        trends: Vec::new(),
    }
}

/// Returns the only bottleneck, and asserts that it is a warning exactly if `status` has one.
#[track_caller]
fn only(seen: &Observations) -> Option<Bottleneck> {
    let mut all = seen.analyze().bottlenecks;
    assert!(all.len() <= 1, "{all:?}");
    let is_unwell = seen.deployments.iter().any(|one| one.health.level() >= HealthLevel::Warning);
    assert_eq!(all.iter().any(|found| found.is_warning), is_unwell, "{all:?}");
    all.pop()
}

#[test]
fn slowdown_is_dated_even_if_status_has_got_used_to_it() {
    for (phases, expected) in [
        (&[(600, 100)][..], None),
        (&[(300, 100), (300, 900)], None),
        (&[(300, 800), (300, 1500)], Some((SlowTool, 300, "is slow: p95 1.5 s"))),
        (&[(600, 3000)], Some((SlowTool, 600, "is slow: p95 3 s"))),
        (&[(300, 100), (3, 3000), (200, 100)], None),
        (&[(300, 400), (10, 2500)], Some((SlowerTool, 10, "is slower since"))),
        (&[(300, 400), (200, 2500)], Some((SlowerTool, 200, "p95 2.5 s, usually 400 ms"))),
        (
            &[(100, 400), (1, 2500), (99, 400), (90, 2500), (2, 400), (8, 2500)],
            Some((SlowerTool, 100, "is slower")),
        ),
        (&[(100, 400), (50, 2500), (100, 400)], Some((SlowerTool, 150, "was slower from"))),
        (&[(100, 400), (50, 2500), (100, 400), (2, 2500)], Some((SlowerTool, 1, "is slower, p95 2.5 s"))),
    ] {
        let found = only(&observe(vec![idle()], phases));
        let dated = found.as_ref().map(|found| (found.kind, (NOW - found.since.unwrap().0) / MINUTE));
        assert_eq!(dated, expected.map(|(kind, minutes, _)| (kind, minutes)), "{phases:?}");
        if let Some((found, (_, _, text))) = found.zip(expected) {
            assert!(found.summary.contains(text) && found.subject == "github/search", "{found:?}");
            assert!(found.advice.contains("mcpp logs github --tool search --since"), "{found:?}");
        }
    }
}

#[test]
fn slowdown_names_the_deployment_that_preceded_it() {
    for (age, is_named) in [(205, true), (100, false), (400, false), (600, false)] {
        let new = DeploymentStatus { at: NOW, ..running("b", "img:2", NOW - age * MINUTE) };
        let found = only(&observe(vec![idle(), new], &[(300, 400), (200, 2500)])).unwrap();
        let line = "b was deployed shortly before, with the image img:2".to_owned();
        assert_eq!(found.evidence.contains(&line), is_named, "{found:?}");
    }
}

#[test]
fn limits_are_judged_with_a_command_that_raises_them() {
    let killed = |age: Nanos, events: &[&str]| {
        let mut one = idle();
        events.iter().for_each(|text| event(&mut one, NOW - age, text));
        one
    };
    let (cpus, memory) = ("docker update --cpus 1 a", "docker update --memory 200m --memory-swap 400m a");
    for (one, expected) in [
        (idle(), None),
        (limited(20.0, 79, [4, 250]), None),
        (limited(50.0, 10, [10, 20]), Some((CpuThrottled, "is throttled by its limit of 0.5 CPUs", cpus))),
        (limited(1.0, 10, [0, 600]), Some((CpuThrottled, "has been throttled", cpus))),
        (limited(40.0, 10, [0, 0]), Some((CpuBusy, "uses most of its limit", cpus))),
        (limited(1.0, 90, [0, 0]), Some((MemoryNearLimit, "is near its limit of 100MiB", memory))),
        (killed(MINUTE, &["oom"]), Some((OutOfMemory, "ran out of memory", memory))),
        (killed(HOUR, &["oom"]), Some((OutOfMemory, "ran out of memory", memory))),
        (killed(2 * DAY, &["oom"]), None),
        (killed(2 * DAY, &["oom", "die:137"]), Some((OutOfMemory, "ran out of memory", memory))),
    ] {
        let found = only(&observe(vec![one], &[]));
        let verdict = found.as_ref().map(|found| (found.kind, found.advice.as_str()));
        assert_eq!(verdict, expected.map(|(kind, _, advice)| (kind, advice)), "{expected:?}");
        assert!(found.zip(expected).is_none_or(|(found, (_, text, _))| found.summary.starts_with(text)));
    }
}

#[test]
fn recorded_trends_show_an_earlier_shortage() {
    for (name, used, expected) in
        [("a", [10, 85, 95, 10], true), ("a", [10, 95, 10, 10], false), ("b", [95; 4], false)]
    {
        let mut seen = observe(vec![idle()], &[]);
        for (minute, used) in (0..).zip(used) {
            let time = format_time((NOW - HOUR + minute * MINUTE) / SECOND);
            let saved = json!({ "time": time, "deployment": name, "memory_bytes": used * MIB, "memory_limit_bytes": 100 * MIB });
            seen.trends.extend(TrendSample::from_json(&saved));
        }
        let found = only(&seen);
        assert_eq!(found.is_some(), expected, "{used:?}");
        if let Some(found) = found {
            assert_eq!((found.kind, found.since), (MemoryNearLimit, Some(Timestamp(NOW - 59 * MINUTE))));
            assert!(
                found.evidence.last().unwrap().starts_with("above 80% in 2 of 4 recorded minutes"),
                "{found:?}"
            );
        }
    }
}

#[test]
fn missing_data_is_listed() {
    let (mut free, mut stopped, mut uncounted) = (idle(), running("a", "img:1", NOW - DAY), idle());
    free.deployment.details = Some(Box::default());
    event(&mut stopped, NOW, "die:0");
    uncounted.usage.as_mut().unwrap().throttling = Throttling::default();
    for (one, minutes, expected) in [
        (idle(), 8, &[][..]),
        (idle(), 7, &["too few calls to show a slowdown, which takes 40: search"]),
        (idle(), 0, &["`mcpp doctor a`"]),
        (free, 8, &["no CPU limit", "no memory limit"]),
        (stopped, 8, &["a: it is not running (exited)"]),
        (uncounted, 8, &["no throttling counters"]),
    ] {
        let unknown = observe(vec![one], &[(minutes, 100)]).analyze().unknown;
        assert_eq!(unknown.len(), expected.len() + 1, "{unknown:?}");
        let expected = expected.iter().chain(&["no recorded trends"]);
        assert!(unknown.iter().zip(expected).all(|(text, part)| text.contains(part)), "{unknown:?}");
    }
}
