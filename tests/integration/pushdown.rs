//! Pushdown does not change results: runs fifty filters over all recorded logs, with and without it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mcpp::base::event::{
    Batch, Buffer, DynStageState, EventKey, Field, FlushReason, Identity, NO_TIME, PartitionId, Row,
    SharedOrigin, Span, Text, Value,
};
use mcpp::base::event::{escape, time::to_rfc3339};
use mcpp::pipeline::plan::{CheckOptions, Plan, PlannedStage};
use mcpp::pipeline::sources::shared::DynDecoder;
use mcpp::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, JsonFile};
use mcpp::pipeline::stages::Stage;

const FILTERS: [&str; 50] = [
    "level >= WARN",
    "level == ERROR",
    "level in [INFO, ERROR]",
    "level < INFO",
    "not level >= INFO",
    "exists(level)",
    "message contains \"quota\"",
    "message contains \"Error\"",
    "message contains \"Processing request\"",
    "message contains \"CallToolRequest\"",
    "message contains \"tools/call\"",
    "message contains \"tool\" and level >= INFO",
    "message contains \"tool\" or level >= ERROR",
    "not message contains \"tool\"",
    "message contains \"Traceback (most recent call last)\"",
    "message contains \"read_file\"",
    "message contains \"\\\"method\\\"\"",
    "message contains \"jsonrpc\" and not message contains \"result\"",
    "message contains \"a\"",
    "message starts_with \"Starting\"",
    "message starts_with \"Tool \"",
    "message ends_with \"failed\"",
    "message ends_with \"]\"",
    "message matches \"(?i)error|fail\"",
    "message matches \"POST /mcp\"",
    "message matches \"[0-9]+ms\"",
    "message matches \"completed in [0-9.]+ms\"",
    "message matches \"^Call\"",
    "message matches \"HTTP/1.1\\\" (200|202|404)\"",
    "message matches \"session[_-]id|sessionId\"",
    "message == \"Application startup complete.\"",
    "message != \"Application startup complete.\"",
    "message in [\"Waiting for application startup.\", \"Application startup complete.\"]",
    "raw contains \"INFO\"",
    "raw contains \"uvicorn\"",
    "logger contains \"fastmcp\"",
    "logger == \"mcp.server.lowlevel.server\"",
    "exists(logger) and level == INFO",
    "exists(tool.name)",
    "tool.call",
    "exists(tool.error)",
    "tool.name == \"divide\"",
    "tool.duration > 1ms",
    "tool.name == \"divide\" or level >= ERROR",
    "exists(tool.name) and message contains \"failed\"",
    "exists(tool.name) or message contains \"startup\"",
    "tool == \"divide\"",
    "method == \"tools/call\" or event contains \"request\"",
    "level.text == \"info\"",
    "level >= WARN and message contains \"deprecat\"",
];

fn outputs() -> Vec<PathBuf> {
    fn walk(dir: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|ending| ending == "log" || ending == "txt") {
                found.push(path);
            }
        }
    }
    let mut found = Vec::new();
    walk(Path::new("fixtures/samples"), &mut found);
    found.sort();
    assert!(found.len() > 100);
    found
}

fn plan(at: usize, filter: &str, pushdown: bool) -> (Vec<PlannedStage>, bool) {
    let extract = if at.is_multiple_of(2) || filter.contains("tool.") { "{ extract: tools }, " } else { "" };
    // Each run would search the same short logs for their layouts again, which takes most of the time.
    let parse = if at.is_multiple_of(7) { "auto" } else { "{ unwrap: false }" };
    let filter = serde_json::to_string(filter).unwrap();
    let text = format!(
        "sources: {{ a: {{ file: {{ paths: [a.log] }} }} }}
stages: [ {{ parse: {parse} }}, {extract}{{ filter: {filter} }} ]
sinks: {{ out: {{ blackhole: {{}} }} }}\n"
    );
    let checked =
        Plan::from_text("pushdown.yaml", &text, &CheckOptions { pushdown, ..CheckOptions::default() });
    let searched = !checked.explain.to_json()["searched"].is_null();
    let look = Default::default();
    let plan = checked.plan.unwrap_or_else(|| panic!("{filter}: {}", checked.report.to_text(look)));
    (plan.stages, searched)
}

/// Runs a log through the stages in batches of `lines_each` lines and returns the events as text.
fn run(stages: &[PlannedStage], text: &[u8], lines_each: usize) -> Vec<String> {
    let partition = Arc::new(PartitionId {
        key: "test".into(),
        name: "test".into(),
        path: None,
        identity: Identity::File,
        origin: Arc::new(SharedOrigin::default()),
    });
    let mut memories = start(stages);
    let lines: Vec<&[u8]> = text.split_inclusive(|b| *b == b'\n').collect();
    let (mut shown, mut seq) = (Vec::new(), 0);
    for piece in lines.chunks(lines_each) {
        let mut bytes = Vec::new();
        let mut rows = Vec::new();
        for line in piece {
            let raw = Span::in_buf(bytes.len(), bytes.len() + line.strip_suffix(b"\n").unwrap_or(line).len());
            bytes.extend_from_slice(line);
            seq += 1;
            rows.push(Row {
                raw,
                message: raw,
                engine_time: NO_TIME,
                timestamp: NO_TIME,
                key: EventKey { seq, index: 0 },
                position: seq,
                records: 1,
                ..Row::default()
            });
        }
        let mut batch = Batch::new(partition.clone(), Text::new(Buffer { bytes, lease: None }));
        batch.rows = rows;
        pass(stages, &mut memories, &mut batch, None);
        show(&batch, &mut shown);
    }
    let mut batch = Batch::new(partition, Text::default());
    pass(stages, &mut memories, &mut batch, Some(FlushReason::EndOfInput));
    show(&batch, &mut shown);
    shown
}

fn start(stages: &[PlannedStage]) -> Vec<Option<Box<dyn DynStageState>>> {
    let start = |stage: &PlannedStage| match &stage.stage {
        Stage::Map(_) | Stage::Aggregator(_) => None,
        Stage::Scan(scan) => Some(scan.new_state()),
    };
    stages.iter().map(start).collect()
}

/// Frames a log like Docker, on both streams and interleaved with unrelated lines. Some timestamps are equal.
fn framed(text: &[u8], mut random: u64) -> Vec<Vec<u8>> {
    let mut draw = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) % below
    };
    let mut time = 1_790_000_000_000_000_000;
    let (mut stream, mut framed) = ("stdout", Vec::new());
    let mut frame = |line: &[u8], stream: &str, time: i64, whole: bool| {
        let mut out = br#"{"log":""#.to_vec();
        escape::escape_into(line, &mut out);
        out.extend_from_slice(if whole { b"\\n" } else { b"" });
        out.extend_from_slice(
            format!("\",\"stream\":\"{stream}\",\"time\":\"{}\"}}\n", to_rfc3339(time)).as_bytes(),
        );
        framed.push(out);
    };
    for line in text.split(|b| *b == b'\n') {
        while draw(3) > 0 {
            time += [0, 1_000, 70_000, 2_000_000, 300_000_000, 4_000_000_000]
                [draw(6) as usize % (2 + draw(5) as usize)];
            let theirs = [
                "2026-11-22 10:00:00,123 INFO server: request ok",
                "2026-11-22T10:00:00.123456Z DEBUG session_0 is idle ",
                "2026-11-22 10:00:01,5 INFO",
                "2026-11-22 10:00:01 INFO",
                "2026-11-22 is a day",
                "2026-11-22 10:00:02 ERROR failed to read {",
                "{\"level\":\"info\",\"msg\":\"a request\"}",
                "tool_call: divide {}",
                "/srv/app.mjs:12",
            ];
            // Mostly lines that the prefilter can skip.
            let which = if draw(4) > 0 { draw(2) } else { draw(theirs.len() as u64) };
            frame(
                theirs[which as usize].as_bytes(),
                if draw(5) == 0 { "stderr" } else { stream },
                time,
                draw(60) > 0,
            );
        }
        if draw(20) == 0 {
            stream = if stream == "stdout" { "stderr" } else { "stdout" };
        }
        time += 10_000 * draw(3) as i64;
        frame(line, stream, time, true);
    }
    framed
}

/// Runs a Docker log through the decoder and stages like a lane and returns the events as text.
fn run_framed(stages: &[PlannedStage], lines: &[Vec<u8>], lines_each: usize) -> Vec<String> {
    let partition = Arc::new(PartitionId {
        key: "test".into(),
        name: "test".into(),
        path: None,
        identity: Identity::Container,
        origin: Arc::new(SharedOrigin::default()),
    });
    let mut memories = start(stages);
    let decoder = JsonFile::new(DEFAULT_LINE_LIMIT);
    let mut decoded = DynDecoder::start(&decoder);
    let (mut shown, mut seq) = (Vec::new(), 0);
    for piece in lines.chunks(lines_each) {
        let mut batch =
            Batch::new(partition.clone(), Text::new(Buffer { bytes: piece.concat(), lease: None }));
        seq = DynDecoder::decode(&decoder, &mut *decoded, &mut batch, seq);
        pass(stages, &mut memories, &mut batch, None);
        show(&batch, &mut shown);
    }
    let mut batch = Batch::new(partition, Text::default());
    pass(stages, &mut memories, &mut batch, Some(FlushReason::EndOfInput));
    show(&batch, &mut shown);
    shown
}

fn pass(
    stages: &[PlannedStage],
    memories: &mut [Option<Box<dyn DynStageState>>],
    batch: &mut Batch,
    end: Option<FlushReason>,
) {
    for (stage, memory) in stages.iter().zip(memories) {
        match (&stage.stage, memory) {
            (Stage::Map(map), _) => map.apply(batch),
            (Stage::Scan(scan), Some(memory)) => {
                scan.apply(&mut **memory, batch, 0);
                if let Some(end) = end {
                    scan.flush(&mut **memory, batch, 0, end);
                }
            }
            (Stage::Scan(_), None) => panic!("a Scan has a Memory"),
            (Stage::Aggregator(_), _) => panic!("aggregators are in branches"),
        }
    }
}

fn show(batch: &Batch, shown: &mut Vec<String>) {
    let fields = [
        Field::MESSAGE,
        Field::TIMESTAMP,
        Field::TOOL_NAME,
        Field::TOOL_CALL,
        Field::TOOL_ERROR,
        Field::TOOL_DURATION,
    ];
    for row in batch.alive() {
        let Row { key, position: place, engine_time, level, .. } = batch.rows[row];
        let mut text = format!("{key:?} {place} {engine_time} {level:?}");
        for field in fields {
            let value = batch.value(row, field);
            let part = match value {
                Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
                Value::Escaped(text) => {
                    let mut plain = Vec::new();
                    mcpp::base::event::escape::unescape_into(text, &mut plain);
                    String::from_utf8_lossy(&plain).into_owned()
                }
                other => format!("{other:?}"),
            };
            text.push_str(" | ");
            text.push_str(&part);
        }
        shown.push(text);
    }
}

#[test]
fn pushdown_does_not_change_results() {
    let outputs: Vec<(PathBuf, Vec<u8>)> =
        outputs().into_iter().map(|path| (path.clone(), std::fs::read(&path).unwrap())).collect();
    let (mut searched, mut passed, mut wrong) = (0, 0, Vec::new());
    for (at, filter) in FILTERS.iter().enumerate() {
        let (with, is_searched) = plan(at, filter, true);
        let (without, never) = plan(at, filter, false);
        assert!(!never);
        searched += usize::from(is_searched);
        for (path, text) in &outputs {
            // Various batch sizes, including the whole file.
            let lines_each = [usize::MAX, 1, 7, 40][at % 4];
            let expected = run(&without, text, lines_each);
            passed += expected.len();
            let found = run(&with, text, lines_each);
            if found != expected {
                let first = expected.iter().zip(&found).find(|(a, b)| a != b);
                wrong.push(format!(
                    "{filter} on {} ({} instead of {}): {first:?}",
                    path.display(),
                    found.len(),
                    expected.len()
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
    assert!(searched >= 10, "only {searched} of the filters are searched for");
    assert!(passed > 10_000, "the filters let nearly nothing pass: {passed}");
}

#[test]
#[ignore = "slow"]
fn pushdown_does_not_change_results_for_docker_logs() {
    let outputs: Vec<(PathBuf, Vec<u8>)> =
        outputs().into_iter().map(|path| (path.clone(), std::fs::read(&path).unwrap())).collect();
    let (mut passed, mut wrong) = (0, Vec::new());
    for (at, filter) in FILTERS.iter().enumerate() {
        let (with, is_searched) = plan(at, filter, true);
        if !is_searched {
            continue;
        }
        let (without, _) = plan(at, filter, false);
        // Each filter runs on every third log, with various batch sizes.
        for (number, (path, text)) in outputs.iter().enumerate().skip(at % 3).step_by(3) {
            let lines = framed(text, (at * 1000 + number) as u64);
            let lines_each = [usize::MAX, 200, 7, 40][number % 4];
            let expected = run_framed(&without, &lines, lines_each);
            let found = run_framed(&with, &lines, lines_each);
            passed += expected.len();
            if found != expected {
                let first = expected.iter().zip(&found).find(|(a, b)| a != b);
                wrong.push(format!("{filter} on {}: {first:#?}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong[..wrong.len().min(5)].join("\n"));
    assert!(passed > 10_000, "the filters let nearly nothing pass: {passed}");
}
