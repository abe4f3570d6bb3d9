//! Recognises structured records: FastMCP's logging middleware, mcp-go, and any record that names a tool in a field.

use std::sync::LazyLock;

use crate::base::event::json::{self, JsonType};
use crate::base::event::{ErrorClass, Level, RowFlags, Value};
use crate::base::lexer::ansi;
use crate::base::lexer::literals::{self, LiteralSet};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

use super::duration::{self, DurationUnit};
use super::nested_fields::{NestedField, name_beside_method};
use super::observation::{
    CallFormat, CallPhase, NameEvidence, Observation, Observations, Wording, hash, is_name, wording,
};
use super::outcome_words::{FieldOutcome, outcome_word, states_success};
use super::phrases::name_in_error;
use super::quotation::{is_nameless_call, own_words};
use super::record::{RecordView, first_line, mentions_tool, plain};

/// The fields of a record that are relevant to tool calls.
#[derive(Default)]
struct RecordFacts<'a> {
    tool: Vec<u8>,
    name: Option<Value<'a>>,
    event: Vec<u8>,
    method: bool,
    /// The request's `params.name`.
    param_name: Option<Value<'a>>,
    /// The object `params`.
    params: &'a [u8],
    /// The field `result` or `response`, which may be the call's outcome or the tool's data.
    answer: Option<Value<'a>>,
    payload: Option<Value<'a>>,
    id: u64,
    /// The unit that the key names, and the value.
    duration: Option<(Option<DurationUnit>, Value<'a>)>,
    /// The class of the reported error.
    error: Option<ErrorClass>,
    error_name: Vec<u8>,
    /// The outcome that the fields report.
    outcome: Option<FieldOutcome>,
    /// Whether a field says that the call succeeded, and not just that it ended.
    states_success: bool,
    logger: bool,
    /// Whether the record carries the request context of git-mcp-server.
    in_request: bool,
}

fn tool_key(key: &[u8]) -> bool {
    matches!(
        key,
        b"tool"
            | b"tool_name"
            | b"toolName"
            | b"ToolName"
            | b"toolname"
            | b"mcp.tool.name"
            | b"gen_ai.tool.name"
            | b"tool.name"
            | b"mcp.tool"
            | b"mcp_tool"
            | b"mcp_tool_name"
            | b"mcpTool"
    )
}

fn id_key(key: &[u8]) -> bool {
    matches!(
        key,
        b"requestId"
            | b"request_id"
            | b"requestID"
            | b"RequestId"
            | b"reqId"
            | b"req_id"
            | b"rid"
            | b"request.id"
            | b"callId"
            | b"call_id"
            | b"tool_call_id"
            | b"toolCallId"
            | b"invocation_id"
            | b"invocationId"
            | b"correlationId"
            | b"correlation_id"
            | b"mcp.request.id"
            | b"jsonrpc.request.id"
            | b"gen_ai.tool.call.id"
    )
}

/// What a field says about the outcome of a call.
#[derive(Clone, Copy)]
enum OutcomeKey {
    Error,
    FailureFlag,
    SuccessFlag,
    Status,
}

fn outcome_key(key: &[u8]) -> Option<OutcomeKey> {
    Some(match key {
        b"error" | b"err" | b"exception" | b"error.type" | b"error_type" | b"error_message"
        | b"errorMessage" | b"error.message" | b"mcp.error.code" | b"mcp.error.message" => OutcomeKey::Error,
        b"isError" | b"IsError" | b"is_error" | b"iserror" | b"failed" => OutcomeKey::FailureFlag,
        b"success" | b"Success" | b"ok" | b"succeeded" | b"isSuccess" => OutcomeKey::SuccessFlag,
        b"outcome" | b"Outcome" | b"status" | b"Status" | b"state" | b"phase" | b"tool_status"
        | b"tool_outcome" | b"call_outcome" => OutcomeKey::Status,
        _ => return None,
    })
}

/// Returns the words of a message before its first pair or object.
fn prose_of(text: &[u8]) -> &[u8] {
    match memchr::memchr2(b'=', b'{', text) {
        Some(at) if text[at] == b'=' => &text[..memchr::memrchr(b' ', &text[..at]).unwrap_or(0)],
        end => &text[..end.unwrap_or(text.len())],
    }
}

/// Whether a message is about something other than a request: `build finished`.
fn has_other_subject(prose: &[u8]) -> bool {
    let head = prose[..prose.len().min(80)].trim_ascii().to_ascii_lowercase();
    head.contains(&b' ')
        && !mentions_tool(&head)
        && !["mcp", "request"].iter().any(|word| literals::find(&head, word.as_bytes()).is_some())
}

impl<'a> RecordFacts<'a> {
    fn from_record(record: &RecordView<'a>) -> RecordFacts<'a> {
        let mut facts = RecordFacts::default();
        let mut scratch = Vec::new();
        let mut nested = Vec::new();
        record.for_each_field(&mut |key, value| {
            facts.add_field(key, value, &mut scratch);
            nested.extend(NestedField::new(key, value));
        });
        if !nested.is_empty() {
            facts.add_nested_fields(record, &nested, &mut scratch);
        }
        if facts.method && facts.tool.is_empty() {
            facts.add_field(b"tool", facts.param_name.unwrap_or(Value::Missing), &mut scratch);
        }
        if facts.method
            && facts.tool.is_empty()
            && let Some(name) = name_beside_method(record.raw())
        {
            facts.tool.extend_from_slice(plain(name, &mut scratch));
        }
        let is_nameless = facts.tool.is_empty() && (facts.name.is_none() || facts.logger);
        if is_nameless && !facts.params.is_empty() && is_nameless_call(prose_of(record.text)) {
            let params = facts.params;
            json::members(params, |member| {
                if tool_key(&params[member.key.0..member.key.1]) {
                    facts.add_field(b"tool", json::as_value(params, member), &mut scratch);
                }
            });
        }
        match facts.answer {
            Some(Value::Json(object @ [b'{', ..])) => facts.add_summary(object, &mut scratch),
            Some(word) if !facts.states_success => facts.add_status(word, &mut scratch),
            _ => {}
        }
        facts
    }

    fn add_nested_fields(
        &mut self,
        record: &RecordView<'a>,
        nested: &[NestedField<'a>],
        scratch: &mut Vec<u8>,
    ) {
        let is_detail = |field: &&NestedField<'a>| field.leaf() != b"name" && !tool_key(field.leaf());
        let in_scope = nested.iter().filter(|field| field.is_in_scope() && !field.is_operand_status());
        for field in in_scope.filter(is_detail) {
            self.add_field(field.leaf(), field.value, scratch);
        }
        if !self.tool.is_empty() {
            return;
        }
        // Without a message, the text is the whole document, whose keys are no statement.
        let prose = prose_of(record.text);
        let is_call_kind = |key: &[u8]| record.word(key).ends_with(b"_call");
        let is_about_call = self.method
            || [prose, &self.event]
                .iter()
                .any(|text| mentions_tool(text) && phase_from_message(text).is_some())
            || [&b"type"[..], b"event_type", b"eventType"].into_iter().any(is_call_kind);
        // A dotted key is a logger's attribute, whereas a nested object may be any data.
        let is_attribute = |field: &NestedField<'a>| {
            !has_other_subject(prose) && literals::find(record.raw(), field.path()).is_some()
        };
        let is_method = |field: &&NestedField<'a>| {
            self.method && matches!(field.value, Value::Text(b"tools/call") | Value::Escaped(b"tools/call"))
        };
        let method = nested.iter().find(is_method);
        let beside_method = |field: &&NestedField<'a>| {
            field.leaf() == b"name"
                && !is_method(field)
                && method.is_some_and(|method| field.is_beside(method))
        };
        let named = nested
            .iter()
            .find(|field| {
                field.names_tool(tool_key, false) || field.has_tool_key(tool_key) && is_attribute(field)
            })
            .or_else(|| nested.iter().find(|field| field.names_tool(tool_key, is_about_call)))
            .or_else(|| nested.iter().find(beside_method).filter(|_| self.param_name.is_none()));
        if let Some(named) = named {
            self.add_field(b"tool", named.value, scratch);
        }
        let Some(anchor) = named.or(method) else { return };
        for field in nested.iter().filter(|field| field.is_beside(anchor)).filter(is_detail) {
            self.add_field(field.leaf(), field.value, scratch);
        }
    }

    /// Adds an answer such as `{"status":"error","duration_ms":3}`. With any other member it is the tool's data.
    fn add_summary(&mut self, object: &'a [u8], scratch: &mut Vec<u8>) {
        let (mut summary, mut is_data) = (RecordFacts::default(), false);
        json::members(object, |member| {
            let key = &object[member.key.0..member.key.1];
            if outcome_key(key).is_some() || duration::unit_of_key(key).is_some() {
                summary.add_field(key, json::as_value(object, member), scratch);
            } else {
                is_data |= !matches!(key, b"code" | b"message" | b"reason");
            }
        });
        let Some(outcome) =
            summary.outcome.filter(|outcome| !is_data && *outcome != FieldOutcome::InProgress)
        else {
            return;
        };
        self.duration = self.duration.or(summary.duration);
        if !self.states_success {
            self.error = self.error.or(summary.error);
            self.add_outcome(outcome);
        }
    }

    fn add_field(&mut self, key: &[u8], value: Value<'a>, scratch: &mut Vec<u8>) {
        if tool_key(key) {
            if self.tool.is_empty() && matches!(value, Value::Text(_) | Value::Escaped(_)) {
                self.tool.extend_from_slice(plain(value, scratch));
            }
            return;
        }
        if id_key(key) {
            if self.id == 0 {
                self.id = match value {
                    Value::Int(n) => hash(&n.to_le_bytes()),
                    value => Some(plain(value, scratch)).filter(|text| !text.is_empty()).map_or(0, hash),
                };
            }
            return;
        }
        match outcome_key(key) {
            Some(OutcomeKey::Error) => return self.add_error(value, scratch),
            Some(OutcomeKey::FailureFlag) => return self.add_flag(value, scratch, false),
            Some(OutcomeKey::SuccessFlag) => return self.add_flag(value, scratch, true),
            Some(OutcomeKey::Status) => {
                if let (b"status", Value::Int(code @ 200..=599)) = (key, value) {
                    self.add_outcome(if code < 400 { FieldOutcome::Success } else { FieldOutcome::Failure });
                }
                return self.add_status(value, scratch);
            }
            None => {}
        }
        match key {
            b"name" => self.name = self.name.or(Some(value)),
            b"hostname" | b"pid" => self.logger = true,
            b"event" if self.event.is_empty() => self.event.extend_from_slice(plain(value, scratch)),
            b"operation" => {
                self.in_request |= plain(value, scratch) == b"HandleToolRequest";
                self.method |= plain(value, scratch) == b"tools/call";
            }
            _ if key.ends_with(b"params.name") => self.param_name = Some(value),
            b"params" => {
                if let Value::Json(params) = value {
                    self.param_name = Some(json::get_path(params, b"name"));
                    self.params = params;
                }
            }
            b"body" => {
                if let Value::Json(body) = value
                    && plain(json::get_path(body, b"method"), scratch) == b"tools/call"
                {
                    self.method = true;
                    self.param_name = Some(json::get_path(body, b"params.name"));
                }
            }
            b"result" | b"response" if matches!(value, Value::Json([b'{', ..])) => {
                let flag = json::get_path(plain(value, &mut Vec::new()), b"isError") == Value::Bool(true);
                if flag {
                    self.outcome = Some(FieldOutcome::Failure);
                }
                self.answer = self.answer.or(Some(value));
            }
            b"result" => self.answer = Some(value),
            b"payload" => self.payload = self.payload.or(Some(value)),
            b"method" | b"mcp.method" | b"mcp.method.name" | b"rpc.method" | b"mcp_method" => {
                self.method |= plain(value, scratch) == b"tools/call";
            }
            _ => {
                let scalar = !matches!(value, Value::Json(_) | Value::Missing | Value::Bool(_));
                if scalar
                    && self.duration.is_none()
                    && let Some(unit) = duration::unit_of_key(key)
                {
                    self.duration = Some((unit, value));
                }
            }
        }
    }

    fn add_outcome(&mut self, outcome: FieldOutcome) {
        self.outcome = Some(self.outcome.filter(|old| *old == FieldOutcome::Failure).unwrap_or(outcome));
    }

    fn add_status(&mut self, value: Value<'a>, scratch: &mut Vec<u8>) {
        let word = plain(value, scratch);
        let Some(outcome) = outcome_word(word) else { return };
        self.error = self.error.or(ErrorClass::parse(word).filter(|_| outcome == FieldOutcome::Failure));
        self.states_success |= states_success(word);
        self.add_outcome(outcome);
    }

    fn add_error(&mut self, value: Value<'a>, scratch: &mut Vec<u8>) {
        let class = match value {
            Value::Bool(true) => ErrorClass::Tool,
            Value::Int(n) if n != 0 => ErrorClass::Tool,
            value => {
                let text = plain(value, scratch);
                let nothing = matches!(
                    text,
                    b"" | b"nil" | b"<nil>" | b"null" | b"None" | b"none" | b"false" | b"{}" | b"[]"
                );
                if nothing {
                    return;
                }
                if self.error_name.is_empty() {
                    self.error_name.extend_from_slice(name_in_error(text).unwrap_or_default());
                }
                ErrorClass::parse(text).unwrap_or_else(|| ErrorClass::from_text(text))
            }
        };
        if matches!(self.error, None | Some(ErrorClass::Tool)) {
            self.error = Some(class);
        }
    }

    fn add_flag(&mut self, value: Value<'a>, scratch: &mut Vec<u8>, means_success: bool) {
        let yes = match value {
            Value::Bool(yes) => yes,
            value => match plain(value, scratch) {
                b"true" | b"True" => true,
                b"false" | b"False" => false,
                _ => return,
            },
        };
        self.states_success |= yes == means_success;
        self.add_outcome(if yes == means_success { FieldOutcome::Success } else { FieldOutcome::Failure });
    }
}

/// The fields that complete a sentence: `tool finished name=ship took=3ms`.
#[derive(Default)]
pub(super) struct SentenceFields {
    /// Whether a field names the tool, which leaves the record to [`record`].
    pub has_tool: bool,
    /// The field `name`, unless it is the logger's.
    pub name: Vec<u8>,
    /// The duration in nanoseconds.
    pub duration: Option<i64>,
    /// The reported failure.
    pub error: Option<ErrorClass>,
    /// Whether a field reports success.
    pub succeeded: bool,
}

impl SentenceFields {
    /// Reads the fields of a record.
    pub(super) fn from_record(record: &RecordView<'_>) -> SentenceFields {
        let facts = RecordFacts::from_record(record);
        let name = facts.name.filter(|_| !facts.logger).unwrap_or(Value::Missing);
        SentenceFields {
            has_tool: !facts.tool.is_empty(),
            name: plain(name, &mut Vec::new()).to_vec(),
            duration: facts.duration.and_then(|(unit, value)| {
                duration::from_value(value, unit.or_else(|| family_unit(record, value)))
            }),
            error: facts.error.or((facts.outcome == Some(FieldOutcome::Failure)).then_some(ErrorClass::Tool)),
            succeeded: facts.outcome == Some(FieldOutcome::Success),
        }
    }
}

/// The words for each phase. An earlier phase here outranks a later one.
const PHASE_WORDS: [(CallPhase, &[&str]); 3] = [
    (CallPhase::Error, &["fail", "error", "exception", "timed out", "timeout", "rejected", "denied"]),
    (
        CallPhase::End,
        &[
            "finish", "complet", "succe", "done", "ended", "call end", "return", "result", "respon",
            "executed",
        ],
    ),
    (
        CallPhase::Start,
        &[
            "start",
            "begin",
            "calling",
            "called",
            "tool call",
            "call_tool",
            "tool_call",
            "invok",
            "execut",
            "request",
            "receiv",
            "running tool",
            "from client",
        ],
    ),
];

/// Has a bit for each entry of [`PHASE_WORDS`].
static PHASE_SEARCH: LazyLock<LiteralSet> = LazyLock::new(|| {
    let phases = PHASE_WORDS.iter().enumerate();
    LiteralSet::new(
        phases.flat_map(|(at, (_, words))| words.iter().map(move |word| (word.as_bytes(), 1 << at))),
    )
});

/// Infers the call phase from a message's words, ignoring a trailing JSON document.
fn phase_from_message(text: &[u8]) -> Option<CallPhase> {
    let head = own_words(text, 80);
    // If the message is itself a document, search the document.
    let end = head.iter().skip(1).position(|b| *b == b'{').filter(|_| head[0] != b'{');
    let head = &head[..end.map_or(head.len(), |end| end + 1)];
    PHASE_WORDS.get(PHASE_SEARCH.bits_in(head).trailing_zeros() as usize).map(|(phase, _)| *phase)
}

/// Recognises FastMCP's logging middleware, as JSON or `key=value`: `request_start`, `request_success` and
/// `request_error` for `tools/call`. Returns whether the record is such an event, for any method.
pub fn middleware(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let mut facts = RecordFacts::from_record(record);
    let event = if facts.event.is_empty() { record.text.to_vec() } else { std::mem::take(&mut facts.event) };
    let word = &event[..event.iter().position(|b| *b == b' ').unwrap_or(event.len())];
    let phase = match word {
        b"request_start" => CallPhase::Start,
        b"request_success" | b"request_error" => CallPhase::End,
        _ => return false,
    };
    if !facts.method {
        return true;
    }
    let json = record.row.flags.has(RowFlags::JSON) || memchr::memchr(b'{', record.text) == Some(0);
    let mut seen = Observation::new(if json { CallFormat::Structured } else { CallFormat::KeyValue }, phase);
    if phase == CallPhase::Start {
        let name = facts.payload.map(name_in_payload).unwrap_or_default();
        found.add(seen, &name);
        return true;
    }
    seen.duration = facts.duration.and_then(|(unit, value)| duration::from_value(value, unit));
    if !json && let Some(at) = literals::find(record.text, b" error=") {
        // The error is unquoted and last, so it extends to the end of the message.
        let text = &record.text[at + 7..];
        facts.error = Some(ErrorClass::from_text(text));
        facts.error_name = name_in_error(text).unwrap_or_default().to_vec();
    }
    let failed = (word == b"request_error").then_some(facts.error.unwrap_or(ErrorClass::Tool));
    found.add(seen.with_outcome(failed), &facts.error_name);
    true
}

/// Extracts the tool name from a request payload, which may be truncated.
fn name_in_payload(value: Value<'_>) -> Vec<u8> {
    let mut scratch = Vec::new();
    let text = plain(value, &mut scratch);
    let mut name = Vec::new();
    json::members(text, |member| {
        if &text[member.key.0..member.key.1] == b"name" && member.kind == JsonType::String {
            name = text[member.value.0 + 1..member.value.1 - 1].to_vec();
        }
    });
    name
}

/// Recognises mcp-go's records: `mcp.tool` for a handler run, `mcp.request` for any request, and
/// `mcp.rate_limit.denied` for a refused call.
pub fn mcp_go(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let text = record.text;
    let word = &text[..text.iter().position(|b| *b == b' ').unwrap_or(text.len())];
    if !matches!(word, b"mcp.tool" | b"mcp.request" | b"mcp.rate_limit.denied") {
        return false;
    }
    let facts = RecordFacts::from_record(record);
    let took = facts.duration.and_then(|(unit, value)| duration::from_value(value, unit));
    let failed =
        (facts.outcome == Some(FieldOutcome::Failure)).then_some(facts.error.unwrap_or(ErrorClass::Tool));
    if word == b"mcp.tool" {
        let seen =
            Observation::new(CallFormat::Library, CallPhase::End).with_outcome(failed).with_duration(took);
        found.add(seen, &facts.tool);
    } else if word == b"mcp.rate_limit.denied" {
        let seen = Observation::new(CallFormat::Library, CallPhase::End);
        found.add(seen.with_outcome(Some(ErrorClass::Protocol)), &facts.tool);
    } else if facts.method && failed == Some(ErrorClass::UnknownTool) {
        // No handler ran, so no other line reports this call. The request's duration is not a tool duration.
        found.add(
            Observation::new(CallFormat::Library, CallPhase::End).with_outcome(failed),
            &facts.error_name,
        );
    } else if facts.method {
        // No handler runs for a refused call.
        let took = took
            .filter(|_| failed.is_none() || literals::find(record.raw(), b"rate limit exceeded").is_none());
        found.add(
            Observation::new(CallFormat::Request, CallPhase::End).with_outcome(failed).with_duration(took),
            &facts.error_name,
        );
    }
    true
}

/// Words for tool operations other than calls, such as registering, listing and disabling.
pub(super) const NON_CALL_WORDS: [&str; 12] = [
    "regist",
    "loaded",
    "loading",
    "discover",
    "enabled",
    "disabled",
    "skipp",
    "added",
    "removed",
    "available",
    "cache",
    "listing",
];

/// Whether the message text reports a failure, regardless of its level.
fn mentions_failure(text: &[u8]) -> bool {
    let head = own_words(text, 80);
    let has = |word: &str| literals::find(&head, word.as_bytes()).is_some();
    ["failed", "timed out", "timeout"].iter().any(|word| has(word)) && !has("not failed") && !has(" 0 ")
}

/// A record that names a tool in a field, or `tools/call` as its method.
pub fn record(record: &RecordView<'_>, found: &mut Observations<'_>) {
    let facts = RecordFacts::from_record(record);
    // Every record of such a request names the tool, and one has the duration and the outcome.
    if facts.in_request && (facts.duration.is_none() || facts.outcome.is_none()) {
        return;
    }
    if facts.error.is_some() && facts.duration.is_none() && is_exported_span_error(record) {
        return;
    }
    let phase = phase_from_message(record.text);
    let prose = &record.text[..record.text.iter().take(80).position(|b| *b == b'{').unwrap_or(0)];
    let is_document = record.raw().trim_ascii_start().first() == Some(&b'{');
    // A document in a message that mentions no call is just data, such as a loaded file or a quoted response.
    if phase.is_none() && !is_document && prose.iter().any(u8::is_ascii_alphabetic) {
        return;
    }
    let is_calling = matches!(record.text.trim_ascii(), b"Calling tool" | b"calling tool");
    let mut scratch = Vec::new();
    let tool: &[u8] = match facts.name {
        _ if !facts.tool.is_empty() => &facts.tool,
        // slog's `msg="Calling tool" name=read_file`; elsewhere `name` is the logger's.
        Some(name) if is_calling && !facts.logger => plain(name, &mut scratch),
        _ => b"",
    };
    let level_failed = record.row.level.is_some_and(|level| level >= Level::Error);
    let message_failed =
        facts.outcome.is_none() && phase == Some(CallPhase::Error) && mentions_failure(record.text);
    let explicit_failure =
        facts.outcome == Some(FieldOutcome::Failure) || facts.error.is_some() || message_failed;
    let class = facts.error.filter(|_| explicit_failure || level_failed);
    let failed = (explicit_failure || level_failed)
        .then(|| class.unwrap_or_else(|| ErrorClass::from_text(record.text)));
    let took = facts
        .duration
        .and_then(|(unit, value)| duration::from_value(value, unit.or_else(|| family_unit(record, value))));
    let ended = facts.duration.is_some() || failed.is_some() || facts.outcome == Some(FieldOutcome::Success);
    if !is_name(tool) {
        if facts.method {
            method_only(record, &facts, ended, failed, took, found);
        } else if record.text == b"tool result" && facts.outcome == Some(FieldOutcome::Failure) {
            // The Go SDK's middleware logs the result after the call's end, without a name or id.
            let seen = Observation::new(CallFormat::Request, CallPhase::Error);
            found.add(Observation { error: failed, ..seen }, b"");
        }
        return;
    }
    if is_document && !ended && is_printed_data(record, &facts) {
        return;
    }
    let mut seen = Observation::new(CallFormat::Record, CallPhase::Start);
    (seen.id, seen.session) = (facts.id, record.session());
    seen.wording = Wording::Text(wording(CallFormat::Record, record.text));
    let is_vague = phase.is_none() && facts.outcome.is_none() && !level_failed;
    if is_vague {
        let lower = record.text[..record.text.len().min(80)].to_ascii_lowercase();
        if NON_CALL_WORDS.iter().any(|word| literals::find(&lower, word.as_bytes()).is_some()) {
            return;
        }
    }
    seen.vague = is_vague;
    if facts.duration.is_none() && facts.id == 0 && !facts.method && is_object_of_prose(record.text, tool) {
        seen.evidence = NameEvidence::Guessed;
    }
    if ended {
        seen.phase = CallPhase::End;
        seen.error = failed;
        seen.has_outcome = facts.outcome.is_some() || failed.is_some();
        seen.duration = took;
        seen.weak = !explicit_failure
            && facts.outcome.is_none()
            && facts.duration.is_none()
            && phase != Some(CallPhase::Error);
    } else if facts.outcome == Some(FieldOutcome::InProgress) {
        seen.phase = CallPhase::Start;
    } else {
        match phase {
            Some(CallPhase::Error) => {
                seen.phase = CallPhase::End;
                seen = seen.with_outcome(Some(ErrorClass::from_text(record.text)));
            }
            Some(CallPhase::End) => seen.phase = CallPhase::End,
            Some(_) => seen.phase = CallPhase::Start,
            None => seen.phase = CallPhase::Middle,
        }
    }
    if seen.phase == CallPhase::End && facts.duration.is_none() {
        // After a colon comes the reason, whose times are not the call's.
        let statement = first_line(record.text).split(|b| failed.is_some() && b":,\"".contains(b)).next();
        seen.duration = statement.and_then(duration::find_in_sentence);
    }
    found.add(seen, tool);
}

/// Whether a document is printed for people, like a model's answer or an example in a prompt: it has several lines, and
/// nothing that a logger adds to an event.
fn is_printed_data(record: &RecordView<'_>, facts: &RecordFacts<'_>) -> bool {
    let text = record.text.trim_ascii();
    let names_event = facts.method || !facts.event.is_empty() || mentions_tool(record.word(b"type"));
    if names_event || !text.starts_with(b"{") || !text.contains(&b'\n') {
        return false;
    }

    let mut is_logged = false;
    json::members(text, |member| {
        is_logged |=
            matches!(role(&text[member.key.0..member.key.1]), Some(KeyRole::Time(_) | KeyRole::Level(_)));
    });
    !is_logged
}

/// Whether the fields that name the tool are what a sentence about something else acts on: `Searching for tool=drill`.
fn is_object_of_prose(text: &[u8], tool: &[u8]) -> bool {
    let Some(at) = memchr::memchr2(b'=', b'{', text) else { return false };
    let prose = text[..at].to_ascii_lowercase();
    let mut words: Vec<&[u8]> = prose.split(|b| *b == b' ').collect();
    // The last word is the first key, or empty.
    words.pop();
    words.retain(|word| word.iter().any(u8::is_ascii_alphabetic));
    let is_subject =
        |word: &&[u8]| mentions_tool(word) || word.starts_with(b"mcp") || word.eq_ignore_ascii_case(tool);
    words.len() > 1
        && literals::find(&text[at..], tool).is_some()
        && !words.iter().any(is_subject)
        && words.last().is_some_and(|word| phase_from_message(word).is_none())
}

/// Whether this is an exported `#[instrument(err)]` event. It names the tool, but only the span's end counts.
fn is_exported_span_error(record: &RecordView<'_>) -> bool {
    let is_bare = matches!(record.text.first(), None | Some(b'{')) || record.text.starts_with(b"error=");
    is_bare && has_key(record.raw(), "span") && has_key(record.raw(), "logger")
}

/// Handles `method=tools/call` without a tool field. The call has no name unless its error contains one.
fn method_only(
    record: &RecordView<'_>,
    facts: &RecordFacts<'_>,
    ended: bool,
    failed: Option<ErrorClass>,
    took: Option<i64>,
    found: &mut Observations<'_>,
) {
    if ended {
        let mut seen = Observation::new(CallFormat::Request, CallPhase::End).with_duration(took);
        (seen.error, seen.has_outcome) = (failed, failed.is_some());
        seen.inherits_name = false;
        found.add(seen, &facts.error_name);
    } else if phase_from_message(record.text) == Some(CallPhase::Start) {
        found.add(Observation::new(CallFormat::Bare, CallPhase::Start), b"");
    }
}

/// Infers the unit of a bare number from the logging library, which is identified by the record's keys.
fn family_unit(record: &RecordView<'_>, value: Value<'_>) -> Option<DurationUnit> {
    if !matches!(value, Value::Int(_) | Value::Float(_)) {
        return None;
    }
    let raw = record.raw();
    if raw.trim_ascii_start().first() != Some(&b'{') {
        return console_unit(raw);
    }
    // None of these libraries writes a space after a colon. Python does, and its loggers have no standard unit.
    if memchr::memchr(b':', raw).is_some_and(|colon| raw.get(colon + 1) == Some(&b' ')) {
        return None;
    }
    let has = |key: &str| has_key(raw, key);
    if has("pid") && has("hostname") || has("_meta") && has("logLevelId") {
        return Some(DurationUnit::Ms); // pino, bunyan, tslog
    }
    if has("msg") && has("ts") {
        return Some(DurationUnit::S); // zap
    }
    if has("msg") && has("time") && has("level") {
        return unit_by_order(raw, value);
    }
    if !has("message") || !has("level") || has("event") || has("target") || has("logger") || !lower_level(raw)
    {
        return None;
    }
    // zerolog has `time`, winston `timestamp` or nothing.
    (has("time") || !has("ts") && !has("@timestamp")).then_some(DurationUnit::Ms)
}

/// pino and the Go loggers all write `level`, `time` and `msg`. pino has numeric levels, or puts the level first and
/// the message last; logrus sorts its keys; slog has upper-case levels. For others the unit is unknown.
fn unit_by_order(raw: &[u8], value: Value<'_>) -> Option<DurationUnit> {
    let at = |key: &[u8]| literals::find(raw, key).unwrap_or(usize::MAX);
    let (level, time, message) = (at(b"level"), at(b"time"), at(b"\"msg"));
    let level_start = raw[level + 5..].iter().find(|b| b.is_ascii_alphanumeric());
    if level_start.is_some_and(u8::is_ascii_digit) || level < time && time < message {
        return Some(DurationUnit::Ms);
    }
    let is_go = level_start.is_some_and(u8::is_ascii_uppercase) || level < message && message < time;
    (is_go && matches!(value, Value::Int(_))).then_some(DurationUnit::Ns)
}

/// zerolog's console form has three-letter levels, winston's simple form begins `info: `, zap's has tabs.
fn console_unit(raw: &[u8]) -> Option<DurationUnit> {
    let mut plain = Vec::new();
    ansi::strip_into(&raw[..raw.len().min(300)], &mut plain);
    let has = |word: &str| literals::find(&plain, word.as_bytes()).is_some();
    if let Some(at) = literals::find(&plain, b" (")
        && plain[at + 2..].iter().find(|b| !b.is_ascii_digit()) == Some(&b')')
        && plain.starts_with(b"[")
    {
        return Some(DurationUnit::Ms); // pino-pretty: [16:47:30.123] INFO (25840): message
    }
    if [" INF ", " ERR ", " WRN ", " DBG ", " TRC ", " FTL "].iter().any(|w| has(w)) {
        return Some(DurationUnit::Ms);
    }
    const NPM: [&str; 7] = ["error: ", "warn: ", "info: ", "http: ", "verbose: ", "debug: ", "silly: "];
    if NPM.iter().any(|level| plain.starts_with(level.as_bytes())) && has("{") {
        return Some(DurationUnit::Ms);
    }
    (memchr::memchr(b'\t', &plain).is_some() && has("\t{")).then_some(DurationUnit::S)
}

/// Whether a JSON text (or one that is escaped once more) has a member of this name.
fn has_key(raw: &[u8], key: &str) -> bool {
    let find_from = |from: usize| Some(from + literals::find(&raw[from..], key.as_bytes())?);
    std::iter::successors(find_from(0), |at| find_from(at + key.len())).any(|at| {
        let after = &raw[at + key.len()..];
        let after = after.strip_prefix(b"\\").unwrap_or(after);
        at > 0
            && raw[at - 1] == b'"'
            && after.strip_prefix(b"\"").is_some_and(|b| b.trim_ascii_start().first() == Some(&b':'))
    })
}

/// Whether the level is written in lower case.
fn lower_level(raw: &[u8]) -> bool {
    literals::find(raw, b"level").is_some_and(|at| {
        raw[at + 5..].iter().find(|b| b.is_ascii_alphanumeric()).is_some_and(u8::is_ascii_lowercase)
    })
}
