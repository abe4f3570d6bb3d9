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
use super::connect::{EngineConnection, PolledSocket};
use crate::net::tasks;

/// Size limit for the status line and headers.
const MAX_HEADER_BYTES: usize = 64 << 10;

const MAX_HEADERS: usize = 64;

/// Bytes per socket read.
const READ_BYTES: usize = 64 << 10;

/// Receiving this many bytes within a few milliseconds switches from wakeups to polling.
const HIGH_VOLUME_BYTES: usize = 8 << 10;

/// Minimum and maximum poll interval. A poll costs as much as reading tens of lines, so it should find plenty of data,
/// but the writer blocks once the socket is full.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(3));

/// Target bytes per poll: two thirds of a unix socket's buffer, in which each write takes about `WRITE_OVERHEAD` extra
/// bytes.
const POLL_TARGET_BYTES: usize = 140 << 10;
const WRITE_OVERHEAD: usize = 1 << 10;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// A response body and its connection.
pub(super) struct BodyStream {
    transport: Transport,
    framed: FramedBody,
    /// Body bytes read along with the headers.
    buffered: Vec<u8>,
    /// Whether recent throughput was high enough for polling.
    pub(super) is_high_volume: bool,
    /// The current, adaptive poll interval.
    poll_interval: Duration,
}

enum Transport {
    /// Registered with tokio: incoming data wakes the reader.
    Registered(EngineConnection),
    /// Polled periodically.
    Polled(PolledSocket),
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

/// The status line and the headers that describe the engine.
pub(super) struct Head {
    pub(super) status: u16,
    /// `Api-Version`: the engine's newest API version.
    pub(super) api_version: Option<String>,
    /// `Libpod-Api-Version`, which only Podman sends.
    pub(super) podman_version: Option<String>,
    /// `Date`: the engine's clock.
    pub(super) date: Option<String>,
}

/// Sends a GET request. Returns once the headers have arrived.
pub(super) async fn get(mut connection: EngineConnection, path: &str) -> io::Result<(Head, BodyStream)> {
    // Engines ignore the host header, but HTTP requires it.
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: engine\r\nuser-agent: mcpp/{}\r\nconnection: close\r\n\r\n",
        env!("CARGO_PKG_VERSION")
    );
    connection.write_all(request.as_bytes()).await?;
    let mut buffered = Vec::new();
    loop {
        if read_once(&mut connection, |piece| buffered.extend_from_slice(piece)).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if let Some((head, framing, length)) = parse_headers(&buffered)? {
            buffered.drain(..length);
            let framed = FramedBody { ended: framing == BodyFraming::Length(0), framing, writes: 0 };
            let transport = Transport::Registered(connection);
            return Ok((
                head,
                BodyStream {
                    transport,
                    framed,
                    buffered,
                    is_high_volume: false,
                    poll_interval: POLL_INTERVAL.0,
                },
            ));
        }
        if buffered.len() > MAX_HEADER_BYTES {
            return Err(invalid_data(format!("the headers are longer than {MAX_HEADER_BYTES} bytes")));
        }
    }
}

fn invalid_data(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// Returns the head, body framing and header length, or `None` if the headers are incomplete.
fn parse_headers(bytes: &[u8]) -> io::Result<Option<(Head, BodyFraming, usize)>> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = parsed.parse(bytes).map_err(invalid_data)? else {
        return Ok(None);
    };
    let status = parsed.code.unwrap_or_default();
    if status < 200 {
        // Skip the informational response.
        let rest = parse_headers(&bytes[length..])?;
        return Ok(rest.map(|(head, framing, more)| (head, framing, length + more)));
    }
    let text = |name: &str| {
        let header = parsed.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        Some(String::from_utf8_lossy(header.value.trim_ascii()).into_owned())
    };
    let head = Head {
        status,
        api_version: text("api-version"),
        podman_version: text("libpod-api-version"),
        date: text("date"),
    };
    if matches!(status, 204 | 304) {
        // These have no body, regardless of `Content-Length`.
        return Ok(Some((head, BodyFraming::Length(0), length)));
    }
    let mut framing = BodyFraming::Connection;
    for header in parsed.headers.iter() {
        let value = header.value.trim_ascii();
        if header.name.eq_ignore_ascii_case("transfer-encoding") && value.eq_ignore_ascii_case(b"chunked") {
            framing = BodyFraming::Chunks(ChunkState::default());
            break;
        }
        if header.name.eq_ignore_ascii_case("content-length") {
            let length = std::str::from_utf8(value).ok().and_then(|value| value.parse().ok());
            framing =
                BodyFraming::Length(length.ok_or_else(|| invalid_data("Content-Length is not a number"))?);
        }
    }
    Ok(Some((head, framing, length)))
}

/// Reads once and passes the data to `on_data`. Returns 0 at EOF. Cancel safe.
async fn read_once(connection: &mut EngineConnection, mut on_data: impl FnMut(&[u8])) -> io::Result<usize> {
    poll_fn(|cx| {
        SCRATCH.with_borrow_mut(|scratch| match connection.poll_read(cx, scratch) {
            Poll::Ready(Ok(length)) => {
                on_data(&scratch[..length]);
                Poll::Ready(Ok(length))
            }
            other => other,
        })
    })
    .await
}

impl FramedBody {
    /// Strips the framing from the newly read bytes in `out[from..]`.
    fn decode(&mut self, out: &mut Vec<u8>, from: usize) -> io::Result<()> {
        match &mut self.framing {
            BodyFraming::Chunks(chunks) => {
                self.writes += chunks.decode(out, from).map_err(invalid_data)?;
                self.ended = *chunks == ChunkState::End;
            }
            BodyFraming::Length(left) => {
                let data_len = (out.len() - from).min(usize::try_from(*left).unwrap_or(usize::MAX));
                out.truncate(from + data_len);
                *left -= data_len as u64;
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
    fn read_available(
        &mut self,
        socket: &mut PolledSocket,
        out: &mut Vec<u8>,
        limit: usize,
    ) -> io::Result<()> {
        let before = out.len();
        let open = socket.read(out, limit.saturating_sub(before));
        self.decode(out, before)?;
        if open? { Ok(()) } else { self.close() }
    }
}

impl BodyStream {
    /// Waits for data and appends it to `out`. Returns `false` at the end of the body. Cancel safe.
    pub(super) async fn read(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let before = out.len();
        out.append(&mut self.buffered);
        self.framed.decode(out, before)?;
        while out.len() == before {
            if self.framed.ended {
                return Ok(false);
            }
            match &mut self.transport {
                Transport::Registered(connection) => {
                    let length = read_once(connection, |piece| out.extend_from_slice(piece)).await?;
                    self.framed.decode(out, before)?;
                    if length == 0 {
                        self.framed.close()?;
                    }
                }
                Transport::Polled(socket) => {
                    self.framed.read_available(socket, out, before + READ_BYTES)?;
                    if out.len() == before {
                        self.register()?;
                    }
                }
                Transport::Broken => return Err(ErrorKind::NotConnected.into()),
            }
        }
        self.is_high_volume |= out.len() - before >= HIGH_VOLUME_BYTES;
        Ok(true)
    }

    fn register(&mut self) -> io::Result<()> {
        self.transport = match std::mem::replace(&mut self.transport, Transport::Broken) {
            Transport::Polled(socket) => Transport::Registered(socket.into_connection()?),
            other => other,
        };
        Ok(())
    }

    /// Takes the socket for polling, if the volume is high and the connection is not TLS.
    fn deregister(&mut self) -> io::Result<Option<PolledSocket>> {
        if !self.is_high_volume {
            return Ok(None);
        }
        match std::mem::replace(&mut self.transport, Transport::Broken) {
            Transport::Registered(connection) => match connection.into_socket() {
                Ok(socket) => socket.map(Some),
                Err(connection) => {
                    self.transport = Transport::Registered(connection);
                    Ok(None)
                }
            },
            Transport::Polled(socket) => Ok(Some(socket)),
            Transport::Broken => Err(ErrorKind::NotConnected.into()),
        }
    }

    /// Appends data to `out` until `time` has passed or `out` holds `limit` bytes. Returns `false` at the end of the
    /// body.
    pub(super) async fn read_coalesced(
        &mut self,
        out: &mut Vec<u8>,
        limit: usize,
        time: Duration,
    ) -> io::Result<bool> {
        let before = out.len();
        if let Some(socket) = self.deregister()? {
            self.poll_on_thread(socket, out, limit, time).await?;
        } else {
            let until = tokio::time::Instant::now() + time;
            while out.len() < limit && !self.framed.ended {
                let Ok(result) = tokio::time::timeout_at(until, self.read(out)).await else { break };
                result?;
            }
        }
        self.is_high_volume = out.len() - before >= HIGH_VOLUME_BYTES;
        Ok(!self.framed.ended)
    }

    /// Polls the socket on a blocking thread: sleeping between polls is cheaper than a wakeup per line.
    async fn poll_on_thread(
        &mut self,
        mut socket: PolledSocket,
        out: &mut Vec<u8>,
        limit: usize,
        time: Duration,
    ) -> io::Result<()> {
        let placeholder = FramedBody { framing: BodyFraming::Connection, ended: true, writes: 0 };
        let (mut framed, mut text) = (std::mem::replace(&mut self.framed, placeholder), std::mem::take(out));
        let mut pause = self.poll_interval;
        let thread = tasks::spawn_blocking(move || {
            let begun = Instant::now();
            let mut result = Ok(());
            while result.is_ok() && !framed.ended && text.len() < limit && begun.elapsed() < time {
                std::thread::sleep(pause);
                let (length, writes) = (text.len(), framed.writes);
                result = framed.read_available(&mut socket, &mut text, limit);
                if text.len() < limit {
                    let found = text.len() - length + (framed.writes - writes) * WRITE_OVERHEAD;
                    let factor = POLL_TARGET_BYTES as f32 / found.max(POLL_TARGET_BYTES / 2) as f32;
                    pause = pause.mul_f32(factor).clamp(POLL_INTERVAL.0, POLL_INTERVAL.1);
                }
            }
            (socket, framed, text, pause, result)
        });
        let (socket, result);
        (socket, self.framed, *out, self.poll_interval, result) = thread.await?;
        self.transport = Transport::Polled(socket);
        result
    }
}

#[cfg(test)]
mod tests;
