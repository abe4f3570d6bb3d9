// The figures for one time range and one server. Everything below the filters shows the same selection.

import { type Analysis, type CallCell, type Figures, millis, type Range, type Tool } from "./data";
import { DAY, HOUR, MINUTE, SECOND } from "./format";

/** Without a range, records without a time and outliers count too. */
export interface Filter {
  range?: Range;
  server?: string;
}

const ROUND_TIMES = [
  ...[1, 2, 5, 10, 15, 30].flatMap((n) => [n * SECOND, n * MINUTE]),
  ...[1, 2, 3, 6, 12].map((n) => n * HOUR),
  DAY,
].sort((a, b) => a - b);

/** Equal parts of a range. Each consists of whole buckets, and starts at a multiple of its width. */
export class Bins {
  readonly width: number;
  readonly starts: number[] = [];

  constructor(
    readonly range: Range,
    readonly step: number,
    most: number,
  ) {
    const least = (range.to - range.from) / most;
    this.width = ROUND_TIMES.find((ms) => ms >= least && ms % step === 0) ?? Math.ceil(least / step) * step;
    for (let at = Math.floor(range.from / this.width) * this.width; at < range.to; at += this.width) {
      this.starts.push(at);
    }
  }

  /** The bin of a bucket, or -1 outside the range. */
  indexOf(bucket: number): number {
    const at = bucket * this.step;
    return contains(this.range, at) ? Math.floor((at - (this.starts[0] ?? 0)) / this.width) : -1;
  }

  /** The number of errors in each bin. */
  errors(of: { series: [number, number][] }[]): number[] {
    const counts = this.starts.map(() => 0);
    for (const [bucket, count] of of.flatMap((group) => group.series)) {
      const at = this.indexOf(bucket);
      if (at >= 0) counts[at] = (counts[at] ?? 0) + count;
    }
    return counts;
  }
}

export const contains = (range: Range | undefined, at: number) => !range || (at >= range.from && at < range.to);

/** Widens a range to whole buckets within `limits`. There is none if it is empty or has an invalid time. */
export function wholeBuckets(start: number, end: number, limits: Range, step: number): Range | undefined {
  const from = Math.max(limits.from, Math.floor(start / step) * step);
  const to = Math.min(limits.to, Math.ceil(end / step) * step);
  return from < to ? { from, to } : undefined;
}

/** Nearest-rank percentiles of the cells' durations. */
export function percentiles(cells: CallCell[]): Figures {
  const counts = new Map<number, number>();
  let total = 0;
  for (const [, , , durations] of cells) {
    for (let at = 0; at < durations.length; at += 2) {
      const ms = durations[at] ?? 0;
      const count = durations[at + 1] ?? 0;
      counts.set(ms, (counts.get(ms) ?? 0) + count);
      total += count;
    }
  }
  const sorted = [...counts].sort((a, b) => a[0] - b[0]);
  const at = (percent: number) => {
    let rank = Math.ceil((percent * total) / 100);
    for (const [ms, count] of sorted) {
      rank -= count;
      if (rank <= 0) return ms;
    }
    return undefined;
  };
  return { p50_ms: at(50), p95_ms: at(95), p99_ms: at(99), max_ms: at(100) };
}

/** The sum of the known values, which is unknown if there are none. */
export function total(rows: Figures[], key: "calls" | "errors"): number | undefined {
  return rows.some((row) => row[key] !== undefined) ? rows.reduce((sum, row) => sum + (row[key] ?? 0), 0) : undefined;
}

/** The share of failed calls among the tools for which it is known. */
export function errorRate(rows: Figures[]): number | undefined {
  const known = rows.filter((row) => row.error_rate !== undefined);
  const calls = total(known, "calls");
  return calls ? (total(known, "errors") ?? 0) / calls : undefined;
}

function narrow(tool: Tool, range: Range, step: number): Tool {
  const series = tool.series.filter(([bucket]) => contains(range, bucket * step));
  const sum = (column: 1 | 2) => series.reduce((sum, cell) => sum + cell[column], 0);
  const calls = tool.calls === undefined ? undefined : sum(1);
  const errors = tool.errors === undefined ? undefined : sum(2);
  const error_rate = tool.error_rate !== undefined && calls ? Math.min(1, sum(2) / calls) : undefined;
  return { server: tool.server, tool: tool.tool, series, calls, errors, error_rate, ...percentiles(series) };
}

export function select({ report, step, period, tools, groups }: Analysis, filter: Filter) {
  const { range, server } = filter;
  const ofServer = <T extends { server: string }>(rows: T[] = []) =>
    server === undefined ? rows : rows.filter((row) => row.server === server);
  const during = (event: { timestamp: string }) => contains(range, millis(event.timestamp));
  const countOf = (series: [number, number][]) =>
    series.reduce((sum, [bucket, count]) => sum + (contains(range, bucket * step) ? count : 0), 0);
  return {
    ...filter,
    report,
    step,
    period,
    /** The range that the charts show. */
    visible: range ?? period,
    /** Also those without calls in the range, since they decide between 0 and unknown. */
    tools: ofServer(tools).map((tool) => (range ? narrow(tool, range, step) : tool)),
    groups: ofServer(groups)
      .map((group) => (range ? { ...group, count: countOf(group.series) } : group))
      .filter((group) => group.count > 0)
      .sort((a, b) => b.count - a.count),
    exits: ofServer(report.exits).filter(during),
    changes: ofServer(report.changes).filter(during),
    toolChanges: ofServer(report.tool_changes ?? []).filter(during),
    loops: ofServer(report.crash_loops).filter(
      (loop) => !range || (millis(loop.first) < range.to && millis(loop.last) >= range.from),
    ),
    slower: ofServer(report.compare?.slower),
    gone: ofServer(report.compare?.gone),
  };
}

export type Selection = ReturnType<typeof select>;
