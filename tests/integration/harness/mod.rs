//! Integration test harness: runs the binary as a user would, writes growing and rotating files, and waits for
//! conditions without depending on timing.

pub mod calls;
pub mod choices;
pub mod containers;
pub mod export;
pub mod forwarder;
pub mod gate;
pub mod journal;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod loki;
pub mod lumberjack;
pub mod mcp;
#[cfg(feature = "kubernetes")]
pub mod mock_cluster;
pub mod mock_engine;
pub mod mock_pipeline;
pub mod mock_server;
pub mod otlp;
pub mod peers;
pub mod prometheus;
pub mod receivers;
pub mod scrape;
pub mod search;
pub mod services;
pub mod site;
pub mod source_run;
pub mod tmux;
pub mod web;
pub mod writer;

use std::io::{Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

/// The binary under test. Its own unit tests share this harness, and start none.
const BINARY: &str = match option_env!("CARGO_BIN_EXE_mcpp") {
    Some(path) => path,
    None => "",
};

/// Timeout of all waits; long enough that only a hang reaches it.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(240);

/// Fails the test if the binary was built without failpoints.
pub fn require_failpoints() {
    if !mcpp::base::telemetry::failpoint::ENABLED {
        panic!("a release build has no failpoints: add `--features faults`");
    }
}

/// The start of the tests' xorshift sequences.
pub const SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// Polls until `poll` returns a value.
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let since = Instant::now();
    loop {
        let poll_start = Instant::now();
        if let Some(found) = poll() {
            return found;
        }
        assert!(since.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}");
        // Back off after a slow poll, to leave the CPU to the process under test.
        std::thread::sleep((3 * poll_start.elapsed()).max(Duration::from_millis(5)));
    }
}

/// Polls until `condition` is true.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// A builder for an mcpp command.
pub struct Mcpp {
    command: Command,
    stdin: Option<Vec<u8>>,
}

/// A command in a clean environment: UTC, no colours, and none of the user's settings, data or engines. Use it for mcpp
/// and for every program that starts it.
pub fn isolated(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear();
    if let Some(path) = std::env::var_os("PATH") {
        command.env("PATH", path);
    }
    command
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("TZ", "UTC")
        .env("HOME", "/nonexistent")
        .env("DOCKER_HOST", "unix:///nonexistent/engine.sock");
    command
}

/// `mcpp ARGS…` in an [`isolated`] environment.
pub fn mcpp<S: AsRef<std::ffi::OsStr>>(args: impl IntoIterator<Item = S>) -> Mcpp {
    let mut command = isolated(BINARY);
    command.args(args);
    Mcpp { command, stdin: None }
}

impl Mcpp {
    /// Sets an environment variable.
    pub fn env(mut self, key: &str, value: &str) -> Mcpp {
        self.command.env(key, value);
        self
    }

    /// Adds arguments.
    pub fn args<S: AsRef<std::ffi::OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Mcpp {
        self.command.args(args);
        self
    }

    /// Sets the working directory.
    pub fn current_dir(mut self, dir: &Path) -> Mcpp {
        self.command.current_dir(dir);
        self
    }

    /// Passes on 40 open descriptors, besides those that Kafka clients of other tests leak, and allows `limit` more.
    pub fn max_open_files(self, limit: u32) -> Mcpp {
        let inherit = "for _ in {1..40}; do exec {fd}</dev/null; done";
        let script = format!(r#"{inherit}; ulimit -n $(({limit} + $(ls /dev/fd | wc -l))); exec "$0" "$@""#);
        self.wrap("bash", &["-c", &script])
    }

    /// Makes file permissions apply to the process, also if its user is root.
    pub fn without_privileges(self) -> Mcpp {
        match rustix::process::geteuid().is_root() {
            true => self.wrap("setpriv", &["--bounding-set=-all", "--inh-caps=-all"]),
            false => self,
        }
    }

    /// Shows the process the file `from` at the path `to`, in its own mount namespace. It needs root.
    pub fn with_mount(self, from: &str, to: &str) -> Mcpp {
        let script = format!(r#"mount --bind '{from}' '{to}' && exec "$0" "$@""#);
        self.wrap("unshare", &["--mount", "sh", "-c", &script])
    }

    /// Runs the command through a program.
    fn wrap(self, program: &str, args: &[&str]) -> Mcpp {
        let mut command = Command::new(program);
        command.args(args).arg(self.command.get_program()).args(self.command.get_args());
        command.env_clear().envs(self.command.get_envs().filter_map(|(key, value)| Some((key, value?))));
        command.current_dir(self.command.get_current_dir().unwrap_or(Path::new(".")));
        Mcpp { command, ..self }
    }

    /// Aborts the process on the `count`-th hit of a failpoint.
    pub fn failpoint(self, point: &str, count: u32) -> Mcpp {
        require_failpoints();
        self.env("MCPP_FAULT", &format!("{point}:{count}"))
    }

    /// Sets the contents of standard input.
    pub fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Mcpp {
        self.stdin = Some(bytes.into());
        self
    }

    /// Starts the process. Standard input is closed after the given contents.
    pub fn start(mut self) -> Process {
        let bytes = self.stdin.take();
        let mut process = self.start_open(bytes.is_some());
        if let Some(bytes) = bytes {
            let mut input = process.child.stdin.take().unwrap();
            // Ignore write errors: if the process exits early, the test checks its output.
            process.feeder = Some(std::thread::spawn(move || drop(input.write_all(&bytes))));
        }
        process
    }

    /// Starts the process, leaving standard input open for [`Process::write_stdin`].
    pub fn start_open(mut self, piped: bool) -> Process {
        let stdin = if piped { Stdio::piped() } else { Stdio::null() };
        let spawned = self.command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = spawned.unwrap_or_else(|error| {
            panic!(
                "cannot start {:?}: {error}; README.md lists the packages that tests need",
                self.command.get_program()
            )
        });
        let (stdout, stderr) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
        let captured = Arc::new(Mutex::new(Vec::new()));
        let errors = Arc::new(Mutex::new(Vec::new()));
        let (so_far, errors_so_far) = (captured.clone(), errors.clone());
        Process {
            captured,
            errors,
            stdout: Some(std::thread::spawn(move || capture(stdout, &so_far))),
            stderr: Some(std::thread::spawn(move || capture(stderr, &errors_so_far))),
            feeder: None,
            child,
        }
    }

    /// Runs the process to completion.
    pub fn output(self) -> ProcessOutput {
        self.start().wait()
    }
}

/// Reads to EOF, appending to `captured` as data arrives.
fn capture(mut from: impl Read, captured: &Mutex<Vec<u8>>) {
    let mut piece = vec![0; 64 << 10];
    loop {
        match from.read(&mut piece).unwrap() {
            0 => return,
            count => captured.lock().unwrap().extend_from_slice(&piece[..count]),
        }
    }
}

/// Sends a signal by name, such as `TERM`. The shell does it, because the program `kill` may be missing.
pub fn send_signal(pid: u32, name: &str) {
    let sent = Command::new("sh").arg("-c").arg(format!("kill -{name} {pid}")).status().unwrap();
    assert!(sent.success());
}

/// A running process; killed when dropped.
pub struct Process {
    child: Child,
    captured: Arc<Mutex<Vec<u8>>>,
    errors: Arc<Mutex<Vec<u8>>>,
    stdout: Option<JoinHandle<()>>,
    stderr: Option<JoinHandle<()>>,
    feeder: Option<JoinHandle<()>>,
}

impl Process {
    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Writes to standard input and leaves it open.
    pub fn write_stdin(&mut self, bytes: &[u8]) {
        self.child.stdin.as_mut().expect("stdin is piped").write_all(bytes).unwrap();
    }

    /// Closes standard input.
    pub fn close_stdin(&mut self) {
        self.child.stdin.take();
    }

    /// Standard output captured so far.
    pub fn stdout_so_far(&self) -> String {
        String::from_utf8_lossy(&self.captured.lock().unwrap()).into_owned()
    }

    /// Standard error captured so far.
    pub fn stderr_so_far(&self) -> String {
        String::from_utf8_lossy(&self.errors.lock().unwrap()).into_owned()
    }

    /// Whether the process has not exited yet.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// `kill -9`.
    pub fn kill(mut self) -> ProcessOutput {
        self.child.kill().unwrap();
        self.wait()
    }

    /// Sends a signal by name, such as `TERM`.
    pub fn signal(&self, name: &str) {
        send_signal(self.pid(), name);
    }

    /// Sends a signal unless the process has exited.
    pub fn signal_if_running(&mut self, name: &str) {
        // The pid cannot be reused before `is_running` has reaped the process.
        if self.is_running() {
            self.signal(name);
        }
    }

    /// Sends SIGTERM once a handler is installed, and waits for the exit.
    pub fn stop(self) -> ProcessOutput {
        wait_until("the handler of SIGTERM", || self.catches(15));
        self.signal("TERM");
        self.wait()
    }

    /// Whether the process has a handler for `signal`, or has exited.
    fn catches(&self, signal: u32) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        status.contains("(zombie)") || caught.is_none_or(|mask| mask >> (signal - 1) & 1 == 1)
    }

    /// Peak resident memory so far, in KiB; `None` after exit. It excludes the program's own pages, which depend on the
    /// build and on the page cache.
    pub fn peak_rss_kib(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        let kib = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name))?;
            line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()
        };

        // On a tmpfs, the program's pages count as shared memory.
        Some(kib("VmHWM:")?.saturating_sub(kib("RssFile:")? + kib("RssShmem:")?))
    }

    /// Waits for the process to exit.
    pub fn wait(mut self) -> ProcessOutput {
        let since = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            if since.elapsed() > WAIT_TIMEOUT {
                self.child.kill().unwrap();
                self.stderr.take().into_iter().for_each(|thread| thread.join().unwrap());
                panic!("mcpp did not exit; stderr: {}", self.stderr_so_far());
            }
            std::thread::sleep(Duration::from_millis(2));
        };
        self.stdout.take().unwrap().join().unwrap();
        let stdout = std::mem::take(&mut *self.captured.lock().unwrap());
        self.stderr.take().unwrap().join().unwrap();
        if let Some(feeder) = self.feeder.take() {
            feeder.join().unwrap();
        }
        ProcessOutput { status, stdout, stderr: self.stderr_so_far() }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Exit status and output of a finished process.
pub struct ProcessOutput {
    /// Exit code or signal.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: String,
}

impl ProcessOutput {
    /// Asserts the exit code.
    #[track_caller]
    pub fn assert_code(self, code: i32) -> ProcessOutput {
        assert_eq!(
            self.status.code(),
            Some(code),
            "{}\nstdout: {}\nstderr: {}",
            self.status,
            String::from_utf8_lossy(&self.stdout[..self.stdout.len().min(2000)]),
            self.stderr
        );
        self
    }

    /// Asserts that the process aborted at a failpoint.
    #[track_caller]
    pub fn assert_aborted_at(&self, point: &str) {
        let aborted = self.status.signal() == Some(6);
        assert!(aborted, "expected an abort at {point}, got {}\nstderr: {}", self.status, self.stderr);
    }

    /// Asserts that standard error contains `part`.
    #[track_caller]
    pub fn assert_stderr_contains(self, part: &str) -> ProcessOutput {
        assert!(self.stderr.contains(part), "{part:?} not found in stderr:\n{}", self.stderr);
        self
    }

    /// Asserts that standard error is empty.
    #[track_caller]
    pub fn assert_no_stderr(self) -> ProcessOutput {
        assert_eq!(self.stderr, "");
        self
    }

    /// Standard output as text.
    #[track_caller]
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.stdout).expect("text output is UTF-8")
    }

    /// Standard output parsed as NDJSON.
    #[track_caller]
    pub fn json(&self) -> Vec<Value> {
        export::parse(&self.stdout)
    }

    /// Standard output parsed as one JSON document.
    #[track_caller]
    pub fn json_document(&self) -> Value {
        serde_json::from_slice(&self.stdout).unwrap()
    }

    /// The `message` of each NDJSON line on standard output.
    #[track_caller]
    pub fn messages(&self) -> Vec<String> {
        self.json().iter().map(|event| export::message(event).to_owned()).collect()
    }
}

/// Runs a shell command on a pseudo-terminal, with `$MCPP` set to the binary. Standard output captures the terminal.
pub fn spawn_in_pty(line: &str, dir: &Path) -> Process {
    let mut command = isolated("script");
    command.args(["-qefc", line, "/dev/null"]).current_dir(dir);
    command.env("MCPP", BINARY).env("LANG", "C.UTF-8").env("SHELL", "/bin/sh").env("TERM", "xterm");
    Mcpp { command, stdin: None }.start_open(true)
}

/// A temporary directory, kept for inspection if the test fails and `MCPP_TEST_KEEP` is set.
pub struct TestDir(Option<tempfile::TempDir>);

/// Creates a temporary directory.
pub fn test_dir() -> TestDir {
    TestDir(Some(tempfile::tempdir().unwrap()))
}

impl TestDir {
    /// Links an engine's socket into the directory, and returns the `--host` flag under which mcpp calls it `name`.
    pub fn host_flag(&self, name: &str, host: &str) -> String {
        let link = self.path().join(format!("{name}.sock"));
        std::os::unix::fs::symlink(host.strip_prefix("unix://").unwrap(), &link).unwrap();
        format!("--host={}", link.display())
    }

    /// Path of the directory.
    pub fn path(&self) -> &Path {
        self.0.as_ref().unwrap().path()
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        if std::thread::panicking() && std::env::var_os("MCPP_TEST_KEEP").is_some() {
            println!("kept: {}", self.0.take().unwrap().keep().display());
        }
    }
}

/// The dead letters of a sink in a data directory.
#[track_caller]
pub fn read_dead_letters(data: &Path, sink: &str) -> Vec<Value> {
    mcpp(["dlq", "show", sink, "--data-dir"]).args([data]).output().assert_code(0).json()
}

/// Number of events in the only spool of a data directory.
#[track_caller]
pub fn spooled(data: &Path) -> u64 {
    // The directory does not exist until a run starts.
    if !data.exists() {
        return 0;
    }
    let output = mcpp(["spool", "inspect", "--json", "--data-dir"]).args([data]).output().assert_code(0);
    output.json_document()[0]["events"].as_u64().unwrap_or(0)
}

/// Writes a file and returns its path.
pub fn write_file(dir: &Path, name: &str, bytes: impl AsRef<[u8]>) -> String {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

/// An [`isolated`] mcpp to which file permissions apply. For root, that is a copy in `dir` which runs as another user.
pub fn unprivileged(dir: &Path) -> Command {
    if !rustix::process::geteuid().is_root() {
        return isolated(BINARY);
    }

    // Another process writes the copy: a descriptor of this one could be inherited by a child that another test is
    // starting, and running the copy would fail with "Text file busy".
    let program = dir.join("mcpp");
    let installed = Command::new("install").args(["-m", "755", BINARY]).arg(&program).status();
    assert!(installed.unwrap().success());

    let mut command = isolated("setpriv");
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]).arg(program);
    command
}

/// Appends to a file.
pub fn append(path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) {
    let mut file = std::fs::File::options().append(true).create(true).open(path).unwrap();
    file.write_all(bytes.as_ref()).unwrap();
}

/// The names of all failpoints, collected from the source code so that none is missed.
pub fn failpoints() -> std::collections::BTreeSet<String> {
    let files = glob::glob("src/**/*.rs").unwrap();
    let code: String = files.map(|path| std::fs::read_to_string(path.unwrap()).unwrap()).collect();
    code.split("failpoint::point(\"").skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()).collect()
}
