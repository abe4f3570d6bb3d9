// What the page calls a server. A server keeps its name after its removal.

const listed = new Map<string, string>();
const logged = new Map<string, string>();

/** The name in the overview holds everywhere. */
export const nameListed = (server: string, name: string) => listed.set(server, name);

/** Takes a report's names, for the servers that the overview does not have. */
export function nameLogged(names: Record<string, string>): void {
  for (const [server, name] of Object.entries(names)) logged.set(server, name);
}

export const shortName = (server: string) => listed.get(server) ?? logged.get(server) ?? server;
