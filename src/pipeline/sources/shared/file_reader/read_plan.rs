//! Finds the parts of a log that a read needs, before any of it is decoded.
//!
//! 1. [`survey`] finds the *hits* of each file, on all cores: by its index, or by a search of its raw blocks.
//! 2. [`margins`] extends each hit in ordinary text to whole records.
//! 3. The tail passes these parts through the unchanged pipeline, which selects the records.
//!
//! Whatever is unreadable or uncertain here is needed, and the tail reports its errors. Offsets count the text of all
//! files in a row.

mod margins;
mod survey;

use std::ops::Range;
use std::path::PathBuf;

use crate::base::sorting::SharedSort as _;
use crate::base::telemetry::{Progress, TimeExtent};
use crate::pipeline::skipping::Dependence;
use crate::pipeline::sources::shared::backlog_limit::BacklogLimit;
use crate::pipeline::sources::shared::block_index::IndexedBlock;
use margins::Margins;
pub(super) use survey::is_export;
use survey::{Content, FileSurvey};

use super::FINGERPRINT_LEN;
use super::start_search::LogFormat;
use super::text_file::TextFile;
use super::unwritten_zeros;

/// One file of a log.
pub(super) struct LogFile {
    pub path: PathBuf,
    /// The part of its text that other limits have left. It starts at a line.
    pub bounds: Range<u64>,
    /// Its size on disk.
    pub size: u64,
}

/// The needed text of one file.
#[derive(Debug)]
pub(super) struct FilePlan {
    /// A part has the lines that start within it. The last one may end at `u64::MAX`.
    pub parts: Vec<Range<u64>>,
    /// Whether each part starts at a line.
    pub is_aligned: bool,
}

/// The inputs of the plan for one log.
pub(super) struct ReadPlanner<'a> {
    pub files: &'a [LogFile],
    pub format: LogFormat,
    pub limit: &'a BacklogLimit,
    /// Whether the files last only for this read, so that an index would not pay.
    pub is_temporary: bool,
    pub progress: &'a Progress,
}

/// A file with the place of its text in the log.
struct PlacedFile<'a> {
    file: &'a LogFile,
    place: Range<u64>,
    content: Content,
}

impl PlacedFile<'_> {
    fn blocks(&self) -> impl Iterator<Item = (Range<u64>, &IndexedBlock)> {
        let blocks = if let Content::Indexed(blocks) = &self.content { &blocks[..] } else { &[] };
        blocks.iter().scan(self.place.start, |at, block| {
            let start = std::mem::replace(at, *at + u64::from(block.summary.text_bytes));
            Some((start..*at, block))
        })
    }

    fn hits(&self) -> Vec<Range<u64>> {
        match &self.content {
            Content::Plain(hits) | Content::Encoded(hits) => {
                hits.iter().map(|hit| self.place.start + hit.start..self.place.start + hit.end).collect()
            }
            Content::Unknown => vec![self.place.clone()],
            Content::Indexed(_) | Content::Exported => Vec::new(),
        }
    }
}

impl ReadPlanner<'_> {
    /// The plan of each file.
    pub fn plan(&self) -> Vec<FilePlan> {
        let mut end = 0;
        let place = |(file, FileSurvey { length, content })| {
            end += length;
            PlacedFile { file, place: end - length..end, content }
        };
        let files = Vec::from_iter(self.files.iter().zip(self.survey()).map(place));

        let mut needed = self.needed_blocks(&files);
        needed.extend(Margins::new(self, &files).needed_text());
        let needed = merged(needed, 0);
        let mut plans = Vec::from_iter(files.iter().map(|file| self.plan_file(file, &needed)));
        for at in self.possible_copies(&plans) {
            plans[at] = FilePlan { parts: vec![self.files[at].bounds.clone()], is_aligned: true };
        }
        plans
    }

    /// The needed files that start like another one. The tail recognises a compressed copy only of a file that it has
    /// read to the end, and would otherwise deliver its records twice.
    fn possible_copies(&self, plans: &[FilePlan]) -> Vec<usize> {
        let needed = Vec::from_iter((0..plans.len()).filter(|at| !plans[*at].parts.is_empty()));
        let is_whole = |at: &usize| plans[*at].parts[0] == self.files[*at].bounds;
        if needed.len() < 2 || needed.iter().all(is_whole) {
            return Vec::new();
        }

        let read_head = |at: usize| {
            let mut file = TextFile::open(&self.files[at].path).ok()?;
            let head = unwritten_zeros::head(&mut file, FINGERPRINT_LEN).ok()?;
            (!head.is_empty()).then_some((head, at))
        };
        let mut heads = Vec::from_iter(needed.into_iter().filter_map(read_head));
        heads.shared_sort();

        // A head that is the start of others is sorted right before them.
        let mut copies = Vec::new();
        heads.dedup_by(|(head, at), (shorter, original)| {
            let is_copy = head.starts_with(shorter);
            if is_copy {
                copies.extend([*original, *at]);
            }
            is_copy
        });
        copies
    }

    fn safe_margin(&self) -> u64 {
        self.format.safe_margin(self.limit)
    }

    /// The exported lines that are needed, with the neighbours that have their inherited times.
    fn needed_blocks(&self, files: &[PlacedFile<'_>]) -> Vec<Range<u64>> {
        let need = &self.limit.need;
        let blocks = Vec::from_iter(files.iter().flat_map(PlacedFile::blocks));
        let whole =
            files.iter().filter(|file| matches!(file.content, Content::Exported) && !file.place.is_empty());
        let mut hits = Vec::from_iter(whole.map(|file| (file.place.clone(), false)));
        for (place, IndexedBlock { summary, may_match }) in &blocks {
            let decides_calls = summary.has_unextracted && need.dependence > Dependence::Text;
            if summary.has_foreign {
                hits.push((
                    place.start.saturating_sub(self.safe_margin())..place.end + self.safe_margin(),
                    true,
                ));
            } else if decides_calls || *may_match && (summary.has_untimed || need.overlaps(summary.times)) {
                hits.push((place.clone(), summary.has_untimed));
            }
        }

        // Only records can show that a condition names an unknown field.
        if hits.is_empty() {
            let last = blocks.iter().rfind(|(_, block)| need.overlaps(block.summary.times));
            hits.extend(last.map(|(place, block)| (place.clone(), block.summary.has_untimed)));
        }

        let timed = Vec::from_iter(blocks.iter().filter(|(_, block)| block.summary.times.0.is_some()));
        let extend = |(place, has_untimed)| if has_untimed { extended(place, &timed) } else { place };
        hits.into_iter().map(extend).collect()
    }

    fn plan_file(&self, placed: &PlacedFile<'_>, needed: &[Range<u64>]) -> FilePlan {
        let PlacedFile { file, place, content } = placed;
        let within = |range: &Range<u64>| {
            let Range { start, end } = *range;
            let later = &needed[needed.partition_point(|part| part.end <= start)..];
            later
                .iter()
                .take_while(move |part| part.start < end)
                .map(move |part| part.start.max(start)..part.end.min(end))
        };

        let mut parts = Vec::new();
        let mut outside = TimeExtent::default();
        match content {
            Content::Unknown | Content::Exported => {
                return FilePlan { parts: vec![file.bounds.clone()], is_aligned: true };
            }
            Content::Plain(_) | Content::Encoded(_) => parts.extend(within(place)),
            Content::Indexed(_) => {
                for (range, IndexedBlock { summary, .. }) in placed.blocks() {
                    if within(&range).next().is_some() {
                        parts.push(range);
                    } else if self.limit.need.overlaps(summary.times) {
                        self.progress.read.ruled_out.add(1);
                    } else {
                        outside.merge(summary.times);
                    }
                }
            }
        }
        self.progress.record_period(0, outside);

        let to_own = |part: Range<u64>| {
            let end = if part.end == place.end { file.bounds.end } else { part.end - place.start };
            file.bounds.start.max(part.start - place.start)..end
        };
        let parts = Vec::from_iter(merged(parts, 0).into_iter().map(to_own).filter(|part| !part.is_empty()));
        let is_aligned = matches!(content, Content::Indexed(_));
        self.progress.read.ruled_out.add((!is_aligned && parts.first() != Some(&file.bounds)).into());
        FilePlan { parts, is_aligned }
    }
}

/// Extends a range over the nearest of the `blocks` with a message on each side, or else to the log's ends.
fn extended(range: Range<u64>, blocks: &[&(Range<u64>, &IndexedBlock)]) -> Range<u64> {
    let has_message = |(_, block): &&&(Range<u64>, &IndexedBlock)| block.summary.messages > 0;
    let earlier = &blocks[..blocks.partition_point(|(place, _)| place.end <= range.start)];
    let later = &blocks[blocks.partition_point(|(place, _)| place.start < range.end)..];
    let start = earlier.iter().rfind(has_message).map_or(0, |(place, _)| place.start);
    start..later.iter().find(has_message).map_or(u64::MAX, |(place, _)| place.end)
}

/// Sorts ranges, and joins those that are at most `distance` apart.
fn merged(mut ranges: Vec<Range<u64>>, distance: u64) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let is_near = next.start <= kept.end.saturating_add(distance);
        if is_near {
            kept.end = kept.end.max(next.end);
        }
        is_near
    });
    ranges
}
