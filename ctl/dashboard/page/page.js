// Entry point: receives each poll of the cluster as a server-sent event and shows it.

import { showAudit } from "./audit.js";
import { showAutopilot } from "./autopilot.js";
import { Change } from "./change.js";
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
import { Stream } from "./stream.js";
import { bytes, clock, count, plural, span } from "./words.js";

const EVENTS_SHOWN = 100;
const CONDITIONS = { ok: "good", warning: "warn", error: "bad", fail: "bad", unchecked: "" };
const seen = { look: null, inspected: [], inspectedAtMs: null, url: null, selection: "", wasOld: false };
const band = new SlotBand(byId("slots"), byId("slots-note"));
const charts = new Charts(byId("charts"));
const table = new NodeTable(byId("nodes"), byId("filter"), (id) => charts.choose(id));
const findings = new Findings(byId("findings"), byId("problems"));
const change = new Change(byId("change"), byId("wish"), byId("plan"));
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
  const least = primaries.some((node) => node.slot_count && node.keys == null) ? "≥ " : "";
  const figures = primaries.map((node) => look.figures[node.id] ?? {});
  total("ops/s", stream.doubt ? "?" : least + count(sum("ops_per_s", figures)));
  total("keys", least + count(sum("keys", primaries)));
  total("memory", least + bytes(sum("memory_bytes", primaries)));
  total("clients", least + count(sum("clients", primaries)));
  total("nodes", count(look.nodes.length));
  if (!look.lacks_info) total("mode", look.mode);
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
  const { doubt, isLost } = stream;
  const look = seen.look && stream.known(seen.look);
  const worst = findings.show([...(look?.findings ?? []), ...(doubt ? [] : seen.inspected)], !isLost);
  const condition = look?.condition === "fail" ? "fail" : look?.lacks_info ? "unchecked" : worst;
  const [word, tone] = doubt ? [doubt.state, "bad"] : [condition, CONDITIONS[condition]];
  set(byId("state"), { textContent: word, className: `pill ${tone}` });
  set(document, { title: `${word} · Shoal` });
  document.body.classList.toggle("old", doubt !== null);
  set(byId("doubt"), { hidden: !doubt });
  set(byId("doubt").firstChild, { textContent: doubt?.text ?? "" });
  showAges();
}

function showAges() {
  const ago = (atMs) => `${span((Date.now() - atMs) / 1000)} ago`;
  const { doubt, takenAtMs } = stream;
  if (doubt && takenAtMs) byId("doubt").lastChild.textContent = `Last seen at ${clock(takenAtMs / 1000)}, ${ago(takenAtMs)}.`;
  if (seen.inspectedAtMs) for (const time of document.querySelectorAll(".inspected")) time.textContent = ago(seen.inspectedAtMs);
}

// Draws what is known of the latest poll: when it arrives, and again when it becomes old.
function draw() {
  showState();
  if (!seen.look) return;
  const [look, isOld] = [stream.known(seen.look), stream.doubt !== null];
  showTotals(look);
  showAddress(look.connect);
  band.show(look);
  showMoving(look);
  showChanges(byId("changes"), look, change.allowed ? (wish) => change.ask(wish) : null);
  showAutopilot(byId("autopilot"), look.autopilot, seen.selection);
  change.show(look, isOld, stream.isLost);
  table.show(look);
  if (seen.wasOld && !isOld) keys.recover();
  seen.wasOld = isOld;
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

const handlers = {
  start(start) {
    seen.selection = start.selection;
    byId("events").replaceChildren();
    addEvents(start.events);
    change.allow(start.allow_changes);
    keys.allow(start.show_values, start.allow_changes);
    charts.start(start.at_s, start.history);
  },
  look(look) {
    if (look.lacks_info) for (const node of look.nodes) node.impairment = null; // a link is unknown, not down
    learn(look.nodes);
    seen.look = look;
    draw();
    charts.add(look);
    addEvents(look.happened);
  },
  closer(closer) {
    [seen.inspected, seen.inspectedAtMs] = [closer.findings, Date.now() - 1000 * closer.age_s];
    showState();
    table.zones = closer.zones;
    showHotSpots(byId("hot"), closer, seen.selection);
    showMemory(byId("memory"), closer, seen.selection);
    showAudit(byId("audit"), closer.audit);
    showSlowLog(byId("slow"), closer.slow_log, seen.inspectedAtMs / 1000);
  },
  failovers: (failovers) => showFailovers(byId("failovers"), failovers),
};
const stream = new Stream(handlers, draw, showAges);
