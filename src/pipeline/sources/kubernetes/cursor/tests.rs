use proptest::prelude::*;

use super::*;

const MILLISECOND: Nanos = SECOND / 1000;

type Line = (Nanos, String);

/// Lines whose times advance by `steps` milliseconds.
fn to_log(steps: &[i64]) -> Vec<Line> {
    let times = steps.iter().scan(100 * SECOND, |time, step| {
        *time += step * MILLISECOND;
        Some(*time)
    });
    times.enumerate().map(|(number, time)| (time, format!("{time} line {number}"))).collect()
}

/// Reads a response that has `lines`. Returns the new ones, and the verdict that ended it or showed a gap.
fn read(
    cursor: &mut Cursor,
    lines: &[Line],
    follows: bool,
    delay: impl Fn(usize) -> Nanos,
) -> (Vec<Line>, Option<Verdict>) {
    let since = cursor.since().map_or(0, |time| time / SECOND * SECOND);
    let (mut scan, mut new, mut trouble) = (cursor.scan(follows), Vec::new(), None);
    for (at, line) in lines.iter().enumerate().filter(|(_, (time, _))| *time >= since) {
        match cursor.judge(&mut scan, line.0, line.1.as_bytes(), line.0 + delay(at)) {
            Verdict::Skip => continue,
            Verdict::Abandon => return (new, Some(Verdict::Abandon)),
            Verdict::DeliverAfterGap => trouble = Some(Verdict::DeliverAfterGap),
            Verdict::Deliver => {}
        }
        new.push(line.clone());
    }
    let has_lost_anchor = !follows && cursor.finish(&scan);
    (new, trouble.or(has_lost_anchor.then_some(Verdict::DeliverAfterGap)))
}

proptest! {
    #[test]
    fn responses_that_end_anywhere_deliver_each_line_once(
        steps in prop::collection::vec(prop_oneof![Just(0), -3..0_i64, 0..900_i64], 1..60),
        mut ends in prop::collection::vec(0..60_usize, 0..8),
        follows: bool,
    ) {
        let (log, mut cursor, mut delivered) = (to_log(&steps), Cursor::default(), Vec::new());
        ends.sort_unstable();
        for end in ends.into_iter().chain([log.len()]) {
            cursor = serde_json::from_value(serde_json::json!(cursor)).unwrap();
            let (new, trouble) = read(&mut cursor, &log[..end.min(log.len())], follows, |_| 0);
            prop_assert_eq!(trouble, None);
            delivered.extend(new);
        }
        prop_assert_eq!(delivered, log);
    }

    #[test]
    fn a_rotation_between_two_responses_is_one_gap(
        steps in prop::collection::vec(1..900_i64, 3..60), read_until: prop::sample::Index, rotated: prop::sample::Index,
    ) {
        let (log, mut cursor) = (to_log(&steps), Cursor::default());
        let end = 1 + read_until.index(log.len() - 1);
        let start = end + rotated.index(log.len() - end + 1);
        read(&mut cursor, &log[..end], false, |_| 0);
        prop_assert_eq!(read(&mut cursor, &log[start..], false, |_| 0), (log[start..].to_vec(), Some(Verdict::DeliverAfterGap)));
        prop_assert_eq!(read(&mut cursor, &log[start..], false, |_| 0), (Vec::new(), None));
    }

    #[test]
    fn a_response_that_repeats_a_file_is_abandoned(steps in prop::collection::vec(1..900_i64, 2..60), from: prop::sample::Index) {
        let log = to_log(&steps);
        let repeated = [&log[..], &log[from.index(log.len() - 1)..]].concat();
        prop_assert_eq!(read(&mut Cursor::default(), &repeated, true, |_| 0), (log, Some(Verdict::Abandon)));
    }
}

#[test]
fn equal_lines_with_equal_times_are_all_delivered() {
    let (log, mut cursor) = (vec![(SECOND, "same".to_owned()); 5], Cursor::default());
    assert_eq!(read(&mut cursor, &log[..2], true, |_| 0), (log[..2].to_vec(), None));
    assert_eq!(read(&mut cursor, &log, true, |_| 0), (log[2..].to_vec(), None));
}

#[test]
fn a_response_that_falls_behind_is_abandoned_and_resumed() {
    let (log, mut cursor) = (to_log(&[10; 9]), Cursor::default());
    let stalls = |at| if at < 4 { 0 } else { 45 * SECOND };
    assert_eq!(read(&mut cursor, &log, true, stalls), (log[..4].to_vec(), Some(Verdict::Abandon)));
    assert_eq!(read(&mut cursor, &log, true, |_| 45 * SECOND), (log[4..].to_vec(), None));
}

#[test]
fn a_clock_that_was_set_back_loses_no_line() {
    let (log, mut cursor) = (to_log(&[10, 10, -30_000, 10]), Cursor::default());
    assert_eq!(read(&mut cursor, &log, true, |_| 0), (log[..2].to_vec(), Some(Verdict::Abandon)));
    assert_eq!(read(&mut cursor, &log, true, |_| 0), (log[2..].to_vec(), None));
}
