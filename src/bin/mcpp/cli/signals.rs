//! Handles Ctrl-C and SIGTERM: the first signal drains, the second exits immediately.

use super::{CommandError, fail};
use mcpp::base::net::tasks;
use mcpp::pipeline::engine::{StopSignal, THREADS};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::mpsc::Sender;

use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// The signal that stopped a command, if any.
#[derive(Clone, Debug, Default)]
pub(super) struct CaughtSignal(Arc<AtomicU8>);

impl CaughtSignal {
    /// Whether any signal has arrived.
    pub(super) fn any(&self) -> bool {
        self.0.load(Ordering::SeqCst) != 0
    }

    /// Whether Ctrl-C was pressed.
    pub(super) fn interrupted(&self) -> bool {
        self.0.load(Ordering::SeqCst) == SignalKind::interrupt().as_raw_value() as u8
    }
}

/// A message to the main thread of `mcpp run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunSignal {
    /// SIGINT or SIGTERM: drain and end.
    Stop(StopSignal),
    /// SIGHUP: read the files again.
    Reload,
    /// A pipeline has ended.
    Ended,
}

/// Forwards SIGINT, SIGTERM and SIGHUP to `sender`. A second SIGINT or SIGTERM exits with `forced_exit_code`.
pub(super) fn forward(sender: Sender<RunSignal>, forced_exit_code: u8) -> Result<(), CommandError> {
    let (stop, mut stopped) = watch::channel(false);
    let caught = listen(stop, forced_exit_code)?;
    let runtime = mcpp::base::net::local_runtime().map_err(cannot_listen)?;
    let mut hangup = register(&runtime, SignalKind::hangup())?;
    spawn("hangups", runtime, async move {
        loop {
            let message = tokio::select! {
                _ = hangup.recv() => RunSignal::Reload,
                changed = stopped.changed() => match changed {
                    Ok(()) if caught.interrupted() => RunSignal::Stop(StopSignal::Interrupt),
                    Ok(()) => RunSignal::Stop(StopSignal::Terminate),
                    Err(_) => return,
                },
            };
            if sender.send(message).is_err() {
                return;
            }
        }
    })
}

/// Sets `stop` at the first SIGINT or SIGTERM; the second exits with `forced_exit_code`.
pub(super) fn listen(stop: watch::Sender<bool>, forced_exit_code: u8) -> Result<CaughtSignal, CommandError> {
    let caught = CaughtSignal::default();
    let seen = caught.clone();
    let runtime = mcpp::base::net::local_runtime().map_err(cannot_listen)?;
    let mut interrupt = register(&runtime, SignalKind::interrupt())?;
    let mut terminate = register(&runtime, SignalKind::terminate())?;
    spawn("signals", runtime, async move {
        loop {
            let kind = tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            };
            if seen.0.swap(kind.as_raw_value() as u8, Ordering::SeqCst) != 0 {
                std::process::exit(i32::from(forced_exit_code));
            }
            stop.send_replace(true);
        }
    })?;
    Ok(caught)
}

/// Sets `stop` at SIGHUP, which a dropped terminal may send several times. Under `nohup` it stays ignored. Needs a runtime.
pub(super) fn stop_at_hangup(stop: watch::Sender<bool>) -> Result<(), CommandError> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // The lowest bit stands for SIGHUP.
    if ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1) {
        return Ok(());
    }
    let mut hangup = signal(SignalKind::hangup()).map_err(cannot_listen)?;
    tasks::spawn(async move {
        hangup.recv().await;
        stop.send_replace(true);
    });
    Ok(())
}

/// Catches a signal from now on, even before the runtime runs.
fn register(runtime: &Runtime, kind: SignalKind) -> Result<Signal, CommandError> {
    let _entered = runtime.enter();
    signal(kind).map_err(cannot_listen)
}

fn spawn(
    name: &str,
    runtime: Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<(), CommandError> {
    let thread =
        std::thread::Builder::new().name(name.to_owned()).spawn(move || tasks::block_on(&runtime, work));
    thread.map(drop).map_err(|cause| fail(format!("cannot start a thread for signals: {cause}; {THREADS}")))
}

fn cannot_listen(cause: std::io::Error) -> CommandError {
    fail(format!("cannot listen for signals: {cause}"))
}
