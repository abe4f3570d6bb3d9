//! Replays container events from before startup, as far as the container engine retains them.

use std::collections::BTreeMap;

use tokio_stream::StreamExt as _;

use super::Supervisor;
use crate::event::Nanos;
use crate::event::unix_now;
use crate::platform::events::ContainerEvent;
use crate::platform::{ClientError, Deployment};

impl Supervisor {
    /// Emits events since the start of the time range being read, including those of removed containers. Runs before
    /// the source is ready, so that a time-ordered merge waits for them.
    pub(super) async fn emit_past_events(&self) {
        let since = match (self.last_event_time, self.source.since) {
            // When following, the event stream itself resumes after the last event. Without `since`, only new events
            // are wanted.
            (Some(_), _) | (None, None) if !self.mode.once => return,
            (None, _) if self.mode.from_now => return,
            (last_event, since) => last_event.max(since).unwrap_or(0),
        };
        if let Err(error) = self.emit_events_since(since).await {
            tracing::warn!(%error, "cannot get past events from the container engine");
        }
    }

    async fn emit_events_since(&self, since: Nanos) -> Result<(), ClientError> {
        let Some(lifecycle) = &self.lifecycle else { return Ok(()) };
        let mut events = self.shared.client().events(Some(since), Some(unix_now())).await?;
        let mut past: BTreeMap<String, Vec<ContainerEvent>> = BTreeMap::new();
        while let Some(event) = events.try_next().await? {
            past.entry(event.id.clone()).or_default().push(event);
        }
        for (id, history) in &past {
            let from_event = Deployment::from_event(&history[0]);
            let known = self.known.get(id).map(|known| &known.deployment);
            if let Some(container) =
                known.or_else(|| self.selection.matches(&from_event).then_some(&from_event))
            {
                // In `once` mode, close the partition, or the pipeline would wait for it.
                lifecycle.send_past(container, history, self.mode.once).await;
            }
        }
        Ok(())
    }
}
