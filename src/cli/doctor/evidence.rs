//! Collects evidence from deployment logs with an internal pipeline.

use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value as Json;

use crate::cli::{CommandError, FAILED};
use crate::config::{Diags, Settings};
use crate::coverage::{EvidenceByContainer, EvidenceScanner};
use crate::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use crate::event::{Batch, Nanos, Schema};
use crate::fleet::log_reader::LogRequest;
use crate::output::{SendError, SummarySink};

/// Sink that collects evidence.
struct EvidenceSink {
    scanner: EvidenceScanner,
    found: Arc<Mutex<EvidenceByContainer>>,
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
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn finish(&self, total: &AnyAggregate) -> Result<(), SendError> {
        let total: &EvidenceByContainer = total.downcast_ref().expect(OWN_STATE);
        self.found.lock().unwrap_or_else(PoisonError::into_inner).clone_from(total);
        Ok(())
    }
}

/// Reads a source to its current end, ignoring records before `since`.
pub(super) async fn read(source: Json, since: Option<Nanos>) -> Result<EvidenceByContainer, CommandError> {
    let (found, is_docker) = (Arc::new(Mutex::default()), source.get("docker").is_some());
    let reader = LogRequest::new("doctor", source)
        .since(since)
        .reduce(EvidenceSink { scanner: EvidenceScanner::default(), found: found.clone() })
        .read();
    let outcome = reader.map_err(|error| CommandError::from(error).with_code(FAILED))?.wait().await?;
    // The diagnosis explains a container's unreadable log.
    if !is_docker && !outcome.failed.is_empty() {
        return Err(CommandError::new(FAILED, outcome.failed));
    }
    Ok(std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner)))
}
