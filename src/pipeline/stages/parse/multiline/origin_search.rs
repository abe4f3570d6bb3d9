//! Finds the origin of a buffered record among those of a batch.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::super::origin_hash::writer_hash;
use crate::base::event::SharedOrigin;

/// The searches in a batch that compare all origins. Most batches need no more, and hashing would cost more than those.
const MAX_PLAIN_SEARCHES: usize = 16;

/// Searches the origins of one batch, which may grow but not change.
#[derive(Default)]
pub(super) struct OriginSearch {
    searches: usize,
    /// The number of origins that `first_by_hash` covers.
    hashed: usize,
    first_by_hash: FxHashMap<u64, usize>,
}

impl OriginSearch {
    /// The index of the first equal origin.
    pub(super) fn find(&mut self, origins: &[Arc<SharedOrigin>], wanted: &SharedOrigin) -> Option<usize> {
        self.searches += 1;
        let mut start = 0;
        if self.searches > MAX_PLAIN_SEARCHES {
            for (at, origin) in origins.iter().enumerate().skip(self.hashed) {
                self.first_by_hash.entry(hash(origin)).or_insert(at);
            }
            self.hashed = origins.len();
            start = *self.first_by_hash.get(&hash(wanted))?;
        }

        let found = origins[start..].iter().position(|own| own.is_same_row(wanted));
        found.map(|at| start + at)
    }
}

fn hash(shared: &SharedOrigin) -> u64 {
    writer_hash(shared) ^ xxh3_64(shared.envelope.as_bytes()) ^ xxh3_64(shared.prefix.as_bytes()) << 1
}
