//! An MCP client over HTTP or stdio that lists a server's tools. Only `mcpp benchmark` also calls them.
//!
//! * A listing is limited in time, total response size and pages. A call is limited in response size.
//! * The requests are identical in all protocol versions with a handshake, so the server may choose any of them.
//! * If a server refuses the handshake, the client uses the stateless protocol version.
//! * If a URL refuses streamable HTTP, the client tries the old SSE transport there.
//! * If a server refuses the `Host` header, the client retries with `localhost`.
//! * A listing always closes its MCP session, even after an error.
//! * A [`ProbeMode::Sessionless`] listing never uses or closes a session that the server names. Every message passes
//!   `McpSession::post`, which refuses a handshake and a stream in that mode.

mod answer_stream;
mod call_headers;
mod old_sse;
mod stdio;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{ACCEPT, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Client, Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use crate::base::config::http_defaults;
use crate::base::event::error_class::{METHOD_NOT_FOUND, is_about_session};
use crate::base::event::tool_calls::STATELESS_REVISION;
use crate::base::lexer::error_words;
use crate::base::lexer::json_repair::parse_leniently;
use crate::base::masking::mask_text;
use crate::base::net::tls::{NO_SETTINGS, ServerVerifier, describe_io_error};
use crate::base::sorting::{IntoMap as _, SharedSort as _};

use super::answer_check::{Delivery, Expectation, OutputSchema, Verdict, Violation};
use crate::base::net::lenient;
use crate::base::net::tunnel::Tunnel;
use old_sse::EventStream;
use stdio::ServerProcess;

/// The newest protocol version that begins with a handshake.
const PROTOCOL: &str = "2025-11-25";

/// Size limit for all responses combined. A thousand tools with long descriptions use half of it.
const LARGEST: usize = 4 << 20;

/// Maximum number of `tools/list` pages.
const PAGES: usize = 100;

/// Short, because servers are nearby and there may be other addresses to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for closing an MCP session, and for the end of an event stream after its response.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Header with the server-assigned session id.
const SESSION: HeaderName = HeaderName::from_static("mcp-session-id");

/// Header with the negotiated protocol version.
const VERSION: HeaderName = HeaderName::from_static("mcp-protocol-version");

/// Header that repeats the method of a stateless request.
const METHOD: HeaderName = HeaderName::from_static("mcp-method");

/// The session id of a sessionless listing. No server knows it, whereas for a request without any id, Python's SDK and
/// many handwritten servers create a session.
const UNKNOWN_SESSION: HeaderValue = HeaderValue::from_static("mcpp-probe");

/// The request ids of a sessionless listing follow this one, so that a transport which it shares with a client tells them apart.
const SESSIONLESS_IDS: u64 = 2_000_000_000;

/// Starts the reason of an [`McpError::Unreachable`] whose connection was accepted.
const BROKEN_CONNECTION: &str = "the connection broke: ";

/// JSON-RPC error code.
const INTERNAL_ERROR: i64 = -32603;

/// How a listing treats the server's sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbeMode {
    /// Open a session, like a client. A server that has only one session takes it from its client.
    #[default]
    Handshake,
    /// Open no session and no stream. Only a stateless server then lists its tools.
    Sessionless,
}

/// A server's tools and identity.
#[derive(Debug)]
pub struct ToolListing {
    /// Tools, in the server's order.
    pub tools: Vec<ToolInfo>,
    /// The tools that a client must leave out, each with the reason. `tools` has none of them.
    pub unusable: Vec<(String, String)>,
    /// The method of the first answer that an official client rejects, and the reason.
    pub violation: Option<(&'static str, Violation)>,
    /// Server name and version, if reported.
    pub server: ServerInfo,
    /// The protocol version the server chose.
    pub protocol: String,
    /// Time from the first connection to the last page.
    pub took: Duration,
    /// Where further sessions reach the server.
    pub endpoint: McpEndpoint,
}

impl ToolListing {
    /// The violation as a sentence about the server.
    pub fn rejection(&self) -> Option<Violation> {
        let (method, violation) = self.violation.as_ref()?;
        let clients =
            if violation.is_tolerated { "an official client rejects" } else { "the official clients reject" };
        let answer =
            if *method == "tools/list" { "tool list".to_owned() } else { format!("answer to `{method}`") };
        Some(Violation { text: format!("{clients} its {answer}: {}", violation.text), ..*violation })
    }

    /// The endpoint for sessions that call the listed tools.
    pub fn to_calling_endpoint(&self) -> McpEndpoint {
        let to_schemas = |info: &ToolInfo| {
            let mut tool = info.to_value();
            (
                info.name.clone(),
                ToolSchemas {
                    output: OutputSchema::new(OutputSchema::text_of(&tool)),
                    input: tool["inputSchema"].take(),
                },
            )
        };
        McpEndpoint {
            schemas: Arc::new(self.tools.iter().map(to_schemas).into_map()),
            ..self.endpoint.clone()
        }
    }
}

#[derive(Debug)]
struct ToolSchemas {
    input: Value,
    output: OutputSchema,
}

/// A server's address, with the `Host` header and the kind of protocol that it accepts.
#[derive(Clone, Debug)]
pub struct McpEndpoint {
    route: Route,
    host: Option<HeaderValue>,
    /// Whether requests use [`STATELESS_REVISION`].
    is_stateless: bool,
    mode: ProbeMode,
    /// Stays open for as long as the route needs it.
    tunnel: Option<Arc<Tunnel>>,
    /// By the name of the tool.
    schemas: Arc<BTreeMap<String, ToolSchemas>>,
}

#[derive(Clone, Debug)]
enum Route {
    Http(Client, Url),
    /// The URL of the event stream.
    OldSse(Client, Url),
    /// Each session starts this command.
    Stdio(Arc<[OsString]>),
}

impl McpEndpoint {
    fn new(route: Route) -> McpEndpoint {
        McpEndpoint {
            route,
            host: None,
            is_stateless: false,
            mode: ProbeMode::Handshake,
            tunnel: None,
            schemas: Arc::default(),
        }
    }

    /// Lists the tools in a session of its own, over the transport that the server has.
    async fn list(&self, deadline: Instant) -> Result<ToolListing, McpError> {
        let mut session = McpSession::new(self);
        let listed = timeout_at(deadline, session.list()).await.unwrap_or(Err(McpError::Timeout));
        session.close().await;

        let (Route::Http(client, url), Err(refusal @ McpError::Status { status, .. })) =
            (&self.route, &listed)
        else {
            return listed;
        };
        if !refusal.is_refused_request() {
            return listed;
        }

        let route = Route::OldSse(client.clone(), url.clone());
        let mut session = McpSession::new(&McpEndpoint { route, ..self.clone() });
        if self.mode == ProbeMode::Sessionless {
            let search = old_sse::has_stream_route(client, url, &session.headers, *status);
            let has_stream = timeout_at(deadline, search).await.unwrap_or(false);
            return if has_stream { Err(McpError::UnopenedStream) } else { listed };
        }

        match timeout_at(deadline, session.list()).await.unwrap_or(Err(McpError::Timeout)) {
            Ok(listing) => Ok(listing),
            Err(error) if session.stream.is_some() => Err(error),
            Err(error) if refusal.is_wrong_path() && error.shows_a_route() => Err(error),
            Err(_) => listed,
        }
    }

    /// An endpoint to which no session is opened.
    pub fn sessionless(client: &Client, url: Url) -> McpEndpoint {
        McpEndpoint { mode: ProbeMode::Sessionless, ..McpEndpoint::new(Route::Http(client.clone(), url)) }
    }

    /// The status and the challenge with which the server answers a ping.
    pub async fn ping(&self) -> Option<(StatusCode, String)> {
        let ping = json!({ "jsonrpc": "2.0", "id": SESSIONLESS_IDS, "method": "ping" });
        let response = McpSession::new(self).post(&ping).await.ok()??;
        let challenge = response.headers().get(WWW_AUTHENTICATE).and_then(|value| value.to_str().ok());
        Some((response.status(), challenge.unwrap_or_default().to_owned()))
    }

    /// The same endpoint for a client that calls the server `host`.
    pub fn with_host(&self, host: &str) -> McpEndpoint {
        McpEndpoint { host: HeaderValue::try_from(host).ok(), ..self.clone() }
    }
}

/// A server's name and version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ServerInfo {
    /// Its name.
    #[serde(deserialize_with = "lenient::text")]
    pub name: Option<String>,
    /// Its version.
    #[serde(deserialize_with = "lenient::text")]
    pub version: Option<String>,
}

/// A tool.
#[derive(Debug)]
pub struct ToolInfo {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// All other non-null members, verbatim, such as `inputSchema`.
    pub extra: BTreeMap<String, Box<RawValue>>,
}

impl ToolInfo {
    /// Returns `None` for a tool without a name.
    fn from_members(mut members: BTreeMap<String, Box<RawValue>>) -> Option<ToolInfo> {
        let mut text = |key: &str| {
            let text = parse_leniently(members.get(key)?.get().as_bytes())?.as_str()?.to_owned();
            members.remove(key).and(Some(text))
        };
        let (name, description) = (text("name")?, text("description"));
        members.retain(|_, value| value.get() != "null");
        Some(ToolInfo { name, description, extra: members })
    }

    /// The tool as the server has described it.
    pub fn to_value(&self) -> Value {
        let extra = self.extra.iter().map(|(key, value)| {
            (key.as_str(), parse_leniently(value.get().as_bytes()).unwrap_or(json!(value.get())))
        });
        let description = self.description.iter().map(|text| ("description", json!(text)));
        extra.chain(description).chain([("name", json!(self.name))]).collect()
    }

    /// Whether the tool declares that it changes nothing.
    pub fn is_read_only(&self) -> bool {
        let hints = self.extra.get("annotations").and_then(|hints| serde_json::from_str(hints.get()).ok());
        hints.is_some_and(|hints: Value| hints["readOnlyHint"] == true)
    }

    /// Argument names in the server's order, and whether each is required.
    pub fn arguments(&self) -> Vec<(String, bool)> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Schema {
            #[serde(deserialize_with = "lenient::pairs")]
            properties: Vec<(String, IgnoredAny)>,
            #[serde(deserialize_with = "lenient::texts")]
            required: Vec<String>,
        }
        let schema = self.extra.get("inputSchema").and_then(|schema| serde_json::from_str(schema.get()).ok());
        let Schema { properties, required } = schema.unwrap_or_default();
        let with_required = |(name, _): (String, IgnoredAny)| {
            let is_required = required.contains(&name);
            (name, is_required)
        };
        properties.into_iter().map(with_required).collect()
    }
}

/// A failed request. The message is worded to follow the server's address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum McpError {
    /// The connection failed or broke; another address may work.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// A stdio server cannot be started, or has ended.
    #[error("{0}")]
    Process(String),
    /// The deadline passed.
    #[error("timed out")]
    Timeout,
    /// The responses exceed the size limit.
    #[error("returned more than {} MiB", LARGEST >> 20)]
    TooLarge,
    /// The list exceeds the page limit.
    #[error("returned more than {PAGES} pages of tools")]
    TooManyPages,
    /// A non-2xx status. Redirects are not followed.
    #[error("returned {status}{}", behind(said))]
    Status {
        /// The status.
        status: StatusCode,
        /// The masked words of the error message or body.
        said: String,
    },
    /// A JSON-RPC error.
    #[error("returned an error: {}", mask_text(message))]
    Rpc {
        /// JSON-RPC's code.
        code: i64,
        /// The server's message.
        message: String,
    },
    /// The server lives, but lists its tools only in a session.
    #[error("requires a session")]
    NeedsSession,
    /// The server has the route of the old SSE transport, but only its stream would show whether that works.
    #[error("requires an event stream")]
    UnopenedStream,
    /// An event stream ended before its response.
    #[error("returned an invalid MCP response: the event stream ended without a response")]
    CutStream,
    /// Not an MCP server, or a broken one.
    #[error("returned an invalid MCP response: {}", mask_text(.0))]
    InvalidResponse(String),
}

fn behind(detail: &str) -> String {
    if detail.is_empty() { String::new() } else { format!(": {detail}") }
}

impl McpError {
    /// Whether the server refuses the method or the protocol version.
    fn is_refused_request(&self) -> bool {
        match self {
            McpError::Rpc { .. } => true,
            McpError::Status { status, .. } => {
                matches!(status.as_u16(), 400 | 404 | 405 | 422 | 426 | 501) && !self.is_refused_host()
            }
            _ => false,
        }
    }

    /// Whether the server refuses a request for its session, or for lack of a handshake.
    fn is_about_session(&self) -> bool {
        match self {
            _ if self.is_rate_limit() => false,
            McpError::Status { status, said } if status.is_client_error() => {
                ["session", "initializ"].iter().any(|word| said.to_ascii_lowercase().contains(word))
            }
            McpError::Status { said: text, .. } | McpError::Rpc { message: text, .. } => {
                // A server that has failed to start is "not initialized" too.
                is_about_session(text.as_bytes())
                    && (!self.is_server_error() || text.to_ascii_lowercase().contains("session"))
            }
            _ => false,
        }
    }

    /// Whether the answer blames the server. 501 only shows that the port serves something else.
    pub(crate) fn is_server_error(&self) -> bool {
        match self {
            McpError::Status { status, .. } => {
                status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
            }
            McpError::Rpc { code, .. } => *code == INTERNAL_ERROR,
            other => *other == McpError::CutStream,
        }
    }

    pub(crate) fn is_rate_limit(&self) -> bool {
        matches!(self, McpError::Status { status: StatusCode::TOO_MANY_REQUESTS, .. })
    }

    /// Whether the answer exceeds a limit that only this client has.
    pub(crate) fn is_probe_limit(&self) -> bool {
        matches!(self, McpError::TooLarge | McpError::TooManyPages)
    }

    /// Whether the server refuses the `Host` header, as the SDKs do for a server that expects local clients.
    pub fn is_refused_host(&self) -> bool {
        let McpError::Status { status, said } = self else { return false };
        *status == StatusCode::MISDIRECTED_REQUEST
            || matches!(status.as_u16(), 400 | 403) && said.to_ascii_lowercase().contains("host")
    }

    /// Whether the server lacks the method. Stateless servers also respond with 404.
    fn is_unknown_method(&self, is_stateless: bool) -> bool {
        matches!(self, McpError::Rpc { code: METHOD_NOT_FOUND, .. })
            || is_stateless && matches!(self, McpError::Status { status: StatusCode::NOT_FOUND, .. })
    }

    /// Whether a request has met a handler that fails, hangs or refuses this client.
    fn shows_a_route(&self) -> bool {
        match self {
            McpError::Status { status, .. } => {
                self.is_server_error() || self.is_refused_host() || matches!(status.as_u16(), 401 | 403 | 409)
            }
            other => *other == McpError::Timeout,
        }
    }

    /// Whether the address has accepted the connection, and then closed it without an answer.
    pub(crate) fn is_broken_connection(&self) -> bool {
        matches!(self, McpError::Unreachable(why) if why.starts_with(BROKEN_CONNECTION))
    }

    /// Whether the connection failed without an answer from the address, so that there may be no route to it.
    pub(crate) fn may_lack_route(&self) -> bool {
        let refusal = describe_io_error(&io::ErrorKind::ConnectionRefused.into(), NO_SETTINGS);
        matches!(self, McpError::Unreachable(why) if *why != refusal) && !self.is_broken_connection()
    }

    /// Whether another path of the same server may be the right one.
    pub fn is_wrong_path(&self) -> bool {
        let McpError::Status { status, .. } = self else { return false };
        status.is_redirection() || matches!(*status, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED)
    }
}

/// An HTTP client for any number of servers. It ignores proxy environment variables.
pub fn client() -> Result<Client, McpError> {
    build_client(nearby())
}

fn nearby() -> reqwest::ClientBuilder {
    http_defaults::client().no_proxy().connect_timeout(CONNECT_TIMEOUT)
}

fn build_client(builder: reqwest::ClientBuilder) -> Result<Client, McpError> {
    let mut verifier = ServerVerifier::default();
    verifier.trust_system();
    let tls = verifier.into_config().with_no_client_auth();
    let built = builder
        .http1_only()
        // Servers close idle connections within seconds, and a connection serves only one MCP session.
        .pool_idle_timeout(Duration::from_secs(1))
        .tls_backend_preconfigured(tls)
        .build();
    built.map_err(connection_error)
}

/// Lists a server's tools, timing out at `deadline`. `container_port` is the server's own port, if the URL has a
/// published one.
pub async fn list_tools(
    client: &Client,
    url: &Url,
    container_port: Option<u16>,
    mode: ProbeMode,
    deadline: Instant,
) -> Result<ToolListing, McpError> {
    // Allowlists contain `localhost` with any port, with one port, or without a port.
    let ports = url.port_or_known_default().into_iter().chain(container_port);
    let hosts = ports.map(|port| format!("localhost:{port}")).chain(["localhost".to_owned()]);
    let mut hosts = hosts.flat_map(HeaderValue::try_from).collect::<Vec<_>>().into_iter();
    let mut endpoint = McpEndpoint { mode, ..McpEndpoint::new(Route::Http(client.clone(), url.clone())) };
    loop {
        let listed = endpoint.list(deadline).await;
        match hosts.next() {
            Some(host) if listed.as_ref().is_err_and(McpError::is_refused_host) => endpoint.host = Some(host),
            _ => return listed,
        }
    }
}

/// Lists the tools of a server that may be remote, with these headers and the proxy of the environment.
pub async fn list_tools_at(
    url: &Url,
    headers: HeaderMap,
    deadline: Instant,
) -> Result<ToolListing, McpError> {
    let is_local =
        url.host_str().is_some_and(|host| matches!(host, "localhost" | "[::1]") || host.starts_with("127."));
    let builder = if is_local { nearby() } else { http_defaults::client() };
    McpEndpoint::new(Route::Http(build_client(builder.default_headers(headers))?, url.clone()))
        .list(deadline)
        .await
}

/// Starts a stdio server, and lists its tools.
pub async fn list_tools_of_command(command: &[OsString], deadline: Instant) -> Result<ToolListing, McpError> {
    McpEndpoint::new(Route::Stdio(command.into())).list(deadline).await
}

/// Like [`list_tools`], with all connections through a tunnel.
pub(crate) async fn list_tools_through(
    tunnel: &Arc<Tunnel>,
    url: &Url,
    mode: ProbeMode,
    deadline: Instant,
) -> Result<ToolListing, McpError> {
    let client = build_client(nearby().unix_socket(tunnel.socket()))?;
    let mut listing = list_tools(&client, url, None, mode, deadline).await?;
    listing.endpoint.tunnel = Some(tunnel.clone());
    Ok(listing)
}

/// A sequence of requests to one server. Its methods have no timeout, and may be cancelled.
pub struct McpSession {
    endpoint: McpEndpoint,
    /// Sent with every request: the session id and the protocol version.
    headers: HeaderMap,
    /// Remaining response size budget.
    remaining_bytes: usize,
    last_request_id: u64,
    /// See [`ToolListing::violation`].
    violation: Option<(&'static str, Violation)>,
    /// A stdio server, from the first request on.
    process: Option<ServerProcess>,
    /// The stream of the old SSE transport, likewise.
    stream: Option<EventStream>,
}

/// The response members of a JSON-RPC message.
#[derive(Deserialize)]
struct RpcResponse {
    result: Option<Box<RawValue>>,
    error: Option<RpcError>,
    #[serde(skip)]
    text: Vec<u8>,
    #[serde(skip)]
    delivery: Delivery,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RpcError {
    #[serde(deserialize_with = "lenient::number")]
    code: Option<i64>,
    #[serde(deserialize_with = "lenient::text")]
    message: Option<String>,
}

impl RpcResponse {
    fn parse(text: Vec<u8>, delivery: Delivery) -> Result<RpcResponse, McpError> {
        let members = serde_json::from_slice(&text).map_err(invalid_response)?;
        Ok(RpcResponse { text, delivery, ..members })
    }

    fn is_response(&self) -> bool {
        self.result.is_some() || self.error.is_some()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InitializeResult {
    protocol_version: String,
    #[serde(default, deserialize_with = "lenient::value")]
    server_info: ServerInfo,
}

/// The result of `server/discover`. Servers identify themselves in either member.
#[derive(Default, Deserialize)]
#[serde(default)]
struct DiscoverResult {
    #[serde(rename = "serverInfo", deserialize_with = "lenient::value")]
    server: Option<ServerInfo>,
    #[serde(rename = "_meta", deserialize_with = "lenient::value")]
    meta: ResultMeta,
    #[serde(rename = "supportedVersions", deserialize_with = "lenient::texts")]
    versions: Vec<String>,
}

#[derive(Default, Deserialize)]
struct ResultMeta {
    #[serde(rename = "io.modelcontextprotocol/serverInfo")]
    server: Option<ServerInfo>,
}

#[derive(Deserialize)]
struct ToolsPage {
    tools: Vec<BTreeMap<String, Box<RawValue>>>,
    #[serde(default, rename = "nextCursor", deserialize_with = "lenient::value")]
    next: Option<String>,
}

/// The members of a tool's result that show a failure.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CallResult {
    #[serde(deserialize_with = "lenient::value")]
    is_error: bool,
    #[serde(deserialize_with = "lenient::text")]
    result_type: Option<String>,
    content: Option<Box<RawValue>>,
}

impl CallResult {
    fn failure(self) -> Option<String> {
        if self.result_type.as_deref() == Some("input_required") {
            return Some("the tool asks for input".to_owned());
        }
        self.is_error.then(|| {
            let parts = self.content.and_then(|content| serde_json::from_str(content.get()).ok());
            let parts: Vec<Value> = parts.unwrap_or_default();
            let text = parts.iter().find_map(|part| part["text"].as_str());
            http_defaults::body_excerpt(text.unwrap_or("an error without text").as_bytes())
        })
    }
}

impl McpSession {
    /// Creates a session that has sent nothing.
    pub fn new(endpoint: &McpEndpoint) -> McpSession {
        let is_sessionless = endpoint.mode == ProbeMode::Sessionless;
        let host = endpoint.host.iter().map(|host| (HOST, host.clone()));
        let headers = host.chain(is_sessionless.then_some((SESSION, UNKNOWN_SESSION))).collect();
        McpSession {
            endpoint: endpoint.clone(),
            headers,
            remaining_bytes: LARGEST,
            last_request_id: if is_sessionless { SESSIONLESS_IDS } else { 0 },
            violation: None,
            process: None,
            stream: None,
        }
    }

    /// Prepares the session for calls. It must be closed even if this fails.
    pub async fn open(&mut self) -> Result<(), McpError> {
        if self.endpoint.is_stateless || self.endpoint.mode == ProbeMode::Sessionless {
            return Ok(());
        }
        let hello = self.initialize().await?;
        self.confirm(&hello).await
    }

    /// Calls a tool. Returns the start of its error text if the result is a failure.
    pub async fn call_tool(&mut self, name: &str, arguments: &Value) -> Result<Option<String>, McpError> {
        self.remaining_bytes = LARGEST;
        self.violation = None;
        let result: CallResult =
            self.call("tools/call", json!({ "name": name, "arguments": arguments })).await?;
        Ok(result.failure().or(self.violation.take().map(|(_, violation)| violation.text)))
    }

    /// Whether the server is known to have neither resources nor prompts.
    pub async fn has_only_tools(&mut self) -> bool {
        for (method, key) in [
            ("resources/list", "resources"),
            ("resources/templates/list", "resourceTemplates"),
            ("prompts/list", "prompts"),
        ] {
            match self.call::<Value>(method, json!({})).await {
                Ok(page) if page[key].as_array().is_some_and(Vec::is_empty) => {}
                Err(error) if error.is_unknown_method(self.endpoint.is_stateless) => {}
                _ => return false,
            }
        }
        true
    }

    /// The sorted protocol versions that `server/discover` offers; `None` if the server refuses that request.
    pub async fn discover(&mut self) -> Option<Vec<String>> {
        self.endpoint.is_stateless = true;
        let DiscoverResult { mut versions, .. } = self.call("server/discover", json!({})).await.ok()?;
        versions.shared_sort();
        Some(versions)
    }

    async fn initialize(&mut self) -> Result<InitializeResult, McpError> {
        let hello = json!({ "protocolVersion": PROTOCOL, "capabilities": {}, "clientInfo": client_info() });
        self.call("initialize", hello).await
    }

    /// Ends the handshake.
    async fn confirm(&mut self, hello: &InitializeResult) -> Result<(), McpError> {
        let version = HeaderValue::from_str(&hello.protocol_version);
        self.headers.insert(VERSION, version.map_err(|_| invalid_response("invalid protocol version"))?);
        self.send(&json!({ "jsonrpc": "2.0", "method": "notifications/initialized" })).await.map(drop)
    }

    /// Lists the tools. The session must be closed even if this fails.
    pub async fn list(&mut self) -> Result<ToolListing, McpError> {
        let begun = Instant::now();
        if self.endpoint.mode == ProbeMode::Sessionless {
            return self.list_sessionless(begun).await;
        }

        let hello = match self.initialize().await {
            Ok(hello) => hello,
            Err(refusal) if refusal.is_refused_request() => {
                let listed = self.list_stateless(begun).await;
                return listed.map_err(|error| if error.is_refused_request() { refusal } else { error });
            }
            Err(error) => return Err(error),
        };
        self.confirm(&hello).await?;
        let tools = self.list_pages(true).await?;
        Ok(self.finish_listing(tools, hello.server_info, hello.protocol_version, begun))
    }

    async fn list_sessionless(&mut self, begun: Instant) -> Result<ToolListing, McpError> {
        let mut listed = self.list_pages(true).await;
        // A server may stumble only over the unknown id.
        if listed.as_ref().is_err_and(|error| error.is_server_error() && !error.is_about_session()) {
            self.headers.remove(SESSION);
            match self.list_pages(true).await {
                // The error was an answer, whatever becomes of the next connection.
                Err(McpError::Unreachable(_)) => {}
                again => listed = again,
            }
        }

        match listed {
            Ok(tools) => Ok(self.finish_listing(tools, ServerInfo::default(), String::new(), begun)),
            Err(error) if error.is_about_session() => Err(McpError::NeedsSession),
            Err(refusal) if refusal.is_refused_request() => {
                let listed = self.list_stateless(begun).await;
                listed.map_err(|error| if error.is_refused_request() { refusal } else { error })
            }
            Err(error) => Err(error),
        }
    }

    async fn list_stateless(&mut self, begun: Instant) -> Result<ToolListing, McpError> {
        self.endpoint.is_stateless = true;
        let discovered: Option<DiscoverResult> = self.call("server/discover", json!({})).await.ok();
        let tools = self.list_pages(discovered.is_some()).await?;
        let server = discovered.and_then(|result| result.meta.server.or(result.server)).unwrap_or_default();
        Ok(self.finish_listing(tools, server, STATELESS_REVISION.to_owned(), begun))
    }

    fn finish_listing(
        &mut self,
        mut tools: Vec<ToolInfo>,
        server: ServerInfo,
        protocol: String,
        begun: Instant,
    ) -> ToolListing {
        let mut unusable = Vec::new();
        if self.endpoint.is_stateless && matches!(self.endpoint.route, Route::Http(..)) {
            tools.retain(|tool| {
                let Err(reason) = call_headers::check_marks(&tool.to_value()["inputSchema"]) else {
                    return true;
                };
                unusable.push((tool.name.clone(), reason));
                false
            });
        }

        let violation = self.violation.take();
        ToolListing {
            tools,
            unusable,
            violation,
            server,
            protocol,
            took: begun.elapsed(),
            endpoint: self.endpoint.clone(),
        }
    }

    /// Requests all pages of tools. If the peer `is_mcp_server`, an unknown method means that it has no tools.
    async fn list_pages(&mut self, is_mcp_server: bool) -> Result<Vec<ToolInfo>, McpError> {
        let mut tools: Vec<ToolInfo> = Vec::new();
        let mut params = json!({});
        for _ in 0..PAGES {
            // Some servers end their list with an empty cursor. They then refuse it, or start again.
            let may_have_ended = params["cursor"] == "";
            let page: ToolsPage = match self.call("tools/list", params).await {
                Ok(page) => page,
                Err(error) if may_have_ended && error.is_refused_request() => return Ok(tools),
                Err(error) if is_mcp_server && error.is_unknown_method(self.endpoint.is_stateless) => {
                    return Ok(tools);
                }
                Err(error) => return Err(error),
            };
            let more = Vec::from_iter(page.tools.into_iter().filter_map(ToolInfo::from_members));
            if may_have_ended && more.iter().all(|new| tools.iter().any(|known| known.name == new.name)) {
                return Ok(tools);
            }

            tools.extend(more);
            let Some(next) = page.next else { return Ok(tools) };
            params = json!({ "cursor": next });
        }
        Err(McpError::TooManyPages)
    }

    /// Calls a method and reads its result.
    async fn call<T: DeserializeOwned>(
        &mut self,
        method: &'static str,
        mut params: Value,
    ) -> Result<T, McpError> {
        if self.endpoint.is_stateless {
            self.headers.insert(VERSION, HeaderValue::from_static(STATELESS_REVISION));
            self.headers.insert(METHOD, HeaderValue::from_static(method));
            params["_meta"] = json!({
                "io.modelcontextprotocol/protocolVersion": STATELESS_REVISION,
                "io.modelcontextprotocol/clientInfo": client_info(),
                "io.modelcontextprotocol/clientCapabilities": {},
            });
        }
        self.last_request_id += 1;
        let request =
            json!({ "jsonrpc": "2.0", "id": self.last_request_id, "method": method, "params": params });
        let response = self.send(&request).await?;
        let RpcResponse { result, error, text, delivery } = self.receive(response).await?;
        if let Some(RpcError { code, message }) = error {
            let message = http_defaults::body_excerpt(message.unwrap_or_default().as_bytes());
            return Err(McpError::Rpc { code: code.unwrap_or_default(), message });
        }

        // A client falls back to the handshake if it cannot use the answer to `server/discover`.
        if self.violation.is_none() && method != "server/discover" {
            let revision =
                self.headers.get(VERSION).and_then(|value| value.to_str().ok()).unwrap_or(PROTOCOL);
            let output = params["name"]
                .as_str()
                .and_then(|tool| self.endpoint.schemas.get(tool))
                .map(|own| &own.output);
            if let Verdict::Rejected(violation) =
                super::answer_check::check(Some(&text), Expectation { method, revision, delivery, output })
            {
                self.violation = Some((method, violation));
            }
        }

        let result = result.as_deref().map_or("null", RawValue::get);
        serde_json::from_str(result).map_err(|why| invalid_response(format!("{method}: {why}")))
    }

    /// Sends a message, and returns its HTTP response, if any. A non-2xx status is an error.
    async fn send(&mut self, message: &Value) -> Result<Option<Response>, McpError> {
        let response = self.post(message).await?;
        let Some(response) = response else { return Ok(None) };
        self.check_status(response).await.map(Some)
    }

    /// The same with any status.
    async fn post(&mut self, message: &Value) -> Result<Option<Response>, McpError> {
        let opens = message["method"] == "initialize" || matches!(self.endpoint.route, Route::OldSse(..));
        if opens && self.endpoint.mode == ProbeMode::Sessionless {
            return Err(McpError::NeedsSession);
        }

        let (client, url) = match &self.endpoint.route {
            Route::Http(client, url) => (client.clone(), url.clone()),
            Route::OldSse(client, url) => {
                let (client, url) = (client.clone(), url.clone());
                let message_url = self.open_stream(&client, &url).await?;
                (client, message_url)
            }
            Route::Stdio(command) => {
                let process = self.process.take().map_or_else(|| ServerProcess::start(command), Ok)?;
                return self.process.insert(process).send(message).await.map(|()| None);
            }
        };
        let mut headers = self.headers.clone();
        if self.endpoint.is_stateless
            && let Some(tool) = message["params"]["name"].as_str()
        {
            let schema = self.endpoint.schemas.get(tool).map_or(&Value::Null, |own| &own.input);
            headers.extend(call_headers::of_call(tool, schema, &message["params"]["arguments"]));
        }
        let request = client
            .post(url)
            .headers(headers)
            .header(ACCEPT, "application/json, text/event-stream")
            .header(CONTENT_TYPE, "application/json")
            .body(message.to_string());
        // A server that has failed may close the connection that this request reuses. Only a call has effects.
        let repetition = request.try_clone().filter(|_| message["method"] != "tools/call");
        let response = match (request.send().await.map_err(connection_error), repetition) {
            (Err(error), Some(again)) if error.is_broken_connection() => {
                again.send().await.map_err(connection_error)?
            }
            (response, _) => response?,
        };
        if let Some(session) =
            response.headers().get(SESSION).filter(|_| self.endpoint.mode == ProbeMode::Handshake)
        {
            self.headers.insert(SESSION, session.clone());
        }
        Ok(Some(response))
    }

    /// Opens the stream of the old SSE transport, unless it is open, and returns the URL for messages.
    async fn open_stream(&mut self, client: &Client, url: &Url) -> Result<Url, McpError> {
        if let Some(stream) = &self.stream {
            return Ok(stream.message_url.clone());
        }

        let response =
            EventStream::request(client, url, &self.headers).send().await.map_err(connection_error)?;
        let stream = EventStream::open(url, self.check_status(response).await?).await?;
        Ok(self.stream.insert(stream).message_url.clone())
    }

    /// Turns a non-2xx status into an error.
    async fn check_status(&mut self, response: Response) -> Result<Response, McpError> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = self.read_all(response).await.unwrap_or_default();
        let message = http_defaults::error_words(&body);
        let text = String::from_utf8_lossy(&message);
        let is_whole_body = message == body;
        let words = if is_whole_body { mask_text(&error_words::of_any(&text)) } else { mask_text(&text) };
        let said = http_defaults::body_excerpt(words.as_bytes());
        let said = if status.canonical_reason() == Some(said.as_str()) { String::new() } else { said };
        Err(McpError::Status { status, said })
    }

    /// Reads the response to the in-flight request, given the result of sending it.
    async fn receive(&mut self, response: Option<Response>) -> Result<RpcResponse, McpError> {
        if let Some(process) = &mut self.process {
            return process.receive(self.last_request_id, &mut self.remaining_bytes).await;
        }
        if let Some(stream) = &mut self.stream {
            return stream.receive(self.last_request_id, &mut self.remaining_bytes).await;
        }
        self.read(response.expect("only a process has no HTTP response")).await
    }

    /// Reads the response to the in-flight request from a JSON body, or from an SSE stream with other messages.
    async fn read(&mut self, response: Response) -> Result<RpcResponse, McpError> {
        let kind = response.headers().get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
        if kind.to_ascii_lowercase().starts_with(b"text/event-stream") {
            return self.read_stream(response).await;
        }

        let delivery = Delivery::of_body(response.status(), kind);
        let message = RpcResponse::parse(self.read_all(response).await?, delivery)?;
        let nothing = || invalid_response("neither a result nor an error");
        Some(message).filter(RpcResponse::is_response).ok_or_else(nothing)
    }

    async fn read_all(&mut self, mut response: Response) -> Result<Vec<u8>, McpError> {
        let mut all = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(connection_error)? {
            self.consume_budget(piece.len())?;
            all.extend_from_slice(&piece);
        }
        Ok(all)
    }

    fn consume_budget(&mut self, bytes: usize) -> Result<(), McpError> {
        self.remaining_bytes = self.remaining_bytes.checked_sub(bytes).ok_or(McpError::TooLarge)?;
        Ok(())
    }

    /// Closes the MCP session, if any. A server may reject this and expire it later.
    pub async fn close(self) {
        if let Some(process) = self.process {
            process.close().await;
        } else if let Route::Http(client, url) = self.endpoint.route
            && self.endpoint.mode == ProbeMode::Handshake
            && self.headers.contains_key(SESSION)
        {
            let request = client.delete(url).headers(self.headers);
            drop(timeout(CLOSE_TIMEOUT, request.send()).await);
        }
    }
}

fn client_info() -> Value {
    json!({ "name": "mcpp", "version": env!("CARGO_PKG_VERSION") })
}

/// Truncates the reason, which may quote server output of any length.
fn invalid_response(why: impl std::fmt::Display) -> McpError {
    McpError::InvalidResponse(http_defaults::body_excerpt(why.to_string().as_bytes()))
}

fn connection_error(error: reqwest::Error) -> McpError {
    let cause = http_defaults::root_cause(&error);
    let why = match cause.downcast_ref::<io::Error>() {
        Some(cause) => describe_io_error(cause, NO_SETTINGS),
        None => cause.to_string(),
    };
    let was_connected = !error.is_connect() && !error.is_timeout() && !error.is_builder();
    McpError::Unreachable(if was_connected { format!("{BROKEN_CONNECTION}{why}") } else { why })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tool(text: &str) -> Option<ToolInfo> {
        ToolInfo::from_members(serde_json::from_str(text).unwrap())
    }

    #[test]
    fn tool_keeps_extra_members_verbatim() {
        let schema =
            r#"{"type": "object", "required": ["z"], "properties": {"z": {"default": null}, "a": true}}"#;
        let read = tool(&format!(
            r#"{{"inputSchema": {schema}, "title": null, "name": "n\u0041", "description": "d"}}"#
        ));
        let read = read.unwrap();
        assert_eq!((read.name.as_str(), read.description.as_deref()), ("nA", Some("d")));
        assert_eq!(read.extra.len(), 1);
        assert_eq!(read.extra["inputSchema"].get(), schema);
        assert_eq!(read.arguments(), [("z".to_owned(), true), ("a".to_owned(), false)]);
    }

    #[test]
    fn only_a_true_hint_makes_a_tool_read_only() {
        for (hints, expected) in [
            (r#"{"readOnlyHint": true}"#, true),
            (r#"{"readOnlyHint": "true"}"#, false),
            (r#"{"readOnlyHint": false, "destructiveHint": false}"#, false),
            ("[true]", false),
            ("null", false),
        ] {
            let tool = tool(&format!(r#"{{"name": "x", "annotations": {hints}}}"#)).unwrap();
            assert_eq!(tool.is_read_only(), expected, "{hints}");
        }
    }

    #[test]
    fn a_tool_may_lack_everything_but_its_name() {
        let bare = tool(r#"{"name": "x", "description": 7, "inputSchema": []}"#).unwrap();
        assert_eq!((bare.description.as_ref(), bare.arguments().len()), (None, 0));
        assert!(tool(r#"{"description": "x"}"#).is_none() && tool(r#"{"name": null}"#).is_none());
    }
}
