//! Streaming scanner for JSON-RPC messages: keeps the few members that describe a request and skips the rest.
//!
//! * Input may be split anywhere, and members may come in any order.
//! * A member counts only at its own depth, so arguments and results cannot imitate one.
//! * Memory is bounded: every value is truncated, and the nesting of skipped values is only a counter.
//!
//! It does not validate, but keeps a short message's text for that. Text that cannot be a message is ignored until [`Scanner::reset`].

mod digest;
mod tools_page;

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use regex::bytes::Regex;
use xxhash_rust::xxh3::xxh3_64;

use crate::base::event::ErrorClass;
use crate::base::lexer::escape::unescape_into;
use crate::base::lexer::sse::append_up_to;
use crate::base::lexer::{json, json_string};
use digest::{PieceHash, ValueHash};
pub use tools_page::{MAX_TOOL_BYTES, ToolsPage};

/// Bytes kept of a scalar: the 400 characters that classify an error, even if each is a `\u` escape.
const MAX_SCALAR: usize = 2400;

/// Bytes kept of arguments or a result. Far more than is logged, so that a secret is masked before it is truncated.
const MAX_EXCERPT: usize = 8 << 10;

/// The longest message whose text is kept.
const MAX_KEPT_BYTES: usize = 256 << 10;
/// The most arguments that are kept, and their lengths. A shorter one is in a text by chance.
const MAX_ARGUMENTS: usize = 8;
const ARGUMENT_LENGTHS: RangeInclusive<usize> = 3..=256;

/// The members of one message. Texts are unescaped; an absent one is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Whether it has the member `jsonrpc`, which a log record on the wrong stream lacks.
    pub is_json_rpc: bool,
    /// `id`, unless it is null.
    pub id: Option<RequestId>,
    /// `method`.
    pub method: Vec<u8>,
    /// `params.name`.
    pub name: Vec<u8>,
    /// `params.uri`.
    pub uri: Vec<u8>,
    /// The hash of `params.cursor` or `result.nextCursor`.
    pub cursor: Option<u64>,
    /// `result.tools`.
    pub tools: Option<ToolsPage>,
    /// `params.requestId`, the subject of a cancellation.
    pub cancelled_id: Option<RequestId>,
    /// Whether `params.reason` speaks of a timeout.
    pub names_timeout: bool,
    /// `progressToken`, in the `_meta` of a request or the `params` of a notification.
    pub progress_token: Option<RequestId>,
    /// The name in `clientInfo`.
    pub client: Vec<u8>,
    /// The protocol revision in `initialize`, its result, or `_meta`.
    pub version: Vec<u8>,
    /// `params._meta.traceparent`.
    pub traceparent: Vec<u8>,
    /// `result` or `error`.
    pub answer: Option<Answer>,
    /// `result.resultType`.
    pub result_type: Vec<u8>,
    /// The task that the message names.
    pub task: TaskState,
    /// The start of `params.arguments` or `result` as written, if the scanner keeps excerpts.
    pub excerpt: Vec<u8>,
    /// The hash of `params.arguments`, whatever the order of members. It is 0 if there are none.
    pub arguments_hash: u64,
    /// The hash of `result` as written.
    pub result_hash: Option<u64>,
    /// Length in bytes.
    pub size: u64,
    /// The whole message, unless it is too long.
    pub text: Option<Vec<u8>>,
    /// The first short texts and numbers in `params.arguments` and its lists.
    pub argument_values: Vec<Vec<u8>>,
}

/// A request's id as written: `3` is not `"3"`, and integers may exceed 2^53.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The digits, or the unescaped string.
    pub text: Vec<u8>,
    /// Whether it is a string.
    pub is_string: bool,
}

/// A result or a JSON-RPC error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Whether it is a JSON-RPC error.
    pub is_rpc_error: bool,
    /// `error.code`.
    pub code: Option<i64>,
    /// `result.isError`.
    pub is_tool_error: bool,
    /// Whether `result` or its `structuredContent` has `"success": false`.
    pub denies_success: bool,
    /// `error.message`, or the first text of `result.content`.
    pub text: Vec<u8>,
}

impl Answer {
    /// Whether the result's text begins as a caught exception does.
    pub fn has_error_mark(&self) -> bool {
        static MARK: LazyLock<Regex> = LazyLock::new(|| {
            let marks = [
                r"❌|\[error\b|traceback \(|failed to |(?:an|unexpected) error\b|missing required (?:parameter|argument)",
                r"(?:error|exception|failed|fatal)(?:\z|[!.\]]| \(| - | \d{3}\b| occurred| while | executing| calling| fetching)",
                // A small number after the colon is a count: `Failed: 0`.
                r"(?:(?:[\w.]+ ){0,5}[\w.]*(?:error|exception|failed)(?: [\w()]+){0,3}|(?:error|exception) [^:\n]{1,80}|fatal):\s*(?:\d{3}|[^\d\s]|\z)",
                r#"\{\s*"(?:error":\s*(?:"[^"]|\{\s*")|status":\s*"error")"#,
            ];
            Regex::new(&format!(r"(?i-u)\A\s*(?:{})", marks.join("|"))).expect("the pattern is valid")
        });
        MARK.is_match(&self.text)
    }

    /// Whether the result reports a failure in its own words, which is none for a client unless it has `isError`.
    pub fn reports_failure(&self) -> bool {
        let text = &self.text;
        let mut denies_success = self.denies_success;
        if memchr::memmem::find(text, b"\"success\"").is_some() {
            json::members(text, |member| {
                denies_success |= &text[member.key.0..member.key.1] == b"success"
                    && &text[member.value.0..member.value.1] == b"false";
            });
        }
        denies_success
    }
}

/// The state of a task, from a handle, the answer to a query, or a notification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskState {
    /// `taskId`.
    pub id: Vec<u8>,
    /// Whether the state is in `result.task`, which makes it a handle in revision 2025-11-25.
    pub is_handle: bool,
    /// `status`.
    pub status: Vec<u8>,
    /// `statusMessage`.
    pub status_message: Vec<u8>,
    /// `ttl` or `ttlMs`.
    pub ttl_ms: Option<u64>,
    /// The result or error inside the state, which only the tasks extension has.
    pub answer: Option<Answer>,
}

/// The owner of a result or error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Message,
    Task,
}

/// The meaning of a value, given its place in the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    Ignored,
    Batch,
    Message,
    JsonRpc,
    Id,
    Method,
    Params,
    Name,
    Uri,
    Cursor,
    Tools,
    Tool,
    Arguments,
    Argument,
    ArgumentItem,
    CancelledId,
    Reason,
    ProgressToken,
    Meta,
    ClientInfo,
    Client,
    Version,
    Traceparent,
    Result(Owner),
    ResultType,
    Structured,
    Success,
    IsError(Owner),
    Content(Owner),
    ContentItem(Owner),
    Text(Owner),
    Error(Owner),
    Code(Owner),
    TaskHandle,
    TaskId,
    TaskStatus,
    TaskStatusMessage,
    TaskTtl,
}

impl Member {
    /// The member of this object that has the given key.
    fn child(self, key: &[u8]) -> Member {
        use Member::*;
        const OWN_RESULT: Member = Result(Owner::Message);
        match (self, key) {
            (Message, b"jsonrpc") => JsonRpc,
            (Message, b"id") => Id,
            (Message, b"method") => Method,
            (Message, b"params") => Params,
            (Message, b"result") => OWN_RESULT,
            (Message, b"error") => Error(Owner::Message),
            (Params, b"name") => Name,
            (Params, b"uri") => Uri,
            (Params, b"cursor") | (OWN_RESULT, b"nextCursor") => Cursor,
            (OWN_RESULT, b"tools") => Tools,
            (Params, b"arguments") => Arguments,
            (Arguments, _) => Argument,
            (Params, b"requestId") => CancelledId,
            (Params, b"reason") => Reason,
            (Params | Meta, b"progressToken") => ProgressToken,
            (Params, b"_meta") => Meta,
            (Params, b"clientInfo") | (Meta, b"io.modelcontextprotocol/clientInfo") => ClientInfo,
            (Params | OWN_RESULT, b"protocolVersion") => Version,
            (Meta, b"io.modelcontextprotocol/protocolVersion") => Version,
            (Meta, b"traceparent") => Traceparent,
            (ClientInfo, b"name") => Client,
            (OWN_RESULT, b"resultType") => ResultType,
            (OWN_RESULT, b"structuredContent") => Structured,
            (OWN_RESULT | Structured, b"success") => Success,
            (OWN_RESULT, b"task") => TaskHandle,
            (Params | OWN_RESULT, b"result") => Result(Owner::Task),
            (Params | OWN_RESULT, b"error") => Error(Owner::Task),
            (Params | OWN_RESULT | TaskHandle, b"taskId") => TaskId,
            (Params | OWN_RESULT | TaskHandle, b"status") => TaskStatus,
            (Params | OWN_RESULT | TaskHandle, b"statusMessage") => TaskStatusMessage,
            (Params | OWN_RESULT | TaskHandle, b"ttl" | b"ttlMs") => TaskTtl,
            (Result(owner), b"isError") => IsError(owner),
            (Result(owner), b"content") => Content(owner),
            (ContentItem(owner), b"text") | (Error(owner), b"message") => Text(owner),
            (Error(owner), b"code") => Code(owner),
            _ => Ignored,
        }
    }

    /// The meaning of this array's elements; `None` if the member is not an array of interest.
    fn element(self) -> Option<Member> {
        match self {
            Member::Batch => Some(Member::Message),
            Member::Tools => Some(Member::Tool),
            Member::Argument => Some(Member::ArgumentItem),
            Member::Content(owner) => Some(Member::ContentItem(owner)),
            _ => None,
        }
    }

    /// Whether this is an object with members of interest.
    fn has_children(self) -> bool {
        use Member::*;
        matches!(
            self,
            Message
                | Params
                | Arguments
                | Meta
                | ClientInfo
                | Result(_)
                | ContentItem(_)
                | Error(_)
                | TaskHandle
                | Structured
        )
    }
}

/// The token that the last piece ended in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Token {
    #[default]
    None,
    String,
    /// Inside a string, after a backslash.
    Escape,
    /// A number, `true`, `false` or `null`.
    Literal,
    /// The text is no JSON.
    Invalid,
}

/// Scans one direction of a connection.
#[derive(Debug, Default)]
pub struct Scanner {
    keeps_excerpts: bool,
    token: Token,
    /// The kept part of the current token, still escaped.
    scalar: Vec<u8>,
    /// The open objects and arrays of interest. The grammar in [`Member::child`] bounds their depth.
    open: Vec<Member>,
    /// Depth of further open objects and arrays, whose contents are skipped.
    skipped: usize,
    /// The meaning of the next value in an object; `None` while a key is expected.
    next: Option<Member>,
    /// The depth at which the arguments or the result end, while they pass.
    excerpt_depth: Option<usize>,
    /// The hash of whichever passes.
    arguments: Option<ValueHash>,
    result: Option<PieceHash>,
    /// The text of the current element of `result.tools`, while one is being copied.
    tool: Option<Vec<u8>>,
    /// Stream offsets of the current piece and of the current message.
    piece_offset: u64,
    message_offset: u64,
    /// The number of outermost objects and arrays since the last reset.
    documents: usize,
    message: Message,
}

impl Scanner {
    /// Creates a scanner. With `keeps_excerpts`, messages have the start of their arguments or result.
    pub fn new(keeps_excerpts: bool) -> Scanner {
        Scanner { keeps_excerpts, ..Scanner::default() }
    }

    /// Discards an unfinished message, at a point where a new one must begin.
    pub fn reset(&mut self) {
        (self.token, self.skipped, self.next, self.excerpt_depth) = (Token::None, 0, None, None);
        self.open.clear();
        (self.tool, self.arguments, self.result) = (None, None, None);
        self.documents = 0;
    }

    /// Whether the text since the last reset is more than one JSON document.
    pub fn has_surplus(&self) -> bool {
        self.token == Token::Invalid || self.documents > 1
    }

    /// Scans a piece of a stream in which each line is a message.
    pub fn push_lines(&mut self, mut piece: &[u8], mut on_message: impl FnMut(Message)) {
        while let Some(end) = memchr::memchr(b'\n', piece) {
            self.push(&piece[..end], &mut on_message);
            self.reset();
            piece = &piece[end + 1..];
        }
        self.push(piece, on_message);
    }

    /// Scans a piece, and passes on each message that ends in it.
    pub fn push(&mut self, piece: &[u8], mut on_message: impl FnMut(Message)) {
        let (mut at, mut excerpt_start, mut tool_start) = (0, 0, 0);
        while at < piece.len() {
            at += match self.token {
                Token::None | Token::Invalid => 0,
                Token::String | Token::Escape => self.continue_string(&piece[at..]),
                Token::Literal => self.continue_literal(&piece[at..]),
            };
            if self.token != Token::None {
                break;
            }
            let (is_skipping, is_hashing) = (self.skipped > 0, self.arguments.is_some());
            let begins_token = |byte: &u8| match byte {
                b'"' | b'{' | b'[' | b'}' | b']' => true,
                b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' => false,
                _ => !is_skipping || is_hashing && is_in_literal(*byte),
            };
            let Some(distance) = piece[at..].iter().position(begins_token) else { break };
            at += distance;
            match piece[at] {
                b'"' => self.begin_scalar(Token::String),
                bracket @ (b'{' | b'[') => {
                    if self.skipped == 0 && self.open.last() == Some(&Member::Tools) {
                        (self.tool, tool_start) = (Some(Vec::new()), at);
                    }
                    if self.open_container(bracket == b'{', self.piece_offset + at as u64) {
                        excerpt_start = at;
                    }
                    if let Some(hash) = &mut self.arguments {
                        hash.open(bracket == b'{');
                    }
                }
                b'}' | b']' => {
                    let closed = self.close_container();
                    if self.excerpt_depth == Some(self.open.len() + self.skipped) {
                        let last = &piece[excerpt_start..=at];
                        self.keep_excerpt(last);
                        self.message.result_hash = self.result.take().map(|mut hash| hash.finish(last));
                        self.excerpt_depth = None;
                    }
                    if let Some(hash) = self.arguments.as_mut().and_then(ValueHash::close) {
                        (self.message.arguments_hash, self.arguments) = (hash, None);
                    }
                    if let Some(mut text) = self.tool.take_if(|_| self.skipped == 0) {
                        append_up_to(&mut text, &piece[tool_start..=at], MAX_TOOL_BYTES);
                        self.message.tools.get_or_insert_default().add(&text);
                    }
                    if closed == Some(Member::Message) {
                        self.message.size = self.piece_offset + at as u64 + 1 - self.message_offset;
                        self.keep_text(&piece[..=at]);
                        on_message(std::mem::take(&mut self.message));
                    }
                }
                _ => {
                    self.begin_scalar(Token::Literal);
                    continue;
                }
            }
            at += 1;
        }
        if self.excerpt_depth.is_some() {
            self.keep_excerpt(&piece[excerpt_start..]);
        }
        if let Some(hash) = &mut self.result {
            hash.push(&piece[excerpt_start..]);
        }
        if let Some(text) = &mut self.tool {
            append_up_to(text, &piece[tool_start..], MAX_TOOL_BYTES);
        }
        if self.open.contains(&Member::Message) {
            self.keep_text(piece);
        }
        self.piece_offset += piece.len() as u64;
    }

    fn keep_excerpt(&mut self, part: &[u8]) {
        if self.keeps_excerpts {
            append_up_to(&mut self.message.excerpt, part, MAX_EXCERPT);
        }
    }

    /// Adds the part of the current message that is in the start of the current piece.
    fn keep_text(&mut self, piece: &[u8]) {
        let own = &piece[self.message_offset.saturating_sub(self.piece_offset) as usize..];
        self.message.text.take_if(|text| text.len() + own.len() > MAX_KEPT_BYTES);
        if let Some(text) = &mut self.message.text {
            text.extend_from_slice(own);
        }
    }

    /// The meaning of the value that begins here; `None` if a key is expected.
    fn take_member(&mut self) -> Option<Member> {
        self.open.last().and_then(|parent| parent.element()).or_else(|| self.next.take())
    }

    /// Returns whether an excerpt begins at this bracket.
    fn open_container(&mut self, is_object: bool, offset: u64) -> bool {
        if self.skipped > 0 {
            self.skipped += 1;
            return false;
        }
        self.documents += usize::from(self.open.is_empty());
        let root = if is_object { Member::Message } else { Member::Batch };
        let Some(member) = self.take_member().or(self.open.is_empty().then_some(root)) else {
            self.token = Token::Invalid;
            return false;
        };
        match member {
            Member::Message => {
                (self.message, self.message_offset) =
                    (Message { text: Some(Vec::new()), ..Message::default() }, offset)
            }
            Member::TaskHandle => self.message.task.is_handle = true,
            Member::Tools if !is_object => self.message.tools = Some(ToolsPage::default()),
            Member::Result(owner) => _ = self.message.answer_of(owner),
            Member::Error(owner) => self.message.answer_of(owner).is_rpc_error = true,
            _ => {}
        }
        let is_excerpt = matches!(member, Member::Arguments | Member::Result(Owner::Message));
        if is_excerpt {
            self.excerpt_depth = Some(self.open.len());
            self.arguments = (member == Member::Arguments).then(ValueHash::default);
            self.result = (member != Member::Arguments).then(PieceHash::default);
        }
        match if is_object { member.has_children() } else { member.element().is_some() } {
            true => self.open.push(member),
            false => self.skipped = 1,
        }
        is_excerpt
    }

    /// Returns the closed object or array, if it was of interest.
    fn close_container(&mut self) -> Option<Member> {
        if self.skipped > 0 {
            self.skipped -= 1;
            return None;
        }
        if self.open.is_empty() || self.next.is_some() {
            self.token = Token::Invalid;
            return None;
        }
        self.open.pop()
    }

    fn begin_scalar(&mut self, token: Token) {
        self.scalar.clear();
        self.token = if self.open.is_empty() { Token::Invalid } else { token };
    }

    /// Returns the number of bytes that belong to the string, including its closing quote.
    fn continue_string(&mut self, rest: &[u8]) -> usize {
        let mut at = usize::from(self.token == Token::Escape);
        let end = loop {
            let Some(distance) = rest.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) else {
                break None;
            };
            at += distance;
            if rest[at] == b'"' {
                break Some(at);
            }
            // JSON inside a string has an escape every few bytes.
            at = json_string::skip_content(rest, at + 2);
        };
        if self.skipped == 0 {
            append_up_to(&mut self.scalar, &rest[..end.unwrap_or(rest.len())], MAX_SCALAR);
        }
        self.hash_scalar(rest, end, true);
        let Some(end) = end else {
            self.token = if at > rest.len() { Token::Escape } else { Token::String };
            return rest.len();
        };
        self.end_scalar(true);
        end + 1
    }

    /// Returns the number of bytes that belong to the literal.
    fn continue_literal(&mut self, rest: &[u8]) -> usize {
        let end = rest.iter().position(|byte| !is_in_literal(*byte));
        self.hash_scalar(rest, end, false);
        append_up_to(&mut self.scalar, &rest[..end.unwrap_or(rest.len())], MAX_SCALAR);
        match end {
            Some(_) if self.scalar.is_empty() => self.token = Token::Invalid,
            Some(_) => self.end_scalar(false),
            None => {}
        }
        end.unwrap_or(rest.len())
    }

    /// Hashes the part of an argument's scalar that is in `rest`. `end` is its end, unless it continues.
    fn hash_scalar(&mut self, rest: &[u8], end: Option<usize>, is_string: bool) {
        let Some(hash) = &mut self.arguments else { return };
        match end {
            Some(end) => hash.end_scalar(&rest[..end], is_string),
            None => hash.scalar.push(rest),
        }
    }

    fn end_scalar(&mut self, is_string: bool) {
        self.token = Token::None;
        if self.skipped > 0 {
            return;
        }
        if is_string && self.scalar.contains(&b'\\') {
            let escaped = std::mem::take(&mut self.scalar);
            unescape_into(&escaped, &mut self.scalar);
        }
        match (self.take_member(), self.open.last()) {
            (Some(member), _) => self.message.set(member, &self.scalar, is_string),
            (None, Some(parent)) if is_string => self.next = Some(parent.child(&self.scalar)),
            (None, _) => self.token = Token::Invalid,
        }
    }
}

fn is_in_literal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.')
}

impl Message {
    fn answer_of(&mut self, owner: Owner) -> &mut Answer {
        match owner {
            Owner::Message => self.answer.get_or_insert_default(),
            Owner::Task => self.task.answer.get_or_insert_default(),
        }
    }

    /// Stores a scalar member.
    fn set(&mut self, member: Member, value: &[u8], is_string: bool) {
        let is_null = !is_string && value == b"null";
        let id = || (!is_null).then(|| RequestId { text: value.to_vec(), is_string });
        let text = || if is_string { value.to_vec() } else { Vec::new() };
        let number = || std::str::from_utf8(value).ok()?.parse::<i64>().ok();
        match member {
            Member::JsonRpc => self.is_json_rpc = true,
            Member::Id => self.id = id(),
            Member::CancelledId => self.cancelled_id = id(),
            Member::Reason => self.names_timeout = ErrorClass::from_text(value) == ErrorClass::Timeout,
            Member::ProgressToken => self.progress_token = id(),
            Member::Success => {
                self.answer_of(Owner::Message).denies_success |= !is_string && value == b"false"
            }
            Member::Method => self.method = text(),
            Member::Name => self.name = text(),
            Member::Uri => self.uri = text(),
            Member::Argument | Member::ArgumentItem
                if self.argument_values.len() < MAX_ARGUMENTS
                    && ARGUMENT_LENGTHS.contains(&value.len())
                    && (is_string || number().is_some()) =>
            {
                self.argument_values.push(value.to_vec())
            }
            Member::Cursor => self.cursor = (!is_null).then(|| xxh3_64(value)),
            Member::Client => self.client = text(),
            Member::Version => self.version = text(),
            Member::Traceparent => self.traceparent = text(),
            Member::ResultType => self.result_type = text(),
            Member::TaskId => self.task.id = text(),
            Member::TaskStatus => self.task.status = text(),
            Member::TaskStatusMessage => self.task.status_message = text(),
            Member::TaskTtl => self.task.ttl_ms = number().and_then(|ms| ms.try_into().ok()),
            Member::Result(Owner::Message) => _ = self.answer_of(Owner::Message),
            Member::Error(owner) if !is_null => {
                *self.answer_of(owner) = Answer { is_rpc_error: true, text: text(), ..Answer::default() };
            }
            Member::IsError(owner) => self.answer_of(owner).is_tool_error = value == b"true",
            Member::Code(owner) => self.answer_of(owner).code = number(),
            Member::Text(owner) if self.answer_of(owner).text.is_empty() => {
                self.answer_of(owner).text = text()
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
