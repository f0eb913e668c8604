// A JSON document as a tree. A node's children are read when it is opened, a page at a time.

import { button, make, note, onSubmit } from "./dom.js";
import { aside, cell, shortened } from "./key_parts.js";
import { failed } from "./requests.js";
import { plural } from "./words.js";

// In `tree`, `ask` sends a request about the key, and `expanded` keeps the open paths across refreshes.
export const jsonTree = (page, tree) => make("div", { class: "frame tree" }, branch(page.parent, tree, page));

function branch(row, tree, firstPage) {
  const [name, value] = row.cells;
  const line = (...parts) => make("span", { class: "node" }, make("span", { class: "member" }, cell(name)), ...parts, tree.editor?.rowButtons(row));
  if (!row.children) return make("div", { class: "leaf" }, line(make("span", { class: `json-${row.json_type}` }, cell(value))));
  const size = aside(row.json_type === "array" ? `[${plural(row.children, "element")}]` : `{${plural(row.children, "member")}}`);
  const summary = make("summary", {}, line(size, make("span", { class: "data glimpse" }, shortened(value.text))));
  const children = make("div");
  const details = make("details", { open: tree.expanded.has(row.element) }, summary, children);

  function show(page, { at, match } = {}) {
    const rows = page.rows.map((each) => branch(each, tree));
    const paged = page.next || page.note || at || match;
    children.replaceChildren(paged ? pager(row, page.next, match, load) : "", ...rows, page.note || !rows.length ? note(page.note || "Nothing here.") : "");
  }

  async function load(where) {
    children.replaceChildren(note("Reading …"));
    const view = await tree.ask("read", { path: row.element, ...where });
    if (view.page?.parent) show(view.page, where);
    else children.replaceChildren(...failed(view.error ? view : { error: "the document no longer exists" }), button("First", () => load()));
  }

  if (firstPage) show(firstPage);
  details.addEventListener("toggle", () => {
    tree.expanded[details.open ? "add" : "delete"](row.element);
    if (details.open && !children.hasChildNodes()) load();
  });
  return details;
}

function pager(row, next, match, load) {
  const label = row.json_type === "array" ? "Index" : "Member";
  const input = make("input", { type: "search", placeholder: label, "aria-label": label, value: match });
  const turns = make("div", { class: "switches" }, button("First", () => load()), button("Next", () => load({ at: next }), { disabled: !next }));
  return onSubmit(make("form", { class: "inline pager" }, input, make("button", {}, "Find"), turns), () => load({ match: input.value }));
}
