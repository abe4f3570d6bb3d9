//! Sparse, preallocated and rewritten files.

use std::os::unix::fs::FileExt;

use super::follow::{follow, resumed};
use super::*;

fn lines(range: std::ops::Range<usize>) -> String {
    range.map(|number| format!("10:00:00 line {number:04}\n")).collect()
}

fn assert_all_lines(seen: &Observed, count: usize) {
    assert_eq!(texts(seen).join("\n") + "\n", lines(0..count));
}

#[test]
fn hole_left_by_a_writer_after_truncation_is_skipped() {
    for written in [3, 300, 3000] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        let mut writer = fs::File::create(&path).unwrap();
        writer.write_all(lines(0..written).as_bytes()).unwrap();
        let run = follow(dir.path(), "a.log", HashMap::new());
        run.wait("the first lines", |seen| seen.records.len() == written);
        fs::copy(&path, dir.path().join("a.log.1")).unwrap();
        fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(0).unwrap();
        if written == 3 {
            run.skip_millis(1200);
        }
        writer.write_all(lines(written..written + 5).as_bytes()).unwrap();
        run.wait("the next lines", |seen| seen.records.len() >= written + 5);
        let first = run.stop();
        assert_all_lines(&first, written + 5);
        writer.write_all(b"last\n").unwrap();
        assert_eq!(texts(&resumed(dir.path(), "a.log", &first)), ["last"], "{written}");
    }
}

#[test]
fn a_preallocated_file_is_read_as_it_is_filled() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let file = fs::File::create(&path).unwrap();
    file.write_all_at(&vec![0; 3 << 20], 0).unwrap();
    let run = follow(dir.path(), "a.log", HashMap::new());
    let mut at = 0;
    let mut write = |text: &str| {
        file.write_all_at(text.as_bytes(), at).unwrap();
        at += text.len() as u64;
    };
    for turn in 0..4 {
        // Wait more than a second once, because idle files are checked less.
        std::thread::sleep(Duration::from_millis(if turn == 2 { 2500 } else { 200 }));
        let text = lines(turn * 50..turn * 50 + 50);
        let (first, second) = text.split_at(text.len() - 10);
        write(first);
        std::thread::sleep(Duration::from_millis(50));
        write(second);
        run.wait("what was written", |seen| seen.records.len() >= turn * 50 + 50);
    }
    let first = run.stop();
    assert_all_lines(&first, 200);
    write("next\nhalf");
    assert_eq!(texts(&resumed(dir.path(), "a.log", &first)), ["next", "half"]);
}

#[test]
fn zeros_between_two_lines_are_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let text =
        [b"one\nhalf".as_slice(), &vec![0; 10_000], b"two\n\0\0\nthree\0\n", &vec![0; 5000], b"four\n"];
    fs::write(dir.path().join("a.log"), text.concat()).unwrap();
    fs::write(dir.path().join("b.log"), gzip(&text.concat())).unwrap();
    for name in ["a.log", "b.log"] {
        let seen = once("file", dir.path(), paths(&[name]));
        assert_eq!(texts(&seen), ["one", "half", "two", "\0\0", "three\0", "four"], "{name}");
    }
}

#[test]
fn log_replaced_by_a_longer_copy_is_resumed() {
    for (count, in_place, is_slow) in
        [(5, false, false), (300, false, false), (5, true, false), (300, true, true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        append(&path, &lines(0..count));
        let run = follow(dir.path(), "a.log", HashMap::new());
        run.wait("the first lines", |seen| seen.records.len() == count);
        let longer = lines(0..count + 2);
        if in_place {
            let mut file = fs::File::create(&path).unwrap();
            std::thread::sleep(Duration::from_millis(100));
            let (first, second) = longer.split_at(if is_slow { 2000 } else { 0 });
            file.write_all(first.as_bytes()).unwrap();
            std::thread::sleep(Duration::from_millis(if is_slow { 500 } else { 0 }));
            file.write_all(second.as_bytes()).unwrap();
        } else {
            fs::write(dir.path().join("new"), longer).unwrap();
            fs::rename(dir.path().join("new"), &path).unwrap();
        }
        run.wait("what was added", |seen| seen.records.len() >= count + 2);
        std::thread::sleep(Duration::from_millis(300));
        let first = run.stop();
        assert_all_lines(&first, count + 2);
        // The same while stopped, then with different content that is also longer.
        fs::write(dir.path().join("new"), lines(0..count + 4)).unwrap();
        fs::rename(dir.path().join("new"), &path).unwrap();
        let second = resumed(dir.path(), "a.log", &first);
        assert_eq!(texts(&second).join("\n") + "\n", lines(count + 2..count + 4));
        fs::write(&path, lines(5000..5000 + count + 10)).unwrap();
        let third = resumed(dir.path(), "a.log", &second);
        assert_eq!(texts(&third).join("\n") + "\n", lines(5000..5000 + count + 10));
    }
}

#[test]
fn a_log_that_begins_as_zeros_is_read_once_text_follows() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    fs::write(&path, [0; 512]).unwrap();
    let run = follow(dir.path(), "a.log", HashMap::new());
    // Let the reader see only the zeros first.
    std::thread::sleep(Duration::from_millis(300));
    append(&path, &lines(0..5));
    run.wait("the lines", |seen| seen.records.len() >= 5);
    assert_all_lines(&run.stop(), 5);
}
