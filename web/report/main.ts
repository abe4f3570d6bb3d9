// Holds the filter, and shows every section again when it changes.

import { showCharts } from "./charts";
import { period, type Range, report, servers, step } from "./data";
import { byId } from "./dom";
import * as format from "./format";
import { showHeadline } from "./headline";
import { showComparison, showErrors, showEvents } from "./lists";
import { type Filter, select } from "./selection";
import { showTools } from "./tools";

const serverInput = byId<HTMLSelectElement>("server");
const [fromInput, toInput] = [byId<HTMLInputElement>("from"), byId<HTMLInputElement>("to")];
let selection = select({});

const drawCharts = () => showCharts(selection, (range) => apply({ range }));

/** Changes the given parts of the filter. */
function apply(change: Filter): void {
  const { range, server } = { ...selection, ...change };
  const whole = range?.from === period?.from && range?.to === period?.to;
  selection = select({ range: whole ? undefined : range, server });
  const { visible } = selection;
  serverInput.selectedIndex = server === undefined ? 0 : servers.indexOf(server) + 1;
  fromInput.value = visible ? format.boundary(visible.from) : "";
  toInput.value = visible ? format.boundary(visible.to) : "";
  serverInput.classList.toggle("active", server !== undefined);
  byId("range").classList.toggle("active", selection.range !== undefined);
  byId("range-error").textContent = "";
  byId("status").textContent = `Showing ${server ?? "all servers"}${visible ? `, ${format.range(visible)} UTC` : ""}`;
  for (const show of [showComparison, showTools, showErrors, showEvents]) show(selection);
  drawCharts();
}

/** Reads `2026-03-10 03:05`, or `03:05` on the day of `previous`. An empty field is `fallback`. */
function parseTime(text: string, previous: number, fallback: number): number {
  if (text.trim() === "") return fallback;
  const [, date, time] = /^(\d{4}-\d\d-\d\d)?[ T]?(\d\d:\d\d(?::\d\d)?)?Z?$/.exec(text.trim()) ?? [];
  return date || time ? Date.parse(`${date ?? format.dateTime(previous).slice(0, 10)}T${time ?? "00:00"}Z`) : NaN;
}

/** Applies the typed range, widened to whole buckets. */
function applyTypedRange(whole: Range): void {
  const shown = selection.range ?? whole;
  const from = Math.max(whole.from, Math.floor(parseTime(fromInput.value, shown.from, whole.from) / step) * step);
  const to = Math.min(whole.to, Math.ceil(parseTime(toInput.value, shown.to - 1, whole.to) / step) * step);
  if (from < to) {
    apply({ range: { from, to } });
    return;
  }
  byId("range-error").textContent = Number.isNaN(from + to)
    ? `Write times like ${format.boundary(whole.from)}.`
    : `The range must start before it ends, within ${format.range(whole)}.`;
}

serverInput.append(new Option("All servers"));
for (const server of servers) serverInput.append(new Option(server));
serverInput.onchange = () => apply({ server: servers[serverInput.selectedIndex - 1] });
byId("range").hidden = !period;
byId("range").onchange = () => period && applyTypedRange(period);
byId("reset").onclick = () => apply({ range: undefined, server: undefined });
for (const part of document.querySelectorAll<HTMLElement>("main, footer")) part.hidden = report.records === 0;
showHeadline(apply);
apply({});

// A canvas follows neither its width nor the colours by itself. Phones also report a resize when they scroll.
let width = innerWidth;
addEventListener("resize", () => {
  if (width !== innerWidth) drawCharts();
  width = innerWidth;
});
matchMedia("screen and (prefers-color-scheme: dark)").onchange = drawCharts;
