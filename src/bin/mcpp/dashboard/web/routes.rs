//! The route table, and the headers of all responses.

use std::io::Read as _;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use serde::Deserialize;

use super::access::{Access, Caller};
use super::changes::Changes;
use super::params::Params;
use super::problem::{Problem, to_body};
use super::protocol::Session;
use super::search::Search;
use super::state::WebState;
use super::{download, histogram, line_pages, reports, server_page, sessions, stream};
use crate::watch::fleet::snapshot::live::Operation;
use mcpp::base::event::{BoxFuture, unix_now};
use mcpp::base::lexer::percent::decode_lossy;
use mcpp::base::net::http_server::{Handler, ServerRequest, ServerResponse, response};

const PAGE: &str = include_str!("page.html");

const MAX_BODY_BYTES: usize = 4096;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The page's own policy is in its `<meta>`, where browsers ignore `frame-ancestors`.
const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", "frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store, no-transform"),
];

#[derive(Clone, Copy)]
enum Route {
    Page,
    Login,
    Logout,
    Session,
    Stream,
    Search,
    Lines,
    Record,
    Histogram,
    Download,
    Query,
    Report,
    Sessions,
    Server,
    Usage,
    Advice,
    Container(Operation),
    Silence,
    EndSilence,
}

/// Methods and paths. `KEY` may have slashes, because proxies decode them, so its shortest path comes last.
const ROUTES: [(&str, &str, Route); 21] = [
    ("GET", "/", Route::Page),
    ("HEAD", "/", Route::Page),
    ("POST", "/api/login", Route::Login),
    ("POST", "/api/logout", Route::Logout),
    ("GET", "/api/session", Route::Session),
    ("GET", "/api/stream", Route::Stream),
    ("GET", "/api/search", Route::Search),
    ("GET", "/api/lines", Route::Lines),
    ("GET", "/api/record", Route::Record),
    ("GET", "/api/histogram", Route::Histogram),
    ("GET", "/api/download", Route::Download),
    ("GET", "/api/query", Route::Query),
    ("GET", "/api/report", Route::Report),
    ("GET", "/api/sessions", Route::Sessions),
    ("POST", "/api/silences", Route::Silence),
    ("DELETE", "/api/silences", Route::EndSilence),
    ("GET", "/api/servers/KEY/usage", Route::Usage),
    ("GET", "/api/servers/KEY/advice", Route::Advice),
    ("POST", "/api/servers/KEY/restart", Route::Container(Operation::Restart)),
    ("POST", "/api/servers/KEY/stop", Route::Container(Operation::Stop)),
    ("GET", "/api/servers/KEY", Route::Server),
];

/// Finds a request's route and key.
fn find(head: &Parts, path: &str) -> Option<(Route, String)> {
    ROUTES.iter().filter(|(method, ..)| head.method == *method).find_map(|(_, pattern, route)| {
        let key = match pattern.split_once("KEY") {
            Some((start, end)) => path.strip_prefix(start)?.strip_suffix(end)?,
            None => (path == *pattern).then_some("")?,
        };
        Some((*route, decode_lossy(key)))
    })
}

/// The members of all request bodies.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RequestBody {
    token: String,
    server: String,
    target: String,
    duration: String,
}

async fn read_body(body: Incoming) -> Result<RequestBody, Problem> {
    let Ok(Ok(body)) = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await
    else {
        return Err(Problem::invalid(format!(
            "the body is incomplete, or longer than {MAX_BODY_BYTES} bytes"
        )));
    };
    serde_json::from_slice(&body.to_bytes())
        .map_err(|error| Problem::invalid(format!("invalid body: {error}")))
}

/// Responds to all requests.
pub(super) struct Routes {
    pub(super) access: Access,
    pub(super) state: Arc<WebState>,
}

impl Handler for Routes {
    fn call(&self, peer: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        Box::pin(async move {
            let result = self.respond(peer, request).await;
            let mut response = result.unwrap_or_else(|problem| json(problem.status, to_body(&problem)));
            let challenge =
                (response.status() == StatusCode::UNAUTHORIZED).then_some(("www-authenticate", "Bearer"));
            for (name, value) in HEADERS.into_iter().chain(challenge) {
                response.headers_mut().insert(name, HeaderValue::from_static(value));
            }
            response
        })
    }
}

impl Routes {
    async fn respond(&self, peer: SocketAddr, request: ServerRequest) -> Result<ServerResponse, Problem> {
        let Routes { access, state } = self;
        let (head, body) = request.into_parts();
        let caller = access.check(peer.ip(), &head, unix_now())?;
        let (route, key) = find(&head, access.own_path(head.uri.path()))
            .ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "no such route"))?;
        let body = if head.method.is_safe() { RequestBody::default() } else { read_body(body).await? };
        let params = Params::parse(head.uri.query().unwrap_or_default());
        let user = if let Caller::Named(name) = &caller { Some(name.as_str()) } else { None };
        let allow = &access.config.allow;
        let changes = Changes { state, allow, user, peer: peer.ip() };
        let body = match route {
            Route::Page => return Ok(page(&head)),
            Route::Login => return Ok(with_cookie(access.start_session(&body.token, &head, unix_now())?)),
            Route::Logout => return Ok(with_cookie(access.end_session(&head, unix_now()))),
            Route::Stream => {
                return stream::open(state, &params, access.wait_for_sign_out(&head, unix_now()));
            }
            Route::Download => return download::download(state, &params).await,
            Route::Session => to_body(&Session {
                user: user.map(str::to_owned),
                allow: allow.clone(),
                history: state.history_kind(),
                has_engines: !state.live().engines.is_empty(),
                files: state.recording().map(|recording| recording.describe()),
            }),
            Route::Search => to_body(&Search::from_params(&params).describe()),
            Route::Histogram => histogram::histogram(state, &params, head.uri.to_string()).await?,
            Route::Lines => line_pages::lines(state, &params).await?,
            Route::Record => line_pages::record(state, &params).await?,
            Route::Query => reports::query(state, &params, head.uri.to_string()).await?,
            Route::Report => reports::report(state, &params, head.uri.to_string()).await?,
            Route::Sessions => sessions::sessions(state, &params, head.uri.to_string()).await?,
            Route::Server => server_page::details(state, &key)?,
            Route::Usage => server_page::usage(state, &key, &params).await?,
            Route::Advice => server_page::advice(state, &key).await?,
            Route::Container(operation) => changes.container(operation, &key).await?,
            Route::Silence => changes.silence(&body.server, &body.target, &body.duration)?,
            Route::EndSilence => changes.end_silence(&body.target)?,
        };
        Ok(json(StatusCode::OK, body))
    }
}

fn json(status: StatusCode, body: Bytes) -> ServerResponse {
    response(status, "application/json", body)
}

fn with_cookie(cookie: String) -> ServerResponse {
    let mut response = json(StatusCode::OK, "{}".into());
    response.headers_mut().insert(header::SET_COOKIE, cookie.try_into().expect("a cookie is visible ASCII"));
    response
}

fn page(head: &Parts) -> ServerResponse {
    static GZIPPED: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut bytes = Vec::new();
        let mut encoder = flate2::read::GzEncoder::new(PAGE.as_bytes(), flate2::Compression::best());
        encoder.read_to_end(&mut bytes).expect("reading from memory cannot fail");
        bytes
    });
    let codings = head.headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let takes_gzip = codings.is_some_and(|list| list.split(',').any(|coding| coding.trim() == "gzip"));
    let body = if takes_gzip { GZIPPED.as_slice() } else { PAGE.as_bytes() };
    let mut response = response(StatusCode::OK, "text/html; charset=utf-8", body);
    if takes_gzip {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

#[cfg(test)]
mod tests;
