//! Walks a tar archive in bounded memory. The library holds a member's long name and extended header whole, at any size that they claim.

use std::cell::Cell;
use std::io::{self, BufRead, Read};

use super::limited_input::Limited;

/// The most that may stand between the data of two members.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// Visits the members up to the first empty block. Stops if `visit` returns `false`, and then returns `false` too.
pub fn for_each_member<R: Read>(
    input: R,
    mut visit: impl FnMut(&mut tar::Entry<'_, Limited<'_, R>>) -> io::Result<bool>,
) -> io::Result<bool> {
    let allowance = Cell::new(MAX_HEADER_BYTES);
    let mut archive = tar::Archive::new(Limited {
        input,
        allowance: &allowance,
        refusal: "an entry's header exceeds 1 MiB",
    });
    for member in archive.entries()? {
        let mut member = member?;
        allowance.set(u64::MAX);
        if !visit(&mut member)? {
            return Ok(false);
        }

        // The library skips what `visit` has left unread.
        let unread = member.size().saturating_sub(u64::MAX - allowance.get());
        let unread = if member.header().entry_type().is_gnu_sparse() { 0 } else { unread };
        allowance.set(unread.saturating_add(MAX_HEADER_BYTES));
    }
    Ok(true)
}

/// Skips the zeros after an archive, and returns whether another one follows.
pub fn skip_padding(input: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let bytes = input.fill_buf()?;
        let (length, zeros) = (bytes.len(), bytes.iter().take_while(|byte| **byte == 0).count());
        input.consume(zeros);
        if length == 0 || zeros < length {
            return Ok(length > 0);
        }
    }
}
