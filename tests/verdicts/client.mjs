// Reads jobs from stdin and prints what the TypeScript client makes of each, as client.py does.
import { json } from "node:stream/consumers";
import { Client, StreamableHTTPClientTransport } from "@modelcontextprotocol/client";

async function run({ url, requests, timeout }) {
  const modern = requests[0].method === "server/discover";
  const options = { timeout: timeout * 1000 };
  const client = new Client(
    { name: "recorder", version: "1" },
    { versionNegotiation: { mode: modern ? "auto" : "legacy", probe: { timeoutMs: options.timeout } } },
  );
  try {
    await client.connect(new StreamableHTTPClientTransport(new URL(url)), options);
    let result;
    for (const { method, params: { name, uri } } of requests) {
      if (method === "tools/list") await client.listTools({}, options);
      if (method === "tools/call") result = await client.callTool({ name, arguments: {} }, options);
      if (method === "resources/read") await client.readResource({ uri }, options);
      if (method === "prompts/get") await client.getPrompt({ name }, options);
    }
    return result?.isError ? "isError" : "";
  } catch (error) {
    return `${error.name}: ${error.message}`;
  } finally {
    await client.close();
  }
}

const queue = (await json(process.stdin)).entries();
const outcomes = [];
async function work() {
  for (const [index, job] of queue) outcomes[index] = await run(job);
}
// Only the outcomes go to stdout.
console.debug = console.error;
await Promise.all(Array.from({ length: 32 }, work));
console.log(JSON.stringify(outcomes));
