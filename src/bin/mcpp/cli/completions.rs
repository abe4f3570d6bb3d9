//! `mcpp completions` and `mcpp man`: generate shell completions and manual pages.

use std::path::PathBuf;

use clap::Args;
use clap_complete::Shell;

use super::{CommandResult, DONE, command, fail, print};

mod targets;

/// Arguments of `mcpp completions`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  mcpp completions bash > /etc/bash_completion.d/mcpp\n  mcpp completions zsh > ~/.zfunc/_mcpp"
)]
pub struct CompletionsArgs {
    /// The shell.
    shell: Shell,
    /// Print the names and templates of the deployments, for the completion scripts.
    #[arg(long, hide = true)]
    list_targets: bool,
}

/// Arguments of `mcpp man`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  mcpp man /usr/local/share/man/man1\n  man mcpp-logs")]
pub struct ManArgs {
    /// Output directory for the pages: mcpp.1, mcpp-logs.1, …
    folder: PathBuf,
}

/// Writes a completion script to stdout.
pub fn run(args: &CompletionsArgs) -> CommandResult {
    if args.list_targets {
        return targets::list();
    }
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command(), "mcpp", &mut script);
    Ok(print(&targets::extend_script(args.shell, &String::from_utf8_lossy(&script))))
}

/// Writes the manual pages.
pub fn man(args: &ManArgs) -> CommandResult {
    if let Err(error) = std::fs::create_dir_all(&args.folder) {
        return Err(fail(format!("cannot create {}: {error}", args.folder.display())));
    }
    match clap_mangen::generate_to(command().name("mcpp"), &args.folder) {
        Ok(()) => Ok(DONE),
        Err(error) => Err(fail(format!("cannot write to {}: {error}", args.folder.display()))),
    }
}
