//! Feeds a test's input to the engine in place of the plan's sources.
//!
//! One task sends all blocks through one inline lane, so their order holds across sources.
//! A multiline record ends with its block, and a script has no lifecycle events.

use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value, json};

use crate::base::config::pipeline_file::Component;
use crate::base::config::test_cases::{InputBlock, TestCase, TestInput};
use crate::base::config::{Diags, Settings, Size, suggest, units};
use crate::base::event::pod::{NAMESPACE_LABEL, POD_LABEL};
use crate::base::event::time::to_rfc3339;
use crate::base::event::{
    BoxFuture, FlushReason, Identity, Nanos, Origin, PartitionId, Schema, SharedOrigin, template_of,
};
use crate::base::lexer::date_order::DateOrders;
use crate::pipeline::plan::Plan;
use crate::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, Framing, sample_dates, sniff};
use crate::pipeline::sources::shared::{
    DynDecoder, PartitionSender, PartitionStart, RunMode, Shutdown, Source, SourceError, SourceSender,
};
use crate::pipeline::sources::{KINDS, container_files, docker};

const DEFAULT_CLOCK: &str = "2026-01-27T12:00Z";
const DEFAULT_CONTAINER: &str = "demo";
/// The start of the year 2200, which leaves the stages room to add their intervals.
const MAX_CLOCK: Nanos = 7_258_118_400_000_000_000;
/// Maximum number of lines in a test, because all events are kept in memory.
const MAX_LINES: usize = 10_000;
/// Maximum number of blocks in a test, because each one advances the clock of every log.
const MAX_BLOCKS: usize = 500;

/// A test's input, ready to send.
#[derive(Default)]
pub(super) struct Script {
    logs: Vec<ScriptedLog>,
    steps: Vec<ScriptStep>,
    /// The clock at the last block.
    pub(super) end_time: Nanos,
}

/// A partition: the blocks with the same source and origin.
struct ScriptedLog {
    source: usize,
    origin: Origin,
    decoder: Arc<dyn DynDecoder>,
}

struct ScriptStep {
    log: usize,
    time: Nanos,
    bytes: Vec<u8>,
}

impl Script {
    /// Prepares the input. The result is incomplete if an error was reported.
    pub(super) fn new(
        case: &TestCase,
        sources: &[Component],
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Script {
        let mut script = Script { end_time: start_time(case, settings, diags), ..Script::default() };
        let blocks = case.input.to_blocks();
        if blocks.len() > MAX_BLOCKS
            || blocks.iter().flat_map(|block| block.lines.lines()).count() > MAX_LINES
        {
            let message = format!("a test can have at most {MAX_LINES} lines in {MAX_BLOCKS} blocks");
            diags.error(settings.key_at(&["input"]), message, "too long", Some("split the test".into()));
            return script;
        }
        for (at, block) in blocks.iter().enumerate() {
            let Err((key, message, help)) = script.add(block, sources) else { continue };
            let range = match case.input {
                TestInput::Text(_) => settings.key_at(&["input"]),
                TestInput::Block(_) => settings.range_at(&["input", key]),
                TestInput::Blocks(_) => settings.range_at(&["input", &at.to_string(), key]),
            };
            diags.error(range, message, "here", help);
        }
        script
    }

    fn add(&mut self, block: &InputBlock, sources: &[Component]) -> Result<(), BlockError> {
        let source = find_source(block, sources)?;
        let pause = block.after.map_or(0, |after| Nanos::try_from(after.0.as_nanos()).unwrap_or(Nanos::MAX));
        if pause > MAX_CLOCK - self.end_time {
            return Err((
                "after",
                "the clock passes the year 2199".into(),
                Some("use a shorter time".into()),
            ));
        }
        self.end_time += pause;

        let settings = sources[source].settings.to_json();
        let kind = KINDS[sources[source].kind].name;
        let is_pod = kind == "kubernetes" && block.namespace.is_some();
        let is_container = is_pod || [docker::KIND.name, container_files::KIND.name].contains(&kind);
        let (origin, bytes) = match is_container {
            true => (container_origin(block), to_json_file(block, self.end_time)),
            false => {
                (text_origin(block, &settings)?, block.lines.lines().flat_map(|line| [line, "\n"]).collect())
            }
        };
        let bytes = bytes.into_bytes();
        let known = self.logs.iter().position(|log| log.source == source && log.origin == origin);
        let log = known.unwrap_or_else(|| {
            let framing = if is_container { Framing::Docker } else { sniff(&bytes) };
            let decoder = framing
                .sampling_decoder(line_limit(&settings), None, || sample_dates(&bytes, DateOrders::ANY));
            self.logs.push(ScriptedLog { source, origin, decoder });
            self.logs.len() - 1
        });
        self.steps.push(ScriptStep { log, time: self.end_time, bytes });
        Ok(())
    }

    /// Makes the plan read this script and nothing else.
    pub(super) fn replace_sources(self, plan: &mut Plan) {
        plan.run.lanes = Some(1);
        let (mut script, senders) = (Some(self), Arc::new(Mutex::new(Vec::new())));
        for planned in plan.sources.iter_mut().rev() {
            let schema = planned.source.schema();
            planned.source =
                Box::new(ScriptedSource { schema, senders: senders.clone(), script: script.take() });
        }
    }

    async fn send(self, senders: &[SourceSender]) {
        let mut partitions: Vec<PartitionSender> =
            self.logs.into_iter().enumerate().map(|(at, log)| log.open(at, senders)).collect();
        let mut now = None;
        for ScriptStep { log, time, bytes } in self.steps {
            if now.replace(time).is_some_and(|before| before < time) {
                flush(&mut partitions, time, FlushReason::Idle);
            }
            let mut permit = partitions[log].acquire(bytes.len()).await;
            permit.buffer.clear();
            permit.buffer.extend_from_slice(&bytes);
            // Stages take an event time that equals the read time for a missing one.
            let read_at = time + 1;
            partitions[log].send(permit, log as u128, 0, read_at, Value::Null, Some(FlushReason::EndOfText));
        }
        flush(&mut partitions, self.end_time, FlushReason::EndOfInput);
    }
}

fn flush(partitions: &mut [PartitionSender], now: Nanos, reason: FlushReason) {
    for partition in partitions {
        partition.send_marker(now, Value::Null, reason);
    }
}

impl ScriptedLog {
    fn open(self, number: usize, senders: &[SourceSender]) -> PartitionSender {
        let name = self.origin.deployment.clone().unwrap_or_else(|| "input".into());
        let origin = SharedOrigin::new(self.origin);
        let partition =
            PartitionId { key: number.to_string(), name, path: None, identity: Identity::Stream, origin };
        let start = PartitionStart { decoder: self.decoder, saved: None, seq: 0, start: Value::Null };
        senders[self.source].open(partition, start).run_inline()
    }
}

/// The key at fault, the message and the help.
type BlockError = (&'static str, String, Option<String>);

fn start_time(case: &TestCase, settings: &Settings<'_>, diags: &mut Diags) -> Nanos {
    let time = units::parse_time(case.clock.as_deref().unwrap_or(DEFAULT_CLOCK), true);
    time.filter(|time| (0..MAX_CLOCK).contains(time)).unwrap_or_else(|| {
        let help = Some(format!("write it like {DEFAULT_CLOCK}"));
        diags.error(settings.range_at(&["clock"]), "not a time between 1970 and 2199", "here", help);
        0
    })
}

fn find_source(block: &InputBlock, sources: &[Component]) -> Result<usize, BlockError> {
    let names = || sources.iter().map(|source| source.name.as_str());
    match block.source.as_deref() {
        Some(name) => names()
            .position(|known| known == name)
            .ok_or_else(|| ("source", format!("unknown source `{name}`"), suggest::help(name, names()))),
        None if sources.len() == 1 => Ok(0),
        None => {
            let help = names().next().map(|first| format!("name one: {{ source: {first}, lines: … }}"));
            Err(("source", "the pipeline has several sources".into(), help))
        }
    }
}

fn line_limit(settings: &Value) -> usize {
    let given = settings["longest_line"].as_str().or(settings["longest_record"].as_str());
    given.and_then(|text| Size::parse(text).ok()).map_or(DEFAULT_LINE_LIMIT, |size| size.0 as usize)
}

fn container_origin(block: &InputBlock) -> Origin {
    let name = block.deployment.as_deref().unwrap_or(DEFAULT_CONTAINER);
    let mut labels = Vec::from_iter(block.labels.clone());
    let mut container = name.to_owned();
    if let Some(namespace) = &block.namespace {
        labels.extend([
            (NAMESPACE_LABEL.to_owned(), namespace.clone()),
            (POD_LABEL.to_owned(), name.to_owned()),
        ]);
        container = format!("{name}/{name}");
    }

    Origin {
        deployment: Some(name.to_owned()),
        template: block.labels.get("template").map(String::as_str).or(template_of(name)).map(str::to_owned),
        container: Some(container),
        image: block.image.clone(),
        host: None,
        is_one_call: crate::containers::deployment::is_one_call(name, &labels, None),
        labels,
        resource: None,
    }
}

fn text_origin(block: &InputBlock, settings: &Value) -> Result<Origin, BlockError> {
    let given = [
        ("labels", !block.labels.is_empty()),
        ("namespace", block.namespace.is_some()),
        ("image", block.image.is_some()),
        ("stream", block.stream.is_some()),
    ];
    if let Some((key, _)) = given.into_iter().find(|(_, is_given)| *is_given) {
        return Err((key, format!("`{key}` needs a source that reads containers"), Some("remove it".into())));
    }
    let name = block.deployment.as_deref().or(settings["deployment"].as_str());
    let template = name.and_then(template_of).map(str::to_owned);
    Ok(Origin { deployment: name.map(str::to_owned), template, ..Origin::default() })
}

/// Frames the lines as Docker stores them.
fn to_json_file(block: &InputBlock, time: Nanos) -> String {
    let (stream, time) = (block.stream.unwrap_or_default(), to_rfc3339(time));
    let frame =
        |line: &str| json!({ "log": format!("{line}\n"), "stream": stream, "time": time }).to_string() + "\n";
    block.lines.lines().map(frame).collect()
}

/// Collects its sender. The source that the engine starts last has the script, and sends it.
struct ScriptedSource {
    schema: Schema,
    senders: Arc<Mutex<Vec<SourceSender>>>,
    script: Option<Script>,
}

impl Source for ScriptedSource {
    fn schema(&self) -> Schema {
        self.schema.clone()
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        _: RunMode,
        _: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        let ScriptedSource { senders, script, .. } = *self;
        let mut collected = senders.lock().unwrap_or_else(PoisonError::into_inner);
        collected.push(sender);
        let work = script.map(|script| (script, std::mem::take(&mut *collected)));
        Box::pin(async move {
            if let Some((script, senders)) = work {
                script.send(&senders).await;
            }
            Ok(())
        })
    }
}
