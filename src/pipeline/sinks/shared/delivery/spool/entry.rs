//! Encoding of a spool entry: groups, frame metadata, then the raw headers and bodies. All numbers are little endian.

use crate::base::event::{EventId, EventKey, NO_TIME, Nanos};
use crate::pipeline::sinks::shared::{Chunk, Frame};

/// Size of a frame's metadata: header and body lengths, group, two timestamps, key, id flag, id.
const FRAME_SIZE: usize = 4 + 4 + 4 + 8 + 8 + 8 + 4 + 1 + 16;

/// Encodes the given frame ranges of a chunk into `out`.
pub fn write(chunk: &Chunk, ranges: &[(u32, u32)], out: &mut Vec<u8>) {
    let count: u32 = ranges.iter().map(|(from, to)| to - from).sum();
    out.extend_from_slice(&count.to_le_bytes());
    out.extend_from_slice(&(chunk.groups.len() as u32).to_le_bytes());
    for group in &chunk.groups {
        out.extend_from_slice(&(group.len() as u32).to_le_bytes());
        out.extend_from_slice(group.as_bytes());
    }
    for at in ranges.iter().flat_map(|(from, to)| *from as usize..*to as usize) {
        let frame = &chunk.frames[at];
        out.extend_from_slice(&(chunk.header(at).len() as u32).to_le_bytes());
        out.extend_from_slice(&(chunk.body(at).len() as u32).to_le_bytes());
        out.extend_from_slice(&frame.group.to_le_bytes());
        out.extend_from_slice(&frame.time.to_le_bytes());
        out.extend_from_slice(&frame.order.to_le_bytes());
        out.extend_from_slice(&frame.key.seq.to_le_bytes());
        out.extend_from_slice(&frame.key.index.to_le_bytes());
        out.push(u8::from(frame.id.is_some()));
        out.extend_from_slice(&frame.id.map_or(0, |id| id.0).to_le_bytes());
    }
    for (from, to) in ranges {
        if from < to {
            let end = chunk.frames[*to as usize - 1].end as usize;
            out.extend_from_slice(&chunk.bytes[chunk.start(*from as usize)..end]);
        }
    }
}

/// Number of events in an entry; 0 if the stored count is implausible.
pub fn events(entry: &[u8]) -> u64 {
    let count = entry.first_chunk().map_or(0, |count| u32::from_le_bytes(*count) as usize);
    if count.saturating_mul(FRAME_SIZE) < entry.len() { count as u64 } else { 0 }
}

/// Length of the entry at the start of `bytes`, computed from its contents.
pub fn length(bytes: &[u8]) -> Option<usize> {
    let mut rest = bytes;
    let (count, groups) = (read_u32(&mut rest)? as usize, read_u32(&mut rest)? as usize);
    if count.checked_mul(FRAME_SIZE)?.checked_add(groups.checked_mul(4)?)? > rest.len() {
        return None;
    }
    for _ in 0..groups {
        let length = read_u32(&mut rest)? as usize;
        rest.split_off(..length)?;
    }
    let mut text = 0usize;
    for _ in 0..count {
        let mut frame = rest.split_off(..FRAME_SIZE)?;
        text += read_u32(&mut frame)? as usize + read_u32(&mut frame)? as usize;
    }
    let length = bytes.len() - rest.len() + text;
    (length <= bytes.len()).then_some(length)
}

/// Times of the first and the last event of an entry.
pub fn times(entry: &[u8]) -> impl Iterator<Item = Nanos> {
    let ends = || {
        let mut rest = entry;
        let count = read_u32(&mut rest)? as usize;
        for _ in 0..read_u32(&mut rest)? {
            let length = read_u32(&mut rest)? as usize;
            rest.split_off(..length)?;
        }
        // The time follows the two lengths and the group.
        let time = |at: usize| {
            rest.get(at * FRAME_SIZE + 12..)?.first_chunk().map(|time| Nanos::from_le_bytes(*time))
        };
        Some([time(0), time(count.checked_sub(1)?)])
    };
    ends().into_iter().flatten().flatten().filter(|time| *time != NO_TIME)
}

/// Decodes an entry; `None` if it is malformed.
pub fn read(entry: &[u8]) -> Option<Chunk> {
    let mut rest = entry;
    let count = read_u32(&mut rest)? as usize;
    let groups = read_u32(&mut rest)? as usize;
    let mut chunk = Chunk::default();
    if count.checked_mul(FRAME_SIZE)? > rest.len() || groups.checked_mul(4)? > rest.len() {
        return None;
    }
    for _ in 0..groups {
        let length = read_u32(&mut rest)? as usize;
        let name = rest.split_off(..length)?;
        chunk.groups.push(std::str::from_utf8(name).ok()?.to_owned());
    }
    let mut end = 0u32;
    for _ in 0..count {
        let (header_len, body_len) = (read_u32(&mut rest)?, read_u32(&mut rest)?);
        let group = read_u32(&mut rest)?;
        let time = i64::from_le_bytes(read_array(&mut rest)?);
        let order = i64::from_le_bytes(read_array(&mut rest)?);
        let key = EventKey { seq: u64::from_le_bytes(read_array(&mut rest)?), index: read_u32(&mut rest)? };
        let [has_id] = read_array(&mut rest)?;
        let id = u128::from_le_bytes(read_array(&mut rest)?);
        end = end.checked_add(header_len)?.checked_add(body_len)?;
        let id = (has_id != 0).then_some(EventId(id));
        chunk.frames.push(Frame { end, header_len, group, time, order, key, id });
    }
    if rest.len() != end as usize {
        return None;
    }
    chunk.bytes.extend_from_slice(rest);
    Some(chunk)
}

fn read_u32(rest: &mut &[u8]) -> Option<u32> {
    read_array(rest).map(u32::from_le_bytes)
}

fn read_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, tail) = rest.split_first_chunk()?;
    *rest = tail;
    Some(*taken)
}
