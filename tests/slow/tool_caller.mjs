// tool_caller.mjs CALLS COMMAND…: like tool_caller.py, with the TypeScript SDK.
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";

const [calls, command, ...args] = process.argv.slice(2);
const client = new Client({ name: "slow-test", version: "1" });
await client.connect(new StdioClientTransport({ command, args }));
await client.listTools();
for (const [name, values] of JSON.parse(calls)) {
  const result = await client.callTool({ name, arguments: values });
  console.log(JSON.stringify([result.isError, result.content.at(-1).text]));
}
await client.close();
