// The overview: the fleet's counts and rows as they are now, and the report for the range.

import { badge, byId, type Child, el, heading, keyed, table } from "../shared/dom";
import * as format from "../shared/format";
import { silenceButton, silenceHint, unsilenceButton } from "./actions";
import { clockTime, findingText, withLocalTimes } from "./clock";
import { type Fleet, isInScope, nameOf, watchFleet } from "./fleet";
import type { Reason, Row, Session } from "./protocol";
import { arrange, update } from "./refresh";
import { showReport } from "./report";
import type { Key } from "./requests";
import { hrefWithFilters, type View } from "./view";
import { link, prose, stateBadge, TONE_CLASSES, withAttributes } from "./widgets";

const MAX_UNFOLDED = 6;
let isUnfolded = false;

const isQuiet = (row: Row) => row.reasons.length === 0 && (row.tone === "ok" || row.tone === "idle");
export const alertBadge = ({ alert }: Reason) => alert && badge(alert === "firing" ? "bad" : "idle", `alert ${alert}`);
export const silenceNote = (row: Row | Reason) =>
  row.silenced_until && `silenced until ${clockTime(row.silenced_until, false)}`;

function showSummary({ counts, is_loading, selection_notice }: Fleet, view: View, session: Session): void {
  const hint = counts.alerts > 0 ? silenceHint(session) : [];
  const states: [count: number, name: string, className: string][] = [
    [counts.lost_hosts, counts.lost_hosts === 1 ? "host lost" : "hosts lost", "bad"],
    [counts.down, "down", "bad"],
    [counts.warning, "warning", "warn"],
    [counts.ok - counts.running, "ok", "good"],
    [counts.running, "up", "idle"],
    [counts.stopped, "stopped", "idle"],
    [counts.forwarded, "forwarded", "idle"],
  ];
  const figures = states
    .filter(([count]) => count > 0)
    .map(([count, name, className]) => el("span", "count", el("b", className, format.count(count)), ` ${name} `));
  const remarks = [
    counts.alerts > 0 && el("li", "bad", `${format.plural(counts.alerts, "alert")} firing`),
    counts.silenced_alerts > 0 && el("li", "", `${format.plural(counts.silenced_alerts, "alert")} silenced`),
    hint.length > 0 && el("li", "", ...hint),
    counts.calls_unknown > 0 && el("li", "", `calls unknown on ${format.count(counts.calls_unknown)}`),
    selection_notice && el("li", "", ...prose(selection_notice)),
    is_loading && el("li", "warn", "waiting for an engine"),
    (view.team || view.host) && el("li", "", "counts are for all teams and hosts"),
  ];
  const headline = el(
    "h1",
    "",
    ...figures,
    figures.length === 0 && (is_loading ? "Looking for servers…" : "No servers"),
  );
  document.title = `${(figures[0] ?? headline).textContent} · mcpp`;
  update(byId("summary"), headline, el("ul", "facts", ...remarks));
}

/** The worst reason. The server's screen has all of them. */
function finding({ key, reasons }: Row): Child {
  const [worst, ...others] = reasons;
  if (!worst) return undefined;
  const alert = reasons.find(({ alert }) => alert === "firing") ?? reasons.find(({ alert }) => alert);
  const cause = worst.cause && Object.assign(el("code", "cause", worst.cause), { title: worst.cause });
  const more = link(hrefWithFilters({ view: "server", server: [key] }), "others", `+${others.length} more`);
  more.title = others.map(({ text }) => findingText(text)).join("\n");
  const text = el("span", "", findingText(worst.text));
  return el("div", "", el("p", "", text, " ", alert && alertBadge(alert), " ", others.length > 0 && more), cause);
}

function cells(row: Row, session: Session): Child[] {
  const server = [row.key];
  const [name, host] = nameOf(row.key).split("@");
  const usage = isQuiet(row) ? [row.cpu && `CPU ${row.cpu}`, row.memory && `memory ${row.memory}`] : [];
  const remark = [row.remark, silenceNote(row), ...usage].filter(Boolean).join(" · ");
  const failures = !!row.failures && el("small", "bad", ` ${format.count(row.failures)} failed`);
  // While an alert still notifies, the row offers to silence that one too.
  const unsilenced = row.reasons.find((reason) => row.silenced_until && reason.alert === "firing");
  const log = link(hrefWithFilters({ view: isQuiet(row) ? "logs" : "server", server }), "button", "Log");
  return [
    stateBadge(row),
    link(hrefWithFilters({ view: "server", server }), "name", name, host && el("span", "", `@${host}`)),
    el("span", "since faint", row.since ? clockTime(row.since, false) : format.UNKNOWN),
    el("div", "findings", finding(row), remark && el("p", "faint", withLocalTimes(remark))),
    el(
      "span",
      "number traffic",
      format.count(row.calls),
      el("span", "unit", row.calls === 1 ? " call in 15 min" : " calls in 15 min"),
      failures,
    ),
    el(
      "div",
      "actions",
      (row.tone === "down" ||
        row.tone === "warning" ||
        row.reasons.some(({ alert }) => alert) ||
        !!row.silenced_until) &&
        silenceButton(row, session, unsilenced),
      row.has_log && withAttributes(log, { "aria-label": `Log of ${row.key}` }),
    ),
  ];
}

function showFold(quiet: Row[]): void {
  const fold = withAttributes(byId("fold"), { "aria-expanded": String(isUnfolded) });
  const names = isUnfolded
    ? []
    : quiet.slice(0, 20).map((row) => el("span", `dot ${TONE_CLASSES[row.tone]}`, el("span", "", row.name)));
  const unknown = quiet.filter((row) => row.state === format.UNKNOWN).length;
  fold.hidden = quiet.length <= MAX_UNFOLDED;
  update(
    fold,
    el(
      "b",
      "",
      `${format.plural(quiet.length, "server")} without findings${unknown ? `; state unknown on ${unknown}` : ""} `,
    ),
    withAttributes(el("span", "names", ...names), { "aria-hidden": "true" }),
    el("span", "button", isUnfolded ? "Hide" : "Show"),
  );
}

function showSilences({ silences }: Fleet, session: Session): void {
  const rows = silences.map(({ target, until, comment }) => [
    el("code", "", target),
    clockTime(until, false),
    comment,
    unsilenceButton(target, session),
  ]);
  const list = table("Silences", ["Alerts", "Until", "Comment", "Action"], ["name", "", "wide", ""], rows);
  update(byId("silences"), ...(rows.length > 0 ? [heading("Silences"), list] : []));
}

function emptyText({ is_loading, rows }: Fleet, { has_engines }: Session): string {
  if (is_loading) return "Waiting for the container engine to answer…";
  if (rows.length > 0) return "No server has this team and host. Choose others above.";
  if (!has_engines) return "No line has arrived since mcpp started. A server appears here with its first line.";
  return "mcpp finds no MCP server. Start one and it appears here, or select other containers with `--label`.";
}

/** Puts the rows of each Compose project below a heading. The project with the worst row comes first. */
function groupByProject(
  items: { row: Row; element: HTMLElement }[],
  headings: Map<string, HTMLElement>,
): HTMLElement[] {
  if (items.every(({ row }) => !row.project)) return items.map(({ element }) => element);

  const groups = new Map<string, HTMLElement[]>();
  for (const { row, element } of items) {
    const name = row.project ?? "No project";
    const heading = headings.get(name) ?? el("li", "project", el("h3", "", name));
    const group = groups.get(name) ?? [heading];
    group.push(element);
    headings.set(name, heading);
    groups.set(name, group);
  }
  return [...groups.values()].flat();
}

export function showOverview(view: View, session: Session, signal: AbortSignal): void {
  let items = new Map<Key, { row: Row; day: string; element: HTMLElement }>();
  const headings = new Map<string, HTMLElement>();
  const draw = (fleet: Fleet) => {
    const rows = fleet.rows.filter((row) => isInScope(row, view));
    const quiet = rows.filter(isQuiet);
    // A row that recovers stays while it has the focus.
    const isShown = (row: Row) =>
      isUnfolded ||
      quiet.length <= MAX_UNFOLDED ||
      !isQuiet(row) ||
      items.get(row.key)?.element.matches(":focus-within");
    // At midnight, the times gain their dates.
    const day = format.time(fleet.now).slice(0, 10);
    const item = (row: Row) => {
      const old = items.get(row.key);
      const element = old?.element ?? keyed(row.key, el("li", "server-row"));
      if (old?.row !== row || old.day !== day)
        update(withAttributes(element, { "data-tone": row.tone }), ...cells(row, session));
      return { row, day, element };
    };
    items = new Map(rows.filter(isShown).map((row) => [row.key, item(row)]));
    arrange(byId("rows"), groupByProject([...items.values()], headings));
    byId("fleet-columns").hidden = items.size === 0;
    update(byId("fleet-empty"), ...(rows.length === 0 ? prose(emptyText(fleet, session)) : []));
    showSummary(fleet, view, session);
    showSilences(fleet, session);
    showFold(quiet);
    byId("fold").onclick = () => {
      isUnfolded = !isUnfolded;
      draw(fleet);
    };
  };
  watchFleet(signal, draw);
  showReport(view, session, signal);
}
