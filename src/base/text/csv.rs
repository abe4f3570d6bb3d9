//! CSV for spreadsheets (RFC 4180).

/// Formats text as a cell. Text that a spreadsheet would run as a formula gets a leading `'`. Numbers need no formatting.
pub fn text_cell(text: &str) -> String {
    let guard = if text.starts_with(['=', '+', '-', '@', '\t', '\r']) { "'" } else { "" };
    if text.contains([',', '"', '\n', '\r']) {
        return format!("\"{guard}{}\"", text.replace('"', "\"\""));
    }
    format!("{guard}{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_and_separators_stay_text() {
        let cells = ["plain", "=1+2", "@SUM(1,2)", "-x", "\tx", "say \"hi\"", "a\nb"].map(text_cell);
        assert_eq!(
            cells,
            ["plain", "'=1+2", "\"'@SUM(1,2)\"", "'-x", "'\tx", "\"say \"\"hi\"\"\"", "\"a\nb\""]
        );
    }
}
