//! Finds the records of one of a report's error groups again.

use super::error_text::ErrorText;
use super::totals::FOLDED;
use mcpp::base::event::{Event, Field, Level, Value};
use mcpp::base::lexer::pattern;
use mcpp::base::text::template::write_value;
use mcpp::mcp::calls::conversation::is_relay_logger;
use mcpp::mcp::calls::tally::tool_key;

/// The key of an [`ErrorGroup`](super::report::ErrorGroup) within its server.
#[derive(Clone, Debug)]
pub struct GroupSelector {
    /// The reason, with `<*>` in place of values.
    pub pattern: String,
    /// The tool.
    pub tool: Option<String>,
    /// The traceback's last frame outside libraries.
    pub frame: Option<String>,
}

impl GroupSelector {
    /// Whether a record is an error with this key. The group of folded errors has all errors of its tool.
    pub fn matches(&self, event: &Event<'_>) -> bool {
        let Event { batch, index } = *event;
        let is_error = batch.assigned_value(index, Field::TOOL_ERROR) != Value::Missing
            || event.row().level >= Some(Level::Error) && batch.lifecycle_kind(index).is_none();
        if !is_error {
            return false;
        }

        let mut tool = Vec::new();
        write_value(batch.value(index, Field::TOOL_NAME), &mut tool);
        // A group without a tool may be that of several, whose frames differ.
        let is_shared = self.tool.is_none() && self.pattern != FOLDED && !tool.is_empty();
        if !is_shared && String::from_utf8_lossy(tool_key(&tool)) != self.tool.as_deref().unwrap_or_default()
        {
            return false;
        }

        let text =
            ErrorText::from_event(event, is_relay_logger(batch.value(index, Field::LOGGER)), &mut Vec::new());
        self.pattern == FOLDED
            || (is_shared || text.frame == self.frame) && pattern::covers(&self.pattern, &text.mask)
    }
}
