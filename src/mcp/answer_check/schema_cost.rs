//! Bounds the work of a validation before it starts. A few references can make it exponential, and the validator has no limit.

use serde_json::Value;

/// The most times that a schema may be applied to a part of the value.
const MAX_STEPS: usize = 30_000;
/// The most schemas that may be applied inside each other.
const MAX_DEPTH: usize = 48;
/// The most levels of a schema's own text.
const MAX_NESTING: usize = 32;
/// A step stands for this many bytes of text, or words of an `enum`.
const UNITS_PER_STEP: usize = 16;
/// Limits on a schema's patterns, and on the bytes of each as text and when it is compiled.
const MAX_PATTERNS: usize = 32;
const MAX_PATTERN_LEN: usize = 512;
const MAX_PATTERN_SIZE: usize = 64 << 10;

/// Whether a schema compiles quickly, and all its references are pointers into itself.
pub(super) fn is_compilable(root: &Value) -> bool {
    let mut patterns = Vec::new();
    let mut open = vec![(root, 0)];
    while let Some((value, depth)) = open.pop() {
        if depth > MAX_NESTING {
            return false;
        }
        open.extend(value.as_array().into_iter().flatten().map(|item| (item, depth + 1)));
        for (key, inner) in value.as_object().into_iter().flatten() {
            match (key.as_str(), inner) {
                ("$dynamicRef" | "$recursiveRef", _) => return false,
                ("$id" | "$schema", Value::String(_)) if !std::ptr::eq(value, root) => return false,
                ("$ref", Value::String(_)) if resolve(root, inner).is_none() => return false,
                ("pattern", Value::String(pattern)) => patterns.push(pattern),
                ("patternProperties", Value::Object(by_pattern)) => patterns.extend(by_pattern.keys()),
                _ => {}
            }
            open.push((inner, depth + 1));
        }
    }

    // In a schema, these classes have only ASCII.
    let is_small = |pattern: &&String| {
        pattern.len() <= MAX_PATTERN_LEN
            && regex::RegexBuilder::new(&pattern.replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]"))
                .size_limit(MAX_PATTERN_SIZE)
                .build()
                .is_ok()
    };
    // In draft 4, `id` changes what a pointer means.
    let is_draft_4 = root["$schema"].as_str().is_some_and(|draft| draft.contains("draft-04"));
    !is_draft_4 && patterns.len() <= MAX_PATTERNS && patterns.iter().all(is_small)
}

fn resolve<'s>(root: &'s Value, reference: &Value) -> Option<&'s Value> {
    let pointer = reference.as_str()?.strip_prefix('#')?;
    if pointer.contains('%') { None } else { root.pointer(pointer) }
}

/// Whether a value is validated within the limits, even if every alternative is tried.
pub(super) fn is_affordable(root: &Value, value: &Value) -> bool {
    Walk { root, steps_left: MAX_STEPS }.apply(root, value, MAX_DEPTH).is_some()
}

struct Walk<'s> {
    root: &'s Value,
    steps_left: usize,
}

impl Walk<'_> {
    fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(steps)?;
        Some(())
    }

    /// Visits every pair of a schema and a value that the validator may visit. `schema` may be a list of schemas.
    fn apply(&mut self, schema: &Value, value: &Value, depth_left: usize) -> Option<()> {
        let depth_left = depth_left.checked_sub(1)?;
        if let Value::Array(schemas) = schema {
            return schemas.iter().try_for_each(|one| self.apply(one, value, depth_left));
        }
        self.spend(1 + (length_of(schema) + length_of(value)) / UNITS_PER_STEP)?;

        let members = || value.as_object().into_iter().flatten();
        let children = || value.as_array().into_iter().flatten().chain(members().map(|(_, child)| child));
        for (keyword, inner) in schema.as_object().into_iter().flatten() {
            let mut named = inner.as_object().into_iter().flat_map(|by_name| by_name.values());
            match keyword.as_str() {
                "$ref" => self.apply(resolve(self.root, inner)?, value, depth_left)?,
                "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" => {
                    self.apply(inner, value, depth_left)?
                }
                "dependentSchemas" | "dependencies" | "dependentRequired" => {
                    named.try_for_each(|one| self.apply(one, value, depth_left))?
                }
                "properties" => {
                    members().try_for_each(|(key, child)| self.apply(&inner[key], child, depth_left))?
                }
                "patternProperties" => {
                    for one in named {
                        for (key, child) in members() {
                            self.spend(key.len() / UNITS_PER_STEP)?;
                            self.apply(one, child, depth_left)?;
                        }
                    }
                }
                "propertyNames" => members()
                    .try_for_each(|(key, _)| self.apply(inner, &Value::from(key.as_str()), depth_left))?,
                "items"
                | "prefixItems"
                | "additionalItems"
                | "unevaluatedItems"
                | "contains"
                | "additionalProperties"
                | "unevaluatedProperties" => {
                    children().try_for_each(|child| self.apply(inner, child, depth_left))?
                }
                // A search may try many states of a pattern at each byte.
                "pattern" => self.spend(length_of(value))?,
                "enum" | "required" => self.spend(length_of(inner) / UNITS_PER_STEP)?,
                "uniqueItems" => self.spend(value.to_string().len() / UNITS_PER_STEP)?,
                _ => {}
            }
        }
        Some(())
    }
}

fn length_of(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.len(),
        Value::Object(members) => members.len(),
        _ => 0,
    }
}
