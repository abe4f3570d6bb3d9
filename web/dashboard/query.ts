// The table of a search with steps such as `| stats`, and its downloads.

import { millis } from "../shared/data";
import { button, el, empty, fill, heading, table } from "../shared/dom";
import * as format from "../shared/format";
import { zone } from "../shared/zone";
import { get } from "./api";
import { poll } from "./polling";
import type { Session, Table } from "./protocol";
import { periodOf, selectionOf, type View } from "./view";
import { coverageNotes, link, loading, problemBox } from "./widgets";

const MAX_CELL_LENGTH = 2000;

const isNumeric = (cell = "") => /^(-?[\d,.]+ ?[a-zµ%]{0,3}|[–-]?)$/i.test(cell);
const shorten = (cell: string) => (cell.length > MAX_CELL_LENGTH ? `${cell.slice(0, MAX_CELL_LENGTH)}…` : cell);

function save(name: string, text: string): void {
  const url = URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));
  Object.assign(link(url, ""), { download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), format.MINUTE);
}

export function showQuery(view: View, { files }: Session, signal: AbortSignal): void {
  const query = { ...selectionOf(view), ...periodOf(view), zone };
  const status = el("div", "", loading("Reading the logs… A shorter range is faster."));
  fill("table", status);
  poll(status, signal, async () => {
    const { columns, rows, is_cut, coverage } = await get<Table>("query", query, signal);
    const { since, until } = coverage;
    const download = async (type: string) => {
      status.replaceChildren(loading("Preparing the download…"));
      try {
        // The file covers the same period as the table, also if the range has no end.
        const file = await get<Table>("query", { ...query, ...(!files && { since, until }), format: type }, signal);
        save(`mcpp-query.${type}`, file.text ?? "");
        status.replaceChildren(
          file.is_cut ? el("p", "notice", "The file lacks rows. Run mcpp query for all of them.") : "",
          ...file.coverage.notes
            .filter((note) => !coverage.notes.includes(note))
            .map((note) => el("p", "notice", note)),
        );
      } catch (error) {
        status.replaceChildren(problemBox(error));
      }
    };
    const head = heading(
      format.plural(rows.length, "row"),
      files ? "" : format.range({ from: millis(since), to: millis(until) }),
    );
    head.append(
      el(
        "div",
        "actions",
        ...["csv", "json"].map((type) => button(`Download ${type.toUpperCase()}`, () => download(type))),
      ),
    );
    const classes = columns.map((_, at) => (rows.every((row) => isNumeric(row[at])) ? "number" : ""));
    status.replaceChildren();
    fill(
      "table",
      head,
      status,
      ...coverageNotes(coverage),
      is_cut && el("p", "notice", "The result has more rows. Narrow the search, or run mcpp query."),
      rows.length > 0
        ? table(
            "Result",
            columns,
            classes,
            rows.map((row) => row.map(shorten)),
          )
        : empty("No record matches. Change the search, or choose a longer range."),
    );
    return undefined;
  });
}
