//! The offset of a line in its file, small enough for the padding of a row.

/// An offset in the uncompressed text of a file, in 48 bits. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(from = "Option<u64>", into = "Option<u64>")]
pub struct FileOffset([u16; 3]);

impl FileOffset {
    /// The offset, if the line has one.
    pub fn get(self) -> Option<u64> {
        self.0.iter().rev().fold(0, |number, part| number << 16 | u64::from(*part)).checked_sub(1)
    }

    /// Wraps an offset below 256 TiB.
    #[inline]
    pub fn new(offset: u64) -> FileOffset {
        FileOffset([0, 16, 32].map(|shift| (offset.wrapping_add(1) >> shift) as u16))
    }
}

impl From<Option<u64>> for FileOffset {
    fn from(offset: Option<u64>) -> FileOffset {
        offset.map(FileOffset::new).unwrap_or_default()
    }
}

impl From<FileOffset> for Option<u64> {
    fn from(offset: FileOffset) -> Option<u64> {
        offset.get()
    }
}
