//! The batches of one busy partition run on several threads, and give the events of one thread.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::harness::mock_pipeline::{self, Script, SinkMode, batches, panics_on, recording_branch};
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::{Batch, Schema};
use mcpp::pipeline::plan::PlannedStage;
use mcpp::pipeline::stages::{Map, Stage};

/// A batch of this many lines is large enough to overlap.
const BATCH_LINES: usize = 1_003;
const BATCHES: usize = 60;

/// Tool calls and tracebacks that straddle batches, and a line that makes a stage panic in two of the batches.
fn text() -> String {
    let padding = "x".repeat(100);
    let line = |number: usize| {
        let time = format!("2026-01-27 16:{:02}:{:02},000", number / 6000, number / 100 % 60);
        let mark = if number % 25_000 == 20_000 { "boom" } else { "" };
        match number % 10 {
            1 => format!("{time} INFO tool_call: read_file password=hunter{number}\n"),
            2 => format!("{time} ERROR failed {number}\n"),
            3 => "Traceback (most recent call last):\n".to_owned(),
            4 => format!("  File \"/{padding}.py\", line {number}, in f\n"),
            5 => "ValueError: x\n".to_owned(),
            _ => format!("{time} INFO {mark} {number} {padding}\n"),
        }
    };
    (0..BATCHES * BATCH_LINES).map(line).collect()
}

/// Notes the threads that run it.
struct ThreadNames(Arc<Mutex<HashSet<String>>>);

impl Map for ThreadNames {
    fn check(&self, input: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
        input.clone()
    }

    fn apply(&self, _: &mut Batch) {
        self.0.lock().unwrap().insert(std::thread::current().name().unwrap().to_owned());
    }
}

#[derive(Clone, Copy, PartialEq)]
enum PanicIn {
    Nothing,
    SharedStage,
    Branch,
}

/// Runs the first `count` batches. Returns the ids and messages of the events, and whether batches overlapped.
fn run(lanes: usize, count: usize, panic: PanicIn, data_dir: Option<&Path>) -> (Vec<(String, String)>, bool) {
    let pipeline = format!(
        "{{ name: overlap, lanes: {lanes}, sources: {{ in: {{ stdin: {{}} }} }}, sinks: {{ none: {{ blackhole: {{}} }} }},
           stages: [ parse: auto, extract: tools, redact: {{}} ] }}"
    );
    let mut steps = batches(&text(), &(1..BATCHES).map(|at| at * BATCH_LINES - 1).collect::<Vec<_>>());
    steps.truncate(count);
    let mut plan = mock_pipeline::plan(&pipeline, Script { partitions: vec![steps], ends: count == BATCHES });
    let (threads, (mut branch, events)) = (Arc::default(), recording_branch("kept", SinkMode::Stored));
    let stage = Stage::Map(Box::new(ThreadNames(Arc::clone(&threads))));
    plan.stages.push(PlannedStage {
        kind: "threads",
        key: "threads".to_owned(),
        stage,
        schema: Schema::default(),
    });
    match panic {
        PanicIn::Nothing => {}
        PanicIn::SharedStage => plan.stages.insert(1, panics_on("boom")),
        PanicIn::Branch => branch.stages.push(panics_on("boom")),
    }
    plan.branches.push(branch);
    let outcome = mock_pipeline::run(plan, data_dir);
    let dead_letters = mock_pipeline::branch_counters(&outcome, "kept").dead_lettered.get();
    assert_eq!(dead_letters, if panic == PanicIn::Nothing { 0 } else { 2 });
    let has_overlapped = threads.lock().unwrap().contains("lane-overlap");
    (events.lock().unwrap().clone(), has_overlapped)
}

#[test]
fn events_and_ids_are_those_of_one_lane_even_after_panics() {
    for panic in [PanicIn::Nothing, PanicIn::SharedStage, PanicIn::Branch] {
        let (expected, has_overlapped) = run(1, BATCHES, panic, None);
        assert!(!has_overlapped && expected.len() > BATCHES * BATCH_LINES / 2);
        let (events, has_overlapped) = run(4, BATCHES, panic, None);
        assert!(has_overlapped && events == expected);
    }
}

#[test]
fn a_restart_resumes_where_the_overlap_ended() {
    let dir = crate::harness::test_dir();
    // The first run ends inside a traceback.
    let (before, has_overlapped) = run(2, 48, PanicIn::Nothing, Some(dir.path()));
    let (after, _) = run(2, BATCHES, PanicIn::Nothing, Some(dir.path()));
    assert!(has_overlapped && [before, after].concat() == run(1, BATCHES, PanicIn::Nothing, None).0);
}
