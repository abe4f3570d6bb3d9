//! Exposes container labels as `labels.NAME` fields to stages that modify fields.
//!
//! * A label belongs to the container, so it is removed from all of the container's rows at once.
//! * If `enrich` has set `labels`, that column is updated too.

use super::field_path::{FieldPath, store};
use crate::base::event::field::LABEL_PREFIX;
use crate::base::event::key_path::{KeyPath, PathReach};
use crate::base::event::{Batch, Cell, Column, Constant, Field};
use crate::pipeline::expr::json_edit::{JsonEdit, write_edited};

/// Returns a label's value for each row that has it, in row order.
pub fn cells(batch: &mut Batch, field: Field) -> Vec<(u32, Cell)> {
    let mut cells = Vec::new();
    let is_shared = !matches!(column(batch), Some(Column::Sparse(_)));
    // Labels differ by container only, unless a stage has set them row by row.
    let mut known: Vec<Option<Cell>> = vec![None; batch.origins.len()];
    for row in 0..batch.rows.len() {
        let origin = usize::from(batch.rows[row].origin);
        let cell = match known[origin].filter(|_| is_shared) {
            Some(cell) => cell,
            None => copy(batch, row, field),
        };
        known[origin] = Some(cell);
        if cell != Cell::Missing {
            cells.push((row as u32, cell));
        }
    }
    cells
}

fn column(batch: &Batch) -> Option<&Column> {
    batch.columns().iter().find(|(field, _)| *field == Field::LABELS).map(|(_, column)| column)
}

/// Copies a row's label into the batch's text buffer.
fn copy(batch: &mut Batch, row: usize, field: Field) -> Cell {
    let mut buffer = Vec::new();
    let cell = batch.label(row, field.name()).to_cell(&mut buffer);
    store(batch, cell, &buffer)
}

/// The path among the labels for `labels.NAME`. The dots of a label are part of its name, so only a wildcard covers several.
pub fn path_of(path: &FieldPath) -> Option<KeyPath<'static>> {
    let reach = if path.has_wildcards() { PathReach::Wildcards } else { PathReach::Value };
    Some(KeyPath { text: path.name.strip_prefix(LABEL_PREFIX)?.as_bytes(), reach })
}

/// Removes the labels that a path names.
pub fn remove(batch: &mut Batch, path: &FieldPath) {
    let Some(path) = path_of(path) else { return };
    batch.change_origins(|origin| origin.labels.retain(|(label, _)| !path.covers(label.as_bytes())));
    let without = |object: &[u8]| {
        let mut rest = Vec::new();
        write_edited(object, path, JsonEdit::Remove, &mut rest).then_some(rest)
    };
    match column(batch) {
        Some(Column::All(Constant::Json(labels))) => {
            if let Some(rest) = without(labels.as_bytes()) {
                let rest = String::from_utf8_lossy(&rest);
                batch.set_column(Field::LABELS, Column::All(Constant::Json(rest.as_ref().into())));
            }
        }
        Some(Column::Sparse(cells)) => {
            let mut cells = cells.clone();
            // Rows of one container share their text.
            let mut last = None;
            for (_, cell) in &mut cells {
                let Cell::Json(labels) = *cell else { continue };
                let changed = match last {
                    Some((from, to)) if from == labels => to,
                    _ => match without(batch.text.stored(labels)) {
                        Some(rest) => batch.text.push(&rest),
                        None => labels,
                    },
                };
                last = Some((labels, changed));
                *cell = Cell::Json(changed);
            }
            batch.set_column(Field::LABELS, Column::Sparse(cells));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::base::event::{Batch, Origin, SharedOrigin};
    use crate::pipeline::stages::testing::*;
    use serde_json::{Value as Json, json};

    const SERVICE: &str = "labels.com.docker.compose.service";

    /// Two rows of a container with labels, and one of another container.
    fn labelled() -> Batch {
        let mut batch = json_batch(&[r#"{"a":1}"#, r#"{"labels":{"own":"x"}}"#, r#"{"a":2}"#]);
        let origin = |labels: &[(&str, &str)]| {
            let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            SharedOrigin::new(Origin { labels: labels.collect(), ..Origin::default() })
        };
        batch.origins[0] = origin(&[("team", "core"), ("com.docker.compose.service", "api")]);
        batch.origins.push(origin(&[("team", "data")]));
        batch.rows[2].origin = 1;
        batch
    }

    fn shown(batch: &Batch, name: &str) -> [String; 3] {
        [0, 1, 2].map(|row| show(batch, row, name))
    }

    fn applied(stages: &[(&str, Json)]) -> Batch {
        let mut batch = labelled();
        for (kind, settings) in stages {
            apply(&stage(kind, settings.clone()).unwrap(), &mut batch);
        }
        batch
    }

    #[test]
    fn a_label_is_found_by_its_name_with_and_without_enrich() {
        for before in [vec![], vec![("enrich", json!({"labels": true}))]] {
            let batch = applied(&before);
            assert_eq!(shown(&batch, "labels.team"), ["core", "core", "data"]);
            assert_eq!(shown(&batch, SERVICE), ["api", "api", "-"]);
            assert_eq!(shown(&batch, "labels.none"), ["-", "-", "-"]);
            assert_eq!(show(&batch, 1, "record.labels.own"), "x");
            // Falls back to the record's own `labels` object if the container has no such label.
            if before.is_empty() {
                assert_eq!(show(&batch, 1, "labels.own"), "x");
            }
        }
    }

    #[test]
    fn stages_change_labels_like_other_fields() {
        for enriched in [false, true] {
            let with = |kind: &'static str, settings: Json| {
                let mut stages = vec![(kind, settings)];
                if enriched {
                    stages.insert(0, ("enrich", json!({"labels": true})));
                }
                applied(&stages)
            };
            let batch = with("rename", json!({"labels.team": "team", SERVICE: "service"}));
            assert_eq!(shown(&batch, "team"), ["core", "core", "data"]);
            assert_eq!(shown(&batch, "service"), ["api", "api", "-"]);
            assert_eq!(shown(&batch, "labels.team"), ["-", "-", "-"]);
            let batch = with("drop", json!(SERVICE));
            assert_eq!(shown(&batch, SERVICE), ["-", "-", "-"]);
            assert_eq!(shown(&batch, "labels.team"), ["core", "core", "data"]);
            if enriched {
                assert_eq!(show(&batch, 0, "labels"), r#"{"team":"core"}"#);
            }
            let batch = with("drop", json!("labels"));
            assert_eq!(shown(&batch, "labels.team"), ["-", "-", "-"]);
            let batch = with("keep", json!([SERVICE]));
            assert_eq!(shown(&batch, SERVICE), ["api", "api", "-"]);
            assert_eq!(shown(&batch, "labels.team"), ["-", "-", "-"]);
            let names: Vec<&str> = batch.columns().iter().map(|(field, _)| field.name()).collect();
            assert_eq!(names, [SERVICE], "it is written under its name");
            let batch = with("filter", json!("labels.team == 'data'"));
            assert_eq!(batch.alive().collect::<Vec<_>>(), [2]);
        }
    }

    #[test]
    fn a_field_can_get_the_name_of_a_label() {
        let batch = applied(&[("rename", json!({"a": "labels.team"}))]);
        assert_eq!(shown(&batch, "labels.team"), ["1", "core", "2"]);
    }
}
