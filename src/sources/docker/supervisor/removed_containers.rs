//! Containers removed while mcpp was not running: flushes their saved state and reports possible gaps.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde_json::Value;

use super::super::lifecycle::lost;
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
    pub(super) async fn tell_removed(&self, there: &HashSet<&str>) {
        let emit = &self.shared.emit;
        let is_container = |key: &str| key.len() == 64 && key.bytes().all(|b| b.is_ascii_hexdigit());
        let (ended, gone): (Vec<_>, Vec<_>) = emit
            .unclaimed()
            .into_iter()
            .filter(|key| is_container(key) && !there.contains(key.as_str()))
            .filter_map(|key| emit.peek(&key).map(|position| (key, position)))
            .partition(|(_, position)| SavedPosition::read(position).ended);
        for (id, _) in ended {
            if !emit.owes(&id) {
                emit.forget(&id);
            }
        }
        let Some(first) = gone.iter().map(|(_, position)| read_at(position)).min() else { return };
        let happened = happened(&self.shared.client(), first).await;
        for (id, position) in gone {
            self.tell_one(&id, &position, happened.get(&id));
        }
    }

    fn tell_one(&self, id: &str, position: &Value, removed: Option<&RemovedContainer>) {
        let emit = &self.shared.emit;
        let short = || id.get(..12).unwrap_or(id).to_owned();
        let name = removed.and_then(|removed| removed.name.clone()).unwrap_or_else(short);
        let origin =
            Origin { deployment: Some(name.clone()), container: Some(id.to_owned()), ..Origin::default() };
        // Flush buffered records: no more input will arrive.
        let saved = emit.resume(id);
        let streams = SavedPosition::read(position).streams.unwrap_or_default();
        let longest = self.shared.longest;
        let decoder: Arc<dyn DynDecoder> = FilePosition::decoder_of(position, longest)
            .unwrap_or_else(|| Arc::new(DockerStream::new(longest, false, streams)));
        let partition = PartitionId {
            key: id.to_owned(),
            name: name.clone(),
            identity: Identity::Container,
            origin: SharedOrigin::new(origin.clone()),
        };
        let seq = saved.as_ref().map_or(0, |saved| saved.seq);
        let mut outlet =
            emit.open(partition, PartitionStart { decoder, saved, seq, start: position.clone() });
        let mut ended = position.clone();
        ended["ended"] = true.into();
        outlet.send_marker(unix_now(), ended.clone(), FlushReason::Life);
        outlet.send_marker(unix_now(), ended, FlushReason::Input);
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
        lost(self.lives.as_ref(), id, &name, Some(origin), text);
    }
}

/// The timestamp of the last record read, or else the time of reading.
fn read_at(position: &Value) -> Nanos {
    let latest = SavedPosition::read(position).streams.unwrap_or_default().latest;
    if latest == NO_TIME { position["at"].as_i64().unwrap_or(0) } else { latest }
}

/// Removal events since `since`, by container id.
async fn happened(client: &Client, since: Nanos) -> HashMap<String, RemovedContainer> {
    let mut found = HashMap::new();
    let Ok(mut events) = client.events(Some(since), Some(unix_now())).await else { return found };
    while let Ok(Some(happening)) = events.next().await {
        if happening.action == ContainerAction::Destroy {
            found.insert(happening.id, RemovedContainer { name: happening.name, time: happening.time });
        }
    }
    found
}
