//! Selects the exposition format from a scraper's `Accept` header.

use super::{MetricsSnapshot, protobuf, text_format};

/// An exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpositionFormat {
    /// The Prometheus text format.
    Text,
    /// The OpenMetrics text format.
    OpenMetrics,
    /// The Prometheus protobuf format, the only one with native histograms.
    Protobuf,
}

impl ExpositionFormat {
    /// Returns the scraper's preferred format. The default is text.
    pub fn negotiate(accept: &str) -> ExpositionFormat {
        let mut best = (0.0, ExpositionFormat::Text);
        for range in accept.split(',') {
            let mut parts = range.split(';').map(str::trim);
            let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
            let (mut quality, mut message, mut delimited) = (1.0, true, true);
            for (key, value) in parts.filter_map(|part| part.split_once('=')) {
                match key.trim() {
                    "q" => quality = value.trim().parse().unwrap_or(0.0),
                    "proto" => message = value.trim() == "io.prometheus.client.MetricFamily",
                    "encoding" => delimited = value.trim() == "delimited",
                    _ => {}
                }
            }
            let format = match kind.as_str() {
                "application/vnd.google.protobuf" if message && delimited => ExpositionFormat::Protobuf,
                "application/openmetrics-text" => ExpositionFormat::OpenMetrics,
                "text/plain" | "text/*" | "*/*" => ExpositionFormat::Text,
                _ => continue,
            };
            // The first entry wins a tie, because scrapers list formats in order of preference.
            if quality > best.0 {
                best = (quality, format);
            }
        }
        best.1
    }

    /// The response's `Content-Type`.
    pub fn content_type(self) -> &'static str {
        match self {
            ExpositionFormat::Text => "text/plain; version=0.0.4; charset=utf-8",
            ExpositionFormat::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            ExpositionFormat::Protobuf => {
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
            }
        }
    }

    /// Encodes a snapshot in this format.
    pub fn encode(self, snapshot: &MetricsSnapshot) -> Vec<u8> {
        match self {
            ExpositionFormat::Text => text_format::text(snapshot),
            ExpositionFormat::OpenMetrics => text_format::open_metrics(snapshot),
            ExpositionFormat::Protobuf => protobuf::encode(snapshot),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrapers_get_their_preferred_format() {
        for (accept, format) in [
            ("", ExpositionFormat::Text),
            ("*/*", ExpositionFormat::Text),
            ("text/html, */*;q=0.8", ExpositionFormat::Text),
            // Prometheus 2, then Prometheus 3 and 2 with native histograms.
            (
                "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                 text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
                ExpositionFormat::OpenMetrics,
            ),
            (
                "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.6,\
                 application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,text/plain;version=1.0.0;q=0.4",
                ExpositionFormat::Protobuf,
            ),
            (
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited,\
                 application/openmetrics-text;version=1.0.0;q=0.8",
                ExpositionFormat::Protobuf,
            ),
            ("application/vnd.google.protobuf;proto=other,text/plain;q=0.1", ExpositionFormat::Text),
            ("application/openmetrics-text;q=0,text/plain;q=nonsense", ExpositionFormat::Text),
        ] {
            assert_eq!(ExpositionFormat::negotiate(accept), format, "{accept}");
        }
    }
}
