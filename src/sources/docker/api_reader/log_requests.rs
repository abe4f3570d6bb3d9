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

use super::standby::{self, BEGIN, StandbyPool, StandbyResponse};
use super::{ApiReader, ResponseEnd};
use crate::event::unix_now;
use crate::event::{FlushReason, NO_TIME, Nanos, SECOND};
use crate::platform::client::{ResponseBody, SilencePolicy, to_url};
use crate::platform::events::to_seconds;
use crate::platform::{Client, ClientError, EngineProduct};
use crate::telemetry::failpoint;

/// How long to coalesce records after the first one: normally, and at high volume.
const GATHER: (Duration, Duration) = (Duration::from_millis(8), Duration::from_millis(40));

/// If a followed log rotates again before the engine has opened the new file, the engine may rewind, skip a file or
/// stall at the end of an old one. The reader switches to polling if the log rotates within `ROTATION_WINDOW`, or is
/// idle for `STALL_TIMEOUT` after a rotation.
const ROTATION: Duration = Duration::from_secs(5);
const SILENCE: Duration = Duration::from_secs(1);

/// After this long without backlog data, the engine is assumed to be following.
const SLOW: Duration = Duration::from_secs(1);

/// Lines that the engine omits at a followed container's exit were written within this window. If the last record is
/// older, the container was idle, or the engine was lagging and reached the end later.
const FINAL: Nanos = 5 * SECOND;

/// How far the next request rewinds, because stdout and stderr are not ordered relative to each other.
const BACK: Nanos = SECOND;

/// More than the engine can write ahead of its reader. If records are still old after this many bytes, it is not
/// following yet.
const MUCH: u64 = 256 << 10;

/// First API version that does not omit lines.
const WHOLE: (u32, u32) = (1, 42);

/// Bytes per [`ROTATION_WINDOW`] that count as high volume.
const FLOOD: u64 = 64 << 10;

/// State shared by the responses of one read attempt.
struct ResponseSummary {
    asked: Nanos,
    /// Bytes sent to the lane before the request.
    begun: u64,
    first: Option<Nanos>,
    /// When old or high-volume data last arrived.
    behind: Option<Instant>,
    /// Start of the current rate window, and the bytes sent before it.
    window: (Instant, u64),
    /// The engine may omit lines, and no backlog standby has been tried yet.
    open: bool,
    /// Standby responses for the container's exit, kept while the volume is high.
    kept: StandbyPool,
}

/// Which response contains the end of the log.
#[derive(PartialEq, Eq)]
enum LastResponse {
    /// The followed response.
    Followed,
    /// A separate request for the tail.
    Asked,
    /// A standby response.
    Kept,
}

/// Why reading a body stopped.
enum BodyResult {
    /// The body ended.
    Whole,
    /// The backlog is too large to read safely without a standby.
    Much,
    /// The volume is high, so a new standby is due.
    Flood,
    /// The read attempt is over.
    Ended(ResponseEnd),
}

/// Opens a standby at the end of the log, then an overlapping response for the backlog. Returns `None` if the log is
/// empty or the engine does not respond.
async fn hold(client: &Client, log: &str, since: &str) -> Option<(ResponseBody, StandbyResponse)> {
    let held = StandbyResponse::open(client, log).await?;
    let history =
        async { client.get(&format!("{log}{since}"), SilencePolicy::Endless).await?.checked().await };
    let history = tokio::time::timeout(BEGIN, history).await.ok()?.ok()?;
    Some((history.body, held))
}

/// Whether this engine version may omit a container's last lines.
fn cuts_ends(client: &Client) -> bool {
    let api = client.api();
    client.product() == EngineProduct::Docker && (api.major, api.minor) < WHOLE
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
    fn leaves_out(&self, client: &Client) -> bool {
        cuts_ends(client) && self.is_one_file && self.over != Some(self.life.borrow().starts)
    }

    /// Requests the tail of an exited container's log; `None` if the request fails.
    async fn ask_for_end(&mut self, client: &Client, log: &str) -> Option<ResponseBody> {
        let known = self.cursor.streams;
        let since = to_seconds(known.latest.saturating_sub(BACK));
        let path = format!("{log}&since={since}");
        let asked = async { client.get(&path, SilencePolicy::Answer).await?.checked().await };
        let body = self.way.during(&known, asked).await?.ok()?.body;
        self.cursor.begin(true, false);
        Some(body)
    }

    /// Requests the log and reads the response.
    pub(super) async fn attach(&mut self) -> Result<ResponseEnd, ClientError> {
        let (known, starts) = (self.cursor.streams, self.life.borrow().starts);
        // If timestamps went backwards in a response, repeat the whole request: the records after that point are older
        // than the position.
        let again = self.cursor.is_astray();
        let stepped = self.has_stepped_back() && !again;
        if stepped {
            tracing::warn!(container = %self.name(), "the clock has stepped back: the log is read again from its start");
        }
        let resumes = known.latest != NO_TIME && !stepped;
        // If the previous response may have desynced, count the lines it should have contained.
        let counts = resumes && self.much;
        let before = if counts { self.cursor.known() } else { known.latest };
        self.cursor.begin(resumes, counts);
        if !again {
            let behind = (resumes && before != NO_TIME).then(|| before.min(unix_now()).saturating_sub(BACK));
            self.asked = behind.or(self.begin).max(self.shared.since);
        }
        let since = self.asked;
        let to_query = |since: Option<Nanos>| {
            since.map_or_else(String::new, |since| format!("&since={}", to_seconds(since)))
        };
        let log = format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1", to_url(&self.id));
        let follows = !self.shared.once && !self.polls;
        let client = self.shared.client();
        let cuts = follows && !std::mem::take(&mut self.is_plain) && self.leaves_out(&client);
        let mut heard = ResponseSummary {
            asked: unix_now(),
            begun: self.sent,
            first: None,
            behind: None,
            window: (Instant::now(), self.sent),
            open: cuts,
            kept: StandbyPool::default(),
        };
        failpoint::point("docker-before-attach");
        let (mut body, mut held) = (None, None);
        if resumes && std::mem::take(&mut heard.open) {
            let query = to_query(since);
            let hold = hold(&client, &log, &query);
            let Some(both) = self.way.during(&known, hold).await else { return Ok(ResponseEnd::Stop) };
            (body, held) = both.unzip();
        }
        let mut path = log.clone() + &to_query(since);
        let mut body = match body {
            Some(body) => body,
            None => {
                let wait = if follows { SilencePolicy::Endless } else { SilencePolicy::Answer };
                path += if follows { "&follow=1" } else { "" };
                let Some(answer) = self.way.during(&known, client.get(&path, wait)).await else {
                    return Ok(ResponseEnd::Stop);
                };
                answer?.checked().await?.body
            }
        };
        self.way.answered();
        self.much = false;
        if cuts && !self.keep(&log, &mut heard).await {
            return Ok(ResponseEnd::Stop);
        }
        let (mut is_joined, mut last, mut was_quiet) = (false, LastResponse::Followed, true);
        loop {
            let follows_on = follows && held.is_none() && last == LastResponse::Followed;
            match self.hear(&mut body, follows_on, &mut heard).await? {
                BodyResult::Ended(ended) => return Ok(ended),
                BodyResult::Much => {
                    // Reuse this response's `since`: records after a clock step have older timestamps.
                    let query = to_query(since);
                    // Data is waiting, so send no idle heartbeats.
                    let both = tokio::select! {
                        both = hold(&client, &log, &query) => both,
                        _ = self.way.shutdown.wait_for(|stop| *stop) => return Ok(ResponseEnd::Stop),
                    };
                    // Without a standby, continue with this response.
                    if let Some((history, ahead)) = both {
                        (body, held) = (history, Some(ahead));
                        self.splitter.clear();
                        self.cursor.begin(true, false);
                        heard.begun = self.sent;
                    }
                    continue;
                }
                BodyResult::Flood => {
                    if !self.keep(&log, &mut heard).await {
                        return Ok(ResponseEnd::Stop);
                    }
                    continue;
                }
                BodyResult::Whole => {}
            }
            let mut rest = Vec::new();
            self.splitter.finish(&mut rest, &mut self.cursor);
            self.tell_left_out();
            if self.cursor.take_turn() {
                self.way.say(&self.cursor.streams, FlushReason::Life);
            }
            if !rest.is_empty() && !self.send(rest).await {
                return Ok(ResponseEnd::Stop);
            }
            if let Some(message) = self.cursor.take_complaint() {
                let host = client.address().to_string();
                return Err(ClientError::Refused { host, asked: path, status: 200, message });
            }
            let next = match held.take() {
                Some(next) => next,
                None if last != LastResponse::Followed || !follows || !cuts_ends(&client) => break,
                None if self.cursor.streams.latest == NO_TIME => break,
                None => {
                    was_quiet = self.is_old(FINAL);
                    if self.much {
                        // The next response must reveal any lines this one omitted.
                        break;
                    }
                    if let Some(end) = self.ask_for_end(&client, &log).await {
                        (body, last, heard.open) = (end, LastResponse::Asked, false);
                        continue;
                    }
                    let Some(next) = heard.kept.take() else { break };
                    last = LastResponse::Kept;
                    next
                }
            };
            if self.cursor.is_astray() {
                return Ok(self.ask_plainly());
            }
            (body, is_joined) = (next.body, true);
            self.cursor.join(since, standby::connection(&client));
            self.splitter.buffer(true).extend_from_slice(&next.early);
            if !self.deliver().await {
                return Ok(ResponseEnd::Stop);
            }
        }
        if self.cursor.is_joining() {
            return Ok(self.ask_plainly());
        }
        if !follows && !self.shared.once {
            let busy = std::mem::take(&mut self.much);
            return Ok(ResponseEnd::Polled { busy });
        }
        if let Some(first) = heard.first {
            let is_quiet = heard.behind.is_none_or(|behind| behind.elapsed() >= SLOW);
            // A record newer than the start of the response proves that the engine was following.
            let followed = is_joined || is_quiet || self.cursor.streams.latest > first;
            let is_whole = match last {
                LastResponse::Followed => followed && was_quiet,
                LastResponse::Asked => self.cursor.has_met(),
                LastResponse::Kept => standby::is_held_back(self.cursor.was_behind()),
            };
            self.kept_up = is_whole.then_some(starts);
        }
        Ok(ResponseEnd::Complete)
    }

    /// Opens another standby. Returns `false` on shutdown.
    async fn keep(&mut self, log: &str, heard: &mut ResponseSummary) -> bool {
        let length = (self.sent - heard.begun) / self.cursor.delivered().max(1);
        let renew = heard.kept.renew(&self.shared, log, self.sent, length);
        self.way.during(&self.cursor.streams, renew).await.is_some()
    }

    /// The responses could not be joined; request everything in a single response next.
    fn ask_plainly(&mut self) -> ResponseEnd {
        self.is_plain = true;
        ResponseEnd::Polled { busy: false }
    }

    /// Reads a body and sends its records to the lane. If `follows` is set, the body may idle.
    async fn hear(
        &mut self,
        body: &mut ResponseBody,
        follows: bool,
        heard: &mut ResponseSummary,
    ) -> Result<BodyResult, ClientError> {
        let size = self.rotates_at;
        let is_much = |bytes: u64| size.is_some_and(|size| bytes >= size);
        loop {
            if self.cursor.is_lost() {
                return Ok(BodyResult::Ended(self.ask_plainly()));
            }
            let patience = match heard.kept.is_empty() {
                _ if follows && self.much => SILENCE,
                true => Duration::MAX,
                false => ROTATION,
            };
            let soon = body.is_flood();
            let next = tokio::time::timeout(patience, body.read(self.splitter.buffer(soon)));
            let more = self.way.during(&self.cursor.streams, next).await;
            let Some(more) = more else { return Ok(BodyResult::Ended(ResponseEnd::Stop)) };
            let Ok(more) = more else {
                if heard.kept.take().is_some() {
                    continue;
                }
                return Ok(BodyResult::Ended(ResponseEnd::Astray));
            };
            if !more? {
                return Ok(BodyResult::Whole);
            }
            heard.first.get_or_insert_with(unix_now);
            // Coalesce records to amortise the per-batch cost.
            let size = self.way.outlet.batch_size();
            let time = if body.is_flood() { GATHER.1 } else { GATHER.0 };
            let more = body.gather(self.splitter.buffer(true), size, time).await;
            if !self.deliver().await {
                return Ok(BodyResult::Ended(ResponseEnd::Stop));
            }
            if self.is_behind() || body.is_flood() {
                heard.behind = Some(Instant::now());
            }
            self.much = is_much(self.sent - heard.begun);
            if heard.window.0.elapsed() > ROTATION {
                if self.sent - heard.window.1 < FLOOD {
                    heard.kept = StandbyPool::default();
                }
                heard.window = (Instant::now(), self.sent);
            }
            if follows && (self.cursor.is_astray() || is_much(self.sent - heard.window.1)) {
                self.much = true;
                return Ok(BodyResult::Ended(ResponseEnd::Astray));
            }
            if !more? {
                return Ok(BodyResult::Whole);
            }
            let is_old = self.cursor.streams.latest < heard.asked;
            if heard.open && is_old && self.sent - heard.begun >= MUCH {
                heard.open = false;
                return Ok(BodyResult::Much);
            }
            let is_flood = self.sent - heard.window.1 >= FLOOD;
            if follows && is_flood && heard.kept.is_due(self.sent) && self.leaves_out(&self.shared.client()) {
                return Ok(BodyResult::Flood);
            }
        }
    }
}
