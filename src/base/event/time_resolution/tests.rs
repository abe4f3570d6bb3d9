use super::*;

const ENGINE: Nanos = 1_795_348_800 * SECOND; // 2026-11-22T12:00:00Z
const HOUR: Nanos = 3_600 * SECOND;

fn at(time: LineTime, engine: Nanos, clock: &mut ZoneState) -> (Option<Nanos>, bool) {
    resolve(time, engine, NO_TIME, None, clock)
}

#[test]
fn zoneless_time_uses_the_inferred_offset() {
    for (offset, late) in
        [(0, 0), (2 * HOUR, 3 * SECOND), (-5 * HOUR, SECOND), (5 * HOUR + 3 * QUARTER, 60 * SECOND)]
    {
        let mut clock = ZoneState::default();
        let local = LineTime::Local(ENGINE - late + offset);
        assert_eq!(at(local, ENGINE, &mut clock), (Some(ENGINE - late), false), "{offset}");
    }
}

#[test]
fn offset_is_remembered_for_late_lines() {
    let mut clock = ZoneState::default();
    at(LineTime::Local(ENGINE + 2 * HOUR), ENGINE, &mut clock);
    // Written twelve minutes before it was flushed.
    let written = ENGINE + 60 * SECOND;
    let flushed = written + 12 * 60 * SECOND;
    assert_eq!(at(LineTime::Local(written + 2 * HOUR), flushed, &mut clock), (Some(written), false));
    // A one-hour daylight saving change is detected.
    let winter = ENGINE + 24 * HOUR;
    assert_eq!(at(LineTime::Local(winter + HOUR), winter, &mut clock), (Some(winter), false));
}

#[test]
fn late_line_does_not_shift_others() {
    for late in [300, 600, 840, 960, 1500, 1860, 2700, 3660, 9500, 40_000] {
        let mut clock = ZoneState::default();
        for (line, late) in [late, late - 100, 0, 0, late, 3600, 0].into_iter().enumerate() {
            let engine = ENGINE + line as i64 * SECOND;
            let written = engine - late * SECOND;
            let found = at(LineTime::Local(written), engine, &mut clock);
            assert_eq!(found, (Some(written), false), "line {line}, {late} s late");
        }
    }
}

#[test]
fn single_future_time_does_not_shift_others() {
    for first in [true, false] {
        let mut clock = ZoneState::default();
        if !first {
            at(LineTime::Local(ENGINE), ENGINE, &mut clock);
        }
        // An appointment.
        at(LineTime::Local(ENGINE + 3 * HOUR), ENGINE, &mut clock);
        for line in 1..20 {
            let engine = ENGINE + line * SECOND;
            let (found, _) = at(LineTime::Local(engine), engine, &mut clock);
            // If it was the first line, the correction takes several lines.
            assert!(found == Some(engine) || first && line < 5, "line {line}");
        }
    }
}

#[test]
fn offset_that_puts_a_line_in_the_future_is_discarded() {
    // In a zone `offset` ahead of UTC, a first line delayed by `late` suggests a wrong offset.
    for (offset, late) in [(0, HOUR), (2 * HOUR, HOUR + 60 * SECOND), (5 * HOUR + 2 * QUARTER, 2 * QUARTER)] {
        let mut clock = ZoneState::default();
        let (first, _) = at(LineTime::Local(ENGINE - late + offset), ENGINE, &mut clock);
        assert!(first.is_some_and(|first| first <= ENGINE), "{offset}");
        let next = ENGINE + SECOND;
        assert_eq!(at(LineTime::Local(next + offset), next, &mut clock), (Some(next), false), "{offset}");
    }
    // The writer's clock may be slightly ahead.
    let ahead = ENGINE + 180 * SECOND;
    assert_eq!(at(LineTime::Local(ahead), ENGINE, &mut ZoneState::default()), (Some(ahead), false));
}

#[test]
fn configured_zone_overrides_inference() {
    let zone = DefaultZone::parse("Europe/Berlin");
    let mut clock = ZoneState::default();
    let of_day = (ENGINE - HOUR).rem_euclid(DAY);
    for (time, found) in [
        (LineTime::Local(ENGINE), ENGINE - HOUR),
        (LineTime::Local(ENGINE + HOUR), ENGINE),
        (LineTime::Local(ENGINE - 5 * HOUR), ENGINE - 6 * HOUR),
        (LineTime::OfDay(of_day), ENGINE - 2 * HOUR),
    ] {
        assert_eq!(resolve(time, ENGINE, NO_TIME, zone, &mut clock), (Some(found), false), "{time:?}");
    }
    // 02:30 occurs twice when daylight saving ends.
    let time = |text: &str| DateTime::parse_from_rfc3339(text).unwrap().timestamp_nanos_opt().unwrap();
    let local = LineTime::Local(time("2026-10-25T02:30:00Z"));
    for come in [time("2026-10-25T00:30:00.1Z"), time("2026-10-25T01:30:00.1Z")] {
        let found = resolve(local, come, NO_TIME, zone, &mut clock);
        assert_eq!(found, (Some(come - SECOND / 10), false));
    }
}

#[test]
fn a_time_over_a_day_away_is_replaced_and_counted() {
    let mut clock = ZoneState::default();
    assert_eq!(at(LineTime::Known(0), ENGINE, &mut clock), (Some(ENGINE), true));
    assert_eq!(at(LineTime::Local(4_102_444_800 * SECOND), ENGINE, &mut clock), (Some(ENGINE), true));
    assert_eq!(
        at(LineTime::Known(ENGINE - 23 * HOUR), ENGINE, &mut clock),
        (Some(ENGINE - 23 * HOUR), false)
    );
    assert_eq!(at(LineTime::Known(i64::MIN + 1), ENGINE, &mut clock), (Some(ENGINE), true));
    // Without engine time there is nothing to compare with.
    assert_eq!(at(LineTime::Known(5), NO_TIME, &mut clock), (Some(5), false));
}

#[test]
fn missing_parts_come_from_the_nearest_reference() {
    let mut clock = ZoneState::default();
    let january =
        DateTime::parse_from_rfc3339("2027-01-01T00:00:30Z").unwrap().timestamp_nanos_opt().unwrap();
    let december = LineTime::NoYear { month: 12, day: 31, of_day: DAY - SECOND };
    assert_eq!(at(december, january, &mut clock), (Some(january - 31 * SECOND), false));
    let mut clock = ZoneState::default();
    assert_eq!(at(LineTime::OfDay(DAY - SECOND), january, &mut clock), (Some(january - 31 * SECOND), false));
    // Without an engine time, the stream's last full timestamp supplies the date.
    let mut clock = ZoneState::default();
    assert_eq!(at(LineTime::OfDay(0), NO_TIME, &mut clock), (None, false));
    at(LineTime::Known(ENGINE + 11 * HOUR), NO_TIME, &mut clock);
    assert_eq!(
        at(LineTime::OfDay(5 * SECOND), NO_TIME, &mut clock),
        (Some(ENGINE + 12 * HOUR + 5 * SECOND), false)
    );
    // A date that does not exist in this year.
    let leap = LineTime::NoYear { month: 2, day: 29, of_day: 0 };
    assert_eq!(at(leap, ENGINE, &mut clock), (None, false));
}

#[test]
fn without_engine_time_completed_times_are_not_in_the_future() {
    let time = |text: &str| DateTime::parse_from_rfc3339(text).unwrap().timestamp_nanos_opt().unwrap();
    let date = |month, day| LineTime::NoYear { month, day, of_day: 16 * HOUR };
    let read = time("2026-12-17T06:00:00Z");
    for (line, happened) in [
        (date(1, 27), "2026-01-27T16:00:00Z"),
        (date(5, 20), "2026-05-20T16:00:00Z"),
        (date(12, 31), "2025-12-31T16:00:00Z"),
        // East of the assumed zone it may already be tomorrow.
        (date(12, 17), "2026-12-17T16:00:00Z"),
        (LineTime::OfDay(16 * HOUR), "2026-12-16T16:00:00Z"),
        (LineTime::OfDay(5 * HOUR), "2026-12-17T05:00:00Z"),
        (LineTime::OfDay(6 * HOUR + SECOND), "2026-12-17T06:00:01Z"),
    ] {
        // A completed timestamp is not a reference for the next line.
        let mut clock = ZoneState::default();
        for _ in 0..2 {
            assert_eq!(
                resolve(line, NO_TIME, read, None, &mut clock),
                (Some(time(happened)), false),
                "{line:?}"
            );
            resolve(date(12, 1), NO_TIME, read, None, &mut clock);
        }
    }
    // A full timestamp takes precedence over the read time, but results are never in the future.
    let mut clock = ZoneState::default();
    resolve(LineTime::Known(time("2019-12-31T23:00:00Z")), NO_TIME, read, None, &mut clock);
    let january = resolve(date(1, 1), NO_TIME, read, None, &mut clock);
    assert_eq!(january, (Some(time("2020-01-01T16:00:00Z")), false));
    resolve(LineTime::Known(read), NO_TIME, read, None, &mut clock);
    let afternoon = resolve(LineTime::OfDay(16 * HOUR), NO_TIME, read, None, &mut clock);
    assert_eq!(afternoon, (Some(time("2026-12-16T16:00:00Z")), false));
}

#[test]
fn zones_are_read_and_used() {
    let local = LineTime::Local(ENGINE);
    for (name, offset) in
        [("UTC", 0), ("+02:00", 2), ("-0530", -5), ("Europe/Berlin", 1), ("America/New_York", -5)]
    {
        let zone = DefaultZone::parse(name).unwrap();
        let (found, _) = resolve(local, NO_TIME, NO_TIME, Some(zone), &mut ZoneState::default());
        let extra = if name == "-0530" { 30 * MINUTE } else { 0 };
        assert_eq!(found, Some(ENGINE - offset * HOUR + extra), "{name}");
    }
    for bad in ["", "Berlin", "+2:0", "+99:00"] {
        assert_eq!(DefaultZone::parse(bad), None, "{bad}");
    }
}

#[test]
fn a_shippers_backlog_keeps_its_times() {
    let mut clock = ZoneState { is_shipped: true, ..ZoneState::default() };
    // Every whole hour of age looks like a zone.
    for step in (0..3 * 24 * 360_i64).rev() {
        let written = ENGINE - step * 10 * SECOND;
        for time in [LineTime::Local(written), LineTime::Known(written)] {
            assert_eq!(at(time, ENGINE, &mut clock), (Some(written), false), "{time:?}");
        }
    }
    for implausible in [HOUR, ENGINE + 2 * DAY] {
        assert_eq!(at(LineTime::Known(implausible), ENGINE, &mut clock), (Some(ENGINE), true));
    }
}

#[test]
fn a_shippers_prompt_lines_show_their_zone_within_a_minute() {
    for offset in [-8 * HOUR, 0, 2 * HOUR] {
        let mut clock = ZoneState { is_shipped: true, ..ZoneState::default() };
        for second in 0..120_i64 {
            let written = ENGINE + second * SECOND;
            let found = at(LineTime::Local(written + offset), written + SECOND, &mut clock);
            assert!(second < 60 || found == (Some(written), false), "{offset} {second}");
        }
    }
}
