// The sections that only a relay's lines fill. They are about the whole period.

import type { Loop, Report } from "./data";
import { type Child, el, fill, heading, table } from "./dom";
import * as format from "./format";
import { shortName } from "./names";

const MAX_ROWS = 50;
const TOKENS = "Tokens are estimated at 4 bytes each.";

/** A column's title and class. */
type Column = [title: string, kind: "name" | "number" | "wide"];

const numbers = (...titles: string[]) => titles.map((title): Column => [title, "number"]);

function section(id: string, title: string, note: string, columns: Column[], rows: Child[][]): void {
  if (rows.length === 0) {
    fill(id);
    return;
  }
  const cut = rows.length > MAX_ROWS ? `The first ${MAX_ROWS} of ${format.count(rows.length)}.` : "";
  const [titles, classes] = [columns.map(([name]) => name), columns.map(([, kind]) => kind)];
  fill(id, heading(title, `${note} ${cut}`.trim()), table(title, titles, classes, rows.slice(0, MAX_ROWS)));
}

interface Options {
  server?: string;
  /** Whether the other sections show only a part of the period. */
  hasRange?: boolean;
  worstSession?: (loop: Loop) => Child;
}

export function showRelaySections(report: Report, { server, hasRange, worstSession }: Options): void {
  const own = <T extends { server: string }>(rows: T[] = []) =>
    rows.filter((row) => server === undefined || row.server === server);
  const note = (text = "") => (hasRange ? `${text} This is about the whole period.` : text);
  const command = (loop: Loop) => el("code", "", `mcpp sessions INPUT --id ${loop.session}`);

  section(
    "loops",
    "Loops",
    note(`Repeated calls with the same arguments and outcome. ${TOKENS}`),
    [["Tool", "name"], ...numbers("Sessions", "Repeats", "Tokens"), ["Worst session", "wide"]],
    own(report.loops).map((row) => [
      format.subject(row),
      ...[row.sessions, row.repeats, row.tokens ?? undefined].map(format.count),
      (worstSession ?? command)(row),
    ]),
  );
  if (report.loops_unknown) fill("loops", heading("Loops"), el("p", "warning", `Unknown: ${report.loops_unknown}`));

  section(
    "failed-starts",
    "Last lines of failed starts",
    note(),
    [
      ["Server", "name"],
      ["stderr", "wide"],
    ],
    own(report.start_problems)
      .filter((row) => !row.over && row.stderr?.trim().includes("\n"))
      .map((row) => [shortName(row.server), Object.assign(el("pre", "lines", row.stderr), { tabIndex: 0 })]),
  );
  section(
    "requests",
    "Other requests",
    note(),
    [["Server", "name"], ["Method", "name"], ...numbers("Requests", "Failed", "p50", "p95")],
    own(report.requests).map((row) => [
      shortName(row.server),
      row.method,
      ...[row.requests, row.errors].map(format.count),
      ...[row.p50_ms, row.p95_ms].map(format.duration),
    ]),
  );
  section(
    "clients",
    "Calls by client",
    note(),
    [["Server", "name"], ["Client", "name"], ...numbers("Sessions", "Calls", "Failed")],
    own(report.clients).map((row) => [
      shortName(row.server),
      row.client ?? format.UNKNOWN,
      ...[row.sessions || undefined, row.calls, row.errors].map(format.count),
    ]),
  );
  section(
    "tool-lists",
    "Tool lists",
    note(TOKENS),
    [["Server", "name"], ...numbers("Tools", "Size", "Tokens"), ["Never called", "wide"]],
    own(report.tool_lists).map((row) => [
      shortName(row.server),
      format.count(row.tools),
      format.bytes(row.bytes),
      format.count(row.tokens),
      row.unused.length > 0 &&
        `${format.count(row.unused.length)}, ${format.plural(row.unused_tokens, "token")}: ${row.unused.join(", ")}`,
    ]),
  );
  const sized = own(report.tools).flatMap((tool) =>
    tool.results ? { name: format.subject(tool), ...tool.results } : [],
  );
  section(
    "results",
    "Results",
    note(TOKENS),
    [["Tool", "name"], ...numbers("Mean", "Max", "Mean tokens", "All tokens")],
    sized
      .sort((a, b) => b.tokens - a.tokens)
      .map((row) => [
        row.name,
        ...[row.mean_bytes, row.max_bytes].map(format.bytes),
        ...[row.mean_tokens, row.tokens].map(format.count),
      ]),
  );
}
