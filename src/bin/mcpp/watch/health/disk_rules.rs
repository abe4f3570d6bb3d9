//! The rules about the disk space that logs take. They concern the host, and leave each deployment's health as it is.

use super::{Facts, Finding, Rule, Severity, Subject};
use mcpp::base::text::human;
use mcpp::mcp::calls::counts::Service;

/// Percentage points by which disk usage must fall below a threshold, because rotation makes it oscillate.
const HYSTERESIS: f64 = 1.0;

/// Finds the full file systems, each at both of its thresholds, and the large logs.
pub fn log_disk(facts: &Facts<'_>) -> Vec<Finding> {
    let limits = facts.settings.limits.log_disk;
    let logs = || facts.containers().filter_map(|one| Some((one.record, one.log_bytes()?)));
    let largest = logs().max_by_key(|(_, bytes)| *bytes);
    let largest =
        largest.map(|(record, bytes)| format!("Largest log: {}, {}", record.name, human::bytes(bytes)));
    let mut all = Vec::new();
    for (mount, &used) in facts.engines.iter().flat_map(|poll| &poll.disks) {
        let is_critical = used >= limits.critical_percent;
        let levels = [
            (Severity::Failing, limits.critical_percent, is_critical),
            (Severity::Warning, limits.percent, used > limits.percent && !is_critical),
        ];
        for (severity, _, starts) in levels.into_iter().filter(|(_, limit, _)| used > limit - HYSTERESIS) {
            let (subject, why) =
                (Subject::Disk(mount.clone()), format!("log disk {mount} is {used:.0} % full"));
            let found = Finding::new(Rule::LogDisk, severity, &Service::default(), subject, why);
            all.push(Finding { cause: largest.clone().unwrap_or_default(), is_marginal: !starts, ..found });
        }
    }
    all.extend(logs().filter(|(_, bytes)| *bytes > limits.log_size.0).map(|(record, bytes)| Finding {
        cause: "Limit it with --log-opt max-size=100m.".to_owned(),
        ..record.finding(
            Rule::LogDisk,
            Severity::Warning,
            format!("its log has grown to {}", human::bytes(bytes)),
        )
    }));
    all
}
