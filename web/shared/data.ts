// The data of a report. src/bin/mcpp/analyze/report.rs documents the fields, and src/bin/mcpp/analyze/html.rs the series.

import { nameLogged } from "./names";

export interface Subject {
  server: string;
  tool?: string;
  /** In place of `tool`, for errors that several tools share. */
  tools?: string[];
}

/** An absent value is unknown. */
export interface Figures {
  calls?: number;
  errors?: number;
  error_rate?: number;
  p50_ms?: number;
  p95_ms?: number;
  p99_ms?: number;
  max_ms?: number;
}

export interface ErrorGroup extends Subject {
  pattern: string;
  count: number;
  first?: string;
  last?: string;
  example: string;
  frame?: string;
}

export interface LoggedCause {
  text: string;
  in_failures: number;
  failures: number;
  in_successes: number;
  successes: number;
}

interface ResultCost {
  mean_bytes: number;
  max_bytes: number;
  mean_tokens: number;
  tokens: number;
}

export type Loop = Required<Subject> & { sessions: number; repeats: number; tokens: number | null; session: string };

export interface ContainerEvent {
  server: string;
  deployment: string;
  timestamp: string;
  cause?: string;
}

export type Exit = ContainerEvent & { code?: number; crash: boolean };
export type Change = ContainerEvent & { image?: string; image_before?: string };
type Slower = Subject & { calls: number; p95_ms: number; p95_ms_before: number };

export type ToolChange = Required<Subject> & { kind: string; timestamp: string; redeploy?: string };

export interface Report {
  records: number;
  unparsed: number;
  partial: boolean;
  /** Whether every input vouches for all of the period. */
  whole: boolean;
  missing?: { text: string }[];
  not_understood?: string[];
  gaps: number;
  first?: string;
  last?: string;
  /** An IANA name or an offset such as `+02:00`, for display. All timestamps are in UTC. */
  zone?: string;
  outliers: number;
  deployments: {
    server: string;
    deployment: string;
    records: number;
    calls?: number;
    errors?: number;
    coverage: { calls: boolean };
  }[];
  tools: (Subject &
    Figures & { last_error?: string; logged?: LoggedCause; past_proxy?: number; results?: ResultCost })[];
  error_groups: ErrorGroup[];
  exits: Exit[];
  crash_loops: { server: string; deployment: string; exits: number; first: string; last: string; cause?: string }[];
  changes: Change[];
  start_problems?: { server: string; cause: string; count: number; last: string; over: boolean; stderr?: string }[];
  requests?: { server: string; method: string; requests: number; errors: number; p50_ms?: number; p95_ms?: number }[];
  clients?: { server: string; client?: string; sessions: number; calls: number; errors: number }[];
  tool_lists?: {
    server: string;
    tools: number;
    bytes: number;
    tokens: number;
    unused: string[];
    unused_tokens: number;
  }[];
  tool_changes?: ToolChange[];
  loops?: Loop[];
  loops_unknown?: string;
  onset?: Subject & { timestamp: string; redeploy?: string };
  compare?: { against: string; new?: ErrorGroup[]; gone?: ErrorGroup[]; slower?: Slower[] };
}

/** `durations` has each duration in milliseconds, followed by its count. */
export type CallCell = [bucket: number, calls: number, errors: number, durations: number[]];

export interface PageData {
  title: string;
  report: Report;
  step_ms: number;
  short_names: Record<string, string>;
  tool_series: CallCell[][];
  group_series: [bucket: number, count: number][][];
}

/** Milliseconds since 1970, without `to` itself. */
export interface Range {
  from: number;
  to: number;
}

/** Not every browser parses nanoseconds. */
export const millis = (timestamp: string) => Date.parse(timestamp.replace(/(\.\d{3})\d+/, "$1"));

export const inLoop = ({ deployment, timestamp }: Exit, loop: Report["crash_loops"][number]) =>
  deployment === loop.deployment && timestamp >= loop.first && timestamp <= loop.last;

export const subjectKey = ({ server, tool }: Subject) => JSON.stringify([server, tool]);
export const subjectKeys = (group: ErrorGroup) =>
  (group.tools ?? [group.tool]).map((tool) => JSON.stringify([group.server, tool]));
export const groupKey = (group: ErrorGroup) => JSON.stringify([group.server, group.tool, group.pattern, group.frame]);

/** Joins the report's rows with their series. */
export function toAnalysis({ title, report, step_ms: step, short_names, tool_series, group_series }: PageData) {
  nameLogged(short_names);
  const bucketStart = (timestamp: string) => Math.floor(millis(timestamp) / step) * step;
  const newKeys = new Set(report.compare?.new?.map(groupKey));
  return {
    title,
    report,
    step,
    /** The buckets from the first record to the last, if records have times. */
    period:
      report.first && report.last
        ? { from: bucketStart(report.first), to: bucketStart(report.last) + step }
        : undefined,
    servers: [...new Set(report.deployments.map((row) => row.server))],
    tools: report.tools.map((tool, at) => ({ ...tool, series: tool_series[at] ?? [] })),
    groups: report.error_groups.map((group, at) => ({
      ...group,
      series: group_series[at] ?? [],
      isNew: newKeys.has(groupKey(group)),
    })),
  };
}

export type Analysis = ReturnType<typeof toAnalysis>;
export type Tool = Analysis["tools"][number];
export type Group = Analysis["groups"][number];

/** A requested stop often has the code 137 or 143. */
export const mayHaveFailed = ({ crash, code }: Exit) => crash || code === undefined;
