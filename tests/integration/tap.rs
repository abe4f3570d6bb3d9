//! `mcpp tap` on a running pipeline.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use crate::harness::services::unique;
use crate::harness::{Mcpp, Process, TestDir, append, isolated, mcpp, test_dir, wait_until, write_file};

/// Its filter is pushed down, by level and by text.
const PIPELINE: &str = "
name: app
sources: { a: { file: { paths: [a.log] } }, b: { file: { paths: [b.log] } } }
stages: [ { parse: auto }, { filter: level >= ERROR or message contains 'quota' } ]
sinks: { out: { stages: [ { set: { message: upper(message) } } ], file: { path: out.log, format: '{message}' } } }
";

struct Setup {
    dir: TestDir,
    data: PathBuf,
}

struct Viewer {
    child: Child,
    stderr: PathBuf,
}

impl Setup {
    fn new(pipeline: &str, data: &str) -> Setup {
        let dir = test_dir();
        for (name, text) in [("p.yaml", pipeline), ("a.log", ""), ("b.log", "")] {
            write_file(dir.path(), name, text);
        }
        Setup { data: dir.path().join(data), dir }
    }

    fn mcpp(&self, args: &[&str]) -> Mcpp {
        mcpp(args).args(["--data-dir"]).args([&self.data]).current_dir(self.dir.path())
    }

    fn start(&self) -> Process {
        let process = self.mcpp(&["run", "p.yaml"]).start();
        wait_until("the socket", || self.mcpp(&["tap", "p.yaml", "--list"]).output().status.success());
        process
    }

    /// Attaches a viewer whose output is not read yet.
    fn watch(&self, args: &[&str]) -> Viewer {
        let stderr = self.dir.path().join(unique("stderr"));
        let mut command = isolated(env!("CARGO_BIN_EXE_mcpp"));
        command.args(["tap", "app", "--data-dir"]).arg(&self.data).args(args);
        command.stdout(Stdio::piped()).stderr(File::create(&stderr).unwrap());
        let viewer = Viewer { child: command.spawn().unwrap(), stderr };
        wait_until("the viewer", || viewer.notices().contains('\n'));
        assert!(viewer.notices().contains("watching"), "{}", viewer.notices());
        viewer
    }

    fn log(&self, name: &str, lines: &[&str]) {
        let text: String = lines.iter().flat_map(|line| ["2026-01-27T11:00:00Z ", *line, "\n"]).collect();
        append(self.dir.path().join(name), text);
    }

    fn wait_for_output(&self, expected: &str) {
        wait_until(expected, || fs::read_to_string(self.dir.path().join("out.log")).unwrap() == expected);
    }
}

impl Viewer {
    fn notices(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }

    /// Waits for the exit.
    fn messages(mut self) -> Vec<String> {
        wait_until("the viewer's exit", || self.child.try_wait().unwrap().is_some());
        let message = |line: String| {
            serde_json::from_str::<serde_json::Value>(&line).unwrap()["message"].as_str().unwrap().to_owned()
        };
        BufReader::new(self.child.stdout.take().unwrap()).lines().map(|line| message(line.unwrap())).collect()
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait()));
    }
}

#[test]
fn each_point_shows_its_events_and_the_output_is_unchanged() {
    let setup = Setup::new(PIPELINE, "data");
    let _process = setup.start();
    let points = "sources.a\nsources.b\nstages.parse\nstages.filter\nstages\nsinks.out.set\nsinks.out\n";
    assert_eq!(setup.mcpp(&["tap", "app", "--list"]).output().text(), points);
    let source = setup.watch(&["b", "--limit=1"]);
    let parsed = setup.watch(&["parse", "--limit=3", "--where", "level == INFO"]);
    let (shared, sink) = (setup.watch(&["--limit=2"]), setup.watch(&["out", "--limit=2"]));
    setup.log("a.log", &["INFO one", "ERROR two", "INFO three", "INFO four", "WARN quota"]);
    assert_eq!(parsed.messages(), ["one", "three", "four"]);
    assert_eq!(shared.messages(), ["two", "quota"]);
    assert_eq!(sink.messages(), ["TWO", "QUOTA"]);
    setup.log("b.log", &["INFO other quota"]);
    assert!(source.messages()[0].ends_with("INFO other quota"));
    setup.wait_for_output("TWO\nQUOTA\nOTHER QUOTA\n");
}

#[test]
fn sink_after_an_aggregator_shows_the_windows() {
    let pipeline = PIPELINE
        .replace("set: { message: upper(message) }", "aggregate: { window: 1s, lateness: 0s, idle: 1s }")
        .replace(", b: { file: { paths: [b.log] } }", "");
    let setup = Setup::new(&pipeline.replace("file: { paths: [a.log] }", "stdin: {}"), "data");
    let mut process = setup.mcpp(&["run", "p.yaml"]).start_open(true);
    wait_until("the socket", || setup.mcpp(&["tap", "app", "--list"]).output().status.success());
    let viewer = setup.watch(&["out", "--limit=1", "--where", "count > 0"]);
    process.write_stdin(b"2026-01-27T11:00:00Z ERROR one\n");
    assert_eq!(viewer.messages(), ["count=1"]);
}

#[test]
fn stalled_viewer_does_not_block_and_counts_its_missed_events() {
    const LINES: usize = 4000;
    let setup = Setup::new(PIPELINE, "data");
    let process = setup.start();
    let mut viewer = setup.watch(&["a", "--where", "message ends_with 'x'"]);
    let line = format!("INFO {}", "x".repeat(3000));
    setup.log("a.log", &vec![line.as_str(); LINES]);
    setup.log("a.log", &["ERROR end"]);
    setup.wait_for_output("END\n");

    let mut stdout = viewer.child.stdout.take().unwrap();
    let copy = setup.dir.path().join("copy");
    let mut file = File::create(&copy).unwrap();
    std::thread::spawn(move || std::io::copy(&mut stdout, &mut file));
    let missed = || viewer.notices().split(' ').filter_map(|word| word.parse::<usize>().ok()).sum::<usize>();
    wait_until("each event to be shown or counted", || {
        missed() + fs::read_to_string(&copy).unwrap().lines().count() == LINES
    });
    assert!(missed() > 0);
    process.stop().assert_code(0);
    wait_until("the end", || viewer.notices().contains("has stopped"));
}

#[test]
fn socket_is_private_and_belongs_to_the_running_process() {
    // The path is too long for a socket address.
    let setup = Setup::new(PIPELINE, &"d".repeat(120));
    let socket = setup.data.join("app/tap.sock");
    setup.start().kill();
    setup
        .mcpp(&["tap", "app"])
        .output()
        .assert_code(1)
        .assert_stderr_contains("no pipeline `app` is running");
    let process = setup.start();
    setup.mcpp(&["run", "p.yaml"]).output().assert_code(1);
    setup.mcpp(&["tap", "app", "--list"]).output().assert_code(0);
    assert_eq!(fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    process.stop().assert_code(0);
    assert!(!socket.exists());
}

#[test]
fn invalid_requests_and_a_ninth_viewer_are_refused() {
    let setup = Setup::new(PIPELINE, "data");
    let _process = setup.start();
    let long = "a".repeat(20_000);
    for (args, code, part) in [
        (["appp", "parse"], 1, "did you mean `app`"),
        (["app", "pars"], 2, "did you mean `parse`"),
        (["app", "--where=level >"], 2, "--where, column"),
        (["app", "--where=level > 5s"], 2, "--where, column"),
        (["app", long.as_str()], 2, "shorten"),
    ] {
        setup.mcpp(&["tap"]).args(args).output().assert_code(code).assert_stderr_contains(part);
    }
    let _viewers: Vec<Viewer> = (0..8).map(|_| setup.watch(&[])).collect();
    setup.mcpp(&["tap", "app"]).output().assert_code(1).assert_stderr_contains("8 viewers");
}
