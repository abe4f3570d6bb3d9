//! Reads a connection's bytes without a socket, for tests and fuzzing.

use super::framing::Framer;
use super::message::{Converter, MessageOptions};
use crate::base::event::{Nanos, SECOND};
use crate::pipeline::sources::shared::decode::testing::to_events;
use crate::pipeline::sources::shared::receiver::Framing as _;
use crate::pipeline::sources::shared::receiver::relayed_lines::{Lines, RelayedDecoder};

/// 2026-01-27T16:47:00.5Z
const NOW: Nanos = 1_769_532_420 * SECOND + SECOND / 2;

/// The limit on a message.
pub const MAX_LEN: usize = 200;

/// The events of bytes that arrive `step` at a time.
pub fn read(bytes: &[u8], step: usize) -> Vec<serde_json::Value> {
    let mut framer = Framer::new(MAX_LEN);
    let mut converter =
        Converter::new(MessageOptions { zone: None, max_len: MAX_LEN }, [127, 0, 0, 1].into());
    let (mut buffer, mut lines) = (Vec::new(), Lines::default());

    for piece in bytes.chunks(step) {
        buffer.extend_from_slice(piece);
        while let Ok(Some(length)) = framer.message_len(&buffer) {
            if let Some((message, is_cut)) = framer.message_in(&buffer[..length]) {
                converter.convert(message, is_cut, NOW, &mut lines);
            }
            buffer.drain(..length);
        }
    }
    to_events(&RelayedDecoder, &lines.bytes, usize::MAX)
}
