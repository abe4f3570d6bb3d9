// Requests to mcpp. Their paths are relative, so the page works under any base path.

import { zone } from "../shared/zone";
import { sleep } from "./clock";
import type { Problem } from "./protocol";

export type Query = Record<string, string | string[] | number | boolean | undefined>;

interface RequestOptions extends RequestInit {
  /** Whether mcpp may receive it twice. By default a read may, and a change may not. */
  isRepeatable?: boolean;
}

const RETRY_DELAYS_MS = [100, 400];
const PROXY_HELP = "check mcpp and its proxy";
const UNREACHABLE: Problem = { error: "cannot reach mcpp", help: "check that it runs, and your connection to it" };
const UNANSWERED: Problem = {
  error: "mcpp has not answered, but may have made the change",
  help: "check the server's state before you try again",
};

/** A failed request. Its status is 0 without a response. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly problem: Problem,
  ) {
    super(problem.error);
  }
}

export const hasStatus = (error: unknown, status: number) => error instanceof ApiError && error.status === status;
/** Whether mcpp itself has refused the request, and not a proxy. */
export const isRefusal = (error: unknown): error is ApiError =>
  [400, 401, 403].some((status) => hasStatus(error, status)) &&
  problemOf(error) !== SIGN_IN_EXPIRED &&
  problemOf(error).help !== PROXY_HELP;
export const problemOf = (error: unknown): Problem =>
  error instanceof ApiError ? error.problem : { error: String(error) };
export const serverPath = (key: string) => `servers/${encodeURIComponent(key)}`;

/** Leaves out empty values, and repeats the name for each value of a list. */
export function encode(query: Query): string {
  const parts = new URLSearchParams();
  for (const [name, values] of Object.entries(query)) {
    for (const value of [values].flat()) if (value) parts.append(name, String(value));
  }
  return String(parts).replace(/%(3A|40|2F)/g, decodeURIComponent);
}

export const SIGN_IN_EXPIRED: Problem = {
  error: "your sign-in at the proxy has expired",
  help: "reload the page to sign in again",
};
/** Whether a proxy has signed the user in, who then has no token. */
let hasProxyUser = false;

export function setProxyUser(user?: string): void {
  hasProxyUser = !!user;
}

/** The page's own path may lack its last slash. */
export function address(path: string, query: Query): string {
  // A search may have a time that is copied from the page.
  const text = encode({ zone: query.q && zone, ...query });
  return `${location.origin}${location.pathname.replace(/\/([^/]*\.html)?$/, "")}/api/${path}${text && `?${text}`}`;
}

/** Chromium drops its pending requests when the machine's addresses change, as they do when a container starts. */
async function fetchWithRetries(url: string, { isRepeatable = true, ...init }: RequestOptions): Promise<Response> {
  const delays = isRepeatable ? [...RETRY_DELAYS_MS] : [];
  for (;;) {
    const response = await fetch(url, { cache: "no-store", redirect: "manual", ...init }).catch(() => undefined);
    if (response) return response;

    const delay = delays.shift();
    if (delay === undefined || init.signal?.aborted) throw new ApiError(0, isRepeatable ? UNREACHABLE : UNANSWERED);
    await sleep(delay);
  }
}

/** Returns a successful response. A missing session also raises the window's event `unauthorized`. */
export async function request(path: string, query: Query, options: RequestOptions): Promise<Response> {
  const response = await fetchWithRetries(address(path, query), options);
  const { ok, status, headers } = response;
  if (ok && !headers.get("content-type")?.includes("html")) return response;

  // mcpp neither redirects nor sends a page here, and each of its refusals has a remedy.
  const body = await response.json().catch(() => undefined);
  const isProxyRefusal = (status === 401 && hasProxyUser) || ([401, 403].includes(status) && !body?.help);
  if (ok || response.type === "opaqueredirect" || isProxyRefusal) throw new ApiError(status, SIGN_IN_EXPIRED);
  if (status === 401 && path !== "login") dispatchEvent(new Event("unauthorized"));

  const fallback = { error: `the request failed with status ${status}`, help: PROXY_HELP };
  throw new ApiError(status, typeof body?.error === "string" ? body : fallback);
}

export async function get<T>(path: string, query: Query, signal: AbortSignal): Promise<T> {
  const body = await (await request(path, query, { signal })).json();
  signal.throwIfAborted();
  return body;
}

export const send = (method: "POST" | "DELETE", path: string, body: object = {}, options: RequestOptions = {}) =>
  request(
    path,
    {},
    {
      method,
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(body),
      isRepeatable: false,
      ...options,
    },
  );
