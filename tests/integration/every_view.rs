//! No view shows a planted secret. The views come from the program, so a new one fails here until it is listed.

use std::collections::BTreeSet;
use std::path::Path;

use chrono::{Duration, SecondsFormat, Utc};
use regex::Regex;
use serde_json::{Value, json};

use crate::assistant::Client;
use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::receivers::SmtpServer;
use crate::harness::web::{Dashboard, cursor};
use crate::harness::{Mcpp, TestDir, append, mcpp, test_dir, wait_until, write_file};

/// A copy of a field's value, a password in an address, a provider's token, and a line of a private key.
const SECRETS: [&str; 4] = [
    "Sunflower-Meadow",
    "Harbour-Lantern",
    concat!("ghp", "_aB3dE6gH9jK2mN5pQ8sT1vW4yZ7bC0eF3hJ6"),
    "MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQC7VJTUt9Us8cKj",
];

/// Only [`RULES`] describes these: by a name, by a pattern, and by a field.
const OWN_SECRETS: [&str; 3] = ["Pebble-Orchard", "CUST-QWERTY", "Annabelle"];
const RULES: &str = "redact: { names: [door_word], patterns: ['CUST-[A-Z]+'], fields: [customer] }";

/// Every error has these words, so a view that has them quotes the log.
const WORDS: &str = "turned away";

/// How a command is tested. `SERVER` stands for the container, `FILE` for its export, and `QUERY` for a query.
enum View {
    /// Each of these arguments, in each format. At least one answer quotes the log.
    Quotes(&'static [&'static str]),
    /// The same, but it only counts.
    Counts(&'static [&'static str]),
    /// Another test of this file has it.
    Elsewhere,
    /// It shows what the user's pipeline has made of an event.
    OfPipeline,
    /// It reads no log.
    NoLog,
}

const COMMANDS: [(&str, View); 11] = [
    ("logs", View::Quotes(&["FILE --redact", "SERVER --redact"])),
    ("query", View::Quotes(&["QUERY FILE --redact"])),
    ("analyze", View::Quotes(&["FILE", "SERVER"])),
    ("sessions", View::Quotes(&["FILE", "FILE --id visit", "SERVER --id visit"])),
    ("status", View::Quotes(&["SERVER"])),
    ("alerts", View::Quotes(&["test alerts.yaml FILE"])),
    ("doctor", View::Counts(&["FILE", "SERVER"])),
    ("metrics", View::Counts(&["FILE", "SERVER"])),
    ("analyze-performance", View::Counts(&["SERVER"])),
    ("list", View::Counts(&[""])),
    ("list-deployments", View::Counts(&[""])),
];

fn view_of(command: &str) -> Option<View> {
    match command {
        "dashboard" | "monitor" | "mcp" => Some(View::Elsewhere),
        "run" | "test" | "tap" | "dlq" | "spool" => Some(View::OfPipeline),
        "init" | "check" | "import" | "tools" | "wrap" | "proxy" | "benchmark" | "bundle" | "healthcheck"
        | "deploy" | "promote" | "rollback" | "stop" | "start" | "restart" | "backup" | "restore"
        | "completions" | "man" => Some(View::NoLog),
        _ => COMMANDS.into_iter().find(|(name, _)| *name == command).map(|(_, view)| view),
    }
}

/// A server whose calls fail, with the secrets in their errors and in the lines beside them.
struct Scene {
    dir: TestDir,
    engine: MockEngine,
    secrets: Vec<&'static str>,
}

impl Scene {
    fn both() -> [Scene; 2] {
        [Scene::new(&[]), Scene::new(&OWN_SECRETS)]
    }

    fn new(own: &[&'static str]) -> Scene {
        let dir = test_dir();
        let records = records(own);
        write_file(dir.path(), "shop.log", to_lines(&records));
        write_file(dir.path(), "mcpp-rules.yaml", if own.is_empty() { "" } else { RULES });
        write_file(dir.path(), "alerts.yaml", "notifications: { webhook: 'http://127.0.0.1:9/unused' }");

        let labels = json!({ "template": "shop" });
        let listed = json!([{ "Id": "shop", "Names": ["/shop"], "State": "running", "Labels": labels }]);
        let state = json!({ "Status": "running", "StartedAt": records[0]["time"] });
        let inspected = json!({ "Id": "shop", "Name": "/shop", "State": state, "Config": { "Tty": true, "Labels": labels } });
        let log =
            String::from_iter(records.iter().map(|one| format!("{} {one}\n", one["time"].as_str().unwrap())));
        let engine = MockEngine::with_containers(listed, move |path| match path.split('?').next()? {
            "/containers/shop/json" => Some(Reply::Json(200, inspected.clone())),
            "/containers/shop/logs" => Some(Reply::Bytes(
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{log}", log.len()).into(),
            )),
            _ => None,
        });
        Scene { dir, engine, secrets: [&SECRETS, own].concat() }
    }

    fn command(&self, words: &str) -> Mcpp {
        let words = words.replace("FILE", "shop.log").replace("SERVER", "shop");
        mcpp(words.split_whitespace().map(|word| if word == "QUERY" { "stats count() by raw" } else { word }))
            .env("DOCKER_HOST", &self.engine.host())
            .current_dir(self.dir.path())
    }

    /// Fails on a secret, and returns whether the text quotes the log.
    #[track_caller]
    fn inspect(&self, view: &str, text: &str) -> bool {
        for secret in &self.secrets {
            assert!(!text.contains(secret), "{view} shows {secret}: {text}");
        }
        text.contains(WORDS)
    }
}

fn records(own: &[&str]) -> Vec<Value> {
    let [copied, in_address, token, key] = SECRETS;
    let start = Utc::now() - Duration::seconds(150);
    let mut records = Vec::new();
    for at in 0..40i64 {
        let time = |millis: i64| {
            (start + Duration::milliseconds(3000 * at + millis)).to_rfc3339_opts(SecondsFormat::Nanos, true)
        };
        let text = format!("{WORDS} {copied} {} at db://ann:{in_address}@db with {token}", own.join(" "));
        let key = format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----");

        let level = ["debug", "info", "warn", "error"][at as usize % 4];
        let line = json!({ "time": time(0), "level": level, "msg": format!("{text} {key}") });
        let level = ["info", "error"][at as usize % 2];
        let call = json!({
            "time": time(5), "level": level, "msg": "done", "tool": "login", "isError": true, "duration_ms": 20,
            "error": text, "mcp.session.id": "visit",
        });
        for mut record in [line, call] {
            record["arguments"] = json!({ "password": copied });
            if let [named, _, of_field] = own {
                (record["door_word"], record["customer"]) = (json!(named), json!(of_field));
            }
            records.push(record);
        }
    }
    records
}

fn to_lines(records: &[Value]) -> String {
    String::from_iter(records.iter().map(|record| format!("{record}\n")))
}

/// The first group of each match.
fn matches(pattern: &str, text: &str) -> Vec<String> {
    Vec::from_iter(Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()))
}

fn source(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

#[test]
fn no_command_shows_a_secret_in_any_format() {
    let commands = matches(r"(?m)^  ([a-z-]+)  +[A-Z]", mcpp(["--help"]).output().text());
    assert!(commands.len() > 30, "{commands:?}");

    for scene in Scene::both() {
        for command in &commands {
            let view = view_of(command).unwrap_or_else(|| panic!("list `{command}` among the views"));
            let (View::Quotes(runs) | View::Counts(runs)) = view else { continue };

            for arguments in runs {
                let run = format!("{command} {arguments}");
                let refusal = scene.command(&format!("{run} --format=?")).output().stderr;
                let formats = matches(r"possible values: (.*)\]", &refusal).concat();
                let flags = formats.split_terminator(", ").map(|format| format!("--format={format}"));

                let mut quotes = false;
                for flag in flags.chain([String::new()]) {
                    let output = scene.command(&format!("{run} {flag}")).output();
                    assert!(!output.text().is_empty(), "{run} {flag}: {}", output.stderr);
                    quotes |=
                        scene.inspect(&format!("{run} {flag}"), &[output.text(), &output.stderr].concat());
                }
                let must_quote = matches!(view, View::Quotes(_)) && run != "sessions FILE";
                assert!(quotes || !must_quote, "{run} does not quote the log");
            }
        }
    }
}

#[test]
fn no_tool_of_the_assistant_shows_a_secret() {
    for scene in Scene::both() {
        let mut client = Client::start(scene.command("mcp SERVER"));
        for tool in client.ask("tools/list", json!({}))["tools"].as_array().unwrap() {
            let name = tool["name"].as_str().unwrap();
            let arguments = match name {
                "status" | "report" | "search_logs" => json!({}),
                "query" => json!({ "query": "head 9" }),
                "sessions" => json!({ "id": "visit" }),
                _ => panic!("list the tool `{name}`"),
            };
            let answer = client.ask("tools/call", json!({ "name": name, "arguments": arguments }));
            assert!(scene.inspect(name, &answer.to_string()), "{name}: {answer}");
        }
    }
}

#[test]
#[ignore = "needs curl"]
fn no_route_of_the_web_dashboard_shows_a_secret() {
    let routes = matches(r#"\("GET", "/api/([^"]+)""#, &source("src/bin/mcpp/dashboard/web/routes.rs"));
    let routes = BTreeSet::from_iter(routes);
    assert!(routes.len() > 10, "{routes:?}");

    for scene in Scene::both() {
        for input in ["FILE", "SERVER"] {
            let page = Dashboard::start(
                scene.command(&format!("dashboard {input} --web 127.0.0.1:0 --data-dir data")),
            );
            wait_until("the lines", || page.get("lines?since=1h")["lines"][0].is_object());
            let line = page.get("lines?since=1h")["lines"][0].clone();

            for route in &routes {
                let (target, must_quote) = match route.as_str() {
                    "lines" | "download" | "report" => (format!("{route}?since=1h"), true),
                    "record" => (format!("record?at={}", cursor(&line)), true),
                    "query" => ("query?since=1h&q=| fields raw".to_owned(), true),
                    "sessions" => ("sessions?since=1h&id=visit".to_owned(), false),
                    "session" | "search" | "histogram" | "servers/KEY" | "servers/KEY/usage"
                    | "servers/KEY/advice" => (route.replace("KEY", "shop"), false),
                    "stream" => {
                        scene.inspect(route, &page.first_event("after=1h"));
                        continue;
                    }
                    _ => panic!("list the route `{route}`"),
                };
                let body = page.get_text(&target);
                assert!(scene.inspect(&target, &body) || !must_quote, "{input}, {target}: {body}");
            }
        }
    }
}

#[test]
#[ignore = "needs receivers"]
fn no_receiver_gets_a_secret() {
    let settings = source("src/bin/mcpp/watch/alerts/notify/settings.rs");
    let of_receiver = matches(r"(?s)pub struct ReceiverSettings \{(.*?)\n\}", &settings).concat();
    let kinds = matches(r"pub (\w+): Option<", &of_receiver);
    assert!(kinds.len() > 3, "{kinds:?}");

    for scene in Scene::both() {
        let (server, mail) = (MockServer::start(|_| HttpReply::status(200)), SmtpServer::start("none"));
        let mut receivers = json!({});
        for kind in &kinds {
            let url = format!("{}/{kind}", server.url());
            let settings = match kind.as_str() {
                "slack" | "webhook" | "alertmanager" => json!({ "url": url }),
                "pagerduty" => json!({ "routing_key": "k".repeat(32), "url": url }),
                // The settings of the mail server define this receiver.
                "email" => continue,
                _ => panic!("list the receiver `{kind}`"),
            };
            receivers[kind][kind] = settings;
        }
        for format in ["discord", "teams", "ntfy"] {
            receivers[format]["webhook"] =
                json!({ "url": format!("{}/{format}", server.url()), "format": format });
        }
        let names =
            Vec::from_iter(receivers.as_object().unwrap().keys().cloned().chain(["email".to_owned()]));

        let mut email = mail.settings();
        email["username"] = json!("");
        let notifications = json!({ "email": email, "group_wait": "0s", "receivers": receivers, "routes": [{ "to": names }] });
        let rule =
            json!({ "name": "errors", "logs": "level >= ERROR", "labels": { "severity": "critical" } });
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": ["live.log"], "deployment": "shop" } } },
            "stages": [{ "parse": "auto" }, { "extract": "tools" }],
            "alerts": { "evaluation_interval": "1s", "alerts": [rule], "notifications": notifications },
        });
        write_file(scene.dir.path(), "pipeline.yaml", pipeline.to_string());
        append(scene.dir.path().join("live.log"), to_lines(&records(&scene.secrets[SECRETS.len()..])));

        let mut run = scene.command("run pipeline.yaml --data-dir data").start();
        for name in &names {
            wait_until(name, || {
                assert!(run.is_running(), "{}", run.stderr_so_far());
                let bodies =
                    server.requests().into_iter().filter(|one| one.path.starts_with(&format!("/{name}")));
                let mut texts =
                    Vec::from_iter(bodies.map(|one| String::from_utf8_lossy(&one.body).into_owned()));
                if name == "email" {
                    texts.extend(mail.messages().iter().map(Value::to_string));
                }
                scene.inspect(name, &texts.concat())
            });
        }
        scene.inspect("alerts", scene.command("alerts --data-dir data").output().text());
    }
}
