//! Recognises the plain-text lines about tool calls that frameworks and server authors log.
//!
//! * Phrases are case-sensitive and must start the message or follow a log header. They are ignored inside a sentence,
//!   a stack trace or [quoted data](super::quotation).
//! * Each function recognises one family of formats and adds nothing if there is no match.

use std::sync::OnceLock;

use memchr::memmem::Finder;

use crate::base::event::{ErrorClass, Level};
use crate::base::lexer::literals;

use super::duration::{self, DurationUnit};
use super::observation::{CallFormat, CallPhase, ErrorReporter, Observation, Observations, take_name};
use super::quotation::{Quotations, is_quoted};
use super::record::first_line;

/// A literal with a lazily built searcher.
struct Phrase {
    text: &'static str,
    finder: OnceLock<Finder<'static>>,
}

impl Phrase {
    const fn new(text: &'static str) -> Phrase {
        Phrase { text, finder: OnceLock::new() }
    }

    fn finder(&self) -> &Finder<'static> {
        self.finder.get_or_init(|| Finder::new(self.text))
    }
}

static TOOL: Phrase = Phrase::new("Tool ");
static REQUEST_TOOLS_CALL: Phrase = Phrase::new("Request tools/call ");
static ERROR_CALLING: Phrase = Phrase::new("Error calling tool ");
static ERROR_VALIDATING: Phrase = Phrase::new("Error validating tool ");
static INVALID_ARGUMENTS: Phrase = Phrase::new("Invalid arguments for tool ");
static ERROR_IN_CALL: Phrase = Phrase::new("Error in tools/call: ");
static HANDLER_CALLED: Phrase = Phrase::new("Handler called: call_tool ");
static PROCESSING: Phrase = Phrase::new("Processing request of type CallToolRequest");
static ERROR_EXECUTING: Phrase = Phrase::new("Error executing tool ");

/// The starts of lines in the program catalog that are printed without a header.
const GATEWAY_STARTS: [&str; 3] =
    ["Starting execution of tool: ", "Successful execution of tool: ", "Calling tool "];

/// Whether a line starts with one of these phrases, and so reports a call regardless of the preceding lines.
pub fn begins_with_phrase(line: &[u8]) -> bool {
    let line = line.strip_prefix(b"- ").or_else(|| line.strip_prefix(b"> ")).unwrap_or(line);
    let phrases: &[&Phrase] = match line.first() {
        Some(b'T') => {
            return line.starts_with(TOOL.text.as_bytes()) && line.get(TOOL.text.len()) == Some(&b'\'');
        }
        Some(b'E') => &[&ERROR_CALLING, &ERROR_VALIDATING, &ERROR_IN_CALL, &ERROR_EXECUTING],
        Some(b'R' | b'I' | b'P') => &[&REQUEST_TOOLS_CALL, &INVALID_ARGUMENTS, &PROCESSING],
        Some(b'S' | b'C') => return GATEWAY_STARTS.iter().any(|start| line.starts_with(start.as_bytes())),
        _ => return false,
    };
    phrases.iter().any(|phrase| line.starts_with(phrase.text.as_bytes()))
}

fn after_phrase<'a>(text: &'a [u8], phrase: &Phrase) -> Option<&'a [u8]> {
    after_header(text, phrase.finder())
}

/// Returns the text after `phrase` if the phrase starts the message or follows a header (`INFO: `, `[x] `,
/// `logger - `).
pub(super) fn after_header<'a>(text: &'a [u8], phrase: &Finder<'_>) -> Option<&'a [u8]> {
    let line = &text[..memchr::memchr(b'\n', text).unwrap_or(text.len())];
    let at = phrase.find(line)?;
    let header = &line[..at];
    let fits = match header.trim_ascii_end().last() {
        None => true,
        Some(b':' | b']' | b')' | b'-' | b'|' | b'>') => header.ends_with(b" ") || header.ends_with(b":"),
        _ => header.trim_ascii_end().rsplit(u8::is_ascii_whitespace).next().is_some_and(is_level),
    };
    // `ToolError: Error calling tool 'x'` quotes an error.
    let quotes = literals::find(header, b"Error").is_some() || literals::find(header, b"Exception").is_some();
    (fits && !quotes && header.len() <= 200 && !is_quoted(text, at))
        .then(|| &text[at + phrase.needle().len()..])
}

/// Whether a word is a level in capitals.
pub(super) fn is_level(word: &[u8]) -> bool {
    word.len() > 2 && word.iter().all(u8::is_ascii_uppercase) && Level::parse(word).is_some()
}

/// Whether the text starts with an error as Node prints it after a message: ` TypeError: …`.
fn starts_with_error(text: &[u8]) -> bool {
    text.split(|b| *b == b' ').nth(1).is_some_and(|word| word.ends_with(b"Error:"))
}

/// `'NAME'` at the start of the text, and what follows.
fn quoted(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (name, end) = take_name(text).filter(|_| text.first() == Some(&b'\''))?;
    Some((name, &text[end..]))
}

/// Recognises `tool_call: NAME …`, `tool_error: NAME text` and `tool_duration: NAME 0.123s` anywhere in the first line.
/// In later lines they must be at the start, because stack traces quote the code that logs them.
pub fn document(text: &[u8], found: &mut Observations<'_>) {
    let (mut from, mut quoted) = (0, None);
    while let Some(at) = literals::find(&text[from..], b"tool_").map(|at| from + at) {
        from = at + 5;
        let own_word =
            at == 0 || !(text[at - 1].is_ascii_alphanumeric() || matches!(text[at - 1], b'_' | b'.' | b'-'));
        let line = memchr::memrchr(b'\n', &text[..at]).map(|end| &text[end + 1..at]);
        if !own_word || line.is_some_and(|before| !before.trim_ascii().is_empty()) {
            continue;
        }
        let rest = &text[from..];
        let (phase, rest) = if let Some(rest) = rest.strip_prefix(b"call:") {
            (CallPhase::Call, rest)
        } else if let Some(rest) = rest.strip_prefix(b"error:") {
            (CallPhase::Error, rest)
        } else if let Some(rest) = rest.strip_prefix(b"duration:") {
            (CallPhase::Duration, rest)
        } else {
            continue;
        };
        let is_data =
            at > 0 && quoted.get_or_insert_with(|| Quotations::find_until(text, usize::MAX)).contains(at);
        if !is_data && document_line(phase, rest, found) {
            return;
        }
    }
}

/// Parses the text after the colon and returns whether it is valid.
#[inline(always)]
pub fn document_line(phase: CallPhase, rest: &[u8], found: &mut Observations<'_>) -> bool {
    let rest = rest.trim_ascii_start();
    let Some((name, end)) = take_name(rest) else { return false };
    let rest = &rest[end..];
    let mut seen = Observation::new(CallFormat::Document, phase);
    match phase {
        CallPhase::Error => seen.error = Some(ErrorClass::from_text(rest)),
        CallPhase::Duration => {
            let rest = rest.trim_ascii_start();
            let rest = rest
                .strip_prefix(b"=")
                .or_else(|| rest.strip_prefix(b":"))
                .unwrap_or(rest)
                .trim_ascii_start();
            let rest = rest.strip_prefix(b"\"").or_else(|| rest.strip_prefix(b"'")).unwrap_or(rest);
            let rest = rest.strip_prefix(b"duration=").unwrap_or(rest);
            seen.duration = duration::parse_prefix(rest, Some(DurationUnit::S)).map(|(ns, _)| ns);
            if seen.duration.is_none() {
                return false;
            }
        }
        _ => {}
    }
    found.add_named(seen, name);
    true
}

/// Recognises FastMCP and SDK lines such as `Tool 'NAME' completed in …`, `Error calling tool 'NAME'` and
/// `Processing request of type …`. Returns whether one was found.
pub fn framework(text: &[u8], found: &mut Observations<'_>) -> bool {
    let before = found.seen.len();
    if let Some((name, rest)) = after_phrase(text, &TOOL).and_then(quoted) {
        tool_quoted(name, rest, found);
    } else if let Some(rest) = after_phrase(text, &REQUEST_TOOLS_CALL) {
        if let Some((seen, error)) = timed_end(CallFormat::Request, rest) {
            found.add(seen, name_in_error(error).unwrap_or_default());
        }
    } else if let Some((name, rest)) = after_phrase(text, &ERROR_CALLING).and_then(quoted) {
        if matches!(rest.first(), None | Some(b':' | b'\n' | b' ' | b'\r')) {
            found.add(Observation::failure(ErrorReporter::Framework, ErrorClass::from_text(rest)), name);
        }
    } else if let Some((name, rest)) = after_phrase(text, &ERROR_VALIDATING).and_then(quoted) {
        if matches!(rest.first(), None | Some(b':' | b'\n' | b' ' | b'\r')) {
            found.add(Observation::failure(ErrorReporter::Framework, validation_class(rest)), name);
        }
    } else if let Some((name, rest)) = after_phrase(text, &INVALID_ARGUMENTS).and_then(quoted) {
        if matches!(rest.first(), None | Some(b':' | b'\n' | b' ' | b'\r')) {
            found.add(Observation::failure(ErrorReporter::Framework, ErrorClass::InvalidParams), name);
        }
    } else if let Some(rest) = after_phrase(text, &ERROR_IN_CALL) {
        let mut seen = Observation::new(CallFormat::Middleware, CallPhase::Error);
        seen.error = Some(ErrorClass::from_text(first_line(rest)));
        found.add(seen, name_in_error(rest).unwrap_or_default());
    } else if let Some(rest) = after_phrase(text, &HANDLER_CALLED) {
        if let Some((name, end)) = take_name(rest)
            && rest[end..].starts_with(b" with ")
        {
            found.add(Observation::new(CallFormat::Handler, CallPhase::Start), name);
        }
    } else if let Some(rest) = after_phrase(text, &PROCESSING) {
        if !rest.first().is_some_and(|b| b.is_ascii_alphanumeric()) {
            found.add(Observation::new(CallFormat::Bare, CallPhase::Start), b"");
        }
    } else if let Some(rest) = after_phrase(text, &ERROR_EXECUTING)
        && let Some((name, end)) = take_name(rest)
        && (matches!(rest.get(end), None | Some(b':' | b'\n')) || starts_with_error(&rest[end..]))
    {
        found.add(Observation::failure(ErrorReporter::Server, ErrorClass::from_text(rest)), name);
    }
    found.seen.len() > before
}

/// The class of a failed validation. FastMCP also reports it for a model in the tool's own code, which pydantic's heading
/// at the end of the traceback names. Rich may wrap that heading.
fn validation_class(text: &[u8]) -> ErrorClass {
    let Some(at) = memchr::memmem::rfind(text, b" validation error") else {
        return ErrorClass::InvalidParams;
    };
    let words = text[at..].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    ErrorClass::from_text(&Vec::from_iter(words.take(4)).join(&b' '))
}

fn tool_quoted(name: &[u8], rest: &[u8], found: &mut Observations<'_>) {
    if let Some((seen, _)) = rest.strip_prefix(b" ").and_then(|rest| timed_end(CallFormat::Timing, rest)) {
        found.add(seen, name);
    } else if rest.starts_with(b" raised an unexpected exception") {
        found.add(Observation::failure(ErrorReporter::Sdk, ErrorClass::Tool), name);
    } else if let Some(rest) = rest.strip_prefix(b" failed: ") {
        found.add(Observation::failure(ErrorReporter::Sdk, ErrorClass::from_text(rest)), name);
    } else if rest.starts_with(b" rejected arguments") {
        found.add(Observation::failure(ErrorReporter::Sdk, ErrorClass::InvalidParams), name);
    } else if rest.starts_with(b" timed out after ") && literals::find(rest, b"task=True").is_some() {
        // The number is the limit, and `Error calling tool` follows.
        found.add(Observation::failure(ErrorReporter::TimeLimit, ErrorClass::Timeout), name);
    } else if rest.starts_with(b" requires a client capability") {
        found.add(Observation::failure(ErrorReporter::Framework, ErrorClass::Protocol), name);
    } else if rest.starts_with(b" not listed") {
        found.add(Observation::failure(ErrorReporter::Lookup, ErrorClass::UnknownTool), name);
    }
}

fn timed_end(format: CallFormat, text: &[u8]) -> Option<(Observation, &[u8])> {
    let failure = text.strip_prefix(b"failed after ");
    let rest = failure.or_else(|| text.strip_prefix(b"completed in "))?;
    let took = duration::parse_prefix(rest, None);
    let error = failure.map(|rest| took.map_or(rest, |(_, end)| &rest[end..]));
    let seen = Observation::new(format, CallPhase::End).with_outcome(error.map(ErrorClass::from_text));
    Some((seen.with_duration(took.map(|(ns, _)| ns)), error.unwrap_or_default()))
}

/// Extracts the tool name from an error text: `Error calling tool 'x'`, `Unknown tool: 'x'`, `tool "x" not found`, or
/// pydantic's `2 validation errors for call[x]`.
pub fn name_in_error(text: &[u8]) -> Option<&[u8]> {
    let line = first_line(text);
    if let Some(at) = literals::find(line, b" for call[") {
        let rest = &line[at + 10..];
        return rest.get(..memchr::memchr(b']', rest)?).filter(|name| super::observation::is_name(name));
    }
    // Each of the other phrases has the word `tool`.
    literals::find(line, b"ool")?;
    for literal in [
        "Error calling tool ",
        "nknown tool: ",
        "nknown tool ",
        "Error executing tool ",
        "arguments for tool ",
    ] {
        if let Some(at) = literals::find(line, literal.as_bytes())
            && let Some((name, _)) = take_name(&line[at + literal.len()..])
        {
            return Some(name);
        }
    }
    for literal in ["tool '", "tool \"", "Tool '", "Tool \""] {
        if let Some(at) = literals::find(line, literal.as_bytes())
            && let Some((name, end)) = take_name(&line[at + 5..])
            && line[at + 5 + end..].starts_with(b" not found")
        {
            return Some(name);
        }
    }
    None
}
