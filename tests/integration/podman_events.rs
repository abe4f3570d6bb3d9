//! A real Podman whose event log is so small that it is halved every few events.

use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::harness::peers::KilledOnDrop;
use crate::harness::services::{podman_at, unique};
use crate::harness::{mcpp, test_dir, wait_until, write_file};

#[test]
#[ignore = "needs podman, root"]
fn a_full_event_log_repeats_no_exit_and_reports_no_loss() {
    let dir = test_dir();
    let events = dir.path().join("events.log");
    let settings = format!(
        "[containers]\ndefault_ulimits = ['nofile=1024:1024', 'nproc=4096:4096']\n\
         [engine]\nevents_logger = 'file'\nevents_logfile_path = '{}'\nevents_logfile_max_size = '100k'\n",
        events.display()
    );
    let engine = podman_at(format!("unix://{}/podman.sock", dir.path().display()));
    let mut service = Command::new("podman");
    service.args(["system", "service", "--time=0", engine.host()]).stderr(Stdio::null());
    service.env("CONTAINERS_CONF", write_file(dir.path(), "containers.conf", settings));
    let _service = KilledOnDrop(service.spawn().unwrap());
    wait_until("the service", || engine.try_cli(["version"]).status.success());

    let run = unique("replay");
    let start = |name: &str| {
        let server = engine.shell(unique(name), &format!("echo {name} is ready; sleep 1000"));
        server.label("mcpp.collect", "true").label("src.test", &run).start()
    };
    // Each event has its container's labels, so this adds 60 kB to the log.
    let fill_log =
        || drop(engine.shell(unique("filler"), "true").label("padding", &"x".repeat(30_000)).create());
    let log_size = || events.metadata().unwrap().len();

    // Half of the log is older than these containers, so their events survive the halving.
    fill_log();
    start("earlier").remove();
    let _stays = start("stays");

    // Podman states the start of a stream to the second. Unless the machine is busy, this container starts within it.
    let fraction = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().subsec_nanos();
    std::thread::sleep(Duration::from_secs(1) - Duration::from_nanos(fraction.into()));
    let goes = start("goes");
    let selection = format!("src.test={run}");
    let follow = mcpp(["logs", "--host", engine.host(), "--all", "--follow", "--label", &selection]).start();
    let wait_for_line =
        |name: &str| wait_until(name, || follow.stdout_so_far().contains(&format!("{name} is ready")));
    wait_for_line("stays");
    wait_for_line("goes");

    goes.remove();
    let before = log_size();
    fill_log();
    assert!(log_size() < before + 60_000, "the log was not halved");

    let _last = start("last");
    wait_for_line("last");
    let notices = follow.stop().stderr;
    assert!(!notices.contains("lost") && !notices.contains("earlier"), "{notices}");
    assert_eq!(notices.matches("was removed").count(), 1, "{notices}");
}
