// The report for the range. Every range is read by mcpp, so the figures are those of `mcpp analyze`.

import { onCanvasChange, showCharts } from "../shared/charts";
import { type Analysis, type Group, millis, type Report, type Tool, toAnalysis } from "../shared/data";
import { byId, el, empty, fill, heading, table } from "../shared/dom";
import { callCoverage, facts, warnings } from "../shared/extent";
import * as format from "../shared/format";
import { showComparison, showErrors, showEvents } from "../shared/lists";
import { shortName } from "../shared/names";
import { showRelaySections } from "../shared/relay";
import { search } from "../shared/search";
import { select } from "../shared/selection";
import { DEFAULT_ORDER, showTools } from "../shared/tools";
import { get } from "./api";
import { now } from "./clock";
import { presetName } from "./filters";
import { poll } from "./polling";
import type { Coverage, RangeReport, Session } from "./protocol";
import { hasSelection, keepingState } from "./refresh";
import { ALL_TIME, currentView, go, goToRange, href, hrefWithFilters, periodOf, scopeOf, type View } from "./view";
import { coverageNotes, link, loading, NO_ARCHIVE, NO_HISTORY, prose, withAttributes } from "./widgets";

const MIN_REFRESH_MS = 2000;
const MAX_DEPLOYMENTS = 200;
let order = DEFAULT_ORDER;

export function clearReport(): void {
  for (const part of [byId("extent"), ...byId("report").children]) part.replaceChildren();
}

/** Opens the group's errors. */
function logLink(group: Group): HTMLElement {
  const { server, pattern: error, tool, frame } = group;
  const target = href({ ...linesOf(server), error, tool, frame });
  return withAttributes(link(target, "button", "Log"), { "aria-label": `Log of ${format.subject(group)}` });
}

/** The log of one of the report's servers, for the report's range and scope. */
function linesOf(server: string): View {
  const view = currentView();
  return { view: "logs", ...scopeOf(view), server: view.server ?? [server], ...periodOf(view) };
}

function toolHref({ server, tool }: Tool): string {
  const unnamed = "(tool.call or exists(tool.error)) and not exists(tool.name)";
  const condition = tool === undefined ? unnamed : `tool.name == "${tool.replace(/["\\]/g, "\\$&")}"`;
  return href({ ...linesOf(server), where: [condition] });
}

/** Files have no rows of the present, which would lead to their servers. */
function showDeployments({ deployments }: Report): void {
  const rows = deployments
    .slice(0, MAX_DEPLOYMENTS)
    .map(({ deployment, records, calls, errors }) => [
      link(hrefWithFilters({ view: "server", server: [deployment] }), "", shortName(deployment)),
      ...[records, calls, errors].map(format.count),
    ]);
  const note =
    deployments.length > rows.length ? `The first ${rows.length} of ${format.count(deployments.length)}.` : "";
  const titles = ["Server", "Records", "Calls", "Failed"];
  fill("deployments", heading("Servers", note), table("Servers", titles, ["name", "number", "number", "number"], rows));
}

function draw(analysis: Analysis, coverage: Coverage, view: View, session: Session): void {
  const { report, period, step } = analysis;
  const matches = search(select(analysis, {}), "");
  const drawTools = () =>
    showTools(
      matches,
      matches.groups,
      order,
      (chosen) => {
        order = chosen;
        drawTools();
      },
      toolHref,
    );
  clearReport();
  // An empty section is hidden, and has no width for the charts to fit.
  fill("charts", heading("Over time"));
  fill("report-warnings", ...warnings(analysis), ...coverageNotes(coverage));
  fill(
    "report-remarks",
    report.records > 0 && view.view !== "server" && callCoverage(analysis),
    session.history === "containers" && el("p", "coverage", ...prose(NO_ARCHIVE)),
  );
  showComparison(matches);
  if (report.records === 0) {
    if (report.unparsed + report.gaps > 0) fill("extent", facts(analysis, "no times"));
    byId("charts").append(empty("The logs have no records in this range. Choose a longer one above."));
    return;
  }
  const covered = report.first && report.last && format.range({ from: millis(report.first), to: millis(report.last) });
  fill("extent", facts(analysis, covered ?? "no times"));
  // The charts continue after the last record, so that a server that fell silent shows.
  const end = session.files ? 0 : Math.ceil(Math.min(millis(coverage.until), now()) / step) * step;
  showCharts({ ...matches, visible: period && { from: period.from, to: Math.max(period.to, end) } }, goToRange);
  drawTools();
  showErrors(matches, logLink);
  showEvents(matches);
  showRelaySections(report, {
    worstSession: ({ server, session: id }) =>
      link(hrefWithFilters({ view: "server", server: view.server ?? [server], session: id }), "", id),
  });
  if (view.view === "server") {
    // The charts and the log say the same.
    for (const id of ["tools", "errors", "events"]) if (byId(id).querySelector(":scope > .empty")) fill(id);
  } else if (session.files) {
    showDeployments(report);
  }
}

export function showReport(
  view: View,
  session: Session,
  signal: AbortSignal,
  onRead?: (analysis: Analysis) => void,
): void {
  const [root, toggle] = [byId("report"), byId<HTMLInputElement>("compare-toggle")];
  const period = periodOf(view);
  fill("report-range", presetName(period) ?? "Selected range");
  toggle.checked = !!view.compare;
  toggle.disabled = session.history === "none" || period.since === ALL_TIME;
  toggle.onchange = () => go({ compare: toggle.checked });
  if (session.history === "none") {
    fill("report-status", el("section", "", el("p", "empty", "Charts need a history. ", ...prose(NO_HISTORY))));
    return;
  }
  let shown: RangeReport | undefined;
  const redraw = () => keepingState(root, () => shown && draw(toAnalysis(shown.data), shown.coverage, view, session));
  // A refresh would end a drag or a selection.
  const isInUse = () => shown && (hasSelection(root) || root.matches(":active"));
  onCanvasChange(redraw, signal);
  root.setAttribute("aria-busy", "true");
  fill("extent", loading("Reading the logs… A shorter range is faster."));
  fill("report-status");
  poll(byId("report-status"), signal, async () => {
    if (isInUse()) return MIN_REFRESH_MS;
    const query = { ...scopeOf(view), ...period, compare: view.compare };
    const response = await get<RangeReport>("report", query, signal).catch((error) => {
      // The figures on the screen are those of another range.
      if (!shown && !signal.aborted) clearReport();
      throw error;
    });
    if (isInUse()) return MIN_REFRESH_MS;
    shown = response;
    onRead?.(toAnalysis(response.data));
    redraw();
    root.setAttribute("aria-busy", "false");
    return period.until || session.files
      ? undefined
      : Math.max(MIN_REFRESH_MS, millis(shown.coverage.until) + shown.refresh_ms - now());
  });
}
