use proptest::prelude::*;

use super::*;
use crate::base::event::EventKey;

fn chunk(frames: &[(Nanos, &str)]) -> Chunk {
    let mut chunk = Chunk::default();
    for (order, body) in frames {
        chunk.bytes.extend_from_slice(body.as_bytes());
        chunk.frames.push(Frame {
            end: chunk.bytes.len() as u32,
            header_len: 0,
            group: 0,
            time: *order,
            order: *order,
            key: EventKey::default(),
            id: None,
        });
    }
    chunk
}

fn add(
    merge: &mut TimeMerge,
    partition: usize,
    frontier: Nanos,
    ended: bool,
    frames: &[(Nanos, &str)],
) -> String {
    let mut out = String::new();
    let from = ChunkOrigin {
        partition,
        watermark: frontier,
        first_buffered: None,
        lease: None,
        ended,
        caught_up: false,
        backlog: None,
    };
    merge.add(&from, &chunk(frames), |_, body| out.push_str(std::str::from_utf8(body).unwrap())).unwrap();
    out
}

/// A chunk whose frames have the given sequence numbers.
fn numbered(frames: &[(u64, Nanos, &str)]) -> Chunk {
    let mut chunk = chunk(&frames.iter().map(|(_, order, body)| (*order, *body)).collect::<Vec<_>>());
    for (frame, (seq, ..)) in chunk.frames.iter_mut().zip(frames) {
        frame.key.seq = *seq;
    }
    chunk
}

/// Sends frames while the lane still buffers the record `held`.
fn send(
    merge: &mut TimeMerge,
    partition: usize,
    frontier: Nanos,
    held: Option<u64>,
    chunk: &Chunk,
) -> String {
    let mut out = String::new();
    let from = ChunkOrigin {
        partition,
        watermark: frontier,
        first_buffered: held,
        lease: None,
        ended: false,
        caught_up: false,
        backlog: None,
    };
    merge.add(&from, chunk, |_, body| out.push_str(std::str::from_utf8(body).unwrap())).unwrap();
    out
}

/// Reports that the partition's source polled and found no new data.
fn catch_up(merge: &mut TimeMerge, partition: usize, watermark: Nanos) -> String {
    let mut out = String::new();
    let from = ChunkOrigin {
        partition,
        watermark,
        first_buffered: None,
        lease: None,
        ended: false,
        caught_up: true,
        backlog: None,
    };
    merge.add(&from, &chunk(&[]), |_, body| out.push_str(std::str::from_utf8(body).unwrap())).unwrap();
    out
}

fn open(partitions: usize) -> TimeMerge {
    let mut merge = TimeMerge::new(true);
    for partition in 0..partitions {
        assert_eq!(add(&mut merge, partition, NO_TIME, false, &[]), "");
    }
    merge
}

#[test]
fn frame_is_emitted_once_nothing_earlier_can_arrive() {
    let mut merge = open(2);
    assert_eq!(add(&mut merge, 0, 10, false, &[(5, "a"), (10, "b")]), "");
    assert_eq!(add(&mut merge, 1, 7, false, &[(6, "c")]), "ac");
    assert_eq!(add(&mut merge, 1, 9, false, &[]), "", "a frame of 9 may still come");
    assert_eq!(add(&mut merge, 1, 11, false, &[]), "b");
    assert_eq!(add(&mut merge, 0, 12, false, &[(12, "d")]), "");
    assert_eq!(add(&mut merge, 1, 11, true, &[(11, "e")]), "ed");
}

#[test]
fn window_orders_new_frames_and_bounds_their_delay() {
    let (window, begun) = (Duration::from_secs(300), Instant::now());
    let mut merge = open(3).with_window(window, 100);
    let look = |merge: &mut TimeMerge, now| {
        let mut out = String::new();
        merge.flush_expired(now, |_, body| out.push_str(std::str::from_utf8(body).unwrap()));
        out
    };
    assert_eq!(add(&mut merge, 0, 50, false, &[(50, "old")]), "");
    assert!(
        merge.next_deadline().unwrap() >= begun + BACKLOG_TIMEOUT,
        "the backlog waits until its order is certain"
    );
    assert!(!merge.has_caught_up());
    assert_eq!(add(&mut merge, 0, 210, false, &[(205, "b"), (210, "c")]), "");
    let due = merge.next_deadline().unwrap();
    assert_eq!(look(&mut merge, due - window / 2), "");
    assert_eq!(catch_up(&mut merge, 1, 0), "", "frames of an idle partition are ordered too");
    assert_eq!(add(&mut merge, 1, 220, false, &[(200, "a"), (220, "d")]), "");
    let ns = Duration::from_nanos;
    assert_eq!(merge.next_deadline(), Some(due - ns(5)), "deadlines use frame times, not arrival times");
    assert_eq!(look(&mut merge, due + ns(5)), "oldabc", "the quiet third partition does not block");
    assert_eq!(merge.next_deadline(), Some(due + ns(15)));
    assert_eq!(look(&mut merge, due + ns(15)), "d");
    assert_eq!(merge.next_deadline(), None);
    let held = numbered(&[(3, 230, "f"), (4, 240, "g")]);
    assert_eq!(send(&mut merge, 0, 230, Some(2), &held), "");
    let due = merge.next_deadline().unwrap();
    assert_eq!(
        look(&mut merge, due + ns(10)),
        "fg",
        "a buffered record of the same partition does not block"
    );
    assert_eq!(send(&mut merge, 0, 240, Some(u64::MAX), &numbered(&[(2, 225, "e")])), "");
    assert_eq!(merge.next_deadline(), Some(due + ns(10)), "that is over");
}

#[test]
fn new_frames_wait_while_the_backlog_may_still_arrive() {
    let start = || open(3).with_window(Duration::from_millis(300), 100);
    let look = |merge: &mut TimeMerge| {
        let (mut out, due) = (String::new(), merge.next_deadline().unwrap());
        merge.flush_expired(due, |_, body| out.push_str(std::str::from_utf8(body).unwrap()));
        out
    };
    for comes in [true, false] {
        let mut merge = start();
        let now = Instant::now();
        assert_eq!(catch_up(&mut merge, 0, NO_TIME), "");
        assert_eq!(add(&mut merge, 1, 120, false, &[(50, "b"), (120, "c")]), "");
        assert_eq!(send(&mut merge, 2, NO_TIME, Some(1), &chunk(&[])), "", "a backlog record may continue");
        assert!(merge.next_deadline().unwrap() >= now + BACKLOG_TIMEOUT && !merge.has_caught_up());
        if comes {
            let from = ChunkOrigin {
                partition: 2,
                watermark: 40,
                first_buffered: Some(u64::MAX),
                lease: None,
                ended: false,
                caught_up: true,
                backlog: None,
            };
            let (mut out, late) = (String::new(), numbered(&[(1, 40, "a")]));
            merge.add(&from, &late, |_, body| out.push_str(std::str::from_utf8(body).unwrap())).unwrap();
            assert_eq!(out, "ab", "it keeps its position although its source has caught up");
            assert!(merge.has_caught_up());
            assert_eq!(look(&mut merge), "c");
        } else {
            assert_eq!(look(&mut merge), "bc", "the wait times out");
            assert!(merge.has_caught_up());
        }
    }
}

#[test]
fn late_record_is_restored_to_read_order() {
    let mut merge = open(2);
    assert_eq!(add(&mut merge, 1, 50, false, &[(45, "x"), (50, "y")]), "");
    let first = numbered(&[(3, 30, "a"), (5, 50, "c"), (6, 60, "d")]);
    assert_eq!(send(&mut merge, 0, 30, Some(4), &first), "a");
    assert_eq!(send(&mut merge, 0, 30, Some(4), &numbered(&[(7, 70, "e")])), "");
    assert_eq!(send(&mut merge, 0, 70, Some(u64::MAX), &numbered(&[(4, 40, "b")])), "bxcy");
    assert_eq!(add(&mut merge, 1, 90, true, &[]), "de");
}

#[test]
fn reorder_buffer_is_bounded() {
    let mut merge = open(1);
    let many: Vec<(u64, Nanos, &str)> =
        (2..=reorder_buffer::MAX_REORDER_DISTANCE + 3).map(|seq| (seq, 5, ".")).collect();
    assert_eq!(send(&mut merge, 0, 0, Some(1), &numbered(&many)), "..");
    let rest = send(&mut merge, 0, 5, Some(u64::MAX), &numbered(&[(1, 1, "late")]));
    assert_eq!((&rest[..4], rest.len() as u64), ("late", 4 + reorder_buffer::MAX_REORDER_DISTANCE));
}

#[test]
fn equal_times_are_ordered_by_partition() {
    let mut merge = open(2);
    assert_eq!(add(&mut merge, 1, 5, true, &[(5, "x"), (5, "y")]), "");
    assert_eq!(add(&mut merge, 0, 5, false, &[(5, "a")]), "a", "another 5 of the first may come");
    assert_eq!(add(&mut merge, 0, 6, true, &[(5, "b"), (6, "c")]), "bxyc");
}

#[test]
fn first_partition_is_not_blocked_by_an_equal_watermark() {
    let mut merge = open(2);
    assert_eq!(add(&mut merge, 1, 5, false, &[]), "");
    assert_eq!(add(&mut merge, 0, 5, false, &[(5, "a")]), "a");
}

#[test]
fn coarse_times_never_reorder_a_partition() {
    let mut merge = open(1);
    assert_eq!(add(&mut merge, 0, 9, true, &[(9, "a"), (3, "b"), (NO_TIME, "c"), (10, "d")]), "abcd");
}

#[test]
fn idle_partition_does_not_block() {
    let mut merge = open(2);
    assert_eq!(add(&mut merge, 0, 10, false, &[(10, "a")]), "");
    assert_eq!(add(&mut merge, 1, NO_TIME, false, &[]), "", "all of its events were filtered out");
    assert!(!merge.has_caught_up());
    assert_eq!(catch_up(&mut merge, 1, NO_TIME), "a");
    assert_eq!(add(&mut merge, 1, 4, false, &[(4, "late")]), "late");
    assert_eq!(add(&mut merge, 0, 11, false, &[(11, "b")]), "", "it speaks again");
}

#[test]
fn remaining_frames_are_flushed_at_the_end() {
    let mut merge = open(3);
    assert_eq!(add(&mut merge, 0, 10, false, &[(10, "b")]), "");
    assert_eq!(add(&mut merge, 1, 9, false, &[(9, "a")]), "");
    let mut out = String::new();
    let finished = merge.finish(|_, body| {
        out.push_str(std::str::from_utf8(body).unwrap());
        Ok(())
    });
    finished.unwrap();
    assert_eq!(out, "ab");
}

#[test]
fn a_lease_is_held_as_long_as_a_frame_waits() {
    #[derive(Debug)]
    struct TestLease;
    impl Lease for TestLease {
        fn recycle(&self, _: Vec<u8>) {}
    }
    let mut merge = open(2);
    let lease: Arc<dyn Lease> = Arc::new(TestLease);
    let from = ChunkOrigin {
        partition: 0,
        watermark: 8,
        first_buffered: None,
        lease: Some(lease.clone()),
        ended: false,
        caught_up: false,
        backlog: None,
    };
    merge.add(&from, &chunk(&[(5, "a"), (8, "b")]), |_, _| {}).unwrap();
    drop(from);
    assert_eq!(Arc::strong_count(&lease), 2);
    add(&mut merge, 1, 6, false, &[]);
    assert_eq!(Arc::strong_count(&lease), 2);
    add(&mut merge, 1, 9, false, &[]);
    assert_eq!(Arc::strong_count(&lease), 1);
}

#[test]
fn tail_keeps_the_last_frames() {
    let stream = ["a", "b", "c"].map(|text| (FrameRole::Alone, text));
    assert_eq!([0, 2, 4].map(|limit| last_of(&stream, limit)), ["", "bc", "abc"]);
}

#[test]
fn tail_keeps_frames_beyond_its_memory_limit() {
    let (mut tail, frame) = (LastFrames::new(140), chunk(&[(1, "a")]).frames[0]);
    (0..150).for_each(|number| tail.push(&frame, &vec![number; 1 << 20]));
    let mut frames = tail.finish();
    for number in 10..150 {
        assert!(frames.pop().unwrap().unwrap().1 == vec![number; 1 << 20], "{number}");
    }
    assert!(frames.is_empty());
}

proptest! {
    /// A lane flushes some records late and derives events from old ones. For any chunking, records are emitted in read
    /// order and derived events keep their arrival position.
    #[test]
    fn late_records_are_reordered_for_any_chunking(
        delays in proptest::collection::vec((0u64..9).prop_map(|n| n.saturating_sub(4)), 1..30),
        made in proptest::collection::vec(any::<bool>(), 30),
        cuts in proptest::collection::vec(any::<bool>(), 30),
    ) {
        let last = delays.len() as u64;
        let run = |cuts: &[bool]| {
            let (mut merge, mut out, mut now) = (open(1), String::new(), Chunk::default());
            for read in 1..=last + 9 {
                let leaves = |seq: u64| seq + delays[seq as usize - 1];
                for seq in (1..=last).filter(|seq| leaves(*seq) == read) {
                    let body = format!("{seq} ");
                    let index = u32::from(made[seq as usize - 1] && seq > 1);
                    for index in 0..=index {
                        now.bytes.extend_from_slice(if index == 0 { body.as_bytes() } else { b"made " });
                        let key = EventKey { seq: if index == 0 { seq } else { 1 }, index };
                        let frame = numbered(&[(0, 0, "")]).frames[0];
                        now.frames.push(Frame { end: now.bytes.len() as u32, key, order: seq as i64, ..frame });
                    }
                }
                if read == last + 9 || cuts.get(read as usize).is_none_or(|cut| *cut) {
                    let held = (1..=last).find(|seq| *seq <= read && leaves(*seq) > read);
                    let held = Some(held.unwrap_or(u64::MAX));
                    out.push_str(&send(&mut merge, 0, NO_TIME, held, &std::mem::take(&mut now)));
                }
            }
            out
        };
        let out = run(&cuts);
        prop_assert_eq!(&out, &run(&[]));
        let records: Vec<u64> = out.split(' ').filter_map(|word| word.parse().ok()).collect();
        prop_assert_eq!(records, (1..=last).collect::<Vec<_>>());
    }

    /// For any chunking and arrival order, every frame is emitted once and in the same order.
    #[test]
    fn order_does_not_depend_on_chunking(
        parts in proptest::collection::vec(proptest::collection::vec(0i64..20, 0..12), 1..5),
        picks in proptest::collection::vec((0usize..5, 1usize..4), 0..80),
    ) {
        let mut expected = Vec::new();
        let mut queues: Vec<Vec<(Nanos, String)>> = Vec::new();
        for (number, times) in parts.iter().enumerate() {
            let mut times = times.clone();
            times.sort();
            let frames: Vec<_> =
                times.iter().enumerate().map(|(at, time)| (*time, format!("{number}.{at} "))).collect();
            expected.extend(frames.iter().enumerate().map(|(at, f)| (f.0, number, at, f.1.clone())));
            queues.push(frames);
        }
        expected.sort();
        let expected: String = expected.into_iter().map(|e| e.3).collect();

        let mut merge = open(parts.len());
        let mut out = String::new();
        let mut send = |number: usize, count: usize, queues: &mut Vec<Vec<(Nanos, String)>>, ended: bool| {
            let count = count.min(queues[number].len());
            let now: Vec<_> = queues[number].drain(..count).collect();
            let now: Vec<_> = now.iter().map(|(time, body)| (*time, body.as_str())).collect();
            let Some(frontier) = now.last().map(|f| f.0).or(ended.then_some(20)) else { return };
            out.push_str(&add(&mut merge, number, frontier, ended, &now));
        };
        for (number, count) in picks {
            send(number % parts.len(), count, &mut queues, false);
        }
        for number in 0..parts.len() {
            send(number, 100, &mut queues, true);
        }
        prop_assert_eq!(out, expected);
        prop_assert!(merge.has_caught_up());
    }
}

#[test]
fn context_between_two_matches_belongs_to_both() {
    use FrameRole::{After, Before, Between, Match};
    let stream = [
        (Match(1), "1"),
        (After(1), "a"),
        (Between(1), "b"),
        (Match(9), "9"),
        (Between(9), "c"),
        (Before(2), "d"),
        (Match(2), "2"),
        (Between(2), "e"),
    ];
    for (most, expected) in [(0, ""), (1, "bd2e"), (2, "b9cd2e"), (3, "1ab9cd2e")] {
        assert_eq!(last_of(&stream, most), expected, "{most}");
    }
}

#[test]
fn late_context_does_not_restore_an_evicted_match() {
    let stream = [(FrameRole::Match(3), "a"), (FrameRole::Match(1), "b"), (FrameRole::Before(3), "c")];
    assert_eq!(last_of(&stream, 1), "b");
}

fn last_of(stream: &[(FrameRole, &str)], limit: usize) -> String {
    let mut tail = LastFrames::new(limit);
    for (role, text) in stream {
        assert_eq!(FrameRole::from_group(role.to_group()), *role);
        let mut frame = numbered(&[(1, 1, text)]).frames[0];
        frame.group = role.to_group();
        tail.push(&frame, text.as_bytes());
    }
    let mut frames = tail.finish();
    String::from_utf8(std::iter::from_fn(|| frames.pop().unwrap()).flat_map(|(_, body)| body).collect())
        .unwrap()
}

#[test]
fn context_is_kept_and_dropped_with_its_match() {
    use FrameRole::{After, Before, Match};
    let stream = [
        (Match(1), "1"),
        (After(1), "a"),
        (Before(2), "b"),
        (Before(3), "c"),
        (Match(2), "2"),
        (After(1), "d"),
        (After(2), "e"),
        (Match(3), "3"),
        (After(2), "f"),
        (After(3), "g"),
    ];
    assert_eq!(FrameRole::from_group(FrameRole::New.to_group()), FrameRole::New);
    for (most, expected) in [(0, ""), (1, "c3g"), (2, "bc2e3fg"), (3, "1abc2de3fg"), (9, "1abc2de3fg")] {
        assert_eq!(last_of(&stream, most), expected, "{most}");
    }
}

#[test]
fn unread_files_are_awaited_while_others_deliver_their_backlog() {
    let mut merge = open(2).with_window(Duration::from_millis(300), 100);
    let from = ChunkOrigin {
        partition: 0,
        watermark: 50,
        first_buffered: None,
        lease: None,
        ended: false,
        caught_up: true,
        backlog: Some(crate::pipeline::sinks::shared::Backlog { last: 1, sent: true }),
    };
    let now = Instant::now();
    merge.add(&from, &chunk(&[(50, "a")]), |_, _| panic!("the other file may start earlier")).unwrap();
    assert!(merge.next_deadline().unwrap() >= now + BACKLOG_TIMEOUT);
}

#[test]
fn ended_partitions_are_forgotten_once_their_frames_are_emitted() {
    let mut merge = TimeMerge::new(true);
    add(&mut merge, 0, 5, false, &[]);
    for partition in 1..=3 {
        assert_eq!(add(&mut merge, partition, 10, true, &[(10, "x")]), "");
    }
    assert_eq!(add(&mut merge, 0, Nanos::MAX, false, &[]), "xxx");
    for partition in 4..100 {
        assert_eq!(add(&mut merge, partition, 20, true, &[(20, "y")]), "y");
        // The close follows the end of the input.
        add(&mut merge, partition, 20, true, &[]);
    }
    assert!(merge.partitions.len() <= 4, "{}", merge.partitions.len());
}

#[test]
fn long_frames_keep_their_place_and_do_not_wait_in_their_chunks() {
    const PARTITIONS: usize = 40;
    let long = |partition: usize| format!("{partition:02}").repeat(LONG_FRAME_BYTES);
    let mut merge = TimeMerge::new(true);
    add(&mut merge, PARTITIONS, NO_TIME, false, &[]);

    for partition in 0..PARTITIONS {
        let frames = [(1, "a"), (1000 - partition as Nanos, &*long(partition)), (2000, "z")];
        assert_eq!(add(&mut merge, partition, 2000, true, &frames), "");
    }
    let chunks = merge.partitions.values().flat_map(|part| &part.waiting);
    assert_eq!(chunks.map(|chunk| chunk.bytes.len()).sum::<usize>(), 2 * PARTITIONS);

    let longs = String::from_iter((0..PARTITIONS).rev().map(long));
    assert!(
        add(&mut merge, PARTITIONS, 3000, true, &[])
            == "a".repeat(PARTITIONS) + &longs + &"z".repeat(PARTITIONS)
    );
}
