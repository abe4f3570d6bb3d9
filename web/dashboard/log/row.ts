// One row of the log. Every row has the same height, so a record of several lines shows only its headline.

import { badge, type Child, el } from "../../shared/dom";
import * as format from "../../shared/format";
import { clockTime } from "../clock";
import { nameOf, serverOf } from "../fleet";
import type { Line } from "../protocol";
import { href, scopeOf, type View } from "../view";
import { link, withAttributes } from "../widgets";
import { cursorOf, type Entry, isLine, type Marker } from "./ring";

/** More than fits a row. */
const MAX_LENGTH = 400;
const HUES = 6;
let rows = 0;
const hues = new Map<string, number>();

/** Servers take the colours in turn, so that a few servers never share one. */
function hue(server: string): number | undefined {
  if (!hues.has(server)) hues.set(server, hues.size % HUES);
  return hues.get(server);
}

function tone({ kind, level }: Line): string {
  if (kind === "lifecycle") return "is-event";
  if (kind === "failed_call" || level === "ERROR" || level === "FATAL") return "is-error";
  return level === "WARN" ? "is-warning" : "";
}

function lineCells(line: Line, view: View): Child[] {
  const [server, time] = [serverOf(line), clockTime(line.time)];
  const isOnlyServer = view.server?.length === 1 && view.server[0]?.split("@")[0] === line.server;
  const text = (line.folded?.headline ?? line.text).slice(0, MAX_LENGTH).replace(/[\r\n]+/g, " ");
  return [
    el("span", "time", time.replace(/:\d\d:\d\d/, `$&${line.time.slice(19, 23)}`), " "),
    !isOnlyServer && Object.assign(el("span", `origin hue-${hue(server)}`, nameOf(server), " "), { title: server }),
    el("span", "level", line.kind === "lifecycle" ? "EVENT" : line.level, " "),
    el("span", "message", line.folded && badge("", format.plural(line.folded.lines, "line")), text),
  ];
}

function markerCells({ text, time, missing }: Marker, view: View, hasHistory: boolean): Child[] {
  if (!missing) return [`${text} ${clockTime(time)}`];
  const show = link(href({ view: "logs", ...scopeOf(view), q: view.q, ...missing }), "", "Show these lines");
  const period = `${clockTime(missing.since)} – ${clockTime(missing.until)}`;
  return [period, " ", hasHistory && Object.assign(show, { tabIndex: -1 }), " ", el("span", "message", text)];
}

export function logRow(entry: Entry, view: View, hasHistory: boolean): HTMLElement {
  const cells = isLine(entry) ? lineCells(entry, view) : markerCells(entry, view, hasHistory);
  const row = el(
    "div",
    isLine(entry) ? `line ${tone(entry)}` : `marker ${entry.marker}`,
    withAttributes(el("div", "", ...cells), { role: "gridcell" }),
  );
  if (isLine(entry)) row.dataset.cursor = cursorOf(entry);
  return withAttributes(row, { role: "row", id: `log-row-${rows++}` });
}
