// One server: its findings, the log around the start of its trouble, and its details.

import { button, byId, type Child, el, empty, fill, heading, table } from "../shared/dom";
import * as format from "../shared/format";
import { containerButtons, silenceButton, silenceHint } from "./actions";
import { get, hasStatus, serverPath } from "./api";
import { clockTime, findingText, withLocalTimes } from "./clock";
import { watchFleet } from "./fleet";
import { showLog } from "./log/panel";
import { alertBadge, silenceNote } from "./overview";
import { poll } from "./polling";
import type { Advice, HistoryKind, Reason, Row, Server, Session } from "./protocol";
import { update } from "./refresh";
import { showReport } from "./report";
import type { Key } from "./requests";
import { prepareSessions, showSession } from "./sessions";
import { showUsage } from "./usage";
import { hrefWithFilters, including, periodOf, resolve, type View } from "./view";
import { copy, definitions, link, loading, NO_ARCHIVE, NO_HISTORY, preformatted, prose, stateBadge } from "./widgets";

const REFRESH_MS = 5000;

/** The report has these facts, for its range. */
const REPORTED_FACTS = ["Calls", "Client"];

/** The title has the button for a single reason. */
function finding(reason: Reason, row: Row, session: Session): HTMLElement {
  const isSingle = row.reasons.length === 1;
  const note = !isSingle && el("span", "faint", " ", silenceNote(reason));
  const text = el("p", "", el("b", "", findingText(reason.text)), " ", alertBadge(reason), note);
  const body = el("div", "", text, reason.cause && preformatted(reason.cause));
  return el(
    "div",
    "finding",
    stateBadge(reason),
    body,
    el("div", "actions", !isSingle && silenceButton(row, session, reason)),
  );
}

function showRow(row: Row, view: View, session: Session): void {
  const remarks = [
    row.since && `since ${clockTime(row.since)}`,
    row.team && `team ${row.team}`,
    row.host && `host ${row.host}`,
    row.remark && withLocalTimes(row.remark),
    row.reasons.length < 2 && silenceNote(row),
  ];
  update(
    byId("server-title"),
    el("h1", "", row.name),
    stateBadge(row),
    el("p", "faint", remarks.filter(Boolean).join(" · ")),
    el("div", "actions", row.reasons.length < 2 && silenceButton(row, session), ...containerButtons(row, session)),
  );
  const past =
    view.at &&
    row.reasons.length === 0 &&
    empty(`No findings now. The log below is from around ${clockTime(view.at)}.`);
  const hint = row.reasons.some(({ alert }) => alert === "firing") ? silenceHint(session) : [];
  const findings = row.reasons.map((reason) => finding(reason, row, session));
  update(byId("findings"), ...findings, past, hint.length > 0 && el("p", "faint", ...hint));
}

function showUnlisted(key: Key, session: Session): void {
  const history: Partial<Record<HistoryKind, string>> = {
    archive: "Its log and report below are from the archive.",
    containers: NO_ARCHIVE,
    none: NO_HISTORY,
  };
  update(byId("server-title"), el("h1", "", key), stateBadge({ tone: "idle", state: "not listed" }));
  update(
    byId("findings"),
    el(
      "p",
      "empty",
      "No server has this name now; it may have been removed, or its host is unreachable. ",
      ...prose(history[session.history] ?? ""),
    ),
  );
}

function showDetails(
  { tools = [], open_calls = [], replicas = [], facts = [] }: Partial<Server>,
  session: Session,
): void {
  const hasReport = session.history !== "none";
  const section = (id: string, title: string, rows: unknown[], content: Child) =>
    update(byId(id), ...(rows.length > 0 ? [heading(title), content] : []));
  const toolRows = tools.map((tool) => [
    tool.name,
    format.count(tool.calls),
    el("span", tool.failures ? "bad" : "faint", format.count(tool.failures)),
    format.duration(tool.p50_ms),
    format.duration(tool.p95_ms),
    el("code", "faint", tool.last_error),
  ]);
  const titles = ["Tool", "Calls", "Failed", "p50", "p95", "Last error"];
  const classes = ["name", "number", "number", "number", "number", "wide"];
  section(
    "recent-tools",
    "Tools in the last 15 minutes",
    hasReport ? [] : tools,
    table("Recent tools", titles, classes, toolRows),
  );
  const callRows = open_calls.map(({ tool, count, oldest }) => [
    tool,
    format.count(count),
    oldest ? clockTime(oldest) : format.UNKNOWN,
  ]);
  section(
    "open-calls",
    "Open calls",
    open_calls,
    table("Open calls", ["Tool", "Open", "Oldest since"], classes, callRows),
  );
  const members = replicas.map(({ key, text }) =>
    el("li", "", key ? link(hrefWithFilters({ view: "server", server: [key] }), "", text) : text),
  );
  section("replicas", "Replicas", replicas, el("ul", "plain", ...members));
  const own = facts.filter(([name]) => !hasReport || !REPORTED_FACTS.includes(name));
  section("facts", "Details", own, definitions(own.map(([name, value]) => [name, withLocalTimes(value, true)])));
}

function showAdvice(key: Key, signal: AbortSignal): void {
  const status = el("div", "", loading("Examining the server's log…"));
  fill("advice", heading("Tool calls are unknown", "The advice of mcpp doctor."), status);
  poll(status, signal, async () => {
    const { missing, fixes } = await get<Advice>(`${serverPath(key)}/advice`, {}, signal).catch((error): Advice => {
      if (!hasStatus(error, 409)) throw error;
      return { missing: [], fixes: [] };
    });
    const steps = fixes.map(({ where, what, paste }) =>
      el(
        "div",
        "fix",
        el("p", "", el("b", "", ...prose(where)), ": ", ...prose(what)),
        paste && preformatted(paste),
        paste && button("Copy", () => copy(paste)),
      ),
    );
    const fallback = el("p", "empty", ...prose("Call one of its tools, then run `mcpp doctor` on the server's host."));
    update(
      status,
      definitions(missing.map(({ signal, why }) => [signal, el("span", "", ...prose(why))])),
      steps[0],
      steps.length > 1 &&
        el("details", "", el("summary", "", format.plural(steps.length - 1, "other way")), ...steps.slice(1)),
      steps.length === 0 && fallback,
    );
    return undefined;
  });
}

/** The start of the trouble, unless the reader has chosen a closed range without it. */
function troubleStart(view: View, row?: Row): string | undefined {
  if (view.at || !row?.since || row.reasons.length === 0) return view.at;
  const { since, until } = periodOf(view);
  const start = resolve(row.since);
  return !until || (start >= resolve(since) && start <= resolve(until)) ? row.since : undefined;
}

export function showServer(view: View, session: Session, signal: AbortSignal): void {
  const [key = ""] = view.server ?? [];
  let row: Row | undefined;
  let isLoading = false;
  let hasLog = false;
  /** The row that usage and advice are about. A template's worst row can change. */
  let examined: { key?: Key; requests?: AbortController } = {};
  const startLog = () => {
    if (hasLog || row?.has_log === false) return;
    hasLog = true;
    const at = troubleStart(view, row);
    showLog({ ...view, at }, at ? including(periodOf(view), at, format.HOUR) : periodOf(view), session, signal);
  };
  const examine = () => {
    examined.requests?.abort();
    const requests = new AbortController();
    examined = { key: row?.key, requests };
    fill("advice");
    if (row?.is_server) showUsage(row.key, periodOf(view), requests.signal);
    else fill("usage");
    if (row?.is_server && row.calls === undefined) showAdvice(row.key, requests.signal);
  };
  signal.addEventListener("abort", () => examined.requests?.abort());
  document.title = `${key} · mcpp`;
  fill("server-title", el("h1", "", key), loading("Looking for the server…"));
  fill("server-status");
  watchFleet(signal, (fleet) => {
    isLoading = fleet.is_loading;
    row = fleet.rows.find((listed) => listed.key === (row?.key ?? key));
    if (row) showRow(row, view, session);
  });
  if (row || view.at) startLog();
  poll(byId("server-status"), signal, async () => {
    const server = await get<Server>(serverPath(key), {}, signal).catch((error) => {
      if (!hasStatus(error, 404)) throw error;
      return undefined;
    });
    if (!server && isLoading) return format.SECOND;
    row = server?.row;
    if (row) showRow(row, view, session);
    else showUnlisted(key, session);
    showDetails(server ?? {}, session);
    startLog();
    if (examined.key !== row?.key) examine();
    if (row?.calls !== undefined) fill("advice");
    return REFRESH_MS;
  });
  const readSessions = prepareSessions(view, signal);
  showSession(view, signal);
  showReport(view, session, signal, ({ tools }) => tools.length > 0 && readSessions());
}
