//! Tests on real files, with a consumer that decodes and checkpoints like the engine.

use std::collections::HashMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::base::config::document::{Node, NodeValue};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, DynStageState, EventId, FlushReason, Text};
use crate::pipeline::checkpoint::snapshot::SavedPartition;
use crate::pipeline::checkpoint::{FlushRecord, RawJson};
use crate::pipeline::sources::KINDS;
use crate::pipeline::sources::shared::sender::PartitionObserver;
use crate::pipeline::sources::shared::{DynDecoder, RunMode, Source, SourceBatch, SourceError, SourceSender};

struct RecordingObserver(Arc<Mutex<Observed>>);

impl PartitionObserver for RecordingObserver {
    fn opened(&self, _: usize, key: &str, start: &serde_json::Value) {
        if !start.is_null() {
            let begun = SavedPartition { position: RawJson::new(start), ..SavedPartition::default() };
            let mut seen = self.0.lock().unwrap();
            seen.starts.insert(key.to_owned(), begun.clone());
            seen.saved.insert(key.to_owned(), begun);
        }
    }
    fn ready(&self) {}
    fn forget(&self, key: &str) {
        let mut seen = self.0.lock().unwrap();
        seen.saved.remove(key);
        seen.starts.remove(key);
        seen.forgotten.push(key.to_owned());
    }
}

/// A received record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedRecord {
    pub(crate) partition: String,
    pub(crate) deployment: Option<String>,
    pub(crate) text: String,
    pub(crate) seq: u64,
    pub(crate) id: EventId,
    pub(crate) cut: bool,
}

/// Everything a run has delivered so far.
#[derive(Default)]
pub(crate) struct Observed {
    /// The counters of the run.
    pub(crate) progress: Arc<crate::base::telemetry::Progress>,
    pub(crate) records: Vec<ReceivedRecord>,
    /// State of each partition after its latest batch.
    pub(crate) saved: HashMap<String, SavedPartition>,
    pub(crate) ends: Vec<(String, FlushReason)>,
    pub(crate) largest: usize,
    pub(crate) gone: Vec<String>,
    /// Partitions whose saved state was dropped.
    pub(crate) forgotten: Vec<String>,
    /// Number of gap markers, which stop sinks from treating later records as replayed.
    pub(crate) skips: usize,
    pub(crate) opened: usize,
    /// Whether the consumer answers idle markers like a lane with nothing left to flush.
    reports_drained: bool,
    /// Seq of the last backlog record of each partition that caught up.
    pub(crate) backlogs: Vec<u64>,
    /// A snapshot of `saved` after each batch, with the number of records so far.
    history: Vec<(HashMap<String, SavedPartition>, usize)>,
    /// The start positions of new partitions, which are saved before any of their records is sent.
    starts: HashMap<String, SavedPartition>,
    /// The journal: the first position in each next file, with its partition.
    file_starts: Vec<(String, serde_json::Value)>,
}

/// Adds the journalled starts of files to the saved state, as the data directory does.
fn add_journal(saved: &mut HashMap<String, SavedPartition>, file_starts: &[(String, serde_json::Value)]) {
    for (key, start) in file_starts {
        let file_start = Some(start.clone());
        let record = FlushRecord { number: 0, seq: 0, now: 0, reason: None, processed_at: None, file_start };
        if let Some(partition) = saved.get_mut(key) {
            partition.cuts.push(record);
        }
    }
}

/// A running source.
pub(crate) struct Running {
    pub(crate) seen: Arc<Mutex<Observed>>,
    clock: Arc<clock::TestClock>,
    stop: watch::Sender<bool>,
    ended: std::thread::JoinHandle<Result<(), SourceError>>,
    consumer: std::thread::JoinHandle<()>,
}

fn node(value: &serde_json::Value) -> Node {
    let value = match value {
        serde_json::Value::String(text) => NodeValue::text(text, vec![0; text.len() + 1]),
        serde_json::Value::Bool(b) => NodeValue::Bool(*b),
        serde_json::Value::Array(items) => NodeValue::List(items.iter().map(node).collect()),
        serde_json::Value::Object(map) => {
            NodeValue::Map(map.iter().map(|(k, v)| (k.clone(), 0..1, node(v))).collect())
        }
        _ => NodeValue::Null,
    };
    Node { value, range: 0..1 }
}

pub(crate) fn build(kind: &str, dir: &Path, settings: serde_json::Value) -> Result<Box<dyn Source>, Diags> {
    let node = node(&settings);
    let mut diags = Diags::default();
    let kind = KINDS.iter().find(|k| k.name == kind).unwrap();
    (kind.build)(&Settings { node: &node, dir }, &mut diags).ok_or(diags)
}

fn consume(deliveries: Receiver<SourceBatch>, seen: &Mutex<Observed>) {
    type Reading = (Arc<dyn DynDecoder>, Box<dyn DynStageState>, u64);
    let mut open: HashMap<usize, Reading> = HashMap::new();
    for delivery in deliveries {
        let mut seen = seen.lock().unwrap();
        if let Some(opened) = delivery.opened {
            seen.opened += 1;
            let state = match opened.saved.as_ref().and_then(|s| s.memory.get().pop()) {
                Some((_, saved)) => opened.decoder.restore(&saved).unwrap(),
                None => opened.decoder.start(),
            };
            open.insert(delivery.number, (opened.decoder, state, opened.seq));
        }
        let key = delivery.partition.key.clone();
        if delivery.closed {
            seen.gone.push(key);
            open.remove(&delivery.number);
            continue;
        }
        let (decoder, state, seq) = open.get_mut(&delivery.number).unwrap();
        seen.skips += usize::from(delivery.gap);
        seen.backlogs.extend(delivery.caught_up.then_some(*seq));
        seen.largest = seen.largest.max(delivery.buffer.bytes.len());
        let mut batch = Batch::new(delivery.partition.clone(), Text::new(delivery.buffer));
        batch.seeds[0] = delivery.seed;
        (batch.offset, batch.lead) = (delivery.offset, delivery.lead);
        if delivery.starts_next_file {
            seen.file_starts.push((key.clone(), delivery.position.to_json()));
        }
        if !batch.text.buf().is_empty() {
            *seq = decoder.decode(state.as_mut(), &mut batch, *seq);
        }
        if let Some(end) = delivery.end {
            decoder.flush(state.as_mut(), &mut batch, delivery.read_at, end);
            seen.ends.push((key.clone(), end));
        }
        delivery.ticket.report_drained(|| seen.reports_drained);
        let mut scratch = Vec::new();
        for row in &batch.rows {
            let text = batch.text.plain(row.message, &mut scratch);
            seen.records.push(ReceivedRecord {
                partition: delivery.partition.name.clone(),
                deployment: batch.origin(row).origin.deployment.clone(),
                text: String::from_utf8_lossy(text).into_owned(),
                seq: row.key.seq,
                id: EventId::from_row(&batch, row),
                cut: row.flags.has(crate::base::event::RowFlags::TRUNCATED),
            });
        }
        if delivery.gap {
            continue;
        }
        let saved = SavedPartition {
            position: serde_json::from_str(&delivery.position.to_json().to_string()).unwrap(),
            seq: *seq,
            memory: RawJson::new(&vec![("decoder".to_owned(), state.save())]),
            ..SavedPartition::default()
        };
        seen.saved.insert(key, saved);
        // Bounded, because each entry is a full copy.
        if seen.history.len() < 10_000 && seen.saved.len() < 100 {
            let now = (seen.saved.clone(), seen.records.len());
            seen.history.push(now);
        }
    }
}

pub(crate) fn start(
    source: Box<dyn Source>,
    mode: RunMode,
    saved: HashMap<String, SavedPartition>,
) -> Running {
    start_with(source, mode, saved, 32 << 20)
}

pub(crate) fn start_with(
    source: Box<dyn Source>,
    mode: RunMode,
    saved: HashMap<String, SavedPartition>,
    budget: usize,
) -> Running {
    let (stop, shutdown) = watch::channel(false);
    let seen = Arc::new(Mutex::new(Observed::default()));
    let (sender, receiver) = channel();
    let (shared, watching) = (seen.clone(), RecordingObserver(seen.clone()));
    let progress = seen.lock().unwrap().progress.clone();
    let consumer = std::thread::spawn(move || consume(receiver, &shared));
    let ended = std::thread::spawn(move || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let emit = SourceSender::new(vec![sender], None, budget, saved, Arc::new(watching))
            .with_progress(progress)
            .for_source("s");
        runtime.block_on(source.run(emit, mode, shutdown))
    });
    Running { seen, clock: Arc::default(), stop, ended, consumer }
}

/// A source that runs a blocking reader.
struct Blocking<F>(F);

impl<F> Source for Blocking<F>
where
    F: FnOnce(
            SourceSender,
            crate::pipeline::sources::shared::Shutdown,
            tokio::runtime::Handle,
        ) -> Result<(), SourceError>
        + Send
        + 'static,
{
    fn schema(&self) -> crate::base::event::Schema {
        crate::base::event::Schema::default()
    }
    fn resumes(&self) -> bool {
        false
    }
    fn run(
        self: Box<Self>,
        sender: SourceSender,
        _: RunMode,
        shutdown: crate::pipeline::sources::shared::Shutdown,
    ) -> crate::base::event::BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            let handle = tokio::runtime::Handle::current();
            tokio::task::spawn_blocking(move || (self.0)(sender, shutdown, handle)).await.unwrap()
        })
    }
}

/// Runs a blocking reader to completion.
pub(crate) fn run_with(
    read: impl FnOnce(
        SourceSender,
        crate::pipeline::sources::shared::Shutdown,
        tokio::runtime::Handle,
    ) -> Result<(), SourceError>
    + Send
    + 'static,
) -> Observed {
    let (seen, result) = start(Box::new(Blocking(read)), RunMode::default(), HashMap::new()).join();
    result.unwrap();
    seen
}

impl Running {
    /// Waits until a condition holds; fails after two minutes.
    pub(crate) fn wait(&self, what: &str, condition: impl Fn(&Observed) -> bool) {
        let start = Instant::now();
        while !condition(&self.seen.lock().unwrap()) {
            let texts = || self.texts();
            assert!(start.elapsed() < Duration::from_mins(2), "{what}: {:?}", texts());
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        self.seen.lock().unwrap().records.iter().map(|r| r.text.clone()).collect()
    }

    pub(crate) fn wait_for(&self, texts: &[&str]) {
        self.wait(&format!("{texts:?}"), |seen| seen.records.len() >= texts.len());
        assert_eq!(self.texts(), texts);
    }

    pub(crate) fn stop(self) -> Observed {
        self.stop.send(true).unwrap();
        self.join().0
    }

    pub(crate) fn join(self) -> (Observed, Result<(), SourceError>) {
        let result = self.ended.join().unwrap();
        self.consumer.join().unwrap();
        (std::mem::take(&mut *self.seen.lock().unwrap()), result)
    }
}

pub(crate) fn once(kind: &str, dir: &Path, settings: serde_json::Value) -> Observed {
    let source = build(kind, dir, settings).unwrap();
    let (seen, result) =
        start(source, RunMode { once: true, from_now: false, live: false }, HashMap::new()).join();
    result.unwrap();
    seen
}

pub(crate) fn append(path: impl AsRef<Path>, text: &str) {
    let mut file = fs::OpenOptions::new().append(true).create(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

fn texts(seen: &Observed) -> Vec<&str> {
    seen.records.iter().map(|r| r.text.as_str()).collect()
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn paths(paths: &[&str]) -> serde_json::Value {
    serde_json::json!({ "paths": paths })
}

mod clock;
mod follow;
mod many;
mod model;
mod names;
mod removed;
mod rewritten;
mod whole;
mod zeros;
