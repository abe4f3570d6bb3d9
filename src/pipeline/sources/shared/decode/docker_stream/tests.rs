//! The log file and the API yield the same rows and ids for the same records.

use std::sync::Arc;

use super::*;
use crate::base::event::{Buffer, EventId, Identity, PartitionId, Text};
use crate::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, JsonFile};
use crate::pipeline::sources::shared::{Decoder, DynDecoder};
use proptest::prelude::*;

/// A record as a container engine stores it.
#[derive(Clone, Debug)]
struct Record {
    text: String,
    stderr: bool,
    time: i64,
}

fn rfc3339(time: i64) -> String {
    chrono::DateTime::from_timestamp_nanos(time).to_rfc3339_opts(chrono::SecondsFormat::Nanos, true)
}

fn as_file(record: &Record) -> Vec<u8> {
    let stream = if record.stderr { "stderr" } else { "stdout" };
    let log = serde_json::to_string(&record.text).unwrap();
    format!("{{\"log\":{log},\"stream\":\"{stream}\",\"time\":\"{}\"}}\n", rfc3339(record.time)).into_bytes()
}

fn as_frame(record: &Record) -> Vec<u8> {
    let payload = format!("{} {}", rfc3339(record.time), record.text);
    let mut frame = vec![1 + u8::from(record.stderr), 0, 0, 0];
    frame.extend_from_slice(&(payload.len() as u32).to_be_bytes());
    frame.extend_from_slice(payload.as_bytes());
    frame
}

type Seen = (EventId, String, i64, OutputStream, u64, u32, u32);

/// Decodes the batches into rows, with a final flush.
fn rows(decoder: &dyn DynDecoder, batches: &[Vec<u8>]) -> Vec<Seen> {
    let partition = Arc::new(PartitionId {
        key: String::new(),
        name: String::new(),
        path: None,
        identity: Identity::Container,
        origin: Arc::default(),
    });
    let mut state = decoder.start();
    let (mut seen, mut seq) = (Vec::new(), 0);
    for at in 0..=batches.len() {
        let bytes = batches.get(at).cloned().unwrap_or_default();
        let text = Text::new(Buffer { bytes, lease: None });
        let mut batch = Batch::new(partition.clone(), text);
        batch.seeds[0] = 7;
        if at < batches.len() {
            seq = decoder.decode(&mut *state, &mut batch, seq);
        } else {
            decoder.flush(&mut *state, &mut batch, 0, FlushReason::EndOfInput);
        }
        for row in &batch.rows {
            let mut text = Vec::new();
            if row.message.is_escaped() {
                crate::base::event::escape::unescape_into(batch.text.stored(row.message), &mut text);
            } else {
                text.extend_from_slice(batch.text.stored(row.message));
            }
            let text = String::from_utf8_lossy(&text).into_owned();
            let id = EventId::from_row(&batch, row);
            seen.push((id, text, row.engine_time, row.stream, row.key.seq, row.records, row.flags.bits()));
        }
    }
    seen
}

fn record() -> impl Strategy<Value = Record> {
    let text = prop_oneof![
        4 => "[ -~]{0,20}\n",
        2 => "\\PC{0,10}\r?\n",
        1 => "[\"\\\\\u{0}-\u{1f}é€😀 ]{0,8}",
        2 => Just("p".repeat(SPLIT_LEN)),
        1 => Just("é".repeat(SPLIT_LEN / 2)),
        1 => Just("\u{1}\0\0\0\u{fffd}\u{fffd}\u{fffd}\u{fffd}\n".to_owned()),
        1 => Just("\n".to_owned()),
    ];
    (text, any::<bool>(), 0..6i64).prop_map(|(text, stderr, step)| Record {
        text,
        stderr,
        time: 1_769_532_420_000_000_000 + step / 2,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn file_and_api_give_the_same_rows_and_ids(records in prop::collection::vec(record(), 0..30), cuts in any::<u32>()) {
        let batches = |as_bytes: &dyn Fn(&Record) -> Vec<u8>, cuts: u32| -> Vec<Vec<u8>> {
            let mut all: Vec<Vec<u8>> = vec![Vec::new()];
            for (at, record) in records.iter().enumerate() {
                if cuts & (1 << (at % 32)) != 0 {
                    all.push(Vec::new());
                }
                all.last_mut().unwrap().extend(as_bytes(record));
            }
            all
        };
        let file = rows(&JsonFile::new(DEFAULT_LINE_LIMIT), &batches(&as_file, cuts));
        let api = rows(&DockerStream::new(DEFAULT_LINE_LIMIT, false, StreamPositions::default()), &batches(&as_frame, cuts.reverse_bits()));
        prop_assert_eq!(file, api);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let api = DockerStream::new(DEFAULT_LINE_LIMIT, false, StreamPositions::default());
        let first = Decoder::first_record_len(&api, &bytes);
        prop_assert!(first <= bytes.len() && (first > 0 || bytes.is_empty()));
        rows(&api, &[bytes]);
    }
}

#[test]
fn ordinals_continue_after_resume() {
    let time = 1_769_532_420_000_000_000;
    let record = Record { text: "x\n".to_owned(), stderr: false, time };
    let mut begin = StreamPositions::default();
    begin.advance(OutputStream::Stdout, time);
    let all = rows(
        &DockerStream::new(DEFAULT_LINE_LIMIT, false, StreamPositions::default()),
        &[as_frame(&record).repeat(2)],
    );
    let rest = rows(&DockerStream::new(DEFAULT_LINE_LIMIT, false, begin), &[as_frame(&record)]);
    assert_eq!(all[1].0, rest[0].0);
}

#[test]
fn partial_line_from_the_file_continues_via_the_api() {
    let time = 1_769_532_420_000_000_000;
    let part = Record { text: "\"".repeat(SPLIT_LEN), stderr: false, time };
    let rest = Record { text: "\"end\n".to_owned(), stderr: false, time };
    let whole = rows(&JsonFile::new(DEFAULT_LINE_LIMIT), &[as_file(&part), as_file(&rest)]);
    let (file, api) = (
        JsonFile::new(DEFAULT_LINE_LIMIT),
        DockerStream::new(DEFAULT_LINE_LIMIT, false, StreamPositions::default()),
    );
    for (first, second, bytes) in [
        (&file as &dyn DynDecoder, &api as &dyn DynDecoder, [as_file(&part), as_frame(&rest)]),
        (&api, &file, [as_frame(&part), as_file(&rest)]),
    ] {
        let partition = Arc::new(PartitionId {
            key: String::new(),
            name: String::new(),
            path: None,
            identity: Identity::Container,
            origin: Arc::default(),
        });
        let batch = |bytes: &[u8]| {
            let text = Text::new(Buffer { bytes: bytes.to_vec(), lease: None });
            let mut batch = Batch::new(partition.clone(), text);
            batch.seeds[0] = 7;
            batch
        };
        let mut state = first.start();
        let seq = first.decode(&mut *state, &mut batch(&bytes[0]), 0);
        let mut state = second.restore(&state.save()).unwrap();
        let mut end = batch(&bytes[1]);
        second.decode(&mut *state, &mut end, seq);
        let row = &end.rows[0];
        assert_eq!(EventId::from_row(&end, row), whole[0].0);
        let text = String::from_utf8(end.text.stored(row.message).to_vec()).unwrap();
        assert_eq!((row.message.is_escaped(), text), (false, whole[0].1.clone()));
    }
    assert_eq!(whole.len(), 1);
}
