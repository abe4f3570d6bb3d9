//! Tracks a container engine's containers and events, and assigns each container a reader.
//!
//! * It subscribes to events before listing containers, so that no change is missed.
//! * After a reconnect it lists the containers again and every reader checks for new data.
//! * It retries an unreachable engine, except with `once`, where that is an error.
//! * A container whose inspection hangs or fails delays no other. It is inspected again in the background.
//! * A new container's log file is opened as soon as it appears, even before the container is inspected.
//! * A container that ran but was removed before its log could be opened is reported as a gap.
//! * A removed container is forgotten once its reader has ended: its partitions are retired, and leave the checkpoint when
//!   they are delivered.
//! * A proxy is read with the container behind it. Both partitions get their origins from [`ProxyLinks`] before their
//!   first batch, and again whenever a link changes.
//! * A renamed container keeps its partition, positions and ids. Later batches carry the new name.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

use super::api_reader::{ApiReader, ContainerLifecycle, ReadOutcome};
use super::early_open::EarlyFiles;
use super::forgotten_exits::RememberedEvents;
use super::log_files::{LogFiles, is_log, open_log};
use super::log_start::{self, ServedSize};
use super::position::SavedPosition;
use super::reader_context::{MAX_CONCURRENT_READS, MAX_STANDBY_CONTAINERS, ReaderContext};
use super::{Docker, ReadMethod};
use crate::base::event::time::to_rfc3339;
use crate::base::event::{
    FlushReason, Identity, NO_TIME, Nanos, Origin, PartitionId, SECOND, SharedOrigin, unix_now,
};
use crate::base::net::backoff::Backoff;
use crate::base::net::tasks;
use crate::base::sorting::IntoMap as _;
use crate::base::telemetry::failpoint;
use crate::base::telemetry::follow_status::{FollowNotice, FollowStatus};
use crate::base::telemetry::health::{Impact, SourceHealth};
use crate::base::telemetry::read_counters::GapCause;
use crate::containers::deployment::ContainerState;
use crate::containers::discovery::{Environment, find};
use crate::containers::events::{ContainerAction, ContainerEvent};
use crate::containers::proxies::ProxyLinks;
use crate::containers::recent_events::RecentEvents;
use crate::containers::select::ResolvedSelection;
use crate::containers::{Client, ClientError, Deployment, EngineProduct};
use crate::pipeline::sources::shared::decode::DockerStream;
use crate::pipeline::sources::shared::file_reader::{
    self, FilePosition, GapReport, RunBoundaries, RunBoundary,
};
use crate::pipeline::sources::shared::last_read::UnreadText;
use crate::pipeline::sources::shared::lifecycle::{
    LifecycleSender, lifecycle_container, lifecycle_key, lifecycle_name, saved_event_time,
};
use crate::pipeline::sources::shared::start_times::{SelectionKey, SelectionStart, StartTimes};
use crate::pipeline::sources::shared::{
    DynDecoder, PartitionStart, RunMode, Shutdown, SourceError, SourceSender,
};

const MAX_CONCURRENT_INSPECTS: usize = 16;

const INSPECT_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long other containers wait for an inspection. The engine does not answer for a container whose lock is stuck.
const INSPECT_PATIENCE: Duration = Duration::from_secs(2);

/// Within this time of the start, `start: now` means the end of a file, which costs less than a filter.
const PROMPT_START: Nanos = 2 * SECOND;

/// How often the readers of removed containers are checked for their end.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Reads until shutdown, or (`once`) to the end of all logs.
pub(super) async fn run(
    source: Docker,
    sender: SourceSender,
    mode: RunMode,
    mut shutdown: Shutdown,
) -> Result<(), SourceError> {
    let (sender, started_at) = (Arc::new(sender), unix_now());
    let key = SelectionKey::new(&source.engine, &source.selection, None);
    let selection_start = mode.from_now.then(|| SelectionStart::record(&sender, key, started_at));
    let mut backoff = Backoff::default();
    let mut lost = false;
    let health = sender.health().clone();
    let client = loop {
        let error = match find(&source.engine, &Environment::current()).await {
            Ok(client) => break client,
            Err(error) => error,
        };
        if mode.once {
            return Err(SourceError::Nothing(error.to_string()));
        }
        health.set_failure(Some(error.to_string()));
        sender.ready();
        if !std::mem::replace(&mut lost, true) {
            tracing::warn!("{error}\n  waiting for it");
            sender.progress().follow.push_notice(FollowNotice::EngineLost(error.to_string()));
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next_delay()) => {}
            _ = shutdown.wait_for(|stop| *stop) => return Ok(()),
        }
    };
    if lost {
        report_reconnect(&sender.progress().follow, &health);
    }
    let shared = Arc::new(ReaderContext {
        client: Mutex::new(client),
        shutdown: shutdown.clone(),
        once: mode.once,
        live: mode.live,
        max_line_bytes: source.max_line_bytes,
        since: source.since,
        lifecycle: source.events.then(|| LifecycleSender::new(sender.clone())),
        sender: sender.clone(),
        read_permits: Semaphore::new(MAX_CONCURRENT_READS),
        standby_permits: Arc::new(Semaphore::new(MAX_STANDBY_CONTAINERS)),
        delivered: AtomicU64::new(0),
        refusals: watch::Sender::default(),
    });
    let (gaps, gap_receiver) = mpsc::unbounded_channel();
    let mut supervisor = Supervisor {
        gap_receiver,
        inspections: JoinSet::new(),
        started_at,
        selection_start,
        start_times: HashMap::new(),
        late: HashSet::new(),
        rejected: BTreeMap::new(),
        unselected: HashSet::new(),
        early_files: EarlyFiles::new(!mode.once && source.read != ReadMethod::Api),
        log_dir: None,
        selection: source.selection.to_matcher(),
        proxies: ProxyLinks::new(source.selection.to_matcher()),
        files: LogFiles::new(source.since, Some(gaps)),
        known: HashMap::new(),
        draining: Vec::new(),
        readers: JoinSet::new(),
        file_reader: None,
        last_event_time: shared.lifecycle.as_ref().and_then(|_| saved_event_time(&sender)),
        is_watching: false,
        chosen: 0,
        read: 0,
        served: HashMap::new(),
        past_events: None,
        unreadable: Vec::new(),
        source,
        mode,
        shared,
    };
    if mode.once {
        return supervisor.once().await;
    }
    let shared = supervisor.shared.clone();
    tokio::select! {
        () = supervisor.follow(&health) => {}
        () = watch_liveness(&shared) => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
    supervisor.stop().await
}

/// Asks the container engine for a sign of life, forever. The streams of one that hangs look like those of an idle one.
async fn watch_liveness(shared: &ReaderContext) {
    const INTERVAL: Duration = Duration::from_secs(15);
    let health = shared.sender.progress().sources.add_reader(shared.sender.health());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let client = shared.client();
        let mut ping = std::pin::pin!(client.get("/_ping", crate::containers::client::ReadTimeout::Enabled));

        // The supervisor reports a failed connection.
        if tokio::time::timeout(INTERVAL, &mut ping).await.is_err() {
            health.set_failure(Some("the container engine does not answer".to_owned()));
            if ping.await.is_err() {
                continue;
            }
        }
        health.set_failure(None);
    }
}

fn report_reconnect(follow: &FollowStatus, health: &SourceHealth) {
    health.set_failure(None);
    tracing::info!("the container engine is reachable again");
    follow.reconnects.add(1);
    follow.push_notice(FollowNotice::EngineBack);
}

/// State of a selected or possibly selected container.
#[derive(Default)]
struct KnownContainer {
    deployment: Deployment,
    /// If false, the metadata comes only from an event or the list.
    inspected: bool,
    /// Where its log file is expected to appear.
    expected_path: Option<PathBuf>,
    /// It is known to have started.
    has_started: bool,
    /// Notifies its API reader, if it has one.
    lifecycle: Option<watch::Sender<ContainerLifecycle>>,
    /// It has a reader, or is known to be unreadable.
    attached: bool,
    /// The container engine does not supply its log.
    is_unreadable: bool,
    /// It is included in the count of followed deployments.
    counted: bool,
    /// It had exited when discovered, or an exit event was received.
    ended: bool,
    /// Its events since it was discovered, if lifecycle events are enabled.
    history: RecentEvents,
}

impl KnownContainer {
    fn new(deployment: Deployment) -> KnownContainer {
        KnownContainer { deployment, ..KnownContainer::default() }
    }

    fn set_followed(&mut self, followed: bool, follow: &FollowStatus) {
        if followed && !self.counted {
            follow.deployments.add(1);
            follow.starts.add(1);
        } else if !followed && self.counted {
            follow.deployments.sub(1);
        }
        self.counted = followed;
    }

    /// Marks it as running, and announces a restart if it had exited.
    fn mark_running(&mut self, follow: &FollowStatus) {
        if std::mem::take(&mut self.ended) {
            follow.push_notice(FollowNotice::StartedAgain(self.deployment.name.clone()));
        }
        self.set_followed(true, follow);
    }

    fn notify_reader(&self) {
        if let Some(process) = &self.lifecycle {
            process.send_modify(|process| process.starts += 1);
        }
    }

    /// Whether it is removed on exit, along with its log.
    fn auto_removes(&self) -> bool {
        self.deployment.details.as_ref().is_some_and(|details| details.auto_remove)
    }
}

/// How a container's log is read.
enum ReaderKind {
    File(PathBuf, Option<File>),
    Api,
}

/// A removed container whose log may still be read.
struct DrainingContainer {
    id: String,
    /// Closed once the API reader has ended.
    api_reader: Option<watch::Sender<ContainerLifecycle>>,
    /// Dangling once the file reader has ended.
    file_reader: Weak<RunBoundaries>,
}

impl DrainingContainer {
    fn without_reader(id: &str) -> DrainingContainer {
        DrainingContainer { id: id.to_owned(), api_reader: None, file_reader: Weak::new() }
    }

    fn is_drained(&self) -> bool {
        self.api_reader.as_ref().is_none_or(watch::Sender::is_closed) && self.file_reader.strong_count() == 0
    }
}

/// Details from a container's removal event.
struct RemovedContainer {
    name: Option<String>,
    time: Option<Nanos>,
}

/// An inspection that got a server error, as that of a container with a damaged layer does.
struct RejectedInspection {
    message: String,
    is_retrying: bool,
}

struct Supervisor {
    source: Docker,
    selection: ResolvedSelection,
    proxies: ProxyLinks,
    shared: Arc<ReaderContext>,
    mode: RunMode,
    files: LogFiles,
    known: HashMap<String, KnownContainer>,
    draining: Vec<DrainingContainer>,
    readers: JoinSet<ReadOutcome>,
    file_reader: Option<JoinHandle<Result<(), SourceError>>>,
    /// Time of the latest container event.
    last_event_time: Option<Nanos>,
    /// Whether the containers are listed, and their events arrive.
    is_watching: bool,
    chosen: usize,
    read: usize,
    /// The size of each rotating log that was read through the API, by container id.
    served: HashMap<String, ServedSize>,
    /// The events of the period, once the container engine has sent them.
    past_events: Option<RememberedEvents>,
    unreadable: Vec<String>,
    /// In-flight inspect requests for new containers.
    inspections: JoinSet<(String, Result<Deployment, ClientError>)>,
    /// The time that `start: now` means, however late a reader starts.
    started_at: Nanos,
    /// With `start: now`, until the first listing.
    selection_start: Option<SelectionStart>,
    /// For `start: now`, by container id. Set after the first listing.
    start_times: HashMap<String, Nanos>,
    /// Containers of the first list whose inspection has not ended.
    late: HashSet<String>,
    /// By container. The source counts as failing while one of them is selected.
    rejected: BTreeMap<String, RejectedInspection>,
    /// Containers that do not match the selection.
    unselected: HashSet<String>,
    /// The log files of new containers.
    early_files: EarlyFiles,
    /// The container engine's log directory, if it is on this machine.
    log_dir: Option<PathBuf>,
    /// Gaps reported by the file reader.
    gap_receiver: mpsc::UnboundedReceiver<GapReport>,
}

impl Supervisor {
    /// Reads the existing logs to their end.
    async fn once(mut self) -> Result<(), SourceError> {
        let nothing = |error: ClientError| SourceError::Nothing(error.to_string());
        self.sync_containers(true).await.map_err(nothing)?;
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
        self.shared.sender.confirm_last_read();
        if self.shared.reports_coverage() {
            let mut shutdown = self.shared.shutdown.clone();
            tokio::select! {
                () = self.report_coverage() => {}
                _ = shutdown.wait_for(|stop| *stop) => {}
            }
        }
        Ok(())
    }

    /// Reports what the container engine has deleted of the logs and events, and confirms that unless it does not answer.
    async fn report_coverage(&self) {
        let coverage = &self.shared.sender.progress().coverage;
        let client = self.shared.client();
        let read = self.known.values().filter(|known| known.attached && known.inspected);
        let read = Vec::from_iter(read.map(|known| &known.deployment));

        let mut is_answered = self.report_forgotten_exits(&read).await.is_some();
        let has_log = |one: &&Deployment| !self.unreadable.contains(&one.name);
        for group in Vec::from_iter(read.into_iter().filter(has_log)).chunks(MAX_CONCURRENT_INSPECTS) {
            let searches =
                group.iter().map(|one| log_start::find_hole(&client, one, self.served.get(&one.id).copied()));
            for found in join_all(searches).await {
                is_answered &= found.is_ok();
                found.into_iter().flatten().for_each(|hole| coverage.add(hole));
            }
        }
        coverage.confirmed.add(is_answered.into());
    }

    /// `None` if the container engine does not send its events.
    async fn report_forgotten_exits(&self, containers: &[&Deployment]) -> Option<()> {
        if self.shared.lifecycle.is_none() {
            return Some(());
        }
        let of_period = self.past_events.as_ref()?;
        let suspects = containers.iter().filter(|one| of_period.may_lack_exits(one, self.source.since));
        let suspects = Vec::from_iter(suspects);
        if suspects.is_empty() {
            return Some(());
        }

        let requested;
        let all = if self.source.since.is_some() {
            requested = RememberedEvents::request(&self.shared.client()).await.ok()?;
            &requested
        } else {
            of_period
        };
        let coverage = &self.shared.sender.progress().coverage;
        suspects.into_iter().filter_map(|one| all.find_hole(one)).for_each(|hole| coverage.add(hole));
        Some(())
    }

    /// Follows indefinitely, reconnecting as needed.
    async fn follow(&mut self, health: &SourceHealth) {
        let mut backoff = Backoff::default();
        let mut first = true;
        loop {
            let ended = self.watch(&mut first, &mut backoff, health).await;
            self.is_watching = false;
            let why = match ended {
                Ok(()) => "it has closed the connection".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(why, "lost the connection to the container engine; waiting for it");
            health.set_failure(Some(format!("lost the connection to the container engine: {why}")));
            self.shared.follow().push_notice(FollowNotice::EngineLost(why));
            // The connection may have failed before the first listing; do not keep the pipeline waiting.
            self.shared.sender.ready();
            let client = loop {
                tokio::time::sleep(backoff.next_delay()).await;
                let address = self.shared.client().address().clone();
                match Client::connect(&address, crate::containers::client::Timeouts::default()).await {
                    Ok(client) => break client,
                    Err(error) => tracing::debug!(%error, "the container engine is still unreachable"),
                }
            };
            *self.shared.client.lock().unwrap_or_else(|e| e.into_inner()) = client;
            report_reconnect(self.shared.follow(), health);
            failpoint::point("docker-engine-back");
        }
    }

    /// Lists containers, then handles events until the connection is lost.
    async fn watch(
        &mut self,
        first: &mut bool,
        backoff: &mut Backoff,
        health: &SourceHealth,
    ) -> Result<(), ClientError> {
        let mut events = self.shared.client().events(self.last_event_time, None).await?;
        self.inspections.abort_all();
        self.unselected.clear();
        self.rejected.clear();
        self.log_dir = self.find_log_dir().await;
        self.sync_containers(*first).await?;
        self.is_watching = true;
        backoff.reset();
        if std::mem::take(first) {
            self.start_file_reader();
            failpoint::point("docker-listed");
        }
        let mut drain_check = tokio::time::interval(DRAIN_CHECK_INTERVAL);
        drain_check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut retry = tokio::time::interval(INSPECT_RETRY_INTERVAL);
        retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut refusals = self.shared.refusals.subscribe();
        loop {
            self.report_health(health);
            tokio::select! {
                _ = refusals.changed() => {}
                _ = retry.tick(), if !self.rejected.is_empty() => self.retry_rejected(),
                _ = drain_check.tick(), if !self.draining.is_empty() => self.retire_drained(),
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

    /// Publishes why containers cannot be read. While others can, an unreadable log is a partial fault.
    fn report_health(&self, health: &SourceHealth) {
        if let Some((_, rejected)) = self.rejected.iter().find(|(id, _)| self.known.contains_key(*id)) {
            return health.set_failure(Some(rejected.message.clone()));
        }

        self.shared.refusals.send_if_modified(|all| {
            all.retain(|id, _| self.known.contains_key(id));
            false
        });
        let refusals = self.shared.refusals.borrow();
        let running = || self.known.iter().filter(|(id, known)| !known.ended || refusals.contains_key(*id));
        let fault_of = |(id, known): (&String, &KnownContainer)| {
            let why = known.is_unreadable.then_some("check its log driver");
            let why = why.or(refusals.get(id).map(String::as_str))?;
            Some(format!("the container engine does not supply the log of {}; {why}", known.deployment.name))
        };

        let reason = running().find_map(fault_of);
        let impact =
            if running().all(|one| fault_of(one).is_some()) { Impact::Whole } else { Impact::Partial };
        health.set_fault(impact, reason);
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

    fn report_file_gap(&self, lost: GapReport) {
        let Some(lifecycle) = &self.shared.lifecycle else { return };
        let GapReport { key, name, origin, gap } = lost;
        let known = self.known.get(&key).map(|known| &known.deployment);
        let (name, origin) = known.map_or((name, origin), |one| (one.name.clone(), one.to_origin()));
        let text = format!("text of {name} was deleted before it could be read{}", gap.to_message_suffix());
        lifecycle.send_gap(&key, &name, Some(origin), text);
    }

    fn on_reader_finished(&mut self, done: Result<ReadOutcome, tokio::task::JoinError>) {
        match done {
            Ok(ReadOutcome::Read(served)) => {
                self.read += 1;
                self.served.extend(served);
            }
            Ok(ReadOutcome::Unreadable(name)) if self.mode.once => self.unreadable.push(name),
            Ok(ReadOutcome::Unreadable(name)) => {
                let named = self.known.values_mut().filter(|known| known.deployment.name == name);
                named.for_each(|known| known.is_unreadable = true);
            }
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
        self.file_reader = Some(tasks::spawn_blocking(move || {
            let (name, shutdown) = ("the containers' log files", shared.shutdown.clone());
            file_reader::run(Box::new(files), name, shared.max_line_bytes, &shared.sender, mode, shutdown)
        }));
    }

    /// Waits for the readers to finish after the shutdown signal. They report their own rests.
    async fn stop(mut self) -> Result<(), SourceError> {
        let sender = self.shared.sender.clone();
        for (id, known) in &mut self.known {
            known.set_followed(false, &sender.progress().follow);
            let awaits_reader =
                !known.attached && !known.inspected && (known.has_started || self.late.contains(id));
            if awaits_reader && sender.last_read().has_begun() {
                sender.last_read().report_unread(&known.deployment.name, UnreadText::Unknown);
            }
        }

        while let Some(done) = self.readers.join_next().await {
            self.on_reader_finished(done);
        }
        if let Some(pool) = self.file_reader.take() {
            pool.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        }
        if self.is_watching {
            sender.confirm_last_read();
        }
        Ok(())
    }

    // Containers and their events.

    /// Lists containers and starts readers for new ones. With `at_start`, they are not announced as new.
    async fn sync_containers(&mut self, at_start: bool) -> Result<(), ClientError> {
        let client = self.shared.client();
        let mut all = client.containers(false).await?;
        for (one, error) in inspect_relays(&client, &mut all).await {
            self.on_inspect_failed(&one.id, &one.name, error)?;
        }
        self.proxies.on_listed(&all, unix_now());
        for id in self.proxies.relink() {
            self.update_origins(&id);
        }
        if let Some(start) = self.selection_start.take() {
            self.start_times = self.assign_start_times(start, &all);
        }
        if at_start && let Some(unmatched) = self.source.selection.unmatched(&all) {
            // A separate tracing target, so that commands that resolve targets themselves can filter it out.
            tracing::warn!(target: "crate::pipeline::sources::docker::unmatched", "{unmatched}");
            self.shared.sender.progress().read.unmatched.add(self.mode.once.into());
        }
        let ids: HashSet<&str> = all.iter().map(|one| one.id.as_str()).collect();
        let removed: Vec<String> =
            self.known.keys().filter(|id| !ids.contains(id.as_str())).cloned().collect();
        for id in removed {
            self.on_vanished(&id);
            self.remove(&id);
        }
        if at_start {
            let removed = self.report_removed(&ids).await;
            self.draining.extend(removed.iter().map(|id| DrainingContainer::without_reader(id)));
        }
        let mut new = Vec::new();
        for one in all {
            self.on_renamed(&one.id, &one.name);
            // A selected container stays selected after a rename.
            if !self.known.contains_key(&one.id) && !self.is_selected(&one) {
                continue;
            }
            match self.known.get_mut(&one.id) {
                Some(known) if known.attached => {
                    // Its start event may have been missed.
                    known.notify_reader();
                    if one.state == ContainerState::Running {
                        known.mark_running(self.shared.follow());
                    } else {
                        known.set_followed(false, self.shared.follow());
                    }
                }
                _ => new.push(one),
            }
        }
        for group in new.chunks(MAX_CONCURRENT_INSPECTS) {
            let mut inspections = JoinSet::new();
            for one in group {
                self.known
                    .entry(one.id.clone())
                    .or_insert_with(|| KnownContainer::new(one.clone()))
                    .has_started |= one.state != ContainerState::Created;
                let (client, mut one) = (client.clone(), one.clone());
                inspections.spawn(async move {
                    let result = client.inspect_into(&mut one, false).await;
                    (one, result)
                });
            }
            let mut waiting: BTreeMap<&str, &str> = group.iter().map(|one| (&*one.id, &*one.name)).into_map();
            // A single read needs every container.
            let patience = if self.mode.once { Duration::MAX } else { INSPECT_PATIENCE };
            while let Ok(Some(joined)) = timeout(patience, inspections.join_next()).await {
                joined.iter().for_each(|(one, _)| _ = waiting.remove(&*one.id));
                match joined {
                    Ok((one, Ok(()))) => self.add(one, at_start),
                    // It was removed meanwhile.
                    Ok((one, Err(ClientError::NotFound { .. }))) => {
                        self.on_vanished(&one.id);
                        self.remove(&one.id);
                    }
                    Ok((one, Err(error))) if error.is_transient() || !self.mode.once => {
                        self.on_inspect_failed(&one.id, &one.name, error)?;
                        self.late.extend(at_start.then_some(one.id));
                    }
                    Ok((one, Err(error))) => {
                        tracing::warn!(container = one.name, %error, "cannot inspect a container");
                        self.shared.sender.progress().read.failed.add(1);
                    }
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => {}
                }
            }
            for (id, name) in waiting {
                tracing::warn!(
                    container = name,
                    "the container engine is slow to inspect a container; its log is read later"
                );
                self.late.extend(at_start.then(|| id.to_owned()));
                self.spawn_inspect(id);
            }
        }
        if at_start {
            let past = self.emit_past_events().await;
            let saved = self.shared.sender.unclaimed();
            let saved = saved.iter().filter_map(|key| lifecycle_container(key));
            let removed = saved.chain(past.iter().map(String::as_str)).filter(|id| !self.proxies.exists(id));
            self.draining.extend(removed.map(DrainingContainer::without_reader));
            self.retire_drained();
        }
        Ok(())
    }

    fn assign_start_times(&self, start: SelectionStart, all: &[Deployment]) -> HashMap<String, Nanos> {
        let sender = &self.shared.sender;
        let reached = |key: &String| SavedPosition::parse(&sender.peek(key)?).reached();
        let read_until = sender.unclaimed().iter().filter_map(reached).max().filter(|time| *time != NO_TIME);
        let times = StartTimes::take(sender, start, read_until);
        let assign = |one: &Deployment| times.assign(sender, &one.id, reached(&one.id), one.created);
        all.iter()
            .filter(|one| self.is_selected(one))
            .filter_map(|one| Some((one.id.clone(), assign(one)?)))
            .collect()
    }

    fn is_selected(&self, container: &Deployment) -> bool {
        self.selection.matches(container) || self.proxies.origin_of(&container.id).is_some()
    }

    /// Applies the changed links to the partitions, and inspects the proxies that they newly select.
    fn relink(&mut self) {
        for id in self.proxies.relink() {
            self.update_origins(&id);
            if self.proxies.origin_of(&id).is_some() && !self.known.contains_key(&id) {
                self.unselected.remove(&id);
                self.spawn_inspect(&id);
            }
        }
    }

    /// Sets the name and origins for a selected container's later batches.
    fn update_origins(&self, id: &str) {
        let Some(known) = self.known.get(id) else { return };
        let (name, own) = (&known.deployment.name, known.deployment.to_origin());
        let origin = |origin| {
            SharedOrigin::with_replicas(origin, self.proxies.observed(id), self.proxies.replicas_of(id))
        };
        if self.shared.lifecycle.is_some() {
            self.shared.sender.rename(&lifecycle_key(id), &lifecycle_name(name), origin(own.clone()));
        }
        if known.attached {
            self.shared.sender.rename(id, name, origin(self.proxies.origin_of(id).cloned().unwrap_or(own)));
        }
    }

    /// Registers an inspected, selected container and starts reading if it has a log.
    fn add(&mut self, container: Deployment, at_start: bool) {
        let id = container.id.clone();
        let known = self.known.entry(id.clone()).or_insert_with(|| KnownContainer::new(container.clone()));
        (known.deployment, known.inspected) = (container, true);
        if known.attached {
            return;
        }
        if known.deployment.state == ContainerState::Created
            && !(known.has_started && self.can_start_reading(&id))
        {
            return self.expect_log_file(&id);
        }
        self.start_reading(&id, at_start);
    }

    /// Whether a started container can be read without inspecting it again. It may be removed at any moment, so every
    /// request saved matters.
    fn can_start_reading(&self, id: &str) -> bool {
        let Some(known) = self.known.get(id).filter(|known| known.inspected) else { return false };
        let held = known.expected_path.as_ref().is_some_and(|path| self.early_files.has(path));
        self.source.read != ReadMethod::Api && held
            || self.source.read != ReadMethod::File && known.auto_removes()
    }

    fn start_reading(&mut self, id: &str, at_start: bool) {
        let Some(known) = self.known.get_mut(id) else { return };
        known.attached = true;
        known.ended =
            at_start && matches!(known.deployment.state, ContainerState::Exited | ContainerState::Dead);
        known.set_followed(
            known.has_started || known.deployment.state == ContainerState::Running,
            self.shared.follow(),
        );
        if !at_start {
            self.shared.follow().push_notice(FollowNotice::Joined(known.deployment.name.clone()));
        }
        self.chosen += 1;
        self.update_origins(id);
        self.attach(id, at_start);
    }

    fn attach(&mut self, id: &str, at_start: bool) {
        let kind = self.choose_reader(id, at_start);
        let start_time = self.start_times.remove(id);
        let Some(known) = self.known.get_mut(id) else { return };
        match kind {
            Ok(ReaderKind::File(path, held)) => {
                let saved = self.shared.sender.peek(id);
                let skips_to_end = saved.is_none()
                    && self.file_reader.is_none()
                    && start_time == Some(self.started_at)
                    && unix_now() - self.started_at < PROMPT_START;
                self.files.add(&path, &known.deployment, held, start_time.filter(|_| !skips_to_end));
                if saved.is_none()
                    && let Some(boundary) = known.deployment.last_run_boundary()
                {
                    // Only without a saved position, which could be on either side of the boundary.
                    self.files.add_run_boundary(id, RunBoundary::End(boundary));
                }
                if matches!(known.deployment.state, ContainerState::Exited | ContainerState::Dead) {
                    // Not the exit time: the engine may timestamp the last lines after it.
                    self.files.add_run_boundary(id, RunBoundary::End(unix_now()));
                }
            }
            Ok(ReaderKind::Api) => {
                let (sender, receiver) = watch::channel(ContainerLifecycle::default());
                known.lifecycle = Some(sender);
                let reader = ApiReader::new(self.shared.clone(), &known.deployment, receiver, start_time);
                self.readers.spawn(reader.read());
            }
            Err(why) => {
                let name = known.deployment.name.clone();
                tracing::warn!(container = %name, why, "cannot read a container's log file; skipping it");
                known.is_unreadable = true;
                if known.deployment.keeps_no_log() {
                    self.shared.report_no_log(&name);
                }
                self.shared.sender.progress().read.record_failed_container(id, &name, &why);
                self.unreadable.push(name);
            }
        }
    }

    /// Chooses a container's reader, or returns why it cannot be read.
    fn choose_reader(&mut self, id: &str, at_start: bool) -> Result<ReaderKind, String> {
        let held = self.take_early_file(id);
        let Some(known) = self.known.get(id).filter(|_| self.source.read != ReadMethod::Api) else {
            return Ok(ReaderKind::Api);
        };
        if let Some((path, file)) = held {
            return Ok(ReaderKind::File(path, Some(file)));
        }
        let details = known.deployment.details.as_deref();
        let path = details.and_then(|details| details.log_path.clone()).filter(|path| !path.is_empty());
        let opened = |path: &str| open_log(Path::new(path));
        // Keep no handles for containers found at startup: there may be many, and they are unlikely to vanish right
        // away.
        let hold = |path: String, file: File| ReaderKind::File(path.into(), (!at_start).then_some(file));
        if self.source.read == ReadMethod::File {
            let Some(path) = path else { return Err("the container engine reports no log file".to_owned()) };
            return match opened(&path) {
                Ok(Some(file)) => Ok(hold(path, file)),
                Ok(None) => Err(format!("{path} is not in a supported log format")),
                Err(error) => Err(format!("{path}: {error}")),
            };
        }
        let found = path.and_then(|path| Some((opened(&path).ok().flatten()?, path)));
        Ok(found.map_or(ReaderKind::Api, |(file, path)| hold(path, file)))
    }

    /// Watches for the log file of a container that has not started.
    fn expect_log_file(&mut self, id: &str) {
        let Some(known) = self.known.get_mut(id) else { return };
        if self.source.read == ReadMethod::Api || known.expected_path.is_some() {
            return;
        }
        let named = known.deployment.details.as_ref().and_then(|details| details.log_path.clone());
        let named = named.filter(|path| !path.is_empty()).map(PathBuf::from);
        let default_path = || Some(self.log_dir.as_ref()?.join(id).join(format!("{id}-json.log")));
        if let Some(path) = named.or_else(default_path).filter(|path| path.parent().is_some_and(Path::is_dir))
        {
            self.early_files.expect(&path);
            known.expected_path = Some(path);
        }
    }

    /// Stops watching for a container's file, and returns it if it is a valid log.
    fn take_early_file(&mut self, id: &str) -> Option<(PathBuf, File)> {
        let path = self.known.get_mut(id)?.expected_path.take()?;
        let file = self.early_files.take(&path)?;
        is_log(&file, &path).unwrap_or(false).then_some((path, file))
    }

    /// Handles a container event.
    fn on_event(&mut self, event: ContainerEvent) {
        self.last_event_time = event.time.or(self.last_event_time);
        let id = &event.id;
        if self.proxies.on_event(&event, run_end_time(&event)) {
            self.relink();
        }
        match &event.action {
            ContainerAction::Create => {
                self.register(&event);
                self.spawn_inspect(id);
            }
            ContainerAction::Start => {
                failpoint::point("docker-started");
                self.register(&event);
                self.on_started(id);
            }
            ContainerAction::Die => {
                self.files.add_run_boundary(id, RunBoundary::End(run_end_time(&event)));
                if let Some(known) = self.known.get_mut(id).filter(|known| known.attached) {
                    known.set_followed(false, self.shared.follow());
                    known.ended = true;
                    let name = known.deployment.name.clone();
                    self.shared.follow().push_notice(FollowNotice::Exited(name, event.exit_code()));
                }
            }
            ContainerAction::Rename => match &event.name {
                Some(name) if self.known.contains_key(id) => self.on_renamed(id, name),
                // The new name may match the selection.
                _ => {
                    self.unselected.remove(id);
                    self.spawn_inspect(id);
                }
            },
            _ => {}
        }
        if let (Some(lifecycle), Some(known)) = (&self.shared.lifecycle, self.known.get_mut(id)) {
            lifecycle.send(&event, &known.deployment, &mut known.history, self.shared.client().omits_stops());
        }
        if event.action == ContainerAction::Destroy {
            self.unselected.remove(id);
            self.on_vanished(id);
            self.remove(id);
        }
    }

    /// Applies a rename: records read afterwards carry the new deployment name.
    fn on_renamed(&mut self, id: &str, name: &str) {
        let Some(known) = self.known.get_mut(id).filter(|known| known.deployment.name != name) else {
            return;
        };
        let old = known.deployment.name.clone();
        known.deployment.rename(name);
        self.files.rename(&known.deployment);
        if known.attached {
            self.shared.follow().push_notice(FollowNotice::Renamed(old, known.deployment.name.clone()));
        }
        self.update_origins(id);
    }

    /// Registers a newly seen container and opens its log as soon as it appears.
    fn register(&mut self, event: &ContainerEvent) {
        let id = &event.id;
        if self.unselected.contains(id) || self.known.contains_key(id) {
            return;
        }
        let deployment = Deployment::from_event(event);
        if self.selection.matches(&deployment) {
            self.known.insert(id.clone(), KnownContainer::new(deployment));
            self.expect_log_file(id);
        }
    }

    fn on_started(&mut self, id: &str) {
        let Some(known) = self.known.get_mut(id) else { return self.spawn_inspect(id) };
        known.has_started = true;
        if known.attached {
            known.notify_reader();
            known.mark_running(self.shared.follow());
            self.files.add_run_boundary(id, RunBoundary::Start);
        } else if self.can_start_reading(id) {
            self.start_reading(id, false);
        } else {
            self.spawn_inspect(id);
        }
    }

    /// Inspects a new or not yet started container in the background.
    fn spawn_inspect(&mut self, id: &str) {
        if self.unselected.contains(id) {
            return;
        }
        let (client, id) = (self.shared.client(), id.to_owned());
        self.inspections.spawn(async move {
            let result = client.inspect(&id).await;
            (id, result)
        });
    }

    /// Schedules a retry. Returns an error that concerns the connection, or ends a single read.
    fn on_inspect_failed(&mut self, id: &str, name: &str, error: ClientError) -> Result<(), ClientError> {
        if self.mode.once || error.is_transient() && !matches!(error, ClientError::Rejected { .. }) {
            return Err(error);
        }
        self.schedule_retry(id, name, &error);
        Ok(())
    }

    fn schedule_retry(&mut self, id: &str, name: &str, error: &ClientError) {
        // It has appeared during this run, so the next one must read all of it, even with another selection.
        if self.mode.from_now
            && !self.start_times.contains_key(id)
            && self.known.get(id).is_some_and(|known| !known.attached)
        {
            self.shared.sender.save_start_time(id, 0);
        }
        self.rejected.entry(id.to_owned()).or_insert_with(|| {
            let message =
                format!("cannot inspect {name}; retrying, see the container engine's own log: {error}");
            tracing::warn!("{message}");
            RejectedInspection { message, is_retrying: false }
        });
    }

    fn retry_rejected(&mut self) {
        let mut rejected = std::mem::take(&mut self.rejected);
        for (id, one) in rejected.iter_mut().filter(|(_, one)| !one.is_retrying) {
            one.is_retrying = true;
            self.spawn_inspect(id);
        }
        self.rejected = rejected;
    }

    fn on_inspected(&mut self, id: &str, result: Result<Deployment, ClientError>) -> Result<(), ClientError> {
        // It may have been renamed during the wait.
        let was_selected =
            self.known.contains_key(id) && (self.late.contains(id) || self.rejected.contains_key(id));
        if let Some(earlier) = self.rejected.remove(id)
            && self.proxies.exists(id)
            && result.as_ref().is_err_and(|error| !matches!(error, ClientError::NotFound { .. }))
        {
            self.rejected.insert(id.to_owned(), RejectedInspection { is_retrying: false, ..earlier });
            return Ok(());
        }
        // Its removal event has overtaken the response.
        if !self.proxies.exists(id) {
            return Ok(());
        }
        if let Ok(container) = &result {
            self.proxies.on_inspected(container);
            self.relink();
        }
        match result {
            Ok(container) if was_selected || self.is_selected(&container) => {
                let at_start = self.late.remove(id);
                self.add(container, at_start);
            }
            Ok(container) => {
                self.take_early_file(id);
                self.known.remove(id);
                self.unselected.insert(container.id);
            }
            // It was already removed.
            Err(ClientError::NotFound { .. }) => self.on_vanished(id),
            Err(error) => match (self.known.get(id).map(|known| known.deployment.name.clone()), &error) {
                // The event stream shows whether the engine itself is unreachable.
                (Some(name), ClientError::Timeout { .. }) => self.schedule_retry(id, &name, &error),
                (None, ClientError::Timeout { .. }) => self.spawn_inspect(id),
                (Some(name), _) => self.on_inspect_failed(id, &name, error)?,
                // The list after a reconnect shows whether it is selected.
                (None, _) if error.is_transient() => return Err(error),
                (None, _) => tracing::warn!(container = id, %error, "cannot inspect a container"),
            },
        }
        Ok(())
    }

    /// Handles a container removed before it had a reader: reads its log if the file is open, otherwise reports a gap
    /// if it ever ran.
    fn on_vanished(&mut self, id: &str) {
        let Some(known) = self.known.get(id).filter(|known| !known.attached) else { return };
        if known.expected_path.as_ref().is_some_and(|path| self.early_files.has(path)) {
            self.start_reading(id, false);
        } else if known.has_started {
            let deployment = &known.deployment;
            let text = format!(
                "{} was removed before its log could be opened: all its output is lost",
                deployment.name
            );
            self.shared.report_gap(GapCause::Removal, id, &deployment.name, deployment.to_origin(), text);
            if let Some(known) = self.known.get_mut(id) {
                known.attached = true;
            }
        }
    }

    fn remove(&mut self, id: &str) {
        self.take_early_file(id);
        let Some(mut known) = self.known.remove(id) else { return };
        known.set_followed(false, self.shared.follow());
        if let Some(process) = &known.lifecycle {
            process.send_modify(|process| process.removed = true);
        }
        let (api_reader, file_reader) = (known.lifecycle, self.files.remove(id));
        self.draining.push(DrainingContainer { id: id.to_owned(), api_reader, file_reader });
        if known.attached {
            self.shared.follow().push_notice(FollowNotice::Removed(known.deployment.name));
        }
    }

    /// Retires the removed containers whose readers have ended.
    fn retire_drained(&mut self) {
        let drained: Vec<_> = self.draining.extract_if(.., |one| one.is_drained()).collect();
        // A reader that the shutdown has ended leaves unread text, which the next run reports.
        if *self.shared.shutdown.borrow() {
            return;
        }
        // A gap is the last event of its container.
        while let Ok(lost) = self.gap_receiver.try_recv() {
            self.report_file_gap(lost);
        }
        drained.iter().for_each(|one| self.retire(&one.id));
    }

    /// Retires both partitions of a removed container.
    fn retire(&self, id: &str) {
        let sender = &self.shared.sender;
        // A log that was unreadable in this run keeps its buffered records, which the next run flushes.
        if !sender.has_pending(id) {
            sender.retire(id, None);
        }
        match &self.shared.lifecycle {
            Some(lifecycle) => lifecycle.retire(id),
            None => sender.retire(&lifecycle_key(id), None),
        }
    }

    // Events from before startup, as far as the container engine retains them.

    /// Emits events since the start of the time range being read, including those of removed containers. Runs before
    /// the source is ready, so that a time-ordered merge waits for them. Returns the ids of their containers.
    async fn emit_past_events(&mut self) -> Vec<String> {
        let since = match (self.last_event_time, self.source.since) {
            // When following, the event stream itself resumes after the last event. Without `since`, only new events
            // are wanted.
            (Some(_), _) | (None, None) if !self.mode.once => return Vec::new(),
            (None, _) if self.mode.from_now => return Vec::new(),
            (last_event, since) => last_event.max(since).unwrap_or(0),
        };
        self.emit_events_since(since).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot get past events from the container engine");
            Vec::new()
        })
    }

    async fn emit_events_since(&mut self, since: Nanos) -> Result<Vec<String>, ClientError> {
        let Some(lifecycle) = &self.shared.lifecycle else { return Ok(Vec::new()) };
        let mut events = self.shared.client().events(Some(since), Some(unix_now())).await?;
        let mut past: BTreeMap<String, Vec<ContainerEvent>> = BTreeMap::new();
        let retired_until = self.shared.sender.retired_until();
        let mut remembered = RememberedEvents::default();
        while let Some(event) = events.try_next().await? {
            remembered.add(&event);
            // An engine with coarse times may repeat events, and a retired container has no position to skip them.
            let is_retired =
                event.time.is_some() && event.time <= retired_until && !self.proxies.exists(&event.id);
            if !is_retired {
                past.entry(event.id.clone()).or_default().push(event);
            }
        }
        for (id, history) in &past {
            // `deploy` and Compose rename a container before its start, and may do so again before its removal.
            let start = history.iter().rfind(|event| event.action == ContainerAction::Start);
            let named =
                start.or_else(|| history.iter().find(|event| event.action == ContainerAction::Rename));
            let [first, from_event] = [&history[0], named.unwrap_or(&history[0])].map(Deployment::from_event);
            let is_selected = self.selection.matches(&first) || self.selection.matches(&from_event);
            let known = self.known.get(id).map(|known| &known.deployment);
            if let Some(container) = known.or(is_selected.then_some(&from_event)) {
                // In `once` mode, close the partition, or the pipeline would wait for it. Retiring closes it too.
                let last = self.mode.once && self.proxies.exists(id);
                lifecycle.send_past(container, history, self.shared.client().omits_stops(), last).await;
            }
        }
        self.past_events = self.mode.once.then_some(remembered);
        Ok(past.into_keys().collect())
    }

    // Containers removed while mcpp was not running.

    /// Returns the previously read containers that were removed, and reports those that may have had unread output.
    async fn report_removed(&self, existing: &HashSet<&str>) -> Vec<String> {
        let sender = &self.shared.sender;
        let is_container = |key: &str| key.len() == 64 && key.bytes().all(|b| b.is_ascii_hexdigit());
        let (ended, unfinished): (Vec<_>, Vec<_>) = sender
            .unclaimed()
            .into_iter()
            .filter(|key| is_container(key) && !existing.contains(key.as_str()))
            .filter_map(|key| sender.peek(&key).map(|position| (key, position)))
            .partition(|(_, position)| SavedPosition::parse(position).ended);
        let ids = ended.iter().chain(&unfinished).map(|(id, _)| id.clone()).collect();
        for (id, position) in ended {
            if sender.has_pending(&id) {
                self.flush_removed(&id, &position, None);
            }
        }
        let Some(first) = unfinished.iter().map(|(_, position)| read_at(position)).min() else { return ids };
        let removals = fetch_removals(&self.shared.client(), first).await;
        for (id, position) in unfinished {
            let removed = removals.get(&id);
            let origin = self.flush_removed(&id, &position, removed);
            self.report_unread(&id, origin, &position, removed);
        }
        ids
    }

    /// Flushes the buffered records of a removed container, and returns its origin as far as it is known.
    fn flush_removed(&self, id: &str, position: &Value, removed: Option<&RemovedContainer>) -> Origin {
        let sender = &self.shared.sender;
        let short = || id.get(..12).unwrap_or(id).to_owned();
        let name = removed.and_then(|removed| removed.name.clone()).unwrap_or_else(short);
        let origin =
            Origin { deployment: Some(name.clone()), container: Some(id.to_owned()), ..Origin::default() };
        let saved = sender.resume(id);
        let streams = SavedPosition::parse(position).streams.unwrap_or_default();
        let longest = self.shared.max_line_bytes;
        let decoder: Arc<dyn DynDecoder> = FilePosition::decoder_of(position, longest)
            .unwrap_or_else(|| Arc::new(DockerStream::new(longest, false, streams)));
        let partition = PartitionId {
            key: id.to_owned(),
            name,
            path: None,
            identity: Identity::Container,
            origin: SharedOrigin::new(origin.clone()),
        };
        let start = PartitionStart::resuming(decoder, saved, position.clone());
        let mut partition_sender = sender.open(partition, start);
        let mut ended = position.clone();
        ended["ended"] = true.into();
        partition_sender.send_marker(unix_now(), ended.clone(), FlushReason::ContainerExit);
        partition_sender.send_marker(unix_now(), ended, FlushReason::EndOfInput);
        origin
    }

    fn report_unread(&self, id: &str, origin: Origin, position: &Value, removed: Option<&RemovedContainer>) {
        let name = origin.deployment.clone().unwrap_or_default();
        let when = removed.and_then(|removed| removed.time).map(|time| format!(" at {}", to_rfc3339(time)));
        let size = match FilePosition::unread(position) {
            0 => String::new(),
            size => format!(", {size} bytes at least"),
        };
        let text = format!(
            "{name} was removed{} while mcpp was not reading it, or just before: its output after {}{size} is lost, unless a sink has it already",
            when.unwrap_or_default(),
            to_rfc3339(read_at(position)),
        );
        self.shared.report_gap(GapCause::Removal, id, &name, origin, text);
    }
}

/// Inspects the listed containers that may be proxies, because the list lacks their variables and exact times.
///
/// Returns the transient errors. The inspection of selected containers reports the others, and completes a late one.
async fn inspect_relays(client: &Client, all: &mut [Deployment]) -> Vec<(Deployment, ClientError)> {
    let mut relays: Vec<&mut Deployment> =
        all.iter_mut().filter(|one| one.proxy_for.is_some() || one.runs_relay()).collect();
    let mut failed = Vec::new();
    for group in relays.chunks_mut(MAX_CONCURRENT_INSPECTS) {
        let inspections = group.iter_mut().map(|one| async move {
            let error = timeout(INSPECT_PATIENCE, client.inspect_into(one, false)).await.ok()?.err()?;
            error.is_transient().then(|| (one.clone(), error))
        });
        failed.extend(join_all(inspections).await.into_iter().flatten());
    }
    failed
}

/// The latest possible record time for an exit event. Podman reports whole seconds.
fn run_end_time(event: &ContainerEvent) -> Nanos {
    match event.time {
        Some(time) if time % SECOND == 0 => time + SECOND - 1,
        Some(time) => time,
        None => unix_now(),
    }
}

/// The timestamp of the last record read, or else the time of reading.
fn read_at(position: &Value) -> Nanos {
    let latest = SavedPosition::parse(position).streams.unwrap_or_default().latest;
    if latest == NO_TIME { position["at"].as_i64().unwrap_or(0) } else { latest }
}

/// Removal events since `since`, by container id.
async fn fetch_removals(client: &Client, since: Nanos) -> HashMap<String, RemovedContainer> {
    let mut found = HashMap::new();
    let Ok(mut events) = client.events(Some(since), Some(unix_now())).await else { return found };
    while let Ok(Some(event)) = events.try_next().await {
        if event.action == ContainerAction::Destroy {
            found.insert(event.id, RemovedContainer { name: event.name, time: event.time });
        }
    }
    found
}
