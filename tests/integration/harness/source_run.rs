//! A pipeline from one source, through `parse` and `extract`, to a file.

use serde_json::{Value, json};

use super::{Mcpp, Process, TestDir, export, mcpp, scrape, test_dir, wait_for, wait_until, write_file};

/// Its settings and its data, which outlive a process.
pub struct SourceRun {
    /// The working directory.
    pub dir: TestDir,
    /// The pipeline file.
    pub pipeline: Value,
    /// The port of its API.
    pub api: u16,
}

impl SourceRun {
    /// Prepares a pipeline.
    pub fn new(source: Value) -> SourceRun {
        let stages = json!([{ "parse": "auto" }, { "extract": "tools" }]);
        let pipeline = json!({ "sources": { "in": source }, "stages": stages, "sinks": { "out": { "file": { "path": "out" } } } });
        SourceRun { dir: test_dir(), pipeline, api: scrape::port() }
    }

    /// The command that runs it.
    pub fn command(&self) -> Mcpp {
        write_file(self.dir.path(), "p.yaml", self.pipeline.to_string());
        mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{}", self.api)])
            .current_dir(self.dir.path())
    }

    /// Starts it, and waits until it is ready.
    pub fn start(&self) -> Process {
        let mut process = self.command().start();
        wait_until("readiness", || {
            assert!(process.is_running(), "{}", process.stderr_so_far());
            scrape::get(self.api, "/readyz").is_some()
        });
        process
    }

    /// The events in the file.
    pub fn stored(&self) -> Vec<Value> {
        export::read(&self.dir.path().join("out"))
    }

    /// Waits for an event with `text` in its message, and returns its values for the `keys`, which are separated by spaces.
    pub fn find(&self, text: &str, keys: &str) -> Value {
        let event =
            wait_for(text, || self.stored().into_iter().find(|event| export::message(event).contains(text)));
        keys.split(' ').map(|key| event[key].clone()).collect()
    }
}
