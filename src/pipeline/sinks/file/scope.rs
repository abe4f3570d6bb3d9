//! The facts that the lines of a dashboard's history have beyond an export's: the engine, the team, the Compose service and a call's outcome.

use serde::{Deserialize, Serialize};

use crate::base::event::compose::{project_of, service_of};
use crate::base::event::{Event, Field, ServerId, Value};
use crate::base::text::template::write_value;

/// The key of an [`ArchivedScope`] in a line.
pub const SCOPE_KEY: &str = "mcpp_scope";

/// Where a line's server belonged, and how its call ended. Unknown parts are empty.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchivedScope {
    /// See [`ServerId::host`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub engine: String,
    /// The team of its deployment.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub team: String,
    /// The Compose project of its container. It is written even if it is empty, because earlier releases have written none.
    pub project: Option<String>,
    /// The Compose service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// `tool.end`, if it is a failure that another line counts.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub outcome: String,
}

impl ArchivedScope {
    /// Reads the scope of an event. `team_field` is `labels.NAME`.
    pub(super) fn of(event: &Event<'_>, team_field: &str) -> ArchivedScope {
        let origin = &event.batch.origin(event.row()).origin;
        let ServerId { host, .. } = event.batch.server_id(origin, String::new());

        let mut team = Vec::new();
        write_value(event.batch.label(event.index, team_field), &mut team);

        let outcome = match [Field::TOOL_END, Field::TOOL_ERROR]
            .map(|field| event.batch.assigned_value(event.index, field))
        {
            [Value::Text(end) | Value::Escaped(end), Value::Missing] if end != b"ok" => {
                String::from_utf8_lossy(end).into_owned()
            }
            _ => String::new(),
        };
        ArchivedScope {
            engine: host,
            team: String::from_utf8_lossy(&team).into_owned(),
            project: Some(project_of(&origin.labels).unwrap_or_default().to_owned()),
            service: service_of(&origin.labels).unwrap_or_default().to_owned(),
            outcome,
        }
    }
}
