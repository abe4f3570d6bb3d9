//! Compares alert conditions and annotation templates with a real Prometheus.
//!
//! The cases avoid the differences between Prometheus 2 and 3: no sample is on the start of a range, and a counter is
//! either zero or far from zero after a gap. OpenMetrics cannot mark a series stale, so none ends. Unit tests cover
//! these three.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::watch::alerts::alert::Labels;
use crate::watch::alerts::promql::{MetricInfo, Query};
use crate::watch::alerts::series_store::SeriesStore;
use crate::watch::alerts::template::AnnotationTemplate;
use mcpp::base::metrics::{
    Histogram, MetricFamily, MetricLabel, MetricType, MetricValue, MetricsSnapshot, Series, text_format,
};
use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::prometheus::Prometheus;
use crate::harness::{test_dir, write_file};

const START: i64 = 1_700_006_400;
const STEP: i64 = 15;
const SCRAPES: i64 = 160;
const SECOND: i64 = 1_000_000_000;
const CASES: usize = 3000;

/// `<name>` expands to one of the rule's alternatives, which `;` separates.
///
/// The values of `exact` do not depend on the order of additions. Only they reach operations that would amplify a
/// rounding error, such as `==` and `floor`.
const GRAMMAR: &[(&str, &str)] = &[
    (
        "query",
        "<exact>;<exact>;<exact>;<inexact>;<inexact>;<inexact>;<rate> <compare> 0.1234;<positive> <set> <on> <exact>",
    ),
    (
        "exact",
        "<leaf>;<leaf>;<leaf>;<leaf>;<leaf>;-(<exact>);(<exact>) <operator> <scalar>;<scalar> <operator> (<exact>);\
         (<exact>) <operator> <on> (<exact>);<leaf> <operator> <leaf> <operator> <leaf>;<exact> <set> <on> <exact>;\
         (<exact>) <operator> on (app) group_left <copied> up;up <operator> ignoring (tool, team) group_right <copied> (<exact>);\
         <aggregation> <by> (<exact>);<aggregation>(<exact>) <by>;<function>(<exact>);round(<exact>, 4);\
         clamp(<exact>, <number>, <number>);clamp_min(<exact>, <scalar>);clamp_max(<exact>, <scalar>);\
         label_replace(<exact>, '<label>', '<replacement>', '<label>', '<pattern>');label_join(<exact>, '<label>', '-', 'app', '<label>')",
    ),
    (
        "leaf",
        "<instant>;<instant>;<instant>;<instant>;<over_time>(<range>);<over_time>(<range>);<over_time>(<range>);\
         <top> <by> (<k>, memory);<constant>",
    ),
    (
        "constant",
        "vector(<scalar>);<calendar>();<calendar>(calls_total * 9999);absent(<instant>);absent_over_time(<range>)",
    ),
    (
        "inexact",
        "<positive>;<rate>;<trend>(<range>);<trend>(<range>);predict_linear(<range>, 600);quantile_over_time(<q>, <range>);\
         quantile <by> (<q>, <leaf>);<moment> <by> (<instant>);<math>(<instant>);<leaf> <division> <leaf>;-<instant> ^ 2 ^ -1;\
         histogram_quantile(<q>, <buckets>);histogram_quantile(<q>, sum by (le, <label>) (<buckets>))",
    ),
    (
        "positive",
        "<rate>;<aggregation> <by> (<rate>);<rate> / <rate>;sum by (app) (<rate>) / sum by (app) (<rate>) * 100",
    ),
    ("rate", "<counter_function>(<counter><matchers>[<duration>] <offset>)"),
    (
        "buckets",
        "took_bucket<matchers>;increase(took_bucket[<duration>]);rate(took_bucket[5m]);took_bucket{le!='1.0'};took_bucket{le!='+Inf'}",
    ),
    ("instant", "<metric><matchers> <offset>"),
    ("range", "<metric><matchers>[<duration>] <offset>"),
    ("metric", "<counter>;<counter>;memory;memory;up"),
    ("counter", "calls_total;calls_total;took_count;took_sum"),
    ("matchers", ";;;;;{<matcher>};{<matcher>};{<matcher>, <matcher>}"),
    ("matcher", "app='a';app!='b';tool='';tool='get';<label>=~'<pattern>';<label>!~'<pattern>'"),
    ("pattern", "a|b;(.*);(.+);(g)e.;e;"),
    ("replacement", "$1;x${1}y;z;"),
    ("label", "app;tool;team"),
    ("duration", "20s;50s;1m5s;5m;15m;1h"),
    ("offset", ";;;offset 35s;offset 5m"),
    ("scalar", "<number>;<number>;<number>;(time() % 64);scalar(<leaf>);(<number> <compare> bool <number>)"),
    ("number", "0;1;2;-3;0.5;40;1e3"),
    ("q", "0;0.37;0.5001;0.9501;0.9901;-1;2"),
    ("k", "0;1;2;2.9;9"),
    ("operator", "+;-;*;%;<compare>;<compare>;<compare> bool"),
    ("division", "/;atan2"),
    ("compare", "==;!=;<;<=;>;>="),
    ("set", "and;or;unless"),
    ("on", ";;;on (app);on (app, tool);on ();ignoring (<label>)"),
    ("copied", "();(team);(tool)"),
    ("by", ";by (<label>);by (app, tool);without (<label>);without ()"),
    ("aggregation", "sum;min;max;count;group"),
    ("moment", "avg;stddev;stdvar"),
    ("top", "topk;bottomk"),
    ("function", "abs;ceil;floor;round;sgn;sort;sort_desc"),
    ("math", "sqrt;exp;ln;log2;log10"),
    ("calendar", "minute;hour;day_of_week;day_of_month;month;year"),
    ("counter_function", "rate;increase;irate"),
    ("trend", "delta;deriv;<moment>_over_time"),
    (
        "over_time",
        "changes;resets;idelta;sum_over_time;min_over_time;max_over_time;count_over_time;last_over_time;present_over_time",
    ),
];

impl Choices {
    /// Expands a rule of the grammar.
    fn expand(&mut self, rule: &str, depth: usize) -> String {
        let rule = if rule == "exact" && depth > 3 { "leaf" } else { rule };
        let alternatives: Vec<_> =
            GRAMMAR.iter().find(|entry| entry.0 == rule).unwrap().1.split(';').collect();
        let mut rest = alternatives[self.below(alternatives.len())];
        let mut text = String::new();
        while let Some((before, tail)) = rest.split_once('<')
            && let Some((name, after)) = tail.split_once('>')
        {
            text = text + before + &self.expand(name, depth + 1);
            rest = after;
        }
        text + rest
    }
}

/// Five tools at one scrape. One appears late, one is idle, and one has a counter reset.
fn snapshot(scrape: usize) -> MetricsSnapshot {
    let mut families = [
        ("calls_total", MetricType::Counter),
        ("took", MetricType::Histogram),
        ("memory", MetricType::Gauge),
        ("up", MetricType::Gauge),
    ]
    .map(|(name, kind)| MetricFamily {
        name: name.into(),
        help: "".into(),
        unit: "",
        kind,
        series: Vec::new(),
    });
    let mut add = |family: usize, labels: [(&str, &str); 2], value| {
        let labels = labels.iter().filter(|label| !label.1.is_empty());
        let labels = labels.map(|(name, value)| MetricLabel::new(name, value)).collect();
        families[family].series.push(Series { labels, value, exemplar: None });
    };
    let reset = if scrape < 60 { 0 } else { 60 };
    let tools = [
        ("a", "get", 0, 9),
        ("a", "put", 30, 4),
        ("b", "get", reset, 5),
        ("b", "é\"", 0, 1),
        ("c", "", 0, 2),
    ];
    for (id, (app, tool, since, limit)) in tools.into_iter().enumerate().filter(|(_, tool)| tool.2 <= scrape)
    {
        let mut choices = Choices((id as u64) << 32);
        let mut histogram = Histogram::new([0.25, 1.0, 2.5].into());
        for _ in since..scrape {
            (0..choices.below(limit)).for_each(|_| histogram.add_number(choices.below(24) as f64 / 8.0));
        }
        let labels = [("tool", tool), ("app", app)];
        add(0, labels, MetricValue::Number(histogram.count() as f64 * 2.0));
        add(1, labels, MetricValue::Histogram(histogram));
        // The fraction prevents ties in `topk`.
        add(2, labels, MetricValue::Number(choices.below(limit) as f64 * 9.0 - 10.0 + id as f64 / 8.0));
    }
    for (app, team, period) in [("a", "red", 7), ("b", "red", 20), ("c", "", 999)] {
        add(3, [("app", app), ("team", team)], MetricValue::Number((scrape / period % 2) as f64));
    }
    MetricsSnapshot { families: families.into() }
}

fn describe(name: &str) -> Option<MetricInfo> {
    let (labels, min, max) = match name {
        "up" => ("app team", 0.0, 1.0),
        "memory" => ("app tool", -10.0, 63.0),
        "took_bucket" => ("app tool le", 0.0, f64::INFINITY),
        _ => ("app tool", 0.0, f64::INFINITY),
    };
    Some(MetricInfo { labels: labels.split(' ').map(str::to_owned).collect(), min, max })
}

fn run(dir: &Path, line: &str) -> Vec<u8> {
    let words: Vec<_> = line.split(' ').collect();
    let output = Command::new(words[0]).args(&words[1..]).current_dir(dir).output().unwrap();
    assert!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
    output.stdout
}

/// Loads the same scrapes, with an outage of six minutes, into a store and into a Prometheus.
fn load(dir: &Path) -> (SeriesStore, Prometheus) {
    let mut store = SeriesStore::default();
    let names = ["calls_total", "took_bucket", "took_sum", "took_count", "memory", "up"];
    store.set_retention(names.map(|name| (name.to_owned(), Duration::MAX)).into());
    let mut samples = String::new();
    for scrape in (0..100).chain(124..SCRAPES) {
        let (time, snapshot) = (START + scrape * STEP, snapshot(scrape as usize));
        store.append(time * SECOND, &snapshot);
        let text = String::from_utf8(text_format::open_metrics(&snapshot)).unwrap();
        samples.extend(
            text.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line} {time}\n")),
        );
    }
    write_file(dir, "samples", samples + "# EOF\n");
    run(dir, "promtool tsdb create-blocks-from openmetrics samples tsdb");
    (store, Prometheus::start(dir, &[]))
}

/// Values by labels; `None` if the evaluation fails.
type Answer = Option<BTreeMap<Labels, f64>>;

fn ask(prometheus: &Prometheus, dir: &Path, cases: &[(String, i64)]) -> Vec<Answer> {
    let request = |(text, time): &(String, i64)| {
        let query: String = url::form_urlencoded::byte_serialize(text.as_bytes()).collect();
        format!("url = \"http://127.0.0.1:{}/api/v1/query?time={time}&query={query}\"\n", prometheus.port)
    };
    write_file(dir, "requests", cases.iter().map(request).collect::<String>());
    let replies = run(dir, "curl -sS --config requests");
    serde_json::Deserializer::from_slice(&replies).into_iter().map(|reply| decode(&reply.unwrap())).collect()
}

fn decode(reply: &Value) -> Answer {
    assert!(reply["status"] == "success" || reply["errorType"] == "execution", "{reply}");
    let mut values = BTreeMap::new();
    for sample in reply["data"]["result"].as_array()? {
        let mut labels: Labels = serde_json::from_value(sample["metric"].clone()).unwrap();
        labels.remove("__name__");
        // Samples that differ only in their name fail an alerting rule.
        if values.insert(labels, sample["value"][1].as_str().unwrap().parse().unwrap()).is_some() {
            return None;
        }
    }
    Some(values)
}

fn agree(ours: &Answer, theirs: &Answer) -> bool {
    let (Some(ours), Some(theirs)) = (ours, theirs) else { return ours == theirs };
    let is_close = |(a, b): (&f64, &f64)| {
        a == b || (a.is_nan() && b.is_nan()) || (a - b).abs() / b.abs().max(1.0) < 1e-9
    };
    ours.keys().eq(theirs.keys()) && ours.values().zip(theirs.values()).all(is_close)
}

#[test]
#[ignore = "needs prometheus"]
fn generated_conditions_agree_with_prometheus() {
    let dir = test_dir();
    let (store, prometheus) = load(dir.path());
    let mut choices = Choices(0);
    // All durations are multiples of 5 s, and no instant is.
    let case =
        |_| (choices.expand("query", 0), START + choices.below((SCRAPES * STEP / 5) as usize) as i64 * 5 + 1);
    let cases: Vec<_> = (0..CASES).map(case).collect();
    let answers = ask(&prometheus, dir.path(), &cases);
    assert_eq!(answers.len(), CASES);
    assert!(answers.iter().flatten().filter(|values| !values.is_empty()).count() > CASES / 2);
    assert!(answers.contains(&None));

    let mut differences = Vec::new();
    for ((text, time), theirs) in cases.iter().zip(answers) {
        let query = Query::parse(text).expect(text);
        let samples = query.eval(&store, time * SECOND).ok();
        let ours =
            samples.map(|samples| samples.into_iter().map(|sample| (sample.labels, sample.value)).collect());
        // Prometheus 3.16 refuses an ambiguous match even if its comparison leaves one pair.
        let is_refused_match = theirs.is_none()
            && ["< ", "> ", "= "].iter().any(|sign| {
                ["on (", "ignoring ("].iter().any(|word| text.contains(&format!("{sign}{word}")))
            })
            && std::env::var_os("MCPP_TEST_PROMETHEUS_VERSION").is_some();
        if !agree(&ours, &theirs) && !is_refused_match {
            differences.push(format!("{text} at {time}\n  mcpp:       {ours:?}\n  Prometheus: {theirs:?}"));
        }
        // A result refutes any claim of the analysis that excludes it.
        let possible = query.result_labels(&describe).unwrap();
        let never_fires = query.never_fires(&describe, Duration::from_secs(STEP as u64));
        for labels in theirs.unwrap_or_default().keys() {
            assert!(never_fires.is_none(), "{text}: {never_fires:?}");
            assert!(labels.keys().all(|name| possible.contains(name)), "{text}: {labels:?}");
        }
    }
    differences.sort_by_key(String::len);
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences[..differences.len().min(10)].join("\n")
    );
}

#[test]
#[ignore = "needs prometheus"]
fn templates_agree_with_prometheus() {
    let text = r#"{{ humanize $value }} {{ $value | humanize1024 }} {{ humanizeDuration .Value }} {{ humanize "1500" }}
        {{ humanizePercentage $value }} {{ humanizeTimestamp $value }} {{ printf "%.2f %8.3g %q" 2.345 12345.6 $labels.none }}
        {{- $labels.tool | title }} {{ toUpper .Labels.tool }} {{ index $labels "tool" | toLower | urlquery }}
        [{{ $labels.none }}{{ index $labels "none" }}] {{ or $labels.none "default" }} {{ len $labels.none }}
        {{ if eq $labels.none "" }}empty{{ end }} {{ with $labels.tool }}{{ slice . 0 3 }}{{ else }}none{{ end }}
        {{ range $name, $text := $labels }}{{ $name }}={{ $text }};{{ end }} {{ $labels }} {{/* comment */}}
        {{ if match "^get" $labels.tool }}{{ reReplaceAll "(.)_" "<$1>" $labels.tool }}{{ end }}"#;
    let template = AnnotationTemplate::parse(text).unwrap();
    let labels = Labels::from([("tool".into(), "get_User by-id é".into())]);
    let values = [
        0.0,
        1.0,
        -1.5,
        0.012_345_6,
        1e-30,
        59.999_9,
        125.0,
        999.99,
        1024.0,
        -3725.0,
        1_234_567.0,
        1_700_000_000.5,
        f64::INFINITY,
        f64::NEG_INFINITY,
        f64::NAN,
    ];
    let (mut rules, mut tests) = (Vec::new(), Vec::new());
    for (index, value) in values.into_iter().enumerate() {
        let name = format!("rule{index}");
        let expr = format!("label_replace(vector({value}), 'tool', '{}', '', '')", labels["tool"]);
        rules.push(json!({ "alert": name, "expr": expr, "annotations": { "text": text } }));
        let alert =
            json!({ "exp_labels": labels, "exp_annotations": { "text": template.render(&labels, value) } });
        tests.push(json!({ "alertname": name, "eval_time": "0s", "exp_alerts": [alert] }));
    }
    let dir = test_dir();
    write_file(
        dir.path(),
        "rules.json",
        json!({ "groups": [{ "name": "all", "rules": rules }] }).to_string(),
    );
    let tests =
        json!({ "rule_files": ["rules.json"], "tests": [{ "interval": "1m", "alert_rule_test": tests }] });
    write_file(dir.path(), "tests.json", tests.to_string());
    run(dir.path(), "promtool test rules tests.json");
}
