//! Turns merged frames into output: through the view, if any, then the tail, then the printer.

use std::io;
use std::time::Instant;

use crate::base::event::Nanos;
use crate::base::text::human::Printer;
use crate::pipeline::sinks::shared::Frame;
use crate::pipeline::sinks::shared::time_merge::{FrameQueue, FrameRole, LastFrames};

use super::view::{TaggedBody, View};

/// The steps after the merge.
pub(super) struct Renderer {
    pub(super) view: Option<Box<dyn View>>,
    pub(super) lines: LineBuffer,
}

/// The frames to show.
pub(super) struct LineBuffer {
    /// The tail of the backlog, while it is being collected.
    pub(super) tail: Option<LastFrames>,
    /// The complete tail and any later frames. They are rendered in parts, because a tail may exceed the memory.
    pub(super) queued: FrameQueue,
    /// Renders drafts; `None` if frames are finished lines.
    pub(super) printer: Option<Printer>,
    /// Current terminal width.
    pub(super) width: Option<usize>,
    /// Output that has not been written yet.
    pub(super) unwritten: Vec<u8>,
}

impl Renderer {
    /// Registers a frame's deployment with the printer.
    pub(super) fn register_name(&mut self, body: &[u8]) {
        let Some(printer) = &mut self.lines.printer else { return };
        let tagged = self.view.as_ref().and_then(|_| TaggedBody::split(body));
        printer.register_name(tagged.map_or(body, |tagged| tagged.body));
    }

    /// Adds the next frame.
    #[inline]
    pub(super) fn push(&mut self, frame: &Frame, body: &[u8]) {
        let Some(view) = &mut self.view else { return self.lines.push(frame, body) };
        if let Some(tagged) = TaggedBody::split(body) {
            view.push(frame, tagged, &mut |frame, body| self.lines.push(frame, body));
        }
    }

    /// Adds the frames that the view delayed until `now`, or all of them.
    pub(super) fn flush_view(&mut self, now: Option<Instant>) {
        if let Some(view) = &mut self.view {
            view.flush(now, &mut |frame, body| self.lines.push(frame, body));
        }
    }

    /// Renders all delayed frames and queues the tail.
    pub(super) fn flush(&mut self) {
        self.flush_view(None);
        self.lines.flush_tail();
    }
}

impl LineBuffer {
    #[inline]
    fn push(&mut self, frame: &Frame, body: &[u8]) {
        if FrameRole::from_group(frame.group) == FrameRole::New {
            self.flush_tail();
        }
        match &mut self.tail {
            Some(tail) => tail.push(frame, body),
            None if self.queued.is_empty() => self.render(frame.time, body),
            None => self.queued.push(frame, body),
        }
    }

    fn flush_tail(&mut self) {
        if let Some(tail) = self.tail.take() {
            self.queued = tail.finish();
        }
    }

    /// Renders queued frames until `size` bytes are unwritten.
    pub(super) fn render_queued(&mut self, size: usize) -> io::Result<()> {
        while self.unwritten.len() < size
            && let Some((time, body)) = self.queued.pop()?
        {
            self.render(time, &body);
        }
        Ok(())
    }

    /// Whether all output has been written.
    pub(super) fn is_written(&self) -> bool {
        self.unwritten.is_empty() && self.queued.is_empty()
    }

    #[inline]
    fn render(&mut self, time: Nanos, body: &[u8]) {
        match &mut self.printer {
            Some(printer) => printer.print(body, time, self.width, &mut self.unwritten),
            None => self.unwritten.extend_from_slice(body),
        }
    }
}
