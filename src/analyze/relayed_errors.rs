//! Counts a failure once, although both the relay and the server log it.
//!
//! A server's own error about a tool takes the place of one of the relay's failures of that tool: of one with the same
//! words, or else of one without any.

use std::collections::BTreeMap;

use super::totals::{ErrorKey, ErrorKind, Server};
use crate::activity::causes::cause_key;

/// The own errors of one tool that are compared with the relay's texts.
const MAX_COMPARED: usize = 64;

/// Removes the relay's failures that the server's own errors explain.
pub(super) fn remove_explained(server: &mut Server) {
    let mut by_tool = BTreeMap::<&[u8], Vec<(&ErrorKey, &mut ErrorKind)>>::new();
    for (key, kind) in server.errors.iter_mut().filter(|(key, _)| !key.tool.is_empty()) {
        by_tool.entry(&key.tool).or_default().push((key, kind));
    }

    for mut kinds in by_tool.into_values() {
        let own = kinds.iter().filter(|(_, kind)| kind.uncounted > 0);
        let mut own = Vec::from_iter(own.map(|(key, kind)| (kind.uncounted, cause_key(&key.mask))));
        own.sort_by(|a, b| b.cmp(a));
        let mut unused: u64 = own.iter().map(|(count, _)| count).sum();
        own.truncate(MAX_COMPARED);

        kinds.sort_by_key(|(key, kind)| (kind.is_bare, *key));
        for (key, kind) in kinds.into_iter().filter(|(_, kind)| kind.relayed > 0) {
            let words = cause_key(&key.mask);
            let is_same =
                |other: &String| !other.is_empty() && (words.contains(other) || other.contains(&words));
            if kind.is_bare || own.iter().any(|(_, other)| is_same(other)) {
                let explained = kind.relayed.min(unused);
                kind.remove(explained);
                unused -= explained;
            }
        }
    }
    server.errors.retain(|_, kind| kind.count > 0);
}

impl ErrorKind {
    /// Removes some errors, from each time bucket in proportion.
    fn remove(&mut self, count: u64) {
        let buckets = Vec::from_iter(self.series.buckets().iter().copied());
        let total = u128::from(self.count.max(1));
        let mut passed = 0;
        let mut removed = 0;
        for (start, own) in buckets {
            passed += u128::from(own);
            let due = (passed * u128::from(count) / total) as u64;
            *self.series.at(start) -= due - removed;
            removed = due;
        }
        self.count -= count;
    }
}
