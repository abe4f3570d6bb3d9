// The screen of merged logs: the choice of servers, the search, and its lines or table.

import { button, byId, el, fill, keyed } from "../shared/dom";
import * as format from "../shared/format";
import { get, hasStatus, problemOf } from "./api";
import { isInScope, nameOf, watchFleet } from "./fleet";
import { showLog } from "./log/panel";
import { poll } from "./polling";
import type { Problem, Search, Session } from "./protocol";
import { showQuery } from "./query";
import { update } from "./refresh";
import { currentView, go, href, periodOf, type View } from "./view";
import { link, prose, withAttributes } from "./widgets";

const EXAMPLES = ['"connection refused"', "level >= WARN", "timeout | stats count() by deployment", "| top 10 pattern"];
const KINDS = {
  words: "Lines with all of these words, in any case.",
  condition: "Lines that meet this condition.",
  table: "A table.",
};

function showPicker(view: View, signal: AbortSignal): void {
  const [picker, choices] = [byId<HTMLDetailsElement>("picker"), byId("choices")];
  const chosen = view.server ?? [];
  const boxes = () => [...choices.querySelectorAll("input")];
  fill(
    "picked",
    el(
      "span",
      "",
      chosen.length > 1 ? format.plural(chosen.length, "server") : (chosen.map(nameOf)[0] ?? "All servers"),
    ),
  );
  watchFleet(signal, ({ rows }) => {
    const listed = rows.filter((row) => row.is_server && isInScope(row, view)).map((row) => row.key);
    const choice = (key: string) =>
      keyed(key, el("label", "", withAttributes(el("input"), { type: "checkbox", value: key }), nameOf(key)));
    const all = button("All servers", () => go({ server: [], line: undefined }));
    update(choices, all, ...[...new Set([...listed, ...chosen])].sort().map(choice));
    for (const box of boxes()) box.checked = chosen.includes(box.value);
  });
  choices.onchange = () => go({ server: boxes().flatMap((box) => (box.checked ? box.value : [])), line: undefined });
  picker.onkeydown = ({ key }) => {
    if (key !== "Escape") return;
    picker.open = false;
    byId("picked").focus();
  };
  const closeFromOutside = ({ target }: Event) => {
    if (!picker.contains(target as Node)) picker.open = false;
  };
  for (const name of ["pointerdown", "focusin"]) addEventListener(name, closeFromOutside, { signal });
}

/** A mistake or a warning, with its place in the search marked. */
function diagnostic(q: string, { error, span, help }: Problem, className: string): HTMLElement {
  const place = span && el("pre", "", q.slice(0, span[0]), el("mark", "", q.slice(...span) || " "), q.slice(span[1]));
  const text = el("div", "", el("b", "", ...prose(error)), place, help && el("p", "", ...prose(help)));
  return withAttributes(el("div", className, text), { role: "alert" });
}

export function showLogs(view: View, session: Session, signal: AbortSignal): void {
  const input = byId<HTMLInputElement>("search");
  const { q = "" } = view;
  // A new search keeps the range, also one that an incident or a line implies.
  const searchFor = (q: string): View => ({
    ...((view.at || view.line) && periodOf(view)),
    q,
    at: undefined,
    line: undefined,
  });
  const examples = EXAMPLES.map((text) =>
    link(href({ ...currentView(), ...searchFor(text) }), "", el("code", "", text)),
  );
  const meaning = el("span");
  document.title = `${q || "Logs"} · mcpp`;
  input.value = q;
  input.removeAttribute("aria-invalid");
  byId("search-form").onsubmit = (event) => {
    event.preventDefault();
    go(searchFor(input.value.trim()));
  };
  const focusSearch = (event: KeyboardEvent) => {
    if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    input.focus();
  };
  addEventListener("keydown", focusSearch, { signal });
  fill("examples", meaning, "Try", ...examples);
  showPicker(view, signal);
  if (!q) {
    showLog(view, periodOf(view), session, signal);
    return;
  }
  poll(byId("search-status"), signal, async () => {
    try {
      const { kind, warnings } = await get<Search>("search", { q }, signal);
      meaning.textContent = KINDS[kind];
      fill("search-status", ...warnings.map((warning) => diagnostic(q, warning, "notice")));
      if (kind === "table") showQuery(view, signal);
      else showLog(view, periodOf(view), session, signal);
    } catch (error) {
      if (!hasStatus(error, 400) && !problemOf(error).span) throw error;
      input.setAttribute("aria-invalid", "true");
      fill("search-status", diagnostic(q, problemOf(error), "problem"));
    }
    return undefined;
  });
}
