//! Matches a dotted path against keys. Every lookup by name, for reading or for editing, is built on this.
//!
//! A dot in a key and a step into an object are the same, so `a.b.c` is in `{"a.b":{"c":1}}` and in `{"a":{"b.c":1}}`.

/// How much a path covers. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathReach {
    /// The one value that objects lead to.
    Value,
    /// Also the values in the elements of lists.
    Lists,
    /// Also the dotted keys below it.
    DottedKeys,
    /// A part `*` stands for any one part.
    Wildcards,
}

/// A path, or the rest of one inside an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPath<'a> {
    /// The parts, with dots between them.
    pub text: &'a [u8],
    /// How much it covers.
    pub reach: PathReach,
}

/// How a key relates to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathMatch<'a> {
    /// The path does not concern the key.
    Unrelated,
    /// The path covers the key's whole value.
    Covers {
        /// The length of the key's parts that the path names. A longer key is below the path.
        len: usize,
    },
    /// The path continues inside the key's value.
    Enters(KeyPath<'a>),
}

impl<'a> KeyPath<'a> {
    /// The path to one value.
    #[inline]
    pub fn to_value(text: &'a [u8]) -> KeyPath<'a> {
        KeyPath { text, reach: PathReach::Value }
    }

    /// Whether a key with this first byte may match. The key may still have its escapes.
    #[inline(always)]
    pub fn may_match(self, key: &[u8]) -> bool {
        match (self.text.first(), key.first()) {
            (Some(own), Some(other)) => own == other || *own == b'*' || *other == b'\\',
            _ => true,
        }
    }

    /// Compares the path with a key without escapes.
    #[inline(always)]
    pub fn match_key(self, key: &[u8]) -> PathMatch<'a> {
        if !self.may_match(key) {
            return PathMatch::Unrelated;
        }
        if self.reach == PathReach::Wildcards {
            return self.match_parts(key);
        }

        // The ends rule out most keys faster than their bytes do.
        let len = self.text.len().min(key.len());
        match self.match_ends(len, key, len) {
            PathMatch::Unrelated => PathMatch::Unrelated,
            found if self.text[..len] == key[..len] => found,
            _ => PathMatch::Unrelated,
        }
    }

    /// Compares part by part, so that a `*` can match any.
    fn match_parts(self, key: &[u8]) -> PathMatch<'a> {
        let is_dot = |byte: &u8| *byte == b'.';
        let mut in_path = 0;
        let mut in_key = 0;
        for (wanted, found) in self.text.split(is_dot).zip(key.split(is_dot)) {
            if wanted != found && wanted != b"*" {
                return PathMatch::Unrelated;
            }
            in_path += wanted.len() + 1;
            in_key += found.len() + 1;
        }
        self.match_ends(in_path - 1, key, in_key - 1)
    }

    /// The relation of a path and a key that agree up to these offsets, at which one of them ends.
    #[inline(always)]
    fn match_ends(self, in_path: usize, key: &[u8], in_key: usize) -> PathMatch<'a> {
        match (&self.text[in_path..], &key[in_key..]) {
            ([], []) => PathMatch::Covers { len: in_key },
            ([], [b'.', ..]) if self.reach >= PathReach::DottedKeys => PathMatch::Covers { len: in_key },
            ([b'.', rest @ ..], []) => PathMatch::Enters(KeyPath { text: rest, ..self }),
            _ => PathMatch::Unrelated,
        }
    }

    /// Like [`KeyPath::match_key`], but enters only a value that can have members. `json` is the value, or empty for a
    /// scalar. `a.*` covers the object `a` as a whole.
    #[inline(always)]
    pub fn match_member(self, key: &[u8], json: &[u8]) -> PathMatch<'a> {
        let found = self.match_key(key);
        let PathMatch::Enters(rest) = found else { return found };
        match json.first() {
            Some(b'{') if rest.text == b"*" && self.reach == PathReach::Wildcards => {
                PathMatch::Covers { len: key.len() }
            }
            Some(b'{') => found,
            Some(b'[') if self.reach >= PathReach::Lists => found,
            _ => PathMatch::Unrelated,
        }
    }

    /// Whether the path covers a dotted name.
    pub fn covers(self, name: &[u8]) -> bool {
        matches!(self.match_key(name), PathMatch::Covers { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_match_keys_part_by_part() {
        use PathReach::{DottedKeys, Value, Wildcards};
        let enters = |rest: &'static str, reach| PathMatch::Enters(KeyPath { text: rest.as_bytes(), reach });
        for (path, reach, key, expected) in [
            ("a.b", Value, "a.b", PathMatch::Covers { len: 3 }),
            ("a.b.c", Value, "a.b", enters("c", Value)),
            ("a", Value, "a.b", PathMatch::Unrelated),
            ("a", DottedKeys, "a.b", PathMatch::Covers { len: 1 }),
            ("a", DottedKeys, "ab", PathMatch::Unrelated),
            ("a.*", DottedKeys, "a.b", PathMatch::Unrelated),
            ("*.b", Wildcards, "xy.b.c", PathMatch::Covers { len: 4 }),
            ("a.*.c", Wildcards, "a.b", enters("c", Wildcards)),
            (".a", Value, "", enters("a", Value)),
        ] {
            assert_eq!(
                KeyPath { text: path.as_bytes(), reach }.match_key(key.as_bytes()),
                expected,
                "{path} {key}"
            );
        }
    }
}
