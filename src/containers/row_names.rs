//! The names of deployments in a table: as short as the other rows allow.

use std::collections::{HashMap, HashSet};

use super::deployment::{Deployment, has_several_namespaces};

/// Names the rows of one table.
pub struct RowNames {
    shows_namespace: bool,
    /// Whether the rows have projects, but no templates.
    shows_project: bool,
    /// The short names that containers with different names have.
    ambiguous: HashSet<String>,
}

impl RowNames {
    /// Looks at all rows.
    pub fn new<'a>(all: impl Iterator<Item = &'a Deployment> + Clone) -> RowNames {
        let mut owners = HashMap::new();
        let mut ambiguous = HashSet::new();
        for one in all.clone() {
            let short = one.service_name().unwrap_or(&one.name);
            if *owners.entry(short).or_insert(&one.name) != &one.name {
                ambiguous.insert(short.to_owned());
            }
        }

        let shows_project =
            all.clone().all(|one| one.template.is_none()) && all.clone().any(|one| one.project.is_some());
        RowNames { shows_namespace: has_several_namespaces(all), shows_project, ambiguous }
    }

    /// The title of the column beside the names.
    pub fn parent_title(&self) -> &'static str {
        if self.shows_project { "Project" } else { "Template" }
    }

    /// A row's cell in that column.
    pub fn parent_of<'a>(&self, one: &'a Deployment) -> &'a str {
        if self.shows_project { &one.project } else { &one.template }.as_deref().unwrap_or_default()
    }

    /// The name of a row's Compose service, unless another row has it too.
    pub fn service<'a>(&self, one: &'a Deployment) -> Option<&'a str> {
        one.service_name().filter(|name| !self.ambiguous.contains(*name))
    }

    /// A row's name, with its namespace and its host if there are several.
    pub fn of(&self, one: &Deployment) -> String {
        if self.shows_namespace {
            return one.with_host(one.scoped_name());
        }
        one.with_host(self.service(one).unwrap_or(&one.name).to_owned())
    }
}
