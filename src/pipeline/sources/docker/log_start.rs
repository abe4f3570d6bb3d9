//! Finds out whether rotation has deleted the start of a container's log. The container engine does not say so.
//!
//! * A log with fewer files than it may keep is whole. Through the API, only its size shows their number.
//! * The first file of a log is created before the container starts, and every later one for the line that it begins with.
//! * A log of one file that cannot be examined has no trace of a rotation. It counts as whole if it begins with its container.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use crate::base::event::time::TimeReader;
use crate::base::event::{MILLISECOND, MINUTE, Nanos, SECOND, nanos};
use crate::base::lexer::literals;
use crate::base::lexer::percent::percent_encode;
use crate::base::telemetry::coverage::{Hole, HoleCause};
use crate::containers::client::ReadTimeout;
use crate::containers::deployment::{Details, LogRotation};
use crate::containers::log_frames::{HEADER_LEN, first_frame_len, to_text};
use crate::containers::{Client, Deployment};
use crate::pipeline::sources::shared::decode::docker_stream::time_of;

/// The kernel dates a file by its last tick, which is at most 10 ms old. A container takes longer than this to start.
const CREATION_MARGIN: Nanos = 20 * MILLISECOND;

/// A server logs its first line within this time, and hardly ever [`USUAL_FILE_BYTES`].
const START_TIME: Nanos = MINUTE;
const USUAL_FILE_BYTES: u64 = 1_000_000;

/// Room for the time at the start of a line.
const TIME_BYTES: usize = 40;

/// Room for the first record of a file: 16 KiB of text with its escapes.
const FIRST_RECORD_BYTES: u64 = 128 << 10;

/// The bytes that `json-file` adds to a line, beyond those that the API adds.
const JSON_LINE_BYTES: u64 = 33;

/// An ample guess at the bytes of a line's attributes.
const ATTRIBUTE_BYTES: u64 = 300;

/// The size of the frames that the API has served.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ServedSize {
    bytes: u64,
    lines: u64,
    /// The bytes that JSON's escapes would add.
    escapes: u64,
}

impl ServedSize {
    pub(super) fn add(&mut self, mut frames: &[u8]) {
        self.bytes += frames.len() as u64;
        while !frames.is_empty() {
            let (frame, rest) = frames.split_at(first_frame_len(frames));
            let text = frame.get(HEADER_LEN..).unwrap_or_default();
            self.escapes += text.iter().map(|byte| escape_len(*byte)).sum::<u64>();
            self.lines += 1;
            frames = rest;
        }
    }

    /// An upper estimate of the bytes in the log's files.
    fn to_stored_bytes(self, details: &Details, rotation: LogRotation) -> u64 {
        let attributes = if rotation.has_attributes { ATTRIBUTE_BYTES * self.lines } else { 0 };
        let is_json = details.log_driver.as_deref() == Some("json-file");
        let framing = if is_json { JSON_LINE_BYTES * self.lines + self.escapes } else { 0 };
        self.bytes + attributes + framing
    }
}

fn escape_len(byte: u8) -> u64 {
    match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' | b'<' | b'>' | b'&' => 5,
        _ => 0,
    }
}

/// The container engine has not answered, so the start of the log is unknown.
pub(super) struct Unanswered;

/// The deleted start of a log that has been read. `served` is set if that was through the API.
pub(super) async fn find_hole(
    client: &Client,
    container: &Deployment,
    served: Option<ServedSize>,
) -> Result<Option<Hole>, Unanswered> {
    let Some(details) = container.details.as_deref() else { return Err(Unanswered) };
    let Some(rotation) = details.log_rotation else { return Ok(None) };

    // Docker 20.10 keeps a rotated file even with `max-file=1`, but does not serve it.
    let last_number = rotation.files.saturating_sub(1);
    let last_read = if served.is_some() { last_number } else { last_number.max(1) };
    let oldest = details.log_path.as_deref().and_then(|path| OldestFile::find(path, last_read));

    let has_room = match (&oldest, served) {
        (Some(oldest), _) => oldest.number < last_number,
        (None, Some(served)) => served.to_stored_bytes(details, rotation) < rotation.history_bytes(),
        (None, None) => false,
    };
    if has_room {
        return Ok(None);
    }

    let first_line = match oldest.as_ref().and_then(OldestFile::read_first_time) {
        Some(time) => time,
        None => match request_first_time(client, &container.id).await? {
            Some(time) => time,
            None => return Ok(None),
        },
    };
    let cause = match oldest.as_ref().and_then(OldestFile::created) {
        Some(created) if first_line - created > CREATION_MARGIN => return Ok(None),
        Some(_) => HoleCause::Rotation,
        None if rotation.files > 1 => HoleCause::Rotation,
        None if begins_with_container(first_line, container, details, rotation) => return Ok(None),
        None => HoleCause::PossibleRotation,
    };
    Ok(Some(Hole::before(&container.name, cause, container.created, first_line)))
}

/// Whether the first line is too early for a full file to have preceded it.
fn begins_with_container(
    first_line: Nanos,
    container: &Deployment,
    details: &Details,
    rotation: LogRotation,
) -> bool {
    let has_earlier_run = |started: &Nanos| {
        details.restarts > Some(0)
            || first_line < started - SECOND
            || details.finished.is_some_and(|finished| 0 < finished && finished < *started)
    };
    let first_start = details.started.filter(|started| !has_earlier_run(started)).or(container.created);
    let allowed = if rotation.file_bytes >= USUAL_FILE_BYTES { START_TIME } else { 0 };
    first_start.is_some_and(|start| first_line <= start + allowed)
}

/// The oldest file of a log on this machine.
struct OldestFile {
    /// The number of its rotations.
    number: u64,
    /// `None` if it is compressed.
    plain: Option<PathBuf>,
}

impl OldestFile {
    /// `None` if the files cannot be examined.
    fn find(path: &str, last_number: u64) -> Option<OldestFile> {
        File::open(path).ok()?;

        let mut oldest = OldestFile { number: 0, plain: Some(path.into()) };
        for number in 1..=last_number {
            let plain = PathBuf::from(format!("{path}.{number}"));
            if plain.exists() {
                oldest = OldestFile { number, plain: Some(plain) };
            } else if Path::new(&format!("{path}.{number}.gz")).exists() {
                oldest = OldestFile { number, plain: None };
            } else if number > oldest.number + 1 {
                // A rotation in progress leaves out one number at most.
                break;
            }
        }
        Some(oldest)
    }

    fn created(&self) -> Option<Nanos> {
        let created = self.plain.as_ref()?.metadata().ok()?.created().ok()?;
        Some(nanos(created.duration_since(UNIX_EPOCH).ok()?)).filter(|time| *time > 0)
    }

    /// The time of its first line, in the format of `json-file` or `k8s-file`.
    fn read_first_time(&self) -> Option<Nanos> {
        const TIME_KEY: &[u8] = b",\"time\":\"";

        let mut head = Vec::new();
        File::open(self.plain.as_ref()?).ok()?.take(FIRST_RECORD_BYTES).read_to_end(&mut head).ok()?;
        let start =
            if head.starts_with(b"{") { literals::find(&head, TIME_KEY)? + TIME_KEY.len() } else { 0 };
        time_of(&mut TimeReader::default(), head[start..].split(|byte| *byte == b'"').next()?)
    }
}

/// The time of the first line that the API serves; `None` if the log is empty.
async fn request_first_time(client: &Client, id: &str) -> Result<Option<Nanos>, Unanswered> {
    let path = format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1", percent_encode(id));
    let mut body = client.get(&path, ReadTimeout::Enabled).await.map_err(|_| Unanswered)?;

    let mut head = Vec::new();
    while head.len() < HEADER_LEN + TIME_BYTES && body.read(&mut head).await.map_err(|_| Unanswered)? {}
    if head.is_empty() {
        return Ok(None);
    }
    head.truncate(HEADER_LEN + TIME_BYTES);
    time_of(&mut TimeReader::default(), &to_text(&head)).map(Some).ok_or(Unanswered)
}
