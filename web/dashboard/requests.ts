// The parameters of the requests under `api/`. protocol.ts has the responses.

/** `NAME`, `NAMESPACE/NAME` or either with `@HOST`. The name is a deployment's, a template's or a file's. */
export type Key = string;

/** Selects servers. `server` repeats, and may name a removed one. */
export type Scope = {
  server?: Key[];
  team?: string;
  host?: string;
};

/** Each end is a time, or a duration before the present such as `1h`. Both ends are included. */
export type Period = {
  since: string;
  until?: string;
};

/** Selects lines by their content. src/bin/mcpp/dashboard/web/criteria.rs has the meanings. */
export type Criteria = {
  q?: string;
  where?: string[];
  level?: string[];
  error?: string;
  tool?: string;
  frame?: string;
};
