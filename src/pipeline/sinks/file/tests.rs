use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;

use proptest::prelude::*;

use super::*;
use crate::pipeline::sinks::shared::test_batch::TestBatch;

fn sink(dir: &Path, change: impl FnOnce(&mut FileSettings)) -> FileSink {
    let mut settings = serde_json::from_str::<FileSettings>(r#"{ "path": "out/log.ndjson" }"#).unwrap();
    change(&mut settings);
    let line = match settings.format.as_str() {
        "json" => LineFormat::Json,
        _ => LineFormat::Raw,
    };
    FileSink::new(settings, line, dir)
}

/// A chunk of events `from..to`, by their seq.
fn chunk(sink: &FileSink, from: u64, to: u64) -> Chunk {
    let mut sample = TestBatch::for_deployment("demo", "");
    for seq in from..to {
        let row = sample.row(format!("event {seq}").as_bytes());
        row.position = seq;
        row.key.seq = seq;
    }
    let mut chunk = Chunk::default();
    for index in 0..sample.batch.rows.len() {
        sink.encode(Event { batch: &sample.batch, index }, &mut chunk);
    }
    chunk
}

fn send(sink: &FileSink, chunk: &Chunk) -> Result<ChunkResult, SendError> {
    sink.send(
        &ChunkOrigin {
            partition: 0,
            watermark: 0,
            first_buffered: None,
            lease: None,
            ended: false,
            caught_up: false,
            backlog: None,
        },
        chunk,
    )
}

/// Every event written, over all rotations, oldest file first.
fn written(dir: &Path) -> Vec<String> {
    let path = dir.join("out/log.ndjson");
    let mut text = String::new();
    for file in rotated_files::list(&path).unwrap().values() {
        if file.extension().unwrap() == "gz" {
            flate2::read::MultiGzDecoder::new(File::open(file).unwrap()).read_to_string(&mut text).unwrap();
        } else {
            text.push_str(&fs::read_to_string(file).unwrap());
        }
    }
    text.push_str(&fs::read_to_string(&path).unwrap());
    text.lines()
        .map(|line| {
            let event: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
            event["message"].as_str().unwrap().to_owned()
        })
        .collect()
}

fn events(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|seq| format!("event {seq}")).collect()
}

#[test]
fn events_are_lines_with_their_id_last() {
    let directory = tempfile::tempdir().unwrap();
    let sink = sink(directory.path(), |_| {});
    sink.open(None).unwrap();
    let chunk = chunk(&sink, 0, 2);
    assert_eq!(send(&sink, &chunk).unwrap(), ChunkResult::AllStored);
    let text = fs::read_to_string(directory.path().join("out/log.ndjson")).unwrap();
    let id = chunk.frames[1].id.unwrap();
    assert!(text.lines().nth(1).unwrap().ends_with(&format!(",\"id\":\"{id}\"}}")), "{text}");
}

#[test]
fn kill_causes_no_loss_and_no_duplicates() {
    // Simulate a kill at every byte written after the save.
    for kill_at in 0..40 {
        let directory = tempfile::tempdir().unwrap();
        let first = sink(directory.path(), |_| {});
        first.open(None).unwrap();
        send(&first, &chunk(&first, 0, 3)).unwrap();
        let saved = first.save();
        send(&first, &chunk(&first, 3, 7)).unwrap();
        let path = directory.path().join("out/log.ndjson");
        let length = fs::metadata(&path).unwrap().len();
        let cut = length - kill_at * 17 % (length - saved.as_ref().unwrap()["length"].as_u64().unwrap());
        File::options().write(true).open(&path).unwrap().set_len(cut).unwrap();
        drop(first);

        let second = sink(directory.path(), |_| {});
        second.open(saved.as_ref()).unwrap();
        send(&second, &chunk(&second, 3, 9)).unwrap();
        let mut all = written(directory.path());
        all.sort();
        assert_eq!(all, events(0..9), "cut at {cut}");
    }
}

#[test]
fn ids_are_found_across_rotations_since_the_save() {
    for gzip in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let small = |settings: &mut FileSettings| {
            settings.rotate = Rotate { size: Some(Size(300)), gzip, ..Rotate::default() };
        };
        let first = sink(directory.path(), small);
        first.open(None).unwrap();
        send(&first, &chunk(&first, 0, 1)).unwrap();
        let saved = first.save();
        for seq in 1..9 {
            send(&first, &chunk(&first, seq, seq + 1)).unwrap();
        }
        first.close().unwrap();
        assert!(rotated_files::list(&directory.path().join("out/log.ndjson")).unwrap().len() > 2);
        let second = sink(directory.path(), small);
        second.open(saved.as_ref()).unwrap();
        send(&second, &chunk(&second, 1, 12)).unwrap();
        second.close().unwrap();
        assert_eq!(written(directory.path()), events(0..12), "gzip {gzip}");
    }
}

#[test]
fn second_kill_during_replay_causes_no_duplicates() {
    for (count, shows) in [(8, true), (MAX_SAVED_SKIP_IDS as u64 + 8, false)] {
        let directory = tempfile::tempdir().unwrap();
        let first = sink(directory.path(), |_| {});
        first.open(None).unwrap();
        let saved = first.save();
        send(&first, &chunk(&first, 0, count)).unwrap();
        let second = sink(directory.path(), |_| {});
        second.open(saved.as_ref()).unwrap();
        send(&second, &chunk(&second, 0, 3)).unwrap();
        let saved = second.save();
        assert_eq!(saved.as_ref().unwrap().get("again").is_some(), shows);
        send(&second, &chunk(&second, 3, 5)).unwrap();
        let third = sink(directory.path(), |_| {});
        third.open(saved.as_ref()).unwrap();
        send(&third, &chunk(&third, 3, count + 2)).unwrap();
        // Rescanning from an offset before the second run also finds the three ids that it had already skipped.
        let again = third.save().unwrap().get("again").map_or(0, |again| again.as_array().unwrap().len());
        assert_eq!(again, if shows { 0 } else { 3 });
        assert_eq!(written(directory.path()), events(0..count + 2));
    }
}

#[test]
fn an_id_is_skipped_only_once() {
    let directory = tempfile::tempdir().unwrap();
    let first = sink(directory.path(), |_| {});
    first.open(None).unwrap();
    let saved = first.save();
    send(&first, &chunk(&first, 0, 2)).unwrap();
    let second = sink(directory.path(), |_| {});
    second.open(saved.as_ref()).unwrap();
    send(&second, &chunk(&second, 0, 2)).unwrap();
    send(&second, &chunk(&second, 0, 2)).unwrap();
    assert_eq!(written(directory.path()).len(), 4);
}

#[test]
fn rotation_enforces_size_and_retention() {
    let directory = tempfile::tempdir().unwrap();
    let sink = sink(directory.path(), |settings| {
        settings.rotate = Rotate { size: Some(Size(500)), keep: Some(2), ..Rotate::default() };
    });
    sink.open(None).unwrap();
    send(&sink, &chunk(&sink, 0, 40)).unwrap();
    let path = directory.path().join("out/log.ndjson");
    let files = rotated_files::list(&path).unwrap();
    assert_eq!(files.len(), 2);
    for file in files.values().chain([&path]) {
        let length = fs::metadata(file).unwrap().len();
        assert!(length > 200 && length <= 500, "{} has {length}", file.display());
    }
    let all = written(directory.path());
    assert_eq!(all, events(40 - all.len() as u64..40));
}

#[test]
fn numbering_continues_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let small = |settings: &mut FileSettings| {
        settings.rotate = Rotate { size: Some(Size(1)), ..Rotate::default() };
    };
    for seq in 0..4 {
        let sink = sink(directory.path(), small);
        sink.open(None).unwrap();
        send(&sink, &chunk(&sink, seq, seq + 1)).unwrap();
    }
    assert_eq!(written(directory.path()), events(0..4));
}

#[test]
fn a_new_interval_begins_a_new_file() {
    let directory = tempfile::tempdir().unwrap();
    let hourly = |settings: &mut FileSettings| {
        let interval = Some(Interval::parse("1h").unwrap());
        settings.rotate = Rotate { interval, ..Rotate::default() };
    };
    let first = sink(directory.path(), hourly);
    first.open(None).unwrap();
    send(&first, &chunk(&first, 0, 1)).unwrap();
    let path = directory.path().join("out/log.ndjson");
    let earlier = SystemTime::now() - std::time::Duration::from_secs(2 * 3600);
    File::options().write(true).open(&path).unwrap().set_modified(earlier).unwrap();
    let second = sink(directory.path(), hourly);
    second.open(first.save().as_ref()).unwrap();
    send(&second, &chunk(&second, 1, 2)).unwrap();
    send(&second, &chunk(&second, 2, 3)).unwrap();
    assert_eq!(Vec::from_iter(rotated_files::list(&path).unwrap().into_keys()), [1]);
    assert_eq!(written(directory.path()), events(0..3));
}

#[test]
fn full_disk_is_reported_with_the_path() {
    let sink = sink(Path::new("/"), |settings| settings.path = "dev/full".to_owned());
    sink.open(None).unwrap();
    let error = send(&sink, &chunk(&sink, 0, 1)).unwrap_err();
    assert!(
        matches!(&error, SendError::Unreachable { destination, cause }
        if destination == "/dev/full" && cause.kind() == io::ErrorKind::StorageFull),
        "{error:?}"
    );
}

#[test]
fn foreign_file_is_not_truncated() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("out")).unwrap();
    let path = directory.path().join("out/log.ndjson");
    fs::write(&path, "{\"message\":\"theirs\"}").unwrap();
    let sink = sink(directory.path(), |settings| settings.id = false);
    sink.open(None).unwrap();
    send(&sink, &chunk(&sink, 0, 1)).unwrap();
    assert_eq!(written(directory.path()), ["theirs", "event 0"]);
}

#[test]
fn append_false_truncates_unless_resuming() {
    let directory = tempfile::tempdir().unwrap();
    let overwrite = |settings: &mut FileSettings| settings.append = false;
    let first = sink(directory.path(), overwrite);
    first.open(None).unwrap();
    send(&first, &chunk(&first, 0, 2)).unwrap();
    let saved = first.save();
    let second = sink(directory.path(), overwrite);
    second.open(saved.as_ref()).unwrap();
    send(&second, &chunk(&second, 2, 3)).unwrap();
    assert_eq!(written(directory.path()), events(0..3));
    let third = sink(directory.path(), overwrite);
    third.open(None).unwrap();
    assert_eq!(written(directory.path()), events(0..0));
}

fn backdate(path: &Path, hours: u64) {
    File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_hours(hours)).unwrap();
}

#[test]
fn an_idle_sink_expires_its_files_by_the_age_of_their_last_line() {
    let dir = tempfile::tempdir().unwrap();
    let sink = sink(dir.path(), |settings| {
        let max_age = Some(Interval(Duration::from_hours(24)));
        settings.rotate = Rotate { size: Some(Size(1)), gzip: true, max_age, ..Rotate::default() };
    });
    sink.open(None).unwrap();
    send(&sink, &chunk(&sink, 0, 3)).unwrap();
    let left_after = |ages: &[(&str, u64)]| {
        sink.close().unwrap();
        for (suffix, hours) in ages {
            backdate(&dir.path().join(format!("out/log.ndjson{suffix}")), *hours);
        }
        assert!(sink.next_tick().is_some());
        sink.tick().unwrap();
        sink.close().unwrap();
        written(dir.path())
    };
    assert_eq!(left_after(&[(".1.gz", 25), (".2.gz", 23)]), ["event 1", "event 2"]);
    assert_eq!(left_after(&[(".2.gz", 26), ("", 25)]), [""; 0]);
    send(&sink, &chunk(&sink, 3, 4)).unwrap();
    assert_eq!(left_after(&[]), ["event 3"]);
}

#[test]
fn the_total_size_keeps_the_newest_rotated_files_and_at_least_one() {
    for (half_lines, kept) in [(4, &["event 3", "event 4", "event 5"][..]), (1, &["event 4", "event 5"])] {
        let dir = tempfile::tempdir().unwrap();
        let line = chunk(&sink(dir.path(), |_| {}), 0, 1).bytes.len() as u64;
        let sink = sink(dir.path(), |settings| {
            (settings.rotate.size, settings.rotate.max_total_size) =
                (Some(Size(1)), Some(Size(half_lines * line / 2)));
        });
        sink.open(None).unwrap();
        send(&sink, &chunk(&sink, 0, 6)).unwrap();
        assert_eq!(written(dir.path()), kept);
    }
}

#[test]
fn the_last_line_of_another_file_is_not_taken_for_a_torn_write() {
    let dir = tempfile::tempdir().unwrap();
    let first = sink(dir.path(), |settings| settings.path = "out/before.ndjson".to_owned());
    first.open(None).unwrap();
    fs::write(dir.path().join("out/log.ndjson"), "{\"message\":\"theirs\"}").unwrap();

    let second = sink(dir.path(), |_| {});
    second.open(first.save().as_ref()).unwrap();
    send(&second, &chunk(&second, 0, 1)).unwrap();

    assert_eq!(written(dir.path()), ["theirs", "event 0"]);
}

/// The names in the output directory, without the hidden ones.
fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir.join("out")).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    names
}

#[test]
fn an_archive_without_a_manifest_keeps_expiring() {
    for (format, has_checkpoint) in [("json", true), ("json", false), ("raw", true), ("raw", false)] {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("out");
        let with_limit = |keep| {
            sink(dir.path(), |settings| {
                settings.format = format.to_owned();
                settings.rotate = Rotate { size: Some(Size(10)), gzip: true, keep, ..Rotate::default() };
            })
        };
        let first = with_limit(None);
        first.open(None).unwrap();
        send(&first, &chunk(&first, 0, 5)).unwrap();
        first.close().unwrap();
        fs::remove_file(out.join(".log.ndjson.mcpp-rotated")).unwrap();
        let copies = ["log.ndjson.2025", "log.ndjson.20260115", "log.ndjson.20260116"];
        for name in copies {
            fs::copy(out.join("log.ndjson"), out.join(name)).unwrap();
        }
        fs::write(out.join("log.ndjson.9"), "theirs\n").unwrap();

        let second = with_limit(Some(1));
        let mut saved = first.save().unwrap();
        saved.as_object_mut().unwrap().remove("inode");
        second.open(has_checkpoint.then_some(&saved)).unwrap();
        send(&second, &chunk(&second, 5, 6)).unwrap();
        second.close().unwrap();

        let left = ["log.ndjson", copies[0], copies[1], copies[2], "log.ndjson.5.gz", "log.ndjson.9"];
        assert_eq!(names(dir.path()), left, "{format}, checkpoint: {has_checkpoint}");
    }
}

#[test]
fn the_numbered_files_of_another_program_are_not_adopted() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("out")).unwrap();
    for number in 1..=2 {
        let path = dir.path().join(format!("out/log.ndjson.{number}"));
        fs::write(&path, "theirs\n").unwrap();
        backdate(&path, number);
    }
    let sink = sink(dir.path(), |settings| {
        settings.format = "raw".to_owned();
        settings.rotate = Rotate { size: Some(Size(1)), keep: Some(0), ..Rotate::default() };
    });

    sink.open(Some(&json!({ "generation": 3, "length": 0 }))).unwrap();
    send(&sink, &chunk(&sink, 0, 3)).unwrap();

    assert_eq!(names(dir.path()), ["log.ndjson", "log.ndjson.1", "log.ndjson.2"]);
}

#[test]
fn without_ids_and_checkpoint_only_files_that_end_like_the_sinks_are_adopted() {
    let daily = Rotate { interval: Some(Interval(Duration::from_hours(24))), ..Rotate::default() };
    let by_size = |size| Rotate { size: Some(Size(size)), ..Rotate::default() };

    for (rotate, ages, is_adopted) in [
        (daily, &[72, 48][..], false),
        (by_size(10), &[2], false),
        (by_size(10), &[2, 1], true),
        (by_size(10), &[1, 2], false),
        (by_size(1000), &[2, 1], false),
        (by_size(5), &[2, 1], false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let current = dir.path().join("log");
        fs::write(&current, "a line\n").unwrap();
        for (number, hours) in (1..).zip(ages) {
            fs::copy(&current, rotated_files::path_of(&current, number)).unwrap();
            backdate(&rotated_files::path_of(&current, number), *hours);
        }

        let files = RotatedFiles::open(
            &current,
            None,
            EarlierRuns { generation: None, is_recorded: false, has_ids: false, rotate: &rotate },
        );

        assert_eq!(files.unwrap().newest() > 0, is_adopted, "{rotate:?}, {ages:?}");
    }
}

#[test]
fn files_that_another_program_has_rotated_are_not_adopted_when_a_limit_is_added() {
    for has_checkpoint in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let current = dir.path().join("out/log.ndjson");
        let first = sink(dir.path(), |_| {});
        first.open(None).unwrap();
        send(&first, &chunk(&first, 0, 1)).unwrap();
        for number in 1..=3 {
            fs::copy(&current, rotated_files::path_of(&current, number)).unwrap();
            // Without a checkpoint, only the order of their times shows it.
            backdate(&rotated_files::path_of(&current, number), if has_checkpoint { 1 } else { number });
        }

        let rotate = Rotate { size: Some(Size(1)), keep: Some(0), ..Rotate::default() };
        let second = sink(dir.path(), |settings| settings.rotate = rotate);
        second.open(first.save().as_ref().filter(|_| has_checkpoint)).unwrap();
        send(&second, &chunk(&second, 1, 2)).unwrap();

        assert_eq!(names(dir.path()), ["log.ndjson", "log.ndjson.1", "log.ndjson.2", "log.ndjson.3"]);
    }
}

/// What happens before one run of a sink.
#[derive(Clone, Debug)]
struct Neighbours {
    /// The suffixes of new files, and whether each is a copy of the current file.
    files: Vec<(String, bool)>,
    has_checkpoint: bool,
}

fn neighbours() -> impl Strategy<Value = Neighbours> {
    let suffix = r"\.(\+|0)?([0-9]|1[0-9]|2026011[0-9]|18446744073709551615)(\.gz|\.part|\.gz\.gz|\.bak)?";
    (prop::collection::vec((suffix, any::<bool>()), 0..6), any::<bool>())
        .prop_map(|(files, has_checkpoint)| Neighbours { files, has_checkpoint })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn files_with_similar_names_stay_unchanged_and_count_against_no_limit(
        runs in prop::collection::vec(neighbours(), 1..4),
        gzip: bool,
        keep in 1..5_u32,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let current = dir.path().join("out/log.ndjson");
        fs::create_dir(dir.path().join("out")).unwrap();
        let max_age = Some(Interval(Duration::from_hours(24)));
        let mut theirs = BTreeMap::new();
        let mut saved = None;
        let mut count = 0;

        for run in runs {
            for (suffix, is_copy) in run.files {
                let path = dir.path().join(format!("out/log.ndjson{suffix}"));
                let copy = fs::read(&current).ok().filter(|_| is_copy);
                let text = copy.unwrap_or_else(|| format!("their {suffix}\n").into_bytes());
                if let Ok(mut file) = File::create_new(&path) {
                    file.write_all(&text).unwrap();
                    backdate(&path, 48);
                    theirs.insert(path, text);
                }
            }

            let sink = sink(dir.path(), |settings| {
                settings.rotate = Rotate { size: Some(Size(1)), gzip, keep: Some(keep), max_age, ..Rotate::default() };
            });
            sink.open(saved.as_ref().filter(|_| run.has_checkpoint)).unwrap();
            send(&sink, &chunk(&sink, count, count + 3)).unwrap();
            sink.close().unwrap();
            saved = sink.save();
            count += 3;
        }

        for (path, text) in &theirs {
            prop_assert_eq!(&fs::read(path).unwrap_or_default(), text, "{}", path.display());
            fs::remove_file(path).unwrap();
        }
        let kept = events(count.saturating_sub(u64::from(keep) + 1)..count);
        prop_assert_eq!(names(dir.path()).len(), kept.len());
        prop_assert_eq!(written(dir.path()), kept);
    }
}
