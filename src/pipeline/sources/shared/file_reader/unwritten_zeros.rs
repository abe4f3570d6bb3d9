//! Skips unwritten zeros in sparse and preallocated files.
//!
//! * A writer without `O_APPEND` continues at its old offset after truncation, so the text starts after a hole.
//! * A preallocated file ends with zeros until the writer overwrites them.
//! * Short runs of zeros are data. Only a run of [`MIN_RUN`] bytes, or one at either end of the file, counts as
//!   unwritten.

use std::io;

use super::text_file::TextFile;

/// The shortest run of zeros inside the text that counts as unwritten.
const MIN_RUN: usize = 4096;

/// The shortest run at the start of a file: text in a wide encoding may begin with one zero.
const MIN_LEADING_RUN: usize = 16;

/// Bytes read at a time while zeros are skipped.
const READ_SIZE: usize = 256 * 1024;

/// Maximum number of zeros scanned before yielding to other files.
const MAX_SCAN_BYTES: u64 = 64 << 20;

/// Result of scanning past a run of zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterZeros {
    /// Text starts at this offset.
    Text(u64),
    /// Only zeros up to EOF, at this offset.
    End(u64),
    /// Zeros up to this offset; the rest was not searched.
    Zeros(u64),
}

/// Number of leading zeros.
pub(super) fn leading(bytes: &[u8]) -> usize {
    bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len())
}

/// Length of `bytes` without trailing zeros.
pub(super) fn without_trailing(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1)
}

/// Whether a run of zeros at `offset` is unwritten.
pub(super) fn is_unwritten(offset: u64, run: usize) -> bool {
    run >= if offset == 0 { MIN_LEADING_RUN } else { MIN_RUN }
}

/// Offset of the first long run of zeros. Samples only two bytes per minimum run length.
pub(super) fn first_long_run(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at] == 0 {
            let start = without_trailing(&bytes[..at]);
            let end = at + leading(&bytes[at..]);
            if end - start >= MIN_RUN {
                return Some(start);
            }
            at = end;
        }
        at += MIN_RUN / 2;
    }
    None
}

/// Scans past the zeros at `offset`.
pub(super) fn skip(file: &mut TextFile, offset: u64) -> io::Result<AfterZeros> {
    let (mut at, mut searched) = (offset, 0);
    let mut bytes = Vec::new();
    while searched < MAX_SCAN_BYTES {
        at = file.data_after_hole(at).unwrap_or(at);
        let got = file.read_at(at, READ_SIZE, &mut bytes)?;
        if got == 0 {
            return Ok(AfterZeros::End(at));
        }
        let zeros = leading(&bytes);
        at += zeros as u64;
        if zeros < got {
            return Ok(AfterZeros::Text(at));
        }
        searched += got as u64;
    }
    Ok(AfterZeros::Zeros(at))
}

/// The first bytes of the text, without surrounding unwritten zeros.
pub(super) fn head(file: &mut TextFile, limit: usize) -> io::Result<Vec<u8>> {
    // Read extra bytes to see whether trailing zeros are part of a long run.
    let enough = limit + MIN_RUN;
    let mut head = file.head(enough)?;
    if head.first() == Some(&0) && is_unwritten(0, leading(&head)) {
        match skip(file, 0)? {
            AfterZeros::Text(at) => drop(file.read_at(at, enough, &mut head)?),
            AfterZeros::End(_) | AfterZeros::Zeros(_) => head.clear(),
        }
    }
    if head.len() < enough {
        head.truncate(without_trailing(&head));
    }
    head.truncate(first_long_run(&head).unwrap_or(limit).min(limit));
    Ok(head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_runs_of_zeros_end_a_text() {
        let text = |zeros: usize| [b"one\n".as_slice(), &vec![0; zeros], b"two\n"].concat();
        assert_eq!(first_long_run(&text(MIN_RUN - 1)), None);
        for zeros in [MIN_RUN, MIN_RUN + 1, 5 * MIN_RUN] {
            assert_eq!(first_long_run(&text(zeros)), Some(4), "{zeros}");
        }
        assert_eq!(first_long_run(&vec![0; MIN_RUN]), Some(0));
        assert_eq!(first_long_run(b"one"), None);
    }

    #[test]
    fn head_excludes_unwritten_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        for (bytes, text) in [
            ([vec![0; 10_000], b"one\ntwo\n".to_vec()].concat(), "one\ntwo\n"),
            ([b"one\nhal".to_vec(), vec![0; 300_000]].concat(), "one\nhal"),
            ([b"one\n".to_vec(), vec![0; 20]].concat(), "one\n"),
            (vec![0; 3 * READ_SIZE], ""),
            // UTF-16.
            (b"\xfe\xff\0o\0n\0e".to_vec(), "one"),
        ] {
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(head(&mut TextFile::open(&path).unwrap(), 1024).unwrap(), text.as_bytes());
        }
    }
}
