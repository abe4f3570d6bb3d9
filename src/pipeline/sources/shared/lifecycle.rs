//! Emits container lifecycle changes as events.
//!
//! * Each container has a separate partition for them, `ID/life`, opened on first use.
//! * The partition is retired with its container. The time of its last event remains in the checkpoint, so that a restart
//!   does not request that event again.
//! * Event ids derive from the container, the engine time and the action, so they are stable across replays.
//! * The events have the field `event.kind`, and `parse` leaves them unchanged.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::decode::LifecycleDecoder;
use crate::base::event::unix_now;
use crate::base::event::{Identity, Nanos, Origin, PartitionId, SharedOrigin};
use crate::base::net::tasks;
use crate::base::telemetry::Progress;
use crate::base::telemetry::failpoint;
use crate::base::telemetry::read_counters::GapCause;
use crate::containers::Deployment;
use crate::containers::events::{ContainerAction, ContainerEvent};
use crate::containers::recent_events::RecentEvents;
use crate::pipeline::sources::shared::file_reader::container_seed;
use crate::pipeline::sources::shared::{PartitionSender, PartitionStart, SourceSender};

/// The kind of the one event that is not the container engine's.
const GAP: &str = "gap";

/// Lifecycle events of one container, queued for sending.
struct LifecycleRecord {
    id: String,
    name: String,
    /// Events with their times, in order.
    lines: Vec<(Nanos, Value)>,
    origin: Option<Origin>,
    /// Closes the partition afterwards.
    last: bool,
    /// Dropped once the events are sent.
    _done: Option<oneshot::Sender<()>>,
}

/// A request to the task that owns the partitions.
enum LifecycleRequest {
    Send(Box<LifecycleRecord>),
    /// Retires the partition of the container with this id.
    Retire(String),
}

/// The open partitions by container id, each with the time of its last event.
type OpenPartitions = HashMap<String, (PartitionSender, Nanos)>;

/// Key of a container's lifecycle partition.
pub(crate) fn lifecycle_key(id: &str) -> String {
    format!("{id}/life")
}

/// The id of the container that a lifecycle partition belongs to.
pub(crate) fn lifecycle_container(key: &str) -> Option<&str> {
    key.strip_suffix("/life")
}

/// The time from which the container engine's events are not delivered yet, according to the saved state.
pub(crate) fn saved_event_time(source: &SourceSender) -> Option<Nanos> {
    let keys = source.unclaimed();
    let saved = keys
        .iter()
        .filter(|key| lifecycle_container(key).is_some())
        .filter_map(|key| saved_time(source, key));
    saved.chain(source.retired_until()).max().map(|time| time.saturating_add(1))
}

/// The time of the last event in an unopened partition.
fn saved_time(source: &SourceSender, key: &str) -> Option<Nanos> {
    source.peek(key)?["life"].as_i64().filter(|time| *time > 0)
}

/// Display name of a container's lifecycle partition.
pub(crate) fn lifecycle_name(container: &str) -> String {
    format!("{container} (life)")
}

/// Sends lifecycle events to the pipeline.
pub(crate) struct LifecycleSender {
    sender: mpsc::UnboundedSender<LifecycleRequest>,
}

/// An event's kind, level and message; `None` if the action is not reported.
fn describe(event: &ContainerEvent, name: &str) -> Option<(&'static str, &'static str, String)> {
    let description = match &event.action {
        ContainerAction::Start => ("container_start", "INFO", format!("{name} started")),
        ContainerAction::Die => match event.exit_code() {
            Some(0) => ("container_exit", "INFO", format!("{name} exited with code 0")),
            Some(code) => ("container_exit", "WARN", format!("{name} exited with code {code}")),
            None => ("container_exit", "INFO", format!("{name} exited")),
        },
        ContainerAction::OutOfMemory => ("container_oom", "ERROR", format!("{name} ran out of memory")),
        ContainerAction::Restart => ("container_restart", "INFO", format!("{name} was restarted")),
        ContainerAction::Destroy => ("container_remove", "INFO", format!("{name} was removed")),
        ContainerAction::Health(health) => {
            let level = if health == "unhealthy" { "WARN" } else { "INFO" };
            ("container_health", level, format!("{name} is {health}"))
        }
        _ => return None,
    };
    Some(description)
}

/// Adds an event to its container's `history`, and returns its time and JSON line.
fn to_line(
    event: &ContainerEvent,
    name: &str,
    history: &mut RecentEvents,
    omits_stops: bool,
) -> Option<(Nanos, Value)> {
    history.add(event);
    let (kind, level, text) = describe(event, name)?;
    let time = event.time.unwrap_or_else(unix_now);
    let mut line = json!({ "time": time, "kind": kind, "level": level, "text": text });
    if event.action == ContainerAction::Die {
        line["exit_code"] = event.exit_code().into();
        // A request may have come before the first event, or be reported only after the exit.
        let may_miss = omits_stops || history.started.is_none() || history.was_signalled;
        line["stop_requested"] = history.known_stop_request(may_miss).into();
    }
    Some((time, line))
}

impl LifecycleSender {
    /// Spawns a task that forwards events to `source`. It ends when this sender is dropped.
    pub(crate) fn new(source: Arc<SourceSender>) -> LifecycleSender {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        tasks::spawn(async move {
            let mut open = OpenPartitions::new();
            while let Some(request) = receiver.recv().await {
                match request {
                    LifecycleRequest::Send(record) => {
                        if !forward(&source, &mut open, *record).await {
                            return;
                        }
                    }
                    LifecycleRequest::Retire(id) => {
                        let key = lifecycle_key(&id);
                        let last =
                            open.remove(&id).map(|(_, last)| last).or_else(|| saved_time(&source, &key));
                        source.retire(&key, last.filter(|time| *time > 0));
                    }
                }
            }
        });
        LifecycleSender { sender }
    }

    fn queue(&self, record: LifecycleRecord) {
        // Sending fails only if the pipeline has closed.
        drop(self.sender.send(LifecycleRequest::Send(Box::new(record))));
    }

    /// Retires a removed container's partition after its queued events.
    pub(crate) fn retire(&self, id: &str) {
        drop(self.sender.send(LifecycleRequest::Retire(id.to_owned())));
    }

    /// Queues a container event, and adds it to the container's `history`.
    pub(crate) fn send(
        &self,
        event: &ContainerEvent,
        container: &Deployment,
        history: &mut RecentEvents,
        omits_stops: bool,
    ) {
        let Some(line) = to_line(event, &container.name, history, omits_stops) else { return };
        let (id, name, origin) = (event.id.clone(), container.name.clone(), container.to_origin());
        self.queue(LifecycleRecord {
            id,
            name,
            lines: vec![line],
            origin: Some(origin),
            last: false,
            _done: None,
        });
    }

    /// Sends a container's past events and waits until they are in flight. `last` closes the partition afterwards.
    pub(crate) async fn send_past(
        &self,
        container: &Deployment,
        past: &[ContainerEvent],
        omits_stops: bool,
        last: bool,
    ) {
        let mut history = RecentEvents::default();
        let lines: Vec<_> =
            past.iter().filter_map(|one| to_line(one, &container.name, &mut history, omits_stops)).collect();
        if lines.is_empty() {
            return;
        }
        let (id, name, origin) = (container.id.clone(), container.name.clone(), Some(container.to_origin()));
        let (done, sent) = oneshot::channel();
        self.queue(LifecycleRecord { id, name, lines, origin, last, _done: Some(done) });
        drop(sent.await);
    }

    /// Queues a gap event.
    pub(crate) fn send_gap(&self, id: &str, name: &str, origin: Option<Origin>, text: String) {
        let time = unix_now();
        let line = json!({ "time": time, "kind": GAP, "level": "WARN", "text": text });
        let (id, name, lines) = (id.to_owned(), name.to_owned(), vec![(time, line)]);
        self.queue(LifecycleRecord { id, name, lines, origin, last: false, _done: None });
    }
}

/// Counts and logs a gap, and emits a gap event if lifecycle events are enabled.
pub(crate) fn report_gap(
    progress: &Progress,
    cause: GapCause,
    lifecycle: Option<&LifecycleSender>,
    id: &str,
    name: &str,
    origin: Option<Origin>,
    text: String,
) {
    progress.read.record_gap(cause, name);
    tracing::warn!(container = name, gaps = progress.read.gaps.get(), "{text}");
    if let Some(lifecycle) = lifecycle {
        lifecycle.send_gap(id, name, origin, text);
    }
}

async fn forward(source: &SourceSender, open: &mut OpenPartitions, record: LifecycleRecord) -> bool {
    let (mut sender, mut last) = match open.remove(&record.id) {
        Some(open) => open,
        None => {
            let key = lifecycle_key(&record.id);
            let saved = source.resume(&key);
            let last =
                saved.as_ref().and_then(|saved| saved.position.get()["life"].as_i64()).unwrap_or(i64::MIN);
            let origin = record.origin.clone().unwrap_or_else(|| Origin {
                deployment: Some(record.name.clone()),
                container: Some(record.id.clone()),
                ..Origin::default()
            });
            let partition = PartitionId {
                key,
                name: lifecycle_name(&record.name),
                path: None,
                identity: Identity::Container,
                origin: SharedOrigin::new(origin),
            };
            let start = json!({ "life": i64::MIN });
            let opened = PartitionStart::resuming(Arc::new(LifecycleDecoder), saved, start);
            (source.open(partition, opened), last)
        }
    };
    let mut text = String::new();
    for (time, line) in &record.lines {
        // The container engine replays past events after mcpp restarts. A gap has mcpp's time, and may overtake them.
        if line["kind"] != GAP {
            if *time <= last {
                continue;
            }
            last = *time;
        }
        text += &format!("{line}\n");
    }
    if !text.is_empty() {
        let mut permit = sender.acquire(text.len()).await;
        permit.buffer.clear();
        permit.buffer.extend_from_slice(text.as_bytes());
        let seed = container_seed(&lifecycle_key(&record.id));
        failpoint::point("docker-before-life");
        if !sender.send(permit, seed, 0, unix_now(), json!({ "life": last }), None) {
            return false;
        }
    }
    // Flush immediately: these events have no continuation lines. Without new events the marker is needed too, because
    // a partition that never becomes idle holds back the watermark.
    if !sender.send_marker(
        unix_now(),
        json!({ "life": last }),
        crate::base::event::FlushReason::ContainerExit,
    ) {
        return false;
    }
    if !record.last {
        open.insert(record.id, (sender, last));
    }
    true
}
