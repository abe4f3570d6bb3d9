//! Protects rows from the stages inside a `when`.
//!
//! * Stages skip hidden rows like dropped ones, and never remove or reorder them. They may insert and remove others.
//! * Stages also change whole columns and origins. Restoring limits these changes to the visible rows.

use std::sync::Arc;

use crate::base::event::{Batch, Cell, Column, Cursor, Field, Row, RowFlags, SharedOrigin};

/// A batch's rows, columns and origins before the stages ran.
pub(super) struct HiddenRows {
    /// The hidden rows with their indexes.
    rows: Vec<(usize, Row)>,
    columns: Vec<(Field, Column)>,
    origins: Vec<Arc<SharedOrigin>>,
}

impl HiddenRows {
    /// Hides rows. `is_hidden` must be true for those that an enclosing `when` has hidden.
    pub(super) fn hide(batch: &mut Batch, is_hidden: impl Fn(usize) -> bool) -> HiddenRows {
        let mut rows = Vec::with_capacity(batch.rows.len());
        for (at, row) in batch.rows.iter_mut().enumerate().filter(|(at, _)| is_hidden(*at)) {
            rows.push((at, *row));
            row.flags.set(RowFlags::DEAD);
            row.flags.set(RowFlags::HIDDEN);
        }
        HiddenRows { rows, columns: batch.columns().to_vec(), origins: batch.origins.clone() }
    }

    /// Restores the hidden rows. Returns for each row whether it has become visible.
    pub(super) fn restore(self, batch: &mut Batch) -> Vec<bool> {
        self.restore_origins(batch);
        let mut fields: Vec<Field> = batch.columns().iter().map(|(field, _)| *field).collect();
        fields.extend(
            self.columns.iter().map(|(field, _)| *field).filter(|field| batch.column(*field).is_none()),
        );
        fields.into_iter().for_each(|field| self.restore_column(batch, field));
        let mut saved = self.rows.into_iter();
        let restore = |row: &mut Row| {
            let was_hidden = row.flags.has(RowFlags::HIDDEN);
            if was_hidden {
                *row = saved.next().expect("stages do not copy hidden rows").1;
            }
            was_hidden && row.alive()
        };
        batch.rows.iter_mut().map(restore).collect()
    }

    /// Moves each changed origin that is in use to a new index.
    fn restore_origins(&self, batch: &mut Batch) {
        let mut moved: Vec<Option<u16>> = vec![None; self.origins.len()];
        for row in batch.rows.iter_mut().filter(|row| row.alive()) {
            let at = usize::from(row.origin);
            if self.origins.get(at).is_some_and(|saved| !Arc::ptr_eq(saved, &batch.origins[at])) {
                row.origin = *moved[at].get_or_insert_with(|| {
                    batch.origins.push(batch.origins[at].clone());
                    u16::try_from(batch.origins.len() - 1).unwrap_or(row.origin)
                });
            }
        }
        batch.origins[..self.origins.len()].clone_from_slice(&self.origins);
    }

    /// Combines the saved cells of hidden rows with the current cells of the others.
    fn restore_column(&self, batch: &mut Batch, field: Field) {
        let saved = self.columns.iter().find(|(name, _)| *name == field).map(|(_, column)| column);
        let constants = [saved, batch.column(field)].map(|column| match column {
            Some(Column::All(constant)) => Some(constant.clone()),
            _ => None,
        });
        if constants[0].is_some() && constants[0] == constants[1] {
            return;
        }
        let [saved_constant, constant] =
            constants.map(|constant| Some(constant?.as_value().to_cell(&mut batch.text.side)));
        let (mut saved, mut current, mut hidden) =
            (Cursor::new(saved), batch.cursor(field), self.rows.iter());
        let mut cells = Vec::with_capacity(batch.rows.len());
        for (at, row) in (0..).zip(&batch.rows) {
            let cell = match row.flags.has(RowFlags::HIDDEN).then(|| hidden.next()).flatten() {
                Some((before, _)) => saved_constant.unwrap_or_else(|| saved.at(*before as u32)),
                None => constant.unwrap_or_else(|| current.at(at)),
            };
            if cell != Cell::Missing {
                cells.push((at, cell));
            }
        }
        batch.set_column(field, Column::Sparse(cells));
    }
}
