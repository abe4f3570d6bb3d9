//! Takes a server's line out of the row in which a shipper or a log service has stored it.
//!
//! * A row is a set of named [`fields`]: a JSON object, or the [`text_fields`] of logfmt or of a prefix.
//! * A [`layout`] names the fields that have the line, the time, the level and the origin.
//! * One function decides the layout of a log from the flags, the [`catalog`] and a [`sample`], in that order.
//! * The [`sampled_form`] applies it to a row, with the [`unwrapper`].
//!
//! The stage `parse` unwraps the rows of every route. The sort of an export asks only for their order.

pub(crate) mod catalog;
pub(crate) mod fields;
pub(crate) mod layout;
pub(crate) mod parts;
pub(crate) mod place;
mod row_time;
pub(crate) mod sample;
pub(crate) mod sampled_form;
mod service_prefix;
mod signs;
pub(crate) mod stored_event;
pub(crate) mod text_fields;
pub(crate) mod text_header;
pub(crate) mod unwrapper;
