// Signs in, and shows the screen that the URL names. Leaving a screen aborts its requests and listeners.

import { button, byId, el, fill } from "../shared/dom";
import { setZone } from "../shared/zone";
import { get, hasStatus, isRefusal, problemOf, send, setProxyUser } from "./api";
import { stopClock } from "./clock";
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
import { currentView, fitToFiles } from "./view";
import { toast } from "./widgets";

const SCREENS = { overview: showOverview, server: showServer, logs: showLogs };
const tokenInput = byId<HTMLInputElement>("token");
let session: Session | undefined;
/** A token that has left the URL, and that mcpp has not judged yet. */
let pendingToken: string | undefined;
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

/** Throws if mcpp has neither accepted nor refused the token, which then stays pending. */
async function signIn(token: string, signal: AbortSignal): Promise<void> {
  fill("login-error");
  try {
    await send("POST", "login", { token }, { signal, isRepeatable: true });
    tokenInput.value = "";
  } catch (error) {
    if (!isRefusal(error)) throw error;
    const problem = problemOf(error);
    fill("login-error", problem.error, problem.help && `; ${problem.help}`);
  }

  signal.throwIfAborted();
  pendingToken = undefined;
}

async function startSession(signal: AbortSignal): Promise<Session> {
  const token = pendingToken;
  if (token) await signIn(token, signal);

  return get<Session>("session", {}, signal).catch((error) => {
    if (token && hasStatus(error, 401) && !byId("login-error").textContent) {
      fill("login-error", "the browser did not keep the session; allow cookies for this page");
    }
    throw error;
  });
}

const signOut = () =>
  send("POST", "logout", {}, { isRepeatable: true }).then(
    () => location.reload(),
    (error) => toast(problemOf(error).error),
  );

/** Removes the token from the URL and from its history entry. */
function takeToken(): string | undefined {
  const parts = location.hash.slice(1).split("&");
  const isToken = (part: string) => part.startsWith("token=");
  const part = parts.find(isToken);
  if (!part) return undefined;
  const hash = parts.filter((part) => !isToken(part)).join("&");
  history.replaceState(null, "", Object.assign(new URL(location.href), { hash }));
  // A token in Base64 may have a plus sign, which is no space.
  return new URLSearchParams(part.replaceAll("+", "%2B")).get("token") ?? undefined;
}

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
  pendingToken = token ?? pendingToken;
  if (session && !pendingToken) return showScreen(session, signal);

  // The stream of an expired session must not interrupt the sign-in.
  enableStream(false);
  session = undefined;
  fill("start-status");
  poll(byId("start-status"), signal, async () => {
    session = await startSession(signal).catch((error) => {
      if (!signal.aborted) reveal("start");
      throw error;
    });
    reveal("start");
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
  route(tokenInput.value.trim());
};
addEventListener("unauthorized", showLogin);
addEventListener("hashchange", () => route());
route();
