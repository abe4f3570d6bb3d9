//! Identifies an origin in the state of `parse`.

use crate::base::event::envelope::SENDER_LABEL;
use crate::base::event::{Origin, SharedOrigin, Wrapping};

/// Hashes an origin. The hash is stable across runs.
pub fn origin_hash(origin: &Origin) -> u64 {
    let mut text = Vec::with_capacity(192);
    for part in [&origin.deployment, &origin.template, &origin.container, &origin.image] {
        text.extend_from_slice(part.as_deref().unwrap_or("").as_bytes());
        text.push(0);
    }
    // 0 is reserved for the partition's own origin.
    xxhash_rust::xxh3::xxh3_64(&text) | 1
}

/// Like [`origin_hash`], but tells apart the writers whose lines must not be joined.
pub fn writer_hash(shared: &SharedOrigin) -> u64 {
    let writer = if let Some(Wrapping::Envelope(marks)) = shared.wrapping { marks.writer } else { 0 };
    let sender =
        shared.origin.label(SENDER_LABEL).map_or(0, |name| xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
    origin_hash(&shared.origin) ^ (u64::from(writer) ^ sender) << 32
}
