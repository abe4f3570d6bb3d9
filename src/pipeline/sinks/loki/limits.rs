//! Loki's limits on structured metadata, and rewriting of entries to fit them.
//!
//! * Loki rejects a whole entry if structured metadata is disabled or exceeds a limit. Excess fields therefore move
//!   into the line: as `name=value` after the message, which `| logfmt` extracts under the same names, or as members of
//!   a JSON line, for `| json`. This is the convention for Loki without structured metadata; labels would create a
//!   stream per value.
//! * A raw line is never changed.
//! * Moved fields are truncated so that the line stays within Loki's limit.
//! * Limits start at Loki's defaults and are learned per tenant from responses. They expire after an hour, so that
//!   structured metadata is used again soon after it is enabled.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use prost::Message as _;
use serde::de::IgnoredAny;

use super::entry::{self, LokiLabel};

/// Lifetime of learned limits.
const LIMITS_TTL: Duration = Duration::from_secs(3600);

/// Maximum tenants whose limits are cached.
const MAX_TENANTS: usize = 10_000;

/// Error text of Loki 2.9 and later when structured metadata is disabled.
pub const DISALLOWED: &str = "includes structured metadata, but this feature is disallowed";
/// Error text for the size limit.
pub const TOO_LARGE: &str = "structured metadata too large";
/// Error text for the limit on pairs.
pub const TOO_MANY: &str = "too many structured metadata labels";
/// Error text before the limit on the line.
pub const LINE_TOO_LONG: &str = "max entry size '";

/// Loki's limits for one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryLimits {
    /// Number of structured metadata pairs: `max_structured_metadata_entries_count`; 0 if the feature is disabled.
    pub entries: usize,
    /// Bytes of their names and values: `max_structured_metadata_size`.
    pub size: usize,
    /// Bytes of the line: `max_line_size`.
    pub line: usize,
}

/// The defaults of Loki 3.
impl Default for EntryLimits {
    fn default() -> Self {
        EntryLimits { entries: 128, size: 64 << 10, line: 256 << 10 }
    }
}

impl EntryLimits {
    /// Whether Loki accepts structured metadata.
    pub fn has_metadata(self) -> bool {
        self.entries > 0
    }

    /// Applies the limits reported in a response; `None` if it reports none.
    fn with_response(mut self, text: &str) -> Option<EntryLimits> {
        let mut is_limit = split_at_phrase(text, DISALLOWED).is_some();
        if is_limit {
            self.entries = 0;
        }
        if let Some(size) = number_after(text, TOO_LARGE, "limit: '") {
            (self.size, is_limit) = (size, true);
        }
        if let Some(entries) = number_after(text, TOO_MANY, "limit: '") {
            (self.entries, is_limit) = (entries.min(self.entries), true);
        }
        if let Some(line) = number_after(text, "", LINE_TOO_LONG) {
            (self.line, is_limit) = (line, true);
        }
        is_limit.then_some(self)
    }
}

/// Splits a message around the first occurrence of a lower-case phrase. Loki's versions differ in capitalisation.
pub fn split_at_phrase<'a>(text: &'a str, phrase: &str) -> Option<(&'a str, &'a str)> {
    let at = text.to_ascii_lowercase().find(phrase)?;
    Some((&text[..at], &text[at + phrase.len()..]))
}

/// Parses the number after the first `before` that follows `topic` in the text.
pub fn number_after(text: &str, topic: &str, before: &str) -> Option<usize> {
    let rest = split_at_phrase(split_at_phrase(text, topic)?.1, before)?.1;
    rest[..rest.find(|c: char| !c.is_ascii_digit())?].parse().ok()
}

/// Limits learned from responses, by tenant.
#[derive(Debug, Default)]
pub struct TenantLimits(Mutex<HashMap<String, (EntryLimits, Instant)>>);

impl TenantLimits {
    /// A tenant's learned limits, or the defaults.
    pub fn limits(&self, tenant: &str) -> EntryLimits {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let valid = known.get(tenant).filter(|(_, since)| since.elapsed() < LIMITS_TTL);
        valid.map_or_else(EntryLimits::default, |(limits, _)| *limits)
    }

    /// Caches the limits reported in a response; returns whether it reported any.
    pub fn learn(&self, tenant: &str, response: &str) -> bool {
        let Some(limits) = self.limits(tenant).with_response(response) else { return false };
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_TENANTS {
            known.retain(|_, (_, since)| since.elapsed() < LIMITS_TTL);
        }
        if known.len() < MAX_TENANTS || known.contains_key(tenant) {
            known.insert(tenant.to_owned(), (limits, Instant::now()));
        }
        true
    }
}

/// Handling of fields that do not fit in the structured metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    /// Move them into the line. `id: false` omits the `id` field, which only identifies the event and would lengthen
    /// every line.
    Line { id: bool },
    /// Drop them, because the line is the raw record.
    Dropped,
}

/// Rewrites an encoded entry to fit the limits, or borrows it if it already fits.
pub fn fit<'a>(body: &'a [u8], limits: EntryLimits, overflow: Overflow) -> Cow<'a, [u8]> {
    // Fast path: the entry's size bounds its metadata size, so most entries need no decoding.
    let has_few_pairs = || {
        body.len() / entry::MIN_METADATA_BYTES < limits.entries
            || entry::metadata_names(body).count() <= limits.entries
    };
    if body.len() <= limits.size && has_few_pairs() {
        return Cow::Borrowed(body);
    }
    let Ok(mut entry) = entry::read(body) else { return Cow::Borrowed(body) };
    let (mut kept, mut moved, mut size) = (Vec::new(), Vec::new(), 0);
    for pair in std::mem::take(&mut entry.metadata) {
        let length = pair.name.len() + pair.value.len();
        if kept.len() < limits.entries && size + length <= limits.size {
            size += length;
            kept.push(pair);
        } else {
            moved.push(pair);
        }
    }
    if moved.is_empty() {
        return Cow::Borrowed(body);
    }
    entry.metadata = kept;
    if let Overflow::Line { id } = overflow {
        moved.retain(|pair| id || pair.name != "id");
        add_fields(&mut entry.line, &moved, limits.line);
    }
    Cow::Owned(entry.encode_to_vec())
}

/// Adds fields to a line, keeping it within `max_bytes`.
fn add_fields(line: &mut String, fields: &[LokiLabel], max_bytes: usize) {
    // Normalize the keys as `| json` does.
    let members: Option<HashSet<String>> = line
        .starts_with('{')
        .then(|| serde_json::from_str::<HashMap<String, IgnoredAny>>(line).ok())
        .flatten()
        .map(|members| members.keys().map(|key| super::names::sanitize(key)).collect());
    let Some(members) = members else {
        for LokiLabel { name, value } in fields {
            let space = if line.is_empty() { "" } else { " " };
            let capacity = max_bytes.saturating_sub(line.len());
            if let Some(field) = shorten(value, capacity, |value| format!("{space}{name}={}", logfmt(value)))
            {
                line.push_str(&field);
            }
        }
        return;
    };
    let Some(end) = line.rfind('}') else { return };
    let mut added = String::new();
    for LokiLabel { name, value } in fields.iter().filter(|field| !members.contains(&field.name)) {
        let comma = if members.is_empty() && added.is_empty() { "" } else { "," };
        let capacity = max_bytes.saturating_sub(line.len() + added.len());
        let member = |value: &str| format!("{comma}\"{name}\":{}", serde_json::Value::from(value));
        if let Some(member) = shorten(value, capacity, member) {
            added.push_str(&member);
        }
    }
    line.insert_str(end, &added);
}

/// Quotes a value for logfmt if necessary.
fn logfmt(value: &str) -> Cow<'_, str> {
    let is_plain = |c: char| !c.is_whitespace() && !c.is_control() && !matches!(c, '"' | '=' | '\\');
    match !value.is_empty() && value.chars().all(is_plain) {
        true => Cow::Borrowed(value),
        false => Cow::Owned(serde_json::Value::from(value).to_string()),
    }
}

/// Formats a value with `write`, truncating it so that the result fits in `capacity` bytes; `None` if no prefix fits.
fn shorten(value: &str, capacity: usize, write: impl Fn(&str) -> String) -> Option<String> {
    let whole = write(value);
    if whole.len() <= capacity {
        return Some(whole);
    }
    // Binary search, because the escaping overhead depends on the content.
    let (mut fitting, mut low, mut high) = (None, 1, capacity.min(value.len()));
    while low <= high {
        let length = low.midpoint(high);
        let written = write(&format!("{}…", &value[..value.floor_char_boundary(length)]));
        if written.len() <= capacity {
            (fitting, low) = (Some(written), length + 1);
        } else {
            high = length - 1;
        }
    }
    fitting
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lexer::short_text::PaddedText;

    const LINE: Overflow = Overflow::Line { id: false };

    fn body(line: &str, fields: &[(&str, &str)]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut writer = entry::EntryWriter::new(1, line.as_bytes(), &mut out);
        fields
            .iter()
            .for_each(|(name, value)| writer.metadata(&PaddedText::new(name.as_bytes()), value.as_bytes()));
        out
    }

    /// The line and the names of the structured metadata.
    fn fitted(
        line: &str,
        fields: &[(&str, &str)],
        limits: EntryLimits,
        overflow: Overflow,
    ) -> (String, Vec<String>) {
        let entry = entry::read(&fit(&body(line, fields), limits, overflow)).unwrap();
        (entry.line, entry.metadata.into_iter().map(|pair| pair.name).collect())
    }

    #[test]
    fn fields_move_into_the_line_without_structured_metadata() {
        let off = EntryLimits { entries: 0, ..EntryLimits::default() };
        let fields = [("id", "12"), ("tool", "read_file"), ("why", "no \"such\" file"), ("none", "")];
        let is_off = |line: &str, overflow| {
            let (line, metadata) = fitted(line, &fields, off, overflow);
            assert_eq!(metadata, [""; 0]);
            line
        };
        assert_eq!(is_off("a b", LINE), r#"a b tool=read_file why="no \"such\" file" none="""#);
        assert_eq!(is_off("", Overflow::Line { id: true })[..14], *"id=12 tool=rea");
        assert_eq!(is_off("a b", Overflow::Dropped), "a b");
        assert_eq!(
            is_off(r#"{"why":{"a":1},"b":"}"}"#, LINE),
            r#"{"why":{"a":1},"b":"}","tool":"read_file","none":""}"#
        );
        assert_eq!(is_off("{}", LINE), r#"{"tool":"read_file","why":"no \"such\" file","none":""}"#);
        assert!(is_off("{not json}", LINE).starts_with("{not json} tool="));
    }

    #[test]
    fn only_fields_over_a_limit_are_moved() {
        let limits = EntryLimits { entries: 3, size: 20, line: 40 };
        let four = [("a", "1"), ("b", "2"), ("c", "3"), ("d", "4")];
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(fitted("x", &four[..3], limits, LINE), ("x".to_owned(), names(&["a", "b", "c"])));
        assert_eq!(fitted("x", &four, limits, LINE), ("x d=4".to_owned(), names(&["a", "b", "c"])));
        let large = [("a", "12345678901234567890"), ("b", "2")];
        assert_eq!(fitted("x", &large, limits, LINE), ("x a=12345678901234567890".to_owned(), names(&["b"])));
        // The line has a limit, too.
        let long = "é\n".repeat(100);
        let (line, _) = fitted("x", &[("a", &long)], limits, LINE);
        assert!(line.len() <= 40 && line.starts_with("x a=\"é\\n") && line.ends_with("…\""), "{line}");
        let full = "x".repeat(50);
        assert_eq!(fitted(&full, &[("a", &long)], limits, LINE).0, full);
    }

    #[test]
    fn limits_follow_the_tenants_last_response() {
        let tenants = TenantLimits::default();
        let named = |text: &str| {
            assert!(tenants.learn("a", text), "{text}");
            tenants.limits("a")
        };
        let many = "2 errors like: stream '{a=\"1\"}' has too many structured metadata labels: '9', limit: '7'. Please see \
            `limits_config.max_structured_metadata_entries_count`; 1 errors like: stream '{a=\"1\"}' has structured metadata too large: \
            '10' bytes, limit: '9' bytes. Please see `limits_config.max_structured_metadata_size`";
        assert_eq!(named(many), EntryLimits { entries: 7, size: 9, ..EntryLimits::default() });
        assert_eq!(named("Max entry size '5' bytes exceeded for stream").line, 5);
        assert_eq!(named("max entry size '6' bytes exceeded for stream").line, 6);
        assert!(!named(&format!("stream '{{}}' {DISALLOWED}. Please see")).has_metadata());
        assert!(!tenants.learn("a", "entry for stream '{}' has timestamp too new"));
        assert_eq!(tenants.limits("b"), EntryLimits::default());
        // Learned limits expire, because Loki may have been reconfigured.
        tenants.0.lock().unwrap().get_mut("a").unwrap().1 = Instant::now().checked_sub(LIMITS_TTL).unwrap();
        assert_eq!(tenants.limits("a"), EntryLimits::default());
    }
}
