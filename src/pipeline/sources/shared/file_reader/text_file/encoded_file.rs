//! An encoded file (compressed, UTF-16 or a JSON array), and what happens if it changes after it was read.
//!
//! * Lines that are appended in UTF-16 are decoded at once.
//! * After any other change, the file is decoded again once it has stopped changing, or has waited too long for that. Reading
//!   continues at the same offset if the text before it is the same. Otherwise, the file was rewritten.
//! * A file that is damaged, or stays cut, is reported and counted once.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::super::PRECEDING_LEN;
use super::read_full;
use super::text_window::{PackedFile, READ_AHEAD, TextWindow};
use crate::base::telemetry::Progress;

/// A file up to this size is decoded at once, because its text takes less memory than a decoder.
const SMALL_FILE: u64 = 4096;

/// How long a file must be unchanged to have stopped growing.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// A file that keeps growing waits one more second for each this many stored bytes. Decoding it again takes a fraction of that.
const BYTES_PER_WAITED_SECOND: u64 = 1 << 20;

/// How long a followed file must stay cut before it is reported. A copy may stall.
const CUT_REPORT_DELAY: Duration = Duration::from_secs(60);

/// The state of a file on disk at one time.
#[derive(PartialEq)]
struct Version {
    size: u64,
    modified: (i64, i64),
    last_bytes: Vec<u8>,
}

impl Version {
    fn read(file: &File) -> io::Result<Version> {
        let metadata = file.metadata()?;
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        Ok(Version { size: metadata.size(), modified, last_bytes: bytes_before(file, metadata.size())? })
    }

    /// Whether the file still has this version's content at its start.
    fn is_start_of(&self, file: &File) -> io::Result<bool> {
        Ok(bytes_before(file, self.size)? == self.last_bytes)
    }
}

fn bytes_before(file: &File, end: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; end.min(PRECEDING_LEN as u64) as usize];
    let got = read_full(file, end - bytes.len() as u64, &mut bytes)?;
    bytes.truncate(got);
    Ok(bytes)
}

/// How the decoded text relates to the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TextState {
    Current,
    /// The file has changed, and is decoded again once it has settled.
    Outdated {
        since: Instant,
    },
    /// The file no longer has the text that was read.
    Rewritten,
}

pub(super) struct EncodedFile {
    path: PathBuf,
    pub(super) window: TextWindow,
    state: TextState,
    version: Version,
    /// When `version` was first seen.
    seen_at: Instant,
    /// The offset up to which the text was read.
    pub(super) read_to: u64,
    /// Counts the file's damage. It is set only while the file is being read and has not been reported.
    pub(super) progress: Option<Arc<Progress>>,
}

impl EncodedFile {
    pub(super) fn new(source: PackedFile, path: PathBuf) -> io::Result<EncodedFile> {
        Ok(EncodedFile {
            path,
            version: Version::read(&source.file)?,
            window: TextWindow::new(source),
            state: TextState::Current,
            seen_at: Instant::now(),
            read_to: 0,
            progress: None,
        })
    }

    pub(super) fn is_rewritten(&self) -> bool {
        self.state == TextState::Rewritten
    }

    /// Whether the file seems to be being written, so that more text will follow.
    pub(super) fn is_unsettled(&self) -> bool {
        match self.state {
            TextState::Outdated { .. } => true,
            TextState::Rewritten => false,
            TextState::Current if !self.window.has_ended || self.window.can_continue() => false,
            TextState::Current => {
                let has_changed =
                    Version::read(&self.window.source.file).is_ok_and(|now| now != self.version);
                has_changed || self.window.is_cut() && self.seen_at.elapsed() < SETTLE_TIME
            }
        }
    }

    /// Length of the text as far as known.
    pub(super) fn size(&self) -> u64 {
        if self.window.has_ended { self.window.end() } else { self.window.end().max(self.version.size) }
    }

    /// Checks whether a file that was read to its end has changed.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        if !self.window.has_ended || self.is_rewritten() {
            return Ok(());
        }

        let file = &self.window.source.file;
        let version = Version::read(file)?;
        if version != self.version {
            if self.state == TextState::Current {
                if self.window.can_continue() && self.version.is_start_of(file)? {
                    self.window.has_ended = false;
                } else {
                    self.state = TextState::Outdated { since: Instant::now() };
                }
            }
            self.version = version;
            self.seen_at = Instant::now();
        } else if self.state == TextState::Current
            && (!self.window.is_cut() || self.seen_at.elapsed() >= CUT_REPORT_DELAY)
        {
            self.report_damage();
        }

        let longest_wait = SETTLE_TIME + Duration::from_secs(self.version.size / BYTES_PER_WAITED_SECOND);
        if let TextState::Outdated { since } = self.state
            && (self.seen_at.elapsed() >= SETTLE_TIME || since.elapsed() >= longest_wait)
        {
            self.state = self.decode_again()?;
        }
        Ok(())
    }

    /// Decodes the changed file up to the text that was read, and compares the two.
    fn decode_again(&mut self) -> io::Result<TextState> {
        let old = &self.window;
        let mut new = TextWindow::new(old.source.clone());
        let head = new.read(0, old.head.len())?;
        if self.read_to == 0 || !old.head.starts_with(head) {
            return Ok(TextState::Rewritten);
        }

        let last_read = &old.text[..(self.read_to.clamp(old.start, old.end()) - old.start) as usize];
        if new.read(old.start, last_read.len())? == last_read {
            self.window = new;
        } else if new.is_cut() && new.end() < self.read_to {
            // A copy has started again, and is not that far yet.
            self.window.damage = new.damage;
        } else {
            return Ok(TextState::Rewritten);
        }
        Ok(TextState::Current)
    }

    /// Bytes available from `offset`, up to which the text is read; `u64::MAX` while encoded data remains.
    pub(super) fn available(&mut self, offset: u64) -> io::Result<u64> {
        self.read_to = offset;
        if self.is_rewritten() {
            return Ok(0);
        }
        self.window.read(offset, READ_AHEAD)?;
        self.window.text.shrink_to(2 * READ_AHEAD);
        Ok(if self.window.has_ended { self.window.end().saturating_sub(offset) } else { u64::MAX })
    }

    /// The first bytes of the text. The window stays where it is.
    pub(super) fn head(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        if self.window.start > 0 {
            return Ok(TextWindow::new(self.window.source.clone()).read(0, limit)?.to_vec());
        }
        if self.version.size <= SMALL_FILE {
            self.window.read(0, READ_AHEAD)?;
        }
        Ok(self.window.read(0, limit)?.to_vec())
    }

    fn report_damage(&mut self) {
        let Some(cause) = &self.window.damage else { return };
        let Some(progress) = self.progress.take() else { return };
        progress.read.failed.add(1);

        let path = self.path.display();
        match cause.kind() {
            io::ErrorKind::OutOfMemory => tracing::warn!("cannot read {path}: {cause}"),
            io::ErrorKind::UnexpectedEof => tracing::warn!(
                %path,
                "compressed file is incomplete (still being copied, or truncated); it was read up to its last complete line"
            ),
            _ => {
                tracing::warn!(%path, %cause, "compressed file is damaged; reading stops at the damaged data")
            }
        }
    }
}

impl Drop for EncodedFile {
    fn drop(&mut self) {
        if !self.is_rewritten() {
            self.report_damage();
        }
    }
}
