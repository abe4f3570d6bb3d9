//! The index of an archive's file: for each block of its lines their times, and a filter of their words and servers.
//!
//! * An index only saves time. A file whose index is missing, stale or damaged is indexed again, or read whole.
//! * Only the lines that mcpp has exported are indexed, because each is a record that depends on no other.
//! * The `file` sink puts the index into the file; see [`members`]. For other files it is in the [`cache`].
//! * One block's entry is in memory at a time.
//!
//! A search does not read the blocks that it skips, so it does not notice damage within them.

mod cache;
mod filter;
pub mod members;
mod summary;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::base::telemetry::TimeExtent;
use crate::pipeline::skipping::SearchTerms;
pub use cache::IndexCache;
use filter::FilterBuilder;
pub(crate) use summary::{BlockSummary, is_exported};

/// The text of a block, not counting the rest of its last line.
pub const BLOCK_BYTES: u64 = 1 << 20;

/// A longer line is divided among blocks, which then count as foreign text.
const MAX_LINE_BYTES: u64 = 4 << 20;

/// The most that a filter adds to the size of its compressed block, in percent.
const FILTER_PERCENT: u64 = 11;

/// A block, as far as one search needs it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct IndexedBlock {
    pub(crate) summary: BlockSummary,
    /// Whether its filter allows the search's terms.
    pub(crate) may_match: bool,
}

/// Finds and builds the indexes for one search.
pub struct IndexLookup<'a> {
    /// The indexes of files that contain none.
    pub cache: &'a IndexCache,
    /// The terms that each block's filter is asked for.
    pub terms: &'a SearchTerms,
    /// The size of a new index's blocks.
    pub block_bytes: u64,
    /// Cancels the building of an index.
    pub shutdown: &'a tokio::sync::watch::Receiver<bool>,
}

/// Whether a file has an index, and is therefore an export of mcpp.
pub(crate) fn is_indexed(path: &Path) -> bool {
    IndexCache::has_entry_for(path)
        || File::open(path).is_ok_and(|file| members::list(&file).next().is_some())
}

/// The times of all blocks.
pub fn times_of(blocks: &[IndexedBlock]) -> TimeExtent {
    let mut times = TimeExtent::default();
    blocks.iter().for_each(|block| times.merge(block.summary.times));
    times
}

impl IndexLookup<'_> {
    /// The blocks of a file, if it has a valid index.
    pub fn find(&self, path: &Path) -> Option<Vec<IndexedBlock>> {
        // A file that the user may not read must be reported, even if none of it is needed.
        let file = File::open(path).ok()?;
        let metadata = file.metadata().ok()?;
        self.find_cached(path, &metadata).or_else(|| {
            let mut end = 0;
            let blocks = members::list(&file).map(|member| {
                end = member.stored.end;
                self.judge(member.summary, &file, member.filter_at())
            });
            blocks.collect::<Option<Vec<_>>>().filter(|_| end > 0 && end == metadata.len())
        })
    }

    fn find_cached(&self, path: &Path, metadata: &std::fs::Metadata) -> Option<Vec<IndexedBlock>> {
        let entry = self.cache.open(path, metadata)?;
        let mut blocks = Vec::new();
        let mut at = 0;
        loop {
            let mut bytes = [0; BlockSummary::BYTES];
            entry.read_exact_at(&mut bytes, at).ok()?;
            let summary = BlockSummary::decode(&bytes, cache::seal(metadata, blocks.len()))?;
            if summary.text_bytes == 0 {
                return Some(blocks);
            }

            at += BlockSummary::BYTES as u64;
            blocks.push(self.judge(summary, &entry, at)?);
            at += u64::from(summary.filter_bytes);
        }
    }

    /// Tests the filter that is at an offset of `store`. Returns `None` if it is needed, but missing or damaged.
    fn judge(&self, summary: BlockSummary, store: &File, at: u64) -> Option<IndexedBlock> {
        if self.terms.is_empty() {
            return Some(IndexedBlock { summary, may_match: true });
        }

        let mut filter = vec![0; summary.filter_bytes.into()];
        store.read_exact_at(&mut filter, at).ok()?;
        summary
            .has_filter(&filter)
            .then(|| IndexedBlock { summary, may_match: filter::allows(&filter, self.terms) })
    }

    /// Indexes a file, and saves the index if that is possible. It has filters only if the search has terms.
    /// `decode` gives the file's text, and `advance` is called with the bytes read. Returns `None` for a damaged file.
    pub fn build(
        &self,
        path: &Path,
        decode: impl FnOnce(File) -> io::Result<Box<dyn Read + Send>>,
        advance: impl Fn(u64),
    ) -> Option<Vec<IndexedBlock>> {
        let file = File::open(path).ok()?;
        let metadata = file.metadata().ok()?;
        let mut text = BufReader::new(decode(file.try_clone().ok()?).ok()?);
        let mut entry = self.cache.create(path, &metadata);
        let mut filters = (!self.terms.is_empty()).then(FilterBuilder::default);
        let mut blocks = Vec::new();
        let mut block = Vec::new();
        let mut text_bytes = 0;
        let mut stored_bytes = 0;

        while read_block(&mut text, self.block_bytes, &mut block).ok()? {
            if *self.shutdown.borrow() {
                return None;
            }
            // The decoder reads ahead, so a block's share of the file is an estimate.
            let position = io::Seek::stream_position(&mut &file).ok()?;
            advance(position.saturating_sub(std::mem::replace(&mut stored_bytes, position)));
            text_bytes += block.len() as u64;
            let share = (u128::from(position) * block.len() as u128 / u128::from(text_bytes)) as u64;

            let (summary, filter) = index_block(&block, share, filters.as_mut());
            entry.push(&summary.encode(cache::seal(&metadata, blocks.len())), &filter);
            blocks.push(IndexedBlock { summary, may_match: filter::allows(&filter, self.terms) });
        }

        entry.push(&BlockSummary::default().encode(cache::seal(&metadata, blocks.len())), &[]);
        entry.commit();
        Some(blocks)
    }
}

/// Replaces `block` by the next lines. Returns `false` at the end.
pub(crate) fn read_block(text: &mut impl BufRead, bytes: u64, block: &mut Vec<u8>) -> io::Result<bool> {
    block.clear();
    text.take(bytes).read_to_end(block)?;
    text.take(MAX_LINE_BYTES).read_until(b'\n', block)?;
    Ok(!block.is_empty())
}

/// The summary and the filter of a block that takes `stored_bytes` when it is compressed.
fn index_block(
    block: &[u8],
    stored_bytes: u64,
    mut filters: Option<&mut FilterBuilder>,
) -> (BlockSummary, Vec<u8>) {
    let summary =
        BlockSummary::of(block, |server| filters.iter_mut().for_each(|filters| filters.add_server(server)));
    let filter = filters
        .map(|filters| filters.finish(block, (stored_bytes * FILTER_PERCENT / 100) as usize))
        .unwrap_or_default();
    (summary.with_filter(&filter), filter)
}
