//! Per-row flags.

/// Boolean properties of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RowFlags(u32);

impl RowFlags {
    /// Dropped by a filter or another stage; encoders skip it.
    pub const DEAD: RowFlags = RowFlags(1);
    /// Truncated at the record size limit.
    pub const TRUNCATED: RowFlags = RowFlags(1 << 1);
    /// `parse` recognised a log format. Otherwise the message is the raw text.
    pub const PARSED: RowFlags = RowFlags(1 << 2);
    /// Crash output: traceback, panic, uncaught exception, fatal runtime message.
    pub const CRASH: RowFlags = RowFlags(1 << 3);
    /// Emitted by a stage, without a log line of its own; see its `event.kind`.
    pub const EMITTED: RowFlags = RowFlags(1 << 4);
    /// The record's own fields already contain extraction results (an mcpp export).
    pub const EXTRACTED: RowFlags = RowFlags(1 << 5);
    /// A JSON document, possibly after a line header. The record's own fields are its members.
    pub const JSON: RowFlags = RowFlags(1 << 6);
    /// The start of a line whose end has not come, as after a torn write (container engines split lines at 16 KiB).
    pub const PARTIAL: RowFlags = RowFlags(1 << 7);
    /// The line has no prefilter hit, so its text was not validated: see [`PrefilterHits`](super::PrefilterHits).
    pub const PREFILTER_MISS: RowFlags = RowFlags(1 << 8);
    /// Not selected by the running `when`. The row is also [`RowFlags::DEAD`] until that stage restores it.
    pub const HIDDEN: RowFlags = RowFlags(1 << 9);
    /// A log record or span from the source `otlp`; see [`span_fields`](super::span_fields).
    pub const OTLP: RowFlags = RowFlags(1 << 10);
    /// A cut or otherwise broken line of an export. It is no record, and its text counts no tool call.
    pub const DAMAGED: RowFlags = RowFlags(1 << 11);
    /// A stage removed `timestamp`, so the engine time does not stand in for it.
    pub const TIMESTAMP_REMOVED: RowFlags = RowFlags(1 << 12);
    /// A stage removed `stream`. The row keeps it for its id.
    pub const STREAM_REMOVED: RowFlags = RowFlags(1 << 13);
    /// The line has no level, so the row has that of its envelope, which may only stand for the stream.
    pub const LEVEL_OF_ENVELOPE: RowFlags = RowFlags(1 << 15);
    /// `parse` has taken the stream from a field of the envelope. Like other fields, it is no part of the id.
    pub const STREAM_OF_ENVELOPE: RowFlags = RowFlags(1 << 16);
    /// `extract` has recognised text about a call. What it makes of that depends on the earlier records.
    pub const CALL_TEXT: RowFlags = RowFlags(1 << 17);
    /// The server's own line about a failed call, which counts nothing because a relay reports the calls.
    pub const FAILURE_BESIDE_RELAY: RowFlags = RowFlags(1 << 18);

    /// The raw bits, for serialisation.
    pub fn bits(self) -> u32 {
        self.0
    }

    /// From [`RowFlags::bits`].
    pub fn from_bits(bits: u32) -> RowFlags {
        RowFlags(bits)
    }

    /// Whether all of `other` are set.
    pub fn has(self, other: RowFlags) -> bool {
        self.0 & other.0 == other.0
    }

    /// Sets `other`.
    pub fn set(&mut self, other: RowFlags) {
        self.0 |= other.0;
    }

    /// Clears `other`.
    pub fn clear(&mut self, other: RowFlags) {
        self.0 &= !other.0;
    }
}
