//! Ids for the records of a file whose first line has no date, and so may be the first line of another file too.
//!
//! * A record's position hashes its offset, its text and its *lead*: the file's creation time and the text before the
//!   record, as far as that is within the first [`FileLead::MAX_LEN`] bytes.
//! * The position depends neither on later text nor on batch boundaries, so a record that is read again keeps its id.
//! * The lead is limited, so that a reader can start in the middle of a large file.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The checksums of a file's creation time and of its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLead {
    created: u32,
    bytes: u32,
    checksum: u32,
}

impl FileLead {
    /// More than any banner that a program prints before its first line of substance.
    pub const MAX_LEN: usize = 64 * 1024;

    /// The lead of the first record. `created` is 0 on a file system without creation times.
    pub fn new(created: u64) -> FileLead {
        FileLead { created: crc32c::crc32c(&created.to_le_bytes()), bytes: 0, checksum: 0 }
    }

    /// The lead of the same file's first record.
    pub fn at_start(self) -> FileLead {
        FileLead { bytes: 0, checksum: 0, ..self }
    }

    /// The length of the text that it covers.
    pub fn text_len(self) -> usize {
        self.bytes as usize
    }

    /// Whether it covers exactly this text.
    pub fn matches(self, text: &[u8]) -> bool {
        text.len() == self.text_len() && crc32c::crc32c(text) == self.checksum
    }

    /// Whether it has all the text for a record at this offset.
    #[inline]
    pub fn reaches(self, offset: u64) -> bool {
        u64::from(self.bytes) >= offset.min(FileLead::MAX_LEN as u64)
    }

    /// Returns the lead of the record after `text`, which starts at an offset that this lead reaches.
    #[inline]
    pub fn after(self, offset: u64, text: &[u8]) -> FileLead {
        if self.reaches(offset + text.len() as u64) || !self.reaches(offset) {
            return self;
        }

        let (known, offset) = (self.bytes as usize, offset as usize);
        let new = &text[known - offset..text.len().min(FileLead::MAX_LEN - offset)];
        FileLead {
            bytes: (known + new.len()) as u32,
            checksum: crc32c::crc32c_append(self.checksum, new),
            ..self
        }
    }

    /// The position of the line that has this lead, offset and text.
    #[inline]
    pub fn position_of(self, offset: u64, line: &[u8]) -> u64 {
        xxh3_64_with_seed(line, u64::from(self.checksum ^ self.created) << 32 ^ offset)
    }

    /// The position of a record after a further line has joined it.
    pub fn joined_position(record: u64, line: u64) -> u64 {
        xxh3_64_with_seed(&line.to_le_bytes(), record)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lead_does_not_depend_on_where_reads_end(lengths in prop::collection::vec(0..30_000usize, 1..8)) {
            let text = Vec::from_iter((0..lengths.iter().sum()).map(|at: usize| (at % 251) as u8));
            let (mut lead, mut offset) = (FileLead::new(7), 0);
            for length in lengths {
                lead = lead.after(offset as u64, &text[offset..offset + length]);
                offset += length;
            }

            prop_assert_eq!(lead, FileLead::new(7).after(0, &text));
            prop_assert!(lead.matches(&text[..lead.text_len()]));
            prop_assert_ne!(lead, FileLead::new(8).after(0, &text));
        }
    }
}
