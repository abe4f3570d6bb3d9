//! Tests of the `elasticsearch` sink against real servers, read back with curl, and against a mock server.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::scrape::Scraper;
use crate::harness::search::{Node, Search, both, elasticsearch, opensearch};
use crate::harness::{Mcpp, append, export, mcpp, require_failpoints, test_dir, wait_until, write_file};
use serde_json::{Value, json};

/// Line `n` of a log that spans 90 minutes around midnight UTC.
fn line(n: usize) -> String {
    let time = chrono::DateTime::from_timestamp_millis(1_769_554_800_000 + n as i64 * 2_500).unwrap();
    format!("{} INFO line <<{n}>>\n", time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true))
}

fn lines(count: usize) -> String {
    (0..count).map(line).collect()
}

/// A pipeline from `in.log` into a sink with these settings.
fn pipeline(dir: &Path, settings: &str, more: &str) -> String {
    let input = dir.join("in.log").display().to_string();
    let text = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'], deployment: demo }} }} }}\n\
         stages: [ {{ parse: auto }}, {{ extract: tools }} ]\nsinks:\n  out:\n    elasticsearch: {{ {settings} }}\n{more}"
    );
    write_file(dir, "pipeline.yaml", text)
}

fn run(dir: &Path, pipeline: &str) -> Mcpp {
    mcpp(["run", pipeline, "--data-dir"]).args([dir.join("data")])
}

fn dead_letters(dir: &Path) -> Vec<Value> {
    crate::harness::read_dead_letters(&dir.join("data"), "out")
}

/// The numbers in the documents' messages. Asserts that each document was written once and has a unique id.
fn numbers(documents: &[Value]) -> BTreeSet<usize> {
    let mut numbers = BTreeSet::new();
    for document in documents {
        assert_eq!(document["_version"], 1, "{document}");
        assert_eq!(document["_id"], document["_source"]["id"], "{document}");
        let message = document["_source"]["message"].as_str().unwrap();
        let number = message.split("<<").nth(1).unwrap().split(">>").next().unwrap();
        assert!(numbers.insert(number.parse().unwrap()), "{message} stands twice");
    }
    numbers
}

#[test]
#[ignore = "needs search"]
fn every_event_is_stored_once_in_the_index_of_its_day() {
    for search in both() {
        let (indices, dir) = (search.indices("days"), test_dir());
        write_file(dir.path(), "in.log", lines(2000));
        let settings = format!(
            "endpoints: ['{}'], index: '{}-%{{+yyyy.MM.dd}}', compression: gzip",
            search.url(),
            indices.name
        );
        let file = pipeline(dir.path(), &settings, "");
        let connected = mcpp(["check", "--connect", &file]).output().assert_code(0);
        let at = format!(" at {}\n", search.url());
        assert!(
            connected.text().contains("(elasticsearch): ") && connected.text().ends_with(&at),
            "{}",
            connected.text()
        );
        run(dir.path(), &file).args(["--once"]).output().assert_code(0);
        let documents = search.documents(&format!("{}-*", indices.name));
        assert_eq!(numbers(&documents), (0..2000).collect());
        for document in &documents {
            let day = document["_source"]["@timestamp"].as_str().unwrap()[..10].replace('-', ".");
            assert_eq!(document["_index"], format!("{}-{day}", indices.name));
        }
        let days: BTreeSet<String> = documents.iter().map(|d| d["_index"].to_string()).collect();
        assert_eq!(days.len(), 2);
    }
}

/// 1000 records whose `code` field is a number in all but ten.
fn codes() -> String {
    let record = |n| {
        let code = if n % 100 == 42 { json!("none") } else { json!(n) };
        json!({ "time": "2026-01-27T16:47:30Z", "level": "info", "msg": format!("<<{n}>>"), "code": code })
    };
    (0..1000).map(|n| record(n).to_string() + "\n").collect()
}

#[test]
#[ignore = "needs search"]
fn only_documents_that_violate_the_mapping_become_dead_letters() {
    for search in both() {
        let (indices, dir) = (search.indices("strict"), test_dir());
        // An index that also rejects the reduced form.
        let texts = ["level", "message", "deployment", "template", "container", "stream", "id"];
        let mut properties = json!({ "@timestamp": { "type": "date" }, "code": { "type": "long" } });
        for name in texts {
            properties[name] = json!({ "type": "text" });
        }
        let mapping = json!({ "mappings": { "dynamic": "strict", "properties": properties } });
        let (status, output) = search.request("PUT", &indices.name, Some(&mapping));
        assert_eq!(status, 200, "{output}");
        write_file(dir.path(), "in.log", codes());
        let settings = format!("endpoints: ['{}'], index: '{}'", search.url(), indices.name);
        run(dir.path(), &pipeline(dir.path(), &settings, "")).args(["--once"]).output().assert_code(1);
        let bad: BTreeSet<usize> = (0..1000).filter(|n| n % 100 == 42).collect();
        let stored = numbers(&search.documents(&indices.name));
        assert_eq!(stored, (0..1000).filter(|n| !bad.contains(n)).collect());
        let letters = dead_letters(dir.path());
        let dead: BTreeSet<usize> = letters
            .iter()
            .map(|letter| export::message(&letter["event"]).trim_matches(['<', '>']).parse().unwrap())
            .collect();
        assert_eq!((dead, letters.len()), (bad, 10));
        for letter in &letters {
            assert_eq!((&letter["sink"], &letter["status"]), (&json!("out"), &json!(400)));
            // The reason covers both the original and the reduced document.
            let reason = letter["reason"].as_str().unwrap();
            assert!(reason.contains("[code]") && reason.contains("[record_json]"), "{letter}");
        }
    }
}

#[test]
#[ignore = "needs search"]
fn a_record_that_does_not_fit_the_mapping_is_stored_with_its_fields_as_text() {
    for search in both() {
        let (indices, dir) = (search.indices("conflict"), test_dir());
        search.create(&indices.name, json!({ "code": { "type": "long" } }));
        write_file(dir.path(), "in.log", codes());
        let settings =
            format!("endpoints: ['{}'], index: '{}', compression: gzip", search.url(), indices.name);
        let done =
            run(dir.path(), &pipeline(dir.path(), &settings, "")).args(["--once"]).output().assert_code(0);
        done.assert_stderr_contains("fields in one string, `record_json`").assert_stderr_contains("[code]");
        let documents = search.documents(&indices.name);
        assert_eq!(numbers(&documents), (0..1000).collect());
        assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
        let reduced: Vec<&Value> =
            documents.iter().map(|d| &d["_source"]).filter(|d| d.get("record_json").is_some()).collect();
        assert_eq!(reduced.len(), 10);
        for document in reduced {
            assert_eq!(
                (&document["record_json"], document.get("code")),
                (&json!(r#"{"code":"none"}"#), None)
            );
        }
    }
}

/// Records that an index rejects for various reasons. Each message holds the record's number.
fn hostile() -> Vec<String> {
    let nested = |depth: usize| format!("{}1{}", r#"{"deep":"#.repeat(depth), "}".repeat(depth));
    let fields = |name: &str, count: usize| {
        let fields: Vec<String> = (0..count).map(|n| format!(r#""{name}{n}":{n}"#)).collect();
        fields.join(",")
    };
    let long = "long ".repeat(20_000);
    let word = "w".repeat(40_000);
    let mut members = vec![
        r#""a.b":1,"a":{"b":"x"}"#.to_owned(),
        r#""a":{"b":"x"},"a.b":1,"a_b":2"#.to_owned(),
        r#""a":5"#.to_owned(),
        r#""":1," ":2,".":3,"..":4,"b.":5,".b":6,"b..c":7"#.to_owned(),
        r#""x":{"":1}"#.to_owned(),
        r#""x":{" ":1,".":2,"..":3,"c.":4}"#.to_owned(),
        format!(r#""x":{}"#, nested(30)),
        format!(r#""y":{}"#, nested(100)),
        format!(r#""z":{}1{}"#, "[".repeat(100), "]".repeat(100)),
        fields("many", 1_100),
        format!(r#""x":{{{}}}"#, fields("inside", 2_100)),
        r#""n":1"#.to_owned(),
        r#""n":1e400"#.to_owned(),
        r#""n":123456789012345678901234567890"#.to_owned(),
        format!(r#""n":{}"#, "9".repeat(2_000)),
        r#""when":"2026-01-27""#.to_owned(),
        r#""when":"2026-13-77""#.to_owned(),
        r#""when":"yesterday""#.to_owned(),
        r#""list":[1,"a",{"b":1},[2,[3]],null]"#.to_owned(),
        r#""list":[{"b":"x"},{"b":{"c":1}}]"#.to_owned(),
        r#""twice":{"a":1,"a":2}"#.to_owned(),
        r#""half":"\ud800""#.to_owned(),
        format!(r#""text":"{word}""#),
        format!(r#""host":"{word}""#),
        format!(r#""{word}":1"#),
        format!(r#""host":{{"{word}":1}}"#),
        r#""record":{"a":1},"record.a":2,"record_json":3,"mcp":4,"mcp.fields":5,"fields_json":6"#.to_owned(),
    ];
    // Names that mcpp uses too, with values of every type.
    for value in [r#""x""#, "1", "2.5", "true", "null", r#"{"b":1}"#, r#"["x",1]"#, r#"{"id":{"b":1}}"#] {
        let names = ["event", "host", "id", "tool", "container", "labels", "service", "log", "user"];
        let all: Vec<String> = names.iter().map(|name| format!(r#""{name}":{value}"#)).collect();
        members.push(all.join(","));
    }
    // Each record fits alone, but together they exceed the index's field limit.
    members.extend((0..30).map(|n| fields(&format!("new{n}-"), 90)));
    let mut records: Vec<String> = members
        .iter()
        .enumerate()
        .map(|(n, more)| {
            format!(r#"{{"time":"2026-01-27T16:47:30Z","level":"info","msg":"<<{n}>>",{more}}}"#)
        })
        .collect();
    let at = records.len();
    records.push(format!(
        r#"{{"time":"2026-01-27T16:47:30Z","level":"info","msg":"<<{at}>> {long}{word}","a":[1,{{}}]}}"#
    ));
    records
}

/// The JSON records among the recorded samples.
fn recorded() -> Vec<String> {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/samples");
    let mut records = Vec::new();
    for directory in std::fs::read_dir(samples)
        .unwrap()
        .filter_map(|directory| std::fs::read_dir(directory.unwrap().path()).ok())
    {
        for file in directory
            .map(|file| file.unwrap().path())
            .filter(|path| path.extension().is_some_and(|e| e == "log"))
        {
            let text = String::from_utf8_lossy(&std::fs::read(file).unwrap()).into_owned();
            let objects = text
                .lines()
                .filter(|line| serde_json::from_str(line).is_ok_and(|json: Value| json.is_object()));
            records.extend(objects.map(str::to_owned));
        }
    }
    assert!(records.len() > 1_000, "{} records", records.len());
    records
}

#[test]
#[ignore = "slow; needs search"]
fn every_record_is_stored_whatever_its_fields_are() {
    let (recorded, hostile) = (recorded(), hostile());
    let stores_all = &|search: &Search, format: &str, template: bool| {
        let what = format!("{format} with template: {template} at {}", search.url());
        let (indices, dir) = (search.indices("samples"), test_dir());
        let records = [recorded.join("\n"), hostile.join("\n")].join("\n") + "\n";
        write_file(dir.path(), "in.log", records);
        let settings = format!(
            "endpoints: ['{}'], index: '{}-a', format: {format}, template: {template}",
            search.url(),
            indices.name
        );
        let other = dir.path().join("other");
        // Without a template, each new field is a mapping update. On a busy machine, one request takes minutes.
        let more = format!(
            "    delivery: {{ events: 500, timeout: 10m }}\n  other: {{ file: {{ path: '{}' }} }}\n",
            other.display()
        );
        let done =
            run(dir.path(), &pipeline(dir.path(), &settings, &more)).args(["--once"]).output().assert_code(0);
        let letters = dead_letters(dir.path());
        let reasons: Vec<&Value> = letters.iter().map(|letter| &letter["reason"]).collect();
        assert!(letters.is_empty(), "{what}: {} dead letters: {reasons:?}", letters.len());
        // The harness's export parser rejects some of these numbers, so count lines instead.
        let all = export::bytes(&other).iter().filter(|byte| **byte == b'\n').count();
        assert!(all > 1_000, "{all} events");
        let messages = search.messages(&format!("{}-a", indices.name));
        assert_eq!(messages.len(), all, "{what}: {}", done.stderr);
        for n in 0..hostile.len() {
            let number = format!("<<{n}>>");
            assert_eq!(messages.iter().filter(|text| text.contains(&number)).count(), 1, "{what}: {number}");
        }
    };
    std::thread::scope(|scope| {
        for search in both() {
            scope.spawn(move || {
                for (format, template) in [("flat", true), ("flat", false), ("ecs", true), ("ecs", false)] {
                    stores_all(&search, format, template);
                }
            });
        }
    });
}

#[test]
#[ignore = "needs search"]
fn document_that_loses_a_mapping_race_is_retried() {
    let search = elasticsearch();
    let (indices, dir) = (search.indices("race"), test_dir());
    // Either type accepts the other's values, whichever is mapped first.
    let text: String = (0..6000)
        .map(|n| {
            let value = if n % 2 == 0 { json!(n) } else { json!(n.to_string()) };
            let (message, field) = (format!("<<{n}>>"), format!("new{}", n / 25));
            json!({ "time": "2026-01-27T16:47:30Z", "msg": message, field: value }).to_string() + "\n"
        })
        .collect();
    write_file(dir.path(), "in.log", text);
    let settings = format!("endpoints: ['{}'], index: '{}'", search.url(), indices.name);
    let file = pipeline(dir.path(), &settings, "    delivery: { events: 20, in_flight: 16 }\n");
    run(dir.path(), &file).args(["--once"]).output().assert_code(0);
    assert_eq!(numbers(&search.documents(&indices.name)), (0..6000).collect());
}

#[test]
#[ignore = "needs search"]
fn kill_after_send_causes_no_loss_and_no_duplicates() {
    require_failpoints();
    let search = opensearch();
    let (indices, dir) = (search.indices("killed"), test_dir());
    let input = dir.path().join("in.log");
    let settings = format!("endpoints: ['{}'], index: '{}-%Y.%m.%d'", search.url(), indices.name);
    let scraper = Scraper::start();
    let more = "    delivery: { events: 100 }\n".to_owned() + &scraper.setting();
    let file = pipeline(dir.path(), &settings, &more);
    let mut written = 0;
    for (at, point) in
        ["deliver-before-send", "deliver-answered", "deliver-settled"].iter().cycle().take(9).enumerate()
    {
        append(&input, (written..written + 500).map(line).collect::<String>());
        written += 500;
        run(dir.path(), &file).failpoint(point, 1 + at as u32 / 3).start().wait().assert_aborted_at(point);
    }
    let process = run(dir.path(), &file).start();
    let pattern = format!("{}-*", indices.name);
    wait_until("every line", || search.count(&pattern) >= written);
    process.stop().assert_code(0);
    scraper.assert_balanced();
    assert_eq!(numbers(&search.documents(&pattern)), (0..written).collect());
    assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
}

#[test]
#[ignore = "slow; needs search"]
fn paused_server_blocks_no_other_sink_and_loses_nothing() {
    let mut node = Node::start("elasticsearch");
    let (search, dir) = (node.search(), test_dir());
    let input = dir.path().join("in.log");
    append(&input, lines(500));
    let scraper = Scraper::start();
    let more = format!(
        "    spool: true\n  other: {{ file: {{ path: '{}' }} }}\n{}",
        dir.path().join("other").display(),
        scraper.setting()
    );
    let file = pipeline(dir.path(), &format!("endpoints: ['{}'], index: all", search.url()), &more);
    let process = run(dir.path(), &file).start();
    wait_until("the first lines", || search.count("all") == 500);
    node.stop();
    append(&input, (500..3000).map(line).collect::<String>());
    // The other sink receives everything during the outage.
    wait_until("every line elsewhere", || export::read(&dir.path().join("other")).len() == 3000);
    node.restart();
    wait_until("what was missed", || search.count("all") >= 3000);
    process.stop().assert_code(0).assert_stderr_contains("0 lost");
    assert_eq!(numbers(&search.documents("all")), (0..3000).collect());
    assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
    scraper.assert_balanced();
}

#[test]
#[ignore = "slow; needs search"]
fn one_minute_opensearch_outage_loses_nothing() {
    let mut node = Node::start("opensearch");
    let (search, dir, scraper) = (node.search(), test_dir(), Scraper::start());
    let more = "    spool: true\n".to_owned() + &scraper.setting();
    let file = pipeline(dir.path(), &format!("endpoints: ['{}'], index: all", search.url()), &more);
    let mut written = 0;
    let mut write = |count: usize| {
        append(dir.path().join("in.log"), (written..written + count).map(line).collect::<String>());
        written += count;
        written
    };
    write(500);
    let process = run(dir.path(), &file).start();
    wait_until("the first lines", || search.count("all") == 500);
    // Kill it with requests in flight.
    for _ in 0..50 {
        write(10);
        std::thread::sleep(Duration::from_millis(5));
    }
    node.stop();
    let (gone, before) = (Instant::now(), write(0));
    while gone.elapsed() < Duration::from_secs(60) {
        write(10);
        std::thread::sleep(Duration::from_millis(100));
    }
    let all = write(0);
    // Reading has continued, and undelivered events are in the spool.
    wait_until("the spool", || crate::harness::spooled(&dir.path().join("data")) >= (all - before) as u64);
    println!("away for {:?} and {} lines", gone.elapsed(), all - before);
    node.restart();
    wait_until("what was missed", || search.count("all") >= all);
    process.stop().assert_code(0).assert_stderr_contains("0 lost");
    assert_eq!(numbers(&search.documents("all")), (0..all).collect());
    assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
    scraper.assert_balanced();
}

/// A stream of records whose own fields are of every type.
fn mixed_type_records() -> String {
    let values =
        [json!(1), json!("x"), json!(2.5), json!(true), json!("2026-01-27"), json!({ "b": 1 }), json!([1])];
    let records = (0..70).map(|n| {
        let mut record =
            json!({ "time": "2026-01-27T16:47:30Z", "level": "info", "msg": format!("<<{n}>>") });
        record["value"] = values[n % 7].clone();
        record["value.b"] = values[(n + 3) % 7].clone();
        record["host"] = values[(n + 1) % 7].clone();
        record.to_string() + "\n"
    });
    records.collect()
}

#[test]
#[ignore = "needs search"]
fn ecs_format_with_template_accepts_every_record() {
    let search = opensearch();
    let (indices, dir) = (search.indices("mcpp-ecs"), test_dir());
    write_file(dir.path(), "in.log", mixed_type_records());
    let settings = format!(
        "endpoints: ['{}'], index: '{}', data_stream: true, template: true, format: ecs",
        search.url(),
        indices.name
    );
    run(dir.path(), &pipeline(dir.path(), &settings, "")).args(["--once"]).output().assert_code(0);
    let (_, stream) = search.request("GET", &format!("_data_stream/{}", indices.name), None);
    assert_eq!(stream["data_streams"][0]["timestamp_field"]["name"], "@timestamp", "{stream}");
    assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
    let documents = search.documents(&indices.name);
    assert_eq!(documents.len(), 70);
    assert_eq!(documents[0]["_source"]["service"]["name"], "demo");
    // The index has the template's mappings.
    let query = json!({ "query": { "term": { "service.name": "demo" } } });
    assert_eq!(
        search.request("POST", &format!("{}/_search", indices.name), Some(&query)).1["hits"]["total"]["value"],
        70
    );
}

#[test]
#[ignore = "needs search"]
fn elasticsearch_template_sets_types_and_leaves_user_templates_unchanged() {
    let search = elasticsearch();
    let (indices, dir) = (search.indices("mcpp-flat"), test_dir());
    write_file(dir.path(), "in.log", "2026-01-27T16:47:30Z INFO tool_duration: read 3ms\n");
    let settings = format!("endpoints: ['{}'], index: '{}-%Y', template: true", search.url(), indices.name);
    let file = pipeline(dir.path(), &settings, "");
    run(dir.path(), &file).args(["--once"]).output().assert_code(0);
    let (_, found) = search.request("GET", &format!("{}-2026/_mapping", indices.name), None);
    let properties = &found[format!("{}-2026", indices.name)]["mappings"]["properties"];
    assert_eq!(
        (&properties["tool"]["type"], &properties["tool_duration_ms"]["type"]),
        (&json!("keyword"), &json!("double"))
    );
    // A user's template with the same name.
    let name = format!("_index_template/mcpp-{}", indices.name);
    let theirs = json!({ "index_patterns": [format!("{}-*", indices.name)] });
    assert_eq!(search.request("PUT", &name, Some(&theirs)).0, 200);
    append(dir.path().join("in.log"), "2026-01-27T16:47:31Z INFO more\n");
    run(dir.path(), &file)
        .args(["--once"])
        .output()
        .assert_code(0)
        .assert_stderr_contains("was not created by mcpp");
    assert_eq!(
        search.request("GET", &name, None).1["index_templates"][0]["index_template"]["_meta"],
        Value::Null
    );
}

#[test]
#[ignore = "needs search"]
fn version_1_template_is_upgraded() {
    for search in both() {
        let (indices, dir) = (search.indices("mcpp-old"), test_dir());
        let name = format!("_index_template/mcpp-{}", indices.name);
        let mut old = json!({
            "index_patterns": [format!("{}-*", indices.name)],
            "priority": 200,
            "_meta": { "mcpp": 1 },
            "template": {
                // The user has changed the number of replicas.
                "settings": { "index.mapping.ignore_malformed": true, "index.number_of_replicas": 0 },
                "mappings": {
                    "date_detection": false,
                    "properties": {
                        "@timestamp": { "type": "date" },
                        "deployment": { "type": "keyword", "ignore_above": 8191 },
                        "message": { "type": "text" },
                    },
                },
            },
        });
        if search.is_opensearch() {
            old["template"]["mappings"]["properties"]["record"] = json!({ "type": "flat_object" });
        }
        assert_eq!(search.request("PUT", &name, Some(&old)).0, 200);
        // The first day's index already exists; the next day's does not.
        assert_eq!(search.request("PUT", &format!("{}-2026.01.27", indices.name), None).0, 200);
        let record = |day: usize| {
            json!({ "time": format!("2026-01-{day}T16:47:30Z"), "msg": "a", "host": "h", "event": { "id": 1 } })
                .to_string()
                + "\n"
        };
        write_file(dir.path(), "in.log", record(27) + &record(28));
        let settings =
            format!("endpoints: ['{}'], index: '{}-%Y.%m.%d', template: true", search.url(), indices.name);
        let file = pipeline(dir.path(), &settings, "");
        run(dir.path(), &file).args(["--once"]).output().assert_code(0);
        assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
        for day in [27, 28] {
            let documents = search.documents(&format!("{}-2026.01.{day}", indices.name));
            assert_eq!(documents[0]["_source"]["record"], json!({ "host": "h", "event": { "id": 1 } }));
        }
        let found = search.request("GET", &name, None).1["index_templates"][0]["index_template"].take();
        assert_eq!(found["_meta"]["mcpp"], 3, "{found}");
        assert_eq!(found["template"]["settings"]["index"]["number_of_replicas"], "0");
        let (_, mapping) = search.request("GET", &format!("{}-2026.01.28/_mapping", indices.name), None);
        let properties = &mapping[format!("{}-2026.01.28", indices.name)]["mappings"]["properties"];
        assert_eq!(properties["record_json"], json!({ "type": "text", "index": false }));
        assert_eq!(properties["tool_duration_ms"]["type"], "double");
    }
}

#[test]
fn template_omits_settings_that_the_server_rejects() {
    let dir = test_dir();
    let web = MockServer::start(|requests| match (requests.method.as_str(), requests.path.as_str()) {
        ("GET", "/") => {
            HttpReply::json(200, &json!({ "version": { "number": "8.11.0", "build_flavor": "serverless" } }))
        }
        ("GET", _) => HttpReply::json(404, &json!({})),
        ("PUT", _) if requests.body.windows(8).any(|part| part == b"replicas") => {
            let reason =
                "Settings [index.auto_expand_replicas] are not available when running in serverless mode";
            let error = json!({ "type": "illegal_argument_exception", "reason": reason });
            HttpReply::json(400, &json!({ "error": error, "status": 400 }))
        }
        ("PUT", _) => HttpReply::json(200, &json!({ "acknowledged": true })),
        _ => uniform_bulk_response(201, &requests.body),
    });
    write_file(dir.path(), "in.log", lines(10));
    let file = pipeline(dir.path(), &format!("endpoints: ['{}'], template: true", web.url()), "");
    run(dir.path(), &file).args(["--once"]).output().assert_code(0);
    let requests = web.requests();
    let puts: Vec<Value> = requests
        .iter()
        .filter(|h| h.method == "PUT")
        .map(|h| serde_json::from_slice(&h.body).unwrap())
        .collect();
    assert_eq!(puts.len(), 2);
    let settings = &puts[1]["template"]["settings"];
    assert_eq!(
        (settings.get("index.auto_expand_replicas"), &settings["index.mapping.ignore_malformed"]),
        (None, &json!(true))
    );
    assert_eq!(puts[1]["template"]["mappings"], puts[0]["template"]["mappings"]);
}

#[test]
#[ignore = "needs search"]
fn requests_fail_over_to_another_node() {
    let search = opensearch();
    let (indices, dir) = (search.indices("nodes"), test_dir());
    write_file(dir.path(), "in.log", lines(100));
    let gone = MockServer::start(|_| HttpReply::status(200)).url();
    let settings =
        format!("endpoints: ['{gone}', '{}'], index: '{}', sniff: true", search.url(), indices.name);
    let done = run(dir.path(), &pipeline(dir.path(), &settings, "    delivery: { events: 10 }\n"));
    let done = done.args(["--once"]).output().assert_code(0);
    assert!(!done.stderr.contains("fails"), "{}", done.stderr);
    assert_eq!(numbers(&search.documents(&indices.name)), (0..100).collect());
}

#[test]
#[ignore = "needs search"]
fn index_blocked_by_a_full_disk_fails_until_unblocked() {
    for search in both() {
        let (indices, dir) = (search.indices("closed"), test_dir());
        search.create(&indices.name, json!({}));
        let close = |closed: Value| {
            let block = json!({ "index.blocks.read_only_allow_delete": closed });
            assert_eq!(search.request("PUT", &format!("{}/_settings", indices.name), Some(&block)).0, 200);
        };
        close(json!(true));
        write_file(dir.path(), "in.log", lines(50));
        let settings = format!("endpoints: ['{}'], index: '{}'", search.url(), indices.name);
        let scraper = Scraper::start();
        let more = "    delivery: { retry_most: 200ms }\n".to_owned() + &scraper.setting();
        let process = run(dir.path(), &pipeline(dir.path(), &settings, &more)).start();
        wait_until("the warning", || process.stderr_so_far().contains("read-only-allow-delete"));
        close(Value::Null);
        wait_until("every line", || search.count(&indices.name) >= 50);
        let done = process
            .stop()
            .assert_code(0)
            .assert_stderr_contains("out fails")
            .assert_stderr_contains("read-only-allow-delete")
            .assert_stderr_contains("out is back");
        assert_eq!(done.stderr.matches("out fails").count(), 1);
        assert_eq!(numbers(&search.documents(&indices.name)), (0..50).collect());
        scraper.assert_balanced();
    }
}

#[test]
#[ignore = "needs search"]
fn a_closed_index_and_an_alias_without_a_write_index_are_waited_for() {
    for search in both() {
        let (indices, dir) = (search.indices("waits"), test_dir());
        let (one, two, alias) =
            (format!("{}-1", indices.name), format!("{}-2", indices.name), format!("{}-all", indices.name));
        for index in [&one, &two] {
            let aliases = json!({ "aliases": { &alias: {} } });
            assert_eq!(search.request("PUT", index, Some(&aliases)).0, 200);
        }
        write_file(dir.path(), "in.log", lines(50));
        let settings = format!("endpoints: ['{}'], index: '{alias}'", search.url());
        let more = "    delivery: { retry_most: 200ms }\n";
        let process = run(dir.path(), &pipeline(dir.path(), &settings, more)).start();
        wait_until("the warning", || process.stderr_so_far().contains("no write index is defined"));
        assert_eq!(search.request("POST", &format!("{one}/_close"), None).0, 200);
        let action = json!({ "add": { "index": one, "alias": alias, "is_write_index": true } });
        assert_eq!(search.request("POST", "_aliases", Some(&json!({ "actions": [action] }))).0, 200);
        // Let some requests hit the closed index.
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!(search.request("POST", &format!("{one}/_open"), None).0, 200);
        wait_until("every line", || search.count(&one) >= 50);
        process
            .stop()
            .assert_code(0)
            .assert_stderr_contains("no write index is defined")
            .assert_stderr_contains("out is back");
        assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
        assert_eq!(numbers(&search.documents(&one)), (0..50).collect());
    }
}

#[test]
#[ignore = "slow; needs search"]
fn shard_limit_errors_are_retried() {
    let (node, dir) = (Node::start("opensearch"), test_dir());
    let search = node.search();
    let limit = |most: Value| {
        let body = json!({ "persistent": { "cluster.max_shards_per_node": most } });
        assert_eq!(search.request("PUT", "_cluster/settings", Some(&body)).0, 200);
    };
    limit(json!(1));
    write_file(dir.path(), "in.log", lines(50));
    let more = "    delivery: { retry_most: 200ms }\n";
    let process =
        run(dir.path(), &pipeline(dir.path(), &format!("endpoints: ['{}'], index: new", search.url()), more));
    let process = process.start();
    wait_until("the warning", || process.stderr_so_far().contains("maximum shards open"));
    limit(Value::Null);
    wait_until("every line", || search.count("new") >= 50);
    process
        .stop()
        .assert_code(0)
        .assert_stderr_contains("maximum shards open")
        .assert_stderr_contains("out is back");
    assert_eq!(dead_letters(dir.path()), Vec::<Value>::new());
    assert_eq!(numbers(&search.documents("new")), (0..50).collect());
}

#[test]
fn unresponsive_node_does_not_block_the_others() {
    let (silent, dir) = (MockServer::start(|_| HttpReply::Hang), test_dir());
    let good = MockServer::start(|requests| {
        let items = vec![json!({ "create": { "status": 201 } }); requests.lines().len() / 2];
        HttpReply::json(200, &json!({ "errors": false, "items": items }))
    });
    write_file(dir.path(), "in.log", lines(300));
    let settings = format!("endpoints: ['{}', '{}'], index: all", silent.url(), good.url());
    let scraper = Scraper::start();
    let more = "    delivery: { events: 5, in_flight: 4, timeout: 20s }\n".to_owned() + &scraper.setting();
    let process = run(dir.path(), &pipeline(dir.path(), &settings, &more)).start();
    let stored = || good.requests().iter().map(|requests| requests.lines().len() / 2).sum::<usize>();
    wait_until("what the good node can take", || stored() >= 290);
    // It only got requests while the other node was busy too.
    assert!(silent.requests().len() <= 2, "{} requests hang", silent.requests().len());
    wait_until("the rest", || stored() >= 300);
    process.stop().assert_code(0);
    scraper.assert_balanced();
}

fn uniform_bulk_response(status: u16, body: &[u8]) -> HttpReply {
    let items: Vec<Value> =
        export::parse(body).iter().step_by(2).map(|_| json!({ "create": { "status": status } })).collect();
    HttpReply::json(200, &json!({ "errors": status >= 300, "items": items }))
}

#[test]
fn settings_reach_the_server_and_sniffed_nodes_are_used() {
    let other = MockServer::start(|requests| uniform_bulk_response(201, &requests.body));
    let (port, dir) = (other.port(), test_dir());
    let first = MockServer::start(move |requests| match requests.path.as_str() {
        "/_nodes/http" => HttpReply::json(
            200,
            &json!({ "nodes": {
            "a": { "roles": ["data", "ingest"], "http": { "publish_address": format!("127.0.0.1:{port}") } },
            "b": { "roles": ["master"], "http": { "publish_address": "127.0.0.1:1" } } } }),
        ),
        _ => uniform_bulk_response(201, &requests.body),
    });
    write_file(dir.path(), "in.log", lines(40));
    let settings = format!(
        "endpoints: ['{}'], sniff: true, pipeline: 'a b', compression: gzip, operation: index, \
         auth: {{ api_key: 'id:key' }}, index: x",
        first.url()
    );
    let file = pipeline(dir.path(), &settings, "    delivery: { events: 10 }\n");
    run(dir.path(), &file).args(["--once"]).output().assert_code(0);
    let bulks: Vec<_> = first
        .requests()
        .into_iter()
        .chain(other.requests())
        .filter(|requests| requests.path.starts_with("/_bulk?"))
        .collect();
    assert!(!other.requests().is_empty() && bulks.len() >= 4, "{}", bulks.len());
    for requests in &bulks {
        assert!(requests.path.ends_with("&pipeline=a%20b"), "{}", requests.path);
        assert_eq!(requests.header("authorization"), Some("ApiKey aWQ6a2V5"));
        assert_eq!(requests.lines()[0]["index"]["_index"], "x");
    }
}

#[test]
fn oversized_request_is_split() {
    let (dir, refused) = (test_dir(), std::sync::Arc::new(AtomicUsize::new(0)));
    let counted = refused.clone();
    let web = MockServer::start(move |requests| match export::parse(&requests.body).len() / 2 {
        ..=7 => uniform_bulk_response(201, &requests.body),
        _ => {
            counted.fetch_add(1, Ordering::SeqCst);
            HttpReply::status(413)
        }
    });
    write_file(dir.path(), "in.log", lines(100));
    let file = pipeline(dir.path(), &format!("endpoints: ['{}']", web.url()), "");
    run(dir.path(), &file).args(["--once"]).output().assert_code(0);
    assert!(refused.load(Ordering::SeqCst) > 0);
    let stored = web.requests().into_iter().filter(|requests| requests.lines().len() / 2 <= 7);
    let mut ids: Vec<String> = stored
        .flat_map(|requests| requests.lines())
        .filter_map(|l| l["create"]["_id"].as_str().map(str::to_owned))
        .collect();
    ids.sort();
    let count = ids.len();
    ids.dedup();
    assert_eq!((ids.len(), count), (100, 100));
}

#[test]
fn unrelated_server_is_not_mistaken_for_elasticsearch() {
    let dir = test_dir();
    for (about, part) in [
        (json!({ "version": { "number": "6.8.0" } }), "version 7 or later"),
        (json!({ "hello": "world" }), "neither Elasticsearch nor OpenSearch"),
    ] {
        let web = MockServer::start(move |_| HttpReply::json(200, &about));
        let file = pipeline(dir.path(), &format!("endpoints: ['{}']", web.url()), "");
        let done = mcpp(["check", "--connect", &file]).output().assert_code(1);
        assert!(done.text().contains(part), "{}", done.text());
    }
}

#[test]
#[ignore = "needs search"]
fn fields_with_ecs_names_are_stored_under_them() {
    let servers = both();
    for (search, format) in servers.iter().flat_map(|search| [(search, "flat"), (search, "ecs")]) {
        let (dir, indices) = (test_dir(), search.indices("names"));
        write_file(dir.path(), "in.log", "{\"msg\":\"paid\",\"who\":\"ada\",\"event.action\":\"forged\"}\n");
        let stages = r#"[ set: { event.dataset: '"shop"', service.name: '"api"', host.ip: '"10.0.0.1"' }, rename: { who: user.name } ]"#;
        let settings = format!("endpoints: ['{}'], index: {}, format: {format}", search.url(), indices.name);
        let file = pipeline(dir.path(), &settings, &format!("    stages: {stages}"));
        let output = run(dir.path(), &file).args(["--once"]).output().assert_code(0);
        assert_eq!(output.stderr.contains("stored as `record.host.ip`"), format == "flat");
        assert_eq!(search.count(&indices.name), 1);
        for (query, count) in [
            ("event.dataset:shop", 1),
            ("service.name:api", 1),
            ("user.name:ada", 1),
            ("event.action:forged", 0),
            ("record.event.dataset:shop", 0),
            ("mcp.fields.event.dataset:shop", 0),
        ] {
            let (_, found) = search.request("GET", &format!("{}/_count?q={query}", indices.name), None);
            assert_eq!(found["count"], count, "{format}: {query}");
        }
    }
}
