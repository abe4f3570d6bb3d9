//! The error of a command: its text for stderr, and its exit code.

use std::fmt::Display;

use super::printing::{print_to_stderr, to_notice};
use super::{FAILED, USAGE};

/// The exit code of a command that ran to its end, or the error that stopped it.
pub type CommandResult = Result<u8, CommandError>;

/// Why a command stops early.
#[derive(Debug)]
#[must_use]
pub struct CommandError {
    /// Whole lines; empty if the command has already printed the diagnostics.
    text: String,
    code: u8,
}

/// An error with the exit code [`FAILED`].
pub(super) fn fail(message: impl Display) -> CommandError {
    CommandError::new(FAILED, [message])
}

/// An invalid command line.
pub(super) fn usage(message: impl Display) -> CommandError {
    CommandError::new(USAGE, [message])
}

impl CommandError {
    /// An error with one line per message.
    pub(super) fn new(code: u8, messages: impl IntoIterator<Item = impl Display>) -> CommandError {
        CommandError {
            text: messages.into_iter().map(|message| to_notice(&message.to_string())).collect(),
            code,
        }
    }

    /// An error whose diagnostics are already printed, because they may mix with warnings.
    pub(super) fn reported(code: u8) -> CommandError {
        CommandError { text: String::new(), code }
    }

    /// Appends whole lines below the messages.
    pub(super) fn with_hint(self, lines: &str) -> CommandError {
        CommandError { text: self.text + lines, ..self }
    }

    /// Prints an error that the command survives, followed by how it continues.
    pub(super) fn recover(self, notice: &str) {
        self.print();
        super::print_notice(notice);
    }

    /// Prints the error and returns its exit code.
    pub(super) fn print(self) -> u8 {
        print_to_stderr(&self.text);
        self.code
    }
}
