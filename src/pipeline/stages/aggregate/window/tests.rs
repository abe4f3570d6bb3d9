use super::*;
use crate::pipeline::stages::aggregator::OwnedValue;
use proptest::prelude::*;

fn rules(shape: WindowKind) -> WindowRules {
    WindowRules {
        kind: shape,
        accumulators: vec![AccumulatorKind::Count],
        max_groups: 100,
        overflow_key: "rest".into(),
    }
}

fn windows_of(rules: &WindowRules, events: &[(Nanos, &str)]) -> Windows {
    let mut windows = Windows::default();
    for (time, key) in events {
        let piece = windows.pane_mut(rules, *time, key);
        piece.events += 1;
        piece.cells[0].add((*time, 0), &OwnedValue::Int(1));
    }
    windows
}

fn closed(
    windows: &mut Windows,
    rules: &WindowRules,
    reached: Nanos,
    closed: &mut Nanos,
) -> Vec<(Nanos, Nanos, String, u64)> {
    let over = windows.close(rules, reached, reached != Nanos::MAX, closed);
    over.into_iter().map(|(key, window)| (window.start, window.end, key.to_string(), window.events)).collect()
}

#[test]
fn tumbling_window_closes_when_the_watermark_passes_its_end() {
    let rules = rules(WindowKind::Grid { length: 10, every: 10 });
    let mut windows = windows_of(&rules, &[(1, "a"), (9, "b"), (10, "a"), (-1, "a"), (9, "a"), (25, "a")]);
    let mut at = NO_TIME;
    assert_eq!(closed(&mut windows, &rules, 9, &mut at), [(-10, 0, "a".into(), 1)]);
    assert_eq!(
        closed(&mut windows, &rules, 20, &mut at),
        [(0, 10, "a".into(), 2), (0, 10, "b".into(), 1), (10, 20, "a".into(), 1)]
    );
    assert_eq!(closed(&mut windows, &rules, Nanos::MAX, &mut at), [(20, 30, "a".into(), 1)]);
    assert_eq!((at, windows.len()), (30, 0));
    // Only events for closed windows are late.
    let late = windows.merge(&rules, windows_of(&rules, &[(29, "a"), (30, "a"), (5, "b")]), Some(at));
    assert_eq!((late.len(), windows.len()), (2, 1));
}

#[test]
fn sliding_windows_overlap() {
    let rules = rules(WindowKind::Grid { length: 30, every: 10 });
    let events = [(5, "a"), (15, "a"), (17, "a"), (95, "a")];
    let all: Vec<_> =
        [(-20, 10, 1), (-10, 20, 3), (0, 30, 3), (10, 40, 2), (70, 100, 1), (80, 110, 1), (90, 120, 1)]
            .map(|(start, end, events)| (start, end, "a".to_owned(), events))
            .into();
    let mut at = NO_TIME;
    assert_eq!(closed(&mut windows_of(&rules, &events), &rules, Nanos::MAX, &mut at), all);
    // The same, step by step.
    let (mut windows, mut at, mut steps) = (windows_of(&rules, &events), NO_TIME, Vec::new());
    for reached in 0..130 {
        steps.extend(closed(&mut windows, &rules, reached, &mut at));
    }
    assert_eq!((steps, windows.len()), (all, 0));
}

#[test]
fn touching_sessions_are_merged() {
    let rules = rules(WindowKind::Session { pause: 10 });
    let mut windows = windows_of(&rules, &[(0, "a"), (15, "a"), (30, "a"), (8, "a"), (5, "b")]);
    let mut at = NO_TIME;
    assert_eq!(closed(&mut windows, &rules, 15, &mut at), [(5, 5, "b".into(), 1)]);
    assert_eq!(closed(&mut windows, &rules, 25, &mut at), [(0, 15, "a".into(), 3)]);
    // A closed session does not reopen; an open one is extended.
    let late = windows.merge(&rules, windows_of(&rules, &[(3, "a"), (38, "a"), (22, "a")]), Some(at));
    assert_eq!(late.len(), 1);
    assert_eq!(closed(&mut windows, &rules, Nanos::MAX, &mut at), [(22, 38, "a".into(), 3)]);
}

#[test]
fn groups_beyond_the_limit_share_the_overflow_group() {
    let rules = WindowRules { max_groups: 2, ..rules(WindowKind::Grid { length: 10, every: 10 }) };
    let mut windows = windows_of(&rules, &[(1, "a"), (1, "b"), (1, "c"), (2, "d"), (3, "a")]);
    let more = windows_of(&rules, &[(1, "e"), (1, "a")]);
    windows.merge(&rules, more, None);
    assert_eq!(windows.overflowed, 3);
    let counts = closed(&mut windows, &rules, Nanos::MAX, &mut NO_TIME.clone());
    assert_eq!(counts, [(0, 10, "a".into(), 3), (0, 10, "b".into(), 1), (0, 10, "rest".into(), 3)]);
}

#[test]
fn group_limit_applies_per_window() {
    let rules = WindowRules { max_groups: 2, ..rules(WindowKind::Grid { length: 10, every: 10 }) };
    let mut windows = windows_of(&rules, &[(1, "a"), (1, "b"), (11, "c"), (12, "d"), (21, "e"), (13, "e")]);
    assert_eq!(windows.overflowed, 1);
    let mut at = NO_TIME;
    closed(&mut windows, &rules, 10, &mut at);
    let more = windows_of(&rules, &[(14, "f"), (15, "c"), (23, "g")]);
    windows.merge(&rules, more, None);
    assert_eq!(windows.overflowed, 2);
    let counts = closed(&mut windows, &rules, Nanos::MAX, &mut at);
    let of = |start, key: &str, events| (start, start + 10, key.to_owned(), events);
    let first = [of(10, "c", 2), of(10, "d", 1), of(10, "rest", 2)];
    assert_eq!(counts, [&first[..], &[of(20, "e", 1), of(20, "g", 1)]].concat());
}

#[test]
fn panes_too_far_ahead_are_split_off() {
    let rules = rules(WindowKind::Grid { length: 10, every: 10 });
    let mut windows = windows_of(&rules, &[(1, "a"), (19, "a"), (20, "a"), (21, "a"), (95, "a"), (95, "b")]);
    assert_eq!((windows.split_from(&rules, 20).events(), windows.len()), (4, 2));
    assert_eq!(windows.split_from(&rules, 20).events(), 0);
    let counts = closed(&mut windows, &rules, Nanos::MAX, &mut NO_TIME.clone());
    assert_eq!(counts, [(0, 10, "a".into(), 1), (10, 20, "a".into(), 1)]);
}

#[test]
fn oldest_windows_close_when_too_many_are_open() {
    let rules = rules(WindowKind::Grid { length: 10, every: 10 });
    let events: Vec<(Nanos, &str)> = (0..=MAX_PANES as Nanos).map(|n| (n * 10, "a")).collect();
    let mut windows = windows_of(&rules, &events);
    let oldest = windows.forced_watermark(&rules);
    let over = closed(&mut windows, &rules, oldest, &mut NO_TIME.clone());
    assert_eq!(over[0].0, 0);
    assert_eq!(windows.len(), MAX_PANES / 2 - 1);
}

proptest! {
    #[test]
    fn result_does_not_depend_on_how_events_are_split(
        events in proptest::collection::vec((0..200i64, prop_oneof![Just("a"), Just("b")]), 0..40),
        cut in 0usize..40, session in any::<bool>()
    ) {
        let shape = if session { WindowKind::Session { pause: 10 } } else { WindowKind::Grid { length: 30, every: 10 } };
        let rules = rules(shape);
        let cut = cut.min(events.len());
        let (first, mut second) = (windows_of(&rules, &events[..cut]), windows_of(&rules, &events[cut..]));
        second.merge(&rules, first, None);
        let mut all = windows_of(&rules, &events);
        prop_assert_eq!(second.len(), all.len());
        let mut saved = Windows::from_json(&rules, &second.to_json()).unwrap();
        prop_assert_eq!(saved.len(), all.len());
        let all = closed(&mut all, &rules, Nanos::MAX, &mut NO_TIME.clone());
        prop_assert_eq!(&closed(&mut second, &rules, Nanos::MAX, &mut NO_TIME.clone()), &all);
        prop_assert_eq!(&closed(&mut saved, &rules, Nanos::MAX, &mut NO_TIME.clone()), &all);
    }
}
