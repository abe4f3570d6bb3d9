//! Masks values from variables and secret files in displayed text. Responses may echo them, and URL paths may contain
//! them.

use std::sync::{LazyLock, PoisonError, RwLock};

use regex::{Captures, Regex};

use crate::base::sorting::SharedSort as _;

/// Minimum length for substring masking. Shorter values occur in ordinary text.
const MIN_LEN: usize = 8;

/// Shorter values are not masked even if they are known to be secret.
const MIN_SECRET_LEN: usize = 4;

/// Length from which a part of a URL counts as a token, whatever characters it has.
const TOKEN_LEN: usize = 20;

/// Limit on the tokens masked in one URL of a file. Each costs a pass over the URL.
const MAX_TOKENS: usize = 32;

/// Replacement for a masked value.
const STARS: &str = "***";

/// Authorization schemes that precede credentials.
const SCHEMES: [&str; 2] = ["Bearer ", "Basic "];

/// Substrings that mark a header or parameter name as a credential.
const CREDENTIALS: [&str; 10] =
    ["_pwd", "auth", "cookie", "credential", "key", "pass", "secret", "session", "signature", "token"];

static VALUES: RwLock<Vec<String>> = RwLock::new(Vec::new());

/// Registers a value to be masked. Short values are masked as separate words only, and only if they are known to be secret.
pub fn add(value: &str, is_secret: bool) {
    let shortest = if is_secret { MIN_SECRET_LEN } else { MIN_LEN };
    let mut values = VALUES.write().unwrap_or_else(PoisonError::into_inner);
    // As it appears in JSON.
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    for text in [value, &escaped].into_iter().chain(tokens(value)) {
        if text.len() >= shortest && !values.iter().any(|known| known == text) {
            values.push(text.to_owned());
        }
    }
    // Longest first: one value may contain another.
    values.shared_sort_by_key(|value| std::cmp::Reverse(value.len()));
}

/// Stops masking a value that has been replaced.
pub fn remove(value: &str) {
    VALUES.write().unwrap_or_else(PoisonError::into_inner).retain(|known| known != value);
}

/// Whether a header or parameter of this name holds credentials.
pub fn is_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "sig" || CREDENTIALS.iter().any(|part| name.contains(part))
}

/// Parts of a URL that look like tokens, such as those of a webhook. Host and ordinary path segments stay readable.
pub fn tokens(address: &str) -> impl Iterator<Item = &str> {
    let (_, rest) = address.split_once("://").unwrap_or_default();
    let is_token = |part: &&str| {
        let mixed = part.contains(|c: char| c.is_ascii_digit()) && part.contains(|c: char| c.is_alphabetic());
        part.len() >= TOKEN_LEN || (part.len() >= MIN_LEN && mixed)
    };
    // The first part is the host.
    rest.split(['/', '?', '&', '=', '#']).skip(1).filter(is_token)
}

/// Masks registered values and authorization credentials.
pub fn mask(text: &str) -> String {
    let mut text = text.to_owned();
    for value in VALUES.read().unwrap_or_else(PoisonError::into_inner).iter() {
        text = if value.len() < MIN_LEN { mask_word(&text, value) } else { text.replace(value, STARS) };
    }
    for scheme in SCHEMES {
        let mut from = 0;
        while let Some(at) = text[from..].find(scheme).map(|at| from + at + scheme.len()) {
            let is_end = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | ',' | ';' | '}' | ')');
            let end = text[at..].find(is_end).map_or(text.len(), |length| at + length);
            text.replace_range(at..end, STARS);
            from = at + STARS.len();
        }
    }
    text
}

/// Masks the credentials and URL tokens that are written out in a configuration file. All offsets stay the same.
pub fn mask_source(text: &str) -> String {
    static LITERALS: LazyLock<Regex> = LazyLock::new(|| {
        let key = "(?i:pas+word|bearer|client[._-]secret|secret_access_key|session_token|authorization|(?:api|pagerduty|routing)[_-]key)";
        let value = r#""(?:\\.|[^"\\\r\n])*"|'[^\r\n']*'|[^\s,{}][^\r\n,}]*"#;
        let pattern = format!(r#"({key}["']? *: *)({value})|https?://[^\s"',$\{{}}]+"#);
        Regex::new(&pattern).expect("the pattern is valid")
    });
    let stars = |secret: &str| "*".repeat(secret.len());
    let masked = LITERALS.replace_all(text, |found: &Captures<'_>| match found.get(2) {
        Some(value) if value.as_str().contains("${") || value.len() < MIN_SECRET_LEN => found[0].to_owned(),
        Some(value) => format!("{}{}", &found[1], stars(value.as_str())),
        None => tokens(&found[0])
            .take(MAX_TOKENS)
            .fold(found[0].to_owned(), |url, token| url.replace(token, &stars(token))),
    });
    masked.into_owned()
}

/// Masks a value where it is a separate word.
fn mask_word(text: &str, word: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(word) {
        let end = at + word.len();
        let before = rest[..at].chars().next_back().or(out.chars().next_back());
        let is_part = [before, rest[end..].chars().next()].into_iter().flatten().any(char::is_alphanumeric);
        out.push_str(&rest[..at]);
        out.push_str(if is_part { word } else { STARS });
        rest = &rest[end..];
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_credentials_in_a_file_are_masked_in_place() {
        for (text, shown) in [
            (r#"{"password": "a\"é", "to": "b"}"#, r#"{"password": *******, "to": "b"}"#),
            ("{api_key: abcd, bearer: '${TOKEN}'}", "{api_key: ****, bearer: '${TOKEN}'}"),
            ("url: http://host/services/T0AB1CD2E/{tool}", "url: http://host/services/*********/{tool}"),
        ] {
            assert_eq!(mask_source(text), shown);
        }
    }

    #[test]
    fn registered_values_are_masked() {
        ["s3cr3t-of-this-test", "s3cr3t-of-this-test-and-more", "short"]
            .iter()
            .for_each(|value| add(value, false));
        add("pin:7", true);
        add("say \"s3cr3t\"", true);
        add("https://hooks.test/services/T0AB1CD2E/abcdefghijklmnopqrstuv?x=1", false);
        for (text, shown) in [
            ("/v1/s3cr3t-of-this-test/in", "/v1/***/in"),
            ("s3cr3t-of-this-test-and-more", "***"),
            ("short, and nothing else", "short, and nothing else"),
            (r#"{"got":"Bearer abc.def","and":"Basic Ym9i"}"#, r#"{"got":"Bearer ***","and":"Basic ***"}"#),
            ("Bearer ", "Bearer ***"),
            ("pin:7, pin:71 and spin:7", "***, pin:71 and spin:7"),
            (r#"{"got":"say \"s3cr3t\""}"#, r#"{"got":"***"}"#),
            ("/services/T0AB1CD2E/abcdefghijklmnopqrstuv", "/services/***/***"),
        ] {
            assert_eq!(mask(text), shown);
        }
    }
}
