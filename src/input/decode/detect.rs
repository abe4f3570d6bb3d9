//! Detects the framing of an input from its first bytes.

use std::sync::Arc;

use super::prefix::PrefixLayout;
use super::{Cri, JsonFile, LineDecoder, cri, json_file, without_mark};
use crate::event::time::TimeReader;
use crate::input::DynDecoder;

/// Maximum number of lines to inspect.
const LINES: usize = 100;

/// Maximum number of bytes to inspect.
const HEAD: usize = 64 * 1024;

/// How the records of an input are framed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Framing {
    /// Docker's json-file.
    Docker,
    /// CRI: `TIME STREAM TAG TEXT`.
    Cri,
    /// Plain text or NDJSON lines, with an optional prefix.
    Lines(PrefixLayout),
}

impl Framing {
    /// Creates the decoder for this framing, which truncates records to `max_len` bytes.
    pub fn decoder(self, longest: usize) -> Arc<dyn DynDecoder> {
        match self {
            Framing::Docker => Arc::new(JsonFile::new(longest)),
            Framing::Cri => Arc::new(Cri::new(longest)),
            Framing::Lines(layout) => Arc::new(LineDecoder::new(layout, longest)),
        }
    }

    /// Whether records carry an engine time and a stream, so that ids need no offset.
    pub fn is_engine(self) -> bool {
        matches!(self, Framing::Docker | Framing::Cri)
    }
}

/// Detects the framing from the first bytes. Ignores the last line, which may be incomplete, unless it is the only one.
pub fn sniff(head: &[u8]) -> Framing {
    let head = without_mark(&head[..head.len().min(HEAD)]);
    let mut lines: Vec<&[u8]> = head.split(|&b| b == b'\n').take(LINES + 1).collect();
    if lines.len() > 1 {
        lines.pop();
    }
    for line in &mut lines {
        *line = line.strip_suffix(b"\r").unwrap_or(line);
    }
    lines.retain(|line| !line.is_empty());
    let most = |some: usize| some > 0 && some * 2 >= lines.len();
    let mut clock = TimeReader::default();
    if most(lines.iter().filter(|line| json_file::is_line(line)).count()) {
        return Framing::Docker;
    }
    if most(lines.iter().filter(|line| cri::read(line, &mut clock).is_some()).count()) {
        return Framing::Cri;
    }
    Framing::Lines(PrefixLayout::sniff(&lines))
}

#[cfg(test)]
mod tests;
