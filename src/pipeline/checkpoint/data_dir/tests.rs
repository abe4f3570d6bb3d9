use super::*;
use crate::pipeline::checkpoint::snapshot::SavedPartition;

fn flush_record(number: u64) -> FlushRecord {
    FlushRecord {
        number,
        seq: number * 10,
        now: 7,
        reason: Some(crate::base::event::FlushReason::Idle),
        processed_at: None,
        file_start: None,
    }
}

fn saved(cut: u64) -> Checkpoint {
    let partition = SavedPartition { position: 5.into(), seq: 50, cut, ..SavedPartition::default() };
    Checkpoint { partitions: [("p".to_owned(), partition)].into(), ..Checkpoint::default() }
}

fn numbers(saved: &Checkpoint, partition: &str) -> Vec<u64> {
    saved.partitions[partition].cuts.iter().map(|cut| cut.number).collect()
}

#[test]
fn flush_records_are_kept_until_the_saved_position_passes_them() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, first) = DataDir::open(dir.path(), "x").unwrap();
    assert_eq!(first, Checkpoint::default());
    store.append_flushes("p", &[flush_record(1), flush_record(2)]).unwrap();
    store.append_flushes("q", &[flush_record(1)]).unwrap();
    store.write(&saved(1)).unwrap();
    drop(store);
    let (mut store, found) = DataDir::open(dir.path(), "x").unwrap();
    assert_eq!((numbers(&found, "p"), numbers(&found, "q")), (vec![2], vec![1]));
    assert_eq!(found.partitions["p"].position.get(), 5);
    assert_eq!(found.partitions["q"].position.get(), serde_json::Value::Null);
    let mut all = saved(2);
    all.partitions.insert("q".to_owned(), SavedPartition { cut: 1, ..SavedPartition::default() });
    store.write(&all).unwrap();
    assert_eq!(fs::read_to_string(dir.path().join("x.cuts")).unwrap(), JOURNAL_HEADER);
    store.append_flushes("p", &[flush_record(3)]).unwrap();
    drop(store);
    let (_, found) = DataDir::open(dir.path(), "x").unwrap();
    assert_eq!((numbers(&found, "p"), numbers(&found, "q")), (vec![3], vec![]));
}

#[test]
fn flush_records_of_a_partition_can_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = DataDir::open(dir.path(), "x").unwrap();
    store.append_flushes("p", &[flush_record(1), flush_record(2)]).unwrap();
    store.append_flushes("q", &[flush_record(1)]).unwrap();
    store.remove_flushes(|key| key == "p").unwrap();
    store.append_flushes("p", &[flush_record(1)]).unwrap();
    drop(store);
    let (_, found) = DataDir::open(dir.path(), "x").unwrap();
    assert_eq!((numbers(&found, "p"), numbers(&found, "q")), (vec![1], vec![1]));
}

#[test]
fn torn_journal_entry_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = DataDir::open(dir.path(), "x").unwrap();
    store.append_flushes("p", &[flush_record(1)]).unwrap();
    store.journal.write_all(b"{\"partition\":\"p\",\"num").unwrap();
    drop(store);
    let (mut store, found) = DataDir::open(dir.path(), "x").unwrap();
    assert_eq!(numbers(&found, "p"), [1]);
    store.append_flushes("p", &[flush_record(2)]).unwrap();
    drop(store);
    assert_eq!(numbers(&DataDir::open(dir.path(), "x").unwrap().1, "p"), [1, 2]);
}

#[test]
fn journal_is_truncated_at_its_first_damaged_line() {
    for (damaged_line, kept) in [(0, vec![9]), (1, vec![9]), (2, vec![1, 9])] {
        let dir = tempfile::tempdir().unwrap();
        let open = || DataDir::open(dir.path(), "x").unwrap();
        open().0.append_flushes("p", &[1, 2, 3].map(flush_record)).unwrap();

        let mut bytes = fs::read(dir.path().join("x.cuts")).unwrap();
        bytes.split_mut(|byte| *byte == b'\n').nth(damaged_line).unwrap().fill(0);
        fs::write(dir.path().join("x.cuts"), bytes).unwrap();

        open().0.append_flushes("p", &[flush_record(9)]).unwrap();
        assert_eq!(numbers(&open().1, "p"), kept);
    }
}

#[test]
fn flush_records_of_a_corrupt_checkpoint_are_not_replayed() {
    let dir = tempfile::tempdir().unwrap();
    DataDir::open(dir.path(), "x").unwrap().0.append_flushes("p", &[flush_record(4)]).unwrap();
    fs::write(dir.path().join("x.checkpoint"), [0; 100]).unwrap();
    assert_eq!(DataDir::open(dir.path(), "x").unwrap().1, Checkpoint::default());
}

#[test]
fn foreign_files_are_rejected_and_unchanged() {
    for (name, text, part) in [
        ("x.checkpoint", "{\"format\":\"mcpp checkpoint\",\"version\":9,\"sav", "version 9"),
        ("x.checkpoint", "{}", "missing field"),
        ("x.checkpoint", "{\"format\":\"a diary\",\"version\":1,\"saved\":{}}", "not an mcpp checkpoint"),
        ("x.checkpoint", "{\"format\":\"mcpp checkpoint\",\"version\":9,\"saved\":{}}", "version 9"),
        ("x.checkpoint", "{\"format\":\"mcpp checkpoint\",\"version\":1,\"saved\":{}}", "version 1"),
        ("x.cuts", "dear diary\n", "not an mcpp journal"),
        ("x.cuts", "mcpp cuts 9\nsomething n", "version 9, but this mcpp supports up to version 1"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(name), text).unwrap();
        let error = DataDir::open(dir.path(), "x").unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
        assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), text);
    }
}

#[test]
fn pipeline_lock_is_exclusive() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = DataDir::open(dir.path(), "x").unwrap();
    assert!(matches!(DataDir::open(dir.path(), "x").unwrap_err(), DataDirError::Locked { .. }));
    DataDir::open(dir.path(), "y").unwrap();
    drop(store);
    DataDir::open(dir.path(), "x").unwrap();
}

#[test]
fn inspecting_a_running_pipeline_does_not_block_it() {
    let dir = tempfile::tempdir().unwrap();
    assert!(!is_running(dir.path(), "x") && peek(dir.path(), "x").unwrap().is_none());
    let (mut store, _) = DataDir::open(dir.path(), "x").unwrap();
    store.write(&saved(1)).unwrap();
    assert!(is_running(dir.path(), "x"));
    assert_eq!(peek(dir.path(), "x").unwrap(), Some(saved(1)));
    drop(store);
    assert!(!is_running(dir.path(), "x"));
    let look = File::open(dir.path().join("x.lock")).unwrap();
    look.try_lock_shared().unwrap();
    let looks = std::thread::spawn(move || {
        std::thread::sleep(LOCK_RETRY_DELAY);
        drop(look);
    });
    DataDir::open(dir.path(), "x").unwrap();
    looks.join().unwrap();
}

#[test]
fn file_names_do_not_collide() {
    assert_eq!(file_name("a.b-c_1"), "a.b-c_1");
    assert_eq!(file_name("../a b"), "%2E.%2Fa%20b");
}
