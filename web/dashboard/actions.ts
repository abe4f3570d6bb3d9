// The buttons that change something: silences, restarts and stops. Each asks for a confirmation.

import { button, byId, type Child, el, fill } from "../shared/dom";
import { problemOf, send, serverPath } from "./api";
import type { Row, Session } from "./protocol";
import { loading, problemBox, toast, withAttributes, withId } from "./widgets";

const DURATIONS = { "1h": "1 hour", "4h": "4 hours", "24h": "1 day", "7d": "7 days" };

function confirmChange(verb: string, target: string, detail: Child, change: () => Promise<Response>): void {
  const dialog = byId<HTMLDialogElement>("dialog");
  const status = el("div");
  const confirm = button(verb, async () => {
    confirm.disabled = true;
    status.replaceChildren(loading("Waiting for mcpp…"));
    try {
      toast((await (await change()).json()).done);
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

const action = (verb: string, { key }: Row, run: () => void) =>
  withAttributes(button(verb, run), { "aria-label": `${verb} ${key}` });

export function silenceButton(row: Row, { allow }: Session): Child {
  if (!allow.includes("silence")) return undefined;
  const { key: server, silence_target: target } = row;
  if (row.silenced_until) {
    const end = () => send("DELETE", "silences", { server });
    return action("Unsilence", row, () => confirmChange("Unsilence", target, "Notifications are sent again.", end));
  }
  return action("Silence", row, () => {
    const duration = el("select", "", ...Object.entries(DURATIONS).map(([value, name]) => new Option(name, value)));
    const start = () => send("POST", "silences", { server, duration: duration.value });
    confirmChange("Silence", target, el("label", "", "Send no notifications for ", duration), start);
  });
}

export function containerButtons(row: Row, { allow }: Session): HTMLElement[] {
  if (!allow.includes("restart") || !row.can_restart) return [];
  return (row.is_running ? ["Restart", "Stop"] : ["Restart"]).map((verb) => {
    const change = () => send("POST", `${serverPath(row.key)}/${verb.toLowerCase()}`);
    return action(verb, row, () =>
      confirmChange(verb, row.key, "Its open calls fail, and its clients lose their sessions.", change),
    );
  });
}
