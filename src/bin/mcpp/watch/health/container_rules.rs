//! The rules about one container.

use super::containers::{Container, ExitCause, describe_exit, heap_error};
use super::{Finding, HealthSettings, Rule, Severity};
use mcpp::base::event::{MINUTE, Nanos, SECOND, nanos};
use mcpp::base::lexer::error_words;
use mcpp::base::masking::mask_text;
use mcpp::base::wording::count;
use mcpp::containers::deployment::{ContainerState, HealthCheck, STDIN_ADVICE, StdioSign};
use mcpp::containers::replica::Wait;
use mcpp::containers::resource_usage::UsageSample;

/// A shorter run has failed to start. Docker has the same limit.
const SHORT_RUN: Nanos = 10 * SECOND;

/// Formats a window: `10 minutes`, `90 seconds`.
fn minutes(window: Nanos) -> String {
    if window % MINUTE == 0 {
        count((window / MINUTE).unsigned_abs(), "minute")
    } else {
        count((window / SECOND).unsigned_abs(), "second")
    }
}

/// Formats the restarts in the window of crash loops.
pub(super) fn describe_restarts(restarts: u32, settings: &HealthSettings) -> String {
    let times = if restarts == 1 { String::new() } else { format!(" {restarts} times") };
    format!("restarted{times} in the last {}", minutes(nanos(settings.limits.crash_loop.within.0)))
}

impl Container<'_> {
    /// Applies all rules. The engine's texts, such as a health check's output, are masked.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut all = Vec::from_iter(self.state_finding());
        if matches!(self.status.deployment.state, ContainerState::Running | ContainerState::Restarting) {
            let others = [
                self.restarts(),
                self.out_of_memory(),
                self.hang().or_else(|| self.rejected_answer()),
                self.failing_check(),
                self.uninspected(),
            ];
            all.extend(others.into_iter().flatten().chain(self.usage()).chain(self.tool_errors()));
            all.extend(self.sidecar_findings());
        }
        all
    }

    pub(super) fn finding(&self, rule: Rule, severity: Severity, why: impl Into<String>) -> Finding {
        self.record.finding(rule, severity, why.into())
    }

    fn state_finding(&self) -> Option<Finding> {
        let one = &self.status.deployment;
        let idle = |why: &str| self.finding(Rule::Stopped, Severity::Idle, why);
        let down = |why: &str| self.finding(Rule::Down, Severity::Down, mask_text(why));
        let found = match (&one.state, &self.details.error) {
            (ContainerState::Running, _) => return self.dead_proxy().or_else(|| self.lost_network()),
            (ContainerState::Paused, _) => {
                return Some(if self.is_targeted() { down("paused") } else { idle("paused") });
            }
            (ContainerState::Restarting, _) => {
                let ended =
                    one.exit_code.filter(|code| *code != 0).map(|code| describe_exit(code, false) + " and ");
                let why = ended.unwrap_or_default() + "is restarting";
                Finding {
                    cause: self.exit_causes(1),
                    ..self.finding(Rule::Restarting, Severity::Warning, why)
                }
            }
            (ContainerState::Waiting, _) => match self.replica().and_then(|own| own.wait.as_ref()) {
                Some(Wait::Pending(why)) => down(&format!("is pending: {why}")),
                Some(Wait::CannotStart(why)) => down(&format!("cannot start: {why}")),
                Some(Wait::Starting(why)) => {
                    self.finding(Rule::Restarting, Severity::Warning, format!("is starting: {why}"))
                }
                Some(Wait::NodeLost(node)) => down(&format!("its node {node} is not ready")),
                Some(Wait::BackOff) | None => idle("has no pod"),
            },
            (ContainerState::Exited, _)
                if let Some(why) = self.replica().and_then(|own| own.eviction.as_ref()) =>
            {
                self.finding(Rule::Stopped, Severity::Warning, mask_text(&format!("was evicted: {why}")))
            }
            (ContainerState::Exited, _) => self.exit(),
            (ContainerState::Dead, _) => down("dead: the engine can neither start nor remove it"),
            (ContainerState::Created, Some(error)) => down(&format!("could not be started: {error}")),
            (ContainerState::Created, None) => idle("never started"),
            (ContainerState::Removing, _) => idle("being removed"),
            (ContainerState::Other(word), _) => idle(&format!("the container engine reports '{word}'")),
            (ContainerState::Unknown, _) => idle("the container engine reports no state"),
        };
        Some(Finding { since: self.details.finished.or(one.created), ..found })
    }

    fn exit(&self) -> Finding {
        let (one, record) = (&self.status.deployment, self.record);
        if self.may_be_stopped_by_request() {
            let severity = if one.should_run || one.has_failed() { Severity::Halted } else { Severity::Idle };
            let why = match one.exit_code {
                Some(code) if !self.is_stopped_by_request() => {
                    describe_exit(code, false) + "; the engine has forgotten whether by request"
                }
                _ => "stopped by request".to_owned(),
            };
            return self.finding(Rule::Stopped, severity, why);
        }
        let why = match one.exit_code {
            _ if let Some(error) = self.details.error.as_ref().filter(|_| !self.poll.omits_stops) => {
                mask_text(&format!("could not be started: {error}"))
            }
            Some(code) if code != 0 || self.status.has_died_of_memory() => {
                describe_exit(code, self.has_ended_out_of_memory())
            }
            Some(_) if self.lacks_stdin() && self.details.stdio_sign == StdioSign::Stated => {
                "ended at once with exit code 0, without serving a client".into()
            }
            Some(_) if one.should_run => {
                "ended with exit code 0, but its restart policy expects it to run".into()
            }
            Some(_) if self.has_stopped_serving() || self.is_named() => {
                "ended with exit code 0, and no stop request is known".into()
            }
            Some(_) => {
                let cause = if self.lacks_stdin() { STDIN_ADVICE.to_owned() } else { String::new() };
                let found = self.finding(Rule::Stopped, Severity::Idle, "finished without an error");
                return Finding { cause, ..found };
            }
            None if one.should_run || self.is_named() => "ended; exit code unknown".into(),
            None => return self.finding(Rule::Stopped, Severity::Idle, "ended; exit code unknown"),
        };
        let mut cause = self.exit_causes(1);
        if cause.is_empty() && record.exit_cause == ExitCause::Unknown && self.details.error.is_none() {
            "The engine's events do not show whether it was stopped by request.".clone_into(&mut cause);
        }
        Finding { cause, ..self.finding(Rule::Down, Severity::Down, why) }
    }

    /// Reports a crash loop until the server serves again, and otherwise recent restarts.
    fn restarts(&self) -> Option<Finding> {
        let (limits, crashes) = (self.settings.limits.crash_loop, self.recent_crashes());
        let recent = |restarts: u32| self.describe_known_restarts(restarts);
        let total = self.details.restarts.unwrap_or(0);
        let (rule, severity, mut why) = if crashes >= limits.restarts && !self.serves_again() {
            (Rule::CrashLoop, Severity::Down, format!("crash loop, {}", recent(crashes)))
        } else if total >= u64::from(limits.restarts) && self.has_failed_to_start() {
            // The engine pauses for up to a minute, and its events may have expired.
            (Rule::CrashLoop, Severity::Down, format!("crash loop, restarted {total} times"))
        } else {
            (Rule::Restarted, Severity::Warning, recent(Some(self.recent_restarts()).filter(|n| *n > 0)?))
        };
        if rule == Rule::CrashLoop && self.out_of_memory().is_some() {
            why += ", out of memory";
        }
        let liveness = self.replica().and_then(|own| own.failed_liveness.as_ref());
        if let Some((_, message)) = liveness.filter(|(time, _)| *time >= self.restart_window_start()) {
            why += &mask_text(&format!(", after: {}", message.trim()));
        }
        let series =
            self.record.crash_series.filter(|_| rule == Rule::CrashLoop && self.crashes().next().is_some());
        let logged = self.first_logged_crash().filter(|_| rule == Rule::CrashLoop);
        let first = series.map(|(first, _)| first).into_iter().chain(logged).min();
        let (since, cause) = (first.or(self.details.finished), self.exit_causes(crashes));
        Some(Finding { since, cause, ..self.finding(rule, severity, why) })
    }

    /// Formats the restarts in the window, as a lower limit if the engine has forgotten the times of others.
    fn describe_known_restarts(&self, known: u32) -> String {
        let total = self.details.restarts.unwrap_or(0);
        if total <= u64::from(known) || !self.has_undated_restarts() {
            return describe_restarts(known, self.settings);
        }

        let window = minutes(nanos(self.settings.limits.crash_loop.within.0));
        format!("restarted {total} times, at least {known} of them in the last {window}")
    }

    /// Whether its latest run has ended like that of a stdio server without an open stdin.
    pub(super) fn lacks_stdin(&self) -> bool {
        let one = &self.status.deployment;
        let is_looping = one.state == ContainerState::Restarting && self.has_failed_to_start();
        let is_server = is_looping || self.details.stdio_sign != StdioSign::Absent;
        is_server && one.may_lack_stdin() && self.fatal_error().is_none_or(|line| !line.has_level)
    }

    /// Whether the kernel or its own heap limit has ended its latest run.
    fn has_ended_out_of_memory(&self) -> bool {
        self.status.has_died_of_memory()
            || self.details.finished.is_some_and(|exit| heap_error(self.error_lines(), exit).is_some())
    }

    /// The last errors before its latest `exits`.
    fn exit_causes(&self, exits: u32) -> String {
        if self.lacks_stdin() {
            return format!("{STDIN_ADVICE}\n{}", self.record.exit_causes(exits)).trim_end().to_owned();
        }

        let causes = self.record.exit_causes(exits);
        match self.fatal_error() {
            Some(line) if causes.is_empty() && exits > 0 && self.status.events.exits.is_empty() => {
                line.text.clone()
            }
            _ => causes,
        }
    }

    fn has_failed_to_start(&self) -> bool {
        if self.is_running() && self.has_started_after_long_pause() {
            return self.status.uptime() < Some(SHORT_RUN);
        }

        let run = self.details.finished.zip(self.details.started).map(|(end, start)| end - start);
        let is_delayed = self.replica().is_some_and(|own| own.wait == Some(Wait::BackOff));
        is_delayed || !self.is_running() && run.is_some_and(|run| run < SHORT_RUN)
    }

    /// Whether the current run has lasted twice as long as those of the crash loop.
    fn serves_again(&self) -> bool {
        let Some(started) = self.details.started.filter(|_| self.is_running()) else { return false };
        if self.status.events.restarts.last() > self.crashes().next_back().map(|crash| &crash.restarted)
            && self.crashes().next().is_some()
        {
            // The latest restart was by request.
            return true;
        }
        // The run before the first crash may have been a long and healthy one.
        let runs = self.crashes().rev().take((self.settings.limits.crash_loop.restarts as usize - 1).max(1));
        let longest = runs.filter_map(|crash| crash.ran).max().unwrap_or_else(|| {
            let first = self.restart_window_start().max(self.status.deployment.created.unwrap_or(0));
            (started - first) / i64::from(self.recent_crashes().max(1))
        });
        self.status.at - started >= longest.saturating_mul(2).max(SHORT_RUN) && !self.is_unconfirmed()
    }

    /// Whether the current run has outlasted all runs between the recent crashes by so much that another is unlikely.
    pub fn has_outlasted_crashes(&self) -> bool {
        let longest = self.crashes().skip(1).filter_map(|crash| crash.ran).max();
        let needed = longest.map(|longest| longest.saturating_mul(4).max(3 * SHORT_RUN));
        needed.is_some_and(|needed| self.status.uptime() >= Some(needed))
    }

    fn out_of_memory(&self) -> Option<Finding> {
        let time = self.record.out_of_memory.filter(|time| *time >= self.restart_window_start())?;
        let cause = heap_error(self.error_lines(), time).map(|line| line.text.clone()).unwrap_or_default();
        let found = self.finding(Rule::OutOfMemory, Severity::Warning, "ran out of memory");
        Some(Finding { since: Some(time), cause, ..found })
    }

    fn lost_network(&self) -> Option<Finding> {
        let network = self.status.deployment.shared_network.as_ref().filter(|network| network.is_lost)?;
        let owner = network.owner.as_ref()?;
        let why = format!("uses the network of {owner}, which does not run");
        let cause = "Start that container, and then restart this one.".to_owned();
        Some(Finding { cause, ..self.finding(Rule::Down, Severity::Down, why) })
    }

    fn dead_proxy(&self) -> Option<Finding> {
        let proxy = self.status.deployment.dead_proxy.as_ref()?;
        let why = format!("its proxy {proxy} does not run, so no call gets through it");
        let cause = "Start the proxy, or remove it if clients do not use it.".to_owned();
        Some(Finding { cause, ..self.finding(Rule::Down, Severity::Down, why) })
    }

    fn uninspected(&self) -> Option<Finding> {
        let why = "the container engine does not answer for it, so its health is unknown";
        (self.status.deployment.details.is_none() && self.poll.began.is_some())
            .then(|| self.finding(Rule::Blind, Severity::Lost, why))
    }

    fn failing_check(&self) -> Option<Finding> {
        let last = self.details.checks.last();
        let output = last.map(|text| error_words::of_any(text)).filter(|words| !words.is_empty());
        let (severity, why) = match (self.health_check()?, output) {
            (HealthCheck::Unhealthy, None) => (Severity::Down, "fails".to_owned()),
            (HealthCheck::Unhealthy, Some(output)) => {
                (Severity::Down, format!("fails: {}", mask_text(&output)))
            }
            (HealthCheck::Starting, _) => (Severity::Warning, "is still starting".to_owned()),
            (HealthCheck::Healthy | HealthCheck::Other(_), _) => return None,
        };
        let check = if self.replica().is_some() { "readiness check" } else { "health check" };
        Some(self.finding(Rule::HealthCheck, severity, format!("its {check} {why}")))
    }

    /// Samples arrive irregularly, so they need not cover the whole window.
    fn usage(&self) -> impl Iterator<Item = Finding> {
        let (limits, samples) = (&self.settings.limits, &self.status.samples);
        let check = |resource: &str, share: fn(&UsageSample) -> Option<f64>, limit: f64| {
            let last =
                share(samples.last()?).filter(|_| samples.iter().all(|one| share(one) > Some(limit)))?;
            Some(self.finding(
                Rule::Usage,
                Severity::Warning,
                format!("uses {last:.0} % of its {resource} limit"),
            ))
        };
        [check("CPU", |one| one.cpu, limits.cpu), check("memory", |one| one.memory, limits.memory)]
            .into_iter()
            .flatten()
    }

    fn tool_errors(&self) -> Option<Finding> {
        let limits = &self.settings.limits;
        let (activity, start) = (self.activity?, self.now - limits.tool_window);
        let counts = activity.calls_after(start).counts;
        let (calls, errors) = (counts.calls, counts.errors());
        let mut failing = activity.totals.values().filter(|tool| tool.errors > 0 && tool.last_seen > start);
        if failing.all(|tool| self.is_blameless_for(tool)) {
            return None;
        }

        // The logged calls are then those of other tools.
        let lacks_calls =
            activity.totals.values().any(|tool| tool.calls == 0 && tool.errors > 0 && tool.last_seen > start);
        let most_calls = if lacks_calls { calls + errors } else { calls };

        (calls > 0 && errors as f64 * 100.0 > limits.tool_errors * most_calls as f64).then(|| {
            let failed = if lacks_calls {
                count(errors, "tool call")
            } else {
                format!("{errors} of {calls} tool calls")
            };
            let why = format!("{failed} failed in the last {}", minutes(limits.tool_window));
            self.finding(Rule::ToolErrors, Severity::Warning, why)
        })
    }
}

#[cfg(test)]
mod tests;
