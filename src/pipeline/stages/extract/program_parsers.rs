//! Parsers for the lines of particular programs that no rule of the program catalog can describe.
//!
//! * Each function returns whether the record belongs to its program. A record that repeats another one belongs to the
//!   program but yields nothing, so that no general rule counts it.
//! * An end has an outcome only if the program inspects the tool's result.

use serde::Deserialize;

use crate::base::event::{ErrorClass, Value};
use crate::base::lexer::literals;

use super::duration::{self, DurationUnit};
use super::observation::{
    CallFormat, CallPhase, ErrorReporter, Observation, Observations, Wording, take_name,
};
use super::record::{RecordView, first_line};

/// A parser that an entry of the program catalog can name.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramParser {
    /// Envoy AI Gateway and agentgateway.
    AccessLog,
    /// The C# SDK.
    CsharpSdk,
    /// LibreChat.
    Librechat,
    /// Serena.
    Serena,
}

impl ProgramParser {
    /// Returns whether the record belongs to the program.
    pub fn recognise(self, record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
        match self {
            ProgramParser::AccessLog => access_log(record, found),
            ProgramParser::CsharpSdk => csharp_sdk(record, found),
            ProgramParser::Librechat => librechat(record, found),
            ProgramParser::Serena => serena(record, found),
        }
    }
}

fn gateway(phase: CallPhase) -> Observation {
    Observation::new(CallFormat::Gateway, phase)
}

fn failure(reason: &[u8]) -> Observation {
    Observation::failure(ErrorReporter::Gateway, ErrorClass::from_text(reason))
}

/// Returns the text after the first occurrence of a literal.
fn after<'a>(text: &'a [u8], literal: &str) -> Option<&'a [u8]> {
    literals::find(text, literal.as_bytes()).map(|at| &text[at + literal.len()..])
}

/// The C# SDK logs a tool's result or exception, and then the duration of the request without the tool's name.
fn csharp_sdk(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let text = first_line(record.text);
    let end = Observation::new(CallFormat::Request, CallPhase::End);
    if let Some(rest) = after(text, " method 'tools/call' request handler ") {
        let took = after(rest, " in ").and_then(|text| duration::parse_prefix(text, None)).map(|(ns, _)| ns);
        let end = Observation { wording: Wording::AfterResult, ..end }.with_duration(took);
        if rest.starts_with(b"completed") {
            found.add(end, b"");
        } else if rest.starts_with(b"failed") {
            found.add(end.with_outcome(ErrorClass::from_code(0, record.text)), b"");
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
    let Some(end) = literals::find(rest, b"] Tool call failed") else { return false };
    let mut groups = rest[..end].rsplit(|b| *b == b'[').filter(|group| !group.starts_with(b"User: "));
    let (Some(name), Some(_server)) = (groups.next(), groups.next()) else { return false };
    found.add(failure(&rest[end..]), name);
    true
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
        seen = seen.with_outcome(ErrorClass::from_code(code.unwrap_or(0), reason));
    }
    found.add(seen, name);
    true
}
