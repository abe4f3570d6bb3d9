//! Kills a run with a flapping destination at every delivery and spool failpoint, and checks that nothing is lost.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::scrape::Scraper;
use crate::harness::writer::{Framing, Log, grow};
use crate::harness::{export, mcpp, require_failpoints, spooled, test_dir, wait_until, write_file};
use serde_json::Value;

/// How many times the process is killed.
const KILLS: usize = 50;

/// All delivery and spool failpoints, collected from the source code so that none is missed. Excludes the one that only
/// `drop_oldest` reaches.
fn failpoints() -> Vec<String> {
    let found = crate::harness::failpoints();
    let own = |point: &String| point.starts_with("deliver-") || point.starts_with("spool-");
    found.into_iter().filter(own).filter(|point| point != "spool-dropped").collect()
}

/// A destination that accepts all events except during simulated outages.
struct Destination {
    web: MockServer,
    away: Arc<AtomicBool>,
    stored: Arc<Mutex<Vec<Value>>>,
}

impl Destination {
    fn new() -> Destination {
        let away = Arc::new(AtomicBool::new(false));
        let stored = Arc::new(Mutex::new(Vec::new()));
        let (gone, taken) = (away.clone(), stored.clone());
        let web = MockServer::start(move |requests| {
            if gone.load(Ordering::SeqCst) {
                return HttpReply::status(503);
            }
            taken.lock().unwrap().extend(requests.lines());
            HttpReply::status(200)
        });
        Destination { web, away, stored }
    }

    /// The events that were acknowledged with status 200.
    fn stored(&self) -> Vec<Value> {
        self.stored.lock().unwrap().clone()
    }

    fn count(&self) -> usize {
        self.stored.lock().unwrap().len()
    }
}

fn pipeline(dir: &Path, url: &str, scraper: &Scraper) -> String {
    let (root, api) = (dir.display(), scraper.setting());
    write_file(
        dir,
        "pipeline.yaml",
        format!(
            "name: delivery\n\
             {api}\
             sources:\n\
             \x20 app: {{ file: {{ paths: ['{root}/app.log'] }} }}\n\
             \x20 boxes: {{ container_files: {{ paths: ['{root}/containers/*/*-json.log'] }} }}\n\
             stages:\n\
             \x20 - parse: auto\n\
             sinks:\n\
             \x20 out:\n\
             \x20   http: {{ url: '{url}/in' }}\n\
             \x20   delivery: {{ events: 200, retry_most: 50ms }}\n\
             \x20   spool: {{ max_size: 64MiB }}\n\
             \x20 other: {{ file: {{ path: '{root}/other.ndjson' }} }}\n"
        ),
    )
}

fn logs(dir: &Path) -> Vec<Log> {
    let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
    let boxed = dir.join(format!("containers/{id}/{id}-json.log"));
    vec![
        Log::new(&dir.join("app.log"), "app", Framing::Text, 1_000_000, true),
        Log::new(&boxed, "box", Framing::JsonFile, 1_000_000, true),
    ]
}

/// Delivers the rest in a final, uninterrupted run and asserts that exactly the written events were stored. Returns the
/// number of duplicates.
fn assert_all_delivered(dir: &Path, pipeline: &str, destination: &Destination, logs: &[Log]) -> usize {
    destination.away.store(false, Ordering::SeqCst);
    let process = mcpp(["run", pipeline, "--data-dir"]).args([dir.join("data")]).start();
    let last: Vec<(String, u64)> =
        logs.iter().flat_map(Log::counts).filter(|(_, count)| *count > 0).collect();
    let has_last = |events: &[Value]| {
        last.iter().all(|(name, count)| {
            let mark = format!("<<{name}-{}>>", count - 1);
            events.iter().any(|event| export::message(event).contains(&mark))
        })
    };
    wait_until("the last lines", || has_last(&destination.stored()));
    process.stop().assert_code(0);
    // Unacknowledged events are resent with the same id.
    let mut by_id: BTreeMap<String, Value> = BTreeMap::new();
    for event in destination.stored() {
        let before = by_id.insert(export::id(&event).to_owned(), event.clone());
        assert!(before.is_none_or(|before| before == event), "two events have one id");
    }
    let events: Vec<Value> = by_id.into_values().collect();
    let again = destination.count() - events.len();
    println!("{} events, {again} repeats", events.len());
    for (name, count) in &last {
        let mut found: Vec<u64> =
            events.iter().flat_map(|event| export::numbers(name, export::message(event))).collect();
        found.sort_unstable();
        assert_eq!(found, (0..*count).collect::<Vec<_>>(), "{name}");
    }
    // The other sink was never blocked and has no duplicates.
    let other = export::read(&dir.join("other.ndjson"));
    export::assert_unique_ids(&other);
    assert_eq!(other.len(), events.len());
    assert_eq!(spooled(&dir.join("data")), 0);
    again
}

#[test]
#[ignore = "slow"]
fn kill_at_every_delivery_and_spool_failpoint_loses_nothing() {
    require_failpoints();
    let dir = test_dir();
    let destination = Destination::new();
    let scraper = Scraper::start();
    let pipeline = pipeline(dir.path(), &destination.web.url(), &scraper);
    let writer = grow(logs(dir.path()), 20);
    let points = failpoints();
    assert!(points.len() >= 10, "{points:?}");
    for process in 0..KILLS.max(points.len()) {
        let point = &points[process % points.len()];
        let count = 1 + (process / points.len()) as u32 % 3;
        // The destination starts down and recovers mid-run, so events are spooled and read back.
        destination.away.store(true, Ordering::SeqCst);
        let mut started = mcpp(["run", &pipeline, "--data-dir"])
            .args([dir.path().join("data")])
            .failpoint(point, count)
            .start();
        let begun = Instant::now();
        while started.is_running() {
            let phase = begun.elapsed().as_millis() / 400;
            destination.away.store(phase.is_multiple_of(2), Ordering::SeqCst);
            assert!(begun.elapsed() < Duration::from_secs(60), "{point}:{count} is never passed");
            std::thread::sleep(Duration::from_millis(10));
        }
        let done = started.wait();
        done.assert_aborted_at(&format!("{point}:{count}"));
    }
    assert_all_delivered(dir.path(), &pipeline, &destination, &writer.finish());
    scraper.assert_balanced();
}

#[test]
fn kill_at_a_random_time_loses_nothing() {
    let dir = test_dir();
    let destination = Destination::new();
    let scraper = Scraper::start();
    let pipeline = pipeline(dir.path(), &destination.web.url(), &scraper);
    let writer = grow(logs(dir.path()), 20);
    let mut random = crate::harness::SEED;
    for process in 0..10 {
        destination.away.store(process % 3 == 0, Ordering::SeqCst);
        let started = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        std::thread::sleep(Duration::from_millis(50 + (random >> 40) % 1500));
        destination.away.store(process % 2 == 0, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis((random >> 20) % 500));
        started.kill();
    }
    assert_all_delivered(dir.path(), &pipeline, &destination, &writer.finish());
    scraper.assert_balanced();
}

#[test]
fn kill_while_draining_a_spool_resends_only_in_flight_events() {
    let dir = test_dir();
    let destination = Destination::new();
    let scraper = Scraper::start();
    let pipeline = pipeline(dir.path(), &destination.web.url(), &scraper);
    let run = || mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    destination.away.store(true, Ordering::SeqCst);
    let mut logs = logs(dir.path());
    let process = run();
    for _ in 0..200 {
        logs.iter_mut().for_each(|log| log.write(100));
        std::thread::sleep(Duration::from_millis(10));
    }
    let written: u64 = logs.iter().flat_map(Log::counts).map(|(_, count)| count).sum();
    wait_until("the spool", || spooled(&dir.path().join("data")) >= written / 2);
    process.stop().assert_code(0);
    destination.away.store(false, Ordering::SeqCst);
    for _ in 0..4 {
        let before = destination.count();
        let process = run();
        wait_until("some of the spool", || destination.count() > before + 5000);
        process.kill();
    }
    let again = assert_all_delivered(dir.path(), &pipeline, &destination, &logs);
    scraper.assert_balanced();
    // Each run delivered at least five thousand events.
    assert!(again < 4 * 4000, "{again} events were resent");
}
