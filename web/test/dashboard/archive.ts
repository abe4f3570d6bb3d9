// Generates seven days of the archive of pipelines/web.yaml from lines that its sink has written.
//
// Hours differ only in their times and ids. Each is cached, so a later run compresses only the hours since.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import * as fs from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { gzip, gzipSync } from "node:zlib";
import { HOUR } from "../../shared/format";
import { HEALTHY, stop, withTestbed } from "./testbed";

/** Only one line has it. */
export const RARE_WORD = "deadlock";
const CACHE = "../target/bench-web";
const [HOURS, SERVERS, SAMPLE_LINES] = [7 * 24, 50, 5000];
const TIME_AT = '{"timestamp":"'.length;
/** The distance of the id, which is the last member, from the end of its line. */
const ID_FROM_END = 32 + '"}\n'.length;

const hash = (text: string | Buffer) => createHash("sha256").update(text).digest("hex");

/** The records of a plain line, a failed call and a successful one. */
const recordSamples = () =>
  withTestbed(async (bed) => {
    await bed.container("sample", `echo INFO request; echo "Tool 'push' failed after 12ms: API 403"; ${HEALTHY}`);
    const { child } = await bed.pipeline();
    await bed.archived("completed in");
    await stop(child);
    const lines = (await bed.run("sh", "-c", "gzip -cdf archive/* | grep -v event.kind")).trim().split("\n");
    assert.equal(lines.length, 3);
    return lines.map((line) => JSON.parse(line));
  });

/** The lines of the first hour of 1970. A quarter are calls, of which one in 16 fails. */
function firstHour(samples: { message: string }[], count: number) {
  return Array.from({ length: count }, (_, n) => {
    const digest = hash(String(n));
    const random = (at: number, limit: number) => parseInt(digest.slice(32 + 6 * at, 38 + 6 * at), 16) % limit;
    const [ms, kind, duration] = [Math.floor((n * HOUR) / count), random(0, 64), 1 + random(1, 900)];
    const isCall = kind < 16;
    const sample = samples[isCall ? Math.min(2, 1 + kind) : 0] ?? assert.fail();
    const deployment = `archived-${random(2, SERVERS)}`;
    const record = {
      ...sample,
      timestamp: new Date(ms).toISOString().replace("Z", `${100_000 + random(3, 900_000)}Z`),
      message: isCall
        ? sample.message.replace("12", String(duration))
        : `request ${random(4, 1e6)} has ${duration} items`,
      deployment,
      container: hash(deployment),
      ...(isCall && { tool_duration_ms: duration }),
      mcpp_seq: ms,
      id: digest.slice(0, 32),
    };
    return { ms, text: `${JSON.stringify(record)}\n` };
  });
}

/** Writes about `bytes` of rotated files, and the current file at `path`. None of their containers exists. */
export async function writeArchive(path: string, bytes: number) {
  const samples = await recordSamples();
  const joined = (lines: { text: string }[]) => Buffer.from(lines.map(({ text }) => text).join(""));
  const bytesPerLine = gzipSync(joined(firstHour(samples, SAMPLE_LINES))).length / SAMPLE_LINES;
  const lines = firstHour(samples, Math.ceil(bytes / HOURS / bytesPerLine));
  const template = joined(lines);
  const content = (hour: number, until = Infinity) => {
    const [copy, time] = [Buffer.from(template), new Date(hour * HOUR).toISOString().slice(0, 13)];
    const ids = randomBytes(4 * lines.length).toString("hex");
    let end = 0;
    for (const [n, { text }] of lines.filter(({ ms }) => hour * HOUR + ms < until).entries()) {
      copy.write(time, end + TIME_AT);
      end += text.length;
      copy.write(ids.slice(8 * n, 8 * n + 8), end - ID_FROM_END);
    }
    return copy.subarray(0, end);
  };
  const cache = join(CACHE, hash(template).slice(0, 16));
  for (const directory of [cache, dirname(path)]) fs.mkdirSync(directory, { recursive: true });
  const first = Math.floor(Date.now() / HOUR) - HOURS;
  for (const name of fs.readdirSync(cache)) if (parseInt(name, 10) < first) fs.rmSync(join(cache, name));
  let [next, size] = [first, 0];
  const writeRotatedFiles = async () => {
    while ((next + 1) * HOUR <= Date.now()) {
      const hour = next++;
      const [cached, rotated] = [join(cache, `${hour}.gz`), `${path}.${hour - first + 1}.gz`];
      if (!fs.existsSync(cached)) {
        fs.writeFileSync(`${cached}.part`, await promisify(gzip)(content(hour), { chunkSize: 8 << 20 }));
        fs.renameSync(`${cached}.part`, cached);
      }
      fs.copyFileSync(cached, rotated, fs.constants.COPYFILE_FICLONE);
      if (hour === first + 24)
        fs.writeFileSync(rotated, gzipSync(content(hour).toString().replace("request", RARE_WORD)));
      fs.utimesSync(rotated, new Date(), new Date((hour + 1) * HOUR));
      size += fs.statSync(rotated).size;
    }
  };
  await Promise.all([writeRotatedFiles(), writeRotatedFiles()]);
  const written = Date.now();
  fs.writeFileSync(path, content(next, written));
  /** Counts the calls from a time in the last two hours on. */
  const callsSince = (since: string) => {
    const recent = [next - 1, next].flatMap((hour) => content(hour, written).toString().split("\n"));
    return recent.filter((line) => line.includes('"tool_call":true') && line.slice(TIME_AT) >= since).length;
  };
  return { size, linesPerHour: lines.length, callsSince };
}
