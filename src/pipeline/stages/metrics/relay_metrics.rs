//! The metrics that only a relay's lines provide. A deployment without a relay has none of their series.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::metrics::catalog::{MetricInfo, lookup};
use crate::base::metrics::{MetricFamily, MetricLabel, MetricValue, Series};
use crate::mcp::calls::conversation::{ClientCounts, RelayCounts};
use crate::mcp::calls::counts::ToolCounts;

/// The values of one deployment, each after the value of the metric's own label.
type Values<'a> = Vec<(&'a str, MetricValue)>;

fn number(count: u64) -> MetricValue {
    MetricValue::Number(count as f64)
}

fn by_client(own: &RelayCounts, count: fn(&ClientCounts) -> u64) -> Values<'_> {
    own.named_clients().map(|(name, counts)| (name.as_str(), number(count(counts)))).collect()
}

fn by_method(own: &RelayCounts, value: fn(&ToolCounts) -> Option<MetricValue>) -> Values<'_> {
    own.requests.iter().filter_map(|(method, counts)| Some((method.as_str(), value(counts)?))).collect()
}

/// Builds the families that have a series.
pub fn families(deployments: &BTreeMap<Arc<str>, RelayCounts>) -> Vec<MetricFamily> {
    let family = |metric: &MetricInfo, label: &str, values: for<'a> fn(&'a RelayCounts) -> Values<'a>| {
        let series = deployments.iter().flat_map(|(deployment, own)| {
            values(own).into_iter().map(move |(name, value)| {
                let labels = [MetricLabel::new("deployment", deployment), MetricLabel::new(label, name)];
                Series {
                    labels: labels.into_iter().filter(|label| !label.value.is_empty()).collect(),
                    value,
                    exemplar: None,
                }
            })
        });
        metric.with_series(series.collect())
    };
    let all = [
        family(const { lookup("mcp_client_calls_total") }, "client", |own| {
            by_client(own, |client| client.calls)
        }),
        family(const { lookup("mcp_client_errors_total") }, "client", |own| {
            by_client(own, |client| client.errors)
        }),
        family(const { lookup("mcp_requests_total") }, "method", |own| {
            by_method(own, |counts| Some(number(counts.calls)))
        }),
        family(const { lookup("mcp_request_errors_total") }, "method", |own| {
            by_method(own, |counts| Some(number(counts.failures)))
        }),
        family(const { lookup("mcp_request_duration_seconds") }, "method", |own| {
            by_method(own, |counts| {
                Some(MetricValue::Histogram(counts.durations.to_histogram()?.into_owned()))
            })
        }),
        family(const { lookup("mcp_tool_result_bytes_total") }, "tool", |own| {
            own.results.iter().map(|(tool, sizes)| (tool.as_str(), number(sizes.total))).collect()
        }),
        family(const { lookup("mcp_tool_list_bytes") }, "", |own| {
            Vec::from_iter(own.list_size.map(|(_, size)| ("", number(size))))
        }),
        family(const { lookup("mcp_sessions_open") }, "", |own| {
            Vec::from_iter(own.sessions.map(|(_, open)| ("", number(open))))
        }),
    ];
    all.into_iter().filter(|family| !family.series.is_empty()).collect()
}
