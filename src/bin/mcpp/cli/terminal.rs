//! The width of the terminal, and whether to write colours to it.

use std::io::IsTerminal;

use clap::ValueEnum;
use terminal_size::{Width, terminal_size};

/// Width of a terminal that reports no size.
const DEFAULT_WIDTH: usize = 80;

/// Whether to write colours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ColorFlag {
    /// Use colours if the output is a terminal that supports them.
    #[default]
    Auto,
    /// Always use colours.
    Always,
    /// Never use colours.
    Never,
}

/// Whether to write colours on standard output.
pub(super) fn has_colour(color: ColorFlag) -> bool {
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty() && value != "0");
    match color {
        ColorFlag::Always => true,
        ColorFlag::Never => false,
        ColorFlag::Auto if set("CLICOLOR_FORCE") => true,
        ColorFlag::Auto => std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none(),
    }
}

/// Returns the terminal width, if standard output is a terminal.
pub(super) fn terminal_width() -> Option<usize> {
    if !std::io::stdout().is_terminal() {
        return None;
    }
    terminal_size().map(|(Width(width), _)| usize::from(width)).or(Some(DEFAULT_WIDTH))
}
