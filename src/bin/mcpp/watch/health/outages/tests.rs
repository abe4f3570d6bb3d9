use crate::watch::health::{Facts, Finding, HealthSettings, HealthState, Severity, tool_rules};
use mcpp::base::event::{DAY, ErrorClass, Fault, HOUR, MINUTE, Nanos, SECOND};
use mcpp::mcp::calls::causes::cause_key;
use mcpp::mcp::calls::counts::{Emitter, Occurrences, Service, ToolCounts, add_cause};
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::mcp::calls::periods::window_end;
use mcpp::mcp::calls::tool_events::ToolEvent;

const START: Nanos = 20_000 * DAY;
const STEP: Nanos = 15 * SECOND;

/// Calls a tool at a fixed interval. `error` gets the time since the start.
fn calls(
    interval: Nanos,
    length: Nanos,
    mut error: impl FnMut(Nanos) -> Option<&'static str>,
) -> impl Iterator<Item = (Nanos, ToolCounts)> {
    (0..length / interval).map(move |number| {
        let (time, text) = (START + number * interval + 1, error(number * interval));
        let error = text.map(|_| ErrorClass::Tool);
        let event = ToolEvent {
            is_call: true,
            error,
            fault: error.map(|_| Fault::Server),
            ..ToolEvent::uncounted(0)
        };
        let mut counts = ToolCounts::of_event(&event, time);
        if let Some(text) = text {
            add_cause(
                &mut counts.causes,
                cause_key(text),
                Occurrences { count: 1, latest: (time, text.into()) },
            );
        }
        (time, counts)
    })
}

fn to_counts(calls: impl Iterator<Item = (Nanos, ToolCounts)>) -> LogCounts {
    let mut all = LogCounts::default();
    let emitter = Emitter { deployment: "web".into(), service: Service::new("web", "", "") };
    calls.for_each(|(time, counts)| {
        all.tools.add(window_end(time, STEP), (emitter.clone(), "push".into()), counts)
    });
    all
}

fn add(state: &mut HealthState, counts: LogCounts, now: Nanos) {
    state.add_counts(counts, now);
    state.update(&[], now, &HealthSettings::default());
}

fn finding(state: &HealthState, now: Nanos) -> Option<Finding> {
    tool_rules::failing(&Facts { now, settings: &HealthSettings::default(), state, engines: &[] }).pop()
}

/// The changes that a monitor would report until `length`, each with its minute.
fn timeline(calls: impl Iterator<Item = (Nanos, ToolCounts)>, length: Nanos) -> Vec<(i64, &'static str)> {
    let (mut counts, mut state, settings) =
        (to_counts(calls), HealthState::default(), HealthSettings::default());
    let (mut changes, mut before) = (Vec::new(), None);
    for now in (START..START + length).step_by(STEP as usize) {
        state.add_windows(&mut counts, now, 0);
        state.advance(now, &settings);
        let outage = state.history.services.values().find_map(|own| own.tools["push"].outage.as_ref());
        let current = finding(&state, now).map(|found| (found.since, outage.unwrap().new_cause_since));
        let change = match (std::mem::replace(&mut before, current), current) {
            (None, Some(_)) => "starts",
            (Some(_), None) => "ends",
            (Some(old), Some(new)) if old.0 != new.0 => "worse",
            (old, new) if old != new => "new cause",
            _ => continue,
        };
        changes.push(((now - START) / MINUTE, change));
    }
    changes
}

/// Draws numbers from 0 to 1.
fn dice(seed: u64) -> impl FnMut() -> f64 {
    let mut state = seed;
    move || {
        state = xxhash_rust::xxh3::xxh3_64(&state.to_le_bytes());
        state as f64 / u64::MAX as f64
    }
}

#[test]
#[ignore = "slow"]
fn a_day_at_a_steady_share_of_failures_pages_at_most_twice() {
    for (seed, (share, seconds)) in
        [0.15, 0.2, 0.25].into_iter().flat_map(|p| [3, 10, 60].map(|s| (p, s))).enumerate()
    {
        let mut draw = dice(seed as u64);
        let error = |_| (draw() < share).then(|| ["timeout", "reset", "API 502"][(draw() * 3.0) as usize]);
        let changes = timeline(calls(seconds * SECOND, DAY, error), DAY);
        let pages = changes.iter().filter(|(_, change)| *change != "ends").count();
        assert!(pages <= 2 && (share < 0.2 || pages > 0), "{share} every {seconds} s: {changes:?}");
    }
}

#[test]
fn a_late_return_outlasts_pauses_unless_the_tool_was_repaired() {
    for (failure_every, expected) in [(7, 2), (40, 3)] {
        let error = |time| match time / MINUTE {
            0..6 | 400..406 | 440..446 => Some("down"),
            minute @ 30..380 => (minute % failure_every == 0).then_some("down"),
            _ => None,
        };
        let all = calls(MINUTE, 446 * MINUTE, error);
        let in_sessions = all.filter(|(time, _)| !matches!((time - START) / MINUTE, 6..30 | 406..440));

        let changes = timeline(in_sessions, 8 * HOUR);
        let pages = changes.iter().filter(|(_, change)| *change != "ends").count();
        assert_eq!(pages, expected, "{changes:?}");
    }
}

#[test]
fn a_repair_shows_within_two_minutes_and_a_second_outage_is_its_own() {
    let error = |time| matches!(time / MINUTE, 20..35 | 45..55).then_some("API 403");
    let changes = timeline(calls(2 * SECOND, HOUR, error), HOUR);
    assert_eq!(changes, [(20, "starts"), (36, "ends"), (45, "starts"), (56, "ends")]);
}

#[test]
fn a_short_total_outage_of_a_busy_tool_is_found_wherever_the_windows_end() {
    for (per_second, run, offset) in [(5, 174, 0), (40, 174, 13), (200, 174, 4), (5, 12, 14)] {
        let (interval, start) = (SECOND / per_second, 5 * MINUTE + offset * SECOND);
        let error = |time| (start..start + run * interval).contains(&time).then_some("down");
        let changes = timeline(calls(interval, 8 * MINUTE, error), 8 * MINUTE);
        assert_eq!(changes, [(5, "starts"), (6, "ends")], "{per_second} {run} {offset}");
    }
}

#[test]
fn calls_that_come_in_sessions_page_at_most_twice() {
    for share in [0.25, 1.0] {
        let mut draw = dice(3);
        let all = calls(5 * SECOND, DAY, |_| (draw() < share).then_some("timeout"));
        let changes = timeline(all.filter(|(time, _)| time % (40 * MINUTE) < 5 * MINUTE), DAY);
        assert!((1..=3).contains(&changes.len()), "{share}: {changes:?}");
    }
}

#[test]
fn background_errors_after_a_repair_are_no_new_cause() {
    let error = |time| match time / MINUTE {
        10..20 => Some("down"),
        _ => (time % (25 * SECOND) == 0).then_some("reset"),
    };
    let changes = timeline(calls(SECOND, HOUR, error), HOUR);
    assert!(matches!(changes[..], [(10, "starts"), (21..25, "ends")]), "{changes:?}");
}

#[test]
fn a_share_well_below_the_threshold_ends_an_outage() {
    let mut draw = dice(1);
    let error = |time| (draw() < if time < HOUR { 0.4 } else { 0.06 }).then_some("timeout");
    let changes = timeline(calls(10 * SECOND, 3 * HOUR, error), 3 * HOUR);
    assert!(matches!(changes[..], [(..10, "starts"), (60..90, "ends")]), "{changes:?}");
}

#[test]
fn a_cause_that_displaces_the_first_is_announced_once() {
    let error = |time| Some(if (30..50).contains(&(time / MINUTE % 60)) { "API 401" } else { "API 403" });
    assert_eq!(timeline(calls(2 * SECOND, 2 * HOUR, error), 2 * HOUR), [(0, "starts"), (30, "new cause")]);
}

#[test]
fn an_outage_ends_when_the_calls_end() {
    assert_eq!(timeline(calls(SECOND, MINUTE, |_| Some("down")), HOUR), [(0, "starts"), (16, "ends")]);
}

#[test]
fn an_outage_dates_from_its_start_however_the_log_is_read() {
    let error = |time| (time >= HOUR + 6 * SECOND || time % (5 * MINUTE) == 2 * MINUTE).then_some("down");
    let now = START + 2 * HOUR;
    for part_length in [7, 500, usize::MAX] {
        let (mut all, mut state) = (calls(2 * SECOND, 2 * HOUR, error).peekable(), HealthState::default());
        while let Some(&(time, _)) = all.peek() {
            let part = to_counts(all.by_ref().take(part_length));
            add(&mut state, part, if part_length == 7 { time } else { now });
        }
        let found = finding(&state, now).unwrap();
        assert_eq!(found.since, Some(START + HOUR + 6 * SECOND + 1));
        assert!(found.why.starts_with("push fails, 1797 of 1797 since "), "{}", found.why);
    }
}

#[test]
fn an_outage_begins_with_its_own_cause_whatever_has_failed_before() {
    for (one_in, minute) in [(30, 12), (7, 12), (7, 40), (4, 8), (4, 40), (3, 12)] {
        let error = |time| match time >= minute * MINUTE {
            true => Some("column region is missing"),
            false => (time / (10 * SECOND) % one_in == 0).then_some("syntax error"),
        };
        let (now, mut state) = (START + (minute + 8) * MINUTE, HealthState::default());
        add(&mut state, to_counts(calls(10 * SECOND, now - START, error)), now);

        let outage = state.history.services.values().find_map(|own| own.tools["push"].outage.as_ref());
        let late = outage.unwrap().start_of_cause().0 - START - minute * MINUTE;
        assert!(late.abs() <= STEP, "one in {one_in}, from minute {minute}: {} s", late / SECOND);
    }
}

#[test]
fn a_lasting_share_of_failures_does_not_hide_a_total_outage() {
    let mut draw = dice(2);
    let error = |time| (draw() < 0.22 || time / HOUR == 2).then_some("timeout");
    let changes = timeline(calls(5 * SECOND, 4 * HOUR, error), 4 * HOUR);
    assert!(matches!(changes[..], [(_, "starts"), (120..123, "worse")]), "{changes:?}");
}

#[test]
fn a_rarely_called_tool_that_always_fails_is_found() {
    assert_eq!(timeline(calls(6 * MINUTE, 6 * HOUR, |_| Some("down")), 6 * HOUR), [(54, "starts")]);
}

#[test]
fn occasional_failures_end_an_outage_in_a_log_without_calls() {
    let failures =
        calls(SECOND, 2 * HOUR, |time| (time < MINUTE || time % (10 * MINUTE) == 0).then_some("down"));
    let changes =
        timeline(failures.map(|(time, counts)| (time, ToolCounts { calls: 0, ..counts })), 2 * HOUR);
    assert!(matches!(changes[..], [(0, "starts"), (..45, "ends")]), "{changes:?}");
}

#[test]
fn older_successes_that_arrive_late_end_no_outage() {
    let (now, mut state) = (START + 20 * MINUTE, HealthState::default());
    let failures = || calls(2 * SECOND, 25 * MINUTE, |_| Some("down")).skip(450);
    add(&mut state, to_counts(failures().take(150)), now);
    add(&mut state, to_counts(calls(SECOND / 10, 14 * MINUTE, |_| None)), now);
    add(&mut state, to_counts(failures().skip(150)), now + 5 * MINUTE);
    let found = finding(&state, now + 5 * MINUTE).unwrap();
    assert!(found.why.starts_with("push fails, 300 of 300 since "), "{}", found.why);
}

#[test]
fn servers_line_in_the_next_window_explains_a_relays_failures() {
    let relayed =
        calls(SECOND, 12 * SECOND, |_| Some("tool")).map(|(time, counts)| (time, counts.without_causes()));
    let (mut logged, time, text) = (ToolCounts::default(), START + STEP + SECOND, "the warehouse is closed");
    add_cause(
        &mut logged.logged_causes,
        cause_key(text),
        Occurrences { count: 1, latest: (time, text.into()) },
    );
    let mut state = HealthState::default();
    add(&mut state, to_counts(relayed.chain([(time, logged)])), START + MINUTE);
    assert_eq!(finding(&state, START + MINUTE).unwrap().cause, text);
}

#[test]
fn a_decline_pages_however_slow_it_is_and_whatever_came_before() {
    let shares: [fn(f64) -> f64; 3] = [
        |hours| if hours < 4.0 { 0.15 } else { 0.6 },
        |hours| 0.12 + (hours - 3.0).max(0.0) * 0.2,
        |hours| if (1.0..1.5).contains(&hours) || hours > 6.5 { 0.7 } else { 0.0 },
    ];
    for (number, share) in shares.into_iter().enumerate() {
        let mut debt = 0.0;
        let error = |time| {
            debt = debt % 1.0 + share(time as f64 / HOUR as f64);
            (debt >= 1.0).then_some("API 502")
        };
        let all = calls(MINUTE, 7 * HOUR, error)
            .filter(|(time, _)| number < 2 || !(90..385).contains(&((time - START) / MINUTE)));

        let mut state = HealthState::default();
        add(&mut state, to_counts(all), START + 7 * HOUR);
        assert_eq!(finding(&state, START + 7 * HOUR).unwrap().severity, Severity::Failing, "{number}");
    }
}
