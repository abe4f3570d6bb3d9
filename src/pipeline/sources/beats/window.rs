//! Decodes the frames of a window as a stream, also inside a compressed frame, and divides its events into parts.
//!
//! * A window within `max_body` is one part. Where a larger one is divided depends only on its events, so a repetition has the same ids.
//! * Each step does a bounded amount of work, and the last event is always in the last part.

use flate2::{Decompress, FlushDecompress, Status};

use super::event_text::EventText;
use super::frames::{EVENT_HEADER_LEN, FrameReader, Token, malformed};
use super::part::WindowPart;
use crate::pipeline::sources::shared::receiver::{Refusal, SMALL_MESSAGE, buffer_limit};

/// The frames up to the next final ack.
pub(super) struct Window {
    frames: FrameReader,
    compressed: Option<CompressedFrame>,
    events: Events,
}

/// The compressed frame that is arriving.
struct CompressedFrame {
    inflater: Decompress,
    has_ended: bool,
    /// Decompressed bytes, of which those before `at` are read.
    plain: Vec<u8>,
    at: usize,
    frames: FrameReader,
}

/// Collects events into parts.
struct Events {
    max_body: usize,
    max_line_bytes: usize,
    /// The header of the event in `text`.
    sequence: u32,
    length: usize,
    text: EventText,
    part: WindowPart,
    full_part: Option<WindowPart>,
}

impl Window {
    pub fn new(max_body: usize, max_line_bytes: usize) -> Window {
        let events = Events {
            max_body,
            max_line_bytes,
            sequence: 0,
            length: 0,
            text: EventText::new(max_body),
            part: WindowPart::new(max_line_bytes),
            full_part: None,
        };
        Window { frames: FrameReader::default(), compressed: None, events }
    }

    /// Decodes a little. Returns `false` once `input` is used up.
    pub fn step(&mut self, input: &mut &[u8]) -> Result<bool, Refusal> {
        let Some(compressed) = &mut self.compressed else {
            match self.frames.next(input)? {
                None => return Ok(false),
                Some(Token::Compressed) => self.compressed = Some(CompressedFrame::new()),
                Some(token) => self.events.add(token, self.frames.is_between_frames())?,
            }
            return Ok(true);
        };

        let mut plain = &compressed.plain[compressed.at..];
        if let Some(token) = compressed.frames.next(&mut plain)? {
            compressed.at = compressed.plain.len() - plain.len();
            self.events.add(token, compressed.frames.is_between_frames())?;
            return Ok(true);
        }

        let used = compressed.inflate(self.frames.body_in(input))?;
        self.frames.take_body(input, used);
        if used > 0 || !compressed.plain.is_empty() {
            return Ok(true);
        }
        if input.is_empty() && !self.frames.is_between_frames() {
            return Ok(false);
        }
        if !compressed.has_ended || !compressed.frames.is_between_frames() {
            return Err(Refusal::unreadable("a compressed frame is incomplete"));
        }
        self.compressed = None;
        Ok(true)
    }

    /// The size of the events that it holds.
    pub fn held_bytes(&self) -> usize {
        self.events.part.frame_bytes + self.events.text.json.len()
    }

    /// Removes a part that further events follow. Call it after each step.
    pub fn take_full_part(&mut self) -> Option<WindowPart> {
        self.events.full_part.take()
    }

    pub fn into_last_part(self) -> WindowPart {
        self.events.part
    }
}

impl CompressedFrame {
    fn new() -> CompressedFrame {
        CompressedFrame {
            inflater: Decompress::new(true),
            has_ended: false,
            plain: Vec::with_capacity(SMALL_MESSAGE),
            at: 0,
            frames: FrameReader::default(),
        }
    }

    /// Replaces the decompressed bytes with the next ones, and returns how much of `packed` is used.
    fn inflate(&mut self, packed: &[u8]) -> Result<usize, Refusal> {
        self.plain.clear();
        self.at = 0;
        if self.has_ended {
            return Ok(packed.len());
        }

        let before = self.inflater.total_in();
        let status = self.inflater.decompress_vec(packed, &mut self.plain, FlushDecompress::None);
        let status = status
            .map_err(|error| Refusal::unreadable(format!("a frame cannot be decompressed: {error}")))?;
        self.has_ended = status == Status::StreamEnd;
        Ok((self.inflater.total_in() - before) as usize)
    }
}

impl Events {
    fn add(&mut self, token: Token<'_>, ends_frame: bool) -> Result<(), Refusal> {
        match token {
            Token::Window(_) => return Ok(()),
            Token::Compressed => return Err(malformed()),
            Token::Event { sequence, length } => self.begin_event(sequence, length),
            Token::Body(piece) => self.text.push(piece),
        }

        if ends_frame {
            self.part.add_event(
                self.sequence,
                &self.text.json,
                EVENT_HEADER_LEN + self.length,
                self.text.is_truncated,
            );
            self.text.json.clear();
        }
        Ok(())
    }

    fn begin_event(&mut self, sequence: u32, length: usize) {
        let is_full = self.part.frame_bytes + EVENT_HEADER_LEN + length > self.max_body
            || self.part.lines.bytes.len() > buffer_limit(self.max_body);
        if is_full && self.part.lines.events > 0 {
            self.full_part = Some(std::mem::replace(&mut self.part, WindowPart::new(self.max_line_bytes)));
        }

        self.sequence = sequence;
        self.length = length;
        self.text.begin(length);
    }
}
