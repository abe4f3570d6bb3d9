use serde_json::json;

use super::*;
use crate::base::event::Level;
use crate::mcp::calls::counts::MAX_TRACKED;
use crate::pipeline::sinks::shared::test_batch::TestBatch;

const MS: i64 = 1_000_000;

fn total(batches: &[&TestBatch], settings: SummarySettings) -> (Summary, SummaryCounts) {
    let summary = Summary::new(settings);
    let (mut scratch, mut total) = (SummaryCounts::default(), SummaryCounts::default());
    for sample in batches {
        summary.absorb(&mut scratch, &sample.batch);
        summary.merge(&mut total, &mut scratch);
    }
    (summary, total)
}

fn demo() -> TestBatch {
    let mut sample = TestBatch::for_deployment("mcp-demo-0127-164730-0a1b2c3d", "demo");
    for ms in [1, 2, 3, 100] {
        sample.log(Level::Info, "done");
        sample.tool("read_file", true, None, Some(ms * MS));
    }
    sample.log(Level::Error, "failed");
    sample.tool("read_file", true, Some("tool"), Some(1201 * MS));
    sample.log(Level::Info, "done");
    sample.tool("find", true, None, None);
    sample.row(b"nothing");
    sample.log(Level::Error, "gone").flags.set(RowFlags::DEAD);
    sample.tool("read_file", true, Some("tool"), Some(MS));
    sample
}

fn errors_only() -> TestBatch {
    let mut sample = TestBatch::for_deployment("fastmcp", "");
    sample.log(Level::Error, "Error calling tool 'broken'");
    sample.tool("broken", false, Some("tool"), None);
    sample
}

fn silent() -> TestBatch {
    let mut sample = TestBatch::for_deployment("node", "");
    sample.row(b"listening");
    sample
}

#[test]
fn table_shows_a_dash_for_unknown_values() {
    let (summary, total) = total(&[&demo(), &errors_only(), &silent()], SummarySettings::default());
    assert_eq!(
        summary.render(&total, false),
        "\
deployment  tool       calls  errors  error %   p50    p95    p99    max
fastmcp     broken         –       1        –     –      –      –      –
demo        read_file      5       1     20.0  3 ms  1.2 s  1.2 s  1.2 s
demo        find           1       0      0.0     –      –      –      –
node        –              –       –        –     –      –      –      –

deployment  ERROR  INFO  no level
fastmcp         1     0         0
demo            1     5         1
node            –     –         1
"
    );
}

#[test]
fn error_count_is_unknown_without_outcomes() {
    let mut sample = TestBatch::for_deployment("calls", "");
    sample.row(b"[SERVER] Handler called: call_tool find");
    sample.tool("find", true, None, None);
    let settings = SummarySettings { levels: false, ..SummarySettings::default() };
    let (summary, total) = total(&[&sample], settings);
    let text = summary.render(&total, false);
    assert_eq!(text.lines().nth(1).unwrap(), "calls       find      1       –        –    –    –    –    –");
}

#[test]
fn call_count_is_unknown_if_only_errors_are_logged() {
    let mut sample = demo();
    sample.log(Level::Error, "Error calling tool 'broken'");
    sample.tool("broken", false, Some("tool"), None);
    let settings = SummarySettings { levels: false, ..SummarySettings::default() };
    let (summary, total) = total(&[&sample], settings);
    let text = summary.render(&total, false);
    assert_eq!(
        text.lines().nth(2).unwrap(),
        "demo        broken         –       1        –     –      –      –      –"
    );
}

#[test]
fn json_omits_unknown_values() {
    let settings = SummarySettings { format: SummaryFormat::Json, ..SummarySettings::default() };
    let (summary, total) = total(&[&demo(), &errors_only(), &silent()], settings);
    let json: serde_json::Value = serde_json::from_str(&summary.render(&total, false)).unwrap();
    assert_eq!(
        json,
        json!({
            "tools": [
                {"deployment": "fastmcp", "tool": "broken", "errors": 1},
                {"deployment": "mcp-demo-0127-164730-0a1b2c3d", "tool": "read_file", "calls": 5, "errors": 1,
                 "durations": 5, "p50_ms": 3.0, "p95_ms": 1201.0, "p99_ms": 1201.0, "max_ms": 1201.0},
                {"deployment": "mcp-demo-0127-164730-0a1b2c3d", "tool": "find", "calls": 1, "errors": 0},
            ],
            "levels": [
                {"deployment": "fastmcp", "ERROR": 1},
                {"deployment": "mcp-demo-0127-164730-0a1b2c3d", "ERROR": 1, "INFO": 5, "none": 1},
                {"deployment": "node", "none": 1},
            ],
        })
    );
}

#[test]
fn merged_lane_totals_equal_a_single_lane() {
    let (summary, one) = total(&[&demo(), &errors_only(), &demo()], SummarySettings::default());
    let (_, mut first) = total(&[&demo()], SummarySettings::default());
    let (_, mut second) = total(&[&errors_only(), &demo()], SummarySettings::default());
    summary.merge(&mut first, &mut second);
    assert_eq!(summary.render(&first, false), summary.render(&one, false));
}

#[test]
fn a_scratch_that_is_not_committed_counts_nothing() {
    let summary = Summary::new(SummarySettings::default());
    let (mut scratch, mut total) = (SummaryCounts::default(), SummaryCounts::default());
    summary.absorb(&mut scratch, &demo().batch);
    summary.merge(&mut total, &mut scratch);
    let once = summary.render(&total, false);
    summary.merge(&mut total, &mut scratch);
    assert_eq!(summary.render(&total, false), once, "a committed scratch is empty");
}

#[test]
fn keys_are_bounded_and_nothing_is_lost() {
    let mut sample = TestBatch::for_deployment("hostile", "");
    for n in 0..MAX_TRACKED + MAX_ROWS {
        sample.row(b"call");
        sample.tool(&format!("tool{n}"), true, None, None);
    }
    let many: Vec<TestBatch> = (0..2 * MAX_ROWS)
        .map(|n| {
            let mut sample = TestBatch::for_deployment(&format!("d{n}"), "");
            sample.log(Level::Info, "x");
            sample
        })
        .collect();
    let mut batches = vec![&sample];
    batches.extend(&many);
    let (_, total) = total(&batches, SummarySettings::default());
    let tools = total.tools.rows();
    assert_eq!(tools.len(), MAX_TRACKED + 1);
    assert_eq!(tools.iter().map(|tool| tool.value.calls).sum::<u64>(), (MAX_TRACKED + MAX_ROWS) as u64);
    assert_eq!(total.deployments.list.len(), MAX_ROWS + 1);
    let events: u64 = total.deployments.list.iter().flat_map(|d| d.levels).sum();
    assert_eq!(events, (MAX_TRACKED + 3 * MAX_ROWS) as u64);
}

#[test]
fn only_errors_are_red() {
    let (summary, total) = total(&[&demo()], SummarySettings::default());
    let text = summary.render(&total, true);
    let red: Vec<&str> =
        text.split("\x1b[31m").skip(1).map(|rest| &rest[..rest.find('\x1b').unwrap()]).collect();
    assert_eq!(red, ["1", "20.0", "1"]);
}

#[test]
fn only_tool_events_matter_without_levels() {
    let wants = |levels| Summary::new(SummarySettings { levels, ..SummarySettings::default() }).wants();
    assert_eq!(wants(true), EventInterest::Everything);
    assert_eq!(wants(false), EventInterest::ToolEvents);
}
