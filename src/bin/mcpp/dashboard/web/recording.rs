//! The files of `mcpp dashboard FILE --web`. Each request reads them again, as `mcpp analyze` does.
//!
//! One read at the start, the *survey*, reports unreadable input, and finds out which parts later reads may skip.
//!
//! Recorded logs fire no alerts, and those in S3 are first copied into `TMPDIR`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::archive::MAX_CLOCK_LEAD;
use super::protocol::OpenFiles;
use crate::analyze::report::Timestamp;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, NO_TIME, Nanos, RowFlags, unix_now};
use mcpp::base::telemetry::TimeExtent;
use mcpp::pipeline::engine::Extent;
use mcpp::pipeline::sinks::shared::SummarySink;
use mcpp::pipeline::skipping::{Dependence, SearchTerms};
use mcpp::read::inputs::Inputs;
use mcpp::read::{LogRequest, Period, ReadOutcome};

/// Fewer records are read whole for each page of lines.
const FEW_RECORDS: u64 = 100_000;

/// The records that the first window of a page has on average.
const WINDOW_RECORDS: u64 = 4000;

#[derive(Clone, Copy, Default)]
struct SurveyFacts {
    records: u64,
    times: TimeExtent,
    /// Whether a record is no line that mcpp has exported.
    has_foreign: bool,
}

/// The sink of the first read.
#[derive(Clone, Default)]
pub(crate) struct Survey(Arc<Mutex<SurveyFacts>>);

impl Survey {
    fn facts(&self) -> MutexGuard<'_, SurveyFacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reducer for Survey {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let mut facts = self.facts();
        let horizon = unix_now() + MAX_CLOCK_LEAD;
        for row in batch.rows.iter().filter(|row| row.alive() && !row.flags.has(RowFlags::EMITTED)) {
            let is_foreign = !row.flags.has(RowFlags::EXTRACTED);
            facts.records += 1;
            facts.has_foreign |= is_foreign && !row.flags.has(RowFlags::DAMAGED);

            let time = [row.engine_time, row.timestamp].into_iter().find(|time| *time != NO_TIME);
            if let Some(time) = time.filter(|time| *time < horizon) {
                facts.times.add(time.max(0));
            }
        }
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl SummarySink for Survey {}

/// Recorded logs that the page shows instead of running servers.
pub(crate) struct Recording {
    title: String,
    inputs: Inputs,
    /// The part that the user has asked for.
    pub(super) period: Period,
    facts: SurveyFacts,
    /// A read of a range may skip the damaged part.
    pub(super) losses: Vec<String>,
}

impl Recording {
    /// Takes the result of a read of `inputs` into `survey`.
    pub(crate) fn new(
        title: String,
        inputs: Inputs,
        period: Period,
        survey: &Survey,
        outcome: &ReadOutcome,
    ) -> Recording {
        let facts = *survey.facts();
        Recording { title, inputs, period, facts, losses: outcome.losses(|_| true) }
    }

    pub(super) fn describe(&self) -> OpenFiles {
        OpenFiles { title: self.title.clone(), last: self.times().map(|(_, last)| Timestamp(last)) }
    }

    /// The first and the last time at mcpp's start, without those of the future.
    pub(super) fn times(&self) -> Option<(Nanos, Nanos)> {
        self.facts.times.0
    }

    /// The period that is likely to have a page of lines.
    pub(super) fn first_window(&self) -> Nanos {
        match self.times() {
            Some((first, last)) if self.facts.records > FEW_RECORDS => {
                (last - first) / (self.facts.records / WINDOW_RECORDS) as Nanos + 1
            }
            _ => Nanos::MAX,
        }
    }

    /// `terms` apply only to exported lines, because the page shows others with words from their neighbours.
    pub(super) fn request(&self, terms: SearchTerms) -> LogRequest {
        let request = self.inputs.clone().into_request("dashboard", None, Extent::ToEnd);
        if self.facts.has_foreign {
            request
        } else {
            request.needs_terms(terms).depends_on(Dependence::Calls)
        }
    }
}
