// Repeats a screen's requests while the tab is visible.

import { problemBox } from "./widgets";

export const RETRY_MS = 10_000;

/** Runs `task` again after the milliseconds that it returns, if any. A failure appears in `status`, and is retried. */
export function poll(status: HTMLElement, signal: AbortSignal, task: () => Promise<number | undefined>): void {
  let timer: number | undefined;
  let failure: HTMLElement | undefined;
  let isRunning = false;
  const run = async () => {
    clearTimeout(timer);
    if (signal.aborted || isRunning) return;
    if (document.hidden) {
      document.addEventListener("visibilitychange", run, { once: true, signal });
      return;
    }
    let delay: number | undefined = RETRY_MS;
    isRunning = true;
    try {
      delay = await task();
      failure?.remove();
    } catch (error) {
      if (signal.aborted) return;
      const box = problemBox(error, run);
      if (status.textContent !== box.textContent) {
        failure = box;
        status.replaceChildren(box);
      }
    }
    isRunning = false;
    if (delay !== undefined) timer = window.setTimeout(run, delay);
  };
  run();
}
