//! Reads the output of a `file` sink, including rotated files.

use std::collections::{BTreeMap, HashSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// Parses NDJSON; every line must be complete.
#[track_caller]
pub fn parse(bytes: &[u8]) -> Vec<Value> {
    assert!(bytes.is_empty() || bytes.ends_with(b"\n"), "the last line is incomplete");
    let lines = bytes.split(|&b| b == b'\n').filter(|line| !line.is_empty());
    lines
        .map(|line| {
            serde_json::from_slice(line)
                .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(line)))
        })
        .collect()
}

/// Everything written to `path`, the oldest rotation first. A reader can see half of a write, so this waits for the rest.
#[track_caller]
pub fn read(path: &Path) -> Vec<Value> {
    let complete = |bytes: &Vec<u8>| bytes.last().is_none_or(|last| *last == b'\n');
    parse(&super::wait_for("the end of the last line", || Some(bytes(path)).filter(complete)))
}

/// The bytes of a file and its rotations (`PATH.1`, `PATH.2.gz`, …), the oldest first.
pub fn bytes(path: &Path) -> Vec<u8> {
    let mut all = Vec::new();
    for file in rotations(path) {
        let mut raw = Vec::new();
        // The file may just have been compressed, and so renamed.
        let Ok(mut opened) = std::fs::File::open(&file) else { continue };
        opened.read_to_end(&mut raw).unwrap();
        if file.extension().is_some_and(|extension| extension == "gz") {
            flate2::read::MultiGzDecoder::new(raw.as_slice()).read_to_end(&mut all).unwrap();
        } else {
            all.extend_from_slice(&raw);
        }
    }
    all.extend(std::fs::read(path).unwrap_or_default());
    all
}

/// The rotated files of a path, by number. Prefers a plain file to its compressed copy, which may be incomplete.
pub fn rotations(path: &Path) -> Vec<PathBuf> {
    let stem = format!("{}.", path.file_name().unwrap().to_str().unwrap());
    let mut found = BTreeMap::new();
    // The directory may not exist yet.
    for entry in std::fs::read_dir(path.parent().unwrap()).into_iter().flatten() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        let Some(rest) = name.strip_prefix(&stem) else { continue };
        let Ok(number) = rest.trim_end_matches(".gz").parse::<u64>() else { continue };
        if !rest.ends_with(".gz") || !found.contains_key(&number) {
            found.insert(number, entry.path());
        }
    }
    found.into_values().collect()
}

/// The message of an event.
#[track_caller]
pub fn message(event: &Value) -> &str {
    event["message"].as_str().unwrap_or_else(|| panic!("no message: {event}"))
}

/// The id of an event.
#[track_caller]
pub fn id(event: &Value) -> &str {
    event["id"].as_str().unwrap_or_else(|| panic!("no id: {event}"))
}

/// Asserts that all ids are unique.
#[track_caller]
pub fn assert_unique_ids(events: &[Value]) {
    let mut seen = HashSet::new();
    for event in events {
        assert!(seen.insert(id(event)), "written twice: {event}");
    }
}

/// The numbers in a writer's `<<WRITER-N>>` markers, in order.
pub fn numbers(writer: &str, text: &str) -> Vec<u64> {
    let head = format!("<<{writer}-");
    let parts = text.split(head.as_str()).skip(1);
    parts.map(|rest| rest.split_once(">>").unwrap().0.parse().unwrap()).collect()
}

/// Asserts that the messages contain each of a writer's numbers below `end`, once and in order.
#[track_caller]
pub fn assert_all_numbers(events: &[Value], writer: &str, end: u64) {
    let mut next = 0;
    for event in events {
        for number in numbers(writer, message(event)) {
            assert!(number <= next, "{writer}: {next} to {number} are missing before {event}");
            assert!(number == next, "{writer}: {number} is repeated after {}: {event}", next - 1);
            next += 1;
        }
    }
    assert_eq!(next, end, "{writer}: lines at the end are missing");
}
