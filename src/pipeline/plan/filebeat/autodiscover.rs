//! Translates a provider of autodiscover to one source: `docker`, or for Kubernetes `container_files`.
//!
//! * Each line goes to the first input whose template and stream it matches. Hints apply if no template does.
//! * The conditions test only the container, so each input can join lines in its own way.

use std::ops::Range;

use crate::base::config::document::Node;
use crate::base::event::pod::ANNOTATION_PREFIX;

use super::condition::Predicate;
use super::fields::{FieldSet, reference};
use super::inputs::{Discovery, FilebeatInput, cluster_settings, drop_compose_fields, drop_pod_fields};
use super::modules;
use super::setting::Setting;
use super::stage_list::StageList;
use super::tree::{flag, list, map, text};

/// The top-level settings that the stages of an input depend on.
const GENERAL: [&str; 4] = ["name", "fields", "fields_under_root", "tags"];

/// The logs that Filebeat reads for Kubernetes' autodiscover.
const POD_LOGS: &str = "/var/log/containers/*.log";

/// A provider with at least one input.
pub(super) struct Provider<'a> {
    section: &'a Setting,
    discovery: Discovery,
    /// Its part of the list of all inputs. The first one names the source.
    pub inputs: Range<usize>,
    /// For each input, the containers that it reads.
    conditions: Vec<Predicate>,
    /// The start of the labels that are hints for the last input.
    hint_prefix: Option<String>,
}

impl<'a> Provider<'a> {
    /// Reads a provider, and appends its inputs.
    pub fn read(section: &'a Setting, inputs: &mut Vec<FilebeatInput<'a>>) -> Option<Provider<'a>> {
        let ty = section.is_enabled().then(|| section.require("type"))??;
        let discovery = match ty.resolved() {
            "docker" => Discovery::Docker,
            "kubernetes" => Discovery::Kubernetes,
            _ => {
                section.mark_read();
                ty.error("this provider is not supported", "use `docker` or `kubernetes`");
                return None;
            }
        };
        if discovery == Discovery::Kubernetes {
            check_watches_own_pods(section);
        }
        for (key, help) in [
            ("appenders", "put the settings into each template"),
            ("builders", "use `hints` or `templates`"),
            ("ssl", "set DOCKER_TLS_VERIFY and DOCKER_CERT_PATH instead"),
        ] {
            section.get(key).inspect(|setting| setting.refuse(help));
        }
        if section.is_on("labels.dedot") {
            section.accept(&["labels.dedot"]);
        } else if let Some(dedot) = section.get("labels.dedot") {
            dedot.skip("the dots in the names of labels always become `_`");
        }
        let (first, mut conditions, mut templates) = (inputs.len(), Vec::new(), Vec::new());
        for template in section.items_at("templates") {
            let condition = template
                .get("condition")
                .map(|condition| Predicate::parse(condition, &FieldSet::of_container()));
            let condition = condition.unwrap_or(Predicate::Constant(true));
            inputs.extend(
                template
                    .require("config")
                    .into_iter()
                    .flat_map(Setting::items)
                    .flat_map(|config| template_inputs(config, discovery)),
            );
            conditions.resize(inputs.len() - first, condition.clone());
            templates.push(condition);
        }
        let mut hint_prefix = None;
        if let Some(hints) = section.get("hints").filter(|hints| hints.is_enabled()) {
            let start = if discovery == Discovery::Kubernetes { ANNOTATION_PREFIX } else { "" };
            let prefix = format!("{start}{}.logs/", section.text_at("prefix").unwrap_or("co.elastic"));
            let config = hints.get("default_config").unwrap_or(hints);
            let label = |name: &str| format!("bool({})", reference(&format!("labels.{prefix}{name}")));
            let is_default = config.flag_at("enabled") != Some(false);
            let is_enabled =
                format!("(({} ?? {is_default}) and not ({} ?? false))", label("enabled"), label("disable"));
            inputs.push(FilebeatInput::read(config, None, Some(discovery))?);
            conditions.push(Predicate::all([
                Predicate::any(templates).negate(),
                Predicate::Expression(is_enabled),
            ]));
            hint_prefix = Some(prefix);
        }
        if conditions.is_empty() {
            section.error(
                "this provider reads no container",
                "add `hints.enabled: true`, or `templates` with an input",
            );
            return None;
        }
        Some(Provider { section, discovery, inputs: first..inputs.len(), conditions, hint_prefix })
    }

    /// Returns the source, and adds its fields to those of the shared stages.
    pub fn translate(&self, inputs: &[FilebeatInput<'_>], root: &Setting, shared: &mut StageList) -> Node {
        let inputs = &inputs[self.inputs.clone()];
        let mut arms: Vec<(Predicate, StageList)> = Vec::new();
        for (input, condition) in inputs.iter().zip(&self.conditions) {
            arms.push((Predicate::all([condition.clone(), input.stream()]), input.stages(root)));
        }
        if let (Some(prefix), Some(input), Some((_, out))) =
            (&self.hint_prefix, inputs.last(), arms.last_mut())
        {
            let general = map(GENERAL.map(|key| (key, root.get(key).map(Setting::to_node))));
            let settings = [
                ("prefix", text(prefix)),
                ("name", text(&input.name)),
                ("input", input.section.to_node()),
                ("general", general),
            ];
            out.stages = vec![input.section.locate(map([("filebeat_hints", map(settings))]))];
            (out.fields.is_open, out.fields.has_json) = (true, true);
        }
        let mut out = StageList::default();
        out.stages.push(match self.discovery {
            Discovery::Docker => drop_compose_fields(),
            Discovery::Kubernetes => drop_pod_fields(),
        });
        out.push("enrich", map([("image", flag(true))]));
        out.filter(any_of(&arms), self.section);
        let selected = select(arms);
        out.stages.extend(selected.stages);
        shared.fields.merge(selected.fields);
        let (kind, mut settings) = match self.discovery {
            Discovery::Docker => (
                "docker",
                vec![("targets", Some(list([text("*")]))), ("host", self.section.text_node_at("host"))],
            ),
            Discovery::Kubernetes => ("container_files", self.pod_settings(inputs)),
        };
        settings.push(("longest_line", Some(text("10MiB"))));
        self.section.locate(map([(kind, map(settings)), ("stages", list(out.stages))]))
    }

    /// The settings that read the logs of this node's pods.
    fn pod_settings(&self, inputs: &[FilebeatInput<'_>]) -> Vec<(&'static str, Option<Node>)> {
        let hints = self
            .hint_prefix
            .iter()
            .map(|prefix| prefix.trim_start_matches(ANNOTATION_PREFIX).trim_end_matches('/'));
        let is_referenced = self.section.contains_key("annotations")
            || self.section.contains_text("data.kubernetes.annotations.");
        let annotations = hints.chain(is_referenced.then_some(""));
        let mut cluster = cluster_settings(self.section);
        cluster.extend([("annotations", Some(list(annotations.map(text)))), ("required", Some(flag(true)))]);
        vec![
            ("paths", Some(common_paths(inputs))),
            ("namespaces", self.section.text_node_at("namespace").map(|name| list([name]))),
            ("kubernetes", Some(map(cluster))),
        ]
    }
}

/// The paths that all inputs name. One source reads them, so an input cannot select files of its own.
fn common_paths(inputs: &[FilebeatInput<'_>]) -> Node {
    let selects = |glob: &String| {
        let mut parts = glob.trim_end_matches(".log").split('/').filter(|part| part.contains('*'));
        parts.any(|part| part.contains(char::is_alphanumeric))
    };
    let mut all = inputs.iter().filter_map(FilebeatInput::paths_of_all_pods);
    let Some((first, globs)) = all.next() else { return list([text(POD_LOGS)]) };
    for (other, _) in all.filter(|(_, own)| *own != globs && own.iter().chain(&globs).any(selects)) {
        other.refuse(
            "give all inputs of a provider the same paths, and select containers in the template's condition",
        );
    }
    first.locate(list(globs.into_iter().map(text)))
}

/// Refuses a provider that discovers anything but the pods of its own node.
fn check_watches_own_pods(section: &Setting) {
    let help = "mcpp reads the logs of the pods on its node; remove this provider";
    section
        .get("resource")
        .filter(|resource| resource.resolved() != "pod")
        .inspect(|resource| resource.refuse(help));
    section.get("unique").filter(|_| section.is_on("unique")).inspect(|unique| unique.refuse(help));
    section.accept(&["scope", "in_cluster", "sync_period", "cleanup_timeout", "kube_client_options"]);
}

fn template_inputs(config: &Setting, discovery: Discovery) -> Vec<FilebeatInput<'_>> {
    if config.get("module").is_some() {
        let filesets = modules::filesets(config).into_iter();
        return filesets
            .filter_map(|fileset| FilebeatInput::read(fileset.input(), Some(fileset), Some(discovery)))
            .collect();
    }
    config
        .is_enabled()
        .then(|| FilebeatInput::read(config, None, Some(discovery)))
        .flatten()
        .into_iter()
        .collect()
}

fn any_of(arms: &[(Predicate, StageList)]) -> Predicate {
    Predicate::any(arms.iter().map(|(condition, _)| condition.clone()))
}

/// Runs the first arm that matches, given that one does. Halving the list keeps the nesting shallow.
fn select(mut arms: Vec<(Predicate, StageList)>) -> StageList {
    if arms.len() < 2 {
        return arms.pop().map(|(_, out)| out).unwrap_or_default();
    }
    let (later, mut out) = (arms.split_off(arms.len() / 2), StageList::default());
    out.push_when(any_of(&arms), select(arms), select(later));
    out
}
