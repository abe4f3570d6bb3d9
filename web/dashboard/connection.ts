// Shows whether the page is current. Without messages it greys out, so that old rows cannot pass for healthy ones.

import { button, byId, el } from "../shared/dom";
import { zone } from "../shared/zone";
import { type ApiError, SIGN_IN_EXPIRED } from "./api";
import { clockTime, iso, realNow } from "./clock";
import { update } from "./refresh";

export const STALE_MS = 10_000;
/** The time that a tab has to reconnect when it becomes visible. */
const GRACE_MS = 1500;
let lastMessage: number | undefined;
let failure: ApiError | undefined;
let timer: number | undefined;

function show(state: "live" | "connecting" | "disconnected"): void {
  const time = lastMessage === undefined ? "" : clockTime(iso(lastMessage));
  if (document.body.dataset.connection !== state) document.body.dataset.connection = state;
  const isOnFiles = state === "live" && document.body.dataset.history === "files";
  update(byId("connection"), el("b", "", isOnFiles ? "files" : state), isOnFiles ? ` ${zone}` : ` ${time} ${zone}`);
  byId("offline").hidden = state !== "disconnected";
  if (state !== "disconnected") return;
  if (failure?.problem === SIGN_IN_EXPIRED) {
    const reload = button("Sign in again", () => location.reload());
    update(byId("offline"), "Your sign-in at the proxy has expired, so this page is out of date. ", reload);
    return;
  }

  const since = time ? ` since ${time}, so this page is out of date` : "";
  const cause = failure?.status
    ? `Last response: ${failure.message}`
    : "Check that mcpp runs, and that no proxy buffers its responses";
  update(byId("offline"), `No message from mcpp${since}. ${cause}. The page reconnects by itself.`);
}

function expectMessage(within: number): void {
  clearTimeout(timer);
  timer = window.setTimeout(() => show("disconnected"), within);
}

export function watchForStaleness(isExpected: boolean): void {
  clearTimeout(timer);
  show("connecting");
  if (isExpected) expectMessage(Math.max(GRACE_MS, (lastMessage ?? realNow()) + STALE_MS - realNow()));
}

export function showConnected(): void {
  [lastMessage, failure] = [realNow(), undefined];
  expectMessage(STALE_MS);
  show("live");
}

export function showFailure(error?: ApiError): void {
  failure = error;
  show(byId("offline").hidden && error?.problem !== SIGN_IN_EXPIRED ? "connecting" : "disconnected");
}
