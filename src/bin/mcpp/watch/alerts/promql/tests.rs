//! Diagnostics, limits, and the cases that the integration tests cannot compare with Prometheus 2.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::watch::alerts::series_store::tests::{SECOND, snapshot, store};

const STEP: Duration = Duration::from_secs(15);

fn values(text: &str, store: &SeriesStore, seconds: i64) -> Result<Vec<f64>, EvalError> {
    Ok(Query::parse(text).unwrap().eval(store, seconds * SECOND)?.iter().map(|sample| sample.value).collect())
}

fn describe(name: &str) -> Option<MetricInfo> {
    let (labels, max) = match name {
        "up" => ("id team", 1.0),
        "x" => ("id tool", f64::INFINITY),
        "x_bucket" => ("id le", f64::INFINITY),
        _ => return None,
    };
    Some(MetricInfo { labels: labels.split(' ').map(str::to_owned).collect(), min: 0.0, max })
}

/// Checks an error against a text in which `«…»` marks its place.
fn assert_error(marked: &str, message: &str, check: impl Fn(&str) -> Option<QueryError>) {
    let mut text = marked.replace(['«', '»'], "");
    let error = check(&text).expect(marked);
    text.insert(error.span.end, '»');
    text.insert(error.span.start, '«');
    assert!(text == marked && error.message.contains(message), "{text}: {error}");
}

#[test]
fn mistakes_have_a_place_and_a_remedy() {
    for (marked, message) in [
        ("«»", "no expression"),
        ("x «=» 0", "`==`"),
        ("x > 1 «&&» up", "`and`"),
        ("x > «1GB»", "without a unit"),
        ("x > 20«%»", "no right operand"),
        ("x «5»", "add an operator"),
        ("sum«(»rate(x[5m]) # )", "not closed"),
        ("x{id='é)'}«)»", "closes no bracket"),
        ("x{id=«\"»1}", "closing quote"),
        ("1 + «x{id=a}»", "write a matcher"),
        ("1 + «x{id=~'('}»", "regex"),
        ("«rtae»(x[5m])", "did you mean `rate`?"),
        ("rate(x[5m]) / «rate(x)»", "add a range"),
        ("rate(x[«5min»])", "invalid duration"),
        ("rate(x[«99999999999h1m»])", "invalid duration"),
        ("x offset -«Inf»", "invalid duration"),
        ("x offset «1e99»", "invalid duration"),
        ("x - «x» offset -1m", "future"),
        ("rate(«x»[2d] offset 1w)", "8 days"),
        ("x «@» 1e99", "`@`"),
        ("max_over_time(x[5m«:»1m])", "subqueries"),
        ("1 + «sin»(x)", "`sin` is not supported"),
        ("«count_values»('a', x)", "`count_values` is not supported"),
        ("x «+» fill(0) up", "`fill` is not supported"),
        ("«x»{id='1' or id='2'}", "between matchers"),
        ("«{»__name__=~'x.*'}", "one metric"),
        ("«sum» by (__name__) (x)", "__name__"),
        ("«label_replace»(x, 'a', '', 'id', 'a)(b')", "regular expression"),
        ("«x[5m]»", "is a range"),
        ("«1 + 1»", "plain number"),
        ("«'x > 1'»", "inner quotes"),
    ] {
        assert_error(marked, message, |text| Query::parse(text).err());
    }
}

#[test]
fn largest_condition_runs_and_larger_ones_are_refused() {
    let nested = |depth, operators| {
        format!("{}x{}{}", "abs(".repeat(depth), "+x".repeat(operators), ")".repeat(depth))
    };
    let mut store = store(60);
    store.append(0, &snapshot(&[1.0]));
    assert_eq!(values(&nested(32, 64), &store, 0), Ok(vec![65.0]));
    for (text, message) in
        [(nested(33, 0), "32 levels"), (nested(0, 65), "64 operators"), (nested(9999, 0), "8192 bytes")]
    {
        assert!(Query::parse(&text).unwrap_err().message.contains(message));
    }
    let doubling = format!("{}x{}", "label_join(".repeat(30), ", 'id', '', 'id', 'id')".repeat(30));
    assert_eq!(values(&doubling, &store, 0), Err(EvalError::LabelTooLong("id".into())));
}

#[test]
fn ranges_exclude_their_start_and_stale_series_end_at_once() {
    let mut store = store(600);
    store.append(0, &snapshot(&[8.0, 1.0]));
    store.append(15 * SECOND, &snapshot(&[18.0, 2.0]));
    store.append(30 * SECOND, &snapshot(&[28.0]));
    for (text, time, expected) in [
        ("count_over_time(x[30s])", 30, &[2.0, 1.0][..]),
        ("increase(x[30s])", 30, &[20.0]),
        // Half an interval before the first sample, although the counter would reach zero only 12 s before it.
        ("increase(x{id='0'}[5m])", 30, &[25.0]),
        ("x", 29, &[18.0, 2.0]),
        ("x", 30, &[28.0]),
        ("x", 329, &[28.0]),
        ("x", 330, &[]),
    ] {
        assert_eq!(values(text, &store, time).unwrap(), expected, "{text} at {time}");
    }
}

#[test]
fn joins_and_groups_many_series() {
    let mut store = store(600);
    store.append(0, &snapshot(&[1.0; 30_000]));
    store.append(15 * SECOND, &snapshot(&[3.0; 30_000]));
    assert_eq!(values("sum(sum by (id) (idelta(x[1m])) * x and x)", &store, 15), Ok(vec![180_000.0]));
}

#[test]
fn retention_covers_ranges_and_offsets() {
    let query = Query::parse("rate(x[1m] offset 1h) > rate(x[2m]) and {__name__='up'}").unwrap();
    let mut retention = Retention::new();
    query.extend_retention(&mut retention);
    assert_eq!(retention, [("x".into(), Duration::from_secs(3660)), ("up".into(), LOOK_BACK)].into());
}

#[test]
fn derives_the_labels_of_the_result() {
    for (text, expected) in [
        ("1 < topk by (id) (1, x)", Some("id tool")),
        ("sum by (tool, other) (x)", Some("tool")),
        ("histogram_quantile(0.5, x_bucket)", Some("id")),
        ("x / on (id) up", Some("id")),
        ("x / on (id) group_left (team) up", Some("id team tool")),
        ("x unless unknown", Some("id tool")),
        ("absent(x{id='1', tool=~'a'})", Some("id")),
        ("x or unknown", None),
    ] {
        let labels = Query::parse(text).unwrap().result_labels(&describe);
        assert_eq!(labels.map(|names| Vec::from_iter(names).join(" ")).as_deref(), expected, "{text}");
    }
}

#[test]
fn explains_conditions_that_never_fire() {
    let check = |text: &str| Query::parse(text).unwrap().never_fires(&describe, STEP);
    for (marked, message) in [
        ("up «==» 2", "between 0 and 1"),
        ("100 «<» avg(up) * 100", "between 0 and 100"),
        ("up and sum(rate(x[5m])) «<» 0", "at least 0"),
        ("count(up == 1) «==» 0", "`absent`"),
        ("x > 5 «and» x <= 5", "both comparisons"),
        ("«x»{tol='a'} > 0", "did you mean `tool`?"),
        ("rate(«x»[15s]) > 0", "at least [30s]"),
        ("«histogram_quantile»(0.9, sum(x_bucket)) > 1", "`le`"),
    ] {
        assert_error(marked, message, check);
    }
    for text in [
        "sum(up) > 1",
        "x < 0 or up",
        "x > 5 and on (id) x < 3",
        "x{other!='a'}",
        "delta(x[1m]) < 0",
        "unknown < 0",
        "absent(up > 1)",
    ] {
        assert!(check(text).is_none(), "{text}");
    }
}

#[test]
fn grouping_or_matching_by_a_missing_label_is_reported() {
    let missing = |text: &str| Query::parse(text).unwrap().resolve_labels(&describe, &describe).pop();
    let check = |text: &str| missing(text).map(|one| one.error);
    let texts = ["sum by (host, tol) (x)", "sum by (id, tol) (x)", "x * on (id) group_left (tool) up"];
    assert_eq!(texts.map(|text| missing(text).unwrap().merges_all), [true, false, false]);
    for (marked, message) in [
        ("sum by (id, «tol») (x)", "did you mean `tool`?"),
        ("sum by (tool) (x) > scalar(sum(up) by («tool»))", "one of: id, team"),
        ("max by («id») (sum(x))", "remove it"),
        ("x / on («tool») up", "no series here has the label `tool`"),
        ("x * on (id) group_left («tool») up", "`tool`"),
    ] {
        assert_error(marked, message, check);
    }
    assert!(check("sum by (host, id) (x) or on (id) vector(0)").is_none());
}

#[test]
fn manual_lists_every_function() {
    let manual = include_str!("../../../../../../docs/reference/promql.md");
    assert_eq!(functions::names().find(|name| !manual.contains(&format!("`{name}`"))), None);
}

const PIECES: &[&str] = &[
    "x",
    "x",
    " ",
    "(",
    ")",
    "()",
    "(x)",
    "(1,x)",
    "[",
    "]",
    "[5m]",
    "{",
    "}",
    "{id='1'}",
    "{é}",
    "'\\é'",
    "'\\777'",
    "'\\ud800'",
    "'",
    "\\",
    "é",
    "#",
    "\n",
    ",",
    ":",
    ".",
    "-",
    ">",
    "!",
    "=~",
    " offset ",
    " or ",
    " by ",
    "1",
    "0x",
    "1e99",
    "NaN",
    "5m",
    "sum",
    "topk",
    "rate",
    "round",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn any_text_runs_or_has_an_error_within_it(pieces in prop::collection::vec(prop::sample::select(PIECES), 0..7)) {
        let text = pieces.concat();
        match Query::parse(&text) {
            Ok(query) => prop_assert!(query.eval(&store(60), Nanos::MIN).is_ok()),
            Err(error) => prop_assert!(text.get(error.span).is_some()),
        }
    }
}
