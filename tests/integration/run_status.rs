//! Status output of `mcpp run`: progress reports and the summary at exit.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Stdio};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{append, isolated, mcpp, spawn_in_pty, test_dir, wait_for, wait_until, write_file};

/// Runs a shell command in which `mcpp` resolves to the binary under test.
fn in_a_shell(line: &str, directory: &Path) -> std::process::Output {
    let line = format!("mcpp() {{ \"$MCPP\" \"$@\"; }}\n{line}");
    let mut shell = isolated("bash");
    shell.env("MCPP", env!("CARGO_BIN_EXE_mcpp")).current_dir(directory).args(["-c", &line]).output().unwrap()
}

#[test]
fn a_run_that_leaves_dead_letters_ends_with_the_command_that_shows_them() {
    let dir = test_dir();
    let web = MockServer::start(|requests| {
        let refused = requests.body.windows(4).any(|part| part == b" bad");
        if refused { HttpReply::status(400) } else { HttpReply::status(204) }
    });
    write_file(dir.path(), "in.log", "one good\ntwo bad\nthree bad\n");
    let text = |name: &str| {
        let url = web.url();
        format!(
            "name: {name}\nsources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nsinks: {{ out: {{ http: {{ url: '{url}' }} }} }}\n"
        )
    };
    let run = |name: &str| {
        let file = write_file(dir.path(), "p.yaml", text(name));
        mcpp(["run", "--once", &file, "--data-dir", "it's here"]).current_dir(dir.path())
    };
    // Another pipeline also has dead letters for a sink of this name.
    run("other").output().assert_code(1);
    let done =
        run("mine").output().assert_code(1).assert_stderr_contains("sink out: 2 events are dead letters");
    let command = done.stderr.lines().find_map(|line| line.split_once("show them with: ")).unwrap().1;
    let elsewhere = test_dir();
    let shown = in_a_shell(command, elsewhere.path());
    let mut letters: Vec<String> = crate::harness::export::parse(&shown.stdout)
        .iter()
        .map(|letter| letter["event"]["message"].as_str().unwrap().to_owned())
        .collect();
    letters.sort();
    assert_eq!(letters, ["three bad", "two bad"], "{command}");

    // Nothing new is read, so the dead letters are from the previous run.
    run("mine").output().assert_code(0);
}

/// A process with stdout and stderr redirected to files; killed on drop.
struct Running(Child);

impl Running {
    fn start(directory: &Path, more: &[&str]) -> Running {
        let file = |name: &str| File::create(directory.join(name)).unwrap();
        let mut command = isolated(env!("CARGO_BIN_EXE_mcpp"));
        command.args(["run", "p.yaml", "--data-dir", "data"]).args(more).current_dir(directory);
        command.stdin(Stdio::null()).stdout(file("stdout")).stderr(file("stderr"));
        Running(command.spawn().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn log_reports_the_status_of_every_sink() {
    let (dir, strict) = (test_dir(), test_dir());
    let web = MockServer::start(|_| HttpReply::status(413));
    let sinks = "  all: { console: { format: raw } }\n  errors: { stages: [ { filter: level >= ERROR } ], file: { path: out.ndjson } }\n";
    let refused = format!("  refused: {{ http: {{ url: '{}' }} }}\n", web.url());
    for (dir, sinks) in [(&dir, sinks), (&strict, &refused)] {
        write_file(dir.path(), "in.log", "INFO one\nERROR two\nERROR three\n");
        let text = format!(
            "sources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nstages: [ {{ parse: auto }} ]\nsinks:\n{sinks}"
        );
        write_file(dir.path(), "p.yaml", text);
    }
    let read =
        |dir: &crate::harness::TestDir, name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let line = |dir: &crate::harness::TestDir, part: &str| {
        wait_for(part, || read(dir, "stderr").lines().find(|line| line.contains(part)).map(str::to_owned))
    };
    let _run = Running::start(dir.path(), &[]);
    let _warns = Running::start(strict.path(), &["--log", "warn"]);
    let info = line(&dir, "since the start");
    let expected = "all: 3 in, 3 out, 0 waiting; errors: 3 in, 2 out, 0 waiting, 1 dropped";
    assert!(info.contains("INFO") && info.ends_with(expected), "{info}");
    assert_eq!(read(&dir, "stdout"), "INFO one\nERROR two\nERROR three\n");
    // A continuous run also reports its dead letters; with `--log warn` it reports nothing else.
    let warning = line(&strict, "has dead letters");
    assert!(
        warning.contains("sink refused") && warning.contains("mcpp dlq show refused --pipeline p"),
        "{warning}"
    );
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert!(!read(&strict, "stderr").contains("since the start"));
}

#[test]
fn status_line_does_not_corrupt_terminal_output() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "record 0\n");
    let text = "sources: { in: { file: { paths: [in.log, missing.log] } } }\nsinks: { out: { console: { format: raw } } }\n";
    write_file(dir.path(), "p.yaml", text);
    let life = spawn_in_pty("exec \"$MCPP\" run p.yaml --data-dir data", dir.path());
    let count = |word: &str| life.stdout_so_far().matches(word).count();
    wait_until("the status line", || life.stdout_so_far().contains("out: 1 in, 1 out, 0 waiting"));
    for number in 1..=3 {
        let before = count("waiting");
        append(dir.path().join("in.log"), format!("record {number}\n"));
        wait_until("the record", || count(&format!("record {number}")) == 1);
        wait_until("the status line again", || count("waiting") > before);
    }
    // SIGHUP logs messages, which must not be appended to the status line either.
    let pid = wait_for("its lock", || std::fs::read_to_string(dir.path().join("data/p/p.lock")).ok());
    let pid: String =
        pid.chars().skip_while(|c| !c.is_ascii_digit()).take_while(char::is_ascii_digit).collect();
    let signal = |name: &str| crate::harness::send_signal(pid.parse().unwrap(), name);
    signal("HUP");
    wait_until("the reload", || count("draining the running pipelines") == 1);
    wait_until("the status line of the new run", || {
        life.stdout_so_far().rsplit("draining the running pipelines").next().unwrap().contains("waiting")
    });
    signal("TERM");
    let done = life.wait().assert_code(0);
    let text = done.text();
    for line in ["record 1", "record 2", "record 3", "mcpp: SIGHUP"] {
        let (before, _) = text.split_once(line).unwrap();
        assert!(before.ends_with('\n') || before.ends_with("\r\x1b[K"), "{line} in {text:?}");
    }
    assert!(text.ends_with("\r\x1b[K") || text.ends_with('\n'), "the line stays: {text:?}");
}
