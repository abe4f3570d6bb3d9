// Small elements that several screens use.

import { badge, button, byId, type Child, el } from "../shared/dom";
import { problemOf } from "./api";
import { clockTime } from "./clock";
import type { Coverage, Tone } from "./protocol";

const TOAST_MS = 6000;
export const TONE_CLASSES: Record<Tone, string> = { down: "bad", warning: "warn", ok: "good", idle: "idle" };
export const NO_HISTORY = "This mcpp keeps no earlier lines. `mcpp init web` writes a pipeline with an archive.";
export const NO_ARCHIVE =
  "Removed containers and rotated logs are missing. `mcpp init web` writes a pipeline that keeps an archive.";

export const link = (href: string, className: string, ...children: Child[]) =>
  Object.assign(el("a", className, ...children), { href });
export const withId = <T extends HTMLElement>(id: string, element: T) => Object.assign(element, { id });
export const stateBadge = ({ tone, state }: { tone: Tone; state: string }) =>
  badge(`state ${TONE_CLASSES[tone]}`, state);
export const loading = (text: string) => withAttributes(el("p", "empty loading", text), { role: "status" });
export const preformatted = (text: string) => Object.assign(el("pre", "", text), { tabIndex: 0 });

/** Shows the parts of a message between backticks as code. */
export const prose = (text: string) => text.split("`").map((part, at) => (at % 2 ? el("code", "", part) : part));

export function withAttributes<T extends HTMLElement>(element: T, attributes: Record<string, string>): T {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

export function problemBox(error: unknown, retry?: () => void): HTMLElement {
  const problem = problemOf(error);
  const text = el("p", "", el("b", "bad", problem.error), ...prose(problem.help ? `; ${problem.help}` : ""));
  return withAttributes(el("div", "problem", text, retry && button("Try again", retry)), { role: "alert" });
}

export function coverageNotes({ starts, notes }: Coverage): HTMLElement[] {
  const start = starts ? [el("p", "coverage", `The archive starts at ${clockTime(starts)}.`)] : [];
  return [...notes.map((note) => el("p", "notice", note)), ...start];
}

export const definitions = (pairs: [string, Child][]) =>
  el("dl", "", ...pairs.flatMap(([name, value]) => [el("dt", "", name), el("dd", "", value)]));

export function toast(text: string): void {
  const message = el("span", "", text);
  byId("toast").replaceChildren(message);
  setTimeout(() => message.remove(), TOAST_MS);
}

export async function copy(text: string, done = "Copied"): Promise<void> {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // A page on plain HTTP has no `navigator.clipboard`.
    const focused = document.activeElement as HTMLElement | null;
    const field = Object.assign(el("textarea", "unseen"), { value: text, readOnly: true });
    byId("toast").append(field);
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    focused?.focus();
    if (!isCopied) {
      prompt("Copy this text:", text);
      return;
    }
  }
  toast(done);
}
