//! Rules of `mcpp doctor`: the signals of each log format, the markers of each kind of server, and fixes that add
//! signals.
//!
//! * Every suggested snippet has been run; tests feed its output to `extract` and check for the promised signals.
//! * A server is detected from its log, else from its image's environment variables. The first match wins.

use crate::stages::extract::observation::CallFormat;

/// The signals that a log format provides.
#[derive(Debug)]
pub(super) struct FormatCoverage {
    /// The log format.
    pub(super) format: CallFormat,
    /// Its name in JSON.
    pub(super) key: &'static str,
    /// Example lines for a call, an error and a duration; empty if the format lacks that signal.
    pub(super) examples: [&'static str; 3],
    /// Describes the errors that the format omits.
    pub(super) caveat: Option<&'static str>,
}

const fn coverage(format: CallFormat, key: &'static str, examples: [&'static str; 3]) -> FormatCoverage {
    FormatCoverage { format, key, examples, caveat: None }
}

/// All log formats.
#[rustfmt::skip]
pub(super) const FORMATS: [FormatCoverage; CallFormat::ALL.len()] = [
    coverage(CallFormat::Rule, "rule", ["a pipeline rule"; 3]),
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

/// A change that improves a server's logging.
#[derive(Debug)]
pub(super) struct SuggestedFix {
    /// Its name in JSON.
    pub(super) id: &'static str,
    /// Instructions for the user.
    pub(super) description: &'static str,
    /// Where to paste the snippet.
    pub(super) target: PasteTarget,
    /// The snippet to paste.
    pub(super) snippet: &'static str,
    /// The signals that the fix enables. Calls include their tool names.
    pub(super) enables: [bool; 3],
}

/// The destination of a snippet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PasteTarget {
    /// The container's environment variables.
    Environment,
    /// The server's code.
    Code,
    /// The server's log output.
    Output,
    /// The command that creates the container.
    Run,
    /// The compose file that defines the container.
    Compose,
    /// The Dockerfile of the container's image.
    Dockerfile,
    /// The configuration of the client that starts the server.
    Client,
    /// A shell.
    Shell,
}

impl PasteTarget {
    /// Returns the JSON value.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            PasteTarget::Environment => "environment",
            PasteTarget::Code => "code",
            PasteTarget::Output => "output",
            PasteTarget::Run => "run",
            PasteTarget::Compose => "compose",
            PasteTarget::Dockerfile => "dockerfile",
            PasteTarget::Client => "client",
            PasteTarget::Shell => "shell",
        }
    }

    /// Returns the phrase used in text output.
    pub(super) fn as_phrase(self) -> &'static str {
        match self {
            PasteTarget::Environment => "in its environment",
            PasteTarget::Code => "in its code",
            PasteTarget::Output => "in its output",
            PasteTarget::Run => "with `docker run`",
            PasteTarget::Compose => "in its compose file",
            PasteTarget::Dockerfile => "in its Dockerfile",
            PasteTarget::Client => "in the client's configuration",
            PasteTarget::Shell => "in a shell",
        }
    }
}

const DETAILED_TIMING: SuggestedFix = SuggestedFix {
    id: "fastmcp_detailed_timing",
    description: "add this middleware (FastMCP 2, 3 and 4) before the server starts (without code changes, \
           FASTMCP_LOG_LEVEL=DEBUG shows calls, but no durations)",
    target: PasteTarget::Code,
    snippet: "\
from fastmcp.server.middleware.timing import DetailedTimingMiddleware
mcp.add_middleware(DetailedTimingMiddleware())",
    enables: [true; 3],
};

const PYTHON_LINE: SuggestedFix = SuggestedFix {
    id: "python_line",
    description: "log one line per call: add @logged below each @mcp.tool() (servers built with the package \
           fastmcp can use DetailedTimingMiddleware instead)",
    target: PasteTarget::Code,
    snippet: r#"import functools, inspect, json, sys, time

def logged(tool):
    @functools.wraps(tool)
    async def call(*args, **kwargs):
        start, failed = time.perf_counter(), True
        try:
            result = tool(*args, **kwargs)
            result = await result if inspect.isawaitable(result) else result
            failed = False
            return result
        finally:
            line = {"tool": tool.__name__, "duration_ms": (time.perf_counter() - start) * 1000, "isError": failed}
            print(json.dumps(line), file=sys.stderr, flush=True)
    return call"#,
    enables: [true; 3],
};

const NODE_LINE: SuggestedFix = SuggestedFix {
    id: "node_line",
    description: "log one line per call: register each handler as logged(NAME, HANDLER)",
    target: PasteTarget::Code,
    snippet: "\
const logged = (tool, handler) => async (...args) => {
  const start = performance.now();
  let isError = true;
  try {
    const result = await handler(...args);
    isError = Boolean(result.isError);
    return result;
  } finally {
    console.error(JSON.stringify({ tool, duration_ms: performance.now() - start, isError }));
  }
};",
    enables: [true; 3],
};

const GO_MIDDLEWARE: SuggestedFix = SuggestedFix {
    id: "go_middleware",
    description: "add this middleware for the official SDK (mcp-go has an option instead: \
           server.NewMCPServer(NAME, VERSION, server.WithLogger(slog.Default())))",
    target: PasteTarget::Code,
    snippet: r#"server.AddReceivingMiddleware(func(next mcp.MethodHandler) mcp.MethodHandler {
	return func(ctx context.Context, method string, req mcp.Request) (mcp.Result, error) {
		start := time.Now()
		result, err := next(ctx, method, req)
		if call, ok := req.GetParams().(*mcp.CallToolParamsRaw); ok {
			answer, _ := result.(*mcp.CallToolResult)
			failed := err != nil || answer != nil && answer.IsError
			slog.Info("tool call", "tool", call.Name, "duration_s", time.Since(start).Seconds(), "isError", failed)
		}
		return result, err
	}
})"#,
    enables: [true; 3],
};

const RUST_DEBUG: SuggestedFix = SuggestedFix {
    id: "rmcp_debug",
    description: "enable rmcp request logging, if the server's tracing subscriber reads RUST_LOG; \
           the log then contains arguments and results",
    target: PasteTarget::Environment,
    snippet: "RUST_LOG=info,rmcp=trace",
    enables: [true, true, false],
};

const JAVA_DEBUG: SuggestedFix = SuggestedFix {
    id: "java_debug",
    description: "enable SDK request logging; without Spring Boot, set the level of the logger io.modelcontextprotocol",
    target: PasteTarget::Environment,
    snippet: "LOGGING_LEVEL_IO_MODELCONTEXTPROTOCOL=DEBUG",
    enables: [true, false, false],
};

/// The generic fix for any server.
pub(super) const LINE: SuggestedFix = SuggestedFix {
    id: "line",
    description: "print a line like this to stderr for each call; if the server logs calls in its own format, \
           add an `extract` rule for it",
    target: PasteTarget::Output,
    snippet: r#"{"tool":"NAME","duration_ms":12.3,"isError":false}"#,
    enables: [true; 3],
};

/// For Python servers without a terminal.
pub(super) const UNBUFFERED: SuggestedFix = SuggestedFix {
    id: "python_unbuffered",
    description: "disable print() buffering: buffered lines are lost if the server is killed",
    target: PasteTarget::Environment,
    snippet: "PYTHONUNBUFFERED=1",
    enables: [false; 3],
};

/// For Rich's output.
pub(super) const COLUMNS: SuggestedFix = SuggestedFix {
    id: "columns",
    description: "avoid wrapping at 80 columns: mcpp joins wrapped lines, but `docker logs` and grep do not",
    target: PasteTarget::Environment,
    snippet: "COLUMNS=200",
    enables: [false; 3],
};

/// For log drivers that store nothing on the container host.
pub(super) const DRIVER: SuggestedFix = SuggestedFix {
    id: "log_driver",
    description: "recreate the container with a log driver that supports reading",
    target: PasteTarget::Run,
    snippet: "--log-driver json-file --log-opt max-size=10m --log-opt max-file=3",
    enables: [true; 3],
};

/// Log drivers that support reading through the container engine.
pub(super) const READABLE_DRIVERS: [&str; 4] = ["json-file", "local", "journald", "k8s-file"];

/// A kind of server.
#[derive(Debug)]
pub(super) struct ServerKind {
    /// Display name, also used in JSON.
    pub(super) name: &'static str,
    /// Strings that only this kind of server logs.
    pub(super) markers: &'static [&'static str],
    /// Environment variables set by its usual images.
    pub(super) variables: &'static [&'static str],
    /// Reasons why its log lacks calls, errors and durations.
    pub(super) reasons: [&'static str; 3],
    /// Available fixes, easiest first.
    pub(super) fixes: &'static [&'static SuggestedFix],
}

impl ServerKind {
    /// Whether the server is written in Python.
    pub(super) fn is_python(&self) -> bool {
        self.variables == PYTHON
    }
}

const PYTHON: &[&str] = &["PYTHON_VERSION"];

/// All known kinds of server.
pub(super) const SERVERS: &[ServerKind] = &[
    ServerKind {
        name: "FastMCP",
        markers: &[
            "https://gofastmcp.com",
            "fastmcp.server",
            "site-packages/fastmcp/",
            "Starting MCP server '",
            "Error calling tool '",
        ],
        variables: PYTHON,
        reasons: [
            "FastMCP logs successful calls only at DEBUG",
            "FastMCP logs some failures by default, but none were found",
            "FastMCP measures calls only with a middleware",
        ],
        fixes: &[&DETAILED_TIMING],
    },
    ServerKind {
        name: "Python",
        markers: &[
            "mcp.server.",
            "Processing request of type ",
            "Uvicorn running on",
            "- \"POST /mcp HTTP/1.1\" ",
            "Traceback (most recent call",
        ],
        variables: PYTHON,
        reasons: [
            "Python's MCP libraries do not log successful calls at the default level",
            "Python's MCP libraries log only some failures, and none were found",
            "Python's MCP libraries do not measure calls",
        ],
        fixes: &[&PYTHON_LINE],
    },
    ServerKind {
        name: "Node",
        markers: &["[FastMCP ", "[mcp-proxy]", "\nNode.js v", "node:internal/", "/node_modules/"],
        variables: &["NODE_VERSION"],
        reasons: [
            "Node's MCP libraries do not log calls",
            "Node's MCP libraries do not log calls, even failed ones",
            "Node's MCP libraries do not measure calls",
        ],
        fixes: &[&NODE_LINE],
    },
    ServerKind {
        name: "Rust",
        markers: &["rmcp::", "RUST_BACKTRACE"],
        variables: &["RUST_LOG", "RUST_VERSION"],
        reasons: [
            "rmcp logs requests at debug, and their tool names at trace",
            "rmcp logs error results at trace only",
            "rmcp does not measure calls",
        ],
        fixes: &[&RUST_DEBUG, &LINE],
    },
    ServerKind {
        name: "Java",
        markers: &[
            "io.modelcontextprotocol",
            "org.springframework",
            ":: Spring Boot ::",
            "org.apache.c",
            "\n\tat ",
        ],
        variables: &["JAVA_VERSION", "JAVA_HOME"],
        reasons: [
            "the Java SDK logs requests at DEBUG only",
            "the Java SDK logs no responses, and therefore no failures",
            "the Java SDK does not measure calls",
        ],
        fixes: &[&JAVA_DEBUG, &LINE],
    },
    ServerKind {
        name: "Go",
        markers: &["msg=mcp.request", "mark3labs/mcp-go", "modelcontextprotocol/go-sdk", "\ngoroutine "],
        variables: &["GOLANG_VERSION"],
        reasons: [
            "Go's MCP libraries do not log calls by default",
            "Go's MCP libraries do not log failures by default",
            "Go's MCP libraries do not measure calls by default",
        ],
        fixes: &[&GO_MIDDLEWARE],
    },
];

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
