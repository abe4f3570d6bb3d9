//! Tracks a container engine's containers and events, and assigns each container a reader.
//!
//! * It subscribes to events before listing containers, so that no change is missed.
//! * After a reconnect it lists the containers again and every reader checks for new data.
//! * It retries an unreachable engine, except with `once`, where that is an error.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};

use tokio_stream::StreamExt as _;

use super::api_reader::ReadOutcome;
use super::backoff::Backoff;
use super::early_open::EarlyFiles;
use super::lifecycle::LifecycleSender;
use super::log_files::LogFiles;
use super::reader_context::{MAX_CONCURRENT_READS, MAX_STANDBY_CONTAINERS, ReaderContext};
use super::{Docker, ReadMethod};
use crate::event::Nanos;
use crate::input::file_reader::{self, MissingText};
use crate::input::{RunMode, Shutdown, SourceError, SourceSender};
use crate::platform::discovery::{Environment, find};
use crate::platform::select::ResolvedSelection;
use crate::platform::{Client, ClientError, Deployment, EngineProduct};
use crate::telemetry::failpoint;
use crate::telemetry::follow_status::{FOLLOW, FollowNotice};

mod containers;
mod past_events;
mod removed_containers;

use containers::KnownContainer;

const MAX_CONCURRENT_INSPECTS: usize = 16;

/// Reads until shutdown, or (`once`) to the end of all logs.
pub(super) async fn run(
    source: Docker,
    sender: SourceSender,
    mode: RunMode,
    mut shutdown: Shutdown,
) -> Result<(), SourceError> {
    let sender = Arc::new(sender);
    let mut backoff = Backoff::default();
    let mut lost = false;
    let client = loop {
        let error = match find(&source.engine, &Environment::current()).await {
            Ok(client) => break client,
            Err(error) => error,
        };
        if mode.once {
            return Err(SourceError::Nothing(error.to_string()));
        }
        sender.ready();
        if !std::mem::replace(&mut lost, true) {
            tracing::warn!("{error}\n  waiting for it");
            FOLLOW.push_notice(FollowNotice::EngineLost(error.to_string()));
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next()) => {}
            _ = shutdown.wait_for(|stop| *stop) => return Ok(()),
        }
    };
    if lost {
        report_reconnect();
    }
    let lifecycle = source.events.then(|| LifecycleSender::new(sender.clone()));
    let shared = Arc::new(ReaderContext {
        client: Mutex::new(client),
        shutdown: shutdown.clone(),
        once: mode.once,
        live: mode.live,
        max_line_bytes: source.max_line_bytes,
        since: source.since,
        lifecycle: lifecycle.clone(),
        sender: sender.clone(),
        read_permits: Semaphore::new(MAX_CONCURRENT_READS),
        standby_permits: Arc::new(Semaphore::new(MAX_STANDBY_CONTAINERS)),
        delivered: AtomicU64::new(0),
    });
    let (gaps, gap_receiver) = mpsc::unbounded_channel();
    let mut supervisor = Supervisor {
        gap_receiver,
        inspections: JoinSet::new(),
        unselected: HashSet::new(),
        early_files: EarlyFiles::new(!mode.once && source.read != ReadMethod::Api),
        log_dir: None,
        selection: source.selection.to_matcher(),
        files: LogFiles::new(source.since, Some(gaps)),
        known: HashMap::new(),
        readers: JoinSet::new(),
        file_reader: None,
        last_event_time: lifecycle.as_ref().and_then(|_| last_saved_event_time(&sender)),
        chosen: 0,
        read: 0,
        unreadable: Vec::new(),
        source,
        mode,
        lifecycle,
        shared,
    };
    if mode.once {
        return supervisor.once().await;
    }
    tokio::select! {
        () = supervisor.follow() => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
    supervisor.stop().await
}

fn report_reconnect() {
    tracing::info!("the container engine is reachable again");
    FOLLOW.reconnects.add(1);
    FOLLOW.push_notice(FollowNotice::EngineBack);
}

/// Time of the latest lifecycle event in the saved positions.
fn last_saved_event_time(sender: &SourceSender) -> Option<Nanos> {
    let keys = sender.unclaimed();
    let lifecycle_keys = keys.iter().filter(|key| key.ends_with("/life"));
    lifecycle_keys.filter_map(|key| sender.peek(key)?["life"].as_i64()).filter(|time| *time > 0).max()
}

struct Supervisor {
    source: Docker,
    selection: ResolvedSelection,
    shared: Arc<ReaderContext>,
    mode: RunMode,
    files: LogFiles,
    known: HashMap<String, KnownContainer>,
    readers: JoinSet<ReadOutcome>,
    file_reader: Option<JoinHandle<Result<(), SourceError>>>,
    lifecycle: Option<LifecycleSender>,
    /// Time of the latest container event.
    last_event_time: Option<Nanos>,
    chosen: usize,
    read: usize,
    unreadable: Vec<String>,
    /// In-flight inspect requests for new containers.
    inspections: JoinSet<(String, Result<Deployment, ClientError>)>,
    /// Containers that do not match the selection.
    unselected: HashSet<String>,
    /// The log files of new containers.
    early_files: EarlyFiles,
    /// The container engine's log directory, if it is on this machine.
    log_dir: Option<PathBuf>,
    /// Gaps reported by the file reader.
    gap_receiver: mpsc::UnboundedReceiver<MissingText>,
}

impl Supervisor {
    /// Reads the existing logs to their end.
    async fn once(mut self) -> Result<(), SourceError> {
        let nothing = |error: ClientError| SourceError::Nothing(error.to_string());
        self.sync_containers(true).await.map_err(nothing)?;
        self.emit_past_events().await;
        if !self.files.is_empty() {
            self.start_file_reader();
        } else {
            self.shared.sender.ready();
        }
        while let Some(done) = self.readers.join_next().await {
            self.on_reader_finished(done);
        }
        let by_file = match self.file_reader.take() {
            Some(pool) => match pool.await {
                Ok(Ok(())) => 1,
                Ok(Err(error)) => {
                    self.unreadable.push(error.to_string());
                    0
                }
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
            None => 0,
        };
        if self.chosen > 0 && self.read + by_file == 0 && !self.unreadable.is_empty() {
            let names = self.unreadable.join(", ");
            return Err(SourceError::Nothing(format!("none of the chosen containers can be read: {names}")));
        }
        Ok(())
    }

    /// Follows indefinitely, reconnecting as needed.
    async fn follow(&mut self) {
        let mut backoff = Backoff::default();
        let mut first = true;
        loop {
            let ended = self.watch(&mut first, &mut backoff).await;
            let why = match ended {
                Ok(()) => "it has closed the connection".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(why, "lost the connection to the container engine; waiting for it");
            FOLLOW.push_notice(FollowNotice::EngineLost(why));
            // The connection may have failed before the first listing; do not keep the pipeline waiting.
            self.shared.sender.ready();
            let client = loop {
                tokio::time::sleep(backoff.next()).await;
                let address = self.shared.client().address().clone();
                match Client::connect(&address, crate::platform::client::Timeouts::default()).await {
                    Ok(client) => break client,
                    Err(error) => tracing::debug!(%error, "the container engine is still unreachable"),
                }
            };
            *self.shared.client.lock().unwrap_or_else(|e| e.into_inner()) = client;
            report_reconnect();
            failpoint::point("docker-engine-back");
        }
    }

    /// Lists containers, then handles events until the connection is lost.
    async fn watch(&mut self, first: &mut bool, backoff: &mut Backoff) -> Result<(), ClientError> {
        let mut events = self.shared.client().events(self.last_event_time, None).await?;
        self.inspections.abort_all();
        self.unselected.clear();
        self.log_dir = self.find_log_dir().await;
        self.sync_containers(*first).await?;
        backoff.reset();
        if std::mem::take(first) {
            self.emit_past_events().await;
            self.start_file_reader();
            failpoint::point("docker-listed");
        }
        loop {
            tokio::select! {
                event = events.try_next() => match event? {
                    Some(event) => self.on_event(event),
                    None => return Ok(()),
                },
                Some(done) = self.readers.join_next(), if !self.readers.is_empty() => self.on_reader_finished(done),
                Some(joined) = self.inspections.join_next(), if !self.inspections.is_empty() => match joined {
                    Ok((id, result)) => self.on_inspected(&id, result)?,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => {}
                },
                Some(lost) = self.gap_receiver.recv() => self.report_file_gap(lost),
            }
        }
    }

    /// The container log directory, if it is local and readable.
    async fn find_log_dir(&self) -> Option<PathBuf> {
        let client = self.shared.client();
        if self.source.read == ReadMethod::Api || client.product() == EngineProduct::Podman {
            return None;
        }
        let folder = client.info().await.ok()?.folder?;
        Some(Path::new(&folder).join("containers")).filter(|folder| folder.read_dir().is_ok())
    }

    fn report_file_gap(&self, lost: MissingText) {
        let Some(lifecycle) = &self.lifecycle else { return };
        let MissingText { key, name, origin, gap } = lost;
        let known = self.known.get(&key).map(|known| &known.deployment);
        let (name, origin) = known.map_or((name, origin), |one| (one.name.clone(), one.to_origin()));
        let text = format!("text of {name} was deleted before it could be read{}", gap.to_message_suffix());
        lifecycle.send_gap(&key, &name, Some(origin), text);
    }

    fn on_reader_finished(&mut self, done: Result<ReadOutcome, tokio::task::JoinError>) {
        match done {
            Ok(ReadOutcome::Read) => self.read += 1,
            Ok(ReadOutcome::Unreadable(name)) => self.unreadable.push(name),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => {}
        }
    }

    fn start_file_reader(&mut self) {
        if self.source.read == ReadMethod::Api {
            self.shared.sender.ready();
            return;
        }
        let (files, shared, mode) = (self.files.clone(), self.shared.clone(), self.mode);
        let handle = Handle::current();
        self.file_reader = Some(tokio::task::spawn_blocking(move || {
            let shutdown = shared.shutdown.clone();
            file_reader::run(
                Box::new(files),
                "the containers' log files",
                shared.max_line_bytes,
                &shared.sender,
                mode,
                shutdown,
                &handle,
            )
        }));
    }

    /// Waits for the readers to finish after the shutdown signal.
    async fn stop(mut self) -> Result<(), SourceError> {
        for known in self.known.values_mut() {
            known.set_followed(false);
        }
        while let Some(done) = self.readers.join_next().await {
            self.on_reader_finished(done);
        }
        match self.file_reader.take() {
            Some(pool) => match pool.await {
                Ok(result) => result,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
            None => Ok(()),
        }
    }
}
