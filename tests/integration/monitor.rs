//! `mcpp monitor` with containers that crash, hang, fill their memory and are stopped by hand.

use serde_json::Value;

use crate::alerts::{DOCUMENTED, backtest, firing};
use crate::faults::Disk;
use crate::harness::containers::PrivateDaemon;
use crate::harness::scrape::{get, port};
use crate::harness::services::{Container, ContainerBuilder, Engine, docker, podman, unique};
use crate::harness::{Process, TestDir, mcpp, test_dir, wait_for, wait_until, write_file};

const RESTARTING: &str = "
actions: { on_failure: restart, max_restarts: 2, restart_delay: 100ms }
defaults: { down: { for: 0s }, not_answering: { probes: 1, for: 0s, start_period: 0s, handshake: true }, log_disk: false }";
/// Waits until [`trigger`] is called.
const AWAIT_TRIGGER: &str = "[ -e /tmp/go ] || { mkfifo /tmp/go; read x </tmp/go; }";

/// The containers of one test, which share a template.
struct Fleet {
    engine: Engine,
    template: String,
    dir: TestDir,
}

impl Fleet {
    fn new(engine: Engine, settings: &str) -> Fleet {
        let fleet = Fleet { engine, template: unique("monitored"), dir: test_dir() };
        fleet.configure(settings);
        fleet
    }

    fn configure(&self, settings: &str) {
        write_file(self.dir.path(), "alerts.yaml", format!("evaluation_interval: 1s\n{settings}"));
    }

    fn shell(&self, script: &str) -> ContainerBuilder {
        let builder = self.engine.shell(unique("server"), script).option("--stop-timeout=1");
        builder.label("template", &self.template).label("team", "search")
    }

    fn monitor(&self, flags: &[&str]) -> Process {
        mcpp(["monitor", &self.template, "--alerts=alerts.yaml", "--data-dir=data", "--format=json"])
            .args(["--host", self.engine.host()])
            .args(flags)
            .current_dir(self.dir.path())
            .start()
    }

    fn wait_until_polled(&self, container: &Container) {
        self.wait_until_saved(|state| state.contains(container.id()));
    }

    fn wait_until_saved(&self, holds: impl Fn(&str) -> bool) {
        let state = self.dir.path().join("data/monitor/alerts/state.json.zst");
        wait_until("a poll", || {
            let json = std::fs::File::open(&state).and_then(zstd::decode_all).unwrap_or_default();
            holds(&String::from_utf8_lossy(&json))
        });
    }
}

fn trigger(container: &Container) {
    // The container may exit before this command does.
    container.exec([
        "sh",
        "-c",
        "until [ -e /tmp/go ]; do sleep 0.1; done; (sleep 0.5; echo >/tmp/go) >/dev/null 2>&1 &",
    ]);
}

/// The timeline entries of a kind that contain all `parts`.
fn entries(monitor: &Process, event: &str, parts: &[&str]) -> Vec<Value> {
    let text = monitor.stdout_so_far();
    let lines = text.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
    lines
        .filter_map(|line| serde_json::from_str(line).ok())
        .filter(|one: &Value| one["event"] == event)
        .collect()
}

fn wait_for_entry(monitor: &Process, event: &str, parts: &[&str]) -> Value {
    wait_for(&format!("{event} {parts:?}"), || entries(monitor, event, parts).pop())
}

#[test]
#[ignore = "needs docker"]
fn one_call_containers_count_page_and_show_as_their_template() {
    let fleet = Fleet::new(docker(), "defaults: { down: { for: 0s }, log_disk: false, mcpp_blind: false }");
    let (template, host) = (&fleet.template, fleet.engine.host());
    let pipeline = format!(
        "{{ name: monitor, sources: {{ all: {{ docker: {{ targets: [{template}], host: '{host}' }} }} }},
        stages: [parse: auto, extract: tools], alerts: alerts.yaml, sinks: {{ out: {{ file: {{ path: out }} }},
        counts: {{ stages: [metrics: tools], prometheus: {{ listen: '127.0.0.1:0' }} }} }} }}"
    );
    write_file(fleet.dir.path(), "pipeline.yaml", pipeline);
    let command = |args: &[&str]| mcpp(args.iter().copied()).current_dir(fleet.dir.path());
    let json = |args: &[&str]| -> Value {
        let output = command(args).args(["--format=json", "--host", host]).output();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    };
    let run = command(&["run", "--data-dir=data", "pipeline.yaml"]).start();
    let script = format!("echo \"Tool 'search' failed after 2ms: no token\"; {AWAIT_TRIGGER}");
    let call = |_| fleet.shell(&script).option("--interactive").option("--rm").start();
    let calls: Vec<_> = (0..5).map(call).collect();

    let status = json(&["status", template]);
    assert_eq!(
        (&status["deployment_id"], &status["tool_calls"]["errors"]),
        (&(**template).into(), &5.into())
    );
    let read = |file: &str| std::fs::read_to_string(fleet.dir.path().join(file)).unwrap_or_default();
    let alerts = || read("data/monitor/alerts/status.json");
    wait_until("the alert", || alerts().contains(&format!("{template}: search fails, 5 of 5")));
    fleet.wait_until_saved(|state| state.contains(&format!("template:{template}")));
    calls.iter().for_each(trigger);
    wait_until("the removal", || {
        fleet.engine.cli(["ps", "-aq", &format!("-f=label=template={template}")]).is_empty()
    });
    let metrics = json(&["metrics", template, "--data-dir=data"]);
    let row = &metrics["deployments"][0];
    assert_eq!((&row["deployment"], &row["tool_calls"]), (&(**template).into(), &5.into()), "{metrics}");
    for one in &calls {
        assert!(read("out").contains(&format!(r#""deployment":"{}""#, one.name())));
        fleet.wait_until_saved(|state| !state.contains(one.name()) && !state.contains(one.id()));
    }
    assert!(!alerts().contains(r#""alertname":"down""#), "{}", alerts());
    run.stop().assert_code(0);
}

#[test]
#[ignore = "needs docker"]
fn quiet_container_keeps_its_series_until_it_is_removed() {
    let (fleet, port) = (Fleet::new(docker(), ""), port());
    let [stopped, removed] =
        [(); 2].map(|()| fleet.shell("echo \"Tool 'x' completed in 2ms\"; sleep 900").start());
    let pipeline = format!(
        "{{ sources: {{ all: {{ docker: {{ targets: [{}], host: '{}' }} }} }}, stages: [parse: auto, extract: tools],
        sinks: {{ counts: {{ stages: [metrics: {{ idle: 1ms }}], prometheus: {{ listen: '127.0.0.1:{port}' }} }} }} }}",
        fleet.template,
        fleet.engine.host()
    );
    write_file(fleet.dir.path(), "pipeline.yaml", pipeline);
    let run = mcpp(["run", "--data-dir=data", "pipeline.yaml"]).current_dir(fleet.dir.path()).start();
    let series = |one: &Container| format!("mcp_tool_calls_total{{deployment=\"{}\"", one.name());
    let names = [series(&stopped), series(&removed)];
    let shown = || get(port, "/metrics").map(|text| names.each_ref().map(|name| text.contains(name)));
    wait_until("both series", || shown() == Some([true, true]));
    stopped.kill();
    removed.remove();
    wait_until("the expiry", || shown() == Some([true, false]));
    run.stop().assert_code(0);
}

fn restarts_a_crash_but_not_a_stop(engine: Engine) {
    let fleet = Fleet::new(engine, RESTARTING);
    let script = format!(
        "{AWAIT_TRIGGER}; echo 'ERROR cache is cold'; echo \"ERROR no database x$RANDOM\"; sleep 1; exit 3"
    );
    let (crashing, without_policy) = (fleet.shell(&script).start(), fleet.shell("sleep 900").start());
    let stopped = fleet.shell("sleep 900").option("--restart=unless-stopped").start();
    let monitor = fleet.monitor(&[]);
    fleet.wait_until_polled(&stopped);
    fleet.engine.cli(["stop", stopped.id(), without_policy.id()]);
    trigger(&crashing);

    let alert = wait_for_entry(&monitor, "firing", &["gave up after 2 restarts, ended with exit code 3"]);
    let cause = alert["annotations"]["description"].as_str().unwrap();
    assert!(cause.starts_with("no database x") && cause.contains("(×"), "{alert}");
    assert_eq!(alert["labels"]["team"], "search");
    assert_eq!(crashing.logs::<&str>([]).0.matches("no database").count(), 3);
    wait_for_entry(&monitor, "firing", &[&format!("{}: stopped by request", stopped.name())]);
    assert_eq!([&stopped, &without_policy].map(|one| one.inspect("{{.State.Running}}")), ["false"; 2]);
    crashing.remove();
    wait_for_entry(&monitor, "resolved", &["restarts_exhausted", "was removed"]);
    assert_eq!(entries(&monitor, "restarted", &[]).len(), 2);
    monitor.stop().assert_code(0);
}

#[test]
#[ignore = "needs docker"]
fn docker_restarts_a_crash_up_to_the_limit_but_not_a_stop() {
    restarts_a_crash_but_not_a_stop(docker());
}

#[test]
#[ignore = "needs podman"]
fn podman_restarts_a_crash_up_to_the_limit_but_not_a_stop() {
    restarts_a_crash_but_not_a_stop(podman());
}

#[test]
#[ignore = "needs docker"]
fn hung_and_unhealthy_servers_are_restarted_except_in_a_dry_run() {
    let fleet = Fleet::new(docker(), RESTARTING);
    // Both work from their second run on.
    let script = "[ -e /tmp/ran ] && exec httpd -f -p 8000; touch /tmp/ran; exec nc -ll -p 8000 -e sleep 900";
    let hung = fleet.shell(script).network("bridge").option("--expose=8000").start();
    let unhealthy = fleet.shell("[ -e /tmp/ran ] && touch /tmp/ok; touch /tmp/ran; sleep 900");
    let options = [
        "--health-cmd=echo password=hunter2hunter2; test -e /tmp/ok",
        "--health-interval=3s",
        "--health-retries=1",
    ];
    let unhealthy = options.into_iter().fold(unhealthy, ContainerBuilder::option).start();
    let starts = || [&hung, &unhealthy].map(|one| one.inspect("{{.State.StartedAt}}"));
    let before = starts();

    let dry_run = fleet.monitor(&["--dry-run"]);
    wait_for_entry(&dry_run, "would_restart", &[hung.name(), "does not answer"]);
    wait_for_entry(&dry_run, "would_restart", &[unhealthy.name(), "health check fails: password=***"]);
    dry_run.stop().assert_code(0);
    assert_eq!(starts(), before);
    assert!(!fleet.dir.path().join("data").exists());

    let monitor = fleet.monitor(&[]);
    wait_for_entry(&monitor, "resolved", &[hung.name(), "answers again"]);
    wait_for_entry(&monitor, "resolved", &[unhealthy.name(), "has recovered"]);
}

#[test]
#[ignore = "needs docker"]
fn the_documented_rules_fire_and_a_reload_resolves_removed_ones() {
    let at_once = DOCUMENTED.replace("for: 5m", "for: 1s").replace("for: 10m", "for: 1s");
    let fleet = Fleet::new(docker(), &at_once.replace("> 1\n", "> 0.01\n"));
    let errors = "for i in $(seq 99); do echo 'tool_error: search timeout'; done";
    let busy =
        fleet.shell(&format!("dd if=/dev/zero of=/dev/shm/f bs=1M count=20; {errors}; sleep 900")).start();
    let greedy = fleet.shell("exec dd if=/dev/zero of=/dev/null bs=200M count=1");
    let options = ["--memory=32m", "--memory-swap=32m", "--restart=always"];
    let greedy = options.into_iter().fold(greedy, ContainerBuilder::option).start();
    let monitor = fleet.monitor(&[]);
    wait_for_entry(&monitor, "firing", &[&format!("MCP deployment {} is down", greedy.name())]);
    wait_for_entry(&monitor, "firing", &[greedy.name(), "crash loop", "out of memory"]);
    wait_for_entry(&monitor, "firing", &[&format!("High memory usage for {}", busy.name())]);
    wait_for_entry(&monitor, "firing", &[&format!("High error rate for {}", busy.name())]);
    fleet.monitor(&[]).wait().assert_code(1).assert_stderr_contains("already running");

    fleet.configure("defaults: { log_disk: { percent: 0, log_size: 1KiB } }");
    monitor.signal("HUP");
    wait_for_entry(&monitor, "firing", &[busy.name(), "its log has grown"]);
    wait_for_entry(&monitor, "firing", &["% full"]);
    assert!(!firing(fleet.dir.path()).concat().contains("High"));
}

#[test]
#[ignore = "needs docker"]
fn a_recorded_incident_has_the_same_timeline_live_and_in_the_backtest() {
    let rules = "
defaults: { tool_failing: { within: 6s }, log_disk: false, mcpp_blind: false }
alerts:
  - { name: quota, logs: 'message contains \"quota\"', more_than: 3, within: 4s, by: [deployment] }
  - { name: errors, condition: 'rate(mcp_tool_errors_total[5s]) > 0.1', for: 2s }";
    let fleet = Fleet::new(docker(), rules);
    // A log that is never idle makes the log clock wait for a slow reader.
    let ticks = "while sleep 0.2; do echo 'INFO tick'; done";
    let failures =
        "for i in $(seq 6); do echo 'tool_call: search'; echo 'tool_error: search over quota'; done";
    let server = fleet.shell(&format!("{ticks} & {AWAIT_TRIGGER}; {failures}; wait")).start();
    let _silent = fleet.shell("sleep 900").start();
    let monitor = fleet.monitor(&[]);
    fleet.wait_until_polled(&server);
    // Idle logs and replayed container events must not hold back the log clock of a second run.
    monitor.stop().assert_code(0);
    let monitor = fleet.monitor(&[]);
    trigger(&server);
    wait_until("the end of the incident", || entries(&monitor, "resolved", &[]).len() == 3);
    let live = monitor.stop().assert_code(0).json();

    let export =
        mcpp(["logs", server.name(), "--format=json", "--host", fleet.engine.host()]).output().stdout;
    let tested = backtest(fleet.dir.path(), &format!("evaluation_interval: 1s{rules}"), export);
    let [live, tested] = [live, tested].map(|mut timeline| {
        // The id of an incident depends on the container's team, which an export lacks.
        for annotations in timeline.iter_mut().filter_map(|one| one.get_mut("annotations")?.as_object_mut()) {
            annotations.remove("mcpp_incident");
        }
        let transitions = timeline.iter().filter(|one| one["event"] != "would_send");
        transitions
            .map(|one| ["time", "event", "rule", "annotations"].map(|key| one[key].to_string()))
            .collect::<Vec<_>>()
    });
    assert_eq!(live, tested);
}

#[test]
#[ignore = "needs docker, root"]
fn an_engine_restart_is_reported_with_the_servers_that_it_leaves_down() {
    let mut daemon = PrivateDaemon::new();
    daemon.start(false);
    daemon.load_image();
    let settings =
        "defaults: { down: { for: 0s }, mcpp_blind: { engine_for: 1s, gaps: false }, log_disk: false }";
    let fleet = Fleet::new(daemon.engine.clone(), settings);
    let server = fleet.shell("[ -e /tmp/ran ] && sleep 900; touch /tmp/ran; exit 1").start();
    let serving = "trap 'exit 0' TERM; while :; do echo 'tool_call: search'; sleep 1 & wait $!; done";
    let (polite, removed) = (fleet.shell(serving).start(), fleet.shell(serving).option("--rm").start());
    let monitor = fleet.monitor(&[]);
    wait_for_entry(&monitor, "firing", &[server.name(), "down since"]);
    fleet.wait_until_saved(|state| state.matches(r#""has_served":true"#).count() == 2);
    daemon.stop();
    wait_for_entry(&monitor, "firing", &["cannot reach the container engine"]);
    daemon.start(false);
    wait_for_entry(&monitor, "resolved", &["reaches the container engine again"]);
    wait_for_entry(&monitor, "firing", &[polite.name(), "exit code 0, and no stop request is known"]);
    wait_for_entry(&monitor, "firing", &[removed.name(), "was removed"]);
    assert!(entries(&monitor, "resolved", &["down since"]).is_empty());
    server.start();
    wait_for_entry(&monitor, "resolved", &["runs again"]);
}

#[test]
#[ignore = "needs podman"]
fn the_suggested_commands_work_as_printed() {
    let fleet = Fleet::new(podman(), "defaults: { log_disk: false, mcpp_blind: false }");
    let _server =
        fleet.shell("for i in $(seq 6); do echo 'tool_error: search over quota'; done; sleep 900").start();
    let monitor = mcpp(["monitor", &fleet.template, "--alerts=alerts.yaml", "--data-dir=data"]);
    let monitor = monitor.args(["--host", fleet.engine.host()]).current_dir(fleet.dir.path()).start();
    wait_until("the alert", || monitor.stdout_so_far().contains("/data\n"));
    let text = monitor.stdout_so_far();
    for (caption, expected) in [("See:", "over quota"), ("Silence:", "(1 firing)")] {
        let command = text.lines().find_map(|line| line.trim().strip_prefix(caption)).unwrap();
        let out = mcpp(command.split_whitespace().skip(1)).output();
        assert!(out.assert_code(0).text().contains(expected), "{command}");
    }
}

#[test]
#[ignore = "needs docker, root"]
fn log_rules_fire_while_the_data_disk_is_full() {
    let fleet = Fleet::new(docker(), "");
    let data = fleet.dir.path().join("data");
    let _disk = Disk::new(data.clone(), "1m");
    let errors = "while sleep 0.2; do echo 'tool_error: search timeout'; done";
    let server = fleet.shell(&format!("{AWAIT_TRIGGER}; {errors}")).start();
    let monitor = fleet.monitor(&[]);
    fleet.wait_until_polled(&server);
    let mut filler = std::fs::File::create(data.join("filler")).unwrap();
    let mut fill = || std::io::copy(&mut std::io::repeat(0), &mut filler).unwrap_err();
    wait_until("a listing that reports the full disk", || {
        fill();
        let listed = mcpp(["alerts", "--data-dir"]).args([&data]).output();
        listed.stderr.contains("whether the disk is full")
    });
    trigger(&server);
    wait_for("the alert", || {
        fill();
        entries(&monitor, "firing", &["search fails"]).pop()
    });
}

#[test]
#[ignore = "needs docker"]
fn a_logs_rule_groups_by_the_team_of_the_deployment() {
    let rules = "team_label: owner\nalerts: [{ name: errors, logs: level >= ERROR, by: [team] }]";
    let fleet = Fleet::new(docker(), rules);
    let errors = r#"while sleep 0.2; do echo 'ERROR no'; echo '{"level":"error","team":"red"}'; done"#;
    let _server = fleet.shell(errors).option("--label=owner=blue").start();
    let monitor = fleet.monitor(&[]);
    wait_for_entry(&monitor, "firing", &["blue: errors"]);
    wait_for_entry(&monitor, "firing", &["red: errors"]);
}

#[test]
#[ignore = "needs docker"]
fn a_restart_whose_start_has_failed_is_repeated() {
    let fleet = Fleet::new(docker(), &RESTARTING.replace("max_restarts: 2", "max_restarts: 99"));
    let gateway = fleet.engine.shell(unique("gateway"), "exec sleep 900").start();
    let options = ["--health-cmd=test ! -e /tmp/bad", "--health-interval=1s", "--health-retries=1"];
    let server = fleet.shell("rm -f /tmp/bad; sleep 900").network(format!("container:{}", gateway.id()));
    let server = options.into_iter().fold(server, ContainerBuilder::option).start();
    let monitor = fleet.monitor(&[]);
    gateway.kill();
    server.exec(["touch", "/tmp/bad"]);
    wait_for_entry(&monitor, "restart_failed", &[server.name()]);
    gateway.start();
    wait_for_entry(&monitor, "restarted", &[server.name()]);
}

#[test]
#[ignore = "needs docker"]
fn status_and_the_page_quote_the_log_of_a_server_that_answers_only_500() {
    let fleet = Fleet::new(
        docker(),
        "defaults: { not_answering: { probes: 1, for: 0s, start_period: 0s, handshake: true } }",
    );
    let [broken, locked] = ["500 Internal Server Error", "401 Unauthorized"].map(|status| {
        let answer = format!(r"read request; echo 'ERROR no pool' >/proc/1/fd/2; printf 'HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n'; sleep 1");
        let script = format!("cat >/tmp/answer <<'END'\n{answer}\nEND\nexec nc -ll -p 8000 -e sh /tmp/answer");
        fleet.shell(&script).network("bridge").option("--expose=8000").option("--init").start()
    });
    let status = |one: &Container, flag: &str| {
        let command = mcpp(["status", one.name(), flag, "--health-only", "--host", fleet.engine.host()]);
        command.current_dir(fleet.dir.path()).output().text().to_owned()
    };
    for flag in ["--format=text", "--format=json", "--probe"] {
        wait_until("a failed probe with its cause", || {
            let shown = status(&broken, flag);
            shown.to_lowercase().contains("critical")
                && shown.contains("returned 500")
                && shown.contains("no pool")
        });
    }
    let monitor = fleet.monitor(&[]);
    wait_for_entry(&monitor, "firing", &[broken.name(), "fails its probe", "returned 500"]);
    wait_until("the alert's cause", || {
        mcpp(["alerts", "--data-dir=data", "--format=json"])
            .current_dir(fleet.dir.path())
            .output()
            .text()
            .contains("no pool")
    });
    assert!(entries(&monitor, "firing", &[locked.name()]).is_empty());
}

#[test]
#[ignore = "needs docker"]
fn a_monitor_confirms_the_probe_that_status_has_missed() {
    let fleet = Fleet::new(docker(), "defaults: { not_answering: { probes: 1, for: 0s, start_period: 0s } }");
    let hung = fleet.shell("exec nc -ll -p 8000 -e sleep 900").network("bridge").option("--expose=8000");
    let hung = hung.option("--init").start();
    let health = || {
        let command =
            mcpp(["status", hung.name(), "--data-dir=data", "--format=json", "--host", fleet.engine.host()]);
        command.current_dir(fleet.dir.path()).output().json_document()["status"]["health"].clone()
    };
    wait_until("a missed probe", || health() == "warning");

    let monitor = fleet.monitor(&[]);
    wait_for_entry(&monitor, "firing", &[hung.name(), "does not answer"]);
    wait_until("the confirmation", || health() == "critical");
}

#[test]
#[ignore = "needs docker"]
fn a_monitor_reports_the_lost_log_only_of_a_container_that_it_still_selects() {
    for is_selected in [true, false] {
        let mut fleet = Fleet::new(docker(), "");
        let removed = fleet.shell("echo ready; exec sleep 900").start();
        let first = fleet.monitor(&[]);
        fleet.wait_until_polled(&removed);
        first.stop();
        let name = removed.name().to_owned();
        removed.remove();

        if !is_selected {
            fleet.template = unique("monitored");
        }
        let other = fleet.shell("exec sleep 900").start();
        let second = fleet.monitor(&[]);
        fleet.wait_until_polled(&other);
        if is_selected {
            wait_for_entry(&second, "firing", &["gap in the log"]);
            continue;
        }
        let done = second.stop();
        let said = format!("{}{}", done.text(), done.stderr);
        assert!(!said.contains(&name) && !said.contains("gap") && !said.contains("lost"), "{said}");
    }
}

#[test]
#[ignore = "needs docker, podman"]
fn a_pipeline_of_two_engines_keeps_namesakes_apart() {
    let (dir, name) = (test_dir(), unique("twin"));
    let failing = "for i in 1 2 3 4 5 6; do echo \"Tool 'push' failed after 2ms: no token\"; done; sleep 900";
    let working = "for i in $(seq 90); do echo \"Tool 'push' completed in 2ms\"; done; sleep 900";
    let _twins = [(docker(), working), (podman(), failing)]
        .map(|(engine, script)| engine.shell(&name, script).start());
    let hosts = [dir.host_flag("a", docker().host()), dir.host_flag("b", podman().host())];
    let source =
        |flag: &str| format!("{{ docker: {{ targets: [{name}], host: '{}' }} }}", &flag["--host=".len()..]);
    let pipeline = format!(
        "{{ sources: {{ a: {}, b: {} }}, stages: [parse: auto, extract: tools], alerts: {{ evaluation_interval: 1s }} }}",
        source(&hosts[0]),
        source(&hosts[1])
    );
    write_file(dir.path(), "pipeline.yaml", pipeline);
    let command =
        |args: &[&str]| mcpp(args.iter().copied()).args(["--data-dir=data"]).current_dir(dir.path());
    let _run = command(&["run", "pipeline.yaml"]).start();
    let summary = format!("{name}@b: push fails, 6 of 6");
    wait_until("the alert", || command(&["alerts"]).output().text().contains(&summary));
    let all = command(&["status", &name, "--format=json"]).args(&hosts).output().json_document();
    assert_eq!([0, 1].map(|at| &all["deployments"][at]["status"]["health"]), ["healthy", "warning"]);
}
