//! What `cargo test` needs from its machine. The unit tests include this file, because cargo runs them first and stops
//! if one fails. `tests/bare` keeps other programs, except for git and Debian's essential ones, out of the tests' `PATH`.

use std::process::{Command, Stdio};

use rustix::fs::inotify;
use rustix::process::{Resource, getrlimit};

/// The packages whose programs the tests run, each with a command that a smaller replacement such as BusyBox fails.
const PACKAGES: [(&str, &str); 8] = [
    ("bash", "bash -c :"),
    ("coreutils 8.31 or later", "env --default-signal true && stat --printf '' ."),
    ("util-linux, with `script`", "script --version && setsid --version"),
    ("grep", "grep --version"),
    ("sed", "sed --version"),
    ("awk", "awk 'BEGIN {}'"),
    ("tar", "tar --version"),
    ("gzip", "gzip --version"),
];

/// The free space that the tests with the largest inputs take together.
const TEMP_BYTES: u64 = 1 << 30;

/// Each mcpp that follows files takes an instance.
const INOTIFY_INSTANCES: usize = 24;

const DESCRIPTORS: u64 = 1024;

/// Threads count as processes.
const PROCESSES: u64 = 1024;

fn is_below(resource: Resource, needed: u64) -> bool {
    getrlimit(resource).current.is_some_and(|limit| limit < needed)
}

fn succeeds(command: &str) -> bool {
    let output = Command::new("sh").args(["-c", command]).stdin(Stdio::null()).output();
    output.is_ok_and(|output| output.status.success())
}

#[test]
fn the_machine_has_what_the_tests_need() {
    let missing = PACKAGES.iter().filter(|(_, probe)| !succeeds(probe));
    let mut remedies: Vec<String> = missing.map(|(package, _)| format!("install {package}")).collect();

    let temp = std::env::temp_dir();
    let free = rustix::fs::statvfs(&temp).map_or(0, |space| space.f_bavail * space.f_frsize);
    if free < TEMP_BYTES || tempfile::tempfile().is_err() {
        remedies
            .push(format!("set TMPDIR to a writable directory with 1 GiB free; {} is none", temp.display()));
    }

    let instances = (0..INOTIFY_INSTANCES).map(|_| inotify::init(inotify::CreateFlags::CLOEXEC));
    if instances.collect::<Result<Vec<_>, _>>().is_err() {
        remedies.push(
            "raise the sysctl fs.inotify.max_user_instances, or close programs that watch files".into(),
        );
    }
    if is_below(Resource::Nofile, DESCRIPTORS) {
        remedies.push(format!("raise `ulimit -n` to {DESCRIPTORS}"));
    }
    if is_below(Resource::Nproc, PROCESSES) {
        remedies.push(format!("raise `ulimit -u` to {PROCESSES}"));
    }
    for (resource, flag) in [(Resource::As, "-v"), (Resource::Data, "-d"), (Resource::Fsize, "-f")] {
        if is_below(resource, u64::MAX) {
            remedies.push(format!("lift `ulimit {flag}`"));
        }
    }

    let listener = std::net::TcpListener::bind("127.0.0.1:0");
    if listener.and_then(|listener| std::net::TcpStream::connect(listener.local_addr()?)).is_err() {
        remedies.push("allow connections on the loopback interface".into());
    }
    let mut addresses = std::net::ToSocketAddrs::to_socket_addrs("localhost:0").into_iter().flatten();
    if !addresses.any(|address| address.is_ipv4() && address.ip().is_loopback()) {
        remedies.push("add `127.0.0.1 localhost` to /etc/hosts".into());
    }
    if !std::path::Path::new("/proc/self/status").exists() {
        remedies.push("mount /proc".into());
    }
    if !succeeds("script --quiet --command true /dev/null") && succeeds("script --version") {
        remedies.push("mount /dev/pts".into());
    }

    assert!(remedies.is_empty(), "other tests fail on this machine until you:\n- {}", remedies.join("\n- "));
}
