//! Drops records older than a given time.

use std::sync::Arc;

use super::edit_rows;
use crate::base::event::{NO_TIME, Nanos};
use crate::pipeline::sources::shared::DynDecoder;

/// Makes a decoder drop the records before `since`. Records without an engine time are kept.
pub fn drop_before(decoder: Arc<dyn DynDecoder>, since: Nanos) -> Arc<dyn DynDecoder> {
    edit_rows(decoder, move |batch, first_row| {
        for row in first_row..batch.rows.len() {
            let time = batch.rows[row].engine_time;
            if time != NO_TIME && time < since {
                batch.drop_row(row);
            }
        }
    })
}
