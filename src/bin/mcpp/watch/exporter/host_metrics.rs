//! The CPU, memory and disks of the machine on which mcpp runs. A value that cannot be read is omitted.

use std::fs;
use std::path::Path;

use crate::watch::health::DeploymentHealth;
use crate::watch::polls::log_disk::file_system;
use mcpp::base::metrics::catalog::{MetricInfo, lookup};
use mcpp::base::metrics::{MetricFamily, MetricLabel, MetricValue, Series};
use mcpp::base::sorting::IntoMap as _;

/// `USER_HZ`, the unit of `/proc/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Measures the machine, whose engine runs these deployments. Other systems than Linux run them in a virtual machine.
pub fn measure(deployments: &[DeploymentHealth]) -> Vec<MetricFamily> {
    if !cfg!(target_os = "linux") {
        return Vec::new();
    }
    let [stat, meminfo] =
        ["/proc/stat", "/proc/meminfo"].map(|path| fs::read_to_string(path).unwrap_or_default());
    let logs = deployments.iter().filter_map(|one| one.deployment.details.as_ref()?.log_path.as_ref());
    let disks = logs.map(Path::new).chain([Path::new("/")]).filter_map(file_system).into_map();
    let series = |labels, value| Series { labels, value: MetricValue::Number(value), exemplar: None };
    let single = |metric: &MetricInfo, value: Option<f64>| {
        metric.with_series(Vec::from_iter(value.map(|value| series(Vec::new(), value))))
    };
    let per_disk = |metric: &MetricInfo, blocks: fn(&rustix::fs::StatVfs) -> u64| {
        let all = disks.iter().map(|(mount, disk)| {
            series(vec![MetricLabel::new("mountpoint", mount)], blocks(disk) as f64 * disk.f_frsize as f64)
        });
        metric.with_series(all.collect())
    };
    let (cpus, busy) = cpu_use(&stat).unzip();
    let bytes = |key| Some(numbers(&meminfo, key).next()? * 1024.0);
    vec![
        single(const { lookup("mcp_host_cpus") }, cpus),
        single(const { lookup("mcp_host_cpu_seconds_total") }, busy),
        single(const { lookup("mcp_host_memory_bytes") }, bytes("MemTotal:")),
        single(const { lookup("mcp_host_memory_available_bytes") }, bytes("MemAvailable:")),
        per_disk(const { lookup("mcp_host_disk_bytes") }, |disk| disk.f_blocks),
        per_disk(const { lookup("mcp_host_disk_free_bytes") }, |disk| disk.f_bavail),
    ]
}

/// The numbers of the line that starts with `key`.
fn numbers(text: &str, key: &str) -> impl Iterator<Item = f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
    line.split_whitespace().map_while(|word| word.parse().ok())
}

/// The number of CPUs, and their busy seconds. The time of guests is part of `user` and `nice`.
fn cpu_use(stat: &str) -> Option<(f64, f64)> {
    let [user, nice, system, _idle, _iowait, irq, softirq, steal, ..] =
        Vec::from_iter(numbers(stat, "cpu "))[..]
    else {
        return None;
    };
    let cpus = stat.lines().filter(|line| line.starts_with("cpu")).count() - 1;
    Some((cpus as f64, (user + nice + system + irq + softirq + steal) / TICKS_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_time_excludes_waiting_and_counts_guests_once() {
        assert_eq!(
            cpu_use("cpu  100 20 30 9000 700 10 15 25 60 5\ncpu0 1\ncpu1 1\nctxt 5\n"),
            Some((2.0, 2.0))
        );
        assert_eq!([cpu_use(""), cpu_use("cpu  1 2 x")], [None, None]);
    }
}
