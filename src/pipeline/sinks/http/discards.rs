//! The events that a destination discards or truncates although it reports success.

use crate::base::config::units::{Interval, Size};
use crate::base::event::{NO_TIME, Nanos, nanos};
use crate::pipeline::sinks::shared::network_sink::{Request, RequestFrame, SinkResponse};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

/// Limits that a destination applies without an error.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Discards {
    /// The age of an event when it is sent.
    pub older_than: Option<Interval>,
    /// How far its time is in the future.
    pub newer_than: Option<Interval>,
    /// The size of its JSON.
    pub larger_than: Option<Size>,
}

impl Discards {
    /// The result of a request that the destination has accepted `now`.
    pub(super) fn judge(&self, request: &Request, now: Nanos) -> SinkResponse {
        if request.iter_frames().all(|frame| self.exceeded(&frame, now).is_none()) {
            return SinkResponse::AllStored;
        }

        let to_result = |frame| match self.exceeded(&frame, now) {
            Some(limit) => FrameResult::Rejected(Rejection::from_reason(format!(
                "the destination reports success, but does not keep an event beyond `discards.{limit}`"
            ))),
            None => FrameResult::Stored,
        };
        SinkResponse::Each { results: request.iter_frames().map(to_result).collect(), after: None }
    }

    /// The name of the limit that an event exceeds.
    fn exceeded(&self, event: &RequestFrame<'_>, now: Nanos) -> Option<&'static str> {
        let age = if event.frame.time == NO_TIME { 0 } else { now.saturating_sub(event.frame.time) };
        if self.older_than.is_some_and(|limit| age > nanos(limit.0)) {
            Some("older_than")
        } else if self.newer_than.is_some_and(|limit| age < -nanos(limit.0)) {
            Some("newer_than")
        } else {
            self.larger_than.is_some_and(|limit| event.body.len() as u64 > limit.0).then_some("larger_than")
        }
    }
}
