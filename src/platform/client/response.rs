//! Sends one request to a container engine and streams the response: the headers, then a body delimited by chunks, a
//! length or connection close.
//!
//! * The engine writes each log line as its own chunk, waking the reader every time. Reads are therefore large, and at
//!   high volume [`BodyStream::read_coalesced`] polls the socket instead of waiting for readiness.
//! * A truncated body is an error, never a normal end.
//! * An idle response holds no buffers.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::Poll;
use std::time::{Duration, Instant};

use super::chunked::ChunkState;
use super::connect::{BlockingSocket, EngineConnection};

/// Size limit for the status line and headers.
const HEAD: usize = 64 << 10;

const HEADERS: usize = 64;

/// Bytes per socket read.
const PIECE: usize = 64 << 10;

/// Receiving this many bytes within a few milliseconds switches from wakeups to polling.
const FLOOD: usize = 8 << 10;

/// Minimum and maximum poll interval. A poll costs as much as reading tens of lines, so it should find plenty of data,
/// but the writer blocks once the socket is full.
const PAUSE: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(3));

/// Target bytes per poll: two thirds of a unix socket's buffer, in which each write takes about `WRITE_OVERHEAD` extra
/// bytes.
const LOOK: usize = 140 << 10;
const WRITE: usize = 1 << 10;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; PIECE]);
}

/// A response body and its connection.
pub(super) struct BodyStream {
    way: Transport,
    framed: FramedBody,
    /// Body bytes read along with the headers.
    early: Vec<u8>,
    /// Whether recent throughput was high enough for polling.
    pub(super) is_flood: bool,
    /// The current, adaptive poll interval.
    pause: Duration,
}

enum Transport {
    /// Registered with tokio: incoming data wakes the reader.
    Watched(EngineConnection),
    /// Polled periodically.
    Looked(BlockingSocket),
    /// The socket was lost while switching modes or while another thread was reading it.
    Broken,
}

#[derive(Debug)]
struct FramedBody {
    framing: BodyFraming,
    ended: bool,
    /// Chunks so far: each was a write.
    writes: usize,
}

/// How the body is delimited.
#[derive(Debug, PartialEq, Eq)]
enum BodyFraming {
    Chunks(ChunkState),
    Length(u64),
    Connection,
}

/// Sends a GET request. Returns the status and the body stream once the headers have arrived.
pub(super) async fn ask(mut connection: EngineConnection, path: &str) -> io::Result<(u16, BodyStream)> {
    // Engines ignore the host header, but HTTP requires it.
    let question = format!(
        "GET {path} HTTP/1.1\r\nhost: engine\r\nuser-agent: mcpp/{}\r\nconnection: close\r\n\r\n",
        env!("CARGO_PKG_VERSION")
    );
    connection.write_all(question.as_bytes()).await?;
    let mut early = Vec::new();
    loop {
        if read_piece(&mut connection, |piece| early.extend_from_slice(piece)).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if let Some((status, framing, length)) = read_head(&early)? {
            early.drain(..length);
            let framed = FramedBody { ended: framing == BodyFraming::Length(0), framing, writes: 0 };
            let way = Transport::Watched(connection);
            return Ok((status, BodyStream { way, framed, early, is_flood: false, pause: PAUSE.0 }));
        }
        if early.len() > HEAD {
            return Err(garbage(format!("the headers are longer than {HEAD} bytes")));
        }
    }
}

fn garbage(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// Returns the status, body framing and header length, or `None` if the headers are incomplete.
fn read_head(bytes: &[u8]) -> io::Result<Option<(u16, BodyFraming, usize)>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = head.parse(bytes).map_err(garbage)? else { return Ok(None) };
    let status = head.code.unwrap_or_default();
    if status < 200 {
        // Skip the informational response.
        let rest = read_head(&bytes[length..])?;
        return Ok(rest.map(|(status, framing, more)| (status, framing, length + more)));
    }
    if matches!(status, 204 | 304) {
        // These have no body, regardless of `Content-Length`.
        return Ok(Some((status, BodyFraming::Length(0), length)));
    }
    let mut framing = BodyFraming::Connection;
    for header in head.headers.iter() {
        let value = header.value.trim_ascii();
        if header.name.eq_ignore_ascii_case("transfer-encoding") && value.eq_ignore_ascii_case(b"chunked") {
            framing = BodyFraming::Chunks(ChunkState::default());
            break;
        }
        if header.name.eq_ignore_ascii_case("content-length") {
            let length = std::str::from_utf8(value).ok().and_then(|value| value.parse().ok());
            framing = BodyFraming::Length(length.ok_or_else(|| garbage("Content-Length is not a number"))?);
        }
    }
    Ok(Some((status, framing, length)))
}

/// Reads once and passes the data to `on_data`. Returns 0 at EOF. Cancel safe.
async fn read_piece(connection: &mut EngineConnection, mut take: impl FnMut(&[u8])) -> io::Result<usize> {
    poll_fn(|cx| {
        SCRATCH.with_borrow_mut(|scratch| match connection.poll_read(cx, scratch) {
            Poll::Ready(Ok(length)) => {
                take(&scratch[..length]);
                Poll::Ready(Ok(length))
            }
            other => other,
        })
    })
    .await
}

impl FramedBody {
    /// Strips the framing from the newly read bytes in `out[from..]`.
    fn take(&mut self, out: &mut Vec<u8>, from: usize) -> io::Result<()> {
        match &mut self.framing {
            BodyFraming::Chunks(chunks) => {
                self.writes += chunks.take(out, from).map_err(garbage)?;
                self.ended = *chunks == ChunkState::End;
            }
            BodyFraming::Length(left) => {
                let own = (out.len() - from).min(usize::try_from(*left).unwrap_or(usize::MAX));
                out.truncate(from + own);
                *left -= own as u64;
                self.ended = *left == 0;
            }
            BodyFraming::Connection => {}
        }
        Ok(())
    }

    /// Handles EOF; fails if the body is incomplete.
    fn close(&mut self) -> io::Result<()> {
        self.ended |= self.framing == BodyFraming::Connection;
        if self.ended { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
    }

    /// Appends available data to `out`, up to a total of `limit` bytes.
    fn look(&mut self, socket: &mut BlockingSocket, out: &mut Vec<u8>, limit: usize) -> io::Result<()> {
        let before = out.len();
        let open = socket.read(out, limit.saturating_sub(before));
        self.take(out, before)?;
        if open? { Ok(()) } else { self.close() }
    }
}

impl BodyStream {
    /// Waits for data and appends it to `out`. Returns `false` at the end of the body. Cancel safe.
    pub(super) async fn read(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let before = out.len();
        out.append(&mut self.early);
        self.framed.take(out, before)?;
        while out.len() == before {
            if self.framed.ended {
                return Ok(false);
            }
            match &mut self.way {
                Transport::Watched(connection) => {
                    let length = read_piece(connection, |piece| out.extend_from_slice(piece)).await?;
                    self.framed.take(out, before)?;
                    if length == 0 {
                        self.framed.close()?;
                    }
                }
                Transport::Looked(socket) => {
                    self.framed.look(socket, out, before + PIECE)?;
                    if out.len() == before {
                        self.watch()?;
                    }
                }
                Transport::Broken => return Err(ErrorKind::NotConnected.into()),
            }
        }
        self.is_flood |= out.len() - before >= FLOOD;
        Ok(true)
    }

    fn watch(&mut self) -> io::Result<()> {
        self.way = match std::mem::replace(&mut self.way, Transport::Broken) {
            Transport::Looked(socket) => Transport::Watched(socket.into_connection()?),
            other => other,
        };
        Ok(())
    }

    /// Takes the socket for polling, if the volume is high and the connection is not TLS.
    fn unwatch(&mut self) -> io::Result<Option<BlockingSocket>> {
        if !self.is_flood {
            return Ok(None);
        }
        match std::mem::replace(&mut self.way, Transport::Broken) {
            Transport::Watched(connection) => match connection.into_socket() {
                Ok(socket) => socket.map(Some),
                Err(connection) => {
                    self.way = Transport::Watched(connection);
                    Ok(None)
                }
            },
            Transport::Looked(socket) => Ok(Some(socket)),
            Transport::Broken => Err(ErrorKind::NotConnected.into()),
        }
    }

    /// Appends data to `out` until `time` has passed or `out` holds `limit` bytes. Returns `false` at the end of the
    /// body.
    pub(super) async fn gather(
        &mut self,
        out: &mut Vec<u8>,
        limit: usize,
        time: Duration,
    ) -> io::Result<bool> {
        let before = out.len();
        if let Some(socket) = self.unwatch()? {
            self.gather_apart(socket, out, limit, time).await?;
        } else {
            let until = tokio::time::Instant::now() + time;
            while out.len() < limit && !self.framed.ended {
                let Ok(come) = tokio::time::timeout_at(until, self.read(out)).await else { break };
                come?;
            }
        }
        self.is_flood = out.len() - before >= FLOOD;
        Ok(!self.framed.ended)
    }

    /// Polls the socket on a blocking thread: sleeping between polls is cheaper than a wakeup per line.
    async fn gather_apart(
        &mut self,
        mut socket: BlockingSocket,
        out: &mut Vec<u8>,
        limit: usize,
        time: Duration,
    ) -> io::Result<()> {
        let nothing = FramedBody { framing: BodyFraming::Connection, ended: true, writes: 0 };
        let (mut framed, mut text) = (std::mem::replace(&mut self.framed, nothing), std::mem::take(out));
        let mut pause = self.pause;
        let thread = tokio::task::spawn_blocking(move || {
            let begun = Instant::now();
            let mut come = Ok(());
            while come.is_ok() && !framed.ended && text.len() < limit && begun.elapsed() < time {
                std::thread::sleep(pause);
                let (length, writes) = (text.len(), framed.writes);
                come = framed.look(&mut socket, &mut text, limit);
                if text.len() < limit {
                    let found = text.len() - length + (framed.writes - writes) * WRITE;
                    let more = LOOK as f32 / found.max(LOOK / 2) as f32;
                    pause = pause.mul_f32(more).clamp(PAUSE.0, PAUSE.1);
                }
            }
            (socket, framed, text, pause, come)
        });
        let (socket, come);
        (socket, self.framed, *out, self.pause, come) = thread.await?;
        self.way = Transport::Looked(socket);
        come
    }
}

#[cfg(test)]
mod tests;
