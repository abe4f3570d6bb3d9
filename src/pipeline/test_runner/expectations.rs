//! Compares the output of sinks with a test's expectations.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::capture::{BODY, CapturedEvent, SharedOutput};
use crate::base::config::test_cases::{ExpectedEvent, ExpectedMetric, TestCase};
use crate::base::config::{Diags, Settings, suggest, units};
use crate::base::event::field::KNOWN;
use crate::base::metrics::ExpositionFormat;
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use crate::pipeline::plan::Branch;
use crate::pipeline::sinks::shared::AnySink;

/// Maximum number of differences shown per list, and of series shown per metric.
const MAX_SHOWN: usize = 10;
/// Relative tolerance for metrics, whose sums are rounded in binary.
const TOLERANCE: f64 = 1e-9;

/// An expectation that does not hold.
pub(super) struct Mismatch {
    /// Its location in the file.
    pub(super) offset: usize,
    /// A summary, then expected (`-`) and actual (`+`) lines.
    pub(super) text: String,
}

/// Reports expectations that no sink of the plan can meet, and a test without any.
pub(super) fn check(case: &TestCase, branches: &[Branch], settings: &Settings<'_>, diags: &mut Diags) {
    if case.expect.is_empty() && case.dead_letters.is_empty() && case.metrics.values().all(Vec::is_empty) {
        let help = Some("add `expect:`, `metrics:` or `dead_letters:`".into());
        diags.error(settings.range_at(&["name"]), "this test expects nothing", "cannot fail", help);
    }
    let events = case.expect.keys().map(|sink| ("expect", sink));
    let letters = case.dead_letters.keys().map(|sink| ("dead_letters", sink));
    for (section, sink) in events.chain(letters).chain(case.metrics.keys().map(|sink| ("metrics", sink))) {
        let branch = branches.iter().find(|branch| branch.name == *sink);
        let (message, help) =
            match (branch.map(|branch| matches!(branch.sink, AnySink::Metrics(_))), section == "metrics") {
                (None, _) => (
                    format!("unknown sink `{sink}`"),
                    suggest::help(sink, branches.iter().map(|branch| branch.name.as_str())),
                ),
                (Some(true), false) => {
                    (format!("`{sink}` receives metrics"), Some("move it to `metrics:`".into()))
                }
                (Some(false), true) => {
                    (format!("`{sink}` receives events"), Some("move it to `expect:`".into()))
                }
                _ => continue,
            };
        diags.error(settings.key_at(&[section, sink]), message, "this sink", help);
    }
}

/// Returns the differences in file order.
pub(super) fn compare(
    case: &TestCase,
    outputs: &BTreeMap<String, SharedOutput>,
    settings: &Settings<'_>,
) -> Vec<Mismatch> {
    let mut found = Vec::new();
    for (sink, output) in outputs {
        let output = output.lock();
        if let Some(expected) = case.expect.get(sink) {
            let list = EventList { settings, section: "expect", noun: "event", sink };
            found.extend(list.compare(expected, &output.events));
        }
        let list = EventList { settings, section: "dead_letters", noun: "dead letter", sink };
        let letters = case.dead_letters.get(sink).map(Vec::as_slice).unwrap_or_default();
        found.extend(list.compare(letters, &output.dead_letters));

        let exposition =
            String::from_utf8_lossy(&ExpositionFormat::Text.encode(&output.metrics)).into_owned();
        let differences =
            case.metrics.get(sink).into_iter().flatten().enumerate().filter_map(|(at, metric)| {
                let text = format!("sink {sink}: {}", compare_metric(metric, &exposition)?);
                Some(Mismatch { offset: settings.range_at(&["metrics", sink, &at.to_string()]).start, text })
            });
        found.extend(differences.take(MAX_SHOWN));
    }
    found.shared_sort_by_key(|mismatch| mismatch.offset);
    found
}

/// The location of a list of expected events.
struct EventList<'a> {
    settings: &'a Settings<'a>,
    section: &'static str,
    noun: &'static str,
    sink: &'a str,
}

impl EventList<'_> {
    /// Walks both lists. A mismatch skips an entry of the longer one, so that one extra event is one difference.
    fn compare(&self, expected: &[ExpectedEvent], actual: &[CapturedEvent]) -> Vec<Mismatch> {
        let expected: Vec<_> = expected.iter().map(to_fields).collect();
        let (mut found, mut at, mut seen) = (Vec::new(), 0, 0);
        while (at < expected.len() || seen < actual.len()) && found.len() < MAX_SHOWN {
            let diff =
                expected.get(at).zip(actual.get(seen)).map(|(fields, event)| diff_fields(fields, event));
            let (wanted, left) = (expected.len() - at, actual.len() - seen);
            match diff {
                Some(diff) if diff.is_empty() => (at, seen) = (at + 1, seen + 1),
                Some(diff) if wanted == left => {
                    found.push(
                        self.mismatch(
                            at,
                            format!("{} differs{diff}\n  in {}", seen + 1, show(&actual[seen])),
                        ),
                    );
                    (at, seen) = (at + 1, seen + 1);
                }
                _ if wanted > left => {
                    let fields = Value::Object(expected[at].clone());
                    found.push(self.mismatch(at, format!("{} is missing\n- {fields}", at + 1)));
                    at += 1;
                }
                _ => {
                    found.push(
                        self.mismatch(at, format!("{} is unexpected\n+ {}", seen + 1, show(&actual[seen]))),
                    );
                    seen += 1;
                }
            }
        }
        found
    }

    fn mismatch(&self, at: usize, text: String) -> Mismatch {
        let offset = self.settings.range_at(&[self.section, self.sink, &at.to_string()]).start;
        Mismatch { offset, text: format!("sink {}: {} {text}", self.sink, self.noun) }
    }
}

fn to_fields(expected: &ExpectedEvent) -> Map<String, Value> {
    match expected {
        ExpectedEvent::Message(text) => [("message".to_owned(), Value::from(text.as_str()))].into_members(),
        ExpectedEvent::Fields(fields) => fields.clone(),
    }
}

/// Formats an event without its body, which mostly repeats the fields.
fn show(event: &CapturedEvent) -> String {
    let mut event = event.clone();
    event.remove(BODY);
    Value::Object(event).to_string()
}

/// Returns two lines for each field that differs.
fn diff_fields(expected: &Map<String, Value>, event: &CapturedEvent) -> String {
    let mut diff = String::new();
    for (name, wanted) in expected {
        let key = KNOWN.iter().find(|known| known.name == name.as_str() && !known.json.is_empty());
        let actual = lookup(event, key.map_or(name.as_str(), |known| known.json)).unwrap_or(&Value::Null);
        let is_time = name == "timestamp" || name == "window.end";
        let is_duration = key.is_some_and(|known| known.json.ends_with("_ms"));
        if !(is_equal(wanted, actual)
            || is_time && is_same_time(wanted, actual)
            || is_duration && is_same_duration(wanted, actual))
        {
            diff += &format!("\n- {name}: {wanted}\n+ {name}: {actual}");
        }
    }
    diff
}

/// Finds a key, or else a dotted path into an object.
fn lookup<'a>(members: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    members.get(name).or_else(|| {
        members.iter().find_map(|(key, value)| {
            lookup(value.as_object()?, name.strip_prefix(key.as_str())?.strip_prefix('.')?)
        })
    })
}

/// Equality, except that `5` is `5.0`.
fn is_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) if a.is_f64() || b.is_f64() => a.as_f64() == b.as_f64(),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equal(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| is_equal(a, b)))
        }
        _ => a == b,
    }
}

fn is_same_time(a: &Value, b: &Value) -> bool {
    let time = |value: &Value| units::parse_time(value.as_str()?, true);
    time(a).is_some() && time(a) == time(b)
}

/// Whether a duration with a unit, as in expressions, is NDJSON's number of milliseconds.
fn is_same_duration(written: &Value, millis: &Value) -> bool {
    let nanos = written.as_str().and_then(units::parse_duration_nanos);
    nanos.zip(millis.as_f64()).is_some_and(|(nanos, millis)| nanos as f64 == (millis * 1e6).round())
}

/// Describes the difference from the samples in Prometheus's text format, if there is one.
fn compare_metric(expected: &ExpectedMetric, exposition: &str) -> Option<String> {
    let ExpectedMetric { name, labels, value } = expected;
    let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let pairs: Vec<String> = labels.iter().map(|(key, text)| format!("{key}=\"{}\"", escape(text))).collect();
    let has_pair =
        |line: &str, pair: &str| line.match_indices(pair).any(|(at, _)| line[..at].ends_with(['{', ',']));

    let samples = || exposition.lines().filter(|line| !line.starts_with('#'));
    let named: Vec<&str> = samples().filter(|line| metric_name(line) == name.as_str()).collect();
    let selected = named.iter().filter(|line| pairs.iter().all(|pair| has_pair(line, pair)));
    let sum = selected
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .fold(0.0_f64, |sum, n| sum + n);
    if (sum - value).abs() <= TOLERANCE * value.abs() {
        return None;
    }
    let selector = format!("{name}{{{}}}", pairs.join(","));
    let mut text = format!("the metric differs\n- {selector} {value}\n+ {selector} {sum}");
    text.extend(named.iter().take(MAX_SHOWN).map(|line| format!("\n  in {line}")));
    if named.is_empty() {
        let names: std::collections::BTreeSet<&str> = samples().map(metric_name).collect();
        text.extend(suggest::help(name, names).map(|help| format!("\n  no series has this name; {help}")));
    }
    Some(text)
}

fn metric_name(sample: &str) -> &str {
    sample.split(['{', ' ']).next().unwrap_or(sample)
}
