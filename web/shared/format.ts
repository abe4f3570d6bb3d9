// Counts, durations and times as people read them. The rules are those of src/base/text/human/quantities.rs.

import { type Change, millis, type Range, type Subject } from "./data";
import { shortName } from "./names";
import { instant, instants, offsetAt, wallTime } from "./zone";

export const [SECOND, MINUTE, HOUR, DAY] = [1e3, 60e3, 3600e3, 86400e3];
export const UNKNOWN = "–";

const grouped = new Intl.NumberFormat("en-US");
const short = (value: number) => String(Number(value.toFixed(value >= 9.95 ? 0 : 1)));

export const count = (value?: number) => (value === undefined ? UNKNOWN : grouped.format(value));
export const plural = (value: number, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
export function subject({ server, tool, tools }: Subject): string {
  const name = tools ? `${tools.length} tools` : tool;
  return shortName(server) + (name === undefined ? "" : `/${name}`);
}

export function bytes(size?: number): string {
  if (size === undefined) return UNKNOWN;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, size)) / 10));
  return `${short(size / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function percent(share?: number): string {
  if (share === undefined) return UNKNOWN;
  return share > 0 && share < 0.0005 ? "<0.1%" : `${short(share * 100)}%`;
}

export function duration(ms?: number): string {
  if (ms === undefined) return UNKNOWN;
  if (ms > 0 && ms < 1) return `${short(ms * 1000)} µs`;
  if (ms < 999.5) return `${short(ms)} ms`;
  if (ms < 100 * SECOND) return `${short(ms / SECOND)} s`;
  return ms < 100 * MINUTE ? `${short(ms / MINUTE)} min` : `${short(ms / HOUR)} h`;
}

/** A length of time in its largest unit: `4 minutes`. */
export function span(ms: number): string {
  if (ms >= 2 * DAY) return plural(Math.round(ms / DAY), "day");
  if (ms >= 2 * HOUR) return plural(Math.round(ms / HOUR), "hour");
  return ms >= MINUTE ? plural(Math.round(ms / MINUTE), "minute") : plural(Math.round(ms / SECOND), "second");
}

/** `+02:00`. */
export const utcOffset = (ms: number) => `${ms < 0 ? "-" : "+"}${new Date(Math.abs(ms)).toISOString().slice(11, 16)}`;

/** `2026-03-10 03:05:12`, in the page's zone. A time that a clock change repeats ends with its offset. */
export function dateTime(ms: number, seconds = true): string {
  const offset = offsetAt(ms);
  const text = new Date(ms + offset)
    .toISOString()
    .slice(0, seconds ? 19 : 16)
    .replace("T", " ");
  if (instants(ms + offset).length < 2) return text;
  return text + utcOffset(offset);
}

/** Like `dateTime`, without zero seconds. */
export const boundary = (ms: number) => dateTime(ms, ms % MINUTE !== 0);
const sameDay = (a: number, b: number) => Math.floor(wallTime(a) / DAY) === Math.floor(wallTime(b) / DAY);

/** `03:05:12`, with the date unless all of `period` is on that day. */
export function time(timestamp: string, period?: Range, seconds = true): string {
  const ms = millis(timestamp);
  return dateTime(ms, seconds).slice(period && sameDay(period.from, ms) && sameDay(period.to - 1, ms) ? 11 : 0);
}

/** `2026-03-10 02:00 – 04:00`. */
export const range = ({ from, to }: Range) => `${boundary(from)} – ${boundary(to).slice(sameDay(from, to) ? 11 : 0)}`;

/** Reads `2026-03-10 03:05`, or `03:05:12.345` on the day of `previous`, with an optional offset. An empty field is `fallback`. */
export function parseTime(text: string, previous: number, fallback: number): number {
  if (text.trim() === "") return fallback;
  const [, date, hour, rest, offset] =
    /^(\d{4}-\d\d-\d\d)?[ T]?(?:(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?))?(Z|[+-]\d\d:\d\d)?$/.exec(text.trim()) ?? [];
  if ((!date && !hour) || (!date && Number.isNaN(previous))) return NaN;

  const day = date ?? dateTime(previous).slice(0, 10);
  // `Date` reads February 30 as a day in March.
  if (new Date(`${day}T00:00Z`).getUTCDate() !== Number(day.slice(8))) return NaN;
  const ms = Date.parse(`${day}T${(hour ?? "0").padStart(2, "0")}${rest ?? ":00"}${offset ?? "Z"}`);
  return offset || Number.isNaN(ms) ? ms : instant(ms);
}

/** `1.8 → 1.9`: the tags alone if the images differ only in them. Empty if an image is unknown or unchanged. */
export function imageChange({ image, image_before }: Change): string {
  if (!image || !image_before || image === image_before) return "";
  const name = /^[^@]*:(?=[^/]*$)/.exec(image)?.[0] ?? "";
  const cut = image_before.startsWith(name) ? name.length : 0;
  return `${image_before.slice(cut)} → ${image.slice(cut)}`;
}
