// The buttons that change something: silences, restarts and stops. Each asks for a confirmation.

import { button, byId, type Child, el, fill } from "../shared/dom";
import { problemOf, send, serverPath } from "./api";
import type { ChangeResult, Reason, Row, Session } from "./protocol";
import { loading, problemBox, prose, toast, withAttributes, withId } from "./widgets";

const DURATIONS = { "1h": "1 hour", "4h": "4 hours", "24h": "1 day", "7d": "7 days" };

function confirmChange(verb: string, target: string, detail: Child, change: () => Promise<Response>): void {
  const dialog = byId<HTMLDialogElement>("dialog");
  const status = el("div");
  const confirm = button(verb, async () => {
    confirm.disabled = true;
    status.replaceChildren(loading("Waiting for mcpp…"));
    try {
      const { done }: ChangeResult = await (await change()).json();
      toast(done);
      if (status.isConnected) dialog.close();
    } catch (error) {
      confirm.disabled = false;
      if (dialog.open && status.isConnected) status.replaceChildren(problemBox(error));
      else toast(problemOf(error).error);
    }
  });
  Object.assign(confirm, { id: "confirm", className: "primary" });
  const buttons = el(
    "div",
    "actions",
    button("Cancel", () => dialog.close()),
    confirm,
  );
  fill("dialog", withId("dialog-title", el("h2", "", `${verb} ${target}?`)), el("p", "", detail), status, buttons);
  dialog.showModal();
}

const action = (verb: string, name: string, run: () => void) =>
  withAttributes(button(verb, run), { "aria-label": `${verb} ${name}` });

/** A redraw keeps a button whose attributes are equal, so they must have all that its click uses. */
const silenceAction = (verb: string, target: string, server: string, run: () => void) =>
  withAttributes(action(verb, target, run), { "data-server": server });

export function unsilenceButton(target: string, { allow }: Session): Child {
  const end = () => send("DELETE", "silences", { target });
  const ask = () => confirmChange("Unsilence", target, "Notifications are sent again.", end);
  return allow.includes("silence") && silenceAction("Unsilence", target, "", ask);
}

/** Silences one of a row's reasons, or without one its worst problem. */
export function silenceButton(row: Row, session: Session, reason?: Reason): Child {
  if (!session.allow.includes("silence")) return undefined;
  const { silence_target: target, silenced_until } = reason ?? row;
  if (silenced_until) return unsilenceButton(target, session);

  return silenceAction("Silence", target, row.key, () => {
    const duration = el("select", "", ...Object.entries(DURATIONS).map(([value, name]) => new Option(name, value)));
    const start = () => send("POST", "silences", { server: row.key, target, duration: duration.value });
    confirmChange("Silence", target, el("label", "", "Send no notifications for ", duration), start);
  });
}

/** Says how to get the buttons for silences, if they are missing. */
export const silenceHint = ({ allow }: Session): Child[] =>
  allow.includes("silence") ? [] : prose("to silence alerts here, set `web.allow: [silence]` or `--allow silence`");

export function containerButtons(row: Row, { allow }: Session): HTMLElement[] {
  if (!allow.includes("restart") || !row.can_restart) return [];
  return (row.is_running ? ["Restart", "Stop"] : ["Restart"]).map((verb) => {
    const change = () => send("POST", `${serverPath(row.key)}/${verb.toLowerCase()}`);
    return action(verb, row.key, () =>
      confirmChange(verb, row.key, "Its open calls fail, and its clients lose their sessions.", change),
    );
  });
}
