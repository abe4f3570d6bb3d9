//! Chooses the window and group of each literal.
//!
//! * Windows in a group share table entries, so the first byte of one followed by the second of another is a false
//!   positive.
//! * The choice minimises false positives on a sample of typical server logs.

use crate::sorting::SharedSort as _;

/// Maximum window length in bytes.
pub(super) const WINDOW: usize = 4;

/// Minimum literal length in bytes.
pub(super) const MIN_LITERAL_LEN: usize = 3;

/// Number of literal groups. The other two bits of a table entry are for `\u` escapes.
pub(super) const GROUPS: usize = 6;

/// The window and group chosen for a literal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LiteralWindow {
    /// Offset in the literal.
    pub(super) at: usize,
    pub(super) group: usize,
}

/// A sample of typical container logs.
const SAMPLE: &[u8] = include_bytes!("usual.log");

/// Number of optimisation passes. The best choice for one literal depends on all the others.
const ROUNDS: usize = 3;

/// A bit set of offsets in [`SAMPLE`].
type WindowPositions = [u64; SAMPLE.len() / 64];

/// The matching sample offsets for each window position and low nibble.
type CommonBytes = [[WindowPositions; 16]; WINDOW];

/// Chooses a window of `length` bytes for each literal.
pub(super) fn choose(literals: &[&[u8]], length: usize) -> Vec<LiteralWindow> {
    let sample = index_sample();
    let mut chosen: Vec<Option<LiteralWindow>> = vec![None; literals.len()];
    // Longest first gave the fewest false positives on recorded logs.
    let mut order: Vec<usize> = (0..literals.len()).collect();
    order.shared_sort_by_key(|&number| std::cmp::Reverse(literals[number].len()));
    for _ in 0..ROUNDS {
        for &number in &order {
            chosen[number] = None;
            let mut best = (f64::INFINITY, LiteralWindow::default());
            for group in 0..GROUPS {
                let others = chosen.iter().zip(literals).filter_map(|(window, literal)| {
                    let window = window.filter(|window| window.group == group)?;
                    Some(&literal[window.at..window.at + length])
                });
                let others = NibbleSet::from_windows(others);
                let before = others.cost(&sample, length);
                for (at, window) in literals[number].windows(length).enumerate() {
                    let cost = others.with(window).cost(&sample, length) - before;
                    if cost < best.0 {
                        best = (cost, LiteralWindow { at, group });
                    }
                }
            }
            chosen[number] = Some(best.1);
        }
    }
    chosen.into_iter().flatten().collect()
}

/// For each window position, a bit set of the low nibbles that occur in a group.
#[derive(Clone, Copy, Default)]
struct NibbleSet([u16; WINDOW]);

impl NibbleSet {
    fn from_windows<'a>(windows: impl Iterator<Item = &'a [u8]>) -> NibbleSet {
        windows.fold(NibbleSet::default(), |bytes, window| bytes.with(window))
    }

    fn with(mut self, window: &[u8]) -> NibbleSet {
        self.0.iter_mut().zip(window).for_each(|(nibbles, byte)| *nibbles |= 1 << (byte & 15));
        self
    }

    /// Counts the group's false positives in the sample, plus a small penalty for other text.
    fn cost(&self, sample: &CommonBytes, length: usize) -> f64 {
        let mut offsets = [u64::MAX; SAMPLE.len() / 64];
        let mut share = 1.0;
        for (nibbles, usual) in self.0.iter().zip(sample).take(length) {
            let mut here = [0; SAMPLE.len() / 64];
            for (_, half) in usual.iter().enumerate().filter(|(half, _)| nibbles >> half & 1 != 0) {
                here.iter_mut().zip(half).for_each(|(here, half)| *here |= half);
            }
            offsets.iter_mut().zip(here).for_each(|(places, here)| *places &= here);
            share *= f64::from(nibbles.count_ones()) / 16.0;
        }
        let matches: u32 = offsets.iter().map(|places| places.count_ones()).sum();
        f64::from(matches) + share * SAMPLE.len() as f64 / 4.0
    }
}

fn index_sample() -> Box<CommonBytes> {
    let mut index = Box::new([[[0; SAMPLE.len() / 64]; 16]; WINDOW]);
    for (position, nibbles) in index.iter_mut().enumerate() {
        for at in 0..SAMPLE.len() / 64 * 64 {
            if let Some(byte) = SAMPLE.get(at + position).filter(|byte| byte.is_ascii()) {
                nibbles[usize::from(byte & 15)][at / 64] |= 1 << (at % 64);
            }
        }
    }
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_avoid_common_text() {
        for literal in ["serve_inner", "tool=", "Calling tool", "s/call"] {
            let at = choose(&[literal.as_bytes()], WINDOW)[0].at;
            let window = &literal.as_bytes()[at..at + WINDOW];
            let is_alike = |text: &[u8]| text.iter().zip(window).all(|(a, b)| a & 15 == b & 15);
            assert!(!SAMPLE.windows(WINDOW).any(is_alike), "{window:?} of {literal}");
        }
    }

    #[test]
    fn similar_windows_share_a_group() {
        let literals: [&[u8]; 8] =
            [b"tool=", b"tool:", b"tool_", b"onrpc", b".busy", b"lToolResult", b"s/call", b"nse error"];
        let chosen = choose(&literals, WINDOW);
        assert!(chosen[1..3].iter().all(|window| window.group == chosen[0].group), "{chosen:?}");
        assert!(chosen.iter().any(|window| window.group != chosen[0].group), "{chosen:?}");
    }
}
