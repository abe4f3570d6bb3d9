//! The facts in a relay's lines besides the counts of tools: clients, other requests, failed starts and tool lists.
//!
//! Each part merges in any order, and every name that a client or a server can invent is bounded. `docs/reference/wrap.md`
//! describes the lines.

pub mod attempts;
pub mod client_kinds;
pub mod listings;
pub mod starts;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::counts::{DurationSummary as _, Merge, OTHER, ToolCounts};
use super::event_values::label_text;
pub use super::relay_line::{RelayLine, for_each_relay_line, is_relay_logger};
use crate::base::event::{Field, Nanos, Value};
use attempts::Attempts;
use client_kinds::KindAttempts;
use listings::Listings;
use starts::Starts;

/// Maximum number of clients, and of tools with result sizes, that are kept apart.
const MAX_CLIENTS: usize = 64;
const MAX_SIZED_TOOLS: usize = 500;

/// The notification that ends `initialize`. It has a line only if it fails.
pub const INITIALIZED: &str = "notifications/initialized";

/// The requests for which a client has come.
pub const WORK_METHODS: [&str; 3] = ["tools/call", "resources/read", "prompts/get"];

/// The requests of a client that MCP defines, besides `tools/call`. Any other counts as [`OTHER`].
const METHODS: [&str; 21] = [
    INITIALIZED,
    "initialize",
    "ping",
    "server/discover",
    "tools/list",
    "resources/list",
    "resources/templates/list",
    "resources/read",
    "resources/subscribe",
    "resources/unsubscribe",
    "prompts/list",
    "prompts/get",
    "completion/complete",
    "logging/setLevel",
    "subscriptions/listen",
    "events/stream",
    "tasks/get",
    "tasks/list",
    "tasks/result",
    "tasks/update",
    "tasks/cancel",
];

/// The tool calls and sessions of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCounts {
    /// Its tool calls.
    pub calls: u64,
    /// The failed ones, including its own mistakes.
    pub errors: u64,
    /// Its successful handshakes.
    pub sessions: u64,
}

impl Merge for ClientCounts {
    fn merge(&mut self, other: ClientCounts) {
        self.calls += other.calls;
        self.errors += other.errors;
        self.sessions += other.sessions;
    }
}

/// The sizes of one tool's responses, in bytes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ResultSizes {
    /// The number of responses.
    pub count: u64,
    /// Their sum.
    pub total: u64,
    /// The largest.
    pub max: u64,
}

impl Merge for ResultSizes {
    fn merge(&mut self, other: ResultSizes) {
        self.count += other.count;
        self.total = self.total.saturating_add(other.total);
        self.max = self.max.max(other.max);
    }
}

/// Adds a value under a name. Beyond `limit`, the last names in order move to [`OTHER`], whatever the order of merging.
fn add_named<V: Merge>(all: &mut BTreeMap<String, V>, name: String, value: V, limit: usize) {
    all.entry(name).or_default().merge(value);
    if all.len() > limit + usize::from(all.contains_key(OTHER))
        && let Some(last) = all.keys().rfind(|name| *name != OTHER).cloned()
        && let Some(moved) = all.remove(&last)
    {
        all.entry(OTHER.to_owned()).or_default().merge(moved);
    }
}

/// The figures of a relay.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayCounts {
    /// By the client's name, which is empty if it has given none.
    pub clients: BTreeMap<String, ClientCounts>,
    /// The requests other than tool calls, by method. Every error is a failure.
    pub requests: BTreeMap<String, ToolCounts>,
    /// By tool.
    pub results: BTreeMap<String, ResultSizes>,
    /// The latest number of open sessions, after its time.
    pub sessions: Option<(Nanos, u64)>,
    /// The bytes of the latest tool list, after its time.
    pub list_size: Option<(Nanos, u64)>,
}

impl RelayCounts {
    /// Counts a line.
    pub fn add(&mut self, line: &RelayLine<'_>) {
        let assigned = |field| line.batch.assigned_value(line.index, field);
        let mut client = ClientCounts::default();
        match line.message() {
            b"tool call finished" | b"tool call failed" => {
                client.calls = (assigned(Field::TOOL_CALL) == Value::Bool(true)).into();
                client.errors = (assigned(Field::TOOL_ERROR) != Value::Missing).into();
                if let Some(size) = line.number("mcpp.response.size").filter(|_| client.errors == 0) {
                    let sizes = ResultSizes { count: 1, total: size as u64, max: size as u64 };
                    add_named(
                        &mut self.results,
                        label_text(assigned(Field::TOOL_NAME)),
                        sizes,
                        MAX_SIZED_TOOLS,
                    );
                }
            }
            message @ (b"request finished" | b"request failed") => {
                let (method, has_failed) = (line.text("mcp.method.name"), message == b"request failed");
                client.sessions = (method == "initialize" && !has_failed).into();
                let method = if METHODS.contains(&method.as_str()) { method } else { OTHER.to_owned() };
                let counts = self.requests.entry(method).or_default();
                counts.calls += 1;
                counts.failures += u64::from(has_failed);
                line.number("duration_ms")
                    .into_iter()
                    .for_each(|ms| counts.durations.add((ms * 1e6) as Nanos));
            }
            _ => {
                let gauge = |key| line.number(key).map(|number| (line.time, number as u64));
                self.sessions = self.sessions.max(gauge("mcpp.sessions"));
                self.list_size = self.list_size.max(gauge("mcpp.tools.size"));
            }
        }
        if client != ClientCounts::default() {
            add_named(&mut self.clients, line.text("mcpp.client"), client, MAX_CLIENTS);
        }
    }

    /// The clients, unless none has a name.
    pub fn named_clients(&self) -> impl Iterator<Item = (&String, &ClientCounts)> {
        let has_names = self.clients.keys().any(|name| !name.is_empty());
        self.clients.iter().filter(move |_| has_names)
    }
}

impl Merge for RelayCounts {
    fn merge(&mut self, other: RelayCounts) {
        other
            .clients
            .into_iter()
            .for_each(|(name, own)| add_named(&mut self.clients, name, own, MAX_CLIENTS));
        other
            .requests
            .into_iter()
            .for_each(|(method, own)| self.requests.entry(method).or_default().merge(own));
        other
            .results
            .into_iter()
            .for_each(|(tool, own)| add_named(&mut self.results, tool, own, MAX_SIZED_TOOLS));
        self.sessions = self.sessions.max(other.sessions);
        self.list_size = self.list_size.max(other.list_size);
    }
}

/// All that the lines of one server's relays show.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Conversation {
    /// The figures.
    pub counts: RelayCounts,
    /// The failed starts.
    pub starts: Starts,
    /// The tool lists.
    pub listings: Listings,
    /// Whether clients are served.
    pub attempts: Attempts,
    /// The same for each kind of client.
    pub client_kinds: KindAttempts,
}

impl Conversation {
    /// Adds a line.
    pub fn add(&mut self, line: &RelayLine<'_>) {
        self.counts.add(line);
        self.starts.add(line);
        self.listings.add(line);
        self.attempts.add(line);
        self.client_kinds.add(line);
    }
}

impl Merge for Conversation {
    fn merge(&mut self, other: Conversation) {
        self.counts.merge(other.counts);
        self.starts.merge(other.starts);
        self.listings.merge(other.listings);
        self.attempts.merge(other.attempts);
        self.client_kinds.merge(other.client_kinds);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn names_are_bounded_and_their_order_changes_nothing(names in prop::collection::vec("[a-hA-C]", 0..40)) {
            let count = |names: &mut dyn Iterator<Item = &String>| {
                let mut all = BTreeMap::new();
                names.for_each(|name| add_named(&mut all, name.clone(), 1_u64, 4));
                all
            };
            let all = count(&mut names.iter());
            prop_assert!(all.len() <= 5 && all.values().sum::<u64>() == names.len() as u64);
            prop_assert_eq!(all, count(&mut names.iter().rev()));
        }
    }
}
