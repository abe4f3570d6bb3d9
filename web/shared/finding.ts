// The sentence that says what happened in a report.

import type { Analysis } from "./data";
import * as format from "./format";
import { shortName } from "./names";
import { total } from "./selection";
import { zone } from "./zone";

export function mainFinding({ report, period }: Analysis): string {
  const { onset, crash_loops, error_groups, tools } = report;
  const [calls, failed] = [total(tools, "calls"), total(tools, "errors")];
  const errors = error_groups.reduce((sum, group) => sum + group.count, 0);
  const crashes = report.exits.filter((exit) => exit.crash).length;
  const failedRequests = (report.requests ?? []).reduce((sum, row) => sum + row.errors, 0);
  const [problem] = report.start_problems ?? [];
  if (problem && !problem.over) return `${shortName(problem.server)} has trouble starting`;
  if (onset)
    return `Failures of ${format.subject(onset)} rose at ${format.time(onset.timestamp, period, false)} ${zone}`;
  if (crash_loops[0])
    return `${shortName(crash_loops[0].server)} crashed ${format.count(crash_loops[0].exits)} times in a row`;
  if (failed) return `${format.plural(failed, "tool call")} failed`;
  if (errors) return `The logs have ${format.plural(errors, "error")}`;
  if (crashes) return `The logs have ${format.count(crashes)} ${crashes === 1 ? "crash" : "crashes"}`;
  if (failedRequests) return `${format.plural(failedRequests, "request")} failed`;
  if (problem) return `${shortName(problem.server)} had trouble starting`;
  if (report.partial || report.not_understood) return "No errors in the part of the logs that was understood";
  if (calls) return `${format.plural(calls, "tool call")}, and no error in the logs`;
  return report.records ? "No errors in the logs" : "No records";
}
