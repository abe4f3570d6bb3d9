//! The version that an update starts from: all that the engine reports of it, less what came from its image or the engine.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::holdings::Holdings;
use super::limits::format_cpus;
use super::spec::{ContainerSpec, object, platform_labels, text, texts};
use super::{DeployError, Deployer, image};
use mcpp::base::text::human::bytes;
use mcpp::containers::EngineProduct;

/// The label that lists what was given, rather than a default: variables, [`COMMAND`], [`IMAGE`] and [`USER`].
pub(super) const GIVEN_LABEL: &str = "mcpp.given";

/// Stands for the words after `--`.
pub(super) const COMMAND: &str = "--";

/// Stands for an image in place of the template's.
pub(super) const IMAGE: &str = "--image";

/// Stands for a user in place of the image's.
pub(super) const USER: &str = "--user";

/// The variables that mcpp sets for every server.
pub(super) const OWN_VARIABLES: [&str; 3] = ["MCP_HOST", "MCP_TRANSPORT", "MCP_PORT"];

/// Podman reports a stop signal by its number.
const SIGNALS: [(&str, &str); 8] = [
    ("HUP", "1"),
    ("INT", "2"),
    ("QUIT", "3"),
    ("KILL", "9"),
    ("USR1", "10"),
    ("USR2", "12"),
    ("TERM", "15"),
    ("WINCH", "28"),
];

/// The version that an update replaces.
#[derive(Clone, Default)]
pub struct PreviousVersion {
    /// Its own settings, without its holdings.
    pub(super) spec: ContainerSpec,
    pub(super) holdings: Holdings,
    /// The `Config` of its image.
    pub(super) image: Value,
}

impl Deployer {
    /// Makes the previous version from the copy of a container.
    pub(super) async fn previous_version(
        &self,
        mut spec: ContainerSpec,
        holdings: Holdings,
    ) -> Result<PreviousVersion, DeployError> {
        let id = spec.image.id.clone().unwrap_or_default();
        let image = image::defaults(&self.client, &id).await?;
        let defaults = match self.client.product() {
            EngineProduct::Podman => with_podman_defaults(&image, &spec),
            _ => image.clone(),
        };
        subtract(&mut spec, &defaults);
        Ok(PreviousVersion { spec, holdings, image })
    }
}

/// The `Config` that Podman reports for a container of this image that was given nothing.
fn with_podman_defaults(image: &Value, container: &ContainerSpec) -> Value {
    let mut config = Value::Object(object(image));
    if text(&image["WorkingDir"]).is_empty() {
        config["WorkingDir"] = json!("/");
    }
    let signal = image["StopSignal"].as_str().filter(|name| !name.is_empty()).unwrap_or("TERM");
    let number = SIGNALS.iter().find(|(name, _)| *name == signal.trim_start_matches("SIG"));
    config["StopSignal"] = json!(number.map_or(signal, |(_, number)| number));
    if let Some(check) = config["Healthcheck"].as_object_mut() {
        for (key, default) in [("Interval", 30_000_000_000u64), ("Timeout", 30_000_000_000), ("Retries", 3)] {
            check.entry(key).or_insert(json!(default));
        }
    }

    let mut variables = texts(&image["Env"]);
    let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    variables.extend(["container=podman", "TERM=xterm", path].map(str::to_owned));
    // Podman takes it from the image's /etc/passwd.
    let is_usual = |home: &&String| matches!(home.as_str(), "" | "/" | "/root") || home.starts_with("/home/");
    variables.extend(container.variables.get("HOME").filter(is_usual).map(|home| format!("HOME={home}")));
    config["Env"] = json!(variables);
    config
}

/// Removes the settings that a container has only because they are in `defaults`, the `Config` of its image.
fn subtract(spec: &mut ContainerSpec, defaults: &Value) {
    let given = spec.labels.get(GIVEN_LABEL).cloned().unwrap_or_default();
    let is_given = |entry: &str| given.split(',').any(|one| one == entry);
    let is_deployed = spec.labels.contains_key("managed-by");

    let variables = texts(&defaults["Env"]);
    spec.variables.retain(|name, value| {
        is_given(name)
            || is_deployed && OWN_VARIABLES.contains(&name.as_str())
            || !variables.contains(&format!("{name}={value}"))
    });
    spec.labels.retain(|key, value| defaults["Labels"][key] != *value);

    spec.settings.retain(|key, own| match (own, &defaults[key]) {
        _ if key == "User" && is_given(USER) => true,
        // A check with a command of its own takes nothing from a later image.
        (Value::Object(own), default) if own.get("Test").is_some_and(|test| *test != default["Test"]) => true,
        (Value::Object(own), Value::Object(default)) => {
            own.retain(|member, value| default.get(member) != Some(value));
            !own.is_empty()
        }
        // Since API 1.50, an image's description has only the settings that it makes.
        (Value::Bool(false), Value::Null) => false,
        (own, default) => *own != *default && *own != json!([]),
    });
    // The engine ignores the image's command behind another entry point.
    if !spec.settings.contains_key("Entrypoint")
        && !is_given(COMMAND)
        && spec.arguments == texts(&defaults["Cmd"])
    {
        spec.arguments.clear();
    }
}

/// Whether mcpp or the platform maintains a label. `mcpp.collect` and the like are the user's.
pub fn is_reserved_label(key: &str) -> bool {
    let own = [
        "balancer",
        "fingerprint",
        "given",
        "group",
        "keeps-volumes",
        "revision",
        "secret-variables",
        "slot",
        "url",
    ];
    key.strip_prefix("mcpp.").is_some_and(|name| own.contains(&name)) || platform_labels("").contains_key(key)
}

impl PreviousVersion {
    /// The entries of [`GIVEN_LABEL`].
    pub(super) fn given(&self) -> impl Iterator<Item = &str> {
        self.spec
            .labels
            .get(GIVEN_LABEL)
            .into_iter()
            .flat_map(|all| all.split(','))
            .filter(|one| !one.is_empty())
    }

    /// Whether an entry of [`GIVEN_LABEL`] was given; `None` if the container does not list them.
    pub(super) fn was_given(&self, entry: &str) -> Option<bool> {
        self.spec.labels.contains_key(GIVEN_LABEL).then(|| self.given().any(|one| one == entry))
    }

    /// The variables that were given, or all of a container that does not list them.
    pub(super) fn given_variables(&self) -> BTreeMap<String, String> {
        let mut variables = self.spec.variables.clone();
        variables
            .retain(|name, _| !OWN_VARIABLES.contains(&name.as_str()) && self.was_given(name) != Some(false));
        variables
    }

    /// Describes what `new` keeps and what it changes. `image` is the `Config` of its image, if the engine has that. No line
    /// has the value of a variable, a label or an argument.
    pub(super) fn compare(&self, new: &ContainerSpec, image: Option<&Value>) -> Vec<String> {
        let old = &self.spec;
        let mut kept = Vec::from_iter(self.given_variables().into_keys());
        kept.retain(|name| new.variables.get(name) == old.variables.get(name));

        let mut changes = Vec::new();
        let (from, to) = (&old.image.reference, &new.image.reference);
        match (from == to, old.image.id == new.image.id) {
            (_, true) => {}
            (true, false) => changes.push(format!("the image is another build of {to}")),
            (false, false) => changes.push(format!("the image is {to} instead of {from}")),
        }

        for (name, before, after) in side_by_side(&hidden_settings(old), &hidden_settings(new)) {
            match (before, after) {
                (Some(_), None) => changes.push(format!("{name} is dropped")),
                (None, Some(_)) => changes.push(format!("{name} is added")),
                _ => changes.extend((before != after).then(|| format!("{name} has another value"))),
            }
        }
        let shown = [shown_settings(old, &self.image), shown_settings(new, image.unwrap_or(&self.image))];
        for (name, before, after) in side_by_side(&shown[0], &shown[1]) {
            match (before, after) {
                (Some(value), None) => changes.push(format!("{name} ({value}) is dropped")),
                (None, Some(value)) => changes.push(format!("{name} ({value}) is added")),
                (Some(from), Some(to)) if from != to => {
                    changes.push(format!("{name} is {to} instead of {from}"))
                }
                _ => kept.push(name.clone()),
            }
        }
        match old.arguments == new.arguments {
            true => kept.extend((!old.arguments.is_empty()).then(|| "the command".to_owned())),
            false => changes.push("the command differs".to_owned()),
        }

        let kept = (!kept.is_empty()).then(|| format!("the new version keeps {}", kept.join(", ")));
        let changes = match changes.is_empty() {
            true => "the new version has the same image and settings; --pull fetches a tag that has moved"
                .to_owned(),
            false => format!("in the new version, {}", changes.join("; ")),
        };
        kept.into_iter().chain([changes]).collect()
    }
}

/// Settings by the words that name them.
type Settings = BTreeMap<String, String>;

fn side_by_side<'a>(
    old: &'a Settings,
    new: &'a Settings,
) -> impl Iterator<Item = (&'a String, Option<&'a String>, Option<&'a String>)> {
    BTreeSet::from_iter(old.keys().chain(new.keys()))
        .into_iter()
        .map(|name| (name, old.get(name), new.get(name)))
}

/// The settings whose values may be secret or say nothing.
fn hidden_settings(spec: &ContainerSpec) -> Settings {
    let mut all = spec.variables.clone();
    let labels = spec.labels.iter().filter(|(key, _)| !is_reserved_label(key));
    all.extend(labels.map(|(key, value)| (format!("the label {key}"), value.clone())));
    all.extend(spec.networks.iter().map(|network| (format!("the network {}", network.name), String::new())));
    all
}

fn shown_settings(spec: &ContainerSpec, image: &Value) -> Settings {
    let mut all = Settings::new();
    for mount in &spec.mounts {
        let access = if mount.is_read_only() { " (read-only)" } else { "" };
        all.insert(format!("the mount {}", mount.target), format!("{}{access}", mount.source));
    }
    all.extend(spec.limits.memory.map(|memory| ("the memory limit".to_owned(), bytes(memory))));
    all.extend(spec.limits.nano_cpus.map(|cpus| ("the CPU limit".to_owned(), format_cpus(cpus))));

    let user = text(spec.settings.get("User").unwrap_or(&image["User"]));
    all.insert("the user".to_owned(), if user.is_empty() { "root".to_owned() } else { user });
    all
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;

    fn own_settings(container: Value, image: &Value) -> (Map<String, Value>, ContainerSpec) {
        let described = json!({ "Config": container });
        let mut spec =
            ContainerSpec::from_engine(&described, &json!({ "Config": image }), Default::default());
        subtract(&mut spec, image);
        spec.settings.remove("HostConfig");
        (spec.settings.clone(), spec)
    }

    #[test]
    fn only_the_images_settings_are_subtracted() {
        let image = json!({
            "User": "app", "Env": ["A=1", "B=1"], "Cmd": ["serve"], "Entrypoint": ["init"], "Labels": { "v": "1" },
            "Volumes": { "/state": {} }, "Healthcheck": { "Test": ["CMD", "true"], "Retries": 5 }, "Later": 7,
        });
        let (settings, spec) = own_settings(image.clone(), &image);
        assert!(
            settings.is_empty()
                && spec.variables.is_empty()
                && spec.labels.is_empty()
                && spec.arguments.is_empty()
        );

        let container = json!({
            "User": "1000", "Env": ["A=1", "B=2", "HOME=/data"], "Cmd": ["serve"], "Entrypoint": null,
            "Labels": { "v": "1", "team": "a" }, "Volumes": { "/state": {}, "/cache": {} },
            "Healthcheck": { "Test": ["CMD", "true"], "Retries": 9 }, "Later": 8,
        });
        let (settings, spec) = own_settings(container, &image);
        let expected = json!({
            "User": "1000", "Entrypoint": [""], "Volumes": { "/cache": {} }, "Healthcheck": { "Retries": 9 }, "Later": 8,
        });
        assert_eq!(Value::Object(settings), expected);
        assert_eq!(
            json!([spec.variables, spec.labels, spec.arguments]),
            json!([{ "B": "2", "HOME": "/data" }, { "team": "a" }, ["serve"]])
        );
    }
}
