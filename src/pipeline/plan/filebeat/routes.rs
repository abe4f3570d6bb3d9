//! Translates format strings, and the rules that select an index, ingest pipeline or topic.
//!
//! The first matching rule applies. As in Filebeat, a rule does not match an event that lacks a field of its format string.

use std::sync::LazyLock;

use regex::Regex;

use crate::base::config::document::Node;

use super::condition::Predicate;
use super::fields::FieldSet;
use super::patterns::constant_regex;
use super::setting::Setting;
use super::stage_list::StageList;
use super::tree::{quote, text};

/// Maximum number of sinks for one output; each has a thread and a spool.
pub(super) const MAX_ROUTES: usize = 100;

/// Sink settings, and the events to which they apply.
#[derive(Clone)]
pub(super) struct Route {
    pub condition: Predicate,
    pub settings: Vec<(&'static str, Option<Node>)>,
}

impl Route {
    pub fn always(key: &'static str, value: Option<Node>) -> Route {
        Route { condition: Predicate::Constant(true), settings: vec![(key, value)] }
    }

    /// The route that sets `key` to a format string such as `logs-%{[fields.team]}`.
    pub fn from_format(key: &'static str, format: &Setting, out: &mut StageList) -> Route {
        static TOKEN: LazyLock<Regex> = LazyLock::new(|| constant_regex(r"(?s)[$%]\{[^{}]*\}|[^$%]+|."));
        let (mut template, mut required) = (String::new(), Vec::new());
        let written = if key == "index" { format.text_with_container_values() } else { format.text() };
        let written = written.replace("$${data.", "%{data.");
        for token in TOKEN.find_iter(&written).map(|token| token.as_str()) {
            template += &match token.strip_prefix("%{").map(|inside| inside.trim_end_matches('}')) {
                Some(_) if key == "pipeline" => {
                    format.refuse(
                        "use fixed names: `pipeline` in each input, or `pipelines` with `when.equals`",
                    );
                    break;
                }
                Some(inside) if inside.starts_with('+') && key != "index" => {
                    format.refuse("remove the date; only index names can have one");
                    break;
                }
                Some(inside) if !inside.starts_with('+') => placeholder(inside, format, &mut required, out),
                _ if token.starts_with(['$', '%']) => token.to_owned(),
                _ if key == "index" => token.to_lowercase(),
                _ => token.replace('{', "{{").replace('}', "}}"),
            };
        }
        Route {
            condition: Predicate::all(required),
            settings: vec![(key, Some(format.locate(text(template))))],
        }
    }

    pub fn only_if(self, condition: Predicate) -> Route {
        Route { condition: Predicate::all([condition, self.condition]), ..self }
    }
}

/// Translates `[a][b]` or `[a.b]:default`. Adds the condition that the field exists to `required`.
fn placeholder(inside: &str, format: &Setting, required: &mut Vec<Predicate>, out: &mut StageList) -> String {
    let (name, default) =
        inside.split_once(':').map_or((inside, None), |(name, default)| (name, Some(default)));
    let value = match name.strip_prefix("data.") {
        Some(name) => FieldSet::of_container().read(name, format),
        None => match name.trim_matches(['[', ']']).replace("][", ".").as_str() {
            // The index template matches only this version.
            name @ "agent.version" => FieldSet::default().read(name, format),
            name => out.fields.read(name, format),
        },
    };
    let Some(mut value) = value else {
        required.push(Predicate::Constant(default.is_some()));
        return default.unwrap_or_default().to_owned();
    };
    match default {
        _ if value.starts_with('"') => return value.trim_matches('"').to_owned(),
        Some(default) => value = format!("(text({value}) ?? {})", quote(default)),
        // An empty name selects the next rule.
        None if format.text_with_container_values() == format!("%{{{inside}}}") => {
            required.push(Predicate::Expression(format!("text({value}) != \"\"")))
        }
        None => required.push(Predicate::Expression(format!("exists({value})"))),
    }
    if !value.starts_with('(') {
        return format!("{{{}}}", value.trim_matches('`'));
    }
    // A template takes only field names.
    let computed = format!("@metadata.value{}", out.stages.len());
    out.set([(&computed, value)]);
    format!("{{{computed}}}")
}

/// The routes for a list of rules such as `indices`, followed by the one for `key`, such as `index`.
pub(super) fn select(
    section: &Setting,
    rules: &'static str,
    key: &'static str,
    out: &mut StageList,
) -> Vec<Route> {
    let mut routes = Vec::new();
    for rule in section.items_at(rules) {
        if let Some(mappings) = rule.get("mappings") {
            mappings.refuse("write one rule with `when.equals` for each mapping");
        }
        let when = Predicate::of(rule, &out.fields);
        for format in [rule.require(key), rule.get("default")].into_iter().flatten() {
            routes.push(Route::from_format(key, format, out).only_if(when.clone()));
        }
    }
    routes.extend(section.get(key).map(|format| Route::from_format(key, format, out)));
    routes
}

/// Omits the routes that no event can take. Stops after exceeding [`MAX_ROUTES`].
pub(super) fn reachable(routes: impl IntoIterator<Item = Route>) -> Vec<Route> {
    let mut found: Vec<Route> = Vec::new();
    for route in routes.into_iter().filter(|route| route.condition != Predicate::Constant(false)) {
        if found.len() > MAX_ROUTES
            || found.last().is_some_and(|last| last.condition == Predicate::Constant(true))
        {
            break;
        }
        found.push(route);
    }
    found
}

/// Combines the routes of two independent settings.
pub(super) fn product(first: &[Route], second: &[Route]) -> Vec<Route> {
    let combine = |a: &Route, b: &Route| Route {
        condition: Predicate::all([a.condition.clone(), b.condition.clone()]),
        settings: a.settings.iter().chain(&b.settings).cloned().collect(),
    };
    reachable(first.iter().flat_map(|a| second.iter().map(move |b| combine(a, b))))
}
