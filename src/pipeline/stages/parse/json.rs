//! JSON records: finds the time, level, message and logger under the keys that common libraries use.
//!
//! * All other non-null members become record fields, in document order.
//! * Strings stay escaped; numbers and nested documents stay as written.
//! * Among equally ranked keys, the first with a valid value is used. A member with an invalid value stays a field.

mod escaped;
mod export_members;
mod exported;
mod journal;
mod key_plan;
mod member_use;
mod narrow;
mod nested;
mod times;

use key_plan::{KeyPlan, Members};
use member_use::{MemberUse, Ranks};
use nested::{read_log, read_mongodb, read_properties, read_record};
use times::{is_in_seconds, read_request_start, read_time};

use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::event::{Batch, Cell, Identity, Level, Levels, RecordField, Row, Span, Text, Value};

use crate::base::lexer::client_entry::ClientEntry;
use crate::base::lexer::json_repair;
use crate::base::lexer::short_text::{BLOCK, is_utf8};
use crate::base::lexer::timestamp::TimeReader;
use crate::pipeline::grammar::formats::LineTime;
use crate::pipeline::grammar::key_aliases::{AMBIGUOUS_RANK, KeyRole, role};
use crate::pipeline::grammar::level_scale::{LevelScale, level_word};
use crate::pipeline::skipping::field_need::MAX_NESTED;

/// The keys that show a program with conventions of its own: a desktop client, journald, Serilog and Envoy. A document with one
/// is never [simple](JsonReader::read_simple).
const DIALECT_KEYS: [&[u8]; 4] = [b"cwd", b"MESSAGE", b"@t", b"response_code"];

/// How the quotes of a document are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    Plain,
    Escaped,
}

/// Parsed values that are stored in columns rather than in the row.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExtraFields {
    /// The logger name.
    pub logger: Span,
    /// The level as written.
    pub level_text: Span,
    /// The record is an mcpp export with tool fields; see [`JsonReader::tool`].
    pub tool: bool,
    /// A bit for each value in [`JsonReader::nested_cells`].
    pub nested: u8,
}

/// The result of [`JsonReader::read`].
#[derive(Clone, Copy, Debug, Default)]
pub struct JsonRecord {
    /// The timestamp.
    pub time: Option<LineTime>,
    /// The timestamp has whole-second precision.
    pub in_seconds: bool,
    /// The level.
    pub level: Option<Level>,
    /// The message, if any.
    pub message: Option<Span>,
    /// Logger, level as written, tool fields.
    pub extra: ExtraFields,
    /// Deployment, template, container and stream of an exported record, if the source does not provide them.
    pub origin: Option<[Span; 4]>,
    /// The record is an mcpp export, so tool extraction has already run on it.
    pub exported: bool,
    /// The record is from journald, which may write a message as a list of bytes.
    pub is_journal: bool,
    /// Index of the first record field.
    pub rest_at: u32,
    /// Number of record fields.
    pub rest_len: u16,
}

/// Parses JSON records, reusing its buffers and caches.
#[derive(Debug, Default)]
pub struct JsonReader {
    members: Members,
    inner: Vec<JsonMember>,
    iso: TimeReader,
    plain_plan: KeyPlan<false>,
    escaped_plan: KeyPlan<true>,
    /// The scale of the log that the next record is from.
    pub scale: LevelScale,
    /// Tool name, call, error, fault and duration of the last exported record that had tool fields.
    pub tool: [Cell; 5],
    /// The values of the needed names inside the objects of the last [narrow] read.
    pub nested_cells: [Cell; MAX_NESTED],
    nested_values: [Option<JsonMember>; MAX_NESTED],
    /// The number of documents that are read whole before the next narrow read.
    whole_reads: u32,
}

impl JsonReader {
    /// Parses the unescaped text in `span` as one object. Returns `None` if it is not a JSON object or not UTF-8.
    ///
    /// Fields are not extracted for records with a level in `dropped_levels`.
    pub fn read(
        &mut self,
        batch: &mut Batch,
        row: &Row,
        span: Span,
        dropped_levels: Levels,
    ) -> Option<JsonRecord> {
        self.read_strict(batch, row, span, dropped_levels).or_else(|| {
            let repaired = json_repair::repair(batch.text.stored(span))?;
            let span = batch.text.push(&repaired);
            self.read_strict(batch, row, span, dropped_levels)
        })
    }

    fn read_strict(
        &mut self,
        batch: &mut Batch,
        row: &Row,
        span: Span,
        dropped_levels: Levels,
    ) -> Option<JsonRecord> {
        let text = batch.text.stored(span);
        let known = self.plain_plan.scan::<false>(
            padded(&batch.text, span),
            text.len(),
            &mut self.members,
            &mut self.nested_values,
        );
        if known.is_some() {
            is_utf8(text).then_some(())?;
        }
        if known.is_some_and(|keys| !keys.has_dialect)
            && let Some(doc) = self.read_simple(batch, span, dropped_levels)
        {
            return Some(doc);
        }

        // This comes before the plan can learn such a key.
        let text = batch.text.stored(span);
        if let Some(respelt) = json_repair::respell_keys(text) {
            let span = batch.text.push(&respelt);
            return self.read_strict(batch, row, span, dropped_levels);
        }

        if known.is_none() {
            self.scan_plain(padded(&batch.text, span), text.len())?;
            is_utf8(text).then_some(())?;
        }
        Some(self.read_members(batch, row, span, Quoting::Plain, dropped_levels))
    }

    /// Parses a flat object in escaped text without unescaping it; see [`escaped`].
    #[inline(always)]
    pub fn read_escaped(
        &mut self,
        batch: &mut Batch,
        row: &Row,
        span: Span,
        dropped_levels: Levels,
    ) -> Option<JsonRecord> {
        let padded = padded(&batch.text, span);
        let known =
            self.escaped_plan.scan::<false>(padded, span.len(), &mut self.members, &mut self.nested_values);
        if known.is_none() {
            self.scan_escaped(padded, span.len())?;
        }

        // Only the quotes are escaped, and the values exclude them.
        let span = span.escaped(false);
        if known.is_some_and(|keys| !keys.has_dialect)
            && let Some(doc) = self.read_simple(batch, span, dropped_levels)
        {
            return Some(doc);
        }
        Some(self.read_members(batch, row, span, Quoting::Escaped, dropped_levels))
    }

    /// Finds the members of any object in the first `length` bytes of a text.
    #[inline(never)]
    fn scan_plain(&mut self, text: &[u8], length: usize) -> Option<()> {
        self.members.clear();
        let end = json::members(text, |m| self.members.push((m, role(&text[m.key.0..m.key.1]))))?;
        text.get(end..length)?.iter().all(u8::is_ascii_whitespace).then_some(())?;
        self.plain_plan.learn(&text[..length], &self.members);
        Some(())
    }

    /// The same for a flat object in escaped text.
    #[inline(never)]
    fn scan_escaped(&mut self, text: &[u8], length: usize) -> Option<()> {
        self.members.clear();
        escaped::members(
            text,
            length,
            #[inline(always)]
            |m| self.members.push((m, role(&text[m.key.0..m.key.1]))),
        )?;
        self.escaped_plan.learn(&text[..length], &self.members);
        Some(())
    }

    /// Reads the scanned members of any document.
    #[inline(never)]
    fn read_members(
        &mut self,
        batch: &mut Batch,
        row: &Row,
        span: Span,
        quoting: Quoting,
        dropped_levels: Levels,
    ) -> JsonRecord {
        let mut doc = JsonRecord::default();
        let mut picked = PickedMembers::default();
        let text = batch.text.stored(span);
        self.pick_members(text, span, RecordSource::from_row(batch, row), &mut doc, &mut picked);
        if quoting == Quoting::Plain && !picked.has_usual_message {
            self.read_client_entry(text, span, &mut doc, &mut picked);
        }

        if picked.is_journal {
            self.read_journal(batch, span, &mut doc, &picked);
        }
        if picked.wants_pairs(&doc, dropped_levels) {
            self.push_pairs(batch, span, &mut doc, &picked);
        }
        doc
    }

    /// Takes the message and the level of a desktop client's entry.
    fn read_client_entry(&self, text: &[u8], span: Span, doc: &mut JsonRecord, picked: &mut PickedMembers) {
        if self.has_key(text, b"cwd")
            && let Some(entry) = ClientEntry::parse(text)
            && let Some(at) = self.members.iter().position(|(m, _)| m.value.0 + 1 == entry.text.start)
        {
            doc.message = Some(span.slice(entry.text.start, entry.text.end).escaped(true));
            doc.level = doc.level.or(Some(if entry.is_error { Level::Error } else { Level::Debug }));
            picked.message = at as u32;
        }
    }

    #[inline]
    fn has_key(&self, text: &[u8], key: &[u8]) -> bool {
        self.members.iter().any(|(m, _)| text[m.key.0..m.key.1] == *key)
    }

    /// Gives each part of the record the best member that has a valid value for it.
    fn pick_members(
        &mut self,
        text: &[u8],
        span: Span,
        source: RecordSource,
        doc: &mut JsonRecord,
        picked: &mut PickedMembers,
    ) {
        let mut ranks = Ranks::default();
        let mut name = None;
        let mut family_marks = 0;
        let mut has_export_keys = false;

        for (at, (m, role)) in self.members.iter().enumerate() {
            let Some(role) = *role else { continue };
            let at = at as u32;
            match MemberUse::of(role, m.kind, &ranks) {
                MemberUse::Time(rank) => {
                    let Some(time) = read_time(text, m, &mut self.iso) else { continue };
                    ranks.time = Some(rank);
                    picked.time = at;
                    doc.time = Some(time);
                    doc.in_seconds = is_in_seconds(&text[m.value.0..m.value.1]);
                }
                MemberUse::Level(rank) => {
                    let Some((level, word)) = read_level(text, m, self.scale) else { continue };
                    ranks.level = Some(rank);
                    picked.level = at;
                    doc.level = Some(level);
                    doc.extra.level_text = scalar(span, word);
                }
                MemberUse::Message(rank) => {
                    ranks.message = Some(rank);
                    picked.message = at;
                    doc.message = Some(scalar(span, *m));
                }
                MemberUse::Logger(rank) if has_text(m) => {
                    ranks.logger = Some(rank);
                    picked.logger = at;
                    doc.extra.logger = scalar(span, *m);
                }
                MemberUse::Name => name = Some(at),
                MemberUse::FamilyMark => family_marks += 1,
                MemberUse::LogObject => {
                    read_log(text, span, *m, &mut self.inner, &mut self.iso, self.scale, doc)
                }
                MemberUse::Properties => read_properties(text, span, *m, doc),
                MemberUse::Fields => picked.fields = at,
                MemberUse::Record => picked.record = at,
                MemberUse::ExportKey => has_export_keys = true,
                MemberUse::Logger(_) | MemberUse::Field => {}
            }
        }

        // `event` is structlog's message only if the record also has a time or level.
        picked.has_usual_message = ranks.message.is_some_and(|rank| rank < AMBIGUOUS_RANK);
        if ranks.message >= Some(AMBIGUOUS_RANK) && doc.time.is_none() && doc.level.is_none() {
            doc.message = None;
            picked.message = u32::MAX;
        }
        if ranks.logger.is_none()
            && let Some(at) = name
            && (family_marks >= 2 || picked.has_python_level(&self.members, text))
        {
            doc.extra.logger = scalar(span, self.members[at as usize].0);
            picked.logger = at;
        }

        self.read_dialects(text, span, doc, picked);
        if has_export_keys {
            self.read_export_keys(text, span, source, ranks, doc, picked);
        }
    }

    /// Completes the records of programs that have conventions of their own.
    #[inline(always)]
    fn read_dialects(&mut self, text: &[u8], span: Span, doc: &mut JsonRecord, picked: &mut PickedMembers) {
        let key = |at: u32| self.members.get(at as usize).map(|(m, _)| &text[m.key.0..m.key.1]);
        picked.is_journal = key(picked.message) == Some(b"MESSAGE");

        // Serilog's compact format omits the level Information.
        if doc.level.is_none() && key(picked.time) == Some(b"@t") && !self.has_key(text, b"@l") {
            picked.implied_level = Some(Level::Info);
            doc.level = picked.implied_level;
        }
        if doc.time.is_none() {
            read_mongodb(text, span, &self.members, doc, picked);
            doc.time = doc.time.or_else(|| read_request_start(text, &self.members, &mut self.iso));
        }
    }

    fn push_pairs(&mut self, batch: &mut Batch, span: Span, doc: &mut JsonRecord, picked: &PickedMembers) {
        let start = batch.pairs.len();
        // A member without a role is chosen only among the first few.
        let chosen = [picked.time, picked.level, picked.message, picked.logger];
        let core = chosen.iter().fold(0, |all, at| all | 1u64.unbounded_shl(*at));
        for (at, (m, role)) in self.members.iter().enumerate() {
            let at = at as u32;
            if core.unbounded_shr(at) & 1 != 0 {
                continue;
            }
            if role.is_none() && !matches!(m.kind, JsonType::Null | JsonType::Bool) {
                push_span_pair(&mut batch.pairs, span, *m);
                continue;
            }
            if m.kind == JsonType::Null || picked.contains(at) {
                continue;
            }
            if at == picked.fields {
                self.inner.clear();
                let text = batch.text.stored(span);
                let object = &text[m.value.0..m.value.1];
                let (inner, base) = (&mut self.inner, m.value.0);
                json::members(object, |f| inner.push(shift(f, base)));
                for f in inner {
                    if f.kind == JsonType::Null {
                        continue;
                    }
                    if doc.message.is_none() && &batch.text.stored(span)[f.key.0..f.key.1] == b"message" {
                        doc.message = Some(scalar(span, *f));
                        continue;
                    }
                    push_pair(&mut batch.pairs, span, *f, batch.text.stored(span));
                    let text = batch.text.stored(span);
                    let name = &text[f.key.0..f.key.1];
                    let is_taken = |(at, (m, _)): (usize, &(JsonMember, Option<KeyRole>))| {
                        &text[m.key.0..m.key.1] == name
                            && m.kind != JsonType::Null
                            && !picked.contains(at as u32)
                    };
                    if self.members.iter().enumerate().any(is_taken) {
                        // The name collides with a top-level field.
                        let name = [b"fields.", name].concat();
                        let key = batch.text.push(&name).escaped(true);
                        batch.pairs.last_mut().expect("just pushed").key = key;
                    }
                }
                continue;
            }
            if at == picked.record {
                read_record(batch.text.stored(span), span, *m, &mut self.inner, self.scale, doc);
            }
            push_pair(&mut batch.pairs, span, *m, batch.text.stored(span));
        }
        let len = (batch.pairs.len() - start).min(usize::from(u16::MAX));
        doc.rest_at = start as u32;
        doc.rest_len = len as u16;
    }
}

/// Indexes of the members chosen for each role; `u32::MAX` means none.
#[derive(Clone, Copy, Debug)]
struct PickedMembers {
    time: u32,
    level: u32,
    message: u32,
    logger: u32,
    /// The level that the format implies if no member states one.
    implied_level: Option<Level>,
    /// The record has the keys of `journalctl -o json`.
    is_journal: bool,
    fields: u32,
    record: u32,
    /// The message's key has no other meaning.
    has_usual_message: bool,
    /// The members that an export's origin and call were read from.
    origin: [u32; 4],
    tool: [u32; 5],
}

impl Default for PickedMembers {
    fn default() -> PickedMembers {
        let none = u32::MAX;
        PickedMembers {
            time: none,
            level: none,
            message: none,
            logger: none,
            implied_level: None,
            is_journal: false,
            fields: none,
            record: none,
            has_usual_message: false,
            origin: [none; 4],
            tool: [none; 5],
        }
    }
}

impl PickedMembers {
    /// Whether the remaining members are needed. loguru's `record` may contain the time, and crash output gets its
    /// level later.
    fn wants_pairs(&self, doc: &JsonRecord, dropped_levels: Levels) -> bool {
        doc.level.is_none() || !dropped_levels.has(doc.level) || self.record != u32::MAX
    }

    fn contains(&self, at: u32) -> bool {
        self.is_core(at) || self.origin.contains(&at) || self.tool.contains(&at)
    }

    /// Whether the member is the record's time, level, message or logger.
    fn is_core(&self, at: u32) -> bool {
        at == self.time || at == self.level || at == self.message || at == self.logger
    }

    /// Python's formatters call the logger `name`.
    fn has_python_level(&self, members: &[(JsonMember, Option<KeyRole>)], text: &[u8]) -> bool {
        let key = |at: u32| members.get(at as usize).map(|(m, _)| &text[m.key.0..m.key.1]);
        key(self.level) == Some(b"levelname") || key(self.time) == Some(b"asctime")
    }
}

/// Information about a record's source.
#[derive(Clone, Copy)]
struct RecordSource {
    /// The source is not a container.
    is_file: bool,
    /// The container is known, so origin keys in the record are ordinary fields.
    has_container: bool,
}

impl RecordSource {
    fn from_row(batch: &Batch, row: &Row) -> RecordSource {
        RecordSource {
            is_file: batch.partition.identity != Identity::Container,
            has_container: batch.origin(row).origin.container.is_some(),
        }
    }
}

/// The text of a span and up to a block after it, so that its last values are scanned as fast as the others.
#[inline(always)]
fn padded(text: &Text, span: Span) -> &[u8] {
    let rest = text.view().onwards(span);
    &rest[..rest.len().min(span.len() + BLOCK)]
}

/// Converts the number in `tool_duration_ms`.
fn duration_of_milliseconds(number: &[u8]) -> Cell {
    match json::parse_number(number) {
        Value::Int(ms) => Cell::Duration(ms.saturating_mul(1_000_000)),
        Value::Float(ms) => Cell::Duration((ms * 1e6).round() as i64),
        _ => Cell::Missing,
    }
}

fn shift(m: JsonMember, by: usize) -> JsonMember {
    JsonMember { key: (m.key.0 + by, m.key.1 + by), value: (m.value.0 + by, m.value.1 + by), kind: m.kind }
}

/// Whether a member is a non-empty string.
fn has_text(m: &JsonMember) -> bool {
    m.kind == JsonType::String && m.value.1 - m.value.0 > 2
}

/// Returns a string's still-escaped content, or any other value verbatim.
#[inline(always)]
fn scalar(span: Span, m: JsonMember) -> Span {
    match m.kind {
        JsonType::String => span.slice(m.value.0 + 1, m.value.1 - 1).escaped(true),
        _ => span.slice(m.value.0, m.value.1),
    }
}

/// Adds a member as a field.
#[inline(always)]
fn push_pair(pairs: &mut Vec<RecordField>, span: Span, m: JsonMember, text: &[u8]) {
    if m.kind != JsonType::Bool {
        return push_span_pair(pairs, span, m);
    }
    let key = span.slice(m.key.0, m.key.1).escaped(true);
    pairs.push(RecordField { key, value: Cell::Bool(text[m.value.0] == b't') });
}

/// Adds a member whose value stays text. Whether it is a string is unpredictable, so no branch depends on that.
#[inline(always)]
fn push_span_pair(pairs: &mut Vec<RecordField>, span: Span, m: JsonMember) {
    let is_string = m.kind == JsonType::String;
    let quote = usize::from(is_string);
    let value = span.slice(m.value.0 + quote, m.value.1 - quote).escaped(is_string | span.is_escaped());
    let key = span.slice(m.key.0, m.key.1).escaped(true);
    pairs.push(RecordField { key, value: if is_string { Cell::Text(value) } else { Cell::Json(value) } });
}

/// Adds the members of a JSON object that follows a text header as record fields.
pub fn push_members(batch: &mut Batch, span: Span) -> Option<(u32, u16)> {
    let start = batch.pairs.len();
    is_utf8(batch.text.stored(span)).then_some(())?;
    let (pairs, text) = (&mut batch.pairs, padded(&batch.text, span));
    let end = json::members(text, |m| {
        if m.kind != JsonType::Null && m.value.1 <= span.len() {
            push_pair(pairs, span, m, text);
        }
    });
    if end != Some(span.len()) {
        batch.pairs.truncate(start);
        return None;
    }
    Some((start as u32, (batch.pairs.len() - start).min(usize::from(u16::MAX)) as u16))
}

/// Returns the level and the member that contains it. For an object, that is its `name`.
#[inline(always)]
fn read_level(text: &[u8], m: &JsonMember, scale: LevelScale) -> Option<(Level, JsonMember)> {
    let value = &text[m.value.0..m.value.1];
    let key = || &text[m.key.0..m.key.1];
    let level = match m.kind {
        JsonType::String => match level_word(&value[1..value.len() - 1], key(), text, scale) {
            None => return decorated_level(text, m),
            level => level,
        },
        JsonType::Number => match json::parse_number(value) {
            Value::Int(n) => scale.level_of(n, key(), text),
            _ => None,
        },
        JsonType::Object => {
            let mut name = None;
            json::members(value, |inner| {
                if &value[inner.key.0..inner.key.1] == b"name" && inner.kind == JsonType::String {
                    name = Some(shift(inner, m.value.0));
                }
            });
            return read_level(text, &name?, scale);
        }
        _ => None,
    };
    level.map(|level| (level, *m))
}

/// Reads a level between spaces or colour codes. The returned member is narrowed to the word.
#[cold]
fn decorated_level(text: &[u8], m: &JsonMember) -> Option<(Level, JsonMember)> {
    let end = m.value.1 - 1;
    let skip_decoration = |mut at: usize| loop {
        match &text[at..end] {
            [b' ', ..] => at += 1,
            [b'\\', b't', ..] => at += 2,
            [b'\\', b'u', b'0', b'0', b'1', b'b' | b'B', b'[', code @ ..] => {
                at = end - code.len() + memchr::memchr(b'm', code)? + 1;
            }
            _ => return Some(at),
        }
    };
    let start = skip_decoration(m.value.0 + 1)?;
    let stop = start + text[start..end].iter().take_while(|b| b.is_ascii_alphabetic()).count();
    let level = level_word(&text[start..stop], b"", text, LevelScale::default())?;
    (skip_decoration(stop)? == end).then_some((level, JsonMember { value: (start - 1, stop + 1), ..*m }))
}
