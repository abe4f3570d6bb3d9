//! The settings of one source, stage or sink, with their locations in the file.

use std::io::Read;
use std::ops::Range;
use std::path::Path;

use serde::de::DeserializeOwned;

use super::Diags;
use super::document::{Node, NodeValue};
use super::variables::TemplateText;
use crate::base::lexer::encoding::TextEncoding;

/// One component's settings, validated against its schema.
#[derive(Clone, Copy, Debug)]
pub struct Settings<'a> {
    /// The value under the kind's key.
    pub node: &'a Node,
    /// Base directory for relative paths.
    pub dir: &'a Path,
}

impl Settings<'_> {
    /// Deserialises the settings. Fails only if type and schema disagree; the caller reports that error at
    /// [`Settings::range`].
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, String> {
        serde_json::from_value(self.node.to_json()).map_err(|e| e.to_string())
    }

    /// Like [`Settings::decode`], but reports the error to `diags`.
    pub fn read<T: DeserializeOwned>(&self, diags: &mut Diags) -> Option<T> {
        self.decode().map_err(|error| diags.error(self.range(), error, "these settings", None)).ok()
    }

    /// `text`, which is the setting at `path` or its default, with the values of variables in it.
    pub fn text_at<'t>(&self, path: &[&str], text: &'t str) -> TemplateText<'t> {
        match &self.find(path).value {
            NodeValue::Text { text: given, values, .. } if given == text => {
                TemplateText { text, values: values.clone() }
            }
            _ => text.into(),
        }
    }

    /// The settings at `path`, or at its deepest existing ancestor.
    pub fn at(&self, path: &[&str]) -> Settings<'_> {
        Settings { node: self.find(path), dir: self.dir }
    }

    /// The location of all the settings.
    pub fn range(&self) -> Range<usize> {
        self.node.range.clone()
    }

    /// The location of the value at `path` (keys, or list indices as digits), or of its deepest existing ancestor.
    pub fn range_at(&self, path: &[&str]) -> Range<usize> {
        self.find(path).range.clone()
    }

    /// The location of the last key of `path`, or of the nearest ancestor if the key is absent.
    pub fn key_at(&self, path: &[&str]) -> Range<usize> {
        let (last, parents) = path.split_last().unwrap_or((&"", &[]));
        let parent = self.find(parents);
        let NodeValue::Map(entries) = &parent.value else { return parent.range.clone() };
        let entry = entries.iter().find(|(key, _, _)| key == last);
        entry.map_or_else(|| parent.range.clone(), |(_, range, _)| range.clone())
    }

    /// The location of bytes `part` of a setting's decoded text, for errors inside expressions and patterns.
    pub fn range_in(&self, path: &[&str], part: Range<usize>) -> Range<usize> {
        let node = self.find(path);
        match &node.value {
            NodeValue::Text { offsets, .. } if part.start < offsets.len() => {
                let start = offsets[part.start];
                let end = offsets[part.end.min(offsets.len() - 1)];
                start..end.max(start + 1)
            }
            _ => node.range.clone(),
        }
    }

    /// The encoding that the setting at `path` names with `label`; UTF-8 without one.
    pub fn encoding_at(&self, path: &[&str], label: Option<&str>, diags: &mut Diags) -> Option<TextEncoding> {
        let encoding = label.map_or(Ok(TextEncoding::default()), TextEncoding::parse);
        encoding.map_err(|message| diags.error(self.range_at(path), message, "this name", None)).ok()
    }

    /// Reads a file, resolving a relative path against the base directory.
    pub fn read_file(&self, path: &str) -> Result<Vec<u8>, String> {
        let full = self.dir.join(path);
        std::fs::read(&full).map_err(|e| format!("cannot read {}: {e}", full.display()))
    }

    /// Like [`Settings::read_file`], but returns `None` for a file of more than `limit` bytes.
    pub fn read_file_within(&self, path: &str, limit: u64) -> Result<Option<Vec<u8>>, String> {
        let full = self.dir.join(path);
        let unreadable = |cause: std::io::Error| format!("cannot read {}: {cause}", full.display());
        let file = std::fs::File::open(&full).map_err(unreadable)?;
        let size = file.metadata().map_err(unreadable)?.len();
        if size > limit {
            return Ok(None);
        }
        // A pipe or device reports no size, so the read is limited too.
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(size as usize).map_err(|cause| unreadable(cause.into()))?;
        file.take(limit.saturating_add(1)).read_to_end(&mut bytes).map_err(unreadable)?;
        Ok((bytes.len() as u64 <= limit).then_some(bytes))
    }

    fn find(&self, path: &[&str]) -> &Node {
        let mut node = self.node;
        for key in path {
            let next = match &node.value {
                NodeValue::Map(_) => node.get(key),
                NodeValue::List(items) => key.parse::<usize>().ok().and_then(|at| items.get(at)),
                _ => None,
            };
            let Some(next) = next else { break };
            node = next;
        }
        node
    }
}
