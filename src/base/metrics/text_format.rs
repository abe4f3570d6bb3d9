//! The two text formats: Prometheus 0.0.4 and OpenMetrics 1.0.
//!
//! * Both write bucket bounds identically (`le="1.0"`), so switching formats creates no new series.
//! * Only OpenMetrics has exemplars, one per series.

use std::io::Write as _;

use super::{
    Exemplar, Histogram, MetricFamily, MetricLabel, MetricType, MetricValue, MetricsSnapshot, Series,
};
use crate::base::event::NO_TIME;

/// The OpenMetrics limit on the combined length of an exemplar's label names and values.
const EXEMPLAR_MAX: usize = 128;

/// Encodes a snapshot in the Prometheus text format 0.0.4.
pub fn text(snapshot: &MetricsSnapshot) -> Vec<u8> {
    TextWriter { out: Vec::new(), open_metrics: false }.encode(snapshot)
}

/// Encodes a snapshot in the OpenMetrics text format 1.0.0.
pub fn open_metrics(snapshot: &MetricsSnapshot) -> Vec<u8> {
    let mut out = TextWriter { out: Vec::new(), open_metrics: true }.encode(snapshot);
    out.extend_from_slice(b"# EOF\n");
    out
}

struct TextWriter {
    out: Vec<u8>,
    open_metrics: bool,
}

impl TextWriter {
    fn encode(mut self, snapshot: &MetricsSnapshot) -> Vec<u8> {
        for family in snapshot.families.iter().filter(|family| !family.series.is_empty()) {
            self.header(family);
            let mut labels = Vec::new();
            for series in &family.series {
                labels.clear();
                write_labels(&series.labels, &mut labels);
                self.series(family, series, &labels);
            }
        }
        self.out
    }

    fn header(&mut self, family: &MetricFamily) {
        // OpenMetrics metadata uses the family name, without the sample suffix.
        let name = match family.kind {
            MetricType::Counter if self.open_metrics => {
                family.name.strip_suffix("_total").unwrap_or(&family.name)
            }
            _ => &family.name,
        };
        let mut line = |keyword: &str, text: &str, quotes: bool| {
            for part in ["# ", keyword, " ", name, " "] {
                self.out.extend_from_slice(part.as_bytes());
            }
            escape(text, quotes, &mut self.out);
            self.out.push(b'\n');
        };
        line("HELP", &family.help, self.open_metrics);
        line("TYPE", family.kind.as_str(), false);
        if self.open_metrics && !family.unit.is_empty() {
            line("UNIT", family.unit, false);
        }
    }

    fn series(&mut self, family: &MetricFamily, series: &Series, labels: &[u8]) {
        let exemplar = series.exemplar.as_ref().filter(|exemplar| self.open_metrics && fits(exemplar));
        match &series.value {
            MetricValue::Number(number) => {
                self.sample(&family.name, "", labels, None, *number);
                if let Some(exemplar) = exemplar.filter(|_| family.kind == MetricType::Counter) {
                    self.exemplar(exemplar);
                }
                self.out.push(b'\n');
            }
            MetricValue::Histogram(histogram) => self.histogram(&family.name, histogram, labels, exemplar),
        }
    }

    fn histogram(
        &mut self,
        name: &str,
        histogram: &Histogram,
        labels: &[u8],
        mut exemplar: Option<&Exemplar>,
    ) {
        for (bound, count) in histogram.buckets() {
            self.sample(name, "_bucket", labels, Some(bound), count as f64);
            if let Some(exemplar) = exemplar.take_if(|exemplar| exemplar.value <= bound) {
                self.exemplar(exemplar);
            }
            self.out.push(b'\n');
        }
        for (suffix, number) in [("_sum", histogram.sum()), ("_count", histogram.count() as f64)] {
            self.sample(name, suffix, labels, None, number);
            self.out.push(b'\n');
        }
    }

    /// Writes a sample without the trailing newline.
    fn sample(&mut self, name: &str, suffix: &str, labels: &[u8], bound: Option<f64>, value: f64) {
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(suffix.as_bytes());
        if !labels.is_empty() || bound.is_some() {
            self.out.push(b'{');
            self.out.extend_from_slice(labels);
            if let Some(bound) = bound {
                self.out.extend_from_slice(if labels.is_empty() { b"le=\"" } else { b",le=\"" });
                write_bound(bound, &mut self.out);
                self.out.push(b'"');
            }
            self.out.push(b'}');
        }
        self.out.push(b' ');
        write_number(value, &mut self.out);
    }

    fn exemplar(&mut self, exemplar: &Exemplar) {
        self.out.extend_from_slice(b" # {");
        write_labels(&exemplar.labels, &mut self.out);
        self.out.extend_from_slice(b"} ");
        write_number(exemplar.value, &mut self.out);
        if exemplar.time != NO_TIME {
            // Milliseconds are enough to find an event.
            let ms = exemplar.time.div_euclid(1_000_000);
            write!(self.out, " {}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000))
                .expect("writing to a Vec cannot fail");
        }
    }
}

fn fits(exemplar: &Exemplar) -> bool {
    let length = |text: &str| text.chars().count();
    exemplar.labels.iter().map(|label| length(&label.name) + length(&label.value)).sum::<usize>()
        <= EXEMPLAR_MAX
}

/// `a="1",b="2"`.
fn write_labels(labels: &[MetricLabel], out: &mut Vec<u8>) {
    for (at, label) in labels.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        out.extend_from_slice(label.name.as_bytes());
        out.extend_from_slice(b"=\"");
        escape(&label.value, true, out);
        out.push(b'"');
    }
}

fn escape(text: &str, quotes: bool, out: &mut Vec<u8>) {
    for byte in text.bytes() {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'"' if quotes => out.extend_from_slice(b"\\\""),
            other => out.push(other),
        }
    }
}

/// Formats a bucket bound, identically for all formats.
pub fn format_bound(bound: f64) -> String {
    let mut out = Vec::new();
    write_bound(bound, &mut out);
    String::from_utf8(out).expect("numbers are ASCII")
}

/// Writes a bucket bound. Finite bounds always have a decimal point.
fn write_bound(bound: f64, out: &mut Vec<u8>) {
    write_number(bound, out);
    if bound.is_finite() && bound.fract() == 0.0 {
        out.extend_from_slice(b".0");
    }
}

fn write_number(number: f64, out: &mut Vec<u8>) {
    let written = if number.is_nan() {
        out.write_all(b"NaN")
    } else if number.is_infinite() {
        out.write_all(if number > 0.0 { b"+Inf" } else { b"-Inf" })
    } else if number.fract() == 0.0 && number.abs() < 1e15 {
        write!(out, "{}", number as i64)
    } else {
        write!(out, "{number}")
    };
    written.expect("writing to a Vec cannot fail");
}
