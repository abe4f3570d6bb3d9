//! Per-batch event counts.
//!
//! Every intentionally dropped event is counted. Stages count; the lane sums.

use crate::base::telemetry::TimeExtent;

/// Event counts by outcome. Stages update them, and the lane sums them once per batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchCounts {
    /// Physical records that the decoder found.
    pub read: u64,
    /// Sequence numbers without a record (removed from a topic).
    pub unused: u64,
    /// Records that the sender had already sent.
    pub replayed: u64,
    /// Events emitted by stages.
    pub emitted: u64,
    /// Records joined into another record's event.
    pub joined: u64,
    /// Runs of blank lines between records. Each is also among the dropped events.
    pub blank: u64,
    /// The emitted events that are further records in the text of one row.
    pub further_records: u64,
    /// Events dropped intentionally.
    pub dropped: u64,
    /// Those of them that a sink's `when` or `otherwise` has not taken.
    pub unrouted: u64,
    /// Lines that match no log format; kept as text.
    pub unparsed: u64,
    /// Records in which `parse` has found a level.
    pub with_level: u64,
    /// Records that `parse` has dropped without reading their fields.
    pub prefiltered: u64,
    /// Events that a `period` has kept although they have no time.
    pub untimed: u64,
    /// Lines that violate the source's framing; kept as text.
    pub misframed: u64,
    /// Records truncated at the size limit. Their ends are lost.
    pub truncated: u64,
    /// Joined records that have reached their limit. Their further lines start another record.
    pub split: u64,
    /// Values treated as missing because they do not match their field's type.
    pub type_misses: u64,
    /// Timestamps replaced by engine time because they differ from it by over a day.
    pub implausible_times: u64,
    /// Timestamps whose date neither their line nor the container engine states in full.
    pub partial_times: u64,
    /// Those of them that earlier lines have completed.
    pub inherited_dates: u64,
    /// Matches masked by `redact`.
    pub redacted: u64,
    /// Entries evicted from a full stage state.
    pub evicted: u64,
    /// Events whose time is within a `period`.
    pub in_period: u64,
    /// The earliest and the latest time outside a `period`.
    pub outside_period: TimeExtent,
}

impl BatchCounts {
    /// Adds another batch's counts.
    pub fn add(&mut self, other: &BatchCounts) {
        self.read += other.read;
        self.unused += other.unused;
        self.replayed += other.replayed;
        self.emitted += other.emitted;
        self.joined += other.joined;
        self.blank += other.blank;
        self.further_records += other.further_records;
        self.dropped += other.dropped;
        self.unrouted += other.unrouted;
        self.unparsed += other.unparsed;
        self.with_level += other.with_level;
        self.prefiltered += other.prefiltered;
        self.untimed += other.untimed;
        self.misframed += other.misframed;
        self.truncated += other.truncated;
        self.split += other.split;
        self.type_misses += other.type_misses;
        self.implausible_times += other.implausible_times;
        self.partial_times += other.partial_times;
        self.inherited_dates += other.inherited_dates;
        self.redacted += other.redacted;
        self.evicted += other.evicted;
        self.in_period += other.in_period;
        self.outside_period.merge(other.outside_period);
    }
}
