//! Deployment samples, used for CSV output and for the recorded trends.

use chrono::{DateTime, SecondsFormat};
use serde_json::Value;

use mcpp::base::text::csv;
use mcpp::base::text::json_yaml::{Members, exact, object, to_json_line};

use crate::watch::health::DeploymentHealth;
use mcpp::containers::Deployment;

use crate::watch::fleet::tool_metrics::DeploymentToolMetrics;
use crate::watch::health::container_metrics::COLUMNS;

/// The metrics of one deployment at one point in time.
#[derive(Clone, Debug, PartialEq)]
pub struct TrendSample {
    /// In seconds since the epoch.
    pub time: i64,
    /// The container's name, or `NAMESPACE/NAME` of a workload.
    pub deployment: String,
    /// Its template.
    pub template: Option<String>,
    /// In the order of [`keys`]; `None` if unknown.
    values: Vec<Option<f64>>,
}

/// Returns the names of the values.
fn keys() -> impl Iterator<Item = &'static str> {
    COLUMNS.iter().map(|column| column.key()).chain(["tool_calls", "tool_errors"])
}

impl TrendSample {
    /// Builds a sample from a deployment's status and tool metrics. A server that is known only by its log has no status.
    pub fn new(
        time: i64,
        deployment: &Deployment,
        status: Option<&DeploymentHealth>,
        tools: Option<&DeploymentToolMetrics<'_>>,
    ) -> TrendSample {
        let values = COLUMNS.iter().map(|column| status.and_then(column.value));
        let tools =
            [tools.and_then(DeploymentToolMetrics::calls), tools.and_then(DeploymentToolMetrics::errors)];
        TrendSample {
            time,
            deployment: deployment.scoped_name(),
            template: deployment.template.clone(),
            values: values.chain(tools).collect(),
        }
    }

    /// Returns a value by name.
    pub fn get(&self, key: &str) -> Option<f64> {
        self.values[keys().position(|one| one == key)?]
    }

    /// Returns the number of known values.
    pub fn known_count(&self) -> usize {
        self.values.iter().flatten().count()
    }

    /// Serialises the sample as one line, omitting unknown values.
    pub fn to_json(&self) -> String {
        let values = keys().zip(self.values.iter().map(|value| value.and_then(exact)));
        to_json_line(&object! {
            time: format_time(self.time),
            deployment: &self.deployment,
            template: &self.template,
            #[serde(flatten)] values: Members(values.collect()),
        })
    }

    /// Parses the output of [`TrendSample::to_json`].
    pub fn from_json(saved: &Value) -> Option<TrendSample> {
        Some(TrendSample {
            time: parse_time(saved["time"].as_str()?)?,
            deployment: saved["deployment"].as_str()?.to_owned(),
            template: saved["template"].as_str().map(str::to_owned),
            values: keys().map(|key| saved[key].as_f64()).collect(),
        })
    }
}

/// Returns the CSV header line.
pub fn csv_header() -> String {
    let keys: Vec<&str> = keys().collect();
    format!("time,deployment,template,{}\n", keys.join(","))
}

/// Formats a CSV line. Unknown values are empty; without a row, only the time is set.
pub fn to_csv(time: i64, row: Option<&TrendSample>) -> String {
    let name = |name: Option<&str>| csv::text_cell(name.unwrap_or_default());
    let mut text = format!(
        "{},{},{}",
        format_time(time),
        name(row.map(|row| &*row.deployment)),
        name(row.and_then(|row| row.template.as_deref()))
    );
    for at in 0..keys().count() {
        text.push(',');
        text.extend(row.and_then(|row| row.values[at]).map(|value| value.to_string()));
    }
    text.push('\n');
    text
}

/// Formats Unix seconds as RFC 3339.
pub fn format_time(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// Parses the output of [`format_time`].
pub fn parse_time(text: &str) -> Option<i64> {
    Some(DateTime::parse_from_rfc3339(text).ok()?.timestamp())
}

/// Returns the current time in Unix seconds.
pub fn now() -> i64 {
    chrono::Utc::now().timestamp()
}
