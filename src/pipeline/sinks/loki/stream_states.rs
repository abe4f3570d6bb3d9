//! Divides requests so that Loki's answer tells what it has stored.
//!
//! Loki's ingester reports only the last stream of a push (`pkg/ingester/instance.go`), so a refusal in another one looks like
//! success. Streams therefore share a push only while their entries cannot be refused for their times:
//!
//! * An entry is *safe* if it is recent, or if Loki has lately stored an older one in its stream and nothing an hour newer.
//! * Other entries are sent as a *probe*, which has one stream. Its answer makes the later ones safe, so a backlog costs about
//!   one more request for each stream.
//! * New streams do not share a push with known ones. The last is then refused too if the tenant has too many. But one that
//!   seems new may exist, so each goes alone after such a refusal, and so do the first few after a start.
//! * A push that spans over an hour is behind itself once it is stored. If its answer gets lost, the cutoff that Loki names for the
//!   repetition shows whether it was.
//!
//! Another sender's newer entries in the same stream go unnoticed until the next probe.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustc_hash::{FxHashMap, FxHashSet};
use xxhash_rust::xxh3::xxh3_64;

use super::push_streams::{Push, PushEntry, PushStream, WINDOW};
use crate::base::event::{MINUTE, Nanos, SECOND};
use crate::pipeline::sinks::shared::FrameResult;

/// How far ahead of its clock Loki accepts an entry: its default `creation_grace_period`.
const MAX_LEAD: Nanos = 10 * MINUTE;

/// No stream's cutoff is this recent. The margin is for the clocks.
const RECENT: Nanos = WINDOW - MAX_LEAD - 5 * MINUTE;

/// The times of a probe's entries differ by less, so that it can be repeated.
const PROBE_SPAN: Nanos = WINDOW / 2;

/// How long an answer is relied on.
const VALIDITY: Nanos = 5 * MINUTE;

/// A stream counts as new again after this pause. Loki closes it after 30 minutes.
const IDLE: Nanos = 20 * MINUTE;

/// After a start, this many streams get a push of their own.
const FIRST_STREAMS: usize = 32;

/// The limit on the times of entries that an answer names, in whole seconds.
#[derive(Clone, Copy, Debug)]
pub enum Cutoff {
    /// For all streams of the tenant.
    TooOld(Nanos),
    /// For one stream.
    Behind {
        /// Its index in the push.
        stream: usize,
        /// The oldest time that it accepts.
        time: Nanos,
        /// Whether all of its entries have reached the ingester.
        are_all_valid: bool,
    },
}

/// What a sink knows about its streams in Loki.
#[derive(Debug, Default)]
pub struct StreamStates(Mutex<States>);

/// The keys are those of streams, except in `too_old`.
#[derive(Debug, Default)]
struct States {
    last_sent: FxHashMap<u64, Nanos>,
    /// The streams in which Loki has stored an entry.
    known: FxHashSet<u64>,
    /// When Loki has last refused a new stream.
    stream_limit_at: Option<Nanos>,
    accepted: FxHashMap<u64, Acceptance>,
    /// The latest [`Cutoff::Behind`].
    behind: FxHashMap<u64, Learned>,
    /// The latest [`Cutoff::TooOld`], by tenant.
    too_old: FxHashMap<u64, Learned>,
    unconfirmed: FxHashMap<u64, Unconfirmed>,
    pruned_at: Nanos,
}

/// A time from an answer, and when that came.
#[derive(Clone, Copy, Debug)]
struct Learned {
    time: Nanos,
    at: Nanos,
}

impl Learned {
    fn time_at(&self, now: Nanos) -> Option<Nanos> {
        (now.abs_diff(self.at) < VALIDITY as u64).then_some(self.time)
    }
}

/// A stream accepts the entries from a time on.
#[derive(Debug)]
struct Acceptance {
    from: Learned,
    family: u64,
}

/// The safe entries of a wide push that a repetition would find behind.
#[derive(Debug)]
struct Unconfirmed {
    /// The hashes of their bodies.
    entries: FxHashSet<u64>,
    /// The newest time of that push in the stream, and in its family.
    newest: [Nanos; 2],
    /// Whether a cutoff has shown that the push has reached the ingester.
    has_arrived: bool,
}

impl StreamStates {
    fn lock(&self) -> MutexGuard<'_, States> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The indices of the frames to send first; `None` if all can go together.
    pub fn first_part(&self, push: &Push<'_>, now: Nanos) -> Option<Vec<usize>> {
        let states = self.lock();
        let part =
            push.streams.iter().find_map(|stream| states.probe(push, stream, now)).unwrap_or_else(|| {
                let mut new =
                    Vec::from_iter(push.streams.iter().filter(|stream| !states.known.contains(&stream.key)));
                if states.is_at_stream_limit(now) || states.known.len() + new.len() <= FIRST_STREAMS {
                    new.truncate(1);
                }
                new.iter().flat_map(|stream| &stream.entries).map(|entry| entry.index).collect()
            });
        (1..push.len).contains(&part.len()).then_some(part)
    }

    /// Notes a push that is about to be sent. Loki may store it whatever the answer is.
    pub fn record_attempt(&self, push: &Push<'_>, now: Nanos) {
        let mut states = self.lock();
        states.prune(now);
        states.last_sent.extend(push.streams.iter().map(|stream| (stream.key, now)));
        if !push.is_wide && states.accepted.is_empty() {
            return;
        }

        let newest_of = |stream: &PushStream<'_>| {
            let times = stream.entries.iter().map(|entry| entry.time);
            times.filter(|time| *time <= now + MAX_LEAD).max().unwrap_or(Nanos::MIN)
        };
        let mut newest_by_family = FxHashMap::default();
        for stream in &push.streams {
            let newest = newest_by_family.entry(push.family(stream)).or_insert(Nanos::MIN);
            *newest = newest_of(stream).max(*newest);
        }

        for stream in push.streams.iter().filter(|_| push.is_wide) {
            let newest = [newest_of(stream), newest_by_family[&push.family(stream)]];
            let times = states.safe_from(stream, now)..newest[1].saturating_sub(WINDOW);
            let entries = stream.entries.iter().filter(|entry| times.contains(&entry.time));
            let entries = FxHashSet::from_iter(entries.map(|entry| xxh3_64(entry.body)));
            if !entries.is_empty() {
                states.unconfirmed.insert(stream.key, Unconfirmed { entries, newest, has_arrived: false });
            }
        }
        for Acceptance { from, family } in states.accepted.values_mut() {
            if let Some(newest) = newest_by_family.get(family) {
                from.time = from.time.max(newest.saturating_sub(WINDOW));
            }
        }
    }

    /// Notes that Loki has stored a whole push.
    pub fn record_success(&self, push: &Push<'_>, now: Nanos) {
        let mut states = self.lock();
        states.record_stored(push, &|_| true, now);
        states.forget_settled(push, &|_| true);
    }

    /// Notes the results of a push that Loki has refused in part. Corrects those of entries that an earlier attempt has stored.
    pub fn record_results(
        &self,
        push: &Push<'_>,
        results: &mut [FrameResult],
        cutoff: Option<Cutoff>,
        now: Nanos,
    ) {
        let mut states = self.lock();
        states.record_stored(push, &|entry| results[entry.index] == FrameResult::Stored, now);
        match cutoff {
            Some(Cutoff::TooOld(time)) => _ = states.too_old.insert(push.tenant, Learned { time, at: now }),
            Some(Cutoff::Behind { stream, time, are_all_valid }) => {
                let stream = &push.streams[stream];
                states.behind.insert(stream.key, Learned { time, at: now });
                // Without the count, it takes a smaller push to tell which of them were valid.
                let corrected = if are_all_valid { FrameResult::Stored } else { FrameResult::Busy };
                if let Some(unconfirmed) = states.unconfirmed.get_mut(&stream.key) {
                    unconfirmed.correct(stream, time, &corrected, results);
                }
            }
            None => {}
        }
        states.forget_settled(push, &|entry| results[entry.index] != FrameResult::Busy);
    }

    /// Notes that Loki has refused a new stream. It may be any of the push, if Loki has closed that meanwhile. The first refusal
    /// also puts the other streams in doubt, because an earlier one may have been hidden.
    pub fn record_stream_limit(&self, push: &Push<'_>, now: Nanos) {
        let mut states = self.lock();
        if !states.is_at_stream_limit(now) {
            states.known.clear();
        }
        states.stream_limit_at = Some(now);
        push.streams.iter().for_each(|stream| _ = states.known.remove(&stream.key));
    }

    /// Notes that Loki has left out entries of a push for a reason that a repetition will not show.
    pub fn record_omission(&self, push: &Push<'_>) {
        self.lock().forget_settled(push, &|_| true);
    }
}

impl Unconfirmed {
    /// Replaces the rejections of its entries if the cutoff follows from its own push.
    fn correct(
        &mut self,
        stream: &PushStream<'_>,
        cutoff: Nanos,
        corrected: &FrameResult,
        results: &mut [FrameResult],
    ) {
        let is_cause = |newest: &Nanos| (cutoff..cutoff + SECOND).contains(&newest.saturating_sub(WINDOW));
        self.has_arrived |= self.newest.iter().any(is_cause);
        for entry in stream.entries.iter().filter(|_| self.has_arrived) {
            if matches!(results[entry.index], FrameResult::Rejected(_))
                && self.entries.contains(&xxh3_64(entry.body))
            {
                results[entry.index] = corrected.clone();
            }
        }
    }
}

impl States {
    fn is_at_stream_limit(&self, now: Nanos) -> bool {
        self.stream_limit_at.is_some_and(|at| now - at < IDLE)
    }

    fn safe_from(&self, stream: &PushStream<'_>, now: Nanos) -> Nanos {
        let accepted = self.accepted.get(&stream.key).and_then(|accepted| accepted.from.time_at(now));
        accepted.unwrap_or(Nanos::MAX).min(now - RECENT)
    }

    /// The indices of a stream's next probe, if it needs one. Entries that are known to be behind all go at once.
    fn probe(&self, push: &Push<'_>, stream: &PushStream<'_>, now: Nanos) -> Option<Vec<usize>> {
        let known =
            |times: &FxHashMap<u64, Learned>, key| times.get(&key).and_then(|known| known.time_at(now));
        // What is too old never reaches the ingester, and the distributor reports every stream.
        let doubtful = known(&self.too_old, push.tenant).unwrap_or(Nanos::MIN)..self.safe_from(stream, now);
        let entries = stream.entries.iter().filter(|entry| doubtful.contains(&entry.time));

        let oldest = entries.clone().map(|entry| entry.time).min()?;
        let end = known(&self.behind, stream.key).unwrap_or(Nanos::MIN).max(oldest + PROBE_SPAN);
        Some(entries.filter(|entry| entry.time < end).map(|entry| entry.index).collect())
    }

    fn record_stored(&mut self, push: &Push<'_>, is_stored: &dyn Fn(&PushEntry<'_>) -> bool, now: Nanos) {
        let stored = push.streams.iter().filter(|stream| stream.entries.iter().any(is_stored));
        self.known.extend(stored.map(|stream| stream.key));

        // A later cutoff could now follow from these entries.
        for stream in push.streams.iter().filter(|_| !self.unconfirmed.is_empty()).collect::<Vec<_>>() {
            let newest = stream.entries.iter().filter(|entry| is_stored(entry)).map(|entry| entry.time).max();
            let is_overtaken =
                |open: &Unconfirmed| !open.has_arrived && newest > Some(open.newest[0] - SECOND);
            if self.unconfirmed.get(&stream.key).is_some_and(is_overtaken) {
                self.unconfirmed.remove(&stream.key);
            }
        }

        let [stream] = &push.streams[..] else { return };
        let times = stream.entries.iter().filter(|entry| is_stored(entry)).map(|entry| entry.time);
        let Some((oldest, newest)) = times.clone().min().zip(times.max()) else { return };
        // The cutoff of a stream with another sender moves with the clock.
        let margin = if oldest > now - WINDOW - VALIDITY { VALIDITY } else { 0 };
        let time = (oldest + margin).max(newest.saturating_sub(WINDOW));
        if time < self.safe_from(stream, now) {
            self.accepted.insert(
                stream.key,
                Acceptance { from: Learned { time, at: now }, family: push.family(stream) },
            );
        }
    }

    fn forget_settled(&mut self, push: &Push<'_>, is_settled: &dyn Fn(&PushEntry<'_>) -> bool) {
        for stream in &push.streams {
            let Some(unconfirmed) = self.unconfirmed.get_mut(&stream.key) else { continue };
            for entry in stream.entries.iter().filter(|entry| is_settled(entry)) {
                unconfirmed.entries.remove(&xxh3_64(entry.body));
            }
            if unconfirmed.entries.is_empty() {
                self.unconfirmed.remove(&stream.key);
            }
        }
    }

    fn prune(&mut self, now: Nanos) {
        if now.abs_diff(self.pruned_at) < VALIDITY as u64 {
            return;
        }
        self.pruned_at = now;
        self.last_sent.retain(|_, at| now - *at < IDLE);
        self.known.retain(|key| self.last_sent.contains_key(key));
        self.unconfirmed.retain(|key, _| self.last_sent.contains_key(key));
        self.accepted.retain(|_, accepted| accepted.from.time_at(now).is_some());
        self.behind.retain(|_, known| known.time_at(now).is_some());
        self.too_old.retain(|_, known| known.time_at(now).is_some());
    }
}
