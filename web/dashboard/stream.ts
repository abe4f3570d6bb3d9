// The tab's one event stream. It closes while the tab is hidden, because browsers allow six HTTP/1 connections.

import { ApiError, type Query, request } from "./api";
import { sleep } from "./clock";
import { STALE_MS, showConnected, showFailure, watchForStaleness } from "./connection";
import { applyFleetEvent } from "./fleet";
import type { FleetEvent, Line, Skipped, Time } from "./protocol";

export interface Subscriber {
  /** The parameters of the next connection. */
  query(): Query;
  onHeartbeat(now: Time, isFirst: boolean): void;
  onLines(lines: Line[]): void;
  onSkipped(skipped: Skipped): void;
  /** mcpp rejects the parameters. The stream continues without lines. */
  onRejected(error: ApiError): void;
}

const [FIRST_RETRY_MS, MAX_RETRY_MS] = [500, 4000];
const CATCH_UP_MS = 2000;
const TASK_MS = 15;
let subscriber: Subscriber | undefined;
let connection: AbortController | undefined;
let isEnabled = false;
let retryMs = FIRST_RETRY_MS;
let timer: number | undefined;

/** Parses server-sent events. It reads only as fast as the caller takes them, so mcpp sees backpressure. */
async function* events(response: Response): AsyncGenerator<[name: string, data: string]> {
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let [rest, name, data] = ["", "", ""];
  let yielded = performance.now();
  for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("event:")) name = line.slice(6).trim();
      if (line.startsWith("data:")) data += line.slice(5);
      if (line.trim() || !data) continue;
      yield [name, data];
      [name, data] = ["", ""];
      // A backlog would otherwise be one long task.
      if (performance.now() - yielded < TASK_MS) continue;
      await sleep(0);
      yielded = performance.now();
    }
  }
}

/** Closes the connection, and schedules the next one. */
function reconnect(delay = 0): void {
  connection?.abort();
  clearTimeout(timer);
  if (isEnabled && !document.hidden) timer = window.setTimeout(connect, delay);
}

/** A broken network ends no connection, so a silent one is replaced. */
function resetTimeout(): void {
  clearTimeout(timer);
  timer = window.setTimeout(() => {
    // After the tab itself has stalled, the timer fires before the buffered events are read.
    timer = window.setTimeout(reconnect, CATCH_UP_MS);
  }, STALE_MS);
}

async function connect(): Promise<void> {
  connection = new AbortController();
  const { signal } = connection;
  let isFirst = true;
  let failure: ApiError | undefined;
  resetTimeout();
  try {
    for await (const [name, data] of events(await request("stream", subscriber?.query() ?? {}, { signal }))) {
      if (signal.aborted) return;
      resetTimeout();
      retryMs = FIRST_RETRY_MS;
      if (name === "lines") subscriber?.onLines(JSON.parse(data));
      if (name === "skipped") subscriber?.onSkipped(JSON.parse(data));
      if (name === "fleet") {
        const event: FleetEvent = JSON.parse(data);
        subscriber?.onHeartbeat(event.now, isFirst);
        applyFleetEvent(event);
        isFirst = false;
      }
      showConnected();
    }
  } catch (error) {
    if (error instanceof ApiError) failure = error;
  }
  if (signal.aborted) return;
  if (failure && [400, 404, 409].includes(failure.status)) {
    subscriber?.onRejected(failure);
    subscriber = undefined;
  }
  showFailure(failure);
  reconnect(retryMs);
  retryMs = Math.min(MAX_RETRY_MS, 2 * retryMs);
}

export function enableStream(enabled: boolean): void {
  isEnabled = enabled;
  watchForStaleness(enabled && !document.hidden);
  reconnect();
}

/** Adds lines to the stream until `signal` aborts. */
export function subscribe(next: Subscriber, signal: AbortSignal): void {
  subscriber = next;
  reconnect();
  signal.addEventListener("abort", () => {
    subscriber = undefined;
    reconnect();
  });
}

document.addEventListener("visibilitychange", () => enableStream(isEnabled));
