//! Events and values as text: NDJSON, templates, lines and tables for people, and the JSON, YAML and CSV of commands.

pub mod csv;
pub mod dated_name;
pub mod event_fields;
pub mod field_names;
pub mod human;
pub mod json_yaml;
pub mod ndjson;
pub mod template;
