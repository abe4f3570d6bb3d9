//! klog's values of several lines: `key=<`, lines indented by a tab, then ` >` and further pairs.

use crate::base::lexer::escape::escape_into;

/// Rewrites the record as one line with quoted values, from which the log format reads the fields.
pub(super) fn quote(record: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(record.len());
    // The number of lines in the open value, if there is one.
    let mut value_lines = None;
    for line in record.split(|b| *b == b'\n') {
        let pairs = match (value_lines, line.strip_prefix(b" >")) {
            (None, _) => line,
            (Some(_), Some(pairs)) => {
                out.push(b'"');
                pairs
            }
            (Some(count), None) => {
                if count > 0 {
                    out.extend_from_slice(b"\\n");
                }
                escape_into(line.strip_prefix(b"\t").unwrap_or(line), &mut out);
                value_lines = Some(count + 1);
                continue;
            }
        };
        let opening = pairs.trim_ascii_end().strip_suffix(b"=<");
        out.extend_from_slice(opening.unwrap_or(pairs));
        value_lines = opening.map(|_| 0);
        if opening.is_some() {
            out.extend_from_slice(b"=\"");
        }
    }
    out.extend(value_lines.map(|_| b'"'));
    out
}
