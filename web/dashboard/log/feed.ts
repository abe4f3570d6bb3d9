// The lines of one log: pages of its history, joined with the live stream.
//
// * The ring is one contiguous part of the log. A marker announces every period in it with missing lines.
// * While the log is paused, live lines wait in a bounded backlog, so the ring does not change under the reader.

import { millis } from "../../shared/data";
import * as format from "../../shared/format";
import { get, problemOf, type Query } from "../api";
import { iso, sortable } from "../clock";
import { RETRY_MS } from "../polling";
import type { Coverage, Line, Lines, Skipped, Time } from "../protocol";
import type { Period } from "../requests";
import { type Subscriber, subscribe } from "../stream";
import { resolve } from "../view";
import { RecentIds } from "./recent";
import { compare, cursorOf, type End, type Entry, isLine, type Marker, Ring } from "./ring";

const PAGE_LINES = 1000;
/** A line may reach mcpp this long after its time, so a reconnect reads this far back. */
const OVERLAP_MS = 5000;
/** The time of a stream's first event may be this long before the connection. */
const HEARTBEAT_AGE_MS = 2000;

export interface Source {
  /** The scope and the search. */
  filter: Query;
  period: Period;
  hasHistory: boolean;
  isLive: boolean;
  /** The cursor or time at which the log opens, instead of its end. */
  around?: string;
  incident?: Marker;
}

interface Failure {
  error: unknown;
  retry: () => void;
}

let markers = 0;

/** The marker is at the end of its period, next to the lines that follow. */
function missing(marker: Marker["marker"], text: string, since: Time, until: Time): Marker {
  return { marker, id: `!${markers++}`, time: until, text, missing: { since, until } };
}

/** The first value that had this key. */
function intern<T>(values: Map<string, T>, key: string, value: T): T {
  if (!values.has(key)) values.set(key, value);
  return values.get(key) as T;
}

/** Makes equal values of the lines one object. The pauses of garbage collection grow with the objects in the ring. */
function shareValues(lines: Line[]): void {
  const names = new Map<string, string>();
  const marks = new Map<string, Line["marks"]>();

  for (const line of lines) {
    line.server = intern(names, line.server, line.server);
    line.container &&= intern(names, line.container, line.container);
    line.marks &&= intern(marks, JSON.stringify(line.marks), line.marks);
  }
}

export class Feed implements Subscriber {
  readonly ring = new Ring(50_000, 12e6);
  /** Whether the period has lines beyond each end of the ring. */
  readonly has = { older: false, newer: false };
  readonly isLive: boolean;
  isFollowing: boolean;
  isLoading = true;
  coverage?: Coverage;
  /** Distinct lines, whether or not the ring still has them. */
  received = 0;
  skipped = 0;
  /** The lines that have arrived during the pause. */
  waiting = 0;
  onChange = () => {};

  private readonly backlog = new Ring(10_000, 3e6);
  /** The period of the lines that the backlog had no room for. */
  private overflow?: { since: Time; until: Time };
  private readonly ids = new RecentIds(60_000);
  /** A fixed start, so that pages do not lose their oldest lines as time passes. */
  private readonly since: Time;
  private firstHeartbeat?: Time;
  private lastHeartbeat?: Time;
  private streamFailure?: Failure;
  private readFailure?: Failure;
  private lastSkipped: Time = "";
  private pageRequest = new AbortController();

  constructor(
    private readonly source: Source,
    private readonly signal: AbortSignal,
  ) {
    this.isLive = source.isLive;
    this.isFollowing = this.isLive && !(source.around && source.hasHistory);
    this.since = sortable(iso(resolve(source.period.since)));
    signal.addEventListener("abort", () => this.pageRequest.abort());
  }

  get failure(): Failure | undefined {
    return this.streamFailure ?? this.readFailure;
  }

  start(): void {
    if (this.isLive) subscribe(this, this.signal);
    else this.loadFirstPage({ around: this.source.around });
    this.onChange();
  }

  query(): Query {
    return { ...this.source.filter, after: this.resumeTime() };
  }

  onHeartbeat(now: Time, isFirst: boolean): void {
    const { around } = this.source;
    if (!this.lastHeartbeat) this.loadFirstPage({ around });
    else if (isFirst) this.fillHole(this.resumeTime(), now);
    this.firstHeartbeat ??= now;
    this.lastHeartbeat = now;
  }

  onLines(lines: Line[]): void {
    const fresh = this.count(lines);
    shareValues(fresh);
    this.append(fresh, fresh.length);
  }

  onSkipped({ count, from, to }: Skipped): void {
    this.skipped += count;
    if (to > this.lastSkipped) this.lastSkipped = to;
    this.append([missing("skipped", `${format.plural(count, "line")} skipped to keep up`, from, to)]);
  }

  onRejected(error: unknown): void {
    this.isLoading = false;
    this.streamFailure = { error, retry: () => location.reload() };
    this.onChange();
  }

  pause(): void {
    if (!this.isFollowing) return;
    this.isFollowing = false;
    this.onChange();
  }

  /** Moves to the end of the log, and follows it if it is live. */
  follow(): void {
    const { overflow } = this;
    const isDetached = this.has.newer || (this.isLoading && !this.coverage && !this.isFollowing);
    [this.isFollowing, this.waiting, this.overflow] = [this.isLive, 0, undefined];
    if (isDetached) {
      this.ring.remove();
      Object.assign(this.has, { older: false, newer: false });
      this.loadFirstPage({});
    } else if (overflow) {
      this.append([
        missing("gap", "Lines that arrived during the pause were not kept", overflow.since, overflow.until),
      ]);
    }
    this.append(this.backlog.remove());
  }

  /** Loads the next page at one end, if there is one. */
  extend(end: End): void {
    const edge = this.ring.edge(end);
    if (!edge || !this.has[end] || this.isLoading || this.failure || !this.source.hasHistory) return;
    this.loadPage({ [end === "older" ? "before" : "after"]: cursorOf(edge) }, (page) => {
      // Live lines may have evicted the edge, and the page would then not be adjacent.
      if (end === "older" && (this.isFollowing || this.ring.edge(end) !== edge)) return;
      this.countEarlier(page.lines, this.firstHeartbeat);
      this.has[end] = page[`has_${end}`] && page.lines.length > 0;
      this.insert(page.lines, end === "older" ? "newer" : "older");
    });
  }

  private loadFirstPage(query: Query): void {
    if (!this.source.hasHistory) {
      this.isLoading = false;
      this.onChange();
      return;
    }
    this.loadPage(query, ({ lines, has_older, has_newer }) => {
      this.countEarlier(lines, this.firstHeartbeat);
      // A flood has filled the ring during the request.
      if (this.has.older) return;
      if (has_older && lines[0]) this.ring.remove(0, this.ring.indexOf(lines[0]));
      Object.assign(this.has, { older: has_older, newer: has_newer });
      this.insert(lines, "older");
    });
  }

  private async loadPage(query: Query, accept: (page: Lines) => void): Promise<void> {
    this.pageRequest.abort();
    this.pageRequest = new AbortController();
    const { signal } = this.pageRequest;
    [this.isLoading, this.readFailure] = [true, undefined];
    this.onChange();
    try {
      const page = await this.read(query, signal);
      // The holes of earlier pages stay in the list.
      const earlier = (query.before || query.after) && this.coverage ? this.coverage.notes : [];
      this.coverage = { ...page.coverage, notes: [...new Set([...earlier, ...page.coverage.notes])] };
      accept(page);
    } catch (error) {
      if (signal.aborted) return;
      const retry = () => this.loadPage(query, accept);
      this.readFailure = { error, retry };
      setTimeout(() => !signal.aborted && retry(), RETRY_MS);
    }
    this.isLoading = false;
    this.onChange();
  }

  private read(query: Query, signal: AbortSignal): Promise<Lines> {
    const { filter, period } = this.source;
    return get("lines", { ...filter, since: this.since, until: period.until, limit: PAGE_LINES, ...query }, signal);
  }

  private resumeTime(): Time {
    return this.lastHeartbeat
      ? sortable(iso(Math.max(millis(this.since), millis(this.lastHeartbeat) - OVERLAP_MS)))
      : this.since;
  }

  /** Reads the latest lines, because one that arrived while the stream was closed may have any time. */
  private async fillHole(since: Time, until: Time): Promise<void> {
    const { lastSkipped } = this;
    const announce = (why: string, end = until) =>
      this.append([missing("gap", `Lines may be missing: ${why}`, since, end)]);
    if (!this.source.hasHistory) return announce("the page was not connected, and mcpp keeps no history");
    try {
      const { lines, has_older, coverage } = await this.read({}, this.signal);
      const oldest = lines[0]?.time ?? until;
      // The overlap may have lines that count as skipped.
      const arrived = this.countEarlier(
        lines.filter(({ time }) => time > lastSkipped),
        until,
      );
      this.append(lines, arrived);
      if (has_older && oldest >= since) announce("too many arrived while the page was not connected", oldest);
      if (coverage.notes.length > 0) announce(coverage.notes.join("; "));
    } catch (error) {
      announce(problemOf(error).error);
    }
  }

  /** Counts and returns the lines that are new. */
  private count(lines: Line[]): Line[] {
    const fresh = lines.filter((line) => this.ids.add(line.id));
    this.received += fresh.length;
    return fresh;
  }

  /** Counts the new lines of a page that precede a connection. The stream counts later ones, as received or skipped. */
  private countEarlier(lines: Line[], connected?: Time): number {
    const limit = connected && sortable(iso(millis(connected) + HEARTBEAT_AGE_MS));
    return this.count(lines.filter(({ time }) => !limit || time <= limit)).length;
  }

  private append(entries: Entry[], newLines = 0): void {
    if (this.isFollowing) {
      // A late line from before the ring belongs to an older page.
      const first = this.has.older && this.ring.entries[0];
      this.insert(first ? entries.filter((entry) => compare(entry, first) > 0) : entries, "older");
    } else {
      this.waiting += newLines;
      this.backlog.add(entries);
      for (const entry of this.backlog.trim("older")) {
        const since = (!isLine(entry) && entry.missing?.since) || entry.time;
        this.overflow ??= { since, until: entry.time };
        if (since < this.overflow.since) this.overflow.since = since;
        if (entry.time > this.overflow.until) this.overflow.until = entry.time;
      }
    }
    this.onChange();
  }

  private insert(entries: Entry[], evict: End): void {
    const { ring, has } = this;
    const { incident } = this.source;
    ring.add(entries);
    if (ring.trim(evict).length > 0) has[evict] = true;
    if (!incident || ring.entries.length === 0) return;
    const at = ring.indexOf(incident);
    const isOutside = (at === 0 && has.older) || (at === ring.entries.length && has.newer);
    if (!isOutside && ring.entries[at] !== incident) ring.add([incident]);
  }
}
