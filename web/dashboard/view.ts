// The reader's choices, and their form in the URL fragment.

import { millis, type Range } from "../shared/data";
import { DAY, HOUR, MINUTE, SECOND } from "../shared/format";
import { encode } from "./api";
import { iso, now } from "./clock";
import type { Criteria, Period, Scope } from "./requests";

export type View = Scope &
  Criteria & {
    /** Absent for the overview. */
    view?: "server" | "logs";
    since?: string;
    until?: string;
    /** The start of an incident. */
    at?: string;
    /** The cursor of the opened line. */
    line?: string;
    /** The id of the opened session. */
    session?: string;
    compare?: boolean;
  };

/** The start of the range that has all records of files, also those without a time. */
export const ALL_TIME = "1970-01-01T00:00:00Z";
let defaultSince = "1h";

/** Makes all time the default range. */
export function fitToFiles(): void {
  defaultSince = ALL_TIME;
}

const UNITS: Record<string, number> = { s: SECOND, m: MINUTE, h: HOUR, d: DAY, w: 7 * DAY };

const timeOfCursor = (text: string) => text.split("_")[0] ?? "";
const isTime = (text: string) =>
  /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$/.test(text) && !Number.isNaN(millis(text));

/** The instant of a time, of a cursor, or of a duration before the present. NaN for other text. */
export function resolve(text: string): number {
  const [, count, unit = ""] = /^(\d{1,5})([smhdw])$/.exec(text) ?? [];
  return isTime(timeOfCursor(text)) ? millis(timeOfCursor(text)) : now() - Number(count) * (UNITS[unit] ?? NaN);
}

/** A damaged part has its default. */
export function currentView(): View {
  const parts = new URLSearchParams(location.hash.slice(1));
  const text = (name: string, isValid: (text: string) => boolean = Boolean) => parts.getAll(name).find(isValid);
  const isBound = (text: string) => !Number.isNaN(resolve(text));
  const server = parts.getAll("server").filter(Boolean);
  const name = text("view");
  const view = name === "logs" || (name === "server" && server.length > 0) ? name : undefined;
  return {
    view,
    server: view && (view === "logs" ? server : server.slice(0, 1)),
    since: text("since", isBound),
    until: text("until", isBound),
    team: text("team"),
    host: text("host"),
    ...(view === "logs" && {
      q: text("q"),
      where: parts.getAll("where"),
      level: parts.getAll("level"),
      error: text("error"),
      tool: text("tool"),
      frame: text("frame"),
    }),
    session: view === "server" ? text("session") : undefined,
    at: text("at", isTime),
    line: text("line", (cursor) => isTime(timeOfCursor(cursor))),
    compare: parts.has("compare") && text("compare") !== "false",
  };
}

export const href = (view: View) => `#${encode(view)}`;

/** A link to another screen, with the current range, team and host. */
export function hrefWithFilters(target: View): string {
  const { since, until, team, host } = currentView();
  return href({ ...target, since, until, team, host });
}

let draft: (() => View) | undefined;

/** Names the choices that the reader has typed but not applied. Any other change applies them too. */
export function setDraft(read: () => View, signal: AbortSignal): void {
  draft = () => (signal.aborted ? {} : read());
}

/** Changes the given parts of the view, and records it in the browser's history. An unchanged view is read again. */
export function go(change: View): void {
  const next = href({ ...currentView(), ...draft?.(), ...change });
  if (next === href(currentView())) dispatchEvent(new Event("hashchange"));
  else location.hash = next;
}

/** A change of the selected lines. It keeps the range, also one that an incident or a line implies. */
export function refined(change: View): View {
  const view = currentView();
  return { ...((view.at || view.line) && periodOf(view)), at: undefined, line: undefined, ...change };
}

export const goToPeriod = (since?: string, until?: string) => go({ since, until, at: undefined, line: undefined });
export const goToRange = (range?: Range) => goToPeriod(range && iso(range.from), range && iso(range.to));

/** Records a change that the screen shows already. */
export const amend = (change: View) => history.replaceState(null, "", href({ ...currentView(), ...change }));

/** The chosen range. Without one, it is the hour before and after the incident or line, or else the default. */
export function periodOf({ since, until, at, line }: View): Period {
  if (since) return { since, until };
  if (until) return { since: iso(resolve(until) - HOUR), until };
  const anchor = at ?? line;
  if (!anchor || defaultSince === ALL_TIME) return { since: defaultSince };
  const minute = Math.floor(resolve(anchor) / MINUTE) * MINUTE;
  return { since: iso(minute - HOUR), until: minute + HOUR < now() ? iso(minute + HOUR) : undefined };
}

/** Widens a period so that it has `anchor` and the `lead` milliseconds before it. */
export function including({ since, until }: Period, anchor: string, lead = 0): Period {
  const ms = resolve(anchor);
  return {
    since: resolve(since) > ms - lead ? iso(ms - HOUR) : since,
    until: until && resolve(until) <= ms ? iso(ms + HOUR) : until,
  };
}

/** Team and host do not narrow one server's screen. */
export const scopeOf = ({ view, server, team, host }: View) =>
  view === "server" ? { server } : { server, team, host };

/** The parameters that select a view's lines, without its period. */
export function selectionOf(view: View): Scope & Criteria {
  const { q, where, level, error, tool, frame } = view;
  return { ...scopeOf(view), q, where, level, error, tool, frame };
}
