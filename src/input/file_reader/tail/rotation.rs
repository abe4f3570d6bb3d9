//! Handles files that are renamed, replaced, truncated or removed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::super::file_owners::Claim;
use super::super::file_position::{FileId, PRINT, has_time};
use super::super::file_server::TailContext;
use super::super::missing_text::Gap;
use super::super::predecessor::Predecessor;
use super::super::resume::{self, StartAt};
use super::super::step::ReadStep;
use super::super::text_file::TextFile;
use super::super::unwritten_zeros;
use super::next_file::TruncatedFile;
use super::{FORGET, MISSING_GRACE, Tail, renamed_file};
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
        let Some(open) = self.open.as_ref().filter(|open| !cx.once && !open.body.is_packed()) else { return };
        let id = open.id;
        let moved = FileId::at(&self.found.path)
            .is_some_and(|there| there != id && !cx.owners.is_taken(there, &self.found.key));
        if !moved || self.is_late || self.successor.as_ref().is_some_and(|successor| successor.id != id) {
            return;
        }
        self.successor = self.after().1;
    }

    /// The files after the open one, and the first of them if it is known to follow directly.
    fn after(&self) -> (std::collections::VecDeque<resume::PendingFile>, Option<Successor>) {
        let Some(open) = &self.open else { return Default::default() };
        let (files, follows) =
            resume::after(&open.place, open.body.modified(), &self.found.path, &self.names);
        let first = files.front().filter(|_| follows);
        let size =
            |pending: &resume::PendingFile| fs::metadata(&pending.path).map_or(0, |there| there.size());
        let successor = first.and_then(|first| Some(Successor { id: first.id?, size: size(first) }));
        (files, successor)
    }

    /// Whether the drained file has been replaced for good. If so, queues its successors.
    pub(super) fn is_replaced(&mut self, there: &fs::Metadata, now: Instant) -> bool {
        let (next, successor) = self.after();
        // Until a successor has text the writer may still write here.
        let has_text = there.size() > 0 || next.len() > 1;
        let grace = if self.is_closed_first() { Duration::ZERO } else { GRACE };
        if !has_text || now - *self.replaced_since.get_or_insert(now) < grace {
            return false;
        }
        self.replaced_since = None;
        self.files = next;
        self.successor = successor.or(self.successor.take());
        if let Some(open) = &mut self.open {
            open.last = true;
        }
        READ.rotations.add(1);
        failpoint::point("source-rotation-seen");
        true
    }

    /// Whether the writer closes a file before renaming it, as Docker does.
    pub(super) fn is_closed_first(&self) -> bool {
        self.format == Some(Framing::Docker) && self.found.tracked
    }

    /// Reports a gap if the previous file was removed and its successor may have been too. `follows` means that the
    /// previous file still exists.
    pub(super) fn tell_missing(&mut self, follows: bool) {
        if follows || !self.found.tracked {
            return;
        }
        let known = self.successor.take();
        let is_there = |known: &Successor| self.files.iter().any(|pending| pending.id == Some(known.id));
        if !known.as_ref().is_some_and(is_there) {
            let at_least = known.map_or(0, |known| known.size);
            let read = self.place.as_ref().and_then(|place| place.streams.as_ref());
            Gap::new(at_least, read, &self.files).report(&self.found, 0);
        }
    }

    /// Handles a truncated or rewritten file. A copy made beforehand is read first.
    pub(super) fn truncated(&mut self, cx: &TailContext<'_>) -> ReadStep {
        let Some(open) = self.open.take() else { return ReadStep::Progress };
        if self.is_late {
            return self.end(cx);
        }
        READ.truncations.add(1);
        let found = resume::locate(&open.place, &self.found.path, &cx.names);
        match found.gone {
            Some(at_least) if at_least > 0 => {
                let gap = Gap::new(at_least, open.place.streams.as_ref(), &found.files);
                gap.report(&self.found, open.place.offset);
            }
            Some(_) => {
                let name = &self.found.name;
                tracing::warn!(partition = %name, "the file was emptied; lines written just before may be missing");
            }
            None => {
                tracing::info!(partition = %self.found.name, "the file was truncated; reading the rest from its copy")
            }
        }
        self.files = found.files;
        if found.gone.is_none() {
            self.previous = Some(Predecessor::At(open.place));
        } else if !cx.once {
            self.overwritten = Some(TruncatedFile::new(&open.place));
        }
        ReadStep::Progress
    }

    /// With no file left, ends the partition or waits for a new file.
    pub(super) fn without_file(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if cx.once {
            return self.end(cx);
        }
        let now = Instant::now();
        if self.retry.is_some_and(|retry| now < retry) {
            return ReadStep::Idle;
        }
        self.retry = None;
        if let Ok(there) = fs::metadata(&self.found.path)
            && there.is_file()
        {
            (self.missing_since, self.said_gone) = (None, false);
            if cx.owners.is_taken(FileId::of(&there), &self.found.key) {
                return ReadStep::Idle;
            }
            self.files = self.restart(&there);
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
        if self.found.ends_when_gone || missing >= FORGET {
            return self.end(cx);
        }
        if !std::mem::replace(&mut self.said_gone, true)
            && let (Some(outlet), Some(place)) = (&mut self.outlet, &self.place)
        {
            outlet.send_marker(unix_now(), place.to_json(), FlushReason::Life);
            self.quiet.stop();
        }
        ReadStep::Idle
    }

    pub(super) fn end(&mut self, cx: &TailContext<'_>) -> ReadStep {
        self.ended = true;
        self.quiet.stop();
        let open = self.open.take().map(|open| (open.id, open.place));
        if let Some((id, place)) = open.or_else(|| Some((self.file?, self.place.clone()?))) {
            let exists = !self.is_gone();
            cx.owners.leave(id, &self.found.key, &place, exists);
        }
        if !self.opened && self.place.is_none() && self.found.gaps.is_some() {
            Gap::new(0, None, &self.files).report(&self.found, 0);
        }
        if let (Some(outlet), Some(place)) = (&mut self.outlet, &self.place) {
            outlet.send_marker(unix_now(), place.to_json(), FlushReason::Input);
        }
        // Closes the partition.
        self.outlet = None;
        ReadStep::Ended
    }

    /// Claims the pending files and drops those that another partition owns.
    pub(in super::super) fn claim_files(&mut self, cx: &TailContext<'_>) {
        let key = &self.found.key;
        let count = self.files.len();
        let mut shares = false;
        self.files.retain_mut(|pending| {
            if let StartAt::Place(place) = &mut pending.start
                && let Some(begin) = renamed_file::begin_of(key, place, cx)
            {
                shares = true;
                place.until = Some(begin);
                return place.offset < begin;
            }
            let claim = pending.id.map_or(Claim::Free, |id| cx.owners.claim(id, key));
            if let (Claim::Read(place), StartAt::Zero) = (&claim, &pending.start) {
                pending.start = StartAt::Place(place.clone());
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
        self.place.is_none() && !self.found.tracked
    }

    /// Whether any file is left to read.
    pub(in super::super) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// Whether compressed content that starts with `head` is a copy of this log.
    pub(in super::super) fn is_packed_as(&self, head: &[u8]) -> bool {
        let place = self.place.as_ref().filter(|place| place.offset > 0 && !place.is_common(head));
        place.is_some_and(|place| place.fingerprint.starts(head))
    }

    /// Whether a file is a complete or in-progress copy of this log.
    pub(in super::super) fn is_copied_to(&self, path: &Path) -> bool {
        let Ok(mut copy) = TextFile::open(path) else { return false };
        let Ok(head) = unwritten_zeros::head(&mut copy, PRINT) else { return false };
        if copy.is_packed() {
            return false;
        }
        let own = || unwritten_zeros::head(&mut TextFile::open(&self.found.path).ok()?, PRINT).ok();
        let is_same = self.place.as_ref().is_some_and(|place| {
            place.offset > 0 && !place.is_common(&head) && place.is_in(&mut copy).unwrap_or(false)
        });
        // An in-progress copy is shorter.
        is_same || head.is_empty() || has_time(&head) && own().is_some_and(|own| own.starts_with(&head))
    }
}
