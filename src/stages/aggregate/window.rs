//! Open windows and their per-group state.
//!
//! * Tumbling and sliding windows are stored as *panes*, each as long as the interval between window starts. An event
//!   belongs to one pane; a window is a run of consecutive panes.
//! * A session window is one pane that grows while its group is active. Sessions that touch are merged.
//! * The result does not depend on the order of the events or on how they are split and merged.

use std::ops::Range;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde_json::{Map, Value as Json, json};

use super::accumulator::{Accumulator, AccumulatorKind};
use crate::event::{NO_TIME, Nanos};
use crate::stages::aggregator::LateEvent;

/// Maximum number of open panes. Above it, the oldest windows close early.
const MOST_PIECES: usize = 200_000;

/// The windowing strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowKind {
    /// Windows of `length` that start at multiples of `every` since 1970 in UTC.
    Grid { length: Nanos, every: Nanos },
    /// A window closes after `pause` of inactivity.
    Session { pause: Nanos },
}

impl WindowKind {
    /// Returns the span of the pane that an event at `time` belongs to or starts.
    fn piece(self, time: Nanos) -> (Nanos, Nanos) {
        match self {
            WindowKind::Grid { every, .. } => {
                let start = time.div_euclid(every).saturating_mul(every);
                (start, start.saturating_add(every))
            }
            WindowKind::Session { .. } => (time, time),
        }
    }

    /// When the last window containing an event at `time` closes, unless another event extends it.
    pub fn over_for(self, time: Nanos) -> Nanos {
        self.over(self.piece(time))
    }

    /// Whether two panes must be merged.
    fn meet(self, a: (Nanos, Nanos), b: (Nanos, Nanos)) -> bool {
        match self {
            WindowKind::Grid { .. } => a.0 == b.0,
            WindowKind::Session { pause } => {
                a.0 < b.1.saturating_add(pause) && b.0 < a.1.saturating_add(pause)
            }
        }
    }

    /// Returns the range of a group's sorted, disjoint panes that merge with `span`.
    fn meeting(self, pieces: &[Window], span: (Nanos, Nanos)) -> Range<usize> {
        let at = pieces.partition_point(|other| other.start < span.0);
        let meets = |other: &&Window| self.meet(other.span(), span);
        let (before, behind) = pieces.split_at(at);
        at - before.iter().rev().take_while(meets).count()..at + behind.iter().take_while(meets).count()
    }

    /// Whether an event is in several windows.
    pub fn overlaps(self) -> bool {
        matches!(self, WindowKind::Grid { length, every } if length > every)
    }

    /// When the last window containing this pane closes.
    fn over(self, (start, end): (Nanos, Nanos)) -> Nanos {
        match self {
            WindowKind::Grid { length, .. } => start.saturating_add(length),
            WindowKind::Session { pause } => end.saturating_add(pause),
        }
    }
}

/// The window configuration.
#[derive(Clone, Debug)]
pub struct WindowRules {
    /// The windowing strategy.
    pub shape: WindowKind,
    /// The accumulators of each group.
    pub keeps: Vec<AccumulatorKind>,
    /// Maximum number of groups per window, or of groups with open sessions.
    pub most: usize,
    /// Key of the group that collects events beyond the limit.
    pub rest: Arc<str>,
}

/// The state of one group from `start` to `end`.
#[derive(Clone, Debug)]
pub struct Window {
    /// Start time; for a session, the time of its first event.
    pub start: Nanos,
    /// Exclusive end time; for a session, the time of its last event.
    pub end: Nanos,
    /// Number of events.
    pub events: u64,
    /// One for each of [`WindowRules::accumulators`].
    pub cells: Vec<Accumulator>,
    /// Copies of events that may be late. Cleared once they are known to be on time.
    pub whole: Vec<LateEvent>,
}

impl Window {
    fn new(rules: &WindowRules, (start, end): (Nanos, Nanos)) -> Window {
        let cells = rules.keeps.iter().map(|keep| keep.empty()).collect();
        Window { start, end, events: 0, cells, whole: Vec::new() }
    }

    fn span(&self) -> (Nanos, Nanos) {
        (self.start, self.end)
    }

    fn take(&mut self, from: Window) {
        (self.start, self.end) = (self.start.min(from.start), self.end.max(from.end));
        self.events += from.events;
        self.cells.iter_mut().zip(from.cells).for_each(|(mine, theirs)| mine.take(theirs));
        self.whole.extend(from.whole);
    }
}

/// The panes of all windows by group, sorted by time.
#[derive(Clone, Debug, Default)]
pub struct Windows {
    groups: FxHashMap<Arc<str>, Vec<Window>>,
    pieces: usize,
    /// Number of groups per pane start time. Unused for sessions.
    crowd: FxHashMap<Nanos, usize>,
    /// Number of events counted in the overflow group.
    pub over: u64,
}

impl Windows {
    /// Number of panes across all groups.
    pub fn len(&self) -> usize {
        self.pieces
    }

    /// Number of events in all windows. An event in several windows counts once.
    pub fn events(&self) -> u64 {
        self.groups.values().flatten().map(|piece| piece.events).sum()
    }

    /// Returns the pane for an event's time and group, creating it if needed.
    pub fn piece(&mut self, rules: &WindowRules, time: Nanos, key: &str) -> &mut Window {
        let span = rules.shape.piece(time);
        let key = self.room(rules, key, span.0, 1);
        let is_one = |pieces: &Vec<Window>| {
            let meets = |at: usize| rules.shape.meet(pieces[at].span(), span);
            // Most events arrive in order, and sessions rarely merge.
            let last = (pieces.len().saturating_sub(4)..pieces.len()).rev().find(|at| meets(*at));
            last.is_some_and(|at| at == 0 || !meets(at - 1))
        };
        if !self.groups.get(key).is_some_and(is_one) {
            self.put(rules, key, Window::new(rules, span));
        }
        let pieces = self.groups.get_mut(key).expect("the group was inserted above");
        let piece = pieces.iter_mut().rfind(|piece| rules.shape.meet(piece.span(), span));
        let piece = piece.expect("the pane was inserted above");
        (piece.start, piece.end) = (piece.start.min(span.0), piece.end.max(span.1));
        piece
    }

    /// Returns `key`, or the overflow key if the pane at `start` has reached the group limit.
    fn room<'a>(&mut self, rules: &'a WindowRules, key: &'a str, start: Nanos, events: u64) -> &'a str {
        let has_room = || match (rules.shape, self.groups.get(key)) {
            (WindowKind::Session { .. }, known) => known.is_some(),
            (WindowKind::Grid { .. }, Some(pieces))
                if pieces.binary_search_by_key(&start, |piece| piece.start).is_ok() =>
            {
                true
            }
            (WindowKind::Grid { .. }, _) => self.crowd.get(&start).is_none_or(|groups| *groups < rules.most),
        };
        if self.groups.len() < rules.most || *key == *rules.rest || has_room() {
            return key;
        }
        self.over += events;
        &rules.rest
    }

    /// Inserts a pane, merging it with the panes that it touches.
    fn put(&mut self, rules: &WindowRules, key: &str, mut piece: Window) {
        let pieces = match self.groups.get_mut(key) {
            Some(pieces) => pieces,
            None => self.groups.entry(key.into()).or_default(),
        };
        let (before, met) = (pieces.len(), rules.shape.meeting(pieces, piece.span()));
        let at = met.start;
        for other in pieces.drain(met.clone()) {
            // The merged pane cannot touch further panes, because a group's sessions are disjoint.
            piece.take(other);
        }
        if met.is_empty() && matches!(rules.shape, WindowKind::Grid { .. }) && *key != *rules.rest {
            *self.crowd.entry(piece.start).or_default() += 1;
        }
        pieces.insert(at, piece);
        self.pieces = self.pieces + pieces.len() - before;
    }

    /// Returns the retained events.
    pub fn into_whole(self) -> impl Iterator<Item = LateEvent> {
        let pieces = self.groups.into_values().flatten();
        pieces.flat_map(|piece| {
            debug_assert_eq!(piece.whole.len() as u64, piece.events, "a late event was not retained");
            piece.whole
        })
    }

    /// For sliding windows, returns the panes that belong to both closed and open windows at `closed`.
    pub fn partly_late(&self, rules: &WindowRules, closed: Nanos) -> Windows {
        let mut late = Windows::default();
        for (key, pieces) in &self.groups {
            for piece in pieces {
                let is_partly = piece.end <= closed && rules.shape.over(piece.span()) > closed;
                if is_partly && rules.shape.overlaps() {
                    late.put(rules, key, piece.clone());
                }
            }
        }
        late
    }

    /// Merges `from` into these windows. Panes whose windows have all closed at `closed` are returned instead.
    pub fn take(&mut self, rules: &WindowRules, from: Windows, closed: Option<Nanos>) -> Windows {
        self.over += from.over;
        let mut late = Windows::default();
        for (key, pieces) in from.groups {
            for mut piece in pieces {
                let is_open = |open: &Vec<Window>| !rules.shape.meeting(open, piece.span()).is_empty();
                if let Some(closed) = closed {
                    if rules.shape.over(piece.span()) <= closed && !self.groups.get(&key).is_some_and(is_open)
                    {
                        late.put(rules, &key, piece);
                        continue;
                    }
                    piece.whole = Vec::new();
                }
                let key = self.room(rules, &key, piece.start, piece.events);
                self.put(rules, key, piece);
            }
        }
        late
    }

    /// Drops the panes that start at or after `time` and returns their event count.
    pub fn drop_from(&mut self, time: Nanos) -> u64 {
        let mut events = 0;
        self.crowd.retain(|start, _| *start < time);
        for pieces in self.groups.values_mut() {
            for piece in pieces.drain(pieces.partition_point(|piece| piece.start < time)..) {
                events += piece.events;
                self.pieces -= 1;
            }
        }
        self.groups.retain(|_, pieces| !pieces.is_empty());
        events
    }

    /// If too many panes are open, returns a watermark that closes the oldest ones early.
    pub fn too_many(&self, rules: &WindowRules) -> Nanos {
        if self.pieces <= MOST_PIECES {
            return NO_TIME;
        }
        let mut ends: Vec<Nanos> =
            self.groups.values().flatten().map(|piece| rules.shape.over(piece.span())).collect();
        *ends.select_nth_unstable(self.pieces - MOST_PIECES / 2).1
    }

    /// Removes and returns, in order, the windows that end after `closed` and are complete at `watermark`. Advances
    /// `closed` to the watermark if `is_event_time`, otherwise only to the end of the last returned window.
    pub fn close(
        &mut self,
        rules: &WindowRules,
        reached: Nanos,
        late: bool,
        closed: &mut Nanos,
    ) -> Vec<(Arc<str>, Window)> {
        let mut over = Vec::new();
        if reached <= *closed {
            return over;
        }
        for (key, pieces) in &mut self.groups {
            if let WindowKind::Grid { length, every } = rules.shape
                && length > every
            {
                overlapping(pieces, length, every, (*closed, reached), |window| {
                    over.push((key.clone(), window))
                });
            }
            for piece in pieces.extract_if(.., |piece| rules.shape.over(piece.span()) <= reached) {
                self.pieces -= 1;
                if !rules.shape.overlaps() {
                    over.push((key.clone(), piece));
                }
            }
        }
        self.groups.retain(|_, pieces| !pieces.is_empty());
        self.crowd.retain(|start, _| rules.shape.over_for(*start) > reached);
        let last = over.iter().map(|(_, window)| window.end).max().unwrap_or(*closed);
        *closed = if late { reached } else { last.max(*closed) };
        over.sort_by(|a, b| (a.1.start, a.1.end, &a.0).cmp(&(b.1.start, b.1.end, &b.0)));
        over
    }

    /// Serializes the windows for the checkpoint.
    pub fn to_json(&self) -> Json {
        let piece = |piece: &Window| {
            let cells: Vec<Json> = piece.cells.iter().map(Accumulator::to_json).collect();
            json!([piece.start, piece.end, piece.events, cells])
        };
        let pieces = |pieces: &Vec<Window>| pieces.iter().map(piece).collect::<Vec<_>>().into();
        // `Map` sorts its keys, so the output is deterministic.
        Json::Object(
            self.groups.iter().map(|(key, all)| (key.to_string(), pieces(all))).collect::<Map<_, _>>(),
        )
    }

    /// Restores windows that were saved with the same rules.
    pub fn from_json(rules: &WindowRules, saved: &Json) -> Option<Windows> {
        let mut windows = Windows::default();
        for (key, pieces) in saved.as_object()? {
            for piece in pieces.as_array()? {
                let cells = rules.keeps.iter().zip(piece[3].as_array()?);
                let cells: Option<Vec<Accumulator>> =
                    cells.map(|(keep, saved)| Accumulator::from_json(*keep, saved)).collect();
                let (start, end, events) = (piece[0].as_i64()?, piece[1].as_i64()?, piece[2].as_u64()?);
                windows.put(rules, key, Window { start, end, events, cells: cells?, whole: Vec::new() });
            }
        }
        Some(windows)
    }
}

/// Calls `f` for each sliding window of a group that ends after `closed` and not after `watermark`.
fn overlapping(
    pieces: &[Window],
    length: Nanos,
    every: Nanos,
    (closed, reached): (Nanos, Nanos),
    mut f: impl FnMut(Window),
) {
    let mut done = NO_TIME;
    for (at, piece) in pieces.iter().enumerate() {
        // A pane's windows end at or after its end. Skip those already emitted for earlier panes.
        let mut end = piece.end.max(done);
        if closed >= end {
            end += (closed - end).div_euclid(every).saturating_add(1).saturating_mul(every);
        }
        while end <= reached.min(piece.start.saturating_add(length)) {
            let start = end - length;
            let first = pieces[..=at].partition_point(|other| other.start < start);
            let mut inside = pieces[first..].iter().take_while(|other| other.end <= end);
            if let Some(first) = inside.next() {
                let mut window = first.clone();
                inside.cloned().for_each(|other| window.take(other));
                f(Window { start, end, ..window });
            }
            end += every;
            done = end;
        }
    }
}

#[cfg(test)]
mod tests;
