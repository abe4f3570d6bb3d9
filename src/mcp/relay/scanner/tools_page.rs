//! Digests the tools in a result of `tools/list`, one at a time.

use crate::base::lexer::json_repair::parse_leniently;
use crate::mcp::answer_check::OutputSchema;
use crate::mcp::calls::tool_lists::{MAX_LISTED_TOOLS, ToolDigest};

/// Maximum length of one tool's definition.
pub const MAX_TOOL_BYTES: usize = 256 << 10;

/// Maximum length of all output schemas of a page.
const MAX_SCHEMA_BYTES: usize = 2 << 20;

/// The elements of `result.tools`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ToolsPage {
    /// The tools with a name, in their order.
    pub tools: Vec<(String, ToolDigest)>,
    /// Whether a tool is missing, because it is invalid or beyond a limit.
    pub is_incomplete: bool,
    /// The output schemas of the first `tools`, up to a limit on their length.
    pub schemas: Vec<String>,
    schema_bytes: usize,
}

impl ToolsPage {
    /// Adds a tool. `text` has at most its first [`MAX_TOOL_BYTES`].
    pub(super) fn add(&mut self, text: &[u8]) {
        let parsed = (self.tools.len() < MAX_LISTED_TOOLS).then(|| parse_leniently(text));
        let Some(tool) = parsed.flatten() else { return self.is_incomplete = true };
        if let Some(name) = tool["name"].as_str() {
            let name = name[..name.floor_char_boundary(super::MAX_SCALAR)].to_owned();
            if self.schema_bytes < MAX_SCHEMA_BYTES {
                let schema = OutputSchema::text_of(&tool);
                self.schema_bytes += schema.len();
                self.schemas.push(schema);
            }
            self.tools.push((name, ToolDigest::new(tool, text.len() as u64)));
        }
    }
}
