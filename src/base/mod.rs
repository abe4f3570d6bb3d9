//! The vocabulary and the tools of all other wings. It uses none of them.
//!
//! * [`event`] has batches of events, [`lexer`] reads the tokens of their text, and [`text`] writes them.
//! * [`masking`] finds secrets. [`requirement`] says which words a condition or a pattern needs.
//! * [`config`] reads settings with their locations.
//! * [`telemetry`] counts what mcpp itself does, and [`metrics`] has the formats of Prometheus.
//! * [`net`] has servers, TLS and tasks.

pub mod config;
pub mod event;
pub mod lexer;
pub mod masking;
pub mod metrics;
pub mod net;
pub mod recent_results;
pub mod requirement;
pub mod self_container;
pub mod sorting;
pub mod telemetry;
pub mod text;
pub mod wording;
