//! Judges how much a name says about its value.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use super::value_shapes::{Evidence, is_among};

/// How much a name says about its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    /// One of the user's `names`.
    Own,
    /// A strong name whose value a person may have chosen.
    Password,
    /// Any value that is assigned to it is a secret: `token`, `api_key`.
    Strong,
    /// It often names a secret: `MAPS_KEY`, `auth`, `TOKEN_STAGING`, `?key=`.
    Weak,
    /// It more often names a hash or an id: `key` alone.
    Common,
}

impl NameKind {
    /// Whether an assigned value needs no evidence.
    pub fn is_strong(self) -> bool {
        !matches!(self, NameKind::Weak | NameKind::Common)
    }

    /// What a value must look like otherwise.
    pub fn to_evidence(self) -> Evidence {
        match self {
            NameKind::Own | NameKind::Password => Evidence::Unusual,
            NameKind::Strong | NameKind::Weak => Evidence::Generated,
            NameKind::Common => Evidence::MixedCase,
        }
    }
}

/// The last words of weak names.
pub const WEAK_WORDS: &[&str] = &[
    "key",
    "keys",
    "pat",
    "auth",
    "authz",
    "authn",
    "authentication",
    "cred",
    "creds",
    "psk",
    "hmac",
    "verifier",
    "salt",
];

/// Parameters that are secrets only in the query of an address.
pub const PARAMETERS: &[&str] = &["code", "appid", "ticket"];

/// Words that make a key one for looking things up, or a public one.
const OPEN_KEYS: &[&str] = &[
    "cache",
    "idempotency",
    "partition",
    "sort",
    "range",
    "row",
    "object",
    "routing",
    "dedup",
    "dedupe",
    "lock",
    "shard",
    "foreign",
    "unique",
    "public",
    "pub",
    "publishable",
    "site",
    "host",
    "websocket",
    "project",
    "issue",
    "message",
    "group",
    "file",
    "correlation",
];

/// Last words that make a name that of a fact about a secret.
const DESCRIPTIONS: &[&str] = &[
    "id",
    "ids",
    "uuid",
    "jti",
    "kid",
    "name",
    "names",
    "type",
    "kind",
    "file",
    "path",
    "dir",
    "url",
    "uri",
    "endpoint",
    "arn",
    "ref",
    "version",
    "hash",
    "sha",
    "sha1",
    "sha256",
    "md5",
    "digest",
    "checksum",
    "fingerprint",
    "thumbprint",
    "prefix",
    "user",
    "username",
    "client",
    "request",
    "session",
    "trace",
    "error",
    "exception",
    "algorithm",
    "method",
    "provider",
];

/// Suffixes of secret names, in lower case and without `_`, `-` and dots.
pub const SUFFIXES: &[&str] = &[
    "password",
    "passwd",
    "passphrase",
    "passwords",
    "pwd",
    "pswd",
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
pub const WORDS: &[&str] = &["pass", "pw", "jwt", "sig"];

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
    "firsttoken",
    "publickeytoken",
    "paginationtoken",
    "resumetoken",
    "idempotencytoken",
    "functionsignature",
    "methodsignature",
    "typesignature",
    "callsignature",
    "toolsignature",
];

/// Words that may follow a secret suffix: `password_hash`, `token_value`, `secret_b64`.
const TAILS: &[&str] = &[
    "hash",
    "value",
    "plain",
    "plaintext",
    "base64",
    "b64",
    "text",
    "str",
    "string",
    "raw",
    "confirm",
    "confirmation",
    "old",
    "new",
];

/// Lower-case prefilter literals for the secret names that [`is_secret_key`] does not cover.
pub const LITERALS: &[&str] = &[
    "pass",
    "pw",
    "pswd",
    "secret",
    "token",
    "authorization",
    "credential",
    "cookie",
    "sig",
    "jwt",
    "psk",
    "masterauth",
];

/// Whether the word `key` is part of a secret name if it follows `before`, with any separators: `private.`, `API__`.
pub fn is_secret_key(before: &[u8]) -> bool {
    let letters = before.iter().rev().take(MAX_NAME_LEN).filter(|b| b.is_ascii_alphanumeric());
    let last = letters.clone().next().map(u8::to_ascii_lowercase);
    let mut kinds = SUFFIXES.iter().filter_map(|suffix| suffix.strip_suffix("key"));
    kinds.any(|kind| {
        kind.bytes().next_back() == last
            && letters.clone().take(kind.len()).map(u8::to_ascii_lowercase).eq(kind.bytes().rev())
    })
}

/// Lower-cases a name and removes `_`, `-`, dots and trailing digits.
pub fn normalize(name: &str) -> String {
    let letters: String =
        name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
    letters.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned()
}

/// Longer names are ignored.
const MAX_NAME_LEN: usize = 128;

/// Maximum number of name characters scanned on each side of a literal.
pub const MAX_NAME_SCAN: usize = 64;

/// Whether a byte may be part of a name.
pub fn is_name_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.')
}

/// The name that a literal is part of.
pub fn name_around(text: &[u8], literal: Range<usize>) -> Range<usize> {
    let before = text[..literal.start].iter().rev().take(MAX_NAME_SCAN);
    let start = literal.start - before.take_while(|b| is_name_byte(**b)).count();
    let after = text[literal.end..].iter().take(MAX_NAME_SCAN);
    let end = literal.end + after.take_while(|b| is_name_byte(**b)).count();
    // A full stop or a dash at the end belongs to the sentence.
    let trimmed = text[literal.end..end].iter().rev().take_while(|b| matches!(**b, b'.' | b'-')).count();
    start..end - trimmed
}

/// Whether a literal starts a word that another word follows, as in `token refreshed`. Nothing is assigned to it.
pub fn is_in_sentence(text: &[u8], literal: &Range<usize>) -> bool {
    let rest = text[literal.end..].iter().take(MAX_NAME_SCAN).take_while(|b| b.is_ascii_alphabetic()).count();
    matches!(text[..literal.start].last(), None | Some(b' ' | b'"'))
        && text[literal.start].is_ascii_alphabetic()
        && matches!(text[literal.end + rest..], [b' ', next, ..] if next.is_ascii_alphabetic())
}

/// Whether a literal is in one of the names that only look secret. MCP's requests are full of `progressToken`.
pub fn is_exception(text: &[u8], literal: &Range<usize>) -> bool {
    is_among(&text[name_around(text, literal.clone())], EXCEPTIONS)
}

/// The word that one blank separates from the offset `at`.
pub fn word_before(text: &[u8], at: usize) -> &[u8] {
    let before = text[..at].strip_suffix(b" ").unwrap_or_default();
    &before[before.len()
        - before.iter().rev().take(MAX_NAME_SCAN).take_while(|b| b.is_ascii_alphanumeric()).count()..]
}

/// Judges a name in a text, together with the word before it: `API key`, `cache key`, `next page token`.
pub fn kind_in_text(text: &[u8], range: &Range<usize>) -> Option<NameKind> {
    let name = &text[range.clone()];
    // `go test` reports `--- PASS: TestLogin`, and an ARN has `ACCOUNT:secret:NAME`.
    let is_in_arn = name == b"secret"
        && text[..range.start]
            .last_chunk::<13>()
            .is_some_and(|[account @ .., colon]| *colon == b':' && account.iter().all(u8::is_ascii_digit));
    if is_in_arn || text[..range.end].ends_with(b"--- PASS") {
        return None;
    }

    let is_parameter = matches!(text[..range.start].last(), Some(b'?' | b'&'));
    let alone = kind_of(name);
    if is_parameter && (alone == Some(NameKind::Common) || is_among(name, PARAMETERS)) {
        return Some(NameKind::Weak);
    }

    // In `loading page token=…`, the word is not part of the name.
    let word = word_before(text, range.start);
    if word.is_empty()
        || !name.iter().all(u8::is_ascii_alphabetic)
        || alone?.is_strong() && text.get(range.end) == Some(&b'=')
    {
        return alone;
    }
    match kind_of(&text[range.start - word.len() - 1..range.end]) {
        // Most words before a name do not qualify it.
        Some(NameKind::Weak)
            if !is_among(
                word,
                &["license", "licence", "subscription", "service", "admin", "app", "with", "using"],
            ) =>
        {
            alone
        }
        // Facebook's page tokens are secrets.
        None if word == b"page"
            && !is_among(word_before(text, range.start - "page ".len()), &["next", "with"]) =>
        {
            alone
        }
        together => together,
    }
}

/// Whether a text has any part of a secret's name. It errs on the safe side.
pub fn mentions_secret(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    LITERALS.iter().chain(&["key", "auth", "session"]).any(|part| text.contains(part))
}

/// Judges a name by itself.
pub fn kind_of(name: &[u8]) -> Option<NameKind> {
    if name.len() > MAX_NAME_LEN {
        return None;
    }

    let has = |part: &str| name.windows(part.len()).any(|found| found.eq_ignore_ascii_case(part.as_bytes()));
    if is_secret(name) {
        return Some(if has("pass") || has("pw") || has("pswd") {
            NameKind::Password
        } else {
            NameKind::Strong
        });
    }

    let last = last_word(name);
    if is_among(
        last,
        &[
            "requirepass",
            "masterauth",
            "psk",
            "storepass",
            "keypass",
            "dbpass",
            "pgpass",
            "rootpw",
            "bindpw",
            "passcode",
            "userpass",
            "userpwd",
        ],
    ) {
        return Some(NameKind::Password);
    }

    let front = without_last_word(name);
    if is_among(last, &["key", "keys"]) {
        return match last_word(front) {
            [] if !name.starts_with(b"-") => Some(NameKind::Common),
            kind if is_among(kind, OPEN_KEYS) => None,
            _ => Some(NameKind::Weak),
        };
    }

    // `GITHUB_TOKEN_READ_ONLY`, `SecretString`
    let has_inner_secret = is_secret(front) || is_secret(without_last_word(front));
    let is_key = last.len() > 3
        && last[last.len() - 3..].eq_ignore_ascii_case(b"key")
        && !is_among(&last[..last.len() - 3], OPEN_KEYS);
    let is_weak = is_key || is_among(last, WEAK_WORDS) || is_among(last, &["tokens"]) || has("secret_id");
    (is_weak || has_inner_secret && !describes_secret(last)).then_some(NameKind::Weak)
}

/// Whether a name is that of a fact about a secret, such as its id or its hash.
pub fn describes_secret(name: &[u8]) -> bool {
    is_among(name, DESCRIPTIONS) || is_among(last_word(name), DESCRIPTIONS)
}

/// Whether the value of a name may be a user and a password.
pub fn names_login(name: &[u8]) -> bool {
    is_among(last_word(name), &["auth", "cred", "creds", "credential", "credentials"])
}

fn without_last_word(name: &[u8]) -> &[u8] {
    let name = without_digits(name);
    let front = &name[..name.len() - last_word(name).len()];
    &front[..front.iter().rposition(u8::is_ascii_alphanumeric).map_or(0, |at| at + 1)]
}

/// Whether a name is a strong one.
fn is_secret(name: &[u8]) -> bool {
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
    let whole = &letters[..len];
    let letters = without_digits(&letters[..len]);
    let front =
        |tail: &&str| letters.strip_suffix(tail.as_bytes()).or_else(|| whole.strip_suffix(tail.as_bytes()));
    let letters = TAILS.iter().filter_map(front).find(|front| !front.is_empty()).unwrap_or(letters);

    // An exception starts with a word, so `developer_token` is no `per_token`.
    let applies = |exception: &&str| {
        letters.ends_with(exception.as_bytes())
            && (last_word(without_last_word(name)).len() + "token".len() <= exception.len())
    };
    if EXCEPTIONS.iter().any(applies) {
        return false;
    }
    SUFFIXES.iter().any(|end| letters.ends_with(end.as_bytes())) || is_among(last_word(name), WORDS)
}

/// Whether the last two letters are those of a secret name or of one of [`TAILS`]. This rules out most names at once.
fn may_end_like_secret(name: &[u8]) -> bool {
    #[inline]
    fn ending(name: &[u8]) -> u32 {
        let letters =
            name.iter().rev().filter(|b| b.is_ascii_alphanumeric()).skip_while(|b| b.is_ascii_digit());
        letters.take(2).fold(0, |all, letter| all << 8 | u32::from(letter.to_ascii_lowercase()))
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
    let digits = name.iter().rev().take_while(|b| b.is_ascii_digit() || **b == b'_').count();
    &name[..name.len() - digits]
}

/// The last word of a name, split at `_`, `-`, blanks, dots and camel-case boundaries.
fn last_word(name: &[u8]) -> &[u8] {
    let name = without_digits(name);
    let separator = name.iter().rposition(|b| matches!(b, b'_' | b'-' | b'.' | b' ')).map_or(0, |at| at + 1);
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
            "developer_token",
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
