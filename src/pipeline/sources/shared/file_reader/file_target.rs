//! The description of a log that a source passes to the file reader.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;

use super::file_position::{FileId, FilePosition, file_seed};
use super::gaps::{Gap, GapReport, Suspicion};
use super::open_file::SNIFF_BYTES;
use super::resume::{self, PendingFile};
use super::run_boundaries::RunBoundaries;
use super::text_file::TextFile;
use super::unwritten_zeros;
use crate::base::config::units::Interval;
use crate::base::event::{FileLead, Nanos, SharedOrigin};
use crate::base::lexer::encoding::TextEncoding;
use crate::base::telemetry::Progress;
use crate::base::telemetry::read_counters::GapCause;
use crate::pipeline::sources::shared::DateTest;
use crate::pipeline::sources::shared::decode::Framing;

/// A log to read: its path and metadata. The texts are shared, because there may be very many logs.
#[derive(Clone, Debug)]
pub(crate) struct FileTarget {
    /// Path of the active log.
    pub(crate) path: Arc<Path>,
    /// Key of the partition, without the source's name.
    pub(crate) key: Arc<str>,
    /// Display name.
    pub(crate) name: Arc<str>,
    /// Container metadata.
    pub(crate) origin: Arc<SharedOrigin>,
    /// Rotated files to read first; `None` means all rotated siblings of the path.
    pub(crate) backlog: Option<Vec<PathBuf>>,
    /// Whether positions include the (time, ordinal) of each stream, for container logs also readable through the API.
    pub(crate) tracks_streams: bool,
    /// Set for a container's log, whose partition ends when the path is removed.
    pub(crate) container: Option<Box<ContainerLog>>,
}

/// The part of a [`FileTarget`] that only a container's log has.
#[derive(Clone, Debug, Default)]
pub(crate) struct ContainerLog {
    /// The id seed of records that are identified by engine time.
    pub(crate) seed: u128,
    /// Drop records before this time.
    pub(crate) since: Option<Nanos>,
    /// Whether `start: now` must not skip to the end, because `since` selects the records.
    pub(crate) starts_by_time: bool,
    /// An already open handle, in case the file is removed before the reader opens it.
    pub(crate) preopened: Option<Arc<File>>,
    /// Starts and exits of the writer, if reported.
    pub(crate) runs: Option<Arc<RunBoundaries>>,
    /// Rotation size in bytes, if known. A rotated file is at least this long.
    pub(crate) rotates_at: Option<u64>,
    /// Receives reports of data lost before it could be read.
    pub(crate) gaps: Option<UnboundedSender<GapReport>>,
}

/// The settings that apply to all files of a source.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadOptions {
    /// Keep each line whole, with its framing or prefix.
    pub(crate) verbatim: bool,
    /// Skip the content of files that were not modified for this long when they are first found.
    pub(crate) ignore_older: Option<Duration>,
    /// The encoding of files without a byte order mark.
    pub(crate) encoding: TextEncoding,
}

impl ReadOptions {
    /// Takes the values of a source's settings. An age of zero means no limit.
    pub(crate) fn new(verbatim: bool, ignore_older: Option<Interval>) -> ReadOptions {
        let ignore_older = ignore_older.map(|age| age.0).filter(|age| !age.is_zero());
        ReadOptions { verbatim, ignore_older, encoding: TextEncoding::default() }
    }
}

impl FileTarget {
    /// The files to read if the log was never read.
    pub(super) fn initial_files(
        &self,
        from_now: bool,
        ignore_older: Option<Duration>,
    ) -> VecDeque<PendingFile> {
        let is_old = |path: &Path| {
            let age = || path.metadata().ok()?.modified().ok()?.elapsed().ok();
            ignore_older.is_some_and(|limit| age().is_some_and(|age| age > limit))
        };
        let mut files =
            resume::initial_files(&self.path, self.backlog.as_deref(), from_now || is_old(&self.path));
        files.retain(|file| file.path == *self.path || !is_old(&file.path));
        files
    }

    /// The container's id seed, if records in this framing are identified by engine time.
    pub(super) fn engine_seed(&self, format: Framing) -> Option<u128> {
        format.has_engine_time().then_some(self.container.as_ref()?.seed)
    }

    /// Starts and exits of the container, if reported.
    pub(super) fn runs(&self) -> Option<&Arc<RunBoundaries>> {
        self.container.as_ref()?.runs.as_ref()
    }

    /// The channel for gap reports, if there is one.
    pub(super) fn gaps(&self) -> Option<&UnboundedSender<GapReport>> {
        self.container.as_ref()?.gaps.as_ref()
    }

    /// The id seed of the file that has this position and starts with `head`, for the given generation.
    pub(super) fn seed(&self, machine: &str, position: &FilePosition, generation: u32, head: &[u8]) -> u128 {
        self.engine_seed(position.format)
            .unwrap_or_else(|| file_seed(machine, &self.path, position.inode, generation, head))
    }

    /// The lead of a file's first record, unless a container's id or a date in the first line makes its seed unique.
    pub(super) fn read_lead(
        &self,
        file: &mut TextFile,
        format: Framing,
        date_test: Option<DateTest>,
    ) -> io::Result<Option<FileLead>> {
        let Some(has_own_date) = date_test else { return Ok(None) };
        if self.container.is_some() || format.has_engine_time() {
            return Ok(None);
        }

        let head = unwritten_zeros::head(file, SNIFF_BYTES)?;
        let first_line = head.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        if has_own_date(format, first_line) {
            return Ok(None);
        }
        Ok(Some(FileLead::new(FileId::from_metadata(&*file.metadata()?).created)))
    }

    /// Logs that a file, which was read as far as is known, may have had more text.
    pub(super) fn report_suspected_gap(&self, suspicion: Suspicion, progress: &Progress) {
        progress.read.record_gap(GapCause::SuspectedRotation, &self.name);
        tracing::warn!(partition = %self.name, "possible gap: {}", suspicion.describe());
    }

    /// Logs a gap at `offset` and sends it to the gap channel.
    pub(super) fn report_gap(&self, gap: Gap, offset: u64, progress: &Progress) {
        gap.log(&self.name, offset, &progress.read);
        if let Some(gaps) = self.gaps() {
            let (key, name, origin) =
                (self.key.to_string(), self.name.to_string(), self.origin.origin.clone());
            // The receiver closes only when the source stops.
            drop(gaps.send(GapReport { key, name, origin, gap }));
        }
    }
}
