// Sends one record for each of a list of client settings, with Fluent's logger for Node.js.
const { FluentClient } = require("@fluent-org/logger");

async function main() {
  for (const settings of JSON.parse(process.argv[2])) {
    const client = new FluentClient("app", settings);
    client.socketOn("error", (error) => {
      console.error(error);
      process.exit(1);
    });
    await client.emit("node", { level: "error", message: "größe" });
    await client.disconnect();
  }
}
main();
