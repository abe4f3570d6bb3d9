//! The servers that an earlier monitor with the same data directory has selected, and this one does not.
//!
//! * They raise no alert. Their history stays, for a monitor that selects them again.
//! * A selection that stays the same or grows deselects nothing, so a removed server keeps its alerts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::alert::Labels;
use crate::watch::health::{EnginePoll, HealthState};
use mcpp::containers::select::Selection;

/// The length of the id that names a removed container whose name is unknown.
const SHORT_ID_LENGTH: usize = 12;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Deselected {
    /// The alternatives of the latest selection.
    selected: BTreeSet<String>,
    /// The servers of a wider selection, until a poll shows which of them are still selected.
    doubtful: BTreeSet<String>,
    /// Deployments, templates and short ids.
    names: BTreeSet<String>,
}

/// One text for each way in which a container can match.
fn alternatives(selection: &Selection) -> Vec<String> {
    let mut targets =
        Vec::from_iter(selection.targets.iter().map(String::as_str).chain(selection.all.then_some("--all")));
    let mut projects = Vec::from_iter(selection.projects.iter().map(String::as_str));
    for list in [&mut targets, &mut projects] {
        if list.is_empty() {
            list.push("*");
        }
    }

    let labels = BTreeSet::from_iter(selection.labels.iter().map(|label| (&label.key, &label.value)));
    let excluded = BTreeSet::from_iter(&selection.exclude);
    let pairs = targets.iter().flat_map(|target| projects.iter().map(move |project| (target, project)));
    pairs
        .map(|(target, project)| serde_json::json!([target, project, labels, excluded]).to_string())
        .collect()
}

impl Deselected {
    /// Applies the selections of a monitor that starts with the saved state `health`.
    pub fn select(&mut self, selections: &[&Selection], health: &HealthState) {
        let selected = BTreeSet::from_iter(selections.iter().copied().flat_map(alternatives));
        if !self.selected.is_subset(&selected) {
            self.doubtful.extend(health.activity.deployments.keys().map(|id| id.name.clone()));
            self.doubtful.extend(health.history.services.keys().map(|service| service.id.name.clone()));
            self.doubtful.extend(
                health.containers.keys().filter_map(|id| id.get(..SHORT_ID_LENGTH)).map(str::to_owned),
            );
        }
        self.selected = selected;

        // A named server stays selected without a container.
        for target in selections.iter().flat_map(|selection| &selection.targets) {
            self.reselect(target.rsplit([':', '/']).next().unwrap_or(target));
        }
    }

    fn reselect(&mut self, name: &str) {
        self.doubtful.remove(name);
        self.names.remove(name);
    }

    /// Applies the polls, which have the selected containers. Returns whether further servers are deselected.
    pub fn observe(&mut self, polls: &[EnginePoll]) -> bool {
        for one in polls.iter().flat_map(|poll| &poll.statuses).map(|status| &status.deployment) {
            let names = [one.name.as_str(), one.short_id()]
                .into_iter()
                .chain(one.template.as_deref())
                .chain(one.proxy_for.as_deref());
            names.for_each(|name| self.reselect(name));
        }
        for name in
            polls.iter().flat_map(|poll| poll.removed.values()).filter_map(|events| events.name.as_ref())
        {
            self.reselect(name);
        }

        if self.doubtful.is_empty() || !polls.iter().all(EnginePoll::has_succeeded) {
            return false;
        }
        self.names.append(&mut self.doubtful);
        true
    }

    /// Whether a poll has yet to decide about a server.
    pub fn doubts(&self, name: &str) -> bool {
        self.doubtful.contains(name)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Whether an alert with these labels is about a deselected server.
    pub fn covers(&self, labels: &Labels) -> bool {
        labels.get("deployment").or_else(|| labels.get("template")).is_some_and(|name| self.contains(name))
    }
}
