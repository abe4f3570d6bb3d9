//! `mcpp metrics --serve`: a Prometheus exporter.
//!
//! * Containers are polled every few seconds, independently of scrapes, because a poll can exceed a scrape timeout.
//! * Tool calls are counted from process start, like in any exporter, so a scraper sees a reset rather than a jump.
//!   Health also covers the calls before the start.
//! * An unreachable container engine is retried and reported by `mcpp_engine_up`. Meanwhile call counts remain and
//!   container metrics are absent.

use std::convert::Infallible;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::super::deployments::log_pipeline::LogPipeline;
use super::super::deployments::recent_calls::{CallPipeline, CallWatcher, RecentCalls};
use super::super::run_report::report;
use super::super::{CommandError, CommandResult, FAILED, deployments, fail, print_notice};
use super::known_tools::{EarlierLogs, KnownTools};
use super::{MetricsArgs, containers, sinks};
use crate::config::units;
use crate::event::{BoxFuture, unix_now};
use crate::metrics::catalog::lookup;
use crate::metrics::{MetricValue, MetricsSnapshot, Series};
use crate::output::metric_sink::MetricSink;
use crate::output::{AnySink, SendError};
use crate::platform::Client;
use crate::platform::client::Timeouts;
use crate::platform::health::Thresholds;
use crate::platform::select::ResolvedSelection;
use crate::platform::status_collector::StatusCollector;
use crate::telemetry::error_chain;

/// Interval between container polls.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Timeouts after which the container engine counts as unreachable.
const TIMEOUTS: Timeouts = Timeouts { connect: Duration::from_secs(5), read: Duration::from_secs(10) };

/// Parses a listen address: an IP address or host name with a port, or a port alone.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    const HINT: &str = "use an address like 0.0.0.0:8000";
    if let Some(address) = units::parse_listen(text) {
        return Ok(address);
    }
    let has_host_and_port =
        text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if !has_host_and_port {
        return Err(format!("expected a host and port; {HINT}"));
    }
    let all = text.to_socket_addrs().map_err(|cause| format!("{cause}; {HINT}"))?;
    let all: Vec<SocketAddr> = all.collect();
    // Prefer IPv4: clients that use the name try both families, and literal addresses are mostly IPv4.
    let first = all.iter().find(|address| address.is_ipv4()).or(all.first());
    first.copied().ok_or_else(|| format!("this host has no address; {HINT}"))
}

/// Serves until a signal arrives or the pipeline fails.
pub(super) async fn run(args: &MetricsArgs, listen: SocketAddr) -> CommandResult {
    let now = unix_now();
    let since = args.start_time()?.unwrap_or(now);
    let client = args.engine.connect().await?.with_timeouts(TIMEOUTS);
    let selection = args.to_selection();
    let (choice, chosen) = deployments::select_by(&client, &selection).await?;
    let mut source = args.to_source(choice.to_targets(), Some(since));
    source.insert("all".to_owned(), json!(selection.all));
    source.insert("labels".to_owned(), json!(args.label));
    source.insert("projects".to_owned(), json!(args.project));
    let window = Thresholds::default().tool_window;
    let recent_calls = RecentCalls::new(window);
    let collector = args.start_collector(&client).await?;
    let mut page = None;
    let replace = |_: &str, sink| match sink {
        AnySink::Metrics(sink) => {
            let own = page.insert(Arc::new(ExporterPage { sink, listen, state: Mutex::default() }));
            AnySink::Metrics(Box::new(own.clone()))
        }
        _ => recent_calls.sink(),
    };
    let mut reader = LogPipeline::start("metrics", source, &sinks(Some(listen)), replace, false)?;
    let page = page.ok_or(CommandError::reported(FAILED))?;
    let calls = CallWatcher::new(CallPipeline::read(&args.engine, &chosen, window), recent_calls);
    let earlier = EarlierLogs::read(args, &chosen)?;
    let ended = tokio::select! {
        ended = reader.wait() => ended,
        never = poll_containers(&client, collector, &choice, calls, earlier, &page) => match never {},
    };
    match ended {
        Some(Ok(outcome)) => Ok(report(&outcome).min(FAILED)),
        Some(Err(error)) => Err(fail(&error_chain(&error))),
        None => Err(CommandError::reported(FAILED)),
    }
}

/// Polls the containers forever.
async fn poll_containers(
    client: &Client,
    mut collector: StatusCollector,
    choice: &ResolvedSelection,
    mut calls: CallWatcher,
    mut earlier: EarlierLogs,
    page: &ExporterPage,
) -> Infallible {
    earlier.wait().await;
    let mut is_unreachable = false;
    loop {
        let begun = Instant::now();
        let seen = match client.containers(false).await {
            Ok(all) => {
                is_unreachable = false;
                let chosen = deployments::filter_selected(all, choice);
                let statuses = collector.collect(chosen, false, calls.in_window()).await;
                page.update(|shown| shown.known = earlier.known_tools(&statuses));
                Some(containers::snapshot(&statuses, collector.machine()))
            }
            Err(error) => {
                if !std::mem::replace(&mut is_unreachable, true) {
                    print_notice(&format!("{error}; waiting for it"));
                }
                None
            }
        };
        page.update(|shown| shown.containers = Some(with_engine_up(seen)));
        sleep_until(begun + POLL_INTERVAL).await;
    }
}

/// Adds `mcpp_engine_up` to the container metrics, which are `None` if the container engine is unreachable.
fn with_engine_up(snapshot: Option<MetricsSnapshot>) -> MetricsSnapshot {
    let up = MetricValue::Number(f64::from(u8::from(snapshot.is_some())));
    let series = vec![Series { labels: Vec::new(), value: up, exemplar: None }];
    let mut all = snapshot.unwrap_or_default();
    all.families.insert(0, const { lookup("mcpp_engine_up") }.with_series(series));
    all
}

/// Wraps the `prometheus` sink to publish container metrics along with tool metrics.
struct ExporterPage {
    sink: Box<dyn MetricSink>,
    listen: SocketAddr,
    state: Mutex<ExportedState>,
}

#[derive(Default)]
struct ExportedState {
    /// `None` until the first poll; no metrics are published before that.
    containers: Option<MetricsSnapshot>,
    tools: Arc<MetricsSnapshot>,
    known: KnownTools,
}

impl ExporterPage {
    fn update(&self, change: impl FnOnce(&mut ExportedState)) {
        // Keep the lock while publishing, so that an older snapshot cannot replace a newer one.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut state);
        if let Some(containers) = &state.containers {
            let mut all = containers.clone();
            all.families.extend(state.known.complete(&state.tools).families);
            self.sink.publish(Arc::new(all));
        }
    }
}

impl MetricSink for Arc<ExporterPage> {
    fn open(&self) -> Result<(), SendError> {
        self.sink.open()?;
        eprintln!("mcpp: metrics are at http://{}/metrics", self.listen);
        Ok(())
    }

    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        self.update(|shown| shown.tools = metrics);
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        self.sink.close()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_accepts_ip_host_name_or_port() {
        for (text, expected) in [
            ("0.0.0.0:8000", "0.0.0.0:8000"),
            (":8000", "0.0.0.0:8000"),
            ("8000", "0.0.0.0:8000"),
            ("localhost:18099", "127.0.0.1:18099"),
            ("[::1]:8000", "[::1]:8000"),
        ] {
            assert_eq!(parse_address(text).unwrap().to_string(), expected, "{text}");
        }
        for text in ["", ":", "localhost", "127.0.0.1", "70000", ":x", "a:70000"] {
            assert!(parse_address(text).unwrap_err().contains("like 0.0.0.0:8000"), "{text}");
        }
    }
}
