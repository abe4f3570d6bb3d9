// A virtual list over a feed's ring. Only the rows near the viewport exist, and each keeps its element while it does.

import { hasSelection } from "../refresh";
import { withAttributes } from "../widgets";
import type { Feed } from "./feed";
import type { Entry, Position } from "./ring";
import { type Anchor, Viewport } from "./viewport";

/** Rows also exist this far outside the viewport, unless the list follows the log. */
const SPARE_PIXELS = 300;
/** The next page loads when the viewport is this near to an end. */
const PREFETCH_ROWS = 40;
/** A selection keeps this many rows that have left the viewport. */
const MAX_SELECTED_ROWS = 1000;
/** The share of the viewport above a revealed row. A cause more often precedes the trouble than follows it. */
const LEAD = 0.6;

export interface ListHooks {
  row(entry: Entry): HTMLElement;
  /** At most the height of its row in a list of this width. */
  leastHeight(entry: Entry, width: number): number;
  onCopy(event: ClipboardEvent, entries: Entry[]): void;
  onOpen(entry: Entry, row?: HTMLElement): void;
  onMove(entry: Entry): void;
  requestDraw(): void;
}

/** The part of an element's text that is in a range. */
function selectedText(range: Range, element: Element): string {
  if (!range.intersectsNode(element)) return "";
  const part = range.cloneRange();
  if (!element.contains(range.startContainer)) part.setStart(element, 0);
  if (!element.contains(range.endContainer)) part.setEnd(element, element.childNodes.length);
  return part.toString();
}

export class LogList {
  private readonly viewport = new Viewport();
  readonly element = withAttributes(this.viewport.element, {
    id: "log",
    role: "grid",
    tabindex: "0",
    "aria-label": "Log. Arrow keys select a line, Enter opens it, and End moves to the latest.",
  });
  private elements = new Map<Entry, HTMLElement>();
  private selected?: Entry;
  /** The ends of a selection of text whose first row has left the list. A click without Shift ends it. */
  private distantSelection?: { anchor: Entry; focus: Entry };
  /** The place that stays in view until the reader scrolls, also if the list's size changes. */
  private target?: Position | "end";
  private scrollTop = 0;

  constructor(
    private readonly feed: Feed,
    private readonly hooks: ListHooks,
    signal: AbortSignal,
  ) {
    const { element } = this;
    element.onscroll = () => this.onScroll();
    element.onkeydown = (event) => this.onKey(event);
    // In a flood, a row would leave between the press and the release of the button.
    this.viewport.rows.onmousedown = () => this.hold();
    this.viewport.rows.onclick = ({ target }) => {
      const entry = this.entryOf(target as Node);
      if (!entry || hasSelection(element) || this.distantSelection) return;
      this.select(entry);
      hooks.onOpen(entry);
    };
    element.addEventListener("wheel", ({ deltaY }) => deltaY < 0 && element.scrollTop > 0 && this.hold(), {
      passive: true,
    });
    document.addEventListener("selectionchange", () => hasSelection(element) && this.hold(), { signal });
    document.addEventListener("mousedown", (event) => this.onPress(event), { signal });
    document.addEventListener("copy", (event) => this.onCopy(event), { signal });
    const sizes = new ResizeObserver(hooks.requestDraw);
    sizes.observe(element);
    signal.addEventListener("abort", () => sizes.disconnect());
  }

  reveal(target: Position | "end"): void {
    this.target = target;
  }

  /** Keeps a row in its place while the list's size changes, or else in view. */
  keepInView(entry: Entry, resize: () => void): void {
    const { element } = this;
    const top = (this.elements.get(entry) ?? element).getBoundingClientRect().top - element.getBoundingClientRect().top;
    resize();
    this.draw({
      index: this.feed.ring.indexOf(entry),
      offset: Math.min(top, element.clientHeight - this.viewport.rowHeight),
    });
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
    this.distantSelection = undefined;
    [this.selected, this.target] = [undefined, "end"];
    this.feed.follow();
  }

  draw(anchor?: Anchor): void {
    const { element, feed } = this;
    this.onScroll();
    const wanted = anchor ?? this.wantedAnchor();
    const spare = feed.isFollowing ? 0 : SPARE_PIXELS;
    // Near an end of the list, the anchor cannot have its place, and the rows on its other side fill the viewport.
    const start = this.indexAfter(wanted.index, -1, Math.max(wanted.offset, element.clientHeight) + spare);
    const end = this.indexAfter(wanted.index, 1, element.clientHeight - Math.min(0, wanted.offset) + spare);

    this.drawRows(start, end, wanted);
    this.scrollTop = element.scrollTop;
    if (start < PREFETCH_ROWS && !feed.isFollowing) feed.extend("older");
    if (end > feed.ring.entries.length - PREFETCH_ROWS) feed.extend("newer");
  }

  private entryOf(node?: Node | null): Entry | undefined {
    return [...this.elements].find(([, row]) => row.contains(node ?? null))?.[0];
  }

  private wantedAnchor(): Anchor {
    const { element, feed, target, viewport } = this;
    const { length } = feed.ring.entries;
    if (feed.isFollowing || target === "end") return { index: length, offset: element.clientHeight };
    if (target) return { index: feed.ring.indexOf(target), offset: Math.round(LEAD * element.clientHeight) };

    // The ring may have changed since the last frame.
    const { index, offset } = viewport.anchorAt(0);
    const at = Math.max(0, Math.min(this.elements.size - 1, index - viewport.start));
    const entry = [...this.elements.keys()][at];
    const shift = entry ? feed.ring.indexOf(entry) - viewport.start - at : 0;
    return { index: Math.max(0, Math.min(length, index + shift)), offset };
  }

  /** The boundary between rows that is at least `pixels` away from the one at `index`. */
  private indexAfter(index: number, direction: 1 | -1, pixels: number): number {
    const { rowHeight } = this.viewport;
    const { clientWidth } = this.element;
    let at = index;
    for (let covered = 0; covered < pixels; at += direction) {
      const entry = this.feed.ring.entries[direction > 0 ? at : at - 1];
      if (!entry) break;
      covered += Math.max(rowHeight, this.hooks.leastHeight(entry, clientWidth));
    }
    return at;
  }

  private drawRows(from: number, to: number, anchor: Anchor): void {
    const { element } = this;
    const { ring } = this.feed;
    let start = from;
    let end = to;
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
    const remaining = new Map(shown);
    if (hasSelection(element)) this.keepSelection(remaining);
    this.elements = remaining;
    this.viewport.draw([...this.elements.values()], start, ring.entries.length, anchor);
    element.setAttribute("aria-rowcount", String(ring.entries.length));
    const active = this.selected && this.elements.get(this.selected);
    if (active) element.setAttribute("aria-activedescendant", active.id);
    else element.removeAttribute("aria-activedescendant");
  }

  private onPress({ shiftKey, button, target }: MouseEvent): void {
    // The list itself is the target on its scroll bar.
    if (!shiftKey && button === 0 && target !== this.element) this.distantSelection = undefined;
  }

  /** Remembers a selection that starts outside the rows that remain. */
  private keepSelection(remaining: Map<Entry, HTMLElement>): void {
    const anchor = this.entryOf(getSelection()?.anchorNode);
    const focus = this.entryOf(getSelection()?.focusNode);
    if (anchor && focus && !(remaining.has(anchor) && remaining.has(focus)))
      this.distantSelection ??= { anchor, focus };
  }

  /** Copies whole records, unless only a part of one row is selected. */
  private onCopy(event: ClipboardEvent): void {
    const { ring } = this.feed;
    const selection = getSelection();
    if (document.activeElement?.matches("input, textarea") || !selection?.rangeCount) return;

    const range = selection.getRangeAt(0);
    const rows = [...this.elements].filter(([, row]) => selectedText(range, row));
    const [, first] = rows[0] ?? [];
    const message = first?.querySelector(".words");
    const isPart = rows.length === 1 && !(message && selectedText(range, message) === message.textContent);
    const distant = this.distantSelection;
    const ends = distant
      ? [distant.anchor, this.entryOf(selection.focusNode) ?? distant.focus]
      : rows.map(([entry]) => entry);
    const places = ends.map((entry) => ring.indexOf(entry));

    if (range.startContainer === this.element && range.endContainer === this.element && !range.collapsed) {
      this.hooks.onCopy(event, ring.entries);
    } else if (distant || (first && !isPart)) {
      this.hooks.onCopy(event, ring.entries.slice(Math.min(...places), Math.max(...places) + 1));
    } else if (range.collapsed && this.selected && document.activeElement === this.element) {
      this.hooks.onCopy(event, [this.selected]);
    }
  }

  /** Pauses when the reader scrolls up, and follows again at the end. */
  private onScroll(): void {
    const { element, feed } = this;
    const distance = element.scrollTop - this.scrollTop;
    if (distance === 0) return;
    this.scrollTop = element.scrollTop;
    const { isAtEnd } = this.viewport;
    // A list that grows taller moves up, but stays at its end.
    if (!isAtEnd || distance > 0) this.hold();
    if (isAtEnd && distance > 0 && !feed.has.newer && !this.selected && !hasSelection(element)) feed.follow();
    this.hooks.requestDraw();
  }

  private onKey(event: KeyboardEvent): void {
    if (event.key === "a" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      getSelection()?.selectAllChildren(this.element);
    }
    if (event.altKey || event.metaKey) return;

    const { viewport, element } = this;
    const page = Math.max(1, viewport.anchorAt(element.clientHeight).index - viewport.anchorAt(0).index - 1);
    const step = { ArrowUp: -1, ArrowDown: 1, PageUp: -page, PageDown: page, Home: -Infinity }[event.key];
    if (step !== undefined) this.move(step);
    else if (event.key === "End") this.toEnd();
    else if (event.key === "Enter" && this.selected) this.hooks.onOpen(this.selected, this.elements.get(this.selected));
    else return;
    event.preventDefault();
  }

  private move(step: number): void {
    this.draw();
    const { element, selected, target, viewport } = this;
    const { ring } = this.feed;
    const edge = step < 0 ? viewport.anchorAt(element.clientHeight).index : viewport.anchorAt(0).index - 1;
    const origin = selected && this.elements.has(selected) ? selected : target;
    const from = origin && origin !== "end" ? ring.indexOf(origin) : edge;
    const at = Math.max(0, Math.min(ring.entries.length - 1, from + step));
    const entry = ring.entries[at];
    if (!entry) return;
    this.hold();
    this.select(entry);
    if (!this.elements.has(entry)) this.draw({ index: at, offset: 0 });
    this.elements.get(entry)?.scrollIntoView({ block: "nearest" });
    this.hooks.onMove(entry);
  }
}
