//! The engine and team in the lines of a dashboard's history, which outlive their container.

use serde::{Deserialize, Serialize};

use crate::event::{Event, ServerId};
use crate::text::template::write_value;

/// The key of an [`ArchivedScope`] in a line.
pub(crate) const SCOPE_KEY: &str = "mcpp_scope";

/// Where a line's server belonged. Unknown parts are empty.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ArchivedScope {
    /// See [`ServerId::host`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) engine: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) team: String,
}

impl ArchivedScope {
    /// Reads the scope of an event. `team_field` is `labels.NAME`.
    pub(super) fn of(event: &Event<'_>, team_field: &str) -> ArchivedScope {
        let origin = &event.batch.origin(event.row()).origin;
        let ServerId { host, .. } = event.batch.server_id(origin, String::new());

        let mut team = Vec::new();
        write_value(event.batch.label(event.index, team_field), &mut team);
        ArchivedScope { engine: host, team: String::from_utf8_lossy(&team).into_owned() }
    }
}
