//! Counts how often each pattern of lines comes with failures and with successes, and judges which is a cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::Serialize;

use super::entry::{Call, Line, LineKind, Outcome, Wording};
use crate::base::event::{MILLISECOND, NO_TIME, Nanos};
use crate::base::lexer::error_words::names_failure;
use crate::base::sorting::SharedSort as _;
use crate::base::wording::{count, grouped};
use crate::mcp::calls::causes::{cause_key, is_same_cause};
use crate::mcp::calls::merge::Merge;

/// Beyond this many patterns, the rarer half is forgotten.
const MAX_PATTERNS: usize = 256;
/// The failures of further tools are not judged.
const MAX_TOOLS: usize = 128;

/// One coincidence proves nothing.
const MIN_FAILURES: u64 = 2;
/// Fewer successes do not show what an ordinary call logs.
const MIN_SUCCESSES: u64 = 3;
/// A cause comes with at most one in this many successes.
const SUCCESSES_PER_MATCH: u64 = 10;
/// A cause is at least this many times as frequent while calls are failing as at other times.
const MIN_CONTRAST: f64 = 4.0;

/// A line with fewer further letters than the error's words only repeats it, as after `Error calling tool`.
const MAX_HEADING_LEN: usize = 24;

/// A server logs the different lines about one failure within this time.
const SAME_FAILURE: Nanos = 50 * MILLISECOND;

/// The counts of a period.
#[derive(Clone, Debug)]
pub struct Tally {
    /// The time of its latest entry.
    pub(super) until: Nanos,
    /// Its length, and the part of it in which a call was failing.
    duration: Nanos,
    failing: Nanos,
    successes: u64,
    /// Those during which no call was failing.
    lone_successes: u64,
    tools: BTreeMap<Arc<str>, ToolTally>,
    patterns: FxHashMap<u64, PatternTally>,
}

#[derive(Clone, Debug, Default)]
struct ToolTally {
    failures: u64,
    /// The sum of their durations.
    duration: Nanos,
    /// Those without an answer.
    abandoned: u64,
    unrelayed: Option<UnrelayedFailures>,
}

#[derive(Clone, Debug)]
struct PatternTally {
    wording: Arc<Wording>,
    lines: u64,
    /// Those whose pause is as long as the one before it.
    regular: u64,
    /// The time of the latest, and the pause before it.
    latest: (Nanos, Nanos),
    /// Those during a failure.
    inside: u64,
    /// The successes with a line that no failure accounts for.
    successes: u64,
    /// The failures with a line, by tool.
    failures: BTreeMap<Arc<str>, u64>,
    /// Those whose line has their own id, which needs no further evidence.
    identified: BTreeMap<Arc<str>, u64>,
}

/// The failures of a tool that its server has logged, and its relay has not seen.
#[derive(Clone, Debug)]
pub struct UnrelayedFailures {
    /// Their number.
    pub count: u64,
    /// The time of the first.
    pub first: Nanos,
    /// The time of the last.
    pub last: Nanos,
    wording: Arc<Wording>,
}

impl UnrelayedFailures {
    /// The words of the last.
    pub fn text(&self) -> &str {
        &self.wording.text
    }
}

/// A line that comes with a tool's failures, and hardly ever with its server's successes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LoggedCause {
    /// Its words.
    pub text: String,
    /// The failures that have it.
    pub in_failures: u64,
    /// The tool's failures that were compared.
    pub failures: u64,
    /// The successes that have it.
    pub in_successes: u64,
    /// The server's successes that were compared.
    pub successes: u64,
}

impl fmt::Display for LoggedCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failures = format!("{} of {}", grouped(self.in_failures), count(self.failures, "failure"));
        let noun = if self.successes == 1 { "success" } else { "successes" };
        let successes = format!("{} of {} {noun}", grouped(self.in_successes), grouped(self.successes));
        write!(f, "in {failures} and {successes}: {}", self.text)
    }
}

impl Default for Tally {
    fn default() -> Tally {
        Tally::after(None)
    }
}

impl Tally {
    /// An empty tally for the time after another.
    pub(super) fn after(previous: Option<&Tally>) -> Tally {
        Tally {
            until: previous.map_or(NO_TIME, |previous| previous.until),
            duration: 0,
            failing: 0,
            successes: 0,
            lone_successes: 0,
            tools: BTreeMap::new(),
            patterns: FxHashMap::default(),
        }
    }

    pub(super) fn add_time(&mut self, time: Nanos) {
        if self.until != NO_TIME && time > self.until {
            self.duration = self.duration.saturating_add(time.saturating_sub(self.until));
        }
        self.until = self.until.max(time);
    }

    pub(super) fn add_line(&mut self, line: &Line) {
        let pattern = self.pattern(&line.wording);
        let (latest, last_pause) = pattern.latest;
        let pause = line.time.saturating_sub(latest);
        pattern.regular += u64::from(pause.abs_diff(last_pause) < last_pause.unsigned_abs() / 20);
        pattern.latest = (line.time, pause);
        pattern.lines += 1;
        pattern.inside += u64::from(line.is_in_failure);

        let Some(tool) = line.unrelayed_tool.as_ref().and_then(|name| self.tool(name)) else { return };
        let is_repeated = |known: &UnrelayedFailures| {
            known.wording.key != line.wording.key && line.time.saturating_sub(known.last) < SAME_FAILURE
        };
        if !tool.unrelayed.as_ref().is_some_and(is_repeated) {
            let wording = line.wording.clone();
            tool.add_unrelayed(UnrelayedFailures { count: 1, first: line.time, last: line.time, wording });
        }
    }

    /// `unexplained` has one line of each pattern.
    pub(super) fn add_success<'l>(
        &mut self,
        unexplained: impl Iterator<Item = &'l Arc<Wording>>,
        is_alone: bool,
    ) {
        self.successes += 1;
        self.lone_successes += u64::from(is_alone);
        unexplained.for_each(|wording| self.pattern(wording).successes += 1);
    }

    /// `new_time` is the part of its duration in which no earlier call was failing. `lines` has one of each pattern.
    pub(super) fn add_failure<'l>(
        &mut self,
        call: &Call,
        new_time: Nanos,
        lines: impl Iterator<Item = &'l Line>,
    ) {
        self.failing = self.failing.saturating_add(new_time);
        let Some(tool) = self.tool(&call.tool) else { return };
        tool.failures += 1;
        tool.duration = tool.duration.saturating_add(call.end.saturating_sub(call.start));
        tool.abandoned += u64::from(call.outcome == Outcome::Abandoned);
        for line in lines {
            let pattern = self.pattern(&line.wording);
            *pattern.failures.entry(call.tool.clone()).or_default() += 1;
            if line.ids.overlap(call.ids) {
                *pattern.identified.entry(call.tool.clone()).or_default() += 1;
            }
        }
    }

    fn tool(&mut self, name: &Arc<str>) -> Option<&mut ToolTally> {
        let has_room = self.tools.len() < MAX_TOOLS || self.tools.contains_key(name);
        has_room.then(|| self.tools.entry(name.clone()).or_default())
    }

    fn pattern(&mut self, wording: &Arc<Wording>) -> &mut PatternTally {
        if self.patterns.len() >= MAX_PATTERNS && !self.patterns.contains_key(&wording.key) {
            let mut ranks = Vec::from_iter(self.patterns.iter().map(|(key, pattern)| (pattern.lines, *key)));
            ranks.shared_sort();
            for (_, key) in &ranks[..MAX_PATTERNS / 2] {
                self.patterns.remove(key);
            }
        }
        self.patterns.entry(wording.key).or_insert_with(|| PatternTally {
            wording: wording.clone(),
            lines: 0,
            regular: 0,
            latest: (0, 0),
            inside: 0,
            successes: 0,
            failures: BTreeMap::new(),
            identified: BTreeMap::new(),
        })
    }

    pub(super) fn has_unrelayed(&self) -> bool {
        self.tools.values().any(|tool| tool.unrelayed.is_some())
    }

    /// The failures that have gone past the relay, by tool. A call that its client has abandoned may fail at any later time.
    pub fn unrelayed(&self) -> impl Iterator<Item = (&str, UnrelayedFailures)> {
        self.tools.iter().filter_map(|(name, tool)| {
            // Clients call a mounted server's tool with a prefix.
            let called = self.tools.iter().filter(|(called, _)| called.ends_with(&**name));
            let abandoned: u64 = called.map(|(_, called)| called.abandoned).sum();
            let logged = tool.unrelayed.clone().filter(|logged| logged.count > abandoned)?;
            Some((&**name, UnrelayedFailures { count: logged.count - abandoned, ..logged }))
        })
    }

    /// The best cause of a tool's failures that adds something to the texts that were `said`.
    pub fn cause_beside<'s>(&self, tool: &str, said: impl Iterator<Item = &'s str>) -> Option<LoggedCause> {
        let said = Vec::from_iter(said.map(cause_key));
        self.causes(tool).into_iter().find(|cause| {
            // A line may quote the error's words, and add a reason.
            let key = cause_key(&cause.text);
            !said.iter().any(|said| is_same_cause(said, &key) && key.len() < said.len() + MAX_HEADING_LEN)
        })
    }

    /// The causes of a tool's failures, best first. Each comes with at least half of them, or has their ids.
    pub fn causes(&self, tool: &str) -> Vec<LoggedCause> {
        let Some(failures) = self.tools.get(tool).map(|tool| tool.failures) else { return Vec::new() };
        let mut ranked = Vec::new();
        for pattern in self.patterns.values() {
            let in_failures = pattern.failures.get(tool).copied().unwrap_or(0);
            let is_evident = in_failures >= MIN_FAILURES
                && 2 * in_failures >= failures
                && self.spares_successes(pattern)
                && self.is_tied_to_failures(pattern)
                && self.has_lines_left_for(tool, pattern);
            // Any call may log a harmless warning with its id.
            let identified = pattern.identified.get(tool).filter(|_| pattern.wording.kind == LineKind::Error);
            let in_failures = if is_evident { in_failures } else { identified.copied().unwrap_or(0) };
            if in_failures > 0 && pattern.wording.kind != LineKind::Heading {
                let text = &pattern.wording.text;
                let rank = (in_failures, pattern.wording.kind, names_failure(text.as_bytes()));
                ranked.push((Reverse(rank), text, pattern.successes));
            }
        }
        ranked.shared_sort();

        let to_cause = |(Reverse((in_failures, ..)), text, in_successes): (
            Reverse<(u64, LineKind, bool)>,
            &String,
            u64,
        )| {
            LoggedCause { text: text.clone(), in_failures, failures, in_successes, successes: self.successes }
        };
        ranked.into_iter().map(to_cause).collect()
    }

    /// Whether the successes show that an ordinary call does not log a pattern. Without them, only an error is taken for unusual.
    fn spares_successes(&self, pattern: &PatternTally) -> bool {
        if self.lone_successes >= MIN_SUCCESSES {
            return SUCCESSES_PER_MATCH * pattern.successes <= self.lone_successes;
        }
        if self.successes < MIN_SUCCESSES {
            return pattern.successes == 0 && pattern.wording.kind == LineKind::Error;
        }

        // Some call was nearly always failing, so only the number of the lines can tell.
        let surplus = pattern.lines.saturating_sub(pattern.failures.values().sum());
        SUCCESSES_PER_MATCH * surplus.max(pattern.successes) <= self.successes
    }

    /// Whether a pattern is more than a periodic line, which any slow call has.
    fn is_tied_to_failures(&self, pattern: &PatternTally) -> bool {
        // The lines of overlapping failures keep no beat.
        let durations: f64 = self.tools.values().map(|tool| tool.duration as f64).sum();
        if durations > 1.2 * self.failing as f64 && 2 * pattern.regular > pattern.lines {
            return false;
        }

        let rate = pattern.inside as f64 / self.failing.max(1) as f64;
        let expected = rate * self.duration.saturating_sub(self.failing).max(0) as f64;
        let outside = (pattern.lines - pattern.inside) as f64;
        if expected >= MIN_CONTRAST {
            return MIN_CONTRAST * outside <= expected;
        }

        // There was too little other time, but a periodic line would not come once with each failure.
        let failures: u64 = pattern.failures.values().sum();
        MIN_CONTRAST * outside <= pattern.inside as f64 && 4 * pattern.inside <= 5 * failures
    }

    /// Whether a tool's failures can have logged a pattern themselves, after the tools that it fits better have taken their lines.
    /// A slow call overlaps the failures of others.
    fn has_lines_left_for(&self, tool: &str, pattern: &PatternTally) -> bool {
        let fit = |name: &str| {
            let (own, matches) = (self.tools.get(name)?, pattern.failures.get(name)?);
            Some((
                10 * matches / own.failures.max(1),
                Reverse(own.duration / own.failures.max(1).cast_signed()),
            ))
        };
        let better = pattern.failures.iter().filter(|(name, _)| fit(name) > fit(tool));
        let left = pattern.inside.saturating_sub(better.map(|(_, matches)| matches).sum());
        2 * left >= pattern.failures.get(tool).copied().unwrap_or(0)
    }
}

impl ToolTally {
    fn add_unrelayed(&mut self, mut later: UnrelayedFailures) {
        if let Some(known) = &self.unrelayed {
            later.count += known.count;
            later.first = later.first.min(known.first);
            later.last = later.last.max(known.last);
        }
        self.unrelayed = Some(later);
    }
}

impl Merge for Tally {
    fn merge(&mut self, other: Tally) {
        self.until = self.until.max(other.until);
        self.duration = self.duration.saturating_add(other.duration);
        self.failing = self.failing.saturating_add(other.failing);
        self.successes += other.successes;
        self.lone_successes += other.lone_successes;
        for (name, other) in other.tools {
            let Some(own) = self.tool(&name) else { continue };
            own.failures += other.failures;
            own.duration = own.duration.saturating_add(other.duration);
            own.abandoned += other.abandoned;
            other.unrelayed.into_iter().for_each(|unrelayed| own.add_unrelayed(unrelayed));
        }
        for other in other.patterns.into_values() {
            let own = self.pattern(&other.wording);
            own.lines += other.lines;
            own.regular += other.regular;
            own.inside += other.inside;
            own.successes += other.successes;
            for (own, other) in [(&mut own.failures, other.failures), (&mut own.identified, other.identified)]
            {
                for (tool, matches) in other {
                    if own.len() < MAX_TOOLS || own.contains_key(&tool) {
                        *own.entry(tool).or_default() += matches;
                    }
                }
            }
        }
    }
}
