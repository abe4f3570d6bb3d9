// The choice of servers: the listed ones, and those that only the history has.

import { button, byId, el, fill, keyed } from "../shared/dom";
import * as format from "../shared/format";
import { get } from "./api";
import { isInScope, nameOf, watchFleet } from "./fleet";
import { poll } from "./polling";
import type { Histogram, Row, Session } from "./protocol";
import { update } from "./refresh";
import type { Key } from "./requests";
import { go, periodOf, type View } from "./view";
import { loading, withAttributes } from "./widgets";

/** The servers that have lines, for the latest range, team and host. */
let logged = { scope: "", servers: [] as Key[] };

/** The containers of a template are one server, as in a report. A key keeps its namespace. */
const choiceOf = ({ key, template }: Row): Key => (template ? key.slice(0, key.indexOf("/") + 1) + template : key);

function closeOnLeaving(picker: HTMLDetailsElement, signal: AbortSignal): void {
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

/** Returns the function that adds servers from the history. */
export function showPicker(view: View, session: Session, signal: AbortSignal): (servers: Key[]) => void {
  const picker = byId<HTMLDetailsElement>("picker");
  const choices = byId("server-choices");
  const chosen = view.server ?? [];
  const query = { team: view.team, host: view.host, ...periodOf(view) };
  const boxes = () => [...choices.querySelectorAll("input")];
  let rows: Row[] = [];
  if (logged.scope !== JSON.stringify(query)) logged = { scope: JSON.stringify(query), servers: [] };

  function draw(): void {
    const servers = rows.filter((row) => row.is_server && isInScope(row, view));
    const listed = servers.map(choiceOf);
    const names = new Set(servers.flatMap((row) => [row.key.split("@")[0], choiceOf(row)]));
    const removed = new Set(logged.servers.filter((name) => !names.has(name)));
    const choice = (key: Key) => {
      const box = withAttributes(el("input"), { type: "checkbox", value: key });
      const remark = removed.has(key) && !session.files && el("span", "faint", "removed");
      return keyed(key, el("label", "", box, nameOf(key), remark));
    };

    const all = button("All servers", () => go({ server: [], line: undefined }));
    update(choices, all, ...[...new Set([...listed.sort(), ...removed, ...chosen])].map(choice));
    for (const box of boxes()) box.checked = chosen.includes(box.value);
  }

  function addLogged(servers: Key[]): void {
    logged.servers = [...new Set([...logged.servers, ...servers])].sort();
    draw();
  }

  const title = chosen.length > 1 ? format.plural(chosen.length, "server") : (chosen.map(nameOf)[0] ?? "All servers");
  fill("picked", el("span", "", title));
  fill("picker-status");
  watchFleet(signal, (fleet) => {
    rows = fleet.rows;
    draw();
  });
  choices.onchange = () => go({ server: boxes().flatMap((box) => (box.checked ? box.value : [])), line: undefined });
  picker.ontoggle = () => {
    if (!picker.open || (session.history !== "archive" && !session.files)) return;
    fill("picker-status", loading("Looking for further servers…"));
    poll(byId("picker-status"), signal, async () => {
      addLogged((await get<Histogram>("histogram", query, signal)).servers);
      fill("picker-status");
      return undefined;
    });
  };
  closeOnLeaving(picker, signal);
  return addLogged;
}
