//! Scripts written for the platform's own client work unchanged against mcpp, through the Python package in `contrib`.
//!
//! The scripts in `fixtures/scripts` are verbatim copies from their author's page and call `python -m mcp_platform …`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::mock_server::MockServer;
use crate::harness::services::{self, Container};
use crate::harness::{mcp, test_dir, write_file};
use serde_json::json;

/// Server output with the lines that the scripts expect.
const PRINTS: &str = r#"
echo 'INFO: tool_call: read_file {"path": "/etc/hosts"}'
echo 'INFO: tool_duration: read_file 0.012s'
echo 'INFO: tool_call: read_file {}'
echo 'ERROR: tool_error: read_file no such file'
echo 'INFO: tool_call: list_folder'
echo 'WARNING: the disk is nearly full' >&2
echo 'ERROR: cannot write' >&2
sleep 600
"#;

/// Sets up a directory with the system Python as `python` and a minimal `prometheus_client` stub.
fn machine(dir: &Path) -> PathBuf {
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    let python = String::from_utf8(python.stdout).unwrap();
    std::os::unix::fs::symlink(python.trim(), dir.join("python")).unwrap();
    write_file(
        dir,
        "prometheus_client.py",
        r#"
class Metric:
    def __init__(self, name, help, labels):
        self.name = name

    def labels(self, **labels):
        self.of = " ".join(f"{key}={value}" for key, value in labels.items())
        return self

    def inc(self):
        print(self.name, self.of, "inc")

    def set(self, value):
        print(self.name, self.of, value)

    observe = set


Gauge = Counter = Histogram = Metric


def start_http_server(port):
    pass
"#,
    );
    dir.to_owned()
}

/// A `python` command with mcpp and the shim installed, connected to the test container engine.
fn python(machine: &Path) -> Command {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = format!("{}:{}", machine.display(), std::env::var("PATH").unwrap());
    let modules = [&root.join("contrib"), &root.join("fixtures/scripts"), machine];
    let modules: Vec<String> = modules.iter().map(|path| path.display().to_string()).collect();
    let mut command = Command::new(machine.join("python"));
    command
        .env("PATH", path)
        .env("PYTHONPATH", modules.join(":"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("PYTHONIOENCODING", "utf-8")
        .env("MCPP_BIN", env!("CARGO_BIN_EXE_mcpp"))
        .env_remove("DOCKER_CONTEXT");
    command
}

/// Runs a script against the container engine, asserts success and returns its output.
fn run(machine: &Path, args: &[&str]) -> String {
    let output = python(machine).args(args).env("DOCKER_HOST", services::docker().host()).output().unwrap();
    let reported = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {reported}");
    assert_eq!(reported, "", "{args:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Starts two deployments and waits for their output.
fn deployments() -> Vec<Container> {
    let docker = services::docker();
    let start = |template: &str| {
        let container = docker.deployment(template, services::BUSYBOX);
        container.command(["sh", "-c", PRINTS]).start()
    };
    let containers = vec![start("filesystem"), start("github")];
    for container in &containers {
        crate::harness::wait_until("the last lines", || {
            let (stdout, stderr) = container.logs([""; 0]);
            stdout.contains("list_folder") && stderr.contains("cannot write")
        });
    }
    containers
}

/// The expected analysis of a deployment.
fn analysis(name: &str) -> String {
    format!(
        "📊 Log Analysis for {name} (last 24h)\n📝 Total entries: 7\n❌ Errors: 2\n⚠️  Warnings: 1\n\
         \n🛠️  Tool Usage:\n   read_file: 2 calls\n   list_folder: 1 calls\n"
    )
}

fn script(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/scripts").join(name);
    path.to_str().unwrap().to_owned()
}

#[test]
#[ignore = "needs docker, python"]
fn log_analyzer_reports_one_or_all_deployments() {
    let directory = test_dir();
    let machine = machine(directory.path());
    let containers = deployments();
    let name = containers[0].name();
    assert_eq!(run(&machine, &[&script("log_analyzer.py"), name]), analysis(name));
    let all = run(&machine, &[&script("log_analyzer.py")]);
    for container in &containers {
        assert!(all.contains(&analysis(container.name())), "{} is not in\n{all}", container.name());
    }
}

#[test]
#[ignore = "needs docker, python"]
fn the_metrics_script_collects_status_and_tools() {
    let directory = test_dir();
    let machine = machine(directory.path());
    let containers = deployments();
    let all = run(&machine, &["-c", "import custom_metrics; custom_metrics.collect_metrics()"]);
    for (container, template) in containers.iter().zip(["filesystem", "github"]) {
        let of = format!("deployment={}", container.name());
        let lines: Vec<&str> = all.lines().filter(|line| line.contains(&of)).collect();
        let count = |start: &str| lines.iter().filter(|line| line.starts_with(start)).count();
        let of_tool = |metric: &str, tool: &str| count(&format!("{metric} {of} tool={tool} "));
        // A warning: one call of three has failed.
        assert_eq!(count(&format!("mcp_deployment_status {of} template={template} 0.5")), 1, "{all}");
        let value = |metric: &str| -> f64 {
            let start = format!("{metric} {of} ");
            let line = lines.iter().find_map(|line| line.strip_prefix(&start));
            line.unwrap_or_else(|| panic!("no {metric} in\n{all}")).parse().unwrap()
        };
        assert!(value("mcp_deployment_uptime_seconds") >= 0.0);
        assert!(value("mcp_deployment_memory_bytes") > 0.0);
        assert!(value("mcp_deployment_cpu_percent") >= 0.0);
        assert_eq!(of_tool("mcp_tool_calls_total", "read_file"), 2, "{all}");
        assert_eq!(of_tool("mcp_tool_calls_total", "list_folder"), 1, "{all}");
        assert_eq!(of_tool("mcp_tool_errors_total", "read_file"), 1, "{all}");
        let took = format!("mcp_tool_duration_seconds {of} tool=read_file 0.012");
        assert!(lines.contains(&took.as_str()), "{all}");
    }
    // mcpp's own counts agree.
    for (container, template) in containers.iter().zip(["filesystem", "github"]) {
        let metrics = ["metrics", container.name(), "--output", "prometheus"];
        let done = crate::harness::mcpp(metrics)
            .env("DOCKER_HOST", services::docker().host())
            .output()
            .assert_code(0);
        for (metric, tool, value) in [
            ("mcp_tool_calls_total", "read_file", "2"),
            ("mcp_tool_calls_total", "list_folder", "1"),
            ("mcp_tool_errors_total", "read_file", "1"),
            ("mcp_tool_duration_seconds_count", "read_file", "1"),
            ("mcp_tool_duration_seconds_sum", "read_file", "0.012"),
        ] {
            let line = format!(
                "{metric}{{deployment=\"{}\",template=\"{template}\",tool=\"{tool}\"}} {value}",
                container.name()
            );
            assert!(done.text().lines().any(|found| found == line), "{line} is not in\n{}", done.text());
        }
        let status = format!("mcp_deployment_status{{deployment=\"{}\",", container.name());
        assert!(done.text().lines().any(|line| line.starts_with(&status) && line.ends_with(" 0.5")));
    }
}

#[test]
#[ignore = "needs docker, python"]
fn alert_script_reports_failed_and_degraded_deployments() {
    let directory = test_dir();
    let machine = machine(directory.path());
    // Stub the alert's recipient.
    write_file(
        &machine,
        "requests.py",
        "def post(url, json):\n    print(url, __import__('json').dumps(json))\n",
    );
    let smtp = "class SMTP:\n    def __init__(self, server, port):\n        self.to = f'{server}:{port}'\n\
                \x20   def send_message(self, msg):\n        print(self.to, msg['Subject'], msg.get_payload().replace('\\n', ' '))\n\
                \x20   def quit(self):\n        pass\n";
    write_file(&machine, "smtplib.py", smtp);
    let config = json!({
        "slack_webhook": "http://slack.test/hook", "pagerduty_key": "key",
        "email": { "from": "a@b.test", "to": "c@d.test", "smtp_server": "mail.test", "smtp_port": 25 },
    });
    let config = write_file(&machine, "alert-config.json", config.to_string());
    let troubled = deployments();
    let failed =
        services::docker().deployment("broken", services::BUSYBOX).command(["sh", "-c", "exit 3"]).start();
    assert_eq!(failed.wait(), 3);
    let script = format!("import alert_manager; alert_manager.AlertManager('{config}').check_deployments()");
    let reported = run(&machine, &["-c", &script]);
    let notices = |to: &str, of: &str, what: &str| {
        reported.lines().any(|line| line.starts_with(to) && line.contains(of) && line.contains(what))
    };
    for to in ["http://slack.test/hook", "mail.test:25", "https://events.pagerduty.com/v2/enqueue"] {
        assert!(notices(to, failed.name(), "critical"), "{to} is not told of {}:\n{reported}", failed.name());
    }
    for to in ["http://slack.test/hook", "mail.test:25"] {
        assert!(
            notices(to, troubled[0].name(), "warning"),
            "{to} is not told of {}:\n{reported}",
            troubled[0].name()
        );
    }
}

#[test]
#[ignore = "needs docker, python"]
fn the_benchmark_finds_the_tools_of_a_deployment() {
    let directory = test_dir();
    let machine = machine(directory.path());
    // The script imports this module but does not use it.
    write_file(&machine, "requests.py", "");
    let tools = ["read_file", "list_folder", "delete"].map(|name| json!({ "name": name }));
    let server = MockServer::start(move |requests| mcp::handle_request(requests, &json!(tools)));
    let deployment = services::docker().deployment("filesystem", services::BUSYBOX);
    let deployment = deployment.label("mcpp.url", &format!("{}/mcp", server.url()));
    let container = deployment.command(["sleep", "600"]).start();
    let reported = run(&machine, &[&script("benchmark.py"), container.name(), "1"]);
    for part in ["Benchmarking 3 tools for 1s", "read_file:\n   Calls: ", "delete:\n   Calls: ", "Memory: "] {
        assert!(reported.contains(part), "{part} is not in\n{reported}");
    }
}

#[test]
#[ignore = "needs python"]
fn output_and_exit_code_pass_through() {
    let directory = test_dir();
    let machine = machine(directory.path());
    let call = |args: &[&str]| python(&machine).args(["-m", "mcp_platform"]).args(args).output().unwrap();
    let version = call(&["--version"]);
    assert!(version.status.success() && version.stdout.starts_with(b"mcpp "));
    let wrong = call(&["logs", "--no-such-flag"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(wrong.stdout.is_empty() && !wrong.stderr.is_empty());

    let missing = python(&machine).args(["-m", "mcp_platform"]).env("MCPP_BIN", "/nonexistent/mcpp").output();
    let missing = missing.unwrap();
    assert_eq!(missing.status.code(), Some(126));
    assert!(String::from_utf8_lossy(&missing.stderr).contains("/nonexistent/mcpp"));
}

#[test]
#[ignore = "needs docker, python"]
fn scripts_find_calls_in_other_notations() {
    let directory = test_dir();
    let machine = machine(directory.path());
    let prints = "echo \"INFO Tool 'scan' completed in 250ms\"; echo \"INFO Tool 'scan' failed after 4ms: lid is open\"; \
                  echo 'INFO tool_duration: fax 12ms'; echo 'INFO unknown key tool_call:'";
    let container =
        services::docker().deployment("office", services::BUSYBOX).command(["sh", "-c", prints]).start();
    container.wait();
    let analysis = run(&machine, &[&script("log_analyzer.py"), container.name()]);
    assert!(analysis.ends_with("Tool Usage:\n   scan: 2 calls\n"), "{analysis}");
    let all = run(&machine, &["-c", "import custom_metrics; custom_metrics.collect_tool_metrics()"]);
    for (metric, sample) in
        [("errors_total", "scan inc"), ("duration_seconds", "scan 0.25"), ("duration_seconds", "fax 0.012")]
    {
        let line = format!("mcp_tool_{metric} deployment={} tool={sample}\n", container.name());
        assert_eq!(all.matches(&line).count(), 1, "{line} in\n{all}");
    }
}

#[test]
#[ignore = "needs docker, python"]
fn the_platforms_flags_are_translated() {
    let directory = test_dir();
    let machine = machine(directory.path());
    let template = services::unique("office");
    let server = MockServer::start(|requests| {
        mcp::handle_request(requests, &json!([{ "name": "scan", "inputSchema": { "type": "object" } }]))
    });
    let docker = services::docker();
    let deployment = || docker.deployment(&template, services::BUSYBOX);
    let running =
        deployment().label("mcpp.url", &format!("{}/mcp", server.url())).command(["sleep", "600"]).start();
    let stopped = deployment().command(["false"]).start();
    stopped.wait();
    let shim = |line: &str| {
        run(&machine, &["-m", "mcp_platform"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    };
    for (line, expected) in [
        (&*format!("--backend docker list-deployments --template {template} --format grouped"), [true, true]),
        ("-v list-deployments --all --status=stopped --format json", [false, true]),
        ("list-deployments --template no-such-template", [false, false]),
        ("--backend=podman list --deployed --backend docker", [true, false]),
    ] {
        let listed = shim(line);
        assert_eq!([&running, &stopped].map(|one| listed.contains(one.name())), expected, "{line}");
    }
    assert!(shim(&format!("list-tools {} --force-refresh", running.name())).contains("scan"));
}

#[test]
#[ignore = "needs python"]
fn the_platforms_own_program_is_skipped() {
    use std::os::unix::fs::PermissionsExt;
    let directory = test_dir();
    let machine = machine(directory.path());
    let client =
        write_file(&machine, "mcpp", "#!/usr/bin/env python\nfrom mcp_platform import main\nmain()\n");
    std::fs::set_permissions(client, std::fs::Permissions::from_mode(0o755)).unwrap();
    let binaries = Path::new(env!("CARGO_BIN_EXE_mcpp")).parent().unwrap();
    for (second, code) in [(binaries, 0), (&*machine, 127)] {
        let mut command = python(&machine);
        command.env_remove("MCPP_BIN").env("PATH", std::env::join_paths([&*machine, second]).unwrap());
        let output = command.args(["-m", "mcp_platform", "--version"]).output().unwrap();
        assert_eq!(output.status.code(), Some(code));
    }
}
