//! The input of the rules: the state and the latest polls at one moment.

use super::containers::{Container, ContainerRecord, details_of};
use super::{EnginePoll, Finding, HealthSettings, HealthState};
use mcpp::base::event::Nanos;

/// The input of the rules.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The time of the evaluation. Rules about containers use the time of their poll, on the engine's clock.
    pub now: Nanos,
    /// The settings.
    pub settings: &'a HealthSettings,
    /// The state, which has observed `engines`.
    pub state: &'a HealthState,
    /// The latest poll of each container engine.
    pub engines: &'a [EnginePoll],
}

impl<'a> Facts<'a> {
    /// The polled containers, in the order of the polls.
    pub fn containers(&self) -> impl Iterator<Item = Container<'a>> + use<'a> {
        let Facts { now, settings, state, .. } = *self;
        let statuses = self.engines.iter().flat_map(|poll| poll.statuses.iter().map(move |one| (poll, one)));
        statuses.filter_map(move |(poll, status)| {
            let (record, activity) = (
                state.containers.get(&status.deployment.id)?,
                state.activity.deployments.get(&poll.id_of(&status.deployment)),
            );
            Some(Container { status, details: details_of(status), record, activity, poll, settings, now })
        })
    }

    /// The servers that have crashed and were removed by the engine.
    pub fn removed_servers(&self) -> impl Iterator<Item = Finding> + use<'a> {
        self.state.containers.values().filter_map(ContainerRecord::removal_finding)
    }
}
