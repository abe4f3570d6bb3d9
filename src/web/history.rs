//! Reads a period of the containers' logs or of the archive, and lists the reasons why records may be missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hyper::StatusCode;
use serde::Serialize;
use serde_json::json;

use super::archive::Archive;
use super::filter::LineFilter;
use super::line::remove_ids;
use super::params::{Params, TimeRange};
use super::problem::Problem;
use super::read_queue::Stop;
use super::search::Search;
use super::state::WebState;
use crate::analyze::report::Timestamp;
use crate::config::{Diags, Settings};
use crate::event::{Batch, DropReason, EventId, Nanos, Schema};
use crate::fleet::snapshot::live::LiveFleet;
use crate::fleet::snapshot::scope::{EngineScope, FleetScope};
use crate::input::backlog_limit::Dependence;
use crate::lexer::export_line::parse_id;
use crate::masking::mask_text;
use crate::reading::{LogRequest, Period, ReadOptions};
use crate::stages::Map;
use crate::telemetry::error_chain;
use crate::text::json_yaml::object;

/// A rotation changes the archive's files twice: it renames one, and then compresses it.
const ARCHIVE_ATTEMPTS: usize = 3;

/// The memory for a read's batches. Its sinks keep none, so a larger budget only reads further ahead.
const READ_MEMORY: usize = 16 << 20;

/// The history of the lines that a request selects.
pub(super) struct History {
    scope: Arc<FleetScope>,
    pub(super) archive: Option<Arc<Archive>>,
    /// The engines to read if there is no archive.
    engines: Vec<EngineScope>,
    filter: Arc<LineFilter>,
    /// The fields of records that the request reads.
    pub(super) fields: Vec<String>,
    /// The state before any read.
    coverage: Coverage,
}

/// How complete a read was.
#[derive(Clone, Default)]
pub(super) struct Coverage {
    /// Whether a log was not read to its end.
    pub(super) is_partial: bool,
    pub(super) gaps: u64,
    pub(super) notes: BTreeSet<String>,
    starts: Option<Nanos>,
}

impl Coverage {
    fn add_loss(&mut self, note: String) {
        self.is_partial = true;
        self.notes.insert(note);
    }

    /// Adds the holes of the period that a report is compared with.
    pub(super) fn add_baseline(&mut self, baseline: Coverage) {
        self.is_partial |= baseline.is_partial;
        self.notes.extend(baseline.notes);
        self.notes.extend(baseline.starts.map(|_| {
            "the archive lacks the start of the earlier period, so an old error may look new".to_owned()
        }));
    }

    pub(super) fn to_object(&self, range: &TimeRange) -> impl Serialize {
        let (since, until) = (Timestamp(*range.start()), Timestamp(*range.end()));
        object! { since: since, until: until, starts: self.starts.map(Timestamp), notes: &self.notes }
    }
}

pub(super) fn to_period(range: &TimeRange) -> Period {
    Period { since: Some(*range.start()), until: Some(*range.end()) }
}

impl History {
    /// Resolves a request's servers. With an archive, it waits for the lines that the live log has passed.
    pub(super) async fn select(
        state: &WebState,
        params: &Params,
        search: Search,
    ) -> Result<History, Problem> {
        let Some((pipeline, archive)) = state.pipeline.as_ref().zip(state.archive()) else {
            return History::of_containers(&state.live(), params, search);
        };
        let mut history =
            History { archive: Some(archive.clone()), ..History::new(&state.live(), params, search)? };
        history.coverage.notes.extend(pipeline.problems());
        for (id, message) in pipeline.progress.read.failed_containers() {
            if history.filter.listed.get(&id) == Some(&true) {
                history.coverage.add_loss(mask_text(&message));
            }
        }
        if !pipeline.wait_for_archive(archive).await {
            history.coverage.add_loss("the latest lines are not in the archive yet".to_owned());
        }
        Ok(history)
    }

    /// The containers' own logs, even if there is an archive.
    pub(super) fn of_containers(
        live: &LiveFleet,
        params: &Params,
        search: Search,
    ) -> Result<History, Problem> {
        let mut history = History::new(live, params, search)?;
        history.engines = select_engines(live, &history.filter, &mut history.coverage)?;
        Ok(history)
    }

    fn new(live: &LiveFleet, params: &Params, search: Search) -> Result<History, Problem> {
        let names = search.condition.iter().flat_map(|condition| condition.field_names());
        let fields = names.map(|(name, _)| name.to_owned()).collect();
        let filter = Arc::new(LineFilter::new(live, params, search)?);
        Ok(History {
            scope: live.scope.clone(),
            archive: None,
            engines: Vec::new(),
            filter,
            fields,
            coverage: Coverage::default(),
        })
    }

    /// Reads the selected records of `range` into the sink that `attach` adds. A repeated read gets a new sink.
    pub(super) fn read<S>(
        &self,
        range: &TimeRange,
        stop: &Stop,
        attach: impl Fn(LogRequest) -> Result<(LogRequest, S), Problem>,
    ) -> Result<(S, Coverage), Problem> {
        let run = |request: LogRequest| {
            let stage = SelectLines { filter: self.filter.clone(), is_archived: self.archive.is_some() };
            let (request, sink) = attach(request.within(to_period(range)).redact().select(stage))?;
            Ok((sink, self.run(request, stop)?))
        };
        let Some(archive) = &self.archive else {
            return run(self.scope.request(&self.engines, *range.start()));
        };
        let mut attempts = 1..;
        loop {
            let part = archive.select(range, stop)?;
            let paths =
                Vec::from_iter(part.paths.iter().map(|path| glob::Pattern::escape(&path.to_string_lossy())));
            let result = run(LogRequest::new(
                "dashboard",
                json!({ "file": { "paths": paths, "longest_line": "64MiB" } }),
            )
            .needs_terms(self.filter.search.archived_terms())
            .depends_on(Dependence::Calls));
            let is_whole = archive.is_unchanged(&part)?;
            if is_whole || *stop.borrow() || attempts.next() == Some(ARCHIVE_ATTEMPTS) {
                let (sink, mut coverage) = result?;
                coverage.starts = part.starts;
                if self.filter.has_guessed.load(Ordering::Relaxed) {
                    let note = "older lines of the archive have no teams and hosts: a removed container counts if a \
                                selected server has its name or template";
                    coverage.notes.insert(note.to_owned());
                }
                if !is_whole {
                    coverage.add_loss(
                        "the archive was rotated during the read, so lines may be missing".to_owned(),
                    );
                }
                return Ok((sink, coverage));
            }
        }
    }

    fn run(&self, request: LogRequest, stop: &Stop) -> Result<Coverage, Problem> {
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
        let mut coverage = Coverage { gaps: outcome.gaps(), ..self.coverage.clone() };
        losses.iter().for_each(|loss| coverage.add_loss(mask_text(loss)));
        coverage.notes.extend(outcome.notes());
        Ok(coverage)
    }
}

/// Lists the reachable engines that have selected lines, each narrowed to the named servers if possible.
fn select_engines(
    live: &LiveFleet,
    filter: &LineFilter,
    coverage: &mut Coverage,
) -> Result<Vec<EngineScope>, Problem> {
    let mut engines = Vec::new();
    for (at, host) in live.fleet.hosts.iter().enumerate().filter(|(at, _)| filter.engines[*at]) {
        let Some((engine, readers)) =
            live.scope.engines.get(at).filter(|engine| !engine.omits_logs()).zip(live.engines.get(at))
        else {
            coverage
                .add_loss("forwarded lines have no history; name a `file` sink in web.history".to_owned());
            continue;
        };
        if readers.watch.state().outage.is_some() {
            coverage.add_loss(format!("the logs of {host} are missing, because it is unreachable"));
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
        let error = coverage
            .notes
            .first()
            .map_or("no server fits this selection; choose another team or host", String::as_str);
        return Err(Problem::new(StatusCode::CONFLICT, error));
    }
    Ok(engines)
}

/// The stage that applies a [`LineFilter`].
struct SelectLines {
    filter: Arc<LineFilter>,
    is_archived: bool,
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
            rows.into_iter().for_each(|index| batch.drop_row(index, DropReason::Filtered));
        };
        if !self.is_archived {
            let rows = others(batch, &mut self.filter.matcher(batch));
            return remove(batch, rows);
        }

        let rows = others(batch, &mut |index| self.filter.selects_archived(batch, index));
        remove(batch, rows);
        remove_ids(batch, |batch, row| parse_id(batch.text.stored(row.raw)).map(EventId));
        let rows = others(batch, &mut self.filter.searcher(batch));
        remove(batch, rows);
    }
}
