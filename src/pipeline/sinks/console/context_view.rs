//! Selects matches and their context after the time merge, so that context spans all partitions of a container: its
//! log and its lifecycle events.
//!
//! * Leading context is emitted directly before its match.
//! * Only matches count towards a tail.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use crate::base::event::Nanos;
use crate::pipeline::sinks::shared::Frame;
use crate::pipeline::sinks::shared::time_merge::FrameRole;

use super::view::{Emit, TaggedBody, View};

/// Maximum bytes of leading context per container, unless it is a single record.
const MAX_BUFFERED_BYTES: usize = 256 << 10;

/// Maximum number of containers. The one that has been idle longest loses its context first.
const MAX_CONTAINERS: usize = 1024;

/// Size of each container's range of match numbers.
const NUMBERS_PER_CONTAINER: u32 = 1 << 18;

/// The context of each container. A frame's tag is `[1]` for a match.
pub(super) struct ContextView {
    before: usize,
    after: usize,
    containers: FxHashMap<u64, ContainerContext>,
    /// Start of the last range of match numbers.
    last_range: u32,
}

#[derive(Default)]
struct ContainerContext {
    buffered: VecDeque<(Frame, Vec<u8>)>,
    bytes: usize,
    after_remaining: usize,
    /// How many more records are shown that precede the last match but arrive after it.
    late_remaining: usize,
    match_number: u32,
    match_order: Nanos,
    last_order: Nanos,
}

impl ContextView {
    pub(super) fn new(before: usize, after: usize) -> ContextView {
        ContextView { before, after, containers: FxHashMap::default(), last_range: 0 }
    }

    fn context_of(&mut self, container: u64) -> &mut ContainerContext {
        if self.containers.len() >= MAX_CONTAINERS
            && !self.containers.contains_key(&container)
            && let Some((&idle, _)) = self.containers.iter().min_by_key(|(_, context)| context.last_order)
        {
            self.containers.remove(&idle);
        }
        self.containers.entry(container).or_insert_with(|| {
            self.last_range = self.last_range.wrapping_add(NUMBERS_PER_CONTAINER);
            ContainerContext { match_number: self.last_range, ..ContainerContext::default() }
        })
    }
}

impl View for ContextView {
    fn push(&mut self, frame: &Frame, tagged: TaggedBody<'_>, emit: Emit<'_>) {
        let (before, after) = (self.before, self.after);
        let context = self.context_of(tagged.container);
        context.last_order = frame.order;
        let is_new = FrameRole::from_group(frame.group) == FrameRole::New;
        let mut show = |frame: &Frame, body: &[u8], role: FrameRole| {
            let role = if is_new { FrameRole::New } else { role };
            emit(&Frame { group: role.to_group(), ..*frame }, body);
        };
        if tagged.tag == [1] {
            // Consecutive numbers share the context between them.
            let step = if context.buffered.len() < before { 1 } else { 2 };
            context.match_number = context.match_number.wrapping_add(step);
            for (frame, body) in context.buffered.drain(..) {
                show(&frame, &body, FrameRole::Before(context.match_number));
            }
            show(frame, tagged.body, FrameRole::Match(context.match_number));
            (context.bytes, context.match_order) = (0, frame.order);
            (context.late_remaining, context.after_remaining) = (before, after);
        } else if frame.order < context.match_order && context.late_remaining > 0 {
            context.late_remaining -= 1;
            show(frame, tagged.body, FrameRole::After(context.match_number));
        } else if context.after_remaining > 0 {
            context.after_remaining -= 1;
            let role = if context.after_remaining < before { FrameRole::Between } else { FrameRole::After };
            show(frame, tagged.body, role(context.match_number));
        } else if before > 0 {
            context.bytes += tagged.body.len();
            while (context.buffered.len() >= before || context.bytes > MAX_BUFFERED_BYTES)
                && let Some((_, oldest)) = context.buffered.pop_front()
            {
                context.bytes -= oldest.len();
            }
            context.buffered.push_back((*frame, tagged.body.to_vec()));
        }
    }
}
