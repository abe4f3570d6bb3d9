// The geometry of a virtual list whose rows have any height.
//
// * Only the rows near the viewport exist, and the browser lays them out. Spacers stand for the others.
// * An *anchor* is a row with its place in the viewport. Each frame draws around one, and keeps it in its place.
// * The upper spacer absorbs the difference between real and assumed heights, because setting `scrollTop` would end a
//   smooth scroll.

import { el } from "../../shared/dom";
import { arrange } from "../refresh";

export interface Anchor {
  index: number;
  /** From the top of the viewport to the top of the row, in pixels. */
  offset: number;
}

export class Viewport {
  readonly rows = el("div");
  private readonly canvas = el("div", "canvas", this.rows);
  readonly element = el("div", "", this.canvas);
  /** The index of the first row that exists. */
  start = 0;
  private above = 0;

  /** The height of a row with one line. */
  get rowHeight(): number {
    return parseFloat(getComputedStyle(this.element).getPropertyValue("--row"));
  }

  get isAtEnd(): boolean {
    const { scrollHeight, scrollTop, clientHeight } = this.element;
    return scrollHeight - scrollTop - clientHeight < 2;
  }

  /** The row at a distance from the top of the viewport. In a spacer, that is an estimate. */
  anchorAt(distance: number): Anchor {
    const { start, above } = this;
    const top = Math.max(0, this.element.scrollTop);
    const rows = [...this.rows.children] as HTMLElement[];
    const y = top + distance - above;
    if (y < -this.element.clientHeight) return { index: Math.floor((start * (top + distance)) / above), offset: 0 };

    const at = rows.findIndex((row) => row.offsetTop + row.offsetHeight > y);
    const row = rows[at];
    if (row) return { index: start + at, offset: above + row.offsetTop - top };

    const beyond = y - this.rows.offsetHeight;
    const skipped = beyond > this.element.clientHeight ? Math.floor(beyond / this.rowHeight) : 0;
    return { index: start + rows.length + skipped, offset: skipped ? 0 : distance - beyond };
  }

  /** Shows `rows`, which start at `start` among `total`. The anchor's index may be that after the last row. */
  draw(rows: HTMLElement[], start: number, total: number, anchor: Anchor): void {
    const { element, rowHeight } = this;
    const { scrollTop } = element;
    arrange(this.rows, rows);
    const height = this.rows.offsetHeight;
    const hidden = (rows[anchor.index - start]?.offsetTop ?? height) - anchor.offset;

    const assumed = start * rowHeight;
    const fitting = scrollTop - hidden;
    const isFitting = anchor.index < total && fitting >= assumed * 0.8 && fitting <= assumed * 3;
    this.above = isFitting ? fitting : assumed;
    this.start = start;
    this.rows.style.top = `${this.above}px`;
    this.canvas.style.height = `${this.above + height + (total - start - rows.length) * rowHeight}px`;
    if (Math.abs(element.scrollTop - this.above - hidden) >= 1) element.scrollTop = this.above + hidden;
  }
}
