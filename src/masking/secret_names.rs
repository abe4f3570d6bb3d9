//! Names whose values are secret.

use std::collections::BTreeSet;
use std::sync::LazyLock;

/// Suffixes of secret names, in lower case and without `_`, `-` and dots.
pub const SUFFIXES: &[&str] = &[
    "password",
    "passwd",
    "passphrase",
    "passwords",
    "pwd",
    "secret",
    "secrets",
    "token",
    "accesstokens",
    "refreshtokens",
    "apikey",
    "apikeys",
    "accesskey",
    "secretkey",
    "privatekey",
    "signingkey",
    "encryptionkey",
    "masterkey",
    "sharedkey",
    "accountkey",
    "authkey",
    "clientkey",
    "sessionkey",
    "secretkeybase",
    "accesskeyid",
    "authorization",
    "credential",
    "credentials",
    "cookie",
    "signature",
];

/// These match only as a whole last word, because longer words such as `bypass` end in them too.
pub const WORDS: &[&str] = &["pass", "jwt", "sig"];

/// Suffixes that look secret but are not: paging, progress, parsers.
const EXCEPTIONS: &[&str] = &[
    "progresstoken",
    "pagetoken",
    "nexttoken",
    "continuationtoken",
    "cancellationtoken",
    "canceltoken",
    "synctoken",
    "unexpectedtoken",
    "maxtoken",
    "stoptoken",
    "eostoken",
    "bostoken",
    "padtoken",
    "pertoken",
    "functionsignature",
    "methodsignature",
    "typesignature",
    "callsignature",
    "toolsignature",
];

/// Words that may follow a secret suffix: `password_hash`, `token_value`, `secret_b64`.
const TAILS: &[&str] = &["hash", "value", "plain", "plaintext", "base64", "b64", "text"];

/// Lower-case prefilter literals for the secret names that [`is_secret_key`] does not cover.
pub const LITERALS: &[&str] =
    &["pass", "pwd", "secret", "token", "authorization", "credential", "cookie", "sig", "jwt"];

/// Whether the word `key` is part of a secret name if it follows `before`, with any separators: `private.`, `API__`.
pub fn is_secret_key(before: &[u8]) -> bool {
    let letters = before.iter().rev().take(MAX_NAME_LEN).filter(|b| b.is_ascii_alphanumeric());
    let mut kinds = SUFFIXES.iter().filter_map(|suffix| suffix.strip_suffix("key"));
    kinds.any(|kind| letters.clone().take(kind.len()).map(u8::to_ascii_lowercase).eq(kind.bytes().rev()))
}

/// Lower-cases a name and removes `_`, `-`, dots and trailing digits.
pub fn normalize(name: &str) -> String {
    let letters: String =
        name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
    letters.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned()
}

/// Longer names are ignored.
const MAX_NAME_LEN: usize = 128;

/// Whether the value of this name is a secret.
pub fn is_secret(name: &[u8]) -> bool {
    if name.len() > MAX_NAME_LEN || !may_end_like_secret(name) || !name.is_ascii() {
        return false;
    }
    let mut letters = [0; MAX_NAME_LEN];
    let mut len = 0;
    for byte in name.iter().filter(|b| b.is_ascii_alphanumeric()) {
        letters[len] = byte.to_ascii_lowercase();
        len += 1;
    }
    // A tail may end in digits itself.
    let (whole, letters) = (&letters[..len], without_digits(&letters[..len]));
    let front =
        |tail: &&str| letters.strip_suffix(tail.as_bytes()).or_else(|| whole.strip_suffix(tail.as_bytes()));
    let letters = TAILS.iter().filter_map(front).find(|front| !front.is_empty()).unwrap_or(letters);
    if EXCEPTIONS.iter().any(|not| letters.ends_with(not.as_bytes())) {
        return false;
    }
    let word = last_word(name);
    SUFFIXES.iter().any(|end| letters.ends_with(end.as_bytes()))
        || WORDS.iter().any(|secret| word.eq_ignore_ascii_case(secret.as_bytes()))
}

/// Whether the last three letters are those of a secret name or of one of [`TAILS`]. This rules out most names at once.
fn may_end_like_secret(name: &[u8]) -> bool {
    #[inline]
    fn ending(name: &[u8]) -> u32 {
        let letters =
            name.iter().rev().filter(|b| b.is_ascii_alphanumeric()).skip_while(|b| b.is_ascii_digit());
        letters.take(3).fold(0, |all, letter| all << 8 | u32::from(letter.to_ascii_lowercase()))
    }
    static ENDINGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
        let with_tails =
            SUFFIXES.iter().flat_map(|name| TAILS.iter().map(move |tail| format!("{name}{tail}")));
        let names = SUFFIXES.iter().chain(WORDS).map(|name| (*name).to_owned()).chain(with_tails);
        Vec::from_iter(names.map(|name| ending(name.as_bytes())).collect::<BTreeSet<_>>())
    });
    ENDINGS.contains(&ending(name))
}

fn without_digits(name: &[u8]) -> &[u8] {
    let digits = name.iter().rev().take_while(|b| b.is_ascii_digit()).count();
    &name[..name.len() - digits]
}

/// The last word of a name, split at `_`, `-`, dots and camel-case boundaries.
fn last_word(name: &[u8]) -> &[u8] {
    let name = without_digits(name);
    let separator = name.iter().rposition(|b| matches!(b, b'_' | b'-' | b'.')).map_or(0, |at| at + 1);
    let word = &name[separator..];
    let capital = word.windows(2).rposition(|two| two[0].is_ascii_lowercase() && two[1].is_ascii_uppercase());
    &word[capital.map_or(0, |at| at + 1)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_suffix_is_secret_with_every_tail() {
        for (suffix, tail) in
            SUFFIXES.iter().flat_map(|suffix| TAILS.iter().chain(&["", "2"]).map(move |tail| (suffix, tail)))
        {
            assert!(is_secret(format!("DB_{suffix}_{tail}").as_bytes()), "{suffix} {tail}");
        }
    }

    #[test]
    fn secret_names_are_distinguished_from_similar_names() {
        for name in [
            "password",
            "DB_PASSWORD",
            "spring.datasource.password",
            "userPassword",
            "passwd",
            "db_pass",
            "dbPass",
            "PASS",
            "api_key",
            "apiKey",
            "X-API-Key",
            "OPENAI_API_KEY",
            "token",
            "access_token",
            "accessToken",
            "refresh-token",
            "Authorization",
            "proxy-authorization",
            "client_secret",
            "aws_secret_access_key",
            "AWS_ACCESS_KEY_ID",
            "private_key",
            "password2",
            "password_hash",
            "credentials",
            "set-cookie",
            "jwt",
            "X-Amz-Signature",
            "sig",
            "_authToken",
            "secrets",
        ] {
            assert!(is_secret(name.as_bytes()), "{name}");
        }
        for name in [
            "key",
            "max_tokens",
            "tokens",
            "prompt_tokens",
            "progressToken",
            "next_page_token",
            "tokenizer",
            "author",
            "bypass",
            "compass",
            "passed",
            "secretary",
            "monkey",
            "token_count",
            "keyboard",
            "path",
            "signatures",
            "signal",
            "auth",
            "user",
            "token_type",
            "expires_in",
            "cookies_enabled",
        ] {
            assert!(!is_secret(name.as_bytes()), "{name}");
        }
    }
}
