//! Runs bytes through a decoder and stages to NDJSON, as a lane does.

use mcpp::base::event::{Batch, Event, Identity};
use mcpp::base::text::ndjson;
use mcpp::pipeline::sources::shared::DynDecoder;
use mcpp::pipeline::sources::shared::decode::testing::{for_each_batch, saved};
use mcpp::pipeline::stages::{Stage, testing};
use serde_json::value::RawValue;

/// The events of `bytes`, read in batches of about `step` bytes. The stages' states are saved and restored after the
/// batch with the number `restart`, because doing so after each would take most of the fuzzer's time.
pub fn ndjson(
    decoder: &dyn DynDecoder,
    stages: &[Stage],
    bytes: &[u8],
    step: usize,
    restart: Option<u8>,
) -> Vec<String> {
    let mut states: Vec<_> = stages.iter().map(testing::start).collect();
    let (mut lines, mut number) = (Vec::new(), 0);
    for_each_batch(decoder, Identity::File, bytes, step, |mut batch, flush| {
        for (stage, state) in stages.iter().zip(&mut states) {
            testing::apply_with(stage, state, &mut batch);
            let (Stage::Scan(scan), Some(state)) = (stage, state) else { continue };
            if let Some(reason) = flush {
                scan.flush(state.as_mut(), &mut batch, 0, reason);
            } else if restart.map(usize::from) == Some(number) {
                *state = scan.restore(&saved(state.as_ref())).unwrap();
            }
        }
        lines.extend(encode(&batch));
        number += 1;
    });
    lines
}

/// Asserts that each event is valid, and does not depend on batch boundaries. `cut` selects the batch size and the
/// restart.
pub fn check(decoder: &dyn DynDecoder, stages: &[Stage], bytes: &[u8], cut: u8) {
    let whole = ndjson(decoder, stages, bytes, usize::MAX, None);
    let pieces = ndjson(decoder, stages, bytes, usize::from(cut / 16).pow(2) * 4, Some(cut % 16));
    for at in 0..whole.len().max(pieces.len()) {
        assert_eq!(whole.get(at), pieces.get(at), "event {at} depends on batch boundaries");
    }
    whole.iter().for_each(|line| assert_json_line(line));
}

fn encode(batch: &Batch) -> Vec<String> {
    let encode = |index| {
        let (event, mut line) = (Event { batch, index }, Vec::new());
        ndjson::encode(&event, Some(event.id()), &mut line);
        String::from_utf8(line).expect("an event is UTF-8")
    };
    batch.alive().map(encode).collect()
}

/// Asserts that a text is one line, and a JSON object with unique keys.
pub fn assert_json_line(line: &str) {
    assert_eq!(line.find('\n'), Some(line.len() - 1), "not one line: {line}");
    // Values stay raw, because JSON has no limit on the size of a number.
    let members: std::collections::HashMap<String, &RawValue> =
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    let mut count = 0;
    mcpp::base::event::json::members(line.as_bytes(), |_| count += 1)
        .unwrap_or_else(|| panic!("refused: {line}"));
    assert_eq!(members.len(), count, "a key is repeated: {line}");
}
