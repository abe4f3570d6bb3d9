//! Container resource usage: CPU, memory, network and disk.
//!
//! * Figures are computed like the Docker CLI's, so that both agree.
//! * A figure that the engine does not report is `None`, never estimated.
//!
//! Rootless Docker reports CPU and memory only if cgroup v2 is delegated to the user.

use std::io;
use std::time::{Duration, Instant};

use bollard::models::{ContainerCpuStats, ContainerMemoryStats, ContainerStatsResponse};
use bollard::query_parameters::StatsOptions;
use tokio_stream::StreamExt as _;

use crate::base::event::Nanos;
use crate::base::event::time::parse_rfc3339;

use super::client::{Client, ClientError, EngineProduct};
use super::deployment::Deployment;

/// Delay between two samples if the engine returns only one per request.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// CPU and memory usage at one moment, relative to the limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct UsageSample {
    /// Sample time, in ns since the epoch.
    pub time: Nanos,
    /// Percent of the CPU limit.
    pub cpu: Option<f64>,
    /// Percent of the memory limit.
    pub memory: Option<f64>,
}

impl UsageSample {
    /// Relates `usage` to the deployment's limits, or to the capacity of `machine` if it has none.
    pub fn new(deployment: &Deployment, usage: &Usage, machine: Machine, time: Nanos) -> UsageSample {
        let cpus = cpu_limit(deployment, usage, machine);
        let cpu = usage.cpu_percent.zip(cpus).map(|(percent, cpus)| percent / cpus);
        let limit = memory_limit(deployment, Some(usage), machine);
        let memory = usage.memory.zip(limit).map(|(used, limit)| used as f64 / limit as f64 * 100.0);
        UsageSample { time, cpu, memory }
    }
}

/// Capacity of the container engine's host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// Number of CPUs.
    pub cpus: Option<u32>,
    /// Memory in bytes.
    pub memory: Option<u64>,
}

/// Number of CPUs a deployment may use.
pub fn cpu_limit(deployment: &Deployment, usage: &Usage, machine: Machine) -> Option<f64> {
    let own = deployment.own_cpu_limit();
    own.or_else(|| usage.cpus.or(machine.cpus).map(f64::from)).filter(|cpus| *cpus > 0.0)
}

/// A deployment's memory limit in bytes, or the host's memory if it has none. Never 0.
pub fn memory_limit(deployment: &Deployment, usage: Option<&Usage>, machine: Machine) -> Option<u64> {
    let own = deployment.own_memory_limit();
    let limit = own.or_else(|| usage.and_then(|usage| usage.memory_limit)).or(machine.memory)?;
    // The engine reports "unlimited" as a huge number.
    Some(limit.min(machine.memory.unwrap_or(u64::MAX))).filter(|limit| *limit > 0)
}

/// A snapshot of a container's resource usage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    /// Percent of one CPU: 200 is two fully used CPUs.
    pub cpu_percent: Option<f64>,
    /// Number of online CPUs.
    pub cpus: Option<u32>,
    /// Memory in bytes, excluding inactive page cache.
    pub memory: Option<u64>,
    /// Memory limit in bytes as reported; the host's memory if the container has no limit.
    pub memory_limit: Option<u64>,
    /// Bytes received over all networks.
    pub received: Option<u64>,
    /// Bytes sent over all networks.
    pub sent: Option<u64>,
    /// Bytes read from block devices.
    pub disk_read: Option<u64>,
    /// Bytes written to block devices.
    pub disk_write: Option<u64>,
    /// Processes and threads.
    pub processes: Option<u64>,
    /// CPU throttling since the container started.
    pub throttling: Throttling,
    /// CPU throttling between the two samples.
    pub recent_throttling: Throttling,
}

/// The kernel's counters of a CPU limit. They are 0 without a limit, and in Podman.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttling {
    /// Scheduler periods, normally of 100 ms, in which the container used the CPU.
    pub periods: u64,
    /// Those in which it used up its quota and had to wait.
    pub throttled: u64,
}

impl Throttling {
    fn from_stats(stats: Option<&ContainerCpuStats>) -> Throttling {
        let data = stats.and_then(|stats| stats.throttling_data.clone()).unwrap_or_default();
        Throttling { periods: data.periods.unwrap_or(0), throttled: data.throttled_periods.unwrap_or(0) }
    }

    fn since(self, before: Throttling) -> Throttling {
        let periods = self.periods.saturating_sub(before.periods);
        Throttling { periods, throttled: self.throttled.saturating_sub(before.throttled) }
    }

    /// The percentage of throttled periods; `None` without periods.
    pub fn percent(self) -> Option<f64> {
        (self.periods > 0).then(|| self.throttled.min(self.periods) as f64 / self.periods as f64 * 100.0)
    }
}

impl Usage {
    /// Computes usage from a sample and the previous one, which the engine usually includes.
    fn from_stats(now: &ContainerStatsResponse, before: Option<&ContainerCpuStats>) -> Usage {
        let memory = now.memory_stats.as_ref();
        let networks = now.networks.as_ref();
        let network_total = |read: fn(&bollard::models::ContainerNetworkStats) -> Option<u64>| {
            networks.map(|all| all.values().filter_map(read).fold(0, u64::saturating_add))
        };
        let blocks = now.blkio_stats.as_ref().and_then(|all| all.io_service_bytes_recursive.as_ref());
        let disk_total = |direction: &str| {
            blocks.map(|all| {
                let those = all
                    .iter()
                    .filter(|one| one.op.as_deref().is_some_and(|op| op.eq_ignore_ascii_case(direction)));
                those.filter_map(|one| one.value).fold(0, u64::saturating_add)
            })
        };
        let throttling = Throttling::from_stats(now.cpu_stats.as_ref());
        Usage {
            throttling,
            recent_throttling: throttling.since(Throttling::from_stats(before.or(now.cpu_stats.as_ref()))),
            cpu_percent: cpu_percent(now.cpu_stats.as_ref(), before),
            cpus: now.cpu_stats.as_ref().and_then(online_cpus),
            memory: memory.and_then(used_memory),
            memory_limit: memory.and_then(|memory| memory.limit).filter(|limit| *limit > 0),
            received: network_total(|one| one.rx_bytes),
            sent: network_total(|one| one.tx_bytes),
            disk_read: disk_total("read"),
            disk_write: disk_total("write"),
            processes: now.pids_stats.as_ref().and_then(|pids| pids.current),
        }
    }

    /// Computes usage from two of Podman's samples, received `waited` apart. Podman's system CPU time excludes idle
    /// time, and its CPU count may be missing, so the elapsed time and the machine's CPUs replace them.
    fn from_podman_stats(
        now: &ContainerStatsResponse,
        before: &ContainerStatsResponse,
        waited: Duration,
    ) -> Usage {
        let time = |stats: &ContainerStatsResponse| parse_rfc3339(stats.read.as_ref()?.as_bytes());
        let total =
            |stats: &ContainerStatsResponse| stats.cpu_stats.as_ref()?.cpu_usage.as_ref()?.total_usage;
        let elapsed = time(now).zip(time(before)).map(|(now, before)| now.saturating_sub(before) as f64);
        let elapsed = elapsed.filter(|nanos| *nanos > 0.0).unwrap_or(waited.as_nanos() as f64);
        let used = total(now).zip(total(before)).map(|(now, before)| now.saturating_sub(before) as f64);
        Usage {
            cpu_percent: used.map(|used| used / elapsed * 100.0),
            cpus: None,
            recent_throttling: Throttling::from_stats(now.cpu_stats.as_ref())
                .since(Throttling::from_stats(before.cpu_stats.as_ref())),
            ..Usage::from_stats(now, None)
        }
    }
}

fn online_cpus(stats: &ContainerCpuStats) -> Option<u32> {
    let listed = || {
        let each = stats.cpu_usage.as_ref()?.percpu_usage.as_ref()?;
        u32::try_from(each.len()).ok()
    };
    stats.online_cpus.filter(|count| *count > 0).or_else(listed)
}

/// Like the Docker CLI's `calculateCPUPercentUnix`: the container's share of system CPU time between the samples, times
/// the number of CPUs.
fn cpu_percent(now: Option<&ContainerCpuStats>, before: Option<&ContainerCpuStats>) -> Option<f64> {
    let (now, before) = (now?, before?);
    let total = |stats: &ContainerCpuStats| stats.cpu_usage.as_ref().and_then(|usage| usage.total_usage);
    let used = total(now)? as f64 - total(before)? as f64;
    let system = now.system_cpu_usage? as f64 - before.system_cpu_usage? as f64;
    if used <= 0.0 || system <= 0.0 {
        return Some(0.0);
    }
    Some(used / system * f64::from(online_cpus(now)?) * 100.0)
}

/// Like the Docker CLI's `calculateMemUsageUnixNoCache`: usage minus `total_inactive_file` (cgroup v1) or
/// `inactive_file` (cgroup v2).
fn used_memory(stats: &ContainerMemoryStats) -> Option<u64> {
    let used = stats.usage?;
    let stat = |key: &str| stats.stats.as_ref().and_then(|all| all.get(key)).copied();
    let inactive = ["total_inactive_file", "inactive_file"]
        .iter()
        .find_map(|key| stat(key).filter(|bytes| *bytes < used));
    Some(used - inactive.unwrap_or(0))
}

/// Samples one run of a container repeatedly. A call costs the engine half as much as [`Client::usage`].
#[derive(Default)]
pub struct UsageSampler {
    previous: Option<(ContainerStatsResponse, Instant)>,
}

impl UsageSampler {
    /// The current usage, with the average CPU usage since the previous call. The first call takes a second longer.
    pub async fn sample(&mut self, client: &Client, id: &str) -> Result<Usage, ClientError> {
        let (before, received) = match self.previous.take() {
            Some(previous) => previous,
            None => (client.stats(id, true).await?, Instant::now()),
        };
        tokio::time::sleep(SAMPLE_INTERVAL.saturating_sub(received.elapsed())).await;
        let now = client.stats(id, true).await?;
        let usage = if client.product() == EngineProduct::Podman {
            Usage::from_podman_stats(&now, &before, received.elapsed())
        } else {
            Usage::from_stats(&now, before.cpu_stats.as_ref())
        };
        self.previous = Some((now, Instant::now()));
        Ok(usage)
    }
}

impl Client {
    /// With `one_shot`, Docker takes one sample instead of two.
    async fn stats(&self, id: &str, one_shot: bool) -> Result<ContainerStatsResponse, ClientError> {
        let options = StatsOptions { stream: false, one_shot };
        self.with_bollard(&format!("/containers/{id}/stats"), async move |docker| {
            let sample = docker.stats(id, Some(options)).try_next().await?;
            Ok(sample.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?)
        })
        .await
    }

    /// A running container's current usage. Takes a second or two, because CPU usage needs two samples.
    pub async fn usage(&self, id: &str) -> Result<Usage, ClientError> {
        let first = self.stats(id, false).await?;
        let has_before = |stats: &ContainerStatsResponse| {
            stats.precpu_stats.as_ref().and_then(|cpu| cpu.system_cpu_usage).is_some_and(|time| time > 0)
        };
        let (received, is_podman) = (Instant::now(), self.product() == EngineProduct::Podman);
        if has_before(&first) && !is_podman {
            return Ok(Usage::from_stats(&first, first.precpu_stats.as_ref()));
        }
        // Podman returns a single sample, so take a second one to get a rate.
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let second = self.stats(id, false).await?;
        if is_podman {
            return Ok(Usage::from_podman_stats(&second, &first, received.elapsed()));
        }
        Ok(Usage::from_stats(&second, first.cpu_stats.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::containers::deployment::Details;

    #[test]
    fn usage_is_relative_to_container_limits() {
        let machine = Machine { cpus: Some(4), memory: Some(1000) };
        let usage = Usage { cpu_percent: Some(50.0), cpus: Some(2), memory: Some(100), ..Usage::default() };
        let with = |details| Deployment { details: Some(Box::new(details)), ..Deployment::default() };
        let free = with(Details::default());
        let sample = UsageSample::new(&free, &usage, machine, 0);
        assert_eq!((sample.cpu, sample.memory), (Some(25.0), Some(10.0)));
        let bound =
            with(Details { nano_cpus: Some(500_000_000), memory_limit: Some(200), ..Details::default() });
        let sample = UsageSample::new(&bound, &usage, machine, 0);
        assert_eq!((sample.cpu, sample.memory), (Some(100.0), Some(50.0)));
        let endless = Usage { memory_limit: Some(u64::MAX / 2), ..usage };
        assert_eq!(memory_limit(&free, Some(&endless), machine), Some(1000));
        assert_eq!(memory_limit(&free, None, Machine::default()), None);
    }

    fn sample(json: &str) -> ContainerStatsResponse {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn cpu_percent_is_share_of_system_time() {
        let stats = sample(
            r#"{"read":"2026-11-23T00:04:24.690191222Z","preread":"0001-01-01T00:00:00Z",
            "cpu_stats":{"cpu_usage":{"total_usage":3940097027,"percpu_usage":[1,2]},"system_cpu_usage":27292520000000,"online_cpus":2},
            "precpu_stats":{"cpu_usage":{"total_usage":3438160445},"system_cpu_usage":27290510000000}}"#,
        );
        let usage = Usage::from_stats(&stats, stats.precpu_stats.as_ref());
        let percent = usage.cpu_percent.unwrap();
        assert!((percent - 49.943_938).abs() < 0.001, "{percent}");
        assert_eq!(usage.cpus, Some(2));
        // Without `online_cpus`, count the per-CPU entries.
        let listed = sample(
            r#"{"cpu_stats":{"cpu_usage":{"total_usage":2,"percpu_usage":[1,1,1,1]},"system_cpu_usage":8}}"#,
        );
        let before = sample(r#"{"cpu_stats":{"cpu_usage":{"total_usage":0},"system_cpu_usage":0}}"#);
        assert_eq!(Usage::from_stats(&listed, before.cpu_stats.as_ref()).cpu_percent, Some(100.0));
        // A counter that decreases, as after a restart, yields zero usage.
        assert_eq!(Usage::from_stats(&before, listed.cpu_stats.as_ref()).cpu_percent, Some(0.0));
        assert_eq!(Usage::from_stats(&listed, None).cpu_percent, None);
    }

    #[test]
    fn throttling_is_counted_since_the_start_and_between_samples() {
        let stats = sample(
            r#"{"cpu_stats":{"throttling_data":{"periods":200,"throttled_periods":20}},
            "precpu_stats":{"throttling_data":{"periods":190,"throttled_periods":11}}}"#,
        );
        let shares = |usage: Usage| (usage.throttling.percent(), usage.recent_throttling.percent());
        assert_eq!(shares(Usage::from_stats(&stats, stats.precpu_stats.as_ref())), (Some(10.0), Some(90.0)));
        assert_eq!(shares(Usage::from_stats(&stats, None)), (Some(10.0), None));
    }

    #[test]
    fn memory_excludes_inactive_files() {
        for (stats, used) in [
            (r#""total_inactive_file":100,"inactive_file":7"#, 900),
            (r#""inactive_file":7,"file":1"#, 993),
            (r#""inactive_file":5000"#, 1000),
            ("", 1000),
        ] {
            let stats =
                sample(&format!(r#"{{"memory_stats":{{"usage":1000,"limit":0,"stats":{{{stats}}}}}}}"#));
            let usage = Usage::from_stats(&stats, None);
            assert_eq!((usage.memory, usage.memory_limit), (Some(used), None));
        }
        assert_eq!(Usage::from_stats(&sample("{}"), None), Usage::default());
    }

    #[test]
    fn networks_and_devices_add_up() {
        let stats = sample(
            r#"{"networks":{"a":{"rx_bytes":1,"tx_bytes":2},"b":{"rx_bytes":10,"tx_bytes":20}},"pids_stats":{"current":3},
            "blkio_stats":{"io_service_bytes_recursive":[{"major":8,"minor":0,"op":"Read","value":5},{"op":"write","value":6},
            {"op":"Total","value":11},{"op":"read","value":1}]}}"#,
        );
        let usage = Usage::from_stats(&stats, None);
        assert_eq!((usage.received, usage.sent), (Some(11), Some(22)));
        assert_eq!((usage.disk_read, usage.disk_write, usage.processes), (Some(6), Some(6), Some(3)));
    }

    #[test]
    fn podman_cpu_percent_is_share_of_elapsed_time() {
        // The container is the only load, so it has all of the system's busy time.
        let at = |second: u32, used: u64| {
            let cpu = format!(
                r#"{{"cpu_usage":{{"total_usage":{used}}},"system_cpu_usage":{used},"online_cpus":8}}"#
            );
            sample(&format!(r#"{{"read":"2026-03-01T10:00:0{second}+02:00","cpu_stats":{cpu}}}"#))
        };
        for (second, percent) in [(2, 25.0), (0, 50.0)] {
            let usage = Usage::from_podman_stats(&at(second, 500_000_001), &at(0, 1), SAMPLE_INTERVAL);
            assert_eq!((usage.cpu_percent, usage.cpus), (Some(percent), None));
        }
    }
}
