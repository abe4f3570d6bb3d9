//! The Kubernetes backend, on recorded objects. `tests/slow/test_cluster.py` uses a real cluster.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::harness::mock_cluster::MockCluster;
use crate::harness::mock_server::HttpReply;
use crate::harness::web::Dashboard;
use crate::harness::{Process, export, mcpp, scrape, test_dir, wait_until, write_file};

const PROD: &str = "github-66d7b857f5-df4k9";
const STAGING: &str = "github-7cf4f59576-m49lw";

const CALL: &str = "INFO Tool 'search' completed in 250ms";
const FAILURE: &str = "ERROR Tool 'search' failed after 9ms: no index";

/// A log whose lines are a microsecond apart, from the second `start` after 03:15.
fn log(start: u32, lines: &[&str]) -> String {
    let line = |(at, text)| format!("2026-12-29T03:15:{start:02}.{at:06}000Z {text}\n");
    lines.iter().enumerate().map(line).collect()
}

/// A cluster in which `github` has two calls in `prod`, and in `staging` a failed one that its sidecar logs too.
fn with_calls() -> MockCluster {
    let cluster = MockCluster::start();
    cluster.objects().logs.extend([
        (format!("{PROD}/server"), log(1, &[CALL, CALL])),
        (format!("{STAGING}/server"), log(2, &[FAILURE])),
        (format!("{STAGING}/sidecar"), log(3, &[FAILURE])),
    ]);
    cluster
}

/// A running pod without an owner.
fn pod(cluster: &MockCluster, name: &str, labels: Value, containers: &[&str]) -> Value {
    let mut pod = cluster.objects().find("Pod", PROD);
    pod["metadata"] =
        json!({ "name": name, "namespace": "more", "uid": format!("uid-{name}"), "labels": labels });
    pod["spec"]["containers"] =
        containers.iter().map(|name| json!({ "name": name, "image": "server:1" })).collect();
    let mut status = pod["status"]["containerStatuses"][0].clone();
    (status["name"], status["containerID"]) = (json!(containers[0]), json!(format!("containerd://{name}")));
    status["state"]["running"]["startedAt"] = json!("2026-12-29T03:15:09Z");
    pod["status"]["containerStatuses"] = json!([status]);
    pod
}

fn owned_by(mut pod: Value, kind: &str, name: &str) -> Value {
    pod["metadata"]["ownerReferences"] = json!([{ "kind": kind, "name": name, "controller": true }]);
    pod
}

/// The health and the reasons of each workload.
fn health(cluster: &MockCluster, arguments: &str) -> BTreeMap<String, String> {
    let status =
        cluster.mcpp(&format!("status --format json {arguments}")).output().assert_code(0).json_document();
    let row = |one: &Value| {
        let reasons =
            one["status"]["reasons"].as_array().into_iter().flatten().map(|why| why.as_str().unwrap());
        let text =
            format!("{}: {}", one["status"]["health"].as_str().unwrap(), Vec::from_iter(reasons).join("; "));
        (one["deployment_id"].as_str().unwrap().to_owned(), text)
    };
    status["deployments"].as_array().unwrap().iter().map(row).collect()
}

fn await_line(process: &Process, text: &str) {
    wait_until(text, || process.stdout_so_far().contains(text));
}

#[test]
fn health_has_the_causes_of_kubernetes() {
    let found = health(&MockCluster::start(), "--namespace zoo --restart-window 36500d");
    for (name, parts) in [
        ("badinit", &["critical: cannot start: init container migrate: ended with exit code 2"][..]),
        ("crash", &["critical: crash loop"]),
        ("db", &["healthy"]),
        ("evicted", &["healthy"]),
        ("job", &["unknown: finished without an error"]),
        ("noaccount", &["critical: has no pod", "serviceaccount \"missing\" not found"]),
        ("noimage", &["critical: cannot start: ErrImageNeverPull"]),
        ("nosecret", &["critical: cannot start", "secret \"missing\" not found"]),
        ("oom", &["critical: crash loop", "out of memory"]),
        ("pending", &["critical: is pending: 0/1 nodes are available"]),
        ("unlive", &["critical: crash loop", "Liveness probe failed: stuck"]),
        ("unready", &["critical: its readiness check"]),
        ("zero", &["unknown: scaled to 0"]),
    ] {
        assert!(parts.iter().all(|part| found[name].contains(part)), "{name}: {}", found[name]);
    }
}

#[test]
fn a_missing_replica_warns_outside_a_rollout() {
    let cluster = MockCluster::start();
    let mut evicted = cluster.objects().find("Pod", PROD);
    evicted["status"] = cluster.objects().find("Pod", "evicted-649f5cb579-hn4ct")["status"].clone();
    cluster.objects().put(evicted);
    let found = health(&cluster, "--namespace prod");
    assert!(
        found["github"]
            .starts_with("warning: 1 of 2 replicas are ready; a pod was evicted: Usage of EmptyDir"),
        "{found:?}"
    );

    let mut deployment = cluster.objects().find("Deployment", "github");
    deployment["metadata"]["generation"] = json!(2);
    cluster.objects().put(deployment);
    assert_eq!(health(&cluster, "--namespace prod")["github"], "healthy: ");
}

#[test]
fn a_lost_node_and_a_daemon_set_without_pods_are_down() {
    let cluster = MockCluster::start();
    let (mut lost, mut daemons) = (
        pod(&cluster, "lost", json!({ "template": "a" }), &["server"]),
        cluster.objects().find("Deployment", "fast"),
    );
    lost["status"]["conditions"] = json!([
        { "type": "Ready", "status": "False", "lastTransitionTime": "2026-12-29T03:20:00Z" },
        { "type": "ContainersReady", "status": "True" },
    ]);
    (daemons["kind"], daemons["metadata"]) =
        (json!("DaemonSet"), json!({ "name": "daemons", "namespace": "more", "uid": "daemons" }));
    (daemons["spec"]["replicas"], daemons["status"]) = (Value::Null, json!({ "desiredNumberScheduled": 3 }));
    let dated = owned_by(
        pod(&cluster, "lost-20260127-a", json!({ "template": "a" }), &["job"]),
        "Job",
        "lost-20260127",
    );
    [lost, daemons, dated].into_iter().for_each(|object| cluster.objects().put(object));
    let found = health(&cluster, "--namespace more");
    assert_eq!(
        [&found["lost"], &found["daemons"]],
        ["critical: its node node-1 is not ready", "critical: has no pod; 0 of 3 replicas are ready"]
    );
    assert!(found.contains_key("lost-20260127"), "{found:?}");
    cluster.mcpp("list --namespace mroe").output().assert_stderr_contains("'mroe' has no workloads");
}

#[test]
fn all_selects_the_workloads_of_the_platform_and_of_operators() {
    let cluster = MockCluster::start();
    let mut platform = cluster.objects().find("Deployment", "fast");
    platform["metadata"] = json!({
        "name": "files", "namespace": "more", "uid": "files",
        "labels": { "app.kubernetes.io/managed-by": "mcp-platform", "mcp-template.io/template-name": "filesystem" },
    });
    let (toolhive, hash) =
        (json!({ "toolhive": "true", "pod-template-hash": "5d" }), json!({ "pod-template-hash": "5d" }));
    for object in [
        platform,
        owned_by(pod(&cluster, "files-5d-a", hash, &["mcp-server"]), "ReplicaSet", "files-5d"),
        owned_by(pod(&cluster, "fetch-0", toolhive.clone(), &["mcp"]), "StatefulSet", "fetch"),
        owned_by(pod(&cluster, "fetch-5d-a", toolhive, &["toolhive"]), "ReplicaSet", "fetch-5d"),
        owned_by(
            pod(&cluster, "sync-29123456-a", json!({ "template": "sync" }), &["job"]),
            "Job",
            "sync-29123456",
        ),
        pod(&cluster, "weather", json!({ "app.kubernetes.io/managed-by": "kmcp" }), &["mcp-server"]),
        pod(&cluster, "postgres", json!({}), &["postgres"]),
    ] {
        cluster.objects().put(object);
    }
    let listed = cluster.mcpp("list --namespace more --format json").output().assert_code(0).json_document();
    let row = |one: &Value| {
        format!("{} {} {}", one["name"], one["template"], one["workload"]["kind"]).replace('"', "")
    };
    assert_eq!(
        Vec::from_iter(listed.as_array().unwrap().iter().map(row)),
        [
            "fetch unknown StatefulSet",
            "fetch-proxy unknown Deployment",
            "files filesystem Deployment",
            "sync sync CronJob",
            "weather unknown Pod"
        ]
    );
}

#[test]
fn equal_names_in_two_namespaces_stay_apart() {
    let cluster = with_calls();
    let text = |words: &str| {
        cluster.mcpp(&format!("{words} --backend kubernetes")).output().assert_code(0).text().to_owned()
    };
    let metrics = text("metrics github");
    for series in [r#"namespace="prod"} 2"#, r#"namespace="staging"} 1"#] {
        assert!(
            metrics.contains(&format!(r#"mcp_tool_calls_total{{deployment="github",tool="search",{series}"#)),
            "{metrics}"
        );
    }
    for words in [
        "list github",
        "status github",
        "metrics github --format table",
        "doctor github --since 2026-01-01",
        "logs github",
    ] {
        let shown = text(words);
        assert!(shown.contains("prod/github") && shown.contains("staging/github"), "{shown}");
    }
    assert_eq!(text("logs staging/github --format raw --container sidecar"), format!("{FAILURE}\n"));

    // An export has all that a later reader needs.
    write_file(cluster.dir.path(), "export.json", text("logs github --format json"));
    for input in ["github", "export.json"] {
        let report: Value = serde_json::from_str(&text(&format!("analyze {input} --format json"))).unwrap();
        let rows = report["deployments"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| format!("{} {}", one["deployment"], one["calls"]));
        assert_eq!(Vec::from_iter(rows), [r#""prod/github" 2"#, r#""staging/github" 1"#]);
    }
    let pipeline = "{ sources: { in: { file: { paths: [export.json] } } }, stages: [parse: json], sinks: { out: { summary: { format: json } } } }";
    write_file(cluster.dir.path(), "summary.yaml", pipeline);
    let summary = cluster.mcpp("run summary.yaml --once").output().assert_code(0).json_document();
    let rows = summary["tools"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| json!([one["namespace"], one["deployment"], one["calls"]]));
    assert_eq!(Value::from_iter(rows), json!([["prod", "github", 2], ["staging", "github", 1]]));
}

#[test]
fn unusable_settings_name_their_remedy() {
    mcpp(["list", "--backend", "kubernetes"])
        .output()
        .assert_code(1)
        .assert_stderr_contains("no kubeconfig at /nonexistent/.kube/config");
    let cluster = MockCluster::start();
    for words in ["list --context tets", "logs --all --backend kubernetes --context tets -C 2"] {
        cluster
            .mcpp(words)
            .output()
            .assert_code(1)
            .assert_stderr_contains("no context 'tets' in the kubeconfig; did you mean 'test'?");
    }
    let valid = std::fs::read_to_string(cluster.kubeconfig()).unwrap();
    let plugin = r#""exec":{"apiVersion":"client.authentication.k8s.io/v1","command":"sh","args":["-c","echo hunter2; exit 3"]}"#;
    for (text, message) in [
        ("users: { token: hunter2".to_owned(), "it is no valid kubeconfig"),
        (valid.replace(r#""token":"test""#, plugin), "the credential plugin sh failed"),
        (
            valid.replace(&cluster.server.url(), "http://127.0.0.1:1"),
            "cannot reach the Kubernetes API server http://127.0.0.1:1",
        ),
    ] {
        write_file(cluster.dir.path(), "other", &text);
        let failed =
            cluster.mcpp("status --kubeconfig other").output().assert_code(1).assert_stderr_contains(message);
        assert!(!failed.stderr.contains("hunter2"), "{}", failed.stderr);
    }
    // A kubeconfig alone does not choose its cluster.
    cluster.mcpp("list").output().assert_code(1);
    assert!(cluster.server.requests().is_empty());
}

#[test]
fn a_refusal_costs_only_what_it_concerns() {
    let cluster = with_calls();
    let run = |refusals: &[(&'static str, u16)], words: &str| {
        cluster.objects().refusals = refusals.to_vec();
        cluster.mcpp(&format!("{words} --backend kubernetes")).output()
    };
    run(&[("/", 401)], "list")
        .assert_code(1)
        .assert_stderr_contains("rejects the credentials, which may have expired");
    run(&[("/", 403)], "list").assert_code(1).assert_stderr_contains("the role `view` has it");
    let narrowed = run(&[("v1/pods", 403)], "logs --all --format raw").assert_code(0);
    assert_eq!(narrowed.assert_stderr_contains("using staging and mcp-servers").text().lines().count(), 2);
    let partial = run(&[("/events", 403), ("/deployments", 403)], "status prod/github").assert_code(0);
    assert!(
        partial
            .assert_stderr_contains("health is incomplete: missing permission")
            .text()
            .contains("2/2 ready")
    );
    run(&[("/log", 403)], "logs prod/github").assert_code(1).assert_stderr_contains("missing permission");
    let rest = run(&[(STAGING, 500)], "logs github --format raw").assert_code(1);
    assert_eq!(rest.assert_stderr_contains("cannot read the log of staging/").text().lines().count(), 2);
}

#[test]
fn following_survives_an_expired_watch_and_an_outage() {
    let cluster = with_calls();
    let follower = cluster.mcpp("logs --label app=github --follow --format raw --backend kubernetes").start();
    await_line(&follower, FAILURE);
    let add = |name: &str| {
        let new = pod(&cluster, name, json!({ "app": "github" }), &["server"]);
        let mut objects = cluster.objects();
        objects.logs.insert(format!("{name}/server"), log(9, &[name]));
        objects.put(new);
        objects.expire();
    };
    add("unannounced");
    await_line(&follower, "unannounced");

    cluster.objects().refusals = vec![("/", 503)];
    wait_until("the warning", || follower.stderr_so_far().contains("returned 503"));
    add("meanwhile");
    cluster.objects().logs.insert(format!("{PROD}/server"), log(1, &[CALL, CALL, "later"]));
    cluster.objects().refusals.clear();
    ["meanwhile", "later"].iter().for_each(|line| await_line(&follower, line));
    let output = follower.stop().assert_stderr_contains("the cluster is back");
    assert_eq!(
        (output.text().lines().count(), output.stderr.contains("gap")),
        (7, false),
        "{}",
        output.stderr
    );
}

#[test]
fn logs_without_a_stream_are_polled_and_named() {
    let cluster = with_calls();
    let follower = cluster.mcpp("logs prod/github --follow --format raw --max-streams 0").start();
    await_line(&follower, CALL);
    cluster.objects().logs.insert(format!("{PROD}/server"), log(1, &[CALL, CALL, "later"]));
    await_line(&follower, "later");
    wait_until("the warning", || {
        follower.stderr_so_far().contains(&format!("only every few seconds: prod/{PROD}/server"))
    });
    assert_eq!(follower.stop().text().lines().count(), 3);
    assert!(cluster.server.requests().iter().all(|request| !request.path.contains("follow=true")));
}

#[test]
fn each_run_of_a_crash_loop_is_shown_once_or_is_a_gap() {
    let cluster = MockCluster::start();
    let mut crashing = pod(&cluster, "loop", json!({}), &["server"]);
    let run = |number: u32| {
        let time = format!("2026-12-29T03:15:{:02}Z", 5 * number);
        json!({ "terminated": { "containerID": format!("run{number}"), "exitCode": 1, "startedAt": time, "finishedAt": time } })
    };
    let mut show = |number: u32, is_waiting: bool, text: &str| {
        let (state, last) =
            if is_waiting { (json!({ "waiting": {} }), number) } else { (run(number), number - 1) };
        crashing["status"]["containerStatuses"] =
            json!([{ "name": "server", "restartCount": number, "state": state, "lastState": run(last) }]);
        let mut objects = cluster.objects();
        objects.logs.insert(
            "loop/server".to_owned(),
            if text.is_empty() { log(5 * number, &[&format!("run {number}")]) } else { text.to_owned() },
        );
        objects.logs.insert("loop/server/previous".to_owned(), log(5 * last, &[&format!("run {last}")]));
        objects.announce(crashing.clone());
    };
    let await_status = |number: usize| {
        let version = format!("resourceVersion={number}");
        wait_until("the watch", || cluster.server.requests().iter().any(|one| one.path.ends_with(&version)));
    };
    show(1, false, "");
    let follower = cluster.mcpp("logs loop --follow --format raw --namespace more").start();
    ["run 0", "run 1"].iter().for_each(|line| await_line(&follower, line));
    // The kubelet alternates between these two states during a back-off.
    show(1, true, "");
    await_status(2);
    show(1, false, "");
    await_status(3);
    show(5, false, "unable to retrieve container logs for containerd://run5");
    await_line(&follower, "run 4");
    for gap in ["2 runs before run 5 left no log", "the log of run 6 was deleted"] {
        wait_until(gap, || follower.stderr_so_far().contains(gap));
    }
    assert_eq!(follower.stop().text(), "run 0\nrun 1\nrun 4\n");
}

#[test]
fn the_source_resumes_and_reports_a_rotation() {
    let cluster = with_calls();
    let pipeline = format!(
        "{{ sources: {{ pods: {{ kubernetes: {{ targets: ['pod:{PROD}'] }} }} }}, sinks: {{ out: {{ file: {{ path: out.json }} }} }} }}"
    );
    write_file(cluster.dir.path(), "pods.yaml", &pipeline);
    let run = |text: String| {
        cluster.objects().logs.insert(format!("{PROD}/server"), text);
        let done = cluster.mcpp("run pods.yaml --once --data-dir data").output();
        let has_gap = done.stderr.contains("rotated away");
        done.assert_code(has_gap.into());
        has_gap
    };
    assert_eq!(
        [log(1, &["a", "b"]), log(1, &["a", "b", "c"]), log(9, &["z"])].map(run),
        [false, false, true]
    );
    let events = export::read(&cluster.dir.path().join("out.json"));
    assert_eq!(Vec::from_iter(events.iter().map(export::message)), ["a", "b", "c", "z"]);
    assert_eq!([&events[0]["namespace"], &events[0]["pod"], &events[0]["node"]], ["prod", PROD, "node-1"]);
}

#[test]
fn a_log_that_went_unwatched_before_its_first_line_may_have_a_gap() {
    let cluster = with_calls();
    let follower = cluster.mcpp("logs --label app=github --follow --format raw --backend kubernetes").start();
    await_line(&follower, FAILURE);
    // Both pods have started long before they appear. The first line of one is from its start.
    for (name, start) in [("whole", "2020-01-01T00:00:00Z"), ("rotated", "2019-01-01T00:00:00Z")] {
        let mut new = pod(&cluster, name, json!({ "app": "github" }), &["server"]);
        new["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = json!(start);
        cluster.objects().logs.insert(format!("{name}/server"), format!("2020-01-01T00:00:00.5Z {name}\n"));
        cluster.objects().announce(new);
        await_line(&follower, name);
    }
    let warnings = follower.stop().stderr;
    assert!(
        warnings.contains("gap in the log of more/rotated/") && !warnings.contains("more/whole/"),
        "{warnings}"
    );
}

/// Writes the log of a pod's first container as the kubelet does.
fn write_node_log(cluster: &MockCluster, pod: &Value, run: u32, line: &str) -> std::path::PathBuf {
    let [namespace, name, uid] =
        ["namespace", "name", "uid"].map(|key| pod["metadata"][key].as_str().unwrap());
    let dir = cluster.dir.path().join(format!("pods/{namespace}_{name}_{uid}/server"));
    write_file(
        &dir,
        &format!("{run}.log"),
        format!("{} stdout F {line}\n", mcpp::base::event::time::to_rfc3339(mcpp::base::event::unix_now())),
    )
    .into()
}

/// Runs `container_files` once with further settings. Returns the events and the warnings.
fn read_node(cluster: &MockCluster, settings: &str, flags: &str) -> (Vec<Value>, String) {
    let source = format!("{{ container_files: {{ paths: ['pods/*/*/*.log'], {settings} }} }}");
    let rest =
        "stages: [enrich: { labels: true, image: true }], sinks: { out: { console: { format: json } } }";
    write_file(cluster.dir.path(), "node.yaml", format!("{{ sources: {{ pods: {source} }}, {rest} }}"));
    let output = cluster.mcpp(&format!("run node.yaml --once{flags}")).env("NODE_NAME", "node-1").output();
    (output.json(), output.stderr)
}

#[test]
fn a_node_selects_pods_by_their_metadata() {
    let cluster = MockCluster::start();
    let other = pod(&cluster, "postgres", json!({ "team": "data" }), &["server"]);
    cluster.objects().put(other.clone());
    for (pod, line) in [(cluster.objects().find("Pod", PROD), "server"), (other, "database")] {
        write_node_log(&cluster, &pod, 0, line);
    }
    for (settings, expected) in [
        ("kubernetes: { servers_only: true }", "server"),
        ("kubernetes: {}, labels: { team: data }", "database"),
        ("namespaces: ['pr*']", "server"),
    ] {
        assert_eq!(
            Vec::from_iter(read_node(&cluster, settings, "").0.iter().map(export::message)),
            [expected],
            "{settings}"
        );
    }
    let event = read_node(&cluster, "kubernetes: {}, names: [github]", "").0.remove(0);
    assert_eq!(
        [&event["image"], &event["node"], &event["labels"]["io.kubernetes.pod.owner"]],
        ["localhost/busybox:1", "node-1", "Deployment/github"]
    );

    cluster.objects().refusals = vec![("/", 403)];
    let (events, warnings) = read_node(&cluster, "kubernetes: {}", "");
    assert_eq!(
        (events.len(), warnings.contains("lack their labels, owner and image: missing permission")),
        (2, true)
    );
    let (events, warnings) = read_node(&cluster, "kubernetes: { required: true }", "");
    assert_eq!((events.len(), warnings.contains("is not read until")), (0, true), "{warnings}");
}

/// Follows the node's logs into `out.json`.
fn follow_node(cluster: &MockCluster, settings: &str) -> Process {
    let source = format!("{{ container_files: {{ paths: ['pods/*/*/*.log'], {settings} }} }}");
    let rest = "stages: [parse: auto, extract: tools], sinks: { out: { file: { path: out.json } } }";
    write_file(cluster.dir.path(), "follow.yaml", format!("{{ sources: {{ pods: {source} }}, {rest} }}"));
    cluster.mcpp("run follow.yaml --data-dir data").env("NODE_NAME", "node-1").start()
}

#[test]
fn a_log_that_is_deleted_while_it_waits_for_the_api_server_is_a_gap() {
    let cluster = MockCluster::start();
    cluster.objects().refusals = vec![("/", 403)];
    let file = write_node_log(&cluster, &cluster.objects().find("Pod", PROD), 0, "line");
    let agent = follow_node(&cluster, "kubernetes: { servers_only: true }");
    wait_until("the warning", || agent.stderr_so_far().contains("is not read until"));
    std::fs::remove_file(file).unwrap();
    wait_until("the gap", || {
        agent.stderr_so_far().contains(&format!("gap in the log of prod/{PROD}/server"))
    });
}

#[test]
fn a_running_call_is_in_flight_behind_an_export_until_its_pod_is_deleted() {
    let cluster = MockCluster::start();
    let running = r#"{"level":"info","logger":"mcpp.wrap","message":"tool call running","mcpp.call":"a-1","gen_ai.tool.name":"slow","mcpp.elapsed_ms":10000}"#;
    let file = write_node_log(&cluster, &cluster.objects().find("Pod", PROD), 0, running);
    let _agent = follow_node(&cluster, "");
    let port = scrape::port();
    let sink = format!("{{ stages: [metrics: tools], prometheus: {{ listen: '127.0.0.1:{port}' }} }}");
    let rest = format!("stages: [parse: json, extract: tools], sinks: {{ out: {sink} }}");
    write_file(
        cluster.dir.path(),
        "count.yaml",
        format!("{{ sources: {{ in: {{ file: {{ paths: [out.json] }} }} }}, {rest} }}"),
    );
    let _aggregator = cluster.mcpp("run count.yaml --data-dir counts").start();
    let has = |metric: &str, value: u32| {
        let series = format!(r#"{metric}{{deployment="github",tool="slow",namespace="prod"}} {value}"#);
        scrape::get(port, "/metrics").unwrap_or_default().lines().any(|line| line == series)
    };
    wait_until("the open call", || has("mcp_tool_calls_in_flight", 1));
    std::fs::remove_file(file).unwrap();
    wait_until("the lost call", || has("mcp_tool_errors_total", 1) && !has("mcp_tool_calls_in_flight", 1));
}

#[test]
fn a_path_alone_names_the_workload() {
    let (cluster, long) = (MockCluster::start(), "w".repeat(58));
    for (name, workload) in [
        (format!("{}-7d9c5b6f4dx2k4p", &long[..47]), &long[..47]),
        (format!("{}-7d9x2k4p", &long[..54]), &long[..54]),
        (format!("{long}x2k4p"), &long),
        ("sync-29123456-x2k4p".to_owned(), "sync"),
    ] {
        let file = write_node_log(&cluster, &pod(&cluster, &name, json!({}), &["server"]), 0, "line");
        assert_eq!(read_node(&cluster, "", "").0[0]["deployment"], workload);
        std::fs::remove_file(file).unwrap();
    }
    let file = write_node_log(&cluster, &cluster.objects().find("Pod", PROD), 0, "line");
    std::os::unix::fs::symlink(
        file,
        cluster.dir.path().join(format!("{PROD}_prod_server-{}.log", "a".repeat(64))),
    )
    .unwrap();
    write_file(
        cluster.dir.path(),
        "links.yaml",
        "{ sources: { in: { container_files: { paths: ['*.log'] } } }, sinks: { out: { console: { format: json } } } }",
    );
    let event = cluster.mcpp("run links.yaml --once").output().assert_code(0).json().remove(0);
    assert_eq!([&event["deployment"], &event["namespace"]], ["github", "prod"]);
}

#[test]
fn runs_that_the_kubelet_has_deleted_are_a_gap() {
    let cluster = MockCluster::start();
    let pod = cluster.objects().find("Pod", PROD);
    let first = write_node_log(&cluster, &pod, 4, "first");
    assert!(!read_node(&cluster, "", " --data-dir data").1.contains("gap"));
    std::fs::remove_file(first).unwrap();
    write_node_log(&cluster, &pod, 7, "last");
    let (events, warnings) = read_node(&cluster, "", " --data-dir data");
    assert_eq!(Vec::from_iter(events.iter().map(export::message)), ["last"]);
    assert!(
        warnings.contains(&format!("prod/{PROD}/server: the logs of 2 runs before run 8 were deleted")),
        "{warnings}"
    );
}

#[test]
fn doctor_patches_the_workload_in_the_named_cluster() {
    let cluster = MockCluster::start();
    let mut stdio =
        owned_by(pod(&cluster, "fetch-0", json!({ "toolhive": "true" }), &["mcp"]), "StatefulSet", "fetch");
    stdio["spec"]["containers"][0] =
        json!({ "name": "mcp", "stdin": true, "command": ["serve", "--token", "hunter2hunter2"] });
    cluster.objects().put(stdio);
    let fix = |name: &str| {
        let report = cluster
            .mcpp(&format!("doctor {name} --context test --format json"))
            .output()
            .assert_code(0)
            .json_document();
        ["what", "paste"].map(|key| report["deployments"][0]["fixes"][0][key].as_str().unwrap().to_owned())
    };
    let [_, http] = fix("fast");
    assert!(http.starts_with("kubectl --context test -n prod patch deployment fast -p '"), "{http}");
    assert!(http.contains("http://0.0.0.0:8000") && http.contains("patch service fast"), "{http}");
    let [steps, stdio] = fix("fetch");
    assert!(
        stdio.contains(r#""command":["/mcpp/mcpp","wrap","--","serve","--token","*"#)
            && !stdio.contains("hunter2"),
        "{stdio}"
    );
    assert!(
        steps.contains("its operator reverts a patch") && steps.contains("put back the secrets"),
        "{steps}"
    );
}

#[test]
#[ignore = "needs curl"]
fn the_page_shows_a_workload_with_its_pods_and_its_own_lines() {
    let cluster = with_calls();
    let page =
        Dashboard::start(cluster.mcpp(
            "dashboard --backend kubernetes --web 127.0.0.1:0 --no-probe --allow restart --data-dir data",
        ));
    wait_until("the pods", || page.get("servers/prod%2Fgithub")["replicas"].to_string().contains(PROD));
    let calls = |server: &str| {
        page.texts(&format!("since=2026-12-29&until=2026-12-30&q=tool.call&server={server}")).len()
    };
    assert_eq!(["prod/github", "staging/github", "github"].map(calls), [2, 1, 3]);
    assert!(page.post("servers/prod/github/restart")["error"].as_str().unwrap().ends_with("use kubectl"));
}

fn with_start_now() -> MockCluster {
    let cluster = with_calls();
    let pipeline = json!({
        "sources": { "pods": { "kubernetes": { "labels": { "app": "now" } } } },
        "start": "now",
        "sinks": { "out": { "console": { "format": "raw" } } },
    });
    write_file(cluster.dir.path(), "pods.yaml", pipeline.to_string());
    cluster
}

/// Adds a pod that logs its name at its start.
fn add_pod(cluster: &MockCluster, name: &str, start: &str) {
    let mut new = pod(cluster, name, json!({ "app": "now" }), &["server"]);
    new["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = json!(start);
    cluster.objects().logs.insert(format!("{name}/server"), format!("{start} {name}\n"));
    cluster.objects().announce(new);
}

#[test]
fn start_now_keeps_its_time_for_a_quiet_pod_and_reads_a_new_one_whole() {
    let cluster = with_start_now();
    let assert_reads = |expected: &[&str]| {
        let output = cluster.mcpp("run pods.yaml --once --data-dir data").output().assert_code(0);
        let mut lines = Vec::from_iter(output.text().lines());
        lines.sort_unstable();
        assert_eq!(lines, expected);
        assert!(!output.stderr.contains("rotated"), "{}", output.stderr);
    };
    add_pod(&cluster, "quiet", "2020-01-01T00:00:00Z");
    assert_reads(&[]);
    // Long enough for a rotation to be possible.
    std::thread::sleep(std::time::Duration::from_secs(6));
    let now = mcpp::base::event::time::to_rfc3339(mcpp::base::event::unix_now());
    add_pod(&cluster, "new", &now);
    cluster.objects().logs.get_mut("quiet/server").unwrap().push_str(&format!("{now} meanwhile\n"));
    assert_reads(&["meanwhile", "new"]);
    // A stalled watch has hidden a pod that is older than the last line read.
    add_pod(&cluster, "unseen", "2020-01-01T00:00:00Z");
    let now = mcpp::base::event::time::to_rfc3339(mcpp::base::event::unix_now());
    cluster.objects().logs.get_mut("unseen/server").unwrap().push_str(&format!("{now} missed\n"));
    assert_reads(&["missed"]);
    assert_reads(&[]);
}

#[test]
fn start_now_reports_rotations_from_its_time_on() {
    let cluster = with_start_now();
    let now = || mcpp::base::event::time::to_rfc3339(mcpp::base::event::unix_now());
    let warnings =
        |code| cluster.mcpp("run pods.yaml --once --data-dir data").output().assert_code(code).stderr;
    let rotate =
        |name: &str| cluster.objects().logs.insert(format!("{name}/server"), format!("{} kept\n", now()));
    add_pod(&cluster, "quiet", "2020-01-01T00:00:00Z");
    assert!(!warnings(0).contains("rotated"));
    add_pod(&cluster, "unseen", &now());
    // Long enough for a rotation to be possible.
    std::thread::sleep(std::time::Duration::from_secs(6));
    // Only a lost position is a loss that fails a job.
    for (name, code) in [("unseen", 0), ("quiet", 1)] {
        rotate(name);
        let text = warnings(code);
        assert!(text.contains(&format!("{name}/server: any lines after")), "{text}");
        assert!(!text.contains("after 2020"), "{text}");
    }
}

#[test]
fn a_busy_api_server_is_asked_again() {
    let cluster = with_calls();
    let busy = |status| HttpReply::Full(status, vec![("Retry-After", "0".to_owned())], Vec::new());
    cluster.objects().faults =
        vec![("/pods", busy(429)), ("/pods", HttpReply::Raw(Vec::new())), ("/deployments", busy(503))];
    cluster.objects().faults.extend((0..6).map(|_| (PROD, busy(429))));

    let read = cluster.mcpp("logs github --namespace prod --strict --format raw").output().assert_code(0);
    assert_eq!(read.text(), format!("{CALL}\n{CALL}\n"));
    assert_eq!(read.stderr.matches("is busy").count(), 1, "{}", read.stderr);

    cluster.objects().faults.extend((0..11).map(|_| ("/pods", busy(429))));
    cluster.mcpp("list --namespace prod").output().assert_code(1).assert_stderr_contains("returned 429");
}

#[test]
fn a_proxy_of_the_environment_does_not_get_requests_for_this_machine() {
    let cluster = MockCluster::start();
    let list = cluster.mcpp("list --namespace prod").env("NO_PROXY", "example.com,");
    list.env("HTTPS_PROXY", "http://127.0.0.1:1")
        .env("HTTP_PROXY", "http://127.0.0.1:1")
        .output()
        .assert_code(0);
}

#[test]
fn a_dead_node_is_asked_once_and_named() {
    let cluster = with_calls();
    let mut lost = cluster.objects().find("Pod", PROD);
    lost["status"]["conditions"] = json!([
        { "type": "Ready", "status": "False", "lastTransitionTime": "2026-12-29T03:20:00Z" },
        { "type": "ContainersReady", "status": "True" },
    ]);
    cluster.objects().put(lost);
    cluster.objects().faults = vec![(PROD, HttpReply::Hang)];

    let read = cluster.mcpp("logs github --container server --strict --format raw").output().assert_code(1);
    assert_eq!(read.assert_stderr_contains("its node node-1 is not ready").text(), format!("{FAILURE}\n"));
}

#[test]
fn the_spellings_of_kubectl_work_or_are_explained() {
    let cluster = with_calls();
    for target in ["deployment/github", "deploy/github", "deployments.apps/github", &format!("pod/{PROD}")] {
        let read =
            cluster.mcpp(&format!("logs {target} --namespace prod --format raw")).output().assert_code(0);
        assert_eq!(read.text(), format!("{CALL}\n{CALL}\n"), "{target}");
    }
    assert_eq!(
        Vec::from_iter(health(&cluster, "deploy/github deploy/fast --namespace prod").into_keys()),
        ["fast", "github"]
    );
    cluster.mcpp("logs sts/github --namespace prod").output().assert_code(1);

    for command in ["logs", "status", "doctor"] {
        let refused = cluster.mcpp(&format!("{command} github -n prod")).output().assert_code(2);
        refused.assert_stderr_contains("write --namespace for kubectl's -n");
    }
    assert!(!cluster.mcpp("logs github -n 5 --folow").output().assert_code(2).stderr.contains("kubectl"));
}

#[test]
fn a_proxy_in_the_first_place_is_not_the_server() {
    let cluster = MockCluster::start();
    for (name, containers, server) in [
        ("files", ["linkerd-proxy", "app"], "app"),
        ("files", ["app", "istio-proxy"], "app"),
        ("files", ["mcp-proxy", "redis"], "mcp-proxy"),
        ("api-proxy", ["api-proxy", "redis"], "api-proxy"),
    ] {
        let mut meshed = pod(&cluster, name, json!({}), &containers);
        meshed["status"]["containerStatuses"][0]["name"] = json!(server);
        cluster.objects().put(meshed);
        cluster.objects().logs.insert(format!("{name}/{server}"), log(10, &[FAILURE]));

        let report = cluster.mcpp(&format!("analyze {name} --namespace more --format json")).output();
        assert_eq!(report.assert_code(0).json_document()["deployments"][0]["calls"], 1, "{containers:?}");
    }
}

#[test]
fn the_restarts_of_a_sidecar_count_and_name_it() {
    const STORY: &str = "its container auth ended with exit code 3, and has had 4 restarts";
    let cluster = MockCluster::start();
    let ago = |hours: i64| (chrono::Utc::now() - chrono::TimeDelta::hours(hours)).to_rfc3339();
    for list in ["containerStatuses", "initContainerStatuses"] {
        // The start and the end of the sidecar's last run, in hours before now.
        for ([start, end], expected) in [
            ([1, 0], format!("critical: crash loop, {STORY}")),
            ([4, 3], format!("warning: {STORY}")),
            ([900, 0], format!("warning: {STORY}")),
            ([31, 30], "healthy: ".to_owned()),
        ] {
            let mut files = pod(&cluster, "files", json!({ "template": "a" }), &["server"]);
            let exit = json!({ "exitCode": 3, "containerID": "c://a", "startedAt": ago(start), "finishedAt": ago(end) });
            files["status"]["initContainerStatuses"] = json!([]);
            files["status"][list].as_array_mut().unwrap().push(json!({
                "name": "auth", "containerID": "c://b", "ready": true, "restartCount": 4,
                "state": { "running": { "startedAt": ago(end) } }, "lastState": { "terminated": exit },
            }));
            cluster.objects().put(files);
            assert_eq!(health(&cluster, "--namespace more --restart-window 1d")["files"], expected);
        }
    }

    let shown = cluster.mcpp("status files --namespace more").output().assert_code(0);
    let words = Vec::from_iter(shown.text().split_whitespace()).join(" ");
    assert!(words.replace(':', "").contains("Restarts 4"), "{words}");
}

#[test]
fn a_running_init_container_is_named() {
    let cluster = MockCluster::start();
    let mut files = pod(&cluster, "files", json!({ "template": "a" }), &["server"]);
    let running = |name: &str| json!({ "name": name, "started": true, "state": { "running": {} } });
    files["spec"]["initContainers"] =
        json!([{ "name": "mesh", "restartPolicy": "Always" }, { "name": "migrate" }]);
    files["status"] = json!({
        "phase": "Pending",
        "initContainerStatuses": [running("mesh"), running("migrate")],
        "containerStatuses": [{ "name": "server", "state": { "waiting": { "reason": "PodInitializing" } } }],
    });
    cluster.objects().put(files);

    let found = health(&cluster, "--namespace more");
    assert_eq!(found["files"], "critical: is starting: waits for its init container migrate");
}

/// A labelled pod in which all containers run.
fn pod_with_sidecars(cluster: &MockCluster, containers: &[&str]) -> Value {
    let mut pod = pod(cluster, "files", json!({ "mcpp.collect": "true" }), containers);
    let to_status = |name: &&str| {
        let mut status = pod["status"]["containerStatuses"][0].clone();
        status["name"] = json!(name);
        status["containerID"] = json!(format!("containerd://{name}"));
        status
    };
    let statuses = containers.iter().map(to_status).collect();
    pod["status"]["containerStatuses"] = statuses;
    pod
}

#[test]
fn calls_count_once_from_whichever_containers_log_them() {
    const OTHER: &str = "INFO Tool 'pay' completed in 5ms";
    let cluster = MockCluster::start();
    let files = pod_with_sidecars(&cluster, &["front", "back"]);
    cluster.objects().put(files);

    for (front, back, calls) in [
        (&["INFO ready"][..], &[CALL, FAILURE][..], 2),
        (&[CALL, FAILURE], &[CALL, FAILURE], 2),
        (&[FAILURE], &[CALL, CALL, FAILURE], 3),
        (&[OTHER], &[CALL, FAILURE], 3),
    ] {
        cluster
            .objects()
            .logs
            .extend([("files/front".into(), log(10, front)), ("files/back".into(), log(11, back))]);
        let metrics = cluster
            .mcpp("metrics --all --namespace more --format json")
            .output()
            .assert_code(0)
            .json_document();
        let row = &metrics["deployments"][0];
        assert_eq!([&row["tool_calls"], &row["tool_errors"]], [calls, 1], "{front:?} {back:?}");
    }
}

#[test]
fn tail_requests_only_the_end_of_a_log() {
    let cluster = MockCluster::start();
    let mut lines = vec!["INFO early"];
    lines.extend(["INFO routine"; 5000]);
    lines.extend(["ERROR late", "  at frame"]);
    cluster.objects().logs.insert(format!("{PROD}/server"), log(1, &lines));
    let read = |flags: &str| {
        let words = format!("logs pod:{PROD} --namespace prod --format raw --tail {flags}");
        cluster.mcpp(&words).output().assert_code(0).text().to_owned()
    };

    assert_eq!(read("2"), "INFO routine\nERROR late\n  at frame\n");
    let requests = cluster.server.requests();
    assert!(requests.iter().all(|one| one.path.contains("/log") == one.path.contains("tailLines")));
    assert_eq!(read("1 --filter early"), "INFO early\n");
}

#[test]
fn a_list_whose_next_page_has_expired_starts_again() {
    let cluster = MockCluster::start();
    let deleted = pod(&cluster, "deleted", json!({ "template": "a" }), &["server"]);
    let page = json!({ "metadata": { "resourceVersion": "0", "continue": "more" }, "items": [deleted] });
    cluster.objects().faults =
        vec![("/pods", HttpReply::json(200, &page)), ("/pods", HttpReply::status(410))];

    let listed = cluster.mcpp("list --backend kubernetes").output().assert_code(0);
    assert!(listed.text().contains("github") && !listed.text().contains("deleted"), "{}", listed.text());
}

#[test]
fn a_follower_pauses_while_a_label_is_missing() {
    let cluster = MockCluster::start();
    let label = |value: &str| {
        let files = pod(&cluster, "files", json!({ "mcpp.collect": value }), &["server"]);
        cluster.objects().announce(files);
    };
    let write =
        |name: &str, lines: &[&str]| cluster.objects().logs.insert(format!("{name}/server"), log(9, lines));
    label("true");
    write("files", &["one"]);
    let clock = pod(&cluster, "clock", json!({ "mcpp.collect": "true" }), &["server"]);
    cluster.objects().put(clock);
    let follower = cluster.mcpp("logs --all --namespace more --follow --format raw").start();
    await_line(&follower, "one");

    label("false");
    wait_until("the notice", || follower.stderr_so_far().contains("more/files left the selection"));
    write("files", &["one", "two"]);
    for lines in [&["tick"][..], &["tick", "tock"]] {
        write("clock", lines);
        await_line(&follower, lines[lines.len() - 1]);
    }

    label("true");
    await_line(&follower, "two");
    assert_eq!(follower.stop().text(), "one\ntick\ntock\ntwo\n");
}

/// A pod with one line, of which only the Deployment is labelled.
fn with_labelled_deployment() -> (MockCluster, std::path::PathBuf) {
    let cluster = MockCluster::start();
    let mut deployment = cluster.objects().find("Deployment", "fast");
    deployment["metadata"] =
        json!({ "name": "files", "namespace": "more", "uid": "files", "labels": { "mcpp.collect": "true" } });
    let files = pod(&cluster, "files-5d-a", json!({ "pod-template-hash": "5d" }), &["server"]);
    let file = write_node_log(&cluster, &files, 0, "first");
    cluster.objects().put(deployment);
    cluster.objects().put(owned_by(files, "ReplicaSet", "files-5d"));
    (cluster, file)
}

const SERVERS_ONLY: &str = "kubernetes: { servers_only: true }";

#[test]
fn an_agent_selects_by_the_labels_of_a_deployment_until_the_pod_has_ended() {
    let (cluster, file) = with_labelled_deployment();
    let read = || read_node(&cluster, SERVERS_ONLY, " --data-dir data").0[0]["message"].clone();
    assert_eq!(read(), "first");

    let mut ending = cluster.objects().find("Pod", "files");
    ending["metadata"]["deletionTimestamp"] = json!("2026-12-29T03:20:00Z");
    cluster.objects().all = vec![ending];
    crate::harness::append(&file, std::fs::read_to_string(&file).unwrap().replace("first", "last"));
    assert_eq!(read(), "last");
}

#[test]
fn an_agent_without_the_workloads_reads_labelled_pods_and_keeps_asking() {
    for (status, warning) in
        [(403, "the labels of workloads do not select"), (504, "gap in the log of more/files")]
    {
        let (cluster, file) = with_labelled_deployment();
        write_node_log(&cluster, &cluster.objects().find("Pod", PROD), 0, "labelled");
        cluster.objects().refusals = vec![("/apis/apps", status)];
        let agent = follow_node(&cluster, SERVERS_ONLY);
        let has = |text| {
            std::fs::read_to_string(cluster.dir.path().join("out.json")).is_ok_and(|all| all.contains(text))
        };
        wait_until("the labelled pod", || has("labelled"));

        std::fs::remove_file(file).unwrap();
        wait_until(warning, || agent.stderr_so_far().contains(warning));

        write_node_log(&cluster, &cluster.objects().find("Pod", "files"), 1, "second");
        cluster.objects().refusals.clear();
        wait_until("the Deployment's pod", || has("second"));
    }
}

#[test]
fn a_sidecar_is_no_redeploy() {
    let cluster = MockCluster::start();
    let mut files = pod_with_sidecars(&cluster, &["front", "back"]);
    files["spec"]["containers"][1]["image"] = json!("other:1");
    cluster.objects().put(files);
    cluster
        .objects()
        .logs
        .extend([("files/front".into(), log(10, &[CALL])), ("files/back".into(), log(11, &[CALL]))]);

    let report = cluster.mcpp("analyze files --namespace more --format json").output().assert_code(0);
    assert!(!report.text().contains("image_before"), "{}", report.text());
}

#[test]
fn an_agent_follows_labels_and_its_monitor_notices_its_end() {
    let cluster = MockCluster::start();
    cluster.objects().answers_all_watches = true;
    let label = |collect: &str, team: &str| {
        let files = pod(&cluster, "files", json!({ "mcpp.collect": collect, "team": team }), &["server"]);
        cluster.objects().announce(files.clone());
        files
    };
    let file = write_node_log(&cluster, &label("false", "red"), 3, "one");
    let port = scrape::port();
    let start = |name: &str, pipeline: Value| {
        write_file(cluster.dir.path(), name, pipeline.to_string());
        cluster
            .mcpp(&format!("run {name} --data-dir {name}.data"))
            .env("NODE_NAME", "node-1")
            .env("MCPP_FORWARDERS_NAMESPACE", "overridden")
            .env("MCPP_FORWARDERS_AGENTS", "agent")
            .start()
    };
    let agent = start(
        "agent.yaml",
        json!({
            "api": { "listen": format!("[::]:{port}") },
            "sources": { "pods": { "container_files": { "paths": ["pods/*/*/*.log"], "kubernetes": { "servers_only": true } } } },
            "stages": [{ "enrich": { "labels": true } }],
            "sinks": { "out": { "console": { "format": "json" } } },
        }),
    );
    let await_pods = |list: &str| {
        wait_until(list, || {
            scrape::get(port, "/readyz").unwrap_or_default().contains(&format!(r#""pods":{list}"#))
        });
    };
    await_pods("[]");

    label("true", "red");
    await_line(&agent, r#""one""#);
    label("false", "blue");
    await_pods("[]");
    label("true", "green");
    await_pods(r#"["uid-files"]"#);
    let line = std::fs::read_to_string(&file).unwrap().replace("one", "two");
    crate::harness::append(&file, line);
    await_line(&agent, r#""two""#);

    let mut own = owned_by(pod(&cluster, "agent-a", json!({}), &["mcpp"]), "DaemonSet", "agent");
    own["status"]["podIP"] = json!("127.0.0.1");
    own["status"]["conditions"] = json!([]);
    let unread = pod(&cluster, "unread", json!({ "mcpp.collect": "true" }), &["server"]);
    cluster.objects().put(own);
    cluster.objects().put(unread);
    let _monitor = start(
        "monitor.yaml",
        json!({
            "sources": { "pods": { "kubernetes": { "namespaces": ["more"], "logs": false } } },
            "alerts": {
                "evaluation_interval": "1s",
                "defaults": { "mcpp_blind": { "engine_for": "1s" } },
                "forwarders": { "namespace": "more", "port": port },
            },
        }),
    );
    let await_alert = |text: &str| {
        wait_until(text, || {
            cluster.mcpp("alerts --format json --data-dir monitor.yaml.data").output().text().contains(text)
        });
    };
    await_alert("it does not read more/unread");

    let output = agent.stop();
    await_alert("it is not ready");
    assert_eq!(
        Vec::from_iter(output.json().iter().map(|event| event["labels"]["team"].clone())),
        ["red", "green"]
    );
    assert!(!output.stderr.contains("gap"), "{}", output.stderr);
}

#[test]
fn a_sidecar_between_two_runs_is_no_failed_check() {
    let cluster = MockCluster::start();
    let mut files = pod_with_sidecars(&cluster, &["server", "auth"]);
    files["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
    let exit =
        json!({ "exitCode": 3, "containerID": "c://a", "finishedAt": chrono::Utc::now().to_rfc3339() });
    files["status"]["containerStatuses"][1] =
        json!({ "name": "auth", "restartCount": 1, "state": { "terminated": exit } });
    cluster.objects().put(files);

    let found = health(&cluster, "--namespace more");
    assert_eq!(found["files"], "critical: its container auth ended with exit code 3, and has had 1 restart");
}

/// The namespace `more`, in which each pod's first container logs the pod's name.
fn with_labels() -> MockCluster {
    let cluster = MockCluster::start();
    for (name, container, labels) in [
        ("shop", "server", json!({ "template": "a", "app": "shop", "tier": "api" })),
        ("pay", "proxy", json!({ "template": "a", "app": "pay" })),
        ("db", "server", json!({ "app": "db" })),
        ("shy", "server", json!({ "template": "a", "app": "shop", "mcpp.collect": "false" })),
    ] {
        let pod = pod(&cluster, name, labels, &[container, "unstarted"]);
        cluster.objects().put(pod);
        cluster.objects().logs.insert(format!("{name}/{container}"), log(10, &[name]));
    }
    cluster
}

#[test]
fn selectors_exclusions_and_opting_out_choose_the_logs() {
    let cluster = with_labels();
    for (arguments, expected) in [
        ("--label=app==shop,tier", "shop"),
        ("--label=app in (shop, db)", "db shop"),
        ("--label=app!=shop", "pay"),
        ("--label=app,app notin (shop)", "db pay"),
        ("--all", "pay shop"),
        ("sh*", "shop"),
        ("shy", "shy"),
        ("--all|--exclude-container=prox*", "shop"),
        ("--all|--exclude-namespace=mo*", ""),
    ] {
        let done = cluster.mcpp("logs --namespace more --format json").args(arguments.split('|')).output();
        let mut names = done.assert_code(0).messages();
        names.sort();
        assert_eq!(names.join(" "), expected, "{arguments}");
    }
}

#[test]
fn a_name_that_selects_nothing_is_said_and_a_check_of_nothing_fails() {
    let cluster = with_labels();
    for (arguments, code, said) in [
        ("--container=srever", 1, "'srever'; did you mean 'server'"),
        ("--container=unstarted", 1, "no selected container has started"),
        ("--container=server", 0, "without that container: more/pay"),
        ("sh?", 0, "'sh?'; some pods are excluded"),
        ("--label=app=shpo", 1, "'app=shpo'"),
        ("--label=app in shop", 1, "invalid selector"),
        ("--label=app in (shop,pya)", 0, "'app=pya'"),
        ("--project=lab", 1, "the project 'lab'"),
        ("--exclude-container=porxy", 0, "'porxy'"),
        ("--label=ap!=shop", 0, "nothing is excluded by the label 'ap!=shop'"),
    ] {
        let check =
            cluster.mcpp("logs --all --namespace more --fail-on level>=ERROR").args(arguments.split('|'));
        check.output().assert_code(code).assert_stderr_contains(said);
    }

    let follower =
        cluster.mcpp("logs --label app=shpo --namespace more --follow --fail-on level>=ERROR --until");
    let end = chrono::Utc::now() + chrono::Duration::seconds(30);
    follower.args([end.to_rfc3339()]).output().assert_code(1).assert_stderr_contains("cannot pass");
}

#[test]
fn a_pipeline_says_which_name_selects_no_pod() {
    let (cluster, dir) = (with_labels(), test_dir());
    for (selection, said) in [("labels: [app=shpo]", "'app=shpo'"), ("targets: [shpo]", "'shpo'")] {
        let text = format!(
            "sources: {{ in: {{ kubernetes: {{ namespaces: [more], {selection} }} }} }}\nsinks: {{ out: {{ console: {{}} }} }}"
        );
        let pipeline = write_file(dir.path(), "p.yaml", text);
        mcpp(["run", "--once", &pipeline])
            .env("KUBECONFIG", cluster.kubeconfig().to_str().unwrap())
            .output()
            .assert_code(1)
            .assert_stderr_contains(said);
    }
}
