use std::sync::Arc;

use proptest::prelude::*;

use super::super::MultilineScratch;
use super::*;
use crate::base::event::{Field, FlushReason, PartitionId, SECOND, Value};
use crate::pipeline::stages::{Scan, testing};

const CALL: &str = r#"{"timestamp":"2026-03-09T02:00:01.123456000Z","level":"INFO","message":"Tool 'search' completed in 4.20ms \"a=1\"","deployment":"mcp-jira","template":"jira","container":"c0ffee","stream":"stderr","tool":"search","tool_call":true,"tool_duration_ms":4.2,"args":{"q":[1,2]},"n":null}"#;

/// The lines as a batch of a file that names no deployment.
fn file_batch<S: AsRef<[u8]>>(lines: &[S]) -> Batch {
    let mut batch = testing::batch(lines);
    let (key, name) = ("export".to_owned(), "export".to_owned());
    batch.partition =
        Arc::new(PartitionId { key, name, path: None, identity: Identity::File, origin: Arc::default() });
    batch.origins = vec![Arc::default()];
    batch
}

fn parse_to_end(mut batch: Batch) -> Batch {
    let parse = Parse::default();
    let mut state = parse.new_state();
    parse.apply(&mut state, &mut batch, 0);
    parse.flush(&mut state, &mut batch, 0, FlushReason::EndOfInput);
    batch
}

/// The raw text of each event, and whether it is damaged.
fn events(batch: &Batch) -> Vec<(String, bool)> {
    let is_damaged = batch.alive().map(|at| batch.rows[at].flags.has(RowFlags::DAMAGED));
    testing::alive(batch).into_iter().zip(is_damaged).collect()
}

#[test]
fn line_cut_anywhere_is_damaged_and_counts_no_call() {
    let extract = testing::stage("extract", "tools".into()).unwrap();
    for cut in (1..CALL.len()).map(|length| &CALL[..length]) {
        let (damaged, whole) = ((cut.to_owned(), true), (CALL.to_owned(), false));
        let appended = format!("{cut}{CALL}");
        for (lines, expected) in [
            (vec![CALL, cut], vec![whole.clone(), damaged.clone()]),
            (vec![cut, CALL, CALL], vec![damaged.clone(), whole.clone(), whole.clone()]),
            (vec![&appended, CALL], vec![damaged.clone(), whole.clone(), whole.clone()]),
        ] {
            let mut batch = parse_to_end(file_batch(&lines));
            testing::apply(&extract, &mut batch);
            assert_eq!(events(&batch), expected, "{lines:?}");
            for (at, (_, is_damaged)) in expected.iter().enumerate() {
                let has_call = batch.value(at, Field::TOOL_CALL) != Value::Missing;
                assert_eq!(has_call, !is_damaged, "{lines:?}");
            }
        }
    }
}

#[test]
fn cut_line_with_another_time_format_is_damaged_if_it_names_a_deployment() {
    let cut = r#"{"timestamp":"2026-03-09T02:00:01.123Z","deployment":"a","message":"tool_call: x","#;
    assert_eq!(events(&parse_to_end(file_batch(&[cut]))), [(cut.to_owned(), true)]);
}

#[test]
fn other_documents_still_span_lines() {
    for lines in [
        &[r#"{"timestamp":"2026-03-09T02:00:01Z","#, r#""message":"a"}"#][..],
        &["{", r#"  "timestamp": "2026-03-09T02:00:01.123456000Z""#, "}"],
    ] {
        assert_eq!(events(&parse_to_end(file_batch(lines))), [(lines.join("\n"), false)]);
    }
}

#[test]
fn output_of_a_container_is_never_damaged() {
    let cut = &CALL[..90];
    let mut saved = file_batch(&[cut]);
    saved.rows[0].engine_time = SECOND;
    for batch in [testing::batch(&[cut]), saved] {
        assert_eq!(events(&parse_to_end(batch)), [(cut.to_owned(), false)]);
    }
}

/// How many leading lines the fast path takes.
fn fast_lines(lines: &[&str]) -> usize {
    let (parse, mut batch, mut scratch) = (Parse::default(), file_batch(lines), MultilineScratch::default());
    let (rows, mut state) = (std::mem::take(&mut batch.rows), parse.new_state());
    MultilineBatch::new(&parse, &mut state, &mut batch, &mut scratch, 0).read_exported(&rows, 0)
}

#[test]
fn fast_path_takes_what_the_encoder_writes() {
    let lines = [
        r#"{"ts":1773021601.5,"level":"warn","msg":"a \"b\"\n\\ é","logger":"l","pid":7,"user":{"id":1}}"#,
        "2026-03-09 02:00:01,123 ERROR tool_error: search boom",
        "2026-03-09 02:00:01,124 INFO tool_call: search",
        "2026-03-09 02:00:01,125 INFO tool_duration: search 0.25s",
    ];
    // With and without an origin.
    for batch in [testing::batch(&lines), file_batch(&lines)] {
        let (mut batch, mut export) = (parse_to_end(batch), Vec::new());
        testing::apply(&testing::stage("extract", "tools".into()).unwrap(), &mut batch);
        for index in batch.alive() {
            crate::base::text::ndjson::encode(
                &crate::base::event::Event { batch: &batch, index },
                None,
                &mut export,
            );
        }
        let export = String::from_utf8(export).unwrap();
        assert_eq!(fast_lines(&export.lines().collect::<Vec<_>>()), lines.len(), "{export}");
    }
    assert_eq!(fast_lines(&[CALL, &CALL[..100], CALL]), 1);
}

/// The members of an exported line in their order. Each has usual forms, and forms that the encoder does not write there.
const MEMBERS: [(&[&str], &[&str]); 15] = [
    (
        &[
            r#""timestamp":"2026-03-09T02:00:01.123456789Z""#,
            r#""timestamp":"1970-01-01T00:00:00.000000000Z""#,
        ],
        &["", r#""timestamp":"2026-03-09T02:00:01Z""#, r#""timestamp":"2026-13-09T02:00:01.123456789Z""#],
    ),
    (
        &[
            "",
            r#""level":"TRACE""#,
            r#""level":"DEBUG""#,
            r#""level":"INFO""#,
            r#""level":"WARN""#,
            r#""level":"ERROR""#,
            r#""level":"FATAL""#,
        ],
        &[r#""level":"info""#, r#""level":"WARNING""#, r#""level":30"#],
    ),
    (
        &[
            r#""message":"""#,
            r#""message":"tool_call: a""#,
            r#""message":"Error in standalone SSE writer""#,
            r#""message":"Traceback (most recent call last):\n  File \"C:\\a\\\", line 1\n\té \u001b[1m\ud83d\ude80""#,
        ],
        &["", r#""message":null"#, r#""message":"\ud83d""#, "\"message\":\"\x1b[1m\""],
    ),
    (&["", r#""deployment":"a""#, r#""deployment":"b\"""#], &[r#""deployment":"""#, r#""deployment":1"#]),
    (&["", r#""template":"a""#], &[r#""template":"""#]),
    (&["", r#""container":"a""#], &[r#""container":null"#]),
    (&["", r#""stream":"stdout""#, r#""stream":"stderr""#], &[r#""stream":"tty""#]),
    (&["", r#""tool":"search""#, r#""tool":"""#], &[r#""tool":{}"#]),
    (&["", r#""tool_call":true"#], &[r#""tool_call":false"#, r#""tool_call":"yes""#]),
    (&["", "", r#""tool_error":"tool""#, r#""tool_error":"odd""#], &[r#""tool_error":true"#]),
    (
        &["", r#""tool_duration_ms":3"#, r#""tool_duration_ms":0.000941"#, r#""tool_duration_ms":-1e30"#],
        &[r#""tool_duration_ms":"3""#, r#""tool_duration_ms":NaN"#],
    ),
    (&[""], &[r#""event.kind":"container_exit""#, r#""cut":true"#]),
    (&["", r#""logger":"l""#], &[r#""logger":"""#]),
    (
        &[
            "",
            r#""error":"no \"x\"""#,
            r#""tools":[1, {"é":null}]"#,
            r#""pid":1,"hostname":"h""#,
            r#""k\n":null"#,
        ],
        &[r#""name":"n""#, r#""severity":"warn""#, r#""fields":{"a":1}"#, r#""a": 1"#, r#""a":[1"#],
    ),
    (&["", r#""ok":false"#, r#""n":1.5"#], &[r#""event.kind":"k""#, r#""cut":true"#, r#""tool":"late""#]),
];

/// An exported line, or one that differs from it in a member or a byte.
fn nearly_exported_line() -> impl Strategy<Value = Vec<u8>> {
    let member = |(usual, other): (&'static [&'static str], &'static [&'static str])| prop_oneof![40 => prop::sample::select(usual), 1 => prop::sample::select(other)];
    let bytes = prop::sample::select(b"\"\\{},: 0Z\t\xc3".to_vec());
    let change = prop::option::weighted(0.2, (any::<prop::sample::Index>(), prop::option::of(bytes)));
    (Vec::from(MEMBERS.map(member)), change).prop_map(|(mut members, change)| {
        members.retain(|member| !member.is_empty());
        let mut line = format!("{{{}}}", members.join(",")).into_bytes();
        match change.map(|(at, byte)| (at.index(line.len()), byte)) {
            Some((at, Some(byte))) => line[at] = byte,
            Some((at, None)) => line.truncate(at),
            None => {}
        }
        line
    })
}

/// Everything that later stages can see of a parsed batch.
fn describe(batch: &Batch) -> Vec<String> {
    let describe_row = |row: &Row| {
        let (fields, origin) = (batch.record_fields(row), &batch.origin(row).origin);
        format!("{:?} {fields:?} {origin:?}", Row { fields_start: 0, ..*row })
    };
    batch.rows.iter().map(describe_row).chain([format!("{:?} {:?}", batch.columns(), batch.counts)]).collect()
}

proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn fast_path_agrees_with_the_normal_path(
        lines in prop::collection::vec(nearly_exported_line(), 1..6),
        drops_info: bool,
    ) {
        let dropped_levels = if drops_info { Levels::ALL.without(crate::base::event::Level::Error) } else { Levels::default() };
        let parse = Parse { dropped_levels, ..Parse::default() };
        let run = |is_fast: bool| {
            let (mut state, mut batch) = (parse.new_state(), file_batch(&lines));
            // The fast path leaves a row with any flag to the normal path.
            batch.rows.iter_mut().filter(|_| !is_fast).for_each(|row| row.flags.set(RowFlags::HIDDEN));
            parse.apply(&mut state, &mut batch, 0);
            for row in &mut batch.rows {
                row.flags.clear(RowFlags::HIDDEN);
            }
            // The normal path builds no fields for a dropped row.
            batch.rows.retain(Row::alive);
            (describe(&batch), crate::base::event::StageState::save(&state))
        };
        prop_assert_eq!(run(true), run(false));
    }
}
