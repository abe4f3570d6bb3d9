//! Collects the values of mcpp's [`INTERNAL`] metrics.
//!
//! A branch's counters are read together at a batch boundary, so that they balance in every scrape.

use std::sync::Arc;

use super::catalog::{INTERNAL, MetricInfo, lookup};
use super::{MetricLabel, MetricValue, MetricsSnapshot, Series};
use crate::base::event::time::process_start;
use crate::base::telemetry::account::{Component, Fault};
use crate::base::telemetry::health::SinkHealth;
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

/// A metric, and the function that reads its value.
type Reader<T> = (&'static MetricInfo, fn(&T) -> u64);

const PER_PIPELINE: &[Reader<Progress>] = &[
    (lookup("mcpp_pipeline_read_bytes_total"), |progress| progress.bytes.get()),
    (lookup("mcpp_pipeline_read_records_total"), |progress| progress.records.get()),
    (lookup("mcpp_pipeline_unparsed_records_total"), |progress| progress.unparsed.get()),
    (lookup("mcpp_pipeline_misframed_records_total"), |progress| progress.misframed.get()),
    (lookup("mcpp_pipeline_cut_records_total"), |progress| progress.truncated.get() + progress.split.get()),
    (lookup("mcpp_pipeline_type_misses_total"), |progress| progress.type_misses.get()),
    (lookup("mcpp_pipeline_implausible_times_total"), |progress| progress.implausible_times.get()),
    (lookup("mcpp_pipeline_redacted_total"), |progress| progress.redacted.get()),
    (lookup("mcpp_pipeline_evicted_entries_total"), |progress| progress.evicted.get()),
    (lookup("mcpp_pipeline_panics_total"), |progress| progress.panics.get()),
    (lookup("mcpp_checkpoint_failing"), |progress| progress.checkpoints.failing.get().min(1)),
    (lookup("mcpp_checkpoint_failures_total"), |progress| progress.checkpoints.failures.get()),
];

/// These are summed over all pipelines.
const TOTALS: &[Reader<Progress>] = &[
    (lookup("mcpp_source_gaps_total"), |progress| progress.read.gaps.get()),
    (lookup("mcpp_source_confirmed_gaps_total"), |progress| progress.read.confirmed_gaps.get()),
    (lookup("mcpp_source_gap_bytes_total"), |progress| progress.read.gap_bytes.get()),
    (lookup("mcpp_source_dropped_datagrams_total"), |progress| progress.read.dropped_datagrams.get()),
    (lookup("mcpp_source_rotations_total"), |progress| progress.read.rotations.get()),
    (lookup("mcpp_source_failed_files_total"), |progress| progress.read.failed.get()),
    (lookup("mcpp_source_engine_reconnects_total"), |progress| progress.follow.reconnects.get()),
    (lookup("mcpp_source_reader_changes_total"), |progress| progress.follow.reader_changes.get()),
];

const PER_NETWORK_SINK: &[Reader<SinkHealth>] = &[
    (lookup("mcpp_sink_requests_total"), |health| health.requests.get()),
    (lookup("mcpp_sink_retries_total"), |health| health.retries.get()),
    (lookup("mcpp_sink_sent_bytes_total"), |health| health.bytes.get()),
    (lookup("mcpp_spool_bytes"), |health| health.spool_bytes.get()),
    (lookup("mcpp_spool_max_bytes"), |health| health.spool_max.get()),
    (lookup("mcpp_spool_dropped_events_total"), |health| health.spool_dropped.get()),
    (lookup("mcpp_spool_lost_events_total"), |health| health.spool_lost.get()),
];

/// Returns a snapshot of all internal metrics, in the order of the catalogue.
pub fn snapshot(observed: &[ObservedPipeline]) -> MetricsSnapshot {
    let families = INTERNAL.iter().map(|metric| metric.with_series(Vec::new())).collect();
    let mut scrape = Scrape(MetricsSnapshot { families });
    scrape.add_process();
    for (metric, read) in TOTALS {
        scrape.add(metric, &[], observed.iter().map(|one| read(&one.progress)).sum::<u64>() as f64);
    }
    for one in observed {
        scrape.add_pipeline(&one.pipeline, &one.progress);
    }
    scrape.0
}

/// A snapshot that is being filled.
struct Scrape(MetricsSnapshot);

impl Scrape {
    /// Adds a series. `values` are those of the metric's labels.
    fn add(&mut self, metric: &MetricInfo, values: &[&str], value: f64) {
        let labels = metric.labels.iter().zip(values).map(|(name, value)| MetricLabel::new(name, value));
        let series = Series { labels: labels.collect(), value: MetricValue::Number(value), exemplar: None };
        let family = self.0.families.iter_mut().find(|family| &*family.name == metric.name);
        family.expect("every internal metric has a family").series.push(series);
    }

    fn add_process(&mut self) {
        self.add(const { lookup("mcpp_build_info") }, &[env!("CARGO_PKG_VERSION")], 1.0);
        self.add(const { lookup("mcpp_start_time_seconds") }, &[], process_start() as f64 / 1e9);
        self.add(const { lookup("mcpp_source_http_requests_total") }, &[], RECEIVE.requests.get() as f64);
        self.add(const { lookup("mcpp_source_http_events_total") }, &[], RECEIVE.events.get() as f64);
        self.add(const { lookup("mcpp_source_http_not_json_total") }, &[], RECEIVE.not_json.get() as f64);
        for (reason, count) in [
            ("busy", RECEIVE.busy.get()),
            ("too_large", RECEIVE.too_large.get()),
            ("unauthorized", RECEIVE.unauthorized.get()),
            ("unreadable", RECEIVE.unreadable.get()),
            ("unsure", RECEIVE.unacknowledged.get()),
        ] {
            self.add(const { lookup("mcpp_source_http_refused_requests_total") }, &[reason], count as f64);
        }
    }

    fn add_pipeline(&mut self, pipeline: &str, progress: &Progress) {
        for (metric, read) in PER_PIPELINE {
            self.add(metric, &[pipeline], read(progress) as f64);
        }
        for (sink, counters) in progress.branches.get().into_iter().flatten() {
            // Read each branch once, so that its counters are consistent.
            self.add_branch(pipeline, sink, &counters.snapshot());
        }

        let account = progress.to_account();
        self.add(const { lookup("mcpp_pipeline_ready") }, &[pipeline], account.is_ready().into());
        for source in progress.sources.without_readers() {
            let labels = [pipeline, source.name()];
            let is_failing = account.fault_of(&source.component()).is_some_and(Fault::blocks_readiness);
            self.add(const { lookup("mcpp_source_failing") }, &labels, is_failing.into());
            if let Some(lag) = source.lag() {
                self.add(const { lookup("mcpp_source_lag_records") }, &labels, lag as f64);
            }
        }
        for (sink, health) in progress.sinks.get().into_iter().flatten() {
            let is_failing = account.fault_of(&Component::Sink(sink.clone())).is_some();
            self.add(const { lookup("mcpp_sink_failing") }, &[pipeline, sink], is_failing.into());
            for (metric, read) in PER_NETWORK_SINK {
                self.add(metric, &[pipeline, sink], read(health) as f64);
            }
        }
    }

    fn add_branch(&mut self, pipeline: &str, sink: &str, events: &BranchSnapshot) {
        for (origin, count) in [("read", events.read), ("made", events.made), ("recovered", events.recovered)]
        {
            self.add(const { lookup("mcpp_sink_events_in_total") }, &[pipeline, sink, origin], count as f64);
        }
        for (outcome, count) in [
            ("delivered", events.delivered),
            ("absorbed", events.absorbed),
            ("joined", events.joined),
            ("dropped", events.dropped),
            ("unrouted", events.unrouted),
            ("replayed", events.replayed),
            ("dead_lettered", events.dead_lettered),
            ("left_behind", events.left_behind),
        ] {
            self.add(
                const { lookup("mcpp_sink_events_out_total") },
                &[pipeline, sink, outcome],
                count as f64,
            );
        }
        for (state, count) in
            [("in_flight", events.in_flight), ("spooled", events.spooled), ("held", events.held)]
        {
            self.add(const { lookup("mcpp_sink_events") }, &[pipeline, sink, state], count as f64);
        }

        let labels = [pipeline, sink];
        self.add(const { lookup("mcpp_pipeline_unaccounted_events") }, &labels, events.unaccounted() as f64);
        self.add(const { lookup("mcpp_sink_late_events_total") }, &labels, events.late as f64);
        self.add(const { lookup("mcpp_sink_overflow_events_total") }, &labels, events.over as f64);
        self.add(const { lookup("mcpp_sink_refused_values_total") }, &labels, events.refused as f64);
    }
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
