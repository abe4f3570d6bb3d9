//! Reads OTLP messages in place, from protobuf or JSON.
//!
//! * Reading allocates nothing per field. Generated types would take hundreds of bytes for an empty record of two.
//! * Unknown fields are skipped, and an absent field or JSON's `null` has its type's default value.
//! * JSON may also use the spellings of a generic protobuf library: `snake_case` keys, enum names and base64 ids.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use crate::base::event::escape::unescape_into;
use crate::base::event::json;

/// A field's protobuf number and JSON name.
pub(super) type FieldName = (u64, &'static str);

/// Why a request cannot be converted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RequestError {
    /// The field at `path` does not hold a value of its type.
    #[error("{path} is not {expected}")]
    Malformed { path: String, expected: &'static str },
    /// The events exceed the size limit.
    #[error("the events of the request are too large to buffer; send smaller batches")]
    TooLarge,
}

/// The value of a field, or a whole request.
#[derive(Clone, Copy, Debug)]
pub(super) struct WireValue<'a> {
    name: &'static str,
    data: WireData<'a>,
}

#[derive(Clone, Copy, Debug)]
enum WireData<'a> {
    Absent,
    /// A protobuf varint or fixed-size number.
    Number(u64),
    /// A length-delimited protobuf value.
    Bytes(&'a [u8]),
    /// One valid JSON value.
    Json(&'a [u8]),
}

const BODY: &str = "the body";

impl<'a> WireValue<'a> {
    /// A request in protobuf.
    pub(super) fn from_protobuf(body: &'a [u8]) -> WireValue<'a> {
        WireValue { name: BODY, data: WireData::Bytes(body) }
    }

    /// A request in JSON.
    pub(super) fn from_json(body: &'a [u8]) -> Result<WireValue<'a>, RequestError> {
        let request = WireValue { name: BODY, data: WireData::Json(body) };
        if !json::is_object(body) {
            return Err(request.malformed("a complete JSON object"));
        }
        Ok(request)
    }

    /// The error for a value that is not of the `expected` kind.
    pub(super) fn malformed(self, expected: &'static str) -> RequestError {
        RequestError::Malformed { path: self.name.to_owned(), expected }
    }

    /// Whether the message has this field.
    pub(super) fn is_present(self) -> bool {
        !matches!(self.data, WireData::Absent)
    }

    /// The named fields of a message.
    pub(super) fn fields<const N: usize>(
        self,
        names: [FieldName; N],
    ) -> Result<[WireValue<'a>; N], RequestError> {
        let mut values = names.map(|(_, name)| WireValue { name, data: WireData::Absent });
        self.scan(&names, &mut |at, data| {
            values[at].data = data;
            Ok(())
        })?;
        Ok(values)
    }

    /// Calls `f` with each element of a message's repeated field.
    pub(super) fn for_each(
        self,
        field: FieldName,
        mut f: impl FnMut(WireValue<'a>) -> Result<(), RequestError>,
    ) -> Result<(), RequestError> {
        let (name, mut count) = (field.1, 0);
        let mut visit = |data| {
            count += 1;
            f(WireValue { name: "", data }).map_err(|error| error.within(&format!("{name}[{}]", count - 1)))
        };
        self.scan(&[field], &mut |_, data| {
            let WireData::Json(list) = data else { return visit(data) };
            let not_list = || WireValue { name, data }.malformed("a list");
            let mut rest = list.strip_prefix(b"[").ok_or_else(not_list)?.trim_ascii_start();
            while let Some((end, _)) = json::value(rest, 0, json::MAX_DEPTH) {
                visit(WireData::Json(&rest[..end]))?;
                // Skip the comma or the closing bracket.
                rest = rest[end..].trim_ascii_start().get(1..).unwrap_or_default().trim_ascii_start();
            }
            Ok(())
        })
    }

    /// Calls `f` with each occurrence of a named field and its index in `names`.
    fn scan(
        self,
        names: &[FieldName],
        f: &mut dyn FnMut(usize, WireData<'a>) -> Result<(), RequestError>,
    ) -> Result<(), RequestError> {
        match self.data {
            WireData::Absent | WireData::Json(b"null") => Ok(()),
            WireData::Number(_) => Err(self.malformed("a protobuf message")),
            WireData::Bytes(mut rest) => {
                while !rest.is_empty() {
                    let (number, data) =
                        take_field(&mut rest).ok_or_else(|| self.malformed("a protobuf message"))?;
                    if let Some(at) = names.iter().position(|name| name.0 == number) {
                        f(at, data)?;
                    }
                }
                Ok(())
            }
            WireData::Json(text) => {
                let mut result = Ok(());
                let end = json::members(text, |member| {
                    let (key, value) =
                        (&text[member.key.0..member.key.1], &text[member.value.0..member.value.1]);
                    if result.is_ok()
                        && value != b"null"
                        && let Some(at) = names.iter().position(|name| is_spelling(key, name.1))
                    {
                        result = f(at, WireData::Json(value));
                    }
                });
                end.ok_or_else(|| self.malformed("an object"))?;
                result
            }
        }
    }

    /// A string. It may be invalid UTF-8.
    pub(super) fn text(self) -> Result<Cow<'a, [u8]>, RequestError> {
        match self.data {
            WireData::Absent => Ok(Cow::Borrowed(b"")),
            WireData::Bytes(text) => Ok(Cow::Borrowed(text)),
            WireData::Json([b'"', text @ .., b'"']) if !text.contains(&b'\\') => Ok(Cow::Borrowed(text)),
            WireData::Json([b'"', text @ .., b'"']) => {
                let mut plain = Vec::with_capacity(text.len());
                unescape_into(text, &mut plain);
                Ok(Cow::Owned(plain))
            }
            _ => Err(self.malformed("a string")),
        }
    }

    /// Binary data, which JSON holds in base64.
    pub(super) fn bytes(self) -> Result<Cow<'a, [u8]>, RequestError> {
        let text = self.text()?;
        let WireData::Json(_) = self.data else { return Ok(text) };
        let digits = &text[..text.iter().rposition(|byte| *byte != b'=').map_or(0, |last| last + 1)];
        let bytes = STANDARD_NO_PAD.decode(digits).or_else(|_| URL_SAFE_NO_PAD.decode(digits));
        bytes.map(Cow::Owned).map_err(|_| self.malformed("base64"))
    }

    /// A trace or span id of `len` bytes. Empty if it is absent or all zeros.
    pub(super) fn id(self, len: usize) -> Result<Vec<u8>, RequestError> {
        let text = self.text()?;
        let id = match self.data {
            WireData::Json(_) if text.len() == 2 * len => hex::decode(&text).ok(),
            _ => self.bytes().ok().map(Cow::into_owned),
        };
        let id = id.filter(|id| id.is_empty() || id.len() == len);
        let id = id
            .ok_or_else(|| self.malformed(if len == 8 { "an id of 8 bytes" } else { "an id of 16 bytes" }))?;
        Ok(if id.iter().all(|byte| *byte == 0) { Vec::new() } else { id })
    }

    /// An integer, which JSON holds as a number or a string. Unsigned values above `i64::MAX` become negative.
    pub(super) fn integer(self) -> Result<i64, RequestError> {
        let integer = match self.data {
            WireData::Absent => Some(0),
            WireData::Number(bits) => Some(bits as i64),
            _ => self.json_word().and_then(|word| {
                let whole = || word.parse::<f64>().ok().filter(|number| number.fract() == 0.0);
                word.parse::<i128>().ok().or_else(|| Some(whole()? as i128)).map(|number| number as i64)
            }),
        };
        integer.ok_or_else(|| self.malformed("an integer"))
    }

    /// A floating-point number.
    pub(super) fn double(self) -> Result<f64, RequestError> {
        match self.data {
            WireData::Number(bits) => Ok(f64::from_bits(bits)),
            _ => {
                self.json_word().and_then(|word| word.parse().ok()).ok_or_else(|| self.malformed("a number"))
            }
        }
    }

    /// true or false.
    pub(super) fn boolean(self) -> Result<bool, RequestError> {
        match self.data {
            WireData::Number(bits) => Ok(bits != 0),
            _ => self
                .json_word()
                .and_then(|word| word.parse().ok())
                .ok_or_else(|| self.malformed("true or false")),
        }
    }

    /// An enum's number. `number_of` translates the last word of a name, such as `SERVER` of `SPAN_KIND_SERVER`.
    pub(super) fn enumeration(self, number_of: impl Fn(&str) -> Option<i64>) -> Result<i64, RequestError> {
        self.integer().or_else(|error| {
            let WireData::Json([b'"', ..]) = self.data else { return Err(error) };
            Ok(self.json_word().and_then(|name| name.rsplit('_').next()).and_then(number_of).unwrap_or(0))
        })
    }

    /// A JSON scalar without its quotes.
    fn json_word(self) -> Option<&'a str> {
        let (WireData::Json([b'"', word @ .., b'"']) | WireData::Json(word)) = self.data else { return None };
        std::str::from_utf8(word).ok()
    }
}

impl RequestError {
    /// Prefixes the path with that of the enclosing message.
    fn within(self, parent: &str) -> RequestError {
        let RequestError::Malformed { path, expected } = self else { return self };
        let path = if path.is_empty() { parent.to_owned() } else { format!("{parent}.{path}") };
        RequestError::Malformed { path, expected }
    }
}

/// Whether a JSON key is the `camelCase` name or its `snake_case` form.
fn is_spelling(key: &[u8], name: &str) -> bool {
    let letters = key.iter().filter(|byte| **byte != b'_').map(u8::to_ascii_lowercase);
    letters.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// Removes the first field from a protobuf message, and returns its number and value.
fn take_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, WireData<'a>)> {
    let varint = |rest: &mut &[u8]| prost::encoding::decode_varint(rest).ok();
    let key = varint(rest)?;
    let data = match key & 7 {
        0 => WireData::Number(varint(rest)?),
        1 => WireData::Number(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?)),
        2 => {
            let len = usize::try_from(varint(rest)?).ok()?;
            WireData::Bytes(rest.split_off(..len)?)
        }
        5 => WireData::Number(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into()),
        _ => return None,
    };
    (key >> 3 != 0).then_some((key >> 3, data))
}
