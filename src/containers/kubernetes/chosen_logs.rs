//! Applies the user's choice of containers and namespaces to the cache's pods.

use std::collections::BTreeSet;

use super::objects::Pod;
use super::state::ClusterState;
use crate::base::config::suggest;
use crate::containers::replica::PodLogs;

fn matches(pattern: &str, name: &str) -> bool {
    glob::Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(name))
}

impl ClusterState {
    /// Whether the logs of the containers with this name are read.
    pub fn reads(&self, container: &str) -> bool {
        self.chosen.as_ref().is_none_or(|name| name == container) && !self.excludes_container(container)
    }

    fn excludes_container(&self, name: &str) -> bool {
        self.exclusions.containers.iter().any(|pattern| matches(pattern, name))
    }

    /// Whether a pod's namespace is excluded, or each of its containers.
    pub(super) fn excludes(&self, pod: &Pod) -> bool {
        self.exclusions.namespaces.iter().any(|pattern| matches(pattern, pod.namespace()))
            || !self.exclusions.containers.is_empty()
                && pod.containers().all(|one| self.excludes_container(&one.name))
    }

    /// Whether a pod has logs to read.
    pub fn logs_of(&self, pod: &Pod) -> PodLogs {
        if pod.runs().any(|run| self.reads(&run.container)) {
            PodLogs::Present
        } else if pod.containers().any(|one| self.reads(&one.name)) {
            PodLogs::NotStarted
        } else {
            PodLogs::NotChosen
        }
    }

    /// Warns of each name that no pod has.
    pub(super) fn warn_of_unused_names(&self) {
        let containers = BTreeSet::from_iter(
            self.pods().flat_map(|entry| entry.pod.containers()).map(|one| one.name.as_str()),
        );
        let namespaces = BTreeSet::from_iter(self.pods().map(|entry| entry.pod.namespace()));

        for (what, patterns, known) in [
            ("container", self.chosen.as_slice(), &containers),
            ("excluded container", &self.exclusions.containers, &containers),
            ("excluded namespace", &self.exclusions.namespaces, &namespaces),
        ] {
            for pattern in patterns.iter().filter(|pattern| !known.iter().any(|name| matches(pattern, name)))
            {
                let near = suggest::near_miss(pattern, known.iter().copied())
                    .map(|name| format!("; did you mean '{name}'?"));
                tracing::warn!("no pod has the {what} '{pattern}'{}", near.unwrap_or_default());
            }
        }
    }
}
