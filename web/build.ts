// Prints the page with its script and styles inside. mcpp fills in the data.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { buildSync } from "esbuild";

function bundle(path: string): string {
  const options = { bundle: true, minify: true, write: false, target: "es2022", lineLimit: 200 } as const;
  return buildSync({ entryPoints: [path], ...options }).outputFiles[0]?.text ?? "";
}

const hash = (text: string) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
const licence = readFileSync("node_modules/uplot/LICENSE", "utf8");
const script = `/* This script and the styles include uPlot.\n\n${licence.trim()}\n*/\n${bundle("report/main.ts")}`;
const style = bundle("report/style.css");
const policy = [
  "default-src 'none'",
  `script-src ${hash(script)}`,
  `style-src ${hash(style)}`,
  "img-src data:",
  "base-uri 'none'",
  "form-action 'none'",
  // The browser refuses innerHTML and every other way from text to markup.
  "require-trusted-types-for 'script'",
].join("; ");

const parts: Record<string, string> = { policy, script, style };
const page = readFileSync("report/page.html", "utf8");
process.stdout.write(page.replace(/\{\{(\w+)\}\}/g, (placeholder, name) => parts[name] ?? placeholder));
