//! The tool lists in a relay's lines.
//!
//! A relay reports the changes that it sees itself. A stdio server gets a new relay at each start, so only the reader of
//! their log can compare the lists of two starts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::RelayLine;
use crate::base::event::{Nanos, Value};
use crate::mcp::calls::counts::Merge;
use crate::mcp::calls::event_values::label_text;
use crate::mcp::calls::tool_lists::{
    ChangeKind, KnownLists, MAX_LISTED_TOOLS, ToolChange, ToolDigest, ToolList,
};

/// One list that a client has received.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Listing {
    client: String,
    fingerprint: String,
    tools: usize,
    /// Whether the client had credentials, which may decide what it is offered.
    is_personal: bool,
}

/// A relay writes the changes before their list, at the same time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum ListEvent {
    Change(ToolChange),
    Listing(Listing),
}

/// The lists and changes of one server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listings {
    /// By fingerprint. A long list takes several lines.
    lists: BTreeMap<String, ToolList>,
    events: BTreeSet<(Nanos, ListEvent)>,
}

impl Listings {
    pub(super) fn add(&mut self, line: &RelayLine<'_>) {
        let Some(word) = line.message().strip_prefix(b"tool") else { return };
        if let Some(kind) =
            ChangeKind::ALL.into_iter().find(|kind| word.strip_prefix(b" ") == Some(kind.as_str().as_bytes()))
        {
            let change = ToolChange {
                tool: line.text("mcpp.tool.name"),
                kind,
                fingerprint: line.text("mcpp.tool.fingerprint"),
            };
            self.events.insert((line.time, ListEvent::Change(change)));
        } else if word == b"s listed" {
            let fingerprint = line.text("mcpp.tools.fingerprint");
            let list = self.lists.entry(fingerprint.clone()).or_default();
            let digests: Vec<String> =
                serde_json::from_str(&line.whole_text("mcpp.tools.digests")).unwrap_or_default();
            list.0.extend(digests.iter().filter_map(|text| parse_digest(text)).take(MAX_LISTED_TOOLS));
            let Some(tools) = line.number("mcpp.tools.count") else { return };
            let (client, is_personal) = (line.text("mcpp.client"), line.has("mcpp.tools.personal"));
            let listing = Listing { client, fingerprint, tools: tools as usize, is_personal };
            self.events.insert((line.time, ListEvent::Listing(listing)));
        }
    }

    /// The number of stored events and tools.
    pub fn size(&self) -> usize {
        self.events.len() + self.lists.values().map(|list| list.0.len()).sum::<usize>()
    }

    /// The list, unless one of its lines is missing.
    fn complete(&self, listing: &Listing) -> Option<&ToolList> {
        self.lists.get(&listing.fingerprint).filter(|list| list.0.len() == listing.tools)
    }

    /// The latest list.
    pub fn latest(&self) -> Option<&ToolList> {
        self.events.iter().rev().find_map(|(_, event)| match event {
            ListEvent::Listing(listing) => self.complete(listing),
            ListEvent::Change(_) => None,
        })
    }

    /// Applies the events to the earlier lists, and returns the changes by time.
    pub fn changes(&self, known: &mut KnownLists) -> Vec<(Nanos, ToolChange)> {
        let mut all = Vec::new();
        for (time, event) in &self.events {
            match event {
                ListEvent::Change(change) => all.extend(known.admit(change).then(|| (*time, change.clone()))),
                ListEvent::Listing(listing) => {
                    let Some(list) = self.complete(listing) else { continue };
                    // The log has no credentials, so no two are taken for the same.
                    let credentials = if listing.is_personal { time.cast_unsigned() } else { 0 };
                    let changes = known.observe(&listing.client, credentials, list.clone());
                    all.extend(changes.into_iter().map(|change| (*time, change)));
                }
            }
        }
        all
    }
}

/// Parses `FINGERPRINT SIZE NAME`.
fn parse_digest(text: &str) -> Option<(String, ToolDigest)> {
    let mut parts = text.splitn(3, ' ');
    let digest = ToolDigest { fingerprint: parts.next()?.to_owned(), size: parts.next()?.parse().ok()? };
    Some((label_text(Value::Text(parts.next()?.as_bytes())), digest))
}

impl Merge for Listings {
    fn merge(&mut self, other: Listings) {
        other.lists.into_iter().for_each(|(key, part)| self.lists.entry(key).or_default().0.extend(part.0));
        self.events.extend(other.events);
    }
}
