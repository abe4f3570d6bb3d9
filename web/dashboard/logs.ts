// The screen of merged logs: the search, how it was read, and its lines or table.

import { byId, type Child, el, fill } from "../shared/dom";
import { get } from "./api";
import { showCriteria } from "./log/criteria";
import { prepareHistogram } from "./log/histogram";
import { showLog } from "./log/panel";
import { showPicker } from "./picker";
import { poll } from "./polling";
import type { Problem, SearchReading, Session } from "./protocol";
import { showQuery } from "./query";
import { currentView, go, href, periodOf, refined, setDraft, type View } from "./view";
import { link, prose, withAttributes } from "./widgets";

const EXAMPLES = [
  "timeout OR refused",
  "-ping",
  "level:error",
  "/\\d{4} ms/",
  "tool.duration > 1s",
  "| top 10 pattern",
];
/** mcpp reads 2,000 bytes, and says so if there are more. A proxy would refuse a much longer address. */
const MAX_SENT_BYTES = 2004;

/** A mistake or a warning, with its place in the search marked. */
function diagnostic(q: string, { error, span, help }: Problem): HTMLElement {
  const place = span && el("pre", "", q.slice(0, span[0]), el("mark", "", q.slice(...span) || " "), q.slice(span[1]));
  const text = el("div", "", el("b", "", ...prose(error)), place, help && el("p", "", ...prose(help)));
  return withAttributes(el("div", "notice", text), { role: "alert" });
}

const searchLink = (q: string, text: Child) => link(href({ ...currentView(), ...refined({ q }) }), "", text);

function explanation(q: string, { kind, expression, includes_text }: SearchReading): Child[] {
  const lead = kind === "table" ? "A table of " : "Read as ";
  const text = el(
    "span",
    "",
    lead,
    expression ? el("code", "", expression) : "all lines",
    includes_text && kind !== "table" && ", or as plain text",
  );
  const exact = `"${q.replaceAll('"', '\\"')}"`;
  return [
    Object.assign(text, { title: text.textContent }),
    !!expression && ![q, exact].includes(expression) && searchLink(exact, "Only this exact text"),
  ];
}

function showSearchField(q: string, signal: AbortSignal): void {
  const input = byId<HTMLInputElement>("search");
  const typed = () => {
    const text = input.value.trim();
    return text.slice(0, new TextEncoder().encodeInto(text, new Uint8Array(MAX_SENT_BYTES)).read);
  };
  input.value = q;
  // The field drops line breaks, which is no change by the reader.
  const shown = input.value;
  setDraft(() => (input.value === shown ? {} : refined({ q: typed() })), signal);
  byId("search-form").onsubmit = (event) => {
    event.preventDefault();
    go(refined({ q: typed() }));
  };
  // Escape and the field's own button empty it without typing.
  input.oninput = (event) => {
    if (q && !input.value && !(event as InputEvent).inputType) go(refined({ q: "" }));
  };

  const focusSearch = (event: KeyboardEvent) => {
    if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    input.focus();
  };
  addEventListener("keydown", focusSearch, { signal });
}

export function showLogs(view: View, session: Session, signal: AbortSignal): void {
  const { q = "" } = view;
  document.title = `${q || "Logs"} · mcpp`;
  showSearchField(q, signal);
  showCriteria(view);
  fill("examples", "Try", ...EXAMPLES.map((text) => searchLink(text, el("code", "", text))));
  const addServers = showPicker(view, session, signal);

  function showLines(warnings: Problem[]): void {
    const startHistogram = session.history === "none" ? undefined : prepareHistogram(view, session, signal);
    // The histogram reads the whole range, and must not delay the first lines.
    showLog(view, periodOf(view), session, signal, (isEmpty) => {
      showWarnings(warnings.filter((warning) => isEmpty || !warning.is_hint));
      startHistogram?.(({ servers, totals }) => {
        addServers(servers);
        showCriteria(view, totals);
      });
    });
  }

  function showWarnings(warnings: Problem[]): void {
    fill("search-status", ...warnings.map((warning) => diagnostic(q, warning)));
  }

  if (!q) {
    showLines([]);
    return;
  }
  poll(byId("search-status"), signal, async () => {
    const reading = await get<SearchReading>("search", { q }, signal);
    fill("examples", ...explanation(q, reading));
    if (reading.kind === "table") {
      showWarnings(reading.warnings);
      showQuery(view, session, signal);
    } else {
      showLines(reading.warnings);
    }
    return undefined;
  });
}
