//! The argument `server`, which takes every name that an answer gives: a deployment's, a Compose service's, a template's or a file's.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use crate::analyze::log_name::log_name;
use mcpp::base::config::suggest;
use mcpp::base::event::Batch;
use mcpp::base::event::reducer::Reducer;
use mcpp::pipeline::expr::{EvalScratch, Expr, quoted};
use mcpp::pipeline::sinks::shared::SummarySink;

/// The most names that an error lists.
const MAX_NAMES: usize = 50;
const MAX_NAME_BYTES: usize = 80;

/// The condition for the records of a server. An answer may put a namespace before its name, or a host after it.
pub fn to_condition(server: &str, has_files: bool) -> String {
    let is = |field: &str, pattern: String| format!("{field} matches {}", quoted(&pattern));
    let named = |field: &str, name: &str| is(field, format!("(?i)^{}$", regex::escape(name)));

    let server = server.trim();
    let scoped = server.split_once('@').map_or(server, |(name, _)| name);
    let (namespace, name) =
        scoped.split_once('/').map_or((None, scoped), |(namespace, name)| (Some(namespace), name));
    let mut names = vec![named("deployment", name), named("template", name)];
    names.push(format!("exists(compose_service) and {}", named("compose_service", name)));
    // A replica after the first has its number.
    if let Some((service, number)) =
        name.rsplit_once(['-', '_']).filter(|(_, number)| number.parse::<u32>().is_ok())
    {
        let replica = is("deployment", format!("[-_]{number}$"));
        names
            .push(format!("exists(compose_service) and {} and {replica}", named("compose_service", service)));
    }

    let mut condition = names.join(" or ");
    if let Some(namespace) = namespace {
        condition = format!("exists(namespace) and {} and ({condition})", named("namespace", namespace));
    }
    if has_files {
        let file = is("@file", format!("(?:^|/){}$", regex::escape(server)));
        condition += &format!(" or not exists(deployment) and {file}");
    }
    condition
}

/// Whether a name from a log may stand among mcpp's own words.
fn is_plain(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.chars().all(|letter| letter.is_alphanumeric() || "-_./@:".contains(letter))
}

/// The reducer that looks for a server, and stops the read when it has found it.
#[derive(Clone)]
pub struct ServerSearch {
    name: String,
    condition: Arc<Expr>,
    others: Arc<Mutex<BTreeSet<String>>>,
    is_found: watch::Sender<bool>,
}

impl ServerSearch {
    /// `condition` is that of [`to_condition`].
    pub fn new(name: &str, condition: &str) -> Result<ServerSearch, String> {
        let condition = Expr::parse(condition).map_err(|_| "`server` is no name; shorten it")?;
        let is_found = watch::Sender::new(false);
        Ok(ServerSearch {
            name: name.trim().to_owned(),
            condition: Arc::new(condition),
            others: Arc::default(),
            is_found,
        })
    }

    pub fn stop(&self) -> &watch::Sender<bool> {
        &self.is_found
    }

    /// The error names the servers that there are.
    pub fn finish(&self) -> Result<(), String> {
        if *self.is_found.borrow() {
            return Ok(());
        }

        let others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        let names = Vec::from_iter(others.iter().map(String::as_str));
        let near = suggest::near_miss(&self.name, names.iter().copied())
            .map(|near| format!("did you mean `{near}`? "));
        let known = if names.is_empty() { "no record".to_owned() } else { names.join(", ") };
        Err(format!("no log of a server `{}`; {}The logs have: {known}", self.name, near.unwrap_or_default()))
    }
}

impl Reducer for ServerSearch {
    /// The names in a batch, and whether one is the wanted.
    type Delta = (Vec<String>, bool);

    fn absorb(&self, (names, is_found): &mut Self::Delta, batch: &Batch) {
        let mut scratch = EvalScratch::default();
        *is_found |= batch.alive().any(|index| self.condition.eval(batch, index, &mut scratch));

        let used = BTreeSet::from_iter(batch.alive().map(|index| usize::from(batch.rows[index].origin)));
        for origin in used.into_iter().map(|at| &batch.origins[at].origin) {
            let name = origin
                .template
                .as_deref()
                .or(origin.deployment.as_deref())
                .unwrap_or_else(|| log_name(batch));
            names.push(if is_plain(name) { name } else { "(an unusual name)" }.to_owned());
        }
    }

    fn merge(&self, _lane_total: &mut Self::Delta, found: &mut Self::Delta) {
        let (names, is_found) = std::mem::take(found);
        if is_found {
            self.is_found.send_replace(true);
        }

        let mut others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        others.extend(names);
        while others.len() > MAX_NAMES {
            others.pop_last();
        }
    }
}

impl SummarySink for ServerSearch {}
