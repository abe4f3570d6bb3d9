//! Follows the strings and brackets of JSON that arrives in parts, to find where a value ends. It validates nothing.

/// The place in a text.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nesting {
    depth: u64,
    quoting: Quoting,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Quoting {
    #[default]
    Outside,
    InString,
    AfterBackslash,
}

/// The role of a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteRole {
    /// It is part of a string, and does not end the outermost value.
    Quoted,
    /// It is a bracket, or within brackets, and does not end the outermost value.
    Nested,
    /// It ends the outermost string, object or list.
    Last,
    /// It is outside all of them: part of a number or a word, a separator, or an enclosing bracket.
    Outside,
}

impl Nesting {
    /// Whether the next byte is in a string.
    pub fn is_in_string(&self) -> bool {
        self.quoting != Quoting::Outside
    }

    /// Advances by one byte.
    #[inline]
    pub fn step(&mut self, byte: u8) -> ByteRole {
        match (self.quoting, byte) {
            (Quoting::InString, b'"') => {
                self.quoting = Quoting::Outside;
                return if self.depth == 0 { ByteRole::Last } else { ByteRole::Quoted };
            }
            (Quoting::InString, b'\\') => self.quoting = Quoting::AfterBackslash,
            (Quoting::InString | Quoting::AfterBackslash, _) | (Quoting::Outside, b'"') => {
                self.quoting = Quoting::InString
            }
            (Quoting::Outside, b'{' | b'[') => self.depth += 1,
            (Quoting::Outside, _) if self.depth == 0 => return ByteRole::Outside,
            (Quoting::Outside, b'}' | b']') => self.depth -= 1,
            (Quoting::Outside, _) => {}
        }

        match self.depth {
            _ if self.is_in_string() => ByteRole::Quoted,
            0 => ByteRole::Last,
            _ => ByteRole::Nested,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn only_the_last_byte_ends_a_value(text in "[a\"\\\\{}\\[\\],\n]{0,12}", shape in 0..3usize) {
            let shapes = [serde_json::json!(text), serde_json::json!([text, 1]), serde_json::json!({ &text: [{}] })];
            let json = format!("{:#},", shapes[shape]);
            let mut nesting = Nesting::default();
            let roles = Vec::from_iter(json.bytes().map(|byte| nesting.step(byte)));
            let (inside, end) = roles.split_at(roles.len() - 2);
            assert!(inside.iter().all(|role| matches!(role, ByteRole::Quoted | ByteRole::Nested)));
            assert_eq!(end, [ByteRole::Last, ByteRole::Outside]);
        }
    }
}
