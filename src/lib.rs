//! mcpp collects logs of containerised MCP servers, extracts tool calls, errors and durations, and forwards them.
//!
//! The library has five wings. Each uses only those before it:
//!
//! 1. [`base`]: events, text, settings, counters and the network.
//! 2. [`mcp`]: the protocol, its client and its relays.
//! 3. [`containers`]: Docker, Podman, Compose and Kubernetes.
//! 4. [`pipeline`]: a checked plan, the engine that runs it, and its sources, stages and sinks.
//! 5. [`read`]: a command's way to logs.
//!
//! The binary in `bin/mcpp/` adds the deployer, the watcher, the analyses, the dashboards and the commands.
//!
//! The modules are public only for the project's binary, tests and benchmarks. They are not a library interface and may change
//! in any release.
#![forbid(unsafe_code)]

pub mod base;
pub mod containers;
pub mod mcp;
pub mod pipeline;
pub mod read;

// The macro `object!` and the fuzz targets name the library as the binary does.
extern crate self as mcpp;

// The checks of the fuzz targets run with the unit tests, so they keep working without the fuzzer.
#[cfg(test)]
#[path = "../fuzz/src/lib.rs"]
pub mod fuzz;
#[cfg(test)]
#[path = "../tests/machine/needs.rs"]
mod machine;
