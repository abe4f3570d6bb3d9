//! Writes computed lists and objects as JSON.

use crate::base::event::Value;
use crate::base::event::escape::escape_into;
use crate::base::text::template::write_value;

/// Maximum size of a computed value, in bytes.
pub const MAX_COMPUTED_LEN: usize = 1 << 20;

/// A list or object under construction. Its methods return `None` once it exceeds [`MAX_COMPUTED_LEN`].
pub struct JsonBuilder<'a> {
    out: &'a mut Vec<u8>,
    close: u8,
}

impl<'a> JsonBuilder<'a> {
    /// Starts a list, replacing the contents of `out`.
    pub fn list(out: &'a mut Vec<u8>) -> JsonBuilder<'a> {
        b"["[..].clone_into(out);
        JsonBuilder { out, close: b']' }
    }

    /// Starts an object, replacing the contents of `out`.
    pub fn object(out: &'a mut Vec<u8>) -> JsonBuilder<'a> {
        b"{"[..].clone_into(out);
        JsonBuilder { out, close: b'}' }
    }

    /// Appends an element to a list. A missing value becomes `null`.
    pub fn push(&mut self, value: Value<'_>) -> Option<()> {
        if self.out.len() > 1 {
            self.out.push(b',');
        }
        self.write(value)
    }

    /// Appends elements to a list.
    pub fn extend<'v>(&mut self, mut values: impl Iterator<Item = Value<'v>>) -> Option<()> {
        values.try_for_each(|value| self.push(value))
    }

    /// Appends a member to an object, unless its value is missing.
    pub fn insert(&mut self, key: &[u8], value: Value<'_>) -> Option<()> {
        if value == Value::Missing {
            return Some(());
        }
        self.push(Value::Text(key))?;
        self.out.push(b':');
        self.write(value)
    }

    /// Closes the list or object.
    pub fn finish(self) -> Value<'a> {
        self.out.push(self.close);
        Value::Json(self.out)
    }

    fn write(&mut self, value: Value<'_>) -> Option<()> {
        let quote = matches!(value, Value::Text(_) | Value::Escaped(_) | Value::Level(_) | Value::Time(_))
            .then_some(b'"');
        self.out.extend(quote);
        match value {
            Value::Missing => self.out.extend_from_slice(b"null"),
            Value::Float(n) if !n.is_finite() => self.out.extend_from_slice(b"null"),
            Value::Text(text) => escape_into(text, self.out),
            Value::Escaped(text) => self.out.extend_from_slice(text),
            other => write_value(other, self.out),
        }
        self.out.extend(quote);
        (self.out.len() < MAX_COMPUTED_LEN).then_some(())
    }
}
