//! Finds a relay's lines in a batch, and reads their members.

use super::event_values::{event_time, label_text};
use crate::base::event::tool_calls::NO_ERROR_TEXT;
use crate::base::event::{Batch, Cursor, ErrorClass, Event, Field, MILLISECOND, Nanos, Value};
use crate::base::lexer::error_words;
use crate::base::text::human::describe_class;
use crate::base::text::template::write_value;

/// The words for a request that a proxy could not deliver.
const UNREACHABLE: &str = "the server is unreachable";

/// A line of `mcpp wrap`, `mcpp proxy` or a group's balancer.
#[derive(Clone, Copy)]
pub struct RelayLine<'a> {
    pub(super) batch: &'a Batch,
    /// The row's index in its batch.
    pub index: usize,
    /// Its time.
    pub time: Nanos,
}

/// Whether a value of `logger` is a relay's.
#[inline]
pub fn is_relay_logger(logger: Value<'_>) -> bool {
    matches!(logger, Value::Text(name) | Value::Escaped(name) if matches!(name, b"mcpp.wrap" | b"mcpp.proxy"))
}

/// Calls `f` for each relay's line that no stage has dropped, unless a proxy before that relay sees the same traffic.
#[inline]
pub fn for_each_relay_line(batch: &Batch, mut f: impl FnMut(RelayLine<'_>)) {
    let mut loggers = batch.cursor(Field::LOGGER);
    while loggers.next_row() != Cursor::END {
        let number = loggers.next_row();
        let row = &batch.rows[number as usize];
        if is_relay_logger(batch.cell_value(loggers.take(number)))
            && row.alive()
            && !batch.partition.origin.observed.is_proxied(row.engine_time)
        {
            f(RelayLine { batch, index: number as usize, time: event_time(row).unwrap_or(batch.read_at) });
        }
    }
}

/// The name and the duration of a request other than a call, if a relay's row says that the server has answered it with an error.
pub(super) fn failed_request(batch: &Batch, index: usize) -> Option<(String, Nanos)> {
    let line = RelayLine { batch, index, time: 0 };
    if line.message() != b"request failed" || line.text("error.type") != ErrorClass::Protocol.as_str() {
        return None;
    }
    let duration = line.number("duration_ms")? * MILLISECOND as f64;
    Some((format!("`{}`", line.text("mcp.method.name")), duration as Nanos))
}

impl RelayLine<'_> {
    pub(super) fn value(&self, key: &str) -> Value<'_> {
        self.batch.own_value(&self.batch.rows[self.index], key.as_bytes())
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.value(key) != Value::Missing
    }

    /// A member as one short line; empty if it is absent.
    pub(super) fn text(&self, key: &str) -> String {
        label_text(self.value(key))
    }

    /// The words of the error that the line quotes; empty if a relay with `--errors` may have logged some.
    pub(super) fn error_words(&self) -> String {
        if self.text("mcpp.problem") == "unreachable" {
            return UNREACHABLE.to_owned();
        }
        if self.has(NO_ERROR_TEXT) {
            return describe_class(
                &Event { batch: self.batch, index: self.index },
                ErrorClass::Protocol.as_str(),
            );
        }
        label_text(Value::Text(error_words::of_any(&self.whole_text("error.message")).as_bytes()))
    }

    /// A member's whole text.
    pub(super) fn whole_text(&self, key: &str) -> String {
        let mut bytes = Vec::new();
        write_value(self.value(key), &mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// A number that is not negative. Some sinks store it as text.
    pub(super) fn number(&self, key: &str) -> Option<f64> {
        let number = match self.value(key) {
            Value::Missing => None,
            Value::Int(number) => Some(number as f64),
            Value::Float(number) => Some(number),
            other => label_text(other).parse().ok(),
        };
        number.filter(|number| *number >= 0.0)
    }

    pub(super) fn message(&self) -> &[u8] {
        self.batch.text.stored(self.batch.rows[self.index].message)
    }
}
