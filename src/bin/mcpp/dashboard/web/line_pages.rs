//! `GET lines` and `GET record`: the lines next to a cursor.
//!
//! Logs cannot be read backwards, so a request reads a window around its cursor, and widens it until the page is full.
//! A search of the archive first tries the whole range, which the index makes cheap for a rare word.

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::StatusCode;

use super::archive::MAX_CLOCK_LEAD;
use super::criteria::Criteria;
use super::full_record::to_full_record;
use super::history::{History, ReadNotes, Source};
use super::line::to_line;
use super::line_scan::{LineCollector, scan};
use super::params::{Cursor, Params, TimeRange};
use super::problem::{ApiResult, Problem, to_body};
use super::protocol::Lines;
use super::read_queue::Stop;
use super::search::Search;
use super::state::WebState;
use mcpp::base::event::{Batch, Event, EventId, HOUR, MINUTE, Nanos, unix_now};

const MAX_LINES: usize = 1000;

/// The lines to find.
#[derive(Clone)]
struct PageRequest<T> {
    /// The older lines are before it, and the newer ones start with it.
    pivot: Cursor,
    older: usize,
    newer: usize,
    /// Its matches are marked.
    search: Arc<Search>,
    describe: fn(&Event<'_>, Cursor, &Search) -> T,
}

/// The nearest lines on each side of the pivot.
struct Page<T> {
    request: PageRequest<T>,
    older: BTreeMap<Cursor, T>,
    newer: BTreeMap<Cursor, T>,
    has_older: bool,
    has_newer: bool,
}

impl<T> Page<T> {
    fn new(request: PageRequest<T>) -> Page<T> {
        Page { request, older: BTreeMap::new(), newer: BTreeMap::new(), has_older: false, has_newer: false }
    }
}

impl<T: Send + 'static> LineCollector for Page<T> {
    fn add(&mut self, batch: &Batch, lines: &[(Cursor, usize)]) {
        let PageRequest { pivot, older, newer, ref search, describe } = self.request;
        let (before, after) = lines.split_at(lines.partition_point(|(cursor, _)| *cursor < pivot));

        // Each loop ends at the first line that is further from the pivot than a full page.
        for &(cursor, index) in before.iter().rev().take_while(|_| older > 0) {
            self.older.insert(cursor, describe(&Event { batch, index }, cursor, search));
            self.has_older |= self.older.len() > older;
            if self.older.len() > older && self.older.pop_first().is_some_and(|(first, _)| first == cursor) {
                break;
            }
        }
        for &(cursor, index) in after.iter().take_while(|_| newer > 0) {
            self.newer.insert(cursor, describe(&Event { batch, index }, cursor, search));
            self.has_newer |= self.newer.len() > newer;
            if self.newer.len() > newer && self.newer.pop_last().is_some_and(|(last, _)| last == cursor) {
                break;
            }
        }
    }
}

/// A page that ends its read when it overflows, or when its request has ended.
struct SinglePage<T> {
    page: Page<T>,
    read_stop: Stop,
    request_stop: Stop,
}

impl<T: Send + 'static> LineCollector for SinglePage<T> {
    fn add(&mut self, batch: &Batch, lines: &[(Cursor, usize)]) {
        self.page.add(batch, lines);
        if self.page.has_older || self.page.has_newer || *self.request_stop.borrow() {
            self.read_stop.send_replace(true);
        }
    }
}

/// Reads all lines of `range`; `None` if they are more than a page, or the read fails.
fn read_single_page<T: Clone + Send + 'static>(
    history: &History,
    request: &PageRequest<T>,
    range: &TimeRange,
    stop: &Stop,
) -> Option<(Page<T>, ReadNotes)> {
    let read_stop = Stop::new(false);
    let new_page = || SinglePage {
        page: Page::new(request.clone()),
        read_stop: read_stop.clone(),
        request_stop: stop.clone(),
    };

    let (single, notes) = scan(history, range, &read_stop, new_page).ok()?;
    let is_whole = !*read_stop.borrow();
    is_whole.then_some((single.page, notes))
}

/// The next window: a minute, an hour, and then days. An archive's grows slowly, because its index makes a window
/// without matches cheap, while one with a month of matches is not.
fn widen(window: Nanos, source: &Source) -> Nanos {
    let factor = if matches!(source, Source::Archive(_)) && window >= HOUR { 4 } else { 60 };
    window.saturating_mul(factor)
}

fn read_page<T: Clone + Send + 'static>(
    history: &History,
    request: &PageRequest<T>,
    range: &TimeRange,
    stop: &Stop,
) -> Result<(Page<T>, ReadNotes), Problem> {
    let (since, until) = range.clone().into_inner();
    let centre = request.pivot.0.clamp(since, until);
    let start = if request.older > 0 { since } else { centre };
    let end = if request.newer > 0 { until } else { centre };
    if history.searches_archive()
        && let Some(all) = read_single_page(history, request, &(start..=end), stop)
    {
        return Ok(all);
    }

    let (first_window, times) = match &history.source {
        Source::Files(recording) => (recording.first_window(), recording.times()),
        Source::Archive(_) | Source::Containers(_) => (MINUTE, None),
    };
    let (first, last) = times.unwrap_or((0, unix_now()));

    let mut back = if request.older > 0 { first_window } else { 0 };
    let mut ahead = match history.source {
        _ if request.newer == 0 => 0,
        // A container's log is read to its end in any case.
        Source::Containers(_) => Nanos::MAX,
        Source::Archive(_) | Source::Files(_) => first_window,
    };
    loop {
        // Hardly any lines are beyond the known times, so a window that reaches those takes the rest too.
        let start = Some(centre.min(last) - back)
            .filter(|start| *start > first)
            .map_or(since, |start| start.max(since));
        let end = Some(centre.max(first).saturating_add(ahead))
            .filter(|end| *end < last)
            .map_or(until, |end| end.min(until));
        let (page, notes) = scan(history, &(start..=end), stop, || Page::new(request.clone()))?;

        let lacks_older = request.older > 0 && !page.has_older && start > since;
        let lacks_newer = request.newer > 0 && !page.has_newer && end < until;
        if !lacks_older && !lacks_newer {
            return Ok((page, notes));
        }
        if *stop.borrow() {
            return Err(Problem::unavailable(
                notes.losses.first().map_or("the read has ended early", String::as_str),
            ));
        }
        back = if lacks_older { widen(back, &history.source) } else { back };
        ahead = if lacks_newer { widen(ahead, &history.source) } else { ahead };
    }
}

pub(super) async fn lines(state: &WebState, params: &Params) -> ApiResult {
    let limit = params.get("limit").map_or(Some(MAX_LINES), |text| text.parse().ok());
    let limit = limit.filter(|limit| (1..=MAX_LINES).contains(limit));
    let limit =
        limit.ok_or_else(|| Problem::invalid(format!("limit: write a number from 1 to {MAX_LINES}")))?;
    let (pivot, older) = match [params.cursor("before")?, params.cursor("after")?, params.cursor("around")?] {
        [before, None, None] => (before.unwrap_or((Nanos::MAX, EventId(0))), limit),
        [None, Some((time, id)), None] => ((time, EventId(id.0.saturating_add(1))), 0),
        [None, None, Some(around)] => (around, limit / 2),
        _ => return Err(Problem::invalid("give only one of before, after and around")),
    };

    let criteria = Criteria::for_lines(params)?;
    let search = Arc::new(criteria.search.clone());
    let request = PageRequest { pivot, older, newer: limit - older, search, describe: to_line };
    // Without an end, the latest lines include those of a clock that is ahead, as the live log does.
    let range = state.range(params, MAX_CLOCK_LEAD)?;
    let shown = state.range(params, 0).unwrap_or(range.clone());
    let mut history = History::select(state, params, criteria).await?;
    let is_first_page = pivot.0 == Nanos::MAX;
    let has_field_terms = is_first_page && history.watch_term_fields();

    let read = move |stop: &Stop| {
        let (page, mut notes) = read_page(&history, &request, &range, stop)?;
        // A term also finds its own text, so a missing field explains only an empty result.
        if has_field_terms && !page.older.is_empty() {
            notes.omit_unknown_fields();
        }
        Ok(to_body(&Lines {
            lines: page.older.into_values().chain(page.newer.into_values()).collect(),
            has_older: page.has_older,
            has_newer: page.has_newer,
            coverage: notes.to_coverage(&shown),
        }))
    };
    state.reads.run(read).await
}

pub(super) async fn record(state: &WebState, params: &Params) -> ApiResult {
    let pivot = params.cursor("at")?.ok_or_else(|| Problem::invalid("name the line with `at`"))?;
    let search = Arc::new(Search::from_params(params));
    let request = PageRequest {
        pivot,
        older: 0,
        newer: 1,
        search,
        describe: |event, _, search| to_full_record(event, search),
    };

    let history = History::select(state, params, Criteria::default()).await?;
    let (page, _) =
        state.reads.run(move |stop| read_page(&history, &request, &(pivot.0..=pivot.0), stop)).await?;
    page.newer.get(&pivot).map(to_body).ok_or_else(|| {
        Problem::new(StatusCode::NOT_FOUND, "the history does not have this line")
            .with_help("its log may be rotated or removed")
    })
}
