//! One tenant or index accepts no events. All other events arrive despite kills, and the failing group's events arrive
//! once it recovers.

use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::search::{Search, both};
use crate::harness::{mcpp, spooled, test_dir, wait_until, write_file};
use serde_json::json;

/// Number of input lines; every second one is for the failing tenant.
const LINES: usize = 200_000;

/// Approximate size of a line in bytes.
const LINE: usize = 1000;

/// Whether the server has stored each line, by line number.
type Stored = Arc<Mutex<Vec<bool>>>;

/// A server that returns 429 for the tenant `red` until the returned flag is flipped.
fn server() -> (MockServer, Stored, Arc<AtomicBool>) {
    let stored: Stored = Arc::new(Mutex::new(vec![false; LINES]));
    let works = Arc::new(AtomicBool::new(false));
    let (taken, red_works) = (stored.clone(), works.clone());
    let web = MockServer::start(move |requests| {
        if requests.header("x-tenant") == Some("red") && !red_works.load(Ordering::SeqCst) {
            return HttpReply::Full(429, vec![("Retry-After", "1".to_owned())], b"over its limit".to_vec());
        }
        let mut taken = taken.lock().unwrap();
        for line in requests.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let text = std::str::from_utf8(line).unwrap();
            let number = text.split("<<").nth(1).and_then(|rest| rest.split(">>").next()).unwrap();
            taken[number.parse::<usize>().unwrap()] = true;
        }
        HttpReply::status(200)
    });
    (web, stored, works)
}

fn count(stored: &Stored, is_red: bool) -> usize {
    let stored = stored.lock().unwrap();
    stored.iter().enumerate().filter(|(at, stored)| (at % 2 == 0) == is_red && **stored).count()
}

fn write_log(path: &Path) {
    let mut log = std::io::BufWriter::new(std::fs::File::create(path).unwrap());
    let text = "x".repeat(LINE - 50);
    for number in 0..LINES {
        let team = if number.is_multiple_of(2) { "red" } else { "blue" };
        writeln!(log, "{{\"msg\":\"<<{number}>> {text}\",\"team\":\"{team}\"}}").unwrap();
    }
    log.flush().unwrap();
}

#[test]
fn throttled_tenant_does_not_block_the_other_half_of_the_input() {
    let dir = test_dir();
    let data = dir.path().join("data");
    write_log(&dir.path().join("app.log"));
    let (web, stored, red_works) = server();
    let pipeline = write_file(
        dir.path(),
        "pipeline.yaml",
        format!(
            "sources:\n  app: {{ file: {{ paths: ['{}/app.log'] }} }}\n\
             stages:\n  - parse: json\n\
             sinks:\n  out:\n    http: {{ url: '{}/in', headers: {{ X-Tenant: '{{team}}' }} }}\n",
            dir.path().display(),
            web.url()
        ),
    );
    let run = || mcpp(["run", &pipeline, "--data-dir"]).args([&data]).start();
    for part in 1..=3 {
        let process = run();
        wait_until("some events of the tenant that works", || count(&stored, false) >= part * LINES / 10);
        process.kill();
    }
    let process = run();
    wait_until("all events of the tenant that works", || count(&stored, false) == LINES / 2);
    assert_eq!(count(&stored, true), 0);
    wait_until("the others on the disk", || spooled(&data) >= LINES as u64 / 2);
    process.kill();
    let process = run();
    red_works.store(true, Ordering::SeqCst);
    wait_until("all events of the other tenant", || count(&stored, true) == LINES / 2);
    wait_until("an empty spool", || spooled(&data) == 0);
    process.stop().assert_code(0);
}

/// Sets or clears the write block of an index.
fn block(search: &Search, index: &str, is_blocked: bool) {
    let settings = json!({ "index.blocks.write": is_blocked });
    let (status, output) = search.request("PUT", &format!("{index}/_settings"), Some(&settings));
    assert_eq!(status, 200, "{output}");
}

#[test]
#[ignore = "needs search"]
fn read_only_index_blocks_no_other() {
    for search in both() {
        let (indices, dir) = (search.indices("readonly"), test_dir());
        let data = dir.path().join("data");
        let (old, new) = (format!("{}-2026.01.04", indices.name), format!("{}-2026.01.05", indices.name));
        search.create(&old, json!({}));
        block(&search, &old, true);
        // Every third line is from the previous day.
        let text: String = (0..30_000)
            .map(|n| format!("2026-01-0{}T10:00:00Z INFO line <<{n}>>\n", if n % 3 == 0 { 4 } else { 5 }))
            .collect();
        write_file(dir.path(), "app.log", text);
        let pipeline = write_file(
            dir.path(),
            "pipeline.yaml",
            format!(
                "sources:\n  app: {{ file: {{ paths: ['{}/app.log'] }} }}\nstages:\n  - parse: auto\n\
                 sinks:\n  out:\n    elasticsearch: {{ endpoints: ['{}'], index: '{}-%Y.%m.%d' }}\n",
                dir.path().display(),
                search.url(),
                indices.name
            ),
        );
        let run = || mcpp(["run", &pipeline, "--data-dir"]).args([&data]).start();
        let process = run();
        wait_until("some events of today", || search.count(&new) > 0);
        process.kill();
        let process = run();
        wait_until("all events of today", || search.count(&new) == 20_000);
        wait_until("the others on the disk", || spooled(&data) >= 10_000);
        assert_eq!(search.count(&old), 0);
        process.stop().assert_code(0);
        block(&search, &old, false);
        let process = run();
        wait_until("all events of the day before", || search.count(&old) == 10_000);
        wait_until("an empty spool", || spooled(&data) == 0);
        process.stop().assert_code(0);
        assert!(crate::harness::read_dead_letters(&data, "out").is_empty());
        assert_eq!(search.count(&new), 20_000);
    }
}
