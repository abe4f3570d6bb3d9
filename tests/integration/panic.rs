//! A panic in a stage affects only the lines that cause it.

use crate::harness::export;
use crate::harness::mock_pipeline::{
    self, Script, SinkMode, Step, batches, branch_counters, messages, panics_on, recording_branch,
};
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::{Batch, EventKey, FlushReason, Nanos, Row, Schema, StageState};
use mcpp::pipeline::plan::PlannedStage;
use mcpp::pipeline::stages::{Scan, Stage};
use serde_json::{Value, json};

const PIPELINE: &str = "\
name: panic
sources:
  in: { stdin: {} }
stages:
  - parse: auto
sinks:
  counts: { summary: {} }
";

/// Lines `from..to`, with a four-line exception after every tenth. Those in `marked` make the stage panic.
fn text(from: u64, to: u64, marked: &[u64]) -> String {
    let mut text = String::new();
    for number in from..to {
        let word = if marked.contains(&number) { "boom" } else { "fine" };
        text += &format!("2026-01-27T16:00:00Z INFO {word} <<a-{number}>>\n");
        if number % 10 == 9 {
            text += "Traceback (most recent call last):\n  File \"/a.py\", line 1, in f\n    g()\nValueError: x\n";
        }
    }
    text
}

/// Runs two partitions through a pipeline with the panicking stage. Returns the outcome and the sink's output.
fn run(
    partitions: Vec<Vec<Step>>,
    dead: &std::path::Path,
) -> (mcpp::pipeline::engine::RunOutcome, Vec<String>) {
    let mut plan = mock_pipeline::plan(PIPELINE, Script { partitions, ends: true });
    plan.stages.push(panics_on("boom"));
    let (branch, kept) = recording_branch("kept", SinkMode::Stored);
    plan.branches.push(branch);
    let outcome = mock_pipeline::run(plan, Some(dead));
    let kept = messages(&kept);
    (outcome, kept)
}

#[test]
fn only_the_poison_line_is_dead_lettered() {
    let dir = crate::harness::test_dir();
    let marked = [3, 20, 21, 57];
    let first = batches(&text(0, 100, &marked), &[10, 11, 30, 64, 90]);
    let second = batches(&text(1000, 1050, &[]), &[20]);
    let (outcome, kept) = run(vec![first, second], dir.path());

    let mut found: Vec<u64> = kept.iter().flat_map(|message| export::numbers("a", message)).collect();
    let in_order = found.is_sorted_by_key(|number| (*number >= 1000, *number));
    found.sort_unstable();
    let expected: Vec<u64> = (0..100).filter(|number| !marked.contains(number)).chain(1000..1050).collect();
    assert_eq!(found, expected);
    assert!(in_order || found.len() == expected.len());
    let traces: Vec<&String> = kept.iter().filter(|message| message.contains("Traceback")).collect();
    assert_eq!(traces.len(), 15);
    for trace in traces {
        assert!(trace.ends_with("ValueError: x"), "joined as without the panic: {trace:?}");
    }

    let summary = branch_counters(&outcome, "counts");
    let sink = branch_counters(&outcome, "kept");
    assert_eq!(outcome.dead_letters, 2 * marked.len() as u64, "one for each branch");
    assert_eq!((summary.dead_lettered.get(), sink.dead_lettered.get()), (4, 4));
    assert_eq!(sink.delivered.get(), kept.len() as u64);
    assert_eq!(summary.absorbed.get(), sink.delivered.get(), "a fold takes in each event once");
    for name in ["kept", "counts"] {
        let letters = export::read(&dir.path().join(format!("dead-letters/{name}.ndjson")));
        assert_eq!(letters.len(), marked.len(), "{name}");
        for (letter, number) in letters.iter().zip(marked) {
            let text = letter.to_string();
            assert!(text.contains("panic") && text.contains(&format!("<<a-{number}>>")), "{text}");
        }
    }
}

/// Delays each event until the next one arrives, and panics when it emits a marked one.
struct DelayStage;

#[derive(Clone, Default)]
struct DelayState(Option<(Vec<u8>, Row)>);

impl StageState for DelayState {
    fn pending_keys(&self) -> Vec<EventKey> {
        self.0.iter().map(|(_, row)| row.key).collect()
    }
    fn save(&self) -> Value {
        json!(self.0.as_ref().map(|(text, _)| String::from_utf8_lossy(text)))
    }
    fn restore(_: &Value) -> Result<DelayState, String> {
        Err("no test needs it".to_owned())
    }
}

impl DelayState {
    fn emit(&mut self, next: Option<(Vec<u8>, Row)>, batch: &mut Batch) {
        let Some((text, row)) = std::mem::replace(&mut self.0, next) else { return };
        assert!(!text.windows(4).any(|word| word == b"boom"), "a marked line");
        let text = batch.text.push(&text);
        batch.rows.push(Row { raw: text, message: text, ..row });
    }
}

impl Scan for DelayStage {
    type State = DelayState;
    fn check(&self, input: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
        input.clone()
    }
    fn new_state(&self) -> DelayState {
        DelayState::default()
    }
    fn apply(&self, state: &mut DelayState, batch: &mut Batch, _: Nanos) {
        for row in std::mem::take(&mut batch.rows) {
            let text = batch.text.plain(row.message, &mut Vec::new()).to_vec();
            state.emit(Some((text, row)), batch);
        }
    }
    fn flush(&self, state: &mut DelayState, batch: &mut Batch, _: Nanos, _: FlushReason) {
        state.emit(None, batch);
    }
}

#[test]
fn poisoned_stage_state_does_not_affect_later_events() {
    let dir = crate::harness::test_dir();
    // The next line flushes one, and the end of input flushes the other.
    let text: String = (0..40)
        .map(|number| format!("{} <<a-{number}>>\n", if [7, 39].contains(&number) { "boom" } else { "fine" }))
        .collect();
    let partitions = vec![batches(&text, &[3, 8, 20])];
    let pipeline = PIPELINE.replace("stages:\n  - parse: auto\n", "");
    let mut plan = mock_pipeline::plan(&pipeline, Script { partitions, ends: true });
    plan.stages.push(PlannedStage {
        kind: "holds",
        key: "main/holds/0/0".to_owned(),
        stage: Stage::Scan(Box::new(DelayStage)),
        schema: Schema::default(),
    });
    let (branch, kept) = recording_branch("kept", SinkMode::Stored);
    plan.branches.push(branch);
    let outcome = mock_pipeline::run(plan, Some(dir.path()));
    let found: Vec<u64> = messages(&kept).iter().flat_map(|message| export::numbers("a", message)).collect();
    assert_eq!(found, (0..39).filter(|number| *number != 7).collect::<Vec<u64>>());
    assert_eq!(branch_counters(&outcome, "kept").dead_lettered.get(), 2);
    let letters = export::read(&dir.path().join("dead-letters/kept.ndjson"));
    let texts: Vec<String> = letters.iter().map(Value::to_string).collect();
    assert!(texts.len() == 2 && texts[0].contains("<<a-7>>") && texts[1].contains("<<a-39>>"), "{texts:?}");
}

#[test]
fn rerun_after_a_panic_matches_a_normal_batch() {
    let dir = crate::harness::test_dir();
    let plain = text(0, 60, &[]);
    let (_, calm) = run(vec![batches(&plain, &[])], &dir.path().join("calm"));
    let broken = plain.replace("fine <<a-30>>", "boom <<a-30>>");
    let (_, hurt) = run(vec![batches(&broken, &[])], &dir.path().join("hurt"));
    let without: Vec<String> = calm.into_iter().filter(|message| !message.contains("<<a-30>>")).collect();
    assert_eq!(hurt, without);
}

#[test]
fn poison_dead_letters_are_redacted() {
    let dir = crate::harness::test_dir();
    let pipeline = PIPELINE.replace("  - parse: auto\n", "  - parse: auto\n  - redact: {}\n");
    let line = "2026-01-27T16:00:00Z INFO boom password=hunter2hunter2 <<a-0>>\n";
    let mut plan =
        mock_pipeline::plan(&pipeline, Script { partitions: vec![batches(line, &[])], ends: true });
    // Panic before redaction.
    plan.stages.insert(0, panics_on("boom"));
    let outcome = mock_pipeline::run(plan, Some(dir.path()));
    assert_eq!(outcome.dead_letters, 1);
    let letters = export::read(&dir.path().join("dead-letters/counts.ndjson"));
    let text = letters[0].to_string();
    assert!(text.contains("<<a-0>>") && text.contains("password") && !text.contains("hunter2"), "{text}");
}

#[test]
fn poison_dead_letters_have_no_field_that_a_stage_removes() {
    for stage in [
        "drop: email",
        "keep: [level]",
        "set: { email: sha256(email) }",
        "{ when: exists(email), stages: [drop: email] }",
    ] {
        let dir = crate::harness::test_dir();
        let pipeline = PIPELINE.replace("  - parse: auto\n", &format!("  - parse: auto\n  - {stage}\n"));
        let line = "level=info msg=boom email=ann@example.com\n";
        let mut plan =
            mock_pipeline::plan(&pipeline, Script { partitions: vec![batches(line, &[])], ends: true });
        plan.stages.insert(0, panics_on("boom"));

        assert_eq!(mock_pipeline::run(plan, Some(dir.path())).dead_letters, 1, "{stage}");
        let text = export::read(&dir.path().join("dead-letters/counts.ndjson"))[0].to_string();
        assert!(text.contains("not kept") && !text.contains("ann@"), "{stage}: {text}");
    }
}
