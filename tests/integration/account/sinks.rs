//! The destinations of the sinks.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::Break::{self, Absent, GoneLater, Hanging, RefusingCredentials, RefusingEverything};
use super::sources::{self, Listener};
use super::{Breaks, Rig};
use crate::harness::gate::{Gate, GateState};
use crate::harness::lumberjack::Lumberjack;
use crate::harness::mock_server::{HttpReply, MockServer, RecordedRequest};

/// Every way in which a server can fail a sink.
pub(super) const SERVER_BREAKS: &[Break] =
    &[Absent, GoneLater, Hanging, RefusingCredentials, RefusingEverything];

pub(super) fn breaks(kind: &str) -> Breaks {
    match kind {
        "elasticsearch" | "http" | "loki" | "otlp" | "prometheus_remote_write" | "s3" => {
            (SERVER_BREAKS, |kind, _| Box::new(WebServer::start(kind)))
        }
        #[cfg(feature = "kafka")]
        "kafka" => (SERVER_BREAKS, |_, _| Box::new(super::kafka::Brokers::for_sink())),
        // The protocol has neither credentials nor rejections.
        "logstash" => (&[Absent, GoneLater, Hanging], |_, _| Box::new(BeatsServer::start())),
        "file" => (&[GoneLater], |_, dir| Box::new(Archive(dir.join("archive")))),
        "console" => (&[Hanging], |_, dir| Box::new(Pipe::new(dir))),
        "prometheus" => (&[Absent], |kind, _| Box::new(Listener::new(kind))),
        // They have no other side.
        "blackhole" | "summary" => (&[], |_, _| unreachable!("there is no break")),
        _ => panic!("say how the sink {kind} can break"),
    }
}

/// A server for the sinks that speak HTTP.
struct WebServer {
    kind: &'static str,
    gate: Gate,
    refusal: Arc<Mutex<Option<u16>>>,
    stored: Arc<Mutex<String>>,
    _server: MockServer,
}

fn accept(kind: &str, request: &RecordedRequest) -> HttpReply {
    match kind {
        "elasticsearch" => {
            let items = vec![json!({ "create": { "status": 201 } }); request.lines().len() / 2];
            HttpReply::json(200, &json!({ "errors": false, "items": items }))
        }
        "loki" => HttpReply::status(204),
        "otlp" => HttpReply::json(200, &json!({})),
        _ => HttpReply::Full(200, vec![("ETag", "\"1\"".to_owned())], Vec::new()),
    }
}

impl WebServer {
    fn start(kind: &'static str) -> WebServer {
        let refusal = Arc::new(Mutex::new(None));
        let stored = Arc::new(Mutex::new(String::new()));
        let (refused, kept) = (refusal.clone(), stored.clone());
        let server = MockServer::start(move |request| {
            if let Some(status) = *refused.lock().unwrap() {
                return HttpReply::status(status);
            }

            let unpacked = snap::raw::Decoder::new().decompress_vec(&request.body);
            kept.lock()
                .unwrap()
                .push_str(&String::from_utf8_lossy(unpacked.as_ref().unwrap_or(&request.body)));
            accept(kind, request)
        });

        let gate = Gate::start(&format!("127.0.0.1:{}", server.port()));
        WebServer { kind, gate, refusal, stored, _server: server }
    }
}

impl Rig for WebServer {
    fn component(&self) -> Value {
        let url = format!("http://{}", self.gate.address);
        let delivery = json!({ "retry_most": "2s", "linger": "100ms" });
        let keys = json!({ "aws": { "access_key_id": "id", "secret_access_key": "secret" } });
        let settings = match self.kind {
            "elasticsearch" => json!({ "endpoints": [url] }),
            "otlp" => json!({ "url": url, "protocol": "http/json" }),
            "s3" => json!({ "endpoint": url, "bucket": "logs", "compression": "none", "auth": keys }),
            "prometheus_remote_write" => {
                // Each line is the label of a series.
                let counter = json!({ "counter": "lines_total", "labels": ["number"] });
                let number = json!({ "set": { "number": "capture(message, '(<<[0-9]+>>)')" } });
                let stages = json!([number, { "metrics": { "own": [counter], "tools": false } }]);
                return json!({ "stages": stages, self.kind: { "url": url, "every": "1s" } });
            }
            _ => json!({ "url": url }),
        };
        json!({ self.kind: settings, "delivery": delivery })
    }

    fn apply(&mut self, kind: Break) {
        match kind {
            RefusingCredentials => *self.refusal.lock().unwrap() = Some(401),
            RefusingEverything => *self.refusal.lock().unwrap() = Some(400),
            _ => self.gate.set(sources::gate_state(kind)),
        }
    }

    fn repair(&mut self, _: Break) {
        *self.refusal.lock().unwrap() = None;
        self.gate.set(GateState::Open);
    }

    fn received(&mut self, _: &Path) -> String {
        self.stored.lock().unwrap().clone()
    }
}

struct BeatsServer {
    server: Lumberjack,
    gate: Gate,
}

impl BeatsServer {
    fn start() -> BeatsServer {
        let server = Lumberjack::start(&[]);
        BeatsServer { gate: Gate::start(&server.address), server }
    }
}

impl Rig for BeatsServer {
    fn component(&self) -> Value {
        json!({ "logstash": { "hosts": [self.gate.address] }, "delivery": { "retry_most": "2s" } })
    }

    fn apply(&mut self, kind: Break) {
        self.gate.set(sources::gate_state(kind));
    }

    fn repair(&mut self, _: Break) {
        self.gate.set(GateState::Open);
    }

    fn received(&mut self, _: &Path) -> String {
        self.server.messages().concat()
    }
}

/// A directory whose place a file takes.
struct Archive(PathBuf);

impl Rig for Archive {
    fn component(&self) -> Value {
        json!({ "file": { "path": self.0.join("out.log") } })
    }

    fn apply(&mut self, _: Break) {
        std::fs::rename(&self.0, self.0.with_extension("away")).unwrap();
        std::fs::write(&self.0, "").unwrap();
    }

    fn repair(&mut self, _: Break) {
        std::fs::remove_file(&self.0).unwrap();
        std::fs::rename(self.0.with_extension("away"), &self.0).unwrap();
    }

    fn received(&mut self, _: &Path) -> String {
        std::fs::read_to_string(self.0.join("out.log")).unwrap_or_default()
    }
}

/// A named pipe, which hangs once it is full.
struct Pipe {
    path: PathBuf,
    file: File,
    text: String,
}

impl Pipe {
    fn new(dir: &Path) -> Pipe {
        let path = dir.join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();

        let flags = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        let file = File::options().read(true).write(true).custom_flags(flags).open(&path).unwrap();
        Pipe { path, file, text: String::new() }
    }
}

impl Rig for Pipe {
    fn component(&self) -> Value {
        json!({ "console": { "path": self.path, "format": "json" } })
    }

    fn apply(&mut self, _: Break) {
        while self.file.write(&[b'\n'; 64]).is_ok() {}
    }

    /// The next read makes room.
    fn repair(&mut self, _: Break) {}

    fn received(&mut self, _: &Path) -> String {
        // It ends with the error that the pipe is empty.
        drop(self.file.read_to_string(&mut self.text));
        self.text.clone()
    }
}
