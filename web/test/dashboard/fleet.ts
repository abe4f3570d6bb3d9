// Scripts of troubled servers.

import { HEALTHY, IDLE, repeat, type Testbed } from "./testbed";

export const CAUSE = "ConnectionRefusedError: no database on port 5432";
export const TRACEBACK = `printf '%s\\n' 'Traceback (most recent call last):' \
  '  File "/app/storage.py", line 7, in open_pool' '    connect()' '${CAUSE}'`;
export const FAILING = `${repeat(6, "Tool 'push' failed after 66ms: API 403")}; ${HEALTHY}`;

/** Starts a crashed, a failing and a healthy server, and one without visible calls. */
export async function smallFleet(bed: Testbed) {
  const [db, git, docs, quiet] = await Promise.all([
    bed.container("db", `${repeat(200, "INFO migration $i")}; ${TRACEBACK}; exit 1`, "--label=team=data"),
    bed.container("git", FAILING, "--label=team=code"),
    bed.container("docs", HEALTHY),
    bed.container("quiet", `echo INFO ready; ${IDLE}`),
  ]);
  return { db, git, docs, quiet };
}
