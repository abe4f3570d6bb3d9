// Log text as elements: with its matches marked, and in parts if it is long.

import { button, el } from "../../shared/dom";
import * as format from "../../shared/format";

type Marks = [start: number, end: number][];

const PART_LENGTH = 20_000;

/** The text from `from` to `to`, with its marks. */
export function marked(text: string, marks: Marks = [], from = 0, to = text.length): (string | HTMLElement)[] {
  const parts: (string | HTMLElement)[] = [];
  let done = from;
  for (const [start, end] of marks.filter(([start, end]) => end > from && start < to)) {
    parts.push(text.slice(done, start), el("mark", "", text.slice(Math.max(done, start), Math.min(end, to))));
    done = end;
  }
  return [...parts, text.slice(done, to)];
}

/** Shows a long text in parts, because the layout of a megabyte takes seconds. */
export function inParts(text: string, first: number, marks?: Marks): HTMLElement {
  let shown = 0;
  const show = (length: number) => {
    more.before(el("span", "part", ...marked(text, marks, shown, shown + length)));
    shown += length;
    more.textContent = `Show more (${format.count(shown)} of ${format.plural(text.length, "character")})`;
    if (shown >= text.length) more.remove();
  };
  const more = button("", () => show(PART_LENGTH));
  const parts = el("span", "", more);
  show(first);
  return parts;
}
