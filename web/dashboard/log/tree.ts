// The fields of a record as a tree. A value leads to the lines with it, and to those without it.

import { el, paged } from "../../shared/dom";
import * as format from "../../shared/format";
import type { FieldNode } from "../protocol";
import { currentView, href, refined } from "../view";
import { link, withAttributes } from "../widgets";
import { inParts } from "./text";

const FIRST_PART = 500;
const FIRST_FIELDS = 100;
/** Larger and deeper objects start closed. */
const MAX_OPEN_FIELDS = 12;
const MAX_OPEN_DEPTH = 2;

function filterLinks(name: string, condition: string): HTMLElement {
  const view = currentView();
  const filters = { Keep: condition, Exclude: `not ${condition}` };
  const others = (view.where ?? []).filter((text) => !Object.values(filters).includes(text));
  const links = Object.entries(filters).map(([verb, filter]) => {
    const target = href({ ...view, ...refined({ view: "logs", where: [...others, filter] }) });
    return withAttributes(link(target, "button", verb), { "aria-label": `${verb} lines with this ${name}` });
  });
  return el("span", "filters", ...links);
}

function branch({ kind, children }: FieldNode, depth: number): HTMLElement {
  const size = format.count(children.length);
  const summary = kind === "text" ? "as JSON" : kind === "list" ? `[${size}]` : `{${size}}`;
  const details = el("details", "", el("summary", "faint", summary));
  const fillOnce = () => {
    if (details.open && details.children.length === 1) details.append(...fieldTree(children, depth + 1));
  };

  details.open = depth <= MAX_OPEN_DEPTH && children.length <= MAX_OPEN_FIELDS;
  details.ontoggle = fillOnce;
  fillOnce();
  return details;
}

function field(node: FieldNode, depth: number): HTMLElement {
  const { kind, value, condition, children } = node;
  const name = node.name.slice(0, FIRST_PART);
  const filters = condition && filterLinks(name, condition);
  // A tap focuses the value, which shows its links.
  const text =
    value !== undefined &&
    Object.assign(el("dd", `value json-${kind}`, inParts(value || '""', FIRST_PART), filters), { tabIndex: -1 });
  return el("div", "", el("dt", "", name), text, children.length > 0 && el("dd", "branch", branch(node, depth)));
}

export function fieldTree(nodes: FieldNode[], depth = 0): HTMLElement[] {
  const list = el("dl");
  return [list, paged(list, nodes, FIRST_FIELDS, (node) => field(node, depth))];
}
