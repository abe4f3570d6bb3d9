//! Logs that are written again with the same text.

use std::collections::HashSet;
use std::time::SystemTime;

use super::clock::TestClock;
use super::follow::{follow_with, resumed};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Touch,
    Overwrite,
    Recreate,
    CopyAndOverwrite,
}

impl Change {
    fn apply(self, path: &Path, text: &str) {
        // Longer than a tick of the file system's clock.
        std::thread::sleep(Duration::from_millis(30));
        match self {
            Change::Touch => {
                let times = fs::FileTimes::new();
                let now = SystemTime::now();
                return fs::File::open(path)
                    .unwrap()
                    .set_times(times.set_accessed(now).set_modified(now))
                    .unwrap();
            }
            Change::Overwrite => {}
            Change::Recreate => fs::remove_file(path).unwrap(),
            Change::CopyAndOverwrite => fs::write(path.with_added_extension("1"), text).unwrap(),
        }
        fs::write(path, text).unwrap();
        // A new file has one time for its creation and its first write.
        std::thread::sleep(Duration::from_millis(30));
    }
}

#[test]
fn the_same_text_is_new_unless_it_has_times_and_no_copy() {
    let long = "backup done\n".repeat(6000);
    for (text, change, copies, is_gap) in [
        ("backup done\n", Change::Touch, 1, false),
        ("backup done\n", Change::Overwrite, 2, true),
        ("backup done\n", Change::CopyAndOverwrite, 2, false),
        (&long[..12_000], Change::Overwrite, 2, true),
        (&long, Change::Overwrite, 1, true),
        (&long, Change::CopyAndOverwrite, 2, false),
        ("10:00:00 backup done\n", Change::Overwrite, 1, false),
        ("10:00:00 backup done\n", Change::Recreate, 1, false),
        ("10:00:00 backup done\n", Change::CopyAndOverwrite, 2, false),
    ] {
        for is_stopped in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("a.log");
            append(&path, text);
            let run = follow_with(dir.path(), "a.log", HashMap::new(), TestClock::stalled(), |sender| sender);
            run.release();
            run.skip_millis(3000);

            let runs = if is_stopped {
                let first = run.stop();
                change.apply(&path, text);
                let second = resumed(dir.path(), "a.log", &first);
                vec![first, second]
            } else {
                run.advance(0);
                change.apply(&path, text);
                run.release();
                run.skip_millis(8000);
                vec![run.stop()]
            };

            let row = format!("{} bytes, {change:?}, stopped: {is_stopped}", text.len());
            let ids: HashSet<_> =
                runs.iter().flat_map(|seen| &seen.records).map(|record| record.id).collect();
            assert_eq!(ids.len(), copies * text.lines().count(), "{row}");
            assert_eq!(runs.iter().any(|seen| seen.progress.read.gaps.get() > 0), is_gap, "{row}");
        }
    }
}

#[test]
fn a_new_file_with_the_same_few_lines_is_read_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "backup done\n");
    let first = once("file", dir.path(), paths(&["a.log"]));

    Change::Recreate.apply(&path, "backup done\n");

    assert_eq!(texts(&resumed(dir.path(), "a.log", &first)), ["backup done"]);
}
