//! Names of labels and structured metadata.
//!
//! * Loki 3 normalises the names of structured metadata: it collapses repeated underscores, except around `__NAME__`.
//!   Of two names that become equal it keeps one value, and a name of underscores only fails the whole push with 500
//!   (`LabelNamer` of Prometheus' `otlptranslator`).
//! * A name that Loki can store is sent as it is, because queries use it.
//! * [`repair`] runs when a request is built, so that it also covers frames in the spool and replayed dead letters.

use std::borrow::Cow;
use std::collections::HashSet;
use std::rc::Rc;

use prost::Message as _;

use crate::base::event::field::{KNOWN, root_name};
use crate::base::lexer::short_text::PaddedText;
use crate::base::text::field_names::{NameId, NameInfo, NameTable};

use super::entry;

/// Whether a configured name has Prometheus' syntax.
pub fn is_valid(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Replaces characters that are invalid in a name, as Loki's parsers do.
pub fn sanitize(name: &str) -> String {
    let mut plain: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if plain.is_empty() || plain.starts_with(|c: char| c.is_ascii_digit()) {
        plain.insert(0, '_');
    }
    plain
}

/// How a field is named in the structured metadata.
pub struct MetadataName {
    /// The field's own name.
    pub padded: PaddedText,
    /// A reference to a built-in field may mean a record field of this name, or a member of it.
    pub is_like_built_in: bool,
    /// The valid name, unless it is the field's own. A field without ASCII letters or digits is named by its code points,
    /// so that it has the same name in every entry.
    valid: Option<Rc<str>>,
}

impl NameInfo for MetadataName {
    fn new(field: &str) -> MetadataName {
        let valid = match field.is_empty() || field.bytes().any(|b| b.is_ascii_alphanumeric()) {
            true => sanitize(field),
            false => field.chars().map(|c| format!("u{:04x}", u32::from(c))).collect::<Vec<_>>().join("_"),
        };
        MetadataName {
            padded: PaddedText::new(field.as_bytes()),
            is_like_built_in: KNOWN.iter().any(|known| root_name(known.name) == root_name(field)),
            valid: (valid != field).then(|| valid.into()),
        }
    }
}

/// Takes a valid name for a field that the current event has not used yet.
#[inline(always)]
pub fn take_for_field(names: &mut NameTable<MetadataName>, field: NameId) -> NameId {
    let valid = names[field].info.valid.clone().map_or(field, |valid| names.intern(&valid));
    if names.take(valid) {
        return valid;
    }
    names.take_free(format!("record_{}", names[valid].name), |name| name.push('_'))
}

/// The name under which Loki stores a valid name.
fn normalize(name: &str) -> String {
    let reserved = name.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    let mut letters: Vec<char> = reserved.unwrap_or(name).chars().collect();
    letters.dedup_by(|a, b| *a == '_' && *b == '_');
    let collapsed = String::from_iter(letters);
    if reserved.is_some() { format!("__{collapsed}__") } else { collapsed }
}

/// Whether Loki may change or refuse a name.
fn is_irregular(name: &[u8]) -> bool {
    name == b"_" || name.windows(2).any(|pair| pair == b"__")
}

/// Renames the structured metadata that Loki would refuse, or store under the name of another pair or of a label in
/// `header`. The new name is `record_NAME`, numbered if necessary.
pub fn repair<'a>(header: &[u8], body: &'a [u8]) -> Cow<'a, [u8]> {
    // An underscore follows another, or the length 1.
    let after = body.get(1..).unwrap_or_default();
    let may_have_one =
        body.iter().zip(after).fold(false, |any, (a, b)| any | matches!(a, b'_' | 1) & (*b == b'_'));
    if !may_have_one || !entry::metadata_names(body).any(is_irregular) {
        return Cow::Borrowed(body);
    }
    let Ok(mut entry) = entry::read(body) else { return Cow::Borrowed(body) };
    let (irregular, regular): (Vec<_>, Vec<_>) =
        entry.metadata.iter_mut().map(|pair| &mut pair.name).partition(|name| is_irregular(name.as_bytes()));
    let labels = entry::labels(header).into_iter().map(|(name, _)| name);
    let mut taken: HashSet<String> = regular.into_iter().map(|name| name.clone()).chain(labels).collect();
    let mut conflicting = Vec::new();
    for name in irregular {
        if name.bytes().all(|b| b == b'_') || !taken.insert(normalize(name)) {
            conflicting.push(name);
        }
    }
    let mut number = 1;
    for name in conflicting {
        let base = format!("record_{name}");
        *name = normalize(&base);
        while !taken.insert(name.clone()) {
            number += 1;
            *name = normalize(&format!("{base}_{number}"));
        }
    }
    Cow::Owned(entry.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn repaired(names: &[impl AsRef<str>]) -> Vec<String> {
        let mut body = Vec::new();
        let mut writer = entry::EntryWriter::new(1, b"line", &mut body);
        names.iter().for_each(|name| writer.metadata(&PaddedText::new(name.as_ref().as_bytes()), b"value"));
        let entry = entry::read(&repair(br#"{"a_label":"x"}"#, &body)).unwrap();
        entry.metadata.into_iter().map(|pair| pair.name).collect()
    }

    /// The names of one event's fields.
    fn for_fields<'a>(fields: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let mut names = NameTable::default();
        names.begin();
        let name = |field| {
            let field = names.intern(field);
            let taken = take_for_field(&mut names, field);
            names[taken].name.to_string()
        };
        fields.into_iter().map(name).collect()
    }

    #[test]
    fn only_names_that_loki_refuses_or_merges_are_changed() {
        let kept = ["a__b", "__x__", "_x_", "_1st", "__id", "a_"];
        assert_eq!(repaired(&kept), kept);
        assert_eq!(repaired(&["a__b", "a_b", "a__label"]), ["record_a_b", "a_b", "record_a_label"]);
        assert_eq!(repaired(&["__a__b__", "__a_b__"]), ["__a__b__", "record_a_b_"]);
        // Spools may hold such names.
        assert_eq!(
            repaired(&["__", "record___", "____", "_"]),
            ["record_2", "record___", "record_3", "record_4"]
        );
    }

    #[test]
    fn a_field_without_ascii_letters_is_named_by_its_code_points() {
        assert_eq!(
            for_fields(["用户", "订单", "-", "用户id"]),
            ["u7528_u6237", "u8ba2_u5355", "u002d", "__id"]
        );
    }

    proptest! {
        #[test]
        fn distinct_fields_stay_distinct_in_loki(fields in prop::collection::hash_set("(record_)?[_.a1用户]{0,5}", 0..20)) {
            let taken = for_fields(fields.iter().map(String::as_str));
            let stored: HashSet<String> = repaired(&taken).iter().map(|name| normalize(name)).collect();
            prop_assert_eq!(stored.len(), fields.len());
            prop_assert!(stored.iter().all(|name| is_valid(name) && name.contains(|c| c != '_')));
        }
    }
}
