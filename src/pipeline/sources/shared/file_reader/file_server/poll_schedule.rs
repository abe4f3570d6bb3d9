//! Chooses the idle files to poll, in case a write caused no notification.

/// Up to this number of files, each is polled in every round.
const STAGGER_THRESHOLD: usize = 64;

/// Number of rounds over which the files are spread.
const ROUNDS: usize = 8;

/// Maximum number of files per round while notifications work.
const MAX_FILES_PER_ROUND: usize = 256;

/// Number of rounds without that maximum after a missed notification, as on a network file system.
const DISTRUST_ROUNDS: usize = 300;

/// A round-robin over the files of a source.
#[derive(Default)]
pub(super) struct PollSchedule {
    next: usize,
    /// Remaining rounds in which notifications count as unreliable.
    distrust: usize,
}

impl PollSchedule {
    /// Records that changes can occur without a notification.
    pub(super) fn record_missed(&mut self) {
        self.distrust = DISTRUST_ROUNDS;
    }

    /// The indices to poll in this round, out of `files`.
    pub(super) fn next_round(&mut self, files: usize) -> impl Iterator<Item = usize> + use<> {
        let count = match self.distrust {
            _ if files <= STAGGER_THRESHOLD => files,
            0 => files.div_ceil(ROUNDS).min(MAX_FILES_PER_ROUND),
            _ => files.div_ceil(ROUNDS),
        };
        self.distrust = self.distrust.saturating_sub(1);
        let first = self.next;
        self.next = (first + count) % files.max(1);
        (first..first + count).map(move |at| at % files)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn rounds_to_cover(schedule: &mut PollSchedule, files: usize) -> Option<usize> {
        let mut polled = HashSet::new();
        (1..1000).find(|_| {
            polled.extend(schedule.next_round(files));
            polled.len() == files
        })
    }

    #[test]
    fn every_file_is_polled_and_sooner_after_a_missed_notification() {
        let mut schedule = PollSchedule::default();
        for (files, rounds) in [(0, 1), (20_000, 79), (64, 1), (1000, 8)] {
            assert_eq!(rounds_to_cover(&mut schedule, files), Some(rounds), "{files}");
        }
        schedule.record_missed();
        assert_eq!(rounds_to_cover(&mut schedule, 20_000), Some(8));
    }
}
