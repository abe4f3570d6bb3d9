// endings_client.cjs URL: the official client brings about each ending, and prints [calls, failed, own fault] for each tool.
const { setTimeout: sleep } = require("node:timers/promises");
const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
const { StreamableHTTPClientTransport } = require("@modelcontextprotocol/sdk/client/streamableHttp.js");

const counts = {};
const client = new Client({ name: "assistant", version: "1" });

async function count(tool, isOwnFault, answer) {
  const result = await answer.catch(() => ({ isError: true }));
  const hasFailed = Boolean(result.isError) || result.content[0].text.startsWith("Error");
  const [calls, failed, own] = counts[tool] ?? [0, 0, 0];
  counts[tool] = [calls + 1, failed + hasFailed, own + (hasFailed && isOwnFault)];
}

const call = (name, key, options) => client.callTool({ name, arguments: { key } }, undefined, options);

async function runTask(key) {
  const { tasks } = client.experimental;
  for await (const step of tasks.callToolStream({ name: "exports", arguments: { key } }, undefined, { task: {} })) {
    if (step.type === "taskCreated" && key === "stopped") await tasks.cancelTask(step.task.taskId);
    if (step.type === "result") return step.result;
    if (step.type === "error") throw step.error;
  }
}

async function main() {
  await client.connect(new StreamableHTTPClientTransport(new URL(process.argv[2])));
  const { tools } = await client.listTools();

  for (let round = 0; round < 6; round++) {
    for (const tool of ["works", "finds", "reads", "writes"]) await count(tool, false, call(tool, "known"));
  }
  await count("works", true, call("works", 7));
  await count("invented", true, call("invented", "known"));
  await count("finds", true, call("finds", "SHOP-12"));
  await count("says", false, call("says", "known"));

  // Without a success to compare with, an early cancellation is the caller's own on any machine.
  const impatient = new AbortController();
  sleep(100).then(() => impatient.abort("the user has pressed stop"));
  await count("waits", true, call("waits", "endless", { signal: impatient.signal }));
  await count("waits", false, call("waits", "known"));
  await count("waits", false, call("waits", "endless", { timeout: 500 }));

  if (tools.some((tool) => tool.name === "exports")) {
    await count("exports", true, runTask("stopped"));
    for (const key of ["known", "fails", "forgotten"]) await count("exports", false, runTask(key));
  }
  await sleep(200);
  await client.close();
  console.log(JSON.stringify(counts));
}

main();
