use std::sync::Arc;

use super::*;
use crate::event::{Field, FlushReason, PartitionId, SECOND, Value};
use crate::stages::{Scan, testing};

const CALL: &str = r#"{"timestamp":"2026-03-09T02:00:01.123456000Z","level":"INFO","message":"Tool 'search' completed in 4.20ms \"a=1\"","deployment":"mcp-jira","template":"jira","container":"c0ffee","stream":"stderr","tool":"search","tool_call":true,"tool_duration_ms":4.2,"args":{"q":[1,2]},"n":null}"#;

/// The lines as a batch of a file that names no deployment.
fn file_batch<S: AsRef<[u8]>>(lines: &[S]) -> Batch {
    let mut batch = testing::batch(lines);
    let (key, name) = ("export".to_owned(), "export".to_owned());
    batch.partition = Arc::new(PartitionId { key, name, identity: Identity::File, origin: Arc::default() });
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
