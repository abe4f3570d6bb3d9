// The fleet, as of the stream's latest event.

import { nameListed, shortName } from "../shared/names";
import { setClock } from "./clock";
import type { FleetEvent, Line, Row } from "./protocol";
import type { Key } from "./requests";
import type { View } from "./view";

/** Has all rows, worst first. */
export type Fleet = Omit<FleetEvent, "order">;

const changes = new EventTarget();
let order: Key[] = [];
let fleet: Fleet | undefined;

export function applyFleetEvent(event: FleetEvent): void {
  const rows = new Map([...(fleet?.rows ?? []), ...event.rows].map((row) => [row.key, row]));
  for (const row of event.rows) nameListed(row.key, row.name);
  order = event.order ?? order;
  fleet = { ...event, rows: order.flatMap((key) => rows.get(key) ?? []) };
  setClock(event.now, event.utc_offset);
  changes.dispatchEvent(new Event("change"));
}

/** Calls `listener` with the current fleet, and after every event. An unchanged row remains the same object. */
export function watchFleet(signal: AbortSignal, listener: (fleet: Fleet) => void): void {
  const notify = () => fleet && listener(fleet);
  changes.addEventListener("change", notify, { signal });
  notify();
}

/** A line names no host, but the row of its container does. */
export function serverOf({ server, container }: Line): Key {
  const rows = fleet?.rows.filter((row) => row.container === container && row.key.startsWith(`${server}@`));
  return (rows?.length === 1 && rows[0]?.key) || server;
}

/** The short name of a server, with its host if the key has one. */
export function nameOf(key: Key): string {
  const name = shortName(key);
  return name.includes("@") ? name : [name, ...key.split("@").slice(1)].join("@");
}

export const knownFleet = (signal: AbortSignal) => new Promise<Fleet>((resolve) => watchFleet(signal, resolve));

/** An engine's problem or a general alert concerns every team, so a filter hides it only if it names another. */
export function isInScope(row: Row, view: View): boolean {
  return (["team", "host"] as const).every((by) => !view[by] || row[by] === view[by] || (!row.is_server && !row[by]));
}
