//! Folds the findings about the pods of a Kubernetes workload into those of one deployment.
//!
//! * A pod *serves* if it is ready and no rule finds it broken. A workload without one is down, for the reason of its
//!   worst pod. Otherwise a broken or missing replica is a warning.
//! * Pods that have ended or are being deleted are leftovers while the workload has others.
//! * A job's pods are expected to end, so only the newest counts, and it never makes the workload down.

use std::collections::HashMap;

use super::container_rules::describe_restarts;
use super::containers::Container;
use super::{Finding, Health, HealthLevel, Rule, Severity};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::replica::{Replica, Workload};
use mcpp::containers::resource_usage::{Usage, UsageSample};
use mcpp::containers::status_collector::DeploymentStatus;

type Assessed<'a> = (Container<'a>, Health);

/// Replaces the pods of each workload with one of them, which carries the workload's findings.
pub(super) fn fold(all: Vec<Assessed<'_>>) -> Vec<Assessed<'_>> {
    if all.iter().all(|(one, _)| one.replica().is_none()) {
        return all;
    }
    let (mut rows, mut workloads) = (Vec::<Vec<_>>::new(), HashMap::new());
    for (one, health) in all {
        let at = match one.replica() {
            Some(_) => *workloads.entry(one.record.id()).or_insert(rows.len()),
            None => rows.len(),
        };
        rows.resize_with(rows.len().max(at + 1), Vec::new);
        rows[at].push((one, health));
    }
    rows.into_iter().filter_map(fold_pods).collect()
}

fn is_broken(health: &Health) -> bool {
    health.level() == HealthLevel::Critical
}

fn is_leftover(one: &Container<'_>) -> bool {
    matches!(one.status.deployment.state, ContainerState::Exited | ContainerState::Removing)
}

fn fold_pods(mut pods: Vec<Assessed<'_>>) -> Option<Assessed<'_>> {
    // Newest first. A Job with the name of a server is not that server.
    pods.shared_sort_by_key(|(one, _)| {
        (
            one.replica().is_some_and(|own| own.workload.is_job),
            std::cmp::Reverse(one.status.deployment.created),
        )
    });
    let Some(workload) = pods.first()?.0.replica().map(|replica| &*replica.workload) else {
        return pods.pop();
    };
    let (newest, own) = pods[0].clone();
    let idle = |why: &str| Health(vec![newest.record.finding(Rule::Stopped, Severity::Idle, why.to_owned())]);
    if workload.is_job {
        return Some((newest, Health(own.0.into_iter().map(as_job_finding).collect())));
    }
    if workload.is_scaled_to_zero {
        return Some((newest, idle("scaled to 0")));
    }
    if workload.desired == 0 {
        return Some((newest, own));
    }
    let is_ready = |one: &Container<'_>| one.replica().is_some_and(|replica| replica.is_ready);
    let broken = pods.iter().filter(|(one, health)| is_ready(one) && is_broken(health)).count() as u32;
    let eviction = pods.iter().find_map(|(one, _)| one.replica()?.eviction.as_ref());
    let summary = ReplicaSummary { workload, serving: workload.ready.saturating_sub(broken), eviction };
    if !pods.iter().all(|(one, _)| is_leftover(one)) {
        pods.retain(|(one, _)| !is_leftover(one));
    }
    let rank =
        |health: &Health| health.0.first().map_or((true, Severity::Idle), |worst| (false, worst.severity));
    pods.shared_sort_by_key(|(one, health)| (!is_broken(health), is_ready(one), rank(health)));
    let (chosen, mut findings) =
        if summary.serving == 0 { summary.outage(&pods) } else { summary.degradation(&pods) };
    let recent = workload.past_restarts.iter().filter(|time| **time >= chosen.restart_window_start()).count();
    if recent > 0 && !findings.iter().any(|one| matches!(one.rule, Rule::CrashLoop | Rule::Restarted)) {
        let why = describe_restarts(recent as u32, chosen.settings) + ", in pods that have been replaced";
        findings.push(chosen.record.finding(Rule::Restarted, Severity::Warning, why));
    }
    findings.shared_sort_by_key(|finding| finding.severity);
    Some((chosen, Health(findings)))
}

fn as_job_finding(finding: Finding) -> Finding {
    let rule = match finding.rule {
        Rule::Down | Rule::Restarting => Rule::Stopped,
        Rule::CrashLoop | Rule::NotAnswering | Rule::HealthCheck => Rule::Restarted,
        other => other,
    };
    let severity = if finding.severity <= Severity::Hung { Severity::Warning } else { finding.severity };
    Finding {
        rule,
        severity: if severity == Severity::Halted { Severity::Idle } else { severity },
        ..finding
    }
}

/// The counts of a workload that should have replicas.
struct ReplicaSummary<'a> {
    workload: &'a Workload,
    serving: u32,
    /// The reason of the newest eviction.
    eviction: Option<&'a String>,
}

impl ReplicaSummary<'_> {
    fn count(&self) -> String {
        format!("{} of {} replicas are ready", self.serving, self.workload.desired)
    }

    /// The causes that no current pod shows.
    fn causes(&self) -> impl Iterator<Item = String> {
        let eviction = self.eviction.filter(|_| self.serving < self.workload.desired);
        self.workload.failure.iter().cloned().chain(eviction.map(|why| format!("a pod was evicted: {why}")))
    }

    /// The findings of the worst pod, of which one says that the workload is down. `pods` are worst first.
    fn outage<'a>(&self, pods: &[Assessed<'a>]) -> (Container<'a>, Vec<Finding>) {
        let (worst, Health(mut findings)) = pods[0].clone();
        let has_pod = !is_leftover(&worst) && worst.replica().is_some_and(|own| !own.pod.is_empty());
        if !has_pod {
            findings = vec![worst.record.finding(Rule::Down, Severity::Down, "has no pod".to_owned())];
        } else if !is_broken(&pods[0].1) {
            let first = findings.first().cloned();
            // Only the reasons of the worst level are shown, and the others may have the cause.
            let causes =
                findings.iter().skip(1).filter(|one| matches!(one.rule, Rule::OutOfMemory | Rule::Restarted));
            let why = first.as_ref().map_or("is not ready".to_owned(), |one| one.why.clone());
            let why = causes.fold(why, |why, cause| format!("{why}; {}", cause.why));
            let (since, cause) = first.map(|one| (one.since, one.cause)).unwrap_or_default();
            findings
                .insert(0, Finding { since, cause, ..worst.record.finding(Rule::Down, Severity::Down, why) });
        }
        let count = (self.workload.desired > 1).then(|| self.count());
        count.into_iter().chain(self.causes()).for_each(|more| findings[0].why += &format!("; {more}"));
        (worst, findings)
    }

    /// The warnings about the pods, for one of them that serves. `pods` are worst first.
    fn degradation<'a>(&self, pods: &[Assessed<'a>]) -> (Container<'a>, Vec<Finding>) {
        let (chosen, mut findings) = (pods[pods.len() - 1].0, Vec::<Finding>::new());
        let (troubled, health) = &pods[0];
        let is_short = self.serving < self.workload.desired && !self.workload.is_rolling_out;
        if is_short || is_broken(health) || self.workload.failure.is_some() {
            let is_cause = is_broken(health) || troubled.replica().is_some_and(|own| !own.is_ready);
            let worst = health.0.first().filter(|_| is_cause);
            let pod =
                worst.zip(troubled.replica()).map(|(worst, own)| format!("pod {}: {}", own.pod, worst.why));
            let why = Vec::from_iter([self.count()].into_iter().chain(pod).chain(self.causes())).join("; ");
            let (since, cause) = worst.map(|one| (one.since, one.cause.clone())).unwrap_or_default();
            findings.push(Finding {
                since,
                cause,
                ..chosen.record.finding(Rule::ReplicasMissing, Severity::Warning, why)
            });
        }
        for finding in pods.iter().flat_map(|(_, health)| &health.0) {
            let is_about_state = matches!(finding.rule, Rule::Restarting | Rule::Stopped | Rule::HealthCheck);
            let is_known =
                findings.iter().any(|known| (known.rule, &known.subject) == (finding.rule, &finding.subject));
            if finding.severity.level() != HealthLevel::Critical && !is_about_state && !is_known {
                findings.push(finding.clone());
            }
        }
        super::incidents::fold(&mut findings);
        (chosen, findings)
    }
}

impl<'a> Container<'a> {
    /// Its pod, in Kubernetes.
    pub fn replica(&self) -> Option<&'a Replica> {
        self.status.deployment.replica.as_deref()
    }

    /// The polled pods of its workload; none for a container.
    pub fn replicas(&self) -> impl Iterator<Item = &'a DeploymentStatus> + Clone + use<'a> {
        let own = &self.status.deployment;
        let all = if own.replica.is_some() { &self.poll.statuses[..] } else { &[] };
        all.iter()
            .filter(|one| one.deployment.name == own.name && one.deployment.namespace() == own.namespace())
    }

    /// The status of its row in a view. A workload's has the restarts of all pods, and the usage and limits of the running
    /// ones, as far as they are known for each.
    pub fn to_row_status(self) -> DeploymentStatus {
        let mut row = self.status.clone();
        let Some(replica) = self.replica() else { return row };
        let running = Vec::from_iter(self.replicas().filter(|one| one.deployment.has_processes()));
        let total = |read: &dyn Fn(&DeploymentStatus) -> Option<f64>| {
            running.iter().map(|one| read(one)).sum::<Option<f64>>().filter(|_| !running.is_empty())
        };
        let memory = total(&|one| Some(one.usage.as_ref()?.memory? as f64)).map(|bytes| bytes as u64);
        let cpu_percent = total(&|one| one.usage.as_ref()?.cpu_percent);
        row.usage = (memory.is_some() || cpu_percent.is_some()).then(|| Usage {
            memory,
            cpu_percent,
            ..Usage::default()
        });
        if let Some(details) = &mut row.deployment.details {
            details.restarts = Some(replica.workload.restarts);
            if !running.is_empty() {
                details.memory_limit =
                    total(&|one| Some(one.deployment.own_memory_limit()? as f64)).map(|bytes| bytes as u64);
                details.nano_cpus =
                    total(&|one| one.deployment.own_cpu_limit()).map(|cpus| (cpus * 1e9).round() as u64);
            }
        }
        let sample = |usage| UsageSample::new(&row.deployment, usage, self.poll.machine, row.at);
        row.sample = row.usage.as_ref().map(sample);
        row.deployment = Deployment { id: row.deployment.row_id(), ..row.deployment };
        row
    }
}
