// The autopilot's state, and its recent actions with their reasons. Hidden unless one is running or paused.

import { make, prose, set } from "./dom.js";
import { dateAndTime } from "./words.js";

const TONES = { settled: "good", waiting: "warn", paused: "warn", blocked: "bad", done: "good", failed: "bad" };
let shown;

export function showAutopilot(section, autopilot, selection) {
  const text = JSON.stringify(autopilot);
  if (text === shown) return; // redrawing would clear the user's selection
  shown = text;
  set(section, { hidden: !autopilot });
  if (!autopilot) return;
  const { pause, running, actions } = autopilot;
  const states = running.filter((each) => !(pause && each.state === "paused")).map(state);
  if (pause) states.unshift(paused(pause, running.length > 0, selection));
  section.querySelector("ul").replaceChildren(...states);
  section.querySelector("ol").replaceChildren(...actions.map(action).reverse());
}

const label = (word) => make("b", { class: TONES[word] }, word);
const note = (...parts) => make("p", { class: "note" }, ...parts);

function state(each) {
  return make("li", {}, label(each.state), ` ${each.reason}`, each.hint && make("p", {}, ...prose(each.hint)), note(each.who));
}

function paused({ who, at_s }, isRunning, selection) {
  const resume = note(isRunning ? null : "Not running. ", "To resume: ", ...prose(`ctl cluster autopilot --resume${selection}`));
  return make("li", {}, label("paused"), ` by ${who} on ${dateAndTime(at_s)}`, resume);
}

function action({ at_s, title, reason, outcome, error }) {
  const failure = error && make("p", { class: "bad" }, error);
  return make("li", {}, make("time", {}, dateAndTime(at_s)), " ", label(outcome), ` ${title}`, note(`Reason: ${reason}`), failure);
}
