//! The facts in a log that a diagnosis rests on.

use std::collections::HashMap;
use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use regex::bytes::Regex;

use crate::watch::with_defaults::with_defaults;
use mcpp::base::event::tool_calls::ERROR_MARK;
use mcpp::base::event::{Batch, Field, RowFlags, Value};
use mcpp::pipeline::stages::extract::program_catalog;

with_defaults! {
    /// Evidence found in one deployment's log.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Evidence {
        /// Records read.
        pub records: u64,
        /// Calls, errors, durations found.
        pub counts: [u64; 3],
        /// Calls without a tool name.
        pub nameless: u64,
        /// Calls that clients take for successes, although their results say `success: false`.
        pub unflagged: u64,
        /// Rank of the log format that each signal is counted from; 255 for none.
        pub format_ranks: [u8; 3] = [mcpp::base::event::NO_FORMAT; 3],
        /// Index of the first library in the program catalog that the log matches.
        pub library: Option<usize>,
        /// Index of the first other entry that it matches.
        pub program: Option<usize>,
        /// Whether records are line-wrapped by Rich.
        pub wrapped: bool,
        /// Whether the log contains JSON-RPC messages.
        pub protocol: bool,
        /// Whether the log contains lines of `mcpp wrap` or `mcpp proxy`.
        pub relay: bool,
        /// The lowest port on which the server reports listening.
        pub port: Option<u16>,
        /// Whether the server reports listening on 127.0.0.1.
        pub loopback: bool,
    }
}

impl Evidence {
    /// Whether nothing was read.
    pub fn is_empty(&self) -> bool {
        self.records == 0 && self.counts == [0; 3]
    }

    /// Whether the log is that of an MCP server.
    pub fn shows_mcp(&self) -> bool {
        self.protocol || self.relay || self.program.is_some() || self.counts.iter().any(|count| *count > 0)
    }

    /// Adds the evidence of other records.
    pub fn merge(&mut self, other: &Evidence) {
        self.records += other.records;
        self.nameless += other.nameless;
        self.unflagged += other.unflagged;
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

/// Evidence by container id, or by `NAMESPACE/NAME` of a workload. Other records count for their deployment, or else for their partition.
pub type EvidenceByContainer = HashMap<Box<str>, Evidence>;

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

/// Whether a line has a relay's mark, or a result, with `success: false`. A result's text is JSON within JSON.
fn denies_success(text: &[u8]) -> bool {
    static DENIAL: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?s-u)result(?:\.|\\*":.*\\*")success\\*": ?false"#).expect("the pattern is valid")
    });
    DENIAL.is_match(text)
}

/// Finds evidence in batches.
pub struct EvidenceScanner {
    search: AhoCorasick,
    /// The meaning of each pattern of `search`.
    markers: Vec<Marker>,
}

impl Default for EvidenceScanner {
    fn default() -> EvidenceScanner {
        let servers = program_catalog::all().enumerate().flat_map(|(at, program)| {
            let marker = if program.library { Marker::Library(at) } else { Marker::Program(at) };
            program.detect.log.iter().map(move |text| (text.as_str(), marker))
        });
        let (texts, markers): (Vec<&str>, Vec<Marker>) = servers.chain(MARKERS).unzip();
        let search = AhoCorasick::new(texts).expect("a few short patterns always compile");
        EvidenceScanner { search, markers }
    }
}

impl EvidenceScanner {
    /// Adds the evidence in a batch that has passed `extract: tools`.
    pub fn absorb(&self, scratch: &mut EvidenceByContainer, batch: &Batch) {
        let mut all = vec![Evidence::default(); batch.origins.len()];
        for calls in &batch.calls {
            if let Some(seen) = all.get_mut(usize::from(calls.origin)) {
                seen.merge(&Evidence { format_ranks: calls.formats.into(), ..Evidence::default() });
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
                let text = batch.text.plain(row.raw, &mut plain);
                let is_success = (call || has(Field::TOOL_DURATION)) && !has(Field::TOOL_ERROR);
                let lacks_flag =
                    is_success || call && batch.own_value(row, ERROR_MARK.as_bytes()) != Value::Missing;
                seen.unflagged += u64::from(lacks_flag && denies_success(text));
                self.scan(text, seen);
            }
        }
        for (origin, seen) in batch.origins.iter().zip(&all) {
            if *seen != Evidence::default() {
                let workload = origin.origin.workload_id();
                let key = workload
                    .as_deref()
                    .or(origin.origin.container.as_deref())
                    .or(origin.origin.deployment.as_deref());
                let key = key.unwrap_or(batch.partition.server_name());
                scratch.entry(key.into()).or_default().merge(seen);
            }
        }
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
