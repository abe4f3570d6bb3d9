//! Finds the hits in each file of a log, with a thread for each core.

use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::super::open_file::SNIFF_BYTES;
use super::super::text_file::{TextFile, decode_stream};
use super::{LogFile, ReadPlanner};
use crate::base::lexer::export_line::exported_time;
use crate::base::lexer::timestamp::parse_rfc3339;
use crate::pipeline::skipping::Dependence;
use crate::pipeline::skipping::SearchTerms;
use crate::pipeline::skipping::block_search::{BlockSearch, OVERLAP};
use crate::pipeline::sources::shared::block_index::{self, IndexLookup, IndexedBlock};
use crate::pipeline::sources::shared::decode::{Framing, PrefixLayout};

/// More threads would only wait for memory, and each holds a block.
const MAX_THREADS: usize = 8;

/// The search of an encoded file ends at this many hits, if their margins cover it.
const MAX_DENSE_HITS: u64 = 8;

/// The result for one file.
pub(super) struct FileSurvey {
    /// The length of its text. It is the size on disk if the text was not looked at.
    pub length: u64,
    pub content: Content,
}

/// The kind of a file, with its hits.
pub(super) enum Content {
    Indexed(Vec<IndexedBlock>),
    /// Text that can be read at any offset.
    Plain(Vec<Range<u64>>),
    /// Text that can be read only from its start.
    Encoded(Vec<Range<u64>>),
    /// An export that is needed whole.
    Exported,
    /// Any other text that is needed whole.
    Unknown,
}

/// Whether a file starts with lines that mcpp has exported. The first one may be cut.
pub(in super::super) fn is_export(file: &mut TextFile) -> bool {
    file.head(SNIFF_BYTES)
        .is_ok_and(|head| head.split(|byte| *byte == b'\n').take(2).any(block_index::is_exported))
}

impl ReadPlanner<'_> {
    pub(super) fn survey(&self) -> Vec<FileSurvey> {
        let mut surveys = self.in_parallel(self.files, |file| {
            self.survey_file(file).unwrap_or(FileSurvey { length: file.size, content: Content::Unknown })
        });

        // The hits of a plain file are still its whole text.
        let step = 16 * self.limit.first_window;
        let mut segments = Vec::new();
        for (at, survey) in surveys.iter_mut().enumerate() {
            let Content::Plain(hits) = &mut survey.content else { continue };
            for all in hits.drain(..) {
                self.progress.read.backlog.add(all.end.saturating_sub(all.start));
                segments.extend(
                    all.clone().step_by(step as usize).map(|start| (at, start..all.end.min(start + step))),
                );
            }
        }

        let found = self.in_parallel(&segments, |(at, range)| {
            let hits = self.search_plain(&self.files[*at].path, range.clone());
            self.progress.read.passed.add(range.end - range.start);
            hits.unwrap_or_else(|| vec![range.clone()])
        });
        for ((at, _), own) in segments.into_iter().zip(found) {
            if let Content::Plain(hits) = &mut surveys[at].content {
                hits.extend(own);
            }
        }
        surveys
    }

    fn in_parallel<J: Sync, R: Send + Sync>(&self, jobs: &[J], work: impl Fn(&J) -> R + Sync) -> Vec<R> {
        let results = Vec::from_iter(jobs.iter().map(|_| OnceLock::new()));
        let next = AtomicUsize::new(0);
        let take_jobs = || {
            for at in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
                .take_while(|at| *at < jobs.len())
            {
                results[at].get_or_init(|| work(&jobs[at]));
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..self.limit.threads.min(MAX_THREADS).min(jobs.len()) {
                // If a thread cannot start, the others do its share.
                drop(std::thread::Builder::new().name("search".to_owned()).spawn_scoped(scope, take_jobs));
            }
            take_jobs();
        });
        results.into_iter().filter_map(OnceLock::into_inner).collect()
    }

    fn lookup<'t>(&'t self, terms: &'t SearchTerms) -> IndexLookup<'t> {
        IndexLookup {
            cache: &self.limit.cache,
            terms,
            block_bytes: self.limit.first_window,
            shutdown: &self.limit.shutdown,
        }
    }

    fn build_index(&self, file: &LogFile, terms: &SearchTerms) -> Option<Vec<IndexedBlock>> {
        self.progress.read.backlog_unknown.add(1);
        self.lookup(terms).build(&file.path, decode_stream, |bytes| self.progress.read.passed.add(bytes))
    }

    fn survey_file(&self, file: &LogFile) -> Option<FileSurvey> {
        let need = &self.limit.need;
        let uses_index = self.format.framing == Framing::Lines(PrefixLayout::default())
            && !self.is_temporary
            && !need.renames_fields;
        let indexed = |blocks: Vec<IndexedBlock>| FileSurvey {
            length: blocks.iter().map(|block| u64::from(block.summary.text_bytes)).sum(),
            content: Content::Indexed(blocks),
        };
        if let Some(blocks) = uses_index.then(|| self.lookup(&need.terms).find(&file.path)).flatten() {
            self.progress.read.backlog_unknown.add(1);
            self.progress.read.passed.add(file.size);
            return Some(indexed(blocks));
        }

        let mut text = TextFile::open(&file.path).ok().filter(|_| !*self.limit.shutdown.borrow())?;
        let is_exported = uses_index && is_export(&mut text);
        // Context may be a call that has begun anywhere.
        let search = self.limit.search().filter(|_| need.dependence < Dependence::Log);
        match (text.is_plain(), search) {
            _ if file.size == 0 => Some(FileSurvey { length: 0, content: Content::Exported }),
            (false, _) if is_exported => self.build_index(file, &need.terms).map(indexed),
            (true, _)
                if is_exported
                    && (file.size < self.limit.first_window || self.exceeds_period(&mut text, file.size)) =>
            {
                self.index_plain(file, &mut text).map(indexed)
            }
            (_, None) => is_exported.then_some(FileSurvey { length: file.size, content: Content::Exported }),
            (true, Some(_)) => {
                let length = file.size.min(file.bounds.end);
                Some(FileSurvey {
                    length,
                    content: Content::Plain(Vec::from_iter(Some(file.bounds.start..length))),
                })
            }
            (false, Some(search)) => self.search_encoded(&file.path, search),
        }
    }

    /// Whether a plain export starts or ends outside the period. Otherwise, an index is unlikely to pay.
    fn exceeds_period(&self, text: &mut TextFile, size: u64) -> bool {
        let mut bytes = Vec::new();
        [0, size.saturating_sub(SNIFF_BYTES as u64)].into_iter().any(|offset| {
            drop(text.read_at(offset, SNIFF_BYTES, &mut bytes));
            let mut times =
                bytes.split(|byte| *byte == b'\n').filter_map(|line| parse_rfc3339(exported_time(line)?));
            times.any(|time| !self.limit.need.contains(time))
        })
    }

    /// Indexes the times of a plain export. Searching its blocks costs less than building their filters.
    fn index_plain(&self, file: &LogFile, text: &mut TextFile) -> Option<Vec<IndexedBlock>> {
        let no_terms = SearchTerms::default();
        let mut blocks =
            self.lookup(&no_terms).find(&file.path).or_else(|| self.build_index(file, &no_terms))?;
        let Some(search) = self.limit.search() else { return Some(blocks) };

        let mut bytes = Vec::new();
        let mut offset = 0;
        for block in blocks.iter_mut().take_while(|_| !*self.limit.shutdown.borrow()) {
            if self.limit.need.overlaps(block.summary.times) {
                let length = text.read_at(offset, block.summary.text_bytes as usize, &mut bytes).ok()?;
                block.may_match = search.may_match(&bytes, self.format.framing.line_parts());
                self.progress.read.passed.add(length as u64);
            }
            offset += u64::from(block.summary.text_bytes);
        }
        Some(blocks)
    }

    /// The size of a searched block, which stays in the CPU's cache between the passes over it.
    pub(super) fn block_bytes(&self) -> u64 {
        self.limit.first_window / 8
    }

    fn search_plain(&self, path: &Path, range: Range<u64>) -> Option<Vec<Range<u64>>> {
        let search = self.limit.search()?;
        let mut text = TextFile::open(path).ok()?;
        let mut block = Vec::new();
        let mut hits = Vec::new();
        let mut at = range.start;
        let mut hits_in_a_row = 0_u32;
        while at < range.end && !*self.limit.shutdown.borrow() {
            let start = at.saturating_sub(OVERLAP as u64);
            at = range.end.min(at + self.block_bytes());
            text.read_at(start, (at - start) as usize, &mut block).ok()?;
            if !search.may_match(&block, self.format.framing.line_parts()) {
                hits_in_a_row = 0;
                continue;
            }

            // The search takes ever longer steps through text that is full of the word.
            hits_in_a_row += 1;
            if let Some(doublings) = hits_in_a_row.checked_sub(3) {
                at = range.end.min(at + (self.block_bytes() << doublings));
                hits.push(start..at);
            } else {
                let hit = self.narrow(&block, search);
                hits.push(start + hit.start as u64..start + hit.end as u64);
            }
        }
        Some(hits)
    }

    /// The part of a matching block without the start and the end that do not match.
    fn narrow(&self, block: &[u8], search: &BlockSearch) -> Range<usize> {
        let step = 2 * OVERLAP;
        let parts =
            (0..block.len()).step_by(step).map(|start| start..block.len().min(start + step + OVERLAP));
        let mut hits =
            parts.filter(|part| search.may_match(&block[part.clone()], self.format.framing.line_parts()));
        hits.next()
            .map_or(0..block.len(), |first| first.start..hits.next_back().map_or(first.end, |last| last.end))
    }

    fn search_encoded(&self, path: &Path, search: &BlockSearch) -> Option<FileSurvey> {
        self.progress.read.backlog_unknown.add(1);
        let mut text = File::open(path).and_then(decode_stream).ok()?;
        let mut block = Vec::with_capacity(self.block_bytes() as usize + 2 * OVERLAP);
        let mut hits = Vec::new();
        let mut length = 0;
        loop {
            block.drain(..block.len().saturating_sub(OVERLAP));
            let more = (&mut text).take(self.block_bytes()).read_to_end(&mut block).ok()? as u64;
            if more == 0 {
                return Some(FileSurvey { length, content: Content::Encoded(hits) });
            }

            length += more;
            self.progress.read.passed.add(more);
            if search.may_match(&block, self.format.framing.line_parts()) {
                hits.push(length - block.len() as u64..length);
            }
            if hits.len() as u64 >= MAX_DENSE_HITS.max(length / self.safe_margin())
                || *self.limit.shutdown.borrow()
            {
                return None;
            }
        }
    }
}
