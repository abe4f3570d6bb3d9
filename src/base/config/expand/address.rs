//! Percent-encoding of values in URLs.
//!
//! * A leading value is itself a URL, so only its braces are encoded: `${URL}/in`.
//! * Existing percent-encoding (`%41`) is kept.
//! * In user names, passwords and query parameters (`?key=${KEY}`) delimiters are encoded too.
//! * A value that is the whole URL may name fields, except in its credentials.

use super::TextPiece;
use crate::base::config::secret_masking::is_credential;
use crate::base::config::variables::is_template;

/// Prefixes of URLs.
const SCHEMES: [&str; 4] = ["http://", "https://", "socks5://", "socks5h://"];

/// Characters, besides letters and digits, that are not encoded.
const PLAIN: &[u8] = b"-._~";
const PATH: &[u8] = b"-._~/:@!$&'()*+,;=";
const QUERY: &[u8] = b"-._~/:@!$&'()*+,;=?";
const PARAMETER: &[u8] = b"-._~/:@!$'()*,?=";

/// Percent-encodes the substituted values if the text is a URL.
pub(super) fn escape(pieces: &mut [TextPiece]) {
    let whole: String = pieces.iter().map(|piece| piece.text.as_str()).collect();
    let is_prose = |piece: &TextPiece| piece.variable.is_none() && piece.text.contains(char::is_whitespace);
    if pieces.len() < 2
        || !SCHEMES.iter().any(|scheme| whole.starts_with(scheme))
        || pieces.iter().any(is_prose)
    {
        return;
    }
    let mut before = String::new();
    for at in 0..pieces.len() {
        // Only literal text delimits URL components.
        let literals = pieces[at + 1..].iter().filter(|piece| piece.variable.is_none());
        let after: String = literals.map(|piece| piece.text.as_str()).collect();
        let piece = &mut pieces[at];
        if piece.variable.is_some() {
            let escaped = escaped(&before, &piece.text, &after);
            let offset = piece.offsets.first().copied().unwrap_or_default();
            piece.offsets = vec![offset; escaped.len()];
            piece.text = escaped;
        }
        before.push_str(&piece.text);
    }
}

/// Encodes the braces in the credentials of a value that is a whole URL, so that they name no field.
pub(super) fn escape_credentials(url: &mut TextPiece) {
    if url.variable.is_none() || !is_template(&url.text) {
        return;
    }
    let Some((scheme, rest)) = url.text.split_once("://") else { return };
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let (user, rest) = rest.split_at(authority.rfind('@').unwrap_or(0));
    let mut text = format!("{scheme}://{}", escape_braces(user));
    for part in rest.split_inclusive(['?', '&']) {
        match part.split_once('=') {
            Some((name, value)) if is_credential(name) && has_brace_in_word(value) => {
                text += &escape_braces(part)
            }
            _ => text += part,
        }
    }
    url.offsets.resize(text.len(), url.offsets[0]);
    url.text = text;
}

/// Distinguishes a generated secret, `a7{x}9b`, from a template such as `mcp-{deployment}`.
fn has_brace_in_word(value: &str) -> bool {
    value
        .as_bytes()
        .windows(2)
        .any(|pair| matches!(pair, [byte, b'{'] | [b'}', byte] if byte.is_ascii_alphanumeric()))
}

fn escape_braces(text: &str) -> String {
    text.replace('{', "%7B").replace('}', "%7D")
}

/// Encodes a value for its position between `before` and `after`.
fn escaped(before: &str, value: &str, after: &str) -> String {
    let Some((_, before)) = before.split_once("://") else {
        // Braces are invalid in URLs, and would name a field here.
        return escape_braces(value);
    };
    if before.contains('?') {
        return encode_except(value, if before.ends_with('=') { PARAMETER } else { QUERY });
    }
    if before.contains('/') {
        // A value at the end of the path may include the query.
        let ends = after.is_empty() || after.starts_with('&');
        return encode_except(value, if ends { QUERY } else { PATH });
    }
    let host = after.find(['/', '?']).unwrap_or(after.len());
    if !after[..host].contains('@') {
        return value.to_owned();
    }
    match value.split_once(':') {
        Some((user, password)) if before.is_empty() && after.starts_with('@') => {
            format!("{}:{}", encode_except(user, PLAIN), encode_except(password, PLAIN))
        }
        _ => encode_except(value, PLAIN),
    }
}

/// Encodes all bytes except letters, digits, `allowed` and existing percent-encoding.
fn encode_except(value: &str, allowed: &[u8]) -> String {
    crate::base::lexer::percent::encode_unless(value, |at, byte| {
        let digits = value.as_bytes().get(at + 1..at + 3);
        let is_escape = byte == b'%' && digits.is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit));
        byte.is_ascii_alphanumeric() || allowed.contains(&byte) || is_escape
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_encoded_for_their_position() {
        for (before, value, behind, expected) in [
            ("", "https://h:9/a?b=c#d", "/in", "https://h:9/a?b=c#d"),
            ("", "https://h/{x}", "/in", "https://h/%7Bx%7D"),
            ("https://", "h-1.example:9200", "/in", "h-1.example:9200"),
            ("https://elastic:", "p@s/s#w:o?r%d{}", "@h:9200", "p%40s%2Fs%23w%3Ao%3Fr%25d%7B%7D"),
            ("https://elastic:", "p%40ss", "@h:9200", "p%40ss"),
            ("https://", "me:p:w", "@h", "me:p%3Aw"),
            ("https://h/", "a/b c{d}", "/in", "a/b%20c%7Bd%7D"),
            ("https://h/", "a?b", "/in", "a%3Fb"),
            ("https://h/", "in?k=1&l=2", "", "in?k=1&l=2"),
            ("https://h/in?key=", "a&b+c/d==#é", "", "a%26b%2Bc/d==%23%C3%A9"),
            ("https://h/in?", "k=1&l=2", "", "k=1&l=2"),
        ] {
            assert_eq!(escaped(before, value, behind), expected, "{before}[{value}]{behind}");
        }
    }
}
