//! Counts one session's calls, repeats and loops.
//!
//! A *repeat* has the tool and the arguments of an earlier call. It is *wasted* if it follows that call soon, and fails again or
//! gets the same result. Two wasted repeats of a call make a *loop*, unless its result changes meanwhile: that is polling.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher as _;

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};

use super::SessionRow;
use super::call::{Outcome, SessionCall};
use super::selector::inferred_id;
use crate::analyze::report::Timestamp;
use mcpp::base::event::{MINUTE, Nanos};

/// A stdio session may last for days, and have many conversations that begin with the same call.
const MAX_LOOP_PAUSE: Nanos = 5 * MINUTE;
const MIN_WASTED: u64 = 2;

/// With more different calls in a session, the number of its repeats is unknown.
const MAX_DIFFERENT_CALLS: usize = 400_000;

/// The digits of an id that tell the sessions in a list apart.
const SHOWN_DIGITS: usize = 8;

/// Wasted repeats, with the size of their requests and responses if the log has it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waste {
    pub calls: u64,
    pub bytes: Option<u64>,
}

/// The sum of the figures that are known.
pub(super) fn known_sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(u64::saturating_add)
}

impl Waste {
    fn add(&mut self, other: Waste) {
        self.calls += other.calls;
        self.bytes = known_sum(self.bytes, other.bytes);
    }
}

/// The calls with one tool and the same arguments, since their latest pause.
struct EqualCalls {
    last_end: Nanos,
    has_just_failed: bool,
    /// That of the latest success.
    result: Option<u64>,
    has_changed: bool,
    wasted: Option<Box<WastedCalls>>,
}

#[derive(Default)]
struct WastedCalls {
    tool: String,
    /// That of the first.
    session: Option<String>,
    failures: Waste,
    successes: Waste,
}

/// The loops at one tool.
#[derive(Clone, Default)]
pub(super) struct Loop {
    pub waste: Waste,
    pub session: Option<String>,
}

impl EqualCalls {
    fn new(call: &SessionCall) -> EqualCalls {
        let result = call.result_hash.filter(|_| call.outcome == Outcome::Ok);
        let has_just_failed = call.outcome == Outcome::Failed;
        EqualCalls { last_end: call.end, has_just_failed, result, has_changed: false, wasted: None }
    }

    fn add_repeat(&mut self, call: &SessionCall) {
        let next = EqualCalls::new(call);
        let fails_again = self.has_just_failed && next.has_just_failed;
        let has_same_result = next.result.is_some() && next.result == self.result;
        if fails_again || has_same_result {
            let wasted = self.wasted.get_or_insert_with(|| {
                let (tool, session) = (call.tool.clone().unwrap_or_default(), call.session.clone());
                Box::new(WastedCalls { tool, session, ..WastedCalls::default() })
            });
            let kind = if fails_again { &mut wasted.failures } else { &mut wasted.successes };
            kind.add(Waste { calls: 1, bytes: known_sum(call.request_bytes, call.response_bytes) });
        }

        self.has_changed |= self.result.is_some() && next.result.is_some() && !has_same_result;
        (self.last_end, self.has_just_failed) = (next.last_end, next.has_just_failed);
        self.result = next.result.or(self.result);
    }

    /// Adds their waste to that of their tool, if they are a loop.
    fn add_to(&self, loops: &mut BTreeMap<String, Loop>) {
        let Some(wasted) = &self.wasted else { return };
        let mut waste = wasted.failures;
        if !self.has_changed {
            waste.add(wasted.successes);
        }
        if waste.calls >= MIN_WASTED {
            let own = loops.entry(wasted.tool.clone()).or_default();
            own.waste.add(waste);
            own.session = own.session.clone().into_iter().chain(wasted.session.clone()).min();
        }
    }
}

/// The figures of a session, from its calls in the order of their starts.
pub(super) struct Tally {
    /// Its first call, completed with the names that only later ones have.
    pub first: SessionCall,
    pub end: Nanos,
    calls: u64,
    failed: Option<u64>,
    repeats: Option<u64>,
    response_bytes: Option<u64>,
    equal: FxHashMap<u64, EqualCalls>,
    is_full: bool,
    /// Those that a pause has ended.
    ended_loops: BTreeMap<String, Loop>,
    /// Across sessions: each one's calls. A repeat within one counts there.
    seen: FxHashSet<u64>,
    has_several_users: bool,
}

impl Tally {
    /// Begins a session. Its first call must still be added.
    pub fn new(first: SessionCall) -> Tally {
        let (end, equal) = (first.end, FxHashMap::default());
        Tally {
            first,
            end,
            calls: 0,
            failed: None,
            repeats: None,
            response_bytes: None,
            equal,
            is_full: false,
            ended_loops: BTreeMap::new(),
            seen: FxHashSet::default(),
            has_several_users: false,
        }
    }

    /// Adds a call, and returns whether it is a repeat, if that is known.
    pub fn add(&mut self, call: &SessionCall) -> Option<bool> {
        let first = &mut self.first;
        for (own, other) in [(&mut first.client, &call.client), (&mut first.user, &call.user)] {
            if own.is_none() {
                own.clone_from(other);
            }
        }
        self.has_several_users |= call.user.is_some() && call.user != first.user;
        self.end = self.end.max(call.end);
        self.calls += u64::from(call.is_call);
        if call.outcome != Outcome::Unknown {
            *self.failed.get_or_insert(0) += u64::from(call.outcome == Outcome::Failed);
        }
        self.response_bytes = known_sum(self.response_bytes, call.response_bytes);

        let arguments = call.arguments_hash.filter(|_| call.is_call)?;
        let key = FxBuildHasher.hash_one((&call.tool, &call.user)) ^ arguments;
        if call.is_across_sessions {
            if self.seen.len() == MAX_DIFFERENT_CALLS {
                self.seen.clear();
            }
            if !self.seen.insert(FxBuildHasher.hash_one((&call.session, key))) {
                return Some(true);
            }
        }

        let has_room = self.equal.len() < MAX_DIFFERENT_CALLS;
        let is_repeat = match self.equal.entry(key) {
            Entry::Occupied(mut known)
                if call.start.saturating_sub(known.get().last_end) > MAX_LOOP_PAUSE =>
            {
                known.insert(EqualCalls::new(call)).add_to(&mut self.ended_loops);
                true
            }
            Entry::Occupied(mut known) => {
                known.get_mut().add_repeat(call);
                true
            }
            Entry::Vacant(place) if has_room => {
                place.insert(EqualCalls::new(call));
                false
            }
            Entry::Vacant(_) => {
                self.is_full = true;
                return None;
            }
        };
        *self.repeats.get_or_insert(0) += u64::from(is_repeat);
        Some(is_repeat)
    }

    pub fn id(&self) -> String {
        self.first.session.clone().unwrap_or_else(|| inferred_id(self.first.group, self.first.start))
    }

    /// Its loops, by tool.
    pub fn loops(&self) -> BTreeMap<String, Loop> {
        let mut loops = self.ended_loops.clone();
        self.equal.values().for_each(|equal| equal.add_to(&mut loops));
        loops
    }

    pub fn to_row(&self) -> SessionRow {
        let (first, id) = (&self.first, self.id());
        SessionRow {
            shown_digits: if first.session.is_some() { SHOWN_DIGITS } else { id.len() },
            id,
            deployment: first.deployment.clone(),
            short_name: first.short_name.clone(),
            server: first.server.clone(),
            client: first.client.clone(),
            user: first.user.clone().filter(|_| !self.has_several_users),
            address: first.address.clone(),
            inferred: first.is_inferred,
            start: Timestamp(first.start),
            end: Timestamp(self.end),
            calls: Some(self.calls).filter(|calls| *calls > 0),
            failed: self.failed,
            repeats: self.repeats.filter(|_| !self.is_full),
            response_bytes: self.response_bytes,
        }
    }
}
