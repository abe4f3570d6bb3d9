//! Batching, retry and spool settings: `delivery:` and `spool:` of a sink.

use std::time::Duration;

use crate::base::config::units::{Interval, Size};
use crate::base::net::backoff::full_jitter;

/// Minimum spool size: a batch must fit in one segment, the unit of dropping, which is a sixteenth of the spool.
pub const MIN_SPOOL_SIZE: u64 = 4 << 20;

/// Sets how a network sink batches and retries. The [defaults](#delivery-defaults) depend on the kind
/// of sink. Failed requests are retried until they succeed; an event that the destination rejects for its content becomes a dead letter.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(default, deny_unknown_fields)]
pub struct DeliverySettings {
    /// Maximum number of events per request.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub events: Option<usize>,
    /// Maximum request size before compression. A larger event is sent in a request of its own.
    pub bytes: Option<Size>,
    /// How long to wait for more events before sending a request that is not full. If you do not set it, a steady stream is
    /// sent about once a second, or sooner while a sender waits for its confirmation. With a spool, only `s3` honours a
    /// value above a few seconds.
    pub linger: Option<Interval>,
    /// Maximum number of concurrent requests. With `1`, events for one destination (tenant, address, index, topic)
    /// arrive in the order they were read.
    #[schemars(range(min = 1, max = 256))]
    pub in_flight: Option<usize>,
    /// How long to wait for a response before retrying the request.
    pub timeout: Option<Interval>,
    /// Maximum delay between retries. The delay starts short and doubles, with random jitter.
    pub retry_most: Option<Interval>,
    /// Size of the sink's dead letters from which a destination that rejects every event for its content is treated as
    /// failing, so that its events wait. Default: `512MiB`.
    pub dead_letter_limit: Option<Size>,
}

/// Buffer events on disk while the destination cannot accept them.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SpoolSettings {
    /// Maximum size on disk.
    pub max_size: Size,
    /// What to do when the spool is full: `block` stops reading, `drop_oldest` drops and counts the oldest events.
    pub when_full: WhenFull,
}

impl Default for SpoolSettings {
    fn default() -> Self {
        SpoolSettings { max_size: Size(512 << 20), when_full: WhenFull::Block }
    }
}

/// What to do when the spool is full.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum WhenFull {
    /// Block the sources until there is space; nothing is lost.
    #[default]
    Block,
    /// Drop the oldest events and count them as dropped.
    DropOldest,
}

/// Buffers events on disk while a server or a file cannot accept them, and delivers them later, even after a restart.
/// It is on by default, [except behind Kafka](../concepts/delivery.md#spool) and in a run with `--once` that has no `--data-dir`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum SpoolChoice {
    /// `true` enables the spool with the default settings. `false` disables it, after delivering any events left by an
    /// earlier run.
    Given(bool),
    /// Enable the spool with custom settings.
    Settings(SpoolSettings),
}

/// Effective batching and retry options of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryOptions {
    /// Maximum events per request.
    pub events: usize,
    /// Maximum bytes per request.
    pub bytes: usize,
    /// The part of them that surrounds the events.
    pub envelope_bytes: usize,
    /// How long a partial request waits for more events.
    pub linger: Duration,
    /// The time between partial requests whose events [may wait](super::Chunk::may_wait).
    pub pace: Duration,
    /// Maximum concurrent requests.
    pub in_flight: usize,
    /// Response timeout.
    pub timeout: Duration,
    /// Initial retry delay.
    pub initial_backoff: Duration,
    /// Maximum retry delay.
    pub max_backoff: Duration,
    /// How long to retry a single event that fails while others succeed.
    pub give_up_after: Duration,
    /// Time after which an unacknowledged event is spooled, so that a slow sink does not block its source.
    pub spill_after: Duration,
    /// A request is a stored object, so it waits for its size or its linger time even while its events are spooled.
    pub fills_requests: bool,
    /// Size of the dead letters in bytes at which a group that delivers nothing is paused.
    pub dead_letter_limit: u64,
    /// Failing groups that have filled their part of the spool get dead letters, instead of blocking the others.
    pub evicts_groups: bool,
    /// The destination cannot recognise every repeated id, so the replay of an event that is in the spool is dropped.
    pub drops_recovered: bool,
    /// Whether events go to several destinations that can fail independently, identified by request group or
    /// [`retry_group`](super::network_sink::NetworkSink::retry_group).
    pub has_groups: bool,
    /// Whether a single event can make a request fail without the response identifying it.
    pub may_have_poison_events: bool,
    /// Whether [`Rejected`](super::network_sink::RequestError::Rejected) is always about an event, because the sink tells every other refusal apart.
    pub rejects_only_content: bool,
    /// Whether consumers may discard an event that a later one of its group has overtaken.
    pub needs_strict_order: bool,
    /// Whether the destination recognises a resent event by its time. The lane then journals the time that events
    /// without one get from [`time_or_fallback`](crate::base::text::event_fields::time_or_fallback).
    pub needs_stable_times: bool,
}

/// The longest that lingering delays a spill, and so the answers to a source's clients.
const MAX_UNSPOOLED_LINGER: Duration = Duration::from_secs(5);

/// A request costs far more than an event, so a steady trickle is sent once in this time.
const DEFAULT_PACE: Duration = Duration::from_secs(1);

impl Default for DeliveryOptions {
    fn default() -> Self {
        DeliveryOptions {
            events: 10_000,
            bytes: 4 << 20,
            linger: Duration::from_millis(20),
            pace: DEFAULT_PACE,
            in_flight: 4,
            timeout: Duration::from_secs(30),
            initial_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(30),
            give_up_after: Duration::from_secs(300),
            spill_after: Duration::from_secs(1),
            fills_requests: false,
            envelope_bytes: 0,
            dead_letter_limit: 512 << 20,
            evicts_groups: true,
            drops_recovered: false,
            has_groups: false,
            may_have_poison_events: true,
            rejects_only_content: false,
            needs_strict_order: false,
            needs_stable_times: false,
        }
    }
}

impl DeliveryOptions {
    /// Applies the overrides from the pipeline file.
    pub fn with_settings(mut self, settings: &DeliverySettings) -> DeliveryOptions {
        if let Some(events) = settings.events {
            self.events = events.max(1);
        }
        if let Some(bytes) = settings.bytes {
            self.bytes = usize::try_from(bytes.0).unwrap_or(usize::MAX).max(1);
        }
        if let Some(linger) = settings.linger {
            self.linger = linger.0;
            self.pace = Duration::ZERO;
            // Spilling ends the wait for more events, so an event that only lingers must not count as late.
            if !self.fills_requests {
                self.spill_after += linger.0.min(MAX_UNSPOOLED_LINGER);
            }
        }
        if let Some(in_flight) = settings.in_flight {
            self.in_flight = in_flight.max(1);
        }
        if let Some(timeout) = settings.timeout {
            self.timeout = timeout.0;
        }
        if let Some(limit) = settings.dead_letter_limit {
            self.dead_letter_limit = limit.0;
        }
        if let Some(max) = settings.retry_most {
            self.max_backoff = max.0;
            self.initial_backoff = self.initial_backoff.min(max.0);
        }
        self
    }

    /// The delay before a retry: the one that the server requested, else the backoff after `failures` consecutive
    /// failures. A requested delay of zero is ignored, because it would cause a busy loop.
    pub fn retry_delay(&self, requested: Option<Duration>, failures: u32) -> Duration {
        let backoff = || full_jitter(self.initial_backoff, self.max_backoff, failures);
        requested.filter(|delay| !delay.is_zero()).unwrap_or_else(backoff)
    }
}
