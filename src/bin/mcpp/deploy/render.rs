//! Writes a deployment as a file for Kubernetes or Compose. It needs no container engine.
//!
//! A file has no secret: it refers to each by its variable's name.

mod compose;
mod kubernetes;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::DeployError;
use super::group::new_version::check_transport;
use super::group::{GroupRequest, Strategy};
use super::host::Host;
use super::new_deployment::DeployRequest;
use super::previous_version::OWN_VARIABLES;
use super::secrets::mask_value;
use super::spec::ContainerSpec;
use mcpp::base::text::json_yaml::{Quoted, to_yaml};
use mcpp::containers::group::{GroupState, Policy};

/// The program that reads the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenderTarget<'a> {
    /// Manifests for `kubectl apply`, in this namespace or in the context's.
    Kubernetes(Option<&'a str>),
    /// A file for `docker compose`.
    Compose,
}

/// A file, and what its user has to know.
pub struct Rendered {
    /// The YAML text.
    pub text: String,
    /// What the file cannot carry over, and what it needs.
    pub notes: Vec<String>,
}

/// A server without its secrets.
struct Workload<'a> {
    name: &'a str,
    template: &'a str,
    /// Its variables lack the secret ones.
    server: ContainerSpec,
    /// The names of those.
    secrets: Vec<String>,
    instances: u16,
    policy: Option<&'a Policy>,
    drain: Duration,
    /// Whether the old replicas stop before the new ones start, if the user has chosen a strategy.
    is_exclusive: Option<bool>,
}

/// Renders a deployment, with the replicas of `group` if it has one.
pub fn render(
    target: RenderTarget<'_>,
    request: &DeployRequest,
    group: Option<&GroupRequest>,
    host: &Host,
    drain: Duration,
) -> Result<Rendered, DeployError> {
    let name = request.name.as_ref().unwrap_or(&request.template_name);
    let request = &DeployRequest {
        network: compose::DEFAULT_NETWORK.to_owned(),
        directory_name: Some(name.clone()),
        ..request.clone()
    };
    let mut plan = request.to_portable_plan(host)?;
    let mut server = plan.containers.remove(0);
    let (instances, policy) = match group.map(|group| &group.strategy) {
        None => (1, None),
        Some(strategy @ Strategy::Rolling { policy, .. }) => {
            check_transport(&server)?;
            (strategy.instances(&GroupState::default())?, policy.as_ref())
        }
        Some(_) => {
            return Err(DeployError::refused(
                "--render cannot describe a canary or a colour; use --instances",
            ));
        }
    };
    if server.arguments.iter().any(|word| mask_value(word) != *word) {
        return Err(DeployError::refused(
            "an argument has a secret, which no file should hold; pass it in a variable",
        ));
    }
    let is_secret = |(name, value): &(String, String)| {
        // A secret may happen to equal the value of one of mcpp's own variables.
        !OWN_VARIABLES.contains(&name.as_str())
            && (plan.secret_variables.contains(name) || mask_value(value) != *value)
    };
    let (secrets, plain): (BTreeMap<_, _>, _) = server.variables.into_iter().partition(is_secret);
    server.variables = plain;
    let (template, secrets) = (&request.template_name, secrets.into_keys().collect());
    let is_exclusive = group.and_then(|group| group.is_exclusive);
    let workload = Workload { name, template, server, secrets, instances, policy, drain, is_exclusive };
    let documents = match target {
        RenderTarget::Kubernetes(namespace) => {
            let flags = [
                ("--network", !request.networks.is_empty()),
                ("--user", request.user.is_some()),
                ("--label", !request.labels.is_empty()),
            ];
            let ignored = flags.into_iter().filter(|(_, is_given)| *is_given);
            plan.notes.extend(
                ignored.map(|(flag, _)| format!("the file leaves out {flag}; edit the pod's template")),
            );
            kubernetes::manifests(&workload, namespace, host, &mut plan.notes)
        }
        RenderTarget::Compose => vec![compose::file(&workload, group, &mut plan.notes)],
    };
    let documents: Vec<String> = documents.iter().map(|document| to_yaml(&Yaml(document))).collect();
    Ok(Rendered { text: documents.join("---\n"), notes: plan.notes })
}

/// Both programs expand `$`, and read `$$` as the character.
fn escape_dollars(text: &str) -> String {
    text.replace('$', "$$")
}

/// A value without its null and empty members, and with every text safe for YAML 1.1.
struct Yaml<'a>(&'a Value);

impl Serialize for Yaml<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let is_set = |value: &Value| !value.is_null() && value.as_array().is_none_or(|all| !all.is_empty());
        match self.0 {
            Value::String(text) => Quoted(text).serialize(to),
            Value::Array(all) => to.collect_seq(all.iter().map(Yaml)),
            Value::Object(all) => {
                let members: Vec<_> = all.iter().filter(|(_, value)| is_set(value)).collect();
                to.collect_map(members.into_iter().map(|(key, value)| (key, Yaml(value))))
            }
            other => other.serialize(to),
        }
    }
}
