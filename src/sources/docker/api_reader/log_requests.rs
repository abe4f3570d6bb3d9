//! Log requests and response handling, with workarounds for container engine bugs.
//!
//! * An engine sends the log as of the request, then starts following. Docker before version 23 omits lines written in
//!   between if the container has exited by then. For a large backlog, the reader therefore opens a standby response at
//!   the end of the log, reads the backlog, and then continues with the standby.
//! * Those versions also skip the final read when a followed container exits. The reader therefore requests the tail
//!   immediately: an auto-removed container still exists for a few milliseconds. A force-removed one accepts no
//!   requests, so a standby stays open until the container is known to log little (see [`super::standby`]).
//! * An engine loses its position when following a log through many rotations. The reader then polls instead.

use std::time::Duration;

use tokio::time::Instant;

use super::standby::{self, OPEN_TIMEOUT, StandbyPool, StandbyResponse};
use super::{ApiReader, ResponseEnd};
use crate::event::unix_now;
use crate::event::{FlushReason, NO_TIME, Nanos, SECOND};
use crate::platform::client::{ReadTimeout, ResponseBody, percent_encode};
use crate::platform::events::to_seconds;
use crate::platform::{Client, ClientError, EngineProduct};
use crate::telemetry::failpoint;

/// How long to coalesce records after the first one: normally, and at high volume.
const COALESCE_TIME: (Duration, Duration) = (Duration::from_millis(8), Duration::from_millis(40));

/// If a followed log rotates again before the engine has opened the new file, the engine may rewind, skip a file or
/// stall at the end of an old one. The reader switches to polling if the log rotates within `ROTATION_WINDOW`, or is
/// idle for `STALL_TIMEOUT` after a rotation.
const ROTATION_WINDOW: Duration = Duration::from_secs(5);
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// After this long without backlog data, the engine is assumed to be following.
const CAUGHT_UP_AFTER: Duration = Duration::from_secs(1);

/// Lines that the engine omits at a followed container's exit were written within this window. If the last record is
/// older, the container was idle, or the engine was lagging and reached the end later.
const EXIT_WINDOW: Nanos = 5 * SECOND;

/// How far the next request rewinds, because stdout and stderr are not ordered relative to each other.
const RESUME_OVERLAP: Nanos = SECOND;

/// More than the engine can write ahead of its reader. If records are still old after this many bytes, it is not
/// following yet.
const LARGE_BACKLOG_BYTES: u64 = 256 << 10;

/// First API version that does not omit lines.
const FIRST_LOSSLESS_API: (u32, u32) = (1, 42);

/// Bytes per [`ROTATION_WINDOW`] that count as high volume.
const HIGH_VOLUME_BYTES: u64 = 64 << 10;

/// State shared by the responses of one read attempt.
struct ResponseSummary {
    requested_at: Nanos,
    /// Bytes sent to the lane before the request.
    sent_at_start: u64,
    first_data_at: Option<Nanos>,
    /// When old or high-volume data last arrived.
    last_lagging: Option<Instant>,
    /// Start of the current rate window, and the bytes sent before it.
    window: (Instant, u64),
    /// The engine may omit lines, and no backlog standby has been tried yet.
    needs_standby: bool,
    /// Standby responses for the container's exit, kept while the volume is high.
    standbys: StandbyPool,
}

/// Which response contains the end of the log.
#[derive(PartialEq, Eq)]
enum LastResponse {
    /// The followed response.
    Followed,
    /// A separate request for the tail.
    Tail,
    /// A standby response.
    Standby,
}

/// Why reading a body stopped.
enum BodyResult {
    /// The body ended.
    Complete,
    /// The backlog is too large to read safely without a standby.
    LargeBacklog,
    /// The volume is high, so a new standby is due.
    StandbyDue,
    /// The read attempt is over.
    Ended(ResponseEnd),
}

/// Opens a standby at the end of the log, then an overlapping response for the backlog. Returns `None` if the log is
/// empty or the engine does not respond.
async fn open_with_standby(
    client: &Client,
    log: &str,
    since: &str,
) -> Option<(ResponseBody, StandbyResponse)> {
    let held = StandbyResponse::open(client, log).await?;
    let history =
        async { client.get(&format!("{log}{since}"), ReadTimeout::Disabled).await?.error_for_status().await };
    let history = tokio::time::timeout(OPEN_TIMEOUT, history).await.ok()?.ok()?;
    Some((history.body, held))
}

/// Whether this engine version may omit a container's last lines.
fn may_omit_tail(client: &Client) -> bool {
    let api = client.api();
    client.product() == EngineProduct::Docker && (api.major, api.minor) < FIRST_LOSSLESS_API
}

impl ApiReader {
    /// Whether the last record is old, suggesting that the engine has more to send.
    fn is_behind(&self) -> bool {
        let latest = self.cursor.streams.latest;
        // Podman's timestamps have one-second resolution.
        let coarse = if latest % SECOND == 0 { SECOND } else { 0 };
        self.is_old(SECOND + coarse)
    }

    /// Whether the last record is older than `age`.
    fn is_old(&self, age: Nanos) -> bool {
        unix_now().saturating_sub(self.cursor.streams.latest) > age
    }

    /// Whether a standby should guard against omitted last lines. Never for rotated logs, in which a blocked follower
    /// loses its position.
    fn should_use_standby(&self, client: &Client) -> bool {
        may_omit_tail(client) && self.is_one_file && self.ended_run != Some(self.lifecycle.borrow().starts)
    }

    /// Requests the tail of an exited container's log; `None` if the request fails.
    async fn request_tail(&mut self, client: &Client, log: &str) -> Option<ResponseBody> {
        let known = self.cursor.streams;
        let since = to_seconds(known.latest.saturating_sub(RESUME_OVERLAP));
        let path = format!("{log}&since={since}");
        let request = async { client.get(&path, ReadTimeout::Enabled).await?.error_for_status().await };
        let body = self.sender.with_heartbeats(&known, request).await?.ok()?.body;
        self.cursor.begin(true, false);
        Some(body)
    }

    /// Requests the log and reads the response.
    pub(super) async fn request_log(&mut self) -> Result<ResponseEnd, ClientError> {
        let (known, starts) = (self.cursor.streams, self.lifecycle.borrow().starts);
        // If timestamps went backwards in a response, repeat the whole request: the records after that point are older
        // than the position.
        let again = self.cursor.is_desynced();
        let stepped = self.clock_stepped_back() && !again;
        if stepped {
            tracing::warn!(container = %self.name(), "the clock has stepped back: the log is read again from its start");
        }
        let resumes = known.latest != NO_TIME && !stepped;
        // If the previous response may have desynced, count the lines it should have contained.
        let counts = resumes && self.may_have_rotated;
        let before = if counts { self.cursor.resume_time() } else { known.latest };
        self.cursor.begin(resumes, counts);
        if !again {
            let resume_from =
                (resumes && before != NO_TIME).then(|| before.min(unix_now()).saturating_sub(RESUME_OVERLAP));
            self.requested_since = resume_from.or(self.start_time).max(self.shared.since);
        }
        let since = self.requested_since;
        let to_query = |since: Option<Nanos>| {
            since.map_or_else(String::new, |since| format!("&since={}", to_seconds(since)))
        };
        let log = format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1", percent_encode(&self.id));
        let follows = !self.shared.once && !self.polling;
        let client = self.shared.client();
        let use_standby =
            follows && !std::mem::take(&mut self.single_response) && self.should_use_standby(&client);
        let mut summary = ResponseSummary {
            requested_at: unix_now(),
            sent_at_start: self.sent,
            first_data_at: None,
            last_lagging: None,
            window: (Instant::now(), self.sent),
            needs_standby: use_standby,
            standbys: StandbyPool::default(),
        };
        failpoint::point("docker-before-attach");
        let (mut body, mut held) = (None, None);
        if resumes && std::mem::take(&mut summary.needs_standby) {
            let query = to_query(since);
            let opening = open_with_standby(&client, &log, &query);
            let Some(both) = self.sender.with_heartbeats(&known, opening).await else {
                return Ok(ResponseEnd::Stop);
            };
            (body, held) = both.unzip();
        }
        let mut path = log.clone() + &to_query(since);
        let mut body = match body {
            Some(body) => body,
            None => {
                let wait = if follows { ReadTimeout::Disabled } else { ReadTimeout::Enabled };
                path += if follows { "&follow=1" } else { "" };
                let Some(response) = self.sender.with_heartbeats(&known, client.get(&path, wait)).await
                else {
                    return Ok(ResponseEnd::Stop);
                };
                response?.error_for_status().await?.body
            }
        };
        self.sender.on_response();
        self.may_have_rotated = false;
        if use_standby && !self.renew_standby(&log, &mut summary).await {
            return Ok(ResponseEnd::Stop);
        }
        let (mut is_joined, mut last, mut was_quiet) = (false, LastResponse::Followed, true);
        loop {
            let follows_on = follows && held.is_none() && last == LastResponse::Followed;
            match self.read_body(&mut body, follows_on, &mut summary).await? {
                BodyResult::Ended(ended) => return Ok(ended),
                BodyResult::LargeBacklog => {
                    // Reuse this response's `since`: records after a clock step have older timestamps.
                    let query = to_query(since);
                    // Data is waiting, so send no idle heartbeats.
                    let both = tokio::select! {
                        both = open_with_standby(&client, &log, &query) => both,
                        _ = self.sender.shutdown.wait_for(|stop| *stop) => return Ok(ResponseEnd::Stop),
                    };
                    // Without a standby, continue with this response.
                    if let Some((history, ahead)) = both {
                        (body, held) = (history, Some(ahead));
                        self.splitter.clear();
                        self.cursor.begin(true, false);
                        summary.sent_at_start = self.sent;
                    }
                    continue;
                }
                BodyResult::StandbyDue => {
                    if !self.renew_standby(&log, &mut summary).await {
                        return Ok(ResponseEnd::Stop);
                    }
                    continue;
                }
                BodyResult::Complete => {}
            }
            let mut rest = Vec::new();
            self.splitter.finish(&mut rest, &mut self.cursor);
            self.report_omitted();
            if self.cursor.take_run_boundary() {
                self.sender.send_marker(&self.cursor.streams, FlushReason::ContainerExit);
            }
            if !rest.is_empty() && !self.send(rest).await {
                return Ok(ResponseEnd::Stop);
            }
            if let Some(message) = self.cursor.take_engine_error() {
                let host = client.address().to_string();
                return Err(ClientError::Rejected { host, asked: path, status: 200, message });
            }
            let next = match held.take() {
                Some(next) => next,
                None if last != LastResponse::Followed || !follows || !may_omit_tail(&client) => break,
                None if self.cursor.streams.latest == NO_TIME => break,
                None => {
                    was_quiet = self.is_old(EXIT_WINDOW);
                    if self.may_have_rotated {
                        // The next response must reveal any lines this one omitted.
                        break;
                    }
                    if let Some(end) = self.request_tail(&client, &log).await {
                        (body, last, summary.needs_standby) = (end, LastResponse::Tail, false);
                        continue;
                    }
                    let Some(next) = summary.standbys.take() else { break };
                    last = LastResponse::Standby;
                    next
                }
            };
            if self.cursor.is_desynced() {
                return Ok(self.retry_without_standby());
            }
            (body, is_joined) = (next.body, true);
            self.cursor.join(since, standby::transport_buffer_bytes(&client));
            self.splitter.buffer(true).extend_from_slice(&next.buffered);
            if !self.deliver().await {
                return Ok(ResponseEnd::Stop);
            }
        }
        if self.cursor.is_joining() {
            return Ok(self.retry_without_standby());
        }
        if !follows && !self.shared.once {
            let busy = std::mem::take(&mut self.may_have_rotated);
            return Ok(ResponseEnd::Polled { busy });
        }
        if let Some(first) = summary.first_data_at {
            let is_quiet = summary.last_lagging.is_none_or(|behind| behind.elapsed() >= CAUGHT_UP_AFTER);
            // A record newer than the start of the response proves that the engine was following.
            let followed = is_joined || is_quiet || self.cursor.streams.latest > first;
            let is_whole = match last {
                LastResponse::Followed => followed && was_quiet,
                LastResponse::Tail => self.cursor.overlaps(),
                LastResponse::Standby => standby::engine_was_blocked(self.cursor.standby_lag()),
            };
            self.followed_run = is_whole.then_some(starts);
        }
        Ok(ResponseEnd::Complete)
    }

    /// Opens another standby. Returns `false` on shutdown.
    async fn renew_standby(&mut self, log: &str, summary: &mut ResponseSummary) -> bool {
        let length = (self.sent - summary.sent_at_start) / self.cursor.delivered().max(1);
        let renew = summary.standbys.renew(&self.shared, log, self.sent, length);
        self.sender.with_heartbeats(&self.cursor.streams, renew).await.is_some()
    }

    /// The responses could not be joined; request everything in a single response next.
    fn retry_without_standby(&mut self) -> ResponseEnd {
        self.single_response = true;
        ResponseEnd::Polled { busy: false }
    }

    /// Reads a body and sends its records to the lane. If `follows` is set, the body may idle.
    async fn read_body(
        &mut self,
        body: &mut ResponseBody,
        follows: bool,
        summary: &mut ResponseSummary,
    ) -> Result<BodyResult, ClientError> {
        let size = self.rotates_at;
        let exceeds_rotation_size = |bytes: u64| size.is_some_and(|size| bytes >= size);
        loop {
            if self.cursor.join_failed() {
                return Ok(BodyResult::Ended(self.retry_without_standby()));
            }
            let timeout = match summary.standbys.is_empty() {
                _ if follows && self.may_have_rotated => STALL_TIMEOUT,
                true => Duration::MAX,
                false => ROTATION_WINDOW,
            };
            let soon = body.is_high_volume();
            let next = tokio::time::timeout(timeout, body.read(self.splitter.buffer(soon)));
            let more = self.sender.with_heartbeats(&self.cursor.streams, next).await;
            let Some(more) = more else { return Ok(BodyResult::Ended(ResponseEnd::Stop)) };
            let Ok(more) = more else {
                if summary.standbys.take().is_some() {
                    continue;
                }
                return Ok(BodyResult::Ended(ResponseEnd::Desynced));
            };
            if !more? {
                return Ok(BodyResult::Complete);
            }
            summary.first_data_at.get_or_insert_with(unix_now);
            // Coalesce records to amortise the per-batch cost.
            let size = self.sender.inner.batch_size();
            let time = if body.is_high_volume() { COALESCE_TIME.1 } else { COALESCE_TIME.0 };
            let more = body.read_coalesced(self.splitter.buffer(true), size, time).await;
            if !self.deliver().await {
                return Ok(BodyResult::Ended(ResponseEnd::Stop));
            }
            if self.is_behind() || body.is_high_volume() {
                summary.last_lagging = Some(Instant::now());
            }
            self.may_have_rotated = exceeds_rotation_size(self.sent - summary.sent_at_start);
            if summary.window.0.elapsed() > ROTATION_WINDOW {
                if self.sent - summary.window.1 < HIGH_VOLUME_BYTES {
                    summary.standbys = StandbyPool::default();
                }
                summary.window = (Instant::now(), self.sent);
            }
            if follows && (self.cursor.is_desynced() || exceeds_rotation_size(self.sent - summary.window.1)) {
                self.may_have_rotated = true;
                return Ok(BodyResult::Ended(ResponseEnd::Desynced));
            }
            if !more? {
                return Ok(BodyResult::Complete);
            }
            let is_old = self.cursor.streams.latest < summary.requested_at;
            if summary.needs_standby && is_old && self.sent - summary.sent_at_start >= LARGE_BACKLOG_BYTES {
                summary.needs_standby = false;
                return Ok(BodyResult::LargeBacklog);
            }
            let is_high_volume = self.sent - summary.window.1 >= HIGH_VOLUME_BYTES;
            if follows
                && is_high_volume
                && summary.standbys.is_due(self.sent)
                && self.should_use_standby(&self.shared.client())
            {
                return Ok(BodyResult::StandbyDue);
            }
        }
    }
}
