//! Restores the control characters that rsyslog writes as `#` and three octal digits.
//!
//! rsyslog leaves a `#` of the text as it is, so `#012` may also be part of a number or a password. Line breaks and tabs are restored
//! only in a message with a sure sign of them, which is an indented line, several tabs or a tab beside a colour code, and never
//! inside a secret.

use std::borrow::Cow;

use memchr::memmem;

use crate::base::masking::mask_log_text;

const ESCAPE_LEN: usize = 4;

/// The text with its tabs, line breaks and colour codes.
pub(super) fn restore_controls(text: &[u8]) -> Cow<'_, [u8]> {
    // JSON on one line has its own escapes, and rsyslog leaves no control character.
    let is_document = text.starts_with(b"{\"") && text.ends_with(b"}");
    if memchr::memchr(b'#', text).is_none() || is_document || text.iter().any(|byte| *byte < b' ') {
        return text.into();
    }

    // Masking would miss the rest of a secret that is split.
    let masked = has_layout(text).then(|| mask_log_text(&String::from_utf8_lossy(text)));
    let masked =
        masked.as_ref().map(|masked| if masked.len() == text.len() { masked.as_bytes() } else { text });
    let mut restored = Vec::with_capacity(text.len());
    let mut copied = 0;
    for at in memchr::memchr_iter(b'#', text) {
        let control = match &text[at..] {
            [b'#', b'0', b'3', b'3', b'[', ..] => 0x1b,
            _ if masked.is_none_or(|masked| masked[at] != b'#') => continue,
            [b'#', b'0', b'1', b'1', ..] => b'\t',
            [b'#', b'0', b'1', b'2', ..] => b'\n',
            [b'#', b'0', b'1', b'5', ..] => b'\r',
            _ => continue,
        };
        restored.extend_from_slice(&text[copied..at]);
        restored.push(control);
        copied = at + ESCAPE_LEN;
    }
    restored.extend_from_slice(&text[copied..]);
    restored.into()
}

fn has_layout(text: &[u8]) -> bool {
    // Go's and Java's loggers put tabs between their columns.
    let is_column = |at: &usize| {
        text[..*at].last().is_some_and(u8::is_ascii_alphanumeric)
            && text.get(at + ESCAPE_LEN).is_some_and(|next| !next.is_ascii_digit())
    };
    let is_coloured = memmem::find(text, b"#033[").is_some();
    let min_tabs = if is_coloured { 1 } else { 2 };
    ["#012  ", "#012#011", "#015#012"].iter().any(|sign| memmem::find(text, sign.as_bytes()).is_some())
        || text.trim_ascii_start().starts_with(b"#011at ")
        || memmem::find_iter(text, b"#011").filter(is_column).count() >= min_tabs
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What rsyslog makes of a text by default.
    fn escaped(text: &str) -> String {
        text.chars()
            .map(|sign| if sign < ' ' { format!("#{:03o}", sign as u8) } else { sign.into() })
            .collect()
    }

    #[test]
    fn a_text_comes_back_as_it_was_logged() {
        for text in [
            "\x1b[31mERROR\x1b[0m no disk",
            "2026-03-10T10:00:00Z\tERROR\tshop/pay.go:7\tno disk",
            "\x1b[33mWARN\x1b[0m low\tagain password=Xy7#011kLmn",
            "\tat of.A(A.java:1)",
            "failed\nTraceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 'a'\n\tmore\r\nend",
            "{\n  \"level\": \"error\"\n}",
            "order #012 is paid, like #0113 (#015) and #033",
            "login password=Xy7#012kLmn#011x ok",
            "\x1b[32mINFO\x1b[0m login password=Xy7#012kLmn order #0123 paid",
            "failed\n  with password=Xy7#012kLmn here\n  and more",
            "invoice INV#01234 paid; see PR#0115 and PR#0116",
            "color:#012abc; fill=\"#011345\"",
            r##"{"ticket":"A#012"}"##,
        ] {
            assert_eq!(str::from_utf8(&restore_controls(escaped(text).as_bytes())), Ok(text));
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn escaping_again_gives_the_received_text(text in r"(#011|#012|#033|#0|[#\[ a1]){0,12}") {
            let restored = String::from_utf8(restore_controls(text.as_bytes()).into_owned()).unwrap();
            assert_eq!(escaped(&restored), text);
        }
    }
}
