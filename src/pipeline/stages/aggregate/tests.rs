use std::collections::HashMap;

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::base::event::reducer::AnyAggregate;
use crate::base::event::{EventId, SECOND};
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::aggregator::{DynAggregator, PartitionWatermark};
use crate::pipeline::stages::testing::{json_batch, stage};

fn aggregator(settings: Json) -> Box<dyn DynAggregator> {
    let Stage::Aggregator(fold) = stage("aggregate", settings).unwrap() else { panic!("no fold") };
    fold
}

/// Builds records one second apart.
fn records(from: i64, lines: &[&str]) -> Batch {
    let mut batch = json_batch(lines);
    for (at, row) in batch.rows.iter_mut().enumerate() {
        row.timestamp = (from + at as i64) * SECOND;
    }
    batch
}

fn add(aggregator: &dyn DynAggregator, total: &mut AnyAggregate, batches: &[Batch]) {
    let mut part = aggregator.new_delta();
    for batch in batches {
        aggregator.absorb(&mut part, batch);
    }
    aggregator.add(total, part);
}

/// Returns the events that are due with the watermark at `second`; `None` means end of input.
fn due(aggregator: &dyn DynAggregator, total: &mut AnyAggregate, second: Option<i64>) -> Vec<String> {
    let reading =
        PartitionWatermark { latest: second.unwrap_or(0) * SECOND, ..PartitionWatermark::default() };
    let readings = HashMap::from([(1, reading)]);
    let clock = Watermark {
        now: i64::MAX / 2,
        partitions: &readings,
        ready: true,
        ended: second.is_none(),
        resumable: false,
    };
    let shown = |made: &EmittedEvent| {
        let fields: Vec<String> = made
            .fields
            .iter()
            .filter(|(name, _)| name != "event.kind")
            .map(|(name, value)| match value {
                OwnedValue::Time(time) => format!("{name}={}", time / SECOND),
                OwnedValue::Text(text) | OwnedValue::Json(text) => format!("{name}={text}"),
                OwnedValue::Int(n) => format!("{name}={n}"),
                OwnedValue::Float(n) => format!("{name}={n:?}"),
                OwnedValue::Bool(yes) => format!("{name}={yes}"),
                other => format!("{name}={other:?}"),
            })
            .collect();
        format!("{} {}", made.time / SECOND, fields.join(" "))
    };
    let mut all = Vec::new();
    aggregator.take_due(total, &clock, &mut |events| all.extend(events.iter().map(shown)));
    all
}

#[test]
fn every_function_gives_its_value_for_each_window_and_group() {
    let aggregator = aggregator(json!({
        "window": "10s", "by": "user", "lateness": "0s",
        "fields": {
            "n": "count", "with": "count(took)", "per_s": "rate", "sum": "sum(took)", "avg": "avg(took)", "min": "min(took)",
            "max": "max(took)", "first": "first(took)", "last": "last(took)", "kinds": "distinct(kind)", "often": "top1(kind)",
            "mid": "median(took)", "p90": "p90(took)",
        }
    }));
    let mut total = aggregator.restore(None);
    let lines = [
        r#"{"user":"a","took":4,"kind":"x"}"#,
        r#"{"user":"a","took":1,"kind":"y"}"#,
        r#"{"user":"b"}"#,
        r#"{"user":"a","took":"2","kind":"y"}"#,
        r#"{"took":1.5}"#,
    ];
    add(&*aggregator, &mut total, &[records(100, &lines), records(110, &lines[..1])]);
    assert_eq!(due(&*aggregator, &mut total, Some(109)), Vec::<String>::new());
    assert_eq!(
        due(&*aggregator, &mut total, Some(110)),
        [
            "100 user=a avg=2.3333333333333335 first=4 kinds=2 last=2 max=4 mid=2.0 min=1 n=3 often=[{\"value\":\"y\",\"count\":2}] p90=4 per_s=0.3 sum=7 with=3 window.end=110",
            "100 user=b kinds=0 n=1 per_s=0.1 with=0 window.end=110",
            "100 avg=1.5 first=1.5 kinds=0 last=1.5 max=1.5 mid=1.5 min=1.5 n=1 p90=1.5 per_s=0.1 sum=1.5 with=1 window.end=110",
        ]
    );
    assert_eq!(due(&*aggregator, &mut total, None).len(), 1);
}

#[test]
fn non_finite_numbers_are_ignored() {
    let settings = json!({ "window": "10s", "fields": { "first": "first(n)", "last": "last(n)" } });
    let aggregator = aggregator(settings);
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(1, &[r#"{"n":1e999}"#, r#"{"n":2}"#, r#"{"n":-1e999}"#])]);
    let mut next = aggregator.restore(Some(&aggregator.save(&total)));
    assert_eq!(due(&*aggregator, &mut next, None), ["0 first=2 last=2 window.end=10"]);
}

#[test]
fn next_run_has_no_late_events_without_saved_positions() {
    let aggregator = aggregator(json!({ "window": "10s" }));
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(5, &["{}"])]);
    assert_eq!(due(&*aggregator, &mut total, None), ["0 count=1 window.end=10"]);
    let mut next = aggregator.restore(Some(&aggregator.save(&total)));
    add(&*aggregator, &mut next, &[records(6, &["{}"])]);
    assert_eq!(due(&*aggregator, &mut next, None), ["0 count=1 window.end=10"]);
}

#[test]
fn saved_windows_are_restored_and_emitted_once() {
    let settings = json!({ "window": "10s", "lateness": "0s" });
    let aggregator = aggregator(settings.clone());
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(5, &["{}"; 10])]);
    assert_eq!(due(&*aggregator, &mut total, Some(12)), ["0 count=5 window.end=10"]);
    let saved = aggregator.save(&total);
    let mut next = self::aggregator(settings).restore(Some(&saved));
    assert_eq!(due(&*aggregator, &mut next, Some(12)), Vec::<String>::new());
    add(&*aggregator, &mut next, &[records(15, &["{}"])]);
    assert_eq!(due(&*aggregator, &mut next, None), ["10 count=6 window.end=20"]);
    // Compatible settings restore the windows.
    let same = self::aggregator(json!({
        "window": "10s", "lateness": "9s", "idle": "1m", "late": "keep", "max_groups": 5, "fields": { "lines": "count" }
    }));
    assert_eq!(due(&*same, &mut same.restore(Some(&saved)), None), ["10 lines=5 window.end=20"]);
    // Other settings leave them to `close_saved_windows`.
    let other = self::aggregator(json!({ "window": "20s" }));
    assert!(same.continues(&saved) && !other.continues(&saved));
    assert_eq!(due(&*other, &mut other.restore(Some(&saved)), None), Vec::<String>::new());
}

#[test]
fn saved_windows_close_as_their_own_settings_would_close_them() {
    let fields = json!({
        "n": "count", "per_s": "rate", "avg": "avg(a.b)", "min": "min(a.b)", "max": "max(a.b)", "first": "first(user)",
        "last": "last(user)", "kinds": "distinct(user)", "often": "top1(user)", "p90": "p90(a.b)",
    });
    for mut settings in [
        json!({ "window": "10s" }),
        json!({ "window": "30s", "every": "10s", "by": "user" }),
        json!({ "session": "3s", "by": ["user", "a.b"] }),
    ] {
        settings["fields"] = fields.clone();
        let aggregator = aggregator(settings);
        let mut total = aggregator.restore(None);
        let lines = [r#"{"user":"a","a.b":4}"#, r#"{"user":"b","a.b":1}"#];
        add(&*aggregator, &mut total, &[records(5, &lines), records(25, &lines)]);
        due(&*aggregator, &mut total, Some(22));
        add(&*aggregator, &mut total, &[records(6, &lines)]);

        let saved = aggregator.save(&total);
        let partitions = &HashMap::new();
        let end = Watermark { now: i64::MAX / 2, partitions, ready: true, ended: true, resumable: false };
        let contents =
            |all: Vec<EmittedEvent>| Vec::from_iter(all.into_iter().map(|one| (one.time, one.fields)));
        let mut expected = Vec::new();
        aggregator.take_due(&mut total, &end, &mut |events| expected.extend(contents(events)));
        assert!(expected.len() > 1);
        assert_eq!(contents(close_saved_windows(&saved)), expected);

        let mut without_fields = parse_saved(&saved);
        without_fields["fields"].take();
        let results = close_saved_windows(&to_raw_value(&without_fields).unwrap());
        assert_eq!(results.len(), expected.len());
        assert!(results[0].fields.iter().any(|(name, _)| name == "sum_a_b"), "{results:?}");
    }
}

#[test]
fn renamed_output_fields_keep_their_saved_state() {
    let of = |a: &str, b: &str| {
        aggregator(
            json!({ "window": "10s", "fields": { a: "sum(n)", b: "max(n)", "c": "count", "d": "rate" } }),
        )
    };
    let (fold, other) = (of("a", "b"), of("b", "a"));
    let mut total = fold.restore(None);
    add(&*fold, &mut total, &[records(1, &[r#"{"n":2}"#, r#"{"n":3}"#])]);
    let mut next = other.restore(Some(&fold.save(&total)));
    assert_eq!(due(&*other, &mut next, None), ["0 a=3 b=5 c=2 d=0.2 window.end=10"]);
}

#[test]
fn late_events_are_counted_and_optionally_kept() {
    for (late, expected) in [
        ("drop", vec!["10 count=1 window.end=20"]),
        ("keep", vec!["0 count=2 window.end=10 late=true", "10 count=1 window.end=20"]),
    ] {
        let aggregator = aggregator(json!({ "window": "10s", "lateness": "2s", "late": late }));
        let mut total = aggregator.restore(None);
        add(&*aggregator, &mut total, &[records(5, &["{}"])]);
        assert_eq!(due(&*aggregator, &mut total, Some(11)), Vec::<String>::new());
        assert_eq!(due(&*aggregator, &mut total, Some(12)), ["0 count=1 window.end=10"]);
        add(&*aggregator, &mut total, &[records(8, &["{}"; 3])]);
        assert_eq!(due(&*aggregator, &mut total, None), expected);
        assert_eq!(aggregator.problems(&total).late, 2);
    }
}

#[test]
fn each_sliding_window_that_missed_an_event_is_corrected() {
    let aggregator = aggregator(json!({ "window": "30s", "every": "10s", "lateness": "0s", "late": "keep" }));
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(5, &["{}"])]);
    assert_eq!(
        due(&*aggregator, &mut total, Some(20)),
        ["-20 count=1 window.end=10", "-10 count=1 window.end=20"]
    );
    // Late for the same two windows, and in time for the third.
    add(&*aggregator, &mut total, &[records(8, &["{}"])]);
    assert_eq!(
        due(&*aggregator, &mut total, Some(30)),
        [
            "-20 count=1 window.end=10 late=true",
            "-10 count=1 window.end=20 late=true",
            "0 count=2 window.end=30"
        ]
    );
    // Late for all.
    add(&*aggregator, &mut total, &[records(9, &["{}"])]);
    let late = ["-20 count=1 window.end=10", "-10 count=1 window.end=20", "0 count=1 window.end=30"];
    assert_eq!(due(&*aggregator, &mut total, None), late.map(|row| format!("{row} late=true")));
    assert_eq!(aggregator.problems(&total).late, 1);
}

#[test]
fn many_sliding_windows_are_each_emitted_once_in_order() {
    let aggregator = aggregator(json!({ "window": "60s", "every": "5s", "by": "user", "lateness": "0s" }));
    let user = |second: i64| second * second % 101;
    let lines = Vec::from_iter((100..3100).map(|second| format!(r#"{{"user":{}}}"#, user(second))));
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(100, &Vec::from_iter(lines.iter().map(String::as_str)))]);

    let mut expected = Vec::new();
    for start in (45..3100).step_by(5) {
        let mut counts = HashMap::<i64, u64>::new();
        (start.max(100)..(start + 60).min(3100))
            .for_each(|second| *counts.entry(user(second)).or_default() += 1);
        let row = |(user, count)| format!("{start} user={user} count={count} window.end={}", start + 60);
        expected.extend(counts.into_iter().map(row));
    }
    let mut found = [due(&*aggregator, &mut total, Some(2000)), due(&*aggregator, &mut total, None)].concat();
    assert!(found.is_sorted_by_key(|row| row.split(' ').next().unwrap().parse::<i64>().unwrap()));
    found.sort();
    expected.sort();
    assert!(found.len() > 20_000 && found == expected);
}

#[test]
fn which_events_are_late_does_not_depend_on_how_they_were_read() {
    let aggregator = aggregator(json!({ "window": "10s", "lateness": "2s", "late": "drop" }));
    let times = [5, 12, 8, 25, 9, 21, 14, 40, 29];
    for size in 1..=times.len() {
        let mut total = aggregator.restore(None);
        let (mut rows, mut reached) = (Vec::new(), NO_TIME);
        for times in times.chunks(size) {
            let mut batch = records(0, &vec!["{}"; times.len()]);
            for (row, time) in batch.rows.iter_mut().zip(times) {
                row.timestamp = time * SECOND;
            }
            (batch.watermark, batch.read_at) = (reached, 90 * SECOND);
            reached = reached.max(times.iter().max().unwrap() * SECOND);
            add(&*aggregator, &mut total, &[batch]);
            // Collect some windows immediately and others later.
            if size % 2 == 0 {
                rows.extend(due(&*aggregator, &mut total, Some(reached / SECOND)));
            }
        }
        rows.extend(due(&*aggregator, &mut total, None));
        let expected = ["0 count=1 window.end=10", "10 count=1 window.end=20", "20 count=2 window.end=30"];
        assert_eq!(
            (&rows[..3], &*rows[3]),
            (&expected.map(String::from)[..], "40 count=1 window.end=50"),
            "{size}"
        );
        assert_eq!(aggregator.problems(&total).late, 4, "{size}");
    }
}

proptest! {
    #[test]
    fn jumps_give_the_same_windows_however_batches_are_cut(
        times in proptest::collection::vec((0..3i64, 0..150i64), 1..40), cuts in proptest::collection::vec(1..6usize, 40)
    ) {
        let aggregator = aggregator(json!({ "window": "10m", "lateness": "1m", "late": "keep" }));
        let run = |cuts: &[usize]| {
            let (mut total, mut reading, mut rest) = (aggregator.restore(None), PartitionWatermark::default(), &times[..]);
            for size in cuts {
                let (now, later) = rest.split_at(rest.len().min(*size));
                let mut batch = records(0, &vec!["{}"; now.len()]);
                (batch.watermark, batch.unconfirmed_times, batch.read_at) = (reading.latest, reading.ahead, 90 * 86_400 * SECOND);
                for (row, (day, minute)) in batch.rows.iter_mut().zip(now) {
                    row.timestamp = (day * 1_440 + minute + 1) * 60 * SECOND;
                    reading.observe(row, batch.read_at);
                }
                add(&*aggregator, &mut total, &[batch]);
                rest = later;
            }
            due(&*aggregator, &mut total, None)
        };
        prop_assert_eq!(run(&cuts), run(&[times.len()]));
    }
}

#[test]
fn an_event_without_a_time_is_counted_with_its_neighbours() {
    let aggregator = aggregator(json!({ "window": "10s", "lateness": "1m" }));
    for (before, read_at, times, expected) in [
        // Counted with the previous event, even across batches. An older event in between has no effect.
        (15, 90, &[None, Some(25), Some(5), None][..], &[(0, 1), (10, 1), (20, 2)][..]),
        // Counted with the next event if there is no previous one.
        (-1, 90, &[None, None, Some(25)], &[(20, 3)]),
        // Counted at the read time if no event has a timestamp.
        (-1, 90, &[None, None], &[(90, 2)]),
        (-1, 90, &[Some(95), None], &[(90, 2)]),
    ] {
        let mut total = aggregator.restore(None);
        let mut batch = records(0, &vec!["{}"; times.len()]);
        for (row, time) in batch.rows.iter_mut().zip(times) {
            row.timestamp = time.map_or(NO_TIME, |time| time * SECOND);
        }
        batch.previous_time = if before < 0 { NO_TIME } else { before * SECOND };
        batch.read_at = read_at * SECOND;
        add(&*aggregator, &mut total, &[batch]);
        let row = |(start, count): &(i64, u64)| format!("{start} count={count} window.end={}", start + 10);
        let expected: Vec<String> = expected.iter().map(row).collect();
        assert_eq!(due(&*aggregator, &mut total, None), expected);
        assert_eq!(aggregator.problems(&total).rejected, 0);
    }
}

#[test]
fn event_with_an_invalid_time_is_rejected_and_counted() {
    let aggregator = aggregator(json!({ "window": "10s", "fields": { "sum": "sum(n)" } }));
    let mut total = aggregator.restore(None);
    let mut batch = records(1, &[r#"{"n":"many"}"#, r#"{"n":2}"#, r#"{"n":3}"#, "{}", "{}"]);
    batch.rows[3].timestamp = Nanos::MAX - 1;
    batch.rows[4].timestamp = -1;
    add(&*aggregator, &mut total, &[batch]);
    assert_eq!(aggregator.problems(&total).rejected, 3);
    assert_eq!(due(&*aggregator, &mut total, None), ["0 sum=5 window.end=10"]);
}

#[test]
fn invalid_settings_are_rejected() {
    let wrong = |settings: Json| stage("aggregate", settings).err().unwrap().join("; ");
    for (settings, part) in [
        (json!({}), "the window length is missing"),
        (json!({ "window": "1m", "session": "1s" }), "`session` cannot be combined with `window`"),
        (json!({ "every": "1s" }), "`every` requires a fixed window length"),
        (json!({ "window": "1m", "every": "7s" }), "must be a multiple of `every`"),
        (json!({ "window": "0s" }), "between 1ms and 3650d"),
        (json!({ "window": "1m", "fields": { "x": "sum" } }), "`sum` names no field"),
        (json!({ "window": "1m", "fields": {} }), "no fields to compute"),
        (json!({ "window": "1m", "fields": { "level": "count" } }), "already a field of the emitted events"),
        (
            json!({ "window": "1m", "by": "user", "fields": { "user": "count" } }),
            "already a field of the emitted events",
        ),
        (json!({ "window": "1m", "fields": { "x": "sum(level)" } }), "needs numbers"),
        (json!({ "window": "1m", "by": "id" }), "its own group"),
    ] {
        let found = wrong(settings.clone());
        assert!(found.contains(part), "{settings}: {found}");
    }
}

#[test]
fn late_events_are_forwarded_with_their_ids_and_fields() {
    let settings = json!({ "window": "10s", "lateness": "0s", "late": { "to": "other" } });
    let aggregator = aggregator(settings.clone());
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(5, &["{}"; 20])]);
    // Windows close only once the bound has advanced for the next delta.
    assert_eq!(due(&*aggregator, &mut total, Some(24)), Vec::<String>::new());
    assert_eq!(due(&*aggregator, &mut total, Some(24)).len(), 2);
    let batch = records(8, &[r#"{"n":1}"#, r#"{"n":2}"#, r#"{"n":3}"#]);
    add(&*aggregator, &mut total, &[batch.clone(), records(25, &["{}"])]);
    let late = aggregator.take_late(&mut total);
    let ids: Vec<EventId> = batch.rows.iter().map(|row| EventId::from_row(&batch, row)).collect();
    assert_eq!(late.iter().map(|whole| whole.id).collect::<Vec<_>>(), ids);
    assert_eq!((aggregator.problems(&total).late, aggregator.take_late(&mut total).len()), (3, 0));
    // The next run knows immediately which windows are closed.
    let next = self::aggregator(settings);
    let mut total = next.restore(Some(&aggregator.save(&total)));
    add(&*next, &mut total, &[batch]);
    assert_eq!(next.take_late(&mut total).len(), 3);
}

proptest! {
    #[test]
    fn every_event_is_in_a_window_or_forwarded_as_late(
        steps in proptest::collection::vec((0..4usize, 0..3usize, 0..100i64, 1..4usize), 1..120), session in any::<bool>()
    ) {
        let shape = if session { "session" } else { "window" };
        let aggregator = aggregator(json!({ shape: "10s", "lateness": "0s", "late": { "to": "other" } }));
        let mut total = aggregator.restore(None);
        let mut under_way: Vec<AnyAggregate> = (0..3).map(|_| aggregator.new_delta()).collect();
        let (mut all, mut counted, mut late, mut reached) = (0, 0, 0, 0);
        let count = |rows: Vec<String>| -> usize {
            let counts = rows.iter().map(|row| row.split("count=").nth(1).unwrap().split(' ').next().unwrap().to_owned());
            counts.map(|count| count.parse::<usize>().unwrap()).sum()
        };
        for (what, partition, second, events) in steps {
            match what {
                0 | 1 => {
                    let mut scratch = aggregator.new_delta();
                    aggregator.absorb(&mut scratch, &records(second, &vec!["{}"; events]));
                    aggregator.merge(&mut under_way[partition], &mut scratch);
                    all += events;
                }
                2 => aggregator.add(&mut total, std::mem::replace(&mut under_way[partition], aggregator.new_delta())),
                _ => {
                    reached = second.max(reached);
                    counted += count(due(&*aggregator, &mut total, Some(reached)));
                }
            }
            late += aggregator.take_late(&mut total).len();
        }
        under_way.into_iter().for_each(|part| aggregator.add(&mut total, part));
        late += aggregator.take_late(&mut total).len();
        counted += count(due(&*aggregator, &mut total, None));
        prop_assert_eq!((counted + late, late as u64), (all, aggregator.problems(&total).late));
    }
}

/// Checkpoints contain these texts, so a renamed variant or a new field would discard the open windows.
#[test]
fn names_in_saved_fingerprints_are_stable() {
    use AccumulatorKind::{Count, Different, First, Greatest, Last, Least, Often, Percentiles, Sum};

    let windows = [WindowKind::Grid { length: 2, every: 1 }, WindowKind::Session { pause: 3 }];
    assert_eq!(format!("{windows:?}"), "[Grid { length: 2, every: 1 }, Session { pause: 3 }]");

    let accumulators = [Count, Sum, Least, Greatest, First, Last, Different, Often, Percentiles];
    assert_eq!(
        format!("{accumulators:?}"),
        "[Count, Sum, Least, Greatest, First, Last, Different, Often, Percentiles]"
    );
}

#[test]
fn deferred_events_give_the_same_windows() {
    let fields = json!({ "n": "count", "sum": "sum(took)", "last": "last(took)", "p90": "p90(took)" });
    let took = |at: usize| if at.is_multiple_of(50) { json!("no number") } else { json!(at) };
    let lines =
        Vec::from_iter((0..12_000).map(|at| json!({ "user": at * 7 % 501, "took": took(at) }).to_string()));
    let lines = Vec::from_iter(lines.iter().map(String::as_str));

    for window in [
        json!({ "window": "1000s" }),
        json!({ "window": "2000s", "every": "1000s" }),
        json!({ "session": "100s" }),
    ] {
        let [counted, deferred] = [MAX_BATCH_GROUPS, 1000].map(|size| {
            let mut settings =
                json!({ "by": "user", "lateness": "0s", "fields": fields, "max_groups": 1000 });
            settings.as_object_mut().unwrap().extend(window.as_object().unwrap().clone());
            let aggregator = aggregator(settings);
            let mut total = aggregator.restore(None);
            let mut windows = Vec::new();

            // The second pass is partly late.
            for (count, watermark) in [(lines.len(), Some(1500)), (3000, None)] {
                let mut delta = aggregator.new_delta();
                for (at, lines) in lines[..count].chunks(size).enumerate() {
                    let mut scratch = aggregator.new_delta();
                    aggregator.absorb(&mut scratch, &records((at * size) as i64, lines));
                    aggregator.merge(&mut delta, &mut scratch);
                }
                aggregator.add(&mut total, delta);
                windows.extend(due(&*aggregator, &mut total, watermark));
            }
            let problems = aggregator.problems(&total);
            (windows, problems.late, problems.rejected)
        });
        assert!(counted == deferred && counted.0.len() > 5000 && counted.2 == 300, "{window}");
    }
}

#[test]
fn the_group_limit_spares_the_first_group() {
    let aggregator =
        aggregator(json!({ "window": "1h", "by": "user", "max_groups": 100, "fields": { "n": "count" } }));
    let lines = Vec::from_iter((0..600).map(|at| json!({ "user": at % 2 * at }).to_string()));
    let mut total = aggregator.restore(None);
    add(&*aggregator, &mut total, &[records(0, &Vec::from_iter(lines.iter().map(String::as_str)))]);

    assert!(due(&*aggregator, &mut total, None).iter().any(|window| window.contains("user=0 n=300 ")));
}
