//! The two text formats: Prometheus 0.0.4 and OpenMetrics 1.0.
//!
//! * Both write bucket bounds identically (`le="1.0"`), so switching formats creates no new series.
//! * Only OpenMetrics has exemplars, one per series.

use super::{Exemplar, MetricFamily, MetricLabel, MetricType, MetricsSnapshot, Series};
use crate::base::event::NO_TIME;

/// The OpenMetrics limit on the combined length of an exemplar's label names and values.
const EXEMPLAR_MAX: usize = 128;

/// Encodes a snapshot in the Prometheus text format 0.0.4.
pub fn text(snapshot: &MetricsSnapshot) -> Vec<u8> {
    encode(snapshot, false).into_bytes()
}

/// Encodes a snapshot in the OpenMetrics text format 1.0.0.
pub fn open_metrics(snapshot: &MetricsSnapshot) -> Vec<u8> {
    (encode(snapshot, true) + "# EOF\n").into_bytes()
}

fn encode(snapshot: &MetricsSnapshot, open_metrics: bool) -> String {
    let mut out = String::new();
    for family in snapshot.families.iter().filter(|family| !family.series.is_empty()) {
        write_header(family, open_metrics, &mut out);
        for series in &family.series {
            write_series(family, series, open_metrics, &mut out);
        }
    }
    out
}

fn write_header(family: &MetricFamily, open_metrics: bool, out: &mut String) {
    // OpenMetrics metadata uses the family name, without the sample suffix.
    let name: &str = match family.kind {
        MetricType::Counter if open_metrics => family.name.strip_suffix("_total").unwrap_or(&family.name),
        _ => &family.name,
    };
    *out += &format!("# HELP {name} {}\n", escape(&family.help, open_metrics));
    *out += &format!("# TYPE {name} {}\n", family.kind.as_str());
    if open_metrics && !family.unit.is_empty() {
        *out += &format!("# UNIT {name} {}\n", family.unit);
    }
}

fn write_series(family: &MetricFamily, series: &Series, open_metrics: bool, out: &mut String) {
    let labels = format_labels(&series.labels);
    let is_counter = family.kind == MetricType::Counter;
    let mut exemplar = series.exemplar.as_ref().filter(|exemplar| open_metrics && fits(exemplar));
    for (suffix, bound, value) in series.value.to_samples() {
        out.extend([&*family.name, suffix]);
        match (labels.as_str(), bound.map(format_bound)) {
            ("", None) => {}
            ("", Some(bound)) => out.extend(["{le=\"", bound.as_str(), "\"}"]),
            (labels, None) => out.extend(["{", labels, "}"]),
            (labels, Some(bound)) => out.extend(["{", labels, ",le=\"", bound.as_str(), "\"}"]),
        }
        out.extend([" ", format_number(value).as_str()]);
        if let Some(exemplar) = exemplar.take_if(|one| bound.map_or(is_counter, |bound| one.value <= bound)) {
            write_exemplar(exemplar, out);
        }
        out.push('\n');
    }
}

fn write_exemplar(exemplar: &Exemplar, out: &mut String) {
    *out += &format!(" # {{{}}} {}", format_labels(&exemplar.labels), format_number(exemplar.value));
    if exemplar.time != NO_TIME {
        // Milliseconds are enough to find an event.
        let ms = exemplar.time.div_euclid(1_000_000);
        *out += &format!(" {}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000));
    }
}

fn fits(exemplar: &Exemplar) -> bool {
    let length = |text: &str| text.chars().count();
    exemplar.labels.iter().map(|label| length(&label.name) + length(&label.value)).sum::<usize>()
        <= EXEMPLAR_MAX
}

/// `a="1",b="2"`.
fn format_labels(labels: &[MetricLabel]) -> String {
    let pairs = labels.iter().map(|label| format!("{}=\"{}\"", label.name, escape(&label.value, true)));
    Vec::from_iter(pairs).join(",")
}

fn escape(text: &str, quotes: bool) -> String {
    let text = text.replace('\\', "\\\\").replace('\n', "\\n");
    if quotes { text.replace('"', "\\\"") } else { text }
}

/// Formats a bucket bound, identically for all formats. Finite bounds always have a decimal point.
pub fn format_bound(bound: f64) -> String {
    format_number(bound) + if bound.is_finite() && bound.fract() == 0.0 { ".0" } else { "" }
}

fn format_number(number: f64) -> String {
    match number {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        // The addition turns -0 into 0.
        _ => (number + 0.0).to_string(),
    }
}
