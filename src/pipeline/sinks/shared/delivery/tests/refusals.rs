//! Refusals that name no cause: the destination's own state says which events are at fault.

use super::*;
use crate::base::sorting::SharedSort as _;

fn refusal() -> RequestError {
    RequestError::Rejected { status: Some(400), reason: "refused".to_owned() }
}

/// A destination that refuses each request with an event that contains one of these texts.
fn refusing(texts: &'static [&'static str], groups: Grouping) -> ScriptedSink {
    let is_refused = |body: &String| texts.iter().any(|text| body.contains(text));
    let script = move |_, bodies: &[String]| {
        if bodies.iter().any(is_refused) { Err(refusal()) } else { Ok(SinkResponse::AllStored) }
    };
    ScriptedSink { groups, latency: Duration::from_micros(100), ..ScriptedSink::new(script) }
}

/// Delivers an input to its end, with memory for a part of it.
fn import(
    remote: &ScriptedSink,
    options: &DeliveryOptions,
    dir: Option<&Path>,
    events: &[String],
) -> Outcome {
    let spool = dir.map(|dir| Spool::open(dir, SpoolSettings::default()).unwrap());
    let disk = DeliveryStorage { memory: 16 << 10, ..storage_with(spool) };
    let batches = Vec::from_iter(events.chunks(50).map(<[String]>::to_vec));
    let options = DeliveryOptions { max_backoff: Duration::from_secs(5), ..options.clone() };
    let hour = Some(Duration::from_hours(1));
    let timing = Timing { import: true, stop: hour, kill: hour, ..Timing::default() };
    deliver_timed(remote, &options, disk, &batches, timing, |_| Ok(()), || Ok(()))
}

#[test]
fn only_bad_events_of_an_existing_group_become_dead_letters() {
    for seed in 0..150 {
        let pick = |topic: u64, below: u64| pseudorandom(&[seed, topic], below) as usize;
        let groups = [Grouping::None, Grouping::Requests][pick(0, 2)];
        let (in_flight, events) = ([1, 4][pick(1, 2)], [1, 7, 1000][pick(2, 3)]);
        let options = DeliveryOptions { in_flight, events, ..fast_options() };

        // A run of bad events comes first, then single ones, and good events end the input.
        let (run, count) = ([0, 1, 2, 40, 700][pick(3, 5)], 1000);
        let event = |n: usize| {
            let group = if groups == Grouping::Requests && n % 2 == 1 { "red" } else { "blue" };
            let is_bad = n < run || n < 800 && pick(10 + n as u64, 50) == 0;
            format!("{group}:{n:04} {}", if is_bad { "bad" } else { "good" })
        };
        let all = Vec::from_iter((0..count).map(event));
        let dir = tempfile::tempdir().unwrap();

        let missing: &[&str] = if groups == Grouping::Requests { &["red:", "bad"] } else { &[":"] };
        let first = refusing(missing, groups);
        let paused = import(&first, &options, Some(dir.path()), &all);
        assert!(matches!(paused.ended, Delivered::Spooled(_)), "seed {seed}: {:?}", paused.ended);
        assert!(paused.letters.iter().all(|(body, ..)| !body.contains(missing[0])), "seed {seed}");
        if groups == Grouping::Requests {
            let others = all.iter().filter(|body| body.starts_with("blue") && body.ends_with("good"));
            assert_eq!(first.stored().len(), others.count(), "seed {seed}");
        }

        let second = refusing(&["bad"], groups);
        let resumed = import(&second, &options, Some(dir.path()), &[]);
        let mut stored = [first.stored(), second.stored()].concat();
        stored.shared_sort();
        let mut good =
            Vec::from_iter(all.iter().filter(|body| body.ends_with("good")).map(|body| (body.clone(), 1)));
        good.shared_sort();
        assert_eq!(stored, good, "seed {seed}");
        assert_eq!(resumed.ended, Delivered::All, "seed {seed}");
        assert_eq!(paused.letters.len() + resumed.letters.len(), count - good.len(), "seed {seed}");
    }
}

#[test]
fn a_destination_that_vanishes_and_returns_gets_all_events_in_order() {
    for (from, until) in [(0, 0), (0, 1), (0, 5), (3, 4), (3, 30), (10, 500)] {
        let order = Arc::new(Mutex::new(Vec::new()));
        let stored = order.clone();
        let remote = ScriptedSink::new(move |attempt, bodies| {
            if (from..until).contains(&attempt) {
                return Err(refusal());
            }
            stored.lock().unwrap().extend_from_slice(bodies);
            Ok(SinkResponse::AllStored)
        });
        let (dir, all) = (tempfile::tempdir().unwrap(), batches(20, 10).concat());
        let options = DeliveryOptions { in_flight: 1, events: 10, ..fast_options() };
        let timing = Timing { open_until: all.len(), ..Timing::default() };
        let disk = storage_with(Some(Spool::open(dir.path(), SpoolSettings::default()).unwrap()));
        let outcome = deliver_timed(&remote, &options, disk, &batches(20, 10), timing, |_| Ok(()), || Ok(()));

        assert_eq!((outcome.ended, outcome.letters), (Delivered::All, Vec::new()));
        // Only the witness that finds the destination back may overtake.
        let order = order.lock().unwrap();
        let is_ordered_without = |witness| {
            order.iter().filter(|body| *body != witness).eq(all.iter().filter(|body| *body != witness))
        };
        assert!(order.len() == all.len() && all.iter().any(is_ordered_without), "{from} {until}: {order:?}");
    }
}

#[test]
fn an_input_waits_half_a_minute_for_a_destination_that_has_never_worked() {
    for (outage, ended) in [(24, Delivered::All), (40, Delivered::Spooled(1))] {
        let first_attempt = std::sync::OnceLock::new();
        let remote = ScriptedSink::new(move |_, _| {
            match first_attempt.get_or_init(Instant::now).elapsed().as_secs() {
                seconds if seconds < outage => Err(throttled()),
                _ => Ok(SinkResponse::AllStored),
            }
        });
        let dir = tempfile::tempdir().unwrap();

        assert_eq!(import(&remote, &fast_options(), Some(dir.path()), &["a:one".to_owned()]).ended, ended);
    }
}

#[test]
fn an_input_ends_although_all_of_it_is_refused() {
    for groups in [Grouping::None, Grouping::Requests] {
        let remote = refusing(&["bad"], groups);
        let dir = tempfile::tempdir().unwrap();
        let events = ["a:bad 1".to_owned(), "a:bad 2".to_owned()];

        let alone = import(&remote, &fast_options(), Some(dir.path()), &events[..1]);
        assert_eq!((alone.ended, alone.letters.len()), (Delivered::All, 1));
        let spooled = import(&remote, &fast_options(), Some(dir.path()), &events);
        assert_eq!((spooled.ended, spooled.letters.len()), (Delivered::Spooled(2), 0));
        let witnessed = import(&remote, &fast_options(), Some(dir.path()), &["a:good".to_owned()]);
        assert_eq!((witnessed.ended, witnessed.letters.len()), (Delivered::All, 2));

        let left = import(&remote, &fast_options(), None, &events);
        assert_eq!((left.ended, left.acked), (Delivered::Left("refused".to_owned()), vec![false]));
    }
}
