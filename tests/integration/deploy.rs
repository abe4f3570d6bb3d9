//! `mcpp deploy`, `stop`, `start` and `restart`, on real container engines.

use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::harness::services::{BUSYBOX, docker, host, podman};
use crate::harness::site::Site;
use crate::harness::{require_failpoints, wait_until, write_file};

const SECRET: &str = "plum-7731-velvet";

/// The settings that a restore has to bring back.
pub fn facts(container: &Value) -> Value {
    let (config, host) = (&container["Config"], &container["HostConfig"]);
    let sorted = |list: &Value| {
        let mut all: Vec<String> = list.as_array().into_iter().flatten().map(Value::to_string).collect();
        all.retain(|item| !item.starts_with("\"HOSTNAME="));
        all.sort();
        all
    };
    json!({
        "name": container["Name"], "image": [config["Image"], container["Image"]], "command": config["Cmd"],
        "variables": sorted(&config["Env"]), "labels": config["Labels"], "mounts": sorted(&host["Binds"]),
        "limits": [host["Memory"], host["MemorySwap"], host["NanoCpus"]], "ports": host["PortBindings"],
        "restart": host["RestartPolicy"]["Name"], "log": host["LogConfig"]["Config"], "state": container["State"]["Status"],
        "networks": container["NetworkSettings"]["Networks"].as_object().unwrap().keys().collect::<Vec<_>>(),
    })
}

#[test]
#[ignore = "needs docker, podman"]
fn the_documents_lines_run_with_fastmcp_on_both_engines() {
    for engine in [docker(), podman()] {
        let site = Site::fastmcp(engine);
        for (flag, address) in [("", "127.0.0.1"), ("--host 0.0.0.0", "0.0.0.0")] {
            let planned = site.mcpp(&format!("deploy SITE --dry-run {flag}")).output().assert_code(0);
            assert!(planned.text().contains(&format!("{address}:{} ->", site.port)), "{}", planned.text());
        }
        assert!(
            site.containers().is_empty()
                && !site.has_network()
                && site.home().read_dir().unwrap().count() == 0
        );
        let deployed =
            site.mcpp("deploy SITE --memory 512m --cpu 0.5 --optimize --timeout 5m").output().assert_code(0);
        assert!(
            deployed.text().contains(&format!("serves 3 tools at http://127.0.0.1:{}/mcp", site.port)),
            "{}",
            deployed.text()
        );
        let before = facts(&site.container());
        assert_eq!(before["limits"], json!([512 << 20, 512 << 20, 500_000_000]));
        assert_eq!(
            json!([before["labels"]["managed-by"], before["restart"], before["networks"]]),
            json!(["mcp-template", "unless-stopped", [site.name]])
        );
        let name = before["name"].as_str().unwrap()[1..].to_owned();
        assert!(
            regex::Regex::new(&format!(r"^mcp-{}-\d{{4}}-\d{{6}}-[0-9a-f]{{8}}$", site.name))
                .unwrap()
                .is_match(&name)
        );
        site.mcpp(&format!("tools {name} --timeout 1m")).output().assert_code(0);

        site.shell("echo kept > /data/file");
        site.mcpp(&format!("backup {name} --include-data")).output().assert_code(0);
        let archive = site.home().join(".mcp/backups").read_dir().unwrap().next().unwrap().unwrap().path();
        site.wipe();
        site.engine.cli(["network", "rm", &site.name]);
        site.mcpp(&format!("restore {} --timeout 5m", archive.display())).output().assert_code(0);
        assert_eq!((facts(&site.container()), site.shell("cat /data/file")), (before, "kept".to_owned()));

        site.mcpp("stop SITE").output().assert_code(0);
        let state = &site.container()["State"];
        assert!(state["Running"] == false && state["ExitCode"] != 137, "{state}");
    }
}

#[test]
#[ignore = "needs docker, podman"]
fn a_deployment_that_fails_says_why_and_leaves_nothing() {
    let busy = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = busy.local_addr().unwrap().port();
    for engine in [docker(), podman()] {
        let site = Site::guarded(engine);
        site.write_template(
            json!({ "config_schema": { "properties": { "workers": { "type": "integer" } } } }),
        );
        for (more, expected) in [
            ("SITE --env FAULT=exit".to_owned(), "  | started with ***\n"),
            ("SITE --env FAULT=silent --timeout 1".into(), "it has to listen on 0.0.0.0:7071"),
            (format!("SITE --port {busy}"), "is used by another program; choose another --port"),
            ("SITE --config workers=many".into(), "`workers` must be of type integer"),
            ("SITE --image localhost/missing --no-pull".into(), "has no image localhost/missing:latest"),
            (r#"SITE --volumes {"key.json":"/key.json"}"#.into(), "/key.json in mcp-site-"),
            ("SITE --cpu 9999".into(), "--cpu 9999 is more than"),
            ("SITE --config-file none.yaml".into(), "cannot read none.yaml"),
            ("SITEx".into(), "did you mean `site-"),
        ] {
            let output = site.mcpp(&format!("deploy {more} --env API_TOKEN={SECRET}")).output();
            let output = output.assert_code(1).assert_stderr_contains(expected);
            assert!(!output.stderr.contains(SECRET) && output.text().is_empty(), "{more}: {}", output.stderr);
            assert_eq!((site.containers().len(), site.files()), (0, Vec::new()), "{more}");
        }
    }
}

#[test]
#[ignore = "needs docker, podman"]
fn a_new_network_avoids_the_subnet_of_another_engine() {
    let sites = [podman(), docker()].map(Site::guarded);
    let subnets = sites.each_ref().map(|site| {
        site.engine.cli(["network", "rm", &site.name]);
        site.mcpp("deploy SITE").output().assert_code(0);
        site.engine.cli(["network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", &site.name])
    });
    assert_ne!(subnets[0], subnets[1]);
}

#[test]
#[ignore = "needs docker"]
fn a_command_runs_with_its_mount_and_its_secret_is_hidden() {
    let site = Site::guarded(docker());
    write_file(site.dir.path(), "serve.sh", "echo \"got ${2:-${1#*=}}\"; exit 3");
    site.mcpp("deploy SITE --render compose -- --session-timeout 36000").output().assert_code(0);
    for secret in [format!("--api-token {SECRET}"), format!("--password={SECRET}")] {
        for (flag, code, expected) in [
            ("", 1, "| got ***"),
            ("--dry-run", 0, "sh /serve.sh --"),
            ("--render compose", 1, "has a secret"),
        ] {
            let line = format!("deploy SITE -v ./serve.sh:/serve.sh:ro {flag} -- sh /serve.sh {secret}");
            let output = site.mcpp(&line).output().assert_code(code);
            let printed = output.text().to_owned() + &output.stderr;
            assert!(printed.contains(expected) && !printed.contains(SECRET), "{printed}");
        }
    }
}

#[test]
#[ignore = "needs docker, python"]
fn a_server_that_starts_during_a_probe_is_shown_at_its_published_port() {
    let site = Site::replicas(docker());
    let deployed = site.mcpp("deploy SITE --env FAULT=late --timeout 4m").output().assert_code(0);
    assert!(deployed.text().contains("at http://127.0.0.1:"), "{}", deployed.text());
}

#[test]
#[ignore = "needs docker"]
fn ctrl_c_undoes_a_deployment() {
    let site = Site::guarded(docker());
    let process = site.mcpp("deploy SITE --env FAULT=silent --timeout 10m").start();
    wait_until("the container", || site.containers().values().any(|one| one["State"]["Running"] == true));
    process.signal("INT");
    process.wait().assert_code(130).assert_stderr_contains("undone");
    assert_eq!((site.containers().len(), site.files()), (0, Vec::new()));
}

#[test]
#[ignore = "needs docker"]
fn undoing_keeps_the_directories_that_another_deployment_has_mounted() {
    let site = Site::guarded(docker());
    let stuck = site.mcpp("deploy SITE --name SITE-a --env FAULT=silent --timeout 1h").start();
    wait_until("its container", || site.containers().values().any(|one| one["State"]["Running"] == true));
    site.mcpp("deploy SITE --name SITE-b").output().assert_code(0);
    stuck.stop();
    assert_eq!(site.shell("echo kept >/data/file && cat /data/file"), "kept");
}

#[test]
#[ignore = "needs docker"]
fn the_next_command_undoes_a_killed_deployment() {
    require_failpoints();
    let site = Site::guarded(docker());
    let line = format!("deploy SITE --name SITE --port {}", site.port);
    for (point, count) in (1..=5).map(|count| ("transaction-step", count)).chain([("transaction-worked", 1)])
    {
        site.mcpp(&line).failpoint(point, count).output().assert_aborted_at(point);
        site.mcpp(&line).output().assert_code(0).assert_stderr_contains("undoing the changes");
        assert_eq!(site.container()["State"]["Running"], true);
        site.wipe();
    }
    // After an hour, the server may be in use.
    site.mcpp(&line).failpoint("transaction-worked", 1).output().assert_aborted_at("the end");
    let journal = site.home().join(".mcp/pending").read_dir().unwrap().next().unwrap().unwrap().path();
    std::fs::File::open(journal).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    site.mcpp(&line)
        .output()
        .assert_code(1)
        .assert_stderr_contains("completing")
        .assert_stderr_contains("exists");
    assert_eq!(site.container()["State"]["Running"], true);
}

#[test]
#[ignore = "needs docker"]
fn optimize_fills_the_limits_that_are_not_given() {
    let site = Site::guarded(docker());
    let now = chrono::Utc::now().timestamp() / 60 * 60;
    let record = |minutes: std::ops::Range<i64>| {
        for minute in minutes {
            let time = chrono::DateTime::from_timestamp(now - 60 * minute, 0).unwrap();
            let sample = |template: &str, memory: u64, cpu: u64| json!({ "time": time.to_rfc3339(), "deployment": template, "template": template, "memory_bytes": memory << 20, "cpu_percent": cpu });
            let own = if minute == 7 { sample(&site.name, 200, 90) } else { sample(&site.name, 100, 20) };
            let path = site.dir.path().join(format!("data/run/trends/{}.ndjson", time.format("%Y-%m-%dT%H")));
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let old = std::fs::read_to_string(&path).unwrap_or_default();
            std::fs::write(path, format!("{old}{own}\n{}\n", sample("other", 900, 100))).unwrap();
        }
    };
    let plan = |more: &str| {
        site.mcpp(&format!("deploy SITE --optimize --data-dir data --dry-run {more}")).output().assert_code(0)
    };
    std::fs::remove_dir(site.dir.path().join("data")).unwrap();
    plan("").assert_stderr_contains("there is no data directory").assert_stderr_contains("has 0 minutes");
    record(0..59);
    assert!(!plan("").assert_stderr_contains("has 59 minutes").text().contains("memory"));
    record(59..200);
    plan("--cpu 1").assert_stderr_contains("was 0.2 CPUs, which suggests 0.4; the given limit applies");
    site.mcpp("deploy SITE --optimize --data-dir data")
        .output()
        .assert_code(0)
        .assert_stderr_contains("in 200 minutes");
    let facts = facts(&site.container());
    assert_eq!(facts["limits"], json!([300 << 20, 300 << 20, 400_000_000]));
    assert_eq!(facts["log"], json!({ "max-size": "50m", "max-file": "5" }));
}

#[test]
#[ignore = "needs docker"]
fn stop_asks_before_it_stops_several() {
    let site = Site::guarded(docker());
    site.mcpp("deploy SITE --name SITE-a").output().assert_code(0);
    site.mcpp("deploy SITE --name SITE-b")
        .output()
        .assert_code(0)
        .assert_stderr_contains("so a free one is published");
    let running = || site.containers().values().filter(|one| one["State"]["Running"] == true).count();
    site.mcpp("stop --template SITE").output().assert_code(1).assert_stderr_contains("add --force");
    // The variables of other commands do not apply.
    site.mcpp("stop SITE").env("MCPP_FORCE", "1").output().assert_code(1);
    site.mcpp("stop SITE-typo").output().assert_code(1);
    site.mcpp(&format!("stop --remove {:.11}", site.containers()["SITE-a"]["Id"].as_str().unwrap()))
        .output()
        .assert_code(1);
    assert_eq!(
        (site.mcpp("stop SITE --dry-run").output().assert_code(0).text().lines().count(), running()),
        (2, 2)
    );
    site.mcpp("stop SITE-a --timeout 20").output().assert_code(0);
    assert_eq!((running(), &site.containers()["SITE-a"]["State"]["ExitCode"]), (1, &json!(0)));
    site.mcpp("stop SITE --force --remove").output().assert_code(0);
    assert!(site.containers().is_empty());
}

#[test]
#[ignore = "needs docker, podman"]
fn start_and_restart_wait_for_the_server() {
    for engine in [docker(), podman()] {
        let site = Site::guarded(engine);
        site.mcpp("deploy SITE --name SITE-preprod").output().assert_code(0);
        for verb in ["stop --remove", "start", "restart", "backup"] {
            site.mcpp(&format!("{verb} SITE-prod"))
                .output()
                .assert_code(1)
                .assert_stderr_contains("no deployment");
        }
        let started = || site.container()["State"]["StartedAt"].clone();
        for (before, line, is_new_run) in [
            ("stop", "start", true),
            ("start", "start", false),
            ("pause", "start", false),
            ("start", "restart", true),
        ] {
            site.engine.try_cli([before, &format!("{}-preprod", site.name)]);
            let previous = started();
            let output = site.mcpp(&format!("{line} SITE-preprod")).output().assert_code(0);
            assert!(output.text().contains("-preprod answers at http://127.0.0.1:"), "{}", output.text());
            assert_eq!(started() != previous, is_new_run, "{before} {line}");
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn only_a_repeated_deploy_removes_the_server_of_a_killed_one_and_its_volume_stays() {
    require_failpoints();
    let site = Site::guarded(docker());
    write_file(site.dir.path(), "Dockerfile", format!("FROM {}\nVOLUME /state", site.image()));
    site.engine.cli(["build", "--quiet", "--tag", &site.image(), site.dir.path().to_str().unwrap()]);
    let kill = || site.mcpp("deploy SITE --name SITE-a").failpoint("transaction-worked", 1).output();
    kill().assert_aborted_at("the end");
    site.shell("echo order >/state/file");
    let container = site.container();
    let volume =
        container["Mounts"].as_array().unwrap().iter().find_map(|mount| mount["Name"].as_str()).unwrap();
    site.mcpp("backup SITE-a -o b.tar.gz")
        .output()
        .assert_code(0)
        .assert_stderr_contains("unfinished changes");
    assert_eq!(site.container()["Id"], container["Id"]);
    site.mcpp("deploy SITE --name SITE-a").output().assert_code(0).assert_stderr_contains(volume);
    site.engine.cli(["volume", "rm", volume]);

    site.wipe();
    kill().assert_aborted_at("the end");
    site.mcpp("deploy SITE --name SITE-b").output().assert_code(0).assert_stderr_contains("completing");
    assert_eq!(site.containers().len(), 2);
}

/// A registry on loopback with one user.
struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[test]
#[ignore = "needs docker, registry"]
fn images_are_pulled_with_stored_credentials_and_restored_by_digest() {
    let site = Site::guarded(docker());
    let (dir, address) = (site.dir.path(), TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    write_file(dir, "users", "user:$2b$04$XhWdjTel2bUoox1A0QYdB.h2YAgeuDQ39QlFJH08rrzvDcizj/iIu\n");
    let config = format!(
        "version: 0.1\nstorage: {{ filesystem: {{ rootdirectory: store }} }}\nhttp: {{ addr: '{address}' }}\n\
         auth: {{ htpasswd: {{ realm: test, path: users }} }}"
    );
    write_file(dir, "registry.yaml", config);
    let mut registry = Command::new(host("MCPP_TEST_REGISTRY"));
    registry.args(["serve", "registry.yaml"]).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::null());
    let registry = Registry(registry.spawn().unwrap());
    wait_until("the registry", || TcpStream::connect(address).is_ok());
    // user:plum-secret
    write_file(
        dir,
        "config.json",
        json!({ "auths": { address.to_string(): { "auth": "dXNlcjpwbHVtLXNlY3JldA==" } } }).to_string(),
    );
    let (image, credentials) = (format!("{address}/team/{}:1", site.name), dir.to_str().unwrap());
    site.engine.cli(["tag", &site.image(), &image]);
    site.engine.cli(["--config", credentials, "push", &image]);
    site.engine.cli(["rmi", &image, &site.image()]);

    let line = format!("deploy --image {image} --port {}:7071", site.port);
    site.mcpp(&line).output().assert_code(1).assert_stderr_contains(&format!("run `docker login {address}`"));
    let wrong_tag = site.mcpp(&line.replace(":1 ", ":2 ")).env("DOCKER_CONFIG", credentials).output();
    wrong_tag.assert_code(1).assert_stderr_contains("check the name and tag");
    site.mcpp(&line)
        .env("DOCKER_CONFIG", credentials)
        .output()
        .assert_code(0)
        .assert_stderr_contains("pulling");
    let before = facts(&site.container());
    // The tag has moved: the engine has another image under it.
    site.wipe();
    site.engine.cli(["tag", BUSYBOX, &image]);
    site.mcpp(&format!("{line} --pull")).env("DOCKER_CONFIG", credentials).output().assert_code(0);
    assert_eq!(facts(&site.container())["image"], before["image"]);
    let before = facts(&site.container());
    site.mcpp("backup SITE -o b.tar.gz")
        .env("DOCKER_CONFIG", credentials)
        .output()
        .assert_code(0)
        .assert_no_stderr();
    site.wipe();
    site.engine.cli(["rmi", &image]);
    site.mcpp("restore b.tar.gz")
        .env("DOCKER_CONFIG", credentials)
        .output()
        .assert_code(0)
        .assert_stderr_contains("@sha256:");
    assert_eq!(facts(&site.container()), before);

    // Without the registry, an image of the same name has to do.
    drop(registry);
    site.wipe();
    site.engine.cli(["rmi", &image]);
    site.mcpp("restore b.tar.gz").output().assert_code(1).assert_stderr_contains("cannot pull");
    site.engine.cli(["tag", BUSYBOX, &image]);
    site.mcpp("restore b.tar.gz").output().assert_code(0).assert_stderr_contains("another build");
    site.engine.cli(["rmi", &image]);
}

/// The addresses of all published ports, and the host's directories of all servers, below the home directory.
fn exposure(site: &Site) -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut addresses, mut directories) = (BTreeSet::new(), BTreeSet::new());
    for container in site.containers().values().filter(|one| one["State"]["Running"] == true) {
        let bindings = container["HostConfig"]["PortBindings"].as_object().into_iter().flatten();
        addresses.extend(bindings.map(|(_, all)| all[0]["HostIp"].as_str().unwrap().to_owned()));
        let sources = container["Mounts"].as_array().unwrap().iter().filter_map(|one| one["Source"].as_str());
        let below_home = sources.filter_map(|path| path.strip_prefix(site.home().to_str().unwrap()));
        directories.extend(below_home.map(|path| path.replace(&site.name, "SITE")));
    }
    (addresses, directories)
}

fn texts<const N: usize>(all: [&str; N]) -> BTreeSet<String> {
    all.map(str::to_owned).into()
}

#[test]
#[ignore = "needs docker"]
fn bare_images_stay_local_and_share_no_files() {
    let site = Site::guarded(docker());
    for name in ["SITE-a", "SITE-b"] {
        site.mcpp(&format!("deploy --image {} --name {name}", site.image())).output().assert_code(0);
    }
    site.mcpp("deploy SITE --name SITE-c").output().assert_code(0);
    assert_eq!(exposure(&site).0, texts(["127.0.0.1"]));

    let shell = |name: &str, script: &str| {
        site.engine.cli(["exec", &format!("{}-{name}", site.name), "sh", "-c", script])
    };
    shell("a", "touch /data/secret /logs/secret");
    for other in ["b", "c"] {
        assert_eq!(shell(other, "find /data /logs -type f"), "");
    }
    shell("c", "touch /data/shared");
    assert!(site.home().join("mcp-data/shared").exists());
}

#[test]
#[ignore = "needs docker, python"]
fn updates_rollbacks_and_restores_keep_the_address_and_the_directories() {
    let own = texts(["/.mcp/deployments/SITE/data", "/.mcp/deployments/SITE/logs"]);
    for (first, address, directories) in [
        ("--image IMAGE --instances 1", "127.0.0.1", own.clone()),
        ("--image IMAGE", "127.0.0.1", own),
        // The container that earlier releases made of a bare image.
        ("SITE --host 0.0.0.0", "", texts(["/.mcp/logs", "/mcp-data"])),
    ] {
        let site = Site::replicas(docker());
        let expected = (texts([address]), directories);
        let step = |line: &str| {
            let line = format!("{} --timeout 4m", line.replace("IMAGE", &site.image()));
            site.mcpp(&line).output().assert_code(0);
            assert_eq!(exposure(&site), expected, "{line} after {first}");
        };
        step(&format!("deploy {first} --name SITE --port {}:7071", site.port));
        step("deploy --image IMAGE --name SITE --strategy rolling --env VERSION=2");
        step("rollback SITE");
        site.mcpp("backup SITE -o b.tar.gz").output().assert_code(0);
        site.wipe();
        step("restore b.tar.gz");
    }
}

#[test]
#[ignore = "needs docker"]
fn a_remote_engine_says_that_its_port_is_on_loopback() {
    let site = Site::guarded(docker());
    let relay = format!("#!/bin/sh\nexec docker --host {} system dial-stdio\n", site.engine.host());
    let ssh = write_file(site.dir.path(), "ssh", relay);
    std::fs::set_permissions(ssh, std::fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", site.dir.path().display(), std::env::var("PATH").unwrap());

    for (flags, is_said) in [
        ("--engine ssh://localhost", true),
        ("--engine ssh://localhost --instances 2", true),
        ("--engine ssh://localhost --host 0.0.0.0", false),
        ("", false),
    ] {
        let planned =
            site.mcpp(&format!("deploy SITE --dry-run {flags}")).env("PATH", &path).output().assert_code(0);
        assert_eq!(planned.stderr.contains("127.0.0.1 of the engine's machine"), is_said, "{flags}");
    }
}
