//! Finds the runs of pods' containers whose logs the kubelet deleted before they were read.
//!
//! A log is named after its restart number, so a missing number is a lost run. It performs no I/O.

use std::collections::HashMap;
use std::ops::Range;

/// Splits the key of a pod's log, `NAMESPACE_POD_UID/CONTAINER/NUMBER`.
pub(super) fn split_key(key: &str) -> Option<(&str, u32)> {
    let (container, number) = key.rsplit_once('/')?;
    let is_pod = container
        .split_once('/')
        .is_some_and(|(dir, name)| dir.split('_').count() == 3 && !name.contains('/'));
    Some((container, number.parse().ok().filter(|_| is_pod)?))
}

/// The number of each container's next run.
#[derive(Debug, Default)]
pub(super) struct RunNumbers {
    next: HashMap<String, u32>,
    /// Whether mcpp has been reading this node since before any container that it does not know yet.
    pub is_continuous: bool,
}

impl RunNumbers {
    /// Notes a run whose log is or was read. Returns the runs before it that were expected and never seen.
    pub(super) fn add(&mut self, container: &str, number: u32) -> Range<u32> {
        let first = if self.is_continuous { 0 } else { number };
        let next = self.next.entry(container.to_owned()).or_insert(first);
        std::mem::replace(next, number.saturating_add(1).max(*next))..number
    }

    /// Whether no later run of the container is known.
    pub(super) fn is_latest(&self, container: &str, number: u32) -> bool {
        self.next.get(container).is_none_or(|next| *next <= number.saturating_add(1))
    }

    /// The number of known containers.
    pub(super) fn len(&self) -> usize {
        self.next.len()
    }

    /// Keeps only the containers that still exist.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.next.retain(|container, _| exists(container));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_pods_have_a_run() {
        assert_eq!(split_key("shop_web-x7k2p_0a1b/server/12"), Some(("shop_web-x7k2p_0a1b/server", 12)));
        for key in ["/var/log/a_b_c/server/1", "shop_web/server/1", "shop_web_0a1b/server/1#77", "0a1b"] {
            assert_eq!(split_key(key), None, "{key}");
        }
    }

    #[test]
    fn runs_before_the_first_start_are_no_loss() {
        let mut numbers = RunNumbers::default();
        assert!(numbers.add("old", 7).is_empty());
        numbers.is_continuous = true;
        assert!(numbers.add("old", 8).is_empty() && numbers.add("old", 7).is_empty());
        assert_eq!((numbers.add("old", 11), numbers.add("new", 2)), (9..11, 0..2));
    }
}
