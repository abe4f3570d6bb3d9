//! Digests the tools in a result of `tools/list`, one at a time.

use crate::activity::tool_lists::{MAX_LISTED_TOOLS, ToolDigest};
use crate::lexer::json_repair::parse_leniently;

/// Maximum length of one tool's definition.
pub const MAX_TOOL_BYTES: usize = 256 << 10;

/// The elements of `result.tools`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ToolsPage {
    /// The tools with a name, in their order.
    pub tools: Vec<(String, ToolDigest)>,
    /// Whether a tool is missing, because it is invalid or beyond a limit.
    pub is_incomplete: bool,
}

impl ToolsPage {
    /// Adds a tool. `text` has at most its first [`MAX_TOOL_BYTES`].
    pub(super) fn add(&mut self, text: &[u8]) {
        let parsed = (self.tools.len() < MAX_LISTED_TOOLS).then(|| parse_leniently(text));
        let Some(tool) = parsed.flatten() else { return self.is_incomplete = true };
        if let Some(name) = tool["name"].as_str() {
            let name = name[..name.floor_char_boundary(super::MAX_SCALAR)].to_owned();
            self.tools.push((name, ToolDigest::new(tool, text.len() as u64)));
        }
    }
}
