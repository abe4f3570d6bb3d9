//! Recognises the logs of Rust libraries: rmcp's debug lines and `tracing` span close events.
//!
//! rmcp identifies requests and responses by id, like JSON-RPC. A span is a call if its fields name a tool, or if it is
//! a handler's span directly under rmcp's `serve_inner`. Spans nested in it belong to the same call.

use crate::base::event::{ErrorClass, Level, RowFlags, Value};
use crate::base::lexer::ansi;
use crate::base::lexer::literals;

use super::duration;
use super::observation::{CallFormat, CallPhase, Observation, Observations, hash};
use super::record::{RecordView, first_line, leading_integer, pairs, plain};

/// Recognises rmcp's `received request`, `response message` and `response error`. Returns whether the record is one of
/// these.
///
/// From rmcp 3.13 on, the debug lines have only id and method. They are a less complete format than the payloads, which
/// follow at trace level.
pub fn rmcp(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let text = record.text;
    let phase = if text.starts_with(b"received request") {
        CallPhase::Start
    } else if text.starts_with(b"response message") || text.starts_with(b"response error") {
        CallPhase::End
    } else {
        return false;
    };
    let mut scratch = Vec::new();
    let pretty_id = pretty_id(text);
    let id = match pretty_id.map_or_else(|| record.field(&[b"id", b"fields.id"]), Value::Text) {
        Value::Int(n) => hash(n.to_string().as_bytes()),
        value => Some(plain(value, &mut scratch)).filter(|id| !id.is_empty()).map_or(0, hash),
    };
    if id == 0 {
        return false;
    }
    let mut seen = Observation::new(CallFormat::Library, phase);
    seen.id = id;
    let summary = Observation { id, ..Observation::new(CallFormat::Request, phase) };
    let mut whole = Vec::new();
    let body: &[u8] = match record.field(&[
        b"request",
        b"fields.request",
        b"result",
        b"fields.result",
        b"error",
        b"fields.error",
    ]) {
        _ if pretty_id.is_some() => text,
        // The value was cut at its first space; the message has all of it.
        Value::Text(part) if literals::find(text, part).is_some() => text,
        Value::Missing | Value::Json(_) => text,
        value => plain(value, &mut whole),
    };
    let debug = |word: &str| literals::find(body, word.as_bytes());
    if phase == CallPhase::Start {
        let Some(at) = debug("CallToolRequest(") else {
            let method = plain(record.field(&[b"method", b"fields.method"]), &mut scratch);
            if method == b"tools/call" || debug(", method: \"tools/call\"").is_some() {
                found.add(summary, b"");
            }
            return true;
        };
        let name = literals::find(&body[at..], b"name: \"").map(|n| &body[at + n + 7..]);
        let name = name.and_then(|rest| rest.get(..memchr::memchr(b'"', rest)?)).unwrap_or_default();
        found.add(seen, name);
    } else if text.starts_with(b"response error") {
        let code = debug("ErrorCode(").and_then(|at| leading_integer(&body[at + 10..])).unwrap_or(0);
        // This line is the same in both formats.
        for seen in [seen, summary] {
            found.add(seen.with_outcome(ErrorClass::from_code(code, body)), b"");
        }
    } else if debug("CallToolResult").is_some() {
        let failed = debug("is_error: Some(true)").map(|_| ErrorClass::from_text(body));
        found.add(seen.with_outcome(failed), b"");
    } else {
        found.add(summary, b"");
    }
    true
}

/// Returns the request id in the pretty format: `received request, id: 3, …`.
fn pretty_id(text: &[u8]) -> Option<&[u8]> {
    let words = text.iter().position(|b| !b.is_ascii_lowercase() && *b != b' ')?;
    text[words..].strip_prefix(b", id: ")?.split(|b| matches!(b, b',' | b'\n' | b'\r')).next()
}

/// Span names of rmcp handlers that are not tools.
const HANDLERS: [&[u8]; 16] = [
    b"serve_inner",
    b"call_tool",
    b"list_tools",
    b"initialize",
    b"ping",
    b"list_resources",
    b"list_resource_templates",
    b"read_resource",
    b"subscribe",
    b"unsubscribe",
    b"list_prompts",
    b"get_prompt",
    b"complete",
    b"set_level",
    b"on_initialized",
    b"on_cancelled",
];

/// The innermost span of a record, with its parent's name.
#[derive(Default)]
struct TracingSpan {
    name: Vec<u8>,
    parent: Vec<u8>,
    target: Vec<u8>,
    tool: Vec<u8>,
    /// Whether the span reports a failure; `None` if it has no outcome.
    failed: Option<bool>,
}

impl TracingSpan {
    fn add_field(&mut self, key: &[u8], value: Value<'_>, scratch: &mut Vec<u8>) {
        let text = plain(value, scratch);
        match key {
            b"tool" | b"tool_name" | b"tool.name" | b"mcp.tool.name" | b"gen_ai.tool.name" => {
                self.tool = text.to_vec();
                if self.tool.first() == Some(&b'"') {
                    self.tool.retain(|b| *b != b'"');
                }
            }
            b"status" | b"outcome" | b"otel.status_code" | b"is_error" | b"isError" | b"error"
            | b"success" => {
                let word = text.trim_ascii_start().strip_prefix(b"\"").unwrap_or(text);
                let yes = value == Value::Bool(true) || word.starts_with(b"true");
                let no = value == Value::Bool(false) || word.starts_with(b"false");
                let bad = match key {
                    b"is_error" | b"isError" | b"error" => {
                        yes || (!no && key == b"error" && !word.is_empty())
                    }
                    b"success" => no,
                    _ => [&b"err"[..], b"ERR", b"Err", b"fail", b"FAIL"].iter().any(|w| word.starts_with(w)),
                };
                self.failed = Some(self.failed == Some(true) || bad);
            }
            _ => {}
        }
    }

    /// The tool whose call the span represents.
    fn tool(&self) -> Option<&[u8]> {
        if !self.tool.is_empty() {
            return Some(&self.tool);
        }
        if let Some(tool) =
            self.name.strip_prefix(b"execute_tool ").or_else(|| self.name.strip_prefix(b"tools/call "))
        {
            return Some(tool);
        }
        let is_handler = self.parent == b"serve_inner"
            && self.target != b"rmcp"
            && !self.target.starts_with(b"rmcp::")
            && !HANDLERS.contains(&&*self.name);
        is_handler.then_some(&self.name)
    }
}

/// Recognises `tracing` spans: `close time.busy=… time.idle=…` is a call with its duration, and an `#[instrument(err)]`
/// event inside the span is a failure. Returns whether the record is one of these.
pub fn spans(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let failed = record.row.level.is_some_and(|level| level >= Level::Error);
    let closes = record.text.starts_with(b"close") || record.text.starts_with(b"time.busy");
    if !closes && !failed {
        return false;
    }
    let mut scratch = Vec::new();
    let read = |key: &[u8], nested: &[u8], scratch: &mut Vec<u8>| {
        let value = record.field(&[key, nested]);
        duration::from_value(value, None).or_else(|| duration::parse(plain(value, scratch), None))
    };
    let busy = if closes { read(b"time.busy", b"fields.time.busy", &mut scratch) } else { None };
    let idle = if closes { read(b"time.idle", b"fields.time.idle", &mut scratch) } else { None };
    if closes && (busy.is_none() || idle.is_none()) {
        return false;
    }
    let Some(span) = span_of(record) else { return false };
    if closes {
        let Some(tool) = span.tool() else { return true };
        let took = busy.zip(idle).and_then(|(busy, idle)| busy.checked_add(idle));
        let mut seen = Observation::new(CallFormat::Library, CallPhase::End).with_duration(took);
        seen.has_outcome = span.failed.is_some();
        seen.error = (span.failed == Some(true)).then_some(ErrorClass::Tool);
        found.add(seen, tool);
        return true;
    }
    // The event that #[instrument(err)] writes has an error and no message.
    let json = record.row.flags.has(RowFlags::JSON);
    let bare = record.text.is_empty()
        || record.text.starts_with(b"error=")
        || json && literals::find(record.raw(), b"message").is_none();
    if bare
        && record.field(&[b"error", b"fields.error"]) != Value::Missing
        && let Some(tool) = span.tool()
    {
        let mut seen = Observation::new(CallFormat::Library, CallPhase::Error);
        seen.deferred = true;
        seen.error =
            Some(ErrorClass::from_text(plain(record.field(&[b"error", b"fields.error"]), &mut scratch)));
        found.add(seen, tool);
        return true;
    }
    false
}

fn span_of(record: &RecordView<'_>) -> Option<TracingSpan> {
    let mut scratch = Vec::new();
    let mut span = TracingSpan::default();
    if let Value::Json(object) = record.batch.own_value(record.row, b"span") {
        crate::base::event::json::members(object, |member| {
            let key = &object[member.key.0..member.key.1];
            let value = crate::base::event::json::as_value(object, member);
            if key == b"name" {
                span.name = plain(value, &mut scratch).to_vec();
            } else {
                span.add_field(key, value, &mut scratch);
            }
        });
        span.parent = parent_in(record, &span.name);
        span.target = target(record);
        return Some(span);
    }
    let mut raw = Vec::new();
    let line = record.batch.text.plain(record.row.raw, &mut scratch);
    ansi::strip_into(first_line(line), &mut raw);
    parse_span_path(&raw, &mut span).then_some(span)
}

fn target(record: &RecordView<'_>) -> Vec<u8> {
    let mut scratch = Vec::new();
    let value = record.field(&[b"target"]);
    if value != Value::Missing {
        return plain(value, &mut scratch).to_vec();
    }
    // `parse` may have moved it to the logger field.
    let raw = record.raw();
    for key in [&b"\"target\":\""[..], b"\\\"target\\\":\\\""] {
        if let Some(at) = literals::find(raw, key) {
            let rest = &raw[at + key.len()..];
            let end = rest.iter().position(|b| matches!(b, b'"' | b'\\')).unwrap_or(rest.len());
            return rest[..end].to_vec();
        }
    }
    Vec::new()
}

/// Returns the parent of span `name` from the `spans` list, which may or may not include `name` itself.
fn parent_in(record: &RecordView<'_>, name: &[u8]) -> Vec<u8> {
    let Value::Json(list) = record.batch.own_value(record.row, b"spans") else { return Vec::new() };
    let Ok(serde_json::Value::Array(list)) = serde_json::from_slice(list) else { return Vec::new() };
    let mut names: Vec<&str> = list.iter().filter_map(|span| span["name"].as_str()).collect();
    if names.last().is_some_and(|last| last.as_bytes() == name) {
        names.pop();
    }
    names.last().map_or(Vec::new(), |name| name.as_bytes().to_vec())
}

/// Reads `… LEVEL outer:inner{a=1 b="x"}: target: message`.
fn parse_span_path(line: &[u8], span: &mut TracingSpan) -> bool {
    const LEVELS: [&[u8]; 5] = [b"TRACE ", b"DEBUG ", b"INFO ", b"WARN ", b"ERROR "];
    let Some(mut at) = LEVELS
        .iter()
        .filter_map(|l| literals::find(&line[..line.len().min(80)], l).map(|at| at + l.len()))
        .min()
    else {
        return false;
    };
    while line.get(at) == Some(&b' ') {
        at += 1;
    }
    let mut fields: &[u8] = b"";
    let mut depth = 0;
    loop {
        let rest = &line[at..];
        let Some(end) = rest.iter().position(|b| matches!(b, b':' | b'{' | b' ')) else { return false };
        if rest[end] == b' ' || end == 0 || rest[end..].starts_with(b"::") {
            break;
        }
        span.parent = std::mem::take(&mut span.name);
        span.name = rest[..end].to_vec();
        depth += 1;
        fields = b"";
        at += end;
        if line[at] == b'{' {
            let Some(close) = closing(&line[at..]) else { return false };
            fields = &line[at + 1..at + close];
            at += close + 1;
        }
        if line.get(at) != Some(&b':') {
            return false;
        }
        at += 1;
        if line.get(at) == Some(&b' ') {
            at += 1;
            break;
        }
    }
    if depth == 0 {
        return false;
    }
    let rest = &line[at..];
    span.target = rest[..literals::find(rest, b": ").unwrap_or(0)].to_vec();
    let mut scratch = Vec::new();
    pairs(fields, &mut |key, value| span.add_field(key, value, &mut scratch));
    if fields.is_empty() {
        // The compact format writes span fields after the message.
        pairs(rest, &mut |key, value| span.add_field(key, value, &mut scratch));
    }
    true
}

/// The offset of the brace that closes the one at the start; braces in quotes do not count.
fn closing(text: &[u8]) -> Option<usize> {
    let (mut depth, mut quoted, mut at) = (0usize, false, 0);
    while at < text.len() {
        match text[at] {
            b'\\' if quoted => at += 1,
            b'"' => quoted = !quoted,
            b'{' if !quoted => depth += 1,
            b'}' if !quoted => {
                depth -= 1;
                if depth == 0 {
                    return Some(at);
                }
            }
            _ => {}
        }
        at += 1;
    }
    None
}
