//! The log file reader shared by the `file` and `container_files` sources.
//!
//! * After a restart, reading resumes exactly at the saved position, even if the file was rotated.
//! * An incomplete line at the end of a growing file is not delivered; it is read again later.
//! * A renamed file is drained before its successor is opened. Lost data is logged as a gap.
//! * One thread reads all files of a source round-robin, one batch at a time. Only the parts of a large export get a
//!   thread per lane.
//! * A file is read once, regardless of links and renames. Idle files are closed if many are open.
//!
//! [`file_server`] drives all partitions and [`tail`] reads one. [`text_file`] reads plain or compressed content,
//! [`unwritten_zeros`] skips holes, and [`file_position`] defines positions. [`resume`] finds the files that follow a
//! position, using [`rotated_files`] and, for other directories, [`known_paths`]. [`file_owners`] maps files to
//! partitions, [`rotation`] detects replaced and removed files, [`replaced_mounts`] those that a mount hides, and [`gaps`]
//! reports gaps.

mod clock;
mod date_probes;
mod descriptors;
mod dir_index;
mod file_events;
mod file_owners;
mod file_position;
mod file_server;
mod file_target;
mod gaps;
mod joined_log;
mod json_array;
mod known_paths;
mod open_file;
mod read_plan;
mod replaced_mounts;
mod resume;
pub(crate) mod rotated_files;
mod rotation;
mod run_boundaries;
mod seek_record;
mod short_lives;
mod start_search;
mod tail;
mod text_file;
mod unwritten_zeros;

pub(crate) use file_events::Waker;
pub(crate) use file_position::{FilePosition, container_seed};
pub(crate) use file_server::{PathsProvider, run};
pub(crate) use file_target::{ContainerLog, FileTarget, ReadOptions};
pub(crate) use gaps::GapReport;
pub(crate) use json_array::ArrayReader;
pub(crate) use run_boundaries::{RunBoundaries, RunBoundary};
pub use text_file::decode_stream;
pub(crate) use text_file::{decode_stream_as, decompress_stream, is_tar, is_zip};

/// Number of leading bytes in a fingerprint.
const FINGERPRINT_LEN: usize = 1024;

/// Number of bytes before a position that must also match, because many logs start identically.
const PRECEDING_LEN: usize = 256;

#[cfg(test)]
pub(crate) mod tests;
