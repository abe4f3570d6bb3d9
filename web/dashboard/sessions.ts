// A server's sessions in the range, and the calls of one.

import { button, byId, el, empty, fill, heading, table } from "../shared/dom";
import * as format from "../shared/format";
import { zone } from "../shared/zone";
import { get, hasStatus } from "./api";
import { clockTime } from "./clock";
import { poll } from "./polling";
import type { SessionList, SessionSummary, SessionText } from "./protocol";
import { update } from "./refresh";
import { go, href, periodOf, scopeOf, type View } from "./view";
import { coverageNotes, link, loading, preformatted } from "./widgets";

const FIRST_ROWS = 10;
const INFERRED = "* is inferred: the calls of one client, user and address, until a pause of 30 minutes.";

export function showSession(view: View, signal: AbortSignal): void {
  const { session: id } = view;
  if (!id) return;
  const body = el("div", "", loading("Reading the session…"));
  const title = heading("Session", "Its calls in the range. Under a failed call stand the server's lines.");
  title.append(button("Close", () => go({ session: undefined })));
  fill("session", title, body);
  byId("session").scrollIntoView({ block: "nearest" });
  poll(body, signal, async () => {
    const query = { ...scopeOf(view), ...periodOf(view), id, zone };
    const found = await get<SessionText>("sessions", query, signal).catch((error) => {
      if (!hasStatus(error, 404)) throw error;
      return undefined;
    });
    if (found) body.replaceChildren(...coverageNotes(found.coverage), preformatted(found.text));
    else body.replaceChildren(empty("This range has no such session. Choose a longer one above."));
    return undefined;
  });
}

function cells(row: SessionSummary, view: View) {
  return [
    link(href({ ...view, session: row.id }), "", row.id.slice(0, row.shown_digits)),
    row.client ?? format.UNKNOWN,
    row.user ?? format.UNKNOWN,
    `${clockTime(row.start)} – ${clockTime(row.end)}${row.is_inferred ? " *" : ""}`,
    format.count(row.calls),
    el("span", row.failed ? "bad" : "faint", format.count(row.failed)),
    format.count(row.repeats),
    format.bytes(row.response_bytes),
  ];
}

/** Returns the function that reads the list, or reads it again. */
export function prepareSessions(view: View, signal: AbortSignal): () => void {
  let [failed, isWhole] = [false, false];
  let request = new AbortController();
  signal.addEventListener("abort", () => request.abort());

  function draw(list: SessionList): void {
    const rows = [...list.rows].reverse().slice(0, isWhole ? undefined : FIRST_ROWS);
    const notes = [
      list.total > rows.length && `The latest ${rows.length} of ${format.count(list.total)}.`,
      rows.some((row) => row.is_inferred) && INFERRED,
    ];
    const title = heading("Sessions", notes.filter(Boolean).join(" "));
    const toggle = button("With failures", () => {
      failed = !failed;
      read();
    });
    title.append(Object.assign(toggle, { ariaPressed: String(failed) }));
    const more = button("Show more", () => {
      isWhole = true;
      draw(list);
    });

    const titles = ["Session", "Client", "User", "When", "Calls", "Failed", "Repeats", "Results"];
    const classes = titles.map((_, at) => (at < 4 ? "" : "number"));
    const body = rows.map((row) => cells(row, view));
    const content = body.length > 0 ? table("Sessions", titles, classes, body) : empty("The range has none.");
    const gaps = [...coverageNotes(list.coverage), ...list.notes.map((note) => el("p", "notice", note))];
    update(byId("sessions"), title, ...gaps, content, list.rows.length > rows.length && more);
  }

  function read(): void {
    request.abort();
    request = new AbortController();
    const own = request.signal;
    poll(byId("sessions"), own, async () => {
      draw(await get<SessionList>("sessions", { ...scopeOf(view), ...periodOf(view), failed }, own));
      return undefined;
    });
  }
  return read;
}
