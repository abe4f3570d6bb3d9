//! Random batches whose names collide in many ways, to compare an encoder with its plain implementation.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::{TIME, TestBatch};
use crate::base::event::{Batch, Cell, Column, Constant, Field, Level, NO_TIME, OutputStream, RowFlags};

/// The settings for tests on [`varied_batch`].
pub const VARIED_CASES: fn() -> ProptestConfig =
    || ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() };

/// Names that no format changes.
const ORDINARY: &str =
    "user_id n status_code b http.status http.method http.url.path http-x a_name_of_thirty_one_characters";

/// Names that some format reserves, rewrites or merges with another.
const AWKWARD: &str = "a a.b a_b a.b.c a..b .a a. a\"b a\\b a\nb a__b _ _id 1st 用户 id level message tool tool_call \
    tool_duration_ms host host.name event event.kind labels container container.labels.x stream logger record record.a \
    record.level record.record.a record_a record_id @timestamp @metadata.pipeline log.flags log.iostream log.record.uid \
    log.record.original trace_id traceId span_id trace_flags service_name a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a \
    a_name_of_more_than_thirty_two_characters";

static TEXTS: [&[u8]; 10] = [
    b"",
    b"read",
    b"stdout",
    b"01",
    b"00f067aa0ba902b7",
    b"4bf92f3577b34da6a3ce929d0e0e4736",
    b"caf\xe9",
    "gr\u{f6}\u{df}e \"x\"\n\\".as_bytes(),
    &[b'x'; 70],
    &[b'y'; 200],
];

static JSON: [&str; 14] = [
    "0",
    "200",
    "-0",
    "-7",
    "1.5e3",
    "9223372036854775807",
    "9223372036854775808",
    "184467440737095516160",
    "null",
    "true",
    "[1,\n null]",
    "{}",
    r#"{"b":{"c":1},"x.y":"z"}"#,
    r#"{"a.b":"1","a_b":"2","":null}"#,
];

/// A value, before it is stored in a batch.
#[derive(Clone, Debug)]
enum Sample {
    /// The text, and whether to store it escaped.
    Text(&'static [u8], bool),
    Json(&'static str),
    Scalar(Cell),
}

impl Sample {
    fn store(&self, test: &mut TestBatch) -> Cell {
        match self {
            Sample::Text(text, false) => Cell::Text(test.batch.text.push(text)),
            Sample::Text(text, true) => {
                let mut escaped = Vec::new();
                crate::base::event::escape::escape_into(text, &mut escaped);
                Cell::Text(test.batch.text.push(&escaped).escaped(true))
            }
            Sample::Json(json) => Cell::Json(test.span(json)),
            Sample::Scalar(cell) => *cell,
        }
    }
}

fn any_text() -> impl Strategy<Value = Sample> {
    (select(&TEXTS[..]), any::<bool>()).prop_map(|(text, escaped)| Sample::Text(text, escaped))
}

fn any_value() -> impl Strategy<Value = Sample> {
    use Cell::{Bool, Bytes, Duration, Float, Int, Missing, Time};
    let scalars =
        [Missing, Int(-3), Float(0.5), Float(f64::NAN), Bool(false), Duration(2_000_000), Bytes(u64::MAX)];
    let scalars = [&scalars[..], &[Time(TIME), Time(NO_TIME), Cell::Level(Level::Warn)]].concat();
    prop_oneof![
        any_text(),
        select(&JSON[..]).prop_map(Sample::Json),
        select(scalars).prop_map(Sample::Scalar)
    ]
}

fn any_name() -> impl Strategy<Value = &'static str> {
    let names = |list: &'static str| select(list.split(' ').collect::<Vec<_>>());
    prop_oneof![2 => names(ORDINARY), 1 => names(AWKWARD)]
}

/// A record's key. Sometimes it is empty, no UTF-8, or has an escape in place of a letter.
fn any_key() -> impl Strategy<Value = (Sample, bool)> {
    let usual = (any_name(), any::<bool>())
        .prop_map(|(name, escaped)| (Sample::Text(name.as_bytes(), escaped), false));
    let odd = select(vec![&b""[..], b"a\xff", b"a\xfe", b"\\u0061"])
        .prop_map(|key| (Sample::Text(key, false), key.len() == 6));
    prop_oneof![30 => usual, 1 => odd]
}

fn any_column() -> impl Strategy<Value = (Field, Sample)> {
    let texts = [
        Field::TOOL_NAME,
        Field::TOOL_ERROR,
        Field::EVENT_KIND,
        Field::LOGGER,
        Field::HOST,
        Field::LEVEL_TEXT,
    ];
    let custom = any_name().prop_map(Field::named).prop_filter("custom", |field| field.known().is_none());
    prop_oneof![
        3 => (select(texts.to_vec()), any_text()),
        1 => select(&JSON[10..]).prop_map(|labels| (Field::LABELS, Sample::Json(labels))),
        1 => Just((Field::TOOL_DURATION, Sample::Scalar(Cell::Duration(1_500_000)))),
        2 => (custom, any_value()),
    ]
}

/// A batch of several events with random columns and record fields.
pub fn varied_batch() -> impl Strategy<Value = Batch> {
    let pairs = prop::collection::vec((any_key(), any_value()), 0..7);
    let row = (any_text(), any::<[bool; 6]>(), prop::collection::vec(any_column(), 0..3), pairs);
    (select(&["", "web"][..]), any::<bool>(), prop::collection::vec(row, 1..12)).prop_map(
        |(deployment, is_enriched, rows)| {
            let mut test = TestBatch::for_deployment(deployment, "");
            for (message, [has_level, has_time, has_stream, is_cut, is_exported, is_old], columns, pairs) in
                rows
            {
                let Cell::Text(message) = message.store(&mut test) else {
                    unreachable!("the sample is text")
                };
                let row = test.row(b"raw \xff");
                (row.raw, row.message) = (if is_old { message } else { row.raw }, message);
                row.level = has_level.then_some(Level::Info);
                row.timestamp = if has_time { TIME * i64::from(!is_old) } else { NO_TIME };
                row.stream = if has_stream { OutputStream::Stdout } else { OutputStream::None };
                for (_, flag) in [(is_cut, RowFlags::TRUNCATED), (is_exported, RowFlags::EXTRACTED)]
                    .iter()
                    .filter(|(is, _)| *is)
                {
                    row.flags.set(*flag);
                }
                for (field, value) in columns {
                    let cell = value.store(&mut test);
                    test.set(field, cell);
                }
                for ((key, is_escaped), value) in pairs {
                    let (Cell::Text(key), value) = (key.store(&mut test), value.store(&mut test)) else {
                        continue;
                    };
                    test.pair(key.escaped(key.is_escaped() || is_escaped), value);
                }
            }
            if is_enriched {
                test.batch.set_column(Field::named("n"), Column::All(Constant::Text("constant".into())));
            }
            test.batch
        },
    )
}
