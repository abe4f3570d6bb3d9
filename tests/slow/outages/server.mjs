// server.mjs stdio|http: like server.py, with the TypeScript SDK. Sessions are handled as in the SDK's examples.
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StdioServerTransport } from "@modelcontextprotocol/sdk/server/stdio.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import { z } from "zod";

const { FAULT, TOKEN, STATELESS, ONE_SESSION } = process.env;
const STATUSES = { 500: 500, 429: 429, 404: 404, token: 401, html: 200 };
const fault = () => (existsSync("/state/broken") ? FAULT : "");
const [sessions, tools, leak] = [new Map(), new Set(), []];

function applyFault() {
  if (fault() === "crash") {
    console.error("ERROR the database is corrupt");
    process.exit(1);
  }
  if (fault() === "hang") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  while (fault() === "oom") leak.push(Buffer.alloc(2 ** 24, 1));
  for (const tool of fault() ? tools : []) {
    if (FAULT === "empty") tool.remove();
    if (FAULT === "schema") tool.update({ paramsSchema: { terms: z.array(z.string()) } });
    tools.delete(tool);
  }
}

async function search({ query }) {
  await sleep(1000 * ({ endless: 86400, slow: 20 }[fault()] ?? 0));
  if (fault() === "setting") {
    const error = new Error("Missing required environment variable SEARCH_URL");
    console.error(`Error in tool search: ${error.message}`);
    throw error;
  }
  const structuredContent = { hits: fault() === "output" ? "many" : query.length };
  return { content: [{ type: "text", text: JSON.stringify(structuredContent) }], structuredContent };
}

async function connect(transport) {
  const server = new McpServer({ name: "outages", version: "1" });
  const schemas = { inputSchema: { query: z.string() }, outputSchema: { hits: z.number() } };
  tools.add(server.registerTool("search", schemas, search));
  if (FAULT === "backend") {
    const fetchPage = (page) => {
      if (fault()) throw new Error("the backend is gone");
      return page;
    };
    const text = { uri: "notes://today", text: "fine" };
    server.registerResource("notes", text.uri, {}, () => fetchPage({ contents: [text] }));
    for (let number = 0; number < 200; number++)
      server.registerTool(`page${number}`, {}, () => fetchPage({ content: [{ type: "text", text: "fine" }] }));
  }
  applyFault();
  await server.connect(transport);
  return transport;
}

async function serve(request, response) {
  const body = request.method === "POST" ? await json(request) : undefined;
  const page = (status, text) => response.writeHead(status, { "content-type": "text/html" }).end(`<p>${text}</p>`);
  const refuse = (status, id, code, message) =>
    response
      .writeHead(status, { "content-type": "application/json" })
      .end(JSON.stringify({ jsonrpc: "2.0", id, error: { code, message } }));
  if (TOKEN && request.headers.authorization !== `Bearer ${TOKEN}`) return page(401, "Sign in");
  if (fault() in STATUSES) return page(STATUSES[FAULT], "Sorry");
  if (request.url !== "/mcp") return page(404, "Not found");
  if (fault() === "internal" && body) return refuse(200, body.id ?? null, -32603, "Internal error");
  if (fault() === "cut" && body) {
    response.writeHead(200, { "content-type": "text/event-stream" });
    return response.write('data: {"jsonrpc":', () => response.destroy());
  }
  if (STATELESS && !body) return refuse(405, null, -32000, "Method not allowed.");
  let transport = sessions.get(request.headers["mcp-session-id"]);
  if (STATELESS || body?.method === "initialize") {
    if (ONE_SESSION) sessions.clear();
    const onsessioninitialized = (id) => sessions.set(id, transport);
    const options = STATELESS ? {} : { sessionIdGenerator: randomUUID, onsessioninitialized };
    transport = await connect(new StreamableHTTPServerTransport(options));
  }
  if (!transport) return refuse(400, null, -32000, "Bad Request: No valid session ID provided");
  await transport.handleRequest(request, response, body);
}

applyFault();
setInterval(applyFault, 500);
process.on("SIGTERM", () => process.exit(0));
if (process.argv[2] === "stdio") await connect(new StdioServerTransport());
else createServer((request, response) => serve(request, response).catch(() => response.destroy())).listen(8000);
