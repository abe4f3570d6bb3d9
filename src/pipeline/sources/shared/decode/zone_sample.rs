//! Decides whether a log's zoneless times are local or UTC, by comparing its last lines with the time of their writing.
//!
//! * The reader of a file samples its end, so that the decision also holds for its earlier lines.
//! * While that is undecided, lines that have just arrived decide. A backlog does not: any long one in UTC passes
//!   through the current local time.
//! * On a machine in UTC, nothing is sampled.

use crate::base::event::log_zone::{LogZone, assumes_local_times};
use crate::base::event::time_resolution::{DefaultZone, LOCAL_ZONE, ZoneState, resolve};
use crate::base::event::{MINUTE, NO_TIME, Nanos, SECOND};
use crate::base::lexer::timestamp::{self, LineTime};

/// Number of leading bytes of a line in which a timestamp may start. JSON may have it after the message.
const HEADER_BYTES: usize = 2048;

/// Number of last timestamps that are compared. The very last may be one that a trace only mentions.
const SAMPLED_TIMES: usize = 5;

/// How far a line's time may be from its writing. It allows for a buffer's delay, and is well below any zone's offset.
const MAX_DISTANCE: Nanos = 10 * MINUTE;

/// The shortest time between two reads that shows the reader to have waited for text.
const MIN_PAUSE: Nanos = SECOND / 20;

/// A batch of this size is probably a part of a backlog.
const BACKLOG_BYTES: usize = 32 * 1024;

/// Number of last lines of a batch that are searched for times.
const SEARCH_LINES: usize = 100;

/// This machine's zone, unless it is UTC and leaves nothing to decide.
pub(crate) fn rival_zone() -> Option<DefaultZone> {
    let local = *LOCAL_ZONE;
    (local != DefaultZone::Fixed(0)).then_some(local)
}

/// Compares the times in the last `lines` lines of `text` with the moment `written`.
pub(crate) fn sample_zone(text: &[u8], lines: usize, written: Nanos, local: DefaultZone) -> LogZone {
    let mut finding = LogZone::Unknown;
    let times = text.rsplit(|byte| *byte == b'\n').take(lines).filter_map(first_time);
    for time in times.take(SAMPLED_TIMES) {
        if matches!(time, LineTime::Known(_)) {
            continue;
        }
        let read_in =
            |zone: DefaultZone| resolve(time, NO_TIME, written, Some(zone), &mut ZoneState::default()).0;
        let fits =
            |zone| read_in(zone).is_some_and(|found| found.abs_diff(written) <= MAX_DISTANCE.unsigned_abs());
        let is_ahead = |zone| read_in(zone).is_some_and(|found| found > written.saturating_add(MAX_DISTANCE));
        match (fits(local), fits(DefaultZone::Fixed(0))) {
            (true, true) => return LogZone::Either,
            (true, false) => return LogZone::Local,
            (false, true) => return LogZone::Utc,
            (false, false)
                if assumes_local_times() && is_ahead(local) && !is_ahead(DefaultZone::Fixed(0)) =>
            {
                return LogZone::Utc;
            }
            (false, false) => finding = LogZone::Neither,
        }
    }
    finding
}

fn first_time(line: &[u8]) -> Option<LineTime> {
    let starts_word = |at: &usize| {
        line[*at].is_ascii_alphanumeric() && (*at == 0 || !line[*at - 1].is_ascii_alphanumeric())
    };
    let mut words = (0..line.len().min(HEADER_BYTES)).filter(starts_word);
    words.find_map(|at| Some(timestamp::parse_at(line, at)?.time))
}

/// The search for the zone of one log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ZoneSearch {
    pub zone: LogZone,
    /// The read time of the last batch of this run.
    last_read: Option<Nanos>,
}

impl ZoneSearch {
    /// Returns the zone for a batch. `sampled` is the finding at the end of the file.
    pub fn advance(&mut self, sampled: LogZone, text: &[u8], read_at: Nanos, local: DefaultZone) -> LogZone {
        self.zone = self.zone.updated(sampled);
        if self.zone.is_decided() || read_at == NO_TIME || text.is_empty() {
            return self.zone;
        }

        let has_arrived = match self.last_read.replace(read_at) {
            Some(last_read) => read_at.saturating_sub(last_read) >= MIN_PAUSE,
            None => sampled.is_unknown(),
        };
        if has_arrived {
            let finding = match sample_zone(text, SEARCH_LINES, read_at, local) {
                LogZone::Local if text.len() >= BACKLOG_BYTES => LogZone::Neither,
                finding => finding,
            };
            self.zone = self.zone.updated(finding);
        }
        self.zone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Nanos = 1_795_348_800 * SECOND; // 2026-11-22T12:00:00Z
    const LIMA: DefaultZone = DefaultZone::Fixed(-5 * 3_600);

    fn line(minutes_from_now: i64, format: &str) -> Vec<u8> {
        let time = chrono::DateTime::from_timestamp_nanos(NOW + minutes_from_now * MINUTE);
        format!("{} ERROR failed\n  at main\n", time.format(format)).into_bytes()
    }

    #[test]
    fn the_zone_that_makes_the_last_line_recent_is_the_logs() {
        for format in ["%Y-%m-%d %H:%M:%S,000", "[%Y-%m-%dT%H:%M:%S]", "%H:%M:%S"] {
            for minutes in [-480, -300, 60, 345, 540] {
                let local = DefaultZone::Fixed(minutes * 60);
                let found = |shift: i64| sample_zone(&line(shift, format), 9, NOW, local);
                assert_eq!(found(i64::from(minutes) - 2), LogZone::Local, "{format} {minutes}");
                assert_eq!(found(-2), LogZone::Utc, "{format} {minutes}");
                assert_eq!(found(-100), LogZone::Neither, "{format} {minutes}");
            }
        }
        assert_eq!(sample_zone(&line(-300, "%Y-%m-%dT%H:%M:%SZ"), 9, NOW, LIMA), LogZone::Unknown);
    }

    #[test]
    fn a_followed_line_decides_once_and_a_backlog_never() {
        let mut search = ZoneSearch::default();
        let mut advance = |minutes: i64, read_at: Nanos| {
            search.advance(LogZone::Neither, &line(minutes, "%Y-%m-%d %H:%M:%S"), read_at, LIMA)
        };
        assert_eq!(advance(-301, NOW), LogZone::Neither);
        assert_eq!(advance(-300, NOW), LogZone::Neither);
        assert_eq!(advance(-299, NOW + MINUTE), LogZone::Local);
        assert_eq!(advance(2, NOW + 2 * MINUTE), LogZone::Local);
    }
}
