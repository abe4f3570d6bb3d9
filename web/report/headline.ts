// The top of the page: the main finding, and the extent of the whole input. The filters do not apply to it.

import { millis } from "../shared/data";
import { button, el, fill } from "../shared/dom";
import { callCoverage, facts, warnings } from "../shared/extent";
import { mainFinding } from "../shared/finding";
import * as format from "../shared/format";
import { shortName } from "../shared/names";
import type { Filter } from "../shared/selection";
import { zone } from "../shared/zone";
import { analysis, period, report, servers, title } from "./embedded";

function redeploy(): string {
  const { onset, changes } = report;
  if (!onset?.redeploy) return "";
  const change = changes.find((row) => row.server === onset.server && row.timestamp === onset.redeploy);
  const images = change && format.imageChange(change);
  const delay = format.span(millis(onset.timestamp) - millis(onset.redeploy));
  return `${delay} after the redeploy of ${shortName(onset.server)}${images ? ` (${images.replaceAll(" ", "\u00a0")})` : ""}. `;
}

export function showHeadline(apply: (filter: Filter) => void): void {
  const { onset } = report;
  document.title = `${mainFinding(analysis)} · mcpp`;
  fill(
    "headline",
    el("p", "source", el("b", "", "mcpp analyze"), " ", title),
    el("h1", "", mainFinding(analysis)),
    onset &&
      el(
        "p",
        "story",
        redeploy(),
        button(`Show only ${shortName(onset.server)}`, () => apply({ server: onset.server })),
      ),
    ...warnings(analysis),
    facts(analysis, period ? `${format.range(period)} ${zone}` : "no times"),
    servers.length > 0 && callCoverage(analysis),
  );
}
