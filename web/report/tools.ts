// The table of tools.

import type { Figures, Tool } from "./data";
import { button, byId, el, empty, fill, heading, paged } from "./dom";
import * as format from "./format";
import type { Selection } from "./selection";

type Key = keyof Figures | "tool";

const FIRST_ROWS = 20;
const COLUMNS: [key: keyof Figures, title: string, show: (value?: number) => string][] = [
  ["calls", "Calls", format.count],
  ["errors", "Failed", format.count],
  ["error_rate", "Rate", format.percent],
  ["p50_ms", "p50", format.duration],
  ["p95_ms", "p95", format.duration],
  ["p99_ms", "p99", format.duration],
  ["max_ms", "Max", format.duration],
];
const collator = new Intl.Collator("en", { numeric: true });
let order: { key: Key; descending: boolean } = { key: "errors", descending: true };

/** Unknown values are last in both directions. Among equals, the slowest tool is first. */
function compare(a: Tool, b: Tool): number {
  const { key, descending } = order;
  const sign = descending ? -1 : 1;
  if (key === "tool") return sign * collator.compare(format.subject(a), format.subject(b));
  const [x, y] = [a[key], b[key]];
  if (x === y) return (b.p95_ms ?? -1) - (a.p95_ms ?? -1);
  if (x === undefined || y === undefined) return x === undefined ? 1 : -1;
  return sign * (x - y);
}

function header(selection: Selection, key: Key, title: string): HTMLElement {
  const sort = button(title, () => {
    const { scrollLeft } = byId("tool-table");
    order = { key, descending: order.key === key ? !order.descending : key !== "tool" };
    showTools(selection);
    byId("tool-table").scrollLeft = scrollLeft;
    byId(sort.id).focus();
  });
  Object.assign(sort, { id: `sort-${key}`, className: "sort" });
  const cell = el("th", key === "tool" ? "" : "number", sort);
  if (order.key === key) cell.setAttribute("aria-sort", order.descending ? "descending" : "ascending");
  return cell;
}

export function showTools(selection: Selection): void {
  const { range, groups } = selection;
  const tools = selection.tools.filter((tool) => !range || tool.series.length > 0).sort(compare);
  if (tools.length === 0) {
    fill("tools", heading("Tools"), empty(`The logs show no tool calls${range ? " in this time range" : ""}.`));
    return;
  }
  const identity = ({ server, tool }: { server: string; tool?: string }) => JSON.stringify([server, tool]);
  // The groups are sorted by count, and the last entry for a key wins.
  const commonest = new Map(groups.map((group) => [identity(group), group.pattern] as const).reverse());
  const row = (tool: Tool) => {
    const name = el("th", "name", el("span", "", `${tool.server}/`), el("wbr"), tool.tool ?? format.UNKNOWN);
    name.scope = "row";
    const figures = COLUMNS.map(([key, , show]) => {
      const value = tool[key];
      const tone = !value ? "faint" : key.startsWith("error") ? "bad" : "";
      const approximate = range && key.endsWith("_ms") && value !== undefined;
      return el("td", `number ${tone}`, approximate && el("span", "faint", "≈ "), show(value));
    });
    const error = tool.errors ? (commonest.get(identity(tool)) ?? "") : "";
    return el("tr", "", name, ...figures, Object.assign(el("td", "reason", error), { title: error }));
  };
  const titles = COLUMNS.map(([key, title]) => header(selection, key, title));
  const head = el("tr", "", header(selection, "tool", "Tool"), ...titles, el("th", "", "Most frequent error"));
  const body = el("tbody");
  const table = Object.assign(el("div", "", el("table", "", el("thead", "", head), body)), { id: "tool-table" });
  const note = range ? "≈ marks durations that are accurate to about 5%." : "";
  fill("tools", heading("Tools", note), table, paged(body, tools, FIRST_ROWS, row));
}
