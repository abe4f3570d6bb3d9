//! The containers that a view for people shows if none is labelled or named.
//!
//! * These are the Compose project of the working directory, or else the containers that look like MCP servers.
//! * Its targets add to `--all`, so labelled containers that start later still join.
//! * A project may have a database, so only the containers that look like MCP servers are probed.

use std::collections::BTreeSet;

use super::client::Client;
use super::deployment::Deployment;
use super::select::{ResolvedSelection, Selection};
use super::{compose, mcp_detection};

/// The containers in place of the labelled ones.
pub struct InferredSelection {
    /// The Compose projects; none outside their folders.
    pub projects: BTreeSet<String>,
    /// The names of the containers that look like MCP servers.
    pub servers: BTreeSet<String>,
}

impl InferredSelection {
    /// Returns `None` if a container is labelled, or there is none to take. `engine_of` returns a container's engine.
    pub async fn find<'e>(
        all: &[Deployment],
        engine_of: impl Fn(&Deployment) -> Option<&'e Client>,
    ) -> Option<InferredSelection> {
        let labelled = Selection { all: true, ..Selection::default() }.to_matcher();
        if all.iter().any(|one| labelled.matches(one)) {
            return None;
        }

        let projects = compose::local_projects(all);
        let candidates = all.iter().filter(|one| !labelled.excludes(one)).filter(|one| {
            if projects.is_empty() {
                one.state.is_active()
            } else {
                one.project.as_ref().is_some_and(|project| projects.contains(project))
            }
        });
        let classified = mcp_detection::classify_each(candidates, engine_of).await;
        let likely = classified.into_iter().filter(|(_, is_likely)| *is_likely);
        let servers = BTreeSet::from_iter(likely.map(|(one, _)| one.scoped_name()));

        (!projects.is_empty() || !servers.is_empty()).then_some(InferredSelection { projects, servers })
    }

    /// The containers to show.
    pub fn to_selection(&self) -> Selection {
        if self.projects.is_empty() {
            labelled_and("name", &self.servers)
        } else {
            labelled_and("project", &self.projects)
        }
    }

    /// The containers to probe.
    pub fn to_probed(&self) -> ResolvedSelection {
        labelled_and("name", &self.servers).to_matcher()
    }
}

fn labelled_and(kind: &str, names: &BTreeSet<String>) -> Selection {
    let targets = names.iter().map(|name| format!("{kind}:{name}")).collect();
    Selection { all: true, targets, ..Selection::default() }
}
