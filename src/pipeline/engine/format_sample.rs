//! Judges by a log's first records whether `parse` has understood its format.
//!
//! JSON is understood even without times and levels, but a condition on the level cannot judge it then.
//!
//! A read with an end asks for the verdict afterwards. Any other run warns as soon as the sample is large enough.

mod banner;

use crate::base::event::{Batch, Identity, NO_TIME, PartitionId, RowFlags, json};
use crate::base::masking::mask_log_text;
use crate::base::text::human::{bytes, clean};
use banner::BannerSigns;

/// A log of one record that is longer than this, and has no level and no call, is a document of an unknown layout.
const HUGE_RECORD: u64 = 64 << 10;

/// The length of a quoted first line, in characters.
const QUOTED_LEN: usize = 100;

/// A growing log is judged by this many records, because many programs print plain lines before their logger starts.
const ENOUGH_RECORDS: u64 = 100;

/// What the records of a log have shown so far.
#[derive(Debug, Default)]
pub(super) struct FormatSample {
    /// Its start, without secrets.
    pub first_line: String,
    bytes: u64,
    lines: u64,
    joined: u64,
    /// The JSON objects among the first records.
    objects: u64,
    /// The number of those first records.
    judged: u64,
    has_times: bool,
    has_levels_or_calls: bool,
    is_table: bool,
    banner: BannerSigns,
    /// Whether a condition of the run reads the level.
    is_level_needed: bool,
}

/// Why a log's records may say less than they seem to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    /// With the reason.
    UnknownFormat(String),
    /// The log is JSON without levels, and a condition reads them.
    NoLevels,
}

impl FormatSample {
    pub fn new(is_level_needed: bool) -> FormatSample {
        FormatSample { is_level_needed, ..FormatSample::default() }
    }

    /// Whether a log needs a format. A container's lines have their times without one.
    pub fn applies_to(partition: &PartitionId) -> bool {
        partition.identity != Identity::Container && partition.origin.origin.container.is_none()
    }

    /// Adds a batch that has passed the shared stages.
    pub fn add(&mut self, batch: &Batch) {
        self.is_table |= self.bytes == 0 && is_header(batch.text.buf());
        self.is_table &= batch.layout.is_none();
        self.bytes += batch.text.buf().len() as u64;
        self.lines += batch.counts.read;
        self.joined += batch.counts.joined;
        self.has_levels_or_calls |= batch.counts.with_level > 0 || !batch.calls.is_empty();
        self.has_times |= batch.rows.iter().any(|row| row.timestamp != NO_TIME || row.engine_time != NO_TIME);
        if !self.has_meaning() && self.judged < ENOUGH_RECORDS {
            self.objects += count_objects(batch);
            self.judged = self.records();
        }
        if self.is_understood() {
            return;
        }

        self.banner.add(batch.text.buf(), self.records());
        if self.first_line.is_empty() {
            self.first_line = quote(batch.text.buf());
        }
    }

    /// Whether no further record can make it an unknown format.
    pub fn is_understood(&self) -> bool {
        let suffices = self.has_meaning() || self.is_json() && !self.is_level_needed;
        suffices && !self.is_table && self.records() > 1
    }

    /// Whether a growing log can be judged.
    pub fn is_enough(&self) -> bool {
        self.records() >= ENOUGH_RECORDS
    }

    /// Why the log deserves a warning, if it does.
    pub fn objection(&self) -> Option<Objection> {
        let reason = if self.first_line.is_empty() {
            return None;
        } else if self.records() <= 1 && self.bytes > HUGE_RECORD && !self.has_levels_or_calls {
            format!("it is one record of {}", bytes(self.bytes))
        } else if self.is_table {
            "it is a table without the columns `time` and `message`".to_owned()
        } else if self.has_meaning() || self.banner == BannerSigns::Greeting {
            return None;
        } else if self.is_json() {
            return self.is_level_needed.then_some(Objection::NoLevels);
        } else {
            "it has no times and no levels".to_owned()
        };
        Some(Objection::UnknownFormat(reason))
    }

    fn has_meaning(&self) -> bool {
        self.has_times || self.has_levels_or_calls
    }

    /// Whether at least half of the first records are JSON objects.
    fn is_json(&self) -> bool {
        self.objects > 0 && 2 * self.objects >= self.judged
    }

    fn records(&self) -> u64 {
        self.lines.saturating_sub(self.joined)
    }
}

/// The JSON objects of a batch. Only its rows show those of several lines, and only its text those that a prefilter has dropped.
fn count_objects(batch: &Batch) -> u64 {
    let rows = batch.rows.iter().filter(|row| row.flags.has(RowFlags::JSON));
    let lines = batch.text.buf().split(|byte| *byte == b'\n').filter(|line| json::is_object(line));
    rows.count().max(lines.count()) as u64
}

/// Whether the first line is three or more names of columns.
fn is_header(text: &[u8]) -> bool {
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
    let is_name = |cell: &[u8]| {
        cell.first().is_some_and(|first| first.is_ascii_alphabetic() || b"\"@_".contains(first))
            && cell.iter().all(|byte| byte.is_ascii_alphanumeric() || b" \"@_.-[]()".contains(byte))
    };
    b",;".iter().any(|sign| {
        let mut cells = line.split(|byte| byte == sign);
        cells.clone().count() >= 3 && cells.all(is_name)
    })
}

/// The start of the first line, without secrets. An indented document's is only a brace, so the next lines follow it.
pub(super) fn quote(text: &[u8]) -> String {
    let text = text.trim_ascii_start();
    let text = mask_log_text(&clean(&text[..text.len().min(4096)], true));
    let lines = if text.lines().next().is_some_and(|first| first.trim().len() == 1) { 5 } else { 1 };
    mask_log_text(&Vec::from_iter(text.lines().take(lines).map(str::trim)).join(" "))
        .chars()
        .take(QUOTED_LEN)
        .collect()
}
