//! Tests of the `loki` sink against a mock of the push API. None uses a real Loki.

use std::path::Path;

use crate::harness::loki::{EntryAdapter, Loki, Rules, StreamAdapter, Version, streams};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{ProcessOutput, export, mcpp, test_dir, write_file};
use serde_json::Value;

const LINES: &str = "2026-01-27T16:47:30.001Z INFO one\n2026-01-27T16:47:30.002Z ERROR tool_error: read_file no such file\n\
                     2026-01-27T16:47:30.003Z INFO tool_duration: read_file 12.5ms\n\
                     {\"time\":\"2026-01-27T16:47:30.004000005Z\",\"level\":\"info\",\"msg\":\"four\",\"trace.id\":\"4bf9\",\"level_x\":1}\n";

/// 2026-01-27T16:47:30Z.
const START: i64 = 1_769_532_450_000_000_000;

/// Runs a pipeline of these lines into a sink with these settings.
fn run(dir: &Path, lines: &str, settings: &str) -> ProcessOutput {
    let input = write_file(dir, "in.log", lines);
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'], deployment: demo }} }} }}\n\
         stages: [ {{ parse: auto }}, {{ extract: tools }} ]\nsinks:\n  out:\n    loki: {{ {settings} }}\n"
    );
    let pipeline = write_file(dir, "pipeline.yaml", pipeline);
    mcpp(["run", "--once", &pipeline, "--data-dir"]).args([dir.join("data")]).output()
}

fn dead_letters(dir: &Path) -> Vec<Value> {
    crate::harness::read_dead_letters(&dir.join("data"), "out")
}

fn accepting_server() -> MockServer {
    MockServer::start(|_| HttpReply::status(204))
}

fn received_streams(web: &MockServer) -> Vec<StreamAdapter> {
    let mut all: Vec<_> = web.requests().iter().flat_map(streams).collect();
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    all
}

fn lines(stream: &StreamAdapter) -> Vec<&str> {
    stream.entries.iter().map(|entry| entry.line.as_str()).collect()
}

#[test]
fn every_field_arrives_where_it_belongs() {
    let (web, dir) = (accepting_server(), test_dir());
    let settings = format!(
        "url: '{}', tenant: 'team-{{deployment}}', auth: {{ user: '1', password: geheim }}",
        web.url()
    );
    run(dir.path(), LINES, &settings).assert_code(0);
    for requests in web.requests() {
        assert_eq!(requests.header("x-scope-orgid"), Some("team-demo"));
        assert_eq!(requests.header("authorization"), Some("Basic MTpnZWhlaW0="));
    }
    let found = received_streams(&web);
    let [error, info] = &found[..] else { panic!("{found:?}") };
    assert_eq!(error.labels, "{deployment=\"demo\", level=\"ERROR\", service_name=\"demo\"}");
    assert_eq!(info.labels, "{deployment=\"demo\", level=\"INFO\", service_name=\"demo\"}");
    assert_eq!(lines(error), ["tool_error: read_file no such file"]);
    assert_eq!(lines(info), ["one", "tool_duration: read_file 12.5ms", "four"]);
    let times: Vec<i64> = info.entries.iter().map(EntryAdapter::time).collect();
    assert_eq!(times, [START + 1_000_000, START + 3_000_000, START + 4_000_005]);
    assert_eq!(
        (error.entries[0].metadata("tool"), error.entries[0].metadata("tool_error")),
        (Some("read_file"), Some("tool"))
    );
    assert_eq!(info.entries[1].metadata("tool_duration_ms"), Some("12.5"));
    assert_eq!(
        (info.entries[2].metadata("trace_id"), info.entries[2].metadata("level_x")),
        (Some("4bf9"), Some("1"))
    );
    let mut ids: Vec<&str> =
        found.iter().flat_map(|s| &s.entries).map(|entry| entry.metadata("id").unwrap()).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 4);
    assert!(ids.iter().all(|id| id.len() == 32));
}

#[test]
fn json_encoding_with_custom_labels_and_line_format() {
    let (web, dir) = (accepting_server(), test_dir());
    let settings = format!(
        "url: '{}/loki/api/v1/push', encoding: json, compression: gzip, labels: {{ app: 'x-{{deployment}}' }}, \
         metadata: {{ who: '{{tool.name}}' }}, format: json",
        web.url()
    );
    run(dir.path(), LINES, &settings).assert_code(0);
    assert!(web.requests().iter().all(|requests| requests.header("content-encoding") == Some("gzip")));
    let found = received_streams(&web);
    assert!(found.iter().all(|stream| stream.labels == "{app=\"x-demo\"}"), "{found:?}");
    let entries: Vec<&EntryAdapter> = found.iter().flat_map(|stream| &stream.entries).collect();
    assert_eq!(entries.len(), 4);
    assert_eq!((entries[0].metadata.len(), entries[1].metadata("who")), (0, Some("read_file")));
    let line: Value = serde_json::from_str(&entries[3].line).unwrap();
    assert_eq!(
        (&line["message"], &line["trace.id"], &line["level_x"]),
        (&"four".into(), &"4bf9".into(), &1.into())
    );
}

#[test]
fn only_the_oversized_entry_becomes_a_dead_letter() {
    let web = MockServer::start(|requests| {
        let found = streams(requests);
        match found.iter().flat_map(|s| &s.entries).find(|entry| entry.line.len() > 100) {
            Some(entry) => {
                let text = format!(
                    "Max entry size '100' bytes exceeded for stream '{}' while adding an entry with length '{}' bytes\n",
                    found[0].labels,
                    entry.line.len()
                );
                HttpReply::Full(400, vec![], text.into_bytes())
            }
            None => HttpReply::status(204),
        }
    });
    let (dir, long) = (test_dir(), "x".repeat(200));
    let text = format!(
        "2026-01-27T16:47:30Z INFO one\n2026-01-27T16:47:31Z INFO {long}\n2026-01-27T16:47:32Z INFO three\n"
    );
    run(dir.path(), &text, &format!("url: '{}'", web.url())).assert_code(1);
    let letters = dead_letters(dir.path());
    assert_eq!(letters.len(), 1);
    assert_eq!((export::message(&letters[0]["event"]), &letters[0]["status"]), (&long[..], &400.into()));
    assert_eq!(
        received_streams(&web).iter().map(|stream| stream.entries.len()).sum::<usize>(),
        3,
        "none is resent"
    );
}

/// The entry whose line starts with `start`.
#[track_caller]
fn entry(loki: &Loki, start: &str) -> EntryAdapter {
    let stored = loki.stored();
    let found = stored.iter().find(|(_, entry)| entry.line.starts_with(start));
    found.unwrap_or_else(|| panic!("no {start}: {stored:?}")).1.clone()
}

#[test]
fn fields_keep_their_values_whatever_their_names() {
    let (loki, dir) = (Loki::start(Rules::defaults(Version::V3_7)), test_dir());
    let line = r#"{"level":"info","msg":"one","用户":"1","订单":"2","a__b":"3","a_b":"4","":"5","1st":"6","__x__":"7"}"#;
    run(dir.path(), &format!("{line}\n"), &format!("url: '{}'", loki.web.url())).assert_code(0);
    let entry = entry(&loki, "one");
    let names = ["u7528_u6237", "u8ba2_u5355", "record_a_b", "a_b", "record_", "_1st", "__x__"];
    assert_eq!(names.map(|name| entry.metadata(name)), ["1", "2", "3", "4", "5", "6", "7"].map(Some));
}

#[test]
fn untimed_lines_keep_their_times_when_a_growing_file_is_replayed() {
    // No push is confirmed, so every run sends all lines again.
    let (web, dir) = (MockServer::start(|_| HttpReply::Hang), test_dir());
    let input = write_file(dir.path(), "in.log", "");
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nstages: [ {{ parse: auto }} ]\nsinks:\n  out:\n    \
         loki: {{ url: '{}' }}\n    spool: false\n    delivery: {{ in_flight: 8 }}\n",
        web.url()
    );
    write_file(dir.path(), "app.yaml", pipeline);
    let started = chrono::Utc::now().timestamp_nanos_opt().unwrap();
    let mut earlier = Vec::new();
    for run in 1..=3 {
        crate::harness::append(&input, "INFO the same line\n".repeat(5));
        // The modification time is too old for Loki.
        let old = std::time::UNIX_EPOCH + std::time::Duration::from_secs(run as u64);
        std::fs::File::open(&input).unwrap().set_modified(old).unwrap();
        let before = web.requests().len();
        let process = mcpp(["run", "app.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
        let times = crate::harness::wait_for("a distinct time for every line", || {
            let entries =
                web.requests()[before..].iter().flat_map(streams).flat_map(|s| s.entries).collect::<Vec<_>>();
            let times: std::collections::BTreeSet<i64> = entries.iter().map(EntryAdapter::time).collect();
            (times.len() == 5 * run).then(|| Vec::from_iter(times))
        });
        process.kill();
        assert!(times.starts_with(&earlier) && times[0] >= started, "{earlier:?}, then {times:?}");
        earlier = times;
    }
}

#[test]
fn a_loki_without_structured_metadata_gets_the_fields_in_the_line() {
    for version in [Version::V2_9, Version::V3_0, Version::V3_4, Version::V3_7] {
        let (loki, dir) = (Loki::start(Rules { metadata: false, ..Rules::defaults(version) }), test_dir());
        let done = run(dir.path(), LINES, &format!("url: '{}'", loki.web.url())).assert_code(0);
        assert_eq!((loki.stored().len(), dead_letters(dir.path()).len()), (4, 0), "{version:?}");
        assert!(loki.stored().iter().all(|(_, entry)| entry.metadata.is_empty()));
        assert_eq!(
            entry(&loki, "tool_error").line,
            "tool_error: read_file no such file tool=read_file tool_error=tool tool_fault=caller"
        );
        assert_eq!(entry(&loki, "four").line, "four trace_id=4bf9 level_x=1");
        assert_eq!(done.stderr.matches("rejects structured metadata").count(), 1, "{}", done.stderr);
        assert!(done.stderr.contains("allow_structured_metadata: true"), "{}", done.stderr);
        // Only the first request was rejected, which had one stream.
        let sent: Vec<EntryAdapter> =
            loki.web.requests().iter().flat_map(streams).flat_map(|stream| stream.entries).collect();
        assert_eq!(sent.iter().filter(|entry| !entry.metadata.is_empty()).count(), 3, "{sent:?}");
    }
}

#[test]
fn formatted_lines_stay_parseable_without_structured_metadata() {
    let rules = Rules { metadata: false, ..Rules::defaults(Version::V3_7) };
    for (format, encoding) in [("json", "protobuf"), ("json", "json"), ("raw", "protobuf")] {
        let (loki, dir) = (Loki::start(rules), test_dir());
        let settings = format!(
            "url: '{}', encoding: {encoding}, format: {format}, metadata: {{ who: 'x-{{deployment}}' }}",
            loki.web.url()
        );
        run(dir.path(), LINES, &settings).assert_code(0);
        assert_eq!((loki.stored().len(), dead_letters(dir.path()).len()), (4, 0));
        let last = entry(&loki, "{").line;
        if format == "raw" {
            assert_eq!(Some(last.as_str()), LINES.lines().last());
            continue;
        }
        let all: Vec<Value> =
            loki.stored().iter().map(|(_, entry)| serde_json::from_str(&entry.line).unwrap()).collect();
        assert!(all.iter().all(|event| event["who"] == "x-demo" && event["deployment"] == "demo"), "{all:?}");
    }
}

#[test]
fn event_over_the_metadata_limit_loses_no_fields() {
    let fields: String = (0..200).map(|n| format!(",\"f{n}\":\"v{n}\"")).collect();
    let long = "long ".repeat(20_000);
    let text = format!(
        "{{\"time\":\"2026-01-27T16:47:30Z\",\"msg\":\"many\"{fields}}}\n\
         {{\"time\":\"2026-01-27T16:47:31Z\",\"msg\":\"large\",\"body\":\"{long}\",\"user\":\"7\"}}\n\
         {{\"time\":\"2026-01-27T16:47:32Z\",\"msg\":\"small\",\"user\":\"8\"}}\n"
    );
    let lower = Rules { entries: 5, size: 100, ..Rules::defaults(Version::V3_4) };
    for rules in [Rules::defaults(Version::V3_0), Rules::defaults(Version::V3_7), lower] {
        let (loki, dir) = (Loki::start(rules), test_dir());
        let done = run(dir.path(), &text, &format!("url: '{}'", loki.web.url())).assert_code(0);
        assert_eq!(dead_letters(dir.path()), Vec::<Value>::new(), "{rules:?}");
        let many = entry(&loki, "many");
        for n in 0..200 {
            let (name, value) = (format!("f{n}"), format!("v{n}"));
            let is_moved = many.line.contains(&format!(" {name}={value}"));
            assert_eq!(many.metadata(&name), (!is_moved).then_some(&value[..]), "{rules:?}: {name}");
        }
        let large = entry(&loki, "large");
        assert!(large.line.contains(&format!(" body={long:?}")));
        assert_eq!((large.metadata("body"), large.metadata("user")), (None, Some("7")));
        assert_eq!(entry(&loki, "small").line, "small");
        assert!(done.stderr.contains("moved into the line"), "{}", done.stderr);
    }
}

#[test]
fn fields_never_make_a_line_too_long() {
    let rules = Rules { metadata: false, line: 100, ..Rules::defaults(Version::V3_7) };
    let (loki, dir) = (Loki::start(rules), test_dir());
    let text =
        format!("{{\"time\":\"2026-01-27T16:47:30Z\",\"msg\":\"one\",\"body\":\"{}\"}}\n", "x".repeat(500));
    run(dir.path(), &text, &format!("url: '{}'", loki.web.url())).assert_code(0);
    assert_eq!(dead_letters(dir.path()).len(), 0);
    let line = entry(&loki, "one body=xxx").line;
    assert!(line.len() <= 100 && line.ends_with("x…"), "{line}");
}

/// The output of `check --connect` for a sink.
fn check(dir: &Path, settings: &str, code: i32) -> String {
    let text =
        format!("sources: {{ in: {{ stdin: {{}} }} }}\nsinks: {{ out: {{ loki: {{ {settings} }} }} }}\n");
    let file = write_file(dir, "pipeline.yaml", text);
    mcpp(["check", "--connect", &file]).output().assert_code(code).text().to_owned()
}

#[test]
fn check_connect_verifies_access() {
    let dir = test_dir();
    for (status, part) in [(401, "401"), (404, "404"), (500, "500")] {
        let web = MockServer::start(move |requests| {
            assert!(streams(requests).is_empty());
            HttpReply::Full(status, vec![], b"said".to_vec())
        });
        let output = check(dir.path(), &format!("url: '{}'", web.url()), 1);
        assert!(output.contains(part), "{status}: {output}");
    }
    // The tenant depends on the event, so the probe has none.
    let web = MockServer::start(|_| HttpReply::Full(401, vec![], b"no org id\n".to_vec()));
    check(dir.path(), &format!("url: '{}', tenant: '{{deployment}}'", web.url()), 0);
    check(dir.path(), &format!("url: '{}'", web.url()), 1);
}

#[test]
fn check_connect_detects_structured_metadata_without_storing_entries() {
    let dir = test_dir();
    for version in [Version::V2_9, Version::V3_0, Version::V3_7] {
        for (metadata, config) in [(false, false), (false, true), (true, true), (true, false)] {
            let loki = Loki::start(Rules { metadata, config, ..Rules::defaults(version) });
            let output = check(dir.path(), &format!("url: '{}'", loki.web.url()), 0);
            let part =
                if metadata { "and accepts structured metadata" } else { "and rejects structured metadata" };
            assert!(output.contains(part), "{version:?} {metadata} {config}: {output}");
            // Without a limit or `/config`, the probe has to store an entry.
            let is_stored = usize::from(version == Version::V2_9 && metadata && !config);
            assert_eq!(loki.stored().len(), is_stored, "{version:?} {metadata} {config}");
            assert_eq!(output.matches("stored one test entry").count(), is_stored, "{output}");
        }
    }
}

#[test]
fn check_connect_reports_metadata_limits_without_storing_entries() {
    let dir = test_dir();
    for (config, entries, size, limits) in [
        (true, 500, 2000, "500 pairs and 2000B"),
        (true, 0, 2000, "2000B"),
        (false, 128, 65536, "128 pairs and 65536 bytes"),
        (false, 20, 0, "20 pairs"),
        (false, 128, 100, "100 bytes"),
    ] {
        let loki = Loki::start(Rules { config, entries, size, ..Rules::defaults(Version::V3_7) });
        let output = check(dir.path(), &format!("url: '{}'", loki.web.url()), 0);
        assert!(output.contains(&format!("structured metadata, up to {limits} per entry")), "{output}");
        assert_eq!(loki.stored().len(), 0, "{limits}");
    }
}
