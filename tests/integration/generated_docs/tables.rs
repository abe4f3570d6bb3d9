//! Renders the pages of `docs/tables/`.

use std::fmt::Write as _;

use mcpp::base::config::pipeline_file::RunOptions;
use mcpp::base::config::{Interval, Size};
use mcpp::base::event::field::{ALIASES, KNOWN};
use mcpp::base::metrics::catalog::{CONTAINERS, HOST, INTERNAL, MetricInfo, RELAYS, TOOLS};
use mcpp::base::metrics::unit_of;
use mcpp::pipeline::expr::functions::FUNCTIONS;
use mcpp::pipeline::plan::build::kinds;
use mcpp::pipeline::plan::{CheckOptions, Plan};
use mcpp::pipeline::sinks::shared::AnySink;
use mcpp::pipeline::stages::extract::program_catalog;

use super::reference::{kind_sections, settings_table, sink_options};

const MARK: &str = "<!-- generated: MCPP_BLESS=1 tests/run generated_docs:: -->";

const SETTINGS: &str = "\
These settings belong at the top of a [pipeline file](../reference/pipeline.md), beside `sources`, `stages` and `sinks`.

```yaml
start: now
memory: 128MiB
api: { listen: 9600 }
sources: { servers: { docker: {} } }
sinks: { screen: { console: {} } }
```";

const SOURCES: &str = "\
Sources read the logs for a [pipeline](../reference/pipeline.md). [Log files](../reference/files.md),
[Containers](../reference/containers.md) and [Receiving logs](../reference/receiving.md) explain how they behave.";

const STAGES: &str = "\
Stages parse, filter and change the events of a [pipeline](../reference/pipeline.md), in the order of their list.
[Filtering, changing and routing](../reference/shaping.md) shows how to combine them. The examples read lines from standard input, and
print the resulting events as JSON.";

const SINKS: &str = "\
Sinks deliver the events of a [pipeline](../reference/pipeline.md). [Destinations](../reference/destinations.md) sets up each service,
and [Delivery](../concepts/delivery.md) covers outages.";

const FUNCTIONS_HEAD: &str = "\
Use these functions in any [expression](../reference/expressions.md). A function that cannot compute its result gives a missing value.

| function | what it does | example | result as JSON |
| --- | --- | --- | --- |";

const FIELDS: &str = "\
An event has these built-in [fields](../concepts/fields.md), plus those of its log line.

*NDJSON* is the key in exported lines; fields without one are not exported. An unknown value is an absent key, never null.
`tool.duration` is in milliseconds there, and in nanoseconds in ECS and OpenTelemetry. Times are RFC 3339 in UTC with nine digits.

| field | type | NDJSON | Elasticsearch (ECS) | OpenTelemetry | made by | meaning |
|---|---|---|---|---|---|---|";

const NAMES_IN_RECORDS: &str = "\
## Names in records

`parse` reads these members of a JSON record as built-in fields. For example, `{\"msg\":\"up\"}` has the `message` `up` in the output, and
conditions, templates and settings accept both names. If a record has two members for one field, `parse` reads one, and keeps the other under its own
name. It also keeps a value that makes no sense in the field, such as an unknown level.

| field | names in records |
|---|---|";

const METRICS: &str = "\
mcpp exposes metrics about servers, their tool calls and itself. To serve the first two to [Prometheus](../guides/5-prometheus.md):

```console
mcpp metrics --serve 127.0.0.1:9598
```

Names are the same in every Prometheus format. Empty labels and unknown values are omitted. If
[servers may share a name](../reference/health.md#servers-with-one-name), series also have the labels `namespace` and `engine`. The
[`metrics` stage](stages.md#stage-metrics) defines custom metrics.";

const PROGRAMS: &str = "\
The table says what mcpp learns about [tool calls](../reference/tool-calls.md) from each program's own log. A row without an entry under
\"With\" describes the program's default settings, and a language stands for its official SDK. \"Exceptions\" means that a failure shows only if the
tool's code raises one, and \"without names\" that the log does not name the tool. [`mcpp doctor`](../reference/doctor.md) prints how to see more.";

/// Sections of the metrics page: title, where the metrics are exposed, and their entries.
const METRICS_SECTIONS: [(&str, &str, &[MetricInfo]); 5] = [
    (
        "Containers",
        "These are exposed by `mcpp metrics`, and by `mcpp metrics --serve ADDRESS` at `/metrics`. JSON and CSV name them without `mcp_deployment_` and `_total`.",
        CONTAINERS,
    ),
    (
        "The host",
        "These are exposed with the containers' metrics in the Prometheus format, on Linux and if the engine is at a Unix socket. They describe the machine on which mcpp runs. Alert on them in Prometheus; mcpp's own rules have [`log_disk`](../reference/health.md#rules).",
        HOST,
    ),
    (
        "Tool calls",
        "These are exposed by `mcpp metrics` and by the `prometheus` sink of pipelines with a `metrics: tools` stage. The table's last two rows also cover custom metrics.",
        TOOLS,
    ),
    (
        "Clients and other requests",
        "These are exposed with the tool calls, for servers behind [a relay](../reference/wrap.md). Clients beyond a server's first 64, and methods that MCP does not define, count as `__other__`.",
        RELAYS,
    ),
    (
        "mcpp itself",
        "These are exposed by `mcpp run` at `/metrics` on the `api:` address, in this order.",
        INTERNAL,
    ),
];

/// The file name and the text of each page.
pub fn pages() -> [(&'static str, String); 8] {
    let kinds = kinds();
    let settings = settings_table(&schemars::schema_for!(RunOptions).to_value());
    let sinks =
        kind_sections("Sink", &kinds.sinks) + &sink_options(&kinds.sink_options) + &delivery_defaults();

    let pages = [
        ("settings.md", "Settings of a pipeline", format!("{SETTINGS}\n\n{settings}")),
        ("sources.md", "Sources", format!("{SOURCES}\n\n{}", kind_sections("Source", &kinds.sources))),
        ("stages.md", "Stages", format!("{STAGES}\n\n{}", kind_sections("Stage", &kinds.stages))),
        ("sinks.md", "Sinks", format!("{SINKS}\n\n{sinks}")),
        ("functions.md", "Functions", functions()),
        ("fields.md", "Built-in fields", fields()),
        ("metrics.md", "Metrics", metrics()),
        ("programs.md", "Known programs", format!("{PROGRAMS}\n\n{}", program_catalog::to_table())),
    ];
    pages.map(|(name, title, body)| (name, format!("# {title}\n\n{MARK}\n\n{}\n", body.trim_end())))
}

/// The defaults of `delivery`, as each kind of network sink reports them.
fn delivery_defaults() -> String {
    let mut table = String::from(
        "## Delivery defaults\n\n| sink | `events` | `bytes` | `linger` | `in_flight` | `timeout` | `retry_most` |\n\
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

fn functions() -> String {
    let mut page = format!("{FUNCTIONS_HEAD}\n");
    for function in FUNCTIONS {
        let (example, result) = function.example;
        writeln!(page, "| `{}` | {} | `{example}` | `{result}` |", function.signature(), function.summary)
            .unwrap();
    }
    page
}

fn fields() -> String {
    let mut page = format!("{FIELDS}\n");
    for field in KNOWN {
        let [json, ecs, otlp] = [field.json, field.ecs, field.otlp].map(code_or_dash);
        let (name, ty, from, doc) = (field.name, field.ty, field.from, field.doc);
        writeln!(page, "| `{name}` | {ty} | {json} | {ecs} | {otlp} | {from} | {doc} |").unwrap();
    }

    writeln!(page, "\n{NAMES_IN_RECORDS}").unwrap();
    for (field, names) in ALIASES {
        let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
        writeln!(page, "| `{}` | {} |", field.name(), names.join(" ")).unwrap();
    }
    page
}

fn code_or_dash(text: &str) -> String {
    if text.is_empty() { "–".to_owned() } else { format!("`{text}`") }
}

fn metrics() -> String {
    let mut page = format!("{METRICS}\n");
    for (title, place, metrics) in METRICS_SECTIONS {
        let head = "| metric | type | labels | unit | meaning | alert when |\n|---|---|---|---|---|---|";
        writeln!(page, "\n## {title}\n\n{place}\n\n{head}").unwrap();
        for MetricInfo { name, kind, labels, help, alert } in metrics {
            let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
            let (kind, labels, unit) = (kind.as_str(), labels.join(" "), unit_of(name));
            writeln!(page, "| `{name}` | {kind} | {labels} | {unit} | {help} | {alert} |").unwrap();
        }
    }
    page
}
