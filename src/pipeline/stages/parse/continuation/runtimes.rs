//! Multiline rules for runtimes that do not simply indent: Ruby, Rails, Elixir, Erlang, GlassFish and klog.

use memchr::memchr;
use serde::{Deserialize, Serialize};

use super::markers::is_tool_line;
use super::{ContinuationState, FirstLine, Phase, RecordClass};
use crate::base::event::Level;
use crate::base::lexer::literals;
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::line_shape::{is_ruby_frame, trim_end};

/// The runtime that wrote a text record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum Runtime {
    #[default]
    Unknown,
    /// Ruby's `Logger`, which starts every record with a header.
    RubyLogger,
    /// Rails' exception report without a header.
    Rails,
    /// Elixir or Erlang, after a line that starts with `** `.
    Beam,
}

/// Starts of the lines that Elixir's logger and Plug add to the report of a crashed process.
const BEAM_LABELS: [&str; 25] = [
    "Last message",
    "State: ",
    "Client #PID",
    "Client :",
    "Function: ",
    "Process Label: ",
    "Server: ",
    "Request: ",
    "Initial Call: ",
    "Ancestors: ",
    "Message Queue Length: ",
    "Messages: ",
    "Links: ",
    "Dictionary: ",
    "Trapping Exits: ",
    "Status: ",
    "Heap Size: ",
    "Stack Size: ",
    "Reductions: ",
    "Neighbours:",
    "Pid: ",
    "Start Call: ",
    "Restart: ",
    "Shutdown: ",
    "Type: ",
];

impl ContinuationState {
    /// Classifies a trimmed first line that no other rule matched. `is_padded`: it ended with spaces.
    #[inline]
    pub(super) fn classify_runtime(&mut self, line: &[u8], is_padded: bool) -> RecordClass {
        match line {
            [b'[', b'#', b'|', ..] if !line.ends_with(b"|#]") => return RecordClass::GlassFish,
            [b'=', ..] if line.ends_with(b"===") && formats::has_header(line) => {
                return RecordClass::ErlangReport;
            }
            [b'A'..=b'Z', b'0'..=b'9', .., b'=', b'<'] if formats::has_header(line) => {
                return RecordClass::Klog;
            }
            [b'*', b'*', b' ', b'(', ..] => (self.runtime, self.frames) = (Runtime::Beam, true),
            [b'A'..=b'Z', b',', b' ', b'[', ..] => {
                let message = literals::find(line, b": ").map_or(line.len(), |at| at + 2);
                (self.runtime, self.tags) = (Runtime::RubyLogger, split_tags(&line[message..]).0);
            }
            [.., b']'] if !is_padded => {}
            [b'[', .., b']'] | [.., b')', b':'] => {
                let (tags, text) = split_tags(line);
                if text.is_empty() || is_rails_exception(text) {
                    (self.runtime, self.tags) = (Runtime::Rails, tags);
                }
            }
            _ => {}
        }
        RecordClass::Text
    }

    /// Whether a line continues a record that has an end marker.
    pub(super) fn joins_delimited(&mut self, line: &[u8]) -> bool {
        let line = trim_end(line);
        let (joins, ends) = match self.kind {
            _ if self.phase == Phase::Ended => return false,
            RecordClass::GlassFish => (!line.starts_with(b"[#|"), line.ends_with(b"|#]")),
            RecordClass::Klog if line.starts_with(b" >") => (true, !line.ends_with(b"=<")),
            RecordClass::Klog => (line.starts_with(b"\t") || line.starts_with(b"  "), false),
            _ if matches!(line, [b' ' | b'\t' | b'*', ..]) => (true, false),
            _ => (
                self.blanks == 0
                    && !line.starts_with(b"{\"")
                    && !is_tool_line(line)
                    && !formats::has_header(line),
                false,
            ),
        };
        self.phase = if ends { Phase::Ended } else { Phase::Start };
        joins
    }

    /// Whether an unindented line is part of a Ruby exception, or repeats the tags of a record with a header.
    pub(super) fn joins_ruby(&mut self, line: &[u8]) -> bool {
        let (tags, text) = split_tags(trim_end(line));
        if tags != 0 && tags != self.tags {
            return false;
        }
        if is_ruby_frame(text) && !formats::has_header(text) {
            (self.frames, self.told) = (true, true);
            return true;
        }
        match self.runtime {
            Runtime::Unknown | Runtime::Beam => false,
            Runtime::RubyLogger if tags != 0 => true,
            _ if text == b"Causes:"
                || text.starts_with(b"Caused by: ")
                || text.starts_with(b"Information for") =>
            {
                self.told = false;
                true
            }
            _ => {
                let is_template_frame = text.starts_with(b"app/") && !text.contains(&b' ');
                text.is_empty() || is_template_frame || !self.told && is_rails_exception(text)
            }
        }
    }

    /// Whether an unindented line is part of the report of a crashed Elixir or Erlang process.
    pub(super) fn joins_beam(&mut self, line: &[u8], first_line: FirstLine) -> bool {
        let is_problem = first_line.level >= Some(Level::Warn);
        if is_problem && line.starts_with(b"** ") {
            self.runtime = Runtime::Beam;
            return true;
        }
        let is_report = self.runtime == Runtime::Beam || is_problem && first_line.terminated;
        is_report
            && (BEAM_LABELS.iter().any(|label| line.starts_with(label.as_bytes()))
                || line.starts_with(b"Client ") && (line.ends_with(b" is alive") || line.ends_with(b" is dead"))
                // The exception's message may have several lines before the indented frames.
                || self.runtime == Runtime::Beam && self.texts == 0 && !line.starts_with(b"** ") && self.joins_weakly(line, true))
    }
}

/// Splits `[a] [b] text` into a hash of the tags, which is 0 if there are none, and the text.
fn split_tags(line: &[u8]) -> (u16, &[u8]) {
    let mut text = line;
    while text.starts_with(b"[")
        && let Some(close) = memchr(b']', text)
    {
        text = text[close + 1..].trim_ascii_start();
    }
    match trim_end(&line[..line.len() - text.len()]) {
        [] => (0, text),
        tags => ((xxhash_rust::xxh3::xxh3_64(tags) as u16).max(1), text),
    }
}

/// `ActiveRecord::RecordNotFound (no such row):`
fn is_rails_exception(text: &[u8]) -> bool {
    let (name, rest) =
        text.split_at(text.iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b':').count());
    name.first().is_some_and(u8::is_ascii_uppercase)
        && rest.starts_with(b" (")
        && (name.ends_with(b"Error") || literals::find(name, b"::").is_some() || rest.ends_with(b"):"))
}
