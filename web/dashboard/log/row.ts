// One row of the log. A record of several lines shows its headline, and the line with a match.

import { badge, type Child, el } from "../../shared/dom";
import * as format from "../../shared/format";
import { clockTime, lineTime } from "../clock";
import { nameOf, serverOf } from "../fleet";
import type { Line } from "../protocol";
import { href, selectionOf, type View } from "../view";
import { link, withAttributes } from "../widgets";
import { cursorOf, type Entry, hasTime, isLine, type Marker } from "./ring";
import { marked } from "./text";

/** Lower bounds on the size of a character, in pixels. */
const CHARACTER_WIDTH = 6;
const LINE_HEIGHT = 17;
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

const shownText = (line: Line) => line.folded?.headline ?? line.text;

export function leastWrappedHeight(entry: Entry, width: number): number {
  // Other characters may take no room.
  const letters = isLine(entry) ? shownText(entry).replace(/[^!-~]+/g, "").length : 0;
  return Math.ceil((letters * CHARACTER_WIDTH) / width) * LINE_HEIGHT;
}

function lineCells(line: Line, view: View): Child[] {
  const { folded, excerpt } = line;
  const server = serverOf(line);
  const isOnlyServer = view.server?.length === 1 && view.server[0]?.split("@")[0] === line.server;
  const name = el("bdi", "", nameOf(server), server.includes("/") ? "\u00a0" : " ");
  const message = el(
    "span",
    "message",
    folded && badge("", format.plural(folded.lines, "line")),
    el("span", "words", ...marked(shownText(line), line.marks)),
    line.is_cut && !folded && badge("", "more"),
    excerpt && el("span", "excerpt", " ", ...marked(excerpt.text, excerpt.marks)),
  );
  return [
    hasTime(line) && el("span", "time", lineTime(line.time), " "),
    !isOnlyServer &&
      Object.assign(el("span", `origin hue-${hue(server)}`, name), {
        title: server,
        dir: server.includes("/") ? "rtl" : "ltr",
      }),
    el("span", "level", line.kind === "lifecycle" ? "EVENT" : line.level, " "),
    message,
  ];
}

function markerCells({ text, time, missing }: Marker, view: View, hasHistory: boolean): Child[] {
  if (!missing) return [`${text} ${clockTime(time)}`];
  const show = link(href({ view: "logs", ...selectionOf(view), ...missing }), "", "Show these lines");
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
