//! The classes of failed tool calls, and the phrases and codes that indicate them.
//!
//! A class blames the caller only if the protocol's code or an SDK's check of the request says so. `mcp/calls/outcome.rs` decides
//! the [`Fault`] of the others.

use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, AhoCorasickKind};

/// How a call failed.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Hash, serde::Serialize, serde::Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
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
    /// The client cancelled the call, or left.
    Cancelled,
}

/// The side that has caused a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Fault {
    /// The client or its user.
    Caller,
    /// The server.
    Server,
}

impl Fault {
    /// The value of `tool.fault`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Parses that value.
    pub fn parse(word: &[u8]) -> Option<Fault> {
        [Fault::Caller, Fault::Server].into_iter().find(|fault| fault.as_str().as_bytes() == word)
    }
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
        self.into()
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
        find_hint(text).map_or(ErrorClass::Tool, Hint::class)
    }

    /// The phrases, in lower case, that show or rule out a caller's mistake wherever they occur, with their classes. The
    /// first one in this list that a text has decides.
    pub fn blame_phrases() -> impl Iterator<Item = (&'static str, ErrorClass)> {
        let is_plain =
            |hint: &Hint| matches!(hint, Hint::ToolHasRun | Hint::UnknownTool | Hint::WrongArguments);
        PHRASES
            .into_iter()
            .filter(move |(_, hint)| is_plain(hint))
            .map(|(phrase, hint)| (phrase, hint.class()))
    }

    /// Classifies a JSON-RPC error by its code and text. Returns `None` for [`ELICITATION_REQUIRED`], which is no failure.
    ///
    /// No other code than [`INVALID_PARAMS`] implies a class: MCP forbids assuming a meaning for -32000 to -32019, and
    /// uses -32601 also for an existing tool that must run as a task.
    pub fn from_code(code: i64, text: &[u8]) -> Option<ErrorClass> {
        Some(match (code, find_hint(text).map(Hint::class)) {
            (ELICITATION_REQUIRED, _) => return None,
            (_, Some(ErrorClass::UnknownTool)) => ErrorClass::UnknownTool,
            (INVALID_PARAMS, Some(ErrorClass::Tool)) => ErrorClass::Tool,
            (INVALID_PARAMS, _) => ErrorClass::InvalidParams,
            (_, Some(ErrorClass::Timeout)) => ErrorClass::Timeout,
            _ => ErrorClass::Protocol,
        })
    }
}

/// JSON-RPC's code for invalid parameters, which MCP also uses for an unknown tool.
pub const INVALID_PARAMS: i64 = -32602;

/// JSON-RPC's code for a method that the server lacks.
pub const METHOD_NOT_FOUND: i64 = -32601;

/// MCP's code for an unknown resource.
pub const RESOURCE_NOT_FOUND: i64 = -32002;

/// The code with which a server of revision 2025-11-25 asks the user to visit a URL. The client then repeats the call.
pub const ELICITATION_REQUIRED: i64 = -32042;

/// The meaning of a phrase. The first one that a text has decides its class.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Hint {
    /// The tool has run, although SDKs give such a failure the code or the words of wrong arguments.
    ToolHasRun,
    UnknownTool,
    /// An unknown tool, if the phrase follows a tool's name. Otherwise the tool has not found a file or a record.
    NotFound,
    WrongArguments,
    /// Wrong arguments, if pydantic's model is that of the call. Otherwise it describes a result or the settings.
    Validation,
    /// A timeout, unless the word is part of a name.
    Timeout,
}

/// The phrases, in lower case and in the order of their meanings.
const PHRASES: [(&str, Hint); 33] = [
    ("output validation error", Hint::ToolHasRun),
    ("output schema", Hint::ToolHasRun),
    ("invalid structured content", Hint::ToolHasRun),
    ("validating tool output", Hint::ToolHasRun),
    ("invalid tools/call result", Hint::ToolHasRun),
    // FastMCP's middleware gives every ValueError of a tool the code of invalid parameters.
    ("invalid params: error calling tool", Hint::ToolHasRun),
    ("unknown tool", Hint::UnknownTool),
    ("no such tool", Hint::UnknownTool),
    ("tool not found", Hint::UnknownTool),
    ("not found: tool", Hint::UnknownTool),
    ("tool not registered", Hint::UnknownTool),
    ("notfounderror: unknown", Hint::UnknownTool),
    (" not found", Hint::NotFound),
    ("input validation error", Hint::WrongArguments),
    ("' parameter validation failed", Hint::WrongArguments),
    ("invalid arguments", Hint::WrongArguments),
    ("invalid params", Hint::WrongArguments),
    ("invalid parameters", Hint::WrongArguments),
    ("missing required parameter", Hint::WrongArguments),
    ("required argument", Hint::WrongArguments),
    ("rejected arguments", Hint::WrongArguments),
    ("failed to deserialize parameters", Hint::WrongArguments),
    ("-32602", Hint::WrongArguments),
    ("validating \"arguments\"", Hint::WrongArguments),
    (r#"validating \"arguments\""#, Hint::WrongArguments),
    ("validating arguments", Hint::WrongArguments),
    ("validation error for ", Hint::Validation),
    ("validation errors for ", Hint::Validation),
    ("timed out", Hint::Timeout),
    ("timeout", Hint::Timeout),
    ("timeouterror", Hint::Timeout),
    ("deadline exceeded", Hint::Timeout),
    ("etimedout", Hint::Timeout),
];

impl Hint {
    fn class(self) -> ErrorClass {
        match self {
            Hint::ToolHasRun => ErrorClass::Tool,
            Hint::UnknownTool | Hint::NotFound => ErrorClass::UnknownTool,
            Hint::WrongArguments | Hint::Validation => ErrorClass::InvalidParams,
            Hint::Timeout => ErrorClass::Timeout,
        }
    }

    /// Whether a phrase has this meaning between the texts `before` and `after`.
    fn applies(self, before: &[u8], after: &[u8]) -> bool {
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let ends_word = !after.first().is_some_and(is_word);
        // Python's SDKs put these words before an exception of the tool's own code.
        let is_raised = || {
            let prefixes = [&b"Error calling tool '"[..], b"Error executing tool "];
            prefixes.iter().any(|words| memchr::memmem::find(before, words).is_some())
        };
        match self {
            Hint::ToolHasRun => true,
            Hint::WrongArguments => !is_raised(),
            Hint::UnknownTool => ends_word && !is_raised(),
            Hint::NotFound => ends_with_tool(before),
            Hint::Validation => {
                let model = after.split(|byte| !is_word(byte)).next().unwrap_or_default();
                after.starts_with(b"call[") || model.ends_with(b"Arguments")
            }
            Hint::Timeout => {
                let is_name = matches!(before.last(), Some(b'/' | b'\'' | b'`' | b'-' | b'_'))
                    || matches!(after, [b'/' | b'=', ..])
                    || matches!(after, [b'.' | b'-', next, ..] if is_word(next));
                !is_name && (ends_word || after.starts_with(b"Exception"))
            }
        }
    }
}

/// Whether a text ends with `tool NAME`, `tool named NAME` or `tool with name NAME`.
fn ends_with_tool(text: &[u8]) -> bool {
    let text = text.to_ascii_lowercase();
    let before_name = &text[..memchr::memrchr(b' ', &text).unwrap_or(0)];
    !text.ends_with(b":")
        && ["tool", "tool named", "tool with name"]
            .iter()
            .any(|words| before_name.ends_with(words.as_bytes()))
}

/// Searches for all phrases at once; most texts contain none.
fn find_hint(text: &[u8]) -> Option<Hint> {
    static SEARCH: LazyLock<AhoCorasick> = LazyLock::new(|| {
        let mut builder = AhoCorasick::builder();
        builder.ascii_case_insensitive(true).kind(Some(AhoCorasickKind::DFA));
        builder.build(PHRASES.map(|(phrase, _)| phrase)).expect("a few short literals make an automaton")
    });
    // The cause is at the start; the rest is arguments and stack traces.
    let head = &text[..text.len().min(400)];
    let hints = SEARCH.find_overlapping_iter(head).filter_map(|found| {
        let (_, hint) = PHRASES[found.pattern().as_usize()];
        hint.applies(&head[..found.start()], &head[found.end()..]).then_some(hint)
    });
    hints.min()
}

/// Whether an error's text refuses a request for its unknown or missing session, or for lack of a handshake.
pub fn is_about_session(text: &[u8]) -> bool {
    static REFUSAL: std::sync::LazyLock<regex::bytes::Regex> = std::sync::LazyLock::new(|| {
        let phrases = [
            r"session[ _-]?id\b.{0,20}(required|missing|not found|invalid)",
            r"\b(no|invalid|unknown|missing|valid|expired|active) (mcp[ -])?session\b",
            r"\bsession( is| has)? (not found|expired|required)",
            r"(^|: )(mcp )?(session|server)( is)? not (yet )?initiali[sz]ed",
            r"(before|during session) initiali[sz]ation",
        ];
        regex::bytes::Regex::new(&format!("(?i-u){}", phrases.join("|"))).expect("the pattern is valid")
    });
    REFUSAL.is_match(text)
}

/// The name that an error says does not exist, as in `no such table: orders` and `column "total" does not exist`.
pub fn missing_name(text: &[u8]) -> Option<&[u8]> {
    static MISSING: std::sync::LazyLock<regex::bytes::Regex> = std::sync::LazyLock::new(|| {
        let phrases = [
            r#"(?:no such|unknown) [a-z]+:? ["'`]?([\w.]+)"#,
            r#"["'`]([\w.]+)["'`] (?:does not exist|doesn't exist|not found)"#,
        ];
        regex::bytes::Regex::new(&format!("(?i-u){}", phrases.join("|"))).expect("the pattern is valid")
    });
    let found = MISSING.captures(&text[..text.len().min(400)])?;
    Some(found.get(1).or(found.get(2))?.as_bytes())
}

const MISSING: &str = "not found|no such file|does not exist";

/// Whether a record has words with which its error may be [about the input](is_about_input). This is quicker than finding its error.
pub fn may_miss_an_item(record: &[u8]) -> bool {
    static SEARCH: LazyLock<regex::bytes::Regex> = LazyLock::new(|| {
        regex::bytes::Regex::new(&format!("(?i-u){MISSING}")).expect("the pattern is valid")
    });
    SEARCH.is_match(record)
}

/// Whether an error is about the caller's input: it quotes an argument or says that something does not exist, and names
/// nothing that only the server's operator can mend.
pub fn is_about_input(text: &[u8], quotes_argument: bool) -> bool {
    const OWN_FAULTS: &str = "server error|internal error|bad gateway|unavailable|connect|econn|unreachable|unauthori|rate limit|\
        too many|certificate|database |command not|module|no such host|session not|method not|spawn ";

    let text = String::from_utf8_lossy(&text[..text.len().min(400)]).to_ascii_lowercase();
    // The words of a path, such as `node_modules`, name no fault.
    let text = Vec::from_iter(text.split(' ').filter(|word| !word.contains(['/', '\\']))).join(" ");

    let has_any = |phrases: &str| phrases.split('|').any(|phrase| text.contains(phrase));
    let has_status = || {
        text.split([' ', '(', ')', ':', ',', '='])
            .any(|word| matches!(word, "401" | "429" | "500" | "502" | "503" | "504"))
    };
    // A table that the caller has not named is missing from the server's own query.
    (quotes_argument || has_any(MISSING) && !has_any("relation ")) && !has_any(OWN_FAULTS) && !has_status()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_protocols_session_makes_an_error_one_about_it() {
        let refusals = [
            "Bad Request: No valid session ID provided",
            "Session not found",
            "Bad Request: Server not initialized",
            "Received request before initialization was complete",
        ];
        let failures = [
            "Failed to initialize database connection",
            "Database not initialized",
            "failed to look up session id in redis",
        ];

        assert!(refusals.iter().all(|text| is_about_session(text.as_bytes())));
        assert!(!failures.iter().any(|text| is_about_session(text.as_bytes())));
    }

    #[test]
    fn the_words_of_a_path_decide_nothing_about_an_error() {
        for (text, is_input) in [
            ("File not found: node_modules/a.js", true),
            (r"File not found: src\connectors\a.js", true),
            ("Cannot find module '/app/a.js': not found", false),
            (r#"relation "orders" does not exist"#, false),
        ] {
            assert_eq!(is_about_input(text.as_bytes(), false), is_input, "{text}");
        }
    }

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
            ("1 validation error for get_groupArguments\ngroup_name", ErrorClass::InvalidParams),
            ("Input validation error: 'b' is a required property", ErrorClass::InvalidParams),
            ("Output validation error: None is not of type 'number'", ErrorClass::Tool),
            ("MCP error -32602: Output validation error: Invalid input: expected number", ErrorClass::Tool),
            ("1 validation error for Settings\napi_key\n  Field required", ErrorClass::Tool),
            ("Missing required environment variable SEARCH_URL", ErrorClass::Tool),
            ("OSError: [Errno 22] Invalid argument", ErrorClass::Tool),
            ("invalid input syntax for type integer", ErrorClass::Tool),
            ("unknown toolchain 'nightly'", ErrorClass::Tool),
            ("httpx.ReadTimeout", ErrorClass::Timeout),
            ("TimeoutError: no answer", ErrorClass::Timeout),
            ("java.net.SocketTimeoutException", ErrorClass::Timeout),
            ("connection timeout.", ErrorClass::Timeout),
            ("cannot open timeout.log", ErrorClass::Tool),
            ("cannot run /usr/bin/timeout", ErrorClass::Tool),
            ("KeyError: 'timeout'", ErrorClass::Tool),
            ("REQUEST_TIMEOUT is not set", ErrorClass::Tool),
            ("MCP error -32602: Tool nope not found", ErrorClass::UnknownTool),
            ("Error calling tool 'fetch': Not Found", ErrorClass::Tool),
            ("Error calling tool 'ask': 400 Unknown tool type 'search'", ErrorClass::Tool),
            ("Error calling tool 'ask': 400 Missing required parameter: 'model'", ErrorClass::Tool),
            ("Error executing tool add: 1 validation error for addArguments", ErrorClass::InvalidParams),
            ("Error executing tool read: File 'a.txt' not found", ErrorClass::Tool),
        ] {
            assert_eq!(ErrorClass::from_text(text.as_bytes()), class, "{text}");
        }
    }

    #[test]
    fn only_the_code_of_invalid_parameters_blames_the_caller() {
        for (code, text, class) in [
            (-32602, "path is required", Some(ErrorClass::InvalidParams)),
            (-32602, "Unknown tool: x", Some(ErrorClass::UnknownTool)),
            (-32602, "Output validation error: no structured content", Some(ErrorClass::Tool)),
            (-32602, "Invalid params: Error calling tool 'broken': no such key", Some(ErrorClass::Tool)),
            (-32601, "Tool export requires task augmentation", Some(ErrorClass::Protocol)),
            (-32601, "Tool 'x' not found", Some(ErrorClass::UnknownTool)),
            (-32001, "Invalid API key", Some(ErrorClass::Protocol)),
            (-32001, "Request timed out", Some(ErrorClass::Timeout)),
            (-32042, "This request requires more information.", None),
        ] {
            assert_eq!(ErrorClass::from_code(code, text.as_bytes()), class, "{code} {text}");
        }
    }
}
