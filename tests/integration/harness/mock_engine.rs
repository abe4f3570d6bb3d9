//! A mock container engine on a Unix socket.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

/// A scripted response.
pub enum Reply {
    /// A status with a JSON body.
    Json(u16, Value),
    /// Sends these raw bytes, including headers, then closes the connection.
    Bytes(Vec<u8>),
    /// Sends these raw bytes, then hangs.
    Hang(Vec<u8>),
    /// Sends these raw parts with a pause after each, then hangs.
    Paced(Vec<Vec<u8>>, Duration),
}

/// A running mock container engine. Its socket is removed on drop.
pub struct MockEngine {
    dir: tempfile::TempDir,
    requests: Arc<Mutex<Vec<String>>>,
}

impl MockEngine {
    /// Starts a mock that passes each request path to `handler`, with one thread per connection.
    pub fn start(handler: impl Fn(&str) -> Reply + Send + Sync + 'static) -> MockEngine {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("engine.sock")).unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (handler, recorded) = (Arc::new(handler), requests.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let Ok(stream) = stream else { return };
                let (handler, recorded) = (handler.clone(), recorded.clone());
                std::thread::spawn(move || serve(stream, &*handler, &recorded));
            }
        });
        MockEngine { dir, requests }
    }

    /// Starts a mock that lists `containers` and serves `/version`, `/info` and `/events`. `other` sees every path
    /// first, without the API version prefix.
    pub fn with_containers(
        containers: Value,
        other: impl Fn(&str) -> Option<Reply> + Send + Sync + 'static,
    ) -> MockEngine {
        MockEngine::start(move |path| {
            let path = path.strip_prefix("/v1.41").unwrap_or(path);
            if let Some(reply) = other(path) {
                return reply;
            }
            match path.split('?').next().unwrap() {
                "/version" => Reply::Json(200, version()),
                "/info" => {
                    Reply::Json(200, json!({ "NCPU": 4, "MemTotal": 8_000_000_000u64, "Name": "there" }))
                }
                "/containers/json" => Reply::Json(200, containers.clone()),
                "/events" => Reply::Bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".to_vec()),
                _ => Reply::Json(404, json!({ "message": format!("no such path: {path}") })),
            }
        })
    }

    /// Starts a mock with the running container `shop`. `log` answers the requests for its log.
    pub fn with_one_log(driver: &str, log: impl Fn(&str) -> Reply + Send + Sync + 'static) -> MockEngine {
        let inspected = json!({
            "Id": "shop",
            "Name": "/shop",
            "State": { "Status": "running" },
            "HostConfig": { "LogConfig": { "Type": driver, "Config": {} } },
        });
        let listed = json!([{ "Id": "shop", "Names": ["/shop"], "State": "running" }]);
        MockEngine::with_containers(listed, move |path| match path.split('?').next()? {
            "/events" => Some(Reply::Hang(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec())),
            "/containers/shop/json" => Some(Reply::Json(200, inspected.clone())),
            "/containers/shop/logs" => Some(log(path)),
            _ => None,
        })
    }

    /// Its socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("engine.sock")
    }

    /// The directory that contains the socket.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Its address.
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The paths requested so far.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

/// Docker's `/version` response.
pub fn version() -> Value {
    json!({ "Version": "20.10.24", "ApiVersion": "1.41", "MinAPIVersion": "1.12",
        "Components": [{ "Name": "Engine" }] })
}

/// A log response with the lines `order NUMBER`, each with `padding` further bytes. Unless it `ends`, it is that of a follower.
pub fn log_response(numbers: impl Iterator<Item = u32>, padding: usize, ends: bool) -> Vec<u8> {
    let mut response = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    for number in numbers {
        let line = format!("2026-01-27T16:47:00.{:09}Z order {number} {}\n", number + 1, "x".repeat(padding));
        response.extend(format!("{:x}\r\n\x01\0\0\0", line.len() + 8).bytes());
        response.extend((line.len() as u32).to_be_bytes());
        response.extend(format!("{line}\r\n").bytes());
    }
    if ends {
        response.extend(b"0\r\n\r\n");
    }
    response
}

/// Reads a request and returns its path, or `None` at EOF.
pub fn read_path(stream: &mut impl Read) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        if stream.read(&mut byte).ok()? == 0 {
            return None;
        }
        head.push(byte[0]);
    }
    Some(String::from_utf8(head).unwrap().split(' ').nth(1)?.to_owned())
}

/// Serializes a complete HTTP response.
pub fn to_bytes(status: u16, body: &Value) -> Vec<u8> {
    let body = body.to_string();
    let head = format!(
        "HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.into_bytes(), body.into_bytes()].concat()
}

fn serve(mut stream: UnixStream, handler: &dyn Fn(&str) -> Reply, requests: &Mutex<Vec<String>>) {
    while let Some(path) = read_path(&mut stream) {
        requests.lock().unwrap().push(path.clone());
        // Ignore client disconnects.
        match handler(&path) {
            Reply::Json(status, body) => {
                if stream.write_all(&to_bytes(status, &body)).is_err() {
                    return;
                }
            }
            Reply::Bytes(bytes) => {
                drop(stream.write_all(&bytes));
                return;
            }
            Reply::Paced(parts, pause) => {
                for part in parts {
                    drop(stream.write_all(&part));
                    std::thread::sleep(pause);
                }
                drop(stream.read(&mut [0]));
                return;
            }
            Reply::Hang(bytes) => {
                drop(stream.write_all(&bytes));
                // Block until the client disconnects.
                drop(stream.read(&mut [0]));
                return;
            }
        }
    }
}
