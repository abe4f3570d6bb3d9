//! Compares limited reads with full ones. The windows are scaled down, so that small files have a start to skip.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use super::super::TailCount;
use super::*;
use crate::cli::inputs::InputFlags;
use crate::cli::inputs::LineFlags;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::time::to_rfc3339;
use mcpp::base::event::{Event, EventKey, SECOND, Schema, unix_now};
use mcpp::base::text::ndjson;
use mcpp::pipeline::sinks::shared::{AnySink, Chunk, ChunkOrigin, ChunkResult, SendError, Sink};
use mcpp::pipeline::sources::shared::block_index::IndexCache;
use mcpp::pipeline::stages::extract::correlation::responses::MAX_RESPONSES;
use mcpp::read::ReadOptions;

mod periods;
mod search;

const WINDOW: u64 = 2048;

/// Records each partition's events as JSON with ids.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<BTreeMap<(String, EventKey), String>>>);

impl Sink for Recorder {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn encode(&self, event: Event<'_>, _: &mut Chunk) {
        let mut json = Vec::new();
        ndjson::encode(&event, Some(event.id()), &mut json);
        let key = (event.batch.partition.name.clone(), event.row().key);
        self.0.lock().unwrap().insert(key, String::from_utf8(json).unwrap());
    }

    fn open(&self, _: Option<&Value>) -> Result<(), SendError> {
        Ok(())
    }

    fn send(&self, _: &ChunkOrigin, _: &Chunk) -> Result<ChunkResult, SendError> {
        Ok(ChunkResult::AllStored)
    }

    fn close(&self) -> Result<(), SendError> {
        Ok(())
    }
}

struct Recording {
    events: BTreeMap<String, Vec<String>>,
    bytes: u64,
}

/// Reads the files in `dir`: in full, or with a first window.
fn read(dir: &Path, args: &LogsArgs, window: Option<u64>) -> Recording {
    read_with_cache(dir, args, window, None)
}

fn read_with_cache(dir: &Path, args: &LogsArgs, window: Option<u64>, cache: Option<&Path>) -> Recording {
    let args = &LogsArgs {
        input: InputFlags {
            lines: LineFlags { no_seek: window.is_none(), ..args.input.lines.clone() },
            ..args.input.clone()
        },
        ..args.clone()
    };
    let env = LogsEnvironment { now: unix_now(), terminal: false };
    let period = args.period(env).unwrap();
    let inputs =
        Inputs { list: vec![Input::Files(format!("{}/*", dir.display()))], lines: args.input.line_options() };
    let request = args.to_request(inputs, period, env).unwrap();
    let stop = tokio::sync::watch::Sender::new(false);

    let recorder = Recorder::default();
    let mut read = declare_needs(args, env, request).check().unwrap();
    read.seek_mut().first_window = window.unwrap_or(WINDOW);
    read.seek_mut().cache = IndexCache::at(cache.map(Path::to_owned));
    read.plan.branches[0].sink = AnySink::Sink(Box::new(recorder.clone()));
    let outcome = read.run(ReadOptions::default(), &stop).unwrap();
    assert_eq!(outcome.run.failed, [""; 0]);

    let mut events = BTreeMap::<_, Vec<_>>::new();
    for ((name, _), json) in std::mem::take(&mut *recorder.0.lock().unwrap()) {
        events.entry(name).or_default().push(json);
    }
    Recording { events, bytes: outcome.progress.bytes.get() }
}

/// Asserts that each tail equals that of a full read. Returns the bytes that each skipped.
fn compare_tails(dir: &Path, args: &LogsArgs, window: u64) -> [u64; 3] {
    let full = read(dir, args, None);
    [1, 5, 100].map(|count| {
        let limited =
            read(dir, &LogsArgs { tail: Some(TailCount::Last(count)), ..args.clone() }, Some(window));
        let shown = count * (1 + 2 * args.context_records().unwrap_or(0));
        let last = |events: &[String]| events[events.len().saturating_sub(shown)..].to_vec();
        for (name, events) in &full.events {
            assert_eq!(last(&limited.events[name]), last(events), "{name} --tail {count}");
        }
        full.bytes - limited.bytes
    })
}

/// Repeats a sample to more than `size` bytes, once per year, because calls with equal times would count as one.
fn repeat_session(text: &str, size: usize) -> String {
    let in_year =
        |year: usize| text.replace("2026", &format!("20{year:02}")).replace("/26 ", &format!("/{year:02} "));
    (0..=size / text.len().max(1)).rev().map(|age| in_year(25 - age % 25)).collect()
}

#[test]
#[ignore = "slow"]
fn tail_of_every_sample_equals_a_full_read() {
    let mut dirs = BTreeMap::new();
    for path in
        glob::glob(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/samples/*/*.log")).unwrap().flatten()
    {
        let text = fs::read_to_string(&path).unwrap();
        // As with real windows, the second trial covers at least one whole session and all responses that may wait.
        let is_response = |line: &&str| line.starts_with('{') && line.contains(r#""content":["#);
        let responses = text.lines().filter(is_response).count();
        let sessions = 1 + if responses == 0 { 0 } else { MAX_RESPONSES.div_ceil(responses) };
        let window = ((sessions * text.len()) as u64 / 4).next_power_of_two().max(WINDOW);
        let dir = dirs.entry(window).or_insert_with(|| tempfile::tempdir().unwrap());
        let name = format!(
            "{}-{}",
            path.parent().unwrap().file_name().unwrap().display(),
            path.file_name().unwrap().display()
        );
        fs::write(dir.path().join(name), repeat_session(&text, 8 * window as usize)).unwrap();
    }
    let mut skipped = 0;
    for args in [
        LogsArgs::default(),
        LogsArgs { level: Some("warn".into()), ..LogsArgs::default() },
        LogsArgs {
            input: InputFlags { where_: Some(CALL_RECORDS.into()), ..InputFlags::default() },
            ..LogsArgs::default()
        },
        LogsArgs { filter: Some("ERROR|tool".into()), context: vec!["1".into()], ..LogsArgs::default() },
    ] {
        skipped +=
            dirs.iter().flat_map(|(window, dir)| compare_tails(dir.path(), &args, *window)).sum::<u64>();
    }
    assert!(skipped > 0);
}

/// Line `number` is written ten seconds after its predecessor.
fn time_of(number: i64) -> String {
    to_rfc3339((1_700_000_000 + 10 * number) * SECOND)
}

fn text_line(number: i64) -> String {
    format!("{} INFO request {number} is done\n", time_of(number)[..19].replace('T', " "))
}

fn docker_line(number: i64) -> String {
    format!("{{\"log\":\"request {number}\\n\",\"stream\":\"stdout\",\"time\":\"{}\"}}\n", time_of(number))
}

fn cri_line(number: i64) -> String {
    format!("{} stdout F request {number}\n", time_of(number))
}

/// Asserts that the events since a line equal those of a full read. Returns the bytes skipped.
fn compare_since(dir: &Path, line: i64) -> u64 {
    let input = InputFlags {
        since: Some(time_of(line)),
        lines: LineFlags { timezone: Some("UTC".into()), ..LineFlags::default() },
        ..InputFlags::default()
    };
    let args = LogsArgs { input, ..LogsArgs::default() };
    let (full, limited) = (read(dir, &args, None), read(dir, &args, Some(WINDOW)));
    assert!(limited.events == full.events, "since line {line}");
    full.bytes - limited.bytes
}

fn dir_with(text: String) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.log"), text).unwrap();
    dir
}

#[test]
fn start_is_found_in_rotated_and_compressed_files() {
    for line in [text_line, docker_line, cri_line] {
        let dir = dir_with((9997..10_000).map(line).collect());
        fs::write(dir.path().join("a.log.1"), (8000..9997).map(line).collect::<String>()).unwrap();
        for (name, lines) in [("a.log.3.gz", 0..4000), ("a.log.2.gz", 4000..8000)] {
            let file = fs::File::create(dir.path().join(name)).unwrap();
            let mut gzip = flate2::write::GzEncoder::new(file, flate2::Compression::none());
            gzip.write_all(lines.map(line).collect::<String>().as_bytes()).unwrap();
            gzip.finish().unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        assert!(!compare_tails(dir.path(), &LogsArgs::default(), WINDOW).contains(&0));
        let skipped = [100, 8500, 9500, 20_000].map(|line| compare_since(dir.path(), line));
        assert!(skipped[0] == 0 && skipped.is_sorted_by(|a, b| a < b), "{skipped:?}");
    }
}

#[test]
fn tail_reaches_back_for_long_records_and_rare_matches() {
    let lines = |range: std::ops::Range<i64>| range.map(text_line).collect::<String>();
    let trace = "\tat com.example.Server.call(Server.java:12)\n".repeat(300);
    for end in [trace, "x".repeat(20_000)] {
        let dir = dir_with(lines(0..8000) + &end);
        assert!(compare_tails(dir.path(), &LogsArgs::default(), WINDOW)[0] > 0);
        let rare = LogsArgs { grep: Some(r"\s(7|7999)\s".into()), ..LogsArgs::default() };
        assert_eq!(compare_tails(dir.path(), &rare, WINDOW), [0; 3]);
    }
}

#[test]
fn since_reads_an_early_stretch_and_lines_without_times_or_with_names() {
    let concatenated = (9000..9500).chain(0..9500).map(text_line).collect();
    let undated = "no time here\n".repeat(9000);
    let prefixed = (0..9500).map(|number| format!("web-1  | {}", text_line(number))).collect();
    for text in [concatenated, undated, prefixed] {
        assert_eq!(compare_since(dir_with(text).path(), 9400), 0);
    }
}

#[test]
fn since_keeps_an_early_record_and_drops_old_undated_lines() {
    let line = |number| match number {
        900 => text_line(1200),
        _ if number % 10 == 0 => text_line(number) + &"no time\n".repeat(400),
        _ => text_line(number),
    };
    let dir = dir_with((0..1300).map(line).collect());
    compare_since(dir.path(), 1200);
    assert!(compare_since(dir_with((0..899).map(line).collect()).path(), 890) > 0);
}

#[test]
fn only_the_first_lines_of_a_log_decide_its_prefix() {
    let prefixed = "[pod/web-1/app] INFO hello\n".repeat(3000);
    let tails_after = |banner_lines| {
        let dir = dir_with("starting\n".repeat(banner_lines) + &prefixed);
        compare_tails(dir.path(), &LogsArgs::default(), WINDOW)
    };
    assert_eq!(tails_after(50), [0; 3]);
    // After a long banner, neither read takes the names for a prefix.
    assert!(tails_after(500).iter().all(|skipped| *skipped > 0));
}
