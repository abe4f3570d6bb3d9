//! Offsets of prefilter matches in a source buffer.
//!
//! * The search runs before decoding. The decoder need not validate a line without a hit, because no stage reads it.
//! * Such a line may therefore be marked as JSON-escaped although it is invalid. It reaches the output only as part of
//!   a joined record, which is rebuilt from the unescaped text.

/// The match offsets and a cursor over them.
#[derive(Clone, Debug, Default)]
pub struct PrefilterHits {
    /// Ascending buffer offsets.
    offsets: Vec<u32>,
    next: usize,
    searched: bool,
    /// Parsing is done, and every literal of `extract: tools` has a hit.
    covers_tools: bool,
}

impl PrefilterHits {
    /// Runs `search`, which appends the match offsets.
    pub fn search(&mut self, search: impl FnOnce(&mut Vec<u32>)) {
        self.clear();
        self.searched = true;
        search(&mut self.offsets);
    }

    /// Resets to the unsearched state.
    pub fn clear(&mut self) {
        self.offsets.clear();
        (self.next, self.searched, self.covers_tools) = (0, false, false);
    }

    /// Ends the search's effect on parsing. If it `covers_tools`, `extract` needs to look only around the hits.
    pub fn finish(&mut self, covers_tools: bool) {
        (self.searched, self.covers_tools) = (false, covers_tools);
    }

    /// The ascending offsets of the hits, if they include all literals of `extract: tools`.
    pub fn of_tools(&self) -> Option<&[u32]> {
        self.covers_tools.then_some(&self.offsets)
    }

    /// Whether the buffer was searched. If not, any line may match.
    pub fn is_searched(&self) -> bool {
        self.searched
    }

    /// Whether there is a hit in `start..end`. Advances the cursor if `start` increases, else uses binary search.
    pub fn any_within(&mut self, start: usize, end: usize) -> bool {
        if self.next > 0 && self.offsets[self.next - 1] as usize >= start {
            self.next = self.offsets.partition_point(|at| (*at as usize) < start);
        }
        while self.offsets.get(self.next).is_some_and(|at| (*at as usize) < start) {
            self.next += 1;
        }
        self.offsets.get(self.next).is_some_and(|at| (*at as usize) < end)
    }

    /// The same for a span of the source's buffer.
    #[inline(always)]
    pub fn any_in(&mut self, span: super::Span) -> bool {
        self.any_within(span.start(), span.start() + span.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hits_are_found_in_any_order() {
        let mut hits = PrefilterHits { offsets: vec![5, 20, 40], searched: true, ..PrefilterHits::default() };
        assert!(!hits.any_within(0, 5));
        assert!(hits.any_within(5, 6));
        assert!(hits.any_within(0, 6));
        assert!(!hits.any_within(6, 20));
        assert!(hits.any_within(30, 41));
        assert!(hits.any_within(10, 30));
        assert!(!hits.any_within(41, 100));
        assert!(hits.any_within(0, 100));
    }
}
