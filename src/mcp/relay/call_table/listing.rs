//! Joins the pages of `tools/list`, and reports a client's list and its changes.
//!
//! An empty cursor is a cursor. Some servers end their list with one, and some clients stop at it, so a list is also whole if
//! its client does not follow that cursor.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

use super::{Call, CallTable, Notice, Reporter, durable, truncated};
use crate::base::event::tool_calls::NAME_MAX;
use crate::mcp::calls::tool_lists::{KnownLists, MAX_LISTED_TOOLS, ToolList};
use crate::mcp::relay::scanner::Message;

/// Maximum number of lists that wait for their next page.
const MAX_UNFINISHED: usize = 16;

/// An unchanged list is reported again after this time, so that a reader of the recent log has it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);

/// The tool lists of a relay.
#[derive(Debug, Default)]
pub(super) struct Lists {
    known: KnownLists,
    /// Oldest first.
    unfinished: VecDeque<UnfinishedList>,
    /// When the list of each known client was last reported.
    reported_at: BTreeMap<String, Instant>,
    has_reported_limit: bool,
    /// Whether the server has sent an empty cursor. Until then, a request with one asks for the first page.
    has_empty_cursors: bool,
}

/// A list that waits for its next page.
#[derive(Debug)]
struct UnfinishedList {
    /// The request for its latest page.
    request: Call,
    /// The hash of the cursor that has come with that page.
    next: u64,
    since: Instant,
    list: ToolList,
}

fn is_empty(cursor: u64) -> bool {
    cursor == xxh3_64(b"")
}

impl Call {
    /// The number of tools in the answer, unless it is an empty page of a longer list.
    pub fn listed_tools(&self, answer: &Message) -> Option<usize> {
        let page = answer.tools.as_ref().filter(|_| self.method == "tools/list")?;
        let is_whole = self.cursor.is_none() && answer.cursor.is_none_or(is_empty) && !page.is_incomplete;
        (is_whole || !page.tools.is_empty()).then_some(page.tools.len())
    }
}

impl<R: Reporter> CallTable<R> {
    /// Applies the result of a request for tools.
    pub(super) fn on_tools_page(&mut self, request: Call, result: &Message, now: Instant) {
        let Some(page) = &result.tools else { return };
        self.schemas.add(&request, page);

        let lists = &mut self.lists;
        let is_continued = |earlier: &UnfinishedList| {
            Some(earlier.next) == request.cursor
                && durable(earlier.request.scope) == durable(request.scope)
                && earlier.request.credentials == request.credentials
        };
        let earlier =
            lists.unfinished.iter().rposition(is_continued).and_then(|at| lists.unfinished.remove(at));
        let starts_again = |list: &ToolList| {
            request.cursor.is_some_and(is_empty)
                && page.tools.first().is_some_and(|(name, _)| list.0.contains_key(name))
        };
        let mut list = match earlier {
            Some(earlier) if starts_again(&earlier.list) => {
                return self.end_list(&request, earlier.list, now);
            }
            Some(earlier) => earlier.list,
            None if request.cursor.is_none_or(|cursor| is_empty(cursor) && !lists.has_empty_cursors) => {
                ToolList::default()
            }
            // Without its first pages, a list would look as if tools were removed.
            None => return,
        };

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
            lists.has_empty_cursors |= is_empty(next);
            lists.unfinished.drain(..lists.unfinished.len().saturating_sub(MAX_UNFINISHED - 1));
            return lists.unfinished.push_back(UnfinishedList { request, next, since: now, list });
        }
        self.end_list(&request, list, now);
    }

    /// Ends the lists that have waited this long at an empty cursor.
    pub(super) fn end_unfollowed_lists(&mut self, now: Instant, patience: Duration) {
        for one in std::mem::take(&mut self.lists.unfinished) {
            if is_empty(one.next) && now >= one.since + patience {
                self.end_list(&one.request, one.list, now);
            } else {
                self.lists.unfinished.push_back(one);
            }
        }
    }

    fn end_list(&mut self, request: &Call, list: ToolList, now: Instant) {
        let lists = &mut self.lists;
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
