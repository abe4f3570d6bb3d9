//! The data that all requests share, and the loops that keep it current.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::body::Bytes;
use tokio::sync::watch;

use super::archive::Archive;
use super::host_pipeline::HostPipeline;
use super::line::Viewers;
use super::read_queue::ReadQueue;
use super::rows::RowSet;
use crate::engine::tap::BatchObserver;
use crate::event::unix_now;
use crate::fleet::snapshot::live::{LiveFleet, TICK};
use crate::fleet::snapshot::scope::{EngineScope, FleetScope};
use crate::health::HealthState;
use crate::reading::LogReadError;

/// Time between two searches for rotated files of the archive.
const INDEX_INTERVAL: Duration = Duration::from_secs(300);

/// The state of one server.
pub(super) struct WebState {
    live: Mutex<LiveFleet>,
    /// Current only while a stream is subscribed.
    pub(super) rows: watch::Sender<RowSet>,
    pub(super) viewers: Arc<Viewers>,
    pub(super) reads: ReadQueue,
    pub(super) pipeline: Option<HostPipeline>,
}

impl WebState {
    /// Starts the readers on the current tokio runtime.
    pub(super) fn start(
        scope: FleetScope,
        pipeline: Option<HostPipeline>,
    ) -> Result<Arc<WebState>, LogReadError> {
        let viewers = Arc::<Viewers>::default();
        let has_archive = pipeline.as_ref().is_some_and(|pipeline| pipeline.archive.is_some());
        let mut live = LiveFleet::start(scope, |engine| {
            let viewers = viewers.clone();
            (!has_archive).then(|| BatchObserver(Arc::new(move |batch| viewers.offer(engine, batch))))
        })?;
        let counts = pipeline.as_ref().and_then(|pipeline| pipeline.forwarded.clone());
        live.forwarded = counts.map(|counts| (counts, HealthState::default()));
        live.update();
        let rows = watch::Sender::default();
        Ok(Arc::new(WebState {
            live: Mutex::new(live),
            rows,
            viewers,
            reads: ReadQueue::default(),
            pipeline,
        }))
    }

    pub(super) fn live(&self) -> MutexGuard<'_, LiveFleet> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn archive(&self) -> Option<&Arc<Archive>> {
        self.pipeline.as_ref()?.archive.as_ref()
    }

    /// The source of earlier lines, as the page names it.
    pub(super) fn history_kind(&self) -> &'static str {
        match self.archive() {
            Some(_) => "archive",
            None if self.live().scope.engines.iter().all(EngineScope::omits_logs) => "none",
            None => "containers",
        }
    }

    /// Takes a snapshot, and passes it to the streams.
    pub(super) fn update(&self) {
        let mut live = self.live();
        live.update();
        if self.rows.receiver_count() > 0 {
            live.fleet.notes.extend(self.pipeline.iter().flat_map(HostPipeline::problems));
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
