// Opens reports of the binary $MCPP in Chromium. Expected figures are computed from the records, not from the report.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { gunzipSync } from "node:zlib";
import type { BrowserContextOptions, Page } from "playwright-core";
import { across, assertAccessible, launch, parseDuration, text, texts, type } from "./chromium";

interface LogRecord {
  timestamp?: string;
  template: string;
  level?: string;
  message: string;
  tool?: string;
  tool_call?: boolean;
  tool_error?: string;
  tool_duration_ms?: number;
  "event.kind"?: string;
}

const EXAMPLE = "../fixtures/incident.ndjson.gz";
const [SINCE, UNTIL] = ["2026-03-10 02:00", "2026-03-10 04:00"];
const iso = (time: string) => new Date(`${time.replace(" ", "T")}Z`).toISOString();
const lines = gunzipSync(readFileSync(EXAMPLE)).toString().trim().split("\n");
const example: LogRecord[] = lines.map((line) => JSON.parse(line));
const directory = mkdtempSync(join(tmpdir(), "mcpp-report-"));
const browser = await launch();
after(async () => {
  await browser.close();
  rmSync(directory, { recursive: true });
});

/** Writes a report, and returns its URL. */
function analyze(name: string, ...args: string[]): string {
  const env = { TZ: "UTC", HOME: directory, DOCKER_HOST: "unix:///nonexistent/engine.sock" };
  const mcpp = process.env.MCPP ?? "../target/debug/mcpp";
  const path = join(directory, `${name}.html`);
  writeFileSync(path, execFileSync(mcpp, ["analyze", ...args, "--format", "html"], { env, maxBuffer: 1 << 30 }));
  return pathToFileURL(path).href;
}

function analyzeRecords(name: string, records: LogRecord[]): string {
  const path = join(directory, `${name}.ndjson`);
  const line = (record: LogRecord) => `${JSON.stringify({ ...record, deployment: record.template })}\n`;
  writeFileSync(path, records.map(line).join(""));
  return analyze(name, path);
}

const incident = analyze("incident", EXAMPLE, "--since", iso(SINCE), "--until", iso(UNTIL), "--compare", "yesterday");

/** Runs `body` on a page that must log no error, request nothing, and fit its window. */
async function visit(url: string, options: BrowserContextOptions, body: (page: Page) => Promise<void>) {
  // A zone with an odd offset shows every use of local time.
  const page = await browser.newPage({
    viewport: { width: 1400, height: 900 },
    timezoneId: "Asia/Kathmandu",
    ...options,
  });
  page.setDefaultTimeout(120_000);
  const faults: string[] = [];
  page.on("console", (message) => faults.push(message.text()));
  page.on("pageerror", (error) => faults.push(String(error)));
  page.on("request", (request) => request.url().split("#")[0] === url.split("#")[0] || faults.push(request.url()));
  await page.goto(url);
  assert.deepEqual(faults, []);
  await body(page);
  assert.deepEqual(faults, []);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), page.viewportSize()?.width);
  await page.close();
}

const phone = { viewport: { width: 400, height: 800 }, hasTouch: true };
const shownRange = (page: Page) => Promise.all([page.inputValue("#from"), page.inputValue("#to")]);

function toolRows(page: Page): Promise<string[][]> {
  return page.$$eval("tbody tr", (rows) => rows.map((row) => [...row.children].map((cell) => cell.textContent ?? "")));
}

/** Compares the totals, the tools and the errors with the example's records in the shown range. */
async function assertFigures(page: Page, server?: string) {
  const [from, to] = await shownRange(page);
  const exact = from === SINCE && to === UNTIL;
  const records = example.filter(({ timestamp = "", template }) => {
    const time = `${timestamp.slice(0, 23)}Z`;
    return time >= iso(from) && time < iso(to) && template === (server ?? template);
  });
  const count = (of: LogRecord[], key: keyof LogRecord) =>
    of.filter((record) => record[key]).length.toLocaleString("en");
  const name = (record: LogRecord) => `${record.template}/${record.tool}`;
  const rows = await toolRows(page);
  assert.deepEqual(
    rows.map(([tool]) => tool).sort(),
    [...new Set(records.filter(({ tool }) => tool).map(name))].sort(),
  );
  for (const [tool, calls, failed, , ...cells] of rows) {
    const own = records.filter((record) => name(record) === tool);
    const expected = [tool === "docs/get_page" ? "–" : count(own, "tool_call"), count(own, "tool_error")];
    assert.deepEqual([calls, failed], expected, tool);
    const durations = own.flatMap((record) => record.tool_duration_ms ?? []).sort((a, b) => a - b);
    for (const [at, percent] of [50, 95, 99, 100].entries()) {
      const right = durations[Math.ceil((percent * durations.length) / 100) - 1];
      assert.equal(cells[at] === "–", right === undefined, tool);
      if (right === undefined) continue;
      assert.equal(cells[at]?.startsWith("≈"), !exact);
      // Rounding to two digits changes a value by up to 5 %, and so do the buckets.
      assert.ok(
        Math.abs(parseDuration(cells[at]) / right - 1) < (exact ? 0.05 : 0.1),
        `${tool}: ${cells[at]}, ${right}`,
      );
    }
  }
  assert.deepEqual((await texts(page, ".total b")).slice(0, 2), [
    count(records, "tool_call"),
    count(records, "tool_error"),
  ]);
  const limited = records.filter(({ message }) => message.includes("rate limit")).length;
  const groups = page.locator("#errors summary", { hasText: "rate limit" }).locator(".lead");
  assert.deepEqual(await groups.allTextContents(), limited ? [String(limited)] : []);
  const exits = records.filter((record) => record["event.kind"] === "container_exit");
  assert.equal(await page.locator("#events .badge", { hasText: "EXIT" }).count(), exits.length);
}

for (const width of [1400, 400]) {
  for (const colorScheme of ["light", "dark"] as const) {
    test(`the page is accessible at ${width} pixels, ${colorScheme}`, () =>
      visit(incident, { viewport: { width, height: 900 }, colorScheme }, async (page) => {
        assert.equal(await page.locator("canvas").count(), 3);
        await assertAccessible(page);
      }));
  }
}

test("the headline and the comparison describe the incident", () =>
  visit(incident, {}, async (page) => {
    assert.equal(await text(page, "h1"), "Failures of github/create_issue rose at 03:05 UTC");
    assert.match(await text(page, ".story"), /^4 minutes after the redeploy of github \(1\.8\s→\s1\.9\)/);
    assert.match(await text(page, ".coverage"), /8 of 10 servers, and unknown on browser, docs\./);
    const differences = await text(page, "#compare .row");
    for (const row of [/^NEWgithub.*rate limit/m, /^NEWdatabase.*refused/m, /^SLOWjira\/search/m, /^GONEslack/m]) {
      assert.match(differences, row);
    }
    assert.match(await text(page, "#events .row"), /^LOOPdatabase8 crashes.*^EXITsearchcode 137: out of memory/ms);
    await assertFigures(page);
  }));

test("a drag on any chart and the server filter apply to everything", () =>
  visit(incident, {}, async (page) => {
    for (const chart of [0, 1, 2]) {
      // From 03:16:30 back to 02:45:30.
      const [start, end] = await across(page, chart, 76.5 / 120, 45.5 / 120);
      await page.mouse.move(start.x, start.y);
      await page.mouse.down();
      await page.mouse.move(end.x, end.y, { steps: 3 });
      await page.mouse.up();
      assert.deepEqual(await shownRange(page), ["2026-03-10 02:45", "2026-03-10 03:17"]);
      await assertFigures(page);
      await page.selectOption("#server", "github");
      await assertFigures(page, "github");
      assert.deepEqual(await texts(page, "#compare .name"), ["github/create_issue"]);
      await page.click("#reset");
      assert.deepEqual(await shownRange(page), [SINCE, UNTIL]);
    }
    await assertFigures(page);
  }));

test("the cursor shows a bar's value", () =>
  visit(incident, {}, async (page) => {
    const [point] = await across(page, 1, 70.5 / 120, 0);
    await page.mouse.move(point.x, point.y);
    await page.locator(".readout", { hasText: "2026-03-10 03:10 – 03:11" }).first().waitFor();
    const minute = example.filter(({ timestamp }) => timestamp?.startsWith("2026-03-10T03:10"));
    assert.equal(await text(page, ".calls b"), String(minute.filter((record) => record.tool_call).length));
    assert.equal(await text(page, ".failed b"), String(minute.filter((record) => record.tool_error).length));
  }));

test("a finger selects and resets a range", () =>
  visit(incident, phone, async (page) => {
    const [start, end] = await across(page, 0, 31 / 120, 89 / 120);
    const session = await page.context().newCDPSession(page);
    await session.send("Input.dispatchTouchEvent", { type: "touchStart", touchPoints: [start] });
    await session.send("Input.dispatchTouchEvent", { type: "touchMove", touchPoints: [end] });
    await session.send("Input.dispatchTouchEvent", { type: "touchEnd", touchPoints: [] });
    await page.locator("#range.active").waitFor();
    assert.deepEqual(await shownRange(page), ["2026-03-10 02:30", "2026-03-10 03:30"]);
    await assertFigures(page);
    await page.getByRole("button", { name: "Show the whole period" }).click();
    assert.deepEqual(await shownRange(page), [SINCE, UNTIL]);
  }));

test("the keyboard sets the range, sorts and opens an error", () =>
  visit(incident, {}, async (page) => {
    await type(page, "#from", "03:10");
    assert.deepEqual(await shownRange(page), ["2026-03-10 03:10", UNTIL]);
    await assertFigures(page);
    await type(page, "#to", "soon");
    assert.equal(await text(page, "#range-error"), `Write times like ${SINCE}.`);
    await type(page, "#to", "03:00");
    assert.match(await text(page, "#range-error"), /must start before it ends/);
    await page.press("#reset", "Enter");
    assert.deepEqual(await shownRange(page), [SINCE, UNTIL]);

    await page.focus("#sort-p95_ms");
    for (const sign of [-1, 1]) {
      await page.keyboard.press("Enter");
      const cells = (await toolRows(page)).map((row) => row[5]);
      assert.deepEqual(cells.splice(-2), ["–", "–"]);
      const values = cells.map(parseDuration);
      assert.deepEqual(
        values,
        [...values].sort((a, b) => sign * (a - b)),
      );
    }

    const group = page.locator("#errors details", { hasText: "Connection refused" });
    assert.equal(await group.locator("pre").isVisible(), false);
    await group.locator("summary").press("Enter");
    assert.match(await group.innerText(), /\/app\/storage\.py in open_pool.*Traceback \(most recent call last\)/s);
  }));

test("a server without visible calls has unknown figures", () =>
  visit(incident, {}, async (page) => {
    await page.selectOption("#server", "browser");
    assert.deepEqual(await texts(page, ".total b"), ["–", "–", "–"]);
    assert.match(await text(page, "#tools"), /no tool calls/);
  }));

function failure(timestamp: string | undefined, template: string, tool: string, message = "it broke"): LogRecord {
  return {
    timestamp,
    level: "ERROR",
    message,
    template,
    tool,
    tool_call: true,
    tool_error: "tool",
    tool_duration_ms: 5,
  };
}

test("names and messages stay text", () => {
  const names = [
    "</script><b id=odd>x</b>",
    "<img id=odd src=x onerror=alert()>",
    "<!--<script>",
    "{{data}}$&",
    "W".repeat(100),
  ];
  const records = names.map((name) => failure("2026-03-10T03:00:00Z", name, name, name));
  return visit(analyzeRecords("<i id=odd>", records), phone, async (page) => {
    assert.deepEqual((await texts(page, "tbody th")).sort(), names.map((name) => `${name}/${name}`).sort());
    assert.deepEqual((await texts(page, "pre")).sort(), [...names].sort());
    assert.match(await text(page, ".source"), /<i id=odd>\.ndjson$/);
    await page.selectOption("#server", names[0] ?? "");
    assert.equal((await toolRows(page)).length, 1);
    assert.equal(await page.locator("#odd").count(), 0);
  });
});

test("distant times count in the tables and stay off the charts", () => {
  const days = ["1970-01-01", ...Array(20).fill("2026-03-10"), ...Array(30).fill("2026-04-10"), "2100-01-01"];
  const records = days.map((day) => failure(`${day}T03:00:01Z`, "files", "read"));
  return visit(analyzeRecords("distant", records), {}, async (page) => {
    assert.deepEqual(
      (await shownRange(page)).map((time) => time.slice(0, 10)),
      ["2026-03-10", "2026-04-10"],
    );
    assert.equal((await toolRows(page))[0]?.[1], "52");
    assert.match(await text(page, "#charts"), /The charts lack 2 calls/);
    await type(page, "#from", "2026-04-01");
    assert.equal((await toolRows(page))[0]?.[1], "30");
  });
});

test("records without times have tables but no charts", () => {
  const path = join(directory, "plain.log");
  writeFileSync(path, "INFO ready\nERROR disk is full\n");
  return visit(analyze("plain", path), phone, async (page) => {
    assert.match(await text(page, "#charts"), /No record has a time/);
    assert.match(await text(page, "#errors summary"), /disk is full/);
    assert.equal(await page.isVisible("#from"), false);
    await assertAccessible(page);
  });
});

test("an empty input has only a headline", () =>
  visit(analyzeRecords("empty", []), {}, async (page) => {
    assert.equal(await text(page, "h1"), "No records");
    assert.equal(await page.isVisible("main"), false);
  }));

test("a report of one second shows that second", () => {
  const records = ["00.100", "00.900"].map((time) => failure(`2026-03-10T03:00:${time}Z`, "files", "read"));
  return visit(analyzeRecords("second", records), {}, async (page) => {
    assert.deepEqual(await shownRange(page), ["2026-03-10 03:00", "2026-03-10 03:00:01"]);
    assert.deepEqual(await texts(page, ".total b"), ["2", "2", "≈ 5 ms"]);
  });
});

test("long lists show more rows on request, and sort all rows", () => {
  const records = Array.from({ length: 500 }, (_, n) => failure("2026-03-10T03:00:00Z", `s${n % 10}`, `tool_${n}`));
  return visit(analyzeRecords("many", records), {}, async (page) => {
    assert.equal((await toolRows(page)).length, 20);
    await page.click("#tools .more");
    assert.equal((await toolRows(page)).length, 220);
    await page.click("#sort-tool");
    await page.click("#sort-tool");
    assert.equal((await toolRows(page))[0]?.[0], "s9/tool_499");
  });
});

const fragment = (page: Page) => page.evaluate(() => location.hash);

async function shownView(page: Page) {
  const fields = await Promise.all(["#server", "#from", "#to", "#search"].map((field) => page.inputValue(field)));
  return { fields, sort: await text(page, "[aria-sort=descending]"), content: await text(page, "section") };
}

test("a link, reload and Back restore the view", () =>
  visit(incident, {}, async (page) => {
    const earlier = [];
    for (const change of [
      () => type(page, "#from", "03:10"),
      () => page.selectOption("#server", "github"),
      () => page.locator("#search").pressSequentially("rate limit"),
      () => page.click("#sort-p95_ms"),
    ]) {
      earlier.unshift({ view: await shownView(page), status: await text(page, "#status") });
      await change();
    }
    const [last, link] = [await shownView(page), await fragment(page)];
    assert.equal(link, "#from=2026-03-10T03:10:00Z&to=2026-03-10T04:00:00Z&server=github&q=rate+limit&sort=-p95_ms");
    await visit(incident + link, {}, async (other) => assert.deepEqual(await shownView(other), last));
    await page.reload();
    assert.deepEqual(await shownView(page), last);
    for (const { view, status } of earlier) {
      await page.goBack();
      await page.getByText(status, { exact: true }).waitFor();
      await page.locator("[aria-sort]", { hasText: view.sort }).waitFor();
      assert.deepEqual(await shownView(page), view);
    }
    assert.equal(await fragment(page), "");
  }));

test("damaged parts of a fragment are ignored", () =>
  visit(`${incident}#server=github`, {}, async (page) => {
    await assertFigures(page, "github");
    const expected = await shownView(page);
    for (const damage of [
      "%E0%A4%&&==&sort=constructor",
      "from=2026-03-10T08:30",
      "from=2026-13-40T03:00:00Z",
      "from=2026-03-10T03:30:00Z&to=2026-03-10T03:00:00Z",
      "from=2020-01-01T00:00:00Z&to=2020-01-02T00:00:00Z",
    ]) {
      await page.goto(`${incident}#server=github&${damage}`);
      await page.reload();
      assert.deepEqual(await shownView(page), expected, damage);
    }
    await page.goto(`${incident}#server=absent`);
    await page.getByText("Showing all servers").waitFor();
    await assertFigures(page);
  }));

test("the search finds tools, patterns, examples and exits", () =>
  visit(incident, phone, async (page) => {
    const find = async (query: string, selector: string) => {
      await page.fill("#search", query);
      return texts(page, selector);
    };
    assert.deepEqual(await find("JIRA/sea", "tbody th"), ["jira/search"]);
    assert.deepEqual(await find(" limit  rate", "#searchable .name"), ["github/create_issue", "github/create_issue"]);
    assert.match((await find("<*>", "#errors summary")).join(), /<\*>/);
    assert.match((await find("most recent call", "#errors summary")).join(), /Connection refused/);
    for (const query of ["out of memory", "code 137"]) assert.deepEqual(await find(query, "#events .name"), ["search"]);
    assert.deepEqual(await find("loop", "#events .badge"), ["LOOP", ...Array(8).fill("EXIT")]);
    const odd = "<b id=odd>.*( &q=#%3A+ü";
    const messages = ["tool", "error", "redeploy or exit"].map((noun) => `No ${noun} matches “${odd}”.`);
    assert.deepEqual(await find(odd, "#searchable .empty"), messages);
    await page.reload();
    assert.deepEqual(await texts(page, "#searchable .empty"), messages);
    await assertAccessible(page);
    await page.click("#reset");
    assert.equal(await fragment(page), "");
    await assertFigures(page);
  }));

test("a phone shows p95 without scrolling sideways", async () => {
  const long = analyzeRecords("long", [failure("2026-03-10T03:00:00Z", "files", "W".repeat(100), "no ".repeat(99))]);
  for (const url of [incident, `${incident}#from=2026-03-10T02:10:00Z`, long]) {
    await visit(url, phone, async (page) => {
      assert.equal(await page.$eval("#tool-table", (table) => table.scrollWidth - table.clientWidth), 0);
      for (const selector of ["#sort-p95_ms", "td:nth-child(6)"]) {
        const box = await page.locator(selector).first().boundingBox();
        assert.ok(box && box.width > 0 && box.x + box.width < phone.viewport.width);
      }
    });
  }
});

/** Copies a report with `zone` in its data, and returns the copy's URL. */
function inZone(url: string, zone: string): string {
  const path = join(directory, "zoned.html");
  const page = readFileSync(new URL(url), "utf8").replace(/(?<=type="application\/json">)[^<]*/, (json) => {
    const data = JSON.parse(json);
    data.report.zone = zone;
    return JSON.stringify(data).replaceAll("<", "\\u003c");
  });
  writeFileSync(path, page);
  return pathToFileURL(path).href;
}

/** Reloads the page, and returns the texts that it draws on the first chart. */
async function chartLabels(page: Page) {
  await page.addInitScript(() => {
    CanvasRenderingContext2D.prototype.fillText = function (label) {
      this.canvas.dataset.labels = `${this.canvas.dataset.labels ?? ""}${label}|`;
    };
  });
  await page.reload();
  return (await page.locator("canvas[data-labels]").first().getAttribute("data-labels")) ?? "";
}

for (const [zone, name, from, onset, redeploy, ticks] of [
  ["Europe/Berlin", "Europe/Berlin", "2026-03-10 03:00", "04:05", "04:01", /^03:00\|03:10\|/],
  ["+05:45", "UTC+05:45", "2026-03-10 07:45", "08:50", "08:46", /^07:50\|08:00\|/],
  ["-02:30", "UTC-02:30", "2026-03-09 23:30", "2026-03-10 00:35", "2026-03-10 00:31", /23:50\|Mar 10\|00:10/],
  ["Mars/Olympus", "UTC", SINCE, "03:05", "03:01", /^02:00\|02:10\|/],
] as const) {
  test(`a report with the zone ${zone} shows times in ${name}`, () =>
    visit(inZone(incident, zone), {}, async (page) => {
      assert.equal(await text(page, "h1"), `Failures of github/create_issue rose at ${onset} ${name}`);
      assert.equal(await page.getByLabel(`From (${name})`).inputValue(), from);
      assert.ok((await text(page, "#events .row:has(.change) .aside")).startsWith(redeploy));
      assert.ok((await text(page, "#errors .example")).includes(`Seen ${onset}`));
      assert.doesNotMatch((await text(page, "header, main, footer")).replaceAll(name, ""), /UTC/);
      assert.match(await chartLabels(page), ticks);
      await type(page, "#from", onset);
      await type(page, "#to", "03:30Z");
      assert.equal(await fragment(page), "#from=2026-03-10T03:05:00Z&to=2026-03-10T03:30:00Z");
    }));
}

/** A report in Berlin's zone, with a record at each of the UTC times. */
function inBerlin(...times: string[]): string {
  const records = times.map((time) => failure(iso(time), "files", "read"));
  return inZone(analyzeRecords("berlin", records), "Europe/Berlin");
}

test("the hour that a clock change repeats has offsets", () =>
  visit(inBerlin("2026-10-24 23:00", "2026-10-25 04:00"), {}, async (page) => {
    assert.match(await chartLabels(page), /01:30\|02:00\|02:30\|02:00\|02:30\|03:00/);
    await type(page, "#to", "02:15+01:00");
    await type(page, "#from", "02:30");
    assert.deepEqual(await shownRange(page), ["2026-10-25 02:30+02:00", "2026-10-25 02:15+01:00"]);
    assert.equal(await fragment(page), "#from=2026-10-25T00:30:00Z&to=2026-10-25T01:15:00Z");
  }));

test("ticks stay on round times across a clock change", async () => {
  for (const [from, to, ticks] of [
    ["2026-03-28 23:00", "2026-03-29 04:00", /^Mar 29\|00:30\|01:00\|01:30\|03:00/],
    ["2026-03-24 00:00", "2026-04-04 00:00", /Mar 28\|Mar 29\|Mar 30\|Mar 31\|Apr 1/],
    ["2026-01-15 00:00", "2026-12-15 00:00", /^2026-02\|2026-03\|2026-04\|2026-05/],
  ] as const) {
    await visit(inBerlin(from, to), {}, async (page) => assert.match(await chartLabels(page), ticks));
  }
});

test("the headline names failures that have no error line", async () => {
  const exit = {
    deployment: "db",
    message: "exited",
    "event.kind": "container_exit",
    exit_code: 139,
    stop_requested: false,
  };
  const request = {
    logger: "mcpp.wrap",
    message: "request failed",
    "mcpp.call": "a-1",
    "mcp.method.name": "resources/read",
    "error.type": "protocol",
  };
  const time = "2026-03-10T02:00:00Z";
  for (const [record, expected] of [
    [{ timestamp: time, level: "WARN", ...exit }, /The logs have 1 crash/],
    [{ time, level: "warn", ...request }, /1 request failed.*1 of 1 resources\/read request failed/s],
  ] as const) {
    const path = join(directory, "warning.log");
    writeFileSync(path, `${JSON.stringify(record)}\n`);
    await visit(analyze("warning", path), {}, async (page) => assert.match(await text(page, "#headline"), expected));
  }
});
