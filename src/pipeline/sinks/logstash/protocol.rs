//! The Beats protocol (Lumberjack), version 2. Numbers have 32 bits and are big-endian.
//!
//! | Frame | Contents |
//! |---|---|
//! | `2W` | The number of events in the window |
//! | `2J` | Sequence number from 1, length, JSON |
//! | `2C` | Length, zlib stream of `2J` frames |
//! | `2A` | From the receiver: the highest sequence number processed; 0 is a keepalive |

use std::io::{self, Write as _};
use std::time::Duration;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The timeout applies to each write of this size, so that a slow link can carry a large window.
const WRITE_BYTES: usize = 64 << 10;

/// Help for a peer that does not speak the protocol.
const WRONG_PEER: &str = "check that the port is a `beats` input and that both sides agree on TLS";

/// Encodes JSON events as one window. Level 0 disables compression.
pub(super) fn encode_window<'a>(events: impl Iterator<Item = &'a [u8]>, level: u32) -> io::Result<Vec<u8>> {
    let (mut frames, mut count) = (Vec::new(), 0);
    for event in events {
        count += 1;
        write_frame(b"2J", &[count, event.len()], event, &mut frames)?;
    }
    if level > 0 {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::new(level));
        encoder.write_all(&frames)?;
        let compressed = encoder.finish()?;
        frames.clear();
        write_frame(b"2C", &[compressed.len()], &compressed, &mut frames)?;
    }
    let mut window = Vec::new();
    write_frame(b"2W", &[count], &frames, &mut window)?;
    Ok(window)
}

fn write_frame(code: &[u8; 2], numbers: &[usize], payload: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    out.extend_from_slice(code);
    for number in numbers {
        out.extend_from_slice(&u32::try_from(*number).map_err(io::Error::other)?.to_be_bytes());
    }
    out.extend_from_slice(payload);
    Ok(())
}

/// Applies a timeout to an operation.
pub(super) async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {timeout:?}"));
    tokio::time::timeout(timeout, work).await.map_err(timed_out)?
}

/// A plain or encrypted stream.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A connection to a receiver.
pub(super) struct BeatsConnection {
    stream: Box<dyn ByteStream>,
    timeout: Duration,
}

impl BeatsConnection {
    pub(super) fn new(stream: impl ByteStream, timeout: Duration) -> BeatsConnection {
        BeatsConnection { stream: Box::new(stream), timeout }
    }

    /// Returns an idle connection unless the receiver has closed it, as Logstash does after a minute.
    pub(super) fn if_open(mut self) -> Option<BeatsConnection> {
        self.stream.read_u8().now_or_never().is_none().then_some(self)
    }

    /// Writes a window of `count` events and reads acks until `acked` reaches that number.
    pub(super) async fn exchange(
        &mut self,
        window: &[u8],
        count: usize,
        acked: &mut usize,
    ) -> io::Result<()> {
        for part in window.chunks(WRITE_BYTES) {
            within(self.timeout, self.stream.write_all(part)).await?;
        }
        within(self.timeout, self.stream.flush()).await?;
        while *acked < count {
            let sequence = self.read_ack().await?;
            if sequence > count {
                return Err(io::Error::other(format!("ack {sequence} exceeds the window of {count} events")));
            }
            *acked = sequence.max(*acked);
        }
        Ok(())
    }

    async fn read_ack(&mut self) -> io::Result<usize> {
        let mut frame = [0; 6];
        within(self.timeout, self.stream.read_exact(&mut frame)).await.map_err(|error| {
            match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::other(format!(
                    "connection closed before the ack; if this repeats, {WRONG_PEER}"
                )),
                _ => error,
            }
        })?;
        match frame {
            [b'2', b'A', sequence @ ..] => Ok(u32::from_be_bytes(sequence) as usize),
            _ => Err(io::Error::other(format!("the response is not an ack; {WRONG_PEER}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_valid_acks_count() {
        for (reply, expected, error) in [
            (&b"2A\0\0\0\x002A\0\0\0\x022A\0\0\0\x03"[..], 3, None),
            (&b"2A\0\0\0\x022A\0\0\0\0"[..], 2, Some("no response within")),
            (&b"2A\0\0\0\x04"[..], 0, Some("ack 4 exceeds")),
            (&b"HTTP/1.1 400"[..], 0, Some("the response is not an ack")),
        ] {
            let (client, mut server) = tokio::io::duplex(64);
            server.write_all(reply).await.unwrap();
            let mut acked = 0;
            let result =
                BeatsConnection::new(client, Duration::from_millis(1)).exchange(b"x", 3, &mut acked).await;
            assert_eq!(acked, expected);
            match error {
                Some(start) => assert!(result.unwrap_err().to_string().starts_with(start)),
                None => result.unwrap(),
            }
        }
    }

    #[tokio::test]
    async fn closed_connection_is_not_reused() {
        let (client, server) = tokio::io::duplex(64);
        let connection = BeatsConnection::new(client, Duration::MAX).if_open().unwrap();
        drop(server);
        assert!(connection.if_open().is_none());
    }
}
