// The stream of events from ctl, and the age of what it has delivered.
//
// The figures are live only while polls keep arriving and some node answers them. Otherwise `doubt` says why they
// are old, and the whole page is drawn from that. A connection can hang without an error, so silence counts as a loss.

import { abandonRequests, NO_ANSWER } from "./requests.js";

const MISSED_POLLS = 3;
const SLOW_POLL_MS = 2000; // a poll waits for nodes that hang
const TIMEOUTS_MAX = 6;
const RETRY_MS = 1000;
const DOUBTS = {
  lost: { state: "stale", health: "unknown", text: `${NO_ANSWER}.` },
  replaced: { state: "stale", health: "unknown", text: "The dashboard was started again. Open the new address that it printed." },
  silent: { state: "no node answers", health: "unreachable", text: "No node answers." },
};

export class Stream {
  // `handlers` get the events by name. `onDoubt` is called when the connection is lost, and `onTick` each second.
  constructor(handlers, onDoubt, onTick) {
    [this.handlers, this.onDoubt] = [handlers, onDoubt];
    [this.doubt, this.takenAtMs, this.periodMs] = [null, null, 1000];
    this.open();
    setInterval(() => {
      if (Date.now() > this.dueMs) this.source.readyState === EventSource.CLOSED ? this.open() : this.timeOut();
      onTick();
    }, RETRY_MS);
  }

  open() {
    this.timeouts = 0;
    this.dueMs = Date.now() + this.patienceMs;
    this.source = new EventSource("events");
    this.source.addEventListener("error", () => this.lose());
    for (const [name, handle] of Object.entries(this.handlers)) {
      this.source.addEventListener(name, (event) => {
        const data = JSON.parse(event.data);
        if (name === "look") this.hear(data);
        handle(data);
      });
    }
  }

  get patienceMs() {
    return MISSED_POLLS * this.periodMs + SLOW_POLL_MS;
  }

  hear(look) {
    this.timeouts = 0;
    this.takenAtMs = Date.now() - 1000 * look.age_s;
    this.periodMs = 1000 * look.period_s;
    this.dueMs = Date.now() + this.patienceMs;
    this.doubt = look.unreachable ? DOUBTS.silent : 1000 * look.age_s > this.patienceMs ? DOUBTS.lost : null;
  }

  // The connection is kept for a while. It may only be slow, and a new one would begin with the whole history.
  timeOut() {
    this.dueMs = Date.now() + this.patienceMs;
    if (++this.timeouts < TIMEOUTS_MAX) this.becomeStale();
    else this.lose();
  }

  becomeStale() {
    abandonRequests();
    if (this.doubt !== DOUBTS.replaced) this.onDoubt((this.doubt = DOUBTS.lost));
  }

  async lose() {
    this.source.close();
    this.dueMs = 0;
    this.becomeStale();
    // An EventSource does not tell why it has failed. A new dashboard refuses the old one's token.
    const reply = await fetch("icon.svg", { signal: AbortSignal.timeout(SLOW_POLL_MS) }).catch(() => null);
    if (reply?.status === 403) this.onDoubt((this.doubt = DOUBTS.replaced));
  }

  get isLost() {
    return this.doubt !== null && this.doubt !== DOUBTS.silent;
  }

  // What is still known of a poll. Without figures, nothing can pass for live.
  known(look) {
    if (!this.doubt) return look;
    const unknown = { health: this.doubt.health, reason: null, lag_bytes: null };
    return {
      ...look,
      nodes: look.nodes.map((node) => ({ ...node, ...unknown })),
      figures: {},
      in_sync: {},
      moving: [],
      migrations: [],
      autopilot: null,
      findings: this.isLost ? [] : look.findings,
      changes: look.changes.map((change) => ({ ...change, left_s: null, unknown: this.isLost })),
    };
  }
}
