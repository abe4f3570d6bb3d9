//! The container engine's event stream.
//!
//! * A malformed line is skipped and never ends the stream.
//! * A stream has each event once, although some versions of Podman repeat them.
//! * The stream ends when the engine stops; the caller resumes it with `since`.

mod replay;

use std::collections::HashMap;

use tokio_stream::Stream;

use crate::base::event::{Nanos, unix_now};
use crate::base::lexer::percent::percent_encode;

use super::api_types::EventLine;
use super::client::{Client, ClientError, EngineProduct, ReadTimeout, ResponseBody};
use replay::{SeenEvents, replays_events};

const MAX_LINE_BYTES: usize = 1 << 20;

/// Maximum number of containers whose last health status is retained.
const MAX_HEALTH_ENTRIES: usize = 65_536;

/// A container lifecycle event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerEvent {
    /// Full id of the container.
    pub id: String,
    /// Container name, if reported.
    pub name: Option<String>,
    /// What happened.
    pub action: ContainerAction,
    /// Event time by the engine's clock, in ns since the epoch.
    pub time: Option<Nanos>,
    /// All other attributes: labels, `exitCode`, `signal`.
    pub attributes: Vec<(String, String)>,
}

impl ContainerEvent {
    /// An attribute by its name.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.attributes.iter().find(|(k, _)| k == key).map(|(_, value)| value.as_str())
    }

    /// The exit code, if reported.
    pub fn exit_code(&self) -> Option<i64> {
        self.get("exitCode").or_else(|| self.get("containerExitCode"))?.parse().ok()
    }

    /// The event that Docker sends before such an exit. Podman only marks the exit.
    fn to_out_of_memory(&self) -> Option<ContainerEvent> {
        (self.action == ContainerAction::Die && self.get("oomKilled") == Some("true"))
            .then(|| ContainerEvent { action: ContainerAction::OutOfMemory, ..self.clone() })
    }

    fn from_line(line: &[u8]) -> Option<ContainerEvent> {
        let line: EventLine = match serde_json::from_slice(line) {
            Ok(line) => line,
            Err(cause) => {
                tracing::debug!(%cause, "cannot parse a container engine event");
                return None;
            }
        };
        if line.kind.is_some_and(|kind| kind != "container") {
            return None;
        }
        let attributes = line.actor.attributes;
        let action = match ContainerAction::parse(&line.action.or(line.status)?) {
            ContainerAction::Health(status) if status.is_empty() => {
                let attribute = attributes.iter().find(|(key, _)| key == "health_status");
                ContainerAction::Health(line.health_status.or_else(|| Some(attribute?.1.clone()))?)
            }
            action => action,
        };
        let seconds = || line.time?.checked_mul(crate::base::event::SECOND);
        Some(ContainerEvent {
            id: line.actor.id.or(line.id)?,
            name: attributes.iter().find(|(key, _)| key == "name").map(|(_, name)| name.clone()),
            action,
            time: line.time_nano.filter(|time| *time != 0).or_else(seconds),
            attributes,
        })
    }
}

/// The type of a container event.
#[derive(Clone, Debug, PartialEq, Eq, Hash, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum ContainerAction {
    /// Created, but not started yet.
    Create,
    /// Started.
    Start,
    /// Exited; see the `exitCode` attribute.
    #[strum(serialize = "die", serialize = "died")]
    Die,
    /// One of its processes was OOM-killed.
    #[strum(serialize = "oom")]
    OutOfMemory,
    /// Stopped on request; follows `die`.
    Stop,
    /// Restarted on request; follows `die` and `start`.
    Restart,
    /// Received a signal; see the `signal` attribute.
    Kill,
    /// Paused.
    Pause,
    /// Resumed.
    Unpause,
    /// Renamed.
    Rename,
    /// Health status changed to `healthy`, `unhealthy` or `starting`.
    #[strum(disabled)]
    Health(String),
    /// Removed, along with its log.
    #[strum(serialize = "destroy", serialize = "remove", serialize = "removed")]
    Destroy,
    /// Any other action, verbatim.
    #[strum(default)]
    Other(String),
}

impl ContainerAction {
    /// Parses a Docker or Podman action name.
    pub fn parse(text: &str) -> ContainerAction {
        if let Some(health) = text.strip_prefix("health_status") {
            let health = health.trim_start_matches(':').trim();
            return ContainerAction::Health(health.to_owned());
        }
        ContainerAction::from(text)
    }
}

/// The last health status by container id. Podman reports every health check, Docker only changes.
#[derive(Default)]
struct LastHealth(HashMap<String, String>);

impl LastHealth {
    /// Records an event, and returns whether it repeats the container's health status.
    fn is_repeat(&mut self, event: &ContainerEvent) -> bool {
        if self.0.len() >= MAX_HEALTH_ENTRIES {
            self.0.clear();
        }
        match &event.action {
            ContainerAction::Health(status) => {
                self.0.insert(event.id.clone(), status.clone()).as_ref() == Some(status)
            }
            ContainerAction::Die | ContainerAction::Destroy => {
                self.0.remove(&event.id);
                false
            }
            _ => false,
        }
    }
}

/// A stream of container events. Dropping it closes the connection.
struct ContainerEvents {
    body: ResponseBody,
    pending: Vec<u8>,
    /// Bytes of `pending` already searched for a newline.
    scanned: usize,
    /// The current line exceeds [`MAX_LINE_BYTES`] and is being skipped.
    skipping: bool,
    health: LastHealth,
    /// Kept only if the engine may send events again.
    seen: Option<SeenEvents>,
    /// The exit that follows the event which was derived from it.
    exit: Option<ContainerEvent>,
}

impl ContainerEvents {
    /// The next event, or `None` when the engine ends the stream. Cancel safe.
    async fn next(&mut self) -> Result<Option<ContainerEvent>, ClientError> {
        if let Some(exit) = self.exit.take() {
            return Ok(Some(exit));
        }

        let event = self.next_sent().await?;
        let Some(cause) = event.as_ref().and_then(ContainerEvent::to_out_of_memory) else { return Ok(event) };
        self.exit = event;
        Ok(Some(cause))
    }

    async fn next_sent(&mut self) -> Result<Option<ContainerEvent>, ClientError> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.pending[self.scanned..]) {
                let end = self.scanned + end;
                let line: Vec<u8> = self.pending.drain(..=end).collect();
                self.scanned = 0;
                if std::mem::take(&mut self.skipping) || line.trim_ascii().is_empty() {
                    continue;
                }
                if let Some(event) = ContainerEvent::from_line(&line)
                    && !self.seen.as_mut().is_some_and(|seen| seen.is_replayed(&event, unix_now()))
                    && !self.health.is_repeat(&event)
                {
                    return Ok(Some(event));
                }
                continue;
            }
            self.scanned = self.pending.len();
            if self.pending.len() > MAX_LINE_BYTES {
                self.pending.clear();
                (self.scanned, self.skipping) = (0, true);
            }
            if !self.body.read(&mut self.pending).await? {
                let line = std::mem::take(&mut self.pending);
                self.scanned = 0;
                return Ok((!self.skipping).then(|| ContainerEvent::from_line(&line)).flatten());
            }
        }
    }
}

impl Client {
    /// Streams container events from `since` (ns since the epoch; default: the current time) to `until` (default:
    /// unbounded). The engine retains a few hundred past events.
    pub async fn events(
        &self,
        since: Option<Nanos>,
        until: Option<Nanos>,
    ) -> Result<impl Stream<Item = Result<ContainerEvent, ClientError>> + Unpin + use<>, ClientError> {
        let mut path = format!("/events?filters={}", percent_encode(r#"{"type":["container"]}"#));
        // Podman stops reading its event log when the clock passes `until`, even if past events are unread.
        let margin = if self.product() == EngineProduct::Podman { crate::base::event::SECOND } else { 0 };
        let until = until.map(|time| time.saturating_add(margin));
        for (key, time) in [("since", since), ("until", until)] {
            if let Some(time) = time {
                path += &format!("&{key}={}", to_seconds(time));
            }
        }
        let wait = if until.is_some() { ReadTimeout::Enabled } else { ReadTimeout::Disabled };
        let body = self.get(&path, wait).await?;

        let may_replay = self.product() == EngineProduct::Podman && replays_events(self.version());
        let reader = ContainerEvents {
            seen: may_replay.then(|| SeenEvents::new(since.or(body.date))),
            body,
            pending: Vec::new(),
            scanned: 0,
            skipping: false,
            health: LastHealth::default(),
            exit: None,
        };
        Ok(Box::pin(futures_util::stream::try_unfold(reader, |mut reader| async {
            Ok(reader.next().await?.map(|event| (event, reader)))
        })))
    }
}

/// Formats a time for the API, as `seconds.nanoseconds`.
pub fn to_seconds(time: Nanos) -> String {
    let second = crate::base::event::SECOND;
    format!("{}.{:09}", time.div_euclid(second), time.rem_euclid(second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_and_podman_events() {
        let docker = br#"{"status":"die","id":"ab","from":"busybox","Type":"container","Action":"die","Actor":{"ID":"ab","Attributes":{"exitCode":"137","image":"busybox","name":"x","template":"demo"}},"scope":"local","time":1700000000,"timeNano":1700000000123456789}"#;
        let died = ContainerEvent::from_line(docker).unwrap();
        assert_eq!((died.id.as_str(), died.name.as_deref(), died.exit_code()), ("ab", Some("x"), Some(137)));
        assert_eq!((died.action.clone(), died.time), (ContainerAction::Die, Some(1_700_000_000_123_456_789)));
        assert_eq!(died.get("template"), Some("demo"));
        let podman = br#"{"Type":"container","Action":"died","Actor":{"ID":"cd","Attributes":{"containerExitCode":"0"}},"time":1700000000}"#;
        let died = ContainerEvent::from_line(podman).unwrap();
        assert_eq!((died.action.clone(), died.exit_code()), (ContainerAction::Die, Some(0)));
        assert_eq!(died.time, Some(1_700_000_000_000_000_000));
    }

    #[test]
    fn podman_marks_an_exit_for_lack_of_memory() {
        for (mark, action) in [("true", Some(ContainerAction::OutOfMemory)), ("false", None)] {
            let line = format!(
                r#"{{"Type":"container","Action":"die","Actor":{{"ID":"a","Attributes":{{"oomKilled":"{mark}"}}}}}}"#
            );
            let exit = ContainerEvent::from_line(line.as_bytes()).unwrap();
            assert_eq!(exit.to_out_of_memory().map(|event| event.action), action);
        }
    }

    #[test]
    fn skips_malformed_lines_and_keeps_unknown_actions() {
        for odd in [
            "",
            "[]",
            "{",
            r#"{"Type":"network","Action":"connect","Actor":{"ID":"n"}}"#,
            r#"{"Action":"die"}"#,
        ] {
            assert_eq!(ContainerEvent::from_line(odd.as_bytes()), None, "{odd}");
        }
        let new =
            ContainerEvent::from_line(br#"{"Type":"container","Action":"teleport","scope":7,"id":"ab"}"#)
                .unwrap();
        assert_eq!(new.action, ContainerAction::Other("teleport".to_owned()));
        assert_eq!(
            ContainerAction::parse("health_status: unhealthy"),
            ContainerAction::Health("unhealthy".to_owned())
        );
        assert_eq!(ContainerAction::parse("health_status"), ContainerAction::Health(String::new()));
    }

    #[test]
    fn formats_times_as_seconds_and_nanoseconds() {
        assert_eq!(to_seconds(1_700_000_000_000_000_042), "1700000000.000000042");
        assert_eq!(to_seconds(-1), "-1.999999999");
    }

    #[test]
    fn podman_health_checks_are_reported_when_their_result_changes() {
        let mut last = LastHealth::default();
        for (id, status, is_repeat) in [
            ("a", "healthy", false),
            ("b", "healthy", false),
            ("a", "healthy", true),
            ("a", "unhealthy", false),
        ] {
            let line = format!(r#"{{"Action":"health_status","id":"{id}","HealthStatus":"{status}"}}"#);
            let event = ContainerEvent::from_line(line.as_bytes()).unwrap();
            assert_eq!(event.action, ContainerAction::Health(status.to_owned()));
            assert_eq!(last.is_repeat(&event), is_repeat, "{line}");
        }
    }
}
