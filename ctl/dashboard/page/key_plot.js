// The plot of a time series: a line through each bucket's average, in a band from its minimum to its maximum.

import { ink } from "./colours.js";
import { make, note } from "./dom.js";
import { Drawing } from "./drawing.js";
import { switches, utc } from "./key_parts.js";
import { millis, span } from "./words.js";

const WINDOWS_MS = { "Last week": 604_800_000n, "Last day": 86_400_000n, "Last hour": 3_600_000n, "Last minute": 60_000n };
const [LEFT, RIGHT, ABOVE, BELOW] = [64, 4, 8, 22];
const DOTTED_MAX = 60;
const GRID = [0, 0.25, 0.5, 0.75, 1];

// One canvas serves all keys, because a Drawing observes its canvas for good.
const canvas = make("canvas", { role: "img", "aria-label": "Plot of the time series" });
const caption = note();
const drawing = new Drawing(canvas, paint);
let shown = { points: [] };

canvas.addEventListener("pointermove", ({ offsetX }) => {
  const distance = ({ share }) => Math.abs(share - (offsetX - LEFT) / (canvas.clientWidth - LEFT - RIGHT));
  point(shown.points.reduce((best, each) => (distance(each) < distance(best) ? each : best), shown.points[0]));
});
canvas.addEventListener("pointerleave", () => point(null));

export function plot(facts, ask) {
  const [first, last] = [BigInt(facts.firstTimestamp), BigInt(facts.lastTimestamp)];
  const windows = [["All", last - first], ...Object.entries(WINDOWS_MS).filter(([, ms]) => ms < last - first)];
  const choices = Object.fromEntries(windows.map(([label, ms]) => [label, () => load(last - ms, last, ask)]));
  return make("figure", { class: "plot" }, switches(choices, "All"), canvas, caption);
}

async function load(first, last, ask) {
  const mine = (shown = { first, last, points: [], text: "Reading …" });
  for (let at = "0"; at; ) {
    point(null);
    const slice = await ask("plot", { first: String(first), last: String(last), at });
    if (shown !== mine) return;
    for (const [time, ...values] of slice.points ?? []) {
      const [low, mean, high] = values.map(Number);
      const share = Number(BigInt(time) - first) / (Number(last - first) || 1);
      if ([low, mean, high].every(Number.isFinite)) mine.points.push({ time, share, low, mean, high });
    }
    at = slice.next;
    if (slice.error) mine.text = `The plot is incomplete: ${slice.error}`;
    else if (!at) mine.text = `Average and range per ${slice.bucket_ms < 60_000 ? millis(slice.bucket_ms) : span(slice.bucket_ms / 1000)}. Times are in UTC.`;
  }
  point(null);
}

// With enough digits to tell apart values that are `spread` apart.
function figure(value, spread) {
  const digits = spread ? 3 + Math.ceil(Math.log10(Math.max(1, Math.abs(value) / spread))) : Infinity;
  const rounded = Number(value.toPrecision(Math.min(17, digits)));
  return String(rounded).length > Math.max(9, rounded.toExponential().length) ? rounded.toExponential() : String(rounded);
}

const moment = (ms) => utc(ms) || String(ms);

function point(at) {
  shown.pointed = at;
  caption.textContent = at ? `${moment(at.time)}: average ${figure(at.mean, at.high - at.low)}, from ${at.low} to ${at.high}` : shown.text;
  drawing.change();
}

function paint(pen, width, height) {
  const { points, first, last, pointed } = shown;
  if (!points.length) return;
  const [least, most] = [Math.min(...points.map(({ low }) => low)), Math.max(...points.map(({ high }) => high))];
  const x = ({ share }) => LEFT + share * (width - LEFT - RIGHT);
  const y = (value) => height - BELOW - (most > least ? (value - least) / (most - least) : 0.5) * (height - ABOVE - BELOW);
  pen.font = "11px system-ui, sans-serif";
  pen.textAlign = "right";
  for (const value of new Set(GRID.map((share) => least + share * (most - least)))) {
    pen.fillStyle = ink("line");
    pen.fillRect(LEFT, Math.round(y(value)), width, 1);
    pen.fillStyle = ink("soft");
    pen.fillText(figure(value, most - least), LEFT - 6, y(value) + 4, LEFT - 6);
  }
  pen.fillText(moment(last), width, height - 4, (width - LEFT) / 2 - 6);
  pen.textAlign = "left";
  pen.fillText(moment(first), LEFT, height - 4, (width - LEFT) / 2 - 6);
  if (pointed) pen.fillRect(x(pointed), ABOVE, 1, height - ABOVE - BELOW);
  pen.fillStyle = pen.strokeStyle = ink("link");
  [pen.lineWidth, pen.lineJoin] = [1.5, "bevel"];
  pen.beginPath();
  for (const each of points) pen.lineTo(x(each), y(each.mean));
  pen.stroke();
  if (points.length <= DOTTED_MAX) for (const each of points) pen.fillRect(x(each) - 2, y(each.mean) - 2, 4, 4);
  pen.globalAlpha = 0.2;
  pen.beginPath();
  for (const each of points) pen.lineTo(x(each), y(each.high));
  for (const each of [...points].reverse()) pen.lineTo(x(each), y(each.low));
  pen.fill();
}
