// The charts of calls, failures and latency. They share their bins, their cursor and the dragged range.

import uPlot from "uplot";
import { type CallCell, mayHaveFailed, millis, type Range } from "./data";
import { button, byId, el, empty, fill, heading } from "./dom";
import * as format from "./format";
import { shortName } from "./names";
import { Bins, contains, errorRate, percentiles, type Selection, total } from "./selection";
import { instant, offsetAt, wallTime, zone } from "./zone";

interface Series {
  label: string;
  /** The name of a CSS variable, and of the class that shows it in the legend. */
  colour: string;
  values: (number | undefined)[];
}

export interface Chart {
  title: string;
  figure: string;
  detail: string;
  kind: "bars" | "lines";
  /** A compact chart is lower, and a click on it selects a bar. */
  isCompact?: boolean;
  series: Series[];
  formatValue: (value?: number) => string;
  /** Shown instead of the chart if it has no series. */
  missing: string;
}

interface Mark {
  at: number;
  colour: "redeploy" | "tool" | "exit";
  label?: string;
}

const BIN_PIXELS = 6;
const DRAG_PIXELS = 6;
const MAX_LABELS = 8;
const FONT = "system-ui, sans-serif";
const compact = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const colour = (name: string) => getComputedStyle(document.body).getPropertyValue(`--${name}`);
const key = (name: string, ...text: (string | Node)[]) => el("span", `key ${name}`, ...text);
/** By the id of their section. */
const sectionPlots = new Map<string, uPlot[]>();

function describe({ tools, groups }: Selection, bins: Bins): Chart[] {
  const cells = bins.starts.map((): CallCell[] => []);
  for (const tool of tools) for (const cell of tool.series) cells[bins.indexOf(cell[0])]?.push(cell);
  const sums = (column: 1 | 2) => cells.map((bin) => bin.reduce((sum, cell) => sum + cell[column], 0));
  const [calls, failed, rate] = [total(tools, "calls"), total(tools, "errors"), errorRate(tools)];
  const latency = cells.map(percentiles);
  // The report has exact percentiles for each tool, but none across tools.
  const overall = percentiles(cells.flat());
  const about = (ms?: number) => (ms === undefined ? format.UNKNOWN : `≈ ${format.duration(ms)}`);
  const errors = { label: "all errors", colour: "errors", values: bins.errors(groups) };
  const p50 = { label: "p50", colour: "p50", values: latency.map((bin) => bin.p50_ms) };
  const p95 = { label: "p95", colour: "p95", values: latency.map((bin) => bin.p95_ms) };
  return [
    {
      title: "Calls",
      figure: format.count(calls),
      detail: calls ? `of ${format.plural(tools.filter((tool) => tool.calls).length, "tool")}` : "",
      kind: "bars",
      formatValue: format.count,
      series: calls === undefined ? [] : [{ label: "calls", colour: "calls", values: sums(1) }],
      missing: "The logs show no tool calls.",
    },
    {
      title: "Failed calls",
      figure: format.count(failed),
      detail: rate === undefined ? "" : `${format.percent(rate)} of visible calls`,
      kind: "bars",
      formatValue: format.count,
      series: failed === undefined ? [errors] : [errors, { label: "failed", colour: "failed", values: sums(2) }],
      missing: "",
    },
    {
      title: "Latency, p95",
      figure: about(overall.p95_ms),
      detail: overall.p50_ms === undefined ? "" : `p50 ${about(overall.p50_ms)}`,
      kind: "lines",
      formatValue: format.duration,
      series: overall.p95_ms === undefined ? [] : [p50, p95],
      missing: "The logs show no durations here.",
    },
  ];
}

/** Draws a line for a redeploy or a changed tool, and a triangle above the chart for an exit. */
function drawMarks(plot: uPlot, marks: Mark[], labelled: boolean): void {
  const { ctx, bbox } = plot;
  const px = uPlot.pxRatio;
  const colours = { redeploy: colour("redeploy"), tool: colour("warn"), exit: colour("exit") };
  let labelEnd = 0;
  ctx.save();
  ctx.font = `600 ${12 * px}px ${FONT}`;
  ctx.textAlign = "left";
  ctx.textBaseline = "bottom";
  for (const mark of marks) {
    const x = Math.round(plot.valToPos(mark.at, "x", true));
    ctx.fillStyle = colours[mark.colour];
    if (mark.colour === "exit") {
      ctx.fill(new Path2D(`M${x} ${bbox.top}l${4 * px} ${-7 * px}h${-8 * px}z`));
      continue;
    }
    ctx.fillRect(x - px, bbox.top - 8 * px, 2 * px, bbox.height + 8 * px);
    if (!labelled || !mark.label) continue;
    const { width } = ctx.measureText(mark.label);
    const left = Math.max(0, Math.min(x - width / 2, ctx.canvas.width - width));
    if (left < labelEnd) continue;
    ctx.fillText(mark.label, left, bbox.top - 10 * px);
    labelEnd = left + width + 8 * px;
  }
  ctx.restore();
}

/** Selects the bins that a mouse or a finger drags across. uPlot's own selection ignores fingers. */
function listenForDrag(
  plot: uPlot,
  plots: uPlot[],
  bins: Bins,
  choose: (range: Range) => void,
  leastPixels: number,
): void {
  const { over } = plot;
  const position = (event: PointerEvent) =>
    Math.max(0, Math.min(over.clientWidth, event.clientX - over.getBoundingClientRect().left));
  const highlight = (left: number, width: number) => {
    for (const each of plots) each.setSelect({ left, width, top: 0, height: each.over.clientHeight }, false);
  };
  let start: number | undefined;
  over.onpointerdown = (event) => {
    if (event.button !== 0) return;
    start = position(event);
    over.setPointerCapture(event.pointerId);
  };
  over.onpointermove = (event) => {
    if (start !== undefined) highlight(Math.min(start, position(event)), Math.abs(start - position(event)));
  };
  over.onpointercancel = () => {
    start = undefined;
    highlight(0, 0);
  };
  over.onpointerup = (event) => {
    if (start === undefined) return;
    const a = start;
    const b = position(event);
    start = undefined;
    highlight(0, 0);
    if (Math.abs(a - b) < leastPixels) return;
    const bin = (x: number) => plot.posToVal(x, "x") / bins.width;
    const from = Math.max(bins.range.from, Math.floor(bin(Math.min(a, b))) * bins.width);
    choose({ from, to: Math.min(bins.range.to, Math.ceil(bin(Math.max(a, b))) * bins.width) });
  };
}

/** Round wall times. uPlot's own ticks depend on the clock changes of the browser's zone. */
function timeTicks({ from, to }: Range, spacing: number): number[] {
  const multiples = (of: number, min: number, max: number) => {
    const first = Math.ceil(min / of);
    return Array.from({ length: Math.floor(max / of) - first + 1 }, (_, n) => (first + n) * of);
  };
  if (spacing < format.DAY) {
    return [...new Set([from, to].map(offsetAt))].flatMap((offset) =>
      multiples(spacing, from + offset, to + offset)
        .map((wall) => wall - offset)
        .filter((ms) => offsetAt(ms) === offset),
    );
  }
  if (spacing < 28 * format.DAY) return multiples(spacing, wallTime(from), wallTime(to)).map(instant);
  const months = Math.round(spacing / ((365 * format.DAY) / 12));
  const isRound = (day: Date) =>
    day.getUTCDate() === 1 && (day.getUTCFullYear() * 12 + day.getUTCMonth()) % months === 0;
  return multiples(format.DAY, wallTime(from), wallTime(to))
    .filter((wall) => isRound(new Date(wall)))
    .map(instant);
}

/** The label of a tick: the time of day, or the date at midnight. */
function tick(ms: number, spacing: number): string {
  const text = format.dateTime(ms);
  if (spacing >= 28 * format.DAY) return text.slice(0, 7);
  if (spacing < format.DAY && wallTime(ms) % format.DAY !== 0) return text.slice(11, spacing < format.MINUTE ? 19 : 16);
  return new Date(wallTime(ms)).toLocaleDateString("en-US", { timeZone: "UTC", month: "short", day: "numeric" });
}

function draw(chart: Chart, target: HTMLElement, bins: Bins, marks: Mark[], labelled: boolean): uPlot {
  const bars = chart.kind === "bars";
  const axis = { stroke: colour("muted"), font: `11px ${FONT}`, ticks: { show: false }, gap: 4 };
  const readout = el("span", "readout");
  const values = chart.series.map(() => el("b"));
  const keys = chart.series.map((series, at) => key(series.colour, series.label, " ", values[at] ?? ""));
  target.before(el("p", "legend", readout, ...keys));
  const showValues = ({ cursor: { idx } }: uPlot) => {
    const from = bins.starts[idx ?? -1];
    readout.textContent = from === undefined ? "" : format.range({ from, to: from + bins.width });
    values.forEach((value, at) => {
      const number = chart.series[at]?.values[idx ?? -1];
      value.textContent = from === undefined ? "" : chart.formatValue(number);
    });
  };
  const options: uPlot.Options = {
    width: target.clientWidth,
    height: chart.isCompact ? 76 : labelled ? 132 : 116,
    padding: [labelled ? 26 : 10, 26, 0, 0],
    ms: 1,
    legend: { show: false },
    cursor: { y: false, sync: { key: "time" }, points: { show: false }, drag: { x: false, y: false } },
    scales: {
      x: { range: [bins.range.from, bins.range.to] },
      y: { range: (_plot, _min, max) => [0, max * 1.05 || 1] },
    },
    axes: [
      {
        ...axis,
        size: 25,
        gap: 7,
        space: 64,
        grid: { show: false },
        splits: (_plot, _axis, from, to, spacing) => timeTicks({ from, to }, Math.max(spacing, format.SECOND)),
        values: (_plot, ticks, _axis, _space, spacing) => ticks.map((ms) => tick(ms, spacing)),
      },
      {
        ...axis,
        size: 52,
        space: chart.isCompact ? 14 : 24,
        grid: { stroke: colour("line"), width: 1 },
        values: (_plot, ticks) => ticks.map((n) => (bars ? (n % 1 ? "" : compact.format(n)) : chart.formatValue(n))),
      },
    ],
    series: [
      {},
      ...chart.series.map((series): uPlot.Series => {
        const paint = colour(series.colour);
        if (bars) return { fill: paint, width: 0, points: { show: false }, paths: uPlot.paths.bars?.({ size: [0.8] }) };
        // A value without neighbours has no line.
        const isAlone = (at: number) => [at - 1, at + 1].every((next) => series.values[next] === undefined);
        const filter = [...series.values.keys()].filter(isAlone);
        return { stroke: paint, width: 2, points: { show: false, filter: () => filter, fill: paint, size: 4 } };
      }),
    ],
    hooks: { setCursor: [showValues], draw: [(plot) => drawMarks(plot, marks, labelled)] },
  };
  // uPlot sets its size later, which would move the content below.
  target.style.height = `${options.height}px`;
  // A bar of height 0 would leave a hairline.
  const columns = chart.series.map((series) => series.values.map((value) => (bars ? value || null : (value ?? null))));
  return new uPlot(options, [bins.starts.map((start) => start + bins.width / 2), ...columns], target);
}

/** Appends a row for each chart to a section, and destroys the section's previous plots. */
export function appendCharts(id: string, charts: Chart[], bins: Bins, marks: Mark[], choose: (range: Range) => void) {
  for (const plot of sectionPlots.get(id) ?? []) plot.destroy();
  const plots: uPlot[] = [];
  sectionPlots.set(id, plots);
  for (const chart of charts) {
    const target = chart.series.length > 0 ? el("div", "plot") : empty(chart.missing);
    const figure = el("div", "total", el("h3", "", chart.title), el("b", "", chart.figure), el("p", "", chart.detail));
    byId(id).append(el("div", "chart", figure, el("div", "", target)));
    if (chart.series.length === 0) continue;
    target.setAttribute("role", "img");
    target.setAttribute("aria-label", `${chart.title} over time, ${format.range(bins.range)} ${zone}`);
    const plot = draw(chart, target, bins, marks, plots.length === 0 && !chart.isCompact);
    listenForDrag(plot, plots, bins, choose, chart.isCompact ? 0 : DRAG_PIXELS);
    plots.push(plot);
  }
}

/** A canvas follows neither its width nor the colours by itself. */
export function onCanvasChange(redraw: () => void, signal?: AbortSignal): void {
  let width = innerWidth;
  // Phones also report a resize when they scroll.
  const resize = () => {
    if (width !== innerWidth) redraw();
    width = innerWidth;
  };
  addEventListener("resize", resize, { signal });
  matchMedia("screen and (prefers-color-scheme: dark)").addEventListener("change", redraw, { signal });
}

export function showCharts(selection: Selection, choose: (range?: Range) => void): void {
  const { visible, changes, toolChanges, exits } = selection;
  if (!visible) {
    fill("charts", heading("Over time"), empty("No record has a time."));
    return;
  }
  const bins = new Bins(visible, selection.step, Math.max(60, byId("charts").clientWidth / BIN_PIXELS));
  const label = (text: string) => (changes.length + toolChanges.length <= MAX_LABELS ? text.trim() : undefined);
  const marks = [
    ...changes.map((change): Mark => {
      const text = `${shortName(change.server)} ${format.imageChange(change)}`;
      return { at: millis(change.timestamp), colour: "redeploy", label: label(text) };
    }),
    ...toolChanges.map(
      (change): Mark => ({
        at: millis(change.timestamp),
        colour: "tool",
        label: label(`${change.tool} ${change.kind}`),
      }),
    ),
    ...exits.filter(mayHaveFailed).map((exit): Mark => ({ at: millis(exit.timestamp), colour: "exit" })),
  ]
    .filter((mark) => contains(visible, mark.at))
    .sort((a, b) => a.at - b.at);

  const head = heading("Over time", `Drag across a chart to select a time range. A bar is ${format.span(bins.width)}.`);
  if (marks.some((mark) => mark.colour === "redeploy")) head.append(key("redeploy", "redeploy"));
  if (marks.some((mark) => mark.colour === "tool")) head.append(key("changed-tool", "changed tool"));
  if (marks.some((mark) => mark.colour === "exit")) head.append(key("exit", "failed exit"));
  if (selection.range) head.append(button("Show the whole period", () => choose()));
  const charted = selection.tools.flatMap((tool) => tool.series).filter(([bucket]) => bins.indexOf(bucket) >= 0);
  const unplaced = (total(selection.tools, "calls") ?? 0) - charted.reduce((sum, cell) => sum + cell[1], 0);
  const note = unplaced > 0 && empty(`The charts lack ${format.plural(unplaced, "call")} without a usable time.`);
  fill("charts", head);
  appendCharts("charts", describe(selection, bins), bins, marks, choose);
  if (note) byId("charts").append(note);
}
