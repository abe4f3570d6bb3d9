// The responses under `api/`, from src/bin/mcpp/dashboard/web/protocol.rs: MCPP_BLESS=1 tests/run --bins web::protocol

import type { PageData } from "../shared/data";

/**
 * A point in time, written as RFC 3339 with nanoseconds, as in an export.
 */
export type Time = string;

/**
 * A kind of change.
 */
export type Permission = "silence" | "restart";

/**
 * A failed request, or a warning about a search.
 */
export type Problem = { error: string,
/**
 * The place in the search, in UTF-16 units.
 */
span?: [number, number], help?: string,
/**
 * Whether a warning matters only if the search finds nothing, because the text may be pasted from a line.
 */
is_hint?: boolean, };

/**
 * The source of earlier lines. With `none`, requests for them are 409.
 */
export type HistoryKind = "archive" | "containers" | "files" | "none";

/**
 * The colour of a state.
 */
export type Tone = "down" | "warning" | "ok" | "idle";

/**
 * Whether an alert sends notifications.
 */
export type AlertState = "firing" | "silenced";

/**
 * `lifecycle` is a start, an exit or a gap.
 */
export type LineKind = "failed_call" | "lifecycle";

/**
 * A `table` is for `query`, and the others for `lines` and `stream`.
 */
export type SearchKind = "words" | "condition" | "table";

/**
 * The type of a value in JSON. A `keyword` is true, false or null.
 */
export type ValueKind = "text" | "number" | "keyword" | "object" | "list";

/**
 * `GET session`. Without a session it is 401: `POST login` with `{token}` starts one, and `POST logout` ends it.
 */
export type Session = {
/**
 * The name that a sign-in proxy gives.
 */
user?: string,
/**
 * `restart` includes stopping.
 */
allow: Array<Permission>, history: HistoryKind,
/**
 * False if all servers forward their lines, and for files.
 */
has_engines: boolean, files?: OpenFiles, };

/**
 * The files that the page shows instead of running servers.
 */
export type OpenFiles = {
/**
 * As the user has named them.
 */
title: string,
/**
 * The latest time in them when mcpp started. A range such as `1h` ends there.
 */
last?: Time, };

/**
 * A finding or an alert.
 */
export type Reason = { state: string, tone: Tone, text: string,
/**
 * Log text, possibly of several lines.
 */
cause?: string, alert?: AlertState, silenced_until?: Time,
/**
 * The alerts that a silence of this reason covers.
 */
silence_target: string, };

/**
 * A row of the terminal's list: a server, an engine's problems, or an alert without a listed server.
 */
export type Row = {
/**
 * `NAME`, `NAMESPACE/NAME` or either with `@HOST`.
 */
key: string, name: string,
/**
 * `LOST`, `DOWN`, `HANG`, `WARN`, `ALERT`, `stop`, `ok`, `up`, or `–` for a forwarded server without findings.
 */
state: string, tone: Tone, is_server: boolean,
/**
 * True for a server, and for the alerts of a removed one.
 */
has_log: boolean, container?: string, template?: string,
/**
 * Its Compose project.
 */
project?: string, team?: string, host?: string,
/**
 * The start of the state.
 */
since?: Time,
/**
 * Worst first. Empty if nothing needs attention.
 */
reasons: Array<Reason>,
/**
 * Its place in a group, or the age of a forwarded server's last line.
 */
remark?: string, cpu?: string, memory?: string,
/**
 * In the last 15 minutes.
 */
calls?: number, failures?: number, silenced_until?: Time,
/**
 * The alerts that a silence of this row covers.
 */
silence_target: string, is_running: boolean, can_restart: boolean, };

/**
 * The numbers of servers by state, and of alerts.
 */
export type FleetCounts = { down: number, warning: number, ok: number,
/**
 * The part of `ok` that no probe, health check or call confirms.
 */
running: number, stopped: number, forwarded: number, lost_hosts: number,
/**
 * Without the silenced ones.
 */
alerts: number, silenced_alerts: number, calls_unknown: number, };

/**
 * A silence in force, whether or not its alerts fire.
 */
export type ActiveSilence = { target: string, until: Time, comment?: string, };

/**
 * The facts about all rows.
 */
export type FleetSummary = {
/**
 * Whether an engine has yet to answer for the first time.
 */
is_loading: boolean, counts: FleetCounts, silences: Array<ActiveSilence>,
/**
 * Warnings: a stopped monitor, a failing sink.
 */
notes: Array<string>,
/**
 * Says which containers are shown, if the user has not selected them.
 */
selection_notice?: string,
/**
 * In minutes, of the times of day in findings.
 */
utc_offset: number, };

/**
 * The event `fleet` of `GET stream`: on connect with all rows, then on every change, and at least every 5 seconds.
 */
export type FleetEvent = { now: Time,
/**
 * The new and changed rows.
 */
rows: Row[],
/**
 * The keys of all rows, worst first. Absent if unchanged.
 */
order?: Array<string>,
/**
 * Whether an engine has yet to answer for the first time.
 */
is_loading: boolean, counts: FleetCounts, silences: Array<ActiveSilence>,
/**
 * Warnings: a stopped monitor, a failing sink.
 */
notes: Array<string>,
/**
 * Says which containers are shown, if the user has not selected them.
 */
selection_notice?: string,
/**
 * In minutes, of the times of day in findings.
 */
utc_offset: number, };

/**
 * A record of several lines.
 */
export type Folded = { lines: number,
/**
 * The line that says most, such as a traceback's exception.
 */
headline: string, };

/**
 * The text around a match.
 */
export type Excerpt = { text: string, marks: Array<[number, number]>, };

/**
 * A record. Its cursor is `TIME_ID`, which also orders records.
 *
 * With `after`, `GET stream` sends lists of the selected ones as the event `lines`: in no order, and possibly twice.
 */
export type Line = { id: string,
/**
 * In the first second of 1970 if neither it nor an earlier record of its file has a time.
 */
time: Time,
/**
 * Without a host.
 */
server: string, container?: string, level?: string, kind?: LineKind,
/**
 * At most 2,000 bytes, with newlines.
 */
text: string, is_cut?: boolean, folded?: Folded,
/**
 * The matches in the headline, or without one in the text.
 */
marks?: Array<[number, number]>,
/**
 * Set if only the rest of the record has a match.
 */
excerpt?: Excerpt, };

/**
 * The event `skipped` of `GET stream`: lines that matched, but that the browser did not take in time.
 */
export type Skipped = { count: number, from: Time, to: Time, };

/**
 * `GET search?q=`: how the text is understood.
 */
export type SearchReading = { kind: SearchKind,
/**
 * Its parts with their operators. Absent if it selects all lines.
 */
expression?: string,
/**
 * Whether it also finds the lines that have its text as it is.
 */
includes_text: boolean, warnings: Array<Problem>, };

/**
 * The period that a response was read for, and the reasons why records of it may be missing.
 */
export type Coverage = { since: Time, until: Time,
/**
 * The time of the archive's oldest record, if that is after `since`.
 */
starts?: Time, notes: Array<string>, };

/**
 * `GET lines` with a selection and `limit` (1,000 at most): the latest lines, or those `before`, `after` or `around`
 * a cursor or a time. Only `around` includes the cursor's own line.
 */
export type Lines = {
/**
 * Oldest first.
 */
lines: Array<Line>,
/**
 * Whether the period has further lines. Always false for the direction that was not read.
 */
has_older: boolean, has_newer: boolean, coverage: Coverage, };

/**
 * `GET histogram` with a selection. Its counts are by level: none, then TRACE to FATAL.
 */
export type Histogram = { step_ms: number,
/**
 * The number since 1970 and the counts of each step that has lines.
 */
buckets: Array<[number, [number, number, number, number, number, number, number]]>,
/**
 * These include the lines without a time.
 */
totals: [number, number, number, number, number, number, number],
/**
 * The first 2,000 servers that have lines, also removed ones.
 */
servers: Array<string>, coverage: Coverage,
/**
 * When to read a range without an end again.
 */
refresh_ms: number, };

/**
 * A field of a record, or a part of one.
 */
export type FieldNode = { name: string, kind: ValueKind,
/**
 * Absent if `children` has all of it.
 */
value?: string,
/**
 * The expression that selects the records with this value.
 */
condition?: string,
/**
 * Of a text, the members of the JSON at its end.
 */
children: Array<FieldNode>, };

/**
 * `GET record?server=&at=CURSOR`: a line in full. 404 if its log was rotated or removed.
 */
export type FullRecord = { text: string,
/**
 * The matches of `q`.
 */
marks: Array<[number, number]>,
/**
 * The names and values of its export's members, as text.
 */
fields: Array<[string, string]>,
/**
 * The same members with their parts.
 */
tree: Array<FieldNode>,
/**
 * The id of its session, if it is about a call.
 */
session?: string, };

/**
 * A session in a list. `mcpp sessions` has the meanings.
 */
export type SessionSummary = { id: string, shown_digits: number, client?: string, user?: string, is_inferred: boolean, start: Time, end: Time, calls?: number, failed?: number, repeats?: number, response_bytes?: number, };

/**
 * `GET sessions` with servers and a period: the latest ones, oldest first. `failed=true` selects those with a failure.
 */
export type SessionList = { rows: Array<SessionSummary>,
/**
 * The number that the rows are the latest of.
 */
total: number,
/**
 * What the logs do not show.
 */
notes: Array<string>, coverage: Coverage, };

/**
 * `GET sessions` with `id` and `zone` too: the output of `mcpp sessions --id`. 404 if the period has no such session.
 */
export type SessionText = { text: string, coverage: Coverage, };

/**
 * `GET query` with a selection and `zone`. With `format=csv` or `json`, `text` replaces the rows.
 */
export type Table = { columns: Array<string>,
/**
 * At most 1,000, formatted as by `mcpp query`.
 */
rows: string[][], is_cut: boolean, text?: string, coverage: Coverage, };

/**
 * `GET report` with servers and a period. `compare=true` compares with the period of equal length before it.
 */
export type RangeReport = { data: PageData, coverage: Coverage,
/**
 * How long after `coverage.until` a range without an end is read again.
 */
refresh_ms: number, };

/**
 * A tool in the last 15 minutes.
 */
export type RecentTool = { name: string, calls?: number, failures?: number, p50_ms?: number, p95_ms?: number, last_error?: string, };

/**
 * The calls of a tool that have not ended.
 */
export type OpenCalls = { tool: string, count: number, oldest?: Time, };

/**
 * A member of a group, or a pod.
 */
export type Replica = { key?: string, text: string, };

/**
 * `GET servers/KEY`, with the key percent-encoded. A template's key gives its worst row. 404 if no row fits.
 */
export type Server = { row: Row, tools: Array<RecentTool>, open_calls: Array<OpenCalls>, replicas: Array<Replica>,
/**
 * The names and values of `mcpp status --detailed`.
 */
facts: Array<[string, string]>, };

/**
 * The highest values of one step.
 */
export type UsageSample = { time: Time, cpu_percent?: number, memory_bytes?: number, };

/**
 * `GET servers/KEY/usage` with a period. Empty unless a pipeline records trends.
 */
export type Usage = { step_ms: number, samples: Array<UsageSample>, };

/**
 * Calls, errors or durations that a log does not show.
 */
export type MissingSignal = { signal: string, why: string, };

/**
 * A change that makes calls visible.
 */
export type AdvisedFix = { where: string, what: string, paste: string, };

/**
 * `GET servers/KEY/advice`: the findings of `mcpp doctor`. 409 without a container.
 */
export type Advice = { missing: Array<MissingSignal>, fixes: Array<AdvisedFix>, };

/**
 * `POST servers/KEY/restart` and `…/stop` with `{}`, `POST silences` with `{server, target, duration}`, and
 * `DELETE silences` with `{target}`. The target is a `silence_target`.
 */
export type ChangeResult = { done: string, };
