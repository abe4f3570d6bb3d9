use proptest::prelude::*;

use super::*;

fn chunk(frames: &[(Nanos, String)]) -> Chunk {
    let mut chunk = Chunk::default();
    for (order, body) in frames {
        chunk.bytes.extend_from_slice(body.as_bytes());
        let end = chunk.bytes.len() as u32;
        chunk.frames.push(Frame {
            end,
            group: 0,
            time: -order,
            order: *order,
            key: EventKey::default(),
            id: None,
            header_len: 0,
        });
    }
    chunk
}

fn add(runs: &mut ExternalSort, partition: usize, chunk: &Chunk) -> io::Result<()> {
    runs.spill_if_full()?;
    runs.add(partition, chunk);
    Ok(())
}

fn finish(runs: &mut ExternalSort) -> Vec<(Nanos, String)> {
    let mut out = Vec::new();
    let finished = runs.finish::<io::Error>(|frame, body| {
        assert_eq!(frame.time, -frame.order);
        out.push((frame.order, String::from_utf8(body.to_vec()).unwrap()));
        Ok(())
    });
    finished.unwrap();
    out
}

/// Tiny limits that force many runs, reads and merge passes.
const SMALL: SortLimits = SortLimits { buffer_size: 400, fan_in: 3, read_size: 50 };

#[test]
fn thousand_partitions_are_sorted_in_several_passes() {
    let dir = tempfile::tempdir().unwrap();
    let mut runs = ExternalSort::new(SMALL, None).with_temp_dir(dir.path());
    let mut expected = Vec::new();
    for partition in 0..1000usize {
        let frames: Vec<(Nanos, String)> = (0..3)
            .map(|at| {
                ((at * 1000 + partition * 7 % 1000) as i64, format!("{partition}.{at}").repeat(at * 9 + 1))
            })
            .collect();
        add(&mut runs, partition, &chunk(&frames)).unwrap();
        assert!(runs.buffered_bytes() < 2 * SMALL.buffer_size);
        expected.extend(frames.into_iter().map(|(order, body)| (order, partition, body)));
    }
    assert!(runs.spilled.as_ref().unwrap().runs.len() > 27, "more than three rounds");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the file has no name");
    expected.sort();
    let expected: Vec<_> = expected.into_iter().map(|(order, _, body)| (order, body)).collect();
    assert_eq!(finish(&mut runs), expected);
}

#[test]
fn tail_limit_keeps_only_the_last_frames_without_spilling() {
    let dir = tempfile::tempdir().unwrap();
    let mut runs = ExternalSort::new(SortLimits { buffer_size: 4000, ..SMALL }, Some(2))
        .with_temp_dir(&dir.path().join("none"));
    for order in 0..500 {
        add(&mut runs, 0, &chunk(&[(order, format!("line {order}"))])).unwrap();
    }
    assert_eq!(finish(&mut runs), [(498, "line 498".to_owned()), (499, "line 499".to_owned())]);
}

#[test]
fn a_failed_attempt_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");
    let mut runs = ExternalSort::new(SMALL, None).with_temp_dir(&missing);
    let big = |order: Nanos| chunk(&[(order, format!("{order}").repeat(500))]);
    add(&mut runs, 0, &big(2)).unwrap();
    assert_eq!(add(&mut runs, 0, &big(3)).unwrap_err().kind(), io::ErrorKind::NotFound);
    std::fs::create_dir(&missing).unwrap();
    add(&mut runs, 0, &big(3)).unwrap();
    add(&mut runs, 1, &big(1)).unwrap();
    let orders: Vec<Nanos> = finish(&mut runs).into_iter().map(|(order, _)| order).collect();
    assert_eq!(orders, [1, 2, 3]);
}

proptest! {
    /// For any input and chunking, the result equals an in-memory sort.
    #[test]
    fn order_matches_an_in_memory_sort(
        pieces in proptest::collection::vec((0usize..6, proptest::collection::vec((0i64..9, 0usize..200), 0..6)), 0..40),
        gathered in 1usize..3000,
        runs in 2usize..5,
        window in 1usize..300,
    ) {
        let mut sorter = ExternalSort::new(SortLimits { buffer_size: gathered, fan_in: runs, read_size: window }, None);
        let (mut expected, mut arrived) = (Vec::new(), 0);
        for (partition, frames) in pieces {
            let frames: Vec<_> = frames.into_iter().map(|(order, length)| {
                arrived += 1;
                (order, format!("{arrived} {}", "x".repeat(length)))
            }).collect();
            add(&mut sorter, partition, &chunk(&frames)).unwrap();
            let numbered = frames.into_iter().enumerate();
            expected.extend(numbered.map(|(at, (order, body))| (order, partition, arrived, at, body)));
        }
        expected.sort();
        let expected: Vec<_> = expected.into_iter().map(|(order, .., body)| (order, body)).collect();
        prop_assert_eq!(finish(&mut sorter), expected);
    }
}
