//! Selects deployments by name, id, template, label and project.
//!
//! * An exact name takes precedence over an id, an id over a template, and a template over a group. Names never match by
//!   prefix.
//! * A Compose service's name selects its containers if nothing else matches, except for commands that change them.
//! * A target may be qualified: `name:github`, `id:3f4e5d`, `template:github`, `group:github`, `service:github`, `project:lab`.
//! * In Kubernetes, a name is a workload's, in any namespace unless it is `NAMESPACE/NAME`. `pod:NAME` is one pod.
//! * Targets and `--all` form a union. Labels and projects filter it, or select on their own. A selector that only
//!   excludes pods narrows `--all`.
//! * A pod that has opted out is selected only by a name, or by that label.
//! * This process's own container is never selected, and neither is a group's standby.

use std::collections::BTreeSet;
use std::fmt;

use crate::base::config::suggest;

use super::compose;
use super::deployment::{ContainerState, Deployment, TEMPLATE, proxied_by};
use crate::base::self_container;

mod labels;
mod unmatched;

pub use labels::{LabelFilter, SELECTOR_HELP};
pub use unmatched::Unmatched;

/// Maximum number of names suggested for an unknown target.
const MAX_SUGGESTIONS: usize = 3;

/// The length of the ids that container engines print.
const SHORT_ID_LENGTH: usize = 12;

/// The label by which a deployment opts in with `true`, and a pod opts out with `false`.
pub const COLLECT_LABEL: &str = "mcpp.collect";

/// Selection criteria as the user gave them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// Every MCP deployment: labelled `managed-by=mcp-template`, or `template`, or `mcpp.collect=true`.
    pub all: bool,
    /// Names, name globs, ids, id prefixes or templates.
    pub targets: Vec<String>,
    /// Required labels, with a given value (`K=V`) or any value (`K`).
    pub labels: Vec<LabelFilter>,
    /// Compose projects; a deployment must be in one of them.
    pub projects: Vec<String>,
    /// Names, name globs, ids or templates to exclude.
    pub exclude: Vec<String>,
    /// Accept globs without a match, since matching containers may appear later.
    pub allow_unmatched_globs: bool,
    /// Refuse abbreviations: the short names of `logs`, a proxy's `--as`, a Compose service, and fewer than twelve digits of an id.
    pub is_exact: bool,
}

/// Whether a deployment belongs to the platform or has opted in to collection.
pub fn is_mcp(deployment: &Deployment) -> bool {
    deployment.label("managed-by") == Some("mcp-template")
        || deployment.label(TEMPLATE).is_some_and(|template| !template.is_empty())
        || deployment.label(COLLECT_LABEL) == Some("true")
        || deployment.replica.is_some() && is_mcp_pod(deployment)
}

/// Whether the platform, kmcp or ToolHive has created a pod.
fn is_mcp_pod(pod: &Deployment) -> bool {
    pod.template.is_some()
        || pod.label("app.kubernetes.io/managed-by") == Some("mcp-platform")
        || has_operator(pod)
}

/// Whether the operator of kmcp or ToolHive maintains a pod's workload.
pub fn has_operator(pod: &Deployment) -> bool {
    pod.label("app.kubernetes.io/managed-by") == Some("kmcp") || pod.label("toolhive") == Some("true")
}

/// Whether `name` is the deployment's, alone or with its namespace.
fn has_name(deployment: &Deployment, name: &str) -> bool {
    let is = |name: &str| {
        deployment.name == name
            || deployment.replica.is_some() && deployment.proxy_for.as_deref() == Some(name)
    };
    match name.split_once('/') {
        Some((namespace, name)) => deployment.namespace() == Some(namespace) && is(name),
        None => is(name),
    }
}

fn is_pod(deployment: &Deployment, name: &str) -> bool {
    let Some(replica) = &deployment.replica else { return false };
    let (namespace, name) = name.split_once('/').unwrap_or((&replica.workload.namespace, name));
    replica.pod == name && replica.workload.namespace == namespace
}

fn matches_glob(deployment: &Deployment, pattern: &glob::Pattern) -> bool {
    pattern.matches(&if pattern.as_str().contains('/') {
        deployment.scoped_name()
    } else {
        deployment.name.clone()
    })
}

/// A parsed target.
#[derive(Clone, Debug)]
enum Target {
    Name(String),
    Glob(glob::Pattern),
    Id(String),
    Template(String),
    Group(String),
    Pod(String),
    Service(String),
    Project(String),
    /// `project:!a,b`: any Compose project but these.
    OtherProject(Vec<String>),
    /// Unresolved: matches a name, template, group or id.
    Unresolved(String),
}

impl fmt::Display for Target {
    /// The syntax that [`Target::parse_qualified`] accepts.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Name(name) => write!(f, "name:{name}"),
            Target::Id(start) => write!(f, "id:{start}"),
            Target::Template(template) => write!(f, "template:{template}"),
            Target::Group(group) => write!(f, "group:{group}"),
            Target::Pod(name) => write!(f, "pod:{name}"),
            Target::Service(name) => write!(f, "service:{name}"),
            Target::Project(name) => write!(f, "project:{name}"),
            Target::OtherProject(names) => write!(f, "project:!{}", names.join(",")),
            Target::Glob(pattern) => write!(f, "{pattern}"),
            Target::Unresolved(word) => f.write_str(word),
        }
    }
}

impl Target {
    /// Parses a qualified target: `name:github`, `id:3f4e5d`, `template:github`.
    fn parse_qualified(text: &str) -> Option<Target> {
        let (kind, word) = text.split_once(':').filter(|(_, word)| !word.is_empty())?;
        match kind {
            "name" => Some(Target::Name(word.to_owned())),
            "id" => Some(Target::Id(word.to_ascii_lowercase())),
            "template" => Some(Target::Template(word.to_owned())),
            "group" => Some(Target::Group(word.to_owned())),
            "service" => Some(Target::Service(word.to_owned())),
            "project" => Some(match word.strip_prefix('!') {
                Some(names) => Target::OtherProject(names.split(',').map(str::to_owned).collect()),
                None => Target::Project(word.to_owned()),
            }),
            "pod" => Some(Target::Pod(word.to_owned())),
            _ => None,
        }
    }

    fn matches(&self, deployment: &Deployment) -> bool {
        match self {
            Target::Name(name) => has_name(deployment, name),
            Target::Pod(name) => is_pod(deployment, name),
            Target::Service(name) => deployment.service.as_ref() == Some(name),
            Target::Project(name) => {
                let is_leftover =
                    deployment.state == ContainerState::Exited && compose::is_one_off(deployment);
                deployment.project.as_ref() == Some(name) && !is_leftover
            }
            Target::OtherProject(names) => {
                deployment.project.as_ref().is_some_and(|own| !names.contains(own))
            }
            Target::Glob(pattern) => matches_glob(deployment, pattern),
            Target::Id(start) => deployment.id.starts_with(start.as_str()),
            Target::Template(template) => deployment.template.as_ref() == Some(template),
            Target::Group(group) => deployment.group() == Some(group),
            Target::Unresolved(word) => {
                has_name(deployment, word)
                    || deployment.group() == Some(word)
                    || deployment.template.as_ref() == Some(word)
                    || word.len() >= SHORT_ID_LENGTH
                        && is_hex(word)
                        && deployment.id.starts_with(word.as_str())
            }
        }
    }

    /// Parses a target without checking it against existing containers.
    fn parse(text: &str) -> Target {
        let glob = || to_glob(text).map(Target::Glob);
        Target::parse_qualified(text).or_else(glob).unwrap_or_else(|| Target::Unresolved(text.to_owned()))
    }
}

fn to_glob(text: &str) -> Option<glob::Pattern> {
    if !text.contains(['*', '?', '[']) {
        return None;
    }
    glob::Pattern::new(text).ok()
}

fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// A selection with parsed targets, ready for matching.
#[derive(Clone, Debug)]
pub struct ResolvedSelection {
    all: bool,
    targets: Vec<Target>,
    labels: Vec<LabelFilter>,
    projects: Vec<String>,
    exclude: Vec<Target>,
}

impl ResolvedSelection {
    /// The targets in qualified form, so that containers appearing later cannot change their meaning.
    pub fn to_targets(&self) -> Vec<String> {
        self.targets.iter().map(Target::to_string).collect()
    }

    /// Whether a deployment is excluded, is a standby, or is this process's own container.
    pub fn excludes(&self, deployment: &Deployment) -> bool {
        self_container::is_own(&deployment.id)
            || deployment.is_standby()
            || deployment
                .replica
                .as_ref()
                .is_some_and(|pod| pod.is_excluded || self.has_opted_out(deployment))
            || self.exclude.iter().any(|target| target.matches(deployment))
    }

    fn has_opted_out(&self, pod: &Deployment) -> bool {
        let names_it = |target: &Target| !matches!(target, Target::Glob(_)) && target.matches(pod);
        pod.label(COLLECT_LABEL) == Some("false")
            && !self.targets.iter().any(names_it)
            && !self.labels.iter().flat_map(LabelFilter::required_keys).any(|key| key == COLLECT_LABEL)
    }

    /// Whether a deployment is selected. Also valid for deployments that appear later.
    pub fn matches(&self, deployment: &Deployment) -> bool {
        if self.excludes(deployment) {
            return false;
        }
        let narrowed = !self.labels.is_empty() || !self.projects.is_empty();
        let only_excludes = self.labels.iter().flat_map(LabelFilter::required_keys).next().is_none();
        let chosen = if self.all || !self.targets.is_empty() {
            self.all && is_mcp(deployment) || self.targets.iter().any(|target| target.matches(deployment))
        } else if deployment.replica.is_some() && only_excludes {
            narrowed && is_mcp(deployment)
        } else {
            narrowed
        };
        chosen
            && self.labels.iter().all(|label| label.matches(deployment))
            && (self.projects.is_empty()
                || deployment.project.as_ref().is_some_and(|project| self.projects.contains(project)))
    }
}

/// A target that matches nothing or is ambiguous.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnmatchedTarget {
    /// No deployment matches.
    #[error("no deployment '{target}'; {}", advice(suggestions))]
    NotFound {
        /// The target as given.
        target: String,
        /// Similar names and their states, such as `2 running`.
        suggestions: Vec<(String, String)>,
    },
    /// A condition on the labels of pods is no selector.
    #[error("invalid selector '{0}'; {SELECTOR_HELP}")]
    InvalidSelector(String),
    /// A prefix of more than one id.
    #[error("'{target}' is a prefix of {} ids: {}", names.len(), names[..names.len().min(5)].join(", "))]
    Ambiguous {
        /// The target as given.
        target: String,
        /// Names of matching deployments.
        names: Vec<String>,
    },
}

fn advice(suggestions: &[(String, String)]) -> String {
    if suggestions.is_empty() {
        return "`mcpp list` shows the available deployments".to_owned();
    }
    let names = suggestions.iter().map(|(name, state)| format!("'{}' ({state})", name.escape_debug()));
    format!("did you mean {}?", names.collect::<Vec<_>>().join(" or "))
}

impl Selection {
    /// Whether no criteria are given.
    pub fn is_empty(&self) -> bool {
        !self.all && self.targets.is_empty() && self.labels.is_empty() && self.projects.is_empty()
    }

    /// Whether it is `--all` and nothing else.
    pub fn is_only_all(&self) -> bool {
        self.all && self.targets.is_empty() && self.labels.is_empty() && self.projects.is_empty()
    }

    /// Resolves each target against existing deployments. The error lists all targets that failed.
    pub fn resolve(&self, all: &[Deployment]) -> Result<ResolvedSelection, Vec<UnmatchedTarget>> {
        let (mut targets, mut misses) = (Vec::new(), Vec::new());
        for text in &self.targets {
            match look_up(text, all, self.is_exact) {
                Ok(target) => targets.push(target),
                Err(UnmatchedTarget::NotFound { .. })
                    if self.allow_unmatched_globs
                        && let Some(pattern) = to_glob(text) =>
                {
                    targets.push(Target::Glob(pattern));
                }
                Err(miss) => misses.push(miss),
            }
        }
        if all.iter().any(|one| one.replica.is_some()) {
            let invalid = self.labels.iter().filter(|label| !label.is_selector());
            misses.extend(invalid.map(|label| UnmatchedTarget::InvalidSelector(label.to_text())));
        }
        if !misses.is_empty() {
            return Err(misses);
        }
        Ok(ResolvedSelection { targets, ..self.to_matcher() })
    }

    /// Parses targets without requiring a match. A bare target is a name, a template, or at least twelve digits of an
    /// id.
    pub fn to_matcher(&self) -> ResolvedSelection {
        ResolvedSelection {
            all: self.all,
            targets: self.targets.iter().map(|text| Target::parse(text)).collect(),
            labels: self.labels.clone(),
            projects: self.projects.clone(),
            exclude: self.exclude.iter().map(|text| Target::parse(text)).collect(),
        }
    }
}

fn look_up(text: &str, all: &[Deployment], is_exact: bool) -> Result<Target, UnmatchedTarget> {
    let is_id = |digits: &str| !is_exact || digits.len() >= SHORT_ID_LENGTH;
    if let Some(target) = Target::parse_qualified(text)
        && !matches!(&target, Target::Id(digits) if !is_id(digits))
        && all.iter().any(|one| target.matches(one))
    {
        return Ok(target);
    }
    if all.iter().any(|deployment| has_name(deployment, text)) {
        return Ok(Target::Name(text.to_owned()));
    }
    if all.iter().any(|deployment| is_pod(deployment, text)) {
        return Ok(Target::Pod(text.to_owned()));
    }
    if let Some(target) = look_up_resource(text, all) {
        return Ok(target);
    }
    if all.iter().any(|deployment| deployment.id == text) {
        return Ok(Target::Id(text.to_owned()));
    }
    if all.iter().any(|deployment| deployment.template.as_deref() == Some(text)) {
        return Ok(Target::Template(text.to_owned()));
    }
    if all.iter().any(|deployment| deployment.group() == Some(text)) {
        return Ok(Target::Group(text.to_owned()));
    }
    if let Some(pattern) = to_glob(text).filter(|pattern| all.iter().any(|d| matches_glob(d, pattern))) {
        return Ok(Target::Glob(pattern));
    }
    let is_service = |one: &Deployment| !is_exact && one.service.as_deref() == Some(text);
    let mut proxies = all.iter().filter(|one| !is_exact && one.proxy_for.as_deref() == Some(text));
    if let Some(proxy) = proxies.find(|proxy| !proxied_by(proxy, all.iter()).into_iter().any(is_service)) {
        // No container has this name: it is a remote server.
        let first = proxied_by(proxy, all.iter()).into_iter().min_by_key(|target| &target.name);
        return Ok(Target::Name(first.unwrap_or(proxy).name.clone()));
    }
    // Before abbreviations, because a name such as `db` may also be the start of any container's id.
    if all.iter().any(is_service) {
        return Ok(Target::Service(text.to_owned()));
    }
    let lower = text.to_ascii_lowercase();
    if is_hex(&lower) && is_id(&lower) {
        let matching: Vec<&Deployment> = all.iter().filter(|d| d.id.starts_with(&lower)).collect();
        match matching.as_slice() {
            [] => {}
            [one] => return Ok(Target::Id(one.id.clone())),
            several => {
                let names = several.iter().map(|d| d.name.clone()).collect();
                return Err(UnmatchedTarget::Ambiguous { target: text.to_owned(), names });
            }
        }
    }
    let mut shown = all.iter().filter(|deployment| !is_exact && matches_short_name(deployment, text));
    if let (Some(one), None) = (shown.next(), shown.next()) {
        return Ok(Target::Name(one.name.clone()));
    }
    let names = all.iter().filter(|d| !self_container::is_own(&d.id)).flat_map(|d| {
        let template = d.template.as_deref();
        template.into_iter().chain(d.group()).chain([d.name.as_str()])
    });
    let similar: BTreeSet<&str> = match suggest::near_miss(text, names.clone()) {
        Some(near) => BTreeSet::from([near]),
        None => names.filter(|name| lower.len() > 2 && name.to_ascii_lowercase().contains(&lower)).collect(),
    };
    let suggestions =
        similar.into_iter().take(MAX_SUGGESTIONS).map(|name| (name.to_owned(), describe_state(name, all)));
    Err(UnmatchedTarget::NotFound { target: text.to_owned(), suggestions: suggestions.collect() })
}

/// Resolves kubectl's `KIND/NAME`.
fn look_up_resource(text: &str, all: &[Deployment]) -> Option<Target> {
    let (resource, name) = text.split_once('/')?;
    if matches!(resource, "pod" | "pods" | "po") {
        return all.iter().any(|one| is_pod(one, name)).then(|| Target::Pod(name.to_owned()));
    }

    let mut workloads = all.iter().filter_map(|one| Some(&one.replica.as_ref()?.workload));
    workloads.any(|one| one.name == name && one.is_resource(resource)).then(|| Target::Name(name.to_owned()))
}

/// Whether `text` is the abbreviated name that prefixes a deployment's log lines: its numbered service; or its template or
/// the start of its name, followed by the end of its name.
fn matches_short_name(deployment: &Deployment, text: &str) -> bool {
    if deployment.service_name() == Some(text) {
        return true;
    }

    let template = deployment.template.as_deref().unwrap_or_default();
    match text.split_once('…') {
        Some((start, end)) => {
            let begins = deployment.name.starts_with(start) || template.starts_with(start);
            !start.is_empty() && !end.is_empty() && begins && deployment.name.ends_with(end)
        }
        None => text.rsplit_once('-').is_some_and(|(start, end)| {
            end.len() >= 2 && start == template && deployment.name.ends_with(end)
        }),
    }
}

/// Summarises the state of a name's or template's deployments: `running`, `2 running`, `2 of 3 running`.
fn describe_state(word: &str, all: &[Deployment]) -> String {
    if let Some(one) = all.iter().find(|deployment| deployment.name == word) {
        return one.state_name().to_owned();
    }
    let those = all.iter().filter(|deployment| deployment.template.as_deref() == Some(word));
    let (total, running) = those.fold((0, 0), |(total, running), deployment| {
        (total + 1, running + usize::from(deployment.state == ContainerState::Running))
    });
    match (total, running) {
        (total, running) if total == running => format!("{running} running"),
        (total, 0) => format!("{total}, none running"),
        (total, running) => format!("{running} of {total} running"),
    }
}

#[cfg(test)]
mod tests;
