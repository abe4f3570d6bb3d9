// The data that mcpp embeds in the page.

import { toAnalysis } from "../shared/data";
import { byId } from "../shared/dom";

export const analysis = toAnalysis(JSON.parse(byId("data").textContent));
export const { title, report, step, period, servers } = analysis;
