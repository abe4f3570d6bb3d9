//! Quotes the words of a command for a shell, JSON and compose files.
//!
//! Every result is one line without control characters, so it can be indented and printed to a terminal.

use mcpp::base::wording::shell_word;

/// Joins words to a line that a shell splits into the same words.
pub(super) fn shell_line<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    words.into_iter().map(shell_word).collect::<Vec<_>>().join(" ")
}

/// A JSON string, which is also a YAML string.
pub(super) fn json_string(text: &str) -> String {
    let escape = |c: char| if c.is_control() { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    serde_json::Value::from(text).to_string().chars().map(escape).collect()
}

/// A JSON array of strings.
pub(super) fn json_list<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", words.into_iter().map(json_string).collect::<Vec<_>>().join(", "))
}

/// A YAML sequence in which compose substitutes no variables.
pub(super) fn compose_list(words: &[String]) -> String {
    json_list(words.iter().map(String::as_str)).replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn shell_and_json_read_the_same_words(
            words in prop::collection::vec("[a1é '\"\\\\$`*;#~!{}\n\t\u{1b}\u{7f}\u{9b}-]{0,6}", 1..12),
        ) {
            let (line, list) =
                (shell_line(words.iter().map(String::as_str)), json_list(words.iter().map(String::as_str)));
            prop_assert!(!line.contains(char::is_control) && !list.contains(char::is_control));
            prop_assert_eq!(&serde_json::from_str::<Vec<String>>(&list).unwrap(), &words);
            let script = format!("printf '%s\\0' {line}");
            let printed = std::process::Command::new("bash").args(["-c", &script]).output().unwrap().stdout;
            prop_assert_eq!(String::from_utf8(printed).unwrap(), words.join("\0") + "\0");
        }
    }
}
