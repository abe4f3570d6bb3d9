//! Containers removed while mcpp was not running: flushes their saved state and reports possible gaps.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde_json::Value;

use tokio_stream::StreamExt as _;

use super::super::lifecycle::report_gap;
use super::super::position::SavedPosition;
use super::Supervisor;
use crate::event::time::to_rfc3339;
use crate::event::unix_now;
use crate::event::{FlushReason, Identity, NO_TIME, Nanos, Origin, PartitionId, SharedOrigin};
use crate::input::decode::DockerStream;
use crate::input::file_reader::FilePosition;
use crate::input::{DynDecoder, PartitionStart};
use crate::platform::Client;
use crate::platform::events::ContainerAction;

/// Details from a container's removal event.
struct RemovedContainer {
    name: Option<String>,
    time: Option<Nanos>,
}

impl Supervisor {
    /// Reports previously read containers that were removed and may have had unread output. Drops the positions of
    /// those that were fully read.
    pub(super) async fn report_removed(&self, existing: &HashSet<&str>) {
        let sender = &self.shared.sender;
        let is_container = |key: &str| key.len() == 64 && key.bytes().all(|b| b.is_ascii_hexdigit());
        let (ended, unfinished): (Vec<_>, Vec<_>) = sender
            .unclaimed()
            .into_iter()
            .filter(|key| is_container(key) && !existing.contains(key.as_str()))
            .filter_map(|key| sender.peek(&key).map(|position| (key, position)))
            .partition(|(_, position)| SavedPosition::parse(position).ended);
        for (id, _) in ended {
            if !sender.has_pending(&id) {
                sender.forget(&id);
            }
        }
        let Some(first) = unfinished.iter().map(|(_, position)| read_at(position)).min() else { return };
        let removals = fetch_removals(&self.shared.client(), first).await;
        for (id, position) in unfinished {
            self.flush_and_report(&id, &position, removals.get(&id));
        }
    }

    fn flush_and_report(&self, id: &str, position: &Value, removed: Option<&RemovedContainer>) {
        let sender = &self.shared.sender;
        let short = || id.get(..12).unwrap_or(id).to_owned();
        let name = removed.and_then(|removed| removed.name.clone()).unwrap_or_else(short);
        let origin =
            Origin { deployment: Some(name.clone()), container: Some(id.to_owned()), ..Origin::default() };
        // Flush buffered records: no more input will arrive.
        let saved = sender.resume(id);
        let streams = SavedPosition::parse(position).streams.unwrap_or_default();
        let longest = self.shared.max_line_bytes;
        let decoder: Arc<dyn DynDecoder> = FilePosition::decoder_of(position, longest)
            .unwrap_or_else(|| Arc::new(DockerStream::new(longest, false, streams)));
        let partition = PartitionId {
            key: id.to_owned(),
            name: name.clone(),
            identity: Identity::Container,
            origin: SharedOrigin::new(origin.clone()),
        };
        let seq = saved.as_ref().map_or(0, |saved| saved.seq);
        let mut partition_sender =
            sender.open(partition, PartitionStart { decoder, saved, seq, start: position.clone() });
        let mut ended = position.clone();
        ended["ended"] = true.into();
        partition_sender.send_marker(unix_now(), ended.clone(), FlushReason::ContainerExit);
        partition_sender.send_marker(unix_now(), ended, FlushReason::EndOfInput);
        let when = removed.and_then(|removed| removed.time).map(|time| format!(" at {}", to_rfc3339(time)));
        let size = match FilePosition::unread(position) {
            0 => String::new(),
            size => format!(", {size} bytes at least"),
        };
        let text = format!(
            "{name} was removed{} while mcpp was not reading it, or just before: its output after {}{size} is lost, unless a sink has it already",
            when.unwrap_or_default(),
            to_rfc3339(read_at(position)),
        );
        report_gap(self.lifecycle.as_ref(), id, &name, Some(origin), text);
    }
}

/// The timestamp of the last record read, or else the time of reading.
fn read_at(position: &Value) -> Nanos {
    let latest = SavedPosition::parse(position).streams.unwrap_or_default().latest;
    if latest == NO_TIME { position["at"].as_i64().unwrap_or(0) } else { latest }
}

/// Removal events since `since`, by container id.
async fn fetch_removals(client: &Client, since: Nanos) -> HashMap<String, RemovedContainer> {
    let mut found = HashMap::new();
    let Ok(mut events) = client.events(Some(since), Some(unix_now())).await else { return found };
    while let Ok(Some(event)) = events.try_next().await {
        if event.action == ContainerAction::Destroy {
            found.insert(event.id, RemovedContainer { name: event.name, time: event.time });
        }
    }
    found
}
