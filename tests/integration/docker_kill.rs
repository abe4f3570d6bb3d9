//! Kills `mcpp run` with the `docker` source at every critical point and checks for loss and duplicates.
//!
//! Needs the container engines that `tests/services/up` starts.

use std::time::Duration;

use crate::harness::containers::*;
use crate::harness::scrape::Scraper;
use crate::harness::services::{docker, unique};
use crate::harness::{require_failpoints, test_dir, wait_until};

/// Number of kills at failpoints.
const KILLS: usize = 50;

/// Failpoints reached only at shutdown.
const SHUTDOWN_FAILPOINTS: &[&str] = &["lanes-done", "sinks-done"];

/// Prints slowly, because only an idle log triggers a timed flush.
const SLOW: &str = "i=0; while :; do echo \"<<slow-$i>>\"; i=$((i+1)); sleep 2; done";

/// All failpoints between containers and a file sink, collected from the source code so that none is missed.
fn failpoints() -> Vec<String> {
    let found = crate::harness::failpoints();
    // Network sink failpoints need such a sink. Reconnects are tested with a dedicated container engine, since the
    // shared one must keep running.
    let tested_elsewhere = |point: &String| {
        let kinds = ["kafka-", "deliver-", "spool-", "notify-", "transaction-"];
        kinds.iter().any(|kind| point.starts_with(kind)) || point == "docker-engine-back"
    };
    found.into_iter().filter(|point| !tested_elsewhere(point)).collect()
}

#[test]
#[ignore = "slow; needs docker"]
fn kill_at_every_failpoint_causes_no_loss_or_duplicates() {
    require_failpoints();
    let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
    let start = |script: &str| {
        let one = engine.shell(unique("src"), script).label("src.test", &mark);
        one.option("--log-opt=max-size=1m").option("--log-opt=max-file=50").start()
    };
    let boxes = [start(STEADY), start(STEADY), start(SLOW)];
    let scraper = Scraper::start();
    let pipeline = |read: &str| {
        pipeline_with(
            dir.path(),
            &format!("labels: {{ src.test: {mark} }}, read: {read}, events: true"),
            &("stages:\n\x20 - parse: auto\n".to_owned() + &scraper.setting()),
            ", rotate: { size: 64KiB, gzip: true }",
        )
    };
    let points = failpoints();
    assert!(points.len() >= 35, "{points:?}");
    while_restarting(&boxes[1], || {
        for process in 0..KILLS.max(points.len()) {
            let (point, count) = (&points[process % points.len()], 1 + (process / points.len()) as u32);
            // Each reader resumes from the other's position.
            let read = match point {
                _ if point.starts_with("source-") => "auto",
                _ if point.starts_with("docker-") => "api",
                _ => ["api", "auto"][process % 2],
            };
            let count = if point == "docker-listed" || point.contains("cut") { 1 } else { count };
            // Shown if the test fails.
            println!("life {process}: {point}:{count}, read: {read}");
            let started = run(&engine, dir.path(), &pipeline(read)).failpoint(point, count).start();
            if SHUTDOWN_FAILPOINTS.contains(&point.as_str()) {
                let before = stored(dir.path()).len();
                wait_until("some lines", || stored(dir.path()).len() > before);
                started.signal("TERM");
            }
            started.wait().assert_aborted_at(&format!("{point}:{count}"));
        }
    });
    for one in &boxes {
        one.kill();
    }
    drain_and_verify(&engine, dir.path(), &pipeline("auto"), &boxes);
    scraper.assert_balanced();
}

#[test]
#[ignore = "needs docker"]
fn readers_resume_from_each_other_after_random_kills() {
    let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
    let steady = || engine.shell(unique("src"), STEADY).label("src.test", &mark).start();
    let boxes = [steady(), steady()];
    let mut random = crate::harness::SEED;
    let (mut last, scraper) = (String::new(), Scraper::start());
    while_restarting(&boxes[1], || {
        for read in ["auto", "api", "auto"] {
            let settings = format!("labels: {{ src.test: {mark} }}, read: {read}");
            last = pipeline_with(dir.path(), &settings, &scraper.setting(), "");
            for _ in 0..5 {
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                let process = run(&engine, dir.path(), &last).start();
                std::thread::sleep(Duration::from_millis(random % 1500));
                print!("{}", process.kill().stderr);
            }
        }
    });
    for one in &boxes {
        one.kill();
    }
    drain_and_verify(&engine, dir.path(), &last, &boxes);
    scraper.assert_balanced();
}
