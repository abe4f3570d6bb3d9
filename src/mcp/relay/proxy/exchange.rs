//! One HTTP request with its response, as the call table sees it: its session, its messages and its end.
//!
//! The exchange ends when both of its bodies are dropped, so a client that leaves at any point is noticed.

use std::collections::hash_map::Entry;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::http::{request, response};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use xxhash_rust::xxh3::xxh3_64;

use super::requester::{Requester, access_request};
use super::{Proxy, headers};
use crate::base::config::http_defaults::error_words;
use crate::base::lexer::sse::{EventParser, EventPart, append_up_to};
use crate::base::net::host::split_origin;
use crate::mcp::answer_check::Delivery;
use crate::mcp::relay::call_table::{AccessRequest, Channel, ExchangeEnd, Scope, TraceParent, label};
use crate::mcp::relay::scanner::{Message, Scanner};

const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");
const PROTOCOL_VERSION: HeaderName = HeaderName::from_static("mcp-protocol-version");
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Bytes kept of the body of an HTTP error.
const MAX_ERROR_BODY: usize = 4 << 10;

/// A shorter part of a request's address is an ordinary word, such as `token`.
const MIN_SECRET: usize = 8;

/// Maximum number of messages that wait for the end of their event.
const MAX_UNDISPATCHED: usize = 64;

/// An exchange in progress.
#[derive(Debug)]
pub(super) struct Exchange {
    pub proxy: Arc<Proxy>,
    method: Method,
    uri: Uri,
    session_id: Option<HeaderValue>,
    access: Option<AccessRequest>,
    state: Mutex<ExchangeState>,
}

#[derive(Debug)]
struct ExchangeState {
    channel: Channel,
    requests: Scanner,
    /// Whether the request has a message that expects an answer.
    has_request: bool,
    error_body: Vec<u8>,
    responses: Scanner,
    /// The parser of the response, if it is an event stream.
    events: Option<EventParser>,
    /// The messages of the current event, which a client gets only at its end, or of the current piece of a body.
    undispatched: Vec<Message>,
    is_compressed: bool,
    /// Hash of the id from which the stream can be resumed.
    last_event: Option<u64>,
    /// Hash of the endpoint that this stream has named.
    endpoint: Option<u64>,
    end: ExchangeEnd,
}

impl Exchange {
    /// Begins the exchange of a request.
    pub fn begin(proxy: &Arc<Proxy>, from: &Requester, head: &request::Parts) -> Arc<Exchange> {
        let exchange = proxy.last_exchange.fetch_add(1, Ordering::Relaxed) + 1;
        let header = |name| head.headers.get(name).map(HeaderValue::as_bytes);
        let endpoint = || {
            let endpoint = endpoint_hash(head.uri.path_and_query()?.as_str().as_bytes());
            (head.method == Method::POST && lock(&proxy.endpoints).contains_key(&endpoint))
                .then_some(endpoint)
        };
        let endpoint = endpoint();
        let session = endpoint.or_else(|| header(SESSION_ID).map(xxh3_64));
        let channel = Channel {
            scope: session.map_or(Scope::Exchange(exchange), Scope::Session),
            exchange,
            is_endpoint: endpoint.is_some(),
            address: Some(from.address),
            user: from.user.clone(),
            agent: header(hyper::header::USER_AGENT).map_or(0, xxh3_64),
            credentials: from.credentials,
            is_probe: from.is_probe,
            target: head.uri.path_and_query().map_or(0, |target| xxh3_64(target.as_str().as_bytes())),
            version: header(PROTOCOL_VERSION).and_then(label),
            parent: header(TRACEPARENT).and_then(TraceParent::parse),
            ..Channel::default()
        };
        if head.method != Method::GET {
            proxy.unfinished.fetch_add(1, Ordering::Relaxed);
        }
        let state = ExchangeState {
            channel,
            requests: Scanner::new(proxy.watcher.options.arguments),
            has_request: false,
            error_body: Vec::new(),
            responses: Scanner::new(proxy.watcher.options.results),
            events: None,
            undispatched: Vec::new(),
            is_compressed: false,
            last_event: header(LAST_EVENT_ID).filter(|_| head.method == Method::GET).map(xxh3_64),
            endpoint: None,
            end: ExchangeEnd::ClientLeft,
        };
        Arc::new(Exchange {
            proxy: proxy.clone(),
            method: head.method.clone(),
            uri: head.uri.clone(),
            session_id: head.headers.get(SESSION_ID).cloned(),
            access: access_request(head),
            state: Mutex::new(state),
        })
    }

    /// Scans a piece of the request's body.
    pub fn on_request_data(&self, piece: &[u8]) {
        if self.method != Method::POST {
            return;
        }
        let ExchangeState { requests, has_request, channel, .. } = &mut *lock(&self.state);
        requests.push(piece, |message| {
            *has_request |= message.id.is_some() && !message.method.is_empty();
            self.proxy.watcher.table().on_client_message(channel, &message, Instant::now())
        });
    }

    /// Whether the body has an MCP request, as far as it has been scanned.
    pub fn has_request(&self) -> bool {
        lock(&self.state).has_request
    }

    /// Applies the response's status and headers. Returns whether its body may be a stream of the old SSE transport.
    pub fn on_response_head(&self, head: &response::Parts) -> bool {
        let state = &mut *lock(&self.state);
        let channel = &mut state.channel;
        channel.status = Some(head.status);
        state.is_compressed = headers::is_compressed(&head.headers);
        state.events = is_event_stream(&head.headers).then(EventParser::default);
        if state.events.is_none() {
            channel.delivery = Delivery::of_body(
                head.status,
                head.headers.get(CONTENT_TYPE).map_or(&[], HeaderValue::as_bytes),
            );
        }
        let is_stream = self.method == Method::GET && head.status.is_success() && state.events.is_some();
        let mut table = self.proxy.watcher.table();
        match channel.scope {
            Scope::Session(_) if self.method == Method::DELETE && head.status.is_success() => {
                table.on_session_end(channel.scope, true, Instant::now());
            }
            // The session has expired, or only the path is wrong.
            Scope::Session(_) if head.status == StatusCode::NOT_FOUND => {
                table.on_session_expired(channel.scope, Instant::now());
            }
            Scope::Exchange(_) if let Some(session) = head.headers.get(SESSION_ID) => {
                table.on_session_start(channel.scope, Scope::Session(xxh3_64(session.as_bytes())));
            }
            _ => {}
        }
        if let Some(event) = state.last_event.filter(|_| is_stream) {
            channel.scope = table.on_resume(channel, event);
        }
        is_stream && !state.is_compressed && matches!(channel.scope, Scope::Exchange(_))
    }

    /// Makes this stream the session of the requests that are posted to `url`.
    pub fn on_endpoint(&self, url: &[u8]) {
        let endpoint = endpoint_hash(&url[split_origin(url).map_or(0, |(_, length)| length)..]);
        let mut state = lock(&self.state);
        (state.endpoint, state.channel.scope) = (Some(endpoint), Scope::Session(endpoint));
        *lock(&self.proxy.endpoints).entry(endpoint).or_default() += 1;
    }

    /// Scans a piece of the response's body.
    pub fn on_response_data(&self, piece: &[u8]) {
        let ExchangeState {
            responses,
            events,
            undispatched,
            channel,
            last_event,
            error_body,
            is_compressed: false,
            ..
        } = &mut *lock(&self.state)
        else {
            return;
        };
        if channel.status.is_some_and(|status| status.as_u16() >= 400) {
            append_up_to(error_body, piece, MAX_ERROR_BODY);
        }

        let on_message = |channel: &Channel, message| {
            self.proxy.watcher.table().on_server_message(channel, &message, Instant::now())
        };
        let Some(events) = events else {
            responses.push(piece, |message| undispatched.push(message));
            if responses.has_surplus() {
                channel.delivery = Delivery::WithSurplus;
            }
            return undispatched.drain(..).for_each(|message| on_message(channel, message));
        };
        events.push(piece, |part| match part {
            EventPart::Data(data) => responses.push(data, |message| {
                undispatched.push(message);
                if undispatched.len() > MAX_UNDISPATCHED {
                    undispatched.drain(..).for_each(|message| on_message(channel, message));
                }
            }),
            EventPart::End { id, name } => {
                channel.delivery =
                    if responses.has_surplus() { Delivery::WithSurplus } else { Delivery::of_event(name) };
                undispatched.drain(..).for_each(|message| on_message(channel, message));
                channel.delivery = Delivery::Usual;
                responses.reset();
                if !id.is_empty() {
                    *last_event = Some(xxh3_64(id));
                }
            }
        });
    }

    /// Masks the request's path, query and session id, which an error page may repeat.
    fn without_secrets(&self, text: &[u8]) -> Box<[u8]> {
        let session_id = self.session_id.as_ref().and_then(|id| id.to_str().ok());
        let values = self.uri.query().into_iter().flat_map(|query| query.split(['&', '=']));
        let parts = self.uri.path().split('/').chain(values).chain(session_id);

        let mask = |text: String, secret| text.replace(secret, "***");
        let text = String::from_utf8_lossy(text).into_owned();
        parts.filter(|part| part.len() >= MIN_SECRET).fold(text, mask).into_bytes().into()
    }

    /// Notes that the server has ended the response. Some clients take that for the end of the last event.
    pub fn complete(&self) {
        let state = &mut *lock(&self.state);
        for message in state.undispatched.drain(..) {
            self.proxy.watcher.table().on_server_message(&state.channel, &message, Instant::now());
        }

        state.end = match state.events {
            _ if state.is_compressed => ExchangeEnd::Opaque,
            Some(_) => ExchangeEnd::StreamClosed,
            None => ExchangeEnd::Complete,
        };
    }

    /// Notes that the server is unreachable or its connection has broken.
    pub fn break_off(&self) {
        lock(&self.state).end = ExchangeEnd::Broken;
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let (mut state, now) = (lock(&self.state), Instant::now());
        if !state.error_body.is_empty() {
            state.channel.error_text = self.without_secrets(&error_words(&state.error_body));
        }

        let mut table = self.proxy.watcher.table();
        if let Some(request) = self.access.filter(|_| !state.has_request) {
            table.on_access_end(request, &state.channel, state.end);
        }
        table.on_exchange_end(&state.channel, state.end, state.last_event, now);
        if let Some(endpoint) = state.endpoint
            && let Entry::Occupied(mut streams) = lock(&self.proxy.endpoints).entry(endpoint)
        {
            *streams.get_mut() -= 1;
            if *streams.get() == 0 {
                streams.remove();
                table.on_session_end(state.channel.scope, state.end == ExchangeEnd::ClientLeft, now);
            }
        }
        if self.method != Method::GET {
            self.proxy.unfinished.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Identifies an endpoint by its query, or else its last path segment, because an ingress may add a path prefix.
fn endpoint_hash(target: &[u8]) -> u64 {
    let last_segment = || memchr::memrchr(b'/', target.strip_suffix(b"/").unwrap_or(target));
    xxh3_64(&target[memchr::memchr(b'?', target).or_else(last_segment).map_or(0, |at| at + 1)..])
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    const TYPE: &[u8] = b"text/event-stream";
    let start = headers.get(CONTENT_TYPE).and_then(|value| value.as_bytes().get(..TYPE.len()));
    start.is_some_and(|start| start.eq_ignore_ascii_case(TYPE))
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
