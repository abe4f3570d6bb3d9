//! Groups on real container engines, with HAProxy: rolling updates, colours, canaries, the monitor's upkeep and backups.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::harness::services::{docker, podman};
use crate::harness::site::Site;
use crate::harness::{Process, ProcessOutput, require_failpoints, wait_until, write_file};

const HA_CONFIG: &str = "\
high_availability:
  load_balancer:
    enabled: true
    algorithm: round_robin
    health_check_interval: 30s
  replication:
    min_replicas: 2
    max_replicas: 5
    scale_trigger: cpu_usage > 70%
  failover:
    enabled: true
    timeout: 30s
    max_failures: 3
";

/// A client's session, which repeats nothing.
struct Session {
    port: String,
    id: String,
}

impl Session {
    fn open(site: &Site) -> Result<Session, String> {
        let mut session = Session { port: site.port.clone(), id: String::new() };
        let response = session.send("POST", &json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize" }))?;
        let mut headers = response.lines().filter_map(|line| line.split_once(": "));
        let id = headers.find(|(name, _)| name.eq_ignore_ascii_case("mcp-session-id"));
        session.id = id.ok_or(response.clone())?.1.to_owned();
        Ok(session)
    }

    fn start(&self, method: &str, body: &Value) -> std::io::Result<TcpStream> {
        let body = body.to_string();
        let session =
            if self.id.is_empty() { String::new() } else { format!("mcp-session-id: {}\r\n", self.id) };
        let head = format!("host: localhost\r\nconnection: close\r\n{session}content-length: {}", body.len());
        let mut stream = TcpStream::connect(format!("127.0.0.1:{}", self.port))?;
        stream.write_all(format!("{method} /mcp HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())?;
        Ok(stream)
    }

    fn send(&self, method: &str, body: &Value) -> Result<String, String> {
        let mut response = String::new();
        let exchange = self.start(method, body).and_then(|mut stream| stream.read_to_string(&mut response));
        exchange.map_err(|error| error.to_string())?;
        if response.get(9..12) == Some("200") { Ok(response) } else { Err(response) }
    }

    /// Returns the version and the host name of the replica.
    fn call(&self, tool: &str) -> Result<(String, String), String> {
        let request =
            json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": tool } });
        let response = self.send("POST", &request)?;
        let body: Value =
            serde_json::from_str(response.rsplit('\n').next().unwrap()).map_err(|_| response.clone())?;
        let text = body["result"]["content"][0]["text"].as_str().and_then(|text| text.split_once(' '));
        text.map(|(version, host)| (version.to_owned(), host.to_owned())).ok_or(response)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.id.is_empty() {
            drop(self.send("DELETE", &Value::Null));
        }
    }
}

/// The host names that this many sessions reach, by version.
#[track_caller]
fn sample(site: &Site, sessions: usize, tool: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for _ in 0..sessions {
        let (version, host) = Session::open(site).unwrap().call(tool).unwrap();
        all.entry(version).or_default().insert(host);
    }
    all
}

/// The number of replicas that serve each version: `1×3 2×1`. With shares of 10 % or more, chance hides none.
#[track_caller]
pub fn serving(site: &Site) -> String {
    let all = sample(site, 200, "who").into_iter();
    all.map(|(version, hosts)| format!("{version}×{}", hosts.len())).collect::<Vec<_>>().join(" ")
}

/// Runs `work` while clients hold short sessions, and asserts that none of their calls fails.
fn under_load(site: &Site, work: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    let client = || {
        while !is_done.load(Ordering::Relaxed) {
            let session = Session::open(site).unwrap();
            let first = session.call("who").unwrap();
            std::thread::sleep(std::time::Duration::from_millis(300));
            assert_eq!(session.call("who").unwrap(), first);
        }
    };
    std::thread::scope(|scope| {
        (0..3).for_each(|_| drop(scope.spawn(client)));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_done.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

fn try_deploy(site: &Site, flags: &str) -> ProcessOutput {
    site.mcpp(&format!("deploy SITE {flags}")).env("MCPP_DEPLOY_TIMEOUT", "4m").output()
}

#[track_caller]
fn deploy(site: &Site, flags: &str) -> ProcessOutput {
    try_deploy(site, flags).assert_code(0)
}

#[track_caller]
fn run(site: &Site, line: &str) -> ProcessOutput {
    site.mcpp(line)
        .env("MCPP_PROMOTE_TIMEOUT", "4m")
        .env("MCPP_ROLLBACK_TIMEOUT", "4m")
        .output()
        .assert_code(0)
}

/// The names of the running replicas.
pub fn replicas(site: &Site) -> Vec<String> {
    let all = site.containers().into_iter();
    let running = all.filter(|(name, one)| one["State"]["Running"] == true && !name.ends_with("-balancer"));
    running.map(|(name, _)| name.replace("SITE", &site.name)).collect()
}

pub fn monitor(site: &Site) -> Process {
    write_file(site.dir.path(), "alerts.yaml", "evaluation_interval: 2s\n");
    site.mcpp("monitor SITE --alerts alerts.yaml").start()
}

#[test]
#[ignore = "slow; needs docker, podman, python"]
fn a_rolling_update_loses_no_call_on_both_engines() {
    for engine in [docker(), podman()] {
        let site = Site::replicas(engine);
        deploy(&site, "--strategy rolling --instances 2");
        assert_eq!(serving(&site), "1×2");
        under_load(&site, || {
            deploy(&site, "--strategy rolling --env VERSION=2");
        });
        assert_eq!(serving(&site), "2×2");
        run(&site, "rollback SITE");
        assert_eq!(serving(&site), "1×2");
        // The balancer, the replicas, and a standby for each version.
        assert_eq!(site.containers().len(), 5, "{:?}", site.containers().keys());
    }
}

#[test]
#[ignore = "needs docker, python"]
fn the_documents_lines_run_in_their_order() {
    let site = Site::replicas(docker());
    write_file(site.dir.path(), "ha-config.yaml", HA_CONFIG);
    deploy(&site, "--name SITE-blue");
    let green = deploy(&site, "--name SITE-green --env VERSION=2");
    assert!(green.text().contains("-green serves 2 tools at http://127.0.0.1:"), "{}", green.text());
    assert_eq!(serving(&site), "1×1");
    try_deploy(&site, "--name SITE-blue").assert_code(1).assert_stderr_contains("-blue is live; deploy");
    under_load(&site, || {
        run(&site, "promote SITE-green");
        assert_eq!(serving(&site), "2×1");
        deploy(&site, "--name SITE-blue --env VERSION=3");
        run(&site, "promote SITE");
        assert_eq!(serving(&site), "3×1");
        run(&site, "rollback SITE");
    });
    assert_eq!(serving(&site), "2×1");
    assert_eq!(
        Vec::from_iter(site.containers().into_keys()),
        ["SITE-balancer", "SITE-blue", "SITE-green", "SITE-revision-2", "SITE-revision-3"]
    );

    deploy(&site, "--strategy rolling --instances 3 --env VERSION=4");
    deploy(&site, "--canary 10% --env VERSION=5");
    assert_eq!(serving(&site), "4×3 5×1");
    deploy(&site, "--ha-config ha-config.yaml --env VERSION=6");
    assert_eq!((serving(&site), replicas(&site).len()), ("6×2".to_owned(), 2));
    try_deploy(&site, "--instances 6").assert_code(1).assert_stderr_contains("outside the group's 2 to 5");

    run(&site, "stop SITE --remove");
    assert_eq!(site.containers().len(), 0);
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_monitor_takes_out_a_canary_whose_one_tool_fails() {
    let site = Site::replicas(docker());
    try_deploy(&site, "--canary 10%").assert_code(1).assert_stderr_contains("needs one live version");
    deploy(&site, "--instances 1");
    deploy(&site, "--canary 10% --env VERSION=2 --env FAULT=ship");
    let before = replicas(&site);
    deploy(&site, "--canary 50% --env VERSION=2 --env FAULT=ship");
    assert_eq!(replicas(&site), before);
    sample(&site, 80, "ship");
    let refused = site.mcpp("promote SITE").output().assert_code(1).assert_stderr_contains("ship fails in");
    assert!(refused.text().contains("fails more"), "{}", refused.text());

    let monitor = monitor(&site);
    wait_until("the alert", || monitor.stdout_so_far().contains("[canary_failing]"));
    assert!(monitor.stop().text().contains("canary taken out of traffic: ship fails in"));
    assert_eq!(serving(&site), "1×1");
    run(&site, "rollback SITE");
    assert_eq!(replicas(&site).len(), 1);

    deploy(&site, "--canary 50% --env VERSION=3");
    sample(&site, 100, "ship");
    assert!(run(&site, "promote SITE").text().contains("not worse"));
    assert_eq!((serving(&site), replicas(&site).len()), ("3×1".to_owned(), 1));
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_bad_version_gets_no_traffic_and_leaves_nothing() {
    let site = Site::replicas(docker());
    try_deploy(&site, "--instances 2 --env FAULT=exit").assert_code(1);
    assert_eq!((site.containers().len(), site.files()), (0, Vec::new()));
    deploy(&site, "--instances 1");
    sample(&site, 3, "ship");
    let before = Vec::from_iter(site.containers().into_keys());
    under_load(&site, || {
        for (flags, expected) in [
            ("--instances 2 --env FAULT=exit", "| the licence file is missing"),
            ("--name SITE-green --env FAULT=hang --timeout 1", "it has to listen on 0.0.0.0:7071"),
            ("--canary 50% --env FAULT=list --timeout 1", "did not answer tools/list"),
            ("--instances 1 --env FAULT=health --timeout 15", "GET /health returns 500"),
            ("--canary 50% --env FAULT=discover", "other protocol versions"),
            ("--instances 1 --env FAULT=no-ship", "removes the tool ship, which had 3 calls"),
        ] {
            try_deploy(&site, &format!("{flags} --env VERSION=2"))
                .assert_code(1)
                .assert_stderr_contains(expected);
            assert_eq!(Vec::from_iter(site.containers().into_keys()), before, "{flags}");
        }
    });
    assert_eq!(serving(&site), "1×1");
    deploy(&site, "--instances 1 --env FAULT=no-ship --force")
        .assert_stderr_contains("the tool ship is removed");
}

#[test]
#[ignore = "needs docker, python"]
fn old_replicas_drain_by_session() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    let session = Session::open(&site).unwrap();
    let update = site.mcpp("deploy SITE --instances 1 --env VERSION=2 --drain 1h --timeout 4m").start();
    wait_until("the switch", || sample(&site, 1, "who").contains_key("2"));
    assert_eq!(session.call("who").unwrap().0, "1");
    // The drain holds no lock, and its replica can return.
    run(&site, "rollback SITE");
    update.wait().assert_code(0);
    assert_eq!((session.call("who").unwrap().0, serving(&site)), ("1".to_owned(), "1×1".to_owned()));

    deploy(&site, "--instances 1 --env VERSION=3 --drain 1").assert_stderr_contains("cuts 1 session");
    assert!(session.call("who").unwrap_err().contains(" 404 "));
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_second_deploy_is_refused_and_a_killed_one_is_finished() {
    require_failpoints();
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    let stuck = site.mcpp("deploy SITE --instances 1 --env FAULT=hang --timeout 1h").start();
    wait_until("its replica", || replicas(&site).len() == 2);
    try_deploy(&site, "--instances 1").assert_code(1).assert_stderr_contains("another command is changing");
    stuck.kill();
    under_load(&site, || {
        for (point, version) in
            [("transaction-worked", "1"), ("transaction-committed", "1"), ("transaction-saved", "2")]
        {
            let deploy =
                site.mcpp("deploy SITE --instances 1 --env VERSION=2 --timeout 4m").failpoint(point, 1);
            deploy.output().assert_aborted_at(&format!("{point}:1"));
            // The monitor has no journal, like a command on another machine.
            let monitor = monitor(&site);
            wait_until("the leftovers to go", || replicas(&site).len() == 1);
            monitor.stop();
            assert_eq!(serving(&site), format!("{version}×1"), "{point}");
        }
    });
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_monitor_repairs_a_group_until_it_is_stopped() {
    let site = Site::replicas(docker());
    let config = HA_CONFIG.replace("30s", "1s").replace("round_robin", "least_connections");
    write_file(site.dir.path(), "ha.yaml", config);
    deploy(&site, "--ha-config ha.yaml");
    let (monitor, balancer) = (monitor(&site), format!("{}-balancer", site.name));
    for (verb, victims) in [(&["kill"][..], 1), (&["pause"], 1), (&["rm", "--force"], 2)] {
        let old = replicas(&site)[..victims].to_vec();
        site.engine.cli(verb.iter().copied().chain(old.iter().map(String::as_str)));
        wait_until("the replacement", || {
            let status = run(&site, "status SITE --format json").json_document();
            let all = status["deployments"].as_array().into_iter().flatten();
            let live = all
                .clone()
                .filter(|one| one["group"]["role"] == "live" && one["group"]["in_rotation"] == true);
            all.count() == 3
                && live.filter(|one| !old.iter().any(|name| one["deployment_id"] == **name)).count() == 2
        });
        assert_eq!(serving(&site), "1×2", "{verb:?}");
    }
    let session = Session::open(&site).unwrap();
    site.engine.cli(["kill", &balancer]);
    wait_until("the balancer", || session.call("who").is_ok());
    let workers = "for p in /proc/[0-9]*; do [ $p != /proc/1 ] && grep -qsx haproxy $p/comm && kill -STOP ${p#/proc/}; done; :";
    site.engine.cli(["exec", &balancer, "sh", "-c", workers]);
    wait_until("the restart", || monitor.stdout_so_far().contains("-balancer, which does not answer"));
    wait_until("the restarted balancer", || session.call("who").is_ok());
    drop(session);

    run(&site, "stop SITE");
    let output = monitor.stop();
    assert!(output.text().contains("which has been out of rotation for 1s"), "{}", output.text());
    assert!(site.containers().values().all(|one| one["State"]["Running"] == false));
    deploy(&site, "--strategy rolling --env VERSION=2");
    assert_eq!(serving(&site), "2×2");
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_rollback_does_not_wait_for_a_monitors_repair() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    deploy(&site, "--instances 1 --env VERSION=2 --env FAULT=later");
    write_file(&site.home().join("mcp-data"), "hang", "");
    site.engine.cli(["rm", "--force", &replicas(&site)[0]]);
    let monitor = monitor(&site);
    wait_until("the replacement", || replicas(&site).len() == 1);
    run(&site, "rollback SITE");
    assert_eq!((serving(&site), replicas(&site).len()), ("1×1".to_owned(), 1));
    assert!(monitor.stop().text().contains("replacing 1 removed replica"));
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_canary_is_judged_while_a_replacement_does_not_start() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 2 --env FAULT=later");
    let victim = replicas(&site).pop().unwrap();
    deploy(&site, "--canary 50% --env VERSION=2 --env FAULT=ship");
    write_file(&site.home().join("mcp-data"), "hang", "");
    site.engine.cli(["rm", "--force", &victim]);
    let monitor = monitor(&site);
    wait_until("the replacement", || replicas(&site).len() == 3);
    sample(&site, 80, "ship");
    wait_until("the alert", || monitor.stdout_so_far().contains("[canary_failing]"));
    assert_eq!(serving(&site), "1×1");
    monitor.stop();
}

#[test]
#[ignore = "slow; needs docker, python, root"]
fn a_group_of_one_adopts_a_silent_server_and_shows_its_calls() {
    let site = Site::replicas(docker());
    deploy(&site, "--env VERSION=0");
    assert!(run(&site, "doctor SITE").text().contains(&format!("mcpp deploy {} --instances 1", site.name)));
    deploy(&site, "--instances 1 --env FAULT=ship").assert_stderr_contains("changes hands once");
    let beside =
        site.mcpp(&format!("deploy --image {} --name SITE --no-pull", crate::harness::services::BUSYBOX));
    beside.output().assert_code(1).assert_stderr_contains("is a group; update it with --strategy rolling");
    let (replica, session) = (replicas(&site).pop().unwrap(), Session::open(&site).unwrap());
    for tool in ["who", "who", "ship", "no\"such"] {
        drop(session.call(tool));
    }
    let calls = || {
        let events = run(&site, &format!("logs {replica} --tools --format json")).json();
        Vec::from_iter(events.iter().map(|event| json!([event["deployment"], event["tool_error"]])))
    };
    wait_until("the calls", || calls().len() == 4);
    assert_eq!(
        calls(),
        [None, None, Some("tool"), Some("invalid_params")].map(|error| json!([replica, error]))
    );
    let status = run(&site, &format!("status {replica} --format json")).json_document();
    let group = &status["group"];
    assert_eq!(json!([group["role"], group["share_percent"], group["sessions"]]), json!(["live", 100.0, 1]));
    assert_eq!(status["tool_calls"]["calls"], 4);
    assert!(!run(&site, "doctor SITE").text().contains("mcpp proxy"));

    // Without a route to the replica, as on Docker Desktop.
    let isolated = std::process::Command::new("unshare")
        .args([
            "--net",
            env!("CARGO_BIN_EXE_mcpp"),
            "tools",
            &replica,
            "--timeout",
            "2m",
            "--host",
            site.engine.host(),
        ])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&isolated.stdout).contains("2 tools"), "{isolated:?}");

    drop(session);
    run(&site, "rollback SITE");
    assert_eq!(serving(&site), "0×1");
}

#[test]
#[ignore = "needs podman, python"]
fn the_history_of_a_group_has_its_replicas_names_and_no_redeploy_of_its_balancer() {
    // Docker keeps only its last 256 events, which other tests may displace.
    let site = Site::replicas(podman());
    deploy(&site, "--instances 1");
    assert_eq!(run(&site, "analyze SITE --format json").json_document()["changes"], json!([]));
    let first = replicas(&site).pop().unwrap();
    deploy(&site, "--instances 1 --env VERSION=2");
    // Podman's cleanup process writes the event, possibly after the container is removed.
    wait_until("the first replica's exit", || {
        run(&site, "analyze SITE --format json").json_document()["exits"][0]["deployment"] == first
    });
}

#[test]
#[ignore = "slow; needs podman, python"]
fn a_group_has_usage_and_exact_counts_after_a_rollback() {
    let site = Site::replicas(podman());
    deploy(&site, "--instances 1");
    deploy(&site, "--instances 1 --env VERSION=2");
    run(&site, "rollback SITE");
    let replica = replicas(&site).pop().unwrap();
    let metrics = |target: &str, format: &str| run(&site, &format!("metrics {target} --format {format}"));
    wait_until("its usage", || {
        metrics(&replica, "json").json_document()["deployments"][0]["memory_bytes"].is_u64()
    });
    sample(&site, 2, "who");
    wait_until("the totals", || metrics("SITE", "table").text().ends_with("Tool calls: 2    Errors: 0\n"));
    assert!(!run(&site, "analyze-performance SITE").text().contains("no call durations"));
    run(&site, "benchmark SITE --tool who --duration 1s --timeout 2m")
        .assert_stderr_contains("are the balancer's");
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_group_returns_from_a_backup_with_its_roles_and_its_previous_version() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    deploy(&site, "--instances 1 --env VERSION=2");
    deploy(&site, "--canary 50% --env VERSION=3");
    run(&site, &format!("backup {} --output b.tar.gz", replicas(&site)[0]));
    site.wipe();
    run(&site, "restore b.tar.gz --disaster-recovery --timeout 4m");
    assert!(sample(&site, 1, "who").len() == 1);
    wait_until("the canary", || serving(&site) == "2×1 3×1");

    deploy(&site, "--instances 1 --env VERSION=4");
    run(&site, "restore b.tar.gz --disaster-recovery");
    site.mcpp("restore b.tar.gz").output().assert_code(1).assert_stderr_contains("add --force");
    assert_eq!(serving(&site), "4×1");
    let restored = run(&site, "restore b.tar.gz SITE --force --timeout 4m");
    let balancer = restored.text().lines().find(|line| line.contains("-balancer ")).unwrap();
    assert!(balancer.contains(&site.port), "{balancer}");
    run(&site, "rollback SITE");
    run(&site, "rollback SITE");
    assert_eq!((serving(&site), replicas(&site).len()), ("1×1".to_owned(), 1));
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_group_moves_to_another_port_and_survives_the_removal_of_its_balancer() {
    let mut site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    site.port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
    deploy(&site, &format!("--instances 1 --env VERSION=2 --port {}", site.port));
    deploy(&site, "--strategy rolling --env VERSION=3");
    assert_eq!(serving(&site), "3×1");
    site.engine.cli(["rm", "--force", &format!("{}-balancer", site.name)]);
    site.mcpp("rollback SITE").output().assert_code(1).assert_stderr_contains("deploy the group again");
    deploy(&site, &format!("--instances 1 --env VERSION=4 --host 127.0.0.1 --port {}", site.port));
    assert_eq!((serving(&site), site.containers().len()), ("4×1".to_owned(), 3));
}

/// `mcpp deploy` without a container engine.
fn without_engine(flags: &str, ha_config: &str) -> ProcessOutput {
    let dir = crate::harness::test_dir();
    write_file(dir.path(), "ha.yaml", ha_config);
    let line = format!("deploy --image example.com/Search_2:1 --engine unix:///missing {flags}");
    crate::harness::mcpp(line.split_whitespace()).current_dir(dir.path()).env("HOME", "/home/user").output()
}

#[test]
fn wrong_flags_and_files_are_refused_before_the_engine_is_asked() {
    for (flags, expected) in [
        ("--canary 150%", "write 1% to 99%"),
        ("--canary 10% --instances 2", "cannot be used with"),
        ("--instances 0", "1..=50"),
        ("--strategy blue-green", "--name GROUP-blue"),
        ("--name a-blue --instances 2", "is a colour"),
    ] {
        without_engine(flags, "").assert_code(2).assert_stderr_contains(expected);
    }
    for (from, to, expected) in [
        ("max_failures", "max_failure", "did you mean `max_failures`"),
        ("min_replicas: 2", "min_replicas: 6", "min_replicas (6) is above max_replicas (5)"),
        ("max_replicas: 5", "max_replicas: 500", "ha.yaml:8"),
        ("round_robin", "random", "least_connections"),
        ("enabled: true", "enabled: false", "several replicas need the load balancer"),
        ("timeout: 30s", "timeout: 0s", "write 1s to 24h"),
        ("70%", "0.7", "a percentage"),
        ("cpu_usage > 70%", "rate(mcp_tool_call_total[1m]) > 5", "did you mean `mcp_tool_calls_total`"),
    ] {
        let output = without_engine("--ha-config ha.yaml", &HA_CONFIG.replacen(from, to, 1));
        output.assert_code(78).assert_stderr_contains(expected);
    }
}

/// `tests/run --slow test_render` applies such files.
#[test]
fn rendered_files_have_no_secret_and_say_what_they_lack() {
    let flags = "--ha-config ha.yaml --port 8000 --memory 512m --cpu 0.5 --env API_TOKEN=plum-7731 --env MODE=no --env PRICE=$5";
    let kubernetes = without_engine(&format!("{flags} --render kubernetes"), HA_CONFIG).assert_code(0);
    let kubernetes = kubernetes.assert_stderr_contains("not by Mcp-Session-Id");
    let compose = without_engine(&format!("{flags} --render compose"), HA_CONFIG).assert_code(0);
    let in_kubernetes = [
        "name: search-2",
        "memory: \"512Mi\"",
        "averageUtilization: 70",
        "secretKeyRef",
        "targetPort: 8000",
        "value: \"no\"",
    ];
    let in_compose = ["${API_TOKEN:?", "Search_2-2:", "mem_limit: 536870912", "MODE: \"no\""];
    for (output, expected) in [(kubernetes, &in_kubernetes[..]), (compose, &in_compose)] {
        for part in expected.iter().chain(&["\"$$5\""]) {
            assert!(output.text().contains(part), "{part} is missing in {}", output.text());
        }
        assert!(!output.text().contains("plum") && !output.stderr.contains("plum"));
    }
}

#[test]
fn a_rendered_file_publishes_on_loopback_and_mounts_its_own_directory() {
    for (flags, address, name) in [
        ("", Some("127.0.0.1"), "Search_2"),
        ("--name shop --instances 2", Some("127.0.0.1"), "shop"),
        ("--name shop --host 192.0.2.7", Some("192.0.2.7"), "shop"),
        ("--name shop --host 0.0.0.0", None, "shop"),
    ] {
        let file = without_engine(&format!("--port 8000 {flags} --render compose"), "").assert_code(0);
        let mut addresses = file.text().lines().filter_map(|line| line.split_once("host_ip: "));
        assert_eq!(addresses.next().map(|(_, address)| address.trim_matches('"')), address, "{flags}");
        let own = format!("/home/user/.mcp/deployments/{name}/data");
        assert!(file.text().contains(&own) && !file.text().contains("mcp-data"), "{}", file.text());
    }
}

#[test]
fn a_named_volume_is_a_claim_that_servers_can_share() {
    let render = |flags: &str| {
        without_engine(&format!("--port 8000 {flags} --render kubernetes"), "")
            .assert_code(0)
            .text()
            .to_owned()
    };
    let claims = |file: &str| {
        let claims = file.split("---\n").filter(|document| document.contains("kind: PersistentVolumeClaim"));
        Vec::from_iter(claims.map(str::to_owned))
    };

    let single = render("-v data:/data -v data:/copy:ro");
    for part in ["claimName: data", "type: Recreate", "fsGroup: 1000", "readOnly: true", "podAffinity"] {
        assert_eq!(single.matches(part).count(), 1, "{part} in {single}");
    }
    for flags in ["-v data:/data --instances 3", "-v data:/data:ro", "-v data:/data --strategy rolling"] {
        let other = render(flags);
        assert!(other.contains("type: RollingUpdate") && !other.contains("PodDisruptionBudget"), "{other}");
        assert_eq!((claims(&other).len(), claims(&other)), (1, claims(&single)));
    }
    assert_eq!(claims(&render("-v my_data:/a -v my-data:/b")).len(), 2);
}

#[test]
#[ignore = "needs docker, python"]
fn a_balancer_fails_a_call_that_its_client_cancels_or_leaves() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    let session = Session::open(&site).unwrap();
    let [_cancelled, left] = [(1, "who"), (2, "ship")].map(|(id, name)| {
        let request = json!({ "id": id, "method": "tools/call", "params": { "name": name, "endless": 1 } });
        let mut stream = session.start("POST", &request).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    });
    let cancellation = json!({ "method": "notifications/cancelled", "params": { "requestId": 1 } });
    assert!(session.send("POST", &cancellation).unwrap_err().contains("202"));
    drop(left);
    let calls = || {
        let events = run(&site, "logs SITE --format json").json().into_iter();
        let calls = events.filter(|event| event["tool_call"] == true);
        BTreeSet::from_iter(calls.map(|event| format!("{} {}", event["tool"], event["tool_error"])))
    };
    wait_until("both calls", || calls().len() == 2);
    assert_eq!(Vec::from_iter(calls()), [r#""ship" "cancelled""#, r#""who" "cancelled""#]);
    let report = run(&site, "analyze SITE --format json").json_document();
    let requests = report["requests"].as_array().unwrap().iter();
    let requests = Vec::from_iter(
        requests.map(|row| format!("{} {} {}", row["method"], row["requests"], row["errors"])),
    );
    assert_eq!(requests, [r#""initialize" 1 0"#]);
}

#[test]
#[ignore = "needs docker, python"]
fn a_task_stays_with_its_replica_and_gives_its_call_the_outcome() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 3 --env TASKS=1");
    let client = Session { port: site.port.clone(), id: String::new() };
    let ask = |method: &str, params: Value| {
        let response = client.send("POST", &json!({ "id": 1, "method": method, "params": params })).unwrap();
        serde_json::from_str::<Value>(response.rsplit('\n').next().unwrap()).unwrap()["result"].take()
    };

    for tool in ["works", "fails", "stopped", "forgotten", "open"].repeat(4) {
        let task = json!({ "taskId": ask("tools/call", json!({ "name": tool }))["taskId"] });
        assert_eq!(ask("tasks/get", task.clone())["status"], "working", "{tool}");
        match tool {
            "open" => {}
            "stopped" => drop(ask("tasks/cancel", task)),
            // Only the first answer about its end counts.
            _ => (0..2).for_each(|_| drop(ask("tasks/get", task.clone()))),
        }
    }

    let calls = || {
        let events = run(&site, "logs SITE --format json").json().into_iter();
        let calls = events.filter(|event| event["tool_call"] == true);
        Vec::from_iter(calls.map(|call| format!("{} {}", call["tool"], call["tool_error"]).replace('"', "")))
    };
    wait_until("the calls", || calls().len() >= 16);
    assert_eq!(calls(), ["works null", "fails tool", "stopped cancelled", "forgotten lost"].repeat(4));
}

#[test]
#[ignore = "needs docker, python"]
fn a_balancer_tells_wrong_arguments_and_reports_a_client_that_is_kept_out() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    let mut session = Session::open(&site).unwrap();
    let call = |params| json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    let mut expected = Vec::new();
    for (text, class) in [
        ("1 validation error for call[who]", "invalid_params"),
        ("Missing required parameter: 'model'", "invalid_params"),
        ("Error calling tool 'who': 400 Missing required parameter: 'model'", "tool"),
        ("Error calling tool 'who': 400 Unknown tool type", "tool"),
        ("Error executing tool who: 1 validation error for whoArguments", "invalid_params"),
        ("unknown toolchain 'nightly'", "tool"),
        ("Tool nope not found", "unknown_tool"),
    ] {
        session.send("POST", &call(json!({ "name": "who", "wrong": text }))).unwrap();
        expected.push(class);
    }
    // The stateless revision answers wrong parameters with the status 400, but never a call with 404.
    let id = session.id.clone();
    session.id += "\r\nmcp-protocol-version: 2026-07-28";
    session.send("POST", &call(json!({ "name": "invented", "status": 400 }))).unwrap_err();
    expected.push("invalid_params");
    session.send("POST", &call(json!({ "name": "invented", "status": 404 }))).unwrap_err();
    session.id = id + "-forgotten";
    session.call("invented").unwrap_err();
    let list = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/list" });
    session.send("POST", &list).unwrap_err();
    let events = || run(&site, "logs SITE --format json").json();
    let refusals = || Vec::from_iter(events().into_iter().filter(|event| event["mcpp.locked_out"] == true));
    wait_until("the refusals", || refusals().len() == 3);
    assert!(refusals().iter().all(|event| event["http.response.status_code"] == 404));
    let calls = events().into_iter().filter(|event| event["tool_call"] == true);
    assert_eq!(Vec::from_iter(calls.map(|event| event["tool_error"].clone())), expected);
    assert!(events().iter().all(|event| !event.to_string().contains("invented")));

    session.id = session.id.replace("-forgotten", "");
    let text = format!("no \"C:\\x\"\n\u{7}é {}", "ü".repeat(300));
    session.send("POST", &call(json!({ "name": "who", "wrong": text }))).unwrap();
    let texts = || {
        Vec::from_iter(events().iter().filter_map(|event| event["error.message"].as_str().map(str::to_owned)))
    };
    wait_until("its text", || texts().len() == 4);
    assert!(texts()[3].starts_with("no \"C:\\x\"  é üü") && texts()[3].len() <= 200, "{:?}", texts());
}

#[test]
#[ignore = "slow; needs docker, podman, python"]
fn an_update_keeps_the_settings_that_it_does_not_name() {
    for engine in [docker(), podman()] {
        let site = Site::replicas(engine);
        let template = |default: u32| {
            let number = json!({ "type": "integer", "default": default });
            let properties = json!({ "api_token": { "type": "string" }, "pages": number, "rows": number });
            site.write_template(
                json!({ "config_schema": { "required": ["api_token"], "properties": properties } }),
            );
        };
        template(1);
        deploy(
            &site,
            "--instances 1 -c api_token=plum-7731 -c pages=5 -v ./data:/data --memory 200m -- python3 -u /tmp/replica.py",
        );
        template(2);
        let settings = || {
            let replica = &site.containers()[&replicas(&site)[0].replace(&site.name, "SITE")];
            let facts = crate::deploy::facts(replica).to_string();
            ["API_TOKEN=plum-7731", "PAGES=5", "ROWS=2", "/data:/data", "209715200", "-u"]
                .map(|part| facts.contains(part))
        };
        let update = deploy(&site, "--strategy rolling --env VERSION=2");
        let update = update.assert_stderr_contains("keeps API_TOKEN, PAGES,");
        let update = update.assert_stderr_contains("ROWS has another value; VERSION is added");
        assert!(!update.stderr.contains("plum"));
        assert_eq!(settings(), [true; 6]);
        try_deploy(&site, "--strategy rolling --reset").assert_code(1).assert_stderr_contains("api_token");
        deploy(&site, "--strategy rolling --reset -c api_token=other")
            .assert_stderr_contains("VERSION is dropped");
        assert_eq!(settings(), [false, false, true, false, false, false]);
    }
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_version_that_fails_after_it_was_ready_is_taken_back() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    deploy(&site, "--instances 1 --env VERSION=2 --watch 1");
    let (before, session) = (replicas(&site), Session::open(&site).unwrap());
    let update = site
        .mcpp("deploy SITE --instances 2 --env VERSION=3 --env FAULT=crash --watch 1h --drain 0 --timeout 4m")
        .start();
    wait_until("the watch", || update.stderr_so_far().contains("watching"));
    drop(Session::open(&site).unwrap().call("who"));
    update.wait().assert_code(1).assert_stderr_contains("after it was ready");
    assert_eq!((session.call("who").unwrap().0, replicas(&site)), ("2".to_owned(), before));
    drop(session);

    try_deploy(&site, "--instances 1 --env FAULT=published")
        .assert_code(1)
        .assert_stderr_contains("do not get through");
    assert_eq!(serving(&site), "2×1");
    deploy(&site, "--instances 1 --env FAULT=host").assert_stderr_contains("refuses clients that call it");
}

#[test]
#[ignore = "slow; needs docker, python"]
fn recreate_updates_a_server_that_locks_its_data() {
    let site = Site::replicas(docker());
    deploy(&site, "--env LOCK=/data/lock");
    try_deploy(&site, "--strategy rolling").assert_code(1);
    deploy(&site, "--strategy recreate --env VERSION=2 --watch 1");
    deploy(&site, "--instances 1 --env VERSION=3");
    try_deploy(&site, "--canary 10%").assert_code(1).assert_stderr_contains("one version at a time");
    try_deploy(&site, "--strategy recreate --env FAULT=exit").assert_code(1);
    run(&site, "start SITE");
    assert_eq!(serving(&site), "3×1");
    run(&site, "rollback SITE");
    assert_eq!(serving(&site), "2×1");
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_repeated_rollback_takes_no_second_step() {
    require_failpoints();
    let site = Site::replicas(docker());
    deploy(&site, "--instances 1");
    deploy(&site, "--instances 1 --env VERSION=2");
    deploy(&site, "--canary 50% --env VERSION=3");
    site.mcpp("rollback SITE").failpoint("transaction-saved", 1).output().assert_aborted_at("the state");
    run(&site, "rollback SITE").assert_stderr_contains("only finishes it");
    assert_eq!(serving(&site), "2×1");
    site.mcpp("rollback SITE --to 3").output().assert_code(1).assert_stderr_contains("it keeps 2 and 1");
    for _ in 0..2 {
        run(&site, "rollback SITE --to 1");
        assert_eq!(serving(&site), "1×1");
    }
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_trial_group_leaves_the_plain_deployment_and_has_its_own_name() {
    let mut site = Site::replicas(docker());
    deploy(&site, "--name SITE-prod");
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
    deploy(&site, &format!("--instances 1 --env VERSION=2 --port {port}"));
    assert_eq!(serving(&site), "1×1");
    run(&site, "stop group:SITE --remove");
    assert_eq!(Vec::from_iter(site.containers().into_keys()), ["SITE-prod"]);

    run(
        &site,
        &format!(
            "deploy --image {} --name SITE-x --instances 1 --port {port}:7071 --env FAULT=ship --timeout 4m",
            site.image()
        ),
    );
    site.port = port;
    sample(&site, 20, "ship");
    write_file(site.dir.path(), "alerts.yaml", "evaluation_interval: 2s\n");
    let monitor = site.mcpp("monitor SITE-x --alerts alerts.yaml").start();
    wait_until("the alert", || {
        sample(&site, 1, "ship");
        monitor.stdout_so_far().contains("[tool_failing]")
    });
    let (output, host) = (monitor.stop(), sample(&site, 1, "ship")["1"].first().unwrap().clone());
    run(&site, "stop SITE-x --remove");
    assert!(
        output.text().contains(&format!("{}-x", site.name)) && output.text().contains(&format!("1 {host}")),
        "{}",
        output.text()
    );
}

#[test]
#[ignore = "slow; needs docker, python, root"]
fn a_group_serves_without_dns_but_forgets_the_address_of_a_dead_replica() {
    let site = Site::replicas(docker());
    deploy(&site, "--instances 2");
    let balancer = format!("{}-balancer", site.name);
    site.engine.cli(["stop", &replicas(&site)[0]]);
    let servers = || {
        let script = "echo 'show stat' | socat - /var/lib/haproxy/admin.sock";
        site.engine.cli(["exec", &balancer, "sh", "-c", script])
    };
    wait_until("the name to expire", || servers().contains("MAINT (resolution)"));
    run(&site, "restart SITE");
    let pid = site.containers()["SITE-balancer"]["State"]["Pid"].to_string();
    let rule = ["-t", &pid, "-n", "iptables", "-I", "OUTPUT", "-d", "127.0.0.11", "-j", "DROP"];
    assert!(std::process::Command::new("nsenter").args(rule).status().unwrap().success());
    // HAProxy gives up on a name after three tries, a second apart.
    std::thread::sleep(std::time::Duration::from_secs(8));
    assert_eq!(serving(&site), "1×2");
}

#[test]
#[ignore = "needs docker, python"]
fn a_name_and_a_number_scale_a_group_and_keep_its_replicas() {
    let site = Site::replicas(docker());
    let scale = |flags: &str| {
        site.mcpp(&format!("deploy --name SITE {flags}")).env("MCPP_DEPLOY_TIMEOUT", "4m").output()
    };
    scale("--instances 2").assert_code(1).assert_stderr_contains("there is no group");
    write_file(site.dir.path(), "app.env", "\u{feff}# settings\r\nexport VERSION=\"7\"\r\n");
    deploy(&site, "--instances 1 --env-file app.env");

    let session = Session::open(&site).unwrap();
    let first = session.call("who").unwrap();
    scale("--instances 3 --env VERSION=8").assert_code(2);
    scale("--instances 3").assert_code(0);
    assert_eq!((serving(&site).as_str(), session.call("who").unwrap()), ("7×3", first));

    drop(session);
    scale("--instances 2").assert_code(0);
    assert_eq!((serving(&site).as_str(), replicas(&site).len()), ("7×2", 2));
}
