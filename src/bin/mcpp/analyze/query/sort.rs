//! `sort` and `head`: rows in a total order.
//!
//! * The order is that of the keys, then of the times, then of the values. The order of the input has no effect,
//!   unless [`Sort::keeps_input_order`] is set.
//! * With a limit, memory is proportional to the limit. Rows that exceed the memory limit are spilled.

use super::rows::{ResultRow, ValueSource, encode};
use super::spill::{SpilledRows, is_full};
use super::{QueryError, RowSink};
use mcpp::base::event::{Batch, NO_TIME, Value};
use mcpp::pipeline::expr::quantity;

/// A `sort`, a `head`, or both.
#[derive(Debug)]
pub(super) struct Sort {
    /// Each key with whether it descends.
    pub keys: Vec<(ValueSource, bool)>,
    /// Whether the position in the input decides between rows with equal keys and times.
    pub keeps_input_order: bool,
    pub limit: usize,
    pub values: Vec<ValueSource>,
}

/// Appends bytes that compare like the value. In both directions, numbers precede text, and missing values are last.
///
/// Text that is a number, a duration, a size or a time counts as a number.
pub(super) fn write_key(value: Value<'_>, descends: bool, out: &mut Vec<u8>) {
    let may_be_number = |text: &[u8]| matches!(text.trim_ascii(), [b'0'..=b'9' | b'-' | b'+' | b'.', ..]);
    let start = out.len() + 1;
    let (value, written) = match value {
        Value::Text(text) | Value::Json(text) if may_be_number(text) => {
            (quantity(value).unwrap_or(value), text)
        }
        other => (other, &[][..]),
    };
    match value {
        Value::Missing => return out.push(2),
        Value::Text(text) | Value::Escaped(text) | Value::Json(text) => {
            // The text ends with a zero byte, so the bytes 0 and 1 are escaped.
            out.push(1);
            if memchr::memchr2(0, 1, text).is_none() {
                out.extend_from_slice(text);
            } else {
                for byte in text {
                    out.extend((*byte <= 1).then_some(1));
                    out.push(byte + u8::from(*byte <= 1));
                }
            }
            out.push(0);
        }
        Value::Int(n) | Value::Duration(n) | Value::Time(n) => write_integer(n.into(), out),
        Value::Bytes(n) => write_integer(n.into(), out),
        Value::Bool(yes) => write_integer(yes.into(), out),
        Value::Level(level) => write_integer(level as i128, out),
        Value::Float(n) if n.abs() < LARGE => write_small(n, 0, out),
        Value::Float(n) => {
            let exact = str::from_utf8(written.trim_ascii()).ok().and_then(|text| text.parse().ok());
            write_large(n, exact.unwrap_or(n as i128), out);
        }
    }
    if descends {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// Below this size, an integer differs from the nearest float by what 16 bits can hold.
const LARGE: f64 = (1u64 << 62) as f64;

fn write_integer(number: i128, out: &mut Vec<u8>) {
    // The processor converts only 64 bits.
    match i64::try_from(number) {
        Ok(n) if (n as f64).abs() < LARGE => write_small(n as f64, (n - n as f64 as i64) as i16, out),
        _ => write_large(number as f64, number, out),
    }
}

/// The rounding error keeps integers apart, such as times in nanoseconds.
fn write_small(rounded: f64, error: i16, out: &mut Vec<u8>) {
    write_float(rounded, out);
    out.extend((error.cast_unsigned() ^ 1 << 15).to_be_bytes());
}

/// Ids of up to 38 digits keep their order.
fn write_large(rounded: f64, exact: i128, out: &mut Vec<u8>) {
    write_float(rounded, out);
    out.extend((exact.cast_unsigned() ^ 1 << 127).to_be_bytes());
}

fn write_float(number: f64, out: &mut Vec<u8>) {
    // Adding zero turns -0 into 0.
    let bits = (number + 0.0).to_bits();
    out.push(0);
    out.extend((if number < 0.0 { !bits } else { bits | 1 << 63 }).to_be_bytes());
}

impl Sort {
    /// Appends the rows of a batch that may be within the limit. `cutoff` is the key of a row that earlier batches have shown
    /// to be the last within it, or empty.
    pub fn absorb(
        &self,
        batch: &Batch,
        rows: impl Iterator<Item = usize>,
        cutoff: &mut Vec<u8>,
        out: &mut Vec<ResultRow>,
    ) {
        let mut readers: Vec<_> =
            self.keys.iter().map(|(key, descends)| (key.reader(batch), *descends)).collect();
        let (mut keys, mut candidates, mut element) = (Vec::new(), Vec::new(), 0u32);
        for at in rows {
            let (start, row) = (keys.len(), &batch.rows[at]);
            for (reader, descends) in &mut readers {
                write_key(reader.read(at), *descends, &mut keys);
            }
            if cutoff.get(..keys.len() - start).is_some_and(|last| keys[start..] > *last) {
                keys.truncate(start);
                continue;
            }

            let time = if row.timestamp == NO_TIME { Value::Missing } else { Value::Time(row.timestamp) };
            write_key(time, false, &mut keys);
            if self.keeps_input_order {
                keys.extend(row.position.to_be_bytes());
                // The rows of one `unnest` share their position.
                let previous = at.checked_sub(1).map(|before| batch.rows[before].position);
                element = if previous == Some(row.position) { element + 1 } else { 0 };
                keys.extend(element.to_be_bytes());
            }
            candidates.push((at, start..keys.len()));
        }
        // Copying values is the expensive part, so only the best rows of the batch get that far.
        if candidates.len() > self.limit {
            let mut sorted: Vec<&[u8]> = candidates.iter().map(|(_, key)| &keys[key.clone()]).collect();
            let last = *sorted.select_nth_unstable(self.limit.saturating_sub(1)).1;
            if cutoff.is_empty() || last < cutoff.as_slice() {
                last.clone_into(cutoff);
            }
            candidates.retain(|(_, key)| keys[key.clone()] <= *last);
        }
        copy_rows(&self.values, batch, candidates.into_iter().map(|(at, key)| (at, &keys[key])), out);
    }
}

/// Appends rows, given with their sort keys, to `out`.
pub(super) fn copy_rows<'k>(
    values: &[ValueSource],
    batch: &Batch,
    rows: impl Iterator<Item = (usize, &'k [u8])>,
    out: &mut Vec<ResultRow>,
) {
    let mut readers: Vec<_> = values.iter().map(|value| value.reader(batch)).collect();
    let mut encoded = Vec::new();
    for (at, key) in rows {
        encoded.clear();
        readers.iter_mut().for_each(|reader| encode(reader.read(at), &mut encoded));
        out.push(ResultRow::new(key, &encoded));
    }
}

/// The best rows so far, in no order.
#[derive(Debug, Default)]
pub(super) struct BestRows {
    rows: Vec<ResultRow>,
    size: usize,
    spilled: Option<SpilledRows>,
}

impl BestRows {
    /// Moves rows in.
    pub fn add(&mut self, rows: &mut Vec<ResultRow>, limit: usize) -> Result<(), QueryError> {
        self.size += rows.iter().map(ResultRow::size).sum::<usize>();
        self.rows.append(rows);
        if self.rows.len() > limit && (self.rows.len() / 2 > limit || is_full(self.size)) {
            self.rows.select_nth_unstable(limit);
            self.size -= self.rows.drain(limit..).map(|row| row.size()).sum::<usize>();
        }
        if is_full(self.size) { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<(), QueryError> {
        self.size = 0;
        self.rows.drain(..).try_for_each(|row| {
            let (bytes, key_len) = row.as_parts();
            self.spilled.get_or_insert_default().push(bytes, key_len)
        })
    }

    /// Emits the first rows in order.
    pub fn finish(mut self, limit: usize, emit: RowSink<'_>) -> Result<(), QueryError> {
        if self.spilled.is_none() {
            self.rows.sort_unstable();
            let mut rows = self.rows.iter().take(limit).map(ResultRow::as_parts);
            return rows.try_for_each(|(bytes, key_len)| emit(&bytes[key_len..]));
        }

        self.spill()?;
        let mut places = 0..limit;
        self.spilled.unwrap_or_default().finish(|_, values| places.next().map_or(Ok(()), |_| emit(values)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_precede_text_and_missing_values_in_both_directions() {
        let text = |text: &'static str| Value::Text(text.as_bytes());
        let numbers = [
            text("-1000000000000000000002"),
            text("-1000000000000000000001"),
            Value::Int(i64::MIN),
            text("-1.5"),
            Value::Float(-0.0),
            text("9"),
            Value::Int(10),
            text("1e3"),
            text("900ms"),
            text("1.5s"),
            Value::Int(i64::MAX - 1),
            Value::Int(i64::MAX),
            text("1000000000000000000001"),
            Value::Json(b"1000000000000000000002"),
            Value::Float(1e22),
        ];
        let texts = ["", "\0", "\0\0", "\x01", "\x02", "-", "a", "a\0", "ab"].map(text);
        for descends in [false, true] {
            let (mut numbers, mut texts) = (numbers, texts);
            if descends {
                numbers.reverse();
                texts.reverse();
            }
            let keys = numbers.into_iter().chain(texts).chain([Value::Missing]).map(|value| {
                let mut key = Vec::new();
                write_key(value, descends, &mut key);
                key
            });
            assert!(keys.is_sorted_by(|a, b| a < b && !b.starts_with(a)), "descends: {descends}");
        }
    }
}
