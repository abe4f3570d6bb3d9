//! Counts a failure once, although both the relay and the server log it.
//!
//! A server's own error about a tool takes the place of one of the relay's failures of that tool in the same period: of one
//! with the same words, or else of one without any.

use std::collections::BTreeMap;

use super::timeline::TimeSpan;
use super::totals::{ErrorKey, ErrorKind, Server};
use mcpp::base::event::MINUTE;
use mcpp::base::sorting::SharedSort as _;
use mcpp::mcp::calls::causes::cause_key;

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
        let mut own =
            Vec::from_iter(own.map(|(key, kind)| (kind.uncounted, cause_key(&key.mask), kind.span)));
        own.shared_sort_by(|a, b| (b.0, &b.1).cmp(&(a.0, &a.1)));
        own.truncate(MAX_COMPARED);

        kinds.shared_sort_by_key(|(key, kind)| (kind.is_bare, *key));
        for (key, kind) in kinds.into_iter().filter(|(_, kind)| kind.relayed > 0) {
            let words = cause_key(&key.mask);
            let is_same =
                |other: &String| !other.is_empty() && (words.contains(other) || other.contains(&words));
            let mut unexplained = kind.relayed;
            for (unused, other, span) in &mut own {
                if is_same_period(*span, kind.span) && (kind.is_bare || is_same(other)) {
                    let explained = unexplained.min(*unused);
                    unexplained -= explained;
                    *unused -= explained;
                }
            }
            kind.remove(kind.relayed - unexplained);
        }
    }
    server.errors.retain(|_, kind| kind.count > 0);
}

/// Whether two kinds of errors may be about the same calls. Errors without a time may be about any.
fn is_same_period(a: TimeSpan, b: TimeSpan) -> bool {
    a.count == 0
        || b.count == 0
        || a.first <= b.last.saturating_add(MINUTE) && b.first <= a.last.saturating_add(MINUTE)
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
