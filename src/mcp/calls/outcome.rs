//! Decides the outcome of a call, and the side that has caused its failure. Every view shows this decision.
//!
//! * A rules file outranks the protocol, and the protocol outranks a guess.
//! * Three things are guesses: that an error's words blame the input, that a caller has left for reasons of its own, and that
//!   a tool for reading logs only quotes an error. They yield once the tool's calls end that way far more often than before.
//!
//! It has no clock and performs no I/O.

use serde::{Deserialize, Serialize};

use crate::base::event::{ErrorClass, Fault, MILLISECOND, Nanos, SECOND};

/// Fewer calls overrule no guess.
const MIN_RUN: u32 = 5;
/// The numbers of latest calls that are compared with the earlier ones.
const RUN_LENGTHS: [u32; 6] = [MIN_RUN, 8, 12, 16, 24, 32];
/// Chance is ruled out below a probability of e^-9, about one in ten thousand.
const CONVINCING: f64 = 9.0;
/// The usual share of guesses follows about this many calls.
const REMEMBERED_CALLS: u32 = 1024;

/// No shorter wait is a timeout, however quick the tool is.
const MIN_TIMEOUT: Nanos = 300 * MILLISECOND;
/// The wait that is a timeout for a tool without a known success. Clients give up after 30 or 60 seconds by default.
const ASSUMED_TIMEOUT: Nanos = 25 * SECOND;

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The client has got its result.
    Served,
    /// It has not.
    Failed(ErrorClass, Fault),
    /// The record does not show its end.
    Unknown,
}

/// What a rules file says about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AssignedFault {
    /// The caller has caused it.
    Caller,
    /// The server has caused it.
    Server,
    /// The result only looks like an error. This does not apply to a result with `isError`.
    None,
}

/// What a record says about a call.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallFacts {
    /// Whether it counts the call. A server may log the error and the duration in further records.
    pub is_call: bool,
    /// The failure that the protocol or the log states.
    pub error: Option<ErrorClass>,
    /// The duration.
    pub duration: Option<Nanos>,
    /// Whether the result reads like an error, but lacks `isError`.
    pub is_error_text: bool,
    /// Whether the tool's name suggests that it returns other programs' errors.
    pub may_quote_errors: bool,
    /// Whether the error's words are about the call's input.
    pub is_about_input: bool,
    /// Whether the client has named its timeout as the reason for a cancellation.
    pub has_timed_out: bool,
    /// The first entry of a rules file that fits.
    pub assigned: Option<AssignedFault>,
}

/// Decides an outcome, and adds the call to the tool's past.
#[inline]
pub fn decide(call: &CallFacts, past: &mut ToolPast) -> Outcome {
    if call.is_call {
        past.add_call();
    }

    let class = match call.error {
        Some(class) => class,
        None if call.is_error_text && is_failure_in_words(call, past) => ErrorClass::Tool,
        None => {
            let Some(duration) = call.duration else { return Outcome::Unknown };
            past.add_success(duration);
            return Outcome::Served;
        }
    };
    let fault = match (call.assigned, class) {
        (Some(AssignedFault::Caller), _) => Fault::Caller,
        (Some(AssignedFault::Server), _) => Fault::Server,
        (_, ErrorClass::InvalidParams | ErrorClass::UnknownTool) => Fault::Caller,
        (_, ErrorClass::Cancelled) => return judge_leaving(call, past),
        (_, ErrorClass::Tool | ErrorClass::Protocol) if call.is_about_input && !past.overrules_guess() => {
            Fault::Caller
        }
        _ => Fault::Server,
    };
    Outcome::Failed(class, fault)
}

fn is_failure_in_words(call: &CallFacts, past: &mut ToolPast) -> bool {
    match call.assigned {
        Some(assigned) => assigned != AssignedFault::None,
        None => !call.may_quote_errors || past.overrules_guess(),
    }
}

fn judge_leaving(call: &CallFacts, past: &mut ToolPast) -> Outcome {
    if call.has_timed_out {
        return Outcome::Failed(ErrorClass::Cancelled, Fault::Server);
    }

    let is_hanging = match (call.duration, past.longest_success) {
        (Some(wait), Some(longest)) if wait > MIN_TIMEOUT.max(longest.saturating_add(longest / 2)) => {
            return Outcome::Failed(ErrorClass::Timeout, Fault::Server);
        }
        (Some(wait), Some(longest)) => wait >= longest && past.overrules_guess(),
        (wait, None) => past.overrules_guess() || past.has_only_guesses() || wait >= Some(ASSUMED_TIMEOUT),
        (None, Some(_)) => past.overrules_guess(),
    };
    Outcome::Failed(ErrorClass::Cancelled, if is_hanging { Fault::Server } else { Fault::Caller })
}

/// The evidence of one tool's earlier calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolPast {
    /// The calls, and those of them that needed a guess. Neither includes the times in which guesses were overruled.
    calls: u32,
    guesses: u32,
    /// One bit for each of the latest calls, which is set if it needed a guess. The lowest is the latest.
    recent: u32,
    is_overruled: bool,
    /// The longest recent success. Each later one shortens it a little.
    longest_success: Option<Nanos>,
}

impl ToolPast {
    #[inline]
    fn add_call(&mut self) {
        if self.is_overruled && (self.recent & 0xff).count_ones() <= 3 {
            (self.is_overruled, self.recent) = (false, 0);
        }
        self.recent <<= 1;

        self.calls += u32::from(!self.is_overruled);
        if self.calls > REMEMBERED_CALLS {
            (self.calls, self.guesses) = (self.calls / 2, self.guesses / 2);
        }
    }

    #[inline]
    fn add_success(&mut self, duration: Nanos) {
        let faded = self.longest_success.map_or(0, |longest| longest - longest / 64);
        self.longest_success = Some(faded.max(duration));
    }

    fn has_only_guesses(&self) -> bool {
        self.recent.trailing_ones() >= MIN_RUN
    }

    /// Notes that the latest call needs a guess. Returns whether most calls do, although the tool has worked.
    fn overrules_guess(&mut self) -> bool {
        self.guesses += u32::from(self.recent & 1 == 0 && !self.is_overruled);
        self.recent |= 1;
        if self.is_overruled {
            return true;
        }

        for length in RUN_LENGTHS {
            let guesses = (self.recent & u32::MAX >> (u32::BITS - length)).count_ones();
            let calls_before = self.calls.saturating_sub(length);
            let guesses_before = self.guesses.saturating_sub(guesses);
            if guesses < MIN_RUN || 2 * guesses <= length || calls_before <= guesses_before {
                continue;
            }

            let usual = f64::from(guesses_before + 1) / f64::from(calls_before + 2);
            let share = f64::from(guesses) / f64::from(length);
            if share > usual && f64::from(length) * surprise(share, usual) > CONVINCING {
                (self.calls, self.guesses, self.is_overruled) = (calls_before, guesses_before, true);
                break;
            }
        }
        self.is_overruled
    }
}

/// Calls that fail with the probability `expected` show `share` with a probability below e^-(calls × this), by the Chernoff bound.
pub fn surprise(share: f64, expected: f64) -> f64 {
    let term = |own: f64, other: f64| if own > 0.0 { own * (own / other).ln() } else { 0.0 };
    term(share, expected) + term(1.0 - share, 1.0 - expected)
}

#[cfg(test)]
mod tests {
    use super::ErrorClass::*;
    use super::Fault::{Caller, Server};
    use super::Outcome::{Failed, Served, Unknown};
    use super::*;

    fn served(duration: Nanos) -> CallFacts {
        CallFacts { is_call: true, duration: Some(duration), ..CallFacts::default() }
    }

    fn failed(class: ErrorClass, duration: Nanos) -> CallFacts {
        CallFacts { error: Some(class), ..served(duration) }
    }

    fn not_found() -> CallFacts {
        CallFacts { is_about_input: true, ..failed(Tool, SECOND) }
    }

    fn after_successes(count: usize) -> ToolPast {
        let mut past = ToolPast::default();
        (0..count).for_each(|_| _ = decide(&served(2 * SECOND), &mut past));
        past
    }

    #[test]
    fn each_ending_has_its_outcome() {
        let error_text = CallFacts { is_error_text: true, ..served(SECOND) };
        let assign = |assigned, call| CallFacts { assigned: Some(assigned), ..call };
        for (call, successes, expected) in [
            (served(SECOND), 0, Served),
            (CallFacts { duration: None, ..served(0) }, 0, Unknown),
            (failed(InvalidParams, 0), 9, Failed(InvalidParams, Caller)),
            (failed(UnknownTool, 0), 0, Failed(UnknownTool, Caller)),
            (not_found(), 9, Failed(Tool, Caller)),
            (failed(Tool, 0), 9, Failed(Tool, Server)),
            (failed(Lost, 0), 9, Failed(Lost, Server)),
            (failed(Cancelled, SECOND), 9, Failed(Cancelled, Caller)),
            (failed(Cancelled, 10 * SECOND), 9, Failed(Timeout, Server)),
            (failed(Cancelled, 10 * SECOND), 0, Failed(Cancelled, Caller)),
            (failed(Cancelled, 60 * SECOND), 0, Failed(Cancelled, Server)),
            (CallFacts { has_timed_out: true, ..failed(Cancelled, 1) }, 9, Failed(Cancelled, Server)),
            (error_text, 0, Failed(Tool, Server)),
            (CallFacts { is_about_input: true, ..error_text }, 0, Failed(Tool, Caller)),
            (CallFacts { may_quote_errors: true, ..error_text }, 9, Served),
            (assign(AssignedFault::None, error_text), 0, Served),
            (assign(AssignedFault::None, failed(Tool, 0)), 0, Failed(Tool, Server)),
            (assign(AssignedFault::Caller, failed(Timeout, 0)), 0, Failed(Timeout, Caller)),
            (assign(AssignedFault::Server, failed(InvalidParams, 0)), 0, Failed(InvalidParams, Server)),
        ] {
            assert_eq!(
                decide(&call, &mut after_successes(successes)),
                expected,
                "{call:?} after {successes}"
            );
        }
    }

    #[test]
    fn a_guess_yields_while_most_calls_fail_and_returns_after_the_repair() {
        let mut past = after_successes(50);
        let outcomes = Vec::from_iter((0..2000).map(|_| decide(&not_found(), &mut past)));
        assert!(outcomes[..4].iter().all(|outcome| *outcome == Failed(Tool, Caller)));
        assert!(outcomes[4..].iter().all(|outcome| *outcome == Failed(Tool, Server)));

        (0..6).for_each(|_| _ = decide(&served(SECOND), &mut past));
        assert_eq!(decide(&not_found(), &mut past), Failed(Tool, Caller));
    }

    #[test]
    fn a_steady_share_of_missing_items_stays_the_callers() {
        for percent in [2, 10, 33, 50, 70] {
            let (mut past, mut dice, mut blamed) = (ToolPast::default(), percent, 0);
            for _ in 0..5000 {
                dice = xxhash_rust::xxh3::xxh3_64(&u64::to_le_bytes(dice));
                let call = if dice % 100 < percent { not_found() } else { served(SECOND) };
                blamed += u32::from(decide(&call, &mut past) == Failed(Tool, Server));
            }
            assert!(blamed < 50, "{percent} %: {blamed}");
        }
    }

    #[test]
    fn a_tool_that_every_caller_leaves_is_hanging() {
        let mut past = ToolPast::default();
        let outcomes = [(); 5].map(|()| decide(&failed(Cancelled, 10 * SECOND), &mut past));
        assert_eq!(outcomes[3..], [Failed(Cancelled, Caller), Failed(Cancelled, Server)]);
    }
}
