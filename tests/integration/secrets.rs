//! Secrets: values of variables arrive unchanged, and appear in no log, output or readable file.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{ProcessOutput, append, isolated, loki, mcpp, test_dir, wait_until, write_file};

const VALUES: [&str; 9] = [
    "plain1",
    "p@s$w0rd",
    "a#b: c",
    "x${HOME}y",
    "k{3}y",
    "ab}cd",
    "{{x}}",
    "{deployment}",
    "100%&a=b+c/d?\"",
];

/// Sends one event of the deployment `box` to a sink, with the variable `V` set to `value`.
fn run(dir: &Path, sink: &str, value: &str) -> ProcessOutput {
    write_file(dir, "in.log", "2026-01-27T16:47:30.001Z INFO one\n");
    drop(fs::remove_dir_all(dir.join("data")));
    let text = format!(
        "sources: {{ in: {{ file: {{ paths: [in.log], deployment: box }} }} }}\n\
         stages: [ {{ parse: auto }} ]\nsinks:\n  out:\n    {sink}\n"
    );
    write_file(dir, "app.yaml", text);
    mcpp(["run", "--once", "app.yaml", "--data-dir", "data"]).env("V", value).current_dir(dir).output()
}

/// Percent-decodes text.
fn decoded(text: &str) -> String {
    let mut bytes = text.bytes();
    let mut out = Vec::new();
    while let Some(byte) = bytes.next() {
        let hex: Vec<u8> = if byte == b'%' { bytes.by_ref().take(2).collect() } else { Vec::new() };
        out.push(match hex.as_slice() {
            [] => byte,
            hex => u8::from_str_radix(std::str::from_utf8(hex).unwrap(), 16).unwrap(),
        });
    }
    String::from_utf8(out).unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

/// The modes of all files and directories below a directory.
fn modes(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        found.insert(path.clone(), mode(&path));
        if path.is_dir() {
            found.extend(modes(&path));
        }
    }
    found
}

#[test]
fn variable_is_sent_unchanged_in_headers_and_urls() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(200)), test_dir());
    for value in VALUES {
        let before = web.requests().len();
        let sink = format!(
            "http: {{ url: '{}/{{deployment}}/${{V}}/in?key=${{V}}', \
             headers: {{ X-Whole: '${{V}}', X-Part: '${{V}}/{{deployment}}' }} }}",
            web.url()
        );
        run(dir.path(), &sink, value).assert_code(0);
        let requests = web.requests().split_off(before);
        assert_eq!(requests.len(), 1, "{value}");
        assert_eq!(requests[0].header("x-whole"), Some(value));
        assert_eq!(requests[0].header("x-part"), Some(&*format!("{value}/box")));
        let (path, query) = requests[0].path.split_once('?').unwrap();
        assert_eq!(decoded(path), format!("/box/{value}/in"));
        assert_eq!(decoded(query), format!("key={value}"));
        assert!(!query["key=".len()..].contains(['&', '+', '#']), "{query}");
    }
}

#[test]
fn variable_is_sent_unchanged_in_labels_tenants_and_lines() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(204)), test_dir());
    for value in VALUES {
        let before = web.requests().len();
        let sink = format!(
            "loki: {{ url: '{}', encoding: json, tenant: 't-${{V}}', labels: {{ a: '{{deployment}} ${{V}}' }}, \
             format: '${{V}}: {{message}}' }}",
            web.url()
        );
        run(dir.path(), &sink, value).assert_code(0);
        let requests = web.requests().split_off(before);
        assert_eq!(requests[0].header("x-scope-orgid"), Some(&*format!("t-{value}")));
        let streams = loki::streams(&requests[0]);
        let labels = serde_json::json!(format!("box {value}")).to_string();
        assert!(streams[0].labels.contains(&labels), "{} has no {labels}", streams[0].labels);
        assert_eq!(streams[0].entries[0].line, format!("{value}: one"));
    }
}

#[test]
fn variable_is_a_template_if_it_is_the_whole_setting() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(204)), test_dir());
    let sink =
        format!("loki: {{ url: '{}', encoding: json, tenant: '${{V}}', labels: {{ a: b }} }}", web.url());
    run(dir.path(), &sink, "mcp-{deployment}").assert_code(0);
    assert_eq!(web.requests()[0].header("x-scope-orgid"), Some("mcp-box"));
}

#[test]
fn secret_that_is_a_whole_body_value_or_in_a_whole_url_is_no_template() {
    const SECRET: &str = "front{message}back9";
    let (web, dir) = (MockServer::start(|_| HttpReply::status(400)), test_dir());
    let send = |sink: &str, value: &str| {
        let done = run(dir.path(), sink, value).assert_code(1);
        let shown =
            fs::read_to_string(dir.path().join("data/app/dead-letters/out.ndjson")).unwrap() + &done.stderr;
        assert!(!shown.contains("front") && !shown.contains("back9"), "{shown}");
        web.requests().pop().unwrap()
    };
    let sent = send(&format!("http: {{ url: '{}', body: {{ a: ['${{V}}'] }} }}", web.url()), SECRET);
    assert_eq!(String::from_utf8_lossy(&sent.body), format!(r#"{{"a":["{SECRET}"]}}"#));
    let whole = "http: { url: '${V}' }";
    let sent = send(whole, &format!("{}/{{deployment}}?token={SECRET}&key=a-{{deployment}}", web.url()));
    assert_eq!(decoded(&sent.path), format!("/box?token={SECRET}&key=a-box"));
    let sent = send(whole, &format!("http://me:{SECRET}@127.0.0.1:{}/in", web.port()));
    assert_eq!(sent.header("authorization"), Some("Basic bWU6ZnJvbnR7bWVzc2FnZX1iYWNrOQ=="));
}

#[test]
fn password_in_a_url_is_sent_unchanged() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(200)), test_dir());
    let sink = format!("http: {{ url: 'http://me:${{V}}@127.0.0.1:{}/in' }}", web.port());
    for password in VALUES {
        let before = web.requests().len();
        run(dir.path(), &sink, password).assert_code(0);
        let sent = web.requests()[before].header("authorization").unwrap().to_owned();
        use base64::Engine as _;
        let sent =
            base64::engine::general_purpose::STANDARD.decode(sent.strip_prefix("Basic ").unwrap()).unwrap();
        assert_eq!(String::from_utf8(sent).unwrap(), format!("me:{password}"));
    }
}

const OLD: &str = "secret-of-then-5521";
const NEW: &str = "secret {of} today/8834";

#[test]
fn dead_letter_contains_no_secret_and_is_replayed_with_the_current_one() {
    let status = Arc::new(AtomicU16::new(400));
    let says = status.clone();
    // The server echoes the request.
    let web = MockServer::start(move |requests| {
        let sent = format!("{} {:?}", requests.path, requests.headers);
        HttpReply::json(says.load(Ordering::SeqCst), &serde_json::json!({ "error": sent }))
    });
    let dir = test_dir();
    let sink = format!(
        "http: {{ url: '{}/in/{{deployment}}?key=${{V}}', headers: {{ X-Whole: '${{V}}', X-Part: '${{V}}/{{deployment}}' }} }}",
        web.url()
    );
    let done = run(dir.path(), &sink, OLD);
    assert!(!done.stderr.contains(OLD) && !done.text().contains(OLD), "{}", done.stderr);
    let data = dir.path().join("data");
    let file = data.join("app/dead-letters/out.ndjson");
    let letter = fs::read_to_string(&file).unwrap();
    let own = "\"group\":\"deployment=box\"";
    assert!(letter.contains(own) && !letter.contains(OLD), "{letter}");
    let dlq = |args: &[&str], value: &str| {
        mcpp(["dlq"]).args(args).args(["--data-dir", "data"]).env("V", value).current_dir(dir.path()).output()
    };
    let shown = dlq(&["show", "out"], NEW).assert_code(0);
    assert!(!shown.text().contains(OLD));
    assert_eq!(shown.json()[0]["event"]["message"], "one");

    // A dead letter from the first release contains the literal URL and headers.
    let group = format!("{}/in/box?key=first-release-77\\nfirst-release-77/box\\n", web.url());
    append(&file, letter.replace(own, &format!("\"group\":\"{group}\"")));
    let shown = dlq(&["show", "out"], NEW).assert_code(0);
    assert_eq!(shown.json().len(), 2);
    assert!(!shown.text().contains("first-release-77"), "{}", shown.text());

    // Rejected again: the new dead letter contains no secret either.
    dlq(&["replay", "out", "--pipeline", "app.yaml"], NEW).assert_code(1);
    assert!(!fs::read_to_string(file.with_extension("ndjson.1")).unwrap().contains("8834"));

    status.store(200, Ordering::SeqCst);
    let before = web.requests().len();
    dlq(&["replay", "out", "--pipeline", "app.yaml"], NEW).assert_code(0);
    let requests = web.requests().split_off(before);
    let sent: Vec<_> = requests
        .iter()
        .map(|requests| (decoded(&requests.path), requests.header("x-part").unwrap()))
        .collect();
    let now = (format!("/in/box?key={NEW}"), &*format!("{NEW}/box"));
    let then = ("/in/box?key=first-release-77".to_owned(), "first-release-77/box");
    assert!(sent.len() == 2 && sent.contains(&now) && sent.contains(&then), "{sent:?}");
}

#[test]
fn without_a_data_directory_a_dead_letter_in_the_log_holds_no_secret() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(400)), test_dir());
    let header = format!("X-Key: {OLD} {{deployment}}");
    let url = format!("{}/{{deployment}}", web.url());
    let done = mcpp(["logs", "-", "--as", "box", "--to", &url, "--header", &header])
        .stdin("INFO one\n")
        .current_dir(dir.path())
        .output();
    assert_eq!(web.requests()[0].header("x-key"), Some(&*format!("{OLD} box")));
    assert!(done.stderr.contains("one") && !done.stderr.contains(OLD), "{}", done.stderr);
}

#[test]
fn path_of_a_webhook_in_a_variable_reaches_no_message() {
    const PATH: &str = "/api/webhook/my-private-alerts";
    let dir = test_dir();
    write_file(dir.path(), "in.log", "2026-03-10T10:00:00Z INFO one\n");
    let pipeline =
        "sources: { in: { file: { paths: [in.log] } } }\nsinks: { out: { http: { url: '${HOOK}' } } }\n";
    let pipeline = write_file(dir.path(), "hook.yaml", pipeline);

    for status in [308, 404, 503] {
        // The server repeats the path in its body and in a redirect.
        let web = MockServer::start(move |request| {
            let location = ("Location", format!("https://example.com{}", request.path));
            HttpReply::Full(status, vec![location], format!("Cannot POST {}", request.path).into_bytes())
        });
        let hook = format!("{}{PATH}", web.url());
        let checked = mcpp(["check", "--connect", &pipeline]).env("HOOK", &hook).output();
        let data = format!("--data-dir=data-{status}");
        let running = mcpp(["run", &pipeline, &data]).env("HOOK", &hook).current_dir(dir.path()).start();
        wait_until("the warning", || running.stderr_so_far().contains(&status.to_string()));

        let shown = format!("{}{}{}", checked.text(), checked.stderr, running.kill().stderr);
        assert!(shown.contains(&format!("{}/***", web.url())) && !shown.contains("private"), "{shown}");
        assert!(web.requests().iter().all(|request| request.path == PATH));
    }
}

#[test]
fn literal_token_in_a_path_reaches_no_message_or_dead_letter() {
    const TOKEN: &str = "literal1234567890";
    let web = MockServer::start(|request| HttpReply::Full(413, vec![], request.path.clone().into_bytes()));
    let dir = test_dir();
    for (kind, rest) in
        [("http", ""), ("http", "/{deployment}"), ("http", "-{deployment}"), ("loki", ""), ("otlp", "")]
    {
        let done = run(dir.path(), &format!("{kind}: {{ url: '{}/services/{TOKEN}{rest}' }}", web.url()), "");
        assert!(web.requests().last().unwrap().path.contains(TOKEN));
        let shown =
            fs::read_to_string(dir.path().join("data/app/dead-letters/out.ndjson")).unwrap() + &done.stderr;
        assert!(shown.contains("/services/***") && !shown.contains(TOKEN), "{kind} {rest}: {shown}");
    }
}

#[test]
fn data_directory_is_private_to_its_owner() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(400)), test_dir());
    let sink = format!("http: {{ url: '{}' }}", web.url());
    run(dir.path(), &sink, "");
    let data = dir.path().join("data");
    assert_eq!(mode(&data), 0o700);
    for (path, mode) in modes(&data.join("app")) {
        // Spool files are protected only by their directory.
        if !path.starts_with(data.join("app/spool")) {
            assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
        }
    }
    // Modes left by an older version, in a volume that mcpp does not own.
    for (directory, mode) in [(data.clone(), 0o775), (data.join("app"), 0o755)] {
        fs::set_permissions(directory, fs::Permissions::from_mode(mode)).unwrap();
    }
    mcpp(["run", "--once", "app.yaml", "--data-dir", "data"])
        .env("V", "")
        .current_dir(dir.path())
        .output()
        .assert_code(0);
    assert_eq!((mode(&data), mode(&data.join("app"))), (0o775, 0o700));
}

#[test]
fn file_and_its_rotations_have_the_configured_mode() {
    let dir = test_dir();
    let lines: String = (0..100).map(|n| format!("INFO line {n}\n")).collect();
    let sink = "file: { path: out.ndjson, mode: 0640, rotate: { size: 4KiB, gzip: true } }";
    run(dir.path(), sink, "").assert_code(0);
    append(dir.path().join("in.log"), lines);
    // A pre-existing file.
    fs::set_permissions(dir.path().join("out.ndjson"), fs::Permissions::from_mode(0o644)).unwrap();
    mcpp(["run", "--once", "app.yaml", "--data-dir", "data"]).current_dir(dir.path()).output().assert_code(0);
    let written: BTreeMap<_, _> = modes(dir.path())
        .into_iter()
        .filter(|(path, _)| path.file_name().unwrap().to_str().unwrap().starts_with("out.ndjson"))
        .collect();
    assert!(written.len() > 2 && written.values().all(|mode| *mode == 0o640), "{written:?}");
    run(dir.path(), "file: { path: out.ndjson, mode: rw }", "")
        .assert_code(78)
        .assert_stderr_contains("`rw` is not a file mode");
}

#[test]
fn a_file_sink_creates_nothing_for_other_users_unless_its_mode_says_so() {
    for (setting, file_mode, folder_mode) in [("", 0o640, 0o750), (", mode: 0644", 0o644, 0o755)] {
        for path in ["old/new/out.ndjson", "old/new/{deployment}/out.ndjson"] {
            let dir = test_dir();
            let old = dir.path().join("old");
            fs::create_dir(&old).unwrap();
            fs::set_permissions(&old, fs::Permissions::from_mode(0o777)).unwrap();
            let sink = format!("file: {{ path: '{path}', rotate: {{ size: 4KiB, gzip: true }}{setting} }}");
            run(dir.path(), &sink, "").assert_code(0);
            fs::remove_dir_all(old.join("new")).unwrap();
            append(dir.path().join("in.log"), "INFO line\n".repeat(100));

            let mut without_umask = isolated("sh");
            without_umask.args(["-c", "umask 0; exec $0 run --once app.yaml", env!("CARGO_BIN_EXE_mcpp")]);
            assert!(without_umask.current_dir(dir.path()).status().unwrap().success());

            let created = modes(&old);
            for ending in [".ndjson", ".gz", ".mcpp-rotated"] {
                assert!(created.keys().any(|path| path.to_str().unwrap().ends_with(ending)), "{created:?}");
            }
            for (path, mode) in created {
                assert_eq!(mode, if path.is_dir() { folder_mode } else { file_mode }, "{path:?}");
            }
            assert_eq!(mode(&old), 0o777);
        }
    }
}

#[test]
fn an_existing_file_keeps_its_mode() {
    let dir = test_dir();
    let path = write_file(dir.path(), "out.ndjson", "");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o604)).unwrap();
    run(dir.path(), "file: { path: out.ndjson }", "").assert_code(0);
    assert!(fs::metadata(&path).unwrap().len() > 0);
    assert_eq!(mode(Path::new(&path)), 0o604);
}

#[test]
fn logs_redaction_also_applies_to_forwarded_events() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(200)), test_dir());
    let text = "2026-01-27T16:47:30.001Z INFO login password=hunter2-of-anna ok\n";
    for format in ["text", "json", "raw"] {
        let logs = |more: &[&str]| {
            mcpp(["logs", "-", "--format", format])
                .args(more)
                .stdin(text)
                .current_dir(dir.path())
                .output()
                .assert_code(0)
        };
        assert!(logs(&[]).text().contains("hunter2-of-anna"));
        let redacted = logs(&["--redact"]);
        assert!(redacted.text().contains("password=***") && !redacted.text().contains("hunter2"));
    }
    let args = ["logs", "-", "--redact", "--to", &web.url()];
    mcpp(args).stdin(text).current_dir(dir.path()).output().assert_code(0);
    let sent = String::from_utf8(web.requests()[0].body.clone()).unwrap();
    assert!(sent.contains("password=***") && !sent.contains("hunter2"), "{sent}");
}

#[test]
fn quoted_variable_in_an_expression_is_literal_text() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "{\"msg\":\"it\\\"s\"}\n{\"msg\":\"two\"}\n");
    for (filter, value, passes) in [
        ("message == \"${V}\"", "one\" or message contains \"", 0),
        ("message == \"${V}\"", "it\"s", 1),
        ("message == \"${V}\"", "two", 1),
        // The variable contains the whole condition.
        ("${V}", "message == \"two\" or message contains \"s\"", 2),
    ] {
        let text = format!(
            "sources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nstages:\n  - parse: auto\n  - filter: '{filter}'\n\
             sinks: {{ out: {{ console: {{ format: json }} }} }}\n"
        );
        write_file(dir.path(), "app.yaml", text);
        let done = mcpp(["run", "--once", "app.yaml"])
            .env("V", value)
            .current_dir(dir.path())
            .output()
            .assert_code(0);
        assert_eq!(done.text().lines().count(), passes, "{filter} {value}: {}", done.text());
    }
}
