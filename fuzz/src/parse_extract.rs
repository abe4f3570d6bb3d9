//! `parse: auto` followed by `extract: tools`.
//!
//! An input is the choice of a framing, the choice of batch boundaries, and a log.

use std::sync::LazyLock;

use mcpp::base::event::time::TimeWriter;
use mcpp::base::event::{MINUTE, SECOND};
use mcpp::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, Framing};
use mcpp::pipeline::stages::Stage;
use mcpp::pipeline::stages::extract::Extract;
use mcpp::pipeline::stages::parse::Parse;
use serde_json::json;

use super::{events, fixtures};

/// The two stages.
pub static STAGES: LazyLock<[Stage; 2]> =
    LazyLock::new(|| [Stage::Scan(Box::new(Parse::default())), Stage::Scan(Box::new(Extract::tools()))]);

/// Every event is valid NDJSON, and none depends on batch boundaries or on a restart.
pub fn check(input: &[u8]) {
    let &[choice, cut, ref log @ ..] = input else { return };
    let (framing, bytes) = match choice % 2 {
        0 => (Framing::Lines(Default::default()), log.to_vec()),
        _ => (Framing::Docker, to_json_file(log)),
    };
    events::check(&*framing.decoder(DEFAULT_LINE_LIMIT), &*STAGES, &bytes, cut);
}

/// The log as Docker stores it. A first byte below 8 is not text, but selects the line's stream and the pause before it.
fn to_json_file(log: &[u8]) -> Vec<u8> {
    let (mut file, mut now) = (Vec::new(), 1_795_348_800 * SECOND);
    for line in log.split_inclusive(|byte| *byte == b'\n') {
        let (control, text) = if line[0] < 8 { (usize::from(line[0]), &line[1..]) } else { (0, line) };
        now += [1000, SECOND / 10, 2 * SECOND, 20 * MINUTE][control / 2];
        let mut time = Vec::new();
        TimeWriter::default().write(now, &mut time);
        let (text, stream) = (json!(String::from_utf8_lossy(text)), ["stdout", "stderr"][control % 2]);
        let time = String::from_utf8_lossy(&time);
        file.extend(format!("{{\"log\":{text},\"stream\":\"{stream}\",\"time\":\"{time}\"}}\n").bytes());
    }
    file
}

/// The recorded logs, alternating between the framings.
pub fn seeds() -> Vec<Vec<u8>> {
    let logs = fixtures::read("fixtures/samples", ".log");
    let pieces = logs.iter().flat_map(|log| fixtures::pieces(log));
    pieces.enumerate().map(|(at, piece)| [&[at as u8 % 2, at as u8 % 5], &piece[..]].concat()).collect()
}
