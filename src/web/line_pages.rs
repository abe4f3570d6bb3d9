//! `GET lines` and `GET record`: the lines next to a cursor.
//!
//! Logs cannot be read backwards, so a request reads a window around its cursor, and widens it until the page is full.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hyper::StatusCode;
use serde_json::value::RawValue;

use super::archive::MAX_CLOCK_LEAD;
use super::history::{Coverage, History};
use super::line::{self, Cursor};
use super::params::{Params, TimeRange};
use super::problem::{ApiResult, Problem, to_body};
use super::read_queue::Stop;
use super::search::Search;
use super::state::WebState;
use crate::config::units::parse_time;
use crate::config::{Diags, Settings};
use crate::event::reducer::{AnyAggregate, Reducer};
use crate::event::{Batch, Event, EventId, MINUTE, NO_TIME, Nanos, SECOND, Schema, json, unix_now};
use crate::fleet::snapshot::log_line::text_of;
use crate::lexer::export_line::parse_id;
use crate::output::{SendError, SummarySink};
use crate::sinks::file::parse_sequence;
use crate::text::human::clean;
use crate::text::json_yaml::object;
use crate::text::ndjson;
use crate::text::template::write_value;
use crate::wording::count;

const MAX_LINES: usize = 1000;

/// The factor by which a window grows: a minute, an hour, and then days.
const WINDOW_GROWTH: Nanos = 60;

/// Reading starts this much earlier, so that a window does not begin inside a traceback.
const LEAD: Nanos = 10 * SECOND;

/// The lines to find.
#[derive(Clone, Copy)]
struct PageRequest {
    /// The older lines are before it, and the newer ones start with it.
    pivot: Cursor,
    older: usize,
    newer: usize,
    encode: fn(&Event<'_>, Cursor, &mut Vec<u8>),
}

/// The nearest lines on each side of the pivot.
#[derive(Default)]
struct Page {
    older: BTreeMap<Cursor, Vec<u8>>,
    newer: BTreeMap<Cursor, Vec<u8>>,
    has_older: bool,
    has_newer: bool,
    /// Records without a place in the order.
    untimed: u64,
}

/// Collects a page. Adding a line twice has no effect, so lanes add to it directly.
#[derive(Clone)]
struct PageSink {
    request: PageRequest,
    window: TimeRange,
    is_archived: bool,
    page: Arc<Mutex<Page>>,
}

impl PageSink {
    fn page(&self) -> MutexGuard<'_, Page> {
        self.page.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sorted cursors of a batch's lines in the window, each with its row.
    fn cursors(&self, batch: &Batch) -> Vec<(Cursor, usize)> {
        let (mut all, mut time) = (Vec::new(), batch.previous_time);
        for (index, row) in batch.rows.iter().enumerate() {
            time = [row.engine_time, row.timestamp].into_iter().find(|own| *own != NO_TIME).unwrap_or(time);
            if row.alive() && time == NO_TIME {
                self.page().untimed += 1;
            } else if row.alive() && self.window.contains(&time) {
                let stored = self.is_archived.then(|| batch.text.stored(row.raw));
                let number = stored.and_then(parse_sequence).unwrap_or(row.position);
                let id = stored.and_then(parse_id).map_or_else(|| EventId::from_row(batch, row), EventId);
                all.push(((time, line::line_id(number, id)), index));
            }
        }
        all.sort_unstable();
        all
    }
}

impl Reducer for PageSink {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let PageRequest { pivot, older, newer, encode } = self.request;
        let encoded = |cursor, index| {
            let mut json = Vec::new();
            encode(&Event { batch, index }, cursor, &mut json);
            json
        };
        let all = self.cursors(batch);
        let (before, after) = all.split_at(all.partition_point(|(cursor, _)| *cursor < pivot));
        let page = &mut *self.page();
        // Each loop ends at the first line that is further from the pivot than a full page.
        for &(cursor, index) in before.iter().rev().take_while(|_| older > 0) {
            page.older.insert(cursor, encoded(cursor, index));
            page.has_older |= page.older.len() > older;
            if page.older.len() > older && page.older.pop_first().is_some_and(|(first, _)| first == cursor) {
                break;
            }
        }
        for &(cursor, index) in after.iter().take_while(|_| newer > 0) {
            page.newer.insert(cursor, encoded(cursor, index));
            page.has_newer |= page.newer.len() > newer;
            if page.newer.len() > newer && page.newer.pop_last().is_some_and(|(last, _)| last == cursor) {
                break;
            }
        }
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl SummarySink for PageSink {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn finish(&self, _: &AnyAggregate) -> Result<(), SendError> {
        Ok(())
    }
}

fn read_page(
    history: &History,
    request: PageRequest,
    range: &TimeRange,
    stop: &Stop,
) -> Result<(Page, Coverage), Problem> {
    let (since, until) = (*range.start(), *range.end());
    let centre = request.pivot.0.clamp(since, until);
    let [mut back, mut ahead] =
        [request.older, request.newer].map(|lines| if lines > 0 { MINUTE } else { 0 });
    // A container's log is read to its end in any case.
    if history.archive.is_none() && request.newer > 0 {
        ahead = Nanos::MAX;
    }
    loop {
        let (start, end) =
            (since.max(centre.min(unix_now()) - back), until.min(centre.saturating_add(ahead)));
        let (sink, coverage) = history.read(&((start - LEAD).max(0)..=end), stop, |logs| {
            let sink = PageSink {
                request,
                window: start..=end,
                is_archived: history.archive.is_some(),
                page: Arc::default(),
            };
            Ok((logs.reduce(sink.clone()), sink))
        })?;
        let page = std::mem::take(&mut *sink.page());
        let lacks_older = request.older > 0 && !page.has_older && start > since;
        let lacks_newer = request.newer > 0 && !page.has_newer && end < until;
        if !lacks_older && !lacks_newer {
            return Ok((page, coverage));
        }
        if *stop.borrow() {
            return Err(Problem::unavailable(
                coverage.notes.first().map_or("the read has ended early", String::as_str),
            ));
        }
        back = back.saturating_mul(if lacks_older { WINDOW_GROWTH } else { 1 });
        ahead = ahead.saturating_mul(if lacks_newer { WINDOW_GROWTH } else { 1 });
    }
}

/// Parses `TIME_ID`, or a time alone, which precedes its lines.
fn parse_cursor(params: &Params, name: &'static str) -> Result<Option<Cursor>, Problem> {
    let parse = |text: &str| {
        let (time, id) =
            text.split_once('_').map_or((text, Some(EventId(0))), |(time, id)| (time, EventId::parse(id)));
        let cursor = parse_time(time, true).filter(|time| *time >= 0).zip(id);
        cursor.ok_or_else(|| {
            Problem::invalid(format!("{name}: not the place of a line")).with_help("copy the whole link")
        })
    };
    params.get(name).map(parse).transpose()
}

pub(super) async fn lines(state: &WebState, params: &Params) -> ApiResult {
    let limit = params.get("limit").map_or(Some(MAX_LINES), |text| text.parse().ok());
    let limit = limit.filter(|limit| (1..=MAX_LINES).contains(limit));
    let limit =
        limit.ok_or_else(|| Problem::invalid(format!("limit: write a number from 1 to {MAX_LINES}")))?;
    let (pivot, older) = match [
        parse_cursor(params, "before")?,
        parse_cursor(params, "after")?,
        parse_cursor(params, "around")?,
    ] {
        [before, None, None] => (before.unwrap_or((Nanos::MAX, EventId(0))), limit),
        [None, Some((time, id)), None] => ((time, EventId(id.0.saturating_add(1))), 0),
        [None, None, Some(around)] => (around, limit / 2),
        _ => return Err(Problem::invalid("give only one of before, after and around")),
    };
    let request = PageRequest { pivot, older, newer: limit - older, encode: line::encode };
    // Without an end, the latest lines include those of a clock that is ahead, as the live log does.
    let (range, shown) = (params.range(MAX_CLOCK_LEAD)?, params.range(0));
    let history =
        History::select(state, params, Search::parse(params.get("q").unwrap_or_default())?.for_lines()?)
            .await?;
    let read = move |stop: &Stop| {
        let (page, mut coverage) = read_page(&history, request, &range, stop)?;
        if page.untimed > 0 {
            coverage.notes.insert(format!(
                "the list lacks {} without a time; `| head 100` shows such records",
                count(page.untimed, "record")
            ));
        }
        let all = page.older.values().chain(page.newer.values());
        let range = shown.unwrap_or(range);
        Ok(to_body(&object! {
            lines: Vec::from_iter(all.map(|json| serde_json::from_slice::<&RawValue>(json).expect("a line is JSON"))),
            has_older: page.has_older,
            has_newer: page.has_newer,
            coverage: coverage.to_object(&range),
        }))
    };
    state.reads.run(read).await
}

pub(super) async fn record(state: &WebState, params: &Params) -> ApiResult {
    let pivot = parse_cursor(params, "at")?.ok_or_else(|| Problem::invalid("name the line with `at`"))?;
    let request = PageRequest { pivot, older: 0, newer: 1, encode: encode_in_full };
    let history = History::select(state, params, Search::default()).await?;
    let (mut page, _) =
        state.reads.run(move |stop| read_page(&history, request, &(pivot.0..=pivot.0), stop)).await?;
    page.newer.remove(&pivot).map(Into::into).ok_or_else(|| {
        Problem::new(StatusCode::NOT_FOUND, "the history does not have this line")
            .with_help("its log may be rotated or removed")
    })
}

fn encode_in_full(event: &Event<'_>, _: Cursor, out: &mut Vec<u8>) {
    let (mut export, mut fields) = (Vec::new(), Vec::new());
    ndjson::encode(event, None, &mut export);
    json::members(&export, |member| {
        let mut value = Vec::new();
        write_value(json::as_value(&export, member), &mut value);
        fields.push([&*json::key_of(&export, member), &value].map(|text| clean(text, false).into_owned()));
    });
    out.extend(to_body(&object! { text: text_of(event), fields: fields }));
}
