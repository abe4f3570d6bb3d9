//! Field handling that several stages share: names, lookup, removal and state keyed by field values.

pub mod export_keys;
pub mod field_path;
pub mod field_writer;
pub mod keyed_state;
pub mod labels;
pub mod quoted_json;
pub mod record_fields;
pub mod text_edit;
pub mod unparsed_fields;
