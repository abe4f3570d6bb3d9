//! Selects the lines of a request: its servers, team and host, and its criteria. The live log and the history share it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::criteria::Criteria;
use super::exported_rows::scope_of;
use super::params::Params;
use super::problem::Problem;
use super::rows::{KeyMatch, is_named, look_up};
use super::server_name::unscoped_name;
use crate::watch::fleet::snapshot::FleetEntry;
use crate::watch::fleet::snapshot::live::LiveFleet;
use mcpp::base::event::{Batch, Event, Origin};
use mcpp::pipeline::expr::EvalScratch;

const MAX_SERVERS: usize = 200;

/// The selection of one request. It also fits containers that are removed, or start later.
#[derive(Clone)]
pub(super) struct LineFilter {
    /// Whether each engine may have selected lines.
    pub(super) engines: Vec<bool>,
    /// The decision for listed containers and workloads, by id. Names decide about the others.
    pub(super) listed: HashMap<String, bool>,
    /// Whether servers are named, and each has a listed container.
    pub(super) is_all_listed: bool,
    /// Each with whether a template of that name is excluded.
    names: Vec<(String, bool)>,
    /// The label and its value.
    team: Option<(String, String)>,
    /// The names of the selected engines in an archive, unless all are selected.
    engine_names: Option<HashSet<String>>,
    /// The templates, or else the names, of the selected engines' and team's listed servers.
    services: HashSet<String>,
    /// Set once `services` has decided about a line, because an earlier release has archived it without its scope.
    pub(super) has_guessed: Arc<AtomicBool>,
    /// Set once the search has asked for the project of a line that an earlier release has archived without it.
    pub(super) has_missed_projects: Arc<AtomicBool>,
    pub(super) criteria: Criteria,
}

impl LineFilter {
    pub(super) fn new(live: &LiveFleet, params: &Params, criteria: Criteria) -> Result<LineFilter, Problem> {
        if params.all("server").count() > MAX_SERVERS {
            return Err(Problem::invalid(format!("more than {MAX_SERVERS} servers"))
                .with_help("select a team, or all"));
        }
        let fleet = &live.fleet;
        let (team, host) = (params.get("team"), params.get("host"));
        let keys = Vec::from_iter(params.all("server").map(|key| look_up(live, key)));
        let engines = Vec::from_iter(fleet.hosts.iter().enumerate().map(|(at, name)| {
            let has_key =
                keys.is_empty() || keys.iter().any(|key| key.engine.is_none_or(|engine| engine == at));
            has_key && host.is_none_or(|host| host == name)
        }));
        let fits =
            |entry: &FleetEntry| engines[entry.engine] && team.is_none_or(|team| entry.service.team == team);
        let decide = |entry: &FleetEntry| {
            let has_entry = |key: &KeyMatch<'_>| key.entries.iter().any(|own| std::ptr::eq(*own, entry));
            let is_selected = keys.is_empty() || keys.iter().any(has_entry);
            let is_namesake = keys.iter().any(|key| key.name == entry.key().1);
            // The lines of any other container may carry a selected name, as those of a proxy do.
            (is_selected || is_namesake || !fits(entry))
                .then_some((entry.id()?.to_owned(), is_selected && fits(entry)))
        };
        let mut listed = HashMap::new();
        for (id, is_selected) in fleet.entries.iter().filter_map(decide) {
            // Two clusters may have a workload with the same id.
            *listed.entry(id).or_default() |= is_selected;
        }
        let services =
            fleet.entries.iter().filter(|entry| fits(entry)).map(|entry| entry.service.id.name.clone());
        let engine_name = |at: usize| live.scope.engine_label(at).unwrap_or_default();
        let engine_names = (0..engines.len()).filter(|at| engines[*at]).map(engine_name).collect();
        Ok(LineFilter {
            listed,
            is_all_listed: !keys.is_empty()
                && keys.iter().all(|key| key.entries.iter().any(|entry| entry.id().is_some())),
            names: keys.iter().map(|key| (key.name.clone(), key.is_deployment)).collect(),
            team: team.map(|team| (fleet.settings.team_label.clone(), team.to_owned())),
            engine_names: engines.contains(&false).then_some(engine_names),
            services: services.collect(),
            has_guessed: Arc::default(),
            has_missed_projects: Arc::default(),
            engines,
            criteria,
        })
    }

    fn decision_about(&self, origin: &Origin) -> Option<bool> {
        origin
            .workload_id()
            .as_ref()
            .or(origin.container.as_ref())
            .and_then(|id| self.listed.get(id))
            .copied()
    }

    fn has_name(&self, batch: &Batch, origin: &Origin) -> bool {
        let namespace = origin.pod().map_or("", |[namespace, ..]| namespace);
        let is_wanted = |(name, is_deployment): &(String, bool)| {
            is_named(name, namespace, Some(unscoped_name(batch, origin)))
                || !is_deployment && is_named(name, namespace, origin.template.as_deref())
        };
        self.names.is_empty() || self.names.iter().any(is_wanted)
    }

    /// Whether an archived row is of the selected servers.
    pub(super) fn selects_archived(&self, batch: &Batch, index: usize) -> bool {
        let row = &batch.rows[index];
        let origin = &batch.origin(row).origin;
        if let Some(decision) = self.decision_about(origin) {
            return decision;
        }
        if !self.has_name(batch, origin) || self.team.is_none() && self.engine_names.is_none() {
            return self.has_name(batch, origin);
        }

        let Some(scope) = scope_of(batch, row) else {
            self.has_guessed.store(true, Ordering::Relaxed);
            return origin
                .template
                .as_deref()
                .or(origin.counted_as())
                .is_some_and(|name| self.services.contains(name));
        };
        self.team.as_ref().is_none_or(|(_, team)| *team == scope.team)
            && self.engine_names.as_ref().is_none_or(|names| names.contains(&scope.engine))
    }

    /// Returns the test for the rows of a container's batch, whose secrets are masked.
    pub(super) fn matcher<'a>(&'a self, batch: &'a Batch) -> impl FnMut(usize) -> bool + 'a {
        let is_in_team = |origin: &Origin| {
            self.team.as_ref().is_none_or(|(label, team)| origin.label(label) == Some(team))
        };
        let selects = |origin| {
            self.decision_about(origin).unwrap_or_else(|| is_in_team(origin) && self.has_name(batch, origin))
        };
        let origins = Vec::from_iter(batch.origins.iter().map(|shared| selects(&shared.origin)));

        let mut is_found = self.searcher(batch);
        move |index| origins[usize::from(batch.rows[index].origin)] && is_found(index)
    }

    /// Returns the test of the criteria alone.
    pub(super) fn searcher<'a>(&'a self, batch: &'a Batch) -> impl FnMut(usize) -> bool + 'a {
        let mut scratch = EvalScratch::default();
        move |index| self.criteria.matches(Event { batch, index }, &mut scratch)
    }
}
