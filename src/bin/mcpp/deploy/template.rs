//! Finds and reads the platform's templates: `DIR/TEMPLATE/template.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use serde_with::{As, DisplayFromStr, Map, PickFirst, Same};

use super::spec::elements;
use mcpp::base::config::source_files::read_text;
use mcpp::base::config::suggest;
use mcpp::base::sorting::SharedSort as _;

/// The variable that names the directory of custom templates.
pub const CUSTOM_DIR_VARIABLE: &str = "MCP_CUSTOM_TEMPLATES_DIR";

const FILE_NAME: &str = "template.json";

/// Where the platform's package has its templates, below a Python installation.
const IN_PACKAGE: &str = "lib/python3*/*-packages/mcp_platform/template/templates";

/// Limit for the schemas that are searched for a property's type. References may form a cycle.
const MAX_SUBSCHEMAS: usize = 64;

/// The keys of a template that a deployment uses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Template {
    pub(super) docker_image: Option<String>,
    pub(super) docker_tag: Option<Value>,
    pub(super) transport: TransportSettings,
    /// Host ports with their ports inside, in the file's order.
    #[serde(deserialize_with = "As::<Map<Same, Same>>::deserialize")]
    pub(super) ports: Vec<(String, Value)>,
    pub(super) environment_variables: Option<BTreeMap<String, Value>>,
    pub(super) config_schema: PropertyList,
    /// `config_schema` as it is written.
    #[serde(skip)]
    pub(super) schema: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TransportSettings {
    pub default: Option<String>,
    pub supported: Vec<String>,
    #[serde(deserialize_with = "As::<Option<PickFirst<(Same, DisplayFromStr)>>>::deserialize")]
    pub port: Option<u16>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PropertyList {
    /// In the file's order, which is that of the container's arguments.
    #[serde(deserialize_with = "As::<Map<Same, Same>>::deserialize")]
    pub properties: Vec<(String, Property)>,
}

/// A setting of a template.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Property {
    #[serde(rename = "type")]
    pub types: Value,
    pub items: Value,
    pub default: Value,
    #[serde(rename = "enum")]
    pub choices: Vec<Value>,
    pub env_mapping: Option<String>,
    pub env_separator: Option<String>,
    pub file_mapping: Option<String>,
    pub sensitive: bool,
    pub volume_mount: bool,
    pub command_arg: bool,
}

impl Property {
    /// The environment variable of the property `name`.
    pub fn variable(&self, name: &str) -> String {
        self.env_mapping.clone().unwrap_or_else(|| name.to_uppercase())
    }

    pub fn has_type(&self, name: &str) -> bool {
        self.types == name || self.types.as_array().is_some_and(|types| types.iter().any(|one| one == name))
    }

    pub fn separator(&self) -> &str {
        self.env_separator.as_deref().filter(|separator| !separator.is_empty()).unwrap_or(",")
    }

    /// Splits a value at blanks, and a list also at its separator.
    pub fn words<'a>(&self, value: &'a str) -> impl Iterator<Item = &'a str> {
        let is_separator =
            |c: char| c.is_whitespace() || self.has_type("array") && self.separator().contains(c);
        value.split(is_separator).filter(|word| !word.is_empty())
    }

    /// Takes the types from the schemas that the property's own refers to or chooses between, as Pydantic writes them.
    fn inherit_types(&mut self, own: &Value, root: &Value) {
        let (mut found, mut next) = (vec![own], 0);
        while let Some(schema) = found.get(next).filter(|_| next < MAX_SUBSCHEMAS).copied() {
            found.extend(schema["$ref"].as_str().and_then(|target| root.pointer(target.strip_prefix('#')?)));
            found.extend(["allOf", "anyOf", "oneOf"].iter().flat_map(|key| elements(&schema[key])));
            next += 1;
        }
        let types = found.iter().flat_map(|schema| match &schema["type"] {
            one @ Value::String(_) => std::slice::from_ref(one),
            several => elements(several),
        });
        self.types = types.cloned().collect();
        self.items = found.iter().find_map(|schema| schema.get("items")).cloned().unwrap_or_default();
    }
}

/// The directories that hold templates, in the order in which they are searched.
#[derive(Clone, Debug)]
pub struct TemplateDirs(Vec<PathBuf>);

/// The directory of custom templates, if its variable is set.
pub fn custom_dir() -> Option<PathBuf> {
    std::env::var_os(CUSTOM_DIR_VARIABLE).filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

impl TemplateDirs {
    /// The custom directory, then the platform's package in the Python installations whose programs are on `PATH`.
    pub fn current() -> TemplateDirs {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut dirs = Vec::from_iter(custom_dir());
        for bin in std::env::split_paths(&path).filter(|dir| dir.is_absolute()) {
            // pipx and uv link the program from an environment of its own.
            let Ok(program) = bin.join("mcp-platform").canonicalize() else { continue };
            let Some(prefix) = program.ancestors().nth(2) else { continue };
            let pattern = format!("{}/{IN_PACKAGE}", glob::Pattern::escape(&prefix.to_string_lossy()));
            dirs.extend(glob::glob(&pattern).into_iter().flatten().flatten());
        }
        TemplateDirs(dirs)
    }

    /// Reads a template; `None` if there is none of this name.
    pub fn read(&self, name: &str) -> Result<Option<Template>, String> {
        let found = self.0.iter().map(|dir| dir.join(name).join(FILE_NAME)).find(|path| path.exists());
        found.map(|path| read(&path).map_err(|why| format!("{}: {why}", path.display()))).transpose()
    }

    /// The message for a template that does not exist.
    pub fn describe_missing(&self, name: &str) -> String {
        let entries = self.0.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let templates = entries.filter(|entry| entry.path().join(FILE_NAME).exists());
        let mut names: Vec<String> =
            templates.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.shared_sort();
        names.dedup();
        let help =
            suggest::help(name, names.iter().map(String::as_str)).unwrap_or_else(|| match self.0.first() {
                Some(dir) => format!(
                    "{} has no NAME/{FILE_NAME}; add one, or name an image with --image",
                    dir.display()
                ),
                None => {
                    format!("install mcp-platform, set {CUSTOM_DIR_VARIABLE}, or name an image with --image")
                }
            });
        format!("there is no template '{name}'; {help}")
    }
}

fn read(path: &Path) -> Result<Template, String> {
    let text =
        std::fs::File::open(path).and_then(read_text).map_err(|cause| format!("cannot read it: {cause}"))?;
    Template::parse(&text)
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Template, String> {
        let whole: Value =
            serde_json::from_str(text).map_err(|error| format!("it is not valid JSON: {error}"))?;
        if !whole.is_object() {
            return Err("it is not a JSON object".to_owned());
        }
        let mut template: Template = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let schema = whole["config_schema"].clone();
        for (name, property) in
            template.config_schema.properties.iter_mut().filter(|(_, one)| one.types.is_null())
        {
            property.inherit_types(&schema["properties"][name.as_str()], &schema);
        }
        Ok(Template { schema, ..template })
    }

    pub(super) fn properties(&self) -> impl Iterator<Item = (&str, &Property)> + Clone {
        self.config_schema.properties.iter().map(|(name, property)| (name.as_str(), property))
    }
}

/// A value as the text of an environment variable.
pub(super) fn to_variable_text(value: &Value, separator: &str) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            items.iter().map(|item| to_variable_text(item, separator)).collect::<Vec<_>>().join(separator)
        }
        other => other.to_string(),
    }
}
