//! `mcpp doctor`: its advice for real containers, and its other inputs.

use serde_json::{Value, json};

use crate::harness::calls::call;
use crate::harness::mock_engine::{MockEngine, Reply, log_response, to_bytes};
use crate::harness::{mcpp, services, test_dir, wait_for, write_file};

#[test]
#[ignore = "needs docker, podman"]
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
    let files = [("a.log", calls), ("b.log", "INFO running on stdio\n")];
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
fn without_labels_each_command_names_the_likely_servers() {
    let container = |name: &str| json!({ "Id": name, "Names": [format!("/{name}")], "Image": "app:1", "State": "running" });
    let engine = MockEngine::with_containers(json!([container("shop"), container("db")]), |path| {
        let is_servers_log = path.starts_with("/containers/shop/logs") && path.ends_with("tail=50");
        is_servers_log.then(|| Reply::Bytes(to_bytes(200, &json!("Starting MCP server"))))
    });
    let run = |words: &[&str]| mcpp(words).env("DOCKER_HOST", &engine.host()).output();

    run(&["metrics", "--format", "table"])
        .assert_stderr_contains("select them: mcpp metrics shop; the label mcpp.collect=true");
    let listed = run(&["list"]).assert_stderr_contains("showing 1 likely MCP server");
    assert!(listed.text().contains("shop") && !listed.text().contains("db"), "{}", listed.text());
    run(&["list", "--format", "json"]).assert_stderr_contains("showing 1 likely MCP server");
    assert!(run(&[]).text().contains("1 of 2 containers may be MCP servers"));
    let report = run(&["doctor", "--format", "json"])
        .assert_stderr_contains("showing 1 likely MCP server")
        .json_document();
    assert_eq!(
        Vec::from_iter(report["deployments"].as_array().unwrap().iter().map(|one| &one["deployment"])),
        ["shop"]
    );
}

#[test]
fn a_folders_project_outranks_the_labels_of_another() {
    let dir = test_dir();
    let container = |name: &str, labels: Value| json!({ "Id": name, "Names": [format!("/{name}")], "State": "running", "Labels": labels });
    let containers = json!([
        container(
            "local",
            json!({ "com.docker.compose.project": "here", "com.docker.compose.project.working_dir": dir.path() })
        ),
        container("foreign", json!({ "com.docker.compose.project": "there", "mcpp.collect": "true" })),
        container("single", json!({ "mcpp.collect": "true" })),
    ]);
    let read_by = |words: &[&str]| {
        let engine = MockEngine::with_containers(containers.clone(), |path| {
            match path.split('?').next()?.strip_prefix("/containers/")?.split_once('/')? {
                (name, "json") => Some(Reply::Json(
                    200,
                    json!({ "Id": name, "Name": name, "State": { "Status": "running" } }),
                )),
                (_, "logs") => Some(Reply::Bytes(log_response(0..1, 0, true))),
                _ => None,
            }
        });
        mcpp(words).env("DOCKER_HOST", &engine.host()).current_dir(dir.path()).output().assert_code(0);

        // The guess whether a container is a server reads its log without times.
        let reads = Vec::from_iter(engine.requests().into_iter().filter(|path| path.contains("timestamps")));
        let is_read = |name: &&str| reads.iter().any(|path| path.contains(&format!("/{name}/logs")));
        Vec::from_iter(["foreign", "local", "single"].into_iter().filter(is_read))
    };

    for command in [&["logs"][..], &["analyze"], &["query", "stats count()"]] {
        assert_eq!(read_by(&[command, &["--all"]].concat()), ["local", "single"], "{command:?}");
        assert_eq!(
            read_by(&[command, &["--all", "--format=json"]].concat()),
            ["local", "single"],
            "{command:?}"
        );
    }
}

#[test]
fn an_unreadable_input_is_an_error() {
    mcpp(["doctor", "--file", "none.log"]).output().assert_code(1).assert_stderr_contains("none.log");
}

#[test]
fn a_result_that_denies_its_success_is_named() {
    let mut relay = mcpp(["wrap", "--", "cat"]).start_open(true);
    let content = json!([{ "type": "text", "text": r#"{"success": false, "error": "no quota"}"# }]);
    let answer = json!({ "jsonrpc": "2.0", "id": 1, "result": { "content": content } });
    relay.write_stdin(format!("{}\n", call(1, "ship")).as_bytes());
    wait_for("the echo", || relay.stdout_so_far().contains("ship").then_some(()));
    relay.write_stdin(format!("{answer}\n").as_bytes());
    relay.close_stdin();

    let report = mcpp(["doctor", "-", "--format=json"]).stdin(relay.wait().stderr).output().json_document();
    let errors = &report["deployments"][0]["errors"];
    assert!(errors["partly"].as_str().unwrap().starts_with("1 result said `success: false`"), "{report}");
}

#[test]
#[ignore = "needs docker"]
fn a_server_on_its_containers_loopback_is_named() {
    let engine = services::docker();
    let container = engine
        .deployment("doctor", services::FASTMCP)
        .network("bridge")
        .option("--expose=8000")
        .command(["python3", "-m", "http.server", "8000", "--bind", "127.0.0.1"])
        .start();

    wait_for("the finding", || {
        let output =
            mcpp(["doctor", "--host", engine.host(), container.name()]).env("COLUMNS", "500").output();
        output.text().contains("listens on port 8000 only at its container's loopback address").then_some(())
    });
}

/// Like servers built with a Go SDK, it refuses other names than `localhost` on the loopback address.
const GUARDED_SERVER: &str = r#"
import http.server, json
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_local = self.connection.getsockname()[0].startswith("127.")
        is_refused = is_local and not self.headers["Host"].startswith("localhost")
        result = {"protocolVersion": "2025-11-25", "tools": [{"name": "add", "inputSchema": {"type": "object"}}]}
        result |= {"capabilities": {}, "serverInfo": {"name": "shop", "version": "1"}}
        body = "invalid Host header" if is_refused else json.dumps({"jsonrpc": "2.0", "id": request.get("id"), "result": result})
        self.send_response(403 if is_refused else 200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body.encode())
http.server.ThreadingHTTPServer(("0.0.0.0", 8000), Handler).serve_forever()
"#;

#[test]
#[ignore = "needs docker, python"]
fn a_client_that_uses_a_name_gets_through_the_advised_proxy() {
    let engine = services::docker();
    for (upstream, expected) in
        [("0.0.0.0", "gets through the proxy"), ("127.0.0.1", "use `--upstream http://0.0.0.0:8000`")]
    {
        let proxy =
            format!("/mcpp proxy --listen 0.0.0.0:18000 --upstream http://{upstream}:8000 -- python3 -c");
        let container = engine
            .deployment("doctor", services::FASTMCP)
            .network("bridge")
            .option(format!("--volume={}:/mcpp:ro", env!("CARGO_BIN_EXE_mcpp")))
            .command(proxy.split(' ').chain([GUARDED_SERVER]))
            .start();
        let clients = wait_for("the server", || {
            let output =
                mcpp(["doctor", "--format=json", "--host", engine.host(), container.name()]).output();
            let clients = output.json_document()["deployments"][0]["clients"].clone();
            clients["why"].as_str()?.contains(expected).then_some(clients)
        });
        assert_eq!(clients["get_through"] == true, upstream == "0.0.0.0");
    }
}
