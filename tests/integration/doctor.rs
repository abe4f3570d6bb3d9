//! `mcpp doctor`: its advice for real containers, and its other inputs.

use serde_json::Value;

use crate::harness::{mcpp, services, test_dir, write_file};

#[test]
fn advice_repeats_the_command_of_a_real_container_without_secrets() {
    for engine in [services::docker(), services::podman()] {
        let container = engine
            .deployment("doctor", services::BUSYBOX)
            .option("--interactive")
            .option("--entrypoint=sh")
            .env("API_KEY", "hunter2")
            .command(["-c", "echo 'it is up'", "--token", "hunter2"])
            .create();
        let output = mcpp(["doctor", "--format", "json", "--host", engine.host(), container.name()]).output();
        let output = output.assert_code(0);
        assert!(!output.text().contains("hunter2"), "{}", output.text());
        let fix = &output.json_document()["deployments"][0]["fixes"][0];
        let end = r" wrap -- sh -c 'echo '\''it is up'\''' --token '*******'";
        assert!(fix["id"] == "relay_run" && fix["paste"].as_str().unwrap().ends_with(end), "{fix}");
    }
}

#[test]
fn files_and_standard_input_get_a_report_each() {
    let dir = test_dir();
    let calls = "2026-01-27T10:00:00Z INFO tool_call: a\n2026-01-28T10:00:00Z INFO tool_call: b\n";
    let files = [("a.log", calls), ("b.log", "running on stdio\n")];
    let files = files.map(|(name, text)| write_file(dir.path(), name, text));
    let report = |args: &[&str], stdin: &str| -> Value {
        let output = mcpp(["doctor", "--format", "json"]).args(args).stdin(stdin).output();
        output.assert_code(0).assert_no_stderr().json_document()["deployments"].clone()
    };
    let both = report(&["--file", &files[0], &files[1]], "");
    assert_eq!((&both[0]["calls"]["count"], &both[1]["calls"]["shown"]), (&2.into(), &false.into()));
    assert_eq!(both[1]["fixes"][0]["id"], "relay_client");
    assert_eq!(report(&["-", "--since", "2026-01-28T00:00Z"], calls)[0]["calls"]["count"], 1);
    assert_eq!(report(&["-"], "")[0]["records"], 0);
}

#[test]
fn unreadable_or_mixed_inputs_are_errors() {
    mcpp(["doctor", "--file", "none.log"]).output().assert_code(1).assert_stderr_contains("none.log");
    mcpp(["doctor", "shop", "--file", "a.log"]).output().assert_code(2).assert_stderr_contains("together");
}
