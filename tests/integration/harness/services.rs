//! The container engines and images set up by `tests/services/up`, and test containers that are removed on drop.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// A static busybox with its applets, in Docker and in Podman.
pub const BUSYBOX: &str = "mcpp-test/busybox";

/// Python with FastMCP 2, 3 and 4 in `/opt/fastmcp2/bin/python` and so on, in both engines.
pub const FASTMCP: &str = "mcpp-test/fastmcp";

/// Label on every test container. `docker ps --filter label=mcpp.test` lists the leftovers of killed tests.
const TEST_LABEL: &str = "mcpp.test";

/// A running container engine.
#[derive(Clone, Debug)]
pub struct Engine {
    host: String,
    podman: bool,
}

/// A service address from the environment, or else from the file written by `tests/services/up`.
pub fn host(key: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/test-services.env");
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let written = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    match std::env::var(key).ok().or_else(|| written.map(str::to_owned)) {
        Some(host) => host,
        None => panic!("no {key}: run tests/services/up"),
    }
}

/// The address of another service, by its name in the file.
pub fn address(key: &str) -> String {
    host(key)
}

/// The Docker engine.
pub fn docker() -> Engine {
    Engine { host: host("MCPP_TEST_DOCKER"), podman: false }
}

/// Podman's service.
pub fn podman() -> Engine {
    Engine { host: host("MCPP_TEST_PODMAN"), podman: true }
}

/// A container engine that the test started itself.
pub fn engine_at(host: impl Into<String>) -> Engine {
    Engine { host: host.into(), podman: false }
}

/// The same for a service of Podman.
pub fn podman_at(host: impl Into<String>) -> Engine {
    Engine { host: host.into(), podman: true }
}

impl Engine {
    /// The address, in the form that `DOCKER_HOST` and `--host` accept.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Builds a Docker CLI command, which also works with Podman's service.
    pub fn client<S: AsRef<std::ffi::OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new("docker");
        command.env_remove("DOCKER_CONTEXT").arg("--host").arg(&self.host).args(args).stdin(Stdio::null());
        command
    }

    /// Runs the Docker CLI without checking its exit status.
    pub fn try_cli<S: AsRef<std::ffi::OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Output {
        self.client(args).output().expect("docker can be started: run tests/services/up")
    }

    /// Runs the Docker CLI, asserts success, and returns standard output without trailing newlines.
    #[track_caller]
    pub fn cli<S: AsRef<std::ffi::OsStr>>(&self, args: impl IntoIterator<Item = S>) -> String {
        let args: Vec<_> = args.into_iter().map(|arg| arg.as_ref().to_owned()).collect();
        let mut output = self.try_cli(&args);
        // With containerd's store, the classic builder can lose a step's image while another test removes images.
        for _ in 0..2 {
            if args[0] == "build" && !output.status.success() {
                output = self.try_cli(&args);
            }
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "docker --host {} {args:?}: {stderr}", self.host);
        String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned()
    }

    /// A builder for a container without a network; see [`ContainerBuilder::start`].
    pub fn container(&self, name: impl Into<String>, image: &str) -> ContainerBuilder {
        let mut options = Vec::new();
        if self.podman {
            // Podman's defaults exceed the limits of test machines.
            options.extend(["--ulimit=nofile=1024:1024", "--ulimit=nproc=1024:1024"].map(str::to_owned));
            options.push("--pull=never".to_owned());
        }
        ContainerBuilder {
            engine: self.clone(),
            name: name.into(),
            image: image.to_owned(),
            network: "none".to_owned(),
            labels: BTreeMap::new(),
            options,
            files: Vec::new(),
            command: Vec::new(),
        }
    }

    /// A busybox that runs a shell script.
    pub fn shell(&self, name: impl Into<String>, script: &str) -> ContainerBuilder {
        self.container(name, BUSYBOX).command(["sh", "-c", script])
    }

    /// A container named and labelled like a platform deployment.
    pub fn deployment(&self, template: &str, image: &str) -> ContainerBuilder {
        self.container(deployment_name(template), image)
            .label("template", template)
            .label("managed-by", "mcp-template")
    }
}

/// A name that no other test uses.
pub fn unique(prefix: &str) -> String {
    format!("{prefix}-{:08x}", number())
}

/// `mcp-<template>-<MMDD-HHMMSS>-<8 hex>`, as the platform names containers.
pub fn deployment_name(template: &str) -> String {
    let now = chrono::Utc::now().format("%m%d-%H%M%S");
    format!("mcp-{template}-{now}-{:08x}", number())
}

/// A number that differs between processes and calls.
fn number() -> u32 {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let calls = CALLS.fetch_add(1, Ordering::Relaxed);
    let nanos = chrono::Utc::now().timestamp_subsec_nanos();
    (std::process::id() << 16) ^ nanos.rotate_left(7) ^ calls
}

/// A builder for a test container.
#[derive(Clone, Debug)]
pub struct ContainerBuilder {
    engine: Engine,
    name: String,
    image: String,
    network: String,
    labels: BTreeMap<String, String>,
    options: Vec<String>,
    files: Vec<(PathBuf, String)>,
    command: Vec<String>,
}

impl ContainerBuilder {
    /// Sets a label.
    pub fn label(mut self, key: &str, value: &str) -> ContainerBuilder {
        self.labels.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Adds an option of `docker create`, such as `--tty` or `--log-opt=max-size=1m`.
    pub fn option(mut self, option: impl Into<String>) -> ContainerBuilder {
        self.options.push(option.into());
        self
    }

    /// Sets an environment variable.
    pub fn env(self, key: &str, value: &str) -> ContainerBuilder {
        self.option(format!("--env={key}={value}"))
    }

    /// Sets the network: `bridge`, or `container:ID` to share another container's.
    pub fn network(mut self, network: impl Into<String>) -> ContainerBuilder {
        self.network = network.into();
        self
    }

    /// Copies a file in before it starts.
    pub fn file(mut self, from: impl Into<PathBuf>, to: &str) -> ContainerBuilder {
        self.files.push((from.into(), to.to_owned()));
        self
    }

    /// Sets the command.
    pub fn command<S: Into<String>>(mut self, command: impl IntoIterator<Item = S>) -> ContainerBuilder {
        self.command = command.into_iter().map(Into::into).collect();
        self
    }

    /// Creates it.
    #[track_caller]
    pub fn create(self) -> Container {
        let mut args = vec!["create".to_owned(), format!("--name={}", self.name)];
        args.push(format!("--network={}", self.network));
        args.push(format!("--label={TEST_LABEL}={}", std::process::id()));
        args.extend(self.labels.iter().map(|(key, value)| format!("--label={key}={value}")));
        args.extend(self.options);
        args.push(self.image);
        args.extend(self.command);
        let id = self.engine.cli(&args);
        let container = Container { engine: self.engine, id, name: self.name };
        for (from, to) in &self.files {
            let from = from.to_str().expect("paths of tests are UTF-8");
            container.engine.cli(["cp", from, &format!("{}:{to}", container.id)]);
        }
        container
    }

    /// Creates and starts it.
    #[track_caller]
    pub fn start(self) -> Container {
        let container = self.create();
        container.engine.cli(["start", &container.id]);
        container
    }
}

/// A test container; removed on drop.
#[derive(Debug)]
pub struct Container {
    engine: Engine,
    id: String,
    name: String,
}

impl Container {
    /// Its full id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs a command in the container, asserts success, and returns standard output.
    #[track_caller]
    pub fn exec<S: AsRef<str>>(&self, command: impl IntoIterator<Item = S>) -> String {
        let mut args = vec!["exec".to_owned(), self.id.clone()];
        args.extend(command.into_iter().map(|arg| arg.as_ref().to_owned()));
        self.engine.cli(args)
    }

    /// Runs `docker inspect` with a Go template such as `{{.State.Pid}}`.
    #[track_caller]
    pub fn inspect(&self, template: &str) -> String {
        self.engine.cli(["inspect", "--type=container", "--format", template, &self.id])
    }

    /// Path of the container's log file.
    #[track_caller]
    pub fn log_path(&self) -> PathBuf {
        PathBuf::from(self.inspect("{{.LogPath}}"))
    }

    /// Standard output and standard error of `docker logs`.
    #[track_caller]
    pub fn logs<S: AsRef<str>>(&self, options: impl IntoIterator<Item = S>) -> (String, String) {
        let mut args = vec!["logs".to_owned()];
        args.extend(options.into_iter().map(|arg| arg.as_ref().to_owned()));
        args.push(self.id.clone());
        let output = self.engine.try_cli(args);
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        (text(output.stdout), text(output.stderr))
    }

    /// The output of `docker logs`, with both streams interleaved in log order.
    #[track_caller]
    pub fn text<S: AsRef<str>>(&self, options: impl IntoIterator<Item = S>) -> String {
        let mut args = vec!["logs".to_owned()];
        args.extend(options.into_iter().map(|arg| arg.as_ref().to_owned()));
        args.push(self.id.clone());
        let (mut reader, writer) = std::io::pipe().expect("a pipe can be made");
        let mut client = self.engine.client(args);
        client.stdout(writer.try_clone().expect("a pipe has two ends")).stderr(writer);
        let mut child = client.spawn().expect("docker can be started: run tests/services/up");
        // Close our write ends of the pipe, so that the read reaches EOF.
        drop(client);
        let mut text = String::new();
        reader.read_to_string(&mut text).expect("tests print UTF-8");
        child.wait().expect("it was started");
        text
    }

    /// Waits for the container to exit and returns its exit code.
    #[track_caller]
    pub fn wait(&self) -> i32 {
        self.engine.cli(["wait", &self.id]).parse().expect("an exit code")
    }

    /// Starts the created or stopped container.
    #[track_caller]
    pub fn start(&self) {
        self.engine.cli(["start", &self.id]);
    }

    /// Kills the container.
    #[track_caller]
    pub fn kill(&self) {
        self.engine.cli(["kill", &self.id]);
    }

    /// Restarts the container without a grace period.
    #[track_caller]
    pub fn restart(&self) {
        self.engine.cli(["restart", "--time=0", &self.id]);
    }

    /// Removes it, running or not.
    pub fn remove(self) {}
}

impl Drop for Container {
    fn drop(&mut self) {
        // It may already have been removed, by `--rm` or by the test.
        self.engine.try_cli(["rm", "--force", "--volumes", &self.id]);
    }
}
