//! Calls a server's tools from concurrent MCP sessions, and samples its container meanwhile.
//!
//! * Each worker has one session and one call in flight. The calls take turns among the tools.
//! * The clock starts when every worker has tried to open its session, so handshakes do not lower the rate.
//! * No call starts after the duration, unless a tool has had none. Calls in flight finish, so slow ones count too.
//! * After a request without a response, a worker pauses and opens a new session. It gives up if that keeps failing.
//! * Sessions are opened only while the container's run lasts, because its address may then pass to another server.
//! * Every session is closed, also after a stop.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use tokio::sync::{Barrier, watch};
use tokio::time::{Instant, sleep, timeout};

use mcpp::base::event::{Nanos, nanos};
use mcpp::base::metrics::Percentiles;
use mcpp::containers::resource_usage::{Throttling, Usage, UsageSampler};
use mcpp::containers::{Deployment, SharedBackend};
use mcpp::mcp::calls::causes::cause_key;
use mcpp::mcp::calls::counts::{Occurrences, ToolCounts, add_cause};
use mcpp::mcp::client::{McpEndpoint, McpError, McpSession};

/// The wait after a failed request, so that a dead server causes no busy loop.
const PAUSE: Duration = Duration::from_millis(500);

/// Sessions in a row that a worker fails to open before it gives up.
const MAX_FAILED_SESSIONS: u32 = 6;

/// A tool with its arguments.
#[derive(Clone, Debug)]
pub struct ToolCall {
    /// The tool's name.
    pub tool: String,
    /// A JSON object.
    pub arguments: Value,
}

/// The load to apply.
#[derive(Clone, Debug)]
pub struct Load {
    /// The calls to repeat; at least one.
    pub calls: Vec<ToolCall>,
    /// How long new calls start.
    pub duration: Duration,
    /// The number of sessions.
    pub concurrency: u16,
    /// The limit for one call, and for opening a session.
    pub timeout: Duration,
}

/// The results of one [`ToolCall`].
#[derive(Debug, Default)]
pub struct CallResults {
    /// The calls, and the failures with their causes.
    pub counts: ToolCounts,
    /// Failures without a JSON-RPC response: a broken connection, a timeout, an HTTP error.
    pub transport_failures: u64,
    /// JSON-RPC errors.
    pub protocol_failures: u64,
    /// Results with `isError`.
    pub tool_failures: u64,
    /// The durations of the successful calls. Failures are often instant, and would flatter them.
    pub durations: Percentiles,
    total_duration: u128,
}

impl CallResults {
    fn add(&mut self, outcome: Result<Option<String>, McpError>, took: Duration) {
        self.counts.calls += 1;
        let (failures, reason) = match outcome {
            Ok(None) => {
                self.total_duration += took.as_nanos();
                return self.durations.add(nanos(took).unsigned_abs());
            }
            Ok(Some(text)) => (&mut self.tool_failures, text),
            Err(McpError::Rpc { message, .. }) => (&mut self.protocol_failures, message),
            Err(error) => (&mut self.transport_failures, format!("the server {error}")),
        };
        *failures += 1;
        self.counts.failures += 1;
        add_cause(&mut self.counts.causes, cause_key(&reason), Occurrences { count: 1, latest: (0, reason) });
    }

    /// The mean duration of the successful calls.
    pub fn mean(&self) -> Option<Nanos> {
        self.total_duration.checked_div(self.durations.count().into())?.try_into().ok()
    }

    /// The most frequent cause of failures.
    pub fn top_cause(&self) -> Option<&Occurrences> {
        self.counts.causes.values().max_by_key(|cause| cause.count)
    }
}

/// A cluster renews its figures every 15 s or less often, so those of a shorter run would be from before it.
pub const MIN_SAMPLED_IN_CLUSTER: Duration = Duration::from_secs(60);

/// A container's usage during a run, from a sample per second.
#[derive(Debug, Default)]
pub struct UsageSummary {
    /// Memory in bytes at the last sample.
    pub memory: Option<u64>,
    /// The most memory of any sample.
    pub peak_memory: Option<u64>,
    /// The highest percentage of one CPU.
    pub peak_cpu: Option<f64>,
    /// The throttling of all samples.
    pub throttling: Throttling,
    cpu_sum: f64,
    cpu_samples: u32,
}

impl UsageSummary {
    fn add(&mut self, usage: &Usage) {
        (self.memory, self.peak_memory) = (usage.memory, self.peak_memory.max(usage.memory));
        self.throttling.periods += usage.recent_throttling.periods;
        self.throttling.throttled += usage.recent_throttling.throttled;
        if let Some(cpu) = usage.cpu_percent {
            self.peak_cpu = Some(self.peak_cpu.unwrap_or(cpu).max(cpu));
            (self.cpu_sum, self.cpu_samples) = (self.cpu_sum + cpu, self.cpu_samples + 1);
        }
    }

    /// The mean percentage of one CPU.
    pub fn mean_cpu(&self) -> Option<f64> {
        (self.cpu_samples > 0).then(|| self.cpu_sum / f64::from(self.cpu_samples))
    }
}

/// The results of a run.
#[derive(Debug)]
pub struct Measurements {
    /// In the order of [`Load::calls`].
    pub results: Vec<CallResults>,
    /// The time until the last call ended, or until the stop.
    pub elapsed: Duration,
    /// The workers that ended because they could not open a session, and the latest reason.
    pub lost_sessions: Option<(usize, McpError)>,
    /// The container's usage.
    pub usage: UsageSummary,
}

/// Applies the load to a server, until its end or until `stop` is set. Without a `container`, the usage is unknown.
pub async fn run(
    load: &Load,
    endpoint: &McpEndpoint,
    container: Option<(&SharedBackend, &Deployment)>,
    stop: watch::Receiver<bool>,
) -> Measurements {
    let results = RefCell::new(load.calls.iter().map(|_| CallResults::default()).collect());
    let (start, begun) = (Barrier::new(load.concurrency.into()), Cell::new(Instant::now()));
    let run = BenchmarkRun { load, endpoint, container, start, begun, started_calls: Cell::new(0), results };
    let (done, is_done) = watch::channel(false);
    let calling = async {
        let ends = join_all((0..load.concurrency).map(|_| run.work(stop.clone()))).await;
        done.send_replace(true);
        ends
    };
    let sampling = async {
        let is_sampled =
            |(_, one): &(_, &Deployment)| one.replica.is_none() || load.duration >= MIN_SAMPLED_IN_CLUSTER;
        let Some((engine, container)) = container.filter(is_sampled) else { return UsageSummary::default() };
        sample_usage(engine, &container.id, is_done).await
    };
    let (ends, usage) = tokio::join!(calling, sampling);
    let errors = ends.iter().filter_map(|(_, error)| error.as_ref());
    Measurements {
        elapsed: ends.iter().map(|(elapsed, _)| *elapsed).max().unwrap_or_default(),
        lost_sessions: errors.clone().next_back().map(|error| (errors.count(), error.clone())),
        results: run.results.into_inner(),
        usage,
    }
}

/// The state that the workers share.
struct BenchmarkRun<'a> {
    load: &'a Load,
    endpoint: &'a McpEndpoint,
    container: Option<(&'a SharedBackend, &'a Deployment)>,
    start: Barrier,
    begun: Cell<Instant>,
    started_calls: Cell<usize>,
    results: RefCell<Vec<CallResults>>,
}

impl BenchmarkRun<'_> {
    fn is_over(&self) -> bool {
        self.begun.get().elapsed() >= self.load.duration && self.started_calls.get() >= self.load.calls.len()
    }

    /// Runs one worker. Returns when it ended, and the error if its last session did not open.
    async fn work(&self, mut stop: watch::Receiver<bool>) -> (Duration, Option<McpError>) {
        let (mut failed_sessions, mut is_first) = (0, true);
        loop {
            let mut session = McpSession::new(self.endpoint);
            let (is_stopped, error) = tokio::select! {
                ended = self.call_in(&mut session, std::mem::take(&mut is_first)) => (false, ended.err()),
                _ = stop.wait_for(|stop| *stop) => (true, None),
            };
            let elapsed = self.begun.get().elapsed();
            session.close().await;
            failed_sessions = if error.is_some() { failed_sessions + 1 } else { 0 };
            if is_stopped || self.is_over() || failed_sessions == MAX_FAILED_SESSIONS {
                return (elapsed, error);
            }
            sleep(PAUSE).await;
        }
    }

    /// Fails unless the container is still in the run whose endpoint was found.
    async fn check_container(&self) -> Result<(), McpError> {
        let Some((engine, container)) = self.container else { return Ok(()) };
        let mut now = container.clone();
        let reason = match engine.inspect(&mut now, false).await {
            Ok(()) if now.has_processes() && now.running_since() == container.running_since() => {
                return Ok(());
            }
            Ok(()) => "its container has stopped or restarted".to_owned(),
            Err(error) => format!("its container's state is unknown: {error}"),
        };
        Err(McpError::Unreachable(reason))
    }

    /// Opens the session, and makes calls until the run is over or a call gets no response.
    async fn call_in(&self, session: &mut McpSession, is_first: bool) -> Result<(), McpError> {
        let open = async {
            if !is_first {
                self.check_container().await?;
            }
            session.open().await
        };
        let opened = timeout(self.load.timeout, open).await;
        if is_first && self.start.wait().await.is_leader() {
            self.begun.set(Instant::now());
        }
        opened.unwrap_or(Err(McpError::Timeout))?;
        while !self.is_over() {
            let turn = self.started_calls.replace(self.started_calls.get() + 1) % self.load.calls.len();
            let (ToolCall { tool, arguments }, begun) = (&self.load.calls[turn], Instant::now());
            let outcome = timeout(self.load.timeout, session.call_tool(tool, arguments)).await;
            let outcome = outcome.unwrap_or(Err(McpError::Timeout));
            let has_response = matches!(outcome, Ok(_) | Err(McpError::Rpc { .. }));
            self.results.borrow_mut()[turn].add(outcome, begun.elapsed());
            if !has_response {
                break;
            }
        }
        Ok(())
    }
}

/// Samples the container until `done` is set. A run that is shorter than the first sample waits for it.
async fn sample_usage(
    engine: &SharedBackend,
    container: &str,
    mut done: watch::Receiver<bool>,
) -> UsageSummary {
    let (mut sampler, mut summary) = (UsageSampler::default(), UsageSummary::default());
    let mut is_first = true;
    loop {
        let next = async {
            // A cluster answers at once, and an engine takes longer than this.
            tokio::join!(engine.usage(container, Some(&mut sampler)), sleep(PAUSE)).0
        };
        let sample = tokio::select! {
            sample = next => sample,
            _ = done.wait_for(|done| *done), if !is_first => return summary,
        };
        is_first = false;
        match sample {
            // The engine reports zeros for a stopped container.
            Ok(usage) if usage.memory > Some(0) || usage.cpu_percent > Some(0.0) => summary.add(&usage),
            _ => sleep(PAUSE).await,
        }
    }
}
