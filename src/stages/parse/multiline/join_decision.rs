//! Decides whether a line continues the open record of its origin and stream.

use super::super::row_link::RowLink;

/// What is known about a line and that record.
#[derive(Clone, Copy, Debug)]
pub(super) struct JoinFacts {
    /// The record's lines so far; 0 if none is open.
    pub open_lines: u32,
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
            RowLink::OwnFields if self.text_continues && self.open_lines > 1 => return JoinDecision::Beside,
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

#[cfg(test)]
mod tests {
    use super::JoinDecision::*;
    use super::*;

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
            let facts = JoinFacts { open_lines, is_full: false, text_continues, link };
            assert_eq!(facts.decide(), with_room, "{facts:?}");
            assert_eq!(JoinFacts { is_full: true, ..facts }.decide(), if_full, "{facts:?}");
        }
    }
}
