//! The grammar of the tokens in a log line: timestamps, levels, `key=value`, JSON and ANSI sequences.
//!
//! * Each token has one grammar. Callers decide where a token may occur and what it means.
//! * The functions accept any bytes and use no clock, settings or other module of the crate.

pub mod ansi;
pub mod escape;
pub mod json;
pub mod key_value;
pub mod level;
pub mod timestamp;
