//! Sorts the groups and the rows that do not fit into memory, through a temporary file.

use std::io;
use std::sync::LazyLock;

use super::{MAX_GROUP_BYTES, MAX_MEMORY, QueryError};
use mcpp::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};

/// The size of a run. A larger buffer would cost more in fresh memory than it saves in merging.
const RUN_BYTES: usize = 4 << 20;

/// Whether a temporary file can be made. A read-only container may have no place for one.
pub(super) static CAN_SPILL: LazyLock<bool> = LazyLock::new(|| tempfile::tempfile().is_ok());

/// Whether a step that holds this many bytes spills them. It holds more if that would fail.
pub(super) fn is_full(size: usize) -> bool {
    size > MAX_GROUP_BYTES || size > MAX_MEMORY && *CAN_SPILL
}

/// Byte strings that start with their keys.
#[derive(Debug)]
pub(super) struct SpilledRows(ExternalSort);

/// Tells an error of the temporary file from one of the output.
struct SpillError(QueryError);

impl From<io::Error> for SpillError {
    fn from(cause: io::Error) -> SpillError {
        SpillError(QueryError::Spill(cause))
    }
}

impl Default for SpilledRows {
    fn default() -> SpilledRows {
        SpilledRows(ExternalSort::new(
            SortLimits { buffer_size: RUN_BYTES, fan_in: 64, ..SortLimits::default() },
            None,
        ))
    }
}

impl SpilledRows {
    pub fn push(&mut self, row: &[u8], key_len: usize) -> Result<(), QueryError> {
        self.0.spill_if_full().map_err(QueryError::Spill)?;
        self.0.push_row(row, key_len as i64);
        Ok(())
    }

    /// Passes the key and the rest of each row to `emit`, in ascending order.
    pub fn finish(
        mut self,
        mut emit: impl FnMut(&[u8], &[u8]) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let result = self.0.finish(|frame, row| {
            let (key, rest) = row.split_at(frame.time as usize);
            emit(key, rest).map_err(SpillError)
        });
        result.map_err(|SpillError(error)| error)
    }
}
