//! Reads a container's log to its present end after the shutdown signal, or reports its rest.
//!
//! A silent follower proves nothing, because the engine may be busy. A request with `since` makes the engine scan the log, so
//! the reader first asks for the last record alone.

use tokio::sync::watch;

use super::{ApiReader, ReadOutcome, RequestMode, ResponseEnd, request_last_record};
use crate::base::event::SECOND;
use crate::containers::ClientError;
use crate::pipeline::sources::shared::last_read::UnreadText;

impl ApiReader {
    /// Ends the reader, after its last read if the stop has one.
    pub(super) async fn stop(mut self) -> ReadOutcome {
        let last_read = self.shared.sender.last_read().clone();
        if !last_read.has_begun() || self.is_fully_read() {
            return ReadOutcome::Read(None);
        }

        match last_read.in_time(self.read_rest()).await {
            Some(Ok(true)) => return ReadOutcome::Read(None),
            Some(Err(ClientError::NotFound { .. } | ClientError::Conflict { .. })) => {
                return self.end_removed();
            }
            Some(Err(_)) => {}
            Some(Ok(false)) | None => self.sender.inner.keep_held_records(),
        }
        last_read.report_unread(self.name(), UnreadText::Unknown);
        ReadOutcome::Read(None)
    }

    /// Returns whether the log is read. A one-off run has had its time.
    async fn read_rest(&mut self) -> Result<bool, ClientError> {
        if self.shared.once {
            return Ok(false);
        }
        let never = watch::Sender::new(false);
        self.sender.shutdown = never.subscribe();
        self.splitter.clear();
        if self.has_last_record().await {
            return Ok(true);
        }

        self.mode = RequestMode::Poll;
        let end = self.request_log().await?;
        Ok(!matches!(end, ResponseEnd::Stop) && !self.cursor.is_desynced())
    }

    /// Whether the log ends with the last record that was sent, and none before it can have been skipped.
    async fn has_last_record(&mut self) -> bool {
        let latest = self.cursor.streams.latest;
        // Podman's times are whole seconds, so they identify no record.
        if self.may_have_rotated || self.cursor.is_desynced() || latest % SECOND == 0 {
            return false;
        }

        let response =
            request_last_record(&self.shared.client(), &self.log_path(), self.requested_since).await;
        let Ok(response) = response else { return false };
        let mut last = self.splitter.skim(response);
        last.streams.latest == latest && last.take_engine_error().is_none()
    }
}
