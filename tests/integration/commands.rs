//! End-to-end CLI tests: output and exit codes.

use std::path::Path;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{ProcessOutput, export, isolated, mcpp, wait_until, write_file};

/// Writes the logs of two deployments: one in JSON, the other in Python's format with tool lines.
fn logs(dir: &Path) -> [String; 2] {
    let weather = "\
{\"time\":\"2026-01-27T16:47:00.000Z\",\"level\":\"info\",\"message\":\"started\"}\n\
{\"time\":\"2026-01-27T16:47:02.000Z\",\"level\":\"warn\",\"message\":\"slow upstream\",\"ms\":1200}\n\
{\"time\":\"2026-01-27T16:47:04.000Z\",\"level\":\"error\",\"message\":\"upstream gone\"}\n\
{\"time\":\"2026-01-27T16:47:06.000Z\",\"level\":\"info\",\"message\":\"upstream back\"}\n";
    let files = "\
2026-01-27T16:47:01.000Z INFO tool_call: read_file path=/etc/hosts\n\
2026-01-27T16:47:03.000Z INFO Tool 'read_file' completed in 1201.57ms\n\
2026-01-27T16:47:05.000Z ERROR Tool 'list_files' failed after 66.21ms: quota exceeded\n\
Traceback (most recent call last):\n  File \"/a.py\", line 1, in f\nValueError: quota exceeded\n\
2026-01-27T16:47:07.000Z DEBUG idle\n";
    [
        write_file(dir, "mcp-weather-0127-164700-0a1b2c3d.log", weather),
        write_file(dir, "mcp-files-0127-164700-1b2c3d4e.log", files),
    ]
}

/// Runs `mcpp logs --format json` on both logs with additional flags.
fn logs_with(flags: &[&str]) -> ProcessOutput {
    let dir = crate::harness::test_dir();
    let [weather, files] = logs(dir.path());
    mcpp(["logs", "--format", "json"]).args(flags).args(["--file", &weather, &files]).output()
}

/// The first line of each message.
#[track_caller]
fn first_lines(done: &ProcessOutput) -> Vec<String> {
    done.messages().iter().map(|message| message.lines().next().unwrap_or("").to_owned()).collect()
}

#[test]
fn mcpp_alone_prints_one_screen() {
    let done = mcpp([""; 0]).output().assert_code(0).assert_no_stderr();
    let text = done.text();
    assert!(text.contains(env!("CARGO_PKG_VERSION")) && text.contains("/nonexistent/engine.sock"), "{text}");
    assert!(text.lines().count() <= 24, "{text}");
}

#[test]
fn every_flag_has_a_variable() {
    let help = mcpp(["logs", "--help"]).output().assert_code(0);
    for flag in ["since", "tail", "filter", "where", "level", "grep", "exclude", "tool", "logs_format", "utc"]
    {
        let variable = format!("[env: MCPP_{}]", flag.to_uppercase());
        assert!(
            help.text().split_whitespace().collect::<Vec<_>>().join(" ").contains(&variable),
            "{variable} is not in the help"
        );
    }
    let dir = crate::harness::test_dir();
    let [weather, _] = logs(dir.path());
    let done = mcpp(["logs", "--file", &weather, "--format", "json"])
        .env("MCPP_LEVEL", "error")
        .output()
        .assert_code(0);
    assert_eq!(first_lines(&done), ["upstream gone"]);
}

#[test]
fn environment_variables_accept_common_spellings() {
    let dir = crate::harness::test_dir();
    let [weather, files] = logs(dir.path());
    let done = mcpp(["logs", "--tail", "1"])
        .env("MCPP_FILE", &format!("{weather}\n{files}"))
        .env("MCPP_UTC", "1")
        .env("MCPP_LOGS_FORMAT", "raw")
        .output()
        .assert_code(0)
        .assert_no_stderr();
    assert!(done.text().ends_with("DEBUG idle\n"), "{}", done.text());
    let pipeline = write_file(
        dir.path(),
        "p.yaml",
        "sources: { in: { stdin: {} } }\nsinks: { out: { blackhole: {} } }\n",
    );
    mcpp(["check", &pipeline]).env("MCPP_LOGS_FORMAT", "raw").output().assert_code(0).assert_no_stderr();
    let wrong = mcpp(["logs", "--file", &weather]).env("MCPP_UTC", "perhaps").output().assert_code(2);
    wrong.assert_stderr_contains("'perhaps'").assert_stderr_contains("MCPP_UTC");
    let typed = mcpp(["logs", "--tail", "x"]).env("MCPP_TAIL", "x").output().assert_code(2);
    assert!(!typed.stderr.contains("MCPP_TAIL"), "{}", typed.stderr);
}

#[test]
fn completions_and_manual_pages_are_written() {
    for shell in ["bash", "zsh", "fish"] {
        let done = mcpp(["completions", shell]).output().assert_code(0).assert_no_stderr();
        assert!(done.text().contains("mcpp") && done.text().contains("since"), "{shell}");
    }
    let dir = crate::harness::test_dir();
    mcpp(["man"]).args([dir.path().join("man1")]).output().assert_code(0).assert_no_stderr();
    for page in ["mcpp.1", "mcpp-logs.1", "mcpp-run.1"] {
        let text = std::fs::read_to_string(dir.path().join("man1").join(page)).unwrap();
        assert!(text.contains(".SH"), "{page}");
    }
}

#[test]
fn several_files_are_merged_in_time_order() {
    let done = logs_with(&[]).assert_code(0).assert_no_stderr();
    assert_eq!(
        first_lines(&done),
        [
            "started",
            "tool_call: read_file path=/etc/hosts",
            "slow upstream",
            "Tool 'read_file' completed in 1201.57ms",
            "upstream gone",
            "Tool 'list_files' failed after 66.21ms: quota exceeded",
            "upstream back",
            "idle",
        ]
    );
    let events = done.json();
    assert_eq!(events[0]["deployment"], "mcp-weather-0127-164700-0a1b2c3d");
    assert_eq!(events[1]["template"], "files");
    assert_eq!(events[0]["timestamp"], "2026-01-27T16:47:00.000000000Z");
    assert!(events.iter().all(|event| event.get("id").is_none()));
}

#[test]
fn many_files_with_many_lines_come_out_in_time_order() {
    let dir = crate::harness::test_dir();
    let mut expected = Vec::new();
    for file in 0..7u64 {
        let mut text = String::new();
        for line in 0..3000 {
            let ms = line * 7 + file;
            let message = format!("m{ms}");
            text += &format!(
                "2026-01-27T16:{:02}:{:02}.{:03}Z INFO {message}\n",
                ms / 60_000,
                ms / 1000 % 60,
                ms % 1000
            );
            expected.push((ms, message));
        }
        write_file(dir.path(), &format!("{file}.log"), text);
    }
    expected.sort();
    let pattern = dir.path().join("*.log");
    let done = mcpp(["logs", "--format", "json", "--file"]).args([pattern]).output().assert_code(0);
    assert_eq!(done.messages(), expected.into_iter().map(|(_, message)| message).collect::<Vec<_>>());
}

#[test]
fn filters_select_records() {
    for (flags, expected) in [
        (&["--tail", "2"] as &[&str], &["upstream back", "idle"] as &[&str]),
        (&["-n", "1"], &["idle"]),
        (&["--filter", "ERROR|WARN"], &["slow upstream", "upstream gone", "Tool 'list_files'"]),
        (&["--filter", "WARNING"], &["slow upstream"]),
        (&["--filter", r"gone\| back"], &["upstream gone", "upstream back"]),
        (&["--level", "warning"], &["slow upstream", "upstream gone", "Tool 'list_files'"]),
        (&["--where", "ms > 1000"], &["slow upstream"]),
        (&["--where", "tool.duration > 500ms"], &["Tool 'read_file' completed"]),
        (&["--where", "level == DEBUG or message contains \"started\""], &["started", "idle"]),
        (&["--grep", "^upstream"], &["upstream gone", "upstream back"]),
        (&["--grep", "(?i)VALUEERROR"], &["Tool 'list_files'"]),
        (
            &["--exclude", "upstream|ERROR", "--level", "info"],
            &["started", "tool_call", "Tool 'read_file' completed"],
        ),
        (&["--tool", "list_files"], &["Tool 'list_files'"]),
        (&["--tools"], &["tool_call", "Tool 'read_file' completed", "Tool 'list_files'"]),
        (&["--tools", "--level", "error"], &["Tool 'list_files'"]),
        (&["--tools", "--tool", "list_files"], &["Tool 'list_files'"]),
        (&["--tools", "--grep", "completed"], &["Tool 'read_file' completed"]),
        (&["--tools", "--where", "tool.duration > 500ms or ms > 1000"], &["Tool 'read_file' completed"]),
        (&["--since", "2026-01-27T16:47:06Z"], &["upstream back", "idle"]),
        (&["--until", "2026-01-27T16:47:01Z"], &["started", "tool_call"]),
        (
            &["--since", "2026-01-27T16:47:02Z", "--until", "2026-01-27T16:47:03Z"],
            &["slow", "Tool 'read_file'"],
        ),
        (&["--grep", "gone", "-A", "1"], &["upstream gone", "upstream back"]),
        (&["--grep", "gone", "-B", "1"], &["slow upstream", "upstream gone"]),
        (&["--grep", "gone", "-C", "1"], &["slow upstream", "upstream gone", "upstream back"]),
        (&["--grep", "nothing like it"], &[]),
    ] {
        let done = logs_with(flags).assert_code(0).assert_no_stderr();
        let found = first_lines(&done);
        assert_eq!(found.len(), expected.len(), "{flags:?} {found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{flags:?}: {found} is not {expected}");
        }
    }
}

#[test]
fn tail_counts_matches_and_shows_their_context() {
    let dir = crate::harness::test_dir();
    let text: String =
        (0..20).map(|n| format!("INFO {} {n}\n", if n % 5 == 2 { "hit" } else { "no" })).collect();
    let path = write_file(dir.path(), "a.log", text);
    for (flags, expected) in [
        (&["-A", "2", "-n", "1"] as &[&str], "17 18 19"),
        (&["-B", "1", "-n", "1"], "16 17"),
        (&["-C", "1", "-n", "2"], "11 12 13 16 17 18"),
        (&["-C", "3", "-n", "1"], "14 15 16 17 18 19"),
        (&["-n", "2"], "12 17"),
        (&["-C", "1", "-n", "0"], ""),
    ] {
        let logs = mcpp(["logs", "--file", &path, "--format", "raw", "--grep", "hit"])
            .args(flags)
            .output()
            .assert_code(0);
        let numbers: Vec<&str> = logs.text().lines().map(|line| line.rsplit(' ').next().unwrap()).collect();
        assert_eq!(numbers.join(" "), expected, "{flags:?}");
    }
    // Without a filter there are no context records.
    for flags in [["-A", "2"], ["-B", "2"], ["-C", "2"]] {
        let last =
            mcpp(["logs", "--file", &path, "--format", "raw", "-n", "1"]).args(flags).output().assert_code(0);
        assert_eq!(last.assert_no_stderr().text(), "INFO no 19\n", "{flags:?}");
    }
    // The last record is flushed separately, because it stays open until the input ends.
    let path = write_file(dir.path(), "b.log", "INFO hit one\nINFO between\nINFO hit two\n");
    let last = mcpp(["logs", "--file", &path, "--format", "raw", "--grep", "hit", "-C", "1", "-n", "1"]);
    assert_eq!(last.output().assert_code(0).text(), "INFO between\nINFO hit two\n");
}

#[test]
fn date_order_is_decided_for_the_whole_file() {
    let dir = crate::harness::test_dir();
    let start =
        "05/06/2021 08:00:00 WARN first\n".to_owned() + &"06/06/2021 08:00:00 INFO more\n".repeat(5000);
    for (last, flag, date, is_reported) in [
        ("13/06/2021", None, "2021-06-05", false),
        ("06/13/2021", None, "2021-05-06", false),
        ("07/06/2021", None, "2021-05-06", true),
        ("07/06/2021", Some("--date-order=dmy"), "2021-06-05", false),
    ] {
        let path = write_file(dir.path(), "a.log", format!("{start}{last} 08:00:00 INFO last\n"));
        let flags = ["logs", "--file", &path, "--level", "warn", "--format", "json"];
        let done = mcpp(flags.into_iter().chain(flag)).output().assert_code(0);
        assert!(done.text().contains(date), "{last}: {}", done.text());
        assert_eq!(done.stderr.matches("ambiguous").count(), usize::from(is_reported), "{last}");
    }
}

#[test]
fn client_disconnect_is_not_an_error() {
    let dir = crate::harness::test_dir();
    let text = "Error in standalone SSE writer\nTraceback (most recent call last):\n  File \"x.py\", line 37, in f\n    raise ClosedResourceError from None\nanyio.ClosedResourceError\n";
    let path = write_file(dir.path(), "a.log", text);
    mcpp(["logs", "--file", &path, "--fail-on", "level >= ERROR"]).output().assert_code(0);
}

#[test]
fn a_field_without_a_name_is_shown_like_any_other() {
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "a.log", "{\"message\":\"h\u{e9}llo\",\"\":1}\n");
    let done = mcpp(["logs", "--file", &path]).output().assert_code(0);
    assert!(done.text().contains("h\u{e9}llo =1"), "{}", done.text());
}

#[test]
fn remainder_of_a_renamed_log_is_read_once() {
    let dir = crate::harness::test_dir();
    let log = write_file(dir.path(), "app.log", "one\n");
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{log}'] }} }} }}\nsinks: {{ out: {{ console: {{ format: raw }} }} }}\n"
    );
    let pipeline = write_file(dir.path(), "p.yaml", pipeline);
    let data = dir.path().join("data");
    let run = || mcpp(["run", &pipeline, "--once", "--data-dir"]).args([&data]).output();
    assert_eq!(run().assert_code(0).text(), "one\n");
    crate::harness::append(&log, "two\n");
    std::fs::rename(&log, dir.path().join("app.log.1")).unwrap();
    assert_eq!(run().assert_code(1).assert_stderr_contains("no such file").text(), "two\n");
}

#[test]
fn tool_events_are_exported_with_their_counts() {
    let events = logs_with(&["--tools"]).assert_code(0).json();
    let tools: Vec<&str> = events.iter().map(|event| event["tool"].as_str().unwrap()).collect();
    assert_eq!(tools, ["read_file", "read_file", "list_files"]);
    let failed = events.last().unwrap();
    assert_eq!(failed["tool_error"], "tool");
    assert_eq!(failed["tool_duration_ms"], 66.21);
    assert!(export::message(failed).ends_with("ValueError: quota exceeded"), "{failed}");
    let calls = events.iter().filter(|event| event.get("tool_call").is_some()).count();
    assert_eq!(calls, 2);
}

#[test]
fn the_human_form_has_time_name_level_and_message() {
    let dir = crate::harness::test_dir();
    let [weather, files] = logs(dir.path());
    let run = |flags: &[&str]| mcpp(["logs"]).args(flags).args(["--file", &weather, &files]);
    let shown = run(&[]).env("TZ", "CET-1").output().assert_code(0).assert_no_stderr();
    let text = shown.text();
    assert!(text.contains("17:47:02.000 weather WARN  slow upstream"), "{text}");
    assert!(text.contains("✗ list_files 66 ms quota exceeded"), "{text}");
    assert!(!text.contains('\u{1b}'), "{text}");
    let utc = run(&["--utc"]).env("TZ", "CET-1").output().assert_code(0);
    assert!(utc.text().contains("16:47:02.000 weather WARN  slow upstream"), "{}", utc.text());
    let colored = run(&["--color", "always"]).output().assert_code(0);
    assert!(colored.text().contains('\u{1b}'));
    let plain = run(&["--no-color"]).env("CLICOLOR_FORCE", "1").output().assert_code(0);
    assert!(!plain.text().contains('\u{1b}'));
}

#[test]
fn raw_format_prints_the_input() {
    let dir = crate::harness::test_dir();
    let [_, files] = logs(dir.path());
    let done = mcpp(["logs", "--file", &files, "--format", "raw"]).output().assert_code(0);
    assert_eq!(done.stdout, std::fs::read(&files).unwrap());
}

#[test]
fn output_is_written_to_a_file() {
    let dir = crate::harness::test_dir();
    let [weather, _] = logs(dir.path());
    let out = dir.path().join("out.txt");
    let to = |format: &str| {
        let done = mcpp(["logs", "--file", &weather, "--format", format, "--output"])
            .args([&out])
            .output()
            .assert_code(0);
        assert_eq!(done.text(), "");
        std::fs::read_to_string(&out).unwrap()
    };
    assert_eq!(export::parse(to("json").as_bytes()).len(), 4);
    let human = to("text");
    assert!(human.contains("upstream gone") && !human.contains('{'), "the file is overwritten: {human}");
}

#[test]
fn output_does_not_overwrite_input() {
    let dir = crate::harness::test_dir();
    let text = "INFO one\nINFO two\n";
    write_file(dir.path(), "keep.log", text);
    std::os::unix::fs::symlink("keep.log", dir.path().join("link")).unwrap();
    std::fs::hard_link(dir.path().join("keep.log"), dir.path().join("hard")).unwrap();
    for (read, written) in [
        ("keep.log", "keep.log"),
        ("keep.log", "./link"),
        ("keep.log", "hard"),
        ("link", "keep.log"),
        ("*.log", "keep.log"),
        ("lin*", "keep.log"),
        ("*.log", "new.log"),
    ] {
        let done =
            mcpp(["logs", "--file", read, "--filter", "one", "-o", written]).current_dir(dir.path()).output();
        done.assert_code(2)
            .assert_stderr_contains(&format!("read as input by `{read}`"))
            .assert_stderr_contains("[--output:1:1]");
        assert_eq!(std::fs::read_to_string(dir.path().join("keep.log")).unwrap(), text, "{read} {written}");
    }
    assert!(!dir.path().join("new.log").exists());
    let other =
        mcpp(["logs", "--file", "*.log", "--format", "raw", "-o", "copy"]).current_dir(dir.path()).output();
    other.assert_code(0);
    assert_eq!(std::fs::read_to_string(dir.path().join("copy")).unwrap(), text);
}

#[test]
fn as_flag_sets_the_default_deployment() {
    let done = mcpp(["logs", "-", "--as", "mcp-demo-0127-164700-0a1b2c3d", "--format", "json"])
        .stdin("one\ntwo")
        .output()
        .assert_code(0)
        .assert_no_stderr();
    let events = done.json();
    assert_eq!(done.messages(), ["one", "two"]);
    assert_eq!(events[1]["deployment"], "mcp-demo-0127-164700-0a1b2c3d");
    assert_eq!(events[1]["template"], "demo");
}

#[test]
fn flag_values_are_literal() {
    let done = mcpp([
        "logs",
        "-",
        "--as",
        "a${HOME}b",
        "--format",
        "json",
        "--grep",
        r"\$\{HOME\}",
        "--exclude",
        r"\$\{X:-y\}|^y",
    ])
    .stdin("is ${HOME} expanded?\nno\ny ${HOME}\n")
    .env("X", "is")
    .output()
    .assert_code(0)
    .assert_no_stderr();
    let events = done.json();
    assert_eq!(events[0]["deployment"], "a${HOME}b");
    assert_eq!(events[0]["message"], "is ${HOME} expanded?");
}

#[test]
fn prefixes_of_other_tools_give_name_and_time() {
    let text = "\
mcp-weather-0127-164700-0a1b2c3d  | 2026-01-27T16:47:00.5Z started\n\
mcp-files-0127-164700-1b2c3d4e    | 2026-01-27T16:47:01.5Z started too\n";
    let events = mcpp(["logs", "-", "--format", "json"]).stdin(text).output().assert_code(0).json();
    assert_eq!(events[1]["deployment"], "mcp-files-0127-164700-1b2c3d4e");
    assert_eq!(events[1]["message"], "started too");
    assert_eq!(events[1]["timestamp"], "2026-01-27T16:47:01.500000000Z");
}

#[test]
fn export_round_trips() {
    let first = logs_with(&[]).assert_code(0);
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "export.json", &first.stdout);
    let again = mcpp(["logs", "--file", &path, "--format", "json"]).output().assert_code(0);
    assert_eq!(String::from_utf8_lossy(&again.stdout), String::from_utf8_lossy(&first.stdout));
    let array = format!("[{}]", first.text().trim_end().replace('\n', ",\n"));
    let path = write_file(dir.path(), "array.json", array);
    let again = mcpp(["logs", "--file", &path, "--format", "json"]).output().assert_code(0);
    assert_eq!(String::from_utf8_lossy(&again.stdout), String::from_utf8_lossy(&first.stdout));
}

#[test]
fn invalid_arguments_are_usage_errors() {
    let dir = crate::harness::test_dir();
    let [weather, _] = logs(dir.path());
    for (args, part) in [
        (&["logs", "--all", "--namespace", "a", "--host", "/a.sock"][..], "--host names a container engine"),
        (&["logs", "--all", "--namespace", "a", "--backend", "docker"], "need --backend kubernetes"),
        (&["logs", "--all", "--context", "prod"], "'prod' is no number"),
        (&["logs", "--all", "--reorder", "5mn"], "--reorder"),
        (&["logs", "--file", &weather, "--level", "loud"], "unknown level 'loud'"),
        (&["logs", "--file", &weather, "--where", "level >="], "level >="),
        (&["logs", "--file", &weather, "--filter", "(["], "(["),
        (&["logs", "--file", &weather, "--format", "xml"], "xml"),
        (&["logs", "--file", &weather, "--tail", "many"], "many"),
        (&["logs", "--file", &weather, "--tail", "-5"], "'-5' for '--tail <N>': expected a number or `all`"),
        (&["logz"], "logs"),
    ] {
        mcpp(args).output().assert_code(2).assert_stderr_contains(part);
    }
}

#[test]
fn non_file_input_reports_its_type() {
    let dir = crate::harness::test_dir();
    let (directory, none) =
        (dir.path().display().to_string(), dir.path().join("none.log").display().to_string());
    let there = write_file(dir.path(), "a.log", "INFO one\n");
    let logs = |paths: &[&str]| mcpp(["logs", "--format", "raw", "--file"]).args(paths).output();
    assert_eq!(logs(&[&directory]).assert_code(0).text(), "INFO one\n");
    assert_eq!(logs(&[&none]).assert_code(1).stderr, format!("mcpp: source input: no such file: {none}\n"));
    let some =
        logs(&[&none, &there]).assert_code(1).assert_stderr_contains(&format!("WARN no such file: {none}\n"));
    assert_eq!(some.text(), "INFO one\n");
    let pattern = dir.path().join("*.none").display().to_string();
    for (missing, why) in [(&none, "no such file"), (&pattern, "no file matches")] {
        assert_eq!(logs(&[&there, missing]).assert_code(1).assert_stderr_contains(why).text(), "INFO one\n");
    }
}

#[test]
fn errors_point_into_the_argument_text() {
    let secret = ["--to", "http://user:hunter2@localhost:1/", "--header", "Authorization: Bearer hunter3"];
    for (flags, place, line) in [
        (
            &["--level", "info", "--grep", "a", "--where", "a == 1 and b >"] as &[&str],
            "--where:1:1",
            "and b >",
        ),
        (&["--filter", "(["], "--filter:1:1", "(["),
        (&["--grep", "a(\"", "--level", "info"], "--grep:1:1", "a(\""),
        (&["--exclude", "*"], "--exclude:1:1", "*"),
        (&["--fail-on", "level >= ERROR and"], "--fail-on:1:1", "level >= ERROR and"),
        (&["--timezone", "Mars"], "--timezone:1:1", "Mars"),
    ] {
        for more in [&secret[..], &[]] {
            let done = mcpp(["logs", "--file", "a.log"]).args(more).args(flags).output().assert_code(2);
            let done = done
                .assert_stderr_contains(&format!("[{place}"))
                .assert_stderr_contains(&format!("{line}\n"));
            assert!(!done.stderr.contains("hunter") && !done.stderr.contains("sources"), "{}", done.stderr);
            assert!(done.stderr.ends_with("\n1 error\n"), "{}", done.stderr);
        }
    }
    for (flags, place) in [
        (["--to", "http://h/", "--header", "X Y: hunter4"], "--header:1:1"),
        (["--to", "ftp://u:hunter2@h/", "--header", "X: y"], "× --to: the address must start with http"),
    ] {
        let done = mcpp(["logs", "--file", "a.log"])
            .args(flags)
            .output()
            .assert_code(2)
            .assert_stderr_contains(place);
        assert!(!done.stderr.contains("hunter"), "{}", done.stderr);
    }
    let doubtful = mcpp(["logs", "-", "--where", "severity > 3"]).stdin("INFO a\n").output().assert_code(0);
    doubtful
        .assert_stderr_contains("[--where:1:12]")
        .assert_stderr_contains("severity > 3\n")
        .assert_stderr_contains("matches no number");
}

#[test]
fn record_without_time_inherits_the_previous_time() {
    let path = "fixtures/samples/fastmcp2/http-all.stderr.log";
    for flags in [["--since", "1h"], ["--until", "2020-01-01"]] {
        let done = mcpp(["logs", "--file", path]).args(flags).output().assert_code(0);
        assert_eq!(done.assert_stderr_contains("selects no record").text(), "", "{flags:?}");
    }
    let dir = crate::harness::test_dir();
    let text = "INFO: banner\n2026-01-27T16:47:00Z INFO one\nINFO: plain\n2026-01-27T16:49:00Z INFO two\nINFO: plain too\n";
    let path = write_file(dir.path(), "a.log", text);
    for (flags, expected) in [
        (&["--until", "2026-01-27T16:48Z"] as &[&str], "banner,one,plain"),
        (&["--since", "2026-01-27T16:48Z"], "two,plain too"),
        (&["--since", "2026-01-27T16:48Z", "--grep", "plain"], "plain too"),
    ] {
        let done = mcpp(["logs", "--format", "json", "--file", &path]).args(flags).output().assert_code(0);
        assert_eq!(first_lines(&done).join(","), expected, "{flags:?}");
    }
}

#[test]
fn missing_container_engine_lists_every_location_tried() {
    for args in [&["logs"] as &[&str], &["logs", "--all", "--follow"]] {
        let done = mcpp(args).output().assert_code(1);
        done.assert_stderr_contains("DOCKER_HOST")
            .assert_stderr_contains("/nonexistent/engine.sock: no such socket");
    }
}

#[test]
fn fail_on_shows_the_match_and_exits_with_4() {
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "a.log", "INFO fine\nERROR broken\nWARN slow\n");
    let logs = |more: &[&str]| mcpp(["logs", "--file", &path, "--format", "raw"]).args(more).output();
    assert_eq!(logs(&["--fail-on", "level >= ERROR"]).assert_code(4).text(), "ERROR broken\n");
    assert_eq!(logs(&["--fail-on", "level >= FATAL"]).assert_code(0).text(), "");
    let both = logs(&["--filter", "WARN|ERROR", "--fail-on", "level >= ERROR"]).assert_code(4);
    assert_eq!(both.text(), "ERROR broken\nWARN slow\n");
    let beside = logs(&["--filter", "WARN", "--fail-on", "level >= ERROR"]).assert_code(4);
    assert_eq!(beside.text(), "ERROR broken\nWARN slow\n", "judged before the filters");
    let dated = write_file(dir.path(), "b.log", "2026-01-27T16:47:00.5Z INFO fine\n");
    let done = mcpp(["logs", "--file", &dated, "--timestamps", "--utc"]).output().assert_code(0);
    assert!(done.text().starts_with("2026-01-27T16:47:00.500000000Z "), "{}", done.text());
    let any = |until: &str| {
        mcpp(["logs", "--file", &dated, "--until", until, "--fail-on", "level >= INFO"]).output()
    };
    any("2026-01-28").assert_code(4);
    any("2026-01-27").assert_code(0);
}

#[test]
fn fail_on_checks_all_records_although_the_reader_exits() {
    let dir = crate::harness::test_dir();
    let path =
        write_file(dir.path(), "a.log", "INFO a line of some length\n".repeat(1_000_000) + "ERROR last\n");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut logs = isolated(env!("CARGO_BIN_EXE_mcpp"));
    logs.args(["logs", "--file", &path, "--format", "raw", "--level", "info", "--fail-on", "level >= ERROR"]);
    assert_eq!(logs.stdout(writer).status().unwrap().code(), Some(4));
}

#[test]
fn a_variable_that_does_not_fit_the_typed_flags_is_ignored() {
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "a.log", "ERROR broken\n");
    let logs = |flags: &[&str]| mcpp(["logs", "--file", &path]).args(flags);
    let has_colour = |command: crate::harness::Mcpp| command.output().assert_code(0).text().contains('\x1b');
    assert!(!has_colour(logs(&[]).env("MCPP_HEADER", "A: b")));
    assert!(!has_colour(logs(&["--no-color"]).env("MCPP_COLOR", "always")));
    assert!(has_colour(logs(&["--color", "always"]).env("MCPP_NO_COLOR", "1")));
    logs(&["--header", "A: b"]).env("MCPP_HEADER", "A: b").output().assert_code(2);
    logs(&[]).env("MCPP_COLOR", "always").env("MCPP_NO_COLOR", "1").output().assert_code(2);
}

#[test]
fn a_cut_archive_on_standard_input_ends_with_a_complete_line() {
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    std::io::Write::write_all(&mut packer, b"INFO whole\nINFO this line is cut short by the end\n").unwrap();
    let packed = packer.finish().unwrap();
    let output = mcpp(["logs", "-", "--format", "raw"]).stdin(&packed[..packed.len() - 25]).output();
    assert_eq!(output.assert_code(1).text(), "INFO whole\n");
}

#[test]
fn fail_on_stops_following_at_the_first_match() {
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "a.log", "INFO fine\n");
    let args = ["logs", "--file", &path, "--follow", "--format", "raw", "--filter", "INFO"];
    let process = mcpp(args).args(["--fail-on", "level >= ERROR"]).start();
    crate::harness::append(&path, "WARN slow\nERROR broken\n");
    assert_eq!(process.wait().assert_code(4).text(), "INFO fine\nERROR broken\n");
}

#[test]
fn follow_shows_the_tail_of_a_growing_file_then_new_lines() {
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "live.log", "INFO 1\nINFO 2\nINFO 3\n");
    let process = mcpp(["logs", "--file", &path, "--follow", "--tail", "2", "--format", "raw"]).start();
    let mut last = 3;
    // Keep writing, so that the file is never idle for long.
    wait_until("ten lines", || {
        last += 1;
        crate::harness::append(&path, format!("INFO {last}\n"));
        process.stdout_so_far().lines().count() >= 10
    });
    wait_until("the last line", || process.stdout_so_far().ends_with(&format!("INFO {last}\n")));
    let shown = process.stdout_so_far();
    process.stop();
    let numbers: Vec<u32> = shown.lines().map(|line| line[5..].parse().unwrap()).collect();
    assert!(numbers.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{numbers:?}");
}

#[test]
fn follow_stops_after_the_until_time() {
    let dir = crate::harness::test_dir();
    let end = chrono::Utc::now() + chrono::Duration::seconds(8);
    let (in_time, late) = (end - chrono::Duration::seconds(1), end + chrono::Duration::seconds(1));
    let text = format!("{} INFO in time\n{} INFO late\n", in_time.to_rfc3339(), late.to_rfc3339());
    let path = write_file(dir.path(), "live.log", text);
    let args = ["logs", "--file", &path, "--follow", "--format", "json", "--until", &end.to_rfc3339()];
    let done = mcpp(args).output().assert_code(0);
    assert!(chrono::Utc::now() >= end);
    assert_eq!(done.messages(), ["in time"]);
}

#[test]
fn ctrl_c_reports_undelivered_events() {
    let dir = crate::harness::test_dir();
    let path = write_file(dir.path(), "a.log", "INFO one\nINFO two\n");
    let server = MockServer::start(|_| HttpReply::status(503));
    let process = mcpp(["logs", "--file", &path, "--to", &server.url()]).start();
    wait_until("a request", || !server.requests().is_empty());
    process.signal("INT");
    let done = process
        .wait()
        .assert_code(130)
        .assert_stderr_contains("delivering remaining events; press Ctrl-C again to exit immediately");
    done.assert_stderr_contains("stopped with 2 events not delivered");
}

#[test]
fn missing_data_directory_fails_read_only_commands() {
    let dir = crate::harness::test_dir();
    for args in [&["metrics", "--duration", "1h"] as &[&str], &["spool", "inspect"], &["dlq", "list"]] {
        let ask = |data: &str| mcpp(args).args(["--data-dir", data]).current_dir(dir.path()).output();
        ask("none").assert_code(1).assert_stderr_contains("mcpp: --data-dir: no such directory none\n");
        ask(".").assert_code(0);
    }
}

#[test]
fn run_and_check_distinguish_invalid_from_missing_pipeline() {
    let dir = crate::harness::test_dir();
    let bad = write_file(
        dir.path(),
        "bad.yaml",
        "sources:\n  in: { fil: { paths: [a] } }\nsinks:\n  out: { blackhole: {} }\n",
    );
    for command in ["run", "check"] {
        mcpp([command, &bad])
            .output()
            .assert_code(78)
            .assert_stderr_contains("bad.yaml:2:")
            .assert_stderr_contains("`file`");
        mcpp([command, "missing.yaml"])
            .current_dir(dir.path())
            .output()
            .assert_code(1)
            .assert_stderr_contains("missing.yaml");
        mcpp([command, "bda.yaml"])
            .current_dir(dir.path())
            .output()
            .assert_code(1)
            .assert_stderr_contains("did you mean `bad.yaml`?");
        mcpp([command, "."])
            .current_dir(dir.path())
            .output()
            .assert_code(1)
            .assert_stderr_contains("is a directory");
        mcpp([command]).current_dir(dir.path()).output().assert_code(78).assert_stderr_contains("mcpp.yaml");
    }
}

#[test]
fn pipeline_runs_once_with_and_without_dry_run() {
    let dir = crate::harness::test_dir();
    let [weather, _] = logs(dir.path());
    let out = dir.path().join("out.ndjson");
    let text = format!(
        "sources:\n  in: {{ file: {{ paths: [{weather:?}] }} }}\nstages:\n  - parse: auto\n  - filter: level >= WARN\n\
         sinks:\n  out: {{ file: {{ path: {out:?} }} }}\n"
    );
    write_file(dir.path(), "mcpp.yaml", text);
    let dry = mcpp(["run", "--once", "--dry-run"]).current_dir(dir.path()).output().assert_code(0);
    assert_eq!(dry.text().lines().count(), 2, "{}", dry.text());
    assert!(dry.text().lines().all(|line| line.starts_with("out <- {")), "{}", dry.text());
    assert!(!out.exists());
    mcpp(["run", "--once"])
        .current_dir(dir.path())
        .output()
        .assert_code(0)
        .assert_stderr_contains("mcpp.yaml");
    let events = export::read(&out);
    assert_eq!(events.len(), 2);
    export::assert_unique_ids(&events);
}

#[test]
fn sink_may_write_next_to_the_input_if_excluded() {
    let dir = crate::harness::test_dir();
    for (exclude, code) in [("out.log", 0), ("logs/out.log", 0), ("*.txt", 78)] {
        let text = format!(
            "sources: {{ in: {{ file: {{ paths: ['logs/*.log'], exclude: ['{exclude}'] }} }} }}\n\
             sinks: {{ out: {{ file: {{ path: logs/out.log }} }} }}\n"
        );
        mcpp(["check", &write_file(dir.path(), "pipeline.yaml", text)]).output().assert_code(code);
    }
}

#[test]
fn version_names_the_commit() {
    let git = std::process::Command::new("git").args(["rev-parse", "--short=9", "HEAD"]).output();
    let commit =
        git.ok().filter(|git| git.status.success()).map(|git| String::from_utf8(git.stdout).unwrap());
    let commit = commit.map(|commit| format!(" ({})", commit.trim())).unwrap_or_default();
    assert_eq!(mcpp(["--version"]).output().text(), format!("mcpp {}{commit}\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn run_and_check_warn_about_missing_files() {
    let dir = crate::harness::test_dir();
    write_file(dir.path(), "logs/server.log", "INFO one\n");
    let file = |paths: &str| {
        let text = format!(
            "sources: {{ in: {{ file: {{ paths: {paths} }} }} }}\nsinks: {{ out: {{ blackhole: {{}} }} }}\n"
        );
        write_file(dir.path(), "p.yaml", text)
    };
    let at = |path: &str| dir.path().join(path).display().to_string();
    let check = |paths: &str| mcpp(["check", &file(paths)]).output().assert_code(0);
    check("[logs/*.log, logs/server.log]").assert_no_stderr();
    let warned = check("[logs/*.log, logs/x*.log]").assert_stderr_contains("1 warning").stderr;
    // A long path is wrapped.
    let unwrapped = |text: &str| text.replace([' ', '\n', '│'], "");
    let expected = format!("no file matches {}", at("logs/x*.log"));
    assert!(unwrapped(&warned).contains(&unwrapped(&expected)), "{warned}");
    check("[logs/sever.log]").assert_stderr_contains("did you mean `server.log`?");
    check("[logs]").assert_stderr_contains("for the files in that directory");
    check("['lgos/a/*.log']").assert_stderr_contains("lgos does not exist");
    let json =
        mcpp(["check", "--format", "json", &file("['lgos/*.log']")]).output().assert_code(0).json_document();
    let finding = &json["files"][0]["findings"][0];
    assert_eq!((&finding["severity"], &finding["line"]), (&"warning".into(), &1.into()), "{finding}");
    assert_eq!(finding["label"], format!("the directory {} does not exist", at("lgos")));
    // No part of a variable's value is shown.
    let expanded =
        mcpp(["check", &file("['${LOGS}/x.log']")]).env("LOGS", "/nowhere/s3cret").output().assert_code(0);
    let expanded = expanded
        .assert_stderr_contains("no file matches ${LOGS}/x.log")
        .assert_stderr_contains("a directory in ${LOGS}/x.log does not exist");
    assert!(!expanded.stderr.contains("nowhere"), "{}", expanded.stderr);
    // `run` waits for files that appear later.
    let data = at("data");
    let process = mcpp(["run", &file("['lgos/*.log']"), "--data-dir", &data]).start();
    crate::harness::wait_until("the checkpoint", || dir.path().join("data/p/p.checkpoint").exists());
    let done = process
        .stop()
        .assert_code(0)
        .assert_stderr_contains(&format!("source in: the directory {} does not exist", at("lgos")));
    done.assert_stderr_contains("no file matches");
}

#[test]
fn run_and_check_warn_about_missing_containers() {
    let container = |name: &str, state: &str| serde_json::json!({ "Id": format!("{name:0<64}"), "Names": [format!("/{name}")], "State": state });
    let all = ["web", "github", "a\u{1b}[2J"].map(|name| container(name, "running"));
    let all = serde_json::json!([all[0], all[1], all[2], container("gone", "exited")]);
    let engine = crate::harness::mock_engine::MockEngine::with_containers(all, |_| None);
    let dir = crate::harness::test_dir();
    let file = |targets: &str| {
        let host = engine.host();
        let source = format!("docker: {{ host: '{host}', targets: {targets}, read: api }}");
        let text = format!("sources: {{ in: {{ {source} }} }}\nsinks: {{ out: {{ blackhole: {{}} }} }}\n");
        write_file(dir.path(), "p.yaml", text)
    };
    let expected = "no container matches 'gihtub'; running: github, a\\u{1b}[2J, web";
    mcpp(["check", &file("[web, gone]")]).output().assert_code(0).assert_no_stderr();
    let done = mcpp(["check", "--format", "json", &file("[web, gihtub]")]).output().assert_code(0);
    assert_eq!(done.json_document()["files"][0]["findings"][0]["message"], expected);
    mcpp(["run", "--once", &file("[gihtub]")]).output().assert_code(1).assert_stderr_contains(expected);
    // An unreachable container engine is reported only with `--connect`.
    let text = "sources: { in: { docker: { host: 'unix:///nonexistent/engine.sock' } } }\nsinks: { out: { blackhole: {} } }\n";
    let away = write_file(dir.path(), "away.yaml", text);
    mcpp(["check", &away]).output().assert_code(0).assert_no_stderr();
    mcpp(["check", "--connect", &away])
        .output()
        .assert_code(0)
        .assert_stderr_contains("/nonexistent/engine.sock");
}

#[test]
fn guesses_from_other_tools_get_the_right_spelling() {
    mcpp(["init", "http"]).output().assert_code(2).assert_stderr_contains("one of: http-forward\n");
    mcpp(["deploy", "--image", "a", "--pull", "never"])
        .output()
        .assert_code(2)
        .assert_stderr_contains("--no-pull");
}
