//! Joins a relay's failures with the server's own lines: gives each tool its logged cause, and counts each failure once.
//!
//! A server's own error about a tool takes the place of one of the relay's failures of that tool in the same period: of one
//! with the same words, or else of one without any, or else of any. An error is about a tool if it names it,
//! comes with its failures, or has their words. Further errors that the evidence ties to the same failures make no group.

use std::collections::BTreeMap;

use super::timeline::TimeSpan;
use super::totals::{ErrorKey, ErrorKind, Server, Tool, Totals};
use mcpp::base::event::{MINUTE, Nanos};
use mcpp::base::sorting::SharedSort as _;
use mcpp::mcp::calls::causes::{cause_key, is_same_cause};
use mcpp::mcp::calls::counts::Merge as _;
use mcpp::mcp::calls::failure_evidence::Tally;
use mcpp::mcp::calls::tally::CallTally;

/// The own errors of one tool that are compared with the relay's texts.
const MAX_COMPARED: usize = 64;

/// Completes the totals after their last batch.
pub(super) fn settle(totals: &mut Totals) {
    let mut tallies = BTreeMap::<usize, Tally>::new();
    for deployment in &mut totals.deployments {
        let tally = std::mem::take(&mut deployment.failures).to_tally(Nanos::MIN..=Nanos::MAX);
        for (name, failures) in tally.unrelayed() {
            let tool = totals.tools.entry(deployment.server, name.as_bytes());
            tool.unrelayed += failures.count;
            tool.counts.calls += failures.count;
            tool.counts.failures += failures.count;
            tool.last_error =
                tool.last_error.take().max(Some((Some(failures.last), failures.text().to_owned())));
            deployment.calls += failures.count;
            deployment.errors += failures.count;
        }
        tallies.entry(deployment.server).or_default().merge(tally);
    }

    for (at, tally) in tallies {
        let server = &mut totals.servers[at];
        name_called_tools(server, at, &totals.tools);
        add_causes(server, at, &mut totals.tools, &tally);
        remove_headings(server);
        remove_explained(server);
    }
}

/// Renames the errors of tools that no client has called. A server may log a tool without the prefix that its clients use.
fn name_called_tools(server: &mut Server, at: usize, tools: &CallTally<Tool>) {
    if !server.errors.values().any(|kind| kind.relayed > 0) && server.conversation.counts.clients.is_empty() {
        return;
    }

    let is_uncalled = |key: &ErrorKey| !key.tool.is_empty() && tools.get(at, &key.tool).is_none();
    let mut names = BTreeMap::new();
    for (mut key, kind) in Vec::from_iter(server.errors.extract_if(|key, _| is_uncalled(key))) {
        let called = names.entry(key.tool.clone()).or_insert_with(|| {
            let failing = tools.of_group(at).filter(|row| row.value.counts.errors() > 0);
            match Vec::from_iter(failing.filter(|row| row.tool.ends_with(&key.tool)))[..] {
                [row] => row.tool.to_vec(),
                _ => Vec::new(),
            }
        });
        key.tool.clone_from(called);
        insert(server, key, kind);
    }
}

fn insert(server: &mut Server, key: ErrorKey, mut kind: ErrorKind) {
    if let Some(known) = server.errors.remove(&key) {
        kind.add(&known);
    }
    server.errors.insert(key, kind);
}

fn add_causes(server: &mut Server, at: usize, tools: &mut CallTally<Tool>, tally: &Tally) {
    // The errors that come with the failures of several tools stay the server's.
    let mut owners = BTreeMap::<String, Vec<Vec<u8>>>::new();
    let mut tied = BTreeMap::<String, u64>::new();
    let mut failing = Vec::from_iter(
        tools.of_group(at).filter(|row| row.value.counts.errors() > 0).map(|row| row.tool.to_vec()),
    );
    failing.shared_sort();
    for name in failing {
        let (text, tool) = (String::from_utf8_lossy(&name), tools.entry(at, &name));
        let said = tool.last_error.iter().map(|(_, said)| said.as_str());
        tool.logged = tally.cause_beside(&text, said);
        for cause in tally.causes(&text) {
            owners.entry(cause_key(&cause.text)).or_default().push(name.clone());
            *tied.entry(cause_key(&cause.text)).or_default() += cause.in_failures;
        }
    }
    for (key, kind) in server.errors.iter_mut().filter(|(_, kind)| kind.uncounted > 0 && !tied.is_empty()) {
        let words = cause_key(&key.mask);
        kind.tied =
            tied.iter().find(|(cause, _)| is_same_cause(cause, &words)).map_or(0, |(_, count)| *count);
    }

    let mut tools_by_words = BTreeMap::<String, Vec<Vec<u8>>>::new();
    for (key, kind) in &server.errors {
        if kind.relayed > 0 && !kind.is_bare && !key.tool.is_empty() {
            tools_by_words.entry(cause_key(&key.mask)).or_default().push(key.tool.clone());
        }
    }
    if owners.is_empty() && tools_by_words.is_empty() {
        return;
    }

    let nameless = Vec::from_iter(server.errors.extract_if(|key, _| key.tool.is_empty()));
    for (mut key, mut kind) in nameless {
        let words = cause_key(&key.mask);
        let owned = owners.iter().find(|(cause, _)| is_same_cause(cause, &words)).map(|(_, tools)| tools);
        if let Some(tools) = owned.or_else(|| tools_by_words.get(&words)) {
            kind.comes_with.clone_from(tools);
            if let [tool] = &tools[..] {
                key.tool.clone_from(tool);
            }
        }
        insert(server, key, kind);
    }
}

/// Removes the server's own errors that add nothing to a relay's failure.
fn remove_headings(server: &mut Server) {
    let mut relayed = BTreeMap::<Vec<u8>, u64>::new();
    for (key, kind) in server.errors.iter().filter(|(_, kind)| kind.relayed > 0) {
        *relayed.entry(key.tool.clone()).or_default() += kind.relayed;
    }
    for (key, kind) in server.errors.iter_mut().filter(|(_, kind)| kind.is_bare) {
        let repeated = kind.uncounted.min(relayed.get(&key.tool).copied().unwrap_or(0));
        kind.uncounted -= repeated;
        kind.remove(repeated);
    }
}

/// A server's own errors that no failure has taken yet.
struct OwnErrors {
    unused: u64,
    /// The failures that the evidence ties them to, and that they have not taken.
    tied: u64,
    key: ErrorKey,
    words: String,
    span: TimeSpan,
}

/// Removes the relay's failures that the server's own errors explain.
fn remove_explained(server: &mut Server) {
    let mut own = Vec::new();
    let mut own_by_tool = BTreeMap::<Vec<u8>, Vec<usize>>::new();
    let mut kinds = Vec::from_iter(server.errors.iter_mut());
    kinds.shared_sort_by(|a, b| {
        (b.1.uncounted, b.0.frame.is_some(), a.0).cmp(&(a.1.uncounted, a.0.frame.is_some(), b.0))
    });
    for (key, kind) in kinds.iter().filter(|(_, kind)| kind.uncounted > 0 && !kind.is_bare) {
        let tools = if key.tool.is_empty() { &kind.comes_with[..] } else { std::slice::from_ref(&key.tool) };
        for tool in tools {
            own_by_tool.entry(tool.clone()).or_default().push(own.len());
        }
        if !tools.is_empty() {
            own.push(OwnErrors {
                unused: kind.uncounted,
                tied: kind.tied,
                key: (*key).clone(),
                words: cause_key(&key.mask),
                span: kind.span,
            });
        }
    }

    kinds.retain(|(key, kind)| kind.count > kind.uncounted && own_by_tool.contains_key(&key.tool));
    let passes: [fn(&ErrorKey, &ErrorKind, &OwnErrors) -> bool; 3] = [
        |key, kind, own| !kind.is_bare && is_same_cause(&cause_key(&key.mask), &own.words),
        |_, kind, _| kind.is_bare,
        |_, _, _| true,
    ];
    for is_match in passes {
        for (key, kind) in &mut kinds {
            for at in own_by_tool[&key.tool].iter().take(MAX_COMPARED) {
                let own = &mut own[*at];
                // A server's own record of a failed call needs the evidence.
                let explained = kind.relayed.max(own.tied.min(kind.count - kind.uncounted)).min(own.unused);
                if explained > 0 && is_same_period(own.span, kind.span) && is_match(key, kind, own) {
                    own.unused -= explained;
                    own.tied = own.tied.saturating_sub(explained);
                    kind.relayed = kind.relayed.saturating_sub(explained);
                    kind.remove(explained);
                }
            }
        }
    }

    // The remaining failures of these errors are in another group already.
    for OwnErrors { unused, tied, key, .. } in own {
        if let Some(kind) = server.errors.get_mut(&key) {
            kind.remove(unused.min(tied));
        }
    }
    server.errors.retain(|_, kind| kind.count > 0);
}

/// Whether two kinds of errors may be about the same calls. Errors without a time may be about any.
fn is_same_period(a: TimeSpan, b: TimeSpan) -> bool {
    a.count == 0
        || b.count == 0
        || a.first <= b.last.saturating_add(MINUTE) && b.first <= a.last.saturating_add(MINUTE)
}

impl ErrorKind {
    /// Removes some errors, from each time bucket in proportion.
    fn remove(&mut self, count: u64) {
        let buckets = Vec::from_iter(self.series.buckets().iter().copied());
        let total = u128::from(self.count.max(1));
        let mut passed = 0;
        let mut removed = 0;
        for (start, own) in buckets {
            passed += u128::from(own);
            let due = (passed * u128::from(count) / total) as u64;
            *self.series.at(start) -= due - removed;
            removed = due;
        }
        self.count -= count;
    }
}
