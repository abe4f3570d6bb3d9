//! Explains what limits a deployment's performance. It has no clock and performs no I/O.
//!
//! * A bottleneck is a *warning* only if `mcpp status` reports it too. Anything else is a *note*.
//! * The rules and thresholds are those of [`health`](crate::watch::health). This module adds the longer period, the kernel's
//!   throttling counters and the advice.
//! * Every question that the data cannot answer is listed, so that an empty result is no false all-clear.

use std::time::Duration;

use serde::Serialize;

use super::report::Timestamp;
use crate::watch::health::phrases::tool_name;
use crate::watch::health::phrases::{argument, past_time};
use crate::watch::health::slowdown::Slowdown;
use crate::watch::health::thresholds::Slower;
use crate::watch::health::{DeploymentHealth, HealthState, Rule, Thresholds};
use crate::watch::trends::sample::TrendSample;
use mcpp::base::config::Interval;
use mcpp::base::event::ServerId;
use mcpp::base::event::{Nanos, SECOND};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human::{bytes, duration, percent};
use mcpp::base::wording::count;
use mcpp::base::wording::shell_word;
use mcpp::containers::EngineProduct;
use mcpp::containers::deployment::Details;
use mcpp::containers::replica::Workload;
use mcpp::containers::resource_usage::{Throttling, memory_limit};
use mcpp::mcp::calls::counts::{Durations, Merge as _, Service, ToolCounts};
use mcpp::mcp::calls::history::ToolHistory;

/// The percentage of throttled periods above which a CPU limit matters. Short bursts reach any limit now and then.
const THROTTLED_PERCENT: f64 = 25.0;

/// Fewer throttled periods, half a second's worth, are one burst.
const MIN_THROTTLED_PERIODS: u64 = 5;

/// The facts about the deployments of one name.
pub struct Observations {
    /// The start of the period.
    pub since: Nanos,
    /// Its end.
    pub now: Nanos,
    /// The length of the windows in `calls`.
    pub step: Nanos,
    /// The thresholds.
    pub limits: Thresholds,
    /// The container engine, for suggested commands.
    pub product: EngineProduct,
    /// The flags that name the cluster, in Kubernetes.
    pub cluster_flags: Vec<String>,
    /// The deployments, as `mcpp status` shows them.
    pub deployments: Vec<DeploymentHealth>,
    /// The calls of the period, without any expired window.
    pub calls: HealthState,
    /// The samples that were recorded in the period, oldest first and one per minute and deployment.
    pub trends: Vec<TrendSample>,
}

/// The result of the analysis.
#[derive(Debug, Default)]
pub struct PerformanceReport {
    /// Slowest first.
    pub tools: Vec<ToolTimes>,
    /// Warnings first.
    pub bottlenecks: Vec<Bottleneck>,
    /// The questions that the data cannot answer, each with its remedy.
    pub unknown: Vec<String>,
}

/// The durations of one tool in all deployments of its server.
#[derive(Debug)]
pub struct ToolTimes {
    /// The template, or else the deployment.
    pub server: String,
    /// Empty if the log does not name the tool.
    pub tool: String,
    /// The calls with a duration.
    pub measured: u64,
    /// The median, the 95th percentile and the maximum.
    pub times: [Nanos; 3],
}

/// The kind of a [`Bottleneck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BottleneckKind {
    /// A tool is or was slower than before.
    SlowerTool,
    /// A tool is slow, and no faster time is known.
    SlowTool,
    /// The CPU limit throttles the container.
    CpuThrottled,
    /// CPU usage is high, but no throttling is known.
    CpuBusy,
    /// Memory is or was near its limit.
    MemoryNearLimit,
    /// The kernel has killed a process for lack of memory.
    OutOfMemory,
}

/// Something that limits performance.
#[derive(Debug, Serialize)]
pub struct Bottleneck {
    /// Its kind.
    pub kind: BottleneckKind,
    /// Whether `mcpp status` reports it too.
    #[serde(rename = "warning")]
    pub is_warning: bool,
    /// The deployment, or `SERVER/TOOL`.
    pub subject: String,
    /// The rest of a sentence that starts with the subject.
    pub summary: String,
    /// Its start, if the data shows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The measurements behind it.
    pub evidence: Vec<String>,
    /// The change to make.
    pub advice: String,
}

/// Recorded samples above a threshold.
struct HighMinutes {
    first: Nanos,
    evidence: String,
}

/// The stretch in which a tool was too slow.
struct SlowStretch {
    slowdown: Slowdown,
    /// The ends of its first and last window.
    ends: (Nanos, Nanos),
    /// The measured calls before, in and after it.
    calls: [u64; 3],
}

impl SlowStretch {
    /// Selects the windows in which slow calls most outnumber the others, and applies the rule `slower` to them.
    fn find(tool: &ToolHistory, limits: Slower) -> Option<SlowStretch> {
        let (mut first_calls, mut stretch, mut best) = (Durations::default(), (0, 0), (0, 0, 0));
        for (end, window) in &tool.windows {
            let Some(p95) = window.durations.quantile(0.95) else { continue };
            if first_calls.count() < limits.calls {
                first_calls.merge(window.durations.clone());
                continue;
            }
            let (calls, is_slow) =
                (window.durations.count(), p95 > limits.tolerated(first_calls.quantile(0.95)?));
            let (surplus, start) = if stretch.0 == 0 { (0, *end) } else { stretch };
            stretch = (if is_slow { surplus + calls } else { surplus.saturating_sub(calls) }, start);
            best = best.max((stretch.0, start, *end));
        }
        let (1.., first, last) = best else { return None };
        let mut part = ToolHistory::default();
        part.earliest = ToolCounts::sum(tool.windows.range(..first)).durations;
        part.windows.insert(last, ToolCounts::sum(tool.windows.range(first..=last)));
        let slowdown =
            Slowdown::find(&part, Slower { within: Interval(Duration::from_secs(1)), ..limits }, last)?;
        let later = tool.after(last).map(|window| window.durations.count()).sum();
        let calls = [part.earliest.count(), part.windows[&last].durations.count(), later];
        Some(SlowStretch { slowdown, ends: (first, last), calls })
    }
}

fn throttling_text(throttling: Throttling) -> Option<String> {
    Some(format!(
        "{} of {} CPU periods ({})",
        throttling.throttled,
        throttling.periods,
        percent(throttling.percent()?)
    ))
}

fn is_throttled(throttling: Throttling) -> bool {
    throttling.throttled >= MIN_THROTTLED_PERIODS && throttling.percent() > Some(THROTTLED_PERCENT)
}

impl Observations {
    /// Finds the bottlenecks.
    pub fn analyze(&self) -> PerformanceReport {
        let mut report = PerformanceReport::default();
        for one in &self.deployments {
            report.bottlenecks.extend(self.cpu(one).into_iter().chain(self.memory(one)));
            report.unknown.extend(
                self.unknowns(one).iter().map(|text| format!("{}: {text}", one.deployment.scoped_name())),
            );
        }
        let lacks_cpu = report.bottlenecks.iter().any(|found| found.kind == BottleneckKind::CpuThrottled);
        let (mut rare, needed) = (Vec::new(), 2 * self.limits.slower.calls);
        for (service, history) in &self.calls.history.services {
            for (name, tool) in &history.tools {
                let all = ToolCounts::sum(tool.windows.iter()).durations;
                let seconds = [all.quantile(0.5), all.quantile(0.95)];
                let ([Some(p50), Some(p95)], Some((_, max))) = (seconds, all.mean_and_max()) else {
                    continue;
                };
                let times = [(p50 * 1e9) as Nanos, (p95 * 1e9) as Nanos, max];
                let row = ToolTimes {
                    server: service.id.scoped_name(),
                    tool: name.clone(),
                    measured: all.count(),
                    times,
                };
                rare.extend((row.measured < needed).then(|| tool_name(name)));
                report.bottlenecks.extend(self.tool(service, &row, tool, lacks_cpu));
                report.tools.push(row);
            }
        }
        if !rare.is_empty() {
            let names = rare.join(", ");
            report.unknown.push(format!("too few calls to show a slowdown, which takes {needed}: {names}"));
        }
        if self.trends.is_empty() {
            let text = "no recorded trends, so usage is one sample; `mcpp monitor` records them, and `mcpp run` with a `docker` or `kubernetes` source";
            report.unknown.push(text.to_owned());
        }
        report.tools.shared_sort_by_key(|row| std::cmp::Reverse(row.times[1]));
        report.bottlenecks.shared_sort_by_key(|found| !found.is_warning);
        report
    }

    fn time(&self, time: Nanos) -> String {
        past_time(time, self.now)
    }

    fn tool(
        &self,
        service: &Service,
        row: &ToolTimes,
        tool: &ToolHistory,
        lacks_cpu: bool,
    ) -> Option<Bottleneck> {
        let limits = self.limits.slower;
        let mut findings = self.deployments.iter().flat_map(|one| &one.health.0);
        let warning = findings.find(|found| {
            found.rule == Rule::Slower && found.service == *service && found.tool() == Some(&row.tool)
        });
        let is_over = |stretch: &SlowStretch| stretch.calls[2] >= limits.calls;
        let stretch =
            SlowStretch::find(tool, limits).filter(|stretch| warning.is_none() || !is_over(stretch));
        let [p50, p95, max] = row.times.map(duration);
        let mut evidence =
            vec![format!("{} in the period: p50 {p50}, p95 {p95}, max {max}", count(row.measured, "call"))];
        let (kind, since, summary) = if let Some(stretch) = &stretch {
            let ([before, slow, _], since) = (stretch.calls, stretch.ends.0 - self.step);
            let (from, to) = (self.time(since), self.time(stretch.ends.1.min(self.now)));
            evidence.insert(0, format!("{slow} calls from {from} to {to}, against {before} before"));
            let when = if is_over(stretch) {
                format!("was slower from {from} to {to}")
            } else {
                format!("is slower since {from}")
            };
            (BottleneckKind::SlowerTool, since, format!("{when}: {}", stretch.slowdown.figures()))
        } else if let Some(found) = warning {
            let (since, problem) =
                (found.since.unwrap_or(self.now), found.why.strip_prefix(tool_name(&row.tool)));
            let problem = problem.unwrap_or(&found.why).trim_start();
            (BottleneckKind::SlowerTool, since, format!("{problem}, since {}", self.time(since)))
        } else {
            let tolerated = limits.p95.0.as_secs_f64();
            let mut slow =
                tool.windows.iter().filter(|(_, part)| part.durations.quantile(0.95) > Some(tolerated));
            let since = slow.next().filter(|_| row.times[1] as f64 > tolerated * 1e9)?.0 - self.step;
            (
                BottleneckKind::SlowTool,
                since,
                format!("is slow: p95 {p95}, first seen at {}", self.time(since)),
            )
        };
        // Only a deployment that follows the first calls can explain a change.
        let near =
            (since - self.limits.tool_rule_window()).max(*tool.windows.keys().next()?)..=since + self.step;
        let mut new = self.deployments.iter().map(|one| &one.deployment);
        let new = new.rfind(|one| stretch.is_some() && one.created.is_some_and(|time| near.contains(&time)));
        evidence.extend(new.map(|one| {
            let image = one.image.as_deref().unwrap_or("unknown");
            format!("{} was deployed shortly before, with the image {image}", one.name)
        }));
        let filter = argument(&row.tool).map(|name| format!(" --tool {name}")).unwrap_or_default();
        let (target, start) = (argument(&service.id.name).unwrap_or("--all"), self.time(since));
        let scope =
            argument(&service.id.namespace).map(|name| format!(" --namespace {name}")).unwrap_or_default();
        let first = if lacks_cpu { "raise the CPU limit first, then" } else { "to find what it waits for," };
        let advice = format!(
            "{first} read its slow calls: mcpp logs {target}{scope}{filter} --since {start} --where 'tool.duration > {}ms'",
            limits.p95.0.as_millis()
        );
        let (subject, since) =
            (format!("{}/{}", service.id.scoped_name(), tool_name(&row.tool)), Some(Timestamp(since)));
        Some(Bottleneck { kind, is_warning: warning.is_some(), subject, summary, since, evidence, advice })
    }

    fn trends_of(&self, one: &DeploymentHealth) -> impl Iterator<Item = &TrendSample> {
        self.trends.iter().filter(|sample| sample.deployment == one.deployment.scoped_name())
    }

    /// Finds the recorded samples whose `share` of a limit is above `threshold`. A single one may be a burst.
    fn high_minutes(
        &self,
        one: &DeploymentHealth,
        threshold: f64,
        share: impl Fn(&TrendSample) -> Option<f64>,
    ) -> Option<HighMinutes> {
        let all = Vec::from_iter(
            self.trends_of(one).filter_map(|sample| Some((sample.time * SECOND, share(sample)?))),
        );
        let high = Vec::from_iter(all.iter().filter(|(_, share)| *share > threshold));
        let [(first, _), .., (last, _)] = high[..] else { return None };
        let peak = percent(high.iter().map(|(_, share)| *share).fold(0.0, f64::max));
        let (from, to, threshold) = (self.time(*first), self.time(*last), percent(threshold));
        let minutes = format!("{} of {} recorded minutes", high.len(), all.len());
        Some(HighMinutes {
            first: *first,
            evidence: format!("above {threshold} in {minutes}, {from} to {to}, peak {peak}"),
        })
    }

    /// The command that raises a limit: with `flags` on a container engine, and to `limit` in each pod.
    fn update_command(
        &self,
        one: &DeploymentHealth,
        flags: &str,
        limit: impl Fn(&Details) -> Option<String>,
    ) -> String {
        let Some(replica) = &one.deployment.replica else {
            return format!("{} update {flags} {}", self.product.as_str(), one.deployment.name);
        };
        let Workload { kind, name, namespace, .. } = &*replica.workload;
        let limit = one
            .pods
            .iter()
            .find_map(|(pod, _)| limit(pod.deployment.details.as_deref()?))
            .unwrap_or_default();
        let cluster =
            String::from_iter(self.cluster_flags.iter().map(|word| format!(" {}", shell_word(word))));
        let (kind, container) = (kind.to_lowercase(), &replica.container);
        format!("kubectl{cluster} -n {namespace} set resources {kind}/{name} -c {container} --limits {limit}")
    }

    fn cpu(&self, one: &DeploymentHealth) -> Option<Bottleneck> {
        let (usage, limit) = (one.usage.clone().unwrap_or_default(), one.deployment.own_cpu_limit());
        let (host, share) = (one.machine.cpus.map(f64::from), one.sample.and_then(|sample| sample.cpu));
        let is_warning = one.health.of(Rule::Usage).is_some() && share > Some(self.limits.cpu);
        let high = self
            .high_minutes(one, self.limits.cpu, |sample| Some(sample.get("cpu_percent")? / limit.or(host)?));
        let allowance =
            limit.map_or("the host's CPUs".to_owned(), |cpus| format!("its limit of {cpus} CPUs"));
        let (kind, summary) = match (is_throttled(usage.recent_throttling), is_throttled(usage.throttling)) {
            (true, _) => (BottleneckKind::CpuThrottled, format!("is throttled by {allowance}")),
            (_, true) => (BottleneckKind::CpuThrottled, format!("has been throttled by {allowance}")),
            _ if is_warning => (BottleneckKind::CpuBusy, format!("uses most of {allowance}")),
            _ if high.is_some() => (BottleneckKind::CpuBusy, format!("has used most of {allowance}")),
            _ => return None,
        };
        let evidence = [
            share.map(|share| format!("now uses {} of {allowance}", percent(share))),
            throttling_text(usage.recent_throttling).map(|text| format!("throttled in {text} while sampled")),
            throttling_text(usage.throttling)
                .map(|text| format!("throttled in {text} of this run, including its start")),
            high.as_ref().map(|high| high.evidence.clone()),
        ];
        // The advice names `--cpus`. A container with `--cpu-quota` or `--cpuset-cpus` needs that flag raised instead.
        let advice = match limit.filter(|cpus| host.is_none_or(|host| *cpus < host)) {
            Some(cpus) => self.update_command(
                one,
                &format!("--cpus {}", (2.0 * cpus).min(host.unwrap_or(f64::MAX))),
                |pod| Some(format!("cpu={}m", 2 * pod.nano_cpus? / 1_000_000)),
            ),
            None => "it may already use every CPU; move it to a larger host, or add deployments on others"
                .to_owned(),
        };
        let (subject, since) = (one.deployment.scoped_name(), high.map(|high| Timestamp(high.first)));
        let evidence = evidence.into_iter().flatten().collect();
        Some(Bottleneck { kind, is_warning, subject, summary, since, evidence, advice })
    }

    fn memory(&self, one: &DeploymentHealth) -> Option<Bottleneck> {
        let (details, own_limit) = (one.deployment.details.as_deref()?, one.deployment.own_memory_limit());
        let limit = memory_limit(&one.deployment, one.usage.as_ref(), one.machine)?;
        let share = one.sample.and_then(|sample| sample.memory);
        let is_high = one.health.of(Rule::Usage).is_some() && share > Some(self.limits.memory);
        let high = self.high_minutes(one, self.limits.memory, |sample| {
            Some(sample.get("memory_bytes")? / sample.get("memory_limit_bytes")? * 100.0)
        });
        // The engine's events expire, but a container's state keeps the cause of its last exit.
        let exit = details.finished.filter(|_| one.has_died_of_memory());
        let is_down = exit.is_some() && one.health.of(Rule::Down).is_some();
        let is_reported = is_down || one.health.of(Rule::OutOfMemory).is_some();
        let killed = one.events.out_of_memory.or(exit).filter(|time| is_reported || *time >= self.since);
        let allowance =
            format!("{} {}", if own_limit.is_some() { "its limit of" } else { "the host's" }, bytes(limit));
        let (kind, summary) = match killed {
            Some(time) => (BottleneckKind::OutOfMemory, format!("ran out of memory at {}", self.time(time))),
            None if is_high => (BottleneckKind::MemoryNearLimit, format!("is near {allowance} of memory")),
            None if high.is_some() => {
                (BottleneckKind::MemoryNearLimit, format!("was near {allowance} of memory"))
            }
            None => return None,
        };
        let used = one.usage.as_ref().and_then(|usage| usage.memory);
        let mut run = self.trends_of(one).filter(|sample| Some(sample.time * SECOND) >= details.started);
        let earlier = run.find_map(|sample| Some((sample.time * SECOND, sample.get("memory_bytes")? as u64)));
        let evidence = [
            killed.map(|_| format!("the kernel killed one of its processes; it may use {allowance}")),
            used.zip(share)
                .map(|(used, share)| format!("now uses {}, {} of {allowance}", bytes(used), percent(share))),
            earlier.map(|(time, used)| format!("used {} at {}", bytes(used), self.time(time))),
            high.as_ref().map(|high| high.evidence.clone()),
        ];
        let advice = match own_limit
            .filter(|own| one.machine.memory.is_none_or(|host| own.saturating_mul(2) <= host))
        {
            // The engine refuses a memory limit above that of memory and swap together, which is twice it by default.
            Some(own) => {
                let more = 2 * own.div_ceil(1 << 20);
                self.update_command(one, &format!("--memory {more}m --memory-swap {}m", 2 * more), |pod| {
                    Some(format!("memory={}Mi", 2 * pod.memory_limit?.div_ceil(1 << 20)))
                })
            }
            None => "the host has little more memory; reduce the server's usage, or move it to a larger host"
                .to_owned(),
        };
        let (subject, since) =
            (one.deployment.scoped_name(), killed.or(high.map(|high| high.first)).map(Timestamp));
        let evidence = evidence.into_iter().flatten().collect();
        Some(Bottleneck {
            kind,
            is_warning: is_high || is_reported,
            subject,
            summary,
            since,
            evidence,
            advice,
        })
    }

    /// The questions about one deployment that its data cannot answer.
    fn unknowns(&self, one: &DeploymentHealth) -> Vec<String> {
        let (deployment, mut all) = (&one.deployment, Vec::new());
        let tools = self
            .calls
            .activity
            .deployments
            .get(&ServerId { namespace: one.id.namespace.clone(), ..deployment.name.as_str().into() })
            .into_iter()
            .flat_map(|own| own.totals.values());
        // A balancer's calls count for its replicas.
        if !deployment.is_balancer() && tools.map(|tool| tool.durations.count()).sum::<u64>() == 0 {
            let name = deployment.to_arguments();
            all.push(format!(
                "its log shows no call durations in the period; `mcpp doctor {name}` explains why"
            ));
        }
        let Some(usage) = &one.usage else {
            let why = match deployment.has_processes() {
                true if deployment.is_stand_in() => "it has a container per call".to_owned(),
                true if deployment.replica.is_some() => "the cluster reports no usage".to_owned(),
                true => "the container engine reports no usage".to_owned(),
                false => format!("it is not running ({})", deployment.state_name()),
            };
            all.push(format!("{why}, so its CPU and memory usage are unknown"));
            return all;
        };
        match one.deployment.own_cpu_limit() {
            None => all.push("it has no CPU limit; waits for the host's CPUs are not visible".to_owned()),
            Some(_) if usage.throttling.periods == 0 => {
                let backend = if deployment.replica.is_some() { "cluster" } else { "container engine" };
                all.push(format!("the {backend} reports no throttling counters for its CPU limit"));
            }
            Some(_) => {}
        }
        if one.deployment.own_memory_limit().is_none() {
            all.push("it has no memory limit; the memory that others leave it is not visible".to_owned());
        }
        all
    }
}

#[cfg(test)]
mod tests;
