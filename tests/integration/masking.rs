//! What `redact` finds on request, and the routes that mask by default.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{mcpp, test_dir, wait_until, write_file};

/// The start of `printf a@b.org | openssl dgst -sha256 -hmac k`.
const HASHED_MAIL: &str = "59abf5ed32ecd348";

/// Each line's event after `redact`, and its raw text.
fn redact(settings: &Value, lines: &[String]) -> Vec<(Value, String)> {
    let dir = test_dir();
    write_file(dir.path(), "in.log", lines.join("\n") + "\n");
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": [{ "parse": { "format": "auto", "multiline": "off" } }, { "redact": settings }],
        "sinks": {
            "events": { "file": { "path": "events.ndjson", "id": false } },
            "raw": { "file": { "path": "raw.log", "format": "raw" } },
        },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());
    mcpp(["run", "p.yaml", "--once"]).current_dir(dir.path()).output().assert_code(0);

    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let (events, raw) = (read("events.ndjson"), read("raw.log"));
    assert_eq!((events.lines().count(), raw.lines().count()), (lines.len(), lines.len()));
    events
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .zip(raw.lines().map(str::to_owned))
        .collect()
}

fn with_stars_and_hashes(settings: Value) -> [Value; 2] {
    let mut hashing = settings.clone();
    hashing["with"] = json!("hash");
    hashing["key"] = json!("k");
    [settings, hashing]
}

/// Asserts that exactly the text between `«` and `»` is replaced.
#[track_caller]
fn assert_masks(settings: Value, marked: &[&str]) {
    let lines = Vec::from_iter(marked.iter().map(|line| line.replace(['«', '»'], "")));
    let mut wrong = Vec::new();
    for settings in with_stars_and_hashes(settings) {
        let replacement = if settings["with"] == "hash" { "[0-9a-f]{16}" } else { r"\*+" };
        for (line, (event, raw)) in marked.iter().zip(redact(&settings, &lines)) {
            let parts = Vec::from_iter(line.split(['«', '»']));
            let kept = Vec::from_iter(parts.iter().step_by(2).map(|part| regex::escape(part)));
            let expected = regex::Regex::new(&format!("^{}$", kept.join(replacement))).unwrap();
            let has_secret = parts.iter().skip(1).step_by(2).any(|secret| event.to_string().contains(secret));
            if !expected.is_match(&raw) || has_secret {
                wrong.push(format!("{line} became {raw} and {event}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_pattern_masks_its_whole_match_unless_a_group_is_named_secret() {
    assert_masks(
        json!({ "patterns": [r"\b(\d{4}[ -]?){3}\d{4}\b", r"(order|bill) (?P<secret>[X-Z]+)|REF-\w+"] }),
        &["paid with «4111111111111111» and «5500 0055 5555 5559»", "order «XYZ» is «REF-x1» now"],
    );
}

#[test]
fn a_match_stays_within_its_json_value() {
    assert_masks(
        json!({ "patterns": [r"\S+@\S+", r"sid=(?P<secret>\S+)", r#""pin":"(?P<secret>\w+)""#] }),
        &[
            r#"{"msg":"sent","to":["«ann@x»","«bob@y»"],"n":1,"z":"kept"}"#,
            r#"{"msg":"got sid=«xyz»","z":"kept"}"#,
            r#"{"msg":"ok","user":{"pin":"«qrs»","z":"kept"}}"#,
        ],
    );
}

#[test]
fn the_copies_of_an_anchored_match_are_masked_as_words() {
    assert_masks(
        json!({ "patterns": [r"^x\d\d$", r"^(?P<secret>y{8})\d{4}$"] }),
        &[
            r#"level=info msg="got «x12», not xx1 or x34" code=«x12»"#,
            r#"level=info msg="paid by «yyyyyyyy»1234" card=«yyyyyyyy»1234"#,
        ],
    );
}

#[test]
fn an_anchored_pattern_finds_a_value_at_any_depth_and_its_copies() {
    let mut choices = Choices(7);
    let mut cards = Vec::new();
    let mut lines = Vec::new();
    for _ in 0..200 {
        let card = 4_111_000_000_000_000 + choices.below(1 << 30) as u64;
        let mut value = choices.pick(&[&json!(card), &json!(card.to_string())]).clone();
        for _ in 0..choices.below(5) {
            value = match choices.below(5) {
                0 | 1 => json!({ "a": "say \"kept\"", "b": value }),
                2 | 3 => json!([true, value]),
                _ => json!(json!({ "c": value }).to_string()),
            };
        }

        let message = choices.pick(&["paid", &format!("paid with {card} today")]).to_owned();
        let mut line = json!({ "msg": message, "payment": value, "other": "12345678901234567" }).to_string();
        match choices.below(4) {
            0 => line = line.replace("\"4111", "\"\\u0034111"),
            1 if value.is_number() => {
                line = format!("level=info msg=\"{message}\" card={card} other=12345678901234567")
            }
            _ => {}
        }
        cards.push(card.to_string());
        lines.push(line);
    }

    for settings in with_stars_and_hashes(json!({ "patterns": [r"^\d{16}$"] })) {
        for ((event, raw), (card, line)) in redact(&settings, &lines).iter().zip(cards.iter().zip(&lines)) {
            let both = format!("{event} {raw}");
            assert!(!both.contains(&card[1..]), "{line} became {both}");
            assert_eq!(both.matches("12345678901234567").count(), 2, "{both}");
            assert_eq!(both.matches("kept").count(), 2 * line.matches("kept").count(), "{both}");
            assert!(!line.starts_with('{') || serde_json::from_str::<Value>(raw).is_ok(), "{raw}");
        }
    }
}

#[test]
fn a_number_that_a_pattern_finds_by_its_key_is_masked_in_its_field() {
    let lines = [r#"{"msg":"ok","pin":4711,"n":5}"#, "level=info msg=ok pin=4711 n=5"].map(str::to_owned);
    for settings in with_stars_and_hashes(json!({ "patterns": [r"pin\W+(?P<secret>\d+)"] })) {
        for (event, raw) in redact(&settings, &lines) {
            assert!(!format!("{event} {raw}").contains("4711"), "{event} {raw}");
            assert_eq!(event["n"].to_string().trim_matches('"'), "5");
        }
    }
}

#[test]
fn ip_addresses_are_masked_in_every_setting() {
    let mut choices = Choices(11);
    let mut lines = Vec::new();
    for around in
        ["from @", "from @.", "peer=@, ok", "addr:@ left", "(@)", "net @/24", "from @: reset", "a\\n@"]
    {
        for _ in 0..20 {
            let ipv4 = Ipv4Addr::from([(); 4].map(|()| choices.below(256) as u8));
            let mut groups = [(); 8].map(|()| (choices.below(2) * choices.below(1 << 16)) as u16);
            groups[0] = choices.pick(&[0x2001, 0x2a02, 0xfd12, 0xfe80]);
            for address in [ipv4.to_string(), Ipv6Addr::from(groups).to_string()] {
                lines.push(around.replace('@', &format!("«{address}»")));
            }
        }
    }
    lines.extend(
        [
            "connect «10.0.0.7»:8080 and [«2001:db8::1»]:443 and «fe80::1»%eth0",
            "client «::1» or «::ffff:10.0.0.7» or «0:0:0:0:0:0:0:1»:54321",
            "curl -v «10.0.0.9»",
            "IP «10.9.8.7».51234 > «10.1.1.1».443, trying «10.9.8.7»...«10.9.8.9», peer Redis/«10.9.8.7»",
            "GET http://«192.168.1.1»/a via db/«10.1.2.3»:5432 HIER_DIRECT/«10.9.8.7»",
            r#"{"msg":"in","hops":["«10.0.0.1»",{"by":"«2001:DB8::FF»"}]}"#,
        ]
        .map(str::to_owned),
    );
    assert_masks(json!({ "ip": true }), &Vec::from_iter(lines.iter().map(String::as_str)));
}

#[test]
fn an_email_address_may_have_accents() {
    assert_masks(
        json!({ "email": true }),
        &["to «josé@example.com», «ann@münchen.de», «o'neil@x.org» and b'«a@x.org»'"],
    );
}

#[test]
fn what_only_looks_like_an_ip_address_stays() {
    assert_masks(
        json!({ "ip": true }),
        &[
            "at 2026-01-05T10:42:07.123+01:00, 10:42:07:: and 05/Jan/2026:10:42:07 took 1:02:03",
            "mac 00:1a:2b:3c:4d:5e and 00:1a:2b:ff:fe:3c:4d:5e and 001a.2b3c.4d5e",
            "in std::vec::Vec, f64::add, Face::add, dead::beef, a::b, <T>::f32, ::abc, test.py::1 and x[::2]",
            "running v1.2.3.4, version 1.2.3.4, 1.2.3.4-rc1, 1.2.3, 1.3.6.1.4.1 and 10.0.19045.1",
            "agent Mozilla/5.0 Chrome/120.0.0.0 OPR/106.0.0.0",
        ],
    );

    let line = r#"{"msg":"up","app_version":"1.2.3.4","peer":"10.0.0.7"}"#.to_owned();
    for settings in with_stars_and_hashes(json!({ "ip": true, "patterns": ["^x$"] })) {
        let (event, _) = redact(&settings, std::slice::from_ref(&line)).remove(0);
        assert!(event["app_version"] == "1.2.3.4" && event["peer"] != "10.0.0.7", "{event}");
    }
}

#[test]
fn an_address_has_the_same_hash_everywhere() {
    let lines =
        [r#"{"msg":"a@b.org from 10.0.0.7","to":["a@b.org"],"peer":"10.0.0.7","next":"10.0.0.8"}"#
            .to_owned()];
    let (event, _) =
        redact(&json!({ "email": true, "ip": true, "with": "hash", "key": "k" }), &lines).remove(0);

    assert_eq!(event["to"], json!([HASHED_MAIL]));
    assert_eq!(event["message"], format!("{HASHED_MAIL} from {}", event["peer"].as_str().unwrap()));
    assert_ne!(event["peer"], event["next"]);
}

const SECRET_LINE: &str =
    r#"{"level":"error","msg":"failed with password=hunter2hunter2","tool":"login","error":"no"}"#;

#[test]
fn logs_are_sent_masked_unless_told_otherwise() {
    for (flags, has_secret) in [(&[][..], false), (&["--redact"], false), (&["--no-redact"], true)] {
        let server = MockServer::start(|_| HttpReply::status(200));
        mcpp(["logs", "-", "--to", &server.url()]).args(flags).stdin(SECRET_LINE).output().assert_code(0);

        let sent = String::from_utf8(server.requests().remove(0).body).unwrap();
        assert!(sent.contains("failed with") && sent.contains("hunter2") == has_secret, "{flags:?}: {sent}");
    }
}

/// The lines of a top-level key of a pipeline file.
fn section(pipeline: &str, key: &str) -> String {
    let mut lines = pipeline.lines().skip_while(|line| *line != format!("{key}:"));
    let first = lines.next();
    let rest = lines.take_while(|line| !line.starts_with(char::is_alphabetic));
    first.into_iter().chain(rest).map(|line| format!("{line}\n")).collect()
}

#[test]
fn every_ready_made_pipeline_that_stores_or_sends_masks() {
    const ANSWER: &str =
        "\n{\"jsonrpc\":\"2.0\",\"id\":1,\"result\":{\"content\":[{\"text\":\"salary\"}]}}\n";
    const ONLY_SHOWING: [&str; 4] = ["blackhole", "console", "prometheus", "summary"];
    let storing =
        mcpp::pipeline::sinks::KINDS.iter().map(|kind| kind.name).filter(|name| !ONLY_SHOWING.contains(name));
    let storing = regex::Regex::new(&format!(r"(?m)^    ({}):", Vec::from_iter(storing).join("|"))).unwrap();

    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let shipped = ["pipelines/*.yaml", "packaging/*/pipeline.yaml"]
        .into_iter()
        .flat_map(|pattern| glob::glob(root.join(pattern).to_str().unwrap()).unwrap());
    let mut checked = 0;
    for path in shipped.map(Result::unwrap) {
        let text = std::fs::read_to_string(&path).unwrap();
        let (stages, sinks) = (section(&text, "stages"), section(&text, "sinks"));
        if !storing.is_match(&sinks) {
            continue;
        }

        let dir = test_dir();
        write_file(dir.path(), "p.yaml", format!("sources: {{ in: {{ stdin: {{}} }} }}\n{stages}{sinks}"));
        let run = mcpp(["run", "p.yaml", "--once", "--dry-run"]).env("AWS_EC2_METADATA_DISABLED", "true");
        let run = run.env("LOGS_URL", "http://127.0.0.1:1/logs");
        let done = run.current_dir(dir.path()).stdin([SECRET_LINE, ANSWER].concat()).output().assert_code(0);
        let sent = done.text();
        let has_leak = sent.contains("hunter2") || sent.contains("salary");
        assert!(sent.contains(" <- ") && !has_leak, "{}: {sent}", path.display());
        checked += 1;
    }
    assert!(checked > 20, "{checked}");
}

#[test]
fn every_pipeline_of_the_chart_with_sinks_masks() {
    let templates = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/helm/mcpp/templates");
    let shared = std::fs::read_to_string(templates.join("_helpers.tpl")).unwrap();
    assert!(shared.contains("{{- define \"mcpp.stages\" -}}\n- redact: { payloads: "));

    let texts = glob::glob(templates.join("*.yaml").to_str().unwrap()).unwrap();
    let texts = texts.map(|path| std::fs::read_to_string(path.unwrap()).unwrap());
    let with_sinks = Vec::from_iter(texts.filter(|text| text.contains("\nsinks:")));
    assert!(!with_sinks.is_empty());
    for stages in with_sinks.iter().map(|text| section(text, "stages")) {
        assert!(
            stages.contains("\n  - redact: { payloads: ") || stages.contains("include \"mcpp.stages\""),
            "{stages}"
        );
    }
}

#[test]
fn the_copies_of_a_password_leave_the_scheme_and_host_of_an_address() {
    for (line, expected) in [
        (
            "no postgres://postgres:postgres@postgres:5432/postgres",
            "no postgres://********:********@postgres:5432/********",
        ),
        (
            "password=postgres at postgresql://my-postgres.svc, not postgres",
            "password=******** at postgresql://my-postgres.svc, not ********",
        ),
        (
            "token=x7Kq92mPz at https://x7Kq92mPz.example.com",
            "token=********* at https://*********.example.com",
        ),
        (
            "password=swordfish at https://swordfish@example.com",
            "password=********* at https://*********@example.com",
        ),
    ] {
        assert_eq!(redact(&json!({}), &[line.to_owned()])[0].1, expected);
    }
}

#[test]
fn errors_that_differ_only_in_a_secret_are_one_group() {
    let line = |secret| format!("2026-05-04T15:00:00Z ERROR no login with password={secret} today\n");
    let report = mcpp(["analyze", "-", "--format=json"]).stdin(line("swordfish") + &line("hunter2")).output();
    assert_eq!(report.json_document()["error_groups"][0]["count"], 2);
}

#[test]
fn the_client_and_user_of_a_successful_call_are_masked() {
    let call = json!({
        "time": "2026-05-04T15:00:00Z", "level": "info", "logger": "mcpp.proxy", "message": "tool call finished", "mcpp.call": "a",
        "gen_ai.tool.name": "read", "duration_ms": 4, "mcpp.client": "cli password=hunter2", "user.id": "ann password=hunter2",
    });
    for command in ["analyze", "sessions"] {
        let output = mcpp([command, "-", "--format=json"]).stdin(format!("{call}\n")).output();
        assert!(
            output.text().contains("cli password=") && !output.text().contains("hunter2"),
            "{}",
            output.text()
        );
    }
}

#[test]
fn other_users_cannot_read_an_exported_log_or_a_report() {
    for command in [["logs", "-"], ["analyze", "--format=html"]] {
        let dir = test_dir();
        let path = dir.path().join("out");
        mcpp(command).args([Path::new("-o"), &path]).stdin("ERROR no stock\n").output().assert_code(0);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o007, 0, "{command:?}");
    }
}

#[test]
fn no_message_shows_a_secret_in_the_path_of_an_address() {
    const TOKEN: &str = "Zx8kQ2mN7pL4vB9wR3tY6u";
    let server = MockServer::start(|_| HttpReply::status(503));
    let url = format!("{}/{TOKEN}/${{TEAM}}", server.url());
    let oauth2 = json!({ "token_url": url, "client_id": "id", "client_secret": "secret" });

    for sink in [
        json!({ "http": { "url": url } }),
        json!({ "http": { "url": server.url(), "auth": { "oauth2": oauth2 } } }),
        json!({ "loki": { "url": url } }),
        json!({ "otlp": { "url": url } }),
        json!({ "elasticsearch": { "endpoints": [url], "index": "logs" } }),
        json!({ "s3": { "endpoint": url, "bucket": "logs", "region": "here" } }),
    ] {
        let dir = test_dir();
        write_file(dir.path(), "in.log", "a line\n");
        let sources = json!({ "in": { "file": { "paths": ["in.log"] } } });
        write_file(dir.path(), "p.yaml", json!({ "sources": sources, "sinks": { "out": sink } }).to_string());
        let run = mcpp(["run", "p.yaml", "--data-dir=data"]).current_dir(dir.path()).env("TEAM", "zebra");
        let run = run.env("AWS_ACCESS_KEY_ID", "id").env("AWS_SECRET_ACCESS_KEY", "secret").start();

        wait_until("the address", || run.stderr_so_far().contains(&server.url()));
        let messages = run.kill().stderr;
        assert!(!messages.contains(TOKEN) && !messages.contains("zebra"), "{messages}");
    }

    for command in ["tools", "benchmark"] {
        let messages = mcpp([command, &format!("{}/{TOKEN}/mcp", server.url())]).output().stderr;
        assert!(messages.contains("/***/mcp") && !messages.contains(TOKEN), "{messages}");
    }
}
