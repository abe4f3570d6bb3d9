//! Malformed, hostile, huge and missing input: no hangs, no silent loss, and one bad input does not affect the rest.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::harness::{append, export, isolated, mcpp, test_dir, wait_until, write_file};
use base64::Engine as _;
use serde_json::{Value, json};

/// `mcpp logs --file PATH --format json`.
fn json_of(path: &str) -> crate::harness::Mcpp {
    mcpp(["logs", "--file", path, "--format", "json"])
}

#[track_caller]
fn assert_messages(events: &[Value], expected: &[&str]) {
    let found: Vec<&str> = events.iter().map(export::message).collect();
    assert_eq!(found, expected);
}

fn make_pipe(dir: &Path, name: &str) -> String {
    let path = dir.join(name);
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn pipes_are_merged_like_files() {
    let line = |second: u32| format!("2026-05-04T15:00:0{second}Z INFO step {second}\n");
    for flags in [&[][..], &["--no-unwrap"][..]] {
        let dir = test_dir();
        let pipe = make_pipe(dir.path(), "api.log");
        let process = json_of(&pipe).args(["/dev/stdin"]).args(flags).stdin(line(1) + &line(3)).start();
        std::fs::write(&pipe, line(0) + &line(2)).unwrap();

        assert_eq!(process.wait().assert_code(0).messages(), ["step 0", "step 1", "step 2", "step 3"]);
    }
}

#[test]
fn following_a_pipe_names_the_remedy() {
    let dir = test_dir();
    let pipe = make_pipe(dir.path(), "api.log");
    let process = json_of(&pipe).args(["--follow"]).start();
    wait_until("the remedy", || process.stderr_so_far().contains("send it to standard input"));
}

/// A pipeline that follows `input` into `out.ndjson`. Its lanes are fixed, so its memory does not depend on the cores.
fn follow_pipeline(dir: &Path, source: &Value) -> String {
    let pipeline = json!({
        "name": "input",
        "lanes": 2,
        "sources": { "in": source },
        "stages": [ { "parse": "auto" } ],
        "sinks": { "out": { "file": { "path": dir.join("out.ndjson") } } },
    });
    write_file(dir, "pipeline.yaml", pipeline.to_string())
}

#[test]
fn invalid_utf8_is_exported_and_shown_with_replacement_characters() {
    let dir = test_dir();
    let line = b"caf\xe9 \xff\xfe ok \xf0\x9f\x92 end";
    let path = write_file(dir.path(), "a.log", [line.as_slice(), b"\nfine\n"].concat());
    let from_file = json_of(&path).output().assert_code(0);
    let from_stdin = mcpp(["logs", "-", "--format", "json"])
        .stdin([line.as_slice(), b"\nfine\n"].concat())
        .output()
        .assert_code(0);
    for output in [from_file, from_stdin] {
        let events = output.json();
        let shown = String::from_utf8_lossy(line).into_owned();
        assert_messages(&events, &[&shown, "fine"]);
        let raw = events[0]["raw_base64"].as_str().unwrap();
        assert_eq!(base64::engine::general_purpose::STANDARD.decode(raw).unwrap(), line);
        assert_eq!(events[1].get("raw_base64"), None);
    }
    let raw = mcpp(["logs", "--file", &path, "--format", "raw"]).output().assert_code(0);
    assert_eq!(raw.stdout, [line.as_slice(), b"\nfine\n"].concat());
    let shown = mcpp(["logs", "--file", &path]).output().assert_code(0);
    assert!(shown.text().contains("caf\u{fffd}"), "{}", shown.text());
}

#[test]
fn nul_bytes_are_preserved() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", b"one\0two\n\0\0\0\nthree\n");
    let events = json_of(&path).output().assert_code(0).json();
    assert_messages(&events, &["one\0two", "\0\0\0", "three"]);
    let shown = mcpp(["logs", "--file", &path, "--color", "always"]).output().assert_code(0);
    assert!(!shown.stdout.contains(&0), "{:?}", shown.text());
}

#[test]
fn line_of_100_mb_is_truncated_flagged_and_counted_in_bounded_memory() {
    let dir = test_dir();
    let path = dir.path().join("a.log");
    let mut file = std::fs::File::create(&path).unwrap();
    file.write_all(b"before\n").unwrap();
    let block = vec![b'x'; 1 << 20];
    for _ in 0..100 {
        file.write_all(&block).unwrap();
    }
    file.write_all(b"\nafter\n").unwrap();
    drop(file);
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [path] } }));
    let out = dir.path().join("out.ndjson");
    let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    wait_until("the line behind it", || String::from_utf8_lossy(&export::bytes(&out)).contains("\"after\""));
    let peak = process.peak_rss_kib().unwrap();
    assert!(peak < 150 * 1024, "{peak} KiB");
    process.stop().assert_code(0);
    let events = export::read(&out);
    assert_messages(&[events[0].clone(), events[2].clone()], &["before", "after"]);
    assert_eq!(events[1]["cut"], true, "{}", export::message(&events[1]).len());
    assert_eq!(export::message(&events[1]).len(), 16 << 20);
    assert_eq!(events.len(), 3);

    let mut process = mcpp(["logs", "-", "--format", "json"]).start_open(true);
    process.write_stdin(b"before\n");
    for _ in 0..100 {
        process.write_stdin(&block);
    }
    let peak = process.peak_rss_kib().unwrap();
    assert!(peak < 150 * 1024, "{peak} KiB");
    process.write_stdin(b"\nafter\n");
    process.close_stdin();
    let events = process.wait().assert_code(1).assert_stderr_contains("truncated: 1").json();
    assert_eq!(events.len(), 3);
    assert_eq!(events[1]["cut"], true);
    assert_eq!(export::message(&events[2]), "after");
}

#[test]
fn deeply_nested_json_is_read_without_crashing() {
    let dir = test_dir();
    let deep = |open: &str, close: &str, depth: usize| {
        format!("{{\"message\":\"deep\",\"a\":{}1{}}}\n", open.repeat(depth), close.repeat(depth))
    };
    let mut text = String::new();
    for depth in [10, 1_000, 100_000] {
        text += &deep("[", "]", depth);
        text += &deep("{\"b\":", "}", depth);
    }
    text += &"[".repeat(500_000);
    text += "\n{\"message\":\"after\"}\n";
    let path = write_file(dir.path(), "a.log", text);
    let output = mcpp(["logs", "--file", &path, "--format", "raw"]).output().assert_code(0);
    assert_eq!(output.stdout.iter().filter(|b| **b == b'\n').count(), 8);
    let output = json_of(&path).output().assert_code(0);
    let lines: Vec<&[u8]> = output.stdout.split(|b| *b == b'\n').collect();
    assert_eq!(lines.len(), 9);
    assert!(lines[7].windows(7).any(|part| part == b"\"after\""));
}

#[test]
fn malformed_json_file_lines_are_kept_as_text() {
    let dir = test_dir();
    let good = |n: u32| {
        format!("{{\"log\":\"line {n}\\n\",\"stream\":\"stdout\",\"time\":\"2026-01-27T16:47:0{n}Z\"}}\n")
    };
    let broken = [
        "{\"log\":\"torn by a full di\n",
        "\n",
        "not json at all\n",
        "{\"log\":42,\"stream\":\"stdout\",\"time\":\"2026-01-27T16:47:03Z\"}\n",
        "{\"log\":\"no time\\n\",\"stream\":\"stdout\"}\n",
    ];
    let mut text = good(1) + &good(2);
    for part in broken {
        text += part;
    }
    text += &good(4);
    text += &good(5);
    let path = write_file(dir.path(), "a-json.log", text);
    let output = mcpp(["logs", "--file", &path, "--format", "json"]).output().assert_code(0);
    let all = output.messages().join("\n");
    for part in
        ["line 1", "line 2", "torn by a full di", "not json at all", "42", "no time", "line 4", "line 5"]
    {
        assert!(all.contains(part), "{part} is not in {all}");
    }
}

#[test]
fn duplicate_key_yields_valid_json_without_loss() {
    let dir = test_dir();
    let line = r#"{"message":"first","message":"second","a":1,"a":2,"level":"info","level":"error"}"#;
    let path = write_file(dir.path(), "a.log", format!("{line}\n"));
    let output = json_of(&path).output().assert_code(0);
    let events = output.json();
    assert_eq!(events.len(), 1);
    assert!(["first", "second"].contains(&export::message(&events[0])));
    let text = String::from_utf8(output.stdout).unwrap();
    let keys = ["\"message\":", "\"level\":", "\"a\":"];
    for key in keys {
        assert_eq!(text.matches(key).count(), 1, "{text}");
    }
    let raw = mcpp(["logs", "--file", &path, "--format", "raw"]).output().assert_code(0);
    assert_eq!(raw.text().trim_end(), line);
}

#[test]
fn jumping_and_extreme_timestamps_lose_no_lines() {
    let dir = test_dir();
    let times = [
        "2026-01-27T16:47:00Z",
        "2026-01-27T15:00:00Z",
        "1970-01-01T00:00:00Z",
        "2100-12-31T23:59:59Z",
        "0001-01-01T00:00:00Z",
        "9999-12-31T23:59:59.999999999Z",
        "2026-02-30T25:61:61Z",
        "2026-01-27T16:47:01Z",
    ];
    let mut text = String::new();
    let mut boxed = String::new();
    for (number, time) in times.iter().enumerate() {
        writeln!(text, "{time} INFO line {number}").unwrap();
        writeln!(boxed, r#"{{"log":"line {number}\n","stream":"stdout","time":"{time}"}}"#).unwrap();
    }
    for (name, text) in [("a.log", text), ("box-json.log", boxed)] {
        let path = write_file(dir.path(), name, text);
        let output = json_of(&path).output().assert_code(0);
        let all = output.messages().join("\n");
        for number in 0..times.len() {
            assert_eq!(all.matches(&format!("line {number}")).count(), 1, "{name}: {all}");
        }
        for format in ["text", "raw"] {
            let output = mcpp(["logs", "--file", &path, "--format", format]).output().assert_code(0);
            let shown = output.text().lines().filter(|line| line.contains("line ")).count();
            assert_eq!(shown, times.len(), "{name}: {}", output.text());
        }
    }
}

#[test]
fn empty_file_succeeds_without_output() {
    let dir = test_dir();
    let path = write_file(dir.path(), "empty.log", "");
    let output = json_of(&path).output().assert_code(0).assert_no_stderr();
    assert_eq!(output.text(), "");
    let output = mcpp(["logs", "-"]).stdin("").output().assert_code(0).assert_no_stderr();
    assert_eq!(output.text(), "");
}

#[test]
fn truncated_gz_is_read_as_far_as_possible_and_fails_the_command() {
    let dir = test_dir();
    let mut text = String::new();
    for number in 0..20_000 {
        writeln!(text, "2026-01-27T16:47:00Z INFO line {number} {}", number * 7919 % 10_007).unwrap();
    }
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    let compressed = encoder.finish().unwrap();
    let whole = write_file(dir.path(), "whole.log.gz", &compressed);
    let output = json_of(&whole).output().assert_code(0).assert_no_stderr();
    assert_eq!(output.json().len(), 20_000);
    let torn = write_file(dir.path(), "torn.log.gz", &compressed[..compressed.len() / 2]);
    let good = write_file(dir.path(), "good.log", "2026-01-27T16:47:00Z INFO good\n");
    let output = mcpp(["logs", "--format", "json", "--file", &torn, &good])
        .output()
        .assert_code(1)
        .assert_stderr_contains("torn.log.gz")
        .assert_stderr_contains("read up to its last complete line");
    let messages = output.messages();
    assert!(messages.len() > 5_000, "{}", messages.len());
    assert!(messages.iter().any(|message| message == "good"));
}

#[test]
fn gz_with_a_corrupt_start_is_reported() {
    let dir = test_dir();
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    (0..20_000).for_each(|number| writeln!(encoder, "line {number}").unwrap());
    let mut compressed = encoder.finish().unwrap();
    let cut = write_file(dir.path(), "cut.log.gz", &compressed[..12]);
    compressed[20] ^= 255;
    let damaged = write_file(dir.path(), "damaged.log.gz", &compressed);
    for path in [cut, damaged] {
        json_of(&path).output().assert_code(1).assert_stderr_contains(&path);
    }
}

#[test]
fn line_split_by_docker_becomes_one_event() {
    let dir = test_dir();
    let line = format!("Sending {}all\n", "say \"hi\"\t\\ ".repeat(3_000));
    let parts = line.as_bytes().chunks(16 * 1024).map(|part| {
        let part = String::from_utf8_lossy(part);
        format!("{}\n", json!({ "log": part, "stream": "stdout", "time": "2026-01-27T16:05:06.1Z" }))
    });
    let path = write_file(dir.path(), "long.log", parts.collect::<String>());
    let events = json_of(&path).output().assert_code(0).json();
    assert_messages(&events, &[line.trim_end()]);
}

#[test]
fn every_part_of_a_joined_line_is_accounted_for() {
    let dir = test_dir();
    let text = "2026-01-27T16:05:09Z stderr F ERROR x\n2026-01-27T16:05:09Z stderr P   one \n2026-01-27T16:05:09Z stderr F two\n";
    let path = write_file(dir.path(), "cri.log", text);
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": [path] } } },
        "stages": [ { "parse": "auto" } ],
        "sinks": { "out": { "console": { "format": "json" } } },
    });
    let output = mcpp(["run", "--once", &write_file(dir.path(), "cri.yaml", pipeline.to_string())])
        .output()
        .assert_code(0)
        .assert_no_stderr();
    assert_messages(&output.json(), &["x\n  one two"]);
}

#[test]
fn line_of_unclosed_delimiters_is_scanned_in_linear_time() {
    let dir = test_dir();
    // If each opener searched for its end separately, each half-megabyte line would take minutes.
    let beginnings = [
        "token=",
        "api_key:",
        "Cookie: a=b; ",
        "Authorization: Digest a=b, ",
        "secret=[",
        "{\"token\":{\"a\":",
        "\x1b]0;",
        "-----BEGIN PRIVATE KEY-----\\nMIIabcdefghijklmnop\\n",
        "token=\"",
    ];
    let text: String =
        beginnings.iter().map(|word| format!("{}\n", word.repeat(500_000 / word.len()))).collect();
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": [write_file(dir.path(), "full.log", text)] } } },
        "stages": [ { "parse": "auto" }, { "redact": {} } ],
        "sinks": { "out": { "console": { "format": "json" } } },
    });
    let output = mcpp(["run", "--once", &write_file(dir.path(), "full.yaml", pipeline.to_string())])
        .output()
        .assert_code(0);
    assert_eq!(output.json().len(), beginnings.len());
    assert!(!output.text().contains("MIIabc"));
}

#[test]
fn a_text_that_only_begins_like_an_array_is_read_line_by_line() {
    let dir = test_dir();
    let text = "[{'help': 'opens {'}]\nINFO started\nERROR disk full\n";
    let events = json_of(&write_file(dir.path(), "a.log", text)).output().assert_code(0).json();
    assert_messages(&events, &["[{'help': 'opens {'}]", "started", "disk full"]);
}

#[test]
fn lines_that_end_in_cr_alone_are_reported() {
    let stderr =
        |text: &str| mcpp(["logs", "-"]).stdin(text.as_bytes().to_vec()).output().assert_code(0).stderr;
    assert!(stderr("INFO one\rERROR two\rINFO three\r").contains("end in CR alone"));
    assert_eq!(stderr("\r10%\r50%\r100%\r\nINFO loaded\r\n"), "");
}

#[test]
fn error_filter_omits_client_disconnects() {
    let log = b"ERROR:mcp.server:Error in standalone SSE writer\nERROR:mill:jammed\n".to_vec();
    let output = mcpp(["logs", "-", "--filter", "ERROR|WARN", "--format", "json"]).stdin(log).output();
    assert_messages(&output.json(), &["jammed"]);
}

#[test]
fn windows_text_files_are_read() {
    let dir = test_dir();
    let text = "ERROR caf\u{e9}\r\nINFO two\r\n";
    let wide = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    };
    let marked = format!("\u{feff}{text}").into_bytes();
    for (name, bytes) in [("le", wide(u16::to_le_bytes)), ("be", wide(u16::to_be_bytes)), ("utf8", marked)] {
        let events = json_of(&write_file(dir.path(), name, bytes)).output().assert_code(0).json();
        assert_messages(&events, &["caf\u{e9}", "two"]);
        assert_eq!(events[0]["level"], "ERROR", "{name}");
    }
    let array = "\u{feff}[{\"level\":\"error\",\"msg\":\"x\"},{\"level\":\"info\",\"msg\":\"y\"}]";
    assert_messages(
        &json_of(&write_file(dir.path(), "array.json", array)).output().assert_code(0).json(),
        &["x", "y"],
    );
}

#[test]
fn utf_16_without_a_mark_is_refused_until_it_is_named() {
    let dir = test_dir();
    let orders = [("utf-16le", u16::to_le_bytes as fn(u16) -> [u8; 2]), ("utf-16be", u16::to_be_bytes)];
    for (name, to_bytes) in orders {
        let bytes = Vec::from_iter("ERROR cannot pay\r\n".encode_utf16().flat_map(to_bytes));
        let file = write_file(dir.path(), name, &bytes);
        for input in [file.as_str(), "-"] {
            let check = || mcpp(["logs", input, "--fail-on", "level >= ERROR"]).stdin(bytes.clone());
            check().output().assert_code(1).assert_stderr_contains(&format!("--encoding {name}"));
            check().args(["--encoding", name]).output().assert_code(4);
        }
    }
}

#[test]
fn stages_accept_exported_field_names() {
    let dir = test_dir();
    let log = write_file(dir.path(), "a.log", "{\"level\":\"info\",\"msg\":\"m\",\"id\":\"7\",\"k\":1}\n");
    for (stage, expected) in [
        (json!({ "drop": ["record.id"] }), json!({ "level": "INFO", "message": "m", "k": 1 })),
        (
            json!({ "keep": ["level", "record.id"] }),
            json!({ "level": "INFO", "message": "m", "record.id": "7" }),
        ),
        (
            json!({ "rename": { "record.id": "number" } }),
            json!({ "level": "INFO", "message": "m", "number": "7", "k": 1 }),
        ),
    ] {
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": [log] } } },
            "stages": [ { "parse": "auto" }, stage ],
            "sinks": { "out": { "console": { "format": "json" } } },
        });
        let output = mcpp(["run", "--once", &write_file(dir.path(), "p.yaml", pipeline.to_string())])
            .output()
            .assert_code(0);
        assert_eq!(output.json(), [expected], "{stage}");
    }
}

#[test]
fn two_log_formats_in_one_file_are_both_parsed() {
    let dir = test_dir();
    let text = "\
{\"time\":\"2026-01-27T16:47:00Z\",\"level\":\"warn\",\"message\":\"as json\"}\n\
2026-01-27 16:47:01,123 - server - ERROR - as python\n\
level=info ts=2026-01-27T16:47:02Z msg=\"as logfmt\"\n\
just text\n";
    let path = write_file(dir.path(), "a.log", text);
    let events = json_of(&path).output().assert_code(0).json();
    assert_messages(&events, &["as json", "as python", "as logfmt", "just text"]);
    let levels: Vec<&Value> = events.iter().map(|event| &event["level"]).collect();
    assert_eq!(levels, [&json!("WARN"), &json!("ERROR"), &json!("INFO"), &Value::Null]);
}

#[test]
fn an_unreadable_file_among_ten_hides_no_other() {
    let dir = test_dir();
    for number in 0..9 {
        write_file(
            dir.path(),
            &format!("{number}.log"),
            format!("2026-01-27T16:47:0{number}Z INFO line {number}\n"),
        );
    }
    std::fs::create_dir(dir.path().join("folder.log")).unwrap();
    // Reading it fails for root too.
    symlink("/proc/self/mem", dir.path().join("mem.log")).unwrap();
    let pattern = dir.path().join("*.log");
    let output = json_of(pattern.to_str().unwrap()).output().assert_code(1).assert_stderr_contains("mem.log");
    assert_eq!(output.messages(), (0..9).map(|number| format!("line {number}")).collect::<Vec<_>>());
}

#[test]
fn more_files_than_the_descriptor_limit_are_all_read() {
    let dir = test_dir();
    for number in 0..200 {
        write_file(
            dir.path(),
            &format!("{number}.log"),
            format!("2026-01-27T16:47:00Z INFO line {number}\n"),
        );
    }
    let output = isolated("sh")
        .args(["-c", "ulimit -Sn 64 && exec \"$0\" logs --file \"$1\" --format json"])
        .arg(env!("CARGO_BIN_EXE_mcpp"))
        .arg(dir.path().join("*.log"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(export::parse(&output.stdout).len(), 200);
}

#[test]
fn more_files_than_descriptors_are_followed_and_positions_are_saved() {
    let dir = test_dir();
    let line = |number: usize, text: &str| format!("2026-01-27T16:47:00Z INFO {text} <<{text}-{number}>>\n");
    for number in 0..300 {
        write_file(dir.path(), &format!("{number}.log"), line(number, "first"));
    }
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [dir.path().join("*.log")] } }));
    let out = dir.path().join("out.ndjson");
    let count = |text: &str| String::from_utf8_lossy(&export::bytes(&out)).matches(text).count();
    let few = |data: &str| {
        let mut command = isolated("sh");
        command.args(["-c", "ulimit -n 128 && exec \"$@\"", "sh", env!("CARGO_BIN_EXE_mcpp"), "run"]);
        command.args([&pipeline, "--data-dir"]).arg(dir.path().join(data)).stdin(Stdio::null());
        command.stderr(Stdio::piped()).spawn().unwrap()
    };
    let stop = |process: std::process::Child| {
        crate::harness::send_signal(process.id(), "TERM");
        let output = process.wait_with_output().unwrap();
        let reported = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success() && !reported.contains("Too many open files"), "{reported}");
    };
    let process = few("data");
    wait_until("the first lines", || count("<<first-") == 300);
    // Closed files are reopened.
    (0..300).for_each(|number| append(dir.path().join(format!("{number}.log")), line(number, "second")));
    wait_until("the second lines", || count("<<second-") == 300);
    stop(process);
    (0..300).for_each(|number| append(dir.path().join(format!("{number}.log")), line(number, "third")));
    let process = few("data");
    wait_until("the third lines", || count("<<third-") == 300);
    stop(process);
    let events = export::read(&out);
    assert_eq!(events.len(), 900);
    export::assert_unique_ids(&events);
}

#[test]
fn removed_files_leave_nothing_in_the_checkpoint() {
    let dir = test_dir();
    let logs = dir.path().join("logs");
    std::fs::create_dir(&logs).unwrap();
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [logs.join("*.log")] } }));
    let out = dir.path().join("out.ndjson");
    let count = || export::bytes(&out).iter().filter(|byte| **byte == b'\n').count();
    let run = || mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    let process = run();
    for number in 0..200 {
        write_file(
            &logs,
            &format!("job-{number}.log"),
            format!("2026-01-27T16:47:00Z INFO job {number} is done\n"),
        );
    }
    wait_until("their lines", || count() == 200);
    // Wait for the stages to flush.
    std::thread::sleep(std::time::Duration::from_millis(2500));
    (0..200).for_each(|number| std::fs::remove_file(logs.join(format!("job-{number}.log"))).unwrap());
    process.stop().assert_code(0);
    write_file(&logs, "next.log", "2026-01-27T16:47:00Z INFO next\n");
    let process = run();
    wait_until("the next line", || count() == 201);
    let output = process.stop().assert_code(0);
    assert!(!output.stderr.contains("rotated away"), "{}", output.stderr);
    let saved = std::fs::read_to_string(dir.path().join("data/input/input.checkpoint")).unwrap();
    assert!(saved.contains("next.log") && !saved.contains("job-"), "{saved}");
}

#[test]
fn dangling_symlink_is_a_warning() {
    let dir = test_dir();
    write_file(dir.path(), "b.log", "INFO here\n");
    symlink("/nonexistent", dir.path().join("a.log")).unwrap();
    let output = json_of(&format!("{}/*.log", dir.path().display()))
        .output()
        .assert_code(0)
        .assert_stderr_contains("a.log");
    assert_messages(&export::parse(&output.stdout), &["here"]);
}

#[test]
fn following_an_unmatched_pattern_is_reported_once() {
    for kind in ["file", "container_files"] {
        let dir = test_dir();
        write_file(dir.path(), "first.log", "INFO first\n");
        let pattern = dir.path().join("new/*.log");
        let pipeline = json!({
            // Sources begin in this order.
            "sources": { "a": { kind: { "paths": [pattern] } }, "b": { "file": { "paths": ["first.log"] } } },
            "sinks": { "out": { "console": { "format": "raw" } } },
        });
        let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
        wait_until("the first line", || process.stdout_so_far().contains("first"));
        std::fs::create_dir(dir.path().join("new")).unwrap();
        write_file(&dir.path().join("new"), "a.log", "INFO here\n");
        wait_until("the line", || process.stdout_so_far().contains("here"));
        let output = process.stop().assert_code(0);
        let notices = format!("no file matches {}; waiting for it to appear", pattern.display());
        assert_eq!(output.stderr.matches(&notices).count(), 1, "{}", output.stderr);
    }
}

#[test]
fn missing_named_file_is_an_error() {
    let dir = test_dir();
    let missing = dir.path().join("missing.log");
    let output =
        json_of(missing.to_str().unwrap()).output().assert_code(1).assert_stderr_contains("missing.log");
    assert_eq!(output.text(), "");
    let nothing = dir.path().join("*.nothing");
    json_of(nothing.to_str().unwrap()).output().assert_code(1).assert_stderr_contains("*.nothing");
}

#[test]
fn full_output_disk_fails_with_the_cause() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", "line\n".repeat(100_000));
    let output = mcpp(["logs", "--file", &path, "--output", "/dev/full"]).output().assert_code(1);
    output.assert_stderr_contains("/dev/full").assert_stderr_contains("No space left on device");
    let out = write_file(dir.path(), "x", "");
    let output = mcpp(["logs", "--file", &path, "--output", &format!("{out}/y")]).output().assert_code(1);
    output.assert_stderr_contains("/x/y");
}

#[test]
fn closed_pipe_exits_successfully() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", "2026-01-27T16:47:00Z INFO line\n".repeat(200_000));
    for format in ["text", "json", "raw"] {
        let mut child = isolated(env!("CARGO_BIN_EXE_mcpp"))
            .args(["logs", "--file", &path, "--format", format])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut first = String::new();
        BufReader::with_capacity(64, child.stdout.take().unwrap()).read_line(&mut first).unwrap();
        assert!(!first.is_empty());
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
        assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn unknown_unit_error_lists_valid_units() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", "line\n");
    let output = mcpp(["logs", "--file", &path, "--since", "5mn"]).output().assert_code(2);
    output.assert_stderr_contains("unknown unit 'mn'; write 5m, 24h, 2026-01-27, 2026-01-27T16:47Z");
}

#[test]
fn misspelt_field_gets_a_suggestion() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", "line\n");
    // A record may have a field of that name, so this is only a warning.
    let output = mcpp(["logs", "--file", &path, "--where", "tool.duratoin > 1s"]).output().assert_code(0);
    output.assert_stderr_contains("tool.duratoin").assert_stderr_contains("did you mean `tool.duration`?");
}

#[test]
fn sigterm_drains_and_a_second_signal_ends_at_once() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", "2026-01-27T16:47:00Z INFO line\n".repeat(50_000));
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [path] } }));
    let out = dir.path().join("out.ndjson");
    let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    wait_until("the first lines", || !export::bytes(&out).is_empty());
    process.stop().assert_code(0);
    let first = export::read(&out).len();
    let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    wait_until("all lines", || export::bytes(&out).iter().filter(|b| **b == b'\n').count() >= 50_000);
    process.stop().assert_code(0);
    let events = export::read(&out);
    assert_eq!(events.len(), 50_000, "{first} before the stop");
    export::assert_unique_ids(&events);

    // A sink that cannot write keeps the drain waiting.
    let stuck = json!({
        "name": "stuck",
        "sources": { "in": { "file": { "paths": [path] } } },
        "sinks": { "out": { "file": { "path": "/dev/full" } } },
    });
    let stuck = write_file(dir.path(), "stuck.yaml", stuck.to_string());
    let process =
        mcpp(["--log", "warn", "run", &stuck, "--data-dir"]).args([dir.path().join("data2")]).start();
    // The checkpoint is written once the first batch is in flight.
    let checkpoint = dir.path().join("data2/stuck/stuck.checkpoint");
    wait_until("the file's beginning", || {
        std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains("a.log"))
    });
    process.signal("TERM");
    // The kernel coalesces identical pending signals, so repeat until the process exits.
    let mut process = process;
    wait_until("the second signal", || {
        process.signal_if_running("INT");
        !process.is_running()
    });
    process.wait().assert_code(3);
}

#[test]
fn a_busy_file_makes_progress_beside_1000_quiet_ones_with_unfinished_lines() {
    let dir = test_dir();
    for number in 0..1000 {
        write_file(
            dir.path(),
            &format!("quiet-{number}.log"),
            format!("2026-01-27T16:47:00Z INFO whole <<q-{number}>>\nhalf"),
        );
    }
    let busy = write_file(dir.path(), "busy.log", "");
    let pattern = dir.path().join("*.log");
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [pattern] } }));
    let out = dir.path().join("out.ndjson");
    let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    let mut next = 0;
    for round in 1..=20u64 {
        let mut text = String::new();
        while next < round * 2000 {
            writeln!(text, "2026-01-27T16:47:00Z INFO busy <<busy-{next}>>").unwrap();
            next += 1;
        }
        append(&busy, text);
    }
    wait_until("the busy file's lines", || {
        String::from_utf8_lossy(&export::bytes(&out)).contains(&format!("<<busy-{}>>", next - 2))
    });
    for number in 0..1000 {
        append(dir.path().join(format!("quiet-{number}.log")), " done\n");
    }
    wait_until("the quiet files' lines", || {
        String::from_utf8_lossy(&export::bytes(&out)).matches("half done").count() == 1000
    });
    let peak = process.peak_rss_kib().unwrap();
    process.stop().assert_code(0);
    assert!(peak < 175 * 1024, "{peak} KiB");
    let events = export::read(&out);
    export::assert_unique_ids(&events);
    export::assert_all_numbers(&events, "busy", next);
}

#[test]
fn hundred_incomplete_lines_of_900_kib_make_progress() {
    let dir = test_dir();
    let half = "x".repeat(900 * 1024);
    for number in 0..100 {
        write_file(dir.path(), &format!("{number}.log"), format!("<<h-{number}>>{half}"));
    }
    let pattern = dir.path().join("*.log");
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [pattern] } }));
    let out = dir.path().join("out.ndjson");
    let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    for number in 0..100 {
        append(dir.path().join(format!("{number}.log")), "end\n");
    }
    wait_until("all lines", || export::bytes(&out).iter().filter(|b| **b == b'\n').count() == 100);
    let peak = process.peak_rss_kib().unwrap();
    process.stop().assert_code(0);
    assert!(peak < 175 * 1024, "{peak} KiB");
    for event in export::read(&out) {
        let message = export::message(&event);
        assert!(message.ends_with("xend") && message.starts_with("<<h-"), "{}", message.len());
    }
}

#[test]
fn permission_errors_fail_the_command_after_the_readable_files() {
    let dir = test_dir();
    let everybody = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(dir.path(), everybody.clone()).unwrap();
    let closed = write_file(dir.path(), "closed.log", "ERROR one\n");
    std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o0)).unwrap();
    let open = write_file(dir.path(), "open.log", "two\n");
    std::fs::set_permissions(&open, everybody).unwrap();
    let run = |files: &[&str]| {
        let mut command = crate::harness::unprivileged(dir.path());
        command.args(["logs", "--format", "raw"]).current_dir("/").stdin(Stdio::null());
        let output = command.args(files.iter().flat_map(|file| ["--file", file])).output().unwrap();
        let [out, reported] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        (output.status.code(), out, reported)
    };
    let (code, out, reported) = run(&[&closed]);
    assert_eq!((code, &*out), (Some(1), ""), "{reported}");
    assert!(
        reported.contains("Permission denied") && reported.contains("none of the files can be read"),
        "{reported}"
    );
    let (code, out, reported) = run(&[&closed, &open]);
    assert_eq!((code, &*out), (Some(1), "two\n"), "{reported}");
    assert!(reported.contains("Permission denied"), "{reported}");
}

#[test]
fn a_log_replaced_by_more_zeros_than_it_had_text_is_no_gap() {
    let dir = test_dir();
    let path = write_file(dir.path(), "a.log", "10:00:00 one\n");
    let pipeline = follow_pipeline(dir.path(), &json!({ "file": { "paths": [path] } }));
    let out = dir.path().join("out.ndjson");
    let has = |text: &str| String::from_utf8_lossy(&export::bytes(&out)).contains(text);
    let process = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    wait_until("the first line", || has("one"));
    let mut file = std::fs::File::create(&path).unwrap();
    file.write_all(&[0; 300]).unwrap();
    std::thread::sleep(std::time::Duration::from_millis(1500));
    file.write_all(b"10:00:01 two\n").unwrap();
    wait_until("the next line", || has("two"));
    let output = process.stop().assert_code(0);
    assert!(!output.stderr.contains("rotated away"), "{}", output.stderr);
}

#[test]
fn byte_order_mark_before_a_container_log_is_skipped() {
    let dir = test_dir();
    let docker = r#"{"log":"WARN low on ink\n","stream":"stderr","time":"2026-03-01T08:00:00Z"}"#;
    for line in [docker, "2026-03-01T08:00:00Z stderr F WARN low on ink"] {
        let path = write_file(dir.path(), "a.log", format!("\u{feff}{line}\r\n"));
        for flags in [&[][..], &["--filter", "on ink"]] {
            let events = json_of(&path).args(flags).output().assert_code(0).json();
            assert_messages(&events, &["low on ink"]);
            assert_eq!(events[0]["stream"], "stderr");
        }
    }
}

#[test]
fn a_named_encoding_is_parsed_and_filtered_as_text() {
    let dir = test_dir();
    let log: &[u8] =
        b"INFO plain\r\nWARN \xcd\xe5\xf2: 5\r\n{\"level\":\"info\",\"msg\":\"\xcd\xe5\xf2\"}\r\n";
    let export: &[u8] = b"timestamp,message\n2026-01-27T16:47:30Z,WARN \xcd\xe5\xf2: 5\n2026-01-27T16:47:31Z,INFO \xcd\xe5\xf2\n";
    let marked = "\u{feff}WARN Нет: 5\nINFO Нет\n".as_bytes();
    for text in [log, export, marked] {
        let path = write_file(dir.path(), "a.log", text);
        for run in [json_of(&path), mcpp(["logs", "-", "--format", "json"]).stdin(text.to_vec())] {
            let output = run.args(["--encoding", "cp1251", "--filter", "Нет"]).output().assert_code(0);
            assert_messages(&output.json(), &["Нет: 5", "Нет"]);
        }
    }

    let unnamed = json_of(&write_file(dir.path(), "a.log", log)).output().assert_code(0);
    assert_eq!(unnamed.stderr.matches("--encoding").count(), 1, "{}", unnamed.stderr);
    assert_eq!(unnamed.json()[1]["message"], "\u{fffd}\u{fffd}\u{fffd}: 5");
}

#[test]
fn a_lookup_table_in_another_encoding_needs_its_name() {
    let dir = test_dir();
    write_file(dir.path(), "teams.csv", b"message,team\n\xcd\xe5\xf2,\xc4\xe0\n");
    let run = |lookup| {
        let pipeline = json!({
            "sources": { "in": { "stdin": {} } },
            "stages": [{ "enrich": { "lookup": lookup } }],
            "sinks": { "out": { "console": { "format": "json" } } },
        });
        let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        mcpp(["run", &pipeline, "--data-dir"])
            .args([dir.path().join("data")])
            .stdin("Нет\n".as_bytes().to_vec())
            .output()
    };
    run(json!({ "file": "teams.csv", "key": "message" })).assert_code(78).assert_stderr_contains("not UTF-8");
    let named = run(json!({ "file": "teams.csv", "key": "message", "encoding": "windows-1251" }));
    assert_eq!(named.assert_code(0).json()[0]["team"], "Да");
}

#[test]
fn archives_are_refused_with_the_command_that_unpacks_them() {
    let dir = test_dir();
    let good = write_file(dir.path(), "good.log", "BZh9 is text\n");
    let tar = |flags| {
        Command::new("tar").args([flags, "-", "good.log"]).current_dir(dir.path()).output().unwrap().stdout
    };
    for (bytes, command) in [
        (b"\x04\x22\x4d\x18\n".to_vec(), "`lz4 -d"),
        (b"PK\x03\x04\n\0".to_vec(), "`unzip"),
        (tar("-cf"), "`tar -xf"),
        (tar("-czf"), "`tar -xf"),
    ] {
        let path = write_file(dir.path(), "packed", &bytes);
        let json_of = |path| json_of(path).args(["--no-unwrap"]);
        for run in [json_of(&path), mcpp(["logs", "-"]).stdin(bytes)] {
            let output = run.output().assert_code(1);
            assert!(output.stdout.is_empty() && output.stderr.contains(command), "{}", output.stderr);
        }
        let both = json_of(&path).args(["--file", &good]).output().assert_code(1);
        assert_messages(&both.json(), &["BZh9 is text"]);
    }
}

#[test]
fn id_of_a_record_from_named_stdin_covers_all_of_its_lines() {
    let dir = test_dir();
    let text = "sources: { in: { stdin: { id: x } } }\nstages: [ { parse: auto } ]\n\
                sinks: { out: { console: { format: '{id}' } } }\n";
    let pipeline = write_file(dir.path(), "app.yaml", text);
    let id = |frames: usize, error: &str| {
        let frames = "  File \"a.py\", line 1\n".repeat(frames);
        let input = format!("ERROR boom\nTraceback (most recent call last):\n{frames}ValueError: {error}\n");
        let done = mcpp(["run", "--once", &pipeline]).stdin(input).output().assert_code(0);
        done.text().lines().last().unwrap().to_owned()
    };
    // The longer record spans several reads.
    for frames in [1, 10_000] {
        assert_eq!(id(frames, "a"), id(frames, "a"));
        assert_ne!(id(frames, "a"), id(frames, "b"));
    }
}

#[test]
fn a_byte_of_another_encoding_is_a_letter_to_every_regular_expression() {
    let dir = test_dir();
    let line = b"ERROR patient M\xfcller; j\xfcrgen@m\xfcller.example has not paid\n";
    let log = write_file(dir.path(), "a.log", line);
    let shown = "patient M\u{fffd}ller; j\u{fffd}rgen@m\u{fffd}ller.example has not paid";
    let auto = json!({ "parse": "auto" });
    for (stages, expected) in [
        (json!([{ "parse": { "grok": "%{LOGLEVEL:level} %{GREEDYDATA:message}" } }]), shown),
        (json!([{ "parse": { "regex": r"(?P<level>\w+) (?P<message>.*)" } }]), shown),
        (json!([auto, { "filter": r#"message matches "patient.*paid""# }]), shown),
        (json!([auto, { "set": { "message": r#"capture(message, "patient (\w+)")"# } }]), "M\u{fffd}ller"),
        (
            json!([auto, { "set": { "message": r#"replace_regex(message, "^p.*(M\w+);.*", "$1")"# } }]),
            "M\u{fffd}ller",
        ),
        (
            json!([auto, { "redact": { "email": true, "patterns": ["patient (?P<secret>[^;]+);"] } }]),
            "patient ******; ********************* has not paid",
        ),
    ] {
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": [log] } } },
            "stages": stages,
            "sinks": { "out": { "console": { "format": "json" } } },
        });
        let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        let data = test_dir();
        let output = mcpp(["run", &pipeline, "--once", "--data-dir"]).args([data.path()]).output();
        assert_messages(&output.assert_code(0).json(), &[expected]);
    }
}
