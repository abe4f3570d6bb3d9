use proptest::prelude::*;

use super::*;
use mcpp::base::config::diagnostic::Severity;
use mcpp::base::event::Value;

fn columns(text: &str) -> Vec<String> {
    let (query, report) = Query::parse(text, QueryFormat::Csv, None);
    query.unwrap_or_else(|| panic!("{text}: {:?}", report.findings)).columns
}

#[test]
fn columns_are_named_after_their_field_or_function_unless_that_is_ambiguous() {
    for (text, names) in [
        ("where a", &["timestamp", "level", "deployment", "message"][..]),
        ("set n=1 | head 1 | set m = n + x", &["timestamp", "level", "deployment", "message", "n", "m"]),
        (
            "stats count(), p95(a), p99.9( a ) by tool.name, 1h",
            &["tool.name", "timestamp", "count", "p95", "p99.9"],
        ),
        ("stats count(), count(a > 1), sum(a) as sum, sum(b)", &["count()", "count(a > 1)", "sum", "sum(b)"]),
        ("fields lower(a), a + 1, `a b`, 'x|y,z' as `the text`", &["lower", "a + 1", "a b", "the text"]),
        ("top 3 count", &["count", "count()"]),
        ("stats count()as by by as|sort by desc, as", &["as", "by"]),
    ] {
        assert_eq!(columns(text), names, "{text}");
    }
}

#[test]
fn mistakes_are_reported_at_their_place() {
    for (text, place, message) in [
        ("", "", "a step is missing"),
        ("head 1 |", "|", "a step is missing after `|`"),
        ("stat count()", "stat", "`stat` is not a step"),
        ("where", "where", "a condition is missing after `where`"),
        ("where a || b", "||", "`||` is not an operator"),
        ("head 1 | where level >= 5", "5", "`level` is a level and cannot be compared with the number 5"),
        ("stats count", "count", "`count` is not one call of a function"),
        ("stats count(a | head 1", "count(a | head 1", "`count(a | head 1` is not one call of a function"),
        ("stats count(*)", "*", "`*` is not a field"),
        ("stats cuont()", "cuont", "unknown aggregate function `cuont`"),
        ("stats sum()", "sum", "`sum` names no field"),
        ("stats avg(message)", "message", "`message` is of type text, and `avg` needs numbers"),
        ("stats count() by", "by", "a field is missing after `by`"),
        ("stats count() by 0s", "0s", "a time bucket cannot be empty"),
        ("stats count() as", "as", "a name is missing after `as`"),
        ("stats count() as n, sum(a) as n", "n", "two columns are named `n`"),
        ("stats count() by a | where b > 1", "b", "there is no `b` after `stats`"),
        ("stats count() by a | stats count() by 1h", "1h", "there is no `timestamp` after `stats`"),
        ("fields a | sort message", "message", "there is no `message` after `fields`"),
        (
            "stats p95(tool.duration) | where p95 > 5",
            "5",
            "`p95` is a duration and cannot be compared with the number 5",
        ),
        ("set a", "a", "expected NAME = EXPRESSION"),
        ("set id = 1", "id", "`id` cannot be set: the source sets it"),
        ("set level = 1", "1", "`level` is level, this value is int"),
        ("sort by a", "by", "`sort` takes no `by`"),
        ("top deployment", "deployment", "`deployment` is not a number of rows"),
        ("head -1", "-1", "`-1` is not a number of rows"),
    ] {
        let (query, report) = Query::parse(text, QueryFormat::Json, None);
        let found: Vec<_> =
            report.findings.iter().map(|found| (&text[found.range.clone()], &*found.message)).collect();
        assert_eq!((query.is_none(), found), (true, vec![(place, message)]), "{text}");
    }
}

#[test]
fn head_limits_the_sort_before_it_unless_a_filter_is_between_them() {
    let limits = |text| {
        let segments = Query::parse(text, QueryFormat::Json, None).0.unwrap().segments.into_iter();
        Vec::from_iter(segments.filter_map(|segment| match segment.collector {
            Collector::Sort(sort) => Some(sort.limit),
            _ => None,
        }))
    };
    assert_eq!(limits("sort a | fields a + 1 as b | head 5 | head 7"), [5]);
    assert_eq!(limits("sort a | where a > 1 | head 5"), [usize::MAX, 5]);
}

#[test]
fn values_keep_their_types_in_a_row() {
    let values = [
        Value::Missing,
        Value::Text(b"a\0\xff"),
        Value::Json(b"[1]"),
        Value::Int(-1),
        Value::Float(0.5),
        Value::Bool(true),
        Value::Level(mcpp::base::event::Level::Fatal),
        Value::Time(1),
        Value::Duration(2),
        Value::Bytes(u64::MAX),
    ];
    let mut row = Vec::new();
    values.iter().for_each(|value| rows::encode(*value, &mut row));
    assert_eq!(Vec::from_iter(rows::decode(&row)), values);
}

/// Steps whose parts are often valid, with stray signs among them.
fn queries() -> impl Strategy<Value = String> {
    let value = r#"(a|a\.b|level|pattern|message|count|é|1h|a \+ 1|a > 1|lower\(a\)|`a b`|format\('\{a\}\{ é \}(\\n)?'\)|WARN)"#;
    let item = format!("{value}( as (a|id|level|message|é))?");
    let step = format!(
        "(where {value}|set (a|id) = {value}|fields {item}(, {item})?|top 2 {item}|sort {value}( desc)?|head 3\
         |stats (count|p95|first|rate)\\({value}?\\)( by {item})?)"
    );
    let query = prop::string::string_regex(&format!("{step}( \\| {step}){{0,3}}")).unwrap();
    (query, any::<prop::sample::Index>(), r#"(||||[|,=()\[\]"'`\\ é]|as|by)"#).prop_map(
        |(mut query, at, stray)| {
            let at = query.char_indices().nth(at.index(query.chars().count())).unwrap().0;
            query.insert_str(at, &stray);
            query
        },
    )
}

proptest! {
    #![proptest_config(proptest::test_runner::Config { cases: 2_000, failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_query_is_rejected_at_a_place_or_gives_a_valid_pipeline(text in queries()) {
        let (query, report) = Query::parse(&text, QueryFormat::Json, None);
        for finding in &report.findings {
            prop_assert!(text.get(finding.range.clone()).is_some(), "{finding:?}");
        }
        prop_assert_eq!(query.is_none(), report.findings.iter().any(|found| found.severity == Severity::Error));
        if let Some(query) = query.filter(|query| !query.segments[0].stages.is_empty()) {
            let run = query.start(Period::default(), Box::new(io::sink()), None, watch::Sender::new(false));
            let planned = run.attach(LogRequest::new("query", json!({ "stdin": {} }))).check();
            prop_assert!(planned.is_ok(), "{:?}", planned.err());
        }
    }
}
