// The time of mcpp's machine. The browser's clock may be wrong, so it only measures intervals.

import { millis } from "../shared/data";
import * as format from "../shared/format";
import type { Time } from "./protocol";

let offset = 0;
/** The offset of mcpp's time zone. */
let zoneMs = 0;
/** The end of the files that the page shows, which stands for the present. */
let endOfFiles: number | undefined;

export function setClock(time: Time, utcOffset: number): void {
  zoneMs = utcOffset * format.MINUTE;
  offset = millis(time) - Date.now();
}

export function stopClock(time?: Time): void {
  endOfFiles = time ? millis(time) : undefined;
}

export const realNow = () => Date.now() + offset;
export const now = () => endOfFiles ?? realNow();
export const iso = (ms: number) => new Date(ms).toISOString().replace(".000", "");

/** Pads a time in UTC to nine digits, so that it sorts among the times of lines. */
export const sortable = (time: string): Time =>
  time.replace(/(?:\.(\d+))?Z$/, (_, digits = "") => `.${digits.padEnd(9, "0")}Z`);

/** `03:05:12`, with the date unless it is today. */
export const clockTime = (time: Time, seconds = true) =>
  format.time(time, { from: realNow(), to: realNow() + 1 }, seconds);

/** Like `clockTime`, with milliseconds. */
export const lineTime = (time: Time) => clockTime(time).replace(/:\d\d:\d\d/, `$&${time.slice(19, 23)}`);

/** Shows the UTC times in a message of mcpp in the browser's zone. Log text keeps its times. */
export const withLocalTimes = (text: string, seconds = false) =>
  text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => (Number.isNaN(millis(time)) ? time : clockTime(time, seconds)));

/** The instant of a time in mcpp's zone. Without a date, it is in the last day. */
function instantOf(date: string | undefined, time: string): number {
  const ms = Date.parse(`${date ?? iso(now() + zoneMs).slice(0, 11)}${time}Z`) - zoneMs;
  return !date && ms > now() + format.MINUTE ? ms - format.DAY : ms;
}

/** A finding has the words of `mcpp status`, whose times of day are in mcpp's zone. */
export function findingText(text: string): string {
  const inUtc = text.replace(/\b(since|at) ([\d-]+T)?(\d\d:\d\d)(?!:?\d)/g, (all, word, date, time) => {
    const ms = instantOf(date, time);
    return Number.isNaN(ms) ? all : `${word} ${iso(ms)}`;
  });
  return withLocalTimes(inUtc);
}

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));
