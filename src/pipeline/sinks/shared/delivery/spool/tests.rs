//! Tests of spool persistence, recovery and damage handling.

use super::*;
use crate::base::config::Size;
use crate::base::event::{EventId, EventKey};
use crate::pipeline::sinks::shared::Frame;

fn settings(bytes: u64) -> SpoolSettings {
    SpoolSettings { max_size: Size(bytes), when_full: WhenFull::Block }
}

fn chunk(texts: &[&str]) -> Chunk {
    let mut chunk = Chunk { groups: vec!["g".into(), "höhe".into()], ..Chunk::default() };
    for (at, text) in texts.iter().enumerate() {
        chunk.bytes.extend_from_slice(b"head");
        chunk.bytes.extend_from_slice(text.as_bytes());
        let (end, group) = (chunk.bytes.len() as u32, at as u32 % 2);
        let key = EventKey { seq: at as u64 + 5, index: 3 };
        let id = at.is_multiple_of(2).then_some(EventId(1 << 100));
        chunk.frames.push(Frame { end, header_len: 4, group, time: -7, order: 9, key, id });
    }
    chunk
}

fn append(spool: &mut Spool, texts: &[&str]) -> u64 {
    let mut dropped = 0;
    match spool.append(&chunk(texts), &[(0, texts.len() as u32)], &mut dropped).unwrap() {
        AppendResult::Entry(entry) => entry,
        AppendResult::Full => panic!("full"),
    }
}

fn read_all(spool: &mut Spool) -> Vec<(u64, String)> {
    let mut all = Vec::new();
    while let Some((entry, chunk)) = spool.read().unwrap() {
        for at in 0..chunk.frames.len() {
            all.push((entry, String::from_utf8(chunk.body(at).to_vec()).unwrap()));
        }
    }
    all
}

#[test]
fn entry_round_trips() {
    let before = chunk(&["a", "", "ccc"]);
    let mut bytes = Vec::new();
    entry::write(&before, &[(0, 1), (2, 3)], &mut bytes);
    assert_eq!(entry::events(&bytes), 2);
    let after = entry::read(&bytes).unwrap();
    assert_eq!(after.groups, before.groups);
    assert_eq!((after.body(0), after.body(1), after.header(1)), (&b"a"[..], &b"ccc"[..], &b"head"[..]));
    for (one, other) in [(0, 0), (1, 2)] {
        let (one, other) = (&after.frames[one], &before.frames[other]);
        assert_eq!(
            (one.group, one.time, one.order, one.key, one.id),
            (other.group, other.time, other.order, other.key, other.id)
        );
    }
    for cut in 0..bytes.len() {
        assert!(entry::read(&bytes[..cut]).is_none(), "{cut}");
    }
}

#[test]
fn a_skipped_entry_is_not_read_after_the_acks_of_an_earlier_process() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    let [first, second] = ["a", "b"].map(|text| append(&mut spool, &[text]));
    spool.ack(second).unwrap();
    drop(spool);

    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    assert_eq!(spool.read().unwrap().unwrap().0, first);
    spool.ack(first).unwrap();
    assert!(spool.is_empty());

    let in_memory = append(&mut spool, &["c"]);
    spool.skip(in_memory);
    assert_eq!(read_all(&mut spool), []);
}

#[test]
fn only_unacked_events_are_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    let entries: Vec<u64> = (0..5).map(|n| append(&mut spool, &[&n.to_string(), "x"])).collect();
    spool.sync().unwrap();
    assert_eq!((spool.events(), read_all(&mut spool).len()), (10, 10));
    for entry in [entries[0], entries[1], entries[3]] {
        spool.count_acked(2);
        spool.ack(entry).unwrap();
    }
    // One event of another entry.
    spool.count_acked(1);
    spool.ack_partial(entries[4], &[(1, 2)]);
    // Simulate a kill: drop without saving.
    drop(spool);
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    assert_eq!((spool.events(), Spool::inspect(dir.path()).unwrap().events), (3, 3));
    let texts: Vec<_> = read_all(&mut spool).into_iter().map(|(_, text)| text).collect();
    assert_eq!(texts, ["2", "x", "4", "x"]);
    let part: Vec<_> = spool.acked_events(entries[4]).collect();
    assert_eq!((part, spool.acked_events(entries[2]).count()), (vec![(1, 2)], 0));
}

#[test]
fn entry_numbers_reused_after_power_failure_are_not_acked() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    let entries: Vec<u64> = (0..4).map(|n| append(&mut spool, &[&n.to_string(), "x"])).collect();
    let file = spool.segments[0].path.clone();
    let all = spool.bytes();
    spool.ack(entries[2]).unwrap();
    spool.ack_partial(entries[3], &[(0, 1)]);
    drop(spool);
    // The entries after the signature all have the same size.
    let size = (all - MAGIC.len() as u64) / 4;
    File::options().write(true).open(&file).unwrap().set_len(all - 2 * size).unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    assert_eq!(spool.events(), 4);
    let new = [append(&mut spool, &["new", "x"]), append(&mut spool, &["new", "x"])];
    assert_eq!(new, [entries[2], entries[3]]);
    drop(spool);
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    assert_eq!((spool.acked_events(new[1]).count(), read_all(&mut spool).len()), (0, 8));
}

#[test]
fn stuck_entry_retains_neither_later_segments_nor_their_acks() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    let text = "x".repeat(1000);
    let stuck = append(&mut spool, &["stuck", "too"]);
    for at in 0..20_000 {
        let entry = append(&mut spool, &[&text, "x"]);
        spool.count_acked(2);
        // Every second entry stays partly unacknowledged for a while.
        spool.ack_partial(entry, &[(0, 1)]);
        if at % 2 == 0 {
            spool.ack(entry).unwrap();
            spool.ack(entry - u64::from(at > 0)).unwrap();
        }
        assert!(spool.bytes() < 200_000, "{at}: {}", spool.bytes());
    }
    let list = fs::metadata(dir.path().join("settled")).unwrap().len();
    assert!(list < 100_000, "{list}");
    drop(spool);
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    let left: Vec<_> = read_all(&mut spool).into_iter().map(|(entry, _)| entry).collect();
    assert_eq!((left.len(), left[0], left[1], spool.events()), (4, stuck, stuck, 3));
}

#[test]
fn entries_larger_than_a_segment_are_dropped_completely() {
    let dir = tempfile::tempdir().unwrap();
    let settings = SpoolSettings { max_size: Size(1 << 20), when_full: WhenFull::DropOldest };
    let mut spool = Spool::open(dir.path(), settings).unwrap();
    let large = "x".repeat(200_000);
    let mut dropped = 0;
    for at in 0..40 {
        let texts = [&*at.to_string(), &large];
        let appended = spool.append(&chunk(&texts), &[(0, 2)], &mut dropped).unwrap();
        assert!(matches!(appended, AppendResult::Entry(_)), "{at}");
        if at < 2 {
            // An in-flight entry cannot be dropped.
            spool.read().unwrap().unwrap();
        }
        assert!(spool.bytes() <= 1 << 20);
    }
    let left = read_all(&mut spool);
    assert_eq!(
        (left.len() as u64 + dropped + 4, left.last().map(|(_, text)| text.len())),
        (80, Some(200_000))
    );
    for entry in [0, 1].into_iter().chain(left.iter().map(|(entry, _)| *entry)) {
        spool.ack(entry).unwrap();
    }
    assert!(spool.is_empty());
    assert_eq!((spool.bytes(), segments(dir.path()).unwrap().len()), (0, 0));
}

#[test]
fn kill_during_append_loses_only_that_entry() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    append(&mut spool, &["one"]);
    append(&mut spool, &["two"]);
    let path = spool.segments[0].path.clone();
    drop(spool);
    let whole = fs::read(&path).unwrap();
    let first =
        MAGIC.len() + HEADER_SIZE + u32::from_le_bytes(*whole[MAGIC.len()..].first_chunk().unwrap()) as usize;
    for cut in 0..whole.len() {
        fs::write(&path, &whole[..cut]).unwrap();
        let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
        let texts: Vec<_> = read_all(&mut spool).into_iter().map(|(_, text)| text).collect();
        assert_eq!(texts, if cut >= first { vec!["one"] } else { vec![] }, "cut at {cut}");
        let entry = append(&mut spool, &["new"]);
        assert_eq!(read_all(&mut spool), [(entry, "new".to_owned())]);
        drop(spool);
        for (_, segment) in segments(dir.path()).unwrap() {
            fs::remove_file(segment).unwrap();
        }
    }
}

#[test]
fn damaged_entry_is_skipped_and_counted_and_later_entries_survive() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    for text in ["one", "two", "three"] {
        append(&mut spool, &[text]);
    }
    spool.sync().unwrap();
    let path = spool.segments[0].path.clone();
    let mut bytes = fs::read(&path).unwrap();
    let at = memchr::memmem::find(&bytes, b"two").unwrap();
    bytes[at] = b'T';
    fs::write(&path, &bytes).unwrap();
    // Both while running and after a restart.
    assert_eq!(read_all(&mut spool).len(), 2);
    for entry in [0, 2] {
        spool.count_acked(1);
        spool.ack(entry).unwrap();
    }
    assert_eq!((spool.is_empty(), spool.take_lost(), spool.take_lost()), (true, 1, 0));
    fs::write(&path, &bytes).unwrap();
    for name in ["cursor", "settled"] {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    assert_eq!((spool.take_lost(), spool.events()), (1, 2));
    assert_eq!(read_all(&mut spool).len(), 2);
}

/// Writes a segment with six entries of two events each. Returns its path, bytes and entry offsets.
fn write_six_entries(dir: &Path) -> (PathBuf, Vec<u8>, Vec<usize>) {
    let mut spool = Spool::open(dir, settings(1 << 20)).unwrap();
    let mut starts = vec![MAGIC.len()];
    for entry in 0..6 {
        append(&mut spool, &[&format!("{entry}a"), &format!("{entry}b")]);
        starts.push(spool.bytes() as usize);
    }
    let path = spool.segments[0].path.clone();
    (path.clone(), fs::read(&path).unwrap(), starts)
}

/// Reopens the spool. Returns the events recovered per entry and the number reported as lost.
fn recover(dir: &Path) -> (Vec<usize>, u64) {
    let mut spool = Spool::open(dir, settings(1 << 20)).unwrap();
    let lost = spool.take_lost();
    let mut found = vec![0; 6];
    for (_, text) in read_all(&mut spool) {
        found[text[..1].parse::<usize>().unwrap()] += 1;
    }
    (found, lost)
}

#[test]
fn bit_flip_loses_at_most_one_entry_and_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (path, whole, starts) = write_six_entries(dir.path());
    for at in starts[0]..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << (at % 8);
        fs::write(&path, &bytes).unwrap();
        let entry = starts.partition_point(|start| *start <= at) - 1;
        let in_entry = at - starts[entry];
        let mut wanted = vec![2; 6];
        // An entry with only a damaged length is recovered.
        wanted[entry] = if in_entry < 4 { 2 } else { 0 };
        let (found, lost) = recover(dir.path());
        assert_eq!(found, wanted, "byte {in_entry} of entry {entry}");
        // If the event count itself is damaged, the loss is unknown.
        if !(HEADER_SIZE..HEADER_SIZE + 4).contains(&in_entry) {
            assert_eq!(lost, 2 - wanted[entry] as u64, "byte {in_entry} of entry {entry}");
        }
        // The repair is persistent.
        assert_eq!(self::recover(dir.path()).0, wanted);
        fs::remove_file(dir.path().join("cursor")).unwrap();
    }
}

#[test]
fn entries_after_a_lost_block_are_found_and_not_treated_as_acked() {
    for settled in 0..6 {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut bytes, starts) = write_six_entries(dir.path());
        bytes[starts[1] + 2..starts[3] + 5].fill(0);
        fs::write(&path, &bytes).unwrap();
        fs::write(dir.path().join("cursor"), format!("mcpp spool cursor 1 {settled}\n")).unwrap();
        for process in 0..2 {
            let (found, _) = recover(dir.path());
            assert_eq!(
                found[settled.max(4)..],
                [2, 2][settled.max(4) - 4..],
                "{settled} in life {process}: {found:?}"
            );
            assert_eq!(found[1..4], [0, 0, 0]);
        }
    }
}

#[test]
fn length_damaged_while_open_hides_no_entries() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut bytes, starts) = write_six_entries(dir.path());
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    bytes[starts[2] + 3] = 0xff;
    bytes[starts[2] + HEADER_SIZE + 9] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_eq!((read_all(&mut spool).len(), spool.take_lost()), (10, 2));
}

#[test]
fn segment_truncated_while_open_does_not_block_delivery() {
    for (length, intact) in [(0, 0), (20, 0), (200, 2)] {
        let dir = tempfile::tempdir().unwrap();
        let (path, bytes, _) = write_six_entries(dir.path());
        let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
        fs::write(&path, &bytes[..length]).unwrap();
        spool.peek(0, |_, _| std::ops::ControlFlow::Continue(())).unwrap();
        assert_eq!(read_all(&mut spool).len() as u64, intact);
        spool.count_acked(intact);
        spool.ack(0).unwrap();
        assert_eq!((spool.is_empty(), spool.take_lost()), (true, 12 - intact));
    }
}

#[test]
fn the_events_of_a_removed_segment_are_lost_and_later_ones_are_delivered() {
    for is_open in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (path, ..) = write_six_entries(dir.path());
        let open = || Spool::open(dir.path(), settings(1 << 20)).unwrap();
        let spool = is_open.then(open);

        fs::remove_file(path).unwrap();
        let mut spool = spool.unwrap_or_else(open);
        let later = append(&mut spool, &["later"]);

        assert_eq!(read_all(&mut spool), [(later, "later".to_owned())], "{is_open}");
        spool.count_acked(1);
        spool.ack(later).unwrap();
        assert_eq!((spool.is_empty(), spool.take_lost()), (true, 12), "{is_open}");
        drop(spool);
        assert_eq!(open().take_lost(), 0);
    }
}

#[test]
fn entry_with_the_longest_line_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 30)).unwrap();
    append(&mut spool, &[&"x".repeat(64 << 20)]);
    assert_eq!(read_all(&mut spool).len(), 1);
}

#[test]
fn acked_segments_are_deleted_and_numbers_are_not_reused() {
    let dir = tempfile::tempdir().unwrap();
    let text = "x".repeat(40_000);
    let mut last = 0;
    for _ in 0..3 {
        let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
        for _ in 0..10 {
            let entry = append(&mut spool, &[&text]);
            assert!(entry > last || entry == 0);
            last = entry;
        }
        assert!(spool.segments.len() > 3);
        for (entry, _) in read_all(&mut spool) {
            spool.count_acked(1);
            spool.ack(entry).unwrap();
        }
        assert!(spool.is_empty() && spool.segments.is_empty() && spool.bytes() == 0);
    }
    assert_eq!(last, 29);
}

#[test]
fn a_zeroed_file_loses_only_its_own_entries() {
    const SEGMENT: &str = "00000000000000000000.spool";
    for (name, zeros, kept) in [("cursor", usize::MAX, "ab"), (SEGMENT, 40, "b"), (SEGMENT, usize::MAX, "")] {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
        append(&mut spool, &["a"]);
        append(&mut spool, &["b"]);
        drop(spool);

        let mut bytes = fs::read(dir.path().join(name)).unwrap();
        bytes.iter_mut().take(zeros).for_each(|byte| *byte = 0);
        fs::write(dir.path().join(name), bytes).unwrap();

        let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
        assert_eq!(spool.lost == 2, kept.is_empty());
        assert_eq!(String::from_iter(read_all(&mut spool).into_iter().map(|(_, text)| text)), kept);
    }
}

#[test]
fn foreign_files_are_rejected_and_left_unchanged() {
    for (name, text, why) in [
        ("cursor", "dear diary", "not an mcpp cursor"),
        ("00000000000000000000.spool", "dear diary, today it rained", "not an mcpp spool"),
        ("notes.spool", "x", "not a number"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(name), text).unwrap();
        let error = Spool::open(dir.path(), settings(1 << 20)).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), text);
    }
}

#[test]
fn entries_keep_their_numbers_after_out_of_order_acks_and_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    for text in ["a", "b", "c", "d"] {
        append(&mut spool, &[text]);
    }
    spool.ack(1).unwrap();
    drop(spool);
    let mut spool = Spool::open(dir.path(), settings(1 << 20)).unwrap();
    assert_eq!(spool.read().unwrap().unwrap().0, 0);
    spool.ack(0).unwrap();
    assert_eq!(read_all(&mut spool), [(2, "c".to_owned()), (3, "d".to_owned())]);
}
