//! The default rules about the host and about mcpp itself.

use super::{CRITICAL, Facts, WARNING};
use crate::alerts::alert::Labels;
use crate::alerts::instances::Violation;
use crate::event::{MINUTE, Nanos, nanos};
use crate::health::EnginePoll;
use crate::health::containers::Container;
use crate::health::thresholds::{Blind, LogDisk};
use crate::health::wording::{span, time_of_day};
use crate::stages::redact::mask_text;
use crate::telemetry::read_counters::GapCause;

/// How long a gap keeps its alert firing.
const GAP_DURATION: Nanos = 15 * MINUTE;
/// Percentage points by which disk usage must fall below a threshold, because rotation makes it oscillate.
const HYSTERESIS: f64 = 1.0;

fn size(bytes: u64) -> String {
    let (scale, unit): (u64, _) = [(1 << 30, "GiB"), (1 << 20, "MiB")]
        .into_iter()
        .find(|(scale, _)| bytes >= *scale)
        .unwrap_or((1 << 10, "KiB"));
    format!("{:.1} {unit}", bytes as f64 / scale as f64)
}

pub(super) fn log_disk(limits: LogDisk, facts: &Facts<'_>) -> Vec<Violation> {
    let log_bytes = |container: &Container<'_>| {
        facts.engines.iter().find_map(|poll| poll.log_bytes.get(&container.status.deployment.id).copied())
    };
    let logs: Vec<_> =
        facts.containers.values().filter_map(|one| Some((one.record, log_bytes(one)?))).collect();
    let largest = logs.iter().max_by_key(|(_, bytes)| *bytes);
    let largest = largest.map(|(record, bytes)| format!("Largest log: {}, {}", record.name, size(*bytes)));
    let mut all = Vec::new();
    for (mount, &used) in facts.engines.iter().flat_map(|poll| &poll.disks) {
        let is_critical = used >= limits.critical_percent;
        let levels = [
            (CRITICAL, limits.critical_percent, is_critical),
            (WARNING, limits.percent, used > limits.percent && !is_critical),
        ];
        for (severity, limit, starts) in levels.into_iter().filter(|(_, limit, _)| used > limit - HYSTERESIS)
        {
            let found =
                Violation::new(Labels::new(), severity, format!("log disk {mount} is {used:.0} % full"))
                    .label("mountpoint", mount)
                    .annotate("description", largest.clone().unwrap_or_default())
                    .annotate("resolved", format!("log disk {mount} is below {limit} % again."));
            all.push(Violation { only_sustains: !starts, ..found });
        }
    }
    all.extend(logs.iter().filter(|(_, bytes)| *bytes > limits.log_size.0).map(|(record, bytes)| {
        let summary = format!("{}: its log has grown to {}", record.name, size(*bytes));
        Violation::new(record.service.to_labels(), WARNING, summary)
            .label("deployment", &record.name)
            .annotate("description", "Limit it with --log-opt max-size=100m.".to_owned())
    }));
    all
}

pub(super) fn blind(limits: Blind, facts: &Facts<'_>) -> Vec<Violation> {
    let violation = |cause: &str, pending_for: Nanos, problem: &str, recovery: &str| {
        let found = Violation::new(Labels::new(), CRITICAL, format!("mcpp: {problem}")).label("cause", cause);
        Violation { pending_for, ..found.annotate("resolved", format!("mcpp: {recovery}.")) }
    };
    let (engine_for, sink_for) = (nanos(limits.engine_for.0), nanos(limits.sink_for.0));
    let mut all = Vec::new();
    for poll in facts.engines.iter().filter(|poll| !poll.has_succeeded()) {
        let problem = "cannot reach the container engine, so its deployments are not monitored";
        let wait = if poll.began.is_some() { engine_for } else { Nanos::MAX };
        let found = violation("engine", wait, problem, "reaches the container engine again");
        all.push(
            found
                .label("engine", &poll.engine)
                .annotate("description", poll.error.clone().unwrap_or_default()),
        );
    }
    for (sink, error) in facts.sink_errors {
        let (problem, recovery) =
            (format!("sink {sink} cannot deliver"), format!("sink {sink} delivers again"));
        let found = violation("sink", sink_for, &problem, &recovery).label("sink", sink);
        all.push(found.annotate("description", mask_text(error)));
    }
    if facts.is_lagging {
        let problem = "reading the logs lags, so rules miss recent events";
        let only_sustains = !facts.engines.iter().all(EnginePoll::has_succeeded);
        all.push(Violation {
            only_sustains,
            ..violation("lag", sink_for.max(5 * MINUTE), problem, "has caught up")
        });
    }
    let recent = facts.gaps.iter().filter(|(_, (time, _))| limits.gaps && facts.now - time < GAP_DURATION);
    all.extend(recent.map(|(cause, (time, log))| gap(*cause, *time, log)));
    all
}

/// A removal only warns, because it is routine for containers that serve one call.
fn gap(cause: GapCause, time: Nanos, log: &str) -> Violation {
    let (severity, label, description) = match cause {
        GapCause::Rotation => {
            (CRITICAL, "gap", "Lines were rotated away before they were read; keep more or larger files.")
        }
        GapCause::Removal => {
            (WARNING, "removal", "The container was removed, so its last lines may be missing.")
        }
    };
    Violation::new(Labels::new(), severity, format!("mcpp: gap in the log of {log} at {}", time_of_day(time)))
        .label("cause", label)
        .annotate("description", description.to_owned())
        .annotate("resolved", format!("mcpp: no further gap for {}.", span(GAP_DURATION)))
}
