//! The stream to which a program has written a line.

/// Which of a container's streams a line was written to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum OutputStream {
    /// Not known: a file, standard input.
    #[default]
    None,
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl OutputStream {
    /// The name, if there is one.
    pub fn as_str(self) -> Option<&'static str> {
        match self {
            OutputStream::None => None,
            OutputStream::Stdout => Some("stdout"),
            OutputStream::Stderr => Some("stderr"),
        }
    }
}
