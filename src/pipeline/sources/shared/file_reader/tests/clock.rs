//! A clock that skips the reader's waits on request, and the tests of timeouts.

use std::sync::Condvar;

use super::super::Waker;
use super::super::clock::Clock;
use super::super::file_events::{DirWatcher, WakeReason};
use super::follow::follow;
use super::*;
use crate::base::event::{Nanos, nanos, unix_now};

#[derive(Default)]
pub(super) struct TestClock(Mutex<Offsets>, Gate);

/// Stalls the reader when it has asked for the time a given number of times.
#[derive(Default)]
struct Gate {
    state: Mutex<GateState>,
    opened: Condvar,
}

#[derive(Default)]
struct GateState {
    /// `None` is no limit.
    passes: Option<usize>,
    is_waited_at: bool,
}

impl Gate {
    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        while state.passes == Some(0) {
            state.is_waited_at = true;
            state = self.opened.wait(state).unwrap();
        }
        state.passes = state.passes.map(|passes| passes - 1);
    }

    fn allow(&self, passes: Option<usize>) {
        *self.state.lock().unwrap() = GateState { passes, is_waited_at: false };
        self.opened.notify_all();
    }
}

impl TestClock {
    /// A clock whose time passes only by being skipped, and whose reader is stalled.
    pub(super) fn stalled() -> TestClock {
        let clock = TestClock::default();
        clock.0.lock().unwrap().stopped_at = Some(Instant::now());
        clock.1.allow(Some(0));
        clock
    }
}

#[derive(Default)]
struct Offsets {
    monotonic: Duration,
    /// Separate, because file times do not move with it.
    wall: Duration,
    /// The time left to skip. The reader clears it when it next waits in earnest.
    to_skip: Option<Duration>,
    waker: Option<Waker>,
    /// Set once time passes only by being skipped.
    stopped_at: Option<Instant>,
    last_timeout: Duration,
}

impl Clock for TestClock {
    fn now(&self) -> Instant {
        self.1.pass();
        let offsets = self.0.lock().unwrap();
        offsets.stopped_at.unwrap_or_else(Instant::now) + offsets.monotonic
    }

    fn unix_now(&self) -> Nanos {
        self.1.pass();
        unix_now() + nanos(self.0.lock().unwrap().wall)
    }

    fn wait(&self, watcher: &DirWatcher, timeout: Duration) -> WakeReason {
        let mut offsets = self.0.lock().unwrap();
        (offsets.waker, offsets.last_timeout) = (Some(watcher.waker()), timeout);
        let left = offsets.to_skip.take().filter(|left| !left.is_zero());
        offsets.to_skip = left.map(|left| left.saturating_sub(timeout));
        offsets.monotonic += left.unwrap_or_default().min(timeout);
        drop(offsets);
        watcher.wait(if left.is_some() { Duration::ZERO } else { timeout })
    }
}

impl Running {
    /// Lets a reader started by [`follow`] do all that is due within this time, without waiting for it to pass.
    pub(super) fn skip_millis(&self, millis: u64) {
        let mut offsets = self.clock.0.lock().unwrap();
        offsets.to_skip = Some(Duration::from_millis(millis));
        offsets.waker.iter().for_each(Waker::wake);
        drop(offsets);
        self.wait("the skipped time", |_| self.clock.0.lock().unwrap().to_skip.is_none());
    }

    /// Lets the reader run until it has asked for the time this often, and stalls it there.
    pub(super) fn advance(&self, passes: usize) {
        let mut offsets = self.clock.0.lock().unwrap();
        offsets.to_skip = Some(Duration::MAX);
        offsets.waker.iter().for_each(Waker::wake);
        drop(offsets);

        self.clock.1.allow(Some(passes));
        self.wait("the stall", |_| self.clock.1.state.lock().unwrap().is_waited_at);
        self.clock.0.lock().unwrap().to_skip = None;
    }

    /// Ends a stall.
    pub(super) fn release(&self) {
        self.clock.1.allow(None);
    }

    /// Stops the clock at a time at which the reader has no timer that is due soon.
    fn stop_clock(&self) {
        self.clock.0.lock().unwrap().stopped_at = Some(Instant::now());
        self.skip_millis(300_000);
        while self.is_resting() {
            self.skip_millis(200);
        }
    }

    fn is_resting(&self) -> bool {
        self.clock.0.lock().unwrap().last_timeout <= Duration::from_millis(100)
    }
}

#[test]
fn a_new_file_and_a_second_rotation_wait_for_no_timer() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    append(path("a.log"), "one\n");
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait_for(&["one"]);
    run.stop_clock();

    append(path("b.log"), "two\n");
    run.wait_for(&["one", "two"]);

    std::fs::rename(path("a.log"), path("a.log.2")).unwrap();
    append(path("a.log.1"), "three\n");
    append(path("a.log"), "four\n");
    run.wait_for(&["one", "two", "three", "four"]);
    run.stop();
}

#[test]
fn the_first_file_of_a_directory_waits_for_no_timer() {
    for (pattern, existing, file) in [
        ("*.log", "", "a.log"),
        ("*/*.log", "job", "job/a.log"),
        ("*/*.log", "", "job/a.log"),
        ("logs/jobs/a.log", "", "logs/jobs/a.log"),
        ("logs/*/out/*.log", "logs", "logs/job/out/a.log"),
        ("**/*.log", "a/b", "a/b/c/d/a.log"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join(existing)).unwrap();
        let run = follow(dir.path(), pattern, HashMap::new());
        run.stop_clock();

        let path = dir.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        append(path, "one\n");
        run.wait(pattern, |seen| seen.records.len() == 1);
        run.stop();
    }
}

#[test]
fn a_file_that_lives_for_a_moment_is_read_or_reported() {
    const FILES: usize = 20;
    let dir = tempfile::tempdir().unwrap();
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.stop_clock();

    for number in 0..FILES {
        let path = dir.path().join(format!("job{number}x.log"));
        append(&path, &format!("job {number}\n"));
        fs::remove_file(path).unwrap();
    }
    run.wait("a record or a gap for each file", |seen| {
        run.clock.0.lock().unwrap().to_skip = Some(Duration::from_secs(1));
        seen.records.len() + seen.progress.read.gaps.get() as usize == FILES
    });
    run.stop();
}

#[test]
fn the_reader_rests_after_text_until_a_file_was_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    run.stop_clock();

    append(&path, "two\n");
    run.wait("a rest", |seen| seen.records.len() == 2 && run.is_resting());

    std::fs::write(&path, "3\n").unwrap();
    run.wait("no rest", |seen| seen.records.len() == 3 && !run.is_resting());
    run.stop();
}

#[test]
fn idle_markers_are_sent_for_a_limited_time() {
    let dir = tempfile::tempdir().unwrap();
    append(dir.path().join("a.log"), "one\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    run.skip_millis(100_000);
    let ends = run.stop().ends;
    assert!(ends.iter().all(|(_, end)| *end == FlushReason::Idle));
    assert!((2..=36).contains(&ends.len()), "{ends:?}");
}

#[test]
fn partition_of_a_removed_file_ends_and_is_then_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    append(dir.path().join("a.log"), "one\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    fs::remove_file(dir.path().join("a.log")).unwrap();
    run.skip_millis(65_000);
    run.wait("the end", |seen| seen.gone.len() == 1);
    assert!(run.seen.lock().unwrap().forgotten.is_empty());
    run.skip_millis(35_000);
    let seen = run.stop();
    let ends = seen.ends.iter().map(|(_, end)| *end).filter(|end| *end != FlushReason::Idle);
    assert_eq!(Vec::from_iter(ends), [FlushReason::ContainerExit, FlushReason::EndOfInput]);
    assert_eq!(seen.forgotten, seen.gone);
}

#[test]
fn idle_renamed_file_is_closed_unless_the_patterns_match_it() {
    for (name, is_followed) in [("a.log.1", false), ("old.log", true)] {
        let dir = tempfile::tempdir().unwrap();
        let (path, renamed) = (dir.path().join("a.log"), dir.path().join(name));
        append(&path, "one\n");
        let run = follow(dir.path(), "*.log", HashMap::new());
        run.wait_for(&["one"]);
        fs::rename(&path, &renamed).unwrap();
        append(&path, "two\n");
        run.wait_for(&["one", "two"]);
        run.clock.0.lock().unwrap().wall = Duration::from_secs(301);
        run.skip_millis(2000);
        append(&renamed, "late\n");
        run.skip_millis(2000);
        assert_eq!(texts(&run.stop()).contains(&"late"), is_followed, "{name}");
    }
}
