use super::*;
use crate::base::event::NO_TIME;

fn snapshot() -> MetricsSnapshot {
    let labels = |tool: &str| vec![MetricLabel::new("deployment", "demo"), MetricLabel::new("tool", tool)];
    let mut durations = Histogram::new([0.5, 1.0].into());
    durations.add_nanos(250_000_000);
    durations.add_nanos(750_000_000);
    durations.add_nanos(4_000_000_000);
    let exemplar =
        |value, time| Some(Exemplar { labels: vec![MetricLabel::new("request_id", "r\"7")], value, time });
    MetricsSnapshot {
        families: vec![
            MetricFamily {
                name: "mcp_tool_calls_total".into(),
                help: "Calls of \"tools\"\\.\nTwo lines.".into(),
                unit: "",
                kind: MetricType::Counter,
                series: vec![
                    Series { labels: labels("a\"b\\\n"), value: MetricValue::Number(157.0), exemplar: None },
                    Series {
                        labels: labels("x"),
                        value: MetricValue::Number(1.0),
                        exemplar: exemplar(1.0, NO_TIME),
                    },
                ],
            },
            MetricFamily {
                name: "mcp_nothing".into(),
                help: "No series.".into(),
                unit: "",
                kind: MetricType::Gauge,
                series: Vec::new(),
            },
            MetricFamily {
                name: "mcp_load".into(),
                help: "A number.".into(),
                unit: "",
                kind: MetricType::Gauge,
                series: vec![Series {
                    labels: Vec::new(),
                    value: MetricValue::Number(-0.25),
                    exemplar: None,
                }],
            },
            MetricFamily {
                name: "mcp_tool_duration_seconds".into(),
                help: "Time.".into(),
                unit: "seconds",
                kind: MetricType::Histogram,
                series: vec![Series {
                    labels: labels("x"),
                    value: MetricValue::Histogram(durations),
                    exemplar: exemplar(0.75, 1_769_532_450_124_550_668),
                }],
            },
        ],
    }
}

const TEXT: &str = r##"# HELP mcp_tool_calls_total Calls of "tools"\\.\nTwo lines.
# TYPE mcp_tool_calls_total counter
mcp_tool_calls_total{deployment="demo",tool="a\"b\\\n"} 157
mcp_tool_calls_total{deployment="demo",tool="x"} 1
# HELP mcp_load A number.
# TYPE mcp_load gauge
mcp_load -0.25
# HELP mcp_tool_duration_seconds Time.
# TYPE mcp_tool_duration_seconds histogram
mcp_tool_duration_seconds_bucket{deployment="demo",tool="x",le="0.5"} 1
mcp_tool_duration_seconds_bucket{deployment="demo",tool="x",le="1.0"} 2
mcp_tool_duration_seconds_bucket{deployment="demo",tool="x",le="+Inf"} 3
mcp_tool_duration_seconds_sum{deployment="demo",tool="x"} 5
mcp_tool_duration_seconds_count{deployment="demo",tool="x"} 3
"##;

const OPEN_METRICS: &str = r##"# HELP mcp_tool_calls Calls of \"tools\"\\.\nTwo lines.
# TYPE mcp_tool_calls counter
mcp_tool_calls_total{deployment="demo",tool="a\"b\\\n"} 157
mcp_tool_calls_total{deployment="demo",tool="x"} 1 # {request_id="r\"7"} 1
# HELP mcp_load A number.
# TYPE mcp_load gauge
mcp_load -0.25
# HELP mcp_tool_duration_seconds Time.
# TYPE mcp_tool_duration_seconds histogram
# UNIT mcp_tool_duration_seconds seconds
mcp_tool_duration_seconds_bucket{deployment="demo",tool="x",le="0.5"} 1
mcp_tool_duration_seconds_bucket{deployment="demo",tool="x",le="1.0"} 2 # {request_id="r\"7"} 0.75 1769532450.124
mcp_tool_duration_seconds_bucket{deployment="demo",tool="x",le="+Inf"} 3
mcp_tool_duration_seconds_sum{deployment="demo",tool="x"} 5
mcp_tool_duration_seconds_count{deployment="demo",tool="x"} 3
# EOF
"##;

#[test]
fn text_formats_match_exactly() {
    assert_eq!(String::from_utf8(ExpositionFormat::Text.encode(&snapshot())).unwrap(), TEXT);
    assert_eq!(String::from_utf8(ExpositionFormat::OpenMetrics.encode(&snapshot())).unwrap(), OPEN_METRICS);
    assert_eq!(ExpositionFormat::OpenMetrics.encode(&MetricsSnapshot::default()), b"# EOF\n");
}

#[test]
fn protobuf_matches_exactly() {
    let family = MetricFamily {
        name: "a_total".into(),
        help: "h".into(),
        unit: "",
        kind: MetricType::Counter,
        series: vec![Series {
            labels: vec![MetricLabel::new("b", "c")],
            value: MetricValue::Number(2.0),
            exemplar: None,
        }],
    };
    let wanted = [
        &[35][..],                         // length of the message
        b"\x0a\x07a_total\x12\x01h",       // 1: name, 2: help
        b"\x18\x00",                       // 3: type COUNTER
        b"\x22\x13",                       // 4: a metric of 19 bytes
        b"\x0a\x06\x0a\x01b\x12\x01c",     // 1: label b="c"
        b"\x1a\x09\x09\0\0\0\0\0\0\0\x40", // 3: counter, 1: 2.0
    ];
    assert_eq!(
        ExpositionFormat::Protobuf.encode(&MetricsSnapshot { families: vec![family] }),
        wanted.concat()
    );
}

#[test]
fn name_validation_follows_prometheus() {
    for (name, metric, label) in [
        ("mcp_tool_calls_total", true, true),
        ("a:b", true, false),
        ("_x1", true, true),
        ("__name__", true, false),
        ("1a", false, false),
        ("a-b", false, false),
        ("größe", false, false),
        ("", false, false),
    ] {
        assert_eq!((is_metric_name(name), is_label_name(name)), (metric, label), "{name}");
    }
}
