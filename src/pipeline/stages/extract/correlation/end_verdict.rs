//! Decides what a line that looks like the end of a call is, and which of its signals count.

use super::super::observation::CallFormat;
use super::super::tool_call::SignalState;

/// What is known about such a line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndFacts {
    /// An open or a recently finished call matches it.
    pub has_call: bool,
    /// That call is open, and a line of the same format has started it.
    pub has_own_start: bool,
    /// Only its level or a field suggests an end, and not its words.
    pub is_doubtful: bool,
    /// It is a response with a tool's result.
    pub is_result: bool,
    /// Only a request with the same id can show that it is about a call.
    pub needs_request: bool,
}

/// What the line is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndKind {
    /// It ends the matching call, or else one whose start was not logged.
    End,
    /// The call continues.
    Remark,
    /// It waits for the server's own lines about the call.
    EarlyResult,
    /// It answers a request that is no call.
    OtherResponse,
}

impl EndFacts {
    pub(super) fn judge(self) -> EndKind {
        match self {
            EndFacts { has_own_start: true, is_doubtful: true, .. } => EndKind::Remark,
            EndFacts { has_call: false, is_result: true, .. } => EndKind::EarlyResult,
            EndFacts { has_call: false, needs_request: true, .. } => EndKind::OtherResponse,
            _ => EndKind::End,
        }
    }
}

/// What is known about one signal of an end: the call, its failure or its duration.
#[derive(Clone, Copy, Debug)]
pub(super) struct SignalFacts {
    /// An earlier line has counted it.
    pub is_counted: bool,
    /// No more complete format reports this signal of the tool.
    pub has_precedence: bool,
    /// The line repeats no earlier report.
    pub is_first_report: bool,
}

/// What becomes of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignalVerdict {
    Count,
    /// It counts later if the more complete format has [fallen silent](super::lapse).
    PassOver,
    Ignore,
}

impl SignalFacts {
    pub(super) fn judge(self) -> SignalVerdict {
        match self {
            SignalFacts { is_counted: true, .. } => SignalVerdict::Ignore,
            SignalFacts { has_precedence: true, .. } => SignalVerdict::Count,
            SignalFacts { is_first_report: true, .. } => SignalVerdict::PassOver,
            _ => SignalVerdict::Ignore,
        }
    }
}

impl SignalState {
    /// Judges and notes a format's report of the signal.
    #[inline]
    pub(super) fn report(&mut self, format: CallFormat, has_precedence: bool) -> SignalVerdict {
        let is_first_report = self.formats & format.bit() == 0;
        let verdict = SignalFacts { is_counted: self.counted, has_precedence, is_first_report }.judge();

        self.counted |= verdict == SignalVerdict::Count;
        self.formats |= format.bit();
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_end() {
        let alone = EndFacts::default();
        let matched = EndFacts { has_call: true, ..alone };
        let started = EndFacts { has_own_start: true, ..matched };

        for (facts, kind) in [
            (alone, EndKind::End),
            (EndFacts { is_doubtful: true, ..alone }, EndKind::End),
            (EndFacts { needs_request: true, ..alone }, EndKind::OtherResponse),
            (EndFacts { needs_request: true, is_result: true, ..alone }, EndKind::EarlyResult),
            (EndFacts { needs_request: true, is_result: true, ..matched }, EndKind::End),
            (EndFacts { is_doubtful: true, ..matched }, EndKind::End),
            (started, EndKind::End),
            (EndFacts { is_doubtful: true, ..started }, EndKind::Remark),
        ] {
            assert_eq!(facts.judge(), kind, "{facts:?}");
        }
    }

    #[test]
    fn a_signal_counts_once() {
        for (is_counted, has_precedence, is_first_report, verdict) in [
            (false, true, true, SignalVerdict::Count),
            (false, true, false, SignalVerdict::Count),
            (false, false, true, SignalVerdict::PassOver),
            (false, false, false, SignalVerdict::Ignore),
            (true, true, true, SignalVerdict::Ignore),
            (true, false, true, SignalVerdict::Ignore),
        ] {
            let facts = SignalFacts { is_counted, has_precedence, is_first_report };
            assert_eq!(facts.judge(), verdict, "{facts:?}");
        }
    }
}
