//! Links each proxy (`mcpp proxy --as NAME` in its own container) to the containers behind it, its *targets*.
//!
//! * NAME is a Compose service of the proxy's project, or else a container name.
//! * A proxy is selected with its targets, and stays selected.
//! * Its log has the origin of one target. Without a target, it keeps the last one's origin, or else takes only NAME.
//! * A group's balancer is a proxy for its replicas. Its log keeps its own origin, and each call line names its replica.
//! * It observes its targets from its creation to its latest exit. A proxy that is not selected observes nothing.
//!
//! The caller supplies container lists, inspections and events; this module performs no I/O.
//!
//! If that service has several replicas, all calls count for the first.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::deployment::{ContainerState, Deployment, proxied_by};
use super::events::{ContainerAction, ContainerEvent};
use super::select::ResolvedSelection;
use crate::base::event::{Nanos, ObservedElsewhere, Origin};
use crate::base::sorting::IntoMap as _;

/// Periods of removed proxies that are kept per target, for a reader that lags behind.
const MAX_PAST_PERIODS: usize = 8;

/// The containers of an engine, and the links from the selected proxies to their targets.
#[derive(Debug)]
pub struct ProxyLinks {
    selection: ResolvedSelection,
    containers: BTreeMap<String, LinkedContainer>,
    /// By the proxy's id.
    links: BTreeMap<String, ProxyLink>,
}

#[derive(Debug)]
struct LinkedContainer {
    deployment: Deployment,
    /// End of its latest run: [`Nanos::MAX`] while it runs, and `None` if it never started.
    until: Option<Nanos>,
    /// When proxies that have been removed observed it.
    past_periods: Vec<Range<Nanos>>,
}

#[derive(Debug, PartialEq, Eq)]
struct ProxyLink {
    /// The origin of the proxy's log.
    origin: Origin,
    /// Ids of the targets.
    targets: Vec<String>,
    /// Their origins, if the proxy is a balancer.
    replicas: Vec<Origin>,
    /// When the proxy observed them; `None` if it never started.
    period: Option<Range<Nanos>>,
}

impl LinkedContainer {
    fn new(deployment: Deployment) -> LinkedContainer {
        let finished = deployment.details.as_ref().and_then(|details| details.finished);
        let until = match &deployment.state {
            ContainerState::Created | ContainerState::Unknown => None,
            state if state.is_active() => Some(Nanos::MAX),
            _ => Some(finished.unwrap_or(Nanos::MIN)),
        };
        LinkedContainer { deployment, until, past_periods: Vec::new() }
    }

    /// Orders targets: running ones, then those about to start, each by name.
    fn rank(&self) -> (bool, bool, &str) {
        (self.until != Some(Nanos::MAX), self.until.is_some(), &self.deployment.name)
    }
}

impl ProxyLinks {
    /// Creates the links of an engine without containers.
    pub fn new(selection: ResolvedSelection) -> ProxyLinks {
        ProxyLinks { selection, containers: BTreeMap::new(), links: BTreeMap::new() }
    }

    /// Applies a container list in which possible proxies are inspected. Missing containers were removed by `now`.
    pub fn on_listed(&mut self, all: &[Deployment], now: Nanos) {
        let listed: BTreeSet<&String> = all.iter().map(|one| &one.id).collect();
        let removed: Vec<String> =
            self.containers.keys().filter(|id| !listed.contains(id)).cloned().collect();
        for id in removed {
            self.on_removed(&id, now);
        }
        for one in all {
            let past_periods =
                self.containers.remove(&one.id).map(|old| old.past_periods).unwrap_or_default();
            let container = LinkedContainer { past_periods, ..LinkedContainer::new(one.clone()) };
            self.containers.insert(one.id.clone(), container);
        }
    }

    /// Applies an inspection. Events that were applied meanwhile may be newer, so they decide the container's state.
    pub fn on_inspected(&mut self, inspected: &Deployment) {
        let Some(known) = self.containers.get_mut(&inspected.id) else { return };
        let LinkedContainer { deployment, until, .. } = LinkedContainer::new(inspected.clone());
        (known.deployment, known.until) = (deployment, known.until.or(until));
    }

    /// Applies an event that happened at `time`. Returns whether events of its type can change a link.
    pub fn on_event(&mut self, event: &ContainerEvent, time: Nanos) -> bool {
        if matches!(event.action, ContainerAction::Create | ContainerAction::Start) {
            let new =
                || LinkedContainer::new(Deployment { created: Some(time), ..Deployment::from_event(event) });
            self.containers.entry(event.id.clone()).or_insert_with(new);
        }
        let Some(known) = self.containers.get_mut(&event.id) else { return false };
        match (&event.action, &event.name) {
            (ContainerAction::Create, _) => {}
            (ContainerAction::Start, _) => known.until = Some(Nanos::MAX),
            (ContainerAction::Die, _) => known.until = Some(time),
            (ContainerAction::Rename, Some(name)) => known.deployment.rename(name),
            (ContainerAction::Destroy, _) => self.on_removed(&event.id, time),
            _ => return false,
        }
        true
    }

    fn on_removed(&mut self, id: &str, time: Nanos) {
        self.containers.remove(id);
        let Some(ProxyLink { targets, period: Some(period), .. }) = self.links.get(id) else { return };
        for target in targets {
            let Some(LinkedContainer { past_periods, .. }) = self.containers.get_mut(target) else {
                continue;
            };
            past_periods.push(period.start..period.end.min(time));
            past_periods.drain(..past_periods.len().saturating_sub(MAX_PAST_PERIODS));
        }
    }

    /// Links the proxies again after changes. Returns the ids of the existing proxies and targets that this affects.
    pub fn relink(&mut self) -> BTreeSet<String> {
        let links = self.containers.iter().filter_map(|(id, one)| Some((id.clone(), self.link(one)?)));
        let links: BTreeMap<String, ProxyLink> = links.into_map();
        let mut changed = BTreeSet::new();
        for (id, link) in self.links.iter().chain(&links) {
            if self.links.get(id) != links.get(id) {
                changed.extend(link.targets.iter().chain([id]).cloned());
            }
        }
        self.links = links;
        // The rest of a removed container's log is read as before.
        changed.retain(|id| self.containers.contains_key(id));
        changed
    }

    /// The link of a container, if it is a selected proxy with a log.
    fn link(&self, container: &LinkedContainer) -> Option<ProxyLink> {
        let proxy = &container.deployment;
        let name = proxy.proxy_for.as_ref()?;
        let targets = proxied_by(proxy, self.containers.values().map(|one| &one.deployment));
        let driver = proxy.details.as_ref().and_then(|details| details.log_driver.as_deref());
        if targets.iter().any(|target| target.id == proxy.id)
            || matches!(driver, Some("none" | "passthrough"))
            || self.selection.excludes(proxy)
        {
            return None;
        }
        let alias = Deployment { name: name.clone(), ..proxy.clone() };
        let previous = self.links.get(&proxy.id);
        let is_selected = |one: &&Deployment| self.selection.matches(one);
        if previous.is_none() && !targets.iter().chain(&[proxy, &alias]).any(is_selected) {
            return None;
        }
        let first = targets.iter().map(|target| &self.containers[&target.id]).min_by_key(|one| one.rank());
        let origin = match (first, previous) {
            _ if proxy.is_balancer() => proxy.to_origin(),
            (Some(target), _) => target.deployment.to_origin(),
            (None, Some(previous)) => previous.origin.clone(),
            (None, None) => alias.to_origin(),
        };
        Some(ProxyLink {
            origin,
            targets: targets.iter().map(|target| target.id.clone()).collect(),
            replicas: targets
                .iter()
                .filter(|_| proxy.is_balancer())
                .map(|target| target.to_origin())
                .collect(),
            period: container.until.map(|until| proxy.created.unwrap_or(Nanos::MIN)..until),
        })
    }

    /// Whether a container was listed or created, and has not been removed since.
    pub fn exists(&self, id: &str) -> bool {
        self.containers.contains_key(id)
    }

    /// The origin of a container's log, if the container is a selected proxy.
    pub fn origin_of(&self, id: &str) -> Option<&Origin> {
        self.links.get(id).map(|link| &link.origin)
    }

    /// When proxies observed a container's calls.
    pub fn observed(&self, id: &str) -> ObservedElsewhere {
        let own = self.links.values().filter(|link| link.targets.iter().any(|target| target == id));
        let mut periods: Vec<Range<Nanos>> = own.filter_map(|link| link.period.clone()).collect();
        let has_proxy = !periods.is_empty();
        periods.extend(self.containers.get(id).into_iter().flat_map(|one| one.past_periods.clone()));
        ObservedElsewhere { periods, has_proxy, ..ObservedElsewhere::default() }
    }

    /// The origins of a selected balancer's replicas.
    pub fn replicas_of(&self, id: &str) -> Vec<Origin> {
        self.links.get(id).map(|link| link.replicas.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
