//! The pipeline that has the `web:`.
//!
//! The dashboard reads containers itself, because its rules need their earlier lines. It takes live lines from this
//! pipeline in two cases: forwarded lines cannot be read twice, and with an archive the live log must not be ahead of it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::archive::Archive;
use super::exported_rows::remove_ids;
use super::viewers::Viewers;
use crate::watch::fleet::health_tracker::SharedCounts;
use crate::watch::fleet::snapshot::live::new_counts;
use crate::watch::fleet::snapshot::scope::FleetScope;
use mcpp::base::event::reducer::Reducer as _;
use mcpp::base::event::{Batch, EventId};
use mcpp::base::masking::mask_text;
use mcpp::base::telemetry::Progress;
use mcpp::base::telemetry::account::Impact;
use mcpp::base::text::human;
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::pipeline::engine::tap::BatchObserver;
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::plan::web::PlannedWeb;
use mcpp::pipeline::stages::{Concealment, redact};

/// How long a read waits for the archive to store the lines that the live log has passed.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A shorter backlog is read before a page could show it.
const NOTABLE_BACKLOG: u64 = 16 << 20;

/// The facts about a running pipeline that its dashboard needs.
pub(crate) struct HostPipeline {
    pub(super) progress: Arc<Progress>,
    /// The index of each source's engine.
    engines: HashMap<String, usize>,
    forwarded_engine: usize,
    /// The counts of the forwarded lines, if a source has no containers.
    pub(super) forwarded: Option<SharedCounts>,
    pub(super) archive: Option<Arc<Archive>>,
}

impl HostPipeline {
    pub(crate) fn new(
        plan: &Plan,
        web: &PlannedWeb,
        scope: &FleetScope,
        progress: Arc<Progress>,
    ) -> HostPipeline {
        let engines = HashMap::from_iter(plan.sources.iter().filter_map(|planned| {
            let (choice, _) = planned.containers()?;
            Some((planned.name.clone(), scope.engines.iter().position(|engine| engine.choice == *choice)?))
        }));
        HostPipeline {
            progress,
            forwarded_engine: scope.forwarded_engine(),
            forwarded: (engines.len() < plan.sources.len()).then(|| new_counts(&scope.settings)),
            engines,
            archive: web.archive.clone().map(|(sink, path)| Arc::new(Archive::new(sink, path))),
        }
    }

    /// The receiver of the pipeline's batches, if the dashboard needs any.
    pub(super) fn observer(&self, viewers: &Arc<Viewers>) -> Option<BatchObserver> {
        let (engines, forwarded_engine) = (self.engines.clone(), self.forwarded_engine);
        let counts = self.forwarded.clone();
        let has_archive = self.archive.is_some();
        let viewers = viewers.clone();
        let redact = redact::with_defaults();
        let observe = move |batch: &Batch| {
            let engine = batch.partition.key.split('/').next().and_then(|source| engines.get(source));
            if engine.is_some() && (!has_archive || viewers.is_empty()) {
                return;
            }
            let mut batch = batch.clone();
            redact.concealing(Concealment::MasksText).iter().for_each(|stage| stage.apply(&mut batch));
            if let Some(counts) = counts.as_ref().filter(|_| engine.is_none()) {
                remove_ids(&mut batch, |batch, row| Some(EventId::from_row(batch, row)));
                let mut delta = LogCounts::default();
                counts.absorb(&mut delta, &batch);
                counts.merge(&mut LogCounts::default(), &mut delta);
            }
            viewers.offer(*engine.unwrap_or(&forwarded_engine), &batch);
        };
        (has_archive || self.forwarded.is_some()).then(|| BatchObserver(Arc::new(observe)))
    }

    /// The failing components, which may delay lines.
    pub(super) fn faults(&self) -> Vec<String> {
        let faults =
            self.progress.to_account().faults.into_iter().filter(|fault| fault.impact != Impact::Starting);
        faults.map(|fault| format!("the {} fails: {}", fault.component, mask_text(&fault.reason))).collect()
    }

    /// A note if the archive is far behind the logs.
    pub(super) fn backlog(&self) -> Option<String> {
        let backlog = self.progress.read.backlog.get().saturating_sub(self.progress.bytes.get());
        let is_notable = self.archive.is_some() && backlog > NOTABLE_BACKLOG;
        is_notable.then(|| format!("{} of logs are not in the archive yet", human::bytes(backlog)))
    }

    /// Waits until the archive has the lines that are on their way to it. Returns whether it does.
    pub(super) async fn wait_for_archive(&self, archive: &Archive) -> bool {
        let mut branches = self.progress.branches.get().into_iter().flatten();
        let Some((_, counters)) = branches.find(|(name, _)| *name == archive.sink) else { return true };
        let start = counters.snapshot();
        let deadline = Instant::now() + ARCHIVE_TIMEOUT;
        while counters.delivered.get() < start.delivered + start.in_flight {
            if Instant::now() > deadline {
                return false;
            }
            tokio::time::sleep(ARCHIVE_TIMEOUT / 200).await;
        }
        true
    }
}
