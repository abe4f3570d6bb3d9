//! Takes a server's line out of the row in which a shipper or a log service has stored it.
//!
//! * A *form* says how text becomes rows with named [`fields`]. It is in the [`catalog`], or a [`sample`] shows it.
//! * Each form has a [`layout`], which names the fields that have the line, the time, the level and the origin.
//! * The [`unwrapper`] applies a layout to a row. It knows neither the layout's source nor the row's route.
//!
//! Its callers are the exports, which sort their rows, the stage `parse`, and the source `forward`.

pub(crate) mod catalog;
pub(crate) mod fields;
pub(crate) mod layout;
pub(crate) mod parts;
pub(crate) mod place;
pub(crate) mod sample;
pub(crate) mod sampled_form;
mod service_prefix;
mod signs;
pub(crate) mod text_header;
pub(crate) mod unwrapper;
