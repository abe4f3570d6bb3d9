//! The exports of log services, and the output of mcpp's own sinks, as input.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::{collector, succeed};
use crate::harness::search::opensearch;
use crate::harness::{ProcessOutput, mcpp, test_dir, wait_until, write_file};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");

fn analyze(text: impl AsRef<[u8]>, flags: &[&str]) -> ProcessOutput {
    let dir = test_dir();
    mcpp(["analyze", &write_file(dir.path(), "export", text), "--format=json"]).args(flags).output()
}

/// The values of some keys in each element of a list.
fn columns(list: &Value, keys: &[&str]) -> Value {
    list.as_array()
        .unwrap()
        .iter()
        .map(|row| Value::from_iter(keys.iter().map(|key| row[key].clone())))
        .collect()
}

#[test]
#[ignore = "needs python"]
fn every_form_of_one_log_gives_its_calls_servers_and_traceback() {
    let (dir, temporary) = (test_dir(), test_dir());
    let truth =
        succeed(Command::new("python3").arg(format!("{FIXTURES}/exports/generate.py")).arg(dir.path()));
    let truth: Value = serde_json::from_str(&truth).unwrap();
    let files = Vec::from_iter(std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()));
    assert!(files.len() > 40);
    for path in files {
        let name = path.file_name().unwrap().to_str().unwrap();
        let run = mcpp(["analyze", name, "--format=json"])
            .current_dir(dir.path())
            .env("TMPDIR", temporary.path().to_str().unwrap());
        let report = run.output().assert_code(0).assert_no_stderr().json_document();
        let sum = |key| {
            report["tools"].as_array().unwrap().iter().filter_map(|tool| tool[key].as_u64()).sum::<u64>()
        };
        assert_eq!(
            json!([sum("calls"), sum("errors")]),
            json!([truth["calls"], truth["failures"]]),
            "{name}"
        );
        let doctor = mcpp(["doctor", "--format=json", &format!("./{name}")]).current_dir(dir.path()).output();
        let doctor = doctor.assert_code(0).json_document();
        let counts =
            doctor["deployments"].as_array().unwrap().iter().filter_map(|one| one["calls"]["count"].as_u64());
        assert_eq!(json!(counts.sum::<u64>()), truth["calls"], "{name}");
        assert_eq!(report["first"].as_str().unwrap()[..19], truth["first"].as_str().unwrap()[..19], "{name}");
        let servers = match name {
            "docker-compose.log" => json!([["files-1"], ["shop-1"]]),
            _ if name.starts_with("bundle") => {
                json!([[format!("{name}/logs/files.log")], [format!("{name}/logs/shop.log")]])
            }
            _ if truth["unnamed"].as_array().unwrap().contains(&name.into()) => json!([[name]]),
            _ => json!([["files"], ["shop"]]),
        };
        assert_eq!(columns(&report["deployments"], &["server"]), servers, "{name}");
        // logcli removes the indentation.
        assert!(report.to_string().contains("/app/stock.py in reserve") || name == "logcli.log", "{name}");
    }
    assert_eq!(std::fs::read_dir(temporary.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "slow; needs search, peers"]
fn every_layout_of_the_sinks_reads_back_with_the_same_calls_servers_and_redeploys() {
    let (dir, search) = (test_dir(), opensearch());
    let incident = format!("{FIXTURES}/incident.ndjson.gz");
    let period = json!({ "since": "2026-03-10T02:00Z", "until": "2026-03-10T04:00Z" });
    let (receiver, [_, otlp]) = collector("receive", None);
    let [loki, loki_json] = [(); 2].map(|()| MockServer::start(|_| HttpReply::status(204)));
    let mut sinks = json!({
        "json": { "file": { "path": "json" } },
        "beats": { "file": { "path": "beats", "format": "beats" } },
        "otlp": { "otlp": { "url": otlp, "protocol": "http/protobuf" } },
        "loki": { "loki": { "url": loki.url(), "encoding": "json" } },
        "loki-json": { "loki": { "url": loki_json.url(), "encoding": "json", "format": "json" } },
    });
    let indices = ["flat", "ecs", "beats"].map(|format| {
        let index = search.indices(format);
        sinks[format!("index-{format}")] = json!({ "elasticsearch": { "endpoints": [search.url()], "index": index.name, "format": format } });
        index
    });
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": [incident] } } },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }, { "period": period }],
        "sinks": sinks,
    });
    let pipeline = write_file(dir.path(), "p.yaml", pipeline.to_string());
    mcpp(["run", "--once", &pipeline, "--data-dir=data"]).current_dir(dir.path()).output().assert_code(0);

    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let bodies = |server: &MockServer| {
        String::from_utf8(server.requests().into_iter().flat_map(|request| request.body).collect()).unwrap()
    };
    let mut exports = vec![read("beats"), bodies(&loki), bodies(&loki_json)];
    exports.push(receiver.json().iter().map(|request| format!("{request}\n")).collect());
    for index in &indices {
        let documents = search.documents(&index.name);
        exports.push(documents.iter().map(|hit| format!("{}\n", hit["_source"])).collect());
        exports.push(
            search
                .request("GET", &format!("{}/_search?size=10000&sort=@timestamp:desc", index.name), None)
                .1
                .to_string(),
        );
    }
    let report = |text: &str| analyze(text, &[]).assert_code(0).assert_no_stderr().json_document();
    let expected = report(&read("json"));
    assert!(
        expected["changes"][0]["kind"] == "redeploy" && expected["tools"][0]["errors"].as_u64() > Some(0)
    );
    for export in exports {
        let found = report(&export);
        for key in ["records", "levels", "deployments", "tools", "changes", "exits"] {
            assert_eq!(found[key], expected[key], "{key} of {export:.600}");
        }
    }
}

#[test]
fn export_that_lacks_records_says_so() {
    let hit = json!({ "_source": { "@timestamp": "2026-03-10T02:00:00Z", "message": "INFO ready" } });
    let page = json!({ "hits": { "total": { "value": 880 }, "hits": [hit, hit] } }).to_string();
    let part = analyze(&page, &[]).assert_code(1).assert_stderr_contains("2 of the 880 records");
    assert_eq!(part.json_document()["partial"], true);
    let cut = analyze(&page[..page.rfind("ready").unwrap()], &[])
        .assert_code(1)
        .assert_stderr_contains("first after 1 record");
    assert_eq!(columns(&json!([cut.json_document()]), &["records", "partial"]), json!([[1, true]]));
    analyze("timestamp,message\n1.77311E+12,INFO ready\n", &[])
        .assert_stderr_contains("no readable time in 1 record");
    assert_eq!(analyze(&page, &["--no-unwrap"]).json_document()["records"], 1);
}

#[test]
fn a_quoted_line_has_no_copy_of_its_secret() {
    analyze("login password=Zq9xKK77 failed for Zq9xKK77\n", &[])
        .assert_stderr_contains("starts with: login password=******** failed for ********");

    let line = "2026-03-10 02:00:00 ERROR login password=Zq9xKK77 failed for Zq9xKK77\n";
    let report = analyze(line, &[]).json_document().to_string();
    assert!(report.contains("failed for ********") && !report.contains("Zq9xKK77"), "{report}");
}

#[test]
fn unknown_format_is_named_with_its_first_line() {
    let output = analyze("when;what;password=hunter2\nx;y;z\n", &[])
        .assert_stderr_contains("starts with: when;what;password=***");
    assert!(output.json_document()["not_understood"][0].as_str().unwrap().ends_with("/export"));
    analyze("Generated [UTC],Name,Info\n2026-03-10T02:00:00Z,a,b\n2026-03-10T02:00:01Z,a,c\n", &[])
        .assert_stderr_contains("it is a table without");
    let huge = json!({ "time": "2026-03-10T02:00:00Z", "rows": vec!["ERROR x"; 20_000] });
    analyze(huge.to_string(), &[]).assert_stderr_contains("it is one record of");
    analyze("INFO a\nINFO b\n", &["--where", "level >= ERROR"]).assert_no_stderr();
}

#[test]
fn conditions_see_the_level_and_fields_beside_a_line() {
    let entry = |n: u32| {
        let severity = if n.is_multiple_of(100) { "ERROR" } else { "INFO" };
        format!(
            "{}\n",
            json!({ "timestamp": 1_769_500_000 + n, "textPayload": format!("line {n}"), "severity": severity, "trace": format!("trace{n}") })
        )
    };
    let export: String = (1..=200).rev().map(entry).collect();
    let dir = test_dir();
    let path = write_file(dir.path(), "export", export);
    let shown =
        |flag| mcpp(["logs", "--file", &path, "--format=json", flag]).output().assert_code(0).messages();
    assert_eq!(shown("--level=error"), ["line 100", "line 200"]);
    assert_eq!(shown("--where=trace == 'trace150'"), ["line 150"]);
    assert_eq!(shown("--tail=1"), ["line 200"]);
}

#[test]
fn followed_export_is_shown_before_it_ends() {
    let mut process = mcpp(["logs", "-", "--format=json"]).start_open(true);
    process.write_stdin(
        b"2026-03-10T02:00:00.123000+00:00 ecs/shop/0a1b {\"level\":\"warn\",\"msg\":\"late\"}\n",
    );
    wait_until("the record", || process.stdout_so_far().contains(r#""message":"late","deployment":"shop""#));
}

#[test]
fn a_bundle_with_an_endless_name_is_refused() {
    let mut bundle = tar::Builder::new(Vec::new());
    bundle.append_data(&mut tar::Header::new_gnu(), "n".repeat(2 << 20), &[][..]).unwrap();
    analyze(bundle.into_inner().unwrap(), &[]).assert_code(1).assert_stderr_contains("header exceeds 1 MiB");
}

#[test]
fn bundle_is_read_to_its_end_and_writes_nothing_outside_its_temporary_directory() {
    let (dir, mut bundle) = (test_dir(), tar::Builder::new(Vec::new()));
    for line in ["INFO one\n", "INFO two\n"] {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..11].copy_from_slice(b"../../a.log");
        header.set_size(line.len() as u64);
        header.set_cksum();
        bundle.append(&header, line.as_bytes()).unwrap();
    }
    let bytes = bundle.into_inner().unwrap();
    analyze(&bytes[..1024], &[]).assert_code(1).assert_stderr_contains("it is cut");
    assert_eq!(
        analyze([bytes.clone(), vec![0; 2 << 20]].concat().repeat(2), &[]).assert_code(0).json_document()["records"],
        4
    );
    let path = write_file(dir.path(), "b.tar", bytes);
    let run = mcpp(["logs", "--format=json", "--file", &path]).env("TMPDIR", dir.path().to_str().unwrap());
    let mut shown = run.output().assert_code(0).messages();
    shown.sort();
    assert_eq!(
        (shown, std::fs::read_dir(dir.path()).unwrap().count()),
        (vec!["one".into(), "two".into()], 1)
    );
}

#[test]
fn neither_the_first_line_nor_a_word_hides_the_layout() {
    let time = "2026-03-10T02:00:00.123000+00:00";
    let google = json!({ "timestamp": time, "severity": "ERROR", "textPayload": "boom", "resource": { "labels": { "service_name": "shop" } } });
    let request = json!({ "timestamp": time, "severity": "INFO", "logName": "requests", "resource": google["resource"] });
    let datadog = json!({ "timestamp": time, "service": "shop", "status": "error", "message": "boom", "attributes": { "status": 502, "from": "upstream" } });
    let attribute = json!({ "key": "service.name", "value": { "stringValue": "shop" } });
    let record = json!({ "timeUnixNano": "1773108000000000000", "body": { "stringValue": "ERROR boom" } });
    let otlp = json!({ "resourceLogs": [{ "resource": { "attributes": [attribute] }, "scopeLogs": [{ "logRecords": [record] }] }] });
    for text in [
        format!("{request}\n{google}\n"),
        format!("# exported\n{google}\n"),
        json!({ "data": [{ "attributes": datadog }] }).to_string(),
        format!("{{\"resourceMetrics\":[]}}\n{otlp}\n"),
        format!("$ aws logs tail shop\n\x1b[32m{time}\x1b[0m \x1b[36mecs/shop/0a1b\x1b[0m ERROR boom\n"),
        format!(
            "http://localhost:3100/loki\nCommon labels: {{}}\n{time} {{container=\"shop\"}} ERROR boom\n"
        ),
    ] {
        let report = analyze(&text, &[]).assert_code(0).json_document();
        assert_eq!(
            columns(&report["error_groups"], &["server", "pattern"]),
            json!([["shop", "boom"]]),
            "{text}"
        );
    }
}

#[test]
fn a_record_with_one_level_stays_whole_and_counts_once_beside_a_rotated_file() {
    let dir = test_dir();
    let entry =
        json!({ "timestamp": 1_769_500_000, "severity": "ERROR", "textPayload": "query failed\nSELECT 1" });
    write_file(dir.path(), "app.log", format!("{entry}\n"));
    write_file(dir.path(), "app.log.1", "INFO older\n");
    let shown = mcpp(["logs", "--file", "app.log*", "--format=json"]).current_dir(dir.path()).output();
    let mut shown = shown.assert_code(0).messages();
    shown.sort();
    assert_eq!(shown, ["older", "query failed\nSELECT 1"]);
}

#[test]
fn filebeats_documents_are_parsed_beside_those_of_mcpp() {
    let document = |version: &str, more: Value| {
        let mut all = json!({ "@timestamp": "2026-03-10T02:00:00Z", "container": { "name": "shop" }, "agent": { "type": "filebeat", "version": version } });
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        format!("{all}\n")
    };
    let text = document("8.17.0", json!({ "message": "tool_call: old" }))
        + &document("0.1.0", json!({ "mcp": { "tool": { "call": true, "name": "new" } } }));
    let report = analyze(text, &[]).json_document();
    assert_eq!(columns(&report["tools"], &["tool", "calls"]), json!([["new", 1], ["old", 1]]));
}
