//! Recognises the lines of particular gateways and servers.
//!
//! * Each function returns whether the record belongs to its program. A record that repeats another one belongs to the
//!   program but yields nothing, so that no general rule counts it.
//! * An end has an outcome only if the program inspects the tool's result.

use memchr::memmem;

use crate::event::{Level, Value};

use super::duration::{self, DurationUnit};
use super::observation::{
    CallFormat, CallPhase, ErrorClass, ErrorReporter, Observation, Observations, take_name,
};
use super::phrases::{Phrase, after_phrase, name_in_error};
use super::record::{RecordView, first_line};

/// The texts before and after the tool name in start lines.
static STARTS: [(Phrase, &str); 6] = [
    (Phrase::new("Calling endpoint: "), ", with "),           // mcpo
    (Phrase::new("MCP client calling tool "), ""),            // LiteLLM
    (Phrase::new("Invoking tool: "), " with arguments"),      // ContextForge
    (Phrase::new("Executing dynamic tool "), ""),             // Lasso
    (Phrase::new("mcp tool call: "), "("),                    // kubernetes-mcp-server
    (Phrase::new("Handling CallToolRequest for tool: "), ""), // MCPHub
];

/// The text before `'NAME': reason` in programs that log exceptions, but not error results.
static FAILURES: [Phrase; 3] = [
    Phrase::new("Error executing dynamic tool "), // Lasso
    Phrase::new("Sanitization policy violation for dynamic tool "), // Lasso
    Phrase::new("Error executing tools "),        // mcp-hub
];

fn gateway(phase: CallPhase) -> Observation {
    Observation::new(CallFormat::Gateway, phase)
}

fn failure(reason: &[u8]) -> Observation {
    Observation::failure(ErrorReporter::Gateway, ErrorClass::from_text(reason))
}

/// Returns the text after the first occurrence of a literal.
fn after<'a>(text: &'a [u8], literal: &str) -> Option<&'a [u8]> {
    memmem::find(text, literal.as_bytes()).map(|at| &text[at + literal.len()..])
}

/// Matches `phrase NAME suffix`, and returns the name and the remaining text.
fn named<'a>(text: &'a [u8], phrase: &Phrase, suffix: &str) -> Option<(&'a [u8], &'a [u8])> {
    let rest = after_phrase(text, phrase)?;
    let (name, end) = take_name(rest)?;
    Some((name, rest[end..].strip_prefix(suffix.as_bytes())?))
}

/// Tries all programs.
pub fn recognise(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    if let Some((name, _)) = STARTS.iter().find_map(|(phrase, suffix)| named(record.text, phrase, suffix)) {
        found.add(gateway(CallPhase::Start), name);
        return true;
    }
    if let Some((name, reason)) = FAILURES.iter().find_map(|phrase| named(record.text, phrase, ":")) {
        found.add(failure(reason), name);
        return true;
    }
    [
        mcpo,
        litellm,
        context_forge,
        toolbox,
        mcp_remote,
        mcp_hub,
        serena,
        toolhive,
        access_log,
        csharp_sdk,
        librechat,
        n8n_mcp,
    ]
    .iter()
    .any(|program| program(record, found))
}

/// The C# SDK logs a tool's result or exception, and then the duration of the request without the tool's name.
fn csharp_sdk(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let text = first_line(record.text);
    let end = Observation::new(CallFormat::Request, CallPhase::End);
    if let Some(rest) = after(text, " method 'tools/call' request handler ") {
        let took = after(rest, " in ").and_then(|text| duration::parse_prefix(text, None)).map(|(ns, _)| ns);
        let end = Observation { wording: Observation::AFTER_RESULT, ..end }.with_duration(took);
        if rest.starts_with(b"completed") {
            found.add(end, b"");
        } else if rest.starts_with(b"failed") {
            found.add(end.with_outcome(Some(ErrorClass::from_code(0, record.text))), b"");
        }
        return true;
    }
    let Some((name, at)) = take_name(text).filter(|_| text.starts_with(b"\"")) else { return false };
    let seen = match text[at..].trim_ascii_end() {
        b" completed. IsError = False." => end.with_outcome(None),
        b" completed. IsError = True." => end.with_outcome(Some(ErrorClass::Tool)),
        rest if rest.starts_with(b" threw an unhandled exception.") => {
            Observation::failure(ErrorReporter::Sdk, ErrorClass::Tool)
        }
        _ => return false,
    };
    found.add(seen, name);
    true
}

/// LibreChat logs failures as `[MCP][User: ID][SERVER][TOOL] Tool call failed`. `parse` may have read the brackets.
fn librechat(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let Some(rest) = after(first_line(record.raw()), "[MCP][") else { return false };
    let Some(end) = memmem::find(rest, b"] Tool call failed") else { return false };
    let mut groups = rest[..end].rsplit(|b| *b == b'[').filter(|group| !group.starts_with(b"User: "));
    let (Some(name), Some(_server)) = (groups.next(), groups.next()) else { return false };
    found.add(failure(&rest[end..]), name);
    true
}

/// n8n-mcp starts a call with a sentence, which needs no repetition to count.
fn n8n_mcp(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    static START: Phrase = Phrase::new("Executing tool: ");
    let start = named(record.text, &START, "").filter(|_| after(record.raw(), "[n8n-mcp]").is_some());
    let Some((name, _)) = start else { return false };
    found.add(Observation::new(CallFormat::Handler, CallPhase::Start), name);
    true
}

/// mcpo logs a traceback for every failure, including error results.
fn mcpo(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    static ERRORS: [Phrase; 2] =
        [Phrase::new("Unexpected error calling "), Phrase::new("MCP Error calling ")];
    let failed = ERRORS.iter().find_map(|phrase| named(record.text, phrase, ": Traceback"));
    let Some((name, trace)) = failed else { return false };
    let reason = trace.trim_ascii_end().rsplit(|b| *b == b'\n').next().unwrap_or(trace);
    found.add(gateway(CallPhase::Error).with_outcome(Some(ErrorClass::from_text(reason))), name);
    true
}

/// LiteLLM logs an error result as completed.
fn litellm(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    static COMPLETED: Phrase = Phrase::new("MCP client tool call ");
    static FAILED: Phrase = Phrase::new("MCP client call_tool failed - ");
    static REFUSED: Phrase = Phrase::new("HTTPException in MCP tool call: ");
    if let Some((name, _)) = named(record.text, &COMPLETED, " completed") {
        found.add(gateway(CallPhase::End), name);
    } else if let Some(reason) = after_phrase(record.text, &FAILED) {
        let (name, _) = after(reason, ", Tool: ").and_then(take_name).unwrap_or_default();
        found.add(gateway(CallPhase::End).with_outcome(Some(ErrorClass::from_text(reason))), name);
    } else if let Some(reason) = after_phrase(record.text, &REFUSED) {
        found.add(failure(reason), name_in_error(reason).unwrap_or_default());
    } else {
        return false;
    }
    true
}

/// ContextForge logs a call under its own name for the tool and under the server's. Only the former has the outcome.
fn context_forge(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    static TOOL: Phrase = Phrase::new("Tool ");
    let (name, error) = if let Some((name, _)) = named(record.text, &TOOL, " invoked successfully") {
        (name, None)
    } else if let Some((name, _)) = named(record.text, &TOOL, " invocation failed") {
        (name, Some(ErrorClass::from_text(record.word(b"custom_fields.error_message"))))
    } else {
        return record.text.starts_with(b"[tool_service] ");
    };
    let took = duration::from_value(record.field(&[b"duration_ms"]), Some(DurationUnit::Ms));
    found.add(gateway(CallPhase::End).with_outcome(error).with_duration(took), name);
    true
}

/// MCP Toolbox logs calls at debug level, and quotes the messages of its text format.
fn toolbox(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let text = record.text.strip_prefix(b"\"").unwrap_or(record.text);
    if let Some((name, _)) = text.strip_prefix(b"tool name: ").and_then(take_name)
        && record.row.level == Some(Level::Debug)
    {
        found.add(gateway(CallPhase::Start), name);
        return true;
    }
    let text = text.strip_prefix(b"error processing message: ").unwrap_or(text);
    let Some(rest) = text.strip_prefix(b"invalid tool name: tool with name ") else { return false };
    let (name, _) = take_name(rest.strip_prefix(b"\\\"").unwrap_or(rest)).unwrap_or_default();
    found.add(Observation::failure(ErrorReporter::Gateway, ErrorClass::UnknownTool), name);
    true
}

/// mcp-remote logs only the method. With `--debug` it repeats each line after `[TIME][PID]`.
fn mcp_remote(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let is_call = first_line(record.text).trim_ascii_end().ends_with("[Local→Remote] tools/call".as_bytes());
    if is_call && after(record.raw(), "Z][").is_none() {
        found.add(Observation::new(CallFormat::Bare, CallPhase::Start), b"");
    }
    is_call
}

/// mcp-hub logs only the calls that raise an exception.
fn mcp_hub(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let name = record.word(b"data.tool");
    let is_failure = !name.is_empty()
        && !record.word(b"data.server").is_empty()
        && record.field(&[b"code"]) != Value::Missing;
    if is_failure {
        found.add(failure(record.text), name);
    }
    is_failure
}

/// Serena runs each call as a task that is named after the tool's class.
fn serena(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    if !record.logger.starts_with(b"serena.") {
        return false;
    }
    let text = record.text;
    let took = |text: &[u8]| duration::parse_prefix(text, None).map(|(ns, _)| ns);
    if let Some((name, rest)) = serena_task(text) {
        if rest.starts_with(b" starting") {
            found.add(gateway(CallPhase::Start), &name);
        } else if let Some(rest) = rest.strip_prefix(b" completed in ") {
            found.add(gateway(CallPhase::End).with_duration(took(rest)), &name);
        } else if let Some(rest) = rest.strip_prefix(b" failed after ") {
            let seen = gateway(CallPhase::End).with_outcome(Some(ErrorClass::Tool));
            found.add(seen.with_duration(took(rest)), &name);
        }
    } else if let Some((name, reason)) =
        text.strip_prefix(b"Error during execution of ").and_then(serena_task)
    {
        found.add(failure(reason), &name);
    } else if let Some(reason) = text.strip_prefix(b"Error executing tool: ") {
        let (name, _) = serena_task(record.word(b"thread.name")).unwrap_or_default();
        found.add(failure(reason), &name);
    }
    true
}

/// Converts a leading `Task-7:ListDirTool` or `Task-7[ListDirTool]` to `list_dir`, and returns the remaining text.
fn serena_task(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let text = text.strip_prefix(b"Task-")?;
    let text = &text[text.iter().position(|b| !b.is_ascii_digit())? + 1..];
    let (class, rest) = text.split_at(text.iter().take_while(|b| b.is_ascii_alphanumeric()).count());
    let mut name = Vec::new();
    for b in class.strip_suffix(b"Tool")? {
        if b.is_ascii_uppercase() && !name.is_empty() {
            name.push(b'_');
        }
        name.push(b.to_ascii_lowercase());
    }
    Some((name, rest.strip_prefix(b"]").unwrap_or(rest)))
}

/// ToolHive writes one audit event per call.
fn toolhive(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    if record.word(b"type") != b"mcp_tool_call" || record.word(b"audit_id").is_empty() {
        return false;
    }
    let error = match record.word(b"outcome") {
        b"success" => None,
        b"denied" => Some(ErrorClass::Protocol),
        _ => Some(ErrorClass::Tool),
    };
    let took = duration::from_value(record.field(&[b"metadata.extra.duration_ms"]), Some(DurationUnit::Ms));
    let seen = Observation::new(CallFormat::Record, CallPhase::End).with_outcome(error);
    found.add(seen.with_duration(took), record.word(b"target.name"));
    true
}

/// Envoy AI Gateway and agentgateway write one access log record per request. An error result has status 200 too.
fn access_log(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let first = |keys: &[&str]| {
        keys.iter()
            .map(|key| record.word(key.as_bytes()))
            .find(|word| !matches!(*word, b"" | b"-"))
            .unwrap_or_default()
    };
    let number = |keys: &[&[u8]]| match record.field(keys) {
        Value::Int(n) => Some(n),
        Value::Text(text) | Value::Escaped(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    };
    let status = match record.word(b"protocol") {
        b"mcp" => number(&[b"http.status"]),
        _ => number(&[b"response_code"]),
    };
    let (Some(status), b"tools/call") = (status, first(&["mcp.method.name", "mcp.method", "mcp_method"]))
    else {
        return false;
    };
    let name =
        first(&["mcp.tool.name", "gen_ai.tool.name", "mcp_tool_name", "mcp.resource.name", "mcp.tool"]);
    let format = if name.is_empty() { CallFormat::Request } else { CallFormat::Record };
    let took = duration::from_value(record.field(&[b"duration", b"duration_ms"]), Some(DurationUnit::Ms));
    let mut seen = Observation::new(format, CallPhase::End).with_duration(took);
    let (code, reason) = (number(&[b"mcp.error.code"]), first(&["mcp.error.message", "error"]));
    if matches!(status, 408 | 504) {
        seen = seen.with_outcome(Some(ErrorClass::Timeout));
    } else if code.is_some() || !reason.is_empty() || !(200..400).contains(&status) {
        seen = seen.with_outcome(Some(ErrorClass::from_code(code.unwrap_or(0), reason)));
    }
    found.add(seen, name);
    true
}
