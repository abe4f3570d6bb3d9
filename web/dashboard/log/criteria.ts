// The controls beside the search: the level buttons, and the filters that a click has added.

import { button, byId, el, keyed } from "../../shared/dom";
import * as format from "../../shared/format";
import { update } from "../refresh";
import { currentView, go, refined, type View } from "../view";
import { withAttributes } from "../widgets";

/** In the order of a histogram's counts. */
export const LEVELS = ["none", "TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
const BUTTONS = {
  Error: ["ERROR", "FATAL"],
  Warn: ["WARN"],
  Info: ["INFO"],
  Debug: ["DEBUG", "TRACE"],
  "No level": ["none"],
};

export const sumOf = (counts: number[], levels: string[]) =>
  levels.reduce((sum, level) => sum + (counts[LEVELS.indexOf(level)] ?? 0), 0);

/** A button outlives its view, so it reads the current one. */
function toggleLevels(levels: string[]): void {
  const chosen = currentView().level ?? [];
  const others = chosen.filter((level) => !levels.includes(level));
  go(refined({ level: others.length < chosen.length ? others : [...chosen, ...levels] }));
}

function chip(text: string, remove: () => View): HTMLElement {
  const control = button("", () => go(refined(remove())));
  control.append(el("code", "", text.replaceAll("`", "")), "×");
  return withAttributes(control, { class: "chip", title: text, "aria-label": `Remove the filter ${text}` });
}

/** `totals` has the numbers of lines by level, once they are known. */
export function showCriteria({ level = [], where = [], error, tool }: View, totals?: number[]): void {
  const buttons = Object.entries(BUTTONS).map(([name, levels]) => {
    const control = button(name, () => toggleLevels(levels));
    if (totals) control.append(" ", el("span", "", format.count(sumOf(totals, levels))));
    const isPressed = levels.some((one) => level.includes(one));
    return keyed(name, withAttributes(control, { "aria-pressed": String(isPressed) }));
  });
  update(byId("levels"), ...buttons);

  const withoutGroup = () => ({ error: undefined, tool: undefined, frame: undefined });
  update(
    byId("chips"),
    !!error && chip(`${tool ?? "error"}: ${error}`, withoutGroup),
    ...where.map((text) => chip(text, () => ({ where: currentView().where?.filter((other) => other !== text) }))),
  );
}
