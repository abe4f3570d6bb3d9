// every_request.mjs URL | COMMAND…: sends each kind of request with the TypeScript SDK, and prints its method and outcome.
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";

const [command, ...args] = process.argv.slice(2);
const transport = command.startsWith("http:")
  ? new StreamableHTTPClientTransport(new URL(command))
  : new StdioClientTransport({ command, args });
const client = new Client({ name: "slow-test", version: "1" });

async function record(method, request) {
  const outcome = await request.then(
    (result) => (result?.isError ? "failed" : "ok"),
    () => "failed",
  );
  console.log(method, outcome);
}

const uri = "demo://resource/dynamic/text/1";
const slow = { name: "trigger-long-running-operation", arguments: { duration: 2, steps: 1 } };
await record("initialize", client.connect(transport));
await Promise.all([
  record("ping", client.ping()),
  record("tools/list", client.listTools()),
  record("tools/call", client.callTool({ name: "echo", arguments: { message: "hello" } })),
  record("tools/call", client.callTool({ name: "absent", arguments: {} })),
  record("tools/call", client.callTool(slow, undefined, { timeout: 500 })),
  record("resources/list", client.listResources()),
  record("resources/templates/list", client.listResourceTemplates()),
  record("resources/read", client.readResource({ uri })),
  record("resources/read", client.readResource({ uri: "demo://absent" })),
  record("resources/subscribe", client.subscribeResource({ uri })),
  record("resources/unsubscribe", client.unsubscribeResource({ uri })),
  record("prompts/list", client.listPrompts()),
  record("prompts/get", client.getPrompt({ name: "simple-prompt" })),
  record("prompts/get", client.getPrompt({ name: "absent" })),
  record(
    "completion/complete",
    client.complete({
      ref: { type: "ref/prompt", name: "completable-prompt" },
      argument: { name: "department", value: "E" },
    }),
  ),
  record("logging/setLevel", client.setLoggingLevel("error")),
]);
await record("ping", client.ping());
await transport.terminateSession?.();
await client.close();
