// Recent failovers, each as a timeline with its phases.

import { make } from "./dom.js";
import { clock, millis } from "./words.js";

export function showFailovers(list, failovers) {
  list.replaceChildren(...failovers.map(failover));
  if (!failovers.length) list.append(make("li", { class: "note" }, "None that ctl knows of."));
}

function failover({ node, at_s, took_ms, phases }) {
  const start = phases[0].name === "asked for" ? "the request" : "the failure was noticed";
  const totalMs = Math.max(1, phases.at(-1).ms);
  const line = make("span", { class: "line", "aria-hidden": "true" });
  for (const phase of phases) {
    const mark = make("i", { title: `${phase.name}, ${millis(phase.ms)}: ${phase.text}` });
    mark.style.left = `${(100 * phase.ms) / totalMs}%`;
    line.append(mark);
  }
  const phaseItems = phases.map((phase) =>
    make("li", { title: `${phase.node || "seen"}: ${phase.text}` }, make("b", {}, `${Math.round(phase.ms)}`), ` ${phase.name}`),
  );
  return make(
    "li",
    {},
    make("p", {}, make("time", {}, clock(at_s)), ` ${node} was promoted, ${millis(took_ms)} after ${start}`),
    line,
    make("ol", { class: "plain phases", "aria-label": `Milliseconds after ${start}` }, ...phaseItems),
  );
}
