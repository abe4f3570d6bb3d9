//! A container's partition sender, with heartbeats while its log is idle.

use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::Instant;

use super::backlog_end::BacklogEnd;
use super::position::api_position;
use super::reader_context::ReaderContext;
use crate::base::event::{FlushReason, NO_TIME, unix_now};
use crate::pipeline::sources::shared::decode::StreamPositions;
use crate::pipeline::sources::shared::idle_timer::{INITIAL_DELAY, IdleTimer};
use crate::pipeline::sources::shared::{PartitionSender, Shutdown};

/// Shortened heartbeat delay if there is nothing to read, so that a quiet container does not delay others.
const FIRST_HEARTBEAT_DELAY: Duration = Duration::from_millis(400);

/// How long other partitions wait for the container engine's first response, or for more of a known backlog.
const BACKLOG_GRACE: Duration = Duration::from_secs(5);

/// A partition sender that sends control messages while idle.
pub(super) struct HeartbeatSender {
    pub(super) inner: PartitionSender,
    pub(super) seed: u128,
    /// The container has exited and its log is fully read.
    pub(super) ended: bool,
    /// Present while a followed tail is read, which the first heartbeat ends.
    pub(super) backlog_end: Option<Box<BacklogEnd>>,
    idle: IdleTimer,
    pub(super) shutdown: Shutdown,
    /// Read to the end without heartbeats: a slow engine still has data to send.
    once: bool,
    has_response: bool,
}

impl HeartbeatSender {
    /// Wraps a partition sender. In `once` mode it sends no heartbeats.
    pub(super) fn new(inner: PartitionSender, seed: u128, shared: &ReaderContext) -> HeartbeatSender {
        let (shutdown, idle) =
            (shared.shutdown.clone(), IdleTimer::new(shared.live, Instant::now().into_std()));
        let mut sender = HeartbeatSender {
            inner,
            seed,
            ended: false,
            backlog_end: None,
            idle,
            shutdown,
            once: shared.once,
            has_response: false,
        };
        if !sender.once {
            sender.idle.reset(Instant::now().into_std());
            sender.idle.reschedule(BACKLOG_GRACE);
        }
        sender
    }

    /// Records that the engine has started sending the log.
    pub(super) fn on_response(&mut self) {
        if !std::mem::replace(&mut self.has_response, true) {
            self.reset_idle(true);
        }
    }

    /// Restarts the idle timer. Set `fresh` if reading is only about to start, to shorten the delay.
    pub(super) fn reset_idle(&mut self, fresh: bool) {
        if self.once {
            return;
        }
        self.idle.reset(Instant::now().into_std());
        if fresh {
            self.idle.reschedule(FIRST_HEARTBEAT_DELAY);
        }
    }

    /// Sends a flush marker. Returns `false` if the pipeline has closed.
    pub(super) fn send_marker(&mut self, streams: &StreamPositions, reason: FlushReason) -> bool {
        self.inner.send_marker(unix_now(), api_position(streams, self.ended), reason)
    }

    /// Delays the next heartbeat while the engine owes backlog.
    fn wait_for_backlog(&mut self, streams: &StreamPositions) {
        let Some(end) = &self.backlog_end else { return };
        if end.is_ahead() && !self.ended {
            return self.idle.reschedule(BACKLOG_GRACE);
        }

        self.backlog_end = None;
        self.idle.reschedule(if streams.latest == NO_TIME { FIRST_HEARTBEAT_DELAY } else { INITIAL_DELAY });
    }

    /// Awaits a future, sending heartbeats meanwhile. Returns `None` if the reader must stop.
    pub(super) async fn with_heartbeats<T>(
        &mut self,
        streams: &StreamPositions,
        what: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::pin!(what);
        loop {
            self.wait_for_backlog(streams);
            let answered = OptionFuture::from(self.backlog_end.as_mut().map(|end| end.answered()));
            let due = self.idle.due().map(Instant::from_std);
            let far = Instant::now() + Duration::from_secs(86_400);
            tokio::select! {
                biased;
                done = &mut what => return Some(done),
                _ = self.shutdown.wait_for(|stop| *stop) => return None,
                Some(()) = answered => {}
                () = tokio::time::sleep_until(due.unwrap_or(far)), if due.is_some() => {
                    let end = self.idle.poll(Instant::now().into_std());
                    if end == Some(FlushReason::Idle) {
                        self.backlog_end = None;
                    }
                    let position = api_position(streams, self.ended);
                    if end.is_some_and(|end| !self.inner.send_marker(unix_now(), position, end)) {
                        return None;
                    }
                }
            }
        }
    }
}
