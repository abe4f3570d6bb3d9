// The dashboard in Chromium, on real containers. slow.ts has the tests that wait for outages or need much CPU time.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { after, test } from "node:test";
import { gzipSync } from "node:zlib";
import type { Page, Route } from "playwright-core";
import { launch, text, texts, type } from "../chromium";
import { CAUSE, FAILING, smallFleet, TRACEBACK } from "./fleet";
import { confirmChange, linkTo, loaded, navigate, shows, visit } from "./page";
import { eventually, HEALTHY, IDLE, listen, repeat, Testbed, withTestbed } from "./testbed";

// The tests that change no container share one dashboard.
const shared = new Testbed();
const [browser, { db, git, quiet }] = await Promise.all([launch(), smallFleet(shared)]);
const dashboard = await shared.dashboard();
after(() => browser.close().finally(shared.close));

const open = (view: string, body: (page: Page) => Promise<void>) => visit(browser, linkTo(dashboard, view), body);
const button = (page: Page, name: string | RegExp) => page.getByRole("button", { name, exact: true });

/** Waits until the element with this text is in the viewport, and nothing covers it. */
function inViewport(page: Page, selector: string, hasText: string) {
  const isOnTop = (element: Element) => {
    const { x, y, width, height } = element.getBoundingClientRect();
    return element.contains(document.elementFromPoint(x + width / 2, y + height / 2));
  };
  const element = page.locator(selector, { hasText }).first();
  return eventually(async () => assert.ok(await element.evaluate(isOnTop), `${selector} is outside the viewport`));
}

test("the page is one file of under 80 kB gzipped", () =>
  open("", async (page) => {
    const requests: string[] = [];
    page.on("requestfinished", (request) => /\/api\/|^data:/.test(request.url()) || requests.push(request.url()));
    await loaded(page, "#report");
    const response = (await navigate(() => page.reload())) ?? assert.fail();
    await loaded(page, "#report");
    const { length } = gzipSync(await response.body());
    assert.ok(length < 80_000, `${length} bytes`);
    assert.deepEqual(requests, [dashboard.url]);
  }));

test("a wrong token shows nothing, and the right one opens the linked view", () =>
  visit(browser, linkTo({ ...dashboard, token: "wrong" }, `view=server&server=${git}`), async (page) => {
    await shows(page, "#login-error", /token/);
    assert.doesNotMatch(await text(page, "main"), /API 403/);
    await type(page, "#token", dashboard.token);
    await shows(page, "#findings", /API 403/);
    assert.doesNotMatch(page.url(), /token/);
    await button(page, "Sign out").click();
    await shows(page, "h1", /^Sign in$/);
  }));

test("a mistake in a query is marked, and stats are a table", () =>
  open("view=logs", async (page) => {
    await type(page, "#search", 'message != "é😀" | stats cuont()');
    await shows(page, "#search-status mark", /^cuont(\(\))?$/);
    await type(page, "#search", "migration | stats count() by deployment");
    await shows(page, "#table td", new RegExp(`^${db}\n200$`));
  }));

test("words find a call as its server has logged it", () =>
  open("view=logs&q=failed+after+66ms", (page) => shows(page, "#log-status", / 6 lines/)));

test("a failed read of the log is repeated", () =>
  open("", async (page) => {
    await loaded(page, "#report");
    await page.route("**/api/lines?*", (route) => route.abort());
    await page.click("#to-logs");
    await shows(page, "#log-notes", /cannot reach mcpp/);
    await page.unrouteAll();
    await shows(page, "#log", /migration/);
  }));

test("a repeated read does not hide that the stream was rejected", () =>
  open("", async (page) => {
    await loaded(page, "#report");
    const held: Route[] = [];
    await page.route("**/api/lines?*", (route) => held.push(route) > 1 && route.continue());
    await page.click("#to-logs");
    await eventually(async () => assert.equal(held.length, 1));
    await page.route("**/api/stream*", (route) => route.fulfill({ status: 409, json: { error: "no stream" } }), {
      times: 1,
    });
    await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    await shows(page, "#log-notes", /no stream/);
    await held[0]?.fulfill({ status: 503 });
    await shows(page, "#log", /migration/);
    await shows(page, "#log-notes", /no stream/);
  }));

test("a finding's time is in the browser's zone", () =>
  visit(
    browser,
    linkTo(dashboard),
    (page) => shows(page, `#rows [data-key=${git}]`, /(\d\d:\d\d)push fails.*since ([\d-]+ )?\1(?! UTC)/),
    {
      timezoneId: "Asia/Kolkata",
    },
  ));

test("a traceback is folded, and has a context and a link", () =>
  open("view=logs&q=open_pool", async (page) => {
    await shows(page, "#log .message", new RegExp(`^\\d lines.*${CAUSE} .*in open_pool$`));
    await page.click("#log .line");
    await shows(page, "#record pre", /Traceback.*open_pool.*connect\(\)/s);
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await button(page, "Copy link").click();
    await shows(page, "#toast", /Copied/);
    const link = await page.evaluate(() => navigator.clipboard.readText());
    await page.getByRole("link", { name: "Show context" }).click();
    await inViewport(page, "#log .line", "migration 199");
    const other = await page.context().newPage();
    await navigate(() => other.goto(link));
    await inViewport(other, "#log [aria-selected=true]", CAUSE);
    await shows(other, "#record dl", new RegExp(`deployment${db}`));
  }));

test("a range of a year has all calls and lines", () =>
  open("since=365d", async (page) => {
    await shows(page, "#report-range", /Last year/);
    await shows(page, ".total b", /^8\n6\n/);
    await page.click("#to-logs");
    await type(page, "#search", "migration");
    await shows(page, "#log-status", / 200 lines/);
    assert.equal(await page.inputValue("#preset"), "365d");
  }));

test("unknown calls are a dash, with advice", () =>
  open("", async (page) => {
    await shows(page, "#summary", /calls unknown on 1/);
    await shows(page, `#rows [data-key=${quiet}] .traffic`, /^–/);
    await page.click(`#rows [data-key=${quiet}] .name`);
    await page.click("#advice summary");
    await shows(page, "#advice .fix pre", new RegExp(`"wrap", "--as", "${quiet}"`));
    await loaded(page, "#report");
    const totals = await texts(page, ".total b");
    assert.ok(totals.includes("–") && !totals.includes("0"), totals.join());
  }));

test("the keyboard leads from the overview to a record and a search", () =>
  open("", async (page) => {
    const { keyboard } = page;
    const tabTo = async (selector: string, key = "Tab") => {
      await page.locator(selector).waitFor();
      for (let presses = 0; !(await page.isVisible(`${selector}:focus-visible`)); presses++) {
        assert.ok(presses < 50, `${key} does not reach ${selector}`);
        await keyboard.press(key);
      }
    };
    await tabTo(`#rows [data-key=${db}] .name`);
    await keyboard.press("Enter");
    await shows(page, "#findings", new RegExp(CAUSE));
    await tabTo("#preset", "Shift+Tab");
    await keyboard.press("ArrowDown");
    await shows(page, "#report-range", /Last 6 hours/);
    await tabTo("#to-logs", "Shift+Tab");
    await keyboard.press("Enter");
    await page.locator("#search").waitFor();
    await keyboard.type("/migration\n");
    await shows(page, "#log-status", / 200 lines/);
    await tabTo("#log");
    for (const key of ["Home", "ArrowDown", "Enter"]) await keyboard.press(key);
    await shows(page, "#record pre", /migration 2$/);
    await tabTo("#record a.button");
    await keyboard.press("Escape");
    await page.locator("#record").waitFor({ state: "hidden" });
    await keyboard.press("End");
    await shows(page, "#log-status", /Following/);
  }));

test("restarts and silences need a permission", async () => {
  await open(`view=server&server=${git}`, async (page) => {
    await shows(page, "#findings", /push fails/);
    assert.equal(await button(page, /^(Silence|Restart|Stop)/).count(), 0);
    const request = { data: { server: git, duration: "1h" }, headers: { origin: new URL(dashboard.url).origin } };
    for (const path of ["silences", `servers/${git}/restart`]) {
      const response = await page.request.post(`${dashboard.url}api/${path}`, request);
      assert.match(`${response.status()} ${await response.text()}`, /^403 .*allow/);
    }
  });
  await withTestbed(async (bed) => {
    const name = await bed.container("git", FAILING);
    const link = linkTo(await bed.dashboard("--allow=silence,restart"), `view=server&server=${name}`);
    await visit(browser, link, async (page) => {
      await shows(page, "#findings", /6 of 6/);
      for (const [verb, result] of Object.entries({
        Silence: /silenced until/,
        Unsilence: /^(?!.*silenced until)/s,
        Restart: /12 of 12/,
        Stop: /stopped by request/,
      })) {
        await button(page, new RegExp(`^${verb} ${name}(/push)?$`)).press("Enter");
        await confirmChange(page);
        await page.locator("#dialog").waitFor({ state: "hidden" });
        await shows(page, ":is(#server-title, #findings)", result);
      }
    });
    assert.equal(await bed.run("docker", "inspect", "--format={{.State.Running}}", name), "false\n");
  });
});

test("a restart whose answer is lost is not sent again", () =>
  withTestbed(async (bed) => {
    const name = await bed.container("git", HEALTHY);
    await visit(browser, linkTo(await bed.dashboard("--allow=restart"), `view=server&server=${name}`), async (page) => {
      let sent = 0;
      await page.route("**/restart", (route) => {
        sent += 1;
        return route.abort();
      });
      await button(page, `Restart ${name}`).click();
      await page.click("#confirm");
      await shows(page, "#dialog", /may have made the change/);
      assert.equal(sent, 1);
    });
  }));

test("each of two failing tools has its own silence", () =>
  withTestbed(async (bed) => {
    const name = await bed.container("git", `${repeat(6, "Tool 'pull' failed after 6ms: API 500")}; ${FAILING}`);
    await visit(browser, linkTo(await bed.dashboard("--allow=silence"), `view=server&server=${name}`), async (page) => {
      await shows(page, ".finding:has(pre) button", /^Silence\nSilence$/);
      for (const [label, result] of [
        [/^Silence .*push/, /^(Silence\nUnsilence|Unsilence\nSilence)$/],
        [/^Silence .*pull/, /^Unsilence\nUnsilence$/],
        [/^Unsilence .*push/, /^(Silence\nUnsilence|Unsilence\nSilence)$/],
      ] as const) {
        await button(page, label).click();
        await confirmChange(page);
        await shows(page, ".finding:has(pre) button", result);
      }
    });
  }));

test("a page without silences says which setting allows them", () =>
  withTestbed(async (bed) => {
    await bed.container("git", FAILING);
    const pipeline = await bed.pipeline((text) => text.replace("all: true, ", "").replace("[silence]", "[]"));
    await visit(browser, linkTo(pipeline), async (page) => {
      await shows(page, "#summary", /1 alert firing.*web\.allow: \[silence\]/s);
      assert.equal(await button(page, /^Silence/).count(), 0);
    });
  }));

test("a notification's link shows the cause", (context) =>
  withTestbed(async (bed) => {
    type Notification = { message: string; alerts: { generatorURL: string }[] };
    const received: Notification[] = [];
    const receiver = createServer(async (request, response) => {
      received.push((await json(request)) as Notification);
      response.end();
    });
    context.after(() => receiver.close());
    const address = `127.0.0.1:${await bed.webPort()}`;
    const settings = {
      evaluation_interval: "1s",
      defaults: { log_disk: false },
      notifications: { webhook: `http://127.0.0.1:${await listen(receiver)}/`, group_wait: "1s" },
      web: { listen: address, url: `http://${address}` },
    };
    const name = await bed.container("git", `echo INFO ready; ${IDLE}`);
    const alerts = bed.write("alerts.yaml", JSON.stringify(settings));
    const monitor = await bed.serve("monitor", `--alerts=${alerts}`, `--label=${bed.label}`);
    await visit(browser, linkTo(monitor), async (page) => {
      await shows(page, "#rows", /git/);
      // The cause is at neither end of the log, nor of its second.
      const others = repeat(300, "INFO request $i");
      const failures = repeat(6, "Tool 'push' failed after 66ms: API 403");
      await bed.print(name, `${others}; ${TRACEBACK}; ${failures}; ${others}`);
      const { message, alerts } = await eventually(() => received[0] ?? assert.fail("no notification"));
      const link = /^Open: +(\S+)/m.exec(message)?.[1] ?? assert.fail(message);
      assert.equal(alerts[0]?.generatorURL, link);
      assert.ok(!message.includes(monitor.token));
      const opened = await page.context().newPage();
      await navigate(() => opened.goto(link));
      await shows(opened, "#findings", /push fails.*alert firing/);
      await inViewport(opened, "#findings pre", "API 403");
      await inViewport(opened, "#log .line", "API 403");
      await inViewport(opened, "#log .line", CAUSE);
    });
  }));

for (const mode of ["dashboard", "pipeline"] as const) {
  test(`${mode}: an empty page has advice, and shows the first server`, () =>
    withTestbed(async (bed) =>
      visit(browser, linkTo(await bed[mode]()), async (page) => {
        await shows(page, "#fleet-empty", /no MCP server\. Start one/);
        await shows(page, ":is(#report-status, #charts)", /no records in this range/);
        await page.click("#to-logs");
        await shows(page, "#log-section", /No lines in this range/);
        await bed.container("first", HEALTHY);
        await shows(page, "#log", /first-.*read/);
        await page.click("#to-overview");
        await shows(page, "#rows", /^okfirst-/);
      }),
    ));

  test(`${mode}: secrets are neither shown nor found, and markup stays text`, () =>
    withTestbed(async (bed) => {
      const markup = "</script><img id=odd src=x> <a id=odd>http://odd.invalid/</a>";
      const lines = `echo '{"level":"error","message":"login failed","api_key":"hunter2hunter2"}'
        ${repeat(6, `Tool 'push' failed after 6ms: password=hunter2hunter2 ${markup}`)}`;
      const name = await bed.container("git", `${lines}; ${IDLE}`, "--env=KEY=hunter2hunter2");
      const advised = await bed.container("quiet", `echo INFO ready; ${IDLE} # --token=hunter2hunter2`);
      await visit(browser, linkTo(await bed[mode]()), async (page) => {
        const showsSafely = async (selector: string, pattern = /password=\*+ <\/script><img id=odd/) => {
          await shows(page, selector, pattern);
          assert.ok(!(await page.content()).includes("hunter2"), selector);
          assert.equal(await page.locator("#odd, a[href*='odd.invalid']").count(), 0, selector);
        };
        if (mode === "pipeline") await bed.archived("failed", 7);
        await showsSafely("#rows");
        await page.selectOption("#preset", "6h");
        await showsSafely("#errors");
        await page.click(`#rows [data-key=${name}] .name`);
        for (const selector of ["#findings", "#log"]) await showsSafely(selector);
        await page.click("#log .line:has-text('login failed')");
        await showsSafely("#record dl", /api_key\*+/);
        await page.click("#to-overview");
        await page.click(`#rows [data-key=${advised}] .name`);
        await showsSafely("#advice", /wrap/);
        await page.click("#to-logs");
        await type(page, "#search", "| top 10 message");
        await showsSafely("#table");
        await type(page, "#search", "level == ERROR");
        await shows(page, "#log-status", / 7 lines received$/);
        await bed.print(name, lines);
        await showsSafely("#log-status", / 14 lines/);

        await type(page, "#search", "hunter2");
        await shows(page, "#log-empty", /No line in this range matches/);
        // The last line matches, so the earlier ones have passed the live search when it appears.
        await bed.print(name, `${lines}; echo INFO hunter2 is a plain word`);
        await shows(page, "#log .message", /^hunter2 is a plain word$/);
        await type(page, "#search", 'api_key == "hunter2hunter2"');
        await shows(page, "#log-empty", /No line in this range matches/);
        await type(page, "#search", "hunter2hunter2 | stats count() by deployment");
        await shows(page, "#table", /No record matches/);
      });
    }));
}

test("a line of 1 MB is cut until it is opened", () =>
  withTestbed(async (bed) => {
    const line = "printf 'INFO '; yes 'long text' | head -n 99999 | tr '\\n' ' '; echo 0123needle";
    const name = await bed.container("long", `${line}; ${IDLE}`);
    await visit(browser, linkTo(await bed.dashboard(), "view=logs&q=needle"), async (page) => {
      await loaded(page, "#log");
      await bed.print(name, `${line}; echo INFO short needle`);
      await shows(page, "#log .message", /^(long text.{1,2100}0123needle\n){2}short needle$/);
      await page.locator("#log .line").nth(1).click();
      await shows(page, "#record pre button", /of 1,000,000 characters/);
    });
  }));

test("the archive has the log and the calls of a removed container", () =>
  withTestbed(async (bed) => {
    const name = await bed.container("git", FAILING);
    await visit(browser, linkTo(await bed.pipeline()), async (page) => {
      await shows(page, "#rows", /push fails/);
      await bed.archived("completed in");
      await bed.run("docker", "rm", "--force", name);
      await page.locator(`#rows [data-key=${name}]`).waitFor({ state: "detached" });
      await page.selectOption("#preset", "7d");
      await shows(page, "#report-range", /7 days/);
      await loaded(page, "#report");
      await page.getByRole("link", { name: `Log of ${name}/push` }).click();
      await page.click("#picked");
      await shows(page, "#choices label", new RegExp(`^${name}removed$`));
      await page.keyboard.press("Escape");
      await page.locator("#log .line", { hasText: "API 403" }).last().click();
      await shows(page, "#record dl", /toolpush/);
      await page.click("#record .name");
      await shows(page, "#findings", /may have been removed.*from the archive/);
      await shows(page, "#log", /API 403.*was removed/);
      await shows(page, ".total b", /^7\n6\n/);
    });
  }));

test("the rows of a Compose project stay together", () =>
  withTestbed(async (bed) => {
    for (const [name, project] of Object.entries({ a: "shop", b: "blog", c: "shop" })) {
      await bed.container(name, IDLE, `--label=com.docker.compose.project=${project}`);
    }
    await visit(browser, linkTo(await bed.dashboard()), (page) =>
      shows(page, "#rows h3, #rows .name", /^shop\na\S+\nc\S+\nblog\nb\S+$/m),
    );
  }));
