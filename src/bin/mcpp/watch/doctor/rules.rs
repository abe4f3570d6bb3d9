//! Rules of `mcpp doctor`: the signals of each log format, and the advice that applies to any server. The program
//! catalog has the advice for particular ones.
//!
//! Every suggested snippet has been run; tests feed its output to `extract` and check for the promised signals.

use mcpp::pipeline::stages::extract::observation::CallFormat;
use mcpp::pipeline::stages::extract::program_catalog::{Fix, PasteTarget, Signal};

/// The signals that a log format provides.
#[derive(Debug)]
pub struct FormatCoverage {
    /// The log format.
    pub format: CallFormat,
    /// Its name in JSON.
    pub key: &'static str,
    /// Example lines for a call, an error and a duration; empty if the format lacks that signal.
    pub examples: [&'static str; 3],
    /// Describes the errors that the format omits.
    pub caveat: Option<&'static str>,
}

const fn coverage(format: CallFormat, key: &'static str, examples: [&'static str; 3]) -> FormatCoverage {
    FormatCoverage { format, key, examples, caveat: None }
}

/// All log formats.
#[rustfmt::skip]
pub const FORMATS: [FormatCoverage; CallFormat::ALL.len()] = [
    coverage(CallFormat::Rule, "rule", ["a rule of yours"; 3]),
    coverage(CallFormat::CallLine, "call_line", [
        r#"{"logger":"mcpp.wrap","message":"tool call finished","gen_ai.tool.name":"NAME"}"#,
        r#"{"logger":"mcpp.wrap","message":"tool call failed","error.type":"tool"}"#,
        r#"{"logger":"mcpp.wrap","message":"tool call finished","duration_ms":12.3}"#,
    ]),
    coverage(CallFormat::Rpc, "json_rpc", [
        r#"{"method":"tools/call","params":{"name":"NAME"}}"#,
        r#"{"id":1,"result":{"isError":true}}"#,
        r#"{"id":1,"result":{}}"#,
    ]),
    coverage(CallFormat::Timing, "timing", [
        "Tool 'NAME' completed in 12.3ms",
        "Tool 'NAME' failed after 12.3ms: text",
        "Tool 'NAME' completed in 12.3ms",
    ]),
    coverage(CallFormat::Structured, "structured", [
        r#"{"event":"request_start","method":"tools/call"}"#,
        r#"{"event":"request_error","method":"tools/call"}"#,
        r#"{"event":"request_success","method":"tools/call","duration_ms":12.3}"#,
    ]),
    coverage(CallFormat::KeyValue, "key_value", [
        "event=request_start method=tools/call",
        "event=request_error method=tools/call",
        "event=request_success method=tools/call duration_ms=12.3",
    ]),
    coverage(CallFormat::Document, "document", [
        "tool_call: NAME",
        "tool_error: NAME text",
        "tool_duration: NAME 12.3ms",
    ]),
    coverage(CallFormat::Library, "library", ["records of the server's library"; 3]),
    coverage(CallFormat::Record, "record", [
        r#"{"tool":"NAME","duration_ms":12.3}"#,
        r#"{"tool":"NAME","isError":true}"#,
        r#"{"tool":"NAME","duration_ms":12.3}"#,
    ]),
    coverage(CallFormat::Gateway, "gateway", [
        "Calling tool NAME with arguments: {}",
        "",
        "Calling tool NAME took: 1.2s",
    ]),
    coverage(CallFormat::Handler, "handler", ["Handler called: call_tool NAME with {}", "", ""]),
    coverage(CallFormat::Request, "request", [
        "Request tools/call completed in 12.3ms",
        "Request tools/call failed after 12.3ms: text",
        "Request tools/call completed in 12.3ms",
    ]),
    FormatCoverage {
        format: CallFormat::Response,
        key: "response",
        examples: [r#"{"id":1,"result":{"content":[]}}"#, r#"{"id":1,"result":{"content":[],"isError":true}}"#, ""],
        caveat: Some("calls that end in a JSON-RPC error are missing"),
    },
    coverage(CallFormat::Middleware, "middleware", ["", "Error in tools/call: TYPE: text", ""]),
    FormatCoverage {
        format: CallFormat::Error,
        key: "error",
        examples: ["", "Error calling tool 'NAME'", ""],
        caveat: Some("wrong arguments and unknown tools may be missing"),
    },
    coverage(CallFormat::Bare, "bare", ["Processing request of type CallToolRequest", "", ""]),
];

/// Returns the JSON value of a paste target, and its phrase in text output.
pub fn target_names(target: PasteTarget) -> (&'static str, &'static str) {
    match target {
        PasteTarget::Environment => ("environment", "in its environment"),
        PasteTarget::Arguments => ("arguments", "in its arguments"),
        PasteTarget::Code => ("code", "in its code"),
        PasteTarget::Output => ("output", "in its output"),
        PasteTarget::Run => ("run", "with `docker run`"),
        PasteTarget::Compose => ("compose", "in its compose file"),
        PasteTarget::Dockerfile => ("dockerfile", "in its Dockerfile"),
        PasteTarget::Client => ("client", "in the client's configuration"),
        PasteTarget::Shell => ("shell", "in a shell"),
    }
}

/// Creates a fix that enables all signals.
pub(super) fn complete_fix(id: &str, target: PasteTarget, description: &str, snippet: &str) -> Fix {
    let (id, description, snippet) = (id.to_owned(), description.to_owned(), snippet.to_owned());
    Fix { id, target, description, snippet, enables: Signal::ALL.to_vec() }
}

/// The generic fix for any server.
pub fn line_fix() -> Fix {
    let description = "print a line like this to stderr for each call; if the server logs calls in its own format, \
                       describe it in a file for --rules";
    complete_fix(
        "line",
        PasteTarget::Output,
        description,
        r#"{"tool":"NAME","duration_ms":12.3,"isError":false}"#,
    )
}

/// For Python servers without a terminal.
pub(super) fn unbuffered_fix() -> Fix {
    let description = "disable print() buffering: buffered lines are lost if the server is killed";
    let fix = complete_fix("python_unbuffered", PasteTarget::Environment, description, "PYTHONUNBUFFERED=1");
    Fix { enables: Vec::new(), ..fix }
}

/// For Rich's output.
pub(super) fn columns_fix() -> Fix {
    let description =
        "avoid wrapping at 80 columns: mcpp joins wrapped lines, but `docker logs` and grep do not";
    Fix {
        enables: Vec::new(),
        ..complete_fix("columns", PasteTarget::Environment, description, "COLUMNS=200")
    }
}

/// For log drivers that store nothing on the container host.
pub(super) fn driver_fix() -> Fix {
    let description = "recreate the container with a log driver that supports reading";
    let options = "--log-driver json-file --log-opt max-size=10m --log-opt max-file=3";
    complete_fix("log_driver", PasteTarget::Run, description, options)
}

/// Log drivers that support reading through the container engine.
pub(super) const READABLE_DRIVERS: [&str; 4] = ["json-file", "local", "journald", "k8s-file"];

/// Reasons for missing signals of an unrecognised server.
pub(super) const UNKNOWN_SERVER_REASONS: [&str; 3] = [
    "none of its lines reports a call; requests such as `POST /mcp` are not necessarily calls",
    "none of its lines reports a call's outcome",
    "none of its lines reports a call's duration",
];

/// The reason for missing signals behind `mcpp wrap` or `mcpp proxy`.
pub(super) const RELAY_REASON: &str = "mcpp watches its traffic, and logged no call here in this period";

/// Reasons for missing signals of a server that uses the stdio transport.
pub(super) const STDIO_REASONS: [&str; 3] = [
    "it uses the stdio transport: requests, which name the tools, are not logged",
    "it uses the stdio transport: responses do not name the tool",
    "it uses the stdio transport: request times are not logged",
];
