//! Reads and checks the file of `--ha-config`.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::MAX_REPLICAS;
use mcpp::base::config::report::Report;
use mcpp::base::config::source_files::SourceFiles;
use mcpp::base::config::validate::Validator;
use mcpp::base::config::{Diags, Interval, Settings, document};
use mcpp::containers::group::{Algorithm, Policy, ScaleTrigger};

const ROOT: &str = "high_availability";

/// The checked settings of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct HaConfig {
    /// Whether the replicas have a balancer. Otherwise there is one plain deployment.
    pub has_balancer: bool,
    /// All other settings.
    pub policy: Policy,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct HaFile {
    high_availability: HaSettings,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct HaSettings {
    load_balancer: LoadBalancer,
    replication: Replication,
    failover: Failover,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LoadBalancer {
    enabled: Option<bool>,
    algorithm: Option<Algorithm>,
    health_check_interval: Option<Interval>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Replication {
    #[schemars(range(min = 1, max = MAX_REPLICAS))]
    min_replicas: Option<u16>,
    #[schemars(range(min = 1, max = MAX_REPLICAS))]
    max_replicas: Option<u16>,
    scale_trigger: Option<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Failover {
    enabled: Option<bool>,
    timeout: Option<Interval>,
    #[schemars(range(min = 1, max = 100))]
    max_failures: Option<u32>,
}

/// Checks a trigger in PromQL, and returns it as it is stored. The error has a message and its place in the text.
pub type QueryCheck = fn(&str) -> Result<String, (String, Range<usize>)>;

/// Checks a file's text. The settings are missing if the report has errors.
pub fn parse(name: &str, text: &str, check_query: QueryCheck) -> (Option<HaConfig>, Report) {
    let (mut files, mut diags, secrets) = (SourceFiles::default(), Diags::default(), Default::default());
    files.add(name, Path::new(""), text.to_owned());
    let config = document::parse(text, 0, &mut diags).and_then(|mut node| {
        let schema = schemars::schema_for!(HaFile);
        Validator { files: &files, secrets: &secrets }.validate(
            schema.as_value(),
            &mut node,
            &(0..0),
            &mut diags,
        );
        let settings = (!diags.has_errors()).then_some(Settings { node: &node, dir: Path::new("") })?;
        Some(build(
            settings.read::<HaFile>(&mut diags)?.high_availability,
            &settings,
            check_query,
            &mut diags,
        ))
    });
    (config.filter(|_| !diags.has_errors()), Report::new(files, diags, secrets))
}

fn build(given: HaSettings, settings: &Settings<'_>, check_query: QueryCheck, diags: &mut Diags) -> HaConfig {
    let HaSettings { load_balancer, replication, failover } = given;
    let (place, has_balancer) =
        (|section, key| settings.range_at(&[ROOT, section, key]), load_balancer.enabled.unwrap_or(true));
    let usual = if has_balancer { 2 } else { 1 };
    let min_replicas =
        replication.min_replicas.unwrap_or(replication.max_replicas.map_or(usual, |max| max.min(usual)));
    let (max_replicas, default) =
        (replication.max_replicas.unwrap_or(min_replicas), Policy::fixed(min_replicas));
    if min_replicas > max_replicas {
        let message = format!("min_replicas ({min_replicas}) is above max_replicas ({max_replicas})");
        let help = Some("lower it, or raise max_replicas".into());
        diags.error(place("replication", "min_replicas"), message, "too many", help);
    } else if !has_balancer && max_replicas > 1 {
        let help = Some("enable it, or set max_replicas: 1".into());
        diags.error(
            place("load_balancer", "enabled"),
            "several replicas need the load balancer",
            "turned off",
            help,
        );
    }
    let durations = [
        (load_balancer.health_check_interval, place("load_balancer", "health_check_interval")),
        (failover.timeout, place("failover", "timeout")),
    ];
    for (time, range) in durations {
        if time.is_some_and(|time| !(Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&time.0))
        {
            diags.error(range, "this duration is out of range", "here", Some("write 1s to 24h".into()));
        }
    }
    let path = [ROOT, "replication", "scale_trigger"];
    let scale_trigger = replication.scale_trigger.and_then(|text| {
        let trigger = parse_trigger(&text, check_query).map_err(|(message, span)| {
            let help =
                Some("write `cpu_usage > 70%`, `memory_usage > 80%`, or PromQL over mcpp's metrics".into());
            diags.error(settings.range_in(&path, span), message, "in this trigger", help);
        });
        trigger.ok()
    });
    if scale_trigger.is_some() && min_replicas == max_replicas {
        let help = Some("set max_replicas above min_replicas".into());
        diags.warning(settings.range_at(&path), "the number of replicas is fixed", "has no effect", help);
    }
    let policy = Policy {
        algorithm: load_balancer.algorithm.unwrap_or_default(),
        check_interval: load_balancer.health_check_interval.unwrap_or(default.check_interval),
        max_failures: failover.max_failures.unwrap_or(default.max_failures),
        min_replicas,
        max_replicas,
        scale_trigger,
        failover_after: failover
            .timeout
            .or(default.failover_after)
            .filter(|_| failover.enabled != Some(false)),
    };
    HaConfig { has_balancer, policy }
}

/// The error has a message and its place in `text`.
fn parse_trigger(text: &str, check_query: QueryCheck) -> Result<ScaleTrigger, (String, Range<usize>)> {
    let lower = text.trim().to_lowercase();
    let kinds =
        [("cpu_usage", ScaleTrigger::Cpu as fn(f64) -> ScaleTrigger), ("memory_usage", ScaleTrigger::Memory)];
    let Some((rest, kind)) =
        kinds.into_iter().find_map(|(name, kind)| Some((lower.strip_prefix(name)?, kind)))
    else {
        return check_query(text).map(ScaleTrigger::Query);
    };
    let rest = rest.trim_start().strip_prefix('>').map(|rest| rest.strip_prefix('=').unwrap_or(rest));
    // Without the sign, 0.7 may mean 70%.
    let percent = rest.and_then(|rest| rest.strip_suffix('%')?.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| *percent > 0.0 && *percent < 100.0);
    percent
        .map(kind)
        .ok_or_else(|| ("expected `>` and a percentage between 0% and 100%".to_owned(), 0..text.len()))
}
