//! Removes the arguments and results from the JSON-RPC messages in an event, as a stdio server's log has them.
//!
//! * Only the members that are listed here stay, so a new kind of payload leaves too.
//! * A message may be the record, a field, or part of a text, and may be torn.

use memchr::memmem::Finder;

use crate::base::event::{Batch, Cell, Field, RecordField, Span, Value};
use crate::pipeline::stages::fields::quoted_json::{self, MemberRule, QuotedObject, Verdict};
use crate::pipeline::stages::fields::record_fields;

/// The field with the length that the record had.
const SIZE_FIELD: &[u8] = b"message_bytes";

const MARKER: &[u8] = b"jsonrpc";

/// The TypeScript SDK writes `jsonrpc` after these, so a truncated message lacks it.
const LEADING_KEYS: [&[u8]; 2] = [b"result", b"method"];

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
                let may_be_truncated =
                    object.members().next().is_some_and(|(key, _)| LEADING_KEYS.contains(&key));
                let is_message =
                    object.members().any(|(key, _)| key == MARKER) || may_be_truncated && object.is_torn();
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

    fn judge(&self, key: &[u8], value: &[u8]) -> Verdict<Self> {
        let enter = |part| Verdict::Enter(PayloadRule { part, ..*self });
        let keep_if = |is_kept| if is_kept { Verdict::Keep } else { Verdict::Remove };
        let is_object = value.starts_with(b"{");
        match (self.part, key) {
            (Part::Message, b"params") if is_object => enter(Part::Parameters),
            (Part::Message, b"result") if is_object => enter(Part::Result),
            (Part::Message, b"params" | b"result") => Verdict::Remove,
            (Part::Message, b"error") if is_object => enter(Part::Error),
            (Part::Wrapper | Part::Message, _) if memchr::memmem::find(value, MARKER).is_some() => {
                enter(Part::Wrapper)
            }
            (Part::Wrapper | Part::Message, _) => Verdict::Keep,
            (Part::Parameters, _) => keep_if(KEPT_PARAMETERS.contains(&key)),
            (Part::Result, b"content") if self.has_failed => enter(Part::ErrorContent),
            (Part::Result, _) => keep_if(KEPT_RESULTS.contains(&key)),
            (Part::ErrorContent, _) => keep_if(matches!(key, b"type" | b"text")),
            (Part::Error, b"data") => keep_if(matches!(value, [b'"' | b'\'', ..])),
            (Part::Error, _) => keep_if(matches!(key, b"code" | b"message")),
        }
    }
}

/// The step of `redact`.
pub(super) struct Payloads(Finder<'static>);

impl Default for Payloads {
    fn default() -> Payloads {
        Payloads(Finder::new(MARKER))
    }
}

impl Payloads {
    pub(super) fn remove(&self, batch: &mut Batch) {
        for row in 0..batch.rows.len() {
            if batch.rows[row].alive() && self.may_have_message(batch, row) {
                remove_from_row(batch, row);
            }
        }
    }

    #[inline]
    fn may_have_message(&self, batch: &Batch, row: usize) -> bool {
        let record = &batch.rows[row];
        let (raw, message) = (batch.text.stored(record.raw), batch.text.stored(record.message));
        let is_truncated_message = || {
            let key = message.strip_prefix(b"{\"").or_else(|| message.strip_prefix(b"{\\\""));
            key.is_some_and(|key| LEADING_KEYS.iter().any(|leading| key.starts_with(leading)))
        };
        self.0.find(raw).is_some()
            || is_truncated_message()
            || record.origin != 0 && self.0.find(batch.origin(record).envelope.as_bytes()).is_some()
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

    let mut has_changed = false;
    record_fields::retain(batch, row, |batch, at| {
        let RecordField { key, value } = batch.pairs[at];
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
    quoted_json::edit(batch.text.plain(text, &mut Vec::new()), &rule, &|_| false)
}
