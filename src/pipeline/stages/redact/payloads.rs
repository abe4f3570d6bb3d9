//! Removes the arguments and results from the JSON-RPC messages in an event, as a stdio server's log has them.
//!
//! * Only the members that are listed here stay, so a new kind of payload leaves too.
//! * A message may be the record, a field, or part of a text, and may be torn.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use crate::base::event::{Batch, Cell, Field, RecordField, RowFlags, Span, Value};
use crate::base::lexer::literals;
use crate::pipeline::stages::fields::quoted_json::{self, MemberRule, QuotedObject, Verdict};
use crate::pipeline::stages::fields::record_fields;

/// The field with the length that the record had.
const SIZE_FIELD: &[u8] = b"message_bytes";

const MARKER: &[u8] = b"jsonrpc";

/// Results begin with one of these.
const LEADING_RESULTS: [&[u8]; 8] = [
    b"content",
    b"contents",
    b"structuredContent",
    b"messages",
    b"tools",
    b"resources",
    b"isError",
    b"_meta",
];

/// The Python SDK prints a message as `JSONRPCResponse(jsonrpc='2.0', id=1, result={…})`.
const PYTHON_CLASS: &[u8] = b"JSONRPC";
const PYTHON_FIELDS: [(&[u8], Part); 3] =
    [(b"result={", Part::Result), (b"params={", Part::Parameters), (b"arguments={", Part::Payload)];

/// The parameters that name a tool, a client or a request, or that are a line of the server's log.
const KEPT_PARAMETERS: [&[u8]; 13] = [
    b"name",
    b"protocolVersion",
    b"clientInfo",
    b"_meta",
    b"requestId",
    b"taskId",
    b"reason",
    b"progressToken",
    b"progress",
    b"total",
    b"level",
    b"logger",
    b"data",
];

const KEPT_RESULTS: [&[u8]; 4] = [b"isError", b"resultType", b"protocolVersion", b"serverInfo"];

/// The kind of object whose members are judged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// It may have messages inside.
    Wrapper,
    Message,
    Parameters,
    Result,
    /// An element of a failed result's content.
    ErrorContent,
    Error,
    /// An error's details, which may repeat the arguments.
    ErrorData,
    /// Nothing of it stays.
    Payload,
}

#[derive(Clone, Copy)]
struct PayloadRule {
    part: Part,
    /// Whether the result is an error's text.
    has_failed: bool,
}

impl MemberRule for PayloadRule {
    fn for_object(&self, object: &QuotedObject<'_>) -> Option<Self> {
        match self.part {
            Part::Wrapper => {
                let is_message =
                    object.members().any(|(key, _)| key == MARKER) || is_truncated_message(object);
                is_message.then_some(PayloadRule { part: Part::Message, ..*self })
            }
            Part::Result => {
                let is_error =
                    object.members().any(|member| matches!(member, (b"isError", b"true" | b"True")));
                is_error.then_some(PayloadRule { has_failed: true, ..*self })
            }
            _ => None,
        }
    }

    /// The TypeScript SDK writes `jsonrpc` and `id` after the payload.
    fn removes_text_before(&self, members: &QuotedObject<'_>) -> bool {
        self.part == Part::Wrapper && members.members().any(|(key, _)| key == MARKER)
    }

    fn judge(&self, key: &[u8], value: &[u8]) -> Verdict<Self> {
        let enter = |part| Verdict::Enter(PayloadRule { part, ..*self });
        let keep_if = |is_kept| if is_kept { Verdict::Keep } else { Verdict::Remove };
        let (is_object, is_text) = (value.starts_with(b"{"), matches!(value, [b'"' | b'\'', ..]));
        match (self.part, key) {
            (Part::Message, b"params") if is_object => enter(Part::Parameters),
            (Part::Message, b"result") if is_object => enter(Part::Result),
            (Part::Message, b"params" | b"result") => Verdict::Remove,
            (Part::Message, b"error") if is_object => enter(Part::Error),
            (Part::Wrapper | Part::Message, _) if may_have_message(value) => enter(Part::Wrapper),
            (Part::Wrapper | Part::Message, _) => Verdict::Keep,
            (Part::Parameters, _) => keep_if(KEPT_PARAMETERS.contains(&key)),
            (Part::Result, b"content") if self.has_failed => enter(Part::ErrorContent),
            (Part::Result, _) => keep_if(KEPT_RESULTS.contains(&key)),
            (Part::ErrorContent, _) => keep_if(matches!(key, b"type" | b"text")),
            (Part::Error, b"data") if is_object => enter(Part::ErrorData),
            (Part::Error, b"data") => keep_if(is_text),
            (Part::Error, _) => keep_if(matches!(key, b"code" | b"message")),
            (Part::ErrorData, _) => {
                keep_if(is_text && matches!(key, b"message" | b"detail" | b"details" | b"reason" | b"error"))
            }
            (Part::Payload, _) => Verdict::Remove,
        }
    }
}

/// The TypeScript SDK writes `jsonrpc` last, so a truncated message lacks it.
fn is_truncated_message(object: &QuotedObject<'_>) -> bool {
    let begins_like_message = match object.members().next() {
        Some((b"result", value)) => {
            let first_key = value.strip_prefix(b"{").and_then(|rest| rest.split(|byte| *byte == b'"').nth(1));
            first_key.is_some_and(|key| LEADING_RESULTS.contains(&key))
        }
        // `tools/call`, unlike `GET` or `/health`.
        Some((b"method", [b'"', b'a'..=b'z', rest @ ..])) => rest.contains(&b'/'),
        _ => false,
    };
    begins_like_message && object.is_torn()
}

/// A quick test of a text, which may have escapes.
#[inline]
fn may_have_message(text: &[u8]) -> bool {
    static FINDERS: LazyLock<[Finder<'static>; 2]> =
        LazyLock::new(|| [Finder::new(MARKER), Finder::new(b"\":{")]);
    let [marker, nested] = &*FINDERS;
    let follows_payload_key = |at: usize| {
        let key = &text[..at - text[..at].iter().rev().take_while(|byte| **byte == b'\\').count()];
        key.ends_with(b"\"result") || key.ends_with(b"\"params")
    };
    marker.find(text).is_some() || nested.find_iter(text).any(follows_payload_key)
}

/// Removes the payloads from a batch.
pub(super) fn remove(batch: &mut Batch) {
    let is_in_envelope =
        Vec::from_iter(batch.origins.iter().map(|origin| may_have_message(origin.envelope.as_bytes())));
    for row in 0..batch.rows.len() {
        let record = &batch.rows[row];
        if record.alive()
            && (may_have_message(batch.text.stored(record.raw)) || is_in_envelope[usize::from(record.origin)])
        {
            remove_from_row(batch, row);
        }
    }
}

#[cold]
fn remove_from_row(batch: &mut Batch, row: usize) {
    let record = batch.rows[row];
    // `extract` also knows the error texts that lack `isError`.
    let has_failed = batch.assigned_value(row, Field::TOOL_ERROR) != Value::Missing;
    let rule = PayloadRule { part: Part::Wrapper, has_failed };
    let size = batch.text.plain(record.raw, &mut Vec::new()).len();

    let mut has_changed = remove_from_fields(batch, row, rule);
    if let Some(raw) = edited(batch, record.raw, rule) {
        // `parse` may have taken pairs from a payload.
        if !record.flags.has(RowFlags::JSON) {
            record_fields::retain(batch, row, |batch, at| {
                let key = batch.pairs[at].key;
                !record.raw.contains(key) || literals::find(&raw, batch.text.stored(key)).is_some()
            });
        }
        batch.rows[row].raw = batch.text.push(&raw);
        has_changed = true;
    }
    if record.message == record.raw {
        batch.rows[row].message = batch.rows[row].raw;
    } else if let Some(message) = edited(batch, record.message, rule) {
        batch.rows[row].message = batch.text.push(&message).computed(record.message.is_computed());
        has_changed = true;
    }

    if has_changed {
        let key = batch.text.push(SIZE_FIELD).computed(true);
        record_fields::push(batch, row, RecordField { key, value: Cell::Int(size as i64) });
        batch.update_envelope(row);
    }
}

/// Returns whether a field has changed.
fn remove_from_fields(batch: &mut Batch, row: usize, rule: PayloadRule) -> bool {
    let is_message =
        record_fields::range(batch, row).any(|pair| record_fields::has_key(batch, pair, "jsonrpc"));
    let rule = if is_message { PayloadRule { part: Part::Message, ..rule } } else { rule };

    // `parse` reads the attributes of a printed message as pairs.
    let message = batch.rows[row].message;
    let printed = literals::find(batch.text.stored(message), PYTHON_CLASS)
        .filter(|_| !batch.rows[row].flags.has(RowFlags::JSON))
        .map(|class| message.slice(class, message.len()));

    let mut has_changed = false;
    record_fields::retain(batch, row, |batch, at| {
        let RecordField { key, value } = batch.pairs[at];
        let is_payload = || {
            PYTHON_FIELDS.iter().any(|(field, _)| field.strip_suffix(b"={") == Some(batch.text.stored(key)))
        };
        if printed.is_some_and(|printed| printed.contains(key) || is_payload()) {
            has_changed = true;
            return false;
        }

        let span = if let Cell::Text(span) | Cell::Json(span) = value { span } else { Span::EMPTY };
        match rule.judge(batch.text.stored(key), batch.text.stored(span)) {
            Verdict::Keep => {}
            Verdict::Remove => {
                has_changed = true;
                return false;
            }
            Verdict::Enter(inner) => {
                if let Some(text) = edited(batch, span, inner) {
                    batch.pairs[at].value = record_fields::store_like(batch, value, &text);
                    has_changed = true;
                }
            }
        }
        true
    });
    has_changed
}

fn edited(batch: &Batch, text: Span, rule: PayloadRule) -> Option<Vec<u8>> {
    let mut scratch = Vec::new();
    let text = batch.text.plain(text, &mut scratch);
    let printed = literals::find(text, PYTHON_CLASS).and_then(|class| {
        let find =
            |(field, part): (&[u8], Part)| Some((class + literals::find(&text[class..], field)?, part));
        PYTHON_FIELDS.into_iter().filter_map(find).min_by_key(|(at, _)| *at)
    });

    let of_json = |text: &[u8]| quoted_json::edit(text, &rule, &|_| false);
    match printed {
        Some((at, part)) if rule.part == Part::Wrapper => {
            let (head, rest) = text.split_at(at);
            let whole = quoted_json::edit(rest, &PayloadRule { part, ..rule }, &|_| false)
                .map(|rest| [head, &rest].concat());
            of_json(whole.as_deref().unwrap_or(text)).or(whole)
        }
        _ => of_json(text),
    }
}
