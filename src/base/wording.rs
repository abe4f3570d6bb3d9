//! Parts of messages: counts with their nouns, and the words of suggested commands.

/// Formats a count with thousands separators: `12,345`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its noun: `1 call`, `2,000 calls`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(number), if number == 1 { "" } else { "s" })
}

/// Cuts a text after `max_chars` characters, and marks the cut with an ellipsis.
pub fn truncate(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Quotes a word for a shell. The result has only printable characters, so it can be shown on a terminal.
pub fn shell_word(word: impl AsRef<[u8]>) -> String {
    let bytes = word.as_ref();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%,=".contains(c);
    let is_printable = |c: char| c.is_ascii_graphic() || c.escape_debug().len() == 1;
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
        Ok(text) if text.chars().all(is_printable) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_words_round_trip_through_a_shell() {
        for (word, written) in [
            (&b"/var/lib/mcpp"[..], "/var/lib/mcpp"),
            (b"", "''"),
            (b"/a b/$(x)`y`;*", "'/a b/$(x)`y`;*'"),
            (b"/it's", r"'/it'\''s'"),
            (b"/\x1b[2J\n'\\", r"$'/\x1b[2J\n\'\\'"),
            (b"/\xff", r"$'/\xff'"),
            ("/ä → –".as_bytes(), "'/ä → –'"),
            ("\u{202e}".as_bytes(), r"$'\xe2\x80\xae'"),
        ] {
            assert_eq!(shell_word(word), written);
            let read = std::process::Command::new("bash")
                .args(["-c", &format!("printf %s {written}")])
                .output()
                .expect("bash runs");
            assert_eq!(read.stdout, word, "{written}");
        }
    }
}
