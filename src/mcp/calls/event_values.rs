//! An event's time and texts, as counts keep them.

use crate::base::event::{MINUTE, NO_TIME, Nanos, Row, Value};
use crate::base::text::human::clean;
use crate::base::text::template::write_value;

/// A timestamp further from the container engine's has a wrong time zone, or was held back in a buffer.
const MAX_CLOCK_ERROR: Nanos = 5 * MINUTE;
/// Length limit of labels and quoted lines, in characters.
const MAX_TEXT: usize = 200;

/// The time at which an event counts: its timestamp, unless the container engine's clock contradicts it.
pub fn event_time(row: &Row) -> Option<Nanos> {
    let [own, engine] = [row.timestamp, row.engine_time].map(|time| (time != NO_TIME).then_some(time));
    own.filter(|own| engine.is_none_or(|engine| own.abs_diff(engine) <= MAX_CLOCK_ERROR.unsigned_abs()))
        .or(engine)
}

/// Converts a value to one short line without control characters.
pub fn label_text(value: Value<'_>) -> String {
    let mut bytes = Vec::new();
    write_value(value, &mut bytes);
    bytes.truncate(4 * MAX_TEXT);
    clean(&bytes, true).chars().take(MAX_TEXT).map(|c| if c == '\n' { ' ' } else { c }).collect()
}
