// Entry point: receives each poll of the cluster as a server-sent event and shows it.

import { showAutopilot } from "./autopilot.js";
import { ChangeForm } from "./change_form.js";
import { showChanges } from "./changes.js";
import { Charts } from "./charts.js";
import { learn } from "./colours.js";
import { byId, copyable, make, set } from "./dom.js";
import { showFailovers } from "./failovers.js";
import { Findings } from "./findings.js";
import { showHotSpots } from "./hot_spots.js";
import { KeyBrowser } from "./keys.js";
import { showMemory } from "./memory.js";
import { NodeTable } from "./nodes.js";
import { SlotBand } from "./slots.js";
import { showSlowLog } from "./slow_log.js";
import { bytes, clock, count, plural, span } from "./words.js";

const EVENTS_SHOWN = 100;
const CONDITIONS = { ok: "good", warning: "warn", error: "bad", fail: "bad", unchecked: "" };
const seen = { look: null, inspected: [], url: null };
const band = new SlotBand(byId("slots"), byId("slots-note"));
const charts = new Charts(byId("charts"));
const table = new NodeTable(byId("nodes"), byId("filter"), (id) => charts.choose(id));
const findings = new Findings(byId("findings"), byId("problems"));
const form = new ChangeForm(byId("change"), byId("wish"), byId("plan"));
const keys = new KeyBrowser();
const totals = new Map();

function total(name, value) {
  if (!totals.has(name)) {
    totals.set(name, make("dd"));
    byId("totals").append(make("div", {}, make("dt", {}, name), totals.get(name)));
  }
  set(totals.get(name), { textContent: value });
}

function showTotals(look) {
  const sum = (field, among = look.nodes) => among.reduce((all, node) => all + (node[field] ?? 0), 0);
  const primaries = look.nodes.filter((node) => node.role === "primary");
  byId("no-info").hidden = !look.lacks_info;
  for (const part of document.querySelectorAll("[data-needs-info]")) part.hidden = look.lacks_info;
  total("ops/s", count(sum("ops_per_s", primaries.map((node) => look.figures[node.id] ?? {}))));
  total("keys", count(sum("keys", primaries)));
  total("memory", bytes(sum("memory_bytes", primaries)));
  total("clients", count(sum("clients", primaries)));
  total("nodes", count(look.nodes.length));
  if (!look.unreachable && !look.lacks_info) total("mode", look.mode);
  if (look.last_backup) total("last backup", `${span(look.last_backup.age_s)} ago`);
  if (Number.isFinite(look.archive_lag_s)) total("archive lag", span(look.archive_lag_s));
}

function showAddress({ url, proxy }) {
  if (url === seen.url) return;
  seen.url = url;
  byId("connect").replaceChildren(proxy ? "Connect any client to " : "Connect a cluster client to ", copyable(url));
}

// The state follows the list of findings: those of the latest poll, and those of the latest inspection.
function showState() {
  const worst = findings.show([...seen.look.findings, ...seen.inspected]);
  const condition = seen.look.condition === "fail" ? "fail" : seen.look.lacks_info ? "unchecked" : worst;
  const [word, tone] = seen.look.unreachable ? ["no node answers", "bad"] : [condition, CONDITIONS[condition]];
  set(byId("state"), { textContent: word, className: `pill ${tone}` });
  set(document, { title: `${word} · Shoal` });
}

function showMoving(look) {
  const name = (id) => look.nodes.find((node) => node.id === id)?.address ?? id.slice(0, 8);
  const lines = look.moving.map((each) => {
    const slots = each.slots.reduce((all, [first, last]) => all + last - first + 1, 0);
    return `${plural(slots, "slot")} open, from ${name(each.source)} to ${name(each.target)}`;
  });
  for (const job of look.migrations) {
    const ended = ["success", "failed", "cancelled", "canceled"].includes(job.state.toLowerCase());
    if (!ended) lines.push(`slots ${job.slots} moving from ${name(job.source)} to ${name(job.target)}: ${job.state}`);
  }
  byId("moving").replaceChildren(...lines.map((line) => make("li", {}, line)));
}

function addEvents(happened) {
  const list = byId("events");
  for (const each of happened) {
    list.prepend(make("li", { class: each.tone }, make("time", {}, clock(each.at_s)), " ", each.text));
  }
  while (list.children.length > EVENTS_SHOWN) list.lastElementChild.remove();
  charts.mark(happened);
}

const source = new EventSource("events");
const on = (name, show) => source.addEventListener(name, (event) => show(JSON.parse(event.data)));

on("start", (start) => {
  byId("events").replaceChildren();
  addEvents(start.events);
  form.allow(start.allow_changes);
  keys.allow(start.show_values, start.allow_changes);
  charts.start(start.at_s, start.history);
});
on("look", (look) => {
  if (look.lacks_info) for (const node of look.nodes) node.impairment = null; // a link is unknown, not down
  learn(look.nodes);
  seen.look = look;
  showState();
  showTotals(look);
  showAddress(look.connect);
  band.show(look);
  showMoving(look);
  showChanges(byId("changes"), look, form.allowed ? (what, body) => form.order(what, body) : null);
  showAutopilot(byId("autopilot"), look.autopilot);
  form.show(look);
  table.show(look);
  charts.add(look);
  addEvents(look.happened);
});
on("closer", (closer) => {
  seen.inspected = closer.findings;
  showState();
  table.zones = closer.zones;
  showHotSpots(byId("hot"), closer);
  showMemory(byId("memory"), closer);
  showSlowLog(byId("slow"), closer.slow_log);
});
on("failovers", (failovers) => showFailovers(byId("failovers"), failovers));
source.addEventListener("error", () => {
  set(byId("state"), { textContent: "ctl does not answer", className: "pill bad" });
});
