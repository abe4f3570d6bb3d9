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
use super::super::file_position::{FileId, FilePosition, Fingerprint, PRINT, file_seed};
use super::super::file_server::TailContext;
use super::super::missing_text::Gap;
use super::super::resume::{self, PendingFile, StartAt};
use super::super::seek_record::behind;
use super::super::text_file::TextFile;
use super::super::unwritten_zeros;
use super::{OpenFile, PartitionOpening, RETRY, SNIFF, Tail};
use crate::checkpoint::snapshot::SavedPartition;
use crate::event::unix_now;
use crate::event::{Identity, NO_TIME, PartitionId, SECOND, SharedOrigin};
use crate::input::decode::{Framing, SinceFilter, StreamPositions, sniff};
use crate::input::{PartitionSender, PartitionStart};
use crate::telemetry::follow_status::FOLLOW;
use crate::telemetry::read_counters::READ;

/// How long to wait for a truncated file's content to be copied back.
const COPYING: Duration = Duration::from_secs(5);

/// The position in a file before it was truncated.
pub(super) struct TruncatedFile {
    place: Box<FilePosition>,
    /// When content that may be the same first appeared.
    since: Option<Instant>,
}

impl TruncatedFile {
    pub(super) fn new(place: &FilePosition) -> TruncatedFile {
        TruncatedFile { place: Box::new(place.clone()), since: None }
    }

    /// Whether the tail is waiting for the copy to complete.
    pub(super) fn waits(&self) -> bool {
        self.since.is_some()
    }
}

impl Tail {
    /// Converts a position saved by the API reader to a file position.
    pub(super) fn take_over(&self, saved: &mut SavedPartition) {
        let Ok(streams) = serde_json::from_value::<StreamPositions>(saved.position["streams"].clone()) else {
            return;
        };
        if saved.position.get("inode").is_some() || streams.latest == NO_TIME {
            return;
        }
        let name = &self.found.name;
        FOLLOW.reader_changes.add(1);
        match behind(&streams, &self.found) {
            Some(place) => {
                tracing::info!(container = name, "log file is readable again; resuming from the file");
                saved.position = place.to_json();
            }
            None => {
                let gap = Gap::new(0, Some(&streams), &resume::afresh(&self.found, false));
                if gap.is_none() {
                    tracing::info!(
                        container = name,
                        "log file is readable again; reading it from the start"
                    );
                } else {
                    gap.report(&self.found, 0);
                }
            }
        }
    }

    /// Adds the unread bytes to the backlog counters.
    pub(in super::super) fn count_backlog(&self) {
        let (mut known, mut unknown) = (0, 0);
        if let Some(open) = &self.open {
            match open.body.metadata() {
                Ok(there) if !open.body.is_packed() => {
                    known += there.size().saturating_sub(open.place.offset);
                }
                _ => unknown += 1,
            }
        }
        for pending in &self.files {
            let packed = pending.path.extension().is_some_and(|ending| ending == "gz" || ending == "zst");
            match fs::metadata(&pending.path) {
                Ok(there) if !packed => known += there.size(),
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
        for look in 0..8 {
            let (files, follows) = before.files(&self.found.path, &cx.names);
            self.files = files;
            self.tell_missing(follows || look > 0);
            let wanted = self.files.front().map(|pending| pending.path.clone());
            match self.open_first(cx) {
                None => return false,
                Some(true) if before.is_still(wanted.as_deref(), &self.found.path, &cx.names) => return true,
                Some(true) => {}
                // The active path is missing while the new file is being created.
                Some(false) if wanted.as_deref() == Some(&*self.found.path) => return true,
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
                let is_shared = open.place.until.is_some();
                let claim = if is_shared { Claim::Free } else { cx.owners.claim(open.id, &self.found.key) };
                let read = match claim {
                    // Another partition reads it, under another name.
                    Claim::Taken => return Some(false),
                    Claim::Read(place) => Some(*place),
                    Claim::Free if is_new => cx.owners.behind_copy(&mut open.body).ok().flatten(),
                    Claim::Free => None,
                };
                let read = read.filter(|_| is_new);
                let is_read = read.is_some();
                if let Some(place) = read {
                    self.read_on(&mut open, place);
                }
                READ.files.add(1);
                self.file = Some(open.id);
                (self.open, self.opened, self.found.held) = (Some(open), true, None);
                if is_read {
                    // Save the position even if no more data arrives.
                    self.ensure_outlet(cx);
                }
            }
            Err(cause) => {
                let vanished = cause.kind() == io::ErrorKind::NotFound && !cx.once;
                if !vanished {
                    self.failed(&pending.path, &cause);
                }
            }
        }
        Some(self.open.is_some())
    }

    /// Continues at a position up to which the same content was already read, in this file or another.
    fn read_on(&mut self, open: &mut OpenFile, place: FilePosition) {
        let FilePosition { path, dev, inode, size, .. } = open.place.clone();
        self.format = self.format.or(Some(place.format));
        self.last = (place.seed, place.generation);
        open.place = FilePosition { path, dev, inode, size, begun: None, until: None, ..place };
        open.identified = true;
        self.place = Some(open.place.clone());
    }

    /// Whether to wait because the truncated content may still be being copied back. Once the copy reaches the old
    /// position, reading resumes there.
    pub(super) fn waits_for_copy(&mut self, cx: &TailContext<'_>) -> io::Result<bool> {
        let Some(old) = self.overwritten.take() else { return Ok(false) };
        let Some(mut open) = self.open.take() else { return Ok(false) };
        let waits = self.is_copied_back(&old, &mut open, cx);
        self.open = Some(open);
        match waits? {
            // A copy that was made before the truncation is read first.
            None => self.overwritten = Some(old),
            Some(true) => {
                let since = old.since.or(Some(Instant::now()));
                let waits = since.is_some_and(|since| since.elapsed() < COPYING);
                self.overwritten = waits.then_some(TruncatedFile { since, ..old });
                return Ok(waits);
            }
            Some(false) => {}
        }
        Ok(false)
    }

    /// `Some(true)` if the file starts like the old content but is still shorter, `None` if this file is inconclusive.
    /// Resumes at the old position if the copy is complete.
    fn is_copied_back(
        &mut self,
        old: &TruncatedFile,
        open: &mut OpenFile,
        cx: &TailContext<'_>,
    ) -> io::Result<Option<bool>> {
        let head = unwritten_zeros::head(&mut open.body, PRINT)?;
        if open.path != self.found.path || head.is_empty() {
            return Ok(None);
        }
        let place = &old.place;
        let may_be = match place.fingerprint.len() <= head.len() {
            true => place.fingerprint.starts(&head),
            false => (0..=place.generation).any(|g| self.seed_of(cx, &open.place, g, &head) == place.seed),
        };
        if open.place.offset > 0 || !may_be || open.last || cx.once {
            return Ok(Some(false));
        }
        if place.is_in(&mut open.body)? && !place.is_common(&head) {
            self.read_on(open, (**place).clone());
            return Ok(Some(false));
        }
        Ok(Some(unix_now().saturating_sub(open.body.modified()) < SECOND))
    }

    /// The id seed of a file for the given generation.
    fn seed_of(&self, cx: &TailContext<'_>, place: &FilePosition, generation: u32, head: &[u8]) -> u128 {
        match self.found.container_seed {
            Some(seed) if place.format.is_engine() => seed,
            _ => file_seed(&cx.machine, &self.found.path, place.inode, generation, head),
        }
    }

    pub(super) fn failed(&mut self, path: &Path, cause: &io::Error) {
        self.retry = Some(Instant::now() + RETRY);
        if !std::mem::replace(&mut self.warned, true) {
            READ.failed.add(1);
            tracing::warn!(partition = %self.found.name, path = %path.display(), %cause, "cannot read a file; continuing with the other files");
        }
    }

    fn open_file(&mut self, pending: &PendingFile, cx: &TailContext<'_>) -> io::Result<OpenFile> {
        let mut body = match (resume::open(pending, &self.found.path, &cx.names), &self.found.held) {
            (Err(cause), Some(held))
                if cause.kind() == io::ErrorKind::NotFound && pending.path == self.found.path =>
            {
                TextFile::of(held.try_clone()?)?
            }
            (body, _) => body?,
        };
        let metadata = body.metadata()?;
        let format = self.format.unwrap_or(Framing::Lines(Default::default()));
        let mut place = match &pending.start {
            StartAt::Place(place) => (**place).clone(),
            StartAt::Zero | StartAt::End => FilePosition {
                path: self.found.path.clone(),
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
                streams: self.found.tracked.then(StreamPositions::default),
            },
        };
        if self.found.tracked {
            place.streams = self.place.as_ref().and_then(|place| place.streams).or(place.streams);
        }
        (place.dev, place.inode, place.size) = (metadata.dev(), metadata.ino(), metadata.size());
        if matches!(pending.start, StartAt::End) {
            self.identify_end(&mut body, &mut place, cx)?;
        }
        let identified = matches!(&pending.start, StartAt::Place(place) if !place.fingerprint.is_empty());
        let path = pending.path.clone();
        Ok(OpenFile {
            body,
            id: FileId::of(&metadata),
            _descriptor: Descriptor::new(),
            place,
            path,
            half: 0,
            want: 0,
            last: false,
            identified,
            untouched: None,
            unwritten: None,
        })
    }

    /// Sets the position to just after the last complete line.
    fn identify_end(
        &mut self,
        body: &mut TextFile,
        place: &mut FilePosition,
        cx: &TailContext<'_>,
    ) -> io::Result<()> {
        let mut end = place.size;
        let mut piece = Vec::new();
        if body.is_packed() {
            // The length is known only after decoding the whole file.
            end = 0;
            loop {
                piece.clear();
                match body.read_at(end, SNIFF, &mut piece)? {
                    0 => break,
                    got => end += got as u64,
                }
            }
        }
        while end > 0 && !body.is_packed() {
            let from = end.saturating_sub(SNIFF as u64);
            piece.clear();
            body.read_at(from, (end - from) as usize, &mut piece)?;
            if let Some(at) = memrchr(b'\n', &piece) {
                place.offset = from + at as u64 + 1;
                place.before = Fingerprint::of_end(&piece[..=at]);
                break;
            }
            end = from;
        }
        let head = unwritten_zeros::head(body, SNIFF)?;
        place.fingerprint = Fingerprint::of(&head);
        place.at = unix_now();
        if place.offset > 0 {
            place.format = sniff(&head);
            self.format = Some(place.format);
            place.seed = self
                .found
                .container_seed
                .filter(|_| place.format.is_engine())
                .unwrap_or_else(|| file_seed(&cx.machine, &self.found.path, place.inode, 0, &head));
            self.last = (place.seed, 0);
            self.place = Some(place.clone());
        }
        Ok(())
    }

    /// The files to read when the path reappears: the same file from its last position, or its successors.
    pub(super) fn restart(&self, there: &fs::Metadata) -> VecDeque<PendingFile> {
        let path = self.found.path.clone();
        match &self.place {
            Some(p) if p.is_file(there) && p.offset <= there.size() => {
                let place = FilePosition { until: None, ..p.clone() };
                VecDeque::from([PendingFile::new(&path, StartAt::Place(Box::new(place)))])
            }
            Some(place) => resume::after(place, place.at, &path, &self.names).0,
            None => VecDeque::from([PendingFile::new(&path, StartAt::Zero)]),
        }
    }

    /// Detects the framing from the content, once.
    pub(super) fn tell_format(&mut self) {
        if self.outlet.is_some() {
            return;
        }
        let format = match (self.format, &mut self.open) {
            (Some(format), _) => format,
            (None, Some(open)) => sniff(&unwritten_zeros::head(&mut open.body, SNIFF).unwrap_or_default()),
            (None, None) => return,
        };
        self.format = Some(format);
        if let Some(open) = &mut self.open {
            open.place.format = format;
        }
    }

    pub(super) fn ensure_outlet(&mut self, cx: &TailContext<'_>) {
        if self.outlet.is_some() {
            return;
        }
        let Some(format) = self.format else { return };
        let engine = self.found.container_seed.is_some() && format.is_engine();
        let partition = PartitionId {
            key: self.found.key.clone(),
            name: self.found.name.clone(),
            identity: if engine { Identity::Container } else { Identity::File },
            origin: SharedOrigin::new(self.found.origin.clone()),
        };
        let PartitionOpening { saved, seq, gap } = self.saved.take().unwrap_or_default();
        let start = self.open.as_ref().map_or(Value::Null, |open| open.place.to_json());
        let decoder = format.decoder(cx.longest);
        let decoder = match self.found.since {
            Some(since) => SinceFilter::wrap(decoder, since),
            None => decoder,
        };
        let opened = PartitionStart { decoder, saved, seq, start: start.clone() };
        let outlet = self.outlet.insert(cx.emit.open(partition, opened).run_inline());
        if gap {
            outlet.skip_gap(unix_now());
        }
        if self.caught_up {
            outlet.catch_up(unix_now(), start);
        }
        self.quiet.heard();
    }

    /// Opens the partition of an empty file to save its start position, so that the next run does not skip data written
    /// in between. Drop the returned sender after the save: the framing is unknown until there is data.
    pub(in super::super) fn save_beginning(
        &mut self,
        cx: &TailContext<'_>,
    ) -> Option<(PartitionSender, Value)> {
        let start = self.open.as_ref()?.place.to_json();
        if self.outlet.is_some() || self.found.tracked {
            return None;
        }
        self.format = Some(Framing::Lines(Default::default()));
        self.ensure_outlet(cx);
        self.format = None;
        let saved = SavedPartition { position: start.clone(), ..SavedPartition::default() };
        self.saved = Some(PartitionOpening { saved: Some(saved), ..PartitionOpening::default() });
        self.outlet.take().map(|outlet| (outlet, start))
    }

    /// Sets the fingerprint and id seed once the first line exists.
    pub(super) fn identify(&mut self, cx: &TailContext<'_>) -> io::Result<()> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        let identified = self.identify_file(cx, &mut open);
        self.open = Some(open);
        identified
    }

    fn identify_file(&mut self, cx: &TailContext<'_>, open: &mut OpenFile) -> io::Result<()> {
        let place = &mut open.place;
        if place.offset == 0 && !place.skipping && !std::mem::replace(&mut open.identified, true) {
            let head = unwritten_zeros::head(&mut open.body, PRINT)?;
            place.fingerprint = Fingerprint::of(&head);
            place.generation = 0;
            place.seed = self.seed_of(cx, place, 0, &head);
            // Same inode and first line as the previous file: bump the generation to get distinct ids.
            if self.found.container_seed.is_none() || !place.format.is_engine() {
                let (last_seed, last_generation) = self.last;
                if (0..=last_generation).any(|g| self.seed_of(cx, place, g, &head) == last_seed) {
                    place.generation = last_generation + 1;
                    place.seed = self.seed_of(cx, place, place.generation, &head);
                }
            }
            self.last = (place.seed, place.generation);
        } else if place.fingerprint.may_grow() && !open.body.is_packed() {
            let head = unwritten_zeros::head(&mut open.body, PRINT)?;
            // Different content means a different file, which the check after the read detects.
            if place.fingerprint.starts(&head) {
                place.fingerprint = Fingerprint::of(&head);
            }
        }
        Ok(())
    }
}
