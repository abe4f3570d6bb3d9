//! Picks the fields that describe a call from those under a dotted key or in a nested object.
//!
//! * A path of known words, such as `mcp.request.tool_name`, describes a call.
//! * Under any other path a tool's name may be the server's data, so the record must say that it is about a call.

use crate::base::event::{Value, json};

use super::quotation::is_data_key;

/// Wrapper objects that loggers put fields in. Their members are treated as top-level fields.
const BUNDLES: [&[u8]; 20] = [
    b"fields",
    b"extra",
    b"context",
    b"ctx",
    b"data",
    b"attributes",
    b"attrs",
    b"meta",
    b"metadata",
    b"metrics",
    b"props",
    b"properties",
    b"labels",
    b"record",
    b"details",
    b"mdc",
    b"contextMap",
    b"event",
    b"1",
    b"@fields",
];

/// Whether loggers put their fields in an object of this name.
pub fn is_bundle(key: &[u8]) -> bool {
    BUNDLES.contains(&key)
}

/// Objects that are a call, so that their `name` is the tool's.
const TOOLS: &[&str] = &["tool", "toolcall", "tooluse", "mcptool", "toolinvocation", "toolexecution"];

/// Objects whose `name` is a tool's if the record is about a call.
const TARGETS: &[&str] = &["call", "invocation", "function", "action", "target"];

/// Other objects that describe a call.
const SCOPES: &[&str] = &["mcp", "genai", "request", "req", "rpc", "audit", "outcome", "execution", "timing"];

/// Objects that may be what a tool works on, with a status of their own.
const OPERANDS: &[&str] = &["request", "req", "function", "action", "target"];

/// Compares without regard to case, `_` and `-`.
fn is_one_of(word: &[u8], list: &[&str]) -> bool {
    let letters = || word.iter().filter(|b| !matches!(b, b'_' | b'-')).map(u8::to_ascii_lowercase);
    let initial = letters().next();
    list.iter().any(|known| known.bytes().next() == initial && letters().eq(known.bytes()))
}

fn is_scope(word: &[u8]) -> bool {
    is_bundle(word) || [TOOLS, TARGETS, SCOPES].iter().any(|list| is_one_of(word, list))
}

/// Whether the members of an object with this key may describe the call. A span's fields recur on all its lines.
pub fn may_describe_call(key: &[u8]) -> bool {
    !is_data_key(key) && !is_one_of(key, &["body", "error", "err", "exception", "span", "structuredcontent"])
}

/// Objects that may have a request's parameters.
const PARAMETERS: &[&str] = &["params", "parameters", "data", "payload", "request", "call"];

/// The tool's name in the first JSON object of a text: `{"method":"tools/call","data":{"name":"ship"}}`.
pub fn name_beside_method(text: &[u8]) -> Option<Value<'_>> {
    let object = &text[memchr::memchr(b'{', text)?..];
    let has_method = matches!(
        json::get_path(object, b"method"),
        Value::Text(b"tools/call") | Value::Escaped(b"tools/call")
    );

    let mut found = None;
    json::members(object, |member| {
        let key = &object[member.key.0..member.key.1];
        let inner = &object[member.value.0..member.value.1];
        if found.is_some() || !inner.starts_with(b"{") {
            return;
        }

        if has_method {
            found = name_in_parameters(key, inner);
        } else if is_scope(key) {
            found = name_beside_method(inner);
        }
    });
    found
}

/// A client or a user has a name too, but no arguments.
fn name_in_parameters<'a>(key: &[u8], object: &'a [u8]) -> Option<Value<'a>> {
    let has_arguments =
        ["arguments", "args"].iter().any(|name| json::get_path(object, name.as_bytes()) != Value::Missing);
    let name = json::get_path(object, b"name");
    let is_text = matches!(name, Value::Text(_) | Value::Escaped(_));
    (is_text && (has_arguments || is_one_of(key, PARAMETERS))).then_some(name)
}

/// A field with a dotted key.
pub struct NestedField<'a> {
    path: Vec<u8>,
    /// Offset of the last segment.
    leaf: usize,
    /// The value.
    pub value: Value<'a>,
}

impl<'a> NestedField<'a> {
    /// Returns `None` if the key has no dot or leads into data.
    pub fn new(key: &[u8], value: Value<'a>) -> Option<NestedField<'a>> {
        let dot = memchr::memrchr(b'.', key)?;
        let is_own = key[..dot].split(|b| *b == b'.').all(may_describe_call);
        is_own.then(|| NestedField { path: key.to_vec(), leaf: dot + 1, value })
    }

    /// The last segment of the key.
    pub fn leaf(&self) -> &[u8] {
        &self.path[self.leaf..]
    }

    /// The segments before the last, innermost first.
    fn parents(&self) -> impl Iterator<Item = &[u8]> {
        self.path[..self.leaf - 1].rsplit(|b| *b == b'.')
    }

    /// Whether the field belongs to an object that describes a call.
    pub fn is_in_scope(&self) -> bool {
        self.parents().all(is_scope) || self.is_under_protocol()
    }

    fn is_under_protocol(&self) -> bool {
        self.parents().any(|word| is_one_of(word, &["mcp", "genai"]))
    }

    /// Whether the field may be the status of what the tool works on: `target.state`.
    pub fn is_operand_status(&self) -> bool {
        matches!(self.leaf(), b"status" | b"state")
            && !matches!(self.value, Value::Int(_))
            && self.parents().take(1).any(|word| is_one_of(word, OPERANDS))
            && !self.is_under_protocol()
    }

    /// Whether the field is a member of an object that contains the other: `acme.outcome` and `acme.tool.name`.
    pub fn is_beside(&self, other: &NestedField<'_>) -> bool {
        other.path.starts_with(&self.path[..self.leaf])
    }

    /// The whole key.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    fn is_name_of(&self, objects: &[&str]) -> bool {
        self.leaf() == b"name" && self.parents().take(1).any(|word| is_one_of(word, objects))
    }

    /// Whether the value is text and the end of the key says that it is a tool's name.
    pub fn has_tool_key(&self, is_tool_key: impl Fn(&[u8]) -> bool) -> bool {
        let is_tool_call = self.is_name_of(TARGETS) && self.parents().any(|word| is_one_of(word, TOOLS));
        matches!(self.value, Value::Text(_) | Value::Escaped(_))
            && (is_tool_key(self.leaf()) || self.is_name_of(TOOLS) || is_tool_call)
    }

    /// Whether the value is the name of the called tool.
    pub fn names_tool(&self, is_tool_key: impl Fn(&[u8]) -> bool, is_about_call: bool) -> bool {
        self.has_tool_key(is_tool_key) && (is_about_call || self.is_in_scope())
            || is_about_call && self.is_name_of(TARGETS)
    }
}
