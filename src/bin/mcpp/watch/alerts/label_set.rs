//! The labels of a stored series, in a form that is cheap to copy and compare.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::alert::Labels;
use mcpp::base::metrics::MetricLabel;
use mcpp::base::sorting::IntoMap as _;

/// Labels sorted by name. As in Prometheus, an empty value is the same as a missing label.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Labels", into = "Labels")]
pub(super) struct LabelSet(Vec<(Arc<str>, Arc<str>)>);

impl LabelSet {
    pub fn new(labels: &[MetricLabel]) -> LabelSet {
        let mut set = LabelSet(Vec::with_capacity(labels.len()));
        for label in labels {
            set.set(label.name.clone(), label.value.clone());
        }
        set
    }

    /// The value of a label; empty if it is missing.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(own, _)| &**own == name).map_or("", |(_, value)| value)
    }

    /// Sets a label, or removes it if `value` is empty.
    pub fn set(&mut self, name: impl Into<Arc<str>>, value: impl Into<Arc<str>>) {
        let (name, value) = (name.into(), value.into());
        self.0.retain(|(own, _)| *own != name);
        if !value.is_empty() {
            self.0.reserve_exact(1);
            self.0.insert(self.0.partition_point(|(own, _)| *own < name), (name, value));
        }
    }

    /// Adds the labels of `other` that this set lacks.
    pub fn add_missing(&mut self, other: &LabelSet) {
        for (name, value) in &other.0 {
            if self.get(name).is_empty() {
                self.set(name.clone(), value.clone());
            }
        }
    }

    /// Copies the labels whose names `keep` accepts.
    pub fn filter(&self, keep: impl Fn(&str) -> bool) -> LabelSet {
        LabelSet(self.0.iter().filter(|(name, _)| keep(name)).cloned().collect())
    }
}

impl From<Labels> for LabelSet {
    fn from(labels: Labels) -> LabelSet {
        LabelSet(labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

impl From<LabelSet> for Labels {
    fn from(set: LabelSet) -> Labels {
        set.0.iter().map(|(name, value)| (name.to_string(), value.to_string())).into_map()
    }
}

impl fmt::Display for LabelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.0.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        write!(f, "{{{}}}", pairs.join(", "))
    }
}
