//! `mcpp backup` and `mcpp restore`, on real container engines.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::deploy::facts;
use crate::faults::Disk;
use crate::harness::services::{BUSYBOX, Engine, docker, podman};
use crate::harness::site::Site;
use crate::harness::{require_failpoints, test_dir, wait_until, write_file};

/// Files of every kind, below the current directory.
const FILL: &str = r#"long=$(printf %0150d 7); mkdir -p db/empty "$long/é" && echo first >'db/a file' && ln 'db/a file' "$long/hard" &&
    head -c 3000000 /dev/urandom >blob && ln -s ../../.././out db/link && ln -s "$long/hard" far && mkfifo pipe &&
    chown -R 1234:3000000 db && chmod 2750 db && chmod 640 'db/a file' && chown 77:78 . && chmod 751 ."#;

/// Changes, removes and adds files after [`FILL`].
const DAMAGE: &str = "echo damaged >blob && echo new >.hidden && rm far && chmod 700 . && mkdir -p late/deep &&
    echo new >late/deep/tool && chown 5:6 late/deep/tool && chmod 4755 late/deep/tool && ln -s /bin late/link && chmod 0 late";

/// A site with one deployment and its data, backed up in `b.tar.gz`.
fn backed_up(engine: Engine) -> Site {
    let site = Site::guarded(engine);
    site.mcpp("deploy SITE --name SITE-a --memory 64m --env API_TOKEN=plum-7731").output().assert_code(0);
    site.shell(&format!("cd /data && {FILL}"));
    site.mcpp("backup SITE-a --include-data --pause --output b.tar.gz").output().assert_code(0);
    site
}

#[test]
#[ignore = "needs docker, podman"]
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
#[ignore = "needs docker, podman"]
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
        let shared = site.mcpp("restore b.tar.gz --force").output().assert_code(1);
        shared.assert_stderr_contains(&format!("would also change the data of {}-b;", site.name));
        assert_eq!(site.files(), files);
        site.mcpp("restore b.tar.gz SITE-a SITE-b --force")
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
#[ignore = "needs docker"]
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
        let next = site.mcpp("start SITE").output().assert_code(0);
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
    let fails = |line: &str| {
        let output = site.mcpp(line).output().assert_code(1);
        output.assert_stderr_contains("another build").assert_stderr_contains("-a exited")
    };
    fails("restore b.tar.gz --timeout 1");
    assert!(site.containers().len() == 1 && site.home().join("mcp-data/blob").exists());

    // A server that works is not given up for it.
    site.wipe();
    let (name, data) = (format!("{}-a", site.name), site.home().join("mcp-data"));
    let label = format!("--label=template={}", site.name);
    let id = site.engine.cli([
        "run",
        "-d",
        "--init",
        "--name",
        &name,
        &label,
        "--network=none",
        BUSYBOX,
        "sleep",
        "999",
    ]);
    std::fs::create_dir(&data).unwrap();
    write_file(&data, "blob", "present");
    fails("restore b.tar.gz --timeout 1 --force").assert_stderr_contains("may have written to it");
    assert_eq!(json!([site.container()["Id"], site.container()["State"]["Running"]]), json!([id, true]));
    assert_eq!(std::fs::read_to_string(data.join("blob")).unwrap(), "present");
}

#[test]
#[ignore = "slow; needs docker, podman"]
fn a_restore_brings_back_all_that_it_can() {
    for (engine, more) in [(docker(), ""), (podman(), ""), (docker(), "--disaster-recovery")] {
        let site = Site::guarded(engine);
        site.mcpp("deploy SITE --name SITE-server").output().assert_code(0);
        let (name, server) = (&site.name, site.container()["Id"].as_str().unwrap().to_owned());
        for (suffix, flags, script) in [
            ("a-loop", "--network=none --restart=always".to_owned(), "sleep 1; echo expired; exit 1"),
            ("b-once", "--network=none".into(), "[ -e /tried ] || { touch /tried; exit 1; }; sleep 999"),
            ("c-side", format!("--network=container:{server}"), "sleep 999"),
        ] {
            let line = format!(
                "run -d --stop-signal=KILL --name={name}-{suffix} --label=template={name} {flags} {BUSYBOX} sh -c"
            );
            site.engine.cli(line.split(' ').chain([script]));
        }
        wait_until("the second start", || site.containers()["SITE-b-once"]["State"]["Running"] == false);
        site.engine.cli(["start", &format!("{name}-b-once")]);
        // Podman calls a container stopped between two restarts.
        wait_until("a backup of the loop", || {
            site.mcpp("backup SITE -o b.tar.gz").output().assert_code(0);
            manifest(&site, "b.tar.gz")["containers"][0]["readiness"] == "runs"
        });
        site.engine.cli(["rm", "--force", &format!("{name}-c-side")]);
        site.wipe();
        let output = site.mcpp(&format!("restore b.tar.gz --timeout 10 {more}")).output().assert_code(1);
        let output = output.assert_stderr_contains("| expired");
        assert_eq!(output.text().matches("does not serve").count(), 1, "{}", output.text());
        let all = site.containers();
        assert!(
            all.len() == 4 && all.values().skip(1).all(|one| one["State"]["Running"] == true),
            "{}",
            output.text()
        );
        if site.engine.host() == docker().host() {
            let alone = site.mcpp("restore b.tar.gz SITE-server --force").output().assert_code(1);
            alone.assert_stderr_contains("-c-side shares the network");
            site.mcpp("restart SITE-server")
                .output()
                .assert_code(0)
                .assert_stderr_contains("-c-side loses the network");
        }
        site.engine.cli(["rm", "--force", &format!("{name}-c-side")]);
    }
}

fn manifest(site: &Site, file: &str) -> Value {
    let file = std::fs::File::open(site.dir.path().join(file)).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    serde_json::from_reader(archive.entries().unwrap().next().unwrap().unwrap()).unwrap()
}

#[test]
#[ignore = "slow; needs docker, podman"]
fn sparse_files_keep_their_holes() {
    for engine in [docker(), podman()] {
        let site = Site::guarded(engine);
        let name = &site.name;
        let data = site.home().join("mcp-data");
        std::fs::create_dir(&data).unwrap();
        let line = format!(
            "run -d --name {name} --label template={name} --network none --env MCP_PORT=80 -v {name}:/db -v {}:/data {}",
            data.display(),
            site.image()
        );
        site.engine.cli(line.split(' '));
        site.shell(
            "for d in /db /data; do cd $d; echo head >f; echo tail | dd of=f bs=1M seek=20; truncate -s 30000001 f; \
             ln f g; chown 7:8 f; chmod 440 f; touch -t 202001010000 f; done",
        );
        let state = || {
            site.shell("for d in /db /data; do md5sum $d/g; stat -c '%s %h %u %a %Y' $d/f; du -m $d/f; done")
        };
        let before = state();
        site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
        site.wipe();
        site.mcpp("restore b.tar.gz").output().assert_code(0);
        assert_eq!(state(), before);
        assert!(data.join("f").metadata().unwrap().blocks() < 100);

        let measure = "md5sum g; stat -c '%s %h %u %a %Y' f; du -m f";
        let original = in_volume(&site, name, measure);
        site.mcpp("restore b.tar.gz --force").output().assert_code(0);
        let copies = volumes_with(&site, "before-restore");
        assert_eq!(Vec::from_iter(copies.iter().map(|copy| in_volume(&site, copy, measure))), [original]);
    }
}

#[test]
#[ignore = "slow; needs docker, podman, python"]
fn a_database_under_constant_writes_is_copied_intact() {
    const WRITER: &str = "import sqlite3
db = sqlite3.connect('/data/notes.db', isolation_level=None)
db.executescript('pragma synchronous=off; create table notes(id integer primary key, text); create index texts on notes(text)')
db.executemany('insert into notes(text) values (randomblob(400))', [()] * 3000)
open('/data/ready', 'w')
while True:
    db.execute('update notes set text = randomblob(400) where id % 50 = abs(random()) % 50')
    __import__('time').sleep(0.02)";
    const CHECK: &str = "import sqlite3, sys, tarfile
tarfile.open(sys.argv[1] + '/b.tar.gz').extractall(sys.argv[2])
db = sqlite3.connect(*__import__('glob').glob(sys.argv[2] + '/data/*/notes.db'))
print(*db.execute('pragma integrity_check').fetchone(), *db.execute('select count(*) from notes').fetchone())";
    for (engine, copies) in [(docker(), 20), (podman(), 2)] {
        let site = Site::replicas(engine);
        site.mcpp("deploy SITE --name SITE --timeout 4m").output().assert_code(0);
        site.engine.cli(["exec", "-d", &site.name, "python3", "-c", WRITER]);
        wait_until("the database", || site.home().join("mcp-data/ready").exists());
        let mut paused = 0;
        for _ in 0..copies {
            site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
            paused += usize::from(manifest(&site, "b.tar.gz")["consistency"] == "paused");
            let copy = crate::harness::test_dir();
            let mut python = std::process::Command::new("python3");
            let checked = python.args(["-c", CHECK]).args([site.dir.path(), copy.path()]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&checked.stdout), "ok 3000\n", "{checked:?}");
        }
        assert!(paused > 0 && site.container()["State"]["Status"] == "running");
    }
}

#[test]
#[ignore = "needs docker"]
fn data_that_changes_despite_a_pause_fails_the_backup_or_is_marked() {
    let site = backed_up(docker());
    let verify = || site.mcpp("backup --verify b.tar.gz").env("DOCKER_HOST", "unix:///missing").output();
    let is_done = AtomicBool::new(false);
    let [refused, kept, allowed] = std::thread::scope(|scope| {
        scope.spawn(|| {
            let file = std::fs::File::create(site.home().join("mcp-data/counter")).unwrap();
            for count in (0u64..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                std::os::unix::fs::FileExt::write_all_at(&file, &count.to_le_bytes(), 0).unwrap();
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
        });
        wait_until("the writer", || site.home().join("mcp-data/counter").exists());
        let backup = |more| site.mcpp(&format!("backup SITE --include-data -o b.tar.gz {more}")).output();
        let outputs = [backup(""), verify(), backup("--allow-changes")];
        is_done.store(true, Ordering::Relaxed);
        outputs
    });
    refused.assert_code(1).assert_stderr_contains("mcp-data changed during the copy, although");
    assert!(kept.assert_code(0).text().contains("its data is consistent"));
    allowed.assert_code(0).assert_stderr_contains("may be inconsistent");
    assert!(verify().assert_code(1).text().contains("its data changed during the copy"));
    let file = std::fs::File::options().write(true).open(site.dir.path().join("b.tar.gz")).unwrap();
    file.set_len(100_000).unwrap();
    verify().assert_code(1).assert_stderr_contains("is cut off");
}

#[test]
#[ignore = "needs docker"]
fn a_paused_backup_keeps_others_waiting_and_ends_at_a_hangup() {
    let site = backed_up(docker());
    // Reading this takes hours.
    let huge = site.home().join("mcp-data/sparse");
    std::fs::File::create(&huge).unwrap().set_len(1 << 40).unwrap();
    let start = |file: &str| site.mcpp(&format!("backup SITE --include-data --pause -o {file}")).start();
    // Docker does not describe a container while it is copied from.
    let state = || site.engine.cli(["inspect", "--format={{.State.Status}}", &format!("{}-a", site.name)]);
    let is_paused = || state() == "paused";
    let first = start("c.tar.gz");
    wait_until("the pause", is_paused);
    first.signal("HUP");
    first.wait().assert_code(130);
    assert_eq!(state(), "running");

    let first = start("c.tar.gz");
    wait_until("the pause", is_paused);
    let second = start("d.tar.gz");
    wait_until("the second backup", || second.stderr_so_far().contains("waiting for another backup"));
    std::fs::remove_file(huge).unwrap();
    first.kill();
    second.wait().assert_code(0);
    assert_eq!(state(), "running");
}

#[test]
#[ignore = "needs docker"]
fn disaster_recovery_takes_data_from_the_newest_backup_that_has_it() {
    let site = Site::guarded(docker());
    site.mcpp("deploy SITE --name SITE").output().assert_code(0);
    site.mcpp("backup SITE -o part.tar.gz").output().assert_code(0);
    as_backup_of_everything(&site, "part.tar.gz", "backup-all.tar.gz", "2026-01-01");
    for text in ["older", "newer"] {
        site.shell(&format!("echo {text} >/data/orders"));
        site.mcpp("backup SITE --include-data").output().assert_code(0);
    }
    site.mcpp("deploy SITE --name SITE-new").output().assert_code(0);
    site.mcpp("backup SITE-new --include-data").output().assert_code(0);
    site.wipe();
    let plan = site.mcpp("restore --disaster-recovery --dry-run").output().assert_code(0);
    let plan = plan.assert_stderr_contains("-new; restore that too");
    assert!(
        plan.text().contains("/mcp-data (2 entries") && !plan.stderr.contains("starts empty"),
        "{}",
        plan.stderr
    );
    site.mcpp("restore --disaster-recovery")
        .output()
        .assert_code(0)
        .assert_stderr_contains("taking data from");
    assert_eq!(site.shell("cat /data/orders"), "newer");
}

#[test]
#[ignore = "needs docker, podman"]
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
            .assert_stderr_contains("is kept in the volume");
        assert_eq!(state().0, before.0);
        site.shell("echo three >/db/file");
        site.mcpp("restore b.tar.gz --force --keep-data").output().assert_code(0);
        assert_eq!(site.shell("cat /db/file"), "three");
    }
}

/// A site whose only deployment has the volume `SITE`, with a backup and with other data since.
fn with_damaged_volume(engine: Engine) -> (Site, String) {
    let site = Site::guarded(engine);
    site.mcpp("deploy SITE --name SITE -v SITE:/db").output().assert_code(0);
    site.shell(&format!("cd /db && {FILL}"));
    site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
    let saved = volume_files(&site, &site.name);
    site.shell(&format!("cd /db && {DAMAGE}"));
    (site, saved)
}

/// Runs a script in the root of a volume.
fn in_volume(site: &Site, volume: &str, script: &str) -> String {
    let mount = format!("--volume={volume}:/db");
    site.engine.cli(["run", "--rm", "--network=none", "--workdir=/db", &mount, BUSYBOX, "sh", "-c", script])
}

fn volume_files(site: &Site, volume: &str) -> String {
    let script = "{ find . -exec stat -c '%N %A %u %g' {} +; find . -type f -exec md5sum {} +; } | sort";
    in_volume(site, volume, script)
}

fn volumes_with(site: &Site, infix: &str) -> Vec<String> {
    let all = site.engine.cli(["volume", "ls", "-q"]);
    all.lines()
        .filter(|name| name.starts_with(&format!("{}-{infix}-", site.name)))
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "needs docker, podman"]
fn a_volume_is_restored_under_its_name_and_its_other_users_are_asked_for() {
    for engine in [docker(), podman()] {
        let (site, saved) = with_damaged_volume(engine);
        let name = &site.name;
        let damaged = volume_files(&site, name);
        let reader = format!(
            "run -d --stop-signal=KILL --name={name}-b --label=site={name} --network=none -v {name}:/db:ro"
        );
        site.engine.cli(reader.split(' ').chain([BUSYBOX, "sleep", "999"]));

        let refused = site.mcpp("restore b.tar.gz --force").output().assert_code(1);
        refused.assert_stderr_contains(&format!("would also change the data of {name}-b;"));
        assert_eq!(volume_files(&site, name), damaged);

        site.mcpp("restore b.tar.gz --force --allow-shared").output().assert_code(0);
        assert_eq!(volume_files(&site, name), saved);
        let copies = volumes_with(&site, "before-restore");
        assert_eq!(Vec::from_iter(copies.iter().map(|copy| volume_files(&site, copy))), [damaged]);
        assert!(site.containers().values().all(|one| one["State"]["Running"] == true));

        site.wipe();
        site.mcpp("restore b.tar.gz").output().assert_code(0);
        assert_eq!(volume_files(&site, name), saved);
    }
}

#[test]
#[ignore = "needs docker"]
fn a_volume_is_replaced_and_put_back_without_a_shell_or_another_image() {
    require_failpoints();
    let site = Site::guarded(docker());
    let (name, image) = (&site.name, site.image());
    let context = test_dir();
    let recipe = format!("FROM scratch\nLABEL site={name}\nCOPY --from={BUSYBOX} /bin/busybox /sleep");
    write_file(context.path(), "Dockerfile", recipe);
    site.engine.cli(["rmi", &image]);
    site.engine.cli(["build", "--quiet", "--tag", &image, context.path().to_str().unwrap()]);
    let server = format!(
        "run -d --stop-signal=KILL --name={name} --label=template={name} --network=none -v {name}:/db {image} /sleep 999"
    );
    site.engine.cli(server.split(' '));

    in_volume(&site, name, FILL);
    site.mcpp("backup SITE --include-data -o b.tar.gz").output().assert_code(0);
    let saved = volume_files(&site, name);
    in_volume(&site, name, DAMAGE);
    let damaged = volume_files(&site, name);
    let mcpp = |line| site.mcpp(line).env("MCPP_BALANCER_IMAGE", "127.0.0.1:1/absent");

    let killed = mcpp("restore b.tar.gz --force").failpoint("transaction-emptied", 1).output();
    killed.assert_aborted_at("the empty volume");
    assert_eq!(in_volume(&site, name, "ls -A"), "");
    mcpp("start SITE-absent").output().assert_stderr_contains("putting back the data");
    assert_eq!(volume_files(&site, name), damaged);
    assert_eq!(site.container()["State"]["Running"], true);

    mcpp("restore b.tar.gz --force").output().assert_code(0);
    assert_eq!(volume_files(&site, name), saved);
    let copies = volumes_with(&site, "before-restore");
    assert_eq!(Vec::from_iter(copies.iter().map(|copy| volume_files(&site, copy))), [damaged]);
    assert_eq!(site.container()["State"]["Running"], true);
}

#[test]
#[ignore = "needs docker"]
fn a_directory_is_shared_also_while_it_is_empty_or_through_a_volume() {
    let site = backed_up(docker());
    site.shell("rm -r /data/*");
    let name = &site.name;
    let device = format!("--opt=device={}", site.home().join("mcp-data").display());
    site.engine.cli(["volume", "create", "--opt=type=none", "--opt=o=bind", &device, name]);
    let other = format!("create --name={name}-b --label=site={name} -v {name}:/db {BUSYBOX}");
    site.engine.cli(other.split(' '));

    let refused = site.mcpp("restore b.tar.gz --force").output().assert_code(1);
    refused.assert_stderr_contains(&format!("would also change the data of {name}-b;"));
}

#[test]
#[ignore = "needs docker"]
fn a_volume_is_shared_also_through_its_directory() {
    let (site, _) = with_damaged_volume(docker());
    let name = &site.name;
    let directory = site.engine.cli(["volume", "inspect", "--format={{.Mountpoint}}", name]);
    site.engine.cli(
        format!("create --name={name}-b --label=site={name} -v {directory}/db:/db {BUSYBOX}").split(' '),
    );

    let refused = site.mcpp("restore b.tar.gz --force").output().assert_code(1);
    refused.assert_stderr_contains(&format!("would also change the data of {name}-b;"));
}

#[test]
#[ignore = "slow; needs docker, podman"]
fn a_volume_has_its_old_data_or_the_backups_after_a_kill_at_any_step() {
    require_failpoints();
    for engine in [docker(), podman()] {
        let (site, saved) = with_damaged_volume(engine);
        let damaged = volume_files(&site, &site.name);
        let restore = |point, count| site.mcpp("restore b.tar.gz --force").failpoint(point, count);
        let assert_undone = |context: &str| {
            assert_eq!(site.container()["State"]["Running"], true, "{context}");
            assert_eq!(volume_files(&site, &site.name), damaged, "{context}");
            assert_eq!(volumes_with(&site, "before-restore"), [""; 0], "{context}");
        };

        restore("transaction-emptied", 1).env("MCPP_FAULT_HANGUP", "1").output().assert_code(130);
        assert_undone("a hangup");
        assert_eq!(volumes_with(&site, "restored"), [""; 0]);

        // The recovery is killed too, and a container has written to the volume meanwhile.
        restore("transaction-emptied", 1).output().assert_aborted_at("the empty volume");
        in_volume(&site, &site.name, "touch meanwhile");
        site.mcpp("start SITE").failpoint("transaction-step", 3).output().assert_aborted_at("a step");
        site.mcpp("start SITE").output().assert_code(0);
        assert_undone("two kills");
        assert!(
            volumes_with(&site, "restored")
                .iter()
                .any(|kept| volume_files(&site, kept).contains("meanwhile"))
        );

        for count in 1.. {
            restore("transaction-step", count).output().assert_aborted_at("a step");
            if site.mcpp("start SITE").output().assert_code(0).stderr.contains("completing") {
                assert!(count > 10, "{count}");
                break;
            }
            assert_undone(&format!("step {count}"));
        }
        assert_eq!(volume_files(&site, &site.name), saved);
    }
}

#[test]
#[ignore = "needs docker"]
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
#[ignore = "needs docker, root"]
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
#[ignore = "needs docker"]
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
    assert!(
        matches!(states[..], ["State", "runs, and is kept", b, .., "is missing; see the error above"] if b.starts_with("answers at")),
        "{}",
        output.text()
    );
    assert!(all.len() == 2 && all["SITE-a"]["Id"] == kept && all["SITE-b"]["State"]["Running"] == true);
}

#[test]
#[ignore = "needs docker"]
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
