//! Splits CSV into rows of cells, for lookup tables and for exports.
//!
//! `csv-core` applies the quoting of RFC 4180. This adds the blanks that people put around cells, and notices a quote
//! that is not closed.

use std::io::{self, BufRead};

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use super::short_text::{append_prefix, leading_string_bytes};

/// The input of one step, which bounds the growth of a row between two checks of its size.
const STEP_BYTES: usize = 512;

/// The blanks before a quote that still let it open a cell. More of them indent a line of a traceback.
const MAX_BLANKS_BEFORE_QUOTE: usize = 3;

/// The meaning of blanks outside quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blanks {
    /// They belong to the cell.
    Keep,
    /// The first one after a separator belongs to that, and the others to the cell.
    SkipFirst,
    /// They are padding.
    Trim,
}

/// How a row has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowEnd {
    /// At a line end, or at the end of the input.
    Whole,
    /// At the end of the input, within quotes.
    OpenQuote,
    /// At the limit on its size.
    TooLong,
}

/// Reads rows, and holds the last one.
pub struct RowReader {
    core: Reader,
    separator: u8,
    /// Applies from the next row on.
    pub blanks: Blanks,
    text: Vec<u8>,
    ends: Vec<usize>,
}

impl RowReader {
    /// Prepares the tables for a separator, which must be no quote or line end. That takes far longer than a row.
    pub fn new(separator: u8, blanks: Blanks) -> RowReader {
        let core = ReaderBuilder::new().delimiter(separator).build();
        RowReader { core, separator, blanks, text: Vec::new(), ends: Vec::new() }
    }

    /// The separator.
    pub fn separator(&self) -> u8 {
        self.separator
    }

    /// The cells of the last row, of which there is at least one.
    pub fn cells(&self) -> impl Iterator<Item = &[u8]> {
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.text[start..*end])
    }

    /// Reads the next row that is no empty line, into at most `limit` bytes. Returns `None` at the end of the input.
    pub fn read(&mut self, input: &mut dyn BufRead, limit: usize) -> io::Result<Option<RowEnd>> {
        self.core.reset();
        self.text.clear();
        self.ends.clear();
        loop {
            let bytes = input.fill_buf()?;
            match bytes.first() {
                None => return Ok(None),
                Some(b'\r' | b'\n') => input.consume(1),
                Some(_) => break,
            }
        }

        if self.blanks == Blanks::Keep && self.read_plain_row(input, limit)? {
            return Ok(Some(RowEnd::Whole));
        }
        loop {
            if let Some(end) = self.read_cell(input, limit)? {
                return Ok(Some(end));
            }
        }
    }

    /// Reads a row that is one buffered line of cells as programs write them. Returns whether it is one.
    fn read_plain_row(&mut self, input: &mut dyn BufRead, limit: usize) -> io::Result<bool> {
        let bytes = input.fill_buf()?;
        let length =
            memchr::memchr2(b'\n', b'\r', bytes).filter(|length| (length + 1) * size_of::<String>() < limit);
        let Some(length) = length.filter(|length| self.split_plain(&bytes[..*length]).is_some()) else {
            self.text.clear();
            self.ends.clear();
            return Ok(false);
        };
        input.consume(length + 1);
        Ok(true)
    }

    fn split_plain(&mut self, mut line: &[u8]) -> Option<()> {
        // `csv-core` removes a byte order mark.
        (!line.starts_with("\u{feff}".as_bytes())).then_some(())?;
        loop {
            line = match line.strip_prefix(b"\"") {
                Some(quoted) => self.push_quoted(quoted)?,
                None => {
                    let (cell, rest) =
                        line.split_at(memchr::memchr2(self.separator, b'"', line).unwrap_or(line.len()));
                    self.text.extend_from_slice(cell);
                    rest
                }
            };
            self.ends.push(self.text.len());
            if line.is_empty() {
                return Some(());
            }
            line = line.strip_prefix(&[self.separator])?;
        }
    }

    /// Appends a cell's text after its opening quote, and returns what follows the closing one.
    fn push_quoted<'l>(&mut self, mut rest: &'l [u8]) -> Option<&'l [u8]> {
        loop {
            // JSON has a quote every few bytes.
            let near = rest.first_chunk().map(leading_string_bytes).filter(|at| rest.get(*at) == Some(&b'"'));
            let quote = near.or_else(|| memchr::memchr(b'"', rest))?;
            let is_doubled = rest.get(quote + 1) == Some(&b'"');
            append_prefix(rest, quote + usize::from(is_doubled), &mut self.text);
            rest = &rest[quote + 1 + usize::from(is_doubled)..];
            if !is_doubled {
                return Some(rest);
            }
        }
    }

    /// Returns the end of the row, if the cell is its last.
    fn read_cell(&mut self, input: &mut dyn BufRead, limit: usize) -> io::Result<Option<RowEnd>> {
        self.read_padding(input, limit)?;

        let start = self.text.len();
        let mut after_quotes = 0;
        loop {
            if self.text.len() + self.ends.len() * size_of::<String>() > limit {
                self.ends.push(self.text.len());
                return Ok(Some(RowEnd::TooLong));
            }
            let bytes = input.fill_buf()?;
            let is_at_end = bytes.is_empty();
            // Only an open quote keeps a line end from ending the row.
            let bytes = if is_at_end { b"\n" } else { &bytes[..bytes.len().min(STEP_BYTES)] };
            let (result, used) = self.feed(bytes);

            let has_ended = matches!(result, ReadFieldResult::Field { .. });
            let content = &bytes[..used.saturating_sub(has_ended.into())];
            let unquoted = content.iter().rev().take_while(|byte| **byte != b'"').count();
            after_quotes = if unquoted == content.len() { after_quotes + unquoted } else { unquoted };
            input.consume(if is_at_end { 0 } else { used });

            if has_ended && self.blanks == Blanks::Trim {
                let tail = &self.text[self.text.len().saturating_sub(after_quotes).max(start)..];
                let kept =
                    str::from_utf8(tail).map_or(tail.trim_ascii_end().len(), |tail| tail.trim_end().len());
                self.text.truncate(self.text.len() - tail.len() + kept);
            }
            if has_ended || is_at_end {
                self.ends.push(self.text.len());
                return Ok(match result {
                    ReadFieldResult::Field { record_end } => {
                        (record_end || is_at_end).then_some(RowEnd::Whole)
                    }
                    _ => Some(RowEnd::OpenQuote),
                });
            }
        }
    }

    /// Reads the blanks at the start of a cell, which would keep `csv-core` from seeing an opening quote.
    fn read_padding(&mut self, input: &mut dyn BufRead, limit: usize) -> io::Result<()> {
        let mut padding = Vec::new();
        let next = loop {
            let bytes = input.fill_buf()?;
            let Some(length) = self.blank_length(bytes).filter(|_| padding.len() <= limit) else {
                break bytes.first().copied();
            };
            padding.extend_from_slice(&bytes[..length]);
            input.consume(length);
        };

        let is_first = self.ends.is_empty();
        let skips_one = self.blanks == Blanks::SkipFirst && !is_first && padding.starts_with(b" ");
        let kept = &padding[skips_one.into()..];
        let is_padding =
            self.blanks == Blanks::Trim || next == Some(b'"') && kept.len() <= MAX_BLANKS_BEFORE_QUOTE;
        if !is_padding && !kept.is_empty() {
            self.feed(kept);
        } else if is_first && matches!(next, None | Some(b'\r' | b'\n')) {
            // `csv-core` would skip the line as empty.
            self.feed(b"\"\"");
        }
        Ok(())
    }

    /// Returns the result, and the number of bytes used.
    fn feed(&mut self, bytes: &[u8]) -> (ReadFieldResult, usize) {
        let start = self.text.len();
        self.text.resize(start + bytes.len(), 0);
        let (result, used, written) = self.core.read_field(bytes, &mut self.text[start..]);
        self.text.truncate(start + written);
        (result, used)
    }

    /// The length of the blank that the bytes start with. Spreadsheets also pad with spaces that are not ASCII.
    fn blank_length(&self, bytes: &[u8]) -> Option<usize> {
        match *bytes.first()? {
            byte if byte == self.separator || byte == b'\r' || byte == b'\n' => None,
            b' ' | b'\t' => Some(1),
            _ if self.blanks == Blanks::Trim => {
                let first = bytes[..bytes.len().min(4)].utf8_chunks().next()?.valid().chars().next()?;
                first.is_whitespace().then(|| first.len_utf8())
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;

    fn rows(text: &str, blanks: Blanks, buffer: usize) -> Vec<(String, RowEnd)> {
        let mut input = io::BufReader::with_capacity(buffer, text.as_bytes());
        let mut reader = RowReader::new(b',', blanks);
        let mut all = Vec::new();
        while let Some(end) = reader.read(&mut input, 1 << 20).unwrap() {
            all.push((Vec::from_iter(reader.cells().map(String::from_utf8_lossy)).join("|"), end));
        }
        all
    }

    #[test]
    fn blanks_follow_their_rule() {
        let text = " a ,  b, \"c, \" ,     \"d\"\r\n\r\n  \n";
        for (blanks, first, second) in [
            (Blanks::Keep, " a |  b|c,  |     \"d\"", "  "),
            (Blanks::SkipFirst, " a | b|c,  |    \"d\"", "  "),
            (Blanks::Trim, "a|b|c, |d", ""),
        ] {
            let expected = [first, second].map(|row| (row.to_owned(), RowEnd::Whole));
            assert_eq!(rows(text, blanks, 64), expected, "{blanks:?}");
        }
    }

    #[test]
    fn an_open_quote_and_a_long_row_are_noticed() {
        assert_eq!(rows("a,\"b\nc", Blanks::Keep, 64)[0].1, RowEnd::OpenQuote);
        assert_eq!(rows("a,", Blanks::Keep, 64), [("a|".to_owned(), RowEnd::Whole)]);
        for text in ["x", ",", " "].map(|text| text.repeat(10_000)) {
            let end = RowReader::new(b',', Blanks::Keep).read(&mut text.as_bytes(), 1000).unwrap();
            assert_eq!(end, Some(RowEnd::TooLong));
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn rows_do_not_depend_on_where_reads_end(text in "[a,\" \t\r\n]{0,24}", rule in 0..3usize, buffer in 1..5usize) {
            let blanks = [Blanks::Keep, Blanks::SkipFirst, Blanks::Trim][rule];
            assert_eq!(rows(&text, blanks, buffer), rows(&text, blanks, 64));
        }

        #[test]
        fn quoted_cells_round_trip(cells in vec("[aé,\" \r\n]{0,6}", 1..5)) {
            let quoted = Vec::from_iter(cells.iter().map(|cell| format!(" \"{}\" ", cell.replace('"', "\"\""))));
            assert_eq!(rows(&quoted.join(","), Blanks::Trim, 3), [(cells.join("|"), RowEnd::Whole)]);
        }
    }
}
