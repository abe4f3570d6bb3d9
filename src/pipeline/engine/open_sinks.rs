//! Opens a plan's sinks with their channels and their spools.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;

use tokio::runtime::Handle;

use crate::base::config::Size;
use crate::base::telemetry::health::SinkHealth;
use crate::pipeline::checkpoint::snapshot::Checkpoint;
use crate::pipeline::plan::{Branch, Plan};
use crate::pipeline::sinks::shared::AnySink;
use crate::pipeline::sinks::shared::delivery::spool::Spool;
use crate::pipeline::sinks::shared::delivery::{DeliveryStorage, SpoolChoice, SpoolSettings};

use super::sink_worker::{SinkHandle, SinkInbox, SinkOutbox};
use super::{EngineOptions, Leftover, StartError, state_dir};

/// The memory for the spooled events of a local sink, which writes one batch at a time.
const LOCAL_SPOOL_MEMORY: usize = 1 << 20;

/// The inputs of a sink's thread; `None` for sinks without a thread.
pub(super) type SinkStart = Option<(SinkInbox, DeliveryStorage)>;

/// Opens every sink. Network sinks connect later, without a deadline.
pub(super) fn open_all(
    plan: &Plan,
    saved: &Checkpoint,
    options: &EngineOptions,
    health: &[Arc<SinkHealth>],
    runtime: &Handle,
) -> Result<(Vec<SinkHandle>, Vec<SinkStart>), StartError> {
    let mut handles = Vec::new();
    let mut inboxes = Vec::new();
    for (branch, health) in plan.branches.iter().zip(health) {
        let failed = |cause| StartError::Sink { name: branch.name.clone(), cause };
        let (handle, inbox) = match &branch.sink {
            AnySink::Sink(sink) => {
                sink.open(saved.sinks.get(&branch.name)).map_err(failed)?;
                let storage = open_storage(plan, branch, options, health)?;
                if storage.spool.is_some() {
                    delivery_channel(storage, health)
                } else {
                    let (sender, inbox) = mpsc::channel();
                    let handle = SinkHandle::new(Some(SinkOutbox::Local(sender)), sink.wants_watermarks());
                    (handle, Some((SinkInbox::Local(inbox), storage)))
                }
            }
            AnySink::Network(remote) => {
                let _guard = runtime.enter();
                remote.open().map_err(failed)?;
                delivery_channel(open_storage(plan, branch, options, health)?, health)
            }
            AnySink::Metrics(sink) => {
                let _guard = runtime.enter();
                sink.report_to(health);
                sink.open().map_err(failed)?;
                (SinkHandle::new(None, false), None)
            }
            AnySink::Summary(_) => (SinkHandle::new(None, false), None),
        };
        handles.push(handle);
        inboxes.push(inbox);
    }
    Ok((handles, inboxes))
}

/// The channel of a sink whose events go through [`delivery`](crate::pipeline::sinks::shared::delivery).
fn delivery_channel(storage: DeliveryStorage, health: &SinkHealth) -> (SinkHandle, SinkStart) {
    // The spool may have events of an earlier run, so no offset may be committed yet.
    health.set_drained_at(std::time::Instant::now());
    let (sender, inbox) = tokio::sync::mpsc::unbounded_channel();
    (SinkHandle::new(Some(SinkOutbox::Delivery(sender)), false), Some((SinkInbox::Delivery(inbox), storage)))
}

/// Opens the spool of a sink that stores events, if there is a data directory.
///
/// A leftover spool that is not enabled is still drained, and accepts no new events.
fn open_storage(
    plan: &Plan,
    branch: &Branch,
    options: &EngineOptions,
    health: &SinkHealth,
) -> Result<DeliveryStorage, StartError> {
    let sinks = plan.branches.iter().filter(|branch| matches!(branch.sink, AnySink::Network(_))).count();
    let memory = match &branch.sink {
        AnySink::Network(_) => plan.run.spool_memory() / sinks,
        _ => LOCAL_SPOOL_MEMORY.min(plan.run.spool_memory()),
    };
    let (Some(dir), true) = (options.data_dir(), branch.sink.stores_events()) else {
        return Ok(DeliveryStorage { spool: None, memory });
    };
    let directory = state_dir::spool_dir(dir, &plan.name, &branch.name);
    let settings = match &branch.spool {
        Some(SpoolChoice::Settings(settings)) => Some(settings.clone()),
        Some(SpoolChoice::Given(true)) => Some(SpoolSettings::default()),
        Some(SpoolChoice::Given(false)) => None,
        None => needs_spool(plan, branch).then(SpoolSettings::default),
    };
    let drain_only = SpoolSettings { max_size: Size(0), ..SpoolSettings::default() };
    let Some(settings) = settings.or_else(|| directory.is_dir().then_some(drain_only)) else {
        return Ok(DeliveryStorage { spool: None, memory });
    };
    health.spool_max.set(settings.max_size.0);
    let opened = Spool::open(&directory, settings);
    let spool = opened.map_err(|cause| StartError::Spool { name: branch.name.clone(), cause })?;
    if let AnySink::Sink(_) = branch.sink {
        // A file rarely needs its spool, so `spool inspect` lists it only once it was used. This fails unless it is empty.
        let _ = std::fs::remove_dir(&directory);
    }
    Ok(DeliveryStorage { spool: Some(spool), memory })
}

/// Events can wait in a durable queue instead, unless they would hold up other sinks or groups there, or must fill a request.
fn needs_spool(plan: &Plan, branch: &Branch) -> bool {
    if plan.branches.len() > 1 || !plan.sources.iter().all(|planned| planned.source.is_durable_queue()) {
        return true;
    }
    match &branch.sink {
        AnySink::Network(remote) => remote.delivery().has_groups || remote.delivery().fills_requests,
        AnySink::Sink(sink) => sink.has_groups(),
        AnySink::Metrics(_) | AnySink::Summary(_) => false,
    }
}

/// Finds spooled events whose sink was renamed or removed, and warns about them.
pub(super) fn find_orphaned_spools(plan: &Plan, data_dir: &Path) -> Vec<Leftover> {
    let mut orphans = Vec::new();
    let found = std::fs::read_dir(data_dir.join("spool").join(&plan.name));
    for entry in found.into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_used = |branch: &Branch| name == *branch.name && branch.sink.stores_events();
        if plan.branches.iter().any(is_used) {
            continue;
        }
        if let Ok(spool) = Spool::inspect(&entry.path())
            && spool.events > 0
        {
            let (events, name) = (spool.events, name.display());
            tracing::warn!(
                "{events} events are spooled for `{name}`, but this pipeline has no network or file sink of that name; \
                 add one to deliver them, or view them with `mcpp spool inspect`"
            );
            orphans.push(Leftover::Orphaned { sink: name.to_string(), events, dir: entry.path() });
        }
    }
    orphans
}
