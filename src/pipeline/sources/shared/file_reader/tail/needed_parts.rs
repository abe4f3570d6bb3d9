//! Moves a tail from one needed part of its log to the next.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use super::super::file_position::{FileId, Fingerprint};
use super::super::read_plan::FilePlan;
use super::{Tail, TailContext};

/// The shortest read. It makes sure of progress at a part's last line.
const MIN_READ: u64 = 1024;

/// The parts that a tail has yet to read. A file without an entry is read whole.
#[derive(Debug, Default)]
pub(super) struct NeededParts(HashMap<FileId, FileParts>);

#[derive(Debug)]
struct FileParts {
    parts: VecDeque<Range<u64>>,
    is_aligned: bool,
    /// Whether the file before it is left out.
    follows_skip: bool,
}

impl Tail {
    /// Applies the plans of the pending files.
    pub(super) fn follow_plans(&mut self, plans: Vec<FilePlan>) {
        let mut needed = NeededParts::default();
        let mut follows_skip = false;
        for (file, FilePlan { parts, is_aligned }) in std::mem::take(&mut self.files).into_iter().zip(plans) {
            if parts.is_empty() {
                follows_skip = true;
                continue;
            }
            if follows_skip || parts[0] != (0..u64::MAX) {
                needed.0.extend(
                    file.id.map(|id| (id, FileParts { parts: parts.into(), is_aligned, follows_skip })),
                );
            }
            follows_skip = false;
            self.files.push_back(file);
        }
        self.needed = (!needed.0.is_empty()).then(|| Box::new(needed));
    }

    /// The bytes to read at the open file's position; `None` if that has moved instead.
    pub(super) fn enter_part(&mut self, cx: &TailContext<'_>) -> Option<u64> {
        let (Some(needed), Some(open), Some(partition)) =
            (&mut self.needed, self.state.open_mut(), self.partition.open_mut())
        else {
            return Some(u64::MAX);
        };
        let Some(file) = needed.0.get_mut(&open.id) else { return Some(u64::MAX) };
        let position = &mut open.position;
        while file.parts.pop_front_if(|part| part.end <= position.offset).is_some() {}

        let next = file.parts.front();
        let current = next.filter(|part| part.start <= position.offset);
        if std::mem::take(&mut file.follows_skip) || current.is_none() {
            // The lines on both sides of skipped text must not be joined.
            partition.sender.skip_gap(cx.clock.unix_now());
        }
        if let Some(part) = current {
            return Some((part.end - position.offset).max(MIN_READ));
        }

        cx.sender
            .progress()
            .read
            .passed
            .add(next.map_or(position.size, |part| part.start).saturating_sub(position.offset));
        match next {
            Some(part) => {
                position.skipping = !file.is_aligned;
                position.offset = part.start - u64::from(position.skipping);
                position.before = Fingerprint::default();
            }
            None => position.until = Some(position.offset),
        }
        open.partial_len = 0;
        open.min_read = 0;
        None
    }
}
