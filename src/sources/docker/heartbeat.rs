//! A container's partition sender, with heartbeats while its log is idle.

use std::time::Duration;

use tokio::time::Instant;

use super::position::by_api;
use super::reader_context::ReaderContext;
use crate::event::FlushReason;
use crate::event::unix_now;
use crate::input::decode::StreamPositions;
use crate::input::idle_timer::IdleTimer;
use crate::input::{PartitionSender, Shutdown};

/// Shortened heartbeat delay if there is nothing to read, so that a quiet container does not delay others.
const FRESH: Duration = Duration::from_millis(400);

/// How long other partitions wait for the container engine's first response.
const SLOW: Duration = Duration::from_secs(5);

/// A partition sender that sends control messages while idle.
pub(super) struct HeartbeatSender {
    pub(super) outlet: PartitionSender,
    pub(super) seed: u128,
    /// The container has exited and its log is fully read.
    pub(super) ended: bool,
    quiet: IdleTimer,
    pub(super) shutdown: Shutdown,
    /// Read to the end without heartbeats: a slow engine still has data to send.
    once: bool,
    answered: bool,
}

impl HeartbeatSender {
    /// Wraps a partition sender. In `once` mode it sends no heartbeats.
    pub(super) fn new(outlet: PartitionSender, seed: u128, shared: &ReaderContext) -> HeartbeatSender {
        let (shutdown, quiet) = (shared.shutdown.clone(), IdleTimer::new(shared.live));
        let mut way = HeartbeatSender {
            outlet,
            seed,
            ended: false,
            quiet,
            shutdown,
            once: shared.once,
            answered: false,
        };
        if !way.once {
            way.quiet.heard();
            way.quiet.hurry(SLOW);
        }
        way
    }

    /// Records that the engine has started sending the log.
    pub(super) fn answered(&mut self) {
        if !std::mem::replace(&mut self.answered, true) {
            self.heard(true);
        }
    }

    /// Restarts the idle timer. Set `fresh` if reading is only about to start, to shorten the delay.
    pub(super) fn heard(&mut self, fresh: bool) {
        if self.once {
            return;
        }
        self.quiet.heard();
        if fresh {
            self.quiet.hurry(FRESH);
        }
    }

    /// Sends a flush marker. Returns `false` if the pipeline has closed.
    pub(super) fn say(&mut self, streams: &StreamPositions, end: FlushReason) -> bool {
        self.outlet.send_marker(unix_now(), by_api(streams, self.ended), end)
    }

    /// Awaits a future, sending heartbeats meanwhile. Returns `None` if the reader must stop.
    pub(super) async fn during<T>(
        &mut self,
        streams: &StreamPositions,
        what: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::pin!(what);
        loop {
            let due = self.quiet.due().map(Instant::from_std);
            let far = Instant::now() + Duration::from_secs(86_400);
            tokio::select! {
                biased;
                done = &mut what => return Some(done),
                _ = self.shutdown.wait_for(|stop| *stop) => return None,
                () = tokio::time::sleep_until(due.unwrap_or(far)), if due.is_some() => {
                    let end = self.quiet.say(Instant::now().into_std());
                    let position = by_api(streams, self.ended);
                    if end.is_some_and(|end| !self.outlet.send_marker(unix_now(), position, end)) {
                        return None;
                    }
                }
            }
        }
    }
}
