// The nodes, each primary followed by its replicas. Rows are updated in place; rows out of view update only their
// searchable columns, so hundreds of nodes are cheap. Selecting a row, with the pointer or with the arrow keys and
// Enter, highlights that node in the charts.

import { colour } from "./colours.js";
import { arrange, make, set } from "./dom.js";
import { bytes, count, micros, percent } from "./words.js";

const HEALTH = { ok: "good", suspected: "warn", fail: "bad", failed: "bad", unreachable: "bad" };
const FEW = 20;
const MANY = 30;
const STATE = 2;
const IN_SYNC = 6;
const MEMORY = 10;
const CUT = [0, 3]; // columns that are truncated when too long
const FOUND_BY = 4; // the number of leading columns that are searchable
const COLUMNS = [
  ["Node", ({ node }) => node.address ?? node.id.slice(0, 8)],
  ["Role", ({ node, vote }) => (vote === "voter" ? `${node.role}, voter` : (vote ?? node.role))],
  ["State", ({ node }) => (isImpaired(node) ? node.impairment : node.health)],
  ["Zone", ({ zone }) => zone ?? ""],
  ["Slots", ({ node }) => (node.slot_count ? count(node.slot_count) : "")],
  ["Lag", ({ node }) => bytes(node.lag_bytes)],
  ["In sync", ({ inSync }) => ({ true: "yes", false: "no" })[inSync] ?? ""],
  ["Ops/s", ({ figures }) => count(figures.ops_per_s)],
  ["p50", ({ figures }) => micros(figures.p50_us)],
  ["p99", ({ figures }) => micros(figures.p99_us)],
  ["Memory", ({ figures }) => bytes(figures.memory_bytes)],
  ["Hits", ({ figures }) => percent(figures.hit_percent)],
  ["Evicted/s", ({ figures }) => (figures.evicted_per_s ? count(figures.evicted_per_s) : "")],
  ["Saving", ({ figures }) => (figures.compression_saved_bytes ? bytes(figures.compression_saved_bytes) : "")],
];

export class NodeTable {
  constructor(element, filter, onChoice) {
    this.element = element;
    this.filter = filter;
    this.filter.addEventListener("input", () => this.sift());
    this.onChoice = onChoice;
    this.rows = new Map();
    this.zones = {};
    this.chosen = null;
    this.head = make("div", { role: "row", class: "head" }, ...COLUMNS.map(([title]) => make("span", { role: "columnheader" }, title)));
    this.element.addEventListener("click", (event) => this.choose(event.target.closest("[data-id]")?.dataset.id));
    this.element.addEventListener("keydown", (event) => this.press(event));
    this.element.addEventListener("contentvisibilityautostatechange", ({ target, skipped }) => {
      const row = this.rows.get(target.dataset.id);
      if (row) fill(Object.assign(row, { skipped }));
    });
  }

  show(look) {
    const rows = inOrder(look.nodes).map((node) => {
      const row = this.rows.get(node.id) ?? blank(node.id);
      return Object.assign(row, { node, figures: look.figures[node.id] ?? {}, zone: this.zones[node.id], inSync: look.in_sync[node.id], vote: voteOf(node, look.voters) });
    });
    this.rows = new Map(rows.map((row) => [row.node.id, row]));
    rows.forEach(fill);
    arrange(this.element, [this.head, ...rows.map(({ element }) => element)]);
    // Empty columns are hidden.
    COLUMNS.forEach(([, text], at) => this.element.classList.toggle(`without-${at}`, !rows.some((row) => text(row))));
    this.element.classList.toggle("with-voters", rows.some((row) => row.vote));
    set(this.filter, { hidden: rows.length <= FEW });
    this.sift();
  }

  sift() {
    const wanted = this.filter.value.toLowerCase();
    for (const { element, cells } of this.rows.values()) {
      set(element, { hidden: !cells.slice(0, FOUND_BY).some((cell) => cell.textContent.toLowerCase().includes(wanted)) });
    }
    if (!this.element.querySelector("[tabindex='0']:not([hidden])")) this.reach(this.element.querySelector("[data-id]:not([hidden])"));
  }

  choose(id) {
    if (!id) return;
    this.chosen = this.chosen === id ? null : id;
    for (const [each, row] of this.rows) row.element.setAttribute("aria-selected", each === this.chosen);
    this.onChoice(this.chosen);
  }

  press(event) {
    const row = event.target.closest("[data-id]");
    if (!row) return;
    const rows = [...this.element.querySelectorAll("[data-id]:not([hidden])")];
    const at = rows.indexOf(row);
    const next = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: rows.length - 1 }[event.key];
    if (event.key === "Enter" || event.key === " ") this.choose(row.dataset.id);
    else if (next === undefined) return;
    event.preventDefault();
    if (rows[next]) {
      this.reach(rows[next]);
      rows[next].focus();
    }
  }

  // Only one row at a time is a tab stop.
  reach(row) {
    this.element.querySelector("[tabindex='0']")?.setAttribute("tabindex", "-1");
    row?.setAttribute("tabindex", "0");
  }
}

// In a large cluster, the shards with an unhealthy node come first.
function inOrder(nodes) {
  if (nodes.length <= MANY) return nodes;
  const shard = (node) => node.primary_id ?? node.id;
  const troubled = new Set(nodes.filter((node) => node.health !== "ok" || isImpaired(node)).map(shard));
  return [...nodes].sort((one, other) => troubled.has(shard(other)) - troubled.has(shard(one)));
}

// Under Redis's rule nothing is marked: all primaries with slots vote.
function voteOf({ id }, voters) {
  if (voters.witness_ids.includes(id)) return "witness";
  return voters.named && voters.ids.includes(id) ? "voter" : null;
}

// A healthy node that cannot fill its role, such as a replica with no link to its primary.
function isImpaired(node) {
  return node.health === "ok" && Boolean(node.impairment);
}

function fill(row) {
  const { element, cells, node, figures } = row;
  set(element, { className: node.role });
  set(cells[STATE], { title: node.reason ?? "", className: isImpaired(node) ? "warn" : (HEALTH[node.health] ?? "") });
  set(cells[IN_SYNC], { className: row.inSync === false ? "warn" : "" });
  set(cells[MEMORY], { title: figures.memory_max_bytes ? `of ${bytes(figures.memory_max_bytes)}` : "" });
  const tint = colour(node.id);
  if (row.tint !== tint) element.style.setProperty("--shard", (row.tint = tint));
  const shownColumns = row.skipped ? COLUMNS.slice(0, FOUND_BY) : COLUMNS;
  shownColumns.forEach(([, text], at) => set(cells[at], { textContent: text(row) }));
  for (const at of CUT) set(cells[at], { title: cells[at].textContent });
}

function blank(id) {
  const cells = COLUMNS.map(([title]) => make("span", { role: "gridcell", "data-title": title }));
  return { element: make("div", { role: "row", "data-id": id, tabindex: "-1", "aria-selected": "false" }, ...cells), cells };
}
