//! Gives the rows of an export the fields that they had before a sink wrote them.

use mcpp::base::event::{Batch, Cell, EventId, Field, RecordField, Row, Value};
use mcpp::base::lexer::export_line::SEQUENCE_KEY;
use mcpp::mcp::calls::tool_events::for_each_tool_event;
use mcpp::pipeline::sinks::file::scope::{ArchivedScope, SCOPE_KEY};

/// Reads the scope of a line in a dashboard's history.
pub(super) fn scope_of(batch: &Batch, row: &Row) -> Option<ArchivedScope> {
    let Value::Json(text) = batch.own_value(row, SCOPE_KEY.as_bytes()) else { return None };
    serde_json::from_slice(text).ok()
}

/// Whether an archive's lines have the Compose projects of their containers. The oldest line of each container decides.
pub(super) fn tell_projects(batch: &Batch) -> bool {
    let mut is_seen = vec![false; batch.origins.len()];
    let rows = batch.alive().map(|index| &batch.rows[index]);
    rows.filter(|row| !std::mem::replace(&mut is_seen[usize::from(row.origin)], true))
        .all(|row| scope_of(batch, row).is_some_and(|scope| scope.tells_project))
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
