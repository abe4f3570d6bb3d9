//! Test utilities: convert and decode a request without a server.

use super::decoder::OtlpDecoder;
use super::{Signal, WireValue, request};
use crate::pipeline::sources::shared::DynDecoder;

/// The lines of a valid request, their number of events, and their decoder.
pub fn lines(body: &[u8], is_json: bool, signal: Signal) -> Option<(Vec<u8>, u64, impl DynDecoder)> {
    let request = if is_json { WireValue::from_json(body).ok()? } else { WireValue::from_protobuf(body) };
    let lines = request::to_lines(request, signal, 1 << 20).ok()?;
    Some((lines.text, lines.count, OtlpDecoder::default()))
}
