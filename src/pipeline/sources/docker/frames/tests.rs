use proptest::prelude::*;

use super::*;
use crate::base::event::time::parse_rfc3339;

fn frame(stream: u8, record: &str) -> Vec<u8> {
    let mut out = Vec::new();
    push_frame(&mut out, stream, record.as_bytes());
    out
}

fn at(second: u32, text: &str) -> String {
    format!("2026-01-27T16:47:{second:02}.000000001Z {text}\n")
}

/// The splitter's output when `bytes` arrive in pieces of `piece` bytes.
fn split(terminal: bool, bytes: &[u8], piece: usize, cursor: &mut ReplayCursor) -> Vec<u8> {
    let mut splitter = RecordSplitter::new(terminal, 128 << 10);
    let mut out = Vec::new();
    for piece in bytes.chunks(piece.max(1)) {
        splitter.buffer(true).extend_from_slice(piece);
        while splitter.drain_into(&mut out, usize::MAX, cursor) {}
        assert!(splitter.buffered_len() <= (128 << 10) + MAX_TIMESTAMP_BYTES + HEADER_LEN + piece.len());
    }
    splitter.finish(&mut out, cursor);
    out
}

#[test]
fn output_is_independent_of_input_splits() {
    let all = [frame(1, &at(1, "a")), frame(2, &at(1, &"b".repeat(40_000))), frame(1, &at(2, ""))].concat();
    for piece in [1, 7, 8, 9, 100, all.len()] {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        assert!(split(false, &all, piece, &mut cursor) == all, "{piece}");
    }
}

#[test]
fn output_is_independent_of_batch_size() {
    let records: Vec<Vec<u8>> = (0..9000).map(|number| frame(1, &at(1, &format!("line {number}")))).collect();
    let complaint = frame(ENGINE_ERROR_STREAM, "no more\n");
    let sent = [&records[..4000], &[complaint], &records[4000..]].concat().concat();
    for (piece, limit) in [(sent.len(), usize::MAX), (150_000, 100_000), (150_000, 1000), (70_001, 200_000)] {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        let (mut splitter, mut all) = (RecordSplitter::new(false, 128 << 10), Vec::new());
        for piece in sent.chunks(piece) {
            splitter.buffer(true).extend_from_slice(piece);
            let mut more = true;
            while more {
                let mut out = Vec::new();
                more = splitter.drain_into(&mut out, limit, &mut cursor);
                assert!(!more || out.len() >= limit);
                all.append(&mut out);
            }
        }
        assert!(all == records.concat(), "{piece} {limit}");
        assert!(cursor.take_engine_error().is_some());
    }
}

#[test]
fn tty_output_resembling_a_frame_header_is_text() {
    let line = "2026-01-27T16:47:01.000000001Z \u{1}\0\0\0";
    let mut bytes = line.as_bytes().to_vec();
    bytes.extend_from_slice(b"\xff\xff\xff\xff\r\n");
    bytes.extend_from_slice(at(2, "next").as_bytes());
    for piece in [1, 9, 1000] {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        let out = split(true, &bytes, piece, &mut cursor);
        let first = bytes.len() - at(2, "next").len();
        let mut expected = vec![1, 0, 0, 0];
        expected.extend_from_slice(&(first as u32).to_be_bytes());
        expected.extend_from_slice(&bytes[..first]);
        expected.extend_from_slice(&frame(1, &at(2, "next")));
        assert_eq!(out, expected);
    }
}

#[test]
fn long_tty_line_is_split_into_its_parts() {
    let time = "2026-01-27T16:47:01.000000001Z ";
    let (part, rest) = (format!("{time}{}", "x".repeat(PART_BYTES)), format!("{time}yz\r\n"));
    let mut cursor = ReplayCursor::after(StreamPositions::default());
    cursor.begin(false, false);
    let out = split(true, format!("{part}{rest}").as_bytes(), 1000, &mut cursor);
    assert!(out == [frame(1, &part), frame(1, &rest)].concat());
}

#[test]
fn truncating_a_record_leaves_the_next_intact() {
    let long = at(1, &"x".repeat(300_000));
    for terminal in [false, true] {
        for piece in [1000, 1_000_000] {
            let next = at(2, "next");
            let bytes = match terminal {
                true => [long.as_bytes(), next.as_bytes()].concat(),
                false => [frame(1, &long), frame(1, &next)].concat(),
            };
            let mut cursor = ReplayCursor::after(StreamPositions::default());
            cursor.begin(false, false);
            let out = split(terminal, &bytes, piece, &mut cursor);
            let kept = &long.as_bytes()[..(128 << 10) + MAX_TIMESTAMP_BYTES];
            let mut expected = Vec::new();
            push_frame(&mut expected, 1, kept);
            expected.extend_from_slice(&frame(1, &next));
            assert!(out == expected, "{terminal} {piece}");
        }
    }
}

#[test]
fn duplicates_are_skipped_across_unordered_streams() {
    let records = [
        frame(2, &at(3, "e1")),
        frame(1, &at(2, "o1")),
        frame(1, &at(2, "o2")),
        frame(2, &at(3, "e2")),
        frame(1, &at(2, "o3")),
        frame(1, &at(4, "o4")),
        frame(2, &at(3, "e3")),
    ];
    for known in 1..=records.len() {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        let first = split(false, &records[..known].concat(), 10, &mut cursor);
        assert!(first == records[..known].concat());
        // Starting a second early, the response contains all of these records.
        cursor.begin(true, false);
        let rest = split(false, &records.concat(), 10, &mut cursor);
        assert!(rest == records[known..].concat(), "{known}");
        assert!(cursor.take_gap().is_none());
    }
}

#[test]
fn missing_resume_record_is_a_gap() {
    let mut cursor = ReplayCursor::after(StreamPositions::default());
    cursor.begin(false, false);
    split(false, &frame(1, &at(2, "old")), 10, &mut cursor);
    assert!(cursor.take_gap().is_none());
    cursor.begin(true, false);
    assert!(cursor.take_gap().is_none(), "nothing came yet");
    split(false, &frame(1, &at(9, "new")), 10, &mut cursor);
    let (from, to) = cursor.take_gap().unwrap();
    assert!(from < to);
    assert!(cursor.take_gap().is_none(), "told once");
}

#[test]
fn backward_jump_stops_response_and_retry_reads_the_rest() {
    let mut cursor = ReplayCursor::after(StreamPositions::default());
    cursor.begin(false, false);
    let good = [frame(1, &at(2, "a")), frame(2, &at(1, "e")), frame(1, &at(3, "b"))].concat();
    let repeat = [frame(1, &at(2, "a")), frame(1, &at(9, "skipped with the rest"))].concat();
    let taken = split(false, &[good.clone(), repeat].concat(), 10, &mut cursor);
    assert!(cursor.is_desynced());
    assert!(taken == good);
    // A new request returns the following records, with earlier timestamps.
    cursor.begin(true, false);
    let earlier = [frame(1, &at(1, "c")), frame(2, &at(0, "f")), frame(1, &at(2, "d"))].concat();
    let taken = split(false, &[good, earlier.clone()].concat(), 10, &mut cursor);
    assert!(!cursor.is_desynced());
    assert!(taken == earlier);
}

#[test]
fn response_continues_after_a_rewind_to_any_record() {
    let log = [frame(1, &at(1, "a")), frame(2, &at(2, "b")), frame(1, &at(3, "c")), frame(1, &at(4, "d"))];
    let next = frame(1, &at(5, "d"));
    for from in 0..log.len() {
        let mut cursor = ReplayCursor::default().with_rewinds(true);
        cursor.begin(false, false);
        let sent = [log.concat(), log[from..].concat(), next.clone()].concat();
        assert!(split(false, &sent, 10, &mut cursor) == [log.concat(), next.clone()].concat(), "{from}");
        assert!(!cursor.is_desynced() && cursor.take_gap().is_none(), "{from}");
    }
}

#[test]
fn equal_parts_and_a_clock_step_are_not_a_rewind() {
    let mut cursor = ReplayCursor::default().with_rewinds(true);
    cursor.begin(false, false);
    let part = frame(1, at(2, "part").trim_end());
    let line = [part.clone(), part, frame(1, &at(2, "end"))].concat();
    let stepped = [frame(1, &at(1, "earlier")), frame(1, &at(3, "later"))].concat();
    assert!(split(false, &[line.clone(), stepped].concat(), 10, &mut cursor) == line);
    assert!(cursor.is_desynced());
}

#[test]
fn passing_an_awaited_record_is_a_gap() {
    let (first, probed, last) = (frame(1, &at(1, "a")), frame(1, &at(2, "b")), frame(1, &at(3, "c")));
    for is_skipped in [false, true] {
        let (splitter, mut cursor) = (RecordSplitter::new(false, 1000), ReplayCursor::default());
        cursor.begin(false, false);
        split(false, &first, 10, &mut cursor);
        for (response, is_new) in [(&Vec::new(), false), (&first, false), (&probed, true)] {
            cursor.await_last_of(&splitter.skim(response.clone()));
            assert_eq!(cursor.is_awaiting(), is_new);
        }
        split(false, &[if is_skipped { &[] } else { &probed[..] }, &last].concat(), 10, &mut cursor);
        assert_eq!((cursor.take_gap().is_some(), cursor.is_awaiting()), (is_skipped, false));
    }
}

#[test]
fn next_response_counts_omitted_records() {
    for left_out in 0..3 {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        split(false, &frame(1, &at(1, "before")), 10, &mut cursor);
        cursor.begin(true, false);
        assert_eq!(cursor.resume_time(), cursor.streams.latest);
        split(false, &[frame(1, &at(2, "a")), frame(1, &at(6, "b"))].concat(), 10, &mut cursor);
        cursor.begin(true, true);
        let mut all = vec![frame(1, &at(1, "before")), frame(1, &at(2, "a"))];
        all.extend((0..left_out).map(|n| frame(1, &at(3 + n, "left out"))));
        all.extend([frame(1, &at(6, "b")), frame(1, &at(7, "new"))]);
        let taken = split(false, &all.concat(), 10, &mut cursor);
        assert!(taken == frame(1, &at(7, "new")));
        assert_eq!(cursor.take_omitted(), Some(u64::from(left_out)).filter(|n| *n > 0));
        assert_eq!(cursor.take_omitted(), None);
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), terminal: bool, piece in 1..50usize) {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        split(terminal, &bytes, piece, &mut cursor);
    }
}

#[test]
fn engine_error_is_not_a_record() {
    let words = "Error grabbing logs: open /x-json.log: no such file or directory";
    let complaint = format!("{words}\n");
    let framed = [frame(1, &at(1, "a")), frame(3, &complaint), frame(2, &at(2, words))].concat();
    let lines = [at(1, "a"), complaint.clone(), at(2, words)].concat();
    for piece in [1, 9, 1000] {
        for (terminal, bytes, stream) in [(false, framed.as_slice(), 2), (true, lines.as_bytes(), 1)] {
            let mut cursor = ReplayCursor::after(StreamPositions::default());
            cursor.begin(false, false);
            let out = split(terminal, bytes, piece, &mut cursor);
            assert_eq!(out, [frame(1, &at(1, "a")), frame(stream, &at(2, words))].concat(), "{piece}");
            assert_eq!(cursor.take_engine_error().as_deref(), Some(words));
            assert_eq!(cursor.take_engine_error(), None);
        }
    }
}

#[test]
fn records_of_two_runs_are_separated() {
    let log = [frame(1, &at(1, "a")), frame(2, &at(2, "b")), frame(1, &at(4, "c")), frame(1, &at(5, "d"))];
    let lines = log.each_ref().map(|frame| frame[HEADER_LEN..].to_vec());
    let turn = parse_rfc3339(b"2026-01-27T16:47:03Z");
    for known in 0..4 {
        for terminal in [false, true] {
            let all = if terminal { lines.concat() } else { log.concat() };
            let mut cursor = ReplayCursor::after(StreamPositions::default());
            cursor.begin(false, false);
            let first: usize =
                lines[..known].iter().map(|line| line.len() + usize::from(!terminal) * HEADER_LEN).sum();
            split(terminal, &all[..first], 1000, &mut cursor);
            let mut cursor = ReplayCursor::after(cursor.streams).with_run_boundary(turn);
            cursor.begin(known > 0, false);
            let (mut splitter, mut parts) = (RecordSplitter::new(terminal, 128 << 10), vec![0]);
            splitter.buffer(true).extend_from_slice(&all);
            let mut more = true;
            while more {
                let mut out = Vec::new();
                more = splitter.drain_into(&mut out, usize::MAX, &mut cursor);
                *parts.last_mut().unwrap() += out.split(|b| *b == b'\n').count() - 1;
                if cursor.take_run_boundary() {
                    parts.push(0);
                }
            }
            let expected = match known {
                0..=2 => vec![2 - known, 2],
                _ => vec![4 - known],
            };
            assert_eq!(parts, expected, "{known} {terminal}");
        }
    }
}

fn joined(before: &[Vec<u8>], held: &[Vec<u8>], cursor: &mut ReplayCursor, since: Option<Nanos>) -> Vec<u8> {
    let mut out = split(false, &before.concat(), 1000, cursor);
    cursor.join(since, 0);
    out.extend(split(false, &held.concat(), 10, cursor));
    out
}

#[test]
fn standby_continues_after_previous_response() {
    // Parts of a long line on either stream, which have the same time.
    let log = [
        frame(1, &at(1, "a")),
        frame(2, &at(2, "b")),
        frame(1, &at(3, "part 1")),
        frame(2, &at(4, "other 1")),
        frame(1, &at(3, "part 2")),
        frame(1, &at(3, "part 3")),
        frame(2, &at(4, "other 2")),
        frame(2, &at(5, "c")),
        frame(1, &at(6, "d")),
        frame(1, &at(7, "e")),
    ];
    let mut clear = 0;
    for known in 0..log.len() {
        for end in known.max(1)..=log.len() {
            for begin in 0..end {
                let what = format!("{known} known, up to {end}, held from {begin}");
                let mut cursor = ReplayCursor::after(StreamPositions::default());
                cursor.begin(false, false);
                split(false, &log[..known].concat(), 1000, &mut cursor);
                cursor.begin(known > 0, false);
                let out = joined(&log[..end], &log[begin..], &mut cursor, None);
                assert!(cursor.take_gap().is_none(), "{what}");
                assert_eq!(cursor.is_joining(), cursor.join_failed(), "{what}");
                clear += usize::from(!cursor.join_failed());
                let rest = if cursor.join_failed() { end } else { log.len() };
                assert!(out == log[known..rest].concat(), "{what}");
                if rest == log.len() {
                    let mut plain = ReplayCursor::after(StreamPositions::default());
                    plain.begin(false, false);
                    split(false, &log.concat(), 1000, &mut plain);
                    assert_eq!(cursor.streams, plain.streams, "{what}");
                }
            }
        }
    }
    assert!(clear > 100, "{clear}");
}

#[test]
fn non_overlapping_responses_are_detected() {
    let (a, b, c) = (frame(1, &at(1, "a")), frame(2, &at(2, "b")), frame(1, &at(9, "c")));
    let mut cursor = ReplayCursor::after(StreamPositions::default());
    cursor.begin(false, false);
    assert!(
        joined(&[a.clone(), b.clone()], std::slice::from_ref(&c), &mut cursor, None)
            == [a.clone(), b].concat()
    );
    assert!(cursor.join_failed());
    // The previous response was empty: everything from `since` on is new.
    let since = parse_rfc3339(b"2026-01-27T16:47:05Z").unwrap();
    cursor.begin(false, false);
    assert!(joined(&[], &[a, c.clone()], &mut cursor, Some(since)) == c);
    assert!(!cursor.is_joining());
}

/// Reads a log like the API reader, repeating the request after a desync.
fn read_again(log: &[u8], cursor: &mut ReplayCursor) -> Vec<u8> {
    let mut out = Vec::new();
    for answer in 0.. {
        assert!(answer < 5, "it never ends");
        cursor.begin(answer > 0, false);
        out.extend(split(false, log, 1000, cursor));
        if !cursor.is_desynced() {
            break;
        }
    }
    out
}

#[test]
fn records_are_delivered_once_despite_clock_step() {
    for times in [
        &[1, 2, 3, 4, 5][..],
        &[1, 10, 20, 30, 11, 21, 31, 41],
        // The log ends before the clock regains its earlier value.
        &[1, 10, 20, 30, 11, 12],
        &[10, 20, 30, 15, 25, 12, 13, 14],
    ] {
        let records = times.iter().enumerate();
        let log: Vec<u8> =
            records.flat_map(|(number, time)| frame(1, &at(*time, &number.to_string()))).collect();
        assert!(read_again(&log, &mut ReplayCursor::default()) == log, "{times:?}");
    }
}

#[test]
fn standby_lag_is_counted() {
    let log: Vec<Vec<u8>> = (0..50).map(|second| frame(1, &at(second, "a"))).collect();
    let length = at(0, "a").len() as u64;
    for (ahead, behind) in [(0, 40), (length, 39), (10 * length, 30), (100 * length, 0)] {
        let mut cursor = ReplayCursor::after(StreamPositions::default());
        cursor.begin(false, false);
        let mut out = split(false, &log[..40].concat(), 1000, &mut cursor);
        cursor.join(None, ahead);
        out.extend(split(false, &log.concat(), 1000, &mut cursor));
        assert!(out == log.concat() && !cursor.is_joining(), "{ahead}");
        assert_eq!(cursor.standby_lag(), behind, "{ahead}");
    }
}
