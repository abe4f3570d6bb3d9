//! Collects the JSON of one event in bounded memory.
//!
//! An event above the limit loses the ends of its long strings, so that it keeps its other members. If that is not enough, it loses
//! its own end.

/// The share of the limit that one string may take in such an event.
const STRINGS_PER_LIMIT: usize = 4;

/// The event that is arriving.
pub(super) struct EventText {
    pub json: Vec<u8>,
    /// Whether the event exceeds the limit.
    pub is_truncated: bool,
    limit: usize,
    /// The string that is open, which is tracked only in a truncated event.
    string: Option<OpenString>,
}

#[derive(Default)]
struct OpenString {
    len: usize,
    escape: Escape,
    is_cut: bool,
}

/// The place within an escape sequence.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Escape {
    #[default]
    Outside,
    AfterBackslash,
    /// This many digits are missing.
    Digits(u8),
}

impl EventText {
    pub fn new(limit: usize) -> EventText {
        EventText { json: Vec::new(), is_truncated: false, limit, string: None }
    }

    /// Starts an event of `length` bytes.
    pub fn begin(&mut self, length: usize) {
        self.json.clear();
        self.is_truncated = length > self.limit;
        self.string = None;
    }

    /// Appends a piece of the event.
    pub fn push(&mut self, piece: &[u8]) {
        if !self.is_truncated {
            return self.json.extend_from_slice(piece);
        }
        for &byte in piece {
            if self.json.len() < self.limit && self.keeps(byte) {
                self.json.push(byte);
            }
        }
    }

    fn keeps(&mut self, byte: u8) -> bool {
        let Some(string) = &mut self.string else {
            self.string = (byte == b'"').then(OpenString::default);
            return true;
        };
        if string.escape == Escape::Outside {
            if byte == b'"' {
                self.string = None;
                return true;
            }
            let continues_character = byte & 0xc0 == 0x80;
            string.is_cut |= string.len >= self.limit / STRINGS_PER_LIMIT && !continues_character;
        }

        string.len += 1;
        string.escape = match (string.escape, byte) {
            (Escape::Outside, b'\\') => Escape::AfterBackslash,
            (Escape::AfterBackslash, b'u') => Escape::Digits(4),
            (Escape::Digits(missing @ 2..), _) => Escape::Digits(missing - 1),
            _ => Escape::Outside,
        };
        !string.is_cut
    }
}
