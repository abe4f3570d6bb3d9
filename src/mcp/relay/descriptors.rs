//! Unbuffered reads and writes on inherited descriptors and on the server's pipes.
//!
//! Inherited descriptors are shared with other processes, so their blocking mode is neither changed nor assumed.

use std::io::{self, PipeReader};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionread};

/// The size of a read: the usual capacity of a pipe.
pub const READ_SIZE: usize = 64 << 10;

/// Reads at least one byte, or returns 0 at the end of the input.
pub fn read(source: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    retry(source, PollFlags::IN, || rustix::io::read(source, &mut *buffer))
}

/// Whether a read would not wait. While another thread reads everything, this shows the end of the input.
pub fn is_readable(source: BorrowedFd<'_>) -> bool {
    poll(&mut [PollFd::new(&source, PollFlags::IN)], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// Writes all bytes.
pub fn write_all(target: BorrowedFd<'_>, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        bytes = &bytes[retry(target, PollFlags::OUT, || rustix::io::write(target, bytes))?..];
    }
    Ok(())
}

fn retry(
    descriptor: BorrowedFd<'_>,
    ready: PollFlags,
    mut attempt: impl FnMut() -> Result<usize, Errno>,
) -> io::Result<usize> {
    loop {
        match attempt() {
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => _ = poll(&mut [PollFd::new(&descriptor, ready)], None),
            done => return Ok(done?),
        }
    }
}

/// An output pipe of the server. It ends with the server, even if a process that the server started keeps it open.
#[derive(Debug)]
pub struct ServerOutput {
    pipe: OwnedFd,
    /// Becomes readable when the server has exited.
    exited: PipeReader,
    /// The unread bytes that the pipe held at the exit.
    remaining: Option<usize>,
}

/// The result of reading a [`ServerOutput`].
#[derive(Debug)]
pub enum ServerRead {
    /// This many bytes.
    Bytes(usize),
    /// Nothing within the timeout.
    Pause,
    /// The server has closed the pipe or exited.
    End,
}

impl ServerOutput {
    /// Wraps a pipe. The other end of `exited` must be closed when the server has exited.
    pub fn new(pipe: OwnedFd, exited: PipeReader) -> ServerOutput {
        ServerOutput { pipe, exited, remaining: None }
    }

    /// Waits for the next bytes.
    pub fn read(&mut self, buffer: &mut [u8], timeout: Option<Duration>) -> ServerRead {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        while self.remaining.is_none() {
            let mut both = [PollFd::new(&self.pipe, PollFlags::IN), PollFd::new(&self.exited, PollFlags::IN)];
            match poll(&mut both, timeout.as_ref()) {
                Err(Errno::INTR) => {}
                Ok(0) => return ServerRead::Pause,
                _ if both[1].revents().is_empty() => break,
                _ => self.remaining = Some(ioctl_fionread(&self.pipe).unwrap_or(0) as usize),
            }
        }
        let limit = self.remaining.unwrap_or(usize::MAX).min(buffer.len());
        match read(self.pipe.as_fd(), &mut buffer[..limit]) {
            Ok(0) | Err(_) => ServerRead::End,
            Ok(length) => {
                self.remaining = self.remaining.map(|remaining| remaining - length);
                ServerRead::Bytes(length)
            }
        }
    }
}
