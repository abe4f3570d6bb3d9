// The requests and responses under `api/`. src/web/ is the other side. An absent value is unknown, never 0.

import type { PageData } from "../shared/data";

/** RFC 3339 in UTC with nine digits, so that times sort as text. Requests accept fewer digits. */
export type Time = string;

/** `NAME`, `NAMESPACE/NAME` or either with `@HOST`. The name is a deployment's or a template's. */
export type Key = string;

/** The body of every response with a status from 400 on. */
export interface Problem {
  error: string;
  /** The place in `q`, in UTF-16 units. */
  span?: [start: number, end: number];
  help?: string;
}

/** `GET session`. Without a session it is 401: `POST login` with `{token}` starts one, and `POST logout` ends it. */
export interface Session {
  /** False if all servers forward their lines. */
  has_engines: boolean;
  /** The name that a sign-in proxy gives. */
  user?: string;
  /** `restart` includes stopping. */
  allow: ("silence" | "restart")[];
  /** The source of earlier lines. With `none`, requests for them are 409. */
  history: "archive" | "containers" | "none";
}

/** The parameters that select servers. `server` repeats, and may name a removed one. */
export interface Scope {
  server?: Key[];
  team?: string;
  host?: string;
}

/** Each end is a time, or a duration before the present such as `1h`. Both ends are included. */
export interface Period {
  since: string;
  until?: string;
}

export type Tone = "down" | "warning" | "ok" | "idle";

/** A finding or an alert. */
export interface Reason {
  state: string;
  tone: Tone;
  text: string;
  /** Log text, possibly of several lines. */
  cause?: string;
  alert?: "firing" | "silenced";
}

/** A row of the terminal's list: a server, an engine's problems, or an alert without a listed server. */
export interface Row {
  key: Key;
  name: string;
  /** `LOST`, `DOWN`, `HANG`, `WARN`, `ALERT`, `stop`, `ok`, `up`, or `–` for a forwarded server without findings. */
  state: string;
  tone: Tone;
  /** Only a server has a log. */
  is_server: boolean;
  /** As in `Line`. */
  container?: string;
  template?: string;
  team?: string;
  host?: string;
  /** The start of the state. */
  since?: Time;
  /** Worst first. Empty if nothing needs attention. */
  reasons: Reason[];
  /** Its place in a group, or the age of a forwarded server's last line. */
  remark?: string;
  cpu?: string;
  memory?: string;
  /** In the last 15 minutes. */
  calls?: number;
  failures?: number;
  silenced_until?: Time;
  /** The alerts that a silence of this row covers. */
  silence_target: string;
  can_restart: boolean;
  is_running: boolean;
}

/** Sent on connect with all rows, then on every change, and at least every 5 seconds. The scope does not narrow it. */
export interface FleetEvent {
  now: Time;
  /** Whether an engine has yet to answer for the first time. */
  is_loading: boolean;
  /** The new and changed rows. */
  rows: Row[];
  /** The keys of all rows, worst first. Absent if unchanged. */
  order?: Key[];
  counts: Record<
    "down" | "warning" | "ok" | "stopped" | "forwarded" | "lost_hosts" | "alerts" | "calls_unknown",
    number
  >;
  /** In minutes, of the times of day in findings. */
  utc_offset: number;
  /** Warnings: a stopped monitor, a failing sink. */
  notes: string[];
}

/** A record. Its cursor is `TIME_ID`, which also orders records. */
export interface Line {
  id: string;
  time: Time;
  /** Without a host. */
  server: Key;
  container?: string;
  level?: "TRACE" | "DEBUG" | "INFO" | "WARN" | "ERROR" | "FATAL";
  /** `lifecycle` is a start, an exit or a gap. */
  kind?: "failed_call" | "lifecycle";
  /** At most 2,000 bytes, with newlines. */
  text: string;
  is_cut?: true;
  /** For a record of several lines: their number, and the one that says most, such as a traceback's exception. */
  folded?: { lines: number; headline: string };
}

/** Lines that matched, but that the browser did not take in time. */
export interface Skipped {
  count: number;
  from: Time;
  to: Time;
}

/**
 * `GET stream`: server-sent events. With `after`, a time or a duration, it also sends the lines from then on that match
 * `Scope` and `q`, as they arrive: in no order, and possibly twice. `GET lines` has those that arrived before its first event.
 */
export interface StreamEvents {
  fleet: FleetEvent;
  lines: Line[];
  skipped: Skipped;
}

/** `GET search?q=`: how the text is understood. A `table` is for `query`, and the others for `lines` and `stream`. */
export interface Search {
  kind: "words" | "condition" | "table";
  warnings: Problem[];
}

/** The period that a response was read for, and the reasons why records of it may be missing. */
export interface Coverage {
  since: Time;
  until: Time;
  /** The time of the archive's oldest record, if that is after `since`. */
  starts?: Time;
  notes: string[];
}

/**
 * `GET lines` with `Scope`, `Period`, `q` and `limit` (1,000 at most): the latest lines, or those `before`, `after` or
 * `around` a cursor or a time. Only `around` includes the cursor's own line.
 */
export interface Lines {
  /** Oldest first. */
  lines: Line[];
  /** Whether the period has further lines. Always false for the direction that was not read. */
  has_older: boolean;
  has_newer: boolean;
  coverage: Coverage;
}

/** `GET record?server=&at=CURSOR`: a line in full. 404 if its log was rotated or removed. */
export interface FullRecord {
  text: string;
  /** The members of its export, as text. */
  fields: [name: string, value: string][];
}

/** `GET query` with `Scope`, `Period`, `q` and `zone`. With `format=csv` or `json`, `text` replaces the rows. */
export interface Table {
  columns: string[];
  /** At most 1,000, formatted as by `mcpp query`. */
  rows: string[][];
  is_cut: boolean;
  text?: string;
  coverage: Coverage;
}

/** `GET report` with `Scope` and `Period`. `compare=true` compares with the period of equal length before it. */
export interface RangeReport {
  data: PageData;
  coverage: Coverage;
  /** How long after `coverage.until` a range without an end is read again. */
  refresh_ms: number;
}

/**
 * `GET servers/KEY`, with the key percent-encoded. A template's key gives its worst row. 404 if no row fits.
 *
 * The changes have a JSON body, and respond with `{done}`: `POST servers/KEY/restart` and `…/stop` with `{}`,
 * `POST silences` with `{server, duration}`, and `DELETE silences` with `{server}`.
 */
export interface Server {
  row: Row;
  /** The last 15 minutes. */
  tools: { name: string; calls?: number; failures?: number; p50_ms?: number; p95_ms?: number; last_error?: string }[];
  open_calls: { tool: string; count: number; oldest?: Time }[];
  /** The members of its group, or its pods. */
  replicas: { key?: Key; text: string }[];
  /** The lines of `mcpp status --detailed`. */
  facts: [name: string, value: string][];
}

/** `GET servers/KEY/usage` with `Period`: the highest sample of each step. Empty unless a pipeline records trends. */
export interface Usage {
  step_ms: number;
  samples: { time: Time; cpu_percent?: number; memory_bytes?: number }[];
}

/** `GET servers/KEY/advice`: the findings of `mcpp doctor`. 409 without a container. */
export interface Advice {
  missing: { signal: string; why: string }[];
  fixes: { where: string; what: string; paste: string }[];
}
