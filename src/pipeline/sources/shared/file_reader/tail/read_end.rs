//! Names the reason for which a read ends, which decides how many of its bytes are delivered.
//!
//! * A line without a line end is delivered only if it is too long, or if nothing can complete it.
//! * Bytes that are not delivered stay after the position, so the next read gets them again.
//!
//! It performs no I/O; [`Tail::read`](super::Tail::read) acts on the result.

/// The facts about one read. Lengths count from the position at which it started.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadFacts {
    /// The bytes that the file had before the read; `u64::MAX` if that is unknown.
    pub(super) available: u64,
    /// The bytes that were asked for.
    pub(super) wanted: usize,
    /// The bytes that were read.
    pub(super) got: usize,
    /// Those of them before the first run of unwritten zeros.
    pub(super) text_len: usize,
    /// The text up to its last line end, if it has one.
    pub(super) lines_len: Option<usize>,
    /// The limit on a line's length.
    pub(super) max_line_len: usize,
    /// No later read will follow: the file is finished, or the run ends for good.
    pub(super) is_last_chance: bool,
}

/// Why a read ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadEnd {
    /// It has whole lines of this total length.
    WholeLines(usize),
    /// Its only line exceeds the limit. The start is delivered, and the rest skipped.
    LongLine,
    /// The text ends within a line, which no later read can complete. The line is delivered.
    LastLine,
    /// Unwritten zeros interrupt a line. The writer may still overwrite them, unless it has written behind them.
    Zeros,
    /// The file ends, perhaps within a line that the writer may still complete.
    EndOfFile,
    /// The buffer ends within a line, and the file has more. A larger read follows.
    FullBuffer,
}

impl ReadEnd {
    pub(super) fn classify(read: ReadFacts) -> ReadEnd {
        if let Some(lines_len) = read.lines_len {
            return ReadEnd::WholeLines(lines_len);
        }
        if read.text_len > read.max_line_len {
            return ReadEnd::LongLine;
        }

        let has_met_zeros = read.text_len < read.got;
        if has_met_zeros {
            return if read.is_last_chance { ReadEnd::LastLine } else { ReadEnd::Zeros };
        }

        let is_short = read.got < read.wanted;
        let has_all_available = read.got as u64 == read.available;
        if !is_short && !has_all_available {
            return ReadEnd::FullBuffer;
        }
        if read.is_last_chance && read.got > 0 { ReadEnd::LastLine } else { ReadEnd::EndOfFile }
    }
}

#[cfg(test)]
mod tests {
    use super::ReadEnd::*;
    use super::*;

    #[test]
    fn a_line_without_an_end_waits_while_it_can_be_completed() {
        const UNKNOWN: u64 = u64::MAX;
        // The last two columns are the results while the file may grow, and at the last chance.
        for (case, available, wanted, got, text_len, lines_len, growing, last) in [
            ("lines and half a line", 50, 50, 50, 50, Some(40), WholeLines(40), WholeLines(40)),
            ("lines before zeros", 9000, 9000, 9000, 50, Some(40), WholeLines(40), WholeLines(40)),
            ("lines beyond the limit", 500, 500, 500, 500, Some(500), WholeLines(500), WholeLines(500)),
            ("a line beyond the limit", 500, 101, 101, 101, None, LongLine, LongLine),
            ("the same before zeros", 9000, 9000, 9000, 101, None, LongLine, LongLine),
            ("a line at the limit, and more", 500, 100, 100, 100, None, FullBuffer, FullBuffer),
            ("a line at the limit, and no more", 100, 100, 100, 100, None, EndOfFile, LastLine),
            ("half a line before zeros", 9000, 5000, 5000, 50, None, Zeros, LastLine),
            ("a file that has shrunk", 80, 80, 50, 50, None, EndOfFile, LastLine),
            ("the end of encoded text", UNKNOWN, 80, 50, 50, None, EndOfFile, LastLine),
            ("more encoded text", UNKNOWN, 80, 80, 80, None, FullBuffer, FullBuffer),
            ("nothing, unexpectedly", UNKNOWN, 80, 0, 0, None, EndOfFile, EndOfFile),
            ("nothing, as expected", 0, 0, 0, 0, None, EndOfFile, EndOfFile),
        ] {
            for (is_last_chance, expected) in [(false, growing), (true, last)] {
                let read = ReadFacts {
                    available,
                    wanted,
                    got,
                    text_len,
                    lines_len,
                    max_line_len: 100,
                    is_last_chance,
                };
                assert_eq!(ReadEnd::classify(read), expected, "{case}, last chance: {is_last_chance}");
            }
        }
    }
}
