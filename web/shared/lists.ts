// The lists: the comparison, the error groups, and the redeploys and exits.

import {
  type ContainerEvent,
  type ErrorGroup,
  type Exit,
  type Group,
  groupKey,
  inLoop,
  mayHaveFailed,
  millis,
  type Range,
} from "./data";
import { badge, byId, type Child, el, empty, fill, heading, keyed, paged } from "./dom";
import * as format from "./format";
import { shortName } from "./names";
import { type Matches, noMatch } from "./search";
import { Bins, type Selection } from "./selection";
import { zone } from "./zone";

const FIRST_ROWS = 12;
const FIRST_DIFFERENCES = 4;
const SPARK_BARS = 30;

/** The four columns that all lists share. */
function columns(lead: Child, name: string, text: Child[], aside: Child): HTMLElement[] {
  const parts = { lead: [lead], name: [name], text, aside: [aside] };
  return Object.entries(parts).map(([column, children]) => el("span", column, ...children));
}

/** A pattern whose masked values stand out less than its words. */
function pattern(text: string): HTMLElement {
  const parts = text.split(/(<\*>)/).map((part) => (part === "<*>" ? el("span", "faint", part) : part));
  return el("code", "", ...parts);
}

function times({ first, last }: { first?: string; last?: string }, period?: Range): string {
  return first && last ? [...new Set([first, last].map((at) => format.time(at, period)))].join(" – ") : "";
}

/** A row that opens to the group's first example. */
function opening(group: ErrorGroup, summary: HTMLElement[], period?: Range): HTMLElement {
  const seen = group.first && el("p", "", `Seen ${times(group, period)} ${zone}. The first:`);
  const frame = group.frame && el("p", "", "Raised in ", el("code", "frame", group.frame));
  const example = Object.assign(el("pre", group.example.includes("\n") ? "lines" : "", group.example), { tabIndex: 0 });
  const body = el("div", "example", frame, seen, example);
  return keyed(groupKey(group), el("details", "", el("summary", "row", ...summary), body));
}

function list<T>(items: T[], first: number, row: (item: T) => HTMLElement): HTMLElement[] {
  const parent = el("div");
  return [parent, paged(parent, items, first, row)];
}

export function showComparison({ groups, slower, gone, range, report, period }: Selection): void {
  const { compare } = report;
  byId("compare").hidden = !compare;
  if (!compare) return;
  const title = `Against ${compare.against}`;
  if (!compare.new) {
    fill("compare", heading(title), empty("The earlier period has no records to compare with."));
    return;
  }
  const fresh = groups.filter((group) => group.isNew);
  const difference =
    (tone: string, kind: string, suffix = "") =>
    (group: ErrorGroup) => {
      const aside = `${format.plural(group.count, "error")}${suffix}`;
      return opening(group, columns(badge(tone, kind), format.subject(group), [pattern(group.pattern)], aside), period);
    };
  fill(
    "compare",
    heading(title, range && slower.length + gone.length > 0 ? "SLOW and GONE are about the whole period." : ""),
    ...list(fresh, FIRST_DIFFERENCES, difference("bad", "NEW")),
    ...list(slower, FIRST_DIFFERENCES, (tool) => {
      const text = [`p95 ${format.duration(tool.p95_ms_before)} → `, el("b", "", format.duration(tool.p95_ms))];
      const calls = format.plural(tool.calls, "call");
      return el("div", "row", ...columns(badge("warn", "SLOW"), format.subject(tool), text, calls));
    }),
    ...list(gone, FIRST_DIFFERENCES, difference("good", "GONE", " before")),
    fresh.length + slower.length + gone.length === 0 &&
      empty("No error is new or gone, and no tool with enough timed calls is slower."),
  );
}

function sparkline(counts: number[]): HTMLElement {
  const most = Math.max(1, ...counts);
  const bars = counts.map((count) => {
    const bar = el("i", count ? "" : "none");
    bar.style.height = count ? `${15 + (85 * count) / most}%` : "1px";
    return bar;
  });
  return el("span", "spark", ...bars);
}

/** `action` adds a control beside each group. */
export function showErrors(matches: Matches, action?: (group: Group) => HTMLElement): void {
  const { groups, visible, range, step, period } = matches;
  const bins = visible && new Bins(visible, step, SPARK_BARS);
  const row = (group: Group) => {
    const text = [group.isNew && badge("bad", "NEW"), pattern(group.pattern)];
    const spark = bins && sparkline(bins.errors([group]));
    const cells = columns(el("b", "", format.count(group.count)), format.subject(group), text, spark);
    const details = opening(group, cells, period);
    return action ? keyed(`${groupKey(group)} action`, el("div", "with-action", details, action(group))) : details;
  };
  const errors = groups.reduce((sum, group) => sum + group.count, 0);
  const counts = `${format.plural(errors, "error")} in ${format.plural(groups.length, "group")}`;
  const note = `${counts}: failed calls, and records of level ERROR or higher.`;
  fill(
    "errors",
    heading("Errors", errors ? `${note}${range ? " Examples and their times are from the whole period." : ""}` : ""),
    ...list(groups, FIRST_ROWS, row),
    errors === 0 && empty(noMatch("error", matches) || `The logs show no errors${range ? " in this time range" : ""}.`),
  );
}

function eventRow(lead: Child, event: ContainerEvent, text: string, period?: Range): HTMLElement[] {
  const detail = [text, event.cause && ": ", event.cause && el("code", "", event.cause)];
  const cells = columns(lead, shortName(event.server), detail, format.time(event.timestamp, period));
  return cells.map((cell) => Object.assign(cell, { title: event.deployment }));
}

function exitRow(exit: Exit, period?: Range): HTMLElement {
  const lead = badge(mayHaveFailed(exit) ? "warn" : "", "EXIT");
  return el("div", "row", ...eventRow(lead, exit, `code ${exit.code ?? format.UNKNOWN}`, period));
}

export function showEvents(matches: Matches): void {
  const { changes, toolChanges, exits, loops, report, period } = matches;
  const entries: { timestamp: string; row: () => HTMLElement }[] = [];
  // A crash loop opens to its exits, so that they do not hide the other events.
  const single = new Set(exits);
  const byDeployment = new Map(loops.map((loop): [string, Exit[]] => [loop.deployment, []]));
  for (const exit of exits) byDeployment.get(exit.deployment)?.push(exit);
  for (const loop of loops) {
    const { deployment, first, last } = loop;
    const own = byDeployment.get(deployment)?.filter((exit) => inLoop(exit, loop)) ?? [];
    for (const exit of own) single.delete(exit);
    const text = `${format.count(loop.exits)} crashes in ${format.span(millis(last) - millis(first))}`;
    const summary = () =>
      el("summary", "row", ...eventRow(badge("bad", "LOOP"), { ...loop, timestamp: first }, text, period));
    const rows = () => list(own, FIRST_ROWS, (exit) => exitRow(exit, period));
    entries.push({ timestamp: first, row: () => keyed(deployment, el("details", "", summary(), ...rows())) });
  }
  for (const change of changes) {
    const text = format.imageChange(change) || (change.image ?? change.deployment);
    const row = () => el("div", "row", ...eventRow(badge("change", "REDEPLOY"), change, text, period));
    entries.push({ timestamp: change.timestamp, row });
  }
  for (const change of toolChanges) {
    const text = `${change.kind}, ${change.redeploy ? "after a redeploy" : "with no redeploy in the logs"}`;
    const cells = () =>
      columns(badge("warn", "TOOL"), format.subject(change), [text], format.time(change.timestamp, period));
    entries.push({ timestamp: change.timestamp, row: () => el("div", "row", ...cells()) });
  }
  for (const exit of single) entries.push({ timestamp: exit.timestamp, row: () => exitRow(exit, period) });
  entries.sort((a, b) => millis(a.timestamp) - millis(b.timestamp));
  const rows = list(entries, FIRST_ROWS, ({ row }) => row());
  fill(
    "events",
    heading(report.tool_changes ? "Redeploys, changed tools and exits" : "Redeploys and exits"),
    ...rows,
    entries.length === 0 && empty(noMatch("redeploy or exit", matches) || "The logs show none here."),
  );
}
