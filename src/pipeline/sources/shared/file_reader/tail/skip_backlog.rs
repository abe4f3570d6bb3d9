//! Moves a new tail past the parts of its backlog that the run does not need.

use super::super::FINGERPRINT_LEN;
use super::super::file_position::Fingerprint;
use super::super::joined_log::JoinedLog;
use super::super::read_plan::{FilePlan, LogFile, ReadPlanner, is_export};
use super::super::resume::{PendingFile, StartAt};
use super::super::rotated_files::is_compressed;
use super::super::start_search::{LogFormat, StartSearch, Stretch};
use super::super::unwritten_zeros;
use super::{PartitionState, Tail, TailContext};
use crate::base::event::Identity;
use crate::pipeline::sources::shared::backlog_limit::SKIPPED_RECORDS;
use crate::pipeline::sources::shared::decode::{Framing, PrefixLayout, PrefixNaming};

/// Trials over this fraction of a log cost about as much as a search of all of it.
const SEARCH_SPEEDUP: u64 = 64;

impl Tail {
    /// Applies the run's backlog limit before the first file is opened. Returns `None` if nothing is skipped.
    pub(super) fn skip_backlog(&mut self, cx: &TailContext<'_>) -> Option<()> {
        // Searches and trials read UTF-8.
        if !cx.options.encoding.is_utf8() {
            return None;
        }
        let is_unread = |file: &PendingFile| matches!(file.start, StartAt::Zero);
        let limit =
            cx.sender.backlog_limit().filter(|_| self.position.is_none() && self.state.open().is_none())?;
        let listed = self.files.iter().map(|file| (file.path.clone(), file.id.filter(|_| is_unread(file))));
        let log = JoinedLog::new(listed, cx.max_len, &limit)?;
        if log.size() < limit.first_window && !self.files.iter().any(|file| is_compressed(&file.path)) {
            return None;
        }

        let (mut first, ..) = log.open_at(0)?;
        let format = LogFormat::detect(&mut first, self.sample_zone(cx), cx.max_len)?;
        let naming = match format.framing {
            Framing::Lines(PrefixLayout { naming, .. }) => naming,
            Framing::Docker | Framing::Cri => PrefixNaming::None,
        };
        // A client's log names a server once for many lines.
        if matches!(naming, PrefixNaming::Client(_)) {
            return None;
        }

        let container = self.target.container.as_ref().filter(|_| format.framing.has_engine_time());
        let search = StartSearch {
            log: &log,
            limit: &limit,
            format,
            identity: if container.is_some() { Identity::Container } else { Identity::File },
            drops_earlier_lines: container.is_some_and(|log| log.since >= limit.need.since),
            is_merged: limit.has_several_sources
                || self.target.container.is_some()
                || cx.first_logs.get() > 1,
            is_export: is_export(&mut first),
            progress: cx.sender.progress(),
        };
        // The first lines of each named server decide the layout of its records, and may be anywhere.
        let may_cut = naming == PrefixNaming::None;
        let by_count = |max_window| search.by_count(limit.tail.as_ref().filter(|_| may_cut)?, max_window);
        let is_searched = limit.need.has_period() || cx.once && !limit.need.terms.is_empty();
        // Beyond half of the text, a single read of everything is cheaper than trials.
        if !is_searched {
            return self.start_at(by_count(log.size() / 2)?, &search, cx);
        }
        if let Some(start) = by_count(log.size() / SEARCH_SPEEDUP) {
            return self.start_at(start, &search, cx);
        }

        let has_index = cx.once && search.is_export;
        let stretch = if may_cut && !has_index { search.by_time(cx.once) } else { None };
        let Stretch { start, end } = stretch.unwrap_or_default();
        let rest = log.size() - start.unwrap_or(0);
        if !cx.once {
            return self.start_at(by_count(rest / 2).or(start)?, &search, cx);
        }

        let files = self.files_within(&log, start, end)?;
        let is_temporary = self.target.container.is_none() && self.target.name != self.target.key
            || limit.temporary.iter().any(|dir| self.target.path.starts_with(dir));
        let plans =
            ReadPlanner { files: &files, format, limit: &limit, is_temporary, progress: search.progress }
                .plan();
        if end.is_none()
            && needed_bytes(&files, &plans) > rest / 4
            && let Some(start) = by_count(rest / 2)
        {
            return self.start_at(start, &search, cx);
        }

        if let Some(start) = start {
            self.start_at(start, &search, cx)?;
        }
        self.follow_plans(plans);
        Some(())
    }

    /// The pending files between two offsets of their log.
    fn files_within(&self, log: &JoinedLog, start: Option<u64>, end: Option<u64>) -> Option<Vec<LogFile>> {
        let to_file = |(file, size): (&PendingFile, u64)| LogFile {
            path: file.path.clone(),
            bounds: 0..u64::MAX,
            size,
        };
        let mut files = Vec::from_iter(self.files.iter().zip(log.sizes()).map(to_file));
        if let Some((file, index, offset)) = end.and_then(|end| log.open_at(end)) {
            files.truncate(index + 1);
            files[index].bounds.end = if file.is_plain() { offset } else { u64::MAX };
        }
        if let Some(start) = start {
            let (_, index, offset) = log.open_at(start)?;
            files.get_mut(index)?.bounds.start = offset;
            files.drain(..index);
        }
        Some(files)
    }

    /// Leaves out the text before an offset of the log.
    fn start_at(&mut self, start: u64, search: &StartSearch<'_>, cx: &TailContext<'_>) -> Option<()> {
        let (mut file, index, offset) = search.log.open_at(start)?;
        let head = unwritten_zeros::head(&mut file, FINGERPRINT_LEN).ok()?;

        let PendingFile { path, id, .. } = &self.files[index];
        let first = PendingFile { id: *id, ..PendingFile::new(path, StartAt::Zero) };
        let mut position = self.open_file(&first, cx).ok()?.position;
        (position.offset, position.at) = (offset, cx.clock.unix_now());
        position.fingerprint = Fingerprint::from_head(&head);
        self.start_within(&mut position, &mut file, search.format.framing, &head, cx).ok()?;
        self.partition = PartitionState::resuming(None, SKIPPED_RECORDS, false);
        self.files[index].start = StartAt::Position(Box::new(position));
        self.files.drain(..index);
        tracing::debug!(partition = %self.target.name, size = start, "skipping the start of the log");
        Some(())
    }
}

/// Estimates the bytes on disk that plans need.
fn needed_bytes(files: &[LogFile], plans: &[FilePlan]) -> u64 {
    let of_file = |(file, plan): (&LogFile, &FilePlan)| {
        plan.parts.iter().map(|part| part.end - part.start).sum::<u64>().min(file.size)
    };
    files.iter().zip(plans).map(of_file).sum()
}
