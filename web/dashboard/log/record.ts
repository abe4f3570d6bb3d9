// The side pane with one record in full.

import { button, el } from "../../shared/dom";
import * as format from "../../shared/format";
import { get, problemOf, type Query } from "../api";
import { sleep } from "../clock";
import { nameOf, serverOf } from "../fleet";
import type { FieldNode, FullRecord, Line } from "../protocol";
import { href } from "../view";
import { copy, link, loading, NO_HISTORY, problemBox, prose, withAttributes } from "../widgets";
import { cursorOf, hasTime } from "./ring";
import { inParts } from "./text";
import { fieldTree } from "./tree";

const FIRST_PART = 8000;
/** An arrow key that is held down starts no read for the lines that it passes. */
const DEBOUNCE_MS = 120;

function inPageZone(node: FieldNode): FieldNode {
  const { name, value } = node;
  if (name !== "timestamp" || !value || !/^[\d-]{10}T[\d:.]{18}Z$/.test(value)) return node;
  return { ...node, value: format.time(value).replace(/:\d\d:\d\d/, `$&${value.slice(19, -1)}`) };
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
    /** The search whose matches are marked. */
    private readonly search: Query,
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
    const read = () => get<FullRecord>("record", { ...this.search, server: line.server, at }, signal);
    let whole = line.is_cut ? undefined : line.text;
    const copyText = async () => {
      try {
        await copy(whole ?? (await read()).text);
      } catch (error) {
        await copy(line.text, `Copied only its start: ${problemOf(error).error}`);
      }
    };

    const context = href({ view: "logs", server: [server], line: at });
    const head = el(
      "div",
      "heading",
      link(href({ view: "server", server: [server] }), "name", nameOf(server)),
      el("p", "", hasTime(line) && format.time(line.time)),
      button("Close", this.onClose),
    );
    const actions = el(
      "div",
      "actions",
      this.hasHistory && link(context, "button", "Show context"),
      this.hasHistory && button("Copy link", () => copy(new URL(context, location.href).href)),
      button("Copy text", copyText),
    );
    const body = el("pre", "", line.text, line.is_cut && "…");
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
      const { text, marks, tree, session } = await read();
      const ofSession = href({ view: "server", server: [server], session, at: line.time });
      if (session) actions.append(link(ofSession, "button", "Show session"));
      whole = text;
      if (text !== line.text || marks.length > 0) body.replaceChildren(inParts(text, FIRST_PART, marks));
      fields.replaceChildren(...fieldTree(tree.map(inPageZone)));
    } catch (error) {
      fields.replaceChildren(problemBox(error, () => this.open(line)));
    }
  }
}
