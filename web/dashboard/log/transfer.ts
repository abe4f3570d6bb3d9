// Takes whole records from the page: to the clipboard, and to a file.

import { millis } from "../../shared/data";
import { button, el } from "../../shared/dom";
import * as format from "../../shared/format";
import { offsetAt, wallTime, zone } from "../../shared/zone";
import { problemOf, type Query, request } from "../api";
import type { Line } from "../protocol";
import { copy, link, toast } from "../widgets";
import { cursorOf, type Entry, hasTime, isLine } from "./ring";

const CUT = "… [cut by mcpp]";

/** A record as a download of text has it. */
function toText(entry: Entry): string {
  if (!isLine(entry)) return entry.missing ? `mcpp: ${entry.text}\n` : "";

  const ms = millis(entry.time);
  const time = new Date(wallTime(ms)).toISOString().slice(0, 23).replace("T", " ") + format.utcOffset(offsetAt(ms));
  const columns = [hasTime(entry) && time, entry.server, entry.level].filter(Boolean);
  return `${columns.join(" ")} ${entry.text}${entry.is_cut ? CUT : ""}\n`;
}

async function readWhole(lines: Line[], selection: Query): Promise<string> {
  const cursors = lines.map(cursorOf);
  const response = await request(
    "download",
    { ...selection, zone, since: lines[0]?.time, until: lines.at(-1)?.time, first: cursors[0], last: cursors.at(-1) },
    {},
  );
  if (Number(response.headers.get("mcpp-records")) < lines.length) throw "the history lacks some of them";
  return response.text();
}

/** Copies the entries at once, and again when mcpp has sent the rest of those that the list has cut. */
export async function copyEntries(event: ClipboardEvent, entries: Entry[], selection: Query): Promise<void> {
  const lines = entries.filter(isLine);
  const done = `Copied ${format.plural(lines.length, "record")}`;
  event.preventDefault();
  event.clipboardData?.setData("text/plain", entries.map(toText).join(""));
  if (!lines.some((line) => line.is_cut)) return toast(done);

  toast("Reading the long records…");
  try {
    await copy(await readWhole(lines, selection), done);
  } catch (error) {
    toast(`${done}, but the long ones are cut: ${problemOf(error).error}`);
  }
}

/** The page takes the file itself, because a browser shows nobody why a link's download has failed. */
async function download(query: Query): Promise<void> {
  toast("The download starts when mcpp has read the range");
  try {
    const response = await request("download", query, {});
    const [, name = ""] = /filename=(\S+)/.exec(response.headers.get("content-disposition") ?? "") ?? [];
    const file = URL.createObjectURL(await response.blob());
    Object.assign(link(file, ""), { download: name }).click();
    setTimeout(() => URL.revokeObjectURL(file), format.MINUTE);
  } catch (error) {
    const { error: reason, help } = problemOf(error);
    toast(`The download has failed: ${reason}${help ? `; ${help}` : ""}`);
  }
}

export function downloadButtons(selection: Query): HTMLElement {
  const buttons = ["Text", "NDJSON"].map((name) => {
    const control = button(name, () => download({ ...selection, zone, format: name.toLowerCase() }));
    return Object.assign(control, { ariaLabel: `Download ${name}` });
  });
  return el("span", "actions", el("span", "faint", "Download"), ...buttons);
}
