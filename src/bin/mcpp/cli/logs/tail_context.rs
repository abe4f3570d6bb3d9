//! `--tail` with `--before-context` or `--after-context`: only matches count, and each keeps its context.
//!
//! * Every frame is tagged for the output sink as a match or as context.
//! * With more than 512 containers or files, the tail is found through a temporary file and context records count too.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use serde_json::Value;

use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::{Event, Schema};
use mcpp::pipeline::plan::{Branch, Plan};
use mcpp::pipeline::sinks::shared::time_merge::FrameRole;
use mcpp::pipeline::sinks::shared::{
    AnySink, Chunk, ChunkOrigin, ChunkResult, EventInterest, SendError, Sink,
};
use mcpp::pipeline::stages::filter::{Filter, FilterScratch};

use super::{LogsArgs, OUTPUT};

/// Temporary group of context frames; [`ContextSink::assign_roles`] links them to their match.
const CONTEXT_GROUP: u32 = 1;

/// Wraps the output sink so that `--tail` counts only matches.
pub(super) fn count_only_matches(args: &LogsArgs, plan: &mut Plan) {
    let (before, after) = args.context_counts();
    if before + after == 0 {
        return;
    }
    // Errors were reported when the plan was built.
    let Some(filter) = args.build_filter() else { return };
    let Some(at) = plan.branches.iter().position(|branch| branch.name == OUTPUT) else { return };
    let branch = plan.branches.remove(at);
    let sink = match branch.sink {
        AnySink::Sink(sink) => {
            AnySink::Sink(Box::new(ContextSink { sink, filter, before, last_matches: Mutex::default() }))
        }
        other => other,
    };
    plan.branches.insert(at, Branch { sink, ..branch });
}

/// Sink wrapper that tags frames as matches or context.
struct ContextSink {
    sink: Box<dyn Sink>,
    filter: Filter,
    /// Number of context records before each match.
    before: usize,
    last_matches: Mutex<LastMatches>,
}

/// The number of each partition's last match. Numbers are sequential within a partition.
type LastMatches = HashMap<usize, u32>;

/// Size of each partition's range of match numbers. They are unused with more than 512 partitions.
const NUMBERS_PER_PARTITION: u32 = 1 << 20;

impl ContextSink {
    /// Copies the chunk and sets each frame's [`FrameRole`].
    fn assign_roles(&self, partition: usize, chunk: &Chunk) -> Chunk {
        let mut frames = chunk.frames.clone();
        let mut last_matches = self.last_matches.lock().unwrap_or_else(PoisonError::into_inner);
        let first = last_matches.len() as u32 * NUMBERS_PER_PARTITION;
        let (last, mut skips) = (last_matches.entry(partition).or_insert(first), 1);
        // Frames of the previous chunk are before-context of the next match only if this chunk starts with fewer than
        // `before` context frames.
        if frames.iter().take_while(|frame| frame.group == CONTEXT_GROUP).count() >= self.before {
            skips = 2;
        }
        for frame in &mut frames {
            let role = if frame.group == CONTEXT_GROUP {
                FrameRole::After(*last)
            } else {
                *last += std::mem::replace(&mut skips, 1);
                FrameRole::Match(*last)
            };
            frame.group = role.to_group();
        }
        // A match's before-context is either in this chunk or was sent as after-context of the previous match.
        let (mut next, mut left) = (None, self.before);
        for frame in frames.iter_mut().rev() {
            match (FrameRole::from_group(frame.group), next) {
                (FrameRole::Match(number), _) => (next, left) = (Some(number), self.before),
                (_, _) if left == 0 => {}
                (FrameRole::After(_), Some(number)) => {
                    left -= 1;
                    frame.group = FrameRole::Before(number).to_group();
                }
                (FrameRole::After(number), None) => {
                    left -= 1;
                    frame.group = FrameRole::Between(number).to_group();
                }
                _ => {}
            }
        }
        let (bytes, groups) = (chunk.bytes.clone(), chunk.groups.clone());
        Chunk { bytes, frames, groups, count: chunk.count, sums: chunk.sums, ..Chunk::default() }
    }
}

impl Sink for ContextSink {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        self.sink.check(input, settings, diags);
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        self.sink.encode(event, chunk);
        let passes = self.filter.keeps(event.batch, event.index, &mut FilterScratch::default());
        if let Some(frame) = chunk.frames.last_mut().filter(|_| !passes) {
            frame.group = CONTEXT_GROUP;
        }
    }

    fn open(&self, saved: Option<&Value>) -> Result<(), SendError> {
        self.sink.open(saved)
    }

    fn send(&self, from: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        if chunk.frames.is_empty() {
            return self.sink.send(from, chunk);
        }
        self.sink.send(from, &self.assign_roles(from.partition, chunk))
    }

    fn close(&self) -> Result<(), SendError> {
        self.sink.close()
    }

    fn wants(&self) -> EventInterest {
        self.sink.wants()
    }

    fn wants_watermarks(&self) -> bool {
        self.sink.wants_watermarks()
    }

    fn next_tick(&self) -> Option<Instant> {
        self.sink.next_tick()
    }

    fn tick(&self) -> Result<(), SendError> {
        self.sink.tick()
    }
}
