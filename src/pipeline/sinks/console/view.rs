//! Views: steps between the time merge and the output that combine or select the frames of a container.
//!
//! The lane appends a *tag* to each frame, because events are no longer available after the merge.

use std::time::Instant;

use xxhash_rust::xxh3::xxh3_64;

use crate::base::event::Event;
use crate::pipeline::sinks::shared::Frame;

/// Receives the frames that a view shows.
pub(super) type Emit<'a> = &'a mut dyn FnMut(&Frame, &[u8]);

/// Appends the tag that a view needs of an event.
pub(super) type Tagger = Box<dyn Fn(&Event<'_>, &mut Vec<u8>) + Send + Sync>;

/// Transforms the merged frames.
pub(super) trait View: Send {
    /// Adds the next frame in time order.
    fn push(&mut self, frame: &Frame, tagged: TaggedBody<'_>, emit: Emit<'_>);

    /// Emits the delayed frames that are due at `now`, or all of them.
    fn flush(&mut self, _now: Option<Instant>, _emit: Emit<'_>) {}

    /// When the next delayed frame is due.
    fn next_deadline(&self) -> Option<Instant> {
        None
    }
}

/// A frame's body with its tag.
pub(super) struct TaggedBody<'a> {
    pub(super) body: &'a [u8],
    pub(super) tag: &'a [u8],
    /// Hash of the container, else of the partition.
    pub(super) container: u64,
}

impl<'a> TaggedBody<'a> {
    /// Appends the tag, its length and the container to the body in `out`.
    pub(super) fn append(tagger: &Tagger, event: &Event<'_>, out: &mut Vec<u8>) {
        let start = out.len();
        tagger(event, out);
        let tag_len = (out.len() - start) as u32;
        let origin = &event.batch.origin(event.row()).origin;
        let name =
            origin.container.as_ref().or(origin.deployment.as_ref()).unwrap_or(&event.batch.partition.key);
        out.extend_from_slice(&tag_len.to_le_bytes());
        out.extend_from_slice(&xxh3_64(name.as_bytes()).to_le_bytes());
    }

    /// The inverse of [`TaggedBody::append`].
    pub(super) fn split(bytes: &'a [u8]) -> Option<TaggedBody<'a>> {
        let (rest, container) = bytes.split_last_chunk()?;
        let (rest, tag_len) = rest.split_last_chunk()?;
        let (body, tag) = rest.split_at(rest.len().checked_sub(u32::from_le_bytes(*tag_len) as usize)?);
        Some(TaggedBody { body, tag, container: u64::from_le_bytes(*container) })
    }
}
