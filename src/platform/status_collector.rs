//! Collects deployment status, once or periodically: details, resource usage, recent events and health.
//!
//! * A container removed during collection is omitted. One that cannot be inspected keeps its list data.
//! * Usage samples are retained for the sustained-usage window, so repeated collection is more accurate.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use tokio_stream::StreamExt as _;

use crate::event::unix_now;
use crate::event::{Nanos, SECOND, time};

use super::client::{Client, ClientError, Timeouts};
use super::deployment::{ContainerState, Deployment};
use super::health::{Health, HealthInputs, Thresholds, ToolCalls, evaluate, restarts_since};
use super::liveness::Liveness;
use super::probe::{Probe, ProbeError, Prober};
use super::recent_events::RecentEvents;
use super::resource_usage::{Machine, Usage, UsageSample};

/// Containers queried concurrently. Most of the time is spent waiting for a second sample.
const MAX_CONCURRENCY: usize = 256;

/// Timeout for reading past events. The stream stays open if the local clock is ahead of the engine's.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(3);

/// Limits how long one container can delay the collection.
pub const TIMEOUTS: Timeouts = Timeouts { connect: Duration::from_secs(5), read: Duration::from_secs(10) };

/// Clock offsets below this are ignored.
const CLOCK_TOLERANCE: Nanos = 2 * SECOND;

/// The collected status of a deployment.
#[derive(Clone, Debug)]
pub struct DeploymentStatus {
    /// The deployment.
    pub deployment: Deployment,
    /// Resource usage, if it is running and the engine reports it.
    pub usage: Option<Usage>,
    /// Usage relative to its limits.
    pub sample: Option<UsageSample>,
    /// Evaluated health.
    pub health: Health,
    /// Its calls in the tool call window, if its log shows any.
    pub tool_calls: Option<ToolCalls>,
    /// Tool probe result, if probing is enabled and it has a port.
    pub probe: Option<Result<Probe, ProbeError>>,
    /// Duration of the probe, including a failed one.
    pub probe_time: Option<Duration>,
    /// Restarts in the window of [`Thresholds`].
    pub recent_restarts: u32,
    /// Its events in that window; empty if they are unavailable.
    pub events: RecentEvents,
    /// Whether the unanswered probes have reached their threshold.
    pub unresponsive: bool,
    /// Collection time by the engine's clock, in ns since the epoch.
    pub at: Nanos,
}

impl DeploymentStatus {
    /// How long it has been running, in ns.
    pub fn uptime(&self) -> Option<Nanos> {
        self.deployment.running_since().map(|since| self.at.saturating_sub(since).max(0))
    }
}

/// Collects the status of one container engine's deployments.
pub struct StatusCollector {
    client: Client,
    limits: Thresholds,
    machine: Machine,
    /// The engine's clock minus the local clock, in ns.
    clock_offset: Nanos,
    history: HashMap<String, Vec<UsageSample>>,
    /// The prober, and the time for which an answer stays valid.
    prober: Option<(Prober, Duration)>,
    liveness: HashMap<String, Liveness>,
}

impl StatusCollector {
    /// Fetches the host's capacity and clock from the container engine.
    pub async fn start(client: &Client, limits: Thresholds) -> StatusCollector {
        let client = client.clone().with_timeouts(TIMEOUTS);
        let info = client.info().await.unwrap_or_else(|cause| {
            tracing::warn!(%cause, "cannot get host information from the container engine");
            super::SystemInfo::default()
        });
        let theirs = info.time.as_deref().and_then(|text| time::parse_rfc3339(text.as_bytes()));
        let clock = theirs.map(|theirs| theirs.saturating_sub(unix_now())).unwrap_or(0);
        let machine = Machine {
            cpus: info.cpus.and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0),
            memory: info.memory.and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0),
        };
        let clock = if clock.abs() < CLOCK_TOLERANCE { 0 } else { clock };
        StatusCollector {
            client,
            limits,
            machine,
            clock_offset: clock,
            history: HashMap::new(),
            prober: None,
            liveness: HashMap::new(),
        }
    }

    /// Enables probing deployments for their tools. One that answers is probed at most once per `interval`.
    pub fn with_prober(self, prober: Prober, interval: Duration) -> StatusCollector {
        StatusCollector { prober: Some((prober, interval)), ..self }
    }

    /// Capacity of the container engine's host.
    pub fn machine(&self) -> Machine {
        self.machine
    }

    /// The engine's clock minus the local clock, in ns.
    pub fn clock_offset(&self) -> Nanos {
        self.clock_offset
    }

    /// Collects the status of the listed deployments; `sizes` includes writable layer sizes. `tools` resolves to tool
    /// calls by container id, where a missing id means no calls.
    pub async fn collect(
        &mut self,
        listed: Vec<Deployment>,
        sizes: bool,
        tools: impl Future<Output = Option<HashMap<String, ToolCalls>>>,
    ) -> Vec<DeploymentStatus> {
        let now = unix_now().saturating_add(self.clock_offset);
        let since = now.saturating_sub(self.limits.restart_window);
        let liveness = std::mem::take(&mut self.liveness);
        let (recent, collected, tools) = tokio::join!(
            fetch_recent_events(&self.client, since, now),
            inspect_all(self, liveness, listed, sizes),
            tools
        );
        let at = unix_now().saturating_add(self.clock_offset);
        let mut history = HashMap::new();
        let mut statuses = Vec::with_capacity(collected.len());
        for CollectedStatus { deployment, usage, liveness, .. } in collected {
            let mut samples = self.history.remove(&deployment.id).unwrap_or_default();
            samples.retain(|sample| sample.time >= at.saturating_sub(self.limits.sustained));
            let sample = usage.as_ref().map(|usage| UsageSample::new(&deployment, usage, self.machine, at));
            samples.extend(sample);
            let no_events = RecentEvents::default();
            let own = recent.as_ref().map(|all| all.get(&deployment.id).unwrap_or(&no_events));
            let tools = tools.as_ref().map(|all| all.get(&deployment.id).copied().unwrap_or_default());
            // The log of a killed container has no end for its open calls.
            let is_running = deployment.state == ContainerState::Running;
            let tools =
                tools.map(|tools| ToolCalls { running: tools.running.filter(|_| is_running), ..tools });
            let inputs = HealthInputs {
                deployment: &deployment,
                samples: &samples,
                recent: own,
                tools,
                unresponsive: liveness.is_unresponsive(),
                now: at,
            };
            let health = evaluate(&inputs, &self.limits);
            let recent_restarts = restarts_since(&inputs, since);
            history.insert(deployment.id.clone(), samples);
            let (events, unresponsive) = (own.cloned().unwrap_or_default(), liveness.is_unresponsive());
            let probe = liveness.result.clone();
            let probe_time = probe.is_some().then_some(liveness.took);
            self.liveness.insert(deployment.id.clone(), liveness);
            statuses.push(DeploymentStatus {
                deployment,
                usage,
                sample,
                health,
                tool_calls: tools.filter(|tools| tools.calls > 0 || tools.running.is_some()),
                probe,
                probe_time,
                recent_restarts,
                events,
                unresponsive,
                at,
            });
        }
        self.history = history;
        statuses
    }

    /// Whether the container engine was recently asked to end a container's latest run.
    pub async fn is_stop_requested(&self, id: &str) -> bool {
        let now = unix_now().saturating_add(self.clock_offset);
        let recent =
            fetch_recent_events(&self.client, now.saturating_sub(self.limits.restart_window), now).await;
        recent.is_some_and(|all| all.get(id).is_some_and(|events| events.stop_requested))
    }
}

/// Events per container between two times; `None` if the request fails.
async fn fetch_recent_events(
    client: &Client,
    since: Nanos,
    now: Nanos,
) -> Option<HashMap<String, RecentEvents>> {
    let mut all: HashMap<String, RecentEvents> = HashMap::new();
    let read = async {
        let mut events = client.events(Some(since), Some(now)).await?;
        while let Some(event) = events.try_next().await? {
            all.entry(event.id.clone()).or_default().add(&event);
        }
        Ok::<_, ClientError>(())
    };
    match tokio::time::timeout(EVENTS_TIMEOUT, read).await {
        Ok(Err(cause)) => {
            tracing::warn!(%cause, "cannot get recent events from the container engine");
            None
        }
        Ok(Ok(())) | Err(_) => Some(all),
    }
}

/// The data collected for one container.
struct CollectedStatus {
    /// Index in the input list.
    index: usize,
    deployment: Deployment,
    usage: Option<Usage>,
    liveness: Liveness,
}

/// Fetches details and usage concurrently, preserving list order.
async fn inspect_all(
    collector: &StatusCollector,
    mut liveness: HashMap<String, Liveness>,
    listed: Vec<Deployment>,
    sizes: bool,
) -> Vec<CollectedStatus> {
    let limit = Arc::new(Semaphore::new(MAX_CONCURRENCY));
    let mut tasks = JoinSet::new();
    for (index, mut deployment) in listed.into_iter().enumerate() {
        let (client, limit, prober) = (collector.client.clone(), limit.clone(), collector.prober.clone());
        let (thresholds, mut liveness) =
            (collector.limits, liveness.remove(&deployment.id).unwrap_or_default());
        tasks.spawn(async move {
            let _permit = limit.acquire().await.expect("the semaphore is never closed");
            match client.inspect_into(&mut deployment, sizes).await {
                Ok(()) => {}
                Err(ClientError::NotFound { .. }) => return None,
                Err(cause) => {
                    tracing::warn!(deployment = deployment.name, %cause, "cannot inspect the container")
                }
            }
            if !matches!(deployment.state, ContainerState::Running | ContainerState::Paused) {
                return Some(CollectedStatus {
                    index,
                    deployment,
                    usage: None,
                    liveness: Liveness::default(),
                });
            }
            let probe = async {
                if let Some((prober, interval)) = &prober {
                    liveness.check(prober, &deployment, *interval, &thresholds).await;
                }
            };
            let (usage, ()) = tokio::join!(client.usage(&deployment.id), probe);
            let usage = usage.inspect_err(|cause| {
                tracing::info!(deployment = deployment.name, %cause, "cannot get resource usage");
            });
            Some(CollectedStatus { index, usage: usage.ok(), liveness, deployment })
        });
    }
    let mut collected: Vec<CollectedStatus> = tasks.join_all().await.into_iter().flatten().collect();
    collected.sort_by_key(|looked| looked.index);
    collected
}
