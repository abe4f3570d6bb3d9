//! `mcpp analyze`: its figures, its findings, and damaged input.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::{ProcessOutput, mcpp, test_dir, wait_until, write_file};

const INCIDENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/incident.ndjson.gz");
const PEAK: [&str; 4] = ["--since", "2026-03-10T02:00Z", "--until", "2026-03-10T04:00Z"];

fn incident() -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(INCIDENT).unwrap()).read_to_string(&mut text).unwrap();
    text
}

fn analyze(args: &[&str]) -> ProcessOutput {
    mcpp(["analyze"]).args(args).output()
}

#[track_caller]
fn report(args: &[&str]) -> Value {
    analyze(&[args, &["--format", "json"]].concat()).assert_code(0).json_document()
}

#[track_caller]
fn report_of(text: &str) -> Value {
    mcpp(["analyze", "-", "--format", "json"]).stdin(text).output().assert_code(0).json_document()
}

/// The values of some keys in each row.
fn columns(rows: &Value, keys: &[&str]) -> Value {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| Value::from_iter(keys.iter().map(|key| row[key].clone())))
        .collect()
}

/// An exported line of the server `api`, at a second of 2026-03-10. `rest` starts with a comma.
fn line(second: u32, level: &str, message: &str, container: &str, rest: &str) -> String {
    let time =
        format!("2026-03-10T{:02}:{:02}:{:02}.000000000Z", second / 3600, second / 60 % 60, second % 60);
    format!(
        "{{\"timestamp\":\"{time}\",\"level\":\"{level}\",\"message\":{},\"deployment\":\"api-{container}\",\
         \"template\":\"api\",\"container\":\"{container}\"{rest}}}\n",
        json!(message)
    )
}

fn event(second: u32, container: &str, kind: &str, message: &str) -> String {
    line(second, "INFO", message, container, &format!(",\"event.kind\":\"container_{kind}\""))
}

#[test]
#[ignore = "needs python"]
fn every_figure_equals_that_of_python() {
    let dir = test_dir();
    let plain = write_file(dir.path(), "export.ndjson", incident());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/analyze/reference.py");
    let python =
        Command::new("python3").arg(script).stdin(std::fs::File::open(&plain).unwrap()).output().unwrap();
    let (right, mut found): (Value, _) = (serde_json::from_slice(&python.stdout).unwrap(), report(&[&plain]));
    found["tools"]
        .as_array_mut()
        .unwrap()
        .sort_by_key(|row| [&row["server"], &row["tool"]].map(|name| name.as_str().unwrap().to_owned()));
    for key in ["records", "first", "last", "levels"] {
        assert_eq!(found[key], right[key], "{key}");
    }
    let tool_keys =
        ["server", "tool", "calls", "errors", "error_rate", "p50_ms", "p95_ms", "p99_ms", "max_ms"];
    for (list, keys) in [
        ("deployments", &["server", "deployment", "records", "calls", "errors"][..]),
        ("tools", &tool_keys),
        ("exits", &["deployment", "timestamp", "code"]),
    ] {
        assert_eq!(columns(&found[list], keys), columns(&right[list], keys), "{list}");
    }
    let mut errors = BTreeMap::<&str, u64>::new();
    for group in found["error_groups"].as_array().unwrap() {
        *errors.entry(group["server"].as_str().unwrap()).or_default() += group["count"].as_u64().unwrap();
    }
    assert_eq!(json!(errors), right["errors"]);
    assert!(!found.to_string().contains(":null"));
}

#[test]
fn report_depends_neither_on_order_nor_on_files() {
    let (dir, text) = (test_dir(), incident());
    let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
    lines.sort_by_key(|line| xxhash_rust::xxh3::xxh3_64(line.as_bytes()));
    std::fs::create_dir(dir.path().join("older")).unwrap();
    for (name, part) in ["a.ndjson", "b.json", "older/c.ndjson"].iter().zip(lines.chunks(lines.len() / 3 + 1))
    {
        write_file(dir.path(), name, part.concat());
    }
    assert_eq!(report(&[dir.path().to_str().unwrap()]), report(&[INCIDENT]));
    let data = |input: &str| {
        let page = analyze(&[input, "--format", "html"]).assert_code(0);
        page.text().replace(input, "")
    };
    assert!(data(dir.path().to_str().unwrap()) == data(INCIDENT), "the charts differ");
}

#[test]
fn incident_is_explained() {
    let found = report(&[&[INCIDENT, "--compare", "yesterday"], &PEAK[..]].concat());
    let compare = &found["compare"];
    assert_eq!(
        columns(&compare["new"], &["server", "tool", "frame"]),
        json!([["github", "create_issue", null], ["database", null, "/app/storage.py in open_pool"]])
    );
    assert!(
        compare["new"][0]["pattern"].as_str().unwrap().starts_with("GitHub API 403: rate limit exceeded")
    );
    assert_eq!(columns(&compare["gone"], &["server", "tool"]), json!([["slack", "post_message"]]));
    assert_eq!(columns(&compare["slower"], &["server", "tool"]), json!([["jira", "search"]]));
    assert_eq!(columns(&found["crash_loops"], &["server", "exits"]), json!([["database", 8]]));
    let refused = json!([1, "ConnectionRefusedError: [Errno 111] Connection refused"]);
    let exits = [vec![json!([0, null])], vec![refused; 8], vec![json!([137, "out of memory"])]].concat();
    assert_eq!(columns(&found["exits"], &["code", "cause"]), json!(exits));
    assert_eq!(columns(&found["changes"], &["kind", "server"]), json!([["redeploy", "github"]]));

    let table = analyze(&[&[INCIDENT, "--compare", "yesterday"], &PEAK[..]].concat())
        .assert_code(0)
        .assert_no_stderr();
    for part in [
        "10 servers, 2026-03-10 02:00–03:59 UTC",
        "visible on 8 of 10",
        "first: 03:05 github/create_issue, 4 min after its redeploy (1.8 → 1.9)",
    ] {
        assert!(table.text().contains(part), "{part}: {}", table.text());
    }
}

#[test]
fn baseline_may_be_a_duration_a_period_or_a_file() {
    let (dir, text) = (test_dir(), incident());
    let first_day = text.split_inclusive('\n').filter(|line| line.starts_with("{\"timestamp\":\"2026-03-09"));
    let file = write_file(dir.path(), "before.ndjson", first_day.collect::<String>());
    for args in [
        &["--compare", "24h"][..],
        &["--compare", "2026-03-09T00:00Z..2026-03-10T00:00Z"],
        &["--compare", &file, "--since", "2026-03-10T00:00Z"],
    ] {
        let compare = &report(&[&[INCIDENT], args].concat())["compare"];
        assert_eq!(columns(&compare["new"], &["server"]), json!([["github"], ["database"]]), "{args:?}");
    }
    let nothing = report(&[&file, "--since", "2026-03-09T00:00Z", "--compare", "yesterday"]);
    assert_eq!(nothing["compare"], json!({ "against": "yesterday", "records": 0 }));
    analyze(&[INCIDENT, "--compare", "lastweek"]).assert_code(2).assert_stderr_contains("FROM..TO");
    analyze(&["-", "--compare", "yesterday"]).assert_code(2).assert_stderr_contains("--since");
}

#[test]
fn assertion_decides_the_exit_code() {
    let with = |server: &str, condition: &str| {
        analyze(&[
            INCIDENT,
            "--where",
            &format!("template == \"{server}\""),
            "--assert",
            condition,
            "--format",
            "csv",
        ])
    };
    with("database", "error_rate <= 1% and p95 < 2s").assert_code(0).assert_no_stderr();
    let broken = with("jira", "error_rate <= 1% and p95 < 20s")
        .assert_code(4)
        .assert_stderr_contains("jira/get_issue");
    assert!(!broken.stderr.contains("jira/search") && broken.text().contains("jira,search,"));
    with("billing", "p95 < 2s").assert_code(1).assert_stderr_contains("not decided for 1 tool");
    with("jira", "p96 < 2s").assert_code(2).assert_stderr_contains("p96");
}

#[test]
fn cause_of_an_exit_survives_frequent_errors() {
    let failed = ",\"tool\":\"get\",\"tool_call\":true,\"tool_error\":\"tool\"";
    let mut text: String =
        (0..30_000).map(|second| line(second * 2, "ERROR", "upstream is busy", "a", failed)).collect();
    let crash =
        "Traceback (most recent call last):\n  File \"/app/a.py\", line 1, in main\nOSError: disk 7 is full";
    text += &(line(1001, "ERROR", crash, "a", "") + &event(1001, "a", "exit", "api-a exited with code 1"));
    text += &(event(50_001, "a", "exit", "api-a exited with code 143")
        + &event(50_003, "a", "start", "api-a started"));
    let found = report_of(&text);
    assert_eq!(
        columns(&found["exits"], &["code", "cause"]),
        json!([[1, "OSError: disk 7 is full"], [143, null]])
    );
    assert_eq!(found["crash_loops"], json!([]));
    let done = r#","event.kind":"container_exit","exit_code":0,"stop_requested":false"#;
    let job: String = (0..5).map(|second| line(second, "INFO", "exited", "a", done)).collect();
    assert_eq!(report_of(&job)["crash_loops"], json!([]));
}

#[test]
#[ignore = "needs docker"]
fn killed_servers_crash_unless_a_stop_was_requested() {
    let engine = crate::harness::services::docker();
    let name = crate::harness::services::unique;
    let crashing = engine.shell(name("crashing"), "exit 137").option("--restart=on-failure:2").create();
    let stopped =
        engine.shell(name("stopped"), "echo ready; exec sleep 600").option("--stop-signal=SIGUSR1").start();
    let follow = ["logs", crashing.name(), stopped.name(), "--follow", "--events", "--format=json"];
    let export = mcpp(follow).args(["--host", engine.host()]).start();
    crate::harness::wait_until("the follower", || export.stdout_so_far().contains("ready"));
    engine.cli(["start", crashing.id()]);
    for _ in 0..3 {
        engine.cli(["start", stopped.id()]);
        engine.cli(["stop", "--time=0", stopped.id()]);
    }
    crate::harness::wait_until("the exits", || export.stdout_so_far().matches("code 137").count() == 6);
    let found = report_of(export.stop().text());
    assert_eq!(columns(&found["crash_loops"], &["deployment", "exits"]), json!([[crashing.name(), 3]]));
    assert!(
        found["exits"]
            .as_array()
            .unwrap()
            .iter()
            .all(|exit| exit["crash"] == (exit["deployment"] == crashing.name()))
    );
}

#[test]
fn replicas_and_one_call_containers_are_no_redeploys() {
    let life = |container: &str, start: u32, exit: Option<u32>| {
        let end = exit.map_or(line(9000, "INFO", "alive", container, ""), |at| {
            event(at, container, "exit", "exited with code 0")
        });
        event(start, container, "start", "started") + &end
    };
    let redeploys = |lives: &[String]| columns(&report_of(&lives.concat())["changes"], &["deployment"]);
    assert_eq!(redeploys(&[life("a", 0, None), life("b", 8900, None)]), json!([]));
    assert_eq!(redeploys(&[life("a", 0, Some(2)), life("b", 3, Some(5)), life("c", 6, Some(7))]), json!([]));
    assert_eq!(
        redeploys(&[life("a", 0, Some(630)), life("b", 600, None), life("c", 601, None)]),
        json!([["api-b"]])
    );
    let logged =
        |container: &str, times: [u32; 2]| times.map(|at| line(at, "INFO", "alive", container, "")).concat();
    assert_eq!(
        redeploys(&[logged("a", [0, 600]), logged("b", [610, 900]), logged("c", [5000, 6000])]),
        json!([["api-b"]])
    );
}

#[test]
fn errors_are_grouped_by_reason_and_secrets_are_masked() {
    let failed =
        |reason: &str| line(1, "ERROR", "request failed", "a", &format!(",\"error\":{}", json!(reason)));
    let missing = |key: &str, number: u32| {
        let text = format!(
            "Traceback (most recent call last):\n  File \"/app/a.py\", line {number}, in get\nKeyError: '{key}'"
        );
        line(2, "ERROR", "lookup failed", "a", &format!(",\"exc_info\":{}", json!(text)))
    };
    let secret = "ghp_abcdefghijklmnopqrstuvwxyzABCDEFGHIJ";
    let text = [
        failed("HTTP 502 from 10.0.0.1"),
        failed("HTTP 502 from 10.0.0.2"),
        failed(&format!("HTTP 403 for {secret}")),
    ];
    let found = report_of(&(text.concat() + &missing("alpha", 7) + &missing("beta", 9)));
    assert_eq!(
        columns(&found["error_groups"], &["count", "frame"]),
        json!([[2, null], [2, "/app/a.py in get"], [1, null]])
    );
    assert_eq!(found["error_groups"][0]["example"], "request failed\nHTTP 502 from 10.0.0.1");
    assert!(!found.to_string().contains(secret), "{found}");
}

/// The patterns of a log's error groups in alphabetical order, with their counts.
#[track_caller]
fn patterns_of(log: &str) -> Value {
    let mut groups = columns(&report_of(log)["error_groups"], &["pattern", "count"]);
    groups.as_array_mut().unwrap().sort_by_key(Value::to_string);
    groups
}

/// An exception as each runtime prints it.
const STACKS: [&str; 6] = [
    "Traceback (most recent call last):\n  File \"/app/jobs.py\", line 12, in run\n    step()\nCLASS: WORDS",
    "CLASS: WORDS\n    at run (/app/jobs.js:12:3)",
    "shop.CLASS: WORDS\n\tat shop.Jobs.run(Jobs.java:12)",
    "Shop.CLASS: WORDS\n   at Shop.Jobs.Run() in /src/Jobs.cs:line 12",
    "/app/jobs.rb:12:in 'run': WORDS (CLASS)\n\tfrom /app/main.rb:3:in '<main>'",
    "panic: CLASS: WORDS\n\ngoroutine 1 [running]:\nmain.run()\n\t/app/jobs.go:12 +0x1d",
];

/// Checks that a record, with two exceptions in place of `CLASS` and `WORDS`, gives a group for each.
#[track_caller]
fn assert_named_by_exception(record: &str) {
    let exceptions =
        [("AccessError", "the archive is locked"), ("TimeoutException", "the scanner is silent")];
    let [first, second] =
        exceptions.map(|(class, words)| record.replace("CLASS", class).replace("WORDS", words) + "\n");
    let groups = patterns_of(&[&*first, &second, &first].concat());
    for ((class, words), count) in exceptions.into_iter().zip([2, 1]) {
        let names_it =
            |group: &&Value| [class, words].iter().all(|part| group[0].as_str().unwrap().contains(part));
        let found = groups.as_array().unwrap().iter().find(names_it);
        assert_eq!(found.map(|group| &group[1]), Some(&json!(count)), "{record}\n{groups}");
    }
    assert_eq!(groups.as_array().unwrap().len(), 2, "{record}\n{groups}");
}

#[test]
fn an_exception_names_its_group_in_any_field() {
    let record = |members: &str| {
        format!(r#"{{"time":"2026-05-04T09:00:00Z","level":"error","msg":"job failed",{members}}}"#)
    };
    for stack in STACKS {
        let (text, lines) = (json!(stack), json!(Vec::from_iter(stack.lines())));
        for members in [
            format!(r#""@x":{text}"#),
            format!(r#""error":"internal","context":{{"details":[{{"what":{text}}}]}}"#),
            format!(r#""lines":{lines}"#),
        ] {
            assert_named_by_exception(&record(&members));
        }
    }
    for members in [
        r#""record":{"exception":{"type":"CLASS","value":"WORDS","traceback":true}}"#,
        r#""exception":[{"exc_type":"CLASS","exc_value":"WORDS","frames":[{"name":"run"}]}]"#,
        r#""error.type":"CLASS","error.message":"WORDS""#,
        r#""thrown":{"message":"WORDS","name":"shop.CLASS"}"#,
        r#""error_class":"Shop::CLASS","error":"WORDS""#,
        r#""problem":["CLASS","WORDS"]"#,
        r#""Exception":"Shop.CLASS: WORDS    at Shop.Jobs.Run()""#,
        r#""error":"CLASS: WORDS","stacktrace":"main.run\n\t/app/jobs.go:12""#,
    ] {
        assert_named_by_exception(&record(members));
    }

    let quoted =
        format!(r#""arguments":{{"text":{}}},"function":{{"name":"HandleError"}}"#, json!(STACKS[0]));
    assert_eq!(patterns_of(&record(&quoted)), json!([["job failed", 1]]));
}

#[test]
fn an_exception_names_its_group_in_a_text_log() {
    for stack in &STACKS[..4] {
        assert_named_by_exception(&format!("2026-05-04 09:00:00 ERROR job failed\n{stack}"));
    }
    for stack in &STACKS[4..] {
        assert_named_by_exception(stack);
    }
    assert_named_by_exception(
        "E, [2026-05-04T09:00:00.1 #3] ERROR -- : WORDS (CLASS)\n/app/jobs.rb:12:in 'run'",
    );
}

#[test]
fn a_failed_request_without_a_message_is_described() {
    for members in [
        r#""httpRequest":{"requestMethod":"POST","requestUrl":"https://shop.example/pay/ID?key=a","status":STATUS}"#,
        r#""requestPath":"shop.example/pay/ID","requestMethod":"POST","responseStatusCode":"STATUS","message":"""#,
        r#""OriginStatus":0,"DownstreamStatus":STATUS,"RequestMethod":"POST","RequestPath":"/pay/ID""#,
        r#""upstream_status":"200","http_referer":"https://a.example/b","request":"POST /pay/ID HTTP/1.1","status":STATUS"#,
        r#""log":{"file":{"path":"/var/a"}},"http":{"request":{"method":"post"},"response":{"status_code":STATUS}},"url":{"original":"/pay/ID"}"#,
        r#""attributes":{"http.request.method":"POST","url.path":"/pay/ID","http.response.status_code":STATUS}"#,
        r#""ClientRequestMethod":"POST","ClientRequestURI":"/pay/ID","EdgeResponseStatus":STATUS"#,
    ] {
        let record = |(id, status): (&str, &str)| {
            let members = members.replace("ID", id).replace("STATUS", status);
            format!("{{\"time\":\"2026-05-04T09:00:00Z\",\"level\":\"error\",{members}}}\n")
        };
        let log = [("17", "502"), ("18", "504"), ("19", "502")].map(record).concat();
        assert_eq!(
            patterns_of(&log),
            json!([
                ["POST /pay/<*>: HTTP 502 Bad Gateway", 2],
                ["POST /pay/<*>: HTTP 504 Gateway Timeout", 1]
            ]),
            "{log}"
        );
        let shown = mcpp(["logs", "-"]).stdin(log).output().assert_code(0);
        assert!(shown.text().contains(" POST /pay/18: HTTP 504 Gateway Timeout "), "{}", shown.text());
    }

    let record = |members: &str| format!(r#"{{"time":"2026-05-04T09:00:00Z","level":"error",{members}}}"#);
    assert_eq!(
        patterns_of(&record(r#""msg":"no stock","method":"GET","status":500"#)),
        json!([["no stock", 1]])
    );
    assert_eq!(
        patterns_of(&record(r#""error":"no stock","method":"GET","status":500"#)),
        json!([["no stock", 1]])
    );
    assert_eq!(patterns_of(&record(r#""msg":"","shop":1"#)), json!([["no message", 1]]));
}

#[test]
fn damaged_and_odd_input_is_counted_and_named() {
    let call = line(
        5,
        "INFO",
        "Tool 'get' completed in 7ms",
        "a",
        ",\"tool\":\"get\",\"tool_call\":true,\"tool_duration_ms\":7",
    );
    let text = [
        &call.replace("2026", "1970"),
        &call[..call.len() - 9],
        "\n",
        &call,
        "2026-03-10 00:00:09,000 ERROR disk is full\n",
        &call,
        &call.replace("2026", "2100"),
    ];
    let found = report_of(&text.concat());
    assert_eq!(
        [&found["records"], &found["unparsed"], &found["outliers"], &found["tools"][0]["calls"]],
        [5, 1, 2, 4]
    );
    assert_eq!(
        [&found["first"], &found["last"]],
        ["2026-03-10T00:00:05.000000000Z", "2026-03-10T00:00:09.000000000Z"]
    );
    assert_eq!(columns(&found["error_groups"], &["pattern"]), json!([["disk is full"]]));
    for format in ["table", "markdown", "csv", "html"] {
        for input in ["", &text.concat(), "ERROR no time\n"] {
            mcpp(["analyze", "-", "--format", format]).stdin(input).output().assert_code(0);
        }
    }
}

#[test]
fn cut_archive_gives_a_partial_report() {
    let (dir, packed) = (test_dir(), std::fs::read(INCIDENT).unwrap());
    let cut = write_file(dir.path(), "cut.gz", &packed[..packed.len() / 2]);
    let found =
        analyze(&[&cut, "--format", "json"]).assert_code(1).assert_stderr_contains("cut.gz").json_document();
    assert!(found["partial"] == true && (4_000..8_000).contains(&found["records"].as_u64().unwrap()));
    assert_eq!(analyze(&["missing.ndjson"]).assert_code(1).assert_stderr_contains("no such file").text(), "");
}

#[test]
fn output_never_replaces_an_input() {
    let (dir, text) = (test_dir(), line(1, "INFO", "ready", "a", ""));
    let path = write_file(dir.path(), "a.ndjson", &text);
    mcpp(["analyze", "a.ndjson", "-o", &path]).current_dir(dir.path()).output().assert_code(2);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    let report = write_file(dir.path(), "report.txt", "old");
    assert_eq!(analyze(&[&path, "-o", &report]).assert_code(0).text(), "");
    assert!(std::fs::read_to_string(&report).unwrap().starts_with("1 server"));
}

#[test]
fn interruption_gives_a_partial_report() {
    let mut process = mcpp(["analyze", "-", "--format", "json"]).start_open(true);
    // The write returns only once mcpp is reading, because a pipe holds less.
    process.write_stdin(incident().as_bytes());
    process.signal("INT");
    wait_until("the end of mcpp", || !process.is_running());
    let found = process.wait().assert_code(130).json_document();
    assert!(found["partial"] == true && found["records"].as_u64() > Some(0), "{found}");
}

#[test]
fn too_many_tools_are_refused() {
    let mut text = Vec::new();
    for number in 0..=20_000 {
        let rest = format!(",\"tool\":\"t{number}\",\"tool_call\":true");
        text.write_all(line(1, "INFO", "call", "a", &rest).as_bytes()).unwrap();
    }
    let dir = test_dir();
    let refused = analyze(&[&write_file(dir.path(), "a.ndjson", text)]).assert_code(1);
    assert_eq!(refused.assert_stderr_contains("more than 20,000 tools").text(), "");
}

#[test]
fn the_rarest_of_very_many_errors_are_folded_and_still_counted() {
    let word =
        |number: u32| String::from_iter(number.to_string().bytes().map(|digit| char::from(digit + 55)));
    let message =
        |number: u32| if number.is_multiple_of(100) { "the disk is full".to_owned() } else { word(number) };
    let text = String::from_iter((0..52_000).map(|number| line(1, "ERROR", &message(number), "a", "")));
    let report = mcpp(["analyze", "-", "--format=json"])
        .stdin(text)
        .output()
        .assert_code(0)
        .assert_stderr_contains("folded")
        .json_document();

    let groups = report["error_groups"].as_array().unwrap();
    let count_of = |pattern: &str| &groups.iter().find(|group| group["pattern"] == pattern).unwrap()["count"];
    assert_eq!(count_of("the disk is full"), 520);
    assert_eq!(*count_of("(other rare errors)"), report["folded_errors"]);
    assert_eq!(groups.iter().map(|group| group["count"].as_u64().unwrap()).sum::<u64>(), 52_000);
}

#[test]
fn log_text_stays_text() {
    let rest = r#","tool":"=1|2\u001b[2J","tool_call":true,"tool_error":"tool""#;
    let text = line(1, "ERROR", "see ![x](http://a.test) <b>@all</b> \u{1b}]0;title\u{7}", "a", rest);
    let output = |format: &str| {
        mcpp(["analyze", "-", "--format", format]).stdin(&*text).output().assert_code(0).text().to_owned()
    };
    for format in ["table", "markdown", "csv", "json"] {
        assert!(!output(format).contains(['\u{1b}', '\u{7}']), "{format}");
    }
    assert!(output("csv").contains("\napi,'=1|2"));
    let markdown = output("markdown");
    assert!(
        markdown.contains(r"=1\|2") && markdown.contains(r"!\[x\](http:\//a.test) \<b\>\@all"),
        "{markdown}"
    );
}

#[test]
fn compared_files_need_not_have_the_same_names() {
    let dir = test_dir();
    for (age, ms) in [("old", 4), ("new", 100)] {
        for server in ["shop", "mail"] {
            let call = format!(
                "{{\"level\":\"info\",\"msg\":\"tool call completed\",\"tool\":\"a\",\"duration_ms\":{ms}}}\n"
            );
            write_file(
                dir.path(),
                &format!("{age}-{server}.log"),
                call.repeat(20) + &format!("ERROR {server} is full\n"),
            );
        }
    }
    for (from, to) in [("new-shop.log", "shop-0310.log"), ("old-shop.log", "before/shop-0309.log")] {
        std::fs::create_dir_all(dir.path().join("before")).unwrap();
        std::fs::copy(dir.path().join(from), dir.path().join(to)).unwrap();
    }
    write_file(dir.path(), "before/mail-0309.log", "INFO idle\n");
    for (new, old, slower) in
        [("new-shop.log", "old-shop.log", 1), ("new-*", "old-*", 2), ("shop-0310.log", "before", 1)]
    {
        let run = mcpp(["analyze", new, "--compare", old, "--format=json"]).current_dir(dir.path());
        let found = &run.output().assert_no_stderr().json_document()["compare"];
        assert_eq!(
            ["new", "gone", "slower"].map(|key| found[key].as_array().unwrap().len()),
            [0, 0, slower],
            "{found}"
        );
    }
}

#[test]
fn error_text_of_a_rule_is_the_reason_also_in_an_export() {
    let dir = test_dir();
    let rules = "programs: [{ name: Shop, rules: [{ fields: { event: rpc, op: '{tool}', took: '{duration:ms}', problem: '{error}' } }] }]";
    let rules = write_file(dir.path(), "rules.yaml", rules);
    let log = r#"{"time":"2026-05-04T09:01:00Z","level":"info","msg":"rpc done","event":"rpc","op":"quote","took":3,"problem":"no stock"}"#;
    let export = mcpp(["logs", "-", "--rules", &rules, "--format=json"]).stdin(log).output();
    for input in [log, export.text()] {
        let found =
            mcpp(["analyze", "--rules", &rules, "--format=json"]).stdin(input).output().json_document();
        assert_eq!([&found["error_groups"][0]["pattern"], &found["tools"][0]["last_error"]], ["no stock"; 2]);
    }
}

#[test]
fn people_read_times_in_the_zone_of_since_and_programs_in_utc() {
    let log = r#"{"time":"2026-03-10T12:30:00Z","level":"ERROR","message":"the ledger is locked"}"#;
    for (line, expected) in [
        ("analyze -", "13:30"),
        ("analyze - --utc", "12:30"),
        ("analyze - --zone +05:00", "17:30"),
        ("analyze - --format json", "12:30"),
        ("query fields|timestamp -", "13:30:00+01:00"),
        ("query stats|count()|by|1d -", "00:00:00+01:00"),
        ("query fields|timestamp - --format csv", "12:30"),
    ] {
        let words = line.split(' ').map(|word| word.replace('|', " "));
        let output = mcpp(words).env("TZ", "Europe/Berlin").stdin(log).output().assert_code(0);
        assert!(output.text().contains(expected), "{line}: {}", output.text());
    }
}
