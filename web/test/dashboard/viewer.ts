// The log viewer in Chromium, on files: the search, the list, copies and downloads.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";
import type { Page, Route } from "playwright-core";
import { RecentIds } from "../../dashboard/log/recent";
import type { Lines } from "../../dashboard/protocol";
import { across, assertAccessible, launch, texts, type } from "../chromium";
import { linkTo, loaded, navigate, shows, visit } from "./page";
import { binary, eventually, Testbed, TIMEOUT_MS } from "./testbed";

const SAMPLES = resolve("../fixtures/samples");
const LINES = 3000;
const PASTES = Number(process.env.PASTES ?? 30);

const timeOf = (second: number) => new Date(Date.UTC(2026, 2, 1, 10, 0, second)).toISOString();
const LOG = [
  ...Array.from({ length: LINES }, (_, n) => `${timeOf(n)} INFO ping ${n} ${"wide ".repeat(n % 7 ? 0 : n % 150)}`),
  `${timeOf(LINES)} WARN 😀 timeout for user=bob`,
  `${timeOf(LINES + 1)} ERROR SELECT ${"a_column, ".repeat(300)}deadlock`,
  `${timeOf(LINES + 2)} ERROR connect() failed\nTraceback (most recent call last):\n  File "/a.py", line 7, in pool\nOSError: refused`,
  JSON.stringify({ time: timeOf(LINES + 3), level: "info", msg: "rm -rf", user: { id: 7, admin: true, tags: ["a"] } }),
];

const bed = new Testbed("unix:///nonexistent");
const serve = (...paths: string[]) => bed.serve("dashboard", ...paths, "--web=127.0.0.1:0");
const browser = await launch();
const dashboard = await serve(bed.write("app.log", `${LOG.join("\n")}\n`));
after(() => browser.close().finally(bed.close));

const open = (view: string, body: (page: Page) => Promise<void>) => visit(browser, linkTo(dashboard, view), body);
const matches = (page: Page, count: string) => shows(page, "#histogram .total b", new RegExp(`^${count}$`));
const clipboard = (page: Page) => page.evaluate(() => navigator.clipboard.readText());

let seed = Number(process.env.SEED ?? 1);
function random(limit: number): number {
  seed = (seed * 48271) % 0x7fffffff;
  return seed % limit;
}

/** At least six characters, because a short number is not searched in times. */
function pieceOf(line: string): string {
  const letters = [...line];
  const start = random(Math.max(1, letters.length - 6));
  return letters
    .slice(start, start + 6 + random(80))
    .join("")
    .trim();
}

async function search(page: Page, text: string): Promise<Lines> {
  const isAsked = (url: URL) => url.pathname.endsWith("/lines") && url.searchParams.get("q") === text;
  const [response] = await Promise.all([
    page.waitForResponse((one) => isAsked(new URL(one.url()))),
    type(page, "#search", text),
  ]);
  return response.json();
}

test("quoted pieces of the samples' lines find their lines, in a log and in its export", async () => {
  const paths = readdirSync(SAMPLES, { recursive: true, encoding: "utf8" }).filter((name) =>
    /std(err|out)\.log$/.test(name),
  );
  const logs = paths.sort().map((path) =>
    readFileSync(`${SAMPLES}/${path}`, "utf8")
      .split("\n")
      .filter((line) => /\w{6}/.test(line)),
  );
  const chosen = logs.flatMap((lines) => lines[random(lines.length || 1)] ?? []).filter((line) => line.length < 1500);
  const files = chosen.map((line, at) =>
    bed.write(`${at}.log`, `${JSON.stringify({ log: `${line}\n`, stream: "stderr", time: timeOf(at) })}\n`),
  );
  const exported = bed.write(
    "export.ndjson",
    await bed.run(binary(), "logs", ...files, "--as=sample", "--format=json"),
  );

  for (const inputs of [files, [exported]]) {
    await visit(browser, linkTo(await serve(...inputs), "view=logs"), async (page) => {
      const { lines } = await search(page, "-zzzzzz");
      const unmasked = lines.filter(({ text }) => /\w{6}/.test(text) && !text.includes("***"));
      assert.ok(unmasked.length > 100);

      for (let round = 0; round < PASTES; round++) {
        const line = unmasked[random(unmasked.length)] ?? assert.fail();
        const piece = pieceOf(stripVTControlCharacters(line.text).replace(/\s+/g, " ")).replace(/\\+("|$).*/, "");
        const found = await search(page, `"${(piece || line.text.slice(0, 3)).replaceAll('"', '\\"')}"`);
        assert.ok(
          found.lines.some(({ id }) => id === line.id),
          `${piece} does not find ${line.text}`,
        );
      }
    });
  }
});

test("a search is explained, and its matches are marked", () =>
  open("view=logs", async (page) => {
    await type(page, "#search", "timeout OR pool OR deadlock");
    await shows(page, "#examples code", /^"timeout" OR "pool" OR "deadlock"$/);
    await shows(page, "#log mark", /^timeout\ndeadlock\npool$/);
    for (const [text, count] of Object.entries({
      "-ping": "4",
      "level:error": "2",
      "ERROR|WARN": "3",
      "/ping 1.$/": "9",
    })) {
      await type(page, "#search", text);
      await matches(page, count);
    }
  }));

test("another control applies a typed search and keeps a typed range, and Escape ends the search", () =>
  open("view=logs", async (page) => {
    await matches(page, "3,004");
    await page.selectOption("#preset", "custom");
    await page.fill("#from", "2026-03-01 10:50");
    await page.fill("#search", "deadlock");
    await page.getByRole("button", { name: /^Error/ }).click();
    await matches(page, "1");
    assert.deepEqual(
      [await page.inputValue("#search"), await page.inputValue("#from")],
      ["deadlock", "2026-03-01 10:50"],
    );

    await page.press("#search", "Escape");
    await matches(page, "2");
  }));

test("a range takes times as the rows show them, and only days that exist", () =>
  open("view=logs", async (page) => {
    await page.selectOption("#preset", "custom");
    await type(page, "#from", "2026-02-30 10:00");
    await shows(page, "#range-error", /Write times like/);

    await page.fill("#from", "2026-02-27 9:00:00.500");
    await type(page, "#to", "10:00:09.500");
    await eventually(() => assert.match(page.url(), /since=2026-02-27T09:00:00.500Z&until=2026-02-27T10:00:09.500Z/));
  }));

test("the names and patterns of a report find their lines, and a broken server opens on its trouble", async () => {
  const lines = [
    ...["a", "b"].map((key) => `Tool 'create_issue' failed after 3ms: KeyError: '${key}'`),
    ...Array.from({ length: 2000 }, () => "Tool 'search' completed in 3ms"),
  ].map((message, at) =>
    JSON.stringify({ timestamp: timeOf(at), level: at < 2 ? "ERROR" : "INFO", message, deployment: "github" }),
  );
  await visit(
    browser,
    linkTo(await serve(bed.write("github.ndjson", `${lines.join("\n")}\n`)), "view=server&server=github"),
    async (page) => {
      await shows(page, "#findings", /2 tool calls failed|Failures of/);
      await shows(page, "#log", /KeyError/);

      await page.click("#to-logs");
      for (const text of ["github/create_issue", "KeyError: '<*>'"]) {
        assert.equal((await search(page, text)).lines.filter((line) => /KeyError/.test(line.text)).length, 2, text);
      }
      assert.deepEqual((await search(page, "gitlab/create_issue")).lines, []);
    },
  );
});

test("a failed download says why", () =>
  open("view=logs", async (page) => {
    await page.route("**/api/download?*", (route) =>
      route.fulfill({ status: 503, json: { error: "no room", help: "free some" } }),
    );
    await page.getByRole("button", { name: "Download Text" }).click();
    await shows(page, "#toast", /has failed: no room; free some/);
  }));

test("a copy of the cookie ends with its session", () =>
  open("", async (page) => {
    await loaded(page, "#report");
    const cookie = (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
    const status = async () => (await fetch(`${dashboard.url}api/session`, { headers: { cookie } })).status;
    assert.equal(await status(), 200);
    const stream = await fetch(`${dashboard.url}api/stream`, {
      headers: { cookie },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });

    await page.getByRole("button", { name: "Sign out" }).click();
    await shows(page, "h1", /^Sign in$/);
    assert.equal(await status(), 401);
    assert.match(await stream.text(), /^event:/);
  }));

test("a loop, the list and a call in the log lead to a session", async () => {
  const kb = await serve(bed.write("kb.log", readFileSync("../fixtures/kb.log", "utf8")));
  const cause = /✗ search.*×6, same arguments.*\n\s+WARN archive replica db:5433 unreachable/;
  await visit(browser, linkTo(kb), async (page) => {
    await shows(page, "#results", /get_article387 KiB/);
    await page.locator("#loops a").first().click();
    await shows(page, "#session pre", cause);
    await assertAccessible(page);

    await shows(page, "#sessions tbody", /carol.*alice.*bob/s);
    await page.getByRole("link", { name: "c41d09a7" }).click();
    await shows(page, "#session pre", /cursor, bob/);
    await page.getByRole("button", { name: "With failures" }).click();
    await shows(page, "#sessions tbody", /^59ee1e70claude-aialice(?!.*bob)/s);

    await page.locator("#log .line", { hasText: "whoami" }).click();
    await page.getByRole("link", { name: "Show session" }).click();
    await shows(page, "#session pre", cause);
  });
});

test("levels, values and the histogram narrow the lines", () =>
  open("view=logs", async (page) => {
    await page.click("#log .line:has-text('rm -rf')");
    await page.click("#record .json-number");
    await page.getByRole("link", { name: "Exclude lines with this id" }).click();
    await matches(page, "3,003");
    await page.getByRole("button", { name: "Info 3,000" }).click();
    await matches(page, "3,000");
    await page.click(".chip");
    await matches(page, "3,001");

    const [from] = await across(page, 0, 0.105, 0.2);
    await page.mouse.click(from.x, from.y);
    await matches(page, "31");
    await shows(page, "#log", /ping 330$/m);
  }));

test("wrapped rows move by the scrolled distance, fill the list, and reach its start", () =>
  open("view=logs", async (page) => {
    await shows(page, "#log", /rm -rf/);
    const faults = await page.$eval("#log", async (log) => {
      const faults: string[] = [];
      const { top, bottom, left } = log.getBoundingClientRect();
      const rowAt = (y: number) => document.elementFromPoint(left + 50, y)?.closest(".line");
      for (const distance of [...Array(40).fill(-250), ...Array(20).fill(250)]) {
        const row = rowAt((top + bottom + distance) / 2);
        const before = row?.getBoundingClientRect().top ?? NaN;
        log.scrollTop += distance;
        for (const _ of [1, 2, 3]) await new Promise(requestAnimationFrame);
        const moved = before - (row?.getBoundingClientRect().top ?? NaN);
        if (!(Math.abs(moved - distance) < 2) || !rowAt(top + 2) || !rowAt(bottom - 12))
          faults.push(`${moved} for ${distance}`);
      }
      return faults;
    });
    assert.deepEqual(faults, []);

    await eventually(async () => {
      await page.$eval("#log", (log) => log.scrollTo(0, 0));
      assert.equal((await texts(page, "#log .message"))[0], "ping 0");
    });
  }));

test("a copy and a download have the same whole records", () =>
  open("view=logs&level=ERROR&level=WARN", async (page) => {
    await shows(page, "#log", /refused/);
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await page.focus("#log");
    for (const key of ["Control+a", "Control+c"]) await page.keyboard.press(key);
    await shows(page, "#toast", /^Copied 3 records$/);
    const copied = await clipboard(page);
    assert.match(copied, /a_column, deadlock\n.*in pool\nOSError: refused\n$/s);

    const [file] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("button", { name: "Download Text" }).click(),
    ]);
    assert.equal(readFileSync(await file.path(), "utf8"), copied);

    await page.locator("#log .line").last().selectText();
    await page.keyboard.press("Control+c");
    await shows(page, "#toast", /^Copied 1 record$/);
    assert.ok(copied.endsWith(`deadlock\n${await clipboard(page)}`));
  }));

test("a selection may reach further than the rows that exist", () =>
  open("view=logs&q=ping", async (page) => {
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await page.locator("#log .words", { hasText: "ping 2999" }).selectText();
    await eventually(async () => {
      await page.$eval("#log", (log) => log.scrollTo(0, 0));
      assert.equal((await texts(page, "#log .message"))[0], "ping 0");
    });
    await page
      .locator("#log .words")
      .nth(2)
      .click({ modifiers: ["Shift"] });
    await page.keyboard.press("Control+c");
    await shows(page, "#toast", /^Copied 2,998 records$/);
  }));

test("a tab keeps a link's token until mcpp has judged it", async () => {
  for (const status of [0, 400, 401, 502]) {
    await visit(browser, dashboard.url, async (page) => {
      await shows(page, "h1", /^Sign in$/);
      await page.route("**/api/login", (route) => (status ? route.fulfill({ status }) : route.abort()));
      await page.goto(linkTo(dashboard, "view=logs"));
      await shows(page, "#start-status", /cannot reach mcpp|proxy/);
      assert.doesNotMatch(page.url(), /token/);

      await page.unrouteAll();
      if (status) await navigate(() => page.reload());
      await shows(page, "#log", /rm -rf/);
      assert.equal(await page.evaluate(() => sessionStorage.length), 0);
    });
  }
});

test("a sign-in that hangs hides the old screen, and falls back to the session", () =>
  open("", async (page) => {
    await loaded(page, "#report");
    await page.route("**/api/login", () => {});
    const screen = await page.evaluate(
      (link) => {
        location.href = link;
        return new Promise((resolve) => addEventListener("hashchange", () => resolve(document.body.dataset.screen)));
      },
      linkTo(dashboard, "view=logs"),
    );
    assert.equal(screen, "start");
    await shows(page, "#log", /rm -rf/);
  }));

test("a slow sign-in succeeds, and a sign-out reaches the other tabs", () =>
  visit(browser, dashboard.url, async (page) => {
    await page.route("**/api/login", (route) =>
      sleep(11_000)
        .then(() => route.continue())
        .catch(() => {}),
    );
    await type(page, "#token", dashboard.token);
    await loaded(page, "#report");

    const other = await page.context().newPage();
    await navigate(() => other.goto(dashboard.url));
    await other.getByRole("button", { name: "Sign out" }).click();
    await shows(page, "h1", /^Sign in$/);
  }));

test("a token that waits in another tab does not undo a sign-out", () =>
  open("", async (page) => {
    await loaded(page, "#report");
    const other = await page.context().newPage();
    await other.route("**/api/**", (route) => route.fulfill({ status: 502 }));
    await navigate(() => other.goto(linkTo(dashboard)));
    await shows(other, "#start-status", /502/);

    await page.getByRole("button", { name: "Sign out" }).click();
    await page.locator("#token").waitFor();
    await other.unrouteAll();
    await shows(other, "h1", /^Sign in$/);
  }));

test("the page repeats each read that the browser drops", () =>
  open("view=logs", async (page) => {
    await loaded(page, "#log");
    const dropped = new Set<string>();
    await page.route("**/api/**", (route) => {
      const url = route.request().url();
      if (dropped.delete(url)) return route.continue();
      dropped.add(url);
      return route.abort();
    });

    await navigate(() => page.reload());
    await page.click("#log .line:has-text('rm -rf')");
    await shows(page, "#record dl", /admin/);
    await page.getByRole("button", { name: "Download Text" }).click();
    await shows(page, "#toast", /download starts/);
  }));

test("every way in which a proxy asks for a sign-in is named", () =>
  open("", async (page) => {
    const responses: Parameters<Route["fulfill"]>[0][] = [
      { status: 302, headers: { location: "/portal" } },
      { status: 401, json: { error: "unauthorized" } },
      { status: 403, body: "Forbidden" },
      { status: 200, contentType: "text/html", body: "Sign in" },
    ];
    for (const response of responses) {
      await shows(page, "#connection", /^files/);
      await page.route("**/api/**", (route) => route.fulfill(response));
      await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
      await shows(page, "#offline", /sign-in at the proxy has expired/);
      await page.unrouteAll();
    }
  }));

test("an export's tools and errors lead to their lines, on screens that are accessible at 400 pixels", async () => {
  const walk = async (page: Page) => {
    for (const selector of ["#errors a", "#tools a"]) {
      await page.click("#to-overview");
      await loaded(page, "#report");
      await shows(page, "#summary h1", /^Failures of github\/create_issue rose at /);
      const [errors = ""] = await texts(page, "#errors .lead");
      const [tool = ""] = await texts(page, "#tools a");
      await page.locator(selector).first().click();
      await (selector === "#errors a" ? matches(page, errors) : shows(page, "#log", new RegExp(tool)));
    }

    await page.locator("#log .line").last().click();
    await shows(page, "#record dl", /deployment/);
    await shows(page, "#histogram .total b", /\d/);
    await assertAccessible(page);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 400);
  };
  await visit(browser, linkTo(await serve(resolve("../fixtures/incident.ndjson.gz"))), walk, {
    viewport: { width: 400, height: 900 },
  });
});

test("an id is known while it is recent, and new otherwise", () => {
  const words = ["00000000", "00000001", "80000000", "ffffffff"];
  for (const capacity of [1, 7, 50]) {
    const ids = new RecentIds(capacity);
    const added: string[] = [];

    for (let round = 0; round < 5000; round++) {
      const id = words.map(() => words[random(words.length)]).join("");
      const isNew = ids.add(id);
      assert.equal(added.slice(isNew ? -capacity : -2 * capacity).includes(id), !isNew, id);
      if (isNew) added.push(id);
    }
  }
});
