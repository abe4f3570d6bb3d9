// The reader's choices, and their form in the URL fragment.

import { type Filter, wholeBuckets } from "../shared/selection";
import { DEFAULT_ORDER, type Order, SORT_KEYS } from "../shared/tools";
import { period, servers, step } from "./embedded";

export interface View extends Filter {
  search: string;
  order: Order;
}

const sortText = ({ key, descending }: Order) => (descending ? `-${key}` : key);
const timeText = (ms: number) => new Date(ms).toISOString().replace(".000", "");

/** `from=2026-03-10T03:00:00Z&to=2026-03-10T03:30:00Z&server=github&q=rate+limit&sort=-p95_ms`, without defaults. */
export function toFragment({ range, server, search, order }: View): string {
  const parts = new URLSearchParams(range && { from: timeText(range.from), to: timeText(range.to) });
  if (server !== undefined) parts.set("server", server);
  if (search) parts.set("q", search);
  if (sortText(order) !== sortText(DEFAULT_ORDER)) parts.set("sort", sortText(order));
  return String(parts).replaceAll("%3A", ":");
}

/** A part that is damaged, or does not fit this report, has its default. */
export function fromFragment(fragment: string): View {
  const parts = new URLSearchParams(fragment);
  const time = (name: string, fallback: number) => {
    const text = parts.get(name);
    if (text === null) return fallback;
    // Date.parse would read a truncated time in the browser's zone.
    return /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(text) ? Date.parse(text) : NaN;
  };
  const orders = SORT_KEYS.flatMap((key) => [true, false].map((descending) => ({ key, descending })));
  return {
    range: period && wholeBuckets(time("from", period.from), time("to", period.to), period, step),
    server: servers.find((server) => server === parts.get("server")),
    search: parts.get("q") ?? "",
    order: orders.find((order) => sortText(order) === parts.get("sort")) ?? DEFAULT_ORDER,
  };
}
