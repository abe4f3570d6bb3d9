//! The labels of tool metrics that describe a deployment: its template and selected container labels.
//!
//! They are not part of the series keys, so they cost nothing per event, and counters continue when they change.

use std::collections::BTreeMap;

use super::definition::truncate;
use crate::base::event::Origin;
use crate::base::metrics::{MetricLabel, is_label_name};
use crate::base::sorting::IntoMap as _;

/// The label that tool metrics have without being configured.
pub const TEMPLATE: &str = "template";

/// Label values by label name.
pub type LabelValues = BTreeMap<String, String>;

/// The selected container labels: their keys by metric label name.
#[derive(Debug, Default)]
pub struct DeploymentLabels(BTreeMap<String, String>);

impl DeploymentLabels {
    /// Selects a container label. The error is a user-facing message.
    pub fn add(&mut self, key: &str) -> Result<(), String> {
        let name = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if !is_label_name(&name) {
            return Err(format!("`{name}` is not a valid label name"));
        }
        if ["deployment", TEMPLATE, "tool", "le"].contains(&&*name) || self.0.contains_key(&name) {
            return Err(format!("tool metrics already have the label `{name}`"));
        }
        self.0.insert(name, key.to_owned());
        Ok(())
    }

    /// Returns an origin's non-empty values.
    pub fn values(&self, origin: &Origin) -> LabelValues {
        let selected = self.0.iter().filter_map(|(name, key)| {
            origin.labels.iter().find(|(own, _)| own == key).map(|(_, value)| (name.as_str(), value))
        });
        let all = origin.template.iter().map(|value| (TEMPLATE, value)).chain(selected);
        all.filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| {
                (name.to_owned(), String::from_utf8_lossy(truncate(value.as_bytes())).into_owned())
            })
            .into_map()
    }

    /// Converts values to metric labels, omitting saved ones that are no longer selected.
    pub fn to_labels(&self, values: &LabelValues) -> impl Iterator<Item = MetricLabel> {
        let selected = values.iter().filter(|(name, _)| *name == TEMPLATE || self.0.contains_key(*name));
        selected.map(|(name, value)| MetricLabel::new(name, value))
    }
}
