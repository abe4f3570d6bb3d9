//! Dead letters: undeliverable events, stored for inspection and replay.
//!
//! * One JSON object per line in `DATA_DIR/dead-letters/SINK.ndjson`, or on standard error without a data directory.
//! * Storage is lossless: the body is written as JSON if it is JSON, else as text, else as base64.
//! * The request's URL and headers are stored with variable names instead of their values.
//! * Files have mode 0600. Output and logs omit URL, headers and encoded bytes.
//! * Nothing is deleted: a file that reaches [`MAX_FILE_SIZE`] is rotated to `SINK.ndjson.N`.
//! * A write survives a kill immediately, and a power failure after [`SYNC_INTERVAL`] or [`DeadLetters::sync`].
//! * Other processes may read the files or rename them for a replay, so each write locks the file and checks that the
//!   path still refers to it.
//! * A dead letter stores the encoded frame, so a replay is byte-identical.
//! * Lanes never wait for a dead letter to be written; a record that panics holds back the checkpoint instead.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::base::config::canonical_path::Inode;
use crate::base::config::variables;
use crate::base::event::escape::escape_into;
use crate::base::event::time::TimeWriter;
use crate::base::event::unix_now;
use crate::base::event::{EventId, EventKey, Nanos, json};
use crate::base::lexer::controls::escape_bytes;
use crate::pipeline::checkpoint::data_dir::create_private_dir;

pub mod files;

/// Size at which a dead letter file is rotated.
pub const MAX_FILE_SIZE: u64 = 64 << 20;

/// Minimum time between automatic syncs. One rejected batch can produce thousands of dead letters.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);

/// One event that will not be delivered.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetter<'a> {
    /// Name of the sink.
    pub sink: &'a str,
    /// The encoded event, or the raw line after a panic.
    pub body: &'a [u8],
    /// Why delivery failed.
    pub reason: &'a str,
    /// Response status, if any.
    pub status: Option<u16>,
    /// Number of attempts, if known.
    pub attempts: Option<u32>,
    /// Time of the first attempt, if known.
    pub first_seen: Option<Nanos>,
    /// Data needed to replay the event byte for byte.
    pub frame: Option<LetterFrame<'a>>,
}

/// The frame of a dead letter. Omits the body if it equals the event.
#[derive(Clone, Copy, Debug)]
pub struct LetterFrame<'a> {
    /// Request group.
    pub group: &'a str,
    /// Frame header.
    pub header: &'a [u8],
    /// Frame body, if it differs from the event's JSON.
    pub body: Option<&'a [u8]>,
    /// Event time.
    pub time: Nanos,
    /// Event id.
    pub id: Option<EventId>,
    /// Event key, for the caller's use; not stored.
    pub key: EventKey,
}

impl<'a> DeadLetter<'a> {
    /// Creates a dead letter without status, attempts or frame.
    pub fn new(sink: &'a str, body: &'a [u8], reason: &'a str) -> DeadLetter<'a> {
        DeadLetter { sink, body, reason, status: None, attempts: None, first_seen: None, frame: None }
    }
}

/// Dead letter writer shared by all sinks.
#[derive(Debug)]
pub struct DeadLetters {
    dir: Option<PathBuf>,
    open: Mutex<HashMap<String, OpenLetterFile>>,
    max_file_size: u64,
}

#[derive(Debug)]
struct OpenLetterFile {
    file: File,
    length: u64,
    synced_at: Instant,
    dirty: bool,
}

impl DeadLetters {
    /// Writes to `DATA_DIR/dead-letters/SINK.ndjson`, or to stderr without a data directory. Files are opened on first
    /// use.
    pub fn new(data_dir: Option<&Path>) -> DeadLetters {
        DeadLetters {
            dir: data_dir.map(|dir| dir.join("dead-letters")),
            open: Mutex::default(),
            max_file_size: MAX_FILE_SIZE,
        }
    }

    /// Writes one dead letter. Thread-safe.
    pub fn write_letter(&self, letter: &DeadLetter<'_>) -> io::Result<()> {
        let mut line = Vec::with_capacity(letter.body.len() + 256);
        let Some(dir) = &self.dir else {
            // Others can read the logs, and logged dead letters cannot be replayed anyway.
            let frame = letter.frame.map(|frame| LetterFrame { group: "", header: b"", body: None, ..frame });
            encode(&DeadLetter { frame, ..*letter }, unix_now(), &mut line);
            return io::stderr().lock().write_all(&escape_bytes(&line));
        };
        encode(letter, unix_now(), &mut line);
        let mut open = self.open.lock().unwrap_or_else(|e| e.into_inner());
        if !open.contains_key(letter.sink) {
            create_private_dir(dir)?;
            open.insert(letter.sink.to_owned(), OpenLetterFile::open(&current_path(dir, letter.sink))?);
        }
        let Some(current) = open.get_mut(letter.sink) else { return Ok(()) };
        let path = current_path(dir, letter.sink);
        current.lock_at(&path)?;
        let written = self.append(current, &path, &line);
        let unlocked = current.file.unlock();
        written.and(unlocked)
    }

    fn append(&self, current: &mut OpenLetterFile, path: &Path, line: &[u8]) -> io::Result<()> {
        if current.length > 0 && current.length + line.len() as u64 > self.max_file_size {
            current.file.sync_data()?;
            fs::rename(path, files::next_rotated_path(path)?)?;
            current.lock_at(path)?;
        }
        if let Err(error) = current.file.write_all(line) {
            // Remove the partial write, so that the next dead letter starts on its own line.
            let _ = current.file.set_len(current.length);
            return Err(error);
        }
        current.dirty = true;
        if current.synced_at.elapsed() >= SYNC_INTERVAL {
            current.sync().inspect_err(|_| {
                // The caller retries the write.
                let _ = current.file.set_len(current.length);
            })?;
        }
        current.length += line.len() as u64;
        Ok(())
    }

    /// The size of a sink's files in bytes.
    pub fn size(&self, sink: &str) -> u64 {
        let paths = self.dir.as_ref().and_then(|dir| files::files(dir, sink).ok()).unwrap_or_default();
        paths.iter().filter_map(|path| fs::metadata(path).ok()).map(|file| file.len()).sum()
    }

    /// Counts the stored dead letters of all sinks.
    pub fn count(&self) -> io::Result<u64> {
        let Some(dir) = &self.dir else { return Ok(0) };
        let mut letters = 0;
        for sink in files::sinks(dir)? {
            for path in files::files(dir, &sink)? {
                files::for_each_line(&path, |_| letters += 1)?;
            }
        }
        Ok(letters)
    }

    /// Syncs all open files to disk.
    pub fn sync(&self) -> io::Result<()> {
        let mut open = self.open.lock().unwrap_or_else(|e| e.into_inner());
        for current in open.values_mut() {
            current.sync()?;
        }
        Ok(())
    }
}

impl OpenLetterFile {
    /// Locks the file at `path`, reopening it as long as another process has rotated or removed the open one.
    fn lock_at(&mut self, path: &Path) -> io::Result<()> {
        self.file.lock()?;
        while !self.is_at(path) {
            self.sync()?;
            *self = OpenLetterFile::open(path)?;
            self.file.lock()?;
        }
        Ok(())
    }

    fn open(path: &Path) -> io::Result<OpenLetterFile> {
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(path)?;
        let mut length = file.metadata()?.len();
        if length > 0 {
            let mut last = [0];
            file.seek(SeekFrom::Start(length - 1))?;
            file.read_exact(&mut last)?;
            if last != *b"\n" {
                file.write_all(b"\n")?;
                length += 1;
            }
        }
        // Backdated so that the first write is synced immediately.
        let synced_at = Instant::now().checked_sub(SYNC_INTERVAL).unwrap_or_else(Instant::now);
        Ok(OpenLetterFile { file, length, synced_at, dirty: false })
    }

    /// Whether `path` still refers to the open file.
    fn is_at(&self, path: &Path) -> bool {
        match (self.file.metadata(), fs::metadata(path)) {
            (Ok(opened), Ok(at_path)) => Inode::from_metadata(&opened) == Inode::from_metadata(&at_path),
            _ => false,
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.dirty {
            self.file.sync_data()?;
            (self.dirty, self.synced_at) = (false, Instant::now());
        }
        Ok(())
    }
}

/// Encodes a dead letter with the current time, without the trailing newline.
pub fn to_line(letter: &DeadLetter<'_>) -> Vec<u8> {
    let mut line = Vec::with_capacity(letter.body.len() + 256);
    encode(letter, unix_now(), &mut line);
    line.pop();
    line
}

/// Path of a sink's current file. Replaces characters of the sink name that are unsafe in file names.
fn current_path(dir: &Path, sink: &str) -> PathBuf {
    let name: String =
        sink.chars().map(|c| if c.is_alphanumeric() || "-_".contains(c) { c } else { '_' }).collect();
    dir.join(format!("{name}.ndjson"))
}

fn encode(letter: &DeadLetter<'_>, time: Nanos, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"time\":\"");
    TimeWriter::default().write(time, out);
    out.extend_from_slice(b"\",\"sink\":\"");
    escape_into(letter.sink.as_bytes(), out);
    out.extend_from_slice(b"\",\"reason\":\"");
    escape_into(letter.reason.as_bytes(), out);
    out.push(b'"');
    if let Some(status) = letter.status {
        out.extend_from_slice(format!(",\"status\":{status}").as_bytes());
    }
    if let Some(attempts) = letter.attempts {
        out.extend_from_slice(format!(",\"attempts\":{attempts}").as_bytes());
    }
    if let Some(first) = letter.first_seen {
        out.extend_from_slice(b",\"first_seen\":\"");
        TimeWriter::default().write(first, out);
        out.push(b'"');
    }
    if let Some(frame) = &letter.frame {
        encode_frame(frame, letter.body.ends_with(b"\n"), out);
    }
    let body = letter.body.strip_suffix(b"\n").unwrap_or(letter.body);
    match std::str::from_utf8(body) {
        Ok(_) if json::is_object(body) => {
            out.extend_from_slice(b",\"event\":");
            // Raw newlines in JSON only occur as whitespace between tokens, so replacing them is safe.
            out.extend(body.iter().map(|&b| if matches!(b, b'\n' | b'\r') { b' ' } else { b }));
        }
        Ok(_) => {
            out.extend_from_slice(b",\"raw\":\"");
            escape_into(body, out);
            out.push(b'"');
        }
        Err(_) => {
            out.extend_from_slice(b",\"raw_base64\":\"");
            out.extend_from_slice(STANDARD.encode(body).as_bytes());
            out.push(b'"');
        }
    }
    out.extend_from_slice(b"}\n");
}

/// Writes the replay data: `{"time_ns","line","id","group","head_base64","body_base64"}`; the last four are omitted if
/// empty. `line` means that the body ends with a newline. A `group` that contains variable values is written as a list
/// of parts.
fn encode_frame(frame: &LetterFrame<'_>, line: bool, out: &mut Vec<u8>) {
    out.extend_from_slice(format!(",\"frame\":{{\"time_ns\":{},\"line\":{line}", frame.time).as_bytes());
    if let Some(id) = frame.id {
        out.extend_from_slice(format!(",\"id\":\"{id}\"").as_bytes());
    }
    let group = variables::to_parts(frame.group);
    if let [variables::TextPart::Text(group)] = group.as_slice() {
        out.extend_from_slice(b",\"group\":\"");
        escape_into(group.as_bytes(), out);
        out.push(b'"');
    } else if !group.is_empty() {
        out.extend_from_slice(format!(",\"group\":{}", serde_json::json!(group)).as_bytes());
    }
    for (name, bytes) in [("head", Some(frame.header)), ("body", frame.body)] {
        if let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) {
            out.extend_from_slice(format!(",\"{name}_base64\":\"{}\"", STANDARD.encode(bytes)).as_bytes());
        }
    }
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn read(path: &Path) -> Vec<Value> {
        let text = fs::read_to_string(path).unwrap();
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}")))
            .collect()
    }

    #[test]
    fn dead_letter_preserves_every_byte() {
        let dir = tempfile::tempdir().unwrap();
        let letters = DeadLetters::new(Some(dir.path()));
        let bodies: [&[u8]; 4] =
            [b"{\"message\":\"x\",\n \"id\":\"1\"}\n", b"plain \"text\"\x1b", b"caf\xe9\xff", b""];
        for body in bodies {
            letters.write_letter(&DeadLetter::new("elastic", body, "mapping \"conflict\"")).unwrap();
        }
        let all = read(&dir.path().join("dead-letters/elastic.ndjson"));
        assert!(
            all.iter()
                .all(|letter| letter["sink"] == "elastic" && letter["reason"] == "mapping \"conflict\"")
        );
        assert_eq!(all[0]["event"]["id"], "1");
        assert_eq!(all[1]["raw"], "plain \"text\"\x1b");
        assert_eq!(STANDARD.decode(all[2]["raw_base64"].as_str().unwrap()).unwrap(), b"caf\xe9\xff");
        assert_eq!(all[3]["raw"], "");
    }

    #[test]
    fn attempt_details_are_recorded() {
        let mut out = Vec::new();
        let letter = DeadLetter {
            sink: "s",
            body: b"{}",
            reason: "r",
            status: Some(400),
            attempts: Some(3),
            first_seen: Some(0),
            frame: None,
        };
        encode(&letter, 1_000_000_000, &mut out);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "{\"time\":\"1970-01-01T00:00:01.000000000Z\",\"sink\":\"s\",\"reason\":\"r\",\"status\":400,\"attempts\":3,\
             \"first_seen\":\"1970-01-01T00:00:00.000000000Z\",\"event\":{}}\n"
        );
    }

    #[test]
    fn torn_write_does_not_corrupt_the_next_dead_letter() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dead-letters/a_b.ndjson");
        fs::create_dir(dir.path().join("dead-letters")).unwrap();
        fs::write(&path, "{\"torn").unwrap();
        DeadLetters::new(Some(dir.path())).write_letter(&DeadLetter::new("a/b", b"x", "panic")).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!((lines.len(), lines[0]), (2, "{\"torn"));
        assert!(serde_json::from_str::<Value>(lines[1]).is_ok());
    }

    #[test]
    fn files_are_rotated_by_size_and_none_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let letters = DeadLetters { max_file_size: 300, ..DeadLetters::new(Some(dir.path())) };
        for n in 0..10 {
            letters.write_letter(&DeadLetter::new("s", format!("letter {n}").as_bytes(), "no")).unwrap();
        }
        letters.sync().unwrap();
        let directory = dir.path().join("dead-letters");
        let mut all = Vec::new();
        for entry in fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            assert!(fs::metadata(&path).unwrap().len() <= 300);
            all.extend(read(&path));
        }
        assert_eq!(all.len(), 10);
        assert!(directory.join("s.ndjson.2").exists());
    }
}
