//! Looks up the fields of a record by their meaning, and removes the structure that a service has put around them.

use std::borrow::Cow;

use super::fields::{Fields, Value};
use super::layout::{EnvelopeLayout, Part};
use crate::base::event::{ErrorClass, OutputStream};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// A record's fields, with the layout that names their parts.
pub(crate) struct Parts<'a, 'l> {
    pub fields: Fields<'a>,
    pub layout: &'l EnvelopeLayout,
}

impl<'a, 'l> Parts<'a, 'l> {
    /// Removes the service's structure from a record.
    #[inline]
    pub fn open(mut fields: Fields<'a>, layout: &'l EnvelopeLayout) -> Parts<'a, 'l> {
        flatten(&mut fields, layout);
        Parts { fields, layout }
    }

    /// The fields that have one of a part's names, best first.
    #[inline]
    pub fn candidates(&self, part: Part) -> impl Iterator<Item = (&'l str, &Value<'a>)> {
        let names = self.layout.names_among(part, self.fields.initials());
        names.filter_map(|name| Some((name, self.fields.get(name)?)))
    }

    /// The first of a part's names whose value `read` accepts.
    #[inline]
    pub fn find<T>(&self, part: Part, mut read: impl FnMut(&Value<'a>) -> Option<T>) -> Option<(&'l str, T)> {
        self.candidates(part).find_map(|(name, value)| Some((name, read(value)?)))
    }

    #[inline]
    pub fn has<T>(&self, part: Part, read: impl FnMut(&Value<'a>) -> Option<T>) -> bool {
        self.find(part, read).is_some()
    }

    /// Finds a part. Its field is removed, unless it is inside an object, whose members queries may name.
    #[inline]
    pub fn take<T>(&mut self, part: Part, read: impl FnMut(&Value<'a>) -> Option<T>) -> Option<T> {
        let (name, value) = self.find(part, read)?;
        if self.fields.take_member(name).is_none() {
            self.fields.retain(|key, _| !key.eq_ignore_ascii_case(name));
        }
        Some(value)
    }

    /// Takes the best of the members whose keys `parse` knows from applications' records. `rank` says which count.
    pub fn take_alias<T>(
        &mut self,
        rank: fn(KeyRole) -> Option<u8>,
        mut read: impl FnMut(&str, &Value<'a>) -> Option<T>,
    ) -> Option<T> {
        let ranked = self
            .fields
            .iter()
            .filter_map(|(key, value)| Some((rank(role(key.as_bytes())?)?, key, read(key, value)?)));
        let (_, key, found) = ranked.min_by_key(|(rank, ..)| *rank)?;
        let key = key.to_owned();
        self.fields.take_member(&key);
        Some(found)
    }
}

fn flatten(fields: &mut Fields<'_>, layout: &EnvelopeLayout) {
    if layout.typed_values {
        fields.values_mut().for_each(untype);
    }
    layout.omit.iter().for_each(|name| drop(fields.take(name)));
    layout.inside.iter().for_each(|name| lift(fields, name));

    // Elasticsearch indexes a text a second time under this name.
    let mut copies = Vec::new();
    for (key, _) in fields.iter() {
        if key.strip_suffix(".keyword").is_some_and(|text| fields.get(text).is_some()) {
            copies.push(key.to_owned());
        }
    }
    for key in copies {
        fields.take_member(&key);
    }

    fields.retain(|_, value| !value.as_str().is_some_and(|text| layout.is_missing(text)));
}

/// Replaces an object by its members.
pub(crate) fn lift(fields: &mut Fields<'_>, name: &str) {
    let mut inner = match fields.take_member(name).or_else(|| fields.get(name).cloned()) {
        Some(Value::Object(inner)) => inner,
        Some(other) => match other.as_str().and_then(Fields::parse) {
            Some(inner) => inner.into_owned(),
            None => return fields.insert(name.to_owned(), other),
        },
        None => return,
    };
    fields.take(name);

    // A search that asks for `fields` returns each value as a list.
    if inner.iter().all(|(_, value)| matches!(value, Value::Array(_))) {
        for value in inner.values_mut() {
            if let Value::Array(items) = value
                && items.len() == 1
            {
                *value = items.remove(0);
            }
        }
    }

    // The service's own fields outrank a parsed line's of the same name.
    if fields.member("timestamp").is_some() {
        inner.take_member("timestamp");
    }
    let mut renamed = Vec::new();
    inner.retain(|key, own| {
        // A search may have returned the field as a list too.
        let outer = fields.member(key).filter(|outer| !matches!(outer, Value::Array(_)) && !outer.is_empty());
        if outer.is_some_and(|outer| !is_same_value(outer, own)) {
            renamed.push((format!("log_{key}"), std::mem::take(own)));
        }
        outer.is_none()
    });
    inner.merge(renamed.into_iter().collect());
    fields.merge(inner);
}

/// A table has a number as its text.
pub(super) fn is_same_value(a: &Value<'_>, b: &Value<'_>) -> bool {
    a == b || to_text(a).is_some_and(|text| Some(text) == to_text(b))
}

/// Converts OTLP's typed values and lists of pairs to ordinary JSON.
fn untype(value: &mut Value<'_>) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(untype);
            let is_pair =
                |item: &Value<'_>| item.as_object().and_then(|pair| pair.member("key")?.as_str()).is_some();
            if !items.is_empty() && items.iter().all(is_pair) {
                *value = Value::Object(from_pairs(std::mem::take(items), "key"));
            }
        }
        Value::Object(members) => {
            members.values_mut().for_each(untype);
            let only = members.iter().next().filter(|_| members.len() == 1);
            *value = match only {
                Some(("intValue", Value::String(digits))) => digits
                    .parse::<i64>()
                    .map_or(Value::Null, |number| Value::Number(number.to_string().into())),
                Some((key, inner)) if key == "values" || key.ends_with("Value") => inner.clone(),
                _ => return,
            };
        }
        _ => {}
    }
}

/// The fields of a list of objects, each of which has a name under `key`, and a `value`.
pub(crate) fn from_pairs<'a>(pairs: Vec<Value<'a>>, key: &str) -> Fields<'a> {
    let to_member = |pair| {
        let Value::Object(mut pair) = pair else { return None };
        Some((to_text(pair.member(key)?).unwrap_or_default(), pair.take_member("value").unwrap_or_default()))
    };
    pairs.into_iter().filter_map(to_member).collect()
}

/// A part of a text, which is copied only if the text is.
pub(crate) fn narrow<'a>(text: &Cow<'a, str>, part: impl Fn(&str) -> Option<&str>) -> Option<Cow<'a, str>> {
    Some(match text {
        Cow::Borrowed(text) => part(text)?.into(),
        Cow::Owned(text) => part(text)?.to_owned().into(),
    })
}

pub(crate) fn to_text<'a>(value: &Value<'a>) -> Option<Cow<'a, str>> {
    let (Value::String(text) | Value::Number(text)) = value else { return None };
    narrow(text, |text| Some(text.trim()).filter(|text| !text.is_empty()))
}

/// Also reads Kibana's `1,234.5` and a spreadsheet's `12,5`.
pub(crate) fn to_number(value: &Value<'_>) -> Option<f64> {
    let text = to_text(value)?;
    let is_grouped =
        !text.starts_with('0') && text.split('.').next()?.split(',').skip(1).all(|group| group.len() == 3);
    text.replace(',', if is_grouped { "" } else { "." }).parse().ok()
}

pub(crate) fn to_stream(value: &Value<'_>) -> Option<OutputStream> {
    match value.as_str()?.trim() {
        "stdout" => Some(OutputStream::Stdout),
        "stderr" => Some(OutputStream::Stderr),
        _ => None,
    }
}

pub(crate) fn to_true(value: &Value<'_>) -> Option<bool> {
    (*value == Value::Bool(true) || value.as_str()?.eq_ignore_ascii_case("true")).then_some(true)
}

pub(crate) fn to_class<'a>(value: &Value<'a>) -> Option<Cow<'a, str>> {
    to_text(value).filter(|text| ErrorClass::parse(text.as_bytes()).is_some())
}

/// An id as mcpp's sinks write it.
pub(crate) fn to_id<'a>(value: &Value<'a>) -> Option<Cow<'a, str>> {
    to_text(value).filter(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
