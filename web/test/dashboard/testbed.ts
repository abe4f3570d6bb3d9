// Real containers, and the binary $MCPP that watches them.
//
// The containers have no label of an MCP server, so commands with `--all` in other tests do not read them.

import assert from "node:assert/strict";
import { type ChildProcess, execFile, execFileSync, spawn } from "node:child_process";
import { randomBytes, randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer, type Server } from "node:net";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const TIMEOUT_MS = 120_000;
export const IMAGE = "mcpp-test/busybox";
export const IDLE = "exec sleep 86400";
export const HEALTHY = `echo "Tool 'read' completed in 12ms"; ${IDLE}`;

export const binary = () => resolve(process.env.MCPP ?? "../target/debug/mcpp");
export const repeat = (count: number, line: string) => `for i in $(seq ${count}); do echo "${line}"; done`;

export function engineAddress(engine: "DOCKER" | "PODMAN"): string {
  const [path, key] = ["../target/test-services.env", `MCPP_TEST_${engine}`];
  const written = existsSync(path) && new RegExp(`^${key}=(.*)`, "m").exec(readFileSync(path, "utf8"))?.[1];
  return written || process.env[key] || assert.fail(`no ${key}: run tests/services/up`);
}

/** Repeats `check` until it passes. After the timeout, its last error is the result. */
export async function eventually<T>(check: () => T | Promise<T>): Promise<T> {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Returns the port. */
export async function listen(server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

/** A port below the ephemeral range, which other connections use. As in the Rust tests, a UDP socket reserves it. */
export const freePort = (): Promise<number> =>
  eventually(async () => {
    const port = randomInt(20_000, 32_000);
    await once(createSocket("udp4").unref().bind(port, "127.0.0.1"), "listening");
    const server = createServer().listen(port, "127.0.0.1");
    await once(server, "listening");
    await once(server.close(), "close");
    return port;
  });

export const hasExited = (child: ChildProcess) => child.exitCode !== null || child.signalCode !== null;

export async function stop(child: ChildProcess, signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
  child.kill(signal);
  await eventually(() => assert.ok(hasExited(child), `${child.spawnfile} ignores ${signal}`));
}

/** A running mcpp, and the parts of the link that it has printed. */
export interface Dashboard {
  child: ChildProcess;
  url: string;
  token: string;
}

// Without a handler, a signal would end the process before the cleanup.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** Owns a directory, containers and processes, until it is closed or the process exits. */
export class Testbed {
  private readonly id = randomBytes(4).toString("hex");
  readonly label = `web.test=${this.id}`;
  /** Unix socket paths must be short. */
  readonly directory = mkdtempSync("/tmp/mcpp-web-");
  readonly archive = join(this.directory, "archive/logs.ndjson");
  private readonly children: ChildProcess[] = [];
  private readonly env: NodeJS.ProcessEnv;
  private port?: number;

  constructor(readonly engine = engineAddress("DOCKER")) {
    const { directory, label } = this;
    this.env = {
      PATH: process.env.PATH,
      TZ: "UTC",
      LANG: "C.UTF-8",
      HOME: directory,
      DOCKER_HOST: engine,
      LABEL: label,
    };
    process.prependListener("exit", this.close);
  }

  readonly close = () => {
    process.off("exit", this.close);
    for (const child of this.children) child.kill(child.spawnfile === binary() ? "SIGKILL" : "SIGTERM");
    const remove = 'docker ps --all --quiet --filter "label=$LABEL" | xargs -r docker rm --force';
    execFileSync("sh", ["-c", remove], { env: this.env });
    rmSync(this.directory, { recursive: true, maxRetries: 5 });
  };

  /** Runs a command to its end, and returns its standard output. */
  async run(program: string, ...args: string[]): Promise<string> {
    return (await promisify(execFile)(program, args, { cwd: this.directory, env: this.env })).stdout;
  }

  /** Starts a process. `stderr` grows while it runs. */
  spawn(program: string, ...args: string[]) {
    const child = spawn(program, args, { cwd: this.directory, env: this.env, stdio: ["ignore", "pipe", "pipe"] });
    const started = { child, stderr: "" };
    child.stderr.on("data", (text) => (started.stderr += text));
    child.stdout.resume();
    this.children.push(child);
    return started;
  }

  write(name: string, text: string): string {
    const path = join(this.directory, name);
    writeFileSync(path, text);
    return path;
  }

  name(prefix: string): string {
    return `${prefix}-${this.id}`;
  }

  /** Starts a container, and returns its name. It has a network only if it exposes a port. */
  async container(prefix: string, script: string, ...options: string[]): Promise<string> {
    const name = this.name(prefix);
    const network = options.some((option) => option.startsWith("--expose")) ? "bridge" : "none";
    const own = [`--name=${name}`, `--label=${this.label}`, `--network=${network}`, "--stop-timeout=0"];
    await this.run("docker", "run", "--detach", "--pull=never", ...own, ...options, IMAGE, "sh", "-c", script);
    return name;
  }

  /** Appends a script's output to a container's log. */
  async print(container: string, script: string): Promise<void> {
    await this.run("docker", "exec", container, "sh", "-c", `{ ${script}; } >/proc/1/fd/1`);
  }

  /** The page's port, which stays the same across restarts. */
  async webPort(): Promise<number> {
    this.port ??= await freePort();
    return this.port;
  }

  /** Starts mcpp, and waits for its link. */
  async serve(...args: string[]): Promise<Dashboard> {
    const started = this.spawn(binary(), ...args, "--data-dir=data");
    const link = () => /the dashboard is at (\S+) and its token is in (.+)\n/.exec(started.stderr);
    await eventually(() => assert.ok(link() || hasExited(started.child), started.stderr));
    const [, url = "", path = ""] = link() ?? assert.fail(started.stderr);
    return { child: started.child, url, token: readFileSync(path, "utf8").trim() };
  }

  async dashboard(...flags: string[]): Promise<Dashboard> {
    return this.serve("dashboard", `--web=127.0.0.1:${await this.webPort()}`, `--label=${this.label}`, ...flags);
  }

  /** Runs the output of `mcpp init web`, by default with the label as its only selector. */
  async pipeline(edit = (text: string) => text.replace("all: true, ", "")): Promise<Dashboard> {
    this.env.WEB_PORT = String(await this.webPort());
    return this.serve("run", this.write("web.yaml", edit(await this.run(binary(), "init", "web"))));
  }

  /** Waits until the archive has `count` lines with `text`. The hour's end may rotate it. */
  async archived(text: string, count = 1): Promise<void> {
    const script = 'gzip -cdf archive/logs.ndjson* | grep -cF "$0"';
    await eventually(async () => assert.equal(Number(await this.run("sh", "-c", script, text)), count));
  }
}

export function withTestbed<T>(body: (bed: Testbed) => Promise<T>, engine?: string): Promise<T> {
  const bed = new Testbed(engine);
  return body(bed).finally(bed.close);
}

/** A script that prints `seconds` times 10,000 numbered lines, at that rate. It catches up after a delay. */
export const flood = (seconds: number) => `now() { tr -d . </proc/uptime | cut -d' ' -f1; }; start=$(now)
  for tick in $(seq ${10 * seconds}); do
    seq $((tick * 1000 - 999)) $((tick * 1000)) | sed 's|.*|INFO flood & was served from /srv/cache/documents for a client|'
    rest=$((start + tick * 10 - $(now))); [ $rest -le 0 ] || usleep $((rest * 10000))
  done`;
