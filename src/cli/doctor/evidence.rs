//! Collects evidence from deployment logs with an internal pipeline.

use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value as Json, json};
use tokio::sync::{oneshot, watch};

use crate::config::flag_sources::FlagSources;
use crate::config::{Diags, Settings};
use crate::engine::{self, EngineOptions};
use crate::event::reducer::{AnyAggregate, OWN_STATE, Reducer};
use crate::event::{Batch, Nanos, Schema, time};
use crate::health::coverage::{EvidenceByContainer, EvidenceScanner};
use crate::output::{AnySink, SendError, SummarySink};
use crate::plan::{self, Plan};
use crate::telemetry::error_chain;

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

/// Reads a source to its current end, ignoring records before `since`. Prints the reason and returns `None` on failure.
pub(super) fn read(source: &Json, since: Option<Nanos>) -> Option<EvidenceByContainer> {
    let mut stages = vec![json!({ "parse": "auto" }), json!({ "extract": "tools" })];
    stages.extend(since.map(|since| json!({ "period": { "since": time::to_rfc3339(since) } })));
    let pipeline = json!({
        "name": "doctor",
        "sources": { "input": source },
        "stages": stages,
        "sinks": { "evidence": { "blackhole": {} } },
    });
    let checked =
        Plan::from_flags("doctor", &pipeline, FlagSources::default(), &plan::CheckOptions::default());
    let Some(mut plan) = checked.plan else {
        crate::cli::check::print_report(&checked.report);
        return None;
    };
    let found = Arc::new(Mutex::default());
    for branch in &mut plan.branches {
        branch.sink = AnySink::Summary(Box::new(EvidenceSink {
            scanner: EvidenceScanner::default(),
            found: found.clone(),
        }));
    }
    let (stop, _) = watch::channel(false);
    let outcome =
        engine::run(plan, EngineOptions { once: true, fail_fast: true, ..EngineOptions::default() }, &stop)
            .inspect_err(|error| crate::cli::print_notice(&error_chain(error)))
            .ok()?;
    // The diagnosis explains a container's unreadable log.
    if source.get("docker").is_none() && !outcome.failed.is_empty() {
        outcome.failed.iter().for_each(|message| crate::cli::print_notice(message));
        return None;
    }
    let found = std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
    Some(found)
}

/// Runs `read` on a background thread that does not delay process exit.
pub(super) async fn read_in_background(source: Json, since: Option<Nanos>) -> Option<EvidenceByContainer> {
    let (done, result) = oneshot::channel();
    crate::cli::in_background(move || drop(done.send(read(&source, since))));
    result.await.ok().flatten()
}
