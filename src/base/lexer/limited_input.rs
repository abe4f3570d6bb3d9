//! Limits what a library may read at a time, where it holds all that it reads.

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};

/// An input that fails once its allowance is used up.
pub struct Limited<'a, R> {
    /// The bytes.
    pub input: R,
    /// How many more may be read. The owner may change it between the library's calls.
    pub allowance: &'a Cell<u64>,
    /// The message of the failure.
    pub refusal: &'static str,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let left = self.allowance.get().checked_sub(length as u64);
        self.allowance.set(left.unwrap_or(0));
        left.map(|_| length).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, self.refusal))
    }
}

impl<R: Seek> Seek for Limited<'_, R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.input.seek(to)
    }
}
