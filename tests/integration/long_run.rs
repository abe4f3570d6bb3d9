//! State that must not grow or linger in a long run: removed containers, and errors that have been repaired.
//!
//! Needs the container engines that `tests/services/up` starts.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::harness::containers::{messages, pipeline_with, run, stored, wait_for_text};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::services::{Container, Engine, docker, unique};
use crate::harness::{append, export, mcpp, scrape, test_dir, wait_until, write_file};

/// The text of the checkpoint and the journal.
fn saved_state(dir: &Path) -> String {
    let read = |name: &str| fs::read_to_string(dir.join("data/boxes").join(name)).unwrap_or_default();
    read("boxes.checkpoint") + &read("boxes.cuts")
}

/// Starts a container whose last record stays buffered until it exits.
fn call(engine: &Engine, mark: &str) -> Container {
    let script = "echo \"INFO Tool 'search' completed in 12ms\"; exec sleep 600";
    engine.shell(unique("call"), script).label("src.test", mark).start()
}

/// Runs containers until their lines are stored, then removes them. Returns their ids.
fn come_and_go(engine: &Engine, dir: &Path, mark: &str, count: usize) -> Vec<String> {
    let all: Vec<Container> = (0..count).map(|_| call(engine, mark)).collect();
    wait_until("their lines", || {
        let events = stored(dir);
        all.iter().all(|one| !messages(&events, one.id(), "stdout").is_empty())
    });
    let ids = all.iter().map(|one| one.id().to_owned()).collect();
    all.into_iter().for_each(Container::remove);
    ids
}

fn count_kind(events: &[Value], kind: &str) -> usize {
    events.iter().filter(|event| event["event.kind"] == kind).count()
}

fn forgets_removed_containers(read: &str) {
    let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
    let dir = dir.path();
    let settings = format!("labels: {{ src.test: {mark} }}, read: {read}, events: true");
    // Without ids, the sink does not hide events that a restart repeats.
    let pipeline =
        pipeline_with(dir, &settings, "stages: [ { parse: auto }, { extract: tools } ]\n", ", id: false");
    let server = call(&engine, &mark);
    let process = run(&engine, dir, &pipeline).start();
    wait_for_text(dir, "completed");
    let mut sizes = Vec::new();
    for count in [1, 8] {
        let ids = come_and_go(&engine, dir, &mark, count);
        wait_until("a checkpoint without them", || {
            let saved = saved_state(dir);
            saved.contains("retired_until") && !ids.iter().any(|id| saved.contains(id))
        });
        sizes.push(saved_state(dir).len());
    }
    assert!(sizes[1] < sizes[0] + 400, "{sizes:?}");
    assert!(saved_state(dir).contains(server.id()));
    process.stop().assert_code(0);
    let before = stored(dir);
    assert_eq!(count_kind(&before, "container_remove"), 9);
    run(&engine, dir, &pipeline).args(["--once"]).output().assert_code(0);
    let process = run(&engine, dir, &pipeline).start();
    let late = call(&engine, &mark);
    wait_until("a later line", || !messages(&stored(dir), late.id(), "stdout").is_empty());
    process.stop().assert_code(0);
    let mut after = stored(dir);
    after.retain(|event| event["container"] != late.id());
    assert_eq!(after, before);
}

#[test]
#[ignore = "needs docker"]
fn api_reader_forgets_removed_containers_and_repeats_none_of_their_events() {
    forgets_removed_containers("api");
}

#[test]
#[ignore = "needs docker"]
fn file_reader_forgets_removed_containers_and_repeats_none_of_their_events() {
    forgets_removed_containers("file");
}

#[test]
#[ignore = "needs docker"]
fn removed_container_is_kept_until_every_sink_has_its_events() {
    let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
    let dir = dir.path();
    let gate = dir.join("gate");
    let is_open = gate.clone();
    let server = MockServer::start(move |_| HttpReply::status(if is_open.exists() { 200 } else { 503 }));
    let pipeline = pipeline_with(dir, &format!("labels: {{ src.test: {mark} }}"), "", "");
    let web =
        format!("  web:\n    when: message contains 'search'\n    http: {{ url: '{}' }}\n", server.url());
    append(&pipeline, web + "    delivery: { retry_most: 50ms }\n    spool: false\n");
    let process = run(&engine, dir, &pipeline).start();
    let undelivered = come_and_go(&engine, dir, &mark, 1).remove(0);
    // This one has no event for the failing sink.
    let other = engine.shell(unique("call"), "echo other; exec sleep 600").label("src.test", &mark).start();
    wait_for_text(dir, "other");
    let delivered = other.id().to_owned();
    other.remove();
    wait_until("a checkpoint without the later container", || !saved_state(dir).contains(&delivered));
    assert!(saved_state(dir).contains(&undelivered));
    fs::write(gate, "").unwrap();
    wait_until("a checkpoint without both", || !saved_state(dir).contains(&undelivered));
    process.stop().assert_code(0);
}

#[test]
fn failed_checkpoint_shows_in_a_metric_and_fails_the_run_only_if_it_lasts() {
    let (dir, port) = (test_dir(), scrape::port());
    let dir = dir.path();
    let text = format!(
        "name: boxes\napi: {{ listen: '127.0.0.1:{port}' }}\nsources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\n\
         sinks: {{ out: {{ file: {{ path: out.ndjson }} }} }}\n"
    );
    write_file(dir, "pipeline.yaml", text);
    let log = write_file(dir, "in.log", "before\n");
    let blocker = dir.join("data/boxes/boxes.checkpoint.part");
    let wait_for_gauge = |value: u8| {
        let line = format!("mcpp_checkpoint_failing{{pipeline=\"boxes\"}} {value}\n");
        wait_until(&line, || scrape::get(port, "/metrics").is_some_and(|text| text.contains(&line)));
    };
    for (is_repaired, code) in [(true, 0), (false, 1)] {
        let process = mcpp(["run", "pipeline.yaml", "--data-dir", "data"]).current_dir(dir).start();
        wait_for_gauge(0);
        // A directory in the place of the temporary file fails each write.
        wait_until("a moment without that file", || fs::create_dir(&blocker).is_ok());
        append(&log, "during\n");
        wait_for_gauge(1);
        if is_repaired {
            fs::remove_dir(&blocker).unwrap();
            wait_for_gauge(0);
        }
        let done = process.stop().assert_code(code).assert_stderr_contains("cannot write the checkpoint");
        assert_eq!(done.stderr.contains("the checkpoint can be written again"), is_repaired);
        if is_repaired {
            assert_eq!(export::read(&dir.join("out.ndjson")).len(), 2);
        }
    }
}
