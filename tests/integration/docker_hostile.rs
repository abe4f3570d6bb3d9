//! Misbehaving containers on real container engines: floods, partial lines, escape codes, bytes that look like frames.
//!
//! Needs the container engines that `tests/services/up` starts.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::containers::*;
use crate::harness::services::{Container, docker, podman, unique};
use crate::harness::{export, test_dir, wait_until};

/// Memory limit for reading a flood, in KiB.
const FLOOD_MEMORY: u64 = 175 * 1024;

/// Prints 1000-byte lines at full speed, more than [`FLOOD_MEMORY`] can hold, and then one line more.
const FLOOD: &str = "pad=$(printf '%0980d' 0); seq 100000 | sed \"s/.*/<<flood-&>> $pad/\"; \
    yes \"<<yes>> $pad\" | head -n 100000; echo the end; exec sleep 600";

fn floods(read: &str) {
    let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
    let settings = format!("labels: {{ src.test: {mark} }}, read: {read}, events: true");
    let pipeline = pipeline_with(dir.path(), &settings, "", ", rotate: { size: 64MiB, keep: 100 }");
    let process = run(&engine, dir.path(), &pipeline).start();
    let one = engine.shell(unique("src"), FLOOD).label("src.test", &mark).start();
    let last = || {
        let written = std::fs::read(dir.path().join("out.ndjson")).unwrap_or_default();
        memchr::memmem::find(&written, b"\"the end\"").is_some()
    };
    wait_until("the end of the flood", last);
    let peak = process.peak_rss_kib().unwrap();
    process.stop().assert_code(0);
    // The log is never rotated, so it is complete. Count the lines rather than collecting them.
    let count = |text: &[u8], what: &[u8]| memchr::memmem::find_iter(text, what).count();
    let log = std::fs::read(one.log_path()).unwrap();
    let stored = export::bytes(&dir.path().join("out.ndjson"));
    let lines = count(&log, b"\"stream\":\"stdout\"");
    println!("{read}: {lines} lines, {peak} KiB");
    assert_eq!(lines, 200_001);
    assert_eq!(count(&stored, b"\"stream\":\"stdout\""), lines, "{read}");
    assert_eq!(count(&stored, b"\"kind\":\"gap\""), 0, "{read}");
    assert!(peak < FLOOD_MEMORY, "{read}: {peak} KiB");
}

#[test]
#[ignore = "needs docker"]
fn file_reader_reads_a_flood_in_bounded_memory() {
    floods("file");
}

#[test]
#[ignore = "needs docker"]
fn api_reader_reads_a_flood_in_bounded_memory() {
    floods("api");
}

#[test]
#[ignore = "slow; needs docker"]
fn flood_lost_to_rotation_is_reported() {
    for read in ["file", "api"] {
        let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
        let settings = format!("labels: {{ src.test: {mark} }}, read: {read}, events: true");
        let pipeline = pipeline(dir.path(), &settings);
        let process = run(&engine, dir.path(), &pipeline).start();
        let first = engine.shell(unique("src"), "echo first; sleep 600").label("src.test", &mark).start();
        wait_for_text(dir.path(), "\"first\"");
        let script =
            "timeout 3 seq 0 100000000 | sed 's/.*/<<flood-&>>/'; echo; echo the end; exec sleep 600";
        let one = engine
            .shell(unique("src"), script)
            .label("src.test", &mark)
            .option("--log-opt=max-size=1m")
            .option("--log-opt=max-file=2")
            .start();
        wait_for_text(dir.path(), "\"the end\"");
        process.stop().assert_code(0);
        drop(first);
        let events = stored(dir.path());
        let numbers: BTreeSet<u64> = messages(&events, one.id(), "stdout")
            .iter()
            .flat_map(|line| export::numbers("flood", line))
            .collect();
        let missing = numbers.last().unwrap() + 1 - numbers.len() as u64;
        let reported = events.iter().filter(|event| event["event.kind"] == "gap").count();
        println!("{read}: {} lines, {missing} missing, {reported} gaps told", numbers.len());
        assert!(missing == 0 || reported > 0, "{read}: {missing} lines are missing and nothing says so");
    }
}

/// Each burst is shorter than a log file and is awaited, so a follower never falls behind by more than one rotation.
#[test]
#[ignore = "needs docker"]
fn api_reader_follows_a_log_that_keeps_few_small_files() {
    let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
    let pipeline = pipeline(dir.path(), &format!("labels: {{ src.test: {mark} }}, read: api, events: true"));
    let process = run(&engine, dir.path(), &pipeline).start();
    let drivers = [
        "--log-driver=json-file",
        "--log-driver=json-file --log-opt=max-file=2",
        "--log-driver=local --log-opt=max-file=1 --log-opt=compress=false",
        "--log-driver=local --log-opt=max-file=2",
    ];
    let containers = drivers.map(|options| {
        let one = engine.shell(unique("src"), "echo 0; exec sleep 600").label("src.test", &mark);
        options.split(' ').fold(one.option("--log-opt=max-size=1k"), |one, option| one.option(option)).start()
    });
    let lines = |one: &Container| messages(&stored(dir.path()), one.id(), "stdout");
    let mut last = 0;
    for burst in [0, 1, 9, 1, 1, 1, 10, 7].repeat(3) {
        for one in &containers {
            one.exec(["sh", "-c", &format!("seq {} {} >/proc/1/fd/1", last + 1, last + burst)]);
        }
        last += burst;
        wait_until("the burst", || containers.iter().all(|one| lines(one).contains(&last.to_string())));
    }
    process.stop().assert_code(0);
    let expected: Vec<String> = (0..=last).map(|number| number.to_string()).collect();
    for (one, options) in containers.iter().zip(drivers) {
        assert_eq!(lines(one), expected, "{options}");
    }
    assert!(!stored(dir.path()).iter().any(|event| event["event.kind"] == "gap"));
}

#[test]
#[ignore = "needs docker"]
fn partial_lines_escape_codes_and_fake_frames_are_harmless() {
    for read in ["file", "api"] {
        let (engine, dir, mark) = (docker(), test_dir(), unique("mark"));
        let settings = format!("labels: {{ src.test: {mark} }}, read: {read}");
        let pipeline = pipeline(dir.path(), &settings);
        let one = |script: &str| engine.shell(unique("src"), script).label("src.test", &mark);
        let half = one("echo whole; while :; do printf 0123456789; done").start();
        let codes =
            one("printf '\\033[31mred\\033[0m \\033]0;title\\007 \\033[2J\\r\\n'; echo behind; sleep 600");
        let codes = codes.start();
        let frames = one("i=0; while [ $i -lt 5 ]; do printf '\\001\\000\\000\\000\\377\\377\\377\\377'; \
            echo \"line $i\"; i=$((i+1)); done; echo behind; sleep 600");
        let frames = frames.option("--tty").start();
        let process = run(&engine, dir.path(), &pipeline).start();
        let has = |one: &Container, line: &str| {
            messages(&stored(dir.path()), one.id(), "stdout").iter().any(|message| message == line)
        };
        wait_until("the surrounding lines", || {
            has(&half, "whole") && has(&codes, "behind") && has(&frames, "behind")
        });
        // The unterminated line keeps growing. It is truncated at the size limit, so memory stays bounded.
        std::thread::sleep(Duration::from_secs(4));
        let peak = process.peak_rss_kib().unwrap();
        process.stop().assert_code(0);
        assert!(peak < FLOOD_MEMORY, "{read}: {peak} KiB");
        let events = stored(dir.path());
        export::assert_unique_ids(&events);
        let of_frames = messages(&events, frames.id(), "stdout");
        assert_eq!(of_frames.iter().filter(|line| line.contains("line ")).count(), 5, "{of_frames:?}");
        assert!(messages(&events, codes.id(), "stdout")[0].contains("red"), "{read}");
        half.kill();
    }
}

/// Prints a few numbered lines per second on both streams, with an occasional long line.
const BOTH_STREAMS: &str = "i=0; while [ $i -lt 60 ]; do echo \"<<out-$i>>\"; echo \"<<err-$i>>\" >&2; i=$((i+1)); \
    sleep 0.05; done; printf '%40000s\\n' x; echo the end; sleep 600";

#[test]
#[ignore = "needs podman"]
fn podman_is_read_by_file_and_api_within_its_limits() {
    for read in ["file", "api", "auto"] {
        let (engine, dir, mark) = (podman(), test_dir(), unique("mark"));
        let settings = format!("labels: {{ src.test: {mark} }}, read: {read}, events: true");
        let pipeline = pipeline(dir.path(), &settings);
        let late = unique("late");
        let first = engine.shell(unique("src"), BOTH_STREAMS).label("src.test", &mark).start();
        // Kill it midway; the API reader may repeat up to a second.
        let process = run(&engine, dir.path(), &pipeline).start();
        wait_for_text(dir.path(), "<<out-5>>");
        let second = engine.shell(&late, BOTH_STREAMS).label("src.test", &mark).start();
        wait_for_text(dir.path(), "<<out-20>>");
        process.kill();
        let process = run(&engine, dir.path(), &pipeline).start();
        for one in [&first, &second] {
            wait_until("the end", || {
                messages(&stored(dir.path()), one.id(), "stdout").iter().any(|line| line == "the end")
            });
        }
        process.stop().assert_code(0);
        let events = stored(dir.path());
        if read != "api" {
            export::assert_unique_ids(&events);
        }
        for one in [&first, &second] {
            for (stream, last) in [("stdout", "the end"), ("stderr", "<<err-59>>")] {
                let mut lines = messages(&events, one.id(), stream);
                if read == "api" {
                    let mut seen = BTreeSet::new();
                    lines.retain(|line| seen.insert(line.clone()));
                }
                let word = if stream == "stdout" { "out" } else { "err" };
                let mut expected: Vec<String> = (0..60).map(|at| format!("<<{word}-{at}>>")).collect();
                if stream == "stdout" {
                    expected.extend([format!("{:>40000}", "x"), last.to_owned()]);
                }
                let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
                assert_lines_eq(&format!("{read} {stream}"), &lines, &expected);
            }
        }
    }
}

#[test]
#[ignore = "needs docker, podman"]
fn partial_tty_line_is_read_once_complete_even_after_a_kill() {
    let script = "echo first; printf 'half a '; sleep 4; echo line; echo the end; sleep 600";
    let time = regex::Regex::new(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\S* ").unwrap();
    for (engine, what) in [(docker(), "docker"), (podman(), "podman")] {
        for read in ["file", "api"] {
            let (dir, mark) = (test_dir(), unique("mark"));
            let settings = format!("labels: {{ src.test: {mark} }}, read: {read}");
            let pipeline = pipeline(dir.path(), &settings);
            let one = engine.shell(unique("src"), script).label("src.test", &mark).option("--tty").start();
            let process = run(&engine, dir.path(), &pipeline).start();
            wait_for_text(dir.path(), "first");
            std::thread::sleep(Duration::from_secs(1));
            process.kill();
            let process = run(&engine, dir.path(), &pipeline).start();
            wait_for_text(dir.path(), "the end");
            process.stop().assert_code(0);
            let lines = messages(&stored(dir.path()), one.id(), "stdout");
            // Podman's API may repeat up to a second of records.
            let mut seen = BTreeSet::new();
            let lines: Vec<&String> = lines.iter().filter(|line| seen.insert(line.as_str())).collect();
            let text: Vec<&str> = lines.iter().map(|line| line.as_str()).collect();
            if what == "podman" {
                // Podman writes partial lines immediately; one that stays incomplete for over a second becomes a
                // record. Its API inserts a timestamp mid-line, before the second half.
                let all = text.concat();
                assert_eq!(time.replace_all(&all, ""), "firsthalf a linethe end", "{what} {read}: {text:?}");
            } else {
                assert_eq!(text, ["first", "half a line", "the end"], "{what} {read}");
            }
        }
    }
}
