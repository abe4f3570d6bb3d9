// The top of the page: the main finding, and the extent of the whole input. The filters do not apply to it.

import { millis } from "../shared/data";
import { button, el, fill } from "../shared/dom";
import { callCoverage, facts, warnings } from "../shared/extent";
import * as format from "../shared/format";
import { type Filter, total } from "../shared/selection";
import { zone } from "../shared/zone";
import { analysis, period, report, servers, title } from "./embedded";

function finding(): string {
  const { onset, crash_loops, error_groups, tools } = report;
  const [calls, failed] = [total(tools, "calls"), total(tools, "errors")];
  const errors = error_groups.reduce((sum, group) => sum + group.count, 0);
  const crashes = report.exits.filter((exit) => exit.crash).length;
  const failedRequests = (report.requests ?? []).reduce((sum, row) => sum + row.errors, 0);
  const [problem] = report.start_problems ?? [];
  if (problem && !problem.over) return `${problem.server} has trouble starting`;
  if (onset)
    return `Failures of ${format.subject(onset)} rose at ${format.time(onset.timestamp, period, false)} ${zone}`;
  if (crash_loops[0]) return `${crash_loops[0].server} crashed ${format.count(crash_loops[0].exits)} times in a row`;
  if (failed) return `${format.plural(failed, "tool call")} failed`;
  if (errors) return `The logs have ${format.plural(errors, "error")}`;
  if (crashes) return `The logs have ${format.count(crashes)} ${crashes === 1 ? "crash" : "crashes"}`;
  if (failedRequests) return `${format.plural(failedRequests, "request")} failed`;
  if (problem) return `${problem.server} had trouble starting`;
  if (calls) return `${format.plural(calls, "tool call")}, and no error in the logs`;
  return report.records ? "No errors in the logs" : "No records";
}

function redeploy(): string {
  const { onset, changes } = report;
  if (!onset?.redeploy) return "";
  const change = changes.find((row) => row.server === onset.server && row.timestamp === onset.redeploy);
  const images = change && format.imageChange(change);
  const delay = format.span(millis(onset.timestamp) - millis(onset.redeploy));
  return `${delay} after the redeploy of ${onset.server}${images ? ` (${images.replaceAll(" ", "\u00a0")})` : ""}. `;
}

export function showHeadline(apply: (filter: Filter) => void): void {
  const { onset } = report;
  document.title = `${finding()} · mcpp`;
  fill(
    "headline",
    el("p", "source", el("b", "", "mcpp analyze"), " ", title),
    el("h1", "", finding()),
    onset &&
      el(
        "p",
        "story",
        redeploy(),
        button(`Show only ${onset.server}`, () => apply({ server: onset.server })),
      ),
    ...warnings(analysis),
    facts(analysis, period ? `${format.range(period)} ${zone}` : "no times"),
    servers.length > 0 && callCoverage(analysis),
  );
}
