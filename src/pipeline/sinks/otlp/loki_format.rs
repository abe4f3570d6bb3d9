//! How Loki makes streams and entries of log records (`pkg/loghttp/push/otlp.go`).
//!
//! Its settings choose the attributes of a resource that become labels. So each resource may be a stream of its own, or share
//! one with the others of its service.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;
use reqwest::Url;
use xxhash_rust::xxh3::xxh3_64;

use super::log_record::tag;
use super::request::split_header;
use crate::base::event::{Field, Nanos};
use crate::base::net::otlp::otlp_name;
use crate::pipeline::sinks::loki::push_streams::{EntryFormat, EntrySize};

/// Whether an address has the path at which Loki and Grafana Cloud receive logs.
pub(super) fn is_loki(url: &Url) -> bool {
    url.path().trim_end_matches('/').ends_with("/otlp/v1/logs")
}

/// The frames of the sink `otlp`.
pub(super) struct LokiFormat;

impl EntryFormat for LokiFormat {
    fn stream<'a>(&self, header: &'a [u8]) -> &'a [u8] {
        split_header(header).map_or(header, |(resource, _)| resource)
    }

    fn family(&self, stream: &[u8]) -> u64 {
        let attributes = Resource::decode(stream).unwrap_or_default().attributes;
        let service = attributes.iter().find(|pair| pair.key == otlp_name(Field::DEPLOYMENT));
        service.map_or(0, |pair| xxh3_64(&pair.encode_to_vec()))
    }

    fn name(&self, _stream: &[u8]) -> Option<String> {
        None
    }

    /// A record begins with its own time, and ends with that of its observation.
    fn time(&self, body: &[u8]) -> Nanos {
        match (body.first_chunk::<9>(), body.last_chunk::<9>()) {
            (Some([tag::TIME, time @ ..]), _) | (_, Some([tag::OBSERVED_TIME, time @ ..])) => {
                Nanos::from_le_bytes(*time)
            }
            _ => 0,
        }
    }

    fn size(&self, body: &[u8]) -> EntrySize {
        let record = LogRecord::decode(body).unwrap_or_default();
        let line = match record.body.and_then(|body| body.value) {
            Some(Any::StringValue(text)) => text.len(),
            _ => 0,
        };
        let mut size = EntrySize { line, ..EntrySize::default() };
        add_attributes(&record.attributes, &mut size);
        size
    }
}

/// Loki flattens a map to one pair for each of its values.
fn add_attributes(attributes: &[KeyValue], size: &mut EntrySize) {
    for pair in attributes {
        match pair.value.as_ref().and_then(|value| value.value.as_ref()) {
            Some(Any::KvlistValue(map)) => add_attributes(&map.values, size),
            value => {
                size.pairs += 1;
                size.metadata += if let Some(Any::StringValue(text)) = value { text.len() } else { 0 };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValueList};

    use super::super::record::{attribute, text};
    use super::*;

    #[test]
    fn each_value_of_a_map_counts_against_the_limits() {
        let values = vec![attribute("a", text("12".to_owned())), attribute("b", text("345".to_owned()))];
        let map = AnyValue { value: Some(Any::KvlistValue(KeyValueList { values })) };
        let attributes = vec![attribute("map", map), attribute("c", text("6".to_owned()))];

        let size = LokiFormat.size(&LogRecord { attributes, ..LogRecord::default() }.encode_to_vec());
        assert_eq!((size.pairs, size.metadata), (3, 6));
    }
}
