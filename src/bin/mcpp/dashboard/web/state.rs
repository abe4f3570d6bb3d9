//! The data that all requests share, and the loops that keep it current.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::body::Bytes;
use tokio::sync::watch;

use super::archive::Archive;
use super::host_pipeline::HostPipeline;
use super::params::{Params, TimeRange};
use super::problem::Problem;
use super::protocol::HistoryKind;
use super::read_queue::ReadQueue;
use super::recording::Recording;
use super::rows::RowSet;
use super::viewers::Viewers;
use crate::watch::fleet::snapshot::live::{LiveFleet, TICK};
use crate::watch::fleet::snapshot::scope::{EngineScope, FleetScope};
use crate::watch::health::HealthState;
use mcpp::base::event::{Nanos, unix_now};
use mcpp::pipeline::engine::tap::BatchObserver;
use mcpp::read::LogReadError;

/// Time between two searches for rotated files of the archive.
const INDEX_INTERVAL: Duration = Duration::from_secs(300);

/// The kind of run that serves the page.
pub(crate) enum PageHost {
    /// `mcpp dashboard` on running servers.
    Command,
    /// `mcpp run` or `mcpp monitor`.
    Pipeline(HostPipeline),
    /// `mcpp dashboard` on files.
    Files(Arc<Recording>),
}

/// The state of one server.
pub(super) struct WebState {
    live: Mutex<LiveFleet>,
    /// Current only while a stream is subscribed.
    pub(super) rows: watch::Sender<RowSet>,
    pub(super) viewers: Arc<Viewers>,
    pub(super) reads: ReadQueue,
    host: PageHost,
}

impl WebState {
    /// Starts the readers on the current tokio runtime.
    pub(super) fn start(mut scope: FleetScope, host: PageHost) -> Result<Arc<WebState>, LogReadError> {
        if let PageHost::Files(_) = host {
            // The alerts in the data directory are about other servers.
            scope.data_dir = None;
        }

        let pipeline = if let PageHost::Pipeline(pipeline) = &host { Some(pipeline) } else { None };
        let viewers = Arc::<Viewers>::default();
        let has_archive = pipeline.is_some_and(|pipeline| pipeline.archive.is_some());
        let mut live = LiveFleet::start(scope, |engine| {
            let viewers = viewers.clone();
            (!has_archive).then(|| BatchObserver(Arc::new(move |batch| viewers.offer(engine, batch))))
        })?;
        let counts = pipeline.and_then(|pipeline| pipeline.forwarded.clone());
        live.forwarded = counts.map(|counts| (counts, HealthState::default()));
        live.update();
        let rows = watch::Sender::default();
        Ok(Arc::new(WebState { live: Mutex::new(live), rows, viewers, reads: ReadQueue::default(), host }))
    }

    pub(super) fn live(&self) -> MutexGuard<'_, LiveFleet> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn pipeline(&self) -> Option<&HostPipeline> {
        if let PageHost::Pipeline(pipeline) = &self.host { Some(pipeline) } else { None }
    }

    pub(super) fn recording(&self) -> Option<&Arc<Recording>> {
        if let PageHost::Files(recording) = &self.host { Some(recording) } else { None }
    }

    /// The period of a request. See [`Params::range`]; of files, the default is all.
    pub(super) fn range(&self, params: &Params, ahead: Nanos) -> Result<TimeRange, Problem> {
        match self.recording() {
            Some(recording) => {
                params.range_of_files(recording.times().map_or(0, |(_, last)| last), recording.period)
            }
            None => params.range(ahead),
        }
    }

    pub(super) fn archive(&self) -> Option<&Arc<Archive>> {
        self.pipeline()?.archive.as_ref()
    }

    /// The source of earlier lines, as the page names it.
    pub(super) fn history_kind(&self) -> HistoryKind {
        match self.archive() {
            Some(_) => HistoryKind::Archive,
            None if self.recording().is_some() => HistoryKind::Files,
            None if self.live().scope.engines.iter().all(EngineScope::omits_logs) => HistoryKind::None,
            None => HistoryKind::Containers,
        }
    }

    /// Takes a snapshot, and passes it to the streams.
    pub(super) fn update(&self) {
        let mut live = self.live();
        live.update();
        if self.rows.receiver_count() > 0 {
            live.fleet.notes.extend(self.pipeline().into_iter().flat_map(HostPipeline::faults));
            live.fleet.notes.extend(self.pipeline().and_then(HostPipeline::backlog));
            self.rows.send_replace(RowSet::new(&live));
        }
    }

    /// Takes snapshots also without a browser, because the rules remember when a problem began.
    pub(super) async fn keep_current(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.update();
        }
    }

    /// Indexes the archive's recent files before a request needs them.
    pub(super) async fn keep_indexed(&self) {
        while let Some(archive) = self.archive().cloned() {
            let now = unix_now();
            // A request reports any error.
            drop(self.reads.run(move |stop| archive.select(&(now..=now), stop).map(|_| Bytes::new())).await);
            tokio::time::sleep(INDEX_INTERVAL).await;
        }
    }
}
