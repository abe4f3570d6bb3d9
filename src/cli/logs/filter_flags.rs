//! Translates the filter flags to stages and records their original text for diagnostics.

use serde_json::{Map, Value, json};

use crate::config::flag_sources::{Condition, FlagSources};
use crate::config::units;
use crate::event::{Level, time};

use super::{LogFormat, LogsArgs, LogsEnvironment};

/// Matches tool events, with or without a tool name.
const TOOL_EVENTS: &str =
    "exists(tool.name) or exists(tool.call) or exists(tool.error) or exists(tool.duration)";

/// Matches log lines and container events. Excludes emitted tool call events, which have no line and appear only once
/// the call is known to be over.
pub(super) const LINES: &str = "not event.kind == \"tool_call\"";

impl LogsArgs {
    /// Whether to hide emitted tool call events. They are kept if a flag refers to tools, and in exports, which may be
    /// counted later.
    pub(super) fn hides_call_events(&self, env: LogsEnvironment) -> bool {
        let mentions_tools = |expression: &Option<String>| {
            expression.as_ref().is_some_and(|text| text.contains("tool.") || text.contains("event.kind"))
        };
        let exports = self.to.is_some() || self.format == LogFormat::Json && self.tail_limit(env).is_none();
        !(exports
            || self.tools
            || self.tool.is_some()
            || mentions_tools(&self.where_)
            || mentions_tools(&self.fail_on))
    }

    /// Translates `--since` and `--until` to `period` settings. Fails if either is invalid or the range is empty.
    pub(super) fn to_period(&self, env: LogsEnvironment) -> Result<Option<Value>, String> {
        let read = |text: &Option<String>| match text {
            Some(text) => {
                units::parse_time_bound(text, env.now, self.utc).map(|when| Some((when, text.clone())))
            }
            None => Ok(None),
        };
        let (since, until) = (read(&self.since)?, read(&self.until)?);
        if let (Some((from, since)), Some((to, until))) = (&since, &until)
            && from >= to
        {
            return Err(format!("--since {since} is not before --until {until}: the range is empty"));
        }
        if let Some((to, until)) = until.as_ref().filter(|(to, _)| self.follow && *to <= env.now) {
            let to = time::to_rfc3339(*to);
            return Err(format!(
                "--until {until} is in the past ({to}): there is nothing to follow; remove --follow"
            ));
        }
        let mut period = Map::new();
        for (key, when) in [("since", since), ("until", until)] {
            if let Some((when, _)) = when {
                period.insert(key.to_owned(), json!(time::to_rfc3339(when)));
            }
        }
        Ok((!period.is_empty()).then_some(Value::Object(period)))
    }

    /// Translates the remaining flags to `filter` settings and records their text in `flags`.
    pub(super) fn to_filter(&self, flags: &mut FlagSources) -> Result<Option<Value>, String> {
        let mut filter = Map::new();
        let conditions = self.conditions()?;
        if !conditions.is_empty() {
            filter.insert("where".to_owned(), json!(flags.add_conditions(&conditions)));
        }
        for (key, regex) in [("match", &self.filter), ("exclude", &self.exclude)] {
            if let Some(regex) = regex {
                filter.insert(key.to_owned(), json!(regex));
            }
        }
        if let Some(expression) = &self.fail_on {
            let key = if filter.is_empty() { "where" } else { "also" };
            filter.insert(key.to_owned(), json!(expression));
        }
        for (key, own) in [("before", self.before), ("after", self.after)] {
            // Context is meaningless without a filter.
            if let Some(records) = own.or(self.context).filter(|_| !filter.is_empty()) {
                filter.insert(key.to_owned(), json!(records));
            }
        }
        Ok((!filter.is_empty()).then_some(Value::Object(filter)))
    }

    fn conditions(&self) -> Result<Vec<Condition<'_>>, String> {
        let mut conditions: Vec<Condition<'_>> = Vec::new();
        if let Some(level) = &self.level {
            let known = Level::parse(level.as_bytes());
            let known = known.ok_or_else(|| {
                format!("unknown level '{level}'; expected trace, debug, info, warn, error or fatal")
            })?;
            conditions.push(("--level", level, format!("level >= {known}")));
        }
        if let Some(grep) = &self.grep {
            conditions.push(("--grep", grep, format!("message matches {}", quoted(grep))));
        }
        if let Some(tool) = &self.tool {
            conditions.push(("--tool", tool, format!("tool.name == {}", quoted(tool))));
        }
        if self.tools {
            conditions.push(("--tools", "", TOOL_EVENTS.to_owned()));
        }
        if let Some(expression) = &self.where_ {
            conditions.push(("--where", expression, format!("({expression})")));
        }
        Ok(conditions)
    }

    /// Records the flag values that appear verbatim in the pipeline.
    pub(super) fn add_flag_sources(&self, flags: &mut FlagSources) {
        let single = [
            ("--filter", &self.filter),
            ("--grep", &self.grep),
            ("--exclude", &self.exclude),
            ("--fail-on", &self.fail_on),
            ("--timezone", &self.timezone),
            ("--as", &self.name),
            ("--host", &self.engine.host),
        ];
        for (flag, text) in single {
            if let Some(text) = text {
                flags.add(flag, text);
            }
        }
        if let Some(path) = &self.output {
            flags.add("--output", &path.to_string_lossy());
        }
        self.file.iter().for_each(|path| flags.add("--file", path));
        // Either may hold a password.
        if let Some(url) = &self.to {
            flags.add_hidden("--to", url, "");
        }
        for header in &self.header {
            if let Some((name, value)) = header.split_once(':') {
                flags.add_hidden("--header", value.trim(), name.trim());
            }
        }
    }
}

/// Quotes text as a string literal for an expression.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}
