//! Empties the texts of a result's content blocks. They are most of an answer, and no verdict depends on what they say.

use fearless_simd::{Level, dispatch};

use crate::base::lexer::json_string::closing_quote;

/// The open objects and lists around a member of the result, and around one of a block.
const RESULT_DEPTH: isize = 2;
const BLOCK_DEPTH: isize = 4;

/// Copies a message without these texts. The copy is valid JSON only if the message is.
pub(super) fn empty(message: &[u8]) -> Vec<u8> {
    let mut copy = Vec::new();
    let (mut at, mut copied, mut depth) = (0, 0, 0);
    let mut is_in_content = false;

    while let Some(byte) = message.get(at) {
        at += 1;
        match byte {
            b'{' | b'[' => depth += 1,
            b']' if is_in_content && depth == RESULT_DEPTH + 1 => break,
            b'}' | b']' => depth -= 1,
            b'"' => {
                let Some(end) = dispatch!(Level::baseline(), simd => closing_quote(simd, message, at)) else {
                    break;
                };
                if depth == RESULT_DEPTH {
                    is_in_content = &message[at..end] == b"content";
                } else if is_in_content
                    && depth == BLOCK_DEPTH
                    && message[..at - 1].trim_ascii_end().ends_with(b"\"text\":")
                {
                    copy.extend_from_slice(&message[copied..at]);
                    copied = end;
                }
                at = end + 1;
            }
            _ => {}
        }
    }

    copy.extend_from_slice(&message[copied..]);
    copy
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn message(text: &str, data: &str) -> Value {
        let block = json!({ "type": "text", "text": text, "_meta": { "text": data } });
        let structured = json!({ "content": { "text": data } });
        json!({ "result": { "_meta": structured, "content": [block, block], "structuredContent": structured } })
    }

    proptest! {
        #[test]
        fn only_the_texts_go_and_damage_stays(text in "[a\"\\\\\\]{\né]{0,80}", place: prop::sample::Index, byte: u8) {
            let parse = |text: &[u8]| serde_json::from_slice::<Value>(text).ok();
            let mut written = message(&text, &text).to_string().into_bytes();
            prop_assert_eq!(parse(&empty(&written)), Some(message("", &text)));

            *place.get_mut(&mut written) = byte;
            prop_assert_eq!(parse(&empty(&written)).is_some(), parse(&written).is_some());
        }
    }
}
