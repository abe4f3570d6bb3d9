//! Phrases that the messages of several rules share.

use chrono::{Local, TimeZone as _};

use mcpp::base::event::{DAY, ErrorClass, MINUTE, Nanos};
use mcpp::base::text::human::NO_TEXT;
use mcpp::mcp::calls::causes::{is_class, is_unanswered, top_causes};
use mcpp::mcp::calls::periods::COARSE_STEP;

const LOST: &str = "lost: the server is unreachable, has ended during the call, or has forgotten its task";

/// Formats the local time of day: `03:05`.
pub fn time_of_day(time: Nanos) -> String {
    Local.timestamp_nanos(time).format("%H:%M").to_string()
}

/// Formats a past time, with its date unless it is less than a day before `now`.
pub fn past_time(time: Nanos, now: Nanos) -> String {
    let format = if now - time < DAY { "%H:%M" } else { "%Y-%m-%dT%H:%M" };
    Local.timestamp_nanos(time).format(format).to_string()
}

/// The name of a tool in a message.
pub fn tool_name(tool: &str) -> &str {
    if tool.is_empty() { "a tool" } else { tool }
}

/// Quotes the most frequent of the error texts. If they are only classes, it says how to get the server's words.
pub fn quote_causes(mut texts: Vec<(&str, u64)>) -> String {
    if !texts.is_empty()
        && texts.iter().all(|(text, _)| is_unanswered(text) || is_class(text) && text.contains(NO_TEXT))
    {
        let explain = |(text, count)| (if text == ErrorClass::Lost.as_str() { LOST } else { text }, count);
        return top_causes(texts.into_iter().map(explain));
    }
    if texts.iter().all(|(text, _)| is_class(text)) {
        let hint =
            "The log does not have the server's words; `mcpp wrap` and `mcpp proxy` log them with --errors.";
        return format!("{}\n{hint}", top_causes(texts.into_iter())).trim_start().to_owned();
    }

    // A class with a status tells more than the server's own lines.
    texts.retain(|(text, _)| !is_class(text) || text.contains(' '));
    top_causes(texts.into_iter())
}

/// Returns `name` if it is safe as an argument of a suggested command. Names in log files can be any text.
pub fn argument(name: &str) -> Option<&str> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '/'));
    // A slash separates a namespace from a name.
    let is_name = |part: &str| !part.is_empty() && !part.starts_with('-');
    (is_plain && name.split('/').count() <= 2 && name.split('/').all(is_name)).then_some(name)
}

/// Builds the command that shows a target's log from shortly before `time`.
pub fn logs_command(target: &str, time: Nanos, now: Nanos) -> String {
    let start = (time - MINUTE).div_euclid(COARSE_STEP) * COARSE_STEP;
    format!("mcpp logs {} --since {}", argument(target).unwrap_or("--all"), past_time(start, now))
}
