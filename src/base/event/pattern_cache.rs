//! The values of the field `pattern` in one batch, computed when they are first read.
//!
//! An entry is found by the hash of its message, so a stage that changes or redacts a message never gets a stale
//! pattern.

use std::sync::OnceLock;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::span::{Span, Text};
use crate::base::lexer::pattern::of_message;

/// A hash table that only grows, so that readers of a shared batch can borrow its values.
#[derive(Clone, Debug, Default)]
pub(super) struct PatternCache(OnceLock<Box<[Link]>>);

type Link = OnceLock<Box<Entry>>;

#[derive(Clone, Debug)]
struct Entry {
    hash: u128,
    pattern: String,
    next: Link,
}

impl PatternCache {
    /// The pattern of a message. `rows` is the size of the batch.
    pub(super) fn get(&self, text: &Text, message: Span, rows: usize) -> &str {
        let hash = xxh3_128_with_seed(text.stored(message), message.is_escaped().into());
        let buckets = self.0.get_or_init(|| vec![Link::new(); rows.max(64)].into());
        let mut link = &buckets[hash as usize % buckets.len()];
        loop {
            let entry = link.get_or_init(|| {
                let pattern = of_message(&String::from_utf8_lossy(text.plain(message, &mut Vec::new())));
                Box::new(Entry { hash, pattern, next: Link::new() })
            });
            if entry.hash == hash {
                return &entry.pattern;
            }
            link = &entry.next;
        }
    }
}
