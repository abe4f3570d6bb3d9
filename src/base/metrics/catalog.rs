//! The catalogue of all metrics that mcpp exposes. HELP texts and `docs/tables/metrics.md` are generated from it.
//!
//! * Metrics are built from their entries ([`lookup`]); a missing entry is a compile error.
//! * Names follow Prometheus conventions: counters end in `_total`, and the unit is a suffix.

use super::{MetricFamily, MetricType, Series, unit_of};

/// Static metadata of a metric.
#[derive(Debug, PartialEq, Eq)]
pub struct MetricInfo {
    /// The metric name.
    pub name: &'static str,
    /// The metric type.
    pub kind: MetricType,
    /// Labels that its series may have.
    pub labels: &'static [&'static str],
    /// The HELP text.
    pub help: &'static str,
    /// The suggested alert condition; empty if there is none.
    pub alert: &'static str,
}

const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> MetricInfo {
    MetricInfo { name, kind: MetricType::Gauge, labels, help, alert: "" }
}

const fn counter(name: &'static str, labels: &'static [&'static str], help: &'static str) -> MetricInfo {
    MetricInfo { name, kind: MetricType::Counter, labels, help, alert: "" }
}

const fn histogram(name: &'static str, labels: &'static [&'static str], help: &'static str) -> MetricInfo {
    MetricInfo { name, kind: MetricType::Histogram, labels, help, alert: "" }
}

impl MetricInfo {
    const fn alert(mut self, when: &'static str) -> MetricInfo {
        self.alert = when;
        self
    }

    /// Builds a metric family from this entry and `series`.
    pub fn with_series(&self, series: Vec<Series>) -> MetricFamily {
        let MetricInfo { name, kind, help, .. } = *self;
        MetricFamily { name: name.into(), help: help.into(), unit: unit_of(name), kind, series }
    }
}

const DEPLOYMENT: &[&str] = &["deployment"];
const TOOL: &[&str] = &["deployment", "template", "tool"];
const CLIENT: &[&str] = &["deployment", "template", "client"];
const METHOD: &[&str] = &["deployment", "template", "method"];
const PIPELINE: &[&str] = &["pipeline"];
const SOURCE: &[&str] = &["pipeline", "source"];
const SINK: &[&str] = &["pipeline", "sink"];

/// Metrics of the machine, from `mcpp metrics` with a local container engine.
pub const HOST: &[MetricInfo] = &[
    gauge("mcp_host_cpus", &[], "Number of CPUs."),
    counter("mcp_host_cpu_seconds_total", &[], "Time that all CPUs together were busy.")
        .alert("a rate above 90 % of mcp_host_cpus"),
    gauge("mcp_host_memory_bytes", &[], "Total memory."),
    gauge("mcp_host_memory_available_bytes", &[], "Memory that programs can get without swapping.")
        .alert("below 10 % of mcp_host_memory_bytes"),
    gauge(
        "mcp_host_disk_bytes",
        &["mountpoint"],
        "Size of the root file system, and of those with container logs.",
    ),
    gauge(
        "mcp_host_disk_free_bytes",
        &["mountpoint"],
        "Space on them that unprivileged users can still fill.",
    )
    .alert("below 10 % of mcp_host_disk_bytes"),
];

/// Container metrics of `mcpp metrics`, in output order.
pub const CONTAINERS: &[MetricInfo] = &[
    gauge(
        "mcpp_engine_up",
        &[],
        "1 if the container engine is reachable; otherwise no container data is available. Only \
         with `--serve`.",
    )
    .alert("0: the container engine is unreachable or denies access"),
    gauge(
        "mcp_deployment_status",
        &["deployment", "template"],
        "Deployment health: 1 healthy, 0.5 warning, 0 critical, -1 unknown.",
    )
    .alert("0: `mcpp status NAME` shows why"),
    gauge("mcp_deployment_uptime_seconds", DEPLOYMENT, "Time since the container started."),
    gauge("mcp_deployment_memory_bytes", DEPLOYMENT, "Memory in use, excluding inactive file cache.")
        .alert("above 80 % of mcp_deployment_memory_limit_bytes"),
    gauge(
        "mcp_deployment_memory_limit_bytes",
        DEPLOYMENT,
        "Memory limit, or the host's memory if there is no limit.",
    ),
    gauge("mcp_deployment_cpu_percent", DEPLOYMENT, "CPU usage; 100 is one core."),
    counter("mcp_deployment_restarts_total", DEPLOYMENT, "Restarts triggered by the restart policy.")
        .alert("increasing"),
    gauge(
        "mcp_deployment_out_of_memory",
        DEPLOYMENT,
        "1 if an OOM kill has ended the container, otherwise 0.",
    )
    .alert("1"),
    counter(
        "mcp_deployment_network_receive_bytes_total",
        DEPLOYMENT,
        "Bytes received on all networks since the container started.",
    ),
    counter(
        "mcp_deployment_network_transmit_bytes_total",
        DEPLOYMENT,
        "Bytes sent on all networks since the container started.",
    ),
    counter(
        "mcp_deployment_disk_read_bytes_total",
        DEPLOYMENT,
        "Bytes read from block devices since the container started.",
    ),
    counter(
        "mcp_deployment_disk_written_bytes_total",
        DEPLOYMENT,
        "Bytes written to block devices since the container started.",
    ),
    gauge(
        "mcp_deployment_disk_bytes",
        DEPLOYMENT,
        "Size of the container's writable layer. Omitted with `--serve` because it is slow to compute.",
    ),
    gauge("mcp_deployment_tools", DEPLOYMENT, "Number of tools offered. A server with sessions needs `--probe`."),
    gauge(
        "mcp_deployment_probe_seconds",
        DEPLOYMENT,
        "Time taken to answer the probe, or to fail.",
    ),
    gauge(
        "mcp_deployment_probe_success",
        DEPLOYMENT,
        "1 if the server passed its probe, and 0 if it failed it. With `--probe`, 1 only if it listed its tools.",
    )
    .alert("0: `mcpp tools NAME` shows why"),
];

/// Tool call metrics of the `metrics` stage.
pub const TOOLS: &[MetricInfo] = &[
    counter("mcp_tool_calls_total", TOOL, "Number of tool calls."),
    counter("mcp_tool_errors_total", TOOL, "Number of failed tool calls.")
        .alert("rate above 10 % of the rate of mcp_tool_calls_total"),
    counter(
        "mcp_tool_caller_errors_total",
        TOOL,
        "Number of failed tool calls that their callers have caused.",
    ),
    histogram("mcp_tool_duration_seconds", TOOL, "Duration of tool calls."),
    gauge("mcp_tool_calls_in_flight", TOOL, "Tool calls that have started but not finished."),
    gauge(
        "mcp_tool_oldest_call_start_time_seconds",
        TOOL,
        "Start time of the oldest in-flight call, in seconds since the epoch.",
    )
    .alert("far in the past: a call is hanging"),
    gauge(
        "mcpp_extract_coverage",
        &["deployment", "signal"],
        "1 if the deployment's logs provide this tool call signal (`calls`, `errors`, \
         `duration`); 0 if it is missing or incomplete.",
    )
    .alert("drops from 1 and stays 0: `mcpp doctor` shows why"),
    counter(
        "mcpp_metrics_overflow_total",
        &["metric"],
        "Values counted in the `__other__` series because the metric reached its cardinality limit.",
    )
    .alert("increasing: a label has too many values"),
    counter("mcpp_metrics_refused_total", &["metric"], "Values rejected as non-numeric or negative."),
];

/// Metrics of the `metrics` stage that need `mcpp wrap` or `mcpp proxy`.
pub const RELAYS: &[MetricInfo] = &[
    counter("mcp_client_calls_total", CLIENT, "Tool calls by the name that the client gives itself."),
    counter("mcp_client_errors_total", CLIENT, "Failed tool calls by client."),
    counter("mcp_requests_total", METHOD, "Requests other than tool calls."),
    counter("mcp_request_errors_total", METHOD, "Failed requests other than tool calls.")
        .alert("increasing for `initialize` or `tools/list`: `mcpp analyze` shows why"),
    histogram("mcp_request_duration_seconds", METHOD, "Duration of requests other than tool calls."),
    counter("mcp_tool_result_bytes_total", TOOL, "Bytes in the responses to successful tool calls."),
    gauge(
        "mcp_tool_list_bytes",
        &["deployment", "template"],
        "Bytes in the tools' definitions of the latest list.",
    ),
    gauge("mcp_sessions_open", &["deployment", "template"], "Sessions that are open at a proxy."),
];

/// mcpp's internal metrics, served at the `api:` address.
pub const INTERNAL: &[MetricInfo] = &[
    gauge("mcpp_build_info", &["version"], "Always 1; the label contains the version."),
    gauge("mcpp_start_time_seconds", &[], "Process start time, in seconds since the epoch.")
        .alert("changes often: mcpp is restarting repeatedly"),
    counter("mcpp_pipeline_read_bytes_total", PIPELINE, "Uncompressed bytes read from sources.")
        .alert("flat although containers are logging"),
    counter("mcpp_pipeline_read_records_total", PIPELINE, "Physical records (lines or line fragments) read."),
    counter(
        "mcpp_pipeline_unparsed_records_total",
        PIPELINE,
        "Records kept as text because no log format matched.",
    ),
    counter(
        "mcpp_pipeline_misframed_records_total",
        PIPELINE,
        "Lines that do not match the source's framing, kept as text.",
    )
    .alert("increasing: a log file is corrupt or has an unexpected format"),
    counter("mcpp_pipeline_cut_records_total", PIPELINE, "Records cut at the maximum record size."),
    counter(
        "mcpp_pipeline_type_misses_total",
        PIPELINE,
        "Values omitted because they do not match their field's type.",
    ),
    counter(
        "mcpp_pipeline_implausible_times_total",
        PIPELINE,
        "Timestamps replaced by the container engine's time because they differ from it by over a day.",
    ),
    counter("mcpp_pipeline_redacted_total", PIPELINE, "Matches masked by `redact`."),
    counter(
        "mcpp_pipeline_evicted_entries_total",
        PIPELINE,
        "Entries evicted from a stage's state because it was full.",
    )
    .alert("increasing: joining, correlation or rate limits are using incomplete state"),
    counter(
        "mcpp_pipeline_panics_total",
        PIPELINE,
        "Batches reprocessed after a panic in mcpp; the record that caused it becomes a dead letter.",
    )
    .alert("above 0: report a bug"),
    gauge(
        "mcpp_pipeline_ready",
        PIPELINE,
        "1 while every source and sink shows progress or idleness, as in `/readyz`.",
    )
    .alert("0 for a few minutes: `/readyz` has the reasons"),
    gauge("mcpp_checkpoint_failing", PIPELINE, "1 while the checkpoint cannot be written.").alert(
        "1 for a few minutes: the values of `metrics` stages stand still, and a restart resends all events since the last checkpoint",
    ),
    counter("mcpp_checkpoint_failures_total", PIPELINE, "Failed writes of the checkpoint or its journal."),
    gauge("mcpp_source_failing", SOURCE, "1 while the source does not read.").alert("1 for a few minutes"),
    gauge(
        "mcpp_source_lag_records",
        SOURCE,
        "Unread records in the partitions of a `kafka` source. Absent while the brokers do not answer.",
    )
    .alert("growing: the topic's retention may delete unread records"),
    counter(
        "mcpp_source_gaps_total",
        &[],
        "Gaps caused by logs being rotated or removed before they were read.",
    ),
    counter("mcpp_source_confirmed_gaps_total", &[], "The gaps in which records are known to be missing.")
        .alert("increasing: logs rotate faster than they are read, or mcpp was down for too long"),
    counter("mcpp_source_gap_bytes_total", &[], "Bytes known to be lost in gaps."),
    counter(
        "mcpp_source_dropped_datagrams_total",
        &[],
        "Syslog messages that the kernel dropped before mcpp read them.",
    ),
    counter(
        "mcpp_source_rotations_total",
        &[],
        "Log files that were renamed and drained before their successor.",
    ),
    counter("mcpp_source_failed_files_total", &[], "Files and containers that could not be read completely.")
        .alert("increasing: see mcpp's log for details"),
    counter("mcpp_source_engine_reconnects_total", &[], "Reconnections to the container engine."),
    counter(
        "mcpp_source_reader_changes_total",
        &[],
        "Containers whose reader switched between the container engine's API and the log file. With \
         Podman's API, a switch may duplicate up to one second of logs.",
    ),
    counter(
        "mcpp_source_http_requests_total",
        &[],
        "Requests received by `http` and `otlp` sources, and messages received by `forward`, `syslog` and `beats` sources.",
    ),
    counter(
        "mcpp_source_http_events_total",
        &[],
        "Events in requests accepted with status 200, and in the messages of `forward`, `syslog` and `beats` sources.",
    ),
    counter(
        "mcpp_source_http_not_json_total",
        &[],
        "Lines declared as JSON that failed to parse, kept as text.",
    ),
    counter(
        "mcpp_source_http_refused_requests_total",
        &["reason"],
        "Rejected requests, and connections that `forward`, `syslog` or `beats` has closed: \
         `busy` (429; `otlp`: 503), `too_large` (413), `unauthorized` (401), \
         `unreadable` (400, 408, 415), `unsure` (503: not all events were acknowledged).",
    )
    .alert(
        "reason=\"unauthorized\" increasing: a token is missing or wrong; reason=\"busy\" increasing: \
         sinks are slower than senders",
    ),
    counter(
        "mcpp_sink_events_in_total",
        &["pipeline", "sink", "origin"],
        "Events that entered a sink's branch: `read` from sources, `made` by stages, `recovered` from \
         its spool at startup.",
    ),
    counter(
        "mcpp_sink_events_out_total",
        &["pipeline", "sink", "outcome"],
        "Events that left a sink's branch: `delivered`, `absorbed` into aggregates, `joined` to others, \
         `dropped` by a filter or a full spool with `drop_oldest`, `unrouted` (not taken by its `when` or `otherwise`), `replayed` (delivered before the last \
         restart), `dead_lettered`, `left_behind` for the partition's next reader.",
    )
    .alert("outcome=\"dead_lettered\" increasing: `mcpp dlq list` shows why"),
    gauge(
        "mcpp_sink_events",
        &["pipeline", "sink", "state"],
        "Pending events: `in_flight` to the destination, `spooled` on disk, \
         `held` by a stage.",
    )
    .alert("state=\"in_flight\" stays high while nothing is delivered"),
    gauge(
        "mcpp_pipeline_unaccounted_events",
        SINK,
        "Unaccounted events: in - out - pending. Any value other than 0 is a bug in mcpp.",
    )
    .alert("not 0: report a bug"),
    counter(
        "mcpp_sink_late_events_total",
        SINK,
        "Events that arrived after their `aggregate` window had closed.",
    ),
    counter(
        "mcpp_sink_overflow_events_total",
        SINK,
        "Events counted in the `__other__` group because `aggregate` reached its group limit.",
    )
    .alert("increasing: a `by` field has too many values"),
    counter(
        "mcpp_sink_refused_values_total",
        SINK,
        "Values rejected by `aggregate`: not numeric where a number is required, or with an invalid time.",
    ),
    gauge(
        "mcpp_sink_failing",
        SINK,
        "1 while the destination, or one group of its events, fails, stalls or rejects everything.",
    )
    .alert("1 for longer than the spool can buffer"),
    counter("mcpp_sink_requests_total", SINK, "Requests that received a response or failed."),
    counter("mcpp_sink_retries_total", SINK, "Requests retried in full or in part."),
    counter(
        "mcpp_sink_sent_bytes_total",
        SINK,
        "Request body bytes received by destinations, after compression.",
    ),
    gauge("mcpp_spool_bytes", SINK, "Disk space used by a sink's spool.").alert(
        "above 80 % of mcpp_spool_max_bytes: sources will block, or the oldest events will be dropped",
    ),
    gauge("mcpp_spool_max_bytes", SINK, "Size limit of a sink's spool; 0 without a spool."),
    counter(
        "mcpp_spool_dropped_events_total",
        SINK,
        "Events dropped by a full spool with `when_full: drop_oldest`.",
    )
    .alert("increasing"),
    counter("mcpp_spool_lost_events_total", SINK, "Events lost in corrupt spool entries.")
        .alert("above 0: check the disk"),
];

/// Returns a metric's entry. Call it in a `const { }` block, so that an unknown name is a compile error.
pub const fn lookup(name: &str) -> &'static MetricInfo {
    let (lists, mut list) = ([CONTAINERS, HOST, TOOLS, RELAYS, INTERNAL], 0);
    while list < lists.len() {
        let mut at = 0;
        while at < lists[list].len() {
            if lists[list][at].name.eq_ignore_ascii_case(name) {
                return &lists[list][at];
            }
            at += 1;
        }
        list += 1;
    }
    panic!("this metric is not in the catalogue")
}
