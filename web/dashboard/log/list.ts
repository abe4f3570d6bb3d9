// A virtual list over a feed's ring. Only the rows near the viewport exist, and each keeps its element while it does.

import { el } from "../../shared/dom";
import { arrange, hasSelection } from "../refresh";
import { withAttributes } from "../widgets";
import type { Feed } from "./feed";
import type { Entry, Position } from "./ring";

const SPARE_ROWS = 10;
/** The next page loads when the viewport is this near to an end. */
const PREFETCH_ROWS = 40;
/** A selection keeps this many rows that have left the viewport. */
const MAX_SELECTED_ROWS = 1000;
/** The share of the viewport above a revealed row. A cause more often precedes the trouble than follows it. */
const LEAD = 0.6;

export interface ListHooks {
  row(entry: Entry): HTMLElement;
  onOpen(entry: Entry, row?: HTMLElement): void;
  onMove(entry: Entry): void;
  requestDraw(): void;
}

export class LogList {
  private readonly rows = el("div");
  private readonly canvas = el("div", "canvas", this.rows);
  readonly element = withAttributes(el("div", "", this.canvas), {
    id: "log",
    role: "grid",
    tabindex: "0",
    "aria-label": "Log. Arrow keys select a line, Enter opens it, and End moves to the latest.",
  });
  private elements = new Map<Entry, HTMLElement>();
  private selected?: Entry;
  /** The first visible entry and its offset in the last frame. It stays in place when the ring changes. */
  private anchor?: { entry: Entry; offset: number };
  /** The place that stays in view until the reader scrolls, also if the list's size changes. */
  private target?: Position | "end";
  private scrollTop = 0;
  private rowHeight = 1;

  constructor(
    private readonly feed: Feed,
    private readonly hooks: ListHooks,
    signal: AbortSignal,
  ) {
    const { element } = this;
    element.onscroll = () => this.onScroll();
    element.onkeydown = (event) => this.onKey(event);
    // In a flood, a row would leave between the press and the release of the button.
    this.rows.onmousedown = () => this.hold();
    this.rows.onclick = ({ target }) => {
      const [entry] = [...this.elements].find(([, row]) => row.contains(target as Node)) ?? [];
      if (!entry || hasSelection(element)) return;
      this.select(entry);
      hooks.onOpen(entry);
    };
    element.addEventListener("wheel", ({ deltaY }) => deltaY < 0 && element.scrollTop > 0 && this.hold(), {
      passive: true,
    });
    document.addEventListener("selectionchange", () => hasSelection(element) && this.hold(), { signal });
    const sizes = new ResizeObserver(hooks.requestDraw);
    sizes.observe(element);
    signal.addEventListener("abort", () => sizes.disconnect());
  }

  reveal(target: Position | "end"): void {
    this.target = target;
  }

  select(entry?: Entry): void {
    this.selected = entry;
    if (entry) this.feed.pause();
    this.hooks.requestDraw();
  }

  hold(): void {
    this.target = undefined;
    this.feed.pause();
  }

  toEnd(): void {
    if (hasSelection(this.element)) getSelection()?.removeAllRanges();
    [this.selected, this.target] = [undefined, "end"];
    this.feed.follow();
  }

  draw(): void {
    const { element, feed } = this;
    const { entries } = feed.ring;
    this.onScroll();
    this.rowHeight = parseFloat(getComputedStyle(element).getPropertyValue("--row"));
    const top = this.wantedTop();
    this.canvas.style.height = `${entries.length * this.rowHeight}px`;
    // An assignment would end a smooth scroll.
    if (top !== element.scrollTop) element.scrollTop = top;
    this.scrollTop = element.scrollTop;
    const first = Math.max(0, Math.floor(this.scrollTop / this.rowHeight));
    const last = first + Math.ceil(element.clientHeight / this.rowHeight);
    this.anchor = entries[first] && { entry: entries[first], offset: first * this.rowHeight };
    this.drawRows(Math.max(0, first - SPARE_ROWS), last + SPARE_ROWS);
    if (first < PREFETCH_ROWS && !feed.isFollowing) feed.extend("older");
    if (last > entries.length - PREFETCH_ROWS) feed.extend("newer");
  }

  private wantedTop(): number {
    const { element, feed, target, anchor, rowHeight } = this;
    if (feed.isFollowing || target === "end") return feed.ring.entries.length * rowHeight;
    if (target) return (feed.ring.indexOf(target) - Math.floor((LEAD * element.clientHeight) / rowHeight)) * rowHeight;
    return element.scrollTop + (anchor ? feed.ring.indexOf(anchor.entry) * rowHeight - anchor.offset : 0);
  }

  private drawRows(from: number, to: number): void {
    const {
      element,
      feed: { ring },
    } = this;
    let [start, end] = [from, to];
    const [oldest] = this.elements.keys();
    if (oldest && hasSelection(element)) {
      start = Math.max(from - MAX_SELECTED_ROWS, Math.min(from, ring.indexOf(oldest)));
      end = Math.min(to + MAX_SELECTED_ROWS, Math.max(to, ring.indexOf(oldest) + this.elements.size));
    }
    const shown = ring.entries.slice(start, end).map((entry, at): [Entry, HTMLElement] => {
      const row = this.elements.get(entry) ?? this.hooks.row(entry);
      return [
        entry,
        withAttributes(row, {
          "aria-rowindex": String(start + at + 1),
          "aria-selected": String(entry === this.selected),
        }),
      ];
    });
    this.elements = new Map(shown);
    arrange(this.rows, [...this.elements.values()]);
    this.rows.style.top = `${start * this.rowHeight}px`;
    element.setAttribute("aria-rowcount", String(ring.entries.length));
    const active = this.selected && this.elements.get(this.selected);
    if (active) element.setAttribute("aria-activedescendant", active.id);
    else element.removeAttribute("aria-activedescendant");
  }

  /** Pauses when the reader scrolls up, and follows again at the end. */
  private onScroll(): void {
    const { element, feed } = this;
    const distance = element.scrollTop - this.scrollTop;
    if (distance === 0) return;
    this.scrollTop = element.scrollTop;
    const isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 2;
    // A list that grows taller moves up, but stays at its end.
    if (!isAtEnd || distance > 0) this.hold();
    if (isAtEnd && distance > 0 && !feed.has.newer && !this.selected && !hasSelection(element)) feed.follow();
    this.hooks.requestDraw();
  }

  private onKey(event: KeyboardEvent): void {
    if (event.altKey || event.metaKey) return;
    const page = Math.floor(this.element.clientHeight / this.rowHeight) - 1;
    const step = { ArrowUp: -1, ArrowDown: 1, PageUp: -page, PageDown: page, Home: -Infinity }[event.key];
    if (step !== undefined) this.move(step);
    else if (event.key === "End") this.toEnd();
    else if (event.key === "Enter" && this.selected) this.hooks.onOpen(this.selected, this.elements.get(this.selected));
    else return;
    event.preventDefault();
  }

  private move(step: number): void {
    this.draw();
    const {
      element,
      selected,
      target,
      rowHeight,
      feed: { ring },
    } = this;
    const edge =
      step < 0
        ? Math.floor((element.scrollTop + element.clientHeight) / rowHeight)
        : Math.ceil(element.scrollTop / rowHeight) - 1;
    const origin = selected && this.elements.has(selected) ? selected : target;
    const from = origin && origin !== "end" ? ring.indexOf(origin) : edge;
    const at = Math.max(0, Math.min(ring.entries.length - 1, from + step));
    const entry = ring.entries[at];
    if (!entry) return;
    this.hold();
    this.select(entry);
    element.scrollTop = Math.min(
      at * rowHeight,
      Math.max(element.scrollTop, (at + 1) * rowHeight - element.clientHeight),
    );
    this.hooks.onMove(entry);
  }
}
