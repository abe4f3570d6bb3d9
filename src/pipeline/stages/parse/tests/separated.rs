//! The formats with configured separators.

use proptest::collection::vec;
use serde_json::{Value as Json, json};

use crate::base::event::{Batch, RowFlags};
use crate::pipeline::stages::testing::{self, show, show_own};

fn parse(mut settings: Json, mut batch: Batch) -> Batch {
    if settings.get("field").is_none() {
        settings["multiline"] = json!("off");
    }
    testing::apply(&testing::stage("parse", settings).unwrap(), &mut batch);
    batch
}

/// The record fields of a line that matches. Also checks the count, and the line as Docker escapes it.
fn fields(settings: &Json, line: &str) -> Option<String> {
    let plain = parse(settings.clone(), testing::batch(&[line]));
    let is_parsed = plain.rows[0].flags.has(RowFlags::PARSED);
    assert_eq!(plain.counts.unparsed, u64::from(!is_parsed), "{line}");

    let quoted = json!(line).to_string();
    let mut escaped = testing::batch(&[&quoted[1..quoted.len() - 1]]);
    escaped.rows[0].raw = escaped.rows[0].raw.escaped(true);
    assert_eq!(show_own(&parse(settings.clone(), escaped), 0), show_own(&plain, 0));

    if !is_parsed {
        assert_eq!(show(&plain, 0, "message"), line);
        return None;
    }
    Some(show_own(&plain, 0))
}

fn assert_refused(settings: Json, words: &str) {
    let messages = testing::stage("parse", settings).err().unwrap();
    assert!(messages[0].contains(words), "{messages:?}");
}

#[test]
fn pairs_split_at_their_separators() {
    for (separator, assign, line, expected) in [
        ("|", ":", "a:1|b:|c:12:30", Some("a=1 b= c=12:30")),
        ("|", ": ", "| user name : ann lee || b:", Some("user name=ann lee b=")),
        ("|", ":", r#"a: "x|\"y" |b:'z|'"#, Some(r#"a=x|"y b=z|"#)),
        ("|", ":", r#"a:"x" y|b:'tis"#, Some(r#"a="x" y b='tis"#)),
        (" ;; ", "=>", "a=>x;y ;; b=> ;; c=>3", Some("a=x;y b= c=3")),
        ("\t", "=", "a=\tb=two words", Some("a= b=two words")),
        ("|", ":", "a:1|prose", None),
        ("|", ":", ":1", None),
        ("|", ":", "||", None),
        (",", ":", r#"{"a":1}"#, None),
    ] {
        let settings = json!({ "pairs": { "separator": separator, "assign": assign } });
        assert_eq!(fields(&settings, line).as_deref(), expected, "{line}");
    }
}

#[test]
fn pairs_set_built_in_fields_or_an_object() {
    let pairs = json!({ "separator": "|" });
    let line = r#"ts=2026-03-03T10:00:00Z|lvl=warn|msg="a \"b\""|n=1"#;
    let batch = parse(json!({ "pairs": pairs }), testing::batch(&[line]));
    assert_eq!(show(&batch, 0, "message"), r#"a "b""#);
    assert_eq!(show_own(&batch, 0), "n=1");

    let settings = json!({ "pairs": pairs, "field": "message", "into": "inner" });
    let batch = parse(settings, testing::batch(&["a=1|b=x", "prose"]));
    assert_eq!(show(&batch, 0, "inner"), r#"{"a":1,"b":"x"}"#);
    assert_eq!(batch.counts.unparsed, 1);
}

#[test]
fn invalid_pair_settings_are_refused() {
    assert_refused(json!({ "pairs": { "separator": "" } }), "empty");
    assert_refused(json!({ "pairs": { "assign": "'" } }), "quote");
    assert_refused(json!({ "pairs": { "separator": "=" } }), "contains the separator");
    assert_refused(json!({ "pairs": {}, "format": "json" }), "mutually exclusive");
}

#[test]
fn csv_rows_match_their_columns() {
    for (line, expected) in [
        ("x,1,skipped,y", Some("a=x n=1 b=y")),
        ("\u{feff}\"x,\"\"y\"\"\",1,,z\r", Some("a=x,\"y\" n=1 b=z")),
        (" x , 1 ,, \" y\"", Some("a=x n=1 b= y")),
        (",,,", Some("a= b=")),
        ("a,many,,b", Some("a=a b=b")),
        ("x,1,y", None),
        ("x,1,,y,", None),
        ("x,1,,\"open", None),
        ("x,1,,y\nx,2,,y", None),
        ("First,N,Third,Last", None),
    ] {
        assert_eq!(fields(&json!({ "csv": ["a", "n:int", "_", "b"] }), line).as_deref(), expected, "{line}");
    }
    assert_eq!(fields(&json!({ "csv": ["a", "_", "b"] }), "A,other,B"), None);
}

#[test]
fn csv_sets_built_in_fields_or_an_object() {
    let csv = json!({ "columns": ["timestamp", "n:int", "message"], "separator": "\t" });
    let lines = ["When\tCount\tText", "2026-03-03T10:00:00Z\t1\tfirst", "\t\tsecond"];

    let mut batch = testing::batch(&lines);
    testing::apply(&testing::stage("parse", json!({ "csv": csv })).unwrap(), &mut batch);
    assert_eq!([0, 1, 2].map(|row| show(&batch, row, "message")), [lines[0], "first", "second"]);
    assert_eq!(show(&batch, 1, "timestamp"), "1772532000000000000");
    assert_eq!(batch.counts.unparsed, 1);
    assert_eq!(batch.counts.type_misses, 0);

    let batch = parse(json!({ "csv": csv, "field": "message", "into": "inner" }), testing::batch(&lines));
    assert_eq!(show(&batch, 2, "inner"), r#"{"timestamp":"","message":"second"}"#);
    assert_eq!(batch.counts.unparsed, 1);
}

#[test]
fn invalid_csv_settings_are_refused() {
    assert_refused(json!({ "csv": ["_"] }), "names no column");
    assert_refused(json!({ "csv": ["a", "a:int"] }), "two columns");
    assert_refused(json!({ "csv": ["a:big"] }), "unknown type");
    assert_refused(json!({ "csv": { "columns": ["a"], "separator": "||" } }), "cannot separate");
    assert_refused(json!({ "csv": ["a"], "pairs": {} }), "mutually exclusive");
}

proptest::proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn written_cells_round_trip(cells in vec(r#"[xé,;"\\ \n]{0,5}"#, 1..4), separator in "[,;\t]") {
        let written = Vec::from_iter(cells.iter().map(|cell| format!("\"{}\"", cell.replace('"', "\"\""))));
        let expected = match &cells[..] {
            [a, b] => Some(format!("a={a} b={b}")),
            _ => None,
        };

        let settings = json!({ "csv": { "columns": ["a", "b"], "separator": separator } });
        assert_eq!(fields(&settings, &written.join(&separator)), expected);
    }

    #[test]
    fn written_pairs_round_trip(values in vec(r#"[aé|:"'\\ ]{0,5}"#, 1..5), separator in "[|; \t]{1,3}") {
        let written = Vec::from_iter(values.iter().map(|value| format!("k:{}", json!(value))));
        let expected = Vec::from_iter(values.iter().map(|value| format!("k={value}")));

        let settings = json!({ "pairs": { "separator": separator, "assign": ":" } });
        assert_eq!(fields(&settings, &written.join(&separator)), Some(expected.join(" ")));
    }

    #[test]
    fn any_line_gives_pairs_or_stays_text(line in r#"a[a|:"'\\ ]{0,12}[a:"]"#, separator in "[| ]{1,2}") {
        fields(&json!({ "pairs": { "separator": separator, "assign": ":" } }), &line);
    }
}
