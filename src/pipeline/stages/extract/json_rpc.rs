//! Finds JSON-RPC `tools/call` requests and their responses anywhere in a record.
//!
//! * A message may follow any prefix (`read: {…}`, `POST {…}`, `Received JSON message: {…}`), be inside a field
//!   (`data="{…}"`) or be the whole record. A record may contain several messages or a batch.
//! * A response counts only once correlation has matched it to a request by id, or if it is a whole record and has
//!   `content`, which only the result of a call has.

use memchr::memmem;

use crate::base::event::json::{self, JsonType};
use crate::base::event::{Cell, ErrorClass, OutputStream, Value, escape};
use crate::base::lexer::literals;

use super::js_object;
use super::observation::{
    CallFormat, CallPhase, Direction, Observation, Observations, Wording, hash, wording,
};
use super::quotation::is_foreign;
use super::record::{RecordView, leading_integer};

/// Maximum number of opening braces tried as the start of a message. Real log lines have fewer.
const MAX_ATTEMPTS: usize = 48;

/// Maximum number of messages read from one record.
const MAX_MESSAGES: usize = 100;

/// Maximum number of JavaScript objects around a message.
const MAX_WRAPPERS: usize = 2;

/// The words that Claude Desktop and VS Code put before a message.
const CLIENT_PREFIXES: [(&str, Direction); 4] = [
    ("Message from client: ", Direction::Inbound),
    ("Message from server: ", Direction::Outbound),
    ("[editor -> server] ", Direction::Inbound),
    ("[server -> editor] ", Direction::Outbound),
];

/// The word that every message contains.
pub const MARKER: &[u8] = b"jsonrpc";

/// The id of a message that is printed without one.
pub const NO_ID: u64 = 1;

fn rpc(phase: CallPhase, id: u64, wording: Wording) -> Observation {
    Observation { id, wording, ..Observation::new(CallFormat::Rpc, phase) }
}

/// Reads a request as a handler in Node prints it: `callTool { method: 'tools/call', params: { name: 'ship' } }`.
pub fn request_without_id(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let Some((head, object)) = js_object::start(record.text).map(|at| record.text.split_at(at)) else {
        return false;
    };
    let name = js_object::string(js_object::member(js_object::member(object, b"params"), b"name"));
    let Some(name) = name.filter(|_| js_object::member(object, b"method") == b"'tools/call'") else {
        return false;
    };
    found.add(rpc(CallPhase::Start, NO_ID, view_of(head)), name);
    true
}

/// Reads the result of such a request: `callResult { content: [ … ], isError: true }`.
pub fn result_without_id(record: &RecordView<'_>, found: &mut Observations<'_>) {
    let Some((head, object)) = js_object::start(record.text).map(|at| record.text.split_at(at)) else {
        return;
    };
    let content = js_object::member(object, b"content");
    if content.starts_with(b"[") {
        let failed =
            (js_object::member(object, b"isError") == b"true").then(|| ErrorClass::from_text(content));
        found.add(rpc(CallPhase::End, NO_ID, view_of(head)).with_outcome(failed), b"");
    }
}

/// Reads a record that consists of one message, as on the output of a stdio server. Returns whether it is one.
pub fn whole_message(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let mut message = RpcMessage::default();
    let is_object = record.text.first() == Some(&b'{');
    if !is_object
        || json::members(record.text, |member| message.add_member(record.text, member))
            != Some(record.text.trim_ascii_end().len())
        || !message.is_rpc
    {
        return false;
    }
    let before = found.seen.len();
    message.add(view_of(b""), found);
    // A logger's copy of the response would repeat the one on standard output.
    let is_output =
        record.row.stream != OutputStream::Stderr && record.row.level.is_none() && record.logger.is_empty();
    if let Some(seen) = found.seen.get_mut(before) {
        seen.is_result = is_output && message.has_content();
    }
    true
}

/// Finds the messages in a record.
pub fn messages(record: &RecordView<'_>, found: &mut Observations<'_>) {
    if contains(record.text) {
        return scan(record.text, found);
    }
    let mut plain = Vec::new();
    let mut any = false;
    for pair in record.batch.record_fields(record.row) {
        match pair.value {
            Cell::Text(span) if is_foreign(record.batch.text.stored(pair.key)) => {
                any |= contains(record.batch.text.stored(span));
            }
            Cell::Text(span) => {
                let stored = record.batch.text.stored(span);
                if contains(stored) {
                    any = true;
                    let text = record.batch.text.plain(span, &mut plain);
                    scan(text, found);
                }
            }
            Cell::Json(span) => {
                let text = record.batch.text.stored(span);
                if contains(text) {
                    any = true;
                    scan(text, found);
                }
            }
            _ => {}
        }
    }
    if !any {
        let mut raw = Vec::new();
        scan(record.batch.text.plain(record.row.raw, &mut raw), found);
    }
}

fn contains(text: &[u8]) -> bool {
    literals::find(text, MARKER).is_some()
}

/// Finds messages in unescaped text, including those with one more level of escaping.
fn scan(text: &[u8], found: &mut Observations<'_>) {
    let Some(word) = literals::find(text, MARKER) else { return };
    if is_foreign(&text[..memchr::memchr(b'{', &text[..word]).unwrap_or(word)]) {
        return;
    }
    // A message in JSON may quote others in any notation, before its own `jsonrpc`.
    if literals::find(text, b"\"jsonrpc\"").is_some() {
        return messages_in(text, found);
    }
    if text[word + MARKER.len()..].starts_with(b"='") && parse_python_repr(text, found) {
        return;
    }
    if text[word + MARKER.len()..].starts_with(b": '")
        && let Some(at) = js_object::start(text)
    {
        return parse_js_object(&text[at..], view_of(&text[..at]), MAX_WRAPPERS, found);
    }
    // A field that is still quoted: `data="{\"jsonrpc\":…"`.
    if text[..word].ends_with(b"\\\"") || text[..word].ends_with(b"\\u0022") {
        let from = memchr::memchr(b'{', text).unwrap_or(0);
        let mut plain = text[..from].to_vec();
        escape::unescape_into(&text[from..], &mut plain);
        if literals::find(&plain, MARKER).is_some_and(|at| !plain[..at].ends_with(b"\\\"")) {
            return messages_in(&plain, found);
        }
        return;
    }
    messages_in(text, found);
}

fn messages_in(text: &[u8], found: &mut Observations<'_>) {
    let head = &text[..memchr::memchr2(b'{', b'[', text).unwrap_or(0)];
    let before = &text[..memchr::memchr(b'{', text).unwrap_or(0)];
    let stated = CLIENT_PREFIXES.iter().find(|(prefix, _)| before.ends_with(prefix.as_bytes()));
    let view = stated.map_or_else(|| view_of(head), |(_, direction)| Wording::Message(0, *direction));
    let (mut from, mut attempts, mut count) = (0, 0, 0);
    while let Some(at) = memchr::memchr(b'{', &text[from..]).map(|at| from + at) {
        let Some(word) = literals::find(&text[at..], MARKER) else { return };
        attempts += 1;
        if attempts > MAX_ATTEMPTS || count > MAX_MESSAGES {
            return;
        }
        // The message is the object with a direct `jsonrpc` member. Outer objects are wrappers.
        let mut message = RpcMessage::default();
        let end = json::members(&text[at..], |member| message.add_member(&text[at..], member));
        if message.is_rpc && end.is_some() {
            message.add(view, found);
            from = at + end.unwrap_or(1);
            (attempts, count) = (0, count + 1);
            continue;
        }
        if end.is_none() && stated.is_some() && at == before.len() {
            return message.add_shortened(&text[at..], view, found);
        }
        if end.is_none() && word < 400 && message.add_truncated(&text[at..], view, found) {
            return;
        }
        if let Some(end) = end.filter(|end| *end <= word) {
            from = at + end;
        } else {
            from = at + 1;
        }
    }
}

/// Returns the wording of a message with this prefix.
fn view_of(head: &[u8]) -> Wording {
    // An id in the prefix must not make another session's request look like the same one in other words.
    let words = head[..head.len().min(200)].split_inclusive(|b| !b.is_ascii_alphanumeric());
    let parts = words.flat_map(|word| {
        let length = word.iter().take_while(|b| b.is_ascii_alphanumeric()).count();
        let is_id = word[..length].iter().all(u8::is_ascii_hexdigit) || word.iter().any(u8::is_ascii_digit);
        &word[if is_id { length } else { 0 }..]
    });
    Wording::Message(wording(CallFormat::Rpc, &parts.copied().collect::<Vec<u8>>()), direction(head))
}

/// Infers a message's direction from its prefix.
fn direction(head: &[u8]) -> Direction {
    let head = head[head.len().saturating_sub(60)..].to_ascii_lowercase();
    let has = |words: &[&str]| words.iter().any(|w| literals::find(&head, w.as_bytes()).is_some());
    match (
        has(&["read", "recv", "receiv", "incoming", "stdin", "<-", "<<", "from client"]),
        has(&["write", "wrote", "send", "sent", "outgoing", "stdout", "->", ">>", "to client"]),
    ) {
        (true, false) => Direction::Inbound,
        (false, true) => Direction::Outbound,
        _ => Direction::Unknown,
    }
}

/// Parses the Python `repr` of a message:
/// `JSONRPCRequest(method='tools/call', params={'name': 'x'}, jsonrpc='2.0', id=4)`.
fn parse_python_repr(text: &[u8], found: &mut Observations<'_>) -> bool {
    let has = |word: &str| literals::find(text, word.as_bytes());
    let id = memmem::find_iter(text, b"id=").find_map(|at| {
        let own = at == 0 || !text[at - 1].is_ascii_alphanumeric() && text[at - 1] != b'_';
        let rest = &text[at + 3..];
        let end = rest.iter().position(|b| matches!(b, b',' | b')' | b' '))?;
        own.then(|| hash(&rest[..end]))
    });
    let Some(id) = id else { return false };
    let head = &text[..literals::find(text, b"JSONRPC").unwrap_or(0)];
    let mut seen = rpc(CallPhase::End, id, view_of(head));
    if has("JSONRPCRequest(").is_some() {
        if has("method='tools/call'").is_none() {
            return true;
        }
        seen.phase = CallPhase::Start;
        let name = ["'name': '", " name='", "(name='"].iter().find_map(|key| {
            let rest = &text[has(key)? + key.len()..];
            rest.get(..memchr::memchr(b'\'', rest)?)
        });
        found.add(seen, name.unwrap_or_default());
    } else if has("JSONRPCResponse(").is_some() {
        let failed = has("'isError': True")
            .or_else(|| has("isError=True"))
            .map(|at| ErrorClass::from_text(&text[at.saturating_sub(400)..at]));
        found.add(seen.with_outcome(failed), b"");
    } else if let Some(at) = has("JSONRPCError(") {
        let code = has("code=").and_then(|at| leading_integer(&text[at + 5..]));
        found.add(seen.with_outcome(ErrorClass::from_code(code.unwrap_or(0), &text[at..])), b"");
    } else {
        return false;
    }
    true
}

/// Parses a message that Node has printed, `{ jsonrpc: '2.0', id: 4, … }`, inside up to `wrappers` other objects.
fn parse_js_object(object: &[u8], view: Wording, wrappers: usize, found: &mut Observations<'_>) {
    let member = |name: &[u8]| js_object::member(object, name);
    if member(MARKER).is_empty() {
        js_object::members(object, |_, inner| {
            if wrappers > 0 && found.seen.len() < MAX_MESSAGES {
                parse_js_object(inner, view, wrappers - 1, found);
            }
        });
        return;
    }
    // The other message of the pair may be JSON.
    let id = member(b"id");
    let id = js_object::string(id).map_or(hash(id), |id| hash(&[b"\"", id, b"\""].concat()));
    let seen = |phase| rpc(phase, id, view);
    let (result, error) = (member(b"result"), member(b"error"));
    if member(b"method") == b"'tools/call'" {
        match js_object::string(js_object::member(member(b"params"), b"name")) {
            Some(name) => found.add_verbatim(seen(CallPhase::Start), name),
            // A summary of the request must not take precedence over lines that name the tool.
            None => found.add(Observation::new(CallFormat::Bare, CallPhase::Start), b""),
        }
    } else if let Value::Int(code) = js_object::value(js_object::member(error, b"code")) {
        found.add(seen(CallPhase::End).with_outcome(ErrorClass::from_code(code, error)), b"");
    } else if !result.is_empty() {
        let failed = js_object::member(result, b"isError") == b"true";
        found.add(seen(CallPhase::End).with_outcome(failed.then(|| ErrorClass::from_text(result))), b"");
    }
}

/// The relevant members of a message.
#[derive(Default)]
struct RpcMessage<'a> {
    is_rpc: bool,
    method: &'a [u8],
    id: u64,
    params: &'a [u8],
    result: &'a [u8],
    error: &'a [u8],
}

impl<'a> RpcMessage<'a> {
    fn add_member(&mut self, text: &'a [u8], member: json::JsonMember) {
        let value = &text[member.value.0..member.value.1];
        match (&text[member.key.0..member.key.1], member.kind) {
            (b"jsonrpc", _) => self.is_rpc = true,
            (b"method", JsonType::String) => self.method = &value[1..value.len() - 1],
            (b"id", JsonType::String | JsonType::Number) => self.id = hash(value),
            (b"params", JsonType::Object) => self.params = value,
            (b"result", _) => self.result = value,
            (b"error", JsonType::Object | JsonType::String) => self.error = value,
            _ => {}
        }
    }

    fn add(&self, view: Wording, found: &mut Observations<'_>) {
        if self.method == b"notifications/cancelled" {
            json::members(self.params, |member| {
                if &self.params[member.key.0..member.key.1] == b"requestId" {
                    let id = hash(&self.params[member.value.0..member.value.1]);
                    let seen = rpc(CallPhase::Cancel, id, view.reversed());
                    found.add(seen.with_outcome(Some(ErrorClass::Cancelled)), b"");
                }
            });
        }
        if self.id == 0 {
            return;
        }
        if matches!(self.method, b"tools/call" | br"tools\/call") {
            let seen = rpc(CallPhase::Start, self.id, view);
            let Value::Escaped(name) = json::get_path(self.params, b"name") else {
                return found.add(seen, b"");
            };
            let mut plain = Vec::new();
            escape::unescape_into(name, &mut plain);
            return found.add_verbatim(seen, &plain);
        }
        if !self.method.is_empty() || (self.result.is_empty() && self.error.is_empty()) {
            return;
        }
        let mut seen = rpc(CallPhase::End, self.id, view).with_outcome(None);
        if !self.error.is_empty() {
            let code = match json::get_path(self.error, b"code") {
                Value::Int(code) => code,
                _ => 0,
            };
            seen.error = ErrorClass::from_code(code, self.error);
        } else if json::get_path(self.result, b"isError") == Value::Bool(true) {
            seen.error = Some(ErrorClass::from_text(&self.result[..self.result.len().min(600)]));
        }
        found.add(seen, b"");
    }

    /// Whether the result has a list `content`. A client's answer to a sampling request has a `role` too.
    fn has_content(&self) -> bool {
        matches!(json::get_path(self.result, b"content"), Value::Json([b'[', ..]))
            && json::get_path(self.result, b"role") == Value::Missing
    }

    /// Adds a message whose middle a client has omitted. A result then shows only a failure for certain.
    fn add_shortened(&mut self, text: &[u8], view: Wording, found: &mut Observations<'_>) {
        const LAST_MEMBERS: &[u8] = br#","jsonrpc":"2.0","id":"#;
        if self.id == 0
            && let Some(at) = memmem::rfind(text, LAST_MEMBERS)
        {
            let id = text[at + LAST_MEMBERS.len()..].split(|byte| *byte == b'}').next();
            (self.is_rpc, self.id) = (true, id.map_or(0, hash));
        }
        if self.add_truncated(text, view, found) || self.id == 0 || !self.method.is_empty() {
            return;
        }
        let error = match literals::find(&text[..text.len().min(100)], br#""result":"#) {
            Some(_) => memmem::rfind(text, br#""isError":true}"#).map(|_| ErrorClass::Tool),
            None => Some(ErrorClass::Protocol),
        };
        found.add(Observation { error, ..rpc(CallPhase::End, self.id, view) }, b"");
    }

    /// Adds a truncated request if the remaining text names the tool.
    fn add_truncated(&mut self, text: &[u8], view: Wording, found: &mut Observations<'_>) -> bool {
        if !self.is_rpc || self.method != b"tools/call" || self.id == 0 {
            return false;
        }
        let Some(params) = literals::find(text, b"\"params\"") else { return false };
        let Some(at) = literals::find(&text[params..], b"\"name\"").map(|at| params + at + 6) else {
            return false;
        };
        let rest = text[at..].trim_ascii_start();
        let Some(rest) = rest.strip_prefix(b":").map(<[u8]>::trim_ascii_start) else { return false };
        let Some(end) = json::string(rest, 0) else { return false };
        let seen = rpc(CallPhase::Start, self.id, view);
        found.add(seen, &rest[1..end - 1]);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(CallPhase, String, Option<ErrorClass>)> {
        let (mut names, mut seen) = (Vec::new(), Vec::new());
        scan(text.as_bytes(), &mut Observations { names: &mut names, seen: &mut seen });
        seen.into_iter()
            .map(|s| {
                let name = s.name.map_or(String::new(), |r| String::from_utf8(names[r].to_vec()).unwrap());
                (s.phase, name, s.error)
            })
            .collect()
    }

    #[test]
    fn messages_are_found_anywhere_in_a_line() {
        let call = r#"{"jsonrpc":"2.0","id":5,"method":"tools/call","params":{"name":"read_file","arguments":{"path":"/x"}}}"#;
        let start = [(CallPhase::Start, "read_file".to_owned(), None)];
        assert_eq!(read(call), start);
        assert_eq!(read(&format!("POST {call}")), start);
        assert_eq!(read(&format!("{{braces}} Received JSON message: {call} (123 bytes)")), start);
        assert_eq!(read(&format!(r#"{{"level":"debug","body":{call}}}"#)), start);
        assert_eq!(read(&format!(r#"data="{}""#, call.replace('"', "\\\""))), start);
        assert_eq!(read(&format!("[{call},{call}]")).len(), 2);
        assert_eq!(read(&call[..call.len() - 6]), start, "cut");
        let last = r#"read: {"method":"tools/call","params":{"name":"a","_meta":{"x":{}}},"jsonrpc":"2.0","id":"q-1"}"#;
        assert_eq!(read(last), [(CallPhase::Start, "a".to_owned(), None)]);
    }

    #[test]
    fn responses_report_success_and_failure() {
        for (text, error) in [
            (r#"{"jsonrpc":"2.0","id":1,"result":{"content":[]}}"#, None),
            (r#"{"jsonrpc":"2.0","id":1,"result":{"content":[],"isError":false}}"#, None),
            (r#"{"jsonrpc":"2.0","id":1,"result":{"content":[],"isError":true}}"#, Some(ErrorClass::Tool)),
            (
                r#"{"jsonrpc":"2.0","id":1,"error":{"code":-32602,"message":"x"}}"#,
                Some(ErrorClass::InvalidParams),
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"error":{"code":-32602,"message":"Unknown tool: x"}}"#,
                Some(ErrorClass::UnknownTool),
            ),
            (r#"{"jsonrpc":"2.0","id":1,"error":{"code":-32603,"message":"x"}}"#, Some(ErrorClass::Protocol)),
        ] {
            assert_eq!(read(text), [(CallPhase::End, String::new(), error)], "{text}");
        }
    }

    #[test]
    fn python_reprs_are_parsed() {
        let text = "Received message: root=JSONRPCRequest(method='tools/call', params={'name': 'a', 'arguments': {}}, jsonrpc='2.0', id=4)";
        assert_eq!(read(text), [(CallPhase::Start, "a".to_owned(), None)]);
        let text = "root=JSONRPCResponse(jsonrpc='2.0', id=4, result={'content': [], 'isError': True})";
        assert_eq!(read(text), [(CallPhase::End, String::new(), Some(ErrorClass::Tool))]);
        let text =
            "JSONRPCError(jsonrpc='2.0', id=4, error=ErrorData(code=-32602, message='bad', data=None))";
        assert_eq!(read(text), [(CallPhase::End, String::new(), Some(ErrorClass::InvalidParams))]);
        assert_eq!(read("root=JSONRPCRequest(method='tools/list', jsonrpc='2.0', id=4)"), []);
    }

    #[test]
    fn other_messages_are_ignored() {
        for text in [
            r#"{"jsonrpc":"2.0","method":"notifications/message","params":{"name":"x"}}"#,
            r#"{"jsonrpc":"2.0","id":1,"method":"tools/list"}"#,
            "jsonrpc",
            "{{{{ jsonrpc",
            "",
        ] {
            assert_eq!(read(text), [], "{text}");
        }
    }
}
