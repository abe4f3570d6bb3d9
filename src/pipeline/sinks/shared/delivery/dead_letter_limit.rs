//! Pauses the groups that deliver nothing once a sink's dead letters have reached their limit.
//!
//! * The rejections of such a group count as a refusal by the destination, so its events wait and are retried.
//! * A group that stores events keeps getting dead letters, because one bad event must not block it.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::DeliveryQueue;
use super::dispatcher::{AttemptResult, GroupKey, group_key, is_about_content};
use crate::base::text::human;
use crate::pipeline::sinks::shared::network_sink::{Request, RequestError, SinkResponse};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

/// Consecutive rejected events after which a group delivers nothing.
const MAX_REJECTIONS: u32 = 100;

/// The number of groups at which the counts start over.
const MAX_GROUPS: usize = 10_000;

/// How long a measured size stays valid.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one queue.
#[derive(Debug, Default)]
pub(super) struct DeadLetterLimit {
    /// When the dead letters were last measured, and whether they had reached the limit.
    measured: Option<(Instant, bool)>,
    /// The rejections of each group at the limit, since its last stored event.
    rejections: HashMap<GroupKey, u32>,
}

impl DeadLetterLimit {
    /// Counts rejected events, and returns whether the group is paused.
    fn count_rejections(&mut self, key: GroupKey, events: u32) -> bool {
        if self.rejections.len() >= MAX_GROUPS {
            self.rejections.clear();
        }

        let count = self.rejections.entry(key).or_default();
        *count = count.saturating_add(events);
        *count > MAX_REJECTIONS
    }
}

impl DeliveryQueue<'_> {
    /// Whether the sink's dead letters have reached their limit.
    pub(super) fn is_at_dead_letter_limit(&mut self, now: Instant) -> bool {
        let limit = &mut self.dead_letter_limit;
        limit.measured.take_if(|(at, _)| now >= *at + MEASURE_INTERVAL);

        let measure = || (now, (self.context.dead_letter_bytes)() >= self.options.dead_letter_limit);
        limit.measured.get_or_insert_with(measure).1
    }

    /// Turns the rejections of paused groups into failures that are retried.
    pub(super) fn pause_rejected(
        &mut self,
        request: &Request,
        result: AttemptResult,
        now: Instant,
    ) -> AttemptResult {
        let has_rejections = match &result {
            Ok(SinkResponse::Each { results, .. }) => {
                results.iter().any(|result| matches!(result, FrameResult::Rejected(_)))
            }
            Err(RequestError::Rejected { status, .. }) => is_about_content(self.sink, *status),
            Err(RequestError::TooLarge { .. }) => true,
            _ => false,
        };
        if !has_rejections && self.dead_letter_limit.rejections.is_empty() {
            return result;
        }
        if !self.is_at_dead_letter_limit(now) {
            self.dead_letter_limit.rejections = HashMap::new();
            return result;
        }

        let bytes = human::bytes(self.options.dead_letter_limit);
        let explain = |reason: &str| {
            format!(
                "every event is rejected, and the dead letters have reached {bytes}; remove the cause, or make room \
                 with `mcpp dlq purge`: {reason}"
            )
        };
        let limit = &mut self.dead_letter_limit;
        let mut keys = request.iter_frames().map(|frame| group_key(self.sink, request.group(), &frame));

        match result {
            Ok(SinkResponse::AllStored | SinkResponse::Stopped { .. }) => {
                keys.for_each(|key| _ = limit.rejections.remove(&key));
                result
            }
            Ok(SinkResponse::Each { mut results, after }) => {
                let keys: Vec<GroupKey> = keys.collect();
                let mut paused = Vec::new();
                for (result, key) in results.iter_mut().zip(&keys) {
                    match result {
                        FrameResult::Stored => _ = limit.rejections.remove(key),
                        FrameResult::Rejected(rejection) if limit.count_rejections(*key, 1) => {
                            paused.push(explain(&rejection.reason));
                            *result = FrameResult::Retry(Rejection::from_reason(explain(&rejection.reason)));
                        }
                        _ => {}
                    }
                }

                match paused.len() == keys.len() && keys.iter().all(|key| *key == keys[0]) {
                    true => Err(RequestError::Denied { reason: paused.swap_remove(0) }),
                    false => Ok(SinkResponse::Each { results, after }),
                }
            }
            // A request with several events is bisected, so it has not rejected any yet.
            Err(RequestError::Rejected { ref reason, .. } | RequestError::TooLarge { ref reason })
                if has_rejections
                    && keys
                        .next()
                        .is_some_and(|key| limit.count_rejections(key, (request.len() == 1).into())) =>
            {
                Err(RequestError::Denied { reason: explain(reason) })
            }
            Err(error) => Err(error),
        }
    }
}
