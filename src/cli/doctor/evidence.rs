//! Collects evidence from deployment logs with an internal pipeline.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use aho_corasick::AhoCorasick;
use regex::bytes::Regex;
use serde_json::{Value as Json, json};
use tokio::sync::{oneshot, watch};

use crate::config::flag_sources::FlagSources;
use crate::config::{Diags, Settings};
use crate::engine::{self, EngineOptions};
use crate::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use crate::event::{Batch, Field, Nanos, RowFlags, Schema, Value, time};
use crate::output::{AnySink, SendError, SummarySink};
use crate::plan::{self, Plan};
use crate::stages::extract::program_catalog;
use crate::telemetry::error_chain;

/// Evidence found in one deployment's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Evidence {
    /// Records read.
    pub(super) records: u64,
    /// Calls, errors, durations found.
    pub(super) counts: [u64; 3],
    /// Calls without a tool name.
    pub(super) nameless: u64,
    /// Rank of the log format that each signal is counted from; 255 for none.
    pub(super) format_ranks: [u8; 3],
    /// Index of the first library in the program catalog that the log matches.
    pub(super) library: Option<usize>,
    /// Index of the first other entry that it matches.
    pub(super) program: Option<usize>,
    /// Whether records are line-wrapped by Rich.
    pub(super) wrapped: bool,
    /// Whether the log contains JSON-RPC messages.
    pub(super) protocol: bool,
    /// Whether the log contains lines of `mcpp wrap` or `mcpp proxy`.
    pub(super) relay: bool,
    /// The lowest port on which the server reports listening.
    pub(super) port: Option<u16>,
    /// Whether the server reports listening on 127.0.0.1.
    pub(super) loopback: bool,
}

impl Default for Evidence {
    fn default() -> Evidence {
        Evidence {
            records: 0,
            counts: [0; 3],
            nameless: 0,
            format_ranks: [u8::MAX; 3],
            library: None,
            program: None,
            wrapped: false,
            protocol: false,
            relay: false,
            port: None,
            loopback: false,
        }
    }
}

impl Evidence {
    /// Whether nothing was read.
    pub(super) fn is_empty(&self) -> bool {
        self.records == 0 && self.counts == [0; 3]
    }

    fn merge(&mut self, other: &Evidence) {
        self.records += other.records;
        self.nameless += other.nameless;
        for signal in 0..3 {
            self.counts[signal] += other.counts[signal];
            self.format_ranks[signal] = self.format_ranks[signal].min(other.format_ranks[signal]);
        }
        keep_lowest(&mut self.library, other.library);
        keep_lowest(&mut self.program, other.program);
        self.wrapped |= other.wrapped;
        self.protocol |= other.protocol;
        self.relay |= other.relay;
        self.loopback |= other.loopback;
        keep_lowest(&mut self.port, other.port);
    }
}

fn keep_lowest<T: Ord>(lowest: &mut Option<T>, other: Option<T>) {
    *lowest = lowest.take().into_iter().chain(other).min();
}

/// Evidence by container id. Records without a container count for their deployment, or else for their partition.
pub(super) type EvidenceByContainer = HashMap<Box<str>, Evidence>;

/// The meaning of a text in a record.
#[derive(Clone, Copy, Debug)]
enum Marker {
    /// The server uses the library with this index in the program catalog.
    Library(usize),
    /// The server is the program with this index.
    Program(usize),
    /// A Rich continuation line, which is indented to the message column.
    Wrapped,
    /// A JSON-RPC message.
    Protocol,
    /// A line of `mcpp wrap` or `mcpp proxy`.
    Relay,
    /// The record may name the server's port.
    Listening,
}

const MARKERS: [(&str, Marker); 6] = [
    ("\n                             ", Marker::Wrapped),
    (r#""jsonrpc":"2.0""#, Marker::Protocol),
    (r#""logger":"mcpp.wrap""#, Marker::Relay),
    (r#""logger":"mcpp.proxy""#, Marker::Relay),
    ("unning ", Marker::Listening),
    ("istening ", Marker::Listening),
];

/// Returns the port in a line such as `running on http://0.0.0.0:8000` or `listening on port 8000`, and whether
/// the address is 127.0.0.1. Many servers print `localhost` for any address.
fn listening_port(text: &[u8]) -> Option<(u16, bool)> {
    static PORT: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?i-u)(?:running|listening) (?:on|at)\b.{0,40}?(?:port |(?:\.0\.[01]|localhost|\]| ):)(\d{2,5})\b";
        Regex::new(pattern).expect("the pattern is valid")
    });
    let found = PORT.captures(text)?;
    let port = std::str::from_utf8(&found[1]).ok()?.parse().ok()?;
    Some((port, memchr::memmem::find(&found[0], b"127.0.0.1:").is_some()))
}

/// Sink that collects evidence.
struct EvidenceSink {
    search: AhoCorasick,
    /// The meaning of each pattern of `search`.
    markers: Vec<Marker>,
    found: Arc<Mutex<EvidenceByContainer>>,
}

impl EvidenceSink {
    fn new(found: Arc<Mutex<EvidenceByContainer>>) -> EvidenceSink {
        let servers = program_catalog::all().enumerate().flat_map(|(at, program)| {
            let marker = if program.library { Marker::Library(at) } else { Marker::Program(at) };
            program.detect.log.iter().map(move |text| (text.as_str(), marker))
        });
        let (texts, markers): (Vec<&str>, Vec<Marker>) = servers.chain(MARKERS).unzip();
        let search = AhoCorasick::new(texts).expect("a few short patterns always compile");
        EvidenceSink { search, markers, found }
    }

    fn scan(&self, text: &[u8], evidence: &mut Evidence) {
        for found in self.search.find_overlapping_iter(text) {
            match self.markers[found.pattern().as_usize()] {
                Marker::Library(at) => keep_lowest(&mut evidence.library, Some(at)),
                Marker::Program(at) => keep_lowest(&mut evidence.program, Some(at)),
                Marker::Wrapped => evidence.wrapped = true,
                Marker::Protocol => evidence.protocol = true,
                Marker::Relay => evidence.relay = true,
                Marker::Listening => {
                    let near = &text[found.start().saturating_sub(1)..text.len().min(found.end() + 80)];
                    let Some((port, is_loopback)) = listening_port(near) else { continue };
                    keep_lowest(&mut evidence.port, Some(port));
                    evidence.loopback |= is_loopback;
                }
            }
        }
    }
}

impl Reducer for EvidenceSink {
    type Delta = EvidenceByContainer;

    fn absorb(&self, scratch: &mut EvidenceByContainer, batch: &Batch) {
        let mut all = vec![Evidence::default(); batch.origins.len()];
        for calls in &batch.calls {
            if let Some(seen) = all.get_mut(usize::from(calls.origin)) {
                seen.merge(&Evidence { format_ranks: calls.formats, ..Evidence::default() });
            }
        }
        let mut plain = Vec::new();
        for at in batch.alive() {
            let row = &batch.rows[at];
            let Some(seen) = all.get_mut(usize::from(row.origin)) else { continue };
            let has = |field: Field| !matches!(batch.value(at, field), Value::Missing);
            let call = batch.value(at, Field::TOOL_CALL) == Value::Bool(true);
            seen.counts[0] += u64::from(call);
            seen.counts[1] += u64::from(has(Field::TOOL_ERROR));
            seen.counts[2] += u64::from(has(Field::TOOL_DURATION));
            seen.nameless += u64::from(call && !has(Field::TOOL_NAME));
            if !row.flags.has(RowFlags::EMITTED) {
                seen.records += 1;
                self.scan(batch.text.plain(row.raw, &mut plain), seen);
            }
        }
        for (origin, seen) in batch.origins.iter().zip(&all) {
            if *seen != Evidence::default() {
                let key = origin.origin.container.as_deref().or(origin.origin.deployment.as_deref());
                let key = key.unwrap_or(&batch.partition.name);
                scratch.entry(key.into()).or_default().merge(seen);
            }
        }
    }

    fn merge(&self, into: &mut EvidenceByContainer, from: &mut EvidenceByContainer) {
        for (key, seen) in std::mem::take(from) {
            into.entry(key).or_default().merge(&seen);
        }
    }
}

impl SummarySink for EvidenceSink {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn finish(&self, total: &AnyAggregate) -> Result<(), SendError> {
        let total: &EvidenceByContainer = total.downcast_ref().expect(OWN_STATE);
        self.found.lock().unwrap_or_else(PoisonError::into_inner).clone_from(total);
        Ok(())
    }
}

/// Reads a source to its current end, ignoring records before `since`. Prints the reason and returns `None` on failure.
pub(super) fn read(source: &Json, since: Option<Nanos>) -> Option<EvidenceByContainer> {
    let mut stages = vec![json!({ "parse": "auto" }), json!({ "extract": "tools" })];
    stages.extend(since.map(|since| json!({ "period": { "since": time::to_rfc3339(since) } })));
    let pipeline = json!({
        "name": "doctor",
        "sources": { "input": source },
        "stages": stages,
        "sinks": { "evidence": { "blackhole": {} } },
    });
    let checked =
        Plan::from_flags("doctor", &pipeline, FlagSources::default(), &plan::CheckOptions::default());
    let Some(mut plan) = checked.plan else {
        crate::cli::check::print_report(&checked.report);
        return None;
    };
    let found = Arc::new(Mutex::default());
    for branch in &mut plan.branches {
        branch.sink = AnySink::Summary(Box::new(EvidenceSink::new(found.clone())));
    }
    let (stop, _) = watch::channel(false);
    let outcome =
        engine::run(plan, EngineOptions { once: true, fail_fast: true, ..EngineOptions::default() }, &stop)
            .inspect_err(|error| crate::cli::print_notice(&error_chain(error)))
            .ok()?;
    // The diagnosis explains a container's unreadable log.
    if source.get("docker").is_none() && !outcome.failed.is_empty() {
        outcome.failed.iter().for_each(|message| crate::cli::print_notice(message));
        return None;
    }
    let found = std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
    Some(found)
}

/// Runs `read` on a background thread that does not delay process exit.
pub(super) async fn read_in_background(source: Json, since: Option<Nanos>) -> Option<EvidenceByContainer> {
    let (done, result) = oneshot::channel();
    crate::cli::in_background(move || drop(done.send(read(&source, since))));
    result.await.ok().flatten()
}
