//! mcpp collects logs of containerised MCP servers, extracts tool calls, errors and durations, and forwards them.
//!
//! The commands ([`cli`]) use a watcher on top of a pipeline, on one base.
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
//! **The watcher.** [`reading`] runs such pipelines for the commands. [`fleet`] watches the containers, and [`health`]
//! judges them and their tool calls. [`monitor`] evaluates the rules of [`alerts`] over both, and sends notifications.
//! [`analyze`] answers questions about recorded logs. [`coverage`] explains why a log shows no calls, and [`relay`] logs
//! them between a client and its server. [`web`] shows it all in a browser.
//!
//! **The deployer.** [`deploy`] starts, updates, backs up and restores the servers.
//!
//! **The base** imports from none of these: [`activity`], [`checkpoint`], [`config`], [`event`], [`lexer`], [`masking`],
//! [`metrics`], [`net`], [`platform`], [`skipping`], [`telemetry`], [`text`] and [`wording`].
//!
//! The modules are public only for the project's tests and benchmarks. They are not a library interface and may change
//! in any release.
#![forbid(unsafe_code)]

pub mod activity;
pub mod alerts;
pub mod analyze;
pub mod benchmark;
pub mod checkpoint;
pub mod cli;
pub mod config;
pub mod coverage;
pub mod deploy;
pub mod engine;
pub mod event;
pub mod exporter;
pub mod expr;
pub mod fleet;
pub mod health;
pub mod input;
pub mod lexer;
pub mod masking;
pub mod metrics;
pub mod monitor;
pub mod net;
pub mod output;
pub mod plan;
pub mod platform;
pub mod reading;
pub mod relay;
pub mod sinks;
pub mod skipping;
pub mod sources;
pub mod stages;
pub mod telemetry;
mod test_runner;
pub mod text;
pub mod trends;
mod tui;
pub mod web;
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
