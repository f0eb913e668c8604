// The form that describes a change. Its fields are built when the action is chosen, and then only updated in place,
// so the focus and the text stay while nodes come and go.

import { arrange, make, set } from "./dom.js";

const [isPrimary, isReplica] = ["primary", "replica"].map((role) => (node) => node.role === role && node.health !== "failed");
const text = (attributes) => (name) => make("input", { name, autocomplete: "off", ...attributes });
const flag = (name) => make("input", { name, type: "checkbox", value: "yes" });
const choice = (...values) => (name) => make("select", { name }, ...values.map((value) => new Option(value, value)));
// The empty option comes first, so a choice that is lost becomes no other choice.
const nodes = (suits, ...more) => (name) => Object.assign(make("select", { name, required: true }), { suits, fixed: ["", ...more] });

const FORMS = {
  reshard: ["Move slots", {
    slots: ["How many", text({ type: "number", min: 1, required: true })],
    from: ["From", nodes(isPrimary, "all")],
    to: ["To", nodes(isPrimary)],
  }],
  rebalance: ["Rebalance the primaries", {
    by: ["By", choice("slots", "keys", "memory", "ops")],
    "use-empty": ["Include empty primaries", flag],
  }],
  failover: ["Fail over", { node: ["Replica to promote", nodes(isReplica)] }],
  "add-shard": ["Add a shard", { places: ["Machines or addresses (empty: automatic)", text()] }],
  "remove-shard": ["Remove a shard", { node: ["Its primary", nodes(isPrimary)] }],
  "add-node": ["Add a node", { address: ["Address (empty: start one)", text()], replica: ["As a replica", flag] }],
  "remove-node": ["Remove a node", { node: ["Node", nodes(() => true)] }],
  "set-config": ["Set a directive", { name: ["Name", text({ required: true })], value: ["Value", text()] }],
};

export class ChangeForm {
  constructor(form) {
    [this.form, this.nodes] = [form, []];
    this.verb = make("select", { name: "verb" }, ...Object.entries(FORMS).map(([verb, [title]]) => new Option(title, verb)));
    this.fields = make("span", { class: "fields" });
    this.button = make("button", {}, "Show the plan");
    form.append(make("label", {}, "Action", this.verb), this.fields, this.button);
    this.verb.addEventListener("change", () => this.lay());
    this.lay();
  }

  get wish() {
    const { verb, ...values } = Object.fromEntries(new FormData(this.form));
    return { verb, values };
  }

  lay() {
    const fields = Object.entries(FORMS[this.verb.value][1]);
    this.fields.replaceChildren(...fields.map(([name, [title, input]]) => make("label", {}, title, input(name))));
    this.show(this.nodes);
  }

  show(nodes) {
    this.nodes = nodes;
    for (const select of this.fields.querySelectorAll("select[required]")) {
      const values = [...select.fixed, ...nodes.filter((node) => node.address && select.suits(node)).map((node) => node.address)];
      const chosen = select.length ? select.value : select.fixed.at(-1);
      const options = new Map([...select.options].map((option) => [option.value, option]));
      arrange(select, values.map((value) => options.get(value) ?? new Option(value, value)));
      set(select, { value: values.includes(chosen) ? chosen : "" });
    }
  }
}
