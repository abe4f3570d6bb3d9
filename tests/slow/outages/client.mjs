// Like client.py, with the TypeScript SDK, which never ends a session and has a default timeout of 60 s.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";

async function hold({ server, url, command: [command, ...args], headers, timeout, reconnects, calls }) {
  const show = (failed, text) => console.log(JSON.stringify({ server, failed, text: `${text}`.slice(0, 300) }));
  let [started, open] = [0, 0];

  async function call(client) {
    open++;
    const [request, options] = [calls[started++ % calls.length], timeout ? { timeout: 1000 * timeout } : {}];
    await (request.uri ? client.readResource(request) : client.callTool(request, undefined, options))
      .then((result) => show(result.isError === true, (result.content ?? result.contents)[0].text))
      .catch((error) => show(true, error));
    open--;
  }

  do {
    const client = new Client({ name: "slow-test", version: "1" });
    const transport = url
      ? new StreamableHTTPClientTransport(new URL(url), { requestInit: { headers } })
      : new StdioClientTransport({ command, args });
    try {
      // A request to a starting HTTP server may be lost, and a stdio server has only this one attempt.
      await client.connect(transport, { timeout: url ? 10_000 : 600_000 });
      for (; !reconnects; await sleep(2000)) if (open < 8) call(client);
      await call(client);
      await transport.terminateSession();
    } catch (error) {
      show(true, error);
    }
    await client.close();
    await sleep(2000);
  } while (url);
}

for await (const line of createInterface({ input: process.stdin })) hold(JSON.parse(line));
process.exit(0);
