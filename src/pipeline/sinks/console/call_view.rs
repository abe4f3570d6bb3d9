//! The `calls` format: combines the records that count a call, its failure and its duration into one line.
//!
//! * Events carry no call id, so records are paired by container, tool and time. Only the display depends on this.
//! * Lines keep the order and the time of their first records.
//! * An incomplete line waits for at most [`MAX_DELAY`] and [`MAX_CALLS`] calls. A later outcome gets a second line.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::base::event::{Event, NO_TIME, Nanos, SECOND};
use crate::base::text::human::CallLine;
use crate::pipeline::sinks::shared::Frame;

use super::view::{Emit, TaggedBody, View};

/// How long an incomplete line waits for further records.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Number of recent calls that a record may belong to.
const MAX_CALLS: usize = 512;

/// Maximum time between records that nothing but their closeness connects.
const NEAR: Nanos = 2 * SECOND;

/// Maximum time between a call and an error, if the log does not show whether the call was still running.
const FAR: Nanos = 30 * SECOND;

/// Appends the facts of an event.
pub(super) fn tag(event: &Event<'_>, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &CallLine::from_event(event)).expect("plain fields serialise into memory");
}

/// The recent calls, oldest first.
#[derive(Default)]
pub(super) struct CallView {
    calls: VecDeque<RecentCall>,
    /// Number of leading calls that have been emitted.
    shown: usize,
}

struct RecentCall {
    container: u64,
    frame: Frame,
    header: Vec<u8>,
    line: CallLine,
    /// Whether the line combines several records.
    is_merged: bool,
    due: Instant,
}

impl RecentCall {
    /// Whether no further record is expected. A server that logs each fact separately may log the error last.
    fn is_complete(&self) -> bool {
        (self.line.failed || !self.is_merged)
            && self.line.counts_call
            && self.line.ended
            && self.line.answered
    }

    /// Ranks this call as the owner of a record, lowest first. `None` if the record cannot belong to it.
    fn distance(&self, record: &CallLine, time: Nanos) -> Option<(bool, u64)> {
        let line = &self.line;
        if line.counts_call && record.counts_call
            || line.counts_error && record.counts_error
            || line.duration.is_some() && record.duration.is_some()
            || line.name != record.name && !line.name.is_empty() && !record.name.is_empty()
        {
            return None;
        }
        let has_times = time != NO_TIME && self.frame.time != NO_TIME;
        let elapsed = if has_times { time.saturating_sub(self.frame.time) } else { 0 };
        let is_within = |limit| elapsed.saturating_abs() <= limit;
        let fits = if record.counts_call {
            let succeeded = record.ended && record.answered && !record.failed;
            line.failed && !succeeded && is_within(if record.failed { FAR } else { NEAR })
        } else if record.counts_error && line.answered {
            // A record that counted the call and its duration at once also gave its outcome.
            (line.failed || self.is_merged) && is_within(NEAR)
        } else if record.counts_error {
            !line.ended || is_within(FAR)
        } else {
            record.duration.is_some() || !line.ended
        };
        let disagrees = if record.counts_error {
            line.answered && !line.failed
        } else {
            record.ended && line.failed != record.failed
        };
        fits.then(|| (disagrees, elapsed.abs_diff(record.duration.unwrap_or(0))))
    }

    fn emit(&self, frame: &Frame, emit: Emit<'_>) {
        let mut draft = self.header.clone();
        self.line.write(&mut draft);
        emit(frame, &draft);
    }
}

impl CallView {
    /// Index of the call that a record belongs to.
    fn owner(&self, container: u64, record: &CallLine, time: Nanos) -> Option<usize> {
        let own = self.calls.iter().enumerate().filter(|(_, call)| call.container == container);
        // Among equals, an error follows its call directly, whereas responses arrive in the order of their requests.
        let order = |at| if record.counts_error { MAX_CALLS - at } else { at };
        let ranked = own.filter_map(|(at, call)| Some((call.distance(record, time)?, order(at), at)));
        ranked.min().map(|(.., at)| at)
    }

    /// Emits waiting lines in order, as long as they are complete or due.
    fn emit_ready(&mut self, is_due: impl Fn(&RecentCall) -> bool, emit: Emit<'_>) {
        while let Some(call) = self.calls.get(self.shown).filter(|call| call.is_complete() || is_due(call)) {
            call.emit(&call.frame, emit);
            self.shown += 1;
        }
    }
}

impl View for CallView {
    fn push(&mut self, frame: &Frame, tagged: TaggedBody<'_>, emit: Emit<'_>) {
        let Ok(line) = serde_json::from_slice::<CallLine>(tagged.tag) else { return };
        let counts = line.counts_call || line.counts_error || line.duration.is_some();
        if line.running && !counts {
            self.emit_ready(|_| true, emit);
            let mut draft = tagged.body.to_vec();
            line.write(&mut draft);
            return emit(frame, &draft);
        }
        if !counts && !line.ended {
            return;
        }
        if let Some(at) = self.owner(tagged.container, &line, frame.time) {
            let call = &mut self.calls[at];
            let is_news = !call.line.failed && (line.failed || line.answered && !call.line.answered);
            call.line.merge(line);
            call.is_merged = true;
            if at < self.shown && is_news {
                call.emit(frame, emit);
            }
        } else if counts {
            let (header, due) = (tagged.body.to_vec(), Instant::now() + MAX_DELAY);
            self.calls.push_back(RecentCall {
                container: tagged.container,
                frame: *frame,
                header,
                line,
                is_merged: false,
                due,
            });
        }
        if self.calls.len() > MAX_CALLS
            && let Some(oldest) = self.calls.pop_front()
        {
            match self.shown {
                0 => oldest.emit(&oldest.frame, emit),
                _ => self.shown -= 1,
            }
        }
        self.emit_ready(|_| false, emit);
    }

    fn flush(&mut self, now: Option<Instant>, emit: Emit<'_>) {
        self.emit_ready(|call| now.is_none_or(|now| call.due <= now), emit);
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.calls.get(self.shown).map(|call| call.due)
    }
}
