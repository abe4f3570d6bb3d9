// Signs in, and shows the screen that the URL names. Leaving a screen aborts its requests and listeners.

import { button, byId, el, fill } from "../shared/dom";
import { setZone } from "../shared/zone";
import { get, isRefusal, problemOf, send, setProxyUser } from "./api";
import { stopClock } from "./clock";
import { STALE_MS } from "./connection";
import { showFiles } from "./files";
import { showFilters } from "./filters";
import { isInScope, knownFleet, watchFleet } from "./fleet";
import { showLogs } from "./logs";
import { showOverview } from "./overview";
import { poll } from "./polling";
import type { Session } from "./protocol";
import { update } from "./refresh";
import { clearReport } from "./report";
import { showServer } from "./server";
import { enableStream } from "./stream";
import { forgetToken, isTokenWithdrawn, keepToken, recordSignOut, takeToken } from "./token";
import { currentView, fitToFiles } from "./view";
import { toast } from "./widgets";

const SCREENS = { overview: showOverview, server: showServer, logs: showLogs };
const tokenInput = byId<HTMLInputElement>("token");
/** Makes the other tabs reconnect, because an open stream outlasts its session. */
const signOuts = new BroadcastChannel("mcpp-sign-out");
let session: Session | undefined;
let visit = new AbortController();
/** The screen, with its server if it is about one. */
let place = "";

function reveal(screen: string, server = ""): void {
  const isSamePlace = place === `${screen} ${server}`;
  place = `${screen} ${server}`;
  document.body.dataset.screen = screen;
  for (const part of document.querySelectorAll<HTMLElement>("[data-screens]")) {
    part.hidden = !part.dataset.screens?.split(" ").includes(screen);
  }
  // Another range for the same server keeps the sections, and with them the scroll position.
  if (!isSamePlace || screen === "logs")
    for (const part of document.querySelectorAll("[data-clear]")) part.replaceChildren();
  byId<HTMLDialogElement>("dialog").close();
  if (isSamePlace) return;
  clearReport();
  scrollTo(0, 0);
}

function showLogin(): void {
  if (session) fill("login-error", "your session has expired; sign in again");
  session = undefined;
  visit.abort();
  enableStream(false);
  reveal("login");
  document.title = "Sign in · mcpp";
  tokenInput.focus();
}

/** Returns the failure if mcpp has neither accepted nor refused the token. */
async function signIn(token: string, timeoutMs: number): Promise<unknown> {
  fill("login-error");
  try {
    await send("POST", "login", { token }, { signal: AbortSignal.timeout(timeoutMs), isRepeatable: true });
    tokenInput.value = "";
  } catch (error) {
    if (!isRefusal(error)) return error;
    fill("login-error", error.message, error.problem.help && `; ${error.problem.help}`);
  }
  return undefined;
}

/** Returns nothing if the user must enter a token, and throws if mcpp has not decided. */
async function startSession(token: string | undefined, timeoutMs: number): Promise<Session | undefined> {
  const failure = token && (await signIn(token, timeoutMs));
  try {
    return await get<Session>("session", {}, AbortSignal.timeout(timeoutMs));
  } catch (error) {
    if (failure || !isRefusal(error) || error.status !== 401) throw failure || error;
    if (token && !byId("login-error").textContent) {
      fill("login-error", "the browser did not keep the session; allow cookies for this page");
    }
    return undefined;
  }
}

const signOut = () =>
  send("POST", "logout", {}, { isRepeatable: true }).then(
    () => {
      recordSignOut();
      signOuts.postMessage(null);
      location.reload();
    },
    (error) => toast(problemOf(error).error),
  );

async function showScreen(session: Session, signal: AbortSignal): Promise<void> {
  // The ranges depend on mcpp's clock.
  await knownFleet(signal);
  if (signal.aborted) return;
  const view = currentView();
  const screen = view.view ?? "overview";
  reveal(screen, screen === "server" ? view.server?.[0] : "");
  showFilters(view, session, signal);
  watchFleet(signal, ({ notes, rows }) => {
    // The overview has these as rows.
    const lost = screen === "overview" ? [] : rows.filter((row) => row.state === "LOST" && isInScope(row, view));
    const all = [
      ...lost.map(({ name }) => `${name} is unreachable, so its servers and new lines are missing`),
      ...notes,
    ];
    update(byId("notes"), ...all.map((note) => el("p", "notice", note)));
  });
  const show = session.files && screen !== "logs" ? showFiles : SCREENS[screen];
  show(view, session, signal);
}

async function route(token = takeToken()): Promise<void> {
  visit.abort();
  visit = new AbortController();
  const { signal } = visit;
  if (session && !token) return showScreen(session, signal);

  session = undefined;
  enableStream(false);
  fill("start-status");
  reveal("start");

  let attempts = 0;
  poll(byId("start-status"), signal, async () => {
    // A growing limit ends a request that hangs, and still lets a slow one through.
    attempts += 1;
    const started = await startSession(isTokenWithdrawn() ? undefined : token, attempts * STALE_MS);
    signal.throwIfAborted();
    forgetToken();
    if (!started) {
      showLogin();
      return undefined;
    }

    session = started;
    document.body.dataset.history = session.history;
    setProxyUser(session.user);
    stopClock(session.files?.last);
    if (session.files) fitToFiles();
    fill("account", session.user ? `Signed in as ${session.user}` : button("Sign out", signOut));
    enableStream(true);
    showScreen(session, signal);
    return undefined;
  });
}

setZone(Intl.DateTimeFormat().resolvedOptions().timeZone);
byId("login-form").onsubmit = (event) => {
  event.preventDefault();
  route(keepToken(tokenInput.value.trim()));
};
addEventListener("unauthorized", () => session && showLogin());
signOuts.onmessage = () => session && enableStream(true);
addEventListener("hashchange", () => route());
route();
