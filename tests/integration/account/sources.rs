//! The inputs of the sources.

use std::fs::{File, Permissions};
use std::io::Write as _;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::Break::{
    self, Absent, GoneLater, Hanging, RefusingCredentials, RefusingEverything, RemovedUnread,
};
use super::{Breaks, Rig};
use crate::harness::gate::{Gate, GateState};
use crate::harness::journal::Journal;
use crate::harness::mock_cluster::MockCluster;
use crate::harness::services::{Container, docker, unique};
use crate::harness::{Mcpp, scrape, write_file};

pub(super) fn breaks(kind: &str) -> Breaks {
    match kind {
        // A missing file is an idle one.
        "file" | "container_files" => {
            (&[RefusingCredentials, RemovedUnread], |kind, dir| Box::new(LogFile::new(kind, dir)))
        }
        "docker" => {
            (&[Absent, GoneLater, Hanging, RefusingCredentials, RefusingEverything, RemovedUnread], |_, _| {
                Box::new(Engine::start())
            })
        }
        "kubernetes" => (&[Absent, GoneLater, Hanging, RefusingCredentials, RemovedUnread], |_, _| {
            Box::new(ApiServer::start())
        }),
        #[cfg(feature = "kafka")]
        "kafka" => (&[Absent, GoneLater, Hanging, RefusingCredentials, RemovedUnread], |_, _| {
            Box::new(super::kafka::Brokers::for_source())
        }),
        // Their clients keep what is not acknowledged. `syslog_source.rs` has the dropped datagrams.
        "http" | "otlp" | "forward" | "beats" | "syslog" => {
            (&[Absent], |kind, _| Box::new(Listener::new(kind)))
        }
        // journalctl keeps its files open, so `journald_source.rs` removes them between two runs.
        "journald" => (&[Absent], |_, dir| {
            Box::new(JournalFiles { journal: Journal::new(dir), link: dir.join("mounted") })
        }),
        // A silent pipe is idle, and a closed one has ended.
        "stdin" => (&[], |_, _| unreachable!("there is no break")),
        _ => panic!("say how the source {kind} can break"),
    }
}

pub(super) fn gate_state(kind: Break) -> GateState {
    match kind {
        Hanging => GateState::Silent,
        RefusingCredentials => GateState::Unauthorized,
        _ => GateState::Closed,
    }
}

fn now() -> String {
    chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Nanos, true)
}

/// A program that has the address on which a component should listen.
pub(super) struct Listener {
    kind: &'static str,
    socket: TcpListener,
}

impl Listener {
    pub(super) fn new(kind: &'static str) -> Listener {
        Listener { kind, socket: TcpListener::bind(("127.0.0.1", scrape::port())).unwrap() }
    }
}

impl Rig for Listener {
    fn component(&self) -> Value {
        let mut entry = json!({ self.kind: { "listen": self.socket.local_addr().unwrap().to_string() } });
        if self.kind == "prometheus" {
            entry["stages"] = json!([{ "extract": "tools" }, { "metrics": "tools" }]);
        }
        entry
    }

    fn apply(&mut self, _: Break) {}

    fn repair(&mut self, _: Break) {}
}

struct LogFile {
    kind: &'static str,
    path: PathBuf,
    file: File,
}

impl LogFile {
    fn new(kind: &'static str, dir: &Path) -> LogFile {
        let path = PathBuf::from(write_file(dir, "logs/app.log", ""));
        LogFile { kind, file: File::options().append(true).open(&path).unwrap(), path }
    }
}

impl Rig for LogFile {
    fn component(&self) -> Value {
        json!({ self.kind: { "paths": [self.path] } })
    }

    fn command(&self, command: Mcpp) -> Mcpp {
        command.without_privileges()
    }

    fn apply(&mut self, kind: Break) {
        // An open file stays readable, so a rotation brings the new permissions.
        if kind == RefusingCredentials {
            let next = self.path.with_file_name("next");
            self.file = File::create(&next).unwrap();
            self.file.set_permissions(Permissions::from_mode(0o000)).unwrap();
            std::fs::rename(&self.path, self.path.with_extension("log.1")).unwrap();
            std::fs::rename(&next, &self.path).unwrap();
        }
    }

    fn repair(&mut self, kind: Break) {
        match kind {
            RemovedUnread => self.file.set_len(0).unwrap(),
            _ => self.file.set_permissions(Permissions::from_mode(0o600)).unwrap(),
        }
    }

    fn feed(&mut self, _: &Path, line: &str) {
        let record = json!({ "log": format!("{line}\n"), "stream": "stdout", "time": now() });
        self.file.write_all(format!("{record}\n").as_bytes()).unwrap();
    }
}

/// A journal whose directory appears late.
struct JournalFiles {
    journal: Journal,
    link: PathBuf,
}

impl Rig for JournalFiles {
    fn component(&self) -> Value {
        json!({ "journald": { "directory": self.link } })
    }

    fn apply(&mut self, _: Break) {}

    fn repair(&mut self, _: Break) {
        std::os::unix::fs::symlink(&self.journal.path, &self.link).unwrap();
    }

    fn feed(&mut self, _: &Path, line: &str) {
        self.journal.write([format!("MESSAGE={line}")]);
    }
}

/// The real container engine behind a gate, with one container.
struct Engine {
    gate: Gate,
    label: String,
    container: Container,
}

impl Engine {
    fn start() -> Engine {
        let label = unique("account");
        Engine { gate: Gate::start(docker().host()), container: Engine::run(&label), label }
    }

    fn run(label: &str) -> Container {
        docker().shell(unique("account"), "exec sleep 1000").label("trial", label).start()
    }
}

impl Rig for Engine {
    fn component(&self) -> Value {
        let host = format!("tcp://{}", self.gate.address);
        json!({ "docker": { "host": host, "labels": { "trial": self.label }, "read": "api" } })
    }

    fn apply(&mut self, kind: Break) {
        self.gate.set(if kind == RefusingEverything { GateState::RefusingLogs } else { gate_state(kind) });
    }

    fn repair(&mut self, kind: Break) {
        if kind == RemovedUnread {
            self.container = Engine::run(&self.label);
        }
        self.gate.set(GateState::Open);
    }

    fn feed(&mut self, _: &Path, line: &str) {
        self.container.exec(["sh", "-c", "echo \"$0\" >/proc/1/fd/1", line]);
        // Each line costs the engine a process.
        std::thread::sleep(std::time::Duration::from_secs(2));
    }
}

/// An API server behind a gate.
struct ApiServer {
    cluster: MockCluster,
    gate: Gate,
    /// The key of the log that is read.
    log: String,
}

impl ApiServer {
    fn start() -> ApiServer {
        let cluster = MockCluster::start();
        let gate = Gate::start(&format!("127.0.0.1:{}", cluster.server.port()));
        let config = std::fs::read_to_string(cluster.kubeconfig()).unwrap();
        let config = config.replace(&cluster.server.url(), &format!("http://{}", gate.address));
        std::fs::write(cluster.kubeconfig(), config).unwrap();

        cluster.objects().answers_all_watches = true;
        let pod = cluster.objects().find("Pod", "github");
        let log = format!("{}/server", pod["metadata"]["name"].as_str().unwrap());
        ApiServer { cluster, gate, log }
    }
}

impl Rig for ApiServer {
    fn component(&self) -> Value {
        json!({ "kubernetes": { "labels": { "app": "github" } } })
    }

    fn command(&self, command: Mcpp) -> Mcpp {
        command.env("KUBECONFIG", self.cluster.kubeconfig().to_str().unwrap())
    }

    fn apply(&mut self, kind: Break) {
        self.gate.set(gate_state(kind));
    }

    fn repair(&mut self, kind: Break) {
        if kind == RemovedUnread {
            self.cluster.objects().logs.remove(&self.log);
        }
        self.gate.set(GateState::Open);
    }

    fn feed(&mut self, _: &Path, line: &str) {
        *self.cluster.objects().logs.entry(self.log.clone()).or_default() += &format!("{} {line}\n", now());
    }
}
