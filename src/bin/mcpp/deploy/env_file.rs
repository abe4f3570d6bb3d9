//! Reads the variables of a `.env` file.
//!
//! Quotes and comments work as in Compose. As in `docker run`, `$` stays text. No message quotes the file, because any line
//! may be part of a secret.

use std::path::Path;

use mcpp::base::config::source_files::read_text;

/// The contents of a file.
#[derive(Debug, Default, PartialEq)]
pub struct EnvFile {
    /// Names and values, in the file's order.
    pub variables: Vec<(String, String)>,
    /// The lines that may not do what their author expects, each after its number.
    pub notes: Vec<String>,
}

/// Reads a file. A name without a value takes mcpp's own variable.
pub fn read(path: &Path) -> Result<EnvFile, String> {
    let name = path.display();
    let text = std::fs::File::open(path)
        .and_then(read_text)
        .map_err(|cause| format!("cannot read {name}: {cause}"))?;

    let mut file =
        parse(&text, |variable| std::env::var(variable).ok()).map_err(|why| format!("{name}:{why}"))?;
    file.notes.iter_mut().for_each(|note| *note = format!("{name}:{note}"));
    if file.variables.is_empty() {
        file.notes.push(format!("{name} sets no variable"));
    }
    Ok(file)
}

fn parse(text: &str, own_variable: impl Fn(&str) -> Option<String>) -> Result<EnvFile, String> {
    let text = text.replace("\r\n", "\n");
    let mut file = EnvFile::default();
    let mut lines = text.split(['\n', '\r']).zip(1..);
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, written) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]:".contains(c)) {
            return Err(format!("{number}: write NAME=VALUE, and quote a value of several lines"));
        }

        let Some(written) = written else {
            match own_variable(name) {
                Some(value) => file.variables.push((name.to_owned(), value)),
                None => file
                    .notes
                    .push(format!("{number}: this name has no value and is not set, so it is omitted")),
            }
            continue;
        };
        let value = read_value(written, &mut lines.by_ref().map(|(line, _)| line))
            .map_err(|why| format!("{number}: {why}"))?;
        if value.contains('$') && !written.trim_start().starts_with('\'') {
            file.notes.push(format!(
                "{number}: `$` is passed on as text; put the value in single quotes if that is meant"
            ));
        }
        file.variables.push((name.to_owned(), value));
    }
    Ok(file)
}

/// Reads the text after `=`. A quoted value may continue in `next_lines`.
fn read_value<'a>(
    written: &'a str,
    next_lines: &mut dyn Iterator<Item = &'a str>,
) -> Result<String, &'static str> {
    let mut letters = written.trim_start().chars();
    let Some(quote @ ('"' | '\'')) = letters.next() else {
        return Ok(written.split(" #").next().unwrap_or_default().trim().to_owned());
    };

    let mut value = String::new();
    loop {
        match letters.next() {
            Some(letter) if letter == quote => break,
            Some('\\') if let Some(escaped) = unescape(letters.clone().next(), quote) => {
                letters.next();
                value.push(escaped);
            }
            Some(letter) => value.push(letter),
            None => {
                letters = next_lines.next().ok_or("the quote is never closed")?.chars();
                value.push('\n');
            }
        }
    }

    let rest = letters.as_str().trim_start();
    if rest.is_empty() || rest.starts_with('#') {
        Ok(value)
    } else {
        Err("text follows the closing quote; quote the whole value")
    }
}

/// The meaning of the letter after a backslash.
fn unescape(letter: Option<char>, quote: char) -> Option<char> {
    match (letter?, quote) {
        (letter, _) if letter == quote => Some(quote),
        (letter @ ('\\' | '$'), '"') => Some(letter),
        ('n', '"') => Some('\n'),
        ('r', '"') => Some('\r'),
        ('t', '"') => Some('\t'),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value_of(text: &str) -> Result<String, String> {
        Ok(parse(text, |_| Some("own".to_owned()))?.variables.remove(0).1)
    }

    #[test]
    fn usual_spellings_give_the_same_value() {
        for text in
            ["A=b=#c", "# x\r\n\r\nA=b=#c\r\n", " export A = b=#c # why", "A='b=#c' # why", "A=\"b=#c\"\rB=1"]
        {
            assert_eq!(value_of(text).unwrap(), "b=#c", "{text}");
        }
        assert_eq!(value_of("A='x\r\n# y\\n'").unwrap(), "x\n# y\\n");
        assert_eq!(value_of("A").unwrap(), "own");
    }

    #[test]
    fn mistakes_have_a_line_and_no_value() {
        for text in ["\nA hunter2", "\nA='hunter2\nB=1", "\nA='hun'ter2", "\n=hunter2"] {
            let error = value_of(text).unwrap_err();
            assert!(error.starts_with("2: ") && !error.contains("ter2"), "{error}");
        }
        assert_eq!(parse("A\nB=${A}\nC='${A}'", |_| None).unwrap().notes.len(), 2);
    }

    proptest! {
        #[test]
        fn a_json_string_is_a_value(value in "[aé '\"\\\\#=$\n\r\t]{0,12}") {
            prop_assert_eq!(value_of(&format!("A={}", serde_json::json!(value))), Ok(value));
        }

        #[test]
        fn any_text_is_read_or_refused_with_its_line(text in "[aé '\"\\\\#=\n]{0,20}") {
            prop_assert!(parse(&text, |_| None).err().is_none_or(|error| error.starts_with(char::is_numeric)));
        }
    }
}
