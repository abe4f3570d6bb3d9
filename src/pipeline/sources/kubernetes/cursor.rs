//! Decides which lines of a log response are new, and when a followed response can no longer be trusted.
//!
//! * A log has a fixed order, but its times may go backwards. A response therefore starts a second early, and is skipped
//!   up to the last delivered line, the *anchor*. A later line before the anchor shows that the anchor's file was rotated
//!   away.
//! * A kubelet that falls behind across rotations skips files and repeats others, without an error. A followed response is
//!   therefore abandoned when it lags, or when a line may be a repetition. The next response's anchor shows what happened.
//!
//! It performs no I/O and has no clock.

use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::base::event::{Nanos, SECOND};

/// How far times may go backwards between stdout and stderr.
pub(super) const DISORDER: Nanos = SECOND;

/// How far a followed response may fall behind its best delay. A kubelet rotates at most every three seconds.
const MAX_LAG: Nanos = 2 * SECOND;

/// The bytes of a line that identify it, with its time.
const HASHED_BYTES: usize = 256;

/// Identifies a line within its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LineKey {
    time: Nanos,
    hash: u64,
    /// The number of directly preceding lines with the same time.
    ordinal: u32,
}

/// The position in the log of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    anchor: Option<LineKey>,
    /// The latest time of any delivered line.
    pub latest: Option<Nanos>,
    /// The time and hash of the line at which a response was abandoned as a possible repetition.
    #[serde(skip)]
    doubted: Option<(Nanos, u64)>,
}

/// What to do with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It was delivered before.
    Skip,
    /// It is new.
    Deliver,
    /// It is new, and lines before it may be lost.
    DeliverAfterGap,
    /// Close the response, and request the log again.
    Abandon,
}

/// The state of one response.
#[derive(Debug)]
pub(super) struct ResponseScan {
    follows: bool,
    /// Whether it has yet to reach the anchor or a new line.
    pub is_seeking: bool,
    previous: Option<LineKey>,
    /// The least delay between a line's time and its arrival.
    best_delay: Nanos,
    /// The hashes of the lines of the last one to two seconds, and the time at which the newer set began.
    recent: [FxHashSet<u64>; 2],
    recent_since: Nanos,
}

impl Cursor {
    /// The time from which to request the log; `None` before the first line.
    pub(super) fn since(&self) -> Option<Nanos> {
        let doubted = self.doubted.map(|(time, _)| time);
        let start = self.anchor.map(|anchor| anchor.time.min(doubted.unwrap_or(Nanos::MAX)));
        start.or(self.latest).map(|time| time - DISORDER)
    }

    /// Starts reading a response.
    pub(super) fn scan(&self, follows: bool) -> ResponseScan {
        let is_seeking = self.latest.is_some();
        ResponseScan {
            follows,
            is_seeking,
            previous: None,
            best_delay: Nanos::MAX,
            recent: Default::default(),
            recent_since: 0,
        }
    }

    /// Whether `line` is the last delivered one.
    pub(super) fn ends_with(&self, time: Nanos, line: &[u8]) -> bool {
        self.anchor.is_some_and(|anchor| (anchor.time, anchor.hash) == (time, hash(line)))
    }

    /// Judges the next line of a response, which has arrived at `now`. Advances past a new one.
    pub(super) fn judge(&mut self, scan: &mut ResponseScan, time: Nanos, line: &[u8], now: Nanos) -> Verdict {
        let ordinal =
            scan.previous.filter(|previous| previous.time == time).map_or(0, |previous| previous.ordinal + 1);
        let key = LineKey { time, hash: hash(line), ordinal };
        let previous = scan.previous.replace(key);
        if scan.follows && !scan.is_seeking && scan.is_doubtful(previous, key, now, &mut self.doubted) {
            return Verdict::Abandon;
        }
        if scan.follows {
            scan.remember(key);
        }
        let mut verdict = Verdict::Deliver;
        if scan.is_seeking {
            let is_anchor = self.anchor == Some(key);
            scan.is_seeking = !is_anchor && Some(time) <= self.latest;
            if is_anchor || scan.is_seeking {
                return Verdict::Skip;
            }
            if self.anchor.is_some() {
                verdict = Verdict::DeliverAfterGap;
            }
            scan.best_delay = now.saturating_sub(time);
        }
        // The doubted line would have come first.
        self.doubted = None;
        (self.anchor, self.latest) = (Some(key), self.latest.max(Some(time)));
        verdict
    }

    /// Applies the clean end of a response that had the whole file. Returns whether the anchor was rotated away, which
    /// is reported once.
    pub(super) fn finish(&mut self, scan: &ResponseScan) -> bool {
        self.anchor.take_if(|_| scan.is_seeking).is_some()
    }
}

impl ResponseScan {
    fn is_doubtful(
        &mut self,
        previous: Option<LineKey>,
        key: LineKey,
        now: Nanos,
        doubted: &mut Option<(Nanos, u64)>,
    ) -> bool {
        let delay = now.saturating_sub(key.time);
        let step_back = previous.map_or(0, |previous| previous.time - key.time);
        let may_repeat =
            step_back > DISORDER || step_back > 0 && self.recent.iter().any(|set| set.contains(&key.hash));
        if may_repeat {
            // If it follows the anchor in a second response too, the node's clock was set back.
            if doubted.replace((key.time, key.hash)) != Some((key.time, key.hash)) {
                return true;
            }
            self.best_delay = delay;
        }
        self.best_delay = self.best_delay.min(delay);
        delay - self.best_delay > MAX_LAG
    }

    fn remember(&mut self, key: LineKey) {
        if key.time.abs_diff(self.recent_since) > DISORDER.unsigned_abs() {
            self.recent.swap(0, 1);
            self.recent[1].clear();
            self.recent_since = key.time;
        }
        self.recent[1].insert(key.hash);
    }
}

fn hash(line: &[u8]) -> u64 {
    xxh3_64(&line[..line.len().min(HASHED_BYTES)])
}

#[cfg(test)]
mod tests;
