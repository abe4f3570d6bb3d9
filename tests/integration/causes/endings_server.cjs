// A server on the TypeScript SDK whose tools end as their names say.
const { randomUUID } = require("node:crypto");
const { createServer } = require("node:http");
const { InMemoryTaskStore } = require("@modelcontextprotocol/sdk/experimental/tasks/stores/in-memory.js");
const { McpServer } = require("@modelcontextprotocol/sdk/server/mcp.js");
const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
const { z } = require("zod");

const text = (words, isError) => ({ content: [{ type: "text", text: words }], isError });
const unauthorized = () => text("Unauthorized (401)", true);
const tools = {
  works: () => text("done"),
  finds: ({ key }) => (key === "known" ? text("found") : text(`Issue ${key} not found`, true)),
  reads: unauthorized,
  writes: unauthorized,
  says: () => text("Error: the quota is used up"),
  waits: ({ key }) => (key === "known" ? text("done") : new Promise(() => {})),
};

async function connect() {
  const taskStore = new InMemoryTaskStore();
  const capabilities = { tasks: { cancel: {}, requests: { tools: { call: {} } } } };
  const server = new McpServer({ name: "desk", version: "1" }, { capabilities, taskStore });
  const inputSchema = { key: z.string() };
  for (const [name, run] of Object.entries(tools)) server.registerTool(name, { inputSchema }, run);

  server.experimental.tasks.registerToolTask(
    "exports",
    { inputSchema },
    {
      async createTask({ key }, extra) {
        const task = await extra.taskStore.createTask({ ttl: 600000, pollInterval: 20 });
        const end = (status, result) => extra.taskStore.storeTaskResult(task.taskId, status, result);
        if (key === "known") setTimeout(() => end("completed", text("exported")), 50);
        if (key === "fails") setTimeout(() => end("failed", text("the disk is full", true)), 50);
        if (key === "forgotten") setTimeout(() => taskStore.cleanup(), 50);
        return { task };
      },
      getTask: (_, extra) => extra.taskStore.getTask(extra.taskId),
      getTaskResult: (_, extra) => extra.taskStore.getTaskResult(extra.taskId),
    },
  );

  const onsessioninitialized = (id) => sessions.set(id, transport);
  const transport = new StreamableHTTPServerTransport({ sessionIdGenerator: randomUUID, onsessioninitialized });
  await server.connect(transport);
  return transport;
}

const sessions = new Map();
createServer(async (request, response) => {
  const transport = sessions.get(request.headers["mcp-session-id"]) ?? (await connect());
  await transport.handleRequest(request, response);
}).listen(8000, "127.0.0.1");
