// Starts Chromium, and reads and operates the parts that the report and the dashboard share.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import axe from "axe-core";
import { chromium, type Page } from "playwright-core";

export const launch = () =>
  chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"]).toString().trim(),
    args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
    timeout: 0,
  });

export const texts = (page: Page, selector: string) => page.locator(selector).allTextContents();
export const text = async (page: Page, selector: string) => (await texts(page, selector)).join("\n");

export async function assertAccessible(page: Page) {
  await page.evaluate(() => {
    for (const details of document.querySelectorAll("details")) details.open ||= details.checkVisibility();
  });
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate<axe.AxeResults>("axe.run()");
  assert.deepEqual(
    violations.map(({ id, nodes }) => [id, nodes[0]?.html, nodes[0]?.failureSummary]),
    [],
  );
}

export function parseDuration(cell = ""): number {
  const [, value, unit = ""] = /([\d.]+) (µs|ms|s)$/.exec(cell) ?? [];
  return Number(value) * ({ µs: 0.001, ms: 1, s: 1000 }[unit] ?? NaN);
}

/** The window's coordinates at two fractions of a chart's width. */
export async function across(page: Page, chart: number, from: number, to: number) {
  const area = page.locator(".u-over").nth(chart);
  await area.evaluate((element) => element.scrollIntoView({ block: "center" }));
  const box = await area.boundingBox();
  assert.ok(box);
  const at = (share: number) => ({ x: box.x + box.width * share, y: box.y + box.height / 2 });
  return [at(from), at(to)] as const;
}

export async function type(page: Page, field: string, value: string) {
  await page.fill(field, value);
  await page.keyboard.press("Enter");
}
