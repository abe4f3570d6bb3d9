// The unchanged output of `mcpp init web` in Chromium, on two projects of real Compose.
//
// These containers have the label of an MCP server, and a test makes the engine forget its events.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { launch, text, texts, type } from "../chromium";
import { confirmChange, linkTo, shows, visit } from "./page";
import { binary, type Dashboard, eventually, IDLE, IMAGE, repeat, stop, type Testbed, withTestbed } from "./testbed";

const program = process.env.COMPOSE ?? assert.fail("set COMPOSE to the path of docker-compose");
const browser = await launch();
after(() => browser.close());

const FAILURES = repeat(6, "Tool 'push' failed after 66ms: API 403");
const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const row = (container: string) => `#rows [data-key="${container}"]`;
const request = ({ url, token }: Dashboard, route: string) =>
  fetch(`${url}api/${route}`, { headers: { authorization: `Bearer ${token}` } });
const initWeb = (bed: Testbed) => bed.pipeline((text) => text);

type Services = Record<string, { script?: string; labels?: string[]; restart?: string; scale?: number }>;

/** Starts a project with the services `api` and `api-gateway`, and those given. Each logs that it is ready. */
async function project(bed: Testbed, prefix: string, more: Services = {}) {
  const name = bed.name(prefix);
  const all: Services = { api: {}, "api-gateway": {}, ...more };
  const services = Object.entries(all).map(([service, { script = IDLE, labels = [], ...own }]) => [
    service,
    {
      image: IMAGE,
      pull_policy: "never",
      network_mode: "none",
      stop_grace_period: "0s",
      labels: [bed.label, "mcpp.collect=true", ...labels],
      command: [
        "sh",
        "-c",
        `echo level=info project=cloud service=checkout msg=\\"ready ${prefix}.${service} now\\"; ${script}`.replaceAll(
          "$",
          "$$$$",
        ),
      ],
      ...own,
    },
  ]);
  const file = bed.write(`${prefix}.yaml`, JSON.stringify({ name, services: Object.fromEntries(services) }));

  const compose = (...args: string[]) => bed.run(program, "--file", file, ...args);
  await compose("up", "--detach");
  return { name, compose, container: (service: string, number = 1) => `${name}-${service}-${number}` };
}

const withProjects = (
  more: Services,
  body: (bed: Testbed, shop: Project, mail: Project) => Promise<void>,
): Promise<void> => withTestbed(async (bed) => body(bed, await project(bed, "shop", more), await project(bed, "mail")));

type Project = Awaited<ReturnType<typeof project>>;

/** Searches, and waits for exactly these servers' first lines. */
async function finds(page: Page, search: string, expected: string, notice = /^$/): Promise<void> {
  await type(page, "#search", search);
  await eventually(async () => {
    assert.equal(new URLSearchParams(new URL(page.url()).hash.slice(1)).get("q"), search);
    const found = [...(await text(page, "#log")).matchAll(/ready (\S+) now/g)].map(([, server]) => server);
    assert.equal(found.sort().join(" "), expected, search);
    assert.match(await text(page, "#log-notes .notice"), notice, search);
  });
}

test("a project and a service find the same lines in the containers, the archive and an export", () =>
  withProjects({}, async (bed, shop, mail) => {
    const check = async (page: Page) => {
      await finds(page, `project:${shop.name}`, "shop.api shop.api-gateway");
      await finds(page, `-project:${shop.name}`, "mail.api mail.api-gateway");
      await finds(page, "service:api", "mail.api shop.api");
      await finds(page, `project:${shop.name} service:api`, "shop.api");
      await finds(page, `project == "${shop.name}" and service != "api"`, "shop.api-gateway");
      await finds(page, `project != "${shop.name}"`, "mail.api mail.api-gateway");
      await finds(page, 'service == "api" and service == "checkout"', "mail.api shop.api");
      assert.doesNotMatch(await text(page, "#log"), /compose_/);
    };

    const live = await bed.dashboard();
    await visit(browser, linkTo(live, "view=logs"), check);
    await stop(live.child);

    const exported = bed.write("export.ndjson", await bed.run(binary(), "logs", "--label", bed.label, "--format=json"));
    const pipeline = await initWeb(bed);
    await bed.archived("ready", 4);
    await Promise.all([shop.compose("down"), mail.compose("down")]);
    await visit(browser, linkTo(pipeline, "view=logs"), check);
    const download = await request(pipeline, `download?format=ndjson&q=project:${shop.name}+ready`);
    assert.deepEqual((await download.text()).match(/ready \S+/g)?.sort(), ["ready shop.api", "ready shop.api-gateway"]);
    await stop(pipeline.child);

    const viewer = await bed.serve("dashboard", exported, `--web=127.0.0.1:${await bed.webPort()}`);
    await visit(browser, linkTo(viewer, "view=logs"), check);
  }));

test("an archive without projects says so", () =>
  withProjects({}, async (bed, shop) => {
    const timestamp = new Date(Date.now() - 60_000).toISOString();
    const deployment = shop.container("old");
    const old = { timestamp, level: "INFO", deployment, container: "0".repeat(64), message: "ready shop.old now" };
    mkdirSync(join(bed.directory, "archive"));
    bed.write("archive/logs.ndjson", `${JSON.stringify(old)}\n`);

    const pipeline = await initWeb(bed);
    await bed.archived("ready", 5);
    await visit(browser, linkTo(pipeline, "view=logs"), (page) =>
      finds(page, `project:${shop.name}`, "shop.api shop.api-gateway", /older lines .* have no Compose project/),
    );
  }));

test("a silence has the target that its dialog names, and stays listed after its alert", () =>
  withProjects(
    { pay: { script: "until [ -e /crash ]; do sleep 0.1; done; exit 1", restart: "always" } },
    async (bed, shop) => {
      const pay = shop.container("pay");
      await visit(browser, linkTo(await initWeb(bed)), async (page) => {
        await shows(page, row(pay), /pay/);
        await bed.print(pay, FAILURES);
        await shows(page, "#summary", /1 alert firing/);
        await button(page, `Silence ${pay}/push`).click();
        await confirmChange(page);
        await shows(page, "#summary", /^(?!.*firing).*1 alert silenced/s);
        await page.locator("#silences button").click();
        await confirmChange(page);

        await button(page, `Silence ${pay}/push`).click();
        await bed.run("docker", "exec", pay, "touch", "/crash");
        await shows(page, row(pay), /crash loop/);
        await confirmChange(page);
        await shows(page, "#silences code", new RegExp(`^${pay}/push$`));

        await shop.compose("down");
        await page.locator("#silences button").click();
        await confirmChange(page);
        await page.locator("#silences button").waitFor({ state: "detached" });
      });
    },
  ));

test("a removed container keeps its name, its project and its log", () =>
  withProjects({ pay: {} }, async (bed, shop) => {
    const pay = shop.container("pay");
    await visit(browser, linkTo(await initWeb(bed)), async (page) => {
      await shows(page, row(pay), /pay/);
      await bed.print(pay, FAILURES);
      await shows(page, "#summary", /1 alert firing/);
      await shows(page, "#tools .name", /^pay\/push$/m);

      await shop.compose("rm", "--stop", "--force", "pay");
      await shows(page, "#rows", new RegExp(`^${shop.name}ALERTpay\\d.*was removed`));
      await page.click("#rows .name");
      await shows(page, "#log", /API 403/);
      await page.reload();
      await shows(page, "#tools .name", /^pay\/push$/m);
    });
  }));

test("the containers of a template are one choice, as in the report", () =>
  withProjects({ git: { labels: ["template=github"], scale: 2 } }, async (bed, shop) => {
    await bed.print(shop.container("git", 2), FAILURES);
    const pipeline = await initWeb(bed);
    await bed.archived("API 403", 6);
    await visit(browser, linkTo(pipeline, "view=logs"), async (page) => {
      await shows(page, "#log", /ready mail/);
      await page.click("#picked");
      await page.locator("#picker-status:empty").waitFor({ state: "attached" });
      assert.deepEqual(
        (await texts(page, "#server-choices label")).filter((name) => name.includes("git")),
        ["github"],
      );
      await page.getByRole("checkbox", { name: "github" }).check();
      await shows(page, "#log", /^(?!.*ready mail).*API 403/s);
    });
  }));

test("a replacement has only its own failures", () =>
  withProjects({ pay: {} }, async (bed, shop) => {
    const pay = shop.container("pay");
    await visit(browser, linkTo(await initWeb(bed)), async (page) => {
      await shows(page, row(pay), /pay/);
      await bed.print(pay, `${repeat(6, "tool_call: search")}; ${repeat(6, "tool_error: push API 403")}`);
      await shows(page, "#summary", /1 alert firing/);
      assert.doesNotMatch(await text(page, row(pay)), /6 of 6 tool calls/);

      await shop.compose("up", "--detach", "--force-recreate", "pay");
      await bed.print(pay, `echo "Tool 'search' completed in 12ms"`);
      await shows(page, row(pay), /^okpay/);
      await shows(page, row(`alert ${pay}`), /push/);
      assert.doesNotMatch(await text(page, row(pay)), /failed/);

      await bed.print(pay, FAILURES);
      await shows(page, row(pay), /push fails/);
      await page.locator(row(`alert ${pay}`)).waitFor({ state: "detached" });
    });
  }));

test("what the engine has forgotten is unknown", () =>
  withProjects({ pay: { script: "echo ERROR no key; exit 1", restart: "always" } }, async (bed, shop, mail) => {
    const [pay, gateway] = [shop.container("pay"), shop.container("api-gateway")];
    const first = await initWeb(bed);
    await visit(browser, linkTo(first), async (page) => {
      await shop.compose("stop", "api-gateway");
      await shows(page, row(gateway), /stopped by request/);
      await shows(page, row(pay), /crash loop/);
    });
    await eventually(() => bed.run("sh", "-c", `grep -rq '"cause":"Requested"' data`));
    await stop(first.child);
    for (let run = 0; run < 110; run += 1) await bed.run("docker", "exec", mail.container("api"), "true");

    const second = await initWeb(bed);
    await visit(browser, linkTo(second), (page) => shows(page, row(gateway), /^stop.*stopped by request/s));
    await stop(second.child);

    for (const folder of ["data", "archive"]) rmSync(join(bed.directory, folder), { recursive: true });
    const third = await initWeb(bed);
    await visit(browser, linkTo(third), async (page) => {
      await shows(page, row(gateway), /^stop.*has forgotten whether by request/s);
      await shows(page, row(pay), /crash loop/);
      const lines = await eventually(() => readFileSync(bed.archive, "utf8").match(/.*no key.*/g) ?? assert.fail());
      const crashed = Date.parse(JSON.parse(lines[0]).timestamp);
      await eventually(async () => {
        const { since } = (await (await request(third, `servers/${pay}`)).json()).row;
        assert.ok(Date.parse(since) < crashed + 1000, `${since} is after the first crash`);
        const [loop] = (await (await request(third, "report?since=1h")).json()).data.report.crash_loops;
        assert.ok(Date.parse(loop.first) < crashed + 2000, `the report's loop begins at ${loop.first}`);
      });
    });
  }));
