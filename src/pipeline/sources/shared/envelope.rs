//! Takes a server's line out of the row in which a shipper or a log service has stored it.
//!
//! * A row is a set of named [`fields`]: a JSON object, or the [`text_fields`] of logfmt or of a [`prefix`].
//! * A [`layout`] names the fields that have the line, the time, the level and the origin.
//! * [`precedence`] decides the layout of a log: by the flags, then by the [`catalog`], and last by a [`guess`] from a [`sample`].
//! * The [`sampled_form`] applies it to a row, with the [`unwrapper`].
//!
//! The stage `parse` unwraps the rows of every route. The sort of an export asks only for their order.

pub(crate) mod catalog;
pub(crate) mod fields;
pub(crate) mod guess;
pub(crate) mod layout;
pub(crate) mod parts;
pub(crate) mod place;
mod precedence;
mod prefix;
mod row_time;
mod sample;
pub(crate) mod sampled_form;
mod service_prefix;
pub(crate) mod signs;
pub(crate) mod stored_event;
pub(crate) mod text_fields;
pub(crate) mod text_header;
pub(crate) mod unwrapper;
