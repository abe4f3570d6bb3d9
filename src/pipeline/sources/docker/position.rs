//! A container's resume position, shared by the file and API readers.
//!
//! * Both readers identify a record by container, stream, time and its ordinal among the lines of that stream with the
//!   same time.
//! * With `read: auto`, a container read through the API switches to its file if that is readable at the next start
//!   (`pipeline/sources/shared/file_reader/seek_record.rs`). Switches are counted.
//! * A position records whether the container had exited and was fully read. If not, and the container is missing at
//!   the next start, the source reports a gap and flushes its stage state.

use serde_json::{Value, json};

use crate::base::event::{NO_TIME, Nanos};
use crate::pipeline::sources::shared::decode::StreamPositions;

/// The fields common to both readers' saved positions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct SavedPosition {
    /// The last record of each stream; `None` for a file position without them.
    pub(super) streams: Option<StreamPositions>,
    /// The file reader saved this position.
    pub(super) by_file: bool,
    /// The container had exited and its log was fully read.
    pub(super) ended: bool,
}

impl SavedPosition {
    /// The time of the last record, or [`NO_TIME`] for a file offset without one. `None` if it allows no resumption.
    pub(super) fn reached(self) -> Option<Nanos> {
        Some(self.streams.unwrap_or_default().latest).filter(|time| self.by_file || *time != NO_TIME)
    }

    /// Parses a saved position.
    pub(super) fn parse(saved: &Value) -> SavedPosition {
        let streams = serde_json::from_value(saved["streams"].clone()).ok();
        SavedPosition { streams, by_file: saved.get("inode").is_some(), ended: saved["ended"] == true }
    }
}

/// Builds the API reader's position. For `ended`, see [`SavedPosition::ended`].
pub(super) fn api_position(streams: &StreamPositions, ended: bool) -> Value {
    let mut position = json!({ "reader": "api", "streams": streams });
    if ended {
        position["ended"] = true.into();
    }
    position
}
