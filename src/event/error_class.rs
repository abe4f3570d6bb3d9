//! The classes of failed tool calls, and the phrases and codes that indicate them.

use std::sync::OnceLock;

use aho_corasick::{AhoCorasick, AhoCorasickKind};

/// How a call failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorClass {
    /// The tool reported an error.
    Tool,
    /// A protocol error.
    Protocol,
    /// The arguments are invalid.
    InvalidParams,
    /// There is no such tool.
    UnknownTool,
    /// The call timed out.
    Timeout,
    /// The container ended before the call did.
    Lost,
    /// The client cancelled the call, usually because its timeout expired.
    Cancelled,
}

impl ErrorClass {
    /// Every class.
    pub const ALL: [ErrorClass; 7] = [
        ErrorClass::Tool,
        ErrorClass::Protocol,
        ErrorClass::InvalidParams,
        ErrorClass::UnknownTool,
        ErrorClass::Timeout,
        ErrorClass::Lost,
        ErrorClass::Cancelled,
    ];

    /// The value of `tool.error`.
    pub fn as_str(self) -> &'static str {
        match self {
            ErrorClass::Tool => "tool",
            ErrorClass::Protocol => "protocol",
            ErrorClass::InvalidParams => "invalid_params",
            ErrorClass::UnknownTool => "unknown_tool",
            ErrorClass::Timeout => "timeout",
            ErrorClass::Lost => "lost",
            ErrorClass::Cancelled => "cancelled",
        }
    }

    /// Parses a class name.
    pub fn parse(word: &[u8]) -> Option<ErrorClass> {
        ErrorClass::ALL.into_iter().find(|class| class.as_str().as_bytes() == word)
    }

    /// Whether the caller made the mistake, so that the failure says nothing about the tool.
    pub fn is_callers_fault(self) -> bool {
        matches!(self, ErrorClass::InvalidParams | ErrorClass::UnknownTool)
    }

    /// Classifies an error by its text.
    pub fn from_text(text: &[u8]) -> ErrorClass {
        // The cause is at the start; the rest is arguments and stack traces.
        let head = &text[..text.len().min(400)];
        let mut matched = [false; 4];
        for found in ERROR_PHRASES.get_or_init(build_error_phrases).find_overlapping_iter(head) {
            let word = found.pattern().as_usize();
            let kind = ENDS.iter().position(|end| word < *end).unwrap_or(0);
            matched[kind] |= kind != NOT_FOUND_KIND || ends_with_tool(&head[..found.start()]);
        }
        let [unknown, not_found, invalid, timeout] = matched;
        if unknown || not_found {
            ErrorClass::UnknownTool
        } else if invalid {
            ErrorClass::InvalidParams
        } else if timeout {
            ErrorClass::Timeout
        } else {
            ErrorClass::Tool
        }
    }

    /// Classifies a JSON-RPC error by its code and text. MCP also uses -32602 for unknown tools, and -32001 for
    /// timeouts.
    pub fn from_code(code: i64, text: &[u8]) -> ErrorClass {
        match (code, ErrorClass::from_text(text)) {
            (_, ErrorClass::UnknownTool) | (-32601, _) => ErrorClass::UnknownTool,
            (-32602, _) => ErrorClass::InvalidParams,
            (-32001, _) => ErrorClass::Timeout,
            _ => ErrorClass::Protocol,
        }
    }
}

/// Lower-case phrases that indicate an unknown tool.
const UNKNOWN: [&str; 6] = [
    "unknown tool",
    "no such tool",
    "tool not found",
    "not found: tool",
    "tool not registered",
    "notfounderror: unknown",
];

/// This indicates an unknown tool only after a tool's name. Otherwise the tool has not found a file or a record.
const NOT_FOUND: [&str; 1] = [" not found"];

/// The index of [`NOT_FOUND`] in [`ENDS`].
const NOT_FOUND_KIND: usize = 1;

/// Whether a text ends with `tool NAME`, `tool named NAME` or `tool with name NAME`.
fn ends_with_tool(text: &[u8]) -> bool {
    let text = text.to_ascii_lowercase();
    let before_name = &text[..memchr::memrchr(b' ', &text).unwrap_or(0)];
    ["tool", "tool named", "tool with name"].iter().any(|words| before_name.ends_with(words.as_bytes()))
}

const INVALID: [&str; 13] = [
    "validation error",
    "validationerror",
    "invalid argument",
    "invalid param",
    "invalid input",
    "invalid_argument",
    "missing required",
    "required argument",
    "rejected arguments",
    "failed to deserialize param",
    "-32602",
    "validating \"arguments\"",
    "validating arguments",
];

const TIMEOUT: [&str; 4] = ["timed out", "timeout", "deadline exceeded", "etimedout"];

/// The end index of each phrase list among the automaton's patterns.
const ENDS: [usize; 4] = {
    let unknown = UNKNOWN.len();
    let not_found = unknown + NOT_FOUND.len();
    let invalid = not_found + INVALID.len();
    [unknown, not_found, invalid, invalid + TIMEOUT.len()]
};

/// Searches for all phrases at once; most texts contain none.
static ERROR_PHRASES: OnceLock<AhoCorasick> = OnceLock::new();

fn build_error_phrases() -> AhoCorasick {
    let words = [&UNKNOWN[..], &NOT_FOUND, &INVALID, &TIMEOUT].concat();
    let search =
        AhoCorasick::builder().ascii_case_insensitive(true).kind(Some(AhoCorasickKind::DFA)).build(words);
    search.expect("a few short literals make an automaton")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_their_text() {
        for (text, class) in [
            ("no such key", ErrorClass::Tool),
            ("Unknown tool: 'x'", ErrorClass::UnknownTool),
            ("tool 'x' not found: tool not found", ErrorClass::UnknownTool),
            ("unknown tool \"x\"", ErrorClass::UnknownTool),
            ("2 validation errors for call[read_file]", ErrorClass::InvalidParams),
            ("MCP error -32602: Invalid arguments: path is required", ErrorClass::InvalidParams),
            ("Request timed out", ErrorClass::Timeout),
            ("file not found", ErrorClass::Tool),
            ("MCP error -32602: Tool nope not found", ErrorClass::UnknownTool),
            ("Error executing tool read: File 'a.txt' not found", ErrorClass::Tool),
        ] {
            assert_eq!(ErrorClass::from_text(text.as_bytes()), class, "{text}");
        }
    }
}
