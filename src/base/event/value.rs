//! Field values in stored and borrowed form.

use std::sync::Arc;

use super::level::Level;
use super::span::Span;
use super::time::Nanos;

/// A stored value: 16 bytes, `Copy`, meaningful only with its batch.
#[derive(Clone, Copy, Debug, PartialEq, Default)]
pub enum Cell {
    /// No value.
    #[default]
    Missing,
    /// Text, escaped or not according to the span's flag.
    Text(Span),
    /// A JSON value as it was written (object, array, number, true, false), valid JSON.
    Json(Span),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// true or false.
    Bool(bool),
    /// A level.
    Level(Level),
    /// A point in time.
    Time(Nanos),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A size in bytes.
    Bytes(u64),
}

/// A value as a stage or an encoder reads it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value<'a> {
    /// No value.
    Missing,
    /// Text without escapes; not always UTF-8.
    Text(&'a [u8]),
    /// JSON string content, which may contain escapes.
    Escaped(&'a [u8]),
    /// A JSON value as it was written.
    Json(&'a [u8]),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// true or false.
    Bool(bool),
    /// A level.
    Level(Level),
    /// A point in time.
    Time(Nanos),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A size in bytes.
    Bytes(u64),
}

impl Value<'_> {
    /// Converts the value to a cell, appending any text to the side buffer `side`.
    pub fn to_cell(self, side: &mut Vec<u8>) -> Cell {
        let mut push = |text: &[u8]| {
            side.extend_from_slice(text);
            Span::in_side(side.len() - text.len(), side.len())
        };
        match self {
            Value::Missing => Cell::Missing,
            Value::Text(text) => Cell::Text(push(text)),
            Value::Escaped(text) => Cell::Text(push(text).escaped(true)),
            Value::Json(text) => Cell::Json(push(text)),
            Value::Int(n) => Cell::Int(n),
            Value::Float(n) => Cell::Float(n),
            Value::Bool(b) => Cell::Bool(b),
            Value::Level(level) => Cell::Level(level),
            Value::Time(t) => Cell::Time(t),
            Value::Duration(d) => Cell::Duration(d),
            Value::Bytes(n) => Cell::Bytes(n),
        }
    }
}

/// A configured value that applies to every row.
#[derive(Clone, Debug, PartialEq)]
pub enum Constant {
    /// Text.
    Text(Arc<str>),
    /// A JSON value.
    Json(Arc<str>),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// true or false.
    Bool(bool),
}

impl Constant {
    /// Borrows the constant as a value.
    pub fn as_value(&self) -> Value<'_> {
        match self {
            Constant::Text(text) => Value::Text(text.as_bytes()),
            Constant::Json(json) => Value::Json(json.as_bytes()),
            Constant::Int(n) => Value::Int(*n),
            Constant::Float(n) => Value::Float(*n),
            Constant::Bool(b) => Value::Bool(*b),
        }
    }
}

/// The values of one field in a batch.
#[derive(Clone, Debug)]
pub enum Column {
    /// The rows that have it, in ascending order.
    Sparse(Vec<(u32, Cell)>),
    /// One value for all rows.
    All(Constant),
}

/// Reads a column in ascending row order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor<'a>(&'a [(u32, Cell)]);

impl<'a> Cursor<'a> {
    /// A cursor at the first row. It is empty for a constant column.
    pub fn new(column: Option<&'a Column>) -> Cursor<'a> {
        match column {
            Some(Column::Sparse(cells)) => Cursor(cells),
            _ => Cursor::default(),
        }
    }

    /// The value of [`Cursor::next_row`] after the last cell.
    pub const END: u32 = u32::MAX;

    /// The row of the first cell that the cursor has not passed.
    #[inline]
    pub fn next_row(&self) -> u32 {
        self.0.first().map_or(Cursor::END, |(row, _)| *row)
    }

    /// Passes and returns the next cell if it is at `row`.
    #[inline]
    pub fn take(&mut self, row: u32) -> Cell {
        match self.0 {
            [(at, cell), rest @ ..] if *at == row => {
                self.0 = rest;
                *cell
            }
            _ => Cell::Missing,
        }
    }

    /// The cell at `row`, which must not be less than in the previous call.
    pub fn at(&mut self, row: u32) -> Cell {
        while let [(at, _), rest @ ..] = self.0
            && *at < row
        {
            self.0 = rest;
        }
        match self.0 {
            [(at, cell), ..] if *at == row => *cell,
            _ => Cell::Missing,
        }
    }
}
