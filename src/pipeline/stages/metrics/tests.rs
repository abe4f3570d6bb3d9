use serde_json::json;

use super::definition::{MetricDefinition, MetricSource};
use super::*;
use crate::base::event::reducer::AnyAggregate;
use crate::base::event::{Cell as Value, HOUR, Origin, Row, SharedOrigin};
use crate::base::metrics::{ExpositionFormat, MetricType};
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::aggregator::DynAggregator;
use crate::pipeline::stages::testing::{apply, batch, json_batch, open_schema, stage_in};

fn aggregator(settings: Json) -> Box<dyn DynAggregator> {
    let Stage::Aggregator(fold) = built(settings).unwrap() else { panic!("no fold") };
    fold
}

/// Builds the stage as if after `parse: auto` and `extract: tools`.
fn built(settings: Json) -> Result<Stage, Vec<String>> {
    let dir = std::path::Path::new(".");
    let (_, schema) = stage_in("extract", json!("tools"), dir, &open_schema()).unwrap();
    stage_in("metrics", settings, dir, &schema).map(|(stage, _)| stage)
}

/// Builds a batch and runs `extract` on it.
fn extracted(lines: &[&str]) -> Batch {
    let mut batch = batch(lines);
    apply(&crate::pipeline::stages::testing::stage("extract", json!("tools")).unwrap(), &mut batch);
    batch.read_at = 1_000;
    batch
}

fn add(aggregator: &dyn DynAggregator, total: &mut AnyAggregate, batches: &[Batch]) {
    let (mut part, mut scratch) = (aggregator.new_delta(), aggregator.new_delta());
    for batch in batches {
        aggregator.absorb(&mut scratch, batch);
        aggregator.merge(&mut part, &mut scratch);
    }
    aggregator.add(total, part);
}

/// The exposed samples, without HELP and TYPE lines.
fn exposition(aggregator: &dyn DynAggregator, total: &AnyAggregate) -> Vec<String> {
    let text = String::from_utf8(ExpositionFormat::Text.encode(&aggregator.snapshot(total))).unwrap();
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

fn count(aggregator: &dyn DynAggregator, batches: &[Batch]) -> Vec<String> {
    let mut total = aggregator.restore(None);
    add(aggregator, &mut total, batches);
    exposition(aggregator, &total)
}

/// A metric's samples, without buckets and without the deployment's labels.
fn samples_of(shown: &[String], name: &str) -> Vec<String> {
    let lines = shown.iter().filter(|line| line.starts_with(name) && !line.contains("_bucket"));
    lines
        .map(|line| {
            line.replace("deployment=\"mcp-demo-0127-164730-abcdef12\",", "")
                .replace("template=\"demo\",", "")
        })
        .collect()
}

const LINES: &[&str] = &[
    "tool_call: read_file path=/tmp/a",
    "tool_duration: read_file 0.25s",
    "tool_call: read_file path=/tmp/b",
    "tool_error: read_file no such file",
    "tool_call: a\"b",
    "nothing",
];

#[test]
fn call_count_is_unknown_for_a_tool_with_only_errors() {
    let found =
        count(&*aggregator(json!("tools")), &[extracted(&["tool_call: a", "tool_error: b it broke"])]);
    assert_eq!(samples_of(&found, "mcp_tool_calls_total"), ["mcp_tool_calls_total{tool=\"a\"} 1"]);
    assert_eq!(
        samples_of(&found, "mcp_tool_errors_total"),
        ["mcp_tool_errors_total{tool=\"a\"} 0", "mcp_tool_errors_total{tool=\"b\"} 1"]
    );
}

#[test]
fn tool_metrics_have_the_documented_names() {
    let found = count(&*aggregator(json!("tools")), &[extracted(LINES)]);
    assert_eq!(
        samples_of(&found, "mcp_tool"),
        [
            "mcp_tool_calls_total{tool=\"a\"} 1",
            "mcp_tool_calls_total{tool=\"read_file\"} 2",
            "mcp_tool_errors_total{tool=\"a\"} 0",
            "mcp_tool_errors_total{tool=\"read_file\"} 1",
            "mcp_tool_duration_seconds_sum{tool=\"a\"} 0",
            "mcp_tool_duration_seconds_count{tool=\"a\"} 0",
            "mcp_tool_duration_seconds_sum{tool=\"read_file\"} 0.25",
            "mcp_tool_duration_seconds_count{tool=\"read_file\"} 1",
            "mcp_tool_caller_errors_total{tool=\"a\"} 0",
            "mcp_tool_caller_errors_total{tool=\"read_file\"} 1",
        ]
    );
    assert!(found.iter().any(|line| line.contains("tool=\"read_file\",le=\"0.25\"} 1")), "{found:#?}");
    assert_eq!(
        samples_of(&found, "mcpp_extract_coverage"),
        ["calls", "errors", "duration"]
            .map(|signal| format!("mcpp_extract_coverage{{signal=\"{signal}\"}} 1"))
    );
}

#[test]
fn uncovered_signals_are_absent_instead_of_zero() {
    for (lines, covered, series) in [
        (&["hello"][..], [0, 0, 0], &[][..]),
        (&["tool_call: x"], [1, 0, 0], &["mcp_tool_calls_total{tool=\"x\"} 1"]),
        // Other calls may have failed without being logged.
        (&["Error calling tool 'x'"], [0, 0, 0], &["mcp_tool_errors_total{tool=\"x\"} 1"]),
        (
            &["Tool 'x' completed in 2ms"],
            [1, 1, 1],
            &[
                "mcp_tool_calls_total{tool=\"x\"} 1",
                "mcp_tool_errors_total{tool=\"x\"} 0",
                "mcp_tool_duration_seconds_sum{tool=\"x\"} 0.002",
                "mcp_tool_duration_seconds_count{tool=\"x\"} 1",
                "mcp_tool_caller_errors_total{tool=\"x\"} 0",
            ],
        ),
    ] {
        let found = count(&*aggregator(json!("tools")), &[extracted(lines)]);
        let coverage: Vec<String> = samples_of(&found, "mcpp_extract_coverage");
        let wanted = ["calls", "errors", "duration"].iter().zip(covered);
        let wanted =
            wanted.map(|(signal, yes)| format!("mcpp_extract_coverage{{signal=\"{signal}\"}} {yes}"));
        assert_eq!(coverage, wanted.collect::<Vec<_>>(), "{lines:?}");
        assert_eq!(samples_of(&found, "mcp_tool"), series, "{lines:?}");
    }
}

#[test]
fn calls_in_flight_are_exposed_if_starts_and_ends_are_logged() {
    let stage = crate::pipeline::stages::testing::stage("extract", json!("tools")).unwrap();
    let mut state = crate::pipeline::stages::testing::start(&stage);
    let aggregator = aggregator(json!("tools"));
    let mut total = aggregator.restore(None);
    let start = |name: &str| {
        format!(
            r#"{{"event": "request_start", "method": "tools/call", "payload": "{{\"name\":\"{name}\"}}"}}"#
        )
    };
    let end = r#"{"event": "request_success", "method": "tools/call", "duration_ms": 2}"#.to_owned();
    for (lines, flight) in [
        // This format logs an end for every start.
        (vec![start("a")], vec![("a", 1)]),
        (vec![end.clone()], vec![("a", 0)]),
        (vec![start("b"), start("b")], vec![("a", 0), ("b", 2)]),
        (vec!["nothing".to_owned()], vec![("a", 0), ("b", 2)]),
        (vec![end], vec![("a", 0), ("b", 1)]),
    ] {
        let mut batch = batch(&lines);
        batch.rows.iter_mut().for_each(|row| row.engine_time = 7_000_000_000);
        crate::pipeline::stages::testing::apply_with(&stage, &mut state, &mut batch);
        add(&*aggregator, &mut total, &[batch]);
        // The values survive a save and restore.
        total = aggregator.restore(Some(&aggregator.save(&total)));
        let found = samples_of(&exposition(&*aggregator, &total), "mcp_tool_calls_in_flight");
        let wanted =
            flight.iter().map(|(tool, count)| format!("mcp_tool_calls_in_flight{{tool=\"{tool}\"}} {count}"));
        assert_eq!(found, wanted.collect::<Vec<_>>(), "{lines:?}");
    }
    let since = samples_of(&exposition(&*aggregator, &total), "mcp_tool_oldest_call");
    assert_eq!(since, ["mcp_tool_oldest_call_start_time_seconds{tool=\"b\"} 7"]);
}

#[test]
fn a_histogram_of_sizes_has_buckets_for_sizes() {
    let aggregator = aggregator(json!({ "tools": false, "own": [
        { "histogram": "reply_bytes", "field": "sent" },
        { "histogram": "reply", "field": "sent", "buckets": [100, "1KiB", "1.5MB"] },
        { "histogram": "wait", "field": "wait", "buckets": ["250ms", 1] },
    ] }));
    let shown = count(&*aggregator, &[json_batch(&[r#"{"sent":2000,"wait":"100ms"}"#])]);
    for (name, bound, count) in [
        ("reply_bytes", "1024.0", 0),
        ("reply_bytes", "4096.0", 1),
        ("reply", "1024.0", 0),
        ("reply", "1500000.0", 1),
        ("wait", "0.25", 1),
    ] {
        let line = format!("{name}_bucket{{le=\"{bound}\"}} {count}");
        assert!(shown.contains(&line), "{line}: {shown:?}");
    }
}

#[test]
fn custom_metrics_count_events_and_fields() {
    let aggregator = aggregator(json!({ "tools": false, "own": [
        { "counter": "events_total", "labels": ["level", "user.id"] },
        { "counter": "sent_bytes_total", "field": "bytes" },
        { "gauge": "load", "field": "load" },
        { "histogram": "wait", "field": "wait", "buckets": [1, 10], "labels": "level" },
    ] }));
    let batches = [
        json_batch(&[
            r#"{"level":"info","user":{"id":7},"bytes":100,"load":0.5,"wait":"3"}"#,
            r#"{"level":"info","user":{"id":7},"bytes":-1,"load":-2.5,"wait":30}"#,
        ]),
        json_batch(&[r#"{"level":"warn","bytes":"x","wait":1e999}"#, r#"{"bytes":11.5,"wait":-0.1}"#]),
    ];
    assert_eq!(
        count(&*aggregator, &batches),
        [
            "events_total{level=\"INFO\",user_id=\"7\"} 2",
            "events_total{level=\"WARN\"} 1",
            "events_total 1",
            "sent_bytes_total 111.5",
            "load 0.5",
            "wait_bucket{level=\"INFO\",le=\"1.0\"} 0",
            "wait_bucket{level=\"INFO\",le=\"10.0\"} 1",
            "wait_bucket{level=\"INFO\",le=\"+Inf\"} 2",
            "wait_sum{level=\"INFO\"} 33",
            "wait_count{level=\"INFO\"} 2",
            "mcpp_metrics_overflow_total{metric=\"events_total\"} 0",
            "mcpp_metrics_overflow_total{metric=\"sent_bytes_total\"} 0",
            "mcpp_metrics_overflow_total{metric=\"load\"} 0",
            "mcpp_metrics_overflow_total{metric=\"wait\"} 0",
            "mcpp_metrics_refused_total{metric=\"events_total\"} 0",
            "mcpp_metrics_refused_total{metric=\"sent_bytes_total\"} 2",
            "mcpp_metrics_refused_total{metric=\"load\"} 0",
            "mcpp_metrics_refused_total{metric=\"wait\"} 2",
        ]
    );
}

#[test]
fn negative_durations_are_rejected_and_counted() {
    let mut batch = extracted(&["Tool 'x' completed in 2ms", "Tool 'x' completed in 3ms"]);
    batch.set(1, Field::TOOL_DURATION, Value::Duration(-5));
    let found = count(&*aggregator(json!("tools")), &[batch]);
    assert!(found.contains(&"mcpp_metrics_refused_total{metric=\"mcp_tool_calls_total\"} 1".to_owned()));
    assert!(
        samples_of(&found, "mcp_tool").contains(&"mcp_tool_duration_seconds_count{tool=\"x\"} 1".to_owned())
    );
}

#[test]
fn series_beyond_the_limit_share_the_overflow_series() {
    let aggregator = aggregator(json!({ "max_series": 3, "own": [] }));
    let lines: Vec<String> = (0..10).map(|n| format!("tool_call: t{n}")).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let mut total = aggregator.restore(None);
    for _ in 0..2 {
        add(&*aggregator, &mut total, &[extracted(&lines[..5]), extracted(&lines[5..])]);
    }
    let found = exposition(&*aggregator, &total);
    assert_eq!(
        samples_of(&found, "mcp_tool_calls_total"),
        [
            "mcp_tool_calls_total{deployment=\"__other__\",tool=\"__other__\"} 14",
            "mcp_tool_calls_total{tool=\"t0\"} 2",
            "mcp_tool_calls_total{tool=\"t1\"} 2",
            "mcp_tool_calls_total{tool=\"t2\"} 2",
        ]
    );
    assert!(found.contains(&"mcpp_metrics_overflow_total{metric=\"mcp_tool_calls_total\"} 14".to_owned()));
}

#[test]
fn labels_are_truncated_to_valid_utf_8() {
    let aggregator =
        aggregator(json!({ "tools": false, "own": [{ "counter": "a_total", "labels": ["message"] }] }));
    let mut lines = batch(&[b"x\xff\xfe\"\n".as_slice(), "ä".repeat(200).as_bytes(), &[b'y'; 2_000_000]]);
    lines.read_at = 1;
    let found = count(&*aggregator, &[lines]);
    assert_eq!(found[0], "a_total{message=\"x\u{fffd}\u{fffd}\\\"\\n\"} 1");
    assert_eq!(found[1], format!("a_total{{message=\"{}\"}} 1", "y".repeat(256)));
    assert_eq!(found[2], format!("a_total{{message=\"{}\"}} 1", "ä".repeat(128)));
}

#[test]
fn saved_values_are_restored_unless_the_definition_changed() {
    let settings = |buckets: Json| {
        json!({ "own": [
            { "counter": "events_total" },
            { "gauge": "load", "field": "load" },
            { "histogram": "wait", "field": "load", "buckets": buckets },
        ] })
    };
    let before = aggregator(settings(json!([1, 2])));
    let batches = || [extracted(LINES), json_batch(&[r#"{"load":1.5}"#])];
    let mut total = before.restore(None);
    add(&*before, &mut total, &batches());
    let saved = before.save(&total);
    let again = before.restore(Some(&saved));
    assert_eq!(before.save(&again).get(), saved.get());
    assert_eq!(exposition(&*before, &again), exposition(&*before, &total));
    let after = aggregator(settings(json!([1, 3])));
    let found = exposition(&*after, &after.restore(Some(&saved)));
    assert!(found.contains(&"events_total 7".to_owned()) && found.contains(&"load 1.5".to_owned()));
    assert!(!found.iter().any(|line| line.starts_with("wait")), "{found:#?}");
    assert_eq!(samples_of(&found, "mcp_tool_calls_total").len(), 2);
}

#[test]
fn future_timestamp_does_not_freeze_a_gauge() {
    let aggregator = aggregator(json!({ "tools": false, "own": [{ "gauge": "load", "field": "load" }] }));
    let mut total = aggregator.restore(None);
    let at = |time: i64, load: i64| {
        let mut batch = json_batch(&[&format!(r#"{{"load":{load}}}"#)]);
        batch.rows[0].timestamp = time;
        batch
    };
    add(&*aggregator, &mut total, &[at(1 << 61, 7)]);
    aggregator.expire(&mut total, 1_000, &[].into());
    add(&*aggregator, &mut total, &[at(1_001, 109)]);
    assert!(exposition(&*aggregator, &total).contains(&"load 109".to_owned()));
}

#[test]
fn a_deployment_is_in_use_while_its_old_log_is_read() {
    let aggregator = aggregator(json!({ "idle": "1m" }));
    let mut total = aggregator.restore(None);
    let minute = 60 * crate::base::event::SECOND;
    for now in 10..15 {
        let mut batch = extracted(LINES);
        batch.read_at = 1;
        add(&*aggregator, &mut total, &[batch]);
        assert!(!aggregator.expire(&mut total, now * minute, &[].into()));
    }
    assert!(aggregator.expire(&mut total, 15 * minute, &[].into()));
}

#[test]
fn series_of_an_idle_deployment_expire() {
    let aggregator = aggregator(json!({ "idle": "1m", "own": [{ "counter": "all_total" }] }));
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[extracted(LINES)]);
    // A restored deployment gets a new idle timer, because its backlog may still be read.
    let mut total = aggregator.restore(Some(&aggregator.save(&total)));
    let minute = 60 * crate::base::event::SECOND;
    assert!(!aggregator.expire(&mut total, 10 * minute, &[].into()));
    assert!(!aggregator.expire(&mut total, 11 * minute - 1, &[].into()));
    assert_eq!(samples_of(&exposition(&*aggregator, &total), "mcp_tool_calls_total").len(), 2);
    assert!(aggregator.expire(&mut total, 11 * minute, &[].into()));
    let found = exposition(&*aggregator, &total);
    assert_eq!(samples_of(&found, "mcp"), found[1..], "{found:#?}");
    assert!(
        found.contains(&"all_total 6".to_owned())
            && !found.iter().any(|line| line.contains("mcp_tool_calls_total{"))
    );
    add(&*aggregator, &mut total, &[extracted(LINES)]);
    assert_eq!(samples_of(&exposition(&*aggregator, &total), "mcp_tool_calls_total").len(), 2);
}

#[test]
fn event_with_a_request_id_becomes_an_exemplar() {
    let aggregator = aggregator(json!({ "tools": false, "own": [{ "histogram": "wait", "field": "wait" }] }));
    let mut batch = json_batch(&[r#"{"wait":3,"request_id":"r7"}"#, r#"{"wait":4,"request_id":"r8"}"#]);
    batch.rows.iter_mut().for_each(|row: &mut Row| row.timestamp = 5_000_000_000);
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[batch]);
    let text = String::from_utf8(ExpositionFormat::OpenMetrics.encode(&aggregator.snapshot(&total))).unwrap();
    assert!(text.contains("wait_bucket{le=\"5.0\"} 2 # {request_id=\"r7\"} 3 5.000\n"), "{text}");
}

#[test]
fn invalid_settings_are_rejected() {
    let own = |meter: Json| json!({ "own": [meter] });
    for (settings, wanted) in [
        (json!({ "tools": false }), "this stage counts nothing"),
        (json!({ "labels": ["tool"] }), "tool metrics already have the label `tool`"),
        (json!({ "labels": ["a.b", "a-b"] }), "tool metrics already have the label `a_b`"),
        (json!({ "labels": ["1st"] }), "`1st` is not a valid label name"),
        (own(json!({ "labels": "level" })), "a metric must have exactly one kind"),
        (own(json!({ "counter": "a_total", "gauge": "b" })), "a metric must have exactly one kind"),
        (own(json!({ "counter": "a" })), "counter names must end in `_total`, and other names must not"),
        (own(json!({ "gauge": "a_total", "field": "x" })), "counter names must end in `_total`"),
        (own(json!({ "gauge": "a" })), "a gauge needs a numeric field"),
        (own(json!({ "gauge": "a-b", "field": "x" })), "`a-b` is not a valid metric name"),
        (
            own(json!({ "histogram": "a", "field": "message" })),
            "`message` is of type text, and a histogram needs",
        ),
        (
            own(json!({ "counter": "a_total", "field": "level" })),
            "`level` is of type level, and a counter needs",
        ),
        (own(json!({ "histogram": "a", "field": "x", "buckets": [2, 1] })), "invalid bucket bounds"),
        (own(json!({ "counter": "a_total", "buckets": [1] })), "a counter has no buckets"),
        (own(json!({ "counter": "a_total", "labels": ["a.b", "a_b"] })), "duplicate label `a_b`"),
        (own(json!({ "histogram": "a", "field": "x", "labels": "le" })), "`le` is not a valid label name"),
        (
            own(json!({ "counter": "a_total", "labels": "timestamp" })),
            "`timestamp` is of type time: every event",
        ),
        (own(json!({ "counter": "mcp_tool_calls_total" })), "another metric already uses the name"),
        (
            own(json!({ "gauge": "mcp_tool_duration_seconds_sum", "field": "x" })),
            "another metric already uses",
        ),
    ] {
        let found = built(settings.clone()).err().unwrap_or_default();
        assert!(found.iter().any(|message| message.starts_with(wanted)), "{settings}: {found:?}");
    }
    let closed = stage_in("metrics", json!("tools"), std::path::Path::new("."), &open_schema());
    assert_eq!(closed.err().unwrap(), ["no event has tool fields here"]);
}

#[test]
fn tool_metrics_can_be_read_from_saved_state() {
    let tools = aggregator(json!({ "own": [{ "counter": "events_total" }], "max_series": 5 }));
    let mut total = tools.restore(None);
    add(&*tools, &mut total, &[extracted(LINES)]);
    let found = saved_tools(&tools.save(&total), |_| true).unwrap();
    let all = tools.snapshot(&total);
    let of_tools = |family: &&MetricFamily| family.name.starts_with("mcp_tool") && !family.series.is_empty();
    assert_eq!(found.families.iter().filter(of_tools).count(), 4);
    assert!(found.families.iter().filter(of_tools).all(|family| all.families.contains(family)));
    let others = aggregator(json!({ "tools": false, "own": [{ "counter": "events_total" }] }));
    assert_eq!(saved_tools(&others.save(&others.restore(None)), |_| true), None);
    // After a filter, the stage may have missed calls.
    let (input, dir) = (open_schema().to_filtered(), std::path::Path::new("."));
    let (_, input) = stage_in("extract", json!("tools"), dir, &input).unwrap();
    let Ok((Stage::Aggregator(sifted), _)) = stage_in("metrics", json!("tools"), dir, &input) else {
        panic!("no fold")
    };
    assert_eq!(saved_tools(&sifted.save(&total), |_| true), None);
}

#[test]
fn coverage_follows_the_newest_container() {
    let aggregator = aggregator(json!("tools"));
    let (call, other) = ("Tool 'x' completed in 2ms", "listening");
    for (records, covered) in [
        (&[("a", 1, call), ("a", 2, other)][..], " 1"),
        (&[("a", 1, call), ("b", 2, other)], " 0"),
        (&[("b", 2, other), ("a", 1, call)], " 0"),
        (&[("a", 1, other), ("b", 3, call), ("a", 2, other)], " 1"),
        // The same container, restarted without its middleware.
        (&[("a", 1, call), ("a", 2, "Error calling tool 'x'")], " 0"),
        (&[("pod/server", 1, call), ("pod/sidecar", 2, other)], " 1"),
    ] {
        let mut total = aggregator.restore(None);
        for (id, time, line) in records {
            let mut batch = extracted(&[line]);
            let origin = Origin { container: Some((*id).to_owned()), ..batch.origins[0].origin.clone() };
            batch.origins[0] = SharedOrigin::new(origin);
            Arc::get_mut(&mut batch.partition).unwrap().origin = batch.origins[0].clone();
            batch.rows[0].engine_time = *time;
            add(&*aggregator, &mut total, &[batch]);
            total = aggregator.restore(Some(&aggregator.save(&total)));
        }
        let found = exposition(&*aggregator, &total);
        let coverage = samples_of(&found, "mcpp_extract_coverage");
        assert_eq!(coverage.iter().filter(|line| line.ends_with(covered)).count(), 3, "{records:?}");
        assert_eq!(samples_of(&found, "mcp_tool_calls_total"), ["mcp_tool_calls_total{tool=\"x\"} 1"]);
    }
}

#[test]
fn counters_continue_when_deployment_labels_change() {
    const NAME: &str = "mcp-demo-0127-164730-abcdef12";
    let calls = |labels: &str, count: u8| {
        format!(r#"mcp_tool_calls_total{{deployment="{NAME}",{labels}template="demo",tool="x"}} {count}"#)
    };
    let (plain, labelled) = (aggregator(json!("tools")), aggregator(json!({ "labels": ["note", "absent"] })));
    let mut total = plain.restore(None);
    add(&*plain, &mut total, &[extracted(&["tool_call: x"])]);
    let mut saved = parse_saved(&plain.save(&total));
    // Version 0.1 saves neither the container nor labels.
    saved["deployments"][NAME].as_array_mut().unwrap().truncate(2);
    let mut total = labelled.restore(Some(&to_raw_value(&saved).unwrap()));
    assert_eq!(exposition(&*labelled, &total)[0], calls("", 1));
    add(&*labelled, &mut total, &[extracted(&["tool_call: x"])]);
    let saved = labelled.save(&total);
    assert_eq!(exposition(&*labelled, &labelled.restore(Some(&saved)))[0], calls(r#"note="a \"b\"","#, 2));
    assert_eq!(exposition(&*plain, &plain.restore(Some(&saved)))[0], calls("", 2));
}

/// A batch with one call of a container of the template `demo`.
fn call_in(number: usize, is_one_call: bool) -> Batch {
    let mut batch = extracted(&["Tool 'x' completed in 2ms"]);
    let (deployment, container) = (Some(format!("c{number}")), Some(format!("{number:064x}")));
    let origin = Origin { deployment, container, is_one_call, ..batch.origins[0].origin.clone() };
    batch.origins[0] = SharedOrigin::new(origin);
    Arc::get_mut(&mut batch.partition).unwrap().origin = batch.origins[0].clone();
    batch
}

#[test]
fn namesakes_in_other_namespaces_and_on_other_engines_have_their_own_series() {
    let aggregator = aggregator(json!("tools"));
    let call = |number: usize, namespace: &str, host: Option<&str>| {
        let mut batch = extracted(&["Tool 'x' completed in 2ms"]);
        batch.origins[0] = SharedOrigin::new(Origin {
            deployment: Some("git".into()),
            container: Some(format!("{number:064x}")),
            labels: vec![("io.kubernetes.pod.namespace".into(), namespace.into())],
            host: host.map(str::to_owned),
            ..Origin::default()
        });
        Arc::get_mut(&mut batch.partition).unwrap().origin = batch.origins[0].clone();
        batch
    };
    let mut total = aggregator.restore(None);
    let batches =
        [call(1, "", None), call(2, "prod", None), call(2, "prod", None), call(3, "", Some("web-2"))];
    add(&*aggregator, &mut total, &batches);
    let saved = aggregator.save(&total);
    let mut calls =
        samples_of(&exposition(&*aggregator, &aggregator.restore(Some(&saved))), "mcp_tool_calls_total");
    calls.sort();
    let series = |rest: &str| format!(r#"mcp_tool_calls_total{{deployment="git",tool="x"{rest}"#);
    assert_eq!(calls, [r#",engine="web-2"} 1"#, r#",namespace="prod"} 2"#, "} 1"].map(series));
    let own = saved_tools(&saved, |id| id.ends_with('3')).unwrap();
    assert_eq!(Vec::from_iter(own.families[0].series.iter().map(|one| one.label("engine"))), [Some("web-2")]);
}

#[test]
fn one_call_containers_share_the_series_of_their_template() {
    let aggregator = aggregator(json!({ "own": [{ "counter": "lines_total", "labels": ["deployment"] }] }));
    let mut total = aggregator.restore(None);
    (0..200).for_each(|number| add(&*aggregator, &mut total, &[call_in(number, true)]));
    assert!(
        !aggregator.expire(&mut total, 0, &[].into()) && !aggregator.expire(&mut total, HOUR, &[].into())
    );
    let found = exposition(&*aggregator, &total);
    assert_eq!(
        samples_of(&found, "mcp_tool_calls"),
        [r#"mcp_tool_calls_total{deployment="demo",tool="x"} 200"#]
    );
    assert_eq!(samples_of(&found, "lines_total"), [r#"lines_total{deployment="demo"} 200"#]);
    let saved = aggregator.save(&total);
    assert!(saved.get().len() < 1_000 && saved_templates(&saved).eq(["demo"]), "{saved}");
}

#[test]
fn series_last_as_long_as_their_container() {
    let aggregator = aggregator(json!("tools"));
    let (mut total, existing) = (aggregator.restore(None), [format!("{:064x}", 0).into()].into());
    (0..200).for_each(|number| add(&*aggregator, &mut total, &[call_in(number, false)]));
    let times = [0, REMOVED_RETENTION - 1, REMOVED_RETENTION, 1_000 * HOUR];
    assert_eq!(times.map(|now| aggregator.expire(&mut total, now, &existing)), [false, false, true, false]);
    let found = samples_of(&exposition(&*aggregator, &total), "mcp_tool_calls_total");
    assert_eq!(found, [r#"mcp_tool_calls_total{deployment="c0",tool="x"} 1"#]);
    assert!(aggregator.save(&total).get().len() < 1_000);
}

/// Checkpoints contain this text, so a renamed variant would discard the saved totals.
#[test]
fn saved_fingerprints_are_stable() {
    let metrics = vec![
        MetricDefinition::new("a", "", MetricType::Counter, MetricSource::Events, &[]),
        MetricDefinition::new("b", "", MetricType::Gauge, MetricSource::Having(Field::DEPLOYMENT), &[]),
        MetricDefinition::new(
            "c",
            "",
            MetricType::Histogram,
            MetricSource::Numbers(Field::named("n")),
            &[0.5, 1.0],
        ),
    ];
    assert_eq!(
        LabelSet::new(vec![("server".into(), Field::DEPLOYMENT)], metrics).fingerprint(),
        "a Counter Events [], b Gauge Having(deployment) [], c Histogram Numbers(n) [0.5, 1.0] by deployment"
    );
}
