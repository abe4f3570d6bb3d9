//! Reads one client's messages, and passes on their lines.
//!
//! * Small messages that arrive together go to the lanes together.
//! * A message beyond a small size takes its bytes from a shared pool. If that is used up, it needs one of a few permits, and its sender
//!   waits. A connection that has either and stalls ends as soon as another one waits.
//! * Acks leave in the order of their messages, also while the connection reads or waits.
//! * A connection that ends, for whatever reason, first passes on the complete messages that it has received.
//! * At a stop, it reads at least the bytes that the kernel has accepted until then.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_rustls::server::TlsStream;

use super::intake::Intake;
use super::refusal::Refusal;
use super::relayed_lines::Lines;
use crate::base::net::http_server::stopped;
use crate::base::telemetry::Progress;
use crate::base::telemetry::read_counters::GapCause;
use crate::pipeline::sources::shared::Shutdown;
use crate::pipeline::sources::shared::last_read::{LastRead, UnreadText};

/// The size up to which a message needs no permit. It is also the size of a read.
pub(crate) const SMALL_MESSAGE: usize = 32 << 10;

/// At shutdown, how long a connection reads on, for the messages that are already on their way.
pub(crate) const DRAIN_TIME: Duration = Duration::from_millis(250);

/// How long it reads at least if it has a backlog.
const MAX_DRAIN_DELAY: Duration = Duration::from_secs(2);

/// A Beat gives up after 30 seconds of silence.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The messages of one client that may wait for their acks. Filebeat sends two ahead by default.
const MAX_PENDING_ACKS: usize = 16;

/// Finds the end of a protocol's messages.
pub(crate) trait Framing: Send {
    /// The length of the message at the start of `bytes`, once it is complete. Until then, each call gets the same bytes and more.
    fn message_len(&mut self, bytes: &[u8]) -> Result<Option<usize>, Refusal>;
}

/// A socket, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    /// The bytes that wait in the kernel.
    fn unread_bytes(&self) -> u64;
}

impl Stream for TcpStream {
    fn unread_bytes(&self) -> u64 {
        rustix::io::ioctl_fionread(self).unwrap_or(0)
    }
}

impl Stream for TlsStream<&mut TcpStream> {
    fn unread_bytes(&self) -> u64 {
        self.get_ref().0.unread_bytes()
    }
}

/// What the connections of one server share.
pub(crate) struct Shared {
    pub intake: Intake,
    /// The largest message, in bytes.
    pub max_body: usize,
    /// How long a message may take to arrive.
    pub timeout: Duration,
    pub shutdown: Shutdown,
    pub progress: Arc<Progress>,
    pub(super) last_read: Arc<LastRead>,
    /// A permit for each byte.
    pub(super) pool: Semaphore,
    pub(super) large_messages: Semaphore,
    /// The connections that wait for either.
    pub(super) waiting: AtomicUsize,
}

impl Shared {
    /// Whether a reader that has noticed the stop at `began` must leave its backlog.
    pub fn is_drain_over(&self, began: Instant) -> bool {
        began.elapsed() > MAX_DRAIN_DELAY && self.last_read.is_over(&self.shutdown)
    }

    /// Reports that backlog, if its sender will not repeat it.
    pub fn report_abandoned(&self, sender: &str) {
        self.progress.read.record_gap(GapCause::Overflow, sender);
        tracing::warn!("the stop leaves messages from {sender} unread, and they are lost; raise `shutdown`");
    }
}

/// A complete message. It has the connection's buffer until [`Connection::release`].
pub(crate) struct Received {
    buffer: Vec<u8>,
    range: Range<usize>,
}

impl Received {
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[self.range.clone()]
    }
}

/// How far a connection reads after the shutdown signal.
struct Drain {
    began: Instant,
    /// From then on, it ends as soon as the kernel has no bytes.
    until: Instant,
    /// The rest of the bytes that the kernel had at the beginning. They are read however long that takes.
    owed_bytes: u64,
}

/// The answer to a message whose lines are in the lanes.
struct PendingAck {
    answer: Vec<u8>,
    delivered: oneshot::Receiver<bool>,
}

/// Waits until the oldest message is delivered, and returns its answer. Cancel safe.
async fn next_ack(pending: &mut VecDeque<PendingAck>) -> Result<Vec<u8>, Refusal> {
    let Some(oldest) = pending.front_mut() else { return std::future::pending().await };
    let is_delivered = (&mut oldest.delivered).await == Ok(true);
    let answer = pending.pop_front().map(|ack| ack.answer);
    if !is_delivered {
        // The client would take a later ack for this one.
        pending.clear();
        return Err(unconfirmed());
    }
    Ok(answer.unwrap_or_default())
}

fn unconfirmed() -> Refusal {
    Refusal::unavailable("its batch was not delivered, so it has to send it again")
}

/// A right to hold memory.
enum Room<'a> {
    /// Of [`Shared::pool`].
    Share(SemaphorePermit<'a>),
    /// Of [`Shared::large_messages`].
    Permit(SemaphorePermit<'a>),
}

/// One client.
pub(crate) struct Connection<'a> {
    pub server: &'a Shared,
    pub peer: IpAddr,
    /// Converted lines that need no ack. They are sent before the next read.
    pub lines: Lines,
    /// Lines with one tag from one address keep their order.
    pub tag: Vec<u8>,
    /// Whether a stop has ended the connection while it had more to read.
    pub is_abandoned: bool,
    /// Whether the client keeps a message until its ack.
    pub expects_acks: bool,
    /// The answer that makes the client wait instead of sending again, if its protocol has one.
    pub keepalive: Vec<u8>,
    stream: &'a mut dyn Stream,
    shutdown: Shutdown,
    drain: Option<Drain>,
    /// Received bytes, of which those before `start` are used.
    buffer: Vec<u8>,
    start: usize,
    /// Its bytes of [`Shared::pool`].
    share: Option<SemaphorePermit<'a>>,
    permit: Option<SemaphorePermit<'a>>,
    pending_acks: VecDeque<PendingAck>,
}

impl<'a> Connection<'a> {
    pub(super) fn new(server: &'a Shared, stream: &'a mut dyn Stream, peer: IpAddr) -> Self {
        Connection {
            server,
            peer,
            lines: Lines::default(),
            tag: Vec::new(),
            is_abandoned: false,
            expects_acks: false,
            keepalive: Vec::new(),
            stream,
            shutdown: server.shutdown.clone(),
            drain: None,
            buffer: Vec::new(),
            start: 0,
            share: None,
            permit: None,
            pending_acks: VecDeque::new(),
        }
    }

    /// Reads until a message is complete. `None` if the client has left, or the source has stopped.
    pub async fn next_message(
        &mut self,
        framing: &mut dyn Framing,
        limit: usize,
    ) -> Result<Option<Received>, Refusal> {
        let mut deadline = None;
        loop {
            match framing.message_len(self.unfinished())? {
                Some(length) if length <= limit => {
                    let range = self.start..self.start + length;
                    self.start = 0;
                    return Ok(Some(Received { buffer: std::mem::take(&mut self.buffer), range }));
                }
                _ if self.unfinished().len() > limit => return Err(Refusal::too_large(limit)),
                _ => {}
            }

            self.buffer.drain(..std::mem::take(&mut self.start));
            self.send_lines().await?;
            let had_permit = self.permit.is_some();
            self.reserve(self.buffer.len()).await?;
            if self.permit.is_some() && !had_permit {
                deadline = None;
            }
            if !self.buffer.is_empty() {
                deadline.get_or_insert_with(|| Instant::now() + self.server.timeout);
            }

            if self.read(deadline).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Takes the buffer back from a message that has been converted.
    pub fn take_buffer(&mut self, message: Received) {
        self.buffer = message.buffer;
        self.start = message.range.end;
    }

    /// Like [`Connection::take_buffer`], and gives up the right to hold much memory.
    pub async fn release(&mut self, message: Received) -> Result<(), Refusal> {
        self.take_buffer(message);
        if self.permit.is_some() || self.share.is_some() {
            self.send_lines().await?;
            self.buffer = self.take_unfinished();
            self.share = None;
            self.permit = None;
        }
        Ok(())
    }

    pub(super) fn unfinished(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// Removes the bytes after the last complete message.
    pub fn take_unfinished(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffer)[std::mem::take(&mut self.start)..].to_vec()
    }

    /// Sends an answer.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        let writing = async { self.stream.write_all(bytes).await.and(self.stream.flush().await) };
        let written = timeout(self.server.timeout, writing).await;
        written.ok().and_then(Result::ok).ok_or_else(|| Refusal::unavailable("it does not read the answer"))
    }

    /// Waits for the right to hold this many bytes, which lasts until [`Connection::release`].
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), Refusal> {
        let held = SMALL_MESSAGE + self.share.as_ref().map_or(0, SemaphorePermit::num_permits);
        if bytes <= held || self.permit.is_some() {
            return Ok(());
        }

        let more = u32::try_from((bytes - held).next_multiple_of(SMALL_MESSAGE)).unwrap_or(u32::MAX);
        let server = self.server;
        let room = match server.pool.try_acquire_many(more) {
            Ok(share) => Room::Share(share),
            Err(_) => {
                self.wait_for_room(async {
                    tokio::select! {
                        permit = server.large_messages.acquire() => permit.map(Room::Permit),
                        share = server.pool.acquire_many(more) => share.map(Room::Share),
                    }
                })
                .await?
            }
        };
        match (room, &mut self.share) {
            (Room::Permit(permit), _) => self.permit = Some(permit),
            (Room::Share(more), Some(share)) => share.merge(more),
            (Room::Share(share), None) => self.share = Some(share),
        }
        Ok(())
    }

    /// Like [`Connection::reserve`], for a message of any allowed size.
    pub async fn acquire_permit(&mut self) -> Result<(), Refusal> {
        if self.permit.is_none() {
            let server = self.server;
            self.permit = Some(self.wait_for_room(server.large_messages.acquire()).await?);
        }
        Ok(())
    }

    async fn wait_for_room<T>(
        &mut self,
        acquiring: impl Future<Output = Result<T, AcquireError>>,
    ) -> Result<T, Refusal> {
        let mut acquiring = std::pin::pin!(acquiring);
        self.server.waiting.fetch_add(1, Ordering::Relaxed);
        let acquired = loop {
            if let Some(acquired) = self.answer_during(&mut acquiring).await.transpose() {
                break acquired;
            }
        };
        self.server.waiting.fetch_sub(1, Ordering::Relaxed);
        Ok(acquired?.expect("the semaphores are never closed"))
    }

    /// Sends `answer` once `delivered` says so, and after the earlier answers. Waits if there are too many of those.
    pub async fn queue_ack(
        &mut self,
        answer: Vec<u8>,
        delivered: oneshot::Receiver<bool>,
    ) -> Result<(), Refusal> {
        self.pending_acks.push_back(PendingAck { answer, delivered });
        self.settle_acks(MAX_PENDING_ACKS).await
    }

    /// Waits until at most `left` acks are pending, or the source stops.
    pub async fn settle_acks(&mut self, left: usize) -> Result<(), Refusal> {
        while self.pending_acks.len() > left {
            let is_last_wait = *self.shutdown.borrow();
            let before = self.pending_acks.len();
            self.answer_during(std::future::pending::<()>()).await?;
            if is_last_wait && self.pending_acks.len() == before {
                return Err(unconfirmed());
            }
        }
        Ok(())
    }

    /// Sends acks and keepalives until `work` is done, or the source stops.
    pub async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Refusal> {
        let mut work = std::pin::pin!(work);
        loop {
            let is_last_wait = *self.shutdown.borrow();
            let before = self.pending_acks.len();
            if let Some(result) = self.answer_during(&mut work).await? {
                return Ok(result);
            }
            if is_last_wait && self.pending_acks.len() == before {
                return Err(unconfirmed());
            }
        }
    }

    /// Runs `work` until it is done, or until an ack or a keepalive is due and has been sent.
    async fn answer_during<T>(&mut self, work: impl Future<Output = T>) -> Result<Option<T>, Refusal> {
        tokio::select! {
            biased;
            answer = next_ack(&mut self.pending_acks) => self.write(&answer?).await?,
            result = work => return Ok(Some(result)),
            () = sleep(KEEPALIVE_INTERVAL) => self.write_keepalive().await?,
        }
        Ok(None)
    }

    /// Asks the client to wait.
    pub async fn write_keepalive(&mut self) -> Result<(), Refusal> {
        let keepalive = self.keepalive.clone();
        if keepalive.is_empty() { Ok(()) } else { self.write(&keepalive).await }
    }

    /// Returns the number of new bytes; 0 if the client has left or the source has stopped.
    async fn read(&mut self, deadline: Option<Instant>) -> Result<usize, Refusal> {
        self.buffer.reserve(SMALL_MESSAGE);
        while self.drain.is_none() {
            let has_ack = !self.pending_acks.is_empty();
            let has_room = self.permit.is_some() || self.share.is_some();
            let mut piece = (&mut self.stream).take(SMALL_MESSAGE as u64);
            tokio::select! {
                biased;
                answer = next_ack(&mut self.pending_acks) => self.write(&answer?).await?,
                () = stopped(&mut self.shutdown) => break,
                read = piece.read_buf(&mut self.buffer) => return Ok(read.unwrap_or(0)),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Err(Refusal::timed_out()),
                () = sleep(KEEPALIVE_INTERVAL), if has_ack || has_room => {
                    if has_room && self.server.waiting.load(Ordering::Relaxed) > 0 {
                        return Err(Refusal::busy("it has stalled inside a large message, and other clients wait"));
                    }
                    if has_ack {
                        self.write_keepalive().await?;
                    }
                }
            }
        }
        Ok(self.read_at_stop().await)
    }

    async fn read_at_stop(&mut self) -> usize {
        loop {
            let now = Instant::now();
            let unread = self.stream.unread_bytes();
            let drain =
                self.drain.get_or_insert(Drain { began: now, until: now + DRAIN_TIME, owed_bytes: unread });
            // A busy client always has more.
            if unread > 0 && drain.owed_bytes == 0 && self.server.is_drain_over(drain.began) {
                self.is_abandoned = true;
                return 0;
            }
            // Behind a backlog, more may wait in the client's kernel.
            if unread >= SMALL_MESSAGE as u64 {
                drain.until = now + DRAIN_TIME;
            }

            let until = if unread > 0 { now + DRAIN_TIME } else { drain.until };
            let mut piece = (&mut self.stream).take(SMALL_MESSAGE as u64);
            if let Ok(read) = timeout_at(until, piece.read_buf(&mut self.buffer)).await {
                let length = read.unwrap_or(0);
                drain.owed_bytes = drain.owed_bytes.saturating_sub(length as u64);
                return length;
            }
            if self.stream.unread_bytes() == 0 {
                return 0;
            }
        }
    }

    /// Reports the bytes that have not become events, if a stop is closing the connection. After a failure, a message lacks its ack.
    pub(super) fn report_rest(&self, has_failed: bool) {
        let lacks_ack = self.expects_acks && has_failed;
        let has_rest = lacks_ack || !self.unfinished().is_empty() || self.stream.unread_bytes() > 0;
        if !has_rest || !*self.shutdown.borrow() {
            return;
        }

        if self.expects_acks {
            self.server.last_read.report_unread(&format!("client {}", self.peer), UnreadText::Unknown);
        } else {
            self.server.report_abandoned(&self.peer.to_string());
        }
    }

    /// The key by which the intake keeps lines in order.
    pub fn to_client(&self) -> Vec<u8> {
        [self.peer.to_string().as_bytes(), &self.tag].concat()
    }

    /// Sends [`Connection::lines`] to the lanes.
    pub async fn send_lines(&mut self) -> Result<(), Refusal> {
        if self.lines.events == 0 {
            return Ok(());
        }
        let client = self.to_client();
        let lines = std::mem::take(&mut self.lines);
        self.server.intake.send_relayed(&client, None, lines, None).await
    }
}
