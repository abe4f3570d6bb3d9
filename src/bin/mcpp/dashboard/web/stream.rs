//! `GET stream`: the changes of the rows, and live lines, as server-sent events.
//!
//! An event is built only when the connection can take it. A stalled browser therefore costs one full queue.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::{BodyExt as _, StreamBody};
use hyper::StatusCode;
use hyper::body::{Bytes, Frame};
use hyper::header::HeaderValue;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::criteria::Criteria;
use super::filter::LineFilter;
use super::params::Params;
use super::problem::{Problem, to_body};
use super::protocol::{FleetEvent, Skipped};
use super::rows::RowSet;
use super::state::WebState;
use super::viewers::LineViewer;
use crate::analyze::report::Timestamp;
use mcpp::base::event::unix_now;
use mcpp::base::net::http_server::{ServerResponse, response};

/// With the queues' limit, this bounds the memory for stalled browsers.
const MAX_STREAMS: usize = 64;

/// The least time between two events with lines. With a reader's own wait, it keeps a line's delay within 100 ms.
const LINES_INTERVAL: Duration = Duration::from_millis(40);

/// With the time until the next snapshot, this keeps events under 5 seconds apart.
const HEARTBEAT: Duration = Duration::from_secs(4);

pub(super) fn open(
    state: &WebState,
    params: &Params,
    sign_out: impl Future<Output = ()> + Send + 'static,
) -> Result<ServerResponse, Problem> {
    if state.rows.receiver_count() >= MAX_STREAMS {
        return Err(
            Problem::unavailable(format!("{MAX_STREAMS} pages are open")).with_help("close or hide one")
        );
    }
    let mut rows = state.rows.subscribe();
    if state.rows.receiver_count() == 1 {
        state.update();
    }
    rows.mark_changed();
    let mut stream = EventStream { rows, sent: RowSet::default(), sent_at: None, viewer: None };
    if let Some(after) = params.time("after", unix_now())? {
        let live = state.live();
        let lag = live.engines.iter().map(|engine| engine.watch.state().clock_offset).fold(0, i64::min);
        stream.viewer = Some(state.viewers.attach(LineViewer {
            filter: LineFilter::new(&live, params, Criteria::for_lines(params)?)?,
            after: after.saturating_add(lag),
            has_archive: state.archive().is_some(),
            queue: Mutex::default(),
            has_lines: Notify::new(),
        }));
    }
    let frames = futures_util::stream::unfold(stream, async |mut stream| {
        Some((Ok(Frame::data(stream.next().await?)), stream))
    });
    let frames = futures_util::StreamExt::take_until(frames, sign_out);
    let mut response =
        response(StatusCode::OK, "text/event-stream", "").map(|_| StreamBody::new(frames).boxed_unsync());
    // nginx would hold the events back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

struct EventStream {
    rows: watch::Receiver<RowSet>,
    /// The rows that the browser has.
    sent: RowSet,
    sent_at: Option<Instant>,
    viewer: Option<Arc<LineViewer>>,
}

/// Appends an event. JSON has no raw newline, so it is one line of data.
fn write_event(name: &str, parts: &[&[u8]], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("event: {name}\ndata: ").as_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.extend_from_slice(b"\n\n");
}

impl EventStream {
    /// Waits for the next events.
    async fn next(&mut self) -> Option<Bytes> {
        let mut out = Vec::new();
        let earliest = tokio::time::Instant::now() + LINES_INTERVAL;
        while out.is_empty() {
            let lines = async {
                let Some(viewer) = &self.viewer else { return std::future::pending().await };
                tokio::time::sleep_until(earliest).await;
                viewer.has_lines.notified().await;
            };
            tokio::select! {
                changed = self.rows.changed() => changed.ok().map(|()| self.write_rows(&mut out))?,
                () = lines => {}
            }
            self.write_lines(&mut out);
        }
        Some(out.into())
    }

    fn write_rows(&mut self, out: &mut Vec<u8>) {
        let new = self.rows.borrow_and_update().clone();
        let Some(summary) = new.summary.clone() else { return };
        let old = std::mem::replace(&mut self.sent, new.clone());
        let known: HashMap<_, _> = old.rows.iter().map(|(key, row)| (key, row.get())).collect();
        let changed = new.rows.iter().filter(|(key, row)| known.get(key) != Some(&row.get()));
        let changed = Vec::from_iter(changed.map(|(_, row)| row.clone()));
        let [before, order] = [&old, &new].map(|set| Vec::from_iter(set.rows.iter().map(|(key, _)| key)));
        let order = Some(order).filter(|order| *order != before || self.sent_at.is_none());
        let is_due = self.sent_at.is_none_or(|time| time.elapsed() >= HEARTBEAT);
        if is_due || order.is_some() || !changed.is_empty() || to_body(&new.summary) != to_body(&old.summary)
        {
            let order = order.map(|keys| keys.into_iter().cloned().collect());
            let event = FleetEvent { now: Timestamp(new.now), rows: changed, order, summary };
            write_event("fleet", &[&to_body(&event)], out);
            self.sent_at = Some(Instant::now());
        }
    }

    fn write_lines(&self, out: &mut Vec<u8>) {
        let Some(queue) = self.viewer.as_ref().map(|viewer| std::mem::take(&mut *viewer.queue())) else {
            return;
        };
        if let Some(lines) = queue.lines.strip_suffix(b",") {
            write_event("lines", &[b"[", lines, b"]"], out);
        }
        if let Some((from, to)) = queue.dropped_times.0 {
            let event = Skipped { count: queue.dropped, from: Timestamp(from), to: Timestamp(to) };
            write_event("skipped", &[&to_body(&event)], out);
        }
    }
}
