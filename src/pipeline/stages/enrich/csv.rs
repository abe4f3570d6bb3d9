//! Reads CSV as spreadsheets save it.
//!
//! * The separator is a comma, semicolon or tab, whichever fits best, or the one in Excel's `sep=` line.
//! * Quoting follows RFC 4180. Spaces around unquoted values, blank rows and titles above the header are ignored.

use std::cell::RefCell;
use std::cmp::Reverse;

use crate::base::lexer::csv::{Blanks, RowEnd, RowReader};

/// The last of equally fitting separators wins, because commas also occur in names and numbers.
const SEPARATORS: [char; 3] = [',', ';', '\t'];

/// Number of records that decide the separator and the header.
const SAMPLE_RECORDS: usize = 1000;

/// Stands for a separator that is not ASCII while a record is split.
const STAND_IN: char = '\x1f';

type Record = Vec<String>;

/// The structure of a valid CSV text.
#[derive(Debug)]
pub(super) struct CsvLayout {
    pub separator: char,
    pub header: Vec<String>,
}

/// Validates the text and calls `on_row` with the rest of it at each row. `key_column` is a name that the header is
/// expected to have.
pub(super) fn scan<'a>(
    text: &'a str,
    key_column: &str,
    mut on_row: impl FnMut(&'a str),
) -> Result<CsvLayout, String> {
    let mut declared = text.strip_prefix("sep=").unwrap_or_default().chars();
    let (mut rest, separator) = match declared.next() {
        Some(separator) if !"\"\r\n".contains(separator) && declared.as_str().starts_with(['\r', '\n']) => {
            (declared.as_str(), separator)
        }
        _ => {
            let best =
                SEPARATORS.into_iter().max_by_key(|separator| fit(&sample(text, *separator), key_column));
            (text, best.unwrap_or(','))
        }
    };
    let titles = find_header(&sample(rest, separator), key_column).unwrap_or(0);
    let (mut header, mut number) = (Vec::new(), 0);
    while !rest.is_empty() {
        number += 1;
        let start = rest;
        let record = take_record(&mut rest, separator)
            .ok_or_else(|| format!("a quote is not closed in record {number}"))?;
        if number <= titles || filled(&record) == 0 {
            continue;
        }
        if header.is_empty() {
            header = record;
        } else if record.len() == header.len() {
            on_row(start);
        } else {
            return Err(format!(
                "record {number} has {} columns, the header has {}",
                record.len(),
                header.len()
            ));
        }
    }
    if header.is_empty() {
        return Err("the file is empty".to_owned());
    }
    Ok(CsvLayout { separator, header })
}

fn sample(mut text: &str, separator: char) -> Vec<Record> {
    let next = || if text.is_empty() { None } else { take_record(&mut text, separator) };
    std::iter::from_fn(next).take(SAMPLE_RECORDS).collect()
}

/// Number of non-empty values.
fn filled(record: &[String]) -> usize {
    record.iter().filter(|value| !value.is_empty()).count()
}

/// The record that names the key column and is fuller than all before it, else the first with a value after its first.
fn find_header(records: &[Record], key_column: &str) -> Option<usize> {
    let named =
        records.iter().position(|record| filled(record) > 1 && record.iter().any(|name| name == key_column));
    let is_fullest =
        |at: &usize| records[..*at].iter().map(|title| filled(title)).max() < Some(filled(&records[*at]));
    named.filter(is_fullest).or_else(|| records.iter().position(|record| filled(&record[1..]) > 0))
}

/// Ranks the result of a separator: a named key column, an early header, equal widths, many columns.
fn fit(records: &[Record], key_column: &str) -> Option<(bool, Reverse<usize>, bool, usize)> {
    let at = find_header(records, key_column)?;
    let header = &records[at];
    let is_regular = records[at..].iter().all(|record| record.len() == header.len() || filled(record) == 0);
    Some((header.iter().any(|name| name == key_column), Reverse(at), is_regular, header.len()))
}

/// Removes the first record, which has at least one value. Returns `None` if a quote is not closed.
pub(super) fn take_record(text: &mut &str, separator: char) -> Option<Record> {
    if text.starts_with(['\r', '\n']) {
        skip_line_end(text);
        return Some(vec![String::new()]);
    }

    let (record, length) = match u8::try_from(separator).ok().filter(u8::is_ascii) {
        Some(separator) => split(text, separator)?,
        None => split_at_wide(text, separator)?,
    };
    let (row, rest) = text.split_at(length);
    *text = if row.ends_with('\r') { rest.strip_prefix('\n').unwrap_or(rest) } else { rest };
    Some(record)
}

fn skip_line_end(text: &mut &str) {
    *text = text.strip_prefix("\r\n").unwrap_or(&text[1..]);
}

/// Returns the first record and the length of its text.
fn split(text: &str, separator: u8) -> Option<(Record, usize)> {
    thread_local! {
        static READER: RefCell<RowReader> = RefCell::new(RowReader::new(b',', Blanks::Trim));
    }

    READER.with_borrow_mut(|reader| {
        if reader.separator() != separator {
            *reader = RowReader::new(separator, Blanks::Trim);
        }
        let mut rest = text.as_bytes();
        reader.read(&mut rest, usize::MAX).ok()?.filter(|end| *end == RowEnd::Whole)?;

        let record = reader.cells().map(|cell| String::from_utf8_lossy(cell).into_owned());
        Some((record.collect(), text.len() - rest.len()))
    })
}

/// Like [`split`], for a separator of several bytes. A record may span lines, so the part that is split doubles.
fn split_at_wide(text: &str, separator: char) -> Option<(Record, usize)> {
    let mut size = 256;
    loop {
        let part = &text[..text.floor_char_boundary(size)];
        let narrow = part.replace(separator, &STAND_IN.to_string());
        let found =
            split(&narrow, STAND_IN as u8).filter(|(_, length)| *length < narrow.len() || part == text);
        if let Some((record, length)) = found {
            let extra = narrow[..length].matches(STAND_IN).count() * (separator.len_utf8() - 1);
            let record = record.iter().map(|value| value.replace(STAND_IN, &separator.to_string()));
            return Some((record.collect(), text.floor_char_boundary(length + extra)));
        }
        if part == text {
            return None;
        }
        size *= 2;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;

    fn read(text: &str, key_column: &str) -> Result<(Vec<String>, Vec<Vec<String>>), String> {
        let mut rows = Vec::new();
        let CsvLayout { separator, header } = scan(text, key_column, |row| rows.push(row))?;
        let split = |mut row| take_record(&mut row, separator).unwrap();
        Ok((header, rows.into_iter().map(split).collect()))
    }

    #[test]
    fn spreadsheet_dialects_give_the_same_table() {
        for text in [
            "app,rate\nwiki,\"1,5\"",
            "app;rate\r\nwiki;1,5\r\n;\r\n",
            "app\trate\rwiki\t1,5\r",
            "sep=|\napp|rate\nwiki|1,5\n",
            "sep=¦\napp¦rate\nwiki¦1,5\n",
            "Rates;\n;\napp;rate\nwiki;1,5\n",
            "app , rate\n  \nwiki, \"1,5\" \n",
        ] {
            for key_column in ["app", "deployment"] {
                let (header, rows) = read(text, key_column).unwrap();
                assert_eq!(header, ["app", "rate"], "{text}");
                assert_eq!(rows, [["wiki", "1,5"]], "{text}");
            }
        }
    }

    #[test]
    fn any_space_is_padding_outside_quotes_and_text_inside() {
        for space in [' ', '\t', '\x0c', '\u{a0}', '\u{3000}'] {
            let text = format!("a,b,c\n{space}\"x,y\"{space},\"{space}k{space}\",{space}v{space}\n");
            assert_eq!(read(&text, "a").unwrap().1, [["x,y", &format!("{space}k{space}"), "v"]], "{space:?}");
        }
    }

    #[test]
    fn values_do_not_decide_the_separator_or_the_header() {
        assert_eq!(read("app,tags\nwiki,a;b;c\n", "x").unwrap().1, [["wiki", "a;b;c"]]);
        assert_eq!(read("app,kind\nwiki,deployment\n", "deployment").unwrap().0, ["app", "kind"]);
        assert_eq!(read("a,b\n1,\"2", "a").unwrap_err(), "a quote is not closed in record 2");
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn quoted_values_round_trip(rows in vec(vec("[aé,;\t\"\r\n ]{1,5}", 2), 0..4), at in 0..3usize) {
            let (separator, quote) = (SEPARATORS[at], |value: &str| format!("\"{}\"", value.replace('"', "\"\"")));
            let mut text = format!("k{separator}v\n");
            for row in &rows {
                text += &format!("{}{separator}{}\n", quote(&row[0]), quote(&row[1]));
            }
            assert_eq!(read(&text, "other").unwrap().1, rows);
        }

        #[test]
        fn rows_are_as_wide_as_the_header(text in "(sep=)?[aé,;\t\"\r\n ]{0,16}") {
            if let Ok((header, rows)) = read(&text, "a") {
                assert!(rows.iter().all(|row| row.len() == header.len()));
            }
        }
    }
}
