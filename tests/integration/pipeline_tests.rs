//! `mcpp test`.

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{ProcessOutput, mcpp, test_dir, write_file};

/// The first test starts on line 5.
const HEAD: &str = "sources: { in: { stdin: {} } }
stages: [ { parse: auto } ]
sinks: { out: { console: {} } }
tests:
";

fn run(pipeline: &str, args: &[&str]) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "p.yaml", pipeline);
    mcpp(["test", "p.yaml"]).args(args).current_dir(dir.path()).output()
}

#[track_caller]
fn assert_passes(pipeline: &str) {
    let done = run(pipeline, &[]);
    assert!(done.status.success(), "{}{}", done.text(), done.stderr);
}

#[test]
fn documented_example_passes_and_fails_as_shown() {
    let page = include_str!("../../docs/reference/testing.md");
    let block = |start: &str| page.split(start).nth(1).unwrap().split("```").next().unwrap();
    let example = block("```yaml\n");
    assert_passes(example);
    let done = run(&example.replace("%Y.%m", "%Y.%m.%d"), &[]).assert_code(1);
    assert!(done.text().starts_with(&block("```text\n").replace("mcpp.yaml", "p.yaml")), "{}", done.text());
    let done = run(&example.replace("tool: save", "tool: sav"), &[]).assert_code(1);
    assert!(done.text().contains("+ mcp_tool_calls_total{tool=\"sav\"} 0\n"), "{}", done.text());
}

#[test]
fn a_duration_is_expected_with_a_unit_or_in_milliseconds() {
    let head = HEAD.replace("{ parse: auto }", "{ parse: auto }, { extract: tools }");
    for (duration, code) in [("1.2s", 0), ("1200ms", 0), ("1200", 0), ("1.3s", 1)] {
        let expect = format!("{{ out: [{{ tool.duration: {duration} }}] }}");
        let input = "'level=info msg=done tool=search duration_ms=1200'";
        run(&format!("{head}- {{ name: t, input: {input}, expect: {expect} }}"), &[]).assert_code(code);
    }
}

#[test]
fn each_difference_is_reported_once() {
    for (expected, part) in [
        ("[b]", "event 1 is unexpected"),
        ("[a]", "event 2 is unexpected"),
        ("[a, x, b]", "event 2 is missing"),
        ("[a, { level: null }]", "- level: null\n    + level: \"WARN\""),
        ("[a, { n: '1' }]", "- n: \"1\"\n    + n: 1"),
        ("[a, { timestamp: soon }]", "+ timestamp: null"),
    ] {
        let input = r#""INFO a\n{\"level\":\"warn\",\"msg\":\"b\",\"n\":1}""#;
        let done = run(&format!("{HEAD}- {{ name: t, input: {input}, expect: {{ out: {expected} }} }}"), &[])
            .assert_code(1);
        assert!(
            done.text().contains(part) && done.text().matches("p.yaml:5:").count() == 1,
            "{}",
            done.text()
        );
    }
}

#[test]
fn invalid_tests_are_reported_with_their_location() {
    let long = format!("input: \"{}\"", "a\\n".repeat(10_001));
    for (settings, part) in [
        ("input: a", "expects nothing"),
        ("input: a, expct: {}", "did you mean `expect`"),
        ("input: a, expect: { outt: [] }", "did you mean `out`"),
        ("input: a, metrics: { out: [] }", "receives events"),
        ("input: a, clock: noon", "not a time"),
        ("input: { source: x, lines: a }", "unknown source"),
        ("input: [ { labels: { a: b }, lines: a } ]", "reads containers"),
        ("input: { after: 99999d, lines: a }", "the year 2199"),
        (long.as_str(), "at most 10000 lines"),
    ] {
        let done = run(&format!("{HEAD}- {{ name: t, {settings} }}"), &[]).assert_code(78);
        done.assert_stderr_contains(part).assert_stderr_contains("p.yaml:5");
    }
    run(&HEAD.replace("tests:", ""), &[]).assert_code(1).assert_stderr_contains("has no `tests:`");
}

#[test]
fn no_source_sink_or_data_directory_is_touched() {
    let (dir, web) = (test_dir(), MockServer::start(|_| HttpReply::status(200)));
    let pipeline = r#"
sources:
  log: { file: { paths: [p.yaml] }, stages: [ { parse: json } ] }
  port: { http: { listen: "127.0.0.1:PORT" }, stages: [ { parse: auto } ] }
sinks:
  web: { when: level >= WARN, spool: true, http: { url: "URL", auth: { bearer: "${file:absent}" } } }
  rest: { otherwise: true, file: { path: out/rest.log, format: "${PREFIX:-default} {message}" } }
tests:
  - name: t
    variables: { "file:absent": stand-in }
    input: [ { source: port, lines: "WARN a\nINFO ${x}" }, { source: log, lines: WARN c } ]
    expect: { web: [a], rest: [ "${x}", { _body: default WARN c } ] }
"#;
    write_file(
        dir.path(),
        "p.yaml",
        pipeline.replace("URL", &web.url()).replace("PORT", &web.port().to_string()),
    );
    let command = mcpp(["test", "p.yaml"]).env("PREFIX", "ignored").env("MCPP_DATA_DIR", "data");
    assert_eq!(command.current_dir(dir.path()).output().text(), "ok   p.yaml: t\n1 passed, 0 failed\n");
    assert!(web.requests().is_empty());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn aggregators_follow_the_clock_of_the_test() {
    assert_passes(
        "
sources: { in: { docker: {} } }
stages: [ { parse: auto }, { extract: tools } ]
sinks:
  windows: { stages: [ { aggregate: { window: 1m, late: { to: late } } } ], blackhole: {} }
  late: { blackhole: {} }
  totals: { stages: [ { metrics: { tools: false, own: [ { counter: lines_total } ] } } ], blackhole: {} }
tests:
  - name: t
    clock: 2001-01-01T10:00Z
    input: [ { lines: INFO a }, { after: 5m, lines: INFO b }, { lines: 2001-01-01T10:00:30Z INFO c } ]
    expect:
      windows: [ { timestamp: 2001-01-01T10:00Z, count: 1 }, { window.end: 2001-01-01T10:06Z, count: 1 } ]
      late: [c]
      totals: [ { metric: lines_total }, { timestamp: 2001-01-01T10:05Z, lines_total: 3 } ]
",
    );
}

#[cfg(feature = "kafka")]
#[test]
fn dead_letter_fails_a_test_unless_it_is_expected() {
    let head =
        HEAD.replace("console: {}", "kafka: { brokers: ['broker.invalid:9092'], topic: t, largest: 1KiB }");
    let test = format!("{head}- name: t\n  input: WARN {}\n  expect: {{ out: [] }}\n", "a".repeat(2000));
    assert!(run(&test, &[]).assert_code(1).text().contains("dead letter 1 is unexpected"));
    assert_passes(&(test + "  dead_letters: { out: [ { level: WARN, _reason: the record is too large } ] }"));
}

#[test]
fn failure_does_not_show_a_secret_file() {
    let dir = test_dir();
    let stage = format!(
        "enrich: {{ fields: {{ a: '${{file:{}}}' }} }}",
        write_file(dir.path(), "key", "s3cret-value")
    );
    let pipeline = HEAD.replace("parse: auto", &stage) + "- { name: t, input: a, expect: { out: [] } }";
    let done = run(&pipeline, &[]).assert_code(1);
    assert!(done.text().contains("${file:") && !done.text().contains("s3cret"), "{}", done.text());
}

#[test]
#[ignore = "needs python"]
fn junit_is_well_formed_for_any_text() {
    let tests = r#"- { name: good, input: a, expect: { out: [a] } }
- { name: "<\"&\x01\e\uffff", input: "]]></failure>\0\uffff", expect: { out: [] } }
- { name: invalid, input: a }"#;
    let (done, dir) = (run(&format!("{HEAD}{tests}"), &["--format", "junit"]).assert_code(78), test_dir());
    let script = "import sys, xml.etree.ElementTree as x
suite = x.parse(sys.argv[1]).getroot()[0]
print(*map(suite.get, ['tests', 'failures', 'errors']), [[child.tag for child in case] for case in suite])";
    let report = write_file(dir.path(), "junit.xml", &done.stdout);
    let read = std::process::Command::new("python3").args(["-c", script, &report]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&read.stdout),
        "3 1 1 [[], ['failure'], ['error']]\n",
        "{}",
        done.text()
    );
}
