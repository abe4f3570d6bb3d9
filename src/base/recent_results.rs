//! Remembers what a costly function of a text has lately returned. Most errors repeat their text.
//!
//! Each text has one slot, and replaces the one that was there. Memory is bounded, and a miss allocates nothing once the slots
//! have grown.

use xxhash_rust::xxh3::xxh3_64;

const SLOTS: usize = 512;

/// Longer texts hardly ever repeat.
const MAX_TEXT: usize = 512;

/// The results of one function.
#[derive(Default)]
pub struct RecentResults {
    slots: Vec<Slot>,
}

#[derive(Clone, Default)]
struct Slot {
    text: String,
    result: String,
}

impl RecentResults {
    /// Returns `compute()`, which must depend only on `text`.
    pub fn get(&mut self, text: &str, compute: impl FnOnce() -> String) -> String {
        // An unused slot has the empty text.
        if text.is_empty() || text.len() > MAX_TEXT {
            return compute();
        }

        self.slots.resize_with(SLOTS, Slot::default);
        let slot = &mut self.slots[xxh3_64(text.as_bytes()) as usize % SLOTS];
        if slot.text == text {
            return slot.result.clone();
        }
        let result = compute();
        text.clone_into(&mut slot.text);
        slot.result.clone_from(&result);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_share_a_slot_keep_their_own_results() {
        let mut results = RecentResults::default();
        for number in (0..4 * SLOTS).chain(0..4 * SLOTS) {
            let text = "x".repeat(number);
            assert_eq!(results.get(&text, || format!("{number}")), format!("{number}"));
        }
    }

    #[test]
    fn a_repeated_text_is_computed_once() {
        let mut results = RecentResults::default();
        results.get("disk full", || "first".to_owned());
        assert_eq!(results.get("disk full", || "second".to_owned()), "first");
    }
}
