// The top of the page: the main finding, and the extent of the whole input. The filters do not apply to it.

import { millis, period, report, servers, title } from "./data";
import { button, el, fill } from "./dom";
import * as format from "./format";
import { type Filter, total } from "./selection";
import { zone } from "./zone";

const NAMED_SERVERS = 5;
const NAMED_PROBLEMS = 10;

function finding(): string {
  const { onset, crash_loops, error_groups, tools } = report;
  const [calls, failed] = [total(tools, "calls"), total(tools, "errors")];
  const errors = error_groups.reduce((sum, group) => sum + group.count, 0);
  const [problem] = report.start_problems ?? [];
  if (problem && !problem.over) return `${problem.server} has trouble starting`;
  if (onset) return `Failures of ${format.subject(onset)} rose at ${format.time(onset.timestamp, false)} ${zone}`;
  if (crash_loops[0]) return `${crash_loops[0].server} crashed ${format.count(crash_loops[0].exits)} times in a row`;
  if (failed) return `${format.plural(failed, "tool call")} failed`;
  if (errors) return `The logs have ${format.plural(errors, "error")}`;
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

function coverage(): HTMLElement {
  const visible = new Set(report.deployments.filter((row) => row.coverage.calls).map((row) => row.server));
  const unknown = servers.filter((server) => !visible.has(server));
  const known = `Tool calls are visible on ${format.count(visible.size)} of ${format.plural(servers.length, "server")}`;
  if (unknown.length === 0) return el("p", "coverage", `${known}.`);
  const others = unknown.length > NAMED_SERVERS ? ` and ${format.count(unknown.length - NAMED_SERVERS)} more` : "";
  const names = `${known}, and unknown on ${unknown.slice(0, NAMED_SERVERS).join(", ")}${others}. `;
  return el("p", "coverage", names, el("code", "", "mcpp doctor"), " shows how to add them.");
}

export function showHeadline(apply: (filter: Filter) => void): void {
  const { onset, records, unparsed, gaps, outliers } = report;
  const fact = (text: string, bad = false) => el("li", bad ? "bad" : "", text);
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
    ...(report.start_problems ?? []).slice(0, NAMED_PROBLEMS).map(({ server, cause, count, last, over }) => {
      const when = `${format.plural(count, "time")}, last at ${format.time(last)}${over ? "; it has worked since" : ""}`;
      return el("p", over ? "story" : "warning", `${server}: ${cause} (${when})`);
    }),
    report.partial && el("p", "warning", "Partial: an input was not read to its end, so records are missing."),
    report.not_understood &&
      el("p", "warning", `Format not understood, so failures may be missing: ${report.not_understood.join(", ")}`),
    el(
      "ul",
      "facts",
      fact(period ? `${format.range(period)} ${zone}` : "no times"),
      fact(format.plural(servers.length, "server")),
      fact(format.plural(records, "record")),
      fact(unparsed ? format.plural(unparsed, "damaged line") : "no damaged lines", unparsed > 0),
      fact(gaps ? format.plural(gaps, "gap") : "no gaps", gaps > 0),
      outliers > 0 && fact(`${format.plural(outliers, "record")} with a distant time, not in the charts`, true),
    ),
    servers.length > 0 && coverage(),
  );
}
