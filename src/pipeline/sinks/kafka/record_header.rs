//! The header of a Kafka frame: topic, key, record headers and the event's origin.
//!
//! * The first byte flags whether the sequence number may be sent. Consumers drop a record whose number is not above
//!   the last one from its origin, so a number is sent only if no lower one can still follow.

use crate::base::event::EventKey;

/// Kafka's length limit for a topic name.
const MAX_TOPIC_BYTES: usize = 249;

/// The topic follows the flag, origin and epoch.
const TOPIC_OFFSET: usize = 1 + 16 + 8;

/// Flag: send the sequence number.
const HAS_SEQUENCE: u8 = 1;

/// The scope of a sequence number: a source partition and its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceSource {
    /// Hash of sink and partition.
    pub origin: u128,
    /// Generated with the partition's state. 0 means the source cannot replay, and no sequence number is sent.
    pub epoch: u64,
}

/// A decoded frame header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// Origin and epoch, if the sequence number may be sent.
    pub numbering: Option<SequenceSource>,
    /// The topic.
    pub topic: &'a str,
    /// The key; empty if there is none.
    pub key: &'a [u8],
    /// User-defined record headers.
    pub headers: Vec<(&'a str, &'a [u8])>,
}

/// Appends a frame header to `out`, field by field.
pub struct HeaderWriter<'o> {
    out: &'o mut Vec<u8>,
    length_at: usize,
}

impl<'o> HeaderWriter<'o> {
    /// Writes the flag, origin and epoch.
    pub fn new(numbering: SequenceSource, out: &'o mut Vec<u8>) -> HeaderWriter<'o> {
        out.push(if numbering.epoch == 0 { 0 } else { HAS_SEQUENCE });
        out.extend_from_slice(&numbering.origin.to_le_bytes());
        out.extend_from_slice(&numbering.epoch.to_le_bytes());
        HeaderWriter { length_at: out.len(), out }
    }

    /// Writes a length-prefixed field. The order is topic, key, then header names and values.
    pub fn field(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> &mut [u8] {
        self.length_at = self.out.len();
        self.out.extend_from_slice(&[0; 4]);
        write(self.out);
        let start = self.length_at + 4;
        let length = (self.out.len() - start) as u32;
        self.out[self.length_at..start].copy_from_slice(&length.to_le_bytes());
        &mut self.out[start..]
    }

    /// Writes the topic, truncated to Kafka's limit. Characters other than letters, digits, `.`, `_` and `-` become
    /// `_`.
    pub fn topic(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let text = self.field(write);
        for byte in text.iter_mut() {
            if !byte.is_ascii_alphanumeric() && !matches!(byte, b'.' | b'_' | b'-') {
                *byte = b'_';
            }
        }
        // Kafka reserves these names.
        if matches!(&*text, b"." | b"..") {
            text.fill(b'_');
        }
        let start = self.length_at + 4;
        if self.out.len() == start {
            self.out.push(b'_');
        }
        self.out.truncate(start + MAX_TOPIC_BYTES);
        let length = (self.out.len() - start) as u32;
        self.out[self.length_at..start].copy_from_slice(&length.to_le_bytes());
    }
}

/// The topic of a frame header, without decoding the rest. Empty if the header is corrupt.
pub fn topic(bytes: &[u8]) -> &[u8] {
    bytes.get(TOPIC_OFFSET..).and_then(|mut rest| next_field(&mut rest)).unwrap_or_default()
}

/// Splits a length-prefixed field off the start.
fn next_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    bytes.split_off(..u32::from_le_bytes(*length) as usize)
}

/// Decodes a frame header.
pub fn read(bytes: &[u8]) -> Option<RecordHeader<'_>> {
    let (flags, rest) = bytes.split_first()?;
    let (origin, rest) = rest.split_first_chunk::<16>()?;
    let (epoch, mut rest) = rest.split_first_chunk::<8>()?;
    let numbering =
        SequenceSource { origin: u128::from_le_bytes(*origin), epoch: u64::from_le_bytes(*epoch) };
    let (topic, key, mut read) = (next_field(&mut rest)?, next_field(&mut rest)?, Vec::new());
    while !rest.is_empty() {
        read.push((std::str::from_utf8(next_field(&mut rest)?).ok()?, next_field(&mut rest)?));
    }
    Some(RecordHeader {
        numbering: (*flags == HAS_SEQUENCE).then_some(numbering),
        topic: std::str::from_utf8(topic).ok()?,
        key,
        headers: read,
    })
}

/// Clears the sequence flag of events that a lower number may still follow, from `first_pending` (the lowest buffered
/// key) or from later in the batch, and of late events, which follow higher numbers. `frames` holds each frame's key
/// and header offset, in order.
pub fn clear_unordered_sequences(
    frames: &[(EventKey, usize)],
    first_pending: Option<EventKey>,
    bytes: &mut [u8],
) {
    let mut least = first_pending;
    for (key, at) in frames.iter().rev() {
        if key.is_late() || least.is_some_and(|least| *key >= least) {
            bytes[*at] &= !HAS_SEQUENCE;
        } else {
            least = Some(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NUMBERING: SequenceSource = SequenceSource { origin: 7, epoch: 9 };

    fn written(topic: &str) -> Vec<u8> {
        let mut out = b"before".to_vec();
        let mut writer = HeaderWriter::new(NUMBERING, &mut out);
        writer.topic(|out| out.extend_from_slice(topic.as_bytes()));
        writer.field(|out| out.extend_from_slice(b"key"));
        writer.field(|out| out.extend_from_slice(b"name"));
        writer.field(|_| {});
        out.split_off(6)
    }

    #[test]
    fn header_round_trips() {
        let bytes = written("mcp-a");
        let head = read(&bytes).unwrap();
        assert_eq!((head.numbering, head.topic, head.key), (Some(NUMBERING), "mcp-a", &b"key"[..]));
        assert_eq!(head.headers, [("name", &b""[..])]);
        for cut in 0..bytes.len() {
            // Truncation at a field boundary may decode with fewer headers; it must not panic.
            let _ = read(&bytes[..cut]);
        }
        assert_eq!(read(&[]), None);
        assert_eq!((topic(&bytes), topic(&bytes[..30])), (&b"mcp-a"[..], &b""[..]));
    }

    #[test]
    fn topic_names_are_sanitized() {
        let long = "x".repeat(300);
        for (given, topic) in
            [("a/b c", "a_b_c"), ("", "_"), (".", "_"), ("..", "__"), ("é.1", "__.1"), (&long, &long[..249])]
        {
            let bytes = written(given);
            let head = read(&bytes).unwrap();
            assert_eq!((head.topic, head.key), (topic, &b"key"[..]));
        }
    }

    #[test]
    fn sequence_number_is_sent_only_if_no_lower_one_can_follow() {
        let key = |seq, index| EventKey { seq, index };
        for (keys, owed, told) in [
            (&[key(1, 0), key(2, 0), key(3, 0)][..], None, &[true, true, true][..]),
            (&[key(1, 0), key(3, 0)], Some(key(2, 0)), &[true, false]),
            (&[key(1, 0), key(3, 0), key(2, 0), key(4, 0)], None, &[true, false, true, true]),
            (&[key(1, 0), key(3, 0), key(1, 1)], None, &[true, false, true]),
            (&[key(5, 0)], Some(key(5, 0)), &[false]),
            (&[key(7, 0), key(2, 1).to_late(), key(8, 0)], None, &[true, false, true]),
        ] {
            let frames: Vec<_> = keys.iter().enumerate().map(|(at, key)| (*key, at)).collect();
            let mut bytes = vec![HAS_SEQUENCE; keys.len()];
            clear_unordered_sequences(&frames, owed, &mut bytes);
            assert_eq!(
                bytes.iter().map(|byte| *byte == HAS_SEQUENCE).collect::<Vec<_>>(),
                told,
                "{keys:?} {owed:?}"
            );
        }
    }
}
