// Builds elements. A string always becomes a text node, never markup.

import { count } from "./format";

export type Child = Node | string | false | undefined;

const MORE_ROWS = 200;
const present = (children: Child[]) => children.filter((child) => child !== false && child !== undefined);

export function el<Tag extends keyof HTMLElementTagNameMap>(tag: Tag, className = "", ...children: Child[]) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...present(children));
  return element;
}

/** An element of page.html. */
export const byId = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;
export const fill = (id: string, ...children: Child[]) => byId(id).replaceChildren(...present(children));
export const empty = (text: string) => el("p", "empty", text);
export const badge = (kind: string, text: string) => el("span", `badge ${kind}`, text);
export const heading = (text: string, note = "") => el("div", "heading", el("h2", "", text), el("p", "", note));

export function button(text: string, action: () => void): HTMLButtonElement {
  return Object.assign(el("button", "", text), { type: "button", onclick: action });
}

/** Names an element, so that its successor can be found after a refresh. */
export function keyed<T extends HTMLElement>(key: string, element: T): T {
  element.dataset.key = key;
  return element;
}

/** For each button of `paged`: the number of rows in its list, and a function that appends more. */
export const pagers = new WeakMap<Element, { shown: number; show: (rows: number) => void }>();

/** Appends the first rows to `parent`, and returns the button that appends more. */
export function paged<T>(parent: HTMLElement, items: T[], first: number, row: (item: T) => HTMLElement): HTMLElement {
  let shown = 0;
  const show = (rows: number) => {
    const added = items.slice(shown, shown + rows).map(row);
    parent.append(...added);
    shown += added.length;
    more.textContent = `Show more (${count(shown)} of ${count(items.length)} shown)`;
    more.hidden = shown === items.length;
    pagers.set(more, { shown, show });
    return added[0];
  };
  // The keyboard continues at the first new row.
  const more = button("", () => Object.assign(show(MORE_ROWS) ?? more, { tabIndex: -1 }).focus());
  more.className = "more";
  show(first);
  return more;
}

/** A table that scrolls sideways if it must. Each column has a title and a class. */
export function table(label: string, titles: string[], classes: string[], rows: Child[][]): HTMLElement {
  const head = el("tr", "", ...titles.map((title, at) => el("th", classes[at], title)));
  const body = rows.map((cells) => el("tr", "", ...cells.map((cell, at) => el("td", classes[at], cell))));
  const content = el("table", "", el("thead", "", head), el("tbody", "", ...body));
  return Object.assign(el("div", "table", content), { tabIndex: 0, role: "group", ariaLabel: label });
}
