//! Collects the input of the rules of `mcpp doctor`: the evidence in logs, and the running program.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::watch::doctor::{EvidenceByContainer, EvidenceScanner, Installation, MountedKind};
use mcpp::base::event::Batch;
use mcpp::base::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use mcpp::containers::address::Address;
use mcpp::containers::deployment::proxied_by;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::{Deployment, SharedBackend};
use mcpp::mcp::bundle;
use mcpp::mcp::own_program::Linkage;
use mcpp::pipeline::sinks::shared::{SendError, SummarySink};

/// Sink that collects evidence. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct EvidenceSink {
    scanner: Arc<EvidenceScanner>,
    found: Arc<Mutex<EvidenceByContainer>>,
}

impl EvidenceSink {
    /// Takes the evidence, after the run.
    pub(crate) fn take(&self) -> EvidenceByContainer {
        std::mem::take(&mut *self.found.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Reducer for EvidenceSink {
    type Delta = EvidenceByContainer;

    fn absorb(&self, scratch: &mut EvidenceByContainer, batch: &Batch) {
        self.scanner.absorb(scratch, batch);
    }

    fn merge(&self, into: &mut EvidenceByContainer, from: &mut EvidenceByContainer) {
        for (key, seen) in std::mem::take(from) {
            into.entry(key).or_default().merge(&seen);
        }
    }
}

impl SummarySink for EvidenceSink {
    fn finish(&self, total: &AnyAggregate) -> Result<(), SendError> {
        let total: &EvidenceByContainer = total.downcast_ref().expect(OWN_STATE);
        self.found.lock().unwrap_or_else(PoisonError::into_inner).clone_from(total);
        Ok(())
    }
}

/// Describes the running program.
pub(crate) fn installation(is_remote: bool) -> Installation {
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let home = std::env::var_os("HOME").map_or_else(std::env::temp_dir, PathBuf::from);
    let linkage = Linkage::detect();
    let program = match &linkage {
        Linkage::Bundled(folder) => folder.join(bundle::PROGRAM),
        _ => std::env::current_exe().unwrap_or_else(|_| PathBuf::from("mcpp")),
    };

    let copied = home.join(".local/bin/mcpp-static");
    let default_folder = home.join(bundle::DEFAULT_FOLDER);
    let (mounted, mounted_kind) = match linkage {
        Linkage::Static => (program.clone(), MountedKind::Static),
        Linkage::Bundled(folder) => (folder, MountedKind::Bundle),
        _ if bundle::is_current(&default_folder) => (default_folder, MountedKind::Bundle),
        // A user who has changed to a bundle no longer updates the copy.
        _ if copied.is_file() && !bundle::exists(&default_folder) => (copied, MountedKind::Static),
        _ if bundle::is_supported(&linkage) => (default_folder, MountedKind::MissingBundle),
        _ => (copied, MountedKind::MissingStatic),
    };

    Installation {
        program: text(&program),
        mounted: text(&mounted),
        mounted_kind,
        is_remote,
        call_log: text(&home.join("mcpp-calls.log")),
        cluster_flags: Vec::new(),
        masks_all_values: false,
    }
}

/// Describes the running program, as seen from a backend's containers.
pub(crate) fn installation_for(engine: &EngineChoice, backend: &SharedBackend) -> Installation {
    let is_remote = backend.engine().is_some_and(|client| !matches!(client.address(), Address::Unix(_)));
    Installation { cluster_flags: engine.cluster.to_flags(), ..installation(is_remote) }
}

/// The container that relays the calls of `one`, preferably an active one.
pub(crate) fn relay_of<'a>(one: &Deployment, containers: &'a [Deployment]) -> Option<&'a Deployment> {
    let is_behind =
        |proxy: &&Deployment| proxied_by(proxy, containers.iter()).iter().any(|target| target.id == one.id);
    // ToolHive's proxy reports no calls.
    let is_relay = |proxy: &&Deployment| proxy.replica.is_none() || proxy.runs_relay();
    containers.iter().filter(is_relay).filter(is_behind).max_by_key(|proxy| proxy.state.is_active())
}
