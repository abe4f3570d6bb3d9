// A link's token, until mcpp has judged it. It outlasts a reload of the tab, but is in no history entry.

const KEY = `mcpp-token ${location.pathname}`;
const TIME_KEY = `mcpp-token-time ${location.pathname}`;
const SIGN_OUT_KEY = `mcpp-sign-out ${location.pathname}`;

/** A browser that blocks cookies also refuses the storage. */
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(sessionStorage);
  } catch {
    return undefined;
  }
}

/** Moves the URL's token to the tab's storage. Without one, it returns the stored token. */
export function takeToken(): string | undefined {
  const parts = location.hash.slice(1).split("&");
  const isToken = (part: string) => part.startsWith("token=");
  const part = parts.find(isToken);
  if (!part) return withStorage((storage) => storage.getItem(KEY)) ?? undefined;

  const hash = parts.filter((part) => !isToken(part)).join("&");
  history.replaceState(null, "", Object.assign(new URL(location.href), { hash }));

  // A token in Base64 may have a plus sign, which is no space.
  return keepToken(new URLSearchParams(part.replaceAll("+", "%2B")).get("token") ?? "");
}

export function keepToken(token: string): string {
  withStorage((storage) => {
    storage.setItem(KEY, token);
    storage.setItem(TIME_KEY, String(Date.now()));
  });
  return token;
}

export function forgetToken(): void {
  for (const key of [KEY, TIME_KEY]) withStorage((storage) => storage.removeItem(key));
}

export const recordSignOut = () => withStorage(() => localStorage.setItem(SIGN_OUT_KEY, String(Date.now())));

/** Whether any tab has signed out while this one's token was waiting. */
export const isTokenWithdrawn = () =>
  withStorage((storage) => {
    const signedOutAt = Number(localStorage.getItem(SIGN_OUT_KEY));
    return Number(storage.getItem(TIME_KEY) ?? Infinity) < signedOutAt && signedOutAt <= Date.now();
  });
