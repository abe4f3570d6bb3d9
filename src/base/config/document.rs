//! A YAML (or JSON) document as a tree with spans. The only module that uses the YAML crate.
//!
//! * Every node, key and decoded byte has a location, so errors inside quoted, folded or literal scalars are underlined
//!   exactly.
//! * Features that can obscure a file's meaning are errors: tags, multiple documents and duplicate keys.
//! * An alias is a copy of its anchor's value, and the total size of the copies is limited.
//! * Depth is limited to [`DEPTH`], because trees are walked recursively.

mod anchors;
mod normalize;
mod pasted_text;

use std::collections::HashMap;
use std::ops::Range;

use saphyr_parser::{Event, Parser, ScalarStyle};

use super::Diags;
use super::source_map::{self, Style};
use super::variables::SettingValues;
use crate::base::sorting::IntoMap as _;
use anchors::{Anchors, MERGE_KEY};

/// Maximum nesting of lists and maps; over ten times what a pipeline needs.
pub const DEPTH: usize = 64;

/// A value with its location.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The value.
    pub value: NodeValue,
    /// Its bytes in the file.
    pub range: Range<usize>,
}

/// The value of a [`Node`].
#[derive(Clone, Debug, PartialEq)]
pub enum NodeValue {
    /// `null`, `~` or nothing.
    Null,
    /// true or false.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// Text. `offsets[i]` is the file offset of decoded byte `i`, one more for the end.
    Text {
        /// The decoded text.
        text: String,
        /// File offset of each decoded byte.
        offsets: Vec<usize>,
        /// The parts that are values of variables.
        values: SettingValues,
    },
    /// A list.
    List(Vec<Node>),
    /// A map, in the file's order: key text, key range, value.
    Map(Vec<(String, Range<usize>, Node)>),
}

impl NodeValue {
    /// Text without values of variables.
    pub fn text(text: impl Into<String>, offsets: Vec<usize>) -> NodeValue {
        NodeValue::Text { text: text.into(), offsets, values: SettingValues::default() }
    }
}

impl Node {
    /// The child of a map with this key.
    pub fn get(&self, key: &str) -> Option<&Node> {
        match &self.value {
            NodeValue::Map(entries) => entries.iter().find(|(k, _, _)| k == key).map(|(_, _, v)| v),
            _ => None,
        }
    }

    /// Converts to JSON, dropping the locations.
    pub fn to_json(&self) -> serde_json::Value {
        use serde_json::Value;
        match &self.value {
            NodeValue::Null => Value::Null,
            NodeValue::Bool(b) => (*b).into(),
            NodeValue::Int(n) => (*n).into(),
            NodeValue::Float(n) => (*n).into(),
            NodeValue::Text { text, .. } => text.clone().into(),
            NodeValue::List(items) => items.iter().map(Node::to_json).collect(),
            NodeValue::Map(entries) => {
                Value::Object(entries.iter().map(|(k, _, v)| (k.clone(), v.to_json())).into_members())
            }
        }
    }

    /// The value's type, for messages.
    pub fn describe(&self) -> &'static str {
        match &self.value {
            NodeValue::Null => "nothing",
            NodeValue::Bool(_) => "true or false",
            NodeValue::Int(_) => "a whole number",
            NodeValue::Float(_) => "a number",
            NodeValue::Text { .. } => "text",
            NodeValue::List(_) => "a list",
            NodeValue::Map(_) => "a map",
        }
    }
}

/// Parses a document. Locations are offsets in `text` plus `base`.
///
/// Returns `None` and reports to `diags` if the text is invalid, empty or uses unsupported features.
pub fn parse(text: &str, base: usize, diags: &mut Diags) -> Option<Node> {
    let (normalized, offsets) = normalize::normalize(text, base);
    build_tree(text, &normalized, offsets, diags)
}

/// Like [`parse`], for a catalog that is compiled in. It needs no normalising, which would parse it twice at every start.
pub fn parse_built_in(text: &str, diags: &mut Diags) -> Option<Node> {
    build_tree(text, text, OffsetMap::new(text, 0), diags)
}

fn build_tree(text: &str, normalized: &str, offsets: OffsetMap, diags: &mut Diags) -> Option<Node> {
    let base = offsets.base;
    let (open, anchors) = (Vec::new(), Anchors::default());
    let mut builder = TreeBuilder { text, offsets, open, anchors, root: None, diags, documents: 0 };
    let (mut parser, mut last_event) = (Parser::new_from_str(normalized), base);
    while let Some(event) = parser.next_event() {
        match event {
            Ok((event, span)) => {
                let range = builder.offsets.at(span.start.index())..builder.offsets.at(span.end.index());
                last_event = range.start;
                if !builder.handle_event(event, range) {
                    return None;
                }
            }
            Err(error) => {
                let at = builder.offsets.at(error.marker().index());
                match pasted_text::before_error(text, last_event - base, at - base) {
                    Some(found) => {
                        let range = found.range(base);
                        builder.diags.findings.retain(|warning| warning.range != range);
                        builder.diags.error(range, &found.message, "here", Some(found.help.into()));
                    }
                    None => builder.report_syntax(at, error.info()),
                }
                return None;
            }
        }
    }
    let root = builder.root.take();
    if root.is_none() {
        diags.error(
            base..base,
            "the file is empty",
            "nothing here",
            Some("a pipeline needs at least `sources:` and `sinks:`".into()),
        );
    }
    root
}

/// Maps the YAML crate's character offsets to global byte offsets.
struct OffsetMap {
    /// Byte offset of each character.
    bytes: Vec<usize>,
    len: usize,
    base: usize,
}

impl OffsetMap {
    fn new(text: &str, base: usize) -> OffsetMap {
        let bytes = text.char_indices().map(|(at, _)| at).collect();
        OffsetMap { bytes, len: text.len(), base }
    }

    fn at(&self, character: usize) -> usize {
        self.base + self.bytes.get(character).copied().unwrap_or(self.len)
    }
}

/// A list or map that is not finished.
struct OpenCollection {
    start: usize,
    flow: bool,
    /// The parser's number for its anchor; 0 if it has none.
    anchor: usize,
    kind: OpenKind,
}

enum OpenKind {
    List(Vec<Node>),
    Map {
        entries: Vec<(String, Range<usize>, Node)>,
        key: Option<(String, Range<usize>)>,
        seen: HashMap<String, usize>,
    },
}

struct TreeBuilder<'a> {
    text: &'a str,
    offsets: OffsetMap,
    open: Vec<OpenCollection>,
    anchors: Anchors,
    root: Option<Node>,
    diags: &'a mut Diags,
    documents: usize,
}

impl TreeBuilder<'_> {
    /// Handles one parser event. Returns false to stop parsing.
    fn handle_event(&mut self, event: Event<'_>, range: Range<usize>) -> bool {
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
            Event::DocumentStart(_) => {
                self.documents += 1;
                if self.documents > 1 {
                    self.diags.error(
                        range,
                        "a pipeline file must contain only one document",
                        "a second one begins here",
                        Some("move it to a separate file".into()),
                    );
                    return false;
                }
            }
            Event::Alias(anchor) => {
                return match self.anchors.copy(anchor, DEPTH - self.open.len()) {
                    Ok(value) => self.add_alias(Node { value, range }),
                    Err(error) => self.report_anchor(range, error),
                };
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.reject_tag(&range, tag.is_some());
                if style == ScalarStyle::Plain
                    && let Some(found) = pasted_text::in_plain_scalar(self.source(&range))
                {
                    self.diags.warning(
                        found.range(range.start),
                        &found.message,
                        "here",
                        Some(found.help.into()),
                    );
                }
                let node = self.scalar(&text, style, range);
                return self.add_anchored(node, anchor);
            }
            Event::SequenceStart(anchor, tag) => {
                self.reject_tag(&range, tag.is_some());
                return self.begin(range, anchor, OpenKind::List(Vec::new()));
            }
            Event::MappingStart(anchor, tag) => {
                self.reject_tag(&range, tag.is_some());
                let kind = OpenKind::Map { entries: Vec::new(), key: None, seen: HashMap::new() };
                return self.begin(range, anchor, kind);
            }
            Event::SequenceEnd | Event::MappingEnd => return self.end(range),
        }
        true
    }

    fn source(&self, range: &Range<usize>) -> &str {
        self.text.get(range.start - self.offsets.base..range.end - self.offsets.base).unwrap_or("")
    }

    fn add_alias(&mut self, node: Node) -> bool {
        if self.expects_key() && !matches!(node.value, NodeValue::Text { .. }) {
            self.diags.error(node.range, "a key must be text", "an alias of another value", None);
            return false;
        }
        self.add(node);
        true
    }

    fn add_anchored(&mut self, node: Node, anchor: usize) -> bool {
        if anchor != 0
            && let Err(error) = self.anchors.define(anchor, &node.value)
        {
            return self.report_anchor(node.range, error);
        }
        self.add(node);
        true
    }

    fn report_anchor(&mut self, range: Range<usize>, error: anchors::AnchorError) -> bool {
        self.diags.error(range, error.message, "here", Some(error.help.into()));
        false
    }

    fn expects_key(&self) -> bool {
        matches!(self.open.last(), Some(OpenCollection { kind: OpenKind::Map { key: None, .. }, .. }))
    }

    fn reject_tag(&mut self, range: &Range<usize>, tag: bool) {
        if tag {
            self.diags.error(
                range.clone(),
                "tags are not supported",
                "a tag",
                Some("remove the tag; quote a value to make it text".into()),
            );
        }
    }

    fn begin(&mut self, range: Range<usize>, anchor: usize, kind: OpenKind) -> bool {
        if self.open.len() == DEPTH {
            self.diags.error(range, "too deeply nested", format!("more than {DEPTH} levels"), None);
            return false;
        }
        if self.expects_key() {
            let end = range.end.max(range.start + 1);
            self.diags.error(range.start..end, "a key must be text", "a list or map as key", None);
            return false;
        }
        // The event of a collection with an anchor starts at that anchor.
        let source = self.source(&range);
        let flow = source.starts_with(['[', '{']) || source.starts_with('&') && source.ends_with(['[', '{']);
        self.open.push(OpenCollection { start: range.start, flow, anchor, kind });
        true
    }

    fn end(&mut self, range: Range<usize>) -> bool {
        let open = self.open.pop().expect("the parser pairs starts and ends");
        let (value, children) = match open.kind {
            OpenKind::List(items) => {
                let span = items.first().zip(items.last()).map(|(a, b)| a.range.start..b.range.end);
                (NodeValue::List(items), span)
            }
            OpenKind::Map { entries, .. } => {
                let span = entries.first().zip(entries.last()).map(|(a, b)| {
                    let end = if b.2.range.is_empty() { b.1.end } else { b.2.range.end };
                    a.1.start..end
                });
                (NodeValue::Map(anchors::merge(entries, self.diags)), span)
            }
        };
        let range =
            if open.flow { open.start..range.end } else { children.unwrap_or(open.start..range.start) };
        self.add_anchored(Node { value, range }, open.anchor)
    }

    /// Attaches a finished node as a key, value, list item or the root.
    fn add(&mut self, node: Node) {
        let Some(open) = self.open.last_mut() else {
            self.root = Some(node);
            return;
        };
        match &mut open.kind {
            OpenKind::List(items) => items.push(node),
            OpenKind::Map { entries, key, seen } => match key.take() {
                Some((text, range)) => entries.push((text, range, node)),
                None => {
                    // Keys are taken verbatim: `1:` is the key "1".
                    let text = match node.value {
                        NodeValue::Text { text, .. } => text,
                        _ => {
                            let base = self.offsets.base;
                            let source = self.text.get(node.range.start - base..node.range.end - base);
                            source.unwrap_or("").to_owned()
                        }
                    };
                    if text.is_empty() {
                        self.diags.error(node.range.clone(), "a key is empty", "no key", None);
                    } else if let Some(first) = seen.get(&text).filter(|_| text != MERGE_KEY) {
                        let line = self.text[..*first].bytes().filter(|b| *b == b'\n').count() + 1;
                        self.diags.error(
                            node.range.clone(),
                            format!("duplicate key `{text}`"),
                            "again here",
                            Some(format!("first defined on line {line}; keep one of them")),
                        );
                    }
                    seen.entry(text.clone()).or_insert(node.range.start - self.offsets.base);
                    *key = Some((text, node.range));
                }
            },
        }
    }

    fn scalar(&self, text: &str, style: ScalarStyle, range: Range<usize>) -> Node {
        let style = match style {
            ScalarStyle::Plain => Style::Plain,
            ScalarStyle::SingleQuoted => Style::Single,
            ScalarStyle::DoubleQuoted => Style::Double,
            ScalarStyle::Literal | ScalarStyle::Folded => Style::Block,
        };
        if style == Style::Plain {
            if text.is_empty() {
                return Node { value: NodeValue::Null, range: range.start..range.start };
            }
            if let Some(value) = resolve_plain(text) {
                return Node { value, range };
            }
        }
        let source = self.source(&range);
        let offsets = source_map::map(source, text, style, range.start);
        let trimmed = range.start + source.trim_end().len();
        let value = NodeValue::text(text, offsets);
        Node { value, range: range.start..trimmed.max(range.start) }
    }

    fn report_syntax(&mut self, mut at: usize, info: &str) {
        if info.contains("plain scalar, found a tab") {
            // The parser points at the value before the tab.
            at += self.text[at - self.offsets.base..].find('\t').unwrap_or(0);
        }
        let rest = &self.text[at - self.offsets.base..];
        let before = &self.text[..at - self.offsets.base];
        let line_start = before.rfind('\n').map_or(0, |n| n + 1);
        let line = self.text[line_start..].lines().next().unwrap_or("");
        let indent = &line[..line.len() - line.trim_start().len()];
        let in_flow = self.open.last().is_some_and(|open| open.flow);
        let (message, help) = if info.contains("recursion") {
            ("too deeply nested", "flatten it")
        } else if indent.contains('\t') {
            ("a tab in the indentation", "indent with spaces")
        } else if info.contains("quoted scalar") && info.contains("escape") {
            ("invalid YAML escape", "write \\\\ for a backslash, or use single quotes")
        } else if info.contains("trailing content") && !in_flow {
            ("the value continues after its closing quote", r#"quote the whole value, as in '"v" + version'"#)
        } else if info.contains("quoted scalar") {
            ("a quote is not closed", "close it")
        } else if info.contains("unexpected character") {
            ("a value cannot begin with this character", "quote it")
        } else if let Some(open) = self.open.last().filter(|_| in_flow && rest.trim_start().is_empty()) {
            at = open.start;
            ("a `[` or `{` is not closed", "close it")
        } else if normalize::is_flow_indentation(info) {
            ("a `[` or `{` is not closed", "close it before this line, or indent this line further")
        } else if in_flow {
            ("`,` `[` `]` `{` `}` end an unquoted value here", "quote it")
        } else if info.contains("mapping values") && before[line_start..].matches('"').count() % 2 == 1 {
            (
                "`: ` ends an unquoted value, even between its inner quotes",
                r#"put the whole value in single quotes, as in line: 'format("{level}: {message}")'"#,
            )
        } else if info.contains("mapping values") {
            ("unexpected `:`", "quote a value that contains `: `, and check the indentation")
        } else if info.contains("unknown anchor") {
            (
                "no anchor of this name precedes the alias",
                "mark the value with `&NAME` above, or quote text that begins with `*`",
            )
        } else {
            ("invalid YAML", "check the indentation and the quotes")
        };
        let width = self.text[at - self.offsets.base..]
            .chars()
            .next()
            .filter(|c| *c != '\n')
            .map_or(0, char::len_utf8);
        // Show the YAML crate's message only if there is no more specific one.
        let label = if message == "invalid YAML" { info } else { "here" };
        self.diags.error(at..at + width, message, label, Some(help.into()));
    }
}

/// Resolves an unquoted scalar by YAML's core schema; `None` if it is a string.
pub fn resolve_plain(text: &str) -> Option<NodeValue> {
    match text {
        "null" | "Null" | "NULL" | "~" => return Some(NodeValue::Null),
        "true" | "True" | "TRUE" => return Some(NodeValue::Bool(true)),
        "false" | "False" | "FALSE" => return Some(NodeValue::Bool(false)),
        _ => {}
    }
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if let Some(hex) = text.strip_prefix("0x") {
        return i64::from_str_radix(hex, 16).ok().map(NodeValue::Int);
    }
    if let Some(octal) = text.strip_prefix("0o") {
        return i64::from_str_radix(octal, 8).ok().map(NodeValue::Int);
    }
    if !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    if let Ok(n) = text.parse() {
        return Some(NodeValue::Int(n));
    }
    let numeric = digits.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'-' | b'+'));
    if !numeric {
        return None;
    }
    text.parse().ok().map(NodeValue::Float)
}

#[cfg(test)]
mod tests;
