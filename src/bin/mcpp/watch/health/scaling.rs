//! Decides when a group gets one replica more or fewer.

use mcpp::base::event::{MINUTE, Nanos};
use mcpp::containers::group::{GroupStatus, Role, ScaleTrigger};
use mcpp::containers::status_collector::DeploymentStatus;

/// How long the trigger has to hold for one more replica.
const SCALE_UP_AFTER: Nanos = MINUTE;

/// How long one replica has to be dispensable.
const SCALE_DOWN_AFTER: Nanos = 5 * MINUTE;

/// A group's load at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    /// The trigger holds.
    High,
    /// It would not hold even with one replica fewer.
    Low,
    /// Neither, or it is unknown.
    #[default]
    Steady,
}

impl Load {
    /// Evaluates a group's trigger. `query` is the result of one in PromQL.
    pub fn of(group: &GroupStatus, all: &[DeploymentStatus], query: Option<bool>) -> Load {
        let is_live = |one: &&DeploymentStatus| {
            let member =
                group.state.member(&one.deployment).filter(|_| one.deployment.group() == Some(&group.name));
            member.is_some_and(|member| member.role == Role::Live)
        };
        let live = all.iter().filter(is_live);
        let cpu = |one: &DeploymentStatus| {
            Some(one.usage.as_ref()?.cpu_percent? / one.deployment.own_cpu_limit().unwrap_or(1.0))
        };
        match group.state.policy.as_ref().and_then(|policy| policy.scale_trigger.as_ref()) {
            Some(ScaleTrigger::Cpu(limit)) => Load::of_usage(live.map(cpu).collect(), *limit),
            Some(ScaleTrigger::Memory(limit)) => {
                Load::of_usage(live.map(|one| one.sample?.memory).collect(), *limit)
            }
            Some(ScaleTrigger::Query(_)) => {
                query.map_or(Load::Steady, |holds| if holds { Load::High } else { Load::Low })
            }
            None => Load::Steady,
        }
    }

    /// `percents` is missing if the usage of any replica is.
    fn of_usage(percents: Option<Vec<f64>>, limit: f64) -> Load {
        let Some(percents) = percents.filter(|all| !all.is_empty()) else { return Load::Steady };
        match (percents.iter().sum::<f64>(), percents.len() as f64) {
            (sum, count) if sum > limit * count => Load::High,
            (sum, count) if sum <= limit * (count - 1.0) => Load::Low,
            _ => Load::Steady,
        }
    }
}

/// The recent load of one group.
#[derive(Debug, Default)]
pub struct Autoscaler {
    /// The load, and the number of replicas that had it.
    seen: (Load, u16),
    since: Nanos,
}

impl Autoscaler {
    /// Applies the load of `instances` replicas, and returns the number that it calls for, if that differs.
    pub fn step(&mut self, load: Load, instances: u16, now: Nanos) -> Option<u16> {
        if self.seen != (load, instances) || now < self.since {
            *self = Autoscaler { seen: (load, instances), since: now };
        }
        match (load, now - self.since) {
            (Load::High, SCALE_UP_AFTER..) => Some(instances.saturating_add(1)),
            (Load::Low, SCALE_DOWN_AFTER..) => Some(instances.saturating_sub(1)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::base::event::SECOND;

    #[test]
    fn a_replica_is_dispensable_only_if_the_others_stay_below_the_trigger() {
        let load = |percents: &[f64]| Load::of_usage(Some(percents.to_vec()), 70.0);
        assert_eq!(
            [load(&[90.0, 60.0]), load(&[40.0, 40.0]), load(&[30.0, 40.0])],
            [Load::High, Load::Steady, Load::Low]
        );
        assert_eq!([load(&[]), Load::of_usage(None, 70.0)], [Load::Steady; 2]);
    }

    #[test]
    fn each_step_needs_an_uninterrupted_period() {
        let mut scaler = Autoscaler::default();
        let polls = [
            (0, Load::High, 2, None),
            (45, Load::Steady, 2, None),
            (60, Load::High, 2, None),
            (120, Load::High, 2, Some(3)),
            (135, Load::High, 3, None),
            (150, Load::Low, 3, None),
            (435, Load::Low, 3, None),
            (450, Load::Low, 3, Some(2)),
        ];
        for (second, load, instances, expected) in polls {
            assert_eq!(scaler.step(load, instances, second * SECOND), expected, "at {second} s");
        }
    }
}
