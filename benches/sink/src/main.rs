//! A single-threaded HTTP sink that responds 200 to every POST and counts its bytes and lines.
//!
//! usage: sink PORT [MARKER]
//!
//! GET /count returns `LINES BYTES MARKERS`; GET /reset clears the counts. An unterminated last line counts as a line.
//! With MARKER, the sink decompresses each body and counts the occurrences of that text, which works for any format.
//! BYTES is the size before decompression.
//!
//! POST `/_bulk` mimics Elasticsearch storing every document (two lines each), and GET / identifies the server as
//! Elasticsearch. A PUT of an S3 object counts like a POST.

use std::io::Read as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;

static LINES: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);
static MARKERS: AtomicU64 = AtomicU64::new(0);
static MARKER: OnceLock<String> = OnceLock::new();

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Error> {
    let (head, mut body) = request.into_parts();
    if head.method != Method::POST && !is_object(&head) {
        body.collect().await?;
        return Ok(describe(&head.method, head.uri.path()));
    }
    let (mut lines, mut last) = (0, b'\n');
    let mut count_lines = |text: &[u8]| {
        lines += memchr::memchr_iter(b'\n', text).count();
        last = text.last().copied().unwrap_or(last);
    };
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        BYTES.fetch_add(data.len() as u64, Relaxed);
        match MARKER.get() {
            Some(_) => whole.extend_from_slice(&data),
            None => count_lines(&data),
        }
    }
    if let Some(marker) = MARKER.get() {
        let text = decompress(&head, whole)?;
        count_lines(&text);
        MARKERS.fetch_add(memchr::memmem::find_iter(&text, marker).count() as u64, Relaxed);
    }
    lines += usize::from(last != b'\n');
    LINES.fetch_add(lines as u64, Relaxed);
    if head.uri.path() == "/_bulk" {
        let items = vec![r#"{"create":{"status":201}}"#; lines / 2].join(",");
        return Ok(json(format!(r#"{{"errors":false,"items":[{items}]}}"#)));
    }
    Ok(Response::builder().header("etag", "\"0\"").body(Full::default())?)
}

fn is_object(head: &hyper::http::request::Parts) -> bool {
    head.uri.path().ends_with(".ndjson.gz")
}

/// Undoes gzip, or the Snappy of Loki's protobuf.
fn decompress(head: &hyper::http::request::Parts, body: Vec<u8>) -> Result<Vec<u8>, Error> {
    if is_object(head) || head.headers.get("content-encoding").is_some_and(|name| name == "gzip") {
        let mut text = Vec::with_capacity(8 * body.len());
        flate2::bufread::GzDecoder::new(body.as_slice()).read_to_end(&mut text)?;
        return Ok(text);
    }
    match head.uri.path() {
        "/loki/api/v1/push" => Ok(snap::raw::Decoder::new().decompress_vec(&body)?),
        _ => Ok(body),
    }
}

/// Answers a request that carries no events.
fn describe(method: &Method, path: &str) -> Response<Full<Bytes>> {
    let counts = [&LINES, &BYTES, &MARKERS];
    let mut response = Response::default();
    match path {
        "/" => return json(r#"{"version":{"number":"8.0.0"},"tagline":"You Know, for Search"}"#.to_owned()),
        "/count" => *response.body_mut() = counts.map(|count| count.load(Relaxed).to_string()).join(" ").into(),
        "/reset" => counts.iter().for_each(|count| count.store(0, Relaxed)),
        // An index template does not exist, and may be created.
        _ if method == Method::GET => *response.status_mut() = StatusCode::NOT_FOUND,
        _ => {}
    }
    response
}

fn json(text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/json"));
    response
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::io::Result<()> {
    let port = std::env::args().nth(1).and_then(|port| port.parse::<u16>().ok());
    let port = port.ok_or_else(|| std::io::Error::other("usage: sink PORT [MARKER]"))?;
    if let Some(marker) = std::env::args().nth(2) {
        MARKER.get_or_init(|| marker);
    }
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(async move {
            // Ignore errors from clients that disconnect mid-request.
            let served = http1::Builder::new().max_buf_size(1 << 20).serve_connection(TokioIo::new(stream), service_fn(respond));
            drop(served.await);
        });
    }
}
