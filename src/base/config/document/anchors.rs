//! Anchors, aliases and merge keys.
//!
//! Aliases of aliases grow exponentially, so all copies share one budget.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::{Diags, Node, NodeValue};

/// The key whose maps supply the entries that the enclosing map lacks.
pub(super) const MERGE_KEY: &str = "<<";

/// Maximum total size of the copies, in bytes. It equals the limit of a pipeline file.
const MAX_COPIED: usize = 4 << 20;

/// The size that a value has besides its text.
const VALUE_SIZE: usize = 16;

type Entries = Vec<(String, Range<usize>, Node)>;

pub(super) struct AnchorError {
    pub message: &'static str,
    pub help: &'static str,
}

/// The finished values that have an anchor, by the parser's number.
#[derive(Default)]
pub(super) struct Anchors {
    values: HashMap<usize, NodeValue>,
    copied: usize,
}

impl Anchors {
    pub fn define(&mut self, anchor: usize, value: &NodeValue) -> Result<(), AnchorError> {
        self.charge(measure(value).0)?;
        self.values.insert(anchor, value.clone());
        Ok(())
    }

    /// The value of an alias at a place with room for `max_depth` levels.
    pub fn copy(&mut self, anchor: usize, max_depth: usize) -> Result<NodeValue, AnchorError> {
        let (size, depth) = measure(self.values.get(&anchor).ok_or(AnchorError {
            message: "an alias cannot be inside its own anchor",
            help: "move the shared part to a key of its own, such as `x-shared`",
        })?);
        if depth > max_depth {
            return Err(AnchorError { message: "too deeply nested", help: "flatten it" });
        }
        self.charge(size)?;
        Ok(self.values[&anchor].clone())
    }

    fn charge(&mut self, size: usize) -> Result<(), AnchorError> {
        self.copied += size;
        (self.copied <= MAX_COPIED).then_some(()).ok_or(AnchorError {
            message: "anchors and aliases expand to more than 4MiB",
            help: "use fewer aliases inside anchors",
        })
    }
}

/// The size of a value and its levels of nesting.
fn measure(value: &NodeValue) -> (usize, usize) {
    let add = |(size, depth): (usize, usize), (key, child): (usize, &Node)| {
        let (child_size, child_depth) = measure(&child.value);
        (size + key + child_size, depth.max(child_depth + 1))
    };
    match value {
        NodeValue::Text { text, .. } => (VALUE_SIZE + text.len(), 0),
        NodeValue::List(items) => items.iter().map(|item| (0, item)).fold((VALUE_SIZE, 1), add),
        NodeValue::Map(entries) => {
            entries.iter().map(|(key, _, item)| (key.len(), item)).fold((VALUE_SIZE, 1), add)
        }
        _ => (VALUE_SIZE, 0),
    }
}

/// Replaces each merge key by the entries of its maps. The map's own keys take precedence, then the earlier maps.
pub(super) fn merge(entries: Entries, diags: &mut Diags) -> Entries {
    if entries.iter().all(|(key, ..)| key != MERGE_KEY) {
        return entries;
    }
    let mut taken: HashSet<String> = entries.iter().map(|(key, ..)| key.clone()).collect();
    let mut merged = Vec::new();
    for (key, range, value) in entries {
        if key != MERGE_KEY {
            merged.push((key, range, value));
            continue;
        }
        for map in if let NodeValue::List(maps) = value.value { maps } else { vec![value] } {
            if let NodeValue::Map(more) = map.value {
                merged.extend(more.into_iter().filter(|(key, ..)| taken.insert(key.clone())));
            } else {
                let help = Some("write `<<: *NAME` or `<<: [*A, *B]` with anchors of maps".into());
                diags.error(map.range.clone(), format!("cannot merge {}", map.describe()), "not a map", help);
            }
        }
    }
    merged
}
