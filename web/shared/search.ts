// The text search. It narrows the sections below its field, and changes no figure of a row.

import { type Change, type Exit, inLoop, subjectKey, subjectKeys } from "./data";
import * as format from "./format";
import type { Selection } from "./selection";

/** Keeps the rows that contain every word of `text`, in any case. */
export function search(selection: Selection, text: string) {
  const query = text.trim();
  if (!query) return { ...selection, query };
  const words = query.toLowerCase().split(/\s+/);
  const matches = (...fields: (string | undefined)[]) => {
    const all = fields.join("\n").toLowerCase();
    return words.every((word) => all.includes(word));
  };
  const event = (kind: string, row: Omit<Exit & Change, "timestamp" | "crash">) =>
    matches(kind, row.server, row.deployment, row.cause, row.image, row.image_before);
  const groups = selection.groups.filter((row) =>
    matches(format.subject(row), row.pattern, row.example, row.frame, row.tools?.join(" ")),
  );
  const loops = selection.loops.filter((loop) => event("loop crashes", loop));
  const failing = new Set(groups.flatMap(subjectKeys));
  return {
    ...selection,
    query,
    groups,
    tools: selection.tools.filter((tool) => matches(format.subject(tool)) || failing.has(subjectKey(tool))),
    exits: selection.exits.filter(
      (exit) => event(`exit code ${exit.code ?? ""}`, exit) || loops.some((loop) => inLoop(exit, loop)),
    ),
    loops,
    changes: selection.changes.filter((change) => event("redeploy", change)),
    toolChanges: selection.toolChanges.filter((change) => matches(`tool ${change.kind}`, format.subject(change))),
  };
}

export type Matches = ReturnType<typeof search>;

/** The text of a section that the search leaves empty. Empty without a search. */
export function noMatch(noun: string, { query, server, range }: Matches): string {
  const scope = `${server === undefined ? "" : ` on ${server}`}${range ? " in this time range" : ""}`;
  return query && `No ${noun} matches “${query}”${scope}.`;
}
