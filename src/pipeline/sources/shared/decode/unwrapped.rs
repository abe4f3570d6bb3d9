//! The prefix of the lines that [`exports`](crate::pipeline::sources::shared::exports) has taken out of an export.
//!
//! After a mark, it has the time, stream, deployment, template, container and envelope, each ended by a unit separator. A group
//! separator and the number of a writer may end the envelope.

use std::io::Write as _;
use std::sync::Arc;

use crate::base::event::envelope::SENDER_LABEL;
use crate::base::event::{Nanos, Origin, OutputStream, SharedOrigin, Wrapping, json};
use crate::base::lexer::short_text::{leading_digits, lossy_str};

const MARK: &str = "\x1emcpp\x1f";
const SEPARATOR: u8 = 0x1f;
const WRITER_MARK: u8 = 0x1d;

/// A parsed prefix.
pub(crate) struct UnwrappedPrefix<'a> {
    pub(super) time: Nanos,
    pub(super) stream: OutputStream,
    /// The text of the origin and the envelope.
    pub(super) origin: &'a [u8],
    pub(super) len: usize,
}

impl UnwrappedPrefix<'_> {
    /// Appends a prefix. `origin` has the deployment, template and container, and `envelope` is a JSON object or empty.
    pub(crate) fn write(
        time: Nanos,
        stream: &[u8],
        origin: [&[u8]; 3],
        envelope: &[u8],
        writer: u64,
        out: &mut Vec<u8>,
    ) {
        out.extend_from_slice(MARK.as_bytes());
        write!(out, "{time}").expect("a vector takes all bytes");
        for name in [stream].into_iter().chain(origin) {
            out.push(SEPARATOR);
            match name.iter().all(|byte| matches!(byte, b' '..=b'~')) {
                true => out.extend_from_slice(name),
                false => out.extend(String::from_utf8_lossy(name).replace(char::is_control, " ").bytes()),
            }
        }
        out.push(SEPARATOR);
        out.extend_from_slice(envelope);
        if writer != 0 {
            out.push(WRITER_MARK);
            write!(out, "{writer:x}").expect("a vector takes all bytes");
        }
        out.push(SEPARATOR);
    }

    /// The text after any prefix.
    pub(crate) fn strip(line: &[u8]) -> &[u8] {
        UnwrappedPrefix::parse(line).map_or(line, |prefix| &line[prefix.len..])
    }

    pub(super) fn starts(line: &[u8]) -> bool {
        line.starts_with(MARK.as_bytes())
    }

    pub(super) fn parse(line: &[u8]) -> Option<UnwrappedPrefix<'_>> {
        let (time, rest) = split_time(line.strip_prefix(MARK.as_bytes())?)?;
        let mut parts = rest.splitn(2, |byte| *byte == SEPARATOR);
        let stream = match parts.next()? {
            b"stdout" => OutputStream::Stdout,
            b"stderr" => OutputStream::Stderr,
            _ => OutputStream::None,
        };
        let rest = parts.next()?;
        let end = memchr::memchr_iter(SEPARATOR, rest).nth(3)?;
        Some(UnwrappedPrefix { time, stream, origin: &rest[..end], len: line.len() - rest.len() + end + 1 })
    }

    /// Builds the origin from its text. A line without a deployment has that of `default`.
    pub(super) fn to_origin(text: &[u8], default: &Origin) -> Arc<SharedOrigin> {
        let (text, writer) = text.split_at(memchr::memrchr(WRITER_MARK, text).unwrap_or(text.len()));
        let mut parts = text.splitn(4, |byte| *byte == SEPARATOR);
        let mut next =
            || parts.next().filter(|part| !part.is_empty()).map(|part| lossy_str(part).into_owned());
        let origin = Origin { deployment: next(), template: next(), container: next(), ..Origin::default() };
        let envelope = next().filter(|envelope| json::is_object(envelope.as_bytes())).unwrap_or_default();
        let mut origin = if origin.deployment.is_some() { origin } else { default.clone() };
        if let Some((_, number)) = writer.split_first() {
            origin.labels.push((SENDER_LABEL.to_owned(), String::from_utf8_lossy(number).into_owned()));
        }

        Arc::new(SharedOrigin {
            json: origin.to_json_members(),
            origin,
            envelope,
            wrapping: Some(Wrapping::Export),
            ..SharedOrigin::default()
        })
    }
}

/// The time at the start of a text, and the rest after its separator. `str::parse` takes several times as long.
fn split_time(text: &[u8]) -> Option<(Nanos, &[u8])> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (digits, rest) = unsigned.split_at(leading_digits(unsigned));
    // Nineteen digits cannot overflow.
    if !(1..=19).contains(&digits.len()) {
        return None;
    }

    let size = i128::from(digits.iter().fold(0, |size: u64, digit| size * 10 + u64::from(digit - b'0')));
    let time = if unsigned.len() < text.len() { -size } else { size };
    Some((time.try_into().ok()?, rest.strip_prefix(&[SEPARATOR])?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_time_is_read_back() {
        for time in [Nanos::MIN, -1, 0, 1_773_111_600_123_456_789, Nanos::MAX] {
            let mut line = Vec::new();
            UnwrappedPrefix::write(time, b"stdout", Default::default(), b"", 0, &mut line);
            assert_eq!(UnwrappedPrefix::parse(&line).map(|prefix| prefix.time), Some(time));
        }

        for text in ["\x1f", "-\x1f", "1x\x1f", "9223372036854775808\x1f", "99999999999999999999\x1f"] {
            assert_eq!(split_time(text.as_bytes()), None, "{text:?}");
        }
    }
}
