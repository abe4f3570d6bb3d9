//! A scripted source and a recording sink, for running the engine in-process.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::Event;
use mcpp::base::event::{BoxFuture, FlushReason, Identity, PartitionId, Schema};
use mcpp::pipeline::checkpoint::snapshot::SavedPartition;
use mcpp::pipeline::engine::{self, RunOutcome};
use mcpp::pipeline::plan::{Branch, Plan, PlannedSource, PlannedStage};
use mcpp::pipeline::sinks::shared::delivery::DeliverySettings;
use mcpp::pipeline::sinks::shared::{
    AnySink, Chunk, ChunkOrigin, ChunkResult, FrameResult, Rejection, SendError, Sink,
};
use mcpp::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, LineDecoder, PrefixLayout};
use mcpp::pipeline::sources::shared::{PartitionStart, RunMode, Shutdown, Source, SourceError, SourceSender};
use mcpp::pipeline::stages::{Map, Stage};
use serde_json::{Value, json};
use tokio::sync::watch;

/// One action of the scripted source.
#[derive(Clone, Debug)]
pub enum Step {
    /// Sends a batch.
    Bytes(Vec<u8>),
}

/// Splits text into batches that end after the given line indices.
pub fn batches(text: &str, ends: &[usize]) -> Vec<Step> {
    let mut steps = vec![Vec::new()];
    for (at, line) in text.split_inclusive('\n').enumerate() {
        steps.last_mut().unwrap().extend_from_slice(line.as_bytes());
        if ends.contains(&at) {
            steps.push(Vec::new());
        }
    }
    steps.into_iter().filter(|bytes| !bytes.is_empty()).map(Step::Bytes).collect()
}

/// A source with one partition for each list of steps.
pub struct Script {
    /// The steps of each partition.
    pub partitions: Vec<Vec<Step>>,
    /// Whether the input ends after the last step.
    pub ends: bool,
}

/// An open schema that allows any field.
fn schema() -> Schema {
    let mut schema = Schema::default();
    schema.open = true;
    schema
}

impl Source for Script {
    fn schema(&self) -> Schema {
        schema()
    }

    fn resumes(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        _mode: RunMode,
        _shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            let mut open = Vec::new();
            for (number, steps) in self.partitions.into_iter().enumerate() {
                let key = format!("script/{number}");
                let saved = sender.resume(&key);
                let (step, offset, seq) = resume_point(saved.as_ref());
                let opened = PartitionStart {
                    decoder: Arc::new(LineDecoder::new(PrefixLayout::default(), DEFAULT_LINE_LIMIT)),
                    saved: saved.map(Box::new),
                    seq,
                    start: json!({ "step": 0, "offset": 0 }),
                };
                let partition = PartitionId {
                    name: key.clone(),
                    key,
                    path: None,
                    identity: Identity::File,
                    origin: Arc::default(),
                };
                open.push((sender.open(partition, opened), steps, step, offset));
            }
            sender.ready();
            for (mut partition_sender, steps, first, mut offset) in open {
                for (at, step) in steps.iter().enumerate().skip(first) {
                    let position = |offset: u64| json!({ "step": at + 1, "offset": offset });
                    match step {
                        Step::Bytes(bytes) => {
                            let mut permit = partition_sender.acquire(bytes.len()).await;
                            permit.buffer.clear();
                            permit.buffer.extend_from_slice(bytes);
                            let start = offset;
                            offset += bytes.len() as u64;
                            partition_sender.send(permit, 7, start, 0, position(offset), None);
                        }
                    }
                }
                if self.ends {
                    let position = json!({ "step": steps.len(), "offset": offset });
                    partition_sender.send_marker(i64::MAX, position, FlushReason::EndOfInput);
                }
            }
            Ok(())
        })
    }
}

fn resume_point(saved: Option<&SavedPartition>) -> (usize, u64, u64) {
    let Some(saved) = saved else { return (0, 0, 0) };
    let number = |key: &str| saved.position.get()[key].as_u64().unwrap_or(0);
    (number("step") as usize, number("offset"), saved.seq)
}

/// How a [`RecordingSink`] responds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SinkMode {
    /// Everything is stored.
    Stored,
    /// The destination is unreachable.
    Down,
    /// Frames that contain this text are rejected. Every second one of the others is busy at first.
    Mixed(&'static str),
}

/// A sink that records the ids and messages it receives.
pub struct RecordingSink {
    mode: SinkMode,
    recorded: RecordedEvents,
    calls: AtomicU64,
}

/// The ids and messages of a [`RecordingSink`], in arrival order.
pub type RecordedEvents = Arc<Mutex<Vec<(String, String)>>>;

/// A branch with a recording sink.
pub fn recording_branch(name: &str, mode: SinkMode) -> (Branch, RecordedEvents) {
    let recorded = RecordedEvents::default();
    let sink = RecordingSink { mode, recorded: recorded.clone(), calls: AtomicU64::new(0) };
    let branch = Branch {
        name: name.to_owned(),
        kind: "keep",
        stages: Vec::new(),
        aggregator: None,
        downstream: Vec::new(),
        late_of: None,
        delivery: DeliverySettings::default(),
        spool: None,
        sink: AnySink::Sink(Box::new(sink)),
    };
    (branch, recorded)
}

/// The recorded messages, without ids.
pub fn messages(recorded: &RecordedEvents) -> Vec<String> {
    recorded.lock().unwrap().iter().map(|(_, message)| message.clone()).collect()
}

impl Sink for RecordingSink {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let mut scratch = Vec::new();
        let plain = event.batch.text.plain(event.row().message, &mut scratch);
        chunk.bytes.extend_from_slice(plain);
        chunk.end_frame(&event, Some(event.id()));
    }

    fn open(&self, _: Option<&Value>) -> Result<(), SendError> {
        Ok(())
    }

    fn send(&self, _: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        let store = |at: usize| {
            let id = chunk.frames[at].id.unwrap().to_string();
            self.recorded.lock().unwrap().push((id, String::from_utf8_lossy(chunk.body(at)).into_owned()));
            FrameResult::Stored
        };
        let frame_result = |at: usize| match self.mode {
            SinkMode::Mixed(bad) if String::from_utf8_lossy(chunk.body(at)).contains(bad) => {
                FrameResult::Rejected(Rejection::from_reason("bad"))
            }
            SinkMode::Mixed(_) if at % 2 == 1 && call.is_multiple_of(2) => FrameResult::Busy,
            _ => store(at),
        };
        match self.mode {
            SinkMode::Down => Err(SendError::Unreachable {
                destination: "nowhere".to_owned(),
                cause: std::io::ErrorKind::ConnectionRefused.into(),
            }),
            _ => Ok(ChunkResult::Each((0..chunk.frames.len()).map(frame_result).collect())),
        }
    }

    fn close(&self) -> Result<(), SendError> {
        Ok(())
    }
}

/// Plans a pipeline and replaces its sources with `script`.
#[track_caller]
pub fn plan(text: &str, script: Script) -> Plan {
    let checked = Plan::from_text("script.yaml", text, &mcpp::pipeline::plan::CheckOptions::default());
    let Some(mut plan) = checked.plan else {
        panic!("{}", checked.report.to_text(mcpp::base::config::report::ReportStyle::default()))
    };
    plan.sources =
        vec![PlannedSource { name: "script".to_owned(), kind: "script", source: Box::new(script) }];
    plan
}

/// A stage that panics on events whose message contains `word`.
pub fn panics_on(word: &'static str) -> PlannedStage {
    struct Panics(&'static str);
    impl Map for Panics {
        fn check(&self, input: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
            input.clone()
        }
        fn apply(&self, batch: &mut mcpp::base::event::Batch) {
            for at in batch.alive() {
                let mut scratch = Vec::new();
                let message = batch.text.plain(batch.rows[at].message, &mut scratch);
                let found = message.windows(self.0.len()).any(|part| part == self.0.as_bytes());
                assert!(!found, "a marked line");
            }
        }
    }
    PlannedStage {
        kind: "panics",
        key: "main/panics/0/0".to_owned(),
        stage: Stage::Map(Box::new(Panics(word))),
        schema: schema(),
    }
}

/// Runs a plan to the end of its sources; every branch must account for every event.
#[track_caller]
pub fn run(plan: Plan, data_dir: Option<&Path>) -> RunOutcome {
    let (stop, _) = watch::channel(false);
    run_with(plan, data_dir, &stop)
}

/// Like `run`, with shutdown already requested: sinks that cannot send give up at the plan's deadline.
#[track_caller]
pub fn run_until_stopped(plan: Plan, data_dir: &Path) -> RunOutcome {
    let (stop, _) = watch::channel(true);
    run_with(plan, Some(data_dir), &stop)
}

#[track_caller]
fn run_with(plan: Plan, data_dir: Option<&Path>, stop: &watch::Sender<bool>) -> RunOutcome {
    let forwarding = engine::Forwarding { data_dir: data_dir.map(Path::to_owned), ..Default::default() };
    let options = engine::EngineOptions::new(engine::Purpose::Forward(forwarding), engine::Extent::ToEnd);
    let outcome = engine::run(plan, options, stop).unwrap();
    for (name, counters) in &outcome.branches {
        assert_eq!(counters.unaccounted(), 0, "{name}: {counters:?}");
    }
    outcome
}

/// The counters of the named branch.
#[track_caller]
pub fn branch_counters(outcome: &RunOutcome, branch: &str) -> Arc<mcpp::base::telemetry::BranchCounters> {
    let found = outcome.branches.iter().find(|(name, _)| name == branch);
    found.unwrap_or_else(|| panic!("no branch {branch}")).1.clone()
}
