//! Random sequences of the commands that change deployments, each cut off by a kill or a hangup.

use std::os::unix::process::ExitStatusExt as _;

use crate::groups::{replicas, serving};
use crate::harness::services::{BUSYBOX, Engine, docker, podman};
use crate::harness::site::Site;
use crate::harness::{require_failpoints, write_file};

const COMMANDS: [&str; 9] = [
    "deploy SITE --strategy rolling --timeout 4m --env VERSION=NEXT",
    "deploy SITE --strategy recreate --timeout 4m --env VERSION=NEXT",
    "deploy SITE --strategy rolling --timeout 4m --env VERSION=NEXT --env FAULT=exit",
    "rollback SITE --timeout 4m",
    "backup SITE --include-data --pause --output b.tar.gz",
    "restore first.tar.gz --force --keep-data --timeout 4m",
    "restore first.tar.gz --force --timeout 4m",
    "restart SITE --timeout 4m",
    "stop SITE",
];

/// The failpoints, each with the number of times that a command may reach it.
const FAILPOINTS: [(&str, u64); 7] = [
    ("transaction-step", 3),
    ("transaction-step", 6),
    ("transaction-step", 12),
    ("transaction-emptied", 1),
    ("transaction-worked", 1),
    ("transaction-committed", 1),
    ("transaction-saved", 2),
];

fn run_sequence(engine: Engine, seed: u64, steps: u64) {
    require_failpoints();
    let site = Site::replicas(engine);
    let (name, data) = (&site.name, site.home().join(".mcp/logs"));
    site.mcpp("deploy SITE --instances 1 -v SITE-data:/data --timeout 4m").output().assert_code(0);
    let in_replica =
        |script: &str| site.engine.cli(["exec", &replicas(&site).pop().unwrap(), "sh", "-c", script]);
    in_replica("echo own >/data/file");
    site.mcpp("backup SITE --include-data --output first.tar.gz").output().assert_code(0);
    write_file(&data, "orders", "kept");
    let bystander = format!(
        "run -d --stop-signal=KILL --name={name}-other --label=site={name} --network=none -v {name}:/db -v {}:/data {BUSYBOX} sh -c",
        data.display()
    );
    let id = site.engine.cli(bystander.split(' ').chain(["echo kept >/db/file; sleep 9999"]));
    let started = site.containers()["SITE-other"]["State"]["StartedAt"].clone();
    let mut reported = serving(&site);
    for step in 0..steps {
        let random = |purpose: u8, count: u64| {
            xxhash_rust::xxh3::xxh3_64_with_seed(&[purpose], seed << 16 | step) % count
        };
        let next = format!("{}×1", step + 2);
        let line =
            COMMANDS[random(0, COMMANDS.len() as u64) as usize].replace("NEXT", &(step + 2).to_string());
        let (point, most) = FAILPOINTS[random(1, FAILPOINTS.len() as u64) as usize];
        let (count, is_hangup) = (1 + random(2, most) as u32, random(3, 3) == 0);
        let command = site.mcpp(&line).failpoint(point, count);
        let output = if is_hangup { command.env("MCPP_FAULT_HANGUP", "1") } else { command }.output();
        let context = format!(
            "seed {seed}, step {step}: {line}, {point}:{count}, {}\n{}",
            output.status, output.stderr
        );
        let is_paused = || site.containers().values().any(|one| one["State"]["Paused"] == true);
        assert!(!is_hangup || output.status.signal().is_none() && !is_paused(), "{context}");

        let start = site.mcpp("start SITE --timeout 4m").output();
        assert!(start.status.success() && !is_paused(), "{context}{}", start.stderr);
        let served = serving(&site);
        let is_planned = match line.split(' ').next().unwrap() {
            "deploy" => served == next,
            "restore" => served == "1×1",
            "rollback" => served != reported || output.stderr.contains("only finishes it"),
            _ => served == reported,
        };
        let is_right = match output.status.code() {
            Some(0) => is_planned,
            Some(_) => served == reported,
            // A kill may come between the switch and its report.
            None => is_planned || served == reported,
        };
        assert!(
            is_right && !served.contains(' '),
            "{served} serves after {reported}; {context}{}",
            start.stderr
        );
        reported = served;
        assert_eq!(in_replica("cat /data/file"), "own", "{context}");
        assert_eq!(site.containers()["SITE-other"]["State"]["StartedAt"], started, "{context}");
        assert_eq!(
            site.engine.cli(["exec", &id, "cat", "/db/file", "/data/orders"]),
            "kept\nkept",
            "{context}"
        );
    }
}

/// `MCPP_TEST_SEED` chooses another sequence.
fn seed(default: u64) -> u64 {
    std::env::var("MCPP_TEST_SEED").map_or(default, |seed| seed.parse().unwrap())
}

#[test]
#[ignore = "slow; needs docker, python"]
fn nothing_is_lost_on_docker() {
    run_sequence(docker(), seed(1), 16);
}

#[test]
#[ignore = "needs podman, python"]
fn nothing_is_lost_on_podman() {
    run_sequence(podman(), seed(2), 6);
}
