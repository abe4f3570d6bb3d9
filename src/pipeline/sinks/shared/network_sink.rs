//! The trait for network sinks: encoding in the lane, single send attempts, and a result per event.
//!
//! * A sink defines how to encode an event, build a request and interpret the response. [`delivery`](super::delivery)
//!   handles everything else: batching, retries, concurrency, timeouts, dead letters, spooling and health.
//! * A request consists of frames of one group, so any part of it can be resent, split off or dead-lettered.
//! * An ambiguous response is [`RequestError::Retryable`], because a duplicate is better than a loss.
//! * A request is a list of frame ranges. Nothing is copied until the sink builds the body.
//! * Routing data (topic, key, index, labels) is in the frame's *header*, which delivery, the spool and dead letters
//!   treat as opaque.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;

use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, EventId, EventKey, FieldDemand, Schema};
use crate::base::telemetry::error_chain;

use super::delivery_settings::DeliveryOptions;
use super::request_body::RequestBody;
use super::{EventInterest, Frame, FrameResult, SendError};

pub mod in_flight;

use in_flight::InFlightBatch;

/// A sink that sends events over a network.
pub trait NetworkSink: Send + Sync {
    /// Validates the sink against the schema of its input.
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags);

    /// Whether the sink sends this event. Other events are dropped and counted as filtered. CPU only; runs in the lane.
    fn accepts(&self, _event: &Event<'_>) -> bool {
        true
    }

    /// Appends an event's sink-specific header and its body to a chunk. CPU only; runs in the lane.
    fn encode(&self, event: Event<'_>, chunk: &mut super::Chunk);

    /// Called when a batch's chunk is complete. The second argument is the lowest key that was read but may still
    /// arrive later, for sinks that number their output. CPU only; runs in the lane.
    fn seal(&self, _chunk: &mut super::Chunk, _first_pending: Option<EventKey>) {}

    /// Default batching and retry options, and how the destination behaves. Must be cheap.
    fn delivery(&self) -> DeliveryOptions;

    /// Prepares the client. Called once, inside the runtime, before anything else. Does not connect, so that a pipeline
    /// can start while the destination is down.
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    /// The indices of some of a request's frames, if they must be sent before the others, in a request of their own.
    fn first_part(&self, _request: &Request) -> Option<Vec<usize>> {
        None
    }

    /// Builds a request body. Retries reuse the body, unless many requests wait.
    fn build_body(&self, request: &Request) -> Result<RequestBody, String>;

    /// Sends a request once and interprets the response. The caller applies the timeout.
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>>;

    /// Tests the address and credentials without sending an event. Returns a description of the server, such as
    /// `OpenSearch 2.19.1`.
    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>>;

    /// Closes connections after delivery has finished or was aborted.
    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Renders a frame as JSON for a dead letter. Override this if the body is not the event's JSON.
    fn dead_letter_body<'a>(&self, frame: &RequestFrame<'a>) -> Cow<'a, [u8]> {
        Cow::Borrowed(frame.body)
    }

    /// Describes where a frame would go, such as its `index`, or why the client would reject it. Performs no I/O.
    fn preview(
        &self,
        _group: &str,
        _frame: &RequestFrame<'_>,
    ) -> Result<Vec<(&'static str, String)>, String> {
        Ok(Vec::new())
    }

    /// The fields that the sink writes or reads.
    fn demand(&self) -> FieldDemand {
        FieldDemand::all()
    }

    /// Which events the sink needs.
    fn wants(&self) -> EventInterest {
        EventInterest::Everything
    }

    /// The group's name in messages, such as an index or a tenant. Never a URL or a header, which may contain secrets.
    fn group_name(&self, _group: &str, _frame: &RequestFrame<'_>) -> Option<String> {
        None
    }

    /// Key of the events within a request group that fail together, such as the documents of one index. They are
    /// retried separately from the rest of the request.
    fn retry_group<'a>(&self, _frame: &RequestFrame<'a>) -> &'a [u8] {
        b""
    }
}

/// The destination's response to a request that it processed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkResponse {
    /// Every frame is stored.
    AllStored,
    /// One result per frame, in order. If all are busy, the request counts as failed; use [`RequestError::Retryable`] to
    /// give a reason.
    Each {
        /// The result of each frame.
        results: Vec<FrameResult>,
        /// The requested delay before busy frames are retried.
        after: Option<Duration>,
    },
    /// The destination stored the first frames and stopped at an invalid one. The others are resent without backoff: the
    /// next frame alone, so that only its own rejection makes it a dead letter.
    Stopped {
        /// The number of stored frames: at least one, and not all.
        stored: usize,
    },
}

/// Why a request failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// A transient error: connection, timeout, 408, 425, 429, 5xx. The same request is retried.
    #[error("{reason}")]
    Retryable {
        /// The error message.
        reason: String,
        /// The requested retry delay; zero if the destination throttled without giving one. `None` if it did not
        /// throttle, in which case the request may be at fault.
        after: Option<Duration>,
    },
    /// A server error (500), caused by the server or by a poison event. The request is retried, and bisected down to
    /// that event if other requests succeed.
    #[error("{reason}")]
    ServerError {
        /// Response status.
        status: u16,
        /// The error message.
        reason: String,
    },
    /// The request fails until the client or server configuration changes (401, 403, 404, a missing topic). It is
    /// logged and retried slowly; nothing is dropped.
    #[error("{reason}")]
    Denied {
        /// The error message.
        reason: String,
    },
    /// The request is too large (413). It is resent in two halves; a single event becomes a dead letter.
    #[error("{reason}")]
    TooLarge {
        /// The error message.
        reason: String,
    },
    /// The request is rejected (400, 422), because of an unidentified event or of its destination. It is resent in two
    /// halves. A single event becomes a dead letter if others are stored; otherwise its group pauses.
    #[error("{reason}")]
    Rejected {
        /// Response status; `None` if the client itself cannot send an event, which is then at fault.
        status: Option<u16>,
        /// The error message.
        reason: String,
    },
}

impl RequestError {
    /// The retryable error for an unreachable destination.
    pub fn unreachable(error: &dyn std::error::Error) -> RequestError {
        RequestError::Retryable { reason: error_chain(error), after: None }
    }
}

/// Consecutive frames of one in-flight batch.
#[derive(Clone, Debug)]
pub(crate) struct FrameRange {
    pub(crate) batch: Arc<InFlightBatch>,
    pub(crate) from: u32,
    pub(crate) to: u32,
}

impl FrameRange {
    pub(crate) fn len(&self) -> usize {
        (self.to - self.from) as usize
    }

    pub(crate) fn frames(&self) -> impl Iterator<Item = RequestFrame<'_>> {
        (self.from..self.to).map(|at| self.batch.frame(at))
    }

    /// Appends one frame to a list of ranges, extending the last range if possible.
    pub(crate) fn push(parts: &mut Vec<FrameRange>, batch: &Arc<InFlightBatch>, at: u32) {
        match parts.last_mut() {
            Some(last) if last.to == at && Arc::ptr_eq(&last.batch, batch) => last.to += 1,
            _ => parts.push(FrameRange { batch: batch.clone(), from: at, to: at + 1 }),
        }
    }
}

impl AsRef<[u8]> for FrameRange {
    fn as_ref(&self) -> &[u8] {
        self.batch.bytes(self.from, self.to)
    }
}

/// Frames of one group that are sent together.
#[derive(Clone, Debug)]
pub struct Request {
    group: String,
    pub(crate) parts: Vec<FrameRange>,
    len: usize,
    size: usize,
    body: RequestBody,
    pub(crate) attempts: u32,
    pub(crate) first_attempt_at: Option<crate::base::event::Nanos>,
    /// The same time on the monotonic clock.
    pub(crate) first_sent_at: Option<tokio::time::Instant>,
    /// If these events were refused: the number of the last attempt that cannot be a witness against them.
    pub(crate) refused_after: Option<u64>,
}

/// One frame of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestFrame<'a> {
    /// Time, key, id.
    pub frame: &'a Frame,
    /// The sink-specific header written by [`NetworkSink::encode`].
    pub header: &'a [u8],
    /// The encoded event.
    pub body: &'a [u8],
}

impl Request {
    pub(crate) fn new(group: String, parts: Vec<FrameRange>) -> Request {
        let len = parts.iter().map(FrameRange::len).sum();
        let size = parts.iter().map(|part| part.batch.size(part.from, part.to)).sum();
        Request {
            group,
            parts,
            len,
            size,
            body: RequestBody::default(),
            attempts: 0,
            first_attempt_at: None,
            first_sent_at: None,
            refused_after: None,
        }
    }

    /// Creates a request from all frames of a chunk, for tests and dead letter replays.
    pub fn from_chunk(chunk: super::Chunk) -> Request {
        let group = chunk.groups.first().cloned().unwrap_or_default();
        let to = chunk.frames.len() as u32;
        Request::new(group, vec![FrameRange { batch: InFlightBatch::untracked(chunk), from: 0, to }])
    }

    /// The group of its frames: [`Chunk::groups`](super::Chunk::groups).
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Number of frames.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no frames; no such request is ever sent.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Total size of the headers and bodies, before compression.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Iterates over the frames in order.
    pub fn iter_frames(&self) -> impl Iterator<Item = RequestFrame<'_>> {
        self.parts.iter().flat_map(FrameRange::frames)
    }

    /// The concatenated headers and bodies, shared with their chunks without copying.
    pub fn frame_bytes(&self) -> RequestBody {
        self.parts.iter().cloned().map(Bytes::from_owner).collect()
    }

    /// The body built by [`NetworkSink::build_body`].
    pub fn body(&self) -> &RequestBody {
        &self.body
    }

    /// Number of earlier attempts.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Hash of the event ids; stable across retries.
    pub fn id(&self) -> u128 {
        let mut bytes = Vec::with_capacity(self.len * 16);
        for item in self.iter_frames() {
            match item.frame.id {
                Some(EventId(id)) => bytes.extend_from_slice(&id.to_le_bytes()),
                None => bytes.extend_from_slice(&xxhash_rust::xxh3::xxh3_128(item.body).to_le_bytes()),
            }
        }
        xxhash_rust::xxh3::xxh3_128(&bytes)
    }

    /// Builds the body unless it already exists.
    pub fn prepare(&mut self, sink: &dyn NetworkSink) -> Result<(), String> {
        if self.body.is_empty() {
            self.body = sink.build_body(self)?;
        }
        Ok(())
    }

    /// Frees the body. The next attempt builds it again.
    pub(crate) fn release_body(&mut self) {
        self.body = RequestBody::default();
    }

    /// The index in this request of another request's first frame.
    pub(crate) fn position_of(&self, other: &Request) -> Option<usize> {
        let wanted = other.parts.first()?;
        let mut before = 0;
        for part in &self.parts {
            if Arc::ptr_eq(&part.batch, &wanted.batch) && (part.from..part.to).contains(&wanted.from) {
                return Some(before + (wanted.from - part.from) as usize);
            }
            before += part.len();
        }
        None
    }

    /// Splits the request into two halves.
    pub(crate) fn halves(self) -> [Request; 2] {
        let middle = self.len / 2;
        self.split_at(middle)
    }

    /// Splits the request into its first `count` frames and the others.
    pub(crate) fn split_at(mut self, count: usize) -> [Request; 2] {
        let (mut left, mut right) = (Vec::new(), Vec::new());
        let mut remaining = count;
        for part in std::mem::take(&mut self.parts) {
            let taken = part.len().min(remaining);
            remaining -= taken;
            let middle = part.from + taken as u32;
            if middle > part.from {
                left.push(FrameRange { batch: part.batch.clone(), from: part.from, to: middle });
            }
            if part.to > middle {
                right.push(FrameRange { from: middle, ..part });
            }
        }
        [left, right].map(|parts| self.with_parts(parts))
    }

    /// Splits the request into the frames at these indices and the others. Both keep their order.
    pub(crate) fn partition(self, indices: &[usize]) -> [Request; 2] {
        let mut is_other = vec![true; self.len];
        indices.iter().for_each(|index| is_other[*index] = false);

        let mut sides = [Vec::new(), Vec::new()];
        let frames = self.parts.iter().flat_map(|part| (part.from..part.to).map(move |at| (&part.batch, at)));
        for ((batch, at), is_other) in frames.zip(is_other) {
            FrameRange::push(&mut sides[usize::from(is_other)], batch, at);
        }
        sides.map(|parts| self.with_parts(parts))
    }

    /// Splits the frames into runs with the same result. A frame without a result may not have been stored.
    pub(crate) fn parts_by_result<'r>(
        &self,
        mut results: &'r [FrameResult],
    ) -> Vec<(FrameRange, &'r FrameResult)> {
        let mut runs = Vec::new();
        for part in &self.parts {
            let known = results.split_off(..part.len().min(results.len())).unwrap_or_default();
            let unknown = (known.len() < part.len()).then(|| (part.len() - known.len(), &FrameResult::Busy));
            let mut from = part.from;
            for (len, result) in known.chunk_by(PartialEq::eq).map(|run| (run.len(), &run[0])).chain(unknown)
            {
                runs.push((FrameRange { batch: part.batch.clone(), from, to: from + len as u32 }, result));
                from += len as u32;
            }
        }
        runs
    }

    /// Creates a request from one of its frames that does not keep the rest of the batch in memory.
    pub(crate) fn excerpt(&self, batch: &InFlightBatch, at: u32) -> Request {
        self.with_parts(vec![FrameRange { batch: batch.excerpt(at), from: 0, to: 1 }])
    }

    /// Creates a request from a subset of the frames, keeping the retry history.
    pub(crate) fn with_parts(&self, parts: Vec<FrameRange>) -> Request {
        Request {
            attempts: self.attempts,
            first_attempt_at: self.first_attempt_at,
            first_sent_at: self.first_sent_at,
            refused_after: self.refused_after,
            ..Request::new(self.group.clone(), parts)
        }
    }
}
