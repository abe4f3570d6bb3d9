//! `GET report` and `GET query`: the runs of `mcpp analyze` and `mcpp query` over a range.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::value::RawValue;

use super::history::{History, to_period};
use super::params::Params;
use super::problem::{ApiResult, Problem, to_body};
use super::read_queue::Stop;
use super::search::Search;
use super::state::WebState;
use crate::analyze::collector::Collector;
use crate::analyze::findings::to_report;
use crate::analyze::html::page_data;
use crate::analyze::query::{QueryError, QueryFormat};
use crate::analyze::totals::Totals;
use crate::event::time_resolution::DefaultZone;
use crate::text::human::time_span;
use crate::text::json_yaml::object;
use crate::wording::count;

/// The shortest time between two reads of a live range.
const MIN_REFRESH: Duration = Duration::from_secs(30);

/// A live range is read for at most this part of the time.
const REFRESH_FACTOR: u32 = 10;

const MAX_TABLE_ROWS: usize = 1000;
const MAX_RESULT_BYTES: usize = 16 << 20;

pub(super) async fn report(state: &WebState, params: &Params, key: String) -> ApiResult {
    let (asked, range) = (Instant::now(), params.range(0)?);
    let length = range.end() - range.start();
    let earlier = Some((range.start() - length).max(0)..=range.start() - 1);
    let earlier = earlier.filter(|earlier| params.get("compare") == Some("true") && !earlier.is_empty());
    let is_live = params.get("until").is_none();
    let history = History::select(state, params, Search::default()).await?;
    let read = move |stop: &Stop| {
        let started = Instant::now();
        let read_totals = |range, charts_durations| {
            let (collector, coverage) = history.read(range, stop, |logs| {
                let collector = Collector::new(Totals::new(charts_durations), stop.clone());
                Ok((logs.reduce(collector.clone()), collector))
            })?;
            let totals = collector.take();
            totals.check().map_err(|error| {
                Problem::invalid(error).with_help("choose a shorter range, or fewer servers")
            })?;
            Ok((totals, coverage))
        };
        let (totals, mut coverage) = read_totals(&range, true)?;
        let (baseline, of_baseline) =
            earlier.as_ref().map(|earlier| read_totals(earlier, false)).transpose()?.unzip();
        let against = format!("the {} before", time_span(length));
        let mut report = to_report(totals, Some(against.as_str()).zip(baseline));
        of_baseline.into_iter().for_each(|earlier| coverage.add_baseline(earlier));
        report.partial = coverage.is_partial;
        report.gaps = report.gaps.max(coverage.gaps);
        let refresh = MIN_REFRESH.max(started.elapsed() * REFRESH_FACTOR);
        let body = to_body(&object! {
            data: page_data(&report, ""),
            coverage: coverage.to_object(&range),
            refresh_ms: refresh.as_millis() as u64,
        });
        // It expires shortly before the pages ask again.
        let is_kept = is_live && !report.partial && report.records > 0;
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
    let zone = params
        .get("zone")
        .map(|name| DefaultZone::parse(name).ok_or_else(|| Problem::invalid("unknown time zone")));
    let zone = zone.transpose()?;
    let range = params.range(0)?;
    let search = Search::parse(params.get("q").unwrap_or_default())?;
    let query = search.to_query(format, zone)?;
    let mut history = History::select(state, params, search.clone()).await?;
    history.fields.extend_from_slice(query.record_fields());
    let read = move |stop: &Stop| {
        let ((run, out), mut coverage) = history.read(&range, stop, |logs| {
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
            Ok(notes) => coverage.notes.extend(notes.to_texts()),
            Err(QueryError::Write(_)) if is_table => {}
            Err(QueryError::Write(_)) => {
                let problem =
                    Problem::invalid(format!("the result is larger than {} MiB", MAX_RESULT_BYTES >> 20));
                return Err(problem.with_help("choose a shorter range, or run `mcpp query`"));
            }
            Err(error) => return Err(Problem::invalid(error)),
        }
        coverage
            .notes
            .extend((coverage.gaps > 0).then(|| format!("the logs have {}", count(coverage.gaps, "gap"))));
        let bytes = out.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let text = String::from_utf8_lossy(&bytes);
        let rows = text.lines().take_while(|_| is_table);
        let body = to_body(&object! {
            columns: query.columns(),
            rows: Vec::from_iter(rows.map(|row| serde_json::from_str::<&RawValue>(row).expect("a row is JSON"))),
            is_cut: is_cut,
            text: (!is_table).then_some(&text),
            coverage: coverage.to_object(&range),
        });
        Ok((body, Instant::now()))
    };
    state.reads.share(key, read).await
}
