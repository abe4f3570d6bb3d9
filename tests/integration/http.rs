//! Tests of the `http` sink, `mcpp logs --to` and `mcpp check --connect` against a mock server.

use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::harness::mock_server::{HttpReply, MockServer, RecordedRequest};
use crate::harness::{ProcessOutput, export, mcpp, test_dir, wait_until, write_file};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;

const LINES: &str = "2026-01-27T16:47:30.001Z INFO one\n2026-01-27T16:47:30.002Z ERROR two\n\
                     2026-01-27T16:47:30.003Z INFO three\n";

fn accepting_server() -> MockServer {
    MockServer::start(|_| HttpReply::status(200))
}

/// Runs a pipeline of [`LINES`] into a sink with these settings. Joining lines would hold back the last one, so a busy
/// machine would send it in a request of its own.
fn run(dir: &Path, sink: &str) -> ProcessOutput {
    let input = write_file(dir, "in.log", LINES);
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'], deployment: 'a b' }} }} }}\n\
         stages: [ {{ parse: {{ multiline: off }} }} ]\nsinks:\n  out:\n    {sink}\n"
    );
    let pipeline = write_file(dir, "pipeline.yaml", pipeline);
    mcpp(["run", "--once", &pipeline, "--data-dir"]).args([dir.join("data")]).output()
}

fn messages(requests: &[RecordedRequest]) -> Vec<String> {
    requests.iter().flat_map(RecordedRequest::lines).map(|event| export::message(&event).to_owned()).collect()
}

#[test]
fn events_arrive_as_ndjson_with_the_configured_options() {
    let (web, dir) = (accepting_server(), test_dir());
    let settings = format!(
        "http: {{ url: '{}/in?x=1', method: PUT, compression: zstd, auth: {{ bearer: geheim }}, headers: {{ X-A: b }} }}",
        web.url()
    );
    run(dir.path(), &settings).assert_code(0);
    let received = web.requests();
    assert_eq!(received.len(), 1, "{received:?}");
    assert_eq!((received[0].method.as_str(), received[0].path.as_str()), ("PUT", "/in?x=1"));
    for (name, value) in [
        ("authorization", "Bearer geheim"),
        ("x-a", "b"),
        ("content-type", "application/x-ndjson"),
        ("content-encoding", "zstd"),
    ] {
        assert_eq!(received[0].header(name), Some(value), "{name}");
    }
    assert_eq!(received[0].header("idempotency-key").unwrap().len(), 32);
    assert!(received[0].header("user-agent").unwrap().starts_with("mcpp/"));
    let lines = received[0].lines();
    assert_eq!(messages(&received), ["one", "two", "three"]);
    export::assert_unique_ids(&lines);
    assert_eq!(lines[0]["deployment"], "a b");
}

#[test]
fn events_arrive_as_an_array_or_one_by_one() {
    let (web, dir) = (accepting_server(), test_dir());
    run(dir.path(), &format!("http: {{ url: '{}', format: json_array, compression: gzip }}", web.url()))
        .assert_code(0);
    let received = web.requests();
    let array: Vec<serde_json::Value> = serde_json::from_slice(&received[0].body).unwrap();
    assert_eq!((received.len(), array.len()), (1, 3));
    assert_eq!(received[0].header("content-type"), Some("application/json"));

    let (web, dir) = (accepting_server(), test_dir());
    run(dir.path(), &format!("http: {{ url: '{}', format: event }}", web.url())).assert_code(0);
    let mut seen: Vec<String> = web
        .requests()
        .iter()
        .map(|received| serde_json::from_slice::<serde_json::Value>(&received.body).unwrap())
        .map(|event| export::message(&event).to_owned())
        .collect();
    seen.sort();
    assert_eq!(seen, ["one", "three", "two"]);
}

#[test]
fn fields_in_url_and_headers_split_requests() {
    let (web, dir) = (accepting_server(), test_dir());
    let settings =
        format!("http: {{ url: '{}/logs/{{deployment}}', headers: {{ X-Level: '{{level}}' }} }}", web.url());
    run(dir.path(), &settings).assert_code(0);
    let received = web.requests();
    assert!(received.iter().all(|received| received.path == "/logs/a%20b"), "{received:?}");
    for (level, wanted) in [("ERROR", &["two"][..]), ("INFO", &["one", "three"])] {
        let of: Vec<RecordedRequest> =
            received.iter().filter(|received| received.header("x-level") == Some(level)).cloned().collect();
        assert_eq!(messages(&of), wanted, "{level}: {received:?}");
    }
}

#[test]
fn rejected_event_is_a_dead_letter_with_the_server_message() {
    let (web, dir) = (
        MockServer::start(|received| match received.body.windows(5).any(|part| part == b"ERROR") {
            true => HttpReply::Full(422, vec![], b"no errors, please".to_vec()),
            false => HttpReply::status(204),
        }),
        test_dir(),
    );
    run(dir.path(), &format!("http: {{ url: '{}' }}", web.url()))
        .assert_code(1)
        .assert_stderr_contains("1 events are dead letters");
    let letters = crate::harness::read_dead_letters(&dir.path().join("data"), "out");
    assert_eq!(letters.len(), 1);
    assert_eq!((&letters[0]["event"]["message"], &letters[0]["status"]), (&"two".into(), &422.into()));
    assert!(letters[0]["reason"].as_str().unwrap().ends_with("no errors, please"), "{}", letters[0]);
}

#[test]
fn redirect_is_reported_not_followed() {
    let elsewhere = accepting_server();
    let there = elsewhere.url();
    let tries = Arc::new(AtomicUsize::new(0));
    let counted = tries.clone();
    let web = MockServer::start(move |_| match counted.fetch_add(1, Ordering::SeqCst) {
        0 => HttpReply::Full(307, vec![("Location", format!("{there}/?token=geheim"))], vec![]),
        _ => HttpReply::status(200),
    });
    let dir = test_dir();
    let settings = format!("http: {{ url: '{}' }}\n    delivery: {{ retry_most: 50ms }}", web.url());
    let done = run(dir.path(), &settings).assert_code(0).assert_stderr_contains("redirects are not followed");
    assert!(!done.stderr.contains("geheim"), "{}", done.stderr);
    assert_eq!((elsewhere.requests().len(), tries.load(Ordering::SeqCst)), (0, 2));
}

#[test]
fn configured_proxy_is_used() {
    let (proxy, dir) = (accepting_server(), test_dir());
    let settings = format!("http: {{ url: 'http://logs.invalid/in', proxy: '{}' }}", proxy.url());
    run(dir.path(), &settings).assert_code(0);
    assert_eq!(proxy.requests()[0].path, "http://logs.invalid/in");
    // The same through the environment variable.
    let input = write_file(dir.path(), "in.log", LINES);
    let command = mcpp(["logs", "--file", &input, "--to", "http://logs.invalid/in"]);
    command.env("http_proxy", &proxy.url()).output().assert_code(0);
    assert_eq!(messages(&proxy.requests()).len(), 6);
}

/// A server that calls `respond` with each request and its zero-based index.
fn scripted_server(
    respond: impl Fn(usize, &RecordedRequest) -> HttpReply + Send + Sync + 'static,
) -> MockServer {
    let count = AtomicUsize::new(0);
    MockServer::start(move |received| respond(count.fetch_add(1, Ordering::SeqCst), received))
}

const QUICK: &str = "\n    delivery: { retry_most: 50ms, timeout: 500ms }";

#[test]
fn a_409_to_a_repeated_request_means_that_it_is_in_progress() {
    let conflict = |text: &str| HttpReply::Full(409, vec![], text.as_bytes().to_vec());
    let draft = r#"{"title":"A request is outstanding for this Idempotency-Key"}"#;
    // Vary the outcome of the first attempt; the second and third find it still in progress.
    for first in [
        HttpReply::status(500),
        HttpReply::Hang,
        // The earlier attempt was made by a killed process.
        conflict(draft),
        conflict("Conflict: request in progress"),
        conflict(r#"{"code":"REQUEST_IN_FLIGHT"}"#),
        HttpReply::Full(409, vec![("Retry-After", "0".to_owned())], vec![]),
    ] {
        let (dir, answer) = (test_dir(), first.clone());
        let web = scripted_server(move |at, _| match at {
            0 => answer.clone(),
            1 | 2 => conflict("busy"),
            _ => HttpReply::status(200),
        });
        let done = run(dir.path(), &format!("http: {{ url: '{}' }}{QUICK}", web.url())).assert_code(0);
        let received = web.requests();
        let keys: std::collections::BTreeSet<_> =
            received.iter().map(|received| received.header("idempotency-key")).collect();
        assert_eq!((received.len(), keys.len()), (4, 1), "{first:?}");
        assert_eq!(crate::harness::read_dead_letters(&dir.path().join("data"), "out").len(), 0, "{first:?}");
        assert!(done.stderr.contains("out fails"), "{}", done.stderr);
    }
    // A 409 to a first attempt is a rejection.
    let (web, dir) = (scripted_server(move |_, _| conflict("exists")), test_dir());
    run(dir.path(), &format!("http: {{ url: '{}' }}{QUICK}", web.url())).assert_code(1);
    let letters = crate::harness::read_dead_letters(&dir.path().join("data"), "out");
    assert_eq!((letters.len(), &letters[0]["status"]), (3, &409.into()));
}

#[test]
fn unsupported_body_format_drops_nothing_and_names_the_setting() {
    let (dir, web) =
        (test_dir(), scripted_server(|at, _| HttpReply::status(if at == 0 { 415 } else { 200 })));
    run(dir.path(), &format!("http: {{ url: '{}', compression: gzip }}{QUICK}", web.url()))
        .assert_code(0)
        .assert_stderr_contains("set `compression: none`, or change the setting `format`");
    assert_eq!(crate::harness::read_dead_letters(&dir.path().join("data"), "out").len(), 0);
    assert_eq!(messages(&web.requests()[1..]), ["one", "two", "three"]);
}

#[test]
fn secrets_echoed_by_a_server_reach_no_file_or_message() {
    let echo = |received: &RecordedRequest| {
        let all: Vec<String> =
            received.headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
        HttpReply::Full(413, vec![], format!("{} {}", received.path, all.join(" ")).into_bytes())
    };
    let (web, dir) = (MockServer::start(echo), test_dir());
    let settings = format!(
        "http: {{ url: '{}/${{PLACE}}/{{level}}?sig=sigs', auth: {{ bearer: tokn }}, \
         headers: {{ X-Team: '${{TEAM}}/{{deployment}}', X-Key: lkey }} }}",
        web.url()
    );
    let input = write_file(dir.path(), "in.log", LINES);
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'], deployment: ops }} }} }}\n\
         stages: [ {{ parse: auto }} ]\nsinks:\n  out:\n    {settings}\n"
    );
    let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline);
    let done = mcpp(["run", "--once", &pipeline, "--data-dir"])
        .args([dir.path().join("data")])
        .env("PLACE", "place-of-secrets")
        .env("TEAM", "t3am")
        .output()
        .assert_code(1);
    let received = web.requests();
    assert!(
        received[0].path.starts_with("/place-of-secrets/") && received[0].path.ends_with("?sig=sigs"),
        "{received:?}"
    );
    assert_eq!(received[0].header("x-team"), Some("t3am/ops"));
    let letters = crate::harness::read_dead_letters(&dir.path().join("data"), "out");
    assert_eq!(letters.len(), 3);
    let output = letters[0]["reason"].as_str().unwrap();
    assert!(output.contains("x-team=***/ops") && output.contains("x-key=***"), "{output}");
    let mut texts = vec![done.stderr.clone()];
    let mut folders = vec![dir.path().join("data")];
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true => folders.push(path),
                false => texts.push(String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned()),
            }
        }
    }
    for secret in ["place-of-secrets", "t3am", "tokn", "lkey", "sigs"] {
        assert!(texts.iter().all(|text| !text.contains(secret)), "{secret}: {texts:?}");
    }
}

fn certificate(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/tls").join(name)
}

/// A TLS server that requires a client certificate.
fn mutual_tls_server() -> MockServer {
    let read = |name: &str| BufReader::new(std::fs::File::open(certificate(name)).unwrap());
    let all = |name: &str| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_reader_iter(read(name)).collect::<Result<_, _>>().unwrap()
    };
    let mut roots = rustls::RootCertStore::empty();
    all("ca.pem").into_iter().for_each(|one| roots.add(one).unwrap());
    let provider = Arc::new(mcpp::base::config::http_defaults::crypto_provider());
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(all("server.pem"), PrivateKeyDer::from_pem_reader(read("server-key.pem")).unwrap())
        .unwrap();
    MockServer::start_tls(Arc::new(config), |_| HttpReply::status(200))
}

#[test]
fn tls_verifies_the_server_and_presents_a_client_certificate() {
    let (web, dir) = (mutual_tls_server(), test_dir());
    let port = web.port();
    let check = |host: &str, tls: &str| {
        let pipeline = format!(
            "sources: {{ in: {{ stdin: {{}} }} }}\nsinks:\n  out:\n    http: {{ url: 'https://{host}:{port}', tls: {{ {tls} }} }}\n"
        );
        let pipeline = write_file(dir.path(), "check.yaml", pipeline);
        mcpp(["check", "--connect", &pipeline]).output()
    };
    let file = |name: &str| certificate(name).display().to_string();
    let client = format!("cert: '{}', key: '{}'", file("client.pem"), file("client-key.pem"));
    let (ca, other) = (format!("ca: '{}', ", file("ca.pem")), format!("ca: '{}', ", file("other-ca.pem")));
    check("localhost", &format!("{ca}{client}")).assert_code(0);
    check("127.0.0.1", &format!("{ca}{client}")).assert_code(0);
    // The certificate is not signed by a trusted CA.
    let done = check("localhost", &format!("{other}{client}")).assert_code(1);
    assert!(done.text().contains("certificate"), "{}", done.text());
    check("localhost", &format!("{other}verify: false, {client}")).assert_code(0);
    // The certificate is for another name.
    check("localhost", &format!("{ca}server_name: elsewhere, {client}")).assert_code(1);
    check("localhost", &format!("{ca}server_name: localhost, {client}")).assert_code(0);
    // The client certificate is missing.
    check("localhost", ca.trim_end_matches(", ")).assert_code(1);
}

#[test]
fn check_connect_reports_on_every_sink() {
    let (good, dir) = (accepting_server(), test_dir());
    let locked = MockServer::start(|received| match received.header("authorization") {
        Some("Basic bWU6cGFzcw==") => HttpReply::status(if received.method == "POST" { 204 } else { 405 }),
        _ => HttpReply::Full(401, vec![], b"who are you".to_vec()),
    });
    let gone = accepting_server().url();
    let pipeline = |sinks: String| {
        let text =
            format!("sources: {{ in: {{ stdin: {{}} }} }}\nsinks:\n  screen: {{ console: {{}} }}\n{sinks}");
        write_file(dir.path(), "pipeline.yaml", text)
    };
    let url = locked.url();
    let with_password = url.replace("://", "://me:pass@");
    let file = pipeline(format!(
        "  a: {{ http: {{ url: '{}' }} }}\n  b: {{ http: {{ url: '{with_password}' }} }}\n",
        good.url()
    ));
    let done = mcpp(["check", "--connect", &file]).output().assert_code(0);
    assert_eq!(done.text().lines().count(), 3, "{}", done.text());
    assert!(done.text().contains(&format!("  b (http): {url} answers 204")), "{}", done.text());
    let file =
        pipeline(format!("  c: {{ http: {{ url: '{url}' }} }}\n  d: {{ http: {{ url: '{gone}' }} }}\n"));
    let done = mcpp(["check", "--connect", &file, "--format", "json"]).output().assert_code(1);
    let output: serde_json::Value = serde_json::from_slice(&done.stdout).unwrap();
    let sinks = output["files"][0]["sinks"].as_array().unwrap();
    assert_eq!((output["ok"].as_bool(), sinks.len()), (Some(false), 2));
    assert!(sinks[0]["error"].as_str().unwrap().contains("401 Unauthorized"), "{output}");
    assert!(sinks[1]["error"].as_str().unwrap().contains("refused"), "{output}");
    assert!(good.requests().iter().chain(&locked.requests()).all(|received| received.body.is_empty()));
}

#[test]
fn check_connect_goes_by_the_answer_to_the_method_of_the_sink() {
    let check = |head: u16, post: u16, format: &str| {
        let web = MockServer::start(move |received| {
            HttpReply::status(if received.method == "POST" { post } else { head })
        });
        let sink = format!("{{ http: {{ url: '{}', format: {format} }} }}", web.url());
        let pipeline = format!("sources: {{ in: {{ stdin: {{}} }} }}\nsinks: {{ out: {sink} }}");
        (mcpp(["check", "--connect", "-"]).stdin(pipeline).output(), web.requests().len())
    };
    for head in [200, 403, 500] {
        for (post, code) in [(200, 0), (400, 0), (401, 1), (404, 1), (500, 1)] {
            check(head, post, "ndjson").0.assert_code(code);
        }
    }

    // Any POST may fire a webhook.
    let (done, requests) = check(501, 200, "event");
    assert!(done.assert_code(0).text().contains("only an event can test"));
    assert_eq!(requests, 1);
}

#[test]
fn logs_are_sent_to_a_server_with_all_filters() {
    let (web, dir) = (accepting_server(), test_dir());
    let input = write_file(dir.path(), "in.log", LINES);
    let to = format!("{}/mcp-platform", web.url());
    mcpp(["logs", "--file", &input, "--filter", "ERROR|WARN", "--to", &to, "--header", "X-Key: geheim"])
        .args(["--as", "demo"])
        .output()
        .assert_code(0)
        .assert_no_stderr();
    let received = web.requests();
    assert_eq!(received[0].header("x-key"), Some("geheim"));
    assert_eq!(messages(&received), ["two"]);
    assert_eq!(received[0].lines()[0]["deployment"], "demo");
    // Standard input, and invalid arguments.
    mcpp(["logs", "-", "--to", &to]).stdin(LINES).output().assert_code(0);
    assert_eq!(messages(&web.requests()[1..]), ["one", "two", "three"]);
    for wrong in [&["--tail", "3"][..], &["--output", "x"], &["--format", "raw"], &["--header", "x"]] {
        mcpp(["logs", "--file", &input, "--to", &to]).args(wrong).output().assert_code(2);
    }
    mcpp(["logs", "--file", &input, "--to", "logs.example.com"])
        .output()
        .assert_code(2)
        .assert_stderr_contains("must start with http://");
    mcpp(["logs", "--file", &input, "--header", "a: b"]).output().assert_code(2);
}

#[test]
fn followed_events_are_sent_as_they_arrive() {
    let down = Arc::new(AtomicBool::new(true));
    let reported = down.clone();
    let web = MockServer::start(move |_| {
        HttpReply::status(if reported.load(Ordering::SeqCst) { 503 } else { 200 })
    });
    let mut process = mcpp(["logs", "-", "--follow", "--quiet", "--to", &web.url()]).start_open(true);
    process.write_stdin(LINES.as_bytes());
    wait_until("two tries", || web.requests().len() >= 2);
    down.store(false, Ordering::SeqCst);
    process.write_stdin(b"2026-01-27T16:47:30.004Z INFO four\n2026-01-27T16:47:30.005Z INFO five\n");
    let received = || -> Vec<String> {
        let mut all = messages(&web.requests());
        all.sort();
        all.dedup();
        all
    };
    wait_until("four of the lines", || received().len() >= 4);
    process.close_stdin();
    process.wait().assert_code(0);
    assert_eq!(received(), ["five", "four", "one", "three", "two"]);
    // The retry is an identical request.
    let again = web.requests();
    assert_eq!(again[0].header("idempotency-key"), again[1].header("idempotency-key"));
    assert_eq!(again[0].body, again[1].body);
}

#[test]
fn delivery_to_a_failing_server_times_out() {
    let dir = test_dir();
    let input = write_file(dir.path(), "in.log", LINES);
    let locked = MockServer::start(|_| HttpReply::status(401));
    let gone = accepting_server().url();
    for (to, why) in [(locked.url(), "401 Unauthorized"), (gone, "refused")] {
        let since = std::time::Instant::now();
        let command = mcpp(["logs", "--file", &input, "--to", &to, "--retry-for", "300ms"]);
        command.output().assert_code(1).assert_stderr_contains(why);
        assert!(since.elapsed() < Duration::from_secs(60));
    }
}

#[test]
fn a_sink_is_not_back_while_events_of_the_outage_keep_failing() {
    use crate::harness::forwarder::{Forwarder, numbered_lines};
    static IS_MENDED: std::sync::OnceLock<()> = std::sync::OnceLock::new();
    let web = MockServer::start(|request| {
        let fails =
            IS_MENDED.get().is_none() && request.lines().iter().any(|event| event["message"] == "<<n-0>>");
        HttpReply::status(if fails { 503 } else { 200 })
    });
    let sink = serde_json::json!({ "http": { "url": web.url() }, "delivery": { "retry_most": "1s" } });
    let forwarder = Forwarder::new(sink, &numbered_lines(0..1));
    let process = forwarder.follow().start();
    wait_until("the outage", || process.stderr_so_far().contains("out fails"));
    for n in 1..3 {
        forwarder.log(n..n + 1);
        wait_until("a later event", || {
            web.requests().iter().any(|request| request.lines()[0]["message"] == format!("<<n-{n}>>"))
        });
    }
    assert!(!process.stderr_so_far().contains("is back"));
    IS_MENDED.set(()).unwrap();
    wait_until("the recovery", || process.stderr_so_far().contains("is back"));
}

/// Sends `lines` through these stages to an `http` sink.
fn forward(dir: &Path, lines: &str, stages: &serde_json::Value, http: &serde_json::Value) -> ProcessOutput {
    write_file(dir, "in.log", lines);
    let sources = json!({ "in": { "file": { "paths": ["in.log"] } } });
    let pipeline = json!({ "sources": sources, "stages": stages, "sinks": { "out": { "http": http } } });
    write_file(dir, "p.yaml", pipeline.to_string());
    let done = mcpp(["run", "--once", "p.yaml", "--data-dir", "data"]).current_dir(dir).output();
    let has_rejected = done.stderr.contains("are dead letters");
    done.assert_code(has_rejected.into())
}

#[test]
fn templates_give_a_line_without_a_time_the_time_of_reading() {
    let send = |line: &str, stages| {
        let web = accepting_server();
        let body = json!({
            "text": "{timestamp}", "typed": "{timestamp:json}", "s": "{timestamp:unix}",
            "ms": "{timestamp:unix_ms}", "ns": "{timestamp:unix_ns}", "event": "{*:json}",
        });
        let url = web.url() + "/{timestamp}";
        let http =
            json!({ "url": url, "format": "ndjson", "headers": { "X-Time": "{timestamp}" }, "body": body });
        forward(test_dir().path(), line, &stages, &http);
        web.requests().remove(0)
    };

    let request = send("INFO:     Started server process [1]\n", json!([{ "parse": "auto" }]));
    let row = &request.lines()[0];
    let text = row["text"].as_str().unwrap();
    let time = chrono::DateTime::parse_from_rfc3339(text).unwrap();
    assert_eq!(row["typed"], text);
    assert_eq!(row["ns"].as_i64(), time.timestamp_nanos_opt());
    assert_eq!(request.header("x-time"), Some(text));
    assert_eq!(request.path.replace("%3A", ":"), format!("/{text}"));
    assert_eq!(row["event"]["timestamp"], text);

    let timed = "2026-01-27T16:47:30.25Z INFO one\n";
    let row = &send(timed, json!([{ "parse": "auto" }])).lines()[0];
    assert_eq!(json!([row["s"], row["ms"]]), json!([1_769_532_450.25, 1_769_532_450_250_i64]));

    let row = &send(timed, json!([{ "parse": "auto" }, { "drop": ["timestamp"] }])).lines()[0];
    assert_eq!(json!([row["text"], row["typed"], row["s"]]), json!(["", null, null]));
}

/// How an event collector answers a request with an invalid event.
#[derive(Clone, Copy, Debug)]
struct Collector {
    server: &'static str,
    code: u32,
    /// Its number for a request's first event.
    first_number: usize,
    stores_earlier_events: bool,
}

impl Collector {
    fn start(self, stored: std::sync::mpsc::Sender<String>) -> MockServer {
        MockServer::start(move |request| {
            let events = messages(std::slice::from_ref(request));
            let invalid = events.iter().position(|event| event.contains("bad"));
            if invalid.is_none() || self.stores_earlier_events {
                events[..invalid.unwrap_or(events.len())]
                    .iter()
                    .for_each(|event| stored.send(event.clone()).unwrap());
            }

            let Some(at) = invalid else { return HttpReply::status(200) };
            let error = json!({ "code": self.code, "invalid-event-number": self.first_number + at });
            HttpReply::Full(400, vec![("Server", self.server.to_owned())], error.to_string().into_bytes())
        })
    }
}

#[test]
fn an_event_collector_stores_each_valid_event_once() {
    let splunk = Collector { server: "Splunkd", code: 6, first_number: 0, stores_earlier_events: true };
    for collector in [
        splunk,
        Collector { code: 15, ..splunk },
        Collector { code: 7, first_number: 1, ..splunk },
        Collector { code: 15, server: "other", stores_earlier_events: false, ..splunk },
        Collector { code: 99, stores_earlier_events: false, ..splunk },
        Collector { first_number: 1000, stores_earlier_events: false, ..splunk },
    ] {
        for invalid in [vec![7, 8, 15, 29], vec![0, 28], Vec::from_iter(0..29)] {
            let line = |n| format!("{n:02} {}", if invalid.contains(&n) { "bad" } else { "good" });
            let lines = Vec::from_iter((0..30).map(line));
            let (sender, stored) = std::sync::mpsc::channel();
            let (web, dir) = (collector.start(sender), test_dir());
            forward(dir.path(), &(lines.join("\n") + "\n"), &json!([]), &json!({ "url": web.url() }));

            let dead = crate::harness::read_dead_letters(&dir.path().join("data"), "out");
            let mut all = Vec::from_iter(stored.try_iter());
            all.extend(dead.iter().map(|letter| export::message(&letter["event"]).to_owned()));
            all.sort();
            assert_eq!((all, dead.len()), (lines, invalid.len()), "{collector:?}");
        }
    }
}
