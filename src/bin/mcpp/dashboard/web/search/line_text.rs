//! The text of a record that a search sees. It is the same for a live line and for its export, which lacks the server's header.

use crate::watch::fleet::snapshot::log_line::text_of;
use mcpp::base::event::compose::{PROJECT_FIELD, SERVICE_FIELD};
use mcpp::base::event::{Event, Field, Level, Value};
use mcpp::base::text::human::clean;
use mcpp::base::text::template::write_value;
use mcpp::pipeline::expr::plain;
use mcpp::pipeline::stages::watch::leaves;

/// The spellings that people search for, although neither the page nor an export has them.
pub(super) const PYTHON_LEVELS: [(Level, &str); 2] = [(Level::Warn, "WARNING"), (Level::Fatal, "CRITICAL")];

/// The row as the page shows it after its time. Then the message and each field follow on lines of their own, without escapes.
pub(super) fn record_text(event: &Event<'_>) -> String {
    let (batch, level) = (event.batch, event.row().level);
    let mut text = Vec::new();
    write_value(batch.value(event.index, Field::DEPLOYMENT), &mut text);
    text.extend([" ", level.map_or("", Level::as_str), " ", &text_of(event)].concat().bytes());

    for (_, name) in PYTHON_LEVELS.iter().filter(|(own, _)| Some(*own) == level) {
        text.extend(["\n", name].concat().bytes());
    }
    for field in [Field::MESSAGE, Field::LOGGER, Field::TEMPLATE, Field::TOOL_NAME, Field::TOOL_ERROR] {
        text.push(b'\n');
        write_value(batch.assigned_value(event.index, field), &mut text);
    }

    let mut scratch = Vec::new();
    leaves::of_record(batch, event.index, &mut |name, value| {
        // Only an export has the container's facts among its fields.
        let is_added = [PROJECT_FIELD, SERVICE_FIELD].iter().any(|added| name == added.as_bytes());
        if let Some(value) =
            plain(value, &mut scratch).filter(|value| !is_added && !matches!(value, Value::Json([b'[', ..])))
        {
            text.push(b'\n');
            text.extend_from_slice(name);
            text.push(b'=');
            write_value(value, &mut text);
        }
    });
    clean(&text, false).into_owned()
}
