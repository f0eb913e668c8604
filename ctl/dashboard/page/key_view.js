// The selected key: its TTL, size and place, and one page of its value in the form that suits its type.

import { button, make, note, onSubmit } from "./dom.js";
import { KeyEditor } from "./key_edit.js";
import { jsonTree } from "./key_json.js";
import { TYPES, aside, badge, cell, nameOf, table, ttl, utc } from "./key_parts.js";
import { go, hrefOf } from "./key_place.js";
import { plot } from "./key_plot.js";
import { stringView } from "./key_string.js";
import { failed, post } from "./requests.js";
import { bytes, clock, plural } from "./words.js";

export class KeyView {
  constructor(element, list) {
    [this.element, this.list, this.place, this.editable] = [element, list, {}, false];
  }

  show(place) {
    if (place.key !== this.place.key || place.db !== this.place.db) {
      this.previous = new Map(); // the position before each one reached with Next
      this.expanded = new Set(["$"]); // paths in a JSON document
      this.force = "";
      this.element.replaceChildren(make("p", { class: "vacant" }, place.key === null ? "Select a key to see its value." : "Reading …"));
    }
    this.place = place;
    this.load();
  }

  // `outcome` reports the edit that was just made.
  async load(outcome) {
    this.loading?.abort();
    const { signal } = (this.loading = new AbortController());
    const { db, key, at, match } = this.place;
    this.element.setAttribute("aria-busy", key !== null);
    if (key === null) return;
    const view = await post("keys/read", { db, key, at, match, force: this.force }, signal);
    if (signal.aborted) return;
    this.hasFailed = Boolean(view.error);
    const exists = !view.error && view.type !== "none";
    const editor = exists && this.editable ? new KeyEditor({ db, key }, view, (text) => this.edited(db, key, text)) : null;
    const parts = [this.heading(exists && view.type, editor), outcome && make("p", { class: "good", role: "status" }, outcome)];
    if (view.error) parts.push(...failed(view), (at || match) && button("First page", () => this.turn({ at: "", match: "" })));
    else if (exists) parts.push(...this.body(view, editor, (route, more) => post(`keys/${route}`, { db, key, ...more }, signal)));
    else parts.push(make("p", { class: "vacant" }, `There is no such key in database ${db}. `, outcome ? null : searchLink(db, key)));
    this.element.replaceChildren(...parts.filter(Boolean));
    this.element.setAttribute("aria-busy", false);
    if (!view.error) this.list.update(key, view);
  }

  // The user may have gone on to another key while the edit ran.
  async edited(db, key, outcome) {
    if (db === this.place.db && key === this.place.key) return this.load(outcome);
    const view = await post("keys/read", { db, key });
    if (!view.error && db === this.place.db) this.list.update(key, view);
  }

  turn(change) {
    go({ ...this.place, ...change }, () => this.load());
  }

  heading(type, editor) {
    const { db, pattern, key } = this.place;
    return make(
      "div", { class: "inline heading" },
      make("a", { class: "back", href: hrefOf({ db, pattern, type: this.place.type }) }, "← All keys"),
      make("h2", {}, type ? badge(type) : null, " ", key ? cell({ text: key }) : nameOf(key)),
      make("div", { class: "inline" }, button("Refresh", () => this.load()), ...(editor?.keyButtons() ?? [])),
    );
  }

  body(view, editor, ask) {
    const { type, page } = view;
    const parts = [facts(overview(view), "overview"), facts(Object.entries(page.facts).map(([name, value]) => [spaced(name), value]), "minor")];
    if (page.parent) return [...parts, jsonTree(page, { ask, editor, expanded: this.expanded })];
    if (Number(page.facts.totalSamples)) parts.push(plot(page.facts, ask));
    for (const { title, columns, rows } of page.tables) parts.push(make("h3", {}, title), table(columns, rows.map((row) => row.cells.map(cell))));
    parts.push(page.note && make("p", { class: page.withheld ? "warn" : "note" }, page.note));
    if (page.withheld) {
      parts.push(button("Read anyway", () => {
        this.force = "yes";
        this.load();
      }));
    }
    const title = TYPES.get(type)?.title;
    parts.push(title && make("h3", {}, title), this.pager(view));
    if (type === "string") parts.push(stringView(view, Number(this.place.at), editor));
    else if (page.rows.length) parts.push(elements(view, editor));
    else if (page.columns.length) parts.push(note(page.next ? "No match so far. Next searches further." : "Nothing here."));
    return parts;
  }

  pager({ type, page: { next } }) {
    const { at } = this.place;
    const labels = TYPES.get(type) ?? {};
    const paged = at !== "" || next !== null;
    const name = labels.match ? "match" : paged && labels.at ? "at" : null;
    const form = make("form", { class: "inline pager" });
    if (name) {
      const input = make("input", { name, type: "search", placeholder: labels[name], "aria-label": labels[name], value: this.place[name], autocomplete: "off" });
      form.append(input, make("button", {}, name === "at" ? "Go" : "Find"));
      onSubmit(form, () => this.turn({ at: "", [name]: input.value }));
    }
    if (paged) {
      this.previous.set(next, at);
      const targets = [["First", at ? "" : null], ["Previous", this.previous.get(at) ?? null], ["Next", next]];
      form.append(make("div", { class: "switches" }, ...targets.map(([text, to]) => button(text, () => this.turn({ at: to }), { disabled: to === null }))));
    }
    return form;
  }
}

// A hot key's database is not always known. The results of a search offer the others.
const searchLink = (db, key) => make("a", { href: hrefOf({ db, pattern: key.replace(/[*?[\]]/g, "\\$&") }) }, "Search for it");

function overview({ type, ttl_ms, memory_bytes, length, slot, node }) {
  return [
    ...(length === null ? [] : [["length", plural(length, TYPES.get(type).unit)]]),
    ["memory", bytes(memory_bytes) || "unknown"],
    ["TTL", ttl_ms === null ? "unknown" : ttl_ms < 0 ? "none" : make("span", { title: `until ${utc(Date.now() + ttl_ms)} UTC` }, ttl(ttl_ms))],
    ["slot", slot],
    ["node", node],
    ["read at", clock(Date.now() / 1000)],
  ];
}

const spaced = (name) => name.replace(/(?<=[a-z])(?=[A-Z])|-/g, " ").toLowerCase();

function facts(pairs, kind) {
  const items = pairs.map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value)));
  return items.length && make("dl", { class: `totals ${kind}` }, ...items);
}

function elements({ type, page }, editor) {
  let columns = page.columns.map((title, at) => [title, (row) => cell(row.cells[at])]);
  const time = (row) => aside(utc(row.cells[0].text.split("-")[0]));
  if (type === "stream") columns = [columns[0], ["Time (UTC)", time], ["Fields", entryFields]];
  if (type === "TSDB-TYPE") columns = [columns[0], ["Time (UTC)", time], columns[1]];
  if (page.rows.some((row) => row.ttl_ms !== null)) columns.push(["TTL", (row) => aside(row.ttl_ms === null ? "" : ttl(row.ttl_ms))]);
  if (editor) columns.push(["", (row) => editor.rowButtons(row)]);
  return table(columns.map(([title]) => title), page.rows.map((row) => columns.map(([, content]) => content(row))));
}

function entryFields({ cells }) {
  return make("dl", { class: "entry" }, ...cells.slice(1).map((each, at) => make(at % 2 ? "dd" : "dt", {}, cell(each))));
}
