//! The parts of a report that only a relay's lines or an access log show.

use std::cmp::Reverse;

use super::report::{ClientRow, Report, RequestRow, StartProblem, Timestamp, ToolChangeRow, ToolListRow};
use super::totals::{Server, Totals};
use mcpp::base::event::DAY;
use mcpp::base::sorting::SharedSort as _;
use mcpp::mcp::calls::access_log::AccessFailures;
use mcpp::mcp::calls::conversation::starts::Problem;
use mcpp::mcp::calls::tool_lists::{KnownLists, estimated_tokens};

/// Adds them to a report that has its redeploys.
pub(super) fn add_to(report: &mut Report, totals: &Totals) {
    let mut servers = Vec::from_iter(totals.servers.iter().enumerate());
    servers.shared_sort_by_key(|(_, server)| &server.name);
    for (at, server) in servers {
        add_problems(report, server);
        add_counts(report, server);
        add_access_log(report, server);
        add_tools(report, server, |name| totals.tools.get(at, name.as_bytes()).is_some());
    }
    report.start_problems.shared_sort_by_key(|row| (row.is_over, Reverse(row.last)));
    report.requests.shared_sort_by_key(|row| Reverse((row.errors, row.requests)));
    report.clients.shared_sort_by_key(|row| Reverse((row.errors, row.calls)));
    report.tool_lists.shared_sort_by_key(|row| Reverse(row.bytes));
    report.tool_changes.shared_sort_by_key(|row| row.timestamp);
}

fn add_problems(report: &mut Report, server: &Server) {
    let starts = &server.conversation.starts;
    let is_normal = |problem: &Problem| problem.may_precede_success() && starts.is_over(problem);
    report.start_problems.extend(starts.problems.values().filter(|problem| !is_normal(problem)).map(
        |problem| StartProblem {
            server: server.name.clone(),
            kind: problem.kind,
            cause: problem.seen.latest.1.clone(),
            count: problem.seen.count,
            first: Timestamp(problem.first),
            last: Timestamp(problem.seen.latest.0),
            is_over: starts.is_over(problem),
            stderr: Some(problem.stderr.clone()).filter(|text| !text.is_empty()),
        },
    ));
}

fn add_counts(report: &mut Report, server: &Server) {
    let counts = &server.conversation.counts;
    report.requests.extend(counts.requests.iter().map(|(method, own)| {
        let milliseconds = |share| own.durations.quantile(share).map(|seconds| (seconds * 1e6).round() / 1e3);
        RequestRow {
            server: server.name.clone(),
            method: method.clone(),
            requests: own.calls,
            errors: own.failures,
            p50_ms: milliseconds(0.5),
            p95_ms: milliseconds(0.95),
            status: None,
        }
    }));
    report.clients.extend(counts.named_clients().map(|(name, own)| ClientRow {
        server: server.name.clone(),
        client: Some(name.clone()).filter(|name| !name.is_empty()),
        sessions: own.sessions,
        calls: own.calls,
        errors: own.errors,
    }));
}

/// Without a relay, only the server's access log shows its failed requests.
fn add_access_log(report: &mut Report, server: &Server) {
    let relayed = &server.conversation.counts;
    let windows = server.access.iter().flat_map(|access| access.buckets()).copied();
    let failures = AccessFailures::find(windows);
    if failures.count() > 0 && relayed.requests.is_empty() && relayed.clients.is_empty() {
        report.requests.push(RequestRow {
            server: server.name.clone(),
            method: "POST /mcp".to_owned(),
            requests: failures.count() + failures.answered,
            errors: failures.count(),
            status: failures.latest.map(|(_, status)| status),
            p50_ms: None,
            p95_ms: None,
        });
    }
}

fn add_tools(report: &mut Report, server: &Server, is_called: impl Fn(&str) -> bool) {
    let listings = &server.conversation.listings;
    report.tool_lists.extend(listings.latest().map(|list| {
        let mut unused = Vec::from_iter(list.0.iter().filter(|(name, _)| !is_called(name)));
        unused.shared_sort_by_key(|(_, tool)| Reverse(tool.size));
        ToolListRow {
            server: server.name.clone(),
            tools: list.0.len() as u64,
            bytes: list.size(),
            tokens: estimated_tokens(list.size()),
            unused_tokens: estimated_tokens(
                unused.iter().fold(0, |sum, (_, tool)| sum.saturating_add(tool.size)),
            ),
            unused: unused.into_iter().map(|(name, _)| name.clone()).collect(),
        }
    }));
    for (time, change) in listings.changes(&mut KnownLists::default()) {
        let redeploys = report.changes.iter().filter(|redeploy| redeploy.server == server.name);
        let mut redeploys = redeploys.map(|redeploy| redeploy.timestamp);
        report.tool_changes.push(ToolChangeRow {
            server: server.name.clone(),
            tool: change.tool,
            kind: change.kind,
            timestamp: Timestamp(time),
            redeploy: redeploys.rfind(|redeploy| (0..DAY).contains(&time.saturating_sub(redeploy.0))),
        });
    }
}
