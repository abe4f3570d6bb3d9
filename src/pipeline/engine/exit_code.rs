//! Decides the exit code of a command from the account of its run.
//!
//! * The code is 0 only if the account has no shortfall, or the kind of ending excuses it.
//! * A command adds facts to the account, and never chooses a code for them itself.
//!
//! Nothing here prints: the part that finds a shortfall also explains it.

use super::{Leftover, RunOutcome};
use crate::base::telemetry::account::Component;

/// Success, even if nothing matched.
pub const DONE: u8 = 0;
/// Failed, wholly or in part.
pub const FAILED: u8 = 1;
/// Events are not delivered.
pub const UNDELIVERED: u8 = 3;
/// A gate has matched.
pub const MATCHED: u8 = 4;
/// A signal has ended a command before its work was done.
pub const INTERRUPTED: u8 = 130;

/// Why a command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has ended by itself.
    Finished,
    /// A signal has cut it short.
    Interrupted,
    /// It is a service, and was asked to stop. It has reported its losses when they happened.
    Stopped,
    /// The same, but it was asked to answer for its losses.
    StoppedStrictly,
}

impl Ending {
    /// The ending of a service that was asked to stop.
    pub fn of_service(is_strict: bool) -> Ending {
        if is_strict { Ending::StoppedStrictly } else { Ending::Stopped }
    }

    fn excuses(self, shortfall: Shortfall) -> bool {
        match self {
            Ending::Finished | Ending::Interrupted => false,
            Ending::Stopped => matches!(shortfall, Shortfall::Postponed | Shortfall::Loss),
            Ending::StoppedStrictly => shortfall == Shortfall::Postponed,
        }
    }
}

/// A way in which an answer or a delivery is not whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// A source, a sink or the command itself has failed.
    Failure,
    /// Events are neither delivered nor safe in a spool.
    Undelivered,
    /// Spooled events or unread input are left to the next run.
    Postponed,
    /// An input is missing or cut, or events were rejected or dropped.
    Loss,
    /// A gate could not judge its input.
    Unjudged,
}

/// The facts about an ended command that decide its exit code.
#[derive(Clone, Debug)]
pub struct FinalAccount {
    /// Why it has ended.
    pub ending: Ending,
    /// Whether its gate has found what it looks for.
    pub has_match: bool,
    shortfalls: Vec<Shortfall>,
}

impl FinalAccount {
    /// An account without shortfalls.
    pub fn new(ending: Ending) -> FinalAccount {
        FinalAccount { ending, has_match: false, shortfalls: Vec::new() }
    }

    /// Records a shortfall.
    pub fn add(&mut self, shortfall: Shortfall) {
        if !self.has(shortfall) {
            self.shortfalls.push(shortfall);
        }
    }

    /// Records a shortfall if it applies.
    pub fn add_if(&mut self, applies: bool, shortfall: Shortfall) {
        if applies {
            self.add(shortfall);
        }
    }

    /// Whether a shortfall is recorded.
    pub fn has(&self, shortfall: Shortfall) -> bool {
        self.shortfalls.contains(&shortfall)
    }

    /// Adds the account of another run of the same command.
    pub fn merge(&mut self, other: &FinalAccount) {
        if other.ending == Ending::Interrupted {
            self.ending = Ending::Interrupted;
        }
        self.has_match |= other.has_match;
        other.shortfalls.iter().for_each(|shortfall| self.add(*shortfall));
    }

    /// Adapts it to a command that keeps no state, so that no later run delivers its rest.
    pub fn without_next_run(mut self) -> FinalAccount {
        self.add_if(self.has(Shortfall::Undelivered), Shortfall::Failure);
        self.shortfalls
            .retain(|shortfall| !matches!(shortfall, Shortfall::Undelivered | Shortfall::Postponed));
        self
    }

    /// Whether the command has reached its end, and nothing is missing.
    pub fn is_whole(&self) -> bool {
        self.ending != Ending::Interrupted && self.shortfalls.is_empty()
    }

    /// The exit code. A match is certain even if other input is missing, so only a failure outranks it.
    pub fn exit_code(&self) -> u8 {
        let counts = |shortfall: Shortfall| self.has(shortfall) && !self.ending.excuses(shortfall);
        if counts(Shortfall::Undelivered) {
            UNDELIVERED
        } else if self.ending == Ending::Interrupted {
            INTERRUPTED
        } else if counts(Shortfall::Failure) {
            FAILED
        } else if counts(Shortfall::Postponed) {
            UNDELIVERED
        } else if self.has_match {
            MATCHED
        } else if self.shortfalls.iter().all(|shortfall| self.ending.excuses(*shortfall)) {
            DONE
        } else {
            FAILED
        }
    }
}

impl RunOutcome {
    /// The account of the run. The events for a closed pipe are not missed.
    pub fn to_final_account(&self, ending: Ending) -> FinalAccount {
        let mut account = FinalAccount::new(ending);
        account.add_if(!self.failed.is_empty() || self.dead_letters_lost, Shortfall::Failure);
        account.add_if(self.is_final && !self.leftovers.is_empty(), Shortfall::Undelivered);
        account.add_if(self.account.has_losses() || self.account.dropped > 0, Shortfall::Loss);

        let has_spooled = self.leftovers.iter().any(|left| matches!(left, Leftover::Spooled { .. }));
        account.add_if(has_spooled, Shortfall::Postponed);
        if self.closed {
            return account;
        }

        account.add_if(self.undelivered > 0, Shortfall::Undelivered);
        account.add_if(!self.leftovers.is_empty() || self.account.waiting > 0, Shortfall::Postponed);
        if ending == Ending::Finished {
            let has_failing_sink =
                self.account.faults.iter().any(|fault| matches!(fault.component, Component::Sink(_)));
            let has_unaccounted = self.branches.iter().any(|(_, counters)| counters.unaccounted() != 0);
            account.add_if(has_failing_sink || has_unaccounted, Shortfall::Loss);
        }
        account
    }
}

#[cfg(test)]
mod tests {
    use super::Shortfall::{Failure, Loss, Postponed, Undelivered, Unjudged};
    use super::*;

    #[test]
    fn code_follows_from_the_ending_and_the_shortfalls() {
        let endings = [Ending::Finished, Ending::Interrupted, Ending::Stopped, Ending::StoppedStrictly];
        let table: [(&[Shortfall], bool, [u8; 4]); 13] = [
            (&[], false, [0, 130, 0, 0]),
            (&[Failure], false, [1, 130, 1, 1]),
            (&[Undelivered], false, [3, 3, 3, 3]),
            (&[Postponed], false, [3, 130, 0, 0]),
            (&[Loss], false, [1, 130, 0, 1]),
            (&[Unjudged], false, [1, 130, 1, 1]),
            (&[Failure, Undelivered], false, [3, 3, 3, 3]),
            (&[Failure, Postponed], false, [1, 130, 1, 1]),
            (&[Loss, Postponed], false, [3, 130, 0, 1]),
            (&[], true, [4, 130, 4, 4]),
            (&[Loss], true, [4, 130, 4, 4]),
            (&[Unjudged], true, [4, 130, 4, 4]),
            (&[Failure], true, [1, 130, 1, 1]),
        ];

        for (shortfalls, has_match, codes) in table {
            let code_of =
                |ending| FinalAccount { ending, has_match, shortfalls: shortfalls.to_vec() }.exit_code();
            assert_eq!(endings.map(code_of), codes, "{shortfalls:?}, match: {has_match}");
        }
    }

    #[test]
    fn undelivered_events_are_a_failure_if_no_run_resends_them() {
        let outcome = RunOutcome { undelivered: 2, ..RunOutcome::default() };
        let account = outcome.to_final_account(Ending::Finished);
        assert_eq!((account.exit_code(), account.without_next_run().exit_code()), (3, 1));

        let for_closed_pipe = RunOutcome { closed: true, ..outcome };
        assert_eq!(for_closed_pipe.to_final_account(Ending::Finished).exit_code(), 0);
    }
}
