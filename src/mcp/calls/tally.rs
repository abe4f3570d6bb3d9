//! The tally of calls by tool, with its one limit. Each view chooses what a *group* of tools is, such as a deployment, and what
//! it keeps about a tool.

use rustc_hash::FxHashMap;

use super::counts::{MAX_TRACKED, OTHER};
use super::tool_events::{ToolEvent, for_each_tool_event};
use crate::base::event::tool_calls::NAME_MAX;
use crate::base::event::{Batch, Cell, Span};

/// Log2 of the number of names that are remembered within a batch.
const CACHE_BITS: u32 = 6;

/// One tool of a group.
#[derive(Debug)]
pub struct TallyRow<V> {
    /// The group's number.
    pub group: usize,
    /// The name; empty if the log gives none.
    pub tool: Box<[u8]>,
    /// What is kept about it.
    pub value: V,
}

/// Up to [`MAX_TRACKED`] tools. Further ones count under [`OTHER`] in their group.
#[derive(Debug)]
pub struct CallTally<V> {
    /// In the order of their first calls.
    rows: Vec<TallyRow<V>>,
    /// By group, then by name.
    index: Vec<FxHashMap<Box<[u8]>, usize>>,
}

impl<V> Default for CallTally<V> {
    fn default() -> Self {
        CallTally { rows: Vec::new(), index: Vec::new() }
    }
}

impl<V: Default> CallTally<V> {
    /// Passes each tool event of a batch to `add`, unless it has no group.
    #[inline]
    pub fn count(
        &mut self,
        batch: &Batch,
        mut group_of: impl FnMut(&ToolEvent) -> Option<usize>,
        mut add: impl FnMut(&mut TallyRow<V>, &ToolEvent),
    ) {
        // Stages write each name once per batch, so its span identifies it.
        let (mut cache, mut scratch) = ([(0, Span::EMPTY, 0); 1 << CACHE_BITS], Vec::new());
        for_each_tool_event(batch, |event| {
            let Some(group) = group_of(&event) else { return };
            let span = if let Cell::Text(span) = event.name { span } else { Span::EMPTY };
            let slot = &mut cache[span.cache_slot(CACHE_BITS)];
            if (slot.0, slot.1) != (group, span) || span.is_empty() {
                *slot = (group, span, self.place(group, event.tool(batch, &mut scratch)));
            }
            add(&mut self.rows[slot.2], &event);
        });
    }

    /// The value of a tool, which is added if necessary.
    pub fn entry(&mut self, group: usize, tool: &[u8]) -> &mut V {
        let at = self.place(group, tool);
        &mut self.rows[at].value
    }

    fn place(&mut self, group: usize, tool: &[u8]) -> usize {
        if let Some(at) = self.find(group, tool) {
            return at;
        }
        if self.rows.len() >= MAX_TRACKED && tool != OTHER.as_bytes() {
            return self.place(group, OTHER.as_bytes());
        }

        self.index.resize_with(self.index.len().max(group + 1), FxHashMap::default);
        self.index[group].insert(tool_key(tool).into(), self.rows.len());
        self.rows.push(TallyRow { group, tool: tool_key(tool).into(), value: V::default() });
        self.rows.len() - 1
    }

    fn find(&self, group: usize, tool: &[u8]) -> Option<usize> {
        self.index.get(group)?.get(tool_key(tool)).copied()
    }

    /// The value of a known tool.
    pub fn get(&self, group: usize, tool: &[u8]) -> Option<&V> {
        Some(&self.rows[self.find(group, tool)?].value)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, group: usize, tool: &[u8]) -> Option<&mut V> {
        let at = self.find(group, tool)?;
        Some(&mut self.rows[at].value)
    }

    /// The tools of one group, in no particular order.
    pub fn of_group(&self, group: usize) -> impl Iterator<Item = &TallyRow<V>> {
        self.index.get(group).into_iter().flat_map(|tools| tools.values()).map(|at| &self.rows[*at])
    }

    /// All tools.
    pub fn rows(&self) -> &[TallyRow<V>] {
        &self.rows
    }

    /// All tools, to change their values.
    pub fn rows_mut(&mut self) -> &mut [TallyRow<V>] {
        &mut self.rows
    }
}

/// The part of a name that tells tools apart.
pub fn tool_key(name: &[u8]) -> &[u8] {
    &name[..name.len().min(NAME_MAX)]
}
