//! `GET report` and `GET query`: the runs of `mcpp analyze` and `mcpp query` over a range.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::value::{RawValue, to_raw_value};

use super::criteria::Criteria;
use super::history::{History, to_period};
use super::params::Params;
use super::problem::{ApiResult, Problem, to_body};
use super::protocol::{RangeReport, Table};
use super::read_queue::{Stop, refresh_interval};
use super::search::Search;
use super::state::WebState;
use crate::analyze::collector::Collector;
use crate::analyze::findings::to_report;
use crate::analyze::html::page_data;
use crate::analyze::query::{QueryError, QueryFormat};
use crate::analyze::totals::Totals;
use mcpp::base::text::human::time_span;

const MAX_TABLE_ROWS: usize = 1000;
const MAX_RESULT_BYTES: usize = 16 << 20;

pub(super) async fn report(state: &WebState, params: &Params, key: String) -> ApiResult {
    let asked = Instant::now();
    let range = state.range(params, 0)?;
    let is_recording = state.recording().is_some();
    let last =
        state.recording().and_then(|recording| recording.times()).filter(|_| params.get("until").is_none());
    let length = last.map_or(*range.end(), |(_, last)| last) - range.start();
    let earlier = Some((range.start() - length).max(0)..=range.start() - 1);
    let earlier = earlier.filter(|earlier| params.get("compare") == Some("true") && !earlier.is_empty());
    let is_live = params.get("until").is_none();
    let history = History::select(state, params, Criteria::default()).await?;
    let read = move |stop: &Stop| {
        let started = Instant::now();
        let read_totals = |range, charts_durations| {
            let (collector, notes) = history.read(range, stop, |logs| {
                let collector = Collector::new(Totals::new(charts_durations), stop.clone());
                let logs = if is_recording { logs.reads_all_parts() } else { logs };
                Ok((logs.reduce(collector.clone()), collector))
            })?;
            let totals = collector.take();
            totals.check().map_err(|error| {
                Problem::invalid(error).with_help("choose a shorter range, or fewer servers")
            })?;
            Ok((totals, notes))
        };
        let (totals, mut notes) = read_totals(&range, true)?;
        let (baseline, of_baseline) =
            earlier.as_ref().map(|earlier| read_totals(earlier, false)).transpose()?.unzip();
        let against = format!("the {} before", time_span(length));
        let mut report = to_report(totals, Some(against.as_str()).zip(baseline));
        of_baseline.into_iter().for_each(|earlier| notes.add_baseline(earlier));
        report.add_completeness(&notes.completeness, notes.gaps, !notes.losses.is_empty());
        // The page shows them among its notes.
        report.missing.clear();
        if is_recording {
            report.not_understood = notes.unknown_logs.iter().cloned().collect();
        }
        let refresh = refresh_interval(started);
        let body = to_body(&RangeReport {
            data: to_raw_value(&page_data(&report, "")).expect("all map keys are text"),
            coverage: notes.to_coverage(&range),
            refresh_ms: refresh.as_millis() as u64,
        });
        // It expires shortly before the pages ask again.
        let is_kept = is_live && notes.losses.is_empty() && report.records > 0;
        Ok((body, if is_kept { asked + refresh - Duration::from_secs(2) } else { asked }))
    };
    state.reads.share(key, read).await
}

/// The printed result of a query. It fails once it is beyond a limit, which stops the run.
#[derive(Clone)]
struct ResultBuffer {
    bytes: Arc<Mutex<Vec<u8>>>,
    rows_left: usize,
}

impl Write for ResultBuffer {
    fn write(&mut self, rows: &[u8]) -> io::Result<usize> {
        let mut bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        for row in rows.split_inclusive(|byte| *byte == b'\n') {
            if self.rows_left == 0 || bytes.len() + row.len() > MAX_RESULT_BYTES {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            self.rows_left -= 1;
            bytes.extend_from_slice(row);
        }
        Ok(rows.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) async fn query(state: &WebState, params: &Params, key: String) -> ApiResult {
    let format = match params.get("format") {
        None => QueryFormat::Cells,
        Some("csv") => QueryFormat::Csv,
        Some("json") => QueryFormat::Json,
        Some(_) => return Err(Problem::invalid("format: write csv or json")),
    };
    let is_table = format == QueryFormat::Cells;
    let zone = params.zone()?;
    let range = state.range(params, 0)?;
    let search = Search::from_params(params);
    let query = search.to_query(format, zone)?;
    let mut history = History::select(state, params, Criteria::new(params, search.clone())?).await?;
    history.fields.extend_from_slice(query.record_fields());
    let read = move |stop: &Stop| {
        let ((run, out), mut notes) = history.read(&range, stop, |logs| {
            let out = ResultBuffer {
                bytes: Arc::default(),
                rows_left: if is_table { MAX_TABLE_ROWS } else { usize::MAX },
            };
            let run = search.to_query(format, zone)?.start(
                to_period(&range),
                Box::new(out.clone()),
                None,
                stop.clone(),
            );
            Ok((run.attach(logs), (run, out)))
        })?;
        let printed = run.print_result();
        let is_cut = printed.is_err();
        match printed {
            Ok(own) => notes.doubts.extend(own.to_texts()),
            Err(QueryError::Write(_)) if is_table => {}
            Err(QueryError::Write(_)) => {
                let problem =
                    Problem::invalid(format!("the result is larger than {} MiB", MAX_RESULT_BYTES >> 20));
                return Err(problem.with_help("choose a shorter range, or run `mcpp query`"));
            }
            Err(error) => return Err(Problem::invalid(error)),
        }
        notes.add_gaps();
        let bytes = out.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let text = String::from_utf8_lossy(&bytes);
        let rows = text.lines().take_while(|_| is_table);
        let body = to_body(&Table {
            columns: query.columns().iter().map(ToString::to_string).collect(),
            rows: Vec::from_iter(
                rows.map(|row| RawValue::from_string(row.to_owned()).expect("a row is JSON")),
            ),
            is_cut,
            text: (!is_table).then(|| text.to_string()),
            coverage: notes.to_coverage(&range),
        });
        Ok((body, Instant::now()))
    };
    state.reads.share(key, read).await
}
