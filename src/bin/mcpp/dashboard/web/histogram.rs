//! `GET histogram`: the selected lines over time, by level.

use std::collections::BTreeSet;
use std::time::Instant;

use super::archive::MAX_CLOCK_LEAD;
use super::criteria::Criteria;
use super::history::History;
use super::line::UNTIMED;
use super::line_scan::{LineCollector, scan};
use super::params::{Cursor, Params};
use super::problem::{ApiResult, to_body};
use super::protocol::Histogram;
use super::read_queue::{Stop, refresh_interval};
use super::server_name::report_name;
use super::state::WebState;
use crate::analyze::timeline::Timeline;
use mcpp::base::event::{Batch, Event, SECOND};
use mcpp::mcp::calls::counts::Merge;

/// The page joins them to bars.
const MAX_BUCKETS: usize = 800;

const MAX_SERVERS: usize = 2000;

/// By [`Level`](mcpp::base::event::Level); 0 is no level.
#[derive(Default)]
struct LevelCounts([u64; 7]);

impl Merge for LevelCounts {
    fn merge(&mut self, other: LevelCounts) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

struct LineCounts {
    times: Timeline<LevelCounts>,
    totals: LevelCounts,
    servers: BTreeSet<String>,
}

impl LineCounts {
    fn new() -> LineCounts {
        LineCounts { times: Timeline::new(SECOND), totals: LevelCounts::default(), servers: BTreeSet::new() }
    }
}

impl LineCollector for LineCounts {
    fn add(&mut self, batch: &Batch, lines: &[(Cursor, usize)]) {
        let mut is_named = vec![false; batch.origins.len()];
        for &((time, _), index) in lines {
            let row = &batch.rows[index];
            let level = row.level.map_or(0, |level| level as usize);
            self.totals.0[level] += 1;
            if time >= UNTIMED {
                self.times.at(time).0[level] += 1;
                self.times.limit(MAX_BUCKETS);
            }

            let origin = usize::from(row.origin);
            if !is_named[origin] && self.servers.len() < MAX_SERVERS {
                is_named[origin] = true;
                self.servers.insert(report_name(&Event { batch, index }));
            }
        }
    }
}

pub(super) async fn histogram(state: &WebState, params: &Params, key: String) -> ApiResult {
    let range = state.range(params, MAX_CLOCK_LEAD)?;
    let shown = state.range(params, 0).unwrap_or(range.clone());
    let history = History::select(state, params, Criteria::for_lines(params)?).await?;

    let read = move |stop: &Stop| {
        let started = Instant::now();
        let (counts, notes) = scan(&history, &range, stop, LineCounts::new)?;
        let step = counts.times.step();
        let body = to_body(&Histogram {
            step_ms: step / (SECOND / 1000),
            buckets: counts.times.buckets().iter().map(|(start, counts)| (start / step, counts.0)).collect(),
            totals: counts.totals.0,
            servers: Vec::from_iter(counts.servers),
            coverage: notes.to_coverage(&shown),
            refresh_ms: refresh_interval(started).as_millis() as u64,
        });
        Ok((body, Instant::now()))
    };
    state.reads.share(key, read).await
}
