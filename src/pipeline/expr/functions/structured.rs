//! Functions that read JSON, URLs and IP addresses.

use std::collections::HashSet;

use url::{Url, form_urlencoded};

use super::Invocation;
use crate::base::event::{Value, json};
use crate::base::lexer::ip_address;
use crate::pipeline::expr::json_builder::JsonBuilder;
use crate::pipeline::expr::value::{elements, plain, within_limit};

pub(super) fn parse_json<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let text = call.text(0).trim_ascii();
    if json::is_value(text) { plain(Value::Json(text), out) } else { None }
}

pub(super) fn type_of<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    Some(Value::Text(match call.values[0] {
        Value::Missing => return None,
        Value::Json([b'{', ..]) => b"object",
        Value::Json([b'[', ..]) => b"list",
        Value::Bool(_) => b"bool",
        Value::Text(_) | Value::Escaped(_) | Value::Level(_) | Value::Time(_) => b"text",
        Value::Json(_) | Value::Int(_) | Value::Float(_) | Value::Bytes(_) | Value::Duration(_) => b"number",
    }))
}

/// The last of equal names wins, and a missing value sets nothing.
pub(super) fn object<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let (mut members, mut name) = (Vec::new(), Vec::new());
    if let Value::Json(old @ [b'{', ..]) = call.values[2] {
        json::members(old, |member| {
            members.push((
                Value::Escaped(&old[member.key.0..member.key.1]),
                &old[member.value.0..member.value.1],
            ));
        });
    }
    let new = elements(call.values[0])?.zip(elements(call.values[1])?);
    members
        .extend(new.filter(|(_, value)| *value != b"null").map(|(name, value)| (Value::Json(name), value)));
    let (mut unique, mut seen) = (Vec::new(), HashSet::new());
    for (key, value) in members.into_iter().rev() {
        let Value::Text(key) = plain(key, &mut name)? else { return None };
        if seen.insert(key.to_vec()) {
            unique.push((key.to_vec(), value));
        }
    }
    let mut object = JsonBuilder::object(out);
    unique.iter().rev().try_for_each(|(key, value)| object.insert(key, Value::Json(value)))?;
    Some(object.finish())
}

/// User and password are left out, so that they are not copied into a field.
pub(super) fn parse_url<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let text = std::str::from_utf8(within_limit(call.text(0))?).ok()?;
    let mut object = JsonBuilder::object(out);
    let url;
    let (path, query, fragment) = if text.starts_with('/') {
        let (target, fragment) = split_at_sign(text, '#');
        let (path, query) = split_at_sign(target, '?');
        (path, query, fragment)
    } else {
        url = Url::parse(text).ok()?;
        object.insert(b"scheme", Value::Text(url.scheme().as_bytes()))?;
        object.insert(b"host", optional(url.host_str()))?;
        object.insert(
            b"port",
            url.port_or_known_default().map_or(Value::Missing, |port| Value::Int(port.into())),
        )?;
        (url.path(), url.query(), url.fragment())
    };
    object.insert(b"path", Value::Text(path.as_bytes()))?;
    if let Some(query) = query {
        object.insert(b"query", query_object(query.as_bytes(), &mut Vec::new())?)?;
    }
    object.insert(b"fragment", optional(fragment))?;
    Some(object.finish())
}

fn split_at_sign(text: &str, sign: char) -> (&str, Option<&str>) {
    text.split_once(sign).map_or((text, None), |(before, after)| (before, Some(after)))
}

fn optional(text: Option<&str>) -> Value<'_> {
    text.map_or(Value::Missing, |text| Value::Text(text.as_bytes()))
}

pub(super) fn parse_query<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let text = within_limit(call.text(0))?;
    query_object(text.strip_prefix(b"?").unwrap_or(text), out)
}

fn query_object<'a>(query: &[u8], out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let mut pairs: Vec<_> = form_urlencoded::parse(query).collect();
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    let (mut object, mut buffer) = (JsonBuilder::object(out), Vec::new());
    for same_name in pairs.chunk_by(|a, b| a.0 == b.0) {
        let mut values = same_name.iter().map(|(_, value)| Value::Text(value.as_bytes()));
        let value = if same_name.len() == 1 {
            values.next()?
        } else {
            let mut list = JsonBuilder::list(&mut buffer);
            list.extend(values)?;
            list.finish()
        };
        object.insert(same_name[0].0.as_bytes(), value)?;
    }
    Some(object.finish())
}

pub(super) fn ip_in<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let address = ip_address::parse(call.text(0))?;
    Some(Value::Bool(call.compiled.networks.iter().any(|network| network.contains(&address))))
}
