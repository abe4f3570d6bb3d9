//! A large export is read in parts on several lanes, and gives the same events as if it were read in order.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};

use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::reducer::{AnyAggregate, Reducer};
use mcpp::base::event::{Batch, Event, EventId, RowFlags, Schema};
use mcpp::base::text::ndjson;
use mcpp::pipeline::engine::{self, EngineOptions, Extent, Forwarding, Purpose, Reading};
use mcpp::pipeline::sinks::shared::{SendError, SummarySink};
use mcpp::read::LogRequest;
use serde_json::json;
use tokio::sync::watch;

use crate::harness::{mcpp, test_dir, write_file};

/// The size of a part if the file's size is a multiple of it.
const PART: usize = 8 << 20;

#[derive(Clone, Default)]
struct Seen {
    /// The position of each event, whether it is damaged, and its JSON with the id and the partition's name.
    events: Vec<(u64, bool, String)>,
    partitions: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct Collect(Arc<Mutex<Seen>>);

impl Reducer for Collect {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let mut seen = self.0.lock().unwrap();
        for index in batch.alive() {
            let (row, mut line) = (&batch.rows[index], batch.partition.name.clone().into_bytes());
            ndjson::encode(&Event { batch, index }, Some(EventId::from_row(batch, row)), &mut line);
            seen.events.push((
                row.position,
                row.flags.has(RowFlags::DAMAGED),
                String::from_utf8(line).unwrap(),
            ));
            seen.partitions.insert(batch.partition.key.clone());
        }
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl SummarySink for Collect {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn finish(&self, _: &AnyAggregate) -> Result<(), SendError> {
        Ok(())
    }
}

fn read(path: &str, lanes: usize, purpose: Purpose) -> Seen {
    let collect = Collect::default();
    let request = LogRequest::new("test", json!({ "file": { "paths": [path] } })).reduce(collect.clone());
    let mut plan = request.check().unwrap().plan;
    plan.run.lanes = Some(lanes);
    let options = EngineOptions::new(purpose, Extent::ToEnd);
    let outcome = engine::run(plan, options, &watch::Sender::new(false)).unwrap();
    assert_eq!((outcome.failed, outcome.unreadable), (vec![], 0));
    let mut seen = collect.0.lock().unwrap().clone();
    seen.events.sort();
    seen
}

/// Asserts that the text is read in this many parts, and returns its events.
fn assert_read_in_parts(text: &str, parts: usize) -> Vec<(u64, bool, String)> {
    let dir = test_dir();
    let path = write_file(dir.path(), "export.ndjson", text);
    let in_order = read(&path, 2, Purpose::Forward(Forwarding::default()));
    assert_eq!(in_order.partitions.len(), 1);
    for lanes in [1, 3] {
        let split = read(&path, lanes, Purpose::Read(Reading::default()));
        assert_eq!(split.partitions.len(), parts, "{:?}", split.partitions);
        assert_eq!(split.events.iter().zip(&in_order.events).find(|(a, b)| a != b), None);
        assert_eq!(split.events.len(), in_order.events.len());
    }
    in_order.events
}

/// An exported call of `length` bytes, including the line end.
fn call(length: usize) -> String {
    let start =
        r#"{"timestamp":"2026-03-09T02:00:01.123456000Z","level":"INFO","message":"tool_call: search "#;
    let end = "\",\"deployment\":\"jira\",\"tool\":\"search\",\"tool_call\":true}\n";
    [start, &"x".repeat(length - start.len() - end.len()), end].concat()
}

/// Appends exported calls until the text has `length` bytes.
fn fill(text: &mut String, length: usize) {
    while length - text.len() > 4000 {
        text.push_str(&call(2000));
    }
    text.push_str(&call(length - text.len()));
}

#[test]
fn cut_and_long_lines_at_split_points_are_read_once() {
    let (mut text, cut) = (String::new(), &call(200)[..190]);
    // The first line that starts after the split point is cut.
    fill(&mut text, PART + 1);
    writeln!(text, "{cut}").unwrap();
    // The split point is inside a cut line, to which another export is appended.
    fill(&mut text, 2 * PART - 100);
    text.push_str(cut);
    // No record starts near this split point.
    fill(&mut text, 3 * PART - 100);
    text.push_str(&call(2 << 20));
    fill(&mut text, 4 * PART - cut.len());
    text.push_str(cut);
    let events = assert_read_in_parts(&text, 3);
    let damaged: Vec<usize> = events.iter().filter(|event| event.1).map(|event| event.0 as usize).collect();
    assert_eq!(damaged, [PART + 1, 2 * PART - 100, 4 * PART - cut.len()]);
}

#[test]
fn records_of_another_format_are_not_split() {
    let traceback = |frames| {
        let frames = "  File \"/app/server.py\", line 88, in main\n".repeat(frames);
        format!(
            "2026-03-09 02:00:02,000 ERROR failed\nTraceback (most recent call last):\n{frames}KeyError: 'a'\n"
        )
    };
    let mut text = String::new();
    // The next part starts after a short stretch. A long one leaves no split point.
    for (part, frames) in [(1, 100), (2, 4000)] {
        fill(&mut text, part * PART - 1000);
        text.push_str(&traceback(frames));
    }
    fill(&mut text, 3 * PART);
    let events = assert_read_in_parts(&text, 2);
    let is_whole =
        |event: &&(u64, bool, String)| event.2.contains("Traceback") && event.2.contains("KeyError");
    assert_eq!(events.iter().filter(is_whole).count(), 2);
}

#[test]
fn file_that_does_not_start_as_an_export_is_read_in_order() {
    let mut text = format!("2026-03-09 02:00:02,000 INFO {}\n", "x".repeat(1000)).repeat(100);
    fill(&mut text, 2 * PART);
    assert_read_in_parts(&text, 1);
}

#[test]
fn the_metrics_of_an_export_have_a_deployment_without_calls() {
    let line = |number: usize| {
        let name = if number == 300 { "quiet" } else { "busy" };
        let time = format!("2026-03-10T03:{:02}:{:02}.000000000Z", number / 60, number % 60);
        format!("{{\"timestamp\":\"{time}\",\"message\":\"ready\",\"deployment\":\"{name}\"}}\n")
    };
    let dir = test_dir();
    let path = write_file(dir.path(), "export.ndjson", String::from_iter((0..400).map(line)));

    let metrics = mcpp(["metrics", "--file", &path, "--format=prometheus"]).output().assert_code(0);
    assert!(metrics.text().contains(r#"mcpp_extract_coverage{deployment="quiet",signal="calls"} 0"#));
}
