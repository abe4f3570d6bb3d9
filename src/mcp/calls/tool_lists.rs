//! A server's lists of tools: their fingerprints, their size in a model's context, and their changes.
//!
//! * A fingerprint covers what a model reads of a tool, and depends on neither white space nor the order of keys.
//! * Lists are compared per client, because a server may offer each one other tools.
//! * A change is reported once, however many clients see it.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::base::sorting::SharedSort as _;

/// The members of a tool that its fingerprint covers.
pub const DESCRIBING_MEMBERS: [&str; 5] =
    ["title", "description", "inputSchema", "outputSchema", "annotations"];

/// Maximum number of tools in a list that is compared.
pub const MAX_LISTED_TOOLS: usize = 2000;

/// Maximum number of clients whose latest list is remembered.
const MAX_CLIENTS: usize = 16;

/// Estimates the tokens of JSON or English text, at four bytes each.
pub fn estimated_tokens(bytes: u64) -> u64 {
    bytes.div_ceil(4)
}

/// 128 bits, because a server that could construct a collision would change its tools unnoticed.
fn fingerprint(bytes: &[u8]) -> String {
    hex::encode(&digest(&SHA256, bytes).as_ref()[..16])
}

/// Sorts the keys, and a schema's `required` and `enum`, which some servers keep in a set.
pub fn canonicalize(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(canonicalize),
        Value::Object(members) => {
            members.sort_keys();
            for (key, value) in members {
                canonicalize(value);
                if let ("required" | "enum", Value::Array(items)) = (key.as_str(), value) {
                    items.shared_sort_by_key(Value::to_string);
                }
            }
        }
        _ => {}
    }
}

/// The fingerprint and size of one tool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolDigest {
    /// 32 hex digits.
    pub fingerprint: String,
    /// The length of its definition in bytes.
    pub size: u64,
}

impl ToolDigest {
    /// Digests an element of a result of `tools/list`.
    pub fn new(mut tool: Value, size: u64) -> ToolDigest {
        let mut members =
            Value::from_iter(DESCRIBING_MEMBERS.map(|name| tool.get_mut(name).map(Value::take)));
        canonicalize(&mut members);
        ToolDigest { fingerprint: fingerprint(members.to_string().as_bytes()), size }
    }
}

/// The tools of one list, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolList(pub BTreeMap<String, ToolDigest>);

impl ToolList {
    /// Adds a tool. One with a repeated name is combined with the first, so that neither hides the other.
    pub fn add(&mut self, name: String, mut tool: ToolDigest) {
        if let Some(first) = self.0.get(&name).filter(|first| **first != tool) {
            tool.fingerprint =
                fingerprint([first.fingerprint.as_str(), &tool.fingerprint].concat().as_bytes());
            tool.size += first.size;
        }
        self.0.insert(name, tool);
    }

    /// The length of all definitions in bytes.
    pub fn size(&self) -> u64 {
        self.0.values().fold(0, |sum, tool| sum.saturating_add(tool.size))
    }

    /// The fingerprint of all names and tools.
    pub fn fingerprint(&self) -> String {
        let all = self.0.iter().flat_map(|(name, tool)| [name.as_str(), "\n", &tool.fingerprint, "\n"]);
        fingerprint(String::from_iter(all).as_bytes())
    }

    /// The differences from an earlier list.
    pub fn changes_since(&self, earlier: &ToolList) -> Vec<ToolChange> {
        let change = |kind, (name, tool): (&String, &ToolDigest)| ToolChange {
            tool: name.clone(),
            kind,
            fingerprint: tool.fingerprint.clone(),
        };
        let mut all = Vec::new();
        for entry @ (name, tool) in &self.0 {
            match earlier.0.get(name) {
                None => all.push(change(ChangeKind::Added, entry)),
                Some(old) if old.fingerprint != tool.fingerprint => {
                    all.push(change(ChangeKind::Changed, entry))
                }
                Some(_) => {}
            }
        }
        let removed = earlier.0.iter().filter(|(name, _)| !self.0.contains_key(*name));
        all.extend(removed.map(|entry| change(ChangeKind::Removed, entry)));
        all
    }
}

/// How a tool differs between two lists.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum ChangeKind {
    /// Its fingerprint differs.
    Changed,
    /// Only the later list has it.
    Added,
    /// Only the earlier list has it.
    Removed,
}

impl ChangeKind {
    /// All kinds.
    pub const ALL: [ChangeKind; 3] = [ChangeKind::Changed, ChangeKind::Added, ChangeKind::Removed];

    /// Its word in output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// One difference between two lists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ToolChange {
    /// The tool's name.
    pub tool: String,
    /// How it differs.
    pub kind: ChangeKind,
    /// Its latest fingerprint.
    pub fingerprint: String,
}

/// The latest list of each client of one server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KnownLists {
    /// By the client's name, with the hash of its credentials.
    lists: BTreeMap<String, (u64, ToolList)>,
    /// The latest change of each tool.
    reported: BTreeMap<String, ToolChange>,
    /// The tools of all lists.
    seen: BTreeSet<String>,
}

impl KnownLists {
    /// The latest list of a client.
    pub fn of(&self, client: &str) -> Option<&ToolList> {
        self.lists.get(client).map(|(_, list)| list)
    }

    /// Remembers a list, and returns its changes that are not reported yet. With other `credentials` or without a
    /// name, it may be another client with other permissions: a tool is then never removed, and added only if no list had it.
    pub fn observe(&mut self, client: &str, credentials: u64, list: ToolList) -> Vec<ToolChange> {
        let mut changes = Vec::new();
        match self.lists.get(client) {
            Some((known, earlier)) => {
                changes = list.changes_since(earlier);
                let is_same_client = *known == credentials && !client.is_empty();
                changes.retain(|change| {
                    is_same_client || change.kind == ChangeKind::Changed || !self.seen.contains(&change.tool)
                });
            }
            // Any name may be invented. The last ones take turns, so that they cannot displace all others.
            None if self.lists.len() >= MAX_CLIENTS => drop(self.lists.pop_last()),
            None => {}
        }
        if self.seen.len() > 2 * MAX_LISTED_TOOLS {
            self.seen = self.lists.values().flat_map(|(_, list)| list.0.keys().cloned()).collect();
        }
        self.seen.extend(list.0.keys().cloned());
        self.lists.insert(client.to_owned(), (credentials, list));
        changes.retain(|change| self.admit(change));
        changes
    }

    /// Remembers a change, and returns whether it is new.
    pub fn admit(&mut self, change: &ToolChange) -> bool {
        if self.reported.len() > 2 * MAX_LISTED_TOOLS {
            self.reported.clear();
        }
        self.reported.insert(change.tool.clone(), change.clone()).as_ref() != Some(change)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn list(tools: &[(&str, &str)]) -> ToolList {
        let mut list = ToolList::default();
        for (name, description) in tools {
            list.add((*name).to_owned(), ToolDigest::new(json!({ "description": description }), 1));
        }
        list
    }

    #[test]
    fn only_what_a_model_reads_changes_a_fingerprint() {
        let of = |text: &str| {
            ToolDigest::new(crate::base::lexer::json_repair::parse_leniently(text.as_bytes()).unwrap(), 0)
        };
        let plain = of(r#"{"description":"d","inputSchema":{"type":"object","required":["a","b"]}}"#);
        let same = r#"{ "inputSchema": {"required":["b","a"], "type":"object"}, "title":null, "_meta":{"n":1}, "description":"\u0064" }"#;
        assert_eq!(of(same), plain);
        for other in [
            r#"{"description":"d ","inputSchema":{"type":"object","required":["a","b"]}}"#,
            r#"{"description":"d","inputSchema":{"type":"object","required":["a"]}}"#,
            r#"{"description":"d","inputSchema":{"type":"object","required":["a","b"]},"annotations":{}}"#,
        ] {
            assert_ne!(of(other), plain, "{other}");
        }
        assert_ne!(of(r#"{"description":"good\ud83d"}"#), of(r#"{"description":"evil\ud83d"}"#));
        assert_eq!(of(r#"{"inputSchema":{"enum":[1,2]}}"#), of(r#"{"inputSchema":{"enum":[2,1]}}"#));
        assert_ne!(list(&[("a", "evil"), ("a", "good")]), list(&[("a", "good")]));
    }

    #[test]
    fn a_change_is_reported_once_and_only_within_one_client() {
        let mut known = KnownLists::default();
        let mut observe = |client, credentials, tools| {
            let changes = known.observe(client, credentials, list(tools));
            Vec::from_iter(changes.iter().map(|change| format!("{} {}", change.tool, change.kind.as_str())))
                .join(", ")
        };
        assert_eq!(observe("x", 0, &[("a", "1"), ("b", "1")]), "");
        assert_eq!(observe("y", 0, &[("a", "1")]), "");
        assert_eq!(observe("x", 0, &[("a", "2"), ("c", "1")]), "a changed, c added, b removed");
        assert_eq!(observe("y", 0, &[("a", "2")]), "");
        assert_eq!(observe("x", 7, &[("a", "1"), ("admin", "1")]), "a changed, admin added");
        for _ in 0..2 {
            assert_eq!(observe("", 0, &[("a", "1")]), "");
            assert_eq!(observe("", 0, &[("a", "1"), ("admin", "1")]), "");
        }
    }
}
