//! The `tests:` section of a pipeline file.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Interval;
use super::document::{Node, NodeValue};

/// The section's key.
pub const KEY: &str = "tests";

/// One test of a pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestCase {
    /// The behaviour that the test checks.
    pub name: String,
    /// The log lines: text, a block with settings, or a list of blocks.
    pub input: TestInput,
    /// The time at which the test starts. Default: `2026-01-27T12:00Z`.
    pub clock: Option<String>,
    /// Values for `${NAME}` and `${file:PATH}`, by `NAME` or `file:PATH`. Tests ignore the environment.
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// By sink: all events that it receives, in order. Each is a message or a map of fields.
    #[serde(default)]
    pub expect: BTreeMap<String, Vec<ExpectedEvent>>,
    /// By sink: values at the end of the input, each as `{ name, labels, value }`.
    #[serde(default)]
    pub metrics: BTreeMap<String, Vec<ExpectedMetric>>,
    /// By sink: the events that it cannot send. Any other dead letter fails the test.
    #[serde(default)]
    pub dead_letters: BTreeMap<String, Vec<ExpectedEvent>>,
}

/// The forms of `input:`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum TestInput {
    /// The lines of one log.
    Text(String),
    /// Several blocks, read in order.
    Blocks(Vec<InputBlock>),
    /// One block.
    Block(Box<InputBlock>),
}

impl TestInput {
    /// Converts any form to a list.
    pub fn to_blocks(&self) -> Vec<InputBlock> {
        match self {
            TestInput::Text(lines) => vec![InputBlock { lines: lines.clone(), ..InputBlock::default() }],
            TestInput::Blocks(blocks) => blocks.clone(),
            TestInput::Block(block) => vec![(**block).clone()],
        }
    }
}

/// Lines that one log receives at the same time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InputBlock {
    /// The text, as the program writes it.
    pub lines: String,
    /// The source that reads it. Required if there are several.
    pub source: Option<String>,
    /// Advance the clock by this much before the lines.
    pub after: Option<Interval>,
    /// The deployment that writes it. Default: `demo` for containers, else the source's `deployment`.
    pub deployment: Option<String>,
    /// Make it the log of a pod in this namespace. The pod is named like the deployment.
    pub namespace: Option<String>,
    /// The container's labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The container's image.
    pub image: Option<String>,
    /// The container's stream. Default: `stdout`.
    pub stream: Option<StreamName>,
}

/// A stream of a container.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StreamName {
    /// Standard output.
    #[default]
    Stdout,
    /// Standard error.
    Stderr,
}

/// An expected event.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ExpectedEvent {
    /// Its message.
    Message(String),
    /// Some of its fields; `null` for an absent one.
    Fields(Map<String, Value>),
}

/// An expected value of a metric.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpectedMetric {
    /// The name as Prometheus sees it; for a histogram with `_count`, `_sum` or `_bucket`.
    pub name: String,
    /// Select only the series with these labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The sum of the selected series.
    pub value: f64,
}

/// Applies `change` to a pipeline's tree except for its tests, whose log lines are literal text.
pub fn excluding_tests(root: &mut Node, change: impl FnOnce(&mut Node)) {
    let tests = match &mut root.value {
        NodeValue::Map(entries) => {
            entries.iter().position(|(key, ..)| key == KEY).map(|at| entries.remove(at))
        }
        _ => None,
    };
    change(root);
    if let NodeValue::Map(entries) = &mut root.value {
        entries.extend(tests);
    }
}
