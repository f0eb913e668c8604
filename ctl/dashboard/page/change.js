// The one way from a wish to a change of the cluster:
//
//   idle → planning → question → running → done | failed
//
// A wish comes from the form, or from the buttons of an interrupted change. Only "Do this" runs its plan, and that
// button never gets the focus by itself. A plan is withdrawn by Escape, by any change in the form, and when the
// figures become old. A failure is shown until one of the troubles that it came with is over.

import { ChangeForm } from "./change_form.js";
import { answerButton, button, copyable, make, note, onSubmit, prose } from "./dom.js";
import { failed, post } from "./requests.js";
import { bytes, millis, plural } from "./words.js";

export class Change {
  constructor(section, form, panel) {
    [this.section, this.panel, this.form] = [section, panel, new ChangeForm(form)];
    this.troubles = [];
    this.enter("idle");
    onSubmit(form, () => this.ask(this.form.wish));
    form.addEventListener("input", () => this.dismiss());
    addEventListener("keydown", (event) => event.key === "Escape" && section.checkVisibility() && this.dismiss());
  }

  allow(allowed) {
    this.allowed = allowed;
    this.section.hidden = !allowed;
  }

  // Each call makes a new `state`, so a late reply can tell that its state is over.
  enter(phase, parts = [], more = {}) {
    const hadFocus = this.panel.contains(document.activeElement);
    this.state = { phase, troubles: this.troubles, ...more };
    this.panel.replaceChildren(...parts);
    if (hadFocus) (parts.length ? this.panel : this.origin?.isConnected ? this.origin : this.form.button).focus();
    return this.state;
  }

  dismiss() {
    if (this.state.phase !== "running") this.enter("idle");
  }

  async ask(wish) {
    const asked = JSON.stringify([wish, this.form.wish]);
    if (this.state.phase === "running" || this.state.asked === asked) return; // as when Enter is held
    this.origin = document.activeElement === document.body ? null : document.activeElement;
    const pending = { asked, wish };
    const planning = this.enter("planning", [note("Planning …")], pending);
    const plan = await post("changes/plan", wish);
    if (this.state !== planning) return;
    if (plan.error) this.enter("failed", failed(plan));
    else if (plan.number === null) this.enter("done", [make("p", {}, `Nothing to do: ${plan.title}`)]);
    else this.enter("question", question(plan, () => this.run(plan), () => this.dismiss()), pending);
    this.panel.scrollIntoView({ block: this.panel.offsetHeight > innerHeight ? "start" : "nearest" });
  }

  async run({ number, title }) {
    this.showRunning(title, "Starting");
    const response = await post("changes/run", { number });
    if (response.error) this.enter("failed", failed(response));
  }

  showRunning(title, word) {
    if (this.state.word === word) return;
    const stop = answerButton("Stop", () => post("changes/stop", {}), { hidden: word !== "Running" });
    this.enter("running", [make("p", {}, `${word}: ${title} `, stop)], { title, word });
  }

  // `look` is what is known of the cluster; `isOld` and `isLost` describe its age.
  show(look, isOld, isLost) {
    if (!this.allowed) return;
    this.form.show(look.nodes);
    const unwell = look.nodes.filter((node) => node.health !== "ok");
    this.troubles = isOld ? ["old"] : [...unwell.map((node) => node.id), ...look.changes.map((change) => change.journal)];
    if (this.state.phase === "failed" && !isOld && this.state.troubles.some((each) => !this.troubles.includes(each))) this.dismiss();
    const { phase, wish, asked, title } = this.state;
    const { running, stopping, outcome } = look.doing;
    const ended = outcome?.number ?? null;
    if (isLost && phase === "running") this.showRunning(title, "Outcome unknown");
    else if (!isLost && running) this.showRunning(running, stopping ? "Stopping after the current step" : "Running");
    else if (outcome && this.ended !== undefined && ended !== this.ended) this.enter(outcome.error ? "failed" : "done", report(outcome));
    else if (phase === "question" && isOld) this.enter("idle", [note("The plan was withdrawn, because the figures were out of date.")]);
    else if (asked && asked !== JSON.stringify([wish, this.form.wish])) this.dismiss();
    this.ended = ended;
  }
}

const warnings = (texts) => texts.map((text) => make("p", { class: "warn" }, ...prose(text)));

function question(plan, run, dismiss) {
  const cost = [plural(plan.slots, "slot"), plan.keys === null ? "keys not counted" : plural(plan.keys, "key")];
  if (plan.bytes) cost.push(`about ${bytes(plan.bytes)}`);
  return [
    make("p", {}, make("strong", {}, plan.title), plan.slots ? ` · ${cost.join(", ")}` : ""),
    make("ol", {}, ...plan.plan.map((step) => make("li", {}, step))),
    ...warnings(plan.risks),
    note("Equivalent command: ", copyable(plan.command)),
    make("p", {}, answerButton("Do this", run, { class: "main" }), " ", button("Not now", dismiss)),
  ];
}

function report(outcome) {
  if (outcome.error) return failed(outcome);
  if (outcome.done === false) return [make("p", {}, outcome.title)];
  const took = outcome.took_ms === undefined ? "" : `, in ${millis(outcome.took_ms)}`;
  const moved = outcome.slots ? ` ${plural(outcome.slots, "slot")} and ${plural(outcome.keys, "key")} moved.` : "";
  const word = outcome.direction === "rolled back" ? "Undone" : "Done";
  return [make("p", { class: "good" }, `${word}: ${outcome.title}${took}.${moved}`), ...warnings(outcome.notes)];
}
