//! Counts a tool call once, whichever containers of its pod log it.
//!
//! A report is a repetition if another container has counted one about the same tool at about that time, and this
//! container has not repeated it yet. So the counts do not depend on the order in which the logs are read; which of two
//! lines carries them does. Nothing is saved.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::time::{Nanos, SECOND};
use super::tool_calls::{Signals, ToolCallCoverage};

/// How far apart two reports of a call may be. One container may log its start, and another its end.
const MAX_DISTANCE: Nanos = 30 * SECOND;

/// The same if one name only ends in the other, as those of two tools may.
const MAX_ALIAS_DISTANCE: Nanos = 2 * SECOND;

/// Periods kept for one kind of report about one tool. The oldest are merged.
const MAX_PERIODS: usize = 16;

/// Tools kept apart for one container. Further ones count as nameless.
const MAX_TOOLS: usize = 256;

/// What a line reports about a call.
#[derive(Clone, Copy, Debug)]
pub enum CallReport {
    /// That it was made.
    Call,
    /// That it has failed.
    Error,
    /// How long it took.
    Duration,
    /// That it has ended.
    End,
}

/// The counted reports of one period.
#[derive(Debug)]
struct Period {
    first: Nanos,
    last: Nanos,
    count: u64,
    /// How many of them each other container has repeated.
    repeated: BTreeMap<usize, u64>,
}

#[derive(Debug, Default)]
struct PodReports {
    /// Each container's name, and its periods by tool and [`CallReport`].
    containers: Vec<(String, ToolPeriods)>,
    shows: Signals<bool>,
    /// The container whose calls in flight count.
    running_in: Option<usize>,
}

type ToolPeriods = BTreeMap<String, [Vec<Period>; 4]>;

/// The calls that the containers of one pod have counted during one read.
#[derive(Clone, Debug, Default)]
pub struct PodCalls(Arc<Mutex<PodReports>>);

/// One container's access to its [`PodCalls`].
#[derive(Clone, Debug)]
pub struct PodMember {
    pod: PodCalls,
    index: usize,
}

impl PodCalls {
    /// Adds a container, unless an earlier run has.
    pub fn join(&self, container: &str) -> PodMember {
        let containers = &mut self.lock().containers;
        let index = containers.iter().position(|(name, _)| name == container).unwrap_or(containers.len());
        if index == containers.len() {
            containers.push((container.to_owned(), ToolPeriods::new()));
        }
        PodMember { pod: self.clone(), index }
    }

    /// Whether any of its members still exists.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn lock(&self) -> MutexGuard<'_, PodReports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `long` may be the tool `short`: a gateway puts its server's name in front, and some formats have no names.
fn extends(long: &str, short: &str) -> bool {
    short.is_empty() || long.strip_suffix(short).is_some_and(|head| !head.ends_with(char::is_alphanumeric))
}

impl PodMember {
    /// Whether a report counts. `tool` is empty if it has no name.
    pub fn admit(&self, report: CallReport, tool: &str, time: Nanos) -> bool {
        let containers = &mut self.pod.lock().containers;
        let others = containers.iter_mut().enumerate().filter(|(index, _)| *index != self.index);
        let tools = others.flat_map(|(_, (_, tools))| tools);
        let related = tools.filter(|(name, _)| extends(name, tool) || extends(tool, name));
        let originals = related.filter_map(|(name, periods)| {
            let is_alias = name != tool && !name.is_empty() && !tool.is_empty();
            let limit = if is_alias { MAX_ALIAS_DISTANCE } else { MAX_DISTANCE };
            let original =
                periods[report as usize].iter_mut().find(|one| one.may_repeat(self.index, time, limit))?;
            Some((name != tool, original))
        });
        if let Some((_, original)) = originals.min_by_key(|(differs, original)| (*differs, original.last)) {
            *original.repeated.entry(self.index).or_default() += 1;
            return false;
        }

        let (_, own) = &mut containers[self.index];
        if let Some(periods) = own.get_mut(tool) {
            add(&mut periods[report as usize], time);
        } else {
            let name = if own.len() < MAX_TOOLS { tool } else { "" };
            add(&mut own.entry(name.to_owned()).or_default()[report as usize], time);
        }
        true
    }

    /// Widens a container's coverage to the pod's, and keeps the calls in flight of only one container.
    pub fn share(&self, coverage: &mut ToolCallCoverage) {
        let mut pod = self.pod.lock();
        pod.shows |= coverage.shows;
        coverage.shows = pod.shows;
        coverage.running.take_if(|_| *pod.running_in.get_or_insert(self.index) != self.index);
    }
}

impl Period {
    fn may_repeat(&self, container: usize, time: Nanos, limit: Nanos) -> bool {
        let distance = time.abs_diff(time.clamp(self.first, self.last));
        distance <= limit.unsigned_abs() && self.repeated.get(&container) < Some(&self.count)
    }

    fn absorb(&mut self, other: Period) {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.count += other.count;
        for (container, count) in other.repeated {
            *self.repeated.entry(container).or_default() += count;
        }
    }
}

fn add(periods: &mut Vec<Period>, time: Nanos) {
    let new = Period { first: time, last: time, count: 1, repeated: BTreeMap::new() };
    match periods.last_mut().filter(|last| last.first.abs_diff(time) < MAX_DISTANCE.unsigned_abs()) {
        Some(last) => last.absorb(new),
        None => periods.push(new),
    }

    if periods.len() > MAX_PERIODS {
        let second = periods.remove(1);
        periods[0].absorb(second);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_longer_name_is_another_tool_unless_the_times_agree() {
        let pod = PodCalls::default();
        assert!(pod.join("docs").admit(CallReport::Call, "search", 0));
        assert!(pod.join("code").admit(CallReport::Call, "code_search", 20 * SECOND));
    }

    proptest! {
        #[test]
        fn each_call_counts_once_in_any_order_of_reading(
            calls in prop::collection::vec((0..100_i64, prop::sample::select(&["search", "research", "pay"][..])), 1..200),
            turns in prop::collection::vec((0..3_usize, 1..200_usize), 0..20),
            rotated: prop::sample::Index,
            prefix in "|shop_|shop\\.",
        ) {
            let times = calls.iter().scan(0, |time, (pause, tool)| {
                *time += pause * SECOND;
                Some((*time, tool.to_string()))
            });
            let server = Vec::from_iter(times);
            let kept = &server[rotated.index(server.len())..];
            let gateway = kept.iter().map(|(time, tool)| (time + SECOND, format!("{prefix}{tool}"))).collect();
            let second_server = server.iter().map(|(time, _)| (*time, "mail".to_owned())).collect();
            let mut logs = [server, gateway, second_server].map(Vec::into_iter);

            let pod = PodCalls::default();
            let mut counted = 0;
            for (container, lines) in turns.into_iter().chain((0..3).map(|container| (container, usize::MAX))) {
                let member = pod.join(&container.to_string());
                let read = logs[container].by_ref().take(lines);
                counted += read.filter(|(time, tool)| member.admit(CallReport::Call, tool, *time)).count();
            }
            prop_assert_eq!(counted, 2 * calls.len());
        }
    }
}
