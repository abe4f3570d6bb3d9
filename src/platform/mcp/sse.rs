//! Incremental parser for server-sent events.

/// Buffers an incomplete event.
#[derive(Debug, Default)]
pub(super) struct EventParser {
    line: Vec<u8>,
    data: Vec<u8>,
}

impl EventParser {
    /// Adds input and returns the data of each event it completes.
    pub(super) fn push(&mut self, piece: &[u8]) -> Vec<Vec<u8>> {
        let mut complete = Vec::new();
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if !part.ends_with(b"\n") {
                break;
            }
            let line = std::mem::take(&mut self.line);
            let line = line.trim_ascii_end();
            if let Some(data) = line.strip_prefix(b"data:") {
                if !self.data.is_empty() {
                    self.data.push(b'\n');
                }
                self.data.extend_from_slice(data.trim_ascii_start());
            } else if line.is_empty() && !self.data.is_empty() {
                complete.push(std::mem::take(&mut self.data));
            }
        }
        complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_is_independent_of_input_splits() {
        let stream = b": ping\r\n\r\nevent: message\r\nid: 1\r\ndata: {\"a\":\r\ndata: 1}\r\n\r\ndata:[]\n\nretry: 5\n\ndata: lost";
        for length in 1..stream.len() {
            let mut events = EventParser::default();
            let found: Vec<Vec<u8>> = stream.chunks(length).flat_map(|piece| events.push(piece)).collect();
            assert_eq!(found, [&b"{\"a\":\n1}"[..], b"[]"], "{length}");
        }
    }
}
