//! Finds the `endpoint` event, with which a stream of the old SSE transport names the URL for its POSTs.
//!
//! A URL with the upstream's own address would lead the client past the proxy, so it is made relative. This is the only
//! change to a body, and the only data that is held back: a first event that may be an absolute URL, until its end.

use hyper::body::Bytes;

use crate::base::lexer::sse::{EventParser, EventPart, append_up_to};

/// A longer first event is no endpoint.
const MAX_EVENT: usize = 8 << 10;

/// Searches the start of a stream.
#[derive(Debug, Default)]
pub(super) struct EndpointSearch {
    parser: EventParser,
    /// The data of the first event that has any.
    data: Vec<u8>,
    held: Vec<u8>,
    is_finished: bool,
}

impl EndpointSearch {
    /// Adds a piece and returns the bytes to pass on. `on_endpoint` receives the URL and returns the length of the
    /// prefix to remove from it.
    pub fn push(&mut self, piece: Bytes, on_endpoint: impl FnOnce(&[u8]) -> usize) -> Bytes {
        if self.is_finished {
            return piece;
        }
        let mut is_endpoint = false;
        self.parser.push(&piece, |part| match part {
            _ if self.is_finished => {}
            EventPart::Data(more) => append_up_to(&mut self.data, more, MAX_EVENT),
            EventPart::End { name, .. } if !self.data.is_empty() => {
                (self.is_finished, is_endpoint) = (true, name == b"endpoint");
            }
            EventPart::End { .. } => {}
        });
        self.held.extend_from_slice(&piece);
        if is_endpoint
            && let origin = &self.data[..on_endpoint(&self.data)]
            && let Some(start) = memchr::memmem::find(&self.held, origin)
        {
            self.held.drain(start..start + origin.len());
        }
        self.is_finished |= self.held.len() > MAX_EVENT;
        if self.data.starts_with(b"h") && !self.is_finished { Bytes::new() } else { self.release() }
    }

    /// Returns the bytes that are held back.
    pub fn release(&mut self) -> Bytes {
        std::mem::take(&mut self.held).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origin_of_a_first_endpoint_event_is_removed() {
        let origin = "http://shop:8000";
        for (stream, endpoint) in [
            (
                ": hi\r\n\r\nevent: endpoint\r\ndata: ORIGIN/m?s=1\r\n\r\ndata: http://shop:8000/\r\n\r\n",
                true,
            ),
            ("data:ORIGIN/m?s=1\nevent:endpoint\n\n", true),
            ("event: endpoint\ndata: /m?s=1\n\n", true),
            ("data: http://shop:8000/a\n\nevent: endpoint\ndata: http://shop:8000/m\n\n", false),
        ] {
            let sent = stream.replace("ORIGIN", origin);
            for length in 1..=sent.len() {
                let (mut search, mut passed, mut urls) = (EndpointSearch::default(), Vec::new(), Vec::new());
                for piece in sent.as_bytes().chunks(length) {
                    passed.extend(search.push(Bytes::copy_from_slice(piece), |url| {
                        urls.push(url.ends_with(b"/m?s=1"));
                        if url.starts_with(b"http") { origin.len() } else { 0 }
                    }));
                }
                assert_eq!(String::from_utf8(passed).unwrap(), stream.replace("ORIGIN", ""), "{length}");
                assert_eq!(urls, [true][..usize::from(endpoint)]);
            }
        }
    }

    #[test]
    fn unfinished_message_is_not_held_back() {
        let piece = Bytes::from_static(b"data: {\"jsonrpc\":");
        assert_eq!(EndpointSearch::default().push(piece.clone(), |_| 0), piece);
    }
}
