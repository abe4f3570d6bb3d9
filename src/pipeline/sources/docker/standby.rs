//! Standby responses: opened early and left unread until another response ends.
//!
//! * Docker before version 23 skips the final read when a followed container exits, and rejects all requests for a
//!   force-removed one. A follower blocked by backpressure still sends everything, though. So an unread response stays
//!   open from the start, and for as long as the container logs heavily.
//! * The cost to the engine is bounded: two responses per container with a few thousand records each, none for long
//!   lines, and only a few containers at a time.
//! * The reader reopens the standby every 16 MiB, and joins it at the end. If too little was unread to block the
//!   engine, it reports a possible loss.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use super::reader_context::ReaderContext;
use crate::containers::address::Address;
use crate::containers::client::{ReadTimeout, ResponseBody};
use crate::containers::{Client, ClientError};

/// Timeout for opening a standby.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Past records requested by a standby. The engine reads 4,096 ahead: with more it would never start following, with
/// fewer it blocks later.
const TAIL: u32 = 4000;

/// Unread records after which the engine blocks: its read-ahead plus a unix socket's buffer.
const READ_AHEAD_RECORDS: u64 = 4096 + 1024;

/// Additional bytes that a TCP connection may buffer.
const TCP_BUFFER_BYTES: u64 = 8 << 20;

/// Above this average record size, a standby would use too much of the engine's memory.
const MAX_AVERAGE_RECORD_BYTES: u64 = 2048;

/// Bytes between renewals. This bounds how much of a standby must be read to reach the end of the log.
const RENEW_BYTES: u64 = 16 << 20;

/// A standby response and the bytes already read from it.
pub(super) struct StandbyResponse {
    pub(super) body: ResponseBody,
    pub(super) buffered: Vec<u8>,
}

impl StandbyResponse {
    /// Opens a response that starts at the log's last record. Returns `None` if the log is empty or the engine does not
    /// respond.
    pub(super) async fn open(client: &Client, log: &str) -> Option<StandbyResponse> {
        let begins = async {
            let mut standby = StandbyResponse::request(client, log, 1).await?;
            // The engine sends headers before seeking to the end; only a record proves that it has done so.
            let more = standby.body.read(&mut standby.buffered).await?;
            Ok::<_, ClientError>(more.then_some(standby))
        };
        tokio::time::timeout(OPEN_TIMEOUT, begins).await.ok()?.ok()?
    }

    async fn request(client: &Client, log: &str, tail: u32) -> Result<StandbyResponse, ClientError> {
        let body = client.get(&format!("{log}&follow=1&tail={tail}"), ReadTimeout::Disabled).await?;
        Ok(StandbyResponse { body, buffered: Vec::new() })
    }
}

/// Bytes the transport may buffer, which are no evidence that the engine was blocked.
pub(super) fn transport_buffer_bytes(client: &Client) -> u64 {
    if matches!(client.address(), Address::Unix(_)) { 0 } else { TCP_BUFFER_BYTES }
}

/// Whether `records` unread records beyond the transport buffer were enough to block the engine.
pub(super) fn engine_was_blocked(records: u64) -> bool {
    records > READ_AHEAD_RECORDS
}

/// A container's standby responses, oldest first.
#[derive(Default)]
pub(super) struct StandbyPool {
    responses: Vec<StandbyResponse>,
    permit: Option<OwnedSemaphorePermit>,
    /// Byte count at which the next standby is due.
    renew_at: u64,
}

impl StandbyPool {
    /// Whether a new standby is due after `read` bytes.
    pub(super) fn is_due(&self, read: u64) -> bool {
        read >= self.renew_at
    }

    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty()
    }

    /// Opens a new standby and keeps the previous one, since the new one may not block the engine before the next
    /// renewal. `length` is the average record size.
    pub(super) async fn renew(&mut self, shared: &ReaderContext, log: &str, read: u64, length: u64) {
        if length > MAX_AVERAGE_RECORD_BYTES {
            *self = StandbyPool { renew_at: read + RENEW_BYTES, ..StandbyPool::default() };
            return;
        }
        if self.permit.is_none() {
            let Ok(permit) = shared.standby_permits.clone().try_acquire_owned() else { return };
            self.permit = Some(permit);
        }
        self.renew_at = read + RENEW_BYTES;
        if let Ok(Ok(standby)) =
            tokio::time::timeout(OPEN_TIMEOUT, StandbyResponse::request(&shared.client(), log, TAIL)).await
        {
            self.responses.drain(..self.responses.len().saturating_sub(1));
            self.responses.push(standby);
            tracing::debug!(log, "opened a standby response");
        }
    }

    /// Empties the pool and returns the oldest standby, which contains the end of the log.
    pub(super) fn take(&mut self) -> Option<StandbyResponse> {
        std::mem::take(self).responses.into_iter().next()
    }
}
