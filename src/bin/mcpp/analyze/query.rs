//! `mcpp query`: filters, computes, groups and sorts records.
//!
//! * A query is a chain of *segments*. Each runs `filter`, `set` and `unnest`, and ends in a *collector*: `stats`,
//!   `sort` with `head`, or the output.
//! * The lanes run the first segment and merge every batch into one total, so memory does not grow with their number.
//! * Each later segment runs over batches made of the previous segment's rows.
//!
//! `syntax` splits the text into steps, and `compile` checks them. `docs/reference/query.md` is the manual.

mod compile;
mod empty_buckets;
mod print;
mod rows;
mod sort;
mod spill;
mod stats;
mod syntax;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::json;
use tokio::sync::watch;

use mcpp::base::config::Diags;
use mcpp::base::config::expand::Secrets;
use mcpp::base::config::report::Report;
use mcpp::base::config::source_files::SourceFiles;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Batch, Field, FieldDemand, RowFlags};
use mcpp::base::wording::grouped;
use mcpp::pipeline::expr::field_count::FieldCount;
use mcpp::pipeline::expr::{Expr, ValueExpr};
use mcpp::pipeline::sinks::shared::SummarySink;
use mcpp::pipeline::skipping::{Dependence, SearchTerms};
use mcpp::pipeline::stages::aggregate::MAX_LISTED_VALUES;
use mcpp::pipeline::stages::filter::Filter;
use mcpp::pipeline::stages::unnest;
use mcpp::pipeline::stages::{Map, set};
use mcpp::read::{LogRequest, Period};

use empty_buckets::{EmptyRuns, MAX_EMPTY_ROWS};
pub use print::QueryFormat;
use print::{PAGE_ROWS, RowPrinter};
use rows::{ResultRow, RowBatches, ValueSource};
use sort::{BestRows, Sort};
use stats::{Groups, Stats};

/// Bytes of memory from which the groups or the sorted rows of one step are spilled.
const MAX_MEMORY: usize = 32 << 20;

/// Limit on the counted values of one group, which must be in memory together.
const MAX_GROUP_BYTES: usize = 80 << 20;

/// Takes the encoded values of a row.
type RowSink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), QueryError>;

/// Why a query has no complete result.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// One group of a `stats` exceeds the memory limit.
    #[error("the values that a function such as top5(…) counts exceed its limit of {} MiB; use the step `top N VALUE`", MAX_GROUP_BYTES >> 20)]
    TooManyValues,
    /// The groups of a `stats` by time are far apart.
    #[error(
        "the result would have over {} rows of empty buckets; choose longer buckets or a period, or group by \
         format_time(timestamp, \"%F %R\"), which has no such rows",
        grouped(MAX_EMPTY_ROWS)
    )]
    TooManyEmptyBuckets,
    /// The temporary file for groups or rows has failed.
    #[error("cannot sort through a temporary file: {0}; set TMPDIR to a directory with more room")]
    Spill(io::Error),
    /// The result is too long for bars.
    #[error("cannot draw more than {} bars; add `head N`, or use another --format", grouped(PAGE_ROWS as u64))]
    TooManyBars,
    /// The output failed or was closed.
    #[error("cannot write the result: {0}")]
    Write(#[from] io::Error),
}

/// A checked query.
#[derive(Debug)]
pub struct Query {
    /// The last one prints.
    segments: Vec<Segment>,
    format: QueryFormat,
    /// The names of the printed columns.
    columns: Vec<String>,
    /// The index of the column that bars show.
    bar_column: usize,
    /// Set if the rows are those of time buckets, in order.
    empty_runs: Option<EmptyRuns>,
    zone: Option<DefaultZone>,
    record_fields: Vec<String>,
}

#[derive(Debug)]
struct Segment {
    stages: Vec<RowStage>,
    collector: Collector,
    /// The fields in which the next segment finds the collector's values.
    outputs: Vec<String>,
}

#[derive(Debug)]
enum RowStage {
    Filter(Expr),
    Set(String, Expr),
    Unnest(String, Expr),
}

/// A stage that the query runs itself, and not as part of the pipeline.
enum LocalStage {
    Map(Box<dyn Map>),
    Unnest(String, ValueExpr),
}

/// Passes the batches that the stages make of one to `next`.
fn run_stages(stages: &[LocalStage], mut batch: Batch, next: &mut dyn FnMut(&Batch)) {
    for (at, stage) in stages.iter().enumerate() {
        match stage {
            LocalStage::Map(stage) => stage.apply(&mut batch),
            LocalStage::Unnest(name, list) => {
                return unnest::in_parts(&batch, list, name, &mut |part| {
                    run_stages(&stages[at + 1..], part, next)
                });
            }
        }
    }
    next(&batch);
}

#[derive(Debug)]
enum Collector {
    Stats(Stats),
    Sort(Sort),
    Print(Vec<ValueSource>),
}

impl Segment {
    /// What its stages and its collector use of a record.
    fn demand(&self) -> FieldDemand {
        let mut demand = self.collector.demand();
        for stage in &self.stages {
            match stage {
                RowStage::Filter(condition) => condition.add_demand(&mut demand),
                // Only a hidden column is sure to cover none of the record's own fields.
                RowStage::Set(name, value) if name.starts_with('$') => value.add_demand(&mut demand),
                RowStage::Set(..) | RowStage::Unnest(..) => demand.merge(FieldDemand::all()),
            }
        }
        demand
    }
}

impl RowStage {
    /// The stage in the syntax of a pipeline file, if it means the same there.
    fn to_settings(&self) -> Option<serde_json::Value> {
        match self {
            RowStage::Filter(condition) => Some(json!({ "filter": condition.as_str() })),
            // A query adds a column, and later steps can still read the dotted keys below its name.
            RowStage::Set(name, value) => Some(json!({ "set": { format!("`{name}`"): value.as_str() } })),
            RowStage::Unnest(..) => None,
        }
    }

    fn build(&self, compared: &Arc<FieldCount>) -> LocalStage {
        match self {
            RowStage::Filter(condition) => {
                condition.field_uses().iter().for_each(|used| used.count_in(compared));
                LocalStage::Map(Box::new(Filter::from(condition.clone())))
            }
            RowStage::Set(name, value) => {
                LocalStage::Map(set::assign(Field::named(name), value.clone().into()))
            }
            RowStage::Unnest(name, list) => LocalStage::Unnest(name.clone(), list.clone().into()),
        }
    }
}

impl Query {
    /// Checks a query. Returns it unless the report has errors.
    pub fn parse(text: &str, format: QueryFormat, zone: Option<DefaultZone>) -> (Option<Query>, Report) {
        let (mut diags, mut files) = (Diags::default(), SourceFiles::default());
        let query = compile::compile(&syntax::parse(text, &mut diags), format, zone, &mut diags);
        files.add("the query", Path::new(""), text.to_owned());
        let report = Report::new(files, diags, Secrets::default());
        ((!report.has_errors()).then_some(query), report)
    }

    /// Writes the times of CSV in this zone. Buckets stay as they are.
    pub fn exported_in(self, zone: Option<DefaultZone>) -> Query {
        if self.format == QueryFormat::Csv { Query { zone, ..self } } else { self }
    }

    /// Makes a query that only lists records sort them by time, instead of printing them as they are read.
    pub fn in_time_order(mut self) -> Query {
        let [Segment { collector, outputs, .. }] = &mut self.segments[..] else { return self };
        let printed = Collector::Print(outputs.iter().map(|name| Field::named(name).into()).collect());
        if let Collector::Print(values) = collector {
            let values = std::mem::take(values);
            *collector = Collector::Sort(Sort {
                keys: Vec::new(),
                keeps_input_order: true,
                limit: usize::MAX,
                values,
            });
            self.segments.push(Segment { stages: Vec::new(), collector: printed, outputs: Vec::new() });
        }
        self
    }

    /// The names of the printed columns.
    pub fn columns(&self) -> &[String] {
        &self.columns
    }

    /// The names that the query reads from records.
    pub fn record_fields(&self) -> &[String] {
        &self.record_fields
    }

    /// Declares the records that it can select to a request for parsed records.
    pub fn declare_needs(&self, request: LogRequest) -> LogRequest {
        let first = &self.segments[0];
        let terms = first.stages.iter().map_while(|stage| match stage {
            RowStage::Filter(condition) => Some(condition.search_terms()),
            RowStage::Set(..) | RowStage::Unnest(..) => None,
        });
        // Rows may be whole records, with their calls.
        let dependence =
            if matches!(first.collector, Collector::Stats(_)) { Dependence::Text } else { Dependence::Calls };
        request
            .reads_fields(self.record_fields.clone())
            .needs_terms(SearchTerms::all(terms))
            .depends_on(dependence)
            .uses_only(first.demand())
    }

    /// Prepares a run over the records of `period`. `width` is that of the terminal, if `out` is one. The run sets
    /// `stop` if further input is useless.
    pub fn start(
        self,
        period: Period,
        out: Box<dyn Write + Send>,
        width: Option<usize>,
        stop: watch::Sender<bool>,
    ) -> QueryRun {
        let (groups, rows, notes) = Default::default();
        let total = Total { printer: RowPrinter::new(&self, out, width), groups, rows, notes, error: None };
        let local = self.segments[0].stages.iter().skip_while(|stage| stage.to_settings().is_some());
        let compared = Arc::default();
        for source in self.segments.iter().flat_map(|segment| segment.collector.sources()) {
            if let ValueSource::Computed(value) = source {
                value.field_uses().iter().for_each(|used| used.count_in(&compared));
            }
        }
        let local_stages = local.map(|stage| stage.build(&compared)).collect();
        QueryRun(Arc::new(SharedRun {
            query: self,
            local_stages,
            compared,
            period,
            stop,
            total: Mutex::new(total),
        }))
    }
}

/// Facts about the input that the result does not show.
#[derive(Clone, Debug, Default)]
pub struct QueryNotes {
    /// Lines that were left out because they are not whole records.
    pub damaged: u64,
    /// Values that a function left out because it needs numbers.
    pub not_numbers: u64,
    /// Values that a condition could not compare.
    pub not_compared: u64,
    inexact: InexactResults,
}

/// The names of the functions whose results are not exact.
#[derive(Clone, Debug, Default)]
struct InexactResults {
    estimates: BTreeSet<String>,
    cut_lists: BTreeSet<String>,
}

impl QueryNotes {
    /// One message for each count above 0, and for each kind of inexact result.
    pub fn to_texts(&self) -> impl Iterator<Item = String> + use<> {
        let counts = [
            ("damaged lines left out", self.damaged),
            ("values left out because they are not numbers", self.not_numbers),
            (
                "values that could not be compared or computed with, because they are of another type",
                self.not_compared,
            ),
        ];
        let functions = [
            ("estimated within 1 %, from over 4,096 values".to_owned(), &self.inexact.estimates),
            (format!("cut after the first {MAX_LISTED_VALUES} values"), &self.inexact.cut_lists),
        ];
        let functions = functions.map(|(text, names)| {
            (!names.is_empty())
                .then(|| format!("{text}: {}", Vec::from_iter(names.iter().map(String::as_str)).join(", ")))
        });
        counts
            .into_iter()
            .filter(|(_, number)| *number > 0)
            .map(|(text, number)| format!("{text}: {}", grouped(number)))
            .chain(functions.into_iter().flatten())
    }
}

/// What a collector takes from one batch.
#[derive(Debug, Default)]
pub struct QueryDelta {
    groups: Groups,
    rows: Vec<ResultRow>,
    /// See [`Sort::absorb`].
    cutoff: Vec<u8>,
    damaged: u64,
}

/// The state of the running segment, and the output.
struct Total {
    groups: Groups,
    rows: BestRows,
    printer: RowPrinter,
    notes: QueryNotes,
    /// The first error; later batches are ignored.
    error: Option<QueryError>,
}

impl Collector {
    fn absorb(&self, delta: &mut QueryDelta, batch: &Batch) {
        let rows = batch.alive().filter(|row| !batch.rows[*row].flags.has(RowFlags::DAMAGED));
        match self {
            Collector::Stats(stats) => stats.absorb(batch, rows, &mut delta.groups),
            Collector::Sort(sort) => sort.absorb(batch, rows, &mut delta.cutoff, &mut delta.rows),
            Collector::Print(values) => {
                sort::copy_rows(values, batch, rows.map(|row| (row, &[][..])), &mut delta.rows)
            }
        }
    }

    fn merge(&self, total: &mut Total, delta: &mut QueryDelta) -> Result<(), QueryError> {
        match self {
            Collector::Stats(stats) => total.groups.merge(stats, &mut delta.groups),
            Collector::Sort(sort) => total.rows.add(&mut delta.rows, sort.limit),
            Collector::Print(_) => total.printer.print(&mut delta.rows),
        }
    }

    /// Emits the collected rows, in order. Returns the functions whose results are not exact.
    fn finish(
        &self,
        groups: Groups,
        rows: BestRows,
        period: Period,
        emit: RowSink<'_>,
    ) -> Result<InexactResults, QueryError> {
        match self {
            Collector::Stats(stats) => return stats.finish(groups, period, emit),
            Collector::Sort(sort) => rows.finish(sort.limit, emit)?,
            Collector::Print(_) => {}
        }
        Ok(InexactResults::default())
    }

    fn sources(&self) -> Vec<&ValueSource> {
        match self {
            Collector::Stats(stats) => {
                let inputs = stats.inputs.iter().filter_map(|(_, input)| input.as_ref());
                stats.keys.iter().chain(inputs).chain(&stats.time).collect()
            }
            Collector::Sort(sort) => sort.keys.iter().map(|(key, _)| key).chain(&sort.values).collect(),
            Collector::Print(values) => values.iter().collect(),
        }
    }

    fn demand(&self) -> FieldDemand {
        let mut demand = FieldDemand::default();
        self.sources().into_iter().for_each(|source| source.add_demand(&mut demand));
        demand
    }
}

/// A running query. It is the sink of the pipeline that reads the logs.
#[derive(Clone)]
pub struct QueryRun(Arc<SharedRun>);

struct SharedRun {
    query: Query,
    /// The stages of the first segment from its first `unnest` on.
    local_stages: Vec<LocalStage>,
    /// The values of all expressions that the query evaluates itself.
    compared: Arc<FieldCount>,
    period: Period,
    stop: watch::Sender<bool>,
    total: Mutex<Total>,
}

impl QueryRun {
    fn first(&self) -> &Segment {
        &self.0.query.segments[0]
    }

    fn total(&self) -> MutexGuard<'_, Total> {
        self.0.total.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the first segment to a request.
    pub fn attach(&self, mut request: LogRequest) -> LogRequest {
        let stages = self
            .0
            .period
            .to_stage()
            .into_iter()
            .chain(self.first().stages.iter().map_while(RowStage::to_settings));
        if self.first().stages.iter().any(|stage| matches!(stage, RowStage::Set(..))) {
            request = request.keeping_text();
        }

        // The query was checked with the places of its text, which the pipeline's warnings lack.
        let request = request.without_warnings().stages(stages).reduce_after("query", None, self.clone());
        match self.first().collector {
            // Rows are printed as they are read, and only one lane reads them in order.
            Collector::Print(_) => request.in_one_lane(),
            _ => request,
        }
    }

    /// Runs the remaining segments and prints the result. Call it once, when reading has ended.
    pub fn print_result(&self) -> Result<QueryNotes, QueryError> {
        let total = &mut *self.total();
        total.error.take().map_or(Ok(()), Err)?;
        let segments = &self.0.query.segments;
        for (previous, segment) in segments.iter().zip(&segments[1..]) {
            let groups = std::mem::take(&mut total.groups);
            let rows = std::mem::take(&mut total.rows);
            total.notes.not_numbers += groups.not_numbers;

            let stages = Vec::from_iter(segment.stages.iter().map(|stage| stage.build(&self.0.compared)));
            let mut delta = QueryDelta::default();
            let mut run = |batch: Batch| {
                run_stages(&stages, batch, &mut |batch| {
                    if total.error.is_none() {
                        segment.collector.absorb(&mut delta, batch);
                        total.error = segment.collector.merge(total, &mut delta).err();
                    }
                });
                total.error.take().map_or(Ok(()), Err)
            };

            let mut batches = RowBatches::new(&previous.outputs);
            let inexact = previous.collector.finish(groups, rows, self.0.period, &mut |values| {
                if batches.push(values) { batches.take().map_or(Ok(()), &mut run) } else { Ok(()) }
            })?;
            batches.take().map_or(Ok(()), run)?;
            total.notes.inexact.estimates.extend(inexact.estimates);
            total.notes.inexact.cut_lists.extend(inexact.cut_lists);
        }
        total.notes.not_compared = self.0.compared.other_type();
        total.printer.finish()?;
        Ok(std::mem::take(&mut total.notes))
    }
}

impl Reducer for QueryRun {
    type Delta = QueryDelta;

    fn absorb(&self, delta: &mut QueryDelta, batch: &Batch) {
        delta.damaged += batch.rows.iter().filter(|row| row.flags.has(RowFlags::DAMAGED)).count() as u64;
        if self.0.local_stages.is_empty() {
            return self.first().collector.absorb(delta, batch);
        }
        // One batch may become very many rows.
        run_stages(&self.0.local_stages, batch.clone(), &mut |batch| {
            self.first().collector.absorb(delta, batch);
            self.merge(&mut QueryDelta::default(), delta);
        });
    }

    fn merge(&self, _lane_total: &mut QueryDelta, from: &mut QueryDelta) {
        let total = &mut *self.total();
        total.notes.damaged += std::mem::take(&mut from.damaged);
        if total.error.is_none() {
            total.error = self.first().collector.merge(total, from).err();
        }
        if total.error.is_some() {
            *from = QueryDelta::default();
            self.0.stop.send_replace(true);
        }
    }
}

impl SummarySink for QueryRun {
    fn demand(&self) -> FieldDemand {
        if self.0.local_stages.is_empty() { self.first().collector.demand() } else { FieldDemand::all() }
    }
}

#[cfg(test)]
mod tests;
