//! Joins the pages of `tools/list`, and reports a client's list and its changes.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::{Call, CallTable, Notice, Reporter, Scope, durable, truncated};
use crate::activity::tool_lists::{KnownLists, MAX_LISTED_TOOLS, ToolList};
use crate::event::tool_calls::NAME_MAX;
use crate::relay::scanner::Message;

/// Maximum number of lists that wait for their next page.
const MAX_UNFINISHED: usize = 16;

/// An unchanged list is reported again after this time, so that a reader of the recent log has it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);

/// The tool lists of a relay.
#[derive(Debug, Default)]
pub(super) struct Lists {
    known: KnownLists,
    /// Each under the scope, credentials and cursor of its next request; oldest first.
    unfinished: VecDeque<((Scope, u64, u64), ToolList)>,
    /// When the list of each known client was last reported.
    reported_at: BTreeMap<String, Instant>,
    has_reported_limit: bool,
}

impl<R: Reporter> CallTable<R> {
    /// Applies the result of a request for tools.
    pub(super) fn on_tools_page(&mut self, request: &Call, result: &Message, now: Instant) {
        let Some(page) = &result.tools else { return };
        let lists = &mut self.lists;
        let key = |cursor| (durable(request.scope), request.credentials, cursor);
        let earlier = match request.cursor {
            None => Some(ToolList::default()),
            Some(cursor) => {
                let at = lists.unfinished.iter().rposition(|(own, _)| *own == key(cursor));
                at.and_then(|at| lists.unfinished.remove(at)).map(|(_, list)| list)
            }
        };
        // Without its first pages, a list would look as if tools were removed.
        let Some(mut list) = earlier else { return };
        for (name, tool) in &page.tools {
            list.add(truncated(name.as_bytes(), NAME_MAX).into(), tool.clone());
        }
        if page.is_incomplete || list.0.len() > MAX_LISTED_TOOLS {
            if !std::mem::replace(&mut lists.has_reported_limit, true) {
                self.reporter.notify(Notice::UnreadList);
            }
            return;
        }
        if let Some(next) = result.cursor {
            lists.unfinished.drain(..lists.unfinished.len().saturating_sub(MAX_UNFINISHED - 1));
            return lists.unfinished.push_back((key(next), list));
        }
        let client = request.peer.client.as_deref().unwrap_or_default();
        let is_recent = lists.reported_at.get(client).is_some_and(|at| now < *at + REPEAT_INTERVAL);
        let is_known = is_recent && lists.known.of(client) == Some(&list);
        let changes = lists.known.observe(client, request.credentials, list.clone());
        if !is_known {
            lists.reported_at.insert(client.to_owned(), now);
            lists.reported_at.retain(|name, _| lists.known.of(name).is_some());
            self.reporter.notify(Notice::Listed { request, list: &list, changes: &changes });
        }
    }
}
