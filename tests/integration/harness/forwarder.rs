//! A pipeline from `app.log` to one sink, in a directory of its own.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Value, json};

use super::{Mcpp, TestDir, append, export, mcpp, test_dir, write_file};

/// The pipeline's files.
pub struct Forwarder {
    /// Has `p.yaml`, `app.log` and `data`.
    pub dir: TestDir,
}

impl Forwarder {
    /// Writes the pipeline, whose sink is named `out`, and the log.
    pub fn new(sink: Value, log: &str) -> Forwarder {
        let (dir, stages) = (test_dir(), json!([{ "parse": "auto" }, { "extract": "tools" }]));
        let pipeline = json!({ "sources": { "in": { "file": { "paths": ["*.log"] } } }, "stages": stages, "sinks": { "out": sink } });
        write_file(dir.path(), "p.yaml", format!("{pipeline:#}"));
        write_file(dir.path(), "app.log", log);
        Forwarder { dir }
    }

    /// The command that follows the log.
    pub fn follow(&self) -> Mcpp {
        mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(self.dir.path())
    }

    /// The command that ends with the log.
    pub fn once(&self) -> Mcpp {
        self.follow().args(["--once"])
    }

    /// The command that tests the connection.
    pub fn check(&self) -> Mcpp {
        mcpp(["check", "--connect", "p.yaml"]).current_dir(self.dir.path())
    }

    /// Appends numbered lines to the log.
    pub fn log(&self, numbers: Range<u64>) {
        append(self.dir.path().join("app.log"), numbered_lines(numbers));
    }

    /// Sends a million lines through ten runs that die while they deliver, and one that ends.
    pub fn send_a_million_through_ten_kills(&self, prepare: impl Fn(Mcpp) -> Mcpp) {
        let points = ["deliver-before-send", "deliver-answered", "deliver-settled"].into_iter().cycle();
        for (round, point) in (0..10).zip(points) {
            self.log(round * 100_000..(round + 1) * 100_000);
            let run = prepare(self.follow()).failpoint(point, 3 + round as u32 / 2);
            run.output().assert_aborted_at(point);
        }
        prepare(self.once()).output().assert_code(0);
    }
}

/// JSON records whose messages have these numbers.
pub fn numbered_lines(numbers: Range<u64>) -> String {
    numbers
        .map(|n| {
            format!("{{\"time\":\"2026-01-27T16:47:00.{n:06}Z\",\"level\":\"info\",\"msg\":\"<<n-{n}>>\"}}\n")
        })
        .collect()
}

/// How many different numbered lines a text has.
pub fn count_distinct(text: &str) -> usize {
    BTreeSet::from_iter(export::numbers("n", text)).len()
}
