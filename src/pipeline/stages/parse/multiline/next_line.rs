//! Asks the multiline rules, automatic or configured, whether the text of a line continues the open record.

use super::super::Parse;
use super::super::continuation::Arrival;
use super::super::record::analyse_first_line;
use super::super::state::StreamState;
use super::join_decision::JoinDecision;
use super::open_record::{OpenRecord, first_line};
use super::plain_view::plain_view;
use crate::base::event::{Nanos, Row, SECOND, Text};
use crate::pipeline::grammar::formats::{ParsedLine, parse_time_prefix};
use crate::pipeline::grammar::line_shape::is_documented_tool_line;

/// Lines within this interval count as written together. The parts of one write reach the container engine microseconds
/// apart.
pub(super) const SAME_WRITE_WINDOW: Nanos = 100_000_000;

/// A line that arrives later than this after the previous one starts a new record.
pub(super) const JOIN_TIMEOUT: Nanos = SECOND;

/// The join timeout for engine times with whole-second precision.
const COARSE_JOIN_TIMEOUT: Nanos = 3 * SECOND;

/// After this many lines, a record without a time, such as a banner, says nothing about its log any more.
const TIMED_LINES: u64 = 100;

fn join_timeout(last: Nanos) -> Nanos {
    if last % SECOND == 0 { COARSE_JOIN_TIMEOUT } else { JOIN_TIMEOUT }
}

/// The time after which no line joins a record whose last line arrived at `last`.
pub(super) fn join_deadline(last: Nanos) -> Nanos {
    last.saturating_add(join_timeout(last))
}

/// The line that is about to be joined, or to start a record.
pub(super) struct NextLine<'a> {
    pub row: &'a Row,
    /// Its text for the rules.
    pub view: &'a [u8],
    /// The text of its batch.
    pub text: &'a Text,
}

impl NextLine<'_> {
    #[inline(always)]
    pub(super) fn stored(&self) -> &[u8] {
        self.text.stored(self.row.raw)
    }

    /// Whether it continues the record in time and in its text. The automatic rules then note it in the record's state.
    #[inline(always)]
    pub(super) fn continues(
        &self,
        parse: &Parse,
        stream: &StreamState,
        open: &mut OpenRecord,
        parsed: &mut ParsedLine,
    ) -> bool {
        if !open.live {
            return false;
        }
        let delay = open.delay_of(self.row);
        if delay > JOIN_TIMEOUT && delay > join_timeout(open.last_time) {
            return false;
        }

        if let Some(pattern) = &parse.line_pattern {
            return self.flushes(parse) || parse.multiline.joins(pattern, self.view);
        }

        let state = open.state.as_mut().expect("an open record has a state");
        let is_in_timed_log =
            stream.last_untimed.is_none_or(|seq| seq.abs_diff(self.row.key.seq) > TIMED_LINES);
        state.joins(self.view, Arrival { is_immediate: delay <= SAME_WRITE_WINDOW, is_in_timed_log }, || {
            let (first, is_escaped) = first_line(open.buffered.as_ref(), &open.row, self.text);
            analyse_first_line(&plain_view(first, is_escaped, true, &mut Vec::new()), parsed)
        })
    }

    /// Whether it is text that does not start with a time. Documents and tool lines may be in any log.
    #[inline(always)]
    pub(super) fn is_untimed(&self) -> bool {
        match self.view {
            [] | [b'0'..=b'9' | b'{', ..] | [b'[', b'0'..=b'9', ..] => false,
            [b'[' | b'A'..=b'Z', b'A'..=b'Z', b'A'..=b'Z', ..] => true,
            [b'[' | b'A'..=b'Z', ..] => parse_time_prefix(self.view).is_none(),
            text => !is_documented_tool_line(text),
        }
    }

    /// Whether a configured rule makes it the last line of its record.
    #[inline(always)]
    pub(super) fn ends_record(&self, parse: &Parse, open: &OpenRecord, decision: JoinDecision) -> bool {
        let Some(pattern) = &parse.line_pattern else { return false };
        let number = if decision == JoinDecision::Join { open.line_count() + 1 } else { 1 };
        open.live && self.flushes(parse) || parse.multiline.ends(pattern, self.view, number)
    }

    fn flushes(&self, parse: &Parse) -> bool {
        parse.flush_pattern.as_ref().is_some_and(|pattern| pattern.is_match(self.view))
    }
}
