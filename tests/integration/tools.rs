//! Runs `parse` and `extract` over all recorded server logs and checks the extracted tool calls.
//!
//! `fixtures/samples/cases.json` lists the calls, errors and durations that each log shows unambiguously. Custom
//! structured logs need no configuration; custom plain-text logs use [`RULES`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mcpp::base::config::{Diags, Settings, document};
use mcpp::base::event::stage_state::DynStageState;
use mcpp::base::event::{
    Batch, Buffer, EventKey, Field, FlushReason, Identity, Level, NO_TIME, Origin, PartitionId, Row,
    RowFlags, SharedOrigin, Span, Text, Value,
};
use mcpp::pipeline::stages::{DynScan, Stage, extract, parse};
use memchr::memmem;
use serde_json::Value as Json;

/// Extraction rules for custom plain-text logs, at most three lines each.
const RULES: &[(&[&str], &str)] = &[
    (
        &[
            "mcp-go/http-hooks-log.stderr.log",
            "mcp-go/http-hooks-log-legacy.stderr.log",
            "mcp-go/stdio-hooks-log.stderr.log",
        ],
        r#"
- {regex: 'Calling tool "(?<tool>\w+)"', kind: call}
- {regex: '[tT]ool "(?<tool>\w+)" (?:failed|returned an error): (?<error>.+)', kind: error}
"#,
    ),
    (
        &["mcp-go/http-hooks-example.stderr.log"],
        r#"
- {regex: '^beforeCallTool: .*?\}\} map\[.*?\]\] \{(?<tool>\w+) map', kind: call}
- {regex: '^onError: tools/call.*?\}\} map\[.*?\]\] \{(?<tool>\w+) map.*\}\}, (?<error>.+)', kind: error}
"#,
    ),
    (
        &["mcp-go/http-middleware-log.stderr.log"],
        r#"
- {regex: 'tool (?<tool>\w+) failed after (?<duration>\S+): (?<error>.*)'}
- {regex: 'tool (?<tool>\w+) took (?<duration>\S+) \(isError=(?<outcome:error>\w+)\)'}
"#,
    ),
    (
        &["go-sdk/http-http-example.stderr.log"],
        r#"
- {regex: 'tools/call \| Status: (?<outcome>\w+) \| Duration: (?<duration>\S+)'}
"#,
    ),
    (
        &["ts-sdk/http-winston-printf.stdout.log"],
        r#"
- {regex: 'Tool called: (?<tool>\w+)', kind: start}
- {regex: 'Tool call finished: (?<tool>\w+) \((?<duration>\w+)\)'}
- {regex: 'Tool (?:call failed|returned error): (?<tool>\w+) \((?<duration>\w+)\) - (?<error>.+)'}
"#,
    ),
    (
        &["ts-sdk/http-console.stderr.log", "ts-sdk/stdio-console.stderr.log"],
        r#"
- {regex: '\[tool\] (?<tool>\w+) called with', kind: start}
- {regex: '\[tool\] (?<tool>\w+) completed in (?<duration>\w+)'}
- {regex: '\[tool\] (?<tool>\w+) (?:error|failed): (?<error>.+)'}
"#,
    ),
    (
        &["ts-sdk/http-debug.stderr.log"],
        r#"
- {regex: 'mcp:tool call (?<tool>\w+)', kind: start}
- {regex: 'mcp:tool done (?<tool>\w+) (?<duration>\w+)'}
- {regex: 'mcp:error (?<tool>\w+)(?: threw|:) (?<error>.+)'}
"#,
    ),
];

fn samples_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/samples")
}

fn read(file: &str) -> Vec<u8> {
    std::fs::read(samples_dir().join(file)).unwrap_or_else(|e| panic!("{file}: {e}"))
}

fn build(kind: &mcpp::pipeline::stages::StageKind, yaml: &str) -> Box<dyn DynScan> {
    let mut diags = Diags::default();
    let node = document::parse(yaml, 0, &mut diags).expect("YAML");
    let settings = Settings { node: &node, dir: Path::new(".") };
    let stage = (kind.build)(&settings, &mut diags);
    assert!(!diags.has_errors(), "{yaml}: {diags:?}");
    match stage {
        Some(Stage::Scan(stage)) => stage,
        _ => panic!("{} is no Scan", kind.name),
    }
}

fn extract_with(rules: &str) -> Box<dyn DynScan> {
    if rules.is_empty() {
        return build(&extract::KIND, "tools");
    }
    assert!(rules.trim().lines().count() <= 3, "a rule has at most three lines: {rules}");
    let rules: Vec<String> = rules.trim().lines().map(|line| format!("  {line}\n")).collect();
    build(&extract::KIND, &format!("rules:\n{}", rules.concat()))
}

/// An event with a tool call, error or duration.
#[derive(Clone, Debug, PartialEq)]
struct Event {
    key: EventKey,
    made: bool,
    level: Option<Level>,
    tool: String,
    call: bool,
    error: String,
    duration: Option<i64>,
    message: String,
}

fn text(value: Value<'_>) -> String {
    let mut out = Vec::new();
    match value {
        Value::Escaped(text) => mcpp::base::event::escape::unescape_into(text, &mut out),
        Value::Text(text) => out.extend_from_slice(text),
        _ => {}
    }
    String::from_utf8_lossy(&out).into_owned()
}

fn collect(batch: &Batch, out: &mut Vec<Event>) {
    for at in batch.alive() {
        let row = &batch.rows[at];
        out.push(Event {
            key: row.key,
            made: row.flags.has(RowFlags::EMITTED),
            level: row.level,
            tool: text(batch.value(at, Field::TOOL_NAME)),
            call: batch.value(at, Field::TOOL_CALL) == Value::Bool(true),
            error: text(batch.value(at, Field::TOOL_ERROR)),
            duration: match batch.value(at, Field::TOOL_DURATION) {
                Value::Duration(ns) => Some(ns),
                _ => None,
            },
            message: text(batch.value(at, Field::MESSAGE)),
        });
    }
}

/// How lines are fed.
#[derive(Clone, Copy, Default)]
struct Feed<'a> {
    /// Lines in each batch; one batch when empty.
    pieces: &'a [usize],
    /// Engine time of each line; none when empty.
    times: &'a [i64],
    /// Whether to run a clock flush between batches.
    clock: bool,
    /// The deployment name of the lines, if any.
    deployment: Option<&'a str>,
}

fn run(extract: &dyn DynScan, input: &[u8], pieces: &[usize]) -> Vec<Event> {
    feed(extract, input, Feed { pieces, ..Feed::default() })
}

fn lines_of(input: &[u8]) -> Vec<&[u8]> {
    let mut lines: Vec<&[u8]> = input.split(|b| *b == b'\n').collect();
    if lines.last() == Some(&&b""[..]) {
        lines.pop();
    }
    lines
}

fn feed(extract: &dyn DynScan, input: &[u8], how: Feed<'_>) -> Vec<Event> {
    let mut events = Vec::new();
    feed_to(extract, input, how, &mut |batch| collect(batch, &mut events));
    events
}

fn feed_to(extract: &dyn DynScan, input: &[u8], how: Feed<'_>, visit: &mut dyn FnMut(&Batch)) {
    let parse = build(&parse::KIND, "auto");
    let stages: [&dyn DynScan; 2] = [&*parse, extract];
    let mut memory: Vec<Box<dyn DynStageState>> = stages.iter().map(|stage| stage.new_state()).collect();
    let partition = Arc::new(PartitionId {
        key: "test".into(),
        name: "test".into(),
        path: None,
        identity: Identity::File,
        origin: SharedOrigin::new(Origin {
            deployment: how.deployment.map(str::to_owned),
            ..Origin::default()
        }),
    });
    let lines = lines_of(input);
    let mut at = 0;
    let mut pieces = how.pieces.iter().copied();
    while at < lines.len() {
        let end = pieces.next().map_or(lines.len(), |n| (at + n.max(1)).min(lines.len()));
        let (mut bytes, mut rows) = (Vec::new(), Vec::new());
        for (index, line) in lines.iter().enumerate().take(end).skip(at) {
            let raw = Span::in_buf(bytes.len(), bytes.len() + line.len());
            bytes.extend_from_slice(line);
            bytes.push(b'\n');
            let seq = index as u64 + 1;
            let time = how.times.get(index).copied().unwrap_or(NO_TIME);
            rows.push(Row {
                raw,
                message: raw,
                engine_time: time,
                timestamp: time,
                key: EventKey { seq, index: 0 },
                position: seq,
                records: 1,
                ..Row::default()
            });
        }
        let mut batch = Batch::new(partition.clone(), Text::new(Buffer { bytes, lease: None }));
        batch.rows = rows;
        for (stage, memory) in stages.iter().zip(&mut memory) {
            let saved = serde_json::from_str(memory.save_text().get()).unwrap();
            *memory = stage.restore(&saved).expect("what was saved can be restored");
            stage.apply(memory.as_mut(), &mut batch, 0);
        }
        visit(&batch);
        if how.clock
            && let Some(next) = how.times.get(end)
        {
            // Flush at a time before the next line.
            flush_stages(&stages, &mut memory, &partition, next - 1, FlushReason::Idle, visit);
        }
        at = end;
    }
    flush_stages(&stages, &mut memory, &partition, 0, FlushReason::EndOfInput, visit);
}

fn flush_stages(
    stages: &[&dyn DynScan],
    memory: &mut [Box<dyn DynStageState>],
    partition: &Arc<PartitionId>,
    now: i64,
    end: FlushReason,
    see: &mut dyn FnMut(&Batch),
) {
    let mut batch = Batch::new(partition.clone(), Text::default());
    for (stage, memory) in stages.iter().zip(memory) {
        if !batch.rows.is_empty() {
            stage.apply(memory.as_mut(), &mut batch, now);
        }
        stage.flush(memory.as_mut(), &mut batch, now, end);
    }
    see(&batch);
}

fn cases() -> Vec<Json> {
    serde_json::from_slice(&read("cases.json")).expect("cases.json is JSON")
}

fn rules_of(file: &str) -> &'static str {
    RULES.iter().find(|(files, _)| files.contains(&file)).map_or("", |(_, rules)| rules)
}

type Counts = BTreeMap<String, u64>;

/// Counts matching events by tool. Calls without a tool use the empty name.
fn count(events: &[Event], counts: impl Fn(&Event) -> bool) -> Counts {
    let mut found = Counts::new();
    for event in events.iter().filter(|event| counts(event)) {
        *found.entry(event.tool.clone()).or_default() += 1;
    }
    found
}

/// The acceptable counts: the stated ones and any valid alternatives.
fn allowed(case: &Json, key: &str) -> Vec<Counts> {
    let read = |value: &Json| -> Option<Counts> {
        let counts = value.as_object()?.iter();
        Some(counts.map(|(tool, n)| (tool.clone(), n.as_u64().expect("a number"))).collect())
    };
    // null: the text does not record them, so none may be found.
    let mut all = vec![read(&case[key]).unwrap_or_default()];
    if let Some(others) = case["acceptable"][key].as_array() {
        all.extend(others.iter().filter_map(read));
    }
    all
}

fn check(case: &Json, events: &[Event], failures: &mut Vec<String>) {
    let file = case["file"].as_str().expect("a file");
    let mut say = |what: String| failures.push(format!("{file}: {what}"));
    let unnamed = |key: &str| case["unnamed"][key].as_u64().unwrap_or(0);
    for (key, mut found) in
        [("calls", count(events, |e| e.call)), ("errors", count(events, |e| !e.error.is_empty()))]
    {
        let nameless = found.remove("").unwrap_or(0);
        if nameless > unnamed(key) {
            say(format!("{nameless} {key} without a name, stated {}", unnamed(key)));
        }
        let allowed = allowed(case, key);
        if !allowed.contains(&found) {
            say(format!("{key} {found:?}, stated {allowed:?}"));
        }
    }
    let found = count(events, |e| e.duration.is_some());
    let (named, nameless): (u64, u64) = (
        found.iter().filter(|(tool, _)| !tool.is_empty()).map(|(_, n)| n).sum(),
        found.get("").copied().unwrap_or(0),
    );
    let stated = case["durations"].as_u64().unwrap_or(0);
    let others = case["acceptable"]["durations"].as_array().into_iter().flatten().filter_map(Json::as_u64);
    let right = named == stated
        || others.into_iter().any(|n| n == named)
        || named + nameless == stated + unnamed("durations");
    if nameless > unnamed("durations") || !right {
        say(format!("{named} durations and {nameless} without a name, stated {stated}"));
    }
    let all = [count(events, |e| e.call), count(events, |e| !e.error.is_empty()), found];
    for (key, found) in ["calls", "errors", "durations"].into_iter().zip(all) {
        let (stated, found) = (&case["total"][key], found.values().sum::<u64>());
        let bound = |at: usize| stated.as_u64().or(stated[at].as_u64()).unwrap_or(found);
        if !(bound(0)..=bound(1)).contains(&found) {
            say(format!("{found} {key} in total, stated {stated}"));
        }
    }
    for (tool, seconds) in case["seconds"].as_object().into_iter().flatten() {
        let mut stated: Vec<f64> =
            seconds.as_array().expect("a list").iter().filter_map(Json::as_f64).collect();
        let of_tool = events.iter().filter(|e| e.tool == *tool);
        let mut found: Vec<f64> = of_tool.filter_map(|e| e.duration).map(|ns| ns as f64 / 1e9).collect();
        stated.sort_by(f64::total_cmp);
        found.sort_by(f64::total_cmp);
        let same =
            stated.len() == found.len() && stated.iter().zip(&found).all(|(a, b)| (a - b).abs() < 1.1e-9);
        if !same {
            say(format!("{tool} took {found:?}, stated {stated:?}"));
        }
    }
    for event in events.iter().filter(|event| !event.error.is_empty()) {
        if event.level.is_none() {
            say(format!("an error without a level: {}", event.message));
        }
    }
}

#[test]
fn calls_errors_and_durations_of_every_case_are_as_stated() {
    let mut wrong = Vec::new();
    for case in cases() {
        let file = case["file"].as_str().expect("a file");
        let extract = extract_with(rules_of(file));
        check(&case, &run(&*extract, &read(file), &[]), &mut wrong);
        if let Some(with) = case["with_stdin"].as_object() {
            let mut input = read(with["stdin"].as_str().expect("a file"));
            input.extend(read(file));
            let mut case = Json::Object(with.clone());
            case["file"] = format!("{file} with its input").into();
            check(&case, &run(&*extract, &input, &[]), &mut wrong);
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
}

/// Ground truth for a recording: number of calls, errors and durations.
fn truth(file: &str) -> [u64; 3] {
    let has_five_errors = ["aws-iam/", "desktop-commander/", "gitlab/", "opensearch/", "playwright/"];
    [10, if has_five_errors.iter().any(|server| file.starts_with(server)) { 5 } else { 4 }, 10]
}

/// Logs in which a signal is incomplete in a way that cannot be detected.
#[rustfmt::skip]
const LESS: &[(&str, [u64; 3])] = &[
    // No handler runs for an unknown tool, so that call is not timed.
    ("mcp-go/http-withlogger-text.stderr.log", [10, 4, 9]),
    ("mcp-go/http-withlogger-text-legacy.stderr.log", [10, 4, 9]),
    ("mcp-go/http-withlogger-default.stderr.log", [10, 4, 9]),
    ("mcp-go19/http-slog-json.stderr.log", [10, 4, 9]),
    ("contextforge/json-info.stderr.log", [10, 4, 9]),
    // These gateways refuse some requests before they become calls.
    ("mcpo/silent-behind.stderr.log", [8, 2, 0]),
    ("litellm/info.stdout.log", [9, 4, 0]),
    // Error results are logged only at trace.
    ("rmcp316/http-debug.stdout.log", [10, 2, 10]),
    // Handler wrappers miss unknown tools and invalid arguments, and some miss error results.
    ("mcp-go/http-middleware-log.stderr.log", [9, 3, 9]),
    ("mcp-go/http-hooks-example.stderr.log", [10, 2, 10]),
    ("go-sdk/http-http-example.stderr.log", [10, 1, 10]),
    ("rmcp/spans-info.stdout.log", [8, 1, 8]),
    ("rmcp/spans-json-info.stdout.log", [8, 1, 8]),
    ("atlassian/debug.log", [9, 4, 0]),
    // Without its request, a JSON-RPC error may answer any method.
    ("mcp-go/stdio-hooks-log.stdout.log", [8, 2, 0]),
    ("mcp-go/stdio-panic.stdout.log", [8, 2, 0]),
    ("ts-sdk/stdio-console.stdout.log", [7, 1, 0]),
    ("ts-sdk/stdio-pino.stdout.log", [7, 1, 0]),
    ("ts-fastmcp/stdio-default.stdout.log", [8, 2, 0]),
    ("go-sdk19/stdio-loggingtransport.stdout.log", [9, 3, 0]),
    // Only successful calls are timed.
    ("ts-sdk/http-console.stderr.log", [10, 4, 6]),
    ("ts-sdk/stdio-console.stderr.log", [10, 4, 6]),
    ("ts-sdk/http-debug.stderr.log", [10, 4, 6]),
    ("ts-server26/http-console.stderr.log", [10, 4, 6]),
    // One container's streams, stored in two files.
    ("ts-sdk/http-winston-simple.stdout.log", [10, 4, 6]),
    ("ts-sdk/http-winston-simple.stderr.log", [4, 4, 4]),
];

/// Returns the counts and coverage that the `metrics` stage reports for calls, errors and durations.
fn counted(extract: &dyn DynScan, input: &[u8]) -> ([u64; 3], [bool; 3]) {
    let mut diags = Diags::default();
    let node = document::parse("tools", 0, &mut diags).expect("YAML");
    let settings = Settings { node: &node, dir: Path::new(".") };
    let Some(Stage::Aggregator(aggregator)) =
        (mcpp::pipeline::stages::metrics::KIND.build)(&settings, &mut diags)
    else {
        panic!("{diags:?}")
    };
    let mut part = aggregator.new_delta();
    feed_to(extract, input, Feed::default(), &mut |batch| aggregator.absorb(&mut part, batch));
    let mut total = aggregator.restore(None);
    aggregator.add(&mut total, part);
    let (mut counts, mut covered) = ([0; 3], [false; 3]);
    for family in aggregator.snapshot(&total).families {
        let names = ["mcp_tool_calls_total", "mcp_tool_errors_total", "mcp_tool_duration_seconds"];
        let signal = names.iter().position(|name| *name == &*family.name);
        for series in family.series {
            match (series.value, signal) {
                (mcpp::base::metrics::MetricValue::Number(n), Some(at)) => counts[at] += n as u64,
                (mcpp::base::metrics::MetricValue::Histogram(values), Some(at)) => {
                    counts[at] += values.count()
                }
                (mcpp::base::metrics::MetricValue::Number(n), None)
                    if &*family.name == "mcpp_extract_coverage" =>
                {
                    let at = ["calls", "errors", "duration"]
                        .iter()
                        .position(|one| *one == &*series.labels[1].value);
                    covered[at.expect("a signal")] = n > 0.0;
                }
                _ => {}
            }
        }
    }
    (counts, covered)
}

#[test]
fn covered_signals_match_the_ground_truth() {
    let mut wrong = Vec::new();
    for case in cases() {
        let file = case["file"].as_str().expect("a file");
        let (counts, covered) = counted(&*extract_with(rules_of(file)), &read(file));
        let truth = LESS.iter().find(|(less, _)| *less == file).map_or(truth(file), |(_, counts)| *counts);
        for (at, signal) in ["calls", "errors", "durations"].into_iter().enumerate() {
            if covered[at] && counts[at] != truth[at] {
                wrong.push(format!("{file}: {} {signal} are said to be all", counts[at]));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn unrelated_output_is_not_counted_as_calls() {
    let slow = r#"{"level":"info","msg":"Registered tool","tool":"slow"}
{"level":"info","msg":"tool call started","tool":"slow"}
{"level":"warn","msg":"cache unavailable","tool":"slow","error":"ECONNREFUSED"}
{"level":"info","msg":"db query","tool":"slow","duration_ms":12}
{"level":"info","msg":"tool call finished","tool":"slow","duration_ms":1500,"success":true}
"#;
    let late = r#"{"level":"info","msg":"tool call finished","tool":"a","duration_ms":5,"status":"ok"}
{"level":"warn","msg":"tool call timed out","tool":"a","duration_ms":30000}
{"level":"info","msg":"tool call finished","tool":"a","duration_ms":7,"status":500}
"#;
    // Python puts spaces after colons. Its durations have no conventional unit.
    let python = r#"{"time": "2025-12-22T14:12:42.123456", "level": "INFO", "msg": "tool finished", "tool": "a", "duration": 300}
"#;
    let reported = r#"2025-12-22 14:12:02,360 - myserver - INFO - upstream said {"tool":"fetch","status":"error"}
2025-12-22 14:12:03,360 - myserver - INFO - loaded {"tool": "fetch", "n": 1}
"#;
    for (lines, counts) in [(slow, [1, 0, 1]), (late, [3, 2, 3]), (python, [1, 0, 0]), (reported, [0, 0, 0])]
    {
        assert_eq!(counted(&*extract_with(""), lines.as_bytes()).0, counts, "{lines}");
    }
}

/// A deterministic random number generator.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

fn all_logs() -> Vec<String> {
    let mut files = Vec::new();
    for directory in
        std::fs::read_dir(samples_dir()).expect("fixtures").flatten().filter(|f| f.path().is_dir())
    {
        for file in std::fs::read_dir(directory.path()).expect("a folder of fixtures").flatten() {
            let name =
                format!("{}/{}", directory.file_name().to_string_lossy(), file.file_name().to_string_lossy());
            if name.ends_with(".log") {
                files.push(name);
            }
        }
    }
    files.sort();
    assert!(files.len() > 200, "{}", files.len());
    files
}

/// The lines of the others start with their stream. One line alone does not show that as a prefix.
fn bare_logs() -> impl Iterator<Item = String> {
    all_logs().into_iter().filter(|file| !file.ends_with(".wire.log"))
}

#[test]
fn batch_boundaries_do_not_change_calls() {
    let mut dice = Dice(11);
    for file in bare_logs() {
        let extract = extract_with(rules_of(&file));
        let text = read(&file);
        let whole = run(&*extract, &text, &[]);
        for most in [1, 30] {
            let pieces: Vec<usize> = (0..text.len()).map(|_| 1 + dice.roll(most) as usize).collect();
            assert!(run(&*extract, &text, &pieces) == whole, "{file}, pieces of {most}");
        }
    }
}

#[test]
fn with_engine_times_delays_do_not_change_calls() {
    let mut dice = Dice(13);
    for file in bare_logs() {
        let extract = extract_with(rules_of(&file));
        let text = read(&file);
        let mut now = 1_795_377_060_000_000_000;
        let times: Vec<i64> = lines_of(&text)
            .iter()
            .map(|_| {
                // Some calls exceed the correlation timeout.
                now += match dice.roll(60) {
                    0 => 40_000_000_000,
                    1..4 => 5_000_000_000,
                    _ => 1_234,
                };
                now
            })
            .collect();
        let whole = feed(&*extract, &text, Feed { times: &times, ..Feed::default() });
        let pieces: Vec<usize> = times.iter().map(|_| 1 + dice.roll(4) as usize).collect();
        let cut =
            feed(&*extract, &text, Feed { times: &times, pieces: &pieces, clock: true, ..Feed::default() });
        assert_eq!(whole, cut, "{file}");
    }
}

#[test]
fn prefilter_skips_no_tool_events() {
    // A never-matching rule without a literal disables the prefilter.
    let thorough = extract_with("- {regex: '[^\\s\\S]'}");
    let plain = extract_with("");
    for file in all_logs() {
        let text = read(&file);
        assert!(run(&*plain, &text, &[]) == run(&*thorough, &text, &[]), "{file}");
    }
}

/// Returns the output of `mcpp logs --format json` for an input.
fn export(extract: &dyn DynScan, input: &[u8], how: Feed<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    feed_to(extract, input, how, &mut |batch| {
        for index in batch.alive() {
            mcpp::base::text::ndjson::encode(&mcpp::base::event::Event { batch, index }, None, &mut out);
        }
    });
    out
}

/// The latest timestamp in an export, for use as a plausible engine time.
fn last_time(export: &[u8]) -> Option<i64> {
    let times = lines_of(export).into_iter().filter_map(|line| {
        let event: Json = serde_json::from_slice(line).ok()?;
        chrono::DateTime::parse_from_rfc3339(event["timestamp"].as_str()?).ok()?.timestamp_nanos_opt()
    });
    times.max()
}

#[test]
fn export_round_trips() {
    let tools = extract_with("");
    let mut wrong = Vec::new();
    for file in all_logs() {
        let text = read(&file);
        let extract = extract_with(rules_of(&file));
        let came = last_time(&export(&*extract, &text, Feed::default())).unwrap_or(1_795_377_060_000_000_000);
        let times: Vec<i64> = (0..lines_of(&text).len() as i64).map(|n| came + n * 1_234).collect();
        for (times, deployment) in [(&[][..], None), (&times, None), (&times, Some("a"))] {
            let mut first = export(&*extract, &text, Feed { times, deployment, ..Feed::default() });
            let mut again = export(&*tools, &first, Feed::default());
            if times.is_empty() {
                // Without timestamps, the first lines cannot be recognised as an export.
                for text in [&mut first, &mut again] {
                    let calls = lines_of(text)
                        .into_iter()
                        .filter(|line| memmem::find(line, b"\"tool_call\":true").is_some());
                    *text = calls.collect::<Vec<_>>().join(&b"\n"[..]);
                }
            }
            let differ = lines_of(&first).iter().zip(lines_of(&again)).position(|(a, b)| **a != *b);
            if first != again {
                let line = |text: &[u8]| {
                    let line = differ.and_then(|at| lines_of(text).get(at).map(|line| line.to_vec()));
                    String::from_utf8_lossy(&line.unwrap_or_default()).into_owned()
                };
                let lengths = (lines_of(&first).len(), lines_of(&again).len());
                wrong.push(format!(
                    "{file}, {} times, {deployment:?}: {lengths:?} lines\n  {}\n  {}",
                    times.len(),
                    line(&first),
                    line(&again)
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
}

/// Summarises a log as `TOOL calls/errors/durations`, and checks that batch boundaries do not matter.
fn totals(log: &str) -> String {
    let extract = extract_with("");
    let events = run(&*extract, log.as_bytes(), &[]);
    assert_eq!(run(&*extract, log.as_bytes(), &vec![1; log.len()]), events, "{log}");
    let mut tools: BTreeMap<&str, [u32; 3]> = BTreeMap::new();
    for event in &events {
        let signals = [event.call, !event.error.is_empty(), event.duration.is_some()];
        for at in (0..3).filter(|at| signals[*at]) {
            tools.entry(if event.tool.is_empty() { "?" } else { &event.tool }).or_default()[at] += 1;
        }
    }
    let tools =
        tools.iter().map(|(tool, [calls, errors, durations])| format!("{tool} {calls}/{errors}/{durations}"));
    tools.collect::<Vec<_>>().join(", ")
}

/// Checks pairs of expected [`totals`] and log.
fn assert_totals(cases: &[(&str, &str)]) {
    let mut wrong = String::new();
    for (expected, log) in cases {
        let found = totals(log);
        if found != *expected {
            wrong += &format!("found {found:?}, expected {expected:?}:\n{log}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn refused_calls_belong_to_their_tool() {
    let ran = "level=INFO msg=mcp.tool mcp.tool.name=ship duration_s=0.1 outcome=error_result
level=INFO msg=mcp.request mcp.method=tools/call duration_s=0.1 outcome=ok\n";
    let refused = |tool: &str| {
        format!(
            "level=WARN msg=mcp.rate_limit.denied mcp.tool.name={tool} mcp.rate_limit.key=k
level=INFO msg=mcp.request mcp.method=tools/call duration_s=0.001 outcome=error error=\"rate limit exceeded\"\n"
        )
    };
    assert_eq!(
        totals(&[ran, &refused("quote").repeat(2), &refused("ship")].concat()),
        "quote 2/2/0, ship 2/2/1"
    );
}

#[test]
fn error_lines_merge_only_across_reporters() {
    let unknown =
        "Tool 'ship' not listed, no validation will be performed\nError calling tool 'ship': gone\n";
    assert_totals(&[
        ("ship 0/2/0", "Tool 'ship' raised an unexpected exception\nTool 'ship' failed: 'no stock'"),
        ("ship 0/1/0", unknown),
        ("ship 0/2/0", &unknown.repeat(2)),
        ("ship 1/1/0", &format!("Handler called: call_tool ship with {{}}\n{unknown}")),
    ]);
}

#[test]
fn rewritten_export_has_the_same_counts() {
    let tools = extract_with("");
    let mut wrong = Vec::new();
    for (file, deployment) in all_logs().into_iter().zip([None, Some("a")].into_iter().cycle()) {
        let first = export(&*tools, &read(&file), Feed { deployment, ..Feed::default() });
        let mut rewritten = String::new();
        for line in lines_of(&first) {
            let mut sorted: BTreeMap<String, Json> = serde_json::from_slice(line).expect("an export is JSON");
            if let Some(Json::String(time)) = sorted.get_mut("timestamp") {
                time.replace_range(26.., "+00:00");
            }
            for key in ["level", "tool", "tool_call", "tool_error"] {
                sorted.entry(key.to_owned()).or_default();
            }
            rewritten += &(serde_json::to_string(&sorted).expect("JSON") + "\n");
        }
        let [expected, found] = [&read(&file)[..], rewritten.as_bytes()].map(|log| counted(&*tools, log).0);
        if found != expected {
            wrong.push(format!("{file}: {found:?}, expected {expected:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn gateways_and_servers_are_recognised() {
    assert_totals(&[
        // rmcp's pretty format, at debug and at trace.
        ("? 2/1/2", r#"  2026-05-01T08:00:00.100000Z DEBUG rmcp::service: received request, id: 1, method: "tools/call"
    at src/service.rs:9

  2026-05-01T08:00:00.200000Z DEBUG rmcp::service: received request, id: 2, method: "tools/call"
  2026-05-01T08:00:00.300000Z  WARN rmcp::service: response error, id: 9, error: ErrorData { code: ErrorCode(-32601) }
  2026-05-01T08:00:00.400000Z  WARN rmcp::service: response error, id: 2, error: ErrorData { code: ErrorCode(-32603) }
  2026-05-01T08:00:00.500000Z DEBUG rmcp::service: response message, id: 1
    at src/service.rs:9"#),
        ("ship 1/1/1", r#"  2026-05-01T08:00:00.100000Z DEBUG rmcp::service: received request, id: 1, method: "tools/call"
  2026-05-01T08:00:00.200000Z TRACE rmcp::service: received request payload, id: 1, request: CallToolRequest(Request { name: "ship" })
  2026-05-01T08:00:00.300000Z DEBUG rmcp::service: response message, id: 1
  2026-05-01T08:00:00.400000Z TRACE rmcp::service: response message payload, id: 1, result: CallToolResult(CallToolResult { is_error: Some(true) })"#),
        // mcpo, with its server's lines.
        ("ship 2/1/0", "Calling endpoint: ship, with no args
Processing request of type CallToolRequest
Calling endpoint: ship, with args: {'n': 1}
Error calling tool 'ship'
MCP Error calling ship: Traceback (most recent call last):"),
        // LiteLLM.
        ("gone 0/1/0, ship 1/1/0", "08:00:00 - LiteLLM:INFO: client.py:1 - MCP client calling tool 'ship'
08:00:01 - LiteLLM:ERROR: client.py:2 - MCP client call_tool failed - Error Type: OSError, Error: reset, Tool: ship, Server: s
08:00:02 - LiteLLM:ERROR: operations.py:3 - HTTPException in MCP tool call: 404: Tool 'gone' not found"),
        // ContextForge as text.
        ("shop-ship 1/1/0", "2026-05-01T08:00:00 - mcpgateway.services.tool_service - INFO - Invoking tool: shop-ship with arguments: None
2026-05-01T08:00:00 - mcpgateway.services.structured_logger - INFO - [tool_service] MCP tool call started: ship
2026-05-01T08:00:00 - mcpgateway.services.structured_logger - ERROR - [tool_service] Tool 'shop-ship' invocation failed"),
        // MCP Toolbox as JSON.
        ("gone 1/1/0", r#"{"severity":"DEBUG","message":"tool name: gone"}
{"severity":"DEBUG","message":"invalid tool name: tool with name \"gone\" does not exist"}"#),
        // Lasso.
        ("shop_ship 3/3/0", &"Processing request of type CallToolRequest
Executing dynamic tool 'shop_ship' (proxied from shop/ship)
Calling tool shop/ship
Error executing dynamic tool 'shop_ship': closed\n".repeat(3)),
        // mcp-hub.
        ("gone 0/1/0, quote 0/1/0, ship 2/0/2", r#"{"type":"error","message":"Tool not found","data":{"server":"shop","tool":"gone"},"code":"TOOL_ERROR"}
{"type":"debug","message":"Error executing tools 'quote': closed","data":{}}
{"type":"warn","message":"shop stderr: INFO Tool 'ship' completed in 3ms\nINFO Tool 'ship' completed in 4ms","data":{}}"#),
        // mcp-remote.
        ("? 1/0/0", "[7] [Local→Remote] tools/call\n[2026-05-01T08:00:00.000Z][7] [Local→Remote] tools/call"),
        // supergateway.
        ("quote 1/0/1, ship 1/1/0", r#"[supergateway] Stdio → SSE: {
  method: 'tools/call',
  params: { arguments: { name: 'x}' }, name: 'ship' },
  jsonrpc: '2.0',
  id: 'a'
}
[supergateway] Response: {"jsonrpc":"2.0","id":"a","error":{"code":-32603,"message":"x"}}
[supergateway] Child stderr: [05/01/26 08:00:00] INFO     Tool 'quote' completed in   timing.py:12
                             3.50ms"#),
        // n8n-mcp.
        ("ship 3/3/0", &"[2026-05-01T08:00:00.000Z] [n8n-mcp] [INFO] Tool call received { toolName: 'ship', n: 1 }
[2026-05-01T08:00:00.000Z] [n8n-mcp] [DEBUG] Executing tool: ship { n: 1 }
[2026-05-01T08:00:00.000Z] [n8n-mcp] [INFO] Tool execution: ship { n: 1 }
[2026-05-01T08:00:00.000Z] [n8n-mcp] [ERROR] Error executing tool ship TypeError: x\n".repeat(3)),
        ("ship 1/0/0", "[2026-05-01T08:00:00.000Z] [n8n-mcp] [DEBUG] Executing tool: ship { n: 1 }"),
        // MCPHub.
        ("ship 1/0/0", "[2026-05-01T08:00:00.000Z] [INFO] [42] [main] Handling CallToolRequest for tool: ship"),
        // Serena.
        ("find_file 2/2/2", "INFO  2026-05-01 08:00:00,100 [Task-1:init] serena.task_executor:stop:3 - Task-1:init completed in 0.100 seconds
INFO  2026-05-01 08:00:00,200 [Task-2:FindFileTool] serena.task_executor:start:2 - Task-2:FindFileTool starting ...
ERROR 2026-05-01 08:00:00,250 [Task-2:FindFileTool] serena.tools.tools_base:task:4 - Error executing tool: no project
INFO  2026-05-01 08:00:00,300 [Task-2:FindFileTool] serena.task_executor:stop:3 - Task-2:FindFileTool completed in 0.100 seconds
INFO  2026-05-01 08:00:00,400 [Task-3:FindFileTool] serena.task_executor:start:2 - Task-3:FindFileTool starting ...
ERROR 2026-05-01 08:00:00,500 [Task-3:FindFileTool] serena.task_executor:exit:3 - Task-3:FindFileTool failed after 0.100 seconds
ERROR 2026-05-01 08:00:00,500 [Task-3:FindFileTool] serena.task_executor:run:5 - Error during execution of Task-3:FindFileTool: x"),
        // kubernetes-mcp-server.
        ("pods_get 1/0/0", r#"I0501 08:00:00.000001       1 middleware.go:9] "mcp tool call: pods_get(map[name:a])""#),
        // git-mcp-server.
        ("git_log 1/1/1", r#"{"level":30,"requestId":"A","operation":"HandleToolRequest","toolName":"git_log","metrics":{"durationMs":4.5,"isSuccess":false},"msg":"Tool execution finished."}
{"level":50,"requestId":"A","operation":"HandleToolRequest","toolName":"git_log","error":"x","msg":"Tool execution failed"}
{"level":50,"requestId":"A","operation":"tool:git_log","toolName":"git_log","msg":"Error in tool:git_log: x"}"#),
        // Envoy AI Gateway.
        ("ship 2/1/2", r#"{"duration":7,"mcp.method.name":"tools/call","mcp.tool.name":"ship","response_code":200,"start_time":"2026-05-01T08:00:00.1Z"}
{"duration":7,"mcp.method.name":"tools/call","mcp.tool.name":"ship","response_code":503,"start_time":"2026-05-01T08:00:00.2Z"}"#),
        // agentgateway.
        ("ship 1/1/1", "2026-05-01T08:00:00.000001Z\tinfo\trequest http.status=200 protocol=mcp mcp.method.name=tools/call \
             gen_ai.tool.name=ship mcp.error.code=-32602 duration=4ms"),
        // ToolHive.
        ("ship 1/1/1", r#"{"msg":"audit_event","audit_id":"1","type":"mcp_tool_call","outcome":"denied","target":{"name":"ship"},"metadata":{"extra":{"duration_ms":1}}}"#),
    ]);
}

#[test]
fn sentences_are_calls() {
    let logs = [
        [
            "[08:00:00.100] INFO (7): tool ship finished in 3ms",
            "[08:00:00.200] ERROR (7): tool ship failed: no stock",
        ],
        ["[success] [shop] Tool `ship` done (3ms)", "[error] [shop] Tool `ship` threw TypeError: x"],
        [
            "2026-05-01 08:00:00.100\tINFO\t/app/a.ts:1\tshop\ttool completed { name: 'ship', ms: 3 }",
            "2026-05-01 08:00:00.200\tERROR\t/app/a.ts:2\tshop\ttool failed { name: 'ship' }",
        ],
        [
            "[2026-05-01T08:00:00.100] [INFO] tools - ship ok 3 ms",
            "[2026-05-01T08:00:00.200] [WARN] tools - ship error: x",
        ],
        [
            "2026-05-01 08:00:00 info: Executed tool ship in 0.3s",
            "2026-05-01 08:00:00 error: Tool failed: ship - x",
        ],
        [
            "🔧 Tool called: ship {\"status\":\"failed\"}\n✅ ship completed in 3ms",
            "🔧 Tool called: ship {}\n❌ ship failed: Tool x not found",
        ],
        ["[TOOL] ship({\"a\":1}) → ✓ 3ms", "[TOOL] ship({}) → ✗ no stock"],
        [
            "2026/05/01 08:00:00 INFO tool call name=ship took=3ms",
            "2026/05/01 08:00:00 WARN tool call name=ship err=closed",
        ],
        [
            "Running tool ship\nExecuting tool: ship\nTool ship done: 4 rows in 3ms",
            "Running tool ship\nError in tool ship: x\nTool ship failed",
        ],
    ]
    .map(|[success, failure]| [success, failure, success, success].join("\n"));
    assert_totals(&logs.each_ref().map(|log| ("ship 4/1/3", log.as_str())));
    assert_totals(&[
        ("ship 1/0/1", "tool ship done in 3ms"),
        ("ship 0/3/0", &"Error in tool ship: x\n".repeat(3)),
    ]);
}

#[test]
fn other_sentences_are_no_calls_however_often_they_occur() {
    let logs = [
        "Registered tool ship in 3ms",
        "✅ Tool get_stock registered successfully",
        "✅ Tool: get_stock",
        "Tool get_stock failed to load",
        "Tool discovery completed in 3ms",
        "Tool call failed: connection refused",
        "Tool call failed: connection timed out",
        "Tool call result: fine",
        "Tool get_stock failed, retrying in 3s",
        "nightly_backup completed in 3s",
        "Tool execution completed normally in 3ms",
        "tool call permitted",
        "pool main started",
        "Starting tool manager",
        "tool worker started",
        "Tool indexing completed",
        "Error in tool lookup: no index",
        "Received tool definitions",
        "the build tool make finished in 3s",
        "RuntimeError: tool ship failed",
    ]
    .map(|line| format!("{line}\n").repeat(4));
    assert_totals(&logs.each_ref().map(|log| ("", log.as_str())));
}

#[test]
fn recorded_sentences_need_no_rules() {
    let mut wrong = Vec::new();
    for case in cases() {
        let file = case["file"].as_str().expect("a file");
        if ["hooks-log", "middleware-log", "winston-printf", "-console."]
            .iter()
            .any(|part| file.contains(part))
        {
            check(&case, &run(&*extract_with(""), &read(file), &[]), &mut wrong);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn go_sdk_middleware_counts_error_results() {
    let call = |name: &str, failed: bool| {
        format!(
            "level=INFO msg=\"MCP method started\" method=tools/call session_id=s1\n\
             level=INFO msg=\"Calling tool\" name={name} args={{}}\n\
             level=INFO msg=\"MCP method completed\" method=tools/call session_id=s1 duration_ms=7\n\
             level=INFO msg=\"tool result\" isError={failed}\n"
        )
    };
    let text = [call("pack", false), call("ship", true), call("pack", false)].concat();
    assert_eq!(counted(&*extract_with(""), text.as_bytes()).0, [3, 1, 3]);
}

/// Returns a Python log line for each message, `step` seconds apart.
fn python_log<'a>(step: usize, messages: impl IntoIterator<Item = &'a str>) -> String {
    let line = |(at, message): (usize, &str)| {
        let (minute, second) = (at * step / 60, at * step % 60);
        format!("2026-03-02 10:{minute:02}:{second:02},250 - shop - INFO - {message}\n")
    };
    messages.into_iter().enumerate().map(line).collect()
}

/// A failed call, as the generator has made it or as an event reports it.
#[derive(Debug, PartialEq)]
struct Failure {
    tool: String,
    class: String,
    message: String,
}

#[test]
fn a_call_has_its_name_outcome_and_cause_wherever_it_stands() {
    // The start, the success and the failure of a call.
    let styles = [
        ["Tool called: TOOL", "Tool finished: TOOL", "Tool failed: TOOL - CAUSE"],
        ["Calling tool: TOOL", "Tool TOOL done (3ms)", "Error in tool TOOL: CAUSE"],
        ["Running tool TOOL", "", "Error in tool TOOL: CAUSE"],
        ["Handler called: call_tool TOOL with {}", "Tool TOOL succeeded", "Tool TOOL threw: CAUSE"],
        ["Executing tool TOOL", "✅ TOOL completed in 3ms", "❌ TOOL failed: CAUSE"],
        ["Invoking tool 'TOOL'", "", "Error calling tool 'TOOL': CAUSE"],
        ["", "tool TOOL finished in 3ms", "tool TOOL failed after 3ms: CAUSE"],
        ["", "Executed tool TOOL in 0.3s", "tool TOOL failed: CAUSE"],
    ];
    let causes = [("tool", "the card has expired"), ("timeout", "the shelf timed out")];
    let extract = extract_with("");
    for seed in 0..320 {
        let mut random = fastrand::Rng::with_seed(seed);
        let [start, success, failure] = styles[seed as usize % styles.len()];
        let (step, has_sdk_lines) = ([0, 1, 5, 60][random.usize(..4)], random.bool());
        let mut outcomes = Vec::from_iter((0..random.usize(1..8)).map(|_| random.bool()));
        // A log with nothing but such failures cannot show whether it has all calls.
        let needs_success = start.is_empty() && !failure.contains("3ms");
        if needs_success {
            outcomes.push(false);
        }

        let (mut log, mut calls, mut failures) = (String::new(), Vec::new(), Vec::new());
        for (at, &fails) in outcomes.iter().enumerate() {
            let tool = ["find_book", "lendBook", "renew-card"][random.usize(..3)];
            let (class, cause) = causes[random.usize(..causes.len())];
            let [start, end] = [start, if fails { failure } else { success }]
                .map(|line| line.replace("TOOL", tool).replace("CAUSE", &format!("{cause} ({at})")));
            // The SDK's line counts its call without a name, unless a sentence claims it within the timeout.
            let is_claimed = !needs_success || step < 5;
            let request =
                if has_sdk_lines && is_claimed { "Processing request of type CallToolRequest" } else { "" };
            let (minute, second) = (at * step / 60, at * step % 60);
            for line in [request, &start, &end].into_iter().filter(|line| !line.is_empty()) {
                log += &format!("2026-03-02 10:{minute:02}:{second:02},250 - shop - INFO - {line}\n");
            }
            calls.push(tool.to_owned());
            if fails {
                failures.push(Failure { tool: tool.to_owned(), class: class.to_owned(), message: end });
            }
        }

        let events = run(&*extract, log.as_bytes(), &[]);
        assert_eq!(run(&*extract, log.as_bytes(), &[1; 30]), events, "{log}");
        let mut counted =
            Vec::from_iter(events.iter().filter(|event| event.call).map(|event| event.tool.clone()));
        counted.sort();
        calls.sort();
        assert_eq!(counted, calls, "{log}");
        let failed = events.into_iter().filter(|event| !event.error.is_empty());
        let failed =
            failed.map(|event| Failure { tool: event.tool, class: event.error, message: event.message });
        assert_eq!(Vec::from_iter(failed), failures, "{log}");
    }
}

#[test]
fn quoted_data_is_no_call() {
    let messages = [
        "Executing SELECT query: select count() from jobs where tool='search' and status='failed'",
        "executing select * from jobs where (tool='search' or tool='drill')",
        "executing UPDATE jobs SET status='failed', tool='drill'",
        "Running select 1 from logs where line like '%tool_call: ship%'",
        r#"SQL: insert into t values ('{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"ship"}}')"#,
        r#"Executing search with filters {"tool": "drill", "limit": 5}"#,
        "Executing search for {'tool': 'drill', 'status': 'failed'}",
        "Request received params={\"tool\":\"drill\"}",
        "Executing search, filter: { tool: 'drill' }",
        r#"Query result: {"tool":"drill","status":"failed","duration_ms":3}"#,
        "Request from 10.0.0.1, User-Agent: probe/1.0 (tool=scan; status=failed)",
        "Request from 10.0.0.1, User-Agent: tool_call: scan",
        "GET /search?q=tool_call:ship,tool=drill 200",
        "File content: 09:00:00 INFO Tool 'ship' completed in 12.00ms",
        "Read \"INFO: Error calling tool 'ship'\" from app.log",
        "Running SELECT * FROM a JOIN b ON tool='search'",
        "Executing search: tool=drill status=failed",
        r#"Executing insert {"tool": "drill", "status": "failed"}"#,
        r#"Executing LogQL {app="x", tool="search"}"#,
        "Request completed user_agent=Mozilla/5.0 (tool=scan; status=error) status=200",
        "Wrote file /a.log: INFO Tool 'ship' completed in 12.00ms",
        r#"File content: {"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"ship"}}"#,
        "Matched line: tool ship failed after 3ms",
        "File contents:\n    tool_call: ship\n    tool: \"drill\"",
    ]
    .map(|message| python_log(5, [message; 4]));
    assert_totals(&messages.each_ref().map(|log| ("", log.as_str())));
    let lines = [
        r#"10.0.0.1 - - [02/Mar/2026:10:00:00 +0000] "GET / HTTP/1.1" 200 5 "-" "probe tool=scan status=failed tool_error: a x""#,
        r#"{"status":200,"user_agent":"tool_call: scan"}"#,
        r#"info: Executing search with filters {"tool":"drill"}"#,
        r#"{"jsonrpc":"2.0","id":2,"result":{"contents":[{"text":"INFO Tool 'ship' completed in 12.00ms"}]}}"#,
        r#"sent {"result":{"contents":[{"text":"{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"tools/call\"}"}]},"jsonrpc":"2.0","id":2}"#,
        r#"sent {"jsonrpc":"2.0","id":2,"result":{"content":[{"text":"a\ntool_error: ship x"}]}}"#,
    ];
    assert_totals(&lines.map(|line| ("", line)));
    assert_totals(&[
        ("grep 1/0/0", "Handler called: call_tool grep with {'message': 'tool_error: ship x'}"),
        (
            "sql 1/0/1",
            "tool call finished tool=sql query=select 1 from t where status='failed' duration_ms=3",
        ),
        ("ship 2/1/1", "done tool=ship duration_ms=3\nnoise\nRate limit exceeded tool=ship status=denied"),
        ("query 1/0/1", "Tool result: tool=query args={\"status\":\"failed\"} duration_ms=3"),
    ]);
}

#[test]
fn equal_request_ids_of_different_sessions_are_different_calls() {
    let record = |second: usize, at: usize, session: &str| {
        let outcome = if at.is_multiple_of(2) { "finished" } else { "failed" };
        format!(
            "{{\"time\":\"2026-01-05T10:00:0{second}Z\",\"msg\":\"tool call {outcome}\",\"tool\":\"add\",\"request_id\":1,{session}\"duration_ms\":{at}}}\n"
        )
    };
    let at_once: String = (0..4).map(|at| record(0, at, &format!("\"mcp.session.id\":\"s{at}\","))).collect();
    let in_turn: String = (0..4).map(|at| record(at, at, "")).collect();
    let request = |head: &str, tool: &str| {
        format!(
            "{head} received {{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"tools/call\",\"params\":{{\"name\":\"{tool}\"}}}}\n"
        )
    };
    let crossed = request("session a1", "add")
        + &request("session b2", "ship")
        + r#"session b2 sent {"jsonrpc":"2.0","id":1,"result":{"isError":true}}"#;
    assert_totals(&[
        ("add 4/2/4", &at_once),
        ("add 4/2/4", &in_turn),
        ("add 1/0/0, ship 1/1/0", &crossed),
        ("add 2/0/0", &(request("[3fa9-c1]", "add") + &request("[b07e-dd]", "add"))),
    ]);
}

#[test]
fn names_are_found_in_nested_objects_and_under_dotted_keys() {
    let named = [
        r#"{"msg":"done","mcp.request.tool_name":"ship","mcp.request.duration_ms":3,"mcp.request.status":"failed"}"#,
        r#"{"msg":"done","com.acme.mcp.tool.name":"ship","duration_ms":3,"outcome":"tool_error"}"#,
        r#"{"msg":"done","attributes.gen_ai.tool.name":"ship","duration_ms":3,"status":"ValidationError"}"#,
        r#"{"msg":"done","toolCall":{"name":"ship","durationMs":3,"result":{"isError":true}}}"#,
        r#"{"msg":"done","request":{"tool":"ship"},"duration_ms":3,"result":"invalid_params"}"#,
        r#"{"msg":"tool call finished","info":{"tool":"ship","duration_ms":3,"success":false}}"#,
        r#"{"msg":"done","method":"tools/call","params":{"name":"ship"},"duration_ms":3,"outcome":"error"}"#,
        r#"{"action":{"operation":"tools/call","name":"ship"},"outcome":{"status":"failure","durationMs":3}}"#,
        r#"{"msg":"done","acme.tool_name":"ship","duration_ms":3,"ok":false}"#,
        r#"{"msg":"done","mcp":{"tool":{"call":{"name":"ship"}}},"duration_ms":3,"ok":false}"#,
        r#"{"msg":"done","mcp.method":"tools/call","mcp.request.params.name":"ship","duration_ms":3,"ok":false}"#,
        "level=info msg=done app.mcp.tool=ship duration_ms=3 outcome=execution_failed",
    ];
    assert_totals(&named.map(|line| ("ship 1/1/1", line)));
    assert_totals(&[
        (
            "",
            r#"{"msg":"order saved","order":{"tool":{"name":"drill"},"tool_name":"drill"},"duration_ms":3}"#,
        ),
        (
            "",
            r#"{"msg":"tool call started","request":{"arguments":{"tool":"drill"}},"args.tool_name":"drill"}"#,
        ),
        (
            "ship 1/0/1",
            r#"{"tool":"ship","duration_ms":3,"outcome":"no_error","result":{"status":"failed"}}"#,
        ),
    ]);
}

#[test]
fn capitalised_names_are_tools_but_reasons_are_not() {
    let log = |name: &str| {
        format!("Tool executed: {name} (3ms)\n").repeat(3) + &format!("Tool execution failed: {name} (4ms)")
    };
    assert_totals(&[
        ("ListIndexTool 4/1/4", &log("ListIndexTool")),
        ("Search 4/1/4", &log("Search")),
        ("GetIssue 3/0/0", &"Calling tool GetIssue\n".repeat(3)),
    ]);
    let others = [
        "Tool call failed: Timeout after 30s",
        "Tool call failed: TypeError (3ms)",
        "Tool error: OpenSearch is unreachable",
        "GitHub tool call failed",
        "Tool Discovery completed in 3ms",
    ]
    .map(|line| format!("{line}\n").repeat(4));
    assert_totals(&others.each_ref().map(|log| ("", log.as_str())));
}

#[test]
fn logs_of_clients_are_recognised() {
    assert_totals(&[
        (
            "ship 0/1/0",
            "2026-03-02 10:00:01 error: [MCP][User: 7][shop][ship] Tool call failed This operation was aborted",
        ),
        ("", "2026-03-02 10:00:01 error: [MCP][User: 7][shop] Tool call failed This operation was aborted"),
        (
            "? 1/0/0",
            r#"2026-03-02T10:00:00.000Z [shop] [info] Message from client: method="tools/call" id=0 params { metadata: undefined }"#,
        ),
    ]);
}

#[test]
fn request_printed_with_and_without_its_id_counts_once() {
    let printed = "handling { method: 'tools/call', params: { name: 'ship' } }\n";
    let sent =
        "received {\"jsonrpc\":\"2.0\",\"id\":4,\"method\":\"tools/call\",\"params\":{\"name\":\"ship\"}}\n";
    let end = "done { content: [], isError: true }\nsent {\"jsonrpc\":\"2.0\",\"id\":4,\"result\":{\"isError\":true}}\n";
    assert_totals(&[("ship 2/2/0", &[printed, sent, end, sent, printed, end].concat())]);
}

#[test]
fn failure_in_a_mounted_server_counts_once() {
    let twice = "Error calling tool 'get'\nError calling tool 'jira_get'\n";
    let thrice = format!("{twice}Error calling tool 'hub_jira_get'\n");
    let start = |tool: &str| format!("Handler called: call_tool {tool} with {{}}\n");
    assert_totals(&[
        ("get 0/2/0", &twice.repeat(2)),
        ("get 0/2/0", &thrice.repeat(2)),
        ("hub_jira_get 2/2/0", &(start("hub_jira_get") + &thrice).repeat(2)),
        ("get 0/1/0, jira_get 2/1/2", &format!("{twice}Tool 'jira_get' failed after 3ms: x\n").repeat(2)),
        // Separate tools whose names only look alike.
        ("get 1/1/0, jira_get 1/1/0", &[&start("get"), &start("jira_get"), twice].concat()),
        ("get 0/1/0, jira_get 0/1/0", &python_log(10, twice.lines())),
    ]);
}

/// The response of a stdio server to call `id`.
fn response(id: usize, failed: bool) -> String {
    format!(
        "{{\"result\":{{\"content\":[{{\"text\":\"tool_call: x\"}}],\"isError\":{failed}}},\"jsonrpc\":\"2.0\",\"id\":{id}}}\n"
    )
}

#[test]
fn results_on_standard_output_count_once_beside_any_format() {
    let styles = [
        ["", "", ""],
        ["tool_call: ship\n", "", "tool_error: ship x\n"],
        ["tool_call: ship\n", "", ""],
        ["Processing request of type CallToolRequest\n", "", "Error calling tool 'ship'\n"],
        ["Handler called: call_tool ship with {}\n", "", "Error calling tool 'ship'\n"],
        ["", "", "Tool 'ship' raised an unexpected exception\n"],
        ["", "Tool 'ship' completed in 3ms\n", "Tool 'ship' failed after 3ms: x\n"],
        ["", "done tool=ship duration_ms=3\n", "done tool=ship duration_ms=3 error=x\n"],
        ["Calling tool: ship\n", "", ""],
        ["Calling tool: ship\n", "Tool ship done (3ms)\n", "Error in tool ship: x\n"],
        ["", "Tool ship done (3ms)\n", "Error in tool ship: x\n"],
    ];
    let extract = extract_with("");
    let mut wrong = Vec::new();
    for (style, seed) in styles.into_iter().flat_map(|style| (0..24).map(move |seed| (style, seed))) {
        let mut random: u64 = seed;
        let mut pick = |choices: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 40) as usize % choices
        };
        let (mut log, mut times, mut expected) = (String::new(), Vec::new(), BTreeMap::new());
        // Seconds between calls, or no times.
        let step = [None, Some(1), Some(5), Some(60)][seed as usize % 4];
        for id in 0..if seed < 4 { 100 } else { 1 + pick(12) } {
            let (tool, failed) = (["ship", "quote"][pick(2)], pick(3) == 0);
            let own = [style[0], style[1 + usize::from(failed)]].map(|line| line.replace("ship", tool));
            let name = if own.concat().contains(tool) { tool } else { "" };
            let [calls, errors] = expected.entry(name).or_insert([0, 0]);
            (*calls, *errors) = (*calls + 1, *errors + u32::from(failed));
            let mut lines = own.to_vec();
            lines.insert(pick(3), response(id, failed));
            for (at, line) in lines.iter().filter(|line| !line.is_empty()).enumerate() {
                log += line;
                times.extend(step.map(|step| (1_800_000_000 + step * id as i64) * 1_000_000_000 + at as i64));
            }
        }
        let events = feed(&*extract, log.as_bytes(), Feed { times: &times, ..Feed::default() });
        let mut found = BTreeMap::new();
        for event in events.iter().filter(|event| event.call || !event.error.is_empty()) {
            let [calls, errors] = found.entry(&*event.tool).or_insert([0, 0]);
            (*calls, *errors) =
                (*calls + u32::from(event.call), *errors + u32::from(!event.error.is_empty()));
        }
        if found != expected {
            wrong.push(format!("{style:?}, seed {seed}: found {found:?}, expected {expected:?}"));
        }
        let pieces = Feed { times: &times, pieces: &[3; 20], ..Feed::default() };
        assert_eq!(feed(&*extract, log.as_bytes(), pieces), events, "{style:?}, seed {seed}");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_totals(&[
        ("ship 10/0/0", &(response(1, false).repeat(10) + &"tool_call: ship\n".repeat(10))),
        ("ship 100/0/0", &("tool_call: ship\n".repeat(100) + &response(1, false).repeat(100))),
        ("", r#"{"jsonrpc":"2.0","id":1,"result":{"role":"assistant","content":[],"model":"m"}}"#),
        ("", r#"{"jsonrpc":"2.0","id":1,"result":{"action":"accept","content":{}}}"#),
    ]);
}

#[test]
fn result_counts_soon_while_the_input_stays_open() {
    let log = response(1, false) + "later\nlast\n";
    let start = 1_800_000_000_000_000_000;
    for first in [start, NO_TIME] {
        let how = Feed {
            pieces: &[1, 1],
            times: &[first, start, start + 4_000_000_000],
            clock: true,
            deployment: None,
        };
        let events = feed(&*extract_with(""), log.as_bytes(), how);
        assert_eq!(events.iter().map(|event| event.call).collect::<Vec<_>>(), [false, false, true, false]);
    }
}

#[test]
fn result_before_the_first_call_line_counts_once() {
    let line = r#"{"time":"2026-01-05T10:00:00.125Z","level":"warn","logger":"mcpp.wrap","message":"tool call failed","service.name":"shop","mcpp.call":"5f-1","gen_ai.tool.name":"ship","duration_ms":12.5}"#;
    assert_totals(&[
        ("ship 1/1/1", &(response(1, true) + line)),
        ("ship 1/1/1", &["Tool 'ship' completed in 1.0ms\n", &response(1, true), line].concat()),
    ]);
}

#[test]
fn stray_line_does_not_silence_a_tool() {
    let strays = [
        r#"Refused: {"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"ship"}}"#,
        "Tool 'ship' completed in 3ms",
        "tool_call: ship",
        "tool_error: ship x",
        "tool call finished tool=ship duration_ms=3 ok=true",
        "event=request_success method=tools/call duration_ms=3",
    ];
    // The lines of a success and of a failure, and whether they have durations.
    let styles = [
        (
            "Handler called: call_tool ship with {}",
            "Handler called: call_tool ship with {}\nError calling tool 'ship'",
            0,
        ),
        (
            "tool_call: ship\ntool_duration: ship 3ms",
            "tool_call: ship\ntool_error: ship x\ntool_duration: ship 3ms",
            20,
        ),
        ("done tool=ship duration_ms=3", "done tool=ship duration_ms=3 error=x", 20),
        ("Calling tool: ship\nTool ship done (3ms)", "Calling tool: ship\nTool ship failed after 3ms: x", 20),
        (
            "Processing request of type CallToolRequest",
            "Processing request of type CallToolRequest\nError calling tool 'ship'",
            0,
        ),
    ];
    let mut wrong = Vec::new();
    for (stray, (success, failure, durations)) in
        strays.into_iter().flat_map(|stray| styles.map(|style| (stray, style)))
    {
        for (step, position) in [(0, 0), (1, 0), (40, 0), (5, 10)] {
            let mut calls: Vec<&str> =
                (0..20).map(|at| if at % 4 == 0 { failure } else { success }).collect();
            calls.insert(position, stray);
            let timed = |(at, call): (usize, &&str)| {
                let stamp =
                    format!("2026-03-02 10:{:02}:{:02},250 INFO shop.app:", at * step / 60, at * step % 60);
                call.lines().map(|line| format!("{stamp} {line}\n")).collect::<String>()
            };
            let log: String = calls.iter().enumerate().map(timed).collect();
            let found = counted(&*extract_with(""), log.as_bytes()).0;
            if (0..3)
                .any(|signal| !matches!(found[signal].checked_sub([20, 5, durations][signal]), Some(0 | 1)))
            {
                wrong.push(format!("{stray:?} at {position}, {success:?} every {step} s: {}", totals(&log)));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn precedence_lapses_when_a_format_ends_but_not_in_a_burst() {
    let (start, end) = ("Handler called: call_tool ship with {}", "Tool 'ship' completed in 3ms");
    let switched = python_log(20, [[end; 20], [start; 20]].concat());
    let many = format!("{end}\n") + &"tool_call: ship\n".repeat(1000);
    let burst = format!("tool_call: ship\n{end}\n")
        + &"tool_call: ship\n".repeat(100)
        + &format!("{end}\n").repeat(100);
    assert_totals(&[("ship 40/0/20", &switched), ("ship 1000/0/1", &many), ("ship 101/0/101", &burst)]);
}

#[test]
fn call_line_inside_a_record_of_the_server_counts() {
    let line = r#"{"time":"2026-01-05T10:00:00.125Z","level":"warn","logger":"mcpp.wrap","message":"tool call failed","mcpp.call":"5f-1","gen_ai.tool.name":"ship","duration_ms":12.5,"error.type":"cancelled"}"#;
    let logs = [
        ("ERROR:shop:broken\nTraceback (most recent call last):", "  File \"shop.py\", line 9, in ship"),
        ("{\n  \"a\": [", "  ]\n}"),
        ("[#|2026-01-05T10:00:00.000+0000|INFO|glassfish|shop|_ThreadID=1;|", "text|#]"),
    ]
    .map(|(before, after)| format!("{before}\n{line}\n{after}"));
    assert_totals(&logs.each_ref().map(|log| ("ship 1/1/1", log.as_str())));
}
