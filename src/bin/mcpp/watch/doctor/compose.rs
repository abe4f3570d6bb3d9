//! Rewrites advice as lines of the Compose file that defines a container.

use super::quoting::json_string;
use super::rules::complete_fix;
use mcpp::containers::deployment::Deployment;
use mcpp::containers::select::is_mcp;
use mcpp::pipeline::stages::extract::program_catalog::{Fix, PasteTarget};

const LOGGING: &str = "logging:\n      driver: json-file\n      options: { max-size: 10m, max-file: \"3\" }";

/// The start of a Compose file, up to the first key of a service.
pub(super) fn service_head(service: &str) -> String {
    let is_plain = service.starts_with(|c: char| c.is_ascii_alphabetic())
        && service.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let service = if is_plain { service.to_owned() } else { json_string(service) };
    format!("services:\n  {service}:\n    ")
}

/// Adapts the fixes for a Compose service's container, and adds the label that makes commands select it.
pub(super) fn adapt(fixes: &mut Vec<Fix>, deployment: &Deployment) {
    let Some(head) = deployment.service.as_deref().map(service_head) else { return };
    for fix in fixes.iter_mut() {
        let keys = match (fix.target, fix.snippet.split_once('=')) {
            (PasteTarget::Environment, Some((name, value))) if !value.contains('\n') => {
                format!("environment:\n      {name}: {}", json_string(&value.replace('$', "$$")))
            }
            _ if fix.id == super::rules::driver_fix().id => LOGGING.to_owned(),
            _ => continue,
        };
        fix.target = PasteTarget::Compose;
        fix.snippet = format!("{head}{keys}");
    }

    if !is_mcp(deployment) {
        let description = "add this label, so that `--all` and commands without a name select it";
        let snippet = format!("{head}labels:\n      mcpp.collect: \"true\"");
        fixes.push(Fix {
            enables: Vec::new(),
            ..complete_fix("label", PasteTarget::Compose, description, &snippet)
        });
    }
}
