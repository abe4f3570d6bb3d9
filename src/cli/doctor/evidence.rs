//! Collects evidence from deployment logs with an internal pipeline.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use aho_corasick::AhoCorasick;
use serde_json::{Value as Json, json};
use tokio::sync::{oneshot, watch};

use crate::config::flag_sources::FlagSources;
use crate::config::{Diags, Settings};
use crate::engine::{self, EngineOptions};
use crate::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use crate::event::{Batch, Field, RowFlags, Schema, Value};
use crate::output::{AnySink, SendError, SummarySink};
use crate::plan::{self, Plan};

use super::rules::SERVERS;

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
    /// Bit set of the [`SERVERS`] whose markers were found.
    pub(super) servers: u16,
    /// Whether records are line-wrapped by Rich.
    pub(super) wrapped: bool,
    /// Whether the log contains JSON-RPC messages.
    pub(super) protocol: bool,
}

impl Default for Evidence {
    fn default() -> Evidence {
        Evidence {
            records: 0,
            counts: [0; 3],
            nameless: 0,
            format_ranks: [u8::MAX; 3],
            servers: 0,
            wrapped: false,
            protocol: false,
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
        self.servers |= other.servers;
        self.wrapped |= other.wrapped;
        self.protocol |= other.protocol;
    }
}

/// Evidence by container id, or by partition name for records without a container.
pub(super) type EvidenceByContainer = HashMap<Box<str>, Evidence>;

/// Start of a Rich continuation line, which is indented to the message column.
const WRAPPED: &str = "\n                             ";

/// Marker of a JSON-RPC message.
const PROTOCOL: &str = r#""jsonrpc":"2.0""#;

/// Sink that collects evidence.
struct EvidenceSink {
    /// Matches the server markers, then [`WRAPPED`] and [`PROTOCOL`].
    search: AhoCorasick,
    /// The server index of each marker.
    servers: Vec<usize>,
    found: Arc<Mutex<EvidenceByContainer>>,
}

impl EvidenceSink {
    fn new(found: Arc<Mutex<EvidenceByContainer>>) -> EvidenceSink {
        let markers =
            SERVERS.iter().enumerate().flat_map(|(at, server)| server.markers.iter().map(move |s| (at, *s)));
        let (servers, mut texts): (Vec<usize>, Vec<&str>) = markers.unzip();
        texts.extend([WRAPPED, PROTOCOL]);
        let search = AhoCorasick::new(texts).expect("a few short patterns always compile");
        EvidenceSink { search, servers, found }
    }

    fn scan(&self, text: &[u8], evidence: &mut Evidence) {
        for sign in self.search.find_iter(text) {
            let sign = sign.pattern().as_usize();
            match self.servers.get(sign) {
                Some(server) => evidence.servers |= 1 << server,
                None if sign == self.servers.len() => evidence.wrapped = true,
                None => evidence.protocol = true,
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
                let key = origin.origin.container.as_deref().unwrap_or(&batch.partition.name);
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

/// Reads a source to its current end. Returns `None` on failure.
pub(super) fn read(source: &Json) -> Option<EvidenceByContainer> {
    let pipeline = json!({
        "name": "doctor",
        "sources": { "input": source },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }],
        "sinks": { "evidence": { "blackhole": {} } },
    });
    let mut plan =
        Plan::from_flags("doctor", &pipeline, FlagSources::default(), &plan::CheckOptions::default()).plan?;
    let found = Arc::new(Mutex::default());
    for branch in &mut plan.branches {
        branch.sink = AnySink::Summary(Box::new(EvidenceSink::new(found.clone())));
    }
    let (stop, _) = watch::channel(false);
    engine::run(plan, EngineOptions { once: true, fail_fast: true, ..EngineOptions::default() }, &stop)
        .ok()?;
    let found = std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
    Some(found)
}

/// Runs `read` on a background thread that does not delay process exit.
pub(super) async fn read_in_background(source: Json) -> Option<EvidenceByContainer> {
    let (done, result) = oneshot::channel();
    crate::cli::in_background(move || drop(done.send(read(&source))));
    result.await.ok().flatten()
}
