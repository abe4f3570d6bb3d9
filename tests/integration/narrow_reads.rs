//! A query that reads only some fields, and a large log in parts, has the answer of a whole read in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, FieldDemand, Value as FieldValue};
use mcpp::pipeline::sinks::shared::SummarySink;
use mcpp::read::LogRequest;
use serde_json::{Value, json};

use crate::harness::{mcpp, test_dir, write_file};

/// Members that replace, hide or resemble `status` and `http.route`, or that change how a record is read.
const ODD_MEMBERS: [&str; 24] = [
    r#""status":"200""#,
    r#""status":null"#,
    r#""st\u0061tus":418"#,
    r#""status":{"code":1}"#,
    r#""http":7"#,
    r#""http":{}"#,
    r#""http":{"route":"/later"}"#,
    r#""http":{"route":{"name":"x"}}"#,
    r#""http":{"route":"/a","route":"/b\"\u00e9"}"#,
    r#""http":{"rout\u0065":"/escaped"}"#,
    r#""http":{"route":null,"ms":"12ms"}"#,
    r#""http":[{"route":"/listed"}]"#,
    r#""http.route":"/dotted""#,
    r#""http" : { "route" : "/spaced" }"#,
    r#""other":{"status":599,"http":{"route":"/deep"}}"#,
    r#""level":"error""#,
    r#""level":50"#,
    r#""level":{"name":"warn"}"#,
    r#""msg":"Tool call failed - name: ship, error: no stock""#,
    r#""tool":"ship","error":"no stock""#,
    r#""time":"yesterday""#,
    r#""broken":tru"#,
    r#""broken":"\x""#,
    r#""broken":{"a":1"#,
];

const QUERIES: [&str; 7] = [
    "stats count() by status",
    "stats count(), sum(http.ms), max(http.ms) by http.route",
    "stats count() by level, 10m",
    "stats count(), distinct(message) by http",
    "where status == 500 and exists(http.route) | stats count(), min(timestamp)",
    "where level >= ERROR | stats count() by other.status, broken",
    "sort http.ms desc, id | head 20 | fields id, http.ms, level",
];

fn record(number: u64, rng: &mut fastrand::Rng) -> Value {
    let time = chrono::DateTime::from_timestamp_millis(1_777_852_800_000 + 100 * number as i64).unwrap();
    json!({
        "time": time.to_rfc3339(),
        "level": rng.choice(["info", "info", "warn", "error"]),
        "msg": rng.choice(["request done", "request failed"]),
        "id": number,
        "status": rng.choice([200, 404, 500]),
        "http": { "route": format!("/r{}", rng.u8(..9)), "ms": rng.u32(..100_000), "agent": "x".repeat(rng.usize(..400)) },
    })
}

/// A log in which one line in `rarity` has an odd member at either end, is cut, or is followed by a stack trace.
fn odd_log(lines: u64, rarity: usize, rng: &mut fastrand::Rng) -> Vec<String> {
    Vec::from_iter((0..lines).map(|number| {
        let line = record(number, rng).to_string();
        let (members, odd) = (&line[1..line.len() - 1], rng.choice(ODD_MEMBERS).unwrap());
        match rng.usize(..10 * rarity) {
            0..4 => format!("{{{odd},{members}}}\n"),
            4..8 => format!("{{{members},{odd}}}\n"),
            8 => format!("{}\n", &line[..rng.usize(1..line.len())]),
            9 => format!("{line}\nError: lost\n    at send (/app/index.js:1:1)\n"),
            _ => line + "\n",
        }
    }))
}

fn rows(query: &str, path: &str) -> Vec<Value> {
    mcpp(["query", query, path, "--format", "json"]).output().assert_code(0).json()
}

/// After a `set`, a query reads whole records, and each file in order.
fn assert_answers_are_those_of_whole_reads(path: &str) {
    for query in QUERIES {
        assert_eq!(rows(query, path), rows(&format!("set unused = 1 | {query}"), path), "{query} on {path}");
    }
}

#[test]
fn odd_records_give_the_answers_of_a_whole_read() {
    let dir = test_dir();
    for (seed, rarity) in [(1, 2), (2, 40)] {
        let lines = odd_log(9_000, rarity, &mut fastrand::Rng::with_seed(seed));
        let wrap = |line| {
            format!("{{\"log\":{},\"stream\":\"stdout\",\"time\":\"2026-05-04T00:00:00Z\"}}\n", json!(line))
        };
        let plain = lines.concat();
        let docker = String::from_iter(plain.split_inclusive('\n').map(wrap));
        assert_answers_are_those_of_whole_reads(&write_file(dir.path(), "app.log", &plain));
        assert_answers_are_those_of_whole_reads(&write_file(dir.path(), "app-json.log", &docker));
    }
}

#[test]
fn a_log_in_parts_gives_the_answers_of_a_read_in_order() {
    let log = odd_log(54_000, 10, &mut fastrand::Rng::with_seed(3)).concat();
    assert!(log.len() > 16 << 20);
    let dir = test_dir();
    assert_answers_are_those_of_whole_reads(&write_file(dir.path(), "app.log", &log));
}

#[test]
fn sums_by_a_nested_field_equal_an_independent_computation() {
    let mut rng = fastrand::Rng::with_seed(4);
    let records = Vec::from_iter((0..60_000).map(|number| record(number, &mut rng)));
    let mut sums = BTreeMap::<&str, u64>::new();
    for http in records.iter().map(|one| &one["http"]) {
        *sums.entry(http["route"].as_str().unwrap()).or_default() += http["ms"].as_u64().unwrap();
    }

    let dir = test_dir();
    let path =
        write_file(dir.path(), "app.log", String::from_iter(records.iter().map(|one| format!("{one}\n"))));
    let expected = Vec::from_iter(sums.iter().map(|(route, sum)| json!({ "http.route": route, "sum": sum })));
    assert_eq!(rows("stats sum(http.ms) by http.route", &path), expected);
}

/// Counts the records that have the field `unread`.
struct WholeRecords(Arc<AtomicUsize>);

impl Reducer for WholeRecords {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let whole = batch.rows.iter().filter(|row| batch.own_value(row, b"unread") != FieldValue::Missing);
        self.0.fetch_add(whole.count(), Ordering::Relaxed);
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl SummarySink for WholeRecords {}

/// The comparisons above would also pass if no read were narrow.
#[tokio::test]
async fn a_request_for_one_field_leaves_out_the_others() {
    const RECORDS: usize = 10_000;
    let dir = test_dir();
    let line = r#"{"time":"2026-05-04T15:00:00Z","level":"info","msg":"done","status":200,"unread":1}"#;
    let path = write_file(dir.path(), "app.log", format!("{line}\n").repeat(RECORDS));

    for (name, expected) in [("status", 1..RECORDS / 2), ("unread", RECORDS..RECORDS + 1)] {
        let mut demand = FieldDemand::default();
        demand.read(name);
        let whole = Arc::new(AtomicUsize::new(0));
        let request = LogRequest::new("query", json!({ "file": { "paths": [path] } })).in_one_lane();
        request.uses_only(demand).reduce(WholeRecords(whole.clone())).read().unwrap().wait().await.unwrap();
        assert!(expected.contains(&whole.load(Ordering::Relaxed)), "{name}: {whole:?}");
    }
}
