// The form for changes. A plan is shown before it runs; a running change can be stopped, resumed or undone.

import { button, make, onSubmit } from "./dom.js";
import { failed, post } from "./requests.js";
import { bytes, millis, plural } from "./words.js";

const FORMS = {
  reshard: {
    title: "Move slots",
    fields: [["slots", "number", "How many"], ["from", "nodes", "From", "all"], ["to", "nodes", "To"]],
  },
  rebalance: {
    title: "Rebalance the primaries",
    fields: [["by", ["slots", "keys", "memory", "ops"], "By"], ["use-empty", "flag", "Include empty primaries"]],
  },
  "add-node": {
    title: "Add a node",
    fields: [["address", "text", "Address (empty: start one here)"], ["replica", "flag", "As a replica"]],
  },
  "remove-node": { title: "Remove a node", fields: [["node", "nodes", "Node"]] },
  "set-config": { title: "Set a directive", fields: [["name", "text", "Name"], ["value", "text", "Value"]] },
};

export class ChangeForm {
  constructor(section, form, plan) {
    [this.section, this.form, this.plan] = [section, form, plan];
    this.nodes = [];
    const verbs = Object.entries(FORMS).map(([verb, { title }]) => make("option", { value: verb }, title));
    this.verb = make("select", { name: "verb" }, ...verbs);
    this.fields = make("span", { class: "fields" });
    this.button = make("button", { type: "submit" }, "Show the plan");
    form.append(make("label", {}, "Action", this.verb), this.fields, this.button);
    this.verb.addEventListener("change", () => this.lay());
    onSubmit(form, () => this.ask());
  }

  allow(allowed) {
    this.allowed = allowed;
    this.section.hidden = !allowed;
  }

  show(look) {
    if (!this.allowed) return;
    const nodes = look.nodes.filter((node) => node.address).map((node) => [node.address, node.role]);
    if (JSON.stringify(nodes) !== JSON.stringify(this.nodes)) {
      this.nodes = nodes;
      this.lay();
    }
    const { running, stopping, outcome } = look.doing;
    this.button.disabled = running !== null || this.planning;
    const signature = JSON.stringify([running, stopping, outcome]);
    if (signature === this.signature) return;
    this.signature = signature;
    if (running) {
      const stop = button("Stop", () => this.order("stop"));
      stop.disabled = stopping;
      const words = stopping ? "Stopping after the current step. " : "Running. ";
      this.plan.replaceChildren(make("p", {}, words, stop));
    } else if (outcome) {
      this.plan.replaceChildren(...ended(outcome));
    }
  }

  // Keeps the form's values when the nodes change.
  lay() {
    const before = new FormData(this.form);
    const same = this.laid === this.verb.value;
    this.laid = this.verb.value;
    const fields = FORMS[this.verb.value].fields.map(([name, kind, title, extra]) =>
      make("label", {}, title, this.input(name, kind, extra, same ? before.get(name) : null)),
    );
    this.fields.replaceChildren(...fields);
  }

  input(name, kind, extra, kept) {
    if (Array.isArray(kind)) return select(name, kind, kept);
    if (kind === "flag") return make("input", { name, type: "checkbox", value: "yes", checked: kept });
    if (kind === "nodes") {
      const nodes = this.nodes.filter(([, role]) => name === "node" || role === "primary").map(([address]) => address);
      return select(name, extra ? [extra, ...nodes] : nodes, kept);
    }
    return make("input", { name, type: kind, min: 1, value: kept, required: name !== "address", autocomplete: "off" });
  }

  async ask() {
    const { verb, ...values } = Object.fromEntries(new FormData(this.form));
    this.planning = this.button.disabled = true;
    this.plan.replaceChildren(make("p", { class: "note" }, "Planning …"));
    const plan = await post("changes/plan", { verb, values });
    this.planning = this.button.disabled = false;
    if (plan.error) this.plan.replaceChildren(...failed(plan));
    else if (!plan.steps.length) this.plan.replaceChildren(make("p", {}, `Nothing to do: ${plan.title}`));
    else this.offer(plan);
  }

  offer(plan) {
    const cost = [plural(plan.slots, "slot"), plan.keys === null ? "keys not counted" : plural(plan.keys, "key")];
    if (plan.bytes) cost.push(`about ${bytes(plan.bytes)}`);
    const go = button("Do this", () => this.order("run", { number: plan.number }));
    this.plan.replaceChildren(
      make("p", {}, make("strong", {}, plan.title), plan.slots ? ` · ${cost.join(", ")}` : ""),
      make("ol", {}, ...plan.plan.map((step) => make("li", {}, step))),
      ...plan.risks.map((risk) => make("p", { class: "warn" }, risk)),
      make("p", { class: "note" }, "Equivalent command: ", make("code", {}, plan.command)),
      make("p", {}, go, " ", button("Not now", () => this.plan.replaceChildren())),
    );
    go.focus();
  }

  async order(what, body = {}) {
    for (const each of this.plan.querySelectorAll("button")) each.disabled = true;
    const response = await post(`changes/${what}`, body);
    if (response.error) this.plan.replaceChildren(...failed(response));
  }
}

function select(name, values, kept) {
  return make("select", { name }, ...values.map((value) => make("option", { value, selected: value === kept }, value)));
}

function ended(outcome) {
  if (outcome.error) return failed(outcome);
  if (!outcome.done) return [make("p", {}, outcome.title)];
  const moved = outcome.slots ? ` ${plural(outcome.slots, "slot")} and ${plural(outcome.keys, "key")} moved.` : "";
  const word = outcome.direction === "rolled back" ? "Undone" : "Done";
  const notes = outcome.notes.map((note) => make("p", { class: "warn" }, note));
  return [make("p", { class: "good" }, `${word}: ${outcome.title}, in ${millis(outcome.took_ms)}.${moved}`), ...notes];
}
