// Prints the page of the given directory, with its script and styles inside. mcpp fills in the report's data.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { buildSync } from "esbuild";

const MAX_GZIPPED_BYTES = 80_000;

function bundle(path: string): string {
  const options = { bundle: true, minify: true, write: false, target: "es2022", lineLimit: 200 } as const;
  return buildSync({ entryPoints: [path], ...options }).outputFiles[0]?.text ?? "";
}

const directory = process.argv.at(-1);
const hash = (text: string) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
const licence = readFileSync("node_modules/uplot/LICENSE", "utf8");
const script = `/* This script and the styles include uPlot.\n\n${licence.trim()}\n*/\n${bundle(`${directory}/main.ts`)}`;
const style = bundle(`${directory}/style.css`);
const policy = [
  "default-src 'none'",
  `script-src ${hash(script)}`,
  `style-src ${hash(style)}`,
  "img-src data:",
  ...(directory === "dashboard" ? ["connect-src 'self'"] : []),
  "base-uri 'none'",
  "form-action 'none'",
  // The browser refuses innerHTML and every other way from text to markup.
  "require-trusted-types-for 'script'",
].join("; ");

const parts: Record<string, string> = { policy, script, style };
const page = readFileSync(`${directory}/page.html`, "utf8");
const built = page.replace(/\{\{(\w+)\}\}/g, (placeholder, name) => parts[name] ?? placeholder);
const size = gzipSync(built).length;
if (size >= MAX_GZIPPED_BYTES)
  throw new Error(`the ${directory} has ${size} bytes gzipped; keep it under ${MAX_GZIPPED_BYTES}`);
process.stdout.write(built);
