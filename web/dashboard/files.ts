// The overview and a server's screen for files, which have a report and a log, but no present state.

import type { Analysis } from "../shared/data";
import { el, fill } from "../shared/dom";
import { mainFinding } from "../shared/finding";
import { showLog } from "./log/panel";
import type { Session } from "./protocol";
import { showReport } from "./report";
import { prepareSessions, showSession } from "./sessions";
import { periodOf, type View } from "./view";

/** When the trouble that `mainFinding` names has begun. */
function troubleStart({ report }: Analysis): string | undefined {
  return report.onset?.timestamp ?? report.crash_loops[0]?.first ?? report.error_groups[0]?.first;
}

export function showFiles(view: View, session: Session, signal: AbortSignal): void {
  const title = view.server?.[0] ?? session.files?.title;
  document.title = `${title} · mcpp`;
  if (view.view) {
    fill("server-title", el("h1", "file-names", title));
    fill("log-section");
    const startLog = (at?: string) => showLog({ ...view, at }, periodOf(view), session, signal);
    const hasPlace = !!(view.at || view.line);
    if (hasPlace) startLog(view.at);
    const readSessions = prepareSessions(view, signal);
    showSession(view, signal);
    showReport(view, session, signal, (analysis) => {
      if (analysis.tools.length > 0) readSessions();
      fill("findings", el("p", "", el("b", "", mainFinding(analysis))));
      if (!hasPlace) startLog(troubleStart(analysis));
    });
    return;
  }

  const showHeadline = (text: string) => fill("summary", el("h1", "", text), el("p", "faint file-names", title));
  showHeadline("Report");
  showReport(view, session, signal, (analysis) => showHeadline(mainFinding(analysis)));
}
