//! The server's process: its start, signals, stderr and exit.
//!
//! * The server gets the relay's environment and directory, without a shell.
//! * The relay forwards signals, and the server decides what they mean. On Linux the server is killed with the relay.
//! * The relay ends when the server does, with its exit code. It reaps orphans, so it can be PID 1.

use std::ffi::OsString;
use std::io::{self, PipeWriter};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, getpgid, getpgrp, kill_process, wait};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::low_level::siginfo::{Cause, Origin};
use tokio::sync::mpsc;

use super::RelayError;
use super::call_table::ServerExit;
use super::descriptors::{self, READ_SIZE, ServerOutput, ServerRead};
use super::log_queue::LogQueue;
use super::watcher::Watcher;
use crate::mcp::bundle;
use crate::mcp::own_program::{Linkage, RUNNING_FILE};

/// The first argument with which the relay runs itself to start the server; see [`exec_server`].
pub const EXEC_ARGUMENT: &str = "__exec";

/// The named signals with which one process asks something of another. An image may choose any of them as its stop signal.
const FORWARDED: &[Signal] = &[
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::WINCH,
    #[cfg(target_os = "linux")]
    Signal::POWER,
];

/// How long an unfinished line of the server's stderr waits for its end, so that no call line splits it.
const LINE_TIMEOUT: Duration = Duration::from_millis(100);

/// After a request to stop, how long the server's last output waits for a client that does not read.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes kept of the end of the server's stderr, to explain an exit.
const STDERR_TAIL: usize = 8 << 10;

/// A running server.
#[derive(Debug)]
pub(super) struct Server {
    pid: Pid,
    /// Its stdin and stdout, if they are piped.
    pub stdio: Option<(ChildStdin, OwnedFd)>,
    signals: mpsc::Receiver<Origin>,
    /// Closed at the exit, which ends each [`ServerOutput`].
    exit_pipes: Vec<PipeWriter>,
    /// Each copying thread holds a sender until it ends.
    copying: (mpsc::Sender<()>, mpsc::Receiver<()>),
    stderr_tail: Arc<Mutex<Vec<u8>>>,
    is_piped: bool,
    watcher: Arc<Watcher>,
}

impl Server {
    /// Starts the server, with pipes for stdin and stdout if `is_piped`. Call it on the main thread: Linux kills the
    /// server when the thread that started it ends.
    pub fn start(command: &[OsString], is_piped: bool, watcher: &Arc<Watcher>) -> Result<Server, RelayError> {
        let (program, arguments) =
            command.split_first().ok_or_else(|| io::Error::other("the command is empty"))?;
        let mut process = Command::new(program);
        if let Some(own_program) = own_program() {
            process = Command::new(own_program);
            process.arg(EXEC_ARGUMENT).arg(std::process::id().to_string()).arg(program);
        }
        let stdio = |is_piped| if is_piped { Stdio::piped() } else { Stdio::inherit() };
        process.args(arguments).stdin(stdio(is_piped)).stdout(stdio(is_piped));
        process.stderr(Stdio::piped());
        let mut child =
            process.spawn().map_err(|cause| program_error(program, cause)).inspect_err(|error| {
                let (code, text) = (error.exit_code(), error.to_string());
                let exit =
                    ServerExit { code, stderr: text.as_bytes(), is_requested: false, has_client_left: false };
                watcher.table().on_server_exit(exit, std::time::Instant::now());
            })?;
        // The handlers come second, so that the server inherits ignored signals.
        let signals = receive_signals()?;
        let mut server = Server {
            pid: Pid::from_child(&child),
            stdio: child.stdin.take().zip(child.stdout.take().map(OwnedFd::from)),
            signals,
            exit_pipes: Vec::new(),
            copying: mpsc::channel(1),
            stderr_tail: Arc::default(),
            is_piped,
            watcher: watcher.clone(),
        };
        if let Some(stderr) = child.stderr.take() {
            let (log, tail) = (watcher.stderr.clone(), server.stderr_tail.clone());
            server.copy_output("stderr", stderr.into(), move |output| copy_stderr(output, &log, &tail))?;
        }
        Ok(server)
    }

    /// Runs `copy` on a thread of its own. [`Server::wait`] waits for it.
    pub fn copy_output(
        &mut self,
        name: &str,
        pipe: OwnedFd,
        copy: impl FnOnce(ServerOutput) + Send + 'static,
    ) -> io::Result<()> {
        let (exited, exit_pipe) = io::pipe()?;
        self.exit_pipes.push(exit_pipe);
        let running = self.copying.0.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            copy(ServerOutput::new(pipe, exited));
            drop(running);
        })?;
        Ok(())
    }

    /// Forwards signals until the server has exited and its output is copied. Returns its exit code, or 128 plus the
    /// signal that killed it.
    pub async fn wait(mut self) -> u8 {
        let mut is_stopping = false;
        let code = loop {
            if let Some(code) = self.reap() {
                break code;
            }
            is_stopping |= self.forward_next_signal().await;
        };
        self.exit_pipes.clear();
        self.watcher.stderr.lift_limits();
        let is_requested = is_stopping;
        let (running, mut copying) = self.copying;
        drop(running);
        let given_up = async {
            while !is_stopping {
                is_stopping = self.signals.recv().await.is_none_or(|origin| asks_to_stop(&origin));
            }
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            _ = copying.recv() => {}
            () = given_up => {}
        }
        let has_client_left = self.is_piped && descriptors::is_readable(io::stdin().as_fd());
        let stderr = &self.stderr_tail.lock().unwrap_or_else(PoisonError::into_inner);
        self.watcher.table().on_server_exit(
            ServerExit { code, stderr, is_requested, has_client_left },
            std::time::Instant::now(),
        );
        code
    }

    /// Waits for a signal and forwards it. Returns whether it asks to stop.
    async fn forward_next_signal(&mut self) -> bool {
        let origin = self.signals.recv().await.expect("the signal thread outlives its receiver");
        if let Some(&signal) = FORWARDED.iter().find(|signal| signal.as_raw() == origin.signal) {
            // A terminal signals the whole process group, and many servers take a second Ctrl-C as "force quit".
            let is_from_terminal =
                origin.cause == Cause::Kernel && matches!(signal, Signal::INT | Signal::QUIT | Signal::WINCH);
            if !(is_from_terminal && getpgid(Some(self.pid)) == Ok(getpgrp())) {
                // The server may just have exited.
                _ = kill_process(self.pid, signal);
            }
        }
        asks_to_stop(&origin)
    }

    /// Collects all exited children, which as PID 1 include orphans. Returns the server's exit code if it is one.
    fn reap(&self) -> Option<u8> {
        let mut code = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == self.pid {
                code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
            }
        }
        code.map(|code| code as u8)
    }
}

/// The file with which the relay runs itself again, on Linux.
fn own_program() -> Option<PathBuf> {
    if let Linkage::Bundled(folder) = Linkage::detect() {
        // The running file is the loader, which only the launcher can start properly.
        return Some(folder.join(bundle::PROGRAM));
    }

    let running = PathBuf::from(RUNNING_FILE);
    (cfg!(target_os = "linux") && running.exists()).then_some(running)
}

/// Installs handlers for the forwarded signals and for the exit of a child.
fn receive_signals() -> io::Result<mpsc::Receiver<Origin>> {
    let mut signals =
        SignalsInfo::<WithOrigin>::new(FORWARDED.iter().copied().chain([Signal::CHILD]).map(Signal::as_raw))?;
    let (sender, receiver) = mpsc::channel(1);
    let pass_on = move || signals.forever().try_for_each(|origin| sender.blocking_send(origin));
    std::thread::Builder::new().name("signals".to_owned()).spawn(pass_on)?;
    Ok(receiver)
}

fn asks_to_stop(origin: &Origin) -> bool {
    [Signal::TERM, Signal::INT, Signal::QUIT].map(Signal::as_raw).contains(&origin.signal)
}

/// Passes the server's stderr to the log, in whole lines where the server ends them promptly.
fn copy_stderr(mut output: ServerOutput, log: &LogQueue, tail: &Mutex<Vec<u8>>) {
    let mut buffer = vec![0; READ_SIZE];
    let (mut filled, mut deadline) = (0, None::<Instant>);
    loop {
        let timeout = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let read = output.read(&mut buffer[filled..], timeout);
        let mut ready = filled;
        if let ServerRead::Bytes(length) = read {
            filled += length;
            let is_due = filled == buffer.len() || timeout == Some(Duration::ZERO);
            ready = memchr::memrchr(b'\n', &buffer[..filled])
                .map_or(if is_due { filled } else { 0 }, |end| end + 1);
        }
        if ready > 0 {
            keep_tail(&mut tail.lock().unwrap_or_else(PoisonError::into_inner), &buffer[..ready]);
            log.push_from_server(&buffer[..ready]);
            buffer.copy_within(ready..filled, 0);
            (filled, deadline) = (filled - ready, None);
        }
        if matches!(read, ServerRead::End) {
            return;
        }
        if filled > 0 {
            deadline.get_or_insert_with(|| Instant::now() + LINE_TIMEOUT);
        }
    }
}

/// Appends to the end of the stderr, and drops whole lines before it. Half a secret would not be masked.
fn keep_tail(tail: &mut Vec<u8>, more: &[u8]) {
    tail.extend_from_slice(more);
    if tail.len() > 2 * STDERR_TAIL {
        let start = tail.len() - STDERR_TAIL;
        tail.drain(..memchr::memchr(b'\n', &tail[start..]).map_or(tail.len(), |end| start + end + 1));
    }
}

/// Replaces this process with the server, which Linux then kills when the relay ends. `arguments` are the relay's
/// process id and the server's command. Returns only on failure.
///
/// Clients end a server with SIGKILL, which the relay cannot forward. Only the child can ask for a parent-death signal,
/// and code between `fork` and `exec` is `unsafe`, so the relay runs its own program as the child first.
pub fn exec_server(arguments: &[OsString]) -> RelayError {
    let [relay, program, arguments @ ..] = arguments else {
        return io::Error::other("the command is empty").into();
    };
    // A sandbox may forbid this. The server then still sees the end of its input.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    if relay.to_str() != Some(&std::os::unix::process::parent_id().to_string()) {
        return io::Error::other("the relay has exited").into();
    }
    program_error(program, Command::new(program).args(arguments).exec())
}

fn program_error(program: &OsString, cause: io::Error) -> RelayError {
    RelayError::Program { program: program.to_string_lossy().into_owned(), cause }
}
