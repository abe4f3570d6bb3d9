//! `GET sessions`: the runs of `mcpp sessions` over a range.

use std::time::Instant;

use hyper::StatusCode;

use super::criteria::Criteria;
use super::history::History;
use super::params::Params;
use super::problem::{ApiResult, Problem, to_body};
use super::protocol::{SessionList, SessionSummary, SessionText};
use super::read_queue::Stop;
use super::state::WebState;
use crate::analyze::sessions::evidence::EvidenceCollector;
use crate::analyze::sessions::{
    SessionCollector, SessionError, SessionFilter, SessionRow, SessionSelector, text,
};
use crate::analyze::text::TextStyle;
use mcpp::base::event::time_resolution::DefaultZone;

const MAX_ROWS: usize = 200;

fn to_problem(error: SessionError) -> Problem {
    match error {
        SessionError::Unknown => Problem::new(StatusCode::NOT_FOUND, "this range has no such session")
            .with_help("choose a longer one"),
        SessionError::Ambiguous(_) => Problem::invalid(error),
        SessionError::Spill(_) => Problem::unavailable(error.to_string()),
    }
}

fn to_summary(row: SessionRow) -> SessionSummary {
    let SessionRow {
        id, shown_digits, client, user, start, end, calls, failed, repeats, response_bytes, ..
    } = row;
    SessionSummary {
        id,
        shown_digits,
        client,
        user,
        is_inferred: row.inferred,
        start,
        end,
        calls,
        failed,
        repeats,
        response_bytes,
    }
}

pub(super) async fn sessions(state: &WebState, params: &Params, key: String) -> ApiResult {
    let (range, zone) = (state.range(params, 0)?, params.zone()?.unwrap_or(DefaultZone::Fixed(0)));
    let selector = params.get("id").map(|id| SessionSelector::new(id, None, None));
    let filter = SessionFilter { has_failed: params.get("failed") == Some("true"), user: None };
    let history = History::select(state, params, Criteria::default()).await?;

    let read = move |stop: &Stop| {
        let (collector, mut notes) = history.read(&range, stop, |logs| {
            let collector = SessionCollector::new(selector.clone());
            Ok((logs.reduce(collector.clone()), collector))
        })?;
        if selector.is_none() {
            let (rows, counts) = collector.latest(&filter, MAX_ROWS).map_err(to_problem)?;
            notes.add_gaps();
            let list = SessionList {
                rows: rows.into_iter().map(to_summary).collect(),
                total: counts.selected,
                notes: counts.to_notes(&filter),
                coverage: notes.to_coverage(&range),
            };
            return Ok((to_body(&list), Instant::now()));
        }

        let mut detail = collector.detail().map_err(to_problem)?;
        if detail.has_failed_calls() {
            let evidence;
            (evidence, notes) = history.read(&range, stop, |logs| {
                let evidence = EvidenceCollector::new(detail.clone());
                Ok((logs.reduce(evidence.clone()), evidence))
            })?;
            detail = evidence.take();
        }
        notes.add_gaps();
        let text = text::detail(&detail, zone, TextStyle { top: MAX_ROWS, width: None, colours: false });
        Ok((to_body(&SessionText { text, coverage: notes.to_coverage(&range) }), Instant::now()))
    };
    state.reads.share(key, read).await
}
