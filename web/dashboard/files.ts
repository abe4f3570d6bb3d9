// The overview and a server's screen for files, which have a report and a log, but no present state.

import { el, fill } from "../shared/dom";
import { showLog } from "./log/panel";
import type { Session } from "./protocol";
import { showReport } from "./report";
import { periodOf, type View } from "./view";

export function showFiles(view: View, session: Session, signal: AbortSignal): void {
  const title = view.server?.[0] ?? session.files?.title;
  document.title = `${title} · mcpp`;
  fill(view.view ? "server-title" : "summary", el("h1", "file-names", title));
  if (view.view) showLog(view, periodOf(view), session, signal);
  showReport(view, session, signal);
}
