//! Turns a template's settings and the user's values into variables, mounts and arguments, as the platform does.
//!
//! Later sources win: the template's variables, its defaults, the previous version's, the configuration file, `--config`, `--env-file`, `--env`,
//! `--override`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::config_schema::{self, parse_bool};
use super::secrets;
use super::template::{Property, Template, to_variable_text};
use mcpp::base::config::diagnostic::Severity;
use mcpp::base::config::document::{Node, NodeValue};
use mcpp::base::config::source_files::read_text;
use mcpp::base::config::{Diags, document, suggest};
use mcpp::base::masking::mask_text;
use mcpp::base::sorting::IntoMap as _;

/// Keys that stand for one of the platform's variables.
const RESERVED: [&str; 5] = ["transport", "log_level", "read_only_mode", "port", "host"];

/// Further paths in a configuration file at which the platform finds a property.
const FILE_PATHS: [(&str, &[&str]); 8] = [
    ("log_level", &["logging.level", "log.level"]),
    ("enable_audit_logging", &["logging.enableAudit", "logging.audit", "log.audit"]),
    ("read_only_mode", &["security.readOnly", "security.readonly", "readonly"]),
    ("max_file_size", &["security.maxFileSize", "limits.maxFileSize", "performance.maxFileSize"]),
    ("allowed_directories", &["security.allowedDirs", "security.directories", "paths.allowed"]),
    ("exclude_patterns", &["security.excludePatterns", "security.exclude", "filters.exclude"]),
    ("max_concurrent_operations", &["performance.maxConcurrentOperations", "limits.concurrent"]),
    ("timeout_ms", &["performance.timeoutMs", "performance.timeout", "limits.timeout"]),
];

/// The values that the user gives, as pairs of name and value.
#[derive(Clone, Default)]
pub struct ConfigValues {
    /// The contents of `--config-file`.
    pub file: ConfigFile,
    /// `--config`
    pub config: Vec<(String, String)>,
    /// `--env-file`, then `--env`
    pub env: Vec<(String, String)>,
    /// `--override`
    pub overrides: Vec<(String, String)>,
    /// The variables that are carried over from the previous version.
    pub inherited: BTreeMap<String, String>,
}

/// The settings in a configuration file.
#[derive(Clone, Default)]
pub struct ConfigFile {
    pub(super) typed: Value,
    /// The same with each number as the text that the file has: a token may be `0012`, and a version `1.10`.
    pub(super) written: Value,
}

/// What a container receives.
#[derive(Default)]
pub(super) struct Configuration {
    pub variables: BTreeMap<String, String>,
    pub secret_variables: BTreeSet<String>,
    /// The names of the variables that the user gives.
    pub given: BTreeSet<String>,
    /// Paths of the host, each with `INSIDE` or `INSIDE:OPTIONS`.
    pub mounts: Vec<(String, String)>,
    pub arguments: Vec<String>,
    pub notes: Vec<String>,
    pub problems: Vec<String>,
}

/// Reads a configuration file in JSON or YAML. The error quotes none of its values.
pub fn read_file(path: &Path) -> Result<ConfigFile, String> {
    let (name, mut diags) = (path.display(), Diags::default());
    let no_settings = || {
        format!("{name} has no settings; write one `name: value` per line, or use --env-file for NAME=VALUE")
    };
    let text = std::fs::File::open(path)
        .and_then(read_text)
        .map_err(|cause| format!("cannot read {name}: {cause}"))?;
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Err(no_settings());
    }
    let root = document::parse(&text, 0, &mut diags);
    if let Some(error) = diags.findings.iter().find(|finding| finding.severity == Severity::Error) {
        let line = text.bytes().take(error.range.start).filter(|byte| *byte == b'\n').count() + 1;
        let help = error.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
        return Err(format!("{name}:{line}: {}{help}", error.message));
    }
    let root = root.filter(|root| matches!(root.value, NodeValue::Map(_))).ok_or_else(no_settings)?;
    Ok(ConfigFile { typed: root.to_json(), written: as_written(&root, &text) })
}

fn as_written(node: &Node, text: &str) -> Value {
    match (&node.value, text.get(node.range.clone())) {
        // An alias has the location of its `*name`.
        (NodeValue::Int(_) | NodeValue::Float(_), Some(written)) if !written.starts_with('*') => {
            written.into()
        }
        (NodeValue::List(items), _) => items.iter().map(|item| as_written(item, text)).collect(),
        (NodeValue::Map(entries), _) => {
            entries.iter().map(|(key, _, value)| (key.as_str(), as_written(value, text))).collect()
        }
        _ => node.to_json(),
    }
}

fn default_text(property: &Property) -> Option<String> {
    match &property.default {
        Value::Null => None,
        // As Python writes them, which the platform's servers expect.
        Value::Bool(true) => Some("True".to_owned()),
        Value::Bool(false) => Some("False".to_owned()),
        other => Some(to_variable_text(other, property.separator())),
    }
}

/// Whether `redact` would mask a setting. Hiding a value is harmless, but refusing it takes more than a name like `sort_key`.
fn is_surely_secret(name: &str, value: &Value) -> bool {
    let setting = match value {
        Value::Array(items) => {
            return items.iter().any(|item| is_surely_secret(name.trim_end_matches('s'), item));
        }
        Value::String(text) => format!("{name}={text}"),
        Value::Number(number) => format!("{name}={number}"),
        _ => return false,
    };
    mask_text(&setting) != setting
}

fn rename_reserved(mut variables: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for key in RESERVED {
        if let Some(value) = variables.remove(key) {
            variables.insert(format!("MCP_{}", key.to_uppercase()), value);
        }
    }
    variables
}

impl Configuration {
    /// `to_absolute` resolves a path of the host.
    pub fn new(
        template: &Template,
        values: &ConfigValues,
        to_absolute: impl Fn(&str) -> String,
    ) -> Configuration {
        let mut all = Configuration::default();
        all.add_file(template, &values.file);
        values.config.iter().for_each(|(key, value)| all.add_setting(template, key, value));
        all.variables.extend(values.env.iter().cloned());
        all.variables
            .extend(values.overrides.iter().map(|(key, value)| (format!("OVERRIDE_{key}"), value.clone())));
        let fixed = template.environment_variables.iter().flatten();
        let fixed = fixed.map(|(name, value)| (name.clone(), to_variable_text(value, ",")));
        let defaults =
            template.properties().filter_map(|(name, one)| Some((one.variable(name), default_text(one)?)));
        let [defaults, own] =
            [fixed.chain(defaults).into_map(), std::mem::take(&mut all.variables)].map(rename_reserved);
        // The mounts and arguments of an inherited value are carried over by themselves.
        let is_inherited =
            |variable: &String| values.inherited.contains_key(variable) && !own.contains_key(variable);
        let with_paths =
            Vec::from_iter(template.properties().filter(|(name, one)| !is_inherited(&one.variable(name))));
        all.given = own.keys().cloned().collect();
        all.variables = defaults.into_iter().chain(values.inherited.clone()).chain(own).into_map();
        all.find_secrets(template);
        all.problems.extend(config_schema::validate(template, &all.variables));
        with_paths.into_iter().for_each(|(name, property)| all.take_paths(name, property, &to_absolute));
        all
    }

    fn add_file(&mut self, template: &Template, files: &ConfigFile) {
        let mut used = Vec::new();
        for (name, property) in template.properties() {
            let mut words = name.split('_');
            let mut camel = words.next().unwrap_or_default().to_owned();
            for mut letters in words.map(str::chars) {
                camel.extend(letters.next().into_iter().flat_map(char::to_uppercase).chain(letters));
            }
            let mut paths =
                Vec::from_iter([name.to_owned()].into_iter().chain(property.file_mapping.clone()));
            paths.extend(
                FILE_PATHS
                    .iter()
                    .filter(|(own, _)| *own == name)
                    .flat_map(|(_, all)| *all)
                    .map(|path| (*path).to_owned()),
            );
            paths.extend(
                [name, &camel]
                    .iter()
                    .flat_map(|name| ["config", "settings", "options"].map(|top| format!("{top}.{name}"))),
            );
            let is_text = property.has_type("string") || property.items["type"] == "string";
            let file = if is_text { &files.written } else { &files.typed };
            let find = |path: &str| {
                file.get(path).or_else(|| path.split('.').try_fold(file, |value, key| value.get(key)))
            };
            if let Some(value) = paths.iter().filter_map(|path| find(path)).find(|value| !value.is_null()) {
                self.variables.insert(property.variable(name), to_variable_text(value, property.separator()));
            } else if let Some(path) = paths.iter().find(|path| find(path).is_some()) {
                self.notes.push(format!(
                    "`{path}` has no value in the file; quote a value that begins with `&` or `#`"
                ));
            }
            used.extend(paths);
        }
        let mut pending = Vec::from_iter(
            files.typed.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), value)),
        );
        while let Some((path, value)) = pending.pop() {
            match value.as_object() {
                _ if used.contains(&path) => {}
                Some(members) => {
                    pending.extend(members.iter().map(|(key, value)| (format!("{path}.{key}"), value)))
                }
                None => {
                    let near = suggest::near_miss(&path, used.iter().map(String::as_str));
                    let help = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
                    let name = path.rsplit('.').next().unwrap_or(&path);
                    if is_surely_secret(name, value) {
                        self.problems.push(format!(
                            "the template has no setting `{path}`, so the server would not get this secret; move it to --env-file{help}"
                        ));
                    } else {
                        self.notes.push(format!(
                            "the template has no setting `{path}`, so the file's value is ignored{help}"
                        ));
                    }
                }
            }
        }
    }

    /// Applies `--config`, whose key is a property, its variable, or `category__name`.
    fn add_setting(&mut self, template: &Template, key: &str, value: &str) {
        let (first, last) = (key.split("__").next().unwrap_or(key), key.rsplit("__").next().unwrap_or(key));
        let names = [key.to_owned(), key.replace("__", "_"), format!("{first}_{last}"), last.to_owned()];
        let find = |wanted: &String| {
            template.properties().find(|(name, one)| name == wanted || one.variable(name) == *wanted)
        };
        let Some((name, property)) = names.iter().find_map(find) else {
            let near = suggest::near_miss(key, template.properties().map(|(name, _)| name));
            if let Some(near) = near.filter(|_| !RESERVED.contains(&key)) {
                self.notes.push(format!(
                    "the template has no setting `{key}`, so it becomes a variable; did you mean `{near}`?"
                ));
            }
            self.variables.insert(key.to_owned(), value.to_owned());
            return;
        };
        let flag = parse_bool(value).filter(|_| property.has_type("boolean"));
        self.variables
            .insert(property.variable(name), flag.map_or_else(|| value.to_owned(), |flag| flag.to_string()));
    }

    fn find_secrets(&mut self, template: &Template) {
        for (variable, value) in &self.variables {
            let overridden = variable.strip_prefix("OVERRIDE_");
            let property = template.properties().find(|(name, one)| {
                one.variable(name) == *variable
                    || overridden.is_some_and(|key| key == *name || key == one.variable(name))
            });
            let is_secret = match property {
                Some((_, one)) if one.volume_mount => false,
                Some((_, one)) if one.sensitive => true,
                Some((_, one)) if !one.choices.is_empty() || one.has_type("boolean") => false,
                Some((name, _)) if secrets::is_secret(name, value) => true,
                _ => secrets::is_secret(variable, value),
            };
            if is_secret {
                secrets::register(value);
                // The container gets these parts separately.
                if let Some((_, one)) = property.filter(|(_, one)| one.command_arg || one.has_type("array")) {
                    one.words(value).for_each(secrets::register);
                }
                self.secret_variables.insert(variable.clone());
            }
        }
    }

    /// Turns the value of a property into mounts, arguments or both, if the template asks for that.
    fn take_paths(&mut self, name: &str, property: &Property, to_absolute: impl Fn(&str) -> String) {
        let variable = property.variable(name);
        let Some(value) =
            self.variables.get(&variable).filter(|_| property.volume_mount || property.command_arg)
        else {
            return;
        };
        let mut words: Vec<String> = property.words(value).map(str::to_owned).collect();
        for word in words.iter_mut().filter(|_| property.volume_mount) {
            let (host, inside) = match word.split_once(':') {
                Some((host, inside)) => (to_absolute(host), inside.to_owned()),
                None => (to_absolute(word), format!("/mnt{}", to_absolute(word))),
            };
            *word = inside.split(':').next().unwrap_or_default().to_owned();
            self.mounts.push((host, inside));
        }
        if !property.command_arg {
            self.variables.insert(
                variable,
                words.join(if property.has_type("array") { property.separator() } else { " " }),
            );
            return;
        }
        self.arguments.extend(words);
        self.variables.remove(&variable);
        self.variables.extend(default_text(property).map(|default| (variable, default)));
    }
}
