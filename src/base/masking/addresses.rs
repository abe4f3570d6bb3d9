//! Finds the credentials in addresses and connection strings by their position.

use std::ops::Range;

use super::secret_names::NameKind;
use super::secret_values::is_secret_value;
use super::value_extent::is_quote;
use super::value_shapes::{Evidence, JUDGED_LEN, may_be_prose};

/// Finds a URL's password, or its user if there is no password and the user looks generated. `at` is the offset after
/// `://`.
pub fn in_url(text: &[u8], at: usize) -> Option<Range<usize>> {
    let word_end = |b: &u8| b.is_ascii_whitespace() || matches!(b, b'"' | b'\'' | b'<' | b'>' | b'`' | b'\\');
    let rest = &text[at..];
    let rest = &rest[..rest.iter().take(2048).position(word_end).unwrap_or(rest.len().min(2048))];
    let authority = rest.iter().position(|b| matches!(b, b'/' | b'?' | b'#')).unwrap_or(rest.len());
    let end = match memchr::memrchr(b'@', &rest[..authority]) {
        // A password with an unescaped `@` may have a `#` or a `?` too.
        Some(end) => rest[end..]
            .split(|b| matches!(b, b'/' | b'='))
            .next()
            .and_then(|host| memchr::memrchr(b'@', host))
            .map_or(end, |last| end + last),
        None => {
            // A password with an unescaped `/`, unless a port follows the colon.
            let colon = memchr::memchr(b':', &rest[..authority])?;
            if rest[0] == b'[' || rest[colon + 1..authority].iter().all(u8::is_ascii_digit) {
                return None;
            }
            memchr::memchr(b'@', rest)?
        }
    };
    match memchr::memchr(b':', &rest[..end]) {
        // Some services take their key as the user, with any password.
        Some(colon) if colon >= 20 && Evidence::Generated.is_in(&rest[..colon]) => Some(at..at + end),
        Some(colon) => is_secret_value(b"", NameKind::Password, &rest[colon + 1..end])
            .then_some(at + colon + 1..at + end),
        None => (end >= 16 && !may_be_prose(&rest[..end])).then(|| at..at + end),
    }
}

/// Finds the password of an address without a scheme: Go's `user:…@tcp(host)`, or `user:…@host:5432`. `at` is the offset
/// of the `@`.
pub fn before_host(text: &[u8], at: usize) -> Option<Range<usize>> {
    let host = text[at + 1..]
        .iter()
        .take(JUDGED_LEN)
        .take_while(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-'));
    let (host, rest) = text[at + 1..].split_at(host.count());
    let evidence = match (host, rest) {
        (b"tcp" | b"unix" | b"cloudsql" | b"", [b'(', ..]) | (b"", [b'/', ..]) => Evidence::Any,
        // The digest of an image.
        (b"sha256", _) => return None,
        (_, [b':', b'0'..=b'9', ..] | [b'/', ..]) => Evidence::Unusual,
        _ => return None,
    };

    let login = text[..at].iter().rev().take(JUDGED_LEN).take_while(|b| {
        !b.is_ascii_whitespace() && !is_quote(**b) && (**b != b',' || evidence == Evidence::Any)
    });
    let login = at - login.count();
    let start = login + memchr::memchr(b':', &text[login..at])? + 1;
    let is_url = memchr::memmem::find(&text[login..at], b"://").is_some() || text[start] == b'\\';
    (!is_url && evidence.is_in(&text[start..at])).then_some(start..at)
}

/// Whether a copy of a secret is a URL's scheme or host, or an ordinary word in one of these, as the password `postgres` may be.
pub fn is_public_part(text: &[u8], copy: &Range<usize>) -> bool {
    const MAX_AUTHORITY: usize = 512;
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-._".contains(byte);
    let (before, after) = (&text[..copy.start], &text[copy.end..]);
    let start = copy.start - before.iter().rev().take(MAX_AUTHORITY).take_while(is_in_name).count();
    let end = copy.end + after.iter().take(MAX_AUTHORITY).take_while(is_in_name).count();

    // A random secret may be a subdomain.
    let secret = &text[copy.clone()];
    let is_whole_name =
        (start..end) == *copy && secret.iter().all(|byte| is_in_name(&byte) && !byte.is_ascii_uppercase());
    if !is_whole_name && !secret.iter().all(u8::is_ascii_lowercase) {
        return false;
    }
    if text[end..].starts_with(b"://") || text[end..].starts_with(b":\\/\\/") {
        return true;
    }

    let ends_authority = |byte: &u8| byte.is_ascii_whitespace() || b"/?#\"'".contains(byte);
    let user_len =
        text[..start].iter().rev().take(MAX_AUTHORITY).take_while(|byte| !ends_authority(byte)).count();
    let (head, user) = text[..start].split_at(start - user_len);
    let mut rest = text[end..].iter().take(MAX_AUTHORITY).take_while(|byte| !ends_authority(byte));
    (head.ends_with(b"://") || head.ends_with(b":\\/\\/"))
        && (user.is_empty() || user.ends_with(b"@"))
        && !rest.any(|byte| *byte == b'@')
}
