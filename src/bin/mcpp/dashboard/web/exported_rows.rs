//! Gives the rows of an export the fields that they had before a sink wrote them.

use std::sync::Arc;

use mcpp::base::event::{Batch, Cell, EventId, Field, RecordField, Row, Value, compose};
use mcpp::base::lexer::export_line::SEQUENCE_KEY;
use mcpp::mcp::calls::tool_events::for_each_tool_event;
use mcpp::pipeline::sinks::file::scope::{ArchivedScope, SCOPE_KEY};

/// Reads the scope of a line in a dashboard's history.
pub(super) fn scope_of(batch: &Batch, row: &Row) -> Option<ArchivedScope> {
    let Value::Json(text) = batch.own_value(row, SCOPE_KEY.as_bytes()) else { return None };
    serde_json::from_slice(text).ok()
}

/// Gives the containers of an archive's lines their Compose labels. Returns whether the lines say for each if it has any.
pub(super) fn restore_projects(batch: &mut Batch) -> bool {
    let mut last_rows = vec![None; batch.origins.len()];
    for index in batch.alive() {
        last_rows[usize::from(batch.rows[index].origin)] = Some(index);
    }

    let mut is_known = true;
    for (at, index) in last_rows.into_iter().enumerate() {
        let Some(index) = index else { continue };
        match scope_of(batch, &batch.rows[index]).unwrap_or_default() {
            ArchivedScope { project: None, .. } => is_known = false,
            ArchivedScope { project: Some(project), service, .. } if !project.is_empty() => {
                Arc::make_mut(&mut batch.origins[at])
                    .origin
                    .labels
                    .extend(compose::to_labels(project, service));
            }
            _ => {}
        }
    }
    is_known
}

/// Sets `tool.end` on the lines that end a call whose failure another line counts.
pub(super) fn restore_outcomes(batch: &mut Batch) {
    let mut outcomes = Vec::new();
    for_each_tool_event(batch, |event| {
        let scope = scope_of(batch, &batch.rows[event.index]).filter(|scope| !scope.outcome.is_empty());
        outcomes.extend(scope.map(|scope| (event.index, scope.outcome)));
    });

    for (index, outcome) in outcomes {
        let text = batch.text.push(outcome.as_bytes());
        batch.set(index, Field::TOOL_END, Cell::Text(text));
    }
}

/// Removes the last fields of each row that only repeat its id or number. Sinks have appended them to the line's text.
pub(super) fn remove_ids(batch: &mut Batch, id_of: impl Fn(&Batch, &Row) -> Option<EventId>) {
    for at in 0..batch.rows.len() {
        let text = &batch.text;
        let row = &batch.rows[at];
        let Some(id) = id_of(batch, row) else { continue };
        let is_appended = |field: &&RecordField| match field.value {
            Cell::Text(span) => str::from_utf8(text.stored(span)).ok().and_then(EventId::parse) == Some(id),
            _ => [SEQUENCE_KEY, SCOPE_KEY].iter().any(|key| text.stored(field.key) == key.as_bytes()),
        };
        let count = batch.record_fields(row).iter().rev().take_while(is_appended).count();
        batch.rows[at].fields_len -= count as u16;
    }
}
