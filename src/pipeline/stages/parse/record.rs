//! Parses one record: sets the row's time, level and message, and adds its fields to the batch.
//!
//! * The first bytes select JSON, logfmt, a log format's header or plain text.
//! * The message is a span of the input if possible. Text is copied only to strip ANSI codes, unescape a header or undo
//!   wrapping.
//! * A truncated line gets the time, level and fields that its start shows.
//! * Escaped text (Docker's json-file) is first parsed up to the first backslash. If the header ends before it, the
//!   message stays escaped. A test checks this against the slow path.

use rustc_hash::FxHashMap;
use std::sync::Arc;

use fearless_simd::Simd;
use memchr::memchr;

use super::continuation::FirstLine;
use super::continuation::{ContinuationState, RecordClass};
use super::json::{ExtraFields, JsonReader, JsonRecord};
use super::settings::ParseFormat;
use crate::base::event::partition::to_name;
use crate::base::event::time_resolution::{self, DefaultZone, ZoneState, set_time};
use crate::base::event::{
    Batch, Cell, Levels, Origin, OutputStream, RecordField, Row, RowFlags, SharedOrigin, Span, Text,
};
use crate::base::lexer::ansi;
use crate::base::lexer::cut_text::Closing;
use crate::base::lexer::short_text::split_lines;
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::formats::python_rich;
use crate::pipeline::grammar::formats::{FieldValue, LineTime, ParsedLine, logfmt};
use crate::pipeline::grammar::level_scale::LevelScale;
use crate::pipeline::grammar::line_prefix;
use crate::pipeline::grammar::line_shape::{self, trim_end};
use crate::pipeline::skipping::field_need::FieldNeed;

mod disconnect;
mod klog_values;
mod message;
mod origin_labels;

pub use message::{finish_record, level_from_prefix, level_of_fields};

use message::{
    contains_ansi, is_open_ended, read_json_message, skip_empty_first_line, strip_ansi, trim_message,
};
use origin_labels::{PodFields, compose_labels};

/// Capacity of the cross-batch cache of origins named in exported records.
const MAX_CACHED_ORIGINS: usize = 4096;

/// Per-lane record parser with reusable buffers and caches.
#[derive(Debug, Default)]
pub struct RecordParser {
    parsed: ParsedLine,
    json: JsonReader,
    /// Field names implied by log formats, as spans of this batch.
    names: Vec<(&'static str, Span)>,
    /// Indexes of the origins named by lines of this batch, by a hash of the names or of the members that have them.
    batch_origins: FxHashMap<u64, u16>,
    origins: FxHashMap<u64, Arc<SharedOrigin>>,
    text: Vec<u8>,
}

/// Parameters for parsing one record.
#[derive(Clone, Copy, Debug)]
pub struct RecordContext<'a> {
    /// The configured format.
    pub format: &'a ParseFormat,
    /// The configured zone for timestamps without one.
    pub zone: Option<DefaultZone>,
    /// Whether the batch contains any ANSI codes.
    pub has_ansi: bool,
    /// Records with these levels are dropped, so only their level and time are parsed.
    pub dropped_levels: Levels,
    /// The scale of the record's log.
    pub scale: LevelScale,
}

impl RecordParser {
    /// Clears the per-batch caches.
    pub fn next_batch(&mut self, need: Option<&Arc<FieldNeed>>) {
        self.json.serve(need);
        self.names.clear();
        self.batch_origins.clear();
    }

    /// Returns the tool name, call, error, fault and duration of the last exported record.
    pub fn tool(&self) -> [Cell; 5] {
        self.json.tool
    }

    /// The value of a needed name that the last record has inside an object.
    pub fn nested(&self, number: usize) -> Cell {
        self.json.nested_cells[number]
    }

    /// Like [`RecordParser::read_line`], for a line that may be a JSON document, of which only some fields are needed.
    /// On `None` the row is unchanged.
    #[inline(always)]
    pub fn read_narrow(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
        need: &FieldNeed,
    ) -> Option<ExtraFields> {
        self.json.may_narrow(batch, row.raw).then_some(())?;
        let span = if row.raw.is_escaped() { batch.text.make_plain(row.raw) } else { row.raw };
        self.json.scale = cx.scale;
        let doc = self.json.read_narrow(batch, row, span, need, cx.dropped_levels)?;
        Some(self.apply_document(batch, row, span, doc, zone_state, cx))
    }

    /// Parses a single-line record.
    pub fn read_line(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        if row.flags.has(RowFlags::TRUNCATED)
            && let Some(extra) = self.read_cut(batch, row, zone_state, cx)
        {
            return extra;
        }

        let raw = row.raw;
        let stored = batch.text.stored(raw);
        if cx.has_ansi && contains_ansi(stored, raw.is_escaped()) {
            let span = strip_ansi(batch, raw, &mut self.text);
            return self.read_plain(batch, row, span, zone_state, cx);
        }
        if !raw.is_escaped() {
            return self.read_plain(batch, row, raw, zone_state, cx);
        }
        if stored.first() == Some(&b'{')
            && let ParseFormat::Auto | ParseFormat::Json = cx.format
        {
            self.json.scale = cx.scale;
            if let Some(doc) = self.json.read_escaped(batch, row, raw, cx.dropped_levels) {
                return self.apply_document(batch, row, raw, doc, zone_state, cx);
            }
            let span = batch.text.make_plain(raw);
            return self.read_plain(batch, row, span, zone_state, cx);
        }
        let stored = batch.text.stored(raw);
        // This cannot be a JSON object, so keep the text unchanged.
        if let ParseFormat::Json = cx.format
            && !matches!(stored.first(), Some(b'{' | b'\\'))
        {
            row.message = raw;
            return ExtraFields::default();
        }
        if self.has_dropped_level(batch, row, raw, zone_state, cx) {
            return ExtraFields::default();
        }
        let stored = batch.text.stored(raw);
        let Some(clean) = memchr(b'\\', stored) else {
            return self.read_plain(batch, row, raw.escaped(false), zone_state, cx);
        };
        if let ParseFormat::Auto = cx.format
            && clean >= 8
            && !formats::is_headerless_tool_line(&stored[..clean])
            && self.read_header(cx.format, &stored[..clean])
            && is_open_ended(&self.parsed, stored, clean)
        {
            let message = raw.slice(self.parsed.message.start, raw.len());
            return self.apply_parsed(batch, row, raw.escaped(false), message, zone_state, cx);
        }
        let span = batch.text.make_plain(raw);
        self.read_plain(batch, row, span, zone_state, cx)
    }

    /// Parses a truncated line as if the object or the quotes in which it ends were closed. Returns `None`, and changes
    /// nothing, if it ends in neither.
    #[cold]
    fn read_cut(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> Option<ExtraFields> {
        // A user's pattern describes the text as it is.
        if matches!(cx.format, ParseFormat::Text | ParseFormat::Rule(_) | ParseFormat::Pairs(_)) {
            return None;
        }

        let mut text = Vec::new();
        ansi::strip_into(batch.text.plain(row.raw, &mut Vec::new()), &mut text);
        let closing = Closing::find(&text)?;
        text.truncate(closing.kept);
        text.extend_from_slice(&closing.signs);
        let closed = batch.text.push(&text);
        drop(text);

        let extra = self.read_plain(batch, row, closed, zone_state, cx);
        let message = row.message;
        let kept_end = closed.start() + closing.kept;
        if !row.flags.has(RowFlags::PARSED) || message == closed {
            row.message = row.raw;
        } else if message.is_side() && (closed.start()..kept_end).contains(&message.start()) {
            // The closing signs are not the program's text.
            row.message = message.slice(0, message.len().min(kept_end - message.start()));
        }
        Some(extra)
    }

    /// Fast check whether a line is dropped for its level. Handles lines that start with a time and level, which it
    /// stores in the row, and tool lines that have neither.
    fn has_dropped_level(
        &self,
        batch: &mut Batch,
        row: &mut Row,
        line: Span,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> bool {
        if cx.dropped_levels.is_empty() || !matches!(cx.format, ParseFormat::Auto) {
            return false;
        }
        let text = batch.text.stored(line);
        let Some((time, level)) = formats::leading_time_and_level(text) else {
            let literal = !line.is_escaped() || !batch.unicode_escapes;
            return cx.dropped_levels.has(None) && literal && formats::is_headerless_tool_line(text);
        };
        if !cx.dropped_levels.has(Some(level)) {
            return false;
        }
        row.flags.set(RowFlags::PARSED);
        row.level = Some(level);
        set_time(batch, row, Some(time), zone_state, cx.zone);
        true
    }

    fn read_header(&mut self, format: &ParseFormat, line: &[u8]) -> bool {
        self.parsed.clear();
        match format {
            ParseFormat::Named(name) => formats::parse_as(name, line, &mut self.parsed),
            _ => formats::parse_line(line, &mut self.parsed),
        }
    }

    /// Parses an unescaped line.
    fn read_plain(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        span: Span,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        row.message = span;
        let text = batch.text.stored(span);
        match cx.format {
            ParseFormat::Text => return ExtraFields::default(),
            ParseFormat::Rule(rule) => return rule.parse(batch, row, span, zone_state, cx.zone),
            ParseFormat::Pairs(syntax) => {
                if !syntax.parse_line(text, &mut self.parsed) {
                    return ExtraFields::default();
                }
                return self.apply_pairs(batch, row, span, zone_state, cx);
            }
            ParseFormat::Auto | ParseFormat::Json => {
                if text.first() == Some(&b'{') && trim_end(text).last() == Some(&b'}') {
                    self.json.scale = cx.scale;
                    if let Some(doc) = self.json.read(batch, row, span, cx.dropped_levels) {
                        return self.apply_document(batch, row, span, doc, zone_state, cx);
                    }
                    if std::str::from_utf8(batch.text.stored(span)).is_err() {
                        let valid = String::from_utf8_lossy(batch.text.stored(span)).into_owned();
                        let valid = batch.text.push(valid.as_bytes());
                        if let Some(doc) = self.json.read(batch, row, valid, cx.dropped_levels) {
                            return self.apply_document(batch, row, valid, doc, zone_state, cx);
                        }
                    }
                }
                if let ParseFormat::Json = cx.format {
                    return ExtraFields::default();
                }
            }
            ParseFormat::Logfmt | ParseFormat::Named(_) => {}
        }
        if self.has_dropped_level(batch, row, span, zone_state, cx) {
            return ExtraFields::default();
        }
        let text = batch.text.stored(span);
        if let ParseFormat::Auto = cx.format
            && formats::is_headerless_tool_line(text)
        {
            return ExtraFields::default();
        }
        if let ParseFormat::Auto | ParseFormat::Logfmt = cx.format {
            self.parsed.clear();
            let forced = matches!(cx.format, ParseFormat::Logfmt);
            if logfmt::parse_line(text, forced, &mut self.parsed) {
                return self.apply_pairs(batch, row, span, zone_state, cx);
            }
            if forced {
                return ExtraFields::default();
            }
        }
        let text = batch.text.stored(span);
        let is_parsed = self.read_header(cx.format, text)
            || matches!(cx.format, ParseFormat::Auto) && logfmt::parse_pairs(text, &mut self.parsed);
        if !is_parsed {
            return ExtraFields::default();
        }
        let message = span.slice(self.parsed.message.start, self.parsed.message.end);
        self.apply_parsed(batch, row, span, message, zone_state, cx)
    }

    /// Like [`Self::apply_parsed`], for a line of pairs, whose message may be quoted.
    #[inline(always)]
    fn apply_pairs(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        span: Span,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        let message = span.slice(self.parsed.message.start, self.parsed.message.end);
        let quoted = logfmt::is_quoted(batch.text.stored(span), &self.parsed.message);
        let message = if quoted { batch.text.mark_escaped(message) } else { message };
        self.apply_parsed(batch, row, span, message, zone_state, cx)
    }

    /// Copies a log format's result into the row. Its ranges refer to the unescaped `line`.
    fn apply_parsed(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        line: Span,
        message: Span,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        row.flags.set(RowFlags::PARSED);
        row.message = message;
        if self.parsed.level.is_some() {
            row.level = self.parsed.level;
        }
        let is_plausible = set_time(batch, row, self.parsed.time, zone_state, cx.zone);
        if !is_plausible && self.parsed.level.is_none() {
            // The time is part of the message, not a header.
            row.message = if line.len() == row.raw.len() { row.raw } else { line };
        }
        time_resolution::refine(row, batch.text.stored(line));
        let extra = ExtraFields {
            logger: subspan(line, &self.parsed.logger),
            level_text: subspan(line, &self.parsed.level_text),
            ..ExtraFields::default()
        };
        let start = batch.pairs.len();
        for (name, value) in &self.parsed.fields {
            let value = to_cell(&mut batch.text, line, value);
            batch.pairs.push(RecordField { key: subspan(line, name), value });
        }
        for (name, value) in &self.parsed.implied_fields {
            let key = match self.names.iter().find(|(n, _)| std::ptr::eq(*n, *name)) {
                Some((_, span)) => *span,
                None => {
                    let span = batch.text.push(name.as_bytes()).computed(*name == formats::FACILITY);
                    self.names.push((name, span));
                    span
                }
            };
            let value = to_cell(&mut batch.text, line, value);
            batch.pairs.push(RecordField { key, value });
        }
        row.fields_start = start as u32;
        row.fields_len = (batch.pairs.len() - start).min(usize::from(u16::MAX)) as u16;
        if row.fields_len == 0 || self.parsed.format == "syslog" {
            read_json_message(batch, row);
        }
        extra
    }

    #[inline(always)]
    fn apply_document(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        span: Span,
        doc: JsonRecord,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        row.flags.set(RowFlags::PARSED);
        row.flags.set(RowFlags::JSON);
        row.level = doc.level;
        // The prefilter cannot search a list of bytes.
        zone_state.partial |= doc.is_journal;
        row.message = doc.message.unwrap_or(span);
        (row.fields_start, row.fields_len) = (doc.rest_at, doc.rest_len);
        if !set_time(batch, row, doc.time, zone_state, cx.zone)
            && let Some(time) = doc.time
        {
            self.json.keep_time_as_field(batch, row, span, time);
        }
        if doc.in_seconds {
            time_resolution::refine(row, b"");
        }
        if doc.exported {
            row.flags.set(RowFlags::EXTRACTED);
        }
        if let Some([deployment, template, container, stream]) = doc.origin {
            match batch.text.stored(stream) {
                b"stdout" => row.stream = OutputStream::Stdout,
                b"stderr" => row.stream = OutputStream::Stderr,
                _ => {}
            }
            self.set_origin(batch, row, [deployment, template, container]);
        }
        doc.extra
    }

    /// Like [`RecordParser::read_line`], for a line in the source's buffer that has the export's format. Returns `None`,
    /// and changes nothing, for any other line.
    #[inline(always)]
    pub fn read_exported<S: Simd>(
        &mut self,
        simd: S,
        batch: &mut Batch,
        row: &mut Row,
        zone_state: &mut ZoneState,
    ) -> Option<ExtraFields> {
        let first_pair = batch.pairs.len();
        let Some(record) = self.json.read_exported(simd, batch.text.buf(), row.raw, &mut batch.pairs) else {
            batch.pairs.truncate(first_pair);
            return None;
        };
        row.flags.set(RowFlags::PARSED);
        row.flags.set(RowFlags::JSON);
        if record.is_marked {
            row.flags.set(RowFlags::EXTRACTED);
        }
        (row.level, row.message, row.stream) = (record.level, record.message, record.stream);
        row.fields_start = first_pair as u32;
        row.fields_len = (batch.pairs.len() - first_pair).min(usize::from(u16::MAX)) as u16;
        set_time(batch, row, Some(LineTime::Known(record.time)), zone_state, None);
        let hash = xxhash_rust::xxh3::xxh3_64(batch.text.stored(record.origin_text));
        match self.batch_origins.get(&hash) {
            Some(&origin) => row.origin = origin,
            None => {
                self.set_origin(batch, row, record.origin);
                // A pod's origin also depends on the record's fields.
                if !batch.text.stored(record.origin[2]).contains(&b'/') {
                    self.batch_origins.insert(hash, row.origin);
                }
            }
        }
        Some(record.extra)
    }

    /// Sets the origin that an exported record names by deployment, template and container. Its fields give the labels.
    fn set_origin(&mut self, batch: &mut Batch, row: &mut Row, from: [Span; 3]) {
        let text = &batch.text;
        if from.iter().all(|name| name.is_empty()) {
            return;
        }
        self.text.clear();
        let pod = PodFields::find(batch, row, from[2]);
        for part in from.iter().chain(pod.iter().flat_map(PodFields::spans)) {
            self.text.extend_from_slice(text.stored(*part));
            self.text.push(b'"');
        }
        let hash = xxhash_rust::xxh3::xxh3_64(&self.text);
        if let Some(&origin) = self.batch_origins.get(&hash) {
            row.origin = origin;
            return;
        }
        let Ok(index) = u16::try_from(batch.origins.len()) else { return };
        if self.origins.len() >= MAX_CACHED_ORIGINS {
            self.origins.clear();
        }
        let fields = batch.record_fields(row);
        let shared = self.origins.entry(hash).or_insert_with(|| {
            let name = |span: Span| {
                let mut plain = Vec::new();
                let plain = text.plain(span, &mut plain);
                (!plain.is_empty()).then(|| to_name(plain))
            };
            let [deployment, template, container] = from.map(name);
            let mut origin = Origin { deployment, template, container, ..Origin::default() };
            origin.labels = compose_labels(text, fields).unwrap_or_default();
            pod.iter().for_each(|pod| pod.restore(&mut origin, name));
            SharedOrigin::new(origin)
        });
        batch.origins.push(shared.clone());
        self.batch_origins.insert(hash, index);
        row.origin = index;
    }

    /// Parses a multiline record. `row.raw` is the whole record and `first` is the length of its first line.
    pub fn read_lines(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        first: usize,
        state: &ContinuationState,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        let mut whole = row.raw;
        let mut first = first;
        if contains_ansi(batch.text.stored(whole), false) {
            whole = strip_ansi(batch, whole, &mut self.text);
            let text = batch.text.stored(whole);
            first = memchr(b'\n', text).unwrap_or(text.len());
        }
        if state.prefixed && matches!(cx.format, ParseFormat::Auto) {
            return self.read_prefixed(batch, row, whole, state, zone_state, cx);
        }
        if state.syslog_writer != 0 && matches!(cx.format, ParseFormat::Auto | ParseFormat::Named(_)) {
            let mut lines = batch.text.stored(whole).split(|byte| *byte == b'\n');
            let mut texts = Vec::from_iter(lines.next());
            texts.extend(lines.map(|line| line_prefix::split_syslog(line).map_or(line, |(_, text)| text)));
            let joined = texts.join(&b'\n');
            whole = batch.text.push(&joined);
        }
        self.read_unprefixed(batch, row, (whole, first), state, zone_state, cx)
    }

    /// Parses a record without the prefixes of its lines. A server's name becomes the field `gateway.server`.
    #[cold]
    fn read_prefixed(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        whole: Span,
        state: &ContinuationState,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        let mut lines = batch.text.stored(whole).split(|b| *b == b'\n');
        let first = lines.next().unwrap_or_default();
        let server = line_prefix::split_server(first).map(|(name, _)| whole.slice(2, 2 + name.len()));
        self.text.clear();
        self.text.extend_from_slice(line_prefix::strip(first));
        let first = self.text.len();
        for line in lines {
            self.text.push(b'\n');
            self.text.extend_from_slice(
                server.and(line_prefix::split_server(line)).map_or(line, |(_, text)| text),
            );
        }
        let is_known = state.is_crash()
            || line_shape::is_documented_tool_line(&self.text)
            || level_from_prefix(&self.text).is_some();
        let text = batch.text.push(&self.text);
        let extra = self.read_unprefixed(batch, row, (text, first), state, zone_state, cx);
        let Some(server) = server else { return extra };
        if !is_known && !row.flags.has(RowFlags::PARSED) {
            // The line may be an ordinary list item.
            row.message = whole;
            return extra;
        }
        if row.fields_len == 0 {
            row.fields_start = batch.pairs.len() as u32;
        }
        let key = batch.text.push(b"gateway.server");
        batch.pairs.push(RecordField { key, value: Cell::Text(server) });
        row.fields_len = row.fields_len.saturating_add(1);
        extra
    }

    /// Parses the plain text `whole`, whose first line has the length `first`.
    fn read_unprefixed(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        (whole, first): (Span, usize),
        state: &ContinuationState,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> ExtraFields {
        row.message = whole;
        let extra = match (cx.format, state.kind) {
            (ParseFormat::Text | ParseFormat::Rule(_), _) => {
                let extra = self.read_plain(batch, row, whole, zone_state, cx);
                trim_message(batch, row);
                return extra;
            }
            (ParseFormat::Pairs(syntax), _) if syntax.spans_lines() => {
                return self.read_plain(batch, row, whole, zone_state, cx);
            }
            (ParseFormat::Auto, RecordClass::Rich | RecordClass::RichBare) => {
                if let Some(extra) = self.read_rich(batch, row, whole, zone_state, cx) {
                    return extra;
                }
                ExtraFields::default()
            }
            (ParseFormat::Auto | ParseFormat::Json, RecordClass::Complete | RecordClass::Json)
            | (ParseFormat::Auto, RecordClass::GlassFish) => {
                return self.read_plain(batch, row, whole, zone_state, cx);
            }
            (ParseFormat::Auto | ParseFormat::Named(_), RecordClass::Klog) => {
                let line = batch.text.push(&klog_values::quote(batch.text.stored(whole)));
                self.read_plain(batch, row, line, zone_state, cx)
            }
            (ParseFormat::Auto, _) if formats::is_jul_first(&batch.text.stored(whole)[..first]) => {
                return self.read_plain(batch, row, whole, zone_state, cx);
            }
            _ => self.read_plain(batch, row, whole.slice(0, first), zone_state, cx),
        };
        self.extend_message(batch, row, whole, first);
        skip_empty_first_line(batch, row);
        trim_message(batch, row);
        extra
    }

    /// Extends the message to the end of the joined record.
    fn extend_message(&mut self, batch: &mut Batch, row: &mut Row, whole: Span, first: usize) {
        let message = row.message;
        let same = message.is_side() == whole.is_side() && !message.is_escaped();
        let end = message.start() + message.len();
        if same && end == whole.start() + first {
            let from = message.start() - whole.start();
            row.message = whole.slice(from, whole.len());
            return;
        }
        // Copy the text: fields separate the message from the next lines, or the message is not a slice of the record.
        self.text.clear();
        self.text.extend_from_slice(batch.text.plain(message, &mut Vec::new()));
        self.text.extend_from_slice(&batch.text.stored(whole)[first..]);
        row.message = batch.text.push(&self.text);
    }

    fn read_rich(
        &mut self,
        batch: &mut Batch,
        row: &mut Row,
        whole: Span,
        zone_state: &mut ZoneState,
        cx: RecordContext<'_>,
    ) -> Option<ExtraFields> {
        let text = batch.text.stored(whole);
        let header = {
            let lines: Vec<&[u8]> = split_lines(text).collect();
            let header = python_rich::parse_header(lines.first()?)
                .or_else(|| python_rich::bare_header(lines.first()?))?;
            self.text.clear();
            python_rich::unwrap(&header, &lines, &mut self.text);
            header
        };
        row.message = batch.text.push(&self.text);
        row.flags.set(RowFlags::PARSED);
        row.level = header.level;
        if header.time.is_some() {
            zone_state.rich = header.time;
        }
        set_time(batch, row, header.time.or(zone_state.rich), zone_state, cx.zone);
        time_resolution::refine(row, b"");
        read_json_message(batch, row);
        let level_text = match header.level {
            Some(_) => {
                let at = usize::from(header.column);
                let field = &batch.text.stored(whole)[at..at + 8];
                whole.slice(at, at + trim_end(field).len())
            }
            None => Span::EMPTY,
        };
        Some(ExtraFields { level_text, ..ExtraFields::default() })
    }
}

/// Converts a range of a line into a span, which is empty for an empty range.
pub fn subspan(line: Span, range: &std::ops::Range<usize>) -> Span {
    if range.start >= range.end { Span::EMPTY } else { line.slice(range.start, range.end) }
}

fn to_cell(text: &mut Text, line: Span, value: &FieldValue) -> Cell {
    match value {
        FieldValue::Text(range) => Cell::Text(subspan(line, range)),
        FieldValue::Escaped(range) => Cell::Text(text.mark_escaped(subspan(line, range))),
        FieldValue::Json(range) => Cell::Json(subspan(line, range)),
        FieldValue::Int(n) => Cell::Int(*n),
        FieldValue::Float(n) => Cell::Float(*n),
    }
}

/// Analyses a record's first line for the multiline rules: header, level and failure keywords.
pub fn analyse_first_line(line: &[u8], parsed: &mut ParsedLine) -> FirstLine {
    parsed.clear();
    let line = line_prefix::strip(line);
    if logfmt::parse_line(line, false, parsed) || formats::parse_line(line, parsed) {
        let message = line.get(parsed.message.clone()).unwrap_or(b"");
        let owns_log = parsed.format == "couchbase";
        return FirstLine { owns_log, ..FirstLine::new(true, parsed.level, message) };
    }
    FirstLine::new(false, None, line_shape::trim_end(line))
}
