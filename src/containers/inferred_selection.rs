//! The containers that a view shows if none is named, and labels do not decide.
//!
//! * These are the Compose project of the working directory, or else the containers that look like MCP servers.
//! * Its targets add to `--all`, so labelled containers outside Compose, and those that start later, still join.
//! * The folder's project outranks the labels of other projects, unless it has ended and has no likely server.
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
    /// The other projects that have labelled containers, which are left out.
    pub outranked: BTreeSet<String>,
}

impl InferredSelection {
    /// Returns `None` if labels decide, or there is no container to take. `engine_of` returns a container's engine.
    pub async fn find<'e>(
        all: &[Deployment],
        engine_of: impl Fn(&Deployment) -> Option<&'e Client>,
    ) -> Option<InferredSelection> {
        let labelled = Selection { all: true, ..Selection::default() }.to_matcher();
        let projects = compose::local_projects(all);
        let is_local =
            |one: &Deployment| one.project.as_ref().is_some_and(|project| projects.contains(project));
        let chosen = Vec::from_iter(all.iter().filter(|one| labelled.matches(one)));
        if chosen.iter().any(|one| projects.is_empty() || is_local(one)) {
            return None;
        }

        let candidates = all.iter().filter(|one| !labelled.excludes(one));
        let candidates =
            candidates.filter(|one| if projects.is_empty() { one.state.is_active() } else { is_local(one) });
        let classified = mcp_detection::classify_each(candidates, engine_of).await;
        let likely = classified.into_iter().filter(|(_, is_likely)| *is_likely);
        let servers = BTreeSet::from_iter(likely.map(|(one, _)| one.scoped_name()));

        let is_running = all.iter().any(|one| is_local(one) && one.state.is_active());
        let has_no_rival = chosen.is_empty() && !projects.is_empty();
        let outranked = chosen.iter().filter_map(|one| one.project.clone()).collect();
        (is_running || has_no_rival || !servers.is_empty()).then_some(InferredSelection {
            projects,
            servers,
            outranked,
        })
    }

    /// The containers to show.
    pub fn to_selection(&self) -> Selection {
        if self.projects.is_empty() {
            labelled_and("name", &self.servers)
        } else {
            // A removed container's project may not be listed any more.
            let exclude =
                vec![format!("project:!{}", Vec::from_iter(self.projects.iter().cloned()).join(","))];
            Selection { exclude, ..labelled_and("project", &self.projects) }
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
