//! The reducer of an analysis.
//!
//! Lanes reduce each batch to [`BatchFacts`] in parallel, and add them to one shared [`Totals`]. Memory therefore does not
//! grow with the number of lanes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::batch_facts::BatchFacts;
use super::log_name::log_name;
use super::totals::Totals;
use mcpp::base::event::Batch;
use mcpp::base::event::reducer::Reducer;
use mcpp::pipeline::sinks::shared::SummarySink;

/// Counts the records of one period. Clones share their totals.
#[derive(Clone)]
pub struct Collector {
    totals: Arc<Mutex<Totals>>,
    stop: watch::Sender<bool>,
}

impl Collector {
    /// Creates a collector that sets `stop` if the totals exceed a limit.
    pub fn new(totals: Totals, stop: watch::Sender<bool>) -> Collector {
        Collector { totals: Arc::new(Mutex::new(totals)), stop }
    }

    /// Takes the totals, after the run.
    pub fn take(&self) -> Totals {
        std::mem::replace(&mut self.lock(), Totals::new(false))
    }

    fn lock(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reducer for Collector {
    type Delta = BatchFacts;

    fn absorb(&self, facts: &mut BatchFacts, batch: &Batch) {
        log_name(batch).clone_into(&mut facts.log);
        facts.add(batch);
    }

    fn merge(&self, _lane_total: &mut BatchFacts, facts: &mut BatchFacts) {
        let mut totals = self.lock();
        totals.add(facts);
        let (step, is_refused) = (totals.times.step(), totals.check().is_err());
        drop(totals);
        if is_refused {
            self.stop.send_replace(true);
        }
        facts.reset(step);
    }
}

impl SummarySink for Collector {}
