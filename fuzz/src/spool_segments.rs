//! Spool segments that were damaged or forged.
//!
//! The first byte of an input selects which. Random bytes never have a valid checksum, so the rest is either a list of
//! edits to valid segments, or a segment whose checksums are corrected.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use mcpp::base::event::EventKey;
use mcpp::pipeline::sinks::shared::delivery::SpoolSettings;
use mcpp::pipeline::sinks::shared::delivery::spool::{AppendResult, Spool};
use mcpp::pipeline::sinks::shared::{Chunk, Frame};

use super::fixtures;

/// Length of a segment's signature.
const SIGNATURE: usize = 16;

/// Runs the check that the first byte selects.
pub fn check(input: &[u8]) {
    let dir = tempfile::tempdir().unwrap();
    match *input {
        [0, ref segment @ ..] => check_forged(dir.path(), segment.to_vec()),
        [choice, acked, ref edits @ ..] => check_damaged(dir.path(), choice % 2 == 0, acked, edits),
        _ => {}
    }
}

/// A spool reads any segment to its end or refuses it, and stays usable.
fn check_forged(dir: &Path, mut segment: Vec<u8>) {
    // An entry is its length, its checksum and its payload.
    let mut rest = segment.get_mut(SIGNATURE..).unwrap_or_default();
    while let Some((header, tail)) = rest.split_first_chunk_mut::<8>()
        && let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]])
        && let Some((payload, tail)) = tail.split_at_mut_checked(length as usize)
    {
        header[4..].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
        rest = tail;
    }
    fs::write(segment_path(dir, 0), segment).unwrap();
    _ = Spool::inspect(dir);
    if let Ok(spool) = Spool::open(dir, SpoolSettings::default()) {
        drain(spool);
    }
}

/// A damaged spool yields only entries that were written, once and in order, and all intact ones that are pending.
///
/// There are two segments of four entries. The bits of `acked` select the acknowledged ones.
fn check_damaged(dir: &Path, while_open: bool, acked: u8, edits: &[u8]) {
    let open = || Spool::open(dir, SpoolSettings::default()).unwrap();
    let mut places: Vec<Range<usize>> = Vec::new();
    for first in [0, 4] {
        let (mut spool, mut start) = (open(), SIGNATURE);
        for number in first..first + 4 {
            append(&mut spool, number);
            let end = fs::metadata(segment_path(dir, first)).unwrap().len() as usize;
            places.push(start..end);
            start = end;
        }
    }
    let is_acked = |number: &usize| acked >> number & 1 == 1;
    let mut spool = open();
    (0..8).filter(is_acked).for_each(|number| spool.ack(number as u64).unwrap());
    drop(spool);

    let spool = while_open.then(open);
    let mut intact = Vec::new();
    for first in [0, 4] {
        let Ok(written) = fs::read(segment_path(dir, first)) else { continue };
        let mut bytes = written.clone();
        for edit in edits.as_chunks().0.iter().filter(|edit| usize::from(edit[0] & 4) == first) {
            apply(*edit, &mut bytes);
        }
        fs::write(segment_path(dir, first), &bytes).unwrap();
        let is_intact =
            |number: &usize| bytes.get(places[*number].clone()) == written.get(places[*number].clone());
        intact.extend((first..first + 4).filter(is_intact));
    }

    let found = drain(spool.unwrap_or_else(open));
    let number = |found| (0..8).find(|number| bodies(&chunk(*number)) == found).expect("a written entry");
    let numbers: Vec<usize> = found.into_iter().map(number).collect();
    assert!(numbers.is_sorted_by(|a, b| a < b), "repeated or out of order: {numbers:?}");
    intact.retain(|number| !is_acked(number) && !numbers.contains(number));
    assert!(intact.is_empty(), "intact entries {intact:?} are missing from {numbers:?}");
}

/// Damages a segment after its signature: sets a byte, fills a range, or cuts off the end.
fn apply([kind, high, low, value]: [u8; 4], segment: &mut Vec<u8>) {
    let at = SIGNATURE + usize::from(u16::from_be_bytes([high, low])) % (segment.len() - SIGNATURE + 1);
    let length = match kind % 4 {
        0 | 1 => 1,
        2 => usize::from(kind),
        _ => return segment.truncate(at),
    };
    segment.iter_mut().skip(at).take(length).for_each(|byte| *byte = value);
}

/// Reads and acknowledges all entries. Asserts that nothing stays pending, and that a new entry survives a restart.
fn drain(mut spool: Spool) -> Vec<Vec<Vec<u8>>> {
    let mut found = Vec::new();
    while let Some((number, chunk)) = spool.read().unwrap() {
        found.push(bodies(&chunk));
        spool.count_acked(chunk.frames.len() as u64);
        spool.ack(number).unwrap();
    }
    spool.take_lost();
    assert!(spool.is_empty() && spool.events() == 0, "{} events stay pending", spool.events());

    append(&mut spool, 8);
    let dir = spool.dir().to_owned();
    drop(spool);
    let after = Spool::open(&dir, SpoolSettings::default()).unwrap().read().unwrap();
    assert_eq!(after.map(|(_, chunk)| bodies(&chunk)), Some(bodies(&chunk(8))));
    found
}

fn segment_path(dir: &Path, first: usize) -> PathBuf {
    dir.join(format!("{first:020}.spool"))
}

/// The entry with this number, of one to three events.
fn chunk(number: usize) -> Chunk {
    let mut chunk = Chunk { groups: vec!["g".into()], ..Chunk::default() };
    for event in 0..=number % 3 {
        chunk.bytes.extend(format!("event {number}.{event}").bytes());
        let (end, key) = (chunk.bytes.len() as u32, EventKey { seq: number as u64, index: 0 });
        chunk.frames.push(Frame { end, header_len: 2, group: 0, time: 1, order: 1, key, id: None });
    }
    chunk
}

fn append(spool: &mut Spool, number: usize) {
    let chunk = chunk(number);
    let appended = spool.append(&chunk, &[(0, chunk.frames.len() as u32)], &mut 0).unwrap();
    assert_ne!(appended, AppendResult::Full);
}

fn bodies(chunk: &Chunk) -> Vec<Vec<u8>> {
    (0..chunk.frames.len()).map(|at| [chunk.header(at), chunk.body(at)].concat()).collect()
}

/// The segments that releases wrote, and each kind of edit.
pub fn seeds() -> Vec<Vec<u8>> {
    let released = fixtures::read("tests/compat", ".spool");
    let forged = released.iter().map(|segment| [&[0], &segment[..segment.len().min(4096)]].concat());
    let damaged = (0..8).flat_map(|kind| [1, 2].map(|choice| vec![choice, 0b100, 40 + kind, 0, 90, 0xff]));
    forged.chain(damaged).collect()
}

#[test]
fn damaged_length_that_points_to_the_end_skips_no_intact_entry() {
    // Truncates the segment, damages the first entry's payload, and sets its length to the rest of the file.
    check(&[1, 4, 0x2b, 0x6e, 0, 0x5a, 0, 0xff, 0xff, 0xff, 0, 0, 0, 0xff]);
}

#[test]
fn length_damaged_while_the_spool_is_open_skips_no_intact_entry() {
    // Sets the first entry's length to each value, some of which point to a later entry or into one.
    for length in 0..=u8::MAX {
        check(&[2, 0, 0, 0, 0, length]);
    }
}
