// Requests to mcpp. Their paths are relative, so the page works under any base path.

import type { Problem } from "./protocol";

export type Query = Record<string, string | string[] | number | boolean | undefined>;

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

/** Returns a successful response. A missing session also raises the window's event `unauthorized`. */
export async function request(path: string, query: Query, init: RequestInit): Promise<Response> {
  const text = encode(query);
  const response = await fetch(`api/${path}${text && `?${text}`}`, { cache: "no-store", ...init }).catch(() => {
    throw new ApiError(0, { error: "cannot reach mcpp", help: "check that it runs, and your connection to it" });
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => undefined);
  if (response.status === 401 && path !== "login") dispatchEvent(new Event("unauthorized"));
  const fallback = { error: `the request failed with status ${response.status}`, help: "check mcpp and its proxy" };
  throw new ApiError(response.status, typeof body?.error === "string" ? body : fallback);
}

export async function get<T>(path: string, query: Query, signal: AbortSignal): Promise<T> {
  const body = await (await request(path, query, { signal })).json();
  signal.throwIfAborted();
  return body;
}

export const send = (method: "POST" | "DELETE", path: string, body: object = {}) =>
  request(path, {}, { method, headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
