//! Handles files that are renamed, replaced, truncated or removed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::super::file_owners::Claim;
use super::super::file_position::{FINGERPRINT_LEN, FileId, has_time};
use super::super::file_server::TailContext;
use super::super::missing_text::Gap;
use super::super::predecessor::Predecessor;
use super::super::resume::{self, StartAt};
use super::super::step::ReadStep;
use super::super::text_file::TextFile;
use super::super::unwritten_zeros;
use super::next_file::TruncatedFile;
use super::{MISSING_GRACE, MISSING_TIMEOUT, Tail, renamed_file};
use crate::event::FlushReason;
use crate::event::unix_now;
use crate::input::decode::Framing;
use crate::telemetry::failpoint;
use crate::telemetry::read_counters::READ;

/// How long a renamed file must be idle before its successor is read, because writers reopen one by one.
const GRACE: Duration = Duration::from_millis(500);

/// The file after the one being read.
pub(super) struct Successor {
    id: FileId,
    size: u64,
}

impl Tail {
    /// Records the successor of a renamed file, to detect its removal before it is opened.
    pub(super) fn note_successor(&mut self, cx: &TailContext<'_>) {
        let Some(open) = self.open.as_ref().filter(|open| !cx.once && !open.file.needs_decoding()) else {
            return;
        };
        let id = open.id;
        let moved = FileId::from_path(&self.target.path)
            .is_some_and(|current| current != id && !cx.owners.is_taken(current, &self.target.key));
        if !moved || self.is_renamed || self.successor.as_ref().is_some_and(|successor| successor.id != id) {
            return;
        }
        self.successor = self.successors().1;
    }

    /// The files after the open one, and the first of them if it is known to follow directly.
    fn successors(&self) -> (std::collections::VecDeque<resume::PendingFile>, Option<Successor>) {
        let Some(open) = &self.open else { return Default::default() };
        let (files, follows) =
            resume::successors(&open.position, open.file.modified(), &self.target.path, &self.known_paths);
        let first = files.front().filter(|_| follows);
        let size =
            |pending: &resume::PendingFile| fs::metadata(&pending.path).map_or(0, |metadata| metadata.size());
        let successor = first.and_then(|first| Some(Successor { id: first.id?, size: size(first) }));
        (files, successor)
    }

    /// Whether the drained file has been replaced for good. If so, queues its successors.
    pub(super) fn check_replaced(&mut self, metadata: &fs::Metadata, now: Instant) -> bool {
        let (next, successor) = self.successors();
        // Until a successor has text the writer may still write here.
        let has_text = metadata.size() > 0 || next.len() > 1;
        let grace = if self.closes_before_rename() { Duration::ZERO } else { GRACE };
        if !has_text || now - *self.replaced_since.get_or_insert(now) < grace {
            return false;
        }
        self.replaced_since = None;
        self.files = next;
        self.successor = successor.or(self.successor.take());
        if let Some(open) = &mut self.open {
            open.is_final = true;
        }
        READ.rotations.add(1);
        failpoint::point("source-rotation-seen");
        true
    }

    /// Whether the writer closes a file before renaming it, as Docker does.
    pub(super) fn closes_before_rename(&self) -> bool {
        self.format == Some(Framing::Docker) && self.target.tracks_streams
    }

    /// Reports a gap if the previous file was removed and its successor may have been too. `follows` means that the
    /// previous file still exists.
    pub(super) fn report_missing_successor(&mut self, follows: bool) {
        if follows || !self.target.tracks_streams {
            return;
        }
        let known = self.successor.take();
        let exists = |known: &Successor| self.files.iter().any(|pending| pending.id == Some(known.id));
        if !known.as_ref().is_some_and(exists) {
            let min_bytes = known.map_or(0, |known| known.size);
            let read = self.position.as_ref().and_then(|place| place.streams.as_ref());
            Gap::new(min_bytes, read, &self.files).report(&self.target, 0);
        }
    }

    /// Handles a truncated or rewritten file. A copy made beforehand is read first.
    pub(super) fn handle_truncation(&mut self, cx: &TailContext<'_>) -> ReadStep {
        let Some(open) = self.open.take() else { return ReadStep::Progress };
        if self.is_renamed {
            return self.end(cx);
        }
        READ.truncations.add(1);
        let located = resume::locate(&open.position, &self.target.path, &cx.known_paths);
        match located.lost_bytes {
            Some(min_bytes) if min_bytes > 0 => {
                let gap = Gap::new(min_bytes, open.position.streams.as_ref(), &located.files);
                gap.report(&self.target, open.position.offset);
            }
            Some(_) => {
                let name = &self.target.name;
                tracing::warn!(partition = %name, "the file was emptied; lines written just before may be missing");
            }
            None => {
                tracing::info!(partition = %self.target.name, "the file was truncated; reading the rest from its copy")
            }
        }
        self.files = located.files;
        if located.lost_bytes.is_none() {
            self.previous = Some(Predecessor::At(open.position));
        } else if !cx.once {
            self.overwritten = Some(TruncatedFile::new(&open.position));
        }
        ReadStep::Progress
    }

    /// With no file left, ends the partition or waits for a new file.
    pub(super) fn handle_no_file(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if cx.once {
            return self.end(cx);
        }
        let now = Instant::now();
        if self.retry_at.is_some_and(|retry| now < retry) {
            return ReadStep::Idle;
        }
        self.retry_at = None;
        if let Ok(metadata) = fs::metadata(&self.target.path)
            && metadata.is_file()
        {
            (self.missing_since, self.removal_reported) = (None, false);
            if cx.owners.is_taken(FileId::from_metadata(&metadata), &self.target.key) {
                return ReadStep::Idle;
            }
            self.files = self.restart(&metadata);
            return if self.open_next(cx) && self.open.is_some() {
                ReadStep::Progress
            } else {
                ReadStep::Idle
            };
        }
        let missing = now - *self.missing_since.get_or_insert(now);
        if missing < MISSING_GRACE {
            return ReadStep::Idle;
        }
        if self.target.ends_on_removal || missing >= MISSING_TIMEOUT {
            return self.end(cx);
        }
        if !std::mem::replace(&mut self.removal_reported, true)
            && let (Some(sender), Some(position)) = (&mut self.sender, &self.position)
        {
            sender.send_marker(unix_now(), position.to_json(), FlushReason::ContainerExit);
            self.idle_timer.stop();
        }
        ReadStep::Idle
    }

    pub(super) fn end(&mut self, cx: &TailContext<'_>) -> ReadStep {
        self.ended = true;
        self.idle_timer.stop();
        let open = self.open.take().map(|open| (open.id, open.position));
        if let Some((id, position)) = open.or_else(|| Some((self.file?, self.position.clone()?))) {
            let exists = !self.is_removed();
            cx.owners.finish(id, &self.target.key, &position, exists);
        }
        if !self.opened && self.position.is_none() && self.target.gaps.is_some() {
            Gap::new(0, None, &self.files).report(&self.target, 0);
        }
        if let (Some(sender), Some(position)) = (&mut self.sender, &self.position) {
            sender.send_marker(unix_now(), position.to_json(), FlushReason::EndOfInput);
        }
        // Closes the partition.
        self.sender = None;
        ReadStep::Ended
    }

    /// Claims the pending files and drops those that another partition owns.
    pub(in super::super) fn claim_files(&mut self, cx: &TailContext<'_>) {
        let key = &self.target.key;
        let count = self.files.len();
        let mut shares = false;
        self.files.retain_mut(|pending| {
            if let StartAt::Position(place) = &mut pending.start
                && let Some(begin) = renamed_file::handover_offset(key, place, cx)
            {
                shares = true;
                place.until = Some(begin);
                return place.offset < begin;
            }
            let claim = pending.id.map_or(Claim::Free, |id| cx.owners.claim(id, key));
            if let (Claim::ResumeAt(place), StartAt::Zero) = (&claim, &pending.start) {
                pending.start = StartAt::Position(place.clone());
            }
            !matches!(claim, Claim::Taken)
        });
        if shares || self.files.len() < count {
            // The list is final, so skip the directory rescan.
            self.previous = None;
        }
    }

    /// Whether nothing was read yet, in this run or an earlier one.
    pub(in super::super) fn is_new(&self) -> bool {
        self.position.is_none() && !self.target.tracks_streams
    }

    /// Whether any file is left to read.
    pub(in super::super) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// Whether compressed content that starts with `head` is a copy of this log.
    pub(in super::super) fn is_compressed_as(&self, head: &[u8]) -> bool {
        let position =
            self.position.as_ref().filter(|position| position.offset > 0 && !position.is_ambiguous(head));
        position.is_some_and(|place| place.fingerprint.is_prefix_of(head))
    }

    /// Whether a file is a complete or in-progress copy of this log.
    pub(in super::super) fn is_copied_to(&self, path: &Path) -> bool {
        let Ok(mut copy) = TextFile::open(path) else { return false };
        let Ok(head) = unwritten_zeros::head(&mut copy, FINGERPRINT_LEN) else { return false };
        if copy.needs_decoding() {
            return false;
        }
        let own =
            || unwritten_zeros::head(&mut TextFile::open(&self.target.path).ok()?, FINGERPRINT_LEN).ok();
        let is_same = self.position.as_ref().is_some_and(|place| {
            place.offset > 0
                && !place.is_ambiguous(&head)
                && place.matches_content(&mut copy).unwrap_or(false)
        });
        // An in-progress copy is shorter.
        is_same || head.is_empty() || has_time(&head) && own().is_some_and(|own| own.starts_with(&head))
    }
}
