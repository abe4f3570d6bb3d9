//! Updates, rollbacks and restores of containers that `docker run` has made. The truth is the engine's inspection.

use std::net::TcpListener;

use serde_json::{Value, json};

use crate::groups::{monitor, replicas, serving};
use crate::harness::services::{Engine, FASTMCP, docker, podman};
use crate::harness::site::Site;
use crate::harness::{ProcessOutput, test_dir, wait_until, write_file};

/// Options of `docker run`. `SITE` is the site's name, `DIR` its directory and `PORT` a free port.
const OPTIONS: [&str; 30] = [
    "--user 1000:1000",
    "--read-only --tmpfs /scratch",
    "--cap-drop NET_RAW --cap-add SYS_NICE",
    "--security-opt no-new-privileges",
    "--label team=search --label empty",
    "--env GREETING=a=b --env EMPTY=",
    "--env HOME=/state",
    "--env MCP_TRANSPORT=streamable-http",
    "--hostname search",
    "--workdir /tmp",
    "--add-host db.internal:192.0.2.7",
    "--dns-search example.test",
    "--memory 200m --memory-swap 300m",
    "--cpus 0.9",
    "--cpu-shares 512",
    "--pids-limit 300",
    "--ulimit nofile=900:900 --ulimit nproc=4000:4000",
    "--restart on-failure:3",
    "--stop-signal SIGKILL",
    "--health-cmd true --health-interval 1h",
    "--entrypoint python3",
    "--volume SITE-db:/db",
    "--mount type=volume,source=SITE-index,target=/index,volume-nocopy",
    "--volume /cache",
    "--volume DIR/data:/conf:ro",
    "--shm-size 32m",
    "--group-add 77",
    "--log-opt max-size=3m",
    "--sysctl net.core.somaxconn=99",
    "--publish 127.0.0.1:PORT:9090",
];

/// What differs between any two containers.
const OF_THE_INSTANCE: [&str; 14] = [
    "/Id",
    "/Created",
    "/State",
    "/ResolvConfPath",
    "/HostnamePath",
    "/HostsPath",
    "/LogPath",
    "/GraphDriver",
    "/ExecIDs",
    "/NetworkSettings",
    // Those of the client that has created it.
    "/Config/AttachStdout",
    "/Config/AttachStderr",
    "/HostConfig/ConsoleSize",
    // `Mounts` has the same, and a passed-on volume has a name.
    "/HostConfig/Binds",
];

/// What makes a container a replica of another image.
const OF_A_REPLICA: [&str; 13] = [
    "/Name",
    "/Image",
    "/ImageManifestDescriptor",
    "/Config/Image",
    "/Config/ExposedPorts/7071~1tcp",
    "/HostConfig/PortBindings/7071~1tcp",
    "/Config/Labels/template",
    "/Config/Labels/managed-by",
    "/Config/Labels/mcpp.given",
    "/Config/Labels/mcpp.group",
    "/Config/Labels/mcpp.revision",
    "/Config/Labels/mcpp.slot",
    "/Config/Labels/mcpp.url",
];

/// A site with the images `SITE:1` and `SITE:2`, which have a volume, and with the second network `SITE-back`.
struct Versions(Site);

impl Versions {
    fn new(engine: Engine, second: &str) -> Versions {
        let site = Site::replicas(engine);
        let context = test_dir();
        for (version, more) in [(1, ""), (2, second)] {
            let settings = format!(
                "ENV VERSION={version} MCP_PORT=7071\nLABEL build=v{version}\nVOLUME /state\nHEALTHCHECK CMD echo VERSION={version}\n{more}"
            );
            write_file(context.path(), "Dockerfile", format!("FROM {}\n{settings}\n", site.image()));
            let tag = format!("localhost/{}:{version}", site.name);
            site.engine.cli(["build", "--quiet", "--tag", &tag, context.path().to_str().unwrap()]);
        }
        // Podman's internal networks have no DNS.
        let kind = if site.engine.host() == docker().host() { "--internal" } else { "--driver=bridge" };
        site.engine.cli(["network", "create", kind, &format!("{}-back", site.name)]);
        Versions(site)
    }

    /// Runs the engine's client with the words of `line`.
    fn engine(&self, line: &str) -> String {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
        let line = line.replace(":PORT:", &format!(":{port}:")).replace("SITE", &self.0.name);
        self.0.engine.cli(line.replace("DIR", self.0.dir.path().to_str().unwrap()).split_whitespace())
    }

    /// Starts the first version as `SITE`.
    fn run(&self, options: &str) {
        let command = if options.contains("--entrypoint") { "/tmp/replica.py" } else { "" };
        let port = &self.0.port;
        self.engine(&format!(
            "run -d --name SITE --label mcpp.collect=true --stop-timeout 5 -p 127.0.0.1:{port}:7071 {options} localhost/SITE:1 {command}"
        ));
        wait_until("the server", || self.0.mcpp("tools SITE").output().status.success());
    }

    fn update(&self, flags: &str) -> ProcessOutput {
        self.0
            .mcpp(&format!("deploy --image localhost/SITE:2 --name SITE {flags}"))
            .env("MCPP_DEPLOY_TIMEOUT", "4m")
            .output()
    }

    /// The name of the only running server.
    fn server(&self) -> String {
        let all = replicas(&self.0);
        assert_eq!(all.len(), 1, "{all:?}");
        all[0].clone()
    }

    fn shell(&self, script: &str) -> String {
        self.0.engine.cli(["exec", "--user=0", &self.server(), "sh", "-c", script])
    }

    /// The server's whole inspection, less the `ignored` parts.
    fn inspection(&self, ignored: &[&str]) -> Value {
        let mut whole = self.0.containers().remove(&self.server().replace(&self.0.name, "SITE")).unwrap();
        let networks = whole["NetworkSettings"]["Networks"].as_object().unwrap().iter();
        whole["Networks"] =
            networks.map(|(name, one)| json!([name, pruned(one["IPAMConfig"].clone())])).collect();

        // The default host name is the start of the id.
        let text = whole.to_string().replace(&whole["Id"].as_str().unwrap()[..12], "ID");
        let mut whole: Value = serde_json::from_str(&text).unwrap();
        for pointer in OF_THE_INSTANCE.iter().chain(ignored) {
            let (parent, key) = pointer.rsplit_once('/').unwrap();
            if let Some(Value::Object(members)) = whole.pointer_mut(parent) {
                members.remove(&key.replace("~1", "/"));
            }
        }
        if whole["HostConfig"]["NetworkMode"] == "default" {
            whole["HostConfig"]["NetworkMode"] = json!("bridge");
        }
        // Podman shows the default only for a check that was passed to it.
        let retries = &mut whole["Config"]["Healthcheck"]["Retries"];
        *retries = json!(retries.as_u64().unwrap_or(3));
        // Docker shows `z` for a volume unless its options say something else.
        whole["Mounts"].as_array_mut().unwrap().iter_mut().for_each(|mount| drop(mount["Mode"].take()));
        pruned(whole)
    }
}

impl Drop for Versions {
    fn drop(&mut self) {
        let name = &self.0.name;
        self.0.wipe();
        self.0.engine.try_cli(["network", "rm", &format!("{name}-back")]);
        self.0.engine.try_cli(["rmi", &format!("localhost/{name}:1"), &format!("localhost/{name}:2")]);
    }
}

/// Sorts lists, and removes the members that are null or empty lists, which the engines do not tell apart.
fn pruned(value: Value) -> Value {
    match value {
        Value::Object(all) => {
            let members = all.into_iter().map(|(key, value)| (key, pruned(value)));
            let set = serde_json::Map::from_iter(
                members.filter(|(key, value)| !value.is_null() || key.contains('/')),
            );
            if set.is_empty() { Value::Null } else { Value::Object(set) }
        }
        Value::Array(all) if all.is_empty() => Value::Null,
        Value::Array(all) => {
            let mut all = Vec::from_iter(all.into_iter().map(pruned));
            all.sort_by_key(Value::to_string);
            Value::Array(all)
        }
        other => other,
    }
}

/// The places in which two documents differ, with both values.
fn differences(place: &str, found: &Value, expected: &Value) -> Vec<String> {
    match (found.as_object(), expected.as_object()) {
        (Some(a), Some(b)) => {
            let keys = a.keys().chain(b.keys().filter(|key| !a.contains_key(*key)));
            keys.flat_map(|key| differences(&format!("{place}/{key}"), &found[key], &expected[key])).collect()
        }
        _ => Vec::from_iter((found != expected).then(|| format!("{place} is {found} instead of {expected}"))),
    }
}

/// Restores, updates and rolls back a container with about half of the options, or with all for seed 0.
fn assert_settings_and_data_stay(engine: Engine, seed: u64) {
    let is_chosen = |what: &str| {
        seed == 0 || xxhash_rust::xxh3::xxh3_64_with_seed(what.as_bytes(), seed).is_multiple_of(2)
    };
    let options = Vec::from_iter(OPTIONS.into_iter().filter(|option| is_chosen(option))).join(" ");
    let versions = Versions::new(engine, "");
    let site = &versions.0;
    let network = if is_chosen("a network") { "--network SITE" } else { "" };
    versions.run(&format!("{network} {options}"));
    if is_chosen("a second network") {
        versions.engine("network connect SITE-back SITE");
    }
    versions.shell("echo order >/state/file");

    let check = |step: &str, expected: &Value, ignored: &[&str], version: &str| {
        let wrong = differences("", &versions.inspection(ignored), expected);
        assert!(wrong.is_empty(), "seed {seed}, after {step} of {options}: {wrong:#?}");
        assert_eq!(versions.shell("ls /state; cat /state/file"), "file\norder", "seed {seed}, after {step}");
        assert_eq!(serving(site), format!("{version}×1"), "seed {seed}, after {step}");
    };
    let restore = || {
        site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
        versions.shell("echo damaged >/state/file; touch /state/later");
        site.mcpp("restore b.tar.gz --force --timeout 4m").output().assert_code(0);
    };
    let plain = versions.inspection(&[]);
    let mut first = versions.inspection(&OF_A_REPLICA);
    if first["Networks"].as_array().unwrap().len() == 1 && network.is_empty() {
        // The default bridge has no DNS.
        first["Networks"].as_array_mut().unwrap().push(json!([site.name, null]));
        first = pruned(first);
    }
    let second = first.to_string().replace("VERSION=1", "VERSION=2").replace("\"v1\"", "\"v2\"");

    restore();
    check("a restore", &plain, &[], "1");
    versions.update("--strategy recreate").assert_code(0);
    check("an update", &serde_json::from_str(&second).unwrap(), &OF_A_REPLICA, "2");
    site.mcpp("rollback SITE --timeout 4m").output().assert_code(0);
    check("a rollback", &first, &OF_A_REPLICA, "1");
    if is_chosen("a restore of the group") {
        restore();
        check("a restore of the group", &first, &OF_A_REPLICA, "1");
    }
}

#[test]
#[ignore = "needs docker, python"]
fn every_option_and_the_data_survive_a_restore_an_update_and_a_rollback() {
    assert_settings_and_data_stay(docker(), 0);
}

#[test]
#[ignore = "slow; needs docker, python"]
fn random_options_survive_on_docker() {
    (1..=4).for_each(|seed| assert_settings_and_data_stay(docker(), seed));
}

#[test]
#[ignore = "slow; needs podman, python"]
fn random_options_survive_on_podman() {
    (0..=3).for_each(|seed| assert_settings_and_data_stay(podman(), seed));
}

#[test]
#[ignore = "slow; needs docker, python"]
fn files_and_addresses_pass_only_to_a_single_successor() {
    let versions = Versions::new(docker(), "");
    let site = &versions.0;
    versions.run("--publish 127.0.0.1:PORT:9090");
    versions.engine("network rm SITE-back");
    versions.engine("network create --subnet 198.51.100.0/24 SITE-back");
    versions.engine("network connect --ip 198.51.100.77 --alias search SITE-back SITE");
    versions.shell("echo order >/state/file");

    for flags in ["--strategy rolling", "--strategy recreate --instances 2", "--canary 10%"] {
        let refused = versions.update(flags).assert_code(1);
        for part in
            ["files in /state would", "198.51.100.77", "9090/tcp", "--strategy recreate", "--allow-loss"]
        {
            assert!(refused.stderr.contains(part), "{flags}: {}", refused.stderr);
        }
        assert_eq!(Vec::from_iter(site.containers().into_keys()), ["SITE"]);
    }

    let state = || {
        let inspection = versions.inspection(&[]).to_string();
        let has_addresses = inspection.contains("198.51.100.77") && inspection.contains("\"HostPort\"");
        (versions.shell("cat /state/* || :"), has_addresses)
    };
    versions
        .update("--strategy rolling --allow-loss")
        .assert_code(0)
        .assert_stderr_contains("will stay behind");
    assert_eq!(state(), (String::new(), false));
    site.mcpp("rollback SITE --timeout 4m").output().assert_code(0);
    assert_eq!(state(), ("order".to_owned(), true));

    // The balancer has the names by which other containers call the server.
    for host in ["search", &site.name] {
        let request = format!(
            "import http.client as h; c = h.HTTPConnection('{host}', 7071); c.request('GET', '/'); print(c.getresponse().status)"
        );
        let network = format!("--network={}-back", site.name);
        assert_eq!(site.engine.cli(["run", "--rm", &network, FASTMCP, "python3", "-c", &request]), "404");
    }

    let monitor = monitor(site);
    for (verb, repairs) in [("kill", 1), ("rm --force", 2)] {
        versions.engine(&format!("{verb} {}", versions.server()));
        wait_until("the repair", || monitor.stdout_so_far().matches(" is live").count() == repairs);
        assert_eq!(state(), ("order".to_owned(), true), "{verb}");
    }
    monitor.stop();
}

#[test]
#[ignore = "needs docker, podman, python"]
fn a_version_that_fails_its_health_check_gets_no_traffic() {
    for (engine, interval) in [(docker(), "1s"), (podman(), "1h")] {
        let check =
            format!("HEALTHCHECK --interval={interval} --retries=1 CMD echo no database; test -n \"$WELL\"");
        let versions = Versions::new(engine, &check);
        versions.run("--network SITE");
        // The engine's verdict ends the wait; without one, the timeout does.
        let failed = versions
            .update(&format!("--strategy rolling --timeout {}", if interval == "1s" { "4m" } else { "20s" }));
        failed.assert_code(1).assert_stderr_contains("fails its health check: no database");
        assert_eq!(Vec::from_iter(versions.0.containers().into_keys()), ["SITE"]);

        versions.update("--strategy rolling --env WELL=1").assert_code(0);
        assert_eq!(serving(&versions.0), "2×1");
    }
}

#[test]
#[ignore = "needs docker, python"]
fn a_container_that_cannot_be_replaced_is_refused() {
    let versions = Versions::new(docker(), "");
    let compose = "--label com.docker.compose.project=shop --label com.docker.compose.service=search";
    for (options, expected) in [
        (compose, "run `docker compose --project-name shop up --detach search`"),
        ("--rm", "has --rm"),
        ("--network none", "has no network of its own"),
    ] {
        let id = versions.engine(&format!("run -d --name SITE {options} localhost/SITE:1"));
        versions.update("--strategy rolling").assert_code(1).assert_stderr_contains(expected);
        assert_eq!(versions.0.container()["Id"], id);
        versions.engine("rm --force --volumes SITE");
        wait_until("its removal", || versions.0.containers().is_empty());
    }
}

#[test]
#[ignore = "slow; needs docker, python"]
fn a_deployment_that_keeps_its_clients_is_named_with_the_command_that_replaces_it() {
    let site = Site::replicas(docker());
    let deploy = |flags: &str| site.mcpp(&format!("deploy SITE --timeout 4m {flags}")).output();
    deploy("").assert_code(0);
    deploy("--name SITE-blue").assert_code(0);
    let output = deploy("--strategy rolling --env VERSION=2").assert_code(0);
    assert_eq!(serving(&site), "1×1");

    let text = output.text();
    let last = text.lines().last().unwrap();
    assert!(last.contains(&format!("its clients on port {} keep the old version", site.port)), "{text}");
    for command in last.split('`').nth(1).unwrap().split(" && ") {
        site.mcpp(command.trim_start_matches("mcpp ")).output().assert_code(0);
    }
    assert_eq!(serving(&site), "2×1");
}

#[test]
#[ignore = "slow; needs docker, podman, python"]
fn the_flags_for_networks_users_labels_and_volumes_last_through_updates() {
    for engine in [docker(), podman()] {
        let versions = Versions::new(engine, "");
        let site = &versions.0;
        let flags = "--network SITE --user 1000 --label team=search -v SITE-db:/state --env VERSION=1";
        site.mcpp(&format!("deploy SITE --instances 1 --timeout 4m {flags}")).output().assert_code(0);
        versions.engine(&format!("network connect SITE-back {}", versions.server()));
        if site.engine.host() == docker().host() {
            versions.engine(&format!("update --cpu-shares 300 --pids-limit 77 {}", versions.server()));
        }
        let before = versions.inspection(&OF_A_REPLICA);
        assert_eq!(
            json!([before["Config"]["User"], before["Config"]["Labels"]["team"]]),
            json!(["1000", "search"])
        );

        for line in ["deploy SITE --strategy rolling", "rollback SITE"] {
            site.mcpp(&format!("{line} --timeout 4m")).output().assert_code(0);
            assert_eq!(differences(line, &versions.inspection(&OF_A_REPLICA), &before), [""; 0]);
        }
    }
}

#[test]
#[ignore = "slow; needs docker, podman, python"]
fn a_container_that_needs_the_old_one_is_not_broken_unasked() {
    for (engine, option, reason) in [
        (docker(), "--link SITE:search", "has a --link to"),
        (docker(), "--network container:SITE", "shares the network of"),
        (docker(), "--pid container:SITE", "shares a namespace of"),
        (podman(), "--network container:SITE", "shares the network of"),
    ] {
        let versions = Versions::new(engine, "");
        let site = &versions.0;
        versions.run("");
        // Its name sorts first, but it has to start last.
        versions.engine(&format!("run -d --name a-SITE --label mcpp.collect=true --stop-signal KILL {option} localhost/SITE:1 sleep 999"));
        versions.update("--strategy rolling").assert_code(1).assert_stderr_contains(reason);

        site.mcpp("backup SITE a-SITE -o b.tar.gz").output().assert_code(0);
        site.mcpp("restore b.tar.gz SITE --force").output().assert_code(1).assert_stderr_contains(reason);
        site.mcpp("restore b.tar.gz --force --timeout 4m").output().assert_code(0);
        let all = site.containers();
        assert!(
            all.len() == 2 && all.values().all(|one| one["State"]["Running"] == true),
            "{:?}",
            all.keys()
        );
        versions.engine("rm --force --volumes a-SITE");
    }
}

#[test]
#[ignore = "slow; needs docker, podman, python"]
fn a_restore_finds_the_data_of_a_container_that_was_created_again() {
    for engine in [docker(), podman()] {
        let versions = Versions::new(engine, "");
        let site = &versions.0;
        let start = |text: &str| {
            versions.run("--network SITE");
            versions.shell(&format!("echo {text} >/state/file"));
        };
        start("saved");
        site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
        versions.engine("rm --force --volumes SITE");
        start("present");

        for (flag, expected) in [("--keep-data", "present"), ("", "saved")] {
            site.mcpp(&format!("restore b.tar.gz --force --timeout 4m {flag}")).output().assert_code(0);
            assert_eq!(versions.shell("cat /state/file"), expected);
        }
        versions.update("--strategy recreate").assert_code(0);
        site.mcpp("restore b.tar.gz --force")
            .output()
            .assert_code(1)
            .assert_stderr_contains("has become a group");
    }
}
