//! Reads the exports in which a service's command has put a header before each line.

use std::io::{self, BufRead};

use regex::Regex;

use super::pieces::{Piece, PieceSink, decode_text, read_line};
use crate::pipeline::sources::shared::envelope::catalog::Form;
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::text_header::{fields_of, is_title, without_colours};

/// Reads all lines. One without a header belongs to the record before it.
pub(super) fn read(
    input: &mut dyn BufRead,
    pattern: &Regex,
    form: &Form,
    sink: PieceSink<'_>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    let mut fields = Fields::default();
    while read_line(input, &mut bytes)? {
        let line = without_colours(&decode_text(&std::mem::take(&mut bytes)));
        if let Some(found) = fields_of(&line, pattern) {
            fields = found;
        } else if fields.is_empty() {
            if !is_title(form, &line) {
                sink(Piece::Stray(line))?;
            }
            continue;
        } else {
            fields.insert("line", Value::text(line));
        }
        sink(Piece::Record(fields.clone()))?;
    }
    Ok(())
}
