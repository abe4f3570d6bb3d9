//! Conditions and searches obey the laws of sets on every route, and queries mean what they say.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::web::Dashboard;
use crate::harness::{mcpp, test_dir, write_file};

type Ids = BTreeSet<u64>;

/// Records in which each field may be missing, empty or of another type. The message starts with the number.
fn records(choices: &mut Choices, count: u64) -> Vec<Value> {
    let record = |n| {
        let mut record =
            json!({ "time": format!("2026-05-04T10:{:02}:{:02}Z", n / 60 % 60, n % 60), "n": n });
        record["msg"] = json!(format!("{n} {}", choices.pick(&["served", "alice left", "\"quoted\" größe"])));
        for (key, values) in [
            ("level", json!(["info", "debug", "error", null])),
            ("path", json!(["/healthz", "/mcp", "", null])),
            ("status", json!([200, 500, "500", "timeout", null])),
            ("user", json!(["bob", { "id": "bob" }, { "id": "alice" }, null])),
        ] {
            let values = values.as_array().unwrap();
            let value = &values[choices.below(values.len())];
            if !value.is_null() {
                record[key] = value.clone();
            }
        }
        record
    };
    (0..count).map(record).collect()
}

fn write_log(dir: &Path, records: &[Value]) {
    write_file(dir, "app.log", String::from_iter(records.iter().map(|record| format!("{record}\n"))));
}

/// A term and its truth, which is computed from the generated record.
type Term = (&'static str, fn(&Value) -> bool);

const CONDITIONS: [Term; 11] = [
    (r#"upper(user) starts_with "B""#, |one| one["user"] == "bob" || one["user"]["id"] == "bob"),
    (r#"path == "/healthz""#, |one| one["path"] == "/healthz"),
    (r#"path != "/healthz""#, |one| one["path"] != "/healthz"),
    (r#"path != """#, |one| !one["path"].is_null() && one["path"] != ""),
    (r#"path in ["", "/mcp"]"#, |one| one["path"] != "/healthz"),
    (r#"lower(path) not in ["/mcp"]"#, |one| one["path"] != "/mcp"),
    ("level != DEBUG", |one| one["level"] != "debug"),
    ("level not in [INFO, DEBUG]", |one| one["level"].is_null() || one["level"] == "error"),
    ("status != 500", |one| one["status"] != 500 && one["status"] != "500"),
    ("status >= 500", |one| one["status"] == 500 || one["status"] == "500"),
    (r#"user == "bob""#, |one| one["user"] == "bob" || one["user"]["id"] == "bob"),
];

const SEARCHES: [Term; 7] = [
    ("alice", |one| one.to_string().contains("alice")),
    ("BOB", |one| one.to_string().contains("bob")),
    ("größe", |one| one.to_string().contains("größe")),
    (r#""\"quoted\"""#, |one| one.to_string().contains("quoted")),
    ("shop", |_| true),
    ("level:error", |one| one["level"] == "error"),
    ("path!=/healthz", |one| one["path"] != "/healthz"),
];

/// Two terms joined in one of four ways, and the records that the laws of sets give for that.
fn combine(
    choices: &mut Choices,
    terms: &[Term],
    [and, or, not]: [&str; 3],
    records: &[Value],
) -> (String, Ids) {
    let ((a, has_a), (b, has_b), way) = (choices.pick(terms), choices.pick(terms), choices.below(4));
    let text = [a.to_owned(), format!("{not} {a}"), format!("{a} {or} {b}"), format!("{a} {and} {not} {b}")];
    let holds =
        |one: &&Value| [has_a(one), !has_a(one), has_a(one) || has_b(one), has_a(one) && !has_b(one)][way];
    (text[way].clone(), records.iter().filter(holds).map(|one| one["n"].as_u64().unwrap()).collect())
}

fn numbers(events: &[Value]) -> Ids {
    events.iter().map(|event| event["n"].as_u64().unwrap()).collect()
}

#[test]
fn a_condition_selects_the_same_set_on_every_route() {
    let (dir, mut choices) = (test_dir(), Choices(1));
    // A prefilter starts after the first thousand records.
    let records = records(&mut choices, 1500);
    write_log(dir.path(), &records);
    let run = |words: &[&str]| numbers(&mcpp(words).current_dir(dir.path()).output().assert_code(0).json());

    for _ in 0..12 {
        let (condition, expected) = combine(&mut choices, &CONDITIONS, ["and", "or", "not"], &records);
        let console = json!({ "format": "json" });
        for (name, stages, sink) in [
            (
                "filter.yaml",
                json!([{ "parse": "auto" }, { "filter": condition }]),
                json!({ "console": console }),
            ),
            ("route.yaml", json!([{ "parse": "auto" }]), json!({ "when": condition, "console": console })),
        ] {
            let sources = json!({ "in": { "file": { "paths": ["app.log"] } } });
            write_file(
                dir.path(),
                name,
                json!({ "sources": sources, "stages": stages, "sinks": { "out": sink } }).to_string(),
            );
            assert_eq!(run(&["run", "--once", name]), expected, "{name}: {condition}");
        }

        let query = format!("where {condition} | fields n");
        for words in [
            &["logs", "app.log", "--where", &condition][..],
            &["logs", "app.log", "--where", &condition, "--no-seek"],
            &["query", &query, "app.log"],
        ] {
            assert_eq!(run(&[words, &["--format=json"]].concat()), expected, "{words:?}");
        }
    }
}

#[test]
#[ignore = "needs curl"]
fn a_search_selects_the_same_set_in_a_log_and_in_its_export() {
    let (dir, mut choices) = (test_dir(), Choices(2));
    let records = records(&mut choices, 80);
    write_log(dir.path(), &records);
    let export = ["logs", "app.log", "--as=shop", "--format=json", "--output=export.ndjson"];
    mcpp(export).current_dir(dir.path()).output().assert_code(0);

    for input in ["app.log", "export.ndjson"] {
        let words = ["dashboard", input, "--as=shop", "--web=127.0.0.1:0", "--data-dir=data"];
        let page = Dashboard::start(mcpp(words).current_dir(dir.path()));
        for round in 0..60 {
            let (search, expected) = match round % 3 {
                0 => combine(&mut choices, &CONDITIONS, ["and", "or", "not"], &records),
                _ => combine(&mut choices, &SEARCHES, ["AND", "OR", "NOT"], &records),
            };
            let texts = page.texts(&format!("limit=100&q={search}"));
            let found =
                Ids::from_iter(texts.iter().map(|text| text.split(' ').next().unwrap().parse().unwrap()));
            assert_eq!(found, expected, "{search} in {input}");
        }
    }
}

#[test]
#[ignore = "needs curl"]
fn a_pasted_line_finds_itself_and_typed_terms_keep_their_meaning_beside_a_time() {
    let dir = test_dir();
    let lines = [
        "2026-01-05 10:00:01,100 ERROR command tar -xzf failed",
        "2026-01-05 10:00:02,100 - shop - ERROR - 404 NOT FOUND",
        r#"{"time":"2026-01-05T10:00:03Z","level":"warn","msg":"caf\u00e9 \u003c 3","err":null}"#,
        "2026-01-05T10:00:04.000Z  INFO 7 --- [main] c.e.Shop : pool closed",
    ];
    write_file(dir.path(), "app.log", lines.join("\n") + "\n");
    mcpp(["logs", "app.log", "--format=json", "--output=export.ndjson"])
        .current_dir(dir.path())
        .output()
        .assert_code(0);

    for input in ["app.log", "export.ndjson"] {
        let words = ["dashboard", input, "--web=127.0.0.1:0", "--data-dir=data"];
        let page = Dashboard::start(mcpp(words).current_dir(dir.path()));
        let all = page.texts("");
        let typed = [("level:error 10:00:02", 1), ("clos* 10:00:04", 3), ("ERROR: tar OR zzz", 0)];
        for (search, line) in lines.into_iter().zip(0..).chain(typed) {
            assert_eq!(page.texts(&format!("q={search}")), all[line..=line], "{search} in {input}");
        }
    }
}

#[test]
fn a_command_has_one_zone() {
    let log = "2026-05-04T10:00:00Z ERROR a\n2026-05-04T12:30:00Z ERROR b\n2026-05-04T22:30:00Z ERROR c\n";
    for (machine, flag) in [("Europe/Berlin", "--quiet"), ("Asia/Tokyo", "--zone=Europe/Berlin")] {
        let query = |text: &str, more: &[&str]| {
            let run = mcpp(["query", text, "--format=json", flag]).args(more).env("TZ", machine);
            Value::from(run.stdin(log).output().assert_code(0).json())
        };
        let later = json!([{ "hour": "14" }, { "hour": "00" }]);
        let hours = r#"fields format_time(timestamp, "%H") as hour"#;
        assert_eq!(query(hours, &["--since=2026-05-04T14:00"]), later);
        assert_eq!(query(&format!("where timestamp >= 2026-05-04T14:00 | {hours}"), &[]), later);
        assert_eq!(query("stats count() by 1d | fields count", &[]), json!([{ "count": 2 }, { "count": 1 }]));
    }
}

#[test]
fn a_log_without_zones_has_the_same_times_as_a_file_a_copy_and_a_pipe() {
    let (dir, now) = (test_dir(), chrono::Utc::now());
    for (zone, offset) in [("Asia/Tokyo", 9), ("America/Lima", -5)] {
        for (age, log_offset) in [(0, 0), (0, offset), (30, 0), (30, offset)] {
            let written = now - chrono::Duration::hours(age);
            let log =
                format!("{} ERROR gone\n", (written + chrono::Duration::hours(log_offset)).format("%F %T"));
            let file = std::fs::File::options().write(true).open(write_file(dir.path(), "file.log", &log));
            file.unwrap().set_modified(written.into()).unwrap();
            write_file(dir.path(), "copy.log", &log);

            let times = ["file.log", "copy.log", "-"].map(|input| {
                let run = mcpp(["logs", input, "--format=json"]).env("TZ", zone).current_dir(dir.path());
                run.stdin(log.clone()).output().json()[0]["timestamp"].as_str().unwrap().to_owned()
            });
            assert!(times.iter().all(|time| *time == times[0]), "{zone} {age} {log_offset}: {times:?}");
            assert_eq!(
                times[0].starts_with(&written.format("%FT%T").to_string()),
                age == 0 || log_offset != 0
            );
        }
    }
}

#[test]
fn each_series_has_a_row_in_each_bucket() {
    let log = "2026-05-04T10:00:00Z ERROR a n=2\n2026-05-04T10:00:01Z ERROR a n=4\n2026-05-04T10:03:00Z INFO b n=1\n";
    let query = |text: &str| mcpp(["query", text, "--format=csv"]).stdin(log).output();
    assert_eq!(
        query("stats count() as n by level, 1m | stats avg(n), count() by level").text(),
        "level,avg,count\nINFO,0.25,4\nERROR,0.5,4\n"
    );
    assert_eq!(query("stats sum(n) by 1m | fields sum").text(), "sum\n6\n\"\"\n\"\"\n1\n");
    assert_eq!(
        query("stats stddev(n), list(level)").text(),
        "stddev,list\n1.527525232,\"[\"\"ERROR\"\",\"\"ERROR\"\",\"\"INFO\"\"]\"\n"
    );
    let period = [
        "query",
        "stats count() by 1m | stats count()",
        "--since=2026-05-04T09:55Z",
        "--until=2026-05-04T10:10Z",
    ];
    assert_eq!(mcpp(period).args(["--format=csv"]).stdin(log).output().text(), "count\n15\n");
    query("stats count() by 100us").assert_code(1).assert_stderr_contains("1,000,000 rows of empty buckets");
}

#[test]
fn records_are_listed_in_time_order_and_elements_in_their_own() {
    let dir = test_dir();
    write_file(dir.path(), "a.log", "2026-05-04T10:00:01Z INFO z y\n2026-05-04T10:00:03Z INFO w\n");
    write_file(dir.path(), "b.log", "2026-05-04T10:00:02Z INFO x\n");
    let query =
        ["query", r#"unnest split(message, " ") as word | fields word"#, "a.log", "b.log", "--format=csv"];
    assert_eq!(mcpp(query).current_dir(dir.path()).output().text(), "word\nz\ny\nx\nw\n");
}

#[test]
fn a_value_that_cannot_be_compared_is_reported_and_fails_a_check() {
    let log = "INFO a ms=12\nINFO b ms=1,250\nINFO c ms=-\n";
    for (words, code, said) in [
        (["logs", "-", "--where=ms > 1000"], 0, "1 value of `ms`, as where `ms` is `1,250`"),
        (["logs", "-", "--where=float(ms) / 1000 > 1"], 0, "1 value of `ms`"),
        (["logs", "-", "--where=ms in [1250, 'none']"], 0, "1 value of `ms`"),
        (["query", "head 9 | where ms > 1000", "-"], 0, "another type: 1"),
        (["query", "stats count(ms > 1000), sum(ms / 2)", "-"], 0, "another type: 2"),
        (["logs", "-", "--fail-on=(ms ?? other) > 1000"], 1, "cannot compare 1 value of `ms`"),
        (["logs", "-", "--fail-on=ms > 1000"], 1, "cannot compare 1 value of `ms`"),
    ] {
        mcpp(words).stdin(log).output().assert_code(code).assert_stderr_contains(said);
    }
}

#[test]
fn a_part_of_a_name_selects_the_only_user_who_fits() {
    let dir = test_dir();
    let users = ["carol@corp.example", "caroline@corp.example", "dan@a.example", "dan@b.example"];
    write_log(dir.path(), &users.map(|user| json!({ "level": "info", "msg": user, "user.id": user })));
    let logs = |flag: &str| mcpp(["logs", "app.log", "--format=json", flag]).current_dir(dir.path()).output();

    assert_eq!(logs("--user=Carol").messages(), users[..1]);
    assert_eq!(logs("--user=line").messages(), users[1..2]);
    assert_eq!(logs("--where=user == 'dan@b.example'").messages(), users[3..]);
    logs("--user=dan").assert_code(2).assert_stderr_contains("dan@a.example, dan@b.example");
}

#[test]
fn context_stays_within_one_server() {
    let (dir, mut choices) = (test_dir(), Choices(3));
    let lines = Vec::from_iter(
        (0..20_000).map(|n| (choices.pick(&["api-1", "db-1 ", "web-1"]), n, choices.below(40) == 0)),
    );
    let line = |(server, n, is_error): &(&str, u64, bool)| {
        format!("{server}  | 2026-05-04T10:00:00Z {} line n={n}\n", if *is_error { "ERROR" } else { "INFO" })
    };
    write_file(dir.path(), "compose.log", String::from_iter(lines.iter().map(line)));

    let mut expected = BTreeSet::new();
    for server in ["api-1", "db-1 ", "web-1"] {
        let own = Vec::from_iter(lines.iter().filter(|line| line.0 == server));
        for at in (0..own.len()).filter(|at| own[*at].2) {
            expected.extend(
                own[at.saturating_sub(2)..own.len().min(at + 2)]
                    .iter()
                    .map(|line| format!("line n={}", line.1)),
            );
        }
    }
    let logs =
        mcpp(["logs", "compose.log", "--level=error", "-B2", "-A1", "--format=json"]).current_dir(dir.path());
    assert_eq!(BTreeSet::from_iter(logs.output().assert_code(0).messages()), expected);
}

#[test]
fn check_asks_whether_a_word_lacks_its_quotes() {
    let dir = test_dir();
    for (value, is_asked) in
        [("prod", true), ("'\"prod\"'", false), ("\"`prod`\"", false), ("message", false)]
    {
        let stages = format!("stages: [ parse: auto, set: {{ env: {value} }} ]");
        let pipeline =
            format!("sources: {{ in: {{ stdin: {{}} }} }}\n{stages}\nsinks: {{ out: {{ console: {{}} }} }}");
        let done = mcpp(["check", &write_file(dir.path(), "p.yaml", pipeline)]).output().assert_code(0);
        assert_eq!(done.stderr.contains("lacks its quotes"), is_asked, "{value}: {}", done.stderr);
    }
}
