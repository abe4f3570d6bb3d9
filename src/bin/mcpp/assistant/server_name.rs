//! The argument `server`, which takes every name that an answer gives: a deployment's, a Compose service's, a template's or a file's.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use regex::Regex;
use tokio::sync::watch;

use crate::analyze::log_name::log_name;
use mcpp::base::config::suggest;
use mcpp::base::event::Batch;
use mcpp::base::event::reducer::Reducer;
use mcpp::pipeline::expr::quoted;
use mcpp::pipeline::sinks::shared::SummarySink;

/// The most names that an error lists.
const MAX_NAMES: usize = 50;

/// The patterns that a name stands for.
#[derive(Clone)]
pub struct ServerName {
    text: String,
    of_deployment: String,
    of_template: String,
    of_file: String,
}

impl ServerName {
    pub fn new(text: &str) -> ServerName {
        let text = text.trim();
        // An answer may put a namespace before a name, or a host after it.
        let own = text.rsplit('/').next().and_then(|name| name.split('@').next());
        let own = regex::escape(own.unwrap_or(text));
        ServerName {
            text: text.to_owned(),
            of_deployment: format!("(?i)^(?:{own}|.+[-_]{own}[-_][0-9]+)$"),
            of_template: format!("(?i)^{own}$"),
            of_file: format!("(?:^|/){}$", regex::escape(text)),
        }
    }

    /// The condition for its records.
    pub fn to_condition(&self, has_files: bool) -> String {
        let mut condition = format!(
            "deployment matches {} or template matches {}",
            quoted(&self.of_deployment),
            quoted(&self.of_template)
        );
        if has_files {
            condition += &format!(" or not exists(deployment) and @file matches {}", quoted(&self.of_file));
        }
        condition
    }
}

/// The reducer that looks for a server, and stops the read when it has found it.
#[derive(Clone)]
pub struct ServerSearch {
    text: String,
    /// Of a deployment, a template and a file.
    patterns: [Option<Regex>; 3],
    others: Arc<Mutex<BTreeSet<String>>>,
    is_found: watch::Sender<bool>,
}

impl ServerSearch {
    pub fn new(name: ServerName) -> ServerSearch {
        let patterns =
            [&name.of_deployment, &name.of_template, &name.of_file].map(|pattern| Regex::new(pattern).ok());
        ServerSearch {
            text: name.text,
            patterns,
            others: Arc::default(),
            is_found: watch::Sender::new(false),
        }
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
        let near = suggest::near_miss(&self.text, names.iter().copied())
            .map(|near| format!("did you mean `{near}`? "));
        let known = if names.is_empty() { "no record".to_owned() } else { names.join(", ") };
        Err(format!("no log of a server `{}`; {}The logs have: {known}", self.text, near.unwrap_or_default()))
    }
}

impl Reducer for ServerSearch {
    /// The names in a batch, and whether one is the wanted.
    type Delta = (Vec<String>, bool);

    fn absorb(&self, (names, is_found): &mut Self::Delta, batch: &Batch) {
        let used = BTreeSet::from_iter(batch.alive().map(|index| usize::from(batch.rows[index].origin)));
        for origin in used.into_iter().map(|at| &batch.origins[at].origin) {
            let file = Some(log_name(batch)).filter(|_| origin.deployment.is_none());
            let own = [origin.deployment.as_deref(), origin.template.as_deref(), file];
            *is_found |= self.patterns.iter().zip(own).any(|(pattern, name)| {
                pattern.as_ref().zip(name).is_some_and(|(pattern, name)| pattern.is_match(name))
            });
            names.extend(
                origin.template.as_deref().or(origin.deployment.as_deref()).or(file).map(str::to_owned),
            );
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
