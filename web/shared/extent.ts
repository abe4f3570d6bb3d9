// The extent of a report: its period and size, and the reasons why its figures may be incomplete.

import type { Analysis } from "./data";
import { type Child, el } from "./dom";
import * as format from "./format";
import { shortName } from "./names";

const NAMED_SERVERS = 5;
const NAMED_PROBLEMS = 10;

export function callCoverage({ report, servers }: Analysis): HTMLElement {
  const visible = new Set(report.deployments.filter((row) => row.coverage.calls).map((row) => row.server));
  const unknown = servers.filter((server) => !visible.has(server));
  const known = `Tool calls are visible on ${format.count(visible.size)} of ${format.plural(servers.length, "server")}`;
  if (unknown.length === 0) return el("p", "coverage", `${known}.`);
  const others = unknown.length > NAMED_SERVERS ? ` and ${format.count(unknown.length - NAMED_SERVERS)} more` : "";
  const names = `${known}, and unknown on ${unknown.slice(0, NAMED_SERVERS).map(shortName).join(", ")}${others}. `;
  return el("p", "coverage", names, el("code", "", "mcpp doctor"), " shows how to add them.");
}

/** Draws the first problems, and counts the others. */
function firstProblems<T>(rows: T[], noun: string, draw: (row: T) => HTMLElement): Child[] {
  const others = rows.length - NAMED_PROBLEMS;
  const rest = others > 0 && el("p", "warning", `And ${format.plural(others, `more ${noun}`)}.`);
  return [...rows.slice(0, NAMED_PROBLEMS).map(draw), rest];
}

export function warnings({ report, period }: Analysis): Child[] {
  const failing = (report.requests ?? []).filter(({ errors }) => errors > 0);
  return [
    ...firstProblems(report.start_problems ?? [], "start problem", ({ server, cause, count, last, over }) => {
      const when = `${format.plural(count, "time")}, last at ${format.time(last, period)}${over ? "; it has worked since" : ""}`;
      return el("p", over ? "story" : "warning", `${server}: ${cause} (${when})`);
    }),
    ...firstProblems(failing, "failing method", ({ server, method, requests, errors }) =>
      el(
        "p",
        "warning",
        `${server}: ${format.count(errors)} of ${format.plural(requests, `${method} request`)} failed`,
      ),
    ),
    report.partial && el("p", "warning", "Partial: records of this period are missing."),
    ...firstProblems(report.missing ?? [], "missing part", ({ text }) => el("p", "warning", text)),
    report.not_understood &&
      el("p", "warning", `Format not understood, so failures may be missing: ${report.not_understood.join(", ")}`),
  ];
}

export function facts({ report, servers }: Analysis, period: string): HTMLElement {
  const { records, unparsed, gaps, outliers } = report;
  const fact = (text: string, bad = false) => el("li", bad ? "bad" : "", text);
  return el(
    "ul",
    "facts",
    fact(period),
    fact(format.plural(servers.length, "server")),
    fact(format.plural(records, "record")),
    fact(unparsed ? format.plural(unparsed, "damaged line") : "no damaged lines", unparsed > 0),
    gaps > 0 ? fact(format.plural(gaps, "gap"), true) : fact(report.whole ? "no gaps" : "gaps unknown"),
    outliers > 0 && fact(`${format.plural(outliers, "record")} with a distant time, not in the charts`, true),
  );
}
