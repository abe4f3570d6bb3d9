// The header's links, and its controls for range, team and host.

import { byId, fill } from "../shared/dom";
import * as format from "../shared/format";
import { clockTime, iso, now } from "./clock";
import { watchFleet } from "./fleet";
import type { Session } from "./protocol";
import { update } from "./refresh";
import type { Period } from "./requests";
import { ALL_TIME, go, goToPeriod, hrefWithFilters, periodOf, resolve, type View } from "./view";
import { withAttributes } from "./widgets";

const PRESETS = new Map([
  [ALL_TIME, "All records"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["6h", "Last 6 hours"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
  ["365d", "Last year"],
]);

/** The period during which the reader has typed a range, until it is applied. Other controls leave that text alone. */
let typedIn: string | undefined;

export const presetName = ({ since, until }: Period) => (until ? undefined : PRESETS.get(since));

function showRange(view: View, { files }: Session): void {
  const period = periodOf(view);
  const anchor = view.since || view.until || files ? undefined : (view.at ?? view.line);
  const implied =
    anchor &&
    Object.assign(new Option(`Around ${clockTime(iso(resolve(anchor)), false)}`, "around"), { disabled: true });
  const preset = byId<HTMLSelectElement>("preset");
  const [fromInput, toInput] = [byId<HTMLInputElement>("from"), byId<HTMLInputElement>("to")];
  update(
    preset,
    ...[...PRESETS].slice(files ? 0 : 1).map(([value, name]) => new Option(name, value)),
    new Option("From – to", "custom"),
    implied,
  );
  preset.value = presetName(period) ? period.since : "custom";
  if (implied) preset.value = implied.value;
  if (typedIn !== JSON.stringify(period)) typedIn = undefined;
  if (typedIn) preset.value = "custom";
  preset.onchange = () => {
    typedIn = undefined;
    if (preset.value === "custom") byId("range").hidden = false;
    else goToPeriod(preset.value);
  };
  const start = period.since === ALL_TIME ? now() - format.HOUR : resolve(period.since);
  toInput.placeholder = files ? "end" : "now";
  if (!typedIn) {
    fromInput.value = format.boundary(start);
    toInput.value = period.until ? format.boundary(resolve(period.until)) : "";
  }
  byId("range").oninput = () => {
    typedIn = JSON.stringify(period);
  };
  fill("range-error");
  byId("range").hidden = preset.value !== "custom";
  byId("range").onsubmit = (event) => {
    event.preventDefault();
    const from = format.parseTime(fromInput.value, start, NaN);
    const to = format.parseTime(toInput.value, from, now());
    if (from < to) {
      typedIn = undefined;
      goToPeriod(iso(from), toInput.value.trim() && iso(to));
    } else if (from >= to) fill("range-error", "The range must start before it ends.");
    else fill("range-error", `Write times like ${format.dateTime(now(), false)}.`);
  };
}

export function showFilters(view: View, session: Session, signal: AbortSignal): void {
  withAttributes(byId("to-overview"), { href: hrefWithFilters({}), "aria-current": view.view ? "false" : "page" });
  withAttributes(byId("to-logs"), {
    href: hrefWithFilters({ view: "logs" }),
    "aria-current": view.view === "logs" ? "page" : "false",
  });
  showRange(view, session);
  for (const by of ["team", "host"] as const) {
    const select = byId<HTMLSelectElement>(by);
    const chosen = view[by] ?? "";
    select.onchange = () => go({ [by]: select.value, line: undefined });
    select.classList.toggle("active", chosen !== "");
    watchFleet(signal, ({ rows }) => {
      const values = new Set(rows.filter((row) => row.is_server || row[by]).map((row) => row[by]));
      const names = [...new Set([...values, chosen])].filter(Boolean).sort();
      update(select, new Option(`All ${by}s`, ""), ...names.map((name) => new Option(name, name)));
      if (select.value !== chosen) select.value = chosen;
      select.hidden = view.view === "server" || (!chosen && values.size < 2);
    });
  }
}
