//! The checkpointed position of a file reader: which file, and at what offset.
//!
//! * A file is identified by device, inode, creation time and a fingerprint of its first bytes; a copy or a compressed
//!   file by content alone.
//! * Unwritten zeros (holes, preallocation) do not count as content.
//! * The id seed is fixed once the first line exists, and does not change when the file moves.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Deserializer, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::text_file::TextFile;
use super::unwritten_zeros;
use super::{FINGERPRINT_LEN, PRECEDING_LEN};
use crate::base::event::{FileLead, Nanos};
use crate::pipeline::sources::shared::DynDecoder;
use crate::pipeline::sources::shared::decode::{Framing, StreamPositions, hex_seed};
use crate::pipeline::sources::shared::sender::Position;

/// Identifies a file by device, inode and, because inodes are reused, creation time (0 if the file system has none).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FileId {
    pub(super) dev: u64,
    pub(super) inode: u64,
    pub(super) created: u64,
}

impl FileId {
    pub(super) fn from_metadata(metadata: &Metadata) -> FileId {
        FileId { dev: metadata.dev(), inode: metadata.ino(), created: created(metadata).unwrap_or(0) }
    }

    /// The id of the file at `path`, following symlinks.
    pub(super) fn from_path(path: &Path) -> Option<FileId> {
        std::fs::metadata(path).ok().map(|metadata| FileId::from_metadata(&metadata))
    }
}

/// Creation time in Unix nanoseconds, if the file system records it.
pub(super) fn created(metadata: &Metadata) -> Option<u64> {
    metadata.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
}

/// Length and hash of the first bytes of a file's content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    bytes: u16,
    hash: u64,
}

impl Fingerprint {
    /// Fingerprints the start of `head`.
    pub(super) fn from_head(head: &[u8]) -> Fingerprint {
        let head = &head[..head.len().min(FINGERPRINT_LEN)];
        Fingerprint { bytes: head.len() as u16, hash: xxh3_64(head) }
    }

    /// Fingerprints the end of `tail`.
    pub(super) fn from_tail(tail: &[u8]) -> Fingerprint {
        Fingerprint::from_head(&tail[tail.len().saturating_sub(PRECEDING_LEN)..])
    }

    /// Number of bytes covered.
    pub(super) fn len(&self) -> usize {
        usize::from(self.bytes)
    }

    /// Whether `head` starts with the fingerprinted bytes. An empty fingerprint matches everything.
    pub(super) fn is_prefix_of(&self, head: &[u8]) -> bool {
        let bytes = usize::from(self.bytes);
        bytes == 0 || (head.len() >= bytes && xxh3_64(&head[..bytes]) == self.hash)
    }

    /// Whether the content was empty.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether the fingerprint would change if the file grew.
    pub(super) fn may_grow(&self) -> bool {
        usize::from(self.bytes) < FINGERPRINT_LEN
    }
}

/// A position in a file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilePosition {
    /// Path of the active log; rotated files are its siblings.
    #[serde(serialize_with = "Path::serialize", deserialize_with = "deserialize_path")]
    pub(super) path: Arc<Path>,
    pub(super) dev: u64,
    pub(super) inode: u64,
    pub(super) fingerprint: Fingerprint,
    /// Offset in the uncompressed text.
    pub(super) offset: u64,
    /// Fingerprint of the bytes just before `offset`; empty if unknown.
    #[serde(default)]
    pub(super) before: Fingerprint,
    /// File size at the last poll.
    pub(super) size: u64,
    /// The file's modification time just after the read; 0 if unknown.
    #[serde(default)]
    pub(super) modified: Nanos,
    /// Seed of the record ids, saved as 32 hexadecimal digits.
    #[serde(with = "hex_seed")]
    pub(super) seed: u128,
    /// Number of earlier files at this path that would have had the same seed.
    pub(super) generation: u32,
    /// Set if the ids depend on the text, because the seed may be another file's too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lead: Option<FileLead>,
    pub(super) format: Framing,
    /// The line at `offset` was truncated; skip the rest of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) skipping: bool,
    /// The file was fully read, and its container had exited, or else it had left its path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) ended: bool,
    /// Wall-clock time of the read.
    pub(super) at: Nanos,
    /// For a renamed file read alongside its successor: the offset where its own partition starts. The parent partition
    /// reads up to that offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) begun: Option<u64>,
    /// Data from this offset on belongs to another partition: that of the renamed file, or of an export's next part.
    #[serde(skip)]
    pub(super) until: Option<u64>,
    /// The last records read, for resuming through the API if the file is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) streams: Option<Box<StreamPositions>>,
}

impl FilePosition {
    /// The start of an unidentified file of the log at `path`.
    pub(super) fn new(path: Arc<Path>, format: Framing) -> FilePosition {
        FilePosition {
            path,
            dev: 0,
            inode: 0,
            fingerprint: Fingerprint::default(),
            offset: 0,
            before: Fingerprint::default(),
            size: 0,
            modified: 0,
            seed: 0,
            generation: 0,
            lead: None,
            format,
            skipping: false,
            ended: false,
            at: 0,
            begun: None,
            until: None,
            streams: None,
        }
    }

    /// The path of a saved position.
    pub(crate) fn path_of(position: &serde_json::Value) -> Option<PathBuf> {
        serde_json::from_value::<FilePosition>(position.clone()).ok().map(|place| place.path.to_path_buf())
    }

    /// The decoder for a saved position, or `None` if it is not a file position.
    pub(crate) fn decoder_of(position: &serde_json::Value, max_len: usize) -> Option<Arc<dyn DynDecoder>> {
        let place = serde_json::from_value::<FilePosition>(position.clone()).ok()?;
        Some(place.format.decoder(max_len))
    }

    /// Unread bytes after a saved position, as of the last poll.
    pub(crate) fn unread(position: &serde_json::Value) -> u64 {
        let number = |key: &str| position[key].as_u64().unwrap_or(0);
        number("size").saturating_sub(number("offset"))
    }

    /// Serializes the position for the checkpoint.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        serde_json::to_value(self).unwrap_or_default()
    }

    /// The position for a batch, which is serialized only if it is saved.
    pub(super) fn to_lazy(&self) -> Position {
        let position = self.clone();
        Position::new(move || position.to_json())
    }

    /// Whether the file had no complete line, so that no content identifies it.
    pub(super) fn is_before_text(&self) -> bool {
        self.offset == 0 && self.fingerprint.is_empty()
    }

    /// Whether the lead and the bytes just before the offset are unchanged. Not checked for encoded files.
    pub(super) fn preceding_bytes_match(&self, file: &mut TextFile) -> io::Result<bool> {
        if file.needs_decoding() {
            return Ok(true);
        }

        // A job's runs may share their first and last lines, and their length.
        if let Some(lead) = self.lead
            && lead.text_len() > FINGERPRINT_LEN
            && !lead.matches(&file.head(lead.text_len())?)
        {
            return Ok(false);
        }

        let length = self.before.len();
        if length == 0 {
            return Ok(true);
        }
        let mut text = Vec::new();
        file.read_at(self.offset.saturating_sub(length as u64), length, &mut text)?;
        Ok(Fingerprint::from_head(&text) == self.before)
    }

    /// Whether the content known so far, starting with `head`, could also start another log (a banner, a header row).
    /// Content that is long or contains a timestamp counts as unique.
    pub(super) fn is_ambiguous(&self, head: &[u8]) -> bool {
        let read = usize::try_from(self.offset).unwrap_or(usize::MAX);
        let known = read.max(self.fingerprint.len()).min(head.len());
        self.offset <= FINGERPRINT_LEN as u64 && !has_time(&head[..known])
    }

    /// Whether a plain file contains the content read up to the offset.
    pub(super) fn matches_content(&self, file: &mut TextFile) -> io::Result<bool> {
        Ok((self.offset == 0 || file.metadata()?.size() >= self.offset)
            && self.fingerprint.is_prefix_of(&unwritten_zeros::head(file, FINGERPRINT_LEN)?)
            && self.preceding_bytes_match(file)?)
    }

    /// Whether a compressed file, whose content starts with `head`, contains the content read up to the offset.
    pub(super) fn matches_compressed(&self, head: &[u8], file: &mut TextFile) -> io::Result<bool> {
        let is_known = self.offset > 0 && !self.before.is_empty();
        if !is_known || !self.fingerprint.is_prefix_of(head) || self.is_ambiguous(head) {
            return Ok(false);
        }
        let mut text = Vec::new();
        let got = file.read_at(self.offset - self.before.len() as u64, self.before.len(), &mut text);
        Ok(got.is_ok() && Fingerprint::from_head(&text) == self.before)
    }

    /// Whether a file has this position's device and inode. Inodes are reused, so a file known to be created after the
    /// read does not match.
    pub(super) fn is_same_file(&self, metadata: &Metadata) -> bool {
        let is_newer = created(metadata).is_some_and(|created_at| created_at as i64 > self.at && self.at > 0);
        (metadata.dev(), metadata.ino()) == (self.dev, self.inode) && !is_newer
    }
}

/// Whether `text` contains a timestamp: `12:34` or Unix seconds.
pub(super) fn has_time(text: &[u8]) -> bool {
    let is_time_of_day =
        |part: &[u8]| part[2] == b':' && [0, 1, 3, 4].iter().all(|at| part[*at].is_ascii_digit());
    text.windows(5).any(is_time_of_day) || text.windows(10).any(|part| part.iter().all(u8::is_ascii_digit))
}

/// Derives the id seed from a file's identity and first line. That line exists, because only complete lines are
/// delivered.
pub(super) fn file_seed(machine: &str, path: &Path, inode: u64, generation: u32, head: &[u8]) -> u128 {
    let head = &head[..head.len().min(FINGERPRINT_LEN)];
    let line = &head[..memchr::memchr(b'\n', head).map_or(head.len(), |at| at + 1)];
    let mut input = Vec::with_capacity(FINGERPRINT_LEN + 256);
    for part in [b"file1", machine.as_bytes(), path.as_os_str().as_encoded_bytes(), line] {
        input.extend_from_slice(&(part.len() as u64).to_le_bytes());
        input.extend_from_slice(part);
    }
    input.extend_from_slice(&inode.to_le_bytes());
    input.extend_from_slice(&generation.to_le_bytes());
    xxh3_128(&input)
}

/// The id seed for a container's records.
pub(crate) fn container_seed(id: &str) -> u128 {
    xxh3_128(format!("container1\0{id}").as_bytes())
}

fn deserialize_path<'de, D: Deserializer<'de>>(d: D) -> Result<Arc<Path>, D::Error> {
    PathBuf::deserialize(d).map(Arc::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::sources::shared::decode::PrefixLayout;

    #[test]
    fn position_round_trips() {
        let position = FilePosition {
            path: Path::new("/var/log/a.log").into(),
            dev: 1,
            inode: u64::MAX,
            fingerprint: Fingerprint::from_head(b"hello"),
            offset: 7,
            before: Fingerprint::from_tail(b"hello w"),
            size: 9,
            modified: 4,
            seed: 0xffee,
            generation: 2,
            lead: Some(FileLead::new(4)),
            format: Framing::Lines(PrefixLayout::default()),
            skipping: true,
            ended: true,
            at: 5,
            begun: Some(3),
            until: None,
            streams: Some(Box::default()),
        };
        let text = position.to_json().to_string();
        assert_eq!(serde_json::from_str::<FilePosition>(&text).unwrap(), position, "{text}");
    }

    #[test]
    fn growing_file_keeps_its_fingerprint_and_seed() {
        let print = Fingerprint::from_head(b"one\ntw");
        assert!(print.is_prefix_of(b"one\ntwo\n"));
        assert!(!print.is_prefix_of(b"one\nxwo\n"));
        assert!(!print.is_prefix_of(b"one"));
        assert!(Fingerprint::default().is_prefix_of(b"one"));
        let path = Path::new("/a");
        assert_eq!(file_seed("m", path, 1, 0, b"one\ntw"), file_seed("m", path, 1, 0, b"one\ntwo\nthree\n"));
        assert_ne!(file_seed("m", path, 1, 0, b"one\n"), file_seed("m", path, 1, 1, b"one\n"));
        assert_ne!(file_seed("m", path, 1, 0, b"one\n"), file_seed("m", path, 2, 0, b"one\n"));
    }
}
