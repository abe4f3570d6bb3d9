//! `mcpp wrap`: the server behaves as it would without mcpp, and each call is logged once.
//!
//! Most tests wrap `cat`, so the responses that they send come back as the server's.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::harness::calls::{call, counted_calls, result};
use crate::harness::{Mcpp, isolated, mcpp, spawn_in_pty, test_dir, wait_until, write_file};

fn wrap_shell(script: &str) -> Mcpp {
    // Under `nohup` the server would inherit an ignored HUP, which a shell cannot trap.
    mcpp(["wrap", "--", "env", "--default-signal", "sh", "-c", script])
}

fn lines(log: &str) -> Vec<Value> {
    log.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The calls that `mcpp logs` shows on a terminal, without their durations.
fn shown(log: &str, flag: &str) -> Vec<String> {
    let dir = test_dir();
    write_file(dir.path(), "a.log", log);
    let output =
        spawn_in_pty(&format!("stty cols 200; \"$MCPP\" logs -q --no-color --file a.log {flag}"), dir.path())
            .wait();
    let is_duration = |word: &&str| word.parse::<f64>().is_ok() || ["µs", "ms", "s"].contains(word);
    let calls = output.text().lines().filter_map(|line| Some(&line[line.find(['✓', '✗', '→'])?..]));
    calls
        .map(|call| call.split_whitespace().filter(|word| !is_duration(word)).collect::<Vec<_>>().join(" "))
        .collect()
}

#[test]
fn bytes_pass_unchanged_and_open_calls_are_lost_with_the_server() {
    let half = &result(3, "cut off", false)[..40];
    let messages = [
        call(1, "add"),
        call(2, "ship"),
        call(3, "export"),
        result(2, "no stock", true),
        result(1, "3", false),
    ];
    let input = [b"\xff\0 {'no': json\r\n", messages.join("\n").as_bytes(), b"\n", half.as_bytes()].concat();
    let script = "cat; echo 'tool_call: add' >&2; printf 'last words' >&2; exit 3";
    let output = wrap_shell(script).stdin(input.clone()).output().assert_code(3);
    assert_eq!(output.stdout, input);
    assert!(output.stderr.contains("\nlast words\n{"), "{}", output.stderr);
    assert_eq!(counted_calls(&output.stderr), ["ship tool", "add", "export lost"]);
}

#[test]
fn response_that_overtakes_the_start_line_counts_once() {
    let output = wrap_shell("cat").stdin(format!("{}\n{}\n", call(1, "add"), result(1, "3", false))).output();
    let entry = |stream, line: &str| {
        json!({ "log": format!("{line}\n"), "stream": stream, "time": lines(&output.stderr).last().unwrap()["time"] }).to_string() + "\n"
    };
    let own = output.stderr.lines().map(|line| entry("stderr", line));
    let log = entry("stdout", &result(1, "3", false)) + &String::from_iter(own);
    assert_eq!(counted_calls(&log), ["add"]);
}

#[test]
fn server_gets_its_arguments_environment_and_limits_unchanged() {
    let script = r#"printf '%s|' "$@" "$SHOP" "$(ulimit -Sn)""#;
    let mut command = isolated("sh");
    command.args([
        "-c",
        r#"ulimit -Sn 200; exec "$@""#,
        "sh",
        env!("CARGO_BIN_EXE_mcpp"),
        "wrap",
        "--",
        "sh",
        "-c",
        script,
    ]);
    let output = command.args(["sh", "", "--help", "--", "$HOME *"]).env("SHOP", "a b").output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "|--help|--|$HOME *|a b|200|");
}

#[test]
fn missing_program_is_named_and_exits_like_a_shell() {
    mcpp(["wrap", "--", "./no-such-server", "--key=hush"])
        .output()
        .assert_code(127)
        .assert_stderr_contains("cannot run ./no-such-server: No such file");
    mcpp(["wrap", "--", "/dev/null"]).output().assert_code(126);
    mcpp(["wrap", "--log", "/dev/null/x", "--", "sh", "-c", "exit 7"])
        .output()
        .assert_code(7)
        .assert_stderr_contains("cannot open /dev/null/x");
}

#[test]
fn signals_reach_the_server_and_a_kill_ends_it() {
    for signal in ["TERM", "HUP", "USR1", "ALRM", "WINCH", "PWR"] {
        let process =
            wrap_shell(&format!("trap 'echo bye; exit 7' {signal}; echo up; while :; do sleep 0.05; done"))
                .start_open(true);
        wait_until("the server runs", || process.stdout_so_far() == "up\n");
        process.signal(signal);
        assert_eq!(process.wait().assert_code(7).text(), "up\nbye\n");
    }
    wrap_shell("kill -9 $$").output().assert_code(137);

    let process = wrap_shell("echo $$; exec sleep 1000").start_open(true);
    wait_until("the server runs", || process.stdout_so_far().ends_with('\n'));
    let status = format!("/proc/{}/status", process.kill().text().trim());
    wait_until("the server has ended", || {
        fs::read_to_string(&status).ok().is_none_or(|text| text.contains("zombie"))
    });
}

#[test]
#[ignore = "needs python"]
fn ctrl_c_in_a_terminal_reaches_the_server_once() {
    let dir = test_dir();
    // USR1 follows any forwarded INT, and ends the count.
    let server = "import os, signal\nboth = {signal.SIGINT, signal.SIGUSR1}\nsignal.pthread_sigmask(signal.SIG_BLOCK, both)\n\
                  print('up', flush=True)\nsignal.sigwait(both)\nos.kill(os.getppid(), signal.SIGUSR1)\n\
                  print('then', signal.sigwait(both).name)";
    write_file(dir.path(), "server.py", server);
    for _ in 0..5 {
        let mut terminal = spawn_in_pty(
            &format!("exec {} wrap -- python3 server.py", env!("CARGO_BIN_EXE_mcpp")),
            dir.path(),
        );
        wait_until("the server runs", || terminal.stdout_so_far().contains("up"));
        terminal.write_stdin(b"\x03");
        let output = terminal.wait();
        assert!(output.text().contains("then SIGUSR1"), "{}", output.text());
    }
}

#[test]
fn wrapper_ends_with_the_server_although_its_pipes_stay_open() {
    let dir = test_dir();
    // The background process ends when the directory is deleted.
    let script = "touch here; (while [ -e here ]; do sleep 0.1; done) & echo done";
    assert_eq!(
        wrap_shell(script).current_dir(dir.path()).start_open(true).wait().assert_code(0).text(),
        "done\n"
    );
}

#[test]
fn texts_are_logged_only_on_request_and_then_masked() {
    let arguments = json!({ "city": "Oslo", "password": "hunter2-HUSH", "z": "\u{1}".repeat(9000) });
    let mut request: Value = serde_json::from_str(&call(1, &"\u{1}".repeat(9000))).unwrap();
    request["params"]["arguments"] = arguments;
    let text = format!("Oslo is down: postgres://shop:HUSH@db {}", "\u{1}".repeat(9000));
    let input = format!("{request}\n{}\n", result(1, &text, true));

    let log = mcpp(["wrap", "--", "cat"]).stdin(input.clone()).output().stderr;
    assert!(!log.contains("Oslo") && !log.contains("HUSH"), "{log}");

    let log =
        mcpp(["wrap", "--arguments", "--results", "--errors", "--", "cat"]).stdin(input).output().stderr;
    for key in ["gen_ai.tool.call.arguments", "gen_ai.tool.call.result", "error.message"] {
        assert!(lines(&log)[1][key].as_str().unwrap().contains("Oslo"), "{key}: {log}");
    }
    assert!(!log.contains("HUSH") && log.lines().all(|line| line.len() < 4096), "{log}");
    assert_eq!(counted_calls(&log), ["tool"]);
}

#[test]
fn logs_shows_a_call_without_repeating_its_fields() {
    let cancel = json!({ "method": "notifications/cancelled", "params": { "requestId": 2 } }).to_string();
    let input = [call(1, "ship"), result(1, "no stock", true), call(2, "export"), cancel].join("\n");
    let log = mcpp(["wrap", "--errors", "--", "cat"]).stdin(input).output().stderr;
    for (flag, reason) in [("--tools=full", "error.message=\"no stock\""), ("--tools", "no stock")] {
        // The two calls end on different threads.
        let mut calls = shown(&log, flag);
        calls.sort();
        assert_eq!(calls, ["✗ export cancelled".to_owned(), format!("✗ ship {reason}")]);
    }
}

#[test]
fn wrappers_share_a_log_file_and_leave_stderr_to_the_server() {
    let home = test_dir();
    let input: String =
        (0..500).map(|id| format!("{}\n{}\n", call(id, "add"), result(id, "3", false))).collect();
    let start = |name: &str| {
        let wrap =
            mcpp(["wrap", "--as", name, "--log", "~/mcp/calls.log", "--", "sh", "-c", "printf own >&2; cat"]);
        // MCPP_LOG is the level of the other commands.
        wrap.env("HOME", home.path().to_str().unwrap()).env("MCPP_LOG", "error").stdin(input.clone()).start()
    };
    for process in [start("files"), start("shop")] {
        assert_eq!(process.wait().assert_code(0).stderr, "own");
    }
    let path = home.path().join("mcp/calls.log");
    let events = mcpp(["logs", "--format", "json", "--file"]).args([&path]).output().json();
    for name in ["files", "shop"] {
        let calls = events.iter().filter(|event| event["deployment"] == name && event["tool_call"] == true);
        assert_eq!(calls.count(), 500, "{name}");
    }
}

#[test]
fn hung_call_shows_as_running_and_counts_once() {
    let dir = test_dir();
    let path = dir.path().join("calls.log");
    let mut process = mcpp(["wrap", "--log"]).args([&path]).args(["--", "cat"]).start_open(true);
    process.write_stdin(format!("{}\n", call(1, "hangs")).as_bytes());
    wait_until("the call is announced", || {
        fs::read_to_string(&path).is_ok_and(|log| log.contains("tool call running"))
    });
    process.write_stdin(format!("{}\n", result(1, "late", false)).as_bytes());
    process.close_stdin();
    process.wait().assert_code(0);
    let log = fs::read_to_string(&path).unwrap();
    assert_eq!(counted_calls(&log), ["hangs"]);
    assert_eq!(shown(&log, "--tools"), ["→ hangs running", "✓ hangs"]);
    assert!(lines(&log)[2]["duration_ms"].as_f64().unwrap() >= 10_000.0);
}

#[test]
fn large_result_passes_in_bounded_memory() {
    let mut process =
        mcpp(["wrap", "--", "sh", "-c", "cat | { read call; echo ready; cat; }"]).start_open(true);
    process.write_stdin(format!("{}\n", call(1, "export")).as_bytes());
    wait_until("the server runs", || process.stdout_so_far() == "ready\n");
    let before = process.peak_rss_kib().unwrap();
    let large = result(1, &"x".repeat(50_000_000), true);
    process.write_stdin(large.as_bytes());
    assert!(process.peak_rss_kib().unwrap() < before + 8_000);
    process.close_stdin();
    let output = process.wait().assert_code(0);
    assert!(output.stdout[6..] == *large.as_bytes());
    assert_eq!(counted_calls(&output.stderr), ["export tool"]);
}

#[test]
fn unread_stderr_stops_no_call_and_dropped_lines_are_counted() {
    const CALLS: u64 = 30_000;
    let mut command = isolated(env!("CARGO_BIN_EXE_mcpp"));
    command.args(["wrap", "--", "sh", "-c", "cat; echo server >&2"]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input: String =
        (0..CALLS).map(|id| format!("{}\n{}\n", call(id, "add"), result(id, "3", false))).collect();
    let feeder = std::thread::spawn(move || stdin.write_all(input.as_bytes()).map(|()| stdin));
    assert_eq!(
        BufReader::new(child.stdout.as_mut().unwrap()).lines().take(2 * CALLS as usize).count() as u64,
        2 * CALLS
    );

    let (mut stderr, mut log) = (BufReader::new(child.stderr.take().unwrap()), String::new());
    while !log.lines().next_back().is_some_and(|line| line.contains("mcpp.dropped")) {
        assert_ne!(stderr.read_line(&mut log).unwrap(), 0);
    }
    drop(feeder.join().unwrap().unwrap());
    stderr.read_to_string(&mut log).unwrap();
    assert!(child.wait().unwrap().success());
    let lines = lines(log.strip_suffix("server\n").unwrap());
    let dropped: u64 = lines.iter().filter_map(|line| line["mcpp.dropped"].as_u64()).sum();
    let finished = lines.iter().filter(|line| line["message"] == "tool call finished").count() as u64;
    assert!(finished > 10_000 && finished + dropped == CALLS, "{finished} {dropped}");
}
