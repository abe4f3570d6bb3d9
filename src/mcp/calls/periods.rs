//! Maps that are keyed by the ends of time windows.

use std::collections::BTreeMap;

use crate::base::event::{DAY, MINUTE, Nanos};
use crate::base::sorting::IntoMap as _;

/// How long history is kept.
pub const WEEK: Nanos = 7 * DAY;
/// How long the series of a removed container are kept, so that scrapes and rules see their last values.
pub const REMOVED_RETENTION: Nanos = 10 * MINUTE;
/// The window length of counts that serve only as history.
pub const COARSE_STEP: Nanos = 5 * MINUTE;

/// Returns the end of the window `(end - step, end]` that contains `time`.
pub fn window_end(time: Nanos, step: Nanos) -> Nanos {
    (time + step - 1).div_euclid(step) * step
}

/// Removes the entries up to and including `time`.
pub fn expire<V>(windows: &mut BTreeMap<Nanos, V>, time: Nanos) {
    while windows.first_key_value().is_some_and(|(end, _)| *end <= time) {
        windows.pop_first();
    }
}

/// Moves all entries into the past, after the clock was set back.
pub fn rewind<V>(windows: &mut BTreeMap<Nanos, V>, by: Nanos) {
    *windows = std::mem::take(windows).into_iter().map(|(end, value)| (end - by, value)).into_map();
}
