// The table of tools.

import { type Figures, type Group, subjectKey, subjectKeys, type Tool } from "./data";
import { button, byId, el, empty, fill, heading, paged } from "./dom";
import * as format from "./format";
import { shortName } from "./names";
import { type Matches, noMatch } from "./search";

type Key = keyof Figures | "tool";
export type Order = { key: Key; descending: boolean };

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
export const SORT_KEYS: Key[] = ["tool", ...COLUMNS.map(([key]) => key)];
export const DEFAULT_ORDER: Order = { key: "errors", descending: true };

/** Unknown values are last in both directions. Among equals, the slowest tool is first. */
function compare(a: Tool, b: Tool, { key, descending }: Order): number {
  const sign = descending ? -1 : 1;
  if (key === "tool") return sign * collator.compare(format.subject(a), format.subject(b));
  const [x, y] = [a[key], b[key]];
  if (x === y) return (b.p95_ms ?? -1) - (a.p95_ms ?? -1);
  if (x === undefined || y === undefined) return x === undefined ? 1 : -1;
  return sign * (x - y);
}

function header(key: Key, title: string, order: Order, choose: (order: Order) => void): HTMLElement {
  const sort = button(title, () => {
    const { scrollLeft } = byId("tool-table");
    choose({ key, descending: order.key === key ? !order.descending : key !== "tool" });
    byId("tool-table").scrollLeft = scrollLeft;
    byId(sort.id).focus();
  });
  Object.assign(sort, { id: `sort-${key}`, className: "sort" });
  const cell = el("th", key === "tool" ? "" : "number", sort);
  if (order.key === key) cell.setAttribute("aria-sort", order.descending ? "descending" : "ascending");
  return cell;
}

/** What a tool's failures have said, and what its server has logged with them. */
function describeFailures({ last_error, logged, past_proxy }: Tool, commonest = ""): string[] {
  // The commonest error may be the logged line itself.
  const lines = [logged ? (last_error ?? commonest) : commonest];
  if (logged) lines.push(`Logged during these calls: ${logged.text}`);
  if (past_proxy) lines.push(`${format.plural(past_proxy, "failure")} of clients that go past the proxy`);
  return lines;
}

/** `groups` includes those that the search hides, since one of them may be a tool's most frequent error. */
export function showTools(
  matches: Matches,
  groups: Group[],
  order: Order,
  choose: (order: Order) => void,
  hrefOf?: (tool: Tool) => string,
): void {
  const { range } = matches;
  const tools = matches.tools.filter((tool) => !range || tool.series.length > 0).sort((a, b) => compare(a, b, order));
  if (tools.length === 0) {
    fill(
      "tools",
      heading("Tools"),
      empty(noMatch("tool", matches) || `The logs show no tool calls${range ? " in this time range" : ""}.`),
    );
    return;
  }
  // The groups are sorted by count, and the last entry for a key wins.
  const commonest = new Map(
    groups.flatMap((group) => subjectKeys(group).map((key) => [key, group.pattern] as const)).reverse(),
  );
  const row = (tool: Tool) => {
    const text = tool.tool ?? format.UNKNOWN;
    const label = hrefOf ? Object.assign(el("a", "", text), { href: hrefOf(tool) }) : text;
    const name = el("th", "name", el("span", "", `${shortName(tool.server)}/`), el("wbr"), label);
    name.scope = "row";
    const figures = COLUMNS.map(([key, , show]) => {
      const value = tool[key];
      const tone = !value ? "faint" : key.startsWith("error") ? "bad" : "";
      const approximate = range && key.endsWith("_ms") && value !== undefined;
      return el("td", `number ${tone}`, approximate && el("span", "faint", "≈ "), show(value));
    });
    const lines = tool.errors ? describeFailures(tool, commonest.get(subjectKey(tool))) : [];
    const reason = el("td", "reason", ...lines.map((line, at) => (at ? el("div", "", line) : line)));
    return el("tr", "", name, ...figures, Object.assign(reason, { title: lines.join("\n") }));
  };
  const titles = COLUMNS.map(([key, title]) => header(key, title, order, choose));
  const head = el("tr", "", header("tool", "Tool", order, choose), ...titles, el("th", "", "Most frequent error"));
  const body = el("tbody");
  const table = Object.assign(el("div", "", el("table", "", el("thead", "", head), body)), { id: "tool-table" });
  const note = range ? "≈ marks durations that are accurate to about 5%." : "";
  fill("tools", heading("Tools", note), table, paged(body, tools, FIRST_ROWS, row));
}
