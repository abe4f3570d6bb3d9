//! A scriptable mock HTTP server that records its requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

/// A recorded request.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    /// Arrival time.
    pub at: Instant,
    /// The method, such as `POST`.
    pub method: String,
    /// Path and query, or the absolute URL in a proxy request.
    pub path: String,
    /// Headers, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// The decompressed body.
    pub body: Vec<u8>,
}

impl RecordedRequest {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The body parsed as NDJSON.
    pub fn lines(&self) -> Vec<Value> {
        super::export::parse(&self.body)
    }
}

/// A scripted response.
#[derive(Clone, Debug)]
pub enum HttpReply {
    /// Status, extra headers and body.
    Full(u16, Vec<(&'static str, String)>, Vec<u8>),
    /// Sends these raw bytes, including headers, then closes the connection.
    Raw(Vec<u8>),
    /// Sends nothing until the client disconnects.
    Hang,
}

impl HttpReply {
    /// A status without a body.
    pub fn status(status: u16) -> HttpReply {
        HttpReply::Full(status, Vec::new(), Vec::new())
    }

    /// A status with a JSON body.
    pub fn json(status: u16, body: &Value) -> HttpReply {
        HttpReply::Full(
            status,
            vec![("Content-Type", "application/json".to_owned())],
            body.to_string().into_bytes(),
        )
    }

    /// Makes the response end in the middle of its body.
    pub fn truncated(self) -> HttpReply {
        let HttpReply::Full(status, headers, mut body) = self else { return self };
        body.extend_from_slice(b"    ");
        let mut bytes = to_bytes(status, &headers, &body);
        bytes.truncate(bytes.len() - 3);
        HttpReply::Raw(bytes)
    }
}

/// A running mock server. Stops accepting connections on drop.
pub struct MockServer {
    address: std::net::SocketAddr,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
    stop: Arc<AtomicBool>,
    tls: bool,
}

type Handler = dyn Fn(&RecordedRequest) -> HttpReply + Send + Sync;

impl MockServer {
    /// Starts a server that passes each request to `handler`.
    pub fn start(handler: impl Fn(&RecordedRequest) -> HttpReply + Send + Sync + 'static) -> MockServer {
        MockServer::listen(None, Arc::new(handler))
    }

    /// Like `start`, with TLS. `config` may require client certificates.
    pub fn start_tls(
        config: Arc<rustls::ServerConfig>,
        handler: impl Fn(&RecordedRequest) -> HttpReply + Send + Sync + 'static,
    ) -> MockServer {
        MockServer::listen(Some(config), Arc::new(handler))
    }

    fn listen(tls: Option<Arc<rustls::ServerConfig>>, handler: Arc<Handler>) -> MockServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (requests, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (recorded, stopped, is_tls) = (requests.clone(), stop.clone(), tls.is_some());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let Ok(stream) = stream else { return };
                if stopped.load(Ordering::SeqCst) {
                    return;
                }
                let (handler, recorded, tls) = (handler.clone(), recorded.clone(), tls.clone());
                std::thread::spawn(move || {
                    // Ignore client disconnects.
                    let _ = match tls {
                        Some(config) => {
                            let session = rustls::ServerConnection::new(config).unwrap();
                            serve(rustls::StreamOwned::new(session, stream), &*handler, &recorded)
                        }
                        None => serve(stream, &*handler, &recorded),
                    };
                });
            }
        });
        MockServer { address, requests, stop, tls: is_tls }
    }

    /// `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls { "https" } else { "http" }, self.address)
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The requests received so far.
    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.requests.lock().unwrap().clone()
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Connect once to wake the accept loop.
        drop(TcpStream::connect_timeout(&self.address, Duration::from_secs(1)));
    }
}

fn to_bytes(status: u16, headers: &[(&str, String)], body: &[u8]) -> Vec<u8> {
    let mut head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n", body.len());
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    [head.as_bytes(), b"\r\n", body].concat()
}

fn serve(
    stream: impl Read + Write,
    handler: &Handler,
    requests: &Mutex<Vec<RecordedRequest>>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    while let Some(request) = read(&mut stream)? {
        requests.lock().unwrap().push(request.clone());
        match handler(&request) {
            HttpReply::Full(status, headers, body) => {
                let body = if request.method == "HEAD" { Vec::new() } else { body };
                stream.get_mut().write_all(&to_bytes(status, &headers, &body))?;
                stream.get_mut().flush()?;
            }
            HttpReply::Raw(bytes) => {
                stream.get_mut().write_all(&bytes)?;
                return stream.get_mut().flush();
            }
            HttpReply::Hang => {
                return stream.read(&mut [0]).map(drop);
            }
        }
    }
    Ok(())
}

/// Reads the next request on a connection.
fn read(stream: &mut BufReader<impl Read>) -> std::io::Result<Option<RecordedRequest>> {
    let mut line = String::new();
    if stream.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let mut words = line.split_whitespace().map(str::to_owned);
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line)?;
        let Some((name, value)) = line.trim_end().split_once(':') else { break };
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let mut request = RecordedRequest { at: Instant::now(), method, path, headers, body: Vec::new() };
    let length = request.header("content-length").map_or(0, |text| text.parse().unwrap());
    request.body.resize(length, 0);
    stream.read_exact(&mut request.body)?;
    request.body = match request.header("content-encoding") {
        Some("gzip") => {
            let mut plain = Vec::new();
            flate2::read::GzDecoder::new(&request.body[..]).read_to_end(&mut plain)?;
            plain
        }
        Some("zstd") => zstd::stream::decode_all(&request.body[..])?,
        _ => request.body,
    };
    Ok(Some(request))
}
