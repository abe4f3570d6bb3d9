//! Event accounting: every event that enters a branch is counted under one outcome.

use std::sync::Arc;

use crate::harness::isolated;
use crate::harness::mock_pipeline::{
    self, Script, SinkMode, Step, batches, branch_counters, messages, recording_branch,
};
use crate::harness::scrape;
use mcpp::base::metrics::ExpositionFormat;
use mcpp::base::metrics::self_metrics::{self, ObservedPipeline};
use mcpp::base::telemetry::{BranchCounters, BranchSnapshot, Counter, Progress};
use mcpp::pipeline::sources::shared::{RunMode, Shutdown, Source, SourceError, SourceSender};
use proptest::prelude::*;

const PIPELINE: &str = "\
name: conservation
sources:
  in: { stdin: {} }
stages:
  - parse: auto
  - filter: { exclude: noise }
  - throttle: { limit: 30, per: 1s }
sinks:
  counts:
    stages: [ { filter: level >= WARN } ]
    summary: {}
  nothing:
    stages: [ { filter: not exists(tool.name) } ]
    blackhole: {}
";

/// A mix of lines to be dropped, joined, extracted as tool events and throttled.
fn text(lines: u64) -> String {
    let mut text = String::new();
    for number in 0..lines {
        let second = number / 50;
        let time = format!("2026-01-27T16:{:02}:{:02}Z", second / 60, second % 60);
        text += &match number % 10 {
            0 => format!("{time} INFO noise <<a-{number}>>\n"),
            1 => format!("{time} WARN slow <<a-{number}>>\n"),
            2 => format!("{time} INFO tool_call: read_file <<a-{number}>>\n"),
            3 => format!("{time} ERROR failed <<a-{number}>>\nTraceback (most recent call last):\n"),
            4 => "  File \"/a.py\", line 1, in f\nValueError: x\n".to_owned(),
            _ => format!("{time} INFO fine <<a-{number}>>\n"),
        };
    }
    text
}

fn plan(steps: Vec<Vec<Step>>, ends: bool) -> mcpp::pipeline::plan::Plan {
    mock_pipeline::plan(PIPELINE, Script { partitions: steps, ends })
}

#[test]
fn filtered_joined_throttled_and_rejected_events_are_accounted_for() {
    let mut plan = plan(vec![batches(&text(400), &[7, 100, 101, 333]), batches(&text(90), &[])], true);
    let (branch, kept) = recording_branch("kept", SinkMode::Mixed("slow"));
    plan.branches.push(branch);
    let outcome = mock_pipeline::run(plan, None);
    let kept_counters = branch_counters(&outcome, "kept");
    assert_eq!(kept_counters.delivered.get(), messages(&kept).len() as u64);
    for counter in [
        &kept_counters.delivered,
        &kept_counters.joined,
        &kept_counters.dropped,
        &kept_counters.dead_lettered,
        &branch_counters(&outcome, "counts").absorbed,
        &branch_counters(&outcome, "nothing").delivered,
    ] {
        assert!(counter.get() > 0, "the run does not try everything: {kept_counters:?}");
    }
    assert_eq!(kept_counters.in_flight.get() + kept_counters.held.get(), 0, "{kept_counters:?}");
}

#[test]
fn conditional_stages_and_routes_are_accounted_for_at_any_batch_boundary() {
    let pipeline = "
sources: { in: { stdin: {}, stages: [ parse: auto ] } }
stages:
  - when: level == INFO
    stages: [ extract: tools, filter: { match: tool_call, before: 1 } ]
    else: [ { when: level == WARN, stages: [ filter: false ] } ]
sinks:
  errors: { when: level == ERROR, blackhole: {} }
  rest: { otherwise: true, blackhole: {} }";
    for cuts in [vec![], (1..100).collect()] {
        let script = Script { partitions: vec![batches(&text(100), &cuts)], ends: true };
        let outcome = mock_pipeline::run(mock_pipeline::plan(pipeline, script), None);
        let counters = ["errors", "rest"].map(|sink| branch_counters(&outcome, sink));
        let outcomes = counters.map(|sink| [sink.delivered.get(), sink.dropped.get(), sink.unrouted.get()]);
        assert_eq!(outcomes, [[10, 60, 20], [20, 60, 10]]);
    }
}

#[test]
fn undelivered_events_count_as_in_flight_and_replays_as_replayed() {
    let dir = crate::harness::test_dir();
    let steps = || vec![batches(&text(300), &[50, 120, 121])];
    let first = |answer| {
        let mut plan = plan(steps(), false);
        plan.run.shutdown = std::time::Duration::ZERO;
        let (good, kept) = recording_branch("good", SinkMode::Stored);
        let (other, late) = recording_branch("other", answer);
        plan.branches.extend([good, other]);
        (plan, kept, late)
    };
    let (plan, kept, late) = first(SinkMode::Down);
    let outcome = mock_pipeline::run_until_stopped(plan, dir.path());
    let good = branch_counters(&outcome, "good");
    assert_eq!(good.delivered.get(), messages(&kept).len() as u64);
    assert!(outcome.undelivered > 0 && messages(&late).is_empty());
    assert!(branch_counters(&outcome, "other").in_flight.get() > 0);

    let (plan, again, late) = first(SinkMode::Stored);
    let outcome = mock_pipeline::run(plan, Some(dir.path()));
    assert!(branch_counters(&outcome, "good").replayed.get() > 0, "the good sink does not see it again");
    let both = [messages(&kept), messages(&again)].concat();
    assert_eq!(both, messages(&late), "each sink has everything once, in order");
}

#[test]
fn buffered_events_count_as_held() {
    let open = "2026-01-27T16:00:00Z ERROR failed\nTraceback (most recent call last):\n  File \"/a.py\", line 1, in f\n";
    let dir = crate::harness::test_dir();
    let mut plan = plan(vec![batches(open, &[])], false);
    let (branch, kept) = recording_branch("kept", SinkMode::Stored);
    plan.branches.push(branch);
    let outcome = mock_pipeline::run(plan, Some(dir.path()));
    let counters = branch_counters(&outcome, "kept");
    assert!(counters.held.get() > 0, "{counters:?}");
    assert_eq!(messages(&kept).len() as u64, counters.delivered.get());

    let more = format!("{open}ValueError: x\n2026-01-27T16:47:00Z INFO fine\n");
    let steps = batches(&more, &[open.lines().count() - 1]);
    let mut plan = self::plan(vec![steps], true);
    let (branch, kept) = recording_branch("kept", SinkMode::Stored);
    plan.branches.push(branch);
    let outcome = mock_pipeline::run(plan, Some(dir.path()));
    assert_eq!(messages(&kept).len(), 2, "{:?}", messages(&kept));
    assert_eq!(branch_counters(&outcome, "kept").held.get(), 0);
}

/// A branch's counters in the order of the accounting equation: three inputs, eleven outputs.
fn all(counters: &BranchCounters) -> [&Counter; 14] {
    [
        &counters.read,
        &counters.made,
        &counters.recovered,
        &counters.spooled,
        &counters.delivered,
        &counters.absorbed,
        &counters.joined,
        &counters.dropped,
        &counters.unrouted,
        &counters.replayed,
        &counters.dead_lettered,
        &counters.in_flight,
        &counters.held,
        &counters.left_behind,
    ]
}

/// A scrape reveals a single missed increment of any counter.
#[test]
fn a_missing_increment_is_seen_at_a_scrape() {
    // `late`, `over` and `refused` are subsets of `absorbed`.
    let fields = format!("{:?}", BranchSnapshot::default()).matches(": ").count() - 3;
    let scrape = |forgotten: Option<usize>| {
        let counters = Arc::new(BranchCounters::default());
        let all = all(&counters);
        assert_eq!(all.len(), fields, "a counter is missing here");
        for (from, to) in (0..3).flat_map(|from| (3..all.len()).map(move |to| (from, to))) {
            all[from].add(1);
            all[to].add(1);
        }
        if let Some(forgotten) = forgotten {
            all[forgotten].sub(1);
        }
        let progress = Arc::new(Progress::default());
        progress.branches.set(vec![("s".to_owned(), counters.clone())]).unwrap();
        let all = self_metrics::snapshot(&[ObservedPipeline { pipeline: "p".to_owned(), progress }]);
        let text = String::from_utf8(ExpositionFormat::Text.encode(&all)).unwrap();
        (counters.unaccounted(), scrape::imbalances(&text))
    };
    assert_eq!(scrape(None), (0, Vec::new()));
    for forgotten in 0..fields {
        let (unaccounted, faults) = scrape(Some(forgotten));
        assert_eq!((unaccounted, faults.len()), (if forgotten < 3 { -1 } else { 1 }, 1), "{faults:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Each branch's counts are independent of batch boundaries.
    #[test]
    fn counts_do_not_depend_on_batches(ends in proptest::collection::vec(0usize..120, 0..12)) {
        let run = |ends: &[usize]| {
            let outcome = mock_pipeline::run(plan(vec![batches(&text(100), ends)], true), None);
            outcome.branches.iter().map(|(_, c)| all(c).map(Counter::get)).collect::<Vec<_>>()
        };
        prop_assert_eq!(run(&ends), run(&[]));
    }
}

/// How a source fails after its last batch.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Hangs,
    Panics,
}

struct Faulty(Script, Fault);

impl Source for Faulty {
    fn schema(&self) -> mcpp::base::event::Schema {
        self.0.schema()
    }

    fn resumes(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        emit: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> mcpp::base::event::BoxFuture<'static, Result<(), SourceError>> {
        let Faulty(script, fault) = *self;
        Box::pin(async move {
            // A hanging source keeps its sender open.
            let kept = emit.for_source("kept");
            Box::new(script).run(emit, mode, shutdown).await?;
            assert!(fault == Fault::Hangs, "no thread for it");
            std::future::pending::<()>().await;
            drop(kept);
            Ok(())
        })
    }
}

#[test]
fn hanging_or_panicking_source_ends_the_run_and_its_events_are_acked() {
    for (fault, output) in [
        (Fault::Hangs, "1 of the sources did not stop in time"),
        (Fault::Panics, "source script: panicked: no thread for it"),
    ] {
        let dir = crate::harness::test_dir();
        let text = text(100);
        let pipeline =
            "shutdown: 1s\nsources: { in: { stdin: {} } }\nsinks: { nothing: { blackhole: {} } }\n";
        let run = |script: Script, fault: Option<Fault>| {
            let mut plan = mock_pipeline::plan(pipeline, Script { partitions: Vec::new(), ends: true });
            let script = Box::new(script);
            plan.sources[0].source = match fault {
                Some(fault) => Box::new(Faulty(*script, fault)),
                None => script,
            };
            let (branch, kept) = recording_branch("kept", SinkMode::Stored);
            plan.branches.push(branch);
            let outcome = match fault {
                Some(Fault::Hangs) => mock_pipeline::run_until_stopped(plan, dir.path()),
                _ => mock_pipeline::run(plan, Some(dir.path())),
            };
            (outcome, messages(&kept).len())
        };
        let steps = || vec![batches(&text, &[30, 70])];
        let (outcome, kept) = run(Script { partitions: steps(), ends: false }, Some(fault));
        assert!(outcome.failed.iter().any(|failed| failed.contains(output)), "{:?}", outcome.failed);
        assert_eq!(kept, text.lines().count());
        // Positions were saved, so nothing is replayed.
        let (outcome, kept) = run(Script { partitions: steps(), ends: true }, None);
        assert_eq!((outcome.failed.len(), kept), (0, 0));
    }
}

/// Runs a pipeline with only enough memory for `stacks` thread stacks.
fn run_with_thread_limit(stacks: u64, pipeline: &str, data: &std::path::Path) -> std::process::Output {
    const STACK: u64 = 512 << 20;
    let limit = (stacks * STACK + (700 << 20)) / 1024;
    let mut command = isolated("sh");
    command.env("RUST_MIN_STACK", STACK.to_string());
    let line = format!("ulimit -v {limit} && exec \"$0\" run \"$1\" --once --data-dir \"$2\"");
    command.args(["-c", &line, env!("CARGO_BIN_EXE_mcpp"), pipeline]).arg(data);
    let mut child =
        command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::piped()).spawn().unwrap();
    let mut status = None;
    crate::harness::wait_until("the end of a run that gets too few threads", || {
        status = child.try_wait().unwrap();
        status.is_some()
    });
    child.wait_with_output().unwrap()
}

#[test]
fn thread_limit_is_reported_and_loses_nothing() {
    let dir = crate::harness::test_dir();
    let log: String = (0..2000).map(|n| format!("line <<a-{n}>>\n")).collect();
    let log = crate::harness::write_file(dir.path(), "a.log", log);
    let out = dir.path().join("out.ndjson");
    let pipeline = serde_json::json!({
        "name": "threads",
        "lanes": 2,
        "sources": { "in": { "file": { "paths": [log] } } },
        "stages": [ { "parse": "auto" } ],
        "sinks": { "out": { "file": { "path": out } } },
    });
    let pipeline = crate::harness::write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
    let (mut refused, mut done) = (0, 0);
    for stacks in 1..20 {
        let ended = run_with_thread_limit(stacks, &pipeline, &dir.path().join("data"));
        if ended.status.success() {
            done += 1;
            continue;
        }
        let output = String::from_utf8_lossy(&ended.stderr);
        assert!(output.contains("thread"), "{stacks}: {}, {output}", ended.status);
        refused += usize::from(output.contains("raise the limit on processes"));
    }
    assert!(refused > 0 && done > 0, "{refused} refused, {done} done");
    crate::harness::export::assert_all_numbers(&crate::harness::export::read(&out), "a", 2000);
}
