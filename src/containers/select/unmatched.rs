//! The warning for a selection that no container matches.

use std::cmp::Reverse;
use std::fmt;

use super::{ContainerState, Deployment, ResolvedSelection, Selection};
use crate::base::self_container;
use crate::base::sorting::SharedSort as _;
use crate::containers::compose;

/// Maximum number of running containers listed in the warning.
const MAX_SHOWN: usize = 5;

/// A selection, or targets of one, that no container matches; displayed as a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmatched {
    /// The targets as they were written; none if the selection has none.
    targets: Vec<String>,
    /// The selection is just "all MCP deployments".
    only_all: bool,
    /// Names of running containers, most similar to the targets first.
    running: Vec<String>,
    /// The Compose projects of the working directory.
    projects: Vec<String>,
}

impl Selection {
    /// Names the targets, labels and projects that select none of these containers. A target that does not exist is an error of
    /// [`Selection::resolve`] instead.
    pub fn describe_unused_names(&self, all: &[Deployment]) -> Option<String> {
        let choice = self.resolve(all).ok()?;
        let (excluded, candidates): (Vec<&Deployment>, Vec<_>) =
            all.iter().partition(|one| choice.excludes(one));

        let mut unused = Vec::new();
        for (text, target) in self.targets.iter().zip(&choice.targets) {
            let mut named = all.iter().filter(|one| target.matches(one)).peekable();
            if named.peek().is_some() && !named.any(|one| choice.matches(one)) {
                unused.push(format!("'{}'", text.escape_debug()));
            }
        }
        for label in &self.labels {
            let texts = match candidates.iter().find(|one| label.matches(one)) {
                None => vec![label.to_text()],
                Some(found) if found.replica.is_some() => label.unused_values(&candidates),
                Some(_) => Vec::new(),
            };
            unused.extend(texts.iter().map(|text| format!("the label '{}'", text.escape_debug())));
        }
        for name in
            self.projects.iter().filter(|name| !all.iter().any(|one| one.project.as_ref() == Some(name)))
        {
            unused.push(format!("the project '{}'", name.escape_debug()));
        }

        let has_excluded_pods = excluded.iter().any(|one| one.replica.is_some());
        let note = if has_excluded_pods {
            "; some pods are excluded, or have the label mcpp.collect=false"
        } else {
            ""
        };
        (!unused.is_empty()).then(|| format!("nothing is selected by {}{note}", unused.join(" or ")))
    }

    /// Names the selectors that only exclude, but apply to no pod of a cluster.
    pub fn describe_unused_exclusions(&self, all: &[Deployment]) -> Option<String> {
        if all.iter().all(|one| one.replica.is_none()) {
            return None;
        }

        let mut unused = Vec::new();
        for label in self.labels.iter().filter(|label| label.required_keys().next().is_none()) {
            if all.iter().all(|one| label.matches(one)) {
                unused.push(format!("the label '{}'", label.to_text().escape_debug()));
            }
        }
        (!unused.is_empty()).then(|| format!("nothing is excluded by {}", unused.join(" or ")))
    }

    /// The parts of the selection that match none of these containers; `None` if every target matches one.
    pub fn unmatched(&self, all: &[Deployment]) -> Option<Unmatched> {
        let choice = self.to_matcher();
        let matches = |choice: &ResolvedSelection| all.iter().any(|deployment| choice.matches(deployment));
        let alone = |target: &&String| {
            let targets = vec![(*target).clone()];
            Selection { all: false, targets, ..self.clone() }.to_matcher()
        };
        let is_proxied = |target: &String| all.iter().any(|one| one.proxy_for.as_ref() == Some(target));
        let targets: Vec<String> = self
            .targets
            .iter()
            .filter(|target| !matches(&alone(target)) && !is_proxied(target))
            .cloned()
            .collect();
        if targets.is_empty() && (!self.targets.is_empty() || matches(&choice)) {
            return None;
        }
        let running =
            all.iter().filter(|one| one.state == ContainerState::Running && !self_container::is_own(&one.id));
        let mut running: Vec<String> = running.map(|one| one.name.clone()).collect();
        running.shared_sort_by_key(|name| (Reverse(similarity(name, &targets)), name.clone()));
        running.dedup();
        let narrowed = !self.labels.is_empty() || !self.projects.is_empty() || !self.exclude.is_empty();
        Some(Unmatched {
            only_all: targets.is_empty() && self.all && !narrowed,
            targets,
            running,
            projects: Vec::from_iter(compose::local_projects(all)),
        })
    }
}

/// How similar a name is to the most similar target, from 0 to 100. Names that have little in common with any are equal.
fn similarity(name: &str, targets: &[String]) -> u32 {
    let score = |target: &String| {
        let word = target.trim_start_matches("name:").replace(['*', '?'], "").to_lowercase();
        let name = name.to_lowercase();
        let is_part = word.len() > 1 && (name.contains(&word) || word.contains(&name));
        let similarity = if is_part { 1.0 } else { strsim::normalized_damerau_levenshtein(&word, &name) };
        if similarity < 0.4 { 0 } else { (similarity * 100.0) as u32 }
    };
    targets.iter().map(score).max().unwrap_or(0)
}

impl fmt::Display for Unmatched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no container matches")?;
        for (at, target) in self.targets.iter().enumerate() {
            write!(f, "{}'{}'", if at == 0 { " " } else { ", " }, target.escape_debug())?;
        }
        if self.running.is_empty() {
            return f.write_str("; none is running");
        }
        // Names are untrusted: escape terminal control characters.
        let shown: Vec<String> =
            self.running.iter().take(MAX_SHOWN).map(|name| name.escape_debug().to_string()).collect();
        write!(f, "; running: {}", shown.join(", "))?;
        if self.running.len() > MAX_SHOWN {
            write!(f, " and {} more", self.running.len() - MAX_SHOWN)?;
        }
        if self.only_all {
            f.write_str(
                "; without `targets`, only containers labelled managed-by=mcp-template, template or mcpp.collect=true are \
                 read",
            )?;
            if !self.projects.is_empty() {
                write!(
                    f,
                    "; for this folder's Compose project, write `projects: {:?}` in place of `all: true`",
                    self.projects
                )?;
            }
        }
        Ok(())
    }
}
