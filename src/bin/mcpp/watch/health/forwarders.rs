//! Judges whether a cluster's agents and aggregators pass on its logs, from their pods and their own accounts.
//!
//! * Only a node with a selected pod needs an agent.
//! * A forwarder that does not answer the monitor is judged by its pod's readiness, which the kubelet asks for.

use std::collections::{BTreeMap, BTreeSet};

use glob::Pattern;
use serde::{Deserialize, Serialize};

use super::EnginePoll;
use super::containers::describe_exit;
use mcpp::base::event::pod::NODE_LABEL;
use mcpp::base::event::{MINUTE, Nanos};
use mcpp::base::sorting::IntoMap as _;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::replica::Wait;

/// How long a restarted forwarder must run before it counts as working, and before its crash loop is over.
const PROBATION: Nanos = MINUTE;
const RECOVERY: Nanos = 5 * MINUTE;

/// How long an agent may take to find a new pod.
const DISCOVERY_TIME: Nanos = MINUTE;

/// A place where logs are passed on. It outlives the pod that fills it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
pub enum ForwarderId {
    /// The agent of the node with this name.
    #[strum(to_string = "the agent on {0}")]
    Agent(String),
    /// The aggregator with this pod name.
    #[strum(to_string = "the aggregator {0}")]
    Aggregator(String),
}

/// The answer of a forwarder's `/readyz`.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Readiness {
    reasons: Vec<Reason>,
    #[serde(default)]
    warnings: Vec<Reason>,
    #[serde(default)]
    losses: Vec<Reason>,
    /// The uids of the pods that an agent reads.
    pods: Option<BTreeSet<String>>,
}

#[derive(Clone, Debug, Deserialize)]
struct Reason {
    reason: String,
    sink: Option<String>,
    /// Only a loss has one.
    cause: Option<String>,
}

/// The pod of an agent or aggregator.
#[derive(Clone, Debug)]
pub struct Forwarder {
    /// Its place.
    pub id: ForwarderId,
    /// The pod, with its details.
    pub pod: Deployment,
    /// Its answer, or why there is none.
    pub readiness: Result<Readiness, String>,
}

/// The latest poll of the forwarders.
#[derive(Clone, Debug, Default)]
pub enum ForwarderPoll {
    /// The monitor has none to watch.
    #[default]
    Disabled,
    /// The first poll has not finished.
    Pending,
    /// Their pods cannot be listed, for this reason.
    Failed(String),
    /// Their pods, oldest first.
    Listed {
        /// The nodes that need no agent.
        exempt_nodes: Vec<Pattern>,
        /// Agents and aggregators.
        forwarders: Vec<Forwarder>,
    },
}

/// Why the logs that pass a forwarder are in doubt.
#[derive(Debug, PartialEq, Eq)]
pub enum ForwarderProblem {
    /// They do not arrive.
    Stopped(String),
    /// They wait for one of the final sinks.
    Undelivered(String),
    /// Some do not arrive.
    Partial(String),
    /// It is ready, but does not answer the monitor.
    Unreachable(String),
    /// It works, but has restarted recently.
    Recovering,
}

impl ForwarderPoll {
    /// The problems of the forwarders, and the missing agents.
    pub fn problems(&self, engines: &[EnginePoll], now: Nanos) -> Vec<(ForwarderId, ForwarderProblem)> {
        let ForwarderPoll::Listed { exempt_nodes, forwarders } = self else { return Vec::new() };
        let own = BTreeSet::from_iter(forwarders.iter().map(|one| &one.pod.id));
        let latest = forwarders.iter().map(|one| (&one.id, one)).into_map();

        let aggregators = latest.keys().filter(|id| matches!(id, ForwarderId::Aggregator(_)));
        let mut needed = aggregators.map(|id| ((*id).clone(), Vec::new())).into_map();
        let has_aggregators = !needed.is_empty();
        let statuses =
            engines.iter().find(|poll| poll.is_cluster).into_iter().flat_map(|poll| &poll.statuses);
        for pod in statuses.map(|status| &status.deployment).filter(|pod| !own.contains(&pod.id)) {
            let writes = matches!(pod.state, ContainerState::Running | ContainerState::Restarting);
            if let Some(node) = pod
                .label(NODE_LABEL)
                .filter(|node| writes && !exempt_nodes.iter().any(|one| one.matches(node)))
            {
                needed.entry(ForwarderId::Agent(node.to_owned())).or_default().push(pod);
            }
        }

        let judge = |(id, pods): (ForwarderId, Vec<&Deployment>)| {
            let problem = match latest.get(&id) {
                Some(forwarder) => forwarder.problem(&pods, has_aggregators, now)?,
                None => ForwarderProblem::Stopped(
                    "it has no pod; check the DaemonSet's events, tolerations and node selector, or add the node to `exempt_nodes`".to_owned(),
                ),
            };
            Some((id, problem))
        };
        needed.into_iter().filter_map(judge).collect()
    }
}

fn join(reasons: &[Reason]) -> String {
    let describe = |Reason { reason, sink, .. }: &Reason| match sink {
        Some(sink) => format!("sink {sink}: {reason}"),
        None => reason.clone(),
    };
    Vec::from_iter(reasons.iter().map(describe)).join("; ")
}

fn started(pod: &Deployment) -> Option<Nanos> {
    pod.details.as_ref()?.started
}

impl Forwarder {
    /// `pods` are those that it must read.
    fn problem(&self, pods: &[&Deployment], has_aggregators: bool, now: Nanos) -> Option<ForwarderProblem> {
        let restarts = self.pod.details.as_ref().and_then(|details| details.restarts).unwrap_or(0);
        let has_restarted = |within: Nanos| restarts > 0 && started(&self.pod) > Some(now - within);
        if self.pod.state != ContainerState::Running || has_restarted(PROBATION) {
            return Some(ForwarderProblem::Stopped(self.describe_pod()));
        }

        let readiness = match &self.readiness {
            Ok(readiness) => readiness,
            Err(why) if self.pod.replica.as_ref().is_some_and(|replica| replica.is_ready) => {
                let unreachable = ForwarderProblem::Unreachable(why.clone());
                return Some(if has_restarted(RECOVERY) {
                    ForwarderProblem::Recovering
                } else {
                    unreachable
                });
            }
            Err(why) => return Some(ForwarderProblem::Stopped(format!("it is not ready: {why}"))),
        };
        if !readiness.reasons.is_empty() {
            let is_last = matches!(self.id, ForwarderId::Aggregator(_)) || !has_aggregators;
            let waits = is_last && readiness.reasons.iter().all(|one| one.sink.is_some());
            let why = join(&readiness.reasons);
            return Some(if waits {
                ForwarderProblem::Undelivered(why)
            } else {
                ForwarderProblem::Stopped(why)
            });
        }

        let is_unread = |pod: &&&Deployment| {
            started(pod) < Some(now - DISCOVERY_TIME)
                && readiness.pods.as_ref().is_some_and(|read| !read.contains(&pod.id))
        };
        if let Some(pod) = pods.iter().find(is_unread) {
            let why = format!(
                "it does not read {}; check its selection, permissions and mounts",
                pod.scoped_name()
            );
            return Some(ForwarderProblem::Stopped(why));
        }
        if has_restarted(RECOVERY) {
            return Some(ForwarderProblem::Recovering);
        }
        (!readiness.warnings.is_empty()).then(|| ForwarderProblem::Partial(join(&readiness.warnings)))
    }

    /// Describes a pod that does not run steadily.
    fn describe_pod(&self) -> String {
        let Some(replica) = self.pod.replica.as_deref() else {
            return "it has no pod".to_owned();
        };
        let is_out_of_memory = self.pod.details.as_ref().is_some_and(|details| details.out_of_memory);
        let state = match (&replica.wait, self.pod.exit_code) {
            _ if self.pod.state == ContainerState::Removing => "is being deleted".to_owned(),
            (Some(Wait::Starting(why) | Wait::Pending(why) | Wait::CannotStart(why)), _) => {
                format!("does not start: {why}")
            }
            (Some(Wait::NodeLost(node)), _) => format!("is on {node}, which is not ready"),
            (_, Some(code)) => describe_exit(code, is_out_of_memory),
            _ => "has restarted".to_owned(),
        };
        format!("its pod {} {state}", replica.pod)
    }
}

/// The nodes whose agent did not work when a pod last needed it, with that time. Their alerts outlast the pauses between
/// short pods.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct UncoveredNodes(BTreeMap<String, Nanos>);

impl UncoveredNodes {
    /// Applies a poll. A node is forgotten once it has a working agent, or has needed none for `retention`.
    pub fn observe(&mut self, poll: &ForwarderPoll, engines: &[EnginePoll], now: Nanos, retention: Nanos) {
        let ForwarderPoll::Listed { forwarders, .. } = poll else { return };
        self.0.retain(|_, time| (0..retention).contains(&(now - *time)));
        for forwarder in forwarders {
            if let ForwarderId::Agent(node) = &forwarder.id
                && !matches!(forwarder.problem(&[], false, now), Some(ForwarderProblem::Stopped(_)))
            {
                self.0.remove(node);
            }
        }

        for problem in poll.problems(engines, now) {
            if let (ForwarderId::Agent(node), ForwarderProblem::Stopped(_)) = problem {
                self.0.insert(node, now);
            }
        }
    }

    /// Whether it is such a node, and has no pod that needs its agent.
    pub fn is_idle(&self, node: &str, now: Nanos) -> bool {
        self.0.get(node).is_some_and(|time| *time < now)
    }
}

/// A loss that a forwarder's process has reported.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForwarderLoss {
    /// The forwarder.
    pub id: ForwarderId,
    /// Its cause and count.
    pub text: String,
    /// Whether it is not known that records are missing.
    #[serde(default)]
    pub is_suspected: bool,
    /// When the count last grew.
    pub time: Nanos,
    /// The pod's uid.
    pod: String,
}

/// The losses by process and cause. An account has only their totals, so their times are those of the polls.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ForwarderLosses(BTreeMap<String, ForwarderLoss>);

impl ForwarderLosses {
    /// Applies a poll. A loss is kept while its process may report it again, and at least for `retention`.
    pub fn observe(&mut self, poll: &ForwarderPoll, now: Nanos, retention: Nanos) {
        let ForwarderPoll::Listed { forwarders, .. } = poll else { return };
        let mut reported = BTreeSet::new();
        for Forwarder { id, pod, readiness } in forwarders {
            for Reason { reason, cause, .. } in readiness.iter().flat_map(|readiness| &readiness.losses) {
                let subject = reason.trim_end_matches(|c: char| c.is_ascii_digit());
                let key = format!("{} {} {subject}", pod.id, started(pod).unwrap_or(0));
                if reported.insert(key.clone()) && self.0.get(&key).is_none_or(|known| known.text != *reason)
                {
                    self.0.insert(
                        key,
                        ForwarderLoss {
                            id: id.clone(),
                            text: reason.clone(),
                            is_suspected: cause.as_deref() == Some("suspected_gaps"),
                            time: now,
                            pod: pod.id.clone(),
                        },
                    );
                }
            }
        }

        let silent = BTreeSet::from_iter(
            forwarders.iter().filter(|one| one.readiness.is_err()).map(|one| &one.pod.id),
        );
        self.0.retain(|key, loss| {
            loss.time = loss.time.min(now);
            now - loss.time < retention || reported.contains(key) || silent.contains(&loss.pod)
        });
    }

    /// The losses that have grown after a time.
    pub fn after(&self, time: Nanos) -> impl Iterator<Item = &ForwarderLoss> {
        self.0.values().filter(move |loss| loss.time > time)
    }
}
