//! The `journald` source, with `journalctl` and files that systemd has written.

use std::process::Command;

use serde_json::json;

use crate::harness::journal::Journal;
use crate::harness::peers::succeed;
use crate::harness::source_run::SourceRun;
use crate::harness::{export, mcpp, scrape, write_file};

fn prepare() -> (SourceRun, Journal) {
    let run = SourceRun::new(json!({ "journald": { "directory": "journal" } }));
    let journal = Journal::new(run.dir.path());
    (run, journal)
}

fn messages(run: &SourceRun) -> String {
    Vec::from_iter(run.stored().iter().map(export::message)).join(" ")
}

#[test]
#[ignore = "needs journal"]
fn containers_and_services_get_their_records() {
    let (run, mut journal) = prepare();
    let till = "_SYSTEMD_UNIT=docker.service|CONTAINER_ID_FULL=ab|CONTAINER_NAME=till|PRIORITY=3";
    journal.write([
        &format!("{till}|CONTAINER_PARTIAL_MESSAGE=true|MESSAGE=tool_call: sea"),
        "_SYSTEMD_UNIT=shop.service|PRIORITY=3|MESSAGE=no disk",
        "ACTION=login",
        &format!("{till}|MESSAGE=rch"),
        &format!("{till}|CONTAINER_LOG_ORDINAL=3|MESSAGE=Traceback (most recent call last):"),
        "_SYSTEMD_UNIT=shop.service|PRIORITY=6|MESSAGE=\x1b[33mWARNING\x1b[0m slow",
        &format!("{till}|CONTAINER_LOG_ORDINAL=4|MESSAGE=  File \"a.py\", line 1"),
    ]);
    run.command().args(["--once", "--strict"]).output().assert_code(0);

    assert_eq!(run.stored().len(), 5, "{}", messages(&run));
    assert_eq!(
        run.find("tool_call", "deployment stream tool level"),
        json!(["till", "stderr", "search", null])
    );
    assert_eq!(run.find("no disk", "deployment level"), json!(["shop", "ERROR"]));
    assert_eq!(run.find("slow", "level _SYSTEMD_UNIT"), json!(["WARN", "shop.service"]));
}

#[test]
#[ignore = "needs journal"]
fn kills_lose_no_entry_and_change_no_id() {
    let (run, mut journal) = prepare();
    for round in 0..4 {
        journal.write((0..2000).map(|n| format!("MESSAGE=INFO <<n-{}>>", round * 2000 + n)));
        let process = run.start();
        run.find(&format!("<<n-{}>>", round * 2666), "id");
        process.kill();
    }
    run.command().args(["--once", "--strict"]).output().assert_code(0);

    let mut ids = std::collections::HashSet::new();
    let mut events = run.stored();
    events.retain(|event| ids.insert(export::id(event).to_owned()));
    export::assert_all_numbers(&events, "n", 8000);
}

#[test]
#[ignore = "needs journal"]
fn a_vacuumed_cursor_is_a_gap_and_costs_no_further_entry() {
    let (run, mut journal) = prepare();
    let once = || run.command().args(["--once", "--strict"]).output();
    journal.write(["MESSAGE=one"]);
    once().assert_code(0);

    journal.write(["MESSAGE=two"]);
    std::fs::remove_file(journal.file()).unwrap();
    journal.write(["MESSAGE=three"]);
    once().assert_code(1).assert_stderr_contains("gap in the journal");
    once().assert_code(0);
    assert_eq!(messages(&run), "one three");
}

/// Only a running journald leaves a hole, when it vacuums a file between two others. So a script hides the entries.
#[test]
#[ignore = "needs journal"]
fn a_hole_after_the_cursor_is_a_possible_gap() {
    let (run, mut journal) = prepare();
    let dir = run.dir.path();
    let script = "#!/bin/sh\n/usr/bin/journalctl \"$@\" | awk -v RS= -v ORS='\\n\\n' '!/MESSAGE=hidden/'\n";
    let script = write_file(dir, "script", script);
    succeed(Command::new("install").arg("-D").arg(script).arg(dir.join("bin/journalctl")));
    let path = format!("{}/bin:/usr/bin:/bin", dir.display());
    let once = || run.command().args(["--once"]).env("PATH", &path).output().assert_code(0);

    journal.write(["MESSAGE=one"]);
    assert!(!once().stderr.contains("gap"));

    journal.write(["two", "hidden", "hidden", "hidden", "three"].map(|text| format!("MESSAGE={text}")));
    once()
        .assert_stderr_contains("its numbers skip 3 entries")
        .assert_stderr_contains("gaps in which records may be missing: 1");
    assert_eq!(messages(&run), "one two three");
}

/// A crash leaves such a file, and journalctl names it at each start.
#[test]
#[ignore = "needs journal"]
fn a_note_about_a_truncated_file_is_no_fault() {
    let (run, mut journal) = prepare();
    journal.write(["MESSAGE=one"]);
    let head = std::fs::read(journal.file()).unwrap()[..4096].to_vec();
    write_file(&journal.path, "system@0005-0006.journal~", head);

    let process = run.start();
    run.find("one", "id");
    let readiness = scrape::get(run.api, "/readyz").unwrap();
    assert!(!readiness.contains("journalctl"), "{readiness}");
    process.stop().assert_code(0).assert_stderr_contains("ignoring file");
}

#[test]
#[ignore = "needs journal"]
fn starting_now_skips_only_the_entries_before_the_first_start() {
    let (mut run, mut journal) = prepare();
    run.pipeline["start"] = json!("now");
    journal.write(["MESSAGE=old"]);
    run.start().stop().assert_code(0);

    journal.write(["MESSAGE=between"]);
    let _process = run.start();
    journal.write(["MESSAGE=live"]);
    run.find("live", "id");
    assert_eq!(messages(&run), "between live");
}

#[test]
#[ignore = "needs journal"]
fn filebeats_input_selects_and_names_as_in_filebeat() {
    let (run, mut journal) = prepare();
    journal.write(
        ["shop.service|PRIORITY=3", "shop.service|PRIORITY=6", "pay.service|PRIORITY=3"]
            .map(|own| format!("_SYSTEMD_UNIT={own}|MESSAGE=x")),
    );
    let read = |unit: &str| {
        let input = json!({ "type": "journald", "id": unit, "paths": [journal.path], "units": [unit], "include_matches.match": ["syslog.priority=3"] });
        write_file(
            run.dir.path(),
            "filebeat.yml",
            format!("filebeat.inputs: [{input}]\noutput.console: {{}}"),
        );
        // In one data directory, the second input would continue at the cursor of the first.
        mcpp(["run", "filebeat.yml", "--once", "--data-dir", unit])
            .current_dir(run.dir.path())
            .output()
            .assert_code(0)
    };

    let done = read("shop");
    let found = done.json().into_iter().map(|event| {
        json!([
            event["message"],
            event["systemd"]["unit"],
            event["log"]["syslog"]["priority"],
            event["PRIORITY"]
        ])
    });
    assert_eq!(Vec::from_iter(found), [json!(["x", "shop.service", 3, null])]);
    assert!(!done.stderr.contains("record."), "{}", done.stderr);
    read("shpo").assert_stderr_contains("no entry of the journal has matched");
}

#[test]
#[ignore = "needs journal"]
fn a_journal_that_is_replaced_by_one_with_an_earlier_clock_is_read() {
    let (run, mut journal) = prepare();
    let (_other, mut earlier) = prepare();
    earlier.write(["MESSAGE=second"]);
    journal.write(["MESSAGE=first"]);
    let process = run.start();
    run.find("first", "id");

    std::fs::remove_dir_all(&journal.path).unwrap();
    std::fs::rename(&earlier.path, &journal.path).unwrap();
    run.find("second", "id");
    process.stop().assert_stderr_contains("gap in the journal");
}
