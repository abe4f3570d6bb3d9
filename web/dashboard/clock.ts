// The time of mcpp's machine. The browser's clock may be wrong, so it only measures intervals.

import { millis } from "../shared/data";
import * as format from "../shared/format";
import type { Time } from "./protocol";

let offset = 0;
/** mcpp's time zone, if the browser has another. */
let otherZone = "";

export function setClock(time: Time, utcOffset: number): void {
  const hours = utcOffset ? `${utcOffset > 0 ? "+" : ""}${utcOffset / 60}` : "";
  otherZone = utcOffset === -new Date().getTimezoneOffset() ? "" : ` UTC${hours}`;
  offset = millis(time) - Date.now();
}

export const now = () => Date.now() + offset;
export const iso = (ms: number) => new Date(ms).toISOString().replace(".000", "");

/** Pads a time in UTC to nine digits, so that it sorts among the times of lines. */
export const sortable = (time: string): Time =>
  time.replace(/(?:\.(\d+))?Z$/, (_, digits = "") => `.${digits.padEnd(9, "0")}Z`);

/** `03:05:12`, with the date unless it is today. */
export const clockTime = (time: Time, seconds = true) => format.time(time, { from: now(), to: now() + 1 }, seconds);

/** Shows the UTC times in a message of mcpp in the browser's zone. Log text keeps its times. */
export const withLocalTimes = (text: string, seconds = false) =>
  text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => (Number.isNaN(millis(time)) ? time : clockTime(time, seconds)));

/** A finding has the words of `mcpp status`, whose times of day are in mcpp's zone. */
export const findingText = (text: string) =>
  withLocalTimes(text.replace(/\b(since|at) ([\d-]+T)?\d\d:\d\d(?!:?\d)/g, `$&${otherZone}`));
