// The dashboard beside the other commands, in floods and outages, behind nginx, and in every layout.

import assert from "node:assert/strict";
import { resolve } from "node:path";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import type { Report } from "../../shared/data";
import { across, assertAccessible, launch, parseDuration, texts } from "../chromium";
import { CAUSE, FAILING, smallFleet, TRACEBACK } from "./fleet";
import { accountsFor, linkTo, loaded, shows, visit, whileStalled } from "./page";
import {
  binary,
  engineAddress,
  eventually,
  flood,
  freePort,
  HEALTHY,
  hasExited,
  IDLE,
  IMAGE,
  repeat,
  stop,
  type Testbed,
  withTestbed,
} from "./testbed";

const browser = await launch();
after(() => browser.close());

const responding = (status: string) =>
  `exec nc -ll -p 8000 -e sh -c 'read -r request; printf "HTTP/1.1 ${status}\\r\\nContent-Length: 0\\r\\nConnection: close\\r\\n\\r\\n"; cat >/dev/null'`;
const crashing = (times: number) => `echo >>/runs; [ $(wc -l </runs) -gt ${times} ] && ${IDLE}; ${TRACEBACK}; exit 1`;

const TROUBLES: Record<string, [state: string, health: string, why: RegExp, script: string, ...options: string[]]> = {
  // Its last run has yet to pass a health check, so the loop lasts with a constant count.
  loop: [
    "DOWN",
    "critical",
    /crash loop/,
    crashing(3),
    "--restart=always",
    "--health-cmd=true",
    "--health-interval=1h",
  ],
  crashed: ["DOWN", "critical", /code 3/, "echo ERROR URL is not set; exit 3"],
  memory: ["DOWN", "critical", /out of memory/, "sleep 1; exec tail /dev/zero", "--memory=16m", "--memory-swap=16m"],
  unhealthy: [
    "DOWN",
    "critical",
    /health check/,
    IDLE,
    "--health-cmd=false",
    "--health-interval=10s",
    "--health-retries=1",
  ],
  broken: ["DOWN", "critical", /500/, responding("500 Internal Server Error"), "--expose=8000"],
  hung: ["HANG", "critical", /does not answer/, "exec nc -ll -p 8000 -e sleep 60", "--expose=8000"],
  limited: ["WARN", "warning", /429/, responding("429 Too Many Requests"), "--expose=8000"],
  failing: ["WARN", "warning", /push fails, 6 of 6/, FAILING],
  flaky: ["WARN", "warning", /2 of 3/, `${repeat(2, "Tool 'find' failed after 900ms: timeout")}; ${HEALTHY}`],
  restarted: ["WARN", "warning", /restarted/, crashing(1), "--restart=always"],
  stopped: ["stop", "critical", /stopped by request/, IDLE, "--restart=unless-stopped"],
  paused: ["stop", "unknown", /paused/, IDLE],
};

test("the page, the terminal and status agree on twelve troubled servers", () =>
  withTestbed(async (bed) => {
    const troubles = Object.entries(TROUBLES);
    for (const [prefix, [, , , script, ...options]] of troubles) await bed.container(prefix, script, ...options);
    await bed.run("docker", "stop", bed.name("stopped"));
    await bed.run("docker", "pause", bed.name("paused"));
    const flags = [`--label=${bed.label}`, "--data-dir=data"];
    // `status --probe` grants no start period either.
    const alerts = `--alerts=${bed.write("alerts.yaml", "defaults: { not_answering: { start_period: 1s } }")}`;
    const tmux = ["-u", "-f/dev/null", `-S${bed.directory}/tmux`];
    bed.spawn("tmux", ...tmux, "-D");
    await eventually(() =>
      bed.run("tmux", ...tmux, "-N", "new-session", "-d", "-x129", "-y50", binary(), "dashboard", alerts, ...flags),
    );
    await visit(browser, linkTo(await bed.dashboard(alerts)), async (page) => {
      for (const [prefix, [state, , why]] of troubles) {
        await shows(page, `#rows [data-key=${bed.name(prefix)}]`, new RegExp(`^${state}.*${why.source}`));
      }
      await eventually(async () => {
        type Status = { deployment_id: string; status: { health: string; reasons: string[] } };
        // Its exit code reports the servers' health.
        const output = await bed
          .run(binary(), "status", "--probe", "--format=json", ...flags)
          .catch((error) => error.stdout);
        const deployments: Status[] = JSON.parse(output).deployments;
        const screen = await bed.run("tmux", ...tmux, "capture-pane", "-p");
        const terminal = [...screen.matchAll(new RegExp(`^[ >]([A-Za-z]+) +(${bed.name("\\w+")}) .*`, "gm"))];
        assert.deepEqual(
          await texts(page, `#rows [data-key$="${bed.name("")}"] > :is(.state, .name)`),
          terminal.flatMap((row) => row.slice(1)),
        );
        for (const [prefix, [, health, why]] of troubles) {
          const name = bed.name(prefix);
          const [finding = "no finding"] = await texts(page, `#rows [data-key=${name}] .findings p`);
          const words = finding.replace(/\+\d+ more/, "").trim();
          assert.ok(terminal.find((row) => row[2] === name)?.[0].includes(words), `${words}\n${screen}`);
          const { status } = deployments.find((one) => one.deployment_id === name) ?? assert.fail(output);
          assert.equal(status.health, health, name);
          assert.match(status.reasons.join(), why);
        }
      });
    });
  }));

/** Compares the page's report with that of `mcpp analyze` for the range in its URL. Returns the number of calls. */
async function assertFiguresOfAnalyze(bed: Testbed, page: Page): Promise<number> {
  const range = [...new URLSearchParams(new URL(page.url()).hash.slice(1))].map(
    ([name, value]) => `--${name}=${value}`,
  );
  const { tools, error_groups }: Report = JSON.parse(
    await bed.run(binary(), "analyze", `--label=${bed.label}`, "--format=json", ...range),
  );
  const sum = (key: "calls" | "errors") => tools.reduce((sum, tool) => sum + (tool[key] ?? 0), 0);
  await shows(page, ".total b", new RegExp(`^${sum("calls")}\n${sum("errors")}\n`));
  assert.equal(await page.locator("#tools tbody tr").count(), tools.length);
  for (const tool of tools) {
    const [calls, failed, , ...durations] = await texts(page, `#tools tr:has-text('${tool.server}/${tool.tool}') td`);
    assert.deepEqual(
      [Number(calls), Number(failed), ...durations.slice(0, 4).map(parseDuration)],
      [
        tool.calls,
        tool.errors,
        ...[tool.p50_ms, tool.p95_ms, tool.p99_ms, tool.max_ms].map((ms) => Math.round(ms ?? NaN)),
      ],
    );
  }
  assert.deepEqual(
    (await texts(page, "#errors summary .lead")).map(Number).sort(),
    error_groups.map(({ count }) => count).sort(),
  );
  return sum("calls");
}

/** Prints numbered lines until the file `/end` exists. */
const STEADY = `until [ -e /end ]; do echo "INFO line $((n += 1))"; sleep 0.2; done; echo INFO last line; ${IDLE}`;

/** Ends `STEADY`. Each of its lines must be in the list once, or, if `mayLose`, within the period of a marker. */
async function assertNoUnannouncedLoss(bed: Testbed, page: Page, name: string, mayLose = true): Promise<void> {
  await bed.print(name, "touch /end");
  await shows(page, "#log", /last line/);
  const log = await bed.run("docker", "logs", "--timestamps", name);
  const written = [...log.matchAll(/^(\S+) INFO (.*)/gm)];
  assert.ok(written.length > 1, log);
  // The list has elements only for the rows in the viewport.
  await page.setViewportSize({ width: 1400, height: 900 + 30 * written.length });
  await eventually(async () => {
    const shown = await texts(page, "#log .line .message");
    const links = await page.$$eval("#log .marker a", (all) => all.map((link) => link.getAttribute("href") ?? ""));
    const periods = links.map((link) => Object.fromEntries(new URLSearchParams(link)));
    for (const [, time = "", message] of written) {
      const count = shown.filter((text) => text === message).length;
      const isAnnounced = periods.some(({ since = "", until = "" }) => since <= time && time <= until);
      assert.ok(count === 1 || (count === 0 && mayLose && isAnnounced), `${message} is shown ${count} times`);
    }
  });
}

/** Runs `body` on its own Docker daemon. Without a network namespace, the daemon would remove the host's bridge. */
function withPrivateEngine(
  body: (bed: Testbed, outage: (during: () => Promise<void>) => Promise<void>) => Promise<void>,
) {
  return withTestbed(async (host) => {
    const address = `unix://${host.directory}/socket`;
    const paths = ["data-root", "exec-root", "pidfile"].map((name) => `--${name}=${host.directory}/${name}`);
    const flags = ["--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs", "--live-restore"];
    const spawn = () => host.spawn("unshare", "--net", "dockerd", `--host=${address}`, ...paths, ...flags).child;
    let daemon = spawn();
    const start = () =>
      eventually(() => {
        if (hasExited(daemon)) daemon = spawn();
        return host.run("docker", `--host=${address}`, "version");
      });
    try {
      await start();
      await host.run("sh", "-c", `docker save ${IMAGE} | docker --host=${address} load`);
      await withTestbed((bed) => body(bed, (during) => stop(daemon).then(during).finally(start)), address);
    } finally {
      await stop(daemon);
      // With live restore, the daemon leaves its directory mounted.
      await host.run("sh", "-c", "! mountpoint -q data-root || umount data-root");
    }
  });
}

for (const mode of ["dashboard", "pipeline"] as const) {
  test(`${mode}: the figures equal those of analyze, also after a drag`, () =>
    withTestbed(async (bed) => {
      const calls = `for i in $(seq 100 139); do echo "Tool 'read' completed in $((i * 7))ms"
        [ $((i % 3)) = 0 ] && echo "Tool 'push' failed after $((i * 2))ms: API 403"; sleep 0.2; done`;
      const names = await Promise.all(["git", "docs"].map((prefix) => bed.container(prefix, IDLE)));
      const dashboard = await bed[mode]();
      const since = new Date().toISOString();
      await Promise.all(names.map((name) => bed.print(name, calls)));
      if (mode === "pipeline") await bed.archived("Tool '", 106);
      await visit(browser, linkTo(dashboard, `since=${since}&until=${new Date().toISOString()}`), async (page) => {
        await loaded(page, "#report");
        assert.equal(await assertFiguresOfAnalyze(bed, page), 106);
        const [start, end] = await across(page, 0, 0.3, 0.6);
        await page.mouse.move(start.x, start.y);
        await page.mouse.down();
        await page.mouse.move(end.x, end.y, { steps: 3 });
        await page.mouse.up();
        await page.waitForURL(({ hash }) => !hash.includes(since));
        const part = await assertFiguresOfAnalyze(bed, page);
        assert.ok(part > 0 && part < 106, `${part} calls`);
      });
    }));

  test(`${mode}: every line of a flood is shown or counted as skipped`, () =>
    withTestbed(async (bed) => {
      const name = await bed.container("busy", IDLE);
      await visit(browser, linkTo(await bed[mode](), "view=logs&q=flood"), async (page) => {
        await loaded(page, "#log");
        await bed.print(name, flood(7));
        await accountsFor(page, 70_000);
        await bed.print(name, "echo INFO the flood is over");
        await shows(page, "#log", /the flood is over$/);
        await accountsFor(page, 70_001);
      });
    }));

  test(`${mode}: the page greys out without mcpp, and its restart loses no line unannounced`, () =>
    withTestbed(async (bed) => {
      const name = await bed.container("steady", STEADY);
      const first = await bed[mode]();
      await visit(browser, linkTo(first, "view=logs"), async (page) => {
        await shows(page, "#log", /line \d/);
        await stop(first.child);
        await shows(page, "#offline", /since \d\d:\d\d.*Check that mcpp runs/);
        const second = await bed[mode]();
        await shows(page, "#connection", /^live/);
        assert.equal(await page.isVisible("#offline"), false);
        await stop(second.child, "SIGKILL");
        await bed[mode]();
        await assertNoUnannouncedLoss(bed, page, name, mode !== "dashboard");
      });
    }));

  test(`${mode}: an engine's restart is shown, and loses no line unannounced`, () =>
    withPrivateEngine(async (bed, outage) => {
      const name = await bed.container("steady", STEADY);
      const dashboard = await bed[mode]();
      await visit(browser, linkTo(dashboard, "view=logs"), async (page) => {
        await shows(page, "#log", /line \d/);
        await visit(browser, linkTo(dashboard), async (overview) => {
          await outage(() =>
            shows(overview, "#rows", /^LOST.*unreachable/).then(() => shows(page, "#notes", /unreachable/)),
          );
          await shows(overview, "#rows", /^(?!.*LOST).*steady/);
        });
        await assertNoUnannouncedLoss(bed, page, name);
      });
    }));
}

test("a stalled browser delays no sink, and counts the lines that it has skipped", () =>
  withTestbed(async (bed) => {
    const name = await bed.container("busy", IDLE);
    await visit(browser, linkTo(await bed.pipeline(), "view=logs&q=flood"), async (page) => {
      await loaded(page, "#log");
      // The lines exceed all buffers, and the stall outlasts the page's timeout for a silent connection.
      await whileStalled(browser, () => bed.print(name, flood(12)).then(() => bed.archived("flood", 120_000)));
      assert.ok((await accountsFor(page, 120_000)).skipped > 0);
      await shows(page, "#log .marker", /lines skipped/);
      await bed.print(name, "echo INFO the flood is over");
      await shows(page, "#log", /the flood is over$/);
    });
  }));

/** Opens a tab through the DevTools protocol, because Playwright keeps all of its own pages visible. */
async function openTab(url: string) {
  const session = await browser.newBrowserCDPSession();
  const target = await session.send("Target.createTarget", { url });
  const { sessionId } = await session.send("Target.attachToTarget", target);
  const params = { expression: "document.getElementById('log-status')?.textContent" };
  const message = JSON.stringify({ id: 1, method: "Runtime.evaluate", params });
  let reply = "";
  session.on("Target.receivedMessageFromTarget", (event) => (reply = event.message));
  return {
    activate: () => session.send("Target.activateTarget", target),
    close: () => session.send("Target.closeTarget", target),
    showsStatus: (pattern: RegExp) =>
      eventually(async () => {
        await session.send("Target.sendMessageToTarget", { sessionId, message });
        assert.match(reply, pattern);
      }),
  };
}

test("ten tabs work, and each has the lines that were written while it was hidden", (context) =>
  withTestbed(async (bed) => {
    const name = await bed.container("docs", IDLE);
    const link = linkTo(await bed.dashboard(), "view=logs&q=opened");
    const tabs = [];
    for (let count = 1; count <= 10; count++) {
      const tab = await openTab(link);
      context.after(tab.close);
      tabs.push(tab);
      await bed.print(name, `echo INFO opened ${count}`);
      await tab.showsStatus(new RegExp(` ${count} lines? received`));
    }
    for (const tab of tabs) {
      await tab.activate();
      await tab.showsStatus(/ 10 lines received/);
    }
  }));

/** Uses the rows, the report, a record, live lines and a restart of a server that runs `FAILING`. */
async function useEveryPart(bed: Testbed, page: Page, name: string): Promise<void> {
  await shows(page, "#rows", /push fails, 6 of 6/);
  await shows(page, ".total b", /^7\n6\n/);
  await page.click("#to-logs");
  await shows(page, "#log", /API 403/);
  await bed.print(name, "echo INFO written later");
  await page.click("#log .line:has-text('written later')");
  await shows(page, "#record dl", /levelINFO/);
  await page.click("#record .name");
  await page.getByRole("button", { name: `Restart ${name}` }).click();
  await page.click("#confirm");
  await shows(page, "#findings", /12 of 12/);
}

for (const [verb, slash] of Object.entries({ strips: "/", keeps: "" }))
  test(`the page works behind nginx, which ${verb} its path`, () =>
    withTestbed(async (bed) => {
      const name = await bed.container("git", FAILING);
      const address = `127.0.0.1:${await freePort()}`;
      const url = `http://${address}/ops/mcpp/`;
      const alerts = bed.write("alerts.yaml", `web: { url: "${url}", allow: [restart] }`);
      const dashboard = await bed.dashboard(`--alerts=${alerts}`);
      assert.equal(dashboard.url, url);
      const settings = `daemon off; master_process off; pid nginx.pid; events {}
      http { access_log off; ${["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path tmp;`).join(" ")}
        server { listen ${address};
        location /ops/mcpp/ { proxy_pass http://127.0.0.1:${await bed.webPort()}${slash}; } } }`;
      bed.spawn(
        resolve("../target/test-services/nginx/usr/sbin/nginx"),
        "-e",
        "stderr",
        "-p",
        bed.directory,
        "-c",
        bed.write("nginx.conf", settings),
      );
      await eventually(() => fetch(url));
      await visit(browser, linkTo(dashboard), (page) => useEveryPart(bed, page, name));
    }));

test("the page works on Podman", () =>
  withTestbed(async (bed) => {
    // Podman's defaults exceed the limits of test machines.
    const name = await bed.container("git", FAILING, "--ulimit=nofile=1024:1024", "--ulimit=nproc=1024:1024");
    await visit(browser, linkTo(await bed.dashboard("--allow=restart")), (page) => useEveryPart(bed, page, name));
  }, engineAddress("PODMAN")));

test("every screen is accessible at 1400 and 400 pixels, light and dark", () =>
  withTestbed(async (bed) => {
    const { git } = await smallFleet(bed);
    const dashboard = await bed.dashboard("--allow=silence,restart");
    const inspect = async (page: Page, layout: string) => {
      const check = async (screen: string) => {
        await page.locator(".loading:visible, [aria-busy=true]:visible").first().waitFor({ state: "detached" });
        await page.screenshot({ path: `../target/web-screenshots/${screen}-${layout}.png`, fullPage: true });
        assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), page.viewportSize()?.width);
        await assertAccessible(page);
      };
      await shows(page, "#rows", /DOWN.*push fails/s);
      await check("overview");
      await page.click(`#rows [data-key=${git}] .name`);
      await shows(page, "#tools", /push/);
      await check("server");
      await page.goto(`${dashboard.url}#view=logs&q=level+>=+WARN`);
      await page.click(`#log .line:has-text('${CAUSE}')`);
      await shows(page, "#record dl", /deployment/);
      await check("logs");
    };
    for (const width of [1400, 400]) {
      for (const colorScheme of ["light", "dark"] as const) {
        const options = { viewport: { width, height: 900 }, colorScheme };
        await visit(browser, linkTo(dashboard), (page) => inspect(page, `${width}-${colorScheme}`), options);
      }
    }
  }));
