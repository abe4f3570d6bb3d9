//! Matches a client's requests with their answers.
//!
//! * A call is a client's request of any method; a tool call may also become a task. It is reported as ended exactly once, or withdrawn if the client
//!   repeats it. A refused call that it does not repeat is a failure; see [`refusals`].
//! * An id identifies a call only within its [`Scope`], and only until it is answered.
//! * The number and the age of open calls are bounded. A call beyond either limit is lost.
//!
//! The table has no clock and performs no I/O.

mod access;
mod handshake;
mod listing;
mod progress;
mod refusals;
mod sessions;
mod tasks;
mod verdicts;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::scanner::{Answer, Message, RequestId};
use crate::base::event::ErrorClass;
use crate::base::event::error_class::{ELICITATION_REQUIRED, INVALID_PARAMS};
use crate::base::event::tool_calls::{NAME_MAX, STATELESS_REVISION};
use crate::base::masking::mask_log_text;
use crate::mcp::answer_check::{Delivery, Verdict};
use crate::mcp::calls::conversation::starts::ProblemKind;
use crate::mcp::calls::conversation::{INITIALIZED, WORK_METHODS};
use crate::mcp::calls::tool_lists::{ToolChange, ToolList};
pub use access::AccessRequest;
use handshake::Opening;
pub use handshake::ServerExit;
use listing::Lists;
use progress::CallProgress;
use refusals::Refusal;
pub use sessions::CallSession;
use sessions::{InferredSessions, Session};
use verdicts::ListedSchemas;

/// Age at which an open call is reported as running.
const RUNNING_AFTER: Duration = Duration::from_secs(10);

/// Time without progress after which the request for a resource or a prompt is reported as running.
const OVERDUE_AFTER: Duration = Duration::from_secs(90);

/// Interval at which the report of a tool call is repeated, so that a reader of the recent log sees every open call.
const RUNNING_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of open calls.
const MAX_OPEN_CALLS: usize = 16_384;

/// Maximum age of an open call.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

/// How long a call waits for its stream to be resumed.
const RESUME_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a call waits for a cancellation after its client has closed the connection.
const CANCELLATION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a list of tools waits for its client to follow an empty cursor.
const CURSOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The method of a tool call.
const TOOL_CALL: &str = "tools/call";

/// Bytes kept of an id, a client's name and a revision.
const MAX_LABEL: usize = 64;

/// Maximum length of a user's name.
pub const MAX_USER: usize = 200;

/// Bytes kept of masked arguments, results and error texts.
pub const MAX_TEXT: usize = 800;

/// The range in which a request id is unique.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// A stdio server.
    #[default]
    Process,
    /// The hash of an `Mcp-Session-Id`, or of the endpoint of the old SSE transport.
    Session(u64),
    /// An HTTP exchange without a session.
    Exchange(u64),
}

/// The connection that carries a message.
#[derive(Clone, Debug, Default)]
pub struct Channel {
    /// The scope of its ids.
    pub scope: Scope,
    /// The number of the HTTP exchange, from 1.
    pub exchange: u64,
    /// Whether it is a POST of the old SSE transport, whose response is only an acknowledgement.
    pub is_endpoint: bool,
    /// The client's address.
    pub address: Option<IpAddr>,
    /// The user that a trusted proxy has named.
    pub user: Option<Arc<str>>,
    /// The hash of the header `User-Agent`.
    pub agent: u64,
    /// The header `MCP-Protocol-Version`.
    pub version: Option<Arc<str>>,
    /// The header `traceparent`.
    pub parent: Option<TraceParent>,
    /// The hash of the request's credentials; 0 if it has none.
    pub credentials: u64,
    /// Whether it is from mcpp's own client.
    pub is_probe: bool,
    /// The response's status, once it is known.
    pub status: Option<StatusCode>,
    /// The words in the body of an HTTP error, unmasked, once it has ended.
    pub error_text: Box<[u8]>,
    /// The hash of the request's path and query.
    pub target: u64,
    /// How the current message of the server has arrived.
    pub delivery: Delivery,
}

/// What is known about a session's client.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// Its name.
    pub client: Option<Arc<str>>,
    /// The protocol revision.
    pub version: Option<Arc<str>>,
}

/// An open call.
#[derive(Debug)]
pub struct Call {
    /// Identifies the call within this process.
    pub serial: u64,
    /// The method.
    pub method: Cow<'static, str>,
    /// The tool or prompt; empty if the request names none.
    pub tool: Box<str>,
    /// The resource's URI, unmasked.
    pub uri: Box<[u8]>,
    /// The hash of the request's credentials; 0 if it has none.
    pub credentials: u64,
    /// Whether it is from mcpp's own client.
    pub is_probe: bool,
    /// The hash of the cursor of a request for a later page.
    cursor: Option<u64>,
    /// See [`Channel::target`].
    target: u64,
    /// See [`Message::argument_values`]. They are never logged.
    argument_values: Vec<Vec<u8>>,
    /// The start of the JSON-RPC id.
    pub id: Box<str>,
    /// The scope of the id.
    pub scope: Scope,
    /// The client.
    pub peer: Peer,
    /// The client's address.
    pub address: Option<IpAddr>,
    /// See [`Channel::user`].
    pub user: Option<Arc<str>>,
    /// Every tool call has one.
    pub session: Option<CallSession>,
    /// See [`Message::arguments_hash`].
    pub arguments_hash: u64,
    /// The client's span that the call is part of.
    pub parent: Option<TraceParent>,
    /// Length of the request in bytes.
    pub request_size: u64,
    /// The start of the masked arguments, if they are logged.
    pub arguments: Box<str>,
    /// Whether the call has been reported as running.
    pub is_announced: bool,
    started: Instant,
    /// When it is next reported as running.
    next_report: Instant,
    deadline: Instant,
    /// The request whose answer ends the call: its own, or `tasks/result`.
    request: Option<Link>,
    /// The exchange or task that the call depends on, or the stream that it waits to be resumed on.
    carrier: Option<Link>,
    /// The task that the request asks about.
    subject: Option<Link>,
    /// When its client has closed the connection, unless it has returned.
    left_at: Option<Instant>,
    /// When its task has completed, while the client has not fetched the result.
    completed_at: Option<Instant>,
    /// The server's refusal, while the call waits for its repetition.
    refusal: Option<Refusal>,
    /// The refused call that this one repeats.
    earlier: Option<Box<Call>>,
    progress: CallProgress,
}

impl Call {
    /// Whether it calls a tool.
    pub fn is_tool_call(&self) -> bool {
        self.method == TOOL_CALL
    }

    /// Whether it asks for what the client has come for, as opposed to the handshake or a `ping`.
    fn is_work(&self) -> bool {
        WORK_METHODS.contains(&&*self.method)
    }

    fn has_stateless_revision(&self) -> bool {
        self.peer.version.as_deref().is_some_and(|version| version >= STATELESS_REVISION)
    }

    fn is_task(&self) -> bool {
        matches!(self.carrier, Some(Link::Task(..)))
    }

    /// Whether it is a task whose result no request is waiting for. Its end may then never be seen.
    fn is_unattended(&self) -> bool {
        self.is_task() && self.request.is_none()
    }
}

/// How a call ended.
#[derive(Debug, Default)]
pub struct CallEnd<'a> {
    /// `None` for a success, or if the outcome is unknown.
    pub error: Option<ErrorClass>,
    /// `None` if the time of the end is unknown.
    pub duration: Option<Duration>,
    /// How long ago it has ended, if its report has waited for a repetition or a cancellation.
    pub delay: Option<Duration>,
    /// The JSON-RPC error code.
    pub code: Option<i64>,
    /// The HTTP status.
    pub status: Option<StatusCode>,
    /// The server's text, unmasked.
    pub text: &'a [u8],
    /// The message that ended the call.
    pub response: Option<&'a Message>,
    /// Why a client cannot connect, if this end shows that.
    pub problem: Option<ProblemKind>,
    /// Whether it is a refusal that keeps a client out.
    pub is_locked_out: bool,
    /// What a client makes of an answer that reports no error.
    pub verdict: Verdict,
    /// Whether the client has cancelled the call because its timeout has expired.
    pub has_timed_out: bool,
}

/// A change of a call.
#[derive(Debug)]
pub enum CallEvent<'a> {
    /// The call has been open for this long.
    Running(Duration),
    /// A long request for work is being served.
    Progress,
    /// A tool call was refused with this status and these words, and keeps a client out although it does not count.
    Refused(Option<StatusCode>, &'a [u8]),
    /// The call has ended.
    Ended(CallEnd<'a>),
    /// A call that was reported as running does not count, because the client repeats it or has left a question open.
    Withdrawn,
}

/// A fact that belongs to no single call.
#[derive(Debug)]
pub enum Notice<'a> {
    /// A client has received a whole list of tools.
    Listed {
        /// The request for its last page.
        request: &'a Call,
        /// The list.
        list: &'a ToolList,
        /// Its changes that are not reported yet.
        changes: &'a [ToolChange],
    },
    /// A list of tools exceeds a limit.
    UnreadList,
    /// A request before the handshake has failed, or has obtained a token.
    Access {
        /// Its kind.
        request: AccessRequest,
        /// Its exchange.
        channel: &'a Channel,
        /// Whether it keeps its client out.
        has_failed: bool,
    },
    /// This many sessions are open.
    Sessions(usize),
    /// The server has exited before the end of the handshake.
    Exited(ServerExit<'a>),
    /// It has exited after nothing but `server/discover`.
    ExitedOnDiscovery(ServerExit<'a>),
}

/// Receives the changes of calls.
pub trait Reporter {
    /// Returns whether the change was recorded.
    fn report(&mut self, call: &Call, event: CallEvent<'_>) -> bool;

    /// Records a notice.
    fn notify(&mut self, notice: Notice<'_>);
}

/// How an HTTP exchange ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExchangeEnd {
    /// The client closed the connection.
    #[default]
    ClientLeft,
    /// The server was unreachable, or its connection broke.
    Broken,
    /// The server ended an event stream.
    StreamClosed,
    /// The server ended any other body.
    Complete,
    /// The server ended a body that cannot be scanned, because it is compressed.
    Opaque,
}

/// A key under which a call is found. Ids are hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    /// Scope, request id and exchange.
    Request(Scope, u64, u64),
    /// Scope and task id.
    Task(Scope, u64),
    /// An open exchange.
    Exchange(u64),
    /// A closed stream: its scope and its last event id.
    Stream(Scope, u64),
    /// A repetition of the call: the hash of its client's address and its tool.
    Repetition(u64),
}

/// The open calls.
#[derive(Debug)]
pub struct CallTable<R> {
    /// Receives the changes.
    pub reporter: R,
    /// By serial number, so oldest first.
    calls: BTreeMap<u64, Call>,
    links: BTreeSet<(Link, u64)>,
    sessions: BTreeMap<Scope, Session>,
    inferred: InferredSessions,
    /// The number of a stdio server's handshakes. Each begins a session.
    handshakes: u64,
    /// The last reported number of open sessions and its time, unless it was 0.
    reported_sessions: Option<(usize, Instant)>,
    lists: Lists,
    schemas: ListedSchemas,
    opening: Opening,
    /// Whether the server has answered as one of the stateless revision.
    speaks_stateless: bool,
    /// Whether a stdio server's answer to `initialize` was rejected. A client that continues does not check its handshake.
    has_rejected_greeting: bool,
    /// Whether the server has sent any response.
    has_answered: bool,
    /// Whether it has sent more than the result of `initialize`.
    has_passed_greeting: bool,
    has_seen_tool_call: bool,
    has_reported_exit: bool,
    /// Whether the server's latest handshake has opened a session; `None` before the first.
    has_sessions: Option<bool>,
    /// Whether the server has answered a request of OAuth.
    has_sign_in: bool,
    /// Whether it has served a stream of the old SSE transport.
    has_streams: bool,
    /// The scopes and hashed tokens of the progress notifications since the last tick.
    progressed: BTreeSet<(Scope, u64)>,
    /// The hashes of the tools whose calls the server has accepted.
    known_tools: BTreeSet<u64>,
    last_serial: u64,
    /// The number of the latest exchange with a message of the client.
    last_exchange: u64,
}

impl<R: Reporter> CallTable<R> {
    /// Creates an empty table.
    pub fn new(reporter: R) -> CallTable<R> {
        CallTable {
            reporter,
            calls: BTreeMap::new(),
            links: BTreeSet::new(),
            sessions: BTreeMap::new(),
            inferred: InferredSessions::default(),
            handshakes: 0,
            reported_sessions: None,
            lists: Lists::default(),
            schemas: ListedSchemas::default(),
            opening: Opening::Silent,
            speaks_stateless: false,
            has_rejected_greeting: false,
            has_answered: false,
            has_passed_greeting: false,
            has_seen_tool_call: false,
            has_reported_exit: false,
            has_sessions: None,
            has_sign_in: false,
            has_streams: false,
            progressed: BTreeSet::new(),
            known_tools: BTreeSet::new(),
            last_serial: 0,
            last_exchange: 0,
        }
    }

    /// Applies a message of the client.
    pub fn on_client_message(&mut self, channel: &Channel, message: &Message, now: Instant) {
        self.last_exchange = self.last_exchange.max(channel.exchange);
        let last_seen = (!channel.is_probe).then_some(now);
        if let Some(session) = self.sessions.get_mut(&channel.scope) {
            session.last_seen = last_seen;
        }
        match (&message.method[..], &message.id) {
            (b"initialize", Some(_)) => {
                self.handshakes += 1;
                let peer = Peer { client: label(&message.client), version: label(&message.version) };
                self.remember(channel.scope, Session { exchange: channel.exchange, peer, last_seen });
            }
            // It is open until its exchange ends, because an HTTP error fails the handshake.
            (method, None) if method == INITIALIZED.as_bytes() && channel.scope != Scope::Process => {
                self.open(channel, &RequestId { text: Vec::new(), is_string: false }, message, now)
            }
            (b"", Some(id)) => self.on_client_answer(channel, id),
            (b"tasks/result", Some(id)) => {
                if let Some(serial) = self.find_task(channel, message) {
                    self.relink(serial, |call| {
                        (call.request, call.deadline) =
                            (Some(request_link(channel, id)), call.started + MAX_AGE);
                    });
                }
            }
            (b"notifications/cancelled", None) => {
                let found = message.cancelled_id.as_ref().and_then(|id| self.find_cancelled(channel, id));
                match found {
                    // Cancelling the request for a task's result does not cancel the task.
                    Some(serial) if self.calls[&serial].is_task() => {
                        if let Some(request) = self.find_result_request(serial) {
                            self.fail(request, ErrorClass::Cancelled, None, now);
                        }
                        self.relink(serial, |call| call.request = None)
                    }
                    Some(serial) => {
                        let end = CallEnd { has_timed_out: message.names_timeout, ..CallEnd::default() };
                        self.end_left(serial, end, now)
                    }
                    None => {}
                }
            }
            _ => {}
        }
        if let Some(id) = message.id.as_ref().filter(|_| !message.method.is_empty()) {
            self.open(channel, id, message, now);
        }
    }

    /// Applies a message of the server.
    pub fn on_server_message(&mut self, channel: &Channel, message: &Message, now: Instant) {
        if !message.is_json_rpc {
            return;
        }
        self.on_server_sign(channel, message);
        // The server's own requests have ids that collide with the client's.
        let response = message.answer.as_ref().filter(|_| message.method.is_empty());
        self.has_answered |= response.is_some();
        let mut found = response.and_then(|answer| self.find_answered(channel, message, answer));
        if let Some((answer, serial)) = response.zip(found) {
            self.has_passed_greeting |= answer.is_rpc_error || self.calls[&serial].method != "initialize";
            let other = found.take_if(|serial| !self.calls[serial].is_tool_call());
            if let Some(request) = other.or_else(|| self.find_result_request(serial)) {
                self.on_other_answer(request, channel, (message, answer), now);
            }
        }
        if let Some((answer, serial)) = response.zip(found.filter(|serial| self.calls.contains_key(serial))) {
            let is_handle = message.task.is_handle || message.result_type == b"task";
            let call = &self.calls[&serial];
            let needs_input = message.result_type == b"input_required"
                || answer.code == Some(ELICITATION_REQUIRED) && !call.has_stateless_revision();
            if needs_input && !call.is_task() {
                return self.withdraw(serial);
            }
            if refusals::is_refusal(channel.status, answer) && !call.is_task() {
                return self.await_repetition(serial, channel, Some(answer), now);
            }
            if !is_handle || message.task.id.is_empty() {
                let mut end = CallEnd { status: channel.status, response: Some(message), ..outcome(answer) };
                self.judge(serial, channel, message, &mut end);
                if end.error != Some(ErrorClass::UnknownTool) {
                    self.learn_tool(serial);
                }
                return self.end(serial, end, Some(now));
            }
            self.relink(serial, |call| {
                (call.request, call.carrier) = (None, Some(task_link(channel, message)))
            });
        }
        if response.is_some()
            && let Some(version) = label(&message.version)
            && let Some(Session { peer, .. }) = self.sessions.get_mut(&channel.scope)
        {
            peer.version = Some(version);
        }
        if response.is_some() || message.method.starts_with(b"notifications/tasks") {
            self.on_task_state(channel, message, now);
        }
    }

    /// Ends a request that is no tool call.
    fn on_other_answer(
        &mut self,
        serial: u64,
        channel: &Channel,
        (message, answer): (&Message, &Answer),
        now: Instant,
    ) {
        if message.result_type == b"input_required" && !self.calls[&serial].method.starts_with("tasks/") {
            return self.withdraw(serial);
        }
        if refusals::is_refusal(channel.status, answer) {
            return self.await_repetition(serial, channel, Some(answer), now);
        }
        self.on_task_answer(serial, message, answer, now);
        // The result of a task may have `isError`, which is the tool's failure.
        let error = answer.is_rpc_error.then_some(match answer.code {
            Some(INVALID_PARAMS) => ErrorClass::InvalidParams,
            _ if names_missing_item(&answer.text) => ErrorClass::InvalidParams,
            _ => ErrorClass::Protocol,
        });
        let mut end = CallEnd { error, status: channel.status, response: Some(message), ..outcome(answer) };
        self.judge(serial, channel, message, &mut end);
        if let Some(request) =
            self.end_call(serial, end, Some(now)).filter(|call| call.method == "tools/list")
        {
            self.on_tools_page(request, message, now);
        }
    }

    /// Assigns the client of an `initialize` exchange to the session that the server has opened for it.
    pub fn on_session_start(&mut self, exchange: Scope, session: Scope) {
        if let Some(known) = self.sessions.remove(&exchange) {
            self.has_sessions = Some(true);
            self.remember(session, known);
        }
    }

    /// Ends the calls and tasks of a session, which its client has left or the server has ended.
    pub fn on_session_end(&mut self, scope: Scope, has_client_left: bool, now: Instant) {
        self.sessions.remove(&scope);
        let mut serials = self.find_all(Link::Request(scope, 0, 0), Link::Request(scope, u64::MAX, u64::MAX));
        serials.extend(self.find_all(Link::Task(scope, 0), Link::Task(scope, u64::MAX)));
        for serial in serials {
            if has_client_left {
                self.relink(serial, |call| call.left_at = call.left_at.or(Some(now)));
            }
            self.abandon(serial, now);
        }
    }

    /// Ends the calls that wait for a stream of this session to be resumed. Other calls have their own connection.
    pub fn on_session_expired(&mut self, scope: Scope, now: Instant) {
        if let Some(session) = self.sessions.get_mut(&scope) {
            session.last_seen = None;
        }
        self.lose_tasks(scope, now);
        for serial in self.find_all(Link::Stream(scope, 0), Link::Stream(scope, u64::MAX)) {
            self.abandon(serial, now);
        }
    }

    /// Moves the calls of closed streams to the exchange that resumes them, and returns the scope of that exchange.
    pub fn on_resume(&mut self, channel: &Channel, last_event: u64) -> Scope {
        // A client may have missed the last event, so the session is the better key.
        let (first, last) = match channel.scope {
            Scope::Session(_) => (0, u64::MAX),
            _ => (last_event, last_event),
        };
        let mut scope = channel.scope;
        for serial in self.find_all(Link::Stream(durable(scope), first), Link::Stream(durable(scope), last)) {
            self.relink(serial, |call| {
                (call.carrier, call.deadline) =
                    (Some(Link::Exchange(channel.exchange)), call.started + MAX_AGE);
                call.left_at = None;
                scope = call.scope;
            });
        }
        scope
    }

    /// Settles the unanswered calls of an exchange. `last_event` is the hash of the stream's last event id.
    pub fn on_exchange_end(
        &mut self,
        channel: &Channel,
        end: ExchangeEnd,
        last_event: Option<u64>,
        now: Instant,
    ) {
        let has_session = matches!(channel.scope, Scope::Session(_));
        let status = channel.status;
        let has_greeted = !has_session && self.sessions.remove(&channel.scope).is_some();
        if has_greeted && status == Some(StatusCode::OK) && end != ExchangeEnd::Broken {
            self.has_sessions = Some(false);
        }

        let exchange = Link::Exchange(channel.exchange);
        for serial in self.find_all(exchange, exchange) {
            let cancels_by_closing = self.calls[&serial].has_stateless_revision();
            match (status.map_or(200, |status| status.as_u16()), end, last_event) {
                (..400, ..) if self.calls[&serial].method == INITIALIZED => self.withdraw(serial),
                (429 | 500.., ..) => {
                    let failure = CallEnd { error: Some(ErrorClass::Protocol), status, ..CallEnd::default() };
                    self.end(serial, CallEnd { text: &channel.error_text, ..failure }, Some(now))
                }
                (300..500, ..) => self.await_repetition(serial, channel, None, now),
                // The answer comes on another stream of the session.
                (202, ..) if has_session => self.relink(serial, |call| call.carrier = None),
                _ if channel.is_endpoint && end != ExchangeEnd::Broken => {
                    self.relink(serial, |call| call.carrier = None)
                }
                (202, ..) => self.end(serial, CallEnd { status, ..CallEnd::default() }, None),
                (_, ExchangeEnd::Opaque, _) => {
                    self.end(serial, CallEnd { status, ..CallEnd::default() }, Some(now))
                }
                (_, ExchangeEnd::Complete, _) => self.fail(serial, ErrorClass::Protocol, status, now),
                (_, ExchangeEnd::ClientLeft, _)
                    if cancels_by_closing || !has_session && last_event.is_none() =>
                {
                    self.fail(serial, ErrorClass::Cancelled, status, now);
                }
                (_, _, Some(event)) if !cancels_by_closing => self.relink(serial, |call| {
                    call.carrier = Some(Link::Stream(durable(call.scope), event));
                    call.deadline = now + RESUME_TIMEOUT;
                    call.left_at = (end == ExchangeEnd::ClientLeft).then_some(now);
                }),
                (_, ExchangeEnd::ClientLeft, _) => self.relink(serial, |call| {
                    (call.carrier, call.deadline, call.left_at) =
                        (None, now + CANCELLATION_TIMEOUT, Some(now));
                }),
                (_, ExchangeEnd::Broken | ExchangeEnd::StreamClosed, _)
                    if status.is_some() && self.calls[&serial].is_handshake() =>
                {
                    let error = Some(ErrorClass::Lost);
                    let problem = Some(ProblemKind::Handshake);
                    self.end(serial, CallEnd { error, status, problem, ..CallEnd::default() }, Some(now))
                }
                _ => self.fail(serial, ErrorClass::Lost, status, now),
            }
        }
    }

    /// Reports calls that have been open for long, and ends those past their deadline.
    pub fn tick(&mut self, now: Instant) {
        self.collect_progress();
        self.end_unfollowed_lists(now, CURSOR_TIMEOUT);

        let mut expired = Vec::new();
        for call in self.calls.values_mut() {
            if now >= call.deadline {
                expired.push(call.serial);
                continue;
            }
            // A task that the client does not ask about would look like a hung call.
            if call.is_unattended() || call.refusal.is_some() {
                continue;
            }

            if !call.is_tool_call() && call.is_work() && call.progress.is_new {
                call.next_report = now + OVERDUE_AFTER;
            }
            let is_reported =
                call.is_tool_call() || (call.is_handshake() || call.is_work()) && !call.is_announced;
            let age = now.saturating_duration_since(call.started);
            if is_reported && now >= call.next_report && self.reporter.report(call, CallEvent::Running(age)) {
                (call.is_announced, call.next_report) = (true, now + RUNNING_INTERVAL);
            }
            let is_long =
                if call.is_tool_call() { call.is_announced } else { call.is_work() && age >= RUNNING_AFTER };
            if is_long && call.progress.take_due(now) {
                self.reporter.report(call, CallEvent::Progress);
            }
        }

        for serial in expired {
            self.abandon(serial, now);
        }
        self.count_sessions(now);
    }

    /// Ends all calls, because the server or the relay exits.
    pub fn abandon_all(&mut self, now: Instant) {
        while let Some((&serial, _)) = self.calls.first_key_value() {
            self.abandon(serial, now);
        }
        self.end_unfollowed_lists(now, Duration::ZERO);
        self.sessions.clear();
        self.count_sessions(now);
    }

    /// Whether a client has called any tool.
    pub fn has_seen_tool_call(&self) -> bool {
        self.has_seen_tool_call
    }

    /// Whether a client is waiting for a tool's answer on an open connection.
    pub fn has_waiting_client(&self) -> bool {
        self.calls
            .values()
            .any(|call| call.is_tool_call() && matches!(call.carrier, None | Some(Link::Exchange(_))))
    }

    fn open(&mut self, channel: &Channel, id: &RequestId, message: &Message, now: Instant) {
        if self.calls.len() >= MAX_OPEN_CALLS
            && let Some((&oldest, _)) = self.calls.first_key_value()
        {
            self.abandon(oldest, now);
        }
        let known = self.sessions.get(&channel.scope).map(|session| &session.peer);
        let peer = Peer {
            client: label(&message.client)
                .or_else(|| known?.client.clone())
                .or_else(|| channel.is_probe.then(|| "mcpp".into())),
            version: label(&message.version)
                .or_else(|| channel.version.clone())
                .or_else(|| known?.version.clone()),
        };
        let session = self.session_of(channel, &peer, message, now);
        self.last_serial += 1;
        let mut call = Call {
            serial: self.last_serial,
            method: if message.method == TOOL_CALL.as_bytes() {
                TOOL_CALL.into()
            } else {
                String::from(truncated(&message.method, MAX_LABEL)).into()
            },
            tool: truncated(&message.name, NAME_MAX),
            uri: message.uri[..message.uri.len().min(MAX_TEXT)].into(),
            credentials: channel.credentials,
            is_probe: channel.is_probe,
            cursor: message.cursor,
            target: channel.target,
            argument_values: message.argument_values.clone(),
            id: truncated(&id.text, MAX_LABEL),
            scope: channel.scope,
            peer,
            address: channel.address,
            user: channel.user.clone(),
            session,
            arguments_hash: message.arguments_hash,
            parent: TraceParent::parse(&message.traceparent).or(channel.parent),
            request_size: message.size,
            arguments: masked(&message.excerpt),
            is_announced: false,
            started: now,
            next_report: now + RUNNING_AFTER,
            deadline: now + MAX_AGE,
            request: Some(request_link(channel, id)),
            carrier: (channel.scope != Scope::Process).then_some(Link::Exchange(channel.exchange)),
            subject: (!message.task.id.is_empty()).then(|| task_link(channel, message)),
            left_at: None,
            completed_at: None,
            refusal: None,
            earlier: None,
            progress: CallProgress::new(message),
        };
        if call.is_work() && !call.is_tool_call() {
            call.next_report = now + OVERDUE_AFTER;
        }
        call.earlier = self.withdraw_repeated(&call).map(Box::new);
        self.opening = self.opening.after(&call);
        self.has_seen_tool_call |= call.is_tool_call();
        self.insert(call);
    }

    /// Finds the request `tasks/result` that a task waits for.
    fn find_result_request(&self, task: u64) -> Option<u64> {
        let link = self.calls.get(&task).filter(|call| call.is_task())?.request?;
        self.find(link, link).find(|serial| !self.calls[serial].is_tool_call())
    }

    /// Finds the call of a response. Like the official clients, it takes the id `"2"` for `2`. An error without an id
    /// belongs to the request of its exchange.
    fn find_answered(&self, channel: &Channel, message: &Message, answer: &Answer) -> Option<u64> {
        let Some(id) = &message.id else {
            let exchange = Link::Exchange(channel.exchange);
            let is_own = answer.is_rpc_error && channel.status == Some(StatusCode::OK);
            return self.find(exchange, exchange).next().filter(|_| is_own);
        };

        let as_number = || self.find_request(channel, &RequestId { text: id.text.clone(), is_string: false });
        self.find_request(channel, id).or_else(|| id.is_string.then(as_number)?)
    }

    /// Finds the oldest call with this id, preferring one of the same exchange.
    fn find_request(&self, channel: &Channel, id: &RequestId) -> Option<u64> {
        let own = request_link(channel, id);
        let (scope, id) = (channel.scope, hash_id(id));
        let any = || self.find(Link::Request(scope, id, 0), Link::Request(scope, id, u64::MAX)).next();
        self.find(own, own).next().or_else(any)
    }

    /// Finds the call that a cancellation names. Without a session it arrives on another exchange, and only the client's
    /// address narrows the calls with its id. The oldest is the likeliest to have timed out.
    fn find_cancelled(&self, channel: &Channel, id: &RequestId) -> Option<u64> {
        if !matches!(channel.scope, Scope::Exchange(_)) {
            return self.find_request(channel, id);
        }
        let id = hash_id(id);
        let is_named = |call: &&Call| {
            matches!(call.request, Some(Link::Request(Scope::Exchange(_), own, _)) if own == id)
                && call.address == channel.address
        };
        self.calls.values().find(is_named).map(|call| call.serial)
    }

    fn find_task(&self, channel: &Channel, message: &Message) -> Option<u64> {
        let link = (!message.task.id.is_empty()).then(|| task_link(channel, message))?;
        self.find(link, link).next()
    }

    fn find(&self, first: Link, last: Link) -> impl DoubleEndedIterator<Item = u64> {
        self.links.range((first, 0)..=(last, u64::MAX)).map(|(_, serial)| *serial)
    }

    fn find_all(&self, first: Link, last: Link) -> Vec<u64> {
        self.find(first, last).collect()
    }

    fn insert(&mut self, call: Call) {
        self.links.extend(call.request.iter().chain(&call.carrier).map(|link| (*link, call.serial)));
        self.calls.insert(call.serial, call);
    }

    fn remove(&mut self, serial: u64) -> Option<Call> {
        let call = self.calls.remove(&serial)?;
        for link in call.request.iter().chain(&call.carrier) {
            self.links.remove(&(*link, serial));
        }
        Some(call)
    }

    /// Changes a call, and the links under which it is found.
    fn relink(&mut self, serial: u64, change: impl FnOnce(&mut Call)) {
        let Some(mut call) = self.remove(serial) else { return };
        change(&mut call);
        self.insert(call);
    }

    fn end(&mut self, serial: u64, end: CallEnd<'_>, time: Option<Instant>) {
        self.end_call(serial, end, time);
    }

    /// Reports the end of a call, and returns the call.
    fn end_call(&mut self, serial: u64, mut end: CallEnd<'_>, time: Option<Instant>) -> Option<Call> {
        let call = self.calls.get(&serial)?;
        // A tool may speak of its own backend's sessions.
        let is_tools_text = end.code.is_none() && end.status.is_some_and(|status| status.is_success());
        let text = if is_tools_text { &[] } else { end.text };
        if call.progress.excuses(end.error)
            || call.leads_to_handshake(&end, self.speaks_stateless)
            || end.error.is_some() && self.is_outside_session(call, end.status, text)
        {
            self.withdraw(serial);
            return None;
        }

        let call = self.remove(serial)?;
        let mut duration = time.map(|time| time.saturating_duration_since(call.started));
        // A subscription lasts until one side leaves.
        if matches!(&*call.method, "subscriptions/listen" | "events/stream")
            && matches!(end.error, None | Some(ErrorClass::Cancelled | ErrorClass::Lost))
        {
            (end.error, duration) = (None, None);
        }
        let problem = end.problem.or_else(|| self.problem_of(&call, &end));
        self.reporter.report(&call, CallEvent::Ended(CallEnd { duration, problem, ..end }));
        Some(call)
    }

    fn fail(&mut self, serial: u64, error: ErrorClass, status: Option<StatusCode>, now: Instant) {
        self.end(serial, CallEnd { error: Some(error), status, ..CallEnd::default() }, Some(now));
    }

    /// Ends a call that its client has given up. The relay's own wait for a cancellation is no part of its duration.
    fn end_left(&mut self, serial: u64, end: CallEnd<'_>, now: Instant) {
        let left_at = self.calls.get(&serial).and_then(|call| call.left_at);
        let delay = left_at.map(|time| now.saturating_duration_since(time)).filter(|delay| !delay.is_zero());
        self.end(serial, CallEnd { error: Some(ErrorClass::Cancelled), delay, ..end }, left_at.or(Some(now)));
    }

    /// Ends a call whose answer will not be seen. An unattended task may well have succeeded.
    fn abandon(&mut self, serial: u64, now: Instant) {
        match self.calls.get(&serial) {
            Some(call) if call.is_unattended() => {
                let delay = call.completed_at.map(|time| now.saturating_duration_since(time));
                self.end(serial, CallEnd { delay, ..CallEnd::default() }, call.completed_at)
            }
            Some(Call { refusal: Some(_), .. }) => self.end_refused(serial, now),
            Some(Call { left_at: Some(_), .. }) => self.end_left(serial, CallEnd::default(), now),
            // The time that a call spent without a connection is not the tool's.
            Some(Call { carrier: Some(Link::Stream(..)), .. }) => {
                self.end(serial, CallEnd { error: Some(ErrorClass::Lost), ..CallEnd::default() }, None);
            }
            _ => self.fail(serial, ErrorClass::Lost, None, now),
        }
    }

    fn withdraw(&mut self, serial: u64) {
        self.take_withdrawn(serial);
    }

    /// Ends a call that does not count, and returns it.
    fn take_withdrawn(&mut self, serial: u64) -> Option<Call> {
        let mut call = self.remove(serial)?;
        if std::mem::take(&mut call.is_announced) && call.is_tool_call() {
            self.reporter.report(&call, CallEvent::Withdrawn);
        }
        Some(call)
    }
}

/// Whether an error says that the client has named a resource or prompt that does not exist. Python's SDKs give it no code.
fn names_missing_item(text: &[u8]) -> bool {
    let text = text[..text.len().min(MAX_LABEL)].to_ascii_lowercase();
    let phrases = ["unknown resource", "unknown prompt", "resource not found", "prompt not found"];
    phrases.iter().any(|phrase| memchr::memmem::find(&text, phrase.as_bytes()).is_some())
}

fn outcome(answer: &Answer) -> CallEnd<'_> {
    let error = match answer {
        Answer { is_rpc_error: true, code, text, .. } => {
            ErrorClass::from_code(code.unwrap_or(0), text).or(Some(ErrorClass::Protocol))
        }
        Answer { is_tool_error: true, text, .. } => Some(ErrorClass::from_text(text)),
        _ => None,
    };
    CallEnd { error, code: answer.code, text: &answer.text, ..CallEnd::default() }
}

fn hash_id(id: &RequestId) -> u64 {
    xxh3_64_with_seed(&id.text, u64::from(id.is_string))
}

fn request_link(channel: &Channel, id: &RequestId) -> Link {
    Link::Request(channel.scope, hash_id(id), channel.exchange)
}

fn task_link(channel: &Channel, message: &Message) -> Link {
    Link::Task(durable(channel.scope), xxh3_64(&message.task.id))
}

/// The scope of ids that outlive an exchange: those of tasks and events.
fn durable(scope: Scope) -> Scope {
    match scope {
        Scope::Exchange(_) => Scope::Process,
        other => other,
    }
}

fn truncated(text: &[u8], limit: usize) -> Box<str> {
    let text = String::from_utf8_lossy(text);
    text[..text.floor_char_boundary(limit)].into()
}

/// A short text that many calls share; `None` if it is empty.
pub fn label(text: &[u8]) -> Option<Arc<str>> {
    (!text.is_empty()).then(|| truncated(text, MAX_LABEL).into())
}

/// A user's name; `None` if it is empty. Names such as Amazon's differ only at their end.
pub fn user_name(text: &[u8]) -> Option<Arc<str>> {
    (!text.is_empty()).then(|| truncated(text, MAX_USER).into())
}

/// The start of a text, with its secrets masked.
pub fn masked(text: &[u8]) -> Box<str> {
    // The patterns are compiled on first use, which the default options never cause.
    if text.is_empty() {
        return Box::default();
    }
    truncated(mask_log_text(&String::from_utf8_lossy(text)).as_bytes(), MAX_TEXT)
}

/// The ids in a W3C `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace.
    pub trace_id: u128,
    /// The client's span; 0 if the header has no valid one.
    pub span_id: u64,
}

impl TraceParent {
    /// Reads `VERSION-TRACE-PARENT-FLAGS`.
    pub fn parse(text: &[u8]) -> Option<TraceParent> {
        fn id<const N: usize>(digits: Option<&[u8]>) -> Option<[u8; N]> {
            let mut bytes = [0; N];
            hex::decode_to_slice(digits?, &mut bytes).ok().map(|()| bytes)
        }
        let mut parts = text.split(|byte| *byte == b'-').skip(1);
        let trace_id = id(parts.next()).map(u128::from_be_bytes).filter(|id| *id != 0)?;
        Some(TraceParent { trace_id, span_id: id(parts.next()).map_or(0, u64::from_be_bytes) })
    }
}

#[cfg(test)]
mod tests;
