//! Rewrites Filebeat's `${NAME:default}` references in mcpp's syntax.
//!
//! * A name is another setting if the file has one, and otherwise a variable.
//! * References to variables stay references, so an imported file contains no value from the environment.
//! * `${data.…}` is a value of a discovered container, and stays as it is.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use crate::base::config::document::{Node, NodeValue};
use crate::base::config::expand::VariableLookup;

/// Maximum nesting of references.
const MAX_DEPTH: usize = 8;

/// Maximum total size of the settings that references copy, in bytes. References to references grow exponentially.
const MAX_COPIED: usize = 256 << 10;

/// The values that references can name.
pub(super) struct ReferenceScope<'a> {
    root: &'a Node,
    variables: VariableLookup<'a>,
    copied: Cell<usize>,
    /// The settings that were named.
    pub referenced: RefCell<BTreeSet<String>>,
}

impl<'a> ReferenceScope<'a> {
    pub fn new(root: &'a Node, variables: VariableLookup<'a>) -> ReferenceScope<'a> {
        ReferenceScope { root, variables, copied: Cell::new(0), referenced: RefCell::default() }
    }

    /// Whether references were left unresolved because they copy too much.
    pub fn is_exhausted(&self) -> bool {
        self.copied.get() > MAX_COPIED
    }

    /// The list or map that a text consisting of one reference names.
    pub fn collection(&self, text: &str) -> Option<&'a Node> {
        let name = text.strip_prefix("${")?.strip_suffix('}')?.split(':').next()?;
        self.copy(name, true)
    }

    fn copy(&self, name: &str, is_collection: bool) -> Option<&'a Node> {
        let is_wanted =
            |node: &&Node| matches!(node.value, NodeValue::List(_) | NodeValue::Map(_)) == is_collection;
        let node = find(self.root, name).filter(|node| !self.is_exhausted() && is_wanted(node))?;
        self.copied.set(self.copied.get() + node.to_json().to_string().len());
        self.referenced.borrow_mut().insert(name.to_owned());
        Some(node)
    }
}

/// The value at a dotted path, whether the keys are nested or have dots.
fn find<'a>(node: &'a Node, path: &str) -> Option<&'a Node> {
    let descend = |key: &str, child: &'a Node| match path.strip_prefix(key)? {
        "" => Some(child).filter(|child| child.value != NodeValue::Null),
        rest => find(child, rest.strip_prefix('.')?),
    };
    match &node.value {
        NodeValue::Map(entries) => entries.iter().find_map(|(key, _, child)| descend(key, child)),
        NodeValue::List(items) => {
            let index = path.split('.').next()?;
            descend(index, items.get(index.parse::<usize>().ok()?)?)
        }
        _ => None,
    }
}

/// A scalar with references.
#[derive(Debug, Default, PartialEq)]
pub(super) struct VariableText {
    /// The text in mcpp's syntax.
    pub written: String,
    /// The text with the current values, for settings that decide the pipeline's structure.
    pub resolved: String,
    /// A variable that has neither a value nor a default, and the file's message for that case.
    pub unset: Option<(String, Option<String>)>,
    /// Whether it names a value of a discovered container.
    pub has_container_values: bool,
}

impl VariableText {
    pub fn parse(text: &str, scope: &ReferenceScope<'_>) -> VariableText {
        let mut parsed = VariableText::default();
        parsed.push_text(text, scope, &[]);
        parsed
    }

    /// Text in which nothing is a reference.
    pub fn literal(text: &str) -> VariableText {
        VariableText {
            written: text.replace("${", "$${"),
            resolved: text.to_owned(),
            ..VariableText::default()
        }
    }

    /// The items of a text that is one reference to a variable with a list.
    pub fn to_list(&self) -> Option<Vec<&str>> {
        let inside = self.written.strip_prefix("${")?;
        split_list(&self.resolved).filter(|_| closing_brace(inside) == Some(inside.len().saturating_sub(1)))
    }

    /// `open` has the names whose value or default is being read.
    fn push_text(&mut self, mut text: &str, scope: &ReferenceScope<'_>, open: &[&str]) {
        while let Some((before, after)) = text.split_once("${").filter(|_| open.len() < MAX_DEPTH) {
            let Some(end) = closing_brace(after) else { break };
            if before.ends_with('$') {
                self.push_literal(&text[..before.len() + "${}".len() + end]);
            } else {
                self.push_literal(before);
                self.push_reference(&after[..end], scope, open);
            }
            text = &after[end + 1..];
        }
        self.push_literal(text);
    }

    fn push_literal(&mut self, text: &str) {
        self.written.push_str(text);
        self.resolved.push_str(text);
    }

    fn push_reference(&mut self, inside: &str, scope: &ReferenceScope<'_>, open: &[&str]) {
        let (name, default, message) = match inside.split_once(':') {
            Some((name, message)) if message.starts_with('?') => (name, None, Some(&message[1..])),
            Some((name, default)) => (name, Some(default.strip_prefix('-').unwrap_or(default)), None),
            None => (inside, None, None),
        };
        let nested = [open, &[name]].concat();
        if matches!(name, "path.config" | "path.home") {
            return self.push_literal(".");
        } else if name.starts_with("data.") {
            self.has_container_values = true;
            return self.push_literal(&format!("$${{{inside}}}"));
        } else if let Some(setting) = (!open.contains(&name)).then(|| scope.copy(name, false)).flatten() {
            return match &setting.value {
                NodeValue::Text { text, .. } => self.push_text(text, scope, &nested),
                _ => self.push_literal(&setting.to_json().to_string()),
            };
        }
        let value = (scope.variables)(name).filter(|value| !value.is_empty() || default.is_none());
        match (default, message) {
            // mcpp's defaults cannot contain references, nor its names dots.
            (Some(default), _) if value.is_none() && (default.contains("${") || name.contains('.')) => {
                return self.push_text(default, scope, &nested);
            }
            (Some(default), _) if !default.contains("${") => {
                self.written += &format!("${{{name}:-{default}}}")
            }
            (_, Some(message)) => self.written += &format!("${{{name}:?{message}}}"),
            _ => self.written += &format!("${{{name}}}"),
        }
        match value.as_deref().or(default) {
            Some(value) => self.resolved.push_str(value),
            None => self.unset = Some((name.to_owned(), message.map(str::to_owned))),
        }
    }
}

/// The items of a variable's value, if Filebeat reads it as a list: `a,b` or `['a', "b"]`.
pub(super) fn split_list(value: &str) -> Option<Vec<&str>> {
    let inside = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let inside = inside.filter(|inside| inside.parse::<std::net::Ipv6Addr>().is_err());
    let (mut quote, mut depth) = (None, 0_usize);
    let is_separator = |letter: char| {
        match (quote, letter) {
            (Some(open), _) => quote = (letter != open).then_some(open),
            (None, '"' | '\'') => quote = Some(letter),
            (None, '[' | '{') => depth += 1,
            (None, ']' | '}') => depth = depth.saturating_sub(1),
            _ => {}
        }
        letter == ',' && quote.is_none() && depth == 0
    };
    let items: Vec<&str> = inside.unwrap_or(value).split(is_separator).map(str::trim).collect();
    let is_list = inside.is_some() || items.len() > 1 || value.starts_with('"');
    let items = items.into_iter().filter(|item| !item.is_empty());
    is_list.then(|| items.map(without_quotes).collect())
}

fn without_quotes(item: &str) -> &str {
    ['"', '\''].iter().find_map(|quote| item.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(item)
}

/// The offset of the brace that closes a reference.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    text.bytes().position(|byte| {
        open += i32::from(byte == b'{') - i32::from(byte == b'}');
        open == 0
    })
}
