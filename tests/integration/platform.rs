//! How commands handle container engines that respond oddly, slowly or not at all.

use std::fs::File;
use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio_stream::StreamExt as _;

use crate::harness::mock_engine::{self, MockEngine, Reply};
use crate::harness::{Mcpp, ProcessOutput, mcpp, wait_until};
use mcpp::containers::address::{Address, TlsFiles};
use mcpp::containers::client::{EngineProduct, ReadTimeout, Timeouts};
use mcpp::containers::events::ContainerAction;
use mcpp::containers::{Client, ClientError};
use serde_json::{Value, json};

fn container(id: &str, name: &str, template: &str) -> Value {
    json!({ "Id": id, "Names": [format!("/{name}")], "Image": "demo:latest", "Created": 1_700_000_000,
        "State": "running", "Status": "Up 5 minutes", "Labels": { "template": template, "managed-by": "mcp-template" },
        "Ports": [{ "IP": "0.0.0.0", "PrivatePort": 7071, "PublicPort": 7071, "Type": "tcp" }] })
}

fn with(engine: &MockEngine, args: &[&str]) -> Mcpp {
    mcpp(args).args(["--host", &engine.host()])
}

fn run(engine: &MockEngine, args: &[&str]) -> ProcessOutput {
    with(engine, args).output()
}

fn parsed(done: &ProcessOutput) -> Value {
    serde_json::from_slice(&done.stdout).unwrap_or_else(|e| panic!("{e}: {}", done.text()))
}

/// Asserts that no nested value is null.
#[track_caller]
fn has_no_null(value: &Value) {
    match value {
        Value::Null => panic!("a value is null"),
        Value::Array(all) => all.iter().for_each(has_no_null),
        Value::Object(all) => all.values().for_each(has_no_null),
        _ => {}
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn connect(engine: &MockEngine) -> Client {
    let patience = Timeouts { read: Duration::from_secs(1), ..Timeouts::default() };
    block_on(Client::connect(&Address::Unix(engine.socket()), patience)).unwrap()
}

#[test]
fn a_run_lasts_until_the_engine_reports_the_exit() {
    let inspections = AtomicUsize::new(0);
    let engine = MockEngine::with_containers(json!([]), move |path| {
        let answer: &[u8] = match path.split('?').next().unwrap() {
            "/containers/copy/attach" => {
                b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
            }
            "/containers/copy/start" => b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n",
            "/containers/copy/json" => {
                let state = match inspections.fetch_add(1, Ordering::Relaxed) {
                    0 | 1 => json!({ "Status": "running", "ExitCode": 0 }),
                    _ => json!({ "Status": "exited", "ExitCode": 3 }),
                };
                return Some(Reply::Json(200, json!({ "Id": "copy", "Name": "/copy", "State": state })));
            }
            _ => return None,
        };
        Some(Reply::Bytes(answer.to_vec()))
    });

    let client = connect(&engine).with_timeouts(Timeouts::default());
    assert_eq!(block_on(client.run_to_exit("copy")).unwrap(), (Some(3), String::new()));
}

#[test]
fn malformed_container_does_not_hide_others() {
    let mut odd = container("bb22", "odd", "x");
    odd["State"] = json!("quantum");
    odd["Ports"] = json!({ "a": null });
    odd["Labels"] = json!({ "template": "x,y\nz=\u{1b}[31m", "n": 3 });
    odd["Created"] = json!("yesterday");
    let mut bare = json!({ "Id": "cc33cc33cc33cc33", "Names": null, "Labels": { "mcpp.collect": "true" } });
    bare["New"] = json!([{ "deep": [1, 2, { "er": null }] }]);
    let all =
        json!([container("aa11", "mcp-a", "a"), odd, bare, null, 7, [], {}, container("dd44", "mcp-d", "d")]);
    let engine = MockEngine::with_containers(all, |_| None);
    let done = run(&engine, &["list", "--format", "json"]).assert_code(0).assert_no_stderr();
    let list = parsed(&done);
    has_no_null(&list);
    let ids: Vec<&str> = list.as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap()).collect();
    assert_eq!(ids, ["cc33cc33cc33", "mcp-a", "mcp-d", "odd"]);
    assert_eq!((&list[3]["state"], &list[3]["health"]), (&json!("quantum"), &json!("unknown")));
    assert_eq!(list[3]["template"], "x,y\nz=\u{1b}[31m");
    assert_eq!(
        (&list[1]["ports"], &list[1]["endpoint"]),
        (&json!("7071->7071"), &json!("http://localhost:7071"))
    );
    let table = run(&engine, &["list"]).assert_code(0).assert_no_stderr();
    assert!(!table.text().contains('\u{1b}') && table.text().contains("x,y z="), "{}", table.text());
}

#[test]
fn non_engine_server_is_reported() {
    let html = "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>";
    for (bytes, part) in [
        ("220 mail.example ESMTP\r\n", "not a container engine"),
        (html, "not a container engine"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", "API version is missing"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\n{", "connection closed unexpectedly"),
        ("", "connection closed unexpectedly"),
    ] {
        let engine = MockEngine::start(move |_| Reply::Bytes(bytes.into()));
        run(&engine, &["list"])
            .assert_code(1)
            .assert_stderr_contains("cannot reach the container engine set by --host")
            .assert_stderr_contains(part);
    }
    let old = MockEngine::start(|_| Reply::Json(200, json!({ "Version": "1.9", "ApiVersion": "1.21" })));
    run(&old, &["list"])
        .assert_code(1)
        .assert_stderr_contains("API 1.21")
        .assert_stderr_contains("1.24 or later");
    let torn = MockEngine::with_containers(json!([]), |path| {
        path.starts_with("/containers/json").then(|| Reply::Bytes(html.into()))
    });
    run(&torn, &["status"]).assert_code(1).assert_stderr_contains("invalid response from");
}

#[test]
fn unresponsive_server_times_out() {
    let engine = MockEngine::start(|_| Reply::Hang(Vec::new()));
    run(&engine, &["list"])
        .assert_code(1)
        .assert_stderr_contains("no response within 5 s")
        .assert_stderr_contains("restart it if it hangs");
}

#[test]
fn busy_engine_that_answers_pings_is_waited_for() {
    let engine = MockEngine::with_containers(json!([container("aa11", "mcp-a", "a")]), |path| match path {
        "/_ping" => Some(Reply::Json(200, json!("OK"))),
        "/version" => {
            std::thread::sleep(Duration::from_secs(6));
            None
        }
        _ => None,
    });
    assert!(run(&engine, &["list"]).assert_code(0).text().contains("mcp-a"));
}

#[test]
fn proxy_that_refuses_pings_works() {
    for refusal in ["HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n", ""] {
        let engine = MockEngine::with_containers(json!([container("aa11", "mcp-a", "a")]), move |path| {
            (path == "/_ping").then(|| Reply::Bytes(refusal.into()))
        });
        assert!(run(&engine, &["list"]).assert_code(0).assert_no_stderr().text().contains("mcp-a"));
    }
}

#[test]
fn podman_is_asked_for_its_version_only_if_its_api_is_unknown() {
    for (api, requests) in [("1.41", &["/_ping"][..]), ("1.99", &["/_ping", "/version"])] {
        let engine = MockEngine::start(move |path| match path {
            "/_ping" => Reply::Bytes(
                format!("HTTP/1.1 200 OK\r\nApi-Version: {api}\r\nLibpod-Api-Version: 9.1.0\r\n\r\nOK")
                    .into(),
            ),
            _ => Reply::Json(
                200,
                json!({ "Version": "9.1.0", "ApiVersion": api, "Components": [{ "Name": "Podman Engine" }] }),
            ),
        });
        let client = connect(&engine);
        assert_eq!((client.product(), client.version()), (EngineProduct::Podman, "9.1.0"));
        assert_eq!(engine.requests(), requests);
    }
}

#[test]
#[ignore = "needs podman"]
fn podman_names_the_same_versions_in_its_headers_and_its_description() {
    let address = Address::parse(crate::harness::services::podman().host(), None).unwrap();
    let client = block_on(Client::connect(&address, Timeouts::default())).unwrap();
    let described = block_on(client.describe("/version")).unwrap().unwrap();
    assert_eq!(client.product(), EngineProduct::Podman);
    assert_eq!(described["Version"], client.version());
    assert_eq!(described["ApiVersion"], client.api().to_string());
}

#[test]
fn socket_permission_error_suggests_a_fix() {
    let engine = MockEngine::with_containers(json!([]), |_| None);
    std::fs::set_permissions(engine.dir(), std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::set_permissions(engine.socket(), std::fs::Permissions::from_mode(0o000)).unwrap();
    let done =
        crate::harness::unprivileged(engine.dir()).args(["list", "--host", &engine.host()]).output().unwrap();
    let output = String::from_utf8_lossy(&done.stderr);
    assert_eq!(done.status.code(), Some(1), "{output}");
    assert!(output.contains("engine.sock: permission denied"), "{output}");
    assert!(output.contains("try: sudo usermod -aG docker $USER"), "{output}");
}

#[test]
fn explicit_engine_has_no_fallback() {
    let engine = MockEngine::with_containers(json!([]), |_| None);
    let host = "unix:///nonexistent/other.sock";
    let done = mcpp(["list", "--host", host]).env("DOCKER_HOST", &engine.host()).output().assert_code(1);
    assert!(done.stderr.contains("/nonexistent/other.sock: no such socket"), "{}", done.stderr);
    assert!(!done.stderr.contains("/var/run/docker.sock"), "{}", done.stderr);
    mcpp(["list"]).env("DOCKER_HOST", &engine.host()).output().assert_code(0).assert_no_stderr();
    mcpp(["list"]).env("MCPP_HOST", &engine.host()).output().assert_code(0).assert_no_stderr();
    mcpp(["list"])
        .env("DOCKER_HOST", "ssh://me:secret@127.0.0.1")
        .output()
        .assert_code(1)
        .assert_stderr_contains("takes no password");
    run(&engine, &["list", "--backend", "docker"]).assert_code(0).assert_no_stderr();
    run(&engine, &["list", "--backend", "podman"])
        .assert_code(1)
        .assert_stderr_contains("found Docker, expected Podman");
    run(&engine, &["stop", "web", "--backend", "kubernetes"])
        .assert_code(2)
        .assert_stderr_contains("only reads a cluster");
    let text = mcpp([""; 0]).env("DOCKER_HOST", &engine.host()).output().assert_code(0).text().to_owned();
    assert!(text.contains("Docker Engine 20.10.24 (API 1.41)"), "{text}");
}

#[test]
fn api_version_is_negotiated() {
    for (newest, least, spoken) in
        [("1.41", "1.12", "/v1.41/"), ("1.52", "1.44", "/v1.51/"), ("1.30", "1.24", "/v1.30/")]
    {
        let engine = MockEngine::start(move |path| match path {
            "/version" => {
                Reply::Json(200, json!({ "Version": "x", "ApiVersion": newest, "MinAPIVersion": least }))
            }
            _ => Reply::Json(200, json!([])),
        });
        run(&engine, &["list"]).assert_code(0).assert_no_stderr();
        let requested = engine.requests();
        assert!(requested[2].starts_with(spoken), "{requested:?}");
    }
}

#[test]
fn with_the_store_of_containerd_a_backup_asks_whether_an_image_can_be_pulled() {
    for (status, warns) in [(200, false), (403, true)] {
        let listed =
            json!([{ "Id": "ab", "Names": ["/shop"], "State": "created", "Labels": { "template": "shop" } }]);
        let engine = MockEngine::with_containers(listed, move |path| {
            let store = json!({ "DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]] });
            let described =
                json!({ "Id": "ab", "Name": "/shop", "Image": "cd", "Config": { "Image": "shop:1" } });
            Some(match path.split('?').next()? {
                "/info" => Reply::Json(200, store),
                "/containers/ab/json" => Reply::Json(200, described),
                "/images/cd/json" => Reply::Json(200, json!({ "RepoDigests": ["shop@sha256:cd"] })),
                other if other.starts_with("/distribution/") => {
                    Reply::Json(status, json!({ "Descriptor": {}, "Platforms": [] }))
                }
                _ => return None,
            })
        });
        let file = engine.dir().join("backup.tar.gz").display().to_string();
        let done = mcpp(["backup", "--output", &file, "--host", &engine.host()])
            .env("HOME", engine.dir().to_str().unwrap())
            .output()
            .assert_code(0);
        assert_eq!(done.stderr.contains("docker save"), warns, "{}", done.stderr);
    }
}

#[test]
fn error_statuses_are_distinguished() {
    let engine = MockEngine::with_containers(json!([]), |path| {
        let status = path.strip_prefix("/containers/")?.split('/').next()?.parse().ok()?;
        Some(Reply::Json(status, json!({ "message": "because" })))
    });
    let client = connect(&engine);
    for status in [404, 409, 501, 500, 304] {
        let path = format!("/containers/{status}/logs?stdout=1");
        let error = block_on(client.get(&path, ReadTimeout::Enabled)).err().unwrap();
        let right = match status {
            404 => matches!(error, ClientError::NotFound { .. }),
            409 => matches!(error, ClientError::Conflict { .. }),
            501 => matches!(error, ClientError::Unsupported { .. }),
            _ => matches!(error, ClientError::Rejected { status: s, .. } if s == status),
        };
        assert!(right, "{status}: {error:?}");
        assert_eq!(error.is_transient(), status == 500);
        assert!(error.to_string().contains(&path), "{error}");
        assert_eq!(error.message(), (status != 304).then_some("because").or(Some("")));
    }
    assert!(matches!(block_on(client.inspect("../a b")), Err(ClientError::NotFound { .. })));
    assert!(engine.requests().last().unwrap().ends_with("/containers/..%2Fa%20b/json"));
}

#[test]
fn responses_have_time_and_size_limits_unless_followed() {
    let engine = MockEngine::with_containers(json!([]), |path| {
        let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n".to_vec();
        match path {
            "/silent" => Some(Reply::Hang(head)),
            "/cut" => Some(Reply::Bytes(head)),
            "/large" => Some(Reply::Json(200, json!("x".repeat(100_000)))),
            _ => None,
        }
    });
    let client = connect(&engine);
    block_on(async {
        let mut text = Vec::new();
        let mut answer = client.get("/silent", ReadTimeout::Enabled).await.unwrap();
        assert!(answer.read(&mut text).await.unwrap());
        assert!(matches!(answer.read(&mut text).await, Err(ClientError::Timeout { .. })));
        let mut answer = client.get("/silent", ReadTimeout::Disabled).await.unwrap();
        assert!(answer.read(&mut text).await.unwrap());
        assert_eq!(text, b"hellohello");
        // Longer than the read timeout.
        let next = tokio::time::timeout(Duration::from_millis(1500), answer.read(&mut text)).await;
        assert!(next.is_err(), "a stream that is followed may be silent");
        let mut answer = client.get("/cut", ReadTimeout::Disabled).await.unwrap();
        assert!(answer.read(&mut text).await.unwrap());
        assert!(matches!(answer.read(&mut text).await, Err(ClientError::Disconnected { .. })));
        let large = client.get_json::<Value>("/large", 100_001).await;
        assert!(matches!(large, Err(ClientError::TooLarge { limit: 100_001, .. })), "{large:?}");
        assert!(client.get_json::<Value>("/large", 100_002).await.is_ok());
    });
}

#[test]
fn events_are_streamed_and_malformed_ones_skipped() {
    let line = |action: &str| {
        json!({ "Type": "container", "Action": action, "Actor": { "ID": "ab", "Attributes": { "name": "x" } },
            "scope": "galactic", "timeNano": 1_700_000_000_000_000_000i64 })
    };
    let body = format!(
        "{}\nno JSON\n\n{}\n{}\n{}",
        line("start"),
        json!({ "Type": "network", "Action": "connect" }),
        "x".repeat(3 << 20),
        line("die")
    );
    let engine = MockEngine::with_containers(json!([]), move |path| {
        let head = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";
        path.starts_with("/events?").then(|| Reply::Bytes(format!("{head}{body}").into_bytes()))
    });
    let client = connect(&engine);
    let actions = block_on(async {
        let mut events = client.events(Some(1_700_000_000_000_000_001), None).await.unwrap();
        let mut actions = Vec::new();
        while let Some(happening) = events.try_next().await.unwrap() {
            assert_eq!((happening.id.as_str(), happening.name.as_deref()), ("ab", Some("x")));
            actions.push(happening.action);
        }
        actions
    });
    assert_eq!(actions, [ContainerAction::Start, ContainerAction::Die]);
    assert!(engine.requests().last().unwrap().ends_with("&since=1700000000.000000001"));
}

#[test]
fn ten_thousand_containers_are_listed() {
    let all: Vec<Value> = (0..10_000)
        .map(|n| {
            let mut one = container(&format!("{n:064x}"), &format!("mcp-load-{n:05}"), "load");
            // About as long as a real one.
            one["Command"] = json!("python -m server --with --many --options".repeat(4));
            one["NetworkSettings"] =
                json!({ "Networks": { "bridge": { "NetworkID": "f".repeat(64), "Gateway": "" } } });
            one["Mounts"] = json!([{ "Type": "volume", "Name": "v".repeat(64), "Destination": "/data" }]);
            one
        })
        .collect();
    let body = mock_engine::to_bytes(200, &json!(all));
    let engine = MockEngine::with_containers(json!([]), move |path| {
        path.starts_with("/containers/json").then(|| Reply::Bytes(body.clone()))
    });
    let begun = Instant::now();
    let done = run(&engine, &["list", "--format", "json"]).assert_code(0).assert_no_stderr();
    println!("10,000 containers listed in {:?}", begun.elapsed());
    let requested = engine.requests();
    let of_containers: Vec<_> = requested.iter().filter(|path| path.contains("/containers/")).collect();
    assert_eq!(of_containers.len(), 1, "one list, and no question about any of them: {of_containers:?}");
    assert_eq!(parsed(&done).as_array().unwrap().len(), 10_000);
    let table = run(&engine, &["list"]).assert_code(0).assert_no_stderr();
    assert_eq!(table.text().lines().count(), 10_004);
    // Scripts written for the platform pass `--all`.
    let flat =
        run(&engine, &["list-deployments", "--all", "--format", "json"]).assert_code(0).assert_no_stderr();
    assert_eq!(parsed(&flat)[0]["id"], "000000000000");
}

/// A container that `status` does not probe.
fn without_ports(mut container: Value) -> Value {
    container["Ports"] = json!([]);
    container
}

/// Three containers: one running with stats, one failed, and one without details.
fn three_containers() -> MockEngine {
    let mut failed = container("bb22", "mcp-b", "b");
    failed["State"] = json!("exited");
    failed["Status"] = json!("Exited (137) 5 minutes ago");
    let mut silent = without_ports(container("cc33", "mcp-c", "c"));
    silent["Labels"] = json!({ "mcpp.collect": "true" });
    let all = json!([without_ports(container("aa11", "mcp-a", "a")), failed, silent]);
    MockEngine::with_containers(all, |path| {
        let body = match path.split('?').next().unwrap() {
            "/containers/aa11/json" => {
                json!({ "Id": "aa11", "Name": "/mcp-a", "RestartCount": 2, "SizeRw": 4096,
                "State": { "Status": "running", "StartedAt": "2026-01-01T00:00:00Z", "ExitCode": 0 },
                "HostConfig": { "Memory": 0, "NanoCpus": 500_000_000, "LogConfig": { "Type": "json-file" } } })
            }
            "/containers/aa11/stats" => json!({
                "cpu_stats": { "cpu_usage": { "total_usage": 1_400_000_000u64 }, "system_cpu_usage": 14_000_000_000u64, "online_cpus": 4 },
                "precpu_stats": { "cpu_usage": { "total_usage": 1_000_000_000u64 }, "system_cpu_usage": 10_000_000_000u64 },
                "memory_stats": { "usage": 1_000_000, "limit": 0, "stats": { "inactive_file": 400_000 } },
                "networks": { "eth0": { "rx_bytes": 10, "tx_bytes": 20 } } }),
            "/containers/bb22/json" => json!({ "Id": "bb22", "Name": "/mcp-b",
                "State": { "Status": "exited", "ExitCode": 137, "OOMKilled": true } }),
            path if path.starts_with("/containers/cc33") => {
                return Some(Reply::Json(500, json!({ "message": "disk on fire" })));
            }
            _ => return None,
        };
        Some(Reply::Json(200, body))
    })
}

#[test]
fn status_is_nested_and_has_no_nulls() {
    let engine = three_containers();
    let status = parsed(&run(&engine, &["status", "--format", "json"]).assert_code(0));
    has_no_null(&status);
    let all = &status["deployments"];
    let [a, b, c] = [&all[0], &all[1], &all[2]];
    assert_eq!((&a["deployment_id"], &a["template"]["name"]), (&json!("mcp-a"), &json!("a")));
    assert_eq!((&a["status"]["health"], &a["status"]["state"]), (&json!("warning"), &json!("running")));
    assert_eq!(a["status"]["reasons"], json!(["uses 80 % of its CPU limit"]));
    assert!(a["status"]["uptime_seconds"].as_i64().unwrap() > 0);
    // 0.4 s out of 4 s across four CPUs is 40 % of one CPU.
    assert_eq!(a["container"]["cpu_percent"], 40.0);
    assert_eq!(a["container"]["memory_usage"], 600_000);
    assert_eq!(a["container"]["memory_limit"], 8_000_000_000u64);
    assert_eq!((&b["status"]["health"], &b["status"]["state"]), (&json!("critical"), &json!("failed")));
    assert_eq!(b["status"]["reasons"], json!(["ran out of memory and ended with exit code 137 (SIGKILL)"]));
    assert_eq!((b["status"].get("uptime_seconds"), b["container"].get("memory_usage")), (None, None));
    assert_eq!((&c["template"]["name"], c["status"].get("uptime_seconds")), (&json!("unknown"), None));
    assert_eq!(c["container"].get("cpu_percent"), None);
    let summary = json!({ "total_deployments": 3, "running_deployments": 2, "healthy": 0, "warning": 1,
        "critical": 1, "unknown": 1 });
    assert_eq!(status["summary"], summary);
}

#[test]
fn status_of_one_deployment_is_an_object() {
    let engine = three_containers();
    let one = parsed(
        &run(&engine, &["status", "mcp-a", "--detailed", "--format", "json"])
            .assert_code(0)
            .assert_no_stderr(),
    );
    has_no_null(&one);
    assert_eq!(one["deployment_id"], "mcp-a");
    assert_eq!(one["container"]["cpu_limit"], 0.5);
    assert_eq!(
        (&one["container"]["network_rx_bytes"], &one["container"]["disk_usage"]),
        (&json!(10), &json!(4096))
    );
    assert!(engine.requests().iter().any(|path| path.ends_with("/containers/aa11/json?size=1")));
    let by_template = parsed(&run(&engine, &["status", "a", "--format", "json"]).assert_code(0));
    assert_eq!(by_template["deployment_id"], "mcp-a");
    let yaml = run(&engine, &["status", "mcp-b", "--format", "yaml"]).assert_code(0).assert_no_stderr();
    assert!(
        yaml.text().starts_with("deployment_id: mcp-b\ntemplate:\n  name: b\nstatus:\n  health: critical\n")
    );
    let page = run(&engine, &["status", "mcp-a"]).assert_code(0).assert_no_stderr();
    let text = page.text();
    assert!(text.starts_with("⚠️ Warning  mcp-a\n  uses 80 %"), "{text}");
    assert!(text.contains("CPU        40.00% of one CPU (80% of its limit)"), "{text}");
}

#[test]
fn thresholds_can_be_set() {
    let engine = three_containers();
    let health = |flags: &[&str]| {
        let args = [&["status", "mcp-a", "--format", "json"], flags].concat();
        parsed(&run(&engine, &args).assert_code(0))["status"]["health"].clone()
    };
    assert_eq!(health(&["--cpu-warning", "90"]), "healthy");
    assert_eq!(health(&["--cpu-warning", "79"]), "warning");
    let set = with(&engine, &["status", "mcp-a", "--health-only"])
        .env("MCPP_CPU_WARNING", "90")
        .output()
        .assert_code(0);
    assert_eq!(
        set.text(),
        "⚪ Running  mcp-a\n  no probe, health check or recent call shows that it works\n"
    );
    run(&engine, &["status", "--refresh", "0"]).assert_code(2);
    run(&engine, &["status", "--health-only", "--detailed"]).assert_code(2);
}

#[test]
fn tables_match_the_platform_docs() {
    let engine = three_containers();
    let done = run(&engine, &["status"]).assert_code(0);
    for line in [
        "┌────────────┬──────────┬─────────────┬───────────────────────────┐",
        "│ Deployment │ Template │ Status      │ Resource Usage            │",
        "│ mcp-a      │ a        │ ⚠️ Warning  │ 🟡 40% CPU, 585.9KiB      │",
        "│ mcp-b      │ b        │ ❌ Critical │ Exited (137) 5 minutes ago │",
        "❌ mcp-b: ran out of memory and ended with exit code 137 (SIGKILL)",
    ] {
        // The frame is as wide as the widest cell.
        let squeezed = |text: &str| text.replace(['─', ' '], "");
        assert!(squeezed(done.text()).contains(&squeezed(line)), "{line}\n{}", done.text());
    }
    let only = run(&engine, &["status", "--health-only"]).assert_code(0);
    assert!(
        !only.text().contains("Resource Usage") && only.text().contains("❌ Critical"),
        "{}",
        only.text()
    );
    let coloured = run(&engine, &["list", "--status", "--color", "always"]).assert_code(0);
    assert!(coloured.text().contains("\u{1b}[31m❌ Critical\u{1b}[0m"), "{}", coloured.text());
}

#[test]
fn unknown_names_get_suggestions() {
    let engine = MockEngine::with_containers(
        json!([
            container("aa11", "mcp-filesystem-1", "filesystem"),
            container("aa22", "mcp-filesystem-2", "filesystem")
        ]),
        |_| None,
    );
    let done = run(&engine, &["status", "filesytem"]).assert_code(1);
    assert_eq!(done.stderr, "mcpp: no deployment 'filesytem'; did you mean 'filesystem' (2 running)?\n");
    run(&engine, &["status", "mcp-fil"])
        .assert_code(1)
        .assert_stderr_contains("mean 'mcp-filesystem-1' (running) or 'mcp-filesystem-2' (running)?");
    run(&engine, &["status", "aa"]).assert_code(1).assert_stderr_contains("'aa' is a prefix of 2 ids");
}

#[test]
fn a_file_is_read_unless_its_name_could_be_a_deployment() {
    let (engine, dir) = (three_containers(), crate::harness::test_dir());
    for name in ["logs.json", "output", "a.log.1"] {
        crate::harness::write_file(dir.path(), name, "hello\n");
    }
    for name in ["logs.json", "./output", "*.json", "a.log.1", "a.log*"] {
        assert!(
            mcpp(["logs", name]).current_dir(dir.path()).output().assert_code(0).text().contains("hello")
        );
    }
    let logs =
        |name: &str| with(&engine, &["logs", name]).current_dir(dir.path()).output().assert_code(1).stderr;
    assert_eq!(logs("output"), "mcpp: no deployment 'output'; to read the file, use --file output\n");
    assert_eq!(
        logs("quite-another"),
        "mcpp: no deployment 'quite-another'; `mcpp list` shows the available deployments\n"
    );
}

#[test]
fn nothing_deployed_is_an_empty_list() {
    let engine = MockEngine::with_containers(json!([]), |_| None);
    assert_eq!(run(&engine, &["list", "--format", "json"]).assert_code(0).assert_no_stderr().text(), "[]\n");
    let status = parsed(&run(&engine, &["status", "--format", "json"]).assert_code(0).assert_no_stderr());
    assert_eq!(status["deployments"], json!([]));
    run(&engine, &["list-deployments"]).assert_code(0).assert_no_stderr();
}

#[test]
fn the_flat_list_has_the_platforms_keys() {
    let mut failed = container("bb22", "mcp-b", "b");
    (failed["State"], failed["Status"]) = (json!("exited"), json!("Exited (137) 5 minutes ago"));
    let engine = MockEngine::with_containers(json!([container("aa11", "mcp-a", "a"), failed]), |_| None);
    let list =
        parsed(&run(&engine, &["list-deployments", "--format", "json"]).assert_code(0).assert_no_stderr());
    has_no_null(&list);
    let expected = json!({ "id": "aa11", "name": "mcp-a", "template": "a", "state": "running",
        "status": "Up 5 minutes", "running": true, "created": "2023-11-14 22:13:20 +0000 UTC", "since": "5 minutes",
        "image": "demo:latest", "ports": "7071->7071", "endpoint": "http://localhost:7071", "transport": "http",
        "health": "healthy", "backend_type": "docker" });
    assert_eq!(list[0], expected);
    assert_eq!((&list[1]["state"], &list[1]["running"]), (&json!("failed"), &json!(false)));
}

#[test]
fn watch_runs_until_interrupted() {
    let engine = three_containers();
    let watching = with(&engine, &["status", "--watch", "--refresh", "1", "--format", "json"]).start();
    crate::harness::wait_until("a second look", || watching.stdout_so_far().lines().count() >= 2);
    watching.signal("INT");
    let done = watching.wait().assert_code(130);
    let lines: Vec<Value> = done.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(lines.len() >= 2);
    assert!(lines.iter().all(|line| line["deployments"].as_array().unwrap().len() == 3));
    let yaml = with(&engine, &["status", "mcp-b", "--watch", "--refresh", "1", "--format", "yaml"]).start();
    crate::harness::wait_until("a second look", || yaml.stdout_so_far().matches("---\n").count() >= 2);
    yaml.signal("INT");
    assert!(yaml.wait().assert_code(130).text().starts_with("---\ndeployment_id: mcp-b\n"));
}

#[test]
fn watch_waits_for_an_unreachable_engine() {
    let away = Arc::new(AtomicBool::new(false));
    let gone = away.clone();
    let engine =
        MockEngine::with_containers(json!([without_ports(container("aa11", "mcp-a", "a"))]), move |path| {
            if path == "/containers/aa11/json" {
                return Some(Reply::Json(200, json!({ "Id": "aa11", "State": { "Status": "running" } })));
            }
            let hides = gone.load(Ordering::SeqCst) && path.starts_with("/containers/json");
            hides.then(|| Reply::Bytes(Vec::new()))
        });
    let watching = with(&engine, &["status", "--watch", "--refresh", "1", "--health-only"]).start();
    let looks = || watching.stdout_so_far().matches("⚪ Running │").count();
    crate::harness::wait_until("a look", || looks() >= 1);
    away.store(true, Ordering::SeqCst);
    crate::harness::wait_until("the warning", || watching.stderr_so_far().contains("waiting for it"));
    // Further failed polls must not repeat it.
    std::thread::sleep(Duration::from_millis(2500));
    away.store(false, Ordering::SeqCst);
    crate::harness::wait_until("two more looks", || looks() >= 3);
    watching.signal("INT");
    let done = watching.wait().assert_code(130);
    // One warning, regardless of the number of attempts.
    assert_eq!(done.stderr.matches("waiting for it").count(), 1, "{}", done.stderr);
}

fn certificates() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/tls")
}

/// A TLS engine that requires a client certificate and serves a few connections.
fn tls_engine() -> u16 {
    use tokio_rustls::rustls;
    let read = |name: &str| BufReader::new(File::open(certificates().join(name)).unwrap());
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    let all = |name: &str| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_reader_iter(read(name)).collect::<Result<_, _>>().unwrap()
    };
    let key = PrivateKeyDer::from_pem_reader(read("server-key.pem")).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    all("ca.pem").into_iter().for_each(|one| roots.add(one).unwrap());
    let provider = Arc::new(mcpp::base::config::http_defaults::crypto_provider());
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
            .build()
            .unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(all("server.pem"), key)
        .unwrap();
    let config = Arc::new(config);
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for tcp in listener.incoming() {
            let (Ok(mut tcp), Ok(mut tls)) = (tcp, rustls::ServerConnection::new(config.clone())) else {
                return;
            };
            let mut stream = rustls::Stream::new(&mut tls, &mut tcp);
            let Some(path) = mock_engine::read_path(&mut stream) else { continue };
            let body = if path == "/version" { mock_engine::version() } else { json!([]) };
            drop(stream.write_all(&mock_engine::to_bytes(200, &body)));
        }
    });
    port
}

#[test]
fn tls_uses_custom_ca_and_client_certificate() {
    let port = tls_engine();
    let directory = tempfile::tempdir().unwrap();
    for (from, to) in [("ca.pem", "ca.pem"), ("client.pem", "cert.pem"), ("client-key.pem", "key.pem")] {
        std::fs::copy(certificates().join(from), directory.path().join(to)).unwrap();
    }
    let list = || {
        mcpp(["list", "--format", "json", "--host", &format!("tcp://localhost:{port}")])
            .env("DOCKER_TLS_VERIFY", "1")
            .env("DOCKER_CERT_PATH", directory.path().to_str().unwrap())
    };
    assert_eq!(list().output().assert_code(0).assert_no_stderr().text(), "[]\n");
    // The server's certificate is not signed by this CA.
    std::fs::copy(certificates().join("other-ca.pem"), directory.path().join("ca.pem")).unwrap();
    list().output().assert_code(1).assert_stderr_contains("certificate");
    std::fs::write(directory.path().join("ca.pem"), "nothing").unwrap();
    list().output().assert_code(1).assert_stderr_contains("ca.pem: no certificate found");
    // The server rejects clients without a certificate.
    let files = TlsFiles { ca: Some(certificates().join("ca.pem")), client: None };
    let address = Address::Tls { host: "localhost".into(), port, files };
    assert!(block_on(Client::connect(&address, Timeouts::default())).is_err());
}

#[test]
fn following_resumes_after_a_long_outage() {
    // Phases: up, closing every connection, then up again with a container.
    let phase = Arc::new(AtomicUsize::new(0));
    let now = phase.clone();
    let frame = |text: &str| [&[1, 0, 0, 0, 0, 0, 0, text.len() as u8], text.as_bytes()].concat();
    let log = frame("2026-01-27T16:47:00.000000001Z behind it\n");
    let engine = MockEngine::with_containers(json!([]), move |path| {
        let head = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";
        let phase = || now.load(Ordering::SeqCst);
        match (phase(), path.split('?').next().unwrap()) {
            (1, _) => Some(Reply::Bytes(Vec::new())),
            (0, "/events") => {
                while phase() == 0 {
                    std::thread::sleep(Duration::from_millis(5));
                }
                Some(Reply::Bytes(Vec::new()))
            }
            (_, "/events") => Some(Reply::Hang(head.to_vec())),
            (2, "/containers/json") => Some(Reply::Json(200, json!([container("aa11", "mcp-a", "a")]))),
            (2, "/containers/aa11/json") => Some(Reply::Json(
                200,
                json!({ "Id": "aa11", "Name": "/mcp-a", "State": { "Status": "running" } }),
            )),
            (2, "/containers/aa11/logs") => Some(Reply::Hang([&head[..], &log].concat())),
            _ => None,
        }
    });
    let requested = || engine.requests().len();
    let dir = crate::harness::test_dir();
    let out = dir.path().join("out.txt");
    let life = with(&engine, &["logs", "--all", "--follow", "--output", out.to_str().unwrap()]).start();
    wait_until("a question about what happens", || {
        engine.requests().iter().any(|path| path.contains("/events"))
    });
    let before = requested();
    phase.store(1, Ordering::SeqCst);
    // After this many attempts the backoff is at its maximum.
    wait_until("many tries", || requested() >= before + 8);
    phase.store(2, Ordering::SeqCst);
    wait_until("its container", || {
        std::fs::read_to_string(&out).is_ok_and(|text| text.contains("behind it"))
    });
    life.stop()
        .assert_stderr_contains("the container engine is unreachable")
        .assert_stderr_contains("the container engine is back");
}

#[test]
fn omitted_text_of_a_removed_container_is_reported() {
    let now = || chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Nanos, true);
    let frame = |text: String| [&[1, 0, 0, 0, 0, 0, 0, text.len() as u8], text.as_bytes()].concat();
    for ended in [false, true] {
        let logs = AtomicUsize::new(0);
        let begun = now();
        let engine = MockEngine::with_containers(json!([container("aa11", "mcp-a", "a")]), move |path| {
            let head = &b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"[..];
            let gone = || Some(Reply::Json(404, json!({ "message": "No such container: aa11" })));
            match path.split('?').next().unwrap() {
                "/events" if path.contains("until") => None,
                "/events" if ended => {
                    let die = json!({ "Type": "container", "Action": "die", "Actor": { "ID": "aa11" } });
                    Some(Reply::Hang([head, die.to_string().as_bytes()].concat()))
                }
                "/events" => Some(Reply::Hang(head.to_vec())),
                "/containers/aa11/json" if ended && logs.load(Ordering::SeqCst) > 0 => gone(),
                "/containers/aa11/json" => Some(Reply::Json(
                    200,
                    json!({ "Id": "aa11", "Name": "/mcp-a", "State": { "Status": "running" } }),
                )),
                "/containers/aa11/logs" if logs.fetch_add(1, Ordering::SeqCst) > 0 => gone(),
                // The container exited while the engine was still sending the backlog.
                "/containers/aa11/logs" if ended => {
                    std::thread::sleep(Duration::from_millis(1200));
                    let log = frame(format!("{begun} one of many\n")).repeat(10_000);
                    Some(Reply::Bytes([head, &log].concat()))
                }
                // The container keeps running after the response ends.
                "/containers/aa11/logs" => {
                    Some(Reply::Bytes([head, &frame(format!("{} one\n", now()))].concat()))
                }
                _ => None,
            }
        });
        let dir = crate::harness::test_dir();
        let out = dir.path().join("out.ndjson");
        let pipeline = format!(
            "sources: {{ here: {{ docker: {{ all: true, read: api, events: true, host: '{}' }} }} }}\n\
             sinks: {{ out: {{ file: {{ path: '{}' }} }} }}\n",
            engine.host(),
            out.display()
        );
        let life =
            mcpp(["run", &crate::harness::write_file(dir.path(), "p.yaml", pipeline), "--data-dir=data"])
                .current_dir(dir.path())
                .start();
        wait_until("the loss", || {
            std::fs::read_to_string(&out)
                .is_ok_and(|text| text.contains("mcp-a was removed before its log could be read"))
        });
        life.stop();
    }
}

#[test]
fn past_events_are_emitted_once_and_in_order() {
    let happened = |id: &str, action: &str, second: u64| {
        let own = json!({ "name": format!("mcp-{id}"), "managed-by": "mcp-template", "exitCode": "3" });
        let attributes = if id == "other" { json!({ "name": "other" }) } else { own };
        let actor = json!({ "ID": id, "Attributes": attributes });
        let time = (1_700_000_000 + second) * 1_000_000_000;
        json!({ "Type": "container", "Action": action, "timeNano": time, "Actor": actor }).to_string()
    };
    let past = [
        happened("there", "start", 1),
        happened("gone", "start", 2),
        happened("other", "start", 3),
        happened("gone", "die", 5),
        happened("there", "exec_create: sh", 6),
        happened("gone", "destroy", 7),
        happened("there", "die", 8),
    ];
    let engine = MockEngine::with_containers(json!([container("there", "mcp-there", "a")]), move |path| {
        let head = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";
        match path.split('?').next().unwrap() {
            "/events" if path.contains("until") => {
                Some(Reply::Bytes(format!("{head}{}\n", past.join("\n")).into_bytes()))
            }
            "/containers/there/json" => Some(Reply::Json(
                200,
                json!({ "Id": "there", "Name": "/mcp-there", "State": { "Status": "exited" } }),
            )),
            "/containers/there/logs" => {
                let text = "2023-11-14T22:13:24.000000000Z said\n";
                let frame = [&[1, 0, 0, 0, 0, 0, 0, text.len() as u8], text.as_bytes()].concat();
                Some(Reply::Bytes([head.as_bytes(), &frame].concat()))
            }
            _ => None,
        }
    });
    let all = [
        "mcp-there started",
        "mcp-gone started",
        "said",
        "mcp-gone exited with code 3",
        "mcp-gone was removed",
        "mcp-there exited with code 3",
    ];
    let done = run(&engine, &["logs", "--all", "--events", "--format", "json"]).assert_code(0);
    assert_eq!(done.messages(), all);
    run(&engine, &["logs", "--all", "--events", "--since", "2023-11-14"]).assert_code(0);
    let since = |time: &str| engine.requests().iter().any(|path| path.contains(&format!("&since={time}")));
    assert!(since("0.") && since("1699920000."), "{:?}", engine.requests());

    let dir = crate::harness::test_dir();
    let pipeline = format!(
        "sources: {{ here: {{ docker: {{ all: true, events: true, host: '{}' }} }} }}\n\
         sinks: {{ out: {{ console: {{ format: json }} }} }}\n",
        engine.host()
    );
    let pipeline = crate::harness::write_file(dir.path(), "p.yaml", pipeline);
    for events in [5, 0] {
        let done =
            mcpp(["run", "--once", &pipeline, "--data-dir"]).args([dir.path()]).output().assert_code(0);
        let reported = done.json().iter().filter(|event| event.get("event.kind").is_some()).count();
        assert_eq!(reported, events);
    }
}
