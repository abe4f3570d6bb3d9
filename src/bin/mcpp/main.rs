//! The command `mcpp`. It has six wings on top of the library. Each uses only the library and those before it:
//!
//! 1. [`deploy`] starts, updates, backs up and restores servers.
//! 2. [`watch`] polls servers, judges their health, and alerts.
//! 3. [`analyze`] answers questions about recorded logs.
//! 4. [`dashboard`] shows all this in a terminal or a browser.
//! 5. [`assistant`] offers the answers to an assistant, as an MCP server.
//! 6. [`cli`] has one module per command.
//!
//! They are compiled apart from the library, which limits the compiler's memory.

mod analyze;
mod assistant;
mod cli;
mod dashboard;
mod deploy;
mod watch;

// Some unit tests need the real services.
#[cfg(test)]
#[allow(
    dead_code,
    clippy::unwrap_used,
    reason = "the integration tests use the rest, and a panic fails a test"
)]
#[path = "../../../tests/integration/harness/mod.rs"]
mod harness;
#[cfg(test)]
#[allow(dead_code, reason = "the library's tests use the rest")]
#[path = "../../pipeline/stages/testing.rs"]
mod stage_testing;

use std::process::ExitCode;

/// Empty outside a git checkout. It is not in the library, which every commit would otherwise recompile.
const COMMIT: &str =
    git_version::git_version!(args = ["--always", "--exclude=*", "--abbrev=9"], fallback = "");

fn main() -> ExitCode {
    ExitCode::from(cli::main(std::env::args_os(), COMMIT))
}
