//! Unreachable destinations, full disks and dead letters: nothing is lost, and each failure is reported.

use std::collections::BTreeSet;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::scrape::Scraper;
use crate::harness::writer::{Framing, Log, grow};
use crate::harness::{export, mcpp, spooled, test_dir, wait_for, wait_until, write_file};
use serde_json::Value;

/// A server that responds with a configurable status (0: no response) and stores the requests it accepts with 200.
struct Server {
    web: MockServer,
    status: Arc<AtomicU16>,
    stored: Arc<Mutex<Vec<Value>>>,
}

impl Server {
    fn new(status: u16) -> Server {
        let status = Arc::new(AtomicU16::new(status));
        let stored = Arc::new(Mutex::new(Vec::new()));
        let (says, keeps) = (status.clone(), stored.clone());
        let web = MockServer::start(move |requests| match says.load(Ordering::SeqCst) {
            0 => HttpReply::Hang,
            200 => {
                keeps.lock().unwrap().extend(requests.lines());
                HttpReply::status(200)
            }
            status => HttpReply::status(status),
        });
        Server { web, status, stored }
    }

    fn set_status(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// The stored events, deduplicated.
    fn events(&self) -> Vec<Value> {
        let mut seen = BTreeSet::new();
        let all = self.stored.lock().unwrap().clone();
        all.into_iter().filter(|event| seen.insert(export::id(event).to_owned())).collect()
    }

    fn has(&self, mark: &str) -> bool {
        self.stored.lock().unwrap().iter().any(|event| export::message(event).contains(mark))
    }

    /// Asserts that all lines of the logs are stored, in any order. Returns the number of duplicates.
    fn assert_has_all(&self, logs: &[Log]) -> usize {
        let events = self.events();
        for (name, count) in logs.iter().flat_map(Log::counts).filter(|(_, count)| *count > 0) {
            let messages = events.iter().map(export::message);
            let mut found: Vec<u64> = messages.flat_map(|text| export::numbers(&name, text)).collect();
            found.sort_unstable();
            assert_eq!(found, (0..count).collect::<Vec<_>>(), "{name}");
        }
        let again = self.stored.lock().unwrap().len() - events.len();
        println!("{} events, {again} repeats", events.len());
        again
    }
}

fn last_marks(logs: &[Log]) -> Vec<String> {
    let counts = logs.iter().flat_map(Log::counts).filter(|(_, count)| *count > 0);
    counts.map(|(name, count)| format!("<<{name}-{}>>", count - 1)).collect()
}

fn container(dir: &Path) -> PathBuf {
    let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
    dir.join(format!("containers/{id}/{id}-json.log"))
}

/// A pipeline from a container's log to a server. `more` adds sink options and further sinks.
fn pipeline(dir: &Path, url: &str, run: &str, more: &str) -> String {
    let text = format!(
        "name: faults\n\
         {run}\
         sources: {{ boxes: {{ container_files: {{ paths: ['{}/containers/*/*-json.log'] }} }} }}\n\
         stages: [ {{ parse: auto }} ]\n\
         sinks:\n\
         \x20 out:\n\
         \x20   http: {{ url: '{url}/in' }}\n\
         \x20   {more}\n",
        dir.display()
    );
    write_file(dir, "pipeline.yaml", text)
}

fn run(pipeline: &str, data: &Path) -> crate::harness::Mcpp {
    mcpp(["run", pipeline, "--data-dir"]).args([data])
}

#[test]
fn spool_keeps_lines_rotated_away_during_an_outage() {
    let (dir, server) = (test_dir(), Server::new(503));
    let data = dir.path().join("data");
    let more = "delivery: { retry_most: 50ms }\n\x20   spool: { max_size: 64MiB }";
    let scraper = Scraper::start();
    let pipeline = pipeline(dir.path(), &server.web.url(), &scraper.setting(), more);
    // Only one rotated file is kept, so older lines exist only in the spool.
    let log = Log::new(&container(dir.path()), "box", Framing::JsonFile, 4000, true).with_max_rotated(1);
    let writer = grow(vec![log], 20);
    let life = run(&pipeline, &data).start();
    wait_until("rotations", || writer.rotations() >= 4);
    let logs = writer.finish();
    assert_eq!(server.events().len(), 0);
    // The spool also survives a restart.
    wait_until("the spool", || spooled(&data) > 12_000);
    life.stop().assert_code(0);
    let life = run(&pipeline, &data).start();
    server.set_status(200);
    wait_until("the last lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    life.stop().assert_code(0);
    assert_eq!(server.assert_has_all(&logs), 0, "sent again");
    scraper.assert_balanced();
}

/// A small, separate file system.
pub struct Disk(PathBuf);

impl Disk {
    pub fn new(at: PathBuf, size: &str) -> Disk {
        std::fs::create_dir_all(&at).unwrap();
        let options = format!("size={size}");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(&at).status();
        assert!(mounted.unwrap().success(), "this test needs root to make a disk that is full");
        Disk(at)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).status());
    }
}

#[test]
#[ignore = "needs root"]
fn full_data_disk_applies_backpressure_and_loses_nothing() {
    let (dir, server) = (test_dir(), Server::new(503));
    let disk = Disk::new(dir.path().join("data"), "1m");
    let more = "delivery: { retry_most: 50ms }\n\x20   spool: { max_size: 64MiB }";
    let scraper = Scraper::start();
    let pipeline = pipeline(dir.path(), &server.web.url(), &scraper.setting(), more);
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, true);
    log.write(10_000);
    let life = run(&pipeline, &disk.0).start();
    wait_until("attempts", || server.web.requests().len() >= 20);
    log.write(5000);
    wait_until("the warning", || life.stderr_so_far().contains("No space left on device"));
    // After a kill on a full disk, it resumes at its position.
    let before = life.kill().stderr;
    let life = run(&pipeline, &disk.0).start();
    std::thread::sleep(std::time::Duration::from_secs(2));
    server.set_status(200);
    let logs = [log];
    wait_until("the last lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    let output = before + &life.stop().assert_code(0).stderr;
    assert!(output.contains("No space left on device"), "{output}");
    server.assert_has_all(&logs);
    scraper.assert_balanced();
}

#[test]
#[ignore = "needs root"]
fn spool_on_a_full_disk_drains_when_the_destination_recovers() {
    let (dir, server) = (test_dir(), Server::new(503));
    let disk = Disk::new(dir.path().join("data"), "24m");
    let scraper = Scraper::start();
    let more = "delivery: { retry_most: 50ms }\n\x20   spool: { max_size: 64MiB }";
    let pipeline = pipeline(dir.path(), &server.web.url(), &scraper.setting(), more);
    // More than fits on the disk and in memory.
    let path = container(dir.path());
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    let line = |number: u64| {
        let log = format!("<<box-{number}>> {}\n", "x".repeat(200));
        let time = format!("2026-01-27T16:05:06.{number:09}Z");
        format!("{}\n", serde_json::json!({ "log": log, "stream": "stdout", "time": time }))
    };
    std::fs::write(&path, (0..150_000).map(line).collect::<String>()).unwrap();
    let life = run(&pipeline, &disk.0).start();
    wait_until("a full disk", || {
        let used = Command::new("du").args(["-sk"]).arg(&disk.0).output().unwrap().stdout;
        let used =
            String::from_utf8(used).unwrap().split_whitespace().next().unwrap().parse::<u64>().unwrap();
        used > 23 << 10
    });
    wait_until("the warning", || life.stderr_so_far().contains("No space left on device"));
    // Wait until every way to store the events has failed.
    std::thread::sleep(std::time::Duration::from_secs(4));
    server.set_status(200);
    wait_until("the last line", || server.has("<<box-149999>>"));
    let output = life.stop().assert_code(0).stderr;
    assert!(output.contains("No space left on device"), "{output}");
    let events = server.events();
    let all: HashSet<u64> =
        events.iter().flat_map(|event| export::numbers("box", export::message(event))).collect();
    assert_eq!(all.len(), 150_000);
    scraper.assert_balanced();
}

#[test]
#[ignore = "needs root"]
fn full_disk_does_not_block_a_healthy_destination() {
    let (dir, server) = (test_dir(), Server::new(503));
    let disk = Disk::new(dir.path().join("data"), "1m");
    let filler = disk.0.join("filler");
    let more = "delivery: { retry_most: 50ms }\n\x20   spool: { max_size: 64MiB }";
    let scraper = Scraper::start();
    let pipeline = pipeline(dir.path(), &server.web.url(), &scraper.setting(), more);
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, true);
    log.write(10_000);
    std::fs::write(&filler, vec![0; 990 << 10]).unwrap();
    let life = run(&pipeline, &disk.0).start();
    wait_until("attempts", || server.web.requests().len() >= 5);
    server.set_status(200);
    let mut logs = [log];
    wait_until("the last lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    let output = life.stop().stderr;
    assert!(output.contains("No space left on device"), "{output}");
    std::fs::remove_file(&filler).unwrap();
    logs[0].write(100);
    let life = run(&pipeline, &disk.0).start();
    wait_until("more lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    life.stop().assert_code(0);
    server.assert_has_all(&logs);
    scraper.assert_balanced();
}

#[test]
fn failing_sink_is_reported_and_blocks_no_other() {
    let (dir, server) = (test_dir(), Server::new(503));
    let scraper = Scraper::start();
    let api = scraper.address();
    let root = dir.path().display();
    let more = format!(
        "delivery: {{ retry_most: 50ms }}\n\x20   spool: {{ max_size: 64MiB }}\n\
         \x20 other: {{ file: {{ path: '{root}/other.ndjson' }} }}"
    );
    let pipeline = pipeline(dir.path(), &server.web.url(), &scraper.setting(), &more);
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, true);
    log.write(20_000);
    let life = run(&pipeline, &dir.path().join("data")).start();
    let logs = [log];
    let other = || String::from_utf8(export::bytes(&dir.path().join("other.ndjson"))).unwrap();
    wait_until("the other sink", || last_marks(&logs).iter().all(|mark| other().contains(mark)));
    assert_eq!(server.events().len(), 0);
    let ready = || mcpp(["healthcheck", "--ready", "--api", &api]).output();
    wait_until("that it is not ready", || ready().status.code() == Some(1));
    let output = ready().assert_code(1);
    assert!(output.stderr.contains("out"), "{}", output.stderr);
    server.set_status(200);
    wait_until("the last lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    wait_until("that it is ready", || ready().status.code() == Some(0));
    let output = life.stop().assert_code(0).stderr;
    assert!(output.contains("back after") && output.contains("0 lost"), "{output}");
    assert_eq!(server.assert_has_all(&logs), 0, "sent again");
    let events = export::read(&dir.path().join("other.ndjson"));
    export::assert_unique_ids(&events);
    assert_eq!(events.len(), server.events().len());
    scraper.assert_balanced();
}

#[test]
#[ignore = "slow"]
fn memory_stays_within_budget_during_a_long_stall() {
    let (dir, server) = (test_dir(), Server::new(0));
    let scraper = Scraper::start();
    let settings = scraper.setting() + "memory: 4MiB\n";
    let more = "delivery: { events: 1000, timeout: 500ms, retry_most: 50ms }";
    let pipeline = pipeline(dir.path(), &server.web.url(), &settings, more);
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, true);
    log.write(250_000);
    let life = run(&pipeline, &dir.path().join("data")).start();
    // As many attempts as in a long outage.
    wait_until("many attempts", || server.web.requests().len() >= 20);
    let peak = life.peak_rss_kib().unwrap();
    println!("peak {} MiB", peak >> 10);
    assert!(peak < 40 << 10, "{} MiB while nothing can be delivered", peak >> 10);
    server.set_status(200);
    let logs = [log];
    wait_until("the last lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    life.stop().assert_code(0);
    // A response that took over half a second counts as a timeout.
    server.assert_has_all(&logs);
    scraper.assert_balanced();
}

#[test]
fn short_lines_of_many_files_stay_within_budget_once_encoded() {
    let (dir, server) = (test_dir(), Server::new(0));
    // Encoded for both sinks, these 3 MB take over 300 MB.
    for n in 0..100 {
        write_file(dir.path(), &format!("{n}.log"), format!("file {n}\n{}", "ok\n".repeat(10_000)));
    }
    let sink = format!(
        "{{ http: {{ url: '{}/in' }}, spool: false, delivery: {{ events: 100, timeout: 500ms, retry_most: 50ms }} }}",
        server.web.url()
    );
    let text = format!(
        "memory: 16MiB\nlanes: 2\nsources: {{ in: {{ file: {{ paths: ['*.log'] }} }} }}\nsinks: {{ a: {sink}, b: {sink} }}\n"
    );
    let life = run(&write_file(dir.path(), "pipeline.yaml", text), &dir.path().join("data")).start();
    wait_until("many attempts", || server.web.requests().len() >= 30);
    let peak = life.peak_rss_kib().unwrap();
    println!("peak {} MiB", peak >> 10);
    assert!(peak < 56 << 10, "{} MiB while nothing can be delivered", peak >> 10);
}

#[test]
fn dead_letters_are_replayed_once_the_destination_accepts_them() {
    let (dir, server) = (test_dir(), Server::new(413));
    let data = dir.path().join("data");
    let pipeline = pipeline(dir.path(), &server.web.url(), "", "delivery: { events: 10 }");
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, false);
    log.write(30);
    let logs = [log];
    let counts: u64 = logs[0].counts().iter().map(|(_, count)| count).sum();
    let ended = run(&pipeline, &data).args(["--once"]).output();
    assert_eq!(server.events().len(), 0, "{}", ended.stderr);
    let letters = |data: &Path| -> u64 {
        let output =
            mcpp(["dlq", "list", "--format", "json", "--data-dir"]).args([data]).output().assert_code(0);
        serde_json::from_str::<Value>(output.text()).unwrap()[0]["letters"].as_u64().unwrap_or(0)
    };
    assert_eq!(letters(&data), counts);
    let replay = |more: &[&str]| {
        let args = ["dlq", "replay", "out", "--pipeline", &pipeline, "--data-dir", data.to_str().unwrap()];
        mcpp(args).args(more).output()
    };
    // If rejected again, they remain dead letters and are not duplicated.
    println!("{}", replay(&[]).stderr);
    wait_for("as many letters", || (letters(&data) == counts).then_some(()));
    server.set_status(200);
    println!("{}", replay(&["--where", "level >= WARN"]).assert_code(0).stderr);
    let stored = server.events();
    assert!(!stored.is_empty() && stored.iter().all(|event| event["level"] == "WARN"), "{stored:?}");
    println!("{}", replay(&[]).assert_code(0).stderr);
    assert_eq!(letters(&data), 0);
    server.assert_has_all(&logs);
}

#[test]
#[ignore = "needs root"]
fn rejected_event_waits_until_its_dead_letter_can_be_written() {
    let (dir, server) = (test_dir(), Server::new(413));
    let disk = Disk::new(dir.path().join("data"), "1m");
    let (filler, scraper) = (disk.0.join("filler"), Scraper::start());
    let pipeline = pipeline(dir.path(), &server.web.url(), &scraper.setting(), "delivery: { events: 10 }");
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, false);
    log.write(30);
    let counts: u64 = log.counts().iter().map(|(_, count)| count).sum();
    let life = run(&pipeline, &disk.0).start();
    let checkpoint = format!("{}/*/*.checkpoint", disk.0.display());
    wait_until("the first position", || glob::glob(&checkpoint).unwrap().count() > 0);
    // Leave no space for even one dead letter.
    let mut file = std::fs::File::create(&filler).unwrap();
    while std::io::Write::write_all(&mut file, &[0; 512]).is_ok() {}
    log.write(30);
    let more: u64 = log.counts().iter().map(|(_, count)| count).sum();
    let requests = server.web.requests().len();
    wait_until("refusals", || server.web.requests().len() > requests);
    wait_until("the warning", || life.stderr_so_far().contains("dead letters: No space left on device"));
    std::thread::sleep(std::time::Duration::from_secs(2));
    // A kill with unwritten dead letters must not drop events silently.
    let output = life.kill().stderr;
    assert_eq!(output.matches("dead letters: No space left on device").count(), 1, "{output}");
    // The space is freed only once the file is closed.
    drop(file);
    std::fs::remove_file(&filler).unwrap();
    let life = run(&pipeline, &disk.0).start();
    let letters = || crate::harness::read_dead_letters(&disk.0, "out");
    let by_id = |letters: &[Value]| -> BTreeSet<String> {
        letters.iter().map(|letter| export::id(&letter["event"]).to_owned()).collect()
    };
    assert!(more > counts);
    wait_until("every letter", || by_id(&letters()).len() as u64 >= more);
    life.stop().assert_code(0);
    let letters = letters();
    assert_eq!(by_id(&letters).len() as u64, more);
    println!("{more} events, {} repeats", letters.len() as u64 - more);
    scraper.assert_balanced();
}

#[test]
fn intermittent_failures_are_logged_once_a_minute() {
    let count = Arc::new(AtomicU16::new(0));
    let counts = count.clone();
    let web = MockServer::start(move |_| match counts.fetch_add(1, Ordering::SeqCst) % 2 {
        0 => HttpReply::status(502),
        _ => HttpReply::status(200),
    });
    let dir = test_dir();
    let (more, scraper) = ("delivery: { events: 10, retry_most: 20ms }", Scraper::start());
    let pipeline = pipeline(dir.path(), &web.url(), &scraper.setting(), more);
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, false);
    log.write(1000);
    let life = run(&pipeline, &dir.path().join("data")).start();
    wait_until("many answers", || count.load(Ordering::SeqCst) >= 100);
    let output = life.stop().stderr;
    let reported = |what: &str| output.lines().filter(|line| line.contains(what)).count();
    assert_eq!((reported("out fails"), reported("out is back")), (1, 1), "{output}");
    scraper.assert_balanced();
}

#[test]
fn orphaned_spool_is_reported_and_disabled_spool_is_drained() {
    let (dir, server) = (test_dir(), Server::new(503));
    let data = dir.path().join("data");
    let scraper = Scraper::start();
    let spooling = |more: &str| pipeline(dir.path(), &server.web.url(), &scraper.setting(), more);
    let mut log = Log::new(&container(dir.path()), "box", Framing::JsonFile, u64::MAX, false);
    log.write(100);
    let life = run(&spooling("spool: true"), &data).start();
    wait_until("the spool", || spooled(&data) >= 100);
    life.stop().assert_code(0);
    let renamed = std::fs::read_to_string(spooling("")).unwrap().replace(" out:", " renamed:");
    let renamed = write_file(dir.path(), "pipeline.yaml", renamed);
    server.set_status(200);
    run(&renamed, &data)
        .args(["--once"])
        .output()
        .assert_code(3)
        .assert_stderr_contains("events are spooled for `out`");
    assert!(spooled(&data) >= 100);
    // Rename the pipeline itself.
    let other = std::fs::read_to_string(&renamed).unwrap().replace("name: faults", "name: other");
    let other = write_file(dir.path(), "pipeline.yaml", other);
    run(&other, &data)
        .args(["--once"])
        .output()
        .assert_code(0)
        .assert_stderr_contains("write `name: faults`");
    let off = spooling("spool: false");
    run(&off, &data).args(["--once"]).output().assert_code(0);
    assert_eq!(spooled(&data), 0);
    // The disabled spool accepts no new events.
    server.set_status(503);
    log.write(100);
    let requests = server.web.requests().len();
    let life = run(&off, &data).start();
    wait_until("attempts", || server.web.requests().len() > requests + 3);
    std::thread::sleep(std::time::Duration::from_millis(1500));
    assert_eq!(spooled(&data), 0);
    server.set_status(200);
    let logs = [log];
    wait_until("the last lines", || last_marks(&logs).iter().all(|mark| server.has(mark)));
    life.stop().assert_code(0);
    server.assert_has_all(&logs);
    scraper.assert_balanced();
}
