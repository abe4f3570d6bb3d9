//! The formats with configured separators.

use proptest::collection::vec;
use serde_json::{Value as Json, json};

use crate::event::{Batch, RowFlags};
use crate::stages::testing::{self, show, show_own};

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

proptest::proptest! {
    #![proptest_config(crate::lexer::seeded())]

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
