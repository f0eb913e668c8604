// The 16,384 slots as one band. A slot that has just changed owner has a mark above, which fades with each poll;
// an open slot has a mark below.

import { colour, ink } from "./colours.js";
import { set } from "./dom.js";
import { Drawing } from "./drawing.js";

const SLOTS = 16384;
const GLOW_MS = 2500;
const MARK = 0.25; // of the height

export class SlotBand {
  constructor(canvas, note) {
    [this.canvas, this.note] = [canvas, note];
    this.owners = []; // empty before the first poll
    this.moved = new Float64Array(SLOTS);
    this.open = new Uint8Array(SLOTS);
    this.names = new Map();
    this.cursor = null;
    this.drawing = new Drawing(canvas, (pen, width, height) => this.paint(pen, width, height));
    canvas.addEventListener("pointermove", (event) => this.point(this.slotAt(event)));
    canvas.addEventListener("pointerdown", (event) => this.point(this.slotAt(event)));
    canvas.addEventListener("pointerleave", () => this.point(null));
    canvas.addEventListener("blur", () => this.point(null));
    canvas.addEventListener("keydown", (event) => this.press(event));
  }

  show(look) {
    this.names = new Map(look.nodes.map((node) => [node.id, node.address ?? node.id.slice(0, 8)]));
    const before = { owners: this.owners, open: this.open };
    this.owners = ownersAmong(look.nodes);
    this.open = openAmong(look.nodes);
    const now = performance.now();
    let changed = false;
    for (let slot = 0; slot < SLOTS; slot++) {
      const handed = this.owners[slot] !== before.owners[slot];
      if (handed || this.moved[slot] || this.open[slot] !== before.open[slot]) changed = true;
      if (handed && before.owners.length) this.moved[slot] = now;
      else if (now - this.moved[slot] > GLOW_MS) this.moved[slot] = 0;
    }
    if (changed) this.drawing.change();
    this.updateCaption();
  }

  paint(pen, width, height) {
    if (!this.owners.length) return;
    const x = (slot) => Math.round((slot * width * devicePixelRatio) / SLOTS) / devicePixelRatio;
    const fill = ([first, end], top, high, least) => pen.fillRect(x(first), top, Math.max(least, x(end) - x(first)), high);
    for (const [owner, ...slots] of stretches(this.owners)) {
      pen.fillStyle = owner === null ? ink("bad") : colour(owner);
      fill(slots, 0, height, 1);
    }
    pen.fillStyle = ink("ink");
    for (const [open, ...slots] of stretches(this.open)) if (open) fill(slots, height * (1 - MARK), height * MARK, 2);
    if (this.cursor !== null) fill([this.cursor, this.cursor], 0, height, 2);
    const now = performance.now();
    for (const [moved, ...slots] of stretches(this.moved)) {
      pen.globalAlpha = 0.75 * Math.max(0, 1 - (now - moved) / GLOW_MS);
      if (moved) fill(slots, 0, height * MARK, 1);
    }
  }

  slotAt(event) {
    return Math.max(0, Math.min(SLOTS - 1, Math.floor((event.offsetX * SLOTS) / this.canvas.clientWidth)));
  }

  point(slot) {
    if (slot === this.cursor) return;
    this.cursor = slot;
    this.drawing.change();
    this.updateCaption();
  }

  // Arrows go to the next slot, Page Up and Page Down to where the owner changes.
  press(event) {
    const at = this.cursor ?? 0;
    const next = {
      ArrowRight: at + 1,
      ArrowLeft: at - 1,
      ArrowUp: at + 1,
      ArrowDown: at - 1,
      Home: 0,
      End: SLOTS - 1,
      PageDown: this.edge(at, 1),
      PageUp: this.edge(at, -1),
    }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    this.point(Math.max(0, Math.min(SLOTS - 1, next)));
  }

  edge(at, step) {
    let slot = at;
    while (slot + step >= 0 && slot + step < SLOTS && this.owners[slot] === this.owners[at]) slot += step;
    return slot;
  }

  updateCaption() {
    const slot = this.cursor;
    const owner = slot === null ? null : this.owners[slot];
    const words = slot === null ? "" : `slot ${slot}: ${owner === null ? "no owner" : this.names.get(owner)}${this.open[slot] ? ", open" : ""}`;
    const marks = this.open.includes(1) ? "Marked below: slots being moved. Above: slots that have just arrived." : "";
    const help = "Point at a slot, or use the arrow keys, to see its owner.";
    set(this.note, { textContent: words || marks || help });
    this.canvas.setAttribute("aria-valuenow", slot ?? 0);
    this.canvas.setAttribute("aria-valuetext", words || "no slot chosen");
  }
}

// Where several primaries have a slot, it belongs to the one with the highest epoch.
function ownersAmong(nodes) {
  const owners = new Array(SLOTS).fill(null);
  const primaries = nodes.filter((node) => node.role === "primary").sort((one, other) => one.config_epoch - other.config_epoch);
  for (const { id, slots } of primaries) for (const [first, last] of slots) owners.fill(id, first, last + 1);
  return owners;
}

function openAmong(nodes) {
  const open = new Uint8Array(SLOTS);
  for (const node of nodes) for (const slot of Object.keys({ ...node.migrating, ...node.importing })) open[slot] = 1;
  return open;
}

// Yields each run of equal values as [value, first slot, slot after the last].
function* stretches(values) {
  for (let first = 0, end = 0; first < SLOTS; first = end) {
    while (end < SLOTS && values[end] === values[first]) end++;
    yield [values[first], first, end];
  }
}
