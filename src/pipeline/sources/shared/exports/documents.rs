//! Streams the records out of JSON documents, however they are indented or joined.
//!
//! Only the objects and lists on the way to the records are walked. Every other value is read whole, up to
//! [`MAX_RECORD`].

use std::borrow::Cow;
use std::io::{self, BufRead};

use super::pieces::{MAX_RECORD, Piece, PieceSink, decode_text, read_line, too_long};
use crate::base::lexer::json_nesting::{ByteRole, Nesting};
use crate::pipeline::sources::shared::envelope::catalog::Form;
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::parts::from_pairs;

/// Records wait for the context that may follow their list, up to this many bytes.
const MAX_WAITING: usize = 2 << 20;

/// The members of one object that are kept beside the way to the records.
const MAX_SIBLINGS: usize = 32;

/// Limit on such a member. One that is context is copied into every record.
const MAX_SIBLING_BYTES: usize = 64 << 10;

const MAX_INDENT: usize = 256;

/// Reads all documents. After a damaged one it resumes at the next line that is not indented.
pub(super) fn read(input: &mut dyn BufRead, form: &Form, sink: PieceSink<'_>) -> io::Result<()> {
    let path = Vec::from_iter(form.json.iter().flat_map(|path| path.split_terminator('.')));
    let (text, context, waiting) = Default::default();
    let mut walk = Walk {
        input,
        form,
        sink,
        text,
        context,
        waiting,
        waiting_bytes: 0,
        has_list: false,
        starts_line: true,
        indent: Vec::new(),
    };
    let mut is_lost = false;
    while let Some(first) = walk.peek()? {
        if first != b'{' || is_lost && !walk.starts_line {
            // The rest of a damaged document is indented, or closes a bracket.
            is_lost &= !walk.starts_line || b"}]\"".contains(&first);
            walk.text = std::mem::take(&mut walk.indent);
            read_line(walk.input, &mut walk.text)?;
            walk.starts_line = true;
            if !is_lost {
                (walk.sink)(Piece::Stray(decode_text(&walk.text).into_owned()))?;
            }
            continue;
        }
        (is_lost, walk.has_list) = (false, false);
        let piece =
            match if path.is_empty() { walk.record().map(|()| None) } else { walk.object(&path).map(Some) } {
                Ok(None) => None,
                Ok(Some(rest)) if walk.has_list => Some(Piece::Summary(rest)),
                Ok(Some(rest)) => Some(Piece::Stray(Value::Object(rest).to_string())),
                Err(Stop::Damaged) => {
                    is_lost = true;
                    Some(Piece::Damaged)
                }
                Err(Stop::Failed(error)) => return walk.flush().and(Err(error)),
            };
        walk.flush()?;
        walk.context = Fields::default();
        piece.map_or(Ok(()), &mut walk.sink)?;
    }
    Ok(())
}

/// Why a document ends early.
enum Stop {
    Damaged,
    Failed(io::Error),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Failed(error)
    }
}

struct Walk<'a> {
    input: &'a mut dyn BufRead,
    form: &'a Form,
    sink: PieceSink<'a>,
    /// The text of the last value.
    text: Vec<u8>,
    context: Fields<'static>,
    waiting: Vec<Fields<'static>>,
    waiting_bytes: usize,
    /// The document has a list on the way to the records, which may be empty.
    has_list: bool,
    /// The next byte is the first of a line.
    starts_line: bool,
    /// The blanks before the next byte on its line, which belong to a line of text.
    indent: Vec<u8>,
}

impl Walk<'_> {
    /// The next byte that is not white space.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        self.indent.clear();
        loop {
            let bytes = self.input.fill_buf()?;
            let blanks = bytes.len() - bytes.trim_ascii_start().len();
            if blanks == 0 {
                return Ok(bytes.first().copied());
            }
            self.starts_line = bytes[blanks - 1] == b'\n';
            for &blank in &bytes[..blanks] {
                self.indent.push(blank);
                self.indent.truncate(if blank == b'\n' { 0 } else { MAX_INDENT });
            }
            self.input.consume(blanks);
        }
    }

    /// Skips `sign` if it is next.
    fn skip(&mut self, sign: u8) -> Result<bool, Stop> {
        let is_next = self.peek()?.ok_or(Stop::Damaged)? == sign;
        self.input.consume(is_next.into());
        self.starts_line &= !is_next;
        Ok(is_next)
    }

    /// Walks an object, and returns its members without the records.
    fn object(&mut self, path: &[&str]) -> Result<Fields<'static>, Stop> {
        let mut rest = Fields::default();
        let outer = self.context.clone();
        self.skip(b'{')?.then_some(()).ok_or(Stop::Damaged)?;
        while !self.skip(b'}')? {
            (self.peek()? == Some(b'"')).then_some(()).ok_or(Stop::Damaged)?;
            let (Some(Value::String(key)), true) = (self.value()?, self.skip(b':')?) else {
                return Err(Stop::Damaged);
            };
            if key == path[0] && self.skip(b'[')? {
                self.has_list = true;
                while !self.skip(b']')? {
                    if path.len() == 1 {
                        self.record()?
                    } else {
                        drop(self.object(&path[1..])?)
                    }
                    self.skip(b',')?;
                }
            } else if key == path[0] && path.len() > 1 && self.peek()? == Some(b'{') {
                rest.insert(key, Value::Object(self.object(&path[1..])?));
            } else {
                let value = self.value()?.ok_or(Stop::Damaged)?;
                if self.form.layout.is_inferred {
                    self.other_records(&value)?;
                }
                let is_small = self.text.len() <= MAX_SIBLING_BYTES;
                if self.form.context.iter().any(|name| *name == key) {
                    is_small.then_some(()).ok_or(Stop::Damaged)?;
                    self.context.insert(key, value);
                } else if is_small && rest.len() < MAX_SIBLINGS {
                    rest.insert(key, value);
                }
            }
            self.skip(b',')?;
        }
        self.flush()?;
        self.context = outer;
        Ok(rest)
    }

    /// Reads the elements of any list within a value that have a line and a time where the records have theirs.
    fn other_records(&mut self, value: &Value<'_>) -> io::Result<()> {
        let items = match value {
            Value::Object(members) => {
                return members.iter().try_for_each(|(_, inner)| self.other_records(inner));
            }
            Value::Array(items) => items,
            _ => return Ok(()),
        };
        let form = self.form;
        let has_parts = |fields: &Fields<'_>| {
            [Part::Line, Part::Time]
                .into_iter()
                .all(|part| form.layout.names(part).any(|name| fields.get(name).is_some()))
        };
        for item in items {
            match to_record(item.clone(), self.form).filter(has_parts) {
                Some(mut fields) => {
                    fields.merge(self.context.clone());
                    self.has_list = true;
                    (self.sink)(Piece::Record(fields))?;
                }
                None => self.other_records(item)?,
            }
        }
        Ok(())
    }

    fn record(&mut self) -> Result<(), Stop> {
        let is_ready = self.context.len() == self.form.context.len();
        if is_ready {
            self.flush()?;
        }
        if is_ready && self.form.json.as_deref() == Some("") && self.record_on_line()? {
            return Ok(());
        }

        self.read_value()?;
        let Some(mut fields) = parse(&self.text).and_then(|value| to_record(value, self.form)) else {
            return Ok((self.sink)(Piece::Damaged)?);
        };
        if is_ready {
            fields.merge(self.context.clone());
            return Ok((self.sink)(Piece::Record(fields))?);
        }

        self.waiting.push(fields.into_owned());
        self.waiting_bytes += self.text.len();
        if self.waiting_bytes > MAX_WAITING {
            self.flush()?;
        }
        Ok(())
    }

    /// Reads a record that is the rest of a buffered line, which spares the search for its end. Returns whether it is.
    fn record_on_line(&mut self) -> io::Result<bool> {
        let bytes = self.input.fill_buf()?;
        let end = self.starts_line.then(|| memchr::memchr(b'\n', bytes)).flatten();
        let line = end.and_then(|end| simdutf8::basic::from_utf8(&bytes[..end]).ok());
        let Some((Value::Object(fields), length)) = line.and_then(Value::parse_start) else {
            return Ok(false);
        };

        (self.sink)(Piece::Record(fields))?;
        self.input.consume(length);
        self.starts_line = false;
        Ok(true)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.waiting_bytes = 0;
        self.waiting.drain(..).try_for_each(|mut fields| {
            fields.merge(self.context.clone());
            (self.sink)(Piece::Record(fields))
        })
    }

    /// Reads a value; `None` if it has an end, but is not valid.
    fn value(&mut self) -> Result<Option<Value<'static>>, Stop> {
        self.read_value()?;
        Ok(parse(&self.text).map(Value::into_owned))
    }

    /// Reads the text of a value.
    fn read_value(&mut self) -> Result<(), Stop> {
        self.peek()?;
        self.text.clear();
        let (mut end, mut is_whole) = (ValueEnd::default(), None);
        while is_whole.is_none() {
            let bytes =
                Some(self.input.fill_buf()?).filter(|bytes| !bytes.is_empty()).ok_or(Stop::Damaged)?;
            let length;
            (length, is_whole) = end.find(bytes);
            self.text.extend_from_slice(&bytes[..length]);
            self.input.consume(length);
            if self.text.len() > MAX_RECORD {
                return Err(too_long().into());
            }
        }
        self.starts_line = self.text.ends_with(b"\n");
        if is_whole == Some(false) || self.text.is_empty() {
            return Err(Stop::Damaged);
        }
        Ok(())
    }
}

fn parse(text: &[u8]) -> Option<Value<'_>> {
    match decode_text(text) {
        Cow::Borrowed(text) => Value::parse_leniently(text),
        Cow::Owned(text) => Value::parse_leniently(&text).map(Value::into_owned),
    }
}

fn to_record<'a>(value: Value<'a>, form: &'a Form) -> Option<Fields<'a>> {
    match value {
        Value::Object(fields) => Some(fields),
        Value::Array(pairs) if form.columns.is_empty() => Some(from_pairs(pairs, "field")),
        Value::Array(values) => Some(form.columns.iter().zip(values).collect()),
        _ => None,
    }
}

/// Finds the end of a value that arrives in parts.
#[derive(Default)]
struct ValueEnd {
    nesting: Nesting,
    lines: usize,
    previous: u8,
}

impl ValueEnd {
    /// The number of bytes that belong to the value and, if it ends there, whether it is whole.
    fn find(&mut self, bytes: &[u8]) -> (usize, Option<bool>) {
        for (at, &byte) in bytes.iter().enumerate() {
            let previous = std::mem::replace(&mut self.previous, byte);
            // A cut line ends in a string, or is followed by the next document.
            let is_next = byte == b'{' && previous == b'\n' && self.lines == 1;
            if is_next || byte == b'\n' && self.nesting.is_in_string() {
                return (at, Some(false));
            }
            match (self.nesting.step(byte), byte) {
                (ByteRole::Last, _) => return (at + 1, Some(true)),
                (ByteRole::Outside, b',' | b'}' | b']' | b'\n') => return (at, Some(true)),
                (_, b'\n') => self.lines += 1,
                _ => {}
            }
        }
        (bytes.len(), None)
    }
}
