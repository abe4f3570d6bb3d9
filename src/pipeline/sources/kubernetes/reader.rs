//! Reads the log of one run of a container, until the run has ended and the log is complete or gone.
//!
//! * [`RunLog`] judges the responses. A moment after one has begun, the cache must still have the run in the same slot.
//! * Without a stream permit, the reader requests the new lines every few seconds.
//! * While its pod is not selected, it makes no request.
//! * At a stop, the log's last line or a response that does not follow shows the end.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::cursor::Cursor;
use super::reader_context::{ReaderContext, RunName, RunPosition};
use super::run_log::{Interruption, NextStep, Response, ResponseEnd, RunLog, RunStatus};
use super::run_plan::Expectation;
use super::tail_search::TailSearch;
use crate::base::event::{FlushReason, Identity, Nanos, PartitionId, SharedOrigin, unix_now};
use crate::base::net::backoff::Backoff;
use crate::containers::kubernetes::{ClusterError, ClusterState, LogQuery, ResponseBody, RunSlot};
use crate::pipeline::sources::shared::backlog_limit::BacklogLimit;
use crate::pipeline::sources::shared::decode::{DockerStream, StreamPositions, drop_before};
use crate::pipeline::sources::shared::file_reader::container_seed;
use crate::pipeline::sources::shared::idle_timer::IdleTimer;
use crate::pipeline::sources::shared::last_read::UnreadText;
use crate::pipeline::sources::shared::sender::Position;
use crate::pipeline::sources::shared::{DynDecoder, PartitionSender, PartitionStart, Shutdown};

/// The time in which a change of the kubelet's status reaches the cache.
const STATUS_DELAY: Duration = Duration::from_millis(200);

/// A request without a response for this long stops holding up other logs. The API server tries a dead node for 30 s.
const SLOW_RESPONSE: Duration = Duration::from_secs(5);

/// Time limit for a request that holds up an open response.
const SIDE_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The time between the end of a response and the next request, unless the run's status changes.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// After this long without a line, the reader checks that its response is still alive.
const QUIET_TIME: Duration = Duration::from_secs(60);

/// How long lines are collected for a batch. The kubelet sends each by itself.
const LINGER: Duration = Duration::from_millis(10);

/// Failures in a row after which a reader warns, or gives up in `once` mode.
const MAX_FAILURES: u32 = 4;

/// How a reader has ended.
pub(super) enum ReaderEnd {
    /// Nothing more can be read.
    Done,
    /// The log was not read, for this reason.
    Unreadable(String),
    /// The source or the pipeline is stopping.
    Stopped,
}

/// The pipeline or the source is stopping.
struct Stopped;

/// The cache's view of a run; `None` if the API does not serve it.
fn status_of(state: &ClusterState, name: &RunName) -> Option<RunStatus> {
    let entry = state.pod(&name.uid).filter(|entry| !entry.is_deleted)?;
    RunStatus::find(&Vec::from_iter(entry.pod.runs()), &name.id)
}

/// How a reader gets new lines.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Following,
    /// It polls until a stream permit is free.
    Queued,
    /// It polls, because the node has refused a stream.
    Polling,
}

/// The reader of one run.
pub(super) struct RunReader {
    shared: Arc<ReaderContext>,
    name: Arc<RunName>,
    origin: Arc<SharedOrigin>,
    is_selected: watch::Receiver<bool>,
    partition: PartitionSender,
    state: watch::Receiver<ClusterState>,
    shutdown: Shutdown,
    idle: IdleTimer,
    log: RunLog,
    /// The position of the last batch.
    sent: Cursor,
    /// Present until the first request, if the run may skip the start of the log.
    backlog_limit: Option<(Arc<BacklogLimit>, Arc<dyn DynDecoder>)>,
    access: Access,
    failures: u32,
    /// Whether the latest request has failed only after [`SLOW_RESPONSE`].
    has_failed_slowly: bool,
}

impl RunReader {
    /// Opens the partition, at its saved position if there is one.
    pub(super) fn open(
        shared: Arc<ReaderContext>,
        name: RunName,
        origin: Arc<SharedOrigin>,
        since: Option<Nanos>,
        expectation: Expectation,
        is_selected: watch::Receiver<bool>,
    ) -> RunReader {
        let saved = shared.sender.resume(&name.key());
        let position =
            saved.as_ref().and_then(|saved| RunPosition::decode(&name.key(), saved.position.get()));
        let cursor = position.unwrap_or_default().cursor;
        let decoder: Arc<dyn DynDecoder> =
            Arc::new(DockerStream::new(shared.max_line_bytes, false, StreamPositions::default()));
        let decoder = since.map_or(decoder.clone(), |since| drop_before(decoder, since));
        let may_skip = saved.is_none() && !matches!(expectation, Expectation::From(_));
        let backlog_limit = shared.sender.backlog_limit().filter(|_| may_skip).zip(Some(decoder.clone()));

        let beginning = json!(RunPosition { run: name.clone(), ..RunPosition::default() });
        let start = PartitionStart::resuming(decoder, saved, beginning);
        let id = PartitionId {
            key: name.key(),
            name: name.shown(),
            path: None,
            identity: Identity::Container,
            origin: origin.clone(),
        };
        RunReader {
            partition: shared.sender.open(id, start),
            state: shared.cluster.subscribe(),
            shutdown: shared.shutdown.clone(),
            idle: IdleTimer::new(shared.mode.live, Instant::now().into_std()),
            log: RunLog::new(cursor, since, expectation, shared.mode, shared.max_line_bytes),
            name: Arc::new(name),
            shared,
            origin,
            is_selected,
            sent: cursor,
            backlog_limit,
            access: Access::Following,
            failures: 0,
            has_failed_slowly: false,
        }
    }

    /// Reads until the end.
    pub(super) async fn run(mut self) -> ReaderEnd {
        let end = self.read_all().await;
        self.set_failures(0, None);
        let Ok((end, is_done)) = end else {
            Box::pin(self.stop()).await;
            return ReaderEnd::Stopped;
        };
        if is_done {
            self.partition.send_marker(unix_now(), self.position(true), FlushReason::ContainerExit);
        }
        self.partition.send_marker(unix_now(), self.position(is_done), FlushReason::EndOfInput);
        end
    }

    /// Reads to the present end if the stop has a last read, or reports the rest.
    async fn stop(&mut self) {
        let last_read = self.shared.sender.last_read().clone();
        if !last_read.has_begun() || !*self.is_selected.borrow() {
            return;
        }

        match last_read.in_time(self.read_rest()).await {
            Some(Ok(true)) => return,
            Some(Ok(false)) => {}
            Some(Err(Stopped)) | None => self.partition.keep_held_records(),
        }
        last_read.report_unread(&self.name.shown(), UnreadText::Unknown);
    }

    /// Returns whether the log is read. A one-off run has had its time.
    async fn read_rest(&mut self) -> Result<bool, Stopped> {
        let shared = self.shared.clone();
        if shared.mode.once {
            return Err(Stopped);
        }
        let never = watch::Sender::new(false);
        self.shutdown = never.subscribe();
        self.send().await?;

        let Some(status) = status_of(&self.state.borrow(), &self.name) else { return Ok(false) };
        let permit = shared.requests.acquire().await;
        let last = self.last_line(status.slot == RunSlot::Previous, SIDE_REQUEST_TIMEOUT).await?;
        drop(permit);
        if last.is_some_and(|line| self.log.is_up_to_date(&line)) {
            return Ok(true);
        }

        self.access = Access::Polling;
        Ok(matches!(self.read_response(status).await?, ResponseEnd::Clean))
    }

    /// Also returns whether the run's log is over.
    async fn read_all(&mut self) -> Result<(ReaderEnd, bool), Stopped> {
        let shared = self.shared.clone();
        let mut backoff = Backoff::default();
        if !shared.mode.once && self.state.borrow().failure().is_some() {
            self.idle.reset(Instant::now().into_std());
        }

        let mut is_first = true;
        while self.wait_for_selection().await? {
            let Some(status) = self.current_status().await? else {
                self.log.note_removal();
                break;
            };
            let end = self.read_response(status).await?;
            // A merge in time order waits for each log's lines, or for its first idle marker.
            if std::mem::take(&mut is_first) && self.idle.due().is_none() {
                self.idle.reset(Instant::now().into_std());
            }

            match self.log.next_step(status, end, unix_now()) {
                NextStep::Request => {}
                NextStep::StopFollowing(why) => {
                    tracing::warn!(
                        log = self.name.shown(),
                        "the node cannot follow another log ({why}); reading it every few seconds"
                    );
                    self.access = Access::Polling;
                }
                NextStep::AwaitStatus => {
                    self.set_failures(0, None);
                    backoff.reset();
                    self.wait_for_change(status).await?;
                }
                NextStep::Retry(error) => {
                    if let Some(end) = self.retry(error, &mut backoff).await? {
                        return Ok((end, false));
                    }
                }
                NextStep::Leave => return Ok((ReaderEnd::Done, false)),
                NextStep::Finish => break,
            }
        }
        self.send().await?;
        Ok((ReaderEnd::Done, true))
    }

    /// Waits while the pod is not selected. Returns `false` if the run's log has gone meanwhile.
    async fn wait_for_selection(&mut self) -> Result<bool, Stopped> {
        if *self.is_selected.borrow() {
            return Ok(true);
        }
        self.set_failures(0, None);

        let mut is_selected = self.is_selected.clone();
        let mut state = self.state.clone();
        let name = self.name.clone();
        let decided = async move {
            tokio::select! {
                result = is_selected.wait_for(|is_selected| *is_selected) => result.is_ok(),
                _ = state.wait_for(|state| status_of(state, &name).is_none()) => false,
            }
        };
        self.wait(decided).await
    }

    /// The run's status, once the cache is up to date. A single read cannot wait for that.
    async fn current_status(&mut self) -> Result<Option<RunStatus>, Stopped> {
        let (mut state, name, once) = (self.state.clone(), self.name.clone(), self.shared.mode.once);
        let mut current_from = self.shared.current_from.subscribe();
        let current = async move {
            drop(state.wait_for(|state| once || state.failure().is_none()).await);
            let time = *current_from.wait_for(|time| once || time.is_some()).await.ok()?;
            sleep_until(time.unwrap_or_else(Instant::now)).await;
            let state = state.wait_for(|state| once || state.failure().is_none()).await;
            state.map(|state| status_of(&state, &name)).ok()
        };
        self.wait(current).await?.ok_or(Stopped)
    }

    /// Waits until the run's status changes, or the next request is due.
    async fn wait_for_change(&mut self, status: RunStatus) -> Result<(), Stopped> {
        let mut state = self.state.clone();
        let name = self.name.clone();
        let change =
            async move { drop(state.wait_for(|state| status_of(state, &name) != Some(status)).await) };
        let has_changed = self.wait(timeout(POLL_INTERVAL, change)).await?.is_ok();
        self.log.note_exit(status_of(&self.state.borrow(), &self.name).is_none_or(|status| status.has_ended));

        if !has_changed && self.access != Access::Following {
            let shared = self.shared.clone();
            self.wait(async { shared.poll_turns.lock().await.tick().await }).await?;
        }
        Ok(())
    }

    /// Counts a failure and waits. Returns the end if the reader gives up.
    async fn retry(
        &mut self,
        error: ClusterError,
        backoff: &mut Backoff,
    ) -> Result<Option<ReaderEnd>, Stopped> {
        let is_denied = matches!(error, ClusterError::Forbidden { .. } | ClusterError::Unauthorized { .. });
        let is_lasting = is_denied || self.has_failed_slowly && self.shared.mode.once;
        let failures = if is_lasting { MAX_FAILURES.max(self.failures + 1) } else { self.failures + 1 };
        let is_news = self.failures < MAX_FAILURES && failures >= MAX_FAILURES;
        // Every pod would report a missing permission in the same words.
        let is_repeated = is_news
            && is_denied
            && self
                .shared
                .denial
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .replace(error.clone())
                .as_ref()
                == Some(&error);
        let why = format!("cannot read the log of {}: {error}", self.name.shown());
        if is_news && !is_repeated {
            tracing::warn!("{why}{}", if self.shared.mode.once { "" } else { "; trying again" });
        }
        self.set_failures(failures, Some(&why));
        if failures >= MAX_FAILURES && self.shared.mode.once {
            return Ok(Some(ReaderEnd::Unreadable(why)));
        }
        self.wait(sleep(backoff.next_delay())).await.map(|()| None)
    }

    /// Sets the number of failures in a row. The source is unhealthy while any reader has too many.
    fn set_failures(&mut self, failures: u32, why: Option<&str>) {
        let (was_failing, is_failing) =
            (std::mem::replace(&mut self.failures, failures) >= MAX_FAILURES, failures >= MAX_FAILURES);
        if is_failing && !was_failing {
            self.shared.failing.fetch_add(1, Ordering::Relaxed);
            self.shared.health.set_failure(why.map(str::to_owned));
        } else if was_failing && !is_failing && self.shared.failing.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.shared.health.set_failure(None);
        }
    }

    /// Awaits `work`, and meanwhile sends the idle markers that are due.
    async fn wait<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Stopped> {
        tokio::pin!(work);
        loop {
            let due = self.idle.due().filter(|_| !self.shared.mode.once && self.log.frames.is_empty());
            tokio::select! {
                biased;
                _ = self.shutdown.wait_for(|stop| *stop) => return Err(Stopped),
                result = &mut work => return Ok(result),
                () = sleep_until(due.map_or_else(Instant::now, Instant::from_std)), if due.is_some() => {}
            }
            if let Some(reason) = self.idle.poll(Instant::now().into_std()) {
                self.partition
                    .send_marker(unix_now(), self.position(false), reason)
                    .then_some(())
                    .ok_or(Stopped)?;
            }
        }
    }

    fn position(&self, is_done: bool) -> Position {
        let (run, cursor) = (self.name.clone(), self.sent);
        Position::new(move || json!(RunPosition { run: RunName::clone(&run), cursor, is_done }))
    }

    /// Requests the log, or the first time only its needed end. Also returns the [`Response::needed_from`] of that.
    async fn request(
        &mut self,
        status: RunStatus,
        follows: bool,
    ) -> Result<Result<(ResponseBody, Option<Nanos>), ClusterError>, Stopped> {
        let shared = self.shared.clone();
        let name = self.name.clone();
        let permit = self.wait(shared.requests.acquire()).await?;

        let query = self.log.to_query(status, follows);
        let backlog_limit = self.backlog_limit.take();
        let search = backlog_limit.as_ref().and_then(|(limit, decoder)| {
            let limit = limit.tail.as_ref()?;
            Some(TailSearch {
                shared: &shared,
                name: &name,
                limit,
                decoder: decoder.clone(),
                log: self.log.clone(),
                status,
            })
        });
        let mut response = pin!(async {
            let found = match search {
                Some(search) => timeout(SLOW_RESPONSE, search.find()).await.ok().flatten(),
                None => None,
            };
            let (tail, needed_from) = found.unzip();
            Ok((shared.request(&name, LogQuery { tail, ..query }).await?, needed_from))
        });

        self.has_failed_slowly = false;
        if let Ok(result) = self.wait(timeout(SLOW_RESPONSE, &mut response)).await? {
            return Ok(result);
        }

        drop(permit);
        self.idle.reset(Instant::now().into_std());
        let lost_node =
            self.state.borrow().pod(&name.uid).and_then(|entry| entry.pod.lost_node()).map(str::to_owned);
        let result = match lost_node {
            Some(node) => Err(ClusterError::NodeLost(node)),
            None => self.wait(response).await?,
        };
        self.has_failed_slowly = result.is_err();
        Ok(result)
    }

    /// Makes one request, and sends its new lines.
    async fn read_response(&mut self, status: RunStatus) -> Result<ResponseEnd, Stopped> {
        let shared = self.shared.clone();
        let wants_stream = !shared.mode.once && !status.has_ended && self.access != Access::Polling;
        let stream = wants_stream.then(|| shared.streams.try_acquire().ok()).flatten();
        let follows = stream.is_some();
        if follows {
            self.access = Access::Following;
        } else if wants_stream && std::mem::replace(&mut self.access, Access::Queued) == Access::Following {
            shared.polled.lock().unwrap_or_else(PoisonError::into_inner).push(self.name.shown());
        }

        let result = self.request(status, follows).await?;
        self.wait(sleep(STATUS_DELAY)).await?;
        // A stream that is open keeps its file, even when the pod is deleted.
        let current = status_of(&self.state.borrow(), &self.name);
        let has_moved = current.map_or_else(|| self.has_successor(), |current| current.slot != status.slot);
        let (body, needed_from) = match result {
            _ if has_moved => return Ok(ResponseEnd::Abandoned),
            Ok(opened) => opened,
            Err(error @ ClusterError::Rejected { status: 400 | 404, .. }) => {
                return Ok(ResponseEnd::Gone(error));
            }
            Err(error) => return Ok(ResponseEnd::Failed(error)),
        };
        if follows {
            self.idle.reset(Instant::now().into_std());
        }

        let queue_time =
            if self.access == Access::Queued { shared.poll_delay.load(Ordering::Relaxed) } else { 0 };
        let mut response = self.log.begin(status, follows, queue_time, unix_now());
        response.needed_from = needed_from;
        let end = self.read_body(body, &mut response, follows).await?;
        let end = self.log.end(response, end, unix_now());
        self.send().await?;
        Ok(end)
    }

    /// Whether a request for this run's container would reach a later run, or a later pod of the same name.
    fn has_successor(&self) -> bool {
        let state = self.state.borrow();
        let RunName { namespace, pod, .. } = &*self.name;
        state
            .pods()
            .any(|entry| !entry.is_deleted && entry.pod.name() == pod && entry.pod.namespace() == namespace)
    }

    async fn read_body(
        &mut self,
        mut body: ResponseBody,
        response: &mut Response,
        follows: bool,
    ) -> Result<ResponseEnd, Stopped> {
        let mut send_at = None;
        loop {
            let limit = send_at.unwrap_or_else(|| Instant::now() + QUIET_TIME);
            let piece = match self.wait(timeout_at(limit, body.next())).await? {
                _ if !*self.is_selected.borrow() => return Ok(ResponseEnd::Abandoned),
                Ok(Ok(piece)) => piece,
                Ok(Err(error)) => return Ok(ResponseEnd::Failed(error)),
                Err(_) if send_at.take().is_some() => {
                    self.send().await?;
                    continue;
                }
                // Load balancers drop idle connections silently.
                Err(_) if follows => match self.last_line(false, QUIET_TIME).await? {
                    Some(line) if self.log.is_up_to_date(&line) => continue,
                    _ => return Ok(ResponseEnd::Abandoned),
                },
                Err(_) => {
                    let server = self.shared.cluster.name().to_owned();
                    let why = "the response has stalled".to_owned();
                    return Ok(ResponseEnd::Failed(ClusterError::Unreachable { server, why }));
                }
            };
            if let Some(end) = self.push(response, piece.as_deref()).await? {
                return Ok(end);
            }

            if self.log.frames.len() >= self.partition.batch_size()
                || send_at.is_some_and(|due| due <= Instant::now())
            {
                self.send().await?;
            }
            send_at =
                (!self.log.frames.is_empty()).then(|| send_at.unwrap_or_else(|| Instant::now() + LINGER));
        }
    }

    /// Passes a piece of a body, or its end, to the log. Returns the end of the response, if this is it.
    async fn push(
        &mut self,
        response: &mut Response,
        mut piece: Option<&[u8]>,
    ) -> Result<Option<ResponseEnd>, Stopped> {
        loop {
            let result = match &mut piece {
                Some(piece) => self.log.push(response, piece, unix_now()),
                None => self.log.push_end(response, unix_now()),
            };
            let period = match result {
                Ok(()) => return Ok(piece.is_none().then_some(ResponseEnd::Clean)),
                Err(Interruption::End(end)) => return Ok(Some(end)),
                Err(Interruption::Doubt(period)) => period,
            };

            let line = self.last_line(true, SIDE_REQUEST_TIMEOUT).await?.unwrap_or_default();
            if self.log.time_of(&line).is_some_and(|time| period.contains(&time)) {
                return Ok(Some(ResponseEnd::OtherRun));
            }
        }
    }

    async fn last_line(&mut self, is_previous: bool, limit: Duration) -> Result<Option<Vec<u8>>, Stopped> {
        let shared = self.shared.clone();
        let name = self.name.clone();
        Ok(self.wait(timeout(limit, shared.last_line(&name, is_previous))).await?.ok().flatten())
    }

    /// Reports the gaps, and sends the collected lines once the pipeline has room for them.
    async fn send(&mut self) -> Result<(), Stopped> {
        for gap in std::mem::take(&mut self.log.gaps) {
            self.shared.report_gap(gap.cause, &self.name, &self.origin, &gap.describe(self.name.number));
            if !self.partition.send_marker(unix_now(), self.position(false), FlushReason::EndOfText) {
                return Err(Stopped);
            }
        }

        if self.log.frames.is_empty() {
            return Ok(());
        }
        self.set_failures(0, None);
        let mut permit = tokio::select! {
            permit = self.partition.acquire(self.log.frames.len()) => permit,
            _ = self.shutdown.wait_for(|stop| *stop) => return Err(Stopped),
        };
        permit.buffer.clear();
        permit.buffer.extend_from_slice(&std::mem::take(&mut self.log.frames));
        self.sent = self.log.cursor;
        self.shared.sender.progress().follow.record_read(&self.name.deployment);
        self.idle.reset(Instant::now().into_std());
        let (seed, position) = (container_seed(&self.name.id), self.position(false));
        self.partition.send(permit, seed, 0, unix_now(), position, None).then_some(()).ok_or(Stopped)
    }
}
