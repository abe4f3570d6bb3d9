//! Reads CSV as spreadsheets save it.
//!
//! * The separator is a comma, semicolon or tab, whichever fits best, or the one in Excel's `sep=` line.
//! * Quoting follows RFC 4180. Spaces around unquoted values, blank rows and titles above the header are ignored.

use std::cmp::Reverse;

/// The last of equally fitting separators wins, because commas also occur in names and numbers.
const SEPARATORS: [char; 3] = [',', ';', '\t'];

type Record = Vec<String>;

/// Returns the header and the rows. `key_column` is a name that the header is expected to have.
pub(super) fn read(text: &str, key_column: &str) -> Result<(Record, Vec<Record>), String> {
    let mut declared = text.strip_prefix("sep=").unwrap_or_default().chars();
    let (records, is_closed) = match declared.next() {
        Some(separator) if declared.as_str().starts_with(['\r', '\n']) => split(declared.as_str(), separator),
        _ => {
            let candidates = SEPARATORS.into_iter().map(|separator| split(text, separator));
            candidates.max_by_key(|(records, _)| fit(records, key_column)).unwrap_or_default()
        }
    };
    if !is_closed {
        return Err("a quote is not closed".to_owned());
    }
    let header_at = find_header(&records, key_column).unwrap_or(0);
    let mut records =
        records.into_iter().enumerate().skip(header_at).filter(|(_, record)| filled(record) > 0);
    let (_, header) = records.next().ok_or("the file is empty")?;
    let mut rows = Vec::new();
    for (at, row) in records {
        if row.len() != header.len() {
            return Err(format!(
                "record {} has {} columns, the header has {}",
                at + 1,
                row.len(),
                header.len()
            ));
        }
        rows.push(row);
    }
    Ok((header, rows))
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

/// Splits text into records of at least one value. Also returns whether all quotes are closed.
fn split(text: &str, separator: char) -> (Vec<Record>, bool) {
    let (mut records, mut record, mut value) = (Vec::new(), Vec::new(), String::new());
    let (mut quoted, mut quoted_len) = (false, None);
    let mut chars = text.chars().chain(['\n']).peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.next_if_eq(&'"').is_some() => value.push('"'),
            '"' if quoted => (quoted, quoted_len) = (false, Some(value.len())),
            _ if quoted => value.push(c),
            '"' if value.is_empty() && quoted_len.is_none() => quoted = true,
            '\r' if chars.peek() == Some(&'\n') => {}
            _ if c == separator || c == '\r' || c == '\n' => {
                value.truncate(value.trim_end().len().max(quoted_len.take().unwrap_or(0)));
                record.push(std::mem::take(&mut value));
                if c != separator {
                    records.push(std::mem::take(&mut record));
                }
            }
            _ if value.is_empty() && c.is_whitespace() => {}
            _ => value.push(c),
        }
    }
    (records, !quoted)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;

    #[test]
    fn spreadsheet_dialects_give_the_same_table() {
        for text in [
            "app,rate\nwiki,\"1,5\"",
            "app;rate\r\nwiki;1,5\r\n;\r\n",
            "app\trate\rwiki\t1,5\r",
            "sep=|\napp|rate\nwiki|1,5\n",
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
    fn values_do_not_decide_the_separator_or_the_header() {
        assert_eq!(read("app,tags\nwiki,a;b;c\n", "x").unwrap().1, [["wiki", "a;b;c"]]);
        assert_eq!(read("app,kind\nwiki,deployment\n", "deployment").unwrap().0, ["app", "kind"]);
        assert_eq!(read("a,b\n1,\"2", "a").unwrap_err(), "a quote is not closed");
    }

    proptest::proptest! {
        #![proptest_config(crate::lexer::seeded())]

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
