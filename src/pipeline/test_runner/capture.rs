//! Records the output of a plan's sinks. The real sinks encode the events, but are never opened.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::{Map, Value};

use crate::base::config::{Diags, Settings};
use crate::base::event::{Event, Schema};
use crate::base::metrics::MetricsSnapshot;
use crate::base::sorting::IntoMap as _;
use crate::base::text::ndjson;
use crate::pipeline::plan::{Branch, Plan};
use crate::pipeline::sinks::shared::metric_sink::MetricSink;
use crate::pipeline::sinks::shared::network_sink::{NetworkSink, Request};
use crate::pipeline::sinks::shared::{AnySink, Chunk, ChunkOrigin, ChunkResult, SendError, Sink};

/// The key of an event as its sink encodes it.
pub(super) const BODY: &str = "_body";

/// An event's NDJSON members, and the sink's own, which start with `_`.
pub(super) type CapturedEvent = Map<String, Value>;

/// Everything that one sink received.
#[derive(Default)]
pub(super) struct SinkOutput {
    pub(super) events: Vec<CapturedEvent>,
    pub(super) dead_letters: Vec<CapturedEvent>,
    pub(super) metrics: Arc<MetricsSnapshot>,
}

/// A handle to a [`SinkOutput`].
#[derive(Clone, Default)]
pub(super) struct SharedOutput(Arc<Mutex<SinkOutput>>);

impl SharedOutput {
    pub(super) fn lock(&self) -> MutexGuard<'_, SinkOutput> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Replaces every sink, and returns the outputs by name.
pub(super) fn replace_sinks(plan: &mut Plan) -> BTreeMap<String, SharedOutput> {
    let mut outputs = BTreeMap::new();
    for branch in std::mem::take(&mut plan.branches) {
        let output = SharedOutput::default();
        outputs.insert(branch.name.clone(), output.clone());
        let sink = match branch.sink {
            AnySink::Metrics(_) => AnySink::Metrics(Box::new(output)),
            real => AnySink::Sink(Box::new(CaptureSink { real, output })),
        };
        plan.branches.push(Branch { sink, ..branch });
    }
    outputs
}

impl MetricSink for SharedOutput {
    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        self.lock().metrics = metrics;
    }
}

struct CaptureSink {
    real: AnySink,
    output: SharedOutput,
}

impl Sink for CaptureSink {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        chunk.count += 1;
        let mut captured = to_members(&event);
        match &self.real {
            AnySink::Network(sink) if !sink.accepts(&event) => return,
            AnySink::Network(sink) => {
                if let Err(reason) = add_request(sink.as_ref(), event, &mut captured) {
                    captured.insert("_reason".into(), reason.into());
                    return self.output.lock().dead_letters.push(captured);
                }
            }
            AnySink::Sink(sink) => {
                let mut encoded = Chunk::default();
                sink.encode(event, &mut encoded);
                captured.insert(BODY.into(), to_body(&encoded.bytes));
                captured.extend(encoded.groups.pop().map(|path| ("_path".into(), path.into())));
            }
            AnySink::Summary(_) | AnySink::Metrics(_) => {}
        }
        self.output.lock().events.push(captured);
    }

    fn send(&self, _: &ChunkOrigin, _: &Chunk) -> Result<ChunkResult, SendError> {
        Ok(ChunkResult::AllStored)
    }
}

fn to_members(event: &Event<'_>) -> CapturedEvent {
    let mut line = Vec::new();
    ndjson::encode(event, None, &mut line);
    // Members are read one by one, because a record's value may exceed serde's limits on depth or magnitude.
    let members: BTreeMap<String, Box<serde_json::value::RawValue>> =
        serde_json::from_slice(&line).unwrap_or_default();
    members
        .into_iter()
        .map(|(key, raw)| (key, serde_json::from_str(raw.get()).unwrap_or_else(|_| Value::from(raw.get()))))
        .into_members()
}

/// Adds an event's body and routing. The error is the reason for a dead letter.
fn add_request(sink: &dyn NetworkSink, event: Event<'_>, captured: &mut CapturedEvent) -> Result<(), String> {
    let mut encoded = Chunk::default();
    sink.encode(event, &mut encoded);
    let request = Request::from_chunk(encoded);
    for frame in request.iter_frames() {
        captured.insert(BODY.into(), to_body(&sink.dead_letter_body(&frame)));
        for (key, value) in sink.preview(request.group(), &frame)? {
            captured.insert(format!("_{key}"), value.into());
        }
    }
    sink.build_body(&request).map(drop)
}

/// Reads a JSON object or array as such, and anything else as text.
fn to_body(bytes: &[u8]) -> Value {
    match serde_json::from_slice::<Value>(bytes) {
        Ok(json) if json.is_object() || json.is_array() => json,
        _ => String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(bytes)).into_owned().into(),
    }
}
