// client.mjs URL TOOL…: like client.py, with the TypeScript SDK.
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";

const [url, ...tools] = process.argv.slice(2);
const show = (tool, failed, text) => console.log(JSON.stringify({ client: "typescript", tool, failed, text }));

let ended = false;
process.stdin.on("end", () => (ended = true)).resume();

while (!ended) {
  const client = new Client({ name: "slow-test", version: "1" });
  const transport = new StreamableHTTPClientTransport(new URL(url));
  try {
    await client.connect(transport);
    for (const name of tools) {
      const result = await client.callTool({ name, arguments: {} });
      show(name, result.isError === true, result.content[0].text);
      await sleep(200);
    }
    await transport.terminateSession();
  } catch (error) {
    show("", true, `${error} ${error.cause ?? ""}`);
    await sleep(200);
  }
  await client.close();
}
