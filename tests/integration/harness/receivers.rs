//! Receivers of notifications: a real SMTP server and Alertmanager, and HTTP stand-ins that check the documented fields.

use std::collections::{BTreeSet, VecDeque};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::mock_server::{HttpReply, MockServer, RecordedRequest};
use super::{Mcpp, Process, TestDir, scrape, test_dir, wait_for, wait_until, write_file};

/// The secret part of the Slack stand-in's URL.
pub const SLACK_TOKEN: &str = "notARealSlackToken1";
/// The key that the PagerDuty stand-in accepts.
pub const PAGERDUTY_KEY: &str = "not0a0real0integration0key000000";
/// The password that the SMTP server accepts.
pub const SMTP_PASSWORD: &str = "open-sesame";

const TLS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/tls");

/// An HTTP receiver. An invalid request fails the test.
pub struct Inbox {
    server: MockServer,
    path: String,
    state: Arc<Mutex<InboxState>>,
}

#[derive(Default)]
struct InboxState {
    failures: VecDeque<HttpReply>,
    accepted: Vec<Value>,
    invalid: Vec<String>,
}

impl Inbox {
    /// A Slack incoming webhook.
    pub fn slack() -> Inbox {
        Inbox::start(&format!("/services/T01/B01/{SLACK_TOKEN}"), 200, |body| {
            is_text(&body["text"], 4000) && !body["text"].to_string().contains(['<', '>'])
        })
    }

    /// PagerDuty's Events API v2.
    pub fn pagerduty() -> Inbox {
        Inbox::start("/v2/enqueue", 202, |body| {
            let payload = &body["payload"];
            let is_trigger = body["event_action"] == "trigger"
                && is_text(&payload["summary"], 1024)
                && is_text(&payload["source"], 255)
                && is_time(&payload["timestamp"])
                && ["critical", "error", "warning", "info"].iter().any(|name| payload["severity"] == *name);
            (is_trigger || body["event_action"] == "resolve")
                && body["routing_key"] == PAGERDUTY_KEY
                && is_text(&body["dedup_key"], 255)
                && body.to_string().len() <= 512_000
        })
    }

    /// A consumer of Alertmanager's webhook format.
    pub fn webhook() -> Inbox {
        Inbox::start("/alerts", 200, |body| {
            let is_valid = |alert: &Value| is_time(&alert["startsAt"]) && is_time(&alert["endsAt"]);
            body["version"] == "4" && body["alerts"].as_array().is_some_and(|all| all.iter().all(is_valid))
        })
    }

    fn start(path: &str, status: u16, is_valid: fn(&Value) -> bool) -> Inbox {
        let state = Arc::new(Mutex::new(InboxState::default()));
        let (shared, expected) = (state.clone(), path.to_owned());
        let server = MockServer::start(move |request| {
            let mut state = shared.lock().unwrap();
            let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
            let is_json = request.header("content-type") == Some("application/json");
            if request.method != "POST" || request.path != expected || !is_json || !is_valid(&body) {
                state.invalid.push(format!("{} {} {body}", request.method, request.path));
                return HttpReply::status(400);
            }
            state.failures.pop_front().unwrap_or_else(|| {
                state.accepted.push(body);
                HttpReply::status(status)
            })
        });
        Inbox { server, path: path.to_owned(), state }
    }

    /// Answers the next requests with these replies instead of accepting them.
    pub fn failing(self, replies: impl IntoIterator<Item = HttpReply>) -> Inbox {
        self.state.lock().unwrap().failures.extend(replies);
        self
    }

    /// The URL to configure.
    pub fn url(&self) -> String {
        self.server.url() + &self.path
    }

    /// All requests, including failed ones.
    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.server.requests()
    }

    /// The bodies of the accepted requests.
    pub fn messages(&self) -> Vec<Value> {
        let state = self.state.lock().unwrap();
        assert!(state.invalid.is_empty(), "invalid requests: {:#?}", state.invalid);
        state.accepted.clone()
    }

    /// Waits for the message with this index.
    pub fn message(&self, index: usize) -> Value {
        wait_for(&format!("message {index} at {}", self.path), || self.messages().get(index).cloned())
    }

    /// The `dedup_key`s that are triggered and not resolved.
    pub fn open_incidents(&self) -> BTreeSet<String> {
        let mut open = BTreeSet::new();
        for event in self.messages() {
            let key = event["dedup_key"].to_string();
            open.remove(&key);
            open.extend((event["event_action"] == "trigger").then_some(key));
        }
        open
    }
}

fn is_text(value: &Value, max_chars: usize) -> bool {
    value.as_str().is_some_and(|text| (1..=max_chars).contains(&text.chars().count()))
}

fn is_time(value: &Value) -> bool {
    value.as_str().is_some_and(|text| chrono::DateTime::parse_from_rfc3339(text).is_ok())
}

/// Starts a server in `dir` and waits until it is ready.
fn start_server(program: &str, args: &[&str], dir: &TestDir, is_ready: impl Fn() -> bool) -> Process {
    let mut command = Command::new(program);
    command.args(args).env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(dir.path());
    let mut process = Mcpp { command, stdin: None }.start();
    wait_until(program, || is_ready() || !process.is_running());
    assert!(process.is_running(), "{program} failed; run tests/services/up\n{}", process.wait().stderr);
    process
}

/// An SMTP server; see `tests/services/smtp.py`.
pub struct SmtpServer {
    _process: Process,
    dir: TestDir,
    port: u16,
}

impl SmtpServer {
    /// `security` is `none`, `offered`, `broken`, `starttls` or `tls`.
    pub fn start(security: &str) -> SmtpServer {
        SmtpServer::start_with_certificate(security, TLS_DIR)
    }

    /// Uses `server.pem` and `server-key.pem` of `tls_dir`.
    pub fn start_with_certificate(security: &str, tls_dir: &str) -> SmtpServer {
        let (dir, port) = (test_dir(), scrape::port());
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/services/smtp.py");
        let args = [script, security, &port.to_string(), tls_dir, "mail"];
        let process = start_server("/usr/bin/python3", &args, &dir, || dir.path().join("mail").exists());
        SmtpServer { _process: process, dir, port }
    }

    /// The file of the CA that signed the server's certificate.
    pub fn ca() -> String {
        format!("{TLS_DIR}/ca.pem")
    }

    /// The `email` object of `alert-config.json`.
    pub fn settings(&self) -> Value {
        json!({
            "smtp_server": "127.0.0.1", "smtp_port": self.port, "from": "mcpp@example.com", "to": "ops@example.com",
            "username": "mcpp", "password": SMTP_PASSWORD,
        })
    }

    /// The decoded mails: their headers in lower case, `recipients` and `text`.
    pub fn messages(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.dir.path().join("mail")).unwrap();
        text.lines().map_while(|line| serde_json::from_str(line).ok()).collect()
    }
}

/// An Alertmanager that passes every change on to a webhook.
pub struct Alertmanager {
    _process: Process,
    _dir: TestDir,
    port: u16,
    /// The webhook.
    pub inbox: Inbox,
}

impl Alertmanager {
    /// Starts it without alerts.
    pub fn start() -> Alertmanager {
        let (dir, port, inbox) = (test_dir(), scrape::port(), Inbox::webhook());
        let config = json!({
            "route": { "receiver": "inbox", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s" },
            "receivers": [{ "name": "inbox", "webhook_configs": [{ "url": inbox.url() }] }],
        });
        write_file(dir.path(), "config.yml", config.to_string());
        let listen = format!("--web.listen-address=127.0.0.1:{port}");
        let args = ["--config.file=config.yml", "--storage.path=.", "--cluster.listen-address=", &listen];
        let process =
            start_server("prometheus-alertmanager", &args, &dir, || scrape::get(port, "/-/ready").is_some());
        Alertmanager { _process: process, _dir: dir, port, inbox }
    }

    /// Its base URL.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}
