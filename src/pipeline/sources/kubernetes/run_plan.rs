//! Decides which runs of a pod's containers are read, from when, and which were missed.
//!
//! Restart numbers show the runs that began and vanished between two changes of a pod. It performs no I/O and has no
//! clock.

use std::collections::HashMap;

use crate::base::event::{Nanos, SECOND};
use crate::containers::kubernetes::{ContainerRun, RunSlot};

/// How the source has come to know a run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sighting {
    /// It has begun while its pod was selected.
    New,
    /// It existed when its pod was selected.
    Existing {
        /// The time from which the user or an earlier process has wanted every line.
        wanted_from: Option<Nanos>,
    },
    /// An earlier process has read a part of it.
    Resumed,
    /// An earlier process has read it to its end.
    Finished,
}

/// The lines of a run whose absence is a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// None: it had ended before mcpp knew it.
    Nothing,
    /// Those that its log has at the first request, and all later ones.
    Rest,
    /// All from this time on.
    From(Nanos),
}

/// What to do about a run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RunPlan {
    /// The number of runs directly before it that were never seen.
    pub missed: u32,
    /// `None` if it is not read.
    pub expectation: Option<Expectation>,
}

/// The number of the next run of each container of a pod.
#[derive(Debug, Default)]
pub(super) struct RunPlanner(HashMap<String, u32>);

impl RunPlanner {
    /// Notes a run that is accounted for. Returns the number that was next before.
    pub(super) fn note(&mut self, container: &str, number: u32) -> Option<u32> {
        let next = self.0.get(container).copied().unwrap_or(0).max(number.saturating_add(1));
        self.0.insert(container.to_owned(), next)
    }

    /// Plans a run that has no reader. Lines before `since` are not wanted.
    pub(super) fn plan(&mut self, run: &ContainerRun, sighting: Sighting, since: Option<Nanos>) -> RunPlan {
        let known = self.note(&run.container, run.number);
        let next = known.unwrap_or(if matches!(sighting, Sighting::New) { 0 } else { run.number });

        let has_ended_earlier = run.finished().is_some_and(|end| Some(end + SECOND) < since);
        // Between two restarts, a status may show a run again that it has already dropped.
        let is_repeated = run.slot == RunSlot::Previous && run.number < next;
        let whole =
            run.started.map_or(Expectation::Rest, |time| Expectation::From(time.max(since.unwrap_or(0))));

        let expectation = match sighting {
            Sighting::Finished => None,
            Sighting::Resumed => Some(whole),
            _ if has_ended_earlier || is_repeated => None,
            Sighting::New => Some(whole),
            Sighting::Existing { wanted_from: Some(time) } if run.started > Some(time) => Some(whole),
            Sighting::Existing { .. } if known.is_none() && run.exit.is_some() => Some(Expectation::Nothing),
            Sighting::Existing { .. } => Some(Expectation::Rest),
        };
        RunPlan { missed: run.number.saturating_sub(next), expectation }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_expected_as_far_as_it_was_mcpps_to_read() {
        let run = ContainerRun {
            number: 3,
            slot: RunSlot::Previous,
            started: Some(10 * SECOND),
            exit: Some((Some(20 * SECOND), 1)),
            ..ContainerRun::default()
        };
        let existing = |second: Nanos| Sighting::Existing { wanted_from: Some(second * SECOND) };
        let from = |second: Nanos| Some(Expectation::From(second * SECOND));

        for (last_known, sighting, since, missed, expectation) in [
            (None, Sighting::New, 0, 3, from(10)),
            (Some(2), Sighting::New, 15, 0, from(15)),
            (Some(2), Sighting::New, 30, 0, None),
            (Some(4), Sighting::New, 0, 0, None),
            (None, existing(15), 0, 0, Some(Expectation::Nothing)),
            (None, existing(5), 0, 0, from(10)),
            (Some(0), existing(15), 0, 2, Some(Expectation::Rest)),
            (Some(3), Sighting::Resumed, 0, 0, from(10)),
            (Some(3), Sighting::Finished, 0, 0, None),
        ] {
            let mut planner = RunPlanner::default();
            if let Some(number) = last_known {
                planner.note("", number);
            }

            let plan = planner.plan(&run, sighting, Some(since * SECOND));
            assert_eq!(plan, RunPlan { missed, expectation }, "{last_known:?} {sighting:?} {since}");
        }
    }
}
