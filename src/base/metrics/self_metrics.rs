//! Collects the values of mcpp's [`INTERNAL`](super::catalog::INTERNAL) metrics.
//!
//! A branch's counters are read together at a batch boundary, so that they balance in every scrape.

use std::sync::Arc;

use super::catalog::{MetricInfo, lookup};
use super::{MetricLabel, MetricValue, MetricsSnapshot, Series};
use crate::base::event::time::process_start;
use crate::base::telemetry::account::{Account, Component, Fault};
use crate::base::telemetry::health::{SinkHealth, SourceHealth};
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::base::telemetry::{BranchSnapshot, Progress};

/// A running pipeline whose metrics are reported.
#[derive(Clone, Debug)]
pub struct ObservedPipeline {
    /// The pipeline name.
    pub pipeline: String,
    /// The pipeline's counters.
    pub progress: Arc<Progress>,
}

enum CounterReader {
    /// One value for the process.
    Process(fn() -> f64),
    /// One process-wide value per label value.
    Labelled(fn() -> Vec<(&'static str, u64)>),
    /// The sum over all pipelines.
    Total(fn(&Progress) -> u64),
    /// One value per pipeline.
    Pipeline(fn(&Progress) -> u64),
    /// One value per sink.
    Sink(fn(&BranchSnapshot) -> f64),
    /// One value per sink and outcome.
    Outcomes(fn(&BranchSnapshot) -> Vec<(&'static str, u64)>),
    /// One value per network sink.
    Health(fn(&SinkHealth) -> f64),
    /// Per pipeline, whether its account is ready.
    Ready,
    /// Per sink, whether the account has a fault for it.
    SinkFailing,
    /// One value per source that has one.
    Source(fn(&SourceHealth, &Account) -> Option<u64>),
}

/// All internal metrics and their readers, in output order.
const READERS: &[(&MetricInfo, CounterReader)] = &[
    (lookup("mcpp_build_info"), CounterReader::Process(|| 1.0)),
    (lookup("mcpp_start_time_seconds"), CounterReader::Process(|| process_start() as f64 / 1e9)),
    (lookup("mcpp_pipeline_read_bytes_total"), CounterReader::Pipeline(|progress| progress.bytes.get())),
    (lookup("mcpp_pipeline_read_records_total"), CounterReader::Pipeline(|progress| progress.records.get())),
    (
        lookup("mcpp_pipeline_unparsed_records_total"),
        CounterReader::Pipeline(|progress| progress.unparsed.get()),
    ),
    (
        lookup("mcpp_pipeline_misframed_records_total"),
        CounterReader::Pipeline(|progress| progress.misframed.get()),
    ),
    (lookup("mcpp_pipeline_cut_records_total"), CounterReader::Pipeline(|progress| progress.truncated.get())),
    (
        lookup("mcpp_pipeline_type_misses_total"),
        CounterReader::Pipeline(|progress| progress.type_misses.get()),
    ),
    (
        lookup("mcpp_pipeline_implausible_times_total"),
        CounterReader::Pipeline(|progress| progress.implausible_times.get()),
    ),
    (lookup("mcpp_pipeline_redacted_total"), CounterReader::Pipeline(|progress| progress.redacted.get())),
    (
        lookup("mcpp_pipeline_evicted_entries_total"),
        CounterReader::Pipeline(|progress| progress.evicted.get()),
    ),
    (lookup("mcpp_pipeline_panics_total"), CounterReader::Pipeline(|progress| progress.panics.get())),
    (lookup("mcpp_pipeline_ready"), CounterReader::Ready),
    (
        lookup("mcpp_checkpoint_failing"),
        CounterReader::Pipeline(|progress| progress.checkpoints.failing.get().min(1)),
    ),
    (
        lookup("mcpp_checkpoint_failures_total"),
        CounterReader::Pipeline(|progress| progress.checkpoints.failures.get()),
    ),
    (
        lookup("mcpp_source_failing"),
        CounterReader::Source(|source, account| {
            Some(account.fault_of(&source.component()).is_some_and(Fault::blocks_readiness).into())
        }),
    ),
    (lookup("mcpp_source_lag_records"), CounterReader::Source(|source, _| source.lag())),
    (lookup("mcpp_source_gaps_total"), CounterReader::Total(|progress| progress.read.gaps.get())),
    (
        lookup("mcpp_source_confirmed_gaps_total"),
        CounterReader::Total(|progress| progress.read.confirmed_gaps.get()),
    ),
    (lookup("mcpp_source_gap_bytes_total"), CounterReader::Total(|progress| progress.read.gap_bytes.get())),
    (
        lookup("mcpp_source_dropped_datagrams_total"),
        CounterReader::Total(|progress| progress.read.dropped_datagrams.get()),
    ),
    (lookup("mcpp_source_rotations_total"), CounterReader::Total(|progress| progress.read.rotations.get())),
    (lookup("mcpp_source_failed_files_total"), CounterReader::Total(|progress| progress.read.failed.get())),
    (
        lookup("mcpp_source_engine_reconnects_total"),
        CounterReader::Total(|progress| progress.follow.reconnects.get()),
    ),
    (
        lookup("mcpp_source_reader_changes_total"),
        CounterReader::Total(|progress| progress.follow.reader_changes.get()),
    ),
    (lookup("mcpp_source_http_requests_total"), CounterReader::Process(|| RECEIVE.requests.get() as f64)),
    (lookup("mcpp_source_http_events_total"), CounterReader::Process(|| RECEIVE.events.get() as f64)),
    (lookup("mcpp_source_http_not_json_total"), CounterReader::Process(|| RECEIVE.not_json.get() as f64)),
    (
        lookup("mcpp_source_http_refused_requests_total"),
        CounterReader::Labelled(|| {
            vec![
                ("busy", RECEIVE.busy.get()),
                ("too_large", RECEIVE.too_large.get()),
                ("unauthorized", RECEIVE.unauthorized.get()),
                ("unreadable", RECEIVE.unreadable.get()),
                ("unsure", RECEIVE.unacknowledged.get()),
            ]
        }),
    ),
    (
        lookup("mcpp_sink_events_in_total"),
        CounterReader::Outcomes(|s| vec![("read", s.read), ("made", s.made), ("recovered", s.recovered)]),
    ),
    (
        lookup("mcpp_sink_events_out_total"),
        CounterReader::Outcomes(|s| {
            vec![
                ("delivered", s.delivered),
                ("absorbed", s.absorbed),
                ("joined", s.joined),
                ("dropped", s.dropped),
                ("replayed", s.replayed),
                ("dead_lettered", s.dead_lettered),
                ("left_behind", s.left_behind),
            ]
        }),
    ),
    (
        lookup("mcpp_sink_events"),
        CounterReader::Outcomes(|s| {
            vec![("in_flight", s.in_flight), ("spooled", s.spooled), ("held", s.held)]
        }),
    ),
    (lookup("mcpp_pipeline_unaccounted_events"), CounterReader::Sink(|s| s.unaccounted() as f64)),
    (lookup("mcpp_sink_late_events_total"), CounterReader::Sink(|s| s.late as f64)),
    (lookup("mcpp_sink_overflow_events_total"), CounterReader::Sink(|s| s.over as f64)),
    (lookup("mcpp_sink_refused_values_total"), CounterReader::Sink(|s| s.refused as f64)),
    (lookup("mcpp_sink_failing"), CounterReader::SinkFailing),
    (lookup("mcpp_sink_requests_total"), CounterReader::Health(|health| health.requests.get() as f64)),
    (lookup("mcpp_sink_retries_total"), CounterReader::Health(|health| health.retries.get() as f64)),
    (lookup("mcpp_sink_sent_bytes_total"), CounterReader::Health(|health| health.bytes.get() as f64)),
    (lookup("mcpp_spool_bytes"), CounterReader::Health(|health| health.spool_bytes.get() as f64)),
    (lookup("mcpp_spool_max_bytes"), CounterReader::Health(|health| health.spool_max.get() as f64)),
    (
        lookup("mcpp_spool_dropped_events_total"),
        CounterReader::Health(|health| health.spool_dropped.get() as f64),
    ),
    (lookup("mcpp_spool_lost_events_total"), CounterReader::Health(|health| health.spool_lost.get() as f64)),
];

/// Returns a snapshot of all internal metrics.
pub fn snapshot(observed: &[ObservedPipeline]) -> MetricsSnapshot {
    // Read each branch once, so that its counters are consistent.
    let branches: Vec<(&str, &str, BranchSnapshot)> = observed
        .iter()
        .flat_map(|one| {
            let all = one.progress.branches.get().into_iter().flatten();
            all.map(|(sink, counters)| (one.pipeline.as_str(), sink.as_str(), counters.snapshot()))
        })
        .collect();
    let accounts: Vec<_> = observed.iter().map(|one| (one, one.progress.to_account())).collect();
    let families = READERS.iter().map(|(metric, read)| {
        let mut series = Vec::new();
        let mut add = |values: &[&str], value: f64| {
            let labels = metric.labels.iter().zip(values).map(|(name, value)| MetricLabel::new(name, value));
            series.push(Series {
                labels: labels.collect(),
                value: MetricValue::Number(value),
                exemplar: None,
            });
        };
        match read {
            CounterReader::Process(read) => add(&[env!("CARGO_PKG_VERSION")], read()),
            CounterReader::Labelled(read) => {
                read().into_iter().for_each(|(kind, value)| add(&[kind], value as f64))
            }
            CounterReader::Total(read) => {
                add(&[], observed.iter().map(|one| read(&one.progress)).sum::<u64>() as f64)
            }
            CounterReader::Pipeline(read) => {
                observed.iter().for_each(|one| add(&[&one.pipeline], read(&one.progress) as f64));
            }
            CounterReader::Sink(read) => {
                for (pipeline, sink, snapshot) in &branches {
                    add(&[pipeline, sink], read(snapshot));
                }
            }
            CounterReader::Outcomes(read) => {
                for (pipeline, sink, snapshot) in &branches {
                    for (outcome, value) in read(snapshot) {
                        add(&[pipeline, sink, outcome], value as f64);
                    }
                }
            }
            CounterReader::Ready => {
                accounts.iter().for_each(|(one, account)| add(&[&one.pipeline], account.is_ready().into()));
            }
            CounterReader::SinkFailing => {
                for (one, account) in &accounts {
                    for (sink, _) in one.progress.sinks.get().into_iter().flatten() {
                        let fault = account.fault_of(&Component::Sink(sink.clone()));
                        add(&[&one.pipeline, sink], fault.is_some().into());
                    }
                }
            }
            CounterReader::Source(read) => {
                for (one, account) in &accounts {
                    for source in one.progress.sources.without_readers() {
                        if let Some(value) = read(&source, account) {
                            add(&[&one.pipeline, source.name()], value as f64);
                        }
                    }
                }
            }
            CounterReader::Health(read) => {
                for one in observed {
                    for (sink, health) in one.progress.sinks.get().into_iter().flatten() {
                        add(&[&one.pipeline, sink], read(health));
                    }
                }
            }
        }
        metric.with_series(series)
    });
    MetricsSnapshot { families: families.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::metrics::{ExpositionFormat, catalog};

    #[test]
    fn exposes_every_catalog_metric_and_escapes_names() {
        let progress = Arc::new(Progress::default());
        let _ = progress.branches.set(vec![("a\"b\n".to_owned(), Arc::default())]);
        let _ = progress.sinks.set(vec![("a\"b\n".to_owned(), Arc::default())]);
        progress.sources.add("in", "kafka").set_lag(Some(3));
        progress.branches.get().unwrap()[0].1.read.add(5);
        let all = snapshot(&[ObservedPipeline { pipeline: "p".to_owned(), progress }]);
        let names: Vec<&str> = all.families.iter().map(|family| &*family.name).collect();
        assert_eq!(names, catalog::INTERNAL.iter().map(|metric| metric.name).collect::<Vec<_>>());
        assert!(all.families.iter().all(|family| !family.series.is_empty()));
        let text = String::from_utf8(ExpositionFormat::Text.encode(&all)).unwrap();
        assert!(
            text.contains("mcpp_sink_events_in_total{pipeline=\"p\",sink=\"a\\\"b\\n\",origin=\"read\"} 5\n"),
            "{text}"
        );
        assert!(text.contains("mcpp_pipeline_unaccounted_events{pipeline=\"p\",sink=\"a\\\"b\\n\"} 5\n"));
        assert!(text.contains("\nmcpp_source_gaps_total "));
    }
}
