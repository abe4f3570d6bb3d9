//! mcpp collects logs of containerised MCP servers, extracts tool calls, errors and durations, and forwards them.
//!
//! This library has the pipeline and its base. The binary adds the commands, the dashboards and the deployer.
//!
//! **The pipeline.** A command reads a pipeline file ([`config`]) and checks it into a [`plan`], which the [`engine`] runs:
//!
//! 1. [`sources`] read files, sockets or the container engine ([`platform`]); [`input`] decodes the bytes into batches
//!    of [`event`]s.
//! 2. [`stages`] parse, filter, enrich and aggregate them, with the token grammars of [`lexer`] and the
//!    expressions of [`expr`].
//! 3. [`sinks`] encode them; [`output`] batches, retries and spools the requests.
//! 4. [`checkpoint`] tracks acknowledgements and saves the positions to resume from.
//!
//! **Beside it.** [`reading`] runs such pipelines for the commands. [`engine_watch`] polls the containers, and [`health`]
//! judges them and their tool calls. [`alerts`] has the rules over both, and their notifications. [`relay`] logs the calls
//! between a client and its server.
//!
//! **The base** imports from none of these: [`activity`], [`checkpoint`], [`config`], [`event`], [`lexer`], [`masking`],
//! [`metrics`], [`net`], [`platform`], [`self_container`], [`skipping`], [`sorting`], [`telemetry`], [`text`] and [`wording`].
//!
//! The modules are public only for the project's binary, tests and benchmarks. They are not a library interface and may change
//! in any release.
#![forbid(unsafe_code)]

pub mod activity;
pub mod alerts;
pub mod checkpoint;
pub mod config;
pub mod engine;
pub mod engine_watch;
pub mod event;
pub mod expr;
pub mod grammar;
pub mod health;
pub mod input;
pub mod lexer;
pub mod masking;
pub mod metrics;
pub mod net;
pub mod output;
pub mod plan;
pub mod platform;
pub mod reading;
pub mod relay;
pub mod self_container;
pub mod sinks;
pub mod skipping;
pub mod sorting;
pub mod sources;
pub mod stages;
pub mod telemetry;
pub mod text;
pub mod wording;

// The checks of the fuzz targets run with the unit tests, so they keep working without the fuzzer.
#[cfg(test)]
extern crate self as mcpp;
#[cfg(test)]
#[path = "../fuzz/src/lib.rs"]
pub mod fuzz;
#[cfg(test)]
#[path = "../tests/machine/needs.rs"]
mod machine;
