//! The facts that the lines of a dashboard's history have beyond an export's: the engine, the team and a call's outcome.

use serde::{Deserialize, Serialize};

use crate::base::event::compose::{compose_fields, project_of};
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
    /// Whether the line has its container's Compose project and service, if there are any. Older lines do not.
    pub tells_project: bool,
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
            [Value::Text(end) | Value::Escaped(end), Value::Missing]
                if !matches!(end, b"ok" | b"unknown") =>
            {
                String::from_utf8_lossy(end).into_owned()
            }
            _ => String::new(),
        };
        let [project, _] = compose_fields().map(|field| event.batch.value(event.index, field));
        ArchivedScope {
            engine: host,
            team: String::from_utf8_lossy(&team).into_owned(),
            tells_project: project_of(&origin.labels).is_none() || project != Value::Missing,
            outcome,
        }
    }
}
