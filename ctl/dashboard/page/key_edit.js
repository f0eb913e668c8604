// The dialog that edits a key. As with changes to the cluster, the equivalent command is shown before it runs.

import { answerButton, button, byId, make, note, onSubmit } from "./dom.js";
import { TYPES, nameOf } from "./key_parts.js";
import { indented } from "./key_string.js";
import { failed, post } from "./requests.js";

export class KeyEditor {
  // `request` names the key of `view`. `done` gets a sentence after each edit.
  constructor(request, view, done) {
    [this.request, this.view, this.done] = [request, view, done];
  }

  keyButtons() {
    const { ttl_ms } = this.view;
    const expire = () => {
      const input = make("input", { name: "value", inputmode: "numeric", autocomplete: "off", value: ttl_ms > 0 ? Math.ceil(ttl_ms / 1000) : "" });
      const field = make("label", {}, "Seconds from now (empty: no expiry)", input);
      this.open("Set the TTL of", "The TTL was changed.", () => ({ action: "expire", value: input.value.trim() }), field);
    };
    const remove = () => this.open("Delete", "The key was deleted.", () => ({ action: "delete" }));
    return [button("Set TTL", expire), button("Delete", remove, { class: "bad" })];
  }

  rowButtons(row) {
    const { element, version } = row;
    if (version === null) return null;
    const remove = () => this.open("Remove an element of", "The element was removed.", () => ({ action: "remove", element, version }));
    return make(
      "span", { class: "actions" },
      this.view.can_set ? button("Edit", () => this.edit(row), { class: "quiet" }) : null,
      this.view.can_remove && row !== this.view.page.parent ? button("Remove", remove, { class: "quiet" }) : null,
    );
  }

  edit({ cells, element, version, children }) {
    const { text, escaped } = cells.at(-1);
    const title = make("span", {}, this.view.page.columns.at(-1) ?? "Value", ...(cells.length > 1 ? [" of ", nameOf(element)] : []));
    const open = (entered, field, ...more) =>
      this.open("Edit", "The value was saved.", () => ({ action: "set", element, version, ...entered() }), make("label", {}, title, field), ...more);
    if (TYPES.get(this.view.type).numeric) {
      const input = make("input", { name: "value", autocomplete: "off", value: text });
      return open(() => ({ value: input.value.trim() }), input);
    }
    const area = make("textarea", { name: "value", class: "data", spellcheck: "false" });
    area.value = children && !escaped ? indented(text) : text;
    area.rows = Math.min(14, area.value.split("\n").length + Math.ceil(text.length / 70) + 1);
    // Without its escapes, a binary value would be written back as different bytes.
    const escapes = make("input", { type: "checkbox", checked: escaped, disabled: escaped });
    open(
      () => ({ value: area.value, escaped: escapes.checked ? "yes" : "" }),
      area,
      make("label", { class: "inline" }, escapes, "Read \\xHH as a byte, and \\\\ as a backslash"),
    );
  }

  // `wish` returns the edit that the `fields` describe. Without fields, the plan is shown at once.
  open(verb, outcome, wish, ...fields) {
    const dialog = byId("key-edit");
    const form = make("form", {}, ...fields, make("div"));
    const step = (messages, action) => {
      const cancel = button("Not now", () => dialog.close());
      form.lastChild.replaceWith(make("div", { role: "status", tabindex: "-1" }, ...messages, make("div", { class: "inline" }, action, cancel)));
      if (!form.contains(document.activeElement)) form.lastChild.focus(); // not a button: Enter may still be held
      return form.lastChild;
    };
    const offerPlan = (...messages) => step(messages, fields.length ? make("button", { class: "main" }, "Show the plan") : null);
    const run = async (number) => {
      for (const each of form.elements) each.inert = true;
      const result = await post("keys/run", { number });
      for (const each of form.elements) each.inert = false;
      if (!result.error) {
        if (form.isConnected) dialog.close(); // otherwise it shows another edit by now
        return this.done(outcome);
      }
      show(); // it may have been closed meanwhile
      offerPlan(...failed(result));
    };
    const preview = async () => {
      const waiting = step([note("Planning …")]);
      const plan = await post("keys/plan", { ...this.request, type: this.view.type, ...wish() });
      if (!waiting.isConnected) return; // the input has changed
      if (plan.error) return offerPlan(...failed(plan));
      const command = make("pre", { class: "data" }, plan.command);
      step([note("Equivalent command:"), command], answerButton("Do this", () => run(plan.number), { class: "main" }));
    };
    const show = () => {
      dialog.replaceChildren(make("h2", { id: "key-edit-title" }, `${verb} `, nameOf(this.request.key)), form);
      if (!dialog.open) dialog.showModal();
    };
    onSubmit(form, preview).addEventListener("input", () => offerPlan());
    offerPlan();
    show();
    form.querySelector("input[name=value]")?.select();
    if (!fields.length) preview();
  }
}
