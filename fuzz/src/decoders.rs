//! The decoders: json-file, CRI, lines with any prefix, Docker's stream, and OTLP requests.
//!
//! An input is the choice of a decoder, the choice of batch boundaries, and the bytes.

use mcpp::base::net::otlp::Signal;
use mcpp::pipeline::sources::otlp;
use mcpp::pipeline::sources::shared::DynDecoder;
use mcpp::pipeline::sources::shared::decode::{
    DEFAULT_LINE_LIMIT, DockerStream, Framing, StreamPositions, sniff,
};

use super::{events, fixtures};

/// Expands to the length at which Docker splits a line, which no short input would reach.
const LONG_PART: u8 = 0x1c;

/// Every event is valid NDJSON, and none depends on batch boundaries.
pub fn check(input: &[u8]) {
    let &[choice, cut, ref bytes @ ..] = input else { return };
    let max_len = if choice & 0x80 == 0 { DEFAULT_LINE_LIMIT } else { 100 };
    let check = |decoder: &dyn DynDecoder, bytes: &[u8]| events::check(decoder, &[], bytes, cut);
    match choice % 10 {
        0 => check(&*sniff(bytes).decoder(max_len), bytes),
        1 => check(&*Framing::Lines(Default::default()).decoder(max_len), bytes),
        2 => check(&*Framing::Cri.decoder(max_len), bytes),
        3 => {
            let parts: Vec<_> = bytes.splitn(4, |byte| *byte == LONG_PART).collect();
            check(&*Framing::Docker.decoder(max_len), &parts.join(&[b'x'; 16 << 10][..]));
        }
        kind @ (4 | 5) => check(&DockerStream::new(max_len, kind == 5, StreamPositions::default()), bytes),
        kind => {
            let signal = if kind < 8 { Signal::Logs } else { Signal::Traces };
            let Some((lines, count, decoder)) = otlp::testing::lines(bytes, kind % 2 == 1, signal) else {
                return;
            };
            // The decoder's state is never saved, so there is one batch.
            let found = events::ndjson(&decoder, &[], &lines, usize::MAX, None);
            assert_eq!(found.len() as u64, count);
            found.iter().for_each(|line| events::assert_json_line(line));
        }
    }
}

/// One text in every framing, and the recorded OTLP requests.
pub fn seeds() -> Vec<Vec<u8>> {
    const TIME: &str = "2026-01-27T16:47:30.123456789Z";
    let json_file = |log: &str| format!("{{\"log\":\"{log}\",\"stream\":\"stdout\",\"time\":\"{TIME}\"}}\n");
    let frame = |text: &str| format!("\x01\0\0\0\0\0\0{}{TIME} {text}", char::from(31 + text.len() as u8));
    let record = r#"{"timeUnixNano":"1","severityNumber":9,"body":{"kvlistValue":{"values":[{"key":"a","value":{"doubleValue":1.5}}]}}}"#;
    let written = [
        (0, format!("{TIME} größe\r\n{TIME} b\n")),
        (0, format!("\x1b[36mweb-1  |\x1b[0m {TIME} a\ndb-1   | {TIME} b\n")),
        (0, "[pod/web-5d4f8c7b9-x2x4z/app] a\n[pod/db-0/app] b\n".to_owned()),
        (1, format!("banner\nweb-5d4f8c7b9-x2x4z app {TIME} a\nweb-5d4f8c7b9-x2x4z app {TIME} b\n")),
        (2, format!("{TIME} stdout P a\n{TIME} stderr F b\n{TIME} stdout F c\r\n")),
        (3, json_file("\x1c") + &json_file(r#"\u003c\ud83d\ude80\"\r\n"#)),
        (4, frame("a\n") + &frame("b\r\n")),
        (5, frame("a") + &frame("b\n")),
        (7, format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{record}]}}]}}]}}"#)),
    ];
    let mut seeds: Vec<_> =
        written.iter().map(|(choice, text)| [&[*choice, 0], text.as_bytes()].concat()).collect();
    for (choice, suffix) in [(6, "logs.pb"), (8, "traces.pb"), (9, "traces.json")] {
        seeds.extend(
            fixtures::read("fixtures/otlp", suffix).iter().map(|body| [&[choice, 0], &body[..]].concat()),
        );
    }
    seeds
}
