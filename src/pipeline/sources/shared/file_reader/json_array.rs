//! Converts a JSON array of records to one line per element, regardless of its formatting.
//!
//! * Elements are copied verbatim, except that line breaks between tokens become spaces.
//! * The conversion is streaming: it only tracks nesting and quotes. An object's line ends as soon as its closing
//!   bracket is read.
//! * Text after the array passes through unchanged.

use std::io::{self, Read};

use crate::base::lexer::encoding::without_mark;
use crate::base::lexer::json_nesting::{ByteRole, Nesting};

/// Maximum number of bytes to wait for when detecting an array.
const SNIFF_BYTES: usize = 512;

/// Turns the array that `inner` starts with into lines.
pub(crate) struct ArrayReader<R> {
    inner: R,
    state: ArrayState,
    /// The place within the current element.
    nesting: Nesting,
    /// Input read but not yet converted.
    input: Vec<u8>,
    input_pos: usize,
    /// Output not yet returned to the caller.
    out: Vec<u8>,
    out_pos: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ArrayState {
    /// Detecting whether the input is an array.
    Start,
    /// Between elements.
    Between,
    /// In an element.
    Element,
    /// After the closing bracket.
    Closed,
    /// Pass-through: not an array, or text after it.
    Plain,
}

/// Whether the input starts like an array of JSON objects. Strict, because other languages print lists similarly.
pub(super) fn is_array(head: &[u8]) -> bool {
    matches!(leading_tokens(head), [Some(b'['), Some(b'{'), Some(b'"' | b'}')])
}

/// Whether more input is needed to decide. An empty array may be filled later.
pub(super) fn may_be_array(head: &[u8]) -> bool {
    matches!(leading_tokens(head), [None, ..] | [Some(b'['), None, _] | [Some(b'['), Some(b'{' | b']'), None])
}

/// The first three non-whitespace bytes.
fn leading_tokens(head: &[u8]) -> [Option<u8>; 3] {
    let mut bytes = without_mark(head).iter().copied().filter(|b| !b.is_ascii_whitespace());
    [bytes.next(), bytes.next(), bytes.next()]
}

impl<R: Read> ArrayReader<R> {
    /// Wraps `inner`. Input that is not an array passes through unchanged.
    pub(crate) fn new(inner: R) -> ArrayReader<R> {
        ArrayReader {
            inner,
            state: ArrayState::Start,
            nesting: Nesting::default(),
            input: Vec::new(),
            input_pos: 0,
            out: Vec::new(),
            out_pos: 0,
        }
    }

    /// Whether the input so far is an array, and nothing else.
    pub(super) fn is_array(&self) -> bool {
        !matches!(self.state, ArrayState::Start | ArrayState::Plain)
    }

    /// Whether the closing bracket is still missing.
    pub(crate) fn is_open(&self) -> bool {
        !matches!(self.state, ArrayState::Start | ArrayState::Closed | ArrayState::Plain)
    }

    /// Reads more input. Returns `false` at EOF.
    fn fill(&mut self) -> io::Result<bool> {
        if self.input_pos == self.input.len() {
            self.input.clear();
            self.input_pos = 0;
        }
        let start = self.input.len();
        // Most files are opened only for their first bytes, and are no arrays.
        let length = if self.state == ArrayState::Start { SNIFF_BYTES } else { 64 * 1024 };
        self.input.resize(start + length, 0);
        let got = self.inner.read(&mut self.input[start..]);
        self.input.truncate(start + *got.as_ref().unwrap_or(&0));
        Ok(got? > 0)
    }

    fn detect(&mut self) -> io::Result<()> {
        while self.input.len() < SNIFF_BYTES && may_be_array(&self.input) && self.fill()? {}
        self.state = if is_array(&self.input) { ArrayState::Between } else { ArrayState::Plain };
        if self.state == ArrayState::Between {
            self.input_pos = self.input.iter().position(|&b| b == b'[').map_or(0, |at| at + 1);
        }
        Ok(())
    }

    fn convert(&mut self) {
        for at in self.input_pos..self.input.len() {
            let byte = self.input[at];
            match self.state {
                ArrayState::Start | ArrayState::Plain => {
                    self.out.extend_from_slice(&self.input[at..]);
                    break;
                }
                ArrayState::Closed if byte.is_ascii_whitespace() => {}
                ArrayState::Closed => {
                    self.state = ArrayState::Plain;
                    self.out.push(byte);
                }
                ArrayState::Between => match byte {
                    b' ' | b'\t' | b'\n' | b'\r' | b',' => {}
                    b']' => self.state = ArrayState::Closed,
                    _ => {
                        self.state = ArrayState::Element;
                        self.element(byte);
                    }
                },
                ArrayState::Element => self.element(byte),
            }
        }
        self.input_pos = self.input.len();
    }

    /// Handles a byte of an element.
    fn element(&mut self, byte: u8) {
        match (self.nesting.step(byte), byte) {
            (ByteRole::Outside, b',' | b']') => {
                self.out.push(b'\n');
                self.state = if byte == b']' { ArrayState::Closed } else { ArrayState::Between };
            }
            (ByteRole::Last, b'}' | b']') => {
                self.out.extend_from_slice(&[byte, b'\n']);
                self.state = ArrayState::Between;
            }
            (ByteRole::Outside, b' ' | b'\t' | b'\n' | b'\r') => {}
            (ByteRole::Nested, b'\n' | b'\r') => self.out.push(b' '),
            _ => self.out.push(byte),
        }
    }
}

impl<R: Read> Read for ArrayReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.out_pos == self.out.len() {
            self.out.clear();
            self.out_pos = 0;
            if self.state == ArrayState::Start {
                self.detect()?;
            } else if self.input_pos == self.input.len() {
                if self.state == ArrayState::Plain {
                    // Pass-through needs neither buffer.
                    (self.input, self.out, self.input_pos, self.out_pos) = (Vec::new(), Vec::new(), 0, 0);
                    return self.inner.read(buf);
                }
                if !self.fill()? {
                    return Ok(0);
                }
            }
            self.convert();
        }
        let n = buf.len().min(self.out.len() - self.out_pos);
        buf[..n].copy_from_slice(&self.out[self.out_pos..self.out_pos + n]);
        self.out_pos += n;
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn lines(text: &str) -> String {
        let mut out = String::new();
        ArrayReader::new(text.as_bytes()).read_to_string(&mut out).unwrap();
        out
    }

    #[test]
    fn elements_become_lines() {
        for (array, expected) in [
            (r#"[{"a":1},{"b":"],}\"["}]"#, "{\"a\":1}\n{\"b\":\"],}\\\"[\"}\n"),
            ("[\n  {\n    \"a\": [1, 2]\n  },\n  {\"b\": 2}\n]\n", "{     \"a\": [1, 2]   }\n{\"b\": 2}\n"),
            ("[{}", "{}\n"),
            ("[{},7", "{}\n7"),
            ("[{}, [1, 2], 7]", "{}\n[1, 2]\n7\n"),
            ("[{}]\n[{}]\n", "{}\n[{}]\n"),
            ("[1]\n", "[1]\n"),
            ("[ERROR] {}\n", "[ERROR] {}\n"),
            ("", ""),
            ("[{\"a\":\"x\ny\"}]", "{\"a\":\"x\ny\"}\n"),
        ] {
            assert_eq!(lines(array), expected, "{array}");
        }
    }

    #[test]
    fn unterminated_array_is_open() {
        for (text, open) in [
            (r#"[{"a":1},{"b""#, true),
            (r#"[{"a":1},"#, true),
            (r#"[{"a":1}"#, true),
            (r#"[{"a":"]"#, true),
            (r#"[{"a":1}]"#, false),
            ("[ERROR] {", false),
            ("", false),
        ] {
            let mut reader = ArrayReader::new(text.as_bytes());
            reader.read_to_string(&mut String::new()).unwrap();
            assert_eq!(reader.is_open(), open, "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_element_is_read_back(values in proptest::collection::vec("[\\PC\n]{0,20}", 1..20), pretty: bool) {
            let array: Vec<_> = values.iter().map(|v| serde_json::json!({"v": v, "n": [{"x": []}]})).collect();
            let text = if pretty { serde_json::to_string_pretty(&array) } else { serde_json::to_string(&array) };
            let back: Vec<serde_json::Value> =
                lines(&text.unwrap()).lines().map(|l| serde_json::from_str(l).unwrap()).collect();
            prop_assert_eq!(back, array);
        }
    }
}
