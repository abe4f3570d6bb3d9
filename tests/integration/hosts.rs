//! Several `--host` flags in `logs`, `list` and `status`.

use serde_json::{Value, json};

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::services::{docker, podman, unique};
use crate::harness::{mcpp, test_dir, wait_until};

fn hosts_of(all: &Value) -> Vec<&str> {
    all.as_array().unwrap().iter().map(|one| one["host"].as_str().unwrap()).collect()
}

fn mock() -> MockEngine {
    let one = json!({ "Id": "ab", "Names": ["/git"], "State": "exited", "Labels": { "template": "t" } });
    MockEngine::with_containers(json!([one]), |path| {
        path.starts_with("/containers/ab/json").then(|| Reply::Json(200, json!({})))
    })
}

#[test]
#[ignore = "needs docker, podman"]
fn logs_of_two_engines_merge_in_time_order() {
    let (dir, name) = (test_dir(), unique("h"));
    let _containers = [(podman(), "echo first"), (docker(), "echo second")].map(|(engine, script)| {
        let container = engine.shell(&name, script).start();
        container.wait();
        container
    });
    let hosts = [dir.host_flag("a", docker().host()), dir.host_flag("b", podman().host())];
    let logs = |flags: &[&str]| mcpp(["logs", &name]).args(&hosts).args(flags);
    let output = logs(&["--format=json"]).output().assert_code(0).assert_no_stderr();
    assert_eq!(output.messages(), ["first", "second"]);
    assert_eq!(hosts_of(&json!(output.json())), ["b", "a"]);
    assert_eq!(output.json()[0]["deployment"], name);
    assert_eq!(logs(&["--format=json", "--tail=1"]).output().messages(), ["second"]);

    let gone = format!("--host={}/gone.sock", dir.path().display());
    let partial = logs(&[&gone]).output().assert_code(1).assert_stderr_contains("gone.sock");
    assert!(partial.text().contains(&format!("{name}@b")), "{}", partial.text());
    let following = logs(&[&gone, "--follow"]).start();
    wait_until("both logs", || {
        ["first", "second"].iter().all(|line| following.stdout_so_far().contains(line))
    });
}

#[test]
fn list_and_status_show_the_reachable_engines() {
    let (dir, a, b) = (test_dir(), mock(), mock());
    let hosts = [dir.host_flag("a", &a.host()), dir.host_flag("b", &b.host())];
    let gone = format!("--host={}/gone.sock", dir.path().display());
    for command in [&["list"][..], &["list", "--status"], &["status", "git"]] {
        let table = mcpp(command).args(&hosts).output().assert_code(0);
        assert!(table.text().contains("git@a") && table.text().contains("git@b"), "{}", table.text());
        let partial = mcpp(command).args(&hosts).args([&gone, "--format=json"]).output();
        let all = partial.assert_code(1).assert_stderr_contains("gone.sock").json_document();
        assert_eq!(hosts_of(all.get("deployments").unwrap_or(&all)), ["a", "b"]);
    }
}

#[test]
fn a_watch_picks_up_an_engine_that_was_unreachable() {
    let (dir, a, late) = (test_dir(), mock(), mock());
    let hosts = [dir.host_flag("a", &a.host()), format!("--host={}/late.sock", dir.path().display())];
    let watch = mcpp(["status", "--watch", "--refresh=1", "--format=json"]).args(&hosts).start();
    wait_until("the outage", || watch.stdout_so_far().contains(r#""unreachable_hosts":[{"host":"late""#));
    dir.host_flag("late", &late.host());
    wait_until("both engines", || watch.stdout_so_far().contains(r#""deployment_count":2"#));
}
