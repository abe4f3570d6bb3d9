//! The rules about a group, which its balancer and its canary carry.

use super::containers::Container;
use super::{Finding, Rule, Severity};
use mcpp::containers::group::Role;

impl Container<'_> {
    pub(super) fn group_finding(&self) -> Option<Finding> {
        let (group, own) = (self.status.group.as_deref()?, &self.status.deployment);
        if own.is_balancer() {
            let (serving, wanted) = (group.serving(), usize::from(group.state.instances));
            let severity = if serving == 0 { Severity::Down } else { Severity::Warning };
            let why = format!("{serving} of {wanted} live replicas of {} are in rotation", group.name);
            return (serving < wanted).then(|| self.record.finding(Rule::ReplicasMissing, severity, why));
        }
        let canary = group
            .state
            .canary
            .as_ref()
            .filter(|_| group.state.with_role(Role::Canary).any(|one| one.is(own)))?;
        let why = format!("canary taken out of traffic: {}", canary.failure.as_ref()?);
        Some(self.record.finding(Rule::CanaryFailing, Severity::Failing, why))
    }
}
