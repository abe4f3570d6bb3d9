// The selected lines over time. A drag or a click on it selects a range.

import { appendCharts, type Chart, onCanvasChange } from "../../shared/charts";
import type { Range } from "../../shared/data";
import { byId, el, fill } from "../../shared/dom";
import * as format from "../../shared/format";
import { Bins } from "../../shared/selection";
import { get } from "../api";
import { clockTime, now } from "../clock";
import { poll } from "../polling";
import type { Histogram, Session } from "../protocol";
import type { Period } from "../requests";
import { ALL_TIME, goToRange, periodOf, resolve, selectionOf, type View } from "../view";
import { loading } from "../widgets";
import { LEVELS, sumOf } from "./criteria";

const BAR_PIXELS = 8;
/** As in `mcpp analyze`, lines that are further than this from the others have a wrong time. */
const MAX_PAUSE = 366 * format.DAY;
const SERIES = [
  { label: "all", colour: "calls", lowest: "none" },
  { label: "from WARN", colour: "p95", lowest: "WARN" },
  { label: "from ERROR", colour: "failed", lowest: "ERROR" },
];

/** The period, or for all time the longest run of buckets. */
function chartedRange({ buckets, step_ms: step }: Histogram, { since, until }: Period): Range {
  const runs: number[][] = [];
  for (const [bucket] of buckets) {
    if ((bucket - (runs.at(-1)?.at(-1) ?? -Infinity)) * step > MAX_PAUSE) runs.push([]);
    runs.at(-1)?.push(bucket);
  }

  const [main = []] = runs.reverse().sort((a, b) => b.length - a.length);
  const end = ((main.at(-1) ?? 0) + 1) * step;
  if (since === ALL_TIME) return { from: (main[0] ?? 0) * step, to: end };
  return { from: Math.floor(resolve(since) / step) * step, to: Math.max(end, until ? resolve(until) : now()) };
}

function draw(histogram: Histogram, view: View, isLive: boolean): void {
  const chosen = view.level?.length ? view.level : LEVELS;
  const most = Math.max(30, byId("histogram").clientWidth / BAR_PIXELS);
  const bins = new Bins(chartedRange(histogram, periodOf(view)), histogram.step_ms, most);
  const series = SERIES.map(({ label, colour, lowest }) => {
    const levels = LEVELS.slice(LEVELS.indexOf(lowest)).filter((level) => chosen.includes(level));
    const counts = histogram.buckets.map(([bucket, counts]): [number, number] => [bucket, sumOf(counts, levels)]);
    return { label, colour, values: bins.errors([{ series: counts }]) };
  });

  const total = sumOf(histogram.totals, chosen);
  const charted = series[0]?.values.reduce((sum, count) => sum + count, 0) ?? 0;
  const age = isLive ? `at ${clockTime(histogram.coverage.until)}` : "";
  const chart: Chart = {
    title: view.q ? "Matches" : "Lines",
    figure: format.count(total),
    detail: total > charted ? `${format.count(total - charted)} without a usable time` : age,
    kind: "bars",
    isCompact: true,
    series: charted > 0 ? series : [],
    formatValue: format.count,
    missing: "",
  };
  fill("histogram", el("h2", "unseen", "Over time"));
  appendCharts("histogram", [chart], bins, [], goToRange);
}

/** Reserves the chart's room. The returned function starts reading, and passes on each response. */
export function prepareHistogram(view: View, session: Session, signal: AbortSignal) {
  const root = byId("histogram");
  const period = periodOf(view);
  const isLive = !period.until && !session.files;
  let shown: Histogram | undefined;
  fill("histogram", loading("Counting the lines…"));
  onCanvasChange(() => shown && draw(shown, view, isLive), signal);

  return (onResponse: (histogram: Histogram) => void) =>
    poll(root, signal, async () => {
      // The buttons show the counts of all levels.
      shown = await get<Histogram>("histogram", { ...selectionOf(view), level: [], ...period }, signal);
      if (!root.querySelector(".u-over:active")) draw(shown, view, isLive);
      onResponse(shown);
      return isLive ? shown.refresh_ms : undefined;
    });
}
