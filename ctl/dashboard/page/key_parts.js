// What the views of the key browser share: the types, and how names, values and tables look.

import { button, make } from "./dom.js";
import { bytes, span } from "./words.js";

const PREVIEW = 240; // characters of a long value before it is expanded

// By the reply of TYPE. `unit` is what its length counts; `at` or `match` labels its search field, and `title` its table.
export const TYPES = new Map(Object.entries({
  string: { name: "string", hue: 210, unit: "byte", at: "Start at byte" },
  hash: { name: "hash", hue: 275, unit: "field", match: "Field or pattern" },
  list: { name: "list", hue: 150, unit: "element", at: "Start at index" },
  set: { name: "set", hue: 28, unit: "member", match: "Member or pattern" },
  zset: { name: "sorted set", hue: 335, unit: "member", at: "Start at rank", numeric: true },
  stream: { name: "stream", hue: 185, unit: "entry", at: "Start at ID", title: "Entries, newest first" },
  array: { name: "array", hue: 95, unit: "element", at: "Start at index" },
  "ReJSON-RL": { name: "JSON", hue: 50 },
  "TSDB-TYPE": { name: "time series", hue: 5, at: "Start at timestamp", title: "Samples, newest first", numeric: true },
  vectorset: { name: "vector set", hue: 240, unit: "element", at: "Start at element" },
  "MBbloom--": { name: "Bloom filter", match: "Item" },
  MBbloomCF: { name: "cuckoo filter", match: "Item" },
  "CMSk-TYPE": { name: "count-min", match: "Item" },
  "TopK-TYPE": { name: "top-k" },
  "TDIS-TYPE": { name: "t-digest" },
  trietype0: { name: "suggestions", unit: "suggestion", match: "Prefix" },
}));

export function badge(type) {
  const element = make("span", { class: "badge" }, TYPES.get(type)?.name ?? type ?? "unreadable");
  element.style.setProperty("--hue", TYPES.get(type)?.hue ?? 300);
  return element;
}

// A remark of the page, which must not look like data.
export const aside = (text) => make("span", { class: "aside" }, text);

export const shortened = (text) => (text.length > PREVIEW ? `${text.slice(0, PREVIEW)}…` : text);

export const nameOf = (name) => (name ? make("bdi", { class: "data" }, shortened(name)) : aside("empty name"));

export const ttl = (ms) => span(Math.ceil(ms / 1000));

// Empty for a number that is no date.
export const utc = (ms) => new Date(Number(ms)).toJSON()?.replace("T", " ").replace(/(\.000)?Z/, "") ?? "";

export function cell({ text, escaped, size_bytes, truncated }) {
  if (!text) return aside(truncated ? `too large to show${size_bytes ? `: ${bytes(size_bytes)}` : ""}` : "empty");
  const data = make("bdi", { class: "data" }, shortened(text));
  const element = make("span", {}, data);
  if (escaped) element.append(" ", aside("escaped"));
  if (truncated) element.append(" ", aside(`the start of ${bytes(size_bytes)}`));
  if (text.length > PREVIEW) {
    const toggle = button("More", () => {
      const whole = toggle.textContent === "More";
      [data.textContent, toggle.textContent] = whole ? [text, "Less"] : [shortened(text), "More"];
    }, { class: "quiet" });
    element.append(" ", toggle);
  }
  return element;
}

export function table(columns, rows) {
  const head = make("tr", {}, ...columns.map((title) => make("th", { scope: "col" }, title)));
  const body = rows.map((row) => make("tr", {}, ...row.map((content) => make("td", {}, content))));
  return make("div", { class: "frame" }, make("table", {}, make("thead", {}, head), make("tbody", {}, ...body)));
}

// A row of buttons of which one is pressed; `choices` maps their labels to what they do.
export function switches(choices, first) {
  const choose = (label) => {
    for (const each of buttons) each.setAttribute("aria-pressed", each.textContent === label);
    choices[label]();
  };
  const buttons = Object.keys(choices).map((label) => button(label, () => choose(label)));
  choose(first);
  return make("div", { class: "switches" }, ...buttons);
}
