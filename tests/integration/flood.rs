//! `mcpp logs --all --follow --filter "ERROR|WARN"` on containers that print at full speed while one restarts, one is
//! removed and one starts: no loss, no duplicates, and each stream stays in order.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use crate::harness::services::{self, Container, Engine};
use crate::harness::{mcpp, wait_until};

/// Label that identifies the containers of one test.
const RUN: &str = "mcpp.test.flood";

/// Records that a container prints per stream and run.
const COUNT: u32 = 40_000;

/// The same for a container that is killed midway.
const LONG: u32 = 10 * COUNT;

/// Records per stream after which a container is removed. By then, a container engine that drops the end of a log is
/// under backpressure.
const MANY: u32 = 8000;

/// Idle time after which no more output is expected.
const QUIET: Duration = Duration::from_secs(3);

/// Both streams of a container, as its lines name them.
const STREAMS: [&str; 2] = ["out", "err"];

/// Prints numbered lines on both streams at full speed, mixed with lines that the filter drops, then sleeps.
fn flood(name: &str, count: u32) -> String {
    format!(
        "awk 'BEGIN {{ for (i = 0; i < {count}; i++) {{ print \"INFO noise \" i; print \"WARN <<{name}-out-\" i \">>\"; \
         print \"ERROR <<{name}-err-\" i \">>\" > \"/dev/stderr\" }} }}'; sleep 1000"
    )
}

fn start(engine: &Engine, run: &str, name: &str, count: u32) -> Container {
    let new = engine.shell(services::unique(name), &flood(name, count));
    new.label("mcpp.collect", "true").label(RUN, run).start()
}

/// The numbers of one stream's complete lines, in output order.
fn numbers(text: &str, name: &str, stream: &str) -> Vec<u32> {
    let head = format!("<<{name}-{stream}-");
    // A run killed mid-line leaves a fragment, which the container engine prints directly before the next line.
    let rests = text.split(&head).skip(1);
    rests.filter_map(|rest| rest.split_once(">>")?.0.parse().ok()).collect()
}

/// The contents of a growing file.
struct Output {
    file: File,
    text: String,
}

impl Output {
    fn open(path: &Path) -> Output {
        wait_until("the output", || path.exists());
        Output { file: File::open(path).unwrap(), text: String::new() }
    }

    /// Reads until `part` appears.
    fn wait_for(&mut self, part: &str) {
        self.wait_for_after(0, part);
    }

    /// Reads until `part` has appeared twice.
    fn wait_for_second(&mut self, part: &str) {
        let first = self.text.find(part).expect("it has come once");
        self.wait_for_after(first + part.len(), part);
    }

    /// Reads until `part` appears after the given offset. Does not time out while output keeps arriving.
    fn wait_for_after(&mut self, mut searched: usize, part: &str) {
        let mut found = false;
        while !found {
            wait_until(part, || {
                let before = self.text.len();
                self.file.read_to_string(&mut self.text).unwrap();
                found = self.text[searched..].contains(part);
                found || self.text.len() > before
            });
            let mut back = self.text.len().saturating_sub(part.len());
            while !self.text.is_char_boundary(back) {
                back -= 1;
            }
            searched = searched.max(back);
        }
    }
}

fn run(engine: &Engine, read: &str) {
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let stays = start(engine, &run, "stays", COUNT);
    let restarts = start(engine, &run, "restarts", LONG);
    let goes = start(engine, &run, "goes", LONG);
    let dir = crate::harness::test_dir();
    let path = dir.path().join("out.txt");
    let process = mcpp(["--log", "warn", "logs", "--host", engine.host(), "--read", read])
        .args(["--all", "--follow", "--filter", "ERROR|WARN", "--label", &selected, "--format", "raw"])
        .args(["--output".as_ref(), path.as_os_str()])
        .start();
    let mut output = Output::open(&path);
    for name in ["stays", "restarts", "goes"] {
        output.wait_for(&format!("<<{name}-err-2000>>"));
    }
    output.wait_for(&format!("<<goes-err-{MANY}>>"));
    // The container is still printing; everything written so far must arrive.
    // Podman may return no complete line for a log that is being written.
    let written = crate::harness::wait_for("the tail of the log", || {
        let (out, err) = goes.logs(["--tail=1000"]);
        let last =
            [(out, "out"), (err, "err")].map(|(text, stream)| (stream, numbers(&text, "goes", stream).pop()));
        last.iter().any(|(_, number)| number.is_some()).then_some(last)
    });
    // An open log stays readable after it is removed.
    let mut log = File::open(goes.log_path()).unwrap();
    let end = format!("{} was removed before its log could be read to the end", goes.name());
    goes.remove();
    restarts.restart();
    let late = start(engine, &run, "late", COUNT);
    output.wait_for("<<late-err-2000>>");
    output.wait_for_second("<<restarts-err-2000>>");
    restarts.kill();
    let last = COUNT - 1;
    for (name, container) in [("stays", &stays), ("late", &late)] {
        wait_until("the end of its work", || {
            let (out, err) = container.logs(["--tail=3"]);
            out.contains(&format!("-out-{last}>>")) || err.contains(&format!("-err-{last}>>"))
        });
        for stream in STREAMS {
            output.wait_for(&format!("<<{name}-{stream}-{last}>>"));
        }
    }
    let truth: Vec<(&str, [String; 2])> = [("stays", &stays), ("restarts", &restarts), ("late", &late)]
        .map(|(name, container)| {
            let (out, err) = container.logs(["--tail=all"]);
            (name, [out, err])
        })
        .into();
    for (name, texts) in &truth {
        for (stream, text) in STREAMS.iter().zip(texts) {
            let theirs = numbers(text, name, stream);
            wait_until("all of it", || {
                output.file.read_to_string(&mut output.text).unwrap();
                numbers(&output.text, name, stream).len() >= theirs.len()
            });
        }
    }
    // The container engine eventually sends everything written before the removal.
    wait_until("an end", || {
        let before = output.text.len();
        std::thread::sleep(QUIET);
        output.file.read_to_string(&mut output.text).unwrap();
        output.text.len() == before
    });
    let done = process.stop();
    output.file.read_to_string(&mut output.text).unwrap();
    let text = &output.text;
    assert!(!text.contains("INFO"), "filtered");
    for (name, texts) in &truth {
        for (stream, theirs) in STREAMS.iter().zip(texts) {
            let (ours, theirs) = (numbers(text, name, stream), numbers(theirs, name, stream));
            assert!(theirs.len() > 2000, "{name} {stream}: {}", theirs.len());
            assert_same_sequence(&ours, &theirs, &format!("{name} {stream}"));
        }
    }
    // If the API reader cannot request the end of the log, it may warn although nothing is missing.
    let warned = read == "api" && done.stderr.contains(&end);
    let mut all = String::new();
    log.read_to_string(&mut all).unwrap();
    let all = all.replace("\\u003c", "<").replace("\\u003e", ">");
    for (stream, least) in written {
        let ours = numbers(text, "goes", stream);
        // Podman's log contains partial lines.
        let is_whole = all.starts_with('{');
        let theirs = if is_whole { numbers(&all, "goes", stream) } else { (0..ours.len() as u32).collect() };
        assert_same_sequence(&ours, &theirs, &format!("goes {stream}"));
        assert!(ours.last() >= least.as_ref(), "goes {stream}: {:?} of {least:?}", ours.last());
    }
    let lost = done.stderr.lines().filter(|line| line.contains("lost")).count();
    assert_eq!(lost, usize::from(warned), "{}", done.stderr);
    println!("{} lines; {}", text.lines().count(), done.stderr);
}

/// Asserts that two sequences are equal, printing only where they differ.
#[track_caller]
fn assert_same_sequence(ours: &[u32], theirs: &[u32], what: &str) {
    let at = ours.iter().zip(theirs).position(|(a, b)| a != b).unwrap_or(ours.len().min(theirs.len()));
    let near = |all: &[u32]| all[at.saturating_sub(2)..all.len().min(at + 3)].to_vec();
    let (a, b) = (near(ours), near(theirs));
    assert!(ours == theirs, "{what}: {} of {} at {at}: {a:?} and {b:?}", ours.len(), theirs.len());
}

#[test]
#[ignore = "slow; needs docker"]
fn docker_via_files() {
    run(&services::docker(), "file");
}

#[test]
#[ignore = "slow; needs docker"]
fn docker_via_api() {
    run(&services::docker(), "api");
}

#[test]
#[ignore = "slow; needs podman"]
fn podman_via_files() {
    run(&services::podman(), "file");
}
