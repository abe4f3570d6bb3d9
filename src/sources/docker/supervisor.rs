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

use super::api_reader::ReadOutcome;
use super::backoff::Backoff;
use super::early_open::EarlyFiles;
use super::lifecycle::LifecycleSender;
use super::log_files::LogFiles;
use super::reader_context::{KEPT, ReaderContext, TURNS};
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

const AT_ONCE: usize = 16;

/// Reads until shutdown, or (`once`) to the end of all logs.
pub(super) async fn run(
    source: Docker,
    emit: SourceSender,
    mode: RunMode,
    mut shutdown: Shutdown,
) -> Result<(), SourceError> {
    let emit = Arc::new(emit);
    let mut backoff = Backoff::default();
    let mut lost = false;
    let client = loop {
        let not = match find(&source.wanted, &Environment::here()).await {
            Ok(client) => break client,
            Err(not) => not,
        };
        if mode.once {
            return Err(SourceError::Nothing(not.to_string()));
        }
        emit.ready();
        if !std::mem::replace(&mut lost, true) {
            tracing::warn!("{not}\n  waiting for it");
            FOLLOW.note(FollowNotice::EngineLost(not.to_string()));
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next()) => {}
            _ = shutdown.wait_for(|stop| *stop) => return Ok(()),
        }
    };
    if lost {
        back();
    }
    let lives = source.events.then(|| LifecycleSender::new(emit.clone()));
    let shared = Arc::new(ReaderContext {
        client: Mutex::new(client),
        shutdown: shutdown.clone(),
        once: mode.once,
        live: mode.live,
        longest: source.longest,
        since: source.since,
        lives: lives.clone(),
        emit: emit.clone(),
        turns: Semaphore::new(TURNS),
        kept: Arc::new(Semaphore::new(KEPT)),
        delivered: AtomicU64::new(0),
    });
    let (gaps, gone) = mpsc::unbounded_channel();
    let mut engine = Supervisor {
        gone,
        asked: JoinSet::new(),
        others: HashSet::new(),
        holds: EarlyFiles::new(!mode.once && source.read != ReadMethod::Api),
        folder: None,
        choice: source.selection.to_choice(),
        files: LogFiles::new(source.since, Some(gaps)),
        known: HashMap::new(),
        readers: JoinSet::new(),
        pool: None,
        told: lives.as_ref().and_then(|_| last_told(&emit)),
        chosen: 0,
        read: 0,
        unreadable: Vec::new(),
        source,
        mode,
        lives,
        shared,
    };
    if mode.once {
        return engine.once().await;
    }
    tokio::select! {
        () = engine.follow() => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
    engine.stop().await
}

fn back() {
    tracing::info!("the container engine is reachable again");
    FOLLOW.reconnects.add(1);
    FOLLOW.note(FollowNotice::EngineBack);
}

/// Time of the latest lifecycle event in the saved positions.
fn last_told(emit: &SourceSender) -> Option<Nanos> {
    let keys = emit.unclaimed();
    let lives = keys.iter().filter(|key| key.ends_with("/life"));
    lives.filter_map(|key| emit.peek(key)?["life"].as_i64()).filter(|time| *time > 0).max()
}

struct Supervisor {
    source: Docker,
    choice: ResolvedSelection,
    shared: Arc<ReaderContext>,
    mode: RunMode,
    files: LogFiles,
    known: HashMap<String, KnownContainer>,
    readers: JoinSet<ReadOutcome>,
    pool: Option<JoinHandle<Result<(), SourceError>>>,
    lives: Option<LifecycleSender>,
    /// Time of the latest container event.
    told: Option<Nanos>,
    chosen: usize,
    read: usize,
    unreadable: Vec<String>,
    /// In-flight inspect requests for new containers.
    asked: JoinSet<(String, Result<Deployment, ClientError>)>,
    /// Containers that do not match the selection.
    others: HashSet<String>,
    /// The log files of new containers.
    holds: EarlyFiles,
    /// The container engine's log directory, if it is on this machine.
    folder: Option<PathBuf>,
    /// Gaps reported by the file reader.
    gone: mpsc::UnboundedReceiver<MissingText>,
}

impl Supervisor {
    /// Reads the existing logs to their end.
    async fn once(mut self) -> Result<(), SourceError> {
        let nothing = |error: ClientError| SourceError::Nothing(error.to_string());
        self.look(true).await.map_err(nothing)?;
        self.tell_past().await;
        if !self.files.is_empty() {
            self.start_files();
        } else {
            self.shared.emit.ready();
        }
        while let Some(done) = self.readers.join_next().await {
            self.finished(done);
        }
        let by_file = match self.pool.take() {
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
            let ended = self.session(&mut first, &mut backoff).await;
            let why = match ended {
                Ok(()) => "it has closed the connection".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(why, "lost the connection to the container engine; waiting for it");
            FOLLOW.note(FollowNotice::EngineLost(why));
            // The connection may have failed before the first listing; do not keep the pipeline waiting.
            self.shared.emit.ready();
            let client = loop {
                tokio::time::sleep(backoff.next()).await;
                let address = self.shared.client().address().clone();
                match Client::connect(&address, crate::platform::client::Timeouts::default()).await {
                    Ok(client) => break client,
                    Err(error) => tracing::debug!(%error, "the container engine is still unreachable"),
                }
            };
            *self.shared.client.lock().unwrap_or_else(|e| e.into_inner()) = client;
            back();
            failpoint::point("docker-engine-back");
        }
    }

    /// Lists containers, then handles events until the connection is lost.
    async fn session(&mut self, first: &mut bool, backoff: &mut Backoff) -> Result<(), ClientError> {
        let mut events = self.shared.client().events(self.told, None).await?;
        self.asked.abort_all();
        self.others.clear();
        self.folder = self.logs().await;
        self.look(*first).await?;
        backoff.reset();
        if std::mem::take(first) {
            self.tell_past().await;
            self.start_files();
            failpoint::point("docker-listed");
        }
        loop {
            tokio::select! {
                happening = events.next() => match happening? {
                    Some(happening) => self.take(happening),
                    None => return Ok(()),
                },
                Some(done) = self.readers.join_next(), if !self.readers.is_empty() => self.finished(done),
                Some(answer) = self.asked.join_next(), if !self.asked.is_empty() => match answer {
                    Ok((id, answer)) => self.answered(&id, answer)?,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => {}
                },
                Some(lost) = self.gone.recv() => self.tell_lost(lost),
            }
        }
    }

    /// The container log directory, if it is local and readable.
    async fn logs(&self) -> Option<PathBuf> {
        let client = self.shared.client();
        if self.source.read == ReadMethod::Api || client.product() == EngineProduct::Podman {
            return None;
        }
        let folder = client.info().await.ok()?.folder?;
        Some(Path::new(&folder).join("containers")).filter(|folder| folder.read_dir().is_ok())
    }

    fn tell_lost(&self, lost: MissingText) {
        let Some(lives) = &self.lives else { return };
        let MissingText { key, name, origin, gap } = lost;
        let known = self.known.get(&key).map(|known| &known.deployment);
        let (name, origin) = known.map_or((name, origin), |one| (one.name.clone(), one.to_origin()));
        let text = format!("text of {name} was deleted before it could be read{}", gap.to_words());
        lives.gap(&key, &name, Some(origin), text);
    }

    fn finished(&mut self, done: Result<ReadOutcome, tokio::task::JoinError>) {
        match done {
            Ok(ReadOutcome::Read) => self.read += 1,
            Ok(ReadOutcome::Unreadable(name)) => self.unreadable.push(name),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => {}
        }
    }

    fn start_files(&mut self) {
        if self.source.read == ReadMethod::Api {
            self.shared.emit.ready();
            return;
        }
        let (files, shared, mode) = (self.files.clone(), self.shared.clone(), self.mode);
        let handle = Handle::current();
        self.pool = Some(tokio::task::spawn_blocking(move || {
            let shutdown = shared.shutdown.clone();
            file_reader::run(
                Box::new(files),
                "the containers' log files",
                shared.longest,
                &shared.emit,
                mode,
                shutdown,
                &handle,
            )
        }));
    }

    /// Waits for the readers to finish after the shutdown signal.
    async fn stop(mut self) -> Result<(), SourceError> {
        for known in self.known.values_mut() {
            known.count(false);
        }
        while let Some(done) = self.readers.join_next().await {
            self.finished(done);
        }
        match self.pool.take() {
            Some(pool) => match pool.await {
                Ok(result) => result,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
            None => Ok(()),
        }
    }
}
