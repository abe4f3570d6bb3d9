//! The reports of a read's inputs about the time that they can vouch for.
//!
//! * An input vouches for all time outside its [`Hole`]s, but only once it has confirmed its report.
//! * Holes outside the period of the read are discarded, and those of one log and cause are merged.
//!
//! `read/completeness.rs` judges the reports.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use super::Counter;
use crate::base::wording::{count, grouped};

/// Limit on the holes of a read. Any of them keeps it from being whole, so further ones change only the messages.
const MAX_HOLES: usize = 1000;

/// All times, in ns since the epoch.
pub const ALL_TIME: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// Why an input lacks records.
#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HoleCause {
    /// The backend has deleted the start of the log.
    Rotation,
    /// The same may have happened without leaving a trace.
    PossibleRotation,
    /// The container engine has forgotten this many exits.
    ForgottenExits(u64),
    /// It may have forgotten exits that a reset restart count no longer shows.
    PossibleExits,
    /// The container's logging driver keeps no readable log.
    NoLog,
    /// A relay has dropped this many of its lines.
    DroppedLines(u64),
    /// The pipeline that wrote an export has recorded this many gaps, or possible ones.
    RecordedGaps(u64),
    /// That pipeline has truncated this many records.
    CutRecords(u64),
    /// An export is one page of a longer answer.
    Page(Page),
    /// The search behind an export did not finish, as the named field shows.
    UnfinishedSearch(String),
    /// Hardly any record of an export has its line.
    NoLines,
}

/// The evidence that a log service has more records than an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The log service.
    pub service: String,
    /// How the export shows it.
    pub mark: PageMark,
}

/// How an export shows that it is one page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageMark {
    /// It has fewer records than the search has found.
    Total {
        /// Its own records.
        records: u64,
        /// The records found.
        found: u64,
    },
    /// The named field points to further records.
    Field(String),
}

/// A stretch of time for which an input cannot vouch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    /// The name of the log.
    pub log: String,
    /// Why records are missing.
    pub cause: HoleCause,
    /// The times that they may have, in ns since the epoch.
    pub times: RangeInclusive<i64>,
}

impl Hole {
    /// A hole whose records may have any time.
    pub fn anywhere(log: &str, cause: HoleCause) -> Hole {
        Hole { log: log.to_owned(), cause, times: ALL_TIME }
    }

    /// A hole from `from`, if that is known, up to just before `first_kept`.
    pub fn before(log: &str, cause: HoleCause, from: Option<i64>, first_kept: i64) -> Hole {
        let end = first_kept.saturating_sub(1);
        Hole { log: log.to_owned(), cause, times: from.unwrap_or(i64::MIN).min(end)..=end }
    }

    /// The first time after it, unless it has no end.
    pub fn covered_from(&self) -> Option<i64> {
        self.times.end().checked_add(1)
    }

    fn overlaps(&self, period: &RangeInclusive<i64>) -> bool {
        self.times.start() <= period.end() && period.start() <= self.times.end()
    }

    fn merge(&mut self, other: Hole) {
        self.times = *self.times.start().min(other.times.start())..=*self.times.end().max(other.times.end());
        match (&mut self.cause, other.cause) {
            (HoleCause::ForgottenExits(own), HoleCause::ForgottenExits(more))
            | (HoleCause::DroppedLines(own), HoleCause::DroppedLines(more))
            | (HoleCause::RecordedGaps(own), HoleCause::RecordedGaps(more))
            | (HoleCause::CutRecords(own), HoleCause::CutRecords(more)) => *own = own.saturating_add(more),
            _ => {}
        }
    }
}

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let log = self.log.replace(char::is_control, " ");
        let from = self.covered_from().map(chrono::DateTime::from_timestamp_nanos);
        let from = from.map(|time| time.to_rfc3339_opts(chrono::SecondsFormat::Nanos, true));
        let from = from.unwrap_or_default();

        match &self.cause {
            HoleCause::Rotation => write!(
                f,
                "the log of {log} starts at {from}, and earlier lines were rotated away; use that time for --since, or keep \
                 longer logs"
            ),
            HoleCause::PossibleRotation => write!(
                f,
                "the log of {log} starts at {from}, and earlier lines may have been rotated away; use that time for --since, \
                 or keep several files with max-file"
            ),
            HoleCause::ForgottenExits(exits) => write!(
                f,
                "the container engine has forgotten {} of {log} before {from}; use that time for --since, or record exits \
                 with a pipeline",
                count(*exits, "exit")
            ),
            HoleCause::PossibleExits => write!(
                f,
                "the container engine may have forgotten exits of {log} before {from}; use that time for --since, or record \
                 exits with a pipeline"
            ),
            HoleCause::NoLog => {
                write!(
                    f,
                    "there is no log of {log}; use a log driver that can be read, or select only the others"
                )
            }
            HoleCause::DroppedLines(lines) => write!(
                f,
                "a relay has dropped {} of {log}, so its counts are too low; select a period without them",
                count(*lines, "line")
            ),
            HoleCause::RecordedGaps(gaps) => {
                write!(f, "{log} records {}; select a period without them", count(*gaps, "gap"))
            }
            HoleCause::CutRecords(records) => write!(
                f,
                "{log} lacks the end of {}; raise `longest_line` in the pipeline that writes it",
                count(*records, "record")
            ),
            HoleCause::Page(Page { service, mark }) => {
                let evidence = match mark {
                    PageMark::Total { records, found } => {
                        format!("it has {} of the {} records found", grouped(*records), grouped(*found))
                    }
                    PageMark::Field(name) => format!("`{name}` shows that it lacks records"),
                };
                write!(
                    f,
                    "{log}, an export of {service}: {evidence}; export all pages, and join them in one file in their order"
                )
            }
            HoleCause::UnfinishedSearch(name) => {
                write!(f, "{log}: `{name}` shows that the search did not finish; repeat it")
            }
            HoleCause::NoLines => write!(
                f,
                "{log}: hardly any record has a line; export the field `message` too, or name another with --message-field"
            ),
        }
    }
}

/// The exports of one log service in a read. The pages of one answer may be separate files.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServiceExports {
    /// Their records.
    pub records: u64,
    /// Whether one of them points to no further page.
    pub has_last_page: bool,
}

/// The reports of a run's inputs.
#[derive(Debug, Default)]
pub struct InputCoverage {
    /// The sources that have reported all their holes.
    pub confirmed: Counter,
    asked: OnceLock<RangeInclusive<i64>>,
    reports: Mutex<Reports>,
}

#[derive(Debug, Default)]
struct Reports {
    holes: BTreeMap<(String, &'static str), Hole>,
    exports: BTreeMap<String, ServiceExports>,
}

impl InputCoverage {
    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the inputs to look for their holes in a period.
    pub fn ask(&self, period: RangeInclusive<i64>) {
        self.asked.get_or_init(|| period);
    }

    /// Whether the inputs should look for holes, which may take further requests.
    pub fn is_asked(&self) -> bool {
        self.asked.get().is_some()
    }

    /// Reports a hole.
    pub fn add(&self, hole: Hole) {
        if !hole.overlaps(self.asked.get().unwrap_or(&ALL_TIME)) {
            return;
        }

        let holes = &mut self.lock().holes;
        let key = (hole.log.clone(), <&str>::from(&hole.cause));
        if let Some(known) = holes.get_mut(&key) {
            known.merge(hole);
        } else if holes.len() < MAX_HOLES {
            holes.insert(key, hole);
        }
    }

    /// The holes in the period, by log.
    pub fn holes(&self) -> Vec<Hole> {
        self.lock().holes.values().cloned().collect()
    }

    /// Reports an export that was read to its end.
    pub fn add_export(&self, service: &str, records: u64, is_last_page: bool) {
        let mut reports = self.lock();
        let exports = reports.exports.entry(service.to_owned()).or_default();
        exports.records += records;
        exports.has_last_page |= is_last_page;
    }

    /// The sum of a log service's exports.
    pub fn exports_of(&self, service: &str) -> ServiceExports {
        self.lock().exports.get(service).copied().unwrap_or_default()
    }
}
