//! Checks that the manual, the JSON Schema, the metrics page and the table of programs match the code.
//!
//! `MCPP_BLESS=1 tests/run generated_docs::` regenerates them.

use std::fmt::Write;
use std::fs;

use mcpp::base::config::{Interval, Size};
use mcpp::base::metrics::catalog::{CONTAINERS, HOST, INTERNAL, MetricInfo, RELAYS, TOOLS};
use mcpp::base::metrics::unit_of;
use mcpp::pipeline::plan::{CheckOptions, Plan};
use mcpp::pipeline::sinks::shared::AnySink;
use mcpp::pipeline::stages::extract::program_catalog;

use crate::harness;

mod reference;

const SCHEMA: &str = "docs/pipeline.schema.json";
const MARK: &str = "<!-- generated: MCPP_BLESS=1 tests/run generated_docs:: -->\n";
/// Ends the generated part of a page that has more text below it.
const END_MARK: &str = "\n<!-- end of generated text -->\n";

const METRICS: &str = "docs/reference/metrics.md";
const METRICS_HEAD: &str = "\
# Metrics

<!-- generated: MCPP_BLESS=1 tests/run generated_docs:: -->

mcpp exposes metrics about servers, their tool calls and itself. To serve the first two to [Prometheus](../guides/5-prometheus.md):

```console
mcpp metrics --serve 127.0.0.1:9598
```

Names are the same in every Prometheus format. Empty labels and unknown values are omitted. If
[servers may share a name](health.md#servers-with-one-name), series also have the labels `namespace` and `engine`. The
[`metrics` stage](stages.md#stage-metrics) defines custom metrics.
";

/// Sections of the metrics page: title, where the metrics are exposed, and their entries.
const METRICS_SECTIONS: [(&str, &str, &[MetricInfo]); 5] = [
    (
        "Containers",
        "These are exposed by `mcpp metrics`, and by `mcpp metrics --serve ADDRESS` at `/metrics`. JSON and CSV name them without `mcp_deployment_` and `_total`.",
        CONTAINERS,
    ),
    (
        "The host",
        "These are exposed with the containers' metrics in the Prometheus format, on Linux and if the engine is at a Unix socket. They describe the machine on which mcpp runs. Alert on them in Prometheus; mcpp's own rules have [`log_disk`](health.md#rules).",
        HOST,
    ),
    (
        "Tool calls",
        "These are exposed by `mcpp metrics` and by the `prometheus` sink of pipelines with a `metrics: tools` stage. The last two also cover custom metrics.",
        TOOLS,
    ),
    (
        "Clients and other requests",
        "These are exposed with the tool calls, for servers behind [a relay](wrap.md). Clients beyond a server's first 64, and methods that MCP does not define, count as `__other__`.",
        RELAYS,
    ),
    (
        "mcpp itself",
        "These are exposed by `mcpp run` at `/metrics` on the `api:` address, in this order.",
        INTERNAL,
    ),
];

fn bless() -> bool {
    std::env::var_os("MCPP_BLESS").is_some()
}

/// The text below the generated part of a page, with its marker.
fn written_end(page: &str) -> &str {
    page.find(END_MARK).map_or("", |at| &page[at..])
}

/// The defaults of `delivery`, as each kind of network sink reports them.
fn delivery_defaults() -> String {
    let mut table = String::from(
        "\n## Delivery defaults\n\n| sink | `events` | `bytes` | `linger` | `in_flight` | `timeout` | `retry_most` |\n\
         |---|---|---|---|---|---|---|\n",
    );
    for (name, sink) in [
        ("`elasticsearch`", "elasticsearch: { endpoints: ['http://a'] }"),
        ("`http`", "http: { url: 'http://a' }"),
        ("`http` with `format: event`", "http: { url: 'http://a', format: event }"),
        ("`kafka`", "kafka: { brokers: ['a:9092'], topic: t }"),
        ("`logstash`; with `balance`, `in_flight` is the number of hosts", "logstash: { hosts: ['a:5044'] }"),
        ("`loki`", "loki: { url: 'http://a' }"),
        ("`otlp`", "otlp: { url: 'http://a' }"),
        // With its own endpoint and keys, it ignores the user's AWS settings.
        (
            "`s3`",
            "s3: { bucket: logs, endpoint: 'http://a', auth: { aws: { access_key_id: a, secret_access_key: b } } }",
        ),
    ] {
        let text = format!("sources: {{ a: {{ stdin: {{}} }} }}\nsinks: {{ b: {{ {sink} }} }}\n");
        let checked = Plan::from_text("example.yaml", &text, &CheckOptions::default());
        let plan = checked.plan.unwrap_or_else(|| panic!("{}", checked.report.to_text(Default::default())));
        let AnySink::Network(sink) = &plan.branches[0].sink else { panic!("{name} is no network sink") };
        let own = sink.delivery();
        let (events, bytes, in_flight) = (own.events, Size(own.bytes as u64), own.in_flight);
        let [linger, timeout, most] = [own.linger, own.timeout, own.max_backoff].map(Interval);
        writeln!(table, "| {name} | {events} | {bytes} | {linger} | {in_flight} | {timeout} | {most} |")
            .unwrap();
    }
    table
}

#[test]
fn reference_matches_the_types() {
    for (name, generated) in reference::pages() {
        let path = format!("docs/reference/{name}");
        let (page, more) = (fs::read_to_string(&path).unwrap(), (name == "sinks.md").then(delivery_defaults));
        let at = page.find(MARK).expect("the page contains the marker") + MARK.len();
        let rest = written_end(&page);
        let wanted = format!("{}\n{generated}{}{rest}", &page[..at], more.unwrap_or_default());
        if bless() {
            fs::write(&path, wanted).unwrap();
        } else {
            assert!(page == wanted, "{path} is out of date: MCPP_BLESS=1 tests/run generated_docs::");
        }
    }
}

#[test]
fn every_setting_with_choices_shows_its_default() {
    let pages = reference::pages().map(|(_, text)| text).concat();
    let is_choice = |values: &str| values.split(", ").all(|value| value.starts_with('`'));
    let rows = pages.lines().filter_map(|line| {
        line.strip_prefix("| `")?.split_once("` | ")?.1.split_once(" | ").map(|row| (line, row.0))
    });
    let choices: Vec<&str> =
        rows.filter(|(_, values)| values.contains(", ") && is_choice(values)).map(|(line, _)| line).collect();
    let silent: Vec<_> =
        choices.iter().filter(|line| !line.contains("efault") && !line.contains("**Required.**")).collect();
    assert!(choices.len() > 50 && silent.is_empty(), "{silent:#?}");
}

#[test]
fn a_sink_accepts_only_the_compressions_that_its_server_reads() {
    for (sink, is_valid) in [
        ("elasticsearch: { endpoints: ['http://a']", false),
        ("loki: { url: 'http://a'", false),
        ("http: { url: 'http://a'", true),
    ] {
        let text = format!(
            "sources: {{ a: {{ stdin: {{}} }} }}\nsinks: {{ b: {{ {sink}, compression: zstd }} }} }}\n"
        );
        let checked = Plan::from_text("example.yaml", &text, &CheckOptions::default());
        let report = checked.report.to_text(Default::default());
        assert_eq!((checked.plan.is_some(), report.contains("gzip")), (is_valid, !is_valid), "{report}");
    }
}

#[test]
fn schema_matches_the_types() {
    let wanted = serde_json::to_string_pretty(&reference::json_schema()).unwrap() + "\n";
    if bless() {
        fs::write(SCHEMA, wanted).unwrap();
        return;
    }
    let found = fs::read_to_string(SCHEMA).unwrap_or_default();
    assert!(found == wanted, "{SCHEMA} is out of date: MCPP_BLESS=1 tests/run generated_docs::");
}

#[test]
fn metrics_page_matches_the_catalog() {
    let mut page = METRICS_HEAD.to_owned();
    for (title, place, metrics) in METRICS_SECTIONS {
        let head = "| metric | type | labels | unit | meaning | alert when |\n|---|---|---|---|---|---|";
        writeln!(page, "\n## {title}\n\n{place}\n\n{head}").unwrap();
        for MetricInfo { name, kind, labels, help, alert } in metrics {
            let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
            let (kind, labels, unit) = (kind.as_str(), labels.join(" "), unit_of(name));
            writeln!(page, "| `{name}` | {kind} | {labels} | {unit} | {help} | {alert} |").unwrap();
        }
    }
    if bless() {
        fs::write(METRICS, page).unwrap();
        return;
    }
    let found = fs::read_to_string(METRICS).unwrap_or_default();
    assert!(found == page, "{METRICS} is out of date: MCPP_BLESS=1 tests/run generated_docs::");
}

#[test]
fn table_of_programs_matches_the_catalog() {
    const PROGRAMS: &str = "docs/reference/tool-calls.md";
    let page = fs::read_to_string(PROGRAMS).unwrap();
    let at = page.find(MARK).expect("the page contains the marker") + MARK.len();
    let wanted = format!("{}\n{}{}", &page[..at], program_catalog::to_table(), written_end(&page));
    if bless() {
        fs::write(PROGRAMS, wanted).unwrap();
        return;
    }
    assert!(page == wanted, "{PROGRAMS} is out of date: MCPP_BLESS=1 tests/run generated_docs::");
}

#[test]
fn every_schema_reference_resolves() {
    fn check(value: &serde_json::Value, root: &serde_json::Value) {
        if let Some(target) = value.get("$ref").and_then(|t| t.as_str()) {
            assert!(root.pointer(&target[1..]).is_some(), "{target}");
        }
        match value {
            serde_json::Value::Object(members) => members.values().for_each(|v| check(v, root)),
            serde_json::Value::Array(items) => items.iter().for_each(|v| check(v, root)),
            _ => {}
        }
    }
    let schema = reference::json_schema();
    check(&schema, &schema);
}

/// The parts of the reference that are not generated.
fn written_pages() -> String {
    let read = |name| fs::read_to_string(format!("docs/reference/{name}")).unwrap();
    let written = |page: String| page.split(MARK).next().unwrap().to_owned() + written_end(&page);
    reference::pages().map(|(name, _)| written(read(name))).concat()
}

/// Examples in the manual that start with `sources:` or a comment are complete pipelines.
#[test]
fn manual_examples_are_valid() {
    let written = written_pages();
    let mut count = 0;
    for block in written.split("```yaml\n").skip(1) {
        let text = block.split("```").next().unwrap();
        if !text.contains("sources:") || !text.contains("sinks:") {
            continue;
        }
        count += 1;
        let dir = harness::test_dir();
        harness::mcpp(["check", &harness::write_file(dir.path(), "example.yaml", text)])
            .output()
            .assert_code(0);
    }
    assert!(count > 0);
}

#[test]
fn the_example_of_each_source_and_sink_is_valid() {
    const SOURCE: &str = "sources: { piped: { stdin: {} } }\n";
    const SINK: &str = "sinks: { screen: { console: {} } }\n";
    let kinds = mcpp::pipeline::plan::build::kinds();
    let sources = kinds.sources.iter().map(|kind| [reference::example("sources", kind.name), SINK]);
    let sinks = kinds.sinks.iter().map(|kind| [SOURCE, reference::example("sinks", kind.name)]);

    let dir = harness::test_dir();
    for [source, sink] in sources.chain(sinks) {
        let text = format!("{source}stages: [ {{ parse: auto }}, {{ extract: tools }} ]\n{sink}");
        harness::mcpp(["check", &harness::write_file(dir.path(), "example.yaml", &text)])
            .output()
            .assert_code(0);
    }
}

#[test]
fn manual_expressions_are_valid() {
    let page = written_pages();
    let mut count = 0;
    for block in page.split("```text\n").skip(1) {
        for line in block.split("```").next().unwrap().lines().filter(|line| line.starts_with("> ")) {
            count += 1;
            let found = mcpp::pipeline::expr::Expr::parse(&line[2..]);
            assert!(found.is_ok(), "{line}: {found:?}");
        }
    }
    assert!(count > 5);
}
