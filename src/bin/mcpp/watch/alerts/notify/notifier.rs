//! Delivers notifications on the wall clock.
//!
//! * Each receiver has its own thread and state file, so a failing one delays no other.
//! * The intent is saved before a request and the result after it. A kill in between repeats that one message.
//! * The heartbeat stops while a receiver fails for good, because alerts are then being lost.
//! * Unusable storage does not stop a notification: a full disk is a reason to send one.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::watch::alerts::alert::Alert;
use mcpp::base::config::renewal::Renewable;
use mcpp::base::event::unix_now;
use mcpp::base::net::backoff::full_jitter;
use mcpp::base::telemetry::failpoint;
use mcpp::pipeline::checkpoint::data_dir::create_private_dir;
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::channel::Channel;
use super::config::{HEARTBEAT, NotifyConfig};
use super::dispatcher::{Dispatcher, DispatcherState};
use super::notification::Notification;
use super::routes::Routes;
use super::silence::SilenceStore;
use super::state_file::{self, NotifyError};
use super::status::{StatusWriter, receivers_dir, retain_status};

/// Shortest pause before a retry. Slack allows one message a second.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Ceiling of the backoff that is added to it.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Time for requests in flight at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A receiver with undelivered alerts.
#[derive(Clone, Debug)]
pub struct ReceiverFailure {
    /// The receiver's name.
    pub receiver: String,
    /// The latest error, without secrets.
    pub error: String,
    /// Whether it refuses messages, or has been unreachable for too long.
    pub is_lasting: bool,
    since: Instant,
}

/// The state that a receiver's thread shares with the monitor.
#[derive(Debug)]
struct SharedReceiver {
    name: String,
    dispatcher: Mutex<Dispatcher>,
    failure: Mutex<Option<ReceiverFailure>>,
}

/// Sends the notifications and heartbeats of a running monitor.
#[derive(Debug)]
pub struct Notifier {
    routes: Routes,
    receivers: Vec<Arc<SharedReceiver>>,
    patience: Duration,
    /// One for each thread, with the heartbeat's last. A thread ends when its sender is dropped.
    wakers: Vec<SyncSender<()>>,
    threads: Vec<JoinHandle<()>>,
    has_stopped: Arc<AtomicBool>,
}

impl Notifier {
    /// Resumes from the files in `state_dir`, which the caller must have locked.
    pub fn start(
        config: NotifyConfig,
        state_dir: &Path,
        silences: SilenceStore,
    ) -> Result<Notifier, NotifyError> {
        let dir = receivers_dir(state_dir);
        if let Err(cause) = create_private_dir(&dir) {
            tracing::error!(%cause, path = %dir.display(), "cannot create the directory for notification state");
        }
        retain_status(state_dir, &config.destination_names());
        let mut notifier = Notifier {
            routes: config.routes(),
            receivers: Vec::new(),
            patience: config.patience,
            wakers: Vec::new(),
            threads: Vec::new(),
            has_stopped: Arc::default(),
        };
        let newest = Arc::new(config.to_renewable());
        for receiver in &config.receivers {
            let path = dir.join(format!("{}.json", receiver.name));
            let dispatcher = Dispatcher::new(&receiver.name, config.grouping(receiver), read_state(&path)?);
            let worker = ReceiverWorker {
                shared: Arc::new(SharedReceiver {
                    name: receiver.name.clone(),
                    dispatcher: Mutex::new(dispatcher),
                    failure: Mutex::default(),
                }),
                channel: receiver.channel.clone(),
                config: newest.clone(),
                silences: silences.clone(),
                status: StatusWriter::open(state_dir, &receiver.name),
                path,
                failures: 0,
                retry_at: Instant::now(),
                can_read_silences: true,
                is_abandoned: notifier.has_stopped.clone(),
            };
            if worker.status.is_failing() {
                // A restart must not pass for a recovery.
                worker.record_failure(&RequestError::Retryable {
                    reason: "not retried yet".to_owned(),
                    after: None,
                });
            }
            notifier.receivers.push(worker.shared.clone());
            notifier.spawn(move |updates| worker.run(updates))?;
        }
        if config.heartbeat.is_some() {
            let (interval, status) = (config.heartbeat_interval(), StatusWriter::open(state_dir, HEARTBEAT));
            notifier.spawn(move |updates| send_heartbeats(&newest, interval, status, updates))?;
        }
        Ok(notifier)
    }

    fn spawn(&mut self, work: impl FnOnce(&mpsc::Receiver<()>) + Send + 'static) -> Result<(), NotifyError> {
        let (waker, updates) = mpsc::sync_channel(1);
        let thread = std::thread::Builder::new().name("notify".to_owned()).spawn(move || work(&updates));
        self.threads.push(thread.map_err(NotifyError::Spawn)?);
        self.wakers.push(waker);
        Ok(())
    }

    /// Passes on the result of an evaluation: all firing alerts, and any resolved ones. Waits for no I/O.
    pub fn update(&self, alerts: Vec<Alert>) {
        for receiver in &self.receivers {
            lock(&receiver.dispatcher).update(unix_now(), self.routes.select(&receiver.name, &alerts));
        }
        // The alert outlasts a restart, unlike the age of the failure.
        let is_reported = alerts.iter().any(|one| one.ends_at.is_none() && one.failing_receiver().is_some());
        let sends_heartbeat = !is_reported && !self.failures().iter().any(|failure| failure.is_lasting);
        for waker in self.wakers.iter().take(self.receivers.len() + usize::from(sends_heartbeat)) {
            // A full channel already holds a wake-up.
            let _ = waker.try_send(());
        }
    }

    /// The alerts that fire according to the receivers' state. An alert appears once for each of its receivers.
    pub fn firing(&self) -> Vec<Alert> {
        self.receivers
            .iter()
            .flat_map(|one| Vec::from_iter(lock(&one.dispatcher).firing().cloned()))
            .collect()
    }

    /// The receivers that currently fail.
    pub fn failures(&self) -> Vec<ReceiverFailure> {
        let mut all: Vec<_> = self.receivers.iter().filter_map(|one| lock(&one.failure).clone()).collect();
        all.iter_mut().for_each(|failure| failure.is_lasting |= failure.since.elapsed() >= self.patience);
        all
    }
}

impl Drop for Notifier {
    /// Waits up to five seconds for requests in flight. The next run sends the rest.
    fn drop(&mut self) {
        self.wakers.clear();
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.threads.iter().all(JoinHandle::is_finished) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.has_stopped.store(true, Ordering::Relaxed);
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read_state(path: &Path) -> Result<DispatcherState, NotifyError> {
    match state_file::read(path) {
        Err(NotifyError::Corrupt(_, cause)) => {
            tracing::warn!(%cause, path = %path.display(), "discarding corrupt state; firing alerts are announced again");
            Ok(DispatcherState::default())
        }
        result => result,
    }
}

/// Sends heartbeats only after evaluations, so that they also stop if the monitor hangs.
fn send_heartbeats(
    config: &Renewable<NotifyConfig>,
    interval: Duration,
    mut status: StatusWriter,
    updates: &mpsc::Receiver<()>,
) {
    let mut last_sent: Option<Instant> = None;
    for () in updates {
        // The margin keeps a slightly early evaluation from postponing the heartbeat to the next one.
        if last_sent.is_none_or(|sent| sent.elapsed() >= interval.mul_f64(0.95))
            && let Some(endpoint) = &config.current().heartbeat
        {
            let (started, result) = (Instant::now(), endpoint.get());
            last_sent = result.is_ok().then_some(started);
            status.record(&result);
        }
    }
}

/// The thread of one receiver.
struct ReceiverWorker {
    shared: Arc<SharedReceiver>,
    channel: Arc<Channel>,
    /// Has the channel with the newest credentials.
    config: Arc<Renewable<NotifyConfig>>,
    silences: SilenceStore,
    status: StatusWriter,
    path: PathBuf,
    /// Consecutive failed requests.
    failures: u32,
    retry_at: Instant,
    can_read_silences: bool,
    /// Set if a request outlasts the notifier. After a reload, the files belong to its successor.
    is_abandoned: Arc<AtomicBool>,
}

impl ReceiverWorker {
    fn run(mut self, updates: &mpsc::Receiver<()>) {
        while updates.recv_timeout(self.step()) != Err(RecvTimeoutError::Disconnected) {
            if self.is_abandoned.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    /// Sends at most one notification; returns the time until the next step.
    fn step(&mut self) -> Duration {
        self.apply_silences();
        if let Some(pause) = self.retry_at.checked_duration_since(Instant::now()) {
            self.save();
            return pause;
        }
        let notification = lock(&self.shared.dispatcher).poll(unix_now());
        if !lock(&self.shared.dispatcher).has_undelivered() {
            *lock(&self.shared.failure) = None;
        }
        self.save();
        if let Some(notification) = notification {
            self.send(&notification);
            return Duration::ZERO;
        }
        let due = lock(&self.shared.dispatcher).due_at();
        due.map_or(Duration::MAX, |at| {
            Duration::from_nanos(at.saturating_sub(unix_now()).try_into().unwrap_or(0))
        })
    }

    fn apply_silences(&mut self) {
        let silences = self.silences.active(unix_now());
        if let (Err(cause), true) = (&silences, self.can_read_silences) {
            tracing::error!(%cause, "ignoring silences");
        }
        self.can_read_silences = silences.is_ok();
        lock(&self.shared.dispatcher).silence(unix_now(), &silences.unwrap_or_default());
    }

    fn send(&mut self, notification: &Notification) {
        failpoint::point("notify-intent-saved");
        let config = self.config.current();
        let newest = config.receivers.iter().find(|receiver| receiver.name == self.shared.name);
        let result = newest.map_or(&self.channel, |receiver| &receiver.channel).send(notification);
        failpoint::point("notify-sent");
        if self.is_abandoned.load(Ordering::Relaxed) {
            return;
        }
        self.failures = if result.is_ok() { 0 } else { self.failures.saturating_add(1) };
        match &result {
            Ok(()) => lock(&self.shared.dispatcher).delivered(unix_now()),
            Err(RequestError::Rejected { .. } | RequestError::TooLarge { .. }) => {
                lock(&self.shared.dispatcher).rejected(unix_now())
            }
            Err(RequestError::Retryable { after: Some(after), .. }) => self.back_off(*after),
            Err(_) => self.back_off(Duration::ZERO),
        }
        self.save();
        failpoint::point("notify-result-saved");
        self.status.record(&result);
        if let Err(cause) = result {
            self.record_failure(&cause);
        }
    }

    fn record_failure(&self, cause: &RequestError) {
        let mut slot = lock(&self.shared.failure);
        let (since, was_lasting) =
            slot.take().map_or((Instant::now(), false), |one| (one.since, one.is_lasting));
        let is_lasting = was_lasting
            || !matches!(cause, RequestError::Retryable { .. } | RequestError::ServerError { .. });
        *slot = Some(ReceiverFailure {
            receiver: self.shared.name.clone(),
            error: cause.to_string(),
            is_lasting,
            since,
        });
    }

    fn back_off(&mut self, at_least: Duration) {
        let delay = MIN_RETRY_DELAY + full_jitter(MIN_RETRY_DELAY, MAX_BACKOFF, self.failures);
        self.retry_at = Instant::now() + delay.max(at_least);
    }

    fn save(&self) {
        let Some(state) = lock(&self.shared.dispatcher).unsaved_state() else { return };
        if let Err(cause) = state_file::write(&self.path, &state) {
            tracing::error!(%cause, "cannot save notification state; a restart may repeat messages");
        }
    }
}
