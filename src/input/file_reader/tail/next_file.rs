//! Opens the next file of a partition, and the partition itself once it has data.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use memchr::memrchr;
use serde_json::Value;

use super::super::descriptors::Descriptor;
use super::super::file_owners::Claim;
use super::super::file_position::{FINGERPRINT_LEN, FileId, FilePosition, Fingerprint, file_seed};
use super::super::file_server::TailContext;
use super::super::missing_text::Gap;
use super::super::resume::{self, PendingFile, StartAt};
use super::super::seek_record::position_after;
use super::super::text_file::TextFile;
use super::super::unwritten_zeros;
use super::{OpenFile, PartitionOpening, RETRY_DELAY, SNIFF_BYTES, Tail};
use crate::checkpoint::snapshot::SavedPartition;
use crate::event::unix_now;
use crate::event::{Identity, NO_TIME, PartitionId, SECOND, SharedOrigin};
use crate::input::decode::{Framing, SinceFilter, StreamPositions, sniff};
use crate::input::{PartitionSender, PartitionStart};
use crate::telemetry::follow_status::FOLLOW;
use crate::telemetry::read_counters::READ;

/// How long to wait for a truncated file's content to be copied back.
const COPY_BACK_TIMEOUT: Duration = Duration::from_secs(5);

/// The position in a file before it was truncated.
pub(super) struct TruncatedFile {
    position: Box<FilePosition>,
    /// When content that may be the same first appeared.
    since: Option<Instant>,
}

impl TruncatedFile {
    pub(super) fn new(position: &FilePosition) -> TruncatedFile {
        TruncatedFile { position: Box::new(position.clone()), since: None }
    }

    /// Whether the tail is waiting for the copy to complete.
    pub(super) fn is_waiting(&self) -> bool {
        self.since.is_some()
    }
}

impl Tail {
    /// Converts a position saved by the API reader to a file position.
    pub(super) fn convert_api_position(&self, saved: &mut SavedPartition) {
        let Ok(streams) = serde_json::from_value::<StreamPositions>(saved.position["streams"].clone()) else {
            return;
        };
        if saved.position.get("inode").is_some() || streams.latest == NO_TIME {
            return;
        }
        let name = &self.target.name;
        FOLLOW.reader_changes.add(1);
        match position_after(&streams, &self.target) {
            Some(position) => {
                tracing::info!(container = name, "log file is readable again; resuming from the file");
                saved.position = position.to_json();
            }
            None => {
                let gap = Gap::new(0, Some(&streams), &resume::initial_files(&self.target, false));
                if gap.is_empty() {
                    tracing::info!(container = name, "log file is readable again; reading it from the start");
                } else {
                    gap.report(&self.target, 0);
                }
            }
        }
    }

    /// Adds the unread bytes to the backlog counters.
    pub(in super::super) fn count_backlog(&self) {
        let (mut known, mut unknown) = (0, 0);
        if let Some(open) = &self.open {
            match open.file.metadata() {
                Ok(metadata) if !open.file.needs_decoding() => {
                    known += metadata.size().saturating_sub(open.position.offset);
                }
                _ => unknown += 1,
            }
        }
        for pending in &self.files {
            let compressed = pending.path.extension().is_some_and(|ending| ending == "gz" || ending == "zst");
            match fs::metadata(&pending.path) {
                Ok(metadata) if !compressed => known += metadata.size(),
                _ => unknown += 1,
            }
        }
        READ.backlog.add(known);
        READ.backlog_unknown.add(unknown);
        READ.backlog_logs.add(u64::from(known + unknown > 0));
    }

    /// Opens the next file. Returns `false` if there is none.
    pub(super) fn open_next(&mut self, cx: &TailContext<'_>) -> bool {
        let Some(before) = self.previous.take() else { return self.open_first(cx).is_some() };
        // A rotation between listing and opening changes the paths, so list again after opening.
        for attempt in 0..8 {
            let (files, follows) = before.files(&self.target.path, &cx.known_paths);
            self.files = files;
            self.report_missing_successor(follows || attempt > 0);
            let wanted = self.files.front().map(|pending| pending.path.clone());
            match self.open_first(cx) {
                None => return false,
                Some(true) if before.is_still_next(wanted.as_deref(), &self.target.path, &cx.known_paths) => {
                    return true;
                }
                Some(true) => {}
                // The active path is missing while the new file is being created.
                Some(false) if wanted.as_deref() == Some(&*self.target.path) => return true,
                // The file was compressed or removed.
                Some(false) => {}
            }
            self.open = None;
        }
        true
    }

    /// Opens the first pending file. Returns `None` if there is none, `Some(false)` if it cannot be opened.
    pub(super) fn open_first(&mut self, cx: &TailContext<'_>) -> Option<bool> {
        let pending = self.files.pop_front()?;
        match self.open_file(&pending, cx) {
            Ok(mut open) => {
                let is_new = matches!(pending.start, StartAt::Zero);
                let is_shared = open.position.until.is_some();
                let claim = if is_shared { Claim::Free } else { cx.owners.claim(open.id, &self.target.key) };
                let read = match claim {
                    // Another partition reads it, under another name.
                    Claim::Taken => return Some(false),
                    Claim::ResumeAt(position) => Some(*position),
                    Claim::Free if is_new => cx.owners.position_in_copy(&mut open.file).ok().flatten(),
                    Claim::Free => None,
                };
                let read = read.filter(|_| is_new);
                let is_read = read.is_some();
                if let Some(position) = read {
                    self.resume_at(&mut open, position);
                }
                READ.files.add(1);
                self.file = Some(open.id);
                (self.open, self.opened, self.target.preopened) = (Some(open), true, None);
                if is_read {
                    // Save the position even if no more data arrives.
                    self.ensure_sender(cx);
                }
            }
            Err(cause) => {
                let vanished = cause.kind() == io::ErrorKind::NotFound && !cx.once;
                if !vanished {
                    self.report_error(&pending.path, &cause);
                }
            }
        }
        Some(self.open.is_some())
    }

    /// Continues at a position up to which the same content was already read, in this file or another.
    fn resume_at(&mut self, open: &mut OpenFile, position: FilePosition) {
        let FilePosition { path, dev, inode, size, .. } = open.position.clone();
        self.format = self.format.or(Some(position.format));
        self.last_seed = (position.seed, position.generation);
        open.position = FilePosition { path, dev, inode, size, begun: None, until: None, ..position };
        open.identified = true;
        self.position = Some(open.position.clone());
    }

    /// Whether to wait because the truncated content may still be being copied back. Once the copy reaches the old
    /// position, reading resumes there.
    pub(super) fn waits_for_copy(&mut self, cx: &TailContext<'_>) -> io::Result<bool> {
        let Some(old) = self.overwritten.take() else { return Ok(false) };
        let Some(mut open) = self.open.take() else { return Ok(false) };
        let waits = self.check_copy_in_progress(&old, &mut open, cx);
        self.open = Some(open);
        match waits? {
            // A copy that was made before the truncation is read first.
            None => self.overwritten = Some(old),
            Some(true) => {
                let since = old.since.or(Some(Instant::now()));
                let waits = since.is_some_and(|since| since.elapsed() < COPY_BACK_TIMEOUT);
                self.overwritten = waits.then_some(TruncatedFile { since, ..old });
                return Ok(waits);
            }
            Some(false) => {}
        }
        Ok(false)
    }

    /// `Some(true)` if the file starts like the old content but is still shorter, `None` if this file is inconclusive.
    /// Resumes at the old position if the copy is complete.
    fn check_copy_in_progress(
        &mut self,
        old: &TruncatedFile,
        open: &mut OpenFile,
        cx: &TailContext<'_>,
    ) -> io::Result<Option<bool>> {
        let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
        if open.path != self.target.path || head.is_empty() {
            return Ok(None);
        }
        let position = &old.position;
        let may_be = match position.fingerprint.len() <= head.len() {
            true => position.fingerprint.is_prefix_of(&head),
            false => {
                (0..=position.generation).any(|g| self.seed_of(cx, &open.position, g, &head) == position.seed)
            }
        };
        if open.position.offset > 0 || !may_be || open.is_final || cx.once {
            return Ok(Some(false));
        }
        if position.matches_content(&mut open.file)? && !position.is_ambiguous(&head) {
            self.resume_at(open, (**position).clone());
            return Ok(Some(false));
        }
        Ok(Some(unix_now().saturating_sub(open.file.modified()) < SECOND))
    }

    /// The id seed of a file for the given generation.
    fn seed_of(&self, cx: &TailContext<'_>, position: &FilePosition, generation: u32, head: &[u8]) -> u128 {
        match self.target.container_seed {
            Some(seed) if position.format.has_engine_time() => seed,
            _ => file_seed(&cx.machine, &self.target.path, position.inode, generation, head),
        }
    }

    pub(super) fn report_error(&mut self, path: &Path, cause: &io::Error) {
        self.retry_at = Some(Instant::now() + RETRY_DELAY);
        if !std::mem::replace(&mut self.warned, true) {
            READ.failed.add(1);
            tracing::warn!(partition = %self.target.name, path = %path.display(), %cause, "cannot read a file; continuing with the other files");
        }
    }

    fn open_file(&mut self, pending: &PendingFile, cx: &TailContext<'_>) -> io::Result<OpenFile> {
        let mut file =
            match (resume::open(pending, &self.target.path, &cx.known_paths), &self.target.preopened) {
                (Err(cause), Some(held))
                    if cause.kind() == io::ErrorKind::NotFound && pending.path == self.target.path =>
                {
                    TextFile::from_file(held.try_clone()?)?
                }
                (body, _) => body?,
            };
        let metadata = file.metadata()?;
        let format = self.format.unwrap_or(Framing::Lines(Default::default()));
        let mut position = match &pending.start {
            StartAt::Position(position) => (**position).clone(),
            StartAt::Zero | StartAt::End => FilePosition {
                path: self.target.path.clone(),
                dev: 0,
                inode: 0,
                fingerprint: Fingerprint::default(),
                offset: 0,
                before: Fingerprint::default(),
                size: 0,
                seed: 0,
                generation: 0,
                format,
                skipping: false,
                ended: false,
                at: 0,
                begun: None,
                until: None,
                streams: self.target.tracks_streams.then(StreamPositions::default),
            },
        };
        if self.target.tracks_streams {
            position.streams = self.position.as_ref().and_then(|place| place.streams).or(position.streams);
        }
        (position.dev, position.inode, position.size) = (metadata.dev(), metadata.ino(), metadata.size());
        if matches!(pending.start, StartAt::End) {
            self.seek_to_end(&mut file, &mut position, cx)?;
        }
        let identified = matches!(&pending.start, StartAt::Position(place) if !place.fingerprint.is_empty());
        let path = pending.path.clone();
        Ok(OpenFile {
            file,
            id: FileId::from_metadata(&metadata),
            _descriptor: Descriptor::new(),
            position,
            path,
            partial_len: 0,
            min_read: 0,
            is_final: false,
            identified,
            verified_times: None,
            unwritten: None,
        })
    }

    /// Sets the position to just after the last complete line.
    fn seek_to_end(
        &mut self,
        file: &mut TextFile,
        position: &mut FilePosition,
        cx: &TailContext<'_>,
    ) -> io::Result<()> {
        let mut end = position.size;
        let mut piece = Vec::new();
        if file.needs_decoding() {
            // The length is known only after decoding the whole file.
            end = 0;
            loop {
                piece.clear();
                match file.read_at(end, SNIFF_BYTES, &mut piece)? {
                    0 => break,
                    got => end += got as u64,
                }
            }
        }
        while end > 0 && !file.needs_decoding() {
            let from = end.saturating_sub(SNIFF_BYTES as u64);
            piece.clear();
            file.read_at(from, (end - from) as usize, &mut piece)?;
            if let Some(at) = memrchr(b'\n', &piece) {
                position.offset = from + at as u64 + 1;
                position.before = Fingerprint::from_tail(&piece[..=at]);
                break;
            }
            end = from;
        }
        let head = unwritten_zeros::head(file, SNIFF_BYTES)?;
        position.fingerprint = Fingerprint::from_head(&head);
        position.at = unix_now();
        if position.offset > 0 {
            position.format = sniff(&head);
            self.format = Some(position.format);
            position.seed = self
                .target
                .container_seed
                .filter(|_| position.format.has_engine_time())
                .unwrap_or_else(|| file_seed(&cx.machine, &self.target.path, position.inode, 0, &head));
            self.last_seed = (position.seed, 0);
            self.position = Some(position.clone());
        }
        Ok(())
    }

    /// The files to read when the path reappears: the same file from its last position, or its successors.
    pub(super) fn restart(&self, metadata: &fs::Metadata) -> VecDeque<PendingFile> {
        let path = self.target.path.clone();
        match &self.position {
            Some(p) if p.is_same_file(metadata) && p.offset <= metadata.size() => {
                let position = FilePosition { until: None, ..p.clone() };
                VecDeque::from([PendingFile::new(&path, StartAt::Position(Box::new(position)))])
            }
            Some(position) => resume::successors(position, position.at, &path, &self.known_paths).0,
            None => VecDeque::from([PendingFile::new(&path, StartAt::Zero)]),
        }
    }

    /// Detects the framing from the content, once.
    pub(super) fn detect_framing(&mut self) {
        if self.sender.is_some() {
            return;
        }
        let format = match (self.format, &mut self.open) {
            (Some(format), _) => format,
            (None, Some(open)) => {
                sniff(&unwritten_zeros::head(&mut open.file, SNIFF_BYTES).unwrap_or_default())
            }
            (None, None) => return,
        };
        self.format = Some(format);
        if let Some(open) = &mut self.open {
            open.position.format = format;
        }
    }

    pub(super) fn ensure_sender(&mut self, cx: &TailContext<'_>) {
        if self.sender.is_some() {
            return;
        }
        let Some(format) = self.format else { return };
        let engine = self.target.container_seed.is_some() && format.has_engine_time();
        let partition = PartitionId {
            key: self.target.key.clone(),
            name: self.target.name.clone(),
            identity: if engine { Identity::Container } else { Identity::File },
            origin: SharedOrigin::new(self.target.origin.clone()),
        };
        let PartitionOpening { saved, seq, gap } = self.saved.take().unwrap_or_default();
        let start = self.open.as_ref().map_or(Value::Null, |open| open.position.to_json());
        let decoder = format.decoder(cx.max_len);
        let decoder = match self.target.since {
            Some(since) => SinceFilter::wrap(decoder, since),
            None => decoder,
        };
        let opened = PartitionStart { decoder, saved, seq, start: start.clone() };
        let sender = self.sender.insert(cx.sender.open(partition, opened).run_inline());
        if gap {
            sender.skip_gap(unix_now());
        }
        if self.caught_up {
            sender.catch_up(unix_now(), start);
        }
        self.idle_timer.reset();
    }

    /// Opens the partition of an empty file to save its start position, so that the next run does not skip data written
    /// in between. Drop the returned sender after the save: the framing is unknown until there is data.
    pub(in super::super) fn save_start_position(
        &mut self,
        cx: &TailContext<'_>,
    ) -> Option<(PartitionSender, Value)> {
        let start = self.open.as_ref()?.position.to_json();
        if self.sender.is_some() || self.target.tracks_streams {
            return None;
        }
        self.format = Some(Framing::Lines(Default::default()));
        self.ensure_sender(cx);
        self.format = None;
        let saved = SavedPartition { position: start.clone(), ..SavedPartition::default() };
        self.saved = Some(PartitionOpening { saved: Some(saved), ..PartitionOpening::default() });
        self.sender.take().map(|outlet| (outlet, start))
    }

    /// Sets the fingerprint and id seed once the first line exists.
    pub(super) fn identify(&mut self, cx: &TailContext<'_>) -> io::Result<()> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        let identified = self.identify_file(cx, &mut open);
        self.open = Some(open);
        identified
    }

    fn identify_file(&mut self, cx: &TailContext<'_>, open: &mut OpenFile) -> io::Result<()> {
        let position = &mut open.position;
        if position.offset == 0 && !position.skipping && !std::mem::replace(&mut open.identified, true) {
            let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
            position.fingerprint = Fingerprint::from_head(&head);
            position.generation = 0;
            position.seed = self.seed_of(cx, position, 0, &head);
            // Same inode and first line as the previous file: bump the generation to get distinct ids.
            if self.target.container_seed.is_none() || !position.format.has_engine_time() {
                let (last_seed, last_generation) = self.last_seed;
                if (0..=last_generation).any(|g| self.seed_of(cx, position, g, &head) == last_seed) {
                    position.generation = last_generation + 1;
                    position.seed = self.seed_of(cx, position, position.generation, &head);
                }
            }
            self.last_seed = (position.seed, position.generation);
        } else if position.fingerprint.may_grow() && !open.file.needs_decoding() {
            let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
            // Different content means a different file, which the check after the read detects.
            if position.fingerprint.is_prefix_of(&head) {
                position.fingerprint = Fingerprint::from_head(&head);
            }
        }
        Ok(())
    }
}
