//! Runs the dispatcher through seeded fault schedules, in simulated time.

use std::collections::{BTreeSet, HashMap};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The destination's faults end after this time. Those of groups and events do not.
const OUTAGES_END: Duration = Duration::from_secs(900);

/// The input ends after this time.
const INPUT_END: Duration = Duration::from_secs(2400);

/// Healthy events are stored within this time after their arrival or the last outage.
const MAX_DELAY: Duration = Duration::from_secs(600);

/// The faults of one run.
#[derive(Debug)]
struct Schedule {
    seed: u64,
    groups: Grouping,
    in_flight: usize,
    /// The destination is down in about half of the periods of this length.
    outage_period: Option<Duration>,
    /// The group `a` is refused.
    refuses_group: bool,
    has_poison: bool,
}

impl Schedule {
    fn new(seed: u64) -> Schedule {
        let pick = |what, below| pseudorandom(&[seed, what], below) as usize;
        let groups = [Grouping::None, Grouping::Requests, Grouping::Events][pick(0, 3)];
        Schedule {
            seed,
            groups,
            in_flight: [1, 1, 2, 4][pick(1, 4)],
            outage_period: [None, Some(SECOND), Some(20 * SECOND), Some(400 * SECOND)][pick(2, 4)],
            refuses_group: groups != Grouping::None && pick(3, 2) == 0,
            has_poison: pick(4, 2) == 0,
        }
    }

    fn is_refused(&self, body: &str) -> bool {
        self.refuses_group && body.starts_with('a')
    }

    fn is_poison(&self, body: &str) -> bool {
        self.has_poison && number(body) < 200 && pseudorandom(&[self.seed, 5, number(body) / 2], 40) == 0
    }

    fn error(&self, what: u64) -> RequestError {
        match pseudorandom(&[self.seed, 6, what], 4) {
            0 => retryable("connection refused"),
            1 => throttled(),
            2 => RequestError::Denied { reason: "403".into() },
            _ => RequestError::ServerError { status: 500, reason: "500".into() },
        }
    }

    fn respond(&self, bodies: &[String], elapsed: Duration) -> Result<SinkResponse, RequestError> {
        let period = self.outage_period.map(|period| elapsed.as_secs() / period.as_secs());
        if elapsed < OUTAGES_END && period.is_some_and(|period| pseudorandom(&[self.seed, 7, period], 2) == 0)
        {
            return Err(self.error(0));
        }
        if self.groups == Grouping::Events {
            let result = |body: &String| match self.is_refused(body) || self.is_poison(body) {
                true => FrameResult::Retry(Rejection { status: Some(503), reason: "shard".into() }),
                false => FrameResult::Stored,
            };
            return Ok(SinkResponse::Each { results: bodies.iter().map(result).collect(), after: None });
        }
        if self.is_refused(&bodies[0]) {
            return Err(self.error(1));
        }
        match bodies.iter().any(|body| self.is_poison(body)) {
            true => Err(RequestError::ServerError { status: 500, reason: "poison".into() }),
            false => Ok(SinkResponse::AllStored),
        }
    }
}

fn number(body: &str) -> u64 {
    body[2..].parse().unwrap()
}

fn bodies(parts: &[FrameRange]) -> Vec<String> {
    let frames = parts.iter().flat_map(FrameRange::frames);
    frames.map(|frame| String::from_utf8_lossy(frame.body).into_owned()).collect()
}

/// A retry delay that is the same in every run.
fn seeded_delay(options: &DeliveryOptions, _: Option<Duration>, failures: u32) -> Duration {
    let ceiling = options.initial_backoff.saturating_mul(1 << failures.min(20)).min(options.max_backoff);
    ceiling * (1 + pseudorandom(&[failures.into(), options.events as u64], 100) as u32) / 100
}

fn simulate(schedule: &Schedule) {
    let sink =
        ScriptedSink { groups: schedule.groups, ..ScriptedSink::new(|_, _| unreachable!("nothing is sent")) };
    let events = 1 + pseudorandom(&[schedule.seed, 8], 30) as usize;
    let options = DeliveryOptions { in_flight: schedule.in_flight, events, ..DeliveryOptions::default() };
    let start = Instant::now();
    let mut main = Dispatcher::new(&sink, &options, start);
    main.retry_delay = seeded_delay;
    let mut queues = BTreeMap::from([(None, main)]);
    let mut running: Vec<(Instant, Option<GroupKey>, Attempt)> = Vec::new();
    // The events without a verdict, with their arrival times.
    let mut pending: HashMap<String, Duration> = HashMap::new();
    let mut last_stored: HashMap<u8, u64> = HashMap::new();
    let (mut now, mut next_input, mut count, mut steps) = (start, start, 0, 0);
    while now < start + INPUT_END + MAX_DELAY {
        steps += 1;
        assert!(steps < 100_000, "the dispatcher spins: {schedule:?}");
        let elapsed = now - start;
        if now >= next_input && elapsed < INPUT_END {
            let len = if count == 0 { 100 } else { 1 + pseudorandom(&[schedule.seed, 9, count], 8) };
            let name =
                |n| format!("{}:{n}", ["a", "b", "c"][pseudorandom(&[schedule.seed, 10, n], 3) as usize]);
            let new: Vec<String> = (count..count + len).map(name).collect();
            let batch = InFlightBatch::untracked(chunk(&new, schedule.groups));
            queues.get_mut(&None).unwrap().add(vec![FrameRange { batch, from: 0, to: len as u32 }], now);
            pending.extend(new.into_iter().map(|body| (body, elapsed)));
            (count, next_input) = (count + len, now + 20 * SECOND);
        }
        for (_, key, attempt) in running.extract_if(.., |(at, ..)| *at <= now) {
            let result = schedule.respond(&bodies(&attempt.request.parts), elapsed);
            queues.get_mut(&key).unwrap().record(attempt, result, now);
        }
        while let Some(verdict) = queues.values_mut().find_map(Dispatcher::next_verdict) {
            match verdict {
                Verdict::Stored(parts) => {
                    for body in bodies(&parts) {
                        let arrived = pending.remove(&body).expect("an event has one verdict");
                        let outages_end = schedule.outage_period.map_or(Duration::ZERO, |_| OUTAGES_END);
                        assert!(
                            elapsed < arrived.max(outages_end) + MAX_DELAY,
                            "{body} is late: {schedule:?}"
                        );
                        // Canaries and suspects may overtake, and only failures that an event can cause lead to them.
                        let is_explained = schedule.outage_period.is_none()
                            || matches!(schedule.error(0), RequestError::Denied { .. })
                            || schedule.error(0) == throttled();
                        let group = if schedule.groups == Grouping::None { 0 } else { body.as_bytes()[0] };
                        let is_in_order = last_stored.insert(group, number(&body)) < Some(number(&body));
                        let keeps_order = schedule.in_flight == 1 && is_explained && !schedule.has_poison;
                        assert!(is_in_order || !keeps_order, "{body} was overtaken: {schedule:?}");
                    }
                }
                Verdict::EventFails(request, _) => {
                    for body in bodies(&request.parts) {
                        assert!(schedule.is_poison(&body), "{body} is a dead letter: {schedule:?}");
                        pending.remove(&body).expect("an event has one verdict");
                    }
                }
                Verdict::GroupFails(FailingGroup { key, retry_at, .. }) => {
                    let queue = queues.get_mut(&None).unwrap().for_group(key, Some(retry_at), now);
                    assert!(queues.insert(Some(key), queue).is_none());
                }
                Verdict::Moved(key, parts) => queues.get_mut(&Some(key)).unwrap().add(parts, now),
                Verdict::StoredUnread(_) => unreachable!("there is no spool"),
                Verdict::DestinationFails(_) | Verdict::DestinationWorks | Verdict::Retried => {}
            }
        }
        let is_idle = |queue: &Dispatcher<'_>| {
            queue.is_empty() && queue.in_flight() == 0 && !queue.has_suspects() && !queue.is_failing()
        };
        let idle: Vec<_> =
            queues.iter().filter(|(_, queue)| is_idle(queue)).filter_map(|(key, _)| *key).collect();
        for key in idle {
            queues.remove(&Some(key));
            queues.get_mut(&None).unwrap().close_group(key);
        }
        for (key, queue) in &mut queues {
            while let Some(attempt) = queue.next(Demand::Linger, now) {
                let latency = Duration::from_millis(1 + pseudorandom(&[schedule.seed, 11, steps], 200));
                running.push((now + latency, *key, attempt));
            }
            assert!(queue.in_flight() <= schedule.in_flight);
        }
        let due = queues.values().filter_map(|queue| queue.next_due(Demand::Linger, false, now));
        let input = (elapsed < INPUT_END).then_some(next_input);
        let Some(next) = due.chain(running.iter().map(|(at, ..)| *at)).chain(input).min() else { break };
        now = next.max(now + Duration::from_millis(1));
    }
    let starved: BTreeSet<_> =
        pending.keys().filter(|body| !schedule.is_refused(body) && !schedule.is_poison(body)).collect();
    assert!(starved.is_empty(), "{starved:?} are not stored: {schedule:?}");
    // The other events are still there, and are stored once the destination accepts them.
    while !pending.is_empty() {
        steps += 1;
        assert!(steps < 100_000, "{pending:?} are lost: {schedule:?}");
        now += options.max_backoff;
        for (_, key, attempt) in running.drain(..) {
            queues.get_mut(&key).unwrap().record(attempt, Ok(SinkResponse::AllStored), now);
        }
        while let Some(verdict) = queues.values_mut().find_map(Dispatcher::next_verdict) {
            if let Verdict::Stored(parts) | Verdict::Moved(_, parts) = verdict {
                bodies(&parts).iter().for_each(|body| assert!(pending.remove(body).is_some()));
            }
        }
        for (key, queue) in &mut queues {
            running.extend(queue.next(Demand::Flush, now).map(|attempt| (now, *key, attempt)));
        }
    }
}

#[test]
fn nothing_is_lost_or_starved_and_only_poison_events_become_dead_letters() {
    (0..300).for_each(|seed| simulate(&Schedule::new(seed)));
}

#[test]
fn a_backlog_does_not_starve_the_requests_that_failed_in_an_outage() {
    let sink = ScriptedSink::new(|_, _| unreachable!("nothing is sent"));
    let options = DeliveryOptions { in_flight: 4, events: 1, ..DeliveryOptions::default() };
    let backlog: Vec<String> = (0..1000).map(|n| format!("a:{n}")).collect();

    for failures in 1..20 {
        let mut now = Instant::now();
        let mut dispatcher = Dispatcher::new(&sink, &options, now);
        let batch = InFlightBatch::untracked(chunk(&backlog, Grouping::None));
        dispatcher.add(vec![FrameRange { batch, from: 0, to: 1000 }], now);

        let mut failed = BTreeSet::new();
        for step in 0..2 * failures + 1 {
            now += options.max_backoff;
            let attempt = dispatcher.next(Demand::Flush, now).unwrap();
            let body = bodies(&attempt.request.parts).remove(0);
            if step < failures {
                failed.insert(body);
                dispatcher.record(attempt, Err(throttled()), now);
            } else {
                failed.remove(&body);
                dispatcher.record(attempt, Ok(SinkResponse::AllStored), now);
            }
        }

        assert!(failed.is_empty(), "{failed:?} wait after {failures} failures");
    }
}
