//! A single-threaded HTTP sink that responds 200 to every POST and counts its bytes and lines.
//!
//! usage: sink PORT
//!
//! GET /count returns `LINES BYTES REQUESTS`; GET /reset clears the counts. An unterminated last line counts as a line.
//! POST `/_bulk` mimics Elasticsearch storing every document (two lines each), and GET / identifies the server as
//! Elasticsearch.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;

static LINES: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);
static REQUESTS: AtomicU64 = AtomicU64::new(0);

async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
    if request.method() != Method::POST {
        if request.uri().path() == "/reset" {
            for count in [&LINES, &BYTES, &REQUESTS] {
                count.store(0, Relaxed);
            }
        }
        if request.uri().path() == "/" {
            return Ok(json(r#"{"version":{"number":"8.0.0"},"tagline":"You Know, for Search"}"#.to_owned()));
        }
        let counts = [&LINES, &BYTES, &REQUESTS].map(|count| count.load(Relaxed));
        let text = format!("{} {} {}\n", counts[0], counts[1], counts[2]);
        return Ok(Response::new(Full::new(Bytes::from(text))));
    }
    let bulk = request.uri().path() == "/_bulk";
    let mut body = request.into_body();
    let (mut bytes, mut lines, mut last) = (0u64, 0u64, b'\n');
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.data_ref()
            && let Some(end) = data.last()
        {
            bytes += data.len() as u64;
            lines += memchr::memchr_iter(b'\n', data).count() as u64;
            last = *end;
        }
    }
    lines += u64::from(last != b'\n');
    LINES.fetch_add(lines, Relaxed);
    BYTES.fetch_add(bytes, Relaxed);
    REQUESTS.fetch_add(1, Relaxed);
    if bulk {
        let items = vec![r#"{"create":{"status":201}}"#; lines as usize / 2].join(",");
        return Ok(json(format!(r#"{{"errors":false,"items":[{items}]}}"#)));
    }
    Ok(Response::new(Full::new(Bytes::new())))
}

fn json(text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/json"));
    response
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::io::Result<()> {
    let port = std::env::args().nth(1).and_then(|port| port.parse::<u16>().ok());
    let port = port.ok_or_else(|| std::io::Error::other("usage: sink PORT"))?;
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
