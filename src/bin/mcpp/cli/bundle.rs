//! `mcpp bundle`: writes a folder with an mcpp that runs in any Linux image.

use std::path::PathBuf;

use clap::Args;

use super::{CommandResult, DONE, fail, print_notice};
use mcpp::mcp::bundle;

/// Arguments of `mcpp bundle`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  mcpp bundle\n  \
    docker run -i -v ~/.local/share/mcpp/bundle:/mcpp:ro --entrypoint /mcpp/mcpp IMAGE wrap -- COMMAND")]
pub struct BundleArgs {
    /// The folder: a new or empty one, or an earlier bundle. Default: ~/.local/share/mcpp/bundle.
    folder: Option<PathBuf>,
}

/// Writes the bundle.
///
/// The bundle's file system must allow execution, and its path in the container must have no `:`, `;` or `$`.
pub fn run(args: &BundleArgs) -> CommandResult {
    let folder = match (&args.folder, std::env::var_os("HOME")) {
        (Some(folder), _) => std::path::absolute(folder).unwrap_or_else(|_| folder.clone()),
        (None, Some(home)) if !home.is_empty() => PathBuf::from(home).join(bundle::DEFAULT_FOLDER),
        (None, _) => return Err(fail("HOME is not set; name the bundle's folder")),
    };

    bundle::write(&folder).map_err(fail)?;
    print_notice(&format!("wrote {}; mount it at /mcpp, and run /mcpp/mcpp", folder.display()));
    Ok(DONE)
}
