//! Lists, reads, rotates and rewrites dead letter files.
//!
//! * Files are read oldest first.
//! * Before a rewrite, the current file is rotated under its lock. A running mcpp then starts a new file and never
//!   writes to the rotated ones.
//! * Lines that cannot be parsed are preserved and reported.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::base::config::variables;
use crate::base::event::{EventId, EventKey, Nanos};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sinks::shared::{Chunk, Frame};

use super::current_path;

/// A dead letter read from a file.
#[derive(Debug, Deserialize)]
pub struct StoredLetter<'a> {
    /// When it was written.
    pub time: String,
    /// Why delivery failed.
    pub reason: String,
    /// The event's JSON.
    #[serde(borrow)]
    pub event: Option<&'a RawValue>,
    /// The body, if it is text but not JSON.
    pub raw: Option<String>,
    /// The body, if it is not valid UTF-8.
    pub raw_base64: Option<String>,
    frame: Option<StoredFrame>,
}

#[derive(Debug, Deserialize)]
struct StoredFrame {
    time_ns: Nanos,
    #[serde(default)]
    line: bool,
    id: Option<String>,
    group: Option<RequestGroup>,
    #[serde(default)]
    head_base64: String,
    body_base64: Option<String>,
}

/// Properties shared by the events of one request: URL, headers, tenant.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum RequestGroup {
    /// Literal text; the only form that older versions wrote.
    Whole(String),
    /// Parts with variable names instead of their values.
    Parts(Vec<variables::TextPart>),
}

impl RequestGroup {
    /// Expands the variables to their current values.
    fn to_text(&self) -> Result<String, String> {
        match self {
            RequestGroup::Whole(text) => Ok(text.clone()),
            RequestGroup::Parts(parts) => parts.iter().map(variables::TextPart::to_text).collect(),
        }
    }
}

impl<'a> StoredLetter<'a> {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Returns the parse error if the line is not a dead letter.
    pub fn parse(line: &'a [u8]) -> Result<StoredLetter<'a>, String> {
        serde_json::from_slice(line).map_err(|error| error.to_string())
    }

    /// The event's JSON, or else its raw bytes.
    pub fn text(&self) -> Vec<u8> {
        match (&self.event, &self.raw, &self.raw_base64) {
            (Some(event), ..) => event.get().as_bytes().to_vec(),
            (None, Some(raw), _) => raw.as_bytes().to_vec(),
            (None, None, Some(bytes)) => STANDARD.decode(bytes).unwrap_or_default(),
            (None, None, None) => Vec::new(),
        }
    }

    /// Rebuilds the original frame for a replay, with `number` as its key.
    ///
    /// # Errors
    ///
    /// Fails if the event was never encoded for a sink, or if the frame cannot be decoded.
    pub fn frame(&self, number: u64) -> Result<Chunk, String> {
        let Some(frame) = &self.frame else {
            return Err(format!(
                "the event never reached a sink ({}): fix the cause and read its source again",
                self.reason
            ));
        };
        let decode =
            |text: &str| STANDARD.decode(text).map_err(|error| format!("its frame is damaged: {error}"));
        let mut chunk = Chunk { bytes: decode(&frame.head_base64)?, ..Chunk::default() };
        let header_len = chunk.bytes.len();
        match &frame.body_base64 {
            Some(body) => chunk.bytes.extend(decode(body)?),
            None => {
                chunk.bytes.extend(self.text());
                if frame.line {
                    chunk.bytes.push(b'\n');
                }
            }
        }
        let id = frame.id.as_ref().and_then(|id| u128::from_str_radix(id, 16).ok()).map(EventId);
        let group = chunk.group(frame.group.as_ref().map_or(Ok(String::new()), RequestGroup::to_text)?);
        chunk.frames.push(Frame {
            end: chunk.bytes.len() as u32,
            header_len: header_len as u32,
            group,
            time: frame.time_ns,
            order: frame.time_ns,
            key: EventKey { seq: number, index: 0 },
            id,
        });
        Ok(chunk)
    }
}

/// A line as `mcpp dlq show` prints it: without URL, headers and encoded bytes, which may contain secrets and which only a
/// replay needs. The event is unchanged.
pub fn redact_for_display(line: &[u8]) -> Cow<'_, str> {
    #[derive(Deserialize)]
    struct Letter<'a> {
        #[serde(borrow)]
        frame: Option<&'a RawValue>,
    }
    const SECRET: [&str; 3] = ["group", "head_base64", "body_base64"];
    let text = String::from_utf8_lossy(line);
    let frame = serde_json::from_str::<Letter<'_>>(&text).ok().and_then(|letter| letter.frame);
    let Some(frame) = frame.map(RawValue::get) else { return text };
    let Ok(mut visible) = serde_json::from_str::<Map<String, Value>>(frame) else { return text };
    visible.retain(|name, _| !SECRET.contains(&name.as_str()));
    let at = frame.as_ptr() as usize - text.as_ptr() as usize;
    Cow::Owned(format!("{}{}{}", &text[..at], Value::Object(visible), &text[at + frame.len()..]))
}

/// Lists the sinks that have dead letters in a directory, as spelled in the file names.
///
/// # Errors
///
/// The directory cannot be read. A missing directory is not an error.
pub fn sinks(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::from_iter(list_files(dir)?.into_iter().map(|(name, ..)| name));
    names.shared_sort();
    names.dedup();
    Ok(names)
}

/// Lists the files of a sink, oldest first.
///
/// # Errors
///
/// The directory cannot be read.
pub fn files(dir: &Path, sink: &str) -> io::Result<Vec<PathBuf>> {
    let wanted = current_path(dir, sink);
    let wanted = wanted.file_stem().unwrap_or_default();
    let mut matching: Vec<_> =
        list_files(dir)?.into_iter().filter(|(name, ..)| wanted == name.as_str()).collect();
    matching.shared_sort_by_key(|(_, number, _)| *number);
    Ok(matching.into_iter().map(|(_, _, path)| path).collect())
}

/// Lists all files as (sink, rotation number, path). The current file has the highest number.
fn list_files(dir: &Path) -> io::Result<Vec<(String, u64, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let Some((sink, rest)) = name.split_once(".ndjson") else { continue };
        let number = if rest.is_empty() {
            Some(u64::MAX)
        } else {
            rest.strip_prefix('.').and_then(|number| number.parse().ok())
        };
        found.extend(number.map(|number| (sink.to_owned(), number, path)));
    }
    Ok(found)
}

/// The name for a current file's next rotation. It follows the highest number, so that files stay ordered by age.
pub(super) fn next_rotated_path(current: &Path) -> io::Result<PathBuf> {
    let files = list_files(current.parent().unwrap_or(current))?;
    let rotated = files.iter().filter(|(_, _, path)| path.with_extension("") == current);
    let highest = rotated.map(|(_, number, _)| *number).max().unwrap_or(0);
    Ok(current.with_added_extension(highest.saturating_add(1).to_string()))
}

/// Calls `visit` for every non-empty line of a file, without the newline.
///
/// # Errors
///
/// The file cannot be read.
pub fn for_each_line(path: &Path, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    let mut reader = BufReader::new(File::open(path)?);
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line)? > 0 {
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        if !text.is_empty() {
            visit(text);
        }
        line.clear();
    }
    Ok(())
}

/// Rotates a sink's current file, so that a running mcpp stops writing to the existing [`files`].
///
/// # Errors
///
/// The file cannot be locked or renamed.
pub fn rotate(dir: &Path, sink: &str) -> io::Result<()> {
    let path = current_path(dir, sink);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    file.lock()?;
    // A writer that is waiting for the lock will detect the rename.
    fs::rename(&path, next_rotated_path(&path)?)?;
    file.unlock()
}

/// Rewrites a file, replacing each line with the result of `keep`; `None` drops the line. Deletes the file if no line
/// remains. Syncs before returning.
///
/// # Errors
///
/// The file cannot be read or written; it is left unchanged.
pub fn rewrite(path: &Path, mut keep: impl FnMut(&[u8]) -> Option<Vec<u8>>) -> io::Result<()> {
    let temp_path = path.with_added_extension("part");
    let temp_file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    let mut out = io::BufWriter::new(temp_file);
    let (mut wrote_any, mut result) = (false, Ok(()));
    for_each_line(path, |line| {
        if let Some(kept) = keep(line)
            && result.is_ok()
        {
            wrote_any = true;
            result = out.write_all(&kept).and_then(|()| out.write_all(b"\n"));
        }
    })?;
    result?;
    let file = out.into_inner().map_err(|error| error.into_error())?;
    if wrote_any {
        file.sync_all()?;
        fs::rename(&temp_path, path)?;
    } else {
        fs::remove_file(&temp_path)?;
        fs::remove_file(path)?;
    }
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

/// Masks the event ids that Elasticsearch includes in a reason, so that equal errors can be grouped.
pub fn without_ids(reason: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let is_id = |word: &str| word.len() >= 16 && word.bytes().all(|b| b.is_ascii_hexdigit());
    let words = reason.split_inclusive(is_separator).map(|word| match word.trim_end_matches(is_separator) {
        id if is_id(id) => word.replacen(id, "…", 1),
        _ => word.to_owned(),
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::sinks::shared::dead_letter::{DeadLetter, DeadLetters, LetterFrame};

    fn letter<'a>(body: &'a [u8], frame: Option<LetterFrame<'a>>) -> DeadLetter<'a> {
        DeadLetter {
            sink: "s",
            body,
            reason: "no",
            status: Some(400),
            attempts: Some(2),
            first_seen: Some(0),
            frame,
        }
    }

    #[test]
    fn reasons_that_differ_only_in_ids_are_equal() {
        let of =
            |id: &str| without_ids(&format!("failed to parse [code] in document with id '{id}'. (höhe)"));
        let shown = "failed to parse [code] in document with id '…'. (höhe)";
        assert_eq!(of("06a3b5c7d9e1f3a5b7c9d1e3f5a7b9c1"), shown);
        assert_eq!(of("0123456789abcdef"), shown);
        assert_eq!(without_ids("no"), "no");
    }

    #[test]
    fn stored_dead_letter_restores_the_original_frame() {
        let dir = tempfile::tempdir().unwrap();
        let letters = DeadLetters::new(Some(dir.path()));
        let key = EventKey { seq: 0, index: 0 };
        let frame =
            LetterFrame { group: "g", header: b"\x00head", body: None, time: 5, id: Some(EventId(255)), key };
        letters.write_letter(&letter(b"{\"a\": 1.50}\n", Some(frame))).unwrap();
        letters.write_letter(&letter(b"{}", Some(LetterFrame { body: Some(b"\xff\x00"), ..frame }))).unwrap();
        letters.write_letter(&DeadLetter::new("s", b"raw", "panic")).unwrap();
        let directory = dir.path().join("dead-letters");
        assert_eq!(sinks(&directory).unwrap(), ["s"]);
        let mut read = Vec::new();
        for file in files(&directory, "s").unwrap() {
            for_each_line(&file, |line| {
                let letter = StoredLetter::parse(line).unwrap();
                read.push((letter.frame(9), letter.text()));
            })
            .unwrap();
        }
        let first = read[0].0.as_ref().unwrap();
        assert_eq!((first.header(0), first.body(0)), (&b"\x00head"[..], &b"{\"a\": 1.50}\n"[..]));
        assert_eq!(
            (first.frames[0].time, first.frames[0].id, first.frames[0].key.seq),
            (5, Some(EventId(255)), 9)
        );
        assert_eq!(first.groups, ["g"]);
        assert_eq!(read[1].0.as_ref().unwrap().body(0), b"\xff\x00");
        assert!(read[2].0.as_ref().unwrap_err().contains("panic") && read[2].1 == b"raw");
    }

    #[test]
    fn rotation_and_purge_keep_every_dead_letter_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let (letters, directory) = (DeadLetters::new(Some(dir.path())), dir.path().join("dead-letters"));
        for text in ["a", "b", "c"] {
            if text == "c" {
                rewrite(&files(&directory, "s").unwrap()[0], |_| None).unwrap();
            }
            letters.write_letter(&DeadLetter::new("s", text.as_bytes(), "no")).unwrap();
            rotate(&directory, "s").unwrap();
        }
        let mut found = Vec::new();
        for file in files(&directory, "s").unwrap() {
            for_each_line(&file, |line| found.extend(StoredLetter::parse(line).unwrap().text())).unwrap();
        }
        assert_eq!(found, b"bc");
    }

    #[test]
    fn concurrent_rotation_loses_no_dead_letters() {
        let dir = tempfile::tempdir().unwrap();
        let letters = DeadLetters::new(Some(dir.path()));
        let directory = dir.path().join("dead-letters");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for n in 0..500 {
                    letters.write_letter(&DeadLetter::new("s", n.to_string().as_bytes(), "no")).unwrap();
                }
            });
            scope.spawn(|| {
                for _ in 0..50 {
                    rotate(&directory, "s").unwrap();
                }
            });
        });
        rotate(&directory, "s").unwrap();
        let mut found = Vec::new();
        for file in files(&directory, "s").unwrap() {
            rewrite(&file, |line| {
                let raw: u32 = StoredLetter::parse(line).unwrap().raw.unwrap().parse().unwrap();
                found.push(raw);
                raw.is_multiple_of(2).then(|| line.to_vec())
            })
            .unwrap();
        }
        assert_eq!(found, (0..500).collect::<Vec<_>>());
        let mut left = 0;
        for file in files(&directory, "s").unwrap() {
            for_each_line(&file, |_| left += 1).unwrap();
        }
        assert_eq!(left, 250);
    }
}
