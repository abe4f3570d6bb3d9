//! The rules that detect secrets in unescaped text.
//!
//! * Every built-in rule has prefilter literals; text without any of them is skipped.
//! * A rule matches only the secret, so surrounding names, schemes and users stay readable.

use std::ops::{ControlFlow, Range};

use regex::bytes::Regex;

use super::literal_index::LiteralIndex;
use super::secret_names;
use super::secret_values::{
    Mask, ValueExtents, find_value, in_pem, in_url, is_in_sentence, looks_generated, name_around,
};
use crate::lexer::ansi::ESC;

/// Flags for the rules that a literal triggers.
const TOKEN: u8 = 1;
const NAME: u8 = 1 << 1;
const URL: u8 = 1 << 2;
const CUSTOM: u8 = 1 << 3;
const SCHEME: u8 = 1 << 4;
const PEM: u8 = 1 << 5;
/// Escapes may hide letters or slashes, so the unescaped text must be checked.
const ESCAPE: u8 = 1 << 6;
/// Marks literals that are common in ordinary text, so they count only in the right context.
const IN_CONTEXT: u8 = 1 << 7;
const KEY: u8 = NAME | IN_CONTEXT;
const TWILIO: u8 = TOKEN | IN_CONTEXT;

/// Tokens that are recognised by their format alone. The trailing comments name the issuers.
const TOKENS: &str = concat!(
    r"(?-u)\b(?:",
    r"sk-[A-Za-z0-9_-]{16,}", // OpenAI, Anthropic and compatible APIs
    r"|[srp]k_(?:live|test)_[A-Za-z0-9]{10,}|whsec_[A-Za-z0-9+/=]{16,}", // Stripe
    r"|gh[pousr]_[A-Za-z0-9]{16,}|github_pat_[A-Za-z0-9_]{20,}", // GitHub
    r"|gl(?:pat|dt|rt|cbt|ptt|ft|soat)-[A-Za-z0-9_.-]{16,}", // GitLab
    r"|(?:AKIA|ASIA|ABIA|ACCA)[A-Z0-9]{16}\b", // AWS
    r"|AIza[A-Za-z0-9_-]{30,}|ya29\.[A-Za-z0-9_-]{20,}|GOCSPX-[A-Za-z0-9_-]{20,}", // Google
    r"|xox[a-z]-[A-Za-z0-9-]{10,}|xapp-[A-Za-z0-9-]{10,}", // Slack
    r"|hooks\.slack\.com/(?:services|workflows)/[A-Za-z0-9/]{16,}", // Slack web hooks
    r"|eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}(?:\.[A-Za-z0-9_-]*){0,3}", // JSON Web Tokens
    r"|npm_[A-Za-z0-9]{20,}|pypi-[A-Za-z0-9_-]{20,}|dckr_(?:pat|oat)_[A-Za-z0-9_-]{20,}", // package registries
    r"|hf_[A-Za-z0-9]{20,}|r8_[A-Za-z0-9]{20,}|gsk_[A-Za-z0-9]{20,}|xai-[A-Za-z0-9]{20,}|pplx-[A-Za-z0-9]{20,}", // models
    r"|SG\.[A-Za-z0-9_-]{16,}\.[A-Za-z0-9_-]{16,}|key-[0-9a-f]{32}\b", // SendGrid, Mailgun
    r"|do[opr]_v1_[a-f0-9]{32,}|dapi[a-f0-9]{32}|sh(?:pat|pca|ppa|pss)_[a-fA-F0-9]{32}", // DigitalOcean, Databricks, Shopify
    r"|hv[sbr]\.[A-Za-z0-9_-]{20,}|AGE-SECRET-KEY-1[A-Z0-9]{40,}|ATATT3[A-Za-z0-9_=-]{20,}", // Vault, age, Atlassian
    r"|lin_api_[A-Za-z0-9]{20,}|ntn_[A-Za-z0-9]{20,}|tvly-[A-Za-z0-9-]{16,}|AC[a-f0-9]{32}\b", // Linear, Notion, Tavily, Twilio
    r"|[0-9]{8,10}:AA[A-Za-z0-9_-]{32,}", // Telegram bots
    r")",
);

/// The prefilter literals for [`TOKENS`]. Every match must contain one, except for [`TWILIO`].
const TOKEN_LITERALS: &[&str] = &[
    "sk-",
    "sk_",
    "rk_",
    "pk_",
    "whsec_",
    "ghp_",
    "gho_",
    "ghu_",
    "ghs_",
    "ghr_",
    "github_pat_",
    "glpat-",
    "gldt-",
    "glrt-",
    "glcbt-",
    "glptt-",
    "glft-",
    "glsoat-",
    "akia",
    "asia",
    "abia",
    "acca",
    "aiza",
    "ya29.",
    "gocspx-",
    "xox",
    "xapp-",
    "hooks.slack",
    "eyj",
    "npm_",
    "pypi-",
    "dckr_",
    "hf_",
    "r8_",
    "gsk_",
    "xai-",
    "pplx-",
    "sg.",
    "key-",
    "doo_v1",
    "dop_v1",
    "dor_v1",
    "dapi",
    "shpat_",
    "shpca_",
    "shppa_",
    "shpss_",
    "hvs.",
    "hvb.",
    "hvr.",
    "age-secret",
    "atatt3",
    "lin_api_",
    "ntn_",
    "tvly-",
    ":aa",
];

/// The result of the prefilter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretHint {
    /// No literal matched.
    None,
    /// Only escapes matched, which may hide a literal.
    Escapes,
    /// The text may contain a secret.
    Some,
}

/// A user's regular expression.
pub struct CustomPattern {
    /// The compiled expression.
    pub regex: Regex,
    /// Every match has one of these, which no encoder escapes. Without any, every text is searched.
    pub literals: Vec<String>,
}

/// The rules of one `redact`.
pub struct SecretPatterns {
    literals: LiteralIndex<u8>,
    tokens: Regex,
    schemes: Regex,
    email: Option<Regex>,
    patterns: Vec<Regex>,
    /// Whether one of them has no literals.
    searches_all: bool,
    names: Vec<String>,
}

impl SecretPatterns {
    /// Compiles the built-in and custom rules.
    pub fn new(email: bool, patterns: Vec<CustomPattern>, names: &[String]) -> SecretPatterns {
        let mut literals: Vec<(String, u8)> = Vec::new();
        literals.extend(TOKEN_LITERALS.iter().map(|l| ((*l).to_owned(), TOKEN)));
        literals.extend(secret_names::LITERALS.iter().map(|l| ((*l).to_owned(), NAME)));
        for name in names {
            let spellings = ["_", "-", "."].map(|separator| name.replace(['_', '-', '.'], separator));
            let spellings = spellings.into_iter().chain([name.clone(), secret_names::normalize(name)]);
            literals.extend(spellings.map(|spelling| (spelling, NAME)));
        }
        literals.extend(
            patterns.iter().flat_map(|pattern| &pattern.literals).map(|literal| (literal.clone(), CUSTOM)),
        );
        literals.push(("key".to_owned(), KEY));
        literals.extend((0..16).map(|digit| (format!("ac{digit:x}"), TWILIO)));
        literals.push(("://".to_owned(), URL));
        literals.push(("bearer".to_owned(), SCHEME));
        literals.push(("basic ".to_owned(), SCHEME));
        literals.push(("private key-----".to_owned(), PEM));
        literals.extend((0..16).map(|digit| (format!("\\u{digit:x}"), ESCAPE)));
        literals.push(("\\/".to_owned(), ESCAPE));
        let regex = |text: &str| Regex::new(text).expect("the built-in rules are regular expressions");
        SecretPatterns {
            literals: LiteralIndex::new(&literals),
            tokens: regex(TOKENS),
            schemes: regex(r#"(?i-u)\b(?:bearer|basic)[ :=]+["']?([A-Za-z0-9._~+/=-]{8,})"#),
            email: email.then(|| regex(r"(?-u)[A-Za-z0-9._%+-]+@(?:[A-Za-z0-9-]+\.)+[A-Za-z]{2,}")),
            searches_all: patterns.iter().any(|pattern| pattern.literals.is_empty()),
            patterns: patterns.into_iter().map(|pattern| pattern.regex).collect(),
            names: names.iter().map(|name| secret_names::normalize(name)).collect(),
        }
    }

    /// Whether there are custom patterns, which must be matched against each field separately.
    pub fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// The flag of the rule that a literal triggers at this position.
    #[inline]
    fn rule_for(text: &[u8], start: usize, kind: u8) -> Option<u8> {
        match kind {
            KEY => secret_names::is_secret_key(&text[..start]).then_some(NAME),
            TWILIO => {
                let digits = text[start..].strip_prefix(b"AC")?.get(..32)?;
                digits.iter().all(u8::is_ascii_hexdigit).then_some(TOKEN)
            }
            kind => Some(kind),
        }
    }

    /// Checks whether a text needs a full search. `may_be_key` is asked whether an offset may be in a field's key.
    pub fn prefilter(&self, text: &[u8], may_be_key: &dyn Fn(usize) -> bool) -> SecretHint {
        // A colour code may be inside a custom literal.
        let is_coloured = || self.has_patterns() && memchr::memchr(ESC, text).is_some();
        if self.searches_all || is_coloured() || self.email_rule(text).is_some() {
            return SecretHint::Some;
        }
        let mut suspicion = SecretHint::None;
        let found = self.literals.find(text, |hit, kind| {
            match SecretPatterns::rule_for(text, hit.start, kind) {
                None => {}
                Some(NAME) if is_in_sentence(text, &hit) && !may_be_key(hit.start) => {}
                Some(ESCAPE) => suspicion = SecretHint::Escapes,
                Some(_) => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        });
        if found.is_break() { SecretHint::Some } else { suspicion }
    }

    /// The rule for e-mail addresses, if it is enabled and may match.
    fn email_rule(&self, text: &[u8]) -> Option<&Regex> {
        self.email.as_ref().filter(|_| memchr::memchr(b'@', text).is_some())
    }

    /// Whether the value of this name is a secret.
    pub fn is_secret_name(&self, name: &[u8]) -> bool {
        if secret_names::is_secret(name) {
            return true;
        }
        if self.names.is_empty() {
            return false;
        }
        let plain = secret_names::normalize(&String::from_utf8_lossy(name));
        self.names.iter().any(|own| plain.ends_with(own))
    }

    /// Whether a custom pattern matches a number.
    pub fn is_secret_number(&self, number: impl ToString) -> bool {
        self.patterns.iter().any(|pattern| pattern.is_match(number.to_string().as_bytes()))
    }

    /// Calls `f` with every secret in a text without escapes.
    pub fn find(&self, text: &[u8], f: &mut dyn FnMut(Range<usize>, Mask)) {
        let (mut kinds, mut names_done, mut ends) = (0, 0, ValueExtents::default());
        let _: ControlFlow<()> = self.literals.find(text, |hit, kind| {
            let kind = SecretPatterns::rule_for(text, hit.start, kind).unwrap_or(0);
            kinds |= kind;
            match kind {
                NAME if hit.start >= names_done => {
                    let name = name_around(text, hit);
                    names_done = name.end;
                    if self.is_secret_name(&text[name.clone()]) {
                        find_value(text, name, &mut ends, f);
                    }
                }
                URL => {
                    if let Some(range) = in_url(text, hit.end) {
                        f(range, Mask::Stars);
                    }
                }
                PEM => in_pem(text, hit.end, &mut ends, f),
                _ => {}
            }
            ControlFlow::Continue(())
        });
        if kinds & TOKEN != 0 {
            for hit in self.tokens.find_iter(text) {
                if looks_generated(hit.as_bytes()) {
                    f(hit.range(), Mask::Stars);
                }
            }
        }
        if kinds & SCHEME != 0 {
            for hit in self.schemes.captures_iter(text) {
                if let Some(secret) = hit.get(1)
                    && looks_generated(secret.as_bytes())
                {
                    f(secret.range(), Mask::Stars);
                }
            }
        }
        if let Some(email) = self.email_rule(text) {
            email.find_iter(text).for_each(|hit| f(hit.range(), Mask::Stars));
        }
        for pattern in &self.patterns {
            if pattern.captures_len() == 1 {
                pattern.find_iter(text).for_each(|hit| user_hit(text, hit.range(), f));
                continue;
            }
            for hit in pattern.captures_iter(text) {
                if let Some(group) = hit.get(1) {
                    user_hit(text, group.range(), f);
                }
            }
        }
    }
}

fn user_hit(text: &[u8], range: Range<usize>, f: &mut dyn FnMut(Range<usize>, Mask)) {
    if range.is_empty() {
        return;
    }
    let mask = if in_json_number(text, &range) { Mask::Zero } else { Mask::Stars };
    f(range, mask);
}

/// Whether a range covers an entire number in a JSON text.
pub fn in_json_number(text: &[u8], range: &Range<usize>) -> bool {
    let number = |b: &u8| matches!(b, b'0'..=b'9' | b'.' | b'-' | b'+' | b'e' | b'E');
    let blank = |b: &&u8| b.is_ascii_whitespace();
    if !text[range.clone()].iter().all(number) {
        return false;
    }
    let before = text[..range.start].iter().rev().find(|b| !blank(b));
    let after = text[range.end..].iter().find(|b| !blank(b));
    let starts = text.iter().find(|b| !blank(b));
    matches!(starts, Some(b'{' | b'['))
        && matches!(before, Some(b':' | b'[' | b','))
        && matches!(after, Some(b',' | b']' | b'}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(rules: &SecretPatterns, text: &str) -> bool {
        let mut found = false;
        rules.find(text.as_bytes(), &mut |_, _| found = true);
        found && rules.prefilter(text.as_bytes(), &|_| false) == SecretHint::Some
    }

    #[test]
    fn prefilter_covers_every_token_pattern() {
        let rules = SecretPatterns::new(false, Vec::new(), &[]);
        let tokens = proptest::string::string_regex(&TOKENS.replace(r"\b", "")).unwrap();
        proptest::proptest!(crate::lexer::seeded(), |(token in tokens)| {
            assert!(is_found(&rules, &token) || !looks_generated(token.as_bytes()));
        });
        assert_eq!(
            rules.prefilter(b"ACCESS trace cache_key=1 token refreshed", &|_| false),
            SecretHint::None
        );
    }

    #[test]
    fn prefilter_skips_no_sentence_with_a_secret() {
        let rules = SecretPatterns::new(false, Vec::new(), &["--pin".to_owned()]);
        let word = r#"(| |"|--|x)(token|password|api key|--pin|is|hunter2)(| |  |=|: |" )"#;
        proptest::proptest!(crate::lexer::seeded(), |(words in proptest::collection::vec(word, 1..4))| {
            let text = words.concat();
            rules.find(text.as_bytes(), &mut |_, _| assert!(is_found(&rules, &text)));
        });
        assert_eq!(rules.prefilter(br#"{"password hash":1}"#, &|at| at == 2), SecretHint::Some);
    }

    #[test]
    fn prefilter_covers_every_name_with_every_separator() {
        let rules = SecretPatterns::new(false, Vec::new(), &["door_key".to_owned()]);
        for name in secret_names::SUFFIXES.iter().chain(secret_names::WORDS) {
            for key in ["Key", "_key", "-key", ".key", "__KEY"] {
                assert!(is_found(&rules, &format!("{}=hunter2", name.replace("key", key))), "{name} {key}");
            }
        }
        assert!(is_found(&rules, "door.key=hunter2"));
    }
}
