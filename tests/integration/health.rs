//! The same troubled servers through `status`, `metrics`, the dashboard and `monitor`.

use std::net::TcpListener;

use serde_json::Value;

use crate::harness::containers::PrivateDaemon;
use crate::harness::services::{Container, ContainerBuilder, unique};
use crate::harness::tmux::Tmux;
use crate::harness::{mcpp, test_dir, wait_until, write_file};

const IDLE: &str = "trap 'exit 0' TERM; while :; do sleep 1 & wait $!; done";
const SETTINGS: &str = "
evaluation_interval: 1s
actions: { on_warning: alert }
defaults: { down: { for: 0s }, not_answering: { probes: 1, for: 0s, start_period: 0s, handshake: true }, log_disk: false }";

/// A server, and the story that every view is to tell about it.
struct Troubled {
    name: &'static str,
    script: &'static str,
    options: &'static [&'static str],
    /// The words of `status`, `metrics` and the dashboard, then its worst alert, which may be pending.
    words: &'static str,
    reason: &'static str,
}

const SERVERS: [Troubled; 10] = [
    Troubled {
        name: "crashed",
        script: "echo 'ERROR no database'; exit 3",
        options: &[],
        words: "critical 0 DOWN down:critical",
        reason: "ended with exit code 3",
    },
    Troubled {
        name: "ended",
        script: "echo 'tool_call: search'; exit 0",
        options: &[],
        words: "critical 0 DOWN down:critical",
        reason: "ended with exit code 0, and no stop request is known",
    },
    Troubled {
        name: "looping",
        script: "exit 1",
        options: &["--restart=always"],
        words: "critical 0 DOWN crash_loop:critical",
        reason: "crash loop, restarted",
    },
    Troubled {
        name: "unhealthy",
        script: "",
        options: &[
            "--health-cmd=echo token=hunter2hunter2; false",
            "--health-interval=10s",
            "--health-retries=1",
        ],
        words: "critical 0 DOWN health_critical:critical",
        reason: "its health check fails: token=***",
    },
    Troubled {
        name: "hung",
        script: "",
        options: &[],
        words: "critical 0 HANG not_answering:critical",
        reason: "runs but does not answer",
    },
    Troubled {
        name: "one-tool",
        script: r#"for i in $(seq 200); do echo "Tool 'read' completed in 1ms"; done
            for i in $(seq 8); do echo "Tool 'push' failed after 6ms: API 403"; done"#,
        options: &[],
        words: "warning 0.5 WARN tool_failing:critical",
        reason: "push fails, 8 of 8 since",
    },
    Troubled {
        name: "errors-only",
        script: r#"for i in $(seq 6); do echo "ERROR:fastmcp:Error calling tool 'create'"; done"#,
        options: &[],
        words: "warning 0.5 WARN tool_failing:critical",
        reason: "create fails, 6 times since",
    },
    Troubled {
        name: "misused",
        script: r#"for i in $(seq 18); do echo "Tool 'read' completed in 1ms"; done
            for i in $(seq 12); do echo "Tool 'read' failed after 1ms: 1 validation error for call[read]"; done"#,
        options: &[],
        words: "warning 0.5 WARN health_warning:warning",
        reason: "12 of 30 tool calls failed",
    },
    Troubled {
        name: "recovered",
        script: "echo >>/tmp/runs; [ $(wc -l </tmp/runs) -gt 3 ] || exit 1",
        options: &["--restart=always"],
        words: "warning 0.5 WARN health_warning:warning",
        reason: "restarted 3 times in the last 10 minutes",
    },
    Troubled {
        name: "by-hand",
        script: "",
        options: &[],
        words: "warning 0.5 WARN health_warning:warning",
        reason: "in the last 10 minutes",
    },
];

#[test]
#[ignore = "needs docker, tmux, root"]
fn every_view_tells_the_same_story_about_ten_troubled_servers() {
    // Other tests would displace the events of a shared engine.
    let mut daemon = PrivateDaemon::new();
    daemon.start(false);
    daemon.load_image();
    let (dir, group, engine) = (test_dir(), unique("g"), daemon.engine.clone());
    let never_answers = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/mcp", never_answers.local_addr().unwrap());
    let containers: Vec<Container> = SERVERS
        .iter()
        .map(|server| {
            let name = format!("{}-{group}", server.name);
            let builder =
                engine.shell(name, &format!("{}\n{IDLE}", server.script)).option("--stop-timeout=0");
            let builder = if server.name == "hung" { builder.label("mcpp.url", &url) } else { builder };
            server.options.iter().copied().fold(builder, ContainerBuilder::option).start()
        })
        .collect();
    (0..3).for_each(|_| containers[9].restart());
    let names: Vec<&str> = containers.iter().map(Container::name).collect();
    write_file(dir.path(), "alerts.yaml", SETTINGS);
    let command =
        |args: &[&str]| mcpp(args).args(&names).args(["--host", engine.host()]).current_dir(dir.path());
    let _monitor = command(&["monitor", "--alerts=alerts.yaml", "--data-dir=data"]).start();
    // Its own data directory has no alerts, so the screen shows only the dashboard's findings.
    let script =
        format!("$MCPP dashboard --alerts alerts.yaml --data-dir own --host {} '*-{group}'", engine.host());
    let tmux = Tmux::start(dir.path(), &script);
    tmux.resize(129, 50);

    // These two follow the servers, so they settle first. The others take a while to probe.
    wait_for_story(&names, 2, || {
        let screen = tmux.screen();
        move |name| {
            let row = screen.lines().find(|line| line.contains(name)).unwrap_or_default();
            (
                row.trim_start_matches('>').split_whitespace().next().unwrap_or_default().to_owned(),
                row.to_owned(),
            )
        }
    });
    wait_for_story(&names, 3, || {
        let listed = mcpp(["alerts", "--data-dir=data", "--format=json"]).current_dir(dir.path()).output();
        let listed: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        move |name| {
            let own = listed["alerts"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|one| one["labels"]["deployment"] == name);
            // A general warning may accompany the alert that pages.
            let worst = own.min_by_key(|one| one["labels"]["severity"].to_string()).unwrap_or(&Value::Null);
            let [rule, severity] =
                ["alertname", "severity"].map(|key| worst["labels"][key].as_str().unwrap_or_default());
            (format!("{rule}:{severity}"), worst["annotations"]["summary"].to_string())
        }
    });
    let (status, metrics) = std::thread::scope(|scope| {
        let json =
            |name| command(&[name, "--probe", "--format=json"]).output().assert_code(0).json_document();
        let status = scope.spawn(move || json("status"));
        let metrics = json("metrics");
        (status.join().unwrap(), metrics)
    });
    for (server, name) in SERVERS.iter().zip(names) {
        let find = |list: &Value, key| {
            list["deployments"].as_array().unwrap().iter().find(|one| one[key] == name).unwrap()["status"]
                .clone()
        };
        let (status, metric) = (find(&status, "deployment_id"), find(&metrics, "deployment"));
        let words = format!("{} {metric} ", status["health"].as_str().unwrap());
        assert!(server.words.starts_with(&words), "{name}: {words}");
        assert!(status["reasons"].to_string().contains(server.reason), "{status}");
    }
}

/// Waits until a view gives each server its word with the index `at`, and its reason. `look` returns the word and the
/// text by name.
fn wait_for_story<F: Fn(&str) -> (String, String)>(names: &[&str], at: usize, look: impl Fn() -> F) {
    let mut reported = Vec::new();
    wait_until("the view's agreement", || {
        let view = look();
        let told = SERVERS.iter().zip(names).map(|(server, name)| (server, view(name)));
        let wrong = told.filter(|(one, (word, text))| {
            one.words.split(' ').nth(at) != Some(word) || !text.contains(one.reason)
        });
        let wrong: Vec<_> = wrong.map(|(server, story)| (server.name, story)).collect();
        if reported != wrong {
            println!("{wrong:?}");
        }
        reported = wrong;
        reported.is_empty()
    });
}
