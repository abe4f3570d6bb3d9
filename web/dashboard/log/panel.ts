// The log of a screen: its list, its side pane and its status.

import { button, type Child, el, fill } from "../../shared/dom";
import * as format from "../../shared/format";
import { sortable } from "../clock";
import type { Line, Session } from "../protocol";
import { update } from "../refresh";
import type { Period } from "../requests";
import { amend, currentView, href, including, periodOf, selectionOf, type View } from "../view";
import { coverageNotes, link, NO_ARCHIVE, NO_HISTORY, problemBox, prose, withId } from "../widgets";
import { Feed } from "./feed";
import { type ListHooks, LogList } from "./list";
import { RecordPane } from "./record";
import { cursorOf, isLine, type Marker } from "./ring";
import { leastWrappedHeight, logRow } from "./row";
import { copyEntries, downloadButtons } from "./transfer";

const WRAP_KEY = "mcpp.wrap";

function statusText(feed: Feed, hasHistory: boolean): string {
  const state = feed.isFollowing ? "Following" : "Paused";
  const parts = [
    feed.isLive && state,
    (feed.received > 0 || feed.coverage) &&
      `${format.plural(feed.received, "line")} ${feed.isLive ? "received" : "loaded"}`,
    !hasHistory && "mcpp keeps no earlier lines",
    feed.isLoading && "reading…",
  ];
  return parts.filter(Boolean).join(" · ");
}

function emptyText(feed: Feed, { q, where, level, error }: View, { history }: Session): Child[] {
  if (feed.ring.entries.length > 0 || feed.failure) return [];
  if (feed.isLoading) return ["Reading the logs… A shorter range is faster."];
  const live = feed.isFollowing ? " New lines appear here." : "";
  if (history === "none") return prose(`${NO_HISTORY}${live}`);
  const advice =
    q || error || where?.length || level?.length
      ? "No line in this range matches. Change the search, or choose a longer range."
      : "No lines in this range. Choose a longer one above.";
  return [el("b", "", advice), live, el("br"), ...prose(history === "containers" ? NO_ARCHIVE : "")];
}

function followText({ isLive, isFollowing, waiting }: Feed): string {
  if (!isLive) return "Go to the end";
  return isFollowing ? "Pause" : `Follow${waiting ? ` (${format.count(waiting)} new)` : ""}`;
}

/** A browser may refuse its storage. The choice then lasts for one screen. */
function wrapButton(list: HTMLElement, onChange: () => void): HTMLElement {
  const show = (isWrapped: boolean) => {
    list.classList.toggle("wrapped", isWrapped);
    control.ariaPressed = String(isWrapped);
  };
  const control = button("Wrap", () => {
    show(!list.matches(".wrapped"));
    onChange();
    try {
      localStorage.setItem(WRAP_KEY, String(control.ariaPressed));
    } catch {}
  });

  try {
    show(localStorage.getItem(WRAP_KEY) !== "false");
  } catch {
    show(true);
  }
  return control;
}

/** `onFirstPage` is called once, when the first read has ended. */
export function showLog(
  view: View,
  range: Period,
  session: Session,
  signal: AbortSignal,
  onFirstPage?: (isEmpty: boolean) => void,
): void {
  const hasHistory = session.history !== "none";
  const around = view.line ?? view.at;
  const period = around ? including(range, around) : range;
  const label = view.view === "server" ? "Trouble started at" : "Linked time:";
  const incident: Marker | undefined = view.at
    ? { marker: "incident", id: "!", time: sortable(view.at), text: label }
    : undefined;
  const filter = selectionOf(view);
  const isLive = !period.until && !session.files;
  const feed = new Feed({ filter, period, hasHistory, isLive, around, incident }, signal);
  let pendingCallback = onFirstPage;
  let frame = 0;
  const requestDraw = () => {
    if (!frame) frame = requestAnimationFrame(draw);
  };
  const open = (line: Line) => {
    // The pane takes a part of the list, whose rows then wrap differently.
    if (pane.element.hidden) list.keepInView(line, () => pane.open(line));
    else pane.open(line);
    // Without its range, the URL would imply the one around the line.
    amend({ line: cursorOf(line), ...(!currentView().at && periodOf(currentView())) });
  };
  const close = () => {
    if (pane.element.hidden) list.select(undefined);
    pane.close();
    amend({ line: undefined, ...(view.line && range) });
    list.element.focus();
  };
  const pane = new RecordPane(hasHistory, { q: view.q }, close);
  const hooks: ListHooks = {
    row: (entry) => logRow(entry, view, hasHistory),
    leastHeight: (entry, width) => (list.element.matches(".wrapped") ? leastWrappedHeight(entry, width) : 0),
    onCopy: (event, entries) => copyEntries(event, entries, filter),
    onOpen: (entry, row) => (isLine(entry) ? open(entry) : row?.querySelector("a")?.click()),
    onMove: (entry) => !pane.element.hidden && isLine(entry) && open(entry),
    requestDraw,
  };
  const list = new LogList(feed, hooks, signal);
  const [status, notes, placeholder] = [
    withId("log-status", el("p")),
    withId("log-notes", el("div")),
    withId("log-empty", el("p", "empty")),
  ];
  const follow = withId(
    "follow",
    button("", () => (feed.isFollowing ? list.hold() : list.toEnd())),
  );
  let linked = view.line;
  let isLinkedMissing = false;

  function openLinkedLine(): void {
    const line = feed.ring.entries.filter(isLine).find((entry) => cursorOf(entry) === linked);
    [linked, isLinkedMissing] = [undefined, !line];
    list.select(line);
    if (line) pane.open(line);
    if (document.activeElement === document.body) list.element.focus({ preventScroll: true });
  }

  function draw(): void {
    frame = 0;
    if (signal.aborted) return;
    if (linked && !feed.isLoading && !feed.failure) openLinkedLine();
    if (!feed.isLoading) {
      pendingCallback?.(feed.received === 0);
      pendingCallback = undefined;
    }

    update(
      status,
      statusText(feed, hasHistory),
      feed.skipped > 0 && el("b", "warn", ` · ${format.count(feed.skipped)} skipped`),
    );
    update(follow, followText(feed));
    update(placeholder, ...emptyText(feed, view, session));
    update(
      notes,
      feed.failure && problemBox(feed.failure.error, () => feed.failure?.retry()),
      isLinkedMissing &&
        el("p", "notice", "The linked line is not in this log. Its log may have been rotated or removed."),
      ...(feed.coverage ? coverageNotes(feed.coverage) : []),
    );
    Object.assign(list.element.dataset, {
      received: feed.received,
      skipped: feed.skipped,
      following: feed.isFollowing,
    });
    list.element.setAttribute("aria-busy", String(feed.isLoading));
    list.draw();
  }

  const search =
    view.view === "server" && link(href({ view: "logs", server: view.server, ...period }), "button", "Search");
  const body = el("div", "log-body", list.element, placeholder, pane.element);
  body.onkeydown = ({ key }) => key !== "Escape" || close();
  fill(
    "log-section",
    el(
      "div",
      "heading",
      el("h2", "", "Log"),
      status,
      el(
        "div",
        "actions",
        search,
        hasHistory && downloadButtons({ ...filter, ...period }),
        wrapButton(list.element, requestDraw),
        follow,
      ),
    ),
    notes,
    body,
  );
  const [time = "", id = ""] = around?.split("_") ?? [];
  list.reveal(around ? { time: sortable(time), id } : "end");
  signal.addEventListener("abort", () => pane.close());
  feed.onChange = requestDraw;
  feed.start();
}
