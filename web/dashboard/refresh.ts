// Replaces content without disturbing the reader's focus, selection or opened rows.

import { type Child, el, pagers } from "../shared/dom";

const CONTROLS = "a, button, summary, input, pre, .table";
const LANDMARKS = "[data-key], [id]";

const all = (root: Element, selector: string) => [...root.querySelectorAll<HTMLElement>(selector)];
const nameOf = (element: HTMLElement) => `${element.closest("[id]")?.id} ${element.dataset.key}`;

export function hasSelection(root: Element): boolean {
  const selection = getSelection();
  return !!selection && !selection.isCollapsed && root.contains(selection.anchorNode);
}

/** Maps names to the controls below `root`. A control's name is the nearest key or id, and its position there. */
function controls(root: HTMLElement): Map<string, HTMLElement> {
  const counts = new Map<string, number>();
  const named = new Map<string, HTMLElement>();
  for (const control of all(root, `${CONTROLS}, details, #tool-table`)) {
    const name = `${nameOf(control.closest(LANDMARKS) ?? root)} ${control.tagName}`;
    counts.set(name, (counts.get(name) ?? 0) + 1);
    named.set(`${name} ${counts.get(name)}`, control);
  }
  return named;
}

/** Runs `draw`, which replaces elements below `root`, and gives their state to their successors. */
export function keepingState(root: HTMLElement, draw: () => void): void {
  const focused = document.activeElement;
  const before = [...controls(root)].map(([name, old]) => ({ name, old, left: old.scrollLeft, top: old.scrollTop }));
  const position = scrollY;
  // A page that is shorter for a moment would scroll.
  root.style.minHeight = `${root.offsetHeight}px`;
  draw();
  let successors = controls(root);
  for (const { name, old } of before) {
    const pager = pagers.get(successors.get(name) ?? old);
    pager?.show(Math.max(0, (pagers.get(old)?.shown ?? 0) - pager.shown));
  }
  successors = controls(root);
  for (const { name, old, left, top } of before) {
    const successor = successors.get(name);
    if (old.hasAttribute("open")) successor?.setAttribute("open", "");
    if (left || top) successor?.scrollTo(left, top);
    if (old === focused) successor?.focus({ preventScroll: true });
  }
  root.style.minHeight = "";
  // The browser's scroll anchoring follows the elements of a half-drawn page.
  if (scrollY !== position) scrollTo(scrollX, position);
}

/** Replaces the children that differ. An equal child stays, with its listeners. */
export function update(parent: HTMLElement, ...children: Child[]): void {
  const fresh = [...el("div", "", ...children).childNodes];
  const draw = () => {
    const old = [...parent.childNodes];
    for (const node of old.slice(fresh.length)) node.remove();
    fresh.forEach((node, at) => {
      if (!old[at]) parent.append(node);
      else if (!old[at].isEqualNode(node)) old[at].replaceWith(node);
    });
  };
  if (parent.contains(document.activeElement) || parent.querySelector(".table")) keepingState(parent, draw);
  else draw();
}

/** Makes `children` the children of `parent`. Those that are in order already do not move. */
export function arrange(parent: HTMLElement, children: HTMLElement[]): void {
  const focused = document.activeElement as HTMLElement | null;
  const wanted = new Set<Element>(children);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  let next = parent.firstElementChild;
  for (const child of children) {
    if (child === next) next = child.nextElementSibling;
    else parent.insertBefore(child, next);
  }
  if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
}
