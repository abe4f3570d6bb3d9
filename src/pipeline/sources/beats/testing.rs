//! Reads a connection's bytes without a socket, for tests and fuzzing.

use std::io::Write as _;

use super::frames::Framer;
use super::part::WindowPart;
use super::window::Window;
use crate::pipeline::sources::shared::decode::testing::to_events;
use crate::pipeline::sources::shared::receiver::Framing as _;
use crate::pipeline::sources::shared::receiver::relayed_lines::RelayedDecoder;

const LIMIT: usize = 64 << 10;

/// The events of bytes that arrive `step` at a time, up to the first refusal.
pub fn read(bytes: &[u8], step: usize) -> Vec<serde_json::Value> {
    read_within(LIMIT, bytes, step)
}

/// Like [`read`], with this `max_body`.
pub fn read_within(limit: usize, bytes: &[u8], step: usize) -> Vec<serde_json::Value> {
    let mut framer = Framer::new(limit);
    let mut window = Window::new(limit, LIMIT);
    let (mut buffer, mut events) = (Vec::new(), Vec::new());
    let to_events = |part: WindowPart| to_events(&RelayedDecoder, &part.lines.bytes, usize::MAX);

    for arrived in bytes.chunks(step) {
        buffer.extend_from_slice(arrived);
        loop {
            let Ok(found) = framer.message_len(&buffer) else { return events };
            let Some(length) = found else { break };
            let mut piece = &buffer[..length];
            loop {
                match window.step(&mut piece) {
                    Ok(true) => events.extend(window.take_full_part().into_iter().flat_map(to_events)),
                    Ok(false) => break,
                    Err(_) => return events,
                }
            }

            if framer.is_at_end() {
                events.extend(to_events(
                    std::mem::replace(&mut window, Window::new(limit, LIMIT)).into_last_part(),
                ));
            }
            buffer.drain(..length);
        }
    }
    events
}

/// The frames of a window.
pub fn window(events: &[String], is_compressed: bool) -> Vec<u8> {
    let number = |number: usize| (number as u32).to_be_bytes();
    let frame = |(at, event): (usize, &String)| {
        [&b"2J"[..], &number(at + 1), &number(event.len()), event.as_bytes()].concat()
    };
    let mut frames = Vec::from_iter(events.iter().enumerate().flat_map(frame));

    if is_compressed {
        let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        let packed =
            encoder.write_all(&frames).and_then(|()| encoder.finish()).expect("a vector takes all bytes");
        frames = [&b"2C"[..], &number(packed.len()), &packed].concat();
    }
    [&b"2W"[..], &number(events.len()), &frames].concat()
}
