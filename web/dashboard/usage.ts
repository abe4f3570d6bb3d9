// A server's CPU and memory over the range, if a pipeline has recorded them. Its details have the current values.

import { appendCharts, type Chart, onCanvasChange } from "../shared/charts";
import { millis } from "../shared/data";
import { byId, fill, heading } from "../shared/dom";
import * as format from "../shared/format";
import { Bins } from "../shared/selection";
import { get, serverPath } from "./api";
import { now } from "./clock";
import { poll } from "./polling";
import type { Usage } from "./protocol";
import { keepingState } from "./refresh";
import type { Key, Period } from "./requests";
import { goToRange, resolve } from "./view";

const MAX_BINS = 200;
const MIB = 2 ** 20;

const percent = (value?: number) => format.percent(value === undefined ? undefined : value / 100);

function mebibytes(value?: number): string {
  if (value === undefined) return format.UNKNOWN;
  return value < 1000 ? `${Number(value.toPrecision(3))} MiB` : `${Number((value / 1024).toPrecision(2))} GiB`;
}

function drawCharts({ samples, step_ms }: Usage, { since, until }: Period): void {
  const step = step_ms || format.MINUTE;
  const from = samples[0] ? millis(samples[0].time) : resolve(since);
  const bins = new Bins({ from, to: Math.max(from + step, until ? resolve(until) : now()) }, step, MAX_BINS);
  const chart = (
    title: string,
    colour: string,
    field: "cpu_percent" | "memory_bytes",
    unit: number,
    formatValue: Chart["formatValue"],
  ): Chart => {
    const values = bins.starts.map((): number | undefined => undefined);
    for (const { time, [field]: value } of samples) {
      const at = bins.indexOf(millis(time) / step);
      if (at >= 0 && value !== undefined) values[at] = Math.max(values[at] ?? 0, value / unit);
    }
    const series = values.some((value) => value !== undefined) ? [{ label: "highest", colour, values }] : [];
    const figure = formatValue(Math.max(...values.map((value) => value ?? 0)));
    return { title, figure, detail: "highest", kind: "lines", isCompact: true, series, formatValue, missing: "" };
  };
  const charts = [
    chart("CPU", "calls", "cpu_percent", 1, percent),
    chart("Memory", "p50", "memory_bytes", MIB, mebibytes),
  ];
  appendCharts(
    "usage",
    charts.filter(({ series }) => series.length > 0),
    bins,
    [],
    goToRange,
  );
}

export function showUsage(key: Key, period: Period, signal: AbortSignal): void {
  let usage: Usage | undefined;
  const draw = () =>
    keepingState(byId("usage"), () => {
      fill("usage");
      if (!usage?.samples.length) return;
      fill("usage", heading("Resources"));
      drawCharts(usage, period);
    });

  onCanvasChange(draw, signal);
  poll(byId("usage"), signal, async () => {
    usage = await get<Usage>(`${serverPath(key)}/usage`, { ...period }, signal);
    draw();
    return period.until ? undefined : format.MINUTE;
  });
}
