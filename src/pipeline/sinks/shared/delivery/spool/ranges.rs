//! A set of integers stored as disjoint, non-adjacent ranges.

use std::collections::BTreeMap;

/// Maps the start of each range to its exclusive end.
#[derive(Debug, Default)]
pub struct SequenceRanges(BTreeMap<u64, u64>);

impl SequenceRanges {
    /// Adds `from..to`.
    pub fn insert(&mut self, mut from: u64, mut to: u64) {
        if from >= to {
            return;
        }
        while let Some((first, end)) = self.0.range(..=to).next_back().map(|(first, end)| (*first, *end))
            && end >= from
        {
            self.0.remove(&first);
            (from, to) = (from.min(first), to.max(end));
        }
        self.0.insert(from, to);
    }

    /// Removes `from..to`.
    pub fn remove(&mut self, from: u64, to: u64) {
        while let Some((first, end)) = self.0.range(..to).next_back().map(|(first, end)| (*first, *end))
            && end > from
        {
            self.0.remove(&first);
            if end > to {
                self.0.insert(to, end);
            }
            if first < from {
                self.0.insert(first, from);
            }
        }
    }

    /// The end of the range that contains `number`.
    pub fn end_of(&self, number: u64) -> Option<u64> {
        self.0.range(..=number).next_back().map(|(_, end)| *end).filter(|end| number < *end)
    }

    /// Number of integers in the set.
    pub fn count(&self) -> u64 {
        self.iter().map(|(from, to)| to - from).sum()
    }

    /// The ranges, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|(from, to)| (*from, *to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_match_a_plain_set() {
        // Compare every ordering of a few operations with a plain list.
        let steps = [
            (0, 3, true),
            (5, 6, true),
            (2, 5, true),
            (1, 4, false),
            (8, 9, true),
            (3, 9, false),
            (4, 4, true),
        ];
        for turn in 0..steps.len() {
            let (mut ranges, mut plain) = (SequenceRanges::default(), [false; 12]);
            for at in 0..steps.len() * 2 {
                let (from, to, adds) = steps[(at * (turn + 1) + turn) % steps.len()];
                if adds {
                    ranges.insert(from, to)
                } else {
                    ranges.remove(from, to)
                }
                plain[from as usize..to as usize].fill(adds);
                let found: Vec<bool> = (0..12).map(|number| ranges.end_of(number).is_some()).collect();
                assert_eq!(found, plain, "{ranges:?}");
                assert_eq!(ranges.count(), plain.iter().filter(|is_in| **is_in).count() as u64);
                let all: Vec<_> = ranges.iter().collect();
                assert!(all.windows(2).all(|pair| pair[0].1 < pair[1].0), "{all:?}");
            }
        }
    }
}
