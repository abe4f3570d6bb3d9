//! The sources' part in a stop that may have no next start.
//!
//! * The engine sets the [`LastReadTerms`] before it signals the shutdown. Without them, sources stop at once, and stages
//!   keep their held records for the next run.
//! * With them, sources read to the present end of their input, and a partition that closes ends its held record.
//! * A source has an unknown rest until it confirms that it has looked for unread input, and reported any.
//! * A partition with unread lines keeps its held record, because those lines may continue it.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

use tokio::sync::watch;

use crate::base::event::{FlushReason, Identity, PartitionId};
use crate::base::telemetry::Counter;

/// How the sources end after the shutdown signal.
#[derive(Clone, Copy, Debug)]
pub struct LastReadTerms {
    /// When reading ends, even if text is left.
    pub until: Instant,
    /// No run follows, so a last line without a line end is complete.
    pub is_final: bool,
    /// Whether the logs that arrive through an API have caught up. Their readers cannot know that.
    pub streams_are_read: bool,
}

/// A log that the last read has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadLog {
    /// Its display name.
    pub name: String,
    /// The text after its position.
    pub rest: UnreadText,
}

/// An amount of text, as exactly as a stop has time to find out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreadText {
    /// The number of lines, with an incomplete last one.
    Lines(u64),
    /// The size of text that is too long to count.
    Bytes(u64),
    /// The text is compressed, unreadable, or in a pipe or a broker.
    Unknown,
}

/// The state that the engine and the sources of a run share.
#[derive(Debug, Default)]
pub struct LastRead {
    terms: OnceLock<LastReadTerms>,
    blocked_readers: Counter,
    /// How often a reader has found new text. Text without a line end yields no batch, but its writer is not quiet.
    pub growth: Counter,
    unread: Mutex<Vec<UnreadLog>>,
    /// The names of the sources whose rest is unknown.
    unconfirmed: Mutex<BTreeSet<String>>,
}

/// Counts a reader as blocked until it is dropped.
pub struct BlockedReader<'a>(&'a Counter);

impl Drop for BlockedReader<'_> {
    fn drop(&mut self) {
        self.0.sub(1);
    }
}

impl LastRead {
    /// Sets the terms, unless they are set.
    pub fn begin(&self, terms: LastReadTerms) {
        self.terms.get_or_init(|| terms);
    }

    /// Whether the terms are set.
    pub fn has_begun(&self) -> bool {
        self.terms.get().is_some()
    }

    /// Whether a source that reads on after the shutdown signal must stop now.
    pub fn is_over(&self, shutdown: &watch::Receiver<bool>) -> bool {
        *shutdown.borrow() && self.terms.get().is_none_or(|terms| Instant::now() >= terms.until)
    }

    /// Awaits `reading` until the time is up. Without terms, it does not start.
    pub async fn in_time<T>(&self, reading: impl Future<Output = T>) -> Option<T> {
        let until = self.terms.get()?.until;
        tokio::time::timeout_at(until.into(), reading).await.ok()
    }

    /// See [`LastReadTerms::is_final`].
    pub fn is_final(&self) -> bool {
        self.terms.get().is_some_and(|terms| terms.is_final)
    }

    /// The flush for a partition that closes now, unless its source knows of unread lines.
    pub fn closing_flush(&self, partition: &PartitionId) -> Option<FlushReason> {
        let terms = self.terms.get()?;
        if is_stream(partition) && !terms.streams_are_read {
            return None;
        }
        Some(if terms.is_final { FlushReason::EndOfInput } else { FlushReason::Stop })
    }

    /// Notes that a reader has text and waits for memory, so that its silence is not taken for an idle log.
    pub fn block(&self) -> BlockedReader<'_> {
        self.blocked_readers.add(1);
        BlockedReader(&self.blocked_readers)
    }

    /// Whether any reader waits for memory.
    pub fn has_blocked_readers(&self) -> bool {
        self.blocked_readers.get() > 0
    }

    /// Records a log for the run's last message.
    pub fn report_unread(&self, name: &str, rest: UnreadText) {
        let mut unread = self.unread.lock().unwrap_or_else(PoisonError::into_inner);
        unread.push(UnreadLog { name: name.to_owned(), rest });
    }

    /// Adds a source, which has yet to confirm its last read.
    pub(super) fn add_source(&self, source: &str) {
        self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner).insert(source.to_owned());
    }

    /// Records that a source has no rest, apart from the one that is reported.
    pub fn confirm(&self, source: &str) {
        self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner).remove(source);
    }

    /// Removes and returns the recorded logs, and the sources that have not confirmed their last read.
    pub fn take_unread(&self) -> Vec<UnreadLog> {
        let mut unread = std::mem::take(&mut *self.unread.lock().unwrap_or_else(PoisonError::into_inner));
        if self.has_begun() {
            for source in
                std::mem::take(&mut *self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner))
            {
                unread.push(UnreadLog { name: format!("source {source}"), rest: UnreadText::Unknown });
            }
        }
        unread
    }
}

/// Whether a partition is a container's log that arrives through an API.
pub fn is_stream(partition: &PartitionId) -> bool {
    partition.identity == Identity::Container && partition.path.is_none()
}
