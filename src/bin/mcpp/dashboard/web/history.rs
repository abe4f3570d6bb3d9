//! Reads a period of the containers' logs, the archive or files, and lists the reasons why records may be missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hyper::StatusCode;
use serde_json::json;

use super::archive::Archive;
use super::criteria::Criteria;
use super::exported_rows::{remove_ids, restore_outcomes, tell_projects};
use super::filter::LineFilter;
use super::line::UNTIMED;
use super::params::{Params, TimeRange};
use super::problem::Problem;
use super::protocol::Coverage;
use super::read_queue::Stop;
use super::recording::Recording;
use super::search::compose_fields;
use super::state::WebState;
use crate::analyze::report::Timestamp;
use crate::watch::fleet::snapshot::live::LiveFleet;
use crate::watch::fleet::snapshot::scope::{EngineScope, FleetScope};
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::{Batch, EventId, Nanos, RowFlags, Schema};
use mcpp::base::lexer::export_line::parse_id;
use mcpp::base::masking::mask_text;
use mcpp::base::telemetry::coverage::HoleCause;
use mcpp::base::telemetry::error_chain;
use mcpp::base::wording::count;
use mcpp::pipeline::skipping::Dependence;
use mcpp::pipeline::stages::Map;
use mcpp::read::{Completeness, Effect, LogRequest, Period, ReadOptions};

/// A rotation changes the archive's files twice: it renames one, and then compresses it.
const ARCHIVE_ATTEMPTS: usize = 3;

/// The memory for a read's batches. Its sinks keep none, so a larger budget only reads further ahead.
const READ_MEMORY: usize = 16 << 20;

/// The place that has earlier lines.
#[derive(Clone)]
pub(super) enum Source {
    Containers(Vec<EngineScope>),
    Archive(Arc<Archive>),
    Files(Arc<Recording>),
}

/// The history of the lines that a request selects.
pub(super) struct History {
    scope: Arc<FleetScope>,
    pub(super) source: Source,
    filter: Arc<LineFilter>,
    /// The fields of records that the request reads.
    pub(super) fields: Vec<String>,
    /// The ids of the containers whose log driver stores nothing.
    without_log: BTreeSet<String>,
    /// The state before any read.
    known: ReadNotes,
}

/// The reasons why a result may say less than it seems to.
#[derive(Clone, Default)]
pub(super) struct ReadNotes {
    /// The reasons why records are missing.
    pub(super) losses: BTreeSet<String>,
    pub(super) doubts: BTreeSet<String>,
    /// The starts of the doubts about fields that no record has.
    unknown_fields: Vec<String>,
    pub(super) gaps: u64,
    pub(super) completeness: Completeness,
    /// The logs whose format was not understood.
    pub(super) unknown_logs: BTreeSet<String>,
    starts: Option<Nanos>,
    /// See [`ArchivePart::has_expired`](super::archive::ArchivePart::has_expired).
    pub(super) has_expired: bool,
}

impl ReadNotes {
    pub(super) fn add_loss(&mut self, note: String) {
        self.losses.insert(note);
    }

    pub(super) fn omit_unknown_fields(&mut self) {
        self.doubts.retain(|doubt| !self.unknown_fields.iter().any(|start| doubt.starts_with(start)));
    }

    /// Counts the gaps as a loss, for a result that does not show them.
    pub(super) fn add_gaps(&mut self) {
        self.losses.extend((self.gaps > 0).then(|| format!("the logs have {}", count(self.gaps, "gap"))));
    }

    /// Adds the holes of the period that a report is compared with.
    pub(super) fn add_baseline(&mut self, baseline: ReadNotes) {
        self.losses.extend(baseline.losses);
        self.doubts.extend(baseline.doubts);
        self.doubts.extend(baseline.starts.map(|_| {
            "the archive lacks the start of the earlier period, so an old error may look new".to_owned()
        }));
    }

    pub(super) fn to_coverage(&self, range: &TimeRange) -> Coverage {
        Coverage {
            since: Timestamp(*range.start()),
            until: Timestamp(*range.end()),
            starts: self.starts.map(Timestamp),
            notes: self.losses.union(&self.doubts).cloned().collect(),
        }
    }
}

/// The period to read for a range. The records without a time are in every period that has no start.
pub(super) fn to_period(range: &TimeRange) -> Period {
    Period {
        since: Some(*range.start()).filter(|since| *since >= UNTIMED),
        until: Some(*range.end()).filter(|until| (UNTIMED..Nanos::MAX).contains(until)),
    }
}

impl History {
    /// Resolves a request's servers. With an archive, it waits for the lines that the live log has passed.
    pub(super) async fn select(
        state: &WebState,
        params: &Params,
        criteria: Criteria,
    ) -> Result<History, Problem> {
        if let Some(recording) = state.recording() {
            let mut history =
                History::new(&state.live(), params, criteria, Source::Files(recording.clone()))?;
            history.known.losses.extend(recording.losses.iter().map(|loss| mask_text(loss)));
            return Ok(history);
        }
        let Some((pipeline, archive)) = state.pipeline().zip(state.archive()) else {
            return History::of_containers(&state.live(), params, criteria);
        };

        let mut history = History::new(&state.live(), params, criteria, Source::Archive(archive.clone()))?;
        history.known.doubts.extend(pipeline.faults());
        history.known.losses.extend(pipeline.backlog());
        for (id, message) in pipeline.progress.read.failed_containers() {
            if history.filter.listed.get(&id) == Some(&true) {
                let ReadNotes { losses, doubts, .. } = &mut history.known;
                let list = if history.without_log.contains(&id) { doubts } else { losses };
                list.insert(mask_text(&message));
            }
        }
        if !pipeline.wait_for_archive(archive).await {
            history.known.add_loss("the latest lines are not in the archive yet".to_owned());
        }
        Ok(history)
    }

    /// The containers' own logs, even if there is an archive.
    pub(super) fn of_containers(
        live: &LiveFleet,
        params: &Params,
        criteria: Criteria,
    ) -> Result<History, Problem> {
        let mut history = History::new(live, params, criteria, Source::Containers(Vec::new()))?;
        history.source = Source::Containers(select_engines(live, &history.filter, &mut history.known)?);
        Ok(history)
    }

    fn new(
        live: &LiveFleet,
        params: &Params,
        criteria: Criteria,
        source: Source,
    ) -> Result<History, Problem> {
        let mut fields = criteria.field_names();
        fields.retain(|name| compose_fields::field_of(name).is_none());
        let filter = Arc::new(LineFilter::new(live, params, criteria)?);
        let listed = live.fleet.entries.iter().filter_map(|entry| entry.deployment());
        let without_log = listed.filter(|one| one.keeps_no_log()).map(|one| one.id.clone()).collect();
        Ok(History {
            scope: live.scope.clone(),
            source,
            filter,
            fields,
            without_log,
            known: ReadNotes::default(),
        })
    }

    /// Also notes the fields of the search's terms that no record has. Returns whether there are such terms.
    pub(super) fn watch_term_fields(&mut self) -> bool {
        let fields = self.filter.criteria.search.term_fields();
        let watched = fields.iter().map(|name| compose_fields::field_of(name).unwrap_or(name).to_owned());
        self.fields.extend(watched);
        !fields.is_empty()
    }

    /// Whether the archive's index may rule out most of a long range.
    pub(super) fn searches_archive(&self) -> bool {
        matches!(self.source, Source::Archive(_)) && !self.filter.criteria.index_terms().is_empty()
    }

    /// Reads the selected records of `range` into the sink that `attach` adds. A repeated read gets a new sink.
    pub(super) fn read<S>(
        &self,
        range: &TimeRange,
        stop: &Stop,
        attach: impl Fn(LogRequest) -> Result<(LogRequest, S), Problem>,
    ) -> Result<(S, ReadNotes), Problem> {
        let run = |request: LogRequest| {
            let stage = SelectLines { filter: self.filter.clone(), source: self.source.clone() };
            let (request, sink) = attach(
                request
                    .within(to_period(range))
                    .covering(to_period(range))
                    .summarising()
                    .redact()
                    .select(stage),
            )?;
            Ok((sink, self.run(request, stop)?))
        };
        match &self.source {
            Source::Containers(engines) => run(self.scope.request(engines, *range.start())),
            Source::Archive(archive) => self.read_archive(archive, range, stop, run),
            Source::Files(recording) => run(recording.request(self.filter.criteria.index_terms())),
        }
    }

    /// Repeats `run` if the archive is rotated meanwhile.
    fn read_archive<S>(
        &self,
        archive: &Archive,
        range: &TimeRange,
        stop: &Stop,
        run: impl Fn(LogRequest) -> Result<(S, ReadNotes), Problem>,
    ) -> Result<(S, ReadNotes), Problem> {
        let mut attempts = 1..;
        loop {
            let part = archive.select(range, stop)?;
            let paths =
                Vec::from_iter(part.paths.iter().map(|path| glob::Pattern::escape(&path.to_string_lossy())));
            let result = run(LogRequest::new(
                "dashboard",
                json!({ "file": { "paths": paths, "longest_line": "64MiB" } }),
            )
            .needs_terms(self.filter.criteria.index_terms())
            .depends_on(Dependence::Calls));
            let is_whole = archive.is_unchanged(&part)?;
            if is_whole || *stop.borrow() || attempts.next() == Some(ARCHIVE_ATTEMPTS) {
                let (sink, mut notes) = result?;
                notes.starts = part.starts;
                notes.has_expired = part.has_expired;
                if self.filter.has_guessed.load(Ordering::Relaxed) {
                    let note = "older lines of the archive have no teams and hosts: a removed container counts if a \
                                selected server has its name or template";
                    notes.doubts.insert(note.to_owned());
                }
                if self.filter.has_missed_projects.load(Ordering::Relaxed) {
                    let note = "older lines of the archive have no Compose project and service, so the search may miss or \
                                wrongly include them; select their servers instead";
                    notes.add_loss(note.to_owned());
                }
                if !is_whole {
                    notes.add_loss(
                        "the archive was rotated during the read, so lines may be missing".to_owned(),
                    );
                }
                return Ok((sink, notes));
            }
        }
    }

    fn run(&self, request: LogRequest, stop: &Stop) -> Result<ReadNotes, Problem> {
        let options = ReadOptions { explains_input: true, ..ReadOptions::default() };

        let cannot_read =
            |why: String| Problem::unavailable(format!("cannot read the logs: {}", mask_text(&why)));
        let request = request.reads_fields(self.fields.clone());
        let mut read = request.check().map_err(|error| cannot_read(error_chain(&error)))?;
        read.plan.run.memory = READ_MEMORY;
        let outcome = read.run(options, stop).map_err(|error| cannot_read(error_chain(&error)))?;

        let losses = outcome.losses(|id| self.filter.listed.get(id) != Some(&false));
        if !losses.is_empty() && outcome.is_empty() {
            return Err(cannot_read(losses.join("; ")));
        }
        let mut notes = ReadNotes { gaps: outcome.gaps(), ..self.known.clone() };
        // A container without a log has lost no record.
        let of_logs = outcome.losses(|id| !self.without_log.contains(id));
        for loss in &losses {
            let list = if of_logs.contains(loss) { &mut notes.losses } else { &mut notes.doubts };
            list.insert(mask_text(loss));
        }
        notes.unknown_fields = outcome.unknown_fields().iter().map(|note| mask_text(note)).collect();
        notes.doubts.extend(outcome.notes().iter().map(|note| mask_text(note)));
        notes.unknown_logs.extend(outcome.unknown_logs());
        // The losses have named the containers without a log.
        let holes =
            outcome.completeness.holes_from(Effect::Mention).filter(|hole| hole.cause != HoleCause::NoLog);
        for hole in holes {
            // The page's ranges reach back further than many logs and events.
            let is_old = matches!(
                hole.cause,
                HoleCause::Rotation
                    | HoleCause::PossibleRotation
                    | HoleCause::ForgottenExits(_)
                    | HoleCause::PossibleExits
            );
            let list = if is_old { &mut notes.doubts } else { &mut notes.losses };
            list.insert(mask_text(&hole.to_string()));
        }
        notes.completeness = outcome.completeness;
        Ok(notes)
    }
}

/// Lists the reachable engines that have selected lines, each narrowed to the named servers if possible.
fn select_engines(
    live: &LiveFleet,
    filter: &LineFilter,
    notes: &mut ReadNotes,
) -> Result<Vec<EngineScope>, Problem> {
    let mut engines = Vec::new();
    for (at, host) in live.fleet.hosts.iter().enumerate().filter(|(at, _)| filter.engines[*at]) {
        let Some((engine, readers)) =
            live.scope.engines.get(at).filter(|engine| !engine.omits_logs()).zip(live.engines.get(at))
        else {
            notes.add_loss("forwarded lines have no history; name a `file` sink in web.history".to_owned());
            continue;
        };
        if readers.watch.state().outage.is_some() {
            notes.add_loss(format!("the logs of {host} are missing, because it is unreachable"));
            continue;
        }
        let listed = live
            .fleet
            .entries
            .iter()
            .filter(|entry| entry.engine == at)
            .filter_map(|entry| entry.deployment());
        let selected = Vec::from_iter(listed.filter(|one| filter.listed.get(&one.id) == Some(&true)));
        let narrowed = filter.is_all_listed.then(|| engine.narrowed(&selected));
        engines.extend(
            Some(narrowed.unwrap_or_else(|| engine.clone())).filter(|engine| !engine.sources.is_empty()),
        );
    }
    if engines.is_empty() {
        let error = notes
            .losses
            .first()
            .map_or("no server fits this selection; choose another team or host", String::as_str);
        return Err(Problem::new(StatusCode::CONFLICT, error));
    }
    Ok(engines)
}

/// The stage that applies a [`LineFilter`].
struct SelectLines {
    filter: Arc<LineFilter>,
    source: Source,
}

impl Map for SelectLines {
    fn check(&self, input: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
        input.clone()
    }

    fn apply(&self, batch: &mut Batch) {
        let others = |batch: &Batch, matches: &mut dyn FnMut(usize) -> bool| {
            Vec::from_iter(batch.alive().filter(|index| !matches(*index)))
        };
        let remove = |batch: &mut Batch, rows: Vec<usize>| {
            rows.into_iter().for_each(|index| batch.drop_row(index));
        };
        if let Source::Containers(_) = self.source {
            let rows = others(batch, &mut self.filter.matcher(batch));
            return remove(batch, rows);
        }

        let rows = others(batch, &mut |index| self.filter.selects_archived(batch, index));
        remove(batch, rows);
        restore_outcomes(batch);
        let is_archive = matches!(self.source, Source::Archive(_));
        if is_archive && self.filter.criteria.search.asks_for_compose() && !tell_projects(batch) {
            self.filter.has_missed_projects.store(true, Ordering::Relaxed);
        }
        remove_ids(batch, |batch, row| {
            let is_exported = is_archive || row.flags.has(RowFlags::EXTRACTED);
            (is_exported && row.alive()).then(|| parse_id(batch.text.stored(row.raw)).map(EventId))?
        });
        let rows = others(batch, &mut self.filter.searcher(batch));
        remove(batch, rows);
    }
}
