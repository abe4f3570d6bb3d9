//! The command `mcpp`.

use std::process::ExitCode;

/// Empty outside a git checkout. It is not in the library, which every commit would otherwise recompile.
const COMMIT: &str =
    git_version::git_version!(args = ["--always", "--exclude=*", "--abbrev=9"], fallback = "");

fn main() -> ExitCode {
    ExitCode::from(mcpp::cli::main(std::env::args_os(), COMMIT))
}
