// Small charts of the last few minutes, with a line for each node. The selected node is highlighted. With many
// nodes only the highest get a line, and a shaded area shows the range of all of them.

import { colour, ink } from "./colours.js";
import { make } from "./dom.js";
import { Drawing } from "./drawing.js";
import { History } from "./history.js";
import { bytes, clock, count, micros, nextPower, niceNumber, niceSize, percent } from "./words.js";

const SHORTEST_S = 30;
const BY_POWERS = ["p50_us", "p99_us"]; // log scale: one slow command would flatten the rest
const LINES_MAX = 30;
const LINES_OF_MANY = 8;
const [ABOVE, BELOW] = [15, 16]; // room for the label of the highest value, and for the time axis
const MARKED = new Set(["failed", "role", "move"]); // events that explain a curve
const CHARTS = [
  ["ops_per_s", "Operations per second", count],
  ["p50_us", "Median latency", micros, nextPower],
  ["p99_us", "p99 latency", micros, nextPower],
  ["memory_bytes", "Memory", bytes, niceSize],
  ["hit_percent", "Hit rate", percent, () => 100],
  ["evicted_per_s", "Evictions per second", count],
];

export class Charts {
  constructor(element) {
    this.history = new History(CHARTS.map(([field]) => field));
    this.names = new Map();
    this.chosen = null;
    this.pointed = null;
    this.marks = [];
    this.charts = CHARTS.map(([field, title, words, top = niceNumber]) => {
      const canvas = make("canvas", { role: "img" });
      const note = make("span", { class: "note" });
      element.append(make("figure", {}, make("figcaption", {}, make("strong", {}, title), note), canvas));
      canvas.addEventListener("pointermove", (event) => this.point(event.offsetX / canvas.clientWidth));
      canvas.addEventListener("pointerleave", () => this.point(null));
      const chart = { field, title, words, top, canvas, note };
      chart.drawing = new Drawing(canvas, (pen, width, height) => this.paint(chart, pen, width, height));
      return chart;
    });
  }

  start(times, nodes) {
    this.history.start(times, nodes);
  }

  add(look) {
    this.names = new Map(look.nodes.map((node) => [node.id, node.address ?? node.id.slice(0, 8)]));
    this.history.add(look.at_s, look.figures);
    this.change();
  }

  // Events are shown as lines at their time.
  mark(happened) {
    this.marks.push(...happened.filter(({ kind }) => MARKED.has(kind)));
    this.marks = this.marks.filter(({ at_s }) => at_s >= (this.history.times[0] ?? 0));
  }

  choose(id) {
    this.chosen = id;
    this.change();
  }

  point(share) {
    this.pointed = share;
    this.change();
  }

  change() {
    const { times } = this.history;
    if (!times.length) return;
    this.end = times.at(-1);
    this.begin = Math.min(times[0], this.end - SHORTEST_S);
    this.at = this.pointed === null ? times.length - 1 : nearest(times, this.begin + this.pointed * (this.end - this.begin));
    for (const chart of this.charts) {
      this.updateCaption(chart);
      chart.drawing.change();
    }
  }

  // Shows the selected node's value, or else the highest.
  updateCaption({ field, title, words, canvas, note }) {
    const { nodes, bounds } = this.history;
    const id = nodes.has(this.chosen) ? this.chosen : bounds[field][this.at].leader;
    const value = nodes.get(id)?.[field][this.at] ?? null;
    const where = this.names.size > 1 ? ` at ${this.names.get(id) ?? id?.slice(0, 8)}` : "";
    const text = value === null ? "no data" : `${words(value)}${where}`;
    if (note.textContent === text) return;
    note.textContent = text;
    canvas.setAttribute("aria-label", `${title}: ${text}`);
  }

  paint({ field, words, top }, pen, width, height) {
    const { times, nodes, bounds } = this.history;
    if (!times.length) return;
    const most = Math.max(0, ...bounds[field].map(({ highest }) => highest));
    const highest = top(most);
    const byPowers = BY_POWERS.includes(field);
    const share = (value) => (byPowers ? Math.log(Math.max(1, value)) / Math.log(highest) : value / highest);
    const y = (value) => height - BELOW - share(value) * (height - ABOVE - BELOW);
    const xs = times.map((time) => ((time - this.begin) / (this.end - this.begin)) * width);
    pen.font = "11px system-ui, sans-serif";
    pen.lineJoin = "bevel";
    pen.fillStyle = ink("soft");
    pen.strokeStyle = ink("line");
    for (const value of [0, highest]) line(pen, [0, width], [value, value], y);
    if (most) pen.fillText(words(highest), 0, 11);
    if (most && byPowers) pen.fillText(words(1), 0, height - BELOW - 3);
    this.paintTime(pen, width, height);
    if (this.pointed !== null) pen.fillRect(xs[this.at], 0, 1, height);
    if (nodes.size > LINES_MAX) area(pen, xs, bounds[field], y);
    for (const id of this.drawn(field)) {
      pen.strokeStyle = colour(id);
      pen.globalAlpha = this.chosen === null ? 0.9 : id === this.chosen ? 1 : 0.2;
      pen.lineWidth = id === this.chosen ? 2.5 : 1.5;
      line(pen, xs, nodes.get(id)[field], y);
    }
  }

  paintTime(pen, width, height) {
    const x = (time) => ((time - this.begin) / (this.end - this.begin)) * width;
    for (const { at_s, tone } of this.marks) {
      pen.fillStyle = ink(tone === "grave" ? "bad" : "soft");
      pen.fillRect(x(at_s), ABOVE, 1, height - ABOVE - BELOW);
    }
    pen.fillStyle = ink("soft");
    pen.fillText(clock(this.begin), 0, height - 3);
    pen.textAlign = "right";
    pen.fillText(clock(this.end), width, height - 3);
    pen.textAlign = "left";
  }

  // The nodes that get a line; the selected node is drawn on top.
  drawn(field) {
    const { nodes } = this.history;
    let ids = [...nodes.keys()].filter((id) => id !== this.chosen);
    if (ids.length > LINES_MAX) {
      const now = new Map(ids.map((id) => [id, nodes.get(id)[field].at(-1) ?? -1]));
      ids = ids.sort((one, other) => now.get(other) - now.get(one)).slice(0, LINES_OF_MANY);
    }
    return nodes.has(this.chosen) ? [...ids, this.chosen] : ids;
  }
}

// The line has gaps where values are unknown. An isolated value is a dot.
function line(pen, xs, values, y) {
  pen.beginPath();
  values.forEach((value, at) => {
    if (value === null) return;
    const [before, after] = [values[at - 1] ?? null, values[at + 1] ?? null];
    if (before !== null) pen.lineTo(xs[at], y(value));
    else pen.moveTo(xs[at], y(value));
    if (before === null && after === null) pen.lineTo(xs[at] + 2, y(value));
  });
  pen.stroke();
}

function area(pen, xs, bounds, y) {
  const known = bounds.map((_, at) => at).filter((at) => bounds[at].leader !== null);
  pen.globalAlpha = 0.3;
  pen.beginPath();
  for (const at of known) pen.lineTo(xs[at], y(bounds[at].highest));
  for (const at of known.reverse()) pen.lineTo(xs[at], y(bounds[at].lowest) + 1);
  pen.fill();
}

function nearest(times, wanted) {
  return times.reduce((best, time, at) => (Math.abs(time - wanted) < Math.abs(times[best] - wanted) ? at : best), 0);
}
