//! Sorting and building maps off the data path, with little machine code.
//!
//! The standard library compiles its whole sort again for each element type and closure, and once more for each iterator
//! that is collected into a `BTreeMap`. The functions here share one copy, at the price of an indirect call per
//! comparison. Code that runs for every batch or record uses the standard functions.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts with the results of `sort`, `sort_by` and `sort_by_key`.
pub trait SharedSort<T> {
    /// Sorts the items.
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }

    /// Sorts the items by a comparison.
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts the items by a key, which is computed once for each.
    fn shared_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        rearrange(order, &mut |a, b| self.swap(a, b));
    }

    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        let mut keys = Vec::with_capacity(self.len());
        for item in &*self {
            keys.push(key(item));
        }

        let order = sorted_indices(keys.len(), &mut |a, b| keys[a].cmp(&keys[b]));
        rearrange(order, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indices(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..length).collect();
    order.sort_by(|a, b| compare(*a, *b));
    order
}

/// Moves the item at `order[place]` to `place`, for every place.
fn rearrange(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        // The item from `start` travels along its cycle, and each swap settles one place.
        let mut place = start;
        while order[place] != start {
            let source = order[place];
            swap(place, source);
            // This marks the place as done, so that no later start follows the cycle again.
            order[place] = place;
            place = source;
        }
        order[place] = place;
    }
}

/// Builds a map as `collect` does: of two equal keys, the later value stays.
pub trait IntoMap<K, V>: IntoIterator<Item = (K, V)> + Sized {
    /// The pairs as a map.
    fn into_map(self) -> BTreeMap<K, V>
    where
        K: Ord,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    /// The pairs as the members of a JSON object.
    fn into_members(self) -> serde_json::Map<String, serde_json::Value>
    where
        K: Into<String>,
        V: Into<serde_json::Value>,
    {
        let mut members = serde_json::Map::new();
        for (key, value) in self {
            members.insert(key.into(), value.into());
        }
        members
    }
}

impl<K, V, I: IntoIterator<Item = (K, V)>> IntoMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn results_are_those_of_the_standard_library(pairs in prop::collection::vec((0..9u8, any::<u8>()), 0..80)) {
            let mut by_key = pairs.clone();
            let mut by_comparison = pairs.clone();
            let mut expected = pairs.clone();
            by_key.shared_sort_by_key(|pair| pair.0);
            by_comparison.shared_sort_by(|a, b| a.0.cmp(&b.0));
            expected.sort_by_key(|pair| pair.0);
            prop_assert_eq!(&by_key, &expected);
            prop_assert_eq!(&by_comparison, &expected);

            by_key.shared_sort();
            expected.sort_unstable();
            prop_assert_eq!(by_key, expected);

            prop_assert_eq!(pairs.clone().into_map(), BTreeMap::from_iter(pairs));
        }
    }
}
