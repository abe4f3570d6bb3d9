// Holds the view, and updates the sections and the URL when it changes.

import { onCanvasChange, showCharts } from "../shared/charts";
import type { Range } from "../shared/data";
import { byId } from "../shared/dom";
import * as format from "../shared/format";
import { showComparison, showErrors, showEvents } from "../shared/lists";
import { shortName } from "../shared/names";
import { showRelaySections } from "../shared/relay";
import { search } from "../shared/search";
import { select, wholeBuckets } from "../shared/selection";
import { showTools } from "../shared/tools";
import { setZone, zone } from "../shared/zone";
import { analysis, period, report, servers, step } from "./embedded";
import { showHeadline } from "./headline";
import { fromFragment, toFragment, type View } from "./view";

setZone(report.zone);

const serverInput = byId<HTMLSelectElement>("server");
const [fromInput, toInput] = [byId<HTMLInputElement>("from"), byId<HTMLInputElement>("to")];
const searchInput = byId<HTMLInputElement>("search");
let view = fromFragment("");
let selection = select(analysis, {});
/** Whether the current history entry belongs to the search that is being typed. */
let typing = false;

const drawCharts = () => showCharts(selection, (range) => apply({ range }));

/** Changes the given parts of the view, and records it in the browser's history. */
function apply(change: Partial<View>, replace = false): void {
  const before = toFragment(view);
  show(change);
  const url = Object.assign(new URL(location.href), { hash: toFragment(view) });
  if (toFragment(view) !== before) history[replace ? "replaceState" : "pushState"](null, "", url);
}

function show(change: Partial<View>): void {
  view = { ...view, ...change };
  typing = false;
  if (view.range?.from === period?.from && view.range?.to === period?.to) view.range = undefined;
  if ("range" in change || "server" in change) showSelection();
  if (searchInput.value !== view.search) searchInput.value = view.search;
  const matches = search(selection, view.search);
  const { server, visible, query } = matches;
  byId("searchable").classList.toggle("active", query !== "");
  const scope = [
    server === undefined ? "all servers" : shortName(server),
    visible && `${format.range(visible)} ${zone}`,
    query && `matching “${query}”`,
  ];
  byId("status").textContent = `Showing ${scope.filter(Boolean).join(", ")}`;
  showTools(matches, selection.groups, view.order, (order) => apply({ order }));
  showErrors(matches);
  showEvents(matches);
}

/** Updates the parts that depend only on the range and the server. */
function showSelection(): void {
  const { range, server } = view;
  selection = select(analysis, { range, server });
  const { visible } = selection;
  serverInput.selectedIndex = server === undefined ? 0 : servers.indexOf(server) + 1;
  fromInput.value = visible ? format.boundary(visible.from) : "";
  toInput.value = visible ? format.boundary(visible.to) : "";
  serverInput.classList.toggle("active", server !== undefined);
  byId("range").classList.toggle("active", selection.range !== undefined);
  byId("range-error").textContent = "";
  showComparison(selection);
  showRelaySections(report, { server, hasRange: selection.range !== undefined });
  drawCharts();
}

/** Applies the typed range, widened to whole buckets. */
function applyTypedRange(whole: Range): void {
  const shown = selection.range ?? whole;
  const from = format.parseTime(fromInput.value, shown.from, whole.from);
  const to = format.parseTime(toInput.value, shown.to - 1, whole.to);
  const range = wholeBuckets(from, to, whole, step);
  if (range) {
    apply({ range });
    return;
  }
  byId("range-error").textContent = Number.isNaN(from + to)
    ? `Write times like ${format.boundary(whole.from)}.`
    : `The range must start before it ends, within ${format.range(whole)}.`;
}

serverInput.append(new Option("All servers"));
for (const server of servers) serverInput.append(new Option(shortName(server)));
serverInput.onchange = () => apply({ server: servers[serverInput.selectedIndex - 1] });
byId("range").hidden = !period;
byId("range").onchange = () => period && applyTypedRange(period);
byId("reset").onclick = () => apply({ range: undefined, server: undefined, search: "" });
searchInput.oninput = () => {
  apply({ search: searchInput.value }, typing && searchInput.value !== "");
  typing = true;
};
searchInput.onchange = () => {
  typing = false;
};
for (const name of document.querySelectorAll(".zone")) name.textContent = zone;
for (const part of document.querySelectorAll<HTMLElement>("main, footer")) part.hidden = report.records === 0;
showHeadline(apply);
const restore = () => show(fromFragment(location.hash.slice(1)));
addEventListener("hashchange", restore);
restore();
onCanvasChange(drawCharts);
