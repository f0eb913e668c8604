// A page of a string, as text, as indented JSON or as a hex dump.

import { make, note } from "./dom.js";
import { aside, switches } from "./key_parts.js";
import { count } from "./words.js";

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
const INDENT_MAX = 20;

export function stringView({ length, page }, offset, editor) {
  const [row] = page.rows;
  const [{ text, escaped, size_bytes }] = row.cells;
  const content = make("pre", { class: "frame data", tabindex: 0 });
  const forms = { Text: () => text || aside("empty"), Hex: () => make("span", { class: "hex" }, hexDump(page.hex, offset)) };
  if (!escaped && isJson(text)) forms.JSON = () => indented(text);
  const choices = Object.entries(forms).map(([label, form]) => [label, () => content.replaceChildren(form())]);
  const first = forms.JSON ? "JSON" : escaped && /\\x(?!0d)/.test(text) ? "Hex" : "Text";
  const part = size_bytes ? `Bytes ${count(offset)} to ${count(offset + size_bytes - 1)} of ${count(length)}.` : "The string ends before this offset.";
  return make(
    "div", {},
    make("div", { class: "inline" }, switches(Object.fromEntries(choices), first), editor?.rowButtons(row)),
    content,
    size_bytes < length ? note(part, editor ? " Only a value that is shown whole can be edited." : "") : null,
    escaped ? note("As text, \\xHH is a byte and \\\\ is a backslash.") : null,
  );
}

function isJson(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

// Works on tokens, because parsing would round large numbers.
export function indented(json) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  return json.match(JSON_TOKEN).map((token) => {
    const [opens, closes] = [token === "{" || token === "[", token === "}" || token === "]"];
    depth += opens - closes;
    if (opens || token === ",") return token + newline();
    return closes ? newline() + token : token === ":" ? ": " : token;
  }).join("");
}

function hexDump(hex, offset) {
  return (hex.match(/.{1,32}/g) ?? []).map((line, at) => {
    const pairs = line.match(/../g);
    const text = String.fromCharCode(...pairs.map((pair) => parseInt(pair, 16))).replace(/[^ -~]/g, "·");
    return `${(offset + 16 * at).toString(16).padStart(8, "0")}  ${pairs.join(" ").padEnd(47)}  ${text}`;
  }).join("\n");
}
