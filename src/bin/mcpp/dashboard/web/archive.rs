//! Finds the files of a `file` sink that have records of a period.
//!
//! A file's date does not bound its records: a backlog arrives late, and a server's clock may be ahead. Each rotated
//! file's index therefore gives its earliest and latest time, unless it was written long before the period.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

use super::params::TimeRange;
use super::problem::Problem;
use super::read_queue::Stop;
use mcpp::base::event::{DAY, Nanos, nanos};
use mcpp::base::telemetry::TimeExtent;
use mcpp::pipeline::sinks::file::rotated_files;
use mcpp::pipeline::skipping::SearchTerms;
use mcpp::pipeline::sources::shared::block_index::{BLOCK_BYTES, IndexCache, IndexLookup, times_of};
use mcpp::pipeline::sources::shared::file_reader::decode_stream;

/// How far a record's time may be ahead of mcpp's clock. `parse` replaces a container's time beyond that.
pub(super) const MAX_CLOCK_LEAD: Nanos = DAY;

/// The files of one sink.
pub(super) struct Archive {
    pub(super) sink: String,
    path: PathBuf,
    /// By the number and the date of each rotated file, which compression keeps.
    extents: Mutex<HashMap<(u64, Nanos), TimeExtent>>,
}

/// The files for one read.
pub(super) struct ArchivePart {
    pub(super) paths: Vec<PathBuf>,
    /// The earliest time in the rotated files, or else in the current one, if that is after the start of the period.
    pub(super) starts: Option<Nanos>,
    /// Whether files have been removed that may have had records of the period.
    pub(super) has_expired: bool,
    newest: Option<u64>,
}

impl Archive {
    pub(super) fn new(sink: String, path: PathBuf) -> Archive {
        Archive { sink, path, extents: Mutex::default() }
    }

    fn list(&self) -> Result<BTreeMap<u64, PathBuf>, Problem> {
        let cannot_list =
            |cause| Problem::unavailable(format!("cannot list the archive {}: {cause}", self.path.display()));
        rotated_files::list(&self.path).map_err(cannot_list)
    }

    fn extents(&self) -> MutexGuard<'_, HashMap<(u64, Nanos), TimeExtent>> {
        self.extents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists the files that may have records in `range`, oldest first.
    pub(super) fn select(&self, range: &TimeRange, stop: &Stop) -> Result<ArchivePart, Problem> {
        let files = self.list()?;
        self.extents().retain(|(number, _), _| files.contains_key(number));
        let newest = files.keys().next_back().copied();
        let lacks_first = files.keys().next().is_some_and(|number| *number > 1);
        let index = IndexLookup {
            cache: &IndexCache::of_user(),
            terms: &SearchTerms::default(),
            block_bytes: BLOCK_BYTES,
            shutdown: &stop.subscribe(),
        };
        let (mut paths, mut starts) = (Vec::new(), Vec::new());
        for (number, path) in files.into_iter().take_while(|_| !*stop.borrow()) {
            // The reader reports a file that cannot be indexed.
            let extent = self.extent(number, &path, *range.start(), &index).unwrap_or_default().0;
            starts.push(extent.map(|(first, _)| first));
            if extent.is_none_or(|(first, last)| first <= *range.end() && last >= *range.start()) {
                paths.push(path);
            }
        }
        if starts.is_empty() {
            starts.push(times(&self.path, &index).unwrap_or_default().0.map(|(first, _)| first));
        }
        paths.push(self.path.clone());
        let starts = starts.into_iter().min().flatten().filter(|first| first > range.start());
        Ok(ArchivePart { paths, starts, has_expired: lacks_first && starts.is_some(), newest })
    }

    /// Whether no file was rotated, and none of a part was compressed or removed, since it was selected.
    pub(super) fn is_unchanged(&self, part: &ArchivePart) -> Result<bool, Problem> {
        Ok(self.list()?.into_keys().next_back() == part.newest && part.paths.iter().all(|path| path.exists()))
    }

    /// The times of a rotated file. They are only bounds if it cannot reach `since`.
    fn extent(
        &self,
        number: u64,
        path: &Path,
        since: Nanos,
        index: &IndexLookup<'_>,
    ) -> io::Result<TimeExtent> {
        let written = nanos(path.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default());
        let latest = written.saturating_add(MAX_CLOCK_LEAD);
        if latest < since {
            return Ok(TimeExtent(Some((0, latest))));
        }
        if let Some(known) = self.extents().get(&(number, written)) {
            return Ok(*known);
        }
        let extent = times(path, index).ok_or(io::ErrorKind::InvalidData)?;
        self.extents().insert((number, written), extent);
        Ok(extent)
    }
}

fn times(path: &Path, index: &IndexLookup<'_>) -> Option<TimeExtent> {
    Some(times_of(&index.find(path).or_else(|| index.build(path, decode_stream, |_| {}))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::base::event::time::to_rfc3339;
    use mcpp::base::event::{HOUR, unix_now};

    #[test]
    fn files_are_selected_by_their_records_and_a_rotation_is_noticed() {
        let (dir, now) = (tempfile::tempdir().unwrap(), unix_now());
        let write = |name: &str, hours: &[i64]| {
            let line = |hour: &i64| {
                format!("{{}}\n{{\"timestamp\":\"{}\",\"message\":\"\"}}\n", to_rfc3339(now + hour * HOUR))
            };
            std::fs::write(dir.path().join(name), String::from_iter(hours.iter().map(line))).unwrap();
        };
        // The second file has a late backlog, and the third a clock that is ahead.
        for (name, hours) in [("a.1", &[-9, -8][..]), ("a.2", &[-5, -70, -5]), ("a.3", &[-2, 6]), ("a", &[])]
        {
            write(name, hours);
        }
        let archive = Archive::new(String::new(), dir.path().join("a"));
        let select = |from: i64, to: i64| {
            archive.select(&(now + from * HOUR..=now + to * HOUR), &Stop::new(false)).unwrap()
        };
        let names = |part: ArchivePart| {
            Vec::from_iter(part.paths.iter().map(|path| path.file_name().unwrap().to_owned()))
        };
        assert_eq!(names(select(-80, -60)), ["a.2", "a"]);
        assert_eq!(names(select(5, 7)), ["a.3", "a"]);
        assert_eq!([select(-80, 0).starts, select(-60, 0).starts], [Some(now - 70 * HOUR), None]);
        let part = select(-4, -3);
        assert!(archive.is_unchanged(&part).unwrap());
        std::fs::write(dir.path().join("a.4.gz"), b"\x1f\x8b\x08 damaged").unwrap();
        assert!(!archive.is_unchanged(&part).unwrap());
        assert_eq!(names(select(-4, -3)), ["a.4.gz", "a"]);
    }
}
