//! Multiline rules for lines with a [prefix](line_prefix).

use super::{Arrival, ContinuationState, FirstLine, Phase, RecordClass};
use crate::pipeline::grammar::line_prefix::{self, after_progress_bar, is_own_record, split_server};
use crate::pipeline::grammar::line_shape::{indent, is_documented_tool_line};
use crate::pipeline::stages::extract::phrases::begins_with_phrase;

fn server_hash(name: &[u8]) -> u16 {
    (xxhash_rust::xxh3::xxh3_64(name) as u16).max(1)
}

impl ContinuationState {
    /// Like [`ContinuationState::begin`], for a line that may have a prefix.
    #[inline(never)]
    pub(super) fn begin_prefixed(line: &[u8]) -> ContinuationState {
        let text = line_prefix::strip(line);
        let mut state = ContinuationState::begin_bare(text);
        if text.len() < line.len() {
            state.prefixed = true;
            state.server = split_server(line).map_or(0, |(name, _)| server_hash(name));
            // Only a line without any text may be dropped.
            if state.kind == RecordClass::Blank {
                state.kind = RecordClass::Text;
            }
        }
        state
    }

    /// Like [`ContinuationState::begin`], for the text of a syslog file's line. Only a crash has rules of its own there.
    #[inline(never)]
    pub(super) fn begin_in_syslog(writer: &[u8], text: &[u8]) -> ContinuationState {
        let state = ContinuationState::begin_bare(text);
        let state = if state.is_crash() { state } else { ContinuationState::default() };
        ContinuationState { syslog_writer: server_hash(writer), ..state }
    }

    /// Each line of a syslog file is a record, unless it is part of a stack trace that the same process prints.
    #[inline(never)]
    pub(super) fn joins_in_syslog(
        &mut self,
        writer: &[u8],
        text: &[u8],
        first_line: &mut dyn FnMut() -> FirstLine,
    ) -> bool {
        let mut next = *self;
        let joins = self.syslog_writer == server_hash(writer)
            && next.joins_by_rules(text, Arrival::default(), first_line)
            && next.is_crash();
        if joins {
            *self = next;
        }
        joins
    }

    /// Returns the part of `line` that the rules examine, or `None` if the prefix shows that it starts a record.
    #[inline(never)]
    pub(super) fn strip_prefix<'a>(
        &mut self,
        line: &'a [u8],
        first_line: &mut dyn FnMut() -> FirstLine,
    ) -> Option<&'a [u8]> {
        let text = match split_server(line) {
            _ if matches!(self.kind, RecordClass::GlassFish | RecordClass::Klog) && self.server == 0 => {
                return Some(line);
            }
            Some((name, text)) if self.server == server_hash(name) => text,
            // A list item in an error message looks the same, but has no header.
            Some((_, text))
                if self.server != 0
                    || crate::pipeline::grammar::formats::has_header(text)
                    || text.starts_with(b"{")
                    || super::starts_record(text) =>
            {
                return None;
            }
            // A YAML list item has indented members, while the gateway's own lines have bullets.
            None if self.server != 0 => {
                let is_member =
                    indent(line) > 0 && !matches!(line.trim_ascii_start(), [b'-' | b'>', b' ', ..]);
                let is_item = self.armour > 0
                    || is_member && self.kind == RecordClass::Text && !self.about(first_line).headed;
                return is_item.then_some(line);
            }
            _ => line,
        };
        after_progress_bar(text).is_none().then_some(text)
    }

    /// Whether the text of an indented line is a tool call or a record, rather than a detail of the open record.
    pub(super) fn is_independent(&mut self, text: &[u8], first_line: &mut dyn FnMut() -> FirstLine) -> bool {
        let may_end = match self.kind {
            RecordClass::Text => !self.opener,
            RecordClass::Traceback => self.phase == Phase::ExceptionMessage,
            RecordClass::Banner | RecordClass::Drawn | RecordClass::Warning => true,
            _ => self.told,
        };
        // pino-pretty prints fields as `tool_call: "name"`.
        let is_call = is_documented_tool_line(text)
            && !matches!(
                text.split(|b| *b == b' ').nth(1),
                Some([b'"' | b'{', ..] | [b'0'..=b'9', ..] | b"true")
            );
        if !may_end || !(is_call || begins_with_phrase(text) || is_own_record(text)) {
            return false;
        }
        // .NET prints the message below its header, and a colon introduces quoted output.
        let first_line = self.about(first_line);
        self.kind != RecordClass::Text || !(first_line.empty || first_line.announces)
    }
}
