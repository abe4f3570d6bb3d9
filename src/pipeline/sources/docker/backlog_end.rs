//! Tells a busy engine from the end of the backlog, which a followed response does not mark.
//!
//! * The log's last record is requested beside the read, because a delay would lose the log of a short-lived container.
//! * Podman's times are whole seconds, so the end of the text is compared too.

use tokio::task::JoinHandle;

use crate::base::event::{NO_TIME, Nanos};
use crate::base::net::tasks;

/// Bytes at the end of a record that tell it from others of the same time.
const COMPARED_BYTES: usize = 256;

/// The last of some records.
#[derive(Debug)]
pub(super) struct LastRecord {
    time: Nanos,
    end: Vec<u8>,
}

impl LastRecord {
    /// Takes it from framed records, of which there may be none.
    pub(super) fn new(time: Nanos, records: &[u8]) -> LastRecord {
        LastRecord { time, end: records[records.len().saturating_sub(COMPARED_BYTES)..].to_vec() }
    }

    fn has_reached(&self, target: &LastRecord) -> bool {
        self.time > target.time || self.time == target.time && self.end.ends_with(&target.end)
    }
}

enum Target {
    Requested(JoinHandle<Option<LastRecord>>),
    Known(LastRecord),
    Unavailable,
}

/// A reader's way to the end of its backlog.
pub(super) struct BacklogEnd {
    target: Target,
    /// The last record that the reader has sent.
    pub(super) read: LastRecord,
}

impl BacklogEnd {
    /// Starts the request for the log's last record.
    pub(super) fn start(request: impl Future<Output = Option<LastRecord>> + Send + 'static) -> BacklogEnd {
        BacklogEnd { target: Target::Requested(tasks::spawn(request)), read: LastRecord::new(NO_TIME, &[]) }
    }

    /// Whether the engine may still owe records.
    pub(super) fn is_ahead(&self) -> bool {
        match &self.target {
            Target::Requested(_) => true,
            Target::Known(last) => !self.read.has_reached(last),
            // Nothing shows that the log is empty.
            Target::Unavailable => self.read.time == NO_TIME,
        }
    }

    /// Returns once, when the request has ended. It is safe to cancel.
    pub(super) async fn answered(&mut self) {
        let Target::Requested(request) = &mut self.target else { return std::future::pending().await };
        self.target = request.await.ok().flatten().map_or(Target::Unavailable, Target::Known);
    }
}
