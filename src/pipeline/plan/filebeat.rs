//! Translates a `filebeat.yml` to the tree of a pipeline file, which `mcpp run` builds and `mcpp import` writes.
//!
//! * Every node has a location in the Filebeat file, so the pipeline's own checks point at the user's lines.
//! * A setting that is not carried over is a warning. It is an error if running without it could misroute events,
//!   weaken authentication, leave an input unread or send data that the file removes.
//! * Events keep Filebeat's layout ([`crate::pipeline::sinks::shared::beats`]), and lines are parsed only as far as the file asks.
//!
//! `docs/reference/migrate.md` lists the main differences from Filebeat. These are the smaller ones:
//!
//! * A multiline record that a limit or a pause has ended has no `log.flags`.
//! * A `log` input that joins the lines in Docker's wrappers omits their `attrs`.
//! * Decoded members that are `null` are left out at the top level.
//! * After `add_host_metadata` and the like, processors see that metadata, not decoded members of its name.
//! * `expand_keys` affects only `drop_fields` and `include_fields`. The output always nests dotted keys.
//!
//! After JSON decoding, only Docker's lines are joined. `overwrite_keys` decides only whether decoded JSON replaces
//! `message`, `@timestamp` and `tags`. `equals` converts between numbers and text, and `timestamp` gives a zone such as
//! `CEST` its real offset.

mod autodiscover;
mod condition;
mod connection;
mod fields;
mod hints;
mod inputs;
mod line_options;
mod modules;
mod outputs;
mod patterns;
mod processors;
mod routes;
mod setting;
mod stage_list;
mod system_inputs;
mod tree;
mod variables;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::base::config::Diags;
use crate::base::config::document::{self, Node, NodeValue};
use crate::base::config::expand::VariableLookup;
use crate::base::config::source_files::{SourceFiles, read_text};

use autodiscover::Provider;
pub(super) use hints::{hinted_stages, is_restrictive};
use inputs::FilebeatInput;
use setting::Setting;
use stage_list::StageList;
use tree::{MAX_VALUES, count_values, list, map, text};
use variables::ReferenceScope;

/// Whether a document is a Filebeat configuration.
pub fn is_filebeat(root: &Node) -> bool {
    let NodeValue::Map(entries) = &root.value else { return false };
    let has = |names: [&str; 2]| {
        entries.iter().any(|(key, ..)| key.split('.').next().is_some_and(|head| names.contains(&head)))
    };
    has(["filebeat", "output"]) && !has(["sources", "sinks"])
}

/// Masks literal credentials, because findings quote lines of the file. Offsets do not change.
pub(super) fn mask_credentials(text: &str) -> String {
    static CREDENTIAL: LazyLock<Regex> = LazyLock::new(|| {
        patterns::constant_regex(concat!(
            r#"(?i)((?:password|passphrase|api.?key|token|secret|\b(?:auth|authorization|key|value))["']?: +["']?)"#,
            r#"([^$"'\s][^\r\n]*|\$[^{\r\n][^\r\n]*)|(://)([^/\s]+@)"#
        ))
    });
    let mask = |found: &Captures<'_>| {
        let (_, [key, value]) = found.extract();
        format!("{key}{}", "*".repeat(value.len()))
    };
    CREDENTIAL.replace_all(text, mask).into_owned()
}

/// Writes a translated pipeline as a file. `name` keeps the positions that a run of the Filebeat file saved.
pub(super) fn to_yaml(name: &str, pipeline: &Node) -> String {
    tree::to_yaml(&map([("name", text(name))])) + &tree::to_yaml(pipeline)
}

/// Reads a Filebeat file and the input files that it includes.
pub(super) struct FilebeatReader<'a> {
    /// The base directory for relative paths.
    pub dir: &'a Path,
    pub variables: VariableLookup<'a>,
    /// Receives the included files.
    pub files: &'a mut SourceFiles,
    pub diags: &'a mut Diags,
}

impl FilebeatReader<'_> {
    /// Returns the pipeline, with variables unexpanded, unless there is an error.
    pub fn translate(&mut self, root: &Node) -> Option<Node> {
        let scope = ReferenceScope::new(root, self.variables);
        let root = self.read_settings(root, &scope)?;
        let mut inputs = self.include(&root, "filebeat.config.inputs", &scope);
        inputs.extend(self.include(&root, "filebeat.config.prospectors", &scope));
        let modules = self.include(&root, "filebeat.config.modules", &scope);
        let pipeline = pipeline(&root, &inputs, &modules);
        scope.referenced.borrow().iter().for_each(|path| root.mark_referenced(path));
        Setting::report_files(inputs.iter().chain(&modules).chain([&root]), self.diags);
        (!self.diags.has_errors()).then_some(pipeline)
    }

    fn read_settings(&mut self, root: &Node, scope: &ReferenceScope<'_>) -> Option<Setting> {
        if count_values(root) > MAX_VALUES {
            let message = format!("the file has more than {MAX_VALUES} values");
            self.diags.error(
                root.range.clone(),
                message,
                "too large",
                Some("split it into several files".into()),
            );
            return None;
        }
        Some(Setting::from_document(root, scope))
    }

    /// Reads the files that the section `key` names.
    fn include(&mut self, root: &Setting, key: &'static str, scope: &ReferenceScope<'_>) -> Vec<Setting> {
        let Some(section) = root.get(key).filter(|section| section.is_enabled()) else { return Vec::new() };
        let is_modules = key.ends_with("modules");
        let Some(pattern) = (if is_modules { section.get("path") } else { section.require("path") }) else {
            section.ignore();
            return Vec::new();
        };
        let dir = glob::Pattern::escape(&self.dir.to_string_lossy());
        let full = Path::new(&dir).join(pattern.resolved().trim_start_matches("./"));
        let paths: Vec<_> = glob::glob(&full.to_string_lossy())
            .into_iter()
            .flatten()
            .flatten()
            .filter(|path| path.is_file())
            .collect();
        // Filebeat's default file names a directory of modules that are all disabled.
        if paths.is_empty() && is_modules {
            section.ignore();
            return Vec::new();
        }
        match section.get("reload") {
            Some(reload) if section.is_on("reload.enabled") => {
                reload.skip("send SIGHUP to reload the configuration")
            }
            _ => section.accept(&["reload"]),
        }
        if paths.is_empty() {
            pattern.warn(
                "no readable file matches this pattern",
                "a relative path starts from the directory of this file",
            );
        }
        let mut included = Vec::new();
        for path in paths {
            match std::fs::File::open(&path).and_then(read_text) {
                Ok(text) => included.extend(self.read_included(&path, &text, scope)),
                Err(cause) => pattern
                    .error(&format!("cannot read {}: {cause}", path.display()), "fix or remove that file"),
            }
        }
        included
    }

    fn read_included(&mut self, path: &Path, text: &str, scope: &ReferenceScope<'_>) -> Option<Setting> {
        if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
            return None;
        }
        let index = self.files.add(&path.display().to_string(), self.dir, mask_credentials(text));
        let root = document::parse(text, self.files.all()[index].start, self.diags)?;
        self.read_settings(&root, scope)
    }
}

fn pipeline(root: &Setting, included: &[Setting], modules: &[Setting]) -> Node {
    let mut inputs = enabled_inputs(root, included, modules);
    let direct = inputs.len();
    let sections = root.get("filebeat.autodiscover").filter(|section| section.is_enabled());
    let sections =
        sections.and_then(|section| section.require("providers")).map(Setting::items).unwrap_or_default();
    let providers: Vec<_> =
        sections.into_iter().filter_map(|section| Provider::read(section, &mut inputs)).collect();
    make_names_unique(&mut inputs);
    let mut shared = StageList::default();
    if inputs.is_empty() {
        if !included.iter().chain(modules).chain([root]).any(Setting::has_errors) {
            let help = "add one to `filebeat.inputs`, or copy the directories of inputs and modules along with this file";
            root.error("there is no enabled input", help);
        }
        // The processors and the output are still checked.
        shared.fields.is_open = true;
    }
    let mut sources: Vec<_> =
        inputs[..direct].iter().map(|input| (&input.name, input.translate(root, &mut shared))).collect();
    for provider in &providers {
        sources.push((&inputs[provider.inputs.start].name, provider.translate(&inputs, root, &mut shared)));
    }
    processors::translate(root.items_at("processors"), &mut shared);
    let output = enabled_output(root);
    let sinks =
        output.map(|(kind, section)| map(outputs::translate(root, kind, section, &inputs, &mut shared)));
    match root.get("setup") {
        Some(setup) if output.is_some_and(|(kind, _)| kind == "elasticsearch") => outputs::check_setup(setup),
        // Filebeat sets up nothing for other outputs.
        Some(setup) => setup.ignore(),
        None => {}
    }
    root.locate(map([
        ("start", start(&inputs)),
        ("sources", Some(map(sources))),
        ("stages", Some(list(shared.stages))),
        ("sinks", sinks),
    ]))
}

/// The enabled inputs and filesets of all files.
fn enabled_inputs<'a>(
    root: &'a Setting,
    included: &'a [Setting],
    modules: &'a [Setting],
) -> Vec<FilebeatInput<'a>> {
    let lists = ["filebeat.inputs", "filebeat.prospectors"].into_iter().filter_map(|key| root.get(key));
    let inputs = lists.chain(included).flat_map(Setting::items).filter_map(FilebeatInput::new);
    let filesets = root
        .get("filebeat.modules")
        .into_iter()
        .chain(modules)
        .flat_map(Setting::items)
        .flat_map(modules::filesets);
    inputs
        .chain(filesets.filter_map(|fileset| FilebeatInput::read(fileset.input(), Some(fileset), None)))
        .collect()
}

fn make_names_unique(inputs: &mut [FilebeatInput<'_>]) {
    let mut names = BTreeSet::new();
    for input in inputs {
        let (base, mut count) = (input.name.clone(), 1);
        while !names.insert(input.name.clone()) {
            count += 1;
            input.name = format!("{base}-{count}");
        }
    }
}

fn enabled_output(root: &Setting) -> Option<(&str, &Setting)> {
    let mut outputs = root.get("output").map(Setting::entries).unwrap_or_default();
    outputs.retain(|(kind, section)| section.is_enabled() && (*kind == "console" || !section.is_null()));
    if outputs.is_empty() && root.get("cloud.id").is_some() {
        return Some(("elasticsearch", root.get("cloud")?));
    }
    if outputs.is_empty() {
        root.require("output")?.error("there is no enabled output", "enable one, and indent its settings");
    }
    for (_, second) in outputs.iter().skip(1) {
        second.refuse("Filebeat allows one output; for more, import the file with one and add sinks");
    }
    outputs.first().copied()
}

/// The start position, which applies to the whole pipeline.
fn start(inputs: &[FilebeatInput<'_>]) -> Option<Node> {
    let at_end: Vec<&Setting> = inputs.iter().filter_map(FilebeatInput::starts_at_end).collect();
    if at_end.len() == inputs.len() {
        return Some(text("now"));
    }
    at_end
        .iter()
        .for_each(|setting| setting.skip("existing lines are read unless every input starts at the end"));
    None
}

#[cfg(test)]
mod tests;
