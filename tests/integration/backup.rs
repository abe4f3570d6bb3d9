//! `mcpp backup` and `mcpp restore`, on real container engines.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use crate::deploy::facts;
use crate::faults::Disk;
use crate::harness::services::{Engine, docker, podman};
use crate::harness::site::Site;
use crate::harness::{require_failpoints, wait_until, write_file};

/// Files of every kind, below the current directory.
const FILL: &str = r#"long=$(printf %0150d 7); mkdir -p db/empty "$long/é" && echo first >'db/a file' && ln 'db/a file' "$long/hard" &&
    head -c 3000000 /dev/urandom >blob && ln -s ../../.././out db/link && ln -s "$long/hard" far && mkfifo pipe &&
    chown -R 1234:3000000 db && chmod 2750 db && chmod 640 'db/a file' && chown 77:78 . && chmod 751 ."#;

/// A site with one deployment and its data, backed up in `b.tar.gz`.
fn backed_up(engine: Engine) -> Site {
    let site = Site::guarded(engine);
    site.mcpp("deploy SITE --name SITE-a --memory 64m --env API_TOKEN=plum-7731").output().assert_code(0);
    site.shell(&format!("cd /data && {FILL}"));
    site.mcpp("backup SITE-a --include-data --pause --output b.tar.gz").output().assert_code(0);
    site
}

#[test]
fn files_return_with_their_owners_modes_and_links_in_another_home() {
    for engine in [docker(), podman()] {
        let site = backed_up(engine);
        let (files, before) = (site.files(), facts(&site.container()));
        assert_eq!(before["state"], "running");
        assert_eq!(site.dir.path().join("b.tar.gz").metadata().unwrap().permissions().mode() & 0o777, 0o600);
        site.wipe();
        let plan = site.mcpp("restore b.tar.gz --dry-run").output().assert_code(0);
        assert!(
            plan.text().contains("API_TOKEN=***") && site.containers().is_empty() && site.files().is_empty()
        );
        let other = site.dir.path().join("other");
        site.mcpp("restore b.tar.gz").env("HOME", other.to_str().unwrap()).output().assert_code(0);
        assert_eq!(facts(&site.container()).to_string(), before.to_string().replace("/home/", "/other/"));
        std::fs::remove_dir_all(site.home()).and_then(|()| std::fs::rename(other, site.home())).unwrap();
        assert_eq!(site.files(), files);
    }
}

#[test]
fn only_force_replaces_and_the_old_data_is_kept() {
    for engine in [docker(), podman()] {
        let site = backed_up(engine);
        site.shell("echo newer >/data/blob");
        site.mcpp("deploy SITE --name SITE-b").output().assert_code(0);
        let (files, old) = (site.files(), site.containers());
        let refused = site.mcpp("restore b.tar.gz").output().assert_code(1);
        refused
            .assert_stderr_contains("exists; add --force")
            .assert_stderr_contains("mcp-data has data; add --force");
        site.mcpp("restore b.tar.gz --force --keep-data").output().assert_code(0);
        assert_eq!(site.files(), files);
        site.mcpp("restore b.tar.gz --force")
            .output()
            .assert_code(0)
            .assert_stderr_contains(".before-restore-");
        let new = site.containers();
        assert!(
            new.len() == 2
                && new["SITE-a"]["Id"] != old["SITE-a"]["Id"]
                && new["SITE-b"]["Id"] == old["SITE-b"]["Id"]
        );
        // The other deployment shares the directory.
        assert_eq!(
            site.engine.cli(["exec", &format!("{}-b", site.name), "stat", "-c%s", "/data/blob"]),
            "3000000"
        );
        let kept = glob::glob(&format!("{}/mcp-data.before-restore-*/blob", site.home().display())).unwrap();
        assert_eq!(
            kept.map(|path| std::fs::read_to_string(path.unwrap()).unwrap()).collect::<Vec<_>>(),
            ["newer\n"]
        );
    }
}

#[test]
fn a_restore_that_fails_or_is_killed_changes_nothing_or_everything() {
    require_failpoints();
    let site = backed_up(docker());
    let restored = site.files();
    site.shell("echo newer >/data/blob");
    let (files, id) = (site.files(), site.container()["Id"].clone());
    let (mut undone, mut count) = (0, 0);
    loop {
        count += 1;
        site.mcpp("restore b.tar.gz --force")
            .failpoint("transaction-step", count)
            .output()
            .assert_aborted_at("a step");
        let next = site.mcpp("backup SITE -o next.tar.gz").output().assert_code(0);
        assert_eq!(site.container()["State"]["Running"], true, "step {count}");
        if next.stderr.contains("completing") {
            break;
        }
        assert_eq!((site.files(), &site.container()["Id"]), (files.clone(), &id), "step {count}");
        undone += 1;
    }
    let without_old: Vec<String> =
        site.files().into_iter().filter(|file| !file.contains("before-restore")).collect();
    assert!(
        undone >= 8 && without_old == restored && site.container()["Id"] != id,
        "{undone} {without_old:?}"
    );

    // The image is missing; then one that exits at once takes its name.
    site.wipe();
    let files = site.files();
    site.engine.cli(["rmi", &site.image()]);
    site.mcpp("restore b.tar.gz").output().assert_code(1).assert_stderr_contains("build or load it");
    site.engine.cli(["tag", "mcpp-test/busybox", &site.image()]);
    site.engine.cli([
        "run",
        "--name",
        &site.name,
        "--network=none",
        &site.image(),
        "sh",
        "-c",
        "rm /bin/sh; printf '#!/bin/ash\\nexit 3' >/bin/sh; chmod +x /bin/sh",
    ]);
    site.engine.cli(["commit", &site.name, &site.image()]);
    site.engine.cli(["rm", &site.name]);
    site.mcpp("restore b.tar.gz")
        .output()
        .assert_code(1)
        .assert_stderr_contains("another build")
        .assert_stderr_contains("-a exited");
    assert_eq!((site.containers().len(), site.files()), (0, files));
}

#[test]
fn volumes_files_and_the_settings_of_other_tools_return() {
    for engine in [docker(), podman()] {
        let site = Site::guarded(engine);
        let (name, key) = (&site.name, write_file(&site.home(), "key.json", "{}"));
        let options = format!(
            "run -d --name {name} --label template={name} --network {name} --network-alias db --cap-drop CHOWN --env MCP_PORT=80 \
             -v {name}:/db -v {key}:/key.json:ro -v /tmp:/mnt/tmp --ulimit nofile=900:900 --ulimit nproc=900:900 {}",
            site.image()
        );
        site.engine.cli(options.split_whitespace());
        site.shell("cd /db && echo one >file && chmod 600 file && chmod 750 .");
        let state = || {
            (
                site.shell(
                    "cat /key.json /db/file; stat -c%a /db /db/file; ulimit -n; chown 1 /db || echo denied",
                ),
                site.files(),
            )
        };
        let before = state();
        site.mcpp("backup SITE --include-data -o b.tar.gz")
            .output()
            .assert_code(0)
            .assert_stderr_contains("/tmp is not included");
        site.wipe();
        std::fs::remove_file(key).unwrap();
        site.mcpp("restore b.tar.gz").output().assert_code(0);
        assert_eq!(state(), before);
        assert!(
            site.container()["NetworkSettings"]["Networks"][name]["Aliases"]
                .as_array()
                .unwrap()
                .contains(&json!("db"))
        );
        site.shell("echo two >/db/file");
        site.mcpp("restore b.tar.gz --force")
            .output()
            .assert_code(0)
            .assert_stderr_contains("stays as it is");
        assert_eq!(state().0, before.0);
        // The present data is in the new volume.
        site.shell("echo three >/db/file");
        site.mcpp("restore b.tar.gz --force --keep-data").output().assert_code(0);
        assert_eq!(site.shell("cat /db/file"), "three");
    }
}

#[test]
fn a_name_that_the_archive_would_change_fails_the_backup() {
    let site = Site::guarded(docker());
    site.mcpp("deploy SITE").output().assert_code(0);
    let data = site.home().join("mcp-data");
    write_file(&data, "plain\nname", "");
    write_file(&data, &"отчёт".repeat(20), "");
    site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
    write_file(&data, "отчёт\nза май", "");
    let refused = site.mcpp("backup SITE --include-data -o c.tar.gz").output().assert_code(1);
    refused.assert_stderr_contains("has a line break; rename it");
}

#[test]
fn a_full_disk_or_ctrl_c_leaves_the_previous_backup() {
    let site = backed_up(docker());
    let disk = site.dir.path().join("disk");
    let _mounted = Disk::new(disk.clone(), "1m");
    let output = write_file(&disk, "b.tar.gz", "previous");
    let line = format!("backup SITE --include-data --pause --output {output}");
    site.mcpp(&line)
        .output()
        .assert_code(1)
        .assert_stderr_contains("No space left on device")
        .assert_stderr_contains("free some space");
    assert_eq!(
        (std::fs::read_to_string(&output).unwrap().as_str(), disk.read_dir().unwrap().count()),
        ("previous", 1)
    );
    assert_eq!(site.container()["State"]["Status"], "running");

    // Reading this takes hours.
    std::fs::File::create(site.home().join("mcp-data/sparse")).unwrap().set_len(1 << 40).unwrap();
    let process = site.mcpp("backup SITE --include-data --pause --output new/b.tar.gz").start();
    let written =
        || site.dir.path().join("new").read_dir().ok()?.next()?.ok()?.metadata().ok().map(|file| file.len());
    wait_until("the data", || written() > Some(100_000));
    process.signal("INT");
    process.wait().assert_code(130);
    assert!(!site.dir.path().join("new").exists() && site.container()["State"]["Status"] == "running");
}

/// Makes a backup of the site look like one of everything, which on a shared engine would hold other tests' containers.
fn as_backup_of_everything(site: &Site, from: &str, to: &str, created: &str) {
    let file = std::fs::File::open(site.dir.path().join(from)).unwrap();
    let output = flate2::write::GzEncoder::new(
        std::fs::File::create(site.dir.path().join(to)).unwrap(),
        flate2::Compression::fast(),
    );
    let (mut archive, mut output, mut checksum) =
        (tar::Archive::new(flate2::read::GzDecoder::new(file)), tar::Builder::new(output), String::new());
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let (mut header, path) = (entry.header().clone(), entry.path().unwrap().into_owned());
        if path.starts_with("data") {
            output.append_data(&mut header, path, entry).unwrap();
            continue;
        }
        let mut json: Value = serde_json::from_reader(&mut entry).unwrap();
        if checksum.is_empty() {
            (json["is_of_everything"], json["created"]) = (json!(true), json!(created));
            let digest = ring::digest::digest(&ring::digest::SHA256, json.to_string().as_bytes());
            checksum = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        } else {
            json["manifest.json"] = json!(checksum);
        }
        header.set_size(json.to_string().len() as u64);
        output.append_data(&mut header, path, json.to_string().as_bytes()).unwrap();
    }
    output.into_inner().unwrap().finish().unwrap();
}

#[test]
fn disaster_recovery_takes_the_newest_intact_backup_and_continues_after_a_failure() {
    let site = Site::guarded(docker());
    site.mcpp("restore --disaster-recovery")
        .output()
        .assert_code(1)
        .assert_stderr_contains("no intact backup");
    write_file(site.dir.path(), "key", "");
    for more in ["a", "b", r#"c --volumes {"key":"/key"}"#, "d"] {
        site.mcpp(&format!("deploy SITE --name SITE-{more}")).output().assert_code(0);
        site.mcpp("backup SITE -o part.tar.gz").output().assert_code(0);
        as_backup_of_everything(
            &site,
            "part.tar.gz",
            &format!("backup-{:.1}.tar.gz", more),
            &format!("2026-01-0{}", site.containers().len()),
        );
    }
    let newest = site.dir.path().join("backup-d.tar.gz");
    std::fs::File::options()
        .write(true)
        .open(&newest)
        .unwrap()
        .set_len(newest.metadata().unwrap().len() - 9)
        .unwrap();
    let kept = site.containers()["SITE-a"]["Id"].clone();
    site.mcpp("stop SITE-b SITE-c SITE-d --remove --force").output().assert_code(0);
    std::fs::remove_file(site.dir.path().join("key")).unwrap();

    let output = site.mcpp("restore --disaster-recovery --cluster-config").output().assert_code(1);
    let output = output
        .assert_stderr_contains("backup-d.tar.gz is cut off")
        .assert_stderr_contains("using ./backup-c.tar.gz");
    let states: Vec<&str> =
        output.text().lines().filter_map(|line| line.split(['│', '|']).nth(2)).map(str::trim).collect();
    let all = site.containers();
    let port = all["SITE-b"]["HostConfig"]["PortBindings"]["7071/tcp"][0]["HostPort"].as_str().unwrap();
    assert_eq!(
        states,
        ["State", "runs, and is kept", &format!("runs on port {port}"), "is missing; see the error above"],
        "{}",
        output.text()
    );
    assert!(all.len() == 2 && all["SITE-a"]["Id"] == kept && all["SITE-b"]["State"]["Running"] == true);
}

#[test]
fn a_backup_of_version_1_restores_its_templates_and_data() {
    let site = Site::guarded(docker());
    std::fs::remove_dir_all(site.dir.path().join("templates")).unwrap();
    let line =
        format!("restore {}/fixtures/backups/version-1.tar.gz --cluster-config", env!("CARGO_MANIFEST_DIR"));
    let output = site.mcpp(&line).output();
    let data = site.engine.try_cli(["exec", "backup-fixture", "stat", "-c%u:%g %a %s", "/data/db/file"]);
    site.engine.try_cli(["rm", "--force", "backup-fixture"]);
    output.assert_code(0);
    assert_eq!(String::from_utf8_lossy(&data.stdout), "1234:1235 640 6\n");
    assert!(site.dir.path().join("templates/fixture/template.json").is_file());
}
