//! Collects the status of deployments once: details, resource usage and events.
//!
//! A container removed during collection is omitted. One that cannot be inspected keeps its list data. The one-call
//! containers of a template become its stand-in.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::base::event::{DAY, Nanos, SECOND, time, unix_now};
use crate::base::sorting::SharedSort as _;
use crate::mcp::client::ProbeMode;

use super::backend::SharedBackend;
use super::client::{ClientError, Shell, Timeouts};
use super::deployment::Deployment;
use super::events::ContainerEvent;
use super::group::{GroupStatus, managed_groups};
use super::liveness::{Liveness, ProbeFault, ProbeLimits};
use super::mcp_detection::find_stdio_sign;
use super::probe::{Probe, ProbeError, Prober};
use super::recent_events::RecentEvents;
use super::resource_usage::{Machine, Usage, UsageSample};

/// Containers queried concurrently. Most of the time is spent waiting for a second sample.
pub const MAX_CONCURRENCY: usize = 256;

/// Age of the oldest requested event. Old events show whether a container was stopped by request.
pub const EVENT_HISTORY: Nanos = 7 * DAY;

/// Docker retains 256 events, including those of networks and volumes. A shorter history begins at the engine's start.
pub(crate) const FULL_HISTORY: usize = 128;

/// Timeout for reading past events. The stream stays open if the local clock is ahead of the engine's.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(3);

/// Limits how long one container can delay the collection.
const TIMEOUTS: Timeouts = Timeouts { connect: Duration::from_secs(5), read: Duration::from_secs(10) };

/// Clock offsets below this are ignored.
const CLOCK_TOLERANCE: Nanos = 2 * SECOND;

/// Resource usage and probe results of a container's current run.
#[derive(Clone, Debug, Default)]
pub struct RunMeasurements {
    /// The latest usage.
    pub usage: Option<Usage>,
    /// Usage relative to the limits, oldest first.
    pub samples: Vec<UsageSample>,
    /// The probes.
    pub liveness: Liveness,
}

/// The collected status of a deployment.
#[derive(Clone, Debug, Default)]
pub struct DeploymentStatus {
    /// The deployment.
    pub deployment: Deployment,
    /// Resource usage, if it is running and the engine reports it.
    pub usage: Option<Usage>,
    /// Usage relative to its limits.
    pub sample: Option<UsageSample>,
    /// The samples of the sustained-usage window, oldest first. The latest one is included at any age.
    pub samples: Vec<UsageSample>,
    /// Tool probe result, if probing is enabled and it has a port.
    pub probe: Option<Result<Probe, ProbeError>>,
    /// The fault of that probe, if any.
    pub probe_fault: Option<ProbeFault>,
    /// How that probe has asked.
    pub probe_mode: ProbeMode,
    /// See [`Liveness::failed_probes`].
    pub failed_probes: Vec<Range<Nanos>>,
    /// See [`Liveness::passed_at`].
    pub probe_passed_at: Option<Nanos>,
    /// Duration of the probe, including a failed one.
    pub probe_time: Option<Duration>,
    /// Its events of the last [`EVENT_HISTORY`], as far as the engine retains them.
    pub events: RecentEvents,
    /// Start of the first faulty probe, once their number has reached the threshold.
    pub unresponsive_since: Option<Nanos>,
    /// Its group, if it has one whose balancer answers.
    pub group: Option<Arc<GroupStatus>>,
    /// The time of its inspection by the engine's clock, in ns since the epoch. Its state may have changed since.
    pub at: Nanos,
}

impl DeploymentStatus {
    /// Like [`Deployment::has_died_of_memory`], and also tells the kill at the end of a slow stop from the kernel's.
    pub fn has_died_of_memory(&self) -> bool {
        // A shell or a wrapper may end with any code after its server was killed.
        const KILL_TO_EXIT: Nanos = 2 * SECOND;
        let (one, events) = (&self.deployment, &self.events);
        let times =
            events.out_of_memory.zip(events.exits.last()).filter(|_| events.ended && !one.has_processes());
        let follows_kill = times.is_some_and(|(kill, exit)| (exit - kill).abs() <= KILL_TO_EXIT);
        (one.has_died_of_memory() || follows_kill) && !events.stop_requested
    }

    /// Combines the facts about a deployment at the time `at`.
    pub fn new(
        deployment: Deployment,
        RunMeasurements { usage, samples, liveness }: RunMeasurements,
        events: RecentEvents,
        at: Nanos,
    ) -> DeploymentStatus {
        DeploymentStatus {
            sample: samples.last().copied().filter(|_| usage.is_some()),
            probe_time: liveness.result.is_some().then_some(liveness.took),
            probe: liveness.result,
            probe_fault: liveness.fault,
            probe_mode: liveness.mode,
            failed_probes: liveness.failed_probes,
            probe_passed_at: liveness.passed_at,
            unresponsive_since: liveness.unresponsive_since,
            deployment,
            usage,
            samples,
            events,
            group: None,
            at,
        }
    }

    /// How long it has been running, in ns.
    pub fn uptime(&self) -> Option<Nanos> {
        self.deployment.running_since().map(|since| self.at.saturating_sub(since).max(0))
    }
}

/// Collects the status of one backend's deployments.
#[derive(Clone)]
pub struct StatusCollector {
    /// The connection, with short timeouts.
    pub backend: SharedBackend,
    /// Name of the engine's machine.
    pub hostname: Option<String>,
    /// Capacity of the engine's machine.
    pub machine: Machine,
    /// The engine's clock minus the local clock, in ns.
    pub clock_offset: Nanos,
}

impl StatusCollector {
    /// Fetches the host's name, capacity and clock from the container engine.
    pub async fn start(backend: &SharedBackend) -> StatusCollector {
        let backend = backend.clone().with_timeouts(TIMEOUTS);
        let info = backend.info().await.unwrap_or_else(|cause| {
            tracing::warn!(%cause, "cannot get host information from the container engine");
            super::SystemInfo::default()
        });
        let theirs = info.time.as_deref().and_then(|text| time::parse_rfc3339(text.as_bytes()));
        let clock = theirs.map(|theirs| theirs.saturating_sub(unix_now())).unwrap_or(0);
        let machine = Machine {
            cpus: info.cpus.and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0),
            memory: info.memory.and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0),
        };
        let clock_offset = if clock.abs() < CLOCK_TOLERANCE { 0 } else { clock };
        StatusCollector { backend, hostname: info.name, machine, clock_offset }
    }

    /// The time on the engine's clock.
    pub fn now(&self) -> Nanos {
        unix_now().saturating_add(self.clock_offset)
    }

    /// Collects the status of the listed deployments; `sizes` includes writable layer sizes.
    pub async fn collect(
        &self,
        listed: Vec<Deployment>,
        probes: Option<(&Prober, ProbeLimits)>,
        sizes: bool,
    ) -> Vec<DeploymentStatus> {
        let mut events: HashMap<String, RecentEvents> = HashMap::new();
        let history =
            self.read_events(EVENT_HISTORY, |event| events.entry(event.id.clone()).or_default().add(event));
        let names = managed_groups(&listed);
        let groups = join_all(names.iter().map(async |name| self.read_group(name, &mut None).await));
        let measured = stream::iter(listed).map(|one| self.measure(one, probes, sizes));
        let (forgotten_before, groups, measured) =
            tokio::join!(history, groups, measured.buffered(MAX_CONCURRENCY).collect::<Vec<_>>());
        let to_status = |(one, run, at): (Deployment, RunMeasurements, Nanos)| {
            let events = RecentEvents { forgotten_before, ..events.remove(&one.id).unwrap_or_default() };
            let group = groups.iter().flatten().find(|group| one.group() == Some(&group.name)).cloned();
            DeploymentStatus { group, ..DeploymentStatus::new(one, run, events, at) }
        };
        let mut all: Vec<_> = measured.into_iter().flatten().map(to_status).collect();
        // Only stand-ins can repeat a name, and a container keeps its own.
        let containers = all.iter().map(|one| &one.deployment).filter(|one| !one.is_stand_in());
        let mut names: HashSet<String> = containers.map(|one| one.name.clone()).collect();
        all.retain(|one| !one.deployment.is_stand_in() || names.insert(one.deployment.name.clone()));
        all.shared_sort_by(|a, b| a.deployment.name.cmp(&b.deployment.name));
        all
    }

    /// Asks a group's balancer, which may not run.
    pub async fn read_group(&self, name: &str, shell: &mut Option<Shell>) -> Option<Arc<GroupStatus>> {
        let status =
            tokio::time::timeout(TIMEOUTS.read, GroupStatus::read_again(self.backend.engine()?, name, shell))
                .await
                .ok()?;
        status.inspect_err(|cause| tracing::info!(%cause, "cannot get a group's status")).ok().map(Arc::new)
    }

    async fn measure(
        &self,
        listed: Deployment,
        probes: Option<(&Prober, ProbeLimits)>,
        sizes: bool,
    ) -> Option<(Deployment, RunMeasurements, Nanos)> {
        let (one, mut run) = (self.inspect(listed, sizes).await?, RunMeasurements::default());
        let at = self.now();
        if !one.has_processes() || one.is_stand_in() {
            return Some((one, run, at));
        }
        let probe = async {
            if let Some((prober, limits)) = probes {
                run.liveness.check(prober, &one, limits, self.now()).await;
            }
        };
        let (usage, ()) = tokio::join!(self.backend.usage(&one.id, None), probe);
        run.usage = usage
            .inspect_err(|cause| tracing::info!(deployment = one.name, %cause, "cannot get resource usage"))
            .ok();
        run.samples
            .extend(run.usage.as_ref().map(|usage| UsageSample::new(&one, usage, self.machine, self.now())));
        Some((one, run, at))
    }

    /// Adds the details to a listed container, if possible. Returns `None` if it has been removed, and for a one-call
    /// container its stand-in.
    pub async fn inspect(&self, mut listed: Deployment, size: bool) -> Option<Deployment> {
        if listed.is_stand_in() {
            return Some(listed);
        }
        match self.backend.inspect(&mut listed, size).await {
            Ok(()) => {}
            Err(ClientError::NotFound { .. }) => return listed.to_stand_in(),
            Err(cause) => tracing::warn!(deployment = listed.name, %cause, "cannot inspect the container"),
        }
        if let Some(client) = self.backend.engine().filter(|_| listed.may_lack_stdin()) {
            let sign = find_stdio_sign(client, &listed).await;
            listed.details.iter_mut().for_each(|details| details.stdio_sign = sign);
        }
        Some(listed.to_stand_in().unwrap_or(listed))
    }

    /// Passes the engine's events of the last `period` to `add`, oldest first. A failure is logged. Returns
    /// [`RecentEvents::forgotten_before`].
    pub async fn read_events(&self, period: Nanos, mut add: impl FnMut(&ContainerEvent)) -> Option<Nanos> {
        let (mut oldest, mut count) = (None, 0);
        let read = async {
            let now = self.now();
            let mut events = self.backend.events(Some(now.saturating_sub(period)), Some(now)).await?;
            while let Some(event) = events.try_next().await? {
                oldest = oldest.or(event.time);
                count += 1;
                add(&event);
            }
            Ok::<_, ClientError>(())
        };
        if let Ok(Err(cause)) = tokio::time::timeout(EVENTS_TIMEOUT, read).await {
            tracing::warn!(%cause, "cannot get recent events from the container engine");
        }
        oldest.filter(|_| count >= FULL_HISTORY)
    }
}
