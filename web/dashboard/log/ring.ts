// A bounded list of lines and markers, ordered by cursor and without duplicates.

import type { Line, Time } from "../protocol";

/** A row that is no line: the start of an incident, or a period with missing lines. */
export interface Marker {
  marker: "incident" | "skipped" | "gap";
  /** Starts with `!`, so that a marker sorts before the lines of its time. */
  id: string;
  time: Time;
  text: string;
  missing?: { since: Time; until: Time };
}

export type Entry = Line | Marker;
export type Position = Pick<Entry, "time" | "id">;
export type End = "older" | "newer";

export const isLine = (entry: Entry): entry is Line => !("marker" in entry);
/** The records of a file without times are in the first second of 1970. */
export const hasTime = ({ time }: Position) => !time.startsWith("1970-01-01T00:00:00");
export const cursorOf = ({ time, id }: Position) => `${time}_${id}`;
/** A mark takes as much memory as about 20 characters. */
const extrasOf = ({ folded, excerpt, marks }: Line) =>
  (folded?.headline.length ?? 0) + (excerpt?.text.length ?? 0) + 20 * (marks?.length ?? 0);
const lengthOf = (entry: Entry) => entry.text.length + (isLine(entry) ? extrasOf(entry) : 0);

export function compare(a: Position, b: Position): number {
  if (a.time !== b.time) return a.time < b.time ? -1 : 1;
  return a.id < b.id ? -1 : Number(a.id > b.id);
}

export class Ring {
  readonly entries: Entry[] = [];
  private characters = 0;

  constructor(
    private readonly maxEntries: number,
    private readonly maxCharacters: number,
  ) {}

  /** The index of the first entry at or after `position`. */
  indexOf(position: Position): number {
    let [low, high] = [0, this.entries.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (compare(this.entries[middle] as Entry, position) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** The oldest or newest line. */
  edge(end: End): Line | undefined {
    for (let n = 0; n < this.entries.length; n++) {
      const entry = this.entries.at(end === "older" ? n : -1 - n);
      if (entry && isLine(entry)) return entry;
    }
    return undefined;
  }

  /** Merges a batch in any order. It touches only the entries after the batch's oldest, which are few for live lines. */
  add(batch: Entry[]): void {
    const sorted = [...batch].sort(compare);
    if (!sorted[0]) return;
    const tail = this.remove(this.indexOf(sorted[0]));
    for (const entry of tail.concat(sorted).sort(compare)) {
      if (entry.id === this.entries.at(-1)?.id) continue;
      this.entries.push(entry);
      this.characters += lengthOf(entry);
    }
  }

  remove(start = 0, count = Infinity): Entry[] {
    const removed = this.entries.splice(start, count);
    for (const entry of removed) this.characters -= lengthOf(entry);
    return removed;
  }

  /** Removes and returns the entries at one end that exceed the limits. */
  trim(end: End): Entry[] {
    const { entries } = this;
    let [count, characters] = [0, this.characters];
    for (; entries.length - count > this.maxEntries || characters > this.maxCharacters; count++) {
      characters -= lengthOf(entries.at(end === "older" ? count : -1 - count) as Entry);
    }
    return this.remove(end === "older" ? 0 : entries.length - count, count);
  }
}
