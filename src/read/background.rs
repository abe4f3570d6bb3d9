//! Reads on a thread of its own, for a caller that does other work meanwhile.

use tokio::sync::{oneshot, watch};

use super::outcome::ReadOutcome;
use super::planned_read::{LogReadError, PlannedRead, ReadOptions};
use crate::pipeline::engine::{Extent, SinkErrors};
use crate::pipeline::engine::{RunOutcome, StartError};

/// A read on a background thread, which does not delay process exit. It stops when this is dropped.
pub struct LogReader {
    stop: watch::Sender<bool>,
    ended: oneshot::Receiver<Result<ReadOutcome, StartError>>,
}

impl LogReader {
    pub(super) fn start(read: PlannedRead, extent: Extent) -> Result<LogReader, LogReadError> {
        let stop = watch::Sender::new(false);
        let (sender, ended) = oneshot::channel();
        let sink_errors = if extent == Extent::Follow { SinkErrors::Retry } else { SinkErrors::End };

        let explains_input = !read.context.question.fields.is_empty();

        let stopped = stop.clone();
        std::thread::Builder::new().spawn(move || {
            let outcome = read
                .run(ReadOptions { extent, sink_errors, explains_input, ..ReadOptions::default() }, &stopped);
            // The receiver may have been dropped.
            drop(sender.send(outcome));
        })?;
        Ok(LogReader { stop, ended })
    }

    /// Whether the pipeline has finished or failed.
    pub fn has_ended(&self) -> bool {
        !self.ended.is_empty() || *self.stop.borrow()
    }

    /// Waits until the pipeline finishes or fails. Cancel safe.
    pub async fn wait(&mut self) -> Result<RunOutcome, LogReadError> {
        Ok(self.outcome().await?.run)
    }

    /// Like [`LogReader::wait`], with the notes about the fields that the request has declared.
    pub async fn outcome(&mut self) -> Result<ReadOutcome, LogReadError> {
        Ok((&mut self.ended).await.map_err(|_| LogReadError::Panicked)??)
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}
