//! The grammar of the tokens in a log line: timestamps, levels, `key=value`, JSON and ANSI sequences; and of server-sent
//! events.
//!
//! * Each token has one grammar. Callers decide where a token may occur and what it means.
//! * The functions accept any bytes and use no clock, settings or other module of the crate.

pub mod ansi;
pub mod client_entry;
pub mod controls;
pub mod csv;
pub mod cut_text;
pub mod date_order;
pub mod encoding;
pub mod error_words;
pub mod escape;
pub mod export_line;
pub mod ip_address;
pub mod json;
pub mod json_nesting;
pub mod json_repair;
pub mod json_string;
pub mod key_value;
pub mod level;
pub mod limited_input;
pub mod literals;
pub mod local_zone;
pub mod pattern;
pub mod percent;
pub mod short_text;
pub mod sse;
pub mod tar_members;
pub mod timestamp;
pub mod traceback;
pub(crate) mod zone_name;

/// Settings for property tests that try the same cases on every run.
#[cfg(test)]
pub(crate) fn seeded() -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    Config { cases: 2_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}
