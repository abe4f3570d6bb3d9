// Opens the dashboard's page, and waits for its states.

import assert from "node:assert/strict";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { text } from "../chromium";
import { type Dashboard, eventually, TIMEOUT_MS } from "./testbed";

export const linkTo = ({ url, token }: Dashboard, view = "") => `${url}#token=${token}${view && `&${view}`}`;

/** Repeats a navigation that Chromium has dropped, because some container has changed the machine's addresses. */
export const navigate = <T>(step: () => Promise<T>): Promise<T> =>
  step().catch((error) =>
    /ERR_NETWORK_CHANGED|chrome-error:/.test(String(error)) ? navigate(step) : Promise.reject(error),
  );

/** Confirms the dialog's change. The page never repeats one, so its request bypasses Chromium's network. */
export async function confirmChange(page: Page): Promise<void> {
  await page.route(
    /\/api\/(silences|.*\/(restart|stop))$/,
    async (route) => route.fulfill({ response: await route.fetch() }),
    { times: 1 },
  );
  await page.press("#confirm", "Enter");
}

/** Runs `body` on a page that must log no error, and request nothing outside its own path. */
export async function visit<T>(
  browser: Browser,
  link: string,
  body: (page: Page) => Promise<T>,
  options: BrowserContextOptions = {},
): Promise<T> {
  const context = await browser.newContext({ viewport: { width: 1400, height: 900 }, timezoneId: "UTC", ...options });
  const faults: string[] = [];
  context.setDefaultTimeout(TIMEOUT_MS);
  // Chromium logs every failed request, including those that the page handles.
  context.on("console", (line) => line.text().startsWith("Failed to load resource") || faults.push(line.text()));
  context.on("weberror", (error) => faults.push(String(error.error())));
  context.on("request", (request) => request.url().startsWith(new URL(".", link).href) || faults.push(request.url()));
  try {
    const page = await context.newPage();
    await navigate(() => page.goto(link));
    const result = await body(page);
    assert.deepEqual(faults, []);
    return result;
  } catch (error) {
    for (const page of context.pages()) console.error(page.url(), await page.innerText("body").catch(String));
    throw error;
  } finally {
    await context.close();
  }
}

/** Waits until the text of the visible elements matches. */
export const shows = (page: Page, selector: string, pattern: RegExp) =>
  eventually(async () => assert.match(await text(page, `${selector}:visible`), pattern));

export const loaded = (page: Page, selector: "#log" | "#report") =>
  page.locator(`${selector}[aria-busy=false]`).waitFor();

export const lineCounts = (page: Page) =>
  page.$eval("#log", ({ dataset }) => ({ shown: Number(dataset.received), skipped: Number(dataset.skipped) }));

/** Waits until every written line counts as shown or as skipped. */
export const accountsFor = (page: Page, written: number) =>
  eventually(async () => {
    const { shown, skipped } = await lineCounts(page);
    assert.equal(shown + skipped, written, `${shown} shown + ${skipped} skipped, but ${written} written`);
    return { shown, skipped };
  });

/** Suspends the processes of the browser's pages during `body`. */
export async function whileStalled<T>(browser: Browser, body: () => Promise<T>): Promise<T> {
  const { processInfo } = await (await browser.newBrowserCDPSession()).send("SystemInfo.getProcessInfo");
  const signal = (name: NodeJS.Signals) => {
    for (const { id } of processInfo.filter(({ type }) => type === "renderer")) {
      try {
        process.kill(id, name);
      } catch {
        // The process of a closed page has exited.
      }
    }
  };
  signal("SIGSTOP");
  return body().finally(() => signal("SIGCONT"));
}
