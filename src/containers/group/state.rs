//! The roles of a group's replicas, and its policy. Its JSON form is the first line of the balancer's configuration.
//!
//! It has no secrets. A new field needs a default, and one that must not be ignored also needs a new [`VERSION`].

use std::collections::BTreeSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::config::Interval;
use crate::base::event::Nanos;
use crate::containers::Deployment;

/// The version of the format that this release writes.
const VERSION: u32 = 1;

/// Starts the line, and makes it a comment for HAProxy.
const PREFIX: &str = "# mcpp ";

/// HAProxy's largest weight. Its random choice is the more even, the larger the weights are.
const MAX_WEIGHT: f64 = 256.0;

/// What a group should be like. A replica that it does not name is a leftover.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupState {
    /// The template of all replicas.
    pub template: String,
    /// The replicas.
    pub members: Vec<Member>,
    /// The revision that gets the traffic; `None` until the first deployment has succeeded.
    pub live: Option<u32>,
    /// The revision that a rollback returns to.
    pub previous: Option<u32>,
    /// The number of live replicas that it should have.
    pub instances: u16,
    /// The canary, whose replica has [`Role::Canary`].
    pub canary: Option<Canary>,
    /// The settings of `--ha-config`.
    pub policy: Option<Policy>,
    /// The highest revision so far.
    pub last_revision: u32,
    /// The slot that was assigned last.
    pub last_slot: u16,
    /// Whether two versions must not run at once, as with `--strategy recreate`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_exclusive: bool,
    /// Until when the live version is watched. The replicas and standbys of earlier ones stay meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watched_until: Option<Nanos>,
    /// Whether a rollback has made this state, and has not reported its end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rolling_back: bool,
    /// The port at which other containers called the deployment that the group has adopted. The balancer listens there too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_port: Option<u16>,
}

/// A replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its server in the balancer, from 1. Together with the revision, it identifies the container.
    pub slot: u16,
    /// The number of its version.
    pub revision: u32,
    /// The name under which the balancer logs its calls.
    pub name: String,
    /// The port on which it listens.
    pub port: u16,
    /// Its role.
    pub role: Role,
}

/// Which new sessions a replica gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// An equal part of those that the canary leaves.
    Live,
    /// The canary's share.
    Canary,
    /// None, until a promotion or rollback: the other colour of a blue-green pair.
    Idle,
    /// None. It is removed once it has no session.
    Draining {
        /// When it is removed even with sessions.
        until: Option<Nanos>,
    },
}

/// A trial of a new version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Canary {
    /// Its share of the new sessions.
    pub percent: f64,
    /// When its traffic began.
    pub since: Nanos,
    /// Why a monitor has taken it out of traffic.
    pub failure: Option<String>,
}

/// How a group is balanced, scaled and repaired.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// How new sessions are spread.
    pub algorithm: Algorithm,
    /// The time between the balancer's health checks.
    pub check_interval: Interval,
    /// The number of failed checks that take a replica out of rotation.
    pub max_failures: u32,
    /// The least number of live replicas.
    pub min_replicas: u16,
    /// The greatest number of live replicas.
    pub max_replicas: u16,
    /// The condition for one more replica.
    pub scale_trigger: Option<ScaleTrigger>,
    /// How long a replica may be out of rotation before it is replaced; `None` if no replica is ever replaced.
    pub failover_after: Option<Interval>,
}

/// How the balancer chooses the replica of a new session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Algorithm {
    /// An even spread.
    #[default]
    RoundRobin,
    /// The replica with the fewest open requests.
    LeastConnections,
}

/// The condition for one more replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScaleTrigger {
    /// The mean usage exceeds this percentage of the CPU limit, or else of one core.
    Cpu(f64),
    /// The mean usage exceeds this percentage of the memory limit, or else of the machine's memory.
    Memory(f64),
    /// This PromQL expression has a result.
    Query(String),
}

impl Role {
    /// The name used in output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Member {
    /// Whether `container`, which belongs to the group, is this replica.
    pub fn is(&self, container: &Deployment) -> bool {
        (container.slot(), container.revision()) == (Some(self.slot), Some(self.revision))
    }
}

impl Policy {
    /// The policy of a group that has none.
    pub fn fixed(replicas: u16) -> Policy {
        Policy {
            algorithm: Algorithm::RoundRobin,
            check_interval: Interval(Duration::from_secs(5)),
            max_failures: 3,
            min_replicas: replicas,
            max_replicas: replicas,
            scale_trigger: None,
            failover_after: Some(Interval(Duration::from_secs(30))),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    group: T,
}

impl GroupState {
    /// The number of servers in a balancer. Adding one would need a reload.
    pub const SLOTS: u16 = 128;

    /// The first line of the configuration, without its end.
    pub fn to_line(&self) -> String {
        let json = serde_json::to_string(&Versioned { version: VERSION, group: self });
        PREFIX.to_owned() + &json.expect("the state has only texts, numbers and lists")
    }

    /// Parses and validates the first line of a configuration.
    pub fn from_line(line: &str) -> Result<GroupState, String> {
        let json = line.strip_prefix(PREFIX).ok_or("mcpp has not written its configuration")?;
        let damaged = |why: String| format!("the first line of its configuration is damaged: {why}");
        let Versioned::<serde_json::Value> { version, group } =
            serde_json::from_str(json).map_err(|error| damaged(error.to_string()))?;
        if version > VERSION {
            return Err(format!(
                "its state has version {version}, and this mcpp reads {VERSION}; upgrade mcpp"
            ));
        }
        let state = GroupState::deserialize(group).map_err(|error| damaged(error.to_string()))?;
        // Names become part of the balancer's commands.
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        let mut slots = BTreeSet::new();
        let mut is_valid = |one: &Member| {
            (1..=Self::SLOTS).contains(&one.slot) && slots.insert(one.slot) && is_name(&one.name)
        };
        let policy = state.effective_policy();
        match state.members.iter().find(|one| !is_valid(one)) {
            Some(one) => Err(damaged(format!("slot {} is invalid", one.slot))),
            None if policy.min_replicas > policy.max_replicas => Err(damaged("its policy is invalid".into())),
            None => Ok(state),
        }
    }

    /// Its policy, or else the default one.
    pub fn effective_policy(&self) -> Policy {
        self.policy.clone().unwrap_or_else(|| Policy::fixed(self.instances))
    }

    /// The replicas with this role.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(move |one| one.role == role)
    }

    /// The replica that is this container of the group.
    pub fn member(&self, container: &Deployment) -> Option<&Member> {
        self.members.iter().find(|one| one.is(container))
    }

    /// The canary's share of the new sessions, from 0 to 1.
    pub fn canary_share(&self) -> f64 {
        let canary = self.canary.as_ref().filter(|canary| canary.failure.is_none());
        canary.map_or(0.0, |canary| canary.percent / 100.0)
    }

    /// The weight of a replica in the balancer.
    pub fn weight(&self, role: Role) -> u16 {
        let canary = self.canary_share();
        let live = (1.0 - canary) / self.with_role(Role::Live).count().max(1) as f64;
        let share = match role {
            Role::Live => live,
            Role::Canary if canary > 0.0 => canary,
            _ => return 0,
        };
        (share / live.max(canary) * MAX_WEIGHT).round().clamp(1.0, MAX_WEIGHT) as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(live: u16, percent: f64) -> GroupState {
        let member =
            |slot| Member { slot, revision: 1, name: format!("r{slot}"), port: 80, role: Role::Live };
        let canary = Some(Canary { percent, since: 0, failure: None });
        GroupState { members: (1..=live).map(member).collect(), canary, ..GroupState::default() }
    }

    #[test]
    fn weights_give_the_canary_its_share() {
        for (live, percent) in [(1, 1.0), (1, 50.0), (3, 10.0), (3, 90.0), (50, 1.0), (50, 50.0)] {
            let state = state(live, percent);
            let [each, canary] = [Role::Live, Role::Canary].map(|role| f64::from(state.weight(role)));
            let share = canary / (canary + each * f64::from(live)) * 100.0;
            assert!((share - percent).abs() < 0.7, "{live} replicas, {percent} %: {share}");
        }
        let mut failed = state(3, 10.0);
        failed.canary.as_mut().unwrap().failure = Some("worse".into());
        assert_eq!([Role::Live, Role::Canary, Role::Idle].map(|role| failed.weight(role)), [256, 0, 0]);
    }

    #[test]
    fn a_line_of_version_1_is_read() {
        let line = r#"# mcpp {"version":1,"group":{"template":"t","members":[{"slot":2,"revision":1,"name":"a","port":80,"role":{"draining":{"until":5}}},{"slot":3,"revision":2,"name":"b","port":80,"role":"live"}],"live":2,"previous":1,"instances":1,"canary":null,"policy":{"algorithm":"round_robin","check_interval":"30s","max_failures":3,"min_replicas":1,"max_replicas":5,"scale_trigger":{"cpu":70.0},"failover_after":"30s"},"last_revision":2,"last_slot":3}}"#;
        assert_eq!(GroupState::from_line(line).unwrap().to_line(), line);
        for (from, to, expected) in [
            ("\"version\":1", "\"version\":2", "upgrade mcpp"),
            ("\"name\":\"a\"", "\"name\":\"a;b\"", "slot 2 is invalid"),
            ("\"slot\":3", "\"slot\":2", "slot 2 is invalid"),
            ("\"min_replicas\":1", "\"min_replicas\":9", "policy is invalid"),
            ("# mcpp ", "", "has not written"),
        ] {
            let error = GroupState::from_line(&line.replacen(from, to, 1)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
