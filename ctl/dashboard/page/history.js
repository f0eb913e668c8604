// The nodes' figures over the last few minutes, and their range across all nodes.

const KEPT_S = 300;

export class History {
  constructor(fields) {
    this.fields = fields;
    this.start([], {});
  }

  // Each node and field has one value per time; null means unknown.
  start(times, nodes) {
    this.times = times;
    this.nodes = new Map(Object.entries(nodes));
    this.bounds = Object.fromEntries(this.fields.map((field) => [field, times.map((_, at) => this.boundsAt(field, at))]));
  }

  add(atS, figures) {
    if (this.times.at(-1) === atS) return;
    for (const id of Object.keys(figures)) if (!this.nodes.has(id)) this.nodes.set(id, this.unknown());
    this.times.push(atS);
    const old = this.times.findIndex((at) => at > atS - KEPT_S);
    this.times.splice(0, old);
    for (const field of this.fields) {
      for (const [id, { [field]: values }] of this.nodes) {
        values.push(figures[id]?.[field] ?? null);
        values.splice(0, old);
      }
      this.bounds[field].push(this.boundsAt(field, this.times.length - 1));
      this.bounds[field].splice(0, old);
    }
  }

  unknown() {
    return Object.fromEntries(this.fields.map((field) => [field, this.times.map(() => null)]));
  }

  boundsAt(field, at) {
    const bounds = { lowest: Infinity, highest: -Infinity, leader: null };
    for (const [id, { [field]: values }] of this.nodes) {
      const value = values[at];
      if (value === null) continue;
      if (value < bounds.lowest) bounds.lowest = value;
      if (value > bounds.highest) [bounds.highest, bounds.leader] = [value, id];
    }
    return bounds;
  }
}
