// The side pane with one record in full.

import { button, el, paged } from "../../shared/dom";
import * as format from "../../shared/format";
import { get } from "../api";
import { nameOf, serverOf } from "../fleet";
import { sleep } from "../polling";
import type { FullRecord, Line } from "../protocol";
import { href } from "../view";
import { copy, link, loading, NO_HISTORY, problemBox, prose, withAttributes } from "../widgets";
import { cursorOf } from "./ring";

const [FIRST_TEXT_PART, TEXT_PART, FIELD_PART] = [8000, 20_000, 500];
const FIRST_FIELDS = 100;
/** An arrow key that is held down starts no read for the lines that it passes. */
const DEBOUNCE_MS = 120;

/** Shows a long text in parts, because the layout of a megabyte takes seconds. */
function inParts(text: string, first: number): HTMLElement {
  let shown = 0;
  const show = (length: number) => {
    more.before(el("span", "part", text.slice(shown, shown + length)));
    shown += length;
    more.textContent = `Show more (${format.count(shown)} of ${format.plural(text.length, "character")})`;
    if (shown >= text.length) more.remove();
  };
  const more = button("", () => show(TEXT_PART));
  const parts = el("span", "", more);
  show(first);
  return parts;
}

export class RecordPane {
  readonly element = withAttributes(el("div"), {
    id: "record",
    role: "region",
    "aria-label": "Record",
    tabindex: "0",
    hidden: "",
  });
  private request = new AbortController();

  constructor(
    private readonly hasHistory: boolean,
    private readonly onClose: () => void,
  ) {}

  close(): void {
    this.request.abort();
    this.element.hidden = true;
    this.element.replaceChildren();
  }

  async open(line: Line): Promise<void> {
    this.close();
    this.request = new AbortController();
    const { signal } = this.request;
    const [server, at] = [serverOf(line), cursorOf(line)];
    let { text } = line;
    const context = href({ view: "logs", server: [server], line: at });
    const head = el(
      "div",
      "heading",
      link(href({ view: "server", server: [server] }), "name", nameOf(server)),
      el("p", "", format.time(line.time)),
      button("Close", this.onClose),
    );
    const actions = el(
      "div",
      "actions",
      this.hasHistory && link(context, "button", "Show context"),
      this.hasHistory && button("Copy link", () => copy(new URL(context, location.href).href)),
      button("Copy text", () => copy(text)),
    );
    const body = el("pre", "", text, line.is_cut && "…");
    const fields = el(
      "div",
      "",
      this.hasHistory
        ? loading("Reading its fields…")
        : el("p", "empty", ...prose(`Fields and links need a history. ${NO_HISTORY}`)),
    );
    this.element.append(head, actions, body, fields);
    this.element.hidden = false;
    if (!this.hasHistory) return;
    try {
      await sleep(DEBOUNCE_MS);
      const record = await get<FullRecord>("record", { server: line.server, at }, signal);
      if (record.text !== text) body.replaceChildren(inParts(record.text, FIRST_TEXT_PART));
      text = record.text;
      const list = el("dl");
      const field = ([name, value]: [string, string]) =>
        el("div", "", el("dt", "", name.slice(0, FIELD_PART)), el("dd", "", inParts(value, FIELD_PART)));
      fields.replaceChildren(list, paged(list, record.fields, FIRST_FIELDS, field));
    } catch (error) {
      fields.replaceChildren(problemBox(error, () => this.open(line)));
    }
  }
}
