//! Containers that print numbered lines on both streams, a pipeline that stores them, and completeness checks.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;

use super::services::{BUSYBOX, Container, ContainerBuilder, Engine, docker, engine_at, unique};
use super::{Mcpp, export, mcpp, wait_until, write_file};

/// Prints numbered lines on both streams at full speed, then sleeps. Each line starts with the container's run number.
pub const FAST: &str = "r=$(cat /tmp/r 2>/dev/null || echo 0); echo $((r+1)) >/tmp/r; i=0; \
    while [ $i -lt $LINES ]; do echo \"$r <<out-$i>>\"; echo \"$r <<err-$i>>\" >&2; i=$((i+1)); done; \
    echo \"$r end\"; echo \"$r end\" >&2; exec sleep $SLEEP";

/// Prints a burst of lines every 50 ms, forever.
pub const STEADY: &str = "r=$(cat /tmp/r 2>/dev/null || echo 0); echo $((r+1)) >/tmp/r; i=0; \
    while :; do j=0; while [ $j -lt 20 ]; do echo \"$r <<out-$i>>\"; echo \"$r <<err-$i>>\" >&2; \
    i=$((i+1)); j=$((j+1)); done; sleep 0.05; done";

/// Writes a pipeline from the containers selected by `settings` to a file sink.
pub fn pipeline(dir: &Path, settings: &str) -> String {
    pipeline_with(dir, settings, "", "")
}

/// Like `pipeline`, with extra top-level lines and extra sink settings.
pub fn pipeline_with(dir: &Path, settings: &str, more: &str, sink: &str) -> String {
    let out = dir.join("out.ndjson");
    let text = format!(
        "name: boxes\nsources:\n\x20 boxes: {{ docker: {{ {settings} }} }}\n{more}\
         sinks:\n\x20 out: {{ file: {{ path: '{}'{sink} }} }}\n",
        out.display()
    );
    write_file(dir, "pipeline.yaml", text)
}

/// `mcpp run` with its own data directory.
pub fn run(engine: &Engine, dir: &Path, pipeline: &str) -> Mcpp {
    mcpp(["run", pipeline, "--data-dir"]).args([dir.join("data")]).env("DOCKER_HOST", engine.host())
}

/// The events written so far, up to the last complete line.
pub fn stored(dir: &Path) -> Vec<Value> {
    let bytes = export::bytes(&dir.join("out.ndjson"));
    let whole = bytes.iter().rposition(|&b| b == b'\n').map_or(0, |at| at + 1);
    export::parse(&bytes[..whole])
}

/// The lines of a container's stream, in order.
pub fn messages(events: &[Value], id: &str, stream: &str) -> Vec<String> {
    let matching = events.iter().filter(|event| event["container"] == id && event["stream"] == stream);
    matching.flat_map(|event| export::message(event).lines().map(str::to_owned)).collect()
}

/// Whether the output has at least as many lines as the container's log.
pub fn is_complete(events: &[Value], container: &Container) -> bool {
    let (stdout, stderr) = container.logs::<&str>([]);
    messages(events, container.id(), "stdout").len() >= stdout.lines().count()
        && messages(events, container.id(), "stderr").len() >= stderr.lines().count()
}

/// Asserts that `got` is exactly the expected lines.
#[track_caller]
pub fn assert_lines_eq(what: &str, got: &[String], expected: &[&str]) {
    for (at, line) in expected.iter().enumerate() {
        assert_eq!(got.get(at).map(String::as_str), Some(*line), "{what}: line {at} of {}", expected.len());
    }
    assert_eq!(got.len(), expected.len(), "{what}: {:?}", &got[expected.len()..]);
}

/// Asserts that the output matches the container's log exactly and in order.
#[track_caller]
pub fn assert_matches_log(events: &[Value], container: &Container) {
    let (stdout, stderr) = container.logs::<&str>([]);
    for (stream, text) in [("stdout", stdout), ("stderr", stderr)] {
        let expected: Vec<&str> = text.lines().collect();
        assert_lines_eq(
            &format!("{} {stream}", container.name()),
            &messages(events, container.id(), stream),
            &expected,
        );
    }
}

/// A container that prints `lines` lines per stream at full speed.
pub fn fast(engine: &Engine, label: &str, lines: u32) -> ContainerBuilder {
    let lines = lines.to_string();
    engine.shell(unique("src"), FAST).label("src.test", label).env("LINES", &lines).env("SLEEP", "600")
}

/// Waits for `text` in the output. Unescapes angle brackets, which Docker's log files, and thus the output, escape.
pub fn wait_for_text(dir: &Path, text: &str) {
    wait_until(text, || {
        let written = export::bytes(&dir.join("out.ndjson"));
        let written = String::from_utf8_lossy(&written).replace("\\u003c", "<").replace("\\u003e", ">");
        written.contains(text)
    });
}

/// Whether both streams have printed the end line of the given run.
pub fn has_ended(events: &[Value], id: &str, run: u32) -> bool {
    let end = format!("{run} end");
    ["stdout", "stderr"].iter().all(|stream| messages(events, id, stream).contains(&end))
}

/// Runs mcpp once more to read the rest, then asserts that every line is stored once and in order.
pub fn drain_and_verify(engine: &Engine, dir: &Path, pipeline: &str, containers: &[Container]) {
    let process = run(engine, dir, pipeline).start();
    wait_until("all lines", || {
        let events = stored(dir);
        containers.iter().all(|one| is_complete(&events, one))
    });
    println!("{}", process.stop().assert_code(0).stderr);
    let events = stored(dir);
    export::assert_unique_ids(&events);
    for one in containers {
        assert_matches_log(&events, one);
    }
}

/// Runs `body` while a container is restarted repeatedly.
pub fn while_restarting(container: &Container, body: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                container.restart();
                std::thread::sleep(Duration::from_millis(150));
                // Also pause between two runs: only then does a follower see the container as stopped.
                container.kill();
                std::thread::sleep(Duration::from_millis(600));
                container.start();
                std::thread::sleep(Duration::from_millis(150));
            }
        });
        let _guard = StopGuard(&stop);
        body();
    });
}

/// Stops a thread on drop, so that a failing test reports its panic instead of hanging.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A Docker daemon private to one test, stopped on drop. It has its own network namespace, because a daemon without a
/// bridge would remove the host's `docker0`.
pub struct PrivateDaemon {
    pub dir: PathBuf,
    child: Option<std::process::Child>,
    pub engine: Engine,
}

impl Default for PrivateDaemon {
    fn default() -> PrivateDaemon {
        PrivateDaemon::new()
    }
}

impl PrivateDaemon {
    /// Prepares a daemon without starting it.
    pub fn new() -> PrivateDaemon {
        // Unix socket paths must be short.
        let dir = PathBuf::from(format!("/tmp/{}", unique("mcpp-own")));
        std::fs::create_dir_all(&dir).unwrap();
        let engine = engine_at(format!("unix://{}/s", dir.display()));
        PrivateDaemon { dir, child: None, engine }
    }

    /// Starts the daemon; `live` enables `--live-restore`. Respawns it if it exits, because on a busy machine it may
    /// time out waiting for its components.
    pub fn start(&mut self, live: bool) {
        self.spawn(live);
        wait_until("the private Docker daemon", || {
            if self.child.as_mut().is_some_and(|child| child.try_wait().unwrap().is_some()) {
                self.spawn(live);
            }
            self.engine.try_cli(["version"]).status.success()
        });
    }

    fn spawn(&mut self, live: bool) {
        let path = |name: &str| self.dir.join(name).display().to_string();
        let log = std::fs::File::options().create(true).append(true).open(self.dir.join("log")).unwrap();
        let child = std::process::Command::new("unshare")
            .args(["--net", "dockerd"])
            .args(["--host", self.engine.host(), "--data-root", &path("data"), "--exec-root", &path("exec")])
            .args(["--pidfile", &path("pid"), "--bridge=none", "--iptables=false", "--ip6tables=false"])
            .arg("--storage-driver=vfs")
            .args(live.then_some("--live-restore"))
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    /// Loads the test image.
    pub fn load_image(&self) {
        let tar = self.dir.join("image.tar");
        docker().cli(["save", "--output", tar.to_str().unwrap(), BUSYBOX]);
        self.engine.cli(["load", "--input", tar.to_str().unwrap()]);
    }

    /// Stops the daemon.
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let sent = std::process::Command::new("kill").arg(child.id().to_string()).status().unwrap();
            assert!(sent.success());
            child.wait().unwrap();
        }
    }
}

impl Drop for PrivateDaemon {
    fn drop(&mut self) {
        let all = self.engine.try_cli(["ps", "--all", "--quiet"]);
        for id in String::from_utf8_lossy(&all.stdout).lines() {
            self.engine.try_cli(["rm", "--force", id]);
        }
        self.stop();
        if std::thread::panicking() {
            println!("kept: {}", self.dir.display());
        } else {
            drop(std::fs::remove_dir_all(&self.dir));
        }
    }
}
