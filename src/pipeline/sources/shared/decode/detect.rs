//! Detects the framing of an input from its first bytes.

use std::sync::Arc;

use super::prefix::PrefixLayout;
use super::{Cri, JsonFile, LineDecoder, cri, json_file};
use crate::base::event::log_zone::LogZone;
use crate::base::event::time::TimeReader;
use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::encoding::without_mark;
use crate::pipeline::skipping::block_search::LineParts;
use crate::pipeline::sources::shared::DynDecoder;

/// Maximum number of lines to inspect.
const SNIFF_LINES: usize = 100;

/// Maximum number of bytes to inspect.
const SNIFF_BYTES: usize = 64 * 1024;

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
    pub fn decoder(self, max_len: usize) -> Arc<dyn DynDecoder> {
        self.sampling_decoder(max_len, None, || DateOrders::ANY)
    }

    /// Like [`Framing::decoder`]. Calls `sample` for plain lines, whose dates have no engine time to compare with.
    /// The search for their zone starts from `zone`; there is none without it.
    pub fn sampling_decoder(
        self,
        max_len: usize,
        zone: Option<LogZone>,
        sample: impl FnOnce() -> DateOrders,
    ) -> Arc<dyn DynDecoder> {
        match self {
            Framing::Docker => Arc::new(JsonFile::new(max_len)),
            Framing::Cri => Arc::new(Cri::new(max_len)),
            Framing::Lines(layout) => Arc::new(LineDecoder::new(layout, max_len).with_sample(sample(), zone)),
        }
    }

    /// Creates a decoder whose records are the whole lines. Its saved state and ids are those of [`Framing::decoder`].
    pub fn verbatim_decoder(self, max_len: usize) -> Arc<dyn DynDecoder> {
        match self {
            Framing::Docker => Arc::new(JsonFile::verbatim(max_len)),
            Framing::Cri => Arc::new(Cri::verbatim(max_len)),
            Framing::Lines(_) => Arc::new(LineDecoder::plain(max_len)),
        }
    }

    /// Whether records carry an engine time and a stream, so that ids need no offset.
    pub fn has_engine_time(self) -> bool {
        matches!(self, Framing::Docker | Framing::Cri)
    }

    /// The length of whole lines without the parts at their end, whose line has not ended yet.
    pub fn without_open_parts(self, mut lines: &[u8]) -> usize {
        let is_part = match self {
            Framing::Docker => json_file::is_part,
            Framing::Cri => cri::is_part,
            Framing::Lines(_) => return lines.len(),
        };
        while let Some(text) = lines.strip_suffix(b"\n") {
            let start = memchr::memrchr(b'\n', text).map_or(0, |end| end + 1);
            if !is_part(&text[start..]) {
                break;
            }
            lines = &lines[..start];
        }
        lines.len()
    }

    /// How the input has the parts of a long line.
    pub fn line_parts(self) -> LineParts {
        match self {
            Framing::Docker => LineParts::JsonFile,
            Framing::Cri => LineParts::Cri,
            Framing::Lines(layout) if layout.timed => LineParts::Timed,
            Framing::Lines(_) => LineParts::Whole,
        }
    }
}

/// Detects the framing from the first bytes. Ignores the last line, which may be incomplete, unless it is the only one.
pub fn sniff(head: &[u8]) -> Framing {
    let head = without_mark(&head[..head.len().min(SNIFF_BYTES)]);
    let mut lines: Vec<&[u8]> = head.split(|&b| b == b'\n').take(SNIFF_LINES + 1).collect();
    if lines.len() > 1 {
        lines.pop();
    }
    for line in &mut lines {
        *line = line.strip_suffix(b"\r").unwrap_or(line);
    }
    lines.retain(|line| !line.is_empty());
    let is_majority = |count: usize| count > 0 && count * 2 >= lines.len();
    let mut clock = TimeReader::default();
    if is_majority(lines.iter().filter(|line| json_file::is_line(line)).count()) {
        return Framing::Docker;
    }
    if is_majority(lines.iter().filter(|line| cri::parse_header(line, &mut clock).is_some()).count()) {
        return Framing::Cri;
    }
    Framing::Lines(PrefixLayout::sniff(&lines))
}

#[cfg(test)]
mod tests;
