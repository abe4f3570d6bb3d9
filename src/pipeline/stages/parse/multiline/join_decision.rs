//! Decides whether a line continues the open record of its origin and stream.

use super::super::row_link::RowLink;
use crate::base::event::Level;

/// What is known about a line and that record.
#[derive(Clone, Copy, Debug)]
pub(super) struct JoinFacts {
    /// The record's lines so far; 0 if none is open.
    pub open_lines: u32,
    /// It is the report of a crash, which may have a blank line after its first.
    pub is_crash: bool,
    /// The line would take the record past a limit.
    pub is_full: bool,
    /// The line has arrived in time, and the multiline rules accept its text.
    pub text_continues: bool,
    pub link: RowLink,
}

/// What becomes of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinDecision {
    Join,
    /// It ends the open record, and starts the next.
    Start,
    /// The same, and the open record is marked as truncated.
    Cut,
    /// It is a record by itself, and the other stays open: a traceback may continue after a blank line.
    Beside,
}

impl JoinFacts {
    #[inline(always)]
    pub(super) fn decide(self) -> JoinDecision {
        let belongs = match self.link {
            _ if self.open_lines == 0 => false,
            RowLink::SameRow => true,
            RowLink::Unknown | RowLink::SameFields => self.text_continues,
            RowLink::OwnFields if self.text_continues && (self.open_lines > 1 || self.is_crash) => {
                return JoinDecision::Beside;
            }
            RowLink::OwnFields | RowLink::Apart => false,
        };

        if !belongs {
            JoinDecision::Start
        } else if self.is_full {
            JoinDecision::Cut
        } else {
            JoinDecision::Join
        }
    }
}

/// A row whose text continues a record, and that its service has marked as more serious than the record's first row.
#[derive(Clone, Copy, Debug)]
pub(super) struct MarkedRow {
    pub mark: Level,
    /// The level in the record's header.
    pub header: Option<Level>,
    pub is_indented: bool,
    /// With this row, the record has a stack trace, or starts like a crash.
    pub is_crash: bool,
}

impl MarkedRow {
    /// Whether joining would hide the mark.
    pub(super) fn would_vanish(self) -> bool {
        match self.header {
            // A crash without a header is an error anyway, and what only starts like one takes the mark.
            None => !self.is_crash || self.mark == Level::Fatal,
            Some(header) if header >= self.mark => false,
            Some(header) if header < Level::Warn || self.mark == Level::Fatal => true,
            // A warning keeps its exception and its stack trace.
            Some(_) => self.is_indented && !self.is_crash,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::JoinDecision::*;
    use super::*;

    #[test]
    fn a_serious_mark_vanishes_only_in_a_warnings_trace_or_a_record_as_serious() {
        use Level::{Error, Fatal, Info, Warn};
        for (header, mark, is_indented, is_crash, would_vanish) in [
            (None, Error, true, false, true),
            (None, Error, true, true, false),
            (None, Fatal, false, true, true),
            (Some(Info), Warn, true, true, true),
            (Some(Warn), Warn, true, false, false),
            (Some(Warn), Error, false, false, false),
            (Some(Warn), Error, true, true, false),
            (Some(Warn), Error, true, false, true),
            (Some(Warn), Fatal, false, true, true),
            (Some(Fatal), Fatal, true, false, false),
        ] {
            let row = MarkedRow { mark, header, is_indented, is_crash };
            assert_eq!(row.would_vanish(), would_vanish, "{row:?}");
        }
    }

    #[test]
    fn a_line_starts_a_record_unless_it_provably_continues_one() {
        for (open_lines, link, text_continues, with_room, if_full) in [
            (0, RowLink::SameRow, false, Start, Start),
            (1, RowLink::SameRow, false, Join, Cut),
            (1, RowLink::Unknown, false, Start, Start),
            (1, RowLink::Unknown, true, Join, Cut),
            (1, RowLink::SameFields, false, Start, Start),
            (1, RowLink::SameFields, true, Join, Cut),
            (1, RowLink::OwnFields, true, Start, Start),
            (5, RowLink::OwnFields, true, Beside, Beside),
            (5, RowLink::OwnFields, false, Start, Start),
            (5, RowLink::Apart, true, Start, Start),
        ] {
            let facts = JoinFacts { open_lines, is_crash: false, is_full: false, text_continues, link };
            assert_eq!(facts.decide(), with_room, "{facts:?}");
            assert_eq!(JoinFacts { is_full: true, ..facts }.decide(), if_full, "{facts:?}");

            let of_crash = if link == RowLink::OwnFields && text_continues { Beside } else { with_room };
            assert_eq!(JoinFacts { is_crash: true, ..facts }.decide(), of_crash, "{facts:?}");
        }
    }
}
