// The findings of check and doctor, most severe first, each with the command that fixes it.

import { arrange, make, prose, set } from "./dom.js";
import { plural } from "./words.js";

const MARKS = { error: "Error", warning: "Warning", info: "Note" };
const TONES = { error: "bad", warning: "warn", info: "" };
const ALIKE_SHOWN = 3;

export class Findings {
  constructor(list, summary) {
    [this.list, this.summary] = [list, summary];
    this.items = new Map();
    this.folds = new Map();
    this.notes = fold();
  }

  // A finding about the same nodes as before stays open while its figures change. Returns the worst condition.
  show(unsorted, isKnown) {
    const rank = (each) => Object.keys(MARKS).indexOf(each.severity);
    const findings = [...unsorted].sort((a, b) => rank(a) - rank(b));
    const before = this.items;
    this.items = new Map();
    const gravest = findings.find((each) => each.severity !== "info" && !each.advice);
    const items = findings.map((each) => {
      let name = `${each.code} ${each.nodes}`;
      while (this.items.has(name)) name += " again";
      const item = before.get(name) ?? blank(each === gravest);
      this.items.set(name, item);
      fill(item, each);
      return item.element;
    });
    const notes = items.filter((_, at) => findings[at].severity === "info");
    const advice = items.filter((_, at) => findings[at].advice);
    const problems = items.filter((_, at) => findings[at].severity !== "info" && !findings[at].advice);
    arrange(this.notes.list, notes);
    arrange(this.list, [...this.folded(findings, items, problems), ...advice, ...(notes.length ? [this.notes.element] : [])]);
    set(this.notes.title, { textContent: plural(notes.length, "note") });
    const tone = findings.some(({ severity }) => severity === "error") ? "bad" : problems.length ? "warn" : "good";
    const verdict = problems.length ? plural(problems.length, "problem") : "no problems";
    set(this.summary, isKnown ? { textContent: verdict, className: `pill ${tone}` } : { textContent: "unknown", className: "pill bad" });
    return gravest?.severity ?? "ok";
  }

  // The problems by kind. All but the first few of a kind are folded, so that one kind does not hide the others.
  folded(findings, items, problems) {
    const [kinds, wanted] = [new Map(), new Set(problems)];
    findings.forEach(({ severity, code }, at) => {
      const kind = `${severity}: ${code}`;
      if (!wanted.has(items[at])) return;
      if (!kinds.has(kind)) kinds.set(kind, []);
      kinds.get(kind).push(items[at]);
    });
    return [...kinds].flatMap(([kind, alike]) => {
      if (alike.length <= 2 * ALIKE_SHOWN) return alike;
      if (!this.folds.has(kind)) this.folds.set(kind, fold());
      const { element, title, list } = this.folds.get(kind);
      set(title, { textContent: `${alike.length - ALIKE_SHOWN} more of this kind (${kind})` });
      arrange(list, alike.slice(ALIKE_SHOWN));
      return [...alike.slice(0, ALIKE_SHOWN), element];
    });
  }
}

function fold() {
  const [title, list] = [make("summary"), make("ul", { class: "plain" })];
  return { title, list, element: make("li", {}, make("details", {}, title, list)) };
}

// The most severe problem starts expanded, so that its command is visible.
function blank(open) {
  const [summary, details] = [make("summary"), make("details")];
  details.open = open;
  return { summary, details, element: make("li", {}, details), signature: null };
}

function fill(item, finding) {
  const { severity, text, explanation, action, advice } = finding;
  const signature = JSON.stringify([severity, text, explanation, action, advice]);
  if (item.signature === signature) return;
  item.signature = signature;
  item.summary.replaceChildren(make("b", { class: advice ? "" : TONES[severity] }, advice ? "Advice" : MARKS[severity]), " ", text);
  const more = [explanation, action].filter(Boolean).map(prose);
  arrange(item.details, [item.summary, ...more.map((parts) => make("p", {}, ...parts))]);
}
