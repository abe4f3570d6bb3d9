//! Serves one client.
//!
//! * Small messages that arrive together go to the lanes together.
//! * Only a few connections at a time may hold a large or compressed message. The others wait, and their senders with them.
//! * A connection that ends, for whatever reason, first passes on the complete messages that it has received.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::decoder::Lines;
use super::handshake::Handshake;
use super::message::{Converter, Message};
use super::msgpack::{Framer, Token, encode};
use crate::checkpoint::AckNotifier;
use crate::config::renewal::Renewable;
use crate::input::Shutdown;
use crate::input::receiver::{ContentEncoding, Intake, Refusal};
use crate::net::http_server::{stopped, tune};
use crate::telemetry::receive_counters::RECEIVE;

/// The size up to which a message needs no permit. It is also the size of a read.
const SMALL_MESSAGE: usize = 32 << 10;

/// Number of larger messages that are held at once.
const MAX_LARGE_MESSAGES: usize = 4;

/// At shutdown, how long a connection reads on, for the messages that are already on their way.
const DRAIN_TIME: Duration = Duration::from_millis(250);

/// How much longer it reads if it has a backlog.
const MAX_DRAIN_DELAY: Duration = Duration::from_secs(2);

/// The settings of the source that connections need.
pub(super) struct ConnectionSettings {
    pub tls: Option<TlsAcceptor>,
    pub shared_key: Renewable<Option<String>>,
    pub max_body: usize,
    pub max_line_bytes: usize,
    pub timeout: Duration,
}

/// State shared by all connections.
pub(super) struct Server {
    settings: ConnectionSettings,
    pub intake: Intake,
    large_messages: Semaphore,
}

impl Server {
    pub fn new(settings: ConnectionSettings, intake: Intake) -> Server {
        Server { settings, intake, large_messages: Semaphore::new(MAX_LARGE_MESSAGES) }
    }

    /// Serves a client until it leaves, fails or the source stops.
    pub async fn serve(self: Arc<Self>, mut socket: TcpStream, peer: SocketAddr, mut shutdown: Shutdown) {
        tune(&socket);
        // Docker's driver never reads, so after an ordinary close its next write succeeds and is lost. After a reset
        // that write fails and is repeated. The option is set at once so that it also covers a kill.
        let _ = set_socket_linger(&socket, Some(Duration::ZERO));
        let stream = &mut socket;
        let ended = match &self.settings.tls {
            None => Connection::new(&self, stream, peer, shutdown.clone()).run().await,
            Some(tls) => tokio::select! {
                accepted = timeout(self.settings.timeout, tls.accept(stream)) => match accepted {
                    Ok(Ok(stream)) => Connection::new(&self, stream, peer, shutdown.clone()).run().await,
                    // Health checks connect and leave.
                    Ok(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(()),
                    Ok(Err(error)) => Err(Refusal::unreadable(format!("{error}; check the sender's TLS settings"))),
                    Err(_) => Err(timed_out()),
                },
                () = stopped(&mut shutdown) => Ok(()),
            },
        };
        if !*shutdown.borrow() {
            // A reset could discard the last answer.
            let _ = set_socket_linger(&socket, None);
        }
        if let Err(refusal) = ended {
            refusal.count();
            tracing::warn!("closed the connection from {}: {}", peer.ip(), refusal.message);
        }
    }
}

fn timed_out() -> Refusal {
    Refusal::new(StatusCode::REQUEST_TIMEOUT, "a message took longer than `timeout` to arrive")
}

struct Connection<'a, S> {
    server: &'a Server,
    stream: S,
    peer: SocketAddr,
    shutdown: Shutdown,
    /// When reading ends, once the source is stopping.
    drain_until: Option<Instant>,
    /// Received bytes, of which those before `start` are used.
    buffer: Vec<u8>,
    start: usize,
    framer: Framer,
    permit: Option<SemaphorePermit<'a>>,
    converter: Converter,
    /// Converted lines that are not sent yet, and their tag.
    lines: Lines,
    tag: Vec<u8>,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Connection<'a, S> {
    fn new(server: &'a Server, stream: S, peer: SocketAddr, shutdown: Shutdown) -> Self {
        Connection {
            server,
            stream,
            peer,
            shutdown,
            drain_until: None,
            buffer: Vec::new(),
            start: 0,
            framer: Framer::default(),
            permit: None,
            converter: Converter::new(server.settings.max_body, server.settings.max_line_bytes),
            lines: Lines::default(),
            tag: Vec::new(),
        }
    }

    async fn run(mut self) -> Result<(), Refusal> {
        let ended = self.receive().await;
        self.converter.finish(&mut self.lines);
        ended.and(self.send(None, None).await)
    }

    async fn receive(&mut self) -> Result<(), Refusal> {
        if let Some(key) = &*self.server.settings.shared_key.current()
            && !timeout(self.server.settings.timeout, self.authenticate(key))
                .await
                .map_err(|_| timed_out())??
        {
            return Ok(());
        }
        while let Some(length) = self.next_message(self.server.settings.max_body).await? {
            // Taken out, so that the message can borrow it while lines are sent.
            let buffer = std::mem::take(&mut self.buffer);
            self.start += length;
            let sent = self.handle(&buffer[self.start - length..self.start]).await?;
            self.buffer = buffer;
            if self.permit.is_some() {
                self.send(None, None).await?;
                self.buffer = self.buffer[std::mem::take(&mut self.start)..].to_vec();
                self.permit = None;
            }
            if let Some(PendingAck { answer, delivered, deadline }) = sent {
                if timeout_at(deadline, delivered).await != Ok(Ok(true)) {
                    return Err(unconfirmed());
                }
                self.write(&answer).await?;
            }
        }
        Ok(())
    }

    /// Returns `false` if the client left without a word.
    async fn authenticate(&mut self, key: &str) -> Result<bool, Refusal> {
        let refused = |message| Refusal::new(StatusCode::UNAUTHORIZED, message);
        let handshake = Handshake::new(key).ok_or_else(|| refused("the system has no random numbers"))?;
        if self.write(&handshake.helo()).await.is_err() {
            return Ok(false);
        }
        let without_key = || refused("it does not have the `shared_key`");
        let length = match self.next_message(SMALL_MESSAGE).await {
            Ok(Some(length)) => length,
            Ok(None) => return Ok(false),
            // A client that expects no handshake starts with its events.
            Err(refusal) if refusal.status == StatusCode::PAYLOAD_TOO_LARGE => return Err(without_key()),
            Err(refusal) => return Err(refusal),
        };
        let (pong, is_known) = handshake.pong(&self.buffer[self.start..][..length]);
        self.start += length;
        let written = self.write(&pong).await;
        if is_known { written.map(|()| true) } else { Err(without_key()) }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        let writing = async { self.stream.write_all(bytes).await.and(self.stream.flush().await) };
        let written = timeout(self.server.settings.timeout, writing).await;
        written.ok().and_then(Result::ok).ok_or_else(|| Refusal::unavailable("it does not read the answer"))
    }

    async fn acquire_permit(&mut self) {
        if self.permit.is_none() {
            self.permit = self.server.large_messages.acquire().await.ok();
        }
    }

    /// Reads until a message is complete, and returns its length. `None` at the end of the connection.
    async fn next_message(&mut self, limit: usize) -> Result<Option<usize>, Refusal> {
        let mut deadline = None;
        loop {
            let unused = &self.buffer[self.start..];
            unused.first().map_or(Ok(()), |first| Message::check_start(*first))?;
            match self.framer.length(unused) {
                Some(length) if length <= limit => return Ok(Some(length)),
                _ if unused.len() > limit => return Err(Refusal::too_large(limit)),
                _ => {}
            }
            self.buffer.drain(..std::mem::take(&mut self.start));
            self.send(None, None).await?;
            if self.buffer.len() > SMALL_MESSAGE && self.permit.is_none() {
                self.acquire_permit().await;
                deadline = None;
            }
            if !self.buffer.is_empty() {
                deadline.get_or_insert_with(|| Instant::now() + self.server.settings.timeout);
            }
            if self.read(deadline).await? == 0 {
                let is_cut = !self.buffer.is_empty();
                return if is_cut {
                    Err(Refusal::unreadable("it ended in the middle of a message"))
                } else {
                    Ok(None)
                };
            }
        }
    }

    /// Returns the number of new bytes; 0 if the client has left or the source has stopped.
    async fn read(&mut self, deadline: Option<Instant>) -> Result<usize, Refusal> {
        self.buffer.reserve(SMALL_MESSAGE);
        let mut piece = (&mut self.stream).take(SMALL_MESSAGE as u64);
        if self.drain_until.is_none() {
            tokio::select! {
                biased;
                () = stopped(&mut self.shutdown) => {}
                read = piece.read_buf(&mut self.buffer) => return Ok(read.unwrap_or(0)),
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Err(timed_out()),
            }
        }
        let until = *self.drain_until.get_or_insert_with(|| Instant::now() + DRAIN_TIME);
        // Bytes that are ready are read after that time too, but a busy client always has more.
        if Instant::now() > until + MAX_DRAIN_DELAY {
            return Ok(0);
        }
        Ok(timeout_at(until, piece.read_buf(&mut self.buffer)).await.map_or(0, |read| read.unwrap_or(0)))
    }

    /// Converts a message. If it asks for an ack, also sends its lines.
    async fn handle(&mut self, bytes: &[u8]) -> Result<Option<PendingAck>, Refusal> {
        let Some(message) = Message::parse(bytes)? else { return Ok(None) };
        RECEIVE.requests.add(1);
        if message.chunk.is_some() || message.tag != self.tag {
            self.send(None, None).await?;
            message.tag.clone_into(&mut self.tag);
        }
        if message.encoding != ContentEncoding::None {
            self.acquire_permit().await;
        }
        let converted = self.converter.convert(&message, &mut self.lines);
        let Some(chunk) = message.chunk else { return converted.map(|()| None) };
        // The client sends the whole chunk again.
        converted.inspect_err(|_| self.lines = Lines::default())?;
        let ((notifier, delivered), deadline) =
            (AckNotifier::new(), Instant::now() + self.server.settings.timeout);
        timeout_at(deadline, self.send(Some(chunk), Some(notifier))).await.map_err(|_| unconfirmed())??;
        let answer = encode(&[Token::Map(1), Token::Bytes(b"ack"), Token::Bytes(chunk)]);
        Ok(Some(PendingAck { answer, delivered, deadline }))
    }

    /// Sends the converted lines to the lanes.
    async fn send(&mut self, chunk: Option<&[u8]>, notifier: Option<AckNotifier>) -> Result<(), Refusal> {
        let lines = std::mem::take(&mut self.lines);
        if lines.events == 0 && notifier.is_none() {
            return Ok(());
        }
        let client = [self.peer.ip().to_string().as_bytes(), &self.tag].concat();
        // Fluent Bit's chunk id is a hash of the entries, which two tags may share.
        let key = chunk.map(|chunk| [&self.tag[..], b"\0", chunk].concat());
        if !self.server.intake.send(&client, key.as_deref(), &lines.bytes, notifier).await {
            return Err(Refusal::unavailable("the pipeline has ended"));
        }
        RECEIVE.events.add(lines.events);
        Ok(())
    }
}

/// The ack of a chunk whose lines are in the lanes.
struct PendingAck {
    answer: Vec<u8>,
    delivered: tokio::sync::oneshot::Receiver<bool>,
    deadline: Instant,
}

fn unconfirmed() -> Refusal {
    Refusal::unavailable("its chunk was not delivered within `timeout`, so it has to send it again")
}
