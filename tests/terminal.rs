//! Terminal output: records appear as they arrive, and progress is shown while there is no other output.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod harness;

use harness::{folder, on_a_terminal, put, wait_until};

/// A shell command that prints one record, and a second once the file `seen` exists.
const SLOWLY: &str = "{ echo 'INFO first'; until [ -e seen ]; do sleep 0.02; done; echo 'INFO last'; }";

#[test]
fn piped_input_is_shown_as_it_arrives() {
    let dir = folder();
    for flags in ["", "--follow", "--filter INFO"] {
        let life = on_a_terminal(&format!("{SLOWLY} | \"$MCPP\" logs - {flags}"), dir.path());
        wait_until("the first record", || life.shown().contains("first"));
        put(dir.path(), "seen", "");
        assert!(life.wait().exits(0).text().contains("last"), "{flags}");
        std::fs::remove_file(dir.path().join("seen")).unwrap();
    }
}

#[test]
fn progress_is_shown_while_nothing_else_is() {
    let dir = folder();
    put(
        dir.path(),
        "p.yaml",
        "sources: { in: { stdin: {} } }\nsinks: { out: { file: { path: out.ndjson } } }\n",
    );
    for command in ["logs - --output out.log", "run p.yaml --once"] {
        let life = on_a_terminal(&format!("{SLOWLY} | \"$MCPP\" {command}"), dir.path());
        wait_until("progress", || life.shown().contains("B/s"));
        put(dir.path(), "seen", "");
        life.wait().exits(0);
        std::fs::remove_file(dir.path().join("seen")).unwrap();
    }
}

#[test]
fn progress_is_not_mixed_with_output_piped_to_another_program() {
    let dir = folder();
    let line = "{ echo 'INFO first'; sleep 1.5; echo 'INFO last'; } | \"$MCPP\" logs - | cat";
    let done = on_a_terminal(line, dir.path()).wait().exits(0);
    let (_, behind) = done.text().split_once("first").unwrap();
    assert!(behind.contains("last") && !behind.contains("B/s"), "{behind:?}");
}
